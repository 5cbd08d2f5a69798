//! One fault has one cause, and more or worse evidence never gives a milder verdict.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use quorate_engine::Input;
use quorate_health::alerts;
use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::event::{EventFacts, ServerChange, ServerEvent};
use quorate_model::finding::Code;
use quorate_model::notification::{Condition, EventKind};
use quorate_model::observation::{Certificate, LockWaits, NodeReport, ResourceState, Setback};
use quorate_model::probe::ProbeState;
use quorate_model::readiness::{ArchiveFails, Reach};
use quorate_model::record::Record;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::vitals::Vital;
use quorate_model::writes::Writes;
use quorate_model::{Span, Timestamp, WallTime, rules};
use quorate_presentation::next_step::Target;
use quorate_presentation::{before, events};

use crate::agreement_tests::{Evidence, Plane};
use crate::workload_tests::{after, next, vitals};

pub(super) fn titles(view: &ClusterView) -> Vec<String> {
    view.causes().into_iter().map(|cause| cause.finding.summary).collect()
}

fn disconnect(evidence: &mut Evidence, number: usize, error: Option<&str>) {
    let server = &mut evidence.node(number).resource;
    server.receiving_from = None;
    server.error = error.map(|text| ServerError::of_client(text, &"n1".into()));
    let name = format!("n{number}");
    evidence.node(1).resource.standbys.retain(|standby| standby.node.as_str() != name);
}

fn fail_archive(evidence: &mut Evidence, number: usize) {
    let reported = String::new();
    evidence.serving(number).archive =
        Some(ArchiveFails { file: "f".into(), age: Span::ZERO, times: 3, ends: false, reported });
}

const NO_PASSWORD: &str = "connection to server failed: fe_sendauth: no password supplied";

#[test]
fn commits_that_wait_for_a_standby_on_an_earlier_timeline_name_its_lag() {
    let behind = |bytes: u64| {
        after(10, |e| {
            for sender in &mut e.node(1).resource.standbys {
                sender.state = "catchup".into();
                sender.flushed = quorate_model::Lsn(1);
                sender.lag_bytes = bytes;
            }
            [2, 3].into_iter().for_each(|number| e.node(number).resource.position.timeline -= 1);
            e.node(1).resource.writes.as_mut().unwrap().waiting = Some(Span::secs(9));
        })
    };
    let view = behind(1 << 30);
    assert_eq!(view.nodes[1].lag_bytes, Some(1 << 30));
    let found = view.finding(Code::CommitsBlocked).unwrap();
    assert_eq!(found.remedy, "check the network, the disk and the load of n2");
    assert_eq!(
        behind(1).finding(Code::CommitsBlocked).unwrap().remedy,
        "wait until n2 has caught up"
    );
}

#[test]
fn standbys_that_cannot_log_in_are_one_cause_with_its_own_remedy() {
    let view = after(10, |e| {
        [2, 3].into_iter().for_each(|number| disconnect(e, number, Some(NO_PASSWORD)));
        e.node(1).resource.writes.as_mut().unwrap().waiting = Some(Span::secs(9));
    });
    assert_eq!(titles(&view), ["n2 and n3 cannot log in to n1: no password supplied"]);
    assert_eq!(view.cause().unwrap().finding.effect.writes, Writes::No);
    let next = next(&view);
    assert!(
        next.text.ends_with("the replication rule on n1") && next.command.is_none(),
        "{next:?}"
    );
    let json = serde_json::to_value(view.finding(Code::CommitsBlocked).unwrap()).unwrap();
    assert_eq!(json["caused_by"], serde_json::json!({"code": "not_streaming", "subject": "n2"}));
}

#[test]
fn a_client_that_gives_up_its_wait_is_no_sign_that_some_commits_complete() {
    use quorate_model::message::{Kind, Message};
    let writes = |kind| {
        let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
        [2, 3].into_iter().for_each(|number| disconnect(&mut evidence, number, Some(NO_PASSWORD)));
        let durability_warning = &mut evidence.node(1).holding.as_mut().unwrap().durability_warning;
        durability_warning.why = Some(Message::from("why").of_kind(kind));
        plane.pass(&evidence, Span::secs(10)).writes()
    };
    assert_eq!([Kind::CancelledWait, Kind::Other].map(writes), [Writes::No, Writes::Partly]);
}

