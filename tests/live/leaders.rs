//! Several planes on a real etcd.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use quorate_lab::{Options, What, load};
use quorate_model::leader::{PlaneRole, PlaneStatus};
use quorate_model::rules;
use quorate_model::view::{ClusterView, Outcome};
use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Cluster, comes_true, nothing_lost, quick};

fn leader(view: &ClusterView) -> Option<&str> {
    view.planes.iter().find(|plane| plane.role == PlaneRole::Leader).map(|plane| &*plane.name)
}

impl Cluster {
    /// Waits until a standby plane could take over, and returns the leader's name.
    pub(crate) fn redundant(&self) -> String {
        let is_ready = |plane: &PlaneStatus| plane.can_take_over() && plane.behind == 0;
        let view = self.until("a standby plane", 90, |view| view.planes.iter().any(is_ready));
        let name = leader(&view).unwrap().to_owned();
        let home = self.lab.as_ref().unwrap().dir().join(name.trim_end_matches("-1"));
        let files = quorate_config::plane::PlaneFiles::read(&home.join("plane.yaml")).unwrap();
        let address = files.http.monitoring.unwrap();
        comes_true("the metric of the planes", 30, || {
            crate::metrics::get(&address, "/metrics")
                .is_some_and(|(_, page)| page.contains("\nquorate_plane_ready{"))
        });
        name
    }

    pub(crate) fn led_by_another(&self, former: &str) -> ClusterView {
        self.until("another leader", 90, |view| leader(view).is_some_and(|name| name != former))
    }

