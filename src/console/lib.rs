//! The terminal interface, `quorate console`.
//!
//! `runner` turns keys, timers and network messages into `Event`s. The pure function `update`
//! applies each one to the `Model` and returns `Command`s, which `runner` performs. Each screen is
//! a module of `screen`. `view` draws it, with text from `presentation` and styles from `theme`.
//!
//! `input` maps keys and typed commands to actions and holds the confirmation dialogs. Help, the
//! key bar and the palette are generated from the same list of actions. `connection` talks to
//! planes and agents, `state` accumulates what they send, and `output` writes to the terminal.
//!
//! By design, no single key changes production, and `update` and `view` do no I/O and read no
//! clock. The console is a client: it depends on neither the agent nor the plane.

#![allow(
    clippy::too_many_lines,
    reason = "its pages and forms are not built from shared parts yet"
)]

mod connection;
pub mod event;
pub mod input;
pub mod model;
pub mod output;
mod runner;
mod saved;
mod screen;
mod settings;
mod state;
pub mod theme;
pub mod update;
pub mod view;

#[cfg(test)]
mod tests;

pub use output::screenshot::still;
pub use runner::Source;
pub use runner::{Local, run_with};
pub use runner::{Options, Step, run};
