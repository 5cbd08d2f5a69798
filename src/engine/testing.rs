//! Drives an engine as a plane does, for the tests of this crate and of those above it.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "only tests run this")]

use quorate_model::approval::Authority;
use quorate_model::command::{Command, Instruction};
use quorate_model::fixtures::report;
use quorate_model::observation::NodeReport;
use quorate_model::plan::{Approval, Proposal};
use quorate_model::record::Durable;
use quorate_model::request::OperatorRequest;
use quorate_model::rules::RuleId;
use quorate_model::state::ClusterState;
use quorate_model::topology::{Cluster, Detection, Policy, Strategy};
use quorate_model::{NodeId, Span, Timestamp, WallTime};

use crate::{Decision, Effect, Engine, Input, decision};

pub(crate) const CLUSTER: &str = "
cluster_id: c
name: C
regions: [r]
nodes:
  - {node_id: n1, hostname: h, role: primary, region: r}
  - {node_id: n2, hostname: h, role: secondary, region: r}
  - {node_id: n3, hostname: h, role: secondary, region: r}
";

pub(crate) struct Receipt(pub(super) Timestamp);

impl Durable for Receipt {
    fn at(&self) -> Timestamp {
        self.0
    }
}

pub struct World {
    pub engine: Engine,
    pub now: Timestamp,
    sequence: u64,
    pub sent: Vec<(NodeId, Command)>,
    pub rules: Vec<RuleId>,
}

pub(crate) fn topology(strategy: Strategy) -> (Cluster, Policy) {
    let path = std::path::Path::new("test");
    let cluster = quorate_config::cluster::parse(path, CLUSTER).unwrap();
    let text = format!("policy_id: p\nname: P\nstrategy: {}\n", strategy.word());
    let policy = quorate_config::policy::parse(path, &text, &cluster).unwrap();
    assert!(matches!(policy.detection, Detection::Phi { .. }));
    (cluster, policy)
}

