//! The server's program, its configuration files, and its start.
//!
//! The owner's file is the server's configuration file, so `CONFIG REWRITE` writes to it as it does
//! without an agent. The agent's settings are in a second file, which is read afterwards.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use secrecy::ExposeSecret as _;

use super::{NOWHERE, Setup};

/// The first version that keeps a demoted primary's replicas connected.
const VERSION_MIN: u32 = 7;

const DEFAULTS: [(&str, &str); 3] = [
    ("repl-backlog-size", "64mb"),
    ("repl-diskless-sync-delay", "0"),
    ("repl-ping-replica-period", "1"),
];

/// Finds the server program and checks its version.
///
/// # Errors
/// A message, if it is missing or too old.
pub fn find_program(named: Option<&Path>) -> Result<PathBuf, String> {
    let on_path = || ["redis-server", "valkey-server"].into_iter().find_map(crate::os::on_path);
    let program = named.map(Path::to_owned).or_else(on_path).ok_or(
        "neither redis-server nor valkey-server is on PATH. Hint: install the package redis-server",
    )?;
    let output = Command::new(&program).arg("--version").stdin(Stdio::null()).output();
    let output = output.map_err(|e| format!("cannot run {}: {e}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.split(' ').find_map(|word| word.strip_prefix("v=")).unwrap_or("unknown");
    match version.split('.').next().and_then(|major| major.parse::<u32>().ok()) {
        Some(VERSION_MIN..) => Ok(program),
        _ => Err(format!(
            "the version of {} is {version}, but quorate needs Redis {VERSION_MIN}.0 or later, or Valkey",
            program.display()
        )),
    }
}

/// A value in the syntax of `redis.conf`.
fn quoted(value: &str) -> String {
    let escape = |byte: u8| match byte {
        b' '..=b'~' if !matches!(byte, b'"' | b'\\') => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    format!("\"{}\"", value.bytes().map(escape).collect::<String>())
}

fn path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

/// The names of the directives in a configuration file and in those that it includes.
fn directives(file: &Path, data_dir: &Path, depth: usize) -> BTreeSet<String> {
    /// Stops at a file that includes itself.
    const NESTING_MAX: usize = 10;
    let mut names = BTreeSet::new();
    for line in crate::os::read_text(file).unwrap_or_default().lines() {
        let Some((name, value)) = line.trim().split_once(char::is_whitespace) else { continue };
        if name.eq_ignore_ascii_case("include") && depth < NESTING_MAX {
            for file in included(&data_dir.join(value.trim().trim_matches(['"', '\'']))) {
                names.extend(directives(&file, data_dir, depth + 1));
            }
        }
        names.insert(name.to_lowercase().replace("slave", "replica"));
    }
    names
}

/// The files that an `include` names. Its last component may have a `*`.
fn included(pattern: &Path) -> Vec<PathBuf> {
    let name = pattern.file_name().unwrap_or_default().to_string_lossy();
    let Some((start, end)) = name.split_once('*') else { return vec![pattern.to_owned()] };
    let entries = pattern.with_file_name("").read_dir().into_iter().flatten().flatten();
    let matches = |name: &str| name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end));
    let found = entries.filter(|entry| matches(&entry.file_name().to_string_lossy()));
    found.map(|entry| entry.path()).collect()
}

/// The defaults that the owner's file does not set, and the settings that the agent manages.
fn overrides(setup: &Setup, owners: &BTreeSet<String>) -> Result<String, std::fmt::Error> {
    let Setup { config, login, host, .. } = setup;
    let password = login.password.as_ref().map(|password| quoted(password.expose_secret()));
    let mut text = String::from(
        "# Written by the quorate agent at every start. Edit redis.config_file instead.\n",
    );
    let required = password.as_deref().filter(|_| login.user.is_none());
    for (name, value) in DEFAULTS.into_iter().chain(required.map(|value| ("requirepass", value))) {
        if !owners.contains(name) {
            writeln!(text, "{name} {value}")?;
        }
    }
    let port = config.port;
    writeln!(text, "daemonize no\nsupervised no\npidfile \"\"\ncluster-enabled no")?;
    writeln!(text, "dir {}\nunixsocket {}", path(&config.data_dir), path(&config.socket))?;
    writeln!(
        text,
        "replicaof {} {}\nreplica-read-only yes\nrepl-backlog-ttl 0",
        NOWHERE.0, NOWHERE.1
    )?;
    writeln!(text, "replica-announce-ip {}\nreplica-announce-port {port}", quoted(host))?;
    writeln!(text, "masteruser {}", quoted(login.user.as_deref().unwrap_or_default()))?;
    writeln!(text, "masterauth {}", password.unwrap_or_else(|| quoted("")))?;
    match &config.tls {
        None => writeln!(text, "port {port}")?,
        Some(tls) => {
            writeln!(text, "port 0\ntls-port {port}\ntls-replication yes")?;
            writeln!(text, "tls-cert-file {}\ntls-key-file {}", path(&tls.cert), path(&tls.key))?;
            writeln!(text, "tls-ca-cert-file {}", path(&tls.ca))?;
        }
    }
    Ok(text)
}

/// The file with the agent's settings.
pub(super) fn config_file(state_dir: &Path) -> PathBuf {
    state_dir.join("redis.conf")
}

/// Moves the agent's file aside if it has the result of a `CONFIG REWRITE`, as it may for a server
/// that 0.16.2 started. Returns its new path.
pub(super) fn save_rewritten(state_dir: &Path) -> Result<Option<PathBuf>, String> {
    let file = config_file(state_dir);
    if !crate::os::read_text(&file).is_ok_and(|text| text.contains("by CONFIG REWRITE")) {
        return Ok(None);
    }
    let saved = file.with_extension("conf.rewritten");
    std::fs::rename(&file, &saved).map_err(|e| format!("cannot move {}: {e}", file.display()))?;
    Ok(Some(saved))
}

/// The file that receives the server's output, unless its configuration names a `logfile`.
pub(super) fn log_file(setup: &Setup) -> PathBuf {
    setup.state_dir.join(LOG)
}

pub(super) const LOG: &str = "redis.log";

/// Creates the data directory if it is missing.
pub(super) fn create_data_dir(data_dir: &Path) -> std::io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir)
}

