//! The files in a lab's directory: certificates, and the same configuration files as in production.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use quorate_access::ApprovalKey;
use quorate_model::DatabaseKind;
use quorate_model::observation::SIMULATED;
use quorate_model::topology::Strategy;
use quorate_setup::authority::Usage;
use quorate_setup::{Authority, FileSet};
use serde::{Deserialize, Serialize};

use crate::engine::Engine;
use crate::ports::{PlanePorts, Ports};
use crate::regions::Layout;
use crate::supervisors;

/// The options of a lab.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Options {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of standbys that must acknowledge a commit. With Redis alone, any but 0 makes the
    /// test client use `WAIT 1`.
    pub synchronous_standbys: usize,
    /// The number of regions, assigned to nodes round-robin. A single region is named `local`.
    pub regions: usize,
    /// Lease in milliseconds; 0 for the default of `cluster.yaml`.
    pub lease_ms: u64,
    /// The policy's failover strategy.
    pub strategy: Strategy,
    /// Simulated databases instead of PostgreSQL.
    pub simulated: bool,
    /// Whether a plane is started.
    pub plane: bool,
    /// Whether agents are started.
    #[serde(default = "yes")]
    pub agents: bool,
    /// The stabilisation period after a role change, in seconds.
    pub stabilise_s: u64,
    /// The time after which a former primary may resume, in seconds.
    pub reclaim_after_s: u64,
    /// The directory of the PostgreSQL binaries; `None` searches for it.
    #[serde(default)]
    pub postgres: Option<PathBuf>,
    /// How many approvers a plan needs, at most 8; 0 writes no `rbac.yaml`.
    #[serde(default)]
    pub approvals: usize,
    /// The second identity is named [`SCRIPTED_APPROVER`], because a program signs with it.
    #[serde(default)]
    pub scripted_approver: bool,
    /// The regions in which the data may reside; empty for no residency rule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allowed_regions: Vec<String>,
    /// The number of clusters, which share one plane.
    #[serde(default = "one")]
    pub clusters: usize,
    /// The number of planes. Several share an etcd.
    #[serde(default = "one")]
    pub planes: usize,
    /// The database, and what runs it.
    #[serde(default)]
    pub engine: Engine,
    /// Whether clients can connect through a PgBouncer.
    #[serde(default)]
    pub pgbouncer: bool,
    /// The nodes of each region, in place of `nodes`; `None` for no witness and regions in turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
    /// The round trip that the proxy adds between regions, in milliseconds.
    #[serde(default)]
    pub region_delay_ms: u64,
    /// In one cluster of an active-active lab, the index of its region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home_region: Option<usize>,
    /// Whether the nodes archive to a pgBackRest repository, with scheduled backups.
    #[serde(default)]
    pub backups: bool,
    /// `max_lag` of `accept_estimated_loss`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_loss_ms: Option<u64>,
    /// Whether its databases ask for a password, and its directory is closed to other users.
    #[serde(default)]
    pub is_private: bool,
}

/// The files with a private lab's password: alone, and as libpq reads it.
pub(super) const PASSWORD: &str = "password";
pub(super) const PASSFILE: &str = "pgpass";

/// The name of the identity that approves requests in the demo and in solo drills.
pub(crate) const SCRIPTED_APPROVER: &str = "scripted-approver";

impl Options {
    /// The identities besides `operator` that can approve. There is always one, because overrides
    /// take two users.
    pub fn approvers(&self) -> impl Iterator<Item = &'static str> {
        let second = if self.scripted_approver { SCRIPTED_APPROVER } else { "second" };
        let names = [second, "third", "fourth", "fifth", "sixth", "seventh", "eighth", "ninth"];
        names.into_iter().take(self.approvals.max(1))
    }
}

fn one() -> usize {
    1
}

