//! Carrying out a request that was admitted, and recording one that was not.

use quorate_engine::{Decision, Input, RefusedRequest};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::event::{EventFacts, RefusedKind};
use quorate_model::message::Kind;
use quorate_model::request::OperatorRequest;
use quorate_model::text::{TEXT_MAX, shortened};
use quorate_model::{Digest, NodeId, NotDone, Timestamp, WallTime, rules};

use crate::{Controller, Rejection, Transaction};

/// The result of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// It was done or refused. The reply may leave once the decision is stored.
    Reply(CallReply),
    /// It is permitted, and concerns data that the caller keeps, such as the audit log.
    Permitted,
    /// The requester's roles do not permit it.
    Denied(String),
}

impl Controller {
    /// One request from the user whom the caller has authenticated as `who`.
    pub fn request(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        who: &str,
        request: &CallRequest,
    ) -> (Answer, Decision) {
        let mut transaction = Transaction::new(now, wall);
        // Runs see the state before and after each change, so they miss no short-lived plan.
        if request.is_change() {
            self.advance_runs(&mut transaction);
            self.follow_jobs(&mut transaction);
        }
        let answer = match self.submit(&mut transaction, who, request) {
            Ok(Some(reply)) => Answer::Reply(reply),
            Ok(None) => Answer::Permitted,
            Err(rejection) => self.reject(&mut transaction, who, request, rejection),
        };
        if request.is_change() {
            self.advance_runs(&mut transaction);
            self.follow_jobs(&mut transaction);
        }
        (answer, transaction.decision)
    }

    /// Admits a request and carries it out.
    pub(super) fn submit(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        request: &CallRequest,
    ) -> Result<Option<CallReply>, Rejection> {
        self.admit(who, request, transaction.wall)?;
        Ok(Some(match request {
            CallRequest::Operate(instruction) => {
                self.operator_request(transaction, who, instruction.clone())?
            }
            CallRequest::Approval(request) => self.approval(transaction, who, request),
            CallRequest::Runbook(request) => self.runbook(transaction, who, request)?,
            CallRequest::Incident(request) => self.incident(transaction, who, request)?,
            CallRequest::Drill(request) => {
                self.drill(transaction, who, request);
                CallReply::Accepted { plan: Digest::new("") }
            }
            CallRequest::Relay { plan, executor, approvals } => {
                self.relay(transaction, (who, plan), executor.as_ref(), approvals)?
            }
            CallRequest::Evacuation(request) => self.evacuation(transaction, who, request)?,
            CallRequest::RunJob { job } => self.run_job(transaction, who, job)?,
            CallRequest::Simulation => CallReply::Accepted { plan: Digest::new("") },
            CallRequest::DryRun { plan } => self.dry_run(who, plan, transaction.wall)?,
            CallRequest::Approvals => CallReply::Approvals {
                approvals: Box::new(self.approvals_view()),
                plan: self.engine.view().plan.clone().map(Box::new),
                simulation: self.engine.view().outlook.rehearsed.clone(),
            },
            CallRequest::RunbookSource { runbook } => {
                CallReply::RunbookSource(self.library.get(runbook)?.source.clone())
            }
            CallRequest::Verify => {
                let (parts, confidence) = self.engine.verify();
                CallReply::Verified { parts, confidence }
            }
            CallRequest::CheckUpgrade { wanted, .. } => {
                CallReply::UpgradeChecked(Some(self.engine.survey_upgrade(wanted)))
            }
            CallRequest::Backups => {
                return Err(NotDone::new(
                    "plane",
                    "only agents read the repository; ask one of them",
                )
                .into());
            }
            CallRequest::AuditHeads { .. } => {
                return Err(
                    NotDone::new("plane", "only agents store heads; ask one of them").into()
                );
            }
            CallRequest::View
            | CallRequest::Export(_)
            | CallRequest::History(_)
            | CallRequest::Configuration
            | CallRequest::Reload(_)
            | CallRequest::Clusters
            | CallRequest::Regions
            | CallRequest::Settings
            | CallRequest::NodeSettings { .. }
            | CallRequest::Link(_)
            | CallRequest::Inspect(_)
            | CallRequest::Intervene(_)
            | CallRequest::CheckSettings(_)
            | CallRequest::Revision(_)
            | CallRequest::ReloadClusters(_)
            | CallRequest::TestChannel { .. }
            | CallRequest::AcceptAuditLoss { .. }
            | CallRequest::Why { .. }
            | CallRequest::Audit { .. } => return Ok(None),
        }))
    }

