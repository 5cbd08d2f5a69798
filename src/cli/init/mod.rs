//! `quorate init`: writes the configuration, certificates and keys of a new cluster.

mod from_backup;
mod layout;
pub(super) mod next_steps;
mod production;

use std::io::{IsTerminal as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::Args;
use color_eyre::Result;
use quorate_config as config;
use quorate_model::DatabaseKind;
use quorate_os::{err, errln};
use quorate_pgdata::conf as postgres_files;
use quorate_pgdata::paths::ServerPaths;
use quorate_setup::deployment::{Member, POSTGRES_PORT};
use quorate_setup::installation::Installation;
use quorate_setup::pki::Kind;
use quorate_setup::{Deployment, SetupError};
use quorate_supervised::Import;
use quorate_wire::address::Address;

use crate::Outcome;
use crate::output::say;
use from_backup::FromBackup;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The cluster's name.
    #[arg(long)]
    cluster: Option<String>,
    /// A database server. Repeat for each one, with the primary first.
    #[arg(long, value_name = "NAME=HOST[:PORT]")]
    node: Vec<NamedAddress>,
    /// A node that votes but has no database. Can be repeated.
    #[arg(long, value_name = "NAME=HOST")]
    witness: Vec<NamedAddress>,
    /// The control plane's address; default: the last node's host, port 7430. With --etcd, repeat it for each plane.
    #[arg(long, value_name = "HOST[:PORT]")]
    plane: Vec<Address>,
    /// Run a plane and an etcd member on this many of the nodes' hosts, so that any host may be lost.
    ///
    /// Default: 1, which needs no etcd; 3 if you are asked for the servers, and there are three hosts.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["plane", "etcd", "add_to"], value_parser = ["1", "3", "5"])]
    planes: Option<String>,
    /// Add the cluster to the plane, the users and the authority that an earlier `init` wrote to DIR.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["plane", "user", "auditor"])]
    add_to: Option<PathBuf>,
    /// A region with its nodes, and `plane` if the control plane is there. Repeat for each region.
    ///
    /// With servers in several regions, commits wait for a standby outside the primary's.
    #[arg(long, value_name = "NAME=NODE,...", value_parser = region)]
    region: Vec<(String, Vec<String>)>,
    /// A user who operates the cluster and approves plans. Can be repeated.
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// A user with read-only access. Can be repeated.
    #[arg(long, value_name = "NAME")]
    auditor: Vec<String>,
    /// The directory to write; default: quorate-CLUSTER.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The servers' data directory, in which {node} stands for the node's name; default: that of
    /// the server running on this host.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The directory of the servers' Unix socket; default: that of the running server, or
    /// /run/postgresql.
    #[arg(long, value_name = "DIR")]
    socket_dir: Option<PathBuf>,
    /// The PostgreSQL superuser that the agents connect as; default: postgres, or that of --from-backup.
    #[arg(long, value_name = "NAME")]
    superuser: Option<String>,
    /// A file in .pgpass format with that superuser's password, for connections between servers; default:
    /// `quorate install` creates a role for them.
    #[arg(long, value_name = "FILE")]
    passfile: Option<PathBuf>,
    /// The agents' port. Health checks use the next one, and agents on one machine count upwards.
    #[arg(long, value_name = "PORT", default_value_t = 7420)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    agent_port: u16,
    #[command(flatten)]
    production: production::ProductionArguments,
    #[command(flatten)]
    from_backup: from_backup::FromBackupArguments,
    #[command(flatten)]
    layout: layout::LayoutArguments,
}

#[derive(Clone, Debug)]
pub(super) struct NamedAddress(pub(super) String, pub(super) Address);

impl FromStr for NamedAddress {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (name, address) =
            text.split_once('=').ok_or("expected NAME=HOST, such as db1=10.0.0.1")?;
        Ok(Self(name.to_owned(), address.parse()?))
    }
}

fn region(text: &str) -> Result<(String, Vec<String>), String> {
    let split = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, nodes) = split.ok_or("expected NAME=NODE,..., such as east=db1,db2")?;
    Ok((name.to_owned(), nodes.split(',').map(|node| node.trim().to_owned()).collect()))
}

