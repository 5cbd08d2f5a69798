//! `quorate lab`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use clap::{Args, Subcommand};
use color_eyre::Result;
use quorate_lab::{Engine, Lab, Layout, NodeState, Options, PlaneState, What, load, measure, net};
use quorate_model::text::counted;
use quorate_model::topology::Strategy;
use quorate_os::errln;
use quorate_pgdata::programs::{ProgramError, Programs};
use quorate_presentation::SIMULATED;

use crate::Outcome;
use crate::output::say;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Directory of the lab.
    #[arg(long, global = true, default_value = "/tmp/quorate-lab")]
    dir: PathBuf,
    /// In a lab with several clusters, the one to act on: lab (the default), lab-2 and so on.
    #[arg(long, global = true, value_name = "ID")]
    cluster: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a lab and wait until it accepts writes.
    Up(Up),
    /// Show the addresses and processes of the lab's nodes.
    Status {
        /// Output format: `table` or `json`.
        #[arg(long, default_value = "table")]
        output: String,
    },
    /// Insert numbered rows, then count the acknowledged rows that are lost.
    Load {
        /// Duration of the load.
        #[arg(long, default_value = "10s", value_parser = quorate_model::time::parse_duration)]
        time: Duration,
        /// Output format: `table` or `json`.
        #[arg(long, default_value = "table")]
        output: String,
    },
    /// Measure write downtime over repeated failures or switchovers.
    Measure {
        /// Event to apply to the primary in each run.
        #[arg(value_enum)]
        event: measure::Event,
        /// Number of runs.
        #[arg(long, default_value_t = 20)]
        runs: usize,
        /// Also measure a baseline of three unmanaged servers, and report the ratio.
        ///
        /// Baseline runs alternate with the lab's. Available for `kill` and `switchover`.
        #[arg(long)]
        floor: bool,
        #[command(flatten)]
        workload: quorate_lab::workload::Workload,
        /// Output format: `table` or `json`.
        #[arg(long, default_value = "table")]
        output: String,
    },
    /// Kill a node's server, agent or both with SIGKILL.
    Kill {
        /// Name of the node, `plane` for the leading plane, `etcd` or `pgbouncer`.
        #[arg(required_unless_present = "region")]
        node: Option<String>,
        /// Kill everything in this region, with the control plane if it is there.
        #[arg(long, conflicts_with_all = ["node", "what"])]
        region: Option<String>,
        /// Processes to kill.
        #[arg(long, value_enum, default_value = "postgres")]
        what: What,
    },
    /// Freeze a node's agent, server or both with SIGSTOP.
    Freeze {
        /// Name of the node, or `plane` for the leading plane.
        node: String,
        /// Processes to freeze.
        #[arg(long, value_enum, default_value = "agent")]
        what: What,
    },
    /// Partition a node from the other nodes and the control plane.
    ///
    /// Blocks agent and replication traffic. Clients can still reach the node's database.
    Cut {
        /// Name of the node.
        #[arg(required_unless_present = "region")]
        node: Option<String>,
        /// Partition this region from the others.
        #[arg(long, conflicts_with = "node")]
        region: Option<String>,
        /// With --region: cut only its link to this region.
        #[arg(long, value_name = "REGION", requires = "region", conflicts_with = "node")]
        from: Option<String>,
    },
    /// Stage an ordinary incident inside a node's server.
    Stage {
        /// The incident.
        #[arg(value_enum)]
        incident: quorate_model::staged_incident::Incident,
        /// Name of the node.
        node: String,
    },
    /// Undo a partition, freeze or kill.
    ///
    /// Restores the node's network, resumes frozen processes and restarts a dead agent.
    Heal {
        /// Name of the node, `plane` for all planes, `etcd` or `pgbouncer`.
        #[arg(required_unless_present = "region")]
        node: Option<String>,
        /// Heal everything in this region, and its links.
        #[arg(long, conflicts_with = "node")]
        region: Option<String>,
    },
    /// Stop all of the lab's processes and delete its directory.
    Down {
        /// Keep the directory.
        #[arg(long)]
        keep: bool,
    },
    /// Run the proxy between the nodes (started by `up`).
    #[command(hide = true)]
    Net,
}

