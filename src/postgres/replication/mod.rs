//! Streaming replication between the nodes. `Driver` calls these modules as it polls the server.
//!
//! - `slots` maintains a physical replication slot for each peer (`Slots`), using the flush
//!   positions that the peers' agents report.
//! - `physical_copies` keeps the owner's physical slots on every standby.
//! - `receivers` verifies, on a primary, that each connection under a member's name really is that
//!   member (`Receivers`). An unverified one raises a durability warning.
//! - `upstream` finds out why a standby is not streaming (`StreamingStall`), and falls back to the
//!   archive or a clone if the WAL it needs is gone. `source` has its queries.

pub(crate) mod busy_upstream;
pub(crate) mod downstream;
pub mod last_wal;
mod physical_copies;
pub(crate) mod receivers;
pub mod slots;
pub(crate) mod source;
pub mod upstream;
pub(crate) mod upstream_link;
