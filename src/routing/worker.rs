//! The loop of one route: it follows the primary, repairs the route, and pauses a pooler for a plan or
//! an outage.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::backoff::{Attempts, Backoff};
use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::link::Link;
use quorate_model::message::{Message, message};
use quorate_model::route::{Method, Pause, Pooler, Route, RouteReport, Written};
use quorate_model::topology::{Cluster, Role};
use quorate_model::{ClusterId, DatabaseKind, Digest, Epoch, NodeId, Span, WallTime};
use quorate_os as os;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::facts::RouterFacts;
use crate::peer::{self, PeerPrimary};
use crate::pgbouncer::{self, Inspection};
use crate::router::Router;
use crate::target::Target;
use crate::{Awaited, PauseRequest, Reports, virtual_ip};

const BACKOFF: Backoff = Backoff::steep(Span::millis(40), Span::secs(2));
/// A route that works is read back, and tested with a write, this often.
const TEST_INTERVAL: Duration = Duration::from_secs(5);
/// A check that takes longer makes the last result unknown, as when the pooler is frozen.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);

/// How often a standby checks that it could take a route over, while it could.
const TAKEOVER_INTERVAL: Duration = Duration::from_secs(30);
fn cut_off() -> Message {
    message!("its agent gets no lease renewals from the primary, so it can neither update nor test the route")
        .hint("check the network between the two hosts")
}

/// Whether the drain of the poolers' address has paused this route's pooler.
fn is_pausing(all: &Reports, route: &Route) -> bool {
    all.get(&route.name).and_then(|own| own.address.as_ref()).is_some_and(|own| own.is_pausing)
}

pub(super) struct Worker<R: Router> {
    router: R,
    cluster: Arc<Cluster>,
    me: NodeId,
    route: Route,
    facts: watch::Receiver<RouterFacts>,
    pause: watch::Receiver<PauseRequest>,
    reports: watch::Sender<Reports>,
    report: RouteReport,
    /// The last target that the route was updated to, and when a test write last went through it.
    updated: Option<(Target, Option<Instant>)>,
    /// The last target of its pooler, and a connection for pausing that at once if the target ends.
    holdable: Option<(Target, Option<R::Console>)>,
    takeover_checked: Option<Instant>,
    last_success: Option<WallTime>,
    peer: Option<PeerPrimary>,
    /// The error of the current attempt, if its kind is known without reading a message.
    error: Option<ServerError>,
}

impl<R: Router> Worker<R> {
    pub(super) fn new(
        router: R,
        cluster: Cluster,
        me: NodeId,
        route: Route,
        (facts, pause): (watch::Receiver<RouterFacts>, watch::Receiver<PauseRequest>),
        reports: watch::Sender<Reports>,
    ) -> Self {
        Self {
            router,
            cluster: Arc::new(cluster),
            me,
            route,
            facts,
            pause,
            reports,
            report: RouteReport::default(),
            updated: None,
            holdable: None,
            takeover_checked: None,
            last_success: None,
            peer: None,
            error: None,
        }
    }

