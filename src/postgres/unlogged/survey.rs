//! Finds a primary's unlogged tables that have data. The files tell whether there are any, so the catalogs
//! are read only for their names.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_config::agent::PostgresConfig;
use quorate_model::avoidable_loss::Unlogged;
use quorate_model::unlogged::Files;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use tokio::sync::{Mutex, watch};

use super::pages::{self, Method};
use super::{database_directories, names_in, relations};

/// The most tables that are named.
const LISTED_MAX: usize = 3;
/// The least time between two surveys. They also take at most one part in `PAUSE_FACTOR` of the time.
const INTERVAL: Span = Span::secs(1);
const PAUSE_FACTOR: u64 = 200;
/// How long names and sizes are reused while the same files have data.
const NAMES_INTERVAL: Span = Span::secs(30);
/// A directory's time of change is too coarse to show a second change this soon.
const SETTLED: Duration = Duration::from_secs(1);

const DATABASES: &str = "SELECT oid::text, datname::text, \
    pg_size_bytes(current_setting('shared_buffers')), current_setting('data_checksums')::bool FROM pg_database";
/// The sequences that were used, except those of unlogged tables, which start over together with their table.
const SEQUENCES: &str = "SELECT s.oid::regclass::text FROM pg_class s WHERE CASE \
    WHEN relkind = 'S' AND relpersistence = 'u' THEN pg_sequence_last_value(s.oid) IS NOT NULL END \
    AND NOT EXISTS (SELECT FROM pg_depend JOIN pg_class t ON t.oid = refobjid \
    WHERE classid = 'pg_class'::regclass AND refclassid = classid AND objid = s.oid AND t.relpersistence = 'u')";
/// State file: the tables that had data at the last survey. They are not known while the server is down.
const FILE: &str = "unlogged.json";
/// It locks no relation.
const RELATIONS: &str = "SELECT c.oid::regclass::text, c.relkind = 'r', c.relfilenode::text, \
    coalesce(t.relfilenode, 0)::text, CASE WHEN amhandler::text NOT IN ('heap_tableam_handler', \
    'bthandler', 'hashhandler', 'gisthandler', 'spghandler', 'ginhandler', 'brinhandler') \
    THEN amname::text END \
    FROM pg_class c JOIN pg_am a ON a.oid = c.relam LEFT JOIN pg_class t ON t.oid = c.reltoastrelid \
    WHERE c.relpersistence = 'u' AND c.relkind IN ('r', 'i')";

/// The bytes of each unlogged relation, by the OID of its database and its file number.
type Sizes = BTreeMap<String, BTreeMap<String, u64>>;

/// What one survey passes on to the next.
#[derive(Debug, Default)]
pub struct Survey {
    /// The unlogged relations of each directory, and its time of change when they were listed.
    listed: BTreeMap<PathBuf, (SystemTime, Vec<String>)>,
    /// The last result, the tables' files that had data then, and when that was.
    named: Option<(Unlogged, BTreeSet<PathBuf>, Timestamp)>,
    /// What a switchover would move, in whole MiB so that reports seldom change.
    files: Files,
    /// A table's file has data. The table has no name until its creation is committed.
    has_rows: bool,
}

/// The size of a main fork, in all its segments.
fn bytes_of(first: &Path) -> u64 {
    let later = (1..).map(|number| first.with_extension(number.to_string()));
    let segments = std::iter::once(first.to_owned()).chain(later);
    segments.map_while(|segment| Some(segment.metadata().ok()?.len())).sum()
}

impl Survey {
    /// The sizes, and the files of sequences and of tables that have data.
    fn read_files(&mut self, data_dir: &Path) -> io::Result<(Sizes, BTreeSet<PathBuf>)> {
        let mut before = std::mem::take(&mut self.listed);
        let (mut sizes, mut filled) = (Sizes::new(), BTreeSet::new());
        self.files = Files { count: 0, bytes: BTreeMap::new(), ..self.files };
        self.has_rows = false;
        for database in database_directories(data_dir)? {
            let directory = data_dir.join(&database);
            // A database may be dropped at any moment.
            let Ok(changed) = directory.metadata().and_then(|it| it.modified()) else { continue };
            let numbers = match before.remove(&database) {
                Some((listed, numbers)) if listed == changed => numbers,
                _ => relations(&names_in(&directory)?).map(str::to_owned).collect(),
            };
            let oid = database.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let link = database.strip_prefix("pg_tblspc").ok().and_then(|rest| rest.iter().next());
            let tablespace = link.and_then(|oid| oid.to_str()).unwrap_or_default();
            for number in &numbers {
                let bytes = bytes_of(&directory.join(number));
                let init_fork = || std::fs::read(directory.join(format!("{number}_init"))).ok();
                let method =
                    if bytes > 0 { init_fork().and_then(|it| pages::method(&it)) } else { None };
                if matches!(method, Some(Method::Heap | Method::Sequence)) {
                    filled.insert(database.join(number));
                }
                self.has_rows |= method == Some(Method::Heap);
                // A relation also has a free space map and a visibility map, which are small.
                self.files.count += if bytes > 0 { 3 } else { 1 };
                *self.files.bytes.entry(tablespace.to_owned()).or_default() += bytes;
                sizes.entry(oid.clone()).or_default().insert(number.clone(), bytes);
            }
            if changed.elapsed().is_ok_and(|age| age > SETTLED) {
                self.listed.insert(database, (changed, numbers));
            }
        }
        self.files.bytes.values_mut().for_each(|bytes| *bytes = bytes.next_multiple_of(1 << 20));
        Ok((sizes, filled))
    }

