//! Tests of approvals, runbooks and incidents in a simulated cluster.
//!
//! A `Site` wraps a `World` with users, roles and a runbook library. Operators send requests
//! through the control plane's single entry point, and the agents and voters check the signatures.

mod approvals;
mod built_in;
mod commands;
mod compliance;
mod fleet;
mod incidents;
mod notifications;
mod outages;
mod planes;
mod runs;
mod schedules;

use std::path::Path;
use std::sync::Arc;

use quorate_access::{ApprovalKey, Verdict};
use quorate_config as config;
use quorate_config::Allowlist;
use quorate_config::rbac::Rbac;
use quorate_control::Controller;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::approval::{RequestView, break_glass_digest};
use quorate_model::plan::Proposal;
use quorate_model::record::Record;
use quorate_model::request::OperatorRequest;
use quorate_model::rules::RuleId;
use quorate_model::runbook::{RunbookRequest, RunbookRun, StepInput};
use quorate_model::view::{ClusterView, Outcome};
use quorate_model::{Digest, NodeId, NotDone, Span};
use quorate_runbook::Library;

use crate::world::{Conditions, World};
use crate::{Fault, WarmCluster, Whom, scenario, whatif};

const MANUAL: &str = "policy_id: p\nname: P\nstrategy: manual\nregion_priority: [eu-central-1]\n";

const RBAC: &str = "rbac:
  roles:
    - {name: planner, permissions: [continuity:read_status, continuity:generate_plan]}
  approval_workflows:
    manual_failover: {required_approvers: 1, allowed_roles: [sre_oncall, admin], timeout_sec: 600}
    emergency_override: {required_approvers: 2, allowed_roles: [admin], timeout_sec: 300}
  break_glass: {allowed_roles: [admin]}
";

const USERS: [(&str, &str); 7] = [
    ("ann", "sre_oncall"),
    ("bob", "sre_oncall"),
    ("cat", "admin"),
    ("dan", "admin"),
    ("olga", "operator"),
    ("pat", "planner"),
    ("vic", "viewer"),
];

fn key(user: &str) -> ApprovalKey {
    ApprovalKey::from_hex(&hex::encode(format!("{user:>32}"))).unwrap()
}

fn allowlist(rbac: &str) -> Arc<Allowlist> {
    let entry = |(name, role)| {
        format!(
            "  - {{name: {name}, roles: [{role}], approval_key: \"{}\"}}\n",
            key(name).public_hex()
        )
    };
    let text = format!("identities:\n{}", USERS.map(entry).concat());
    let rbac = Rbac::parse(Path::new("rbac.yaml"), rbac).unwrap();
    Arc::new(Allowlist::parse_with_rbac(Path::new("allowlist.yaml"), &text, rbac).unwrap())
}

fn nodes(names: &[&str]) -> Vec<Whom> {
    names.iter().map(|name| Whom::Node(NodeId::new(name))).collect()
}

/// Four data nodes in two regions and a witness, with `node-1` as primary, under write load.
struct Site(World);

impl Site {
    /// A manual policy, one approver, and the built-in runbooks.
    fn manual() -> Self {
        Self::new(MANUAL, RBAC, Library::load(None).unwrap())
    }

    fn new(policy: &str, rbac: &str, library: Library) -> Self {
        Self::of(scenario::CLUSTER, policy, rbac, library)
    }

    fn of(cluster: &str, policy: &str, rbac: &str, library: Library) -> Self {
        let cluster = config::cluster::parse(Path::new("cluster"), cluster).unwrap();
        let policy = config::policy::parse(Path::new("policy"), policy, &cluster).unwrap();
        let conditions = Conditions { write_interval: Span::millis(200), ..Conditions::default() };
        let mut world = World::formed(&cluster, &policy, &conditions, 1);
        (world.allowlist, world.library) = (allowlist(rbac), Arc::new(library));
        world.kill_plane(0);
        world.start_plane(0);
        let mut site = Self(WarmCluster::from(world, false).world());
        site.pass(Span::secs(3));
        site
    }

    fn controller(&mut self) -> &mut Controller {
        self.0.planes[0].controller.as_mut().unwrap()
    }

    fn view(&self) -> ClusterView {
        self.0.planes[0].controller.as_ref().unwrap().view()
    }

    fn pass(&mut self, time: Span) {
        self.0.run_until(self.0.now + time);
    }

    #[track_caller]
    fn until(&mut self, holds: impl Fn(&ClusterView) -> bool) -> ClusterView {
        for _ in 0..240 {
            if holds(&self.view()) {
                return self.view();
            }
            self.pass(Span::millis(250));
        }
        let view = self.view();
        panic!(
            "not within a minute: {}; {:?}; {:#?}",
            view.why, view.phase.phase, view.runbooks.runs
        )
    }

    fn inject(&mut self, fault: Fault) {
        self.0.inject(&fault);
    }

