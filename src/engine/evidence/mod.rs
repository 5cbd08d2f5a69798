//! Turns the agents' reports into a verdict for each node, the current primary, and the state of
//! the cluster.
//!
//! Each report updates the node's `NodeEvidence`, whose `Detector` assesses the heartbeats. When a
//! node is silent, `observers` collects whether the other nodes still see it, and `health` scores
//! the nodes that report. `state` combines these on every evaluation, and adds the warnings from
//! `certificates`, `disk_space` and `warnings`.

pub mod certificates;
mod concerns;
pub mod detector;
pub mod disk_space;
pub(super) mod duplicate_agents;
mod events;
pub(super) mod health;
pub(crate) mod node;
pub(super) mod observers;
mod protection;
pub(super) mod state;
pub(super) mod warnings;