pub(super) fn run(arguments: Arguments) -> Result<Outcome> {
    let (dir, cluster) = (arguments.dir, arguments.cluster);
    let open = || -> Result<Lab> {
        let first = Lab::open(&dir)?;
        let Some(id) = cluster.as_deref().filter(|id| *id != "lab") else { return Ok(first) };
        let other = first
            .others()
            .into_iter()
            .find(|other| other.cluster().is_some_and(|own| own.as_str() == id));
        other.ok_or_else(|| color_eyre::eyre::eyre!("this lab has no cluster {id:?}"))
    };
    match arguments.command {
        Command::Up(wanted) => up(&dir, wanted)?,
        Command::Status { output } => status(&open()?, &output)?,
        Command::Load { time, output } => {
            write_load(&open()?, time, &output)?;
        }
        Command::Measure { event, runs, floor, workload, output } => {
            let mut lab = open()?;
            let message = |i: usize, r: &load::Report| {
                errln!(
                    "  run {i}: outage {:.1} ms, lost {}, overlaps {}",
                    r.longest_outage_ms,
                    r.lost,
                    r.overlaps
                )
            };
            let figures = crate::runtime()?
                .block_on(measure::run_under(workload, &mut lab, event, runs, floor, message))?;
            if output == "json" {
                crate::output::json(&figures);
            } else {
                let best = figures.outages_ms.first().copied().unwrap_or(0.0);
                say!(
                    "{event:?}: outage median {:.0} ms [{best:.0}–{:.0}] over {} runs; \
                     acknowledged {}, lost {}, failed {}, unknown {}, overlaps {}, unverified \
                     runs {}",
                    figures.median_ms,
                    figures.worst_ms,
                    figures.outages_ms.len(),
                    figures.acknowledged,
                    figures.lost,
                    figures.failed,
                    figures.unknown,
                    figures.overlaps,
                    figures.unverified
                );
                if !figures.floors_ms.is_empty() {
                    say!(
                        "unmanaged baseline: median {:.0} ms over {} alternating runs; quorate \
                         takes {:.2} times as long",
                        figures.floor_median_ms,
                        figures.floors_ms.len(),
                        figures.median_ms / figures.floor_median_ms
                    );
                }
            }
        }
        Command::Kill { region: Some(region), .. } => {
            say!("killed {:?}", open()?.kill_region(&region)?)
        }
        Command::Kill { node, what, .. } => match &*node.unwrap_or_default() {
            "plane" => Lab::open(&dir)?.kill_plane()?,
            "etcd" => Lab::open(&dir)?.kill_etcd()?,
            "pgbouncer" => open()?.kill_pgbouncer()?,
            node => say!("killed {:?}", open()?.kill(node, what)?),
        },
        Command::Freeze { node, .. } if node == "plane" => {
            say!("froze [{}]", Lab::open(&dir)?.freeze_plane()?)
        }
        Command::Freeze { node, what } => {
            say!("froze {:?}", open()?.freeze(&node, what, true)?)
        }
        Command::Cut { region: Some(region), from, .. } => {
            open()?.cut_region(&region, from.as_deref())?
        }
        Command::Cut { node, .. } => open()?.cut(&node.unwrap_or_default())?,
        Command::Stage { incident, node } => {
            let lab = open()?;
            let staging = lab.stage(incident, &node, || say!("The incident has begun on {node}."));
            crate::runtime()?.block_on(staging).map_err(color_eyre::eyre::Error::msg)?
        }
        Command::Heal { region: Some(region), .. } => open()?.heal_region(&region)?,
        Command::Heal { node, .. } => match &*node.unwrap_or_default() {
            "plane" => Lab::open(&dir)?.start_plane()?,
            "etcd" => Lab::open(&dir)?.start_etcd()?,
            "pgbouncer" => open()?.start_pgbouncer()?,
            node => open()?.heal(node)?,
        },
        Command::Down { keep } => Lab::open(&dir)?.down(keep)?,
        Command::Net => {
            let links = serde_json::from_str(&std::fs::read_to_string(dir.join("links.json"))?)?;
            crate::runtime()?.block_on(net::run(&dir, links))?;
        }
    }
    Ok(Outcome::Done)
}

