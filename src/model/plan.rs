//! Plans for role changes. The same object is displayed, approved and executed, and is identified
//! by the SHA-256 of its canonical JSON. Execution is refused if the cluster no longer matches the
//! plan.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::avoidable_loss::LossKind;
use crate::digest::digest_of;
use crate::link::{Diversion, Divert};
use crate::loss::{FenceRung, LossAssessment};
use crate::maintenance::Maintenance;
use crate::operation::Operation;
use crate::restore::{Restore, RestoreRequest};
use crate::rollout::Schedule;
use crate::share::{Conflicts, ShareChange, Shares};
use crate::upgrade::Upgrade;
use crate::wording::{CheckName, Finding, Moved, if_known};
use crate::{ClusterId, Digest, Epoch, Member, NodeId, Span, WallTime};

/// The kind of role change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanKind {
    /// A planned change while the primary is running.
    Switchover,
    /// The primary has failed.
    Failover,
    /// A switchover back to the preferred node.
    Failback,
    /// There is no primary, and the last one resumes.
    Resume,
    /// A new cluster from a backup replaces this one.
    Restore,
    /// Settings change, and the primary stays.
    Settings,
    /// The poolers are pointed at the other cluster of an active-active pair, or back.
    Diversion,
    /// The primary stops, and resumes on a later major version.
    Upgrade,
}

impl PlanKind {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            PlanKind::Switchover => "switchover",
            PlanKind::Failover => "failover",
            PlanKind::Failback => "failback",
            PlanKind::Resume => "resume",
            PlanKind::Restore => "restore",
            PlanKind::Settings => "reconfiguration",
            PlanKind::Diversion => "diversion",
            PlanKind::Upgrade => "upgrade",
        }
    }
    /// Whether the plan is the answer to an outage.
    pub fn follows_failure(self) -> bool {
        matches!(self, PlanKind::Failover | PlanKind::Resume)
    }
    /// Whether the primary is running. If it changes, the old one is stopped cleanly.
    pub fn is_planned(self) -> bool {
        matches!(self, PlanKind::Switchover | PlanKind::Failback | PlanKind::Upgrade)
            || self.keeps_primary()
    }
    /// Whether it moves the lease between servers with the same data, which a simulation can predict.
    pub fn is_role_change(self) -> bool {
        !self.keeps_primary() && !matches!(self, PlanKind::Restore | PlanKind::Upgrade)
    }
    pub fn keeps_primary(self) -> bool {
        matches!(self, PlanKind::Settings | PlanKind::Diversion)
    }
}

/// A request for a plan. Every client uses this form, and it reaches the engine unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The node to promote; `None` selects the best candidate.
    #[serde(default)]
    pub to: Option<NodeId>,
    /// Nodes to move the primary role, or their shares, away from.
    #[serde(default)]
    pub away: Vec<NodeId>,
    /// The operator's reason, for the audit log.
    #[serde(default)]
    pub reason: String,
    /// Accept unknown data loss.
    #[serde(default)]
    pub accept_unknown_loss: bool,
    /// Let the promotion clear whatever blocks the candidate's replay, as a failover always does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub free_replay: bool,
    /// Return to the preferred node.
    #[serde(default)]
    pub failback: bool,
    /// Make the last primary the primary again.
    #[serde(default)]
    pub resume: bool,
    /// Start this rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Schedule>,
    /// Restore a backup, on the node `to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreRequest>,
    /// Change settings, or restart servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Box<Maintenance>>,
    /// Divert the clients instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divert: Option<Divert>,
    /// The peer to divert them to. Required if the cluster has two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divert_to: Option<ClusterId>,
    /// Upgrade PostgreSQL to a later major version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Box<Upgrade>>,
    /// Do not wait for the target's cache to be warmed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_warming: bool,
    /// Accept these losses, which otherwise refuse a planned change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept_loss: Vec<LossKind>,
}

