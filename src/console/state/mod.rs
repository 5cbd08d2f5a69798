//! The parts of the console's model. `screens` and `dialogs` hold what is open, and the others accumulate over time.
//!
//! `update` passes incoming views and replies to `arrivals`, and connection changes to `planes`.
//! Each view updates each node's `Trace` (ten minutes of lag and φ) and the `charts`. `remedies` follows a
//! remedy to its result.
//! `readings` holds data fetched on demand, and `latency`
//! detects views that were delayed in transit.

pub(super) mod arrivals;
pub(super) mod charts;
pub(crate) mod dialogs;
pub(super) mod history;
pub(super) mod latency;
pub(crate) mod period;
pub(super) mod planes;
pub(super) mod readings;
pub(super) mod remedies;
pub(super) mod replay;
pub(crate) mod roster;
pub(crate) mod screens;
