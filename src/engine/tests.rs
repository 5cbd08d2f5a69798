//! Tests of the engine from input to decision: role changes, waiting plans, refusals and restarts.

use quorate_health::Assessed as _;
use quorate_model::Lsn;
use quorate_model::command::{CommandReply, Instruction};
use quorate_model::fixtures::{member, report, stepped_down, won};
use quorate_model::observation::{
    ArmedFacts, ArmedStage, Checkpoint, DiskSpace, HoldingFacts, NodeReport, PeerProbe,
    ResourceFacts, ResourceState, Setback, StopEvidence,
};
use quorate_model::plan::{PlanKind, Proposal, StepKind};
use quorate_model::recovery::{Act, Ground, RecoveryOption};
use quorate_model::request::OperatorRequest;
use quorate_model::state::Verdict;
use quorate_model::topology::Strategy;
use quorate_model::view::Outcome;

use super::execution::run::step_id;
use super::planning::triggers::STARTUP_WAIT_MAX;
use super::testing::World;
use super::*;

pub(super) fn armed(mut r: NodeReport, world: &World, stage: ArmedStage) -> NodeReport {
    let plan = world.engine.snapshot().run.as_ref().map(|r| r.digest.clone()).unwrap();
    r.armed = Some(ArmedFacts {
        plan,
        stage,
        epoch: None,
        fence: None,
        loss: None,
        granted: vec![],
        why: String::new(),
    });
    r
}

pub(super) fn fail(world: &mut World) {
    for node in ["n1", "n2", "n3"] {
        world.receive(stepped_down(node));
    }
}

#[test]
fn a_clean_step_down_triggers_an_immediate_automatic_failover() {
    let mut world = World::steady(Strategy::Automatic);
    fail(&mut world);
    assert_eq!(world.orders(), ["arm"], "{}", world.engine.refusal());
    assert!(world.rules.contains(&rules::GAVE_BACK) && world.rules.contains(&rules::PLAN_RUNS));
    let (node, _) = &world.sent[0];
    assert_eq!(node.as_str(), "n2");
    // The command is resent until it takes effect, at a limited rate.
    world.pass(1_000);
    assert!((3..=5).contains(&world.orders().len()), "{:?}", world.orders());
}

/// On a frozen disk, killed processes do not exit, so the agent cannot release its lease.
#[test]
fn a_primary_that_cannot_be_killed_is_failed_over_once_its_lease_is_over() {
    for (lease_left, orders) in [(Span::secs(1), &[][..]), (Span::ZERO, &["arm"])] {
        let mut world = World::steady(Strategy::Automatic);
        for _ in 0..100 {
            let mut reports = ["n1", "n2", "n3"].map(report);
            reports[0].holding = None;
            reports[0].resource.state = ResourceState::Hung;
            for mut report in reports {
                report.vote.lease_left = lease_left;
                world.receive(report);
            }
            world.pass(100);
        }
        let mut sent = world.orders();
        sent.dedup();
        assert_eq!(sent, orders, "{}", world.engine.refusal());
    }
}

#[test]
fn a_proof_outlasts_a_late_step_and_a_restart_of_the_winners_agent() {
    let mut world = World::steady(Strategy::Automatic);
    fail(&mut world);
    let proof = quorate_model::loss::LossAssessment::None {
        proof: "the grants".into(),
        by: vec![],
        excluded: vec![],
    };
    let mut winner = stepped_down("n2");
    winner.vote.epoch = Epoch(3);
    winner.holding = report("n1").holding.map(|lease| HoldingFacts { epoch: Epoch(3), ..lease });
    let mut first = armed(winner.clone(), &world, ArmedStage::Done);
    let facts = first.armed.as_mut().unwrap();
    (facts.epoch, facts.loss) = (Some(Epoch(3)), Some(proof.clone()));
    world.receive(first);
    while world.engine.snapshot().run.is_some() {
        world.receive(winner.clone());
        world.pass(500);
    }
    let run = world.engine.view().run.clone().unwrap();
    assert_eq!((run.outcome == Some(Outcome::Verified), run.rpo), (false, Some(proof)));
}

/// A plan must not keep showing "none (proved)" with one voter of three left, and an unreachable
/// node must not keep its last lag.
#[test]
fn a_plans_proof_and_a_nodes_lag_expire_with_their_evidence() {
    let mut world = World::steady(Strategy::Manual);
    let only = |world: &mut World, nodes: &[&str]| {
        for _ in 0..150 {
            nodes.iter().for_each(|node| world.receive(stepped_down(node)));
            world.pass(100);
        }
    };
    fail(&mut world);
    let instruction =
        OperatorRequest::Propose(Proposal { to: Some("n2".into()), ..Proposal::default() });
    world.input(Input::Operator { who: "ann".into(), instruction });
    only(&mut world, &["n1", "n2", "n3"]);
    assert_eq!(world.engine.view().plan.as_ref().unwrap().requested_by, "ann");
    only(&mut world, &["n2"]);
    assert_eq!(world.engine.view().plan, None);

    let mut world = World::steady(Strategy::Manual);
    let newest = |world: &World| *world.engine.view().nodes[2].lag_history.last().unwrap();
    assert_eq!(newest(&world), Some(0));
    only(&mut world, &["n2"]);
    assert_eq!(newest(&world), None);
}

#[test]
fn a_manual_policy_waits_and_a_plan_is_cancelled_when_its_cause_is_gone() {
    let mut world = World::steady(Strategy::Manual);
    fail(&mut world);
    assert_eq!(world.orders(), [""; 0]);
    assert_eq!(world.engine.view().phase.phase, Phase::AwaitingApproval);
    let plan = world.engine.snapshot().pending.clone().unwrap();
    assert!(world.engine.would_execute(&plan.digest, "n2").is_err(), "another name was typed");
    assert!(world.engine.would_execute(&plan.digest, "n1").is_ok());
    // The primary is back in a newer epoch, which invalidates the plan.
    for _ in 0..3 {
        let mut back = report("n1");
        back.vote.epoch = Epoch(3);
        back.holding.as_mut().unwrap().epoch = Epoch(3);
        world.receive(back);
    }
    assert_eq!(world.engine.snapshot().pending, None);
    assert_eq!(world.engine.view().phase.phase, Phase::Steady);
}

