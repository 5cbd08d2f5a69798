//! Fills gaps in the archive's timeline history files.
//!
//! Recovery to the latest timeline requests one history file after another and stops at the first
//! that is missing (`findNewestTimeLine`, `timeline.c`). An epoch without a promotion leaves such a
//! gap, so a placeholder is archived for it. The archive is checked first: an unreachable node may
//! have been promoted in that epoch and archived the real file, and most archive commands
//! overwrite.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_model::Span;
use quorate_model::backoff::{Attempts, Backoff};
use quorate_os as os;
use quorate_pgdata::environment::ServerEnvironment;
use quorate_pgdata::wal;

use super::Archive;
use crate::archive;

/// The pause between checks of the archive that find no further file.
const BACKOFF: Backoff = Backoff::steep(Span::secs(10), Span::secs(3_600));

/// Tracks which of the skipped timelines have a history file in the archive.
#[derive(Debug, Default)]
pub(crate) struct TimelineGaps {
    known: Arc<Mutex<BTreeSet<u32>>>,
    /// The thread that is checking the archive, if any.
    asks: Option<std::thread::JoinHandle<()>>,
    checks: Attempts,
    /// The size of `known` at the last check.
    known_before: usize,
    /// There are gaps to check, but no `restore_command` to check them with.
    pub(crate) mute: bool,
}

impl TimelineGaps {
    /// Called on a primary that archives. Checks the skipped timelines in a separate thread, and
    /// submits the first missing history file for archiving.
    pub(crate) fn inspect(&mut self, server: ServerEnvironment, state_dir: &Path) {
        let data_dir = &server.data_dir;
        if self.asks.as_ref().is_some_and(|asks| !asks.is_finished()) {
            return;
        }
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut left = wal::placeholders(data_dir).unwrap_or_default();
        left.retain(|timeline| !known.contains(timeline));
        // Highest first: with only a lower one, the archive would end in a timeline that has no
        // WAL.
        left.sort_unstable_by_key(|timeline| Reverse(*timeline));
        self.mute = !left.is_empty() && !Archive::load(state_dir).exists();
        let newest = wal::newest_timeline(data_dir).filter(|_| !left.is_empty() && !self.mute);
        let Some(newest) = newest else {
            self.checks.reset();
            return;
        };
        if !self.checks.is_due(os::now()) {
            return;
        }
        if std::mem::replace(&mut self.known_before, known.len()) != known.len() {
            self.checks.reset();
        }
        self.checks.count(BACKOFF, os::now());
        let known = Arc::clone(&self.known);
        let state_dir = state_dir.to_owned();
        let ask = move || {
            let has = |timeline: u32| archive::has(&state_dir, &server, &name(timeline));
            // The current timeline's file must exist. If the archive does not return it, other
            // failures prove nothing.
            if !has(newest) {
                return;
            }
            for timeline in left {
                if has(timeline) {
                    known.lock().unwrap_or_else(PoisonError::into_inner).insert(timeline);
                    continue;
                }
                // Check again in case the archive just went down. The next file is submitted once
                // this one is archived.
                if has(newest)
                    && let Err(error) = wal::offer_history(&server.data_dir, timeline)
                {
                    tracing::debug!("{}: {error}", name(timeline));
                }
                return;
            }
        };
        self.asks = os::threads::named("archive-numbers").spawn(ask).ok();
    }
}

fn name(timeline: u32) -> String {
    format!("{timeline:08X}.history")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_files_are_offered_and_only_to_a_reachable_archive() {
        let top = tempfile::tempdir().unwrap();
        let [data, state, store] = ["data", "state", "store"].map(|n| top.path().join(n));
        let status = data.join("pg_wal/archive_status");
        for directory in [&status, &state, &store] {
            std::fs::create_dir_all(directory).unwrap();
        }
        // The command runs with the server's environment.
        let main = top.path().join("postgresql.conf");
        let server = ServerEnvironment::at(&data, Some(main));
        let given = format!("STORE = '{}'\n", store.display());
        std::fs::write(top.path().join("environment"), given).unwrap();
        let command = "test -d \"$PGDATA/pg_wal\" && cp $STORE/%f %p".to_owned();
        archive::Archive { file: command, ..Default::default() }.save(&state).unwrap();
        wal::place_timelines(&data, 1, 5).unwrap();
        std::fs::write(data.join("pg_wal/00000005.history"), "1\t0/3000000\twhy\n").unwrap();
        std::fs::write(data.join("pg_wal/000000050000000000000003"), "").unwrap();
        // Received from the previous primary, so PostgreSQL considers it archived.
        std::fs::write(status.join("00000004.history.done"), "").unwrap();
        let offered = |numbers: &mut TimelineGaps| {
            numbers.checks.reset();
            numbers.inspect(server.clone(), &state);
            numbers.asks.take().unwrap().join().unwrap();
            let entries = std::fs::read_dir(&status).unwrap().flatten();
            let mut names: Vec<String> =
                entries.map(|e| e.file_name().to_string_lossy().into_owned()).collect();
            names.sort();
            names
        };
        let mut numbers = TimelineGaps::default();
        assert_eq!(offered(&mut numbers), ["00000004.history.done"], "it may be out of reach");
        std::fs::write(store.join("00000005.history"), "").unwrap();
        // An unreachable node was promoted to this timeline.
        std::fs::write(store.join("00000003.history"), "").unwrap();
        assert_eq!(offered(&mut numbers), ["00000004.history.ready"], "the highest first");
        assert_eq!(offered(&mut numbers), ["00000004.history.ready"], "it is not there yet");
        std::fs::write(store.join("00000004.history"), "").unwrap();
        let both = ["00000002.history.ready", "00000004.history.ready"];
        assert_eq!(offered(&mut numbers), both);
        numbers.inspect(server.clone(), &state);
        assert!(numbers.asks.is_none(), "it was asked a moment ago");
        std::fs::write(store.join("00000002.history"), "").unwrap();
        assert_eq!(offered(&mut numbers), both);
        numbers.checks.reset();
        numbers.inspect(server.clone(), &state);
        assert!(numbers.asks.is_none() && !numbers.mute, "all are there");
        archive::Archive::default().save(&state).unwrap();
        numbers.known.lock().unwrap().clear();
        numbers.inspect(server.clone(), &state);
        assert!(numbers.asks.is_none() && numbers.mute, "the archive cannot be queried");
    }
}