    pub(super) async fn run(mut self) {
        let mut attempts = Attempts::default();
        // A route that is added later must not pause for a plan that has ended.
        self.report.pause = self
            .pause
            .borrow()
            .clone()
            .map(|(plan, ..)| (plan, Pause::Ended("the route was changed".into())));
        loop {
            let target = self.target();
            let requested = self.pause.borrow_and_update().clone();
            let is_new = |(plan, ..): &(Digest, Awaited)| {
                self.report.pause.as_ref().is_none_or(|(last, _)| last != plan)
            };
            if let Some((request, pooler)) =
                requested.filter(is_new).zip(self.route.pooler().cloned())
            {
                self.hold(&pooler, request).await;
                continue;
            }
            let held_epoch = self.holdable.as_ref().map(|(last, _)| last.epoch);
            let is_over =
                move |facts: &RouterFacts| held_epoch.is_some() && outage(facts) == held_epoch;
            if is_over(&self.facts.borrow()) {
                self.hold_through_outage().await;
                continue;
            }
            // A new target or a pause cancels an attempt.
            let mut watchers = (self.facts.clone(), self.pause.clone());
            let cluster = Arc::clone(&self.cluster);
            let me = self.me.clone();
            let route = self.route.clone();
            let moved = watchers.0.wait_for(|facts| {
                is_over(facts) || target_of(&cluster, &me, &route, facts) != target
            });
            let work = async {
                let began = Instant::now();
                let next = if self.follow_in_time(target.as_ref()).await {
                    attempts.reset();
                    began + self.recheck_interval()
                } else {
                    Instant::now() + attempts.count(BACKOFF, os::now()).std()
                };
                sleep_until(next).await;
            };
            tokio::select! {
                () = work => {}
                is_running = async { moved.await.is_ok() } => match is_running {
                    true => attempts.reset(),
                    false => return,
                },
                Ok(()) = watchers.1.changed(), if route.pooler().is_some() => {}
            }
        }
    }

    fn target(&self) -> Option<Target> {
        target_of(&self.cluster, &self.me, &self.route, &self.facts.borrow())
    }

    /// How often a route that works is read back, because a restart of its program may have reset it.
    fn recheck_interval(&self) -> Duration {
        match self.route.method {
            Method::VirtualIp(_) if self.updated.is_some() => virtual_ip::REFRESH_INTERVAL,
            Method::Haproxy(_) => Duration::from_secs(1),
            _ if self.report.diversion.to.is_some() => Duration::from_secs(1),
            _ => TEST_INTERVAL,
        }
    }

    fn publish(&self) {
        self.reports.send_if_modified(|all| {
            let own = all.entry(self.route.name.clone()).or_default();
            // The address has a loop of its own.
            let report = RouteReport { address: own.address.clone(), ..self.report.clone() };
            std::mem::replace(own, report) != *own
        });
    }

    /// Like `follow`, and reports while it is overdue.
    async fn follow_in_time(&mut self, target: Option<&Target>) -> bool {
        let reports = self.reports.clone();
        let name = self.route.name.clone();
        let mark = |is_overdue| {
            reports.send_if_modified(|all| {
                all.get_mut(&name).is_some_and(|own| {
                    std::mem::replace(&mut own.is_overdue, is_overdue) != is_overdue
                })
            })
        };
        let mut attempt = std::pin::pin!(self.follow(target));
        loop {
            match timeout(OVERDUE_AFTER, &mut attempt).await {
                Ok(works) => {
                    mark(false);
                    return works;
                }
                Err(_) => mark(true),
            };
        }
    }

    /// One attempt; `false` if it failed.
    async fn follow(&mut self, target: Option<&Target>) -> bool {
        let limit = self.route.timeout;
        if let Some(pooler) = self.route.pooler() {
            self.router.resume_abandoned(pooler).await;
        }
        // A test write would only wait with the clients. The route is unknown meanwhile.
        let _ = self.reports.subscribe().wait_for(|all| !is_pausing(all, &self.route)).await;
        let Some(target) = target else {
            // A virtual IP outlasts a restart of the agent, and expires if the lease is not resumed.
            if self.route.nodes.is_empty() && self.facts.borrow().is_resuming {
                return false;
            }
            self.updated = None;
            self.report.diversion = self.facts.borrow().diversion.clone();
            // The last result is no evidence any more.
            let is_cut_off = !self.route.nodes.is_empty() && self.report.to.is_some();
            let unknown = unknown_diversion(&self.route, &self.facts.borrow()).cloned();
            self.report.error = None;
            self.report.result = unknown.or(is_cut_off.then(cut_off)).map(Err);
            self.publish();
            let removed = limited(limit, self.router.withdraw()).await;
            self.check_takeover().await;
            return removed.is_ok();
        };
        if (self.report.epoch, self.report.to.as_ref()) != (target.epoch, Some(&target.node))
            || self.report.diversion != target.diversion
        {
            self.report.diversion = target.diversion.clone();
            self.report.epoch = target.epoch;
            self.report.to = Some(target.node.clone());
            self.report.result = None;
            self.publish();
        }
        self.report.unfit = None;
        self.report.result.take_if(|result| result.as_ref().is_err_and(|why| *why == cut_off()));
        let result = limited(limit, self.update_and_test(target)).await;
        let error = self.error.take();
        if let Some(result) =
            result.transpose().filter(|result| Some(result) != self.report.result.as_ref())
        {
            match &result {
                Ok(_) => {
                    tracing::info!(route = self.route.name, "the route leads to {}", target.node)
                }
                Err(why) => tracing::warn!(
                    route = self.route.name,
                    "cannot route to {}: {why}",
                    target.node
                ),
            }
            self.report.last_success = if result.is_err() { self.last_success } else { None };
            self.report.error =
                result.as_ref().err().map(|why| error.unwrap_or_else(|| ServerError::of_text(why)));
            self.report.result = Some(result);
            self.publish();
        }
        matches!(self.report.result, Some(Ok(_)))
    }

