//! Signatures that one user submits for others, as a service does over HTTP. Each becomes an
//! ordinary request in its signer's name, so it passes the same checks as if they had sent it.

use quorate_access as access;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::approval::ApprovalRequest;
use quorate_model::plan::Approval;
use quorate_model::request::OperatorRequest;
use quorate_model::{Digest, NodeId, NotDone, rules};
use serde_json::json;

use crate::{Controller, Rejection, Transaction};

/// The most approvers that a workflow can require.
const APPROVALS_MAX: usize = 16;

impl Controller {
    /// Records the approvals, then executes the plan if there is an executor. Approvals stay recorded
    /// even if the execution is refused.
    pub(super) fn relay(
        &mut self,
        transaction: &mut Transaction,
        (who, plan): (&str, &Digest),
        executor: Option<&Approval>,
        approvals: &[Approval],
    ) -> Result<CallReply, NotDone> {
        if approvals.len() > APPROVALS_MAX {
            return Err(NotDone::new("input", format!("the limit is {APPROVALS_MAX} approvals")));
        }
        let refused = |why| NotDone::new("approval", why);
        // Nothing is done in a user's name before their signature has been verified.
        for signature in executor.into_iter().chain(approvals) {
            access::check_signature(signature, plan, &self.allowlist, transaction.wall)
                .map_err(refused)?;
        }
        let given = self.approvals.open.iter().flat_map(|open| &open.given);
        let given: Vec<Approval> = given.map(|(approval, _)| approval.clone()).collect();
        // Approvals can be read in the audit log, and approving is not executing.
        if let Some(by) = executor.map(|executor| &executor.by)
            && given.iter().chain(approvals).any(|approval| approval.by == *by)
        {
            return Err(refused(format!(
                "{by} approves this plan, so another user has to execute it"
            )));
        }
        for approval in approvals.iter().filter(|approval| !given.contains(approval)) {
            let request = CallRequest::Approval(ApprovalRequest::Approve(approval.clone()));
            self.submit_for(transaction, who, approval, &request)?;
        }
        if let Some(signature) = executor {
            // The signer saw the plan, which names the node that is demoted.
            let pending = self.engine.snapshot().pending.as_ref();
            let demoted =
                pending.and_then(|p| p.plan.demoted()).map_or("", NodeId::as_str).to_owned();
            let instruction = OperatorRequest::Execute {
                plan: plan.clone(),
                demoted,
                approval: signature.clone(),
            };
            self.submit_for(transaction, who, signature, &CallRequest::Operate(instruction))?;
        }
        Ok(CallReply::Accepted { plan: plan.clone() })
    }

    fn submit_for(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        Approval { by, plan, .. }: &Approval,
        request: &CallRequest,
    ) -> Result<(), NotDone> {
        self.submit(transaction, by, request).map_err(|rejection| match rejection {
            Rejection::Denied(why) => NotDone::new("approval", why),
            Rejection::Refused(refusal) => refusal,
        })?;
        if who != by {
            let text = format!("{who} submitted {by}'s signature of plan {}", plan.short());
            self.record(
                transaction,
                (rules::RELAYED, "relay"),
                who,
                text,
                json!({"digest": plan, "signer": by}),
            );
        }
        Ok(())
    }
}
