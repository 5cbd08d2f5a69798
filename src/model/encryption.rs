//! How far a node is with the encryption of its replication.

use serde::{Deserialize, Serialize};

use crate::message::Message;

/// What an agent reports, unless the owner has declined TLS or the cluster is on one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Encryption {
    /// `cluster.yaml` has no `replication_tls`.
    Undecided {
        /// It has a Redis without TLS.
        has_plain_redis: bool,
    },
    /// Its server cannot offer TLS, or a test of a peer has failed, for this reason.
    Blocked(Message),
    /// It connects to its peers only with TLS.
    Required,
}
