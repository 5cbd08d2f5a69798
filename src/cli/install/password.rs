//! `quorate install --passfile`: a new replication password on this host.

use std::path::Path;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::link::sql::{identifier, literal};
use quorate_pgclient::session::Session;
use quorate_pgdata::passfile;
use quorate_postgres::conninfo::query_peer;

use super::plan::{self, Plan};
use super::roles::hashed;
use crate::{host, runtime};

pub(super) fn read(file: &Path) -> Result<String> {
    Ok(config::read_text(if file == "-" { "/dev/stdin".as_ref() } else { file })?)
}

/// Whether this server's role has the password; `None` unless it is a running primary.
async fn primary_accepts(postgres: &PostgresConfig, password: &str) -> Option<bool> {
    let role = postgres.peer_user();
    let sql = format!(
        "SELECT coalesce(rolpassword, '') FROM pg_authid WHERE rolname = {} AND NOT pg_is_in_recovery()",
        literal(role)
    );
    let stored = Session::connect(postgres).await.ok()?.values(&sql).await.ok()?.pop()?;
    Some(passfile::is_accepted(&stored, role, password) == Some(true))
}

/// Why no other server admits this login; `None` if one does.
async fn refusal_of_peers(config: &AgentConfig, login: &PostgresConfig) -> Option<String> {
    let mut refusal = "there is none".into();
    for node in config.cluster.data_nodes().filter(|node| node.node_id != config.node.node_id) {
        let why = query_peer(config, login, &node.node_id, "SELECT 1").await.err()?;
        refusal = format!("{}: {why}", node.node_id);
    }
    Some(refusal)
}

/// `text` is the new password file.
pub(super) fn plan(text: String) -> Result<Plan> {
    let config = AgentConfig::read(Path::new(host::AGENT))?;
    let postgres = config.postgres.clone().ok_or_else(|| eyre!("this node has no PostgreSQL"))?;
    let is_own = |file: &_| config.passwords.iter().all(|secret| secret.copy != *file);
    let file = postgres.replication_passfile.clone().filter(is_own).ok_or_else(|| {
        eyre!(
            "this agent has no postgres.replication_passfile, or takes the password from a secret"
        )
    })?;
    let user = host::agent_user(&config)?;
    let copy = tempfile::NamedTempFile::new_in("/run")?;
    std::fs::write(&copy, &text)?;
    std::os::unix::fs::fchown(&copy, Some(user.uid), None)?;
    let new = PostgresConfig { replication_passfile: Some(copy.path().into()), ..postgres.clone() };
    let role = postgres.peer_user().to_owned();
    let mut plan = Plan::default();
    let password = match passfile::for_all_servers(&text, &config.cluster, &postgres) {
        Ok(password) => password,
        Err(why) => {
            plan.obstacles.push(format!("the file {why}"));
            return Ok(plan);
        }
    };
    let (accepts, refusal) = user.act(|| {
        runtime().map(|runtime| {
            runtime.block_on(async {
                // After an interruption, the server may want the new password on its socket too.
                match primary_accepts(&postgres, &password)
                    .await
                    .or(primary_accepts(&new, &password).await)
                {
                    None => (None, refusal_of_peers(&config, &new).await),
                    accepts => (accepts, None),
                }
            })
        })
    })??;
    if let Some(why) = refusal {
        let hint = "run this command on the primary's host first";
        plan.obstacles.push(format!("no other server accepts this password ({why}). Hint: {hint}"));
    }
    if accepts == Some(false) {
        // The standbys may be unable to log in until this is done.
        let sql = format!(
            "SET LOCAL synchronous_commit = local; ALTER ROLE {} PASSWORD {}",
            identifier(&role),
            hashed(&password)
        );
        let what = format!(
            "change the password of {role}; until the other hosts have it too, their standbys cannot \
             reconnect, and commits would wait after a failover"
        );
        plan.step(&what, move || {
            let change = async || Session::connect(&postgres).await?.execute_unbounded(&sql).await;
            user.act(|| Ok(runtime()?.block_on(change())?))?
        });
    }
    if plan::read(&file)?.as_ref() != Some(&text) {
        plan.change(&format!("replace {}", file.display()), &file, move |file| {
            quorate_os::files::replace(file, &text).map_err(std::io::Error::other)
        });
    }
    Ok(plan)
}
