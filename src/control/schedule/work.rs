//! Starts each kind of job, follows it to its result, and measures what a test recovers.

use std::sync::Arc;

use quorate_engine::Decision;
use quorate_messages::CallReply;
use quorate_model::backup::BackupTask;
use quorate_model::loss::LossAssessment;
use quorate_model::request::OperatorRequest;
use quorate_model::runbook::{Progress, RunState, StepType};
use quorate_model::schedule::{Job, JobRun, JobState, Recovery, Work};
use quorate_model::state::ClusterState;
use quorate_model::view::{Outcome, RunView};
use quorate_model::wording::joined;
use quorate_model::{Digest, NodeId, Span, Timestamp, WallTime, rules};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{KIND, PLANE};
use crate::{Controller, Transaction};

/// A task is given up when its agent has not reported it for this long.
const UNREPORTED_MAX: Span = Span::secs(30);
/// The same if the agent is unreachable, and may still be working.
const SILENCE_MAX: Span = Span::secs(300);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Running {
    pub(super) run: JobRun,
    pub(super) task: Task,
}

/// Where a running job's result will come from.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Task {
    Agent {
        node: NodeId,
        id: String,
        #[serde(skip)]
        unreported_since: Option<WallTime>,
    },
    /// The run's number, the plan that it last had, and the last one that was measured.
    Runbook { number: u64, plan: Option<Digest>, measured: Option<Digest> },
    /// The flag is lost with the process.
    Plane {
        #[serde(skip)]
        is_own: bool,
    },
}

type Ending = (JobState, String);

fn ending(result: Result<String, String>) -> Ending {
    result.map_or_else(|why| (JobState::Failed, why), |details| (JobState::Succeeded, details))
}

impl Controller {
    pub(super) fn tests_recovery(&self, job: &Job) -> bool {
        match &job.work {
            Work::Runbook(id, _) => self.library.get(id).is_ok_and(|runbook| {
                runbook.steps.iter().any(|step| step.kind() == StepType::Move)
            }),
            work => *work == Work::Backup(BackupTask::Verify),
        }
    }

    /// Why a runbook, a restore test or a comparison should not start now.
    pub(super) fn postponement(&self, job: &Job) -> Option<String> {
        let is_backing_up = self
            .schedule
            .entries
            .values()
            .any(|entry| entry.running.is_some() && entry.kind == "backup");
        match job.work {
            Work::Backup(BackupTask::Verify) if is_backing_up => Some("a backup is running".into()),
            Work::Backup(BackupTask::Verify) | Work::Runbook(..) | Work::LinkVerify => {
                let hold = self.engine.view().automation_off.as_ref();
                let incident =
                    self.open_incident().map(|open| format!("incident {} is open", open.id));
                incident.or(hold.map(|hold| format!("{} has put the cluster on hold", hold.owner)))
            }
            _ => None,
        }
    }

