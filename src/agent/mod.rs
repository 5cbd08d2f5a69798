//! The agent: the daemon on each node. It votes, probes its peers, and is the only part of quorate
//! that controls the local database (the *resource*).
//!
//! - `machine` is the pure state machine. It decides when to vote, claim, renew and release the
//!   lease, and what state the resource should be in.
//! - `runtime` is the main loop. It feeds events to the machine and carries out its effects.
//! - `adapter` brings the resource to the desired state and reports what it observes.
//! - `encryption` has the servers offer TLS to each other, and then require it.
//! - `fencing` kills the server if the lease is not extended in time.
//! - `http` answers the health checks of load balancers.
//! - `routing` points poolers, proxies, DNS names and virtual IPs at the primary.
//! - `sentinel` tells Redis Sentinel clients where the primary is.

pub mod adapter;
pub(crate) mod encryption;
pub mod fencing;
pub(crate) mod http;
pub(crate) mod machine;
pub mod routing;
pub mod runtime;
mod sentinel;
mod start_error;
