//! WAL archiving, and restoring WAL from the archive.
//!
//! The agent replaces `restore_command` with a wrapper (`quorate wal-fetch`, which calls `fetch`)
//! around the user's command. The two processes share state through files: `Archive` says what may
//! be fetched, and `Fetching` shows the progress.
//!
//! The wrapper is set only while a standby needs WAL that its upstream no longer has. It returns
//! only WAL of accepted timelines, returns nothing while the node is detached, and kills a running
//! command when the node detaches. An archive that is slow, unreachable, or contains WAL from a
//! rogue primary therefore cannot delay or influence a role change.
//!
//! `archiver` monitors the server's archiver, `backlog` archives what a former primary left behind,
//! and `timeline_gaps` fills gaps in the history files.

pub(crate) mod archiver;
pub mod backlog;
mod recovery;
pub(crate) mod segment_gaps;
pub(crate) mod timeline_gaps;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_model::{Lsn, TimelineHistory};
use quorate_os as os;
use quorate_pgdata::environment::ServerEnvironment;
use serde::{Deserialize, Serialize};

const FILE: &str = "restore.json";
/// The subcommand that the server calls.
const SUBCOMMAND: &str = "wal-fetch";
/// Timeout for the user's command to fetch one file. The server then tries streaming.
pub(crate) const FETCH_MAX: Duration = Duration::from_secs(60);
/// Locked while the user's command runs. Contains the name of the last segment fetched.
const FETCHING: &str = "restore.fetching";
/// How often the wrapper checks whether the node was detached while the command runs.
const DETACH_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The archive state, saved by the agent and read by the wrapper.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// The user's command from `ALTER SYSTEM`, which the agent's line replaced; `None` if there is
    /// none.
    #[serde(default)]
    pub(crate) system: Option<String>,
    /// The user's command from the other configuration files; empty if there is none.
    #[serde(default)]
    pub(crate) file: String,
    /// The timelines whose WAL may be fetched; `None` if nothing may be, as on a detached node.
    #[serde(default)]
    pub(crate) accepts: Option<TimelineHistory>,
    /// WAL fetched from the archive might not be replayed yet. Assumed true if saved by an older
    /// agent.
    #[serde(default = "perhaps")]
    pub(crate) tail: bool,
    /// The WAL segment size, in bytes.
    #[serde(default)]
    pub(crate) segment_bytes: u64,
}

fn perhaps() -> bool {
    true
}

impl Archive {
    /// Loads the saved state. If the file is missing or unreadable, the result allows no fetch.
    pub fn load(state_dir: &Path) -> Self {
        Self::read(state_dir).ok().flatten().unwrap_or_default()
    }

    /// The saved state; `None` if there is none.
    pub(crate) fn read(state_dir: &Path) -> Result<Option<Self>, quorate_config::Problem> {
        quorate_config::read_state(&state_dir.join(FILE))
    }

    /// Saves the state durably.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn save(&self, state_dir: &Path) -> std::io::Result<()> {
        let is_saved = |saved: Option<Self>| {
            (saved.is_some() || !self.exists()) && saved.unwrap_or_default() == *self
        };
        if Self::read(state_dir).is_ok_and(is_saved) {
            return Ok(());
        }
        // Strings and numbers serialise without failing.
        let text = serde_json::to_string(self).unwrap_or_default();
        os::write_durably(&state_dir.join(FILE), &text)
    }

    /// The user's command; empty if there is no archive.
    pub fn command(&self) -> &str {
        self.system.as_deref().unwrap_or(&self.file)
    }

    /// Whether an archive is configured. `false` as the command means none: that is how a user
    /// removes a command set with `ALTER SYSTEM`, since an empty value there is the agent's own.
    pub fn exists(&self) -> bool {
        !["", "false", "/bin/false", "/usr/bin/false"].contains(&self.command().trim())
    }
}

/// The progress of the wrapper.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fetching {
    /// Whether the user's command is running.
    pub running: bool,
    /// The name of the last segment fetched; empty if none.
    pub(crate) last: String,
}

impl Fetching {
    /// Reads the current progress.
    pub fn observe(state_dir: &Path) -> Self {
        let path = state_dir.join(FETCHING);
        let Ok(file) = std::fs::File::open(&path) else { return Self::default() };
        let running = matches!(file.try_lock_shared(), Err(std::fs::TryLockError::WouldBlock));
        Self { running, last: std::fs::read_to_string(path).unwrap_or_default() }
    }

    /// Marks a fetch as running. The lock is released when the file is closed, however the process
    /// exits.
    fn begin(state_dir: &Path) -> std::io::Result<std::fs::File> {
        let path = state_dir.join(FETCHING);
        let file = std::fs::OpenOptions::new().create(true).append(true).open(path)?;
        file.lock()?;
        Ok(file)
    }

    fn came(file: &mut std::fs::File, name: &str) -> std::io::Result<()> {
        use std::io::Write as _;
        file.set_len(0)?;
        file.write_all(name.as_bytes())
    }
}

