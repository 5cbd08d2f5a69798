//! Runs the agent's queries on a server that has no agent, as a role with `pg_monitor`. A managed service may
//! withhold any function, which costs only what that function shows.

use futures_util::future::try_join_all;
use quorate_model::drift::Settings;
use quorate_model::finding::Part;
use quorate_model::inspection::{Activity, Replication};
use quorate_model::observation::{Blocked, ResourceFacts, ResourceState, STREAMING, StandbyFacts};
use quorate_model::queried::{Gap, Need, Queried};
use quorate_model::readiness::{Held, Serving};
use quorate_model::statements::Statements;
use quorate_model::vitals::{INTERVAL, Vitals};
use quorate_model::{NodeId, Position, Span, SyncSet, Timestamp, WallTime};
use quorate_os as os;

use crate::commit_waits::CommitWaits;
use crate::lock_queue::LockQueue;
use crate::session::{Row, Session};
use crate::sql::replay::{CONFLICT_MIN, held_by_sessions, manual_pause};
use crate::sql::{self, PrimaryPoll, QueryError, StandbyPoll, millis};
use crate::transactions::{Purpose, Transactions};
use crate::{activity, running_settings as running, vitals};

const OLDEST_VERSION: u32 = 13;
/// The only query without which nothing is known.
const ROLE: &str = "SELECT pg_is_in_recovery() AS recovery, current_user::text AS role, \
    pg_has_role('pg_read_all_stats', 'USAGE') AND pg_has_role('pg_read_all_settings', 'USAGE') AS monitors, \
    current_setting('archive_mode') <> 'off' AS archives";
const SYSTEM: &str = "SELECT system_identifier FROM pg_control_system()";
const STARTED: &str = "SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1e6)::bigint";
const CHECKPOINTER: &str = concat!(
    "SELECT (extract(epoch FROM backend_start) * 1e6)::bigint FROM ",
    crate::backends!(),
    " WHERE backend_type = 'checkpointer'"
);
const POSITION: Purpose = ("the WAL position", Need::Part(Part::Replication));
const WRITTEN: &str = "SELECT pg_current_wal_lsn()::text AS lsn, \
    ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int AS timeline";
const REPLAYED: &str = "SELECT coalesce(pg_last_wal_replay_lsn(), '0/0')::text AS lsn";
const TIMELINE: &str = "SELECT timeline_id FROM pg_control_checkpoint()";
/// After a change of timeline, `conninfo` is the setting as it was typed, so its password must stay on the server.
const RECEIVER: &str = "SELECT status, nullif(received_tli, 0) AS timeline, host(inet_server_addr()) AS ip, \
    concat(sender_host, ':', sender_port) AS upstream, \
    (SELECT (extract(epoch FROM clock_timestamp() - backend_start) * 1e3)::bigint \
        FROM pg_stat_get_activity(r.pid)) AS age, \
    coalesce(clock_timestamp() - last_msg_receipt_time \
        > nullif(current_setting('wal_receiver_timeout'), '0')::interval, false) AS is_overdue, \
    coalesce(substring(conninfo FROM '(?:^|[ ?&])application_name *= *''?([^ &'']+)'), \
        nullif(current_setting('cluster_name'), ''), 'walreceiver') AS name \
    FROM pg_stat_wal_receiver r";
const OWN_SETTINGS: &str = "SELECT name FROM pg_settings WHERE NOT pg_is_in_recovery() \
    AND source IN ('user', 'database user', 'client') AND (name = 'default_transaction_read_only' \
        OR name = 'synchronous_commit' AND current_setting('synchronous_standby_names') <> '')";
const OLDEST_UNARCHIVED: &str = "SELECT replace(name, '.ready', '') AS file, \
    (extract(epoch FROM clock_timestamp() - modification) * 1e3)::bigint AS age \
    FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready' ORDER BY name LIMIT 1";

/// One poll of a server.
#[derive(Clone, Debug, Default)]
pub struct Polled {
    pub queried: Queried,
    /// 0 if it is unknown.
    pub system: i64,
    /// The postmaster's start, which tells two servers of one system apart.
    pub started: Option<i64>,
    /// The checkpointer's start, which is later after a crash.
    pub recovered: Option<i64>,
    pub round_trip: Span,
    /// Its own connection to its upstream, while it streams.
    pub receiver: Option<Stream>,
    /// Its replay is behind on purpose.
    pub is_delayed: bool,
    /// On a primary: the standbys, without base backups and logical consumers.
    pub senders: Vec<(Stream, StandbyFacts)>,
}

