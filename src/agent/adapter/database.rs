//! The interface through which the agent's loop starts, fences and stops any kind of database.

use futures_util::future::BoxFuture;

use super::Port;
use super::combined::database::Both;
use super::postgres::database::Postgres;
use super::redis::database::Redis;
use crate::agent::fencing::demotion::Demoter;
use crate::agent::fencing::managed_server::ManagedServer;
use crate::agent::start_error::{StartError, other};
use crate::config::AgentConfig;
use crate::config::agent::ResourceKind;
use crate::model::drift::Settings;
use crate::model::observation::ResourceFacts;
use crate::model::{Span, Timestamp};
use crate::os;

/// A node's database. A starting agent calls the methods up to `spawn` in this order. The defaults
/// suit a node that has no server to manage.
pub(in crate::agent) trait Database: Send + Sync {
    /// Loads the record of the node's server, and returns what a guard has to kill.
    fn open(&mut self, _config: &AgentConfig) -> Result<Option<ManagedServer>, StartError> {
        Ok(None)
    }

    /// Stops the writes of any server in the data directory, when `open` has failed.
    fn fence_unrecorded(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Stops the writes of the recorded server, whose agent and guard have both died.
    fn fence_unguarded(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Finds the programs. It may fail, so it comes after fencing.
    fn prepare(&mut self, _config: &AgentConfig) -> Result<(), StartError> {
        Ok(())
    }

    /// Describes a Redis that uses the node's port, and whose data no agent has managed.
    fn foreign_redis(&self) -> Option<String> {
        None
    }

    /// What makes the node's Redis read-only before its lease ends; `None` without Redis.
    fn demoter(&self) -> Option<Demoter> {
        None
    }

    /// The server whose writable copies on this host have to be reported.
    fn searched_for_copies(&self) -> Option<&ManagedServer> {
        None
    }

    /// Takes the running configuration, before the start and after each reload.
    fn adopt(&self, _config: &AgentConfig) {}

    /// Starts the adapter's task.
    fn spawn(&mut self, config: &AgentConfig, port: Port) -> std::io::Result<()>;

    /// Until when the server's progress justifies renewing its lease, without a newer write.
    fn renewable_until(&self, _lease: Span) -> Option<Timestamp> {
        None
    }

    /// Adds the record of the test writes to the adapter's last facts.
    fn add_writes(&self, _facts: &mut ResourceFacts) {}

    /// Takes a peer's newest report.
    fn note_peer(&self, _report: &crate::model::observation::NodeReport) {}

    /// Stops a standby's server, which the adapter then starts again.
    fn stop_for_restart(&self, _pid: u32) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Adds the settings that the server is running with. It needs no earlier call.
    fn add_settings<'a>(&'a self, _settings: &'a mut Settings) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Stops the adapter's helper programs when the agent exits. The server keeps running.
    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// The database that `agent.yaml` describes. Nothing is read or started yet.
pub(in crate::agent) fn of(config: &AgentConfig) -> Box<dyn Database> {
    match (Postgres::of(config), Redis::of(config)) {
        (Some(postgres), Some(redis)) => Box::new(Both { postgres, redis }),
        (Some(postgres), None) => Box::new(postgres),
        (None, Some(redis)) => Box::new(redis),
        (None, None) if config.resource == ResourceKind::Service => Box::new(Service),
        (None, None) => Box::new(Witness),
    }
}

/// Refuses to run as root or on a released node, and creates the state directory.
pub(in crate::agent) fn check_startable(config: &AgentConfig) -> Result<(), StartError> {
    if config.resource.has_postgres() && rustix::process::geteuid().is_root() {
        let why = "PostgreSQL refuses to run as root: start the agent as the user that owns the \
            data directory (postgres)";
        return Err(StartError::Other(why.into()));
    }
    std::fs::create_dir_all(&config.state_dir)
        .map_err(|e| other(&config.state_dir.display().to_string(), e))?;
    let released = config.state_dir.join(super::postgres::lifecycle::release::RELEASED);
    match std::fs::read_to_string(&released) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(other(&released.display().to_string(), error)),
        Ok(text) => {
            let why = format!(
                "this node was released ({}): quorate no longer manages its server, and \
                 nothing was changed. Disable this unit; to adopt the server again, first \
                 rename {}",
                text.trim(),
                config.state_dir.display()
            );
            return Err(StartError::Released(why));
        }
    }
    Ok(())
}

struct Witness;

impl Database for Witness {
    fn spawn(&mut self, _config: &AgentConfig, port: Port) -> std::io::Result<()> {
        os::tasks::spawn(super::none::run(port));
        Ok(())
    }
}

struct Service;

impl Database for Service {
    fn spawn(&mut self, config: &AgentConfig, port: Port) -> std::io::Result<()> {
        let service = config.cluster.service.clone().unwrap_or_default();
        let address = (config.node.hostname.clone(), config.node.service_port.unwrap_or_default());
        os::on_own_thread("service", move || super::service::run(service, address, port))
    }
}
