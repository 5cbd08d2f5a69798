//! Files in the data directory. The agent writes its settings, `standby.signal` and timeline
//! placeholders, and reads the control file, timeline history files and WAL segments.

use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice as _};
use quorate_config::agent::{PostgresConfig, is_tls_file};
use quorate_model::conf::unquote;
use quorate_os as os;

use crate::directory::write;
use crate::programs::{ProgramError, Programs};
use crate::settings::Moving;

/// The file that ALTER SYSTEM writes. It is read last, so it overrides every other file.
pub const AUTO: &str = "postgresql.auto.conf";

/// PostgreSQL's own limit for files that include files.
pub const NESTING_MAX: usize = 10;

/// A file in which the first release kept its settings. `postgresql.conf` may still include it, so it is
/// emptied and not removed.
const INCLUDED: &str = "quorate.conf";
/// How that release began the file. Any other file of that name is the owner's.
const INCLUDED_START: &str = "# written by quorate; changes are overwritten.";

/// Durably writes the role-dependent settings to `postgresql.auto.conf`, keeping its other lines.
///
/// # Errors
/// If the file cannot be read or written.
pub fn write_moving(data_dir: &Path, moving: &Moving) -> std::io::Result<()> {
    rewrite_auto(data_dir, |text| moving.written_into(text))
}

/// Whether `postgresql.auto.conf` already contains exactly these role-dependent settings.
pub fn has_moving(data_dir: &Path, moving: &Moving) -> bool {
    read_or_empty(&data_dir.join(AUTO)).is_ok_and(|text| moving.written_into(&text) == text)
}

/// Whether `postgresql.auto.conf` has the line that turns off zero-filling of new WAL segments.
pub fn is_unfilled(data_dir: &Path) -> bool {
    read_or_empty(&data_dir.join(AUTO))
        .is_ok_and(|text| text.contains_str(crate::settings::UNFILLED))
}

/// Writes settings as ALTER SYSTEM SET would, or as RESET would for `None`. The file is edited
/// directly because that command may be disabled (`allow_alter_system`).
///
/// # Errors
/// If the file cannot be read or written.
pub fn write_own(data_dir: &Path, own: &[(&str, Option<&str>)]) -> std::io::Result<()> {
    rewrite_auto(data_dir, |text| crate::settings::with(text, own))
}

/// Like [`write_own`], but ahead of the role-dependent settings, which stay last.
pub fn write_first(data_dir: &Path, own: &[(&str, Option<&str>)]) -> std::io::Result<()> {
    rewrite_auto(data_dir, |text| {
        let others = crate::settings::without(text, |name| own.iter().any(|(own, _)| *own == name));
        bstr::concat([crate::settings::with("", own), others]).into()
    })
}

fn rewrite_auto(data_dir: &Path, change: impl Fn(&[u8]) -> BString) -> std::io::Result<()> {
    // The cluster's settings are written from another thread than the role's.
    static WRITING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _writing = WRITING.lock();
    let auto = data_dir.join(AUTO);
    let text = read_or_empty(&auto)?;
    let next = change(&text);
    if next == text { Ok(()) } else { write(&auto, next) }
}

/// Sets the `recovery_end_command` that restores unlogged tables, or removes it for `None`. The owner's own
/// line stays, before it. Returns whether the file has changed.
pub fn write_restore_command(data_dir: &Path, command: Option<&str>) -> std::io::Result<bool> {
    const NAME: &str = "recovery_end_command";
    let is_own = |line: &[u8]| {
        entries(&line.to_str_lossy())
            .any(|(name, value)| name == NAME && is_restore_command(&value))
    };
    let before = auto_value(data_dir, NAME);
    rewrite_auto(data_dir, |text| {
        let others = bstr::concat(text.lines_with_terminator().filter(|line| !is_own(line)));
        match command {
            Some(_) => {
                let others = crate::settings::without(others, |_| false);
                bstr::concat([others, crate::settings::with("", &[(NAME, command)])]).into()
            }
            None => others.into(),
        }
    })?;
    Ok(auto_value(data_dir, NAME) != before)
}