/// A replication connection, as both of its ends can describe it.
#[derive(Clone, Debug, Default)]
pub struct Stream {
    pub name: String,
    /// The standby's IP address.
    pub ip: String,
    pub age: Span,
}

impl Stream {
    /// A standby's own view does not show where a name with spaces ends.
    pub fn is_named(&self, name: &str) -> bool {
        self.name.split(' ').next() == name.split(' ').next()
    }
}

/// What is read less often than the poll.
#[derive(Default)]
struct Survey {
    serving: Serving,
    read_only: Vec<String>,
    vitals: Option<(WallTime, Vitals)>,
    corruption: Option<String>,
    recovered: Option<i64>,
    gap: Option<Gap>,
}

/// From this round trip on, a poll reads only one part of the survey.
const DISTANT: Span = Span::millis(100);

/// The last one completes the survey.
#[derive(Clone, Copy)]
enum SurveyPart {
    Server,
    Statements,
    Catalog,
}

pub struct Remote {
    server: Transactions,
    major: u32,
    vitals: vitals::Reader,
    survey: Survey,
    /// The survey in progress, and its remaining parts, the next one last.
    next_survey: Option<Survey>,
    parts_due: Vec<SurveyPart>,
    /// When the survey was made, and whether of a standby.
    surveyed: Option<(Timestamp, bool)>,
    waits: CommitWaits,
    locks: LockQueue,
    held_since: Option<Timestamp>,
}

impl Remote {
    pub fn new(session: Session) -> Result<Self, QueryError> {
        let version = &session.version;
        let major = version.split(|c: char| !c.is_ascii_digit()).next();
        let major = major.and_then(|major| major.parse().ok()).unwrap_or(0);
        if major < OLDEST_VERSION {
            let why = format!("it is version {version}, and {OLDEST_VERSION} or later is needed");
            return Err(QueryError::Failed(why));
        }
        Ok(Self {
            server: Transactions::new(session),
            major,
            vitals: vitals::Reader::default(),
            survey: Survey::default(),
            next_survey: None,
            parts_due: vec![],
            surveyed: None,
            waits: CommitWaits::default(),
            locks: LockQueue::default(),
            held_since: None,
        })
    }

    pub fn is_closed(&self) -> bool {
        self.server.session.is_closed()
    }

    pub async fn activity(&mut self) -> Result<Activity, QueryError> {
        let session = &self.server.session;
        let read = async {
            session.query(activity::UNCONVERTED, &[&true]).await?;
            activity::sessions_of(session).await
        };
        self.server.several(read).await
    }

    pub async fn statements(&mut self) -> Result<Statements, QueryError> {
        let shared = &self.vitals.sampler.shared;
        self.server.several(shared.describe(&self.server.session)).await?;
        shared.lock().ledger.report(os::now(), os::wall()).map_err(QueryError::Failed)
    }

    pub async fn replication(&mut self) -> Result<Replication, QueryError> {
        self.server.several(activity::replication_of(&self.server.session)).await
    }

    pub async fn settings(&mut self) -> Result<Settings, QueryError> {
        let found = self.server.several(running::values(&self.server.session)).await?;
        Ok(Settings { sections: [("postgresql".into(), found)].into(), ..Settings::default() })
    }

    /// `node` names the server in hints.
    pub async fn poll(&mut self, node: &NodeId) -> Result<Polled, QueryError> {
        let (role, mut polled) = self.identify().await?;
        let is_standby = role.get("recovery");
        // Without `pg_monitor`, the statistics would be silently null.
        let monitors = role.get("monitors");
        let mut primary = None;
        if is_standby {
            self.add_standby(node, monitors, &mut polled).await?;
        } else {
            primary = self.add_primary(monitors, &mut polled).await?;
        }
        let is_current = |(at, was_standby): (Timestamp, bool)| {
            os::now().since(at) < INTERVAL && was_standby == is_standby
        };
        if !monitors {
            self.surveyed = None;
            polled.queried.gap = Some(Gap::Privilege(role.get("role")));
        } else {
            // The whole survey of a distant server would take longer than its last answer counts.
            let is_spread = polled.round_trip >= DISTANT && self.surveyed.is_some();
            if self.parts_due.is_empty() && !self.surveyed.is_some_and(is_current) {
                self.surveyed = Some((os::now(), is_standby));
                self.parts_due =
                    vec![SurveyPart::Catalog, SurveyPart::Statements, SurveyPart::Server];
            }
            while let Some(part) = self.parts_due.pop() {
                Box::pin(self.read_part(part, role.get("archives"), is_standby)).await?;
                if is_spread {
                    break;
                }
            }
            self.add_survey(primary.as_ref(), &mut polled);
        }
        polled.queried.unread = self.server.unread();
        polled.queried.at = os::wall();
        Ok(polled)
    }

