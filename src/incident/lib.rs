//! Incidents, and the evidence that is built from them.
//!
//! - [`Incidents`] is the durable state machine in the control plane. It watches the cluster view
//!   and new audit records, opens and resolves incidents, and takes operators' notes and reviews.
//!   Each change is an [`Event`] for the audit log, with the whole incident as its evidence.
//! - [`Ledger`] reads the audit log back, and summarises any period of it. The log is the history;
//!   `Incidents` keeps only what operators can still change.
//! - [`postmortem`] and [`report`] turn that summary into documents.
//!
//! Incidents only describe. Nothing here changes or delays a decision of the engine.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod changes;
pub mod data_flows;
mod ledger;
mod partial;
pub mod postmortem;
pub mod recovery_tests;
pub mod report;
mod requests;
mod tracker;

pub use ledger::Ledger;
pub use tracker::Event;
pub use tracker::{Incidents, Observation};

/// The kind of the audit records of incidents.
pub const KIND: &str = "incident";
