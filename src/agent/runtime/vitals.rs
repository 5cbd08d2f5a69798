//! Collects the node's vitals on a thread of their own, and sends them to the plane.

use std::path::Path;
use std::sync::Arc;

use quorate_config::AgentConfig;
use quorate_model::client_errors::Repeats;
use quorate_model::event::ServerEvent;
use quorate_model::observation::{Blocked, NodeReport, ResourceFacts, ResourceState};
use quorate_model::vitals::{INTERVAL, Vital, Vitals};
use quorate_os as os;
use quorate_os::{FolderId, load};
use quorate_pgclient as pgclient;
use quorate_postgres as postgres;
use quorate_postgres::client_errors::Stretch;
use quorate_postgres::monitor;
use quorate_redis as redis;
use quorate_routing::pgbouncer;
use quorate_wire as wire;
use quorate_wire::proto::Envelope;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, timeout};

use super::Shown;

#[derive(Clone, Debug, Default)]
struct Collected {
    vitals: Option<Vitals>,
    corruption: Option<String>,
    client_error: Option<String>,
    events: Vec<ServerEvent>,
}

/// What the collector has measured of the application. Its texts never go to the plane.
#[derive(Clone, Default)]
pub(super) struct Application {
    pub(super) postgres: pgclient::statements::Shared,
    pub(super) redis: redis::commands::Commands,
    /// Its commits and rollbacks a second, in the last interval.
    pub(super) transaction_rate: watch::Sender<Option<u64>>,
}

#[derive(Clone)]
pub(super) struct Collector(watch::Receiver<Collected>);

impl Collector {
    pub(super) fn start(
        running: watch::Receiver<Arc<AgentConfig>>,
        shown: watch::Receiver<Shown>,
        application: Application,
    ) -> std::io::Result<Self> {
        // The first report must not offer a damaged standby as a sound one.
        let corruption = pgclient::corruption::known(&running.borrow().state_dir, None);
        let (out, collected) = watch::channel(Collected { corruption, ..Collected::default() });
        os::on_own_thread("vitals", move || collect(running, shown, application, out))?;
        Ok(Self(collected))
    }

    /// Adds what the collector knows to a report.
    pub(super) fn add_to(&self, facts: &mut ResourceFacts) {
        let collected = self.0.borrow();
        facts.corruption.clone_from(&collected.corruption);
        facts.events.extend_from_slice(&collected.events);
        if let Some(writes) = &mut facts.writes {
            writes.client_error.clone_from(&collected.client_error);
        }
    }