    /// The error is why the job cannot start now.
    pub(super) fn begin_work(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        job: &Job,
    ) -> Result<(Task, String), String> {
        match &job.work {
            Work::DriftCheck | Work::KeyRotation => {
                Ok((Task::Plane { is_own: true }, "on the plane".into()))
            }
            _ if self.engine.view().state == ClusterState::Unknown => {
                Err("the cluster's state is unknown".into())
            }
            Work::LinkVerify => Ok((Task::Plane { is_own: true }, "on the plane".into())),
            &Work::Backup(task) => {
                // The agent's report does not show a task that was only just sent.
                let chosen = self.engine.backup_node(task, None).map_err(|refusal| refusal.why)?;
                let mut running = self.schedule.entries.values().flat_map(|entry| &entry.running);
                if let Some(other) = running.find(
                    |other| matches!(&other.task, Task::Agent { node, .. } if *node == chosen),
                ) {
                    return Err(format!("{chosen} is busy with job {}", other.run.job));
                }
                match self.operator_request(
                    transaction,
                    who,
                    OperatorRequest::Backup { task, node: None },
                ) {
                    Ok(CallReply::BackupStarted { node, id }) => Ok((
                        Task::Agent { node, id, unreported_since: None },
                        format!("on {chosen}"),
                    )),
                    _ => Err(format!("{chosen} cannot take it")),
                }
            }
            Work::Runbook(id, _) if self.runs.is_open(id) => Err(format!("a run of {id} is open")),
            Work::Runbook(..) if self.drill.is_some() || self.engine.snapshot().run.is_some() => {
                Err("a drill or a plan is running".into())
            }
            Work::Runbook(id, params) => {
                let surroundings = self.surroundings();
                let facts = surroundings.facts(transaction.wall);
                let started = self
                    .library
                    .get(id)
                    .and_then(|runbook| self.runs.start(who, runbook, params, facts));
                let number = started.map_err(|refusal| refusal.why)?;
                self.advance_runs(transaction);
                let rule = (rules::JOB_NOTICE, KIND);
                let run = format!("run {number} of {id}");
                let text = format!(
                    "the scheduled {run} has started; to join it: quorate runbook start {id}"
                );
                self.record(transaction, rule, PLANE, text, Value::Null);
                if let Some(workflow) =
                    self.allowlist.rbac().workflow_for(false).filter(|_| self.tests_recovery(job))
                {
                    let approvers = Vec::from_iter(self.allowlist.signers(&workflow.roles));
                    let text = format!(
                        "the scheduled {run} will need approval by {}",
                        approvers.join(" or ")
                    );
                    self.record(transaction, rule, PLANE, text, json!({ "notify": approvers }));
                }
                Ok((Task::Runbook { number, plan: None, measured: None }, run))
            }
        }
    }

    /// The running jobs that the caller has to carry out, and to end with [`Controller::finish_job`].
    pub fn jobs_for_the_plane(&self) -> Vec<JobRun> {
        let running = self.schedule.entries.values().flat_map(|entry| &entry.running);
        running
            .filter(|running| matches!(running.task, Task::Plane { is_own: true }))
            .map(|running| running.run.clone())
            .collect()
    }

    pub fn finish_job(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        name: &str,
        result: Result<String, String>,
    ) -> Decision {
        let (mut transaction, (state, details)) = (Transaction::new(now, wall), ending(result));
        if let Some(Running { run, .. }) = self.schedule.entry(name).running.take() {
            self.end_job(&mut transaction, JobRun { state, details, ..run });
        }
        transaction.decision
    }

    /// It also runs around each request, which could replace the task or the plan that a job waits for.
    pub(crate) fn follow_jobs(&mut self, transaction: &mut Transaction) {
        for job in Arc::clone(&self.schedule.jobs).iter() {
            let running =
                self.schedule.entries.get_mut(&job.name).and_then(|entry| entry.running.take());
            let Some(Running { mut run, mut task }) = running else { continue };
            let ended = match &mut task {
                Task::Agent { node, id, unreported_since } => {
                    self.follow_agent(job, &mut run, (node, id), unreported_since, transaction.wall)
                }
                Task::Runbook { number, plan, measured } => {
                    let own = self
                        .engine
                        .view()
                        .run
                        .as_ref()
                        .filter(|last| Some(&last.plan) == plan.as_ref() && plan != measured);
                    if let Some(recovery) = own.and_then(|last| self.measure(job, last)) {
                        self.record(
                            transaction,
                            (rules::JOB, KIND),
                            PLANE,
                            format!("job {}: {recovery}", job.name),
                            Value::Null,
                        );
                        run.recoveries.push(recovery);
                        measured.clone_from(plan);
                    }
                    self.follow_runbook(&mut run, *number, plan)
                }
                Task::Plane { is_own } => (!*is_own)
                    .then(|| (JobState::Interrupted, "the plane was restarted or replaced".into())),
            };
            let has_missed_target =
                run.recoveries.iter().any(|recovery| recovery.met == Some(false));
            match ended {
                Some((JobState::Succeeded, _)) if has_missed_target => {
                    let details = "it missed a target, or was not verified".into();
                    self.end_job(transaction, JobRun { state: JobState::Failed, details, ..run });
                }
                Some((state, details)) => {
                    self.end_job(transaction, JobRun { state, details, ..run })
                }
                None => {
                    if run.state == JobState::Running
                        && run
                            .started
                            .is_some_and(|at| at.until(transaction.wall) > job.finish_within)
                    {
                        run.state = JobState::Overdue;
                        self.record_job(transaction, PLANE, &run);
                    }
                    self.schedule.entry(&job.name).running = Some(Running { run, task });
                }
            }
        }
    }

