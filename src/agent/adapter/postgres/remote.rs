//! Runs the agent's queries on a server that has no agent, as a role with `pg_monitor`.
//!
//! Everything happens in read-only transactions with local settings, so the server enforces that nothing is
//! written, and a pooler's connection is left as it was.

use super::monitor::commit_waits::CommitWaits;
use super::monitor::replay_block::{CONFLICT_MIN, held_by_sessions, manual_pause};
use super::session::{Row, Session};
use super::settings::running;
use super::sql::{self, LookError, PrimaryLook, millis};
use super::{activity, vitals};
use crate::model::drift::Settings;
use crate::model::inspection::{Activity, Replication};
use crate::model::observation::{Blocked, ResourceFacts, ResourceState, STREAMING, StandbyFacts};
use crate::model::queried::{Gap, Queried};
use crate::model::readiness::{Held, Serving};
use crate::model::vitals::{INTERVAL, Vitals};
use crate::model::{NodeId, Position, Span, SyncSet, Timestamp, WallTime};
use crate::os;

const OLDEST_VERSION: u32 = 13;
/// The server gives up before the client does, so that no query outlives its connection.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; \
    SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit = off; \
    SET LOCAL statement_timeout = '1500ms'; SET LOCAL idle_in_transaction_session_timeout = '5s'";
/// What an agent knows from the data directory and from its own configuration. Any role may run it.
/// After a change of timeline, `conninfo` is the setting as it was typed, so its password must stay on the server.
const IDENTITY: &str = "SELECT recovery, current_user::text AS role, \
    pg_has_role('pg_read_all_stats', 'USAGE') AND pg_has_role('pg_read_all_settings', 'USAGE') AS monitors, \
    (pg_control_system()).system_identifier AS system, host(inet_server_addr()) AS ip, \
    (extract(epoch FROM pg_postmaster_start_time()) * 1e6)::bigint AS started, \
    CASE WHEN recovery THEN coalesce(pg_last_wal_replay_lsn(), '0/0') ELSE pg_current_wal_lsn() END::text AS lsn, \
    CASE WHEN recovery THEN coalesce(nullif(r.received_tli, 0), (pg_control_checkpoint()).timeline_id) \
        ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int END AS timeline, \
    r.status, concat(r.sender_host, ':', r.sender_port) AS upstream, \
    (SELECT (extract(epoch FROM clock_timestamp() - backend_start) * 1e3)::bigint \
        FROM pg_stat_get_activity(r.pid) WHERE r.pid IS NOT NULL) AS receiver_age, \
    coalesce(clock_timestamp() - r.last_msg_receipt_time \
        > nullif(current_setting('wal_receiver_timeout'), '0')::interval, false) AS is_overdue, \
    coalesce(substring(r.conninfo FROM '(?:^|[ ?&])application_name *= *''?([^ &'']+)'), \
        nullif(current_setting('cluster_name'), ''), 'walreceiver') AS receiver_name \
    FROM pg_is_in_recovery() recovery LEFT JOIN pg_stat_wal_receiver r ON true";
const OWN_SETTINGS: &str = "SELECT name FROM pg_settings WHERE NOT pg_is_in_recovery() \
    AND source IN ('user', 'database user', 'client') AND (name = 'default_transaction_read_only' \
        OR name = 'synchronous_commit' AND current_setting('synchronous_standby_names') <> '')";
const OLDEST_UNARCHIVED: &str = "SELECT replace(name, '.ready', '') AS file, \
    (extract(epoch FROM clock_timestamp() - modification) * 1e3)::bigint AS age \
    FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready' ORDER BY name LIMIT 1";

/// One poll of a server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Polled {
    pub(crate) queried: Queried,
    pub(crate) system: i64,
    /// The postmaster's start, which tells two servers of one system apart.
    pub(crate) started: i64,
    /// Its own connection to its upstream, while it streams.
    pub(crate) receiver: Option<Stream>,
    /// On a primary: the standbys, without base backups and logical consumers.
    pub(crate) senders: Vec<(Stream, StandbyFacts)>,
}

/// A replication connection, as both of its ends can describe it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    pub(crate) name: String,
    /// The standby's IP address.
    pub(crate) ip: String,
    pub(crate) age: Span,
}

impl Stream {
    /// A standby's own view does not show where a name with spaces ends.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.name.split(' ').next() == name.split(' ').next()
    }
}

/// What is read less often than the poll.
#[derive(Default)]
struct Survey {
    serving: Option<Serving>,
    read_only: Vec<String>,
    vitals: Option<(WallTime, Vitals)>,
    corruption: Option<String>,
    gap: Option<Gap>,
}

pub(crate) struct Remote {
    session: Session,
    major: u32,
    transactions: u64,
    vitals: vitals::Reader,
    survey: Survey,
    /// When the survey was made, and whether of a standby.
    surveyed: Option<(Timestamp, bool)>,
    waits: CommitWaits,
    held_since: Option<Timestamp>,
}