    /// Powers the primary off, and returns the failover plan that the policy then proposes.
    fn lose_primary(&mut self) -> Digest {
        self.inject(Fault::PowerOff(vec![Whom::Primary]));
        self.until(|view| view.plan.is_some()).plan.unwrap().digest()
    }

    /// Kills the plane, and starts it from the JSON documents that it would have stored.
    fn restart_plane(&mut self, down: Span) {
        self.0.planes[0].reload_from_json();
        self.0.kill_plane(0);
        self.pass(down);
        self.0.start_plane(0);
    }

    fn send(&mut self, who: &str, request: CallRequest) -> Result<CallReply, NotDone> {
        self.0.plane_request(0, who, &request)
    }

    fn submit(&mut self, who: &str, instruction: OperatorRequest) -> Result<CallReply, NotDone> {
        self.send(who, CallRequest::Operate(instruction))
    }

    fn propose(&mut self, who: &str, proposal: Proposal) -> Result<Digest, NotDone> {
        self.submit(who, OperatorRequest::Propose(proposal))?;
        Ok(self.request().plan)
    }

    fn request(&self) -> RequestView {
        self.view().approvals.request.unwrap()
    }

    fn decide(&mut self, who: &str, verdict: Verdict, plan: &Digest) -> Result<(), NotDone> {
        let deadline = self.0.wall() + Span::secs(600);
        let request = key(who).decide(verdict, plan.clone(), who, "checked", deadline).unwrap();
        self.send(who, CallRequest::Approval(request)).map(drop)
    }

    fn approve(&mut self, who: &str, plan: &Digest) -> Result<(), NotDone> {
        self.decide(who, Verdict::Approve, plan)
    }

    fn sign_and_execute(
        &mut self,
        who: &str,
        plan: &Digest,
        signed: Digest,
    ) -> Result<(), NotDone> {
        let expires = self.0.wall() + Span::secs(900);
        let approval = key(who).approve(signed, who, "go", expires).unwrap();
        let demoted = self.view().last_primary.unwrap().to_string();
        self.submit(who, OperatorRequest::Execute { plan: plan.clone(), demoted, approval })
            .map(drop)
    }

    fn execute(&mut self, who: &str, plan: &Digest) -> Result<(), NotDone> {
        self.sign_and_execute(who, plan, plan.clone())
    }

    fn break_glass(&mut self, who: &str, plan: &Digest) -> Result<(), NotDone> {
        self.sign_and_execute(who, plan, break_glass_digest(plan))
    }

    /// How the execution of this plan ends.
    fn outcome(&mut self, plan: &Digest) -> Outcome {
        let of_plan = |view: &ClusterView| view.run.as_ref().filter(|r| r.plan == *plan)?.outcome;
        of_plan(&self.until(|view| of_plan(view).is_some())).unwrap()
    }

    /// What the plane's simulation thread does for the pending plan.
    fn simulate(&mut self) {
        let view = self.view();
        let warm = whatif::stand(&self.0.cluster, &self.0.policy, &view);
        let result = whatif::rehearse(&warm, view.plan.as_ref().unwrap(), view.made, || {});
        self.controller().show_simulation(result);
        self.pass(Span::millis(200));
    }

    fn records(&self, rule: RuleId) -> Vec<&Record> {
        self.0.records.iter().map(|(_, record)| record).filter(|r| r.rule == rule).collect()
    }

    fn runbook(&mut self, who: &str, request: RunbookRequest) -> Result<RunbookRun, NotDone> {
        match self.send(who, CallRequest::Runbook(request))? {
            CallReply::Runbook(run) => Ok(*run),
            other => panic!("{other:?}"),
        }
    }

    fn start(
        &mut self,
        who: &str,
        id: &str,
        params: &[(&str, &str)],
    ) -> Result<RunbookRun, NotDone> {
        let params = params.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        self.runbook(who, RunbookRequest::Start { runbook: id.into(), params })
    }

    /// The newest run.
    fn run(&self) -> RunbookRun {
        self.view().runbooks.runs.pop().unwrap()
    }

    /// The id of its current step.
    fn step(&self) -> String {
        self.run().step_ref().map_or("end".into(), |at| at.step)
    }

    fn input(&mut self, who: &str, input: StepInput) -> Result<RunbookRun, NotDone> {
        let at = self.run().step_ref().unwrap();
        self.runbook(who, RunbookRequest::Step { at, input })
    }
}

fn done() -> StepInput {
    StepInput::Done { note: String::new() }
}

fn request() -> StepInput {
    StepInput::Request { reason: String::new() }
}

fn answer(option: usize) -> StepInput {
    StepInput::Answer { option, note: String::new() }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, NotDone>, words: &str) {
    let refusal = result.unwrap_err();
    assert!(refusal.why.contains(words), "{refusal}");
}
