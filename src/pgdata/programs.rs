//! Finds and runs PostgreSQL's programs.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use quorate_config::agent::PostgresConfig;
use quorate_os as os;
use rustix::process::Signal;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::sync::watch;

use crate::directory;
use crate::environment::ServerEnvironment;

/// The environment variable that identifies which agent started a program.
const MARK: &str = "QUORATE_AGENT_STATE";

/// Timeout for `postgres --version`.
const VERSION_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
/// The supported major versions.
const SUPPORTED: std::ops::RangeInclusive<u32> = 13..=18;

/// PostgreSQL's programs, all of one installation.
#[derive(Clone, Debug)]
pub struct Programs {
    directory: PathBuf,
    mark: Option<PathBuf>,
    /// The environment of the server that the programs work on.
    surroundings: Option<ServerEnvironment>,
    /// The installation's major version, such as 17.
    pub major: u32,
    /// Full version, as printed by `postgres --version`.
    pub version: String,
}

/// PostgreSQL could not be found or used.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProgramError {
    /// No installation was found. Holds " in DIRECTORY" if one was configured, else nothing.
    #[error(
        "PostgreSQL was not found{0}. Install it: Debian and Ubuntu: apt-get install postgresql; Fedora and RHEL: dnf install postgresql-server"
    )]
    Missing(String),
    /// The installed version is not supported.
    #[error("{found} in {folder} is not supported: expected PostgreSQL 13 to 18")]
    Unsupported {
        /// The output of `postgres --version`.
        found: String,
        /// The directory of the binaries.
        folder: String,
    },
    /// The server is installed, but other programs that the agent needs are missing.
    #[error(
        "{folder} has no {missing}: install PostgreSQL's server and client packages of the same \
         version (psql: postgresql-client)"
    )]
    Incomplete {
        /// The directory of the server binary.
        folder: String,
        /// The missing programs, separated by commas.
        missing: String,
    },
    /// A program failed.
    #[error("{program} failed: {why}")]
    Failed {
        /// The program's name.
        program: String,
        /// The last lines of its error output, its exit status, or an I/O error.
        why: String,
    },
}

/// Extracts the version number from "postgres (PostgreSQL) 15.14 (Debian …)".
fn version_in(message: &str) -> Option<&str> {
    message.split_whitespace().nth(2)
}

impl Programs {
    /// For a host without PostgreSQL. It can only run programs by their absolute paths.
    pub fn none() -> Self {
        Self {
            directory: PathBuf::new(),
            mark: None,
            surroundings: None,
            major: 0,
            version: String::new(),
        }
    }

    /// Looks in `directory` if given; else on PATH, then where Debian and RPM put it, newest first.
    ///
    /// # Errors
    /// [`ProgramError::Missing`] or [`ProgramError::Unsupported`].
    pub fn find(directory: Option<&Path>) -> Result<Self, ProgramError> {
        if let Some(directory) = directory {
            return Self::at(directory).unwrap_or_else(|| {
                Err(ProgramError::Missing(format!(" in {}", directory.display())))
            });
        }
        let mut unsupported = None;
        for directory in places() {
            match Self::at(&directory) {
                Some(Ok(found)) => {
                    if let Some(passed) = unsupported {
                        tracing::warn!(
                            "{passed}; using {} in {}",
                            found.version,
                            found.directory.display()
                        );
                    }
                    return Ok(found);
                }
                Some(Err(e)) => unsupported = Some(e),
                None => {}
            }
        }
        Err(unsupported.unwrap_or_else(|| ProgramError::Missing(String::new())))
    }

    /// Like `find`, for this node's database. It prefers the major version of the data directory to newer
    /// ones, and to a configured directory that an upgrade has outdated.
    ///
    /// # Errors
    /// As [`Programs::find`].
    pub fn of(config: &PostgresConfig) -> Result<Self, ProgramError> {
        // A directory that is missing is a mistake, unless it is that of a version which was removed.
        let is_plausible = |own: &PathBuf| own.exists() || own.parent().and_then(stem).is_some();
        let major = directory::data_major(&config.data_dir)
            .filter(|_| config.bin_dir.iter().all(is_plausible));
        let fitting = major.and_then(|major| Self::of_version(config, major).ok());
        let found = fitting.map_or_else(|| Self::find(config.bin_dir.as_deref()), Ok)?;
        Ok(Self { surroundings: Some(ServerEnvironment::of(config)), ..found })
    }