#[test]
fn independent_faults_stay_apart() {
    let view = after(16, |e| {
        disconnect(e, 2, Some(NO_PASSWORD));
        disconnect(e, 3, Some("could not create file \"pg_wal/x\": Permission denied"));
        fail_archive(e, 1);
    });
    assert_eq!(titles(&view).len(), 3, "{:?}", titles(&view));
}

#[test]
fn certificates_that_expire_on_one_day_are_one_cause() {
    let day = |number: i64| WallTime(number * 86_400_000);
    let expiring = |days: [i64; 3]| {
        after(10, move |e| {
            for (number, until) in (1..).zip(days) {
                e.node(number).certificates = vec![Certificate {
                    what: "own".into(),
                    until: day(until) + Span::secs(number as u64),
                    left: Span::secs(9),
                    lifetime: Span::secs(99),
                }];
            }
            let plane = serde_json::json!({"name": "n2", "role": "standby", "behind": 0, "expiring": day(9)});
            e.facts().planes = vec![serde_json::from_value(plane).unwrap()];
        })
    };
    let view = expiring([9, 9, 9]);
    assert_eq!(
        titles(&view),
        ["the certificates of n1, n2 and n3 are valid only until 1970-01-10"]
    );
    assert!(!next(&view).text.contains("replace the files"));
    assert_eq!(titles(&expiring([9, 9, 2])).len(), 2);
}

#[test]
fn a_lock_queue_explains_the_timeouts_and_the_full_pool() {
    let view = after(10, |e| {
        let server = &mut e.node(1).resource;
        server.lock_waits = Some(LockWaits {
            queued_behind: None,
            sessions: 9,
            blocker: Some((7, "report".into())),
        });
        server.writes.as_mut().unwrap().client_error =
            Some("canceling statement due to statement timeout".into());
        vitals(e).set_each(Vital::PoolWait, [("pool".into(), 9_000)]);
        vitals(e).set_each(Vital::PoolWaiting, [("pool".into(), 30)]);
    });
    assert_eq!(titles(&view), ["9 sessions wait for a lock of pid 7 (report)"]);
    assert_eq!(view.cause().unwrap().consequences().count(), 2);
}

#[test]
fn a_migration_that_queues_behind_a_dump_is_named_first() {
    let view = after(10, |e| {
        e.node(1).resource.lock_waits = Some(LockWaits {
            queued_behind: Some((8, "flyway".into())),
            sessions: 9,
            blocker: Some((7, "pg_dump".into())),
        });
    });
    let title = "9 sessions wait for a lock behind pid 8 (flyway), which waits for pid 7 (pg_dump)";
    assert_eq!(titles(&view), [title]);
    let command = next(&view).shell.unwrap();
    assert!(command.contains(" 8") && !command.contains(" 7"), "{command}");
}

#[test]
fn a_standby_that_cannot_save_its_votes_is_not_restarted() {
    let view = after(10, |e| {
        disconnect(e, 2, None);
        e.node(2).vote.votes = false;
    });
    assert!(view.cause().unwrap().finding.is(Code::CannotVote), "{:?}", titles(&view));
    assert!(!matches!(next(&view).command, Some(Target::Restart(_))));
}

#[test]
fn a_changed_replication_password_is_named_while_the_standbys_still_stream() {
    let refused = "FATAL:  password authentication failed for user \"r\"";
    let view = after(10, |e| {
        for (own, peer) in [(1, "n2"), (2, "n3"), (3, "n2")] {
            let (refused, no_session) = (refused.into(), String::new());
            e.serving(own).reaches =
                vec![Reach { node: peer.into(), age: Span::ZERO, refused, no_session }];
        }
    });
    assert_eq!(titles(&view).len(), 1, "{:?}", titles(&view));
    assert!(next(&view).text.contains("correct the replication password"), "{:?}", next(&view));
}

#[test]
fn a_standby_with_a_damaged_control_file_is_rebuilt() {
    let view = after(5, |e| {
        disconnect(e, 2, None);
        e.node(2).resource.state = ResourceState::Starting;
        let text = "FATAL:  incorrect checksum in control file";
        e.node(2).resource.setback = Some(Setback::after(None, text, WallTime(0)));
    });
    assert_eq!(next(&view).text, "You: rebuild n2");
}

