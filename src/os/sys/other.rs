//! The functions of `linux.rs` on other systems. Clients need only the clock; `require_linux` keeps
//! everything else from starting.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use quorate_model::Timestamp;
use rustix::process::Pid;
use rustix::time::ClockId;

use super::nanos;

fn unsupported<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "this needs Linux"))
}

pub(super) fn now() -> Timestamp {
    Timestamp(nanos(ClockId::Monotonic))
}

/// Never called, because there is no timer to set.
pub(crate) fn set_timer(_: impl AsFd, _: impl FnOnce() -> Duration) {}

pub(super) fn switch_thread_to(_: u32, _: u32, _: &[u32]) -> io::Result<()> {
    unsupported()
}

pub(crate) fn timer() -> io::Result<OwnedFd> {
    unsupported()
}

pub(crate) fn open_process(_: Pid) -> io::Result<OwnedFd> {
    unsupported()
}

pub(crate) fn peer_pid(_: impl AsFd) -> io::Result<Pid> {
    unsupported()
}

pub(crate) fn name_thread(_: &CStr) -> io::Result<()> {
    unsupported()
}

pub(crate) fn confine_writes(_: &[&Path]) -> io::Result<()> {
    unsupported()
}

pub(crate) fn watch_directories<'a>(_: impl Iterator<Item = &'a Path>) -> io::Result<OwnedFd> {
    unsupported()
}

pub(crate) fn watch_writes(_: impl AsFd, _: &Path) -> io::Result<i32> {
    unsupported()
}

pub(crate) fn remove_watch(_: impl AsFd, _: i32) -> io::Result<()> {
    unsupported()
}

pub(crate) fn sync_file_system(_: impl AsFd) -> io::Result<()> {
    unsupported()
}

pub(crate) fn is_mount_root(_: &Path) -> Option<bool> {
    None
}

pub(crate) fn device(major: u32, minor: u32) -> u64 {
    rustix::fs::makedev(major, minor).cast_unsigned().into()
}

pub(crate) fn read_cached(_: &std::fs::File, _: &mut [u8], _: u64) -> usize {
    0
}

pub(crate) fn begin_write_back(_: &std::fs::File, _: u64) {}

pub(crate) fn disable_readahead(_: &std::fs::File) {}