/// Starts the server as a replica of nothing, and returns its PID.
pub(super) fn spawn(setup: &Setup) -> std::io::Result<u32> {
    let file = config_file(&setup.state_dir);
    let own = setup.config.config_file.clone();
    let owners = own.unwrap_or_else(|| setup.state_dir.join("redis.local.conf"));
    let named = directives(&owners, &setup.config.data_dir, 0);
    let text = overrides(setup, &named).map_err(std::io::Error::other)?;
    // The file holds the password, so it must not keep wider permissions.
    let _ = std::fs::remove_file(&file);
    let mut options = std::fs::OpenOptions::new();
    options.create(true).append(true).mode(0o600);
    options.open(&file)?.write_all(text.as_bytes())?;
    if setup.config.config_file.is_none() {
        options.open(&owners)?;
    }
    let log = options.open(log_file(setup))?;
    create_data_dir(&setup.config.data_dir)?;
    // `CONFIG REWRITE` writes the password to a new file, whose mode only the umask restricts.
    let mut command = crate::os::child::without_secrets("/bin/sh");
    command.args(["-c", r#"umask o= && exec "$@""#, "sh"]).arg(&setup.program);
    command.arg(&owners).arg("--include").arg(&file).current_dir(&setup.config.data_dir);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut child = command.spawn()?;
    let pid = child.id();
    std::thread::spawn(move || child.wait());
    Ok(pid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owners_directives_are_found_in_included_files() {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir(top.path().join("conf.d")).unwrap();
        for (name, text) in [
            ("redis.conf", "Port 1\r\n include \"conf.d/*.conf\"\ninclude redis.conf\n"),
            ("conf.d/a.conf", "repl-ping-slave-period\t9\n"),
            ("conf.d/b.old", "requirepass old\n"),
        ] {
            std::fs::write(top.path().join(name), text).unwrap();
        }
        let found = directives(&top.path().join("redis.conf"), top.path(), 0);
        assert_eq!(Vec::from_iter(found), ["include", "port", "repl-ping-replica-period"]);
    }

    #[test]
    fn a_value_cannot_add_a_setting() {
        assert_eq!(quoted("a \"b\"\\\nport 1é"), r#""a \x22b\x22\x5c\x0aport 1\xc3\xa9""#);
    }
}
