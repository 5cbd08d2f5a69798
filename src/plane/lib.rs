//! The control plane daemon. It monitors a cluster, makes plans, collects approvals and sends
//! commands to the agents. It never holds or grants the lease.
//!
//! `server` (gRPC) and `api` (HTTP) authenticate callers, and pass each `Request` to `runtime`. Its
//! loop gives it to the `Controller`, makes the resulting `Decision` durable in the store, and only
//! then sends its commands. Reading the audit log (`audit_log`, `exports`, `history`), recording
//! incidents (`recorder`), serving metrics (`monitoring`) and running simulations happen on other
//! threads.
//!
//! `supervisor` runs one such loop for each cluster on the threads of `workers`, and `clusters` routes
//! requests to them. With several planes, the loops run only while `leadership` has this one as the leader.
//!
//! The plane may crash at any moment: its decisions are in the store, and the progress of a running
//! plan is in the agents.

mod api;
mod audit_log;
mod certificates;
mod clusters;
mod coordination;
mod day;
mod drift;
mod etcd_space;
mod exports;
mod handover;
mod history;
mod lateness;
mod leadership;
mod link_check;
mod monitoring;
pub mod recorder;
mod resignation;
mod revocations;
mod rotation;
mod running;
mod runtime;
mod server;
pub mod storage;
pub mod supervisor;
mod whatif;
mod witnesses;
mod workers;
#[cfg(any(test, feature = "testing"))]
pub use monitoring::answers_for;
