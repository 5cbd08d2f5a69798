//! The handlers. Each does one job of the engine, and borrows only the parts that it needs.
//!
//! A handler is a struct of references with the current time, and its methods are in the module of
//! its job. A *reader* changes nothing; a *writer* changes the parts that it lists. Each declaration
//! also names its callers, which get a method that lends it their parts, as in `self.planner()`.

use std::collections::BTreeMap;

use quorate_model::reason::StateReason;
use quorate_model::state::ClusterState;
use quorate_model::topology::{Cluster, Policy};
use quorate_model::{NodeId, Timestamp, WallTime};

use crate::evidence::node::NodeEvidence;
use crate::parts::{Attempts, PendingPlanState, PlaneState, PrimaryHistory, Simulated, Triggers};
use crate::supervised::Supervision;
use crate::{Engine, Snapshot};

/// The type of a part.
macro_rules! part {
    (cluster) => { Cluster };
    (policy) => { Policy };
    (nodes) => { BTreeMap<NodeId, NodeEvidence> };
    (durable) => { Snapshot };
    (state) => { ClusterState };
    (state_why) => { StateReason };
    (plane) => { PlaneState };
    (last_primary) => { PrimaryHistory };
    (triggers) => { Triggers };
    (attempts) => { Attempts };
    (pending_plan) => { PendingPlanState };
    (supervision) => { Supervision };
    (simulated) => { Simulated };
}

/// Builds a handler from the parts of the engine, or of another handler.
macro_rules! lend {
    ($from:ident, $name:ident, [$($read:ident),*], [$($write:ident),*]) => {
        $name {
            now: $from.now,
            wall: $from.wall,
            $($read: &$from.$read,)*
            $($write: &mut $from.$write,)*
        }
    };
}

