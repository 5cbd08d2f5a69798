//! Stops this node's server when its lease ends, even if the agent hangs or dies.
//!
//! The agent's loop passes every new lease deadline to two independent mechanisms. Each pauses the
//! server when the deadline passes, and kills it if no new one arrives in time (`lapse`):
//!
//! - `self_fence::Fence` is a thread in the agent.
//! - `guard::Guard` is a separate process, which `guard_supervisor` starts and keeps up to date.
//!
//! A node with Redis is not paused. Both first try to make it read-only (`demotion`), and leave it running if that is confirmed.
//!
//! `managed_server::ManagedServer` records which processes and directories belong to the server,
//! and proves that it has stopped. `standby_latch` then makes it start as a standby. `copies`
//! detects writable servers on copies of this node's data.
//!
//! Nothing here asks the plane or a peer, or decides who holds the lease. It is given a deadline.

pub mod copies;
mod deadline;
pub mod demotion;
pub mod guard;
pub mod guard_supervisor;
mod lapse;
pub mod managed_server;
pub mod self_fence;
pub mod standby_latch;
