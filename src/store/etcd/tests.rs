//! Tests against a real etcd, which requires a password.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_config::secret::Secret;
use quorate_config::store::EtcdConfig;
use quorate_model::WallTime;

use super::layout::Layout;
use super::*;
use crate::conformance::{keeps_what_it_was_given, key, record};
use crate::{Keys, StateDir, verify};

struct Server {
    process: Child,
    url: String,
    directory: tempfile::TempDir,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

fn until<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn id() -> ClusterId {
    "c".into()
}

impl Server {
    fn start() -> Self {
        let server = Self::without_authentication(&[]);
        server.etcdctl("auth enable");
        server
    }

    fn without_authentication(flags: &[&str]) -> Self {
        Self::in_directory(tempfile::tempdir().unwrap(), flags)
    }

    fn in_directory(directory: tempfile::TempDir, flags: &[&str]) -> Self {
        // An address of its own on loopback, so that no other test can take the ports.
        let [_, a, b, c] = std::process::id().to_be_bytes();
        let free = || TcpListener::bind((std::net::Ipv4Addr::new(127, a + 1, b, c), 0)).unwrap();
        let [url, peer] =
            [free(), free()].map(|port| format!("http://{}", port.local_addr().unwrap()));
        let process = Command::new("etcd")
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("default={peer}"), "--bcrypt-cost", "4"])
            .args(flags)
            .current_dir(directory.path())
            .stderr(Stdio::null())
            .spawn()
            .expect("etcd is installed by tests/prepare");
        let server = Self { process, url, directory };
        until("etcd", || server.etcdctl("user add root:secret").then_some(()));
        for command in [
            "user grant-role root root",
            "user add quorate:secret",
            "role add quorate",
            "role grant-permission quorate --prefix readwrite /quorate/",
            "user grant-role quorate quorate",
        ] {
            server.etcdctl(command);
        }
        server
    }

    fn etcdctl(&self, command: &str) -> bool {
        let mut etcdctl = Command::new("etcdctl");
        etcdctl.args(["--endpoints", &self.url]).args(command.split(' '));
        etcdctl.output().unwrap().status.success()
    }

    fn client(&self, name: &str, password: &str) -> Client {
        let config = EtcdConfig {
            // The first member is down.
            endpoints: vec!["http://127.0.0.1:1".into(), self.url.clone()],
            regions: vec![],
            plane_region: None,
            name: name.into(),
            prefix: "/quorate".into(),
            lease: Duration::from_secs(100),
            ca: None,
            certificate: None,
            login: Some(("quorate".into(), Secret::Env(String::new()))),
            compact: true,
            member: None,
            plane_host: None,
        };
        Client::new(config, Some(password.to_owned().into())).unwrap()
    }

    fn state(&self, name: &str) -> StateDir {
        let keys = Keys::new(Some(key(1)), vec![]);
        StateDir { path: self.directory.path().join(name), only: Some(id()), keys }
    }

    fn standby(&self, name: &str) -> Standby {
        Standby::new(&self.client(name, "secret"), self.state(name), [id()].into())
    }

    fn lead(&self, name: &str) -> (Arc<Term>, Etcd) {
        let mut standby = self.standby(name);
        let term = match standby.step(WallTime(0)) {
            Ok(Step::Leads(term)) => term,
            // On an empty etcd it would wait for a lease period.
            _ => standby.take_over(WallTime(0)).unwrap(),
        };
        self.open(name, term)
    }

    fn open(&self, name: &str, term: Arc<Term>) -> (Arc<Term>, Etcd) {
        (term.clone(), Etcd::open(term, id(), self.state(name).open(&id()).unwrap()).unwrap())
    }

    /// The values in a directory of etcd.
    fn values(&self, directory: impl Fn(&Layout) -> String) -> Vec<Vec<u8>> {
        let client = self.client("reader", "secret");
        let (_, [found]) = client.read([client::get_all(directory(&Layout::of(&client)))]).unwrap();
        found.into_iter().map(|entry| entry.value).collect()
    }
}

fn append(store: &mut dyn Store, numbers: std::ops::RangeInclusive<u64>) -> Result<(), StoreError> {
    let records: Vec<_> = numbers.map(record).collect();
    store.append(&Batch { records: &records, ..Batch::default() }).map(drop)
}