impl Remote {
    pub(crate) fn new(session: Session) -> Result<Self, LookError> {
        let version = &session.version;
        let major = version.split(|c: char| !c.is_ascii_digit()).next();
        let major = major.and_then(|major| major.parse().ok()).unwrap_or(0);
        if major < OLDEST_VERSION {
            let why = format!("it is version {version}, and {OLDEST_VERSION} or later is needed");
            return Err(LookError::Said(why));
        }
        Ok(Self {
            session,
            major,
            transactions: 0,
            vitals: vitals::Reader::default(),
            survey: Survey::default(),
            surveyed: None,
            waits: CommitWaits::default(),
            held_since: None,
        })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.session.is_closed()
    }

    async fn begin(&mut self) -> Result<(), LookError> {
        self.session.execute(BEGIN).await.inspect_err(|_| self.session.abort())
    }

    /// Ends the transaction that gave `result`, or else the connection.
    async fn end<T>(&mut self, result: Result<T, LookError>) -> Result<T, LookError> {
        self.transactions += u64::from(result.is_ok());
        let is_silent = matches!(result, Err(LookError::Silent));
        if is_silent || self.session.execute("COMMIT").await.is_err() {
            self.session.abort();
        }
        result
    }

    pub(crate) async fn activity(&mut self) -> Result<Activity, LookError> {
        self.begin().await?;
        let found = match self.session.query(activity::UNCONVERTED, &[&true]).await {
            Ok(_) => activity::sessions_of(&self.session).await,
            Err(error) => Err(error),
        };
        self.end(found).await
    }

    pub(crate) async fn replication(&mut self) -> Result<Replication, LookError> {
        self.begin().await?;
        let found = activity::replication_of(&self.session).await;
        self.end(found).await
    }

    pub(crate) async fn settings(&mut self) -> Result<Settings, LookError> {
        self.begin().await?;
        let found = running::values(&self.session).await;
        let sections = [("postgresql".into(), self.end(found).await?)].into();
        Ok(Settings { sections, ..Settings::default() })
    }

    /// `node` names the server in hints.
    pub(crate) async fn poll(&mut self, node: &NodeId) -> Result<Polled, LookError> {
        self.begin().await?;
        let found = self.look(node).await;
        let (mut polled, primary) = self.end(found).await?;
        let Queried { facts, vitals, gap: gap @ None, .. } = &mut polled.queried else {
            self.surveyed = None;
            return Ok(polled);
        };
        let is_current = |(at, was_standby): (Timestamp, bool)| {
            os::now().since(at) < INTERVAL && was_standby == primary.is_none()
        };
        if !self.surveyed.is_some_and(is_current) {
            self.surveyed = Some((os::now(), primary.is_none()));
            self.renew_survey().await?;
        }
        let survey = &self.survey;
        let held = facts.serving.take().and_then(|serving| serving.held);
        facts.serving = survey.serving.clone().map(|serving| Serving { held, ..serving });
        facts.blocked =
            primary.and_then(|poll| self.waits.blocked_writes(os::now(), &poll, &survey.read_only));
        if matches!(survey.gap, Some(Gap::OwnSetting(_))) {
            facts
                .blocked
                .take_if(|own| matches!(own, Blocked::ReadOnly { source } if source == "client"));
        }
        facts.corruption.clone_from(&survey.corruption);
        vitals.clone_from(&survey.vitals);
        gap.clone_from(&survey.gap);
        Ok(polled)
    }

    async fn look(&mut self, node: &NodeId) -> Result<(Polled, Option<PrimaryLook>), LookError> {
        let row = self.session.query_one(IDENTITY, &[]).await?;
        let is_standby = row.get("recovery");
        let facts = ResourceFacts {
            version: self.session.version.clone(),
            state: if is_standby { ResourceState::Standby } else { ResourceState::Primary },
            position: Position {
                timeline: row.get::<_, i32>("timeline").unsigned_abs(),
                lsn: sql::lsn(&row, "lsn"),
            },
            ..ResourceFacts::default()
        };
        let mut polled = Polled {
            queried: Queried { at: os::wall(), facts, ..Queried::default() },
            system: row.get("system"),
            started: row.get("started"),
            ..Polled::default()
        };
        let mut primary = None;
        if !row.get::<_, bool>("monitors") {
            // The statistics would be silently null.
            polled.queried.gap = Some(Gap::Privilege(row.get("role")));
        } else if is_standby {
            self.add_standby(node, &row, &mut polled).await?;
        } else {
            primary = Some(self.add_primary(&mut polled).await?);
        }
        Ok((polled, primary))
    }