/// After a power loss, the primary's agent returns but its server never starts. The node is not
/// declared failed, and the healthy standbys must not wait for it forever.
#[test]
fn a_former_primary_that_returns_without_resuming_is_not_waited_for() {
    let mut world = World::steady(Strategy::Automatic);
    let back = |world: &mut World, times: usize| {
        for _ in 0..times {
            for node in ["n1", "n2", "n3"] {
                let mut r = stepped_down(node);
                (r.vote.released, r.vote.releases) = (false, vec![]);
                if node == "n1" {
                    r.resource.state = ResourceState::Starting;
                }
                world.receive(r);
            }
            world.pass(100);
        }
    };
    back(&mut world, 5);
    assert_eq!(world.orders(), [""; 0], "it may be about to ask for it again");
    back(&mut world, 60);
    assert!(world.orders().contains(&"arm"), "{}", world.engine.refusal());
}

/// A brief change does not replace the plan that an operator is reading. A lasting one does, with a
/// notice.
#[test]
fn a_pending_plan_is_replaced_only_on_a_lasting_change_and_with_a_notice() {
    let mut world = World::steady(Strategy::Manual);
    fail(&mut world);
    let plan = world.engine.snapshot().pending.clone().unwrap();
    assert_eq!(plan.plan.to.node.as_str(), "n2");
    let tick = |world: &mut World, mute: bool| {
        let mut n2 = stepped_down("n2");
        if mute {
            n2.disks = vec![DiskSpace::new("data", "/data", (1 << 20, 1_000 << 20))];
        }
        world.receive(stepped_down("n1"));
        world.receive(n2);
        world.receive(stepped_down("n3"));
        world.pass(100);
    };
    // n2 is repeatedly ineligible for two seconds.
    for _ in 0..3 {
        (0..20).for_each(|_| tick(&mut world, true));
        (0..3).for_each(|_| tick(&mut world, false));
    }
    let waits = world.engine.snapshot().pending.clone().map(|p| p.digest);
    assert_eq!(waits, Some(plan.digest), "{}", world.engine.refusal());
    (0..40).for_each(|_| tick(&mut world, true));
    let now = world.engine.snapshot().pending.clone().unwrap();
    assert_eq!(now.plan.to.node.as_str(), "n3");
    let news = world.engine.view().outlook.plan_news.clone();
    assert!(news.contains("plan changed: n2 → n3, because") && news.contains("review"), "{news}");
    let timeout = world.engine.policy.approval_timeout.as_millis() / 100;
    (0..timeout + 10).for_each(|_| tick(&mut world, true));
    let news = &world.engine.view().outlook.plan_news;
    assert!(news.contains("expired"), "{news}");
}

/// An unknown value is shown as unknown, not as zero.
#[test]
fn an_empty_node_shows_unknown_values() {
    let mut world = World::steady(Strategy::Manual);
    let mut empty = report("n2");
    let how = "empty".into();
    empty.resource = ResourceFacts {
        state: ResourceState::Stopped(StopEvidence {
            at: WallTime(0),
            how,
            killed: 0,
            remaining: 0,
            final_position: None,
            checked: String::new(),
        }),
        ..ResourceFacts::default()
    };
    world.receive(empty);
    world.pass(100);
    let view = world.engine.view();
    let n2 = view.outlook.candidates.iter().find(|c| c.node.as_str() == "n2").unwrap();
    let value =
        |name: &str| n2.checks.iter().find(|c| c.name.word() == name).map(|c| c.value.to_string());
    assert_eq!(n2.checks[0].value, "no: empty, never cloned", "listed first");
    for name in ["lag", "disk", "version"] {
        assert_eq!(value(name).as_deref(), Some("unknown"), "{name}");
    }
    assert!(value("health").unwrap().starts_with("unknown"));
    assert!(!n2.eligible);
}

#[test]
fn failure_needs_a_quorum_of_observers_and_received_wal_vetoes_it() {
    let mut world = World::steady(Strategy::Automatic);
    for _ in 0..40 {
        world.receive(report("n2"));
        world.receive(report("n3"));
        world.pass(100);
    }
    // n2 and n3 still receive WAL from n1, so it is only suspect and no failover starts.
    assert_eq!(
        world.engine.view().nodes[0].verdict,
        Verdict::Suspect,
        "{}",
        world.engine.view().nodes[0].why
    );
    assert_eq!(world.orders(), [""; 0]);
    for _ in 0..20 {
        for node in ["n2", "n3"] {
            let mut r = report(node);
            r.resource.receiving_from = None;
            world.receive(r);
        }
        world.pass(100);
    }
    assert_eq!(world.engine.view().nodes[0].verdict, Verdict::Failed);
    assert!(world.orders().contains(&"arm"));
}

#[test]
fn late_reports_that_saw_the_primary_do_not_fail_it() {
    let probe = PeerProbe {
        node: "n1".into(),
        answered: Some(Span::millis(50)),
        unasked: None,
        round_trip: Some(Span::millis(1)),
        resource_runs: Some(true),
        closed: false,
        is_pending: false,
    };
    // The primary's reports stop first. It sends no WAL, but answers every probe.
    for later_reports in [0, 3, 20] {
        let mut world = World::steady(Strategy::Automatic);
        for _ in 0..=later_reports {
            for node in ["n2", "n3"] {
                let mut report = NodeReport { peers: vec![probe.clone()], ..report(node) };
                report.resource.upstream_age = Some(Span::secs(5));
                world.receive(report);
            }
            world.pass(100);
        }
        world.pass(3_000);
        assert_eq!(world.orders(), [""; 0], "{later_reports}");
        assert_eq!(world.engine.view().nodes[0].verdict, Verdict::Suspect);
    }
}

