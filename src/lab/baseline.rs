//! The baseline for downtime measurements: three unmanaged servers that replicate like a lab's
//! (`ANY 1`), and a script that knows of the event at once, waits for the old server to stop, and
//! promotes a standby.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_os as os;
use quorate_pgdata::programs::Programs;
use rustix::process::Signal;
use tokio_postgres::{Client, NoTls};

use crate::client::USER;
use crate::layout::User;
use crate::load::{self, Report};
use crate::measure::{Event, reach};
use crate::ports::{Block, Ports};
use crate::workload::Workload;
use crate::{LabError, Target, process};

const PRIMARY: &str = "node-1";
const STANDBYS: [&str; 2] = ["node-2", "node-3"];
const STARTS_WITHIN: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(1);
/// The end of a standby's WAL; returns no row while the standby is still receiving.
const RECEIVED: &str = "SELECT (pg_last_wal_receive_lsn() - '0/0')::int8 \
    WHERE NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE sender_port IS NOT NULL)";
const BOTH_SYNCHRONOUS: &str = "SELECT count(*) FROM pg_stat_replication \
    WHERE sync_state = 'quorum' AND state = 'streaming' \
    AND pg_current_wal_lsn() - replay_lsn < 1e6 HAVING count(*) = 2";

/// A primary and two standbys, either of which can acknowledge a commit. Stopped on drop.
struct Servers {
    dir: PathBuf,
    programs: Programs,
    user: Option<User>,
    ports: Ports,
    _block: Block,
    pids: Vec<u32>,
}

fn error_in(what: &str) -> impl Fn(&dyn std::fmt::Display) -> LabError + '_ {
    move |e| LabError(format!("{what}: {e}"))
}

