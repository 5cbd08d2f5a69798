//! `quorate release`: turns a managed server back into a plain PostgreSQL or Redis without stopping it.
//!
//! A released agent never votes again, so the order matters. First go as many standbys as leave the
//! primary a quorum. Then goes the primary, after which the remaining voters are too few to elect
//! another. Then go the rest. On each host the agent is frozen before its guard is killed, so that
//! neither can kill the database.

use std::path::Path;

use clap::Args;
use color_eyre::Result;
use quorate_config::AgentConfig;
use quorate_config::agent::RELEASED;
use quorate_fencing::guard::guards_of;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::route::{Method, Route, VirtualIp};
use quorate_model::{Member, NodeId, Span};
use quorate_os as os;
use quorate_os::{Process, errln};
use quorate_pgclient::session::Session;
use quorate_postgres::conninfo::query_peer;
use quorate_postgres::lifecycle::release::{give_back, give_to_patroni};
use quorate_redis::unmanaged::PlainRedis;
use quorate_routing::virtual_ip;
use rustix::process::Signal;
use serde::Serialize;

use crate::Outcome;
use crate::adopt::hello;
use crate::output::{self, Format, say};

/// How long to wait for a killed process to exit.
const GONE_WITHIN: Span = Span::secs(5);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    agent: crate::host::AgentFile,
    /// Confirm with this node's name and release it.
    #[arg(long, visible_alias = "confirm", value_name = "NODE")]
    begin: Option<String>,
    #[command(flatten)]
    progress: Progress,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

// How far the release of the cluster is.
#[derive(Debug, Args)]
pub(super) struct Progress {
    /// Tokens printed by the earlier releases of other nodes, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "NODE=TOKEN")]
    pub(super) released: Vec<String>,
    /// Primary that this standby will stream from, if its agent does not know.
    #[arg(long, value_name = "NODE")]
    pub(super) primary: Option<String>,
}

/// The result of the preflight checks.
#[derive(Debug, Serialize)]
pub(super) struct Preflight {
    node: NodeId,
    /// `primary`, or `standby`.
    role: &'static str,
    /// The node that a standby will stream from; `None` on the primary or if unknown.
    pub(super) primary: Option<NodeId>,
    /// The voters that are not released yet, including this node.
    owned: Vec<NodeId>,
    /// The number of voters needed to elect a primary.
    quorum: usize,
    /// Unmet requirements; the release can start only if this is empty.
    pub(super) missing: Vec<String>,
    /// What becomes of each route.
    pub(super) routes: Vec<String>,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    arguments.agent.with(|config| run_with(config, arguments))
}

fn run_with(config: AgentConfig, arguments: &Arguments) -> Result<Outcome> {
    let Some(data_dir) = config.data_dir() else {
        errln!(
            "quorate: refused (resource): {} has no database to release; stop its agent last",
            config.node.node_id
        );
        return Ok(Outcome::Refused);
    };
    if let Some(typed) = arguments.begin.as_ref().filter(|n| *n != config.node.node_id.as_str()) {
        errln!(
            "quorate: {typed:?} is not the name of this node ({}); nothing was done",
            config.node.node_id
        );
        return Ok(Outcome::Usage);
    }
    if let Some(owner) = another_owner(data_dir) {
        errln!(
            "quorate: refused (user): run this command as the owner of the data directory (uid \
             {owner})"
        );
        return Ok(Outcome::Refused);
    }
    crate::runtime()?.block_on(async {
        let own = match hello(&config, &config.node.node_id, &config.node.agent_address).await {
            Ok(report) => report,
            Err(_) if arguments.begin.is_some() && config.state_dir.join(RELEASED).exists() => {
                // Resume an interrupted release: the marker file keeps the agent from starting.
                let upstream = arguments.progress.primary.as_deref().map(NodeId::from);
                if let Some(named) = &upstream
                    && let Some(why) = wrong_primary(&config, named, &[]).await
                {
                    errln!("quorate: refused (resource): {why}");
                    return Ok(Outcome::Refused);
                }
                if let Err(why) = end_processes(&config).await {
                    errln!("quorate: {why}; nothing was released");
                    return Ok(Outcome::NotDone);
                }
                return restore_settings(&config, upstream.as_ref()).await;
            }
            Err(why) => {
                errln!("quorate: refused (agent): this node's agent must be running: {why}");
                return Ok(Outcome::Refused);
            }
        };
        let appearance = inspect(&config, &arguments.progress, &own).await;
        match Format::or_default(arguments.output) {
            Format::Json => output::json(&appearance),
            Format::Table => table(&appearance, arguments.begin.is_some()),
        }
        if !appearance.missing.is_empty() {
            return Ok(Outcome::Refused);
        }
        if arguments.begin.is_none() {
            return Ok(Outcome::Done);
        }
        begin(&config, &own, &appearance).await
    })
}

