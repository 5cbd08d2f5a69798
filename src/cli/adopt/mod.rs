//! `quorate adopt`: puts a running PostgreSQL cluster under quorate's control.
//!
//! An agent that starts beside a running server leaves it untouched. On each host, this command
//! builds a `Preflight` from `doctor`'s findings, the local server and the reports of all agents;
//! `differences` finds what would change once an agent starts the server. With `--begin NODE` on
//! the primary's host, it writes a marker file and stops the server cleanly. The agents do the
//! rest.

mod differences;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use serde::Serialize;

use super::Outcome;
use super::doctor::{self, Finding, Verdict};
use super::output::{self, Format, say};
use crate::agent::adapter::postgres::session::Session;
use crate::agent::adapter::postgres::unmanaged::BEGUN;
use crate::agent::adapter::postgres::{
    Programs, sql, try_login, unarchived, waits_for_its_archiver, waits_for_receivers,
};
use crate::config::AgentConfig;
use crate::config::agent::PostgresConfig;
use crate::model::observation::NodeReport;
use crate::model::topology::Role;
use crate::model::{NodeId, Span, Timestamp};
use crate::os;
use crate::wire::Client;
use crate::wire::message::{PeerMessage, PeerReply};

/// Timeout of the test commit. A slower commit is waiting for a standby that is not streaming.
const WRITE_MAX: Duration = Duration::from_secs(2);

/// How long the shutdown waits for the archiver.
const ARCHIVES_MAX: Span = Span::secs(30);

/// How long the shutdown waits for replication clients to receive the remaining WAL.
const RECEIVERS_MAX: Span = Span::secs(10);

/// How long to wait for writes to resume before reporting the outcome as unknown.
const BEGIN_MAX: Span = Span::secs(120);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Path to the node's agent.yaml.
    #[arg(long)]
    config: PathBuf,
    /// Confirm with this node's name and start the adoption.
    ///
    /// Run this on the primary's host. The server is stopped cleanly once.
    #[arg(long, visible_alias = "confirm", value_name = "NODE")]
    begin: Option<String>,
    /// With --begin: do not stop the server; the agent takes over when you next stop it.
    #[arg(long, requires = "begin")]
    at_next_stop: bool,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

/// The result of the preflight checks.
#[derive(Debug, Serialize)]
struct Preflight {
    node: NodeId,
    /// `primary` or `standby`; empty if no server is running.
    server: &'static str,
    /// The physical replication connections, from `pg_stat_replication`.
    streams: Vec<String>,
    /// The state of each agent in the cluster.
    agents: Vec<String>,
    /// The findings of `quorate doctor`.
    findings: Vec<Finding>,
    /// Unmet requirements; adoption can start only if this is empty.
    missing: Vec<String>,
    /// Warnings that do not block adoption.
    beware: Vec<String>,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let config = AgentConfig::read(&arguments.config)?;
    let Some(postgres) = config.postgres.clone() else {
        eprintln!("quorate: refused (resource): {} has no database to adopt", config.node.node_id);
        return Ok(Outcome::Refused);
    };
    if let Some(typed) = arguments.begin.as_ref().filter(|n| *n != config.node.node_id.as_str()) {
        eprintln!(
            "quorate: {typed:?} is not the name of this node ({}); nothing was done",
            config.node.node_id
        );
        return Ok(Outcome::Usage);
    }
    super::runtime()?.block_on(async {
        let look = inspect(&config, &postgres).await;
        match Format::or_default(arguments.output) {
            Format::Json => output::json(&look),
            Format::Table => table(&config, &look),
        }
        if !look.missing.is_empty() {
            return Ok(Outcome::Refused);
        }
        match arguments.begin {
            Some(_) => begin(&config, &postgres, arguments.at_next_stop).await,
            None => Ok(Outcome::Done),
        }
    })
}