#[test]
fn a_restarted_plane_resumes_the_run() {
    let mut world = World::steady(Strategy::Automatic);
    fail(&mut world);
    let digest = world.engine.snapshot().run.as_ref().unwrap().digest.clone();
    world.restart();
    world.sent.clear();
    world.pass(100);
    assert_eq!(world.orders(), ["arm"], "the order is derived again");
    assert_eq!(world.engine.snapshot().run.as_ref().unwrap().digest, digest);
    assert!(world.rules.contains(&rules::RESTORED));
}

#[test]
fn a_plane_that_never_saw_the_primary_still_assesses_it() {
    let mut world = World::steady(Strategy::Automatic);
    world.restart();
    for _ in 0..80 {
        for node in ["n2", "n3"] {
            let mut r = report(node);
            r.resource.receiving_from = None;
            world.receive(r);
        }
        world.pass(100);
    }
    assert_eq!(
        world.engine.view().nodes[0].verdict,
        Verdict::Failed,
        "{}",
        world.engine.view().nodes[0].why
    );
    assert!(world.orders().contains(&"arm"));
}

#[test]
fn a_candidate_that_waits_with_a_plan_that_ended_is_disarmed() {
    let mut world = World::steady(Strategy::Automatic);
    fail(&mut world);
    let waiting = armed(stepped_down("n2"), &world, ArmedStage::Waiting);
    let id = world.sent[0].1.id.clone();
    world.input(Input::Reply {
        node: "n2".into(),
        reply: CommandReply { id, outcome: Err("the world moved".into()) },
    });
    assert_eq!(world.engine.view().run.as_ref().unwrap().outcome, Some(Outcome::Aborted));
    world.sent.clear();
    world.receive(waiting);
    assert!(world.orders().contains(&"disarm"), "{:?}", world.orders());
}

/// If the plane and the agents have different policies, the refusals must reach an operator instead
/// of repeating forever.
#[test]
fn a_repeatedly_refused_command_is_escalated_to_an_operator() {
    let mut world = World::steady(Strategy::Automatic);
    fail(&mut world);
    let mut refused = 0;
    for _ in 0..100 {
        if let Some((node, command)) = world.sent.pop() {
            world.sent.clear();
            if matches!(command.instruction, Instruction::Arm { .. }) {
                let outcome = Err("the plan needs a person's approval".into());
                world.input(Input::Reply { node, reply: CommandReply { id: command.id, outcome } });
                refused += 1;
            }
        }
        world.pass(100);
        fail(&mut world);
    }
    let view = world.engine.view();
    assert_eq!(view.phase.phase, Phase::NeedsOperator, "{refused}");
    assert!((3..7).contains(&refused), "{refused} times in ten seconds");
}

#[test]
fn a_candidate_that_gives_up_ends_the_run_and_another_is_tried() {
    let mut world = World::steady(Strategy::Automatic);
    fail(&mut world);
    let gave_up = armed(stepped_down("n2"), &world, ArmedStage::Abandoned);
    world.receive(gave_up);
    assert_eq!(world.engine.view().phase.phase, Phase::Aborted);
    for _ in 0..10 {
        fail(&mut world);
        world.pass(100);
    }
    assert!(world.engine.snapshot().run.is_some(), "a new plan runs");
}

#[test]
fn the_same_inputs_give_the_same_decisions_byte_for_byte() {
    let run = || {
        let mut world = World::steady(Strategy::Automatic);
        fail(&mut world);
        world.pass(500);
        (
            serde_json::to_string(world.engine.snapshot()).unwrap(),
            world.rules,
            format!("{:?}", world.sent),
        )
    };
    assert_eq!(run(), run());
}

/// Every phase except steady shows a deadline or a recovery option.
#[test]
fn every_phase_has_a_deadline_or_a_recovery_option() {
    let mut world = World::steady(Strategy::Manual);
    let exits = [Phase::Aborted, Phase::RolledBack, Phase::NeedsOperator];
    for phase in Phase::LADDER.into_iter().chain(exits).filter(|p| *p != Phase::Steady) {
        world.engine.durable.phase = phase;
        world.engine.view.take();
        let view = world.engine.view().phase.clone();
        assert!(view.deadline.is_some() || !view.recovery_options.is_empty(), "{phase:?}");
    }
}

/// The recovery option for a node that is rejoining automatically is to wait, not to fix it.
#[test]
fn a_node_that_rejoins_automatically_is_waited_for() {
    let mut world = World::steady(Strategy::Automatic);
    for (state, failed, act) in [
        (ResourceState::Rebuilding, false, Act::Wait),
        (ResourceState::Rebuilding, true, Act::Mend { node: Some("n3".into()) }),
        (ResourceState::Starting, true, Act::Mend { node: Some("n3".into()) }),
        (ResourceState::Standby, false, Act::Mend { node: Some("n3".into()) }),
    ] {
        for _ in 0..5 {
            let mut back = report("n3");
            back.resource.state = state.clone();
            back.resource.receiving_from = None;
            back.resource.trouble = "rewinding to follow n1".into();
            let why = "the source of the rebuild is not reachable";
            back.resource.setback = failed.then(|| Setback::after(None, why, WallTime(0)));
            world.receive(report("n1"));
            world.receive(report("n2"));
            world.receive(back);
            world.pass(100);
        }
        let options = &world.engine.view().phase.recovery_options;
        assert!(options.iter().any(|w| w.act == act), "{state:?}: {options:?}");
        assert_eq!(options.len(), 1, "{state:?}: {options:?}");
    }
}

