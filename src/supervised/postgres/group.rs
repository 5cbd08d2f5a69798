//! Works out from the servers' own answers which is the primary, and which replicates from it. No I/O.

use std::collections::BTreeMap;

use quorate_model::observation::{ResourceState, STREAMING, StandbyFacts};
use quorate_model::queried::{Gap, QueriedServers};
use quorate_model::state::Verdict;
use quorate_model::supervised::{Observation, Server};
use quorate_model::vitals::Vital;
use quorate_model::{Lsn, NodeId, Position, Span, Timestamp};
use quorate_pgclient::remote::{Polled, Stream};

use super::connect::{Cause, Failure};

/// An older answer does not describe the present. A distant server gets the time of some round trips more.
const ANSWER_AGE_MAX: Span = Span::secs(3);
const ROUND_TRIPS: u64 = 12;
const DISTANT_AGE_MAX: Span = Span::secs(10);
/// A server is degraded for this long after it has recovered from a crash.
const CRASH_SHOWN_FOR: Span = Span::secs(10);
/// The two ends of one replication connection differ in age by less than this.
const SAME_AGE: Span = Span::secs(10);
/// How long a standby without a URL is missed after it has disconnected.
const MISSED_FOR: Span = Span::secs(3_600);

/// The last poll of one address.
#[derive(Clone, Debug)]
pub(super) struct Sighting {
    pub(super) node: NodeId,
    pub(super) address: String,
    pub(super) asked: Timestamp,
    pub(super) answered: Timestamp,
    /// The first of the answers in a row in which this postmaster was a primary.
    pub(super) writable_since: Option<Timestamp>,
    pub(super) result: Result<Polled, Failure>,
}

impl Sighting {
    /// Continues the record of the poll before it.
    pub(super) fn after(self, last: Option<&Self>) -> Self {
        let is_primary = |polled: &Polled| polled.queried.facts.state == ResourceState::Primary;
        let same = last.filter(|last| last.identity() == self.identity());
        let since = same.and_then(|last| last.writable_since).unwrap_or(self.answered);
        Self { writable_since: self.result.as_ref().is_ok_and(is_primary).then_some(since), ..self }
    }

    /// What it is worth at `now`.
    pub(super) fn at(self, now: Timestamp) -> Self {
        let Ok(polled) = &self.result else { return self };
        let limit = ANSWER_AGE_MAX + Span(polled.round_trip.0 * ROUND_TRIPS);
        if now.since(self.answered) <= limit.min(DISTANT_AGE_MAX) {
            return self;
        }
        let result = Err(format!("no response for {ANSWER_AGE_MAX}").into());
        Self { result, writable_since: None, ..self }
    }

    pub(super) fn fails_with(&self, cause: Cause) -> bool {
        self.result.as_ref().is_err_and(|failure| failure.cause == cause)
    }

    fn identity(&self) -> Option<(i64, i64)> {
        let polled = self.result.as_ref().ok()?;
        Some((polled.system, polled.started?))
    }
}

type Answer<'a> = (&'a Sighting, &'a Polled);

/// What is remembered between polls.
#[derive(Default)]
pub(super) struct Group {
    /// It stays the primary beside a second writer.
    primary: Option<NodeId>,
    /// The standbys without a URL, and when each was last connected.
    unlisted: BTreeMap<NodeId, (Server, Timestamp)>,
    /// The name under which each server with a URL last streamed.
    stream_names: BTreeMap<NodeId, String>,
    /// When each server's postmaster and checkpointer started, and when only the latter was last seen to change.
    starts: BTreeMap<NodeId, ((i64, i64), Option<Timestamp>)>,
}

fn subscribes(own: &Polled) -> bool {
    let vitals = own.queried.vitals.iter();
    vitals.flat_map(|(_, vitals)| vitals.each(Vital::SubscriptionDown)).next().is_some()
}

fn position(own: &Polled) -> Option<Position> {
    (!own.queried.facts.no_offset).then_some(own.queried.facts.position)
}

/// The writable servers, the likeliest primary first. Polls are not simultaneous, so a server counts only
/// if it was still writable after the others had become so. Otherwise a switchover would show two.
fn writers<'a>(answers: &[Answer<'a>]) -> Vec<Answer<'a>> {
    let mut all = answers.to_vec();
    all.retain(|(seen, _)| seen.writable_since.is_some());
    let newest = all.iter().filter_map(|(seen, _)| seen.writable_since).max();
    all.retain(|(seen, _)| seen.writable_since == newest || Some(seen.asked) >= newest);
    all.sort_by_key(|(_, own)| {
        std::cmp::Reverse((own.senders.len(), own.queried.facts.position.timeline))
    });
    all
}

