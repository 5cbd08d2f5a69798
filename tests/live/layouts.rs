//! Common disk layouts: a data directory that is a mount point under another user's directory, WAL
//! on a separate path, tablespaces and per-node settings. Nodes are rebuilt in place.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_lab::measure::is_steady;
use quorate_lab::{Options, What};

use crate::harness::{Cluster, NODES, SmallDisk, as_user, nothing_lost, quick};

fn run(program: &str, arguments: &[&str]) {
    let done = Command::new(program).args(arguments).output().unwrap();
    assert!(done.status.success(), "{program} {arguments:?}: {done:?}");
}

/// As the user that the lab runs as.
fn run_as_user(program: &str, arguments: &[&str]) {
    let mut command = Command::new(program);
    command.args(arguments).current_dir("/");
    as_user(&mut command);
    let done = command.output().unwrap();
    assert!(done.status.success(), "{program} {arguments:?}: {done:?}");
}

/// A directory that is bind-mounted on itself until the test ends.
struct Mounted(PathBuf);

impl Mounted {
    fn at(directory: &Path) -> Self {
        let text = directory.to_str().unwrap();
        run("mount", &["--bind", text, text]);
        Self(directory.to_owned())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        run("umount", &["-l", self.0.to_str().unwrap()]);
    }
}

impl Cluster {
    fn standbys(&self) -> (String, Vec<String>) {
        let primary = self.primary();
        let others = NODES.iter().filter(|n| **n != primary).map(|n| (*n).to_owned()).collect();
        (primary, others)
    }
    /// Marks the node as a rogue primary, so that it is cloned.
    fn make_rogue(&self, node: &str) {
        run_as_user("touch", &[self.file(node, "data/quorate.stray").to_str().unwrap()]);
    }
    /// Stops the node's database and keeps it from starting, while its agent keeps running.
    fn keep_down(&mut self, node: &str) {
        let config = self.file(node, "data/postgresql.conf");
        std::fs::rename(&config, config.with_extension("away")).unwrap();
        self.lab().kill(node, What::Postgres).unwrap();
        self.until("its reason", 30, |v| {
            self_of(v, node).is_some_and(|r| {
                r.resource.trouble.contains("does not exist: if the configuration")
            })
        });
    }
    fn let_up(&self, node: &str) {
        let config = self.file(node, "data/postgresql.conf");
        std::fs::rename(config.with_extension("away"), config).unwrap();
    }
}

fn self_of<'a>(
    view: &'a quorate_model::view::ClusterView,
    node: &str,
) -> Option<&'a quorate_model::observation::NodeReport> {
    view.nodes.iter().find(|n| n.node.as_str() == node).and_then(|n| n.report.as_ref())
}

/// A mount point cannot be renamed, and nothing can be made beside it.
#[test]
fn a_mounted_data_directory_with_separate_wal_is_rebuilt_in_place() {
    let mut cluster = Cluster::start(quick());
    let (primary, others) = cluster.standbys();
    cluster.sql(&primary, &["CREATE TABLE kept AS SELECT generate_series(1, 1000) AS n"]).unwrap();
    let node = others[0].clone();
    cluster.lab().kill(&node, What::Host).unwrap();
    let (data, wal) = (cluster.file(&node, "data"), cluster.file(&node, "wal"));
    run_as_user("mv", &[data.join("pg_wal").to_str().unwrap(), wal.to_str().unwrap()]);
    run_as_user("ln", &["-s", wal.to_str().unwrap(), data.join("pg_wal").to_str().unwrap()]);
    let line = "work_mem = '7MB'\n";
    let config = data.join("postgresql.conf");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, format!("{text}{line}")).unwrap();
    cluster.make_rogue(&node);
    // A server log directory on both nodes, mounted on the standby, and a backup inside the WAL
    // directory.
    for node in [&primary, &node] {
        let journal = cluster.file(node, "data/journal");
        run_as_user("mkdir", &[journal.to_str().unwrap()]);
        run_as_user("touch", &[journal.join(node).to_str().unwrap()]);
    }
    run_as_user("mkdir", &[wal.join("backup").to_str().unwrap()]);
    let _mounted = Mounted::at(&data);
    let _journal = Mounted::at(&data.join("journal"));
    // A deeper mount point would be emptied when its parent directory is removed.
    let attic = data.join("attic/nightly");
    run_as_user("mkdir", &["-p", attic.join("backup").to_str().unwrap()]);
    run_as_user("touch", &[data.join("attic/2019.dump").to_str().unwrap()]);
    let nightly = Mounted::at(&attic);
    let place = data.parent().unwrap();
    run("chown", &["root", place.to_str().unwrap()]);
    let ids = |path: &Path| path.metadata().map(|m| (m.dev(), m.ino())).unwrap();
    let before = (ids(&data), ids(&wal));
    cluster.lab().heal(&node).unwrap();
    cluster.until("the volume that is in the way", 30, |v| {
        let output = self_of(v, &node).map(|r| r.resource.trouble.as_str());
        output.is_some_and(|output| output.contains("attic/nightly is a mount point"))
    });
    assert!(attic.join("backup").exists() && data.join("quorate.stray").exists());
    drop(nightly);
    cluster.until_sql(&node, "SELECT count(*) FROM kept", "1000");
    cluster.steady();
    assert!(!data.join("quorate.stray").exists(), "it was not cloned");
    assert_eq!((ids(&data), ids(&wal)), before);
    assert_eq!(std::fs::read_link(data.join("pg_wal")).unwrap(), wal);
    assert!(data.join("journal").join(&node).exists() && wal.join("backup").exists());
    assert!(!data.join("journal").join(&primary).exists(), "the upstream's took its place");
    let log = std::fs::read_dir(&wal).unwrap().flatten().filter(|e| e.file_name().len() == 24);
    assert!(log.count() > 0, "the WAL is not in its original directory");
    assert_eq!(cluster.sql(&node, &["SHOW work_mem"]).unwrap(), "7MB", "its own setting is gone");
    for leftover in ["quorate.cloning", "quorate.old"] {
        assert!(!data.join(leftover).exists() && !wal.join(leftover).exists(), "{leftover}");
    }
    assert!(cluster.runs(&["audit"]).contains("would have deleted attic/2019.dump"));
    nothing_lost(&cluster.once(quorate_lab::measure::Event::Kill));
    cluster.steady();
}