/// A path as one word of a `restore_command`.
pub(crate) fn in_command(path: &Path) -> String {
    let text = path.display().to_string().replace('\'', "'\\''").replace('%', "%%");
    format!("'{text}'")
}

/// This program, as the first word of a `restore_command`.
pub(crate) fn own_program() -> String {
    let program = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("quorate"));
    // If the binary was replaced while the agent runs, the kernel adds this suffix (proc(5),
    // `exe`).
    let text = program.display().to_string();
    in_command(text.strip_suffix(" (deleted)").unwrap_or(&text).as_ref())
}

/// The `restore_command` that calls the wrapper.
pub(crate) fn wrapper(state_dir: &Path) -> String {
    format!("{} {SUBCOMMAND} --state-dir {} %f %p %r", own_program(), in_command(state_dir))
}

/// Whether `value` calls the wrapper of this or any other agent. A clone inherits its source's.
pub(crate) fn is_wrapper(value: &str) -> bool {
    value.contains(&format!("' {SUBCOMMAND} --state-dir '"))
}

/// Whether the WAL file `name` belongs to `history`: to its current timeline, or to an ancestor
/// before the switch point. History files are accepted too, and their contents are checked after
/// the fetch.
fn is_accepted(history: &TimelineHistory, segment_bytes: u64, name: &str) -> bool {
    let number = |range: std::ops::Range<usize>| {
        name.get(range).and_then(|t| u64::from_str_radix(t, 16).ok())
    };
    let Some(timeline) = number(0..8).and_then(|t| u32::try_from(t).ok()) else { return false };
    let left = history.left_at(timeline);
    if timeline != history.timeline && left.is_none() {
        return false;
    }
    if name.len() > 8 && name.get(8..) == Some(".history") {
        return true;
    }
    let (24, Some(high), Some(low)) = (name.len(), number(8..16), number(16..24)) else {
        return false;
    };
    let start = Lsn((high << 32) + low * segment_bytes);
    left.is_none_or(|left| start < left)
}

/// Whether a fetched history file agrees with the accepted history.
fn is_same_history(accepted: &TimelineHistory, timeline: u32, text: &str) -> bool {
    let known: Vec<(u32, Lsn)> =
        accepted.left.iter().take_while(|(t, _)| *t != timeline).copied().collect();
    TimelineHistory::parse(timeline, text).left == known
}

/// Runs the user's command to restore `name` to `path`, with `restart` as `%r`. Returns true on
/// success.
pub fn fetch(state_dir: &Path, name: &str, path: &str, restart: &str) -> bool {
    let archive = Archive::load(state_dir);
    let Some(history) = archive.accepts.clone().filter(|_| archive.exists()) else { return false };
    if !is_accepted(&history, archive.segment_bytes, name) {
        return false;
    }
    // Not fatal: without this lock, the agent only waits less long for the fetch.
    let mut fetching = Fetching::begin(state_dir).ok();
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(filled(archive.command(), name, path, restart)).stdin(Stdio::null());
    let ended = run(state_dir, &archive, shell);
    let good = ended
        && name.strip_suffix(".history").is_none_or(|timeline| {
            let text = std::fs::read_to_string(path).unwrap_or_default();
            u32::from_str_radix(timeline, 16).is_ok_and(|t| is_same_history(&history, t, &text))
        });
    if !good {
        // The file is partial or foreign. The server ignores it, and the next attempt recreates it.
        let _ = std::fs::remove_file(path);
    } else if let Some(file) = fetching.as_mut().filter(|_| !name.ends_with(".history")) {
        let _ = Fetching::came(file, name);
    }
    // Closing the file is not enough while a child that another thread is starting has a copy of it.
    let _ = fetching.map(|file| file.unlock());
    good
}

/// Whether the archive returns the file `name`, regardless of the accepted timelines. The fetched
/// copy is discarded.
pub(crate) fn has(state_dir: &Path, server: &ServerEnvironment, name: &str) -> bool {
    fetched(state_dir, server, name).is_some()
}

/// Whether the archive returns exactly this WAL file.
fn has_same(state_dir: &Path, server: &ServerEnvironment, file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    fetched(state_dir, server, &name)
        .is_some_and(|theirs| std::fs::read(file).is_ok_and(|own| own == theirs))
}

fn fetched(state_dir: &Path, server: &ServerEnvironment, name: &str) -> Option<Vec<u8>> {
    /// Several threads ask, and they share one file.
    static ASKING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _turn = ASKING.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    // With this as `%r`, a command that cleans up older WAL removes nothing.
    const OLDEST: &str = "000000000000000000000000";
    let archive = Archive::load(state_dir);
    let asked = state_dir.join("restore.asked");
    let path = asked.display().to_string();
    let command = server.shell(&filled(archive.command(), name, &path, OLDEST));
    let given = archive.exists() && run(state_dir, &archive, command);
    let contents = std::fs::read(&asked).ok();
    std::fs::remove_file(asked).ok()?;
    if given { contents } else { None }
}

