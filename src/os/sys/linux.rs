//! The system calls that only Linux offers. `other.rs` has the same functions.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use landlock::{ABI, AccessFs, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _};
use quorate_model::Timestamp;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use rustix::process::Pid;
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

use super::nanos;

/// Gives the calling thread another user and groups, for good.
pub(super) fn switch_thread_to(uid: u32, gid: u32, groups: &[u32]) -> io::Result<()> {
    use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};
    set_thread_groups(&Vec::from_iter(groups.iter().copied().map(Gid::from_raw)))?;
    set_thread_gid(Gid::from_raw(gid))?;
    Ok(set_thread_uid(Uid::from_raw(uid))?)
}

pub(super) fn now() -> Timestamp {
    // These two clocks differ by the time spent suspended. Reading them in this order never
    // overestimates it.
    static SLEPT: AtomicU64 = AtomicU64::new(0);
    let (boot, awake) = (nanos(ClockId::Boottime), nanos(ClockId::Monotonic));
    let slept = boot.saturating_sub(awake);
    let slept = SLEPT.fetch_max(slept, Ordering::Relaxed).max(slept);
    Timestamp(nanos(ClockId::MonotonicRaw) + slept)
}

pub(crate) fn set_timer(timer: impl AsFd, left: impl FnOnce() -> Duration) {
    // Read the timer's clock first and set an absolute time, so that a delay here cannot make the
    // alarm late.
    let at = Duration::from_nanos(nanos(ClockId::Boottime)) + left();
    let it_value = Timespec {
        tv_sec: i64::try_from(at.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: at.subsec_nanos().into(),
    };
    let once = Itimerspec { it_interval: Timespec::default(), it_value };
    // Fails only for an invalid descriptor or time.
    let _ = timerfd_settime(timer, TimerfdTimerFlags::ABSTIME, &once);
}

pub(crate) fn timer() -> io::Result<OwnedFd> {
    Ok(timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)?)
}

/// A descriptor that becomes readable when the process exits.
pub(crate) fn open_process(pid: Pid) -> io::Result<OwnedFd> {
    Ok(rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty())?)
}

pub fn peer_pid(socket: impl AsFd) -> io::Result<Pid> {
    Ok(rustix::net::sockopt::socket_peercred(socket)?.pid)
}

pub fn name_thread(name: &CStr) -> io::Result<()> {
    Ok(rustix::thread::set_name(name)?)
}

/// Lets this thread write only below `directories`.
pub(crate) fn confine_writes(directories: &[&Path]) -> io::Result<()> {
    let confine = || {
        let writes = AccessFs::from_write(ABI::V3);
        let rules = landlock::path_beneath_rules(directories, writes);
        Ruleset::default().handle_access(writes)?.create()?.add_rules(rules)?.restrict_self()
    };
    confine().map(drop).map_err(io::Error::other)
}

/// A descriptor that becomes readable when a file in one of the directories changes.
pub fn watch_directories<'a>(directories: impl Iterator<Item = &'a Path>) -> io::Result<OwnedFd> {
    let notify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    let changes = WatchFlags::MODIFY
        | WatchFlags::CREATE
        | WatchFlags::MOVED_TO
        | WatchFlags::DELETE
        | WatchFlags::MOVE_SELF
        | WatchFlags::DELETE_SELF;
    for directory in directories {
        inotify::add_watch(&notify, directory, changes)?;
    }
    Ok(notify)
}

pub fn watch_writes(notify: impl AsFd, directory: &Path) -> io::Result<i32> {
    Ok(inotify::add_watch(notify, directory, WatchFlags::MODIFY)?)
}

pub fn remove_watch(notify: impl AsFd, watch: i32) -> io::Result<()> {
    Ok(inotify::remove_watch(notify, watch)?)
}

pub fn sync_file_system(file: impl AsFd) -> io::Result<()> {
    Ok(rustix::fs::syncfs(file)?)
}

/// `None` on Linux before 5.8, or if statx is not permitted.
pub fn is_mount_root(path: &Path) -> Option<bool> {
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS).ok()?;
    let root = StatxAttributes::MOUNT_ROOT;
    found.stx_attributes_mask.contains(root).then(|| found.stx_attributes.contains(root))
}

pub(crate) fn device(major: u32, minor: u32) -> u64 {
    rustix::fs::makedev(major, minor)
}

/// Reads from the start of a range as much as the page cache has; nothing if the file system cannot tell.
pub fn read_cached(file: &std::fs::File, buffer: &mut [u8], offset: u64) -> usize {
    let flags = rustix::io::ReadWriteFlags::NOWAIT;
    rustix::io::preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, flags).unwrap_or(0)
}

/// Starts writing a file's dirty pages from `offset` on, without waiting. They stay in the cache meanwhile.
pub fn begin_write_back(file: &std::fs::File, offset: u64) {
    // It is only advice.
    let _ = rustix::fs::fadvise(file, offset, None, rustix::fs::Advice::DontNeed);
}

pub fn disable_readahead(file: &std::fs::File) {
    // It is only advice.
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::Random);
}
