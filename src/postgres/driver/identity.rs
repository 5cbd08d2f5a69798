//! Stops a server whose data or role is not what this node expects.

use quorate_machine::{Goal, Upstream};
use quorate_model::message::message;
use quorate_model::observation::{ResourceState, StopEvidence};
use quorate_model::{Lsn, Position};
use quorate_os as os;
use quorate_os::processes;
use quorate_pgclient::sql::StandbyPoll;
use quorate_pgdata::control::is_in_production;

use super::Driver;
use crate::failure::{Done, failed};
use crate::lifecycle::data_identity::{mark_rogue_primary, rogue_marker_path};
use crate::lifecycle::stop::STARTED_BY_OTHERS;
use crate::monitor::wal_fingerprint::EXCHANGED;
use crate::rebuild::owners_files;

impl Driver {
    /// Uses the control file to detect a writable server when polling fails. `admits`: the server's
    /// reply shows that it is past startup, so the control file is not left over from an earlier
    /// run.
    pub(super) fn detect_writable_from_control_file(&mut self, admits: bool) {
        let Some((pid, _)) = &self.server.exit else { return };
        let current = admits || self.server.recovering == Some(*pid);
        if current
            && !self.report.resource.writable
            && is_in_production(&self.setup.config.data_dir)
        {
            self.report.resource.writable = true;
            self.state(ResourceState::Primary);
        }
    }

    /// Tracks a record boundary up to which the primary's WAL is on disk: the insert position of
    /// the previous poll, once it has been flushed.
    pub(super) fn note_flushed(&mut self, timeline: u32, inserted: Lsn, flushed: Lsn) {
        let before = self.downstream.inserted.replace(Position { timeline, lsn: inserted });
        if let Some(before) = before.filter(|b| b.timeline == timeline && b.lsn <= flushed) {
            self.report.resource.data.flushed = Some(before);
            self.data.take_fingerprint(&self.setup, &mut self.report);
        }
    }

    /// Resets what is known about the data after a rewind or clone.
    pub(super) fn note_rebuilt(&mut self) -> Done {
        let mark = rogue_marker_path(&self.setup.config.data_dir);
        if mark.exists() {
            std::fs::remove_file(mark)?;
        }
        if let Err(error) = owners_files::record(&self.setup, &mut self.report) {
            tracing::warn!("cannot list the files that were saved before the rebuild: {error}");
        }
        if let Err(error) = crate::monitor::server_log::put_back(&self.setup) {
            tracing::warn!("cannot replace the server logs that were copied: {error}");
        }
        self.report.resource.data.rebuilt += 1;
        self.downstream.slots.report_lost(&mut self.report);
        (self.report.resource.data.flushed, self.report.resource.data.print) = (None, None);
        self.report.resource.position = None;
        self.data.fingerprints.rebuilt(self.data.expected.borrow().print);
        self.data.identify(&self.setup, &mut self.report);
        Ok(())
    }

    /// Fails if the data belongs to another cluster. Such data is never started, rewound or
    /// replaced.
    pub(super) fn refuse_foreign(&mut self, upstream: Option<&Upstream>) -> Done {
        self.data.identify(&self.setup, &mut self.report);
        let expected = upstream.and_then(|u| u.system).or(self.data.expected.borrow().system);
        let (Some(found), Some(expected)) = (self.report.resource.data.system, expected) else {
            return Ok(());
        };
        if found == expected {
            return Ok(());
        }
        let fault = quorate_model::DataFault::AnotherSystem { found, expected };
        let dir = self.setup.config.data_dir.display().to_string();
        if self.server.exit.is_none() {
            let evidence = StopEvidence {
                at: os::wall(),
                how: "not started: another cluster's data".into(),
                killed: 0,
                remaining: 0,
                checked: String::new(),
                final_position: None,
            };
            self.report.resource.receives_no_wal = true;
            self.report.resource.writable = false;
            self.report.resource.position = None;
            self.state(ResourceState::Stopped(evidence));
        }
        failed(format!("{dir} holds {fault}"))
    }

    /// Checks the server against the goal at every poll, and stops it if it must not run. Returns
    /// true if the goal has to be reached again.
    pub(super) async fn enforce_goal(&mut self, goal: &Goal) -> bool {
        match goal {
            Goal::Standby { .. } if self.report.resource.writable => {
                self.stop_rogue_primary(
                    "the server accepted writes without a lease (promoted or started \
                                 manually)",
                )
                .await;
                true
            }
            // Anything it wrote continues its own WAL; the timeline check decides whether that
            // counts.
            Goal::Stopped(_)
                if self.server.exit.is_none()
                    && os::postmaster(&self.setup.config.data_dir).is_some() =>
            {
                self.stop_unexpected_server(STARTED_BY_OTHERS).await;
                false
            }
            Goal::Primary { epoch, .. } if self.report.resource.writable => {
                let found = self.report.facts.position.timeline;
                let accepted = self.data.expected.borrow().history.as_ref().map(|l| l.timeline);
                let right = u64::from(found) == epoch.0 || accepted.is_none_or(|t| t == found);
                if !right {
                    let why = format!(
                        "the server accepts writes on timeline {found}, which epoch {epoch} did \
                         not open"
                    );
                    self.stop_rogue_primary(&why).await;
                }
                false
            }
            Goal::Standby { .. }
                if self.server.exit.is_none()
                    && os::postmaster(&self.setup.config.data_dir).is_some() =>
            {
                self.stop_unexpected_server(STARTED_BY_OTHERS).await;
                true
            }
            Goal::Standby { .. }
            | Goal::Stopped(_)
            | Goal::Primary { .. }
            | Goal::HandOver { .. }
            | Goal::Sharing { .. } => false,
        }
    }

    /// Stops a standby that was promoted manually. Regular polling does not run until the goal is
    /// reached, so the loops that work toward it call this.
    pub(super) async fn stop_if_promoted(&mut self, poll: &StandbyPoll) -> Done {
        if poll.recovery {
            return Ok(());
        }
        let why = "the server accepted writes without a lease (promoted manually during a state \
                   change)";
        self.stop_rogue_primary(why).await;
        failed(why)
    }

    /// Stops a rogue primary. It is marked first, so its data is distrusted even if the stop fails.
    pub(super) async fn stop_rogue_primary(&mut self, why: &str) {
        mark_rogue_primary(&self.setup, why);
        self.stop_unexpected_server(why).await;
    }

    pub(super) async fn stop_unexpected_server(&mut self, why: &str) {
        tracing::error!("{why}: stopping the server");
        self.report.resource.stopped = None;
        self.report.note_running(&self.setup, why);
        let failure = self.kill(&format!("stopped at once: {why}")).await.err();
        if let Some(failure) = &failure {
            self.report.facts.trouble =
                message!("{why}, and the server cannot be stopped: {}", failure.0);
        }
        self.report.note_ended(failure.as_ref().map(|f| f.0.as_str()));
        self.data.identify(&self.setup, &mut self.report);
    }

    /// Stops the running server if it opened other files than the checked ones. Its own state
    /// proves nothing, because the upstream's WAL may have overwritten the fingerprinted range.
    pub(super) async fn stop_if_data_replaced(&mut self) -> Done {
        let Some((server, _)) = &self.server.exit else { return Ok(()) };
        let judged = self.data.require_same_files(&processes::folder(*server));
        if judged.is_err() {
            self.stop_rogue_primary(EXCHANGED).await;
        }
        judged
    }
}