/// Removes the lines written by this agent, or an older one, that would mask the user's own values.
/// Call it before reading those values. A detached standby stays detached.
///
/// # Errors
/// If a file cannot be read or written.
pub fn uncover_user_values(data_dir: &Path) -> std::io::Result<()> {
    let included = data_dir.join(INCLUDED);
    if read_or_empty(&included)?.starts_with_str(INCLUDED_START) {
        write(&included, "")?;
    }
    write_restore_command(data_dir, None)?;
    write_own(data_dir, &[("restore_command", None)])
}

/// Removes the agent's settings from `postmaster.opts`, which `pg_ctl restart` reuses.
///
/// # Errors
/// If the file cannot be read or written.
pub fn forget_options(data_dir: &Path) -> std::io::Result<()> {
    let path = data_dir.join("postmaster.opts");
    let text = read_or_empty(&path)?;
    match without_agent_options(&text) {
        Some(plain) if plain != text => write(&path, plain),
        _ => Ok(()),
    }
}

/// Removes the agent's settings from a `postmaster.opts` line: the program, then each argument in
/// quotes. `None` if the line has another format.
fn without_agent_options(line: impl AsRef<[u8]>) -> Option<BString> {
    let (program, arguments) = line.as_ref().trim_ascii_end().split_once_str(" \"")?;
    let mut arguments = arguments.strip_suffix(b"\"")?.split_str("\" \"").peekable();
    let server = |setting: &[u8]| {
        let name = setting.split_str("=").next().unwrap_or_default().as_bstr();
        // Keep the location of the data directory.
        name != "data_directory"
            && crate::settings::TABLE
                .iter()
                .any(|s| s.kind == crate::settings::Kind::Fixed && s.name == name)
            || name == "recovery_end_command"
    };
    let mut plain = BString::from(program);
    while let Some(argument) = arguments.next() {
        if argument == b"-c" && arguments.next_if(|setting| server(setting)).is_some() {
            continue;
        }
        plain.extend([b" \"", argument, b"\""].concat());
    }
    plain.push(b'\n');
    Some(plain)
}

/// The value of a setting in `postgresql.auto.conf`; `None` if it is not set there.
pub fn auto_value(data_dir: &Path, name: &str) -> Option<String> {
    let text = os::read_text(data_dir.join(AUTO)).ok()?;
    entries(&text).filter(|(found, _)| found.eq_ignore_ascii_case(name)).last().map(|(_, v)| v)
}

/// Each setting of a configuration file and of those that it includes, in order and in lower case. The agent's
/// file for TLS is left out.
pub fn configured(file: &Path) -> Vec<(String, String)> {
    fn read(file: &Path, depth: usize) -> Vec<(String, String)> {
        let text = os::read_text(file).ok().filter(|_| depth <= NESTING_MAX).unwrap_or_default();
        let expanded = entries(&text).flat_map(|(name, value)| {
            let name = name.to_lowercase();
            match included(file, &name, &value) {
                Some(files) => files.iter().flat_map(|file| read(file, depth + 1)).collect(),
                None if is_tls_file(&file.with_file_name(".").join(&value)) => vec![],
                None => vec![(name, value)],
            }
        });
        expanded.collect()
    }
    read(file, 0)
}

/// The files that a line of `file` includes; `None` if `directive` is not one that includes files.
pub fn included(file: &Path, directive: &str, name: &str) -> Option<Vec<PathBuf>> {
    let place = file.with_file_name(".").join(name);
    let mut files = match directive {
        "include" | "include_if_exists" => vec![place],
        "include_dir" => {
            let inside = place.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
            inside.filter(|path| path.extension().is_some_and(|end| end == "conf")).collect()
        }
        _ => return None,
    };
    files.retain(|file| !is_tls_file(file));
    files.sort();
    Some(files)
}

