//! The signed heads of the plane's audit log that this agent has received, one JSON line each.
//!
//! The file is only appended to, and never from the lease's thread. It is not flushed to disk: that
//! would compete with a vote, and every other agent has the same heads.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use quorate_model::seal::{Head, Seal, Statement};

/// The newest head is looked for in this many bytes at the end of the file.
const TAIL_BYTES: u64 = 256 << 10;
/// The most heads in one reply.
const PAGE_MAX: usize = 10_000;

#[derive(Clone, Debug)]
pub(super) struct AuditHeads(PathBuf);

impl AuditHeads {
    pub(super) fn in_directory(state_dir: &Path) -> Self {
        Self(state_dir.join("audit-heads.jsonl"))
    }

    /// Stores `seal`, if there is one, and returns the newest stored head.
    pub(super) fn witness(&self, seal: Option<Seal>) -> Option<Head> {
        let tail = self.tail().unwrap_or_default();
        let seals =
            || tail.lines().rev().filter_map(|line| serde_json::from_str::<Seal>(line).ok());
        let Some(mut seal) = seal else { return Some(seals().next()?.claimed()?.head) };
        // A line without certificates was signed with those of an earlier line.
        let earlier = seals().find(|earlier| !earlier.certificates.is_empty());
        if earlier.is_some_and(|earlier| earlier.certificates == seal.certificates) {
            seal.certificates.clear();
        }
        // A crash may have left half a line.
        let start = if tail.is_empty() || tail.ends_with('\n') { "" } else { "\n" };
        let line = format!("{start}{}\n", serde_json::to_string(&seal).ok()?);
        let file = File::options().create(true).append(true).open(&self.0);
        match file.and_then(|mut file| file.write_all(line.as_bytes())) {
            Ok(()) => Some(seal.claimed()?.head),
            Err(error) => {
                tracing::debug!("cannot append to {}: {error}", self.0.display());
                self.witness(None)
            }
        }
    }

    fn tail(&self) -> std::io::Result<String> {
        let mut file = File::open(&self.0)?;
        let mut bytes = vec![];
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
        file.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The heads from byte `offset` on, and the offset of the next page if there may be one.
    pub(super) fn page(&self, offset: u64) -> std::io::Result<(Vec<Statement>, Option<u64>)> {
        let mut file = match File::open(&self.0) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok((vec![], None));
            }
            file => BufReader::new(file?),
        };
        file.seek(SeekFrom::Start(offset))?;
        let mut heads = vec![];
        for line in file.by_ref().split(b'\n') {
            heads.extend(quorate_wire::from_json::<Seal>(&line?).ok().and_then(|s| s.claimed()));
            if heads.len() == PAGE_MAX {
                return Ok((heads, Some(file.stream_position()?)));
            }
        }
        Ok((heads, None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::WallTime;

    fn seal(number: u64) -> Seal {
        let head = Head { number, hash: format!("hash {number}") };
        let (at, accepted_loss, export) = (WallTime(0), None, None);
        let statement = Statement { cluster: "c".into(), at, head, accepted_loss, export };
        let statement = serde_json::to_string(&statement).unwrap();
        Seal { statement, scheme: 0, signature: "s".into(), certificates: vec!["plane".into()] }
    }

    #[test]
    fn heads_are_kept_across_a_torn_write() {
        let directory = tempfile::tempdir().unwrap();
        let heads = AuditHeads::in_directory(directory.path());
        assert_eq!(heads.witness(None), None);
        heads.witness(Some(seal(4)));
        File::options().append(true).open(&heads.0).unwrap().write_all(b"{\"statem").unwrap();
        assert_eq!(heads.witness(None).unwrap().number, 4);
        assert_eq!(heads.witness(Some(seal(9))).unwrap().number, 9);
        let numbers: Vec<u64> = heads.page(0).unwrap().0.iter().map(|s| s.head.number).collect();
        assert_eq!(numbers, [4, 9]);
        let text = std::fs::read_to_string(&heads.0).unwrap();
        assert_eq!(text.matches("certificates").count(), 1, "{text}");
    }
}
