//! Redis under quorate's agents, alone and beside PostgreSQL.

use std::io::{BufRead as _, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use quorate_lab::measure::Event;
use quorate_lab::{Engine, Options, What};
use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::state::{ClusterState, Phase};
use quorate_model::view::{ClusterView, Outcome};
use quorate_setup::authority::Usage;
use quorate_setup::{Authority, FileSet};
use quorate_wire::redis::{ClientTls, Connection, Error, Login};
use serde_json::{Value, json};

use crate::api::Service;
use crate::harness::{Cluster, Killed, NODES, edit, free_port, nothing_lost, quick};

/// redis-py's Sentinel client, writing without pause.
pub(crate) struct Python(Child, Lines<BufReader<ChildStdout>>);

impl Python {
    pub(crate) fn start(cluster: &mut Cluster, password: Option<&str>) -> Self {
        let ports: Vec<String> =
            cluster.lab().sentinel_ports().values().map(u16::to_string).collect();
        let mut command = Command::new("timeout");
        command.args([
            "300",
            "/usr/bin/python3",
            "tests/live/sentinel_client.py",
            &ports.join(","),
        ]);
        let mut child =
            command.args(password).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self(child, lines)
    }

    /// Waits until its writes go to the primary.
    pub(crate) fn follows(&mut self, cluster: &mut Cluster) {
        let primary = cluster.steady().primary.unwrap();
        let wanted = format!("writes to {}", cluster.lab().redis_ports()[primary.as_str()]);
        assert_eq!(self.1.next().unwrap().unwrap(), wanted);
    }

    pub(crate) fn end(mut self) -> String {
        drop(self.0.stdin.take());
        let last = self.1.last().unwrap().unwrap();
        assert!(self.0.wait().unwrap().success());
        last
    }
}

impl Cluster {
    pub(crate) fn redis<T: ::redis::FromRedisValue + Send>(
        &self,
        node: &str,
        words: &[&str],
    ) -> Result<T, Error> {
        self.redis_as(&Login::default(), node, words)
    }

    pub(crate) fn redis_as<T: ::redis::FromRedisValue + Send>(
        &self,
        login: &Login,
        node: &str,
        words: &[&str],
    ) -> Result<T, Error> {
        let address = format!("127.0.0.1:{}", self.lab.as_ref().unwrap().redis_ports()[node]);
        let (runtime, call) =
            (&self.runtime, async || Connection::tcp(&address, login).await?.call(words).await);
        // `until` asks from within the runtime.
        std::thread::scope(|scope| scope.spawn(|| runtime.block_on(call())).join().unwrap())
    }
}

fn redis_lab() -> Options {
    Options { engine: Engine::Redis, ..quick() }
}

fn without_opt_in(lab: &Path) {
    edit(&lab.join("policy.yaml"), "accept_unknown_loss: true", "accept_unknown_loss: false");
}

#[test]
fn a_sentinel_client_follows_a_switchover_and_a_failover() {
    let mut cluster =
        Cluster::prepared(Options { synchronous_standbys: 0, ..redis_lab() }, |lab| {
            std::fs::write(lab.join("secret"), "for clients\n").unwrap();
            for node in NODES {
                edit(
                    &lab.join(node).join("agent.yaml"),
                    "sentinel:\n",
                    "sentinel:\n  password_file: ../secret\n",
                );
            }
        });
    cluster.steady();
    let (load, mut python) = (cluster.load(), Python::start(&mut cluster, Some("for clients")));
    python.follows(&mut cluster);
    let run = cluster.switch_over(&[]).run.unwrap();
    assert_eq!(
        (run.fence, run.rpo.unwrap().short()),
        (Some(FenceRung::Demoted), "none (proved)".into())
    );
    python.follows(&mut cluster);
    // Neither client used WAIT.
    nothing_lost(&load.end(&cluster));
    assert!(python.end().starts_with("lost 0,"));

    let mut python = Python::start(&mut cluster, Some("for clients"));
    python.follows(&mut cluster);
    let before = cluster.steady().primary.unwrap();
    cluster.lab().kill(before.as_str(), What::Redis).unwrap();
    let after = cluster.until("a failover", 60, |view| {
        view.primary.as_ref().is_some_and(|p| *p != before) && view.phase.phase == Phase::Steady
    });
    let loss = after.run.unwrap().rpo.unwrap();
    assert!(
        matches!(&loss, LossAssessment::Unknown { why, .. } if why.contains("WAIT returned")),
        "{loss}"
    );
    python.follows(&mut cluster);
    python.end();
}

#[test]
fn an_empty_restart_wipes_nothing_and_only_an_operator_accepts_the_loss() {
    let mut cluster = Cluster::prepared(redis_lab(), |lab| {
        for node in NODES {
            std::fs::write(lab.join(node).join("redis.conf"), "bind 127.0.0.1\nsave \"\"\n")
                .unwrap();
            // Only the plane's policy has the opt-in.
            std::fs::copy(lab.join("policy.yaml"), lab.join(node).join("policy.yaml")).unwrap();
            without_opt_in(&lab.join(node));
            let hardened = "bind 127.0.0.1\nrename-command CONFIG \"\"\n";
            std::fs::write(lab.join(node).join("redis.conf"), hardened).unwrap();
            edit(&lab.join(node).join("agent.yaml"), "../policy.yaml", "policy.yaml");
        }
    });
    cluster.steady_at("node-1");
    cluster.redis::<()>("node-1", &["SET", "kept", "yes"]).unwrap();
    let have_it = |cluster: &Cluster, nodes: &[&str]| {
        nodes.iter().all(|node| cluster.redis(node, &["EXISTS", "kept"]) == Ok(1))
    };
    cluster.until("the replicas to have the key", 30, |_| have_it(&cluster, &NODES));
    cluster.lab().kill("node-1", What::Redis).unwrap();
    let refused = |view: &ClusterView| {
        view.records.iter().any(|r| r.record.text.contains("redis.accept_unknown_loss"))
    };
    let waiting = cluster.until("the agents to refuse, and an empty server", 60, |view| {
        refused(view) && cluster.redis("node-1", &["DBSIZE"]) == Ok(0)
    });
    assert!(waiting.primary.is_none() && have_it(&cluster, &NODES[1..]));
    cluster.until("a record of the restart", 15, |view| {
        view.records.iter().any(|r| r.record.data["facts"]["change"]["type"] == "restarted")
    });
    assert!(cluster.redis::<()>("node-1", &["SET", "x", "1"]).unwrap_err().is("READONLY"));
    let accept = ["failover", "--accept-unknown-loss", "--confirm", "node-1", "--reason", "test"];
    assert_eq!(cluster.quorate(&[&accept[..], &["--to", "node-1"]].concat()).0, 3, "it is empty");
    cluster.runs(&["hold", "--for", "10m", "--reason", "an operator decides"]);
    cluster.until("the policy to stop trying", 30, |view| {
        view.run.as_ref().is_none_or(|run| run.outcome.is_some())
    });
    cluster.runs(&accept);
    let primary = cluster.steady().primary.unwrap();
    assert!(primary.as_str() != "node-1" && have_it(&cluster, &NODES));

    // A replica that is promoted manually is demoted, and its writes are saved.
    cluster.lab().freeze("node-1", What::Agent, true).unwrap();
    cluster.redis::<()>("node-1", &["REPLICAOF", "NO", "ONE"]).unwrap();
    cluster.redis::<()>("node-1", &["SET", "rogue", "1"]).unwrap();
    cluster.lab().heal("node-1").unwrap();
    cluster.until("the rogue write to be gone", 60, |_| {
        cluster.redis("node-1", &["EXISTS", "rogue", "kept"]) == Ok(1)
    });
    assert_eq!(
        std::fs::read_dir(cluster.lab().dir().join("node-1/redis/diverged")).unwrap().count(),
        1
    );
}

#[test]
fn an_acl_user_and_tls_work_and_a_real_sentinel_blocks_role_changes() {
    let password = "a \"quoted\" \\password";
    let mut cluster = Cluster::prepared(redis_lab(), |lab| {
        let (authority, mut files) = (Authority::new("redis", None).unwrap(), FileSet::default());
        files.add_certificate(
            Path::new("redis-tls"),
            &authority,
            &authority.issue("127.0.0.1", Usage::Service, None).unwrap(),
        );
        files.write(lab).unwrap();
        assert!(
            Command::new("chmod")
                .args(["-R", "a+rX"])
                .arg(lab.join("redis-tls"))
                .status()
                .unwrap()
                .success()
        );
        std::fs::write(lab.join("secret"), format!("{password}\r\n")).unwrap();
        for node in NODES {
            let users = format!(
                "bind 127.0.0.1\nuser default off\nuser agent on {:?} +@all ~* &*\n",
                format!(">{password}")
            );
            std::fs::write(lab.join(node).join("redis.conf"), users).unwrap();
            let keys = "redis:\n  user: agent\n  password_file: ../secret\n  \
                        tls: {ca: ../redis-tls/ca.pem, cert: ../redis-tls/cert.pem, key: ../redis-tls/key.pem}\n";
            edit(&lab.join(node).join("agent.yaml"), "redis:\n", keys);
        }
    });
    let tls = cluster.lab().dir().join("redis-tls");
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| tls.join(name));
    let tls = Some(ClientTls { ca: Some(ca.clone()), identity: Some((cert.clone(), key.clone())) });
    let login =
        Login { user: Some("agent".into()), password: Some(password.into()), tls: tls.clone() };
    cluster.steady_at("node-1");
    cluster.redis_as::<()>(&login, "node-1", &["SET", "kept", "yes"]).unwrap();
    assert!(cluster.redis::<()>("node-1", &["PING"]).is_err(), "no TLS");
    assert!(
        cluster
            .redis_as::<()>(&Login { tls, ..Login::default() }, "node-1", &["PING"])
            .unwrap_err()
            .is("NOAUTH")
    );
    cluster.switch_over(&["--to", "node-2"]);
    assert_eq!(cluster.redis_as(&login, "node-2", &["GET", "kept"]), Ok("yes".to_owned()));

    let file = cluster.directory.path().join("sentinel.conf");
    let text = format!(
        "bind 127.0.0.1\nport {}\ntls-replication yes\ntls-ca-cert-file {ca:?}\ntls-cert-file {cert:?}\ntls-key-file {key:?}\n\
         sentinel monitor m 127.0.0.1 {} 9\nsentinel auth-user m agent\nsentinel auth-pass m {password:?}\n",
        free_port(),
        cluster.lab().redis_ports()["node-2"]
    );
    std::fs::write(&file, text).unwrap();
    let mut command = Command::new("redis-server");
    let _sentinel =
        Killed(command.arg(&file).arg("--sentinel").stdout(Stdio::null()).spawn().unwrap());
    let is_watched = |view: &ClusterView| {
        view.nodes.iter().flat_map(|n| &n.report).all(|r| !r.resource.supervisor.is_empty())
    };
    assert!(
        cluster.until("the Sentinel to be noticed", 60, is_watched).why.contains("SENTINEL REMOVE")
    );
    let (code, _, why) =
        cluster.quorate(&["switchover", "--confirm", "node-2", "--reason", "test"]);
    assert!(code == 3 && why.contains("Redis Sentinel"), "{why}");
}

