//! Keeps the agent's block in `pg_hba.conf` up to date, on a thread of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bstr::BString;
use quorate_adapter as adapter;
use quorate_config::agent::PostgresConfig;
use quorate_config::{AgentConfig, hba, hba_edits};
use quorate_fencing::managed_server::has_ever_run;
use quorate_model::remedy::Intervened;
use quorate_model::topology::Node;
use quorate_os as os;
use quorate_pgclient::remedies;
use quorate_pgclient::session::Session;
use quorate_pgdata::conf::{hba_file, is_on_at_start, value_at_start};
use quorate_wire::tls::Credentials;
use tokio::sync::watch;

use super::hba_edits::Watcher;

const INTERVAL: Duration = Duration::from_secs(5);
const LOOKUP_MAX: Duration = Duration::from_secs(2);

/// Refuses a new rule that could admit no client on this host.
pub(super) fn check(running: &AgentConfig, new: &AgentConfig) -> Result<(), String> {
    let Some(postgres) =
        running.postgres.as_ref().filter(|own| own.manage_pg_hba && own.main_file().exists())
    else {
        return Ok(());
    };
    for rule in new.cluster.pg_hba.iter().filter(|rule| !running.cluster.pg_hba.contains(rule)) {
        let fields = hba::fields(rule);
        let verifies_clients = fields[4] == "cert" || fields.len() > 5;
        let has_own_tls = is_on_at_start(postgres, "ssl");
        if fields[0] == "hostssl" && !has_own_tls && new.cluster.replication_tls != Some(true) {
            return Err(format!("pg_hba: {rule:?} needs ssl = on"));
        } else if verifies_clients
            && (!has_own_tls
                || value_at_start(postgres, "ssl_ca_file").unwrap_or_default().is_empty())
        {
            return Err(format!("pg_hba: {rule:?} needs ssl = on and ssl_ca_file"));
        }
    }
    Ok(())
}

/// The result says why the block is out of date.
pub(super) fn start(
    mut running: watch::Receiver<Arc<AgentConfig>>,
    credentials: Credentials,
) -> std::io::Result<watch::Receiver<Option<String>>> {
    let (problem, reported) = watch::channel(None);
    let Some(postgres) = running.borrow().postgres.clone() else { return Ok(reported) };
    os::on_own_thread("pg_hba", async move || {
        // An earlier agent may have written a block that the server could not load.
        let mut needs_load = postgres.manage_pg_hba;
        let mut peers =
            Watcher::new(&running.borrow(), &credentials, quorate_wire::access_rules::KIND);
        let mut refused = None;
        loop {
            let config = Arc::clone(&running.borrow_and_update());
            let written = update(&config, &postgres, &mut needs_load).await;
            let loaded = load(&postgres, &mut needs_load).await;
            let found = match written.and(loaded) {
                Ok(()) if postgres.manage_pg_hba => {
                    repeat_edits(&mut peers, &postgres, &mut refused).await.err()
                }
                result => result.err(),
            };
            if problem.send_replace(found.clone()) != found {
                found.inspect(|why| tracing::warn!("pg_hba.conf is out of date: {why}"));
            }
            tokio::select! {
                changed = running.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(INTERVAL), if postgres.manage_pg_hba => {}
            }
        }
    })?;
    Ok(reported)
}

/// Reloads the server, until it has done so with a valid file. One invalid line makes it keep all its
/// old rules.
async fn load(postgres: &PostgresConfig, needs_load: &mut bool) -> Result<(), String> {
    let Some(server) = os::postmaster(&postgres.data_dir).filter(|_| *needs_load) else {
        return Ok(());
    };
    let invalid = "SELECT line_number FROM pg_hba_file_rules WHERE type IS NULL";
    if let Ok(session) = Session::connect(postgres).await {
        let lines = session.query(invalid, &[]).await.map_err(|why| why.to_string())?;
        if let Some(line) = lines.first().map(|row| row.get::<_, i32>(0)) {
            return Err(format!(
                "{}:{line} is invalid, so the server keeps its old rules",
                hba_file(postgres).display()
            ));
        }
        *needs_load = false;
    }
    os::signal(server, rustix::process::Signal::HUP);
    Ok(())
}

