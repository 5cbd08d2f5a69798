//! Finds out why a standby is not streaming, and whether its upstream still has the WAL that it needs.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_config::agent::{PostgresConfig, Route};
use quorate_model::error::ServerError;
use quorate_model::{Lsn, NodeId, Position, Span, TimelineHistory, Timestamp};
use quorate_pgdata::programs::Programs;

use crate::archive::{self, Fetching};
use crate::conninfo;
use crate::monitor::server_log::LogEnds;

/// Timeout for a query to the upstream.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(4);
/// The minimum interval between checks of the upstream.
pub(crate) const ASK_INTERVAL: Span = Span::secs(10);

/// How long a WAL receiver must last to count as streaming. A receiver that is refused the WAL it
/// requests also shows as streaming for a moment on each attempt.
pub(crate) const STREAM_MIN: Span = Span::secs(1);

/// The longest wait for one file from the archive. The `restore_command` is killed before this.
const ARCHIVE_MAX: Span = Span(archive::FETCH_MAX.as_nanos() as u64 + ASK_INTERVAL.0);

/// How far recovery from the archive has got, and when it last advanced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ArchiveProgress {
    replayed: Lsn,
    last: String,
    since: Timestamp,
}

/// Tracks a standby that is not streaming, and the attempts to recover it.
#[derive(Debug, Default)]
pub(crate) struct StreamingStall {
    pub(crate) since: Option<Timestamp>,
    /// Why it does not stream, once that is known.
    pub(crate) error: Option<ServerError>,
    /// The ends of the server logs when streaming stopped.
    pub(crate) log: LogEnds,
    /// The PID of the streaming WAL receiver, and when it was first seen.
    pub(crate) stream: Option<(u32, Timestamp)>,
    pub(crate) asked_at: Option<Timestamp>,
    /// The progress of archive recovery at the last check.
    pub(crate) given: Option<ArchiveProgress>,
}

impl StreamingStall {
    /// Records the PID of the streaming WAL receiver, if any, and returns whether to report the
    /// standby as streaming. After a stall, the receiver must last `STREAM_MIN` first.
    pub(crate) fn sees(&mut self, receiver: Option<u32>, now: Timestamp) -> bool {
        let Some(pid) = receiver else {
            self.stream = None;
            return false;
        };
        let began = self.stream.filter(|(same, _)| *same == pid).map_or(now, |(_, began)| began);
        self.stream = Some((pid, began));
        self.error.take_if(|error| error.kind.is_of_connection());
        let was_dry = self.since.is_some_and(|since| began.since(since) >= STREAM_MIN);
        !was_dry || self.streams(now)
    }

    /// Whether this WAL receiver was streaming at the last poll.
    pub(crate) fn has_streamed(&self, pid: u32) -> bool {
        self.stream.is_some_and(|(known, _)| known == pid)
    }

    /// Resets the archive progress when the server starts.
    pub(crate) fn starts(&mut self) {
        self.given = None;
    }

    /// Whether to keep waiting for the archive: this is the first attempt, recovery has advanced
    /// since the last check, or a fetch is running and has not timed out.
    pub(crate) fn waits_for_archive(
        &mut self,
        now: Timestamp,
        replayed: Lsn,
        at: &Fetching,
    ) -> bool {
        match &self.given {
            Some(given) if given.replayed >= replayed && given.last == at.last => {
                at.running && now.since(given.since) < ARCHIVE_MAX
            }
            _ => {
                self.given = Some(ArchiveProgress { replayed, last: at.last.clone(), since: now });
                true
            }
        }
    }

    pub(crate) fn streams(&self, now: Timestamp) -> bool {
        self.stream.is_some_and(|(_, since)| now.since(since) >= STREAM_MIN)
    }
}

/// The result of querying an upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    /// The upstream's system identifier.
    pub(crate) system: String,
    /// The upstream's current timeline.
    pub(crate) timeline: u32,
    /// The end of the upstream's WAL.
    pub(crate) end: Lsn,
    /// Whether the upstream has the segment that contains the requested position.
    pub(crate) has: bool,
}

impl Answer {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut identity = lines.next()?.split('|');
        Some(Self {
            system: identity.next()?.to_owned(),
            timeline: identity.next()?.parse().ok()?,
            end: identity.next()?.parse().ok()?,
            has: lines.next()?.trim().parse::<u32>().ok()? > 0,
        })
    }
}

/// Builds the query that looks for the segment containing `needs`, on every timeline of `history`
/// that can contain it.
pub(crate) fn segment_query(
    history: &TimelineHistory,
    needs: Position,
    segment_bytes: u64,
) -> String {
    let segment = needs.lsn.0 / segment_bytes;
    let per_file = 0x1_0000_0000 / segment_bytes;
    let lines: Vec<String> = history
        .left
        .iter()
        .filter(|(_, left)| *left >= needs.lsn)
        .map(|(timeline, _)| *timeline)
        .chain([history.timeline])
        .map(|timeline| {
            format!("'{timeline:08X}{:08X}{:08X}'", segment / per_file, segment % per_file)
        })
        .collect();
    format!("SELECT count(*) FROM pg_ls_waldir() WHERE name IN ({})", lines.join(", "))
}