fn yes() -> bool {
    true
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: 3,
            regions: 1,
            synchronous_standbys: 1,
            accept_loss_ms: None,
            lease_ms: 2_000,
            strategy: Strategy::Automatic,
            simulated: false,
            plane: true,
            agents: true,
            stabilise_s: 5,
            reclaim_after_s: 10,
            postgres: None,
            approvals: 0,
            scripted_approver: false,
            allowed_regions: vec![],
            clusters: 1,
            planes: 1,
            engine: Engine::Postgres,
            pgbouncer: false,
            backups: false,
            layout: None,
            region_delay_ms: 0,
            home_region: None,
            is_private: false,
        }
    }
}

/// The unprivileged user that everything runs as when the lab is started by root.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct User {
    /// The login name.
    pub(crate) name: String,
    /// The numeric id that the lab's processes run under.
    pub uid: u32,
    /// The numeric id of the user's primary group.
    pub gid: u32,
}

impl User {
    /// `postgres` or else `nobody` when started by root; `None` otherwise.
    pub fn unprivileged() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            return None;
        }
        let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
        let find = |name: &str| {
            let line = passwd.lines().find(|l| l.split(':').next() == Some(name))?;
            let mut fields = line.split(':').skip(2);
            Some(User {
                name: name.into(),
                uid: fields.next()?.parse().ok()?,
                gid: fields.next()?.parse().ok()?,
            })
        };
        find("postgres").or_else(|| find("nobody"))
    }
}

type Written = Result<(), Box<dyn std::error::Error>>;

/// The id of a lab's cluster, counted from 0.
pub(super) fn cluster_id(index: usize) -> String {
    if index == 0 { "lab".into() } else { format!("lab-{}", index + 1) }
}

/// A cluster's directory in the lab. The first has the lab's own.
pub(super) fn home(index: usize) -> PathBuf {
    if index == 0 { PathBuf::new() } else { cluster_id(index).into() }
}

/// A plane's directory in the lab, counted from 0.
pub(super) fn plane_home(index: usize) -> String {
    if index == 0 { "plane".into() } else { format!("plane-{}", index + 1) }
}

