//! A primary's periodic test write, which commits as a client's does and so waits for the standbys.
//!
//! It has its own task and session, and the lease does not depend on it. It is never cancelled, because
//! cancelling the wait for a standby acknowledges the commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_adapter::write_log::WriteLog;
use quorate_config::agent::PostgresConfig;
use quorate_model::observation::{Blocked, ResourceState};
use quorate_os as os;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::{self, QueryError};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::checks::HealthChecks;
use super::liveness::Liveness;
use crate::connection::Connection;
use crate::report::Report;
use crate::setup::Setup;

/// Within these times after the previous write, the next follows a health check, so that one poll of each
/// idle server sees both.
const EARLIEST: Duration = Duration::from_millis(1_500);
const LATEST: Duration = Duration::from_millis(2_500);
/// The pause after a write that did not complete, so that the end of an outage is seen soon.
const RETRY: Duration = Duration::from_millis(500);

/// It needs no table, and takes a transaction id like any other write.
const WRITE: &str = "SELECT pg_logical_emit_message(true, 'quorate', '')::text";
/// A shutdown cancels the wait, which in the server log would count as a client's cancelled commit.
const SETTINGS: &str = "SET log_min_messages = log; SET client_min_messages = warning";
/// A backend that waits for a standby does not notice that its agent has exited.
const END_ORPHANS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
    WHERE application_name = 'quorate' AND usename = current_user AND client_addr IS NULL \
    AND wait_event = 'SyncRep' AND query = $1";

#[derive(Debug, Default)]
pub(crate) struct TestWriter {
    pub(crate) log: WriteLog,
    task: Option<JoinHandle<()>>,
    /// False while a new session could take a connection that the health checks need.
    may_connect: Arc<AtomicBool>,
}

impl HealthChecks {
    /// Runs the test writes for as long as the server is primary under the lease.
    pub(crate) fn tend_test_writes(
        &mut self,
        setup: &Setup,
        connection: &Connection,
        report: &Report,
    ) {
        let rounds = self.liveness.rounds_as_primary();
        let writer = &mut self.test_writer;
        let is_full = matches!(report.facts.blocked, Some(Blocked::Full { .. }));
        writer.may_connect.store(connection.is_kept() && !is_full, Ordering::Relaxed);
        match rounds {
            Some(rounds)
                if writer.task.is_none() && report.facts.state == ResourceState::Primary =>
            {
                writer.log.begin(os::now());
                let writes = Writes {
                    config: setup.config.clone(),
                    log: writer.log.clone(),
                    may_connect: Arc::clone(&writer.may_connect),
                    session: None,
                };
                writer.task = Some(os::tasks::spawn(writes.run(rounds)));
            }
            Some(_) => {}
            None => {
                writer.task.take().iter().for_each(JoinHandle::abort);
                writer.log.close();
            }
        }
    }
}

struct Writes {
    config: PostgresConfig,
    log: WriteLog,
    may_connect: Arc<AtomicBool>,
    session: Option<Session>,
}

impl Writes {
    async fn run(mut self, mut rounds: watch::Receiver<Liveness>) {
        loop {
            let began = Instant::now();
            if self.write().await {
                sleep_until(began + EARLIEST).await;
                rounds.mark_unchanged();
                let _ = timeout_at(began + LATEST, rounds.changed()).await;
            } else {
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    /// Returns whether the write completed.
    async fn write(&mut self) -> bool {
        self.log.begin(os::now());
        self.session.take_if(|session| session.is_closed());
        if self.session.is_none() && self.may_connect.load(Ordering::Relaxed) {
            self.session = sql::unbounded(connect(&self.config)).await.ok();
        }
        let Some(session) = &self.session else {
            self.log.skip();
            return false;
        };
        match sql::unbounded(session.query(WRITE, &[])).await {
            Ok(_) if session.warning().await.is_empty() => {
                self.log.complete(os::now());
                return true;
            }
            // Class 57 is a cancel or a shutdown.
            Err(QueryError::Answered { code, message }) if !code.starts_with("57") => {
                self.log.refuse(without_secrets(&message));
            }
            // A hung server that is killed has not answered.
            Err(QueryError::Failed(_) | QueryError::Silent) => {}
            Ok(_) | Err(QueryError::Answered { .. }) => self.log.skip(),
        }
        false
    }
}

async fn connect(config: &PostgresConfig) -> Result<Session, QueryError> {
    let session = Session::connect(config).await?;
    session.query(END_ORPHANS, &[&WRITE]).await?;
    let session = session.unless_reserved().await?;
    session.execute(SETTINGS).await?;
    // Discard any warning from connecting, such as a collation version mismatch.
    session.warning().await;
    Ok(session)
}