    async fn read_part(
        &mut self,
        part: SurveyPart,
        archives: bool,
        is_standby: bool,
    ) -> Result<(), QueryError> {
        match part {
            SurveyPart::Server => self.next_survey = Some(self.survey(archives).await?),
            SurveyPart::Statements => {
                self.vitals.read_statements_of(&self.server, !is_standby).await?
            }
            SurveyPart::Catalog => {
                self.vitals.read_catalog_of(&self.server, !is_standby).await?;
                let Some(mut survey) = self.next_survey.take() else { return Ok(()) };
                if let Some((_, vitals)) = &mut survey.vitals {
                    self.vitals.add_application(!is_standby, vitals);
                }
                self.survey = survey;
            }
        }
        Ok(())
    }

    async fn identify(&self) -> Result<(Row, Polled), QueryError> {
        let server = &self.server;
        let asked = os::now();
        let (role, system, started) = tokio::try_join!(
            biased;
            server.single(server.session.query_one(ROLE, &[])),
            server.row(("the system identifier", Need::Detail), SYSTEM),
            server.row(("the start time", Need::Detail), STARTED),
        )?;
        let facts = ResourceFacts {
            version: server.session.version.clone(),
            state: if role.get("recovery") {
                ResourceState::Standby
            } else {
                ResourceState::Primary
            },
            ..ResourceFacts::default()
        };
        let polled = Polled {
            queried: Queried { facts, ..Queried::default() },
            system: system.map_or(0, |row| row.get(0)),
            started: started.map(|row| row.get(0)),
            round_trip: os::now().since(asked),
            ..Polled::default()
        };
        Ok((role, polled))
    }

    async fn add_primary(
        &mut self,
        monitors: bool,
        polled: &mut Polled,
    ) -> Result<Option<PrimaryPoll>, QueryError> {
        let server = &self.server;
        let consumers = server.single(sql::logical_senders(&server.session));
        // On version 13, only a superuser may read the subscriptions' settings.
        let no_overrides = std::future::ready(Ok(vec![]));
        let observe = server.several(sql::poll_primary(
            &server.session,
            sql::PRIMARY_WITHOUT_WAL,
            no_overrides,
        ));
        let (position, logical, poll) = tokio::try_join!(
            biased;
            server.row(POSITION, WRITTEN),
            only_if(monitors, server.optional(("the slots' consumers", Need::Detail), consumers)),
            only_if(monitors, server.optional(("the sessions and standbys", Need::Writes), observe)),
        )?;
        let Queried { facts, lacks_standbys, has_waits, is_partial, .. } = &mut polled.queried;
        place(facts, position.as_ref(), position.as_ref().map(|row| row.get("timeline")));
        let Some(poll) = poll else {
            *is_partial = true;
            return Ok(None);
        };
        self.waits.see(os::now(), &poll, &SyncSet::default());
        facts.sync_setting.clone_from(&poll.moving.sync);
        facts.lock_waits = self.locks.see(os::now(), poll.lock_waits.as_deref());
        *has_waits = !poll.waiters.is_empty() || facts.lock_waits.is_some();
        let [.., commits] = &poll.guarded.server;
        if !matches!(&**commits, "off" | "local") {
            let confirms = |one: &&StandbyFacts| matches!(&*one.sync_state, "sync" | "quorum");
            let confirming = poll.standbys.iter().filter(confirms).count();
            *lacks_standbys = awaited_standbys(&poll.moving.sync) > confirming;
        }
        polled.senders = senders(&poll, &logical.unwrap_or_default());
        Ok(Some(poll))
    }