impl Proposal {
    pub fn operation(&self) -> Operation {
        let skips_drain = self.divert.is_some_and(|divert| divert.skips_drain);
        if self.accept_unknown_loss || self.restore.is_some() || skips_drain {
            Operation::PlanWithLoss
        } else {
            Operation::Plan
        }
    }

    /// Whether it asks for nothing but a new or resumed primary.
    pub fn is_role_change(&self) -> bool {
        self.upgrade.is_none()
            && self.divert.is_none()
            && self.maintenance.is_none()
            && self.rollout.is_none()
            && self.restore.is_none()
    }

    /// A restore, which always accepts data loss.
    pub fn restore(request: RestoreRequest, to: Option<NodeId>) -> Self {
        Self { restore: Some(request), to, accept_unknown_loss: true, ..Self::default() }
    }

    /// A description for the audit log.
    pub(crate) fn describe(&self) -> String {
        if let Some(upgrade) = &self.upgrade {
            return format!("an upgrade to PostgreSQL {}", upgrade.to);
        }
        if self.divert.is_some() {
            return "a diversion of clients".into();
        }
        if let Some(maintenance) = &self.maintenance {
            return format!("a {maintenance}");
        }
        if let Some(schedule) = &self.rollout {
            return format!("a {schedule}");
        }
        if let Some(restore) = &self.restore {
            return match restore.to_latest {
                true => "a restore to the end of the archive".into(),
                false => format!("a restore to {}", restore.to_time.rfc3339()),
            };
        }
        let mut words = match (&self.to, self.resume, self.failback) {
            (_, true, _) => "a plan to resume the former primary".to_owned(),
            (_, _, true) => "a plan to fail back".to_owned(),
            (Some(to), ..) => format!("a plan to promote {to}"),
            (None, ..) => "a plan".to_owned(),
        };
        if !self.away.is_empty() {
            let away: Vec<&str> = self.away.iter().map(NodeId::as_str).collect();
            words.push_str(&format!(" without {}", away.join(", ")));
        }
        if self.accept_unknown_loss {
            words.push_str(", accepting unknown data loss");
        }
        if self.free_replay {
            words.push_str(", unblocking replay");
        }
        words
    }

    /// As it is typed on the command line.
    pub fn command(&self) -> String {
        let mut words = "quorate plan".to_owned();
        if self.resume {
            words.push_str(" --resume");
        }
        if self.failback {
            words.push_str(" --failback");
        }
        if let Some(to) = &self.to {
            words.push_str(&format!(" --to {to}"));
        }
        for away in &self.away {
            words.push_str(&format!(" --away {away}"));
        }
        if self.accept_unknown_loss {
            words.push_str(" --accept-unknown-loss");
        }
        if self.free_replay {
            words.push_str(" --free-replay");
        }
        if self.skip_warming {
            words.push_str(" --skip-warming");
        }
        for kind in &self.accept_loss {
            words.push_str(&format!(" {}", kind.option()));
        }
        words
    }
}