async fn inspect(config: &AgentConfig, postgres: &PostgresConfig) -> Preflight {
    let findings = doctor::inspect(config).await;
    let mut missing = vec![];
    let server = match os::postmaster(&postgres.data_dir) {
        None => "",
        Some(_) if postgres.data_dir.join("standby.signal").exists() => "standby",
        Some(_) => "primary",
    };
    let bootstrap_node = config.node.role == Role::Primary;
    match (server, bootstrap_node) {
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
    let mut beware = vec![];
    let streams = match streams(postgres).await {
        Ok(streams) => {
            missing.extend(differences::lags_on_purpose(postgres).await);
            missing.extend(differences::given_at_its_start(postgres).await.unwrap_or_else(
                |error| vec![format!("cannot check the server's command-line settings: {error}")],
            ));
            if server == "primary" {
                beware.extend(differences::unlogged(postgres).await.unwrap_or_else(|error| {
                    Some(format!("any unlogged tables would be emptied; cannot list them: {error}"))
                }));
            }
            streams
        }
        Err(sql::LookError::Answered { code, message })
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
    // These findings block adoption: the agent must be able to start the server, nothing else may
    // start it, and logical consumers must keep working.
    let needed = ["programs", "starters", "consumers"];
    for finding in findings.iter().filter(|f| needed.contains(&f.about)) {
        if finding.verdict == Verdict::Wrong {
            missing.push(format!("{}: {}", finding.name, finding.advice));
        }
    }
    let mut agents = vec![];
    let mut beside = 0;
    for node in &config.cluster.nodes {
        let own = node.node_id == config.node.node_id;
        let route = config.routes.get(&node.node_id).map(|route| route.agent.as_str());
        let address = if own { node.agent_address.as_str() } else { route.unwrap_or_default() };
        match hello(config, &node.node_id, address).await {
            Ok(report) => {
                let waits = report.beside.as_str();
                if own {
                    beware.extend(differences::environment(postgres, report.pids.agent));
                }
                beside += usize::from(!own && waits == "standby");
                agents.push(format!("{}: {}", node.node_id, describe_agent(&report)));
                let fits = match node.role {
                    Role::Primary => waits == "primary",
                    Role::Secondary => {
                        waits == "standby" || waits.is_empty() && report.data.system.is_none()
                    }
                    Role::Witness => true,
                };
                let other = report.other_manager.iter().filter(|_| !own);
                missing.extend(other.map(|advice| format!("{}: {advice}", node.node_id)));
                for file in &report.stale {
                    missing.push(format!(
                        "{file} on {} has changed since the agent started: restart that agent to \
                         load it",
                        node.node_id
                    ));
                }
                if !own && matches!(waits, "primary" | "standby") {
                    missing.extend(login_problem(config, postgres, &node.node_id).await);
                }
                if report.vote.voters > 0 {
                    missing.push(format!("{} is already a cluster member", node.node_id));
                } else if !fits {
                    missing.push(format!(
                        "the agent of {} has not found a running {}: {}",
                        node.node_id,
                        if node.role == Role::Primary { "primary" } else { "standby" },
                        describe_agent(&report)
                    ));
                }
            }
            Err(why) => {
                agents.push(format!("{}: {why}", node.node_id));
                missing.push(format!("the agent of {} must be running: {why}", node.node_id));
            }
        }
    }
    let streaming = streams.iter().filter(|s| s.split(' ').any(|w| w == "streaming")).count();
    let wanted = config.cluster.synchronous_standbys;
    if server == "primary" && streaming < wanted {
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
             would leave the others behind: point their primary_conninfo here, including \
             cascading standbys"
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
    let node = config.node.node_id.clone();
    Preflight { node, server, streams, agents, findings, missing, beware }
}

/// Reports why `node`'s server rejects the logins that this agent needs for streaming and rewinds.
async fn login_problem(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    node: &NodeId,
) -> Option<String> {
    let programs = Programs::of(postgres).ok()?;
    let refused = try_login(&programs, postgres, &config.routes, node).await.err()?;
    Some(format!(
        "the server on {node} rejects this node's login as {}: {refused}; agents need it to \
         stream, clone and rewind; hint: fix pg_hba.conf there, or the password file here \
         (replication_passfile; variables set only in the agent's unit are not visible to this \
         check)",
        postgres.user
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

async fn streams(postgres: &PostgresConfig) -> Result<Vec<String>, sql::LookError> {
    let client = Session::connect(postgres).await?;
    let asked = "SELECT concat_ws(' ', application_name, host(client_addr), state, sync_state) \
                 FROM pg_stat_replication r WHERE state IS NOT NULL AND NOT EXISTS (SELECT FROM \
                 pg_replication_slots s WHERE s.active_pid = r.pid AND s.slot_type = 'logical') \
                 ORDER BY 1";
    let rows = client.query(asked, &[]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

pub(super) async fn hello(
    config: &AgentConfig,
    node: &NodeId,
    address: &str,
) -> Result<NodeReport, String> {
    let client =
        Client::new(address, node.as_str(), &config.tls).map_err(|refused| refused.to_string())?;
    match client.exchange(&PeerMessage::Hello).await {
        Ok(PeerReply::Hello(hello)) => hello
            .report
            .map(|report| *report)
            .ok_or_else(|| "the agent has only just started".into()),
        Ok(_) => Err("unexpected reply from the agent".into()),
        Err(refused) => Err(refused.to_string()),
    }
}

fn describe_agent(report: &NodeReport) -> String {
    match (report.beside.as_str(), report.vote.voters) {
        ("", 0) if report.resource.kind == "none" => "witness, waiting".into(),
        ("", 0) => "waiting; no unmanaged server is running".into(),
        ("", _) => "already a cluster member".into(),
        ("stopped", _) => "found an unmanaged server that was stopped".into(),
        (role, _) => format!("found a running {role}, not managed yet"),
    }
}

fn table(config: &AgentConfig, look: &Preflight) {
    let server = if look.server.is_empty() { "not running" } else { look.server };
    say!("{}  PostgreSQL: {server}  (cluster {})", look.node, config.cluster.cluster_id);
    for stream in &look.streams {
        say!("  streams to  {stream}");
    }
    for agent in &look.agents {
        say!("  agent of    {agent}");
    }
    say!("");
    say!("host checks; settings marked \"fixed\" are enforced from the next server start:");
    doctor::table(&look.findings);
    say!("");
    for missing in &look.missing {
        say!("missing: {missing}");
    }
    for beware in &look.beware {
        say!("warning: {beware}");
    }
    if look.missing.is_empty() {
        match config.node.role {
            Role::Primary => say!(
                "ready to adopt. To start: quorate adopt --config … --begin {}\n  (runs a \
                 checkpoint, then restarts each server once, the primary first; writes pause \
                 briefly)",
                look.node
            ),
            Role::Secondary | Role::Witness => {
                say!("this node is ready. Start the adoption on the primary's host");
            }
        }
    }
}

/// Starts the adoption with a clean stop, which leaves every acknowledged commit on the streaming
/// standbys.
async fn begin(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    at_next_stop: bool,
) -> Result<Outcome> {
    if config.node.role != Role::Primary {
        eprintln!("quorate: refused (role): start the adoption on the primary's host");
        return Ok(Outcome::Refused);
    }
    let Some(server) = os::postmaster(&postgres.data_dir) else {
        eprintln!("quorate: refused (server): the server is no longer running");
        return Ok(Outcome::Refused);
    };
    // Once the marker file exists, the agent takes over after any kind of stop.
    let mark = config.state_dir.join(BEGUN);
    let write = || os::write_durably(&mark, "").map_err(|e| eyre!("{}: {e}", mark.display()));
    if at_next_stop {
        write()?;
        eprintln!(
            "{} keeps running unchanged. The agent takes over when the server next stops: stop it \
             (pg_ctl stop or systemctl stop), and do not start it again",
            config.node.node_id
        );
        return Ok(Outcome::Done);
    }
    let programs = Programs::of(postgres)?;
    let client = Session::connect(postgres).await?;
    // Checkpoint first, to shorten the time without writes.
    client.execute_unbounded("CHECKPOINT").await?;
    drop(client);
    write()?;
    let began = os::now();
    os::signal(server, rustix::process::Signal::INT);
    let waits = tokio::spawn({
        let data_dir = postgres.data_dir.clone();
        async move {
            tokio::select! {
                () = waits_for_its_archiver(&programs, &data_dir, server, ARCHIVES_MAX) => eprintln!(
                    "archive_command has not returned; not waiting for it. WAL files left in \
                     pg_wal until it does: {}",
                    unarchived(&data_dir).len()
                ),
                whom = waits_for_receivers(&programs, &data_dir, server, RECEIVERS_MAX) => eprintln!(
                    "{whom} is not receiving the remaining WAL; not waiting for it. The server \
                     stops immediately and runs crash recovery at startup"
                ),
            }
            os::signal(server, rustix::process::Signal::QUIT);
        }
    });
    let outcome = wait_until_adopted(config, postgres, server, began).await;
    waits.abort();
    outcome
}

/// Waits until the agent has restarted the server and it accepts writes.
async fn wait_until_adopted(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    server: u32,
    began: Timestamp,
) -> Result<Outcome> {
    while os::now().since(began) < BEGIN_MAX {
        if os::postmaster(&postgres.data_dir).is_some_and(|pid| pid != server)
            && takes_writes(postgres).await
        {
            let took = os::now().since(began);
            eprintln!(
                "{} is adopted and running as primary; writes were unavailable for {took}",
                config.node.node_id
            );
            if let Some(slots) = inactive_slots(postgres).await {
                eprintln!(
                    "inactive replication {slots}. The standbys no longer use their old slots: \
                     drop those (pg_drop_replication_slot), or they retain WAL until the disk \
                     is full. A backup tool will reconnect to its own slot"
                );
            }
            return Ok(Outcome::Done);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    eprintln!(
        "quorate: the server does not accept writes {BEGIN_MAX} after it was told to stop; check \
         `quorate status` and the agents' logs"
    );
    Ok(Outcome::Unknown)
}

/// Tries a commit that waits for synchronous standbys, as a client's commit would.
async fn takes_writes(postgres: &PostgresConfig) -> bool {
    let Ok(client) = Session::connect(postgres).await else { return false };
    let write = "SELECT pg_logical_emit_message(true, 'quorate', 'adopted')::text";
    let written = client.execute_unbounded(write);
    matches!(tokio::time::timeout(WRITE_MAX, written).await, Ok(Ok(_)))
}

/// The inactive slots that predate adoption; `None` if there are none or the query fails.
async fn inactive_slots(postgres: &PostgresConfig) -> Option<String> {
    let client = Session::connect(postgres).await.ok()?;
    let slots = sql::idle_slots(&client).await.ok()?;
    (!slots.is_empty()).then(|| format!("slots: {}", slots.join(", ")))
}
