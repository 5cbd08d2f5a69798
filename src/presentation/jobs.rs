//! Scheduled jobs as text, for the console, the command line and the report.

use quorate_model::WallTime;
use quorate_model::schedule::{JobRun, JobState, JobStatus};

use crate::applications::Row;
use crate::text::Ink;

pub const COLUMNS: [&str; 5] = ["JOB", "KIND", "LAST RESULT", "ENDED (UTC)", "NEXT (UTC)"];
pub const NONE: &str =
    "No job is scheduled. Put schedules.yaml beside plane.yaml (docs/operate/schedules.md).";

pub fn ink(run: Option<&JobRun>) -> Ink {
    match run.map(|run| run.state) {
        None => Ink::Muted,
        Some(JobState::Succeeded) => Ink::Good,
        Some(JobState::Running) => Ink::Text,
        Some(JobState::Postponed) => Ink::Warn,
        Some(_) => Ink::Bad,
    }
}

pub fn cells(job: &JobStatus) -> [String; 5] {
    let minute = |time: WallTime| format!("{:.16}", time.seconds());
    let last = job.last.as_ref();
    let next = job.current.as_ref().map(|run| run.state.word().into()).or(job.next.map(minute));
    [
        job.name.clone(),
        job.kind.replace('_', " "),
        last.map_or("not run yet", |run| run.state.word()).into(),
        last.and_then(|run| run.ended).map_or("-".into(), minute),
        next.unwrap_or(if job.schedule.is_some() { "unknown" } else { "on request" }.into()),
    ]
}

/// The current and last occurrences of all jobs, those that need attention first.
pub fn runs(jobs: &[JobStatus]) -> Vec<&JobRun> {
    let mut all = Vec::from_iter(jobs.iter().flat_map(|job| job.current.iter().chain(&job.last)));
    all.sort_by_key(|run| (!run.state.is_bad(), run.ended.is_some()));
    all
}

/// A row for the Cluster screen and `quorate status`, if the job needs attention.
pub(super) fn problem(job: &JobStatus) -> Option<Row> {
    let run = job.problem()?;
    Some(Row {
        what: "job",
        name: job.name.clone(),
        state: run.state.word(),
        ink: Ink::Bad,
        details: run.summary(),
    })
}
