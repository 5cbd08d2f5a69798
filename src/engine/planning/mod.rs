//! Decides whether the primary has to change, to which node, and at what data loss.
//!
//! `triggers` reacts to a failed, unhealthy or non-preferred primary with a `PlanRequest`, as an
//! operator's request does. `plans` has a procedure turn that into a `Plan`, or a `NoPlan` with the
//! failed check.
//!
//! For that, `constraints` applies the policy, `candidates`, `readiness` and `resume` check and
//! rank the targets, and `loss` assesses the data loss. `stalemate` stops retries that cannot
//! succeed.

mod aftermath;
mod avoidable_loss;
mod blocked_port;
pub mod candidates;
mod companion;
pub(super) mod constraints;
pub mod costs;
#[cfg(test)]
mod costs_tests;
mod defects;
pub(super) mod footprint;
mod former_primary;
mod frozen_volume;
pub(super) mod loss;
#[cfg(test)]
mod loss_tests;
#[cfg(test)]
mod pending_tests;
pub mod plans;
pub(super) mod readiness;
mod redis_primary;
mod redis_versions;
pub(super) mod resume;
pub(super) mod slots;
pub(super) mod stalemate;
mod succession;
#[cfg(test)]
mod trigger_tests;
pub(super) mod triggers;
pub(super) mod unlogged;
#[cfg(test)]
mod unlogged_tests;
