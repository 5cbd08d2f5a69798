//! Start-up and fencing of a Redis that may have outlived the previous agent.

use futures_util::future::BoxFuture;

use crate::agent::adapter::Port;
use crate::agent::adapter::copy_rule::CopyRule;
use crate::agent::adapter::database::Database;
use crate::agent::adapter::write_log::WriteLog;
use crate::agent::fencing::demotion::Demoter;
use crate::agent::fencing::managed_server::ManagedServer;
use crate::agent::start_error::StartError;
use crate::config::AgentConfig;
use crate::config::redis::RedisConfig;
use crate::model::NodeId;
use crate::model::drift::Settings;
use crate::model::observation::ResourceFacts;
use crate::os;

pub(in crate::agent) struct Redis {
    config: RedisConfig,
    /// Set by `open`.
    server: Option<ManagedServer>,
    /// Set by `prepare`.
    setup: Option<super::Setup>,
    writes: WriteLog,
    copies: CopyRule,
}

impl Redis {
    pub(in crate::agent) fn of(config: &AgentConfig) -> Option<Self> {
        Some(Self {
            config: config.redis.clone()?,
            server: None,
            copies: CopyRule::default(),
            setup: None,
            writes: WriteLog::default(),
        })
    }

    pub(in crate::agent) fn peers(&self) -> impl Iterator<Item = &NodeId> {
        self.setup.iter().flat_map(super::Setup::peers)
    }
}

impl Database for Redis {
    fn open(&mut self, config: &AgentConfig) -> Result<Option<ManagedServer>, StartError> {
        let server = ManagedServer::open_redis(&config.state_dir, &self.config)
            .map_err(StartError::Other)?;
        server.listens_at(&config.node.hostname);
        self.server = Some(server);
        Ok(self.server.clone())
    }

    fn fence_unrecorded(&self) -> BoxFuture<'_, ()> {
        Box::pin(super::demote_unrecorded(&self.config))
    }

    fn fence_unguarded(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(server) = &self.server {
                super::demote_unguarded(&self.config, server).await;
            }
        })
    }

    fn prepare(&mut self, config: &AgentConfig) -> Result<(), StartError> {
        let Some(server) = self.server.clone() else { return Ok(()) };
        self.setup =
            Some(super::Setup::new(config, &self.config, server).map_err(StartError::Other)?);
        Ok(())
    }

    fn foreign_redis(&self) -> Option<String> {
        // Once it has managed a server here, the agent replaces any other in its data directory.
        self.server.as_ref()?.foreign().filter(|_| !super::was_managed(&self.config))
    }

    fn demoter(&self) -> Option<Demoter> {
        Some(self.setup.as_ref()?.demoter.clone())
    }

    fn adopt(&self, config: &AgentConfig) {
        self.copies.adopt(config);
    }

    fn spawn(&mut self, _config: &AgentConfig, port: Port) -> std::io::Result<()> {
        let setup = self.setup.take().ok_or(std::io::Error::other("Redis is not prepared"))?;
        let setup = super::Setup { copies: self.copies.clone(), ..setup };
        self.writes = setup.writes.clone();
        os::on_own_thread("redis", move || super::run(setup, port))
    }

    fn add_writes(&self, facts: &mut ResourceFacts) {
        facts.writes = self.writes.record(os::now());
    }

    fn add_settings<'a>(&'a self, settings: &'a mut Settings) -> BoxFuture<'a, ()> {
        Box::pin(super::users::add(&self.config, settings))
    }

    fn stop_for_restart(&self, pid: u32) -> BoxFuture<'static, ()> {
        os::signal(pid, rustix::process::Signal::TERM);
        Box::pin(async {})
    }
}
