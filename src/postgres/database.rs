//! Start-up and fencing of a PostgreSQL that may have outlived the previous agent.

use futures_util::future::BoxFuture;
use quorate_adapter as adapter;
use quorate_adapter::Port;
use quorate_adapter::database::Database;
use quorate_config::AgentConfig;
use quorate_config::agent::{PostgresConfig, ResourceKind};
use quorate_fencing::managed_server::{ManagedServer, Server};
use quorate_model::drift::Settings;
use quorate_model::observation::{NodeReport, ResourceFacts};
use quorate_model::{Span, Timestamp};
use quorate_os as os;

pub struct Postgres {
    config: PostgresConfig,
    /// The simulated database is fenced in the same way, and so is a server that a witness's file names.
    resource: ResourceKind,
    /// Set by `open`.
    server: Option<ManagedServer>,
    /// Set by `prepare`.
    programs: Option<quorate_pgdata::programs::Programs>,
    shared: crate::driver::Shared,
}

impl Postgres {
    pub fn of(config: &AgentConfig) -> Option<Self> {
        let resource = config.resource;
        Some(Self {
            config: config.postgres.clone()?,
            resource,
            server: None,
            programs: None,
            shared: Default::default(),
        })
    }
}

impl Database for Postgres {
    fn open(&mut self, config: &AgentConfig) -> Result<Option<ManagedServer>, String> {
        self.server.insert(open_server(config, &self.config)?).listens_at(&config.node.hostname);
        Ok(self.server.clone())
    }

    fn fence_unrecorded(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { kill_unrecorded(&self.config) })
    }

    fn fence_unguarded(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(server) = &self.server {
                kill_unguarded(server, &self.config);
            }
        })
    }

    fn prepare(&mut self, config: &AgentConfig) -> Result<(), String> {
        if self.resource.has_postgres() {
            self.programs = Some(
                quorate_pgdata::programs::Programs::of(&self.config)
                    .map_err(|error| error.to_string())?
                    .of_agent(&config.state_dir),
            );
            let grace = config.busy_grace().map_err(|e| e.to_string())?;
            self.shared.progress = crate::monitor::progress::Progress::with_grace(grace);
        }
        Ok(())
    }

    fn searched_for_copies(&self) -> Option<&ManagedServer> {
        self.server.as_ref()
    }

    fn adopt(&self, config: &AgentConfig) {
        self.shared.copies.adopt(config);
    }

    fn spawn(&mut self, config: &AgentConfig, port: Port) -> std::io::Result<()> {
        let me = config.node.node_id.clone();
        if self.resource == ResourceKind::None {
            os::tasks::spawn(adapter::none::run(port));
            return Ok(());
        }
        if self.resource == ResourceKind::Sim {
            os::tasks::spawn(adapter::sim::run(
                me,
                self.config.clone(),
                config.routes.clone(),
                port,
            ));
            return Ok(());
        }
        let prepared = self.programs.clone().zip(self.server.clone());
        let (programs, server) =
            prepared.ok_or(std::io::Error::other("PostgreSQL is not prepared"))?;
        let others = config.cluster.data_nodes().filter(|n| n.node_id != me);
        let setup = crate::setup::Setup {
            config: self.config.clone(),
            programs,
            routes: config.routes.clone(),
            state_dir: config.state_dir.clone(),
            unsynchronised: config.policy.unsynchronised.clone(),
            default_sync: others.map(|n| n.node_id.clone()).collect(),
            synchronous_standbys: config.cluster.synchronous_standbys,
            region: config.node.region.clone(),
            keeps_slots: config.cluster.keeps_slots() && !config.node.non_voting,
            managed_server: server,
            write_checks: crate::setup::WriteChecks::for_lease(config.cluster.lease),
            me,
        };
        let shared = self.shared.clone();
        os::on_own_thread("database", move || crate::driver::run::run_sharing(setup, port, shared))
    }

    fn add_writes(&self, facts: &mut ResourceFacts) {
        facts.writes = self.shared.writes.record(os::now());
        // The standbys need to know before their timeout, and the adapter's poll may be waiting.
        facts.busy |= facts.writes.is_some() && self.shared.progress.is_busy();
    }

    fn note_peer(&self, report: &NodeReport) {
        self.shared.busy_peers.note(report, os::now());
    }

    fn renewable_until(&self, lease: Span) -> Option<Timestamp> {
        self.resource.has_postgres().then(|| self.shared.progress.renewable_until(lease))
    }

    fn stop_for_restart(&self, pid: u32) -> BoxFuture<'static, ()> {
        Box::pin(crate::lifecycle::stop::end_for_restart(pid, self.config.clone()))
    }

    fn add_settings<'a>(&'a self, settings: &'a mut Settings) -> BoxFuture<'a, ()> {
        Box::pin(async {
            if self.resource.has_postgres() {
                quorate_pgclient::running_settings::add(&self.config, settings).await;
            }
        })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(programs) = &self.programs
                && let Err(error) = programs.end_leftovers().await
            {
                tracing::error!("{error}");
            }
        })
    }
}

/// Loads the record of this node's server. If the server runs in a directory other than the
/// configured one (it was renamed, or `data_dir` was edited), it is killed first. Its guard stays
/// armed until then.
fn open_server(config: &AgentConfig, postgres: &PostgresConfig) -> Result<ManagedServer, String> {
    let managed = ManagedServer::open(
        &config.state_dir,
        &postgres.data_dir,
        &postgres.socket_dir,
        postgres.port,
    )?;
    if let Some(server) = managed.server()
        && managed.moved_away()
        && !managed.remaining().is_empty()
    {
        tracing::error!(
            pid = server.process.pid,
            "this node's server is running in a directory other than {}: killing it",
            postgres.data_dir.display()
        );
        let ended = managed.kill(os::now() + Span::secs(10)).map_err(|why| {
            format!(
                "this node's server (process {}) is running in a directory other than {} and \
                 could not be killed: {why}. Nothing else was changed",
                server.process.pid,
                postgres.data_dir.display()
            )
        })?;
        tracing::info!("killed the server: {}", ended.checked);
    }
    Ok(managed)
}

/// Kills a writable server whose agent and guard both died, since nothing would stop it when its
/// lease expires.
fn kill_unguarded(managed: &ManagedServer, postgres: &PostgresConfig) {
    let runs = |server: &Server| server.process.still_runs();
    let Some(server) = managed.server().filter(runs) else { return };
    if !quorate_pgdata::control::is_in_production(&postgres.data_dir) {
        return;
    }
    let pid = server.process.pid;
    match managed.kill(os::now() + Span::secs(10)) {
        Ok(ended) => {
            tracing::warn!(pid, "killed a writable server that had no guard; {}", ended.checked)
        }
        Err(why) => {
            tracing::error!(pid, "could not kill a writable server that has no guard: {why}")
        }
    }
}

fn kill_unrecorded(postgres: &PostgresConfig) {
    if !quorate_pgdata::control::is_in_production(&postgres.data_dir) {
        return;
    }
    let directories = os::FolderId::of(&postgres.data_dir).ok().into_iter().collect();
    let (killed, left) = os::kill_all_in(&directories, None, os::now() + Span::secs(10));
    tracing::warn!(?left, "the server was writable without a guard: killed {killed} processes");
}
