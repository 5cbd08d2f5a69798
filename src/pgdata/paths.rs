//! The paths of a PostgreSQL server: read from one that runs on this host, or derived from its data
//! directory.

use std::path::{Path, PathBuf};

use quorate_os as os;
use quorate_os::processes;

/// Where a server keeps its files; the `postgres` section of `agent.yaml`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerPaths {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The directory of the Unix socket.
    pub socket_dir: PathBuf,
    /// The directory of the binaries; `None` lets the agent search for it.
    pub bin_dir: Option<PathBuf>,
    /// `postgresql.conf`, if it is outside the data directory.
    pub config_file: Option<PathBuf>,
    /// The server log; `None` for the agent's default.
    pub log_file: Option<PathBuf>,
}

impl ServerPaths {
    /// The usual paths for a data directory. `/var/lib/postgresql/15/main` implies Debian's layout.
    pub fn of(data_dir: &Path) -> Self {
        let debian = data_dir.strip_prefix("/var/lib/postgresql").ok().and_then(Path::to_str);
        let debian = debian.and_then(|rest| rest.trim_end_matches('/').split_once('/'));
        let debian = debian.filter(|(v, name)| v.parse::<u8>().is_ok() && !name.contains('/'));
        Self {
            data_dir: data_dir.to_owned(),
            socket_dir: "/run/postgresql".into(),
            bin_dir: None,
            config_file: debian
                .map(|(v, name)| format!("/etc/postgresql/{v}/{name}/postgresql.conf").into()),
            log_file: debian
                .map(|(v, name)| format!("/var/log/postgresql/postgresql-{v}-{name}.log").into()),
        }
    }

    /// The server that runs on this host at `port`. Among several, the one that listens on `host`.
    /// Only root and the server's owner can find it.
    pub fn running(host: &str, port: u16) -> Option<Self> {
        let mut found: Vec<_> = processes::all().filter_map(|pid| Self::at(pid, port)).collect();
        if found.len() > 1 {
            found.retain(|(_, address)| address == host);
        }
        <[_; 1]>::try_from(found).ok().map(|[(paths, _)]| paths)
    }

    /// The paths and the first listen address of `pid`, if it is a postmaster at `port`.
    fn at(pid: u32, port: u16) -> Option<(Self, String)> {
        let data_dir = processes::is_postgres(pid).then(|| processes::folder(pid))?;
        let data_dir = std::fs::read_link(data_dir).ok()?;
        let lock_file = os::read_text(data_dir.join("postmaster.pid")).ok()?;
        let lines: Vec<&str> = lock_file.lines().collect();
        let [postmaster, _, _, own_port, socket_dir, address, ..] = lines[..] else { return None };
        if postmaster.parse() != Ok(pid) || own_port.parse() != Ok(port) {
            return None;
        }
        let arguments = os::read_text(format!("/proc/{pid}/cmdline")).ok()?;
        let config_file = arguments.split('\0').find_map(|argument| {
            let (name, value) = argument.trim_start_matches("-c").split_once('=')?;
            (name.trim_start_matches('-').replace('-', "_") == "config_file").then_some(value)
        });
        let program = std::fs::read_link(format!("/proc/{pid}/exe")).ok();
        let usual = Self::of(&data_dir);
        let socket_dir = Some(PathBuf::from(socket_dir)).filter(|path| path.is_absolute());
        let paths = Self {
            socket_dir: socket_dir.unwrap_or(usual.socket_dir),
            bin_dir: program.and_then(|program| Some(program.parent()?.to_owned())),
            log_file: usual.log_file.filter(|_| config_file.is_some()),
            config_file: config_file
                .map(PathBuf::from)
                .filter(|file| *file != data_dir.join("postgresql.conf")),
            data_dir,
        };
        Some((paths, address.to_owned()))
    }
}
