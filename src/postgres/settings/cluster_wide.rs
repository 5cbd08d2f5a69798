//! Validates and writes the settings of `quorate settings`. They go to `postgresql.auto.conf`.

use std::collections::BTreeMap;

use quorate_config::agent::PostgresConfig;
use quorate_model::drift::Setting;
use quorate_model::maintenance::{Changes, check_changes};
use quorate_pgclient::session::Session;
use quorate_pgdata::programs::Programs;
use quorate_pgdata::settings::{Kind, READ_ONLY, known};
use quorate_pgdata::{conf as files, control, directory};

use super::needed::Needed;
use super::startup_check;

/// Settings that decide who can connect, or whether a standby can serve its agent; `*` marks a prefix.
const ACCESS: &str = "listen_addresses config_file hba_file ident_file unix_socket_* ssl* krb_* gss_* oauth_* \
    db_user_namespace pre_auth_delay post_auth_delay recovery_min_apply_delay role session_authorization";
/// The least values, in base units, with which agents and standbys stay connected.
const LEAST: [(&str, u64); 6] = [
    ("superuser_reserved_connections", 3),
    ("authentication_timeout", 5),
    ("wal_sender_timeout", 3_000),
    ("tcp_user_timeout", 3_000),
    ("idle_session_timeout", 1_000),
    ("transaction_timeout", 1_000),
];
/// Parts of the names of settings that run a command, load a library or choose a file to write.
const POWERFUL: [&str; 7] =
    ["_command", "librar", "jit_provider", "_directory", "log_filename", "pid_file", "extension_"];

/// A setting as the running server knows it.
#[derive(Debug, Default)]
struct Known {
    /// Empty for a setting of an extension that is not loaded.
    context: String,
    is_text: bool,
    running: String,
    /// What a reset leaves.
    fallback: String,
}

fn check_name(name: &str, setting: &Known, major: u32, allowed: &[String]) -> Result<(), String> {
    let fits = |listed: &str| {
        listed.strip_suffix('*').map_or(listed == name, |start| name.starts_with(start))
    };
    let is_text = setting.is_text || setting.context.is_empty();
    if let Some(own) = known(major).find(|own| own.name == name && !own.asks_user()) {
        let verb = if own.kind == Kind::Moving || name == READ_ONLY { "manages" } else { "fixes" };
        Err(format!("quorate {verb} {name}: {}", own.why))
    } else if ACCESS.split_whitespace().any(fits) {
        Err(format!(
            "{name} could lock out the agents or replication. Hint: change it in each node's \
             files, a standby first"
        ))
    } else if setting.context.is_empty() && !name.contains('.') {
        Err(format!("PostgreSQL {major} has no setting {name}"))
    } else if is_text
        && (name.contains('.') || POWERFUL.iter().any(|part| name.contains(part)))
        && !allowed.iter().any(|own| own == name)
    {
        Err(format!(
            "{name} may run a command, load a library or write a file. Hint: add it to \
             allow_settings in this node's agent.yaml"
        ))
    } else {
        Ok(())
    }
}

/// Whether the value, which is in the setting's base unit, needs a restart.
fn check_value(
    (name, value): (&str, &str),
    is_reset: bool,
    setting: &Known,
    (major, config): (u32, &PostgresConfig),
) -> Result<bool, String> {
    if (name, value) == ("default_transaction_isolation", "serializable") {
        return Err(format!(
            "{name} = {value} would fail every query on the standbys. Hint: set it for a role"
        ));
    }
    let is_off = value == "0" && name.ends_with("_timeout");
    if let Some((_, least)) = LEAST.iter().find(|(own, least)| {
        *own == name && !is_off && value.parse::<u64>().is_ok_and(|value| value < *least)
    }) {
        return Err(format!("{name} below {least} could lock out the agents or replication"));
    }
    let Some(fixed) = known(major).find(|own| own.name == name) else {
        return Ok(setting.context == "postmaster" && value != setting.running);
    };
    let next = fixed.value(config, value).unwrap_or_default();
    if !is_reset && !fixed.is_right(config, value) {
        return Err(format!("{name} must be {}: {}", fixed.wanted(config), fixed.why));
    }
    // It is on the command line, and the agent adds its own slots.
    Ok(next != setting.running || name == "max_replication_slots")
}

