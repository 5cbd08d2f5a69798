//! A user's requests that take several calls, shared by the command line, the console and scheduled jobs.
//!
//! Each function sends ordinary requests through a `quorate_wire::Client`, and waits for their outcome. Nothing here prints,
//! asks a question, or has any authority of its own.

pub mod evacuation;
pub mod history;
pub mod inspection;
pub mod links;
pub mod node_changes;
pub mod verify;
