//! The decision engine of one cluster: a deterministic state machine inside the control plane.
//!
//! `Engine::handle` takes one `Input` (an agent's report, an operator's request or a timer) with
//! the current time, and returns a `Decision`: audit records and commands for agents. The commands
//! are released only after the records are durable. `Snapshot` is the state that survives a
//! restart.
//!
//! Reports go to `evidence`, which assesses each node and the cluster. `planning` decides whether
//! the primary has to change, `execution` runs the plan, and `status` builds the view for users.
//! `requests` handles operators' requests, and `sharing` handles clusters with several writable
//! nodes. `supervised` handles clusters that another tool runs, and `backup` backups and restores.
//!
//! `Engine` owns the state, and the `handlers` borrow parts of it to do the work. What differs between
//! kinds of plan is in `procedure`.
//!
//! The engine has no I/O, clock, randomness, callbacks or retries within a call, and knows no other
//! cluster. The same state and input give the same decision, byte for byte.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod backup;
mod decision;
pub mod evacuation;
pub mod evidence;
mod execution;
pub mod fleet;
mod handlers;
mod input;
pub mod journal;
pub mod links;
mod pace;
mod parts;
pub mod planning;
mod procedure;
pub mod regions;
pub mod requests;
mod sharing;
pub mod status;
mod supervised;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

#[cfg(test)]
mod tests;

pub(crate) use backup::BackupFailures;
pub use decision::{Decision, Effect};
pub use execution::verification::confidence;
pub use input::Input;
pub use requests::refused::RefusedRequest;
pub(crate) use requests::refused::UnknownIdentities;
pub(crate) use sharing::Traffic;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use quorate_model::approval::Authority;
use quorate_model::avoidable_loss::AvoidableLoss;
use quorate_model::constraints::AutomationOff;
use quorate_model::observation::ArmedFacts;
use quorate_model::outlook::{ForecastView, Rehearsed};
use quorate_model::plan::{Approval, Plan};
use quorate_model::reason::StateReason;
use quorate_model::rules::{self, RuleId};
use quorate_model::share::Shares;
use quorate_model::state::{ClusterState, Drained, Phase};
use quorate_model::topology::{Cluster, Policy, Role};
use quorate_model::view::{ClusterView, RunView, StepView};
use quorate_model::{Digest, Epoch, Member, NodeId, Span, Timestamp, WallTime};
use serde::{Deserialize, Serialize};

use decision::DecisionBuilder;
use evidence::node::NodeEvidence;
use handlers::{Evidence, Phases};
use parts::{Attempts, PendingPlanState, PlaneState, PrimaryHistory, Simulated, Triggers};
use planning::slots::SlotsBefore;
use supervised::Supervision;

/// The evaluation interval while the cluster is not steady or a heartbeat is overdue.
const JUDGE_INTERVAL: Span = Span::millis(50);
/// The longest interval between two evaluations.
const JUDGE_INTERVAL_STEADY: Span = Span::secs(1);
/// The longest wait for the standbys' final WAL positions before a target is chosen.
const GATHER_MAX: Span = Span::millis(60);
/// A gap between inputs longer than this means that the plane itself was stalled.
const STALL: Span = Span::secs(1);
/// The delay before an automatic switchover or failback is tried again.
const RETRY_PLANNED: Span = Span::secs(10);
/// The delay before a failed failover attempt is repeated.
const RETRY_AFTER: Span = Span::millis(500);

/// A plan that waits for an operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pending {
    /// What will be executed once it is authorized.
    pub plan: Plan,
    /// The digest of `plan`, which approvals sign.
    pub digest: Digest,
    /// When the plan started waiting.
    since: Timestamp,
    /// The deadline of its approval workflow, which a restart does not move. Without one, the
    /// policy's `approval_timeout` counts from `since`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<WallTime>,
}

