//! The store's format version, kept in SQLite's `user_version`, and its migrations.
//!
//! Opening a store never changes its version: `quorate replay` may be pointed at the store of a
//! running, older control plane, and an agent has to read its store on a full disk. Migrations run
//! inside the first transaction that writes, so readers must accept every earlier version.

use rusqlite::Connection;

/// The format version that this release writes.
pub const VERSION: u32 = 2;

/// The version of a store that has encrypted values, and the newest that this release reads. Other
/// stores keep [`VERSION`], so that earlier releases still open them.
pub(crate) const ENCRYPTED: u32 = 3;

/// Entry N is the SQL that turns version N + 1 into version N + 2.
const MIGRATIONS: [&str; VERSION as usize - 1] = [
    // Version 2 adds the documents `approvals` and `runbooks`, which may be absent.
    "",
];

/// The version of an open store. Version 1 did not record it.
pub(super) fn version(connection: &Connection) -> rusqlite::Result<u32> {
    connection.pragma_query_value(None, "user_version", |row| row.get(0)).map(|v: u32| v.max(1))
}

/// Brings a store of version `from` up to date, inside the caller's transaction.
pub(super) fn migrate(transaction: &Connection, from: u32) -> rusqlite::Result<()> {
    if from >= VERSION {
        return Ok(());
    }
    for sql in MIGRATIONS.iter().skip(from as usize - 1) {
        transaction.execute_batch(sql)?;
    }
    transaction.pragma_update(None, "user_version", VERSION)
}

/// Notes that the store has values with this key, inside the caller's transaction.
pub(super) fn add_key(transaction: &Connection, id: &str) -> rusqlite::Result<()> {
    transaction.execute_batch("CREATE TABLE IF NOT EXISTS encryption_key (id TEXT PRIMARY KEY)")?;
    transaction.execute("INSERT OR IGNORE INTO encryption_key (id) VALUES (?1)", [id])?;
    transaction.pragma_update(None, "user_version", ENCRYPTED)
}

/// Notes that the store has no encrypted values.
pub(super) fn clear_keys(transaction: &Connection) -> rusqlite::Result<()> {
    transaction.execute_batch("DROP TABLE IF EXISTS encryption_key")?;
    transaction.pragma_update(None, "user_version", VERSION)
}

/// The ids of the keys that a store of this version needs.
pub(super) fn keys(connection: &Connection, version: u32) -> rusqlite::Result<Vec<String>> {
    if version < ENCRYPTED {
        return Ok(vec![]);
    }
    connection.prepare("SELECT id FROM encryption_key")?.query_map([], |row| row.get(0))?.collect()
}
