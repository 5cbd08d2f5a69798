//! Detects writable servers on this host that run on a copy of this node's data. Such a server is a
//! second writer that quorate's settings do not affect. It is reported but not killed. A renamed
//! data directory is not a copy: it still belongs to this node.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs as _, UdpSocket};
use std::path::{Path, PathBuf};

use quorate_model::Span;
use quorate_model::topology::{Cluster, Node};
use quorate_os as os;
use quorate_os::{FolderId, Folders, Process, processes};
use quorate_pgdata::control::{is_in_production, system_identifier};
use quorate_pgdata::directory::RECOVERY_CONFIGURATION;

use crate::managed_server::ManagedServer;

/// The index of the port in `postmaster.pid`, whose lines are (miscinit.c): PID, data directory,
/// start time, port, socket directory, first listen address.
const PORT: usize = 3;
/// A killed server exits within this time, unless its disk hangs.
const ENDS_WITHIN: Span = Span::secs(5);

/// One in this many searches scans all processes on the host.
const ALL_EVERY: u32 = 12;

/// The PostgreSQL server of another node that runs on this machine.
#[derive(Clone, Debug)]
pub struct Neighbour {
    port: u16,
    /// Its addresses, if its port does not identify it because this node uses the same.
    addresses: Option<Vec<IpAddr>>,
}

impl Neighbour {
    /// The nodes whose `hostname` is this node's, or an address of this machine. May wait for DNS.
    pub fn all(cluster: &Cluster, me: &Node) -> Vec<Self> {
        let neighbour = |node: &Node| {
            let found = (node.hostname.trim_matches(['[', ']']), 0).to_socket_addrs();
            let found = found.into_iter().flatten().filter(|a| UdpSocket::bind(a).is_ok());
            let local: Vec<IpAddr> = found.map(|address| address.ip()).collect();
            (node.hostname == me.hostname || !local.is_empty()).then(|| Self {
                port: node.postgres_port,
                addresses: (node.postgres_port == me.postgres_port).then_some(local),
            })
        };
        cluster.data_nodes().filter(|n| n.node_id != me.node_id).filter_map(neighbour).collect()
    }

    fn is(&self, server: &Server) -> bool {
        let listens = || (server.listens.as_str(), 0).to_socket_addrs().into_iter().flatten();
        let at = |addresses: &Vec<IpAddr>| listens().any(|found| addresses.contains(&found.ip()));
        self.port == server.port && self.addresses.as_ref().is_none_or(at)
    }
}

/// The search for servers. It usually checks only the servers found last time and the creators of
/// shared memory segments, which every server is. Only a full scan finds a server in a container.
#[derive(Debug, Default)]
pub struct Search {
    known: BTreeSet<u32>,
    polls: u32,
}

impl Search {
    /// Describes each copy; the servers of `others` are not copies.
    ///
    /// A writable server in a renamed data directory of this node is not a copy, and is killed.
    pub fn inspect(
        &mut self,
        data_dir: &Path,
        others: &[Neighbour],
        managed: &ManagedServer,
    ) -> Vec<String> {
        match os::memory::makers().filter(|_| self.polls > 0) {
            Some(makers) => self.known.extend(makers),
            None => self.known = processes::all().collect(),
        }
        self.polls = (self.polls + 1) % ALL_EVERY;
        let found = servers(self.known.iter().copied(), processes::POSTGRES);
        self.known = found.iter().map(|server| server.pid).collect();
        judge(found, data_dir, others, managed)
    }
}

fn servers(among: impl Iterator<Item = u32>, names: &[&str]) -> Vec<Server> {
    let named = |pid: &u32| {
        let name = os::read_text(format!("/proc/{pid}/comm"));
        name.is_ok_and(|name| names.contains(&name.trim()))
    };
    among.filter(named).filter_map(server).collect()
}

fn judge(
    servers: Vec<Server>,
    data_dir: &Path,
    others: &[Neighbour],
    managed: &ManagedServer,
) -> Vec<String> {
    let system = system_identifier(data_dir);
    let own = match FolderId::of(data_dir) {
        Ok(own) => Some(own),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => None,
        // This node's own server cannot be identified right now.
        Err(_) => return vec![],
    };
    let others = servers.into_iter().filter(|s| {
        Some(s.id) != own && !others.iter().any(|n| n.is(s)) && !managed.is_recorded(s.pid)
    });
    let mut found = vec![];
    // No client can reach the private server of a restore or a verification.
    let is_private =
        |s: &Server| s.listens.is_empty() && s.folder.join(RECOVERY_CONFIGURATION).exists();
    for server in others.filter(|s| is_in_production(&s.folder) && !is_private(s)) {
        let Server { pid, port, .. } = server;
        let named = std::fs::read_link(&server.folder).unwrap_or_else(|_| server.folder.clone());
        let named = named.display();
        let its = system_identifier(&server.folder);
        if managed.was_in(&server.id, its) {
            let until = os::now() + ENDS_WITHIN;
            // Kill only the server, not other processes in that directory.
            let (_, left) = os::kill_all_in(&Folders::new(), Process::of(pid), until);
            let how = if left.is_empty() { "killed" } else { "NOT killed: it survived SIGKILL" };
            let what = format!(
                "process {pid} accepted writes on port {port} in {named}, which was this node's \
                 data directory: {how}"
            );
            tracing::error!("{what}");
            managed.note_ended(what);
        } else if system.is_some() && its == system {
            found.push(format!(
                "process {pid} accepts writes on a copy of this node's data in {named}, port \
                 {port}; if this is not intended: kill -INT $(head -1 {named}/postmaster.pid)",
            ));
        }
    }
    found
}

