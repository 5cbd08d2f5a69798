//! Clones the upstream into this node's data directory, separate WAL directory and tablespaces. The
//! clone is staged inside each of these directories, so they may be mount points or have a parent
//! owned by another user. The old data stays in place, and its server keeps running, until the
//! clone is complete.

use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_machine::Upstream;
use quorate_model::Span;
use quorate_model::message::message;
use quorate_model::observation::ResourceState;
use quorate_os as os;
use quorate_os::FolderId;
use quorate_os::files::{is_mount_point, is_other_users_directory, remove};
use quorate_os::mounts::is_left_alone;
use quorate_os::stillness::Stillness;
use quorate_pgdata::control::control_file;
use quorate_pgdata::directory;
use tokio::process::Command;
use tokio::sync::watch;

use super::configuration;
use super::destinations::{self, Destinations, INSIDE, SPACES, has_space, spaces};
use super::owners_files::{self, Rebuild};
use super::unfinished::{self, Exchange, Unfinished};
use super::volumes::Volumes;
use crate::monitor::server_log;
use crate::parts::DataState;
use crate::{Done, Driver, Failed, Setup, failed, rebuild};

/// The subdirectory of each destination in which the clone is staged.
pub(crate) const NEXT: &str = "quorate.cloning";
/// The subdirectory of each destination that holds the old data until the clone is in place.
pub(crate) const OLD: &str = "quorate.old";
/// The server's subdirectories of the data directory (PostgreSQL manual, "Database File Layout"),
/// except those that it recreates at every start.
pub(crate) const SERVERS: [&str; 15] = [
    "base",
    "global",
    "pg_commit_ts",
    "pg_dynshmem",
    "pg_logical",
    "pg_multixact",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat",
    "pg_subtrans",
    "pg_tblspc",
    "pg_twophase",
    "pg_xact",
];
const MAJOR: &str = "SELECT current_setting('server_version_num')::int / 10000";
/// Timeout for the upstream to compute its size, which may mean millions of files on a cold disk.
const SIZES_MAX: Duration = Duration::from_secs(600);
/// A program without any I/O for this long is killed, because its source may never respond again.
/// The limit is long because there is no I/O during the checkpoint that starts a base backup.
const STALL_TIMEOUT: Span = Span::secs(900);
/// How often progress is reported.
pub(crate) const SHOWN_EVERY: Duration = Duration::from_secs(1);

impl Exchange {
    /// The exchange that an earlier agent process has begun, if its clone is still there.
    fn interrupted(setup: &Setup) -> Result<Option<Self>, Failed> {
        let Some(Unfinished::Exchange(exchange)) = unfinished::read(setup) else {
            return Ok(None);
        };
        let data_dir = &setup.config.data_dir;
        let places = [data_dir.join(NEXT), data_dir.clone()];
        // An older agent did not record the clone's identity.
        let begun = || !exchange.out || places[0].exists();
        let is_copy =
            |found: &FolderId| exchange.copy.map_or_else(begun, |copy| found.outlives(&copy));
        if !places.iter().filter_map(|place| control_file(place)).any(|found| is_copy(&found)) {
            // An empty directory may be a volume that is not mounted yet, so keep the marker in
            // that case.
            if directory::has_data(data_dir) {
                tracing::warn!(
                    "the staged clone and its directory are gone: checking the existing data \
                     instead"
                );
                unfinished::remove(setup)?;
            }
            return Ok(None);
        }
        Ok(Some(exchange))
    }

