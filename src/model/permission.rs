//! The permissions that a role can have.

macro_rules! privileges {
    ($($(#[$doc:meta])* $name:ident $word:literal,)*) => {
        /// One of the `permissions` of a role.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Privilege { $($(#[$doc])* $name,)* }

        impl Privilege {
            /// All of them: `continuity:*`.
            pub const ALL: &[Privilege] = &[$(Self::$name),*];

            /// Its name in `rbac.yaml`.
            pub fn word(self) -> &'static str {
                match self { $(Self::$name => concat!("continuity:", $word),)* }
            }
        }
    };
}

privileges! {
    /// See the cluster's status, explanations and runbooks.
    ReadStatus "read_status",
    /// Read and export the audit log.
    ViewAudit "view_audit",
    /// See the pending plan and its approvals.
    ListPlans "list_plans",
    /// Ask for a dry run of the pending plan.
    Simulate "simulate",
    /// Request and withdraw plans.
    GeneratePlan "generate_plan",
    /// Hold, drain, restart, verify and reset the failover limits; take and verify backups.
    Operate "operate",
    /// Execute plans.
    TriggerManualFailover "trigger_manual_failover",
    /// Request a restore, or a plan that accepts unknown data loss.
    OverrideConstraints "override_constraints",
    /// Add, remove and readmit voters.
    ManageCluster "manage_cluster",
    /// Sign voter overrides and history declarations.
    EmergencyOverride "emergency_override",
    /// Reload the configuration files.
    ConfigurePolicy "configure_policy",
    /// Read query text and the logs of servers and agents.
    ViewActivity "view_activity",
}
