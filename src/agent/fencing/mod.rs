//! Stops this node's server when its lease ends, even if the agent hangs or dies.
//!
//! The agent's loop passes every new lease deadline to two independent mechanisms. Each kills the
//! server when the deadline passes:
//!
//! - `self_fence::Fence` is a thread in the agent.
//! - `guard::Guard` is a separate process, which `guard_supervisor` starts and keeps up to date.
//!
//! Both first try to make a Redis read-only (`demotion`), and leave it running if that is confirmed.
//!
//! `managed_server::ManagedServer` records which processes and directories belong to the server,
//! and proves that it has stopped. `standby_latch` then makes it start as a standby. `copies`
//! detects writable servers on copies of this node's data.

pub(crate) mod copies;
pub(super) mod deadline;
pub(super) mod demotion;
pub mod guard;
pub(crate) mod guard_supervisor;
pub mod managed_server;
pub(crate) mod self_fence;
pub(super) mod standby_latch;
