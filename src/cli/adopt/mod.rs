//! `quorate adopt`: puts running PostgreSQL and Redis servers under quorate's control.
//!
//! An agent that starts beside a running server leaves it untouched. On each host, this command
//! builds a `Preflight` from `doctor`'s findings, the local server and the reports of all agents;
//! `differences` finds what would change once an agent starts the server. With `--begin NODE` on
//! the primary's host, it writes a marker file and stops the server cleanly. The agents do the
//! rest.

pub(super) mod differences;
mod postgres;
mod redis;
mod slots;

use std::time::Duration;

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_agent::unmanaged::{ALONE, BEGUN};
use quorate_config::AgentConfig;
use quorate_messages::{PeerMessage, PeerReply};
use quorate_model::avoidable_loss::LossKind;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::topology::Role;
use quorate_model::{NodeId, Span, Timestamp};
use quorate_os as os;
use quorate_os::errln;
use quorate_pgclient::session::Session;
use quorate_pgdata::programs::Programs;
use quorate_postgres::conninfo::query_peer;
use quorate_redis::unmanaged::PlainRedis;
use quorate_wire::Client;
use quorate_wire::renewed::Renewable as _;
use serde::Serialize;

use crate::Outcome;
use crate::doctor::replication_tls::{STANDBYS_CONNINFO, weakened, weakened_here};
use crate::doctor::{self, Finding, Verdict};
use crate::output::{self, Format, say};

/// How long to wait for writes to resume before reporting the outcome as unknown.
const BEGIN_MAX: Span = Span::secs(120);

/// An agent reports a change on its host, such as the end of Patroni, within this time.
const REPORT_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    agent: crate::host::AgentFile,
    /// Confirm with this node's name and start the adoption.
    ///
    /// Run this on the primary's host. The server is stopped cleanly once.
    #[arg(long, visible_alias = "confirm", value_name = "NODE")]
    begin: Option<String>,
    /// With --begin: do not stop the server; the agent takes over when you next stop it.
    #[arg(long, requires = "begin")]
    at_next_stop: bool,
    #[command(flatten)]
    losses: crate::submission::AcceptLoss,
    /// After the adoption: drop the slots that Patroni kept for its members, on every node.
    #[arg(long, conflicts_with = "begin")]
    drop_slots: bool,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

/// The result of the preflight checks.
#[derive(Debug, Serialize)]
pub(super) struct Preflight {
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
    pub(super) missing: Vec<String>,
    /// Warnings that do not block adoption.
    pub(super) beware: Vec<String>,
    /// The primary has no standby yet, and commits alone until one is cloned.
    alone: bool,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    arguments.agent.with(|config| run_with(config, arguments))
}

fn run_with(config: AgentConfig, arguments: &Arguments) -> Result<Outcome> {
    if config.data_dir().is_none() {
        errln!("quorate: refused (resource): {} has no database to adopt", config.node.node_id);
        return Ok(Outcome::Refused);
    }
    if let Some(typed) = arguments.begin.as_ref().filter(|n| *n != config.node.node_id.as_str()) {
        errln!(
            "quorate: {typed:?} is not the name of this node ({}); nothing was done",
            config.node.node_id
        );
        return Ok(Outcome::Usage);
    }
    crate::runtime()?.block_on(async {
        if arguments.drop_slots {
            return slots::drop_leftovers(&config).await;
        }
        if arguments.begin.is_some() && is_under_way(&config).await {
            errln!("the adoption has already begun; waiting for the primary");
            return Ok(wait_until_adopted(&config, None).await);
        }
        let mut appearance = inspect(&config, &arguments.losses.accept_loss).await;
        if arguments.begin.is_some() && !appearance.missing.is_empty() {
            tokio::time::sleep(REPORT_DELAY).await;
            appearance = inspect(&config, &arguments.losses.accept_loss).await;
        }
        match Format::or_default(arguments.output) {
            Format::Json => output::json(&appearance),
            Format::Table => table(&config, &appearance),
        }
        if !appearance.missing.is_empty() {
            return Ok(Outcome::Refused);
        }
        match arguments.begin {
            Some(_) => Box::pin(begin(&config, &appearance, arguments.at_next_stop)).await,
            None => Ok(Outcome::Done),
        }
    })
}