/// A plan being carried out.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// The plan as it was authorized.
    pub plan: Plan,
    /// The digest of `plan`, which identifies it in commands and approvals.
    pub digest: Digest,
    /// Signatures over it.
    approvals: Vec<Approval>,
    /// The progress of each step, in execution order.
    steps: Vec<StepView>,
    /// When the current step started.
    step_since: Timestamp,
    /// When the run started.
    since: Timestamp,
    /// When the former primary was last seen accepting writes.
    outage_from: Timestamp,
    /// When the primary was declared failed or, for a planned role change, when the plan was made.
    #[serde(default)]
    known_from: Timestamp,
    /// How many commands were sent for the current step.
    attempts: u32,
    /// When the last command was sent.
    sent: Timestamp,
    /// Since when the plan's preconditions have not held; `None` while they do.
    #[serde(rename = "doubted", default)]
    had_warning: Option<Timestamp>,
    /// The bytes of WAL that the candidate must replay before promotion, and when that number last
    /// changed. `None` until it reports one.
    #[serde(default)]
    replays: Option<(u64, Timestamp)>,
    /// Who requested, approved and executed it; `None` if the policy runs it automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    authority: Option<Authority>,
    /// The logical slots that the source had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    slots: Option<SlotsBefore>,
    /// What the role change loses besides commits, as last known before the fence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    avoidable: Vec<AvoidableLoss>,
    /// The terms for unlogged tables that were found after the plan was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    late_transfer: Option<quorate_model::unlogged::Transfer>,
    /// The candidate's report of its victory. Its agent forgets that when it restarts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    won: Option<Box<ArmedFacts>>,
}

/// The engine's durable state, written with every decision that has records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The timestamp of the last decision.
    pub at: Timestamp,
    /// The highest epoch known.
    pub epoch: Epoch,
    /// The winner of that epoch; `None` if no primary is known yet.
    pub holder: Option<Member>,
    /// The number of plans made so far.
    pub plans: u64,
    /// The plan that waits for an operator, if any.
    pub pending: Option<Pending>,
    /// The plan that is running, if any.
    pub run: Option<Run>,
    /// The last finished run, for display.
    pub last_run: Option<RunView>,
    /// The current phase of the role-change state machine.
    pub phase: Phase,
    /// When the current phase began.
    pub phase_since: Timestamp,
    /// Past role changes, oldest first, at most [`REMEMBERED_MAX`].
    #[serde(default)]
    moves: Vec<Moved>,
    /// Past primary failures, oldest first, at most `REMEMBERED_MAX`.
    #[serde(default)]
    fallen: Vec<Fallen>,
    /// When an operator last acknowledged. Earlier events do not count towards the cooldown, rate
    /// limit or crash-loop limit.
    #[serde(default)]
    acknowledged: WallTime,
    /// Whether the engine was restored from a snapshot.
    #[serde(default)]
    restarted: bool,
    /// The newest traffic shares, if several nodes accept writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shares: Option<Shares>,
    /// Finished plans of this plane, oldest first, at most [`REMEMBERED_MAX`].
    #[serde(default)]
    ended: Vec<Digest>,
    /// Nodes that an operator switched over from. Automatic failback skips them until a failback is
    /// run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub drained: BTreeSet<NodeId>,
    /// Drained nodes, whose hosts are about to be stopped.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    draining: BTreeMap<NodeId, Drained>,
    /// An operator's hold on automatic role changes, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<AutomationOff>,
    /// For each node, the time of the newest unexpected change that is in the audit log.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    found: BTreeMap<NodeId, WallTime>,
    /// Refused requests from unknown identities that are not in the audit log yet.
    #[serde(rename = "strangers", default)]
    unknown_identities: UnknownIdentities,
    /// The rollout, and the change of shares that is due.
    #[serde(default, skip_serializing_if = "Traffic::is_empty")]
    traffic: Traffic,
    /// For each node, the id of the backup task whose result is not in the audit log yet.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub backup_tasks: BTreeMap<NodeId, String>,
    /// The backup tasks that have failed.
    #[serde(default, skip_serializing_if = "BackupFailures::is_empty")]
    backup_failures: BackupFailures,
    /// The logical slots that role changes have lost since an operator last acknowledged.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    lost_slots: BTreeSet<String>,
}