    /// On a standby, checks that this agent could update the route as primary.
    async fn check_takeover(&mut self) {
        let own = self.cluster.node(&self.me).filter(|node| node.role != Role::Witness);
        let is_due = self.report.unfit.is_some()
            || self.takeover_checked.is_none_or(|at| at.elapsed() >= TAKEOVER_INTERVAL);
        if !self.route.nodes.is_empty() || !is_due {
            return;
        }
        let Some(own) = own else { return };
        let check = self.router.check_takeover(&own.hostname);
        let problem = limited(self.route.timeout, check).await.err();
        let name = &self.route.name;
        self.report.unfit = problem.map(|why| message!("cannot take over route {name}: {why}"));
        self.takeover_checked = Some(Instant::now());
        self.publish();
    }

    /// `None` if nothing had to change, and no test was due.
    async fn update_and_test(&mut self, target: &Target) -> Result<Option<Written>, Message> {
        let peer = match &target.diversion.to {
            Some(peer) => Some(self.find_peer(peer, false).await?),
            None => None,
        };
        let target = &peer.as_ref().map_or_else(|| target.clone(), |peer| peer.target(target));
        let known =
            self.updated.as_ref().filter(|(last, _)| last == target).map(|(_, tested)| *tested);
        let changed = self.router.update(target, known.is_some()).await?;
        if self.route.pooler().is_some() {
            let open = self.holdable.take().and_then(|(_, open)| open);
            self.holdable = peer.is_none().then(|| (target.clone(), open));
        }
        let works = !changed && matches!(self.report.result, Some(Ok(_)));
        if works && known.flatten().is_some_and(|tested| tested.elapsed() < TEST_INTERVAL * 4 / 5) {
            return Ok(None);
        }
        self.updated = Some((target.clone(), None));
        let mut admin = None;
        if let Some(pooler) = self.route.pooler() {
            let standbys = self
                .cluster
                .data_nodes()
                .filter(|node| node.node_id != target.node && peer.is_none());
            let has_failed = matches!(self.report.result, Some(Err(_)));
            let (console, found) =
                self.router.inspect(pooler, &Vec::from_iter(standbys), has_failed).await?;
            admin = Some(console);
            match found {
                Inspection::Running { warning } => self.report.warning = warning,
                Inspection::Paused(_) if is_pausing(&self.reports.borrow(), &self.route) => {
                    return Ok(None);
                }
                Inspection::Paused(None) => {
                    self.error =
                        Some(ServerError::new(ErrorKind::Paused, "all databases are paused"));
                    return Err(message!("PgBouncer is paused").hint("RESUME"));
                }
                Inspection::Paused(Some(name)) => {
                    let reason = format!("database {name} is paused");
                    self.error = Some(ServerError::new(ErrorKind::Paused, &reason));
                    return Err(message!("PgBouncer's {reason}").hint(format!("RESUME {name}")));
                }
            }
            self.publish();
        }
        let written = self.router.test_write().await?;
        if let Some((pooler, admin)) = self.route.pooler().zip(admin) {
            self.router.follow_files(pooler, &admin, &mut self.report).await;
            if let Some((_, open)) = &mut self.holdable {
                *open = Some(admin);
            }
            self.publish();
        }
        let written = written.map_err(|why| format!("the test write failed: {why}"))?;
        if peer.is_some_and(|peer| peer.identity != written) {
            return Err(message!(
                "the test write reached a server other than the primary of {}",
                target.node
            ));
        }
        self.updated = Some((target.clone(), Some(Instant::now())));
        self.router.note_tested();
        self.last_success = Some(os::wall());
        Ok(Some(written))
    }

