//! The checks and the stop of a PostgreSQL that is to be adopted.

use std::path::PathBuf;
use std::time::Duration;

use color_eyre::Result;
use quorate_agent::unmanaged::UnmanagedServer;
use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::avoidable_loss::LossKind;
use quorate_model::topology::Role;
use quorate_model::{NodeId, Span};
use quorate_os as os;
use quorate_os::errln;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql;
use quorate_pgdata::directory;
use quorate_pgdata::programs::Programs;
use quorate_pgdata::wal::unarchived;
use quorate_postgres::lifecycle::stop::{waits_for_its_archiver, waits_for_receivers};
use quorate_postgres::replication::upstream::try_login;

use super::{Preflight, differences};

/// Timeout of the test commit. A slower commit is waiting for a standby that is not streaming.
const WRITE_MAX: Duration = Duration::from_secs(2);

/// How long the shutdown waits for the archiver.
const ARCHIVES_MAX: Span = Span::secs(30);

/// How long the shutdown waits for replication clients to receive the remaining WAL.
const RECEIVERS_MAX: Span = Span::secs(10);

/// `beside` is the number of standbys that have an agent and should stream from this server.
pub(super) async fn inspect(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    beside: usize,
    accepted: &[LossKind],
    found: &mut Preflight,
) {
    let Preflight { missing, beware, .. } = found;
    let server = match os::postmaster(&postgres.data_dir) {
        None => "",
        Some(_) if postgres.data_dir.join("standby.signal").exists() => "standby",
        Some(_) => "primary",
    };
    let bootstrap_node = config.node.role == Role::Primary;
    match (server, bootstrap_node) {
        ("", false) if !directory::has_data(&postgres.data_dir) => {
            return beware.push("this node has no data, and is cloned after the adoption".into());
        }
        ("", _) if UnmanagedServer::is_awaited(config) => {
            return missing.push(format!(
                "PostgreSQL is stopped in {}, and the agent does not start it before the adoption; \
                 hint: start it with its own unit",
                postgres.data_dir.display()
            ));
        }
        ("", _) => missing.push(format!(
            "PostgreSQL is not running in {}: there is nothing to adopt; the agent starts a \
             stopped server itself",
            postgres.data_dir.display()
        )),
        ("primary", false) | ("standby", true) => missing.push(format!(
            "the server is a {server}, but cluster.yaml has role: {}",
            config.node.role.word()
        )),
        _ => {}
    }
    let streams = match streams(postgres).await {
        Ok(streams) => {
            missing.extend(differences::lags_on_purpose(postgres).await);
            missing.extend(differences::given_at_its_start(postgres).await.unwrap_or_else(
                |error| vec![format!("cannot check the server's command-line settings: {error}")],
            ));
            if server == "primary" {
                missing.extend(differences::losses(config, postgres, accepted, beware).await);
            }
            streams
        }
        Err(sql::QueryError::Answered { code, message })
            if server == "standby" && code == sql::CANNOT_CONNECT_NOW =>
        {
            beware.push(format!(
                "the standby does not accept connections ({message}); if the cause is hot_standby \
                 = off, the agent will turn it on"
            ));
            vec![]
        }
        Err(error) => {
            missing.push(format!(
                "{} cannot connect as {} through the socket in {}: {error}",
                whoami(),
                postgres.user,
                postgres.socket_dir.display()
            ));
            vec![]
        }
    };
    let streaming = streams.iter().filter(|s| s.split(' ').any(|w| w == "streaming")).count();
    let wanted = config.cluster.synchronous_standbys;
    found.alone = server == "primary" && wanted > 0 && beside == 0;
    if found.alone {
        beware.push("commits are only on this host until a standby has been cloned".into());
    } else if server == "primary" && streaming < wanted {
        missing.push(format!(
            "synchronous_standbys is {wanted}, but the number of streaming standbys is \
             {streaming}: set up more standbys first (pg_basebackup), or start with \
             synchronous_standbys: {streaming}"
        ));
    }
    if let Some(other) = address_mismatch(postgres) {
        missing.push(other);
    }
    if server == "primary" && streaming < beside {
        missing.push(format!(
            "only {streaming} of {beside} standbys stream from this primary, so a clean stop \
             would leave the others behind: point their primary_conninfo here, or give \
             a cascading standby replicate_from"
        ));
    }
    if server == "primary" && streaming > beside {
        beware.push(format!(
            "more standbys stream from this primary ({streaming}) than have an agent ({beside}): \
             a standby that is not in cluster.yaml stops replaying if its max_connections, \
             max_wal_senders, max_worker_processes, max_prepared_transactions or \
             max_locks_per_transaction is lower than the primary's; raise them there first to \
             the values that the agent will set (see above)"
        ));
    }
    if server == "primary" && os::managers::is_patroni_paused(&postgres.data_dir).is_some() {
        beware.push(
            "Patroni's leader key will expire, so tools that read it (vip-manager, confd) \
             stop working; hint: replace them with a route first"
                .into(),
        );
    }
    (found.server, found.streams) = (server, streams);
}

