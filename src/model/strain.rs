//! Signs that a server or its storage is slow, although it has not failed.

use serde::{Deserialize, Serialize};

/// What an agent has measured besides its health checks. Older agents send none of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Strain {
    /// A late poll is the only cause of the primary's durability warning.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) late_poll: bool,
}

impl Strain {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