#[test]
fn one_crash_is_history_and_a_second_stays_visible() {
    let crashed = |nodes: &[usize]| {
        let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
        for number in nodes {
            let own = evidence.node(*number);
            let (at, change, cause) = (own.sent, ServerChange::Crashed, Some("signal 9".into()));
            own.resource.events.push(ServerEvent { noticed: at, at, change, cause });
        }
        plane.pass(&evidence, Span::secs(5))
    };
    assert!(crashed(&[2]).finding(Code::ServerCrashes).is_none());
    assert!(crashed(&[2, 3]).finding(Code::ServerCrashes).unwrap().detail.contains("signal 9"));
}

#[test]
fn a_file_that_the_primary_cannot_read_is_blamed_on_that_host() {
    let text = "backup failed: ERROR:  could not open file \"./a.bak\": Permission denied";
    for state in [ResourceState::Rebuilding, ResourceState::Standby] {
        let view = after(5, |e| {
            disconnect(e, 2, Some(text));
            e.node(2).resource.state = state;
            e.node(2).resource.setback = Some(Setback::after(None, text, WallTime(0)));
        });
        assert_eq!(next(&view).text, "You: make that file readable on n1, or remove it");
    }
}

#[test]
fn a_paused_pooler_has_not_failed() {
    let view = after(5, |e| {
        let route = e.node(3).routes.get_mut("pool").unwrap();
        route.result = Some(Err("any words".into()));
        route.error = Some(ServerError::new(ErrorKind::Paused, "database a is paused"));
    });
    assert_eq!(titles(&view), ["route pool (pgbouncer) was paused on n3"]);
}

#[test]
fn a_symptom_alone_says_that_its_cause_is_unknown_and_opens_the_evidence() {
    let view =
        after(5, |e| e.node(1).resource.writes.as_mut().unwrap().waiting = Some(Span::secs(9)));
    let next = next(&view);
    assert!(next.text.ends_with("the cause is unknown"), "{next:?}");
    assert_eq!(next.command, Some(Target::Activity("n1".into())));
}

#[test]
fn a_redis_that_refuses_writes_names_its_disk_or_its_clients_and_never_advises_deleting() {
    let refusing = |reply: &str, change: fn(&mut Evidence)| {
        let view = after(6, |e| {
            let server = &mut e.node(1).resource;
            server.kind = "redis".into();
            server.writes.as_mut().unwrap().refused = Some(reply.into());
            vitals(e).set(Vital::RedisMemoryLimit, Some(40 << 20));
            change(e);
        });
        (titles(&view).remove(0), next(&view).text)
    };
    let (cause, remedy) = refusing("MISCONF Redis is configured to save RDB snapshots", |e| {
        e.node(1).resource.error = Some(ServerError::of_text("Failed opening: Permission denied"));
    });
    assert_eq!(cause, "Redis on n1 cannot save to disk: Permission denied");
    assert_eq!(remedy, "You: make the directory of Redis writable on n1");

    let (cause, remedy) =
        refusing("OOM", |e| vitals(e).set(Vital::RedisClientMemory, Some(56 << 20)));
    assert!(
        cause.starts_with("clients' buffers take 56 MiB") && remedy.contains("kill the client")
    );
    assert_eq!(refusing("OOM", |_| {}).1, "You: raise maxmemory on every node");
}

#[test]
fn an_archivers_reason_is_in_the_title_even_if_its_kind_is_unknown() {
    let view = after(16, |e| {
        fail_archive(e, 1);
        e.serving(1).archive.as_mut().unwrap().reported =
            "ERROR: [062]: stop file exists for stanza a".into();
    });
    assert_eq!(titles(&view), ["WAL archiving is failing on n1: stop file exists for stanza a"]);
    assert_eq!(next(&view).text, "You: run pgbackrest start on n1");
}

#[test]
fn an_unclassified_replication_error_opens_the_log_instead_of_restarting() {
    let next = next(&after(10, |e| disconnect(e, 2, Some("an error of a later version"))));
    assert_eq!(next.text, "You: read the server's log on n2");
    assert_eq!(next.command, Some(Target::Log("n2".into())));
}