#[test]
fn an_agent_that_has_just_started_does_not_vote_against_a_node_that_it_has_not_probed() {
    let mut world = World::steady(Strategy::Automatic);
    for (is_pending, verdict) in [(true, Verdict::Suspect), (false, Verdict::Failed)] {
        for _ in 0..60 {
            for (observer, answered) in [("n1", Some(Span::ZERO)), ("n2", None)] {
                let probe = PeerProbe {
                    node: "n3".into(),
                    answered,
                    unasked: None,
                    round_trip: answered,
                    resource_runs: None,
                    closed: false,
                    is_pending: is_pending && answered.is_none(),
                };
                world.receive(NodeReport { peers: vec![probe], ..report(observer) });
            }
            world.pass(100);
        }
        assert_eq!(world.engine.view().nodes[2].verdict, verdict);
    }
}

#[test]
fn a_test_write_proves_nothing_on_a_primary_with_a_full_data_disk() {
    use quorate_model::route::{RouteState, RouteStatus};
    use quorate_model::writes::Writes;
    for (node, what, free, expected) in [
        ("n1", "data", 0, Writes::Unknown),
        ("n1", "data", 50 << 20, Writes::Yes),
        ("n1", "state", 0, Writes::Yes),
        ("n2", "data", 0, Writes::Yes),
    ] {
        let mut world = World::steady(Strategy::Automatic);
        let disk = quorate_model::observation::DiskSpace::new(what, "/d", (free, 1 << 30));
        world.receive(NodeReport { disks: vec![disk], ..report(node) });
        assert_eq!(world.engine.view().assessed().writes(), expected, "{node} {what} {free}");
        let (name, kind, why) = ("pooler".into(), "pgbouncer".into(), String::new());
        let routes = vec![RouteStatus {
            name,
            kind,
            node: None,
            state: RouteState::Failed,
            why: why.into(),
        }];
        assert_eq!(
            ClusterView { routes, ..world.engine.view().clone() }.assessed().writes(),
            Writes::No
        );
    }
}

/// A peer's probe distinguishes an unreachable host from a host whose agent is not running.
#[test]
fn a_reachable_host_is_not_reported_as_down() {
    let mut world = World::steady(Strategy::Automatic);
    for closed in [false, true] {
        for _ in 0..60 {
            let mut sees = report("n2");
            sees.peers.retain(|p| p.node.as_str() != "n3");
            sees.peers.push(PeerProbe {
                node: "n3".into(),
                answered: None,
                unasked: None,
                round_trip: None,
                resource_runs: None,
                closed,
                is_pending: false,
            });
            world.receive(report("n1"));
            world.receive(sees);
            world.pass(100);
        }
        let view = world.engine.view();
        let n3 = |nodes: &[NodeId]| nodes == [NodeId::new("n3")];
        let message = |w: &RecoveryOption| match &w.ground {
            Ground::Silent { closed: answers, dark, .. } => n3(if closed { answers } else { dark }),
            _ => false,
        };
        assert!(
            view.phase.recovery_options.iter().any(message),
            "{:?}",
            view.phase.recovery_options
        );
        let node = view.nodes.iter().find(|n| n.node.as_str() == "n3").unwrap();
        assert_eq!(!node.closed.is_empty(), closed);
    }
}

#[test]
fn a_run_ends_as_soon_as_its_winner_is_known_to_have_failed() {
    let mut world = World::steady(Strategy::Automatic);
    fail(&mut world);
    let mut won = armed(stepped_down("n2"), &world, ArmedStage::Promoting);
    won.vote.epoch = Epoch(3);
    let holding = report("n1").holding.unwrap();
    won.holding = Some(HoldingFacts { epoch: Epoch(3), ..holding });
    world.receive(won);
    assert_eq!(world.engine.view().phase.phase, Phase::Promoting);
    let mut since_failed = 0;
    for _ in 0..100 {
        for node in ["n1", "n3"] {
            let mut r = stepped_down(node);
            (r.vote.epoch, r.vote.holder, r.vote.won) = (Epoch(3), Some(member("n2")), true);
            world.receive(r);
        }
        world.pass(50);
        since_failed += u32::from(world.engine.nodes[&"n2".into()].verdict == Verdict::Failed);
        if world.engine.snapshot().run.is_none() {
            break;
        }
    }
    let last = world.engine.view().run.clone().unwrap();
    assert_eq!(last.outcome, Some(Outcome::Unknown), "{last:?}");
    assert!(since_failed <= 1, "it was known for {since_failed} judgements");
    assert!(world.rules.contains(&rules::STEP_LATE));
}

/// A promotion whose WAL replay makes progress does not time out.
#[test]
fn a_promotion_is_waited_for_while_replay_makes_progress() {
    let mut world = World::steady(Strategy::Automatic);
    fail(&mut world);
    let plan = world.engine.snapshot().run.as_ref().unwrap().digest.clone();
    let step = |world: &mut World, left: u64| {
        let mut won = armed(stepped_down("n2"), world, ArmedStage::Promoting);
        won.armed.as_mut().unwrap().plan = plan.clone();
        won.vote.epoch = Epoch(3);
        let holding = report("n1").holding.unwrap();
        won.holding = Some(HoldingFacts { epoch: Epoch(3), ..holding });
        won.resource.replays_first = Some(left << 20);
        world.receive(won);
        let mut other = stepped_down("n3");
        (other.vote.epoch, other.vote.holder, other.vote.won) =
            (Epoch(3), Some(member("n2")), true);
        world.receive(other);
        world.pass(500);
        world.engine.view().run.clone().unwrap()
    };
    for left in (1..150).rev() {
        let run = step(&mut world, left);
        assert_eq!(run.outcome, None, "{run:?}");
        assert!(run.steps.iter().any(|s| s.found.contains("MiB of WAL first")), "{run:?}");
    }
    let stuck = (0..80).find_map(|_| step(&mut world, 1).outcome);
    assert_eq!(stuck, Some(Outcome::Unknown), "one that stands still is not");
}

