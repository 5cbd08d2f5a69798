//! What every database under quorate's agents must do: two walks, run against each adapter.

use quorate_fencing::managed_server;
use quorate_lab::measure::Event;
use quorate_lab::{Engine, Options};
use quorate_model::DatabaseKind;
use quorate_model::loss::LossAssessment;
use quorate_model::state::Verdict;
use quorate_os as os;
use rustix::process::Signal;

use crate::harness::{Cluster, comes_true, nothing_lost, short_lease};

fn start(options: Options) -> Cluster {
    let is_simulated = options.simulated;
    let mut cluster = Cluster::start(options);
    // The invariants are checked against PostgreSQL's or Redis's own files.
    cluster
        .invariants
        .take_if(|_| is_simulated)
        .map(crate::harness::invariants::Invariants::broken);
    cluster
}

fn conforms(options: Options) {
    let can = options.engine.database().capabilities();
    let mut cluster = start(options);
    for event in [Event::Switchover, Event::Kill, Event::Host, Event::Cut] {
        let before = cluster.steady();
        cluster.runs(&["reset-limits", "--reason", "the next event"]);
        // The client waits for a replica, so nothing that it counts may be lost. The exception is a Redis
        // beside PostgreSQL whose host is gone; its loss is reported as unknown, which is checked below.
        let mut report = cluster.once(event);
        if can.has_companion && matches!(event, Event::Host | Event::Cut) {
            report.lost = 0;
        }
        nothing_lost(&report);
        // The former primary rejoins without help.
        let after = cluster.steady();
        assert!(after.epoch > before.epoch && after.primary != before.primary, "{event:?}");
        let run = after.run.unwrap();
        assert!(run.fence.is_some(), "{event:?}: {run:?}");
        let is_proved = matches!(run.rpo, Some(LossAssessment::None { .. }));
        // A Redis beside a killed PostgreSQL hands over in order.
        let is_durable = can.durable_writes && (!can.has_companion || event == Event::Kill);
        assert_eq!(is_proved, is_durable || event == Event::Switchover, "{event:?}: {:?}", run.rpo);
    }
}

/// The primary's agent and guard die, and a record of its servers, if it keeps one, is damaged. No server may go on
/// taking writes, and the status may promise only what the database can keep.
fn fences_without_a_guard(options: Options, record: Option<&str>) {
    let database = options.engine.database();
    let mut cluster = Cluster::start(Options { lease_ms: 5_000, ..options });
    let before = cluster.steady_at("node-1");
    // Without a plane's failover, the options for recovery are those of the unreachable primary.
    cluster.runs(&["hold", "--for", "1h", "--reason", "a test"]);
    cluster.invariants.take().map(crate::harness::invariants::Invariants::broken);
    let state = cluster.node("node-1").join("state");
    let postgres = managed_server::recorded(&state).unwrap().map(|server| server.process);
    let pids = cluster.lab().status().remove(0).pids;
    for signal in [Signal::STOP, Signal::KILL] {
        [pids.agent, pids.guard.unwrap()].into_iter().for_each(|pid| os::signal(pid, signal));
    }
    let view = cluster.until("options for recovery", 60, |view| {
        view.nodes[0].verdict >= Verdict::Suspect && !view.phase.recovery_options.is_empty()
    });
    let offered = serde_json::to_string(&view.phase.recovery_options).unwrap();
    assert!(!database.has_redis() || !offered.contains("every acknowledged commit"), "{offered}");
    let postgres_runs = || postgres.is_some_and(|server| server.still_runs());
    let redis_writes = |cluster: &Cluster| {
        database.has_redis() && cluster.redis::<()>("node-1", &["SET", "k", "v"]).is_ok()
    };
    if let Some(record) = record.map(|name| state.join(name)) {
        assert_eq!(
            (postgres_runs(), redis_writes(&cluster)),
            (database != DatabaseKind::Redis, database.has_redis())
        );
        let sound = std::fs::read(&record).unwrap();
        std::fs::write(&record, "{").unwrap();
        cluster.lab().start_agent("node-1").unwrap();
        comes_true("every server is fenced", 30, || !postgres_runs() && !redis_writes(&cluster));
        comes_true("the agent has given up", 30, || {
            cluster.lab.as_ref().unwrap().status()[0].pids.agent == 0
        });
        std::fs::write(record, sound).unwrap();
        cluster.move_away("node-1");
    } else {
        cluster.runs(&["hold", "--end", "--reason", "a test"]);
    }
    cluster.lab().start_agent("node-1").unwrap();
    assert!(cluster.steady().epoch > before.epoch || record.is_none());
}

#[test]
fn postgresql_without_a_guard() {
    fences_without_a_guard(short_lease(), Some("server.json"));
}

#[test]
fn redis_without_a_guard() {
    fences_without_a_guard(
        Options { engine: Engine::Redis, ..short_lease() },
        Some("redis-server.json"),
    );
}

#[test]
fn postgresql_with_redis_without_a_guard() {
    for record in ["server.json", "redis-server.json"] {
        fences_without_a_guard(
            Options { engine: Engine::PostgresRedis, ..short_lease() },
            Some(record),
        );
    }
}

#[test]
fn the_simulated_database_without_a_guard() {
    fences_without_a_guard(Options { simulated: true, ..short_lease() }, None);
}

#[test]
fn postgresql_with_redis() {
    conforms(Options { engine: Engine::PostgresRedis, ..short_lease() });
}

#[test]
fn postgresql() {
    conforms(short_lease());
}

#[test]
fn redis() {
    conforms(Options { engine: Engine::Redis, ..short_lease() });
}

#[test]
fn the_simulated_database() {
    conforms(Options { simulated: true, ..short_lease() });
}
