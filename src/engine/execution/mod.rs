//! Running a plan step by step, and verifying the result.
//!
//! `run` starts a `Run`, sends the command for its current step, and records the outcome. `steps`
//! derives each `StepStatus` from the agents' reports alone, so a restarted plane continues where
//! the cluster is. After the last step, `verification` checks the result and computes its
//! confidence.

mod routing;
pub(super) mod run;
pub(super) mod steps;
pub(super) mod verification;
