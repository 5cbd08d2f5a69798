//! Archives the WAL that a former primary had not archived yet.
//!
//! The new primary treats all WAL that it received as archived, and a standby removes such files at
//! its next restartpoint (`XLogArchiveCheckDone`, `xlogarchive.c`). That would leave a gap that no
//! restore could cross. The files are therefore set aside before this node follows the new primary,
//! and passed to the user's `archive_command` until it succeeds.

use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use quorate_config::agent::PostgresConfig;
use quorate_model::readiness::Owed;
use quorate_model::{Span, TimelineHistory, Timestamp};
use quorate_os as os;
use quorate_os::files::remove;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgdata::conf::users_value;
use quorate_pgdata::environment::ServerEnvironment;
use quorate_pgdata::programs::Programs;
use quorate_pgdata::wal;
use rustix::process::Signal;
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::archive;
use crate::connection::Connection;
use crate::rebuild::diverged_wal;
use crate::setup::Setup;

/// The directory for the backlog, next to the diverged WAL. It contains a `pg_wal` with the usual
/// layout, for archivers that look ahead.
pub(crate) const DIRECTORY: &str = "unarchived";
/// A link from the data directory to the backlog while the command runs, because commands expect a
/// relative `%p` that needs no quoting. Backups and rewinds skip the contents of `pg_stat_tmp`.
const LINK: &str = "pg_stat_tmp/quorate.unarchived";
/// The bytes to leave free for saving diverged WAL, which a rewind requires.
pub(crate) const DIVERGED_WAL_RESERVE: u64 = 256 << 20;
/// Timeout for archiving one file.
const COMMAND_MAX: Duration = Duration::from_secs(300);
/// A round stops after this many failures. One rejected file thus does not block the others.
const FAILURES_MAX: usize = 3;
/// The delay after a failed round, the same as for PostgreSQL's archiver
/// (`PGARCH_AUTOWAKE_INTERVAL`).
const PAUSE: Span = Span::secs(60);

/// The unarchived WAL, and the round of archiving in progress.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) owed: Option<Owed>,
    /// The running round, which returns its first error.
    round: JoinSet<Option<String>>,
    /// The command that was last tried, and the earliest time to retry it.
    tried: (String, Timestamp),
    message: String,
}

impl Backlog {
    /// Cancels the running round. The command runs in the data directory, where no process may
    /// remain after a stop.
    pub(crate) fn interrupt(&mut self) {
        (self.round, self.tried) = Default::default();
    }

    /// Updates the backlog status and starts a round if one is due. Called periodically while the
    /// server runs.
    pub(crate) async fn update(&mut self, setup: &Setup, connection: &mut Connection) {
        if let Some(ended) = self.round.try_join_next() {
            self.message = ended.ok().flatten().unwrap_or_default();
        }
        let owed = owed(&setup.state_dir, &setup.config.data_dir);
        self.owed = owed.first().map(|(aside, name)| Owed {
            files: owed.len(),
            first: log(aside, name).display().to_string(),
            reported: self.message.clone(),
        });
        if owed.is_empty() {
            return;
        }
        let sql = "SELECT CASE WHEN current_setting('archive_mode') = 'off' \
            OR current_setting('archive_library', true) <> '' THEN '' \
            ELSE current_setting('archive_command') END";
        let Ok(client) = connection.session().await else { return };
        let Ok(command) = client.query_one(sql, &[]).await.map(|row| row.get::<_, String>(0))
        else {
            return;
        };

        let now = os::now();
        if command != self.tried.0 {
            self.interrupt();
        }
        // A command that finds the file by name alone might report success without archiving
        // anything.
        if !command.contains("%p") {
            self.message = "no archive_command with %p is in effect on this node".into();
        } else if self.round.is_empty() && now >= self.tried.1 {
            self.tried = (command.clone(), now + PAUSE);
            self.round.spawn(round(setup.clone(), command, owed));
        }
    }
}

/// Whether the WAL file `name` belongs to an ancestor timeline in `history`, no later than `own`.
/// The segment with the switch point is excluded: the new primary archives it under the new
/// timeline.
pub(crate) fn is_part_of(
    history: &TimelineHistory,
    own: u32,
    name: &str,
    segment_bytes: u64,
) -> bool {
    let timeline = name.get(..8).and_then(|number| u32::from_str_radix(number, 16).ok());
    // A rewind copies the source's status files. Later timelines are archived by their own
    // primaries.
    let Some(left) = timeline.filter(|t| *t <= own).and_then(|t| history.left_at(t)) else {
        return false;
    };
    let ends = wal::begins(name, segment_bytes).map(|begins| begins + segment_bytes);
    name.ends_with(".history") || ends.is_some_and(|ends| ends <= left.0)
}

