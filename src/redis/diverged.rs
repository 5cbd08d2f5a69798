//! Saves a server's data before a full synchronisation overwrites writes that the primary lacks.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use quorate_model::NodeId;
use quorate_model::database::ReplicationId;
use quorate_model::message::message;
use quorate_wire::redis::Info;

use crate::{Done, Driver, POLL_INTERVAL};

/// How many snapshots are kept.
const KEPT: usize = 3;
/// The default of `dbfilename`.
const USUAL_SNAPSHOT: &str = "dump.rdb";

impl Driver {
    /// The server must be detached. It does not follow `primary` until the snapshot is saved.
    pub(super) async fn save_if_diverged(
        &mut self,
        info: &Info,
        primary: &ReplicationId,
        node: &NodeId,
    ) -> Done<()> {
        let is_contained =
            self.lineage.place(info).is_some_and(|placed| placed.is_part_of(primary));
        let directory = self.setup.config.data_dir.join("diverged");
        let file = directory.join(format!("{}-{}.rdb", info.replid(), info.offset()));
        if is_contained || info.keys() == 0 || file.exists() {
            return Ok(());
        }
        let failed = |why: String| {
            message!("cannot save data that {node} may lack, so it is not replaced: {why}")
                .hint("make the directory of Redis writable, and free disk space")
        };
        let snapshot = self.snapshot().await.map_err(|why| failed(why.into()))?;
        // Redis replaces its snapshot by a rename, so a link keeps this one.
        std::fs::create_dir_all(&directory)
            .and_then(|()| std::fs::hard_link(self.setup.config.data_dir.join(snapshot), &file))
            .and_then(|()| std::fs::File::open(&directory)?.sync_all())
            .map_err(|e| failed(format!("{}: {e}", file.display())))?;
        remove_oldest(&directory);
        self.found(
            format!("Redis may have writes that the primary {node} lacks"),
            format!("saved its {} keys in {} before replacing them", info.keys(), file.display()),
        );
        Ok(())
    }

    /// Writes an RDB file of the present data, and returns its name.
    async fn snapshot(&mut self) -> Done<String> {
        self.wait_for_children().await?;
        let usual = self.setup.config.data_dir.join(USUAL_SNAPSHOT);
        let identity = || usual.metadata().ok().map(|file| (file.ino(), file.modified().ok()));
        let before = identity();
        if let Err(error) = self.call::<()>(&["BGSAVE"]).await {
            if !error.is("MASTERDOWN") {
                return Err(error.into());
            }
            let stale = |value| ["CONFIG", "SET", "replica-serve-stale-data", value];
            self.call::<()>(&stale("yes")).await?;
            let started = self.call::<()>(&["BGSAVE"]).await;
            self.call::<()>(&stale("no")).await?;
            started?;
        }
        if self.wait_for_children().await?.text("rdb_last_bgsave_status") != "ok" {
            return Err("BGSAVE failed; see the server log".into());
        }
        match self.call::<(String, String)>(&["CONFIG", "GET", "dbfilename"]).await {
            Ok((_, name)) => Ok(name),
            // Hardened servers have no CONFIG command.
            Err(_) if identity().is_some_and(|now| Some(now) != before) => {
                Ok(USUAL_SNAPSHOT.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn wait_for_children(&mut self) -> Done<Info> {
        loop {
            let info = self.poll().await?;
            if ["rdb_bgsave_in_progress", "aof_rewrite_in_progress"]
                .iter()
                .all(|name| info.text(name) == "0")
            {
                return Ok(info);
            }
            self.publish().await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Whether `primary` has everything that a newly adopted replica has. The replica has the primary's
/// present ID if it reconnected before its agent restarted it.
pub(super) fn continues(primary: &ReplicationId, replica: &Info) -> bool {
    let is_within = primary.history.left.first().is_some_and(|(_, end)| replica.offset() <= end.0);
    primary.id == replica.replid()
        || primary.adopted.as_deref() == Some(replica.replid()) && is_within
}

fn remove_oldest(directory: &Path) {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let snapshots = files.filter(|file| file.path().extension().is_some_and(|end| end == "rdb"));
    let mut dated: Vec<_> =
        snapshots.filter_map(|f| Some((f.metadata().ok()?.modified().ok()?, f.path()))).collect();
    dated.sort();
    for (_, file) in dated.iter().rev().skip(KEPT) {
        // A file that stays only takes disk space.
        let _ = std::fs::remove_file(file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::{Lsn, TimelineHistory};

    #[test]
    fn an_adopted_replica_may_have_either_id_of_the_primary() {
        let history = TimelineHistory { timeline: 2, left: vec![(1, Lsn(10))] };
        let primary =
            ReplicationId { id: "new".into(), system: 1, history, adopted: Some("old".into()) };
        let found = [("old", 10), ("new", 20), ("old", 11), ("x", 1)].map(|(id, at)| {
            continues(
                &primary,
                &Info::parse(&format!("master_replid:{id}\nmaster_repl_offset:{at}")),
            )
        });
        assert_eq!(found, [true, true, false, false]);
    }
}