/// The uid that owns the data directory, if it is not the current user.
pub(super) fn another_owner(data_dir: &Path) -> Option<u32> {
    use std::os::unix::fs::MetadataExt as _;
    let owner = std::fs::metadata(data_dir).ok()?.uid();
    (owner != rustix::process::geteuid().as_raw()).then_some(owner)
}

/// The token that a release prints. It comes from the node's incarnation, so that an operator
/// cannot supply it from memory.
fn word(member: &Member) -> String {
    member.incarnation.to_string().chars().take(8).collect()
}

pub(super) async fn inspect(
    config: &AgentConfig,
    arguments: &Progress,
    own: &NodeReport,
) -> Preflight {
    let mut missing = vec![];
    let me = &config.node.node_id;
    let members = &own.vote.members;
    let mut released = vec![];
    for message in &arguments.released {
        let named = |m: &&Member| *message == format!("{}={}", m.node, word(m));
        match members.iter().find(named) {
            Some(member) => released.push(member.node.clone()),
            None => missing.push(format!("{message} is not the release token of any voter")),
        }
    }
    let quorum = members.len() / 2 + 1;
    let holds = own.holding.is_some();
    let owned: Vec<NodeId> =
        members.iter().map(|m| m.node.clone()).filter(|n| !released.contains(n)).collect();
    // Count the other voters that can still grant the lease. Nothing replaces this one.
    let mut answering = 0;
    for node in config.cluster.nodes.iter().filter(|n| n.node_id != *me) {
        let way = config.routes.get(&node.node_id).map(|route| route.agent.as_str());
        let reported = hello(config, &node.node_id, way.unwrap_or_default()).await;
        let votes = reported.as_ref().is_ok_and(|r| r.vote.votes);
        answering += usize::from(votes);
        if reported.is_ok() && released.contains(&node.node_id) {
            missing.push(format!("{} is not released: its agent is still running", node.node_id));
        }
    }
    if own.vote.voters == 0 {
        missing.push("this node is not a cluster member: just stop its agent".into());
    }
    let holder = own.vote.holder.as_ref().map(|m| m.node.clone()).filter(|n| n != me);
    let named = arguments.primary.as_deref().map(NodeId::from);
    let known = Vec::from_iter(own.resource.receiving_from.iter().cloned().chain(holder));
    if let Some(named) = named.as_ref().filter(|_| !holds) {
        missing.extend(wrong_primary(config, named, &known).await);
    }
    let primary = named.or_else(|| known.first().cloned());
    match own.resource.state {
        ResourceState::Primary if holds => {
            if owned.len() > quorum {
                let more = owned.len() - quorum;
                missing.push(format!(
                    "release {more} of the standbys before the primary, and pass their tokens \
                     with --released: the remaining voters could still elect another primary"
                ));
            }
        }
        // Once the primary is released, no quorum is needed.
        ResourceState::Standby if primary.as_ref().is_some_and(|p| released.contains(p)) => {}
        ResourceState::Standby if answering < quorum => missing.push(format!(
            "release the primary next, then pass its token with --released: its lease needs \
             {quorum} voters, and releasing this node would leave {answering} reachable"
        )),
        ResourceState::Standby => {}
        ref other => {
            missing.push(format!("the server's state is {}: try again later", other.word()))
        }
    }
    match &primary {
        _ if holds => {}
        None => missing.push("this standby's primary is unknown: name it with --primary".into()),
        Some(p) if !config.routes.contains_key(p) => {
            missing.push(format!("no route to {p} is configured"));
        }
        Some(_) => {}
    }
    if let Some(postgres) = &config.postgres
        && let Err(error) = Session::connect(postgres).await
    {
        missing.push(format!(
            "cannot connect to the server as {} through the socket in {}: {error}",
            postgres.user,
            postgres.socket_dir.display()
        ));
    }
    let command = os::processes::command_of(own.pids.agent);
    if !command.contains("agent") {
        missing.push(format!(
            "process {} is {command:?}, not the agent: run this command where the agent runs",
            own.pids.agent
        ));
    }
    let role = if holds { "primary" } else { "standby" };
    Preflight {
        node: me.clone(),
        role,
        primary: primary.filter(|_| !holds),
        owned,
        quorum,
        missing,
        routes: config
            .cluster
            .routes
            .iter()
            .map(|route| fate(route, config.cluster.lease))
            .collect(),
    }
}

