//! Every node and cluster reason has a message, fits its lines, and survives serialisation.

use quorate_model::message::Message;
use quorate_model::observation::{Blocked, Certificate, ResourceState, StopEvidence};
use quorate_model::plan::Check;
use quorate_model::readiness::{ArchiveFails, Held, Slot};
use quorate_model::reason::{
    LastLease, LastWrites, NodeReason, NodeWarning, Problem, StateReason, Unaccounted,
};
use quorate_model::state::{Drained, Verdict};
use quorate_model::{DataFault, Epoch, NodeId, Span, WallTime};

use crate::text::{Ink, Sentence, line_of};

const MESSAGE: &str = "no space left on device";

fn blocked() -> Blocked {
    Blocked::Waiting { sessions: 12, longest: Span::secs(9) }
}

fn stopped() -> StopEvidence {
    StopEvidence {
        at: WallTime(0),
        how: "found dead".into(),
        killed: 0,
        remaining: 0,
        final_position: None,
        checked: String::new(),
    }
}

#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn of_nodes(name: &str) -> Vec<NodeReason> {
    let (sentence, lasts, age) = (|| MESSAGE.to_owned(), Span::secs(12), Span::millis(9_800));
    let silent = |age, seeing, observers| NodeReason::Silent { age, seeing, observers };
    let archive = |times| {
        NodeWarning::Archive(ArchiveFails {
            file: "00000003000000A1".into(),
            age,
            times,
            ends: false,
            reported: sentence(),
        })
    };
    let slot = Slot {
        name: "backup".into(),
        logical: true,
        active: false,
        holds: 80 << 20,
        carried: false,
        feeds_back: false,
        lost: false,
        failover: None,
        restart_lsn: None,
    };
    let held =
        Held { by: "a paused replay".into(), lasts, mend: "resume it".into(), ..Held::default() };
    let drained = Drained { by: name.into(), at: WallTime(0), reason: "a new disk".into() };
    let all = vec![
        NodeReason::NotReported,
        NodeReason::Well,
        NodeReason::NeverSeen,
        NodeReason::Old { age },
        silent(Some(age), 0, 0),
        silent(Some(age), 0, 4),
        silent(Some(age), 3, 4),
        silent(None, 1, 4),
        NodeReason::GaveBack { database: None },
        NodeReason::GaveBack { database: Some(ResourceState::Primary) },
        NodeReason::GaveBack { database: Some(ResourceState::Stopped(stopped())) },
        NodeReason::TwoAgents,
        NodeReason::Stuck { lasts },
        NodeReason::Unresponsive { lasts, again: true },
        NodeReason::Unresponsive { lasts, again: false },
        NodeReason::NotOwned { role: "primary".into() },
        NodeReason::Data { fault: DataFault::RoguePrimary { timeline: 4 } },
        NodeReason::Empty,
        NodeReason::Stopped { evidence: stopped() },
        NodeReason::Hangs { reported: Message::default() },
        NodeReason::Hangs { reported: sentence().into() },
        NodeReason::NotChecked,
        NodeReason::Comes { now: "starting".into(), before: Message::default() },
        NodeReason::Comes { now: "starting".into(), before: sentence().into() },
        NodeReason::Copies { found: vec![sentence(), sentence()] },
        NodeReason::Unreadable { line: sentence() },
        NodeReason::HeldUp { held },
        NodeReason::WouldRefuse { blocked: blocked() },
        NodeReason::Unguarded { reported: sentence() },
        NodeReason::FollowsNobody { reported: Message::default() },
        NodeReason::NoLease,
        NodeReason::Lapses { reported: sentence() },
        NodeReason::CannotSave { reported: sentence() },
        NodeReason::TurnsAway { reported: sentence().into() },
        NodeReason::Warnings {
            list: vec![
                archive(0),
                archive(7),
                NodeWarning::Slot(slot),
                NodeWarning::Replaced {
                    runs: "15.3".into(),
                    installed: "15.9".into(),
                    node: name.into(),
                },
                NodeWarning::Rule { line: "/etc/pg_hba.conf:7: invalid type".into() },
                NodeWarning::Unread { files: vec!["/etc/postgresql/15/main/pg_hba.conf".into()] },
                NodeWarning::Restart {
                    settings: vec!["max_connections".into()],
                    node: name.into(),
                },
                NodeWarning::Gaps,
                NodeWarning::Lacks { lines: vec!["wal_level = logical".into()], node: name.into() },
                NodeWarning::Owes(quorate_model::readiness::Owed {
                    files: 3,
                    first: "/pg_wal/1".into(),
                    reported: sentence(),
                }),
                NodeWarning::NoRebuild { from: name.into(), reported: sentence() },
                NodeWarning::Libraries { missing: "postgis-3".into() },
                NodeWarning::Preloads { less: "timescaledb".into(), node: name.into() },
                NodeWarning::DivergedWal { bytes: 900 << 20 },
                NodeWarning::Stale { files: vec!["/etc/quorate/agent.yaml".into()] },
            ],
        },
        NodeReason::Drained { drained: drained.clone(), besides: Box::new(NodeReason::Well) },
        NodeReason::Drained { drained, besides: Box::new(NodeReason::NoLease) },
        NodeReason::Text("its disk is slow".into()),
    ];
    for reason in &all {
        match reason {
            NodeReason::NotReported
            | NodeReason::Well
            | NodeReason::NeverSeen
            | NodeReason::Old { .. }
            | NodeReason::Silent { .. }
            | NodeReason::GaveBack { .. }
            | NodeReason::TwoAgents
            | NodeReason::Stuck { .. }
            | NodeReason::Unresponsive { .. }
            | NodeReason::NotOwned { .. }
            | NodeReason::Data { .. }
            | NodeReason::Empty
            | NodeReason::Stopped { .. }
            | NodeReason::Hangs { .. }
            | NodeReason::NotChecked
            | NodeReason::Comes { .. }
            | NodeReason::Copies { .. }
            | NodeReason::Unreadable { .. }
            | NodeReason::HeldUp { .. }
            | NodeReason::WouldRefuse { .. }
            | NodeReason::Unguarded { .. }
            | NodeReason::Lapses { .. }
            | NodeReason::FollowsNobody { .. }
            | NodeReason::NoLease
            | NodeReason::CannotSave { .. }
            | NodeReason::TurnsAway { .. }
            | NodeReason::Warnings { .. }
            | NodeReason::Drained { .. }
            | NodeReason::Text(_) => {}
        }
    }
    all
}

