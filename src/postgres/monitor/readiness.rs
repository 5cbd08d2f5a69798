//! Checks, before any failure, whether this node could take over, and whether it could replicate from
//! each peer.

use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;
use std::time::Duration;

use quorate_model::backoff::Backoff;
use quorate_model::{NodeId, Span, Timestamp};
use quorate_os as os;
use quorate_pgdata::programs::Programs;
use tokio::sync::watch;

use crate::conninfo;
use crate::setup::Setup;

/// The pause after a refused test connection.
const PROBE_BACKOFF: Backoff = Backoff::gentle(Span::secs(2), Span::secs(32));
/// The interval between test replication connections. A refused one is retried sooner.
const TRY_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How often to test the database session that a rewind needs, while that test succeeds.
const SESSION_INTERVAL: Span = Span::secs(300);
/// A `postgres` file larger than this, in bytes, is the binary and not a wrapper script.
const SCRIPT_MAX: u64 = 1 << 20;
/// Timeout for one test connection.
const TRY_MAX: Duration = Duration::from_secs(4);
/// How long a switchover waits for all test connections.
const RETEST_TIMEOUT: Duration = Duration::from_secs(6);

/// The latest results of the test replication connections to the peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerProbes {
    pub(crate) tried: Vec<watch::Receiver<PeerProbeResult>>,
    /// When a test of all peers was last requested.
    asked: Option<watch::Sender<Timestamp>>,
}

/// The latest test result for one peer.
#[derive(Clone, Debug)]
pub(crate) struct PeerProbeResult {
    pub(crate) node: NodeId,
    began: Timestamp,
    pub(crate) ended: Timestamp,
    /// Why the connection failed; empty on success. `None` if unknown, as while the peer is
    /// starting or stopping.
    pub(crate) refused: Option<String>,
    /// Why a database session failed although replication is allowed; empty if it did not.
    pub(crate) no_session: String,
}

impl PeerProbes {
    /// Retests all peers before a switchover. Returns when they are done, or after a timeout.
    pub(crate) async fn try_now(mut self) {
        let now = os::now();
        let Some(asked) = &self.asked else { return };
        asked.send_replace(now);
        let all = async {
            for tried in &mut self.tried {
                // An error means that the task has ended, so no result will come.
                let _ = tried.wait_for(|t| t.began >= now).await;
            }
        };
        // A peer that does not respond keeps its previous result.
        let _ = tokio::time::timeout(RETEST_TIMEOUT, all).await;
    }

    /// Starts one task per peer that tests whether this node could stream from it.
    pub(crate) fn start(setup: &Setup) -> Self {
        let asked = watch::Sender::new(Timestamp(0));
        let mut all = vec![];
        for node in &setup.default_sync {
            let (config, routes) = (setup.config.clone(), setup.routes.clone());
            let peer = node.clone();
            let programs = setup.programs.clone();
            let never = PeerProbeResult {
                node: node.clone(),
                began: Timestamp(0),
                ended: Timestamp(0),
                refused: None,
                no_session: String::new(),
            };
            let (out, tried) = watch::channel(never);
            all.push(tried);
            let mut again = asked.subscribe();
            os::tasks::spawn(async move {
                let mut times = 0;
                let mut session_at = Timestamp(0);
                while !out.is_closed() {
                    let began = os::now();
                    // Built for each try, because it can carry the peer's last known address.
                    let way = conninfo::conninfo(&config, &routes, &peer, conninfo::TOOL);
                    let Some(way) = way else { return };
                    let database =
                        conninfo::in_database(&way, &config.database) + " replication=database";
                    let refused = replicates(&programs, &(way + " replication=true")).await;
                    let let_in = refused.as_deref() == Some("");
                    let mut no_session = String::new();
                    if let_in && (times > 0 || began >= session_at) {
                        let message = replicates(&programs, &database).await;
                        session_at =
                            if message.is_some() { began + SESSION_INTERVAL } else { began };
                        no_session = message.unwrap_or_default();
                    }
                    times = if let_in && no_session.is_empty() { 0 } else { times + 1 };
                    out.send_modify(|tried| {
                        (tried.began, tried.ended, tried.refused) = (began, os::now(), refused);
                        tried.no_session = no_session;
                    });
                    tokio::select! {
                        changed = again.changed() => match changed {
                            Ok(()) => session_at = began,
                            Err(_) => return,
                        },
                        () = tokio::time::sleep(pause(times)) => {}
                    }
                }
            });
        }
        PeerProbes { tried: all, asked: Some(asked) }
    }
}