/// Why a standby must not stream from the node that `--primary` names. `known` is what its agent follows.
pub(super) async fn wrong_primary(
    config: &AgentConfig,
    named: &NodeId,
    known: &[NodeId],
) -> Option<String> {
    if known.contains(named) {
        return None;
    }
    let in_recovery = match &config.postgres {
        Some(own) => query_peer(config, own, named, "SELECT pg_is_in_recovery()").await.ok(),
        None => None,
    };
    match (in_recovery.map(|rows| rows == ["t"]), known.last()) {
        (Some(false), _) | (None, None) => None,
        (_, Some(primary)) => {
            Some(format!("--primary names {named}, but the primary is {primary}"))
        }
        (Some(true), None) => Some(format!("--primary names {named}, which is a standby")),
    }
}

fn fate(route: &Route, lease: Span) -> String {
    let fate = match &route.method {
        Method::VirtualIp(VirtualIp { address, interface, .. }) => format!(
            "{address} disappears within {} s of the primary's release. To keep it until the next boot, \
             follow that release with: ip address replace {address}/32 dev {interface}",
            virtual_ip::lifetime_s(lease)
        ),
        Method::Pgbouncer(pooler) => {
            let address = pooler.ip.as_ref().map(|VirtualIp { address, interface, .. }| {
                format!(
                    ". {address} disappears within {} s of its host's release. To keep it until the next boot, \
                     run this on the last host: ip address replace {address}/32 dev {interface}",
                    quorate_routing::pooler_ip::LIFETIME_S
                )
            });
            let file = pooler.file.display();
            format!("PgBouncer keeps its last primary, in {file}{}", address.unwrap_or_default())
        }
        Method::Haproxy(backend) if backend.state_file.is_none() => {
            "HAProxy keeps its last primary only until a reload; enable that server in haproxy.cfg"
                .into()
        }
        Method::Haproxy(_) => "HAProxy keeps its last primary".into(),
        Method::Dns(name) => format!("{} keeps its last address", name.name),
        Method::Command(_) => "its command is not run again".into(),
    };
    format!("{}: {fate}", route.name)
}

fn table(appearance: &Preflight, begins: bool) {
    let of = appearance.primary.as_ref().map_or(String::new(), |p| format!(" of {p}"));
    say!("{}  {}{of}", appearance.node, appearance.role);
    let names: Vec<&str> = appearance.owned.iter().map(NodeId::as_str).collect();
    say!("  not released yet: {} (quorum: {})", names.join(", "), appearance.quorum);
    for route in &appearance.routes {
        say!("route {}", output::text(route));
    }
    for missing in &appearance.missing {
        say!("missing: {missing}");
    }
    if appearance.missing.is_empty() && !begins {
        say!(
            "ready to release. To start, repeat this command with --begin {}\n  (the server \
             keeps running; this node no longer fails over, fences or votes)",
            appearance.node
        );
    }
}

/// The token of a node that has been released.
pub(super) fn saved_token(config: &AgentConfig) -> Option<String> {
    let text = os::read_text(config.state_dir.join(RELEASED)).ok()?;
    Some(text.split_whitespace().last()?.into())
}