#[derive(Debug, clap::Args)]
struct Up {
    /// The database, and what runs it.
    #[arg(long, value_enum, default_value = "postgres", conflicts_with = "simulated")]
    engine: Engine,
    /// Number of nodes.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Number of clusters, which share one control plane (1 to 32).
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=32))]
    clusters: u8,
    /// Number of control planes (1 to 5); several share an etcd, which has to be installed.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5), conflicts_with = "no_plane")]
    planes: u8,
    /// Number of regions to spread the nodes over; default: 1, or one for each group of --layout.
    #[arg(long)]
    regions: Option<usize>,
    /// The databases of each region, and `w` for a witness, such as 2+2+w.
    ///
    /// Commits wait for a standby in another region, and the control plane is beside the witness.
    /// `2+w --regions 1` is two databases and a witness in one place.
    #[arg(long, conflicts_with = "nodes")]
    layout: Option<Layout>,
    /// Two or three regions, each with a cluster that accepts writes; needs PostgreSQL 17 and PgBouncer.
    #[arg(long, value_name = "N", value_parser = ["2", "3"], hide_possible_values = true)]
    #[arg(conflicts_with_all = ["engine", "clusters", "regions", "layout"])]
    #[arg(conflicts_with_all = ["asynchronous", "no_plane", "simulated"])]
    active_active: Option<String>,
    /// Round trip to add between regions, such as 30ms.
    #[arg(long, default_value = "0s", value_parser = quorate_model::time::parse_duration)]
    region_delay: Duration,
    /// Use synchronous replication with one standby (the default).
    #[arg(long, conflicts_with = "asynchronous")]
    sync: bool,
    /// Use asynchronous replication. With Redis alone, `lab load` then does not use WAIT.
    #[arg(long = "async", id = "asynchronous")]
    asynchronous: bool,
    /// With --async: fail over automatically within this estimated lag, such as 5s.
    #[arg(long, value_name = "DURATION", requires = "asynchronous", value_parser = quorate_model::time::parse_duration)]
    accept_loss: Option<std::time::Duration>,
    /// Duration of the primary's lease; 0s for the default of `cluster.yaml`.
    #[arg(long, default_value = "2s", value_parser = quorate_model::time::parse_duration)]
    lease: Duration,
    /// Wait for an operator before a failover.
    #[arg(long)]
    manual: bool,
    /// Require this many approvers for every plan that an operator executes (0 to 8).
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=8))]
    approvals: u8,
    /// Also start a PgBouncer that follows the primary.
    #[arg(long, conflicts_with = "simulated")]
    pgbouncer: bool,
    /// Archive to a pgBackRest repository, make a first backup, and schedule more.
    #[arg(long, conflicts_with_all = ["simulated", "no_plane"])]
    backups: bool,
    /// Do not start a control plane.
    #[arg(long)]
    no_plane: bool,
    /// Use simulated databases (the default if PostgreSQL is not installed).
    #[arg(long)]
    simulated: bool,
    /// Directory with the PostgreSQL binaries.
    #[arg(long, value_name = "DIR", conflicts_with = "simulated")]
    postgres: Option<PathBuf>,
    /// Ask for no passwords. Every user of this machine can then run programs as the lab's user.
    #[arg(long)]
    trust: bool,
}

