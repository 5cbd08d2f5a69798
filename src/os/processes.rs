//! Finds and kills processes by identities that a rename cannot change: a process by its PID and
//! start time, a data directory by its device and inode. `/proc/PID/cwd` leads to the inode even
//! after the directory was renamed, replaced or removed.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_model::Timestamp;
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

use crate::mounts::{self, Mount};

/// The identity of a directory, independent of its path. The creation time distinguishes two
/// directories that had the same inode one after the other.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct FolderId {
    /// The device that holds the file system (`st_dev`).
    pub dev: u64,
    /// The inode number on that device (`st_ino`).
    pub ino: u64,
    /// Creation time in nanoseconds since the Unix epoch; 0 if the file system does not report it.
    pub born: u64,
}

/// A set of directory identities.
pub type Folders = BTreeSet<FolderId>;

impl FolderId {
    /// The identity of what `path` currently refers to.
    ///
    /// # Errors
    /// If the path does not exist or `stat` fails.
    pub fn of(path: &Path) -> std::io::Result<Self> {
        let found = std::fs::metadata(path)?;
        let born = found.created().ok();
        let born = born.and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
        let born = born.and_then(|since| u64::try_from(since.as_nanos()).ok()).unwrap_or(0);
        Ok(Self { dev: found.dev(), ino: found.ino(), born })
    }

    /// Whether this may be the same directory as `before`. Ignores the device number, which can
    /// change at a reboot.
    pub fn outlives(&self, before: &Self) -> bool {
        (self.ino, self.born) == (before.ino, before.born)
    }
}

impl std::fmt::Display for FolderId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}:{}", self.dev, self.ino, self.born)
    }
}

impl std::str::FromStr for FolderId {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not DEVICE:INODE:BORN");
        let mut parts = text.split(':').map(|part| part.parse::<u64>().map_err(|_| wrong()));
        let mut next = || parts.next().unwrap_or_else(|| Err(wrong()));
        let id = Self { dev: next()?, ino: next()?, born: next()? };
        if parts.next().is_some() { Err(wrong()) } else { Ok(id) }
    }
}

/// Fields of `/proc/PID/stat`.
pub(super) struct Stat {
    state: char,
    parent: u32,
    group: u32,
    session: u32,
    started: u64,
}

impl Stat {
    pub(super) fn waits_for_disk(&self) -> bool {
        self.state == 'D'
    }
}

pub(super) fn stat(raw: u32) -> Option<Stat> {
    use std::io::Read as _;
    // A single read is enough, and fencing does this for every process on the host.
    let mut bytes = [0; 1024];
    let read = std::fs::File::open(format!("/proc/{raw}/stat")).ok()?.read(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes[..read]);
    // The name in parentheses may contain any character.
    let (_, rest) = text.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
    Some(Stat {
        state: fields.first()?.chars().next()?,
        parent: fields.get(1)?.parse().ok()?,
        group: fields.get(2)?.parse().ok()?,
        session: fields.get(3)?.parse().ok()?,
        started: fields.get(19)?.parse().ok()?,
    })
}

/// The kernel's state letter for a process; `None` if the process does not exist.
pub fn state_of(raw: u32) -> Option<char> {
    stat(raw).map(|stat| stat.state)
}

/// Whether the process sleeps in `select`, `poll` or `epoll_wait`, where a client can wake it, and
/// not in a blocked write. Also false if the kernel does not report it (`proc_pid_wchan(5)`).
pub fn waits_for_callers(raw: u32) -> bool {
    let place = crate::read_text(format!("/proc/{raw}/wchan"));
    place.is_ok_and(|place| place.contains("select") || place.contains("poll"))
}

/// The identity of a process. It includes the start time because PIDs are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Process {
    /// The kernel's process id, unique only together with `started`.
    pub pid: u32,
    /// Start time in clock ticks since boot.
    pub started: u64,
}

impl Process {
    /// The process that currently has this PID, if any.
    pub fn of(raw: u32) -> Option<Self> {
        stat(raw).map(|s| Self { pid: raw, started: s.started })
    }
    /// Whether this process is still running. A later one with the same PID does not count.
    pub fn still_runs(&self) -> bool {
        runs(self.pid) && Self::of(self.pid) == Some(*self)
    }
}