/// Runs one event on new servers in a subdirectory of `dir`, under the same load as a lab.
///
/// # Errors
/// If a server fails or data is lost, or if the event is not a kill or a switchover. The other
/// events have no baseline, because the lease determines their downtime.
pub(super) async fn once(
    dir: &Path,
    programs: Option<&Path>,
    user: Option<User>,
    event: Event,
    workload: Workload,
    settings: &str,
) -> Result<Report, LabError> {
    let programs = Programs::find(programs).map_err(|e| error_in("baseline")(&e))?;
    let servers = Servers::make(&dir.join("floor"), programs, user, settings).await?;
    let target = Target {
        nodes: servers.ports.postgres.clone(),
        simulated: false,
        redis: None,
        password: None,
    };
    workload.prepare(&target).await?;
    first(&servers.connect(PRIMARY).await?, BOTH_SYNCHRONOUS).await?;
    target.prepare(STARTS_WITHIN).await.map_err(LabError)?;
    let workload = workload.start(&target).await?;
    let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let running = os::tasks::spawn({
        let (stop, count) = (Arc::clone(&stop), Arc::clone(&count));
        async move { load::run(&target, stop, count).await }
    });
    reach(&count, 200).await?;
    if let Some(workload) = &workload {
        workload.check().await?;
    }
    let primary = servers.connect(PRIMARY).await?;
    let standbys = [servers.connect(STANDBYS[0]).await?, servers.connect(STANDBYS[1]).await?];
    for standby in &standbys {
        // Warm up the session: its first catalog access is the slowest.
        standby.simple_query(RECEIVED).await.map_err(|e| error_in("baseline")(&e))?;
    }
    let failed = error_in("baseline");
    let processes = os::processes::with_descendants([servers.pids[0]].into_iter());
    match event {
        Event::Kill => os::signal(servers.pids[0], Signal::KILL),
        Event::Switchover => {
            primary.batch_execute("CHECKPOINT").await.map_err(|e| failed(&e))?;
            drop(primary);
            os::signal(servers.pids[0], Signal::INT);
        }
        _ => is_for(event)?,
    }
    let end = Instant::now() + STARTS_WITHIN;
    for pid in processes {
        while os::runs(pid) {
            if Instant::now() > end {
                return Err(LabError("baseline: the primary did not stop".into()));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    let ends = tokio::try_join!(first(&standbys[0], RECEIVED), first(&standbys[1], RECEIVED))?;
    let (furthest, other) = if ends.0 >= ends.1 { (0, 1) } else { (1, 0) };
    standbys[furthest].batch_execute("SELECT pg_promote(false)").await.map_err(|e| failed(&e))?;
    servers.follow(STANDBYS[other], STANDBYS[furthest])?;
    os::signal(servers.pids[1 + other], Signal::HUP);
    let after = count.load(Ordering::Relaxed);
    reach(&count, after + 200).await?;
    stop.store(true, Ordering::SeqCst);
    let report = running.await.map_err(|e| failed(&e))?;
    servers.end().await;
    let kept = report.lost == 0 && report.overlaps == 0 && report.unverified.is_empty();
    // A run that lost data is not a valid baseline.
    if kept {
        Ok(report)
    } else {
        Err(LabError(format!("the baseline run failed verification: {report:?}")))
    }
}

/// Repeats a query until it returns a row, and returns the first column.
async fn first(server: &Client, question: &str) -> Result<i64, LabError> {
    let end = Instant::now() + STARTS_WITHIN;
    while Instant::now() < end {
        let rows = server.query_typed(question, &[]).await.map_err(|e| error_in("baseline")(&e))?;
        if let Some(row) = rows.first() {
            return Ok(row.get(0));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(LabError(format!("baseline: timed out waiting for a row from {question}")))
}

/// Checks that the event has a baseline.
///
/// # Errors
/// If it is not a kill or a switchover.
pub(crate) fn is_for(event: Event) -> Result<(), LabError> {
    match event {
        Event::Kill | Event::Switchover => Ok(()),
        other => Err(LabError(format!(
            "there is no baseline for {other:?}: its downtime depends on the lease"
        ))),
    }
}

impl Servers {
    async fn make(
        dir: &Path,
        programs: Programs,
        user: Option<User>,
        settings: &str,
    ) -> Result<Self, LabError> {
        let failed = error_in("baseline");
        if dir.exists() {
            std::fs::remove_dir_all(dir).map_err(|e| failed(&e))?;
        }
        std::fs::create_dir_all(dir).map_err(|e| failed(&e))?;
        if let Some(user) = &user {
            process::give(dir, user).map_err(|e| failed(&e))?;
        }
        let nodes = [PRIMARY, STANDBYS[0], STANDBYS[1]].map(str::to_owned);
        let mut block = Block::reserve().map_err(|e| failed(&e))?;
        let ports = Ports::find(&mut block, &nodes).map_err(|e| failed(&e))?;
        let mut servers =
            Self { dir: dir.to_owned(), programs, user, ports, _block: block, pids: vec![] };
        let data = |node: &str| servers.dir.join(node).display().to_string();
        servers.run("initdb", &["-D", &data(PRIMARY), "-U", USER, "--auth=trust"]).await?;
        // With the default retry interval, a standby could sleep for 5 s during the promotion.
        let shared =
            "synchronous_standby_names = 'ANY 1 (*)'\nwal_retrieve_retry_interval = 20ms\n";
        servers.configure(PRIMARY, &format!("{shared}{settings}wal_keep_size = 8GB\n"))?;
        servers.start(PRIMARY)?;
        let primary = servers.connect(PRIMARY).await?;
        for standby in STANDBYS {
            let (to, from) = (servers.dir.join(standby), servers.address(PRIMARY));
            let copy = ["-D", &to.display().to_string(), "-d", &from, "-c", "fast"];
            servers.run("pg_basebackup", &copy).await?;
            std::fs::write(to.join("standby.signal"), "").map_err(|e| failed(&e))?;
            servers.follow(standby, PRIMARY)?;
            if let Some(user) = &servers.user {
                process::give(&to, user).map_err(|e| failed(&e))?;
            }
            servers.start(standby)?;
        }
        first(&primary, BOTH_SYNCHRONOUS).await?;
        Ok(servers)
    }

    fn address(&self, node: &str) -> String {
        format!("host=127.0.0.1 port={} user={USER}", self.port(node))
    }

    fn follow(&self, node: &str, upstream: &str) -> Result<(), LabError> {
        let from = self.address(upstream);
        self.configure(node, &format!("primary_conninfo = '{from} application_name={node}'\n"))
    }

    fn port(&self, node: &str) -> u16 {
        self.ports.postgres.get(node).copied().unwrap_or(0)
    }

    fn configure(&self, node: &str, lines: &str) -> Result<(), LabError> {
        use std::io::Write as _;
        let path = self.dir.join(node).join("postgresql.conf");
        let open = std::fs::OpenOptions::new().append(true).open(&path);
        let mut file = open.map_err(|e| error_in("baseline")(&e))?;
        let own = format!(
            "listen_addresses = '127.0.0.1'\nport = {}\nunix_socket_directories = '{}'\n{lines}",
            self.port(node),
            self.dir.display()
        );
        file.write_all(own.as_bytes()).map_err(|e| error_in("baseline")(&e))
    }

    async fn run(&self, program: &str, args: &[&str]) -> Result<(), LabError> {
        let mut command = self.programs.command(program);
        command.args(args).current_dir("/");
        if let Some(user) = &self.user {
            command.uid(user.uid).gid(user.gid).env("HOME", "/tmp");
        }
        let output = command.output().await.map_err(|e| error_in(program)(&e))?;
        if output.status.success() {
            return Ok(());
        }
        Err(error_in(program)(&String::from_utf8_lossy(&output.stderr)))
    }

    fn start(&mut self, node: &str) -> Result<(), LabError> {
        let data = self.dir.join(node).display().to_string();
        let log = self.dir.join(format!("{node}.log"));
        let program = self.programs.path("postgres");
        let pid =
            process::start(&program, &["-D", &data], self.user.as_ref(), Stdio::null(), &log, &[])
                .map_err(|e| error_in("postgres")(&e))?;
        self.pids.push(pid);
        Ok(())
    }

    async fn connect(&self, node: &str) -> Result<Client, LabError> {
        let end = Instant::now() + STARTS_WITHIN;
        loop {
            let mut config = tokio_postgres::Config::new();
            config.host("127.0.0.1").port(self.port(node)).user(USER).dbname("postgres");
            match config.connect(NoTls).await {
                Ok((client, connection)) => {
                    os::tasks::spawn(connection);
                    return Ok(client);
                }
                Err(error) if Instant::now() > end => return Err(error_in(node)(&error)),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Stops the servers and removes their directory.
    async fn end(mut self) {
        self.stop();
        let end = Instant::now() + STARTS_WITHIN;
        while self.pids.iter().any(|pid| os::runs(*pid)) && Instant::now() < end {
            tokio::time::sleep(PAUSE).await;
        }
        if let Err(error) = std::fs::remove_dir_all(&self.dir) {
            tracing::warn!(%error, "could not remove the baseline's directory");
        }
        self.pids.clear();
    }

    fn stop(&self) {
        for pid in self.pids.iter().filter(|pid| process::is_own_process(**pid, &self.dir)) {
            os::signal(*pid, Signal::QUIT);
        }
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.stop();
    }
}