#[test]
fn an_incident_takes_the_title_of_the_outage_that_follows_a_lesser_problem() {
    let (mut plane, good) = (Plane::start(false, ""), Evidence::good(false));
    let mut cut = good.clone();
    cut.reports.remove(1);
    let mut failed = good.clone();
    failed.reports = ["n1", "n2", "n3"].map(quorate_model::fixtures::stepped_down).into();
    let mut pass = |evidence: &Evidence, seconds| {
        for _ in 0..2 * seconds {
            plane.step(evidence);
            _ = plane.controller.assess_and_observe(plane.now, plane.wall(), &[]);
        }
        plane.controller.open_incident().map(|open| open.title.clone())
    };
    let titles = [(); 3].map(|()| pass(&cut, 8).or(pass(&good, 8)));
    assert!(titles[2].as_ref().is_some_and(|title| title.starts_with("n2 failed 3 times")));
    let title = pass(&failed, 20).unwrap();
    assert!(title.contains("n1") && !title.contains("n2"), "{title}");
}

/// The state, the answer about writes, and whether anything is wrong.
fn verdict(plane: &Plane, change: impl Fn(&mut Evidence)) -> (ClusterState, Writes, bool) {
    let mut evidence = Evidence::good(false);
    change(&mut evidence);
    let view = plane.clone().pass(&evidence, Span::secs(35));
    (view.state, view.writes(), view.problems().next().is_some())
}

fn is_no_milder(less: (ClusterState, Writes, bool), more: (ClusterState, Writes, bool)) -> bool {
    less.0 <= more.0 && less.1 <= more.1 && less.2 <= more.2
}

/// Each sets a vital to this many thousandths of its limit.
const VITALS: &[fn(&mut Evidence, u64)] = &[
    |e, share| vitals(e).set(Vital::TransactionAge, Some((1 << 31) / 1_000 * share)),
    |e, share| vitals(e).set(Vital::MultixactAge, Some((1 << 31) / 1_000 * share)),
    |e, share| {
        vitals(e).set_each(Vital::Sessions, [("idle".into(), share)]);
        vitals(e).set(Vital::SessionLimit, Some(1_000));
    },
    |e, share| {
        vitals(e).set_each(Vital::UsedBytes, [("/".into(), share << 30)]);
        vitals(e).set_each(Vital::FreeBytes, [("/".into(), 1_000_u64.saturating_sub(share) << 30)]);
    },
    |e, share| {
        vitals(e).set(Vital::RedisMemory, Some(share << 20));
        vitals(e).set(Vital::RedisMemoryLimit, Some(1_000 << 20));
        vitals(e).name(Vital::RedisMemoryLimit, Some("noeviction".into()));
    },
    |e, share| vitals(e).set(Vital::CpuQueue, Some(share / 90)),
    |e, share| vitals(e).set(Vital::MemoryPressure, Some(share / 18)),
    |e, share| {
        vitals(e).set_each(Vital::PoolWait, [("pool".into(), share * 6)]);
        vitals(e).set_each(Vital::PoolWaiting, [("pool".into(), 3)]);
    },
];

const FAULTS: &[fn(&mut Evidence, usize)] = &[
    |e, node| disconnect(e, node, None),
    |e, node| disconnect(e, node, Some(NO_PASSWORD)),
    |e, node| e.node(node).resource.corruption = Some("a page".into()),
    |e, node| e.node(node).resource.state = ResourceState::Hung,
    fail_archive,
];

proptest! {
    #![proptest_config(Config { cases: 24, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn a_worse_vital_gives_no_milder_verdict(vital in 0..VITALS.len(), less in 600_u64..1_000, by in 1_u64..400) {
        let plane = Plane::start(false, "");
        let verdicts = [less, less + by, 1_001].map(|share| verdict(&plane, |e| VITALS[vital](e, share)));
        prop_assert!(is_no_milder(verdicts[0], verdicts[1]), "{verdicts:?}");
        prop_assert!(is_no_milder(verdicts[0], verdicts[2]) && verdicts[2].2, "{verdicts:?}");
    }

    #[test]
    fn one_more_affected_node_gives_no_milder_verdict(first in 0..FAULTS.len(), second in 0..FAULTS.len()) {
        let plane = Plane::start(false, "");
        let one = verdict(&plane, |e| FAULTS[first](e, 2));
        let two = verdict(&plane, |e| {
            FAULTS[first](e, 2);
            FAULTS[second](e, 3);
        });
        prop_assert!(one.2 && is_no_milder(one, two), "{one:?} {two:?}");
    }
}

