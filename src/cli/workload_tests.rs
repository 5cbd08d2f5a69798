//! What the status says when the lease is fine and the applications' work is not.

use quorate_model::Span;
use quorate_model::finding::{Action, Code};
use quorate_model::observation::{Blocked, DiskSpace, LockWaits};
use quorate_model::sessions::Owner;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::vitals::{Vital, Vitals};
use quorate_model::writes::{Refusals, WriteRecord, Writes};
use quorate_presentation::next_step::{self, User};
use quorate_runbook::Variables;

use crate::agreement_tests::{Evidence, Plane, assert_agreement};
use crate::cause_tests::titles;

pub(super) fn after(seconds: u64, change: impl FnOnce(&mut Evidence)) -> ClusterView {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    change(&mut evidence);
    let view = plane.pass(&evidence, Span::secs(seconds));
    // An alert follows its finding with a delay.
    let later = plane.pass(&evidence, Span::secs(25));
    assert_agreement(&plane, &later);
    view
}

fn record(evidence: &mut Evidence) -> &mut WriteRecord {
    evidence.node(1).resource.writes.as_mut().unwrap()
}

pub(super) fn vitals(evidence: &mut Evidence) -> &mut Vitals {
    evidence.vitals.as_mut().unwrap()
}

fn worst(view: &ClusterView) -> (&str, Writes) {
    (view.problems().next().map_or("", |worst| &worst.code), view.writes())
}

pub(super) fn next(view: &ClusterView) -> next_step::NextStep {
    next_step::of_cluster(view, User::ANY, Span::ZERO)
}

#[test]
fn writes_are_possible_only_after_a_recent_success_and_without_evidence_against() {
    let refusals = |of_all| Some(Refusals { error: "OOM".into(), of_all });
    let good = WriteRecord { completed: Some(Span::secs(1)), ..WriteRecord::default() };
    for (changed, expected) in [
        (WriteRecord { waiting: Some(Span::secs(1)), ..good.clone() }, ("", Writes::Yes)),
        (WriteRecord { completed: None, ..good.clone() }, ("writes_untested", Writes::Unknown)),
        (
            WriteRecord { completed: Some(Span::secs(11)), ..good.clone() },
            ("writes_untested", Writes::Unknown),
        ),
        (
            WriteRecord { waiting: Some(Span::secs(5)), ..good.clone() },
            ("writes_overdue", Writes::No),
        ),
        (
            WriteRecord { refused: Some("odd".into()), ..good.clone() },
            ("writes_refused", Writes::No),
        ),
        (
            WriteRecord { clients: refusals(None), ..good.clone() },
            ("some_writes_refused", Writes::Partly),
        ),
        (
            WriteRecord { clients: refusals(Some(Span::secs(4))), ..good.clone() },
            ("writes_refused", Writes::No),
        ),
        (
            WriteRecord { client_error: Some("nextval: reached".into()), ..good.clone() },
            ("clients_failing", Writes::Partly),
        ),
    ] {
        assert_eq!(worst(&after(6, |e| *record(e) = changed)), expected);
    }
}

#[test]
fn an_unknown_refusal_is_quoted_and_its_outage_begins_with_the_last_write() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    record(&mut evidence).refused = Some("out of widgets".into());
    evidence.node(1).resource.refuses = "write check: out of widgets".into();
    for half_seconds in 4..24 {
        record(&mut evidence).completed = Some(Span::millis(500 * half_seconds));
        plane.step(&evidence);
        _ = plane.controller.assess_and_observe(plane.now, plane.wall(), &[]);
    }
    let view = plane.controller.view();
    assert_eq!(view.findings[0].summary, "n1 refuses writes: out of widgets");
    let moves = |option: &quorate_model::recovery::RecoveryOption| {
        matches!(option.act, quorate_model::recovery::Act::Propose(_))
    };
    assert!(!view.phase.recovery_options.iter().any(moves), "{:?}", view.phase.recovery_options);
    let incident = plane.controller.open_incident().unwrap();
    assert_eq!(incident.title, view.findings[0].summary);
    assert_eq!(incident.application_outage(plane.wall()).as_millis() / 500, 23);
}