/// Identifies the current boot. PIDs and start times are meaningless after a reboot.
pub fn boot_id() -> String {
    let text = crate::read_text("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

/// A process id as the kernel's type.
pub fn pid(raw: u32) -> Option<Pid> {
    i32::try_from(raw).ok().and_then(Pid::from_raw)
}

/// Whether any thread of the process is still running. The main thread shows as a zombie as soon as
/// it exits, while other threads still hold the process's files and sockets (proc(5), `task`).
pub fn runs(raw: u32) -> bool {
    let ended = stat(raw).is_none_or(|s| s.state == 'Z' || s.state == 'X');
    let threads = || std::fs::read_dir(format!("/proc/{raw}/task")).map_or(0, Iterator::count);
    !ended || threads() > 1
}

/// Whether all of the host's processes are visible, which they are not in a container. The initial
/// PID namespace has a fixed inode number (`PROC_PID_INIT_INO`, `proc_ns.h`).
pub fn are_all_seen() -> bool {
    std::fs::read_link("/proc/self/ns/pid").is_ok_and(|own| own.as_os_str() == "pid:[4026531836]")
}

/// Sends a signal. It is not an error if the process has exited.
pub fn signal(raw: u32, signal: Signal) {
    if let Some(pid) = pid(raw) {
        // The only possible failure that matters, EPERM, shows as the process still running.
        let _ = rustix::process::kill_process(pid, signal);
    }
}

/// The process's command line for display, cut to 80 characters.
pub fn command_of(raw: u32) -> String {
    let bytes = std::fs::read(format!("/proc/{raw}/cmdline")).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes).replace('\0', " ");
    match text.trim() {
        "" => crate::read_text(format!("/proc/{raw}/comm"))
            .map_or_else(|_| "gone".into(), |name| name.trim().to_owned()),
        command => command.chars().take(80).collect(),
    }
}

/// The names of a PostgreSQL server in the process table.
pub const POSTGRES: &[&str] = &["postgres", "postmaster"];

/// Whether the command line suggests PostgreSQL. Errs towards true.
pub fn is_postgres(raw: u32) -> bool {
    let command = command_of(raw);
    POSTGRES.iter().any(|name| command.contains(name))
}

pub fn all() -> impl Iterator<Item = u32> {
    std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok())
}

/// Every process whose working directory is one of `directories`. For a data directory these are the
/// server's processes, including orphans.
pub fn processes_in(directories: &Folders) -> Vec<u32> {
    if directories.is_empty() {
        return vec![];
    }
    let mounts = mounts::all();
    // Skip processes on network file systems, but never one that is named like a server.
    let away = |pid: &u32| {
        mounts.iter().any(|m| m.distant)
            && !has_servers_name(*pid)
            && std::fs::read_link(folder(*pid))
                .is_ok_and(|cwd| is_on_network_mount(&mounts, directories, &cwd))
    };
    all().filter(|pid| !away(pid) && works_in(*pid, directories) && runs(*pid)).collect()
}

/// The given processes and all their descendants.
pub fn with_descendants(of: impl Iterator<Item = u32>) -> Vec<u32> {
    let mut all: Vec<u32> = of.collect();
    let mut at = 0;
    while let Some(pid) = all.get(at) {
        let more = children(*pid);
        all.extend(more);
        at += 1;
    }
    all
}

/// Whether the process's `comm` is a name of the PostgreSQL server.
pub fn has_servers_name(raw: u32) -> bool {
    is_named(raw, POSTGRES)
}

/// Whether the process's `comm` is one of `names`.
pub fn is_named(raw: u32, names: &[&str]) -> bool {
    let name = crate::read_text(format!("/proc/{raw}/comm"));
    name.is_ok_and(|name| names.contains(&name.trim()))
}

/// Whether `directory` is on a network file system that holds none of `directories`. The deepest mount
/// counts: the root may be remote and the data directory local.
fn is_on_network_mount(mounts: &[Mount], directories: &Folders, directory: &Path) -> bool {
    let above = mounts.iter().filter(|m| directory.starts_with(&m.point));
    let deepest = above.max_by_key(|m| m.point.as_os_str().len());
    deepest.is_some_and(|m| m.distant && !directories.iter().any(|f| f.dev == m.dev))
}

/// A path to the process's working directory that stays valid if the directory is renamed or
/// removed.
pub fn folder(raw: u32) -> PathBuf {
    PathBuf::from(format!("/proc/{raw}/cwd"))
}

/// Whether the process's working directory is one of `directories`.
pub fn works_in(raw: u32, directories: &Folders) -> bool {
    FolderId::of(&folder(raw)).is_ok_and(|id| directories.contains(&id))
}

/// The current parent's PID; `None` if the process does not exist.
pub fn parent(raw: u32) -> Option<u32> {
    stat(raw).map(|s| s.parent)
}

