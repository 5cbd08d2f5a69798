//! A lab's Redis servers: their processes, and the test client's writes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use quorate_os as os;
use quorate_wire::redis::{Connection, Error};

use crate::Lab;
use crate::client::{Server, Wrote};

/// The set that the test client adds its numbers to.
const KEY: &str = "load";

/// The Redis servers that a load writes to.
#[derive(Clone, Debug)]
pub struct RedisTarget {
    /// The port of each node's Redis, by the node's port in `Target::nodes`.
    pub(crate) ports: BTreeMap<u16, u16>,
    /// A write counts as acknowledged only if `WAIT 1` confirms it.
    pub(crate) waits: bool,
    /// The key in which the agents keep the primary's epoch.
    pub(crate) marker: String,
}

pub(super) struct Writer(Connection, RedisTarget);

impl RedisTarget {
    /// `node` has the node's port in `Target::nodes`.
    pub(super) async fn connect(&self, node: Server<'_>) -> Option<Writer> {
        let server = Server { port: *self.ports.get(&node.port)?, ..node };
        Some(Writer(server.redis().await.ok()?, self.clone()))
    }
}

impl Writer {
    pub(super) async fn clear(&mut self) -> bool {
        self.0.call::<()>(&["DEL", KEY]).await.is_ok()
            && matches!(self.insert(0).await, Wrote::Acknowledged(_))
    }

    pub(super) async fn insert(&mut self, n: i64) -> Wrote {
        let Self(connection, target) = self;
        let written =
            connection.pipeline(&[&["SADD", KEY, &n.to_string()], &["GET", &target.marker]]).await;
        let ((), epoch): ((), Option<u32>) = match written {
            Ok(replies) => replies,
            Err(error) if error.is("READONLY") => return Wrote::Elsewhere,
            Err(Error::Refused(_)) => return Wrote::Failed,
            Err(Error::Unreachable(_)) => return Wrote::Unknown,
        };
        if !target.waits {
            return Wrote::Acknowledged(epoch.unwrap_or(0));
        }
        // A new primary accepts writes just before its agent stores the epoch, so it is read again.
        match connection
            .pipeline::<(u32, Option<u32>)>(&[&["WAIT", "1", "500"], &["GET", &target.marker]])
            .await
        {
            Ok((1.., epoch)) => Wrote::Acknowledged(epoch.unwrap_or(0)),
            _ => Wrote::Unknown,
        }
    }

    pub(super) async fn rows(&mut self) -> Option<BTreeSet<i64>> {
        let rows: Vec<i64> = self.0.call(&["SMEMBERS", KEY]).await.ok()?;
        Some(rows.into_iter().filter(|n| *n != 0).collect())
    }
}

impl Lab {
    /// TCP ports of the Redis servers; empty if the lab has none.
    pub fn redis_ports(&self) -> &BTreeMap<String, u16> {
        &self.state.ports.redis
    }

    /// TCP ports at which agents or Sentinels answer Sentinel clients.
    pub fn sentinel_ports(&self) -> &BTreeMap<String, u16> {
        &self.state.ports.sentinel
    }

    fn redis_dir(&self, node: &str) -> PathBuf {
        self.dir().join(node).join("redis")
    }

    pub(super) fn redis_directories(&self, node: &str) -> os::Folders {
        os::FolderId::of(&self.redis_dir(node)).into_iter().collect()
    }

    /// The pid of a node's Redis server, while it runs.
    pub fn redis_pid(&self, node: &str) -> Option<u32> {
        let all = os::processes_in(&self.redis_directories(node));
        let is_server = |pid: &&u32| {
            os::processes::is_named(**pid, &["redis-server", "valkey-server"])
                && os::processes::parent(**pid).is_none_or(|parent| !all.contains(&parent))
        };
        all.iter().find(is_server).copied()
    }

    /// `primary`, `replica`, `stopped`, or `unknown` if the server does not say.
    pub(super) fn redis_role(&self, node: &str) -> &'static str {
        let ask = || {
            let mut stream =
                std::net::TcpStream::connect(("127.0.0.1", self.state.ports.redis[node]))?;
            stream.set_read_timeout(Some(Duration::from_millis(300)))?;
            if let Some(password) = self.password() {
                stream.write_all(format!("AUTH {password}\r\n").as_bytes())?;
                stream.read_exact(&mut [0; b"+OK\r\n".len()])?;
            }
            let mut reply = [0; 13];
            stream
                .write_all(b"ROLE\r\n")
                .and_then(|()| stream.read_exact(&mut reply))
                .map(|()| reply)
        };
        match ask() {
            _ if self.redis_pid(node).is_none() => "stopped",
            Ok(reply) if reply.ends_with(b"maste") => "primary",
            Ok(reply) if reply.ends_with(b"slave") => "replica",
            _ => "unknown",
        }
    }
}
