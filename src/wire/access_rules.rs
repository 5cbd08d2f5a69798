//! An agent's request for the owner's rules in a peer's `pg_hba.conf`, or for its Redis users.

use std::time::Duration;

use quorate_model::Digest;
use serde::{Deserialize, Serialize};

use crate::Client;

/// The request is the digest of the rules that the caller knows.
pub const KIND: &str = "access-rules";
/// The same for Redis, whose rules are the server's run ID and the lines of `ACL LIST`.
pub const REDIS_KIND: &str = "redis-users";
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

#[derive(Debug, Serialize, Deserialize)]
pub struct Reply {
    pub is_primary: bool,
    /// `None` if the caller knows them, or the server has not loaded them.
    pub rules: Option<Vec<String>>,
}

impl Client {
    pub async fn access_rules(&self, kind: &str, known: &Digest) -> Option<Reply> {
        self.send(kind, known, ANSWERED_WITHIN).await.ok()
    }
}