    /// The unlogged tables that have data. Unless it `is_exact`, their names may be 30 s old.
    pub async fn run(&mut self, config: &PostgresConfig, is_exact: bool) -> io::Result<Unlogged> {
        let (mut survey, data_dir) = (std::mem::take(self), config.data_dir.clone());
        let read = tokio::task::spawn_blocking(move || (survey.read_files(&data_dir), survey));
        let files;
        (files, *self) = read.await?;
        let (sizes, filled) = files?;
        if filled.is_empty() {
            return Ok(Unlogged::default());
        }
        if let Some((tables, known, at)) = &self.named
            && !is_exact
            && *known == filled
            && (tables.count > 0 || !self.has_rows)
            && os::now().since(*at) < NAMES_INTERVAL
        {
            return Ok(tables.clone());
        }
        let databases = async { Session::connect_spare(config).await?.query(DATABASES, &[]).await };
        let databases = databases.await.unwrap_or_default();
        self.files.buffers = databases.first().map_or(0, |row| row.get::<_, i64>(2) as u64);
        self.files.has_checksums = databases.first().map(|row| row.get(3));
        let mut tables = Unlogged::default();
        for (oid, sizes) in &sizes {
            let row = databases.iter().find(|row| row.get::<_, String>(0) == *oid);
            let database = row.map_or_else(|| format!("database {oid}"), |row| row.get(1));
            if row.is_none() || add_named(config, &database, sizes, &mut tables).await.is_err() {
                // The rows are at risk, whether or not they can be named.
                let own = filled.iter().filter(|file| file.with_file_name("").ends_with(oid));
                let file = |it: &PathBuf| (it.display().to_string(), database.clone(), 0);
                tables.largest.extend(own.map(file));
            }
        }
        tables.count = tables.largest.len() as u64;
        tables.largest.sort_by_key(|(.., bytes)| std::cmp::Reverse(*bytes));
        tables.largest.truncate(LISTED_MAX);
        self.named = Some((tables.clone(), filled, os::now()));
        Ok(tables)
    }
}

async fn add_named(
    config: &PostgresConfig,
    database: &str,
    sizes: &BTreeMap<String, u64>,
    tables: &mut Unlogged,
) -> Result<(), QueryError> {
    let session = Session::connect_to(config, database).await?;
    for row in session.query(SEQUENCES, &[]).await? {
        tables.largest.push((row.get(0), database.into(), 0));
    }
    for row in session.query(RELATIONS, &[]).await? {
        let (name, is_table): (String, bool) = (row.get(0), row.get(1));
        let [main, toast] = [2, 3].map(|at| sizes.get(&row.get::<_, String>(at)).map_or(0, |n| *n));
        if let Some(method) = row.get::<_, Option<String>>(4) {
            tables.unsupported.get_or_insert((format!("{name} in {database}"), method));
        }
        if is_table && main > 0 {
            tables.largest.push((name, database.into(), main + toast));
        }
    }
    Ok(())
}

/// Surveys a primary in the background. Clones share the result.
#[derive(Clone, Debug, Default)]
pub(crate) struct Surveyor {
    /// With the time at which the next survey is due.
    survey: Arc<Mutex<(Survey, Timestamp)>>,
    found: watch::Sender<Option<Unlogged>>,
    files: watch::Sender<Option<Files>>,
    file: PathBuf,
}

impl Surveyor {
    /// Starts with what an earlier agent process has found.
    pub(crate) fn recall(state_dir: &Path) -> Self {
        let file = state_dir.join(FILE);
        // It only supplies names for a record.
        let found = quorate_config::read_state(&file).ok().flatten();
        Self { found: watch::Sender::new(found), file, ..Self::default() }
    }

    fn replace(&self, tables: Option<Unlogged>) {
        let before = self.found.send_replace(tables.clone());
        if before.as_ref().map(Unlogged::to_string) != tables.as_ref().map(Unlogged::to_string) {
            let saved = match tables {
                Some(tables) => std::fs::write(&self.file, serde_json::json!(tables).to_string()),
                None => std::fs::remove_file(&self.file),
            };
            if let Err(error) = saved {
                tracing::debug!("{}: {error}", self.file.display());
            }
        }
    }

    /// The tables that had data at the last survey; `None` if there were none.
    pub(crate) fn tables(&self) -> Option<Unlogged> {
        self.found.borrow().clone()
    }

    /// The files of all unlogged relations at the last survey; `None` if there were none.
    pub(crate) fn files(&self) -> Option<Files> {
        self.files.borrow().clone()
    }

    /// Forgets the tables, because they are now empty or will be surveyed again.
    pub(crate) fn forget(&self) {
        self.files.send_replace(None);
        self.replace(None);
    }

    pub(crate) fn start_if_due(&self, config: &PostgresConfig) {
        if self.survey.try_lock().is_ok_and(|state| os::now() >= state.1) {
            os::tasks::spawn(self.clone().survey(config.clone(), false));
        }
    }

    pub(crate) async fn survey(self, config: PostgresConfig, is_exact: bool) {
        let (survey, due) = &mut *self.survey.lock().await;
        let (began, named) = (os::now(), survey.named.as_ref().map(|(.., at)| *at));
        match survey.run(&config, is_exact).await {
            Ok(tables) => {
                self.files.send_replace((survey.files.count > 0).then(|| survey.files.clone()));
                self.replace((tables.count > 0).then_some(tables));
            }
            Err(error) => tracing::debug!("cannot look for unlogged tables: {error}"),
        }
        // Reading the names is rare, and must not delay the next look at the files.
        let has_named = survey.named.as_ref().map(|(.., at)| *at) != named;
        let rest =
            if has_named { Span::ZERO } else { Span(os::now().since(began).0 * PAUSE_FACTOR) };
        *due = began + rest.clamp(INTERVAL, NAMES_INTERVAL);
    }
}
