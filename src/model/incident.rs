//! Incidents as users see them, and the requests that change them.

use serde::{Deserialize, Serialize};

use crate::approval::Authority;
use crate::loss::{FenceRung, LossAssessment};
use crate::plan::PlanKind;
use crate::state::ClusterState;
use crate::view::{Outcome, Times};
use crate::{ClusterId, Digest, NodeId, Span, WallTime};

/// What an operator asks about an incident. An `id` is `inc-N`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IncidentRequest {
    /// Open an incident that quorate has not detected.
    Declare {
        /// What is wrong.
        title: String,
    },
    /// Add a note to the timeline.
    Note {
        /// The incident's id.
        id: String,
        /// Free text.
        text: String,
    },
    /// Become the commander.
    Take {
        /// The incident's id.
        id: String,
    },
    /// Close a resolved incident with its review.
    Close {
        /// The incident's id.
        id: String,
        /// The conclusions.
        findings: Findings,
    },
}

impl IncidentRequest {
    /// A description for the audit log.
    pub fn describe(&self) -> String {
        match self {
            Self::Declare { .. } => "a new incident".into(),
            Self::Note { id, .. } => format!("a note on {id:.32}"),
            Self::Take { id } => format!("the command of {id:.32}"),
            Self::Close { id, .. } => format!("the closing of {id:.32}"),
        }
    }
}

/// The conclusions of an incident's review.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The root cause.
    pub cause: String,
    /// The effect on compliance; empty if it was not assessed.
    pub compliance_impact: String,
    /// What will be done about it.
    pub actions: Vec<FollowUp>,
}

/// One action from a review.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowUp {
    /// Who will do it.
    pub owner: String,
    /// What they will do.
    pub action: String,
}

/// The review that closed an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentReview {
    /// Who closed it.
    pub by: String,
    /// When they closed it.
    pub at: WallTime,
    /// Their conclusions.
    #[serde(flatten)]
    pub findings: Findings,
}

/// The stage of an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IncidentStatus {
    /// The cluster has not been healthy for long enough yet.
    Open,
    /// The cluster has recovered, and the review is outstanding.
    Resolved,
    /// An operator has reviewed it.
    Closed,
}

impl IncidentStatus {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Resolved => "resolved",
            Self::Closed => "closed",
        }
    }
}

/// A period in which the cluster accepted no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Outage {
    /// When it began.
    pub from: WallTime,
    /// When it ended; `None` while it lasts.
    pub until: Option<WallTime>,
}

impl Outage {
    /// Its length at `now`.
    pub fn length(self, now: WallTime) -> Span {
        self.from.until(self.until.unwrap_or(now))
    }

    /// Sorts outages, and joins those that overlap.
    pub fn merge(outages: &mut Vec<Self>) {
        outages.sort();
        outages.dedup_by(|later, earlier| {
            let overlaps = earlier.until.is_none_or(|until| later.from <= until);
            if overlaps {
                earlier.until = earlier.until.zip(later.until).map(|(a, b)| a.max(b));
            }
            overlaps
        });
    }
}

/// A plan that was executed during an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutedPlan {
    /// The plan's digest.
    pub plan: Digest,
    /// Failover, switchover, failback or resume.
    pub kind: PlanKind,
    /// The former primary; `None` if there was none.
    pub from: Option<NodeId>,
    /// The target.
    pub to: NodeId,
    /// How it ended.
    pub outcome: Outcome,
    /// The time to detect, decide and act.
    pub times: Option<Times>,
    /// How the former primary was fenced; `None` if that is unknown.
    pub fence: Option<FenceRung>,
    /// Who requested, approved and executed it; `None` if the policy ran it.
    pub authority: Option<Authority>,
}

/// The audit records that belong to an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentRecords {
    /// The number of the first record.
    pub first: u64,
    /// The number of the last record before it was resolved, or of the newest so far.
    pub last: u64,
    /// The hash of that record.
    pub last_hash: String,
    /// Later records about it: its resolution, notes and review.
    #[serde(default)]
    pub later: Vec<u64>,
}

