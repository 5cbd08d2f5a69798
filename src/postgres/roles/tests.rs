//! Starts, follows, rewinds, promotes and stops a fake server, also with each step failing.

use quorate_machine::{Goal, Manner, Upstream};
use quorate_model::{Epoch, Member, SyncSet};

use super::fake::{CLEAN, CRASHED, Fake, history, position};
use super::server::{FastShutdown, Reached};

/// Node b, whose timeline 3 has left timeline 2 at position 500.
fn upstream() -> Upstream {
    let history = Some(history(3, &[(1, 100), (2, 500)]));
    Upstream { node: "b".into(), epoch: Epoch(3), history, system: None }
}

fn standby_of(upstream: Option<Upstream>) -> Goal {
    Goal::Standby { upstream, may_init: false }
}

fn following() -> Goal {
    standby_of(Some(upstream()))
}

fn primary_with(standby: &str) -> Goal {
    let sync = SyncSet { members: [Member::new(standby, "a")].into_iter().collect(), k: 1 };
    Goal::Primary { epoch: Epoch(3), sync }
}

fn running() -> Fake {
    Fake { runs: true, ..Fake::stopped() }
}

/// A former primary that has written past the switch point.
fn diverged(state: &'static str) -> Fake {
    Fake { state, checkpoint: 600, wal_end: position(2, 700), ..Fake::stopped() }
}

/// Returns what the attempt has changed, and its result.
async fn attempt(server: &mut Fake, goal: &Goal) -> (Vec<&'static str>, Result<Reached, String>) {
    server.steps.clear();
    let result = super::reach(server, goal).await.map_err(|why| why.0.to_string());
    (server.changes(), result)
}

async fn succeeds(mut server: Fake, goal: &Goal) -> Vec<&'static str> {
    let (changes, result) = attempt(&mut server, goal).await;
    assert_eq!(result, Ok(Reached::Goal), "{changes:?}");
    changes
}

/// Fails each step of a successful attempt in turn. Returns those after which the attempt has changed something or
/// has succeeded, with those changes. Every other failure is reported as it is, and ends the attempt.
async fn recoveries(
    server: impl Fn() -> Fake,
    goal: &Goal,
) -> Vec<(&'static str, Vec<&'static str>)> {
    let mut sound = server();
    assert!(attempt(&mut sound, goal).await.1.is_ok());
    assert!(sound.fallible.len() > 3, "{:?}", sound.fallible);
    let mut recoveries = vec![];
    for step in sound.fallible {
        let mut failing = Fake { fails: vec![step], ..server() };
        let result = attempt(&mut failing, goal).await.1;
        let failed_at = failing.steps.iter().position(|taken| *taken == step).unwrap();
        failing.steps.drain(..=failed_at);
        if let Err(why) = &result {
            assert!(why.contains(step), "{step}: {why}");
        }
        if result.is_ok() || !failing.changes().is_empty() {
            recoveries.push((step, failing.changes()));
        }
    }
    recoveries
}

#[tokio::test]
async fn a_stopped_server_starts_and_follows() {
    assert_eq!(succeeds(Fake::stopped(), &following()).await, ["start", "stream_from"]);
    assert_eq!(succeeds(running(), &following()).await, ["stream_from"]);
    assert_eq!(succeeds(Fake::stopped(), &standby_of(None)).await, ["start_detached", "detach"]);
}

#[tokio::test]
async fn a_node_without_data_clones_initialises_or_waits() {
    let empty = || Fake { has_data: false, ..Fake::stopped() };
    let founder = Goal::Standby { upstream: None, may_init: true };
    let unpromoted = standby_of(Some(Upstream { history: None, ..upstream() }));
    assert_eq!(succeeds(empty(), &following()).await, ["first_clone", "start", "stream_from"]);
    assert_eq!(succeeds(empty(), &founder).await, ["initialise", "start_detached", "detach"]);
    assert_eq!(succeeds(empty(), &unpromoted).await, ["wait_for_data"]);
    for goal in [following(), founder, unpromoted] {
        let mut unmounted = Fake { fails: vec!["require_volume"], ..empty() };
        assert_eq!(attempt(&mut unmounted, &goal).await.0, [""; 0]);
    }
}

