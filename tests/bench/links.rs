//! Two and three writing regions with a 30 ms round trip between them, under pgbench through PgBouncer.
//! `cargo bench --bench links`. `TMPDIR=/dev/shm` takes the disk out of the figures, and `QUORATE`
//! may name another build of the program.
//!
//! The lag of a row is the time from its insert to its arrival, which a replica trigger notes on the same
//! clock. The pause of an evacuation is the longest transaction.

#![allow(clippy::unwrap_used, reason = "a benchmark that fails has no result")]

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_config::Identity;
use quorate_lab::{Lab, Options, measure};
use quorate_wire::Client;

const ROUND_TRIP_MS: u64 = 30;
const LAG_MAX_MS: f64 = 100.0;
/// Transactions a second in each region.
const RATES: [u32; 7] = [25, 50, 100, 200, 400, 800, 1_600];
const RUNS: usize = 5;
const ARRIVALS: &str = "CREATE UNLOGGED TABLE lags (ms float8);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.lags
        VALUES (1000 * extract(epoch FROM clock_timestamp() - NEW.updated_at)); RETURN NULL; END';
    CREATE TRIGGER note AFTER INSERT ON notes FOR EACH ROW EXECUTE FUNCTION note();
    ALTER TABLE notes ENABLE REPLICA TRIGGER note";

fn output(command: &mut Command) -> String {
    let done = command.output().unwrap();
    assert!(done.status.success(), "{done:?}");
    String::from_utf8_lossy(&done.stdout).trim().into()
}

fn client(program: &str, lab: &Lab) -> Command {
    let mut command = Command::new(program);
    command
        .args(["-h127.0.0.1", "-Upostgres", &format!("-p{}", lab.pgbouncer_port().unwrap())])
        .current_dir(lab.dir());
    command
}

fn pgbench(lab: &Lab, rate: u32, seconds: u32) -> Child {
    let options = format!("-nl -c4 -R{rate} -T{seconds} -fscript.sql postgres");
    client("pgbench", lab).args(options.split(' ')).stdout(Stdio::null()).spawn().unwrap()
}

#[tokio::main]
async fn main() {
    run(Options::active_active).await;
    run(Options::three_writers).await;
}

async fn run(regions: fn(Options) -> Options) {
    let program = std::env::var_os("QUORATE").unwrap_or(env!("CARGO_BIN_EXE_quorate").into());
    let directory = tempfile::Builder::new().prefix("qb-").tempdir().unwrap();
    let postgres = Some(output(Command::new("tests/postgres").arg("17")).into());
    let options = Options {
        postgres,
        region_delay_ms: ROUND_TRIP_MS,
        lease_ms: 5_000,
        stabilise_s: 1,
        ..Options::default()
    };
    let lab =
        Lab::create(&directory.path().join("lab"), regions(options), program.as_ref(), |_| {})
            .unwrap();
    lab.create_link().await.unwrap();
    let identity = lab.identity("operator");
    let plane = Client::of(&Identity::read(&identity).unwrap().for_cluster("lab".into())).unwrap();
    let steady = async || {
        measure::until(&plane, Duration::from_secs(180), "a steady cluster", measure::is_steady)
            .await
            .unwrap()
    };
    let quorate = |words: &str| {
        output(Command::new(&program).args(words.split(' ')).env("QUORATE_IDENTITY", &identity))
    };
    let others = lab.others();
    let all = Vec::from_iter(others.iter().chain([&lab]));
    let in_peer = |sql: &str| output(client("psql", &others[0]).args(["-XAtc", sql]));
    for lab in &all {
        std::fs::write(lab.dir().join("script.sql"), "INSERT INTO notes (body) VALUES ('x')")
            .unwrap();
    }
    in_peer(ARRIVALS);

    for rate in RATES {
        steady().await;
        in_peer("TRUNCATE lags");
        for mut load in Vec::from_iter(all.iter().map(|lab| pgbench(lab, rate, 12))) {
            assert!(load.wait().unwrap().success());
        }
        quorate("link verify notes --cluster lab");
        let [median, p95] = [0.5, 0.95].map(|share| {
            in_peer(&format!(
                "SELECT percentile_disc({share}) WITHIN GROUP (ORDER BY ms) FROM lags"
            ))
            .parse::<f64>()
            .unwrap()
        });
        let (rows, ratio) = (in_peer("SELECT count(*) FROM lags"), median / ROUND_TRIP_MS as f64);
        println!(
            "{} regions, {rate} writes/s in each, {rows} rows: lag median {median:.0} ms ({ratio:.2} round trips), p95 {p95:.0} ms",
            all.len()
        );
        if median > LAG_MAX_MS {
            break;
        }
    }

    let (mut pauses, mut failed) = (vec![], 0);
    for _ in 0..RUNS {
        let primary = steady().await.primary.unwrap();
        let mut load = pgbench(&lab, 100, 6);
        quorate("evacuate --leave region-1 --confirm region-1");
        failed += u32::from(!load.wait().unwrap().success());
        let log =
            std::fs::read_to_string(lab.dir().join(format!("pgbench_log.{}", load.id()))).unwrap();
        pauses.push(
            log.lines()
                .map(|line| line.split(' ').nth(2).unwrap().parse::<u64>().unwrap())
                .max()
                .unwrap()
                / 1_000,
        );
        steady().await;
        quorate(&format!("link divert --back --cluster lab --confirm {primary}"));
    }
    pauses.sort_unstable();
    println!(
        "evacuation: pause median {} ms, worst {} ms; {failed} of {RUNS} runs had a failure",
        pauses[RUNS / 2],
        pauses[RUNS - 1]
    );
    quorate("link verify notes --cluster lab");
    lab.down(false).unwrap();
}
