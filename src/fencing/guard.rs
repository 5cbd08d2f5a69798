//! The guard: a small watchdog process that pauses or kills the server unless its deadline is extended in
//! time. It outlives a crashed or frozen agent, and a restarted agent adopts it.
//!
//! It accepts these commands on a Unix socket, one per line:
//!
//! - `until NANOSECONDS FOLDER[,FOLDER…]`, on the agent's clock; a folder is `DEVICE:INODE:BORN`
//! - `demote JSON`: how to stop the writes of the node's Redis before each later deadline
//! - `pause JSON`: which server to pause at a deadline, and for how long; with `null`, it is killed at once
//! - `resume`: the agent has paused that server, and it may continue if the deadline lies ahead
//! - `stand-down`
//! - `status`
//!
//! Each reply is `armed NANOSECONDS FOLDERS`, the state after the command. (A guard that replies
//! `ok` is an older version with another clock.) The guard has no other state, and needs no other
//! process and no path to kill: it identifies directories by inode, not by name.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use quorate_config::agent::RELEASED;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_os::{Folders, processes};

use crate::deadline::Deadline;
use crate::demotion::{Demoter, Target};
use crate::lapse::{Pausing, Watcher, until_kill};

/// The timeout for one reply from the guard.
const ANSWERS_WITHIN: std::time::Duration = std::time::Duration::from_millis(200);
/// The timeout for a new guard's first reply.
const STARTS_WITHIN: Span = Span::secs(5);

/// The guard's deadline and target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Armed {
    /// When the guard pauses or kills the server.
    pub until: Timestamp,
    /// The guard kills every process whose working directory is one of these.
    pub folders: Folders,
}

/// The path of the guard's socket in the agent's state directory.
pub fn socket(state_dir: &Path) -> PathBuf {
    state_dir.join("guard.sock")
}

/// The path of the file in which the guard records its last kill.
pub fn evidence(state_dir: &Path) -> PathBuf {
    state_dir.join("guard.evidence")
}

/// The guard's main function. Serves until the state directory is removed, or the program is and no
/// agent is connected. While armed, it exits only on a released node.
///
/// # Errors
/// If the socket cannot be created.
pub fn run(state_dir: &Path) -> std::io::Result<()> {
    // The process was started as /proc/self/exe and would otherwise be listed as `exe`.
    let _ = os::sys::name_thread(c"quorate-guard");
    let path = socket(state_dir);
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    // For operators and tools. The agent gets the PID from the socket.
    let _ = std::fs::write(state_dir.join("guard.pid"), std::process::id().to_string());
    let orders = Arc::new(Orders {
        deadline: Deadline::new()?,
        demoter: Demoter::start()?,
        pausing: Mutex::default(),
        state_dir: state_dir.to_owned(),
    });
    let watched = Arc::clone(&orders);
    std::thread::spawn(move || watch(&watched));
    let (armed, marker) = (Arc::downgrade(&orders), state_dir.join(RELEASED));
    std::thread::spawn(move || exit_once_released(&armed, &marker));
    for stream in listener.incoming().flatten() {
        let orders = Arc::clone(&orders);
        std::thread::spawn(move || serve(stream, &orders));
    }
    Ok(())
}

/// What the agent has told the guard.
struct Orders {
    deadline: Deadline<Folders>,
    demoter: Demoter,
    pausing: Mutex<Option<Pausing>>,
    state_dir: PathBuf,
}

impl Watcher for Arc<Orders> {
    const NAME: &'static str = "the guard";

