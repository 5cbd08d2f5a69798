//! SQLite, embedded. Write-ahead log with `synchronous=FULL`: one fsync a commit, and a commit is
//! durable when it returns. Records are write-once by trigger, so that no later version of this
//! program can rewrite them by mistake.

use std::borrow::Cow;
use std::fs::File;
use std::ops::{ControlFlow, Range, RangeInclusive};
use std::path::{Path, PathBuf};

use quorate_audit as audit;
use quorate_model::record::{ChainedRecord, Record};
use rusqlite::TransactionBehavior::Immediate;
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, OpenFlags, OptionalExtension, params};

use crate::{Batch, KeyError, Keys, Receipt, Store, StoreError, blocks, format};

/// Exclusive access needs no shared-memory file, so the store can be read on a full disk. SQLite's
/// WAL is kept short.
const EXCLUSIVE_PRAGMAS: &str = "PRAGMA locking_mode=EXCLUSIVE; PRAGMA wal_autocheckpoint=64;";

/// The page cache is 128 KiB, not SQLite's 2 MB: a store mostly appends, and a plane has hundreds.
const SCHEMA: &str = "
    PRAGMA cache_size=-128;
    PRAGMA journal_mode=WAL;
    PRAGMA synchronous=FULL;
    PRAGMA busy_timeout=2000;
    CREATE TABLE IF NOT EXISTS record (number INTEGER PRIMARY KEY, hash TEXT NOT NULL, body TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS journal (id INTEGER PRIMARY KEY, body TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS document (name TEXT PRIMARY KEY, body TEXT NOT NULL);
";

const TRIGGER: &str = "CREATE TRIGGER IF NOT EXISTS record_is_final BEFORE UPDATE ON record BEGIN SELECT RAISE(ABORT, 'records are never rewritten'); END;";

/// The rows that are re-encrypted in one transaction.
const BATCH: usize = 200;
/// Journal entries kept; the oldest go first. About an hour of a five-node cluster at four reports
/// a second.
const JOURNAL_MAX: i64 = 100_000;

/// A store in one file.
#[derive(Debug)]
pub struct Sqlite {
    connection: Connection,
    place: String,
    /// The SQL that every connection runs first.
    first: &'static str,
    last: (u64, String),
    /// The file's format version. The next write migrates an older one.
    version: u32,
    keys: Keys,
    /// Whether the file lists the key for new values yet.
    lists_key: bool,
    /// The id after that of the last journal line that this connection wrote.
    journal_end: i64,
}

/// What another thread needs to read a store. An open connection and its cache take up to 2 MB, so a
/// thread that seldom reads keeps this instead.
#[derive(Clone, Debug)]
pub struct Location {
    path: PathBuf,
    keys: Keys,
}

impl Location {
    /// Opens a connection for reading only.
    pub fn open(&self) -> Result<Sqlite, StoreError> {
        Ok(Sqlite::open_read_only(&self.path)?.with_keys(self.keys.clone()))
    }
}

/// A record as it is stored.
#[derive(Debug, serde::Deserialize)]
pub(super) struct Sealed {
    pub(super) number: u64,
    pub(super) previous: String,
    pub(super) hash: String,
    /// Its JSON, which is copied byte for byte.
    #[serde(skip)]
    pub(super) body: String,
}

impl Sealed {
    pub(super) fn parse(body: &str) -> serde_json::Result<Self> {
        Ok(Self { body: body.to_owned(), ..serde_json::from_str(body)? })
    }
}

fn key_error(error: KeyError) -> rusqlite::Error {
    rusqlite::Error::ToSqlConversionFailure(Box::new(error))
}

/// A body is text, or a blob if it is encrypted.
fn stored(keys: &Keys, kind: &str, text: &str) -> rusqlite::Result<Value> {
    let encrypted = keys.encrypt(kind, text.as_bytes()).map_err(key_error)?;
    Ok(encrypted.map_or_else(|| Value::Text(text.into()), Value::Blob))
}

fn text<'a>(keys: &Keys, kind: &str, body: ValueRef<'a>) -> rusqlite::Result<Cow<'a, str>> {
    let ValueRef::Blob(value) = body else { return Ok(body.as_str()?.into()) };
    let plain = keys.decrypt(kind, value).map_err(key_error)?;
    Ok(String::from_utf8(plain).map_err(|_| key_error(KeyError::Damaged))?.into())
}

