//! The simulated guard: a watchdog process beside the agent, with its own deadline. It outlives the
//! agent, can die or fail to start, and guards only the volume that it was started for.

use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::{Span, Timestamp};

use crate::world::{Event, World};

/// A running guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Guard {
    /// The deadline, by the host's clock; `None` if disarmed.
    pub(crate) until: Option<Timestamp>,
    /// Which volume it guards.
    pub(crate) guards: u64,
}

impl World {
    /// How long a server stays paused. The simulated database of a cluster with Redis is killed at once.
    pub(crate) fn max_pause(&self) -> Span {
        if self.cluster.engine.has_redis() { Span::ZERO } else { self.conditions.max_pause }
    }

    /// Sets the deadline of the guard and of the agent's self-fencing thread. `Bug::NoFence`
    /// disables both.
    pub(crate) fn arm(&mut self, host: usize, until: Timestamp) {
        if planted(Bug::NoFence) {
            return;
        }
        let at = self.arm_agent(host, until);
        let now = self.hosts[host].clock(self.now);
        let confirmed = self.has_guard(host);
        if let Some(agent) = &mut self.hosts[host].agent {
            agent.unconfirmed = if confirmed { None } else { agent.unconfirmed.or(Some(now)) };
        }
        if let Some(guard) = self.hosts[host].guard.as_mut().filter(|_| confirmed) {
            guard.until = Some(until);
            self.queue.push(at, Event::Guard { host, until });
            if now < until && std::mem::take(&mut self.hosts[host].db.is_paused) {
                let name = self.name(host);
                self.fact(name, 0, "the guard lets the database continue");
                self.flush(host);
            }
        }
        self.note_guarded(host);
    }

    /// Pauses the database after the deadline `until`. Returns when it is to be killed, in simulated time; `None` if
    /// that is now.
    fn pause_database(&mut self, host: usize, until: Timestamp, by: &str) -> Option<Timestamp> {
        let limit = until + self.max_pause();
        let here = &mut self.hosts[host];
        if here.clock(self.now) >= limit || !here.db.running || here.db.is_manual {
            return None;
        }
        if !std::mem::replace(&mut here.db.is_paused, true) {
            let name = self.name(host);
            self.fact(name, 0, format!("{by} pauses the database: its deadline passed"));
        }
        Some(self.hosts[host].world(limit))
    }

    /// Arms the agent's self-fencing thread, also for a deadline inherited at startup. Returns the
    /// deadline in simulated time.
    pub(crate) fn arm_agent(&mut self, host: usize, until: Timestamp) -> Timestamp {
        let at = self.hosts[host].world(until).max(self.now);
        if let Some(agent) = &mut self.hosts[host].agent {
            agent.fence = Some(until);
            let born = agent.born;
            self.queue.push(at, Event::SelfFence { host, born, until });
        }
        at
    }

    /// Whether a guard has acknowledged a deadline and is still armed.
    pub(crate) fn is_guarded(&self, host: usize) -> bool {
        let here = &self.hosts[host];
        let confirmed = here.agent.as_ref().is_some_and(|a| a.unconfirmed.is_none());
        confirmed && here.guard.is_some_and(|g| g.until.is_some()) || planted(Bug::NoFence)
    }

    pub(crate) fn stand_down(&mut self, host: usize) {
        if let Some(guard) = &mut self.hosts[host].guard {
            guard.until = None;
        }
        if let Some(agent) = &mut self.hosts[host].agent {
            (agent.fence, agent.unconfirmed) = (None, None);
        }
        if self.hosts[host].db.is_paused {
            self.kill_database(host);
        }
    }

    /// Whether a guard runs for the current volume. Starts one if possible.
    pub(crate) fn has_guard(&mut self, host: usize) -> bool {
        let here = &mut self.hosts[host];
        let fits = |guard: &Guard| guard.guards == here.volume || planted(Bug::OldGuard);
        if here.guard.as_ref().is_some_and(fits) {
            return true;
        }
        here.guard = here.can_guard.then_some(Guard { until: None, guards: here.volume });
        here.guard.is_some()
    }

    /// Runs at every heartbeat: replaces a dead guard and gives it the latest deadline.
    pub(crate) fn replace_dead_guard(&mut self, host: usize) {
        let had = self.hosts[host].guard;
        let has = self.has_guard(host);
        let armed = self.hosts[host].agent.as_ref().and_then(|a| a.fence);
        if let Some(until) = armed.filter(|_| has && had != self.hosts[host].guard) {
            self.arm(host, until);
        }
        self.note_guarded(host);
        self.hand_over_goal(host);
    }

    /// Records since when the current volume has had no guard.
    fn note_guarded(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        let guarded = here.guard.is_some_and(|g| g.guards == here.volume);
        let now = here.clock(self.now);
        here.bare_since = if guarded { None } else { here.bare_since.or(Some(now)) };
    }

    pub(crate) fn guard_dies(&mut self, host: usize) {
        self.hosts[host].guard = None;
        self.note_guarded(host);
        self.note_unfenceable(host);
    }

    /// Pauses the database when the guard's deadline passes, and later kills it.
    pub(crate) fn guard_fires(&mut self, host: usize, until: Timestamp) {
        let here = &self.hosts[host];
        let Some(guard) = here.guard.filter(|g| g.until == Some(until)) else { return };
        if here.clock(self.now) < until {
            let at = here.world(until);
            self.queue.push(at, Event::Guard { host, until });
            return;
        }
        if guard.guards == here.volume
            && let Some(at) = self.pause_database(host, until, "the guard")
        {
            return self.queue.push(at, Event::Guard { host, until });
        }
        self.hosts[host].guard = Some(Guard { until: None, ..guard });
        if self.hosts[host].db.running {
            let name = self.name(host);
            if guard.guards == self.hosts[host].volume {
                self.fact(name, 0, "the guard kills the database: its deadline passed");
                self.kill_by_identity(host);
            } else {
                self.fact(name, 0, "the guard finds no process to kill on its volume");
            }
        }
    }

    /// The agent's dedicated self-fencing thread, which no other work delays.
    pub(crate) fn self_fence(&mut self, host: usize, born: u64, until: Timestamp) {
        let here = &self.hosts[host];
        let armed = here.agent.as_ref().filter(|a| a.born == born && a.fence == Some(until));
        if armed.is_none() {
            return;
        }
        if here.clock(self.now) < until {
            let at = here.world(until);
            self.queue.push(at, Event::SelfFence { host, born, until });
            return;
        }
        if here.db.primary
            && let Some(at) = self.pause_database(host, until, "the agent's self-fencing thread")
        {
            return self.queue.push(at, Event::SelfFence { host, born, until });
        }
        if let Some(agent) = &mut self.hosts[host].agent {
            agent.fence = None;
        }
        if self.hosts[host].db.running && self.hosts[host].db.primary {
            let name = self.name(host);
            self.fact(
                name,
                0,
                "the agent's self-fencing thread kills the database: its deadline \
                                passed",
            );
            self.kill_by_identity(host);
        }
    }

    /// Marks the host as unable to fence its database in time: it is paused, or has neither a guard
    /// nor a working agent.
    pub(crate) fn note_unfenceable(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        let acts = here.agent.is_some() && !here.frozen;
        let guarded = here.guard.is_some_and(|g| g.guards == here.volume);
        here.loose |= here.paused.is_some() || here.db.primary && !(acts || guarded);
    }
}