    /// Moves the old data out and the clone in.
    fn complete(mut self, setup: &Setup, data: &mut DataState) -> Done {
        nothing_mounted(&self.folders)?;
        data.note_copy(setup, &setup.config.data_dir.join(NEXT));
        let disks = Disks::of(&self.folders)?;
        if self.out {
            if let Some(away) = self.folders.iter().find(|f| !f.join(NEXT).exists()) {
                return failed(format!(
                    "part of the clone is missing from {}: is that volume mounted?",
                    away.display()
                ));
            }
            for directory in &self.folders {
                let alone = *directory == setup.config.data_dir;
                move_out(directory, &self.stays, alone)?;
            }
            disks.flush()?;
            self.out = false;
            unfinished::write(setup, &Unfinished::Exchange(self.clone()))?;
        }
        for directory in &self.folders {
            move_in(directory)?;
        }
        configuration::put_back(&setup.config.data_dir, &setup.state_dir)?;
        disks.flush()?;
        quorate_pgclient::corruption::clear(&setup.state_dir)?;
        unfinished::remove(setup)?;
        // The clone is in place. Leftover old data only uses disk space, and the next clone retries
        // the removal.
        if let Err(error) = sweep(&self.folders) {
            tracing::warn!("could not remove the old data after the clone: {error}");
        }
        Ok(())
    }
}

impl Driver {
    /// Clones `upstream`. Any incomplete clone is discarded, and the old data is removed only once
    /// the new clone is complete.
    pub(crate) async fn clone_from(&mut self, upstream: &Upstream) -> Done {
        self.rebuilds.rule.check().map_err(Failed::new)?;
        self.state(ResourceState::Rebuilding);
        self.report.facts.trouble = message!("cloning from {}", upstream.node);
        self.tell().await;
        self.setup.programs.end_leftovers().await.map_err(Failed::new)?;
        let data_dir = self.setup.config.data_dir.clone();
        let replaced = control_file(&data_dir);
        make_private(&data_dir)?;
        nothing_mounted(std::slice::from_ref(&data_dir))?;
        let doing = format!("cloning from {}: estimating the size", upstream.node);
        let question = self.source(upstream).question(&[MAJOR, SPACES])?;
        let asked = self.run_shown("psql", &doing, |c| _ = c.args(question));
        let Ok(message) = tokio::time::timeout(SIZES_MAX, asked).await else {
            return failed(format!(
                "{} did not report its size within {} s",
                upstream.node,
                SIZES_MAX.as_secs()
            ));
        };
        let message = message?;
        let (major, theirs) = (message.trim_start().split_once('\n'))
            .and_then(|(major, rest)| major.parse().ok().zip(spaces(rest)))
            .ok_or_else(|| Failed::new(format!("{} answered {message:?}", upstream.node)))?;
        self.use_version(major)?;
        let volumes = Volumes::load(&self.setup)?;
        volumes.check_mounts(&self.setup)?;
        volumes.restore_wal_link(&self.setup).await?;
        let mut places = destinations::places(&data_dir, &theirs, &volumes)?;
        let directories = places.directories(&data_dir);
        nothing_mounted(&directories)?;
        sweep(&directories)?;

        let disks = Disks::of(&directories)?;
        let is_restored = self.stage_from_repository(upstream, &places, &theirs).await;
        // A restore uses the old data up, whether or not it succeeds.
        let replaced = replaced.filter(|_| !data_dir.join(NEXT).exists());
        if !is_restored {
            self.setup.programs.end_leftovers().await.map_err(Failed::new)?;
            sweep(&directories)?;
            has_space(&data_dir, &places, &theirs)?;
            self.stage_base_backup(upstream, &data_dir, &places).await?;
        }
        relink_clone(&self.setup, &mut places)?;
        disks.flush()?;
        server_log::save(&self.setup, &mut self.report);
        let cut_short = unfinished::is_here(&self.setup);
        let main = self.setup.config.current_config_file();
        configuration::keep(&data_dir, main.as_deref(), &self.setup.state_dir, cut_short)?;
        if self.adopt() {
            self.stop_gracefully().await?;
        }
        if control_file(&data_dir) != replaced {
            return failed(format!(
                "the data in {} was replaced during the clone: that data was left unchanged",
                data_dir.display()
            ));
        }
        owners_files::save(&self.setup, Rebuild::Clone).await?;
        let stays = places.wal.iter().map(|_| "pg_wal".to_owned()).collect();
        let copy = control_file(&data_dir.join(NEXT));
        let directories = places.directories(&data_dir);
        let exchange = Exchange { out: true, copy, folders: directories, stays };
        unfinished::write(&self.setup, &Unfinished::Exchange(exchange.clone()))?;
        exchange.complete(&self.setup, &mut self.data)?;
        tracing::info!(
            "{} {}",
            if is_restored { "restored a standby of" } else { "cloned" },
            upstream.node
        );
        self.rebuilds.source = Some(upstream.clone());
        self.note_rebuilt()
    }

