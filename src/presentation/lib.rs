//! Turns a cluster view into text, shared by the console and the command line.
//!
//! The output is a `Sentence`: a sentence of ranked clauses, each styled by an `Ink`. On a narrow
//! screen the least important clauses are dropped whole and counted; words are never truncated.
//!
//! `answers` and `next_step` build the summary. `headline` has the longer sentences, with the
//! forecasts from `outlook`, and `events` shortens audit records.
//! `recovery_options` lists what an operator can do, and
//! `recovery_reasons` explains each option. `phases` tracks a role change, `votes` counts the
//! quorum, `summary` is a cluster's row in the fleet list, `check` formats checks and candidates,
//! `nodes` fills the node table, and `number` formats durations and sizes.
//!
//! This crate knows nothing of colours, keys or terminals, and draws no conclusions of its own:
//! what the engine does not know is shown as unknown.

pub mod activity;
pub mod answers;
pub mod applications;
pub mod approval;
pub mod before;
pub mod cards;
pub mod channels;
pub mod check;
pub mod costs;
pub mod drill;
pub mod events;
pub mod headline;
pub mod incident;
pub mod jobs;
pub mod links;
pub mod next_step;
mod next_table;
pub mod nodes;
pub mod number;
pub mod outlook;
pub mod phases;
pub mod recovery_options;
pub mod recovery_reasons;
pub mod region;
pub mod role_change;
pub mod runbook;
pub mod statements;
pub mod story;
pub mod summary;
mod text;
pub mod votes;
pub mod write_path;

pub use text::SPARE;
pub use text::Sentence;
pub use text::{Gauge, Ink, line_of, wrap_words};

/// The notice shown wherever databases are simulated, with how to get real ones.
pub const SIMULATED: &str = "simulated databases; for real ones: apt-get install postgresql";

#[cfg(test)]
mod reason_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod words_tests;
