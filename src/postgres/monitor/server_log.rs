//! Extracts error messages from the server log. They are only shown to operators; no decision
//! depends on them.

use std::path::{Path, PathBuf};

use quorate_config::agent::PostgresConfig;
use quorate_os as os;
use quorate_pgclient::secrets::without_secrets;

use super::server_log;
use crate::rebuild::unfinished;
use crate::report::Report;
use crate::setup::Setup;

/// Shown instead of a message when the agent cannot read the log.
pub(crate) const ELSEWHERE: &str = "see the system log for the cause (log_destination = syslog)";

/// The subdirectory of the state directory that keeps the server logs from before the last rebuild.
const KEPT: &str = "log-before-rebuild";
/// The maximum size of the kept logs, in bytes.
const KEPT_MAX: u64 = 64 << 20;

/// The sizes of the server logs at some moment, in bytes, so that older output can be ignored.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogEnds {
    own: u64,
    /// The log collector's file and its size.
    collected: Option<(PathBuf, u64)>,
}

/// Why archiving last failed; empty if the log does not show it.
pub(crate) async fn archiver_error(setup: &Setup) -> String {
    let mut message = os::end_of(&path(&setup.config, &setup.state_dir), 0);
    message.extend(collected(&setup.config.data_dir).map(|file| os::end_of(&file, 0)));
    let message = without_secrets(&archivers(&message));
    if message.is_empty() && logs_only_to_syslog(setup).await { ELSEWHERE.into() } else { message }
}

/// Why the WAL receiver last exited after `since`; empty if the log does not show it.
pub(crate) async fn receiver_error(setup: &Setup, since: &LogEnds) -> String {
    let message = logged_receiver_error(setup, since);
    if message.is_empty() && logs_only_to_syslog(setup).await { ELSEWHERE.into() } else { message }
}

/// The same from the log files alone, which is cheap enough for every poll.
pub(crate) fn logged_receiver_error(setup: &Setup, since: &LogEnds) -> String {
    without_secrets(receivers(&log_since(setup, since)))
}

/// Saves the logs in the data directory before a rebuild replaces them with the upstream's,
/// because they show why this server failed. Never waits for disk space.
pub(crate) fn save(setup: &Setup, report: &mut Report) {
    let (data_dir, state_dir) = (&setup.config.data_dir, &setup.state_dir);
    let newest = collected(data_dir).filter(|_| !unfinished::is_here(setup));
    let inside = |directory: &&Path| directory.starts_with(data_dir) && directory != data_dir;
    let Some(directory) = newest.as_deref().and_then(Path::parent).filter(inside) else {
        return;
    };
    let kept = state_dir.join(KEPT);
    let most = KEPT_MAX.min(os::disk(state_dir).0 / 4);
    let done = match copy_newest(directory, &kept, most) {
        Ok(()) => {
            format!("up to {} MiB of the newest logs were saved in {}", most >> 20, kept.display())
        }
        Err(error) => format!("could not save them in {}: {error}", kept.display()),
    };
    report
        .note_found(format!("a rebuild replaces the server logs in {}", directory.display()), done);
}

/// Replaces the logs that a rebuild has copied from another server with those that `save` has kept.
pub(crate) fn put_back(setup: &Setup) -> std::io::Result<()> {
    let data_dir = quorate_config::real(&setup.config.data_dir);
    let directory =
        collected(&data_dir).and_then(|file| Some(quorate_config::real(file.parent()?)));
    let Some(directory) = directory.filter(|it| it.starts_with(&data_dir) && *it != data_dir)
    else {
        return Ok(());
    };
    let files = |of: &Path| {
        let entries = of.read_dir().into_iter().flatten().flatten();
        entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()))
    };
    files(&directory).try_for_each(|entry| std::fs::remove_file(entry.path()))?;
    files(&setup.state_dir.join(KEPT)).try_for_each(|entry| {
        std::fs::copy(entry.path(), directory.join(entry.file_name())).map(drop)
    })
}

/// The current sizes of the server logs.
pub(crate) fn ends(setup: &Setup) -> LogEnds {
    let size = |file: &Path| file.metadata().map_or(0, |m| m.len());
    let collected = collected(&setup.config.data_dir);
    let collected = collected.map(|file| (file.clone(), size(&file)));
    LogEnds { own: size(&path(&setup.config, &setup.state_dir)), collected }
}

