//! Asks an agent which version of PostgreSQL is installed. Its reports have that only once a minute.

use std::time::Duration;

use crate::{Client, Refused};

/// The kind of the envelopes. The request is empty.
pub const KIND: &str = "installed";

impl Client {
    /// The version that the server's next start would run; `None` if it is unknown.
    pub async fn installed_version(&self) -> Result<Option<String>, Refused> {
        self.send(KIND, &(), Duration::from_secs(10)).await
    }
}
