//! The status of one cluster as plain data, for the console and the command line. The plane builds
//! it from its engine. An agent can build a reduced view, and marks itself as the source.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::approval::{ApprovalsView, Authority};
use crate::constraints::AutomationOff;
use crate::drill::ActiveDrill;
use crate::incident::IncidentsView;
use crate::loss::LossAssessment;
use crate::message::Message;
use crate::notification::ChannelStatus;
use crate::observation::NodeReport;
use crate::outlook::{Answer, Outlook};
use crate::plan::{Candidate, Plan, StepKind};
use crate::reason::{NodeReason, StateReason};
use crate::record::{ChainVerdict, ChainedRecord};
use crate::recovery::RecoveryOption;
use crate::runbook::RunbooksView;
use crate::state::{ClusterState, Drained, Maker, Phase, Verdict};
use crate::topology::{Role, Strategy};
use crate::writes::Writes;
use crate::{ClusterId, Digest, Epoch, NodeId, Span, WallTime};

/// A phase with its owner and timing. Durations are relative to when the view was made.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PhaseView {
    /// The current phase.
    pub phase: Phase,
    /// Who has to act.
    pub owner: Owner,
    /// How long it has lasted.
    pub age: Span,
    /// How long until its deadline; `None` where it has none.
    pub deadline: Option<Span>,
    /// What happens at the deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub then: Option<AtDeadline>,
    /// `then` as text; empty if there is no deadline.
    #[serde(default)]
    pub at_deadline: String,
    /// Recovery options, best first.
    #[serde(rename = "ways_out")]
    pub recovery_options: Vec<RecoveryOption>,
    /// The finding without whose remedy no role change brings the writes back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<crate::finding::FindingId>,
}

/// What happens when a phase reaches its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AtDeadline {
    /// The plan stops, and an operator decides.
    Stops,
    /// The pending plan is dropped.
    Drops,
    /// The phase returns to steady, if there is a primary.
    Settles,
    /// The plane looks for a candidate again.
    Seeks,
    /// The run ends and its outcome is reported.
    Ends,
}

impl AtDeadline {
    /// What happens at the deadline, as a clause for display.
    pub fn describe(self) -> &'static str {
        match self {
            AtDeadline::Stops => "the plan stops and an operator decides",
            AtDeadline::Drops => "the plan is dropped",
            AtDeadline::Settles => "back to steady if there is a primary",
            AtDeadline::Seeks => "candidates are rechecked",
            AtDeadline::Ends => "the run's outcome is reported",
        }
    }
}

/// Who has to act now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// No action is needed.
    #[default]
    Nobody,
    /// The plane would have to act, but it is unreachable.
    NoPlane,
    /// An operator has to decide or intervene.
    #[serde(rename = "person")]
    Operator,
    /// The agents, which monitor each other.
    Observers,
    /// The control plane, which acts automatically.
    Plane,
    /// The node that is executing a step of a plan.
    Node(NodeId),
    /// Free text, in a view that an earlier release saved.
    #[serde(untagged)]
    Text(String),
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Owner::Nobody => "none",
            Owner::NoPlane => "none: no plane",
            Owner::Operator => "an operator",
            Owner::Observers => "the agents",
            Owner::Plane => "plane",
            Owner::Node(node) => node.as_str(),
            Owner::Text(words) => words,
        })
    }
}

/// One node on a screen.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeView {
    /// The node's id.
    pub node: NodeId,
    /// Its role in `cluster.yaml`.
    pub declared: Role,
    /// Its current role.
    pub role: Role,
    /// Region and site.
    pub place: String,
    /// `host:port` of its database, or the host of a witness; empty from an older plane.
    #[serde(default)]
    pub address: String,
    /// The port of its Redis, if it has PostgreSQL too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis_port: Option<u16>,
    /// Its health verdict.
    pub verdict: Verdict,
    /// The reason for the verdict, as text.
    pub why: Message,
    /// The same reason in machine-readable form.
    #[serde(default, deserialize_with = "crate::wording::or_default")]
    pub reason: NodeReason,
    /// φ × 1000 of the plane's own detector.
    pub phi_milli: u64,
    /// Age of the last heartbeat; `None` if none was received.
    pub heartbeat_age: Option<Span>,
    /// Each observer, and whether it can reach this node.
    pub votes: Vec<(NodeId, bool)>,
    /// It is a read replica or a proxy host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub non_voting: bool,
    /// Observers that can reach its host but find no agent listening.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub closed: Vec<NodeId>,
    /// Its last report.
    pub report: Option<NodeReport>,
    /// WAL on the primary that this node has not flushed, in bytes; `None` if unknown.
    pub lag_bytes: Option<u64>,
    /// WAL on the primary that this node has not replayed, in bytes; `None` if unknown.
    #[serde(default)]
    pub replay_lag_bytes: Option<u64>,
    /// Lag in time; `None` where unknown.
    pub lag: Option<Span>,
    /// The last lags in bytes, oldest first; `None` is a gap.
    pub lag_history: Vec<Option<u64>>,
    /// The usual time between two of its heartbeats.
    #[serde(default)]
    pub interval: Option<Span>,
    /// Its health score; `None` if the source of the view has none.
    #[serde(default)]
    pub health: Option<HealthView>,
    /// Its assigned share in units of load; `None` unless the cluster has several writers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<u64>,
    /// Its capacity in units of load; `None` unless the cluster has several writers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u64>,
    /// Set if the node is drained because its host is about to be stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drained: Option<Drained>,
    /// In a supervised cluster, what the tool reports in place of `report`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<crate::supervised::Server>,
}