    fn pausing(&self) -> Option<Pausing> {
        *self.pausing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn resume(&self) {
        let has_lease = || self.deadline.armed().is_some_and(|(until, _)| os::now() < until);
        if let Some(server) = self.pausing().and_then(|pausing| pausing.server) {
            os::pausing::resume(server, has_lease);
        }
    }

    fn spared(&self, until: Timestamp) -> Option<os::FolderId> {
        self.demoter.spared(until)
    }

    fn idle(&self) {
        // This thread and the listener each have a reference, and so has each connection.
        let is_uninstalled = Self::strong_count(self) == 2
            && std::env::current_exe()
                .is_ok_and(|program| program.try_exists().is_ok_and(|is| !is));
        if !self.state_dir.exists() || is_uninstalled {
            // The node was removed, so no agent will connect again.
            std::process::exit(0);
        }
    }
}

/// A release freezes the agent and then kills the guard. If it is interrupted in between, the guard must not
/// kill the released server. This has a thread of its own, because reading a disk must never delay a kill.
fn exit_once_released(orders: &Weak<Orders>, marker: &Path) {
    let until = || Some(orders.upgrade()?.deadline.armed()?.0);
    loop {
        let before = until();
        let left = before.map_or(Span::secs(2), |at| os::now().until(at));
        std::thread::sleep(left.max(Span::millis(100)).std() / 2);
        if before.is_some() && until() == before && marker.exists() {
            std::process::exit(0);
        }
    }
}

fn serve(mut stream: UnixStream, orders: &Orders) {
    let Orders { deadline, demoter, .. } = orders;
    let Ok(read) = stream.try_clone() else { return };
    for line in BufReader::new(read).lines().map_while(Result::ok) {
        match line.trim().split_once(' ').unwrap_or((line.trim(), "")) {
            ("status", "") => {}
            ("stand-down", "") => {
                deadline.set(None);
                demoter.arm(None);
            }
            ("until", text) if let Some(armed) = parse(text) => {
                deadline.set(Some((armed.until, armed.folders)));
                demoter.arm(Some(armed.until));
            }
            ("demote", text) if let Ok(target) = serde_json::from_str(text) => {
                demoter.set_target(target);
            }
            ("pause", text) if let Ok(pausing) = serde_json::from_str(text) => {
                *orders.pausing.lock().unwrap_or_else(PoisonError::into_inner) = pausing;
            }
            ("resume", "") => {
                deadline.interrupt();
                demoter.resume();
            }
            // An unknown command closes the connection, and the agent replaces this guard.
            _ => return,
        }
        let armed =
            deadline.armed().map(|(until, directories)| Armed { until, folders: directories });
        if stream.write_all(format!("armed {}\n", describe(armed.as_ref())).as_bytes()).is_err() {
            return;
        }
    }
}

fn describe(armed: Option<&Armed>) -> String {
    let Some(armed) = armed else { return "0 -".into() };
    let directories: Vec<String> = armed.folders.iter().map(ToString::to_string).collect();
    let directories = if directories.is_empty() { "-".to_owned() } else { directories.join(",") };
    format!("{} {directories}", armed.until.0)
}

fn parse(text: &str) -> Option<Armed> {
    let (until, directories) = text.split_once(' ')?;
    let directories = if directories == "-" { "" } else { directories };
    let directories: Result<Folders, String> =
        directories.split(',').filter(|f| !f.is_empty()).map(str::parse).collect();
    Some(Armed { until: Timestamp(until.parse().ok()?), folders: directories.ok()? })
}

fn watch(orders: &Arc<Orders>) {
    let Orders { deadline, demoter, state_dir, .. } = &**orders;
    loop {
        let (until, mut directories) = until_kill(deadline, orders);
        let now = os::now();
        let demoted = demoter.spared(until).is_some_and(|spared| directories.remove(&spared));
        let (killed, remaining) = os::kill_all_in(&directories, None, now + Span::secs(30));
        let server = crate::managed_server::recorded(state_dir).ok().flatten();
        let latched = server.filter(|s| directories.contains(&s.folder)).is_some_and(|server| {
            // An exiting process loses its working directory shortly before it is gone.
            let gone_by = os::now() + Span::millis(200);
            while server.process.still_runs() && os::now() < gone_by {
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
            server.latch().is_some_and(|latch| latch.set_after_kill(now + Span::secs(30)))
        });
        let text = format!(
            "{{\"at\":\"{}\",\"deadline\":{},\"late_ns\":{},\
             \"killed\":{killed},\"remaining\":{remaining:?},\"latched\":{latched},\"demoted\":{demoted}}}\n",
            os::wall().rfc3339(),
            until.0,
            now.since(until).0
        );
        let _ = std::fs::write(evidence(state_dir), text);
        // A log that blocks must not delay the next deadline.
        let _ = os::threads::named("guard").spawn(move || {
            if demoted {
                tracing::error!("the lease was not renewed: Redis takes no writes");
            }
            if !demoted || killed > 0 {
                tracing::error!(
                    killed,
                    survivors = remaining.len(),
                    "the lease was not renewed: the guard killed the server"
                );
            }
        });
    }
}

/// The agent's connection to a guard.
#[derive(Debug)]
pub struct Guard {
    stream: UnixStream,
    /// The guard's process id.
    pub(crate) pid: u32,
}

impl Guard {
    /// Kills any existing guard and starts a new one. An unresponsive guard may be frozen, and its
    /// old deadline would kill a healthy database when it wakes.
    ///
    /// # Errors
    /// If the guard cannot be started or does not reply.
    pub(crate) fn replace(state_dir: &Path) -> std::io::Result<Self> {
        for old in guards_of(state_dir) {
            os::signal(old, rustix::process::Signal::KILL);
        }
        let log = state_dir.join("guard.log");
        let words = std::fs::OpenOptions::new().create(true).append(true).open(&log);
        // Use the running binary, even if its file has been replaced.
        let mut command = std::process::Command::new("/proc/self/exe");
        command.arg("guard").arg("--state-dir").arg(state_dir);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        if !os::logs_to_journal() {
            command.stderr(words.map_or_else(|_| Stdio::null(), Stdio::from));
        }
        std::os::unix::process::CommandExt::arg0(&mut command, "quorate");
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let _ = std::fs::remove_file(socket(state_dir));
        let mut child = command.spawn()?;
        let until = os::now() + STARTS_WITHIN;
        loop {
            match Self::adopt(state_dir) {
                Ok((guard, _)) => {
                    std::thread::spawn(move || child.wait());
                    return Ok(guard);
                }
                Err(e) => {
                    if let Some(status) = child.try_wait()? {
                        let message = os::end_of(&log, 0);
                        let message = message.lines().last().unwrap_or("no output");
                        return Err(std::io::Error::other(format!(
                            "the guard exited immediately ({status}): {message} ({})",
                            log.display()
                        )));
                    }
                    if os::now() > until {
                        let _ = child.kill();
                        let _ = child.wait();
                        return Err(e);
                    }
                    std::thread::sleep(std::time::Duration::from_millis(5));
                }
            }
        }
    }

    /// Whether a guard for this state directory is running, judging by command lines.
    pub(crate) fn is_left(state_dir: &Path) -> bool {
        !guards_of(state_dir).is_empty()
    }

    /// Connects to a running guard and returns its deadline, if it is armed.
    ///
    /// # Errors
    /// If no guard replies, or it has another version.
    pub fn adopt(state_dir: &Path) -> std::io::Result<(Self, Option<Armed>)> {
        let stream = UnixStream::connect(socket(state_dir))?;
        stream.set_read_timeout(Some(ANSWERS_WITHIN))?;
        stream.set_write_timeout(Some(ANSWERS_WITHIN))?;
        let peer = os::sys::peer_pid(&stream)?;
        let pid = u32::try_from(peer.as_raw_nonzero().get()).unwrap_or(0);
        let mut guard = Self { stream, pid };
        let armed = guard.exchange("status")?;
        Ok((guard, armed))
    }

    /// Like `adopt`, but retries while a guard exists. On a busy host the guard replies late; a
    /// frozen one never does.
    ///
    /// # Errors
    /// If no guard replies in time.
    pub fn adopt_within(state_dir: &Path, within: Span) -> std::io::Result<(Self, Option<Armed>)> {
        use std::io::ErrorKind::{ConnectionRefused, NotFound};
        let until = os::now() + within;
        // A guard exists if it accepted the connection, even without replying.
        let there = |e: &std::io::Error| {
            !matches!(e.kind(), ConnectionRefused | NotFound) || Self::is_left(state_dir)
        };
        loop {
            match Self::adopt(state_dir) {
                Err(error) if os::now() < until && there(&error) => {
                    std::thread::sleep(std::time::Duration::from_millis(5));
                }
                done => return done,
            }
        }
    }

    /// Tells the guard to fence the processes in `armed.folders` at `armed.until`, unless the
    /// deadline is changed first.
    ///
    /// # Errors
    /// If the guard does not echo exactly these values. The server must then not be writable.
    pub(crate) fn arm(&mut self, armed: &Armed) -> std::io::Result<()> {
        let found = self.exchange(&format!("until {}", describe(Some(armed))))?;
        // The guard has already acted on a deadline that has passed.
        let served = found.is_none() && os::now() >= armed.until;
        if found.as_ref() == Some(armed) || served {
            Ok(())
        } else {
            Err(std::io::Error::other(format!(
                "the guard is armed with {found:?}, expected {armed:?}"
            )))
        }
    }

    /// Tells the guard how to make Redis read-only, from the next call of `arm` on.
    pub(crate) fn set_target(&mut self, target: &Target) -> std::io::Result<()> {
        self.exchange(&format!("demote {}", serde_json::to_string(target)?)).map(drop)
    }

    /// Tells the guard which server to pause at a deadline; `None` to kill it at once.
    pub(crate) fn set_pausing(&mut self, pausing: Option<Pausing>) -> std::io::Result<()> {
        self.exchange(&format!("pause {}", serde_json::to_string(&pausing)?)).map(drop)
    }

    /// Asks the guard to let the server continue. It does so only while its deadline lies ahead.
    pub(crate) fn resume(&mut self) -> std::io::Result<()> {
        self.exchange("resume").map(drop)
    }

    /// Disarms the guard. Call only when no writable server is running.
    ///
    /// # Errors
    /// If the guard does not reply.
    pub(crate) fn stand_down(&mut self) -> std::io::Result<()> {
        self.exchange("stand-down").map(|_| ())
    }

    /// Whether the guard runs a different binary than this agent, as after an upgrade.
    pub(crate) fn is_outdated(&self) -> bool {
        let program = |of: &str| os::FolderId::of(Path::new(&format!("/proc/{of}/exe"))).ok();
        program(&self.pid.to_string()).zip(program("self")).is_some_and(|(its, own)| its != own)
    }

    /// Whether the guard has closed the connection. It sends nothing unprompted, so a readable
    /// socket means EOF.
    pub(crate) fn is_gone(&self) -> bool {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        poll(&mut [PollFd::new(&self.stream, PollFlags::IN)], Some(&Timespec::default())) == Ok(1)
    }

    /// Returns a function that blocks until the guard closes the connection. Replies do not wake
    /// it.
    pub(crate) fn wait_for_end(&self) -> Option<impl FnOnce() + Send + use<>> {
        use rustix::event::{PollFd, PollFlags, poll};
        let stream = self.stream.try_clone().ok()?;
        Some(move || {
            let mut waits = [PollFd::new(&stream, PollFlags::HUP)];
            while poll(&mut waits, None) == Err(rustix::io::Errno::INTR) {}
        })
    }

    fn exchange(&mut self, line: &str) -> std::io::Result<Option<Armed>> {
        self.stream.write_all(format!("{line}\n").as_bytes())?;
        let mut answer = String::new();
        BufReader::new(&self.stream).read_line(&mut answer)?;
        match answer.trim().strip_prefix("armed ") {
            Some("0 -") => Ok(None),
            Some(text) => parse(text).map(Some).ok_or_else(|| {
                std::io::Error::other(format!("a guard of another version answered {text:?}"))
            }),
            None if answer.starts_with("ok ") => {
                Err(std::io::Error::other("a guard of another version answered"))
            }
            None => Err(std::io::Error::other("the guard did not answer")),
        }
    }
}

/// The PIDs of the guards for this state directory, found by command line. Paths are compared in
/// canonical form.
pub fn guards_of(state_dir: &Path) -> Vec<u32> {
    let whole = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let state_dir = whole(state_dir);
    let is = |pid: &u32| {
        let bytes = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let words: Vec<&str> = text.split('\0').collect();
        words.get(1) == Some(&"guard")
            && words.get(3).is_some_and(|word| whole(Path::new(word)) == state_dir)
    };
    processes::all().filter(is).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_os::FolderId;

    #[test]
    fn a_guard_reports_its_deadline_and_target() {
        let directories: Folders =
            [FolderId { dev: 1, ino: 2, born: 3 }, FolderId { dev: 4, ino: 5, born: 0 }].into();
        let armed = Armed { until: Timestamp(17), folders: directories };
        assert_eq!(describe(Some(&armed)), "17 1:2:3,4:5:0");
        assert_eq!(parse("17 1:2:3,4:5:0"), Some(armed));
        assert_eq!(describe(None), "0 -");
        let nothing = Armed { until: Timestamp(17), folders: Folders::new() };
        assert_eq!(parse(&describe(Some(&nothing))), Some(nothing));
        for wrong in ["17", "x 1:2:3", "17 1:2", "17 1:2:3;"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    /// A slow reply on a busy host must not get a healthy primary killed for lack of a guard.
    #[test]
    fn a_guard_that_answers_late_is_adopted() {
        let top = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(socket(top.path())).unwrap();
        let within = Span::secs(60);
        assert!(Guard::adopt_within(top.path(), Span::ZERO).is_err(), "nobody answers");
        // A process with a guard's command line.
        std::fs::write(top.path().join("guard"), "read line").unwrap();
        let mut like = std::process::Command::new("sh");
        like.args(["guard", "--state-dir"]).arg(top.path()).current_dir(top.path());
        like.stdin(Stdio::piped());
        let mut like = like.spawn().unwrap();
        std::thread::spawn(move || {
            // Leave the first two attempts unanswered.
            for late in listener.incoming().flatten().skip(2) {
                let mut line = String::new();
                let _ = BufReader::new(&late).read_line(&mut line);
                let _ = writeln!(&late, "armed 17 1:2:3");
            }
        });
        let (_, armed) = Guard::adopt_within(top.path(), within).unwrap();
        assert_eq!(armed.unwrap().until, Timestamp(17));
        like.kill().unwrap();
        like.wait().unwrap();
    }

    /// Arming fails if the guard echoes another directory or deadline, or replies in an older
    /// format.
    #[test]
    fn a_guard_counts_as_armed_only_on_an_exact_match() {
        for answer in [
            "armed 17 1:2:3",
            "armed 0 -",
            "armed 17 1:2:4",
            "armed 18 1:2:3",
            "armed 17",
            "ok 17 1:2:3",
            "",
        ] {
            let (here, there) = UnixStream::pair().unwrap();
            let until = Timestamp(u64::MAX / 2);
            let answers = answer.replace("17", &until.0.to_string());
            let message = answers.clone();
            let serve = std::thread::spawn(move || {
                let mut line = String::new();
                BufReader::new(&there).read_line(&mut line).unwrap();
                let _ = writeln!(&there, "{message}");
                line
            });
            let armed = Armed { until, folders: [FolderId { dev: 1, ino: 2, born: 3 }].into() };
            let mut guard = Guard { stream: here, pid: 0 };
            assert_eq!(guard.arm(&armed).is_ok(), answer == "armed 17 1:2:3", "{answers}");
            assert_eq!(serve.join().unwrap(), format!("until {} 1:2:3\n", until.0));
        }
    }
}
