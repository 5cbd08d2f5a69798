//! The scheduler. It starts each job when it is due; `work` carries the jobs out and follows them.
//!
//! A job's next time is stored in the same batch as the record of its start, and nothing is sent
//! before that batch is durable. An occurrence therefore starts at most once, whichever plane leads.
//! The scheduler has no identity and no key, so it can neither request nor execute a plan.

mod work;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_engine::Decision;
use quorate_messages::CallReply;
use quorate_model::schedule::{Job, JobRun, JobState, JobStatus, Timetable};
use quorate_model::text::{shortened, visible};
use quorate_model::{NotDone, Span, Timestamp, WallTime, rules};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Controller, Transaction};
use work::Running;

/// The kind of the audit records, and the name of the store's document.
pub(super) const KIND: &str = "schedule";
const PLANE: &str = "plane";

/// What is stored about one job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Entry {
    kind: String,
    /// The timetable that `due` follows from.
    schedule: Option<String>,
    /// No occurrence up to this time may start any more.
    handled: WallTime,
    due: Option<WallTime>,
    /// The occurrence at `due`, if it could not start.
    waiting: Option<JobRun>,
    /// An incident or a hold has postponed it, so it may start until the next one is due.
    is_postponed: bool,
    running: Option<Running>,
    last: Option<JobRun>,
}

pub(super) type Entries = BTreeMap<String, Entry>;

impl Entry {
    fn advance(&mut self, job: &Job, past: WallTime) {
        self.handled = self.handled.max(past);
        self.due = job.timetable.as_ref().and_then(|timetable| timetable.after(self.handled));
        (self.waiting, self.is_postponed) = (None, false);
    }
}

#[derive(Clone, Debug)]
pub(super) struct Schedule {
    pub(super) jobs: Arc<[Job]>,
    pub(super) entries: Entries,
}

impl Schedule {
    pub(super) fn job(&self, name: &str) -> Result<&Job, NotDone> {
        let unknown = || {
            NotDone::new(KIND, format!("there is no job {name:.64?}; see `quorate schedule list`"))
        };
        self.jobs.iter().find(|job| job.name == name).ok_or_else(unknown)
    }

    fn entry(&mut self, name: &str) -> &mut Entry {
        self.entries.entry(name.into()).or_default()
    }
}

impl Controller {
    /// Follows the running jobs, and starts those that are due. Called on a timer.
    pub fn tend_jobs(&mut self, now: Timestamp, wall: WallTime) -> Decision {
        let mut transaction = Transaction::new(now, wall);
        self.adopt_jobs(&mut transaction);
        self.follow_jobs(&mut transaction);
        for job in Arc::clone(&self.schedule.jobs).iter() {
            let due = self.schedule.entry(&job.name).due.filter(|due| *due <= wall);
            if let Some((due, timetable)) = due.zip(job.timetable.as_ref()) {
                self.start_when_possible(&mut transaction, job, timetable, due);
            }
        }
        transaction.decision
    }

    /// Takes over a changed file. A new timetable begins now, and makes up for nothing.
    fn adopt_jobs(&mut self, transaction: &mut Transaction) {
        let (Schedule { jobs, entries }, wall, mut notes) =
            (&mut self.schedule, transaction.wall, vec![]);
        entries.retain(|name, entry| {
            let is_kept = jobs.iter().any(|job| job.name == *name && job.work.word() == entry.kind);
            notes.extend((!is_kept).then(|| format!("job {name} was removed")));
            is_kept
        });
        for job in jobs.iter() {
            let entry = entries
                .entry(job.name.clone())
                .or_insert_with(|| Entry { kind: job.work.word().into(), ..Entry::default() });
            // A clock that was far ahead must not stop the job until that time comes.
            if wall.until(entry.handled) > Span::secs(86_400) {
                (entry.handled, entry.schedule) = (wall, None);
            }
            let schedule = job.timetable.as_ref().map(ToString::to_string);
            if schedule != entry.schedule {
                notes.extend(
                    schedule
                        .iter()
                        .map(|schedule| format!("job {} is scheduled for {schedule}", job.name)),
                );
                entry.schedule = schedule;
                entry.advance(job, wall);
            }
        }
        for text in notes {
            self.record(transaction, (rules::JOB, KIND), PLANE, text, Value::Null);
        }
    }