/// The process's session, which is 0 if it began outside this PID namespace; `None` if the process does not exist.
pub(crate) fn session(raw: u32) -> Option<u32> {
    stat(raw).map(|s| s.session)
}

/// Every process named `program` whose working directory's path is at or below `directory`, even if
/// that directory was removed.
pub fn working_below(directory: &Path, program: &str) -> Vec<u32> {
    let below = |pid: &u32| {
        std::fs::read_link(self::folder(*pid)).is_ok_and(|cwd| cwd.starts_with(directory))
    };
    let named = |pid: &u32| {
        crate::read_text(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim() == program)
    };
    all().filter(|pid| below(pid) && named(pid) && runs(*pid)).collect()
}

/// The process's initial environment, as `NAME=value` entries.
///
/// # Errors
/// If the process has exited or belongs to another user.
pub fn environment_of(raw: u32) -> std::io::Result<Vec<String>> {
    let text = crate::read_text(format!("/proc/{raw}/environ"))?;
    Ok(text.split('\0').map(str::to_owned).collect())
}

/// Every other process that has this `NAME=value` in its initial environment.
pub fn with_environment(entry: &str) -> Vec<u32> {
    let has = |pid: &u32| environment_of(*pid).is_ok_and(|all| all.iter().any(|e| e == entry));
    all().filter(|pid| *pid != std::process::id() && has(pid) && runs(*pid)).collect()
}

/// The cgroup directory of the process's service, which exists until the service manager has
/// stopped the whole service. `None` if the process is in no service, or in this process's own.
pub fn service_of(raw: u32) -> Option<PathBuf> {
    let groups = |of: &str| crate::read_text(format!("/proc/{of}/cgroup"));
    let (its, own) = (groups(&raw.to_string()).ok()?, groups("self").unwrap_or_default());
    if its == own {
        return None;
    }
    service_directories(&its).into_iter().find(|directory| directory.exists())
}

/// The possible cgroup directories of a service, given `/proc/PID/cgroup` (cgroups(7)).
fn service_directories(groups: &str) -> Vec<PathBuf> {
    let mut directories = vec![];
    for line in groups.lines() {
        let roots: &[&str] = match line.split(':').nth(1) {
            Some("") => &["", "/unified"],
            Some("name=systemd") => &["/systemd"],
            _ => continue,
        };
        let path = line.splitn(3, ':').nth(2).unwrap_or_default();
        if path.ends_with(".service") {
            directories
                .extend(roots.iter().map(|root| format!("/sys/fs/cgroup{root}{path}").into()));
        }
    }
    directories
}

/// The process's children.
pub fn children(raw: u32) -> Vec<u32> {
    children_of(&[raw])
}

/// Waits for the children that this process had before it replaced its program. A server that stayed a
/// zombie would keep the next one from starting.
pub fn reap_inherited() {
    use rustix::process::{WaitOptions, waitpid};
    for child in few_children(std::process::id()).into_iter().filter_map(pid) {
        std::thread::spawn(move || {
            rustix::io::retry_on_intr(|| waitpid(Some(child), WaitOptions::empty()))
        });
    }
}

/// Like `children`, without scanning all processes. Only for a process with one thread and few
/// children.
pub fn few_children(raw: u32) -> Vec<u32> {
    match crate::read_text(format!("/proc/{raw}/task/{raw}/children")) {
        Ok(list) => list.split_whitespace().filter_map(|pid| pid.parse().ok()).collect(),
        Err(_) => children(raw),
    }
}

/// The children that started within `age`, to the nearest clock tick.
pub fn children_younger_than(raw: u32, age: quorate_model::Span) -> Vec<u32> {
    // Start times and the uptime are both in hundredths of a second.
    let uptime = crate::read_text("/proc/uptime").unwrap_or_default().replace('.', "");
    let now = uptime.split(' ').next().and_then(|ticks| ticks.parse().ok()).unwrap_or(u64::MAX);
    let oldest = now.saturating_sub(age.as_millis() / 10 + 2);
    let newest_first = few_children(raw).into_iter().rev().filter_map(Process::of);
    newest_first.take_while(|child| child.started >= oldest).map(|child| child.pid).collect()
}

