//! A simulated node: the agent's process around the production state machine.
//!
//! Each input goes into the `Machine`, the resulting voter record is saved, and only then are the
//! effects performed, in the same order as in the real runtime. `Host` holds a node's clock, disk,
//! guard and `Database`; `Agent` is the state that is lost when the process dies. `adapter` drives
//! the database towards the machine's goal, and `replication` streams WAL between hosts.

pub(super) mod adapter;
pub(super) mod database;
pub(super) mod guard;
pub(super) mod host;
mod host_probe;
pub(super) mod replication;
pub(super) mod sharing;
mod upgrade;

use std::rc::Rc;

use quorate_access as access;
use quorate_lease::{Ack, Grant};
use quorate_machine::{Effect, Found, Goal, LeaseState, Machine, Output, Resource};
use quorate_messages::{PeerMessage, PeerReply};
use quorate_model::command::{Command, CommandReply};
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::message::Message;
use quorate_model::observation::{
    CheckTimes, NodeReport, PeerProbe, Pids, ResourceFacts, ResourceState, SIMULATED, STREAMING,
    StandbyFacts,
};
use quorate_model::topology::Role;
use quorate_model::{DataFound, Lsn, Position, Span, Timestamp};

use crate::net::Carries;
use crate::world::{Event, PLANES, World};
use database::Sender;
use host::{Agent, Task};

/// Interval between the adapter's health checks.
const HEALTH_CHECK_INTERVAL: Span = Span::millis(100);
/// Minimum time that the agent spends on one input.
pub(super) const INPUT_PROCESSING_TIME: Span = Span(50_000);
/// Free space of a healthy disk, in bytes.
const DISK_FREE: u64 = 50 << 30;

impl World {
    pub(super) fn start_agent(&mut self, host: usize) {
        self.born += 1;
        let born = self.born;
        let setup = self.setup(host);
        let max_pause = setup.max_pause;
        let now = self.hosts[host].clock(self.now);
        let places = self.hosts.len();
        let here = &mut self.hosts[host];
        here.frozen = false;
        here.inbox.clear();
        if self.hosts[host].db.stopping {
            // A shutdown in progress completes without the agent that requested it.
            self.kill_database(host);
        }
        let here = &mut self.hosts[host];
        // The kernel may have dropped cached pages that never reached the disk.
        if here.disk.broken && self.random.chance(500) {
            here.record = here.durable_record.clone();
        }
        let record = here.record.clone();
        // The agent rewrites its whole store before it votes.
        let whole = !here.disk.broken && !here.disk.full || planted(Bug::TrustsTheCache);
        if !here.disk.broken && !here.disk.full && !here.disk.lies {
            here.durable_record = record.clone();
        }
        self.oracle.remembers(self.now, &record.me, record.epoch);
        let armed = here.guard.and_then(|g| g.until).filter(|until| now < *until + max_pause);
        // The agent takes over only a server that an agent started.
        let taken_up = armed.filter(|_| here.db.running && !here.db.is_manual);
        let guarded = taken_up.is_some();
        here.manual_change_at =
            here.manual_change_at.max(if here.db.is_manual { self.now } else { Timestamp(0) });
        let (machine, output) = Machine::start(
            now,
            setup,
            record,
            &Found { running_guarded: guarded, deadline: taken_up, ..Found::default() },
        );
        here.agent = Some(Agent {
            machine,
            born,
            stalls: Default::default(),
            busy_until: Timestamp(0),
            wake: None,
            sequence: 0,
            report_due: true,
            seen: vec![None; places],
            goal: (0, Goal::Standby { upstream: None, may_init: false }),
            generation: 0,
            step: 0,
            task: Task::Settled,
            resource: Resource { has_data: here.db.has_data, ..Resource::default() },
            state: if here.node.role == Role::Witness {
                ResourceState::None
            } else {
                ResourceState::Unknown
            },
            since: self.now,
            trouble: String::new(),
            setback: None,
            proof: None,
            checkpoint: None,
            following: None,
            health_checks: 0,
            cut: None,
            fence: None,
            withheld: None,
            unsaved: None,
            whole,
            unconfirmed: None,
            rebuilt: here.db.rebuilt,
            rebuilt_over: None,
            upgrade_job: None,
            found: vec![],
        });
        if let Some(until) = taken_up {
            self.arm_agent(host, until);
        }
        let beat = self.random.span(Span::ZERO, self.conditions.heartbeat);
        self.after(beat, Event::Beat { host, born });
        let observe = self.random.span(Span::millis(1), HEALTH_CHECK_INTERVAL);
        self.after(observe, Event::ServerPoll { host, born });
        self.perform(host, output);
        self.sync_saved_state(host);
        self.agent_done(host);
    }

