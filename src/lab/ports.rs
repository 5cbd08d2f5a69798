//! Port allocation for labs. A port that is free now may belong to another lab whose server is down
//! or not started yet. Each lab therefore reserves a block, and listens on its first port for as
//! long as the lab exists.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::ops::Range;
use std::process::Stdio;

use serde::{Deserialize, Serialize};

/// The first port of the lowest block.
const FIRST: u16 = 10_000;
/// Ports in a block: nine nodes need 182.
const BLOCK: u16 = 256;

/// A range of ports that no other lab on this host uses while it is held.
#[derive(Debug)]
pub struct Block {
    first: TcpListener,
    rest: Range<u16>,
}

impl Block {
    /// Reserves any free block.
    ///
    /// # Errors
    /// If all blocks are in use.
    pub fn reserve() -> io::Result<Self> {
        // Stay below the ephemeral port range. Otherwise a client that keeps retrying a stopped
        // server would eventually get that port as its source port, and connect to itself.
        let range =
            std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
        let below = range.split_whitespace().next().and_then(|p| p.parse::<u16>().ok());
        let below = below.filter(|p| *p > 12_000).unwrap_or(32_768);
        let mut firsts: Vec<u16> = (FIRST..=below - BLOCK).step_by(BLOCK.into()).collect();
        // Start at a random block, to avoid reusing one that a lab has just released.
        let mut seed = [0];
        getrandom::fill(&mut seed).map_err(|e| io::Error::other(e.to_string()))?;
        let begin = usize::from(seed[0]) % firsts.len();
        firsts.rotate_left(begin);
        let none =
            || io::Error::other(format!("other labs use all ports between {FIRST} and {below}"));
        firsts.into_iter().find_map(Self::at).ok_or_else(none)
    }

    fn at(port: u16) -> Option<Self> {
        let first = TcpListener::bind(("127.0.0.1", port)).ok()?;
        Some(Self { first, rest: port + 1..port + BLOCK })
    }

    /// The next port in the block that no other program listens on.
    ///
    /// # Errors
    /// When none is left.
    pub fn take(&mut self) -> io::Result<u16> {
        let free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
        let none = || io::Error::other(format!("a lab has at most {BLOCK} ports; use fewer nodes"));
        self.rest.find(free).ok_or_else(none)
    }
}

/// Passes the block to a child process as its standard input. The child then holds it.
impl From<Block> for Stdio {
    fn from(block: Block) -> Self {
        std::os::fd::OwnedFd::from(block.first).into()
    }
}

/// Ports of one lab.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Ports {
    pub(super) plane: u16,
    /// The port of the plane's metrics; `None` in a lab of an earlier release.
    #[serde(default)]
    pub(super) plane_http: Option<u16>,
    /// The ports of its API, with and without TLS; `None` in a lab of an earlier release.
    #[serde(default)]
    pub(super) plane_api: Option<(u16, u16)>,
    /// The ports of the planes after the first.
    #[serde(default)]
    other_planes: Vec<PlanePorts>,
    /// The client port and the peer port of etcd; `None` with one plane.
    #[serde(default)]
    pub(super) etcd: Option<(u16, u16)>,
    pub(super) agent: BTreeMap<String, u16>,
    pub(super) postgres: BTreeMap<String, u16>,
    /// The ports of the Redis servers, by node; empty in a lab without Redis.
    #[serde(default)]
    pub(super) redis: BTreeMap<String, u16>,
    /// The ports for Sentinel clients, by node.
    #[serde(default)]
    pub(super) sentinel: BTreeMap<String, u16>,
    /// The ports of the HTTP health checks, by node.
    #[serde(default)]
    pub(super) http: BTreeMap<String, u16>,
    /// PgBouncer's port; `None` in a lab without it.
    #[serde(default)]
    pub(super) pgbouncer: Option<u16>,
    /// (from, to, what) → the port on which `from` reaches `to`.
    pub(super) links: Vec<Link>,
}

/// The ports of one plane.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct PlanePorts {
    pub(super) listen: u16,
    pub(super) monitoring: Option<u16>,
    pub(super) api: Option<(u16, u16)>,
}

/// A one-way route through the proxy, from a node to another node or the plane.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Link {
    /// The node that connects.
    pub(crate) from: String,
    /// The destination node, or `plane`.
    pub(crate) to: String,
    /// `agent`, `postgres`, `redis` or `plane`.
    pub(crate) what: String,
    /// The port that the proxy listens on.
    pub(crate) listen: u16,
    /// The port that the proxy forwards to.
    pub(crate) target: u16,
    /// The regions of its ends, if they differ.
    #[serde(default)]
    pub(crate) crosses: Option<(String, String)>,
    /// The round trip that the proxy adds, in milliseconds.
    #[serde(default)]
    pub(crate) delay_ms: u64,
}