    async fn stage_base_backup(
        &mut self,
        upstream: &Upstream,
        data_dir: &Path,
        places: &Destinations,
    ) -> Done {
        let Some(source) = self.setup.conninfo(&upstream.node, rebuild::TOOL) else {
            return failed("no route to the upstream is configured");
        };
        if self.adopt() {
            // The old server keeps serving reads, but must stop streaming: it would acknowledge WAL
            // that the clone might not contain.
            self.stop_receiving_wal()?;
        }
        let next = data_dir.join(NEXT);
        let wal = places.wal.clone();
        let mapped: Vec<String> =
            places.spaces.iter().map(|(oid, home)| home.mapping(data_dir, oid)).collect();
        let doing = format!("cloning from {}", upstream.node);
        let most = self.setup.config.clone_max_mb_s;
        self.run_shown("pg_basebackup", &doing, move |c| {
            c.args(most.map(|most| format!("--max-rate={most}M")));
            c.arg("-D").arg(next);
            c.args(["-X", "stream", "-c", "fast", "--no-sync", "--progress", "-d"]).arg(source);
            if let Some(wal) = wal {
                c.arg("--waldir").arg(wal.join(NEXT));
            }
            mapped.into_iter().for_each(|m| _ = c.args(["--tablespace-mapping".to_owned(), m]));
        })
        .await?;
        Ok(())
    }

    /// Resumes moving a complete clone into place after an agent restart.
    pub(crate) async fn carry_on_exchange(&mut self) -> Done {
        let Some(exchange) = Exchange::interrupted(&self.setup)? else { return Ok(()) };
        self.kill_previous_server().await?;
        exchange.complete(&self.setup, &mut self.data)?;
        self.note_rebuilt()
    }

    /// Runs the usual health check on a server that keeps running during a clone.
    async fn poll_during_rebuild(&mut self) {
        if self.server.exit.is_none() {
            return;
        }
        let shown = (self.report.facts.state.clone(), self.report.facts.since);
        self.inspect().await;
        if self.report.resource.writable {
            self.stop_rogue_primary(
                "the server accepted writes without a lease (promoted manually during a rebuild)",
            )
            .await;
        }
        (self.report.facts.state, self.report.facts.since) = shown;
    }

    /// Runs a program, reports its progress, and returns its output.
    pub(crate) async fn run_shown(
        &mut self,
        program: &str,
        doing: &str,
        configure: impl FnOnce(&mut Command),
    ) -> Result<String, Failed> {
        let (told, mut lines) = watch::channel(String::new());
        let programs = self.setup.programs.clone();
        let mut run = std::pin::pin!(programs.run_telling(program, configure, Some(told)));
        let mut shown = tokio::time::interval(SHOWN_EVERY);
        let began = os::now();
        let mut still = Stillness::default();
        loop {
            tokio::select! {
                biased;
                done = &mut run => return Ok(done?),
                _ = shown.tick() => {
                    if still.look(&self.setup.programs.running(), 1, os::now()) > STALL_TIMEOUT {
                        return failed(format!("{doing}: {program} stalled for {STALL_TIMEOUT}"));
                    }
                    Box::pin(self.poll_during_rebuild()).await;
                    let line = lines.borrow_and_update().clone();
                    let passed = os::now().since(began);
                    self.report.facts.trouble = match progress(&line, passed) {
                        Some(progress) => message!("{doing}: {progress}"),
                        None if line.is_empty() => doing.into(),
                        None => message!("{doing}: {line}"),
                    };
                    self.tell().await;
                }
            }
        }
    }
}