/// Takes the primary's row for a standby. The primary does not show its standbys' ports.
fn take_row(rows: &mut Vec<(Stream, StandbyFacts)>, own: &Stream) -> Option<StandbyFacts> {
    let apart = |row: &Stream| row.age.0.abs_diff(own.age.0);
    let (index, _) = (rows.iter().map(|(row, _)| row).enumerate())
        .filter(|(_, row)| row.is_named(&own.name) && apart(row) < SAME_AGE.0)
        .min_by_key(|(_, row)| (row.ip != own.ip, apart(row)))?;
    Some(rows.remove(index).1)
}

/// Whether a standby that claims to stream can only be doing so from this primary. A receiver that hangs
/// keeps its claim after the primary has dropped it.
fn must_list((seen, primary): Answer<'_>, standby: &Polled) -> bool {
    let upstream = standby.queried.facts.receiving_from.as_ref().map(NodeId::as_str);
    standby.receiver.as_ref().is_some_and(|stream| stream.age > ANSWER_AGE_MAX)
        && !primary.queried.is_partial
        && (primary.senders.is_empty() || upstream == Some(&seen.address))
}

fn server(node: &NodeId, address: &str, role: &str, state: &str) -> Server {
    Server {
        node: node.clone(),
        id: address.into(),
        address: address.into(),
        role: role.into(),
        state: state.into(),
        verdict: Verdict::Healthy,
        ..Server::default()
    }
}

fn marked(mut server: Server, verdict: Verdict, why: &str) -> Server {
    server.mark(verdict, why);
    server
}

fn standby((seen, own): Answer<'_>, end: Option<Position>, row: Option<StandbyFacts>) -> Server {
    let facts = &own.queried.facts;
    let held = facts.serving.as_ref().and_then(|serving| serving.held.as_ref());
    let end = end.filter(|end| position(own).is_some_and(|own| own.timeline == end.timeline));
    let shown = |state| Server {
        lag: end.map(|end| end.lsn.bytes_since(facts.position.lsn)),
        sync: row.map(|row| row.sync_state).unwrap_or_default(),
        ..server(&seen.node, &seen.address, "standby", state)
    };
    match held {
        _ if matches!(own.queried.gap, Some(Gap::Privilege(_))) => {
            marked(shown("unknown"), Verdict::Unknown, "the role lacks pg_monitor")
        }
        _ if own.queried.is_partial => {
            marked(shown("unknown"), Verdict::Unknown, "its replication cannot be read")
        }
        Some(held) if held.is_paused => {
            marked(shown("paused"), Verdict::Degraded, "replay is paused")
        }
        Some(_) => marked(shown("blocked"), Verdict::Degraded, "sessions block its replay"),
        None if own.receiver.is_none() => {
            marked(shown(Server::WAITING), Verdict::Degraded, &facts.trouble)
        }
        None => shown(STREAMING),
    }
}