/// How many role changes and failures are kept for the cooldown, rate limit and crash-loop checks.
const REMEMBERED_MAX: usize = 64;

/// A past role change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Moved {
    /// When the role change ended.
    at: WallTime,
    /// The former primary, if there was one.
    from: Option<NodeId>,
    /// The plan's target.
    to: NodeId,
    /// Whether it ran automatically, without an operator's approval.
    by_itself: bool,
}

/// A past failure of a primary.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Fallen {
    /// When the failure was recorded.
    at: WallTime,
    /// The node that was primary.
    node: NodeId,
}

/// The decision engine of one cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Engine {
    cluster: Cluster,
    policy: Policy,
    now: Timestamp,
    wall: WallTime,
    nodes: BTreeMap<NodeId, NodeEvidence>,
    durable: Snapshot,
    state: ClusterState,
    state_why: StateReason,
    judge_at: Timestamp,
    /// Built on demand, and cleared by every input.
    #[serde(skip)]
    view: OnceCell<ClusterView>,
    #[serde(flatten)]
    plane: PlaneState,
    #[serde(flatten)]
    last_primary: PrimaryHistory,
    #[serde(flatten)]
    triggers: Triggers,
    #[serde(flatten)]
    attempts: Attempts,
    #[serde(flatten)]
    pending_plan: PendingPlanState,
    #[serde(default, skip_serializing_if = "Supervision::is_empty")]
    supervision: Supervision,
    #[serde(skip)]
    simulated: Simulated,
}

impl Engine {
    /// Creates an engine with no history and no reports.
    pub fn new(cluster: Cluster, policy: Policy, now: Timestamp, wall: WallTime) -> Self {
        let durable = Snapshot {
            at: now,
            epoch: Epoch(0),
            holder: None,
            found: BTreeMap::new(),
            unknown_identities: UnknownIdentities::default(),
            traffic: Traffic::default(),
            backup_tasks: BTreeMap::new(),
            backup_failures: BackupFailures::default(),
            plans: 0,
            pending: None,
            run: None,
            last_run: None,
            phase: Phase::Steady,
            phase_since: now,
            moves: vec![],
            fallen: vec![],
            acknowledged: WallTime::default(),
            lost_slots: BTreeSet::new(),
            restarted: false,
            shares: None,
            drained: BTreeSet::new(),
            draining: BTreeMap::new(),
            hold: None,
            ended: vec![],
        };
        Self::with(cluster, policy, durable, now, wall)
    }

    /// Restores an engine from a snapshot. The first evaluation resends outstanding commands.
    ///
    /// Suspicions and detector samples are not restored: after a start, a node is unknown, never
    /// failed, until there are samples.
    pub fn restore(
        cluster: Cluster,
        policy: Policy,
        snapshot: Snapshot,
        now: Timestamp,
        wall: WallTime,
    ) -> (Self, Decision) {
        // After a reboot or on another host, old monotonic times are meaningless: restart the
        // deadlines.
        let mut durable = snapshot;
        durable.phase_since = now;
        durable.restarted = true;
        if let Some(run) = &mut durable.run {
            let ago = |t: Timestamp, at: Timestamp| now - at.since(t);
            (run.since, run.outage_from, run.known_from) = (
                ago(run.since, durable.at),
                ago(run.outage_from, durable.at),
                ago(run.known_from, durable.at),
            );
            (run.step_since, run.sent, run.attempts) = (now, Timestamp(0), 0);
        }
        if let Some(pending) = &mut durable.pending {
            pending.since = now;
        }
        durable.at = now;
        let mut engine = Self::with(cluster, policy, durable, now, wall);
        let mut builder = DecisionBuilder::new(now, wall);
        let what = engine.durable.run.as_ref().map_or_else(
            || "control plane restarted; no plan was running".to_owned(),
            |run| format!("control plane restarted and continues plan {}", run.digest.short()),
        );
        engine.evidence().note(
            &mut builder,
            rules::RESTORED,
            "plane",
            "restart",
            what,
            serde_json::Value::Null,
        );
        let decision = engine.finish(builder);
        (engine, decision)
    }

