//! The description of a new cluster, and the files that each host and user needs for it.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use quorate_config as config;
use quorate_config::yaml::quoted;
use quorate_model::DatabaseKind;
use quorate_model::supervised::Tool;
use quorate_pgdata::paths::ServerPaths;
use quorate_wire::address::Address;

use crate::layout::{Layout, REDIS_PASSWORD, SENTINEL_PASSWORD};
use crate::pki::{CERTIFICATE_DAYS, Enrolment, Kind, record_of};
use crate::planes::{self, NodePlane};
use crate::{FileSet, SetupError};

/// One node of a new cluster.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its `node_id`.
    pub name: String,
    /// Its host, and the port of its PostgreSQL server.
    pub address: Address,
    /// `None` for a witness, or with Redis alone.
    pub server: Option<ServerPaths>,
}

/// Everything that `quorate init` needs to know.
#[derive(Clone, Debug)]
pub struct Deployment {
    /// The `cluster_id`.
    pub cluster: String,
    /// The nodes, with the primary first.
    pub nodes: Vec<Member>,
    /// The control plane's address.
    pub plane: Address,
    /// Each region with the names in it, among them `plane`; empty for one region.
    pub regions: Vec<(String, Vec<String>)>,
    /// The port of each host's first agent. Its HTTP endpoint uses the next port.
    pub agent_port: u16,
    /// The users' names and kinds.
    pub users: Vec<(String, Kind)>,
    /// The PostgreSQL superuser.
    pub superuser: String,
    /// The contents of a libpq password file, for every node.
    pub passfile: Option<String>,
    /// Redis, further planes, and what was read from Patroni or Sentinel.
    pub layout: Layout,
}

/// The default port of PostgreSQL.
pub const POSTGRES_PORT: u16 = 5432;
const PLANE_PORT: u16 = 7430;
const SHARED: &str = "cluster: cluster.yaml\npolicy: policy.yaml\nallowlist: allowlist.yaml\n\
    # After the first `quorate config apply`, its files take the place of those.\naccept_revisions: true\n";
/// The paths in the manual's examples of routes and backups.
const USUAL_PATHS: &str = "revisions_may_use:\n  paths: [\"*.password\", tsig.key, routes, /etc/pgbouncer/quorate, \
    /run/haproxy,\n    /var/lib/quorate-haproxy, /etc/pgbackrest, /etc/pgbackrest.conf]\n";

/// A `plane.yaml` without its `store` section.
pub(super) fn plane_yaml(
    state_dir: &str,
    listen: &str,
    region: Option<&str>,
    host: Option<&str>,
) -> String {
    let place = [("region", region), ("host", host)]
        .map(|(key, value)| Some(format!("{key}: {}\n", quoted(value?))));
    format!(
        "{SHARED}state_dir: {state_dir}\nlisten: {}\n\
         tls: {{ca: plane/ca.pem, cert: plane/cert.pem, key: plane/key.pem}}\n\
         # Metrics and health checks, and the HTTP API:\n\
         # http: {{monitoring: \"127.0.0.1:7431\", api: \"0.0.0.0:7432\"}}\n{}",
        quoted(listen),
        String::from_iter(place.into_iter().flatten())
    )
}

impl Deployment {
    /// Whether the whole cluster runs on this machine, from the directory that `init` writes.
    pub fn is_local(&self) -> bool {
        self.plane.is_loopback()
    }