/// The last value of `name` among those settings.
pub fn configured_value(file: &Path, name: &str) -> Option<String> {
    configured(file).into_iter().rfind(|(found, _)| found == name).map(|(_, value)| value)
}

/// The value that the server's files give a setting; `None` for its default.
pub fn value_at_start(
    postgres: &quorate_config::agent::PostgresConfig,
    name: &str,
) -> Option<String> {
    auto_value(&postgres.data_dir, name).or_else(|| configured_value(&postgres.main_file(), name))
}

/// Whether the files turn on a setting that is off by default.
pub fn is_on_at_start(postgres: &quorate_config::agent::PostgresConfig, name: &str) -> bool {
    let is_off = |value: String| {
        ["off", "false", "no", "0"].iter().any(|off| off.starts_with(&value.to_lowercase()))
    };
    !value_at_start(postgres, name).is_none_or(is_off)
}

/// The lines of a configuration file: name and value, with or without `=` between them.
pub fn entries(text: &str) -> impl Iterator<Item = (String, String)> {
    let plain = |value: &str| match value.strip_prefix('\'') {
        Some(quoted) => String::from_utf8_lossy(&unquote(quoted).0).into_owned(),
        None => value.split('#').next().unwrap_or_default().trim().to_owned(),
    };
    text.lines().filter_map(move |line| {
        let line = line.trim();
        let ends = |c: char| c == '=' || c == '\'' || c.is_whitespace();
        let (name, value) = line.split_at(line.find(ends)?);
        let value = value.trim_start();
        let value = value.strip_prefix('=').unwrap_or(value).trim_start();
        (!name.starts_with('#')).then(|| (name.to_owned(), plain(value)))
    })
}

/// Reads a file. A missing file counts as empty; an unreadable file is an error.
fn read_or_empty(path: &Path) -> std::io::Result<BString> {
    match std::fs::read(path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(BString::default()),
        other => other.map(BString::from),
    }
}

/// Runs in the data directory. PostgreSQL only warns of a status below 126, and would open with a table
/// that lacks its index.
pub const RESTORE: &str = "if [ -e pgsql_tmp.quorate/armed ]; then while read -r d; do \
    (cd \"$d/pgsql_tmp.quorate\" && mv -f -- * .. && sync ..) || exit 127; \
    done <pgsql_tmp.quorate/armed; fi";

/// Whether a `recovery_end_command` is one of those.
pub fn is_restore_command(command: &str) -> bool {
    command.starts_with(RESTORE)
}

pub fn fixed_arguments(
    programs: &Programs,
    config: &PostgresConfig,
    user: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let file = config
        .current_config_file()
        .into_iter()
        .map(|file| format!("config_file={}", file.display()));
    let mut arguments: Vec<String> = file.flat_map(|file| ["-c".to_owned(), file]).collect();
    arguments.extend(crate::settings::arguments(programs.major, config, user));
    arguments
}

/// The value of a setting in the user's configuration files, in its base unit, as a server started
/// by this agent would read it. Uses `postgres -C`, which does not start a server.
///
/// # Errors
/// If `postgres` rejects the configuration.
pub async fn users_value(
    programs: &Programs,
    config: &PostgresConfig,
    name: &str,
) -> Result<String, ProgramError> {
    let arguments = fixed_arguments(programs, config, |_| None);
    let asked = programs.run("postgres", |c| {
        // `-C` must come first, or `postgres` refuses to run as root.
        c.args(["-C", name, "-D"]).arg(&config.data_dir).args(arguments);
    });
    Ok(asked.await?.trim_end_matches('\n').to_owned())
}

