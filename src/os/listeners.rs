//! Finds the processes that listen on a TCP port or Unix socket, from the kernel's tables. It never
//! connects, so a hung process cannot delay it.

use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use tokio::net::TcpSocket;

use crate::processes::{self, command_of};

const TCP_TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];

/// A listening socket and its process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The address for display: `port 5432`, `socket /run/postgresql/.s.PGSQL.5432`.
    pub(crate) place: String,
    /// The process that has the socket open; `None` if it is not visible to this process.
    pub pid: Option<u32>,
    /// The user id that opened the socket; `None` if the kernel does not report it.
    pub(crate) user: Option<u32>,
}

impl Listener {
    /// The same for a server with one of these process names.
    pub fn may_be(&self, names: &[&str]) -> bool {
        let of = |user: u32| processes::all().filter(move |pid| owner(*pid) == Some(user));
        // `/proc` may hide other users' processes (its `hidepid`).
        let told = std::fs::read_to_string("/proc/1/comm").is_ok();
        match (self.pid, self.user) {
            (Some(pid), _) => names.iter().any(|name| command_of(pid).contains(name)),
            // A socket of our own user without a process may belong to a server that is exiting.
            (None, Some(user)) if told && user != rustix::process::geteuid().as_raw() => {
                of(user).any(|pid| processes::is_named(pid, names))
            }
            (None, _) => true,
        }
    }
}

impl std::fmt::Display for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.pid {
            Some(pid) => write!(f, "process {pid} ({}) listens on {}", command_of(pid), self.place),
            None => write!(f, "a process of another user listens on {}", self.place),
        }
    }
}

/// The listeners on this TCP port or Unix socket, without those that are bound to one address that is
/// not among `own`. With no `own` addresses, none is left out.
pub fn at_addresses(own: &[IpAddr], port: u16, socket: &Path) -> Vec<Listener> {
    let counts = |ip: &IpAddr| own.is_empty() || ip.is_unspecified() || own.contains(ip);
    let mut sockets: Vec<(u64, Option<u32>, String)> = Vec::new();
    let everywhere: [(IpAddr, _); 2] = [
        (Ipv4Addr::UNSPECIFIED.into(), "/proc/net/tcp"),
        (Ipv6Addr::UNSPECIFIED.into(), "/proc/net/tcp6"),
    ];
    for (_, table) in everywhere.into_iter().filter(|(any, _)| !is_free((*any, port).into())) {
        let of = |(_, inode, user)| (inode, Some(user), format!("port {port}"));
        sockets.extend(tcp(table, port).into_iter().filter(|(ip, ..)| counts(ip)).map(of));
    }
    let of = |inode| (inode, None, format!("socket {}", socket.display()));
    sockets.extend(unix(socket).into_iter().map(of));
    let mut found = Vec::new();
    for (inode, user, place) in sockets {
        let holders = holders(inode);
        if holders.is_empty() {
            found.push(Listener { place: place.clone(), pid: None, user });
        }
        let of = |pid| Listener { place: place.clone(), pid: Some(pid), user };
        found.extend(holders.into_iter().map(of));
    }
    found
}

/// Whether several sockets listen on one address with this port, as `SO_REUSEPORT` allows.
pub fn is_shared(port: u16) -> bool {
    let mut seen = std::collections::BTreeSet::new();
    TCP_TABLES.into_iter().flat_map(|table| tcp(table, port)).any(|(ip, ..)| !seen.insert(ip))
}

/// Whether anything listens on this port, on any address.
pub fn is_in_use(port: u16) -> bool {
    TCP_TABLES.into_iter().any(|table| !tcp(table, port).is_empty())
}

/// Whether anything would accept a connection to this address, if the host had it.
pub fn would_accept(own: Ipv4Addr, port: u16) -> bool {
    let mut listeners = TCP_TABLES.into_iter().flat_map(|table| tcp(table, port));
    listeners.any(|(ip, ..)| ip.is_unspecified() || ip == own)
}

/// Whether a connection has this local address. It outlives the address's removal.
pub fn has_connections(own: Ipv4Addr) -> bool {
    const ESTABLISHED: &str = "01";
    TCP_TABLES.into_iter().flat_map(lines).any(|line| {
        let fields = Vec::from_iter(line.split_ascii_whitespace().take(4));
        let [_, local, _, ESTABLISHED] = fields[..] else { return false };
        local.split(':').next().and_then(address) == Some(own.into())
    })
}