/// Tests the connections to `node`'s server that this node's agent needs for streaming and
/// rewinding.
///
/// # Errors
/// The message from the server or from `psql`, or a missing route or a timeout.
pub async fn try_login(
    programs: &Programs,
    config: &PostgresConfig,
    routes: &BTreeMap<NodeId, Route>,
    node: &NodeId,
) -> Result<(), String> {
    let way = conninfo::conninfo(config, routes, node, conninfo::TOOL);
    let way = way.ok_or_else(|| format!("no route to {node} is configured"))?;
    // pg_isready exits with 1 if the server accepts no sessions yet (hot_standby = off).
    let (host, port) = routes[node].postgres.rsplit_once(':').unwrap_or_default();
    let host = host.trim_matches(['[', ']']);
    let ready = programs.command("pg_isready").args(["-q", "-h", host, "-p", port]).status().await;
    if ready.is_ok_and(|status| status.code() == Some(1)) {
        return Ok(());
    }
    let tries = [
        (format!("{way} replication=true"), "IDENTIFY_SYSTEM"),
        (conninfo::in_database(&way, &config.database), "SELECT 1"),
    ];
    for (way, command) in tries {
        let asked = programs.run("psql", |c| {
            // libpq must find certificates and passwords in this user's home directory, as it does
            // for the agent. sudo and runuser may leave HOME set to another user's.
            c.env_remove("HOME").args(["-X", "-A", "-t", "-w", "-d", &way, "-c", command]);
        });
        match tokio::time::timeout(ANSWER_MAX, asked).await {
            Ok(message) => message.map_err(|e| e.to_string())?,
            Err(_) => return Err("the server does not respond".into()),
        };
    }
    Ok(())
}

/// A standby that has not streamed for this long checks whether its upstream still has the WAL.
pub(crate) const STREAMING_STALL_MAX: Span = Span::secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    /// A standby that started streaming promptly must not be briefly reported as degraded a second
    /// later.
    #[test]
    fn a_receiver_that_connected_in_time_is_not_suspected_later() {
        let at = |ms| Timestamp(Span::millis(ms).0);
        let mut stall = StreamingStall { since: Some(at(0)), ..StreamingStall::default() };
        assert!(stall.sees(Some(7), at(100)) && stall.sees(Some(7), at(1_050)));
        assert!(!stall.sees(Some(8), at(1_060)), "its successor has to last");
    }

    #[test]
    fn a_receiver_that_is_refused_again_and_again_does_not_stream() {
        let at = |ms: u64| Timestamp(Span::millis(ms).0);
        let mut stall = StreamingStall::default();
        assert!(stall.sees(Some(1), at(0)), "at once, where nothing was dry");
        stall.since = Some(at(100));
        for n in 2..40 {
            let message = stall.sees((n % 2 == 0).then_some(n), at(u64::from(n) * 100));
            assert!(n < 11 || !message, "receiver {n}");
            assert!(!stall.streams(at(u64::from(n) * 100)));
        }
        assert!(!stall.sees(Some(50), at(5_000)) && stall.sees(Some(50), at(6_000)));
    }

    #[test]
    fn a_restore_in_progress_is_waited_for_up_to_a_limit() {
        let at = |s: u64| Timestamp(Span::secs(s).0);
        let (idle, busy) = (Fetching::default(), Fetching { running: true, last: String::new() });
        let mut stall = StreamingStall::default();
        assert!(stall.waits_for_archive(at(0), Lsn(5), &idle), "asked for the first time");
        assert!(stall.waits_for_archive(at(10), Lsn(5), &busy), "its first file takes long");
        assert!(stall.waits_for_archive(at(60), Lsn(5), &busy));
        assert!(!stall.waits_for_archive(at(70), Lsn(5), &busy), "it hangs");
        let came = Fetching { running: false, last: "000000050000000000000009".into() };
        assert!(stall.waits_for_archive(at(71), Lsn(5), &came));
        assert!(stall.waits_for_archive(at(80), Lsn(6), &came), "replay went on");
        assert!(!stall.waits_for_archive(at(90), Lsn(6), &came), "it has no more");
    }

    #[test]
    fn an_answer_is_read() {
        let answer = Answer::parse("7712998327505785964|4|0/50002A0|postgres\n0\n").unwrap();
        assert_eq!((answer.timeline, answer.end, answer.has), (4, Lsn(0x50002A0), false));
        assert_eq!(answer.system, "7712998327505785964");
        assert_eq!(Answer::parse("ERROR"), None);
    }

    #[test]
    fn the_segment_is_searched_on_every_timeline_that_can_contain_it() {
        let history = TimelineHistory::parse(5, "1\t0/3000000\tx\n3\t1/5800000\tx\n");
        let needs = Position { timeline: 3, lsn: Lsn(0x1_0500_0010) };
        assert_eq!(
            segment_query(&history, needs, 16 << 20),
            "SELECT count(*) FROM pg_ls_waldir() WHERE name IN \
             ('000000030000000100000005', '000000050000000100000005')"
        );
    }
}
