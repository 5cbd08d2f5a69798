//! Changes made to a node without its agent: manual starts and promotions, replaced data, and
//! unsafe settings.

use quorate_model::topology::Role;
use quorate_model::{Lsn, Position, Span};
use serde::Deserialize;

use crate::node::database::{Database, Entry, SYSTEM, WRITE_BYTES};
use crate::node::host::Task;
use crate::world::{Event, World};

/// What a node's data is replaced with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Replacement {
    /// A database of another cluster, at a higher LSN on the same timeline.
    OtherCluster,
    /// An older copy of the node's own data.
    OlderBackup,
    /// An older copy that was run manually on the same timeline, so that its WAL may be longer than
    /// the WAL it replaces.
    RunByHand,
    /// An older copy of the whole host. The agent detects this and becomes a new incarnation.
    OlderHost,
}

/// A setting that an operator changes without the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Setting {
    /// `synchronous_commit = off`.
    SynchronousCommit,
    /// `synchronous_standby_names = ''`.
    SynchronousStandbyNames,
    /// `fsync = off`.
    Fsync,
}

impl Setting {
    /// The PostgreSQL parameter name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Setting::SynchronousCommit => "synchronous_commit",
            Setting::SynchronousStandbyNames => "synchronous_standby_names",
            Setting::Fsync => "fsync",
        }
    }
}

/// Time that an agent restart takes.
const RESTART: Span = Span::millis(150);

impl World {
    /// Manual actions need a running host, and are not simulated in multi-writer clusters.
    fn allows_manual_action(&self, host: usize) -> bool {
        self.hosts[host].answers() && !self.has_several_writers()
    }

    /// `pg_promote()`, `pg_ctl promote`: the standby takes the next timeline.
    pub(crate) fn promote_manually(&mut self, host: usize) {
        let db = &self.hosts[host].db;
        if !db.running || db.is_unresponsive() || db.primary || !self.allows_manual_action(host) {
            return;
        }
        self.disconnect(host);
        let (others, k) = self.configured_sync(host);
        let here = &mut self.hosts[host];
        here.manual_change_at = self.now;
        here.db.sync = (others, k);
        let next = here.db.history.timeline + 1;
        here.db.promote(next);
        here.db.is_manual = true;
        here.keep_flushed();
        let text = format!("promoted manually: writable on timeline {next}");
        let name = self.name(host);
        self.fact(name, 0, text);
    }

    /// `pg_ctl start`, a unit that was left enabled: a former primary comes up writable.
    pub(crate) fn start_manually(&mut self, host: usize) {
        let db = &self.hosts[host].db;
        if db.running || !db.has_data || !self.allows_manual_action(host) {
            return;
        }
        let (others, k) = self.configured_sync(host);
        let here = &mut self.hosts[host];
        let writable = !here.db.is_standby;
        here.manual_change_at = self.now;
        here.db.start();
        here.db.primary = writable;
        here.db.is_manual = true;
        if writable {
            here.db.is_standby = false;
            here.db.sync = (others, k);
        }
        self.flush(host);
        let how = if writable { "writable" } else { "as a standby" };
        let name = self.name(host);
        self.fact(name, 0, format!("the database is started manually, {how}"));
    }

    /// The synchronous set in that host's configuration files.
    fn configured_sync(&self, host: usize) -> (Vec<usize>, usize) {
        let others: Vec<usize> = (0..self.hosts.len())
            .filter(|i| *i != host && self.hosts[*i].node.role != Role::Witness)
            .collect();
        let k = self.cluster.synchronous_standbys.min(others.len());
        (others, k)
    }

    /// Restarts the agent's process. The database keeps running.
    pub(crate) fn restart_agent(&mut self, host: usize) {
        if self.hosts[host].agent.take().is_some() {
            self.hosts[host].inbox.clear();
            self.hosts[host].frozen = false;
            self.note_unfenceable(host);
            self.after(RESTART, Event::AgentStart { host });
        }
    }

