//! Keeps this node's routes pointing at the primary.
//!
//! Each route has a `worker`. It acts on the epoch and primary that this node's voter currently grants
//! the lease to, so it needs no control plane, and a node that has lost touch changes nothing. It
//! updates the route, reads it back, sends a test write through it, and reports the result. All
//! workers run outside the main thread, so a route that hangs cannot delay the lease.
//!
//! A worker acts through a `router`, for which `pgbouncer`, `haproxy`, `dns` and `virtual_ip` make the updates.
//! `pause_guard` is the process that
//! resumes a paused PgBouncer if the agent cannot, `pooler_files` writes its access rules, `in_flight` ends its requests
//! to a former primary, and `pooler_ip` keeps the poolers' address. A service has no primary: `weights` runs its routes.
//!
//! `health_checks` answers load balancers over HTTP. Both read `facts::RouterFacts`, which the agent publishes. Nothing here
//! changes the lease or a database's role.

mod address_probe;
pub mod authorities;
pub mod dns;
pub mod facts;
pub mod haproxy;
pub mod health_checks;
mod in_flight;
mod kill;
pub mod pause_guard;
mod peer;
pub mod pgbouncer;
pub mod pooler_files;
pub mod pooler_ip;
mod router;
pub mod session_reset;
pub mod target;
mod test_write;
mod trust;
pub mod virtual_ip;
mod weights;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{AbortHandle, BoxFuture, OptionFuture, abortable, join};
use quorate_config::AgentConfig;
use quorate_model::command::Instruction;
use quorate_model::route::{Route, RouteReport, VirtualIp};
use quorate_model::{ClusterId, Digest, Epoch};
use quorate_os::program;
use tokio::sync::watch;

use facts::RouterFacts;

/// The plan for which the poolers are to be paused.
type PauseRequest = Option<(Digest, Awaited)>;

/// What a paused pooler waits for.
#[derive(Clone, PartialEq, Eq)]
pub enum Awaited {
    /// A primary of a later epoch, or a new diversion, which leads to this peer.
    Target(Epoch, Option<ClusterId>),
    /// Another primary of the peer that it is diverted to.
    PeerPrimary,
}

type Reports = BTreeMap<String, RouteReport>;

/// The main loop's handle on the workers.
pub struct Routing {
    pause: watch::Sender<PauseRequest>,
    pub reports: watch::Receiver<Reports>,
    reported: watch::Sender<Reports>,
    running: Vec<(Route, AbortHandle)>,
}

impl Routing {
    pub fn start(
        config: &AgentConfig,
        facts: &watch::Sender<RouterFacts>,
    ) -> std::io::Result<Self> {
        let (pause, (reported, reports)) =
            (watch::Sender::new(None), watch::channel(Reports::new()));
        let mut routing = Self { pause, reports, reported, running: vec![] };
        routing.adopt(config, facts)?;
        Ok(routing)
    }

    /// Stops the workers of routes that have changed or are gone, and starts those that are missing.
    pub fn adopt(
        &mut self,
        config: &AgentConfig,
        facts: &watch::Sender<RouterFacts>,
    ) -> std::io::Result<()> {
        facts.send_modify(|facts| {
            let mut links = config.cluster.active_active().cloned().map(Arc::new);
            facts.peer = links.next();
            facts.second_peer = links.find(|link| link.third.is_some());
        });
        let Self { pause, reported, running, .. } = self;
        let me = &config.node.node_id;
        let own = config.cluster.routes.iter().filter(|route| route.updaters(me).contains(me));
        let is_kept = |ip: &&VirtualIp| {
            let mut kept = own.clone().filter_map(Route::ip);
            kept.any(|kept| (kept.address, &kept.interface) == (ip.address, &ip.interface))
        };
        let mut dropped = vec![];
        for (route, worker) in
            running.extract_if(.., |(route, _)| !config.cluster.routes.contains(route))
        {
            worker.abort();
            reported.send_modify(|all| _ = all.remove(&route.name));
            dropped.extend(route.ip().filter(|ip| !is_kept(ip)).cloned());
        }
        for ip in dropped {
            quorate_os::on_own_thread("routes", || async move {
                if let Err(why) = virtual_ip::remove(&ip).await {
                    tracing::warn!("cannot remove {}, so it expires: {why}", ip.address);
                }
            })?;
        }
        let cluster = Arc::new(config.cluster.clone());
        let added =
            Vec::from_iter(own.filter(|route| running.iter().all(|(other, _)| other != *route)));
        let mut workers = vec![];
        for declared in added {
            let route = declared.clone();
            reported.send_modify(|all| _ = all.insert(route.name.clone(), RouteReport::default()));
            let facts = facts.subscribe();
            let reported = reported.clone();
            let keeper =
                pooler_ip::Keeper::new(&cluster, me, &route, facts.clone(), reported.clone());
            let worker: BoxFuture<'static, ()> = match cluster.service.clone() {
                Some(service) => {
                    Box::pin(weights::run((route, Arc::clone(&cluster), service), facts, reported))
                }
                _ => Box::pin(
                    worker::Worker::new(
                        router::Programs::new(Arc::new(config.clone()), route.clone()),
                        config.cluster.clone(),
                        config.node.node_id.clone(),
                        route,
                        (facts, pause.subscribe()),
                        reported,
                    )
                    .run(),
                ),
            };
            let keeper = OptionFuture::from(keeper.map(pooler_ip::Keeper::run));
            let (worker, handle) = abortable(join(worker, keeper));
            running.push((declared.clone(), handle));
            workers.push(worker);
        }
        if !workers.is_empty() {
            quorate_os::on_own_thread("routes", || async {
                futures_util::future::join_all(workers).await;
            })?;
        }
        Ok(())
    }

    /// What an order asks of the poolers, to be passed to [`Routing::obey`] once it is accepted.
    pub fn request(&self, instruction: &Instruction) -> Option<PauseRequest> {
        match instruction {
            Instruction::Pause { plan, .. } => Some(Some((
                plan.digest(),
                Awaited::Target(plan.epoch, plan.diversion.clone().and_then(|to| to.to)),
            ))),
            Instruction::PauseForPeer { plan } => Some(Some((plan.clone(), Awaited::PeerPrimary))),
            Instruction::Unpause { plan } => self
                .pause
                .borrow()
                .as_ref()
                .is_some_and(|(paused, ..)| paused == plan)
                .then_some(None),
            _ => None,
        }
    }

    pub fn obey(&self, request: PauseRequest) {
        self.pause
            .send_if_modified(|current| std::mem::replace(current, request.clone()) != request);
    }
}

#[cfg(test)]
mod worker_tests;
