//! Asks the server whether it would start, by rehearsing a start.
//!
//! PostgreSQL checks much only at startup: its directory's mode, settings against each other and its control file,
//! libraries and TLS files. So a server is started in a directory that has just that file and the settings, and
//! is made to exit after those checks. It opens no socket and allocates no shared memory.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_config::agent::PostgresConfig;
use quorate_model::maintenance::Changes;
use quorate_model::message::{Message, message};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgdata::conf as files;
use quorate_pgdata::control::Control;
use quorate_pgdata::directory::RECOVERY_CONFIGURATION;
use quorate_pgdata::environment::ServerEnvironment;
use quorate_pgdata::programs::Programs;
use tokio::sync::watch;

use crate::setup::Setup;

const MISSING_LIBRARY: &str = "quorate_end_of_startup_check";
const DATA: &str = "data";
const COPIED: [&str; 3] = ["PG_VERSION", "global/pg_control", "postgresql.auto.conf"];
/// How often the files are compared with those of the last rehearsal, and how long a good one counts.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const VALID_FOR: Duration = Duration::from_secs(300);
const REHEARSAL_MAX: Duration = Duration::from_secs(5);
const COMMAND_LINE: &str = "SELECT concat(name, '=', setting) FROM pg_settings \
    WHERE source = 'command line' OR name = 'config_file'";

/// Refuses changes with which the server would not start. `enforced` has the command line's new values, as
/// `NAME=VALUE`. A fault that the server has without the changes is not held against them.
pub(crate) async fn check(
    (programs, config): (&Programs, &PostgresConfig),
    session: &Session,
    (changes, enforced): (&Changes, &[String]),
) -> Result<(), String> {
    let running = session.values(COMMAND_LINE).await.map_err(|error| error.to_string())?;
    let server = (programs, config);
    let Some(why) = refusal(server, changes, &[&running, enforced].concat()).await? else {
        return Ok(());
    };
    match refusal(server, &Changes::new(), &running).await? {
        Some(already) if already == why => Ok(()),
        _ => Err(format!("the server would not start again: {why}")),
    }
}

/// Why the next start of this node's running server would fail.
#[derive(Clone, Debug)]
pub(crate) struct NextStart {
    setup: Setup,
    problem: watch::Sender<Option<Message>>,
}

impl NextStart {
    /// Rehearses whenever the directory's mode or the main file has changed, and now and then for the rest.
    pub(crate) fn watch(setup: &Setup) -> (Self, watch::Receiver<Option<Message>>) {
        let (problem, found) = watch::channel(None);
        let own = Self { setup: setup.clone(), problem };
        let task = own.clone();
        os::tasks::spawn(async move {
            let config = task.setup.config.clone();
            let mut last = None;
            while !task.problem.is_closed() {
                tokio::time::sleep(POLL_INTERVAL).await;
                let directory = tokio::fs::metadata(&config.data_dir).await.ok();
                let main = tokio::fs::metadata(config.main_file()).await.ok();
                let files = (directory.map(|it| (it.mode(), it.uid())), main.map(|it| it.ctime()));
                let is_current = last.is_some_and(|(known, at): (_, Instant)| {
                    known == files && at.elapsed() < VALID_FOR
                });
                if !is_current || task.problem.borrow().is_some() {
                    task.rehearse().await;
                    last = Some((files, Instant::now()));
                }
            }
        });
        (own, found)
    }

    /// A rehearsal that is late, or that a stop of the server has disturbed, shows nothing.
    pub(crate) async fn rehearse(&self) {
        let data_dir = &self.setup.config.data_dir;
        let server = os::postmaster(data_dir);
        // After a major upgrade, the programs are other ones.
        let is_testable = server.is_some() && self.setup.programs.misfit(data_dir).is_none();
        let why = match is_testable {
            true => tokio::time::timeout(REHEARSAL_MAX, self.refusal()).await.unwrap_or_default(),
            false => None,
        };
        let problem = why.map(|why| message!("PostgreSQL would not start again").because(why));
        self.problem.send_replace(if os::postmaster(data_dir) == server { problem } else { None });
    }

    async fn refusal(&self) -> Option<String> {
        let Setup { programs, config, .. } = &self.setup;
        let control = Control::read(programs, &config.data_dir).await.ok()?;
        let arguments = match self.setup.server_arguments(&control).await {
            Ok(arguments) => arguments,
            Err(failure) => return Some(failure.0.to_string()),
        };
        let mut settings = Vec::from_iter(arguments.into_iter().filter(|word| word != "-c"));
        settings.push(format!("config_file={}", config.main_file().display()));
        let scratch = scratch_directory(&config.data_dir, &Changes::new()).ok()?;
        // A value that is computed at startup is printed after the libraries and the TLS files are loaded.
        let ending = if programs.major >= 15 { Ending::AfterTls } else { Ending::BeforeLibraries };
        let mode = config.data_dir.metadata().ok()?.permissions();
        // The directory around it keeps the copies private.
        let directory = scratch.path().join(DATA);
        std::fs::set_permissions(&directory, mode).ok()?;
        let why = start(config, programs, &directory, &settings, ending).await?;
        Some(why.replace(&*directory.to_string_lossy(), &config.data_dir.to_string_lossy()))
    }
}