/// Stops the server cleanly, which leaves every acknowledged commit on the streaming standbys. A client
/// that does not take the remaining WAL is disconnected, because crash recovery would empty unlogged tables.
pub(super) async fn stop(programs: Programs, data_dir: PathBuf, server: u32) {
    os::signal(server, rustix::process::Signal::INT);
    let disconnect = async {
        loop {
            let whom = waits_for_receivers(&programs, &data_dir, server, RECEIVERS_MAX).await;
            errln!("{whom} is not receiving the remaining WAL; disconnecting it");
            let children = os::processes::children(server).into_iter();
            for sender in
                children.filter(|pid| os::processes::command_of(*pid).contains("walsender"))
            {
                os::signal(sender, rustix::process::Signal::TERM);
            }
        }
    };
    tokio::select! {
        () = waits_for_its_archiver(&programs, &data_dir, server, ARCHIVES_MAX) => errln!(
            "archive_command has not returned; not waiting for it. WAL files left in \
             pg_wal until it does: {}",
            unarchived(&data_dir).len()
        ),
        () = disconnect => {}
    }
    // The shutdown checkpoint is written by now.
    os::signal(server, rustix::process::Signal::QUIT);
}

/// Reports why `node`'s server rejects the logins that this agent needs for streaming and rewinds.
pub(super) async fn login_problem(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    node: &NodeId,
) -> Option<String> {
    let programs = Programs::of(postgres).ok()?;
    // A server offers TLS only from its adoption on.
    let before = PostgresConfig { tls_dir: None, ..postgres.clone() };
    let refused = try_login(&programs, &before, &config.routes, node).await.err()?;
    Some(format!(
        "the server on {node} rejects this node's login as {}: {refused}; agents need it to \
         stream, clone and rewind; hint: fix pg_hba.conf there, or the password file here \
         (replication_passfile; variables set only in the agent's unit are not visible to this \
         check)",
        postgres.peer_user()
    ))
}

/// Reports a port or socket directory in `postmaster.pid` that differs from the configuration.
fn address_mismatch(postgres: &PostgresConfig) -> Option<String> {
    let text = os::read_text(postgres.data_dir.join("postmaster.pid")).ok()?;
    let (port, socket) = (text.lines().nth(3)?.trim(), text.lines().nth(4)?.trim());
    (port != postgres.port.to_string() || !postgres.is_socket_dir(socket)).then(|| {
        format!(
            "the server in {} uses port {port} and socket directory {socket}, but cluster.yaml \
             has postgres_port: {} and agent.yaml has socket_dir: {}",
            postgres.data_dir.display(),
            postgres.port,
            postgres.socket_dir.display()
        )
    })
}

fn whoami() -> String {
    format!("this user (id {})", rustix::process::geteuid().as_raw())
}

async fn streams(postgres: &PostgresConfig) -> Result<Vec<String>, sql::QueryError> {
    let client = Session::connect(postgres).await?;
    let asked = "SELECT concat_ws(' ', application_name, host(client_addr), state, sync_state) \
                 FROM pg_stat_replication r WHERE state IS NOT NULL AND NOT EXISTS (SELECT FROM \
                 pg_replication_slots s WHERE s.active_pid = r.pid AND s.slot_type = 'logical') \
                 ORDER BY 1";
    let rows = client.query(asked, &[]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Tries a commit that waits for synchronous standbys, as a client's commit would.
pub(super) async fn takes_writes(postgres: &PostgresConfig) -> bool {
    let Ok(client) = Session::connect(postgres).await else { return false };
    let write = "SELECT pg_logical_emit_message(true, 'quorate', 'adopted')::text";
    let written = client.execute_unbounded(write);
    matches!(tokio::time::timeout(WRITE_MAX, written).await, Ok(Ok(_)))
}

/// The inactive slots that predate adoption; `None` if there are none or the query fails.
pub(super) async fn inactive_slots(postgres: &PostgresConfig) -> Option<String> {
    let client = Session::connect(postgres).await.ok()?;
    let slots = sql::idle_slots(&client).await.ok()?;
    (!slots.is_empty()).then(|| format!("slots: {}", slots.join(", ")))
}