pub fn hba_file(postgres: &PostgresConfig) -> PathBuf {
    postgres.data_dir.join(value_at_start(postgres, "hba_file").unwrap_or("pg_hba.conf".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A byte that is not UTF-8 must not prevent settings, such as the synchronous set, from being
    /// written.
    #[test]
    fn user_configuration_is_written_back_byte_for_byte() {
        let directory = tempfile::tempdir().unwrap();
        let auto = directory.path().join(AUTO);
        let theirs = b"log_directory = '/var/log/b\xfcro'\n# caf\xc3\xa9 \xe9\n";
        std::fs::write(&auto, theirs).unwrap();
        write_own(directory.path(), &[("work_mem", Some("7MB"))]).unwrap();
        assert_eq!(auto_value(directory.path(), "work_mem").as_deref(), Some("7MB"));
        write_own(directory.path(), &[("work_mem", None)]).unwrap();
        assert_eq!(std::fs::read(&auto).unwrap(), theirs);
    }

    #[test]
    fn managed_settings_win_and_user_settings_stay_readable() {
        let directory = tempfile::tempdir().unwrap();
        let auto = directory.path().join(AUTO);
        std::fs::write(&auto, "work_mem = '5MB'\nrestore_command = 'cp ''a'' %p'\n").unwrap();
        assert_eq!(auto_value(directory.path(), "restore_command").unwrap(), "cp 'a' %p");
        let moving = Moving { conninfo: "host=a".into(), ..Moving::default() };
        write_moving(directory.path(), &moving).unwrap();
        assert_eq!(auto_value(directory.path(), "primary_conninfo").unwrap(), "host=a");
        assert_eq!(auto_value(directory.path(), "restore_command").unwrap(), "");
        uncover_user_values(directory.path()).unwrap();
        assert_eq!(auto_value(directory.path(), "restore_command"), None);
        assert_eq!(auto_value(directory.path(), "primary_conninfo").unwrap(), "host=a");
        assert_eq!(auto_value(directory.path(), "work_mem").unwrap(), "5MB");
    }

    #[test]
    fn only_the_first_releases_included_file_is_emptied() {
        let directory = tempfile::tempdir().unwrap();
        let included = directory.path().join(INCLUDED);
        for (start, is_kept) in [(INCLUDED_START, false), ("# tuning", true)] {
            let text = format!("{start}\nwork_mem = '8MB'\n");
            std::fs::write(&included, &text).unwrap();
            uncover_user_values(directory.path()).unwrap();
            assert_eq!(std::fs::read_to_string(&included).unwrap() == text, is_kept);
        }
    }

    #[test]
    fn a_setting_is_read_as_postgresql_reads_it() {
        let directory = tempfile::tempdir().unwrap();
        for line in [
            "restore_command = 'cp /a#b/%f %p'  # nightly = 'yes'",
            "restore_command 'cp /a#b/%f %p'",
            "  Restore_Command'cp /a#b/%f %p'\r",
            "restore_command = 'old'\nrestore_command='cp\\040/a#b/%f %p'\n#restore_command = 'x'",
        ] {
            std::fs::write(directory.path().join(AUTO), line).unwrap();
            let read = auto_value(directory.path(), "restore_command");
            assert_eq!(read.as_deref(), Some("cp /a#b/%f %p"), "{line}");
        }
    }

    #[test]
    fn a_plain_restart_is_given_none_of_our_settings() {
        let line = "/usr/lib/postgresql/15/bin/postgres \"-D\" \"/a b/data\" \"-c\" \
                    \"config_file=/etc/x.conf\" \"-c\" \"fsync=on\" \"-c\" \"recovery_target=\" \"-c\" \
                    \"port=5433\" \"-i\"\n";
        let plain = "/usr/lib/postgresql/15/bin/postgres \"-D\" \"/a b/data\" \"-c\" \
                     \"config_file=/etc/x.conf\" \"-i\"\n";
        assert_eq!(without_agent_options(line).unwrap(), plain);
        assert_eq!(without_agent_options(plain).unwrap(), plain);
        assert_eq!(without_agent_options("postgres\n"), None);
    }
}