    fn agent(&mut self, host: usize, born: u64) -> Option<(&mut Agent, Timestamp)> {
        let now = self.hosts[host].clock(self.now);
        self.hosts[host].agent.as_mut().filter(|a| a.born == born).map(|a| (a, now))
    }

    pub(super) fn agent_wake(&mut self, host: usize, born: u64) {
        let world_now = self.now;
        let Some((agent, now)) = self.agent(host, born) else { return };
        if agent.wake != Some(world_now) {
            // This wake-up is for a deadline that has moved; the current one is also queued.
            if agent.wake.is_some_and(|w| w > world_now) {
                return;
            }
        }
        agent.wake = None;
        if agent.machine.next_wakeup().is_none_or(|at| at > now) {
            self.schedule_wake(host);
            return;
        }
        let output = agent.machine.wakeup(now);
        self.perform(host, output);
        self.agent_done(host);
    }

    pub(super) fn agent_beat(&mut self, host: usize, born: u64) {
        let Some((agent, _)) = self.agent(host, born) else { return };
        agent.report_due = true;
        if !agent.is_saved() && self.save(host).is_err() {
            return;
        }
        self.sync_saved_state(host);
        if self.hosts[host].node.role != Role::Witness {
            self.replace_dead_guard(host);
        }
        for peer in 0..self.hosts.len() {
            if peer != host {
                self.send(host, peer, Rc::new(PeerMessage::Hello), Span::ZERO);
            }
        }
        let jitter = self.random.below(self.conditions.heartbeat.0 / 20 + 1);
        let next = self.conditions.heartbeat + Span(jitter);
        self.after(next, Event::Beat { host, born });
        self.agent_done(host);
    }

    /// Defers an event while the agent's main loop waits for its store. The adapter has its own
    /// thread and keeps checking for a rogue primary.
    pub(super) fn defer_event(&mut self, host: usize, event: Event, until: Timestamp) {
        let mut at = until;
        if let Event::ServerPoll { born, .. } = &event
            && self.agent(host, *born).is_some()
        {
            self.stop_rogue_primary(host);
            at = until.min(self.now + HEALTH_CHECK_INTERVAL);
        }
        self.queue.push(at, event);
    }

    pub(super) fn agent_health_check(&mut self, host: usize, born: u64) {
        if self.agent(host, born).is_none() {
            return;
        }
        let jitter = self.random.below(2_000_000);
        self.after(HEALTH_CHECK_INTERVAL + Span(jitter), Event::ServerPoll { host, born });
        self.keep_alive(host);
        self.stop_rogue_primary(host);
        self.apply_adapter_bugs(host);
        self.check_cut(host);
        self.work_on_upgrade(host);
        self.observe(host);
        self.agent_done(host);
    }

    fn note_stalls(&mut self, host: usize) {
        let cluster = &self.cluster;
        let now = self.hosts[host].clock(self.now);
        let host::Host { db, agent: Some(agent), .. } = &mut self.hosts[host] else { return };
        if !db.running || !db.primary || !cluster.protection.falls_back() {
            (agent.stalls, agent.resource.stalls) = Default::default();
        } else if !db.is_unresponsive() {
            let name = |peer: &usize| cluster.nodes[*peer].node_id.clone();
            let streaming = db.senders.iter().map(|(peer, sender)| (name(peer), sender.flushed));
            agent.resource.stalls =
                agent.stalls.see(now, db.sync.0.iter().map(name), streaming, db.flushed);
        }
    }