#[test]
fn the_etcd_store_conforms_and_a_former_leader_writes_nothing() {
    let server = Server::start();
    let refused = Overview::read(&server.client("a", "wrong")).unwrap_err().to_string();
    assert!(refused.contains("invalid user ID or password"), "{refused}");
    let (first, mut store) = server.lead("a");
    keeps_what_it_was_given(&mut store);
    let stored = server.values(|_| "/quorate/".into()).concat();
    assert!(!String::from_utf8_lossy(&stored).contains("record 1"), "it is encrypted");
    assert!(
        matches!(server.standby("b").step(WallTime(0)), Ok(Step::Follows(name)) if name == "a")
    );

    // As if its lease had expired while its clock stood still.
    assert!(server.etcdctl("--user root:secret del /quorate/v1/leader"));
    let (second, mut next) = server.lead("b");
    assert!(first.check().is_ok() && first.token() < second.token());
    assert!(matches!(append(&mut store, 4..=4), Err(StoreError::NotLeader { .. })));
    assert_eq!(store.record_count().unwrap(), 3);
    append(&mut next, 4..=5).unwrap();
    assert_eq!(verify(&next).unwrap(), Ok(5));
    assert_eq!(next.document("voter").unwrap().as_deref(), Some("two"));
}

#[test]
fn records_leave_etcd_once_every_plane_has_them_and_a_new_plane_gets_them_all() {
    let server = Server::start();
    let (term, mut store) = server.lead("a");
    let (mut upkeep, mut b) = (Upkeep::new(term.clone(), server.state("a")), server.standby("b"));
    let segments = || server.values(|layout| layout.segments(&id())).len();
    b.step(WallTime(0)).unwrap();
    append(&mut store, 1..=2_000).unwrap();
    append(&mut store, 2_001..=4_000).unwrap();
    assert_eq!((upkeep.step().unwrap()[1].behind, segments()), (4_000, 2));
    b.step(WallTime(0)).unwrap();
    assert_eq!((upkeep.step().unwrap()[1].behind, segments()), (0, 0));

    let mut c = server.standby("c");
    c.step(WallTime(0)).unwrap();
    assert!(!upkeep.step().unwrap()[2].can_take_over());
    until("the backfill", || {
        c.step(WallTime(0)).unwrap();
        upkeep.step().unwrap()[2].can_take_over().then_some(())
    });
    assert_eq!(verify(&server.state("c").open(&id()).unwrap()).unwrap(), Ok(4_000));
    assert!(server.values(|layout| layout.backfills("c")).is_empty());

    let twin = server.standby("a").step(WallTime(0)).err().unwrap().to_string();
    assert!(twin.contains("the name a is in use"), "{twin}");
    assert!(forget(&term.client, "b").is_err(), "it is running");
    drop(b);
    forget(&term.client, "b").unwrap();
    assert_eq!(upkeep.step().unwrap().len(), 2);
}

#[test]
fn after_etcd_is_lost_the_longest_copy_leads_with_a_higher_token_and_another_log_never_does() {
    let server = Server::start();
    let (first, mut store) = server.lead("a");
    append(&mut store, 1..=2).unwrap();
    server.standby("b").step(WallTime(0)).unwrap();
    append(&mut store, 3..=3).unwrap();
    append(&mut server.state("other").open(&id()).unwrap(), 7..=10).unwrap();
    assert!(server.etcdctl("--user root:secret del --prefix /quorate/"));

    let empty = server.standby("empty").step(WallTime(0));
    assert!(matches!(empty, Ok(Step::Defers(why)) if why.contains("etcd is empty")));
    let (mut a, mut b) = (server.standby("a"), server.standby("b"));
    a.step(WallTime(0)).unwrap();
    assert!(matches!(b.step(WallTime(0)), Ok(Step::Defers(why)) if why.contains("the copy on a")));
    let term = a.take_over(WallTime(0)).unwrap();
    let planes = Upkeep::new(term.clone(), server.state("a")).step().unwrap();
    assert_eq!((&*planes[1].name, planes[1].behind), ("b", 1), "while etcd is still empty");
    let (second, _) = server.open("a", term);
    assert!(second.token().generation > first.token().generation);
    second.resign();
    let refused = server.standby("other").step(WallTime(0)).err().unwrap().to_string();
    assert!(refused.contains("has a different audit log"), "{refused}");
}

#[test]
fn a_new_key_reaches_clusters_that_are_not_open_and_a_moved_store_stays_with_its_plane() {
    let server = Server::start();
    let (term, mut store) = server.lead("a");
    keeps_what_it_was_given(&mut store);
    let with = |previous| StateDir { keys: Keys::new(Some(key(2)), previous), ..server.state("a") };
    Upkeep::new(term.clone(), with(vec![key(1)])).step().unwrap();
    let stored = server.values(|layout| layout.document(&id(), ""));
    assert_eq!(layout::decode(&with(vec![]).keys, "voter", &stored[0]).unwrap(), "two");

    term.set_retired(true).unwrap();
    term.resign();
    let refused = server.standby("b").take_over(WallTime(0)).err().unwrap().to_string();
    assert!(refused.contains("moved from etcd to a"), "{refused}");
}

