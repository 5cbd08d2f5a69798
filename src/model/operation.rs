//! What a user can ask for, and who may. This is the only table of permissions.
//!
//! The plane and the agents check it for each request. The console, the findings and NEXT read it to offer only what
//! would be accepted.

use crate::permission::Privilege::{self, *};

/// A reason to be allowed something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
    /// One of the user's roles has this permission.
    Has(Privilege),
    /// The user has an approval key, and may execute at least approved plans.
    Signer,
    /// The user has a role that an approval workflow allows.
    Approver,
    /// The caller is an agent.
    Agent,
    /// The caller is a control plane.
    Plane,
}

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident $command:literal $([$($grant:expr),+])and+;)*) => {
        /// One kind of request.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Operation { $($(#[$doc])* $name,)* }

        impl Operation {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The words after `quorate` of the command that usually asks for it.
            pub fn command(self) -> &'static str {
                match self { $(Self::$name => $command,)* }
            }

            /// The caller needs one grant from each list.
            pub fn needs(self) -> &'static [&'static [Grant]] {
                use Grant::*;
                match self { $(Self::$name => &[$(&[$($grant),+]),+],)* }
            }
        }
    };
}

operations! {
    ReadStatus "status" [Has(ReadStatus)];
    ListPlans "approvals" [Has(ListPlans), Has(ReadStatus)];
    /// Also the history, and a process's configuration.
    ReadAudit "audit" [Has(ViewAudit)];
    /// Agents read each other's revisions and settings too.
    ReadRevision "config history" [Has(ViewAudit), Agent];
    ReadActivity "node activity" [Has(ViewActivity)];
    Simulate "simulate" [Has(Simulate)];

    /// Request a plan, or have a node check one beforehand.
    Plan "plan" [Has(GeneratePlan)];
    /// Request a restore, or a plan that accepts unknown data loss or skips a drain.
    PlanWithLoss "plan" [Has(OverrideConstraints)] and [Has(GeneratePlan)];
    Dismiss "dismiss" [Has(GeneratePlan)];
    Approve "approve" [Approver];
    /// Which plans a signer may execute depends on the plan's workflow, which is checked next.
    Execute "execute" [Has(TriggerManualFailover), Signer];
    /// Pass on signatures. Each signer's own permission is checked with their signature.
    Relay "sign" [Has(GeneratePlan), Signer, Approver];
    Evacuate "evacuate" [Signer] and [Has(GeneratePlan)];
    StopEvacuation "evacuate" [Has(GeneratePlan)];
    AbortRollout "rollout abort" [Has(Operate), Has(GeneratePlan)];

    /// Any `Remedy`. Each has its own command below this one.
    Remedy "node" [Has(Operate)];
    Restart "node restart" [Has(Operate)];
    Drain "node drain" [Has(Operate)];
    Undrain "node undrain" [Has(Operate)];
    Hold "hold" [Has(Operate)];
    EndHold "resume" [Has(Operate)];
    ResetLimits "reset-limits" [Has(Operate)];
    Verify "verify" [Has(Operate)];
    /// Take or verify a backup, or start a copy from one.
    Backup "backup run" [Has(Operate)];
    RunJob "schedule run" [Has(Operate)];
    Drill "drill" [Has(Operate)];
    TestChannel "notify test" [Has(Operate)];
    /// Act on a runbook's run or on an incident.
    Respond "runbook" [Has(GeneratePlan), Has(Operate)];

    /// Add, remove or readmit a voter.
    ChangeVoters "node" [Has(ManageCluster)];
    /// Override the voters or the history, or let the primary commit alone.
    Override "node override" [Has(EmergencyOverride)];
    AcceptAuditLoss "audit" [Has(ManageCluster)];
    Reload "reload" [Has(ConfigurePolicy)];
    /// A scheduled job of the plane compares links too.
    ReadLink "link" [Has(Operate), Has(ManageCluster), Plane];
    ChangeLink "link" [Has(ManageCluster)];
}

impl Operation {
    /// The first list of `needs` from which the caller has nothing.
    pub fn lacking(self, has: impl Fn(Grant) -> bool) -> Option<&'static [Grant]> {
        self.needs().iter().copied().find(|any_of| !any_of.iter().copied().any(&has))
    }

    /// The permission that a finding names.
    pub fn privilege(self) -> Option<Privilege> {
        self.needs().last()?.iter().find_map(|grant| grant.privilege())
    }
}

impl Grant {
    pub fn privilege(self) -> Option<Privilege> {
        if let Self::Has(privilege) = self { Some(privilege) } else { None }
    }
}
