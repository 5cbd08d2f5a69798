//! The simulated adapter: the steps that bring the database to a goal, and their durations.

use quorate_machine::{Goal, Manner, Upstream};
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::loss::LossAssessment;
use quorate_model::observation::{
    Checkpoint, Found, ResourceState, Setback, StopEvidence, WriteProof,
};
use quorate_model::topology::Role;
use quorate_model::{Lsn, Position, Span};

use super::host::Task;
use crate::world::{Event, World};

/// A graceful stop is forced after this.
const FAST_STOP_MAX: Span = Span::secs(15);
/// Time that a server takes to exit after it has sent all of its WAL.
const EXIT_DELAY: Span = Span::millis(10);
/// Delay before a failed step is retried.
const RETRY: Span = Span::millis(300);

impl World {
    pub(crate) fn next_step(&mut self, host: usize, task: Task, after: Span) {
        let Some(agent) = &mut self.hosts[host].agent else { return };
        agent.task = task;
        // Only one step is pending at a time: this cancels the previous one.
        agent.step += 1;
        let (born, step) = (agent.born, agent.step);
        self.after(after, Event::Step { host, born, step });
    }

    pub(crate) fn adapter_step(&mut self, host: usize, born: u64, step: u64) {
        let Some(agent) =
            self.hosts[host].agent.as_ref().filter(|a| a.born == born && a.step == step)
        else {
            return;
        };
        if self.hosts[host].node.role == Role::Witness {
            self.settle(host);
            self.agent_done(host);
            return;
        }
        let (goal, task) = (agent.goal.1.clone(), agent.task);
        match goal {
            Goal::Stopped(Manner::Kill) => self.step_kill(host, task),
            Goal::Stopped(Manner::Graceful) | Goal::HandOver { .. } => self.step_stop(host, task),
            Goal::Standby { upstream, may_init } => {
                if task == Task::Begin
                    && let Some(agent) = &mut self.hosts[host].agent
                {
                    // As on PostgreSQL: the goal was reached by a server that no longer runs.
                    agent.resource.settled = 0;
                }
                self.step_standby(host, task, upstream.as_ref(), may_init)
            }
            Goal::Sharing { units, .. } => self.step_sharing(host, task, units),
            Goal::Primary { epoch, sync } => {
                let here = &mut self.hosts[host];
                if here.confirming.as_ref() != Some(&sync) {
                    (here.backing, here.confirming) = (None, Some(sync.clone()));
                }
                let members = sync.members.iter().filter_map(|m| self.index(&m.node)).collect();
                self.step_primary(
                    host,
                    task,
                    u32::try_from(epoch.0).unwrap_or(u32::MAX),
                    (members, sync.k),
                );
            }
        }
        self.agent_done(host);
    }

    pub(crate) fn settle(&mut self, host: usize) {
        let Some(agent) = &mut self.hosts[host].agent else { return };
        agent.task = Task::Settled;
        agent.resource.settled = agent.goal.0;
        agent.resource.failure.clear();
        agent.trouble.clear();
        agent.setback = None;
        agent.report_due = true;
        self.observe(host);
    }

    pub(crate) fn fail(&mut self, host: usize, why: &str) {
        let wall = self.wall();
        let primary = {
            let Some(agent) = &mut self.hosts[host].agent else { return };
            why.clone_into(&mut agent.resource.failure);
            why.clone_into(&mut agent.trouble);
            agent.setback = Some(Setback::after(agent.setback.take(), why, wall));
            agent.report_due = true;
            // As on PostgreSQL: a failed promotion is not retried automatically, but a failed
            // setting change on a primary is.
            matches!(agent.goal.1, Goal::Primary { .. }) && !self.hosts[host].db.primary
        };
        self.observe(host);
        if !primary {
            self.next_step(host, Task::Begin, RETRY);
        }
    }