#[test]
fn a_clone_waits_for_disk_space_and_reports_its_progress() {
    let mut cluster = Cluster::start(quick());
    let (_, [node, _]) = cluster.others();
    cluster.ends(&node);
    cluster.make_rogue(&node);
    let config = cluster.file(&node, "agent.yaml");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(config, text.replace("  data_dir:", "  clone_max_mb_s: 2\n  data_dir:"))
        .unwrap();
    let disk = SmallDisk::under(&cluster.file(&node, "data"), "800m");
    disk.fill();
    // Enough to run, and not for a copy.
    let ballast = std::fs::File::options().write(true).open(cluster.file(&node, "data/ballast"));
    let ballast = ballast.unwrap();
    ballast.set_len(ballast.metadata().unwrap().len() - (60 << 20)).unwrap();
    drop(ballast);
    let control = cluster.file(&node, "data/global/pg_control");
    let before = control.metadata().unwrap().ino();
    cluster.lab().heal(&node).unwrap();
    let reports = |words: &str| {
        cluster.until(words, 90, |view| cluster.why_of(view, &node).contains(words));
    };
    reports("in addition to the existing data: nothing was changed");
    assert_eq!(control.metadata().unwrap().ino(), before);
    disk.free_space();
    reports("MiB/s, about");
    cluster.client_sees("the copy in its place", 90, || {
        control.metadata().is_ok_and(|found| found.ino() != before)
    });
    cluster.lab().kill(&node, What::Host).unwrap();
}

/// A clone must handle an external tablespace, and must not share it with the upstream on the same
/// host.
#[test]
fn a_node_with_a_tablespace_is_cloned_again_and_rewound() {
    let mut cluster = Cluster::start(Options { synchronous_standbys: 0, ..quick() });
    let (primary, others) = cluster.standbys();
    for node in &others {
        cluster.keep_down(node);
    }
    let space = cluster.directory.path().join("lab/space");
    run("mkdir", &[space.to_str().unwrap()]);
    if let Some(user) = quorate_lab::User::unprivileged() {
        std::os::unix::fs::chown(&space, Some(user.uid), Some(user.gid)).unwrap();
    }
    let create = format!("CREATE TABLESPACE outside LOCATION '{}'", space.display());
    let fill = "CREATE TABLE kept TABLESPACE outside AS SELECT generate_series(1, 1000) AS n";
    cluster.sql(&primary, &[&create, fill]).unwrap();
    // In the second round each node already has its own tablespace, and one has it inside the data
    // directory, which PostgreSQL only warns about.
    let inner = cluster.file(&others[0], "data/inner/fast");
    for time in 1..=2 {
        for node in &others {
            if time == 2 {
                cluster.steady();
                cluster.keep_down(node);
            }
            if time == 2 && *node == others[0] {
                let links = cluster.file(node, "data/pg_tblspc");
                let link = std::fs::read_dir(links).unwrap().next().unwrap().unwrap().path();
                let before = std::fs::read_link(&link).unwrap();
                let [inner, before, link] = [&inner, &before, &link].map(|p| p.to_str().unwrap());
                run_as_user("mkdir", &[Path::new(inner).parent().unwrap().to_str().unwrap()]);
                run_as_user("mv", &[before, inner]);
                run_as_user("ln", &["-sfn", inner, link]);
            }
            cluster.make_rogue(node);
            cluster.let_up(node);
        }
        for node in &others {
            cluster.until_sql(node, "SELECT count(*) FROM kept", "1000");
        }
        cluster.steady();
    }
    let mut places: Vec<_> = NODES
        .iter()
        .flat_map(|n| std::fs::read_dir(cluster.file(n, "data/pg_tblspc")).unwrap().flatten())
        .map(|link| std::fs::read_link(link.path()).unwrap())
        .collect();
    places.sort();
    places.dedup();
    assert!(places.contains(&inner), "{places:?}");
    assert_eq!(places.len(), 3, "each node has its own: {places:?}");
    // The former primary is rewound, or cloned, with its tablespace where it was.
    let before = cluster.steady().epoch;
    cluster.lab().kill(&primary, What::Postgres).unwrap();
    cluster.until("a new epoch and a healthy cluster", 90, |v| is_steady(v) && v.epoch > before);
    let now = cluster.primary();
    cluster.sql(&now, &["INSERT INTO kept VALUES (1001)"]).unwrap();
    for node in NODES {
        cluster.until_sql(node, "SELECT count(*) FROM kept", "1001");
    }
}
