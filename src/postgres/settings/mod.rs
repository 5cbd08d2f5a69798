//! The PostgreSQL settings that could break quorate's guarantees, listed in `TABLE`.
//!
//! Each `Setting` has one of three kinds. All other settings are left to the user.
//!
//! - Enforced (`Kind::Fixed`): passed on the server's command line at every start, where files,
//!   `ALTER SYSTEM` and reloads cannot override them. They are passed even if the user's value is
//!   acceptable, because a later reload could change it.
//! - Managed (`Kind::Moving`): changed while the server runs, so they cannot be on the command
//!   line. The agent writes their values (`Moving`) to `postgresql.auto.conf`, which overrides the
//!   other files. At every poll, `reconcile` reverts any that differ.
//! - Monitored (`Kind::Guarded`): checked, and reported if unsafe. An unsafe `synchronous_commit`
//!   raises a durability warning (`warnings`, `monitored`, `durability`).
//!
//! `needed` has the settings that only some features depend on.

pub mod cluster_wide;
pub(super) mod durability;
pub(super) mod exempt;
pub(super) mod managed;
pub(super) mod monitored;
pub mod needed;
pub(super) mod pending;
pub(super) mod reconcile;
pub(super) mod startup_check;
pub(super) mod sync_active;
mod unmonitored;
pub(super) mod warnings;