/// A role change, and the cluster state that it was planned for. Immutable once created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Unique among this cluster's plans, so that two equal plans have two digests.
    pub number: u64,
    /// The cluster that it applies to.
    pub cluster: ClusterId,
    /// The kind of role change.
    pub kind: PlanKind,
    /// The epoch it was made in; a newer one makes it void.
    pub epoch: Epoch,
    /// The primary of that epoch, which is demoted; `None` if there is none.
    pub from: Option<Member>,
    /// The node that becomes primary.
    pub to: Member,
    /// When the plan was created.
    pub made: WallTime,
    /// The requester: a user's identity, or `policy NAME`.
    pub requested_by: String,
    /// The requester's reason.
    pub reason: String,
    /// The weakest fence that it accepts.
    pub least_fence: FenceRung,
    /// The expected data loss, as assessed when the plan was created.
    pub loss: LossAssessment,
    /// The data loss that it tolerates, in bytes. The candidate reassesses the loss and refuses if
    /// it is higher.
    pub max_loss_bytes: u64,
    /// Whether an operator accepted unknown data loss.
    pub accept_unknown_loss: bool,
    /// The estimated lag that it tolerates. The candidate estimates again, from the grants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_estimated_loss: Option<crate::estimate::LagLimits>,
    /// The time limit for the whole plan.
    pub budget: Span,
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// Every node with the results of its checks.
    pub candidates: Vec<Candidate>,
    /// The policy's checks for a role change, with their measured values.
    #[serde(default)]
    pub constraints: Vec<Check>,
    /// A description of the impact on clients and other systems.
    #[serde(default)]
    pub blast_radius: Vec<String>,
    /// A description of how to roll back.
    #[serde(default)]
    pub way_back: String,
    /// Data transfers under a residency exception, to be recorded with the role change.
    #[serde(default)]
    pub transfers: Vec<String>,
    /// How the shares change, where several nodes accept writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shares: Vec<ShareChange>,
    /// Units of load that no node carries afterwards; those clients are refused.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub shed: u64,
    /// How conflicting writes are resolved, and what that may lose.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflicts: Option<Conflicts>,
    /// What Redis is expected to lose, where it runs beside PostgreSQL. `loss` is PostgreSQL's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis_loss: Option<LossAssessment>,
    /// In a cluster that another tool runs, what must still hold when that tool is asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supervised: Option<crate::supervised::Preconditions>,
    /// Whether it changes the shares for a rollout or a drain, and not because of a node's health.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub directed: bool,
    /// The rollout that it starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Schedule>,
    /// What a restore recovers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// The settings that it changes, and the servers that it restarts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Box<Maintenance>>,
    /// Where the poolers are to lead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diversion: Option<Diversion>,
    /// The major upgrade that it carries out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Box<Upgrade>>,
    /// The losses that it causes, and that its requester has accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted_losses: Vec<LossKind>,
    /// Set if the new primary fetches the unlogged tables of the former one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlogged: Option<crate::unlogged::Transfer>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(units: &u64) -> bool {
    *units == 0
}

#[cfg(any(test, feature = "testing"))]
impl Plan {
    /// A minimal switchover from `from` to `to` in `epoch`, for tests.
    pub fn sample(epoch: Epoch, from: Member, to: Member) -> Self {
        Self {
            number: 1,
            cluster: "c".into(),
            kind: PlanKind::Switchover,
            epoch,
            from: Some(from),
            to,
            made: WallTime(0),
            requested_by: "policy p".into(),
            reason: String::new(),
            least_fence: FenceRung::SyncFenced,
            loss: LossAssessment::unknown(String::new()),
            max_loss_bytes: 0,
            accept_unknown_loss: false,
            budget: Span::secs(60),
            steps: vec![],
            candidates: vec![],
            constraints: vec![],
            blast_radius: vec![],
            way_back: String::new(),
            transfers: vec![],
            shares: vec![],
            shed: 0,
            conflicts: None,
            redis_loss: None,
            maintenance: None,
            supervised: None,
            directed: false,
            restore: None,
            upgrade: None,
            rollout: None,
            diversion: None,
            accepted_losses: vec![],
            unlogged: None,
            accept_estimated_loss: None,
        }
    }
}

impl Plan {
    /// Whether a loss is within its limit in bytes, or its limits for an estimate.
    pub fn tolerates(&self, loss: &LossAssessment) -> bool {
        loss.within(self.max_loss_bytes)
            || self.accept_estimated_loss.is_some_and(|limits| limits.accept(loss))
    }

    /// The request behind a diversion.
    pub fn divert(&self) -> Option<Divert> {
        let skips_drain = self.steps.iter().all(|step| step.kind != StepKind::Drain);
        Some(Divert { back: self.diversion.as_ref()?.to.is_none(), skips_drain })
    }

    /// Whether its data loss is unknown, or may turn out to be. That selects the emergency workflow.
    pub fn risks_unknown_loss(&self) -> bool {
        self.accept_unknown_loss || matches!(self.loss, LossAssessment::Unknown { .. })
    }

    /// Whether it can run for hours, so that the target for a failover's time does not apply.
    pub fn is_long(&self) -> bool {
        self.restore.is_some() || self.upgrade.is_some()
    }

