//! Whether applications can write. The answer is the worst effect among a view's findings.

use serde::{Deserialize, Serialize};

use super::view::ClusterView;

/// The answer to "can applications write?". The order is from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Writes {
    Yes,
    Partly,
    Unknown,
    No,
}

impl Writes {
    /// Whether there is fresh evidence that some application can write.
    pub(crate) fn is_possible(self) -> bool {
        matches!(self, Self::Yes | Self::Partly)
    }

    pub(crate) fn sentence(self) -> &'static str {
        match self {
            Self::Yes => "Applications can write",
            Self::Partly => "Some applications cannot write",
            Self::No => "Applications cannot write",
            Self::Unknown => "Unknown whether applications can write",
        }
    }
}

impl ClusterView {
    /// Whether applications can write, through the routes if the cluster has any.
    pub(crate) fn writes(&self) -> Writes {
        self.assessment.as_ref().map_or(Writes::Unknown, |found| found.writes)
    }

    /// Whether a client that connects directly can write.
    pub(crate) fn database_writes(&self) -> Writes {
        self.assessment.as_ref().map_or(Writes::Unknown, |found| found.database_writes)
    }

    /// Whether the database accepts writes, but no application reaches it.
    pub(crate) fn is_unrouted(&self) -> bool {
        self.writes() == Writes::No && self.database_writes().is_possible()
    }
}
