//! Access to the Linux host: clocks, files, processes, mounts and listening sockets.
//!
//! Nothing here knows about clusters. Fencing uses this crate to find, pause and kill a server, so most
//! of it reads `/proc` and avoids calls that could block on a hung disk or process.
//!
//! - `now` is the suspend-aware clock that leases use. `Alarm` and `Timer` wait on it.
//! - `Process` identifies a process by PID and start time.
//! - `FolderId` identifies a directory by device, inode and creation time.
//! - `sys` has the system calls that only Linux offers. Elsewhere they fail, and only clients run.

pub mod account;
mod alarm;
pub mod child;
pub mod confined;
pub mod files;
mod hangup;
pub mod listeners;
pub mod load;
pub mod managers;
pub mod memory;
pub mod mounts;
pub mod pausing;
pub mod processes;
pub mod program;
pub mod recent_log;
pub mod secrets;
pub mod sockets;
mod stderr;
pub mod stillness;
#[cfg_attr(target_os = "linux", path = "sys/linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "sys/other.rs")]
pub mod sys;
pub mod tasks;
pub mod threads;

pub use alarm::{Alarm, Timer};
pub use hangup::Hangup;
pub use processes::{FolderId, Process, pid, postmaster, processes_in, runs, signal, state_of};
pub use processes::{Folders, kill_all_in, watch_exit};

use std::path::Path;
use std::time::Duration;

use quorate_model::{Span, Timestamp, WallTime};
use rustix::time::ClockId;

/// Whether standard error leads to journald (systemd.exec(5), `JOURNAL_STREAM`).
pub fn logs_to_journal() -> bool {
    let both = std::env::var("JOURNAL_STREAM").ok().zip(rustix::fs::fstat(std::io::stderr()).ok());
    both.is_some_and(|(journal, own)| journal == format!("{}:{}", own.st_dev, own.st_ino))
}

/// Refuses to manage or inspect servers on a system without `/proc`, where none would be found.
pub fn require_linux(what: &str) -> Result<(), String> {
    cfg!(target_os = "linux").then_some(()).ok_or_else(|| format!("{what} needs Linux"))
}

/// Raises the limit on open files as far as is permitted.
pub fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, opening a file later says so.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// The clock for leases. It keeps counting while the machine is suspended, so a lease also expires
/// during a suspend. It is never slewed: while chrony or ntpd corrects the wall clock, the kernel's
/// other clocks run up to a tenth faster or slower (adjtimex(2); chrony.conf(5), `maxslewrate`),
/// and two hosts would disagree on the length of a lease.
pub fn now() -> Timestamp {
    sys::now()
}

fn nanos(clock: ClockId) -> u64 {
    let t = rustix::time::clock_gettime(clock);
    let (secs, nanos) =
        (u64::try_from(t.tv_sec).unwrap_or(0), u64::try_from(t.tv_nsec).unwrap_or(0));
    secs * 1_000_000_000 + nanos
}

/// How long to sleep when `left` remains. The timer's clock may run a tenth slower than [`now`], so
/// this is shorter, and the caller checks the time again after waking.
fn short_of(left: Span) -> Duration {
    let left = left.std();
    if left > Duration::from_millis(5) { left * 7 / 8 } else { left }
}

/// The wall clock. Never used for leases.
pub fn wall() -> WallTime {
    WallTime(chrono::Utc::now().timestamp_millis())
}

/// Sleeps until that time by [`now`], or up to 50 ms longer while the clock is slewed. Not for leases.
pub async fn sleep_past(until: Timestamp) {
    while now() < until {
        tokio::time::sleep(now().until(until).min(Span::millis(500)).std()).await;
    }
}

/// Runs a task on a thread of its own, so that a hung disk cannot stall the caller's loop.
pub fn on_own_thread<F: Future<Output = ()>>(
    name: &str,
    run: impl FnOnce() -> F + Send + 'static,
) -> std::io::Result<()> {
    let runtime = threads::local_runtime()?;
    let work: Box<dyn FnOnce() + Send> = Box::new(move || runtime.block_on(run()));
    threads::named(name).spawn(work).map(drop)
}