#[test]
fn wraparound_warns_long_before_it_refuses_writes() {
    let aged = |age, refused: Option<&str>| {
        after(2, |e| {
            vitals(e).set(Vital::TransactionAge, Some(age));
            vitals(e).name(Vital::TransactionAge, Some("shop".into()));
            record(e).refused = refused.map(Into::into);
        })
    };
    assert_eq!(worst(&aged(400_000_000, None)), ("", Writes::Yes));
    assert_eq!(worst(&aged(1_600_000_000, None)), ("wraparound_near", Writes::Yes));
    let stopped = aged(2_144_483_647, Some("Datenbank nimmt keine Befehle an"));
    assert_eq!(worst(&stopped), ("wraparound", Writes::No));
    assert_eq!(next(&stopped).text, "You: run VACUUM in every database, beginning with shop");
}

#[test]
fn a_lock_queue_ranks_before_a_lost_standby() {
    let view = after(16, |e| {
        let blocker = Some((7, "report".into()));
        e.node(1).resource.lock_waits =
            Some(LockWaits { queued_behind: None, sessions: 12, blocker });
        e.reports.remove(1);
    });
    assert_eq!(worst(&view), ("lock_waits", Writes::Partly));
    assert_eq!(next(&view).shell.unwrap(), "quorate node terminate n1 7");
}

#[test]
fn a_read_only_default_has_its_own_remedy_and_no_failover_runbook() {
    let source = "/data/postgresql.auto.conf:3".into();
    let view = after(2, |e| e.node(1).resource.blocked = Some(Blocked::ReadOnly { source }));
    assert_eq!(next(&view).shell.unwrap(), "quorate node allow-writes n1");
    let variables = Variables::of(&view, &Default::default(), None);
    assert_eq!(variables.describe("cluster", "refuses_writes"), "true");
}

#[test]
fn a_filling_disk_names_its_figure_and_the_slot_that_fills_it() {
    let filled = |used: u64, name: &str| {
        after(2, |e| {
            let space = DiskSpace::new("data", "/data", (1 << 40, 2 << 40));
            e.node(1).disks = vec![space];
            let slot = serde_json::json!({"name": name, "logical": false, "active": false, "holds": 0, "carried": false});
            e.serving(1).slots = vec![serde_json::from_value(slot).unwrap()];
            vitals(e).set_each(Vital::UsedBytes, [("/data".into(), used << 30)]);
            vitals(e).set_each(Vital::FreeBytes, [("/data".into(), (100 - used) << 30)]);
            vitals(e).set_each(Vital::SlotWal, [(name.into(), 40 << 30)]);
        })
    };
    assert_eq!(filled(89, "old").state, ClusterState::Healthy);
    let view = filled(95, "old");
    assert_eq!(view.findings[0].summary, "the disk of n1 is 95% full: slot old retains 40 GiB");
    assert_eq!(next(&view).shell.unwrap(), "quorate node drop-slot n1 old");
    let own = &filled(95, "quorate_n2").findings[0];
    assert_eq!((&*own.summary, &own.action), ("the disk of n1 is 95% full", &Action::Manual));
}

#[test]
fn no_slot_is_offered_for_dropping_while_that_would_be_refused() {
    let view = after(10, |e| {
        e.node(1).holding = None;
        e.node(1).resource.state = quorate_model::observation::ResourceState::Unknown;
        let slot = serde_json::json!({"name": "feed", "logical": true, "active": false, "holds": 1_u64 << 40, "carried": false});
        e.serving(2).slots = vec![serde_json::from_value(slot).unwrap()];
    });
    let found = view.finding(Code::SlotAbandoned).unwrap();
    assert_eq!((&*found.remedy, &found.action), ("add disk space on n2", &Action::Manual));
}

#[test]
fn a_full_redis_warns_unless_it_evicts() {
    let full = |policy: &str| {
        let view = after(2, |e| {
            vitals(e).set(Vital::RedisMemory, Some(99 << 20));
            vitals(e).set(Vital::RedisMemoryLimit, Some(100 << 20));
            vitals(e).name(Vital::RedisMemoryLimit, Some(policy.into()));
        });
        view.finding(Code::MemoryFilling).map(|found| found.summary.clone())
    };
    assert_eq!(full("noeviction").unwrap(), "Redis on n1 is 99% full: maxmemory is 100 MiB");
    assert_eq!(full("allkeys-lru"), None);
}