/// Loads a changed file, and checks that the agent is still admitted.
async fn load_and_log_in(postgres: &PostgresConfig, session: &Session) -> Result<(), String> {
    let loaded = remedies::reload(session).await.map_err(|why| why.to_string())?;
    if let Intervened::Refused(why) | Intervened::Unknown(why) = loaded {
        return Err(why);
    }
    Session::connect(postgres)
        .await
        .map(drop)
        .map_err(|why| format!("the agent could not log in: {why}"))
}

/// Shuts out the clients that the owner has shut out of the primary.
/// `refused` is a file that did not work here, with the reason.
async fn repeat_edits(
    peers: &mut Watcher,
    postgres: &PostgresConfig,
    refused: &mut Option<(BString, String)>,
) -> Result<(), String> {
    // A rewind or a clone may be replacing the file, and only a running server can check it.
    if os::postmaster(&postgres.data_dir).is_none() {
        return Ok(());
    }
    let now = peers.ask().await;
    let path = hba_file(postgres);
    let about = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let old = std::fs::read(&path).map_err(|error| about(&error))?;
    let own = hba::owners_part(&old).map_err(|why| about(&why))?;
    let edited = peers.repeat(own.clone(), &now);
    if edited != own {
        // The edit may change how the agent itself logs in.
        let Ok(session) = Session::connect(postgres).await else { return Ok(()) };
        let new = hba::with_owners_part(&old, &edited);
        let known = refused.take().filter(|(file, _)| *file == new).map(|(_, why)| why);
        let why = match (known, hba_edits::new_map(&own, &edited)) {
            (Some(why), _) => Some(why),
            (None, Some(map)) => Some(format!("pg_ident.conf may lack its {map}")),
            (None, None) => {
                quorate_os::files::replace(&path, &new).map_err(|error| error.to_string())?;
                let why = load_and_log_in(postgres, &session).await.err();
                if why.is_some() {
                    quorate_os::files::replace(&path, &old).map_err(|error| error.to_string())?;
                    session.execute("SELECT pg_reload_conf()").await.map_err(|why| about(&why))?;
                }
                why
            }
        };
        if let Some(why) = why {
            *refused = Some((new, why.clone()));
            return Err(about(&format!(
                "the primary's last edit has to be made here by hand: {why}"
            )));
        }
    }
    peers.save(now);
    Ok(())
}

async fn update(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    needs_load: &mut bool,
) -> Result<(), String> {
    if !postgres.manage_pg_hba {
        let why = "cluster.yaml has pg_hba rules, but agent.yaml lacks postgres.manage_pg_hba";
        return if config.cluster.pg_hba.is_empty() { Ok(()) } else { Err(why.into()) };
    }
    let mut addresses = BTreeMap::new();
    let mut result = Ok(());
    for node in &config.cluster.nodes {
        let found = quorate_wire::resolver::system().resolve(&node.agent_address, LOOKUP_MAX).await;
        let found = found.inspect_err(|error| result = Err(error.to_string())).unwrap_or_default();
        let mut found = Vec::from_iter(found.iter().map(std::net::SocketAddr::ip));
        found.sort_unstable();
        addresses.insert(&node.node_id, found);
    }
    let path = hba_file(postgres);
    // A rewind or a clone may be replacing the directory.
    if path.starts_with(&postgres.data_dir) && os::postmaster(&postgres.data_dir).is_none() {
        return result;
    }
    let about = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let old = std::fs::read(&path).map_err(|error| about(&error))?;
    // A server offers TLS only from its adoption on.
    let requires_tls =
        adapter::tls::postgres_requires_tls(postgres) && has_ever_run(&config.state_dir);
    let addresses = |node: &Node| addresses[&node.node_id].clone();
    let lines = hba::lines(
        &config.cluster,
        (postgres, requires_tls),
        &String::from_utf8_lossy(&old),
        addresses,
    );
    let new = hba::with_blocks(&old, &lines).map_err(|why| about(&why))?;
    if new != old {
        let original = path.with_added_extension(quorate_os::files::ASIDE);
        if !original.exists() {
            std::fs::copy(&path, original).map_err(|error| about(&error))?;
        }
        quorate_os::files::replace(&path, &new).map_err(|error| error.to_string())?;
        *needs_load = true;
        tracing::info!("updated quorate's block in {}", path.display());
    }
    result
}
