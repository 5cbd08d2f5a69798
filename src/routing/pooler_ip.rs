//! The loop that keeps the poolers' address on a host with a working PgBouncer. `model::pooler_ip` decides.

use std::time::Duration;

use quorate_model::message::{Message, message};
use quorate_model::pooler_ip::{
    AddressReport, Departure, Fitness, IN_SIGHT, Reach, Step, next_step, reach_of,
};
use quorate_model::route::{Pooler, Route, VirtualIp};
use quorate_model::topology::Cluster;
use quorate_model::{NodeId, Span};
use quorate_os as os;
use quorate_wire::outbound::Postgres;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::address_probe::AddressProbe;
use crate::facts::RouterFacts;
use crate::worker::limited;
use crate::{Reports, pgbouncer, virtual_ip};

/// The address outlasts a restart of its agent, but not its death: that pooler would follow no role change.
pub const LIFETIME_S: u64 = 30;
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a host that could not add the address counts as unable.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// How often a host without the address checks that it could add it.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Keeper {
    me: NodeId,
    route: Route,
    pooler: Pooler,
    ip: VirtualIp,
    facts: watch::Receiver<RouterFacts>,
    reports: watch::Sender<Reports>,
    report: AddressReport,
    /// It stays open, because PgBouncer logs every login.
    admin: Option<Postgres>,
    /// When the address was last extended, or the privilege for that checked, and the result.
    tried: Option<(Instant, Result<(), String>)>,
    /// When the kernel removes the address, unless it is extended.
    expires: Instant,
    probe: AddressProbe,
    /// No other host could connect while this one had the address. That holds until it has the address again, so
    /// that the address does not return to it.
    is_blocked: bool,
}

impl Keeper {
    /// `None` if the route has no such address.
    pub(super) fn new(
        cluster: &Cluster,
        me: &NodeId,
        route: &Route,
        facts: watch::Receiver<RouterFacts>,
        reports: watch::Sender<Reports>,
    ) -> Option<Self> {
        let pooler = route.pooler()?;
        let ip = pooler.ip.clone()?;
        let others = route.nodes.iter().filter(|id| *id != me).filter_map(|id| cluster.node(id));
        let hosts = others.map(|node| node.hostname.trim_matches(['[', ']']).to_owned());
        Some(Self {
            me: me.clone(),
            route: route.clone(),
            probe: AddressProbe::new(ip.address, route.client.port, hosts.collect()),
            is_blocked: false,
            ip,
            pooler: pooler.clone(),
            facts,
            reports,
            report: AddressReport::default(),
            admin: None,
            tried: None,
            expires: Instant::now(),
        })
    }

    pub(super) async fn run(mut self) {
        let mut pending = (Step::Stay, Instant::now());
        let (mut last_round, mut may_be_duplicate) = (Instant::now(), false);
        while self.facts.has_changed().is_ok() {
            // The others may have given this host up, and announcing the address would take their clients.
            may_be_duplicate |= last_round.elapsed() > IN_SIGHT.std();
            last_round = Instant::now();
            if may_be_duplicate && self.report.is_held && self.is_answered().await == Ok(true) {
                self.leave(Departure::Duplicate).await;
            }
            self.maintain().await;
            self.examine().await;
            let step = self.step();
            if step != pending.0 {
                pending = (step, Instant::now());
            }
            // Two hosts whose probes overlap both find the address free.
            may_be_duplicate =
                matches!(step, Step::Claim { .. } | Step::Leave(Departure::NoMajority));
            match step {
                _ if pending.1.elapsed() < step.patience().std() => {}
                Step::Stay => {}
                Step::Leave(why) => self.leave(why).await,
                Step::Claim { .. } => self.claim().await,
            }
            self.publish();
            sleep(INTERVAL).await;
        }
    }

    fn publish(&self) {
        self.reports.send_if_modified(|all| {
            all.get_mut(&self.route.name).is_some_and(|own| {
                own.address.replace(self.report.clone()).as_ref() != Some(&self.report)
            })
        });
    }

    fn step(&self) -> Step {
        let facts = self.facts.borrow();
        let peers = Vec::from_iter(facts.addresses(&self.route.name, os::now()));
        next_step((&self.me, &self.report), &peers, facts.sees_majority)
    }

    /// Extends the address if this host has it, and otherwise checks that it could add it.
    async fn maintain(&mut self) {
        let is_due = self.tried.as_ref().is_none_or(|(at, result)| {
            at.elapsed()
                >= match result {
                    _ if self.report.is_held => REFRESH_INTERVAL,
                    Ok(()) => CHECK_INTERVAL,
                    Err(_) => RETRY_AFTER,
                }
        });
        if !is_due {
            return;
        }
        let Self { ip, report, expires, .. } = self;
        report.is_held &= Instant::now() < *expires;
        let work = async {
            // An address that has expired may be in use elsewhere by now.
            report.is_held = virtual_ip::is_present(ip).await?;
            match report.is_held {
                true => extend(ip).await.map(|until| *expires = until),
                false => virtual_ip::check(ip).await,
            }
        };
        self.tried = Some((Instant::now(), limited(self.route.timeout, work).await));
    }

    async fn is_answered(&self) -> Result<bool, String> {
        limited(self.route.timeout, virtual_ip::is_answered(&self.ip)).await
    }

