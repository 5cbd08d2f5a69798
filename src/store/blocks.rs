//! Packs journal lines into blocks, because consecutive reports of a node are nearly the same.
//!
//! A block is one row of the journal's table, and its id is that of its last line. It reads
//! `block1 COUNT DATA`, where the data is a text compressed with zlib, in Base64. Each line of that text
//! is a journal line, or the index of an earlier line of the block followed by [`edits`] of it. So a block
//! needs no other, and readers of the store get the original lines.

use std::collections::BTreeMap;
use std::io::Read as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use flate2::bufread::{ZlibDecoder, ZlibEncoder};
use quorate_model::edits;

const PREFIX: &str = "block1 ";
/// A block ends with the line that brings its lines to this size.
const FULL_BYTES: usize = 1 << 20;
/// A block that unpacks to more than this is damaged.
const UNPACKED_MAX: usize = 256 << 20;

/// Whether a row is the line that precedes a checkpoint, which is never packed.
pub fn begins_segment(row: &str) -> bool {
    row.starts_with("{\"format\":")
}

/// The start of an input, which has its kind, and the node of a report.
fn kind_of(line: &str) -> Option<&str> {
    line.strip_prefix("{\"input\":")?.split(',').nth(2)
}

/// The lines that have not been stored yet.
#[derive(Debug, Default)]
pub struct Packer {
    rows: Vec<String>,
    open: Block,
}

#[derive(Debug, Default)]
struct Block {
    text: String,
    count: usize,
    unpacked_bytes: usize,
    /// The newest line of each kind, and its index.
    newest: BTreeMap<String, (usize, String)>,
}

impl Block {
    fn push(&mut self, line: String) {
        let kind = kind_of(&line);
        match kind.and_then(|kind| self.newest.get(kind)) {
            Some((index, old)) => self.text.extend([index.to_string(), edits::between(old, &line)]),
            None => self.text += &line,
        }
        self.text.push('\n');
        self.unpacked_bytes += line.len();
        if let Some(kind) = kind {
            self.newest.insert(kind.to_owned(), (self.count, line));
        }
        self.count += 1;
    }

    fn row(&self) -> String {
        let mut data = vec![];
        // Compressing in memory does not fail.
        let _ = ZlibEncoder::new(self.text.as_bytes(), flate2::Compression::new(4))
            .read_to_end(&mut data);
        format!("{PREFIX}{} {}", self.count, BASE64_STANDARD.encode(data))
    }
}

impl Packer {
    /// Takes JSON objects of one line each.
    pub fn extend(&mut self, lines: Vec<String>) {
        for line in lines {
            if begins_segment(&line) {
                self.end_block();
                self.rows.push(line);
            } else {
                self.open.push(line);
            }
            if self.open.unpacked_bytes >= FULL_BYTES {
                self.end_block();
            }
        }
    }

    fn end_block(&mut self) {
        let block = std::mem::take(&mut self.open);
        self.rows.extend((block.count > 0).then(|| block.row()));
    }

    /// The rows for [`Batch::journal`](crate::Batch::journal).
    pub fn take(&mut self) -> Vec<String> {
        self.end_block();
        std::mem::take(&mut self.rows)
    }
}

fn parts(row: &str) -> Option<(u32, &str)> {
    let (count, data) = row.strip_prefix(PREFIX)?.split_once(' ')?;
    Some((count.parse().ok()?, data))
}

/// How many lines, and so ids, a row has.
pub fn count(row: &str) -> i64 {
    parts(row).map_or(1, |(count, _)| count.into())
}

/// The lines of a row; `None` if it is a damaged block.
pub(super) fn unpack(row: &str) -> Option<Vec<String>> {
    let Some((count, data)) = parts(row) else { return Some(vec![row.to_owned()]) };
    let data = BASE64_STANDARD.decode(data).ok()?;
    let mut text = String::new();
    ZlibDecoder::new(&data[..]).take(UNPACKED_MAX as u64).read_to_string(&mut text).ok()?;
    let mut lines: Vec<String> = vec![];
    let mut allowed = UNPACKED_MAX;
    for line in text.lines() {
        let line = match line.split_at(line.find(['{', '['])?) {
            ("", whole) => whole.to_owned(),
            (index, edits) => edits::apply(lines.get(index.parse::<usize>().ok()?)?, edits)?,
        };
        allowed = allowed.checked_sub(line.len())?;
        lines.push(line);
    }
    (lines.len() == count as usize).then_some(lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, Key, Keys, Sqlite, Store as _};
    use quorate_engine::Input;
    use quorate_engine::journal::Entry;
    use quorate_model::{Timestamp, WallTime};

    fn heartbeats(count: u64) -> Vec<String> {
        let line = |(sequence, node)| {
            let mut report = Box::new(quorate_model::fixtures::report(node));
            report.sequence = sequence;
            let input = Box::new(Input::Report(report));
            Entry::Input { at: Timestamp(sequence * 7_919), wall: WallTime(0), input }.line()
        };
        (0..count).zip(["n1", "n2", "n3"].into_iter().cycle()).map(line).collect()
    }

    fn packed(lines: &[String]) -> Vec<String> {
        let mut packer = Packer::default();
        packer.extend(lines.to_vec());
        packer.take()
    }

    fn append(store: &mut Sqlite, journal: &[String]) {
        store.append(&Batch { journal, ..Batch::default() }).unwrap();
    }

    #[test]
    fn blocks_between_the_rows_of_an_earlier_release_read_as_their_lines() {
        let directory = tempfile::tempdir().unwrap();
        let keys = Keys::new(Key::parse(&"ab".repeat(32)).ok(), vec![]);
        let mut store = Sqlite::open_with_keys(&directory.path().join("store"), keys).unwrap();
        let mut lines = heartbeats(100);
        lines[50] = Entry::Format(3).line();
        let rows = packed(&lines[5..95]);
        assert!(rows.concat().len() * 20 < lines[5..95].concat().len());
        for rows in [&lines[..5], &rows, &lines[95..]] {
            append(&mut store, rows);
        }
        assert_eq!(store.journal().unwrap(), lines);
        assert_eq!(store.journal_lines(11..61).unwrap(), lines[10..60]);

        append(&mut store, &[rows[0].replacen('A', "B", 1)]);
        assert!(store.journal().unwrap_err().to_string().contains("lines 101 to 145"));
    }

    #[test]
    fn the_journal_is_pruned_by_its_lines() {
        let mut store = Sqlite::open(":memory:".as_ref()).unwrap();
        let rows = packed(&vec!["{}".to_owned(); 777]);
        (0..200).for_each(|_| append(&mut store, &rows));
        assert!((100_000..102_000).contains(&store.journal().unwrap().len()));
    }

    #[test]
    fn the_first_format_stays_readable() {
        assert_eq!(
            unpack("block1 2 eJyrVkpUsjKs5TKIjjbVMdRRMjJSitWJNtQx0FFSio3lAgB3IQcE").unwrap(),
            [r#"{"a":1}"#, r#"{"a":22}"#]
        );
    }
}
