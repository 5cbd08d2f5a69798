//! The invariants that must hold in every simulation run.
//!
//! The `World` reports acknowledgements, promotions and votes to the `Oracle`, which records a
//! `Violation` for each broken invariant. `checks` compares leases, reports and views with the true
//! state, `last_copy` watches what agents delete, and `recovery_options` checks that every unhealthy
//! state offers a usable option.

pub(super) mod checks;
mod last_copy;
pub(super) mod oracle;
pub(super) mod recovery_options;
