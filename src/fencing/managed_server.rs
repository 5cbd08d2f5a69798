//! Tracks which server belongs to this node: the last one that was started or adopted here. It is
//! recorded in `server.json` in the state directory from before it can be promoted until all its
//! processes are gone. So it is still found if its data directory is renamed or removed, or
//! `data_dir` is changed.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_config::real;
use quorate_config::redis::RedisConfig;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_os::listeners::{self, Listener};
use quorate_os::processes::{boot_id, descends, works_in};
use quorate_os::{FolderId, Folders, Process};
use quorate_pgdata::control::system_identifier;
use serde::{Deserialize, Serialize};

use crate::demotion::Demoter;
use crate::lapse::Pausing;
use crate::standby_latch::Latch;

/// How many former data directories are remembered.
const FORMER_MAX: usize = 16;

/// How long to keep checking a listening socket whose process cannot be found.
const ENDS_WITHIN: Span = Span::millis(100);

/// A server that was started or adopted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// The postmaster's PID and start time.
    pub process: Process,
    /// The id of the boot in which it was started.
    pub(crate) boot: String,
    /// The data directory it was started in.
    pub folder: FolderId,
    /// The path of that directory at the time; empty if recorded by an older agent.
    #[serde(default)]
    pub(crate) path: PathBuf,
    /// The data's system identifier; 0 if unknown or recorded by an older agent.
    #[serde(default)]
    pub(crate) system: u64,
}

impl Server {
    /// The latch that keeps this server from restarting as a primary; `None` while it runs.
    pub(crate) fn latch(&self) -> Option<Latch> {
        let Self { process, folder: directory, path, system, .. } = self.clone();
        (!process.still_runs()).then_some(Latch { path, directory, system })
    }
}

/// A directory that this node's server once ran in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Former {
    #[serde(flatten)]
    folder: FolderId,
    /// The system identifier at the time; 0 if recorded by an older agent.
    #[serde(default)]
    system: u64,
    /// The boot id at the time. Device numbers can change at a reboot, and a snapshot may then get
    /// this one.
    #[serde(default)]
    boot: String,
    /// The mount point of the directory's volume; empty if recorded by an older agent.
    #[serde(default)]
    volume: PathBuf,
}

/// What is needed to find and kill this node's server. Clones share the same state.
#[derive(Clone, Debug)]
pub struct ManagedServer(Arc<Shared>, Option<Box<Self>>);

/// What differs between the kinds of server.
#[derive(Debug)]
struct Kind {
    product: &'static str,
    /// The names of its process.
    names: &'static [&'static str],
    /// What the names of its files in the state directory start with.
    prefix: &'static str,
}

const POSTGRES: Kind = Kind { product: "PostgreSQL", names: os::processes::POSTGRES, prefix: "" };
const REDIS: Kind =
    Kind { product: "Redis", names: &["redis-server", "valkey-server"], prefix: "redis-" };

#[derive(Debug)]
struct Shared {
    kind: &'static Kind,
    file: PathBuf,
    /// The file that lists the directories this node's servers ran in.
    former: PathBuf,
    data_dir: PathBuf,
    socket: PathBuf,
    port: u16,
    known: Mutex<Known>,
}

#[derive(Clone, Debug, Default)]
struct Known {
    server: Option<Server>,
    /// The directory at the configured path, as of the last check.
    path: Option<FolderId>,
    /// The record on disk matches `server`.
    saved: bool,
    /// The server's shared memory segment, once `postmaster.pid` lists it.
    memory: Option<u64>,
    /// The addresses at which other nodes reach the server; empty if they are not known to be local.
    addresses: Vec<std::net::IpAddr>,
    /// The directories that this node's servers ran in, oldest first.
    former: Vec<Former>,
    /// Messages about servers killed in one of those directories, until they are reported.
    ended: Vec<String>,
}

