//! Planes on the nodes' hosts, each with a member of an etcd of their own.
//!
//! That etcd admits whoever has a certificate of its authority, which is therefore not the cluster's. A plane uses
//! only its host's member, and agents take the planes from `cluster.yaml`, so a new address changes no file on
//! another host.

use std::path::{Path, PathBuf};

use quorate_config::member::FILE;
use quorate_config::read_text;
use quorate_config::yaml::quoted;
use quorate_model::revision::FILES;
use quorate_model::topology::{Cluster, Node};
use quorate_model::wording::joined;
use quorate_os::files;
use quorate_wire::address::Address;

use crate::deployment::plane_yaml;
use crate::pki::CERTIFICATE_DAYS;
use crate::{Authority, Deployment, FileSet, SetupError, bundle};

/// The directory of etcd's authority, and of its certificate, below those of the cluster's.
pub(crate) const ETCD: &str = "etcd";
/// How far a plane's port is above the first agent's, and its member's above that.
const PORT_STEP: u16 = 10;
const LOOPBACK: &str = "127.0.0.1";

/// The ports of a plane, and of its member's clients and peers.
pub fn ports(plane: u16) -> [u16; 3] {
    [0, PORT_STEP, PORT_STEP + 1].map(|step| plane.saturating_add(step))
}

/// The files in a node's directory that are its plane's: those with the usual names, and those that only the
/// plane's configuration names.
pub fn files_in(directory: &Path) -> Vec<PathBuf> {
    let named_in = |files: &[&str]| {
        let text =
            joined(files.iter().filter_map(|file| read_text(&directory.join(file)).ok()), "\n");
        let lines = text.lines().filter_map(|line| line.split('#').next());
        let words = lines.flat_map(|line| line.split(|c| " \t\"',[]{}".contains(c)));
        let paths =
            words.map(|word| word.trim_start_matches("/etc/quorate/").trim_start_matches("./"));
        Vec::from_iter(paths.filter(|path| !path.is_empty()).map(PathBuf::from))
    };
    let configuration = ["plane.yaml", FILE, "notifications.yaml", "probes.yaml", "schedules.yaml"];
    let (own, agents) = (named_in(&configuration), named_in(&["agent.yaml", "cluster.yaml"]));
    let mut files = files::files_below(directory);
    files.retain(|name| {
        let is_agents = agents.contains(name)
            || ["agent", bundle::SERVER].iter().chain(&FILES).any(|usual| name.starts_with(usual));
        ["plane", "runbooks"].iter().chain(&configuration).any(|usual| name.starts_with(usual))
            || !is_agents && own.iter().any(|path| name.starts_with(path))
    });
    files
}

impl Deployment {
    pub fn has_own_etcd(&self) -> bool {
        self.layout.nodes.values().any(|node| node.plane_port.is_some())
    }

    /// Spreads planes over the regions. Within one, voters come first, and among them the last listed.
    pub fn place_planes(&mut self, count: usize) -> Result<(), SetupError> {
        let mut chosen: Vec<usize> = vec![];
        while chosen.len() < count {
            let region = |index: &usize| self.region_of(&self.nodes[*index].name);
            let best = (0..self.nodes.len())
                .rev()
                .filter(|index| !chosen.contains(index))
                .min_by_key(|index| {
                    let beside =
                        chosen.iter().filter(|other| region(other) == region(index)).count();
                    (beside, self.layout.node(&self.nodes[*index].name).is_non_voting)
                });
            let too_few = || {
                SetupError::Invalid(format!(
                    "--planes {count} needs {count} hosts; add a --node or a --witness"
                ))
            };
            chosen.push(best.ok_or_else(too_few)?);
        }
        if self.agent_port.checked_add(3 * PORT_STEP).is_none() {
            return Err(SetupError::Invalid("the agent port is too high".into()));
        }
        chosen.sort_unstable();
        for (turn, node) in (0..).zip(chosen.iter().map(|index| &self.nodes[*index])) {
            let port = Some(
                self.agent_port + PORT_STEP + 2 * turn * u16::from(node.address.is_loopback()),
            );
            self.layout.nodes.entry(node.name.clone()).or_default().plane_port = port;
            self.layout.more_planes.push(Address { port, ..node.address.clone() });
        }
        self.plane = self.layout.more_planes.remove(0);
        Ok(())
    }
}

