//! The driver's state, grouped by concern.

use quorate_adapter::Words;
use quorate_machine::Upstream;
use quorate_model::observation::{Certificate, ResourceState};
use quorate_model::readiness::ArchiveFails;
use quorate_model::{DataMark, Position, SyncSet, Timestamp};
use quorate_pgclient as pgclient;
use tokio::sync::watch;

use crate::archive::{self, Archive};
use crate::lifecycle::start::Starting;
use crate::monitor::intervals::PollSchedule;
use crate::monitor::liveness::LivenessMonitor;
use crate::monitor::readiness::PeerProbes;
use crate::monitor::replay_block::ReplayBlock;
use crate::monitor::wal_fingerprint::WalFingerprints;
use crate::replication::receivers::Receivers;
use crate::replication::upstream::StreamingStall;
use crate::settings::warnings::SettingsMonitor;
use crate::{monitor, replication, settings};

/// The latest report of each peer's agent.
pub(crate) type PeerReports = watch::Receiver<Words>;

/// The postmaster, and what it was last seen doing.
#[derive(Default)]
pub(crate) struct ServerProcess {
    /// The postmaster's PID, and a channel that becomes true when it exits.
    pub(super) exit: Option<(u32, watch::Receiver<bool>)>,
    /// The server's last state other than `Hung`.
    pub(super) seen: ResourceState,
    /// When the state last changed.
    pub(super) since: Timestamp,
    /// Progress of a server that is starting.
    pub(super) starting: Starting,
    /// The PID of the server that was last seen in recovery.
    pub(super) recovering: Option<u32>,
    /// A promotion was started; its outcome must be assessed before anything is retried.
    pub(super) promoting: bool,
    /// The agent's own restarts of a standby, until one has cured it.
    pub(super) restarts: quorate_model::backoff::Attempts,
}

/// Replication into this server, while it is a standby.
#[derive(Default)]
pub(crate) struct UpstreamLink {
    /// The upstream that the server is configured to stream from.
    pub(super) following: Option<Upstream>,
    /// The PID of the WAL receiver that was told to switch to this node's name, and when.
    pub(super) joining: Option<(u32, Timestamp)>,
    /// Why a standby is not streaming, and the remedy in progress.
    pub(super) stall: StreamingStall,
    /// What is blocking WAL replay.
    pub(super) replay_block: ReplayBlock,
    /// Results of the test replication connections to the peers.
    pub(super) probes: PeerProbes,
    pub(super) busy_peers: replication::busy_upstream::BusyPeers,
}

/// Replication from this server to the others.
pub(crate) struct Downstream {
    pub(super) sync: SyncSet,
    /// The synchronous set was changed, and no write has been acknowledged under it yet.
    pub(super) unproved_set: bool,
    /// What the peers' agents report about their WAL receivers.
    pub(super) peer_receivers: PeerReports,
    /// The replication connections to this server, and the names they use.
    pub(super) receivers: Receivers,
    /// The primary's WAL insert position at the last poll.
    pub(super) inserted: Option<Position>,
    pub(super) slots: replication::slots::Slots,
    /// The replication connections at the last periodic check.
    pub(super) senders: Option<Vec<quorate_model::readiness::Sender>>,
}

/// The identity and condition of the data directory.
pub(crate) struct DataState {
    /// The data that this node's voter expects to find.
    pub(super) expected: watch::Receiver<DataMark>,
    /// State of the WAL fingerprint checks.
    pub(super) fingerprints: WalFingerprints,
    /// Size of the saved diverged WAL, in bytes.
    pub(super) diverged_bytes: u64,
    pub(super) kept_unlogged: Option<quorate_model::unlogged::KeptUnlogged>,
}

/// The server's configuration, compared with what the agent needs.
#[derive(Default)]
pub(crate) struct SettingsState {
    pub(super) managed: settings::managed::Managed,
    /// Compares the server's settings with the requested ones.
    pub(super) monitor: SettingsMonitor,
    /// Settings in the user's files that the command line overrides, as already reported.
    pub(super) overruled: Vec<String>,
    /// The configuration error that makes every reload fail; empty if there is none.
    pub(super) unreadable: String,
    /// An invalid line of `pg_hba.conf`; empty if there is none.
    pub(super) unreadable_rule: String,
    /// The configured database, if it does not exist; otherwise empty.
    pub(super) missing_database: String,
    /// Setting changes that are pending a reload or a restart.
    pub(super) pending: settings::pending::PendingChanges,
    /// The settings of this server that others depend on; `None` until they have been read.
    pub(super) offers: Option<Vec<String>>,
}

/// WAL archiving, and restoring from the archive.
#[derive(Default)]
pub(crate) struct Archiving {
    /// The user's WAL archive, and whether WAL is being restored from it.
    pub(super) archive: Archive,
    /// When the archiver was last checked, and its failure; `None` if no failure is known.
    pub(super) failure: Option<(Timestamp, ArchiveFails)>,
    /// When the server was last promoted. A standby normally archives nothing before that.
    pub(super) promoted: Timestamp,
    pub(super) timeline_gaps: archive::timeline_gaps::TimelineGaps,
    pub(super) segment_gaps: archive::segment_gaps::SegmentGaps,
    pub(super) backlog: archive::backlog::Backlog,
}

/// The periodic health checks and their results.
pub(crate) struct HealthChecks {
    /// Health checks that connect as a new client would.
    pub(super) liveness: LivenessMonitor,
    /// When the next poll is due.
    pub(super) schedule: PollSchedule,
    /// When collations were last checked, and which databases sort differently on this host.
    pub(super) collations: (Option<Timestamp>, String),
    pub(super) certificates: Vec<Certificate>,
    pub(super) lock_queue: pgclient::lock_queue::LockQueue,
    pub(super) server_watch: monitor::server_events::ServerWatch,
    pub(super) writes: monitor::write_proof::Writes,
    pub(super) test_writer: monitor::test_write::TestWriter,
    /// The installed version, which the next start would run; empty if unknown.
    pub(super) installed: watch::Receiver<String>,
    pub(super) next_start: crate::settings::startup_check::NextStart,
    /// The result of its last rehearsal.
    pub(super) start_problem: watch::Receiver<Option<quorate_model::message::Message>>,
    /// Libraries that functions need and this host lacks.
    pub(super) libraries: watch::Receiver<monitor::libraries::Libraries>,
    pub(super) unlogged: crate::unlogged::Surveyor,
    pub(super) restored_unlogged: Option<quorate_model::unlogged::Restored>,
}

impl Downstream {
    pub(super) fn new(sync: SyncSet, peer_receivers: PeerReports) -> Self {
        Self {
            sync,
            unproved_set: false,
            peer_receivers,
            receivers: Receivers::default(),
            inserted: None,
            slots: replication::slots::Slots::default(),
            senders: None,
        }
    }
}

impl DataState {
    pub(super) fn new(expected: watch::Receiver<DataMark>) -> Self {
        Self {
            expected,
            fingerprints: WalFingerprints::default(),
            diverged_bytes: 0,
            kept_unlogged: None,
        }
    }
}

impl HealthChecks {
    /// Starts watching the installed programs and libraries.
    pub(super) fn start(setup: &crate::Setup, rest: &quorate_adapter::Rest) -> Self {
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
            libraries: monitor::libraries::watch_libraries(&setup.config, rest),
        }
    }
}
