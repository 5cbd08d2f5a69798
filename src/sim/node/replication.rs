//! Writes, flushes, and WAL streaming to the standbys.

use quorate_model::{Lsn, Position, Span};

use super::database::{Chunk, Receiver, Sender, Waiting};
use crate::invariants::checks::Reported;
use crate::net::Carries;
use crate::world::{Event, World};

/// A replication connection that is silent for this long is closed.
const STREAM_SILENCE_MAX: Span = Span::secs(4);
/// A standby tries to connect again after this.
const RECONNECT: Span = Span::millis(500);
/// Time that clients take to reconnect after a promotion.
const CONNECTS_WITHIN: Span = Span::millis(20);
/// An upstream sends a keepalive once per this many health checks.
const CHECKS_PER_KEEPALIVE: u64 = 3;

impl World {
    pub(crate) fn write_arrives(&mut self, to: usize, write: u64) {
        let db = &self.hosts[to].db;
        if db.running && db.is_unresponsive() {
            return;
        }
        let unwritable = self.hosts[to].disk.full || self.hosts[to].disk.broken;
        if !db.running || !db.primary || db.stopping || unwritable {
            self.tell_client(to, write, false);
            return;
        }
        let db = &mut self.hosts[to].db;
        let end = db.append(write);
        db.waiting.push_back(Waiting { end, write });
        let timeline = db.history.timeline;
        let name = self.name(to);
        // A timeline opened by a manual promotion belongs to no epoch, whatever its number.
        if !self.hosts[to].db.is_manual {
            self.oracle.wrote(self.now, name.as_str(), timeline);
        }
        self.flush(to);
    }

    /// Schedules a flush of the WAL written so far.
    pub(crate) fn flush(&mut self, host: usize) {
        let (typical, starts, end) =
            (self.hosts[host].disk.flush, self.hosts[host].db.starts, self.hosts[host].db.end);
        let took = self.random.delay(typical);
        self.after(took, Event::Flushed { host, starts, end });
    }

    pub(crate) fn flushed(&mut self, host: usize, starts: u64, end: Lsn) {
        let here = &mut self.hosts[host];
        if !here.db.running || here.db.starts != starts || here.db.is_unresponsive() {
            return;
        }
        if here.disk.full || here.disk.broken {
            // PANIC: could not write to file, could not fsync file.
            let what =
                if here.disk.full { "no space left on device" } else { "input/output error" };
            let name = self.name(host);
            self.fact(name, 0, format!("the database panics: {what}"));
            self.kill_database(host);
            return;
        }
        let end = end.min(here.db.end);
        here.db.flushed = here.db.flushed.max(end);
        here.keep_flushed();
        if let Some(receiver) = here.db.receiver.filter(|r| r.streaming) {
            let flushed = here.db.flushed;
            if let Some(at) =
                self.net.stream(self.now, &mut self.random, host, receiver.from, Carries::Log)
            {
                let ack = Event::LogAck {
                    to: receiver.from,
                    from: host,
                    connection: receiver.connection,
                    flushed,
                };
                self.queue.push(at, ack);
            }
        }
        self.send_log(host);
        self.confirm(host);
    }

    /// Sends flushed WAL that the standbys have not been sent yet.
    pub(crate) fn send_log(&mut self, host: usize) {
        let flushed = self.hosts[host].db.flushed;
        let standbys: Vec<(usize, Sender)> =
            self.hosts[host].db.senders.iter().map(|(i, s)| (*i, *s)).collect();
        for (standby, sender) in standbys {
            if sender.sent < flushed {
                self.send_chunk(host, standby, sender);
            }
        }
    }

    fn send_chunk(&mut self, host: usize, standby: usize, sender: Sender) {
        let db = &mut self.hosts[host].db;
        let news = sender.told != db.history.timeline;
        let chunk = Chunk {
            start: sender.sent,
            entries: db.since(sender.sent),
            history: news.then(|| db.history.clone()),
        };
        let flushed = db.flushed;
        if let Some(s) = db.senders.get_mut(&standby) {
            s.sent = flushed.max(s.sent);
            s.told = db.history.timeline;
        }
        if let Some(at) = self.net.stream(self.now, &mut self.random, host, standby, Carries::Log) {
            self.queue.push(
                at,
                Event::Log { to: standby, connection: sender.connection, chunk: Box::new(chunk) },
            );
        }
    }

