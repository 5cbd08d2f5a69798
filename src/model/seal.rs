//! What the control plane signs about its audit log, and the requests that export it.
//!
//! A hash chain shows that records belong together, but not that none was cut off the end or that
//! the whole chain was not rebuilt. A signed [`Statement`] about the chain's head shows both.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ClusterId, NodeId, WallTime};

/// A position in the hash chain. The hash covers every record up to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The record's number.
    pub number: u64,
    /// The record's hash.
    pub hash: String,
}

/// What a [`Seal`] attests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The cluster whose audit log it describes.
    pub cluster: ClusterId,
    /// When it was signed, by the plane's wall clock.
    pub at: WallTime,
    /// The newest record that it covers.
    pub head: Head,
    /// Set if an operator accepted that the log no longer contains the heads signed before: who,
    /// and why. A head has it once; an export has the log's last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted_loss: Option<String>,
    /// Set if it seals an export.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub export: Option<Exported>,
}

/// The contents of a sealed export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exported {
    /// The version of the export format.
    pub version: u32,
    /// The user who requested it.
    pub requested_by: String,
    /// Which records it has.
    pub filter: Filter,
    /// How many records it has.
    pub count: u64,
    /// The running checksum after its last record.
    pub checksum: String,
    /// The newest head that each agent had stored.
    pub witnesses: BTreeMap<NodeId, Head>,
    /// Why the plane considers its own log broken; `None` if it does not.
    pub broken: Option<String>,
}

/// A [`Statement`] signed with the key of the plane's TLS certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seal {
    /// The statement as JSON, exactly as it was signed.
    pub statement: String,
    /// The signature scheme's number in the TLS registry.
    pub scheme: u16,
    /// The signature, in Base64.
    pub signature: String,
    /// The plane's certificate and its intermediates, as Base64 DER.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<String>,
}

impl Seal {
    /// The statement, without checking the signature; `None` if it is malformed.
    pub fn claimed(&self) -> Option<Statement> {
        serde_json::from_str(&self.statement).ok()
    }
}

/// Selects audit records. The default selects all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// The earliest time, inclusive.
    pub from: Option<WallTime>,
    /// The latest time, exclusive.
    pub to: Option<WallTime>,
    /// Only records of this actor.
    pub actor: Option<String>,
    /// Only records of this kind.
    pub kind: Option<String>,
    /// The first and last record number, inclusive.
    pub records: Option<(u64, u64)>,
    /// Record numbers that count as inside `records`.
    pub also: Vec<u64>,
}

/// The most single records that a filter may name.
pub const ALSO_MAX: usize = 1_000;

impl Filter {
    /// Selects these records and no others. The numbers have to ascend.
    pub fn exactly(numbers: Vec<u64>) -> Result<Self, String> {
        let run = numbers.chunk_by(|a, b| a + 1 == *b).next().ok_or("no record is selected")?;
        let records = Some((run[0], run[run.len() - 1]));
        let also = numbers[run.len()..].to_vec();
        match also.len() {
            ..=ALSO_MAX => Ok(Self { records, also, ..Self::default() }),
            _ => Err(format!(
                "a selection with gaps is limited to {ALSO_MAX} records; narrow it, or use `quorate audit export`"
            )),
        }
    }
}

impl std::fmt::Display for Filter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let range = self.records.map(|(first, last)| {
            if first == last { first.to_string() } else { format!("{first} to {last}") }
        });
        let numbers =
            Vec::from_iter(range.into_iter().chain(self.also.iter().map(ToString::to_string)));
        let parts = [
            (!numbers.is_empty()).then(|| format!("records {}", numbers.join(", "))),
            self.from.map(|from| format!("from {}", from.seconds())),
            self.to.map(|to| format!("before {}", to.seconds())),
            self.actor.as_ref().map(|actor| format!("actor {actor}")),
            self.kind.as_ref().map(|kind| format!("kind {kind}")),
        ];
        f.write_str(&parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

/// The layout of an export's lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExportFormat {
    /// One JSON object a line: the derived fields, the stored record and a checksum.
    Jsonl,
    /// One row a record: the derived fields, the record's hash and a checksum.
    Csv,
    /// The stored records alone, without checksums or a seal.
    Stored,
}

/// Asks for one page of an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExportRequest {
    /// Begins an export of the records that exist now.
    Begin {
        /// The layout of the lines.
        format: ExportFormat,
        /// Which records to export.
        filter: Filter,
    },
    /// Continues the export with this id.
    Next(u64),
}

/// One page of an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportPage {
    /// The id for [`ExportRequest::Next`]; `None` on the last page, which ends with the seal.
    pub next: Option<u64>,
    /// Whole lines, each ending with a newline.
    pub lines: String,
    /// How many records have been read so far, including those that the filter left out.
    pub read: u64,
    /// How many records there are to read.
    pub total: u64,
    /// How many records have been exported so far.
    pub count: u64,
    /// Why the plane considers its own log broken; `None` if it does not.
    pub broken: Option<String>,
}
