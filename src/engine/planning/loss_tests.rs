//! Tests that the forecast of data loss matches what the candidate computes from the grants.

use quorate_model::Position;
use quorate_model::epoch_history::{EpochSync, ReleaseNotice};
use quorate_model::fixtures::{member, stepped_down, won};
use quorate_model::loss::LossAssessment;
use quorate_model::observation::{Blocked, NodeReport, ResourceState};
use quorate_model::outlook::Answer;
use quorate_model::plan::PlanKind;
use quorate_model::recovery::{Act, Keeps};
use quorate_model::topology::Strategy;

use crate::testing::World;
use crate::*;

/// A report of a server that runs as a standby, detached from its upstream, with a known LSN.
fn cut_off(node: &str, lsn: u64) -> NodeReport {
    let mut report = stepped_down(node);
    report.resource.state = ResourceState::Standby;
    report.resource.position = Position { timeline: 2, lsn: quorate_model::Lsn(lsn) };
    report.data.system = Some(1);
    report
}

fn claimed(epoch: u64, holder: &str) -> EpochSync {
    EpochSync { won: false, promoted: false, ..won(epoch, holder) }
}

fn assess(reports: &[NodeReport], to: &str, kind: PlanKind) -> LossAssessment {
    let mut world = World::steady(Strategy::Manual);
    for _ in 0..30 {
        for report in reports {
            world.receive(report.clone());
        }
        world.pass(100);
    }
    world.engine.ranking().expected_loss(&member("n1"), &member(to), kind)
}

#[test]
fn a_former_primary_that_can_vote_proves_its_epoch_with_its_own_wal() {
    // n3, the other standby that may have acknowledged commits, is gone.
    let assessment = assess(&[cut_off("n1", 120), cut_off("n2", 100)], "n2", PlanKind::Failover);
    let LossAssessment::None { proof, .. } = assessment else { panic!("{assessment}") };
    assert!(proof.contains("n1 itself can vote"), "{proof}");
}

/// A resume must consider every later epoch, not only the highest.
#[test]
fn every_later_epoch_that_may_be_won_counts_against_a_resume() {
    // n2 claimed epoch 3, and n3 granted it; then n3 claimed epoch 4 and released it.
    let later = |node: &str, of_n2: bool| {
        let mut report = cut_off(node, 100);
        if of_n2 {
            // It may have acknowledged n2's commits, and cannot report its LSN yet.
            report.vote.history.push(claimed(3, "n2"));
            report.resource.state = ResourceState::Starting;
        }
        report.vote.history.push(claimed(4, "n3"));
        (report.vote.epoch, report.vote.holder) = (Epoch(4), Some(member("n3")));
        report.vote.releases.push(ReleaseNotice {
            epoch: Epoch(4),
            holder: member("n3"),
            final_position: None,
            promoted: false,
            since: Some(Epoch(2)),
            process: 0,
        });
        report
    };
    let resume = |of_n2| {
        let message = [later("n1", false), later("n3", of_n2)];
        assess(&message, "n1", PlanKind::Resume)
    };
    assert!(matches!(resume(false), LossAssessment::None { .. }), "{}", resume(false));
    let unknown = resume(true);
    assert!(matches!(unknown, LossAssessment::Unknown { .. }), "{unknown}");
    assert!(unknown.reason().contains("n2"), "{unknown}");
}

#[test]
fn nothing_is_proved_without_a_majority_that_can_vote() {
    let assessment = assess(&[cut_off("n1", 120)], "n1", PlanKind::Resume);
    assert_eq!(assessment.reason(), "1 of 3 voters can vote, 2 needed");
}

/// While commits are blocked, the explanation must not be that the primary is healthy.
#[test]
fn blocked_commits_are_not_explained_by_a_healthy_primary() {
    let mut world = World::steady(Strategy::Manual);
    for _ in 0..20 {
        for node in ["n1", "n2", "n3"] {
            let mut report = quorate_model::fixtures::report(node);
            if node == "n1" {
                report.resource.blocked =
                    Some(Blocked::ReadOnly { source: "/etc/x.conf:3".into() });
            } else if node == "n2" {
                report.resource.state = ResourceState::Starting;
            }
            world.receive(report);
        }
        world.pass(100);
    }
    let answer = world.engine.explain().answer;
    let unhealthy =
        |words: &str| matches!(&answer, Answer::NotWell { why, .. } if why.contains(words));
    assert!(unhealthy("read_only"), "{answer:?}");
    // The same with a standby missing.
    let mut world = World::steady(Strategy::Manual);
    for _ in 0..20 {
        for node in ["n1", "n2"] {
            world.receive(quorate_model::fixtures::report(node));
        }
        world.pass(100);
    }
    let answer = world.engine.explain().answer;
    let n3 = matches!(&answer, Answer::NotWell { why, .. } if why.starts_with("n3"));
    assert!(n3, "{answer:?}");
}