impl NodeView {
    /// The first part of its `place`.
    pub fn region(&self) -> &str {
        self.place.split('/').next().unwrap_or_default()
    }
    /// How much WAL it has yet to replay, or else to flush.
    pub fn total_lag(&self) -> Option<u64> {
        self.replay_lag_bytes.max(self.lag_bytes)
    }
    /// Sets the verdict and its reason.
    pub fn say(&mut self, verdict: Verdict, reason: NodeReason) {
        (self.verdict, self.why, self.reason) = (verdict, reason.message(), reason);
    }
}

/// A node's health.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HealthView {
    /// The health score, 0 to 1000.
    pub score: u64,
    /// The components of the score.
    pub parts: Vec<HealthPart>,
    /// Latencies of the health checks.
    pub layers: Vec<LayerView>,
}

/// One part of a health score.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HealthPart {
    /// The component's name, such as `live` or `lag`.
    pub name: String,
    /// Its score, 0 to 1000.
    pub milli: u64,
}

/// Latencies of one health check over the last few minutes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LayerView {
    /// `live`, `ready` or `deep`.
    pub name: String,
    /// The median of those latencies.
    pub p50: Span,
    /// The latency that 95% of the checks stayed within.
    pub p95: Span,
    /// The latency that 99% of the checks stayed within.
    pub p99: Span,
    /// The policy's latency limit.
    pub limit: Span,
}

/// The progress of one step of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepView {
    /// The kind of step.
    pub kind: StepKind,
    /// The node that performs it.
    pub node: NodeId,
    /// What is done.
    pub action: String,
    /// Whether the step has started, and how it ended.
    pub state: StepState,
    /// How long it has run or took.
    pub took: Option<Span>,
    /// How long it may take.
    pub budget: Span,
    /// Its result or progress so far, as text.
    pub found: String,
}

/// The state of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepState {
    /// Execution has not reached this step.
    Waiting,
    /// Started, with no result yet.
    Running,
    /// Completed and verified.
    Done,
    /// Failed its verification or ran out of time.
    Failed,
    /// The result is unknown.
    Unknown,
}

impl StepState {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            StepState::Waiting => "waiting",
            StepState::Running => "running",
            StepState::Done => "done",
            StepState::Failed => "failed",
            StepState::Unknown => "unknown",
        }
    }
}

/// How the execution of a plan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The role change completed and was verified with a real write.
    Verified,
    /// The role change completed, but could not be verified.
    Unproved,
    /// The plan changed nothing: it was abandoned, or another node won the epoch.
    Aborted,
    /// Undone: the former primary is primary again.
    RolledBack,
    /// The result is unknown, and an operator must investigate.
    Unknown,
    /// The role change was verified, but a route does not lead to the new primary.
    NotRouted,
}

impl Outcome {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            Outcome::Verified => "verified",
            Outcome::Unproved => "done, unverified",
            Outcome::Aborted => "aborted",
            Outcome::RolledBack => "rolled back",
            Outcome::Unknown => "unknown",
            Outcome::NotRouted => "promoted, not routed",
        }
    }

    /// Whether the plan's target is known to have become the primary.
    pub fn is_promoted(self) -> bool {
        matches!(self, Outcome::Verified | Outcome::Unproved | Outcome::NotRouted)
    }
}

