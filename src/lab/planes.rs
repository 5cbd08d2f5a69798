//! The lab's control planes, and the etcd that several of them share.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use quorate_os as os;
use rustix::process::Signal;
use serde::Serialize;

use crate::cluster::{KILLED, Lab, LabError, io, wait_gone};
use crate::{layout, process};

/// How long a new plane or etcd may take to open its port, and an election to end.
const START_MAX: Duration = Duration::from_secs(30);
/// How long a plane may take to say whether it leads.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// One plane, as `quorate lab status` reports it.
#[derive(Clone, Debug, Serialize)]
pub struct PlaneState {
    /// `plane-1` and so on.
    pub name: String,
    /// Its `host:port`.
    pub address: String,
    /// `None` if it is not running.
    pub pid: Option<u32>,
    /// Whether it manages the clusters.
    pub leads: bool,
}

/// The path of the `etcd` program.
pub(super) fn etcd_program() -> Result<PathBuf, LabError> {
    os::on_path("etcd").ok_or_else(|| {
        LabError("several planes need etcd. Hint: apt-get install etcd-server".into())
    })
}

fn leads(monitoring: u16) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect(("127.0.0.1", monitoring))?;
    let mut status = [0; 12];
    stream.set_read_timeout(Some(ANSWER_MAX))?;
    stream.write_all(b"GET /health/leader HTTP/1.0\r\n\r\n")?;
    stream.read_exact(&mut status).map(|()| status.ends_with(b"200"))
}

impl Lab {
    /// `host:port` of the first plane.
    pub fn plane_address(&self) -> String {
        format!("127.0.0.1:{}", self.state.ports.plane)
    }
    /// `host:port` of its metrics and health checks.
    pub fn plane_http_address(&self) -> Option<String> {
        self.state.ports.plane_http.map(|port| format!("127.0.0.1:{port}"))
    }
    /// `host:port` of its HTTP API, with TLS or without.
    pub fn plane_api_address(&self, tls: bool) -> Option<String> {
        let port = self.state.ports.plane_api.map(|ports| if tls { ports.0 } else { ports.1 });
        port.map(|port| format!("127.0.0.1:{port}"))
    }
    /// The pid of the only plane, or of the leading one.
    pub fn plane_pid(&self) -> Option<u32> {
        self.planes().into_iter().find(|plane| plane.leads)?.pid
    }
    /// The pid of etcd, while it runs.
    pub fn etcd_pid(&self) -> Option<u32> {
        self.state.etcd.filter(|pid| process::is_own_process(*pid, self.dir()))
    }

    pub(super) fn pid_of_plane(&self, index: usize) -> Option<u32> {
        let pid = if index == 0 {
            self.state.plane
        } else {
            self.state.other_planes.get(&index).copied()
        };
        pid.filter(|pid| process::is_own_process(*pid, self.dir()))
    }

    /// The current state of every plane.
    pub fn planes(&self) -> Vec<PlaneState> {
        let all = self.state.ports.planes();
        let state = |(index, ports): (usize, &crate::ports::PlanePorts)| {
            let pid = self.pid_of_plane(index);
            let is_leader = || ports.monitoring.is_some_and(|port| leads(port).unwrap_or(false));
            PlaneState {
                name: format!("plane-{}", index + 1),
                address: format!("127.0.0.1:{}", ports.listen),
                leads: pid.is_some() && (all.len() == 1 || is_leader()),
                pid,
            }
        };
        all.iter().enumerate().map(state).collect()
    }

