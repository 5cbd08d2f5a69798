//! `quorate attach`: the console on any PostgreSQL, or on a cluster that another tool runs.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_console as console;
use quorate_console::{Local, Options, Source};
use quorate_model::finding::Code;
use quorate_model::plan::Proposal;
use quorate_model::supervised::{Attempt, Supervisor, Tool};
use quorate_model::view::ClusterView;
use quorate_model::wording::joined;
use quorate_model::{NodeId, NotDone};
use quorate_os::errln;
use quorate_supervised::{Logins, Observer, POLL_INTERVAL};
use quorate_wire::redis::host_and_port;
use tokio::sync::mpsc;

use crate::Outcome;
use crate::console::{AppearanceArguments, runtime};
use crate::identity::refused;
use crate::output::{self, Format, say};

const GOODBYE: Duration = Duration::from_millis(5);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show any PostgreSQL server, or a primary and its standbys.
    ///
    /// The role needs `pg_monitor`. What a URL leaves out comes from the service file, the `PG*` variables and
    /// `~/.pgpass`, as with psql. The URLs of JDBC, SQLAlchemy and Prisma work too.
    #[command(disable_help_flag = true)]
    Postgres {
        /// URL or `keyword=value` string, such as `postgres://monitor@db1,db2/postgres`.
        #[arg(value_name = "URL")]
        urls: Vec<String>,
        /// Never prompt for a password.
        #[arg(long, short = 'w')]
        no_password: bool,
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        common: Common,
    },
    /// Show a PostgreSQL cluster that Patroni runs.
    Patroni {
        /// URL of a member's REST API, such as `http://db1:8008`; separate several with commas.
        url: String,
        /// Also query each member's server with this login, such as `user=monitor dbname=postgres`.
        #[arg(long, value_name = "LOGIN", conflicts_with = "print_config")]
        postgres: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Show a Redis that Sentinels run.
    Sentinel {
        /// Address of a Sentinel; separate several with commas.
        #[arg(value_name = "HOST:PORT")]
        address: String,
        /// The master name.
        name: String,
        /// ACL user for the Redis servers.
        #[arg(long, value_name = "USER")]
        redis_user: Option<String>,
        /// File with the Redis servers' password. Without access to them, the lag is unknown.
        #[arg(long, value_name = "FILE")]
        redis_password_file: Option<PathBuf>,
        #[command(flatten)]
        common: Common,
    },
    /// Show an etcd cluster, or move its leader.
    Etcd {
        /// Client URL of a member, such as `http://etcd1:2379`; separate several with commas.
        url: String,
        /// Transfer the leadership to this member, and exit. There is no approval or audit record.
        #[arg(long, value_name = "MEMBER", requires = "confirm")]
        move_leader: Option<String>,
        /// The name of the present leader, as a confirmation.
        #[arg(long, value_name = "LEADER", requires = "move_leader")]
        confirm: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Show the shards, slot coverage and lag of a Redis Cluster.
    RedisCluster {
        /// One node, or several separated by commas; the others are discovered.
        #[arg(value_name = "HOST:PORT")]
        address: String,
        #[command(flatten)]
        common: Common,
    },
}

/// The options of psql, for what the URLs leave out.
#[derive(Debug, Args)]
struct Place {
    /// Host or socket directory; separate several with commas. Without a value, print help.
    #[arg(long, short = 'h', num_args = 0..=1, default_missing_value = "")]
    host: Option<String>,
    /// Port.
    #[arg(long, short = 'p')]
    port: Option<String>,
    /// Database.
    #[arg(long, short = 'd')]
    dbname: Option<String>,
    /// Print help.
    #[arg(long, action = clap::ArgAction::HelpLong)]
    help: Option<bool>,
}

impl Place {
    fn options(&self) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("host", self.host.clone()),
            ("port", self.port.clone()),
            ("dbname", self.dbname.clone()),
        ]
    }
}

fn print_help() -> Result<Outcome> {
    let asked =
        crate::definition().try_get_matches_from(["quorate", "attach", "postgres", "--help"]);
    asked.err().map_or(Ok(()), |help| help.print())?;
    Ok(Outcome::Done)
}

#[derive(Debug, Args)]
struct Common {
    /// User to log in as.
    #[arg(long, short = 'U', visible_alias = "username")]
    user: Option<String>,
    /// File with that user's password.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// CA certificate (PEM). For Redis and PostgreSQL, this turns verified TLS on.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Print the state once instead of opening the console; the default without a terminal is `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
    /// Print one line, and exit 6 if the cluster is degraded, or 7 if it is critical or unknown.
    #[arg(long, conflicts_with = "print_config")]
    check: bool,
    /// List the findings with this code, but do not count them; repeat it, or separate several with commas.
    #[arg(long, value_name = "CODE", value_delimiter = ',', hide_possible_values = true)]
    #[arg(value_parser = PossibleValuesParser::new(Code::WORDS))]
    ignore: Vec<String>,
    /// Print a cluster.yaml that adds this cluster to a control plane.
    #[arg(long, conflicts_with = "output")]
    print_config: bool,
    #[command(flatten)]
    appearance: AppearanceArguments,
}

