//! The server's program, its generated configuration file, and its start.

use std::fmt::Write as _;
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use secrecy::ExposeSecret as _;

use super::{NOWHERE, Setup};

/// The first version that keeps a demoted primary's replicas connected.
const VERSION_MIN: u32 = 7;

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

/// Defaults, then the user's file, then the settings that the agent manages. The last value counts.
fn configuration(setup: &Setup) -> Result<String, std::fmt::Error> {
    let Setup { config, login, host, .. } = setup;
    let password = login.password.as_ref().map(|password| quoted(password.expose_secret()));
    let mut text = String::from(
        "# Written by the quorate agent at every start. Edit redis.config_file instead.\n\
         repl-backlog-size 64mb\nrepl-diskless-sync-delay 0\nrepl-ping-replica-period 1\n",
    );
    if let Some(password) = password.as_ref().filter(|_| login.user.is_none()) {
        writeln!(text, "requirepass {password}")?;
    }
    if let Some(file) = &config.config_file {
        writeln!(text, "include {}", path(file))?;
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

pub(super) fn config_file(state_dir: &Path) -> PathBuf {
    state_dir.join("redis.conf")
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
    let text = configuration(setup).map_err(std::io::Error::other)?;
    // The file holds the password, so it must not keep wider permissions.
    let _ = std::fs::remove_file(&file);
    let mut options = std::fs::OpenOptions::new();
    options.create(true).append(true).mode(0o600);
    options.open(&file)?.write_all(text.as_bytes())?;
    let log = options.open(log_file(setup))?;
    create_data_dir(&setup.config.data_dir)?;
    let mut command = crate::os::child::without_secrets(&setup.program);
    command.arg(&file).current_dir(&setup.config.data_dir);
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
    fn a_value_cannot_add_a_setting() {
        assert_eq!(quoted("a \"b\"\\\nport 1é"), r#""a \x22b\x22\x5c\x0aport 1\xc3\xa9""#);
    }
}
