//! Detects a failing or stalled WAL archiver. `pg_stat_archiver` counts commands that fail. It does
//! not count a command that hangs, or one that is not found or is killed, which makes the archiver
//! itself exit (PostgreSQL manual, "Setting Up WAL Archiving").

use quorate_model::Timestamp;
use quorate_model::readiness::ArchiveFails;
use quorate_os as os;
use quorate_pgclient::sql::{self, Archiver};
use quorate_pgdata::environment::ServerEnvironment;

use super::Archive;
use crate::archive;
use crate::connection::Connection;
use crate::monitor::server_log;
use crate::report::Report;
use crate::setup::Setup;

impl Archiving {
    /// Updates the archiver status for the report, and records an event when a failure starts or
    /// ends. Returns whether the server archives.
    pub(crate) async fn poll_archiver(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        report: &mut Report,
    ) -> bool {
        let Ok(client) = connection.session().await else { return false };
        let Ok(archiver) = sql::archiver(client).await else { return false };
        let now = os::now();
        let archives = archiver.is_some();
        if archives {
            self.timeline_gaps.inspect(ServerEnvironment::of(&setup.config), &setup.state_dir);
        }
        // Time that WAL waited before the promotion does not count against this archiver.
        let mut fails = archiver.and_then(|found| {
            let took = found.took.min(now.since(self.promoted));
            Archiver { took, ..found }.trouble(&setup.config.data_dir)
        });
        if let Some(fails) = fails.as_mut().filter(|fails| !fails.hangs()) {
            fails.reported = server_log::archiver_error(setup).await;
        }
        match (&self.failure, &fails) {
            (None, Some(ArchiveFails { reported: message, .. })) => {
                let why = if message.is_empty() { String::new() } else { format!(" ({message})") };
                let what = format!("WAL archiving is failing{why}");
                report.note_found_once(
                    what,
                    "WAL is retained on this node until archiving succeeds".into(),
                );
            }
            (Some(_), None) if archives => {
                report.note_found_once("WAL archiving was failing".into(), "recovered".into());
            }
            _ => {}
        }
        self.failure = fails.map(|fails| (now, fails));
        archives
    }
}

/// WAL archiving, and restoring from the archive.
#[derive(Default)]
pub(crate) struct Archiving {
    /// The user's WAL archive, and whether WAL is being restored from it.
    pub(crate) archive: Archive,
    /// When the archiver was last checked, and its failure; `None` if no failure is known.
    pub(crate) failure: Option<(Timestamp, ArchiveFails)>,
    /// When the server was last promoted. A standby normally archives nothing before that.
    pub(crate) promoted: Timestamp,
    pub(crate) timeline_gaps: archive::timeline_gaps::TimelineGaps,
    pub(crate) segment_gaps: archive::segment_gaps::SegmentGaps,
    pub(crate) backlog: archive::backlog::Backlog,
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use quorate_model::Span;

    use super::*;

    #[test]
    fn pending_wal_reveals_failures_that_the_archiver_does_not_count() {
        let data = tempfile::tempdir().unwrap();
        let status = data.path().join("pg_wal/archive_status");
        std::fs::create_dir_all(&status).unwrap();
        let hangs = |took, lives: Option<u64>| {
            let (took, lives) = (Span::secs(took), lives.map(Span::secs));
            Archiver { fails: None, took, lives }.trouble(data.path()).map(|found| found.hangs())
        };
        assert_eq!(hangs(900, Some(0)), None, "nothing waits");
        let file = std::fs::File::create(status.join("000000010000000000000007.ready")).unwrap();
        assert_eq!(hangs(900, Some(0)), None, "it has only begun");
        file.set_modified(SystemTime::now() - Duration::from_secs(3_600)).unwrap();
        assert_eq!(hangs(900, Some(900)), Some(true));
        assert_eq!(hangs(900, None), Some(true), "its version does not say");
        assert_eq!(hangs(900, Some(200)), Some(true), "again, after it was killed");
        assert_eq!(hangs(3, Some(900)), None, "it works off a queue");
        assert_eq!(hangs(60, Some(60)), None, "its server has just started");
        assert_eq!(hangs(20, Some(0)), Some(false), "it ends again and again");
    }
}
