//! Starts a process that can write only in given directories, through Landlock (Linux 5.13 and later).

use std::io;
use std::path::Path;

/// Calls `start` on a thread that can write only below `directories`, a limit that its child processes
/// inherit. `start` is told whether the kernel enforces that.
///
/// # Errors
/// If the limit cannot be set up, or `start`'s own.
pub(crate) fn writing_only_in<T: Send>(
    directories: &[&Path],
    start: impl FnOnce(bool) -> io::Result<T> + Send,
) -> io::Result<T> {
    let run = || start(super::sys::confine_writes(directories)?);
    std::thread::scope(|scope| scope.spawn(run).join())
        .map_err(|_| io::Error::other("the thread panicked"))?
}