#[test]
fn a_full_sync_loop_is_the_replicas_that_never_links() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    (1..=3).for_each(|number| evidence.node(number).resource.kind = "redis".into());
    evidence.node(3).resource.receiving_from = None;
    let looping = [0, 1, 2, 3, 4].map(|syncs| {
        vitals(&mut evidence).set(Vital::RedisFullSyncs, Some(syncs));
        let view = plane.pass(&evidence, Span::secs(10));
        let found = view.problems().filter(|one| one.is(Code::FullSyncLoop));
        Vec::from_iter(found.map(|one| one.subject.clone()))
    });
    assert!(looping[1].is_empty());
    assert_eq!(looping[4], ["n3"]);

    let loops = ["replica 1 0 0", "replica 0 0 0"].map(|limit| {
        vitals(&mut evidence).name(Vital::RedisFullSyncs, Some(limit.into()));
        plane.pass(&evidence, Span::secs(10)).finding(Code::FullSyncLoop).is_some()
    });
    assert_eq!(loops, [true, false], "a new limit has had no attempt yet");
}

#[test]
fn only_sustained_overload_is_a_finding() {
    let loaded = |seconds, tasks| {
        after(seconds, |e| vitals(e).set(Vital::CpuQueue, Some(tasks)))
            .finding(Code::Overloaded)
            .is_some()
    };
    assert_eq!([loaded(25, 50), loaded(40, 4), loaded(40, 50)], [false, false, true]);
}

#[test]
fn vitals_reach_conditions_and_metrics_only_while_they_are_fresh() {
    let view = after(2, |e| vitals(e).set(Vital::TestWrite, Some(1_500)));
    let variables = Variables::of(&view, &Default::default(), None);
    assert_eq!(variables.describe("vitals", "test_write_us"), "n1 1500");
    assert_eq!(variables.describe("vitals", "commits_per_second"), "n1 unknown");
    let (_, metrics) = quorate_plane::answers_for(&view);
    assert!(
        metrics.contains("quorate_vital_test_write_seconds{cluster=\"c\",node=\"n1\"} 0.0015\n")
    );
    assert_eq!(after(40, |e| e.vitals = None).vitals().count(), 0);
}

#[test]
fn a_damaged_standby_is_rebuilt_only_from_a_sound_primary() {
    let damaged = |nodes: &[usize]| {
        let view = after(2, |e| {
            nodes.iter().for_each(|n| e.node(*n).resource.corruption = Some("a page".into()))
        });
        Vec::from_iter(view.problems().filter_map(|one| one.action.command()))
    };
    assert_eq!(damaged(&[2]), ["quorate node rebuild n2"]);
    assert_eq!(damaged(&[1, 2]), ["quorate switchover"]);
    assert!(damaged(&[1, 2, 3]).is_empty());
}

#[test]
fn a_hold_does_not_explain_a_part_that_never_reports() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    plane.hold();
    assert_eq!(plane.pass(&evidence, Span::secs(2)).state, ClusterState::Healthy);
    evidence.facts().uncompared = vec!["n2".into()];
    assert_eq!(worst(&plane.pass(&evidence, Span::secs(2))).0, "not_checked");
}

#[test]
fn a_volume_without_space_for_a_segment_ranks_before_the_standby_that_it_stops() {
    let view = after(16, |e| {
        e.node(2).disks = vec![DiskSpace::new("wal", "/wal", (9 << 20, 1 << 30))];
        e.node(2).resource.receiving_from = None;
    });
    assert_eq!(next(&view).text, "You: free disk space on n2");
}

#[test]
fn a_waiting_pool_names_only_idle_transactions_that_hold_it() {
    let with = |held, active| {
        after(2, |e| {
            vitals(e).set_each(Vital::PoolWait, [("main".into(), 9_000)]);
            vitals(e).set_each(Vital::PoolWaiting, [("main".into(), 30)]);
            vitals(e).set_each(Vital::PoolServers, [("main".into(), held)]);
            let sessions = [("active".into(), active), ("idle in transaction".into(), 19)];
            vitals(e).set_each(Vital::Sessions, sessions);
        })
    };
    // A paused pool, one full of queries, and one whose clients keep their sessions.
    for (held, active) in [(0, 0), (3, 3), (20, 20), (50, 1)] {
        assert_eq!(
            titles(&with(held, active)),
            ["route main has 30 clients waiting, for up to 9 s"]
        );
    }
    let view = with(20, 1);
    assert!(view.findings[0].summary.ends_with("19 sessions idle in a transaction"));
    assert_eq!(next(&view).command, Some(next_step::Target::Activity("n1".into())));
}

