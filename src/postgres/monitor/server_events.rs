//! Notices a server's reloads, restarts and crashes by comparing two readings of its start times.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use quorate_model::digest::digest_of;
use quorate_model::event::ServerChange;
use quorate_model::{Digest, WallTime};
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use quorate_pgdata::conf as files;

const TIMES: &str = concat!(
    "SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000)::bigint, \
    (SELECT (extract(epoch FROM min(backend_start)) * 1000)::bigint FROM ",
    quorate_pgclient::backends!(),
    " \
        WHERE backend_type = 'checkpointer'), \
    (extract(epoch FROM pg_conf_load_time()) * 1000)::bigint"
);

/// One reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerTimes {
    started: WallTime,
    /// After a crash, the postmaster starts its other processes anew.
    checkpointer: Option<WallTime>,
    loaded: WallTime,
}

impl ServerTimes {
    pub(crate) async fn read(session: &Session) -> Result<Self, QueryError> {
        let row = session.query_one(TIMES, &[]).await?;
        Ok(Self {
            started: WallTime(row.get(0)),
            checkpointer: row.get::<_, Option<i64>>(1).map(WallTime),
            loaded: WallTime(row.get(2)),
        })
    }
}

/// The last reading, and what the server had loaded by then.
#[derive(Default)]
pub(crate) struct ServerWatch {
    times: Option<ServerTimes>,
    /// `None` for a file that had changes which were not loaded when it was first seen.
    loaded: BTreeMap<PathBuf, Option<Digest>>,
}

impl ServerWatch {
    /// What happened since the last reading, and when. A reload counts only if it changed something
    /// of the user's, because the agent reloads its own settings all the time.
    pub(crate) fn observe(
        &mut self,
        now: ServerTimes,
        files: &[PathBuf],
    ) -> Vec<(WallTime, ServerChange)> {
        let before = self.times.replace(now);
        if before == Some(now) {
            return vec![];
        }
        let files = Vec::from_iter(files.iter().filter_map(|file| self.reloaded(file, now.loaded)));
        let Some(before) = before else { return vec![] };
        if now.started != before.started {
            return vec![(now.started, ServerChange::Restarted)];
        }
        let crashed =
            now.checkpointer.filter(|new| before.checkpointer.is_some_and(|old| old < *new));
        let reloaded =
            (!files.is_empty()).then_some((now.loaded, ServerChange::Reloaded { files }));
        crashed.map(|at| (at, ServerChange::Crashed)).into_iter().chain(reloaded).collect()
    }

    /// The name of `file`, if the server has loaded other contents than before.
    fn reloaded(&mut self, file: &Path, loaded: WallTime) -> Option<String> {
        let text = quorate_os::read_text(file).ok()?;
        if modified(file)? > loaded {
            self.loaded.entry(file.to_owned()).or_default();
            return None;
        }
        let digest = match file.ends_with(files::AUTO) {
            true => {
                digest_of(&BTreeMap::from_iter(files::entries(&text).filter(|(name, value)| {
                    !quorate_pgdata::settings::is_changed_by_agent(name)
                        && !files::is_restore_command(value)
                })))
            }
            false => digest_of(&text),
        };
        let old = self.loaded.insert(file.to_owned(), Some(digest.clone()));
        // The agent's next write may always come between a reload and a reading.
        let is_unknown = file.ends_with(files::AUTO) && !matches!(old, Some(Some(_)));
        let has_changed = old != Some(Some(digest)) && !is_unknown;
        Some(file.file_name().filter(|_| has_changed)?.to_string_lossy().into_owned())
    }
}

fn modified(file: &Path) -> Option<WallTime> {
    let at = std::fs::metadata(file).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    at.as_millis().try_into().ok().map(WallTime)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATER: WallTime = WallTime(i64::MAX / 2);
    const START: ServerTimes =
        ServerTimes { started: WallTime(1), checkpointer: Some(WallTime(1)), loaded: LATER };

    #[test]
    fn a_reload_counts_if_it_loads_a_change_of_the_users() {
        let directory = tempfile::tempdir().unwrap();
        let files = ["pg_hba.conf", files::AUTO].map(|name| directory.path().join(name));
        let [hba, auto] = &files;
        files.iter().for_each(|file| std::fs::write(file, "").unwrap());
        let (mut watch, mut times) = (ServerWatch::default(), START);
        assert_eq!(watch.observe(times, &files), []);
        let mut reload = |file: &Path, text: &str| {
            std::fs::write(file, text).unwrap();
            times.loaded.0 += 1;
            Vec::from_iter(watch.observe(times, &files).into_iter().map(|(_, change)| change))
        };
        let named = |name: &str| [ServerChange::Reloaded { files: vec![name.into()] }];
        assert_eq!(reload(hba, "local all all reject"), named("pg_hba.conf"));
        assert_eq!(reload(hba, "local all all reject"), []);
        assert_eq!(reload(auto, "wal_receiver_timeout = '5s'\nprimary_conninfo = 'host=a'"), []);
        assert_eq!(reload(auto, "work_mem = '5MB'"), named(files::AUTO));
    }

    #[test]
    fn a_new_checkpointer_is_a_crash_unless_the_postmaster_is_new_too() {
        let mut watch = ServerWatch::default();
        assert_eq!(watch.observe(START, &[]), []);
        let crashed = ServerTimes { checkpointer: Some(WallTime(2)), ..START };
        assert_eq!(watch.observe(crashed, &[]), [(WallTime(2), ServerChange::Crashed)]);
        let restarted =
            ServerTimes { started: WallTime(3), checkpointer: Some(WallTime(3)), ..START };
        assert_eq!(watch.observe(restarted, &[]), [(WallTime(3), ServerChange::Restarted)]);
    }
}
