//! Runs PostgreSQL and Redis under one lease. It sits between the runtime and the two adapters,
//! splits each goal, and merges their observations.
//!
//! PostgreSQL decides the epoch, the vote and the position. Redis steps down first, because that can
//! still be cancelled, and is promoted last (`promotion`). If it cannot be, PostgreSQL serves without
//! it. The node counts as stopped only once Redis is read-only too.

pub(super) mod database;
mod promotion;

use std::time::Duration;

use quorate_adapter::{Asked, PeerReports, Port, Seen};
use quorate_machine::{Goal, Manner, Resource, Upstream};
use quorate_model::database::{Companion, RedisPromotion};
use quorate_model::observation::{ResourceFacts, ResourceState};
use quorate_model::wording::Basis;
use quorate_model::{Epoch, NodeId, Span, Timestamp};
use quorate_os as os;
use tokio::sync::{mpsc, watch};

use promotion::{Evidence, Verdict};

const DETACHED: Goal = Goal::Standby { upstream: None, may_init: false };
/// How long to wait for the peers' reports before deciding without them.
const GATHER_MAX: Span = Span::millis(500);
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// One adapter's channels, and its last observations.
struct Half {
    goal: watch::Sender<(u64, Goal)>,
    seen: mpsc::Receiver<Seen>,
    resource: Resource,
    facts: ResourceFacts,
    pid: Option<u32>,
}

impl Half {
    fn new(outer: &Port) -> (Self, Port) {
        let ((goal, goal_port), (seen_port, seen)) =
            (watch::channel((0, DETACHED)), mpsc::channel(64));
        let port = Port {
            goal: goal_port,
            asked: Asked {
                prove: outer.asked.prove.clone(),
                checkpoint: outer.asked.checkpoint.clone(),
            },
            data: outer.data.clone(),
            peer_reports: outer.peer_reports.clone(),
            unsynchronised: outer.unsynchronised.clone(),
            backup: outer.backup.clone(),
            acceptance: outer.acceptance.clone(),
            restore: outer.restore.clone(),
            last_wal: outer.last_wal.clone(),
            discards_unlogged: outer.discards_unlogged.clone(),
            idle: outer.idle.clone(),
            seen: seen_port,
        };
        (
            Self {
                goal,
                seen,
                resource: Resource::default(),
                facts: ResourceFacts::default(),
                pid: None,
            },
            port,
        )
    }

    fn has_settled(&self) -> bool {
        self.resource.settled == self.goal.borrow().0
    }
}

/// The promotion of Redis in this node's current term as primary.
struct Term {
    since: Timestamp,
    /// `None` until it is decided.
    decided: Option<RedisPromotion>,
}

/// Both adapters of a node.
pub(crate) struct Combined {
    me: NodeId,
    peers: Vec<NodeId>,
    outer: Port,
    postgres: Half,
    redis: Half,
    term: Option<Term>,
}

impl Combined {
    /// Also returns the ports of the PostgreSQL and the Redis adapter.
    pub(crate) fn new(me: NodeId, peers: Vec<NodeId>, outer: Port) -> (Self, Port, Port) {
        let ((postgres, postgres_port), (redis, redis_port)) =
            (Half::new(&outer), Half::new(&outer));
        (Self { me, peers, outer, postgres, redis, term: None }, postgres_port, redis_port)
    }

