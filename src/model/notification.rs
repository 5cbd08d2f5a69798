//! The events that channels receive, and the state of each channel's deliveries.

use serde::{Deserialize, Serialize};

use crate::WallTime;

/// How urgent an event is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nothing needs to be done.
    Info,
    /// An operator should look soon.
    Warning,
    /// An operator should look now.
    Critical,
}

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// The cluster's state changed.
    StateChanged,
    /// A node's health changed.
    NodeChanged,
    /// A failover, switchover or other role change began.
    FailoverStarted,
    /// A role change ended, successfully or not.
    FailoverFinished,
    /// A failover is blocked, or waits for an operator.
    ActionNeeded,
    /// An incident was opened or resolved.
    Incident,
    /// A plan needs approval.
    ApprovalWanted,
    /// Half of a request's time has passed.
    ApprovalExpiring,
    /// A runbook is paused, or reminds operators of a step.
    RunbookWaiting,
    /// The message of a runbook's `notify` step.
    RunbookMessage,
    /// An operator executed a plan without approvers.
    BreakGlass,
    /// A certificate expires soon.
    CertificateExpiry,
    /// A key or a certificate is older than the rotation period.
    KeyRotationDue,
    /// One identity's requests keep being refused.
    RepeatedRefusals,
    /// A directory is low on free space.
    LowDiskSpace,
    /// The audit log does not verify.
    AuditBroken,
    /// The downtime exceeds the error budget.
    ErrorBudgetExhausted,
    /// A data residency rule blocked a plan.
    ResidencyRefusal,
    /// A copy of the data, or its key, breaks a residency rule.
    ResidencyViolation,
    /// A probe is degraded, has failed or does not answer.
    ProbeFailing,
    /// A probe's checks are slower than its latency budget allows.
    LatencyBudgetExhausted,
    /// The database accepts writes, but failed routes keep some or all applications from it.
    WritesFailing,
    /// The last backup or the archived WAL is too old, or the repository cannot be read.
    BackupTooOld,
    /// A backup or its verification has failed.
    BackupFailed,
    /// A scheduled job was missed or interrupted, has failed, or is overdue.
    JobFailed,
    /// A link has not been streaming properly for 15 s.
    LinkUnhealthy,
    /// Both clusters of a link have changed the same row.
    LinkConflict,
    /// A standby plane cannot take over, or etcd is nearly full or cannot be compacted.
    PlaneProblem,
    /// Processes differ in a critical setting, or a certificate differs from its `certificate_dn`.
    ConfigurationDrift,
    /// The cluster would not survive a loss that its policy demands it to survive.
    ResilienceLost,
    /// A failover would lose more time than the policy's target, or an unknown time.
    RpoExceeded,
    /// A minute after a failover between regions, a route or a probe fails.
    RegionalFailoverUnhealthy,
    /// A finding that has no kind of its own, and that no change of the state has announced.
    Finding,
    /// A rollout began, advanced, was promoted or is rolled back.
    Rollout,
    /// An evacuation began, or the cluster's part of it ended.
    Evacuation,
    /// A user's request was refused.
    RequestRefused,
    /// The configuration was changed.
    ConfigurationChanged,
    /// Any other audit record. In a route, it stands for the whole audit log.
    Audit,
    /// Sent by `quorate notify test`.
    #[serde(skip_deserializing)]
    Test,
}

fn serde_name(value: impl Serialize) -> String {
    serde_json::json!(value).as_str().unwrap_or_default().to_owned()
}

impl Severity {
    /// Its name in files and payloads.
    pub fn word(self) -> String {
        serde_name(self)
    }
}

impl EventKind {
    /// Whether a pager adds it to the incident's alert, instead of raising another.
    pub fn is_part_of_incident(self) -> bool {
        use EventKind::*;
        matches!(
            self,
            StateChanged | NodeChanged | FailoverStarted | FailoverFinished | ActionNeeded
        )
    }

    /// Its name in files and payloads.
    pub fn word(self) -> String {
        serde_name(self)
    }
}

/// Whether a channel's deliveries succeed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChannelState {
    /// Nothing has been sent yet, so it is not known to work.
    #[default]
    Untested,
    /// The last delivery succeeded.
    Ok,
    /// The last delivery failed.
    Failing,
    /// The circuit breaker is open: after repeated failures, the channel is tried only rarely.
    Suspended,
}

impl ChannelState {
    /// The word for screens.
    pub fn word(self) -> String {
        serde_name(self)
    }

    /// Whether events are not getting through.
    pub fn is_down(self) -> bool {
        matches!(self, Self::Failing | Self::Suspended)
    }
}

/// An event that could not be delivered at the first attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedDelivery {
    /// When the last failed attempt ended.
    pub at: WallTime,
    /// The number of the event's audit record; 0 for a test or a heartbeat.
    pub record: u64,
    /// The event's kind.
    pub event: String,
    /// How many attempts failed.
    pub attempts: u32,
    /// Why the last one failed. It contains no secret.
    pub error: String,
    /// Whether the event was given up, because the receiver kept rejecting its contents.
    pub skipped: bool,
}

/// One channel's deliveries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelStatus {
    /// The channel's name in `notifications.yaml`, or `heartbeat`.
    pub name: String,
    /// `webhook`, `slack`, `pagerduty`, `mail`, `syslog` or `heartbeat`.
    pub kind: String,
    /// Whether deliveries succeed.
    pub state: ChannelState,
    /// The last audit record that it has dealt with.
    pub cursor: u64,
    /// How many audit records it has yet to look at. Not each is an event for it.
    pub behind: u64,
    /// How many events it has delivered.
    pub delivered: u64,
    /// When it last delivered one.
    pub last_delivery: Option<WallTime>,
    /// When a failed delivery is tried again.
    pub next_attempt: Option<WallTime>,
    /// The most recent failures, oldest first.
    pub failures: Vec<FailedDelivery>,
}

/// What is known about one lasting problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The kind of problem.
    pub kind: EventKind,
    /// A node's name, `plane` or `cluster`.
    pub subject: String,
    /// Its description; `None` if it is known to be absent.
    pub problem: Option<String>,
}
