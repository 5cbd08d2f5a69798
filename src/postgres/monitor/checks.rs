//! The periodic health checks of the server, and their results.

use quorate_model::Timestamp;
use quorate_model::observation::Certificate;
use quorate_pgclient as pgclient;
use tokio::sync::watch;

use super::intervals::PollSchedule;
use super::liveness::LivenessMonitor;
use crate::monitor;

/// The periodic health checks and their results.
pub(crate) struct HealthChecks {
    /// Health checks that connect as a new client would.
    pub(crate) liveness: LivenessMonitor,
    /// When the next poll is due.
    pub(crate) schedule: PollSchedule,
    /// When collations were last checked, and which databases sort differently on this host.
    pub(crate) collations: (Option<Timestamp>, String),
    pub(crate) certificates: Vec<Certificate>,
    pub(crate) lock_queue: pgclient::lock_queue::LockQueue,
    pub(crate) server_watch: monitor::server_events::ServerWatch,
    pub(crate) writes: monitor::write_proof::Writes,
    pub(crate) test_writer: monitor::test_write::TestWriter,
    /// The installed version, which the next start would run; empty if unknown.
    pub(crate) installed: watch::Receiver<String>,
    pub(crate) next_start: crate::settings::startup_check::NextStart,
    /// The result of its last rehearsal.
    pub(crate) start_problem: watch::Receiver<Option<quorate_model::message::Message>>,
    /// Libraries that functions need and this host lacks.
    pub(crate) libraries: watch::Receiver<monitor::libraries::Libraries>,
    pub(crate) unlogged: crate::unlogged::Surveyor,
    pub(crate) restored_unlogged: Option<quorate_model::unlogged::Restored>,
}

impl HealthChecks {
    /// Starts watching the installed programs and libraries.
    pub(crate) fn start(setup: &crate::setup::Setup, idle: &quorate_adapter::Idle) -> Self {
        let (next_start, start_problem) = crate::settings::startup_check::NextStart::watch(setup);
        Self {
            next_start,
            start_problem,
            liveness: LivenessMonitor::default(),
            schedule: PollSchedule::default(),
            collations: (None, String::new()),
            certificates: vec![],
            lock_queue: Default::default(),
            unlogged: Default::default(),
            restored_unlogged: None,
            server_watch: Default::default(),
            test_writer: Default::default(),
            writes: monitor::write_proof::Writes::default(),
            installed: monitor::readiness::watch_installed(&setup.programs),
            libraries: monitor::libraries::watch_libraries(&setup.config, idle),
        }
    }
}
