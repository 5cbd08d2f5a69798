//! Outages of each engine, with its usual failover tool measured in the same run.
//! `cargo bench --bench engines -- [redis|both]`.

#![allow(clippy::unwrap_used, reason = "a benchmark that fails has no result")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_config::Identity;
use quorate_lab::measure::{self, Event};
use quorate_lab::{Engine, Lab, Options, load};
use quorate_model::view::ClusterView;
use quorate_wire::Client;
use quorate_wire::redis::{Connection, Login};

const RUNS: usize = 20;

/// Measures on a lab of its own, which is stopped afterwards.
async fn with_lab<T>(
    engine: Engine,
    measure: impl AsyncFnOnce(&mut Lab) -> Result<T, quorate_lab::LabError>,
) -> T {
    let directory = tempfile::Builder::new().prefix("qb-").tempdir_in("/tmp").unwrap();
    // Redis clients do not use WAIT here, so every acknowledged write counts.
    let synchronous_standbys = usize::from(engine.database().capabilities().durable_writes);
    let options = Options { engine, synchronous_standbys, stabilise_s: 1, ..Options::default() };
    let program = env!("CARGO_BIN_EXE_quorate").as_ref();
    let mut lab = Lab::create(&directory.path().join("lab"), options, program, |_| {}).unwrap();
    let result = match lab.target().prepare(Duration::from_secs(60)).await {
        Ok(()) => measure(&mut lab).await,
        Err(why) => Err(quorate_lab::LabError(why)),
    };
    lab.down(false).unwrap();
    result.unwrap()
}

async fn median(engine: Engine, event: Event) -> f64 {
    let figures =
        with_lab(engine, async |lab| measure::run(lab, event, RUNS, false, |_, _| {}).await).await;
    println!(
        "{engine:?} {event:?}: median {:.0} ms, worst {:.0} ms; {} of {} acknowledged writes lost",
        figures.median_ms, figures.worst_ms, figures.lost, figures.acknowledged
    );
    figures.median_ms
}

/// The writes that one bare `SENTINEL FAILOVER` loses, for a client that stays connected.
async fn bare_failover(lab: &Lab, client: &Client) -> Result<u64, quorate_lab::LabError> {
    let limit = Duration::from_secs(90);
    let before = measure::until(client, limit, "a steady cluster", measure::is_steady).await?;
    let (target, stop) = (lab.target(), Arc::<AtomicBool>::default());
    target.prepare(limit).await.unwrap();
    let running = tokio::spawn({
        let stop = Arc::clone(&stop);
        async move { load::run(&target, stop, Arc::default()).await }
    });
    let address = format!("127.0.0.1:{}", lab.sentinel_ports()["node-1"]);
    let mut sentinel = Connection::tcp(&address, &Login::default()).await.unwrap();
    while sentinel.call::<()>(&["SENTINEL", "FAILOVER", "lab"]).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let is_over = |view: &ClusterView| view.primary != before.primary && measure::is_steady(view);
    measure::until(client, limit, "the old master to be a replica", is_over).await?;
    stop.store(true, Ordering::SeqCst);
    Ok(running.await.unwrap().lost)
}

#[tokio::main]
async fn main() {
    let named: Vec<String> =
        std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let wanted = |name: &str| named.is_empty() || named.iter().any(|word| word == name);
    if wanted("redis") {
        median(Engine::Redis, Event::Switchover).await;
        let ratio =
            median(Engine::Redis, Event::Kill).await / median(Engine::Sentinel, Event::Kill).await;
        println!("quorate ÷ Sentinel after a kill: {ratio:.3}");
        let mut lost = with_lab(Engine::Sentinel, async |lab| {
            let (client, mut lost) =
                (Client::of(&Identity::read(&lab.identity("operator")).unwrap()).unwrap(), vec![]);
            for _ in 0..RUNS {
                lost.push(bare_failover(lab, &client).await?);
            }
            Ok(lost)
        })
        .await;
        lost.sort_unstable();
        println!("SENTINEL FAILOVER: median {} writes lost, at least {}", lost[RUNS / 2], lost[0]);
    }
    if wanted("both") {
        median(Engine::PostgresRedis, Event::Switchover).await;
    }
}
