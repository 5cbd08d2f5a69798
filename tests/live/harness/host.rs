//! A lab's files and processes.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use quorate_lab::Options;
use quorate_os::Process;

use crate::harness::{Cluster, NODES};

/// Waits for a condition of this host.
pub(crate) fn comes_true(what: &str, seconds: u64, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(seconds);
    while !holds() {
        assert!(Instant::now() < end, "waited {seconds} s for: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) fn edit(path: &Path, from: &str, to: &str) {
    let text = std::fs::read_to_string(path).unwrap();
    assert!(text.contains(from), "{from:?} is not in {}", path.display());
    std::fs::write(path, text.replacen(from, to, 1)).unwrap();
}

/// Sends a signal to one process.
pub fn signal(name: &str, pid: &str) {
    let done = Command::new("kill").args(["-s", name, pid]).status().unwrap();
    assert!(done.success(), "kill -s {name} {pid}");
}

pub fn as_user(command: &mut Command) {
    if let Some(user) = quorate_lab::User::unprivileged() {
        std::os::unix::process::CommandExt::uid(command, user.uid);
        std::os::unix::process::CommandExt::gid(command, user.gid);
    }
}

/// A process that ends with the test.
pub(crate) struct Killed(pub(crate) Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

impl Cluster {
    pub(crate) fn node(&self, node: &str) -> PathBuf {
        self.directory.path().join("lab").join(node)
    }

    pub(crate) fn server(&self, node: &str) -> Process {
        let state = self.node(node).join("state");
        quorate_fencing::managed_server::recorded(&state)
            .unwrap()
            .expect("the server is recorded")
            .process
    }

    pub fn dir(&self, node: &str) -> PathBuf {
        self.directory.path().join("lab").join(node)
    }

    /// Copies a directory, preserving its owner.
    pub fn copy(&self, from: &Path, to: &Path) {
        self.invariants.as_ref().expect("invariants are checked until the end").data_is_copied();
        let done = Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
        assert!(done.success(), "cp {} {}", from.display(), to.display());
    }

    pub fn file(&self, node: &str, name: &str) -> std::path::PathBuf {
        self.directory.path().join("lab").join(node).join(name)
    }

    pub fn append(&self, node: &str, name: &str, lines: &str) {
        use std::io::Write as _;
        let path = self.file(node, name);
        let mut file = std::fs::OpenOptions::new().append(true).create(true).open(path).unwrap();
        writeln!(file, "{lines}").unwrap();
    }

    /// Replaces text in one of the lab's files.
    pub(crate) fn edit_file(&self, name: &str, old: &str, new: &str) {
        let path = self.directory.path().join("lab").join(name);
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(text.contains(old), "{name}: {text}");
        std::fs::write(path, text.replacen(old, new, 1)).unwrap();
    }

    /// A lab whose files are edited before its agents start.
    pub(crate) fn prepared(options: Options, prepare: impl Fn(&Path)) -> Self {
        Self::prepared_in(crate::harness::scratch, options, prepare)
    }

    pub(crate) fn prepared_in(
        directory: fn() -> tempfile::TempDir,
        options: Options,
        prepare: impl Fn(&Path),
    ) -> Self {
        let mut cluster =
            Self::start_in(directory, Options { agents: false, plane: false, ..options });
        prepare(cluster.lab().dir());
        cluster.lab().start_etcd().unwrap();
        NODES.iter().for_each(|node| cluster.lab().start_agent(node).unwrap());
        cluster.lab().start_plane().unwrap();
        cluster
    }
}