    /// Feeds the adapter's observations into the state machine.
    pub(super) fn observe(&mut self, host: usize) {
        self.compare_log(host);
        if self.hosts[host].accepts_writes() {
            self.writable_at = self.now;
        }
        let receives =
            |(peer, sender): (&usize, &Sender)| (sender.flushed > Lsn(0)).then(|| self.name(*peer));
        let followers = self.hosts[host].db.senders.iter().filter_map(receives).collect();
        self.note_stalls(host);
        let here = &mut self.hosts[host];
        let (now, backed) = (here.clock(self.now), here.is_backed());
        let (db, disk) = (&here.db, &here.disk);
        let Some(agent) = &mut here.agent else { return };
        agent.resource.followers = followers;
        agent.resource.backed = backed;
        agent.resource.has_data = db.has_data;
        let hidden = db.unlinked && planted(Bug::StoppedByPath);
        let answers = db.running && !db.is_unresponsive() && !hidden;
        agent.resource.data = DataFound {
            system: db.has_data.then_some(db.system),
            history: db.has_data.then(|| db.history.clone()),
            rogue: here.rogue,
            flushed: answers.then_some(Position { timeline: db.history.timeline, lsn: db.flushed }),
            print: answers.then(|| db.print(db.flushed)).flatten(),
            rebuilt: db.rebuilt - agent.rebuilt,
        };
        // An upstream's history is unknown until it has been promoted.
        let of_a_primary = matches!(&agent.goal.1,
            Goal::Standby { upstream: Some(u), .. } if u.history.is_some());
        let follows = db.running && !db.primary && agent.following.is_some() && of_a_primary;
        here.durability_warning = crate::invariants::checks::durability_warning(
            here.durability_warning.take(),
            db,
            follows,
        );
        agent.resource.durability_warning =
            here.durability_warning.as_ref().map(|(what, _)| what.clone());
        if answers {
            // The position of a standby without fsync cannot be trusted.
            let counts = db.primary || db.wrong.fsync.is_none();
            agent.resource.position = counts.then(|| db.position());
            agent.resource.standing =
                crate::invariants::checks::wrong_setting(db).filter(|_| !db.primary);
            agent.resource.writable = db.primary && !db.stopping;
            agent.resource.written = db.primary.then(|| (db.position(), now));
            agent.resource.confirmed = db.replicated();
            agent.resource.stopped = None;
            agent.resource.history = db.primary.then(|| db.history.clone());
            if db.primary && !disk.full {
                agent.resource.write_ok = Some(now);
            }
            let state = match (db.primary, agent.task) {
                (_, Task::Rebuilding) => ResourceState::Rebuilding,
                (_, Task::Starting) => ResourceState::Starting,
                (true, _) => ResourceState::Primary,
                (false, _) => ResourceState::Standby,
            };
            if agent.state.word() != state.word() {
                (agent.state, agent.since, agent.report_due) = (state, self.now, true);
            }
        } else if db.running && !hidden && agent.state != ResourceState::Hung {
            (agent.state, agent.since, agent.report_due) = (ResourceState::Hung, self.now, true);
            agent.trouble = "the database does not respond".into();
        }
        let resource = agent.resource.clone();
        agent.machine.note_plane_protocol(quorate_model::protection::PROTOCOL);
        let output = agent.machine.observed(now, resource);
        self.perform(host, output);
    }

    pub(super) fn agent_asked(
        &mut self,
        to: usize,
        from: usize,
        born: u64,
        message: &PeerMessage,
        sent: Timestamp,
    ) {
        let approved = match message {
            PeerMessage::Claim(claim) => access::check_claim(
                claim.plan.as_ref(),
                &claim.approvals,
                self.policy.strategy,
                &self.allowlist,
                self.wall(),
            ),
            _ => Ok(()),
        };
        let here = &mut self.hosts[to];
        let now = here.clock(self.now);
        let Some(agent) = &mut here.agent else { return };
        // A voter that cannot persist its lease grants does not reply, so that no node counts on
        // it.
        let votes = matches!(
            message,
            PeerMessage::Renew(_)
                | PeerMessage::Ask(_)
                | PeerMessage::Claim(_)
                | PeerMessage::Change(_)
                | PeerMessage::Install(_)
        );
        if votes && !agent.is_saved() {
            return;
        }
        let (output, mut reply) = agent.machine.message(now, message.clone(), approved);
        if let PeerReply::Hello(hello) = &mut reply
            && !agent.is_saved()
        {
            hello.rest_on(&here.record);
        }
        let Some(took) = self.perform(to, output) else { return };
        let (PeerReply::Ack(Ack { epoch, .. }) | PeerReply::Grant(Grant { epoch, .. })) = &reply
        else {
            return self.reply(to, from, born, reply, took, sent);
        };
        let me = self.hosts[to].record.me.clone();
        let epoch = *epoch;
        self.oracle.spoke(&me, epoch);
        self.reply(to, from, born, reply, took, sent);
    }