/// A plane that missed an epoch must learn it from the voters' history, or every node refuses its
/// plans.
#[test]
fn a_won_epoch_is_learned_even_behind_a_later_failed_claim() {
    let mut world = World::steady(Strategy::Automatic);
    let mut reported = stepped_down("n3");
    (reported.vote.epoch, reported.vote.holder, reported.vote.won) =
        (Epoch(4), Some(member("n3")), false);
    reported.vote.history = vec![won(3, "n2")];
    world.receive(reported);
    world.pass(50);
    let view = world.engine.view();
    assert_eq!((view.epoch, view.last_primary.clone()), (Epoch(3), Some("n2".into())));
}

/// No operator is asked to accept data loss while the node with all the WAL is starting.
#[test]
fn no_operator_is_asked_while_the_last_primary_is_restarting() {
    let mut world = World::steady(Strategy::Automatic);
    let tick = |world: &mut World, why: &str| {
        for node in ["n1", "n2", "n3"] {
            let mut r = stepped_down(node);
            r.resource.version = "15".into();
            if node == "n1" {
                r.resource.state = ResourceState::Starting;
                let setback = || Setback::after(None, why, WallTime(0));
                r.resource.setback = (!why.is_empty()).then(setback);
            } else {
                // No candidate.
                r.resource.version = "14".into();
            }
            world.receive(r);
        }
        world.pass(100);
    };
    let wait = STARTUP_WAIT_MAX.as_millis() / 100;
    for _ in 0..wait - 20 {
        tick(&mut world, "");
        let view = world.engine.view();
        let words = (world.engine.refusal(), &world.rules);
        assert_ne!(view.phase.phase, Phase::NeedsOperator, "{words:?}");
    }
    let first = &world.engine.view().phase.recovery_options[0];
    let back = matches!(&first.ground, Ground::ComesBack { node, .. } if node.as_str() == "n1");
    assert!(first.act == Act::Wait && back, "{first:?}");
    // The wait is limited: the server may be prompting for a passphrase.
    (0..100).for_each(|_| tick(&mut world, ""));
    assert_eq!(world.engine.view().phase.phase, Phase::NeedsOperator);
    let mut world = World::steady(Strategy::Automatic);
    (0..200).for_each(|_| tick(&mut world, "no space left on device"));
    assert_eq!(world.engine.view().phase.phase, Phase::NeedsOperator, "it says that it cannot");
}

/// A primary that is shutting down is not reported as "not promoted yet", or as rejoining
/// automatically.
#[test]
fn a_primary_that_is_shutting_down_is_not_reported_as_starting() {
    let mut world = World::steady(Strategy::Manual);
    for _ in 0..20 {
        let mut r = report("n1");
        r.resource.state = ResourceState::Starting;
        r.resource.trouble = "the database system is shutting down".into();
        world.receive(r);
        world.receive(report("n2"));
        world.receive(report("n3"));
        world.pass(100);
    }
    let view = world.engine.view();
    assert!(view.why.contains("rejects all connections"), "{}", view.why);
    let options = &view.phase.recovery_options;
    assert!(!options.iter().any(|w| matches!(w.ground, Ground::ComesBack { .. })), "{options:#?}");
    assert!(
        options.iter().any(|w| matches!(w.ground, Ground::LetsNobodyIn { .. })),
        "{options:#?}"
    );
}

/// The notice about an earlier plan is not shown as the reason why a later one ended.
#[test]
fn a_notice_about_one_plan_is_not_shown_for_the_next() {
    let mut world = World::steady(Strategy::Manual);
    fail(&mut world);
    let first = world.engine.snapshot().pending.clone().unwrap().digest;
    let drop = OperatorRequest::Dismiss { plan: first.clone(), reason: "not now".into() };
    world.input(Input::Operator { who: "alice".into(), instruction: drop });
    let news = world.engine.view().outlook.plan_news.clone();
    assert!(news.contains(first.short()) && news.contains("by alice"), "{news}");
    let timeout = world.engine.policy.approval_timeout.as_millis() / 100;
    (0..timeout + 20).for_each(|_| {
        fail(&mut world);
        world.pass(100);
    });
    let second = world.engine.snapshot().pending.clone().unwrap().digest;
    assert_eq!(world.engine.view().outlook.plan_news, "", "{}", second.short());
    (0..20).for_each(|_| world.all_report());
    let news = world.engine.view().outlook.plan_news.clone();
    assert!(news.contains(second.short()) && news.contains("reachable again"), "{news}");
}

/// An operator is told why the pending plan disappeared.
#[test]
fn a_pending_plan_invalidated_by_a_failover_is_named() {
    let mut world = World::steady(Strategy::Automatic);
    let what = quorate_model::plan::Proposal { to: Some("n3".into()), ..Default::default() };
    let asked = OperatorRequest::Propose(what);
    world.input(Input::Operator { who: "alice".into(), instruction: asked });
    let waits = world.engine.view().plan.as_ref().expect("it waits").digest();
    fail(&mut world);
    (0..50).for_each(|_| fail(&mut world));
    let news = &world.engine.view().outlook.plan_news;
    assert!(world.engine.view().run.is_some(), "{}", world.engine.refusal());
    assert!(news.contains(waits.short()) && news.contains("started instead"), "{news}");
}

