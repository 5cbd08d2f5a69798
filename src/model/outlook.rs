//! What happens next, and what would happen if the primary failed. These are plain values;
//! `presentation` turns them into text.

use serde::{Deserialize, Serialize};

use crate::loss::LossAssessment;
use crate::plan::{Candidate, Check, StepKind};
use crate::share::Pattern;
use crate::state::{Phase, Verdict};
use crate::{Digest, NodeId, Span, WallTime};

/// The cluster's expected behaviour, now and after a failure.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outlook {
    /// What happens next automatically, when, and how to stop it.
    pub next: Next,
    /// What would happen if the primary died now.
    pub if_primary_died: IfDied,
    /// Whether the previous pending plan expired or was replaced, and why; empty if there is
    /// nothing to report.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub plan_news: String,
    /// The current candidates and their checks.
    pub candidates: Vec<Candidate>,
    /// Too few observers remain for this to resolve automatically, although no operator has been
    /// asked yet.
    #[serde(default)]
    pub stuck: bool,
    /// What is happening, or why nothing is.
    #[serde(default)]
    pub answer: Answer,
    /// The policy's checks for a role change now.
    #[serde(default)]
    pub constraints: Vec<Check>,
    /// The simulated result of the primary failing now; `None` if not simulated yet.
    #[serde(default)]
    pub forecast: Option<ForecastView>,
    /// The downtime that was simulated before the primary failed, as an estimate for the failover.
    /// `None` while the primary serves, or if there was no simulation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreseen: Option<Span>,
    /// The simulated result of the pending plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsed: Option<Rehearsed>,
}

/// What happens next without an operator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Next {
    /// The cluster has never had a primary.
    #[default]
    FirstPrimary,
    /// Nothing, as long as the state does not change.
    Nothing,
    /// The plane is deciding whether to start a role change.
    Judged {
        /// Whether the policy lets it start automatically.
        by_itself: bool,
    },
    /// Nothing: too few voters are reachable to declare the primary failed.
    Stuck {
        /// The suspected primary.
        primary: NodeId,
        /// The reachable voters.
        count: Count,
    },
    /// The observers decide whether the primary has failed.
    Suspected {
        /// Whether a failover would follow automatically.
        by_itself: bool,
    },
    /// A plan is made for the best candidate.
    Decided,
    /// A plan is waiting for an operator.
    Waits {
        /// Whether an automatic failover would still start if the primary failed.
        by_itself: bool,
        /// Time until the plan expires.
        left: Option<Span>,
    },
    /// Nothing, while a plan other than a failover is pending.
    Pending {
        /// Time until the plan expires.
        left: Span,
    },
    /// An operator has to decide.
    #[serde(rename = "person")]
    Operator {
        /// Time until the plane makes a new plan anyway; `None` if it does not.
        retry: Option<Span>,
    },
    /// The plane periodically retries planning a role change.
    Sought {
        /// The retry interval.
        every: Span,
        /// Time until the next attempt.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        left: Option<Span>,
        /// Why no plan can be made.
        why: String,
    },
    /// The phase returns to steady.
    Stabilises,
    /// A new plan is made if the primary is still failed.
    Afresh,
    /// The running plan continues, even without the plane.
    Runs,
    /// The plane is unreachable, so there is no failover.
    NoPlane {
        /// Whether there is a primary.
        held: bool,
    },
    /// Free text, in a view that an earlier release saved.
    #[serde(untagged)]
    Text(String),
}

/// Reachable voters, compared with the total and the quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// Voters that are reachable.
    pub reachable: usize,
    /// Total number of voters.
    pub voters: usize,
    /// Voters needed for a quorum.
    pub needed: usize,
}

/// What would happen if the primary died now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum IfDied {
    /// The predicted outcome.
    Judged(Box<Death>),
    /// Free text, in a view that an earlier release saved.
    Text(String),
    /// The view contains no prediction.
    #[default]
    NotReported,
}

/// The predicted outcome of a primary's failure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Death {
    /// The primary whose failure is assessed.
    pub node: NodeId,
    /// Whether it has already failed.
    pub failed: bool,
    /// Whether a standby would be promoted, or what would prevent it.
    pub then: Then,
    /// Set if losing its whole host would leave too few voters to promote a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fatal_host: Option<Count>,
    /// What the loss of its whole host would do: its row of `quorate resilience`. `None` if it has failed, or
    /// that cannot be assessed now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<crate::resilience::DomainLoss>,
}

/// What follows the failure of a primary.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Then {
    /// The plane is unreachable, so no standby is promoted.
    NoPlane {
        /// Whether the primary's agent resumes it automatically when it can.
        takes_back: bool,
    },
    /// Other nodes take over its share of the traffic.
    Shared {
        /// The nodes whose share increases.
        gains: Vec<Gain>,
        /// Units of load that no node has capacity for.
        shed: u64,
    },
    /// Too few voters are reachable.
    NoQuorum {
        /// The reachable voters.
        count: Count,
    },
    /// No standby is eligible.
    NobodyEligible {
        /// Each candidate, with the names of the checks that it fails.
        failing: Vec<(NodeId, Vec<String>)>,
    },
    /// The policy blocks the failover.
    HeldBack {
        /// The check that fails.
        check: Box<Check>,
    },
    /// The data loss would exceed the policy's limit.
    TooMuch {
        /// The data-loss assessment.
        loss: LossAssessment,
        /// The policy's limit, in bytes.
        limit: u64,
    },
    /// A standby is promoted.
    Promotes {
        /// The standby that would become primary.
        to: NodeId,
        /// Whether an operator has to approve first.
        asks: bool,
        /// What blocks the promotion and has to be cleared first; may be empty.
        held_up: String,
        /// Failed checks that do not justify an outage; may be empty.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        despite: String,
        /// The delayed standbys that its commits would wait for; empty if there are none.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        waits_for: String,
        /// What would be lost.
        loss: LossAssessment,
        /// Replication slots that the standby lacks. Their consumers would have to start over.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        slots: Vec<String>,
        /// The last downtime measured in this cluster.
        measured: Option<Span>,
        /// The longest that lease grants to the primary can last after its host is lost.
        bound: Span,
    },
}