fn up(dir: &Path, wanted: Up) -> Result<()> {
    let Up {
        engine,
        nodes,
        clusters,
        planes,
        regions,
        layout,
        region_delay,
        active_active,
        asynchronous,
        accept_loss,
        lease,
        manual,
        approvals,
        pgbouncer,
        backups,
        no_plane,
        simulated,
        postgres,
        trust,
        sync: _,
    } = wanted;

    let options = Options {
        nodes,
        region_delay_ms: u64::try_from(region_delay.as_millis())?,
        synchronous_standbys: usize::from(!asynchronous),
        accept_loss_ms: accept_loss.map(|lag| lag.as_millis().try_into()).transpose()?,
        lease_ms: u64::try_from(lease.as_millis())?,
        strategy: if manual { Strategy::Manual } else { Strategy::Automatic },
        approvals: approvals.into(),
        clusters: clusters.into(),
        planes: planes.into(),
        plane: !no_plane,
        pgbouncer,
        backups,
        engine,
        simulated: simulated
            || (engine == Engine::Postgres
                && postgres.is_none()
                && active_active.is_none()
                && must_simulate()?),
        postgres: postgres.map(|p| p.canonicalize()).transpose()?,
        is_private: !trust,
        ..Options::default()
    };
    let mut options = layout.into_iter().fold(options, Options::with_layout);
    options.regions = regions.unwrap_or(options.regions);
    let options = match active_active.as_deref() {
        Some("3") => options.three_writers(),
        Some(_) => options.active_active(),
        None => options,
    };
    let lab = Lab::create(dir, options, &std::env::current_exe()?, |step| errln!("  {step}"))?;
    errln!("  waiting until the lab accepts writes");
    let others = lab.others();
    for one in [&lab].into_iter().chain(&others) {
        let ready = crate::runtime()?.block_on(one.target().prepare(Duration::from_secs(60)));
        ready.map_err(color_eyre::eyre::Error::msg)?;
        crate::runtime()?.block_on(measure::await_protection(one))?;
        if backups {
            errln!("  making the first backup");
            one.back_up()?;
        }
    }
    if backups {
        lab.start_schedules()?;
    }
    active_active.iter().for_each(|_| errln!("  creating the table notes and its link"));
    crate::runtime()?.block_on(lab.create_link())?;

    print_next_steps(&lab, active_active.is_some());
    Ok(())
}

fn print_next_steps(lab: &Lab, is_active_active: bool) {
    let others = lab.others();
    let Options { approvals, backups, .. } = lab.state.options;
    say!("The lab in {} accepts writes.", lab.dir().display());
    for n in lab.status() {
        say!("{:<8} {}", n.node_id, addresses(lab, &n));
    }
    lab.login_hint().inspect(|hint| say!("To log in: {hint}"));
    if let Some(port) = lab.pgbouncer_port() {
        say!("Through PgBouncer: psql -h 127.0.0.1 -p {port} -U postgres");
    }
    if is_active_active {
        say!("That is lab in region-1.");
        for (number, port) in (2..).zip(others.iter().filter_map(Lab::pgbouncer_port)) {
            say!("lab-{number} in region-{number}: psql -h 127.0.0.1 -p {port} -U postgres");
        }
        say!("Write in any: INSERT INTO notes (body) VALUES ('hello')");
        say!("See the link with: quorate link status --cluster lab");
    } else if !others.is_empty() {
        say!("That is the cluster lab. The others: quorate lab status --cluster lab-2, and so on");
    }
    if backups {
        say!("Try: quorate schedule list, or quorate restore --to-copy --to-time 10s");
    }
    let operator = lab.dir().join("operator");
    if operator != std::path::Path::new(crate::identity::LAB) {
        say!("Open the console with: quorate console --identity {}", operator.display());
    }
    if approvals > 0 {
        say!("Plans need {}. Approve as another user:", counted(approvals, "approval"));
        for name in lab.state.options.approvers() {
            let identity = lab.identity(name);
            say!("  quorate approve DIGEST --reason TEXT --identity {}", identity.display());
        }
    }
}

/// Writes to the lab for `time`, and prints what became of the writes.
fn write_load(lab: &Lab, time: Duration, output: &str) -> Result<()> {
    let target = lab.target();
    let report = crate::runtime()?.block_on(async {
        target.prepare(Duration::from_secs(30)).await?;
        let stop = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&stop);
        quorate_os::tasks::spawn(async move {
            tokio::select! {
                () = tokio::time::sleep(time) => {}
                _ = tokio::signal::ctrl_c() => {}
            }
            end.store(true, std::sync::atomic::Ordering::SeqCst);
        });
        Ok::<_, String>(load::run(&target, stop, Arc::new(AtomicU64::new(0))).await)
    });
    let report = report.map_err(color_eyre::eyre::Error::msg)?;
    if output == "json" {
        say!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        say!("acknowledged    {:>10}", report.acknowledged);
        say!("failed          {:>10}", report.failed);
        say!("unknown         {:>10}", report.unknown);
        match report.unverified.as_str() {
            "" => say!("lost            {:>10}", report.lost),
            why => say!("lost               unknown: {why}"),
        }
        say!("longest outage  {:>10.1} ms", report.longest_outage_ms);
        say!("overlaps        {:>10}", report.overlaps);
    }
    Ok(())
}