/// A plan being carried out, or the last one that was.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunView {
    /// The plan's digest.
    pub plan: Digest,
    /// The full plan that `plan` is the digest of.
    pub body: Plan,
    /// The progress of each step, in execution order.
    pub steps: Vec<StepView>,
    /// How long it has run, or took.
    pub age: Span,
    /// How it ended; `None` while it runs.
    pub outcome: Option<Outcome>,
    /// When it ended, by the plane's wall clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<WallTime>,
    /// Time from when the old primary was last seen to the test write on the new one.
    pub rto: Option<Span>,
    /// That time, broken down by stage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub times: Option<Times>,
    /// The data-loss assessment.
    pub rpo: Option<LossAssessment>,
    /// The same for each database, where Redis runs beside PostgreSQL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub losses: Option<crate::database::Losses>,
    /// How the former primary was fenced.
    pub fence: Option<crate::loss::FenceRung>,
    /// A switchover that did not complete had already stopped the primary, or begun to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    /// The terms for unlogged tables that were found after the plan was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_transfer: Option<crate::unlogged::Transfer>,
    /// The parts of the verification: name, whether it passed, and the finding.
    pub verification: Vec<crate::wording::Part>,
    /// Verification confidence, 0 to 100.
    #[serde(default)]
    pub confidence: u64,
    /// Who requested, approved and executed it; `None` if the policy ran it automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<Authority>,
    /// Why it did not succeed; empty while it runs and if it was verified.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
}

impl RunView {
    /// Where the clients are after a diversion.
    pub fn diversion_result(&self) -> Option<String> {
        let to = self.body.diversion.as_ref()?.to.as_ref().unwrap_or(&self.body.cluster);
        Some(match self.outcome? {
            Outcome::Verified => format!("clients write to {to}"),
            Outcome::Aborted => "the clients were not moved".into(),
            _ => format!("clients are sent to {to}, but that is not verified"),
        })
    }

    /// What remains of a rolling restart or a change of settings that has ended early.
    pub fn unfinished_maintenance(&self) -> Option<&'static str> {
        let wanted = self.body.maintenance.as_ref()?;
        Some(match self.steps.iter().find(|step| step.state != StepState::Done)?.kind {
            StepKind::Check => "nothing was changed",
            _ if wanted.repair().is_some() => "`quorate status` shows the state of the node",
            _ if wanted.changes.is_empty() => "the remaining servers were not restarted",
            StepKind::Commit => {
                "it is unknown whether the values were kept; see `quorate settings show`"
            }
            _ if wanted.restarts.is_empty() => "the nodes return to their old values",
            _ => {
                "the files get their old values back, but a server that has restarted runs \
                 with the new ones until its next restart"
            }
        })
    }

    /// Whether the run is still at its initial checkpoint. Clients are served meanwhile, and the
    /// duration depends on the primary's disk.
    pub fn is_preparing(&self) -> bool {
        let first = self.steps.iter().find(|s| s.state != StepState::Done);
        self.outcome.is_none()
            && first.is_some_and(|s| {
                s.kind == StepKind::Checkpoint
                    || self.body.maintenance.is_some() && s.kind < StepKind::Arm
            })
    }
}

/// The duration of a role change, by stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    /// From when the old primary was last seen until it was declared failed; zero for a switchover.
    pub detect: Span,
    /// From then, or from the plan's creation, until the policy or an operator started the plan.
    pub decide: Span,
    /// The time to execute the plan.
    pub act: Span,
}

impl std::fmt::Display for Times {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "detect {}, decide {}, act {}", self.detect, self.decide, self.act)
    }
}

/// The label for a verification confidence.
pub fn band(confidence: u64) -> &'static str {
    match confidence {
        95.. => "very_high",
        80.. => "high",
        60.. => "medium",
        _ => "low",
    }
}