#[test]
fn postgresql_and_redis_change_roles_together_or_postgresql_serves_alone() {
    let options = Options { engine: Engine::PostgresRedis, regions: 3, ..quick() };
    let mut cluster = Cluster::prepared(options, without_opt_in);
    cluster.steady_at("node-1");
    let (api, load) = (Service::of(&mut cluster), cluster.load());
    let (_, plan) = api.post("/failover/region-2", &json!({}));
    let signature: Value =
        serde_json::from_str(&cluster.runs(&["sign", plan["plan_id"].as_str().unwrap()])).unwrap();
    let (status, moved) = api.post("/failover/region-2", &json!({"signatures": [signature]}));
    assert!(status == 200 && moved["success"] == true, "{moved}");
    assert!(moved["steps"].as_object().unwrap().values().all(Value::is_number), "{moved}");
    assert_eq!(
        [&moved["data_loss"]["postgres"]["account"], &moved["data_loss"]["redis"]["account"]],
        ["none"; 2]
    );
    assert_eq!(api.send("/status", &[]).1["current_region"], "region-2");
    load.reach(200);
    nothing_lost(&load.end(&cluster));

    // If only PostgreSQL crashes, Redis is demoted in order, and needs no opt-in.
    nothing_lost(&cluster.once(Event::Kill));
    let before = cluster.steady();
    assert!(before.run.unwrap().rpo.unwrap().within(0));

    cluster.runs(&["reset-limits", "--reason", "the next event"]);
    let lost = before.primary.unwrap();
    cluster.redis::<()>(lost.as_str(), &["SET", "kept", "yes"]).unwrap();
    cluster.until("the replicas to have the key", 30, |_| {
        NODES.iter().all(|n| cluster.redis(n, &["EXISTS", "kept"]) == Ok(1))
    });
    cluster.lab().kill(lost.as_str(), What::Host).unwrap();
    let half = cluster.until("PostgreSQL alone", 90, |view| {
        view.run.as_ref().is_some_and(|run| run.outcome == Some(Outcome::Unproved))
    });
    let (primary, losses) = (half.primary.unwrap(), half.run.unwrap().losses.unwrap());
    assert!(losses.postgres.within(0), "{losses:?}");
    assert!(matches!(losses.redis, LossAssessment::Unknown { .. }), "{losses:?}");
    assert_eq!(half.state, ClusterState::Critical, "{}", half.why);
    // Another problem, such as a standby that reconnects, may be named first.
    cluster.until("Redis as the reason", 30, |view| view.why.contains("but not Redis"));
    let refusal = cluster.redis::<()>(primary.as_str(), &["SET", "x", "1"]).unwrap_err();
    assert!(refusal.is("READONLY"), "{refusal}");

    cluster.lab().heal(lost.as_str()).unwrap();
    let other =
        NODES.into_iter().find(|node| ![lost.as_str(), primary.as_str()].contains(node)).unwrap();
    let is_ready = |view: &ClusterView| {
        view.nodes.iter().all(|node| node.verdict == quorate_model::state::Verdict::Healthy)
    };
    cluster.until("three healthy PostgreSQL servers", 90, is_ready);
    cluster.runs(&[
        "switchover",
        "--to",
        other,
        "--accept-unknown-loss",
        "--confirm",
        primary.as_str(),
        "--reason",
        "test",
    ]);
    cluster.steady();
    assert_eq!(cluster.redis(other, &["GETDEL", "kept"]), Ok("yes".to_owned()));
}

