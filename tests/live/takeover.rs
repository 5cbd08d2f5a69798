//! Real Patroni and Sentinel clusters are taken over under load, failed over, and given back.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use quorate_lab::{Engine, Options, What};
use quorate_os::processes;
use serde_json::Value;

use crate::harness::{Cluster, Killed, NODES, comes_true, nothing_lost, quick};
use crate::init::{Installed, Shell};
use crate::release::word_of;

impl Installed<'_> {
    /// Acts on a step as soon as the run has reached it and the agents see its effect.
    fn step(&self, words: &str) {
        self.until(&format!("runbook {words}"));
    }

    /// Releases a standby, the primary and the other standby.
    fn release(&self) {
        let view = self.healthy();
        let mut order = Vec::from_iter(view.nodes.iter().map(|node| &node.node));
        order.sort_by_key(|node| Some(*node) != view.primary.as_ref());
        order.swap(0, 1);
        let mut tokens = String::new();
        for node in order {
            let output = self.shell.ok(&format!(
                "{}quorate release --config {}/nodes/{node}/agent.yaml --begin {node} {tokens}",
                self.as_owner(),
                self.directory
            ));
            tokens += &format!(" --released {}", word_of(&output));
        }
    }
}

/// Patroni 4, as the owner of the lab.
fn patroni(lab: &Path, node: &str) -> Killed {
    let fetched = Command::new("tests/patroni").output().unwrap();
    assert!(fetched.status.success(), "{fetched:?}");
    let (home, mut command) = (lab.join(node), Command::new("/usr/bin/python3"));
    let log =
        std::fs::File::options().create(true).append(true).open(home.join("agent.log")).unwrap();
    command.args(["-m", "patroni", "patroni.yaml"]).current_dir(&home).env("HOME", &home);
    command.env("PYTHONPATH", String::from_utf8_lossy(&fetched.stdout).trim());
    command.uid(home.metadata().unwrap().uid()).gid(home.metadata().unwrap().gid());
    Killed(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
}

#[test]
fn patroni_is_taken_over_failed_over_and_given_back() {
    let mut cluster =
        Cluster::start(Options { engine: Engine::Patroni, agents: false, plane: false, ..quick() });
    let lab = cluster.lab().dir().to_owned();
    let (shell, running) = (Shell(&lab), NODES.map(|node| patroni(&lab, node)));
    let urls = NODES.map(|node| format!("http://{}", cluster.lab().http_address(node).unwrap()));
    let curl = |node: &str, rest: &str| {
        let url = &urls[NODES.iter().position(|other| *other == node).unwrap()];
        serde_json::from_slice::<Value>(
            &shell.run(&format!("curl -fs --noproxy '*' {url}/{rest}")).stdout,
        )
        .ok()
    };
    let with_role = |role: &str| {
        let members = NODES.iter().find_map(|node| curl(node, "cluster"))?["members"].take();
        let runs = |member: &&Value| {
            member["role"] == role && (role == "leader" || member["state"] == "streaming")
        };
        Some(members.as_array()?.iter().find(runs)?["name"].as_str()?.to_owned())
    };
    let is_whole =
        || ["leader", "sync_standby", "replica"].iter().all(|role| with_role(role).is_some());
    comes_true("Patroni has three members", 180, is_whole);
    let first = with_role("leader").unwrap();
    let managed_server =
        Installed::start(&shell, "ours", &format!("--from-patroni {} --user ann", urls[0]));
    let (load, adopt) = (cluster.load(), managed_server.command("quorate adopt"));

    managed_server.step("start patroni-takeover");
    managed_server.step("done 1 impact");
    comes_true("a Patroni that is not paused is noticed", 60, || {
        String::from_utf8_lossy(&managed_server.run("runbook done 1 pause").stderr)
            .contains("manager_active")
    });
    curl(&first, r#"config -XPATCH -d '{"pause": true}'"#).unwrap();
    managed_server.step("done 1 pause");
    assert!(
        !managed_server.run("runbook done 1 stop").status.success()
            && !shell.run(adopt).status.success()
    );
    for mut process in running {
        processes::signal(process.0.id(), rustix::process::Signal::TERM);
        process.0.wait().unwrap();
    }
    managed_server.step("done 1 stop");
    comes_true("the agents answer on Patroni's ports", 30, || {
        NODES.iter().all(|node| {
            [curl(node, "primary").is_some(), curl(node, "replica").is_none()]
                == [**node == first; 2]
        })
    });
    managed_server.step("answer 1 decide 1");
    shell.ok(adopt);
    managed_server.step("done 1 adopt");
    assert!(!managed_server.run("runbook done 1 slots").status.success());
    // A standby may still be starting.
    let drop_slots = adopt.replace(&format!("--begin {first}"), "--drop-slots");
    comes_true("the slots are dropped", 30, || shell.run(&drop_slots).status.success());
    managed_server.step("done 1 slots");
    managed_server.step("request 1 verify");
    let report = load.end(&cluster);
    println!("the longest write gap of the takeover: {} ms", report.longest_outage_ms);
    assert_eq!((report.lost, &*report.unverified), (0, ""), "{report:?}");

    let load = cluster.load();
    cluster.lab().kill(&first, What::Postgres).unwrap();
    let second = managed_server.primary_other_than(&first);
    managed_server.release();
    let mut running = vec![patroni(&lab, &second)];
    comes_true("the new primary is the leader", 90, || {
        with_role("leader").as_ref() == Some(&second)
    });
    running.extend(NODES.iter().filter(|node| **node != second).map(|node| patroni(&lab, node)));
    comes_true("Patroni has three members", 120, is_whole);
    curl(&second, r#"config -XPATCH -d '{"pause": null}'"#).unwrap();
    let waited_for = "(SELECT FROM pg_stat_replication WHERE sync_state <> 'async') r";
    comes_true("commits wait for Patroni's standby only", 60, || {
        cluster.count(&second, waited_for) == 1
    });
    let third = with_role("sync_standby").unwrap();
    comes_true("Patroni switches over", 120, || {
        curl(
            &second,
            &format!(r#"switchover -d '{{"leader": "{second}", "candidate": "{third}"}}'"#),
        );
        with_role("leader").as_ref() == Some(&third) && is_whole()
    });
    nothing_lost(&load.end(&cluster));
}

#[test]
fn sentinel_is_taken_over_and_given_back_with_every_key() {
    let mut cluster = Cluster::start(Options { engine: Engine::Sentinel, ..quick() });
    cluster.until("three servers and Sentinels", 90, |view| {
        quorate_lab::measure::is_steady(view) && view.voters == 3
    });
    let (lab, sentinel) =
        (cluster.lab().dir().to_owned(), cluster.lab().sentinel_ports()["node-1"]);
    let shell = Shell(&lab);
    // Without persistence, and with a setting that only the running server knows.
    cluster
        .redis::<()>("node-1", &["CONFIG", "SET", "save", "", "maxmemory", "300000000"])
        .unwrap();
    let managed_server = Installed::start(
        &shell,
        "ours",
        &format!("--from-sentinel 127.0.0.1:{sentinel} --user ann"),
    );
    let adopt = managed_server.command("quorate adopt");
    managed_server.step("start sentinel-takeover");
    managed_server.step("done 1 impact");
    assert!(String::from_utf8_lossy(&shell.run(adopt).stdout).contains("Sentinel monitors"));
    NODES.iter().for_each(|node| _ = cluster.lab().kill(node, What::Agent).unwrap());
    // The runbook waits while a server has another role than the agents expect.
    let primary = cluster.lab().redis_ports()["node-1"].to_string();
    cluster.redis::<()>("node-3", &["REPLICAOF", "NO", "ONE"]).unwrap();
    managed_server.until("status | grep 'its role differs'");
    assert!(!managed_server.run("runbook done 1 stop").status.success());
    cluster.redis::<()>("node-3", &["REPLICAOF", "127.0.0.1", &primary]).unwrap();
    cluster.redis::<()>("node-1", &["SET", "kept", "yes"]).unwrap();
    comes_true("node-3 replicates", 30, || {
        cluster.redis::<String>("node-3", &["GET", "kept"]).is_ok()
    });
    let load = cluster.load();
    managed_server.step("done 1 stop");
    let ask = format!(
        "redis-cli -p {sentinel} sentinel get-master-addr-by-name lab | grep -x {}",
        cluster.lab().redis_ports()["node-1"]
    );
    comes_true("the agents answer Sentinel clients", 30, || shell.run(&ask).status.success());
    managed_server.step("answer 1 decide 1");

    // A primary that cannot save keeps running.
    let snapshot = lab.join("node-1/redis/dump.rdb");
    let _ = std::fs::remove_file(&snapshot);
    std::fs::create_dir(&snapshot).unwrap();
    comes_true("the checks pass, and the save fails", 60, || {
        String::from_utf8_lossy(&shell.run(adopt).stderr).contains("nothing was adopted")
    });
    std::fs::remove_dir(&snapshot).unwrap();
    comes_true("the adoption", 60, || shell.run(adopt).status.success());
    managed_server.step("done 1 adopt");
    managed_server.step("request 1 verify");
    let limit: Vec<String> = cluster.redis("node-1", &["CONFIG", "GET", "maxmemory"]).unwrap();
    assert_eq!(limit[1], "300000000");
    managed_server.until("switchover --to lab-2 --confirm lab-1");
    managed_server.healthy();
    managed_server.release();
    nothing_lost(&load.end(&cluster));
    for node in NODES {
        assert_eq!(cluster.redis::<String>(node, &["GET", "kept"]).unwrap(), "yes");
        assert!(!lab.join(node).join("redis/diverged").exists(), "{node}");
        let file = std::fs::read_to_string(lab.join(node).join("redis/redis.conf")).unwrap();
        let role = format!("replicaof 127.0.0.1 {}", cluster.lab().redis_ports()["node-2"]);
        assert_eq!(
            file.lines().find(|line| line.starts_with("replicaof")),
            (node != "node-2").then_some(&*role)
        );
    }

    let ports = cluster.lab().redis_ports().clone();
    for node in NODES {
        let _ = cluster.redis::<()>(node, &["SHUTDOWN", "SAVE"]);
        comes_true("Redis has stopped", 30, || cluster.lab().redis_pid(node).is_none());
        let edit = format!("/known-replica/d; /monitor/s/{}/{}/", ports["node-1"], ports["node-2"]);
        shell.ok(&format!("sed -i '{edit}' {node}/sentinel/sentinel.conf"));
    }
    for node in ["node-2", "node-1", "node-3"] {
        cluster.lab().start_agent(node).unwrap();
    }
    cluster.until("Sentinel runs the new primary", 90, |view| {
        quorate_lab::measure::is_steady(view) && view.primary == Some("node-2".into())
    });
    assert_eq!(cluster.redis::<String>("node-2", &["GET", "kept"]).unwrap(), "yes");
}
