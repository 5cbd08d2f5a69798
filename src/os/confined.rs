//! Starts a process that can write only in given directories, through Landlock (Linux 5.13 and later).

use std::io;
use std::path::Path;

/// Calls `start` on a thread that can write only below `directories`, a limit that its child processes
/// inherit. An older kernel sets no limit.
///
/// # Errors
/// If the limit cannot be set up, or `start`'s own.
pub fn writing_only_in<T: Send>(
    directories: &[&Path],
    start: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let run = || crate::sys::confine_writes(directories).and_then(|()| start());
    std::thread::scope(|scope| scope.spawn(run).join())
        .map_err(|_| io::Error::other("the thread panicked"))?
}