/// Whether the server logs only to syslog, which the agent cannot read.
pub(crate) async fn logs_only_to_syslog(setup: &Setup) -> bool {
    let to = setup.users_value("log_destination").await.unwrap_or_default();
    let read = ["stderr", "csvlog", "jsonlog"];
    to.contains("syslog") && !read.iter().any(|form| to.contains(form))
}

pub(crate) fn log_since(setup: &Setup, ends: &LogEnds) -> String {
    let mut message = os::end_of(&path(&setup.config, &setup.state_dir), ends.own);
    // The collector takes over after the first lines, possibly in a new file.
    if let Some(file) = collected(&setup.config.data_dir) {
        let before = ends.collected.as_ref().filter(|(path, _)| *path == file);
        let end = os::end_of(&file, before.map_or(0, |(_, size)| *size));
        if file.extension().is_some_and(|form| form == "csv" || form == "json") {
            message.extend(end.lines().filter_map(as_text).map(|line| line + "\n"));
        } else {
            message.push_str(&end);
        }
    }
    message
}

pub(crate) fn path(config: &PostgresConfig, state_dir: &Path) -> PathBuf {
    if let Some(configured) = &config.log_file {
        return configured.clone();
    }
    let beside = config.data_dir.with_added_extension("log");
    let parent = beside.parent().filter(|p| !p.as_os_str().is_empty());
    let may = rustix::fs::Access::WRITE_OK;
    if beside.exists() || parent.is_none_or(|p| rustix::fs::access(p, may).is_ok()) {
        return beside;
    }
    state_dir.join("postgres.log")
}

/// Why the subscription with this name and OID last failed, according to a log in the text format.
pub(crate) fn subscription_error(
    config: &PostgresConfig,
    state_dir: &Path,
    subscription: (&str, u32),
) -> Option<String> {
    let log =
        os::end_of(&collected(&config.data_dir).unwrap_or_else(|| path(config, state_dir)), 0);
    let error = last_error_of(subscription, &log)?;
    if quorate_model::client_errors::is_wrong_password(&error) {
        os::secrets::note_refused_login();
    }
    Some(error)
}

fn last_error_of((name, oid): (&str, u32), log: &str) -> Option<String> {
    // A worker that copies a table has the table's OID appended to its origin.
    let origins = ['"', '_'].map(|end| format!("origin \"pg_{oid}{end}"));
    let name = format!("\"{name}\"");
    let is_own_origin = |line: &str| origins.iter().any(|origin| line.contains(origin));
    // An error of the publisher is quoted inside the worker's own.
    let log =
        log.replace("streaming: ERROR:  ", "streaming: ").replace("stream: ERROR:  ", "stream: ");
    // The DETAIL of an entry is left out, because it has the row's values.
    log.rsplit("ERROR:  ").take(log.matches("ERROR:  ").count()).find_map(|entry| {
        let message = entry.lines().next()?;
        let context = entry.split_once("CONTEXT:  ").and_then(|(_, rest)| rest.lines().next());
        let names_one = message.contains("subscription \"")
            || ["slot", "publication"]
                .iter()
                .any(|kind| message.contains(&format!("{kind} \"quorate_")));
        if names_one && !message.contains(&name)
            || context.is_some_and(|line| line.contains("origin \"pg_") && !is_own_origin(line))
        {
            return None;
        }
        let context = context.filter(|line| {
            is_own_origin(line) || line.starts_with("COPY ") && !entry.contains("STATEMENT:")
        });
        let is_own = context.is_some()
            || [&name, "the publisher", "logical replication", "WAL stream"]
                .iter()
                .any(|word| message.contains(word));
        let at = context
            .and_then(|line| line.split_once("finished at "))
            .map(|(_, lsn)| format!(" (transaction at {lsn})"));
        is_own.then(|| without_secrets(&format!("{message:.300}{}", at.unwrap_or_default())))
    })
}

/// Copies the newest `most` bytes of the files in a directory.
fn copy_newest(from: &Path, to: &Path, mut most: u64) -> std::io::Result<()> {
    use std::io::{Read as _, Seek as _, SeekFrom};
    use std::os::unix::fs::DirBuilderExt as _;
    let found = std::fs::read_dir(from)?.flatten().filter_map(|e| Some((e.metadata().ok()?, e)));
    let mut files: Vec<_> = found.filter(|(found, _)| found.is_file()).collect();
    files.sort_by_key(|(found, _)| found.modified().ok());
    if to.exists() {
        // Keep the previous copy: if this clone follows a rewind, that copy shows the crash.
        let earlier = to.with_extension("1");
        quorate_os::files::remove(&earlier)?;
        std::fs::rename(to, earlier)?;
    }
    // Mode 0700: the logs contain statements and their data.
    std::fs::DirBuilder::new().mode(0o700).create(to)?;
    while let Some((found, entry)) = files.pop().filter(|_| most > 0) {
        let mut file = std::fs::File::open(entry.path())?;
        file.seek(SeekFrom::Start(found.len().saturating_sub(most)))?;
        let mut copy = std::fs::File::create(to.join(entry.file_name()))?;
        most -= std::io::copy(&mut file.take(most), &mut copy)?;
    }
    Ok(())
}

