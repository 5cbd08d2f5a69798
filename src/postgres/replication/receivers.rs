//! Verifies the replication connections that use a member's name. PostgreSQL identifies a
//! synchronous standby by `application_name` alone, so the member's agent must verify each
//! connection, in a report requested after the connection was first seen. No I/O.
//!
//! A confirmed connection stays trusted if the member's agent falls silent. An unconfirmed one raises
//! a durability warning even after it has ended, unless the member follows this primary and k
//! verified standbys have the WAL that the primary had then. Two connections with one name are told
//! apart by their reply times, which come from their own clocks.

use std::collections::BTreeMap;

use quorate_adapter::{PeerReports, Receiver};
use quorate_model::{Lsn, Span, SyncSet, Timestamp};
use quorate_pgclient::sql::poll::Connection;

/// A connection that is not verified within this time is treated as foreign. The member's agent may
/// need this long: after a stall, it reports streaming only once a receiver has lasted a second.
pub(crate) const SPOKEN_MAX: Span = Span::secs(3);
/// The same limit while the member's agent reports `Receiver::Perhaps`. A starting server streams
/// before it accepts connections from its agent.
const STARTS_MAX: Span = Span::secs(60);
/// The minimum interval between requests for the peers' reports.
const ASK_INTERVAL: Span = Span::millis(250);

#[derive(Debug)]
struct Seen {
    connection: Connection,
    first: Timestamp,
    /// Since when the connection has been unverified; `None` if it is verified.
    unspoken: Option<Timestamp>,
    /// Once it has ended: the primary's position then, which bounds what it can have acknowledged.
    ended_at: Option<Lsn>,
}

/// The connections that may acknowledge commits, and whether each is verified.
#[derive(Debug, Default)]
pub(crate) struct Receivers {
    seen: BTreeMap<(i32, i64), Seen>,
    asked: Timestamp,
    /// The primary's flushed position, read after the connections that `see` is given.
    pub(crate) flushed: Lsn,
}

impl Receivers {
    /// Processes one poll of a primary whose commits wait for `sync`. Returns the connections that
    /// could acknowledge commits under a member's name and were not verified in time, including
    /// ones that have since closed.
    pub(crate) fn see(
        &mut self,
        now: Timestamp,
        sync: &SyncSet,
        found: &[Connection],
        peer_reports: &PeerReports,
    ) -> Vec<Connection> {
        if sync.k == 0 {
            self.seen.clear();
            return vec![];
        }
        let named =
            |c: &&Connection| sync.members.iter().any(|m| is_name(m.node.as_str(), &c.name));
        for connection in found.iter().filter(named) {
            let seen = self.seen.entry(connection.id).or_insert_with(|| Seen {
                connection: connection.clone(),
                first: now,
                unspoken: Some(now),
                ended_at: None,
            });
            seen.connection.confirms |= connection.confirms;
        }
        let is_verified =
            |c: &&Connection| self.seen.get(&c.id).is_some_and(|s| s.unspoken.is_none());
        let verified: Vec<Lsn> = found.iter().filter(is_verified).map(|c| c.flushed).collect();
        let is_replicated = |lsn: Lsn| verified.iter().filter(|at| **at >= lsn).count() >= sync.k;
        let mut strange = vec![];
        self.seen.retain(|id, seen| {
            let here = found.iter().any(|c| c.id == *id);
            if !named(&&seen.connection) {
                return false;
            }
            let ended_at = (!here).then(|| *seen.ended_at.get_or_insert(self.flushed));
            let word =
                peer_reports.iter().find(|(node, _)| is_name(node.as_str(), &seen.connection.name));
            match word {
                Some((_, word)) if word.receiver == Receiver::Here && word.asked >= seen.first => {
                    seen.unspoken = None;
                }
                // A receiver that dies within seconds (its disk is full, say) is never reported as
                // streaming. Whoever it was, it did no harm if enough verified standbys have all
                // that it can have acknowledged.
                Some((_, word)) if word.follows && ended_at.is_some_and(is_replicated) => {
                    seen.unspoken = None;
                }
                // A report of "not streaming" is no evidence about a connection that has closed.
                Some((_, word))
                    if word.receiver == Receiver::Not && here && word.asked >= seen.first =>
                {
                    seen.unspoken.get_or_insert(now);
                }
                // There is no usable report: it is missing, inconclusive or older than the
                // connection.
                _ => {}
            }
            let perhaps = here
                && word.is_some_and(|(_, word)| {
                    word.receiver == Receiver::Perhaps
                        && word.asked >= seen.first
                        && now.since(word.asked) < SPOKEN_MAX
                });
            let limit = if perhaps { STARTS_MAX } else { SPOKEN_MAX };
            let is_strange = seen.connection.confirms
                && seen.unspoken.is_some_and(|since| now.since(since) >= limit);
            if is_strange {
                strange.push(seen.connection.clone());
            }
            here || seen.connection.confirms && seen.unspoken.is_some() && !is_strange
        });
        strange
    }

