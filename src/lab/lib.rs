//! The lab: a real cluster in one directory on this machine, for trials, tests and drills.
//!
//! `Lab::create` writes certificates and configuration from `Options` (`layout`), then starts the
//! agents, the plane and a proxy (`net`) that carries the traffic between nodes and can partition
//! them. `State` is saved in `lab.json`, so that later commands can inject faults. `load` writes to
//! a `Target` and counts lost rows; `measure` repeats a fault under that load, and `incidents`
//! stages trouble inside the servers.
//!
//! Every process is the real program. The lab deliberately has no access to an agent or a plane
//! that production lacks.

mod active_active;
pub mod approver;
pub mod background_load;
mod backups;
mod baseline;
mod client;
mod cluster;
mod engine;
pub mod incidents;
mod layout;
pub mod load;
pub mod measure;
pub mod net;
pub mod pgbouncer;
mod planes;
pub mod ports;
mod process;
mod redis;
mod regions;
mod supervisors;
pub mod workload;

pub use client::Target;
pub use cluster::NodeState;
pub use cluster::{Lab, LabError, What};
pub use engine::Engine;
pub(crate) use layout::SCRIPTED_APPROVER;
pub use layout::{Options, User};
pub use planes::PlaneState;
pub use regions::Layout;