#[tokio::test]
async fn a_failed_start_never_streams_and_still_counts_as_detached() {
    assert_eq!(
        recoveries(Fake::stopped, &following()).await,
        [("read_control", vec!["start_detached"]), ("connect", vec!["apply_settings"])]
    );
    assert_eq!(
        recoveries(Fake::stopped, &standby_of(None)).await,
        [("connect", vec!["detach_while_starting"])]
    );
    let mut server = Fake { fails: vec!["start_detached"], ..Fake::stopped() };
    assert!(attempt(&mut server, &standby_of(None)).await.1.is_err());
    assert!(
        server.report.resource.receives_no_wal,
        "its vote must not wait for a server that cannot start"
    );
}

#[tokio::test]
async fn a_server_that_runs_as_primary_without_a_lease_is_stopped() {
    for (own_timeline, expected) in
        [(Some(2), "kill"), (Some(1), "stop_rogue_primary"), (None, "stop_rogue_primary")]
    {
        let mut server = Fake { is_in_recovery: false, own_timeline, ..running() };
        let (changes, result) = attempt(&mut server, &following()).await;
        assert_eq!((changes, result.is_err()), (vec![expected], true));
    }
}

#[tokio::test]
async fn diverged_wal_is_saved_before_it_is_rewound() {
    assert_eq!(
        succeeds(diverged(CLEAN), &following()).await,
        ["save_diverged_wal", "rewind", "start", "stream_from"]
    );
    assert_eq!(
        succeeds(diverged(CRASHED), &following()).await,
        ["save_diverged_wal", "run_crash_recovery", "rewind", "start", "stream_from"]
    );
    let nothing_diverged = Fake { state: CRASHED, checkpoint: 400, ..Fake::stopped() };
    assert_eq!(succeeds(nothing_diverged, &following()).await, ["start", "stream_from"]);
}

#[tokio::test]
async fn data_is_cloned_where_a_rewind_would_lose_or_damage_something() {
    let cloned = ["save_diverged_wal", "clone_from", "start", "stream_from"];
    let with_own_files = Fake { has_own_files: true, ..diverged(CLEAN) };
    assert_eq!(succeeds(with_own_files, &following()).await, cloned);
    assert_eq!(succeeds(diverged(CLEAN).with_damaged_peer("b"), &following()).await, cloned);
    let exchanged = Fake { is_own_wal: false, ..diverged(CLEAN) };
    assert_eq!(
        succeeds(exchanged, &following()).await,
        ["save_diverged_wal", "save_rogue_wal", "clone_from", "start", "stream_from"]
    );
}

#[tokio::test]
async fn a_failed_rewind_clones_and_any_earlier_failure_keeps_the_data() {
    let found = recoveries(|| diverged(CRASHED), &following()).await;
    assert!(found.iter().any(|(step, _)| *step == "save_diverged_wal"), "{found:?}");
    for (step, changes) in found {
        let expected: &[&str] = match step {
            "rehearse_rewind" | "rewind" => &["clone_from", "start", "stream_from"],
            "connect" => &["apply_settings"],
            _ => &["start_detached"],
        };
        assert_eq!(changes, expected, "{step}");
    }
    let mut exchanged = Fake { fails: vec!["rewind", "require_same_files"], ..diverged(CLEAN) };
    assert_eq!(attempt(&mut exchanged, &following()).await.0, ["save_diverged_wal", "rewind"]);
}

#[tokio::test]
async fn a_failed_rebuild_is_not_repeated_at_once() {
    let mut server = Fake { fails: vec!["rewind", "clone_from"], ..diverged(CLEAN) };
    let why = attempt(&mut server, &following()).await.1.unwrap_err();
    assert!(why.contains("rewind") && why.contains("clone_from"), "{why}");
    server.runs = false;
    assert_eq!(attempt(&mut server, &following()).await.0, ["start_detached"]);
}

#[tokio::test]
async fn a_running_standby_past_the_switch_point_stops_only_once_its_upstream_responds() {
    let ahead = || Fake { wal_end: position(2, 700), ..running() };
    let rejoined = ["stop_receiving_wal", "shut_down_fast", "save_diverged_wal", "rewind"];
    assert_eq!(attempt(&mut ahead(), &following()).await, (rejoined.into(), Ok(Reached::Rebuilt)));
    let mut alone = Fake { fails: vec!["checkpoint_upstream"], ..ahead() };
    assert_eq!(attempt(&mut alone, &following()).await.0, ["stop_receiving_wal"]);
    assert!(alone.runs);
}

