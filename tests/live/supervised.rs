//! Clusters that real Patroni, Sentinel and etcd processes run.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_lab::{Engine, Options, What};
use quorate_model::runbook::{Awaits, RunState};
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, Outcome};

use crate::harness::{Cluster, Killed, NODES, Terminal, free_port, nothing_lost, quick};
use crate::redis::Python;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

/// The exit code, and the output or else the error.
fn attach(arguments: &[&str]) -> (i32, String) {
    let output = Command::new(PROGRAM).arg("attach").args(arguments).output().unwrap();
    let text = if output.status.success() { output.stdout } else { output.stderr };
    (output.status.code().unwrap(), String::from_utf8(text).unwrap())
}

fn attached(arguments: &[&str], holds: impl Fn(&ClusterView) -> bool) -> ClusterView {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let (_, text) = attach(arguments);
        match serde_json::from_str(&text) {
            Ok(view) if holds(&view) => return view,
            _ => assert!(Instant::now() < deadline, "{text}"),
        }
    }
}

#[test]
fn the_maintenance_runbook_switches_patroni_over_with_an_approval() {
    let mut cluster = Cluster::start(Options { engine: Engine::Patroni, approvals: 1, ..quick() });
    let is_ready = |view: &ClusterView| {
        view.state == ClusterState::Healthy && view.outlook.candidates.iter().any(|c| c.eligible)
    };
    let before = cluster.until("a synchronous standby", 120, is_ready);
    let (old, new) = (before.primary.unwrap(), before.outlook.candidates[0].node.clone());
    let url = format!("http://{}", cluster.lab().http_address("node-1").unwrap());
    let console = Terminal::start(80, 24, &format!("{PROGRAM} attach patroni {url}"));
    console.wait(&format!("Applications can write to {old}"));
    console.wait("─ sync ");
    cluster.ask(old.as_str(), "CREATE ROLE plain LOGIN").unwrap();
    let queried = ["patroni", &url, "--postgres", "user=plain dbname=postgres"];
    attached(&queried, |view| view.findings.iter().any(|one| one.code == "privilege_missing"));
    cluster.ask(old.as_str(), "GRANT pg_monitor TO plain").unwrap();
    attached(&queried, |view| view.state == ClusterState::Healthy);

    let load = cluster.load();
    let id = "planned-maintenance";
    let step = |verb: &str, step: &str, awaits, more: &[&str]| {
        cluster.run_awaits(step, awaits);
        cluster.runs(&[&["runbook", verb, id, step], more].concat());
    };
    cluster.runs(&["runbook", "start", id]);
    step("done", "backup", Awaits::Done, &[]);
    step("done", "announce", Awaits::Done, &[]);
    step("request", "switchover", Awaits::Request, &[]);
    let plan = cluster.run_awaits("switchover", Awaits::Approval).current.unwrap().plan.unwrap();
    let execute = ["execute", plan.short(), "--confirm", old.as_str(), "--reason", "CHG-1"];
    assert_eq!(cluster.quorate(&execute).0, 3, "not approved yet");
    cluster.runs_as("second", &["approve", plan.short(), "--reason", "in the window"]);
    let printed = cluster.runs(&[&execute[..], &["--output", "table"]].concat());
    assert!(printed.contains("data loss: unknown"), "{printed}");
    step("answer", "smoke-test", Awaits::Answer, &["1"]);
    step("request", "drain", Awaits::Request, &[]);
    step("done", "work", Awaits::Done, &[]);
    step("request", "undrain", Awaits::Request, &[]);
    step("request", "verify", Awaits::Request, &[]);
    step("skip", "watch", Awaits::Cluster, &["--reason", "five minutes is long"]);
    load.reach(200);
    nothing_lost(&load.end(&cluster));
    console.wait(&format!("Applications can write to {new}"));
    let after = cluster.steady();
    assert_eq!(
        (after.runbooks.runs[0].state, after.run.unwrap().fence),
        (RunState::Completed, None)
    );
    cluster.runs_as("auditor", &["audit", "verify"]);

    // What `attach` prints is a valid cluster file, and another server is not taken for Patroni.
    let (_, file) = attach(&["patroni", &url, "--print-config"]);
    assert_eq!(
        quorate_config::cluster::parse("cluster.yaml".as_ref(), &file).unwrap().nodes.len(),
        3
    );
    let other = format!("http://{}", cluster.lab().plane_http_address().unwrap());
    let (code, why) = attach(&["patroni", &other]);
    assert!(code != 0 && why.contains("cannot query Patroni"), "{why}");
}

#[test]
fn a_switchover_under_sentinel_loses_nothing_and_a_crash_is_left_to_sentinel() {
    let options = Options { engine: Engine::Sentinel, synchronous_standbys: 0, ..quick() };
    let mut cluster = Cluster::start(options);
    cluster.steady();
    let (load, mut python) = (cluster.load(), Python::start(&mut cluster, None));
    python.follows(&mut cluster);
    let after = cluster.switch_over(&["--to", "node-3"]);
    let run = after.run.unwrap();
    assert_eq!((after.primary.unwrap().as_str(), run.outcome), ("node-3", Some(Outcome::Verified)));
    assert!(run.rpo.unwrap().within(0));
    python.follows(&mut cluster);
    load.reach(200);
    nothing_lost(&load.end(&cluster));
    assert!(python.end().starts_with("lost 0,"));
    for (node, (name, usual)) in NODES
        .iter()
        .flat_map(|n| [(n, ("replica-priority", "100")), (n, ("min-replicas-to-write", "0"))])
    {
        assert_eq!(
            cluster.redis::<Vec<String>>(node, &["CONFIG", "GET", name]).unwrap()[1],
            usual,
            "{node}"
        );
    }

    let address = format!("127.0.0.1:{}", cluster.lab().sentinel_ports()["node-1"]);
    assert_eq!(
        attached(&["sentinel", &address, "lab"], |view| view.state == ClusterState::Healthy).votes,
        3
    );
    assert!(attach(&["sentinel", &address, "other"]).1.contains("No such master"));
    let server = format!("127.0.0.1:{}", cluster.lab().redis_ports()["node-1"]);
    assert!(attach(&["sentinel", &server, "lab"]).1.contains("not a Sentinel"));

    cluster.lab().kill("node-3", What::Redis).unwrap();
    let is_replaced =
        |view: &ClusterView| view.records.iter().any(|r| r.record.text.contains("without a plan"));
    assert_eq!(
        cluster.until("Sentinel's own failover", 90, is_replaced).run.unwrap().plan,
        run.plan
    );
}