impl Common {
    fn supervisor(&self, tool: Tool, endpoints: &str) -> Supervisor {
        Supervisor {
            tool,
            endpoints: endpoints.split(',').map(|endpoint| endpoint.trim().to_owned()).collect(),
            name: None,
            user: self.user.clone(),
            password_file: self.password_file.clone(),
            redis_user: None,
            redis_password_file: None,
            ca: self.ca.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
        }
    }
}

pub(super) fn run(Arguments { command }: &Arguments) -> Result<Outcome> {
    if matches!(command, Command::Postgres { place, .. } if place.host.as_deref() == Some("")) {
        return print_help();
    }
    let (common, mut supervisor) = supervisor_of(command);
    let logins = match command {
        Command::Postgres { place, .. } => {
            let logins = Logins::with(&supervisor, place.options()).map_err(|why| eyre!(why))?;
            supervisor.endpoints = logins.endpoints();
            Some(logins)
        }
        Command::Patroni { postgres: Some(login), .. } => {
            Some(Logins::of_members(login).map_err(|why| eyre!(why))?)
        }
        _ => None,
    };
    if let Some(ignored) = logins.as_ref().map(Logins::ignored).filter(|all| !all.is_empty()) {
        errln!("quorate: these options of the URL are ignored: {}", joined(ignored, ", "));
    }
    let supervisor =
        quorate_config::supervisor::check(Path::new(""), supervisor).map_err(|why| eyre!(why))?;
    let runtime = runtime()?;
    let may_prompt = std::io::stdin().is_terminal()
        && !matches!(command, Command::Postgres { no_password: true, .. });
    let is_single_poll =
        common.check || common.output.is_some() || !std::io::stdout().is_terminal();
    let may_retry = !is_single_poll && !common.print_config;
    let mut observer = match runtime.block_on(connect(&supervisor, logins, may_prompt, may_retry)) {
        Err(why) if common.check => {
            let line = format!("UNKNOWN: {}", output::text(&why));
            match common.output {
                Some(Format::Json) => errln!("{line}"),
                _ => say!("{line}"),
            }
            return Ok(Outcome::Critical);
        }
        connected => connected.map_err(|why| eyre!(why))?,
    };
    observer.ignored.clone_from(&common.ignore);
    let servers = observer.servers();
    if let Command::Etcd { move_leader: Some(to), confirm: Some(leader), .. } = command {
        return runtime.block_on(move_leader(&mut observer, leader, to));
    }
    if common.print_config {
        let mut view = observer.view();
        if let Some(listed) = servers.map(|servers| servers.addresses()) {
            view.nodes.retain(|node| listed.contains_key(&node.node));
        }
        say!("{}", cluster_file(&supervisor, &view)?);
    } else if is_single_poll {
        runtime.block_on(observer.time_waits());
        let is_strict = common.check || servers.is_some();
        let view = if is_strict { observer.view_without_grace() } else { observer.view() };
        crate::status::print(&view, common.output, common.check, false);
        // A server logs a connection that ends without its goodbye.
        drop((observer, servers));
        runtime.block_on(async { tokio::time::sleep(GOODBYE).await });
        if common.check {
            return Ok(Outcome::of_check(view.state));
        }
    } else {
        crate::console::need_terminal()?;
        crate::logging::to_file("console");
        let options = Options { read_only: true, ..common.appearance.options()? };
        let (views, inbox) = mpsc::channel(1);
        runtime.spawn(async move {
            let mut polls = tokio::time::interval(POLL_INTERVAL);
            polls.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            while views.send(observer.view()).await.is_ok() {
                polls.tick().await;
                observer.poll().await;
            }
        });
        let places = match servers.as_ref().filter(|_| supervisor.tool == Tool::Postgres) {
            Some(servers) => servers.addresses().into_values().collect(),
            None => supervisor.endpoints,
        };
        let local = Local { servers, lab: None };
        let console = console::run_with(Source::Views(places.join(","), inbox), options, local);
        runtime.block_on(console).map_err(|why| eyre!(why))?;
    }
    Ok(Outcome::Done)
}

