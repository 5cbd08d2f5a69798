//! Why an agent does not start, or has to exit.

use super::adapter;

/// Why an agent does not start, or has to exit.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The voter's store cannot be used.
    #[error(transparent)]
    Store(#[from] crate::store::StoreError),
    /// PostgreSQL is missing or not supported.
    #[error(transparent)]
    Program(#[from] adapter::postgres::ProgramError),
    /// An address or certificate cannot be used.
    #[error(transparent)]
    Wire(#[from] crate::wire::Refused),
    /// The TLS files cannot be used.
    #[error(transparent)]
    Tls(#[from] crate::wire::tls::TlsError),
    /// The node was released with `quorate release`. Restarting the agent does not help.
    #[error("{0}")]
    Released(String),
    /// A restore has stopped the server. The next agent process replaces the node's data.
    #[error("the agent has to be started again to complete a restore")]
    Restart,
    /// Any other error, as a message.
    #[error("{0}")]
    Other(String),
}

pub(super) fn other(what: &str, error: std::io::Error) -> StartError {
    StartError::Other(format!("{what}: {error}"))
}