    /// Records that no server process remains, with the evidence.
    fn note_stopped(&mut self, host: usize, how: &str, killed: u32, end: Option<Position>) {
        let wall = self.wall();
        let timeline = self.hosts[host].db.history.timeline;
        // PostgreSQL names the start of its last record, which only an upgrade tells from the end.
        let record =
            self.hosts[host].record.upgrade.as_ref().map_or(0, |_| super::database::WRITE_BYTES);
        let Some(agent) = &mut self.hosts[host].agent else { return };
        let evidence = StopEvidence {
            at: wall,
            how: how.into(),
            killed,
            remaining: 0,
            final_position: end.map(|end| Position { lsn: Lsn(end.lsn.0 - record), ..end }),
            checked: String::new(),
        };
        (agent.resource.writable, agent.resource.ended) = (false, false);
        agent.resource.position = end;
        agent.resource.history = None;
        agent.resource.newest_timeline = Some(timeline);
        agent.resource.stopped = Some(evidence.clone());
        agent.resource.write_ok = None;
        agent.following = None;
        (agent.state, agent.since, agent.report_due) =
            (ResourceState::Stopped(evidence), self.now, true);
    }

    fn step_kill(&mut self, host: usize, task: Task) {
        let stopped = self.hosts[host].agent.as_ref().is_some_and(|a| a.resource.stopped.is_some());
        match task {
            Task::Begin if self.hosts[host].db.running => {
                let took = self.random.span(Span::millis(2), Span::millis(30));
                self.next_step(host, Task::Stopping(self.now), took);
            }
            _ => {
                if self.hosts[host].db.running || !stopped {
                    self.kill_by_identity(host);
                    self.note_stopped(host, "kill", 1, None);
                }
                self.settle(host);
            }
        }
    }

    fn step_stop(&mut self, host: usize, task: Task) {
        let db = &mut self.hosts[host].db;
        match task {
            _ if !db.running => {
                if self.hosts[host].agent.as_ref().is_none_or(|a| a.resource.stopped.is_none()) {
                    self.note_stopped(host, "found dead", 0, None);
                }
                self.settle(host);
            }
            Task::Stopping(since) => {
                let sent = db.senders.values().all(|s| s.flushed >= db.end) && db.flushed >= db.end;
                let late = self.now.since(since) >= FAST_STOP_MAX;
                let ends = sent && !db.is_unresponsive() && db.primary && !late;
                if let Some(agent) = self.hosts[host].agent.as_mut()
                    && ends
                    && !std::mem::replace(&mut agent.resource.ended, true)
                {
                    // As on PostgreSQL: its standbys can be detached while it is still freeing its
                    // memory.
                    self.next_step(host, Task::Stopping(since), EXIT_DELAY);
                    return self.observe(host);
                }
                let db = &self.hosts[host].db;
                if (sent && !db.is_unresponsive()) || late {
                    let end = (!late && db.primary).then(|| db.position());
                    self.kill_by_identity(host);
                    self.note_stopped(host, if late { "immediate" } else { "fast" }, 0, end);
                    self.settle(host);
                } else {
                    self.next_step(host, Task::Stopping(since), Span::millis(5));
                }
            }
            _ => {
                db.stopping = true;
                db.end_sessions();
                if db.primary {
                    // The shutdown checkpoint is the last record.
                    db.append(0);
                }
                self.flush(host);
                let took = self.random.span(Span::millis(15), Span::millis(60));
                self.next_step(host, Task::Stopping(self.now), took);
            }
        }
    }

