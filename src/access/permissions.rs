//! What a user may ask of a plane, as the plane tells a console. The console only uses it to choose what to
//! offer; every request is still checked.

use quorate_config::Allowlist;
use quorate_model::approval::RequestView;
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

/// A set of permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permissions(u8);

impl Permissions {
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
            Plan => list.may(name, Privilege::GeneratePlan),
            AcceptLoss => list.may(name, Privilege::OverrideConstraints),
            Operate => list.may(name, Privilege::Operate),
            Manage => list.may(name, Privilege::ManageCluster),
            Approve => list.is_approver(name),
            Execute => list.may(name, Privilege::TriggerManualFailover),
            ExecuteApproved => list.may_execute_approved(name),
        })
    }

    /// Reads [`Permissions::words`]. Words of a later release are ignored.
    pub fn parse(words: &str) -> Self {
        Self::such_that(|_, word| words.split(',').any(|given| given == word))
    }

    pub fn words(self) -> String {
        quorate_model::words::joined(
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

    /// Whether the user may act on runbooks and incidents.
    pub fn runs_runbooks(self) -> bool {
        self.has(Plan) || self.has(Operate)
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
