//! Start-up and fencing of a Redis that may have outlived the previous agent.

use futures_util::future::BoxFuture;
use quorate_adapter::Port;
use quorate_adapter::copy_rule::CopyRule;
use quorate_adapter::database::Database;
use quorate_adapter::write_log::WriteLog;
use quorate_config::AgentConfig;
use quorate_config::redis::RedisConfig;
use quorate_fencing::demotion::Demoter;
use quorate_fencing::managed_server::ManagedServer;
use quorate_model::NodeId;
use quorate_model::drift::Settings;
use quorate_model::observation::ResourceFacts;
use quorate_os as os;

pub struct Redis {
    config: RedisConfig,
    /// Set by `open`.
    server: Option<ManagedServer>,
    /// Set by `prepare`.
    setup: Option<crate::Setup>,
    writes: WriteLog,
    copies: CopyRule,
}

impl Redis {
    pub fn of(config: &AgentConfig) -> Option<Self> {
        Some(Self {
            config: config.redis.clone()?,
            server: None,
            copies: CopyRule::default(),
            setup: None,
            writes: WriteLog::default(),
        })
    }

    pub fn peers(&self) -> impl Iterator<Item = &NodeId> {
        self.setup.iter().flat_map(crate::Setup::peers)
    }
}

impl Database for Redis {
    fn open(&mut self, config: &AgentConfig) -> Result<Option<ManagedServer>, String> {
        let server = ManagedServer::open_redis(&config.state_dir, &self.config)?;
        server.listens_at(&config.node.hostname);
        self.server = Some(server);
        Ok(self.server.clone())
    }

    fn fence_unrecorded(&self) -> BoxFuture<'_, ()> {
        Box::pin(crate::demote_unrecorded(&self.config))
    }

    fn fence_unguarded(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(server) = &self.server {
                crate::demote_unguarded(&self.config, server).await;
            }
        })
    }

    fn prepare(&mut self, config: &AgentConfig) -> Result<(), String> {
        let Some(server) = self.server.clone() else { return Ok(()) };
        self.setup = Some(crate::Setup::new(config, &self.config, server)?);
        Ok(())
    }

    fn foreign_redis(&self) -> Option<String> {
        // Once it has managed a server here, the agent replaces any other in its data directory.
        self.server.as_ref()?.foreign().filter(|_| !crate::was_managed(&self.config))
    }

    fn demoter(&self) -> Option<Demoter> {
        Some(self.setup.as_ref()?.demoter.clone())
    }

    fn adopt(&self, config: &AgentConfig) {
        self.copies.adopt(config);
    }

    fn spawn(&mut self, _config: &AgentConfig, port: Port) -> std::io::Result<()> {
        let setup = self.setup.take().ok_or(std::io::Error::other("Redis is not prepared"))?;
        let setup = crate::Setup { copies: self.copies.clone(), ..setup };
        self.writes = setup.writes.clone();
        os::on_own_thread("redis", move || crate::run(setup, port))
    }

    fn add_writes(&self, facts: &mut ResourceFacts) {
        facts.writes = self.writes.record(os::now());
    }

    fn add_settings<'a>(&'a self, settings: &'a mut Settings) -> BoxFuture<'a, ()> {
        Box::pin(crate::users::add(&self.config, settings))
    }

    fn stop_for_restart(&self, pid: u32) -> BoxFuture<'static, ()> {
        os::signal(pid, rustix::process::Signal::TERM);
        Box::pin(async {})
    }
}