/// Whether the lab must use simulated databases for lack of a usable PostgreSQL. Prints the reason.
pub(super) fn must_simulate() -> Result<bool> {
    match Programs::find(None) {
        Ok(_) => Ok(false),
        Err(error @ (ProgramError::Missing(_) | ProgramError::Unsupported { .. })) => {
            errln!("quorate: {error}. The lab uses simulated databases instead");
            Ok(true)
        }
        Err(error) => Err(error.into()),
    }
}

/// Where clients reach a node.
fn addresses(lab: &Lab, node: &NodeState) -> String {
    if lab.state.options.is_witness(&node.node_id) {
        return "no database".into();
    }
    let has_postgres = lab.state.options.engine.database() != quorate_model::DatabaseKind::Redis;
    let ports = [
        ("postgres", has_postgres.then_some(node.postgres_port)),
        ("redis", node.redis_port),
        ("sentinel", node.sentinel_port),
    ];
    let mut all: Vec<String> = ports
        .into_iter()
        .filter_map(|(what, port)| Some(format!("{what} {}:{}", node.host, port?)))
        .collect();
    all.extend(
        (!node.http_address.is_empty())
            .then(|| format!("health check http://{}/primary", node.http_address)),
    );
    all.join("  ")
}

fn status(lab: &Lab, output: &str) -> Result<()> {
    let nodes = lab.status();
    // The planes belong to the first cluster's lab.
    let first = lab.identity("operator").parent().map(Lab::open).transpose()?;
    let planes = first.as_ref().unwrap_or(lab);
    if output == "json" {
        let plane = serde_json::json!({
            "address": lab.plane_address(), "http_address": lab.plane_http_address(), "pid": planes.plane_pid(),
            "api_address": lab.plane_api_address(true), "api_plain_address": lab.plane_api_address(false),
        });
        let document = serde_json::json!({
            "dir": lab.dir(), "plane": plane, "identity": lab.identity("operator"), "options": lab.state.options, "nodes": nodes,
            "planes": planes.planes(), "etcd_pid": planes.etcd_pid(),
            "pgbouncer_port": lab.pgbouncer_port(), "pgbouncer_pid": lab.pgbouncer_pid(),
        });
        say!("{}", serde_json::to_string_pretty(&document)?);
        return Ok(());
    }
    if lab.state.options.simulated {
        say!("{SIMULATED}");
    }
    let process =
        |pid: Option<u32>| pid.map_or("not running".to_owned(), |pid| format!("pid {pid}"));
    match &planes.planes()[..] {
        [only] => say!("plane    {}  {}", only.address, process(only.pid)),
        several => {
            for PlaneState { name, address, pid, leads } in several {
                say!(
                    "{name:<8} {address}  {}{}",
                    process(*pid),
                    if *leads { "  leader" } else { "" }
                );
            }
            say!("etcd     {}", process(planes.etcd_pid()));
        }
    }
    if let Some(port) = lab.pgbouncer_port() {
        say!("pgbouncer 127.0.0.1:{port}  {}", process(lab.pgbouncer_pid()));
    }
    lab.login_hint().inspect(|hint| say!("To log in: {hint}"));
    for n in nodes {
        let pid = |p: Option<u32>| p.map_or("-".to_owned(), |p| p.to_string());
        if lab.state.options.engine != Engine::Postgres || lab.state.options.is_witness(&n.node_id)
        {
            let runner = lab.state.options.engine.supervisor().map_or("agent", |tool| tool.name());
            let (server, agent) =
                (pid(n.pids.postmaster), pid(Some(n.pids.agent).filter(|p| *p > 0)));
            let cut = if n.cut { "  PARTITIONED" } else { "" };
            say!(
                "{:<8} {:<8} {}  server pid {server}  {runner} pid {agent}{cut}",
                n.node_id,
                n.role,
                addresses(lab, &n)
            );
            continue;
        }
        say!(
            "{:<8} {:<8} postgres {}:{} (pid {})  agent {} (pid {})  health check http://{}  \
             guard {}{}",
            n.node_id,
            n.role,
            n.host,
            n.postgres_port,
            pid(n.pids.postmaster),
            n.agent_address,
            pid(Some(n.pids.agent).filter(|p| *p > 0)),
            n.http_address,
            pid(n.pids.guard),
            if n.cut { "  PARTITIONED" } else { "" }
        );
    }
    Ok(())
}