/// The runtime that all of a process's clusters share for work that no decision waits for.
pub fn background() -> std::io::Result<tokio::runtime::Handle> {
    static RUNTIME: std::sync::LazyLock<std::io::Result<tasks::Runtime>> =
        std::sync::LazyLock::new(|| threads::pool("background", 2));
    RUNTIME.as_ref().map(|runtime| runtime.handle().clone()).map_err(std::io::Error::other)
}

/// The processor time that this thread has used.
pub fn thread_time() -> Duration {
    Duration::from_nanos(nanos(ClockId::ThreadCPUTime))
}

/// Free and total bytes of the file system that holds `path`; `(0, 0)` if unknown.
pub fn disk(path: &Path) -> (u64, u64) {
    rustix::fs::statvfs(path).map_or((0, 0), |s| {
        // Without a free inode no file can be created, however many bytes are free.
        let full = s.f_files > 0 && s.f_favail == 0;
        (if full { 0 } else { s.f_bavail * s.f_frsize }, s.f_blocks * s.f_frsize)
    })
}

/// Reads a file that other programs write. Invalid UTF-8 is replaced, so that a path, comment or
/// name in another encoding does not make the rest unreadable.
///
/// # Errors
/// If the file cannot be read.
pub fn read_text(path: impl AsRef<Path>) -> std::io::Result<String> {
    Ok(quorate_model::text::decoded(&std::fs::read(path)?).into_owned())
}

/// The first file of this name in a directory of `PATH`.
pub fn on_path(name: &str) -> Option<std::path::PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|at| at.join(name)).find(|file| file.is_file())
}

/// Replaces a file atomically and durably: after a crash it has the old or the new contents.
///
/// # Errors
/// If a write, the rename or an fsync fails.
pub fn write_durably(path: &Path, contents: impl AsRef<[u8]>) -> std::io::Result<()> {
    write_prepared(path, contents.as_ref(), 0o666, |_| Ok(()))
}

/// The same for a file that is created with `mode`, less the umask. `prepare` may change or refuse the new file
/// before it takes the old one's place.
pub fn write_prepared(
    path: &Path,
    contents: &[u8],
    mode: u32,
    prepare: impl FnOnce(&tempfile::NamedTempFile) -> std::io::Result<()>,
) -> std::io::Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::PermissionsExt as _;
    let directory = path.parent().filter(|f| !f.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let permissions = std::fs::Permissions::from_mode(mode);
    let mut next = tempfile::Builder::new().permissions(permissions).tempfile_in(directory)?;
    next.write_all(contents)?;
    prepare(&next)?;
    next.as_file().sync_all()?;
    next.persist(path)?;
    std::fs::File::open(directory)?.sync_all()
}

/// How many bytes at the end of a log file are read.
const END: u64 = 64 << 10;

/// The last lines of a log file, starting no earlier than byte `from`; empty if it is unreadable.
/// `from` is ignored if the file has become shorter than that.
pub fn end_of(path: &Path, from: u64) -> String {
    use std::io::{Read as _, Seek as _, SeekFrom};
    let read = || {
        let mut file = std::fs::File::open(path)?;
        let length = file.metadata()?.len();
        let from = if from > length { 0 } else { from };
        file.seek(SeekFrom::Start(from.max(length.saturating_sub(END))))?;
        let mut end = vec![];
        file.take(END).read_to_end(&mut end)?;
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&end).into_owned())
    };
    read().unwrap_or_default()
}

/// Whether the entry point of quorate's container image has started this process.
pub fn is_in_own_image() -> bool {
    std::env::var_os("QUORATE_IN_CONTAINER").is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_never_goes_back() {
        let began = (now(), nanos(ClockId::MonotonicRaw));
        let mut last = began.0;
        for _ in 0..100_000 {
            let next = now();
            assert!(next >= last, "{last:?} → {next:?}");
            last = next;
        }
        let (here, raw) = (now().since(began.0).0, nanos(ClockId::MonotonicRaw) - began.1);
        assert!(here.abs_diff(raw) < 1_000_000, "{here} and {raw} ns");
        assert!(now().0 >= nanos(ClockId::MonotonicRaw) - 1_000_000);
    }
}
