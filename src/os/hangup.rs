//! SIGHUP, which tells a service to reload its configuration.

use std::io::IsTerminal as _;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGHUP. On a terminal the signal keeps its default action, so that closing the terminal
/// still ends the process.
#[derive(Debug)]
pub struct Hangup(Option<Signal>);

impl Hangup {
    /// Installs the handler.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub fn listen() -> std::io::Result<Self> {
        let is_service = !std::io::stderr().is_terminal();
        is_service.then(|| signal(SignalKind::hangup())).transpose().map(Self)
    }

    /// Waits for the next signal.
    pub async fn recv(&mut self) {
        match &mut self.0 {
            Some(signal) => _ = signal.recv().await,
            None => std::future::pending().await,
        }
    }
}
