//! Runbooks: YAML files that guide operators step by step, and the runs that walk through them.
//!
//! A runbook holds no authority. It reads the cluster view, and every change it leads to is an
//! ordinary request that an operator sends and that passes the usual checks (`control`). Runbooks
//! never delay an automatic failover.
//!
//! - [`Runbook`] is a checked file. Its conditions are CEL [`Expression`]s over [`Variables`].
//! - [`Library`] holds the built-in runbooks and the user's own.
//! - [`Runs`] is the durable state of a cluster's runs: a pure state machine that takes operators'
//!   inputs and [`Facts`], and returns events for the audit log. The control plane stores it in
//!   the same transaction as the engine's state, so after a crash a run continues at the same step
//!   and no request is sent twice.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod advance;
mod command;
mod definition;
mod expression;
mod library;
mod lint;
mod parse;
mod role_change;
mod run;
mod runs;
mod variables;
mod view;

#[cfg(test)]
mod tests;

pub use command::Rights;
pub use definition::Runbook;
pub use definition::Step;
pub use definition::StepBody;
pub use expression::{Evaluator, Expression, Template};
pub use library::Library;
pub use parse::FILE_MAX;
pub use parse::{Checker, is_name};
pub use run::{Facts, Submission};
pub use runs::Runs;
pub use runs::Submitted;
pub use variables::Variables;