    fn reply(
        &mut self,
        to: usize,
        from: usize,
        born: u64,
        reply: PeerReply,
        took: Span,
        sent: Timestamp,
    ) {
        for delay in self.net.send(&mut self.random, to, from).into_iter().flatten() {
            let answer =
                Event::Answer { to: from, from: to, born, reply: Box::new(reply.clone()), sent };
            self.queue.push(self.now + took + delay, answer);
        }
        self.agent_done(to);
    }

    pub(super) fn agent_answered(
        &mut self,
        to: usize,
        from: usize,
        born: u64,
        reply: PeerReply,
        sent: Timestamp,
    ) {
        let peer = self.name(from);
        let world_now = self.now;
        let Some((agent, now)) = self.agent(to, born) else { return };
        let runs = match &reply {
            PeerReply::Hello(hello) => Some(hello.resource_runs),
            _ => agent.seen[from].and_then(|s| s.2),
        };
        agent.seen[from] = Some((now, world_now.since(sent), runs));
        let output = agent.machine.reply(now, &peer, reply);
        self.perform(to, output);
        self.agent_done(to);
    }

    pub(super) fn agent_ordered(&mut self, to: usize, plane: usize, command: Command) {
        let authority = access::check_order(
            &command.instruction,
            (self.policy.strategy, self.policy.max_loss_bytes),
            &self.allowlist,
            self.wall(),
        );
        let here = &mut self.hosts[to];
        let now = here.clock(self.now);
        here.asked.clone_from(&command.id);
        let Some(agent) = &mut here.agent else { return };
        let (output, outcome) =
            agent.machine.receive_instruction(now, command.instruction, authority);
        let Some(took) = self.perform(to, output) else { return };
        let place = self.plane_place(plane);
        if let Some(at) = self.net.stream(self.now, &mut self.random, to, place, Carries::Calls) {
            let reply = CommandReply { id: command.id, outcome };
            self.queue.push(at + took, Event::Reply { plane, from: to, reply });
        }
        self.agent_done(to);
    }

    /// Saves the record, then performs the effects, and returns the time taken. While the record is
    /// unsaved, only effects that do not depend on it are performed. `None` means that the reply
    /// must not be sent.
    pub(super) fn perform(&mut self, host: usize, output: Output) -> Option<Span> {
        let mut took = INPUT_PROCESSING_TIME;
        let is_idle = output.persist.is_some();
        if let Some(record) = output.persist {
            if let Some(agent) = &mut self.hosts[host].agent {
                agent.unsaved = Some(record);
            }
            took = took + self.save(host).ok()?;
        }
        for effect in output.effects {
            self.act(host, effect, took);
        }
        let agent = self.hosts[host].agent.as_mut()?;
        agent.machine.note_done();
        (agent.is_saved() || !is_idle).then_some(took)
    }

    /// Saves the pending record. If the disk is full, the record is kept for a retry.
    ///
    /// # Errors
    /// The disk failed, and the process has exited.
    fn save(&mut self, host: usize) -> Result<Span, ()> {
        let here = &mut self.hosts[host];
        let Some(agent) = &mut here.agent else { return Err(()) };
        if here.disk.broken && agent.whole {
            self.store_breaks(host);
            return Err(());
        }
        if here.disk.full || here.disk.broken {
            return Ok(Span::ZERO);
        }
        agent.whole = true;
        let record = agent.unsaved.take().unwrap_or_else(|| here.record.clone());
        if record.epoch < here.record.epoch {
            let seen = format!("{}: {} → {}", here.node.node_id, here.record.epoch, record.epoch);
            self.oracle.epoch_fell(self.now, seen);
        }
        let here = &mut self.hosts[host];
        if !here.disk.lies {
            here.durable_record = record.clone();
        }
        here.record = record;
        let took = self.random.delay(here.disk.flush);
        if let Some(agent) = &mut here.agent {
            agent.busy_until = self.now + INPUT_PROCESSING_TIME + took;
        }
        Ok(took)
    }

