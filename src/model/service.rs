//! A service that agents watch but do not start or stop, such as the web servers behind an HAProxy.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// How a service's health is checked, on each node and through each route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// The path of an HTTP request that must return 2xx; `None` to only open a TCP connection.
    pub health_path: Option<String>,
    /// The CA certificates for HTTPS; `None` for plain HTTP.
    pub ca: Option<PathBuf>,
}