async fn connect(config: &PostgresConfig) -> Result<Session, String> {
    Session::connect(config).await.map_err(|error| format!("cannot connect to PostgreSQL: {error}"))
}

/// What changes need on one server.
#[derive(Debug, Default)]
pub struct Needs {
    pub restart: bool,
    /// The settings that would be below what the WAL records, so that a restart alone does not apply them.
    pub lowering: Vec<String>,
}

/// Checks changes to the cluster's `stored` settings against this server. Nothing is changed.
pub async fn validate(
    config: &PostgresConfig,
    changes: &Changes,
    (allowed, needed): (&[String], &[Needed]),
    stored: &Changes,
) -> Result<Needs, String> {
    for (name, old) in written(config, changes) {
        if old.is_some_and(|old| old.contains(char::REPLACEMENT_CHARACTER)) {
            return Err(format!(
                "the value of {name} in postgresql.auto.conf is not UTF-8, so a rollback could not restore it. Hint: ALTER SYSTEM RESET {name}"
            ));
        }
    }
    const KNOWN: &str = "SELECT context, vartype = 'string', setting, coalesce((SELECT f.setting FROM pg_file_settings f \
        WHERE lower(f.name) = $1 AND sourcefile NOT LIKE '%/postgresql.auto.conf' ORDER BY seqno DESC LIMIT 1), \
        boot_val, '') FROM pg_settings WHERE lower(name) = $1";
    check_changes(changes)?;
    let session = connect(config).await?;
    let programs = Programs::of(config).map_err(|error| error.to_string())?;
    let control = control::Control::read(&programs, &config.data_dir)
        .await
        .map_err(|error| error.to_string())?;
    let mut needs = Needs::default();
    let mut enforced = vec![];
    let is_stored = |name| stored.contains_key(name);
    for (name, value) in changes {
        let rows = session.query(KNOWN, &[name]).await.map_err(|error| error.to_string())?;
        let setting = rows.first().map(|row| Known {
            context: row.get(0),
            is_text: row.get(1),
            running: row.get(2),
            fallback: row.get(3),
        });
        // It may have been set on a later version.
        if setting.is_none() && value.is_none() && !name.contains('.') && is_stored(name) {
            continue;
        }
        let setting = setting.unwrap_or_default();
        check_name(name, &setting, programs.major, allowed)?;
        // The server's own parser checks the value and the files, without starting.
        let parsed = programs.run("postgres", |command| {
            command.args(["-C", name, "-D"]).arg(&config.data_dir);
            command.args(
                config
                    .current_config_file()
                    .map(|file| format!("--config_file={}", file.display())),
            );
            command
                .args(["-c", &format!("{name}={}", value.as_ref().unwrap_or(&setting.fallback))]);
        });
        let parsed = parsed.await.map_err(|error| {
            error.to_string().rsplit("FATAL:").next().unwrap_or_default().trim().to_owned()
        })?;
        let parsed = parsed.trim_end_matches('\n');
        if let Some(needed) = needed.iter().find(|needed| needed.name == name) {
            // archive_command is shown as disabled until archiving is on.
            let typed = value.as_ref().unwrap_or(&setting.fallback);
            needed.check(if setting.is_text { typed } else { parsed }, value.is_none())?;
        }
        needs.restart |=
            check_value((name, parsed), value.is_none(), &setting, (programs.major, config))?;
        if name == "max_prepared_transactions" {
            check_prepared(&session, parsed).await?;
        }
        let fixed = known(programs.major).find(|own| own.name == name);
        if let Some(next) = fixed.and_then(|own| own.value(config, parsed)) {
            if next.parse().is_ok_and(|next: u64| Some(next) < control.demands(name)) {
                needs.lowering.push(name.clone());
            }
            enforced.push(format!("{name}={next}"));
        }
    }
    crate::monitor::libraries::check_installed(&session, changes).await?;
    startup_check::check((&programs, config), &session, (changes, &enforced)).await?;
    Ok(needs)
}