impl Sqlite {
    /// Opens the file, creating it if needed.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be opened or is not a quorate store.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        Self::open_with_keys(path, Keys::default())
    }

    /// Like [`Sqlite::open`], for a store that is or becomes encrypted.
    ///
    /// # Errors
    /// [`StoreError`], also if the store needs a key that `keys` lacks.
    pub fn open_with_keys(path: &Path, keys: Keys) -> Result<Self, StoreError> {
        Self::open_with(path, "", keys)
    }

    /// Opens the file exclusively, creating it if needed.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be opened, is not a quorate store, or is in use by another
    /// process.
    pub fn open_alone(path: &Path) -> Result<Self, StoreError> {
        Self::open_with(path, EXCLUSIVE_PRAGMAS, Keys::default())
    }

    /// Opens a second connection to a store that this process has open, for reading only.
    ///
    /// # Errors
    /// [`StoreError`] when it cannot be opened.
    pub fn open_read_only(path: &Path) -> Result<Self, StoreError> {
        let place = path.display().to_string();
        let connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)
            .map_err(|source| StoreError::of(place.clone(), "be opened", source))?;
        Ok(Self {
            connection,
            place,
            first: "",
            last: (0, String::new()),
            version: format::VERSION,
            keys: Keys::default(),
            lists_key: false,
            journal_end: 0,
        })
    }

    /// Gives a read-only connection its keys.
    #[must_use]
    pub fn with_keys(self, keys: Keys) -> Self {
        Self { keys, ..self }
    }

    pub fn location(&self) -> Location {
        Location { path: PathBuf::from(&self.place), keys: self.keys.clone() }
    }

    /// The id after that of the last journal line that this connection wrote.
    pub fn journal_end(&self) -> i64 {
        self.journal_end
    }

    /// The journal lines with these ids, unless they have been pruned.
    pub fn journal_lines(&self, ids: Range<i64>) -> Result<Vec<String>, StoreError> {
        let failed = self.failed("be read");
        let query = "SELECT id, body FROM journal WHERE id >= ?1 ORDER BY id";
        let mut statement = self.connection.prepare_cached(query).map_err(&failed)?;
        let read = |row: &rusqlite::Row<'_>| {
            Ok((row.get::<_, i64>(0)?, text(&self.keys, "journal", row.get_ref(1)?)?.into_owned()))
        };
        let mut lines = vec![];
        for row in statement.query_map([ids.start], read).map_err(&failed)? {
            let (last, body) = row.map_err(&failed)?;
            let first = last.saturating_sub(blocks::count(&body) - 1);
            if first >= ids.end {
                break;
            }
            let unpacked = blocks::unpack(&body).ok_or_else(|| StoreError::Damaged {
                place: self.place.clone(),
                what: "a block of the journal",
                why: format!("lines {first} to {last} cannot be unpacked"),
            })?;
            let numbered = (first..=last).zip(unpacked);
            lines.extend(numbered.filter_map(|(id, line)| ids.contains(&id).then_some(line)));
        }
        Ok(lines)
    }

    /// The path of the file.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// The keys that it was opened with.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// The number and hash of the last record.
    pub(super) fn last(&self) -> &(u64, String) {
        &self.last
    }

    pub(super) fn hash_of(&self, number: u64) -> Result<Option<String>, StoreError> {
        let query = "SELECT hash FROM record WHERE number = ?1";
        let number = number.cast_signed();
        let hash = self.connection.query_row(query, [number], |row| row.get(0));
        hash.optional().map_err(self.failed("be read"))
    }

    /// Every document, as (name, contents).
    pub(super) fn documents(&self) -> Result<Vec<(String, String)>, StoreError> {
        let document = |row: &rusqlite::Row<'_>| {
            let name: String = row.get(0)?;
            let contents = text(&self.keys, &name, row.get_ref(1)?)?.into_owned();
            Ok((name, contents))
        };
        let statement = self.connection.prepare("SELECT name, body FROM document");
        let all = statement.and_then(|mut statement| statement.query_map([], document)?.collect());
        all.map_err(self.failed("be read"))
    }

    /// Reads one document from another process's store; `None` if it is missing or unreadable.
    pub fn document_of(path: &Path, name: &str) -> Option<String> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE;
        let connection = Connection::open_with_flags(path, flags).ok()?;
        connection.execute_batch(EXCLUSIVE_PRAGMAS).ok()?;
        let asked = "SELECT body FROM document WHERE name = ?1";
        connection.query_row(asked, [name], |row| row.get(0)).ok()
    }

    fn open_with(path: &Path, first: &'static str, keys: Keys) -> Result<Self, StoreError> {
        let place = path.display().to_string();
        let failed = |source| StoreError::of(place.clone(), "be opened", source);
        let connection = Connection::open(path).map_err(failed)?;
        connection.execute_batch(first).map_err(failed)?;
        let version = format::version(&connection).map_err(failed)?;
        if version > format::ENCRYPTED {
            return Err(StoreError::TooNew { place, found: version });
        }
        let needed = format::keys(&connection, version).map_err(failed)?;
        for id in &needed {
            keys.find(&hex::decode(id).unwrap_or_default()).map_err(|e| failed(key_error(e)))?;
        }
        let lists_key = keys.current_id().is_some_and(|id| needed.contains(&id));
        connection
            .execute_batch(SCHEMA)
            .and_then(|()| connection.execute_batch(TRIGGER))
            .map_err(failed)?;
        let last = connection
            .query_row("SELECT number, hash FROM record ORDER BY number DESC LIMIT 1", [], |row| {
                Ok((row.get::<_, i64>(0)?, row.get(1)?))
            })
            .optional()
            .map_err(failed)?
            .map_or((0, audit::GENESIS.to_owned()), |(number, hash)| {
                (u64::try_from(number).unwrap_or(0), hash)
            });
        Ok(Self { connection, place, first, last, version, keys, lists_key, journal_end: 0 })
    }

    /// Copies the store to a new file, fsyncs it, and renames it over the current one. Afterwards,
    /// no data that an earlier process failed to write exists only in the page cache.
    ///
    /// # Errors
    /// [`StoreError`]; the current file is still in place.
    pub fn rewrite(&mut self) -> Result<(), StoreError> {
        let path = PathBuf::from(&self.place);
        let beside = |end: &str| PathBuf::from(format!("{}{end}", self.place));
        let (next, log) = (beside("-next"), beside("-wal"));
        let doing = "be copied to a new file";
        let io = |e: std::io::Error| StoreError::of_io(self.place.clone(), doing, &e);
        let made = remove_if_there(&next).map_err(io).and_then(|()| {
            self.connection
                .execute("VACUUM INTO ?1", [next.display().to_string()])
                .map_err(self.failed(doing))?;
            File::open(&next).and_then(|file| file.sync_all()).map_err(io)
        });
        if let Err(error) = made {
            // Remove a partial copy. If that fails, the next attempt removes it.
            let _ = std::fs::remove_file(&next);
            return Err(error);
        }
        // Closing checkpoints SQLite's WAL into the file. A leftover WAL would be applied to the
        // new file.
        let none = Connection::open_in_memory().map_err(self.failed(doing))?;
        let closed = std::mem::replace(&mut self.connection, none).close();
        let closed = closed.map_err(|(_, error)| self.failed(doing)(error)).and_then(|()| {
            if std::fs::metadata(&log).map_or(0, |m| m.len()) > 0 {
                return Err(io(std::io::Error::other("its -wal file could not be checkpointed")));
            }
            let directory = path.parent().unwrap_or(Path::new("."));
            std::fs::rename(&next, &path)
                .and_then(|()| File::open(directory)?.sync_all())
                .map_err(io)
        });
        *self = Self::open_with(&path, self.first, self.keys.clone())?;
        closed
    }

    /// Hands the records with these numbers to `each`, in order and as they are stored.
    ///
    /// # Errors
    /// [`StoreError`] when the store cannot be read.
    pub fn scan(
        &self,
        numbers: RangeInclusive<u64>,
        mut each: impl FnMut(u64, &str) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let bounds =
            [numbers.start(), numbers.end()].map(|n| i64::try_from(*n).unwrap_or(i64::MAX));
        let mut scan = || {
            let mut statement = self.connection.prepare_cached(
                "SELECT number, body FROM record WHERE number BETWEEN ?1 AND ?2 ORDER BY number",
            )?;
            let mut rows = statement.query(bounds)?;
            while let Some(row) = rows.next()? {
                let number = row.get::<_, i64>(0)?.unsigned_abs();
                if each(number, &text(&self.keys, "record", row.get_ref(1)?)?).is_break() {
                    break;
                }
            }
            Ok(())
        };
        scan().map_err(self.failed("be read"))
    }

    /// Chains new records to the last one.
    pub(super) fn seal(&self, records: &[Record]) -> Vec<Sealed> {
        let (mut number, mut last) = self.last.clone();
        let seal = |record: &Record| {
            number += 1;
            let sealed = audit::seal(number, &last, record.clone());
            // Plain data: it serialises without failing.
            let body = serde_json::to_string(&sealed).unwrap_or_default();
            last.clone_from(&sealed.hash);
            Sealed { number, previous: sealed.previous, hash: sealed.hash, body }
        };
        records.iter().map(seal).collect()
    }

    /// Makes all of it durable in one transaction.
    pub(super) fn write(
        &mut self,
        records: &[Sealed],
        journal: &[String],
        documents: &[(&str, String)],
    ) -> Result<(), StoreError> {
        let failed = self.failed("make a decision durable");
        let keys = &self.keys;
        let mut journal_end = self.journal_end;
        let mut write = || {
            let transaction = self.connection.transaction_with_behavior(Immediate)?;
            format::migrate(&transaction, self.version)?;
            if let Some(id) = keys.current_id().filter(|_| !self.lists_key) {
                format::add_key(&transaction, &id)?;
            }
            for Sealed { number, hash, body, .. } in records {
                transaction
                    .prepare_cached("INSERT INTO record (number, hash, body) VALUES (?1, ?2, ?3)")?
                    .execute(params![number.cast_signed(), hash, stored(keys, "record", body)?])?;
            }
            for entry in journal {
                let count = blocks::count(entry);
                transaction
                    .prepare_cached(
                        "INSERT INTO journal (id, body) \
                        VALUES (coalesce((SELECT max(id) FROM journal), 0) + ?1, ?2)",
                    )?
                    .execute(params![count, stored(keys, "journal", entry)?])?;
                let id = transaction.last_insert_rowid();
                journal_end = id + 1;
                if id % 1_000 < count {
                    transaction
                        .execute("DELETE FROM journal WHERE id <= ?1", [id - JOURNAL_MAX])?;
                }
            }
            for (name, contents) in documents {
                transaction
                    .prepare_cached(
                        "INSERT INTO document (name, body) VALUES (?1, ?2) ON CONFLICT (name) \
                        DO UPDATE SET body = excluded.body",
                    )?
                    .execute(params![name, stored(keys, name, contents)?])?;
            }
            transaction.commit()
        };
        write().map_err(failed)?;
        self.journal_end = journal_end;
        (self.version, self.lists_key) = (self.version.max(format::VERSION), true);
        if let Some(last) = records.last() {
            self.last = (last.number, last.hash.clone());
        }
        Ok(())
    }

    /// Stores every value again with the key for new values, or unencrypted if there is none, in one
    /// transaction. The file is then rewritten, so that no free page keeps an old value. No other
    /// process may have it open.
    ///
    /// # Errors
    /// [`StoreError`]; the store still opens with the same keys.
    pub fn reencrypt(&mut self) -> Result<(), StoreError> {
        self.reencrypt_rows(|| {})?;
        self.rewrite()
    }

    /// Gives every value the current key, and returns how many had another. The transactions are short,
    /// so that another connection can write during each `pause`.
    pub fn reencrypt_rows(&mut self, pause: impl Fn()) -> Result<u64, StoreError> {
        let failed = self.failed("be encrypted");
        let keys = &self.keys;
        let mut count = 0;
        let list_key = |connection: &Connection| {
            keys.current_id().map_or(Ok(()), |id| format::add_key(connection, &id))
        };
        let mut reencrypt = || {
            self.connection.set_db_config(SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
            self.connection.pragma_update(None, "secure_delete", true)?;
            for (table, kind) in
                [("record", "'record'"), ("journal", "'journal'"), ("document", "name")]
            {
                let select = format!(
                    "SELECT rowid, {kind}, body FROM {table} WHERE rowid > ?1 ORDER BY rowid LIMIT {BATCH}"
                );
                let update = format!("UPDATE {table} SET body = ?2 WHERE rowid = ?1");
                let read = |row: &rusqlite::Row<'_>| {
                    let (kind, body): (String, _) = (row.get(1)?, row.get_ref(2)?);
                    let is_old = !keys.is_current(body.as_blob().ok());
                    Ok((
                        row.get(0)?,
                        is_old.then(|| text(keys, &kind, body).map(Cow::into_owned)).transpose()?,
                        kind,
                    ))
                };
                let mut last = Some(0_i64);
                while let Some(after) = last {
                    let transaction = self.connection.transaction_with_behavior(Immediate)?;
                    format::migrate(&transaction, format::version(&transaction)?)?;
                    list_key(&transaction)?;
                    let rows: Vec<(i64, _, _)> = transaction
                        .prepare(&select)?
                        .query_map([after], read)?
                        .collect::<Result<_, _>>()?;
                    for (id, body, kind) in &rows {
                        let Some(body) = body else { continue };
                        transaction
                            .prepare_cached(&update)?
                            .execute(params![id, stored(keys, kind, body)?])?;
                        count += 1;
                    }
                    transaction.commit()?;
                    last = rows.get(BATCH - 1).map(|(id, ..)| *id);
                    pause();
                }
            }
            let transaction = self.connection.transaction_with_behavior(Immediate)?;
            format::clear_keys(&transaction)?;
            list_key(&transaction)?;
            transaction.commit()
        };
        let done = reencrypt();
        done.and(self.connection.set_db_config(SQLITE_DBCONFIG_ENABLE_TRIGGER, true))
            .map(|_| count)
            .map_err(failed)
    }

    fn failed(&self, doing: &'static str) -> impl Fn(rusqlite::Error) -> StoreError + use<> {
        let place = self.place.clone();
        move |source| StoreError::of(place.clone(), doing, source)
    }
}

