//! Writes a sealed export, line by line.
//!
//! Each line ends with a running checksum: the start of SHA-256 over the previous checksum and the
//! rest of the line. It names the first altered line even where the hash chain cannot, in an extract
//! or a CSV file. The last line is the plane's seal over the final checksum.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate_model::seal::{ExportFormat, Exported, Filter, Head, Seal, Statement};
use quorate_model::{ClusterId, NodeId, WallTime, rules};
use sha2::{Digest as _, Sha256};

use crate::fields::{CSV_HEADER, Fields};
use crate::role_changes::RoleChanges;
use crate::stored::Stored;
use crate::{Broken, Verifier};

/// The version of the export format. Version 1 is a plain list of records, without a seal.
pub(crate) const VERSION: u32 = 2;

/// The running checksum.
#[derive(Clone, Debug, Default)]
pub(super) struct Checksum([u8; 32]);

impl Checksum {
    /// Adds a line without its own checksum, and returns the text that ends the line.
    pub(super) fn add(&mut self, line: &str, format: ExportFormat) -> String {
        self.0 = Sha256::new().chain_update(self.0).chain_update(line).finalize().into();
        let short = hex::encode(&self.0[..8]);
        match format {
            ExportFormat::Csv => format!(",{short}"),
            _ => format!(",\"checksum\":\"{short}\"}}"),
        }
    }

    pub(super) fn whole(&self) -> String {
        hex::encode(self.0)
    }
}

/// The text before and after the seal in the last line. In CSV, the seal is in Base64 in the
/// `signature` column.
pub(super) fn around_seal(format: ExportFormat) -> (&'static str, &'static str) {
    match format {
        ExportFormat::Csv => ("seal,,,,,,,,,,,,,,,,,,,,", ",,,,,"),
        _ => ("{\"seal\":", "}"),
    }
}

/// What the plane knows of its log without reading the store, which may have been edited.
#[derive(Clone, Debug)]
pub struct Known {
    /// The last record that the plane wrote.
    pub head: Head,
    /// The newest head that each agent has stored.
    pub witnesses: BTreeMap<NodeId, Head>,
}

/// An export in progress. Feed it every record from the first to the known head, including those
/// that its filter leaves out.
#[derive(Debug)]
pub struct Exporter {
    format: ExportFormat,
    filter: Filter,
    known: Known,
    /// The text of the last record that accepts a loss of records.
    accepted_loss: Option<String>,
    plans: RoleChanges,
    verifier: Verifier,
    checksum: Checksum,
    count: u64,
    broken: Option<Broken>,
}

impl Exporter {
    /// Begins an export, and appends its header, if it has one, to `lines`.
    pub fn begin(format: ExportFormat, filter: Filter, known: Known, lines: &mut String) -> Self {
        if format == ExportFormat::Csv {
            lines.extend([CSV_HEADER, "\n"]);
        }
        let (plans, verifier, checksum) = Default::default();
        Self {
            format,
            filter,
            known,
            accepted_loss: None,
            plans,
            verifier,
            checksum,
            count: 0,
            broken: None,
        }
    }

    /// Takes record `number` as the store holds it, and appends its line if the filter selects it.
    pub fn push(&mut self, number: u64, json: &str, lines: &mut String) {
        if self.format == ExportFormat::Stored {
            lines.extend([json, "\n"]);
        }
        let (stored, record) = match Stored::parse(json) {
            Ok(parsed) => parsed,
            Err(error) => {
                self.broken.get_or_insert(Broken { number, how: format!("unreadable: {error}") });
                return;
            }
        };
        if let Err(broken) = self.verifier.check_stored(&stored) {
            self.broken.get_or_insert(broken);
            self.verifier = Verifier::behind(stored.number + 1, stored.hash);
        }
        if self.known.head.number == stored.number && self.known.head.hash != stored.hash {
            self.broken.get_or_insert_with(|| Broken::rewritten(number));
        }
        if self.format == ExportFormat::Stored {
            return;
        }
        if record.rule == rules::AUDIT_LOSS_ACCEPTED {
            self.accepted_loss = Some(format!("{}: {}", record.wall.seconds(), record.text));
        }
        let plan = self.plans.observe(stored.number, &record);
        if !record.passes(stored.number, plan, &self.filter) {
            return;
        }
        let fields = Fields::of(stored.number, &record, plan);
        let start = lines.len();
        if self.format == ExportFormat::Csv {
            fields.write_csv(&stored, &record, lines);
        } else {
            // Plain data: it serialises without failing.
            let fields = serde_json::to_string(&fields).unwrap_or_default();
            let Stored { number, previous, hash, record } = stored;
            lines.extend([fields.trim_end_matches('}'), ",\"number\":", &number.to_string()]);
            lines.extend([",\"previous\":\"", previous, "\",\"hash\":\"", hash, "\",\"record\":"]);
            lines.push_str(record.get());
        }
        let end = self.checksum.add(&lines[start..], self.format);
        lines.extend([&end, "\n"]);
        self.count += 1;
    }

    /// How many records have been exported.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Call this when the store has no more records.
    pub fn end_of_log(&mut self) {
        let (last, _) = self.verifier.so_far();
        if last < self.known.head.number {
            self.broken.get_or_insert_with(|| Broken::missing(last + 1));
        }
    }

    /// The first break in the records so far.
    pub fn broken(&self) -> Option<&Broken> {
        self.broken.as_ref()
    }

    /// Appends the last line, with the seal that `sign` makes. `broken` is why the plane considers
    /// its log broken.
    ///
    /// # Errors
    /// Those of `sign`.
    pub fn finish<E>(
        self,
        (cluster, at, requested_by): (ClusterId, WallTime, String),
        broken: Option<String>,
        sign: impl FnOnce(&Statement) -> Result<Seal, E>,
        lines: &mut String,
    ) -> Result<(), E> {
        if self.format == ExportFormat::Stored {
            return Ok(());
        }
        let (number, hash) = self.verifier.so_far();
        let exported = Exported {
            version: VERSION,
            requested_by,
            count: self.count,
            checksum: self.checksum.whole(),
            filter: self.filter,
            witnesses: self.known.witnesses,
            broken,
        };
        let head = Head { number, hash: hash.to_owned() };
        let accepted_loss = self.accepted_loss;
        let seal = sign(&Statement { cluster, at, head, accepted_loss, export: Some(exported) })?;
        let mut seal = serde_json::to_string(&seal).unwrap_or_default();
        if self.format == ExportFormat::Csv {
            seal = BASE64_STANDARD.encode(seal);
        }
        let (before, after) = around_seal(self.format);
        lines.extend([before, &seal, after, "\n"]);
        Ok(())
    }
}