/// Whether this version has the setting, and takes the value if there is one. Only a refusal by its parser
/// counts against it.
pub(crate) async fn accepts(programs: &Programs, name: &str, value: Option<&str>) -> bool {
    // An extension's setting is checked when its library is loaded.
    if name.contains('.') {
        return true;
    }
    let asked = programs.run("postgres", |command| {
        command.args(["-C", name, "--config_file=/dev/null", "--data_directory=/nonexistent"]);
        command.args(value.iter().flat_map(|value| ["-c".into(), format!("{name}={value}")]));
    });
    let refusals = ["unrecognized configuration", "invalid value", "outside the valid range"];
    !asked.await.is_err_and(|why| refusals.iter().any(|words| why.to_string().contains(words)))
}

/// The values that the local data's version accepts. After going back from an upgrade, the cluster's
/// settings may have others.
pub async fn accepted(config: &PostgresConfig, mut values: Changes) -> Changes {
    let written = written(config, &values);
    let missing = values.clone().into_iter().filter(|(name, value)| written[name] != *value);
    for (name, value) in Vec::from_iter(missing).into_iter().filter(|(_, value)| value.is_some()) {
        if let Ok(programs) = Programs::of(config)
            && !accepts(&programs, &name, value.as_deref()).await
        {
            values.remove(&name);
        }
    }
    values
}

/// A server does not start with more prepared transactions than its limit. Only a primary lists them.
async fn check_prepared(session: &Session, limit: &str) -> Result<(), String> {
    let row = session.query_one("SELECT count(*) FROM pg_prepared_xacts", &[]).await;
    let count: i64 = row.map_err(|error| error.to_string())?.get(0);
    match limit.parse().is_ok_and(|limit: i64| limit < count) {
        true => Err(format!(
            "max_prepared_transactions would be {limit}, but pg_prepared_xacts has {count}. Hint: commit or roll them back first"
        )),
        false => Ok(()),
    }
}

/// What the file has for these settings.
pub fn written(config: &PostgresConfig, names: &Changes) -> Changes {
    names.keys().map(|name| (name.clone(), files::auto_value(&config.data_dir, name))).collect()
}

/// Writes the values, and has a running server reload. That needs no connection, which they may prevent.
pub fn write(config: &PostgresConfig, values: &Changes) -> Result<(), String> {
    if written(config, values) == *values || !directory::has_data(&config.data_dir) {
        return Ok(());
    }
    let pairs =
        Vec::from_iter(values.iter().map(|(name, value)| (name.as_str(), value.as_deref())));
    files::write_first(&config.data_dir, &pairs)
        .map_err(|error| format!("cannot write postgresql.auto.conf: {error}"))?;
    quorate_os::postmaster(&config.data_dir)
        .inspect(|server| quorate_os::signal(*server, rustix::process::Signal::HUP));
    Ok(())
}

/// Checks with a new connection that the server has taken the values, or waits for a restart to.
pub async fn verify(config: &PostgresConfig, changes: &Changes) -> Result<(), String> {
    const REFUSED: &str = "SELECT concat(f.name, ' in ', f.sourcefile, ': ', error) FROM pg_file_settings f \
        LEFT JOIN pg_settings s ON lower(s.name) = lower(f.name) WHERE error IS NOT NULL AND (s.name IS NULL \
        OR lower(f.name) = ANY($1) AND s.context <> 'postmaster')";
    let names = Vec::from_iter(changes.keys());
    let rows = connect(config)
        .await?
        .query(REFUSED, &[&names])
        .await
        .map_err(|error| error.to_string())?;
    rows.first().map_or(Ok(()), |row| Err(row.get(0)))
}

