//! What adoption would change for a server. An agent starts it from the configuration files alone,
//! and always as a standby.

use std::path::Path;

use quorate_config::agent::PostgresConfig;
use quorate_config::{AgentConfig, real};
use quorate_model::avoidable_loss::{AvoidableLoss, LossKind, UnloggedPolicy};
use quorate_model::conf::standbys_waited_for;
use quorate_os as os;
use quorate_os::processes;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use quorate_pgdata::conf::users_value;
use quorate_pgdata::environment::ServerEnvironment;
use quorate_pgdata::programs::Programs;
use quorate_postgres::unlogged::Survey;

const SYNC_SETTING: &str = "SHOW synchronous_standby_names";

/// Variables set by a login, a service manager, `pg_ctl` or the server itself; `*` marks a prefix.
/// No command relies on their values.
const ROUTINE_VARIABLES: &str = "_ HOME USER LOGNAME SHELL PWD OLDPWD SHLVL TERM MAIL HOSTNAME LANG* LC_* \
    LS_COLORS SUDO_* SSH_CLIENT SSH_CONNECTION SSH_TTY XDG_* DBUS_* TMUX* HIST* SYSTEMD_* \
    INVOCATION_ID JOURNAL_STREAM NOTIFY_SOCKET MEMORY_PRESSURE_* PG_GRANDPARENT_PID \
    PG_OOM_ADJUST_* PGLOCALEDIR PGSYSCONFDIR";

/// Reports a delayed standby. Commits cannot wait for one: after a restart it streams only once it
/// has replayed the WAL that it already has.
pub(super) async fn lags_on_purpose(postgres: &PostgresConfig) -> Option<String> {
    let client = Session::connect(postgres).await.ok()?;
    let asked = "SELECT current_setting('recovery_min_apply_delay') WHERE pg_is_in_recovery()";
    let rows = client.query(asked, &[]).await.ok()?;
    let delay = rows.first().map(|row| row.get::<_, String>(0)).filter(|delay| delay != "0")?;
    Some(format!(
        "this standby delays replay by {delay} (recovery_min_apply_delay): after every start it \
         would acknowledge no commits for that long, and it would never count as healthy. Run \
         ALTER SYSTEM SET recovery_min_apply_delay = 0, or leave it out of cluster.yaml as an \
         unmanaged standby"
    ))
}

/// Reports settings from the server's command line that differ from its configuration files.
/// Unusable programs or files are left to `doctor`.
pub(super) async fn given_at_its_start(
    postgres: &PostgresConfig,
) -> Result<Vec<String>, QueryError> {
    let Ok(programs) = Programs::of(postgres) else { return Ok(vec![]) };
    // `pg_settings` does not show whether the file locations came from the command line.
    let asked = "SELECT name, setting, current_setting(name), source <> 'command line' \
        FROM pg_settings WHERE source = 'command line' AND name <> 'external_pid_file' \
        OR name IN ('config_file', 'hba_file', 'ident_file') ORDER BY 1";
    let mut lost = vec![];
    for row in Session::connect(postgres).await?.query(asked, &[]).await? {
        let (name, value, shown): (String, String, String) = (row.get(0), row.get(1), row.get(2));
        let Ok(files) = users_value(&programs, postgres, &name).await else { continue };
        let held =
            quorate_pgdata::settings::known(programs.major).find(|setting| setting.name == name);
        let held = held.filter(|s| {
            s.kind != quorate_pgdata::settings::Kind::Guarded && name != "restore_command"
        });
        let same = match held {
            Some(setting) => setting.value(postgres, &value) == setting.value(postgres, &files),
            None if row.get(3) => real(Path::new(&value)) == real(Path::new(&files)),
            None => value == files,
        };
        if !same {
            let place =
                if name == "config_file" { "agent.yaml (postgres:)" } else { "postgresql.conf" };
            // It may hold a password.
            let shown = without_secrets(&shown);
            lost.push(format!(
                "{name} = {shown} was set on the server's command line, but the agent starts the \
                 server from its configuration files: add the setting to {place}"
            ));
        }
    }
    Ok(lost)
}