/// Where a rehearsal stops.
#[derive(Clone, Copy, PartialEq)]
enum Ending {
    BeforeLibraries,
    AfterTls,
}

/// Why a server would not start with these changes and this command line.
async fn refusal(
    (programs, config): (&Programs, &PostgresConfig),
    changes: &Changes,
    command_line: &[String],
) -> Result<Option<String>, String> {
    let scratch = scratch_directory(&config.data_dir, changes)
        .map_err(|error| format!("cannot prepare the check of a start: {error}"))?;
    let directory = scratch.path().join(DATA);
    Ok(start(config, programs, &directory, command_line, Ending::BeforeLibraries).await)
}

/// The settings that name the owner's certificates and keys, with paths that do not depend on the stand-in.
fn tls_files(config: &PostgresConfig, stand_in: &Path) -> Vec<String> {
    if !files::is_on_at_start(config, "ssl") {
        return vec![];
    }
    let absolute = |kind| {
        let name = format!("ssl_{kind}");
        let value = files::auto_value(stand_in, &name)
            .or_else(|| files::configured_value(&config.main_file(), &name));
        let path = config.data_dir.join(value.filter(|value| !value.is_empty())?);
        Some(format!("{name}={}", path.display()))
    };
    let kinds = ["cert_file", "key_file", "ca_file", "crl_file", "crl_dir", "dh_params_file"];
    kinds.into_iter().filter_map(absolute).collect()
}

/// The server's complaint, if it has one.
async fn start(
    config: &PostgresConfig,
    programs: &Programs,
    directory: &Path,
    command_line: &[String],
    ending: Ending,
) -> Option<String> {
    let own = "listen_addresses= lc_messages=C log_line_prefix= log_min_messages=fatal log_error_verbosity=terse";
    let tls_files = tls_files(config, directory);
    let started = programs.run("postgres", |command| {
        if ending == Ending::AfterTls {
            command.args(["-C", "shared_memory_size"]);
        }
        command.arg("-D").arg(directory).envs(ServerEnvironment::of(config).variables());
        for setting in &tls_files {
            command.args(["-c", setting]);
        }
        for setting in command_line.iter().map(String::as_str).chain(own.split(' ')) {
            command.args(["-c", setting]);
        }
        if ending == Ending::BeforeLibraries {
            command.arg(format!("--shared_preload_libraries={MISSING_LIBRARY}"));
        }
        command.arg(format!("--data_directory={}", directory.display()));
    });
    let why = started.await.err()?.to_string();
    let why = why.rsplit_once("FATAL:").map_or(&*why, |(_, why)| why).trim();
    (!why.contains(MISSING_LIBRARY)).then(|| why.to_owned())
}

/// A private directory, with the stand-in for `data_dir` in [`DATA`].
fn scratch_directory(data_dir: &Path, changes: &Changes) -> std::io::Result<tempfile::TempDir> {
    let private = std::fs::Permissions::from_mode(0o700);
    let scratch =
        tempfile::Builder::new().prefix("quorate-").permissions(private.clone()).tempdir()?;
    let directory = scratch.path().join(DATA);
    std::fs::create_dir_all(directory.join("global"))?;
    std::fs::set_permissions(&directory, private)?;
    for name in COPIED.into_iter().filter(|name| data_dir.join(name).exists()) {
        std::fs::copy(data_dir.join(name), directory.join(name))?;
    }
    // Otherwise the agent could report it as a writable copy of its data.
    std::fs::write(directory.join(RECOVERY_CONFIGURATION), "")?;
    let pairs = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
    files::write_first(&directory, &Vec::from_iter(pairs))?;
    // Settings name the owner's certificates and keys relative to the data directory.
    for entry in data_dir.read_dir()?.flatten() {
        let name = entry.file_name();
        let is_servers = ["postmaster.", "pg_", "base", "recovery.", "standby.", "backup_label"]
            .iter()
            .any(|start| name.to_string_lossy().starts_with(start));
        if !is_servers && !directory.join(&name).exists() {
            std::os::unix::fs::symlink(entry.path(), directory.join(name))?;
        }
    }
    Ok(scratch)
}
