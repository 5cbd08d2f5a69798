//! Copies of the primary's logical slots on a standby of PostgreSQL 13 to 16.
//!
//! A server reads slots from its files only when it starts, so a new copy costs a restart. From then on
//! the copy is advanced to what the consumer has confirmed, and never further. It is usable once it has
//! reached a position that the original had while the primary already kept catalog rows for this standby,
//! and once it can decode from its restart position as the original does.
//!
//! Empty files in a slot's directory say that it is a copy, that it is usable, and that it was a primary's.
//! PostgreSQL removes them with the slot. Slot names need no quoting.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::message::message;
use quorate_model::{Lsn, NodeId, Span};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::{self, QueryError};
use serde::Deserialize;

use super::{Result, as_json, is_true, parse, rows};
use crate::conninfo::query_peer;

const COPY: &str = "quorate_copy";
const USABLE: &str = "quorate_usable";
const ORIGINAL: &str = "quorate_original";
const REPLAY_WAIT: Span = Span::secs(5);

const SLOTS: &str = "SELECT slot_name AS name, database, active, \
    concat_ws(' ', datoid, plugin, to_jsonb(s)->>'two_phase') AS options, \
    wal_status IS NOT DISTINCT FROM 'lost' AS lost, catalog_xmin IS NOT NULL AS keeps_catalog, \
    restart_lsn - '0/0' AS restart, confirmed_flush_lsn - '0/0' AS confirmed \
    FROM pg_replication_slots s WHERE NOT temporary";

#[derive(Deserialize)]
struct Slot {
    name: String,
    /// `None` for a physical slot.
    database: Option<String>,
    /// What a copy must share with its original.
    options: String,
    active: bool,
    lost: bool,
    keeps_catalog: bool,
    restart: Option<u64>,
    /// `None` until a logical slot has been created completely.
    confirmed: Option<u64>,
}

fn directory(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join("pg_replslot").join(name)
}

pub(crate) fn is_usable(data_dir: &Path, name: &str) -> bool {
    directory(data_dir, name).join(USABLE).exists()
}

/// Creates or removes an empty file.
pub fn mark(directory: &Path, marker: &str, is_set: bool) -> std::io::Result<()> {
    match (directory.join(marker), is_set) {
        (file, true) if !file.exists() => std::fs::write(file, ""),
        (file, false) if file.exists() => std::fs::remove_file(file),
        _ => Ok(()),
    }
}

/// Removes copies that the running server has not loaded. On a primary, the others become originals.
pub async fn tidy(session: &Session, data_dir: &Path) -> Result {
    let is_standby = is_true(session, "pg_is_in_recovery()").await?;
    let loaded = session.values("SELECT slot_name FROM pg_replication_slots").await?;
    let all = data_dir.join("pg_replslot").read_dir()?.flatten().map(|entry| entry.path());
    for slot in all.filter(|slot| slot.join(COPY).exists()) {
        if !loaded.iter().any(|name| slot.ends_with(name)) {
            std::fs::remove_dir_all(slot)?;
        } else if !is_standby {
            [USABLE, COPY].iter().try_for_each(|marker| mark(&slot, marker, false))?;
        }
    }
    let originals = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' \
                     AND NOT temporary AND confirmed_flush_lsn IS NOT NULL AND NOT pg_is_in_recovery()";
    for name in session.values(originals).await? {
        mark(&directory(data_dir, &name), ORIGINAL, true)?;
    }
    Ok(())
}

/// The local server and the primary that it streams from.
pub struct Standby<'a> {
    pub config: &'a AgentConfig,
    pub postgres: &'a PostgresConfig,
    pub session: &'a Session,
    pub primary: &'a NodeId,
}

/// The position from which each copy is usable.
pub type Thresholds = BTreeMap<String, u64>;