/// The complete status of one cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterView {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The cluster's display name.
    pub name: String,
    /// The environment label shown on every screen, such as `PROD` or `LAB`.
    pub environment: String,
    /// Whether its databases are simulated.
    pub simulated: bool,
    /// The cluster's database.
    #[serde(default, skip_serializing_if = "crate::DatabaseKind::is_default")]
    pub engine: crate::DatabaseKind,
    /// The tool that runs it; `None` if quorate's agents do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supervisor: Option<crate::supervised::SupervisorView>,
    /// Who made this view.
    pub source: Maker,
    /// When it was made.
    pub made: WallTime,
    /// The cluster's state.
    pub state: ClusterState,
    /// The reason for the state, as text.
    pub why: Message,
    /// The same reason in machine-readable form.
    #[serde(default, deserialize_with = "crate::wording::or_default")]
    pub reason: StateReason,
    /// What is wrong or unknown, worst first. `state` is that of the first.
    #[serde(default)]
    pub findings: Vec<crate::finding::Finding>,
    /// What the findings add up to; `None` in an engine's own view, and in that of an older release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assessment: Option<crate::finding::Assessment>,
    /// The current phase of the role change, if any.
    pub phase: PhaseView,
    /// The highest epoch known to the view's source; 0 if none is known.
    pub epoch: Epoch,
    /// The current primary; `None` if there is none.
    pub primary: Option<NodeId>,
    /// The most recent primary, even if there is none now.
    #[serde(default)]
    pub last_primary: Option<NodeId>,
    /// How long no primary has been seen; `None` if there is one, or if this is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nobody_for: Option<Span>,
    /// Voters with an unexpired lease grant to the primary.
    pub votes: usize,
    /// Total number of voters.
    pub voters: usize,
    /// How many votes make a quorum.
    pub quorum: usize,
    /// The policy's strategy.
    pub strategy: Option<Strategy>,
    /// Set while the policy or an operator's hold suspends automatic role changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automation_off: Option<AutomationOff>,
    /// The limit that lag is displayed against, in bytes.
    pub rpo_bytes: u64,
    /// The policy's `max_failover_time_s`.
    pub rto: Span,
    /// The suspect and failed thresholds, as φ × 1000; `None` if missed heartbeats are counted
    /// instead, or no detector is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phi_limits: Option<(u64, u64)>,
    /// The status of each node, including witnesses.
    pub nodes: Vec<NodeView>,
    /// The pending plan, if any.
    pub plan: Option<Plan>,
    /// The current or most recent plan execution.
    pub run: Option<RunView>,
    /// What happens next, and what would happen if the primary failed.
    pub outlook: Outlook,
    /// The newest records, newest last.
    pub records: Vec<ChainedRecord>,
    /// How many records there are.
    pub record_count: u64,
    /// Whether the chain verified when it was last checked.
    pub chain: ChainVerdict,
    /// The pending plan's approvals, and open break-glass reviews. Empty in an agent's view.
    #[serde(default)]
    pub approvals: ApprovalsView,
    /// The runbooks and their runs. Empty in an agent's view.
    #[serde(default)]
    pub runbooks: RunbooksView,
    /// The newest audit record that each agent has witnessed. Empty in an agent's view.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub witnessed: BTreeMap<NodeId, u64>,
    /// The most recent incidents, and the last failover. Empty in an agent's view.
    #[serde(default)]
    pub incidents: IncidentsView,
    /// The drill that is running, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<ActiveDrill>,
    /// The notification channels. Empty in an agent's view.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub channels: Vec<ChannelStatus>,
    /// The planes that share an etcd. Empty with the embedded store, and in an agent's view.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub planes: Vec<crate::leader::PlaneStatus>,
    /// Problems of the plane, of its etcd and of the configuration. Empty in an agent's view.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The revision that the plane runs; `None` if it has not opted in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<crate::revision::RevisionState>,
    /// For the other clusters of the same plane; it is not sent to clients.
    #[serde(skip)]
    pub for_peers: crate::link::PeerFacts,
    /// What the loss of each node, site and region would do. Empty if that cannot be assessed now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<crate::resilience::DomainLoss>,
    /// An estimate of the time that a failover would lose; `None` if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposure: Option<Span>,
    /// The policy's target for that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rpo_target: Option<Span>,
    /// The primary's node, site or region, while a fallback lets commits exist only there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confined_to: Option<String>,
    /// Why no plane can fail over: none leads, or the leader cannot write to etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_unavailable: Option<String>,
    /// The cluster's part of its most recent evacuation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evacuation: Option<crate::evacuation::EvacuationPart>,
    /// The copies of data in regions that their class forbids.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub residency_violations: Vec<crate::residency::Violation>,
    /// The preferred node, if it is a standby and has been healthy long enough for a failback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failback_ready: Option<NodeId>,
    /// Each route, once for every agent that updates it. In an agent's view each appears once, as unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<crate::route::RouteStatus>,
    /// The state of each probe. Empty in an agent's view.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probes: Vec<crate::probe::ProbeStatus>,
    /// The current or last rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<crate::rollout::Rollout>,
    /// The state of the backups; `None` if they are not configured, or there is no plane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<crate::backup::BackupStatus>,
    /// Each direction of the cluster's links.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<crate::link::LinkStatus>,
    /// The cluster that this one's poolers lead to, after a diversion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diverted_to: Option<ClusterId>,
    /// Whether the last plan took the primary to another country, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crossed_border: Option<bool>,
    /// The scheduled jobs; only the plane knows them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<crate::schedule::JobStatus>,
}

