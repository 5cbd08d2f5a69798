//! Operators' requests: plans, holds, drains and membership changes.
//!
//! The plane first calls a `would_*` method, which changes nothing and returns the failed check as
//! `NotDone`, so that the operator gets an answer at once. An accepted request then arrives as a
//! `OperatorRequest`, and `operator` dispatches it and writes the audit record. A refusal is audited as a
//! `RefusedRequest`.

mod alone;
pub(super) mod authorized;
pub(super) mod dismiss;
pub(super) mod drain;
pub mod hold;
pub(crate) mod operator;
pub(super) mod refused;
