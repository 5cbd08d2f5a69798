//! Fills the gap that a lost primary leaves in the owner's own archive.
//!
//! A new primary takes the WAL that it has received for archived, although the former primary may have been lost
//! before it archived that WAL. So the archive is asked for the last segments of the earlier timelines, and those that it
//! lacks join the backlog. The server's own archiver would stop for good at a file that the former primary archives
//! meanwhile, if the command refuses to overwrite.

use std::io;
use std::path::Path;
use std::thread::JoinHandle;

use quorate_model::backoff::{Attempts, Backoff};
use quorate_model::{Span, TimelineHistory};
use quorate_os as os;
use quorate_pgdata::environment::ServerEnvironment;
use quorate_pgdata::wal;
use quorate_pgdata::wal_bytes::segments;

use super::backlog;
use crate::archive;
use crate::setup::Setup;

/// The pause while the archive does not answer.
const BACKOFF: Backoff = Backoff::steep(Span::secs(10), Span::secs(600));

#[derive(Debug, Default)]
pub(crate) struct SegmentGaps {
    /// The timeline whose past has been checked.
    checked: u32,
    /// It returns that timeline, unless the archive did not answer.
    check: Option<JoinHandle<Option<u32>>>,
    attempts: Attempts,
}

impl SegmentGaps {
    /// Called periodically on a primary that archives.
    pub(crate) fn inspect(&mut self, setup: &Setup, history: &TimelineHistory) {
        if let Some(Ok(Some(timeline))) =
            self.check.take_if(|it| it.is_finished()).map(JoinHandle::join)
        {
            self.checked = timeline;
            self.attempts.reset();
        }
        let is_due = self.checked < history.timeline && !history.left.is_empty();
        if !is_due || self.check.is_some() || !self.attempts.is_due(os::now()) {
            return;
        }
        self.attempts.count(BACKOFF, os::now());
        let (setup, history) = (setup.clone(), history.clone());
        let check = move || {
            let server = ServerEnvironment::of(&setup.config);
            let has = |name: &str| archive::has(&setup.state_dir, &server, name);
            // This primary has archived that file. Without it, other failures prove nothing.
            let answers = || has(&format!("{:08X}.history", history.timeline));
            if !answers() {
                return None;
            }
            let (size, names) = received(&setup.config.data_dir, &history)?;
            // WAL is archived in order, so the gap begins after the newest segment that is there.
            let missing = Vec::from_iter(names.iter().rev().take_while(|name| !has(name)));
            if !answers() {
                return None;
            }
            let saved: io::Result<()> =
                missing.iter().try_for_each(|name| backlog::add(&setup, name, size));
            saved
                .inspect_err(|why| tracing::warn!("cannot save WAL that the archive lacks: {why}"))
                .ok()?;
            Some(history.timeline)
        };
        self.check = os::threads::named("archive-gaps").spawn(check).ok();
    }
}

/// The segment size, and the complete segments of earlier timelines that the server will not archive, oldest first.
fn received(data_dir: &Path, history: &TimelineHistory) -> Option<(u64, Vec<String>)> {
    let (size, all) = segments(data_dir)?;
    let waiting = wal::unarchived(data_dir);
    let mut names =
        Vec::from_iter(all.iter().map(|it| wal::segment_name(it.timeline, it.begins, size)));
    names.retain(|name| {
        backlog::is_part_of(history, history.timeline, name, size) && !waiting.contains(name)
    });
    // A recycled file has the name of a segment that was never written.
    names.retain(|name| data_dir.join(format!("pg_wal/archive_status/{name}.done")).exists());
    names.sort_unstable();
    Some((size, names))
}