impl Ports {
    /// Allocates all the ports that `nodes` need from `block`.
    pub(super) fn find(block: &mut Block, nodes: &[String]) -> io::Result<Self> {
        let mut free = || block.take();
        let mut ports = Ports {
            plane: free()?,
            plane_http: Some(free()?),
            plane_api: Some((free()?, free()?)),
            ..Ports::default()
        };
        for node in nodes {
            ports.agent.insert(node.clone(), free()?);
            ports.postgres.insert(node.clone(), free()?);
            ports.http.insert(node.clone(), free()?);
        }
        for from in nodes {
            for to in nodes.iter().filter(|n| *n != from) {
                for (what, targets) in [("agent", &ports.agent), ("postgres", &ports.postgres)] {
                    let target = targets.get(to).copied().unwrap_or(0);
                    ports.links.push(Link {
                        from: from.clone(),
                        to: to.clone(),
                        what: what.into(),
                        listen: free()?,
                        target,
                        crosses: None,
                        delay_ms: 0,
                    });
                }
            }
        }
        Ok(ports)
    }

    /// Allocates the ports of Redis, and of Sentinel clients.
    pub(super) fn add_redis(&mut self, block: &mut Block) -> io::Result<()> {
        for node in self.agent.keys() {
            self.redis.insert(node.clone(), block.take()?);
            self.sentinel.insert(node.clone(), block.take()?);
        }
        for link in self.links.clone().into_iter().filter(|link| link.what == "postgres") {
            let listen = block.take()?;
            let target = self.redis[&link.to];
            self.links.push(Link { what: "redis".into(), listen, target, ..link });
        }
        Ok(())
    }

    /// Allocates the ports of more planes, and of their etcd.
    pub(super) fn add_planes(
        &mut self,
        block: &mut Block,
        planes: usize,
        needs_etcd: bool,
    ) -> io::Result<()> {
        for _ in 1..planes {
            let listen = block.take()?;
            let monitoring = Some(block.take()?);
            let api = Some((block.take()?, block.take()?));
            self.other_planes.push(PlanePorts { listen, monitoring, api });
        }
        if planes > 1 || needs_etcd {
            self.etcd = Some((block.take()?, block.take()?));
        }
        Ok(())
    }

    /// Makes this cluster use another cluster's planes.
    pub(super) fn use_planes_of(&mut self, first: &Self) {
        (self.plane, self.plane_http, self.plane_api) =
            (first.plane, first.plane_http, first.plane_api);
        self.other_planes.clone_from(&first.other_planes);
    }

    /// Routes every agent to every plane.
    pub(super) fn link_planes(&mut self, block: &mut Block) -> io::Result<()> {
        for from in self.agent.keys() {
            for plane in self.planes() {
                let from = from.clone();
                let to = "plane".into();
                let what = "plane".into();
                self.links.push(Link {
                    from,
                    to,
                    what,
                    listen: block.take()?,
                    target: plane.listen,
                    crosses: None,
                    delay_ms: 0,
                });
            }
        }
        Ok(())
    }

    /// Marks the links between regions.
    pub(super) fn place_links(&mut self, options: &crate::Options) {
        for link in &mut self.links {
            let to = if link.what == "plane" {
                options.plane_region()
            } else {
                options.region_of(&link.to)
            };
            link.crosses =
                Some((options.region_of(&link.from), to)).filter(|(from, to)| from != to);
            link.delay_ms = if link.crosses.is_some() { options.region_delay_ms } else { 0 };
        }
    }

    pub(super) fn planes(&self) -> Vec<PlanePorts> {
        let first =
            PlanePorts { listen: self.plane, monitoring: self.plane_http, api: self.plane_api };
        std::iter::once(first).chain(self.other_planes.iter().copied()).collect()
    }

    pub(super) fn link(&self, from: &str, to: &str, what: &str) -> u16 {
        self.links
            .iter()
            .find(|l| l.from == from && l.to == to && l.what == what)
            .map_or(0, |l| l.listen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_block_is_reserved_while_its_owner_lives_even_if_no_server_listens() {
        let mut block = Block::reserve().unwrap();
        let first = block.first.local_addr().unwrap().port();
        let nodes: Vec<String> = (1..=9).map(|n| format!("node-{n}")).collect();
        let ports = Ports::find(&mut block, &nodes).unwrap();
        assert!(ports.links.iter().all(|link| (first..first + BLOCK).contains(&link.listen)));
        let mut holder =
            std::process::Command::new("sleep").arg("60").stdin(block).spawn().unwrap();
        let taken = Block::at(first);
        holder.kill().unwrap();
        holder.wait().unwrap();
        assert!(taken.is_none());
    }
}