    /// Handles a failed flush, after which reads may return data that never reached the disk. The
    /// process exits, and the next one rewrites the store before it votes.
    fn store_breaks(&mut self, host: usize) {
        let name = self.name(host);
        self.fact(name, 0, "the agent's store fails: input/output error");
        let here = &mut self.hosts[host];
        // The unsaved record stays readable from the page cache for a while.
        if let Some(record) = here.agent.as_mut().and_then(|a| a.unsaved.take()) {
            here.record = record;
        }
        if planted(Bug::TrustsTheCache) {
            return self.restart_machine(host);
        }
        here.agent = None;
        here.inbox.clear();
        self.note_unfenceable(host);
        self.after(crate::scenario::fault::SUPERVISOR, Event::AgentStart { host });
    }

    /// Tells the state machine whether its record can be saved.
    fn sync_saved_state(&mut self, host: usize) {
        let now = self.hosts[host].clock(self.now);
        let Some(agent) = &mut self.hosts[host].agent else { return };
        let saves = agent.is_saved();
        if saves != agent.machine.saves() {
            let output = agent.machine.saved(now, saves);
            self.perform(host, output);
        }
        self.hand_over_goal(host);
    }

    /// Tells the state machine since when no guard has acknowledged the lease deadline.
    fn sync_guard_state(&mut self, host: usize) {
        let now = self.hosts[host].clock(self.now);
        let Some(agent) = &mut self.hosts[host].agent else { return };
        if agent.unconfirmed != agent.machine.unguarded() {
            let output = agent.machine.guarded(now, agent.unconfirmed);
            self.perform(host, output);
        }
    }

    /// Messages that depend on an unsaved record are not sent. A lease holder keeps renewing an
    /// epoch that a restarted process would also find as won.
    fn may_send(&self, host: usize, message: &PeerMessage) -> bool {
        let here = &self.hosts[host];
        here.agent.as_ref().is_some_and(Agent::is_saved)
            || match message {
                PeerMessage::Hello => true,
                PeerMessage::Renew(renew) => {
                    renew.epoch == here.record.epoch
                        && here.record.holder.as_ref() == Some(&renew.holder)
                        && here.record.is_won()
                }
                _ => false,
            }
    }

    /// The database is not made writable until a guard has acknowledged its deadline. An unsaved
    /// record justifies neither a promotion nor following an upstream.
    fn may_pursue(&self, host: usize, goal: &Goal) -> bool {
        let here = &self.hosts[host];
        let Some(agent) = &here.agent else { return false };
        match goal {
            Goal::Primary { epoch, sync } => {
                let record = &here.record;
                // A restarted process would find the same epoch as won, with this set.
                let mine = record.holder.as_ref() == Some(&record.me) && record.epoch == *epoch;
                let allows = record.last_won().is_some_and(|won| won.sync.sets.contains(sync));
                (agent.is_saved() || mine && record.is_won() && allows) && self.is_guarded(host)
            }
            Goal::Standby { upstream: Some(upstream), .. } => {
                let followed = here.record.holder.as_ref().is_some_and(|h| h.node == upstream.node);
                agent.is_saved() || here.record.epoch == upstream.epoch && followed
            }
            Goal::Sharing { .. } => agent.is_saved(),
            Goal::Standby { upstream: None, .. } | Goal::Stopped(_) | Goal::HandOver { .. } => true,
        }
    }

    /// Passes the newest goal to the adapter once `may_pursue` allows it.
    pub(super) fn hand_over_goal(&mut self, host: usize) {
        let waits = self.hosts[host].agent.as_ref().and_then(|a| a.withheld.clone());
        let Some((id, goal)) = waits.filter(|(_, goal)| self.may_pursue(host, goal)) else {
            return;
        };
        let Some(agent) = &mut self.hosts[host].agent else { return };
        agent.withheld = None;
        if agent.goal.0 == id && agent.goal.1 == goal {
            return;
        }
        let text = goal_words(&goal);
        agent.goal = (id, goal);
        agent.generation += 1;
        agent.step += 1;
        agent.task = Task::Begin;
        agent.resource.failure.clear();
        agent.resource.receives_no_wal = false;
        let (born, step) = (agent.born, agent.step);
        let at = agent.busy_until.max(self.now + INPUT_PROCESSING_TIME);
        self.queue.push(at, Event::Step { host, born, step });
        let name = self.name(host);
        self.fact(name, 0, text);
    }