/// Gives `billing` this many sessions in a state, beside two active ones of others.
fn hold(evidence: &mut Evidence, state: &str, count: u64) {
    let own = vitals(evidence);
    own.set_each(Vital::Sessions, [("active".into(), 2), (state.into(), count)]);
    own.set_each(Vital::LargestGroup, [(state.into(), count)]);
    own.name_group(state, Owner { application: "billing".into(), user: "bill's".into() });
    own.set(Vital::Connections, Some(count + 6));
    own.set(Vital::SessionLimit, Some(97));
}

#[test]
fn the_application_that_holds_the_connections_is_named_with_its_remedy() {
    let view = after(6, |e| {
        hold(e, "idle", 91);
        e.node(1).resource.blocked = Some(Blocked::Full { limit: 97 });
    });
    assert_eq!(
        view.findings[0].summary,
        "all 97 connections of n1 are in use; billing has 91 idle"
    );
    let command =
        r"quorate node terminate n1 --application=billing --user='bill'\''s' --state=idle";
    assert_eq!(next(&view).shell.unwrap(), command);
}

#[test]
fn idle_transactions_are_a_problem_before_anyone_waits() {
    let problem = |count| {
        let mut evidence = Evidence::good(false);
        hold(&mut evidence, "idle in transaction", count);
        Plane::start(false, "")
            .pass(&evidence, Span::secs(6))
            .finding(Code::IdleTransactions)
            .is_some()
    };
    assert_eq!([problem(3), problem(19)], [false, true]);
}

#[test]
fn a_partial_outage_opens_an_incident_after_30_s_and_is_counted_apart() {
    let (mut plane, good) = (Plane::start(false, ""), Evidence::good(false));
    let mut waiting = good.clone();
    vitals(&mut waiting).set_each(Vital::PoolWait, [("main".into(), 9_000)]);
    vitals(&mut waiting).set_each(Vital::PoolWaiting, [("main".into(), 30)]);
    vitals(&mut waiting).set_each(Vital::PoolServers, [("main".into(), 20)]);
    let mut pass = |evidence: &Evidence, seconds| {
        for _ in 0..2 * seconds {
            let view = plane.step(evidence);
            _ = plane.controller.observe(&view, plane.now, plane.wall(), &[]);
        }
        (plane.controller.open_incident().cloned(), plane.wall())
    };
    pass(&good, 5);
    assert_eq!(pass(&waiting, 25).0, None);
    let (Some(open), now) = pass(&waiting, 15) else { panic!("no incident") };
    assert!(
        open.title.contains("30 clients waiting") && open.application_outage(now) == Span::ZERO
    );
    assert!(open.partial_outage(now) >= Span::secs(35), "{open:?}");
    assert!(pass(&good, 10).0.is_none_or(|open| open.partial_outages[0].until.is_some()));
}

#[test]
fn a_damaged_standby_is_not_rebuilt_twice() {
    let view = after(3, |evidence| {
        let server = &mut evidence.node(2).resource;
        server.corruption = Some("a page".into());
        server.state = quorate_model::observation::ResourceState::Rebuilding;
    });
    assert_eq!(view.finding(Code::DataCorrupt).unwrap().action, Action::Wait);
}

#[test]
fn an_outage_is_sampled_although_no_plan_has_run_but_a_first_start_is_not() {
    let mut view = after(2, |_| {});
    view.run = None;
    let mut samples = quorate_model::charts::Samples::default();
    for writes in [Writes::No, Writes::Yes, Writes::No] {
        view.made = view.made + Span::secs(5);
        view.assessment.as_mut().unwrap().writes = writes;
        samples.note(&view);
    }
    let found = Vec::from_iter(samples.0.iter().map(|one| one.writes));
    assert_eq!(found, [None, Some(Writes::Yes), Some(Writes::No)]);
}
