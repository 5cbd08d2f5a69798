//! The scheduled restore tests and switchovers, for the report.

use quorate_model::Span;
use quorate_model::history::History;
use quorate_model::schedule::{JobRun, JobStatus};
use quorate_model::wording::joined;

pub const COLUMNS: [&str; 5] = ["Recovery test", "Due", "Result", "Recovery time", "Data loss"];

/// The tests that are under way or overdue now, and then those of the period, newest first.
pub(super) fn all(history: &History, jobs: &[JobStatus]) -> Vec<JobRun> {
    let current = jobs.iter().filter_map(|job| job.current.as_ref());
    current.chain(&history.jobs).filter(|run| run.is_test).cloned().collect()
}

pub fn row(run: &JobRun) -> [String; 5] {
    let times = run.recoveries.iter().map(|one| {
        format!("{} (target {})", Span::millis(one.time_ms), Span::millis(one.time_target_ms))
    });
    let losses =
        run.recoveries.iter().map(|one| format!("{} (target {})", one.loss, one.loss_target));
    let [times, losses] = [joined(times, "; "), joined(losses, "; ")]
        .map(|text| if text.is_empty() { "not measured".into() } else { text });
    let result =
        if run.state.is_bad() { run.state.word().to_uppercase() } else { run.state.word().into() };
    [run.job.clone(), run.due.seconds(), result, times, losses]
}

/// Each test's result: that it is overdue or failing now, or else its last one in the period.
pub(super) fn results(tests: &[JobRun], jobs: &[JobStatus]) -> Vec<(Option<bool>, String)> {
    let names = jobs
        .iter()
        .filter(|job| job.is_test)
        .map(|job| &job.name)
        .chain(tests.iter().map(|run| &run.job));
    let result = |name: &String| {
        let problem = jobs.iter().find(|job| job.name == *name).and_then(JobStatus::problem);
        match problem.or(tests.iter().find(|run| run.job == *name && run.ended.is_some())) {
            None => (None, format!("{name} has no result in this period")),
            Some(run) if run.state.is_bad() => {
                (Some(false), format!("{name} {}", run.state.word()))
            }
            Some(run) if run.recoveries.iter().map(|one| one.met).min() == Some(Some(true)) => {
                (Some(true), format!("{name} met its targets"))
            }
            Some(_) => (None, format!("{name} ran, but did not measure both targets")),
        }
    };
    std::collections::BTreeSet::from_iter(names).into_iter().map(result).collect()
}

/// Whether each scheduled runbook with a role change keeps its schedule.
pub(super) fn drills(jobs: &[JobStatus]) -> impl Iterator<Item = (Option<bool>, String)> {
    jobs.iter().filter(|job| job.is_test && job.kind == "runbook").map(|job| match job.problem() {
        Some(run) => (Some(false), format!("{} {}", job.name, run.state.word())),
        None => (
            Some(true),
            format!("{} is scheduled for {}", job.name, job.schedule.clone().unwrap_or_default()),
        ),
    })
}
