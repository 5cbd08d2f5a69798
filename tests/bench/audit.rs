//! What a long audit log costs: the time for one page, for a whole export and its
//! verification, and a failover's outage
//! with and without an export running. Real processes and a real PostgreSQL cluster.

#![allow(clippy::unwrap_used, reason = "a benchmark that fails has no result")]

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_config::Identity;
use quorate_lab::measure::{self, Event};
use quorate_lab::{Lab, Options};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::record::ChainVerdict;
use quorate_model::request::OperatorRequest;
use quorate_store::{Batch, Sqlite, Store as _};
use quorate_wire::Client;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");
const RECORDS: u64 = 1_000_000;
/// As many records as `quorate audit` asks for at once.
const PAGE: usize = 1_000;
const FAILOVERS: usize = 20;

/// Repeats the lab's own records until there are enough, while its plane is down.
fn fill(lab: &mut Lab) {
    lab.kill_plane().unwrap();
    let mut store = Sqlite::open(&lab.dir().join("plane/state/plane.sqlite")).unwrap();
    let real = store.records(1, PAGE).unwrap();
    let records: Vec<_> = real.iter().map(|r| r.record.clone()).cycle().take(10_000).collect();
    while store.record_count().unwrap() < RECORDS {
        store.append(&Batch { records: &records, ..Batch::default() }).unwrap();
    }
    drop(store);
    lab.start_plane().unwrap();
}

fn audit(identity: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    command.arg("audit").args(arguments).arg("--identity").arg(identity).stdout(Stdio::null());
    command.current_dir(identity);
    command
}

/// Runs a command, and prints its time and its peak memory.
fn timed(what: &str, mut command: Command) {
    let (started, mut child, mut peak) = (Instant::now(), command.spawn().unwrap(), String::new());
    let status = loop {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id()));
        let line = status.iter().flat_map(|s| s.lines()).find_map(|l| l.strip_prefix("VmHWM:"));
        peak = line.map_or(peak, |line| line.trim().to_owned());
        match child.try_wait().unwrap() {
            Some(status) => break status,
            None => std::thread::sleep(Duration::from_millis(20)),
        }
    };
    assert!(status.success(), "{what}");
    println!("{what}: {:.1?}, peak memory {peak}", started.elapsed());
}

fn export(identity: &Path) -> Command {
    let _ = std::fs::remove_file(identity.join("again.jsonl"));
    audit(identity, &["export", "--out", "again.jsonl"])
}

fn median(what: &str, mut millis: Vec<f64>) -> f64 {
    millis.sort_by(f64::total_cmp);
    let (median, most) = (millis[millis.len() / 2], millis[millis.len() - 1]);
    println!("{what}: median {median:.0} ms, at most {most:.0} ms ({} runs)", millis.len());
    median
}

fn rounds(lab: &mut Lab, runtime: &tokio::runtime::Runtime) {
    let _entered = runtime.enter();
    let identity = Identity::read(&lab.identity("operator")).unwrap();
    let client = Client::new(&identity.plane, "plane", &identity.tls).unwrap();
    let until = |what, holds: fn(&_) -> bool| {
        runtime.block_on(measure::until(&client, Duration::from_secs(300), what, holds)).unwrap()
    };
    let failover = |lab: &mut Lab| {
        let reset = OperatorRequest::Acknowledge { reason: "benchmark".into() };
        runtime.block_on(client.call(&CallRequest::Operate(reset))).unwrap();
        let report = runtime.block_on(measure::once(lab, &client, &identity, Event::Kill)).unwrap();
        assert_eq!((report.lost, report.overlaps), (0, 0));
        report.longest_outage_ms
    };
    until("a healthy cluster", measure::is_steady);
    failover(lab);
    fill(lab);
    let started = Instant::now();
    until("the plane", |view| view.primary.is_some());
    println!("plane started to ready: {:.0?}", started.elapsed());
    until("the verified chain", |view| matches!(view.chain, ChainVerdict::Verified { .. }));
    println!("plane started to whole chain verified: {:.1?}", started.elapsed());
    until("a healthy cluster", measure::is_steady);

    let page = |n: u64| {
        let (request, asked) =
            (CallRequest::Audit { first: 1 + n * 9_973, limit: PAGE }, Instant::now());
        let reply = runtime.block_on(client.call(&request)).unwrap();
        assert!(matches!(reply, CallReply::Audit { records, .. } if records.len() == PAGE));
        asked.elapsed().as_secs_f64() * 1_000.0
    };
    median("a page of 1,000 records", (0..100).map(page).collect());
    let auditor = lab.identity("auditor");
    for file in ["all.jsonl", "all.csv"] {
        timed(&format!("export to {file}"), audit(&auditor, &["export", "--out", file]));
        let verify = audit(&auditor, &["verify", "--file", file, "--ca", "ca.pem"]);
        timed(&format!("verification of {file}"), verify);
        println!("{file}: {} MB", auditor.join(file).metadata().unwrap().len() / 1_000_000);
        std::fs::remove_file(auditor.join(file)).unwrap();
    }
    timed("verification of the plane's log", audit(&auditor, &["verify"]));
    let store = lab.dir().join("plane/state/plane.sqlite");
    println!("the store: {} MB", store.metadata().unwrap().len() / 1_000_000);

    let (mut quiet, mut exporting) = (vec![], vec![]);
    for _ in 0..FAILOVERS {
        quiet.push(failover(lab));
        until("a healthy cluster", measure::is_steady);
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| keep_exporting(&auditor, &stop));
            exporting.push(failover(lab));
            stop.store(true, Ordering::Relaxed);
        });
    }
    let ratio = median("outage during an export", exporting) / median("outage without", quiet);
    println!("during an export the outage is {ratio:.2} times as long");
}

/// The exporting client would normally run on another host, so here it gets only idle CPU time.
fn keep_exporting(identity: &Path, stop: &AtomicBool) {
    rustix::process::nice(19).unwrap();
    let mut child = export(identity).spawn().unwrap();
    while !stop.load(Ordering::Relaxed) {
        if child.try_wait().unwrap().is_some() {
            child = export(identity).spawn().unwrap();
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    for file in std::fs::read_dir(identity).unwrap().flatten() {
        if file.file_name().to_string_lossy().starts_with(".tmp") {
            std::fs::remove_file(file.path()).unwrap();
        }
    }
}

fn main() {
    let directory = tempfile::Builder::new().prefix("qb-").tempdir_in("/tmp").unwrap();
    let options = Options { stabilise_s: 1, lease_ms: 5_000, ..Options::default() };
    let lab = Lab::create(&directory.path().join("lab"), options, Path::new(PROGRAM), |_| {});
    let (mut lab, runtime) = (lab.unwrap(), tokio::runtime::Runtime::new().unwrap());
    let measured = std::panic::AssertUnwindSafe(|| rounds(&mut lab, &runtime));
    let measured = std::panic::catch_unwind(measured);
    lab.down(false).unwrap();
    measured.unwrap();
}
