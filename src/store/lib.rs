//! Durable storage for the hash-chained audit log, the journal of inputs, and small named documents
//! such as a voter's record or an engine's snapshot.
//!
//! `Store::append` makes a whole `Batch` durable in one transaction, and returns the `Receipt` that
//! releases the decision's effects. `Sqlite` is the embedded default, and `etcd` shares it between
//! several planes. Both pass the same conformance tests. With
//! `Keys`, everything is stored encrypted.
//!
//! It decides nothing, and does not interpret the documents.

pub mod blocks;
mod encryption;
pub mod etcd;
pub mod format;
pub mod revisions;
mod sqlite;
mod state_dir;

#[cfg(test)]
mod conformance;

pub(crate) use encryption::KeyError;
pub use encryption::{Key, Keys};
pub use sqlite::Location;
pub use sqlite::Sqlite;
pub use state_dir::{StateDir, read_token, write_token};

use quorate_audit::{Broken, Verifier};
use quorate_model::Timestamp;
use quorate_model::record::{ChainedRecord, Durable, Record};

/// Why a store operation failed. After a failed write, no effects are released.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Any other SQLite error, such as a locked database or a foreign schema.
    #[error("the store at {place} could not {doing}: {source}")]
    Database {
        /// The path of the store.
        place: String,
        /// The operation, worded to follow "could not".
        doing: &'static str,
        /// The error as SQLite reported it.
        source: rusqlite::Error,
    },
    /// The disk is full. Earlier contents are intact.
    #[error("the store at {place} could not {doing}: no disk space left ({source})")]
    Full {
        /// The path of the store.
        place: String,
        /// The operation, worded to follow "could not".
        doing: &'static str,
        /// SQLite's report that the disk is full.
        source: rusqlite::Error,
    },
    /// The disk failed or the file is corrupt. Data read back now may exist only in the page cache.
    #[error(
        "the store at {place} could not {doing}: {source}. Data read back now may never have \
         reached the disk, so this process exits. Its service manager restarts it, and an agent \
         then copies its store to a new file before it votes. Hint: check the disk (dmesg)"
    )]
    Broken {
        /// The path of the store.
        place: String,
        /// The operation, worded to follow "could not".
        doing: &'static str,
        /// SQLite's report of the I/O error or corruption.
        source: rusqlite::Error,
    },
    /// The store was replaced while this process ran: a volume was mounted there, or a directory
    /// was restored.
    #[error(
        "{place} is a store of {whose} that this process did not write (was a volume mounted \
         there, or a directory restored?): this process exits, and the next one uses that \
         store. Hint: restart it manually if no service manager does"
    )]
    Returned {
        /// The path of the store.
        place: String,
        /// The member whose voter record is in it.
        whose: String,
    },
    /// A later release wrote it.
    #[error(
        "the store at {place} has format version {found}, and this release reads up to version {}. \
         Hint: run the release that wrote it, or a later one",
        format::ENCRYPTED
    )]
    TooNew {
        /// The path of the store.
        place: String,
        /// Its format version.
        found: u32,
    },
    /// Stored data cannot be parsed.
    #[error("the store at {place} contains data that cannot be read as {what}: {why}")]
    Damaged {
        /// The path of the store.
        place: String,
        /// What the data should be, such as "a record".
        what: &'static str,
        /// The parse error.
        why: String,
    },
    /// An encryption key is missing, or an encrypted value is damaged.
    #[error("the store at {place} cannot be read: {source}")]
    Key {
        /// The path of the store.
        place: String,
        /// What is wrong.
        source: KeyError,
    },
    /// No member of etcd answered.
    #[error("etcd cannot be reached ({why})")]
    EtcdUnavailable {
        /// Each member's error.
        why: String,
    },
    /// etcd refused a request, which had no effect.
    #[error("etcd refused a request ({why})")]
    EtcdRefused {
        /// etcd's message.
        why: String,
    },
    /// The plane has lost the lead. Its last write may have been stored, and is then carried out by
    /// the next leader.
    #[error("this plane no longer leads: {why}")]
    NotLeader {
        /// What ended its term.
        why: String,
    },
    /// The local copy cannot be used together with etcd, as a message.
    #[error("{0}")]
    Replica(String),
}

