//! The tasks that talk to planes and agents.
//!
//! For each plane, `link` runs a task that streams cluster views and reconnects when the stream
//! breaks. `CommandExecutor` (in `requests`) sends each change in a task of its own. Both report to
//! the event loop through a channel of `Event`s, so the screen never waits for the network.

pub(super) mod link;
pub(super) mod proofs;
pub(super) mod reader;
pub(super) mod requests;