    async fn add_standby(
        &mut self,
        node: &NodeId,
        monitors: bool,
        polled: &mut Polled,
    ) -> Result<(), QueryError> {
        const NEED: Need = Need::Part(Part::Replication);
        let server = &self.server;
        let observe = server.single(sql::poll_standby(&server.session));
        let (position, checkpoint, receiver, poll) = tokio::try_join!(
            biased;
            server.row(POSITION, REPLAYED),
            server.row(("the last checkpoint", Need::Detail), TIMELINE),
            only_if(monitors, server.rows(("the WAL receiver", NEED), RECEIVER)),
            only_if(monitors, server.optional(("the state of replay", NEED), observe)),
        )?;
        let row = receiver.as_ref().and_then(|rows| rows.first());
        let timeline = row.and_then(|row| row.get("timeline")).or(checkpoint.map(|row| row.get(0)));
        place(&mut polled.queried.facts, position.as_ref(), timeline);
        let Some(poll) = poll.filter(|_| receiver.is_some()) else {
            polled.queried.is_partial = true;
            return Ok(());
        };
        add_receiver(row, &poll, polled);
        polled.queried.has_waits = poll.conflicts;
        let facts = &mut polled.queried.facts;
        // A delayed standby has only to receive the WAL.
        polled.is_delayed = !poll.delay.is_empty();
        if polled.is_delayed {
            facts.position.lsn = poll.received.unwrap_or(poll.replayed);
        }
        let is_held = poll.paused || poll.conflicts;
        self.held_since = is_held.then(|| self.held_since.unwrap_or_else(os::now));
        let lasts = self.held_since.map_or(Span::ZERO, |since| os::now().since(since));
        let (by, mend) = if poll.paused {
            manual_pause(node)
        } else if lasts >= CONFLICT_MIN {
            let holders = server.single(sql::holders(&server.session));
            let holders = server.optional(("what blocks replay", Need::Detail), holders).await?;
            held_by_sessions(&holders.unwrap_or_default(), node, &mut facts.lock_waits)
        } else {
            return Ok(());
        };
        let held = Some(Held { by, lasts, mend, fatal: false, is_paused: poll.paused });
        facts.serving = Some(Serving { held, ..Serving::default() });
        Ok(())
    }

    async fn survey(&mut self, archives: bool) -> Result<Survey, QueryError> {
        const VITALS: Need = Need::Part(Part::Vitals);
        const ARCHIVE: Need = Need::Part(Part::Archive);
        let server = &self.server;
        let session = &server.session;
        let backlog = archives.then_some(("the archive's backlog", vitals::ARCHIVE_OF_MONITOR));
        let parts = vitals::PARTS.iter().copied().chain(backlog);
        let slots = server.single(sql::slots(session, self.major));
        let read_only = server.single(sql::read_only_databases(session));
        let archiver = server.single(sql::archiver(session));
        // The server has counted these when it reads the commits.
        let committed = server.committed();
        let (rows, slots, offers, read_only, own, checkpointer, archiver, oldest) = tokio::try_join!(
            biased;
            try_join_all(parts.map(|(what, sql)| server.row((what, VITALS), sql))),
            server.optional(("the slots", Need::Part(Part::Slots)), slots),
            server.optional(("the enabled features", ARCHIVE), server.single(sql::offers(session))),
            server.optional(("the read-only defaults", Need::Writes), read_only),
            server.row(("this login's settings", Need::Writes), OWN_SETTINGS),
            server.row(("the last crash", Need::Detail), CHECKPOINTER),
            only_if(archives, server.optional(("the archiver", ARCHIVE), archiver)),
            only_if(archives, server.row(("the unarchived WAL", ARCHIVE), OLDEST_UNARCHIVED)),
        )?;
        let archive = archiver.flatten().and_then(|archiver| {
            let stall =
                || archiver.stall(oldest.as_ref()?.get("file"), millis(oldest.as_ref()?, "age")?);
            archiver.fails.clone().or_else(stall)
        });
        let mut vitals = Vitals::default();
        let damage = self.vitals.add(rows.into_iter().flatten().collect(), committed, &mut vitals);
        Ok(Survey {
            serving: Serving {
                slots: slots.unwrap_or_default(),
                archive,
                offers,
                ..Serving::default()
            },
            read_only: read_only.unwrap_or_default(),
            vitals: Some((os::wall(), vitals)),
            corruption: damage.map(|damage| damage.to_string()),
            recovered: checkpointer.and_then(|row| row.get(0)),
            gap: own.map(|row| Gap::OwnSetting(row.get(0))),
        })
    }