    /// Restarts the state machine from the record on disk, discarding newer state in memory.
    pub(super) fn restart_machine(&mut self, host: usize) {
        let setup = self.setup(host);
        let record = self.hosts[host].record.clone();
        let now = self.hosts[host].clock(self.now);
        let running = self.hosts[host].db.running;
        let Some(agent) = &mut self.hosts[host].agent else { return };
        let found = Found {
            running_guarded: matches!(agent.machine.tenure(), LeaseState::Holding { .. })
                && running,
            deadline: agent.fence,
            ..Found::default()
        };
        let (machine, output) = Machine::start(now, setup, record, &found);
        agent.machine = machine;
        for effect in output.effects {
            self.act(host, effect, INPUT_PROCESSING_TIME);
        }
    }

    fn act(&mut self, host: usize, effect: Effect, took: Span) {
        match effect {
            Effect::Send(to, message) => {
                if matches!(message, PeerMessage::Release(_)) {
                    self.check_stopped(host);
                }
                if let Some(to) = self.index(&to).filter(|_| self.may_send(host, &message)) {
                    self.send(host, to, Rc::new(message), took);
                }
            }
            Effect::SetGoal(id, goal) => {
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.withheld = Some((id, goal));
                    if let Some(armed) = agent.machine.armed()
                        && armed.loss.as_ref().is_some_and(|loss| loss.estimate().is_some())
                    {
                        self.hosts[host].estimated_win = Some(armed);
                    }
                }
                self.hand_over_goal(host);
            }
            Effect::Guard(until) => self.arm(host, until),
            Effect::StandDown => self.stand_down(host),
            Effect::ProbeHost { node, began, timeout } => {
                self.probe_host(host, node, began, timeout)
            }
            Effect::Report => {
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.report_due = true;
                }
            }
            Effect::Prove => {
                let asked = self.hosts[host].asked.clone();
                self.prove(host, asked);
            }
            Effect::Checkpoint => self.checkpoint(host),
            Effect::Restart => self.kill_database(host),
            Effect::Renounce(why) => {
                let name = self.name(host);
                self.fact(name, 0, why);
                self.forget_votes(host);
                self.restart_machine(host);
            }
            Effect::Note(text) => {
                let name = self.name(host);
                self.fact(name, 0, text);
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, message: Rc<PeerMessage>, took: Span) {
        let Some(born) = self.hosts[from].agent.as_ref().map(|a| a.born) else { return };
        for delay in self.net.send(&mut self.random, from, to).into_iter().flatten() {
            let at = self.now + took + delay;
            self.queue.push(
                at,
                Event::Ask { to, from, born, message: Rc::clone(&message), sent: self.now },
            );
        }
    }

    /// Runs after every input: updates the oracle's inputs, schedules the next wake-up, and sends a
    /// report if one is due.
    pub(super) fn agent_done(&mut self, host: usize) {
        self.sync_guard_state(host);
        self.schedule_wake(host);
        self.note_lease(host);
        if self.hosts[host].agent.as_ref().is_some_and(|a| a.report_due) {
            self.report(host);
        }
    }

    fn schedule_wake(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        let Some(next) = here.agent.as_ref().and_then(|a| a.machine.next_wakeup()) else { return };
        let at = here.world(next).max(self.now + INPUT_PROCESSING_TIME);
        let Some(agent) = &mut here.agent else { return };
        if agent.wake.is_some_and(|w| w <= at && w >= self.now) {
            return;
        }
        agent.wake = Some(at);
        let born = agent.born;
        self.queue.push(at, Event::Wake { host, born });
    }

    fn report(&mut self, host: usize) {
        let report = self.make_report(host);
        self.check_report(host, &report.resource.state);
        for plane in 0..PLANES {
            if !self.planes[plane].is_up() {
                continue;
            }
            let place = self.plane_place(plane);
            if let Some(at) =
                self.net.stream(self.now, &mut self.random, host, place, Carries::Calls)
            {
                self.queue.push(at, Event::Report { plane, report: Box::new(report.clone()) });
            }
        }
    }