#[test]
fn redis_survives_a_crash_of_postgresql_during_a_change_of_the_synchronous_set() {
    let options = Options { engine: Engine::PostgresRedis, lease_ms: 15_000, ..quick() };
    let mut cluster = Cluster::prepared(options, without_opt_in);
    cluster.steady_at("node-1");
    let setback = |view: &ClusterView| view.nodes[0].report.as_ref()?.resource.setback.clone();
    let fails = |cluster: &Cluster, why: &str| {
        cluster.until(why, 60, |view| setback(view).is_some_and(|it| it.what.contains(why)))
    };
    // The change cannot end while the file is invalid.
    edit(&cluster.dir("node-1").join("data/postgresql.conf"), "\nmax_connections", "\n'");
    cluster.lab().kill("node-3", What::Host).unwrap();
    fails(&cluster, "reloads have no effect");
    cluster.redis::<()>("node-1", &["SET", "kept", "yes"]).unwrap();

    cluster.lab().freeze("node-1", What::Redis, true).unwrap();
    cluster.lab().kill("node-1", What::Postgres).unwrap();
    let first = setback(&fails(&cluster, "is not running")).unwrap();
    cluster.until("a retry", 30, |view| setback(view).is_some_and(|it| it.times > first.times));
    cluster.lab().freeze("node-1", What::Redis, false).unwrap();
    cluster.until("the release", 60, |view| {
        view.nodes[0].report.as_ref().is_some_and(|own| !own.vote.releases.is_empty())
    });
    assert_eq!(cluster.redis("node-1", &["GET", "kept"]), Ok("yes".to_owned()));
}

