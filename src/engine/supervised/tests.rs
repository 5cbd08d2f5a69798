//! A supervised switchover is sent once, and judged by what the cluster shows afterwards.

use quorate_model::outlook::Next;
use quorate_model::plan::{Approval, Proposal};
use quorate_model::request::OperatorRequest;
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::supervised::{Attempt, Event, Observation, Server, Setting};
use quorate_model::view::Outcome;
use quorate_model::{Digest, NodeId, Span, Timestamp, WallTime};

use crate::{Effect, Engine, Input};

/// The timeline that stands for a standby cluster.
const STANDBY_TIMELINE: u64 = 9;

struct Plane(Engine, Timestamp, Vec<Effect>);

impl Plane {
    fn new() -> Self {
        let text = "cluster_id: c\nname: C\nregions: [r]\nsupervisor: {tool: patroni, endpoints: ['http://a']}\n\
                    nodes: [{node_id: a, hostname: a, role: primary, region: r, site: s}]";
        let cluster = quorate_config::cluster::parse("cluster.yaml".as_ref(), text).unwrap();
        let policy = quorate_config::policy::of_observer(&cluster).unwrap();
        let mut plane =
            Self(Engine::new(cluster, policy, Timestamp(0), WallTime(0)), Timestamp(0), vec![]);
        plane.sees("a", 1);
        plane
    }

    fn feed(&mut self, after: Span, input: Input) {
        self.1 = self.1 + after;
        let decision = self.0.handle(self.1, WallTime(0), input);
        self.2.extend(decision.release(&crate::testing::Receipt(self.1)));
    }

    fn sees(&mut self, leader: &str, epoch: u64) {
        let server = |name: &str| Server {
            node: NodeId::new(name),
            verdict: Verdict::Healthy,
            lag: Some(0),
            settings: vec![Setting { address: name.into(), name: "n".into(), value: "v".into() }],
            ..Server::default()
        };
        let observation = Observation {
            epoch,
            is_standby: epoch == STANDBY_TIMELINE,
            identity: format!("{leader}/{epoch}"),
            leader: Some(NodeId::new(leader)),
            servers: ["a", "b", "c"].map(server).into(),
            ..Observation::default()
        };
        self.feed(Span::millis(100), Input::Supervisor(Event::Observed(Ok(observation.into()))));
    }

    fn propose(&mut self) -> Digest {
        let instruction = OperatorRequest::Propose(Proposal {
            to: Some(NodeId::new("b")),
            ..Proposal::default()
        });
        self.feed(Span(1), Input::Operator { who: "op".into(), instruction });
        self.0.snapshot().pending.clone().unwrap().digest
    }

    fn execute(&mut self) -> Digest {
        let plan = self.propose();
        let (by, reason, signature) = ("op".into(), String::new(), String::new());
        let approval = Approval {
            plan: plan.clone(),
            by,
            reason,
            nonce: String::new(),
            expires: WallTime(1),
            signature,
        };
        let instruction =
            OperatorRequest::Execute { plan: plan.clone(), demoted: "a".into(), approval };
        self.feed(Span(1), Input::Operator { who: "op".into(), instruction });
        assert!(matches!(self.2[..], [Effect::SwitchOver(_)]));
        plan
    }

    fn outcome(&self) -> Option<Outcome> {
        self.0.view().run.as_ref()?.outcome
    }
}

#[test]
fn the_outcome_comes_from_the_cluster_and_not_from_the_reply() {
    let made = Attempt::Made { took: Span::secs(1), loss: None };
    for (attempt, leader, epoch, outcome) in [
        (made.clone(), "b", 2, Some(Outcome::Verified)),
        (Attempt::Unknown("503".into()), "b", 2, Some(Outcome::Verified)),
        (made.clone(), "a", 1, None),
        (made.clone(), "c", 2, Some(Outcome::Unknown)),
        (made, "b", 4, Some(Outcome::Unproved)),
        (Attempt::Refused("412".into()), "a", 1, Some(Outcome::Aborted)),
    ] {
        let mut plane = Plane::new();
        let plan = plane.execute();
        plane.feed(Span(1), Input::Supervisor(Event::Attempted(plan, attempt)));
        plane.sees(leader, epoch);
        assert_eq!(plane.outcome(), outcome, "{leader} in {epoch}");
        let run = plane.0.view().run.clone().unwrap();
        assert!(run.fence.is_none() && !run.rpo.is_some_and(|loss| loss.within(0)));
    }
}

#[test]
fn a_restarted_plane_does_not_ask_again_and_restores_the_settings() {
    let mut plane = Plane::new();
    plane.execute();
    let (cluster, policy, snapshot) =
        (plane.0.cluster().clone(), plane.0.policy().clone(), plane.0.snapshot().clone());
    plane =
        Plane(Engine::restore(cluster, policy, snapshot, plane.1, WallTime(0)).0, plane.1, vec![]);
    plane.sees("a", 1);
    plane.sees("b", 2);
    assert_eq!(plane.outcome(), Some(Outcome::Verified));
    assert!(
        matches!(&plane.2[..], [Effect::Restore(settings)] if settings.len() == 2),
        "{:?}",
        plane.2
    );
}

#[test]
fn a_plan_needs_a_recent_observation_of_the_same_leadership() {
    let mut plane = Plane::new();
    let plan = plane.propose();
    assert!(plane.0.would_execute(&plan, "a").is_ok());
    plane.feed(Span::secs(6), Input::Wakeup);
    assert_eq!((plane.0.view().state, &plane.0.view().primary), (ClusterState::Unknown, &None));
    assert!(plane.0.would_execute(&plan, "a").is_err());
    plane.sees("a", 3);
    assert!(plane.0.would_execute(&plan, "a").is_err(), "it left and came back");
}

#[test]
fn a_switchover_in_a_standby_cluster_needs_no_new_timeline() {
    for (leader, outcome) in
        [("b", Some(Outcome::Verified)), ("a", None), ("c", Some(Outcome::Unknown))]
    {
        let mut plane = Plane::new();
        plane.sees("a", STANDBY_TIMELINE);
        let (plan, made) = (plane.execute(), Attempt::Made { took: Span::secs(1), loss: None });
        plane.feed(Span(1), Input::Supervisor(Event::Attempted(plan, made)));
        plane.sees(leader, STANDBY_TIMELINE);
        assert_eq!(plane.outcome(), outcome, "{leader}");
    }
}

#[test]
fn members_that_stop_answering_are_not_seen_and_leave_no_quorum() {
    let mut plane = Plane::new();
    let mut observation = plane.0.planner().observation().unwrap().clone();
    for server in &mut observation.servers[1..] {
        server.verdict = Verdict::Failed;
    }
    (observation.votes, observation.voters, observation.quorum) = (1, 3, 2);
    plane.feed(Span::secs(4), Input::Supervisor(Event::Observed(Ok(observation.into()))));
    let view = plane.0.view();
    let ages = Vec::from_iter(view.nodes.iter().map(|node| node.heartbeat_age));
    assert_eq!(ages, [0, 4, 4].map(|age| Some(Span::secs(age))));
    let expected = "1 of 3 members reachable, and a failover needs 2";
    assert_eq!(view.outlook.next, Next::Text(expected.into()));
}
