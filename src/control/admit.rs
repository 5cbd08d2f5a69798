//! The one check that every request passes: permission, then signatures and approvals, then
//! preconditions. It changes nothing.

use quorate_access as access;
use quorate_access::{permissions, workflow};
use quorate_config::Allowlist;
use quorate_messages::CallRequest;
use quorate_model::approval::{ApprovalRequest, break_glass_digest, rejection_digest};
use quorate_model::evacuation::EvacuationRequest;
use quorate_model::incident::IncidentRequest;
use quorate_model::message::Message;
use quorate_model::operation::Operation;
use quorate_model::permission::Privilege;
use quorate_model::plan::{Approval, Plan, PlanKind};
use quorate_model::request::OperatorRequest;
use quorate_model::runbook::{RunbookRequest, StepInput};
use quorate_model::schedule::Work;
use quorate_model::text::{TEXT_MAX, counted};
use quorate_model::{Digest, NotDone, WallTime};
use serde_json::Value;

use crate::Controller;

/// The most actions in an incident's review.
const ACTIONS_MAX: usize = 20;
/// The largest request, as JSON.
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// Why a request is not admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The requester's roles do not permit it.
    Denied(String),
    /// A signature, an approval or a precondition is missing.
    Refused(NotDone),
}

impl From<NotDone> for Rejection {
    fn from(refusal: NotDone) -> Self {
        Self::Refused(refusal)
    }
}

fn refused<T>(check: &str, why: impl Into<Message>) -> Result<T, NotDone> {
    Err(NotDone::new(check, why))
}

fn approval_refused(why: String) -> NotDone {
    NotDone::new("approval", why)
}

impl Controller {
    /// Whether `who` may make this request now.
    ///
    /// # Errors
    /// The first check that fails.
    pub(crate) fn admit(
        &self,
        who: &str,
        request: &CallRequest,
        wall: WallTime,
    ) -> Result<(), Rejection> {
        if matches!(request, CallRequest::View)
            && self.allowlist.is_host_of(self.engine.cluster(), who)
        {
            return Ok(());
        }
        permissions::permit(&self.allowlist, who, request.operation())
            .map_err(Rejection::Denied)?;
        admit_size(request)?;
        match request {
            CallRequest::Operate(instruction) => self.admit_order(who, instruction, wall)?,
            CallRequest::Approval(request) => self.admit_approval(who, request, wall)?,
            CallRequest::Runbook(request) => {
                admit_texts(request)?;
                if let RunbookRequest::Start { runbook, .. } = request {
                    self.admit_start(runbook)?;
                } else if let RunbookRequest::Step {
                    at,
                    input: StepInput::Request { .. } | StepInput::Run { .. },
                } = request
                    && let Some(permission) = self.runs.command_permission(at.run, self.rights())
                {
                    require(&self.allowlist, who, permission).map_err(Rejection::Denied)?;
                }
            }
            CallRequest::RunJob { job } if self.schedule.job(job)?.work == Work::KeyRotation => {
                require(&self.allowlist, who, Privilege::ManageCluster)
                    .map_err(Rejection::Denied)?;
            }
            CallRequest::Intervene(asked) => required("a reason", &asked.reason)?,
            CallRequest::Incident(request) => admit_incident_texts(request)?,
            CallRequest::Drill(request) => {
                self.admit_drill(who, request)?;
            }
            CallRequest::Evacuation(EvacuationRequest::Join { part, signature }) => {
                self.admit_join(who, part, signature.as_ref(), wall)?;
            }
            CallRequest::Evacuation(EvacuationRequest::Stop { reason, .. })
            | CallRequest::AcceptAuditLoss { reason } => required("a reason", reason)?,
            _ => {}
        }
        Ok(())
    }