#[test]
fn an_accepted_loss_covers_one_plan() {
    let options = Options { engine: Engine::PostgresRedis, ..quick() };
    let mut cluster = Cluster::prepared(options, without_opt_in);
    let primary = cluster.switch_over(&["--accept-unknown-loss"]).primary.unwrap();
    let replica = NODES.into_iter().find(|node| *node != primary.as_str()).unwrap();
    cluster.redis::<()>(primary.as_str(), &["SAVE"]).unwrap();
    cluster.redis::<()>(primary.as_str(), &["SET", "kept", "yes"]).unwrap();
    let has_it = |cluster: &Cluster| cluster.redis(replica, &["EXISTS", "kept"]) == Ok(1);
    cluster.until("the replica to have the key", 30, |_| has_it(&cluster));

    cluster.runs(&["hold", "--for", "10m", "--reason", "maintenance"]);
    cluster.lab().kill(primary.as_str(), What::Redis).unwrap();
    cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
    cluster.until("PostgreSQL to resume without the old snapshot", 90, |view| {
        view.why.contains("but not Redis: it has not caught up")
    });
    assert!(has_it(&cluster));
}

#[test]
fn a_disabled_command_is_named_and_an_aborted_switchover_leaves_the_primary_serving() {
    let cluster = Cluster::prepared(Options { lease_ms: 3_000, ..redis_lab() }, |lab| {
        let hardened = "bind 127.0.0.1\nrename-command CLIENT \"\"\n";
        std::fs::write(lab.join("node-1/redis.conf"), hardened).unwrap();
        std::fs::write(lab.join("node-3/redis.conf"), "bind 127.0.0.1\nmin-replicas-to-write 2\n")
            .unwrap();
    });
    let before = cluster.until("both problems", 60, |view| {
        view.why.contains("node-1: Redis has no command CLIENT")
            && view.why.contains("node-3: min-replicas-to-write is 2")
            && view
                .outlook
                .candidates
                .iter()
                .any(|one| one.eligible && one.node.as_str() == "node-2")
    });
    let (code, printed, _) =
        cluster.quorate(&["switchover", "--confirm", "node-1", "--output", "table"]);
    assert!(code == 5 && printed.contains("nothing was changed"), "{printed}");
    stays_primary(&cluster, &before);
    cluster.redis::<()>("node-1", &["SET", "x", "1"]).unwrap();
}