    fn step_standby(
        &mut self,
        host: usize,
        task: Task,
        upstream: Option<&Upstream>,
        may_init: bool,
    ) {
        let known = upstream.and_then(|u| u.history.as_ref());
        if self.is_foreign(host, upstream) {
            // Another cluster's data is never started, rewound or replaced.
            if !self.hosts[host].db.running {
                self.note_stopped(host, "not started: another cluster's data", 0, None);
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.resource.receives_no_wal = true;
                    agent.resource.stopped = None;
                }
            }
            return self.fail(
                host,
                "the data directory belongs to another cluster; it is left \
                                    untouched",
            );
        }
        if self.hosts[host].db.running && self.hosts[host].db.primary {
            // Neither a role left from earlier nor a manually opened timeline is trusted.
            self.hosts[host].rogue |= self.hosts[host].db.is_manual;
            self.kill_by_identity(host);
            self.note_stopped(host, "ran as primary without a lease", 1, None);
            self.fail(host, "the server ran as primary without a lease and was stopped");
            return;
        }
        if !self.hosts[host].db.running {
            return self.step_start(host, task, upstream, may_init);
        }
        if self.hosts[host].db.is_unresponsive() {
            return self.fail(host, "the database does not respond");
        }
        match (task, upstream) {
            (Task::Cutting, None) => self.settle(host),
            (_, None) => {
                self.disconnect(host);
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.following = None;
                    agent.resource.stopped = None;
                }
                let took = self.random.span(Span::millis(10), Span::millis(25));
                self.next_step(host, Task::Cutting, took);
            }
            (_, Some(upstream)) => {
                let position = self.hosts[host].db.position();
                let apart = self.hosts[host].rogue || self.hosts[host].unknown_log;
                if known.is_some_and(|h| apart || !h.continues(position)) {
                    if self.source(host, upstream).is_none() {
                        return self.fail(host, "the rebuild source is unreachable");
                    }
                    // Stopped, rewound, started again.
                    self.kill_database(host);
                    self.next_step(host, Task::Begin, Span::millis(50));
                    return;
                }
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.following = Some(upstream.node.clone());
                    agent.resource.stopped = None;
                }
                if let Some(from) = self.index(&upstream.node) {
                    self.follow(host, from);
                }
                self.settle(host);
            }
        }
    }

    /// Starts a stopped server, after initialising, cloning or rewinding it if necessary.
    fn step_start(&mut self, host: usize, task: Task, upstream: Option<&Upstream>, may_init: bool) {
        let known = upstream.and_then(|u| u.history.as_ref());
        let has_data = self.hosts[host].db.has_data;
        if self.hosts[host].disk.full {
            return self.fail(host, "could not start: no space left on device");
        }
        if self.hosts[host].disk.broken {
            return self.fail(host, "could not start: input/output error");
        }
        if let Some(agent) = &mut self.hosts[host].agent {
            agent.resource.receives_no_wal = upstream.is_none();
        }
        if task == Task::Starting {
            if !has_data {
                return self.fail(host, "could not start: the data directory is missing");
            }
            self.hosts[host].db.start();
            // What is left of an earlier server in the page cache is flushed before it is replayed
            // (`SyncDataDirectory`).
            self.flush(host);
            if let Some(agent) = &mut self.hosts[host].agent {
                agent.resource.stopped = None;
                agent.resource.writable = false;
                agent.resource.receives_no_wal = false;
            }
            return self.next_step(host, Task::Begin, Span::millis(5));
        }
        if task == Task::Rebuilding {
            let Some(source) = upstream.and_then(|u| self.source(host, u)) else {
                return self.fail(host, "the rebuild source is unreachable");
            };
            self.keeping_last_copy(host, |world| world.rebuild(host, source));
            let took = self.random.span(Span::millis(50), Span::millis(250));
            return self.next_step(host, Task::Starting, took);
        }
        let begin_rebuild = |world: &mut Self, host: usize, least: u64, most: u64| {
            if let Some(agent) = &mut world.hosts[host].agent {
                (agent.state, agent.report_due) = (ResourceState::Rebuilding, true);
            }
            let took = world.random.span(Span::millis(least), Span::millis(most));
            world.next_step(host, Task::Rebuilding, took);
        };
        if !has_data {
            return match known {
                Some(_) => begin_rebuild(self, host, 800, 2_500),
                None if may_init => {
                    let db = &mut self.hosts[host].db;
                    db.has_data = true;
                    (db.end, db.flushed) = (Lsn(0x0100_0000), Lsn(0x0100_0000));
                    db.log.push(super::database::Entry { end: db.end, timeline: 1, write: 0 });
                    let took = self.random.span(Span::millis(400), Span::millis(900));
                    self.next_step(host, Task::Starting, took);
                }
                None => {
                    // No data yet: wait for a primary to clone from.
                    self.note_stopped(host, StopEvidence::NOTHING, 0, None);
                    if let Some(agent) = &mut self.hosts[host].agent {
                        agent.resource.stopped = None;
                    }
                    self.settle(host);
                }
            };
        }
        self.hosts[host].unknown_log = !self.is_known_log(host);
        let position = self.hosts[host].db.position();
        let apart = self.hosts[host].rogue || self.hosts[host].unknown_log;
        let forked = known.is_some_and(|h| apart || !h.continues(position));
        if forked && upstream.is_some_and(|u| self.source(host, u).is_some()) {
            return begin_rebuild(self, host, 250, 1_200);
        }
        if let Some(agent) = &mut self.hosts[host].agent {
            (agent.state, agent.report_due) = (ResourceState::Starting, true);
        }
        let took = self.random.span(Span::millis(50), Span::millis(250));
        self.next_step(host, Task::Starting, took);
    }

    /// Whether the local system identifier differs from the one that the upstream or the voter
    /// record expects.
    fn is_foreign(&self, host: usize, upstream: Option<&Upstream>) -> bool {
        let here = &self.hosts[host];
        let expected = upstream.and_then(|u| u.system).or(here.record.data.system);
        let other = expected.is_some_and(|expected| expected != here.db.system);
        here.db.has_data && other && !planted(Bug::NoMark)
    }

    /// The primary to rebuild from, if it answers.
    fn source(&self, host: usize, upstream: &Upstream) -> Option<usize> {
        self.index(&upstream.node).filter(|s| {
            let there = &self.hosts[*s];
            let up = there.answers()
                && there.db.running
                && !there.db.is_unresponsive()
                && there.db.primary;
            up && self.net.passes(host, *s) && self.net.passes(*s, host)
        })
    }

    /// Rewinds to the divergence point, or clones if there is no common history, then copies all
    /// WAL that the source has flushed.
    fn rebuild(&mut self, host: usize, source: usize) {
        let from = self.hosts[source].db.clone();
        let rogue = self.hosts[host].rogue;
        let known = self.is_known_log(host);
        let db = &mut self.hosts[host].db;
        // A rogue primary is cloned, because its timeline number may collide with a real one.
        let shares = db.has_data && !rogue && known;
        let divergence = db.divergence_from(&from.history).filter(|_| shares).unwrap_or(Lsn(0));
        db.cut_log(divergence);
        let keep = from.log.partition_point(|e| e.end <= db.end);
        // WAL before the divergence point is identical; a clone copies everything.
        if divergence == Lsn(0)
            || db.log.last().map(|e| e.end) != from.log.get(keep.wrapping_sub(1)).map(|e| e.end)
        {
            db.log.clone_from(&from.log);
        } else {
            db.log.extend_from_slice(&from.log[keep..]);
        }
        db.has_data = true;
        db.rebuilt += 1;
        db.system = from.system;
        db.history = from.history;
        db.end = from.end;
        db.cut_log(from.flushed);
        db.flushed = db.end;
        self.hosts[host].durable_log = self.hosts[host].db.end;
        (self.hosts[host].rogue, self.hosts[host].unknown_log) = (false, false);
        let here = &mut self.hosts[host];
        if let Some(agent) = &mut here.agent {
            agent.rebuilt_over = here.durable_record.data.print;
        }
        let text =
            format!("rebuilt from {} up to {}", self.name(source), self.hosts[host].db.position());
        let name = self.name(host);
        self.fact(name, 0, text);
    }

    fn step_primary(&mut self, host: usize, task: Task, timeline: u32, sync: (Vec<usize>, usize)) {
        let (least, most) = self.conditions.promotion;
        let db = &mut self.hosts[host].db;
        if !db.running || db.is_unresponsive() {
            return self.fail(host, "the database is not running, so it cannot be promoted");
        }
        if db.primary {
            if let Task::Confirming(end) = task {
                let (members, k) = &db.sync;
                let have = members
                    .iter()
                    .filter(|m| db.senders.get(m).is_some_and(|s| s.flushed >= end))
                    .count();
                if have >= *k && db.flushed >= end {
                    self.settle(host);
                    return self.confirm(host);
                }
                return self.next_step(host, task, Span::millis(10));
            }
            let changed = db.sync != sync;
            db.sync = sync;
            if let Some(agent) = &mut self.hosts[host].agent {
                agent.resource.stopped = None;
            }
            if changed {
                let end = self.hosts[host].db.append(0);
                self.flush(host);
                return self.next_step(host, Task::Confirming(end), Span::millis(5));
            }
            self.settle(host);
            return self.confirm(host);
        }
        if task != Task::Promoting {
            let took = self.random.span(least, most);
            return self.next_step(host, Task::Promoting, took);
        }
        if db.history.timeline >= timeline {
            return self.fail(host, "the server's timeline is not older than the epoch");
        }
        self.disconnect(host);
        let db = &mut self.hosts[host].db;
        db.sync = sync;
        db.promote(timeline);
        db.cancelled = 0;
        self.hosts[host].keep_flushed();
        let name = self.name(host);
        self.oracle.wrote(self.now, name.as_str(), timeline);
        let armed = self.hosts[host]
            .agent
            .as_ref()
            .and_then(|a| a.machine.armed())
            .or_else(|| self.hosts[host].estimated_win.clone())
            .filter(|a| a.epoch.is_some_and(|e| e.0 == u64::from(timeline)));
        let (assessment, fence) = armed.map_or((None, None), |a| (a.loss, a.fence));
        // A former primary that resumes after an override has an unknown loss, which two operators
        // have accepted.
        let overridden = self.hosts[host].record.unknown_accepted;
        let assessment = assessment.or_else(|| {
            overridden.then(|| LossAssessment::unknown("voters were removed by override"))
        });
        let db = self.hosts[host].db.clone();
        self.oracle.promoted(
            self.now,
            name.as_str(),
            &db,
            assessment.as_ref(),
            (fence, self.cluster.lease),
        );
        self.check_fenced(host, fence);
        self.clients_ask_again(host);
        self.fact(name, 0, format!("accepts writes on timeline {timeline}"));
        self.settle(host);
        self.check_overlap(host);
    }

    /// The server's processes are gone and the adapter notices.
    pub(crate) fn adapter_died(&mut self, host: usize, born: u64) {
        let Some(agent) = self.hosts[host].agent.as_ref().filter(|a| a.born == born) else {
            return;
        };
        if self.hosts[host].db.running
            || agent.resource.stopped.is_some()
            || matches!(agent.task, Task::Starting | Task::Rebuilding)
        {
            return;
        }
        let goal = agent.goal.1.clone();
        let how = if matches!(goal, Goal::Stopped(_)) { "stopped" } else { "found dead" };
        if let Some(agent) = self.hosts[host].agent.as_mut().filter(|a| a.resource.writable) {
            agent.resource.ended = true;
            self.observe(host);
        }
        self.note_stopped(host, how, 0, None);
        self.observe(host);
        if matches!(goal, Goal::Standby { .. } | Goal::Sharing { .. }) {
            self.next_step(host, Task::Begin, Span::millis(200));
        }
        self.agent_done(host);
    }

    /// Whether the WAL matches the fingerprint that this node recorded, or no match is required.
    fn is_known_log(&self, host: usize) -> bool {
        let here = &self.hosts[host];
        let mark = &here.durable_record.data;
        let Some(had) = mark.print.filter(|_| !mark.pardoned && !planted(Bug::AnyWal)) else {
            return true;
        };
        here.agent.as_ref().is_some_and(|agent| agent.rebuilt_over == Some(had))
            || here.db.print(had.at.lsn).is_some_and(|fingerprint| fingerprint.hash == had.hash)
    }

    /// Compares a standby's WAL with the recorded fingerprint, once per server start.
    pub(crate) fn compare_log(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        let (db, Some(had)) = (&here.db, here.durable_record.data.print) else { return };
        let stands_by = db.running && !db.primary;
        let comparable = stands_by && db.history.continues(had.at) && db.flushed >= had.at.lsn;
        if here.compared == db.starts || !comparable || planted(Bug::AnyWal) {
            return;
        }
        here.compared = db.starts;
        let differs = db.print(had.at.lsn).is_some_and(|fingerprint| fingerprint.hash != had.hash);
        let differs = differs || here.unknown_log;
        here.rogue |= differs && !here.durable_record.data.pardoned;
    }

    /// Stops a rogue primary immediately: a database that is writable although the goal is not
    /// primary, or that this agent did not promote.
    pub(crate) fn stop_rogue_primary(&mut self, host: usize) {
        let here = &self.hosts[host];
        let (db, Some(agent)) = (&here.db, &here.agent) else { return };
        // The agent has no goal yet.
        if agent.goal.0 == 0 {
            return;
        }
        if db.running && db.unlinked && planted(Bug::StoppedByPath) {
            // A search by path finds no process with that working directory.
            if agent.resource.stopped.is_none() {
                self.note_stopped(host, "found dead", 0, None);
            }
            return;
        }
        let allowed = match &agent.goal.1 {
            Goal::Primary { .. } => !db.is_manual,
            Goal::Stopped(Manner::Graceful) | Goal::HandOver { .. } => db.stopping || !db.is_manual,
            // The kill is already in progress.
            Goal::Stopped(Manner::Kill) => agent.task != Task::Settled,
            Goal::Sharing { .. } => true,
            Goal::Standby { .. } => false,
        };
        // A manually started standby is not adopted, because it lacks the agent's settings.
        let strange = db.is_manual && !db.primary && agent.task == Task::Settled;
        if !db.running || !(db.primary && !allowed || strange) || planted(Bug::LeavesRoguePrimaries)
        {
            return;
        }
        let (how, what) = if strange {
            (
                "started by somebody else",
                "a server that this agent did not start was running on \
                this node",
            )
        } else {
            ("ran writable without a lease", "the database accepted writes without a lease")
        };
        self.hosts[host].rogue |= !strange;
        self.kill_by_identity(host);
        self.note_stopped(host, how, 1, None);
        let at = self.wall();
        if let Some(agent) = &mut self.hosts[host].agent {
            agent.found.push(Found {
                at,
                what: what.into(),
                done: "stopped".into(),
                diverged: None,
                saved_in: None,
            });
        }
        let name = self.name(host);
        let message = if strange { what } else { "found writable without a lease: stopped" };
        self.fact(name, 0, message);
        if matches!(self.hosts[host].agent.as_ref().map(|a| &a.goal.1), Some(Goal::Standby { .. }))
        {
            self.next_step(host, Task::Begin, Span::millis(200));
        }
    }

    /// Kills the server by its recorded process identity, not by its path.
    pub(crate) fn kill_by_identity(&mut self, host: usize) {
        if !(self.hosts[host].db.unlinked && planted(Bug::StoppedByPath)) {
            self.kill_database(host);
        }
    }

    /// Kills all server processes at once.
    pub(crate) fn kill_database(&mut self, host: usize) {
        let was_paused = self.hosts[host].db.is_paused;
        self.hosts[host].db.kill();
        if was_paused {
            // The guard and the agent's thread have nothing left to watch.
            self.stand_down(host);
        }
        self.hosts[host].loose = false;
        if self.hosts[host].db.unlinked {
            self.forget_data(host);
        }
        // Connected peers see the connection close, unless they are partitioned.
        for other in 0..self.hosts.len() {
            if other == host {
                continue;
            }
            let reached = self.net.passes(host, other);
            let db = &mut self.hosts[other].db;
            db.senders.remove(&host);
            if reached && db.receiver.is_some_and(|r| r.from == host) {
                self.stream_ended(other, RETRY);
            }
        }
        if let Some(born) = self.hosts[host].agent.as_ref().map(|a| a.born) {
            let after = self.random.span(Span(500_000), Span::millis(4));
            self.after(after, Event::Died { host, born });
        }
    }

    /// Runs a checkpoint, if the database responds and its disk is not full.
    pub(crate) fn checkpoint(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        let works = here.db.running && !here.db.is_unresponsive() && !here.disk.full;
        let Some(agent) = here.agent.as_mut().filter(|_| works) else { return };
        let asked = Checkpoint::step_of(&here.asked).to_owned();
        let took = Some(Span::millis(1));
        agent.checkpoint = Some(Checkpoint { asked, took, failed: String::new() });
        agent.report_due = true;
    }

    /// Commits a verification write and reads it back, if enough synchronous standbys are
    /// connected.
    pub(crate) fn prove(&mut self, host: usize, asked: String) {
        let wall = self.wall();
        let here = &mut self.hosts[host];
        let k = here.db.sync.1;
        let works =
            here.db.running && here.db.primary && !here.db.is_unresponsive() && !here.disk.full;
        let confirmed =
            here.db.sync.0.iter().filter(|m| here.db.senders.contains_key(m)).count() >= k;
        let corrupt = here.disk.corrupt;
        let Some(agent) = &mut here.agent else { return };
        let (Goal::Primary { epoch, .. } | Goal::Sharing { epoch, .. }) = agent.goal.1 else {
            return;
        };
        if corrupt {
            agent.trouble = "the verification write was read back with a different value".into();
        } else if works && confirmed {
            self.proved_at = self.now;
            agent.proof = Some(WriteProof { epoch, took: Span::millis(3), at: wall, asked });
        } else {
            agent.trouble = "the verification write was not acknowledged".into();
        }
        agent.report_due = true;
    }
}
