//! Starts the lab's processes, and identifies them by pid so that no other process is signalled.

use std::path::Path;
use std::process::{Command, Stdio};

use process_wrap::std::{CommandWrap, ProcessSession};
use quorate_os as os;

use crate::layout::User;

/// Gives the process that `start` starts the packaged agent's CPU priority, if this user may. All of
/// a lab's daemons get it, or those of a busy lab would starve the others.
fn with_priority<E: Send>(start: impl FnOnce() -> Result<u32, E> + Send) -> Result<u32, E> {
    const NICENESS: i32 = -10;
    // On Linux, each thread has a niceness of its own, which its children inherit.
    let raised = || {
        let _ = rustix::process::setpriority_process(None, NICENESS);
        start()
    };
    let started = std::thread::scope(|scope| scope.spawn(raised).join());
    let pid = started.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    let _ = std::fs::write(format!("/proc/{pid}/autogroup"), NICENESS.to_string());
    Ok(pid)
}

/// Starts `quorate ARGS` in a session of its own, as `user`, with its output in `log` and these
/// variables in its environment. Returns its pid.
pub(super) fn start(
    program: &Path,
    args: &[&str],
    user: Option<&User>,
    input: Stdio,
    log: &Path,
    environment: &[(&str, &str)],
) -> std::io::Result<u32> {
    use std::os::unix::process::CommandExt as _;
    let file = std::fs::OpenOptions::new().create(true).append(true).open(log)?;
    if let Some(user) = user {
        std::os::unix::fs::chown(log, Some(user.uid), Some(user.gid))?;
    }
    let mut command = Command::new(program);
    command.args(args).stdin(input).stdout(file.try_clone()?).stderr(file).current_dir("/");
    command.env_remove("QUORATE_IDENTITY");
    command.envs(environment.iter().copied());
    if let Some(user) = user {
        command.uid(user.uid).gid(user.gid).env("HOME", "/tmp");
    }
    // Use a new session, as a service would. The kernel divides CPU time by session (sched(7),
    // autogroup), so in one session all agents together would get the share of a single backend.
    let mut command = CommandWrap::from(command);
    command.wrap(ProcessSession);
    with_priority(move || {
        // Retry inside the closure: each spawn through the wrapper adds another `setsid`, which fails.
        let mut child = command.spawn_with(|command| {
            for _ in 0..100 {
                match command.spawn() {
                    // A freshly copied executable may still be open in a child that has forked but not
                    // yet called exec.
                    Err(e) if e.kind() == std::io::ErrorKind::ExecutableFileBusy => {
                        std::thread::sleep(std::time::Duration::from_millis(10));
                    }
                    done => return done,
                }
            }
            command.spawn()
        })?;
        let pid = child.id();
        // Reap the child if it exits while this process runs; otherwise init does.
        std::thread::spawn(move || child.wait());
        Ok(pid)
    })
}

/// Whether `pid` is still the process that was started with `directory` in its command line: a pid can
/// be reused.
pub(super) fn is_own_process(pid: u32, directory: &Path) -> bool {
    let directory = directory.display().to_string();
    let commandline = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    os::runs(pid) && String::from_utf8_lossy(&commandline).contains(&directory)
}

/// Changes the owner of a directory and its contents to `user`.
pub(super) fn give(directory: &Path, user: &User) -> std::io::Result<()> {
    std::os::unix::fs::lchown(directory, Some(user.uid), Some(user.gid))?;
    if directory.is_dir() {
        for entry in std::fs::read_dir(directory)? {
            give(&entry?.path(), user)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A retry must not call `setsid` twice, which fails with "Operation not permitted".
    #[test]
    fn a_program_that_is_being_written_is_tried_again() {
        let top = tempfile::tempdir().unwrap();
        let (program, log) = (top.path().join("program"), top.path().join("log"));
        std::fs::copy("/bin/true", &program).unwrap();
        let _writes = std::fs::File::options().append(true).open(&program).unwrap();
        let last = start(&program, &[], None, Stdio::null(), &log, &[]).unwrap_err();
        assert_eq!(last.kind(), std::io::ErrorKind::ExecutableFileBusy);
    }
}