    fn link_to(&self, peer: &ClusterId) -> Option<Arc<Link>> {
        let facts = self.facts.borrow();
        facts.peer.iter().chain(&facts.second_peer).find(|link| link.peer == *peer).cloned()
    }

    async fn find_peer(
        &mut self,
        peer: &ClusterId,
        must_publish: bool,
    ) -> Result<PeerPrimary, String> {
        let link = if self.route.pooler().is_some() { self.link_to(peer) } else { None };
        let link = link
            .ok_or("only a PgBouncer with an active-active link in cluster.yaml can be diverted")?;
        let found =
            PeerPrimary::find(&link, &self.route.client, self.peer.take(), must_publish).await?;
        Ok(self.peer.insert(found).clone())
    }

    /// Pauses the pooler until there is a primary again, or the limit is reached.
    async fn hold_through_outage(&mut self) {
        let Some(((former, open), pooler)) = self.holdable.take().zip(self.route.pooler().cloned())
        else {
            return;
        };
        let route = self.route.name.clone();
        let hold = limited(pgbouncer::COMMAND_MAX, self.router.hold(&pooler, &former, open));
        let paused = match hold.await {
            Ok(paused) => paused,
            Err(why) => return tracing::warn!(route, "cannot make clients wait: {why}"),
        };
        tracing::info!(route, "primary {} serves no more, so clients wait", former.node);
        let has_ended = self.facts.wait_for(|facts| outage(facts) != Some(former.epoch));
        let _ = timeout(pooler.pause_limit.std(), has_ended).await;
        let target = match self.target() {
            Some(diverted) if let Some(peer) = diverted.diversion.to.clone() => {
                self.find_peer(&peer, false).await.ok().map(|peer| peer.target(&diverted))
            }
            // The lease of a server that has exited lasts until its release.
            _ if self.facts.borrow().ended == Some(former.epoch) => None,
            target => target,
        };
        let ended =
            limited(self.route.timeout, self.router.end_hold(&pooler, paused, target.as_ref()))
                .await;
        match (ended, target) {
            (Ok(()), Some(target)) => tracing::info!(route, "clients go on to {}", target.node),
            (Ok(()), None) => {
                tracing::warn!(route, "there is no primary, so clients wait no longer")
            }
            (Err(why), _) => tracing::warn!(route, "cannot let clients go on: {why}"),
        }
    }