impl Group {
    pub(super) fn observe(
        &mut self,
        sightings: &[Sighting],
        now: Timestamp,
    ) -> (Observation, QueriedServers) {
        let distinct = distinct(sightings);
        let mut answers = Vec::from_iter(
            distinct.iter().filter_map(|seen| Some((*seen, seen.result.as_ref().ok()?))),
        );
        let votes = answers.len();
        let size = |system| answers.iter().filter(|(_, own)| own.system == system).count();
        let largest =
            answers.iter().rev().max_by_key(|(_, own)| (size(own.system), !subscribes(own)));
        let system = largest.map(|(_, own)| own.system);
        let shown = answers.iter().filter(|(_, own)| Some(own.system) == system || subscribes(own));
        let mut queried = QueriedServers::from_iter(
            shown.map(|(seen, own)| (seen.node.clone(), own.queried.clone())),
        );
        answers.retain(|(_, own)| Some(own.system) == system);
        let mut writers = writers(&answers);
        writers.sort_by_key(|(seen, _)| Some(&seen.node) != self.primary.as_ref());
        let primary = writers.first().copied();
        self.primary = primary.map(|(seen, _)| seen.node.clone());
        let end = primary.and_then(|(_, own)| position(own));
        let mut rows = primary.map_or(vec![], |(_, own)| own.senders.clone());
        let mut lags = BTreeMap::new();
        let mut servers = vec![];
        for seen in &distinct {
            let shown = |role, state| server(&seen.node, &seen.address, role, state);
            let rank = writers.iter().position(|(writer, _)| writer.node == seen.node);
            let server = match (&seen.result, rank) {
                (Err(Failure { cause: Cause::Down, why }), _) => {
                    marked(shown("unknown", "down"), Verdict::Failed, why)
                }
                (Err(Failure { cause: Cause::Full, why }), _) => {
                    marked(shown("unknown", Server::FULL), Verdict::Suspect, why)
                }
                (Err(failure), _) => {
                    marked(shown("unknown", "no answer"), Verdict::Suspect, &failure.why)
                }
                (Ok(own), _) if Some(own.system) != system && subscribes(own) => {
                    shown("subscriber", "running")
                }
                (Ok(own), _) if Some(own.system) != system => {
                    let why = "it has another system identifier, so it is not of this group";
                    marked(shown("unrelated", "unrelated"), Verdict::Degraded, why)
                }
                (_, Some(0)) => shown("primary", "running"),
                (_, Some(_)) => {
                    let own = queried.entry(seen.node.clone()).or_default();
                    own.writes_beside = primary.map(|(first, _)| first.node.clone());
                    marked(shown("primary", "running"), Verdict::Degraded, "it is a second primary")
                }
                _ if seen.writable_since.is_some() => {
                    let why = "it was writable just before another server was";
                    marked(shown("unknown", "unknown"), Verdict::Suspect, why)
                }
                (Ok(own), _) => {
                    let names =
                        own.receiver.iter().map(|own| (seen.node.clone(), own.name.clone()));
                    self.stream_names.extend(names);
                    let row = own.receiver.as_ref().and_then(|stream| take_row(&mut rows, stream));
                    let lag =
                        row.as_ref().and_then(|row| row.replay_lag).filter(|_| !own.is_delayed);
                    lags.extend(lag.map(|lag| (seen.node.clone(), lag)));
                    if row.is_none() && primary.is_some_and(|primary| must_list(primary, own)) {
                        let why = "the primary sends it no WAL";
                        marked(shown("standby", Server::WAITING), Verdict::Degraded, why)
                    } else {
                        let upstream = own.queried.facts.receiving_from.as_ref();
                        let is_upstream = |(other, _): &Answer<'_>| {
                            upstream.is_some_and(|at| at.as_str() == other.address)
                        };
                        let is_cascading = primary.is_none() && answers.iter().any(is_upstream);
                        Server { is_cascading, ..standby((seen, own), end, row) }
                    }
                }
            };
            let mut server =
                Server { position: seen.result.as_ref().ok().and_then(position), ..server };
            if self.has_just_crashed(seen, now) {
                server.mark(Verdict::Degraded, "it has just recovered from a crash");
            }
            servers.push(server);
        }
        let sees_standbys = primary.is_some_and(|(_, own)| !own.queried.is_partial);
        let unlisted =
            self.unlisted(&distinct, rows, end.filter(|_| sees_standbys), &mut lags, now);
        if let Some(own) = primary.and_then(|(seen, _)| queried.get_mut(&seen.node)) {
            own.replay_lags = lags;
        }
        let observation = Observation {
            name: sightings.first().map(|seen| seen.node.to_string()).unwrap_or_default(),
            epoch: end.map_or(0, |end| end.timeline.into()),
            leader: primary.map(|(seen, _)| seen.node.clone()),
            servers: servers.into_iter().chain(unlisted).collect(),
            votes,
            voters: distinct.len(),
            quorum: 1,
            forecast: "unknown; quorate only observes these servers".into(),
            facts: primary.or(answers.first().copied()).map_or(vec![], |(_, own)| described(own)),
            ..Observation::default()
        };
        (observation, queried)
    }

    /// After a backend's crash, the postmaster starts its other processes anew.
    fn has_just_crashed(&mut self, seen: &Sighting, now: Timestamp) -> bool {
        let Some(new) = seen.result.as_ref().ok().and_then(|own| own.started.zip(own.recovered))
        else {
            return false;
        };
        let (old, crashed) = self.starts.entry(seen.node.clone()).or_insert((new, None));
        if old.0 == new.0 && old.1 != new.1 {
            *crashed = Some(now);
        }
        *old = new;
        crashed.is_some_and(|at| now.since(at) < CRASH_SHOWN_FOR)
    }

    /// The standbys without a URL, from the rows that no server has claimed. `end` is the primary's position,
    /// if its standbys are known.
    fn unlisted(
        &mut self,
        listed: &[&Sighting],
        mut rows: Vec<(Stream, StandbyFacts)>,
        end: Option<Position>,
        lags: &mut BTreeMap<NodeId, Span>,
        now: Timestamp,
    ) -> Vec<Server> {
        // A row may belong to a server that has a URL, and has not told of its connection.
        let mut is_certain = true;
        for seen in listed.iter().filter(|seen| seen.writable_since.is_none()) {
            if seen.result.as_ref().is_ok_and(|own| own.receiver.is_some()) {
                continue;
            }
            is_certain = false;
            let name = self.stream_names.get(&seen.node);
            let row = rows.iter().position(|(row, _)| name.is_some_and(|name| row.is_named(name)));
            if let Some(index) = row.filter(|_| !seen.fails_with(Cause::Down)) {
                rows.remove(index);
            }
        }
        let mut servers: Vec<Server> = vec![];
        for ((stream, row), end) in rows.into_iter().filter_map(|row| Some((row, end?))) {
            let is_taken = |name: &NodeId| {
                listed
                    .iter()
                    .map(|seen| &seen.node)
                    .chain(servers.iter().map(|own| &own.node))
                    .any(|own| own == name)
            };
            // The defaults of PostgreSQL and of Debian tell no two standbys apart.
            let is_default =
                matches!(&*stream.name, "" | "walreceiver") || stream.name.contains('/');
            let name = if is_default { &stream.ip } else { &stream.name };
            let numbered = (2..).map(|number| format!("{name}-{number}"));
            let names = std::iter::once(name.clone()).chain(numbered).map(NodeId::new);
            let node = { names }.find(|name| !is_taken(name)).unwrap_or_default();
            // A program such as pg_receivewal replays nothing.
            let (role, lsn) = if row.replayed == Lsn(0) {
                ("receiver", row.sent)
            } else {
                ("standby", row.replayed)
            };
            let shown = server(&node, &stream.ip, role, &row.state);
            lags.extend(
                row.replay_lag.filter(|_| role == "standby").map(|lag| (node.clone(), lag)),
            );
            if is_certain && stream.age >= SAME_AGE || self.unlisted.contains_key(&node) {
                self.unlisted.insert(node, (shown.clone(), now));
            }
            let position = Some(Position { lsn, ..end });
            let lag = Some(end.lsn.bytes_since(lsn));
            servers.push(Server { position, lag, sync: row.sync_state, ..shown });
        }
        self.unlisted.retain(|_, (_, at)| now.since(*at) < MISSED_FOR);
        let (state, verdict, why) = match end {
            Some(_) => ("gone", Verdict::Suspect, "it is no longer connected to the primary"),
            None => ("unknown", Verdict::Unknown, "it has no URL, and no primary shows it"),
        };
        for (last, _) in self.unlisted.values() {
            if servers.iter().all(|own| own.node != last.node) {
                servers.push(marked(Server { state: state.into(), ..last.clone() }, verdict, why));
            }
        }
        servers
    }
}