    /// Tests the address on another host, or learns what the others have found for this one.
    fn exchange_probes(&mut self) {
        let facts = self.facts.borrow();
        let peers = || facts.addresses(&self.route.name, os::now());
        let holder = peers().find(|(_, peer)| peer.is_held && !self.report.is_held);
        self.report.probe = self.probe.poll(holder.map(|(node, _)| node.clone()));
        if self.report.is_held {
            self.is_blocked = match reach_of(&self.me, peers().map(|(_, peer)| peer)) {
                Some(reach) => reach == Reach::Blocked,
                None => self.is_blocked && peers().next().is_some(),
            };
        }
    }

    async fn examine(&mut self) {
        self.exchange_probes();
        self.report.is_drained = self.facts.borrow().is_drained;
        let fault = match self.tried.clone() {
            Some((_, Err(why))) => Some((Fitness::Unable, why.into())),
            _ => self.pooler_fault().await,
        };
        let usual = match (self.is_blocked, self.report.is_drained) {
            (true, _) => Fitness::Impaired,
            (false, true) => Fitness::Drained,
            (false, false) => Fitness::Fit,
        };
        self.report.fitness = fault.as_ref().map_or(usual, |(fitness, _)| *fitness);
        if self.report.fitness == Fitness::Unable {
            self.report.problem = fault.map(|(_, why)| why);
        } else if self.report.is_held && self.is_blocked {
            let (address, port) = (self.ip.address, self.route.client.port);
            let why = message!("no other host can connect to {address}:{port}");
            self.report.problem = Some(why.hint("check this host's firewall"));
        } else if self.report.is_held || !matches!(self.step(), Step::Claim { .. }) {
            let is_cut_off = !self.report.is_held && !self.facts.borrow().sees_majority;
            self.report.problem = is_cut_off.then(|| "its agent reaches no majority".into());
        }
        self.publish();
    }

    async fn pooler_fault(&mut self) -> Option<(Fitness, Message)> {
        let Self { admin, pooler, .. } = self;
        let ask = async {
            let open = match admin.take() {
                Some(open) => open,
                None => Postgres::connect(&pooler.admin).await?,
            };
            open.rows("SHOW VERSION").await?;
            *admin = Some(open);
            Ok::<_, String>(())
        };
        let answer = timeout(pgbouncer::COMMAND_MAX.std(), ask).await;
        let has_failed = || {
            let reports = self.reports.borrow();
            reports.get(&self.route.name).is_some_and(|own| matches!(own.result, Some(Err(_))))
        };
        let (address, port) = (self.ip.address, self.route.client.port);
        match answer {
            Ok(Ok(())) if !os::listeners::would_accept(address, port) => {
                let why = message!("PgBouncer does not listen at {address}:{port}");
                Some((Fitness::Unable, why.hint("set listen_addr = *, and restart PgBouncer")))
            }
            Ok(Ok(())) if !has_failed() => None,
            Ok(Err(why)) if !os::listeners::is_in_use(self.pooler.admin.port) => {
                Some((Fitness::Unable, message!("PgBouncer is not running").because(why)))
            }
            _ => Some((Fitness::Impaired, Message::default())),
        }
    }

    async fn claim(&mut self) {
        match self.is_answered().await {
            Ok(true) => {
                let why = message!("another machine answers for {}", self.ip.address);
                self.report.problem = Some(why.hint("free that address, or choose another"));
            }
            // The reports may have changed during the probe.
            Ok(false) if !matches!(self.step(), Step::Claim { .. }) => {}
            Ok(false) => match limited(self.route.timeout, extend(&self.ip)).await {
                Ok(expires) => {
                    tracing::info!(route = self.route.name, "this host has {}", self.ip.address);
                    (self.report.is_held, self.report.problem) = (true, None);
                    self.expires = expires;
                }
                Err(why) => self.tried = Some((Instant::now(), Err(why))),
            },
            Err(why) => self.tried = Some((Instant::now(), Err(why))),
        }
    }

    async fn leave(&mut self, why: Departure) {
        // A drain waits for open transactions for as long as clients may be kept waiting.
        let patient = Pooler {
            pause_budget: self.pooler.pause_limit.min(Span::secs(LIFETIME_S / 2)),
            ..self.pooler.clone()
        };
        self.report.is_pausing = why == Departure::Unfit(Fitness::Drained);
        self.publish();
        // The pause outlasts the connections, so that no waiting request is sent and then cut off.
        let paused = match self.report.is_pausing {
            true => pgbouncer::pause_regardless(&patient).await.ok(),
            false => None,
        };
        let why = match why {
            Departure::NoMajority => "its agent reaches no majority",
            Departure::Unfit(Fitness::Drained) => "it is drained",
            Departure::Unfit(_) if self.is_blocked => "no other host can connect to it",
            Departure::Unfit(_) => "its PgBouncer has failed",
            Departure::Duplicate => "another host has it too",
        };
        let (route, address) = (&self.route.name, self.ip.address);
        match limited(self.route.timeout, virtual_ip::remove(&self.ip)).await {
            Ok(()) => {
                tracing::info!(route, "this host has given up {address}: {why}");
                self.report.is_held = false;
            }
            Err(error) => tracing::warn!(route, "cannot give up {address}: {error}"),
        }
        if let Some((paused, _)) = paused {
            paused.resume().await;
        }
        self.report.is_pausing = false;
    }
}

/// Adds the address or extends its lifetime, and returns when it expires at the earliest.
async fn extend(ip: &VirtualIp) -> Result<Instant, String> {
    let expires = Instant::now() + Duration::from_secs(LIFETIME_S);
    virtual_ip::add(ip, LIFETIME_S).await.map(|_| expires)
}
