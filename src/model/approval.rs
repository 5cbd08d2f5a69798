//! Approval requests as users see and answer them. The pending plan is the request, and its digest
//! identifies it.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::invocation::PendingCommand;
use crate::plan::Approval;
use crate::{Digest, NodeId, WallTime};

/// What a rejection of `plan` signs. It differs from the plan's digest, so that a rejection cannot
/// pass as an approval.
pub fn rejection_digest(plan: &Digest) -> Digest {
    prefixed("reject", plan)
}

/// What a break-glass execution of `plan` signs.
pub fn break_glass_digest(plan: &Digest) -> Digest {
    prefixed("break-glass", plan)
}

fn prefixed(purpose: &str, plan: &Digest) -> Digest {
    Digest::new(hex::encode(Sha256::digest(format!("{purpose}:{}", plan.as_str()))))
}

/// What an approver sends to the control plane.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalRequest {
    /// Approve the plan that the signature names. This never starts its execution.
    Approve(Approval),
    /// Reject a plan, which ends the request.
    Reject {
        /// The pending plan.
        plan: Digest,
        /// A signature over [`rejection_digest`], with the reason.
        signature: Approval,
    },
    /// Close the review that a break-glass execution opened.
    CloseReview {
        /// The plan that was executed.
        plan: Digest,
        /// The reviewer's conclusion.
        reason: String,
    },
}

impl ApprovalRequest {
    /// A description for the audit log.
    pub fn describe(&self) -> String {
        match self {
            Self::Approve(approval) => format!("the approval of plan {}", approval.plan.short()),
            Self::Reject { plan, .. } => format!("the rejection of plan {}", plan.short()),
            Self::CloseReview { plan, .. } => {
                format!("the closing of the break-glass review of plan {}", plan.short())
            }
        }
    }
}

/// Who requested, approved and executed a plan that an operator executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The operator who requested the plan, or who took up the policy's proposal.
    pub requested_by: String,
    /// The approvers whose signatures counted; empty if no approval was required.
    pub approved_by: Vec<String>,
    /// The operator who typed the confirmation.
    pub executed_by: String,
    /// The executor's reason.
    pub reason: String,
    /// The executor bypassed the approvers.
    pub break_glass: bool,
}

impl std::fmt::Display for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { requested_by, approved_by, executed_by, .. } = self;
        write!(f, "requested by {requested_by}, ")?;
        if !approved_by.is_empty() {
            write!(f, "approved by {}, ", approved_by.join(" and "))?;
        }
        write!(f, "executed by {executed_by}")?;
        f.write_str(if self.break_glass { " (break-glass)" } else { "" })
    }
}

/// The state of approvals in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ApprovalsView {
    /// Whether the control plane has any approval workflow.
    pub configured: bool,
    /// The request for the pending plan, if there is one.
    pub request: Option<RequestView>,
    /// Break-glass executions that no approver has reviewed yet.
    pub reviews: Vec<Review>,
    /// The most recent requests that have ended, oldest first.
    pub history: Vec<PastRequest>,
    /// Users who may execute a failover without approvers.
    pub break_glass: Vec<String>,
    /// Nodes whose agents enforce other workflows or approver keys than the control plane.
    pub mismatched: Vec<NodeId>,
    /// The runbooks' commands that wait for approvers or for an operator.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<PendingCommand>,
}

impl ApprovalsView {
    pub fn noun_for(&self, digest: &Digest) -> &'static str {
        if self.commands.iter().any(|command| command.digest == *digest) {
            "command"
        } else {
            "plan"
        }
    }

    pub fn command_of(&self, run: u64) -> Option<&PendingCommand> {
        self.commands.iter().find(|command| command.invocation.at.run == run)
    }
}

/// The request for the pending plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequestView {
    /// The plan's digest.
    pub plan: Digest,
    /// The name of the workflow that covers it; `None` if it needs no approval.
    pub workflow: Option<String>,
    /// How many approvals it needs, besides the executor's own signature.
    pub required: usize,
    /// Who requested it; `None` while it is only the policy's proposal.
    pub requested_by: Option<String>,
    /// The requester's reason, or what made the policy propose it.
    pub reason: String,
    /// When the plan expires.
    pub expires: WallTime,
    /// The approvals that count so far.
    pub approvals: Vec<Remark>,
    /// Users who may still approve or reject it.
    pub eligible: Vec<String>,
    /// What has changed on the target since the plan was made.
    pub changes: Vec<Change>,
    /// Why the plan could not be executed now even with its approvals.
    pub blocked: Option<String>,
    /// The approved plan that this one replaced. Its approvals did not carry over.
    pub replaces: Option<PastRequest>,
}

impl RequestView {
    /// How many more approvals it needs.
    pub fn missing(&self) -> usize {
        self.required.saturating_sub(self.approvals.len())
    }

    /// How many more it needs if `executor` executes it, whose own approval does not count.
    pub fn missing_for(&self, executor: &str) -> usize {
        self.required.saturating_sub(self.approvals.iter().filter(|a| a.by != executor).count())
    }
}

/// Something a user wrote: the reason of an approval, or a note.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remark {
    /// The name of the user who wrote it.
    pub by: String,
    /// When the control plane recorded it.
    pub at: WallTime,
    /// The reason or note, as free text.
    pub text: String,
}

/// A measurement that differs from the one in the plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// What was measured, such as `node-2 lag`.
    pub what: String,
    /// Its value in the plan.
    pub then: String,
    /// Its current value.
    pub now: String,
    /// Whether the current value passes its check.
    pub passes: bool,
}

/// A break-glass execution that another approver has to review.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Review {
    /// The plan that was executed.
    pub plan: Digest,
    /// The plan in one line.
    pub summary: String,
    /// Who executed it, when and why.
    #[serde(flatten)]
    pub executed: Remark,
}

/// A request that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRequest {
    /// The plan's digest.
    pub plan: Digest,
    /// The plan in one line.
    pub summary: String,
    /// How it ended.
    pub ending: Ending,
    /// Who ended it (`plane` for expiry and invalidation), when and why.
    #[serde(flatten)]
    pub ended: Remark,
    /// Who had approved it.
    pub approved_by: Vec<String>,
}

impl std::fmt::Display for PastRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (plan, ending, Remark { by, text, .. }) =
            (self.plan.short(), self.ending.word(), &self.ended);
        match self.ending {
            Ending::Expired => write!(f, "plan {plan} expired: {text}"),
            Ending::Invalidated => write!(f, "plan {plan} was invalidated: {text}"),
            _ => write!(f, "plan {plan} was {ending} by {by}: {text}"),
        }
    }
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ending {
    /// An operator executed the plan.
    Executed,
    /// An approver rejected it.
    Rejected,
    /// An operator withdrew it.
    Withdrawn,
    /// Its deadline passed.
    Expired,
    /// The cluster changed, or another plan replaced it.
    Invalidated,
}

impl Ending {
    /// The word for screens and records.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Executed => "executed",
            Self::Rejected => "rejected",
            Self::Withdrawn => "withdrawn",
            Self::Expired => "expired",
            Self::Invalidated => "invalidated",
        }
    }
}
