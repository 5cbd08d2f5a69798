//! Data types shared by all crates. Nothing here reads a clock, a file or a socket.
//!
//! Operators declare a `Cluster` and a `Policy` (`topology`). Each agent sends a `NodeReport`
//! (`observation`) to the control plane. The plane decides on a `Plan` (`plan`), carries it out by
//! sending each agent a `Command` (`command`), and writes a `Record` (`record`) to the audit log.
//! The console and the command line display a `ClusterView` (`view`).
//!
//! Most of these types are serialised for the network, the store or a digest, so the names of their
//! fields and variants are part of a format.

pub mod ability;
pub mod approval;
pub mod avoidable_loss;
pub mod backoff;
pub mod backup;
pub mod charts;
pub mod client_errors;
pub mod command;
pub mod conf;
pub mod constraints;
pub mod cost;
mod data;
pub mod database;
pub mod digest;
pub mod drift;
pub mod drill;
pub mod edits;
pub mod encryption;
pub mod epoch_history;
pub mod error;
pub mod estimate;
pub mod evacuation;
pub mod event;
pub mod exposure;
pub mod finding;
#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
pub mod fleet;
pub mod flows;
pub mod freshness;
pub mod history;
mod id;
pub mod incident;
pub mod injected_bugs;
pub mod inspection;
pub mod invocation;
pub mod keys;
pub mod latency;
pub mod leader;
pub mod link;
pub mod logical;
pub mod loss;
pub mod maintenance;
pub mod message;
mod not_done;
pub mod notification;
pub mod observation;
pub mod operation;
pub mod outlook;
pub mod permission;
pub mod plan;
pub mod pooler_access;
pub mod pooler_ip;
pub mod position;
pub mod probe;
pub mod protection;
pub mod queried;
pub mod readiness;
pub mod reads;
pub mod reason;
pub mod record;
pub mod recovery;
pub mod region;
pub mod reload;
pub mod remedy;
pub mod report_changes;
mod report_messages;
pub mod request;
pub mod residency;
pub mod resilience;
pub mod restore;
pub mod revision;
pub mod rollout;
pub mod route;
pub mod rules;
pub mod runbook;
pub mod schedule;
pub mod seal;
pub mod service;
pub mod sessions;
pub mod share;
pub mod size;
pub mod staged_incident;
pub mod state;
pub mod statements;
pub mod strain;
pub mod supervised;
pub mod text;
pub mod time;
pub mod topology;
pub mod unlogged;
pub mod upgrade;
pub mod view;
pub mod view_queries;
pub mod vitals;
pub mod warming;
pub mod wording;
pub mod writes;

pub use data::{DataFault, DataFound};
pub use data::{DataMark, WalFingerprint};
pub use database::Capabilities;
pub use database::DatabaseKind;
pub use id::{ClusterId, Digest, Epoch, Member, NodeId, SyncSet, SyncStage, VoterSet};
pub use id::{Incarnation, Members};
pub use not_done::NotDone;
pub use position::{Lsn, Position, TimelineHistory};
pub use time::{Span, Timestamp, WallTime};
