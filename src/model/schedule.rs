//! Scheduled jobs: what they do, when they are due, and how their runs ended.

use std::collections::BTreeMap;

use chrono::TimeZone as _;
use serde::{Deserialize, Serialize};

use crate::backup::BackupTask;
use crate::{Span, WallTime};

/// What a job does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// A backup, or a restore test.
    Backup(BackupTask),
    DriftCheck,
    KeyRotation,
    /// A comparison of the tables of every link.
    LinkVerify,
    /// A runbook's id, and its parameters.
    Runbook(String, BTreeMap<String, String>),
}

impl Work {
    pub fn word(&self) -> &'static str {
        match self {
            Self::Backup(BackupTask::Verify) => "restore_test",
            Self::Backup(_) => "backup",
            Self::DriftCheck => "drift_check",
            Self::KeyRotation => "key_rotation",
            Self::LinkVerify => "link_verify",
            Self::Runbook(..) => "runbook",
        }
    }
}

/// When a job is due.
#[derive(Clone, Debug)]
pub struct Timetable {
    pub cron: croner::Cron,
    pub zone: chrono_tz::Tz,
    /// How much later than the expression says this cluster's turn is.
    pub delay: Span,
}

impl Timetable {
    fn local(&self, time: WallTime) -> Option<chrono::DateTime<chrono_tz::Tz>> {
        self.zone
            .timestamp_opt(
                time.0.saturating_sub_unsigned(self.delay.as_millis()).div_euclid(1_000),
                0,
            )
            .single()
    }

    /// The first occurrence after `time`.
    pub fn after(&self, time: WallTime) -> Option<WallTime> {
        let next = self.cron.find_next_occurrence(&self.local(time)?, false).ok()?;
        Some(WallTime(next.timestamp_millis()) + self.delay)
    }

    /// The last occurrence up to `time`.
    pub fn latest(&self, time: WallTime) -> Option<WallTime> {
        let last = self.cron.find_previous_occurrence(&self.local(time)?, true).ok()?;
        Some(WallTime(last.timestamp_millis()) + self.delay)
    }
}

impl std::fmt::Display for Timetable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.cron.as_str(), self.zone)?;
        if self.delay > Span::ZERO { write!(f, " + {}", self.delay) } else { Ok(()) }
    }
}

/// One entry of `schedules.yaml`.
#[derive(Clone, Debug)]
pub struct Job {
    pub name: String,
    /// Its line and column.
    pub place: Option<(u64, u64)>,
    pub work: Work,
    /// `None` if it runs only on request.
    pub timetable: Option<Timetable>,
    pub start_within: Span,
    pub finish_within: Span,
    pub rto: Option<Span>,
    pub rpo: Option<Span>,
}

/// The state of a job, or of one occurrence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// It is due, and cannot start yet.
    Postponed,
    Running,
    Succeeded,
    Failed,
    Missed,
    /// It started, and its result is unknown.
    Interrupted,
    /// It has been postponed or running for too long.
    Overdue,
}

impl JobState {
    pub fn word(self) -> &'static str {
        match self {
            Self::Postponed => "postponed",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Missed => "missed",
            Self::Interrupted => "interrupted",
            Self::Overdue => "overdue",
        }
    }

    pub fn is_bad(self) -> bool {
        matches!(self, Self::Failed | Self::Missed | Self::Interrupted | Self::Overdue)
    }
}

/// A measured recovery, with the targets that applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    pub time_ms: u64,
    pub time_target_ms: u64,
    pub loss: String,
    pub loss_target: String,
    /// `None` if the time was met, and the loss is unknown.
    pub met: Option<bool>,
}

impl std::fmt::Display for Recovery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [time, target] = [self.time_ms, self.time_target_ms].map(Span::millis);
        write!(
            f,
            "recovery time {time} (target {target}), data loss {} (target {})",
            self.loss, self.loss_target
        )
    }
}

/// One occurrence of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRun {
    pub job: String,
    pub kind: String,
    pub due: WallTime,
    pub started: Option<WallTime>,
    pub ended: Option<WallTime>,
    pub state: JobState,
    pub details: String,
    /// Whether it tests a recovery: a restore test, or a runbook with a role change.
    pub is_test: bool,
    /// One for a restore test, and one for each role change of a runbook.
    pub recoveries: Vec<Recovery>,
}

impl JobRun {
    /// The measurements and the details, as one line.
    pub fn summary(&self) -> String {
        let parts = self.recoveries.iter().map(ToString::to_string);
        crate::wording::joined([self.details.clone()].into_iter().chain(parts), "; ")
    }
}

/// A job as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStatus {
    pub name: String,
    pub kind: String,
    pub is_test: bool,
    /// `None` if it runs only on request.
    pub schedule: Option<String>,
    pub next: Option<WallTime>,
    /// The occurrence that is running or postponed.
    pub current: Option<JobRun>,
    /// The last one that ended.
    pub last: Option<JobRun>,
}

impl JobStatus {
    /// The occurrence that needs attention. A failure counts until a later run has ended.
    pub fn problem(&self) -> Option<&JobRun> {
        let mut runs = self.current.iter().chain(&self.last);
        runs.find(|run| run.state.is_bad() && self.schedule.is_some())
    }
}