fn all_problems(name: &str) -> Vec<Problem> {
    let check = Check {
        name: "replays".into(),
        passed: false,
        value: "held up for 12 s".into(),
        limit: "goes on".into(),
        source: "report".into(),
        age: None,
        finding: None,
        would_change: "pg_wal_replay_resume()".into(),
    };
    let certificate = Certificate { what: "own".into(), ..Certificate::default() };
    vec![
        Problem::Node { node: name.into(), verdict: Verdict::Degraded },
        Problem::Certificate { whose: name.into(), certificate },
        Problem::Undeclared { nodes: vec![name.into()] },
        Problem::PlaneDiskSpace { free: 12 << 20, path: "/var/lib/quorate/plane".into() },
        Problem::NoFailover { failing: vec![(name.into(), check)] },
        Problem::Load { carried: 300, wanted: 400 },
        Problem::FewSeen { last_seen: 1, agents: 5 },
        Problem::SharesApart,
        Problem::NotAsDeclared { epoch: Epoch(7) },
    ]
}

fn of_states(name: &str) -> Vec<StateReason> {
    let (node, sentence) = (|| NodeId::new(name), || MESSAGE.to_owned());
    let unaccounted = || Unaccounted { node: node(), why: "synchronous_commit=off".into() };
    let waits = |coming: Option<&str>, unaccounted| StateReason::CommitsWait {
        streaming: 0,
        needed: 1,
        stalled: vec![],
        coming: coming.map(|does| (node(), does.to_owned())),
        unaccounted,
    };
    let failed = |lease| StateReason::Failed { node: node(), lease };
    let mut all = vec![
        StateReason::NotReported,
        StateReason::Well,
        StateReason::WellShared { load: 400 },
        StateReason::NoneSeen,
        StateReason::NotAllSeen,
        StateReason::NotOwned { node: node() },
        StateReason::NoHolder,
        StateReason::SecondWriter { node: node(), copy: None },
        StateReason::SecondWriter { node: node(), copy: Some(sentence()) },
        StateReason::Unseen { node: node(), age: Span::millis(9_800) },
        StateReason::Suspect { node: node(), because: None },
        StateReason::Suspect {
            node: node(),
            because: Some(NodeReason::Hangs { reported: sentence().into() }),
        },
        failed(LastLease::Over),
        failed(LastLease::RunsOut),
        failed(LastLease::MayBeRenewed { silent: 2, voters: 3 }),
        StateReason::LetsNobodyIn { node: node(), reported: sentence().into() },
        StateReason::NotPromoted { node: node() },
        waits(None, None),
        waits(Some("starting"), None),
        waits(None, Some(unaccounted())),
        StateReason::FewerConfirm { needed: 1, wanted: 2, node: node() },
        StateReason::Blocked { node: node(), blocked: blocked() },
        StateReason::Blocked { node: node(), blocked: Blocked::ReadOnly { source: sentence() } },
        StateReason::Misplaced { node: node(), found: "eu in us".into(), allowed: "eu".into() },
        StateReason::CannotSave { node: node(), reported: sentence() },
        StateReason::ShortOfSpace { node: node(), found: sentence(), wanted: "64 MiB free".into() },
        StateReason::Unaccounted(unaccounted()),
        StateReason::NoPlane { holder: None, takes_writes: false },
        StateReason::NoPlane { holder: Some(node()), takes_writes: true },
        StateReason::NobodyCarries,
        StateReason::Plane { trouble: sentence().into() },
        StateReason::Text("everything is fine".into()),
    ];
    all.extend(
        all_problems(name).into_iter().map(|problem| StateReason::Unwell { list: vec![problem] }),
    );
    use LastWrites::{Over, Standby, Starting, Stopped, Until};
    for writes in [Standby, Starting, Stopped, Over, Until] {
        all.push(StateReason::NoLease { node: node(), writes, reported: sentence() });
    }
    for reason in &all {
        match reason {
            StateReason::NotReported
            | StateReason::Well
            | StateReason::WellShared { .. }
            | StateReason::NoneSeen
            | StateReason::NotAllSeen
            | StateReason::NotOwned { .. }
            | StateReason::NoHolder
            | StateReason::SecondWriter { .. }
            | StateReason::Unseen { .. }
            | StateReason::Suspect { .. }
            | StateReason::Failed { .. }
            | StateReason::NoLease { .. }
            | StateReason::LetsNobodyIn { .. }
            | StateReason::NotPromoted { .. }
            | StateReason::CommitsWait { .. }
            | StateReason::FewerConfirm { .. }
            | StateReason::Blocked { .. }
            | StateReason::Misplaced { .. }
            | StateReason::CannotSave { .. }
            | StateReason::ShortOfSpace { .. }
            | StateReason::Unaccounted(_)
            | StateReason::Unwell { .. }
            | StateReason::NoPlane { .. }
            | StateReason::NobodyCarries
            | StateReason::Plane { .. }
            | StateReason::Text(_) => {}
        }
    }
    all
}