    fn admit_order(
        &self,
        who: &str,
        instruction: &OperatorRequest,
        wall: WallTime,
    ) -> Result<(), NotDone> {
        let engine = &self.engine;
        let signed = |digest: Digest, signatures: &[Approval], signers, privilege| {
            access::check_signers(&digest, signatures, (signers, privilege), &self.allowlist, wall)
                .map_err(approval_refused)
        };
        use quorate_model::request::OperatorRequest::{History, Hold, Override, Restart, Voters};
        if let Voters { .. } | Override { .. } | History { .. } | Restart { .. } | Hold { .. } =
            instruction
        {
            engine.needs_agents(&instruction.describe())?;
        }
        match instruction {
            OperatorRequest::Propose(proposal) => {
                self.approvals.protect()?;
                engine.would_propose(who, proposal)?;
                self.admit_diversion(proposal.divert, proposal.divert_to.as_ref())?;
                self.admit_despite_drift(|| {
                    if proposal.maintenance.is_none() {
                        engine.would_plan(who, proposal)
                    } else {
                        None
                    }
                })?;
                proposal.rollout.iter().try_for_each(|schedule| self.admit_schedule(schedule))?;
                // Drafting the plan again is needed only for this rare flag.
                let plan = proposal.accept_unknown_loss.then(|| engine.would_draft(who, proposal));
                plan.flatten().map_or(Ok(()), |plan| {
                    workflow::check_accepted_loss(&plan, &self.allowlist).map_err(approval_refused)
                })
            }
            OperatorRequest::Execute { plan, demoted, approval } => {
                self.admit_execution(who, plan, demoted, approval, wall)
            }
            OperatorRequest::Dismiss { plan, .. } => engine.would_dismiss(plan),
            OperatorRequest::Voters { instruction, approval } => {
                let signatures = std::slice::from_ref(approval);
                signed(instruction.digest(), signatures, 1, Privilege::ManageCluster)?;
                engine.would_change_voters(instruction)
            }
            OperatorRequest::Override { instruction, approvals } => {
                signed(instruction.digest(), approvals, 2, Privilege::EmergencyOverride)?;
                engine.would_override(instruction)
            }
            OperatorRequest::CommitAlone { instruction, approvals } => {
                signed(instruction.digest(), approvals, 2, Privilege::EmergencyOverride)?;
                engine.would_commit_alone(instruction)
            }
            OperatorRequest::History { instruction, approvals } => {
                signed(instruction.digest(), approvals, 2, Privilege::EmergencyOverride)?;
                engine.would_take_history(instruction).and_then(|()| engine.no_lease_runs())
            }
            OperatorRequest::Drain { node, reason } => {
                engine.would_drain(node, reason.is_some())?;
                let needs_approval =
                    reason.is_some() && self.allowlist.rbac().workflow_for(false).is_some();
                match engine.reserve_replacing(node) {
                    Some(reserve) if needs_approval => refused(
                        "approval",
                        format!(
                            "draining {node} would move traffic to the reserve {reserve}, which needs an approval. \
                         Hint: run `quorate plan --away {node}` first"
                        ),
                    ),
                    _ => Ok(()),
                }
            }
            OperatorRequest::Restart { .. } if engine.cluster().service.is_some() => {
                refused("service", "agents do not start or stop a service")
            }
            OperatorRequest::Restart { node, .. } => engine.would_restart(node),
            OperatorRequest::Copy { to_time, node, .. } => {
                engine.copy_node(*to_time, node.as_ref()).map(drop)
            }
            OperatorRequest::Backup { task, node } => {
                engine.backup_node(*task, node.as_ref()).map(drop)
            }
            OperatorRequest::AbortRollout { .. } => engine.would_abort_rollout(),
            OperatorRequest::Hold { lasts, .. } => engine.would_hold(*lasts),
            OperatorRequest::Acknowledge { .. } | OperatorRequest::Verify { .. } => Ok(()),
        }
    }

    fn admit_execution(
        &self,
        who: &str,
        digest: &Digest,
        demoted: &str,
        signature: &Approval,
        wall: WallTime,
    ) -> Result<(), NotDone> {
        let breaks_glass = signature.plan == break_glass_digest(digest);
        let signed = if breaks_glass { &signature.plan } else { digest };
        self.check_own_signature(who, signature, signed, wall)?;
        self.engine.would_execute(digest, demoted)?;
        let plan = self.pending(digest, wall)?;
        self.admit_diversion(plan.divert(), plan.diversion.as_ref().and_then(|to| to.to.as_ref()))?;
        if breaks_glass {
            required("a reason", &signature.reason)?;
        } else {
            self.check_ready(who, plan, digest, wall)?;
        }
        // The agents make this same check; making it here refuses the plan before it starts.
        let signatures = self.signatures(digest, signature, wall);
        workflow::check_plan(plan, digest, &signatures, &self.allowlist, wall)
            .map_err(approval_refused)
    }

    /// What an execution and its dry run both check: approvals, simulation and maintenance window.
    pub(super) fn check_ready(
        &self,
        who: &str,
        plan: &Plan,
        digest: &Digest,
        wall: WallTime,
    ) -> Result<(), NotDone> {
        self.check_approvers(who, plan, digest, wall)?;
        self.runs.check_simulation(digest)?;
        self.admit_despite_drift(|| plan.maintenance.is_none().then_some(plan.kind))?;
        // Approvals take time, and the window may have closed meanwhile.
        match self.allowlist.rbac().workflow_for(plan.risks_unknown_loss()) {
            Some(_) if plan.kind.is_planned() && !(plan.directed && plan.is_by_policy()) => {
                self.engine.check_window()
            }
            _ => Ok(()),
        }
    }

