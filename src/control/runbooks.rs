//! Runbook requests. What a step sends goes through the same entry as any other request, in the
//! operator's name and in the same transaction as the step's own change.

use quorate_messages::{CallReply, CallRequest};
use quorate_model::approval::ApprovalsView;
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::runbook::{RunbookRequest, StepInput, StepRef};
use quorate_model::view::ClusterView;
use quorate_model::wording::Part;
use quorate_model::{Digest, NotDone, WallTime};
use quorate_runbook::{Facts, Submission, Submitted};

use crate::{Controller, Rejection, Transaction};

/// The kind of the audit records of runs.
pub(super) const KIND: &str = "runbook";

/// What [`Facts`] borrows.
pub(super) struct Surroundings {
    pub(super) view: ClusterView,
    pub(super) approvals: ApprovalsView,
    verification: Vec<Part>,
    sends_messages: bool,
    stranded: usize,
}

impl Surroundings {
    pub(super) fn facts(&self, wall: WallTime) -> Facts<'_> {
        let Self { view, approvals, verification, sends_messages, stranded } = self;
        Facts {
            view,
            approvals,
            verification,
            wall,
            sends_messages: *sends_messages,
            others_in_failed_region: *stranded,
            probes: &view.probes,
            links: &view.links,
        }
    }
}

impl Controller {
    pub(super) fn surroundings(&self) -> Surroundings {
        self.surroundings_of(self.assessed())
    }

    pub(super) fn surroundings_of(&self, view: ClusterView) -> Surroundings {
        Surroundings {
            view,
            approvals: self.approvals_view(),
            verification: self.engine.verify().0,
            sends_messages: self.sends_messages,
            stranded: self.stranded,
        }
    }

    pub(super) fn advance_runs(&mut self, transaction: &mut Transaction) {
        if self.runs.any_open() {
            let surroundings = self.surroundings();
            self.runs.advance(surroundings.facts(transaction.wall));
            let (runs, rights) = self.runs_with_rights();
            runs.tend_commands(rights, surroundings.facts(transaction.wall));
            self.runbooks_at = transaction.decision.at() + crate::RUNBOOK_INTERVAL;
        }
        for event in self.runs.take_events() {
            self.record(transaction, (event.rule, KIND), &event.actor, event.text, event.data);
        }
    }

    /// Carries out an admitted runbook request, and replies with the run as it is afterwards.
    pub(super) fn runbook(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        request: &RunbookRequest,
    ) -> Result<CallReply, Rejection> {
        let wall = transaction.wall;
        let surroundings = self.surroundings();
        let facts = surroundings.facts(wall);
        let run = match request {
            RunbookRequest::Start { runbook, params } => {
                self.runs.start(who, self.library.get(runbook)?, params, facts)?
            }
            RunbookRequest::Note { run, text } => {
                self.runs.note(who, *run, text, wall)?;
                *run
            }
            RunbookRequest::Abort { run, reason } => {
                let plan = self.runs.requested_plan(*run).cloned();
                self.withdraw_for_run(transaction, who, plan, format!("run {run} was aborted"));
                let surroundings = self.surroundings();
                self.runs.abort(who, *run, reason, surroundings.facts(wall))?;
                *run
            }
            RunbookRequest::Step { at, input }
                if let (runs, rights) = self.runs_with_rights()
                    && runs.command_input(who, (at, input), rights, facts)? =>
            {
                at.run
            }
            RunbookRequest::Step { at, input } => {
                let plan = self.runs.requested_plan(at.run).cloned();
                if let Some(submission) = self.runs.input(who, at, input, facts)? {
                    self.send(transaction, who, at, submission)?;
                } else if matches!(input, StepInput::Skip { .. }) {
                    self.withdraw_for_run(
                        transaction,
                        who,
                        plan,
                        format!("step {} was skipped", at.step),
                    );
                }
                at.run
            }
        };
        self.advance_runs(transaction);
        let surroundings = self.surroundings();
        let runs = self.runs.view(surroundings.facts(wall));
        let run = runs.into_iter().find(|found| found.run == run);
        Ok(CallReply::Runbook(Box::new(run.ok_or(NotDone::new(KIND, "the run has ended"))?)))
    }

    /// Withdraws a run's plan if it is still pending. If the operator may not, it stays, and the
    /// run lists it as left behind.
    fn withdraw_for_run(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        plan: Option<Digest>,
        reason: String,
    ) {
        let pending = self.engine.snapshot().pending.as_ref().map(|pending| &pending.digest);
        if let Some(plan) = plan.filter(|plan| Some(plan) == pending) {
            let request = CallRequest::Operate(OperatorRequest::Dismiss { plan, reason });
            let _ = self.submit(transaction, who, &request);
        }
    }

    /// Sends what a step asks for. A refusal by the cluster fails the step; a missing permission
    /// leaves the step for another operator.
    fn send(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        at: &StepRef,
        submission: Submission,
    ) -> Result<(), Rejection> {
        let result = match submission {
            Submission::TakeUp { plan, reason } => {
                self.admit_take_up(who, &plan, transaction.wall)?;
                self.take_up(transaction, who, reason);
                Ok(Submitted::Plan(plan))
            }
            Submission::Operate(instruction) => self
                .submit(transaction, who, &CallRequest::Operate(instruction))
                .map(|_| Submitted::Accepted),
            Submission::Plan(proposals) => {
                self.approvals.protect()?;
                self.propose_for_run(transaction, who, at.run, proposals).map(Submitted::Plan)
            }
        };
        let submitted = match result {
            Ok(submitted) => submitted,
            Err(Rejection::Refused(refusal)) => Submitted::Refused(refusal),
            Err(denied) => return Err(denied),
        };
        let surroundings = self.surroundings();
        self.runs.submitted(who, at, submitted, surroundings.facts(transaction.wall));
        Ok(())
    }

    /// Submits the first proposal that yields the kind of plan the step means. If none does, the
    /// first one's refusal is the reason, and no plan is made.
    fn propose_for_run(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        run: u64,
        proposals: Vec<Proposal>,
    ) -> Result<Digest, Rejection> {
        let mut first = None;
        for proposal in proposals {
            let kind = self.engine.would_plan(who, &proposal);
            let request = CallRequest::Operate(OperatorRequest::Propose(proposal));
            let refusal = match kind.filter(|kind| !self.runs.accepts(run, *kind)) {
                Some(kind) => {
                    self.admit(who, &request, transaction.wall)?;
                    let why = match &self.engine.view().primary {
                        Some(primary) if kind.is_planned() => format!("{primary} is running"),
                        _ => "there is no working primary".into(),
                    };
                    let why = format!("{why}, and this step makes no {}", kind.word());
                    NotDone::new("plan", why).into()
                }
                None => match self.submit(transaction, who, &request) {
                    Ok(Some(CallReply::Plan { digest, .. })) => return Ok(digest),
                    Ok(_) => continue,
                    Err(rejection) => rejection,
                },
            };
            first.get_or_insert(refusal);
        }
        Err(first.unwrap_or_else(|| NotDone::new("plan", "no plan was made").into()))
    }
}