    fn start_when_possible(
        &mut self,
        transaction: &mut Transaction,
        job: &Job,
        timetable: &Timetable,
        due: WallTime,
    ) {
        let wall = transaction.wall;
        let before = self.schedule.entry(&job.name).clone();
        let latest = timetable.latest(wall).unwrap_or(due);
        let is_late = due.until(wall) > job.start_within;
        if latest > due || is_late && !before.is_postponed {
            // The latest occurrence gets its own chance.
            let last = timetable.latest(WallTime(latest.0 - 1)).unwrap_or(due).max(due);
            let why =
                before.waiting.map_or("no plane was able to start it".into(), |run| run.details);
            let more = if last > due { format!(" to {}", last.seconds()) } else { String::new() };
            let details = format!("due {}{more}, but {why}", due.seconds());
            self.schedule.entry(&job.name).advance(job, last);
            return self.end_job(transaction, self.occurrence(job, due, JobState::Missed, details));
        }
        let postponed = self.postponement(job);
        let Err(why) = postponed
            .clone()
            .map_or_else(|| self.start_job(transaction, PLANE, job, due).map(drop), Err)
        else {
            return;
        };
        let run = self.occurrence(
            job,
            due,
            if is_late { JobState::Overdue } else { JobState::Postponed },
            why,
        );
        let is_postponed = before.is_postponed || postponed.is_some();
        if (before.waiting.map(|run| run.state), before.is_postponed)
            != (Some(run.state), is_postponed)
        {
            self.record_job(transaction, PLANE, &run);
        }
        let entry = self.schedule.entry(&job.name);
        (entry.waiting, entry.is_postponed) = (Some(run), is_postponed);
    }

    /// Starts a job for an operator, even during an incident or a hold.
    pub(super) fn run_job(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        name: &str,
    ) -> Result<CallReply, NotDone> {
        self.adopt_jobs(transaction);
        let job = self.schedule.job(name)?.clone();
        let started = self.start_job(transaction, who, &job, transaction.wall);
        started.map(|run| CallReply::JobStarted(run.into())).map_err(|why| NotDone::new(KIND, why))
    }

    fn start_job(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        job: &Job,
        due: WallTime,
    ) -> Result<JobRun, String> {
        if self.schedule.entry(&job.name).running.is_some() {
            return Err("its previous run has not ended".into());
        }
        let (task, details) = self.begin_work(transaction, who, job)?;
        let run = JobRun {
            started: Some(transaction.wall),
            ..self.occurrence(job, due, JobState::Running, details)
        };
        self.record_job(transaction, who, &run);
        let entry = self.schedule.entry(&job.name);
        entry.advance(job, due);
        entry.running = Some(Running { run: run.clone(), task });
        Ok(run)
    }

    fn occurrence(&self, job: &Job, due: WallTime, state: JobState, details: String) -> JobRun {
        let is_test = self.tests_recovery(job);
        let kind = job.work.word().into();
        JobRun {
            job: job.name.clone(),
            kind,
            due,
            started: None,
            ended: None,
            state,
            details,
            is_test,
            recoveries: vec![],
        }
    }

    fn end_job(&mut self, transaction: &mut Transaction, run: JobRun) {
        let run =
            JobRun { ended: Some(transaction.wall), details: shortened(&run.details, 600), ..run };
        self.record_job(transaction, PLANE, &run);
        self.schedule.entry(&run.job).last = Some(run.clone());
    }

    fn record_job(&self, transaction: &mut Transaction, who: &str, run: &JobRun) {
        let rule = if run.state.is_bad() { rules::JOB_FAILED } else { rules::JOB };
        let word = if run.state == JobState::Running { "started" } else { run.state.word() };
        let text = visible(&format!("job {} {word}: {}", run.job, run.summary())).into_owned();
        self.record(transaction, (rule, KIND), who, text, json!({ "job": run }));
    }

    pub(super) fn job_statuses(&self) -> Vec<JobStatus> {
        let status = |job: &Job| {
            let entry = self.schedule.entries.get(&job.name).cloned().unwrap_or_default();
            JobStatus {
                name: job.name.clone(),
                kind: job.work.word().into(),
                is_test: self.tests_recovery(job),
                schedule: job.timetable.as_ref().map(ToString::to_string),
                next: entry.due,
                current: entry.running.map(|running| running.run).or(entry.waiting),
                last: entry.last,
            }
        };
        self.schedule.jobs.iter().map(status).collect()
    }
}