/// A running postmaster.
struct Server {
    pid: u32,
    port: u16,
    /// The first entry of its `listen_addresses`.
    listens: String,
    /// The data directory, as `/proc/PID/cwd`.
    folder: PathBuf,
    id: FolderId,
}

fn server(pid: u32) -> Option<Server> {
    let directory = processes::folder(pid);
    let lock = os::read_text(directory.join("postmaster.pid")).ok()?;
    let mut lines = lock.lines();
    let is_first = lines.next()?.trim().parse() == Ok(pid);
    let port = lines.nth(PORT - 1)?.trim().parse().ok()?;
    let listens = lines.nth(1).unwrap_or_default().trim().to_owned();
    let id = FolderId::of(&directory).ok()?;
    is_first.then_some(Server { pid, port, listens, folder: directory, id })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn among(
        names: &[&str],
        data_dir: &Path,
        ports: &[u16],
        server: &ManagedServer,
    ) -> Vec<String> {
        let others: Vec<_> =
            ports.iter().map(|&port| Neighbour { port, addresses: None }).collect();
        judge(servers(processes::all(), names), data_dir, &others, server)
    }

    #[test]
    fn nodes_on_other_loopback_addresses_are_not_copies() {
        let text = "cluster_id: c\nname: C\nregions: [r]\nnodes:
  - {node_id: a, hostname: 127.0.0.1, role: secondary, region: r}
  - {node_id: b, hostname: 127.0.0.2, role: primary, region: r}
  - {node_id: c, hostname: 127.0.0.3, role: secondary, region: r, postgres_port: 5434}
  - {node_id: d, hostname: 192.0.2.1, role: secondary, region: r, postgres_port: 5435}";
        let cluster = quorate_config::cluster::parse(Path::new("test"), text).unwrap();
        let neighbours = Neighbour::all(&cluster, &cluster.nodes[0]);
        for (listens, port, known) in [
            ("127.0.0.2", 5432, true),
            ("localhost", 5434, true),
            ("127.0.0.9", 5432, false),
            ("127.0.0.1", 5435, false),
        ] {
            let (directory, id) = (PathBuf::new(), FolderId::of(Path::new("/")).unwrap());
            let server = Server { pid: 1, port, listens: listens.into(), folder: directory, id };
            assert_eq!(neighbours.iter().any(|n| n.is(&server)), known, "{listens}:{port}");
        }
    }

    /// Starts a process that looks like a server running in `directory`.
    fn server(directory: &Path, system: u64, state: i32, port: u16) -> std::process::Child {
        std::fs::create_dir_all(directory.join("global")).unwrap();
        let mut control = system.to_ne_bytes().to_vec();
        control.resize(16, 0);
        control.extend(state.to_ne_bytes());
        std::fs::write(directory.join("global/pg_control"), control).unwrap();
        let mut sleep = std::process::Command::new("sleep");
        let child = sleep.arg("60").current_dir(directory).spawn().unwrap();
        let lock = format!("{}\n{}\n0\n{port}\n\n", child.id(), directory.display());
        std::fs::write(directory.join("postmaster.pid"), lock).unwrap();
        child
    }

    #[test]
    fn only_another_server_that_writes_on_the_same_system_is_a_copy() {
        let top = tempfile::tempdir().unwrap();
        let servers = [("own", 7, 6, 1), ("copy", 7, 6, 2), ("lab", 7, 6, 3), ("standby", 7, 5, 4)];
        let mut servers: Vec<_> = servers
            .into_iter()
            .chain([("other", 8, 6, 5)])
            .map(|(name, system, state, port)| server(&top.path().join(name), system, state, port))
            .collect();
        let own = top.path().join("own");
        let managed = ManagedServer::open(top.path(), &own, top.path(), 1).unwrap();
        let found = among(&["sleep"], &own, &[3], &managed);
        assert!(found.len() == 1 && found[0].contains("copy, port 2"), "{found:?}");
        assert!(managed.take_ended().is_empty());
        // The data directory is renamed, and nothing replaces it.
        managed.note(servers[0].id()).unwrap();
        let moved = top.path().join("moved");
        std::fs::rename(&own, &moved).unwrap();
        // An operator has created another database in it.
        let control = moved.join("global/pg_control");
        let system = |first: u8| {
            let mut bytes = std::fs::read(&control).unwrap();
            bytes[0] = first;
            std::fs::write(&control, bytes).unwrap();
        };
        system(9);
        assert!(among(&["sleep"], &own, &[3], &managed).is_empty());
        assert!(managed.take_ended().is_empty());
        system(7);
        // The server there was not started by this agent.
        std::fs::remove_file(crate::managed_server::file(top.path())).unwrap();
        let managed = ManagedServer::open(top.path(), &own, top.path(), 1).unwrap();
        assert!(among(&["sleep"], &own, &[3], &managed).is_empty());
        assert!(
            managed.take_ended()[0].contains("moved, which was this node's data directory: killed")
        );
        assert!(!servers[0].wait().unwrap().success());
        for server in &mut servers[1..] {
            assert!(server.try_wait().unwrap().is_none(), "only this node's server is killed");
            server.kill().unwrap();
            server.wait().unwrap();
        }
    }
}