    fn follow_agent(
        &self,
        job: &Job,
        run: &mut JobRun,
        (node, id): (&NodeId, &str),
        unreported_since: &mut Option<WallTime>,
        wall: WallTime,
    ) -> Option<Ending> {
        let view = self.engine.view();
        let own = view.nodes.iter().find(|own| own.node == *node);
        let report = own
            .filter(|own| {
                own.heartbeat_age.is_some_and(|age| age < quorate_model::freshness::AGENT)
            })
            .and_then(|own| own.report.as_ref());
        let Some(task) = report
            .and_then(|report| report.backup.as_ref()?.task.as_ref())
            .filter(|task| task.id == id)
        else {
            // A backup cannot outlive the primary that it reads.
            let is_replaced = run.kind == Work::Backup(BackupTask::Full).word()
                && view.last_primary.as_ref() != Some(node);
            if is_replaced {
                return Some((JobState::Interrupted, format!("{node} is no longer the primary")));
            }
            let (limit, why) = match report {
                Some(_) => (UNREPORTED_MAX, "was restarted, or never got the task"),
                None => (SILENCE_MAX, "is unreachable"),
            };
            let is_lost = unreported_since.get_or_insert(wall).until(wall) > limit;
            return is_lost.then(|| (JobState::Interrupted, format!("the agent of {node} {why}")));
        };
        *unreported_since = None;
        let result = task.result.clone()?;
        let usual = self.engine.cluster().backup.as_ref().map(|backup| backup.max_wal_age);
        let (rto, rpo) =
            (job.rto.unwrap_or(job.finish_within), job.rpo.or(usual).unwrap_or_default());
        run.recoveries.extend(task.measured.map(|(time, loss)| Recovery {
            time_ms: time.as_millis(),
            time_target_ms: rto.as_millis(),
            loss: format!("at most {loss}"),
            loss_target: rpo.to_string(),
            met: Some(time <= rto && loss <= rpo),
        }));
        Some(ending(result))
    }

    fn follow_runbook(
        &self,
        run: &mut JobRun,
        number: u64,
        plan: &mut Option<Digest>,
    ) -> Option<Ending> {
        if let Some((step, bound)) = self.runs.step_of(number) {
            (run.details, *plan) =
                (format!("run {number} is at step {step}"), bound.cloned().or(plan.take()));
            return None;
        }
        let Some(ended) = self.runs.finished(number) else {
            return Some((JobState::Interrupted, format!("the result of run {number} is unknown")));
        };
        let undone = ended.steps.iter().filter(|step| {
            matches!(step.state, Progress::Skipped | Progress::Failed | Progress::Unknown)
        });
        let has_gap =
            undone.clone().any(|step| step.kind == StepType::Move) && run.recoveries.is_empty();
        let state = if ended.state == RunState::Completed && !has_gap {
            JobState::Succeeded
        } else {
            JobState::Failed
        };
        let undone = undone.map(|step| format!(", step {} {}", step.id, step.state.word()));
        Some((state, format!("run {number} {}{}", ended.state.word(), joined(undone, ""))))
    }

    /// `None` unless the plan has ended with a new primary.
    fn measure(&self, job: &Job, ended: &RunView) -> Option<Recovery> {
        let policy = self.engine.policy();
        let outcome = ended.outcome?;
        let time = ended.rto?;
        let rto = job.rto.unwrap_or(policy.max_failover_time);
        let loss =
            ended.rpo.as_ref().filter(|loss| !matches!(loss, LossAssessment::Unknown { .. }));
        Some(Recovery {
            time_ms: time.as_millis(),
            time_target_ms: rto.as_millis(),
            loss: loss.map_or("unknown".into(), LossAssessment::short),
            loss_target: format!("{} B", policy.max_loss_bytes),
            met: if time > rto || outcome != Outcome::Verified {
                Some(false)
            } else {
                loss.map(|loss| loss.within(policy.max_loss_bytes))
            },
        })
    }
}