    /// A failover is never blocked, and neither is a rolling restart, which may be the remedy.
    fn admit_despite_drift(&self, kind: impl FnOnce() -> Option<PlanKind>) -> Result<(), NotDone> {
        let blocks = self.engine.policy().constraints.drift_blocks_switchover;
        match &self.drift {
            Some(what)
                if blocks && matches!(kind(), Some(PlanKind::Switchover | PlanKind::Failback)) =>
            {
                refused("drift", format!("critical drift blocks a switchover: {what}"))
            }
            _ => Ok(()),
        }
    }

    /// Refuses an execution that lacks approvals, and says how to get them.
    fn check_approvers(
        &self,
        who: &str,
        plan: &Plan,
        digest: &Digest,
        wall: WallTime,
    ) -> Result<(), NotDone> {
        let Some(workflow) = self.allowlist.rbac().workflow_for(plan.risks_unknown_loss()) else {
            return Ok(());
        };
        let given = self.counting(digest, Some(who), wall).len();
        if given >= workflow.required {
            return Ok(());
        }
        let own = given < self.counting(digest, None, wall).len();
        let own = if own { "; the executor's own approval does not count" } else { "" };
        let mut eligible = self.eligible(workflow);
        eligible.retain(|name| name != who);
        let hint = match eligible.as_slice() {
            [] => "another operator has to execute it".to_owned(),
            names => format!(
                "ask {} to run `quorate approve {} --reason TEXT`",
                names.join(" or "),
                digest.short()
            ),
        };
        let needed = counted(workflow.required, "approval");
        let why =
            format!("plan {} needs {needed} and has {given}{own}. Hint: {hint}", digest.short());
        refused("approval", why)
    }

    fn admit_approval(
        &self,
        who: &str,
        request: &ApprovalRequest,
        wall: WallTime,
    ) -> Result<(), NotDone> {
        let (digest, signature, signed) = match request {
            ApprovalRequest::Approve(approval) => (&approval.plan, approval, approval.plan.clone()),
            ApprovalRequest::Reject { plan, signature } => {
                (plan, signature, rejection_digest(plan))
            }
            ApprovalRequest::CloseReview { plan, reason } => {
                required("a reason", reason)?;
                let executor = self.approvals.executor_under_review(plan)?;
                if self.allowlist.is_same_signer(who, executor) {
                    let why =
                        format!("{who} used break-glass, so another approver has to review it");
                    return refused("approval", why);
                }
                return Ok(());
            }
        };
        required("a reason", &signature.reason)?;
        self.check_own_signature(who, signature, &signed, wall)?;
        if let Some(admitted) = self.admit_command_approver(who, digest, signed != *digest, wall) {
            return admitted;
        }
        let plan = self.pending(digest, wall)?;
        let short = digest.short();
        let Some(workflow) = self.allowlist.rbac().workflow_for(plan.risks_unknown_loss()) else {
            return refused("approval", format!("plan {short} needs no approval"));
        };
        workflow::check_approver(who, workflow, &self.allowlist).map_err(approval_refused)?;
        if self.approvals.requester().is_some_and(|r| self.allowlist.is_same_signer(who, r)) {
            return refused(
                "approval",
                match request {
                    ApprovalRequest::Approve(_) => {
                        format!("{who} requested plan {short} and cannot approve it")
                    }
                    _ => format!(
                        "{who} requested plan {short}; withdraw it with `quorate dismiss {short}`"
                    ),
                },
            );
        }
        let given = self.counting(digest, None, wall);
        match given.iter().find(|given| self.allowlist.is_same_signer(who, &given.by)) {
            Some(first) if matches!(request, ApprovalRequest::Approve(_)) => refused(
                "approval",
                format!("{} has already approved plan {short}; each key counts once", first.by),
            ),
            _ => Ok(()),
        }
    }

    /// Whether `who` may become the requester of the plan that the policy proposed.
    pub(super) fn admit_take_up(
        &self,
        who: &str,
        digest: &Digest,
        wall: WallTime,
    ) -> Result<(), Rejection> {
        let plan = self.pending(digest, wall)?;
        permissions::permit(&self.allowlist, who, Operation::Plan).map_err(Rejection::Denied)?;
        let short = digest.short();
        if let Some(requester) = self.approvals.requester() {
            return Ok(refused("plan", format!("{requester} has already requested plan {short}"))?);
        }
        let given = self.counting(&plan.digest(), None, wall);
        if given.iter().any(|given| self.allowlist.is_same_signer(who, &given.by)) {
            let why = format!("{who} approved plan {short}, so another operator has to request it");
            return Ok(refused("approval", why)?);
        }
        Ok(())
    }