    /// Records every denial, and every refusal of a change.
    pub(super) fn reject(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        request: &CallRequest,
        rejection: Rejection,
    ) -> Answer {
        let kind = match (request, &rejection) {
            (_, Rejection::Refused(why)) if why.why.is(Kind::UnfinishedTask) => {
                RefusedKind::UnfinishedTask
            }
            (CallRequest::Operate(OperatorRequest::Propose(what)), _) if what.is_role_change() => {
                RefusedKind::RoleChange
            }
            _ => RefusedKind::Other,
        };
        let (why, answer) = match rejection {
            Rejection::Denied(why) => (why.clone(), Answer::Denied(why)),
            Rejection::Refused(refusal) if !request.is_change() => {
                return Answer::Reply(CallReply::Refused(refusal));
            }
            Rejection::Refused(refusal) => {
                self.record_residency(transaction, who, crate::residency::refusing(&refusal));
                let why = format!("{}: {}", refusal.check, refusal.why);
                (why, Answer::Reply(CallReply::Refused(refusal)))
            }
        };
        let unknown_identity = !self.allowlist.is_member(who);
        let [who, asked, why] =
            [who, &request.describe(), &why].map(|text| shortened(text, 2 * TEXT_MAX));
        let refused = RefusedRequest { who, unknown_identity, asked, why };
        let earlier = transaction.decision.records().len();
        self.feed(transaction, Input::Refused(refused));
        for record in &mut transaction.decision.records_mut()[earlier..] {
            if record.rule == rules::REQUEST_REFUSED {
                record.set_facts(&EventFacts::Refused { request: kind });
            }
        }
        answer
    }

    pub(super) fn operator_request(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        instruction: OperatorRequest,
    ) -> Result<CallReply, NotDone> {
        let subject = match &instruction {
            OperatorRequest::Execute { plan, .. } | OperatorRequest::Dismiss { plan, .. } => {
                plan.clone()
            }
            OperatorRequest::Voters { instruction, .. } => instruction.digest(),
            OperatorRequest::Override { instruction, .. } => instruction.digest(),
            OperatorRequest::History { instruction, .. } => instruction.digest(),
            OperatorRequest::CommitAlone { instruction, .. } => instruction.digest(),
            _ => Digest::new(""),
        };
        let operator = |instruction| Input::Operator { who: who.to_owned(), instruction };
        match instruction {
            OperatorRequest::Propose(_) => {
                let before = self.engine.snapshot().plans;
                self.feed(transaction, operator(instruction));
                let snapshot = self.engine.snapshot();
                let made = snapshot.pending.as_ref().filter(|_| snapshot.plans > before);
                let made = made.ok_or_else(|| NotDone::new("plan", self.engine.refusal()))?;
                let plan = Box::new(made.plan.clone());
                let digest = made.digest.clone();
                return Ok(CallReply::Plan { plan, digest });
            }
            OperatorRequest::Execute { plan, demoted, approval } => {
                self.execute(transaction, plan, demoted, approval);
            }
            OperatorRequest::Dismiss { plan, reason } => {
                self.withdraw(transaction, who, plan, reason)
            }
            OperatorRequest::Copy { to_time, ref node, .. } => {
                let node = self.engine.copy_node(to_time, node.as_ref())?;
                self.feed(transaction, operator(instruction));
                let id = transaction
                    .decision
                    .records()
                    .iter()
                    .find_map(|record| record.data["copy"].as_str());
                return Ok(CallReply::BackupStarted { node, id: id.unwrap_or_default().into() });
            }
            OperatorRequest::Backup { task, ref node } => {
                let node = self.engine.backup_node(task, node.as_ref())?;
                self.feed(transaction, operator(instruction));
                let id =
                    self.engine.snapshot().backup_tasks.get(&node).cloned().unwrap_or_default();
                return Ok(CallReply::BackupStarted { node, id });
            }
            OperatorRequest::Hold { lasts: Some(_), .. } => {
                self.feed(transaction, operator(instruction));
                // An automatic failover that had already begun continues; the reply names it.
                if let Some(plan) = self.engine.run_by_policy() {
                    return Ok(CallReply::Accepted { plan: plan.clone() });
                }
            }
            instruction => self.feed(transaction, operator(instruction)),
        }
        Ok(CallReply::Accepted { plan: subject })
    }

    fn dry_run(&self, who: &str, prefix: &str, wall: WallTime) -> Result<CallReply, NotDone> {
        let pending = self.engine.snapshot().pending.as_ref();
        let pending =
            pending.filter(|p| p.digest.as_str().starts_with(prefix)).ok_or_else(|| {
                NotDone::new(
                    "plan",
                    format!("no plan {prefix} waits; make one with `quorate plan`"),
                )
            })?;
        let demoted = pending.plan.demoted().map_or("", NodeId::as_str);
        self.engine.would_execute(&pending.digest, demoted)?;
        self.check_ready(who, &pending.plan, &pending.digest, wall)?;
        Ok(CallReply::Plan { plan: Box::new(pending.plan.clone()), digest: pending.digest.clone() })
    }
}
