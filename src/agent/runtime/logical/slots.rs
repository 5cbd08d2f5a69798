//! Keeps a copy of each logical slot on this node, and decides when it may restart for a new one.

use quorate_config::AgentConfig;
use quorate_model::backoff::{Attempts, Backoff};
use quorate_model::message::{Message, message};
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::readiness::Slot;
use quorate_model::{NodeId, Span, Timestamp, freshness};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_postgres::logical::copies::{self, Standby, Thresholds};
use quorate_postgres::logical::{Result, configure, has_failover_slots};
use quorate_postgres::settings::needed::HAS_SLOTS;

use super::Context;
use crate::runtime::inputs::restart_standby;

/// The least time between two restarts.
const RESTART_PAUSE: Span = Span::secs(30);
/// The pause between restarts that bring no usable copy.
const RESTART_BACKOFF: Backoff = Backoff::steep(Span::secs(60), Span::secs(7_680));
/// How long a standby waits for another one that does not take its turn.
const TURN_MAX: Span = Span::secs(60);

#[derive(Default)]
struct Keeper {
    /// What the file [`HAS_SLOTS`] says; `None` until it is written.
    had_slots: Option<bool>,
    session: Option<Session>,
    thresholds: Thresholds,
    waits_since: Option<Timestamp>,
    /// When the last restart was requested, and of which server.
    restarted: Option<(Timestamp, Option<u32>)>,
    restarts: Attempts,
}

pub(super) async fn run(mut context: Context) {
    let mut keeper = Keeper::default();
    while let Some(config) = context.next(|config| config.cluster.keeps_slots()).await {
        let problem = keeper.poll(&context, &config).await.err().map(Message::from);
        context.report.send_if_modified(|report| {
            std::mem::replace(&mut report.copy_problem, problem.clone()) != problem
        });
    }
}

/// The recent reports of the peers that may become primary.
fn peers(context: &Context, config: &AgentConfig) -> Vec<NodeReport> {
    let shown = context.shown.borrow();
    let all = config.cluster.voting_data_nodes().filter_map(|node| shown.peers.get(&node.node_id));
    all.filter(|(_, at)| os::now().since(*at) < freshness::LOGICAL)
        .map(|(report, _)| report.clone())
        .collect()
}

/// Whether this server or a primary has a logical slot.
fn has_slots(context: &Context) -> bool {
    let shown = context.shown.borrow();
    let primaries =
        shown.peers.values().map(|(peer, _)| peer).filter(|peer| peer.holding.is_some());
    shown
        .report
        .iter()
        .chain(primaries)
        .flat_map(NodeReport::logical_slots)
        .any(Slot::is_worth_copying)
}

/// Whether the primary's commits would wait while this standby restarts.
fn is_needed(own: &NodeId, primary: &NodeReport, peers: &[NodeReport]) -> bool {
    let Some(lease) = &primary.holding else { return true };
    let streams = |node: &NodeId| {
        primary.resource.standbys.iter().any(|standby| standby.node == *node && standby.streams())
            && peers
                .iter()
                .any(|it| it.member.node == *node && it.resource.receiving_from.is_some())
    };
    let others = lease.sync.members.iter().filter(|it| it.node != *own && streams(&it.node));
    others.count() < lease.sync.k
}