/// Asks for one or more values of a missing flag, until the answer is valid.
fn ask<T: FromStr<Err: std::fmt::Display>>(question: &str, flag: &str) -> Result<Vec<T>> {
    let missing = || SetupError::Invalid(format!("{flag} is required; see `quorate init --help`"));
    while std::io::stdin().is_terminal() {
        err!("{question}: ");
        std::io::stderr().flush()?;
        let mut answer = String::new();
        if std::io::stdin().read_line(&mut answer)? == 0 {
            break;
        }
        let words = answer.split(|c: char| c.is_whitespace() || c == ',');
        match words.filter(|w| !w.is_empty()).map(str::parse).collect::<Result<Vec<T>, _>>() {
            Ok(values) if values.is_empty() => {}
            Ok(values) => return Ok(values),
            Err(why) => errln!("{why}"),
        }
    }
    Err(missing().into())
}

impl Arguments {
    /// A node's paths. For a remote node, they are assumed to be those of this host's server.
    fn server(
        &mut self,
        NamedAddress(name, address): &NamedAddress,
        backup: Option<&FromBackup>,
    ) -> Result<ServerPaths> {
        let port = address.port.unwrap_or(POSTGRES_PORT);
        let running = backup.is_none().then(|| ServerPaths::running(&address.host, port)).flatten();
        if running.is_none() && backup.is_none() && self.data_dir.is_none() {
            let unseen = format!("no server of this user runs on this host at port {port}");
            let question = format!("Data directory of {name} ({unseen})");
            let answer: Vec<String> = ask(&question, &format!("{unseen}, so --data-dir"))?;
            self.data_dir = Some(answer.join(" "));
        }
        let given = self.data_dir.as_ref().map(|dir| dir.replace("{node}", name));
        let given = given.map(|dir| config::whole(Path::new(&dir)));
        let mut paths = match (running, given) {
            (Some(running), None) => running,
            (Some(running), Some(given)) if config::real(&given) == running.data_dir => running,
            (_, given) if let Some(backup) = backup => {
                backup.paths(&given.unwrap_or(backup.data_dir()))
            }
            (_, given) => ServerPaths::of(&given.unwrap_or_default()),
        };
        if let Some(socket_dir) = &self.socket_dir {
            paths.socket_dir = config::whole(socket_dir);
        }
        Ok(paths)
    }

    /// The cluster, and what could not be carried over from Patroni or Sentinel.
    fn deployment(mut self, backup: Option<&FromBackup>) -> Result<(Deployment, Vec<String>)> {
        let Import { cluster, nodes, mut layout, mut notes } =
            self.layout.import(self.cluster.as_ref())?;
        self.node.extend(nodes.into_iter().map(|(name, address)| NamedAddress(name, address)));
        let cluster = match self.cluster.take().or(layout.source.map(|_| cluster)) {
            Some(name) => name,
            None => ask::<String>("Cluster name", "--cluster")?.join(" "),
        };
        let is_free = self.node.is_empty() && self.plane.is_empty();
        if self.node.is_empty() {
            self.node = ask("Servers as NAME=HOST[:PORT], with the primary first", "--node")?;
        }
        if self.user.is_empty() && self.add_to.is_none() {
            self.user = ask("Names of the operators", "--user")?;
        }
        let mut nodes = vec![];
        for node in std::mem::take(&mut self.node) {
            let server = (layout.engine != DatabaseKind::Redis)
                .then(|| self.server(&node, backup))
                .transpose()?;
            nodes.push(Member { name: node.0, address: node.1, server });
        }
        let (primary, servers) = (&nodes[0], nodes.len());
        let is_standby = |paths: &ServerPaths| paths.data_dir.join("standby.signal").exists();
        if primary.address.is_loopback() && primary.server.as_ref().is_some_and(is_standby) {
            let why = format!("{} is a standby; list the primary first", primary.name);
            return Err(SetupError::Invalid(why).into());
        }
        // Commits go on waiting for as many standbys as they do now.
        let own = primary.server.as_ref().filter(|_| backup.is_none()).and_then(|paths| {
            let main =
                paths.config_file.clone().unwrap_or_else(|| paths.data_dir.join("postgresql.conf"));
            let name = "synchronous_standby_names";
            let setting = postgres_files::auto_value(&paths.data_dir, name)
                .or_else(|| postgres_files::configured_value(&main, name))?;
            Some(quorate_model::conf::standbys_waited_for(&setting))
        });
        if let Some(count) = own.filter(|count| (2..servers).contains(count)) {
            layout.synchronous_standbys.get_or_insert(count);
        }
        let witness = |NamedAddress(name, address)| Member { name, address, server: None };
        nodes.extend(self.witness.into_iter().map(witness));
        let last = Address { port: None, ..nodes[nodes.len() - 1].address.clone() };
        let operators = self.user.into_iter().map(|name| (name, Kind::Operator));
        let auditors = self.auditor.into_iter().map(|name| (name, Kind::Auditor));
        layout.production = self.production.production()?;
        layout.more_planes = self.plane.iter().skip(1).cloned().collect();
        let former = backup
            .map(|backup| backup.found.carried.superuser.clone())
            .filter(|name| !name.is_empty());
        let mut deployment = Deployment {
            layout,
            cluster,
            nodes,
            plane: self.plane.into_iter().next().unwrap_or(last),
            regions: self.region,
            agent_port: self.agent_port,
            users: operators.chain(auditors).collect(),
            superuser: self.superuser.or(former).unwrap_or("postgres".into()),
            passfile: self.passfile.as_deref().map(config::read_text).transpose()?,
        };
        self.layout.complete(&mut deployment, servers)?;
        if let Some(backup) = backup {
            backup.complete(&mut deployment)?;
        }
        let is_spread = is_free
            && deployment.nodes.len() >= 3
            && !deployment.is_local()
            && deployment.layout.etcd.is_empty()
            && deployment.regions.iter().all(|(_, names)| !names.contains(&"plane".into()));
        if let count @ 2.. =
            self.planes.map_or(Ok(if is_spread { 3 } else { 1 }), |count| count.parse())?
        {
            deployment.place_planes(count)?;
        }
        if deployment.voters().count() < 3 && std::mem::take(&mut deployment.layout.commits_alone) {
            notes.push("with two voters, writes stop when either one fails".into());
        }
        Ok((deployment, notes))
    }
}