    fn add_survey(&self, primary: Option<&PrimaryPoll>, polled: &mut Polled) {
        let survey = &self.survey;
        let Queried { facts, vitals, gap, .. } = &mut polled.queried;
        let held = facts.serving.take().and_then(|serving| serving.held);
        facts.serving = Some(Serving { held, ..survey.serving.clone() });
        facts.blocked =
            primary.and_then(|poll| self.waits.blocked_writes(os::now(), poll, &survey.read_only));
        if survey.gap.is_some() {
            facts
                .blocked
                .take_if(|own| matches!(own, Blocked::ReadOnly { source } if source == "client"));
        }
        facts.corruption.clone_from(&survey.corruption);
        facts.events.clone_from(&self.vitals.catalog.events);
        vitals.clone_from(&survey.vitals);
        gap.clone_from(&survey.gap);
        polled.recovered = survey.recovered;
    }
}

async fn only_if<T>(
    is_wanted: bool,
    query: impl Future<Output = Result<Option<T>, QueryError>>,
) -> Result<Option<T>, QueryError> {
    if is_wanted { query.await } else { Ok(None) }
}

fn place(facts: &mut ResourceFacts, position: Option<&Row>, timeline: Option<i32>) {
    facts.no_offset = position.is_none();
    facts.position = Position {
        timeline: timeline.unwrap_or(0).unsigned_abs(),
        lsn: position.map(|row| sql::lsn(row, "lsn")).unwrap_or_default(),
    };
}

/// `logical` are the pids of the logical consumers.
fn senders(poll: &PrimaryPoll, logical: &[u32]) -> Vec<(Stream, StandbyFacts)> {
    let all = poll.guarded.receivers.iter().zip(&poll.standbys);
    let of_standbys = all.filter(|(connection, standby)| {
        matches!(&*standby.state, STREAMING | "catchup")
            && connection.name != "pg_basebackup"
            && !logical.contains(&connection.id.0.unsigned_abs())
    });
    let streams = of_standbys.map(|(connection, standby)| {
        let age = Span::millis(poll.clock.abs_diff(connection.id.1) / 1_000);
        (
            Stream { name: connection.name.clone(), ip: connection.place.clone(), age },
            standby.clone(),
        )
    });
    streams.collect()
}

/// `poll.streaming` is not used, because it expects the keepalives that an agent configures.
fn add_receiver(receiver: Option<&Row>, poll: &StandbyPoll, polled: &mut Polled) {
    let text = |row: &Row, column| row.get::<_, Option<String>>(column).unwrap_or_default();
    let facts = &mut polled.queried.facts;
    match receiver.filter(|row| text(row, "status") == STREAMING) {
        Some(row) if row.get::<_, bool>("is_overdue") => {
            facts.trouble = "it has received nothing within wal_receiver_timeout".into();
        }
        Some(row) => {
            facts.receiving_from = Some(NodeId::new(text(row, "upstream")));
            let age = millis(row, "age").unwrap_or_default();
            polled.receiver = Some(Stream { name: text(row, "name"), ip: text(row, "ip"), age });
        }
        None if poll.moving.conninfo.is_empty() => {
            facts.trouble = "primary_conninfo is empty".into()
        }
        None => facts.trouble = "it has no connection to its upstream".into(),
    }
}

/// How many standbys a value of `synchronous_standby_names` waits for.
fn awaited_standbys(names: &str) -> usize {
    let counted = names.split_once('(');
    let count = counted.and_then(|(head, _)| head.split_whitespace().last()?.parse().ok());
    count.unwrap_or(usize::from(!names.trim().is_empty()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_form_of_the_synchronous_setting_gives_its_count() {
        let forms = ["", "*", "a, b", "2 (a, b)", "FIRST 3(a, b, c)", "any 2 (*)", "\"a (b)\""];
        assert_eq!(forms.map(super::awaited_standbys), [0, 1, 1, 2, 3, 2, 1]);
    }
}