#[tokio::test]
async fn the_synchronous_set_applies_before_the_promotion() {
    let mut server = running();
    let (changes, result) = attempt(&mut server, &primary_with("b")).await;
    assert_eq!(changes, ["prepare_promotion", "apply_sync_set", "end_recovery", "note_promoted"]);
    assert_eq!(result, Ok(Reached::Goal));
    assert!(server.expects_writes && server.report.resource.history.is_some());
}

#[tokio::test]
async fn a_promotion_ends_at_the_step_that_fails() {
    assert_eq!(recoveries(running, &primary_with("b")).await, []);
    let mut server = Fake { fails: vec!["end_recovery"], ..running() };
    assert!(attempt(&mut server, &primary_with("b")).await.1.is_err());
    assert!(server.is_promoting && !server.expects_writes);
    let (changes, result) = attempt(&mut Fake::stopped(), &primary_with("b")).await;
    assert_eq!((changes, result.is_err()), (vec![], true), "a primary is never started");
}

#[tokio::test]
async fn a_promotion_to_another_timeline_or_before_the_end_of_wal_does_not_count() {
    for (mut server, last) in [
        (Fake { opens: 4, ..running() }, "end_recovery"),
        (Fake { wal_end: position(2, 9_000), ..running() }, "stop_rogue_primary"),
        (Fake { is_in_recovery: false, own_timeline: Some(3), ..running() }, "stop_rogue_primary"),
    ] {
        let (changes, result) = attempt(&mut server, &primary_with("b")).await;
        assert_eq!((changes.last(), result.is_err()), (Some(&last), true), "{changes:?}");
        assert!(!server.expects_writes);
    }
}

#[tokio::test]
async fn a_changed_synchronous_set_is_verified_until_that_succeeds() {
    let mut server = running();
    assert!(attempt(&mut server, &primary_with("b")).await.1.is_ok());
    let mut verifies = async |standby, fails: &[&'static str]| {
        server.fails = fails.into();
        attempt(&mut server, &primary_with(standby)).await.0.contains(&"verify_sync_set")
    };
    assert!(!verifies("b", &[]).await);
    assert!(!verifies("c", &["apply_sync_set"]).await);
    assert!(verifies("c", &["verify_sync_set"]).await);
    assert!(verifies("c", &[]).await);
    assert!(!verifies("c", &[]).await);
}

#[tokio::test]
async fn a_stop_escalates_until_no_process_is_left() {
    let goal = Goal::Stopped(Manner::Graceful);
    let (fast, immediate) = ("shut_down_fast", "shut_down_immediately");
    for (ends, has_stuck_process, expected) in [
        (Some(FastShutdown::Complete), false, &[fast][..]),
        (Some(FastShutdown::Complete), true, &[fast, "kill"]),
        (Some(FastShutdown::TimedOut), false, &[fast, immediate]),
        (Some(FastShutdown::TimedOut), true, &[fast, immediate, "kill"]),
        (Some(FastShutdown::WaitsForArchiver), false, &[fast, immediate, "note_unarchived_wal"]),
        (None, false, &[fast, "kill"]),
    ] {
        let mut server = Fake { fast_shutdown: ends, has_stuck_process, ..running() };
        assert_eq!(attempt(&mut server, &goal).await, (expected.into(), Ok(Reached::Goal)));
        assert!(!server.runs);
    }
    assert_eq!(succeeds(Fake::stopped(), &goal).await, ["kill"], "only that gives the evidence");
    assert_eq!(succeeds(running(), &Goal::Stopped(Manner::Kill)).await, ["kill"]);
}

#[tokio::test]
async fn a_server_that_cannot_be_killed_is_not_stopped() {
    for manner in [Manner::Graceful, Manner::Kill] {
        let mut server = Fake { has_stuck_process: true, fails: vec!["kill"], ..running() };
        assert!(attempt(&mut server, &Goal::Stopped(manner)).await.1.is_err());
        assert!(!server.steps.contains(&"note_shutdown"));
    }
}