/// Converts a `jsonlog` or `csvlog` line to the text format, without the client's statement; `None`
/// for any other line. Each line is parsed alone, because the tail of a file can start anywhere.
pub(crate) fn as_text(line: &str) -> Option<String> {
    if let Ok(entry) = serde_json::from_str::<serde_json::Value>(line) {
        let (severity, message) = (entry["error_severity"].as_str()?, entry["message"].as_str()?);
        return Some(format!("[{}] {severity}:  {}", entry["pid"], message.replace('\n', " ")));
    }
    ["PANIC", "FATAL", "ERROR", "LOG"].iter().find_map(|severity| {
        let (before, rest) = line.split_once(&format!(",{severity},"))?;
        // The message follows the SQLSTATE; quotes in it are doubled.
        let message = rest.get(5..)?.strip_prefix(",\"")?.replace("\"\"", "\0");
        let message = message.split('"').next()?.replace('\0', "\"");
        Some(format!("[{}] {severity}:  {message}", before.split(',').nth(3)?))
    })
}

/// The WAL receiver's last error, recognized by the wording in `walreceiver.c`.
fn receivers(log: &str) -> &str {
    let its = |line: &&str| {
        ["the primary", "WAL stream", "\"pg_wal/", "write to WAL segment", "write to log segment"]
            .iter()
            .any(|words| line.contains(words))
    };
    let mut message = log.lines().rev().filter(its);
    message
        .find_map(|line| ["FATAL:", "ERROR:"].iter().find_map(|grave| line.split_once(grave)))
        .map_or("", |(_, message)| message.trim())
}

/// The last archiving error. The server logs only the exit code; the command prints the cause on
/// the preceding line. In CSV and JSON logs that line may be a client's statement, so it is not
/// used.
fn archivers(log: &str) -> String {
    const SERVERS: [&str; 9] = [
        "LOG:",
        "DETAIL:",
        "HINT:",
        "WARNING:",
        "ERROR:",
        "FATAL:",
        "STATEMENT:",
        "CONTEXT:",
        "QUERY:",
    ];
    let lines: Vec<&str> = log.lines().collect();
    let failed = |(at, line): (usize, &&str)| {
        let how = ["archive command failed", "archive command was terminated"];
        Some((at, how.iter().find_map(|how| line.find(how))?))
    };
    let Some((at, begins)) = lines.iter().enumerate().rev().find_map(failed) else {
        return String::new();
    };
    // The server starts the continuation lines of a message with a tab.
    let servers = |line: &str| {
        line.starts_with('\t') || SERVERS.iter().any(|s| line.contains(&format!("{s}  ")))
    };
    let is_text = servers(lines[at]);
    let own = lines[..at].iter().rev().take(10).take_while(|line| !servers(line)).copied();
    // pgBackRest and WAL-G print severities too, with one space, and more lines after the error.
    let grave = own.clone().find(|line| line.contains("ERROR:"));
    // An error that ends in a colon has its causes below it, and the deepest is the last.
    let cause = own.clone().find(|line| !line.contains("HINT:") && line.contains("Error"));
    if let Some((error, cause)) = grave.filter(|line| is_text && line.ends_with(':')).zip(cause) {
        return format!("{} {}", error.trim(), cause.trim());
    }
    let own = grave.or_else(|| own.take(1).find(|line| !line.trim().is_empty()));
    let message = lines[at][begins..].split('"').next().unwrap_or_default();
    own.filter(|_| is_text).unwrap_or(message).trim().to_owned()
}

/// The log collector's current file, from `current_logfiles`. Prefers the text format.
pub(crate) fn collected(data_dir: &Path) -> Option<PathBuf> {
    let named = os::read_text(data_dir.join("current_logfiles")).ok()?;
    let of = |form: &str| named.lines().find_map(|line| line.strip_prefix(form));
    let file = of("stderr ").or_else(|| of("csvlog ")).or_else(|| of("jsonlog "))?;
    Some(data_dir.join(file.trim()))
}