impl StoreError {
    /// Classifies an SQLite error: disk full, disk failure, or anything else.
    fn of(place: String, doing: &'static str, source: rusqlite::Error) -> Self {
        use rusqlite::ffi::{self, ErrorCode};
        if let rusqlite::Error::ToSqlConversionFailure(cause) = &source
            && let Some(source) = cause.downcast_ref::<KeyError>().cloned()
        {
            return Self::Key { place, source };
        }
        match source.sqlite_error().map(|e| (e.code, e.extended_code.get())) {
            Some((ErrorCode::DiskFull, _) | (_, ffi::SQLITE_IOERR_SHMSIZE)) => {
                Self::Full { place, doing, source }
            }
            Some((
                ErrorCode::SystemIoFailure | ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase,
                _,
            )) => Self::Broken { place, doing, source },
            _ => Self::Database { place, doing, source },
        }
    }

    /// Classifies a file I/O error in the same way.
    fn of_io(place: String, doing: &'static str, error: &std::io::Error) -> Self {
        use rusqlite::ffi;
        let code = match error.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => ffi::SQLITE_FULL,
            std::io::ErrorKind::NotFound | std::io::ErrorKind::PermissionDenied => ffi::SQLITE_PERM,
            _ => ffi::SQLITE_IOERR,
        };
        let text = Some(error.to_string());
        Self::of(place, doing, rusqlite::Error::SqliteFailure(ffi::Error::new(code), text))
    }

    /// Whether the disk failed, so that nothing this process reads back can be trusted.
    pub fn is_broken(&self) -> bool {
        matches!(self, Self::Broken { .. })
    }

    /// Whether the store has to be opened again before it can be used.
    pub fn is_final(&self) -> bool {
        self.is_broken() || matches!(self, Self::NotLeader { .. } | Self::Replica(_))
    }
}

/// The document that shows a cluster as managed. It holds the time at which its configuration files
/// were read, and `null` once the cluster has been removed.
pub const MANAGED: &str = "managed";

/// The contents of [`MANAGED`].
pub fn managed(store: &dyn Store) -> Result<Option<quorate_model::WallTime>, StoreError> {
    Ok(parsed(store, MANAGED)?.flatten())
}

/// A JSON document; `None` only if the store has none of that name.
pub fn parsed<T: serde::de::DeserializeOwned>(
    store: &dyn Store,
    name: &'static str,
) -> Result<Option<T>, StoreError> {
    let parsed = store.document(name)?.map(|text| serde_json::from_str(&text)).transpose();
    parsed.map_err(|error| StoreError::Damaged {
        place: format!("the document {name}"),
        what: "JSON",
        why: error.to_string(),
    })
}

/// What one decision writes, in one transaction.
#[derive(Debug, Default)]
pub struct Batch<'a> {
    /// The timestamp of the decision.
    pub at: Timestamp,
    /// Records to append to the audit log.
    pub records: &'a [Record],
    /// Journal lines since the last batch, ending with this decision's.
    pub journal: &'a [String],
    /// Documents to replace: (name, contents).
    pub documents: &'a [(&'a str, String)],
}

/// Proof that a batch is durable. Only a store can make one.
#[derive(Debug)]
pub struct Receipt {
    at: Timestamp,
}

impl Durable for Receipt {
    fn at(&self) -> Timestamp {
        self.at
    }
}

/// Storage for audit records, journal lines and documents.
pub trait Store: Send {
    /// Makes a batch durable atomically.
    ///
    /// # Errors
    /// [`StoreError`]; nothing was stored.
    fn append(&mut self, batch: &Batch<'_>) -> Result<Receipt, StoreError>;

    /// A document by name.
    ///
    /// # Errors
    /// [`StoreError`] when the store cannot be read.
    fn document(&self, name: &str) -> Result<Option<String>, StoreError>;

    /// Records from `first` on, at most `limit`.
    ///
    /// # Errors
    /// [`StoreError`] when the store cannot be read.
    fn records(&self, first: u64, limit: usize) -> Result<Vec<ChainedRecord>, StoreError>;

    /// How many records there are.
    ///
    /// # Errors
    /// [`StoreError`] when the store cannot be read.
    fn record_count(&self) -> Result<u64, StoreError>;

    /// Journal entries, oldest first.
    ///
    /// # Errors
    /// [`StoreError`] when the store cannot be read.
    fn journal(&self) -> Result<Vec<String>, StoreError>;
}

/// Reads the whole chain and checks it. `Ok` is the number of records.
///
/// # Errors
/// [`StoreError`] when the store cannot be read.
pub fn verify(store: &dyn Store) -> Result<Result<u64, Broken>, StoreError> {
    const PAGE: usize = 1_000;
    let mut verifier = Verifier::default();
    loop {
        let page = store.records(verifier.so_far().0 + 1, PAGE)?;
        if page.is_empty() {
            return Ok(Ok(verifier.so_far().0));
        }
        for record in &page {
            if let Err(broken) = verifier.check(record) {
                return Ok(Err(broken));
            }
        }
    }
}