/// An address as the kernel's tables print it: 32-bit words in the host's byte order.
fn address(hex: &str) -> Option<IpAddr> {
    let word = |at| Some(u32::from_str_radix(hex.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..hex.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(|v6| IpAddr::from(v6).to_canonical())).ok()
}

/// If a socket can be bound, nothing listens there (socket(7), `SO_REUSEADDR`). The test socket
/// does not listen, so it blocks no server. This avoids reading a table, which would delay a
/// failover by milliseconds.
fn is_free(address: SocketAddr) -> bool {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    socket.is_ok_and(|socket| socket.set_reuseaddr(true).is_ok() && socket.bind(address).is_ok())
}

fn lines(table: &str) -> impl Iterator<Item = String> {
    let file = std::fs::File::open(table).into_iter();
    file.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok)).skip(1)
}

fn owner(pid: u32) -> Option<u32> {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata(format!("/proc/{pid}")).ok().map(|m| m.uid())
}

/// Addresses, inodes and users of the listening sockets of this port. They come first in the table; the rest,
/// which may be long, is not read.
fn tcp(table: &str, port: u16) -> Vec<(IpAddr, u64, u32)> {
    const LISTENS: &str = "0A";
    let suffix = format!(":{port:04X}");
    lines(table)
        .map(|line| line.split_ascii_whitespace().map(str::to_owned).collect::<Vec<_>>())
        .take_while(|fields| fields.get(3).is_some_and(|state| state == LISTENS))
        .filter_map(|fields| {
            let ip = address(fields.get(1)?.strip_suffix(&suffix)?)?;
            Some((ip, fields.get(9)?.parse().ok()?, fields.get(7)?.parse().ok()?))
        })
        .collect()
}

/// Inodes of the listening sockets with this name.
fn unix(socket: &Path) -> Vec<u64> {
    const LISTENS: &str = "00010000";
    let name = socket.display().to_string();
    lines("/proc/net/unix")
        .filter(|line| line.ends_with(&name))
        .filter_map(|line| {
            let fields: Vec<&str> = line.split_ascii_whitespace().collect();
            let is = fields.get(3) == Some(&LISTENS) && fields.get(7) == Some(&name.as_str());
            is.then(|| fields.get(6)?.parse().ok()).flatten()
        })
        .collect()
}

/// The processes that have the socket open, among those visible to this process.
fn holders(inode: u64) -> Vec<u32> {
    let link = format!("socket:[{inode}]");
    let holds = |pid: &u32| {
        std::fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten()
            .flatten()
            .any(|fd| std::fs::read_link(fd.path()).is_ok_and(|to| to == Path::new(&link)))
    };
    processes::all().filter(holds).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listening_process_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join(".s.PGSQL.1");
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = tcp.local_addr().unwrap().port();
        let here = Some(std::process::id());
        let user = Some(rustix::process::geteuid().as_raw());
        let of_port = Listener { place: format!("port {port}"), pid: here, user };
        assert_eq!(at_addresses(&[], port, &socket), std::slice::from_ref(&of_port));
        let unix = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let place = format!("socket {}", socket.display());
        let of_socket = Listener { place, pid: here, user: None };
        assert_eq!(at_addresses(&[], port, &socket), [of_port, of_socket.clone()]);
        drop(tcp);
        assert_eq!(at_addresses(&[], port, &socket), [of_socket]);
        drop(unix);
        assert_eq!(at_addresses(&[], port, &socket), []);
    }

    /// HAProxy on a virtual address with the database's port must not keep the node from starting.
    #[test]
    fn another_users_program_is_no_postgres_unless_that_user_runs_one() {
        let at = |pid, user| Listener { place: "port 5432".into(), pid, user };
        assert!(!at(None, Some(4_000_000_000)).may_be(processes::POSTGRES));
        assert!(at(None, None).may_be(processes::POSTGRES), "nobody can tell");
        let own = Some(rustix::process::geteuid().as_raw());
        assert!(at(None, own).may_be(processes::POSTGRES), "it ends just now");
    }

    #[test]
    fn a_listener_at_another_address_is_left_out() {
        let tcp = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
        let port = tcp.local_addr().unwrap().port();
        let found =
            |own: &str| at_addresses(&[own.parse().unwrap()], port, Path::new("/none")).len();
        assert_eq!([found("127.0.0.2"), found("127.0.0.3")], [1, 0]);
        assert!(!is_shared(port));
        let accepts = |last| would_accept([127, 0, 0, last].into(), port);
        assert_eq!([accepts(2), accepts(3)], [true, false]);
    }
}