    /// Looks for one major version in the configured directory, beside it, and then as `find` does.
    pub fn of_version(config: &PostgresConfig, major: u32) -> Result<Self, String> {
        let configured = config.bin_dir.iter();
        let all = configured
            .clone()
            .cloned()
            .chain(configured.flat_map(|own| siblings(own)))
            .chain(places());
        let found =
            all.filter_map(|place| Self::at(&place)?.ok()).find(|found| found.major == major);
        let found = found.ok_or_else(|| {
            format!(
                "PostgreSQL {major} is not installed. Hint: install its server and client packages"
            )
        })?;
        Ok(Self { surroundings: Some(ServerEnvironment::of(config)), ..found })
    }

    /// Why these programs cannot run the data directory; `None` if they can, or if it has no data.
    pub fn misfit(&self, data_dir: &Path) -> Option<String> {
        let major = directory::data_major(data_dir).filter(|major| *major != self.major)?;
        Some(format!(
            "{} was created by PostgreSQL {major}, but the binaries are version {}: set \
             postgres.bin_dir to PostgreSQL {major}'s bin directory",
            data_dir.display(),
            self.version
        ))
    }

    /// `None` when there is no complete installation in `directory`.
    fn at(directory: &Path) -> Option<Result<Self, ProgramError>> {
        // Follow a symlink on PATH to the directory that has the other programs.
        let postgres = directory.join("postgres").canonicalize().ok()?;
        let directory = postgres.parent()?.to_owned();
        let missing: Vec<&str> =
            ["initdb", "pg_controldata", "pg_rewind", "pg_basebackup", "psql", "pg_isready"]
                .into_iter()
                .filter(|p| !directory.join(p).exists())
                .collect();
        if !missing.is_empty() {
            return Some(Err(ProgramError::Incomplete {
                folder: directory.display().to_string(),
                missing: missing.join(", "),
            }));
        }
        let output = std::process::Command::new(&postgres).arg("--version").output().ok()?;
        let message = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        let version = version_in(&message)?.to_owned();
        let major = version.split('.').next()?.parse().ok()?;
        Some(if SUPPORTED.contains(&major) {
            Ok(Self { directory, mark: None, surroundings: None, major, version })
        } else {
            Err(ProgramError::Unsupported {
                found: message,
                folder: directory.display().to_string(),
            })
        })
    }

    /// The version installed now; `None` if it cannot be determined, as during an upgrade.
    pub async fn installed(&self) -> Option<String> {
        // Not marked: it writes nothing, so a concurrent start need not kill it.
        let asked = self.command("postgres").env_remove(MARK).arg("--version").output();
        let output = tokio::time::timeout(VERSION_TIMEOUT, asked).await.ok()?.ok()?;
        let message = String::from_utf8_lossy(&output.stdout).into_owned();
        version_in(&message).filter(|_| output.status.success()).map(str::to_owned)
    }

    /// The path of one program.
    pub fn path(&self, program: &str) -> PathBuf {
        self.directory.join(program)
    }

    /// Tags started programs with the agent's state directory, so they can be found even after the
    /// agent was killed.
    pub fn of_agent(mut self, state_dir: &Path) -> Self {
        self.mark = Some(state_dir.to_owned());
        self
    }