pub(super) fn run(arguments: Arguments) -> Result<Outcome> {
    crate::pki::outcome(write(arguments))
}

fn write(mut arguments: Arguments) -> Result<()> {
    let out = arguments.out.take();
    let base = arguments.add_to.as_deref().map(Installation::open).transpose()?;
    arguments.plane.extend(base.iter().flat_map(|base| base.planes.clone()));
    let backup = arguments.from_backup.read()?;
    let (deployment, notes) = arguments.deployment(backup.as_ref())?;
    let out = out.unwrap_or_else(|| format!("quorate-{}", deployment.cluster).into());
    match &base {
        Some(base) => base.add(&deployment, &out)?,
        None => deployment.files()?.write(&out)?,
    }
    let servers = deployment.nodes.iter().zip(deployment.node_directories());
    let servers = servers.filter(|(node, _)| node.server.is_some() && !deployment.is_local());
    let servers = Vec::from_iter(servers.map(|(_, directory)| out.join(directory)));
    if let Some(backup) = &backup {
        backup.files(&deployment)?.write(&out)?;
        say!("{}", backup.summary(&deployment));
    } else if let Some(first) =
        servers.first().and_then(|own| config::AgentConfig::read(&own.join("agent.yaml")).ok())
    {
        crate::install::needs::record(&first, &servers)?;
    }
    // An agent runs as the owner of its data directory, and never as root.
    let owner = next_steps::data_dir(&deployment, &deployment.nodes[0])
        .and_then(|data_dir| data_dir.metadata().ok());
    let owner = owner.filter(|_| deployment.is_local() && rustix::process::geteuid().is_root());
    let owner = owner.map(|data_dir| (data_dir.uid(), data_dir.gid()));
    if let Some(owner) = owner {
        for node in &deployment.nodes {
            quorate_os::files::give(&out.join("nodes").join(&node.name), owner)?;
        }
    }
    let steps =
        next_steps::NextSteps { deployment: &deployment, out: &out, base: base.as_ref(), owner };
    say!("{}", steps.text(&notes));
    if base.is_some() {
        return Ok(());
    }
    let plane = String::from_iter(deployment.planes().take(1).map(|(directory, ..)| directory));
    let (result, warnings) = config::Problem::warnings_of(|| {
        crate::resilience::warn(&out.join(plane).join("plane.yaml"))
    });
    result?;
    let users = config::Allowlist::read(&out.join("shared/allowlist.yaml"))?;
    for shortage in quorate_access::operators::shortages(&users) {
        errln!("quorate: warning: {shortage}. Hint: repeat --user");
    }
    warnings.iter().for_each(|warning| errln!("quorate: warning: {}", warning.what));
    Ok(())
}
