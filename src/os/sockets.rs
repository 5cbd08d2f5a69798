//! Closes TCP connections of another process of this user.

use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Shuts down the connections with these local and remote addresses in every process of this name. It skips a process
/// that this one may not trace.
#[cfg(target_os = "linux")]
pub fn shut_down(program: &str, ends: &BTreeSet<(SocketAddr, SocketAddr)>) {
    use std::net::{Shutdown, TcpStream};

    use rustix::process::{PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

    use crate::processes;

    let of_process = |pid: u32| {
        let process = pidfd_open(processes::pid(pid)?, PidfdFlags::empty()).ok()?;
        let is_socket = |entry: &std::fs::DirEntry| {
            entry.path().read_link().is_ok_and(|to| to.to_string_lossy().starts_with("socket:"))
        };
        let all = std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten().filter(is_socket);
        let numbers = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        Some(numbers.filter_map(move |fd| pidfd_getfd(&process, fd, PidfdGetfdFlags::empty()).ok()))
    };
    let pids = processes::all().filter(|pid| processes::is_named(*pid, &[program]));
    for socket in pids.filter_map(of_process).flatten().map(TcpStream::from) {
        let own = socket.local_addr().ok().zip(socket.peer_addr().ok());
        if own.is_some_and(|own| ends.contains(&own)) {
            // It fails only if the connection has ended.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn shut_down(_program: &str, _ends: &BTreeSet<(SocketAddr, SocketAddr)>) {}