/// The value of a `plane` key.
fn plane_list(ports: impl Iterator<Item = u16>) -> String {
    match &ports.map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>()[..] {
        [only] => only.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}

fn plane_file(
    options: &Options,
    index: usize,
    ports: PlanePorts,
    etcd: Option<(u16, u16)>,
) -> String {
    let clusters = match options.clusters {
        1 => "cluster: ../cluster.yaml\npolicy: ../policy.yaml",
        _ if index == 0 => "clusters: clusters",
        _ => "clusters: ../plane/clusters",
    };
    let mut text = format!(
        "{clusters}\nallowlist: ../allowlist.yaml\nstate_dir: state\naccept_revisions: true\n\
         listen: 127.0.0.1:{}\n\
         tls: {{ca: tls/ca.pem, cert: tls/cert.pem, key: tls/key.pem}}\nsimulated: {}\n",
        ports.listen, options.simulated
    );
    text.extend(options.backups.then_some("schedules: ../schedules.yaml\n"));
    let region = options.plane_region();
    text += &format!("region: {region}\n");
    if let Some((port, (tls, plain))) = ports.monitoring.zip(ports.api) {
        text += &format!(
            "http:\n  monitoring: 127.0.0.1:{port}\n  api: 127.0.0.1:{tls}\n  api_plain: 127.0.0.1:{plain}\n"
        );
    }
    if let Some((port, _)) = etcd.filter(|_| options.planes > 1) {
        text += &format!(
            "store:\n  etcd:\n    name: plane-{}\n    endpoints: [https://127.0.0.1:{port}]\n    \
             ca: tls/ca.pem\n    cert: tls/cert.pem\n    key: tls/key.pem\n    region: {region}\n",
            index + 1
        );
    }
    text
}

/// Writes every file of the lab. There is one set of ports for each cluster.
pub(super) fn write(dir: &Path, options: &Options, nodes: &[String], all: &[Ports]) -> Written {
    // The authority's key is never written to disk.
    let authority = Authority::new("quorate lab", None)?;
    let mut files = FileSet::default();
    let issue = |files: &mut FileSet, name: &str, directory: &str| {
        let issued = authority.issue(name, Usage::Service, None);
        issued.map(|issued| files.add_certificate(Path::new(directory), &authority, &issued))
    };
    let signers: Vec<&str> = std::iter::once("operator").chain(options.approvers()).collect();
    add_access(&mut files, options, nodes, &signers)?;
    let password = options.is_private.then(quorate_setup::bundle::password).transpose()?;
    if let Some(password) = &password {
        files.add_secret(PASSWORD.into(), format!("{password}\n"));
        files.add_secret(PASSFILE.into(), format!("*:*:*:*:{password}\n"));
    }
    for (index, ports) in all.iter().enumerate() {
        let link = crate::active_active::section(dir, &options.of_cluster(index), all);
        add_topology(&mut files, (dir, &options.of_cluster(index)), nodes, (index, ports), link)?;
        if let Some(port) = ports.pgbouncer {
            crate::pgbouncer::add_files(&mut files, (dir, &home(index)), port, password.as_deref());
        }
        match options.engine.supervisor() {
            Some(tool) => supervisors::add_files(&mut files, (dir, tool), options, ports)?,
            None => add_agents(&mut files, &authority, (dir, options), nodes, (index, ports))?,
        }
    }
    let (ports, several) = (all.first().ok_or("a lab needs a cluster")?, all.len() > 1);
    for (index, own) in ports.planes().into_iter().enumerate() {
        let home = plane_home(index);
        issue(&mut files, "plane", &format!("{home}/tls"))?;
        files.add(Path::new(&home).join("plane.yaml"), plane_file(options, index, own, ports.etcd));
    }
    if options.backups {
        files.add("schedules.yaml".into(), "jobs: []\n");
    }
    if ports.etcd.is_some() {
        issue(&mut files, "127.0.0.1", "etcd")?;
    }
    let mut addresses = format!(
        "plane: {}\n{}:\n",
        plane_list(ports.planes().iter().map(|plane| plane.listen)),
        if several { "clusters" } else { "agents" }
    );
    for (index, ports) in all.iter().enumerate() {
        if several {
            writeln!(addresses, "  {}:", cluster_id(index))?;
        }
        for (node, port) in ports.agent.iter().filter(|_| options.engine.supervisor().is_none()) {
            writeln!(addresses, "{}{node}: 127.0.0.1:{port}", if several { "    " } else { "  " })?;
        }
    }
    for operator in signers.into_iter().chain(["auditor"]) {
        issue(&mut files, operator, operator)?;
        files.add(
            Path::new(operator).join("identity.yaml"),
            format!("name: {operator}\n{addresses}"),
        );
    }
    // The directory may be that of an earlier lab.
    files.remove_existing(dir);
    files.write(dir)?;
    let _ = std::fs::remove_dir_all(dir.join("plane/clusters"));
    for index in (0..all.len()).filter(|_| several) {
        let listed = dir.join("plane/clusters").join(cluster_id(index));
        std::fs::create_dir_all(&listed)?;
        for name in ["cluster.yaml", "policy.yaml"] {
            std::os::unix::fs::symlink(dir.join(home(index)).join(name), listed.join(name))?;
        }
    }
    Ok(())
}

fn add_topology(
    files: &mut FileSet,
    (dir, options): (&Path, &Options),
    nodes: &[String],
    (index, ports): (usize, &Ports),
    link: Option<String>,
) -> Written {
    let id = cluster_id(index);
    let name = id.replace("lab", "Lab").replace('-', " ");
    let regions: std::collections::BTreeSet<String> =
        nodes.iter().map(|node| options.region_of(node)).collect();
    let regions = Vec::from_iter(regions);
    let database = options.engine.database();
    let waited_for = if database == DatabaseKind::Redis { 0 } else { options.synchronous_standbys };
    let lease = match options.lease_ms {
        0 => String::new(),
        set => format!("lease_ms: {set}\n"),
    };
    let mut cluster = format!(
        "# made by the lab\ncluster_id: {id}\nname: {name}\nenvironment: LAB\nregions: \
            [{}]\nsynchronous_standbys: {}\n{lease}nodes:\n",
        regions.join(", "),
        waited_for.min(nodes.len().saturating_sub(1)),
    );
    for (i, node) in nodes.iter().enumerate() {
        let role = match i {
            0 => "primary",
            _ if options.is_witness(node) => "witness",
            _ => "secondary",
        };
        write!(
            cluster,
            "  - node_id: {node}\n    hostname: 127.0.0.1\n    role: {role}\n    region: {}\n    \
                site: site-{}\n    status: unknown\n    priority: 100\n    capacity: 100.0\n    \
                agent_port: {}\n    postgres_port: {}\n",
            options.region_of(node),
            char::from(b'a' + u8::try_from(i % 26).unwrap_or(0)),
            ports.agent[node],
            ports.postgres[node]
        )?;
        cluster.extend(options.is_proxy_host(node).then_some("    voting: false\n"));
        if let Some(port) = ports.redis.get(node) {
            writeln!(cluster, "    redis_port: {port}")?;
        }
    }
    if waited_for > 0 || options.accept_loss_ms.is_some() {
        cluster += &options.protection();
    }
    match options.engine.supervisor() {
        Some(tool) => cluster += &supervisors::section(tool, &id, ports),
        None if database.has_redis() => writeln!(cluster, "engine: {}", database.word())?,
        None => {}
    }
    if let Some(port) = ports.pgbouncer {
        let hosts = options.proxy_host().map_or(nodes.to_vec(), |host| vec![host]);
        let password = options.is_private.then(|| dir.join(PASSWORD));
        cluster += &crate::pgbouncer::section(&dir.join(home(index)), &hosts, port, password);
    }
    if options.backups {
        cluster += &crate::backups::add_files(files, (dir, &home(index)), nodes, &regions[0]);
    }
    cluster.extend(link);
    let mut policy = format!(
        "policy_id: lab-policy\nname: Lab Policy\nstrategy: {}\nmax_failover_time_s: \
            60\nrequire_quorum: true\nmin_healthy_nodes: 1\nstabilise_s: {}\nreclaim_after_s: {}\n",
        options.strategy.word(),
        options.stabilise_s,
        options.reclaim_after_s
    );
    if database.has_redis() && options.engine.supervisor().is_none() {
        writeln!(policy, "redis: {{accept_unknown_loss: true}}")?;
    }
    if !options.allowed_regions.is_empty() {
        let allowed = options.allowed_regions.join(", ");
        writeln!(cluster, "data_classes: [customer_data]")?;
        writeln!(policy, "constraints:\n  residency:\n    classes:")?;
        writeln!(policy, "      customer_data: {{regions: [{allowed}]}}")?;
    }
    files.add(home(index).join("cluster.yaml"), cluster);
    files.add(home(index).join("policy.yaml"), policy);
    Ok(())
}

fn add_access(
    files: &mut FileSet,
    options: &Options,
    nodes: &[String],
    signers: &[&str],
) -> Written {
    let mut allowlist = String::from("identities:\n  - {name: plane, roles: [plane]}\n");
    for node in nodes {
        writeln!(allowlist, "  - {{name: {node}, roles: [node]}}")?;
    }
    for name in signers {
        let key = ApprovalKey::generate()?;
        files.add_secret(Path::new(name).join("approval.key"), key.to_hex());
        writeln!(
            allowlist,
            "  - {{name: {name}, roles: [operator, approver], approval_key: \"{}\"}}",
            key.public_hex()
        )?;
    }
    writeln!(allowlist, "  - {{name: auditor, roles: [auditor, viewer]}}")?;
    let token = quorate_config::token::generate()?;
    let hash = quorate_config::token::hash(&token);
    writeln!(allowlist, "  - {{name: service, roles: [service], token_hash: \"{hash}\"}}")?;
    files.add_secret("service/token".into(), token);
    files.add("allowlist.yaml".into(), allowlist);
    if options.approvals > 0 {
        let rbac = format!(
            "rbac:\n  approval_workflows:\n    manual_failover:\n      required_approvers: {}\n      \
             allowed_roles: [approver]\n      timeout_sec: 600\n  break_glass:\n    \
             allowed_roles: [approver]\n",
            options.approvals
        );
        files.add("rbac.yaml".into(), rbac);
    }
    Ok(())
}

fn add_agents(
    files: &mut FileSet,
    authority: &Authority,
    (dir, options): (&Path, &Options),
    nodes: &[String],
    (index, ports): (usize, &Ports),
) -> Written {
    let id = &*cluster_id(index);
    let home = home(index);
    let up = if index == 0 { ".." } else { "../.." };
    for node in nodes {
        // All clusters of a lab have the same node names.
        let issued =
            authority.issue_in((options.clusters > 1).then_some(id), node, Usage::Service, None)?;
        files.add_certificate(&home.join(node).join("tls"), authority, &issued);
        let mut routes = String::new();
        for peer in nodes.iter().filter(|n| *n != node) {
            let route = |what: &&str| ports.link(node, peer, what) > 0;
            let named = ["agent", "postgres", "redis"].iter().filter(|what| route(what));
            let all: Vec<String> = named
                .map(|what| format!("{what}: \"127.0.0.1:{}\"", ports.link(node, peer, what)))
                .collect();
            writeln!(routes, "  {peer}: {{{}}}", all.join(", "))?;
        }
        let links = ports.links.iter().filter(|link| link.from == *node && link.to == "plane");
        let plane = plane_list(links.map(|link| link.listen));
        let programs = options.postgres.as_ref();
        let programs = programs.map_or(String::new(), |p| format!("  bin_dir: {}\n", p.display()));
        let programs =
            programs + if options.backups { "  config_file: postgresql.conf\n" } else { "" };
        let database = options.engine.database();
        let is_witness = options.is_witness(node);
        let kind = match options.simulated {
            _ if is_witness => "none",
            true => SIMULATED,
            false => database.word(),
        };
        let wal_level = options.home_region.map_or("", |_| ", --set=wal_level=logical");
        let mut servers = String::new();
        if database != DatabaseKind::Redis && !is_witness {
            let (mut logins, mut passfile) = ("--auth=trust".to_owned(), String::new());
            if options.is_private {
                let file = format!("--pwfile={}", dir.join(PASSWORD).display());
                logins = format!("--auth-local=trust, --auth-host=scram-sha-256, {file:?}");
                passfile = format!("  replication_passfile: {up}/{PASSFILE}\n");
            }
            write!(
                servers,
                "postgres:\n  data_dir: data\n  socket_dir: socket\n{programs}{passfile}  initdb_args: [{logins}, --no-sync{wal_level}]\n"
            )?;
        }
        if let Some(port) = ports.sentinel.get(node).filter(|_| !is_witness) {
            let program = crate::engine::redis_program()?;
            writeln!(
                servers,
                "redis:\n  data_dir: redis\n  config_file: redis.conf\n  program: {}",
                program.display()
            )?;
            if options.is_private {
                writeln!(servers, "  password_file: {up}/{PASSWORD}")?;
            }
            writeln!(servers, "sentinel:\n  listen: 127.0.0.1:{port}")?;
            files.add(home.join(node).join("redis.conf"), "bind 127.0.0.1\n");
        }
        let agent = format!(
            "node_id: {node}\ncluster: ../cluster.yaml\npolicy: ../policy.yaml\nallowlist: \
                {up}/allowlist.yaml\nstate_dir: state\naccept_revisions: true\n\
             revisions_may_use: {{paths: [../pgbouncer]}}\n\
             listen: 127.0.0.1:{}\nhttp: 127.0.0.1:{}\nplane: {plane}\ntls: {{ca: tls/ca.pem, cert: \
             tls/cert.pem, key: tls/key.pem}}\n\
             resource: {kind}\n{servers}routes:\n{routes}",
            ports.agent[node], ports.http[node]
        );
        files.add(home.join(node).join("agent.yaml"), agent);
    }
    Ok(())
}