/// Waits for three leases of 3 s, during which the primary must not change.
fn stays_primary(cluster: &Cluster, before: &ClusterView) -> ClusterView {
    let began = cluster.until("a view", 10, |_| true).made;
    cluster.until("three leases to pass", 30, |view| {
        assert_eq!((view.epoch, &view.primary), (before.epoch, &before.primary), "{}", view.why);
        view.made.0 - began.0 > 9_000
    })
}

#[test]
fn a_full_or_busy_primary_is_killed_only_by_a_plan_that_accepts_the_loss() {
    let mut cluster = Cluster::prepared(Options { lease_ms: 3_000, ..redis_lab() }, without_opt_in);
    let before = cluster.steady_at("node-1");
    cluster.redis::<()>("node-1", &["SET", "kept", "yes"]).unwrap();
    cluster.redis::<()>("node-1", &["CONFIG", "SET", "maxclients", "12"]).unwrap();
    let address = format!("127.0.0.1:{}", cluster.lab().redis_ports()["node-1"]);
    let fill = || (0..12).map(|_| std::net::TcpStream::connect(&address).unwrap());
    let mut clients: Vec<_> = fill().collect();
    let is_named = |view: &ClusterView| view.nodes[0].why.contains("raise maxclients");
    // A short connection of an agent may hold a place that then becomes free.
    crate::harness::comes_true("the limit is named", 30, || {
        // Redis writes only to the clients that it rejects.
        clients.retain(|client| client.set_nonblocking(true).and(client.peek(&mut [0])).is_err());
        clients.extend(fill().take(1));
        is_named(&cluster.until("a view", 30, |_| true))
    });
    cluster.lab().kill("node-1", What::Agent).unwrap();
    clients.extend(fill());
    cluster.lab().heal("node-1").unwrap();
    cluster.until("the new agent", 30, |view| {
        view.nodes[0].why.contains("max number of clients") && view.primary.is_some()
    });
    assert!(is_named(&stays_primary(&cluster, &before)));
    drop(clients);
    cluster.steady();

    let endless = ["EVAL", "redis.call('set', 'x', 1) while true do end", "0"];
    assert!(cluster.redis::<()>("node-1", &endless).is_err());
    cluster.until("BUSY", 30, |view| view.why.contains("SCRIPT KILL"));
    assert_eq!(stays_primary(&cluster, &before).state, ClusterState::Critical);
    let switchover = ["switchover", "--confirm", "node-1", "--reason", "test"];
    assert_eq!(cluster.quorate(&switchover).0, 3);
    cluster.quorate(&[&switchover[..], &["--accept-unknown-loss"]].concat());
    let primary = cluster.steady().primary.unwrap();
    assert_ne!(primary.as_str(), "node-1");
    assert_eq!(cluster.redis(primary.as_str(), &["GET", "kept"]), Ok("yes".to_owned()));
}

