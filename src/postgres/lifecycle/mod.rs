//! Starting, promoting and stopping the server.
//!
//! `Driver::reach` passes each goal to one of three modules: `standby` follows an upstream or
//! detaches from it, `promotion` makes the server primary, and `stop` stops it and produces the
//! `StopEvidence` that no process remains. `start` always starts the server as a standby.
//! `choice` decides, without I/O, whether the data can follow as it is.
//!
//! Before a start, `data_identity` and `resetwal` check that the data belongs to the cluster's
//! history, and `partial_wal` removes incomplete segments. `Programs` finds and runs PostgreSQL's
//! binaries, with the variables of `ServerEnvironment`. `release` implements `quorate release`.

pub(super) mod choice;
pub(super) mod data_identity;
pub mod lowering;
pub(super) mod partial_wal;
pub(super) mod promotion;
pub mod release;
pub(super) mod resetwal;
pub(crate) mod standby;
pub(crate) mod start;
pub mod stop;
mod unlogged;
