//! The adapter for PostgreSQL 13 to 18: brings the local server to the requested state, monitors
//! it, and reports to the agent.
//!
//! The `driver` receives each `Goal` (stopped, standby or primary) through a `Port`, works until it is reached, and
//! then polls the server. It sends every result back to the agent. A new goal cancels the work on the previous one.
//!
//! `roles` decides which steps reach a goal, and the driver takes them. Each other module is one topic. Its state
//! has its own type, which borrows the `Setup`, the `Connection` and the `Report`, and knows nothing of the driver.
//!
//! The server is never writable unless the goal is `Primary`: it always starts as a standby, and
//! only a promotion makes it writable. A postmaster exit is detected immediately through a pidfd,
//! without waiting for the next poll.
//!
//! Sessions and SQL are in `quorate_pgclient`, and files and programs in `quorate_pgdata`. This crate decides what to do
//! with them. It never decides a role: that is its goal.

pub mod archive;
pub mod backup;
pub mod client_errors;
mod connection;
pub mod conninfo;
pub mod database;
mod driver;
mod failure;
pub mod host_needs;
pub mod lifecycle;
pub mod logical;
pub mod monitor;
mod process;
pub mod rebuild;
pub mod replication;
mod report;
mod roles;
pub mod settings;
mod setup;
pub mod tls;
pub mod unlogged;
pub mod upgrade;