/// Ends the agent and its guard for good, and leaves the server running. After an error, nothing has changed.
pub(super) async fn end_agent(config: &AgentConfig, own: &NodeReport) -> Result<(), String> {
    let mark = config.state_dir.join(RELEASED);
    let agent = Process::of(own.pids.agent).ok_or_else(|| {
        format!("the agent (process {}) is not running on this host", own.pids.agent)
    })?;
    // Write the marker file first, so that a restarted agent does not take the server back.
    let (time, token) = (os::wall().rfc3339(), word(&own.member));
    let text = format!("{time}; agent: {} {}; release token: {token}\n", agent.pid, agent.started);
    os::write_durably(&mark, &text).map_err(|error| format!("{}: {error}", mark.display()))?;
    end_processes(config).await
}

/// Ends the agent that the marker file names, and every guard. An interrupted release may have left either.
pub(super) async fn end_processes(config: &AgentConfig) -> Result<(), String> {
    let mark = config.state_dir.join(RELEASED);
    let named = || {
        let text = os::read_text(&mark).ok()?;
        let (pid, started) = text.split_once("agent: ")?.1.split(';').next()?.split_once(' ')?;
        Some(Process { pid: pid.parse().ok()?, started: started.parse().ok()? })
    };
    let agent = named().filter(Process::still_runs);
    // A frozen agent can neither kill the database nor start another guard.
    agent.inspect(|agent| os::signal(agent.pid, Signal::STOP));
    for process in guards_of(&config.state_dir).into_iter().filter_map(Process::of).chain(agent) {
        os::signal(process.pid, Signal::KILL);
        let began = os::now();
        while process.still_runs() && os::now().since(began) < GONE_WITHIN {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
        if process.still_runs() {
            let _ = std::fs::remove_file(&mark);
            agent.inspect(|agent| os::signal(agent.pid, Signal::CONT));
            return Err(format!(
                "process {} survived SIGKILL (does another user own it?)",
                process.pid
            ));
        }
    }
    Ok(())
}

async fn begin(config: &AgentConfig, own: &NodeReport, appearance: &Preflight) -> Result<Outcome> {
    if let Err(why) = end_agent(config, own).await {
        errln!("quorate: {why}; nothing was released");
        return Ok(Outcome::NotDone);
    }
    let mark = config.state_dir.join(RELEASED);
    let word = word(&own.member);
    say!("the agent and its guard have stopped; the release token is saved in {}", mark.display());
    if !own.pids.postmaster.is_some_and(os::runs) {
        errln!(
            "quorate: the server is no longer running. {0} is released (--released {0}={word}); \
             start the server manually (on a PostgreSQL primary, remove standby.signal first)",
            appearance.node
        );
        return Ok(Outcome::NotDone);
    }
    restore_settings(config, appearance.primary.as_ref()).await
}

/// Restores the server's settings for use without an agent, and says what was done.
pub(super) async fn restore(
    config: &AgentConfig,
    upstream: Option<&NodeId>,
) -> Result<Vec<String>, String> {
    let mut done = vec![];
    if let Some(postgres) = &config.postgres {
        for pooler in config.cluster.routes.iter().filter_map(|route| route.pooler()) {
            quorate_routing::pooler_files::stop_verifying(pooler).await?;
        }
        done = give_back(config, postgres, upstream).await?;
        if os::managers::is_patroni_paused(&postgres.data_dir).is_some() {
            done.push(give_to_patroni(postgres).await?);
        }
    }
    if let Some(redis) = PlainRedis::of(config) {
        done.extend(redis.give_back(config, upstream).await?);
    }
    Ok(done)
}

async fn restore_settings(config: &AgentConfig, upstream: Option<&NodeId>) -> Result<Outcome> {
    let node = &config.node.node_id;
    let outcome = match restore(config, upstream).await {
        Ok(done) => {
            for done in done {
                say!("{done}");
            }
            say!(
                "{node} is released: the server in {} is no longer managed. Disable the \
                 agent's unit and enable the server's. To adopt it again, first rename {}, \
                 which may hold saved WAL",
                config.data_dir().unwrap_or(Path::new("")).display(),
                config.state_dir.display()
            );
            Outcome::Done
        }
        Err(why) => {
            errln!(
                "quorate: {node} is released, but its settings were not restored: {why}; run the \
                 same command to retry (on a standby, add --primary)"
            );
            Outcome::Unknown
        }
    };
    let token = saved_token(config).unwrap_or_default();
    say!("when you release the next node, pass: --released {node}={token}");
    Ok(outcome)
}