    pub(crate) fn log_arrives(&mut self, to: usize, connection: u64, chunk: &Chunk) {
        let now = self.now;
        let db = &mut self.hosts[to].db;
        let works = db.running && !db.is_unresponsive();
        let Some(receiver) = db.receiver.as_mut().filter(|r| r.connection == connection && works)
        else {
            return;
        };
        receiver.last_seen = now;
        let first = !receiver.streaming;
        receiver.streaming = true;
        let from = receiver.from;
        if !db.receive(chunk) {
            // Earlier WAL is still in flight or was lost: reconnect from the current position.
            self.disconnect(to);
            self.follow(to, from);
            return;
        }
        if first && let Some(agent) = &mut self.hosts[to].agent {
            agent.report_due = true;
        }
        self.flush(to);
    }

    pub(crate) fn log_confirmed(&mut self, to: usize, from: usize, connection: u64, flushed: Lsn) {
        let now = self.now;
        let db = &mut self.hosts[to].db;
        if !db.running || db.is_unresponsive() {
            return;
        }
        let Some(sender) = db.senders.get_mut(&from).filter(|s| s.connection == connection) else {
            return;
        };
        sender.flushed = sender.flushed.max(flushed);
        sender.last_seen = now;
        self.confirm(to);
    }

    /// Acknowledges the commits whose wait is over. The oracle checks them at this point.
    pub(crate) fn confirm(&mut self, host: usize) {
        let db = &mut self.hosts[host].db;
        if !db.running || !db.primary || db.is_unresponsive() || db.waiting.is_empty() {
            return;
        }
        let done = db.confirmed();
        let message = self.ack_durability(host);
        for commit in done {
            self.acknowledge(host, commit, message);
            self.tell_client(host, commit.write, true);
        }
    }

    /// The durability that a client can expect from an acknowledgement by this host.
    fn ack_durability(&self, host: usize) -> Reported {
        let db = &self.hosts[host].db;
        let ordered = db.sync.1 > 0 || db.wrong.names.is_some();
        let waited = ordered && !db.asynchronous;
        Reported {
            waited,
            named: ordered && db.asynchronous || waited && self.is_durability_warning_pending(host),
        }
    }

    /// After a promotion, clients whose commits were never answered reconnect and retry.
    pub(crate) fn clients_ask_again(&mut self, host: usize) {
        let starts = self.hosts[host].db.starts;
        let open: Vec<Waiting> =
            self.hosts.iter_mut().flat_map(|h| std::mem::take(&mut h.db.unanswered)).collect();
        for commit in open {
            self.after(CONNECTS_WITHIN, Event::Again { to: host, starts, commit });
        }
    }

    /// A retry that finds its write (`ON CONFLICT DO NOTHING`, `pg_xact_status`) is acknowledged
    /// without waiting for a standby, because recovery has committed it.
    pub(crate) fn asked_again(&mut self, to: usize, starts: u64, commit: Waiting) {
        let db = &self.hosts[to].db;
        let answers = db.running
            && db.primary
            && !db.is_unresponsive()
            && !db.stopping
            && db.starts == starts;
        if answers && db.has(commit.end, commit.write) {
            self.acknowledge(to, commit, self.ack_durability(to));
        }
    }

    /// Streams from `from`, and reconnects whenever the connection ends.
    pub(crate) fn follow(&mut self, host: usize, from: usize) {
        let connection = self.connections + 1;
        self.connections = connection;
        let db = &mut self.hosts[host].db;
        if db.receiver.is_some_and(|r| r.from == from && r.streaming) {
            return;
        }
        let receiver =
            Receiver { from, connection, tries: connection, streaming: false, last_seen: self.now };
        db.receiver = Some(receiver);
        let starts = db.starts;
        self.after(Span::millis(2), Event::Connect { host, starts, tries: connection });
    }

