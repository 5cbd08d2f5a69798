//! The commands of `run` steps: their approvals, and their way to the plane and back.

use quorate_engine::Decision;
use quorate_model::approval::ApprovalRequest;
use quorate_model::invocation::{Exit, Invocation, PendingCommand};
use quorate_model::text::visible;
use quorate_model::{Digest, NotDone, Span, Timestamp, WallTime, rules};
use quorate_runbook::{Rights, Runs};
use serde_json::json;

use crate::{Controller, Transaction};

impl Controller {
    pub(super) fn rights(&self) -> Rights<'_> {
        Rights { commands: &self.commands, users: &self.allowlist, is_drill: self.drill.is_some() }
    }

    pub(super) fn runs_with_rights(&mut self) -> (&mut Runs, Rights<'_>) {
        (
            &mut self.runs,
            Rights {
                commands: &self.commands,
                users: &self.allowlist,
                is_drill: self.drill.is_some(),
            },
        )
    }

    fn requested_command(&self, digest: &Digest, wall: WallTime) -> Option<PendingCommand> {
        self.runs
            .pending_commands(self.rights(), wall)
            .into_iter()
            .find(|one| one.digest == *digest && one.request.is_some())
    }

    /// Whether `who` may approve or reject a command; `None` if the digest is not of one.
    pub(super) fn admit_command_approver(
        &self,
        who: &str,
        digest: &Digest,
        rejects: bool,
        wall: WallTime,
    ) -> Option<Result<(), NotDone>> {
        let PendingCommand { eligible, approved_by, .. } = self.requested_command(digest, wall)?;
        let may =
            eligible.iter().chain(approved_by.iter().filter(|_| rejects)).any(|name| name == who);
        let why = format!(
            "{who} requested command {}, has approved it already, or has no role that its workflow allows",
            digest.short()
        );
        Some(may.then_some(()).ok_or_else(|| NotDone::new("approval", why)))
    }

    /// Carries out an admitted approval or rejection; `None` if it is not of a command.
    pub(super) fn decide_command(
        &mut self,
        transaction: &mut Transaction,
        request: &ApprovalRequest,
    ) -> Option<Digest> {
        let (digest, signature, verb) = match request {
            ApprovalRequest::Approve(approval) => (&approval.plan, approval, "approved"),
            ApprovalRequest::Reject { plan, signature } => (plan, signature, "rejected"),
            ApprovalRequest::CloseReview { .. } => return None,
        };
        let command = self.requested_command(digest, transaction.wall)?.invocation;
        let text = format!(
            "{} {verb} command {} ({}): {}",
            signature.by,
            digest.short(),
            command.name,
            signature.reason
        );
        let data = json!({"command": command, "signature": signature});
        self.record(
            transaction,
            (rules::COMMAND_DECIDED, "approval"),
            &signature.by,
            visible(&text).into(),
            data,
        );
        let surroundings = self.surroundings();
        self.runs.decide_command(digest, signature, surroundings.facts(transaction.wall));
        Some(digest.clone())
    }

    /// What has to be running once the last decision is stored. The simulator never asks.
    pub fn running_commands(&self) -> impl Iterator<Item = (&Invocation, Span)> {
        self.runs.running_commands()
    }

    pub fn finish_command(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        digest: &Digest,
        ended: (Exit, Vec<String>),
    ) -> Decision {
        let mut transaction = Transaction::new(now, wall);
        let surroundings = self.surroundings();
        self.runs.command_ended(digest, ended, surroundings.facts(wall));
        self.advance_runs(&mut transaction);
        transaction.decision
    }
}
