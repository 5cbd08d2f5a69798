//! What this user may do, and so what the console offers and suggests.

use quorate_access::permissions::Permissions;
use quorate_model::operation::Operation;
use quorate_model::text::counted;
use quorate_presentation::next_step::{NextStep, Target, User};

use super::command::Action;
use super::intent::Intent;
use crate::model::{Access, Model};

/// The focus while it is on the summary's NEXT line, and on no panel.
pub(crate) const NEXT: &str = "next";

impl Model {
    pub(crate) fn user(&self) -> User<'_> {
        let endpoint = self.door();
        let may = match endpoint.access {
            _ if self.replay.is_some() => Permissions::NONE,
            Access::ReadOnly => Permissions::NONE,
            Access::Operator => endpoint.permissions.unsigned(),
            Access::Approver => endpoint.permissions,
        };
        User { name: &endpoint.who, may }
    }

    /// This user's next step, on the screens whose summary has one.
    pub(crate) fn next_step(&self) -> Option<NextStep> {
        let next = self.component().next_step(self, self.view().filter(|_| !self.is_old())?)?;
        let opens =
            |target: &Target| Intent::from(target.clone()).action.unavailable(self).is_none();
        Some(NextStep { command: next.command.filter(opens), ..next })
    }

    /// The command that Enter opens, while the focus is on the NEXT line.
    pub(crate) fn focused_command(&self) -> Option<Intent> {
        self.focus()
            .is_none_or(|focus| focus == NEXT)
            .then(|| self.next_step()?.command.map(Intent::from))?
    }
}

impl Action {
    /// What the command asks of the plane.
    fn operation(self) -> Operation {
        use Action::*;
        match self {
            Switchover | FreeReplay | Failback | Resume | SetSetting | ResetSetting | Divert => {
                Operation::Plan
            }
            AcceptLoss | Restore => Operation::PlanWithLoss,
            Dismiss => Operation::Dismiss,
            Evacuate => Operation::Evacuate,
            StopEvacuation => Operation::StopEvacuation,
            Acknowledge => Operation::ResetLimits,
            Hold => Operation::Hold,
            Verify => Operation::Verify,
            Drain => Operation::Drain,
            Undrain => Operation::Undrain,
            Restart => Operation::Restart,
            Terminate | ResumeReplay => Operation::Remedy,
            RunBackup => Operation::Backup,
            RunJob => Operation::RunJob,
            Add | Remove | Readmit => Operation::ChangeVoters,
            Approve | Reject | ApproveCommand | RejectCommand | ApproveEvacuation | CloseReview => {
                Operation::Approve
            }
            _ => Operation::Respond,
        }
    }

    /// Why the plane would refuse the command to this user, though perhaps not to another.
    pub(crate) fn forbidden(self, model: &Model) -> Option<String> {
        use Action::*;
        if !self.is_mutating() {
            return None;
        }
        let User { name, may } = model.user();
        let request = model.view().and_then(|view| view.approvals.request.as_ref());
        let is_allowed = match self {
            _ if model.door().access == Access::ReadOnly => {
                return Some("this session is read-only".into());
            }
            _ if model.door().access == Access::Operator && self.is_signed() => {
                return Some("needs an approver: this identity has no approval key or is not allowed to approve".into());
            }
            _ if model.replay.is_some() => {
                return Some("this is a replay; press Esc to leave it".into());
            }
            Execute => request.is_none() || may.executes(request),
            BreakGlass => true,
            // A repair is a plan.
            Remedy => may.allow(Operation::Remedy) || may.allow(Operation::Plan),
            _ => may.allow(self.operation()),
        };
        match (self, request) {
            _ if !is_allowed => Some("your roles do not allow it".into()),
            (Execute, Some(request)) if request.missing_for(name) > 0 => Some(format!(
                "the plan needs {} from another user",
                counted(request.missing_for(name), "more approval")
            )),
            (Approve | Reject, Some(request)) if request.requested_by.as_deref() == Some(name) => {
                Some("you requested it, and cannot approve it".into())
            }
            (Approve, Some(request)) if request.eligible.iter().all(|other| other != name) => {
                Some("the plan needs no approval from you".into())
            }
            _ => None,
        }
    }
}