    /// Whether it answers a failure, and so belongs to an incident.
    pub fn is_emergency(&self) -> bool {
        !self.kind.is_planned() || self.divert().is_some_and(|divert| divert.skips_drain)
    }

    /// Whether it replaces a failed or unhealthy primary, and so runs whatever it loses besides commits.
    pub fn is_forced(&self) -> bool {
        !self.kind.is_planned() || self.kind == PlanKind::Switchover && self.is_by_policy()
    }

    pub fn is_automatic_diversion(&self) -> bool {
        self.diversion.as_ref().is_some_and(|diversion| diversion.is_automatic)
    }

    /// The fencing that it requires, for display.
    pub fn fencing(&self) -> String {
        match self.supervised {
            Some(_) => "left to the tool that runs the cluster".into(),
            None if !self.shares.is_empty() || self.kind.keeps_primary() => "none".into(),
            None => format!("at least \"{}\"", self.least_fence.describe()),
        }
    }

    /// The expected data loss over all of the cluster's databases.
    pub fn overall_loss(&self) -> LossAssessment {
        let both = |redis| crate::database::Losses { postgres: self.loss.clone(), redis }.overall();
        self.redis_loss.clone().map_or_else(|| self.loss.clone(), both)
    }

    /// Whether an operator chose the target although its replay is blocked or far behind.
    pub fn frees_replay(&self) -> bool {
        let target = self.candidates.iter().filter(|c| c.node == self.to.node);
        self.kind.is_planned()
            && target.flat_map(|c| c.failing()).any(|c| c.name == CheckName::Replays)
    }

    /// Drops the machine-readable findings from the checks. An agent that does not know a finding
    /// would omit it and compute a different digest.
    #[must_use]
    pub fn in_words(mut self) -> Self {
        let of_nodes = self.candidates.iter_mut().flat_map(|candidate| &mut candidate.checks);
        of_nodes.chain(&mut self.constraints).for_each(|check| check.finding = None);
        self
    }
    /// Pairs a node's current check with the result recorded in this plan.
    pub fn moved(&self, node: &NodeId, now: &Check) -> Moved {
        let mut then = self.candidates.iter().filter(|c| c.node == *node).flat_map(|c| &c.checks);
        let then = then.find(|then| then.name == now.name).cloned().map(Box::new);
        Moved::Check { node: node.clone(), then, now: now.clone() }
    }
    /// SHA-256 over the canonical JSON.
    pub fn digest(&self) -> Digest {
        digest_of(self)
    }
    /// The digest, and the canonical JSON as audit evidence from which it can be recomputed.
    pub fn sealed(&self) -> (Digest, serde_json::Value) {
        // As in `digest_of`, serialisation cannot fail.
        let text = serde_json::to_string(self).unwrap_or_default();
        let digest = Digest::new(hex::encode(Sha256::digest(&text)));
        let evidence = [("plan".to_owned(), serde_json::Value::String(text))].into_iter().collect();
        (digest, serde_json::Value::Object(evidence))
    }
    /// Reads the plan back from the evidence that `sealed` produced.
    pub fn from_evidence(data: &serde_json::Value) -> Option<Self> {
        serde_json::from_str(data.get("plan")?.as_str()?).ok()
    }
    /// The shares it sets, in the epoch after the one it was made in.
    pub fn sets(&self) -> Shares {
        let of = self.shares.iter().map(|s| (s.node.clone(), s.after)).collect();
        Shares { epoch: self.epoch.next(), plan: Some(self.digest()), of }
    }
    /// The old and the new primary, joined by `arrow`. For a resume, only the node that resumes.
    pub fn nodes(&self, arrow: &str) -> String {
        if let Some(restore) = &self.restore {
            return format!("on {} to {}", self.to.node, restore.to_time.seconds());
        }
        if let Some(upgrade) = &self.upgrade {
            return format!("from PostgreSQL {} to {}", upgrade.from, upgrade.to);
        }
        if let Some(diversion) = &self.diversion {
            return format!("to {}", diversion.to.as_ref().unwrap_or(&self.cluster));
        }
        let from = self.demoted().map_or("none", NodeId::as_str);
        match self.kind {
            PlanKind::Resume | PlanKind::Settings => from.to_owned(),
            _ => format!("{from} {arrow} {}", self.to.node),
        }
    }
    /// What it does, in a few words.
    pub fn title(&self) -> String {
        let change = || format!("{} {}", self.kind.word(), self.nodes("→"));
        match (&self.rollout, &self.maintenance) {
            (Some(schedule), _) => schedule.to_string(),
            (_, Some(maintenance)) if self.kind == PlanKind::Settings => maintenance.to_string(),
            (_, Some(maintenance)) => format!("{maintenance} with {}", change()),
            _ => self.diversion.as_ref().map_or_else(change, ToString::to_string),
        }
    }
    /// The node that is demoted. The operator types its name to confirm.
    pub fn demoted(&self) -> Option<&NodeId> {
        self.from.as_ref().map(|m| &m.node)
    }
    /// The node whose name an operator is asked for: that of a repair, or else [`Plan::demoted`], which the
    /// request always carries.
    pub fn at_risk(&self) -> Option<&NodeId> {
        self.repair().map(|repair| &repair.node).or(self.demoted())
    }
    /// What [`Plan::at_risk`] is in a plan that demotes no node; `None` for any other.
    pub fn confirmed_instead(&self) -> Option<&'static str> {
        if self.repair().is_some() {
            Some("the node that is changed")
        } else if !self.kind.is_role_change() {
            Some("the primary")
        } else if self.kind == PlanKind::Resume {
            Some("the node that resumes")
        } else {
            (!self.shares.is_empty()).then_some("the node that loses traffic")
        }
    }
}

