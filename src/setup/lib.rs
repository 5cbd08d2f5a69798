//! Setting up a cluster: its certificate authority, and the files of every host and user.
//!
//! `quorate init` describes the cluster as a [`Deployment`], with paths that it reads from
//! running PostgreSQL servers. The deployment becomes a [`FileSet`] in memory, which is written only
//! if it is valid and none of its files exists. `quorate pki` later opens the same [`Authority`] to
//! issue, renew and revoke certificates. [`check`] validates files without starting anything.
//!
//! Nothing here opens a network connection.

pub mod authority;
pub mod bundle;
pub mod check;
pub mod deployment;
pub mod edit;
mod files;
pub mod installation;
pub mod layout;
pub mod newcomer;
pub mod pki;
pub mod planes;
pub mod production;
mod renewal;
pub mod retirement;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use authority::Authority;
pub use deployment::Deployment;
pub use files::FileSet;

use std::path::Path;

/// Why a setup step failed.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The request cannot be carried out as given, and nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// A file cannot be read, written or used.
    #[error(transparent)]
    File(#[from] quorate_config::Problem),
    /// A key or a certificate could not be generated.
    #[error("could not create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
}

impl SetupError {
    fn file(path: &Path, why: impl std::fmt::Display) -> Self {
        quorate_config::Problem::file(path, why.to_string()).into()
    }
}

#[cfg(test)]
mod renewal_tests;
#[cfg(test)]
mod tests;
