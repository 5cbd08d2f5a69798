//! The interface through which the agent's loop starts, fences and stops any kind of database.

use futures_util::future::BoxFuture;
use quorate_config::AgentConfig;
use quorate_fencing::demotion::Demoter;
use quorate_fencing::managed_server::ManagedServer;
use quorate_model::drift::Settings;
use quorate_model::observation::ResourceFacts;
use quorate_model::{Span, Timestamp};
use quorate_os as os;

use crate::Port;

/// A node's database. A starting agent calls the methods up to `spawn` in this order. The defaults
/// suit a node that has no server to manage.
pub trait Database: Send + Sync {
    /// Loads the record of the node's server, and returns what a guard has to kill.
    fn open(&mut self, _config: &AgentConfig) -> Result<Option<ManagedServer>, String> {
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
    fn prepare(&mut self, _config: &AgentConfig) -> Result<(), String> {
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
    fn note_peer(&self, _report: &quorate_model::observation::NodeReport) {}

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

pub struct Witness;

impl Database for Witness {
    fn spawn(&mut self, _config: &AgentConfig, port: Port) -> std::io::Result<()> {
        os::tasks::spawn(crate::none::run(port));
        Ok(())
    }
}

pub struct Service;

impl Database for Service {
    fn spawn(&mut self, config: &AgentConfig, port: Port) -> std::io::Result<()> {
        let service = config.cluster.service.clone().unwrap_or_default();
        let address = (config.node.hostname.clone(), config.node.service_port.unwrap_or_default());
        os::on_own_thread("service", move || crate::service::run(service, address, port))
    }
}
