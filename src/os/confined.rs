//! Starts a process that can write only in given directories, through Landlock (Linux 5.13 and later).

use std::io;
use std::path::Path;

use landlock::{ABI, AccessFs, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _, RulesetStatus};

/// Calls `start` on a thread that can write only below `directories`, a limit that its child processes
/// inherit. `start` is told whether the kernel enforces that.
///
/// # Errors
/// If the limit cannot be set up, or `start`'s own.
pub fn writing_only_in<T: Send>(
    directories: &[&Path],
    start: impl FnOnce(bool) -> io::Result<T> + Send,
) -> io::Result<T> {
    let confine = || {
        let writes = AccessFs::from_write(ABI::V3);
        let rules = landlock::path_beneath_rules(directories, writes);
        Ruleset::default().handle_access(writes)?.create()?.add_rules(rules)?.restrict_self()
    };
    let run = || start(confine().map_err(io::Error::other)?.ruleset != RulesetStatus::NotEnforced);
    std::thread::scope(|scope| scope.spawn(run).join())
        .map_err(|_| io::Error::other("the thread panicked"))?
}