/// The PANIC message before a crash, or else the postmaster's line about the process that crashed
/// (`HandleChildCrash`). The statement that the process was running is client data and is omitted.
pub(crate) fn died(log: &str) -> Option<&str> {
    const OTHERS: [&str; 5] = ["STATEMENT:", "DETAIL:", "CONTEXT:", "QUERY:", "HINT:"];
    let lines: Vec<&str> = log.lines().collect();
    let own = |line: &&&str| !line.starts_with('\t') && !OTHERS.iter().any(|o| line.contains(o));
    let crashed = lines.iter().rposition(|l| l.contains("terminating any other active server"))?;
    let before = || lines[..crashed].iter().rev().take(100).filter(own);
    before().find_map(panic_message).or_else(|| before().find_map(ended))
}

/// The message of a PANIC line.
fn panic_message<'a>(line: &&'a str) -> Option<&'a str> {
    let (before, message) = line.split_once("PANIC:  ")?;
    let first = !["LOG:", "ERROR:", "FATAL:", "WARNING:"].iter().any(|s| before.contains(s));
    first.then_some(message)
}

/// The message of a line that reports a process exit.
fn ended<'a>(line: &&'a str) -> Option<&'a str> {
    let at = line.find("(PID ")?;
    // The message starts after the severity, or after a quote in CSV and JSON.
    let begins = line[..at].rfind([':', '"']).map_or(0, |i| i + 1);
    let message = line[begins..].split('"').next()?.trim();
    let how = [" was terminated by ", " exited with exit code "];
    how.iter().any(|how| message.contains(how)).then_some(message)
}

/// The invalid configuration line that the server logs before it exits.
pub(crate) fn config_file_error(log: &str) -> Option<String> {
    let lines: Vec<&str> = log.lines().collect();
    let at = lines
        .iter()
        .rposition(|l| l.contains("CONTEXT:  line ") && l.contains(" of configuration file "))?;
    let place = lines[at].split_once("CONTEXT:  ")?.1;
    let message = lines.get(at.checked_sub(1)?)?.split_once("LOG:  ")?.1;
    Some(format!("{message}, {place}"))
}

/// The end of a log that is not in English, where the cause cannot be picked by its severity. The
/// refusals of clients that connected too early repeat, so only distinct messages count.
pub(crate) fn translated(log: &str) -> Option<String> {
    const SHOWN: usize = 6;
    let (severity, _) = log.lines().rev().find_map(|line| line.split_once(":  "))?;
    let english =
        ["LOG", "FATAL", "PANIC", "ERROR", "WARNING", "DETAIL", "HINT", "CONTEXT", "STATEMENT"];
    if english.iter().any(|word| severity.ends_with(word)) {
        return None;
    }
    let mut messages: Vec<&str> = vec![];
    for (_, message) in log.lines().rev().filter_map(|line| line.split_once(":  ")) {
        if messages.len() < SHOWN && !messages.contains(&message) {
            messages.insert(0, message);
        }
    }
    (!messages.is_empty()).then(|| messages.join("; "))
}

/// The fatal error of the process that the server names as exited. Otherwise the last fatal error
/// that is not a refusal of an early client, or the last line. `None` if the log is empty.
pub(crate) fn reason(log: &str) -> Option<&str> {
    let grave = |line: &&str| line.contains("FATAL") || line.contains("PANIC");
    let pid = |line: &str| Some(line.split_once("(PID ")?.1.split_once(')')?.0.to_owned());
    let its = log.lines().rev().find_map(pid).map(|pid| format!("[{pid}]"));
    let of_it = |line: &&str| its.as_ref().is_some_and(|its| line.contains(its));
    let to_clients = |line: &&str| line.contains("the database system is ");
    let message = || log.lines().rev().filter(grave);
    message()
        .find(of_it)
        .or_else(|| message().find(|line| !to_clients(line)))
        .or_else(|| log.lines().last())
}