/// The line of an event that the primary's agent reports twice, and the change cited before `fault`.
fn after_server_event(change: ServerChange, fault: fn(&mut Evidence)) -> (String, Option<String>) {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    let at = plane.wall();
    evidence.node(1).resource.events.push(ServerEvent { noticed: at, at, change, cause: None });
    let (mut controller, mut records) = (plane.controller.clone(), vec![]);
    for sequence in [1_000, 1_001] {
        let report = NodeReport { sequence, sent: at, ..evidence.node(1).clone() };
        records.extend_from_slice(
            controller.input(plane.now, at, Input::Report(report.into())).records(),
        );
        records.extend_from_slice(
            controller.wake(controller.next_wakeup().max(plane.now), at).records(),
        );
    }
    records.retain(|record| record.rule == rules::FOUND);
    let [record] = &records[..] else { panic!("{records:?}") };
    fault(&mut evidence);
    let mut view = plane.pass(&evidence, Span::secs(16));
    view.records = vec![quorate_audit::seal(1, "", record.clone())];
    let before = before::change(&view, &view.cause().unwrap().finding, |_| String::new()).unwrap();
    (events::line(record), before.ok().map(|line| line.trim_start().into()))
}

#[test]
fn a_reload_of_the_access_rules_is_cited_before_a_refused_login_and_not_before_a_failing_archive() {
    let reload = || ServerChange::Reloaded { files: vec!["pg_hba.conf".into()] };
    let (line, before) = after_server_event(reload(), |e| disconnect(e, 2, Some(NO_PASSWORD)));
    assert_eq!((&*line, before.as_ref()), ("pg_hba.conf was reloaded on n1", Some(&line)));
    assert_eq!(after_server_event(reload(), |e| fail_archive(e, 1)).1, None);
}

#[test]
fn a_new_synchronous_set_is_one_plain_line_and_is_not_blamed() {
    let change = ServerChange::SyncChanged { standbys: vec!["n2".into()], count: 1 };
    let (line, before) = after_server_event(change, |e| fail_archive(e, 1));
    assert_eq!((&*line, before), ("Commits now wait for n2 alone", None));
}

/// The record that raises or clears an alert.
fn alert_record(view: &ClusterView, rule: u16, condition: &Condition) -> Record {
    let facts = EventFacts::Alert(alerts::facts(view, condition).unwrap());
    let data = facts.added_to(serde_json::Value::Null);
    let controller = Plane::start(false, "").controller;
    controller.note(Timestamp(1), WallTime(0), rule, "plane", String::new(), data).records()[0]
        .clone()
}

#[test]
fn the_alert_of_a_consequence_is_left_out_of_the_events() {
    let mut view = after(40, |e| fail_archive(e, 1));
    let raised = &alerts::conditions(&view, [])[0];
    let record = alert_record(&view, rules::ALERT_RAISED, raised);
    assert_eq!(events::line(&record), view.findings[0].summary);
    assert!(!events::is_routine(&record));
    view.findings[0].caused_by = Some(Code::DiskFull.about("n1").id());
    assert!(events::is_routine(&alert_record(&view, rules::ALERT_RAISED, raised)));
}

#[test]
fn a_cleared_alert_is_named_without_its_code() {
    let subject = "pool_waiting pooler".into();
    let over = Condition { kind: EventKind::Finding, subject, problem: None };
    let record = alert_record(&after(1, |_| ()), rules::ALERT_CLEARED, &over);
    assert_eq!(events::line(&record), "The pool of route pooler has recovered");
}

#[test]
fn a_recovery_is_not_announced_while_a_probe_keeps_the_cluster_degraded() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    let mut record = alert_record(
        &after(1, |_| ()),
        rules::CLUSTER_STATE,
        &Condition { kind: EventKind::Finding, subject: String::new(), problem: None },
    );
    record.kind = "state".into();
    record.set_facts(&EventFacts::ClusterChanged {
        gist: String::new(),
        from: ClusterState::Degraded,
        to: ClusterState::Healthy,
        reason: String::new(),
        remaining: None,
    });
    let line = |plane: &Plane| {
        let mut records = [record.clone()];
        plane.controller.qualify_recovery(&mut records);
        events::line(&records[0])
    };
    assert_eq!(line(&plane), "The cluster is healthy");
    evidence.probe.state = ProbeState::Failed;
    plane.pass(&evidence, Span::secs(20));
    let line = line(&plane);
    assert!(line.starts_with("The cluster is still degraded: ") && line.contains("shop"), "{line}");
}
