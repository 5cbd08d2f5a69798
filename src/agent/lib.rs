//! The agent: the daemon on each node. It votes, probes its peers, and is the only part of quorate
//! that controls the local database (the *resource*).
//!
//! This crate joins the others and decides nothing about the lease. `runtime` is the main loop. It feeds events to
//! `quorate_machine`, and carries out its effects through an adapter, `quorate_fencing` and `quorate_routing`.
//!
//! - `databases` chooses the adapter, and `combined` runs PostgreSQL and Redis under one lease.
//! - `unmanaged` observes a server that waits for its adoption.
//! - `encryption` has the servers offer TLS to each other, and then require it.
//! - `sentinel` tells Redis Sentinel clients where the primary is.

mod combined;
mod databases;
mod encryption;
pub mod runtime;
mod sentinel;
mod start_error;
pub mod unmanaged;