/// One step of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The kind of step.
    pub kind: StepKind,
    /// The node that performs it.
    pub node: NodeId,
    /// A description of the step.
    pub action: String,
    /// What must hold before it.
    pub precondition: String,
    /// How its completion is verified.
    pub verification: String,
    /// How it is rolled back, or why no rollback is needed.
    pub compensation: String,
    /// How long it may take.
    pub budget: Span,
}

/// The requester prefix of automatic plans. No user's name may start with it.
const POLICY: &str = "policy ";

/// The requester name for plans that this policy requests.
pub fn by_policy(policy_id: &str) -> String {
    format!("{POLICY}{policy_id}")
}

/// Whether that requester is a policy.
pub fn is_policy(requester: &str) -> bool {
    requester.starts_with(POLICY)
}

impl Plan {
    /// Whether the policy requested it, rather than an operator.
    pub fn is_by_policy(&self) -> bool {
        is_policy(&self.requested_by)
    }
}

/// Kinds of steps, in the order in which they happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    /// Check that every node can take part.
    Check,
    /// Restore a backup into a new directory, and replay WAL.
    Recover,
    /// Write new settings on every node, and reload.
    Configure,
    /// Restart a standby.
    Restart,
    /// Run a checkpoint on the primary while it serves clients, so that its shutdown is short.
    Checkpoint,
    /// Send the plan to the candidate.
    Arm,
    /// Make clients wait in their poolers.
    Pause,
    /// Give every node its new share of the traffic.
    Shift,
    /// Make the former primary unable to acknowledge writes.
    Fence,
    /// Win the epoch.
    Claim,
    /// Promote the candidate.
    Promote,
    /// Promote the Redis that runs beside PostgreSQL.
    Redis,
    /// Point the standbys at the new primary.
    Follow,
    /// Wait until a node that lost its share has replicated all the writes that it accepted.
    Drain,
    /// Check that every serving node stays within its capacity.
    Keep,
    /// Verify, with a real write.
    Verify,
    /// Wait until every route leads to the new primary.
    Route,
    /// Start the former primary anew, as a standby.
    Rejoin,
    /// Make the new settings the cluster's.
    Commit,
    /// Run `pg_upgrade`, after the fence.
    Upgrade,
    /// Wait until the voters have committed the upgrade.
    Decide,
    /// Collect the planner's statistics.
    Analyze,
    /// Make a full backup.
    Backup,
}