macro_rules! declare {
    ($(#[$meta:meta])* $name:ident, [$($read:ident),*], [$($write:ident),*]) => {
        $(#[$meta])*
        pub struct $name<'a> {
            pub(super) now: Timestamp,
            pub(super) wall: WallTime,
            $(pub(super) $read: &'a part!($read),)*
            $(pub(super) $write: &'a mut part!($write),)*
        }
    };
}

/// What one reader lends to another may outlive the lender, so readers are listed separately.
macro_rules! reader {
    (#[$doc:meta] $name:ident as $method:ident reads $reads:tt
     $(for [$($caller:ty),*])? $(and readers [$($reader:ident),*])?) => {
        declare!(#[$doc] #[derive(Clone, Copy)] $name, $reads, []);
        $($(impl $caller {
            pub(super) fn $method(&self) -> $name<'_> {
                lend!(self, $name, $reads, [])
            }
        })*)?
        $($(impl<'a> $reader<'a> {
            pub(super) fn $method(&self) -> $name<'a> {
                lend!(self, $name, $reads, [])
            }
        })*)?
    };
}

macro_rules! writer {
    (#[$doc:meta] $name:ident as $method:ident reads $reads:tt writes $writes:tt
     for [$($caller:ty),*]) => {
        declare!(#[$doc] $name, $reads, $writes);
        $(impl $caller {
            pub(super) fn $method(&mut self) -> $name<'_> {
                lend!(self, $name, $reads, $writes)
            }
        })*
    };
}

reader! {
    /// What the reports say about the nodes, the lease and the quorum.
    Evidence as evidence
    reads [cluster, policy, nodes, durable]
    for [Engine, Phases<'_>, BackupTasks<'_>, Rollouts<'_>, Assessor<'_>, Runner<'_>,
        Automation<'_>, Requests<'_>]
    and readers [Routing, RedisChecks, Backups, Limits, Ranking, Verifier, Planner, Health,
        Admission, Recovery, Status]
}

reader! {
    /// The state of the routes, and their steps in a plan.
    Routing as routing
    reads [cluster, policy, nodes, durable]
    for [Engine, Runner<'_>, Requests<'_>]
    and readers [Sharing, Verifier, Planner, Health, Status]
}

reader! {
    /// What a Redis needs, and what it would lose.
    RedisChecks as redis
    reads [cluster, policy, nodes, durable]
    for [Assessor<'_>, Runner<'_>, Automation<'_>]
    and readers [Ranking, Verifier, Planner, Health, Recovery, Status]
}

reader! {
    /// The state of the backup repository.
    Backups as backups
    reads [cluster, policy, nodes, durable]
    for [Engine, BackupTasks<'_>]
    and readers [Planner, Status]
}

reader! {
    /// The traffic shares that are in force, and those that are declared.
    Sharing as sharing
    reads [cluster, policy, nodes, durable]
    for [Engine, Rollouts<'_>, Assessor<'_>, Runner<'_>, Automation<'_>, Requests<'_>]
    and readers [Evidence, Verifier, Planner, Health, Status]
}

reader! {
    /// The policy's constraints on a role change.
    Limits as limits
    reads [cluster, policy, nodes, durable, plane, last_primary]
    for [Engine]
    and readers [Ranking, Verifier, Planner, Health, Recovery, Status]
}

reader! {
    /// Checks and ranks the candidates, and assesses their data loss.
    Ranking as ranking
    reads [cluster, policy, nodes, durable, plane, last_primary, attempts]
    for [Engine, Assessor<'_>, Runner<'_>, Automation<'_>, Requests<'_>]
    and readers [Planner, Health, Recovery, Status]
}

reader! {
    /// Verifies a run or the current state.
    Verifier as verifier
    reads [cluster, policy, nodes, durable, plane, last_primary, attempts]
    for [Engine, Runner<'_>]
    and readers [Planner]
}

reader! {
    /// Drafts plans, and tells whether they still fit. A procedure reads the cluster through it.
    Planner as planner
    reads [cluster, policy, nodes, durable, state_why, plane, last_primary, attempts, supervision]
    for [Engine, Runner<'_>, Automation<'_>]
    and readers [Health, Admission, Recovery, Status]
}

reader! {
    /// Derives the cluster's state and its warnings.
    Health as health
    reads [cluster, policy, nodes, durable, state_why, plane, last_primary, triggers, attempts, supervision]
    for [Engine, Assessor<'_>, Automation<'_>]
    and readers [Recovery, Status]
}

reader! {
    /// Checks an operator's request before anything changes.
    Admission as admission
    reads [cluster, policy, nodes, durable, state_why, plane, last_primary, attempts, supervision]
    for [Engine, Requests<'_>]
    and readers [Recovery]
}

reader! {
    /// Finds the recovery options.
    Recovery as recovery
    reads [cluster, policy, nodes, durable, state, state_why, plane, last_primary, triggers,
        attempts, supervision]
    for [Engine, Automation<'_>]
    and readers [Status]
}

reader! {
    /// Builds the view and the explanations.
    Status as status
    reads [cluster, policy, nodes, durable, state, state_why, plane, last_primary, triggers,
        attempts, pending_plan, supervision, simulated]
    for [Engine]
}

writer! {
    /// Changes the phase and the pending plan.
    Phases as phases
    reads [cluster, policy, nodes, state]
    writes [durable, triggers, pending_plan]
    for [Engine, Rollouts<'_>, Assessor<'_>, Runner<'_>, Automation<'_>, Requests<'_>]
}

writer! {
    /// Starts backup tasks, and records their results.
    BackupTasks as backup_tasks
    reads [cluster, policy, nodes]
    writes [durable]
    for [Engine, Runner<'_>, Requests<'_>]
}

writer! {
    /// Advances a rollout, and notes when the shares have to change.
    Rollouts as rollouts
    reads [cluster, policy, nodes, state]
    writes [durable, triggers, pending_plan]
    for [Engine, Runner<'_>, Automation<'_>, Requests<'_>]
}

writer! {
    /// Takes in reports, and updates the primary, the verdicts and the cluster's state.
    Assessor as assessor
    reads [policy, plane]
    writes [cluster, nodes, durable, state, state_why, last_primary, triggers, attempts,
        pending_plan, supervision]
    for [Engine]
}

writer! {
    /// Carries out a plan.
    Runner as runner
    reads [cluster, policy, state, state_why, plane, last_primary]
    writes [nodes, durable, triggers, attempts, pending_plan, supervision]
    for [Engine, Automation<'_>, Requests<'_>]
}

writer! {
    /// Starts the role changes that the policy calls for.
    Automation as automation
    reads [cluster, policy, state, state_why, plane]
    writes [nodes, durable, last_primary, triggers, attempts, pending_plan, supervision]
    for [Engine]
}

writer! {
    /// Carries out operators' requests.
    Requests as requests
    reads [cluster, policy, state, state_why, plane, last_primary]
    writes [nodes, durable, triggers, attempts, pending_plan, supervision]
    for [Engine]
}