/// What the arguments say about the tool that runs the cluster.
fn supervisor_of(command: &Command) -> (&Common, Supervisor) {
    match command {
        Command::Postgres { urls, common, .. } => {
            let mut supervisor = common.supervisor(Tool::Postgres, "");
            if !urls.is_empty() {
                supervisor.endpoints.clone_from(urls);
            }
            (common, supervisor)
        }
        Command::Patroni { url, common, .. } => (common, common.supervisor(Tool::Patroni, url)),
        Command::RedisCluster { address, common } => {
            (common, common.supervisor(Tool::RedisCluster, address))
        }
        Command::Etcd { url, common, .. } => (common, common.supervisor(Tool::Etcd, url)),
        Command::Sentinel { address, name, redis_user, redis_password_file, common } => {
            let name = Some(name.clone());
            let redis_user = redis_user.clone();
            let redis_password_file = redis_password_file.clone();
            (
                common,
                Supervisor {
                    name,
                    redis_user,
                    redis_password_file,
                    ..common.supervisor(Tool::Sentinel, address)
                },
            )
        }
    }
}

/// Asks once for the password of each user who needs one. With `may_retry`, a full server is no error.
async fn connect(
    supervisor: &Supervisor,
    mut logins: Option<Logins>,
    may_prompt: bool,
    may_retry: bool,
) -> Result<Observer, String> {
    let mut asked = vec![];
    loop {
        let observer = Observer::log_in(supervisor.clone(), logins.clone()).await?;
        let Some((servers, logins)) = observer.servers().zip(logins.as_mut()) else {
            return Ok(observer);
        };
        let user = servers.user_without_password();
        let Some(user) = user.filter(|user| may_prompt && !asked.contains(user)) else {
            // Patroni has something to show even if all its servers are down.
            let goes_on = supervisor.tool != Tool::Postgres || may_retry && servers.is_any_full();
            let failure = servers.failure().filter(|_| !goes_on);
            return failure.map_or(Ok(observer), Err);
        };
        let password =
            rpassword::prompt_password(format!("Password for user {}: ", output::text(&user)));
        logins.add_password(&user, &password.map_err(|error| error.to_string())?);
        asked.push(user);
    }
}

async fn move_leader(observer: &mut Observer, leader: &str, to: &str) -> Result<Outcome> {
    let plan = match observer.plan(Proposal { to: Some(NodeId::new(to)), ..Proposal::default() }) {
        Ok(plan) => plan,
        Err(refusal) => return Ok(refused(&refusal)),
    };
    if plan.demoted().map(NodeId::as_str) != Some(leader) {
        return Ok(refused(&NotDone::new(
            "confirm",
            format!("{leader:?} is not the leader; nothing was changed"),
        )));
    }
    if let Attempt::Refused(why) = observer.switch_over(&plan).await {
        return Ok(refused(&NotDone::new("plan", why)));
    }
    for _ in 0..25 {
        let view = observer.view();
        if view.primary.as_ref() == Some(&plan.to.node) {
            say!("{to} is the leader in term {}", view.epoch);
            return Ok(Outcome::Done);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        observer.poll().await;
    }
    Err(eyre!("the outcome is unknown: {}", observer.view().why))
}

/// Values are written as JSON, which is valid YAML whatever they contain.
fn cluster_file(supervisor: &Supervisor, view: &ClusterView) -> Result<String> {
    let plain = |name: &str| {
        name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-")
            .trim_matches('-')
            .to_owned()
    };
    let mut lines = vec![
        format!("cluster_id: {}", serde_json::json!(plain(&view.name))),
        format!("name: {}", serde_json::json!(view.name)),
        "regions: [default]\nsupervisor:".to_owned(),
    ];
    let section = serde_json::to_value(supervisor)?;
    let given = section.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    lines.extend(given.map(|(key, value)| format!("  {key}: {value}")));
    lines.push("nodes:".into());
    let first = view.primary.as_ref().or(view.nodes.first().map(|node| &node.node));
    for node in &view.nodes {
        let address = node.address.rsplit('/').next().unwrap_or_default();
        let (host, port) = host_and_port(address).unwrap_or((address, 0));
        let (name, port) = match supervisor.tool {
            Tool::Sentinel | Tool::RedisCluster => {
                (plain(address), format!(", redis_port: {port}"))
            }
            Tool::Postgres => (plain(node.node.as_str()), format!(", postgres_port: {port}")),
            Tool::Patroni | Tool::Etcd => (node.node.to_string(), String::new()),
        };
        let (name, host) = (serde_json::json!(name), serde_json::json!(host));
        let role = if Some(&node.node) == first { "primary" } else { "secondary" };
        lines.push(format!("  - {{node_id: {name}, hostname: {host}{port}, role: {role}, region: default, site: default}}"));
    }
    Ok(lines.join("\n"))
}