impl StepKind {
    /// Whether it is the long step during which the old primary still serves.
    pub fn ends_preparation(self) -> bool {
        matches!(self, Self::Checkpoint | Self::Recover)
    }
    pub fn precedes_fence(self) -> bool {
        self.ends_preparation()
            || matches!(
                self,
                Self::Check
                    | Self::Configure
                    | Self::Restart
                    | Self::Arm
                    | Self::Pause
                    | Self::Shift
            )
    }
    pub fn precedes_promotion(self) -> bool {
        self.precedes_fence()
            || matches!(self, Self::Fence | Self::Claim | Self::Upgrade | Self::Decide)
    }
    pub fn follows_promotion(self) -> bool {
        !self.precedes_promotion() && self != Self::Promote
    }
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            StepKind::Check => "check",
            StepKind::Recover => "recover",
            StepKind::Checkpoint => "checkpoint",
            StepKind::Arm => "arm",
            StepKind::Shift => "shift",
            StepKind::Fence => "fence",
            StepKind::Claim => "claim",
            StepKind::Promote => "promote",
            StepKind::Redis => "redis",
            StepKind::Follow => "follow",
            StepKind::Drain => "drain",
            StepKind::Keep => "keep",
            StepKind::Verify => "verify",
            StepKind::Pause => "pause",
            StepKind::Route => "route",
            StepKind::Configure => "configure",
            StepKind::Restart => "restart",
            StepKind::Rejoin => "rejoin",
            StepKind::Commit => "commit",
            StepKind::Upgrade => "upgrade",
            StepKind::Decide => "decide",
            StepKind::Analyze => "analyze",
            StepKind::Backup => "backup",
        }
    }
}

/// One node and the results of its checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// The node's id.
    pub node: NodeId,
    /// Whether every check passed.
    pub eligible: bool,
    /// 1 for the chosen one, and so on; 0 if not eligible.
    pub rank: u32,
    /// Each check with its measured value and limit.
    pub checks: Vec<Check>,
}

impl Candidate {
    /// The failed checks, except those that are only a consequence of another failure.
    pub fn failing(&self) -> impl Iterator<Item = &Check> {
        let all = || self.checks.iter().filter(|c| !c.passed);
        use crate::wording::CheckName::{Database, Followed, Health, Lag, LastSeen};
        let runs = !all().any(|c| matches!(c.name, LastSeen | Database));
        // These cannot be measured if the node is unreachable or its database is not running.
        all().filter(move |c| runs || !matches!(c.name, Lag | Health | Followed))
    }
}

/// Text that is usually a static string.
pub type Word = std::borrow::Cow<'static, str>;

/// A named check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// Which condition was checked.
    pub name: CheckName,
    /// Whether it passed.
    pub passed: bool,
    /// The measured value.
    pub value: Word,
    /// The limit that the value is compared with.
    pub limit: Word,
    /// Where the value comes from: `report`, `policy`, `verdicts`, …
    #[serde(default)]
    pub source: Word,
    /// The age of the measurement; `None` if the value was not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age: Option<Span>,
    /// What would change the outcome; empty when it passed.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub would_change: Word,
    /// The failure in machine-readable form. Never present in a plan ([`Plan::in_words`]).
    #[serde(default, deserialize_with = "if_known", skip_serializing_if = "Option::is_none")]
    pub finding: Option<Box<Finding>>,
}

/// A signature over a plan's digest.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Approval {
    /// The digest of the approved plan.
    pub plan: Digest,
    /// The name of the signer.
    pub by: String,
    /// The signer's reason.
    pub reason: String,
    /// Unique, so that an approval cannot be used twice.
    pub nonce: String,
    /// When the signature expires.
    pub expires: WallTime,
    /// Ed25519 over the canonical JSON of the fields above, in hex.
    pub signature: String,
}
