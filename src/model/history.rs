//! What happened in a cluster during a period, as read from its audit log.

use serde::{Deserialize, Serialize};

use crate::drill::DrillReport;
use crate::incident::{Incident, Outage};
use crate::plan::PlanKind;
use crate::topology::{Cluster, Policy};
use crate::view::Outcome;
use crate::{Digest, NodeId, Span, WallTime};

/// A plan that was executed, and who authorised it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleChange {
    /// The plan's digest.
    pub plan: Digest,
    /// Failover, switchover, failback or resume.
    pub kind: PlanKind,
    /// The former primary; `None` if there was none.
    pub from: Option<NodeId>,
    /// The target.
    pub to: NodeId,
    /// The executor's reason, or else the plan's.
    pub reason: String,
    /// A user's name, or `policy NAME`.
    pub requested_by: String,
    /// Whether an approval workflow covered the plan.
    pub approval_required: bool,
    /// The approvers whose signatures counted.
    pub approved_by: Vec<String>,
    /// When the last approval was recorded.
    pub approved_at: Option<WallTime>,
    /// The operator who confirmed it; `None` if the policy ran it.
    pub executed_by: Option<String>,
    /// Whether the executor bypassed the approvers.
    pub break_glass: bool,
    /// When it ended; `None` until then.
    pub ended: Option<WallTime>,
    /// The number of the latest audit record about it.
    pub record: u64,
    /// How it ended; `None` until then.
    pub outcome: Option<Outcome>,
    /// The time without writes; `None` if it was not measured.
    pub outage: Option<Span>,
    /// How many of its steps were completed.
    pub steps_done: usize,
    /// The verification's confidence, 0 to 100; `None` if there was no verification.
    pub confidence: Option<u64>,
    /// The policy that made the plan, if one did. The user who takes such a plan over becomes its requester.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposed_by: Option<String>,
    /// Each approver's reason.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub approval_reasons: std::collections::BTreeMap<String, String>,
    /// The requester's role, region and address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<crate::record::Origin>,
}

/// A request that the control plane refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The number of its audit record.
    pub record: u64,
    /// When it was refused.
    pub at: WallTime,
    /// Who asked for what, and why it was refused.
    pub text: String,
}

/// The newest items of a list that may be long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newest<T> {
    /// How many items there are in all.
    pub count: usize,
    /// The newest of them, newest first.
    pub items: Vec<T>,
}

impl<T> Newest<T> {
    /// The last item, unless the list is complete.
    fn cut_at(&self) -> Option<&T> {
        self.items.last().filter(|_| self.items.len() < self.count)
    }

    /// Returns whether any of `older` was new.
    fn add<K: Ord>(&mut self, older: Self, key: impl Fn(&T) -> K) -> bool {
        let known = std::collections::BTreeSet::from_iter(self.items.iter().map(&key));
        self.items.extend(older.items.into_iter().filter(|item| !known.contains(&key(item))));
        self.items.len() > known.len()
    }
}

impl History {
    /// The end of the period whose summary continues a list that was cut; `None` if none was.
    pub fn end_of_missing(&self) -> Option<WallTime> {
        let ends = [
            self.incidents.cut_at().map(|incident| incident.opened),
            self.role_changes.cut_at().and_then(|change| change.ended),
            self.drills.cut_at().map(|drill| drill.started),
        ];
        ends.into_iter().flatten().max().map(|last| WallTime(last.0 + 1))
    }

    /// Continues those lists, and returns whether any has grown.
    pub fn add_older(&mut self, older: Self) -> bool {
        self.incidents.add(older.incidents, |incident| incident.id.clone())
            | self.role_changes.add(older.role_changes, |change| change.record)
            | self.drills.add(older.drills, |drill| drill.started)
    }
}

/// Availability and recovery times during a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reliability {
    /// How much of the period the audit log covers, in milliseconds.
    pub observed_ms: u64,
    /// The time without writes, planned or not, in milliseconds.
    pub downtime_ms: u64,
    /// The part of it that incidents and failovers caused, in milliseconds.
    pub unplanned_downtime_ms: u64,
    /// The number of unplanned outages.
    pub failures: u64,
    /// How often the plane restarted. It sees no outage while it is down.
    pub plane_restarts: usize,
}

