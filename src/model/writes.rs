//! Whether applications can write. A primary's `WriteRecord` is the evidence, and the answer is the worst
//! effect among a view's findings.

use serde::{Deserialize, Serialize};

use crate::Span;

/// What became of a primary's test writes, which commit as a client's do. Its times are ages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WriteRecord {
    /// The last write that completed; `None` if none has since the promotion or the agent's start.
    pub completed: Option<Span>,
    /// How long that one took.
    pub latency: Option<Span>,
    /// The write that has had no answer yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Span>,
    /// The server's error, unless a write has completed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clients: Option<Refusals>,
    /// Another error that clients keep getting for their writes or logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_error: Option<String>,
}

/// Clients' writes that the server has refused lately, by its own count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusals {
    /// The error's code, such as `OOM`.
    pub error: String,
    /// For how long it has refused all of them; `None` if it accepts some.
    pub of_all: Option<Span>,
}

impl WriteRecord {
    /// The time without a completed write, if there is evidence that writes fail.
    pub fn failing_for(&self) -> Option<Span> {
        const SLOW: Span = Span::secs(1);
        let is_failing = self.refused.is_some() || self.waiting >= Some(SLOW);
        let own = self.completed.or(self.waiting).filter(|_| is_failing);
        own.max(self.clients.as_ref().and_then(|clients| clients.of_all))
    }
}

/// The answer to "can applications write?". The order is from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Writes {
    Yes,
    Partly,
    Unknown,
    No,
}

impl Writes {
    /// Whether there is fresh evidence that some application can write.
    pub fn is_possible(self) -> bool {
        matches!(self, Self::Yes | Self::Partly)
    }

    /// The answer as one word, for a table's column.
    pub fn word(self) -> &'static str {
        match self {
            Self::Yes => "yes",
            Self::Partly => "partly",
            Self::No => "no",
            Self::Unknown => "unknown",
        }
    }

    pub fn sentence(self) -> &'static str {
        match self {
            Self::Yes => "Applications can write",
            Self::Partly => "Some applications cannot write",
            Self::No => "Applications cannot write",
            Self::Unknown => "Unknown whether applications can write",
        }
    }
}
