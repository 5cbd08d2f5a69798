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
pub(crate) mod durability;
pub(crate) mod exempt;
pub(crate) mod managed;
pub(crate) mod monitored;
pub mod needed;
pub(crate) mod pending;
pub(crate) mod startup_check;
pub(crate) mod state;
pub(crate) mod sync_active;
mod unmonitored;
pub(crate) mod warnings;
