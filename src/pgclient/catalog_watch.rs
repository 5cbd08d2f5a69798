//! Notices changes to a primary's tables, indexes, databases and roles, and how far its sequences are.
//!
//! It installs nothing in the server. It lists a database again when the statistics show that its rows have changed,
//! and rests in proportion to its size.

use std::collections::BTreeMap;

use quorate_config::agent::PostgresConfig;
use quorate_model::event::objects::{self, Object, ObjectKind, ObjectName, Objects};
use quorate_model::event::{ServerChange, ServerEvent};
use quorate_model::vitals::{INTERVAL, Vital, Vitals, percent};
use quorate_model::{Span, Timestamp, WallTime};
use quorate_os as os;

use crate::activity::{number, text};
use crate::session::{Row, Session};
use crate::sql::QueryError;

/// The rests are about 200 times the server's work. A measured time would let a busy host delay the news of what
/// made it busy.
const PAUSE_PER_CONNECTION: Span = Span::secs(2);
const PAUSE_PER_OBJECT: Span = Span::millis(2);
const LISTING_INTERVAL_MIN: Span = Span::secs(9);
const LISTING_INTERVAL_MAX: Span = Span::secs(3_600);
/// A session that has become idle reports its statistics up to 10 s late.
const STATISTICS_DELAY: Span = Span::secs(11);
/// A database with this many events in an hour is listed seldom, so that it does not fill the audit log.
const RESTLESS: (usize, Span) = (20, Span::secs(600));
const NAMED_MAX: usize = 3;
const EVENTS_MAX: usize = 8;
const RELATIONS_MAX: usize = 50_000;
const SEQUENCES_SHOWN: usize = 3;

/// The name is null for the catalogs that all databases share.
const DATABASES: &str = "SELECT name, name IS NULL OR name = current_database() AS is_own, \
        pg_stat_get_db_tuples_inserted(oid) + pg_stat_get_db_tuples_updated(oid) \
            + pg_stat_get_db_tuples_deleted(oid) AS changes \
    FROM (SELECT oid, datname::text AS name FROM pg_database \
        WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 UNION ALL SELECT 0, NULL) d";
const RELATIONS: &str = "SELECT CASE WHEN indrelid IS NULL THEN 'table' ELSE 'index' END AS kind, \
        concat_ws('.', nullif(nspname, 'public'), relname) AS name, c.oid::bigint, indrelid::bigint AS table, \
        relfilenode::bigint AS version, reltuples::bigint AS estimate, pg_stat_get_live_tuples(t) AS live, \
        pg_stat_get_tuples_inserted(t) AS inserted, pg_stat_get_tuples_deleted(t) AS deleted \
    FROM (SELECT *, CASE relkind WHEN 'r' THEN oid END AS t FROM pg_class) c \
    JOIN pg_namespace n ON n.oid = relnamespace LEFT JOIN pg_index ON indexrelid = c.oid \
    WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'm', 'i', 'I') AND nspname !~ '^pg_' AND indisvalid IS NOT FALSE \
    LIMIT $1";

/// A setting's value may be a secret, so only its digest is read.
macro_rules! shared {
    ($roles:literal) => {
        concat!(
            "SELECT 'database' AS kind, datname::text AS name, '' AS owner, oid::bigint, \
                hashtext(concat_ws(',', datconnlimit, datallowconn, datdba, dattablespace))::bigint AS version \
            FROM pg_database UNION ALL SELECT 'role', rolname, '', oid::bigint, \
                hashtext(concat_ws(',', rolsuper, rolinherit, rolcanlogin, rolreplication, rolbypassrls, \
                    rolconnlimit, rolpassword, rolvaliduntil)) FROM ",
            $roles,
            " WHERE NOT starts_with(rolname::text, 'quorate_') \
            UNION ALL SELECT 'setting', split_part(s, '=', 1), \
                coalesce(nullif(concat_ws(' in ', 'role ' || rolname, 'database ' || datname), ''), 'all roles'), \
                0, hashtext(s) \
            FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole \
            LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) s \
            WHERE NOT starts_with(s, 'quorate.') AND NOT starts_with(coalesce(rolname, '')::text, 'quorate_')"
        )
    };
}

