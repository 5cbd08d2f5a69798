//! Checks an export of any format: its records, its checksums, and that its seal describes them.
//! The caller checks the seal's signature.

use std::io::BufRead;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate_model::seal::{ExportFormat, Head, Seal, Statement};

use crate::export::{ExportError, Lines, record};
use crate::exporter::{Checksum, VERSION, around_seal};
use crate::fields::{CSV_HEADER, number_in};
use crate::stored::Stored;
use crate::{Broken, Verifier};

/// An export whose contents are consistent.
#[derive(Clone, Debug, Default)]
pub struct Checked {
    /// How many records it has.
    pub count: u64,
    /// The number of its first record; 0 if it has none.
    pub first: u64,
    /// Its last record; `None` if it has none.
    pub last: Option<Head>,
    /// Its seal, which describes exactly these records; `None` if it is unsealed.
    pub seal: Option<(Seal, Statement)>,
}

/// Why an export does not verify.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// A line is not a record, or a record is not the one that belongs there.
    #[error(transparent)]
    Record(#[from] ExportError),
    /// The file has checksums, but no seal.
    #[error("there is no seal after record {0}: the end of the file was cut off")]
    Truncated(u64),
    /// The file is a CSV export whose first line is not the one that was written.
    #[error(
        "the CSV header was changed or removed; a spreadsheet does that when it saves the file"
    )]
    Header,
    /// The seal does not describe the records.
    #[error("the seal does not match the file: {0}")]
    Seal(String),
}

/// Reads an export in constant memory. A byte order mark, CRLF and blank lines are ignored.
///
/// # Errors
/// The first line or record that is wrong.
pub fn check(reader: impl BufRead) -> Result<Checked, CheckError> {
    let mut lines = Lines::new(reader);
    let mut checked = Checked::default();
    let mut checksum = Checksum::default();
    let mut format = None;
    while let Some((line, text)) = lines.next()? {
        let is_first = format.is_none();
        if is_first && text != CSV_HEADER && text.trim_start_matches('"').starts_with("audit") {
            return Err(CheckError::Header);
        }
        let format = *format.get_or_insert_with(|| format_of(text));
        if checked.seal.is_some() {
            return Err(CheckError::Seal(format!("line {line} follows the seal")));
        }
        if is_first && format == ExportFormat::Csv {
            continue;
        }
        let (before, after) = around_seal(format);
        if let Some(seal) = text.strip_prefix(before).filter(|_| format != ExportFormat::Stored) {
            let seal = seal.strip_suffix(after).and_then(|seal| read_seal(seal, format));
            let seal = seal.ok_or_else(|| CheckError::Seal(format!("line {line} is damaged")))?;
            compare(&seal.1, &checked, &checksum)?;
            checked.seal = Some(seal);
            continue;
        }
        let head = match format {
            ExportFormat::Stored => plain(line, text, checked.last.as_ref())?,
            _ => summed((line, text), format, &mut checksum, checked.last.as_ref())?,
        };
        if checked.count == 0 {
            checked.first = head.number;
        }
        (checked.count, checked.last) = (checked.count + 1, Some(head));
    }
    if checked.seal.is_none() && format.is_some_and(|format| format != ExportFormat::Stored) {
        return Err(CheckError::Truncated(checked.last.map_or(0, |last| last.number)));
    }
    Ok(checked)
}

fn format_of(first_line: &str) -> ExportFormat {
    let sealed = ["{\"audit_id\":", around_seal(ExportFormat::Jsonl).0];
    match first_line {
        CSV_HEADER => ExportFormat::Csv,
        line if sealed.iter().any(|start| line.starts_with(start)) => ExportFormat::Jsonl,
        _ => ExportFormat::Stored,
    }
}

/// A line of `quorate audit --output json`. The first may begin anywhere in the chain.
fn plain(line: u64, text: &str, last: Option<&Head>) -> Result<Head, ExportError> {
    let record = record(line, text)?;
    let mut verifier = match last {
        Some(last) => Verifier::behind(last.number + 1, &last.hash),
        None if record.number > 1 => Verifier::behind(record.number, &record.previous),
        None => Verifier::default(),
    };
    verifier.check(&record).map_err(ExportError::Altered)?;
    Ok(Head { number: record.number, hash: record.hash })
}

/// A line that ends with a checksum.
fn summed(
    (line, text): (u64, &str),
    format: ExportFormat,
    checksum: &mut Checksum,
    last: Option<&Head>,
) -> Result<Head, ExportError> {
    let after = last.map_or(0, |last| last.number);
    let altered = |number, how: &str| {
        ExportError::Altered(Broken { number, how: format!("{how} (line {line})") })
    };
    let (content, _) = text.rsplit_once(',').unwrap_or_default();
    let head = if format == ExportFormat::Csv {
        let number = text.split(',').next().and_then(number_in);
        let number = number.ok_or_else(|| altered(after + 1, "it is not a record"))?;
        Head { number, hash: content.rsplit(',').next().unwrap_or_default().to_owned() }
    } else {
        let stored: Stored<'_> =
            serde_json::from_str(text).map_err(|_| altered(after + 1, "it is not a record"))?;
        let mut verifier = match last {
            Some(last) if last.number + 1 == stored.number => {
                Verifier::behind(stored.number, &last.hash)
            }
            _ => Verifier::behind(stored.number, stored.previous),
        };
        verifier.check_stored(&stored).map_err(|broken| altered(broken.number, &broken.how))?;
        Head { number: stored.number, hash: stored.hash.to_owned() }
    };
    if checksum.add(content, format) != text[content.len()..] {
        let how = "its line was changed or moved, or the lines before it were removed";
        return Err(altered(head.number, how));
    }
    Ok(head)
}

fn read_seal(text: &str, format: ExportFormat) -> Option<(Seal, Statement)> {
    let seal: Seal = match format {
        ExportFormat::Csv => serde_json::from_slice(&BASE64_STANDARD.decode(text).ok()?).ok()?,
        _ => serde_json::from_str(text).ok()?,
    };
    let statement = seal.claimed()?;
    Some((seal, statement))
}

fn compare(statement: &Statement, found: &Checked, checksum: &Checksum) -> Result<(), CheckError> {
    let last = found.last.as_ref().map_or(0, |last| last.number);
    Err(CheckError::Seal(match &statement.export {
        None => "it is not the seal of an export".into(),
        Some(export) if export.version > VERSION => format!(
            "the export has format version {}, and this release reads up to {VERSION}",
            export.version
        ),
        Some(export) if export.count != found.count => format!(
            "it covers {} records, and the file has {}, ending with record {last}",
            export.count, found.count
        ),
        Some(export) if export.checksum != checksum.whole() => {
            "the records were replaced, and their hashes and checksums recomputed".into()
        }
        Some(export) => {
            let head = &statement.head;
            let differs = |(_, of): &(_, &Head)| of.number >= head.number && *of != head;
            let Some((node, of)) = export.witnesses.iter().find(differs) else { return Ok(()) };
            format!("its record {} does not match the signed head on {node}", of.number)
        }
    }))
}
