//! Delays a rewind while the source's clients read from disk. `pg_rewind` copies the source's whole
//! WAL directory, and a new primary's cache is cold just when its predecessor rejoins.

/// Less WAL than this is copied too quickly to matter.
const SMALL_WAL: u64 = 256 << 20;
/// The source is busy if its sessions read this much in an interval.
const BUSY_READS: u64 = 16 << 20;

#[derive(Clone, Copy)]
pub(crate) struct SourceLoad {
    wal_bytes: u64,
    /// Since the statistics were reset.
    read_bytes: u64,
    synchronous_standbys: u64,
}

impl SourceLoad {
    pub(crate) fn parse(row: &str) -> Option<Self> {
        let mut numbers = row.trim().split('|').map(|field| field.parse().ok());
        let mut next = || numbers.next().flatten();
        Some(Self { wal_bytes: next()?, read_bytes: next()?, synchronous_standbys: next()? })
    }

    /// `previous` is from one interval earlier. Commits wait for `needed` standbys.
    pub(crate) fn delays_rewind(self, previous: Option<Self>, needed: usize) -> bool {
        let is_busy = |before: Self| self.read_bytes >= before.read_bytes + BUSY_READS;
        self.wal_bytes >= SMALL_WAL
            && self.synchronous_standbys >= needed.max(1) as u64
            && previous.is_none_or(is_busy)
    }
}

#[cfg(test)]
mod tests {
    use super::SourceLoad;

    #[test]
    fn only_a_large_rewind_waits_and_only_while_clients_read_and_commits_have_their_standbys() {
        let load = |wal_mb: u64, read_mb: u64, standbys: u64| {
            SourceLoad::parse(&format!("{}|{}|{standbys}\n", wal_mb << 20, read_mb << 20)).unwrap()
        };
        let before = Some(load(1024, 100, 1));
        assert!(load(1024, 100, 1).delays_rewind(None, 1));
        assert!(load(1024, 300, 1).delays_rewind(before, 1));
        assert!(!load(1024, 101, 1).delays_rewind(before, 1));
        assert!(!load(64, 300, 1).delays_rewind(None, 1));
        assert!(!load(1024, 300, 1).delays_rewind(before, 2));
        for needed in [0, 1] {
            assert!(!load(1024, 300, 0).delays_rewind(before, needed));
        }
    }
}