/// Each sequence takes a lock, so only a part of them is read: those of `$1`, and the next ones after `$2`.
const SEQUENCES: &str = "SELECT oid, name, highest - first AS capacity, \
        greatest(pg_sequence_last_value(oid), first) - first AS used \
    FROM set_config('lock_timeout', '100ms', true) patience, (SELECT * FROM (SELECT c.oid::bigint, seqstart AS first, \
        concat_ws('.', current_database(), nullif(nspname, 'public'), relname) AS name, \
        least(seqmax, (SELECT min(CASE atttypid WHEN 21 THEN 32767 WHEN 23 THEN 2147483647 END) \
            FROM pg_depend JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid \
            WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype IN ('a', 'i'))) AS highest \
        FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid JOIN pg_namespace n ON n.oid = relnamespace \
        WHERE NOT seqcycle AND seqincrement > 0 AND relpersistence <> 't' AND seqstart > -1e15 \
            AND has_sequence_privilege(seqrelid, 'SELECT, USAGE')) s \
    WHERE highest < 1e15 ORDER BY oid = ANY($1) DESC, oid <= $2, oid LIMIT 200) s";

struct Sequence {
    oid: i64,
    name: String,
    used: u64,
    capacity: u64,
}

#[derive(Default)]
struct Database {
    /// `None` before the first listing, and if there are too many.
    objects: Option<Objects>,
    listed: Option<Timestamp>,
    /// The statistics' count of changed rows at that time, and when it was last seen to be the same.
    changes: i64,
    unchanged_at: WallTime,
    events: Vec<Timestamp>,
    /// The fullest ones, and the oid of the last one that was read.
    sequences: Vec<Sequence>,
    cursor: i64,
}

impl Database {
    fn is_due(&self, changes: i64, now: Timestamp) -> bool {
        let interval = match self.events.len() {
            _ if changes == self.changes => LISTING_INTERVAL_MAX,
            count if count >= RESTLESS.0 => RESTLESS.1,
            _ => LISTING_INTERVAL_MIN,
        };
        self.listed.is_none_or(|at| now.since(at) >= interval)
    }

    async fn read_sequences(&mut self, session: &Session) -> Result<(), QueryError> {
        let fullest = Vec::from_iter(self.sequences.iter().map(|one| one.oid));
        let rows = session.query(SEQUENCES, &[&fullest, &self.cursor]).await?;
        let of = |row: &Row| Sequence {
            oid: row.get("oid"),
            name: text(row, "name"),
            used: number(row, "used").unwrap_or(0),
            capacity: number(row, "capacity").unwrap_or(0),
        };
        self.sequences = rows.iter().map(of).collect();
        self.cursor = self.sequences.last().map_or(0, |last| last.oid);
        self.sequences.sort_by_key(|one| std::cmp::Reverse(percent(one.used, one.capacity)));
        self.sequences.truncate(SEQUENCES_SHOWN);
        Ok(())
    }
}

fn object(row: &Row) -> (ObjectName, Object) {
    let kind = match &*text(row, "kind") {
        "database" => ObjectKind::Database,
        "table" => ObjectKind::Table,
        "index" => ObjectKind::Index,
        "role" => ObjectKind::Role,
        _ => ObjectKind::Setting,
    };
    let [oid, table, version, estimate, live, inserted, deleted] =
        ["oid", "table", "version", "estimate", "live", "inserted", "deleted"]
            .map(|column| row.try_get::<_, Option<i64>>(column).ok().flatten().unwrap_or(0));
    (
        ObjectName {
            kind,
            name: text(row, "name"),
            owner: row.try_get("owner").unwrap_or_default(),
        },
        Object { oid, table, version, estimate, live, inserted, deleted },
    )
}

#[derive(Default)]
pub struct CatalogWatch {
    databases: BTreeMap<Option<String>, Database>,
    idle_until: Timestamp,
    /// Oldest first.
    pub events: Vec<ServerEvent>,
}

impl CatalogWatch {
    /// A standby's statistics count no replayed changes.
    pub(crate) fn forget(&mut self) {
        self.databases.clear();
    }