    /// Builds a command that runs in the C locale and is killed when its future is dropped.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::from(os::child::without_secrets(self.path(program)));
        command
            .kill_on_drop(true)
            .envs(self.surroundings.iter().flat_map(ServerEnvironment::variables))
            .env("LC_ALL", "C")
            .env("PGCONNECT_TIMEOUT", "5")
            .stdin(Stdio::null());
        // libpq ignores the password file if it has a password, and this one is not the agent's.
        if self.surroundings.as_ref().is_some_and(|its| its.has_passfile) {
            command.env_remove("PGPASSWORD");
        }
        // Plain clients write to no directory, so they need no tag.
        if !["psql", "pg_isready"].contains(&program) {
            self.mark(&mut command);
        }
        command
    }

    /// Tags the command so that `end_leftovers` finds its processes.
    pub fn mark(&self, command: &mut Command) {
        command.envs(self.mark.iter().map(|mark| (MARK, mark)));
    }

    /// Runs a program to completion and returns its standard output.
    ///
    /// # Errors
    /// [`ProgramError::Failed`] with the last lines of its error output.
    pub async fn run(
        &self,
        program: &str,
        configure: impl FnOnce(&mut Command),
    ) -> Result<String, ProgramError> {
        self.run_telling(program, configure, None).await
    }

    /// Like `run`, and sends the latest line of standard error to `progress`.
    ///
    /// # Errors
    /// [`ProgramError::Failed`] with the last lines of its error output.
    pub async fn run_telling(
        &self,
        program: &str,
        configure: impl FnOnce(&mut Command),
        progress: Option<watch::Sender<String>>,
    ) -> Result<String, ProgramError> {
        let mut command = self.command(program);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        configure(&mut command);
        Self::output(program, &mut command, progress).await
    }

    async fn output(
        program: &str,
        command: &mut Command,
        progress: Option<watch::Sender<String>>,
    ) -> Result<String, ProgramError> {
        let failed = |why: String| ProgramError::Failed { program: program.to_owned(), why };
        let io = |e: std::io::Error| failed(e.to_string());
        let mut child = command.spawn().map_err(io)?;
        let (mut out, err) = (child.stdout.take(), child.stderr.take());
        let mut stdout = Vec::new();
        let read_out = async {
            match &mut out {
                Some(out) => out.read_to_end(&mut stdout).await.map(|_| ()),
                None => Ok(()),
            }
        };
        let read_err = async {
            let mut message = Vec::new();
            let Some(mut err) = err else { return Ok(message) };
            let mut piece = [0; 4096];
            loop {
                let read = err.read(&mut piece).await?;
                if read == 0 {
                    return Ok::<_, std::io::Error>(message);
                }
                message.extend_from_slice(&piece[..read]);
                if let (Some(progress), Some(line)) = (&progress, last_line(&message)) {
                    progress.send_replace(line);
                }
            }
        };
        let (read, message) = tokio::join!(read_out, read_err);
        let status = child.wait().await.map_err(io)?;
        read.map_err(io)?;
        if status.success() {
            return Ok(String::from_utf8_lossy(&stdout).into_owned());
        }
        let message = message.map_err(io)?;
        let message = String::from_utf8_lossy(&message);
        if quorate_model::client_errors::is_wrong_password(&message) {
            quorate_os::secrets::note_refused_login();
        }
        // The error already names the program.
        let own = format!("{program}: error: ");
        let lines = message.split(['\n', '\r']).map(str::trim);
        let lines = lines.map(|line| line.strip_prefix(&own).unwrap_or(line));
        let tail: Vec<&str> = lines.filter(|l| !l.is_empty() && !is_progress(l)).collect();
        let tail = tail[tail.len().saturating_sub(4)..].join("; ");
        Err(failed(if tail.is_empty() { status.to_string() } else { tail }))
    }

    /// The PIDs of running programs that this agent started, such as those of a rebuild.
    pub fn running(&self) -> Vec<u32> {
        self.mark.as_ref().map_or(vec![], |mark| {
            os::processes::with_environment(&format!("{MARK}={}", mark.display()))
        })
    }

    /// Kills the programs that an agent with this state directory left running, because it was
    /// killed or did not wait for them. They would keep writing to a directory that is being
    /// rebuilt.
    ///
    /// # Errors
    /// If a process survives.
    pub async fn end_leftovers(&self) -> Result<(), String> {
        let until = os::now() + quorate_model::Span::secs(5);
        loop {
            let left = self.running();
            for pid in &left {
                tracing::warn!(
                    "killing leftover process {} ({pid})",
                    os::processes::command_of(*pid)
                );
                os::signal(*pid, Signal::KILL);
            }
            if left.is_empty() {
                return Ok(());
            }
            if os::now() >= until {
                return Err(format!(
                    "processes {left:?} of an earlier rebuild survived SIGKILL (in \
                     uninterruptible sleep?): the server is not rebuilt or started until they \
                     exit"
                ));
            }
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }
}