#[test]
fn config_rewrite_outlasts_a_restart_and_the_agents_settings_still_come_last() {
    let mut cluster = Cluster::prepared(redis_lab(), |lab| {
        edit(&lab.join("node-3/agent.yaml"), "  config_file: redis.conf\n", "");
        edit(&lab.join("node-1/redis.conf"), "\n", "\nuser leaver on >old ~* +@all\n");
    });
    cluster.steady_at("node-1");
    let leaver = Login { user: Some("leaver".into()), password: Some("old".into()), tls: None };
    cluster.redis_as::<()>(&leaver, "node-1", &["PING"]).unwrap();
    for node in NODES {
        cluster.redis::<()>(node, &["ACL", "DELUSER", "leaver"]).unwrap();
        cluster.redis::<()>(node, &["CONFIG", "SET", "maxmemory-samples", "7"]).unwrap();
        cluster.redis::<()>(node, &["CONFIG", "REWRITE"]).unwrap();
    }
    let mode = cluster.file("node-1", "redis.conf").metadata().unwrap().permissions();
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&mode) & 0o7, 0, "it may have the password");
    // The primary's file has no replicaof, and a replica's names the former primary.
    cluster.switch_over(&["--to", "node-2"]);
    for node in ["node-1", "node-3"] {
        let run = |cluster: &Cluster| {
            let info = cluster.redis::<String>(node, &["INFO"]).ok()?;
            Some(quorate_wire::redis::Info::parse(&info))
        };
        let before = run(&cluster).unwrap();
        cluster.lab().kill(node, What::Redis).unwrap();
        crate::harness::comes_true("the restart", 60, || {
            let now = run(&cluster).filter(|now| now.run_id() != before.run_id());
            now.inspect(|now| assert!(!now.is_primary())).is_some()
        });
        let samples = cluster.redis(node, &["CONFIG", "GET", "maxmemory-samples"]);
        assert_eq!(samples, Ok(("maxmemory-samples".to_owned(), 7)));
        assert!(cluster.redis_as::<()>(&leaver, node, &["PING"]).is_err());
    }
    cluster.steady();
}