#[test]
fn etcd_is_shown_and_its_leader_is_moved() {
    let directory = tempfile::tempdir().unwrap();
    let urls = ["a", "b", "c"]
        .map(|name| (name, [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()))));
    let peers = urls.each_ref().map(|(name, [_, peer])| format!("{name}={peer}")).join(",");
    let start = |(name, [client, peer]): &(&str, [String; 2])| {
        let mut etcd = Command::new("etcd");
        etcd.args(["--name", name, "--initial-cluster", &peers, "--listen-client-urls", client]);
        etcd.args([
            "--advertise-client-urls",
            client,
            "--listen-peer-urls",
            peer,
            "--initial-advertise-peer-urls",
            peer,
        ]);
        // A busy machine must not cause an election.
        etcd.args(["--election-timeout", "5000", "--heartbeat-interval", "200"]);
        Killed(etcd.current_dir(directory.path()).stderr(Stdio::null()).spawn().unwrap())
    };
    let mut members = Vec::from(urls.each_ref().map(start));
    let etcd = ["etcd", &urls[0].1[0]];
    let before = attached(&etcd, |view| view.state == ClusterState::Healthy);
    let leader = before.primary.unwrap();
    let to = if leader.as_str() == "a" { "b" } else { "a" };
    assert_eq!(attach(&[&etcd[..], &["--move-leader", to, "--confirm", to]].concat()).0, 3);
    let (code, text) =
        attach(&[&etcd[..], &["--move-leader", to, "--confirm", leader.as_str()]].concat());
    assert!(code == 0 && text.contains(&format!("{to} is the leader")), "{text}");
    members.truncate(2);
    let after = attached(&etcd, |view| view.votes == 2);
    assert_eq!(
        (after.state, after.primary.unwrap().as_str(), after.quorum),
        (ClusterState::Degraded, to, 2)
    );
}

/// Three masters and then their replicas, each with its address.
pub(crate) fn redis_cluster(directory: &std::path::Path) -> (Vec<(String, Killed)>, ClusterView) {
    let ports = [(); 6].map(|()| free_port());
    let start = |port: u16| {
        let settings = format!(
            "--bind 127.0.0.1 --port {port} --cluster-port {} --cluster-enabled yes \
             --cluster-config-file {port}.conf --dbfilename {port}.rdb \
             --cluster-node-timeout 4000 --repl-diskless-sync-delay 0",
            free_port()
        );
        let mut server = Command::new("redis-server");
        server.args(settings.split(' ')).current_dir(directory).stdout(Stdio::null());
        (format!("127.0.0.1:{port}"), Killed(server.spawn().unwrap()))
    };
    let servers = Vec::from(ports.map(start));
    let first = servers[0].0.clone();
    for (address, _) in &servers {
        attached(&["redis-cluster", address], |view| view.why.contains("belong to no node"));
    }
    let mut create = Command::new("redis-cli");
    create.args(["--cluster", "create"]).args(servers.iter().map(|(address, _)| address));
    assert!(
        create
            .args(["--cluster-replicas", "1", "--cluster-yes"])
            .output()
            .unwrap()
            .status
            .success()
    );
    let view = attached(&["redis-cluster", &first], |view| view.state == ClusterState::Healthy);
    (servers, view)
}

#[test]
fn the_console_shows_a_redis_cluster_losing_a_shard() {
    let directory = tempfile::tempdir().unwrap();
    let (mut servers, view) = redis_cluster(directory.path());
    let first = servers[0].0.clone();
    assert_eq!(view.nodes.iter().filter(|node| node.lag_bytes.is_some()).count(), 3);
    let console = Terminal::start(80, 24, &format!("{PROGRAM} attach redis-cluster {first}"));
    console.wait("Applications can write");
    console.wait("<1 KiB");
    let file = attach(&["redis-cluster", &first, "--print-config"]).1;
    let plane = Cluster::watching(&file);

    // The first shard has the only node that the console was given.
    let (_, shard) = view.supervisor.unwrap().facts.remove(1);
    servers.retain(|(address, _)| !shard.ends_with(address));
    console.wait("Shard 1 (slots 0-5460) has no working replica");
    servers.remove(0);
    console.wait("Shard 1 (slots 0-5460) is down");
    console.wait("Applications cannot write");
    console.wait("10923 of 16384");
    plane.until_in("watched", "an incident", |view| view.incidents.open().is_some());
    // A plane that starts now has only the file.
    let declared = quorate_config::cluster::parse("cluster.yaml".as_ref(), &file).unwrap();
    let client =
        quorate_supervised::Client::new(declared.supervisor.as_ref().unwrap(), Some(&declared));
    assert_eq!(plane.runtime.block_on(client.unwrap().observe()).unwrap().servers.len(), 6);
    console.keys(&["v"]);
    console.wait("s!");

    servers.remove(0);
    console.wait("1 of 3 masters reachable, and a failover needs 2");
}