    /// Runs a command as the lab's user; the error is what it printed.
    fn as_owner(&self, arguments: &[&str]) -> Result<String, String> {
        let lab = self.lab.as_ref().unwrap().dir();
        let (owner, mut command) = (lab.metadata().unwrap(), Command::new(lab.join("quorate")));
        command.args(arguments).current_dir(lab).uid(owner.uid()).gid(owner.gid());
        let output = command.output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    fn store(&self, plane: &str, command: &str) -> Result<String, String> {
        let line = format!("store {command} --config {plane}/plane.yaml");
        self.as_owner(&line.split(' ').collect::<Vec<_>>())
    }

    pub(crate) fn stop_planes(&mut self) {
        let pids: Vec<u32> = self.lab().planes().iter().filter_map(|plane| plane.pid).collect();
        pids.iter().for_each(|pid| quorate_os::signal(*pid, Signal::TERM));
        comes_true("the planes have exited", 60, || !pids.iter().any(|pid| quorate_os::runs(*pid)));
    }

    /// Waits until the plane manages the cluster, with an audit log that extends the earlier one.
    fn continues(&self, earlier: &ClusterView) -> ClusterView {
        self.steady();
        let witnessed = |view: &ClusterView| view.witnessed.len() == 3 && view.chain.holds();
        let (view, last) = (self.until("a witnessed log", 60, witnessed), earlier.records.last());
        assert!(view.records.iter().any(|record| Some(record) == last));
        view
    }
}

#[test]
fn a_failover_and_an_approval_outlive_the_leading_plane() {
    let mut cluster = Cluster::start(Options { planes: 2, approvals: 1, ..quick() });
    let (primary, first) = (cluster.steady().primary.unwrap(), cluster.redundant());

    // The leader and the primary's host are killed together, under load.
    let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let (target, own) = (cluster.lab().target(), (stop.clone(), written.clone()));
    cluster.runtime.block_on(target.prepare(Duration::from_secs(60))).unwrap();
    let writes = cluster.runtime.spawn(async move { load::run(&target, own.0, own.1).await });
    comes_true("rows are written", 60, || written.load(SeqCst) > 20);
    cluster.lab().kill_plane().unwrap();
    cluster.lab().kill(primary.as_str(), What::Host).unwrap();
    let is_over = |view: &ClusterView| view.run.as_ref().is_some_and(|run| run.outcome.is_some());
    let view =
        cluster.until("a failover", 120, |v| is_over(v) && v.primary.as_ref() != Some(&primary));
    assert_ne!(leader(&view), Some(&*first));
    let before = written.load(SeqCst);
    comes_true("rows are written again", 60, || written.load(SeqCst) > before + 20);
    stop.store(true, SeqCst);
    nothing_lost(&cluster.runtime.block_on(writes).unwrap());
    cluster.lab().heal(primary.as_str()).unwrap();
    cluster.lab().start_plane().unwrap();
    cluster.steady();

    // A plan is approved, its plane freezes, and the next leader executes it.
    cluster.runs(&["reset-limits", "--reason", "a test"]);
    let (second, demoted) = (cluster.redundant(), cluster.steady().primary.unwrap());
    cluster.runs(&["plan", "--to", primary.as_str(), "--reason", "back"]);
    let plan = cluster.until("the plan", 30, |view| view.plan.is_some()).plan.unwrap().digest();
    cluster.runs_as("second", &["approve", plan.as_str(), "--reason", "agreed"]);
    cluster.lab().freeze_plane().unwrap();
    cluster.led_by_another(&second);
    comes_true("the plan can run", 60, || {
        cluster.quorate(&["execute", plan.as_str(), "--dry-run"]).0 == 0
    });
    cluster.runs(&["execute", plan.as_str(), "--confirm", demoted.as_str()]);
    let done = cluster.steady();
    assert_eq!(
        (done.primary.as_ref(), done.run.as_ref().unwrap().outcome),
        (Some(&primary), Some(Outcome::Verified))
    );

    // It wakes up with that plan still pending in its memory.
    cluster.lab().start_plane().unwrap();
    assert_eq!(cluster.redundant(), first);
    let after = cluster.continues(&done);
    assert_eq!((after.epoch, after.plan), (done.epoch, None));
    let elections = |log: String| log.matches("is now the leading control plane").count();
    assert_eq!(elections(cluster.runs(&["audit", "--limit", "1000"])), 3);
    assert!(after.records.iter().all(|r| r.record.rule != rules::RECONFIGURED));
}

#[test]
fn the_store_is_encrypted_and_moved_and_outlives_etcd() {
    let mut cluster = Cluster::start(Options { planes: 2, simulated: true, ..quick() });
    cluster.invariants.take().unwrap().broken();
    let dir = cluster.lab().dir().to_owned();
    cluster.steady();
    cluster.runs(&["incident", "declare", "confidential words"]);
    cluster.redundant();
    let view = cluster.steady();

    // etcd is lost with all its data.
    cluster.lab().kill_etcd().unwrap();
    comes_true("status says why there is no failover", 90, || {
        let view: Value = serde_json::from_str(&cluster.quorate(&["status"]).1).unwrap_or_default();
        let why = view["why"].as_str().unwrap_or_default();
        why.contains("is primary; failover is unavailable: etcd cannot be reached")
    });
    std::fs::remove_dir_all(dir.join("etcd/data")).unwrap();
    cluster.lab().start_etcd().unwrap();
    let view = cluster.continues(&view);
    cluster.redundant();

    // From etcd to the embedded store.
    assert!(cluster.store("plane", "migrate --to sqlite").unwrap_err().contains("stop the plane"));
    cluster.stop_planes();
    comes_true("the migration", 60, || {
        cluster.store("plane", "migrate --to sqlite").inspect_err(|why| eprintln!("{why}")).is_ok()
    });
    let shared = std::fs::read_to_string(dir.join("plane/plane.yaml")).unwrap();
    let (alone, etcd) = shared.split_once("store:\n").unwrap();
    let configure = |store: &str| {
        std::fs::write(dir.join("plane/plane.yaml"), format!("{alone}{store}")).unwrap()
    };
    configure("");
    cluster.lab().start_plane().unwrap();
    let view = cluster.continues(&view);
    assert!(view.planes.is_empty() && !cluster.lab().planes()[1].leads);

    // It is encrypted, and the key is rotated.
    cluster.stop_planes();
    let is_readable = || {
        let mut grep = Command::new("grep");
        grep.args(["-rqE", "confidential words|node-1"]).arg(dir.join("plane/state"));
        grep.status().unwrap().success()
    };
    assert!(is_readable());
    std::fs::write(dir.join("old.key"), "11".repeat(32)).unwrap();
    configure("store: {encryption: {key: {file: ../old.key}}}");
    cluster.store("plane", "rotate-key").unwrap();
    assert!(!is_readable());
    let new = format!("key: {{command: [echo, '{}']}}", "22".repeat(32));
    configure(&format!("store: {{encryption: {{{new}}}}}"));
    let refused = cluster.as_owner(&["plane", "--config", "plane/plane.yaml"]).unwrap_err();
    assert!(refused.contains("which is not configured. Nothing was changed"), "{refused}");
    configure(&format!("store: {{encryption: {{{new}, previous_keys: [{{file: ../old.key}}]}}}}"));
    cluster.store("plane", "rotate-key").unwrap();

    // And back to etcd, from where the other plane gets what it has missed.
    configure(&format!("store:\n{etcd}  encryption: {{{new}}}\n"));
    cluster.edit_file(
        "plane-2/plane.yaml",
        "store:\n",
        &format!("store:\n  encryption: {{{new}}}\n"),
    );
    cluster.store("plane", "migrate --to etcd").unwrap();
    cluster.lab().start_plane().unwrap();
    let (view, first) = (cluster.continues(&view), cluster.redundant());
    assert!(!is_readable());
    cluster.lab().kill_plane().unwrap();
    cluster.led_by_another(&first);
    cluster.continues(&view);
    assert!(cluster.runs(&["incident", "list"]).contains("confidential words"));
}

#[test]
fn an_election_changes_no_access_rule_and_drops_no_cluster() {
    let mut cluster =
        Cluster::start(Options { planes: 2, clusters: 2, simulated: true, ..quick() });
    cluster.invariants.take().unwrap().broken();
    let dir = cluster.lab().dir().to_owned();
    let is_ready = |view: &ClusterView| view.planes.iter().any(PlaneStatus::can_take_over);
    let first = leader(&cluster.until_in("lab", "a standby", is_ready)).unwrap().to_owned();
    crate::clusters::IDS[..2]
        .iter()
        .for_each(|id| drop(cluster.until_in(id, "calm", quorate_lab::measure::is_steady)));
    cluster.edit_file("allowlist.yaml", "name: auditor", "name: former");
    cluster.runs(&["reload", "--reason", "the auditor has left"]);
    // Neither edit is reloaded.
    cluster.edit_file("allowlist.yaml", "name: former", "name: auditor");
    cluster.edit_file("policy.yaml", "", "stabilize: 30\n");
    std::fs::rename(dir.join("plane/clusters/lab-2"), dir.join("plane/clusters/.lab-2")).unwrap();
    let warned = cluster.until_in("lab", "a warning", |view| !view.warnings.is_empty());
    assert!(
        warned.why.contains("cannot take over: its directory of clusters has no lab-2"),
        "{}",
        warned.why
    );

    cluster.lab().kill_plane().unwrap();
    let view = cluster
        .until_in("lab", "another leader", |view| leader(view).is_some_and(|name| name != first));
    assert_eq!(cluster.quorate_as("auditor", &["audit", "--cluster", "lab"]).0, 3, "{}", view.why);
    assert!(cluster.runs(&["status"]).contains("lab-2"));
}

#[test]
fn a_leader_whose_disk_hangs_leaves_the_failover_to_another() {
    let mut cluster = Cluster::start(Options { planes: 2, ..quick() });
    let (primary, disk) = (cluster.primary(), crate::harness::FailingDisk::of(&cluster, "plane"));
    cluster.stop_planes();
    let mut heal = std::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
    heal.args(["lab", "heal", "plane", "--dir"]).arg(cluster.lab().dir());
    assert!(heal.envs(disk.environment()).env("FAIL_BY_HANGING", "1").status().unwrap().success());
    if cluster.redundant() != "plane-1" {
        quorate_lab::Lab::open(cluster.lab().dir()).unwrap().kill_plane().unwrap();
        cluster.led_by_another("plane-2");
        cluster.runs(&["lab", "heal", "plane", "--dir", &cluster.file("", "").to_string_lossy()]);
        assert_eq!(cluster.redundant(), "plane-1");
    }
    cluster.steady();
    std::fs::write(&disk.flag, "").unwrap();
    cluster.lab().kill(&primary, What::Host).unwrap();
    let view = cluster.until("a failover", 90, |view| {
        view.primary.as_ref().is_some_and(|new| new.as_str() != primary)
    });
    assert_eq!(leader(&view), Some("plane-2"));
}