    /// Pauses the pooler until it has a new target, the plan ends, or the limit is reached.
    async fn hold(&mut self, pooler: &Pooler, (plan, awaited): (Digest, Awaited)) {
        let show = |worker: &mut Self, state| {
            worker.report.pause = Some((plan.clone(), state));
            worker.publish();
        };
        show(self, Pause::Draining);
        let before = self.facts.borrow().diversion.clone();
        let follows_peer = awaited == Awaited::PeerPrimary;
        let (epoch, peer) = match awaited {
            Awaited::Target(epoch, peer) => (epoch, peer),
            Awaited::PeerPrimary if before.to.is_some() => (Epoch(u64::MAX), before.to.clone()),
            Awaited::PeerPrimary => return show(self, Pause::Ended("it is not diverted".into())),
        };
        if let Some(peer) = &peer
            && let Err(why) = self.find_peer(peer, !follows_peer).await
        {
            return show(self, Pause::Ended(why));
        }
        let followed = if follows_peer { peer.and_then(|peer| self.link_to(&peer)) } else { None };
        let has_moved = |to: &Target| to.epoch > epoch || to.diversion != before;
        let why = match self.router.pause(pooler).await {
            Err(why) => why,
            Ok(paused) => {
                show(self, Pause::Paused);
                let Self { cluster, me, route, facts, pause, peer, .. } = self;
                let succession = async {
                    match followed.as_ref().zip(peer.as_ref()) {
                        Some((link, primary)) => primary.await_successor(link, &route.client).await,
                        None => std::future::pending().await,
                    }
                };
                let is_newer = |facts: &RouterFacts| {
                    target_of(cluster, me, route, facts).as_ref().is_some_and(has_moved)
                };
                let why = tokio::select! {
                    _ = facts.wait_for(is_newer) => "the route has a new target".to_owned(),
                    () = succession => "the peer has a new primary".to_owned(),
                    _ = pause.wait_for(|asked| asked.as_ref().is_none_or(|(asked, ..)| *asked != plan)) => "the plan has ended".to_owned(),
                    () = tokio::time::sleep(pooler.pause_limit.std()) => format!("it was paused for {} (pause_limit_s)", pooler.pause_limit),
                };
                if let Some(link) = &followed {
                    // The plan may have ended between two polls.
                    let _ = self.find_peer(&link.peer, false).await;
                }
                let resolved = |target: Target| match target.diversion.to {
                    Some(_) => Some(self.peer.as_ref()?.target(&target)),
                    None => Some(target),
                };
                if let Some(target) = self
                    .target()
                    .filter(|to| if follows_peer { to.diversion == before } else { has_moved(to) })
                    .and_then(resolved)
                {
                    // A failure is reported by the attempt that follows.
                    let _ =
                        limited(self.route.timeout, self.router.retarget(pooler, &target)).await;
                }
                self.router.resume(paused).await;
                // Its clients have waited for this outage already.
                let ended = outage(&self.facts.borrow());
                self.holdable.take_if(|(last, _)| Some(last.epoch) == ended);
                why
            }
        };
        tracing::info!(route = self.route.name, "PgBouncer is no longer paused: {why}");
        show(self, Pause::Ended(why));
    }
}

pub(super) async fn limited<T, E: From<String>>(
    limit: Span,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    timeout(limit.std(), work)
        .await
        .unwrap_or_else(|_| Err(format!("no result within {limit}").into()))
}

/// The epoch whose primary is gone, while this agent can expect to learn of a successor.
fn outage(facts: &RouterFacts) -> Option<Epoch> {
    if facts.sees_majority && facts.diversion.to.is_none() { facts.ended } else { None }
}

/// Why it is unknown which cluster a pooler should lead to.
fn unknown_diversion<'a>(route: &Route, facts: &'a RouterFacts) -> Option<&'a Message> {
    if route.pooler().is_some() && facts.peer.is_some() {
        facts.diversion_problem.as_ref()
    } else {
        None
    }
}

/// Where this agent should point the route; `None` if it should leave it alone.
fn target_of(cluster: &Cluster, me: &NodeId, route: &Route, facts: &RouterFacts) -> Option<Target> {
    if unknown_diversion(route, facts).is_some() {
        return None;
    }
    if let Some(target) = peer::unresolved(&facts.diversion) {
        return Some(target);
    }
    let now = os::now();
    let node = if route.nodes.is_empty() {
        facts.held_until.filter(|until| now < *until && facts.writable).map(|_| me)?
    } else {
        facts.primary.as_ref().filter(|(_, until)| now < *until).map(|(node, _)| node)?
    };
    let declared = cluster.node(node)?;
    let redis = if cluster.engine == DatabaseKind::Redis { declared.redis_port } else { None };
    Some(Target {
        epoch: facts.epoch,
        diversion: facts.diversion.clone(),
        node: node.clone(),
        host: declared.hostname.trim_matches(['[', ']']).to_owned(),
        port: redis.unwrap_or(declared.postgres_port),
    })
}