/// The last whole line; progress is overwritten in place on a terminal.
fn last_line(message: &[u8]) -> Option<String> {
    let end = message.iter().rposition(|b| matches!(b, b'\n' | b'\r'))?;
    let begin =
        message[..end].iter().rposition(|b| matches!(b, b'\n' | b'\r')).map_or(0, |at| at + 1);
    Some(String::from_utf8_lossy(&message[begin..end]).trim().to_owned()).filter(|l| !l.is_empty())
}

/// Whether the line only reports progress: `1234/5678 kB (21%), 0/1 tablespace`.
fn is_progress(line: &str) -> bool {
    (line.contains(" kB (") || line.contains("restore file ")) && line.contains("%)")
}

/// What precedes the version in a directory's name.
fn stem(directory: &Path) -> Option<&str> {
    let name = directory.file_name()?.to_str()?;
    Some(&name[..name.find(|c: char| c.is_ascii_digit())?])
}

/// The other versions beside `/opt/postgresql-15.4/bin`, unless anyone may create one there.
fn siblings(bin_dir: &Path) -> Vec<PathBuf> {
    let own = bin_dir.parent().and_then(stem);
    let is_trusted = |above: &&Path| above.metadata().is_ok_and(|it| it.mode() & 0o002 == 0);
    let above = bin_dir.ancestors().nth(2).filter(|_| own.is_some()).filter(is_trusted);
    let all =
        above.into_iter().flat_map(Path::read_dir).flatten().flatten().map(|entry| entry.path());
    let mut found =
        Vec::from_iter(all.filter(|path| stem(path) == own).map(|path| path.join("bin")));
    found.sort_by_key(|path| std::cmp::Reverse((path.as_os_str().len(), path.clone())));
    found
}

fn places() -> Vec<PathBuf> {
    let mut places: Vec<PathBuf> =
        std::env::var_os("PATH").map(|p| std::env::split_paths(&p).collect()).unwrap_or_default();
    for major in SUPPORTED.rev() {
        places.push(format!("/usr/lib/postgresql/{major}/bin").into());
        places.push(format!("/usr/pgsql-{major}/bin").into());
    }
    places
}

#[cfg(any(test, feature = "testing"))]
impl Programs {
    pub fn sample(major: u32) -> Self {
        Self {
            directory: "/bin".into(),
            mark: None,
            surroundings: None,
            major,
            version: String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(state: &str) -> Programs {
        Programs::sample(15).of_agent(Path::new(state))
    }

    /// The `pg_rewind` of a killed agent must not keep writing while the next agent rebuilds.
    #[tokio::test]
    async fn only_processes_left_by_a_killed_agent_are_killed() {
        let here = tempfile::tempdir().unwrap();
        let (mine, others) = (here.path().join("a"), here.path().join("b"));
        let start = |state: &Path| {
            let mut command = of(state.to_str().unwrap()).command("sleep");
            command.arg("600").spawn().unwrap()
        };
        let (mut left, mut other) = (start(&mine), start(&others));
        let next = of(mine.to_str().unwrap());
        // The environment of a process that has just started is not visible yet.
        while next.running().is_empty() {
            tokio::task::yield_now().await;
        }
        let (ended, reaped) = tokio::join!(next.end_leftovers(), left.wait());
        ended.unwrap();
        assert!(!reaped.unwrap().success());
        assert!(other.try_wait().unwrap().is_none(), "another agent's");
        other.kill().await.unwrap();
    }

    #[tokio::test]
    async fn a_failure_reports_the_programs_last_error_and_not_its_progress() {
        let script = "printf '1/9 kB (11%%), 0/1 tablespace\\r' >&2; echo 'sh: error: could not: x' >&2; exit 1";
        let (told, mut lines) = watch::channel(String::new());
        let sh = of("/nowhere");
        let failed = sh.run_telling("sh", |c| _ = c.args(["-c", script]), Some(told)).await;
        let words = failed.unwrap_err().to_string();
        assert_eq!(words, "sh failed: could not: x");
        assert!(!lines.borrow_and_update().is_empty());
        assert_eq!(last_line(b"a\rb\rhalf"), Some("b".into()));
        assert_eq!(last_line(b"half"), None);
    }
}
