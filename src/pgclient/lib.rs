//! Sessions to a PostgreSQL server, and the SQL that quorate sends through them.
//!
//! `session` connects, and bounds every query in time. `sql` has the queries of the regular poll. The other modules read
//! activity and statistics, or carry out one of an operator's remedies. `remote` polls a server that has no agent.
//!
//! Nothing here starts, stops or promotes a server, or knows of the lease.

pub mod activity;
mod catalog_watch;
pub mod commit_waits;
pub mod corruption;
pub mod hot_ranges;
pub mod lock_queue;
pub mod lookups;
pub mod overrides;
pub mod prepared;
pub mod remedies;
pub mod remote;
mod role_limits;
pub mod running_settings;
pub mod secrets;
pub mod session;
pub mod sql;
pub mod statements;
mod transactions;
pub mod vitals;
pub mod workload;