/// Reports variables in the server's environment that the process `agent` would not pass on. Values
/// are not shown, because they are usually archive credentials.
pub(super) fn environment(postgres: &PostgresConfig, agent: u32) -> Option<String> {
    let its = processes::environment_of(os::postmaster(&postgres.data_dir)?);
    let both = its.and_then(|its| Ok((its, processes::environment_of(agent)?)));
    let (its, mut given) = match both {
        Ok(both) => both,
        Err(error) => {
            return Some(format!(
                "cannot compare the environments of the server and the \
            agent: {error}"
            ));
        }
    };
    let added = ServerEnvironment::of(postgres).variables().into_iter();
    given.extend(added.map(|(name, value)| format!("{name}={}", value.display())));
    let lacking = lacking(&its, &given);
    (!lacking.is_empty()).then(|| {
        format!(
            "the server's environment has {}, missing or different in the agent's. If \
             archive_command or a library needs any of these, put them in a file that only root \
             can read, reference it in the agent's unit (systemctl edit quorate-agent, \
             EnvironmentFile=) and restart the agent",
            lacking.join(", ")
        )
    })
}

/// The names of the entries in `had` but not in `given`. `PATH` is compared directory by directory.
fn lacking(had: &[String], given: &[String]) -> Vec<String> {
    let is_usual = |name: &str| {
        let fits =
            |usual: &str| usual.strip_suffix('*').map_or(usual == name, |u| name.starts_with(u));
        name == "PGDATA" || ROUTINE_VARIABLES.split_whitespace().any(fits)
    };
    let path = given.iter().rev().find_map(|entry| entry.strip_prefix("PATH=")).unwrap_or_default();
    let mut names = vec![];
    for entry in had.iter().filter(|entry| !given.contains(entry)) {
        match entry.split_once('=') {
            Some(("PATH", directories)) => {
                let lost = directories.split(':').filter(|f| !path.split(':').any(|has| has == *f));
                names.extend(lost.map(|directory| format!("{directory} on PATH")));
            }
            Some((name, _)) if !is_usual(name) => names.push(name.to_owned()),
            _ => {}
        }
    }
    names
}

/// What the adoption of a primary would lose without anyone having accepted it, each with its fix. Adds to
/// `beware` what only a later role change would lose.
pub(crate) async fn losses(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    accepted: &[LossKind],
    beware: &mut Vec<String>,
) -> Vec<String> {
    let mut found = vec![];
    let is_disposable = config.policy.unlogged_tables == UnloggedPolicy::Disposable;
    if !is_disposable && !accepted.contains(&LossKind::UnloggedTables) {
        match Survey::default().run(postgres, true).await {
            Ok(tables) => match AvoidableLoss::at_restart(&tables) {
                Some(loss) => found.push(loss.refusal()),
                None if tables.count > 0 => beware.push(format!(
                    "the adoption and a switchover keep these unlogged tables, but a failover empties them: \
                     {tables}"
                )),
                None => {}
            },
            Err(error) => found.push(format!("cannot look for unlogged tables: {error}")),
        }
    }
    let shown = async { Session::connect(postgres).await?.values(SYNC_SETTING).await };
    let setting = shown.await.unwrap_or_default().concat();
    let (now, then) = (standbys_waited_for(&setting), config.cluster.synchronous_standbys);
    if now > then && !accepted.contains(&LossKind::SynchronousStandbys) {
        found.push(format!(
            "commits wait for {now} of the standbys ({setting}), but would wait for {then}. Hint: \
             set synchronous_standbys: {now} in cluster.yaml, or accept that with {}",
            LossKind::SynchronousStandbys.option()
        ));
    }
    found
}