    /// Starts or resumes every plane, and waits until each listens or has exited.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn start_plane(&mut self) -> Result<(), LabError> {
        for (index, ports) in self.state.ports.planes().into_iter().enumerate() {
            if let Some(pid) = self.pid_of_plane(index) {
                os::signal(pid, Signal::CONT);
                continue;
            }
            let home = layout::plane_home(index);
            let config = self.dir().join(&home).join("plane.yaml").display().to_string();
            let pid = self.spawn(
                &[],
                &["plane", "--config", &config],
                Stdio::null(),
                &format!("{home}.log"),
            )?;
            match index {
                0 => self.state.plane = Some(pid),
                _ => _ = self.state.other_planes.insert(index, pid),
            }
            self.save()?;
            wait_listening(pid, ports.listen);
        }
        Ok(())
    }

    /// The leader's pid. It waits for an election that is in progress.
    fn leader(&self) -> Result<Option<u32>, LabError> {
        let deadline = Instant::now() + START_MAX;
        while self.planes().iter().any(|plane| plane.pid.is_some()) {
            match self.plane_pid() {
                Some(pid) => return Ok(Some(pid)),
                None if Instant::now() > deadline => return Err(LabError("no plane leads".into())),
                None => std::thread::sleep(Duration::from_millis(50)),
            }
        }
        Ok(None)
    }

    /// Kills the only plane, or the leading one, with SIGKILL.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn kill_plane(&mut self) -> Result<(), LabError> {
        kill(self.leader()?)
    }

    /// Freezes that plane with SIGSTOP, and returns its pid. [`Lab::start_plane`] resumes it.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn freeze_plane(&self) -> Result<u32, LabError> {
        let pid = self.leader()?.ok_or_else(|| LabError("no plane is running".into()))?;
        os::signal(pid, Signal::STOP);
        Ok(pid)
    }

    /// Kills etcd with SIGKILL.
    ///
    /// # Errors
    /// [`LabError`] if it is not running.
    pub fn kill_etcd(&self) -> Result<(), LabError> {
        kill(Some(self.etcd_pid().ok_or_else(|| LabError("this lab has no running etcd".into()))?))
    }

    /// Starts etcd, if the lab has one and it is not running.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn start_etcd(&mut self) -> Result<(), LabError> {
        let Some(ports) = self.state.ports.etcd.filter(|_| self.etcd_pid().is_none()) else {
            return Ok(());
        };
        let (home, log) = (self.dir().join("etcd"), self.dir().join("etcd.log"));
        let arguments = etcd_arguments(&home, ports);
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let user = self.state.user.as_ref();
        let pid = process::start(&etcd_program()?, &arguments, user, Stdio::null(), &log, &[]);
        let pid = pid.map_err(io("starting etcd"))?;
        self.state.etcd = Some(pid);
        self.save()?;
        wait_listening(pid, ports.0);
        os::runs(pid)
            .then_some(())
            .ok_or_else(|| LabError(format!("etcd exited: {}", self.last_words("etcd.log"))))
    }
}

/// One member, which requires client certificates.
fn etcd_arguments(home: &Path, (client, peer): (u16, u16)) -> Vec<String> {
    let (home, peer) = (home.display(), format!("https://127.0.0.1:{peer}"));
    vec![
        format!("--data-dir={home}/data"),
        format!("--listen-client-urls=https://127.0.0.1:{client}"),
        format!("--advertise-client-urls=https://127.0.0.1:{client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
        format!("--trusted-ca-file={home}/ca.pem"),
        format!("--cert-file={home}/cert.pem"),
        format!("--key-file={home}/key.pem"),
        "--client-cert-auth".into(),
        // The peers' port serves clients too.
        format!("--peer-trusted-ca-file={home}/ca.pem"),
        format!("--peer-cert-file={home}/cert.pem"),
        format!("--peer-key-file={home}/key.pem"),
        "--peer-client-cert-auth".into(),
    ]
}

fn kill(pid: Option<u32>) -> Result<(), LabError> {
    pid.iter().for_each(|pid| os::signal(*pid, Signal::KILL));
    wait_gone(pid.as_slice(), KILLED)
}

pub(super) fn wait_listening(pid: u32, port: u16) {
    let deadline = Instant::now() + START_MAX;
    while os::runs(pid)
        && Instant::now() < deadline
        && TcpStream::connect(("127.0.0.1", port)).is_err()
    {
        std::thread::sleep(Duration::from_millis(5));
    }
}