/// Only whole clauses are dropped; the rest wraps and is never truncated.
#[test]
fn every_reason_is_a_sentence_that_fits_whatever_the_name() {
    for (cells, rows) in [(20, 4), (60, 6)] {
        let name: String = "pg-東京-0123456789-abcdefghijklmnopqrstuvwxyz-0123456789-ab"
            .chars()
            .take(cells - 2)
            .collect();
        let nodes = of_nodes(&name).into_iter().filter(|r| *r != NodeReason::NotReported);
        let states = of_states(&name).into_iter().filter(|r| *r != StateReason::NotReported);
        let words = nodes
            .filter(|r| *r != NodeReason::Well)
            .map(|r| r.to_string())
            .chain(states.map(|r| r.to_string()));
        for words in words {
            assert!(!words.is_empty());
            let wrong = ["  ", "; ;", ": ;", " ,", ".;"].iter().find(|w| words.contains(**w));
            assert_eq!(wrong, None, "{words}");
            let sentence = Sentence::from_text(&words, Ink::Text);
            let lines: Vec<String> = sentence.fit(67, rows).iter().map(|l| line_of(l)).collect();
            assert!(lines.len() <= rows, "{cells} cells: {lines:#?}");
            let whole: String = sentence.whole(67).iter().map(|l| line_of(l)).collect();
            let letters = |t: &str| t.replace([' ', '\u{a0}'], "");
            assert_eq!(letters(&whole), letters(&words), "text was cut");
        }
    }
}

/// Programs match on these values, including those from a newer or older plane.
#[test]
fn reasons_round_trip_through_json() {
    for reason in of_nodes("n1") {
        let text = serde_json::to_string(&reason).unwrap();
        assert_eq!(serde_json::from_str::<NodeReason>(&text).unwrap(), reason, "{text}");
    }
    for reason in of_states("n1") {
        let text = serde_json::to_string(&reason).unwrap();
        assert_eq!(serde_json::from_str::<StateReason>(&text).unwrap(), reason, "{text}");
    }
}