/// Whether an agent with this state directory has ever started a server.
pub fn has_ever_run(state_dir: &Path) -> bool {
    let names = [POSTGRES, REDIS]
        .map(|kind| ["folders", "server"].map(|name| format!("{}{name}.json", kind.prefix)));
    names.iter().flatten().any(|name| state_dir.join(name).exists())
}

/// The path of `server.json`.
pub fn file(state_dir: &Path) -> PathBuf {
    state_dir.join("server.json")
}

/// The recorded server, if it was started since the last boot.
///
/// # Errors
/// A message, if the record exists but cannot be read.
pub fn recorded(state_dir: &Path) -> Result<Option<Server>, String> {
    recorded_as(state_dir, &POSTGRES)
}

fn recorded_as(state_dir: &Path, kind: &Kind) -> Result<Option<Server>, String> {
    let file = state_dir.join(format!("{}server.json", kind.prefix));
    let text = match std::fs::read_to_string(&file) {
        Ok(text) => text,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(format!("cannot read {}: {e}", file.display())),
    };
    let server: Server = serde_json::from_str(&text).map_err(|e| {
        format!(
            "{} is unreadable ({e}), so the agent cannot tell which {} server it started. \
             Make sure that no server is running on this host, remove the file, and start the \
             agent again",
            file.display(),
            kind.product
        )
    })?;
    Ok((server.boot == boot_id()).then_some(server))
}

impl ManagedServer {
    /// Reads the record.
    ///
    /// # Errors
    /// See [`recorded`].
    pub fn open(
        state_dir: &Path,
        data_dir: &Path,
        socket_dir: &Path,
        port: u16,
    ) -> Result<Self, String> {
        Self::open_as(
            &POSTGRES,
            state_dir,
            data_dir,
            socket_dir.join(format!(".s.PGSQL.{port}")),
            port,
        )
    }

    /// Reads the record of the node's Redis.
    ///
    /// # Errors
    /// See [`recorded`].
    pub fn open_redis(state_dir: &Path, redis: &RedisConfig) -> Result<Self, String> {
        Self::open_as(&REDIS, state_dir, &redis.data_dir, redis.socket.clone(), redis.port)
    }

    /// A handle whose directories include those of `other`, for a guard and a self-fence that kill
    /// both servers.
    #[must_use]
    pub fn and(&self, other: Option<Self>) -> Self {
        Self(Arc::clone(&self.0), other.map(Box::new))
    }

    /// Sets the host name of this node, so that a server with the same port at another address of the
    /// host is not taken for its own. Until the name is resolved, every address counts.
    pub fn listens_at(&self, host: &str) {
        let server = self.clone();
        let host = host.trim_matches(['[', ']']).to_owned();
        let literal = host.parse::<std::net::IpAddr>().is_ok();
        let resolve = move || {
            let found = std::net::ToSocketAddrs::to_socket_addrs(&(host.as_str(), 0));
            let found: Vec<_> = found.into_iter().flatten().collect();
            // Behind NAT the server listens elsewhere. Debian maps a host's own name to 127.0.1.1.
            let is_local = |at: &std::net::SocketAddr| {
                (literal || !at.ip().is_loopback()) && std::net::UdpSocket::bind(at).is_ok()
            };
            if found.iter().all(is_local) {
                server.with(|known| known.addresses = found.iter().map(|at| at.ip()).collect());
            }
        };
        if literal { resolve() } else { drop(os::threads::named("resolver").spawn(resolve)) }
    }

    /// What listens in the server's place.
    fn listeners(&self) -> Vec<Listener> {
        let addresses = self.with(|known| known.addresses.clone());
        listeners::at_addresses(&addresses, self.0.port, &self.0.socket)
    }

    /// Describes a server that listens in this one's place, and that no agent started.
    pub fn foreign(&self) -> Option<String> {
        let listeners = self.listeners();
        let is_foreign = |l: &Listener| {
            l.may_be(self.0.kind.names) && !l.pid.is_some_and(|pid| self.is_recorded(pid))
        };
        listeners
            .into_iter()
            .find(is_foreign)
            .filter(|_| self.server().is_none())
            .map(|l| l.to_string())
    }