pub(crate) fn log(directory: &Path, name: &str) -> PathBuf {
    directory.join("pg_wal").join(name)
}

fn status(directory: &Path, name: &str, word: &str) -> PathBuf {
    log(directory, "archive_status").join(format!("{name}.{word}"))
}

/// Copies a WAL file to `aside` if the server still needs it, and otherwise moves it. A hard link
/// would not work, because the server recycles old segments. A status file without its WAL file is
/// ignored.
pub(crate) fn set_aside(data_dir: &Path, aside: &Path, name: &str, needed: bool) -> io::Result<()> {
    let marks = log(aside, "archive_status");
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&marks)?;
    std::fs::write(status(aside, name, "ready"), "")?;
    let mut from = log(data_dir, name);
    if needed {
        let next = aside.join("next");
        std::fs::copy(&from, &next)?;
        std::fs::File::open(&next)?.sync_all()?;
        from = next;
    }
    std::fs::rename(from, log(aside, name)).inspect_err(|_| {
        // Probably another file system. A stale status file would only confuse an archiver.
        let _ = std::fs::remove_file(status(aside, name, "ready"));
    })?;
    // Sync every directory that may be new, up to the first that already existed.
    for directory in marks.ancestors().take(5) {
        std::fs::File::open(directory)?.sync_all()?;
    }
    let ready = status(data_dir, name, "ready");
    if needed && ready.exists() {
        std::fs::rename(ready, status(data_dir, name, "done"))
    } else {
        remove(&ready)
    }
}

/// Adds a copy of one of the server's segments, which has `size` bytes.
pub(crate) fn add(setup: &Setup, name: &str, size: u64) -> io::Result<()> {
    let place = diverged_wal::directory_for(setup, size + DIVERGED_WAL_RESERVE);
    let place = place.map_err(|why| io::Error::other(why.0.to_string()))?;
    set_aside(&setup.config.data_dir, &place.join(DIRECTORY), name, true)
}

/// Archives what a server has left unarchived when it shut down.
pub(crate) async fn archive_rest(
    (config, programs): (&PostgresConfig, &Programs),
    words: &Path,
) -> Result<(), String> {
    let data_dir = &config.data_dir;
    let mut names = wal::unarchived(data_dir);
    names.retain(|name| log(data_dir, name).exists());
    if names.is_empty() {
        return Ok(());
    }
    let value =
        async |name| users_value(programs, config, name).await.map_err(|why| why.to_string());
    if value("archive_mode").await? == "off" {
        return Ok(());
    }
    let command = value("archive_command").await?;
    if !command.contains("%p") {
        return Ok(());
    }
    for name in &names {
        let line = archive::filled(&command, name, &format!("pg_wal/{name}"), "%r");
        let archived = run((config, programs), &line, words).await;
        archived.map_err(|why| {
            format!("cannot archive {name}: {}", without_secrets(&why.to_string()))
        })?;
        // Some archivers remove the status file themselves.
        let _ = std::fs::rename(status(data_dir, name, "ready"), status(data_dir, name, "done"));
    }
    Ok(())
}

/// The directory and name of each file that is set aside and not archived yet, oldest first.
fn owed(state_dir: &Path, data_dir: &Path) -> Vec<(PathBuf, String)> {
    let mut owed = vec![];
    for diverged in diverged_wal::directories(state_dir, data_dir) {
        let aside = diverged.join(DIRECTORY);
        // An operator may have archived and removed a file manually.
        let names = wal::unarchived(&aside).into_iter().filter(|n| log(&aside, n).exists());
        owed.extend(names.map(|name| (aside.clone(), name)));
    }
    owed.sort_by(|(_, one), (_, other)| one.cmp(other));
    owed
}

/// The notice that `quorate release` prints about unarchived WAL; `None` if there is none.
pub fn left_to_its_owner(state_dir: &Path, data_dir: &Path) -> Option<String> {
    let owed = owed(state_dir, data_dir);
    let (aside, first) = owed.first()?;
    Some(format!(
        "{} WAL files are missing from your archive, starting at {}: pass them to your \
         archive_command, or take a new base backup",
        owed.len(),
        log(aside, first).display()
    ))
}

