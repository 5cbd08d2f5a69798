//! The end of a stopped primary's WAL, which its successor replays before it is promoted.

use std::sync::Arc;

use quorate_model::NodeId;

/// What the next promotion gets from the former primary.
#[derive(Clone, Debug, Default)]
pub enum LastWal {
    #[default]
    None,
    /// This lasts for a limited time.
    Fetching,
    Fetched(Arc<Fetched>),
}

#[derive(Debug)]
pub struct Fetched {
    pub from: NodeId,
    pub timeline: u32,
    /// In order. Each has its own address in its header.
    pub pages: Vec<u8>,
    /// Why there may be more.
    pub failure: Option<String>,
    /// The claim waits until this node has it.
    pub is_needed: bool,
}