/// Uses the kernel's list of children, if available. Only an empty list is trusted, because a
/// longer one may skip entries (proc(5), `children`).
fn is_childless(raw: &u32) -> bool {
    let none = |task: std::fs::DirEntry| {
        std::fs::read(task.path().join("children")).is_ok_and(|list| list.is_empty())
    };
    match std::fs::read_dir(format!("/proc/{raw}/task")) {
        Ok(mut tasks) => tasks.all(|task| task.is_ok_and(none)),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

fn children_of(parents: &[u32]) -> Vec<u32> {
    if parents.iter().all(is_childless) {
        return vec![];
    }
    all().filter(|pid| stat(*pid).is_some_and(|s| parents.contains(&s.parent))).collect()
}

/// Whether the process descends from `server`, or is an orphan of it that has not left its group.
pub fn descends(raw: u32, server: Process) -> bool {
    let Some(own) = stat(raw) else { return false };
    if own.group == server.pid && own.started >= server.started {
        return true;
    }
    let mut parent = own.parent;
    let mut steps = 0;
    while parent > 1 && steps < 64 {
        if parent == server.pid {
            return Process::of(parent) == Some(server);
        }
        (parent, steps) = (stat(parent).map_or(0, |s| s.parent), steps + 1);
    }
    false
}

/// Kills the server and every process whose working directory is in `directories`, parents first, until
/// none remains or `until` is reached. Returns the number killed and the PIDs that remain.
///
/// The server and its children are found in the process table alone, so a hung disk cannot delay
/// killing them.
pub fn kill_all_in(
    directories: &Folders,
    server: Option<Process>,
    until: Timestamp,
) -> (u32, Vec<u32>) {
    let mut killed: BTreeSet<u32> = BTreeSet::new();
    let mut with_children = |parents: Vec<u32>| {
        // One pass over the table, however many backends there are.
        let children = children_of(&parents);
        // Kill the server first, so that it starts no new children.
        for pid in parents.into_iter().chain(children) {
            signal(pid, Signal::KILL);
            killed.insert(pid);
        }
    };
    let runs = server.filter(Process::still_runs);
    with_children(runs.map(|server| server.pid).into_iter().collect());
    let found = processes_in(directories);
    if found.is_empty() && runs.is_none() {
        return (0, found);
    }
    // A backend may have left the directory. While its parent lives, it is found as a child.
    with_children(found.into_iter().filter(|pid| is_postgres(*pid)).collect());
    loop {
        let mut left = processes_in(directories);
        left.extend(server.filter(Process::still_runs).map(|s| s.pid));
        left.sort_unstable();
        left.dedup();
        let child = |pid: &u32| stat(*pid).is_some_and(|s| left.contains(&s.parent));
        let (children, parents): (Vec<u32>, Vec<u32>) = left.iter().partition(|pid| child(pid));
        for pid in parents.into_iter().chain(children) {
            signal(pid, Signal::KILL);
            killed.insert(pid);
        }
        if left.is_empty() || crate::now() >= until {
            return (u32::try_from(killed.len()).unwrap_or(u32::MAX), left);
        }
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
}

/// Becomes true as soon as the process exits (pidfd). `None` if the process does not exist.
pub fn watch_exit(raw: u32) -> Option<tokio::sync::watch::Receiver<bool>> {
    let process = crate::sys::open_process(pid(raw)?).ok()?;
    let (sender, receiver) = tokio::sync::watch::channel(false);
    std::thread::spawn(move || {
        let mut waits = [rustix::event::PollFd::new(&process, rustix::event::PollFlags::IN)];
        while rustix::event::poll(&mut waits, None).is_err() {}
        // Fails only if the receiver was dropped.
        let _ = sender.send(true);
    });
    Some(receiver)
}

/// The PID in `postmaster.pid`, if that process is running with `data_dir` as its working
/// directory.
pub fn postmaster(data_dir: &Path) -> Option<u32> {
    let text = crate::read_text(data_dir.join("postmaster.pid")).ok()?;
    let pid: u32 = text.lines().next()?.trim().parse().ok()?;
    let directory = Folders::from([FolderId::of(data_dir).ok()?]);
    (works_in(pid, &directory) && runs(pid)).then_some(pid)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_service_has_a_cgroup_directory_and_a_session_has_none() {
        let unit = "/system.slice/system-postgresql.slice/postgresql@15-main.service";
        let at = |root: &str| PathBuf::from(format!("/sys/fs/cgroup{root}{unit}"));
        assert_eq!(service_directories(&format!("0::{unit}\n")), [at(""), at("/unified")]);
        let hybrid = format!("2:cpu:/\n1:name=systemd:{unit}\n0::/\n");
        assert_eq!(service_directories(&hybrid), [at("/systemd")]);
        assert!(service_directories("0::/user.slice/user-0.slice/session-1.scope\n").is_empty());
        assert_eq!(service_of(std::process::id()), None);
    }

    /// A shell whose working directory is on a dead file server must not keep the guard from
    /// killing the database.
    #[test]
    fn a_directory_on_a_network_mount_is_not_inspected() {
        let mounts = mounts::listed(
            "24 1 0:44 / / rw - fuse.fuse-overlayfs x rw\n\
            50 24 0:45 / /mnt/old\\040backup rw shared:1 - nfs4 files:/b rw,hard\n\
            51 24 8:1 / /var/lib/postgresql rw - ext4 /dev/sda1 rw\n",
        );
        let on = |dev| Folders::from([FolderId { dev, ino: 1, born: 0 }]);
        let local = on(rustix::fs::makedev(8, 1));
        let away = |directories: &Folders, path: &str| {
            is_on_network_mount(&mounts, directories, Path::new(path))
        };
        assert!(away(&local, "/mnt/old backup/2024 (deleted)") && away(&local, "/root"));
        assert!(!away(&local, "/var/lib/postgresql/15/main"), "below a distant root");
        assert!(!away(&on(rustix::fs::makedev(0, 45)), "/mnt/old backup/data"));
    }

    /// A killed process still holds its ports after its main thread exits, until the others do.
    #[test]
    fn a_process_runs_until_its_last_thread_has_ended() {
        let directory = tempfile::tempdir().unwrap();
        let source = directory.path().join("lingers.c");
        let program = directory.path().join("lingers");
        let text = "#include <pthread.h>\n#include <unistd.h>\n\
            static void *wait_for_end(void *unused) { char c; while (read(0, &c, 1) > 0); \
            _exit(0); }\n\
            int main(void) { pthread_t t; pthread_create(&t, 0, wait_for_end, 0); write(1, \".\", \
            1); pthread_exit(0); }\n";
        std::fs::write(&source, text).unwrap();
        assert!(
            Command::new("cc")
                .arg("-pthread")
                .arg("-w")
                .arg("-o")
                .args([&program, &source])
                .status()
                .unwrap()
                .success()
        );
        let mut child =
            Command::new(&program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let stat = || std::fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap();
        let until = std::time::Instant::now() + std::time::Duration::from_secs(10);
        while !stat().contains(") Z ") && std::time::Instant::now() < until {
            std::thread::yield_now();
        }
        assert!(stat().contains(") Z "), "{}", stat());
        assert!(runs(child.id()));
        drop(child.stdin.take());
        child.wait().unwrap();
        assert!(!runs(child.id()));
    }

    fn sleeper(directory: &Path) -> std::process::Child {
        Command::new("sleep").arg("60").current_dir(directory).spawn().unwrap()
    }

    /// A primary whose data directory is renamed or removed keeps acknowledging commits, so its
    /// processes must still be found.
    #[test]
    fn a_process_is_found_by_its_directory_even_after_a_rename() {
        let top = tempfile::tempdir().unwrap();
        for how in ["renamed", "removed", "replaced"] {
            let directory = top.path().join("data");
            std::fs::create_dir(&directory).unwrap();
            let id = FolderId::of(&directory).unwrap();
            let mut child = sleeper(&directory);
            match how {
                "removed" => std::fs::remove_dir(&directory).unwrap(),
                _ => std::fs::rename(&directory, top.path().join(how)).unwrap(),
            }
            if how == "replaced" {
                std::fs::create_dir(&directory).unwrap();
                assert_ne!(FolderId::of(&directory).unwrap(), id);
                assert!(processes_in(&[FolderId::of(&directory).unwrap()].into()).is_empty());
            }
            assert_eq!(processes_in(&[id].into()), [child.id()], "{how}");
            let end = crate::now() + quorate_model::Span::secs(10);
            let reaper = std::thread::spawn(move || child.wait());
            assert_eq!(kill_all_in(&[id].into(), None, end), (1, vec![]), "{how}");
            reaper.join().unwrap().unwrap();
        }
    }

    #[test]
    fn a_process_is_distinguished_from_a_later_one_with_the_same_pid() {
        let mut child = sleeper(Path::new("/"));
        let process = Process::of(child.id()).unwrap();
        assert!(process.still_runs());
        assert!(descends(child.id(), Process::of(std::process::id()).unwrap()));
        assert!(!Process { started: process.started + 1, ..process }.still_runs());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!process.still_runs());
    }

    #[test]
    fn a_directory_identity_round_trips_as_one_token() {
        let id = FolderId { dev: 254, ino: 3, born: 17 };
        assert_eq!(id.to_string().parse(), Ok(id));
        for wrong in ["", "254:3", "254:3:17:1", "a:b:c"] {
            assert!(wrong.parse::<FolderId>().is_err(), "{wrong}");
        }
    }
}