fn run(state_dir: &Path, archive: &Archive, mut child: Command) -> bool {
    // Use a separate process group, so that the command's children can be killed with it.
    std::os::unix::process::CommandExt::process_group(&mut child, 0);
    let Ok(mut child) = child.spawn() else { return false };
    let began = Instant::now();
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return status.success() && is_open(state_dir, archive),
            Ok(None) if began.elapsed() < FETCH_MAX && is_open(state_dir, archive) => {
                std::thread::sleep(DETACH_CHECK_INTERVAL);
            }
            Ok(None) | Err(_) => {
                if let Some(group) = os::pid(child.id()) {
                    // The group may have exited already.
                    let _ =
                        rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
                }
                let _ = child.wait();
                return false;
            }
        }
    }
}

/// Whether the node is still attached and accepts the same timelines.
fn is_open(state_dir: &Path, archive: &Archive) -> bool {
    Archive::load(state_dir).accepts == archive.accepts
}

/// Expands `%f`, `%p`, `%r` and `%%` in the user's command.
pub(crate) fn filled(command: &str, name: &str, path: &str, restart: &str) -> String {
    let mut out = String::new();
    let mut rest = command.chars();
    while let Some(c) = rest.next() {
        if c != '%' {
            out.push(c);
            continue;
        }
        match rest.next() {
            Some('f') => out.push_str(name),
            Some('p') => out.push_str(path),
            Some('r') => out.push_str(restart),
            Some('%') => out.push('%'),
            Some(other) => out.extend(['%', other]),
            None => out.push('%'),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history() -> TimelineHistory {
        TimelineHistory::parse(5, "1\t0/3000000\tx\n3\t0/5800000\tx\n")
    }
    fn archive(command: &str) -> (tempfile::TempDir, Archive) {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive {
            file: command.into(),
            accepts: Some(history()),
            segment_bytes: 16 << 20,
            ..Archive::default()
        };
        archive.save(directory.path()).unwrap();
        (directory, archive)
    }

    #[test]
    fn only_wal_of_accepted_timelines_is_fetched() {
        let accepted = |name: &str| is_accepted(&history(), 16 << 20, name);
        for yes in [
            "000000050000000000000009",
            "000000030000000000000005",
            "000000010000000000000002",
            "00000005.history",
            "00000003.history",
        ] {
            assert!(accepted(yes), "{yes}");
        }
        for no in [
            "000000030000000000000006",
            "000000010000000000000003",
            "000000040000000000000001",
            "000000060000000000000001",
            "00000006.history",
            "00000004.history",
            "000000050000000000000009.partial",
            "nonsense",
            "",
        ] {
            assert!(!accepted(no), "{no}");
        }
    }

    #[test]
    fn a_foreign_history_file_is_dropped() {
        let text = "1\t0/3000000\tno recovery target specified\n";
        assert!(is_same_history(&history(), 3, text));
        assert!(!is_same_history(&history(), 3, "1\t0/3000500\tpromoted by hand\n"));
        let (directory, _) = archive("echo '1 0/4 by hand' > %p");
        let path = directory.path().join("out").display().to_string();
        assert!(!fetch(directory.path(), "00000005.history", &path, ""));
        assert!(!Path::new(&path).exists());
    }

    #[test]
    fn nothing_is_restored_while_detached() {
        let (directory, open) = archive("echo %f of %r, 100%% > %p");
        let path = directory.path().join("out").display().to_string();
        assert!(fetch(directory.path(), "000000050000000000000009", &path, "R"));
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text, "000000050000000000000009 of R, 100%\n");
        let over = Fetching { running: false, last: "000000050000000000000009".into() };
        assert_eq!(Fetching::observe(directory.path()), over);
        Archive { accepts: None, ..open }.save(directory.path()).unwrap();
        assert!(!fetch(directory.path(), "000000050000000000000009", &path, "R"));
    }

    #[test]
    fn a_running_restore_command_is_stopped_on_detach() {
        let (directory, open) = archive("echo $$ > started; sleep 600");
        let state = directory.path().to_owned();
        let started = directory.path().join("started");
        let command = format!("echo $$ > {}; sleep 600", started.display());
        let open = Archive { file: command, ..open };
        open.save(&state).unwrap();
        let fetching = std::thread::spawn({
            let state = state.clone();
            move || fetch(&state, "000000050000000000000009", "/nowhere/x", "")
        });
        let end = Instant::now() + Duration::from_secs(20);
        let pid: u32 = loop {
            let text = std::fs::read_to_string(&started).unwrap_or_default();
            if let Ok(pid) = text.trim().parse() {
                break pid;
            }
            assert!(Instant::now() < end, "the command did not start");
            std::thread::yield_now();
        };
        assert!(Fetching::observe(&state).running);
        Archive { accepts: None, ..open }.save(&state).unwrap();
        assert!(!fetching.join().unwrap());
        assert_eq!(Fetching::observe(&state), Fetching::default());
        assert!(!os::runs(pid));
    }

    #[test]
    fn the_agents_own_value_is_recognised() {
        let value = wrapper(Path::new("/var/lib/it's 100%/state"));
        assert!(is_wrapper(&value) && value.contains("100%%") && value.ends_with(" %f %p %r"));
        assert!(!is_wrapper("cp /archive/%f %p"));
    }
}