/// Archives the files in order, and returns the first error.
async fn round(setup: Setup, command: String, owed: Vec<(PathBuf, String)>) -> Option<String> {
    let mut failures = vec![];
    for (aside, name) in owed {
        failures.extend(offer(&setup, &command, &aside, &name).await.err());
        if failures.len() == FAILURES_MAX {
            break;
        }
    }
    failures.first().map(|why| without_secrets(&why.to_string()))
}

/// Runs one archive command. Its errors go to the file `words`, because its background processes would keep a
/// pipe open.
async fn run(
    (config, programs): (&PostgresConfig, &Programs),
    line: &str,
    words: &Path,
) -> io::Result<()> {
    let message = std::fs::File::create(words)?;
    let mut shell = Command::from(ServerEnvironment::of(config).shell(line));
    programs.mark(&mut shell);
    shell.process_group(0).stdout(Stdio::null()).stderr(message);
    let mut group = Group(shell.spawn()?);
    let Ok(ended) = tokio::time::timeout(COMMAND_MAX, group.0.wait()).await else {
        return Err(io::Error::other(format!("timed out after {} s", COMMAND_MAX.as_secs())));
    };
    let ended = ended?;
    if ended.success() {
        return Ok(());
    }
    let message = os::end_of(words, 0);
    let message = message.lines().next().unwrap_or("archive_command printed no message");
    Err(io::Error::other(format!("{message} ({ended})")))
}

async fn offer(setup: &Setup, command: &str, aside: &Path, name: &str) -> io::Result<()> {
    let file = log(aside, name);
    let directory = &setup.config.data_dir;
    remove(&directory.join(LINK))?;
    std::os::unix::fs::symlink(aside.canonicalize()?, directory.join(LINK))?;
    let path = format!("{LINK}/pg_wal/{name}");
    let line = archive::filled(command, name, &path, "%r");
    let archived = run((&setup.config, &setup.programs), &line, &aside.join("said")).await;
    remove(&directory.join(LINK))?;
    if let Err(why) = archived {
        // Another node may have archived it, and most commands refuse to overwrite.
        let (state_dir, server, file) =
            (setup.state_dir.clone(), ServerEnvironment::of(&setup.config), file.clone());
        if !tokio::task::spawn_blocking(move || archive::has_same(&state_dir, &server, &file))
            .await?
        {
            return Err(why);
        }
    }
    std::fs::remove_file(file)?;
    // Some archivers remove the status file themselves.
    remove(&status(aside, name, "ready"))
}

/// Kills the command's whole process group when dropped.
struct Group(tokio::process::Child);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(os::pid) {
            // The group may have exited already.
            let _ = rustix::process::kill_process_group(group, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Lsn;

    #[test]
    fn wal_that_the_server_needs_is_kept_and_not_queued_twice() {
        let top = tempfile::tempdir().unwrap();
        let (data, aside) = (top.path().join("data"), top.path().join("forks").join(DIRECTORY));
        std::fs::create_dir_all(log(&data, "archive_status")).unwrap();
        for (name, needed) in [("1", false), ("2", true)] {
            std::fs::write(log(&data, name), name).unwrap();
            std::fs::write(status(&data, name, "ready"), "").unwrap();
            set_aside(&data, &aside, name, needed).unwrap();
            assert_eq!(log(&data, name).exists(), needed);
            std::fs::write(log(&data, name), "recycled").unwrap();
            assert_eq!(std::fs::read_to_string(log(&aside, name)).unwrap(), name);
        }
        assert!(wal::unarchived(&data).is_empty());
        assert_eq!(wal::unarchived(&aside), ["1", "2"]);
        let message = left_to_its_owner(top.path(), &data).unwrap();
        assert!(message.starts_with("2 WAL files"), "{message}");
        assert!(message.contains("unarchived/pg_wal/1: "), "{message}");
    }

    #[test]
    fn diverged_wal_is_not_queued_for_archiving() {
        let left = vec![(2, Lsn(0x500_0100)), (4, Lsn(0x900_0000))];
        let history = TimelineHistory { timeline: 5, left };
        for (name, owed) in [
            ("000000020000000000000004", true),
            ("000000020000000000000004.00000028.backup", true),
            ("00000002.history", true),
            ("000000020000000000000005", false),
            ("000000030000000000000001", false),
            ("000000040000000000000006", false),
            ("000000050000000000000009", false),
            ("x", false),
        ] {
            assert_eq!(is_part_of(&history, 3, name, 16 << 20), owed, "{name}");
        }
    }
}