    fn with(
        cluster: Cluster,
        policy: Policy,
        durable: Snapshot,
        now: Timestamp,
        wall: WallTime,
    ) -> Self {
        let nodes = cluster
            .nodes
            .iter()
            .map(|n| (n.node_id.clone(), NodeEvidence::new(&policy.detection)))
            .collect();
        Self {
            cluster,
            policy,
            now,
            wall,
            nodes,
            durable,
            state: ClusterState::Unknown,
            state_why: StateReason::NoneSeen,
            judge_at: now,
            plane: PlaneState { started: now, ..PlaneState::default() },
            last_primary: PrimaryHistory {
                last_writable: now,
                epoch_since: now,
                ..PrimaryHistory::default()
            },
            triggers: Triggers { retry_at: now, planned_at: now, ..Triggers::default() },
            attempts: Attempts::default(),
            pending_plan: PendingPlanState::default(),
            supervision: Supervision::default(),
            simulated: Simulated::default(),
            view: OnceCell::new(),
        }
    }

    /// Handles one input. Panics unless `now` is later than in the previous call.
    pub fn handle(&mut self, now: Timestamp, wall: WallTime, input: Input) -> Decision {
        assert!(now > self.now, "time must increase: {now:?} after {:?}", self.now);
        if now.since(self.now) > STALL {
            // This plane was stalled, so the silence is no evidence against the nodes.
            (self.plane.started, self.plane.stalled) = (now, true);
            self.nodes.values_mut().for_each(|evidence| evidence.detector.forgive(now));
        }
        self.now = now;
        self.wall = wall;
        self.view.take();
        let mut decision = DecisionBuilder::new(now, wall);
        // A heartbeat with nothing new waits for the next evaluation, unless a role change is in
        // progress.
        let mut judge = now >= self.judge_at
            || self.durable.run.is_some()
            || self.triggers.gathering_since.is_some();
        // A report only makes an evaluation due. The caller can then pass a backlog with the times
        // of its arrival, and nothing is decided on a part of it.
        let is_deferred = matches!(input, Input::Report(_));
        match input {
            Input::Report(report) => judge |= self.assessor().receive(*report),
            Input::Reply { node, reply } => {
                if let Err(why) = &reply.outcome {
                    judge = true;
                    self.runner().command_refused(&mut decision, &node, &reply.id, why);
                }
            }
            Input::Operator { who, instruction } => {
                judge = true;
                self.requests().handle_request(&mut decision, &who, instruction);
            }
            Input::Authorized { plan, demoted, requested_by, signatures } => {
                judge = true;
                self.requests().execute(
                    &mut decision,
                    &plan,
                    &demoted,
                    Some(requested_by),
                    signatures,
                );
            }
            Input::Deadline { plan, expires } => {
                if let Some(pending) = self.durable.pending.as_mut().filter(|p| p.digest == plan) {
                    pending.expires = expires;
                }
            }
            Input::Fleet(why) => {
                judge = true;
                if self.plane.fleet_pause.as_deref().unwrap_or_default() != why {
                    let text = if why.is_empty() {
                        "automatic role changes resumed".to_owned()
                    } else {
                        format!("automatic role changes paused: {why}")
                    };
                    self.evidence().note(
                        &mut decision,
                        rules::FLEET_PAUSED,
                        "plane",
                        "fleet",
                        text,
                        serde_json::Value::Null,
                    );
                }
                self.plane.fleet_pause = Some(why);
            }
            Input::Refused(refused) => self.requests().request_refused(&mut decision, refused),
            Input::Certificates(found) => {
                judge = true;
                self.plane.certificates = found;
            }
            Input::DiskSpace(found) => {
                judge = true;
                self.plane.disk_space = Some(found);
            }
            Input::PlaneHost { host, is_only } => self.plane.plane_host = Some((host, is_only)),
            Input::Differences(found) => self.plane.differences = found,
            Input::Supervisor(event) => {
                judge = true;
                self.assessor().receive_supervisor_event(event);
            }
            Input::Gates(gates) => {
                judge = true;
                self.rollouts().receive_gates(gates);
            }
            Input::Peers(peers) => {
                judge = true;
                self.plane.peers = Some(peers);
            }
            Input::Wakeup => judge = true,
        }
        if judge && is_deferred {
            self.judge_at = self.judge_at.min(now);
        } else if judge {
            self.judge(&mut decision);
            self.judge_at = self.next_evaluation_at();
        }
        self.finish(decision)
    }

