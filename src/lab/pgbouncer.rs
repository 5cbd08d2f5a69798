//! PgBouncer in a lab. All agents share the one pooler, so it survives the loss of any node.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use quorate_setup::FileSet;

use crate::cluster::{Lab, LabError, io};
use crate::process;

/// The path of `pgbouncer`. Debian installs it outside an ordinary user's `PATH`.
pub fn program() -> Result<PathBuf, LabError> {
    let usual = Path::new("/usr/sbin/pgbouncer");
    if usual.is_file() {
        Ok(usual.into())
    } else {
        crate::engine::program("pgbouncer", "pgbouncer")
    }
}

/// The `routes` section of the lab's `cluster.yaml`. Its path is absolute, because a plane may read the
/// file through a link.
pub(super) fn section(
    home: &Path,
    nodes: &[String],
    port: u16,
    password_file: Option<PathBuf>,
) -> String {
    format!(
        "routes:\n  - name: pooler\n    nodes: [{}]\n    client: {{address: \"127.0.0.1:{port}\"{}}}\n    \
         pgbouncer:\n      file: {:?}\n      reset_sessions: true\n      databases: {{postgres: dbname=postgres}}\n",
        nodes.join(", "),
        password_file.map(|file| format!(", password_file: {file:?}")).unwrap_or_default(),
        home.join("pgbouncer/quorate.ini")
    )
}

/// Adds PgBouncer's files to the cluster's directory, which is `home` within the lab's `dir`.
pub(super) fn add_files(
    files: &mut FileSet,
    (dir, home): (&Path, &Path),
    port: u16,
    password: Option<&str>,
) {
    let own = home.join("pgbouncer");
    let text = format!(
        "[databases]\n%include {0}/quorate.ini\n\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
         unix_socket_dir =\nauth_type = {1}\nauth_file = {0}/users.txt\nadmin_users = postgres\n\
         pool_mode = transaction\nserver_login_retry = 0.05\nlog_connections = 0\nlog_disconnections = 0\n{2}\n",
        dir.join(&own).display(),
        password.map_or("trust", |_| "scram-sha-256"),
        quorate_routing::session_reset::lines().join("\n")
    );
    files.add(own.join("pgbouncer.ini"), text);
    files
        .add(own.join("users.txt"), format!("\"postgres\" \"{}\"\n", password.unwrap_or_default()));
    files.add(own.join("quorate.ini"), "");
}

impl Lab {
    /// PgBouncer's port; `None` in a lab without it.
    pub fn pgbouncer_port(&self) -> Option<u16> {
        self.state.ports.pgbouncer
    }

    /// PgBouncer's pid, if it is running.
    pub fn pgbouncer_pid(&self) -> Option<u32> {
        self.state.pgbouncer.filter(|pid| process::is_own_process(*pid, self.dir()))
    }

    /// Starts PgBouncer, if the lab has one and it is not running.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn start_pgbouncer(&mut self) -> Result<(), LabError> {
        if self.pgbouncer_port().is_none() || self.pgbouncer_pid().is_some() {
            return Ok(());
        }
        let (file, log) =
            (self.dir().join("pgbouncer/pgbouncer.ini"), self.dir().join("pgbouncer.log"));
        let pid = process::start(
            &program()?,
            &[&file.to_string_lossy()],
            self.state.user.as_ref(),
            Stdio::null(),
            &log,
            &[],
        );
        self.state.pgbouncer = Some(pid.map_err(io("starting PgBouncer"))?);
        self.save()
    }

    /// Kills PgBouncer with SIGKILL.
    ///
    /// # Errors
    /// [`LabError`] if it is not running.
    pub fn kill_pgbouncer(&self) -> Result<(), LabError> {
        let pid =
            self.pgbouncer_pid().ok_or_else(|| LabError("PgBouncer is not running".into()))?;
        quorate_os::signal(pid, rustix::process::Signal::KILL);
        crate::cluster::wait_gone(&[pid], crate::cluster::KILLED)
    }
}
