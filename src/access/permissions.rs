//! Checks a user against the table of `quorate_model::operation`. A console gets a summary of the user's permissions,
//! with which it only chooses what to offer; every request is still checked.

use quorate_config::{Allowlist, allowlist};
use quorate_model::approval::RequestView;
use quorate_model::operation::{Grant, Operation};
use quorate_model::permission::Privilege;

/// One kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Request and dismiss plans.
    Plan,
    /// Request a plan that accepts unknown data loss.
    AcceptLoss,
    /// Hold, drain, restart, verify and reset the failover limits.
    Operate,
    /// Change the voters.
    Manage,
    Approve,
    /// Execute a plan that no workflow covers.
    Execute,
    /// Execute a plan that has its approvals.
    ExecuteApproved,
}

use Permission::*;

/// Each permission with its word on the wire.
const WORDS: [(Permission, &str); 7] = [
    (Plan, "plan"),
    (AcceptLoss, "accept-loss"),
    (Operate, "operate"),
    (Manage, "manage"),
    (Approve, "approve"),
    (Execute, "execute"),
    (ExecuteApproved, "execute-approved"),
];

/// The permissions of roles that the plane tells a console.
const TOLD: [(Permission, Privilege); 5] = [
    (Plan, Privilege::GeneratePlan),
    (AcceptLoss, Privilege::OverrideConstraints),
    (Operate, Privilege::Operate),
    (Manage, Privilege::ManageCluster),
    (Execute, Privilege::TriggerManualFailover),
];

/// A set of permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permissions(u8);

/// Whether the roles of `who` allow this kind of request at all.
///
/// # Errors
/// What they lack.
pub fn permit(list: &Allowlist, who: &str, operation: Operation) -> Result<(), String> {
    let has = |grant| match grant {
        Grant::Has(privilege) => list.may(who, privilege),
        Grant::Signer => list.may_sign(who),
        Grant::Approver => list.is_approver(who),
        Grant::Agent => list.allows(who, &[allowlist::Permission::Node]),
        Grant::Plane => list.allows(who, &[allowlist::Permission::Plane]),
    };
    Err(match operation.lacking(has) {
        None => return Ok(()),
        Some([Grant::Signer]) => format!("{who} may not execute plans"),
        Some([Grant::Approver]) if list.rbac().workflows().next().is_none() => {
            "no approval workflow is configured, so there is nothing to approve".into()
        }
        Some([Grant::Approver]) => format!("{who} has no role that an approval workflow allows"),
        Some(any_of) => lacks(who, any_of.iter().filter_map(|grant| grant.privilege())),
    })
}

/// The refusal of a user who has none of these permissions.
pub fn lacks(who: &str, any_of: impl IntoIterator<Item = Privilege>) -> String {
    let needed = quorate_model::wording::joined(any_of.into_iter().map(Privilege::word), " or ");
    format!("{who} lacks the permission {needed} in the plane's allowlist")
}

impl Permissions {
    /// Whether the plane would allow it, as far as it has said.
    pub fn allow(self, operation: Operation) -> bool {
        // What the plane does not say is offered to every operator.
        let is_operator = self.has(Plan) || self.has(Operate);
        let has = |grant| match grant {
            Grant::Has(privilege) => match TOLD.iter().find(|(_, told)| *told == privilege) {
                Some((permission, _)) => self.has(*permission),
                None => is_operator,
            },
            Grant::Signer => is_operator,
            Grant::Approver => self.has(Approve),
            Grant::Agent | Grant::Plane => false,
        };
        operation.lacking(has).is_none()
    }

    pub const NONE: Self = Self(0);
    /// What is assumed of a plane that reports no permissions.
    pub const ALL: Self = Self(u8::MAX);

    fn such_that(holds: impl Fn(Permission, &str) -> bool) -> Self {
        Self(
            WORDS
                .iter()
                .filter(|(one, word)| holds(*one, word))
                .map(|(one, _)| 1 << *one as u8)
                .sum(),
        )
    }

    pub fn of(list: &Allowlist, name: &str) -> Self {
        Self::such_that(|permission, _| match permission {
            Approve => list.is_approver(name),
            ExecuteApproved => list.may_execute_approved(name),
            _ => TOLD
                .iter()
                .any(|(told, privilege)| *told == permission && list.may(name, *privilege)),
        })
    }

    /// Reads [`Permissions::describe`]. Words of a later release are ignored.
    pub fn parse(words: &str) -> Self {
        Self::such_that(|_, word| words.split(',').any(|given| given == word))
    }

    pub fn describe(self) -> String {
        quorate_model::wording::joined(
            WORDS.iter().filter(|(one, _)| self.has(*one)).map(|(_, word)| word),
            ",",
        )
    }

    pub fn has(self, permission: Permission) -> bool {
        self.0 & 1 << permission as u8 != 0
    }

    /// The part that needs no approval key.
    pub fn unsigned(self) -> Self {
        Self::such_that(|one, _| self.has(one) && matches!(one, Plan | AcceptLoss | Operate))
    }

    /// Whether the user may execute the plan of this request, once it has its approvals.
    pub fn executes(self, request: Option<&RequestView>) -> bool {
        self.has(if request.is_some_and(|request| request.workflow.is_some()) {
            ExecuteApproved
        } else {
            Execute
        })
    }
}
