//! Running a plan step by step, and verifying the result.
//!
//! `run` starts a `Run`, keeps each step within its budget, and records the outcome. The plan's
//! `Procedure` derives each `StepStatus` from the reports alone, so a restarted plane continues where
//! the cluster is. After the last step, `verification` checks the result and computes its
//! confidence.

mod peer_poolers;
mod pooler_ip;
mod routing;
pub(super) mod run;
pub(super) mod verification;