    async fn add_primary(&mut self, polled: &mut Polled) -> Result<PrimaryLook, LookError> {
        // On version 13, only a superuser may read the subscriptions' settings.
        let no_overrides = std::future::ready(Ok(vec![]));
        let (poll, logical) = tokio::try_join!(
            sql::look_primary(&self.session, no_overrides),
            sql::logical_senders(&self.session)
        )?;
        self.waits.see(os::now(), &poll, &SyncSet::default());
        for (connection, standby) in poll.guarded.receivers.iter().zip(&poll.standbys) {
            let (pid, began) = connection.id;
            if matches!(&*standby.state, STREAMING | "catchup")
                && connection.name != "pg_basebackup"
                && !logical.contains(&pid.unsigned_abs())
            {
                let stream = Stream {
                    name: connection.name.clone(),
                    ip: connection.place.clone(),
                    age: Span::millis(poll.clock.abs_diff(began) / 1_000),
                };
                polled.senders.push((stream, standby.clone()));
            }
        }
        polled.queried.has_waits = !poll.waiters.is_empty();
        let Queried { facts, lacks_standbys, .. } = &mut polled.queried;
        facts.sync_setting.clone_from(&poll.moving.sync);
        facts.lock_waits = poll.lock_waits.as_deref().cloned();
        let [.., commits] = &poll.guarded.server;
        if !matches!(&**commits, "off" | "local") {
            let confirms = |one: &&StandbyFacts| matches!(&*one.sync_state, "sync" | "quorum");
            let confirming = poll.standbys.iter().filter(confirms).count();
            *lacks_standbys = awaited_standbys(&poll.moving.sync) > confirming;
        }
        Ok(poll)
    }

    async fn add_standby(
        &mut self,
        node: &NodeId,
        identity: &Row,
        polled: &mut Polled,
    ) -> Result<(), LookError> {
        let poll = sql::look_standby(&self.session).await?;
        let text = |column| identity.get::<_, Option<String>>(column).unwrap_or_default();
        polled.queried.has_waits = poll.conflicts;
        let facts = &mut polled.queried.facts;
        // `poll.streaming` expects the keepalives that an agent configures.
        if text("status") == STREAMING && identity.get::<_, bool>("is_overdue") {
            facts.trouble = "it has received nothing within wal_receiver_timeout".into();
        } else if text("status") == STREAMING {
            facts.receiving_from = Some(NodeId::new(text("upstream")));
            let age = millis(identity, "receiver_age").unwrap_or_default();
            polled.receiver = Some(Stream { name: text("receiver_name"), ip: text("ip"), age });
        } else if poll.moving.conninfo.is_empty() {
            facts.trouble = "primary_conninfo is empty".into();
        } else {
            facts.trouble = "it has no connection to its upstream".into();
        }
        // A delayed standby is behind on purpose, and has only to receive the WAL.
        if !poll.delay.is_empty() {
            facts.position.lsn = poll.received.unwrap_or(poll.replayed);
        }
        let is_held = poll.paused || poll.conflicts;
        self.held_since = is_held.then(|| self.held_since.unwrap_or_else(os::now));
        let lasts = self.held_since.map_or(Span::ZERO, |since| os::now().since(since));
        let (by, mend) = if poll.paused {
            manual_pause(node)
        } else if lasts >= CONFLICT_MIN {
            held_by_sessions(&sql::holders(&self.session).await?, node, &mut facts.lock_waits)
        } else {
            return Ok(());
        };
        let held = Some(Held { by, lasts, mend, fatal: false, is_paused: poll.paused });
        facts.serving = Some(Serving { held, ..Serving::default() });
        Ok(())
    }

    /// Each half has its own transaction, because a managed service may withhold a function.
    async fn renew_survey(&mut self) -> Result<(), LookError> {
        let mut survey = Survey::default();
        let mut vitals = Vitals::default();
        self.begin().await?;
        let found =
            self.vitals.read_as_monitor(&self.session, self.transactions, &mut vitals).await;
        match self.end(found).await {
            Ok(damage) => {
                survey.vitals = Some((os::wall(), vitals));
                survey.corruption = damage.map(|damage| damage.to_string());
            }
            Err(error) => survey.gap = Some(Gap::Failure(format!("the vitals: {error}"))),
        }
        self.begin().await?;
        let found = tokio::try_join!(
            self.serving(),
            sql::read_only_databases(&self.session),
            self.session.query(OWN_SETTINGS, &[])
        );
        match self.end(found).await {
            Ok((serving, read_only, own)) => {
                survey.gap = survey.gap.or(own.first().map(|row| Gap::OwnSetting(row.get(0))));
                survey.serving = Some(serving);
                survey.read_only = read_only;
            }
            Err(error) => survey.gap = Some(Gap::Failure(format!("slots and archiver: {error}"))),
        }
        self.survey = survey;
        Ok(())
    }

    async fn serving(&self) -> Result<Serving, LookError> {
        let session = &self.session;
        let (slots, offers, archiver) = tokio::try_join!(
            sql::slots(session, self.major),
            sql::offers(session),
            sql::archiver(session)
        )?;
        let archive = match archiver {
            Some(archiver) if archiver.fails.is_none() => {
                let oldest = session.query(OLDEST_UNARCHIVED, &[]).await?.pop();
                oldest.and_then(|row| archiver.stall(row.get("file"), millis(&row, "age")?))
            }
            other => other.and_then(|archiver| archiver.fails),
        };
        Ok(Serving { slots, archive, offers: Some(offers), ..Serving::default() })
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
