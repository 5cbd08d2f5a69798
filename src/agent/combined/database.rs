//! Start-up and fencing of a PostgreSQL and a Redis under one guard.

use futures_util::future::BoxFuture;
use quorate_adapter::Port;
use quorate_adapter::database::Database;
use quorate_config::AgentConfig;
use quorate_fencing::demotion::Demoter;
use quorate_fencing::managed_server::ManagedServer;
use quorate_model::drift::Settings;
use quorate_model::observation::ResourceFacts;
use quorate_model::{Span, Timestamp};
use quorate_postgres::database::Postgres;
use quorate_redis::database::Redis;

use super::Combined;

pub(crate) struct Both {
    pub(crate) postgres: Postgres,
    pub(crate) redis: Redis,
}

impl Database for Both {
    fn open(&mut self, config: &AgentConfig) -> Result<Option<ManagedServer>, String> {
        let postgres = self.postgres.open(config)?;
        let redis = self.redis.open(config)?;
        Ok(postgres.map(|postgres| postgres.and(redis)))
    }

    fn fence_unrecorded(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.postgres.fence_unrecorded().await;
            self.redis.fence_unrecorded().await;
        })
    }

    fn fence_unguarded(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.postgres.fence_unguarded().await;
            self.redis.fence_unguarded().await;
        })
    }

    fn prepare(&mut self, config: &AgentConfig) -> Result<(), String> {
        self.redis.prepare(config)?;
        self.postgres.prepare(config)
    }

    fn renewable_until(&self, lease: Span) -> Option<Timestamp> {
        self.postgres.renewable_until(lease)
    }

    fn add_writes(&self, facts: &mut ResourceFacts) {
        self.postgres.add_writes(facts);
        if let Some(redis) = &mut facts.companion {
            self.redis.add_writes(&mut redis.facts);
        }
    }

    fn note_peer(&self, report: &quorate_model::observation::NodeReport) {
        self.postgres.note_peer(report);
    }

    fn foreign_redis(&self) -> Option<String> {
        self.redis.foreign_redis()
    }

    fn demoter(&self) -> Option<Demoter> {
        self.redis.demoter()
    }

    fn searched_for_copies(&self) -> Option<&ManagedServer> {
        self.postgres.searched_for_copies()
    }

    fn adopt(&self, config: &AgentConfig) {
        self.postgres.adopt(config);
        self.redis.adopt(config);
    }

    fn spawn(&mut self, config: &AgentConfig, port: Port) -> std::io::Result<()> {
        let (combined, postgres_port, redis_port) =
            Combined::new(config.node.node_id.clone(), self.redis.peers().cloned().collect(), port);
        quorate_os::tasks::spawn(combined.run());
        self.redis.spawn(config, redis_port)?;
        self.postgres.spawn(config, postgres_port)
    }

    fn stop_for_restart(&self, pid: u32) -> BoxFuture<'static, ()> {
        self.postgres.stop_for_restart(pid)
    }

    fn add_settings<'a>(&'a self, settings: &'a mut Settings) -> BoxFuture<'a, ()> {
        Box::pin(async {
            self.postgres.add_settings(settings).await;
            self.redis.add_settings(settings).await;
        })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.postgres.close()
    }
}