    /// Stops the database and replaces its data.
    pub(crate) fn replace_data(&mut self, host: usize, with: Replacement) {
        let here = &self.hosts[host];
        // A volume can also be restored while the host is powered off.
        if here.node.role == Role::Witness || here.paused.is_some() || self.has_several_writers() {
            return;
        }
        self.kill_database(host);
        if let Some(agent) = &mut self.hosts[host].agent {
            agent.rebuilt_over = None;
        }
        let db = &mut self.hosts[host].db;
        match with {
            Replacement::OtherCluster => {
                // By its LSN, it is ahead of every other node.
                let history = db.history.clone();
                let end = Lsn(db.end.0 + 500 * WRITE_BYTES);
                let log = vec![Entry { end, timeline: history.timeline, write: 0 }];
                *db = Database {
                    has_data: true,
                    system: SYSTEM + 1,
                    history,
                    log,
                    end,
                    flushed: end,
                    starts: db.starts,
                    rebuilt: db.rebuilt,
                    is_standby: false,
                    ..Database::empty()
                };
            }
            Replacement::OlderBackup | Replacement::RunByHand | Replacement::OlderHost => {
                let keep = db.log.len() / 2;
                let (was, timeline) = (db.end, db.history.timeline);
                let end = db.log.get(keep.saturating_sub(1)).map_or(db.end, |e| e.end);
                db.cut_log(end);
                let same_line = db.log.last().is_some_and(|e| e.timeline == timeline);
                if with == Replacement::RunByHand && same_line {
                    // It may end before, at or after the end of what it replaces.
                    let most = (was.0 - end.0) / WRITE_BYTES + 10;
                    for _ in 0..=self.random.below(most) {
                        db.append(0);
                    }
                }
                let timeline = db.log.last().map_or(db.history.timeline, |e| e.timeline);
                while db.history.timeline > timeline {
                    match db.history.left.pop() {
                        Some((before, _)) => db.history.timeline = before,
                        None => db.history.timeline = timeline,
                    }
                }
                db.flushed = db.end;
                if with != Replacement::OlderHost {
                    self.note_within_the_mark(host, end);
                }
            }
        }
        self.hosts[host].durable_log = self.hosts[host].db.end;
        // A server that is being started opens data other than what the agent had checked.
        let starting = self.hosts[host].agent.as_ref().is_some_and(|a| a.task == Task::Starting);
        (self.hosts[host].rogue, self.hosts[host].unknown_log) = (starting, false);
        if with == Replacement::OlderHost {
            self.forget_votes(host);
            self.restart_machine(host);
        }
        let text = format!("the data was replaced; WAL ends at {}", self.hosts[host].db.position());
        let name = self.name(host);
        self.fact(name, 0, text);
    }

    /// A copy that is not older than the high-water mark cannot be detected (docs/respond/recovery.md).
    /// Writes acknowledged after it are exempt from the data-loss checks.
    fn note_within_the_mark(&mut self, host: usize, kept: Lsn) {
        let here = &self.hosts[host];
        let mark = &here.durable_record.data;
        let at = |lsn| Position { timeline: here.db.history.timeline, lsn };
        let differs = mark.print.is_some_and(|fingerprint| {
            fingerprint.at > at(kept) && fingerprint.at <= at(here.db.end)
        });
        if !differs && mark.high.is_none_or(|mark| mark <= at(here.db.end)) {
            self.oracle.excuse(&here.db);
        }
    }

    /// Sets an unsafe value, or restores the safe one.
    pub(crate) fn set_wrong(&mut self, host: usize, setting: Setting, wrong: bool) {
        let since = wrong.then_some(self.now);
        let settings = &mut self.hosts[host].db.wrong;
        let slot = match setting {
            Setting::SynchronousCommit => &mut settings.commit,
            Setting::SynchronousStandbyNames => &mut settings.names,
            Setting::Fsync => &mut settings.fsync,
        };
        *slot = if wrong { slot.or(since) } else { None };
        // A paused server applies the setting when it resumes.
        if self.hosts[host].paused.is_none() {
            self.confirm(host);
        }
    }

    /// Renames the data directory. A running server keeps using its open files.
    pub(crate) fn move_data_away(&mut self, host: usize) {
        let db = &mut self.hosts[host].db;
        if db.running {
            db.unlinked = true;
        } else {
            self.forget_data(host);
        }
    }

    /// Moves the same data to another volume: the database stops, and the agent restarts with the
    /// new configuration.
    pub(crate) fn move_volume(&mut self, host: usize) {
        self.kill_database(host);
        self.hosts[host].volume += 1;
        self.restart_agent(host);
    }

    /// Empties the data directory.
    pub(crate) fn forget_data(&mut self, host: usize) {
        let db = &mut self.hosts[host].db;
        let (starts, rebuilt, wrong) = (db.starts, db.rebuilt, db.wrong);
        *db = Database { starts, rebuilt, wrong, ..Database::empty() };
        self.hosts[host].durable_log = Lsn(0);
        self.hosts[host].rogue = false;
        self.note_all_gone();
    }

    /// Stops checking the guarantees if no copy of the data is left.
    pub(crate) fn note_all_gone(&mut self) {
        self.oracle.forgiven |= self.hosts.iter().all(|h| !h.db.has_data);
    }

    /// The operator cleans up: moves other clusters' data away, restores the settings, and lets
    /// guards start again.
    pub(crate) fn tidy(&mut self) {
        for host in 0..self.hosts.len() {
            self.hosts[host].can_guard = true;
            for setting in
                [Setting::SynchronousCommit, Setting::SynchronousStandbyNames, Setting::Fsync]
            {
                self.set_wrong(host, setting, false);
            }
            let db = &self.hosts[host].db;
            if db.has_data && db.system != SYSTEM && (!db.primary || db.is_manual) {
                self.kill_database(host);
                self.forget_data(host);
                self.adapter_begins(host);
            }
        }
    }

    /// Makes an idle adapter evaluate its goal again.
    fn adapter_begins(&mut self, host: usize) {
        let idle = self.hosts[host].agent.as_ref().is_some_and(|a| a.task == Task::Settled);
        if idle {
            self.next_step(host, Task::Begin, Span::millis(200));
        }
    }
}