/// A named range of a cluster's audit log, with its impact and its review.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// `inc-N`, unique in the cluster.
    pub id: String,
    /// The cluster that it concerns.
    pub cluster: ClusterId,
    /// The id of the drill that caused it; `None` for a real incident.
    pub drill: Option<String>,
    /// Why it was opened.
    pub title: String,
    /// The operator who declared it; `None` if it was opened automatically.
    pub declared_by: Option<String>,
    /// Its stage.
    pub status: IncidentStatus,
    /// The worst state of the cluster.
    pub severity: ClusterState,
    /// Whoever last took it, or else the first operator who responded.
    pub commander: Option<String>,
    /// Its audit records.
    pub records: IncidentRecords,
    /// When it was opened.
    pub opened: WallTime,
    /// When an operator first responded; `None` if none has.
    pub acknowledged: Option<WallTime>,
    /// When it was resolved; `None` while it is open.
    pub resolved: Option<WallTime>,
    /// The periods without writes, oldest first.
    pub outages: Vec<Outage>,
    /// The periods in which applications could not write, oldest first. Each lasts until a write through a
    /// route succeeds, so they include `outages`. Empty in an incident from an earlier release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub application_outages: Vec<Outage>,
    /// The periods in which only some applications could write, oldest first. They are no part of the outages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partial_outages: Vec<Outage>,
    /// An outage began while no plane was watching, so it was at least as long as recorded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outage_is_lower_bound: bool,
    /// The diverged WAL that each node had when it returned.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub diverged: Vec<(String, crate::observation::Diverged)>,
    /// The directory in which each of those nodes has saved it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub saved_wal: Vec<(String, String)>,
    /// The data loss of its role changes; `None` if there was no role change to assess.
    pub loss: Option<LossAssessment>,
    /// The plans that were executed, oldest first.
    pub plans: Vec<ExecutedPlan>,
    /// The numbers of the runbook runs that were active.
    pub runs: Vec<u64>,
    /// Its review; `None` until it is closed.
    pub review: Option<IncidentReview>,
}

impl Incident {
    /// The `N` of an id, which may be written `inc-N` or `N`.
    pub fn number_of(id: &str) -> Option<u64> {
        id.strip_prefix("inc-").unwrap_or(id).parse().ok()
    }

    /// The total time without writes at `now`.
    pub fn outage(&self, now: WallTime) -> Span {
        Span(self.outages.iter().map(|outage| outage.length(now).0).sum())
    }

    /// The periods in which applications could not write.
    pub fn outages_of_applications(&self) -> &[Outage] {
        if self.application_outages.is_empty() { &self.outages } else { &self.application_outages }
    }

    /// The applications' outages during which the database had none.
    pub fn route_outages(&self) -> impl Iterator<Item = &Outage> {
        self.application_outages.iter().filter(|whole| {
            let is_within = |one: &Outage| {
                one.from >= whole.from && whole.until.is_none_or(|end| one.from <= end)
            };
            !self.outages.iter().any(is_within)
        })
    }

    /// Their total length at `now`.
    pub fn application_outage(&self, now: WallTime) -> Span {
        Span(self.outages_of_applications().iter().map(|outage| outage.length(now).0).sum())
    }

    pub fn partial_outage(&self, now: WallTime) -> Span {
        Span(self.partial_outages.iter().map(|outage| outage.length(now).0).sum())
    }

    /// What goes before the length of its outage.
    pub fn at_least(&self) -> &'static str {
        if self.outage_is_lower_bound { "at least " } else { "" }
    }

    /// The data loss in a few words.
    pub fn loss_text(&self) -> String {
        let Some(loss) = &self.loss else { return "not assessed (no failover)".into() };
        match (loss.estimate(), &self.diverged[..]) {
            (Some(_), [(_, wal)]) => format!("unknown at first; measured {wal}"),
            (Some(estimate), _) => format!("unknown (estimated lag {estimate})"),
            (None, _) => loss.short(),
        }
    }
}

/// The most recent verified failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastFailover {
    /// When it ended.
    pub at: WallTime,
    /// The time without writes.
    pub outage: Span,
    /// The outage began while no plane was watching.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outage_is_lower_bound: bool,
    /// The id of the drill that caused it; `None` for a real failure.
    pub drill: Option<String>,
}

/// The incidents of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentsView {
    /// The most recent incidents, newest first. Only the first can be open.
    pub recent: Vec<Incident>,
    /// How many resolved incidents have no review yet.
    pub unreviewed: usize,
    /// When a failover last succeeded; `None` if none is on record.
    pub last_failover: Option<LastFailover>,
    /// The last outage that began before the plane started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unwatched: Option<Unwatched>,
}

/// An outage whose measured length is a lower bound.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unwatched {
    /// No plan is known to have ended it.
    Ongoing,
    /// This plan ended it.
    EndedBy(Digest),
}

impl IncidentsView {
    /// What goes before the downtime of an executed plan.
    pub fn at_least(&self, plan: &Digest) -> &'static str {
        match &self.unwatched {
            Some(Unwatched::EndedBy(other)) if other != plan => "",
            Some(_) => "at least ",
            None => "",
        }
    }

    /// The open incident, if there is one.
    pub fn open(&self) -> Option<&Incident> {
        self.recent.first().filter(|incident| incident.status == IncidentStatus::Open)
    }
}