pub(super) async fn inspect(config: &AgentConfig, accepted: &[LossKind]) -> Preflight {
    let findings = doctor::inspect(config).await;
    let (mut missing, mut beware) = (vec![], vec![]);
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
                if let Some(postgres) = config.postgres.as_ref().filter(|_| own) {
                    beware.extend(differences::environment(postgres, report.pids.agent));
                }
                beside += usize::from(!own && waits == "standby" && node.replicate_from.is_none());
                agents.push(format!("{}: {}", node.node_id, describe_agent(&report)));
                let fits = match node.role {
                    Role::Primary => waits == "primary",
                    Role::Secondary => {
                        waits == "standby" || waits.is_empty() && report.data.system.is_none()
                    }
                    Role::Witness => true,
                };
                let other = report.other_manager.iter().filter(|_| !own || config.redis.is_some());
                missing.extend(other.map(|advice| format!("{}: {advice}", node.node_id)));
                let rules = report
                    .hba_problem
                    .iter()
                    .filter(|_| config.postgres.as_ref().is_some_and(|own| own.manage_pg_hba));
                missing.extend(rules.map(|why| format!("{}: {why}", node.node_id)));
                for file in &report.stale {
                    missing.push(format!(
                        "{file} on {} has changed since the agent started: restart that agent to \
                         load it",
                        node.node_id
                    ));
                }
                if let Some(postgres) = &config.postgres
                    && !own
                    && matches!(waits, "primary" | "standby")
                {
                    missing.extend(postgres::login_problem(config, postgres, &node.node_id).await);
                    let conninfo =
                        query_peer(config, postgres, &node.node_id, STANDBYS_CONNINFO).await;
                    let why = weakened(&conninfo.unwrap_or_default().concat(), config);
                    missing.extend(why.map(|why| format!("{} {why}", node.node_id)));
                } else if own && waits == "standby" {
                    missing.extend(weakened_here(config).await);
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
    let node = config.node.node_id.clone();
    let mut found = Preflight {
        node,
        server: "",
        streams: vec![],
        agents,
        findings,
        missing,
        beware,
        alone: false,
    };
    if let Some(postgres) = &config.postgres {
        postgres::inspect(config, postgres, beside, accepted, &mut found).await;
    }
    if let Some(redis) = PlainRedis::of(config) {
        redis::inspect(config, &redis, &mut found).await;
    }
    found
}

pub(super) async fn hello(
    config: &AgentConfig,
    node: &NodeId,
    address: &str,
) -> Result<NodeReport, String> {
    let client = Client::new(address, node.as_str(), &config.tls.in_use(&config.state_dir))
        .map_err(|refused| refused.to_string())?;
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

fn table(config: &AgentConfig, appearance: &Preflight) {
    let server = if appearance.server.is_empty() { "not running" } else { appearance.server };
    let product = config.cluster.engine.vocabulary().product;
    say!("{}  {product}: {server}  (cluster {})", appearance.node, config.cluster.cluster_id);
    for stream in &appearance.streams {
        say!("  streams to  {stream}");
    }
    for agent in &appearance.agents {
        say!("  agent of    {agent}");
    }
    say!("");
    say!("host checks; settings marked \"fixed\" are enforced from the next server start:");
    doctor::table(&appearance.findings);
    say!("");
    for missing in &appearance.missing {
        say!("missing: {missing}");
    }
    for beware in &appearance.beware {
        say!("warning: {beware}");
    }
    if appearance.missing.is_empty() {
        match config.node.role {
            Role::Primary => say!(
                "ready to adopt. To start, repeat this command with --begin {}\n  (restarts \
                 each server once, the primary first; writes pause briefly)",
                appearance.node
            ),
            Role::Secondary | Role::Witness => {
                say!("this node is ready. Start the adoption on the primary's host");
            }
        }
    }
}

/// Whether an earlier `--begin` has stopped the primary, and may have been interrupted afterwards.
async fn is_under_way(config: &AgentConfig) -> bool {
    let own = hello(config, &config.node.node_id, &config.node.agent_address).await;
    let is_unfinished = |own: NodeReport| {
        own.beside != "primary" && (own.vote.holder.is_none() || own.holding.is_some())
    };
    config.state_dir.join(BEGUN).exists() && own.is_ok_and(is_unfinished)
}

pub(super) async fn begin(
    config: &AgentConfig,
    appearance: &Preflight,
    at_next_stop: bool,
) -> Result<Outcome> {
    if config.node.role != Role::Primary {
        errln!("quorate: refused (role): start the adoption on the primary's host");
        return Ok(Outcome::Refused);
    }
    let redis = match PlainRedis::of(config) {
        Some(redis) if config.postgres.is_none() || redis.status().await.is_ok() => Some(redis),
        _ => None,
    };
    if at_next_stop && redis.is_some() {
        errln!(
            "quorate: refused (server): Redis may not save its data when you stop it; omit --at-next-stop"
        );
        return Ok(Outcome::Refused);
    }
    // Once the marker file exists, the agent takes over after any kind of stop.
    let marker = config.state_dir.join(BEGUN);
    let contents = if appearance.alone { ALONE } else { "" };
    let write =
        || os::write_durably(&marker, contents).map_err(|e| eyre!("{}: {e}", marker.display()));
    if at_next_stop {
        write()?;
        errln!(
            "{} keeps running unchanged. The agent takes over when the server next stops: stop it \
             with its own unit, and do not start it again",
            config.node.node_id
        );
        return Ok(Outcome::Done);
    }
    let mut stop = None;
    if let Some(postgres) = &config.postgres {
        let Some(server) = os::postmaster(&postgres.data_dir) else {
            errln!("quorate: refused (server): the server is no longer running");
            return Ok(Outcome::Refused);
        };
        // Checkpoint first, to shorten the time without writes.
        Session::connect(postgres).await?.execute_unbounded("CHECKPOINT").await?;
        stop = Some(postgres::stop(Programs::of(postgres)?, postgres.data_dir.clone(), server));
    }
    write()?;
    let began = os::now();
    if let Some(redis) = redis
        && let Err(why) = redis.stop().await
    {
        std::fs::remove_file(&marker)?;
        errln!("quorate: {why}; nothing was adopted");
        return Ok(Outcome::NotDone);
    }
    let stop = stop.map(tokio::spawn);
    let outcome = wait_until_adopted(config, Some(began)).await;
    stop.inspect(|stop| stop.abort());
    Ok(outcome)
}

/// Whether the agent holds the lease, and each of its servers has accepted a write.
async fn is_adopted(config: &AgentConfig) -> bool {
    let Ok(own) = hello(config, &config.node.node_id, &config.node.agent_address).await else {
        return false;
    };
    let redis = own
        .resource
        .redis()
        .filter(|redis| redis.state == ResourceState::Primary && redis.blocked.is_none());
    let serves = own.holding.is_some()
        && (config.redis.is_none() || redis.is_some_and(|redis| redis.check.deep.is_some()));
    match &config.postgres {
        Some(postgres) => serves && postgres::takes_writes(postgres).await,
        None => serves,
    }
}

/// `stopped` is when the writes were interrupted, if that is known.
pub(super) async fn wait_until_adopted(
    config: &AgentConfig,
    stopped: Option<Timestamp>,
) -> Outcome {
    let end = os::now() + BEGIN_MAX;
    while !is_adopted(config).await {
        if os::now() > end {
            errln!(
                "quorate: the server does not accept writes {BEGIN_MAX} after it was told to stop; check \
                 `quorate status` and the agents' logs"
            );
            return Outcome::Unknown;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let took = stopped.map(|at| format!("; writes were unavailable for {}", os::now().since(at)));
    errln!("{} is adopted and running as primary{}", config.node.node_id, took.unwrap_or_default());
    if let Some(postgres) = &config.postgres
        && let Some(slots) = postgres::inactive_slots(postgres).await
    {
        errln!(
            "inactive replication {slots}. The standbys no longer use their old slots: drop those \
             (pg_drop_replication_slot, or --drop-slots for Patroni's), or they retain WAL until \
             the disk is full. A backup tool will reconnect to its own slot"
        );
    }
    Outcome::Done
}