/// With `synchronous_standby_names` cleared and the standbys gone, commits return at once. The
/// status must not say that they all wait.
#[test]
fn commits_under_a_durability_warning_are_not_all_reported_as_blocked() {
    let mut world = World::steady(Strategy::Manual);
    for _ in 0..20 {
        let mut report = quorate_model::fixtures::report("n1");
        report.resource.standbys.clear();
        if let Some(holding) = &mut report.holding {
            holding.durability_warning.why = Some("synchronous_standby_names = ''".into());
        }
        world.receive(report);
        world.pass(100);
    }
    let view = world.engine.view();
    assert_eq!(view.state, ClusterState::Critical);
    assert!(view.why.contains("durability warning on n1"), "{}", view.why);
    assert!(view.why.contains("some commits are blocked"), "{}", view.why);
}

/// A plan must not keep claiming zero loss after the node that proved it was reinstalled.
#[test]
fn a_plan_whose_proof_is_gone_is_not_executed() {
    let mut world = World::steady(Strategy::Manual);
    let silent = || {
        let mut n3 = cut_off("n3", 100);
        n3.resource.state = ResourceState::Starting;
        n3
    };
    let mut play = |first: &NodeReport| {
        for _ in 0..30 {
            for report in [first.clone(), cut_off("n2", 100), silent()] {
                world.receive(report);
            }
            world.pass(100);
        }
        let pending = world.engine.snapshot().pending.clone();
        let loss = pending.as_ref().map(|p| p.plan.loss.clone());
        let shown = world.engine.view().outlook.plan_news.clone();
        (loss, shown)
    };
    let (loss, _) = play(&cut_off("n1", 120));
    assert!(matches!(loss, Some(LossAssessment::None { .. })), "{loss:?}");
    let mut reinstalled = cut_off("n1", 0);
    reinstalled.member = quorate_model::Member::new("n1", "b");
    reinstalled.vote = quorate_model::observation::VoteFacts::default();
    reinstalled.resource.state = ResourceState::Starting;
    let (loss, shown) = play(&reinstalled);
    assert_eq!(loss, None);
    assert!(shown.contains("loss none (proved) → unknown"), "{shown}");
}

/// A candidate's report from before it won does not show that no server accepts writes.
#[test]
fn a_report_from_before_the_win_does_not_prove_that_writes_have_stopped() {
    let mut world = World::steady(Strategy::Manual);
    for (node, won) in [("n1", true), ("n3", true), ("n2", false)] {
        let mut report = cut_off(node, 100);
        let vote = &mut report.vote;
        (vote.epoch, vote.holder, vote.won) = (Epoch(3), Some(member("n2")), won);
        world.receive(report);
    }
    world.pass(100);
    let why = world.engine.view().why.clone();
    assert!(why.contains("n2") && !why.contains("no writes"), "{why}");
}

/// A recovery option must not claim that a winner that wrote nothing has all the WAL.
#[test]
fn only_a_last_primary_that_wrote_is_reported_to_have_all_wal() {
    for (won_since, expected) in [(false, Keeps::All), (true, Keeps::Judged)] {
        let mut world = World::steady(Strategy::Manual);
        let last = if won_since { "n3" } else { "n1" };
        if won_since {
            let mut winner = cut_off(last, 100);
            winner.vote.epoch = Epoch(3);
            winner.vote.holder = Some(member(last));
            winner.vote.history.push(EpochSync { promoted: false, ..won(3, last) });
            world.receive(winner);
        }
        for _ in 0..100 {
            world.receive(cut_off("n2", 100));
            world.pass(100);
        }
        let options = &world.engine.view().phase.recovery_options;
        let brings = |node: &str| {
            let act = Act::Start { nodes: vec![node.into()] };
            options.iter().find(|w| w.act == act).map(|w| w.keeps)
        };
        assert_eq!(brings(last), Some(Some(expected)), "{options:?}");
        let other = if won_since { "n1" } else { "n3" };
        assert_eq!(brings(other), Some(Some(Keeps::Judged)), "{options:?}");
    }
}