/// With large `shared_buffers`, the shutdown checkpoint would block clients for minutes, so a
/// switchover checkpoints first.
#[test]
fn a_switchover_begins_after_the_primarys_checkpoint() {
    let mut world = World::steady(Strategy::Automatic);
    let what = quorate_model::plan::Proposal { to: Some("n3".into()), ..Default::default() };
    let asked = OperatorRequest::Propose(what);
    world.input(Input::Operator { who: "alice".into(), instruction: asked });
    let plan = world.engine.view().plan.clone().expect("it waits");
    let mut builder = DecisionBuilder::new(world.now, WallTime(0));
    world.engine.runner().begin(&mut builder, plan, None, None);
    let decision = world.engine.finish(builder);
    world.take(decision);
    let asked = step_id(world.engine.durable.run.as_ref().unwrap(), StepKind::Checkpoint);
    let mut holder = report("n1");
    let running = Checkpoint { asked: asked.clone(), took: None, failed: String::new() };
    holder.resource.checkpoint = Some(running);
    for _ in 0..600 {
        [holder.clone(), report("n2"), report("n3")].into_iter().for_each(|r| world.receive(r));
    }
    assert!(
        world.orders().iter().all(|instruction| *instruction == "checkpoint"),
        "{:?}",
        world.orders()
    );
    assert!(world.engine.view().run.as_ref().unwrap().is_preparing());
    let took = Some(Span::secs(60));
    let written = Checkpoint { asked, took, failed: String::new() };
    holder.resource.checkpoint = Some(written);
    world.receive(holder);
    assert!(world.orders().contains(&"arm"), "{:?}", world.orders());
    let run = world.engine.view().run.clone().unwrap();
    assert!(!run.is_preparing() && run.age < Span::secs(1), "clients went on until now: {run:?}");
}

/// A candidate that keeps refusing for an unknown data loss must not use up an epoch every 0.6 s.
#[test]
fn repeated_refusals_stop_until_the_evidence_changes_and_an_operator_is_asked() {
    let mut world = World::steady(Strategy::Automatic);
    let refuses = |world: &mut World, plans: &mut BTreeSet<String>| {
        for _ in 0..100 {
            for node in ["n1", "n2", "n3"] {
                let mut r = stepped_down(node);
                // n3 is no candidate.
                r.resource.version = if node == "n3" { "14" } else { "15" }.into();
                if node == "n2" && world.engine.snapshot().run.is_some() {
                    r = armed(r, world, ArmedStage::Abandoned);
                    let facts = r.armed.as_mut().unwrap();
                    plans.insert(facts.plan.as_str().to_owned());
                    facts.loss = Some(quorate_model::loss::LossAssessment::unknown("w"));
                    facts.granted = ["n1", "n2", "n3"].map(NodeId::from).to_vec();
                    facts.why = "the loss would be unknown".into();
                }
                world.receive(r);
            }
            world.pass(100);
        }
    };
    let mut plans = BTreeSet::new();
    refuses(&mut world, &mut plans);
    assert_eq!(plans.len(), 3, "{}", world.engine.refusal());
    assert_eq!(world.engine.view().phase.phase, Phase::NeedsOperator);
    assert!(
        world.engine.refusal().contains("elected but declined promotion 3 times"),
        "{}",
        world.engine.refusal()
    );
    // The plane adopts the candidates' assessment, and offers no option that claims zero loss.
    let death = world.engine.view().outlook.if_primary_died.clone();
    let quorate_model::outlook::IfDied::Judged(death) = death else { panic!("{death:?}") };
    assert!(!format!("{:?}", death.then).contains("None {"), "{death:?}");
    let holder = member("n1");
    let expected = world.engine.ranking().expected_loss(&holder, &member("n2"), PlanKind::Failover);
    assert!(
        matches!(expected, quorate_model::loss::LossAssessment::Unknown { .. }),
        "{expected:?}"
    );
    // An operator may accept an unknown data loss.
    let what = quorate_model::plan::Proposal {
        accept_unknown_loss: true,
        reason: "it has to go on".into(),
        ..Default::default()
    };
    let request = planning::plans::PlanRequest::of("alice", what);
    assert!(world.engine.runner().make_plan(&request).is_ok());
    // New evidence allows another attempt.
    world.engine.nodes.get_mut(&"n3".into()).unwrap().report.as_mut().unwrap().member.incarnation =
        "b".into();
    assert!(world.engine.ranking().candidates(Some(&"n1".into())).iter().any(|c| c.eligible));
}

/// The crash-loop limit must not keep the cluster down when every candidate has reached it.
#[test]
fn the_node_with_the_fewest_crashes_is_chosen_when_no_other_is_left() {
    let mut world = World::steady(Strategy::Automatic);
    let fell = |world: &mut World, node: &str, times: i64| {
        for n in 0..times {
            let fallen = Fallen { at: WallTime(1 + n), node: node.into() };
            world.engine.durable.fallen.push(fallen);
        }
    };
    fell(&mut world, "n2", 4);
    let target = |world: &World| world.sent.first().map(|(node, _)| node.as_str().to_owned());
    let mut other = World::steady(Strategy::Automatic);
    fell(&mut other, "n2", 4);
    fail(&mut other);
    assert_eq!(target(&other).as_deref(), Some("n3"), "there is another");
    fell(&mut world, "n3", 3);
    fail(&mut world);
    assert_eq!(target(&world).as_deref(), Some("n3"), "{}", world.engine.refusal());
}

/// A stall of the plane must not turn an unreachable node healthy.
#[test]
fn a_stall_of_the_plane_makes_no_node_healthy() {
    let mut world = World::steady(Strategy::Automatic);
    let verdict = |world: &World| world.engine.nodes[&"n3".into()].verdict;
    let others = |world: &mut World| {
        for node in ["n1", "n2"] {
            world.receive(report(node));
        }
    };
    while verdict(&world) == Verdict::Healthy {
        others(&mut world);
        world.pass(50);
    }
    let before = verdict(&world);
    assert!(before.is_suspect_or_failed());
    world.now = world.now + Span::millis(1_500);
    // A report from before the node died was still in the plane's queue.
    world.receive(report("n3"));
    for _ in 0..10 {
        others(&mut world);
        world.pass(50);
        assert!(verdict(&world) >= before, "{:?}", world.engine.nodes[&"n3".into()].why);
        assert_ne!(world.engine.view().state, ClusterState::Healthy, "{}", world.engine.view().why);
    }
    assert_eq!(world.orders(), [""; 0], "no role change on stale evidence");
    world.receive(report("n3"));
    world.pass(100);
    assert_eq!(verdict(&world), Verdict::Healthy);
}

