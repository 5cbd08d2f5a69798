//! Drills: a runbook, some faults and a set of objectives, played for a score.
//!
//! - [`Drill`] is a checked file; [`built_in`] lists those that ship with quorate.
//! - [`session::Session`] is one playing of it: a pure state machine that decides when each fault is due,
//!   keeps the score and writes the debrief. It is the only holder of future faults and answers.
//! - [`Runner`] does the I/O. It builds the lab, runs the write load, injects the faults after
//!   writing each to the [`faults`] journal, reports to the control plane and heals at the end.
//! - `random` has an incident of the lab in place of faults and a runbook.
//! - `script` plays the participant in `--auto` mode.
//!
//! A drill has no authority of its own: participants and scripts send ordinary requests.

mod debrief;
mod definition;
mod faults;
mod lessons;
mod parse;
mod penalties;
pub mod random;
mod runner;
mod score;
mod script;
pub mod session;

#[cfg(test)]
mod tests;

pub use definition::built_in;
pub use definition::{Drill, Fault, Objective, Place};
pub use runner::{DrillError, Runner, Setup, end};