/// An increase in one node's share of the traffic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gain {
    /// The node that takes more traffic.
    pub node: NodeId,
    /// The node's share before the increase, in capacity units.
    pub before: u64,
    /// The node's share after the increase, in capacity units.
    pub after: u64,
    /// Whether the node has to be promoted first.
    pub promoted: bool,
}

/// What is happening, or why nothing is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The view contains no explanation.
    #[default]
    #[serde(rename = "not_said")]
    NotReported,
    /// The cluster has never had a primary.
    NeverHeld,
    /// A plan is running.
    Runs {
        /// The plan's digest.
        plan: Digest,
        /// The current step, its node and its progress; `None` when all steps are done.
        step: Option<(StepKind, NodeId, String)>,
    },
    /// A plan is waiting for an operator.
    Waits {
        /// The plan's digest.
        plan: Digest,
        /// A description of the role change.
        what: String,
    },
    /// Too few voters are reachable for any node to be primary.
    NobodyMay {
        /// The last primary.
        last: NodeId,
        /// The reachable voters.
        count: Count,
        /// Whether the last primary is reachable and will resume automatically.
        #[serde(default)]
        waits: bool,
    },
    /// The primary has failed, and failover is blocked.
    Refused {
        /// The failed primary.
        primary: NodeId,
        /// Why failover is blocked.
        why: String,
    },
    /// The primary has failed.
    Failed {
        /// The failed primary.
        primary: NodeId,
        /// The evidence of the failure.
        why: String,
    },
    /// The primary is suspected of having failed.
    Suspect {
        /// The suspected primary.
        primary: NodeId,
        /// The reason for the suspicion.
        why: String,
    },
    /// The primary has not reported yet.
    #[serde(rename = "not_heard")]
    NotSeen {
        /// The expected primary.
        primary: NodeId,
    },
    /// Several nodes accept writes, and no change is in progress.
    Shared {
        /// The cluster's write pattern.
        pattern: Pattern,
        /// The reason for the cluster's state.
        why: String,
    },
    /// No role change is in progress, but the cluster is not healthy.
    NotWell {
        /// The current primary.
        primary: NodeId,
        /// The reason for the cluster's state.
        why: String,
        /// The number of standbys that could be promoted.
        ready: usize,
    },
    /// There is a primary, and no role change is needed.
    Well {
        /// The current primary.
        primary: NodeId,
        /// Its health verdict.
        verdict: Verdict,
        /// The number of standbys that could be promoted.
        ready: usize,
    },
    /// The cluster is in a transient phase.
    Passes {
        /// The current phase.
        phase: Phase,
        /// The most recent refusal; empty if there was none.
        why: String,
    },
    /// Free text, in a view that an earlier release saved.
    #[serde(untagged)]
    Text(String),
}

/// The results of many simulated runs of a plan, each starting at its confirmation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rehearsed {
    /// The plan's digest.
    pub plan: Digest,
    /// When the simulated state was captured.
    pub made: WallTime,
    /// How many runs.
    pub runs: u64,
    /// Median downtime of the runs that ended with a writable primary.
    pub outage_p50: Span,
    /// The longest downtime among them.
    pub outage_max: Span,
    /// Runs that ended without a writable primary.
    pub read_only: u64,
    /// Runs that ended on the old primary.
    pub stayed: u64,
}

impl Rehearsed {
    /// The result in one sentence.
    pub fn summary(&self) -> String {
        let Self { runs, outage_p50, outage_max, read_only, stayed, .. } = self;
        let mut parts = vec![];
        if *read_only > 0 {
            parts.push(format!("{read_only} end without a writable primary"));
        }
        if *stayed > 0 {
            parts.push(format!("{stayed} end on the old primary"));
        }
        if read_only < runs {
            parts.push(format!("downtime about {outage_p50}, at most {outage_max}"));
        }
        format!("{runs} runs: {}", parts.join(", "))
    }
}

/// The results of many simulated failures of the primary, starting from the current state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ForecastView {
    /// When it was made.
    pub made: WallTime,
    /// How many runs.
    pub runs: u64,
    /// The median downtime over all runs.
    pub outage_p50: Span,
    /// 95th percentile of the downtime.
    pub outage_p95: Span,
    /// 99th percentile of the downtime.
    #[serde(default)]
    pub outage_p99: Span,
    /// The longest downtime.
    pub outage_max: Span,
    /// A histogram: runs per equal-width bucket, from the shortest downtime to the longest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spread: Vec<u64>,
    /// Median downtime if the primary's whole host is lost.
    pub host_p50: Span,
    /// 95th percentile of the downtime if the host is lost.
    pub host_p95: Span,
    /// 99th percentile of the downtime if the host is lost.
    #[serde(default)]
    pub host_p99: Span,
    /// Runs in which acknowledged writes were lost.
    pub losing: u64,
    /// The most acknowledged writes that were lost in one of them.
    #[serde(default)]
    pub lost_max: u64,
    /// Runs that ended read-only.
    pub read_only: u64,
    /// Runs that ended read-only if the host is lost.
    #[serde(default)]
    pub host_read_only: u64,
    /// The seed of the worst run.
    #[serde(default)]
    pub worst_seed: u64,
}