/// Points the clone's symbolic links at their final locations.
fn relink_clone(setup: &Setup, places: &mut Destinations) -> Done {
    let data_dir = &setup.config.data_dir;
    let next = data_dir.join(NEXT);
    // A tablespace dropped since the size query is not in the clone.
    places.spaces.retain(|oid, _| next.join("pg_tblspc").join(oid).is_symlink());
    for (oid, home) in &places.spaces {
        let link = next.join("pg_tblspc").join(oid);
        // A tablespace created since the size query was not copied to the right place.
        std::fs::remove_file(&link)?;
        symlink(&home.own, &link)?;
        home.settle(data_dir, oid)?;
    }
    remove(&next.join(INSIDE))?;
    if let Some(wal) = &places.wal {
        std::fs::remove_file(next.join("pg_wal"))?;
        if std::fs::symlink_metadata(data_dir.join("pg_wal")).is_err() {
            symlink(wal, data_dir.join("pg_wal"))?;
        }
    }
    Ok(())
}

/// Formats the progress, rate and remaining time from a `pg_basebackup` or `pg_rewind` line such as
/// `4096/131072 kB (3%), 0/1 tablespace`.
pub(crate) fn progress(line: &str, passed: Span) -> Option<String> {
    // pgBackRest prints "restore file PATH (8KB, 45.12%) checksum ...".
    if let Some((before, _)) = line.rsplit_once("%)").filter(|_| line.contains("restore file ")) {
        return Some(format!("{} %", before.rsplit(' ').next()?));
    }
    let (done, rest) = line.split_once('/')?;
    let (all, rest) = rest.split_once(" kB (")?;
    let (done, all): (u64, u64) = (done.trim().parse().ok()?, all.parse().ok()?);
    let percent = rest.split_once('%')?.0;
    let seconds = passed.as_millis() / 1_000;
    let pace = done.checked_div(seconds).filter(|pace| *pace > 0);
    let left = pace.map_or(String::new(), |pace| {
        let left = Span::secs(all.saturating_sub(done) / pace);
        format!(", {} MiB/s, about {left} left", pace >> 10)
    });
    Some(format!("{} of {} MiB ({percent} %){left}", done >> 10, all >> 10))
}

/// Fails if a mount point is in the way. A clone cannot replace a mounted volume, and a volume
/// below a replaced directory would be moved with it and emptied. The first of `directories` is the
/// data directory, in which everything is replaced except top-level mount points.
fn nothing_mounted(directories: &[PathBuf]) -> Done {
    for (i, directory) in directories.iter().enumerate() {
        for mount in os::mounts::below(directory) {
            let mut parts = mount.iter();
            let Some(first) = parts.next() else { continue };
            let name = first.to_string_lossy();
            let top = parts.next().is_none();
            let owner = |path: &Path| path.metadata().map(|found| found.uid()).ok();
            let goes = match i {
                _ if is_left_alone(&name) => false,
                0 if top => SERVERS.contains(&&*name),
                // A directory owned by another user is not replaced either.
                0 => {
                    let above = directory.join(first);
                    !is_mount_point(&above) && owner(&above) == owner(directory)
                }
                _ => name.starts_with("PG_") || directory::is_of_the_log(&name),
            };
            if goes {
                return failed(format!(
                    "{} is a mount point in a directory that the clone replaces: nothing was \
                     changed. Mount that volume outside {} (as a tablespace if it holds \
                     database files), or unmount it during the clone",
                    directory.join(&mount).display(),
                    directory.display()
                ));
            }
        }
    }
    Ok(())
}

/// Creates the data directory with permissions that the server accepts at startup.
fn make_private(data_dir: &Path) -> Done {
    let words = |e: std::io::Error| Failed::new(format!("{}: {e}", data_dir.display()));
    std::fs::create_dir_all(data_dir).map_err(words)?;
    let mode = std::fs::metadata(data_dir).map_err(words)?.mode();
    if mode & 0o027 == 0 {
        return Ok(());
    }
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    std::fs::set_permissions(data_dir, private).map_err(words)
}