fn remove_if_there(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

impl Store for Sqlite {
    fn append(&mut self, batch: &Batch<'_>) -> Result<Receipt, StoreError> {
        self.write(&self.seal(batch.records), batch.journal, batch.documents)?;
        Ok(Receipt { at: batch.at })
    }

    fn document(&self, name: &str) -> Result<Option<String>, StoreError> {
        let mut statement = self
            .connection
            .prepare_cached("SELECT body FROM document WHERE name = ?1")
            .map_err(self.failed("be read"))?;
        statement
            .query_row([name], |row| Ok(text(&self.keys, name, row.get_ref(0)?)?.into_owned()))
            .optional()
            .map_err(self.failed("be read"))
    }

    fn records(&self, first: u64, limit: usize) -> Result<Vec<ChainedRecord>, StoreError> {
        let failed = self.failed("be read");
        let mut statement = self
            .connection
            .prepare_cached("SELECT body FROM record WHERE number >= ?1 ORDER BY number LIMIT ?2")
            .map_err(&failed)?;
        let bounds =
            [i64::try_from(first).unwrap_or(i64::MAX), i64::try_from(limit).unwrap_or(i64::MAX)];
        let rows = statement
            .query_map(bounds, |row| Ok(text(&self.keys, "record", row.get_ref(0)?)?.into_owned()))
            .map_err(&failed)?;
        rows.map(|row| {
            let body = row.map_err(&failed)?;
            serde_json::from_str(&body).map_err(|e| StoreError::Damaged {
                place: self.place.clone(),
                what: "a record",
                why: e.to_string(),
            })
        })
        .collect()
    }

    fn record_count(&self) -> Result<u64, StoreError> {
        let count: i64 = self
            .connection
            .query_row("SELECT coalesce(max(number), 0) FROM record", [], |row| row.get(0))
            .map_err(self.failed("be read"))?;
        Ok(u64::try_from(count).unwrap_or(0))
    }

    fn journal(&self) -> Result<Vec<String>, StoreError> {
        self.journal_lines(0..i64::MAX)
    }
}