#[test]
fn a_leader_logs_in_when_authentication_is_enabled() {
    let server = Server::without_authentication(&[]);
    let (_, mut store) = server.lead("a");
    append(&mut store, 1..=1).unwrap();
    assert!(server.etcdctl("auth enable"));
    append(&mut store, 2..=2).unwrap();
}

#[test]
fn an_idle_leader_notices_that_etcd_is_full() {
    let server = Server::without_authentication(&["--quota-backend-bytes", "1048576"]);
    let (term, _) = server.lead("a");
    let mut upkeep = Upkeep::new(term.clone(), server.state("a"));
    upkeep.step().unwrap();
    assert_eq!(term.health().unwritable, None);
    let other = server.client("other", "secret");
    until("the alarm", || {
        let then = vec![client::put("/another-application".into(), vec![0; 400_000])];
        other.transact(proto::Transaction { then, ..Default::default() }).err()
    });
    let why = until("the next check", || {
        let _ = (term.renew(), upkeep.step());
        term.health().unwritable.clone()
    });
    assert!(why.contains("database space exceeded"), "{why}");
}

#[test]
fn a_compaction_that_is_not_permitted_is_reported_at_once() {
    let server = Server::start();
    let (term, _) = server.lead("a");
    Upkeep::new(term.clone(), server.state("a")).step().unwrap();
    // Only recent versions reserve compaction for root.
    let denied = term.client.compact(1).is_err_and(|e| e.to_string().contains("permission denied"));
    assert_eq!(term.health().uncompacted.is_some(), denied);
}

#[test]
fn the_etcd_data_of_the_last_release_gives_a_new_leader_the_whole_cluster() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("plane-1")).unwrap();
    for name in ["snapshot.db", "plane-1/plane.sqlite"] {
        let packed =
            format!("../../tests/formats/0de2d45-etcd/{}.gz", name.trim_start_matches("plane-1/"));
        let mut from = flate2::read::GzDecoder::new(std::fs::File::open(packed).unwrap());
        let mut to = std::fs::File::create(directory.path().join(name)).unwrap();
        std::io::copy(&mut from, &mut to).unwrap();
    }
    let mut restore = Command::new("etcdctl");
    restore.args(["snapshot", "restore", "snapshot.db"]).current_dir(directory.path());
    assert!(restore.output().unwrap().status.success());
    let (server, lab) = (Server::in_directory(directory, &[]), ClusterId::new("lab"));
    let state =
        StateDir { only: Some(lab.clone()), keys: Keys::default(), ..server.state("plane-1") };
    let mut standby =
        Standby::new(&server.client("plane-1", ""), state.clone(), [lab.clone()].into());
    let term = until("the end of the old leases", || standby.take_over(WallTime(0)).ok());
    let store = Etcd::open(term, lab.clone(), state.open(&lab).unwrap()).unwrap();
    assert!(verify(&store).unwrap().is_ok_and(|records| records > 10));
    let saved: quorate_engine::Snapshot =
        serde_json::from_str(&store.document("engine").unwrap().unwrap()).unwrap();
    assert!(saved.hold.is_some());
}

#[test]
fn a_member_that_never_starts_costs_no_quorum_and_is_named_to_the_next() {
    use quorate_config::member::{MemberFlags, Version};
    let server = Server::without_authentication(&["--strict-reconfig-check=false"]);
    let client = server.client("a", "secret");
    let installed = Command::new("etcd").arg("--version").output().unwrap().stdout;
    let installed = String::from_utf8(installed).unwrap();
    let join = |port: u16, version: &str| {
        let file = server.directory.path().join("etcd.yaml");
        let text = format!(
            "name: n{port}\ndata-dir: d\ninitial-advertise-peer-urls: http://127.0.0.1:{port}\n\
             initial-cluster: n{port}=\ninitial-cluster-state: existing\n"
        );
        std::fs::write(&file, text).unwrap();
        let mut flags = MemberFlags::read(&file).unwrap();
        member::join(
            &client,
            member::members(&client)?,
            &mut flags,
            Version::parse(version).unwrap(),
        )
    };
    assert!(join(2, "3.3").unwrap_err().to_string().contains("cannot join"));
    join(2, &installed).unwrap();
    assert_eq!(member::members(&client).unwrap().len(), 2);
    assert!(server.etcdctl("put key value"));
    assert!(join(3, &installed).unwrap_err().to_string().contains("127.0.0.1:2 does not answer"));
}