    /// Lists the databases that are due. Without `config`, that is only the one of `own`.
    pub(super) async fn run(
        &mut self,
        own: &Session,
        config: Option<&PostgresConfig>,
    ) -> Result<(), QueryError> {
        let (now, wall) = (os::now(), os::wall());
        let mut before = std::mem::take(&mut self.databases);
        let rows = own.query(DATABASES, &[]).await;
        let rows = rows.inspect_err(|_| self.databases.append(&mut before))?;
        let mut due = vec![];
        for row in rows {
            let (name, is_own, changes) =
                (row.get("name"), row.get::<_, bool>("is_own"), row.get("changes"));
            let mut known = before.remove(&name).unwrap_or_default();
            known.events.retain(|at| now.since(*at) < LISTING_INTERVAL_MAX);
            if known.changes == changes {
                known.unchanged_at = wall;
            }
            if known.is_due(changes, now) && (is_own || config.is_some()) {
                due.push((known.listed, name.clone(), is_own, changes));
            }
            self.databases.insert(name, known);
        }
        due.sort();
        self.idle_until = self.idle_until.max(now - INTERVAL - INTERVAL);
        for (_, name, is_own, changes) in due {
            let began = os::now();
            if began < self.idle_until {
                break;
            }
            self.databases.entry(name.clone()).or_default().listed = Some(began);
            let listed = match (config, &name) {
                (Some(config), Some(other)) if !is_own => {
                    self.idle_until = self.idle_until + PAUSE_PER_CONNECTION;
                    match Session::connect_to(config, other).await {
                        Ok(session) => self.list(&session, name, changes, true).await,
                        Err(error) => Err(error),
                    }
                }
                _ => self.list(own, name, changes, config.is_some()).await,
            };
            listed?;
        }
        Ok(())
    }

    async fn list(
        &mut self,
        session: &Session,
        name: Option<String>,
        changes: i64,
        is_superuser: bool,
    ) -> Result<(), QueryError> {
        let asked = os::wall();
        let rows = match (&name, is_superuser) {
            (Some(_), _) => session.query(RELATIONS, &[&(RELATIONS_MAX as i64 + 1)]).await?,
            (None, true) => session.query(shared!("pg_authid"), &[]).await?,
            (None, false) => session.query(shared!("pg_roles"), &[]).await?,
        };
        self.idle_until = self.idle_until + Span(PAUSE_PER_OBJECT.0 * rows.len() as u64);
        let known = self.databases.entry(name.clone()).or_default();
        let new =
            (rows.len() <= RELATIONS_MAX).then(|| Objects::from_iter(rows.iter().map(object)));
        let both = known.objects.as_ref().zip(new.as_ref());
        let mut found = both.map_or(vec![], |(old, new)| objects::changes(old, new));
        let at =
            WallTime(known.unchanged_at.0.saturating_sub_unsigned(STATISTICS_DELAY.as_millis()));
        (known.objects, known.changes, known.unchanged_at) = (new, changes, asked);
        if !found.is_empty() {
            let more = found.len().saturating_sub(NAMED_MAX);
            found.truncate(NAMED_MAX);
            let change = ServerChange::Objects { database: name.clone(), changes: found, more };
            known.events.push(os::now());
            // The plane records an event only if it was noticed after the last one.
            let noticed = self.events.last().map_or(asked, |last| last.noticed + Span::millis(1));
            self.events.push(ServerEvent {
                noticed: noticed.max(os::wall()),
                at,
                change,
                cause: None,
            });
            self.events.drain(..self.events.len().saturating_sub(EVENTS_MAX));
        }
        if name.is_some() { known.read_sequences(session).await } else { Ok(()) }
    }

    pub(super) fn add_sequences(&self, vitals: &mut Vitals) {
        let mut all = Vec::from_iter(self.databases.values().flat_map(|one| &one.sequences));
        all.sort_by_key(|one| std::cmp::Reverse(percent(one.used, one.capacity)));
        all.truncate(SEQUENCES_SHOWN);
        vitals.set_each(Vital::SequenceUsed, all.iter().map(|one| (one.name.clone(), one.used)));
        vitals
            .set_each(Vital::SequenceLimit, all.iter().map(|one| (one.name.clone(), one.capacity)));
    }
}