#[test]
fn a_change_of_the_files_neither_empties_redis_nor_surprises_at_its_next_start() {
    let mut cluster = Cluster::prepared(redis_lab(), |lab| {
        for node in NODES {
            std::fs::write(lab.join(node).join("redis.conf"), "bind 127.0.0.1\n").unwrap();
        }
    });
    let (primary, [replica, _]) = cluster.others();
    cluster.redis::<()>(&primary, &["SET", "order", "1"]).unwrap();
    let has_key =
        |cluster: &Cluster| cluster.redis(&replica, &["EXISTS", "order"]).is_ok_and(|n: u8| n == 1);
    cluster.client_sees("the key on the replica", 10, || has_key(&cluster));
    cluster.redis::<()>(&replica, &["SAVE"]).unwrap();
    // Only its own snapshot can have the key then.
    cluster.lab().stall_replication(&replica).unwrap();
    cluster.append(&replica, "redis.conf", "appendonly yes");
    cluster.lab().kill(&replica, What::Redis).unwrap();
    cluster.client_sees("appendonly with the key", 30, || {
        let setting = cluster.redis::<(String, String)>(&replica, &["CONFIG", "GET", "appendonly"]);
        setting.is_ok_and(|(_, value)| value == "yes") && has_key(&cluster)
    });
    cluster.lab().heal(&replica).unwrap();
    cluster.steady();

    // The TLS port of the running server is no obstacle, so the file of users is named.
    let tls = cluster.file(&replica, "tls");
    let tls = tls.display();
    let port = free_port();
    let own = format!(
        "tls-port {port}\ntls-cert-file {tls}/cert.pem\ntls-key-file {tls}/key.pem\ntls-ca-cert-file {tls}/ca.pem"
    );
    cluster.append(&replica, "redis.conf", &own);
    cluster.lab().kill(&replica, What::Redis).unwrap();
    cluster.client_sees("the TLS port", 30, || {
        std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    cluster.append(&replica, "redis.conf", "aclfile /nonexistent/users.acl");
    cluster.until("the missing file is found", 30, |view| {
        let reports = view.nodes.iter().filter_map(|node| node.report.as_ref());
        let mut problems = reports.filter_map(|report| report.resource.start_problem.as_ref());
        problems.any(|why| why.to_string().contains("users.acl"))
    });
}

#[test]
fn a_user_that_is_removed_on_the_primary_stays_out_after_a_restart_and_a_switchover() {
    let mut cluster = Cluster::prepared(redis_lab(), |lab| {
        let users = "bind 127.0.0.1\nuser vendor on >old ~* +@all\nuser web on >old ~* +@all\n";
        for node in NODES {
            std::fs::write(lab.join(node).join("redis.conf"), users).unwrap();
        }
    });
    let (primary, replicas) = cluster.others();
    let admitted = |cluster: &Cluster, node: &str| {
        let logins = [("vendor", "old"), ("web", "old"), ("web", "new")];
        logins.map(|(user, password)| cluster.redis::<()>(node, &["AUTH", user, password]).is_ok())
    };
    for node in &replicas {
        let known = cluster.file(node, "state/peer-redis-users.json");
        cluster.client_sees("the replica knows the users", 30, || {
            std::fs::read_to_string(&known).is_ok_and(|text| text.matches("vendor").count() == 2)
        });
        assert_eq!(admitted(&cluster, node), [true, true, false]);
    }
    cluster.redis::<()>(&primary, &["ACL", "DELUSER", "vendor"]).unwrap();
    cluster.redis::<()>(&primary, &["ACL", "SETUSER", "web", "resetpass", ">new"]).unwrap();
    let follows = |cluster: &Cluster, node: &str| {
        cluster.client_sees("the edits", 30, || admitted(cluster, node) == [false, false, true]);
    };
    replicas.iter().for_each(|node| follows(&cluster, node));
    let run = |cluster: &Cluster| cluster.redis::<String>(&replicas[0], &["INFO", "server"]).ok();
    let run_id = |info: String| quorate_wire::redis::Info::parse(&info).run_id().to_owned();
    let before = run(&cluster).map(run_id);
    cluster.lab().kill(&replicas[0], What::Redis).unwrap();
    cluster.client_sees("the restart", 30, || {
        run(&cluster).map(run_id).is_some_and(|id| Some(id) != before)
    });
    follows(&cluster, &replicas[0]);
    cluster.steady();
    cluster.once(Event::Switchover);
    let next = cluster.primary();
    assert!(next != primary && admitted(&cluster, &next) == [false, false, true]);
}