impl World {
    /// A healthy cluster with n1 as primary in epoch 2, and enough heartbeats for the detector.
    pub fn steady(strategy: Strategy) -> Self {
        Self::of(topology(strategy))
    }
    /// The same with further keys in `cluster.yaml`.
    pub fn with_keys(keys: &str) -> Self {
        let cluster =
            quorate_config::cluster::parse("test".as_ref(), &format!("{CLUSTER}\n{keys}"));
        Self::of((cluster.unwrap(), topology(Strategy::Manual).1))
    }
    fn of((cluster, policy): (Cluster, Policy)) -> Self {
        let engine = Engine::new(cluster, policy, Timestamp(1), WallTime(0));
        let mut world =
            Self { engine, now: Timestamp(1), sequence: 0, sent: vec![], rules: vec![] };
        for _ in 0..40 {
            for further in world.engine.cluster.nodes.clone().iter().skip(3) {
                world.receive(report(further.node_id.as_str()));
            }
            world.all_report();
        }
        assert_eq!(world.engine.view().state, ClusterState::Healthy, "{}", world.engine.view().why);
        world
    }
    /// Starts a switchover that an operator approved.
    pub fn begin_planned(&mut self) {
        self.begin(Proposal::default());
    }
    pub fn begin(&mut self, proposal: Proposal) {
        let instruction = OperatorRequest::Propose(proposal);
        self.input(Input::Operator { who: "ann".into(), instruction });
        let plan = self.engine.view().plan.clone().expect("it waits");
        let approval = Approval {
            plan: plan.digest(),
            by: "ann".into(),
            reason: String::new(),
            nonce: String::new(),
            expires: WallTime(0),
            signature: String::new(),
        };
        let authority = Authority {
            requested_by: "ann".into(),
            approved_by: vec![],
            executed_by: "ann".into(),
            reason: String::new(),
            break_glass: false,
        };
        let mut builder = decision::DecisionBuilder::new(self.now, WallTime(0));
        self.engine.runner().begin(&mut builder, plan, Some((authority, vec![approval])), None);
        let decision = self.engine.finish(builder);
        self.take(decision);
    }
    pub fn all_report(&mut self) {
        for node in ["n1", "n2", "n3"] {
            self.receive(report(node));
        }
        self.pass(100);
    }
    pub fn take(&mut self, decision: Decision) {
        self.rules.extend(decision.records().iter().map(|r| r.rule));
        let receipt = Receipt(decision.at());
        for effect in decision.release(&receipt) {
            let Effect::Command { node, command } = effect else { panic!("{effect:?}") };
            self.sent.push((node, *command));
        }
    }
    pub fn now(&self) -> Timestamp {
        self.now
    }
    /// Handles the input, and then any evaluation that it makes due, as the plane does.
    pub fn input(&mut self, input: Input) {
        self.deliver(input);
        if self.engine.next_wakeup().0 <= self.now {
            self.deliver(Input::Wakeup);
        }
    }
    fn deliver(&mut self, input: Input) {
        self.now = self.now + Span(1);
        let decision = self.engine.handle(self.now, WallTime(0), input);
        self.take(decision);
    }
    pub fn receive(&mut self, report: NodeReport) {
        let input = self.numbered(report);
        self.input(input);
    }
    /// Passes on a report of a backlog, which is evaluated only at the next wakeup.
    pub fn receive_queued(&mut self, report: NodeReport) {
        let input = self.numbered(report);
        self.deliver(input);
    }
    fn numbered(&mut self, report: NodeReport) -> Input {
        self.sequence += 1;
        Input::Report(Box::new(NodeReport { sequence: self.sequence, ..report }))
    }
    pub fn pass(&mut self, ms: u64) {
        let until = self.now + Span::millis(ms);
        while self.now < until {
            self.now = self.now.max(self.engine.next_wakeup().0).min(until);
            self.input(Input::Wakeup);
        }
    }
    /// The kinds of the commands sent so far, in order.
    pub fn orders(&self) -> Vec<&str> {
        let kind = |c: &Command| match &c.instruction {
            Instruction::Arm { .. } => "arm",
            Instruction::Demote { .. } => "demote",
            Instruction::Disarm { .. } => "disarm",
            Instruction::Prove => "prove",
            Instruction::Pause { .. } | Instruction::PauseForPeer { .. } => "pause",
            Instruction::Unpause { .. } => "unpause",
            Instruction::Checkpoint => "checkpoint",
            Instruction::Restart => "restart",
            Instruction::Drain { .. } => "drain",
            Instruction::EndLease { .. } => "end",
            Instruction::ResumeNow => "resume now",
            Instruction::Voters { .. } => "voters",
            Instruction::Override { .. } => "override",
            Instruction::History { .. } => "history",
            Instruction::CommitAlone { .. } => "alone",
            Instruction::Shift { .. } => "shift",
            Instruction::Maintain { stage: quorate_model::maintenance::Stage::Undone, .. } => {
                "undo"
            }
            Instruction::BeginMaintenance { .. } | Instruction::Maintain { .. } => "maintain",
            Instruction::Divert { .. } => "divert",
            Instruction::Backup { .. } | Instruction::Copy { .. } => "backup",
            Instruction::Restore { .. } => "restore",
            Instruction::CancelRestore { .. } => "cancel",
            Instruction::BeginUpgrade { .. } | Instruction::Upgrade { .. } => "upgrade",
        };
        self.sent.iter().map(|(_, c)| kind(c)).collect()
    }
    pub fn restart(&mut self) {
        let (cluster, policy) = (self.engine.cluster.clone(), self.engine.policy.clone());
        let text = serde_json::to_string(self.engine.snapshot()).unwrap();
        let (engine, decision) = Engine::restore(
            cluster,
            policy,
            serde_json::from_str(&text).unwrap(),
            self.now,
            WallTime(0),
        );
        self.engine = engine;
        self.take(decision);
    }
}