    /// Runs until the runtime or an adapter closes its channels.
    pub(crate) async fn run(mut self) {
        let mut ask = tokio::time::interval(ASK_INTERVAL);
        ask.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let gathers = self.term.as_ref().is_some_and(|term| term.decided.is_none());
            let (half, seen) = tokio::select! {
                biased;
                changed = self.outer.goal.changed() => match changed {
                    Ok(()) => (None, None),
                    Err(_) => return,
                },
                seen = self.postgres.seen.recv() => (Some(&mut self.postgres), seen),
                seen = self.redis.seen.recv() => (Some(&mut self.redis), seen),
                Ok(()) = self.outer.peer_reports.changed(), if gathers => (None, None),
                _ = ask.tick(), if gathers => {
                    for peer in &self.peers {
                        let _ = self.outer.seen.send(Seen::Asks(peer.clone())).await;
                    }
                    (None, None)
                }
            };
            match (half, seen) {
                (Some(half), Some(Seen::Now(now))) => (half.resource, half.facts, half.pid) = *now,
                (_, Some(asks)) => drop(self.outer.seen.send(asks).await),
                (Some(_), None) => return,
                (None, None) => {}
            }
            let (id, goal) = self.outer.goal.borrow().clone();
            if id > 0 {
                self.steer(id, &goal);
            }
            if self.postgres.facts.state != ResourceState::Unknown {
                // The send fails only while the agent is exiting.
                let _ = self.outer.seen.send(self.merged(&goal)).await;
            }
        }
    }

    fn steer(&mut self, id: u64, goal: &Goal) {
        if !matches!(goal, Goal::Primary { .. } | Goal::HandOver { .. }) {
            self.term = None;
        }
        let postgres = &self.postgres.resource;
        let has_ended = postgres.ended || postgres.stopped.is_some();
        let redis = match goal {
            Goal::Standby { upstream, .. } => Goal::Standby {
                upstream: upstream.clone().map(|upstream| Upstream { system: None, ..upstream }),
                may_init: false,
            },
            Goal::Primary { .. } if !has_ended => match self.redis_goal_as_primary() {
                Some(goal) => goal,
                None => return self.steer_postgres(id, goal),
            },
            Goal::HandOver { .. } if self.redis.resource.writable && !has_ended => goal.clone(),
            Goal::Stopped(Manner::Graceful) => goal.clone(),
            // Killing Redis would lose its data. The guard kills it if it is not demoted in time.
            _ => DETACHED,
        };
        self.redis.goal.send_if_modified(|(number, present)| {
            let is_new = *number == 0 || *present != redis;
            (*number, *present) = (*number + u64::from(is_new), redis);
            is_new
        });
        if !self.is_handing_over(goal) {
            self.steer_postgres(id, goal);
        }
    }

    fn steer_postgres(&self, id: u64, goal: &Goal) {
        self.postgres
            .goal
            .send_if_modified(|present| std::mem::replace(present, (id, goal.clone())).0 != id);
    }

    /// Whether PostgreSQL still waits for Redis to step down.
    fn is_handing_over(&self, goal: &Goal) -> bool {
        let is_running = self.postgres.resource.stopped.is_none();
        matches!(goal, Goal::HandOver { .. }) && self.may_write() && is_running
    }

    /// Whether Redis accepts writes, or has yet to finish stepping down.
    fn may_write(&self) -> bool {
        let is_promoting = matches!(self.redis.goal.borrow().1, Goal::Primary { .. });
        let was_primary = self.redis.facts.state == ResourceState::Primary;
        self.redis.resource.writable || was_primary || is_promoting
    }

    /// `None` keeps the present goal: after a restart of the agent, Redis may be serving already.
    fn redis_goal_as_primary(&mut self) -> Option<Goal> {
        let term = self.term.get_or_insert_with(|| Term { since: os::now(), decided: None });
        let postgres = &self.postgres.resource;
        let redis = &self.redis.resource;
        let present = self.redis.goal.borrow().1.clone();
        let is_observed = self.redis.facts.state != ResourceState::Unknown;
        let history = postgres.history.as_ref().filter(|_| postgres.writable && is_observed)?;
        // An epoch bump changes neither server's timeline.
        let primary =
            Goal::Primary { epoch: Epoch(history.timeline.into()), sync: Default::default() };
        let is_pursued = present == primary && redis.stopped.is_none();
        if redis.history.is_some() || is_pursued && (redis.writable || redis.failure.is_empty()) {
            let unknown =
                || RedisPromotion { loss: Basis::NoFinalOffset.unknown(), withheld: None };
            term.decided.get_or_insert_with(unknown).withheld = None;
            return Some(primary);
        }
        let peer_reports: PeerReports = self.outer.peer_reports.borrow().clone();
        let report = |node| {
            peer_reports.get(node).filter(|word| word.asked >= term.since).map(|word| &word.redis)
        };
        let peers: Vec<_> = self.peers.iter().map(|node| (node, report(node))).collect();
        let has_waited = os::now().since(term.since) >= GATHER_MAX;
        let is_detached =
            matches!(present, Goal::Standby { upstream: None, .. }) && self.redis.has_settled();
        let accepted = *self.outer.acceptance.borrow();
        let evidence = Evidence { me: &self.me, own: redis, postgres: history, peers, accepted };
        Some(match promotion::decide(&evidence) {
            Verdict::Bootstrap => Goal::Standby { upstream: None, may_init: true },
            // Only a proof of no loss cannot get better with more reports.
            Verdict::Promote(loss) if is_detached && (has_waited || loss.within(0)) => {
                term.decided = Some(RedisPromotion { loss, withheld: None });
                primary
            }
            Verdict::Withhold(why) if has_waited => {
                let loss =
                    term.decided.take().map_or_else(|| Basis::NoFinalOffset.unknown(), |d| d.loss);
                term.decided = Some(RedisPromotion { loss, withheld: Some(why) });
                DETACHED
            }
            Verdict::Promote(_) | Verdict::Withhold(_) => DETACHED,
        })
    }

    fn merged(&self, goal: &Goal) -> Seen {
        let (mut resource, mut facts) =
            (self.postgres.resource.clone(), self.postgres.facts.clone());
        let is_leaving =
            matches!(goal, Goal::Stopped(Manner::Graceful)) && !self.redis.has_settled();
        if self.may_write() || is_leaving {
            (resource.stopped, resource.ended) = (None, false);
            resource.writable |= !matches!(goal, Goal::Primary { .. });
        }
        if matches!(goal, Goal::HandOver { .. }) {
            // Only Redis's hand-over can still be cancelled.
            let is_tried = *goal == self.redis.goal.borrow().1 && self.is_handing_over(goal);
            resource.failure =
                if is_tried { self.redis.resource.failure.clone() } else { String::new() };
        }
        facts.companion = Some(Box::new(Companion {
            facts: self.redis.facts.clone(),
            pid: self.redis.pid,
            demoted: self.redis.resource.demoted,
            promotion: self.term.as_ref().and_then(|term| term.decided.clone()),
        }));
        Seen::Now(Box::new((resource, facts, self.postgres.pid)))
    }
}