impl ClusterView {
    /// The command that rescues diverted clients, if the cluster that has them is lost.
    pub fn rescue_command(&self) -> Option<String> {
        let sent_by =
            |id: &ClusterId| self.own_links().find(|link| link.active_active && link.from == *id);
        let writes = |id: &ClusterId| sent_by(id).is_some_and(|link| link.writer.is_some());
        let lost = sent_by(self.diverted_to.as_ref()?).filter(|link| link.writer.is_none())?;
        let other = lost.third.as_ref().filter(|id| writes(id) && !writes(&self.cluster));
        let flag = other.map_or("--back".into(), |id| format!("--to {id}"));
        Some(format!("quorate link divert {flag} --no-drain"))
    }

    /// Its links, without the directions between its two peers.
    pub fn own_links(&self) -> impl Iterator<Item = &crate::link::LinkStatus> {
        self.links.iter().filter(|link| link.third.as_ref() != Some(&self.cluster))
    }

    /// Whether a point-in-time recovery is running.
    pub fn is_restoring(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.outcome.is_none() && run.body.restore.is_some())
    }

    /// Whether a major upgrade is running, and no primary has resumed yet.
    pub fn is_upgrading(&self) -> bool {
        let run = self.run.as_ref().filter(|run| run.outcome.is_none());
        run.is_some_and(|run| run.body.upgrade.is_some() && !self.has_resumed_after(&run.body))
    }

    /// Whether `plan` is an upgrade whose outage is over. Its later steps excuse no problem.
    pub fn has_resumed_after(&self, plan: &Plan) -> bool {
        let mut steps =
            self.run.iter().filter(|run| run.body.number == plan.number).flat_map(|run| &run.steps);
        plan.upgrade.is_some()
            && steps.any(|step| step.kind == StepKind::Promote && step.state == StepState::Done)
    }

    /// Sets the state and its reason.
    pub fn say(&mut self, state: ClusterState, reason: StateReason) {
        (self.state, self.why, self.reason) = (state, reason.message(), reason);
    }
    /// The highest epoch that can have been won. `None` unless a majority of the voters was seen in
    /// the last 2 s, which ensures that every other majority includes one of them.
    pub fn last_epoch(&self) -> Option<Epoch> {
        let fresh = |n: &&NodeView| n.heartbeat_age.is_some_and(|age| age < Span::secs(2));
        let votes = || self.nodes.iter().filter(fresh).filter_map(|n| n.report.as_ref());
        let set = votes().map(|r| &r.vote).max_by_key(|v| v.voters_version)?;
        let reported = votes().filter(|r| set.members.contains(&r.member)).count();
        let known =
            |r: &NodeReport| r.vote.history.iter().map(|h| h.epoch).max().max(Some(r.vote.epoch));
        (reported > set.members.len() / 2).then(|| votes().filter_map(known).max())?
    }
}

/// Explains the current state: node verdicts, the constraints that block the plane, and the
/// candidate closest to being eligible.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Explanation {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// When this explanation was made.
    pub made: WallTime,
    /// What is happening, or why nothing is.
    pub answer: Answer,
    /// The cluster's state.
    pub state: ClusterState,
    /// The reason for the state, as text.
    pub why: String,
    /// The same reason in machine-readable form.
    #[serde(default, deserialize_with = "crate::wording::or_default")]
    pub reason: StateReason,
    /// The current phase of the role change, if any.
    pub phase: PhaseView,
    /// Every node with its verdict, its reason and its votes.
    pub nodes: Vec<NodeView>,
    /// The policy's checks for a role change now.
    pub constraints: Vec<crate::plan::Check>,
    /// Every node with the results of its checks.
    pub candidates: Vec<Candidate>,
    /// The node that fails the fewest checks, when none is eligible.
    pub nearest: Option<NodeId>,
    /// The data that a failover would lose now.
    pub loss: Option<LossAssessment>,
    /// Recent decisions, including refusals.
    pub recent: Vec<ChainedRecord>,
}

impl ClusterView {
    /// Whether applications can write, through the routes if the cluster has any.
    pub fn writes(&self) -> Writes {
        self.assessment.as_ref().map_or(Writes::Unknown, |found| found.writes)
    }

    /// Whether a client that connects directly can write.
    pub fn database_writes(&self) -> Writes {
        self.assessment.as_ref().map_or(Writes::Unknown, |found| found.database_writes)
    }

    /// Whether the database accepts writes, but no application reaches it.
    pub fn is_unrouted(&self) -> bool {
        self.writes() == Writes::No && self.database_writes().is_possible()
    }
}
