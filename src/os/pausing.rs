//! Pauses a server and all its descendants with SIGSTOP, and lets them continue.
//!
//! This reads only the process table, so a hung disk cannot delay it.

use std::collections::BTreeSet;

use rustix::process::{Signal, kill_process_group};

use crate::processes::{Process, parent, pid, runs, session, signal, with_descendants};

/// Stopped processes start no others, so the second search usually finds nothing new.
const SEARCHES_MAX: usize = 20;
/// The kernel reports a process's state and its pending signals at different moments.
const CHECKS_MAX: usize = 5;

/// Makes sure that no process of `server` runs again before [`resume`].
///
/// # Errors
/// Why that is not certain. The server must then be killed.
pub fn pause(server: Process) -> Result<(), String> {
    if !server.still_runs() {
        return Err("it has exited".into());
    }
    if may_become_orphaned(server.pid) {
        return Err("it is in the same session as its parent".into());
    }
    // A signal to the group also reaches a child that is being forked right now.
    let _ = pid(server.pid).map(|group| kill_process_group(group, Signal::STOP));
    signal(server.pid, Signal::STOP);
    let mut signalled = BTreeSet::from([server.pid]);
    for _ in 0..SEARCHES_MAX {
        let mut found = with_descendants(std::iter::once(server.pid));
        found.retain(|process| signalled.insert(*process));
        if found.is_empty() {
            return signalled.into_iter().try_for_each(confirm);
        }
        found.into_iter().for_each(|process| signal(process, Signal::STOP));
    }
    Err("it keeps starting processes".into())
}

/// Lets the processes of `server` continue, for as long as `is_allowed` says so.
pub fn resume(server: Process, is_allowed: impl Fn() -> bool) {
    if !server.still_runs() {
        return;
    }
    // The server goes last, so that it starts no process while the others are being searched.
    for process in with_descendants(std::iter::once(server.pid)).into_iter().rev() {
        if is_allowed() {
            signal(process, Signal::CONT);
        }
    }
}

/// Whether the process exists and cannot return to its program. One that waits for a disk or a CPU stops only afterwards, so
/// a pending SIGSTOP counts. A traced one does not, because its debugger can let it continue.
pub fn is_paused(process: u32) -> bool {
    let status = crate::read_text(format!("/proc/{process}/status")).unwrap_or_default();
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let pending = field("ShdPnd:").and_then(|mask| u128::from_str_radix(mask, 16).ok());
    let is_pending = pending.is_some_and(|mask| mask & (1 << (Signal::STOP.as_raw() - 1)) != 0);
    let is_stopped = field("State:").is_some_and(|state| state.starts_with('T'));
    (is_stopped || is_pending) && field("TracerPid:") == Some("0")
}

fn confirm(process: u32) -> Result<(), String> {
    for _ in 0..CHECKS_MAX {
        if is_paused(process) || !runs(process) {
            return Ok(());
        }
        signal(process, Signal::STOP);
    }
    Err(format!("process {process} does not stop"))
}

/// The kernel sends SIGCONT to a stopped process group when its last parent in the same session exits (exit(3)).
fn may_become_orphaned(process: u32) -> bool {
    session(process) == parent(process).and_then(session)
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::{Duration, Instant};

    use super::*;

    fn until(what: &str, holds: impl Fn() -> bool) {
        let end = Instant::now() + Duration::from_secs(30);
        while !holds() {
            assert!(Instant::now() < end, "timed out waiting for {what}");
            std::thread::yield_now();
        }
    }

    #[test]
    fn descendants_in_other_sessions_are_paused_and_continue() {
        let mut command = Command::new("sh");
        command.args(["-c", "setsid sh -c 'sleep 60 & wait' & wait"]);
        let server = Process::of(crate::child::spawn_in_session(command).unwrap()).unwrap();
        let all = || with_descendants(std::iter::once(server.pid));
        until("the grandchild", || all().len() == 3);
        pause(server).unwrap();
        assert!(all().into_iter().all(is_paused));
        resume(server, || false);
        assert!(all().into_iter().all(is_paused), "not without permission");
        resume(server, || true);
        assert!(!all().into_iter().any(is_paused));
        all().into_iter().for_each(|process| signal(process, Signal::KILL));
        until("the exit", || !server.still_runs());
        assert!(pause(server).is_err());
    }

    #[test]
    fn a_server_that_its_parents_exit_would_wake_is_refused() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        assert!(pause(Process::of(child.id()).unwrap()).is_err() && !is_paused(child.id()));
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
