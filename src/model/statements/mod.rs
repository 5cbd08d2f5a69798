//! What an application's statements cost, and which errors they get.
//!
//! A `Ledger` keeps the last hour beside the server. Its texts go only to a user who asks for `Statements`. The
//! plane gets figures, with a query id or an SQLSTATE.

mod explain;
mod jumps;
mod ledger;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::WallTime;
pub use ledger::{Counters, Errors, Ledger, Sighting, Text, Work, id_of};

/// Where the figures come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// Samples of `pg_stat_activity`, which count no calls.
    #[default]
    Sessions,
    PgStatStatements,
    /// Redis's `INFO commandstats`.
    Commandstats,
}

/// A server's busiest statements, or its Redis commands.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Statements {
    pub(crate) at: WallTime,
    pub source: Source,
    /// The highest load comes first.
    pub statements: Vec<Statement>,
    pub omitted: usize,
    /// The commonest comes first. `None` if the server's log cannot tell.
    pub errors: Option<Vec<ErrorRate>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Statement {
    /// The `queryid` of `pg_stat_statements`, a digest of the text, or the name of a Redis command.
    pub query_id: String,
    pub database: String,
    /// Without its values.
    pub text: String,
    /// A whole call, if one is known.
    pub example: Option<String>,
    /// In the last 30 s.
    pub now: Rates,
    /// When it was first seen within the last hour.
    pub was: Option<Rates>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rates {
    pub age_ms: u64,
    /// How many sessions run it, on average.
    pub load: f64,
    pub calls_per_second: Option<f64>,
    pub mean_us: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ErrorRate {
    /// Or the first word of Redis's error.
    pub sqlstate: String,
    pub per_second: f64,
    pub usual_per_second: Option<f64>,
    /// The latest message, and its statement.
    pub message: String,
    pub statement: String,
}
