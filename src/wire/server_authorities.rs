//! An agent's request for the certificates that verify a peer's server.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::Client;

pub const KIND: &str = "server-authorities";
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

/// Each certificate's DER in hex, or why the server cannot be verified. `None` while it does not answer.
pub type Reply = Option<Result<BTreeSet<String>, String>>;

impl Client {
    pub async fn server_authorities(&self) -> Reply {
        self.send(KIND, &(), ANSWERED_WITHIN).await.ok()?
    }
}
