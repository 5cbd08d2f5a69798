//! Asks an agent which version of PostgreSQL is installed. Its reports have that only once a minute.

use std::time::Duration;

use super::{Client, Refused};

/// The kind of the envelopes. The request is empty.
pub(crate) const KIND: &str = "installed";

impl Client {
    /// The version that the server's next start would run; `None` if it is unknown.
    pub(crate) async fn installed_version(&self) -> Result<Option<String>, Refused> {
        self.send(KIND, &(), Duration::from_secs(10)).await
    }
}
