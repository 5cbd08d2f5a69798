//! What the driver needs to start and stop the server.
//!
//! Before a start, `data_identity` and `resetwal` check that the data belongs to the cluster's
//! history, and `partial_wal` removes incomplete segments. `release` implements `quorate release`.

pub(crate) mod data_identity;
pub mod lowering;
pub(crate) mod partial_wal;
pub mod release;
pub(crate) mod resetwal;
pub(crate) mod start;
pub mod stop;