    fn open_as(
        kind: &'static Kind,
        state_dir: &Path,
        data_dir: &Path,
        socket: PathBuf,
        port: u16,
    ) -> Result<Self, String> {
        let server = recorded_as(state_dir, kind)?;
        let former = state_dir.join(format!("{}folders.json", kind.prefix));
        // Without this file, a server in a renamed data directory counts as a copy: it is reported
        // but not killed.
        let directories = quorate_config::read_state(&former).unwrap_or_else(|problem| {
            tracing::error!("{problem}");
            None
        });
        let known = Known {
            saved: server.is_some(),
            server,
            former: directories.unwrap_or_default(),
            ..Known::default()
        };
        let managed = Self(
            Arc::new(Shared {
                kind,
                file: state_dir.join(format!("{}server.json", kind.prefix)),
                former,
                data_dir: data_dir.to_owned(),
                socket,
                port,
                known: Mutex::new(known),
            }),
            None,
        );
        managed.folders();
        Ok(managed)
    }

    fn with<T>(&self, of: impl FnOnce(&mut Known) -> T) -> T {
        of(&mut self.0.known.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The server that was started or adopted last.
    pub fn server(&self) -> Option<Server> {
        self.with(|known| known.server.clone())
    }

    /// Whether that process is the server that was started or adopted here.
    pub fn is_recorded(&self, pid: u32) -> bool {
        Process::of(pid).is_some_and(|p| self.server().is_some_and(|s| s.process == p))
    }

    /// Records a server that was started or adopted in the data directory, until all its processes
    /// are gone.
    ///
    /// # Errors
    /// If the record cannot be written. It is then kept in memory, and [`ManagedServer::save`]
    /// retries.
    pub fn note(&self, pid: u32) -> std::io::Result<()> {
        let gone = || std::io::Error::other(format!("process {pid} has exited"));
        let process = Process::of(pid).ok_or_else(gone)?;
        let directory = FolderId::of(&self.0.data_dir)?;
        let path = real(&self.0.data_dir);
        let system = system_identifier(&path).unwrap_or_default();
        let server = Server { process, boot: boot_id(), folder: directory, path, system };
        self.with(|known| {
            known.saved &= known.server.as_ref() == Some(&server);
            known.memory = known.memory.filter(|_| known.server.as_ref() == Some(&server));
            (known.path, known.server) = (Some(directory), Some(server));
        });
        self.remember(directory)?;
        self.save()
    }

    fn remember(&self, directory: FolderId) -> std::io::Result<()> {
        let system = system_identifier(&self.0.data_dir);
        if directory.born == 0 || self.was_in(&directory, system) {
            return Ok(());
        }
        let system = system.unwrap_or_default();
        let boot = boot_id();
        let volume = os::mounts::of(&self.0.data_dir).unwrap_or_default();
        let former = self.with(|known| {
            known.former.retain(|former| former.folder != directory);
            known.former.push(Former { folder: directory, system, boot, volume });
            let surplus = known.former.len().saturating_sub(FORMER_MAX);
            known.former.drain(..surplus);
            known.former.clone()
        });
        // Numbers serialise without failing.
        let text = serde_json::to_string(&former).unwrap_or_default();
        os::write_durably(&self.0.former, &text)
    }

    /// Whether this node's server ran in `directory`, under any name, with this system identifier. The
    /// identifier matters because an operator may have reused the directory for another database.
    /// Always false for another device, which may be a snapshot, and on a file system without
    /// creation times, where the inode may have been reused.
    pub(crate) fn was_in(&self, directory: &FolderId, system: Option<u64>) -> bool {
        let Some(system) = system.filter(|system| *system > 0) else { return false };
        let boot = boot_id();
        let same = |f: &Former| (f.folder, f.system) == (*directory, system) && f.boot == boot;
        directory.born > 0 && self.with(|known| known.former.iter().any(same))
    }

    /// The mount point that held the data directory when a server last ran, if the directory is now
    /// on another volume. A database must not be created under an unmounted mount point.
    pub fn missing_volume(&self) -> Option<PathBuf> {
        let volume = self.with(|known| known.former.last().map(|former| former.volume.clone()))?;
        // The operator overrides this check by removing the file.
        let now = os::mounts::of(&self.0.data_dir).filter(|_| self.0.former.exists())?;
        // The old volume is irrelevant if `data_dir` now points elsewhere.
        let below = real(&self.0.data_dir).starts_with(&volume);
        (!volume.as_os_str().is_empty() && volume != now && below).then_some(volume)
    }

    /// The path of the file that lists this node's former data directories.
    pub fn folders_file(&self) -> &Path {
        &self.0.former
    }

    /// Records that a server was killed in a renamed data directory.
    pub(crate) fn note_ended(&self, what: String) {
        self.with(|known| known.ended.push(what));
    }

    /// Returns and clears the messages recorded by `note_ended`.
    pub fn take_ended(&self) -> Vec<String> {
        self.with(|known| std::mem::take(&mut known.ended))
    }

    /// Writes the record to disk if it has changed. This must succeed before a promotion.
    ///
    /// # Errors
    /// If the write fails.
    pub fn save(&self) -> std::io::Result<()> {
        let (server, saved) = self.with(|known| (known.server.clone(), known.saved));
        let Some(server) = server.filter(|_| !saved) else { return Ok(()) };
        // A record of numbers and a string serialises without failing.
        let text = serde_json::to_string(&server).unwrap_or_default();
        os::write_durably(&self.0.file, &text)?;
        self.with(|known| known.saved |= known.server.as_ref() == Some(&server));
        Ok(())
    }

    /// Falls back to the last data directory if no server is recorded, as after a reboot or a
    /// manual start.
    fn latch(&self) -> Option<Latch> {
        let path = self.0.data_dir.clone();
        match self.with(|known| (known.server.clone(), known.former.last().cloned())) {
            (Some(server), _) => server.latch(),
            (None, Some(Former { folder: directory, system, .. })) => {
                Some(Latch { path, directory, system })
            }
            (None, None) => None,
        }
    }

    /// Drops the record once all the server's processes are gone.
    fn forget(&self) {
        self.with(|known| (known.server, known.saved, known.memory) = (None, false, None));
        // A leftover file is harmless: it names a process that has exited.
        let _ = std::fs::remove_file(&self.0.file);
    }

    /// The possible working directories of the server's processes, as last seen. Does no disk I/O.
    pub(crate) fn known_folders(&self) -> Folders {
        self.with(|known| known.server.as_ref().map(|s| s.folder).into_iter().chain(known.path))
            .chain(self.1.iter().flat_map(|other| other.known_folders()))
            .collect()
    }

    /// How to pause the server for at most `limit`; `None` if it has to be killed instead. Does no disk I/O.
    pub(crate) fn pausing(&self, limit: Span, demoter: Option<&Demoter>) -> Option<Pausing> {
        let (postgres, redis) = match (&self.1, demoter) {
            (Some(redis), _) => (Some(self), Some(&**redis)),
            (None, Some(_)) => (None, Some(self)),
            (None, None) => (Some(self), None),
        };
        // A further directory may have a server of its own, which only a kill finds.
        let servers = usize::from(postgres.is_some()) + usize::from(redis.is_some());
        if limit == Span::ZERO || self.known_folders().len() != servers {
            return None;
        }
        let server = match postgres {
            Some(postgres) => Some(postgres.server()?.process),
            None => None,
        };
        let redis = redis.and_then(|redis| redis.known_folders().pop_first());
        Some(Pausing { server, redis, limit })
    }

    /// Like `known_folders`, after checking the configured path again.
    pub fn folders(&self) -> Folders {
        if let Some(other) = &self.1 {
            other.folders();
        }
        let path = FolderId::of(&self.0.data_dir).ok();
        let server = self.server().map(|s| s.process.pid);
        let memory = server.and_then(|pid| os::memory::segment_of(&self.0.data_dir, pid));
        self.with(|known| {
            known.path = path;
            known.memory = memory.or(known.memory);
        });
        self.known_folders()
    }

    /// Whether the configured path is missing, or is not the directory that the running server was
    /// started in. Other I/O errors prove nothing and give false.
    pub fn moved_away(&self) -> bool {
        let Some(server) = self.server() else { return false };
        match FolderId::of(&self.0.data_dir) {
            Ok(now) => now != server.folder,
            Err(e) => e.kind() == std::io::ErrorKind::NotFound,
        }
    }

    /// The processes attached to the server's shared memory, whatever their working directory.
    fn attached(&self) -> Vec<u32> {
        self.with(|known| known.memory).map_or(vec![], os::memory::attached_to)
    }

    /// The server's remaining processes.
    pub fn remaining(&self) -> Vec<u32> {
        let server = self.server().map(|s| s.process).filter(Process::still_runs);
        let mut found = os::processes_in(&self.folders());
        found.extend(server.map(|s| s.pid));
        found.extend(self.attached());
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Kills the processes left in the data directory if none of them belongs to the server, such
    /// as WAL-G's background prefetch or a user's shell. They write no WAL, so a clean shutdown
    /// stays clean. Blocks until none is left, or `until`.
    pub fn end_bystanders(&self, until: Timestamp) {
        let is_servers = |pid: &u32| os::processes::has_servers_name(*pid);
        let mut message = false;
        while os::now() < until {
            let left = self.remaining();
            if left.is_empty() || left.iter().any(is_servers) || !self.attached().is_empty() {
                return;
            }
            if !std::mem::replace(&mut message, true) {
                tracing::info!(
                    ?left,
                    "killing non-server processes that remain in the data directory"
                );
            }
            for pid in left {
                os::signal(pid, rustix::process::Signal::KILL);
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }

    fn is_own_process(&self, pid: u32, directories: &Folders) -> bool {
        works_in(pid, directories) || self.server().is_some_and(|s| descends(pid, s.process))
    }

    /// Kills all of this node's server processes: first by PID and working directory, then any that
    /// still listen on its port or socket. Reads no file before the server itself is dead.
    ///
    /// # Errors
    /// A message, if a process survives or a foreign process listens in the server's place. The
    /// server is then not reported as stopped.
    pub fn kill(&self, until: Timestamp) -> Result<Stopped, String> {
        let server = self.server();
        let process = server.as_ref().map(|s| s.process);
        let (mut killed, _) = os::kill_all_in(&self.known_folders(), process, until);
        // Set the latch before the last scan, which kills any server started up to now.
        let mut latched = self.latch().is_some_and(Latch::set);
        let directories = self.folders();
        let (more, mut remaining) = os::kill_all_in(&directories, process, until);
        killed += more;
        if more > 0 && !latched {
            latched = self.latch().is_some_and(|latch| latch.set_after_kill(until));
        }
        loop {
            let left = self.attached();
            if left.is_empty() || os::now() >= until {
                remaining.extend(left);
                break;
            }
            killed += u32::try_from(left.len()).unwrap_or(0);
            for pid in left {
                os::signal(pid, rustix::process::Signal::KILL);
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        let mut unknown_identities: Vec<Listener>;
        let began = os::now();
        loop {
            let (managed, others): (Vec<_>, Vec<_>) = self
                .listeners()
                .into_iter()
                .partition(|l| l.pid.is_some_and(|pid| self.is_own_process(pid, &directories)));
            unknown_identities = others;
            // The socket of an exiting process has no PID for a moment.
            let ends = |l: &Listener| l.pid.is_none() && l.may_be(self.0.kind.names);
            let ending =
                os::now().since(began) < ENDS_WITHIN && unknown_identities.iter().any(ends);
            if managed.is_empty() && !ending || os::now() >= until {
                remaining.extend(managed.into_iter().filter_map(|l| l.pid));
                break;
            }
            for pid in managed.into_iter().filter_map(|l| l.pid) {
                os::signal(pid, rustix::process::Signal::KILL);
                killed += 1;
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        if !remaining.is_empty() {
            return Err(format!(
                "processes {remaining:?} survived SIGKILL (in uninterruptible sleep?)"
            ));
        }
        // Another program may use this port at another address. Only a possible PostgreSQL could be
        // this node's server, unrecognised.
        if let Some(foreign) = unknown_identities.iter().find(|s| s.may_be(self.0.kind.names)) {
            return Err(format!("{foreign}: not managed by this agent; it was not killed"));
        }
        let checked = self.describe(server.as_ref(), &directories, latched);
        self.forget();
        Ok(Stopped { killed, checked })
    }

    /// Evidence that no process of the server remains and no PostgreSQL listens in its place;
    /// `None` otherwise.
    pub fn is_gone(&self) -> Option<Stopped> {
        let latched = self.latch().is_some_and(Latch::set);
        let quiet = self.remaining().is_empty()
            && !self.listeners().iter().any(|l| l.may_be(self.0.kind.names));
        quiet.then(|| {
            let checked = self.describe(self.server().as_ref(), &self.known_folders(), latched);
            self.forget();
            Stopped { killed: 0, checked }
        })
    }

    fn describe(&self, server: Option<&Server>, directories: &Folders, latched: bool) -> String {
        let next = if latched { "; its next start will be as a standby" } else { "" };
        let directories: Vec<String> = directories.iter().map(ToString::to_string).collect();
        let process =
            server.map_or_else(String::new, |s| format!("process {} gone; ", s.process.pid));
        format!(
            "{process}no process in directory {}; no {} listens on port {} or {}{next}",
            if directories.is_empty() { "(none)".to_owned() } else { directories.join(", ") },
            self.0.kind.product,
            self.0.port,
            self.0.socket.display()
        )
    }
}

/// Evidence that a server has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stopped {
    /// How many processes had to be killed.
    pub killed: u32,
    /// A description of what was checked.
    pub checked: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_pgdata::directory::STANDBY_SIGNAL;

    /// A stopped primary that is started manually after a role change must not be able to
    /// acknowledge writes.
    #[test]
    fn a_server_reported_as_stopped_starts_as_a_standby() {
        for how in ["killed", "ended by itself", "forgotten", "replaced", "emptied"] {
            let top = tempfile::tempdir().unwrap();
            let data = top.path().join("data");
            std::fs::create_dir_all(data.join("global")).unwrap();
            std::fs::write(data.join("global/pg_control"), [7; 8]).unwrap();
            let mut sleep = std::process::Command::new("sleep");
            let mut server = sleep.arg("60").current_dir(&data).spawn().unwrap();
            let managed = ManagedServer::open(top.path(), &data, top.path(), 1).unwrap();
            managed.note(server.id()).unwrap();
            assert!(managed.is_gone().is_none() && !data.join(STANDBY_SIGNAL).exists(), "it runs");
            if how == "replaced" {
                std::fs::rename(&data, top.path().join("moved")).unwrap();
                std::fs::create_dir(&data).unwrap();
            }
            match how {
                "emptied" => std::fs::remove_dir_all(data.join("global")).unwrap(),
                // Only on file systems that report creation times.
                "forgotten" if FolderId::of(&data).unwrap().born > 0 => managed.forget(),
                _ => {}
            }
            let stopped = if how == "ended by itself" {
                server.kill().unwrap();
                server.wait().unwrap();
                managed.is_gone().unwrap()
            } else {
                managed.kill(os::now() + Span::secs(10)).unwrap()
            };
            server.wait().unwrap();
            let latched = (data.join(STANDBY_SIGNAL).exists(), stopped.checked.contains("standby"));
            // A directory with other contents is not modified.
            let its = !["replaced", "emptied"].contains(&how);
            assert_eq!(latched, (its, its), "{how}");
        }
    }
}
