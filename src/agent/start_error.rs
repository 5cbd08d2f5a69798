//! Why an agent does not start, or has to exit.

/// Why an agent does not start, or has to exit.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The voter's store cannot be used.
    #[error(transparent)]
    Store(#[from] quorate_store::StoreError),
    /// An address or certificate cannot be used.
    #[error(transparent)]
    Wire(#[from] quorate_wire::Refused),
    /// The TLS files cannot be used.
    #[error(transparent)]
    Tls(#[from] quorate_wire::tls::TlsError),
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