    /// The standby's stream has ended; it reconnects after `after`.
    pub(crate) fn stream_ended(&mut self, host: usize, after: Span) {
        let db = &mut self.hosts[host].db;
        let Some(receiver) = &mut db.receiver else { return };
        let tries = self.connections + 1;
        self.connections = tries;
        (receiver.streaming, receiver.tries) = (false, tries);
        let starts = db.starts;
        self.after(after, Event::Connect { host, starts, tries });
    }

    pub(crate) fn disconnect(&mut self, host: usize) {
        if let Some(receiver) = self.hosts[host].db.receiver.take()
            && self.net.passes(host, receiver.from)
        {
            let senders = &mut self.hosts[receiver.from].db.senders;
            if senders.get(&host).is_some_and(|s| s.connection == receiver.connection) {
                senders.remove(&host);
            }
        }
    }

    pub(crate) fn connect(&mut self, host: usize, starts: u64, tries: u64) {
        let db = &mut self.hosts[host].db;
        if !db.running || db.primary || db.starts != starts {
            return;
        }
        let waits = db.receiver.filter(|r| !r.streaming && r.tries == tries);
        let Some(receiver) = waits else { return };
        if db.is_unresponsive() {
            self.after(RECONNECT, Event::Connect { host, starts, tries });
            return;
        }
        let connection = self.connections + 1;
        self.connections = connection;
        db.receiver = Some(Receiver { connection, ..receiver });
        let position = db.position();
        if let Some(at) =
            self.net.stream(self.now, &mut self.random, host, receiver.from, Carries::Log)
        {
            self.queue.push(
                at,
                Event::Connected { to: receiver.from, from: host, connection, at: position },
            );
        }
        self.after(RECONNECT, Event::Connect { host, starts, tries });
    }

    pub(crate) fn connected(&mut self, to: usize, from: usize, connection: u64, at: Position) {
        let now = self.now;
        let same = self.hosts[to].db.system == self.hosts[from].db.system;
        let db = &mut self.hosts[to].db;
        // Streaming is impossible if the standby's WAL is from another system, has diverged, or is
        // ahead.
        let fits = same && db.history.continues(at) && at.lsn <= db.flushed;
        if !db.running || db.is_unresponsive() || !same {
            return;
        }
        if !fits {
            // The connection is accepted anyway, and the standby reports its LSN.
            db.ahead.insert(from, at.lsn);
            self.confirm(to);
            return;
        }
        let sender = Sender { sent: at.lsn, flushed: Lsn(0), last_seen: now, connection, told: 0 };
        db.senders.insert(from, sender);
        if let Some(agent) = &mut self.hosts[to].agent {
            agent.report_due = true;
        }
        self.send_chunk(to, from, sender);
    }

    /// Runs at every health check: sends keepalives and closes connections that have timed out.
    pub(crate) fn keep_alive(&mut self, host: usize) {
        let now = self.now;
        let Some(agent) = &mut self.hosts[host].agent else { return };
        agent.health_checks += 1;
        let reports = agent.health_checks.is_multiple_of(CHECKS_PER_KEEPALIVE);
        let db = &mut self.hosts[host].db;
        if !db.running || db.is_unresponsive() {
            return;
        }
        db.senders.retain(|_, s| now.since(s.last_seen) < STREAM_SILENCE_MAX);
        let silent = |r: &Receiver| r.streaming && now.since(r.last_seen) >= STREAM_SILENCE_MAX;
        if db.receiver.as_ref().is_some_and(silent) {
            self.stream_ended(host, Span::millis(5));
        }
        if reports {
            let standbys: Vec<(usize, Sender)> =
                self.hosts[host].db.senders.iter().map(|(i, s)| (*i, *s)).collect();
            for (standby, sender) in standbys {
                self.send_chunk(host, standby, sender);
            }
        }
    }
}