/// A new authority for etcd, with its files below the cluster's authority.
pub(super) fn new_authority(files: &mut FileSet, home: &Path) -> Result<Authority, SetupError> {
    let authority = crate::pki::new_authority(ETCD)?;
    files.add(home.join(ETCD).join("ca.pem"), authority.pem());
    files.add_secret(home.join(ETCD).join("ca.key"), authority.key_pem());
    Ok(authority)
}

/// The certificate that a host's member and plane share.
pub(super) fn issue(
    authority: &Authority,
    host: &str,
    days: u32,
) -> Result<crate::authority::Issued, SetupError> {
    Ok(authority.issue_serving(None, host, &member_names(host), Some(days))?)
}

pub(super) fn member_names(host: &str) -> [&str; 3] {
    [host, LOOPBACK, "::1"]
}

/// The plane on one node's host.
pub(super) struct NodePlane<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) node: &'a Node,
    pub(super) port: u16,
    pub(super) directory: PathBuf,
}

impl NodePlane<'_> {
    fn address(&self) -> Address {
        Address { host: self.node.hostname.clone(), port: Some(self.port) }
    }

    /// Short timers would cause needless elections across a long distance.
    fn has_short_timers(&self) -> bool {
        let place = (&self.node.region, &self.node.site);
        self.cluster.plane_nodes().all(|(other, _)| (&other.region, &other.site) == place)
    }

    pub(super) fn plane_yaml(&self) -> String {
        let lease = if self.has_short_timers() { "    lease_s: 2\n" } else { "" };
        let (address, [_, client, _]) = (self.address(), ports(self.port));
        let (state, host, endpoint) = match address.is_loopback() {
            true => ("plane-state", None, self.node.endpoint(client)),
            false => {
                ("/var/lib/quorate-plane", Some(&*address.host), format!("{LOOPBACK}:{client}"))
            }
        };
        plane_yaml(state, &address.listen(self.port), Some(&self.node.region), host)
            + &format!(
                "store:\n  etcd:\n    name: {}\n    member: {FILE}\n    endpoints: [\"https://{endpoint}\"]\n    \
                 ca: plane/etcd/ca.pem\n    cert: plane/etcd/cert.pem\n    key: plane/etcd/key.pem\n    \
                 # The members do that themselves.\n    compact: false\n{lease}",
                quoted(self.node.node_id.as_str())
            )
    }

    /// Adds the member's flags and certificate. Only a founder may form a new etcd.
    pub(super) fn add_member(
        &self,
        files: &mut FileSet,
        authority: &Authority,
        is_founder: bool,
    ) -> Result<(), SetupError> {
        let (address, [_, client, peer]) = (self.address(), ports(self.port));
        let members = self.cluster.plane_nodes().map(|(node, port)| {
            format!("{}=https://{}", node.node_id, node.endpoint(ports(port)[2]))
        });
        let url = |address: String| format!("https://{address}");
        let mut text = String::from(
            "# The flags of this host's etcd member, which `quorate store member` runs.\n",
        );
        for (flag, value) in [
            ("name", self.node.node_id.as_str()),
            (
                "data-dir",
                if address.is_loopback() { "etcd-state" } else { "/var/lib/quorate-etcd" },
            ),
            ("listen-client-urls", &url(address.listen(client))),
            ("advertise-client-urls", &url(self.node.endpoint(client))),
            ("listen-peer-urls", &url(address.listen(peer))),
            ("initial-advertise-peer-urls", &url(self.node.endpoint(peer))),
            ("initial-cluster", &joined(members, ",")),
            ("initial-cluster-token", self.cluster.cluster_id.as_str()),
            ("initial-cluster-state", if is_founder { "new" } else { "existing" }),
        ] {
            text += &format!("{flag}: {}\n", quoted(value));
        }
        for side in ["", "peer-"] {
            text += &format!(
                "{side}client-cert-auth: true\n{side}trusted-ca-file: plane/etcd/ca.pem\n\
                 {side}cert-file: plane/etcd/cert.pem\n{side}key-file: plane/etcd/key.pem\n"
            );
        }
        text += "auto-compaction-retention: 5m\nsnapshot-count: 5000\nmax-wals: 2\npre-vote: true\n\
                 enable-grpc-gateway: false\nlogger: zap\nlog-level: warn\n";
        if self.has_short_timers() {
            text += "heartbeat-interval: 30\nelection-timeout: 150\n";
        }
        files.add(self.directory.join(FILE), text);
        let issued = issue(authority, &address.host, CERTIFICATE_DAYS)?;
        files.add_certificate(&self.directory.join("plane").join(ETCD), authority, &issued);
        Ok(())
    }
}