/// A summary of the audit log for one period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The start of the period, or of the audit log if that is later.
    pub from: WallTime,
    /// The end of the period, or the present if that is earlier.
    pub to: WallTime,
    /// Availability and recovery times.
    pub reliability: Reliability,
    /// The incidents that overlap the period.
    pub incidents: Newest<Incident>,
    /// The plans that ended in it.
    pub role_changes: Newest<RoleChange>,
    /// The requests that were refused.
    pub refusals: Newest<Refusal>,
    /// The drills that were started.
    pub drills: Newest<DrillReport>,
    /// How many runbook runs were started.
    pub runbook_runs: usize,
    /// How many runs reached their end.
    #[serde(default)]
    pub runbooks_completed: usize,
    /// How many backups were restored as a test, with success.
    #[serde(default)]
    pub backups_verified: usize,
    /// When and why operators accepted that records were lost, at any time. The lost records may be
    /// of any period.
    #[serde(default)]
    pub accepted_losses: Vec<(WallTime, String)>,
    /// The occurrences of scheduled jobs that ended, newest first: at most 100 of each job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<crate::schedule::JobRun>,
    /// What an auditor asks first; `None` from a plane before 0.16.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overview: Option<Box<Overview>>,
}

/// Every change of a period, and the last tests of any period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    pub changes: Newest<Change>,
    /// When the last drill began, and whether it was passed.
    pub last_drill: Option<(WallTime, bool)>,
    /// When the last restore test ended, and whether it passed.
    pub last_restore_test: Option<(WallTime, bool)>,
    /// How long that test took to recover the data, if it passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_ms: Option<u64>,
    /// The availability of the configured error budget, in millionths.
    pub objective_ppm: Option<u32>,
}

/// A plan, or an operator's change without one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The number of its last audit record.
    pub record: u64,
    pub at: WallTime,
    pub what: String,
    pub by: String,
    pub approved_by: Vec<String>,
    pub is_break_glass: bool,
    pub is_done: bool,
    /// A few words.
    pub result: String,
    /// The plan, the reasons and who executed it.
    pub detail: String,
}

impl Reliability {
    /// `None` if no time is covered.
    #[expect(clippy::cast_precision_loss, reason = "milliseconds")]
    pub fn share_down(self) -> Option<f64> {
        (self.observed_ms > 0).then(|| self.downtime_ms as f64 / self.observed_ms as f64)
    }

    /// The mean length of an unplanned outage.
    pub fn mttr_ms(self) -> Option<u64> {
        self.unplanned_downtime_ms.checked_div(self.failures)
    }
}

impl History {
    /// How many partial outages the period had, and their length in milliseconds.
    pub fn partial_outages(&self) -> (usize, u64) {
        self.total(self.incidents.items.iter().flat_map(|incident| &incident.partial_outages))
    }

    /// The same for the outages in which the database could write, but no route led to it.
    pub fn route_outages(&self) -> (usize, u64) {
        self.total(self.incidents.items.iter().flat_map(Incident::route_outages))
    }

    fn total<'a>(&self, all: impl Iterator<Item = &'a Outage>) -> (usize, u64) {
        let lengths = all.map(|one| {
            one.from.max(self.from).until(one.until.unwrap_or(self.to).min(self.to)).as_millis()
        });
        lengths
            .filter(|length| *length > 0)
            .fold((0, 0), |(count, total), length| (count + 1, total + length))
    }
}

/// An identity in the plane's allowlist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleHolder {
    /// The name in its certificate.
    pub name: String,
    /// Its roles.
    pub roles: Vec<String>,
    /// The permissions that those roles grant.
    pub permissions: Vec<String>,
    /// Its public approval key in hex; `None` if it cannot sign.
    pub approval_key: Option<String>,
}

/// An approval workflow of `rbac.yaml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkflowSummary {
    /// `manual_failover`, `emergency_override` or `policy_change`.
    pub name: String,
    /// How many approvers a plan needs.
    pub required_approvers: usize,
    /// The roles that may approve.
    pub allowed_roles: Vec<String>,
    /// How long a request lasts, in seconds.
    pub timeout_sec: u64,
}

/// The configuration that the control plane is running with. It holds no secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Configuration {
    /// The declared topology.
    pub cluster: Cluster,
    /// The failover policy.
    pub policy: Policy,
    /// Every identity that may connect.
    pub identities: Vec<RoleHolder>,
    /// The approval workflows.
    pub workflows: Vec<WorkflowSummary>,
    /// The roles that may use break-glass.
    pub break_glass_roles: Vec<String>,
    /// Where the data is now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flows: Vec<crate::residency::Flow>,
    /// The ages of the keys and certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<crate::keys::KeyAge>,
}