#[test]
fn a_long_backlog_does_not_show_a_dead_primary_as_writable() {
    for (sent_ms, is_alive) in [(5_000, false), (15_600, true)] {
        let mut world = World::steady(Strategy::Automatic);
        let stalled_at = world.now;
        world.now = world.now + Span::secs(15);
        world.pass(600);
        world.receive(NodeReport { sent: WallTime(sent_ms), ..report("n1") });
        assert_eq!(world.engine.view().assessed().writes().is_possible(), is_alive);
        assert_eq!(world.engine.last_primary.last_writable > stalled_at, is_alive);
    }
}

/// With every node unreachable, the last reports must not be shown as the current state.
#[test]
fn an_unreachable_cluster_is_not_reported_as_accepting_writes() {
    let mut world = World::steady(Strategy::Manual);
    world.pass(60_000);
    let view = world.engine.view();
    assert_eq!(view.state, ClusterState::Unknown, "{}", view.why);
    assert!(view.why.contains("unknown whether any node accepts writes"), "{}", view.why);
    assert_eq!((view.primary.clone(), view.votes), (None, 0));
    let silent =
        |w: &RecoveryOption| matches!(&w.ground, Ground::Silent { dark, .. } if !dark.is_empty());
    assert!(view.phase.recovery_options.iter().any(silent), "{:?}", view.phase.recovery_options);
}

/// The time that an operator takes to decide does not count against `max_failover_time`.
#[test]
fn the_failover_time_limit_excludes_the_operators_decision_time() {
    let mut world = World::steady(Strategy::Manual);
    fail(&mut world);
    for _ in 0..700 {
        fail(&mut world);
        world.pass(100);
    }
    let plan = world.engine.snapshot().pending.clone().unwrap().plan;
    let begun = world.now;
    let mut decision = DecisionBuilder::new(world.now, WallTime(0));
    world.engine.runner().begin(&mut decision, plan.clone(), None, None);
    drop(world.engine.finish(decision));
    world.pass(600);
    let run = world.engine.durable.run.take().unwrap();
    let times = world.engine.planner().times(&run);
    assert_eq!(times.act, world.now.since(begun));
    assert!(times.decide > Span::secs(69) && times.detect < Span::secs(1), "{times}");
    let mut report = report("n2");
    report.holding = quorate_model::fixtures::report("n1")
        .holding
        .map(|h| HoldingFacts { epoch: Epoch(3), ..h });
    let mut decision = DecisionBuilder::new(world.now, WallTime(0));
    let decided = world.engine.nodes.get_mut(&"n2".into()).unwrap();
    decided.report = Some(report);
    world.engine.runner().conclude(&mut decision, run);
    let last = world.engine.snapshot().last_run.clone().unwrap();
    let policy = last.verification.iter().find(|(name, ..)| name.word() == "policy").unwrap();
    assert!(policy.1, "{policy:?}");
    assert!(last.rto.unwrap() > Span::secs(69), "the whole outage is reported");
}

/// A node can be drained only if quorum and synchronous commits work without it.
#[test]
fn a_node_is_drained_only_where_the_others_are_enough() {
    let mut world = World::steady(Strategy::Automatic);
    let why = |world: &World, node: &str| world.engine.would_drain(&node.into(), true).unwrap_err();
    assert_eq!(why(&world, "n1").check, "role");
    assert_eq!(why(&world, "n9").check, "cluster file");
    let drain = |world: &mut World, node: &str, reason: Option<&str>| {
        let instruction =
            OperatorRequest::Drain { node: node.into(), reason: reason.map(Into::into) };
        world.input(Input::Operator { who: "alice".into(), instruction });
    };
    drain(&mut world, "n3", Some("a new kernel"));
    assert_eq!(world.rules.last(), Some(&rules::DRAINED));
    let view = world.engine.view();
    let drained = view.nodes.iter().find(|n| n.node.as_str() == "n3").unwrap();
    assert!(drained.why.contains("drained by alice") && drained.why.contains("a new kernel"));
    let table = world.engine.ranking().candidates(Some(&"n1".into()));
    let check = |node: &str| {
        let candidate = table.iter().find(|c| c.node.as_str() == node).unwrap();
        candidate.checks.iter().any(|k| k.name.word() == "drained" && !k.passed)
    };
    assert!(check("n3") && !check("n2"));
    // With both standbys drained there would be no quorum.
    assert_eq!(why(&world, "n2").check, "quorum");
    drain(&mut world, "n3", None);
    assert_eq!(world.rules.last(), Some(&rules::UNDRAINED));
    assert!(world.engine.would_drain(&"n2".into(), true).is_ok());
    assert_eq!(world.engine.would_drain(&"n3".into(), false).unwrap_err().check, "drained");
}

