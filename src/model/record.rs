//! Audit records: what happened, under which rule, on what evidence and by whose authority.

use serde::{Deserialize, Serialize};

use crate::{ClusterId, Epoch, Timestamp, WallTime};

/// One audit event. The store appends it to the hash chain.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The cluster that it concerns.
    pub cluster: ClusterId,
    /// The monotonic clock of the process that made the decision.
    pub at: Timestamp,
    /// Wall-clock time, for display.
    pub wall: WallTime,
    /// The epoch known at that moment.
    pub epoch: Epoch,
    /// The rule that fired; 0 where no rule of the table did.
    pub rule: u16,
    /// Who caused it: `plane`, a user's identity or a node.
    pub actor: String,
    /// The kind of event: `verdict`, `phase`, `plan`, `command`, `approval`, …
    pub kind: String,
    /// The human-readable message.
    pub text: String,
    /// The evidence, as data.
    pub data: serde_json::Value,
}

/// The kinds of record that the program tells apart. The stored word is hashed, and may be any text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordKind {
    Approval,
    Command,
    Outcome,
    Phase,
    Plan,
    Refusal,
    Role,
    Runbook,
    State,
    Step,
    Verdict,
    Other,
}

impl RecordKind {
    pub fn named(word: &str) -> Self {
        match word {
            "approval" => Self::Approval,
            "command" => Self::Command,
            "outcome" => Self::Outcome,
            "phase" => Self::Phase,
            "plan" => Self::Plan,
            "refusal" => Self::Refusal,
            "role" => Self::Role,
            "runbook" => Self::Runbook,
            "state" => Self::State,
            "step" => Self::Step,
            "verdict" => Self::Verdict,
            _ => Self::Other,
        }
    }
}

impl Record {
    pub fn kind(&self) -> RecordKind {
        RecordKind::named(&self.kind)
    }
}

/// A record in the chain.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChainedRecord {
    /// Its number, from 1 without gaps.
    pub number: u64,
    /// SHA-256 of the previous record's canonical form, or 64 zeros.
    pub previous: String,
    /// SHA-256 over number, previous and record.
    pub hash: String,
    /// The audit event, without the fields that chain it.
    pub record: Record,
}

/// Units that can follow a measured number.
pub const UNITS: &[&str] =
    &["ns", "µs", "ms", "s", "min", "h", "d", "B", "kB", "KiB", "MiB", "GiB", "MB"];

/// The words of a message without its measurements. Numbers, their units and plan digests are
/// dropped; names that contain digits are kept.
pub fn shape(text: &str) -> Vec<&str> {
    let mut words: Vec<&str> = vec![];
    let mut after_number = false;
    for word in text.split_whitespace() {
        let core = word.trim_matches(|c: char| !c.is_alphanumeric());
        let number = core.starts_with(|c: char| c.is_ascii_digit());
        let digest = core.len() == 8
            && words.last() == Some(&"plan")
            && core.chars().all(|c| c.is_ascii_hexdigit());
        let unit = after_number && UNITS.contains(&core);
        if !(number || digest || unit) {
            words.push(word);
        }
        after_number = number || unit;
    }
    words
}

/// What the plane knew about a record's actor. It is part of the evidence, so that older releases,
/// which would drop a new field, compute the same hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

impl Origin {
    pub const KEY: &str = "actor_origin";
}

/// Proof that the records of one decision are durable, such as the store's `Receipt`.
pub trait Durable {
    /// The timestamp of the decision that was made durable.
    fn at(&self) -> Timestamp;
}

#[cfg(test)]
mod tests {
    use super::shape;

    #[test]
    fn the_shape_ignores_measurements_but_not_names() {
        assert_eq!(
            shape("node-2: silent for 1.3 s; 5 of 5 do not see it"),
            shape("node-2: silent for 1 min 02 s; 3 of 4 do not see it")
        );
        assert_ne!(
            shape("failover node-1 → node-2, loss none"),
            shape("failover node-1 → node-3, loss none")
        );
        assert_eq!(shape("plan 7dfac458: failover"), shape("plan beefbeef: failover"));
        assert_ne!(shape("failover a → b"), shape("failover b → a"));
    }
}

/// The result of verifying the audit log's hash chain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChainVerdict {
    /// Not checked yet.
    #[default]
    NotChecked,
    /// The plane keeps the audit log, and it is unreachable.
    Elsewhere,
    /// The chain is intact from the first record to this one.
    Verified {
        /// The number of the last verified record.
        to: u64,
    },
    /// The chain is broken.
    Broken {
        /// Where and how.
        how: String,
    },
    /// The store could not be read.
    Unreadable {
        /// The store's error message.
        why: String,
    },
    /// Free text, in a view that an earlier release saved.
    #[serde(untagged)]
    Text(String),
}

impl ChainVerdict {
    /// Whether the chain is known to be intact.
    pub fn holds(&self) -> bool {
        match self {
            Self::Verified { .. } => true,
            // An older plane reports the result only as text.
            Self::Text(words) => words.contains("verif") && !words.contains("not verified"),
            Self::NotChecked | Self::Elsewhere | Self::Broken { .. } | Self::Unreadable { .. } => {
                false
            }
        }
    }
    /// Whether it is known to be broken.
    pub fn is_broken(&self) -> bool {
        match self {
            Self::Broken { .. } => true,
            Self::Text(words) => words.contains("breaks"),
            _ => false,
        }
    }
}

impl std::fmt::Display for ChainVerdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NotChecked => f.write_str("not verified yet"),
            Self::Elsewhere => f.write_str("the plane has the audit log"),
            Self::Verified { to } => write!(f, "verified to record {to}"),
            Self::Broken { how } | Self::Text(how) => f.write_str(how),
            Self::Unreadable { why } => write!(f, "not verified: {why}"),
        }
    }
}