    pub fn has_data(&self, node: &Member) -> bool {
        node.server.is_some() || self.layout.node(&node.name).redis.is_some()
    }

    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.nodes.iter().filter(|node| !self.layout.node(&node.name).is_non_voting)
    }

    /// Each plane's name, which is also its directory, with its address and port.
    pub fn planes(&self) -> impl Iterator<Item = (String, &Address, u16)> {
        let names =
            ["plane".to_owned()].into_iter().chain((2..).map(|number| format!("plane-{number}")));
        let own =
            self.nodes.iter().filter(|node| self.layout.node(&node.name).plane_port.is_some());
        let names = own.map(|node| format!("nodes/{}", node.name)).chain(names);
        let all = names.zip([&self.plane].into_iter().chain(&self.layout.more_planes));
        all.map(|(name, address)| (name, address, address.port.unwrap_or(PLANE_PORT)))
    }

    /// The value of the `plane` key.
    fn plane_addresses(&self) -> String {
        let all = Vec::from_iter(
            self.planes().map(|(_, address, port)| quoted(&address.with_port(port))),
        );
        if let [only] = &all[..] { only.clone() } else { format!("[{}]", all.join(", ")) }
    }

    pub(super) fn region_of(&self, name: &str) -> Option<&str> {
        let listed = self.regions.iter().find(|(_, names)| names.iter().any(|other| other == name));
        listed.map(|(region, _)| region.as_str()).or(self.regions.is_empty().then_some("region-1"))
    }

    pub fn node_beside(&self, plane: &Address) -> Option<&Member> {
        self.nodes.iter().find(|node| node.address.host == plane.host && !self.is_local())
    }

    fn check_regions(&self) -> Result<(), String> {
        let listed = || self.regions.iter().flat_map(|(_, names)| names);
        for name in listed() {
            if self.planes().all(|(plane, ..)| plane != *name)
                && self.nodes.iter().all(|node| node.name != *name)
            {
                return Err(format!("--region names {name:?}, which is neither a node nor plane"));
            }
            if listed().filter(|other| *other == name).count() > 1 {
                return Err(format!("--region names {name} twice"));
            }
        }
        if let Some((node, region)) = self.node_beside(&self.plane).zip(self.region_of("plane"))
            && self.region_of(&node.name).is_some_and(|other| other != region)
        {
            return Err(format!(
                "the plane would run on the host of {}, which is not in {region}; choose its host with --plane",
                node.name
            ));
        }
        let unplaced = self.nodes.iter().find(|node| self.region_of(&node.name).is_none());
        unplaced.map_or(Ok(()), |node| Err(format!("{} is in no --region", node.name)))
    }

    fn check(&self) -> Result<(), SetupError> {
        self.check_regions().map_err(SetupError::Invalid)?;
        self.layout.production.check(self).map_err(SetupError::Invalid)?;
        let invalid = |why: String| Err(SetupError::Invalid(why));
        let planes =
            BTreeSet::from_iter(self.planes().map(|(_, address, port)| address.with_port(port)));
        if planes.len() <= self.layout.more_planes.len() {
            return invalid("two planes have the same address".into());
        }
        let redis = Vec::from_iter(
            self.layout.nodes.values().filter_map(|node| Some(&node.redis.as_ref()?.data_dir)),
        );
        if self.is_local() && redis.windows(2).any(|two| two[0] == two[1] && two[0].is_absolute()) {
            return invalid("two Redis servers have the same data directory".into());
        }
        let mut names = BTreeSet::new();
        let mut servers = vec![];
        let mut hosts = BTreeSet::new();
        let nodes = self.nodes.iter().map(|node| (&node.name, Kind::Node));
        for (name, kind) in nodes.chain(self.users.iter().map(|(name, kind)| (name, *kind))) {
            kind.check_name(name)?;
            if !names.insert(name.to_lowercase()) {
                return invalid(format!("the name {name:?} is used twice"));
            }
        }
        for Member { name, address, server } in &self.nodes {
            if address.is_loopback() != self.is_local() {
                let host = &address.host;
                let plane = &self.plane.host;
                return invalid(format!(
                    "{name} is at {host} and the plane is at {plane}; use loopback addresses for \
                     everything or for nothing"
                ));
            }
            if !hosts.insert(&address.host) && !self.is_local() {
                return invalid(format!("{name} is on the same host as another node"));
            }
            let Some(server) = server.as_ref().filter(|_| self.is_local()) else { continue };
            let own = (address.with_port(address.port.unwrap_or(POSTGRES_PORT)), &server.data_dir);
            if servers.iter().any(|(at, data_dir)| *at == own.0 || *data_dir == own.1) {
                return invalid(format!("{name} has the port or data directory of another node"));
            }
            servers.push(own);
        }
        Ok(())
    }

    /// Each node's agent port. Agents on one machine get successive pairs of ports, and skip those
    /// of the plane and the servers.
    fn agent_ports(&self) -> Result<Vec<u16>, SetupError> {
        let servers = self.nodes.iter().map(|node| node.address.port.unwrap_or(POSTGRES_PORT));
        let members =
            self.layout.nodes.values().filter_map(|node| node.plane_port).flat_map(planes::ports);
        let taken: Vec<u16> =
            servers.chain(members).chain(self.planes().map(|(.., port)| port)).collect();
        let free = (self.agent_port..u16::MAX).step_by(2);
        let free = free.filter(|port| !taken.contains(port) && !taken.contains(&(port + 1)));
        let free: Vec<u16> = free.take(self.nodes.len()).collect();
        let port = |node| free.get(if self.is_local() { node } else { 0 }).copied();
        let ports: Option<_> = (0..self.nodes.len()).map(port).collect();
        ports.ok_or_else(|| SetupError::Invalid("the agent port is too high".into()))
    }

    fn cluster_yaml(&self, agent_ports: &[u16]) -> String {
        let standbys = self.nodes.iter().skip(1).filter(|node| node.server.is_some()).count();
        let regions = |has_data: bool| -> BTreeSet<String> {
            let nodes = self.nodes.iter().filter(|node| self.has_data(node) || !has_data);
            nodes.filter_map(|node| self.region_of(&node.name)).map(quoted).collect()
        };
        let standbys = self.layout.synchronous_standbys.unwrap_or(standbys.min(1));
        let optional = [
            (standbys > 0 && regions(true).len() > 1, "synchronous_across: region\n".to_owned()),
            (!self.is_local(), "replication_tls: true\n".to_owned()),
            (self.layout.commits_alone, "synchronous_fallback: alone\n".to_owned()),
            (
                self.layout.engine != DatabaseKind::Postgres,
                format!("engine: {}\n", self.layout.engine.word()),
            ),
        ];
        let mut text = format!(
            "# The same file on every host.\ncluster_id: {0}\nname: {0}\nenvironment: {1}\n\
             regions: [{3}]\n# The number of standbys that must acknowledge each commit.\n\
             synchronous_standbys: {2}\n{4}nodes:\n",
            quoted(&self.cluster),
            if self.is_local() { "LOCAL" } else { "PROD" },
            standbys,
            Vec::from_iter(regions(false)).join(", "),
            optional
                .into_iter()
                .filter_map(|(applies, line)| applies.then_some(line))
                .chain(self.layout.lag_limits.map(|limits| limits.line()))
                .collect::<String>(),
        );
        for (index, (node, agent_port)) in self.nodes.iter().zip(agent_ports).enumerate() {
            let role = match (self.has_data(node), index) {
                (false, _) => "witness",
                (_, 0) => "primary",
                _ => "secondary",
            };
            let _ = writeln!(
                text,
                "  - node_id: {}\n    hostname: {}\n    role: {role}\n    region: {}\n    \
                 agent_port: {agent_port}",
                quoted(&node.name),
                quoted(&node.address.host),
                quoted(self.region_of(&node.name).unwrap_or_default()),
            );
            if node.server.is_some() {
                let port = node.address.port.unwrap_or(POSTGRES_PORT);
                let _ = writeln!(text, "    postgres_port: {port}");
            }
            text += &self.layout.node(&node.name).cluster_lines();
        }
        text + &self.layout.production.cluster_lines(self)
    }

    fn agent_yaml(&self, node: &Member, port: u16) -> String {
        let mut text = format!(
            "node_id: {}\n{SHARED}{USUAL_PATHS}state_dir: {}\nlisten: {}\n\
             # Health checks for load balancers.\nhttp: {}\n{}\n\
             tls: {{ca: agent/ca.pem, cert: agent/cert.pem, key: agent/key.pem}}\n",
            quoted(&node.name),
            if self.is_local() { "state" } else { "/var/lib/quorate" },
            quoted(&node.address.listen(port)),
            quoted(
                &node.address.listen(self.layout.node(&node.name).http_port.unwrap_or(port + 1))
            ),
            match self.has_own_etcd() {
                true => "# The planes are on the nodes with a plane_port in cluster.yaml.".into(),
                false => format!("plane: {}", self.plane_addresses()),
            },
        );
        let resource = if self.has_data(node) { self.layout.engine.word() } else { "none" };
        text += &format!(
            "resource: {resource}\n{}",
            self.layout.redis_sections(&node.name, &node.address)
        );
        let Some(server) = &node.server else { return text };
        let _ = writeln!(text, "postgres:\n  user: {}", quoted(&self.superuser));
        let passfile = self.passfile.as_ref().map(|_| PathBuf::from("agent/passfile"));
        for (key, path) in [
            ("data_dir", Some(&server.data_dir)),
            ("socket_dir", Some(&server.socket_dir)),
            ("bin_dir", server.bin_dir.as_ref()),
            ("config_file", server.config_file.as_ref()),
            ("log_file", server.log_file.as_ref()),
            ("replication_passfile", passfile.as_ref()),
        ] {
            if let Some(path) = path {
                let _ = writeln!(text, "  {key}: {}", quoted(&path.to_string_lossy()));
            }
        }
        text
    }

    fn plane_yaml(&self, name: &str, address: &Address, port: u16) -> String {
        let beside = self.node_beside(address);
        let region = self.region_of(name).or_else(|| self.region_of(&beside?.name));
        let state = if self.is_local() { "state" } else { "/var/lib/quorate-plane" };
        plane_yaml(state, &address.listen(port), region, beside.map(|node| &*node.address.host))
            + &self.layout.store_section(name)
    }

    /// `NAME: ADDRESS` for each agent.
    pub(super) fn agent_addresses(&self) -> Result<Vec<String>, SetupError> {
        let entry = |(node, port): (&Member, u16)| {
            format!("{}: {}", quoted(&node.name), quoted(&node.address.with_port(port)))
        };
        Ok(self.nodes.iter().zip(self.agent_ports()?).map(entry).collect())
    }

    pub fn node_directories(&self) -> impl Iterator<Item = PathBuf> {
        self.nodes.iter().map(|node| Path::new("nodes").join(&node.name))
    }

    /// Adds the nodes' own files, and the authority's `records` of their certificates. Returns the shared
    /// files, whose allowlist has the nodes after the given `entries`.
    pub(super) fn add_nodes(
        &self,
        files: &mut FileSet,
        records: &mut FileSet,
        enrolment: &Enrolment<'_>,
        mut entries: String,
    ) -> Result<[(&'static str, String); 3], SetupError> {
        self.check()?;
        let ports = self.agent_ports()?;
        let cluster = self.cluster_yaml(&ports);
        let policy = format!(
            "# The same file on every host.\npolicy_id: {0}\nname: {0}\nstrategy: automatic\n\
             min_healthy_nodes: 1\n{1}",
            quoted(&self.cluster),
            if self.layout.source == Some(Tool::Sentinel) {
                "redis: {accept_unknown_loss: true}\n"
            } else if self.layout.engine.capabilities().durable_writes {
                "warming: {continuous: true}\n"
            } else {
                ""
            }
        );
        config::cluster::parse(Path::new("cluster.yaml"), &cluster)
            .and_then(|cluster| config::policy::parse(Path::new("policy.yaml"), &policy, &cluster))
            .map_err(|problem| SetupError::Invalid(problem.what))?;
        for ((node, host), port) in self.nodes.iter().zip(self.node_directories()).zip(ports) {
            let text = self.agent_yaml(node, port);
            let secrets = [
                ("agent/passfile", &self.passfile),
                (REDIS_PASSWORD, &self.layout.redis_password),
                (SENTINEL_PASSWORD, &self.layout.sentinel_password),
            ];
            for (file, secret) in secrets.into_iter().filter(|(file, _)| text.contains(file)) {
                files.add_secret(host.join(file), secret.clone().unwrap_or_default());
            }
            files.add(host.join("agent.yaml"), text);
            entries +=
                &enrol(files, records, enrolment, &host.join("agent"), (&node.name, Kind::Node))?;
        }
        crate::bundle::add(self, files)?;
        self.layout.production.add(self, files)?;
        let allowlist = format!("# The same file on every host.\nidentities:\n{entries}");
        Ok([("cluster.yaml", cluster), ("policy.yaml", policy), ("allowlist.yaml", allowlist)])
    }

    /// The files below `nodes/NAME`, `plane`, `shared`, `users/NAME` and `authority`, with a new authority.
    ///
    /// # Errors
    /// If the description is not of a valid cluster.
    pub fn files(&self) -> Result<FileSet, SetupError> {
        if self.layout.etcd.is_empty()
            && !self.layout.more_planes.is_empty()
            && !self.has_own_etcd()
        {
            return Err(SetupError::Invalid("several planes need --etcd".into()));
        }
        let authority = crate::pki::new_authority(&self.cluster)?;
        let planes = self.plane_addresses();
        let agents = self.agent_addresses()?.join("\n  ");
        let addresses = format!(
            "plane: {planes}\n# Asked when the plane is unreachable.\nagents:\n  {agents}\n"
        );
        let mut files = FileSet::default();
        let mut records = FileSet::default();
        let home = Path::new("authority");
        files.add(home.join("ca.pem"), authority.pem());
        files.add_secret(home.join("ca.key"), authority.key_pem());
        files.add(home.join("addresses.yaml"), &addresses);
        let enrolment = Enrolment {
            cluster: None,
            authority: &authority,
            addresses: &addresses,
            days: CERTIFICATE_DAYS,
        };
        let mut hosts = vec![PathBuf::from("shared")];
        let mut entries = String::new();
        for (name, address, port) in self.planes() {
            let host = PathBuf::from(&name);
            let text = self.plane_yaml(&name, address, port);
            config::plane::check_store(&text)
                .map_err(|problem| SetupError::Invalid(problem.what))?;
            if !self.has_own_etcd() {
                files.add(host.join("plane.yaml"), text);
                hosts.push(host.clone());
            }
            for (key, text) in &self.layout.etcd_files {
                files.add_secret(host.join(format!("plane/etcd-{key}.pem")), text);
            }
            // The planes share one entry.
            entries = enrol(
                &mut files,
                &mut records,
                &enrolment,
                &host.join("plane"),
                ("plane", Kind::Plane),
            )?;
        }
        for (name, kind) in &self.users {
            entries += &enrol(
                &mut files,
                &mut records,
                &enrolment,
                &Path::new("users").join(name),
                (name, *kind),
            )?;
        }
        let shared = self.add_nodes(&mut files, &mut records, &enrolment, entries)?;
        for host in hosts.into_iter().chain(self.node_directories()) {
            shared.iter().for_each(|(name, text)| files.add(host.join(name), text));
        }
        files.add(Path::new("shared").join(config::staleness::MARKER), config::staleness::FIRST);
        if self.has_own_etcd() {
            let cluster = &config::cluster::parse(Path::new(shared[0].0), &shared[0].1)?;
            let authority = planes::new_authority(&mut files, home)?;
            for (node, port) in cluster.plane_nodes() {
                let plane = NodePlane {
                    cluster,
                    node,
                    port,
                    directory: Path::new("nodes").join(node.node_id.as_str()),
                };
                files.add(plane.directory.join("plane.yaml"), plane.plane_yaml());
                plane.add_member(&mut files, &authority, true)?;
            }
        }
        files.append(records);
        Ok(files)
    }
}

/// Creates an identity, and returns its line for the allowlist.
fn enrol(
    files: &mut FileSet,
    records: &mut FileSet,
    enrolment: &Enrolment<'_>,
    directory: &Path,
    identity: (&str, Kind),
) -> Result<String, SetupError> {
    let new = enrolment.add(files, directory, identity)?;
    records.add(Path::new("authority").join(record_of(&new.issued)), new.issued.certificate);
    Ok(new.entry + "\n")
}