impl Standby<'_> {
    async fn ask_primary(&self, sql: &str) -> Result<Vec<String>> {
        let answer = query_peer(self.config, self.postgres, self.primary, sql).await;
        Ok(answer.map_err(|why| format!("cannot read the slots of {}: {why}", self.primary))?)
    }

    async fn originals(&self) -> Result<Vec<Slot>> {
        let lines =
            self.ask_primary(&as_json(&format!("{SLOTS} AND NOT pg_is_in_recovery()"))).await?;
        // A primary has at least the slots of its peers.
        if lines.is_empty() {
            Err(format!("{} is not a primary", self.primary).into())
        } else {
            parse(&lines)
        }
    }

    /// Advances the copies, and drops those without an original. Returns the slots that have no copy.
    pub async fn advance(&self, thresholds: &mut Thresholds) -> Result<Vec<String>> {
        let mut originals = self.originals().await?;
        let local = rows::<Slot>(self.session, SLOTS).await?;
        let through = self.session.values("SELECT slot_name FROM pg_stat_wal_receiver").await?;
        let is_protected =
            originals.iter().any(|slot| through.contains(&slot.name) && slot.keeps_catalog);
        originals.retain(|slot| slot.confirmed.is_some() && !slot.lost);
        thresholds.retain(|name, _| is_protected && local.iter().any(|slot| slot.name == *name));
        let mut failure = None;
        for copy in local.iter().filter(|slot| slot.database.is_some() && !slot.active) {
            let files = directory(&self.postgres.data_dir, &copy.name);
            let original = originals
                .iter()
                .find(|slot| slot.name == copy.name && slot.options == copy.options);
            let is_owners = [COPY, ORIGINAL].iter().all(|marker| !files.join(marker).exists());
            if original.is_some() && is_owners && !self.config.cluster.asks_for_slot_copies() {
                let why = message!("it has a slot {} that quorate did not create", copy.name)
                    .hint("drop it there");
                failure = failure.or(Some(why.into()));
                continue;
            }
            mark(&files, COPY, original.is_some() || files.join(COPY).exists())?;
            match original.filter(|_| !copy.lost).and_then(|slot| slot.confirmed) {
                Some(confirmed) => {
                    let was_usable = files.join(USABLE).exists();
                    let decodes = was_usable
                        || self.take_snapshot(copy).await?
                        // Without a snapshot, the original begins at the same record.
                        || original.is_some_and(|slot| slot.restart == copy.restart);
                    let is_current = was_usable && copy.confirmed >= Some(confirmed);
                    let reached = if is_current {
                        Ok(confirmed)
                    } else {
                        self.advance_to(copy, confirmed).await
                    };
                    let from = is_protected
                        .then(|| *thresholds.entry(copy.name.clone()).or_insert(confirmed));
                    let is_usable = from
                        .zip(reached.as_ref().ok())
                        .is_some_and(|(from, reached)| *reached >= from);
                    mark(&files, USABLE, is_usable && decodes)?;
                    failure = failure.or(reached.err());
                    if through.concat().is_empty() {
                        let why = message!("the primary keeps no catalog rows for the copy yet")
                            .hint("upgrade its agent to 0.17.0 or later");
                        failure = failure.or(Some(why.into()));
                    }
                }
                None if files.join(COPY).exists() => {
                    sql::drop_slot(self.session, &copy.name).await?
                }
                // A slot that a role change left behind may hold changes that exist nowhere else.
                None => {}
            }
        }
        let missing = originals
            .into_iter()
            .map(|slot| slot.name)
            .filter(|name| local.iter().all(|slot| slot.name != *name));
        failure.map_or(Ok(missing.collect()), Err)
    }

    /// Copies the snapshot with which decoding begins at the copy's restart position, and returns whether there is
    /// one. Without it, the server would skip all changes until it has built its own. A restart would remove it
    /// before the copy is loaded, so `fetch` cannot bring it.
    async fn take_snapshot(&self, copy: &Slot) -> Result<bool> {
        let restart = copy.restart.unwrap_or_default();
        let name =
            format!("pg_logical/snapshots/{:X}-{:X}.snap", restart >> 32, restart % (1 << 32));
        let file = self.postgres.data_dir.join(&name);
        if !file.exists() {
            let read =
                format!("SELECT encode(pg_read_binary_file('{name}', 0, 1 << 26, true), 'hex')");
            let snapshot = hex::decode(self.ask_primary(&read).await?.concat())?;
            if !snapshot.is_empty() {
                os::write_durably(&file, snapshot)?;
            }
        }
        Ok(file.exists())
    }

    /// Returns the position that the copy has reached, which is limited by replay.
    async fn advance_to(&self, copy: &Slot, confirmed: u64) -> Result<u64> {
        let Slot { name, database, .. } = copy;
        let session =
            Session::connect_to(self.postgres, database.as_deref().unwrap_or_default()).await?;
        let sql = format!(
            "SELECT (pg_replication_slot_advance(slot_name, greatest(confirmed_flush_lsn, '{}'))).end_lsn - '0/0' \
             FROM pg_replication_slots WHERE slot_name = '{name}' AND pg_is_in_recovery() \
             AND confirmed_flush_lsn <= pg_last_wal_replay_lsn()",
            Lsn(confirmed)
        );
        let reached = session.values(&sql).await;
        // undefined_file: its WAL is gone, so it has to be copied again.
        if matches!(&reached, Err(QueryError::Answered { code, .. }) if code == "58P01") {
            sql::drop_slot(&session, name).await?;
        }
        let reached =
            reached.map_err(|error| format!("cannot advance the copy of {name}: {error}"))?;
        Ok(reached.first().map_or(Ok(0), |lsn| lsn.parse())?)
    }

    /// Writes the files of a new copy, after `earlier` others that also wait for the next start.
    pub async fn fetch(&self, name: &str, earlier: usize) -> Result {
        let read = format!("SELECT encode(pg_read_binary_file('pg_replslot/{name}/state'), 'hex')");
        let original = |all: Vec<Slot>| all.into_iter().find(|slot| slot.name == name);
        // The slot advances meanwhile. The positions in its file lie between these two.
        let restart = original(self.originals().await?).and_then(|slot| slot.restart);
        let state = hex::decode(self.ask_primary(&read).await?.concat())?;
        let confirmed = original(self.originals().await?).and_then(|slot| slot.confirmed);
        let (restart, confirmed) = restart.zip(confirmed).ok_or("a slot was dropped")?;
        // Ahead of this server's WAL, the copy would skip changes after a failover.
        let has_replayed = format!("pg_last_wal_replay_lsn() >= '{}'", Lsn(confirmed));
        let until = os::now() + REPLAY_WAIT;
        while os::now() < until && !is_true(self.session, &has_replayed).await? {
            tokio::time::sleep(Span::millis(50).std()).await;
        }
        let has_wal = format!(
            "min(substr(name, 9) COLLATE \"C\") <= upper('{:08x}' || lpad(to_hex({} / \
             pg_size_bytes(current_setting('wal_segment_size'))), 8, '0')) \
             FROM pg_ls_waldir() WHERE length(name) = 24",
            restart >> 32,
            restart % (1 << 32)
        );
        // With too many slots, the server would not start.
        let fits = format!(
            "count(*) + {earlier} < current_setting('max_replication_slots')::int FROM pg_replication_slots"
        );
        for (condition, otherwise) in [
            (fits, "max_replication_slots is too low"),
            (has_replayed, "replay is behind its consumer"),
            (has_wal, "its consumer has not reached this node's oldest WAL yet"),
        ] {
            if !is_true(self.session, &condition).await? {
                return Err(format!("cannot copy {name}: {otherwise}").into());
            }
        }
        // A starting server removes a directory with this ending.
        let files = directory(&self.postgres.data_dir, name);
        let unfinished = files.with_extension("tmp");
        std::fs::create_dir_all(&unfinished)?;
        mark(&unfinished, COPY, true)?;
        os::write_durably(&unfinished.join("state"), state)?;
        Ok(std::fs::rename(unfinished, files)?)
    }
}