/// Removes the leftovers of earlier clones.
fn sweep(directories: &[PathBuf]) -> std::io::Result<()> {
    for leftover in directories.iter().flat_map(|f| [f.join(NEXT), f.join(OLD)]) {
        // A volume may have been mounted since the earlier check, and would be emptied.
        if let Some(mount) = os::mounts::below(&leftover).first() {
            let mount = leftover.join(mount);
            let why = format!(
                "{} is mounted inside data that a clone replaced: unmount it",
                mount.display()
            );
            return Err(std::io::Error::other(why));
        }
        if leftover.exists() {
            std::fs::remove_dir_all(leftover)?;
        }
    }
    Ok(())
}

/// Open handles on the file systems of some directories. Flushing reports any write error since
/// they were opened (`syncfs(2)`, Linux 5.8; `sync(2)` reports nothing).
struct Disks(Vec<(PathBuf, std::fs::File)>);

impl Disks {
    fn of(directories: &[PathBuf]) -> std::io::Result<Self> {
        let open = |f: &PathBuf| Ok((f.clone(), std::fs::File::open(f)?));
        directories.iter().map(open).collect::<std::io::Result<_>>().map(Self)
    }

    fn flush(&self) -> Done {
        for (directory, file) in &self.0 {
            quorate_os::sys::sync_file_system(file).map_err(|error| {
                Failed::new(format!(
                    "could not flush the clone to {} ({error}): the old data is kept; check that \
                     disk",
                    directory.display()
                ))
            })?;
        }
        Ok(())
    }
}

/// Moves the old data in `directory` to `OLD`. `alone` means that the directory holds only the
/// database and its configuration. In other directories only WAL and entries that the clone
/// replaces are moved, so files of other versions or users stay.
fn move_out(directory: &Path, stays: &[String], alone: bool) -> std::io::Result<()> {
    let (old, next) = (directory.join(OLD), directory.join(NEXT));
    std::fs::create_dir_all(&old)?;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let text = name.to_string_lossy();
        let server = text == NEXT || text == OLD || stays.iter().any(|s| *s == text);
        let goes = alone || directory::is_of_the_log(&text) || next.join(&name).exists();
        if goes && !server && !is_left_alone(&text) && !is_mount_point(&entry.path()) {
            match std::fs::rename(entry.path(), old.join(&name)) {
                Err(e) if is_other_users_directory(&entry, &e) => {
                    tracing::info!(
                        "{}: not moved, it belongs to another user",
                        entry.path().display()
                    );
                }
                done => done.map_err(|e| at(&entry.path(), &e))?,
            }
        }
    }
    Ok(())
}