    /// Sends each new set to the plane, until its stream ends.
    pub(super) async fn report(mut self, plane: mpsc::Sender<Envelope>) {
        loop {
            let vitals = self.0.borrow_and_update().vitals.clone();
            if let Some(vitals) = vitals {
                let _ = plane.send(wire::seal(wire::VITALS, &vitals)).await;
            }
            if self.0.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn collect(
    running: watch::Receiver<Arc<AgentConfig>>,
    mut shown: watch::Receiver<Shown>,
    application: Application,
    out: watch::Sender<Collected>,
) {
    let _ = shown.wait_for(|shown| shown.report.is_some()).await;
    let sampler = pgclient::statements::Sampler::of(application.postgres);
    let mut reader = pgclient::vitals::Reader::with(sampler);
    let mut log = postgres::client_errors::ErrorLog::default();
    let mut errors = ClientErrors::default();
    let mut ticks = tokio::time::interval(INTERVAL.std());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !out.is_closed() {
        ticks.tick().await;
        let config = Arc::clone(&running.borrow());
        let Some(report) = shown.borrow().report.clone() else { continue };
        let mut vitals = of_host(&report);
        let server = &report.resource;
        vitals.set(Vital::TestWrite, report.commit_time().map(|latency| latency.0 / 1_000));
        let serves = matches!(server.state, ResourceState::Primary | ResourceState::Standby);
        let (mut damage, mut logged) = (None, None);
        if let Some(own) = config.postgres.as_ref().filter(|_| config.resource.has_postgres()) {
            // The connections that are reserved for superusers are for the health checks.
            let is_full = matches!(server.blocked, Some(Blocked::Full { .. }));
            damage = reader.read(own, serves && !is_full, &mut vitals).await;
            logged = log.read(monitor::server_log::log_file(own, &config.state_dir));
            let is_primary = vitals.get(Vital::ReplayLeft).is_none();
            let errors = logged.as_ref().map(Stretch::errors);
            let read = reader.read_application(own, (is_primary, errors), &mut vitals);
            let _ = timeout(INTERVAL.std() / 2, Box::pin(read)).await;
        }
        let rates = vitals.get(Vital::Commits).zip(vitals.get(Vital::Rollbacks));
        application
            .transaction_rate
            .send_replace(rates.map(|(commits, rollbacks)| commits + rollbacks));
        let others = async {
            if let Some(own) = config.redis.as_ref().filter(|_| server.redis().is_some()) {
                redis::vitals::read(own, &mut vitals, (&mut errors.redis, &application.redis))
                    .await;
                let measured = application.redis.lock();
                // Beside PostgreSQL, the charts and a jump of its own come first.
                if !config.resource.has_postgres() {
                    measured.ledger.add_figures(os::now(), &mut vitals);
                }
                if vitals.get(Vital::SlowStatement).or(vitals.get(Vital::ErrorJump)).is_none() {
                    measured.ledger.add_jumps(os::now(), &mut vitals);
                }
            }
            add_pools(&config, &report, &mut vitals).await;
        };
        let _ = timeout(INTERVAL.std() / 2, others).await;
        let corruption = pgclient::corruption::known(&config.state_dir, damage);
        let client_error = errors.lasting(logged, server, &vitals);
        let events = reader.catalog.events.clone();
        out.send_replace(Collected { vitals: Some(vitals), corruption, client_error, events });
    }
}

#[derive(Default)]
struct ClientErrors {
    /// `None` while the next stretch of the log may have refusals.
    postgres: Option<Repeats>,
    redis: redis::vitals::Denials,
}

impl ClientErrors {
    fn lasting(
        &mut self,
        logged: Option<Stretch>,
        server: &ResourceFacts,
        vitals: &Vitals,
    ) -> Option<String> {
        // What a standby or a read-only primary refused must not count once that has ended.
        let is_read_only =
            matches!(server.blocked, Some(Blocked::ReadOnly { .. } | Blocked::Database { .. }));
        if is_read_only || server.writes.as_ref().is_none_or(|writes| writes.refused.is_some()) {
            *self = Self::default();
            return None;
        }
        let commits =
            vitals.get(Vital::Commits).map(|rate| rate.saturating_mul(INTERVAL.std().as_secs()));
        let logged = (self.postgres.as_mut().zip(logged).zip(commits))
            .and_then(|((repeats, logged), commits)| repeats.see(logged.failed_writes(), commits));
        self.postgres.get_or_insert_default();
        logged.or(self.redis.see(vitals))
    }
}

fn of_host(report: &NodeReport) -> Vitals {
    let mut vitals = Vitals::default();
    let server = report.pids.postmaster.unwrap_or(report.pids.agent);
    vitals.set(Vital::CpuPressure, load::pressure(server, "cpu"));
    vitals.set(Vital::MemoryPressure, load::pressure(server, "memory"));
    vitals.set(Vital::IoPressure, load::pressure(server, "io"));
    vitals.set(Vital::CpuQueue, load::runnable_per_cpu());
    let mut devices = std::collections::BTreeSet::new();
    let (mut bytes, mut inodes) = (vec![], vec![]);
    // The state directory comes first, and names a volume only if it has its own.
    for path in report.disks.iter().rev().map(|width_left| &width_left.path) {
        let is_new = FolderId::of(Path::new(path)).is_ok_and(|id| devices.insert(id.dev));
        if let Some((space, files)) = load::volume(path.as_ref()).filter(|_| is_new) {
            bytes.push((path, space));
            inodes.extend(files.map(|files| (path, files)));
        }
    }
    for (free, used, all) in [
        (Vital::FreeBytes, Vital::UsedBytes, bytes),
        (Vital::FreeInodes, Vital::UsedInodes, inodes),
    ] {
        vitals.set_each(free, all.iter().map(|(path, usage)| (path.to_string(), usage.free)));
        vitals.set_each(used, all.iter().map(|(path, usage)| (path.to_string(), usage.used)));
    }
    vitals
}

async fn add_pools(config: &AgentConfig, report: &NodeReport, vitals: &mut Vitals) {
    let mut all = vec![];
    for route in config.cluster.routes.iter().filter(|own| report.routes.contains_key(&own.name)) {
        if let Some(pooler) = route.pooler()
            && let Ok(pools) = pgbouncer::pools(pooler).await
        {
            all.push((&route.name, pools));
        }
    }
    let each = |value: fn(&pgbouncer::Pools) -> u64| {
        all.iter().map(move |(name, pools)| (name.to_string(), value(pools)))
    };
    vitals.set_each(Vital::PoolActive, each(|pools| pools.active));
    vitals.set_each(Vital::PoolWaiting, each(|pools| pools.waiting));
    vitals.set_each(Vital::PoolServers, each(|pools| pools.servers));
    vitals.set_each(Vital::PoolWait, each(|pools| pools.longest_wait_ms));
}