impl Keeper {
    async fn poll(&mut self, context: &Context, config: &AgentConfig) -> Result {
        let has_slots = has_slots(context);
        if self.had_slots != Some(has_slots) {
            copies::mark(&config.state_dir, HAS_SLOTS, has_slots)?;
            self.had_slots = Some(has_slots);
        }
        if !has_slots && !config.cluster.asks_for_slot_copies() {
            self.session = None;
            return Ok(());
        }
        let Some((own, postgres)) = context.own().zip(config.postgres.as_ref()) else {
            return Ok(());
        };
        let is_primary = own.resource.state == ResourceState::Primary;
        let is_stopping = self.restarted.is_some_and(|(at, server)| {
            server == own.pids.postmaster && os::now().since(at) < TURN_MAX
        });
        if !is_primary && (is_stopping || own.resource.receiving_from.is_none()) {
            return Ok(());
        }
        let session = match self.session.take().filter(|session| !session.is_closed()) {
            Some(session) => session,
            None => Session::connect_spare(postgres).await?,
        };
        let result = async {
            for setting in configure(&session, postgres, config).await? {
                context
                    .record("the cluster keeps its logical slots".into(), format!("set {setting}"));
            }
            let peers = peers(context, config);
            if has_failover_slots(postgres) {
                let slots = || {
                    own.logical_slots().filter(|slot| slot.failover == Some(true) && slot.active)
                };
                let lacks_one = |peer: &NodeReport| {
                    peer.resource.receiving_from.is_some()
                        && slots().any(|slot| peer.logical_slot(&slot.name).is_none())
                };
                // A new copy waits for such records, which are otherwise 15 s apart.
                if is_primary && peers.iter().any(lacks_one) {
                    session.execute("SELECT pg_log_standby_snapshot()").await?;
                }
                return Ok(());
            }
            copies::tidy(&session, &postgres.data_dir).await?;
            let primary = peers
                .iter()
                .find(|peer| own.resource.receiving_from.as_ref() == Some(&peer.member.node));
            let has_work = |primary: &&NodeReport| {
                !config.node.non_voting
                    && primary.logical_slots().chain(own.logical_slots()).next().is_some()
            };
            let Some(primary) = primary.filter(has_work) else { return Ok(()) };
            let standby =
                Standby { config, postgres, session: &session, primary: &primary.member.node };
            self.copy(context, &standby, &own, is_needed(&own.member.node, primary, &peers)).await
        }
        .await;
        self.session = Some(session);
        result
    }

    async fn copy(
        &mut self,
        context: &Context,
        standby: &Standby<'_>,
        own: &NodeReport,
        is_needed: bool,
    ) -> Result {
        let missing = standby.advance(&mut self.thresholds).await?;
        let now = os::now();
        if missing.is_empty() {
            self.waits_since = None;
            if own.logical_slots().all(|slot| slot.carried) {
                self.restarts.reset();
            }
            return Ok(());
        }
        if is_needed && !standby.config.cluster.asks_for_slot_copies() {
            self.waits_since = None;
            return Err(message!("a copy needs a restart, during which commits would wait")
                .hint("set logical_slots: required to allow that")
                .into());
        }
        // Standbys restart in the order of their names, so that one always acknowledges commits.
        let goes_first = |peer: &&NodeReport| {
            let lacks_one = missing.iter().any(|name| peer.logical_slot(name).is_none());
            peer.member.node != *standby.primary
                && (peer.resource.receiving_from.is_none()
                    || lacks_one && peer.member.node < own.member.node)
        };
        let earlier = peers(context, standby.config).iter().filter(goes_first).count() as u64;
        let is_soon = !self.restarts.is_due(now)
            || self.restarted.is_some_and(|(at, _)| now.since(at) < RESTART_PAUSE);
        if is_soon || now.since(*self.waits_since.get_or_insert(now)).0 < TURN_MAX.0 * earlier {
            return Err("it waits for its turn to restart".into());
        }
        let mut fetched = vec![];
        let mut result = Ok(());
        for name in missing {
            match standby.fetch(&name, fetched.len()).await {
                Ok(()) => fetched.push(name),
                failure => result = failure,
            }
        }
        if !fetched.is_empty() && restart_standby(&context.requests).await {
            self.restarted = Some((now, own.pids.postmaster));
            self.restarts.count(RESTART_BACKOFF, now);
            self.waits_since = None;
            context.record(
                format!("no copy of the logical slots {}", fetched.join(", ")),
                "restarting the standby with copies".into(),
            );
        }
        result
    }
}
