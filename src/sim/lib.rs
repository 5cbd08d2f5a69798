//! Deterministic simulation of a cluster: hosts, network, disks, databases, clients, agents and
//! control planes on a virtual clock, driven by one seed.
//!
//! The simulator runs the production state machines (the plane's `engine`, the agent's `machine`,
//! the voters' `lease`) and replaces only their environment. A `Scenario` injects each `Fault` into
//! a `World`, which processes events in time order and yields an `Outcome`. An oracle, invisible to
//! the simulated processes, checks the invariants against what clients were told.
//!
//! Not modelled: query cost, backup duration, and the order of writes within one flush. A database
//! is a WAL of numbered writes; disk, network and promotion times are parameters
//! ([`crate::Conditions`]).
//!
//! It depends only on the pure crates, so a run needs no socket, disk or clock.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod chaos;
pub mod fleet;
pub mod forecast;
mod invariants;
mod net;
mod node;
mod plane;
mod queue;
mod random;
pub mod recording;
pub mod run;
pub mod scenario;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod whatif;
mod world;

#[cfg(test)]
mod dismissal_tests;
#[cfg(test)]
mod estimate_tests;
#[cfg(test)]
mod event_tests;
#[cfg(test)]
mod operations;
#[cfg(test)]
mod region_tests;
#[cfg(test)]
mod short_lease_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upgrade_tests;

pub(crate) use invariants::oracle::Violation;
pub use invariants::recovery_options::Walked;
pub use run::{Outcome, WarmCluster, run};
pub use scenario::Scenario;
pub(crate) use scenario::fault::{Fault, Whom};
pub use world::Conditions;

/// Simulation runs spend most of their time allocating.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
