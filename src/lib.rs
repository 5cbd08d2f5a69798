//! quorate: failover for replicated databases.
//!
//! Agents observe their nodes, the control plane decides and records the decision, and the agents
//! act on it. The modules are layered: each may import only from lower layers. `tests/offline/tidy.rs`
//! lists the order and enforces it.

#![cfg_attr(not(test), warn(clippy::print_stderr))]

/// Like `eprint!`, but does not panic if standard error is a closed pipe or a full disk.
macro_rules! err {
    ($($arg:tt)*) => {
        drop(std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($arg)*)))
    };
}

/// The same for `eprintln!`.
macro_rules! errln {
    () => { err!("\n") };
    ($($arg:tt)*) => { err!("{}\n", format_args!($($arg)*)) };
}

/// Signs and verifies approvals.
pub mod access;
/// The daemon on each node: votes, probes its peers and manages the local database.
pub mod agent;
/// The hash-chained audit log.
mod audit;
/// The command line; the only module that may use all others.
pub mod cli;
/// Reads and validates the configuration files.
pub mod config;
/// The console: model, update, view.
pub mod console;
pub mod control;
mod drill;
/// Decision logic for one cluster: failure detection, candidates, plans and their execution. No
/// I/O.
pub mod engine;
mod evidence;
mod health;
pub mod incident;
/// A real cluster on this machine, for trials, tests and drills.
pub mod lab;
/// The lease protocol, which decides which node may accept writes. No I/O.
pub mod lease;
/// Data types shared by all modules.
pub mod model;
mod notify;
pub mod os;
/// The control plane daemon: receives reports, runs the engine and sends commands.
pub mod plane;
/// Renders a view as text for the console and the command line, in clauses ranked by importance.
pub mod presentation;
pub mod probe;
pub mod runbook;
pub mod setup;
/// A simulator that runs the production code on a virtual clock, for forecasts and tests.
pub mod sim;
/// Storage for records, in SQLite or in etcd.
pub mod store;
pub mod supervised;
/// The network protocol: envelopes, TLS and feeds. No other module uses protobuf.
pub mod wire;

/// Simulation runs spend most of their time allocating.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
