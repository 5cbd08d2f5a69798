//! The store's format version, kept in SQLite's `user_version`, and its migrations.
//!
//! Opening a store never changes its version: `quorate replay` may be pointed at the store of a
//! running, older control plane, and an agent has to read its store on a full disk. Migrations run
//! inside the first transaction that writes, so readers must accept every earlier version.

use rusqlite::Connection;

/// The format version that this release writes.
pub const VERSION: u32 = 2;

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
    if from == VERSION {
        return Ok(());
    }
    for sql in MIGRATIONS.iter().skip(from as usize - 1) {
        transaction.execute_batch(sql)?;
    }
    transaction.pragma_update(None, "user_version", VERSION)
}