    pub fn peers(&self) -> Option<&quorate_model::link::Peers> {
        self.plane.peers.as_ref()
    }

    /// Replaces the policy.
    pub fn adopt(&mut self, policy: Policy) {
        for evidence in self.nodes.values_mut() {
            evidence.detector.adopt(policy.detection.clone());
        }
        self.policy = policy;
        self.view.take();
    }

    /// Replaces the routes, the backups and the nodes' attributes, if nothing else differs.
    pub fn adopt_cluster(&mut self, cluster: &Cluster) {
        if self.cluster.restart_keys(cluster).is_empty() {
            self.cluster.clone_from(cluster);
            self.view.take();
        }
    }

    /// Sets the simulator's forecast for the current state. It is only displayed; no decision
    /// depends on it.
    pub fn show_forecast(&mut self, forecast: ForecastView) {
        self.simulated.forecast = Some(forecast);
        self.view.take();
    }

    pub fn withdraw_forecast(&mut self) {
        self.simulated.forecast = None;
        self.view.take();
    }

    /// Sets the simulation result of the pending plan, also for display only.
    pub fn show_rehearsal(&mut self, rehearsed: Option<Rehearsed>) {
        self.simulated.plan_simulation = rehearsed;
        self.view.take();
    }

    /// When the engine next needs an `Input::Wakeup`, and what for.
    pub fn next_wakeup(&self) -> (Timestamp, &'static str) {
        (self.judge_at, "check heartbeats and deadlines")
    }

    /// The current view of the cluster, for consoles and the CLI.
    pub fn view(&self) -> &ClusterView {
        self.view.get_or_init(|| self.status().draw())
    }

    /// The cluster's topology.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The policy in effect.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// The state that must survive a restart.
    pub fn snapshot(&self) -> &Snapshot {
        &self.durable
    }

    fn finish(&mut self, decision: DecisionBuilder) -> Decision {
        self.durable.at = self.now;
        decision.done()
    }
}

impl Evidence<'_> {
    /// What the cluster's database can do.
    fn database(&self) -> quorate_model::Capabilities {
        self.cluster.engine.capabilities()
    }

    fn note(
        &self,
        decision: &mut DecisionBuilder,
        rule: RuleId,
        actor: &str,
        kind: &str,
        text: String,
        data: serde_json::Value,
    ) {
        decision.record(
            &self.cluster.cluster_id,
            self.durable.epoch,
            rule,
            actor,
            kind,
            text,
            data,
        );
    }

    fn is_data(&self, node: &NodeId) -> bool {
        self.cluster.node(node).is_some_and(|n| n.role != Role::Witness)
    }
}

impl Phases<'_> {
    fn enter(&mut self, decision: &mut DecisionBuilder, rule: RuleId, phase: Phase, why: String) {
        let text = match self.durable.phase {
            before if before == phase => format!("still {}: {why}", phase.word()),
            before => format!("{} → {}: {why}", before.word(), phase.word()),
        };
        self.evidence().note(decision, rule, "plane", "phase", text, serde_json::Value::Null);
        self.set_phase(phase);
    }

    fn set_phase(&mut self, phase: Phase) {
        if self.durable.phase != phase {
            self.durable.phase = phase;
            self.durable.phase_since = self.now;
        }
    }
}

fn remember<T>(list: &mut Vec<T>, item: T) {
    list.push(item);
    if list.len() > REMEMBERED_MAX {
        list.remove(0);
    }
}
