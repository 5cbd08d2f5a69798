//! The load of a production server, for measurements: open sessions, and pgbench on a large database.
//!
//! It begins before each event and ends with its connections, under every system alike.

use std::process::Stdio;
use std::time::Duration;

use quorate_pgdata::programs::Programs;
use tokio::process::{Child, Command};
use tokio_postgres::{Client, NoTls};

use crate::client::USER;
use crate::{LabError, Target};

const PGBENCH_CLIENTS: i64 = 8;
/// pgbench runs this long before the event, so that there are dirty buffers and WAL to replay.
const WARM_UP: Duration = Duration::from_secs(20);
/// The settings on which the time to stop and to promote depends.
const SETTINGS: &str = "SELECT string_agg(format(E'%s = %L\\n', name, setting), '') FROM pg_settings \
    WHERE name IN ('max_connections', 'shared_buffers', 'max_wal_size', 'wal_log_hints')";
const RUNNING: &str = "SELECT count(*) FILTER (WHERE application_name = 'workload') - 1, \
    count(*) FILTER (WHERE application_name = 'pgbench' AND state_change > now() - interval '5 s') FROM pg_stat_activity";

#[derive(Clone, Copy, Debug, Default, PartialEq, clap::Args)]
pub struct Workload {
    /// Keep this many idle sessions open on the primary; `max_connections` must allow them.
    #[arg(long, value_name = "N", default_value_t = 0)]
    sessions: u16,
    /// Run pgbench with eight clients at this scale; 200 is 3 GB.
    #[arg(long, value_name = "SCALE", value_parser = clap::value_parser!(u16).range(1..))]
    pgbench: Option<u16>,
}

/// Dropping it ends the load.
pub(super) struct Running {
    observer: Client,
    sessions: Vec<Client>,
    pgbench: Option<Child>,
}

fn failed(error: impl std::error::Error) -> LabError {
    LabError(format!("the workload failed: {}", error.source().unwrap_or(&error)))
}

fn primary_of(target: &Target) -> String {
    let ports: Vec<_> = target.nodes.values().map(u16::to_string).collect();
    let hosts = vec!["127.0.0.1"; ports.len()].join(",");
    format!("host={hosts} port={} user={USER} target_session_attrs=read-write", ports.join(","))
}

async fn connect(target: &Target, address: &str) -> Result<Client, LabError> {
    let password = target.password.as_deref().unwrap_or_default();
    let address = format!("{address} password='{password}' application_name=workload");
    let (client, connection) = tokio_postgres::connect(&address, NoTls).await.map_err(failed)?;
    quorate_os::tasks::spawn(connection);
    Ok(client)
}

async fn ask_text(server: &Client, query: &str) -> Result<String, LabError> {
    server.query_one(query, &[]).await.and_then(|row| row.try_get(0)).map_err(failed)
}

/// The lines of `postgresql.conf` that give a baseline the size of this cluster's servers.
pub(super) async fn settings_of(target: &Target) -> Result<String, LabError> {
    ask_text(&connect(target, &primary_of(target)).await?, SETTINGS).await
}

fn pgbench(target: &Target, options: &str) -> Result<Command, LabError> {
    let programs = Programs::find(None).map_err(|error| LabError(error.to_string()))?;
    let mut command = programs.command("pgbench");
    command.args(options.split(' ')).arg(primary_of(target));
    command.envs(target.password.iter().map(|password| ("PGPASSWORD", password)));
    Ok(command)
}

impl Workload {
    /// Creates pgbench's tables, unless they have this scale.
    pub(super) async fn prepare(self, target: &Target) -> Result<(), LabError> {
        let Some(scale) = self.pgbench else { return Ok(()) };
        let primary = connect(target, &primary_of(target)).await?;
        // The last step of the initialisation creates that index.
        let query =
            "SELECT count(*)::text, 'pgbench_accounts_pkey'::regclass::text FROM pgbench_branches";
        if ask_text(&primary, query).await.is_ok_and(|found| found == scale.to_string()) {
            return Ok(());
        }
        let options = format!("--initialize --quiet --scale={scale}");
        let output = pgbench(target, &options)?.output().await.map_err(failed)?;
        let why = || LabError(String::from_utf8_lossy(&output.stderr).into_owned());
        output.status.success().then_some(()).ok_or_else(why)
    }

    /// Returns once the load is at its full size; `None` if there is none.
    pub(super) async fn start(self, target: &Target) -> Result<Option<Running>, LabError> {
        if self == Self::default() {
            return Ok(None);
        }
        quorate_os::raise_file_limit();
        let observer = connect(target, &primary_of(target)).await?;
        // Every run then has the same amount of WAL since the last checkpoint.
        observer.batch_execute("CHECKPOINT").await.map_err(failed)?;
        let port = ask_text(&observer, "SHOW port").await?;
        let mut running = Running { observer, sessions: vec![], pgbench: None };
        for _ in 0..self.sessions {
            running
                .sessions
                .push(connect(target, &format!("host=127.0.0.1 port={port} user={USER}")).await?);
        }
        if self.pgbench.is_some() {
            let options = format!("--no-vacuum --client={PGBENCH_CLIENTS} --time=600");
            let started =
                pgbench(target, &options)?.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
            running.pgbench = Some(started.map_err(failed)?);
            tokio::time::sleep(WARM_UP).await;
        }
        Ok(Some(running))
    }
}

impl Running {
    /// Fails unless the server has all sessions, and every pgbench client is making progress.
    pub(super) async fn check(&self) -> Result<(), LabError> {
        let row = self.observer.query_one(RUNNING, &[]).await.map_err(failed)?;
        let (sessions, clients): (i64, i64) = (row.get(0), row.get(1));
        if sessions.unsigned_abs() < self.sessions.len() as u64
            || self.pgbench.is_some() && clients < PGBENCH_CLIENTS
        {
            return Err(LabError(format!(
                "the workload is not running: the primary has {sessions} of its idle sessions, and \
                 {clients} active pgbench clients"
            )));
        }
        Ok(())
    }
}