/// The collector's file, unless the server's own output is newer, as it is after a failed start.
pub fn log_file(config: &PostgresConfig, state_dir: &Path) -> PathBuf {
    let own = server_log::path(config, state_dir);
    let written = |path: &Path| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    server_log::collected(&config.data_dir)
        .filter(|file| written(file) >= written(&own))
        .unwrap_or(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_came_too_early_is_not_why_a_server_did_not_start() {
        let early = "t [30] FATAL:  the database system is starting up\n";
        let other = "t [31] FATAL:  role \"nobody\" does not exist\n";
        let own = "t [28] FATAL:  could not locate required checkpoint record\n";
        let end = "t [27] LOG:  startup process (PID 28) exited with exit code 1\n";
        assert_eq!(reason(&[early, own, early, other, end].concat()), Some(own.trim_end()));
        assert_eq!(reason(&[own, early].concat()), Some(own.trim_end()));
        let port = "t [27] LOG:  could not bind: Address already in use\n";
        assert_eq!(reason(port), Some(port.trim_end()));
        assert_eq!(reason(""), None);
    }

    #[test]
    fn the_cause_of_a_failed_start_is_kept_in_any_language() {
        let log = "t [7] 日志:  正在启动\nt [7] 致命错误:  无法加载pg_hba.conf\nt [7] 日志:  数据库系统已关闭\n";
        assert_eq!(translated(log).unwrap(), "正在启动; 无法加载pg_hba.conf; 数据库系统已关闭");
        assert_eq!(translated("t [7] LOG:  could not bind\nt [7] HINT:  Is it running?\n"), None);
    }

    #[test]
    fn the_process_that_crashed_the_server_is_identified() {
        let killed = "t [1] LOG:  server process (PID 7) was terminated by signal 9: Killed\n\
            t [1] DETAIL:  Failed process was running: SELECT 'a secret'\n\
            t [1] LOG:  terminating any other active server processes\n\
            t [9] FATAL:  the database system is in recovery mode\n\
            t [1] LOG:  shutting down because restart_after_crash is off\n";
        let message = "server process (PID 7) was terminated by signal 9: Killed";
        assert_eq!(died(killed), Some(message));
        let panic = "t [8] PANIC:  could not write to file: No space left on device\n";
        let full = "could not write to file: No space left on device";
        assert_eq!(died(&[panic, killed].concat()), Some(full));
        let client = "t [8] STATEMENT:  UPDATE alerts SET level = 'PANIC:  a secret'\n";
        assert_eq!(died(&[client, killed].concat()), Some(message));
        let csv = "t,,1,,LOG,00000,\"server process (PID 7) was terminated by signal 9: Killed\",\"Failed \
            process was running: SELECT 'a secret'\",,\nt,,1,,LOG,00000,\"terminating any other active \
            server processes\",,\n";
        assert_eq!(died(csv), Some(message));
        // Every shutdown of a primary logs this.
        let stop = "t [1] LOG:  received fast shutdown request\nt [1] LOG:  background worker \
            \"logical replication launcher\" (PID 5) exited with exit code 1\n";
        assert_eq!(died(stop), None);
    }

    #[test]
    fn a_subscription_is_not_given_the_error_of_another() {
        let own = "t [7] ERROR:  duplicate key\nt [7] CONTEXT:  for replication origin \"pg_16\"\n";
        for other in [
            "could not start WAL streaming: ERROR:  replication slot \"quorate_b\" does not exist",
            "apply worker for subscription \"quorate_b\" could not connect to the publisher",
            "logical replication target relation \"t\" does not exist\n\
             t [8] CONTEXT:  for replication origin \"pg_160\"",
        ] {
            let log = format!("{own}t [8] ERROR:  {other}\n");
            assert_eq!(last_error_of(("quorate_a", 16), &log).unwrap(), "duplicate key");
            assert!(
                other
                    .replace("ERROR:  ", "")
                    .starts_with(&last_error_of(("quorate_b", 160), &log).unwrap())
            );
        }
    }

    #[test]
    fn a_line_that_cannot_be_read_is_named() {
        let log = "t [1] LOG:  invalid connection type \"syntax\"\n\
            t [1] CONTEXT:  line 99 of configuration file \"/data/pg_hba.conf\"\n\
            t [1] FATAL:  could not load pg_hba.conf\n";
        let message = "invalid connection type \"syntax\", line 99 of configuration file \"/data/pg_hba.conf\"";
        assert_eq!(config_file_error(log).as_deref(), Some(message));
        assert_eq!(config_file_error("t [1] FATAL:  could not load pg_hba.conf\n"), None);
    }

    #[test]
    fn messages_of_an_earlier_start_are_ignored() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let old = "t [28] FATAL:  lock file \"postmaster.pid\" already exists\n";
        std::fs::write(log.path(), old).unwrap();
        let before = u64::try_from(old.len()).unwrap();
        assert_eq!(reason(&os::end_of(log.path(), before)), None);
        let new = "t [30] FATAL:  could not open file \"\u{e9}\"\n";
        std::fs::write(log.path(), [old, new].concat()).unwrap();
        assert_eq!(reason(&os::end_of(log.path(), before)), Some(new.trim_end()));
        std::fs::write(log.path(), "begun anew\n").unwrap();
        assert_eq!(os::end_of(log.path(), before), "begun anew\n");
    }

    #[test]
    fn the_log_collectors_file_is_found_from_the_servers_message() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(collected(data.path()), None);
        let name = |text: &str| {
            std::fs::write(data.path().join("current_logfiles"), text).unwrap();
            collected(data.path())
        };
        let text = "csvlog log/a.csv\nstderr log/a.log\n";
        assert_eq!(name(text), Some(data.path().join("log/a.log")));
        assert_eq!(name("csvlog /var/log/pg/a.csv\n"), Some("/var/log/pg/a.csv".into()));
    }

    #[test]
    fn the_reason_for_a_wal_receiver_exit_is_reported() {
        let refused =
            "t [7] FATAL:  could not connect to the primary server: no pg_hba.conf entry\n";
        let other = "t [8] FATAL:  terminating connection due to administrator command\n";
        let slot =
            "t [9] FATAL:  could not start WAL streaming: ERROR:  slot \"s\" does not exist\n";
        let message = "could not connect to the primary server: no pg_hba.conf entry";
        assert_eq!(receivers(&[slot, refused, other].concat()), message);
        let message = "could not start WAL streaming: ERROR:  slot \"s\" does not exist";
        assert_eq!(receivers(&[refused, slot].concat()), message);
        assert_eq!(receivers(other), "");
        let local = "could not create file \"pg_wal/xlogtemp.9\": Permission denied";
        assert_eq!(receivers(&format!("t [9] FATAL:  {local}")), local);
    }

    #[test]
    fn other_server_log_formats_give_the_same_result() {
        let csv = r#"t,,,9,,s,1,,t,,0,FATAL,08P01,"no slot ""s""",,,"SELECT 'a secret'",,"#;
        let json =
            r#"{"pid":9,"error_severity":"FATAL","message":"no slot \"s\"","statement":"x"}"#;
        for line in [csv, json] {
            assert_eq!(as_text(line).as_deref(), Some(r#"[9] FATAL:  no slot "s""#));
        }
        assert_eq!(as_text("VALUES ('a secret')\",,"), None);
    }

    #[test]
    fn the_archive_commands_own_error_is_reported() {
        let failed = "t [9] LOG:  archive command failed with exit code 1\nt [9] DETAIL:  The \
            failed archive command was: cp a b\n";
        assert_eq!(archivers(failed), "archive command failed with exit code 1");
        let own = "cp: cannot create regular file '/backup/1': No space left on device\n";
        assert_eq!(archivers(&["t LOG:  x\n", own, failed, "t LOG:  y\n"].concat()), own.trim());
        assert_eq!(archivers("t LOG:  y\n"), "");
        let lost = "sh: 1: wal-g: not found\nt FATAL:  archive command failed with exit code 127\n";
        assert_eq!(archivers(lost), "sh: 1: wal-g: not found");
        let killed = "archive command was terminated by signal 9: Killed";
        assert_eq!(archivers(&format!("{failed}t FATAL:  {killed}\n")), killed);
        let tool = "ERROR: [103]: unable to find a valid repository\n       HINT: does it exist?\n";
        assert_eq!(Some(&*archivers(&[tool, failed].concat())), tool.lines().next());
        let nested = "ERROR: [103]: no repository:\n  repo1: [FileOpenError] no info file:\n  \
            FileOpenError: [13] Permission denied\n  HINT: is it there?\n";
        assert_eq!(
            archivers(&[nested, failed].concat()),
            "ERROR: [103]: no repository: FileOpenError: [13] Permission denied"
        );
        for statement in ["t STATEMENT:  INSERT INTO salaries VALUES (1)\n", "\tVALUES (1)\n"] {
            let message = archivers(&[statement, failed].concat());
            assert_eq!(message, "archive command failed with exit code 1");
        }
        let csv = "t,\"a\",LOG,00000,\"statement: INSERT INTO salaries VALUES (1)\",,\n\
            t,,LOG,00000,\"archive command failed with exit code 1\",\"The failed one was: cp\",\n";
        assert_eq!(archivers(csv), "archive command failed with exit code 1");
    }
}