    pub(super) fn check_own_signature(
        &self,
        who: &str,
        signature: &Approval,
        digest: &Digest,
        wall: WallTime,
    ) -> Result<(), NotDone> {
        if signature.by != who {
            return refused(
                "identity",
                format!("{who} cannot submit {}'s signature", signature.by),
            );
        }
        within_limit("the reason", &signature.reason)?;
        access::check_signature(signature, digest, &self.allowlist, wall).map_err(approval_refused)
    }

    /// The pending plan, if it has this digest and its deadline has not passed.
    fn pending(&self, digest: &Digest, wall: WallTime) -> Result<&Plan, NotDone> {
        match self.engine.snapshot().pending.as_ref().filter(|p| p.digest == *digest) {
            Some(pending) if pending.expires.is_some_and(|deadline| deadline <= wall) => {
                refused("plan", format!("plan {} has expired", digest.short()))
            }
            Some(pending) => Ok(&pending.plan),
            None => refused("plan", self.approvals.why_gone(digest)),
        }
    }
}

fn require(allowlist: &Allowlist, who: &str, privilege: Privilege) -> Result<(), String> {
    if allowlist.may(who, privilege) { Ok(()) } else { Err(permissions::lacks(who, [privilege])) }
}

/// The texts that a runbook request must have. Whether it fits the run is the run's own check.
fn admit_texts(request: &RunbookRequest) -> Result<(), NotDone> {
    match request {
        RunbookRequest::Step {
            input: StepInput::Skip { reason } | StepInput::Waive { reason },
            ..
        }
        | RunbookRequest::Abort { reason, .. } => required("a reason", reason),
        RunbookRequest::Start { .. } | RunbookRequest::Step { .. } => Ok(()),
        RunbookRequest::Note { text, .. } => required("a note", text),
    }
}

fn admit_incident_texts(request: &IncidentRequest) -> Result<(), NotDone> {
    match request {
        IncidentRequest::Declare { title } => required("a title", title),
        IncidentRequest::Note { text, .. } => required("a note", text),
        IncidentRequest::Take { .. } => Ok(()),
        IncidentRequest::Close { findings, .. } if findings.actions.len() > ACTIONS_MAX => {
            refused("input", format!("a review has at most {ACTIONS_MAX} actions"))
        }
        IncidentRequest::Close { findings, .. } => {
            required("a cause", &findings.cause)?;

            let mut texts = findings.actions.iter().flat_map(|a| [&a.owner, &a.action]);
            texts.try_for_each(|text| required("an action with its owner", text))
        }
    }
}

/// The limits on every request, and on every text in it.
fn admit_size(request: &CallRequest) -> Result<(), NotDone> {
    // Revisions have a limit of their own.
    if matches!(request, CallRequest::Reload(reload) if !reload.revisions.is_empty()) {
        return Ok(());
    }
    fn texts(key: &str, value: &Value) -> Result<(), NotDone> {
        match value {
            Value::String(text) => within_limit(&format!("the {}", key.replace('_', " ")), text),
            Value::Array(items) => items.iter().try_for_each(|item| texts(key, item)),
            Value::Object(fields) => fields.iter().try_for_each(|(key, field)| {
                within_limit("a name", key).and_then(|()| texts(key, field))
            }),
            _ => Ok(()),
        }
    }
    let json = serde_json::to_value(request).unwrap_or_default();
    match request {
        // These carry reports that quorate wrote.
        CallRequest::Drill(_) | CallRequest::Evacuation(EvacuationRequest::Join { .. }) => {}
        _ => texts("text", &json)?,
    }
    match json.to_string().len() {
        ..=REQUEST_BYTES_MAX => Ok(()),
        _ => refused("input", format!("a request is limited to {} KiB", REQUEST_BYTES_MAX >> 10)),
    }
}

fn required(what: &str, text: &str) -> Result<(), NotDone> {
    if text.trim().is_empty() {
        return refused("input", format!("{what} is required"));
    }
    within_limit("the text", text)
}

fn within_limit(what: &str, text: &str) -> Result<(), NotDone> {
    match text.chars().count() {
        ..=TEXT_MAX => Ok(()),
        length => {
            refused("input", format!("{what} has {length} characters; the limit is {TEXT_MAX}"))
        }
    }
}