    /// The members whose agents must be asked for a report now.
    pub(crate) fn whom_to_ask(
        &mut self,
        now: Timestamp,
        sync: &SyncSet,
    ) -> Vec<quorate_model::NodeId> {
        let unspoken = |name: &str| {
            self.seen.values().any(|s| s.unspoken.is_some() && is_name(name, &s.connection.name))
        };
        let due = now.since(self.asked) >= ASK_INTERVAL;
        let nodes = sync.members.iter().map(|m| m.node.clone()).filter(|n| unspoken(n.as_str()));
        let nodes: Vec<_> = nodes.filter(|_| due).collect();
        if !nodes.is_empty() {
            self.asked = now;
        }
        nodes
    }
}

/// Compares names case-insensitively, as PostgreSQL does (`syncrep.c`,
/// `SyncRepGetStandbyPriority`).
pub(crate) fn is_name(node: &str, name: &str) -> bool {
    node.eq_ignore_ascii_case(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_adapter::PeerReport;
    use quorate_model::{Member, NodeId};

    fn at(ms: u64) -> Timestamp {
        Timestamp(Span::millis(ms).0)
    }
    fn set(k: usize) -> SyncSet {
        SyncSet { members: ["a", "b"].iter().map(|n| Member::new(*n, "")).collect(), k }
    }
    fn connection(pid: i32, name: &str) -> Connection {
        Connection {
            id: (pid, 0),
            name: name.into(),
            place: "10.0.0.9".into(),
            confirms: true,
            flushed: Lsn(100),
        }
    }
    fn shows(asked: u64, receiver: Receiver) -> PeerReports {
        let (flushed, keeps, logical) = (Lsn(0), vec![], vec![]);
        let word = PeerReport {
            asked: at(asked),
            receiver,
            flushed,
            keeps,
            logical,
            physical: None,
            follows: false,
            database_missing: false,
            is_damaged: false,
            redis: Default::default(),
        };
        [(NodeId::new("a"), word)].into_iter().collect()
    }

    #[test]
    fn a_verified_connection_stays_verified_while_its_member_is_unreachable() {
        let mut receivers = Receivers::default();
        let own = [connection(1, "a")];
        assert!(receivers.see(at(0), &set(1), &own, &PeerReports::new()).is_empty());
        assert_eq!(receivers.whom_to_ask(at(300), &set(1)), [NodeId::new("a")]);
        assert!(receivers.whom_to_ask(at(400), &set(1)).is_empty(), "not at every poll");
        for word in [Receiver::Here, Receiver::Perhaps] {
            assert!(receivers.see(at(400), &set(1), &own, &shows(300, word)).is_empty());
        }
        let hangs = receivers.see(at(80_000), &set(1), &own, &shows(79_000, Receiver::Perhaps));
        assert!(hangs.is_empty(), "once verified");
        assert!(receivers.whom_to_ask(at(900), &set(1)).is_empty());
        let silent = receivers.see(at(90_000), &set(1), &own, &shows(300, Receiver::Here));
        assert!(silent.is_empty(), "a member whose hellos are dropped keeps streaming");
    }

    #[test]
    fn a_connection_of_a_starting_member_gets_a_limited_grace_period() {
        let mut receivers = Receivers::default();
        let own = [connection(1, "a")];
        for ms in [0, 5_000, 59_000] {
            let found = receivers.see(at(ms), &set(1), &own, &shows(ms, Receiver::Perhaps));
            assert!(found.is_empty(), "{ms}");
        }
        let found = receivers.see(at(61_000), &set(1), &own, &shows(60_500, Receiver::Perhaps));
        assert_eq!(found, own, "it streams, and its database never lets its agent in");
    }

    #[test]
    fn an_unverified_connection_is_foreign_even_if_it_has_closed_since() {
        for word in [PeerReports::new(), shows(500, Receiver::Here), shows(1_200, Receiver::Not)] {
            let mut receivers = Receivers::default();
            let found = [connection(1, "A"), connection(2, "tool")];
            assert!(receivers.see(at(1_000), &set(1), &found, &word).is_empty());
            assert!(receivers.see(at(1_300), &set(1), &found, &word).is_empty());
            let strange = receivers.see(at(4_500), &set(1), &found, &word);
            assert_eq!(strange, [connection(1, "A")], "{word:?}");
            let mut receivers = Receivers::default();
            receivers.see(at(1_000), &set(1), &found, &word);
            receivers.see(at(1_300), &set(1), &[], &word);
            assert_eq!(receivers.see(at(4_500), &set(1), &[], &word), [connection(1, "A")]);
            assert!(receivers.see(at(9_000), &set(1), &[], &word).is_empty(), "reported once");
        }
    }

    #[test]
    fn an_old_verification_is_ignored_and_a_withdrawn_one_ends() {
        let mut receivers = Receivers::default();
        let own = [connection(1, "a")];
        receivers.see(at(0), &set(1), &own, &shows(0, Receiver::Here));
        assert!(receivers.see(at(9_000), &set(1), &own, &shows(0, Receiver::Here)).is_empty());
        // The connection closed, and the next one with that name is foreign.
        let other = [connection(2, "a")];
        receivers.see(at(9_100), &set(1), &other, &shows(9_050, Receiver::Here));
        let strange = receivers.see(at(12_200), &set(1), &other, &shows(9_050, Receiver::Here));
        assert_eq!(strange, other);
        let mut receivers = Receivers::default();
        receivers.see(at(0), &set(1), &own, &shows(0, Receiver::Here));
        receivers.see(at(100), &set(1), &own, &shows(100, Receiver::Not));
        assert_eq!(receivers.see(at(3_100), &set(1), &own, &shows(100, Receiver::Not)), own);
    }

    #[test]
    fn a_short_lived_connection_is_harmless_once_verified_standbys_have_its_wal() {
        for (follows, flushed, harmless) in
            [(true, 200, true), (true, 199, false), (false, 200, false)]
        {
            let mut words = shows(1_000, Receiver::Not);
            let a = words.get_mut(&"a".into()).unwrap();
            a.follows = follows;
            let b = PeerReport { receiver: Receiver::Here, ..a.clone() };
            words.insert("b".into(), b);
            let b = Connection { flushed: Lsn(flushed), ..connection(2, "b") };
            let mut receivers = Receivers::default();
            receivers.see(at(1_000), &set(1), &[connection(1, "a"), b.clone()], &words);
            receivers.flushed = Lsn(200);
            let unknown = receivers.see(at(4_500), &set(1), &[b], &words);
            assert_eq!(unknown.is_empty(), harmless, "{follows} {flushed}");
        }
    }

    #[test]
    fn connections_that_cannot_acknowledge_commits_are_ignored() {
        let mut receivers = Receivers::default();
        let behind = [Connection { confirms: false, ..connection(1, "a") }];
        receivers.see(at(0), &set(1), &behind, &PeerReports::new());
        assert!(receivers.see(at(9_000), &set(1), &behind, &PeerReports::new()).is_empty());
        receivers.see(at(0), &set(0), &[connection(1, "a")], &PeerReports::new());
        let nobody_waits =
            receivers.see(at(9_000), &set(0), &[connection(1, "a")], &PeerReports::new());
        assert!(nobody_waits.is_empty());
    }
}
