//! Delays a rewind while the source's clients read from disk. `pg_rewind` copies the source's whole
//! WAL directory, and a new primary's cache is cold just when its predecessor rejoins.

use quorate_machine::Upstream;
use quorate_model::Span;
use quorate_model::message::message;
use quorate_os as os;

use crate::{Done, Driver, Failed};

/// A workload that is larger than the cache never stops reading.
const DELAY_MAX: Span = Span::secs(30);
/// A session publishes its statistics about once a second.
const INTERVAL: Span = Span::secs(2);
/// Less WAL than this is copied too quickly to matter.
const SMALL_WAL: u64 = 256 << 20;
/// The source is busy if its sessions read this much in an interval.
const BUSY_READS: u64 = 16 << 20;

const QUERY: &str = "SELECT (SELECT coalesce(sum(size), 0) FROM pg_ls_waldir()), \
    (SELECT sum(blks_read) * current_setting('block_size')::int FROM pg_stat_database), \
    (SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state <> 'async')";

#[derive(Clone, Copy)]
struct SourceLoad {
    wal_bytes: u64,
    /// Since the statistics were reset.
    read_bytes: u64,
    synchronous_standbys: u64,
}

impl SourceLoad {
    fn parse(row: &str) -> Option<Self> {
        let mut numbers = row.trim().split('|').map(|field| field.parse().ok());
        let mut next = || numbers.next().flatten();
        Some(Self { wal_bytes: next()?, read_bytes: next()?, synchronous_standbys: next()? })
    }

    /// `previous` is from one interval earlier. Commits wait for `needed` standbys.
    fn delays_rewind(self, previous: Option<Self>, needed: usize) -> bool {
        let is_busy = |before: Self| self.read_bytes >= before.read_bytes + BUSY_READS;
        self.wal_bytes >= SMALL_WAL
            && self.synchronous_standbys >= needed.max(1) as u64
            && previous.is_none_or(is_busy)
    }
}

impl Driver {
    pub(super) async fn yield_to_readers(&mut self, upstream: &Upstream) -> Done {
        let (began, mut previous) = (os::now(), None);
        while os::now().since(began) < DELAY_MAX {
            let row = self.source(upstream).query(QUERY).await?;
            let load = SourceLoad::parse(&row)
                .ok_or_else(|| Failed::new(format!("{} answered {row:?}", upstream.node)))?;
            if !load.delays_rewind(previous, self.setup.synchronous_standbys) {
                break;
            }
            if previous.replace(load).is_some() {
                self.report.facts.trouble = message!(
                    "rewinding to follow {} within {DELAY_MAX}; its clients read from disk first",
                    upstream.node
                );
            }
            self.tell().await;
            tokio::time::sleep(INTERVAL.std()).await;
        }
        Ok(())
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
