//! Tests of what is refused or foretold about the writes after a step.

use quorate_model::fixtures::{report, stepped_down};
use quorate_model::observation::{Setback, StopEvidence};
use quorate_model::plan::{PlanKind, Proposal};
use quorate_model::recovery::Act;
use quorate_model::resilience::Returns;
use quorate_model::strain::VolumeFault;
use quorate_model::topology::Strategy;
use quorate_model::{Epoch, VoterSet, WallTime};

use super::*;
use crate::planning::footprint::Destination;
use crate::planning::plans::PlanRequest;
use crate::testing::World;

/// Each kind of plan with its footprint, and what it needs of the primary `a` and of its only standby `b`.
fn plans() -> Vec<(PlanKind, Footprint, [&'static [Ability]; 2])> {
    use Ability::*;
    use PlanKind::*;
    let footprint = |to: Option<&str>, stops: &[&str], clones: &[&str]| Footprint {
        stops: stops.iter().map(|node| vec![NodeId::new(*node)]).collect(),
        clones: clones.iter().copied().map(NodeId::new).collect(),
        ..Footprint::sending_clients_to(
            to.map_or(Destination::Unchanged, |to| Destination::Node(to.into())),
        )
    };
    let of = |kind| -> (_, [&[Ability]; 2]) {
        match kind {
            Switchover | Failback => {
                (footprint(Some("b"), &["a"], &[]), [&[Restart, Follow, Acknowledge], &[Promote]])
            }
            Failover => (footprint(Some("b"), &[], &[]), [&[Follow, Acknowledge], &[Promote]]),
            Resume => (footprint(Some("a"), &[], &[]), [&[], &[Acknowledge]]),
            Settings => (footprint(None, &["b"], &[]), [&[], &[Restart, Follow, Acknowledge]]),
            Upgrade | Restore => {
                (footprint(Some("a"), &["a", "b"], &["b"]), [&[Restart], &[Follow, Acknowledge]])
            }
            Diversion => (footprint(None, &[], &[]), [&[], &[Acknowledge]]),
        }
    };
    let kinds = [Switchover, Failback, Failover, Resume, Settings, Upgrade, Restore, Diversion];
    kinds.map(|kind| (kind, of(kind).0, of(kind).1)).into()
}

#[test]
fn writes_end_exactly_where_a_finding_takes_what_the_plan_needs() {
    for (kind, footprint, needs) in plans() {
        for (code, at) in Code::ALL.iter().flat_map(|code| [(*code, 0), (*code, 1)]) {
            let prospect = |name: &str| Prospect {
                node: name.into(),
                impairments: vec![],
                is_prompt: true,
                is_known: true,
            };
            let mut nodes = ["a", "b"].map(prospect);
            nodes[at].impairments.push(Impairment::new(code, &nodes[at].node.clone(), ""));
            let found =
                judge(&nodes, (&"a".into(), &footprint), |_, standbys| !standbys.is_empty());
            let is_lost = needs[at].iter().any(|need| code.keeps_from().contains(need));
            let remedy = found.warning().and_then(|why| why.advice().map(str::to_owned));
            let expected =
                is_lost.then(|| code.rule().remedy.replace("{}", nodes[at].node.as_str()));
            assert_eq!(remedy, expected, "{kind:?} with {code:?} on node {at}");
        }
    }
}

fn cannot_start(mut own: NodeReport) -> NodeReport {
    own.resource.state = ResourceState::Starting;
    let setback = Setback::after(None, "FATAL:  could not access file \"missing\"", WallTime(0));
    own.resource.setback = Some(Setback { times: 5, ..setback });
    own
}

fn with_typing_error(mut own: NodeReport) -> NodeReport {
    own.pids.postmaster = Some(7);
    own.resource.serving.get_or_insert_default().unreadable_rule = "line 9".into();
    own
}

fn switchover(world: &World) -> Result<Plan, String> {
    let what = Proposal { to: Some("n2".into()), ..Proposal::default() };
    world.engine.planner().draft(&PlanRequest::of("ann", what)).map_err(|none| none.why.to_string())
}

#[test]
fn a_switchover_is_refused_only_if_no_standby_would_be_left() {
    let mut world = World::steady(Strategy::Manual);
    world.receive(with_typing_error(report("n1")));
    let plan = switchover(&world).unwrap();
    assert!(world.engine.planner().plan_changes(&plan).is_empty());

    world.receive(cannot_start(report("n3")));
    let refusal = switchover(&world).unwrap_err();
    assert!(refusal.contains("writes would stop") && refusal.contains("line 9"), "{refusal}");
    assert_eq!(
        world.engine.planner().plan_changes(&plan).len(),
        1,
        "a pending plan is checked again"
    );
}

#[test]
fn a_server_that_would_not_start_again_is_not_restarted() {
    let mut world = World::steady(Strategy::Manual);
    assert!(world.engine.would_restart(&"n3".into()).is_ok());
    world.receive(with_typing_error(report("n3")));
    assert!(world.engine.would_restart(&"n3".into()).unwrap_err().why.contains("line 9"));
}

#[test]
fn a_failover_goes_ahead_and_says_that_writes_will_not_return() {
    let mut world = World::steady(Strategy::Manual);
    for _ in 0..30 {
        let [n1, n2, n3] = ["n1", "n2", "n3"].map(stepped_down);
        let n1 = NodeReport { resource: cannot_start(n1.clone()).resource, ..n1 };
        [n1, n2, cannot_start(n3)].into_iter().for_each(|own| world.receive(own));
        world.pass(100);
    }
    let what = Proposal { accept_unknown_loss: true, ..Proposal::default() };
    let plan = world.engine.planner().draft(&PlanRequest::of("ann", what)).unwrap();
    assert!(plan.blast_radius[0].starts_with("writes will not return"), "{:?}", plan.blast_radius);
    let options = &world.engine.view().phase.recovery_options;
    let moves = Vec::from_iter(options.iter().filter(|option| option.loss.is_some()));
    assert!(
        !moves.is_empty() && moves.iter().all(|option| option.needs_first.is_some()),
        "{options:#?}"
    );
}

#[test]
fn a_switchover_to_a_standby_that_cannot_follow_is_refused() {
    let mut world = World::steady(Strategy::Manual);
    let mut own = report("n2");
    (own.resource.setback, own.resource.receiving_from) =
        (cannot_start(own.clone()).resource.setback, None);
    world.receive(own);
    let refusal = switchover(&world).unwrap_err();
    assert!(refusal.contains("n2 cannot catch up"), "{refusal}");
}

/// What the plane forecasts for the loss of n1, and the obstacle once it is lost.
fn forecast_and_obstacle(change: impl Fn(&mut NodeReport)) -> (Returns, Option<FindingId>) {
    let mut world = World::steady(Strategy::Automatic);
    let run = |world: &mut World, nodes: &[&str], report: fn(&str) -> NodeReport| {
        for _ in 0..100 {
            for mut own in nodes.iter().map(|node| report(node)) {
                if own.member.node.as_str() == "n2" {
                    change(&mut own);
                }
                world.receive(own);
            }
            world.pass(100);
        }
    };
    run(&mut world, &["n1", "n2", "n3"], report);
    let losses = world.engine.domain_losses(&Default::default());
    let forecast = losses.iter().find(|loss| loss.name == "n1").unwrap().writes;
    run(&mut world, &["n2", "n3"], stepped_down);
    (forecast, world.engine.view().phase.obstacle.clone())
}

#[test]
fn any_stuck_volume_of_the_other_standby_is_foretold_and_is_then_the_obstacle() {
    let stuck = |is_tablespace| {
        vec![VolumeFault { path: "/v".into(), is_tablespace, state: VolumeState::Stalled }]
    };
    let changes: [&dyn Fn(&mut NodeReport); 3] = [
        &|own| own.resource.strain.volumes = Some(stuck(false)),
        &|own| own.resource.strain.volumes = Some(stuck(true)),
        &|own| own.resource.strain.other_volumes = stuck(false),
    ];
    for change in changes {
        let expected = (Returns::Operator, Some(Code::VolumeFrozen.about("n2").id()));
        assert_eq!(forecast_and_obstacle(change), expected);
    }
    assert_eq!(forecast_and_obstacle(|_| {}).1, None);
}

#[test]
fn writes_do_not_return_on_a_successor_that_is_read_only() {
    let mut world = World::steady(Strategy::Automatic);
    let mut own = report("n2");
    own.resource.blocked = Some(Blocked::ReadOnly { source: "postgresql.conf".into() });
    world.receive(own);
    let after =
        |to: &str| world.engine.planner().aftermath(&Footprint::of_failover(&to.into()), &[]);
    assert!(after("n2").warning().is_some());
    assert_eq!(after("n3"), Aftermath::Works);
}

#[test]
fn a_switchover_from_a_sound_node_to_a_damaged_one_is_refused() {
    let mut world = World::steady(Strategy::Manual);
    let damaged = |node| {
        let mut own = report(node);
        own.resource.corruption = Some("a page".into());
        own
    };
    world.receive(damaged("n2"));
    assert!(switchover(&world).unwrap_err().contains("n2 is damaged"));
    world.receive(damaged("n1"));
    assert!(switchover(&world).is_ok());
}

#[test]
fn the_only_voter_after_an_override_is_advised_to_resume_and_commits_alone() {
    let mut world = World::steady(Strategy::Manual);
    for _ in 0..100 {
        for mut own in ["n1", "n2", "n3"].map(stepped_down) {
            own.vote.members.truncate(1);
            let before = VoterSet { version: 1, members: Default::default() };
            (own.vote.voters, own.vote.voters_version) = (1, before.override_version(Epoch(2)));
            if own.member.node.as_str() == "n1" {
                (own.resource.state, own.data.system) = (ResourceState::Standby, Some(1));
            } else {
                let mut stop = stepped_down("n1").resource.state;
                if let ResourceState::Stopped(evidence) = &mut stop {
                    evidence.how = StopEvidence::NOTHING.into();
                }
                (own.vote, own.resource.state) = (Default::default(), stop);
            }
            world.receive(own);
        }
        world.pass(100);
    }
    let first = &world.engine.view().phase.recovery_options[0];
    assert!(
        matches!(&first.act, Act::Propose(what) if what.resume && what.accept_unknown_loss),
        "{first:#?}"
    );
    assert_eq!(first.needs_first, None);
}

#[test]
fn writes_do_not_return_on_a_standby_that_cannot_write_its_wal() {
    let (forecast, _) = forecast_and_obstacle(|own| {
        let denied = "FATAL:  could not open file \"pg_wal/08\": Permission denied";
        own.resource.setback = Some(Setback::after(None, denied, WallTime(0)));
        own.resource.receiving_from = None;
    });
    assert_eq!(forecast, Returns::Operator);
}

#[test]
fn a_hung_standby_is_foretold_and_is_then_the_obstacle() {
    let expected = (Returns::Operator, Some(Code::ServerHung.about("n2").id()));
    assert_eq!(forecast_and_obstacle(|own| own.resource.state = ResourceState::Hung), expected);
}

#[test]
fn a_switchover_from_a_primary_whose_checkpoint_would_not_end_is_refused() {
    let mut world = World::steady(Strategy::Manual);
    let mut own = report("n1");
    let fault = VolumeFault { path: "/v".into(), is_tablespace: true, state: VolumeState::Stalled };
    own.resource.strain.volumes = Some(vec![fault]);
    world.receive(own);
    assert!(switchover(&world).unwrap_err().contains("the checkpoint of n1 would not end"));
}

#[test]
fn a_login_that_the_primary_refuses_is_foretold_for_its_successor() {
    use quorate_model::readiness::{Reach, Serving};
    let mut world = World::steady(Strategy::Automatic);
    let mut own = report("n3");
    let refused = "FATAL:  password authentication failed for user \"r\"".into();
    let reach =
        Reach { node: "n1".into(), age: Default::default(), refused, no_session: String::new() };
    own.resource.serving = Some(Serving { reaches: vec![reach], ..Serving::default() });
    world.receive(own);
    let footprint = Footprint::of_failover(&"n2".into());
    assert!(world.engine.planner().aftermath(&footprint, &["n1".into()]).warning().is_some());
}

#[test]
fn voters_that_cannot_save_are_the_obstacle_once_the_quorum_needs_them() {
    for (unable, expected) in
        [(&["n2"][..], None), (&["n2", "n3"], Some(Code::CannotVote.about("n2").id()))]
    {
        let mut world = World::steady(Strategy::Manual);
        world.engine.cluster.engine = quorate_model::DatabaseKind::Redis;
        for mut own in ["n1", "n2", "n3"].map(stepped_down) {
            own.vote.votes = !unable.contains(&own.member.node.as_str());
            own.resource.kind = "redis".into();
            world.receive(own);
        }
        assert_eq!(world.engine.planner().obstacle_to_recovery(), expected);
    }
}
