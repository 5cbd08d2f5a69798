//! Data types shared by all modules. Nothing here reads a clock, a file or a socket.
//!
//! Operators declare a `Cluster` and a `Policy` (`topology`). Each agent sends a `NodeReport`
//! (`observation`) to the control plane. The plane decides on a `Plan` (`plan`), carries it out by
//! sending each agent a `Command` (`command`), and writes a `Record` (`record`) to the audit log.
//! The console and the command line display a `ClusterView` (`view`).
//!
//! Most of these types are serialised for the network, the store or a digest, so the names of their
//! fields and variants are part of a format.

pub mod approval;
pub mod avoidable_loss;
pub(crate) mod backoff;
pub mod backup;
pub(crate) mod charts;
pub(crate) mod client_errors;
pub mod command;
pub(crate) mod conf;
pub mod constraints;
pub(crate) mod cost;
pub mod data;
pub mod database;
pub mod drift;
pub mod drill;
pub(crate) mod edits;
pub mod encryption;
pub mod epoch_history;
pub mod error;
pub mod estimate;
pub mod evacuation;
pub mod event;
pub(crate) mod exposure;
pub mod finding;
pub mod fleet;
pub mod flows;
pub(crate) mod freshness;
pub mod history;
pub mod id;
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
pub mod not_done;
pub mod notification;
pub mod observation;
pub mod outlook;
pub mod plan;
pub mod pooler_access;
pub mod position;
pub mod probe;
pub mod protection;
pub(crate) mod queried;
pub mod readiness;
pub(crate) mod reads;
pub mod reason;
pub mod record;
pub mod recovery;
pub mod region;
pub mod reload;
pub mod residency;
pub mod resilience;
pub mod restore;
pub mod revision;
pub mod rollout;
pub mod route;
pub mod runbook;
pub mod schedule;
pub mod seal;
pub mod service;
pub(crate) mod sessions;
pub mod share;
pub mod size;
pub(crate) mod strain;
pub mod supervised;
pub mod text;
pub mod time;
pub mod topology;
pub mod upgrade;
pub mod view;
pub(crate) mod vitals;
pub mod warming;
pub mod words;
pub(crate) mod writes;

pub use data::{DataFault, DataFound, DataMark, LogPrint};
pub use database::{Capabilities, DatabaseKind};
pub use id::{
    ClusterId, Digest, Epoch, Incarnation, Member, Members, NodeId, SyncSet, SyncStage, VoterSet,
};
pub use not_done::NotDone;
pub use position::{Lsn, Position, TimelineHistory};
pub use time::{Span, Timestamp, WallTime};