/// The delay before the next test. It grows with the number of consecutive refusals.
fn pause(refused: u32) -> Duration {
    match refused {
        0 => TRY_INTERVAL,
        _ => PROBE_BACKOFF.pause(refused).std(),
    }
}

/// Tracks the installed version, which the next start would run. It has its own task, because disk
/// access may block during an upgrade.
pub(crate) fn watch_installed(programs: &Programs) -> watch::Receiver<String> {
    let programs = programs.clone();
    let (out, installed) = watch::channel(String::new());
    os::tasks::spawn(async move {
        let mut asked = None;
        while !out.is_closed() {
            let file = tokio::fs::metadata(programs.path("postgres")).await.ok();
            // A wrapper script may run another binary without changing, so always ask it again.
            let file = file.filter(|m| m.len() > SCRIPT_MAX).map(|m| (m.ino(), m.ctime()));
            if file.is_none() || file != asked || out.borrow().is_empty() {
                asked = file;
                out.send_replace(programs.installed().await.unwrap_or_default());
            }
            let pause = if out.borrow().is_empty() { RETRY_INTERVAL } else { TRY_INTERVAL };
            tokio::time::sleep(pause).await;
        }
    });
    installed
}

/// Connects as a WAL receiver or a rebuild would. Only `replication=true` matches the `replication`
/// keyword in `pg_hba.conf`.
async fn identify_system(
    programs: &quorate_pgdata::programs::Programs,
    way: &str,
) -> Result<(), String> {
    let asked = programs.run("psql", |c| {
        c.args(["-X", "-A", "-t", "-w", "-c", "IDENTIFY_SYSTEM", "-d"]).arg(way);
    });
    match tokio::time::timeout(TRY_MAX, asked).await {
        Ok(message) => message.map(|_| ()).map_err(|e| e.to_string()),
        Err(_) => Err(format!("no answer within {} s", TRY_MAX.as_secs())),
    }
}

/// Why this node could not stream with the connection string `way`; empty if it could. `None` if
/// the peer is starting or stopping.
async fn replicates(programs: &quorate_pgdata::programs::Programs, way: &str) -> Option<String> {
    /// Exit codes of `pg_isready` (see its manual page): accepting and rejecting connections.
    const ACCEPTS: i32 = 0;
    const REJECTS: i32 = 1;
    let Err(refused) = identify_system(programs, way).await else { return Some(String::new()) };
    let mut asked = programs.command("pg_isready");
    asked.args(["-q", "-t", "2", "-d", way]).stdout(Stdio::null()).stderr(Stdio::null());
    match asked.status().await.ok().and_then(|status| status.code()) {
        Some(REJECTS) => None,
        // The peer may have been starting or stopping during the first attempt.
        Some(ACCEPTS) => {
            let refused = identify_system(programs, way).await.err();
            Some(refused.inspect(|_| os::secrets::note_refused_login()).unwrap_or_default())
        }
        _ => Some(refused),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_keeps_being_refused_is_retried_less_often() {
        assert_eq!((pause(0), pause(1), pause(9)), (TRY_INTERVAL, RETRY_INTERVAL, RETRY_INTERVAL));
        assert_eq!(pause(25), RETRY_INTERVAL * 4);
        assert!(pause(9_999) <= TRY_INTERVAL);
    }
}