/// Adds the path to an I/O error.
fn at(path: &Path, error: &std::io::Error) -> std::io::Error {
    std::io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn move_in(directory: &Path) -> std::io::Result<()> {
    let next = directory.join(NEXT);
    if !next.exists() {
        let mut found = std::fs::read_dir(directory)?.flatten();
        // Either the clone was already moved in, or the volume is not mounted.
        if found.all(|e| is_left_alone(&e.file_name().to_string_lossy())) {
            let why = format!("{} is empty: is its volume mounted?", directory.display());
            return Err(std::io::Error::other(why));
        }
        return Ok(());
    }
    for entry in std::fs::read_dir(&next)? {
        let entry = entry?;
        let to = directory.join(entry.file_name());
        if is_mount_point(&to) {
            tracing::info!("{}: keeping the local version", to.display());
            remove(&entry.path())?;
            continue;
        }
        match std::fs::rename(entry.path(), &to) {
            // A directory that was not moved out is still there.
            Err(e) if e.kind() == std::io::ErrorKind::DirectoryNotEmpty => {
                tracing::info!("{}: keeping the local version", to.display());
                std::fs::remove_dir_all(entry.path())?;
            }
            done => done.map_err(|e| at(&to, &e))?,
        }
    }
    std::fs::remove_dir(next)
}

#[cfg(test)]
mod tests {
    use super::destinations::tests::top;
    use super::*;

    #[test]
    fn a_clone_reports_its_progress_and_remaining_time() {
        let line = "  2097152/8388608 kB (25%), 0/1 tablespace";
        let message = progress(line, Span::secs(20)).unwrap();
        assert_eq!(message, "2048 of 8192 MiB (25 %), 102 MiB/s, about 1 min 00 s left");
        assert_eq!(progress(line, Span::ZERO).unwrap(), "2048 of 8192 MiB (25 %)");
        assert_eq!(progress("waiting for checkpoint", Span::secs(1)), None);
    }

    #[test]
    fn an_interrupted_directory_swap_is_resumed() {
        let (_top, data) = top();
        std::fs::create_dir_all(data.join(NEXT)).unwrap();
        for (place, text) in
            [("PG_VERSION", "old"), ("gone", "old"), ("quorate.cloning/PG_VERSION", "new")]
        {
            std::fs::write(data.join(place), text).unwrap();
        }
        std::fs::create_dir(data.join("pg_wal")).unwrap();
        let stays = ["pg_wal".to_owned()];
        // Each phase can be interrupted and repeated.
        move_out(&data, &stays, true).unwrap();
        move_out(&data, &stays, true).unwrap();
        assert!(!data.join("PG_VERSION").exists() && data.join("pg_wal").exists());
        move_in(&data).unwrap();
        move_in(&data).unwrap();
        assert_eq!(std::fs::read_to_string(data.join("PG_VERSION")).unwrap(), "new");
        sweep(std::slice::from_ref(&data)).unwrap();
        assert!(!data.join("gone").exists() && !data.join(OLD).exists());
    }

    /// A tablespace volume may also hold another version's files, and a WAL volume may hold a
    /// backup.
    #[test]
    fn only_cloned_entries_of_a_shared_directory_are_swapped() {
        let (top, _) = top();
        let space = top.path().join("space");
        for name in ["PG_14_1/old", "PG_17_2/old", "backup/old", "quorate.cloning/PG_17_2/new"] {
            std::fs::create_dir_all(space.join(name)).unwrap();
        }
        for name in ["000000010000000000000007", "00000002.history"] {
            std::fs::write(space.join(name), "").unwrap();
        }
        move_out(&space, &[], false).unwrap();
        move_in(&space).unwrap();
        sweep(std::slice::from_ref(&space)).unwrap();
        let mut found: Vec<_> =
            std::fs::read_dir(&space).unwrap().map(|e| e.unwrap().file_name()).collect();
        found.sort();
        assert_eq!(found, ["PG_14_1", "PG_17_2", "backup"]);
        assert!(space.join("PG_17_2/new").exists() && !space.join("PG_17_2/old").exists());
        // Resuming fails while the volume is not mounted.
        std::fs::remove_dir_all(&space).unwrap();
        std::fs::create_dir(&space).unwrap();
        assert!(move_in(&space).unwrap_err().to_string().contains("is its volume mounted"));
    }

    #[test]
    fn an_interrupted_exchange_moves_nothing_until_every_volume_has_its_part() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let mut data = DataState::new(watch::channel(Default::default()).1);
        let data_dir = &setup.config.data_dir;
        let space = root.path().join("space");
        std::fs::create_dir(&space).unwrap();
        for (directory, contents) in [(data_dir.clone(), "old"), (data_dir.join(NEXT), "new")] {
            std::fs::create_dir_all(directory.join("global")).unwrap();
            std::fs::write(directory.join("global/pg_control"), contents).unwrap();
        }
        let copy = control_file(&data_dir.join(NEXT));
        let begun = Exchange {
            out: true,
            copy,
            folders: vec![data_dir.clone(), space.clone()],
            stays: vec![],
        };
        unfinished::write(&setup, &Unfinished::Exchange(begun)).unwrap();
        let mut resume = || {
            let done = Exchange::interrupted(&setup).unwrap().unwrap().complete(&setup, &mut data);
            (done.is_ok(), std::fs::read_to_string(data_dir.join("global/pg_control")).unwrap())
        };
        assert_eq!(resume(), (false, "old".into()));
        std::fs::create_dir(space.join(NEXT)).unwrap();
        assert_eq!(resume(), (true, "new".into()));
        assert_eq!(Exchange::interrupted(&setup).unwrap(), None);
    }
}
