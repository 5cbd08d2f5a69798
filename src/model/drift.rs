//! Differences between the settings that a cluster's processes are running with.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ClusterId;
use crate::notification::Severity;

/// One setting's value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Setting {
    /// The value itself.
    Text(String),
    /// 16 bits of the hash of a value that may contain a secret: enough to notice a difference, and
    /// too few to confirm a guess.
    Hidden(u16),
}

/// A process's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// By section (`policy`, `postgresql` and so on), and then by key.
    pub sections: BTreeMap<String, BTreeMap<String, Setting>>,
    /// A PostgreSQL server's rules for network connections, in order; `None` if they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hba: Option<Vec<HbaRule>>,
    /// Why a section could not be read.
    pub unknown: Option<String>,
}

/// A line of `pg_hba.conf`, without its options, which may hold secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HbaRule {
    /// `host`, `hostssl` and so on.
    pub kind: String,
    pub databases: Vec<String>,
    pub users: Vec<String>,
    /// A network as `ADDRESS/BITS`, a host name, or a keyword such as `all`.
    pub address: String,
    pub method: String,
    /// The entries of its map in `pg_ident.conf`; `None` if it has no map, or if they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub map: Option<Vec<String>>,
}

/// What one server has and another lacks, although replication does not carry it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    pub from: crate::NodeId,
    pub to: crate::NodeId,
    /// One line for each thing that `to` lacks.
    pub lacking: Vec<String>,
}

/// A setting that differs between two processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Drift {
    /// Their cluster.
    pub cluster: ClusterId,
    /// The section and the key, such as `postgresql.max_connections`.
    pub key: String,
    /// The first process: a node's name, or `plane`.
    pub node_a: String,
    /// The second process.
    pub node_b: String,
    /// The first one's region; empty for the plane.
    pub region_a: String,
    /// The second one's region.
    pub region_b: String,
    /// The first one's value; `None` if it has none.
    pub value_a: Option<String>,
    /// The second one's value.
    pub value_b: Option<String>,
    /// How much it matters.
    pub severity: Severity,
}

/// The most rules or users that are named.
pub(crate) const NAMED_MAX: usize = 3;

impl Difference {
    pub fn named(&self) -> String {
        let (first, rest) = self.lacking.split_at(self.lacking.len().min(NAMED_MAX));
        first.join(", ") + if rest.is_empty() { "" } else { ", and more" }
    }
}