    fn make_report(&mut self, host: usize) -> NodeReport {
        let wall = self.wall();
        let world_now = self.now;
        let resource = self.resource_facts(host);
        let names: Vec<_> = (0..self.hosts.len()).map(|i| self.name(i)).collect();
        let closed: Vec<bool> = (0..self.hosts.len())
            .map(|peer| {
                let there = &self.hosts[peer];
                let passes = self.net.passes(host, peer) && self.net.passes(peer, host);
                passes && there.up && !there.frozen && there.agent.is_none()
            })
            .collect();
        let here = &mut self.hosts[host];
        let now = here.clock(world_now);

        let Some(agent) = &mut here.agent else { unreachable!("only a running agent reports") };
        agent.report_due = false;
        agent.sequence += 1;

        let probe = |peer: usize| {
            let seen = agent.seen[peer];
            PeerProbe {
                node: names[peer].clone(),
                answered: seen.map(|(at, ..)| now.since(at)),
                unasked: None,
                round_trip: seen.map(|(_, took, _)| took),
                resource_runs: seen.and_then(|s| s.2),
                closed: closed[peer],
                is_pending: false,
            }
        };

        NodeReport {
            message_parts: vec![],
            routes: Default::default(),
            resolver: String::new(),
            member: here.record.me.clone(),
            process: agent.born,
            sequence: agent.sequence,
            sent: wall,
            pids: Pids { agent: 0, guard: None, postmaster: None },
            vote: agent.machine.vote_facts(now),
            holding: agent.machine.holding_facts(now),
            resource,
            peers: (0..names.len()).filter(|i| *i != host).map(probe).collect(),
            armed: agent.machine.armed(),
            shares: agent.machine.shares().cloned(),
            disks: vec![],
            certificates: vec![],
            beside: String::new(),
            other_manager: None,
            hba_problem: None,
            broken_lookups: Default::default(),
            encryption: None,
            secret_problems: vec![],
            maintenance: None,
            revision: None,
            has_active_manager: false,
            sentinel: None,
            unguarded: if here.can_guard {
                String::new()
            } else {
                "no guard can be started".into()
            },
            copies: vec![],
            stale: vec![],
            workflows: self.allowlist.workflow_digest().to_owned(),
            activity: agent.machine.activity(),
            complaint: match agent.is_saved() {
                true => agent.machine.complaint().to_owned(),
                false => "no vote: lease grants cannot be saved".into(),
            },
            data: agent.machine.data().clone(),
            mark: agent.machine.mark(),
            data_fault: agent.machine.data_fault(),
            backup: None,
            logical: None,
        }
    }