/// The last report of a lost host must not block accepting a history, or make every candidate lag
/// too much.
#[test]
fn the_last_report_of_a_lost_node_blocks_nothing() {
    let mut world = World::steady(Strategy::Automatic);
    let mut ahead = report("n3");
    ahead.resource.position.lsn = Lsn(100 << 20);
    world.receive(ahead);
    // n1 steps down; n3 is silent from here on.
    for _ in 0..50 {
        world.receive(stepped_down("n1"));
        world.receive(stepped_down("n2"));
        world.pass(100);
    }
    let request = |accept_unknown_loss| {
        let reason = "n3 is lost for good".into();
        planning::plans::PlanRequest::of(
            "alice",
            Proposal { accept_unknown_loss, reason, ..Proposal::default() },
        )
    };
    assert!(world.engine.runner().make_plan(&request(false)).is_err());
    let plan = world.engine.runner().make_plan(&request(true)).map_err(|no| no.why).unwrap();
    assert_eq!(plan.to.node.as_str(), "n2");

    // The primary is lost, and the standbys' data is below their high-water marks.
    let mut world = World::steady(Strategy::Automatic);
    for _ in 0..100 {
        for node in ["n2", "n3"] {
            let mut r = report(node);
            r.resource.receiving_from = None;
            let at = r.resource.position;
            r.data_fault = Some(quorate_model::DataFault::Below { found: at, mark: at });
            world.receive(r);
        }
        world.pass(100);
    }
    let instruction = quorate_model::command::HistoryDeclaration {
        cluster: world.engine.cluster.cluster_id.clone(),
        member: member("n2"),
        system: 1,
        timeline: 2,
        over: None,
        reason: String::new(),
    };
    let refused = world.engine.would_take_history(&instruction).err().map(|refused| refused.check);
    assert_ne!(refused.as_deref(), Some("holder"));
}

#[test]
fn a_checkpoint_that_never_starts_is_recorded_once_and_fails_with_its_cause() {
    let mut world = World::steady(Strategy::Manual);
    world.begin_planned();
    let (began, mut stuck) = (world.now, report("n1"));
    stuck.resource.trouble = "no pg_hba.conf entry".into();
    while world.engine.snapshot().run.is_some() {
        for report in [stuck.clone(), report("n2"), report("n3")] {
            world.receive(report);
        }
        world.pass(100);
        assert!(world.now.since(began) < Span::secs(12), "it fails promptly");
    }
    let run = world.engine.view().run.clone().unwrap();
    assert_eq!(run.outcome, Some(Outcome::Aborted));
    assert_eq!(run.why, "n1's agent did not start the checkpoint: no pg_hba.conf entry");
    assert_eq!(world.rules.iter().filter(|rule| **rule == rules::COMMANDED).count(), 1);
    assert!((2..20).contains(&world.sent.len()), "resent with backoff: {}", world.sent.len());
}

#[test]
fn a_switchover_to_the_primary_says_that_it_is_the_primary() {
    let mut world = World::steady(Strategy::Manual);
    let instruction =
        OperatorRequest::Propose(Proposal { to: Some("n1".into()), ..Proposal::default() });
    world.input(Input::Operator { who: "ann".into(), instruction });
    assert_eq!(world.engine.refusal(), "n1 is already the primary");
}

/// A Redis can restart from an older snapshot, and the node with the newer timeline may never return.
#[test]
fn an_accepted_loss_waives_the_timeline_of_redis_only() {
    use quorate_model::DatabaseKind;
    let is_eligible = |engine| {
        let mut world = World::steady(Strategy::Manual);
        world.engine.cluster.engine = engine;
        let mut older = stepped_down("n3");
        older.resource.position.timeline = 1;
        [stepped_down("n1"), older].into_iter().for_each(|report| world.receive(report));
        let table = world.engine.ranking().targets(&"n1".into(), |check| {
            world.engine.ranking().is_waived_by_accepted_loss(check)
        });
        table.iter().any(|candidate| candidate.node.as_str() == "n3" && candidate.eligible)
    };
    assert_eq!([DatabaseKind::Redis, DatabaseKind::Postgres].map(is_eligible), [true, false]);
}

#[test]
fn an_abort_says_whether_the_primary_had_stopped() {
    for has_stopped in [false, true] {
        let mut world = World::steady(Strategy::Manual);
        world.begin_planned();
        let run = world.engine.snapshot().run.clone().unwrap();
        let (mut primary, asked) = (report("n1"), step_id(&run, StepKind::Checkpoint));
        primary.resource.checkpoint =
            Some(Checkpoint { asked, took: Some(Span::ZERO), failed: String::new() });
        world.receive(primary.clone());
        world.receive(armed(report("n2"), &world, ArmedStage::Waiting));
        primary.activity = if has_stopped { "stepping down" } else { "" }.into();
        world.receive(primary);
        world.receive(armed(report("n2"), &world, ArmedStage::Abandoned));
        let ended = world.engine.view().run.clone().unwrap();
        assert_eq!((ended.outcome, ended.interrupted), (Some(Outcome::Aborted), has_stopped));
        assert_eq!(ended.why.starts_with("n1 had already stopped"), has_stopped, "{}", ended.why);
    }
}

#[test]
fn a_restart_of_the_primarys_agent_is_no_outage_while_the_lease_lasts() {
    let mut world = World::steady(Strategy::Manual);
    let mut voter = report("n2");
    voter.vote.lease_left = Span::secs(1);
    world.receive(voter);
    let mut restarted = NodeReport { holding: None, process: 99, ..report("n1") };
    restarted.resource.state = ResourceState::Unknown;
    world.receive(restarted.clone());
    assert_eq!(world.engine.view().state, ClusterState::Degraded, "{}", world.engine.view().why);
    for mut voter in [report("n2"), report("n3"), restarted] {
        voter.vote.lease_left = Span::ZERO;
        world.receive(voter);
    }
    assert_eq!(world.engine.view().state, ClusterState::Critical);
}

#[test]
fn a_delayed_report_does_not_make_a_replaced_primary_healthy() {
    let mut world = World::steady(Strategy::Manual);
    let mut voter = report("n3");
    voter.vote.history.push(won(3, "n2"));
    world.receive(voter);
    world.receive(report("n1"));
    world.pass(300);
    world.receive(report("n1"));
    let former = &world.engine.view().nodes[0];
    assert_eq!(former.verdict, quorate_model::state::Verdict::Degraded, "{}", former.why);
}