/// One server may have been reached at several addresses.
fn distinct(sightings: &[Sighting]) -> Vec<&Sighting> {
    let mut distinct: Vec<&Sighting> = vec![];
    for seen in sightings {
        let identity = seen.identity();
        if identity.is_none() || distinct.iter().all(|one| one.identity() != identity) {
            distinct.push(seen);
        }
    }
    distinct
}

fn described(own: &Polled) -> Vec<(String, String)> {
    let facts = &own.queried.facts;
    let all = [
        ("version", format!("PostgreSQL {}, system {}", facts.version, own.system)),
        ("commits wait for", facts.sync_setting.clone()),
    ];
    let known = all.into_iter().filter(|(_, value)| !value.is_empty());
    known.map(|(name, value)| (name.into(), value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(0) + Span::secs(seconds)
    }

    fn stream(name: &str, age: u64) -> Stream {
        Stream { name: name.into(), ip: "10.0.0.9".into(), age: Span::secs(age) }
    }

    fn seen(name: &str, second: u64, change: impl FnOnce(&mut Polled)) -> Sighting {
        let mut polled = Polled { started: Some(name.as_bytes()[0].into()), ..Polled::default() };
        polled.queried.facts.state = ResourceState::Primary;
        change(&mut polled);
        let (node, address) = (NodeId::new(name), name.into());
        let (asked, answered) = (at(second), at(second) + Span::millis(5));
        Sighting { node, address, asked, answered, writable_since: None, result: Ok(polled) }
            .after(None)
    }

    fn primary(standbys: &[(&str, u64, &str)]) -> Sighting {
        let row = |(name, age, sync): &(&str, u64, &str)| {
            let row = StandbyFacts {
                node: NodeId::new(*name),
                state: STREAMING.into(),
                sync_state: (*sync).into(),
                sent: Lsn(1),
                flushed: Lsn(1),
                replayed: Lsn(1),
                lag_bytes: 0,
                lag: None,
                replay_lag: None,
            };
            (stream(name, *age), row)
        };
        seen("a", 0, |own| own.senders = standbys.iter().map(row).collect())
    }

    fn shown(group: &mut Group, sightings: &[Sighting], second: u64) -> Vec<String> {
        let line = |own: &Server| format!("{} {} {} {}", own.node, own.role, own.state, own.sync);
        let (observation, _) = group.observe(sightings, at(second));
        observation.servers.iter().map(|own| line(own).trim_end().into()).collect()
    }

    #[test]
    fn two_writers_count_only_if_they_overlap_and_are_two_servers_of_one_system() {
        let old = seen("a", 0, |_| {});
        let again = seen("a", 2, |_| {}).after(Some(&old));
        for (first, second, servers, is_split) in [
            (&old, seen("b", 1, |_| {}), 2, false),
            (&again, seen("b", 1, |_| {}), 2, true),
            (&again, seen("b", 1, |own| own.system = 7), 2, false),
            (&again, seen("also-a", 1, |_| {}), 1, false),
        ] {
            let (observation, queried) = Group::default().observe(&[first.clone(), second], at(2));
            assert_eq!(observation.servers.len(), servers);
            assert_eq!(queried.values().any(|own| own.writes_beside.is_some()), is_split);
        }
    }

    #[test]
    fn a_new_checkpointer_is_a_crash_unless_the_postmaster_is_new_too() {
        let mut group = Group::default();
        let verdicts =
            [(0, 1, 1), (1, 1, 2), (20, 1, 2), (21, 3, 3)].map(|(second, started, recovered)| {
                let sighting = seen("a", second, |own| {
                    own.started = Some(started);
                    own.recovered = Some(recovered);
                });
                group.observe(&[sighting], at(second)).0.servers[0].verdict
            });
        assert_eq!(
            verdicts,
            [Verdict::Healthy, Verdict::Degraded, Verdict::Healthy, Verdict::Healthy]
        );
    }

    #[test]
    fn a_subscriber_is_no_stranger_and_not_the_primary() {
        let subscriber = seen("b", 0, |own| {
            let mut vitals = quorate_model::vitals::Vitals::default();
            vitals.set_each(Vital::SubscriptionDown, [("s".into(), 0)]);
            own.system = 7;
            own.queried.vitals = Some((Default::default(), vitals));
        });
        let lines = shown(&mut Group::default(), &[subscriber, primary(&[])], 0);
        assert_eq!(lines, ["b subscriber running", "a primary running"]);
    }

    #[test]
    fn a_standby_without_a_url_is_shown_once_and_missed_for_an_hour() {
        let own = seen("b", 0, |own| {
            own.queried.facts.state = ResourceState::Standby;
            own.receiver = Some(stream("walreceiver", 61));
        });
        let rows = [("walreceiver", 900, "async"), ("walreceiver", 60, "sync")];
        let group = &mut Group::default();
        assert_eq!(
            shown(group, &[primary(&rows), own.clone()], 0),
            ["a primary running", "b standby streaming sync", "10.0.0.9 standby streaming async"]
        );
        let silent = shown(group, &[primary(&rows), own.clone().at(at(9))], 9);
        assert_eq!((silent.len(), &*silent[1]), (3, "b unknown no answer"));
        let dropped = shown(&mut Group::default(), &[primary(&[]), own.clone()], 0);
        assert_eq!(dropped[1], "b standby waiting");
        let later = [primary(&rows[1..]), own];
        assert_eq!(shown(group, &later, 10)[2], "10.0.0.9 standby gone");
        assert_eq!(shown(group, &later, 4_000).len(), 2);
    }
}