    /// What a host's adapter would report of its database.
    fn resource_facts(&mut self, host: usize) -> ResourceFacts {
        let (wall, world_now) = (self.wall(), self.now);
        let several = self.has_several_writers().then(|| (self.copies(host), self.load(host)));
        let names: Vec<_> = (0..self.hosts.len()).map(|i| self.name(i)).collect();
        let here = &self.hosts[host];
        let flush = here.disk.flush;
        let Some(agent) = &here.agent else { unreachable!("only a running agent reports") };
        let db = &here.db;
        let alive = db.running && !db.is_unresponsive();
        let fresh = db.receiver.filter(|r| r.streaming && alive);
        let standbys = db.senders.iter().filter(|_| alive).map(|(i, s)| StandbyFacts {
            node: names[*i].clone(),
            state: STREAMING.into(),
            sync_state: "quorum".into(),
            sent: s.sent,
            flushed: s.flushed,
            replayed: s.flushed,
            lag_bytes: db.end.bytes_since(s.flushed),
            lag: None,
            replay_lag: None,
        });
        let witness = here.node.role == Role::Witness;
        ResourceFacts {
            loading: None,
            start_problem: None,
            busy: false,
            strain: Default::default(),
            writes: None,
            corruption: None,
            companion: None,
            no_offset: false,
            unfit: vec![],
            evicts_above: None,
            replication_id: None,
            restarted: false,
            supervisor: String::new(),
            kind: SIMULATED.into(),
            version: "simulated".into(),
            state: agent.machine.reported_state(&agent.state),
            since: wall,
            position: db.position(),
            flushed: db.flushed,
            replayed: db.flushed,
            receiving_from: fresh.map(|r| names[r.from].clone()),
            upstream_age: fresh.map(|r| world_now.since(r.last_seen)),
            standbys: several
                .as_ref()
                .map_or_else(|| standbys.collect(), |(copies, _)| copies.clone()),
            load: several.map(|(_, load)| load),
            sync_setting: String::new(),
            sessions: u32::from(db.primary),
            unsynchronised_sessions: Some(db.cancelled),
            unsynced: !db.primary && db.wrong.fsync.is_some(),
            blocked: None,
            stalled: vec![],
            disk_free: if here.disk.full { 0 } else { DISK_FREE },
            disk_total: if witness { 0 } else { DISK_FREE * 2 },
            check: CheckTimes {
                live: alive.then_some(Span::millis(1)),
                ready: alive.then_some(Span::millis(2)),
                deep: (alive && !here.disk.full).then_some(flush + Span::millis(1)),
            },
            proof: agent.proof.clone(),
            unproved: None,
            checkpoint: agent.checkpoint.clone(),
            trouble: agent.trouble.clone().into(),
            setback: agent.setback.clone(),
            error: None,
            events: vec![],
            refuses: Message::default(),
            replays_first: None,
            lock_waits: None,
            serving: None,
            found: agent.found.clone(),
        }
    }

    /// Records until when the host may acknowledge writes, as currently known to its agent.
    fn note_lease(&mut self, host: usize) {
        let now = self.hosts[host].clock(self.now);
        let here = &mut self.hosts[host];
        let Some(agent) = &here.agent else { return };
        let held = agent.machine.tenure().held(now).and_then(quorate_lease::Holder::held_until);
        if let Some(until) = held {
            let kills = here.guard.filter(|g| g.guards == here.volume).and_then(|g| g.until);
            if let Some(kills) = kills.filter(|kills| *kills > until) {
                let seen = format!(
                    "the guard of {} fires {} after the lease expires",
                    here.node.node_id,
                    kills.since(until)
                );
                self.oracle.broken(self.now, "the guard kills before the lease ends", seen);
            }
            let end = here.world(until);
            // The lease was requested after the host resumed, so no grant predates the pause.
            let news = until - self.cluster.lease >= here.resumed_at;
            here.loose &= !news || end <= here.lease_end + crate::invariants::checks::ROUNDING;
            here.lease_end = end;
        }
    }

    /// Checks that this host's lease does not overlap another's.
    pub(super) fn check_overlap(&mut self, host: usize) {
        let holds = |world: &World, i: usize| {
            let here = &world.hosts[i];
            // A host whose clock stopped may wrongly believe that it holds the lease. Only
            // synchronous replication protects against that.
            let agent = here
                .agent
                .as_ref()
                .filter(|_| here.up && !here.loose && here.db.running && here.db.primary)?;
            agent.machine.tenure().held(here.clock(world.now)).map(quorate_lease::Holder::epoch)
        };
        let Some(mine) = holds(self, host) else { return };
        let other = (0..self.hosts.len())
            .filter(|i| *i != host)
            .find_map(|i| holds(self, i).map(|e| (i, e)));
        if let Some((i, epoch)) = other {
            let seen = format!(
                "{} holds epoch {epoch} and {} holds epoch {mine}",
                self.name(i),
                self.name(host)
            );
            self.oracle.overlap(self.now, seen);
        }
    }
}

fn goal_words(goal: &Goal) -> String {
    match goal {
        Goal::Stopped(_) => "goal: stopped".into(),
        Goal::HandOver { successor } => format!("goal: hand over to {successor}"),
        Goal::Standby { upstream: None, .. } => "goal: standby without upstream (detached)".into(),
        Goal::Standby { upstream: Some(u), .. } => {
            format!("goal: standby of {} in epoch {}", u.node, u.epoch)
        }
        Goal::Primary { epoch, .. } => format!("goal: primary in epoch {epoch}"),
        Goal::Sharing { epoch, units } => {
            format!("goal: {units} units of the traffic, shares of epoch {epoch}")
        }
    }
}