/// The running values, each with whether a restart is pending for it. A node's own value is hidden
/// if it may hold a secret.
pub async fn running(
    config: &PostgresConfig,
    cluster: &Changes,
    more: &[String],
) -> Result<BTreeMap<String, (String, bool)>, String> {
    // The agent's own session overrides a few settings.
    const RUNNING: &str = "SELECT lower(name), CASE source WHEN 'client' THEN coalesce((SELECT f.setting \
        FROM pg_file_settings f WHERE lower(f.name) = lower(s.name) ORDER BY seqno DESC LIMIT 1), boot_val) \
        ELSE current_setting(name) END, pending_restart AND (source <> 'default' OR lower(name) IN \
        (SELECT lower(name) FROM pg_file_settings)), vartype = 'string' \
        FROM pg_settings s WHERE lower(name) = ANY($1)";
    let names = Vec::from_iter(cluster.keys().chain(more));
    let rows = connect(config)
        .await?
        .query(RUNNING, &[&names])
        .await
        .map_err(|error| error.to_string())?;
    Ok(rows
        .iter()
        .map(|row| {
            let (name, value): (String, String) = (row.get(0), row.get(1));
            let is_public = value.is_empty()
                || cluster.get(&name).is_some_and(|set| set.as_ref() == Some(&value));
            let is_hidden = !is_public
                && matches!(
                    quorate_pgclient::running_settings::shown(&name, &value, row.get(3)),
                    Setting::Hidden(_)
                );
            (name, (if is_hidden { "(hidden)".into() } else { value }, row.get(2)))
        })
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_refused_or_needs_a_reload_or_a_restart() {
        let config = PostgresConfig::sample();
        for (change, context, running, expected) in [
            ("work_mem=8192", "user", "4096", Ok(false)),
            ("shared_buffers=900", "postmaster", "100", Ok(true)),
            ("shared_buffers=100", "postmaster", "100", Ok(false)),
            ("wal_keep_size=2048", "sighup", "1024", Ok(true)),
            ("wal_sender_timeout=0", "user", "60000", Ok(false)),
            ("archive_command=x", "sighup", "", Ok(false)),
            ("max_connections=99", "postmaster", "100", Ok(true)),
            ("synchronous_commit=off", "user", "on", Err("must be on or remote_apply")),
            ("fsync=off", "sighup", "on", Err("quorate fixes")),
            ("primary_conninfo=x", "sighup", "", Err("quorate manages")),
            ("ssl_cert_file=x", "sighup", "", Err("lock out")),
            ("unix_socket_directories=/s", "postmaster", "", Err("lock out")),
            ("superuser_reserved_connections=0", "postmaster", "3", Err("lock out")),
            ("session_preload_libraries=x", "superuser", "", Err("allow_settings")),
            ("some_extension.hook=1", "", "", Err("allow_settings")),
            ("default_transaction_isolation=serializable", "user", "", Err("standbys")),
            ("include=x", "", "", Err("has no setting")),
        ] {
            let (name, value) = change.split_once('=').unwrap();
            let setting = Known {
                context: context.into(),
                is_text: value == "x",
                running: running.into(),
                ..Known::default()
            };
            let found = check_name(name, &setting, 15, &["archive_command".into()])
                .and_then(|()| check_value((name, value), false, &setting, (15, &config)));
            match expected {
                Ok(restarts) => assert_eq!(found, Ok(restarts), "{change}"),
                Err(part) => assert!(
                    found.as_ref().is_err_and(|why| why.contains(part)),
                    "{change}: {found:?}"
                ),
            }
        }
    }
}
