//! Routes with real PgBouncer, HAProxy and BIND, and a virtual IP in a network namespace.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_lab::{Options, What};
use quorate_model::Epoch;
use quorate_model::route::{Login, Method, Route, RouteState, VirtualIp};
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, Outcome};
use quorate_routing::target::Target;
use quorate_routing::{dns, haproxy, pgbouncer, virtual_ip};
use quorate_wire::outbound::Postgres;

use crate::harness::{Cluster, Killed, NODES, comes_true, edit, free_port, quick};

pub(crate) fn are_routed(view: &ClusterView) -> bool {
    !view.routes.is_empty() && view.routes.iter().all(|route| route.state == RouteState::Routed)
}

fn switchover<'a>(primary: &'a str, output: &'a str) -> [&'a str; 7] {
    ["switchover", "--confirm", primary, "--reason", "test", "--output", output]
}

impl Cluster {
    fn routes(&mut self) -> Vec<Route> {
        quorate_config::cluster::read(&self.lab().dir().join("cluster.yaml")).unwrap().routes
    }

    /// One value through a route, on a new connection.
    fn ask_through(&self, client: &Login, sql: &str) -> Result<Option<String>, String> {
        let query = async { Postgres::connect(client).await?.first_value(sql).await };
        let limited =
            async { tokio::time::timeout(std::time::Duration::from_secs(15), query).await };
        self.runtime.block_on(limited).map_err(|_| "no answer")?
    }

    /// Waits until every route works, and checks that `client` reaches the primary.
    fn routed(&mut self, client: &Login) -> ClusterView {
        let view = self.until("working routes", 90, |view| {
            are_routed(view) && quorate_lab::measure::is_steady(view)
        });
        let port = self.lab().postgres_ports()[view.primary.as_ref().unwrap().as_str()];
        assert_eq!(self.ask_through(client, "SHOW port"), Ok(Some(port.to_string())));
        view
    }
}

/// An update for the first epoch, as an agent that woke up late would send it.
fn outdated() -> Target {
    Target {
        epoch: Epoch(1),
        node: "node-1".into(),
        host: "127.0.0.9".into(),
        port: 1,
        diversion: Default::default(),
    }
}

#[test]
fn a_switchover_through_pgbouncer_fails_no_transaction_and_never_stays_paused() {
    let mut cluster = Cluster::prepared(Options { pgbouncer: true, ..quick() }, |lab| {
        edit(
            &lab.join("cluster.yaml"),
            "    pgbouncer:\n",
            "    timeout_s: 5\n    pgbouncer:\n      pause_budget_ms: 5s\n      pause_limit_s: 10m\n",
        );
    });
    let route = cluster.routes().remove(0);
    let (client, port) = (&route.client, route.client.port.to_string());
    cluster.routed(client);
    cluster.ask_through(client, "CREATE TABLE t (n int)").unwrap();
    let script = cluster.directory.path().join("script.sql");
    std::fs::write(&script, "BEGIN;\nINSERT INTO t VALUES (1);\nINSERT INTO t VALUES (2);\nEND;\n")
        .unwrap();
    let mut pgbench = Command::new("pgbench");
    pgbench.args([
        "-n",
        "-c",
        "4",
        "-R",
        "100",
        "-T",
        "600",
        "-h",
        "127.0.0.1",
        "-p",
        &port,
        "-U",
        "postgres",
        "-f",
    ]);
    let errors = cluster.directory.path().join("pgbench.log");
    pgbench
        .arg(script)
        .arg("postgres")
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(&errors).unwrap());
    let mut pgbench = Killed(pgbench.spawn().unwrap());
    let goes_on = |cluster: &Cluster| {
        let count = || {
            cluster
                .ask_through(client, "SELECT count(*) FROM t")
                .unwrap()
                .unwrap()
                .parse::<u64>()
                .unwrap()
        };
        let before = count();
        comes_true("pgbench commits", 30, || count() > before + 20);
    };
    goes_on(&cluster);
    let run = cluster.switch_over(&[]).run.unwrap();
    assert_eq!(run.outcome, Some(Outcome::Verified), "{run:?}");
    let before = cluster.routed(client);
    goes_on(&cluster);
    let refused = cluster.runtime.block_on(pgbouncer::update(route.pooler().unwrap(), &outdated()));
    assert!(refused.unwrap_err().contains("newer than 1"));

    // A transaction that outlasts the budget aborts the switchover, and commits afterwards.
    let primary = before.primary.unwrap();
    let long = cluster.runtime.block_on(Postgres::connect(client)).unwrap();
    cluster.runtime.block_on(long.rows("BEGIN; INSERT INTO t VALUES (3)")).unwrap();
    let (_, printed, _) = cluster.quorate(&switchover(primary.as_str(), "table"));
    assert!(
        printed.contains("still open after 5")
            && printed.contains("database postgres, client postgres at")
            && printed.contains("nothing was changed"),
        "{printed}"
    );
    assert_eq!(cluster.routed(client).epoch, before.epoch);
    goes_on(&cluster);
    assert_eq!(
        (pgbench.0.try_wait().unwrap(), std::fs::read_to_string(errors).unwrap()),
        (None, String::new())
    );
    drop(pgbench);

    // The plane and every agent die during a pause.
    let mut waiting = Command::new(env!("CARGO_BIN_EXE_quorate"));
    waiting
        .args(switchover(primary.as_str(), "json"))
        .env("QUORATE_IDENTITY", cluster.lab().identity("operator"));
    let waiting = Killed(waiting.stdout(Stdio::null()).spawn().unwrap());
    let admin =
        cluster.runtime.block_on(Postgres::connect(&route.pooler().unwrap().admin)).unwrap();
    let is_paused = |cluster: &Cluster| {
        let rows = cluster.runtime.block_on(admin.rows("SHOW DATABASES")).unwrap();
        rows.iter().any(|row| row.get("paused") == Some("1"))
    };
    comes_true("the pause", 60, || is_paused(&cluster));
    cluster.lab().kill_plane().unwrap();
    NODES.iter().for_each(|node| _ = cluster.lab().kill(node, What::Agent).unwrap());
    comes_true("the guard resumes PgBouncer", 20, || !is_paused(&cluster));
    drop((waiting, long));
    NODES.iter().for_each(|node| cluster.lab().heal(node).unwrap());
    cluster.lab().start_plane().unwrap();

    // A failover without the pooler stands, and the route follows once that is back.
    let primary = cluster.routed(client).primary.unwrap();
    cluster.lab().kill_pgbouncer().unwrap();
    cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
    let stranded = cluster.until("promoted, not routed", 90, |view| {
        view.run.as_ref().is_some_and(|run| run.outcome == Some(Outcome::NotRouted))
            && view.runbooks.suggested().any(|runbook| runbook.id == "routing-failed")
    });
    assert!(
        stranded.state == ClusterState::Critical
            && stranded.primary.is_some_and(|new| new != primary)
    );
    cluster.runs(&["runbook", "start", "routing-failed"]);
    let task =
        cluster.run_awaits("cause", quorate_model::runbook::Awaits::Done).current.unwrap().text;
    assert!(task.contains("pooler (cannot connect"), "{task}");
    cluster.lab().start_pgbouncer().unwrap();
    cluster.routed(client);
}

#[test]
fn a_crash_fails_only_the_requests_that_are_in_flight() {
    let mut cluster = Cluster::start(Options { pgbouncer: true, ..quick() });
    let route = cluster.routes().remove(0);
    let connect =
        |cluster: &Cluster, login| cluster.runtime.block_on(Postgres::connect(login)).unwrap();
    for is_silent in [false, true] {
        let primary = cluster.routed(&route.client).primary.unwrap();
        cluster.runs(&["reset-limits", "--reason", "test"]);
        let [idle, busy] = [(); 2].map(|()| connect(&cluster, &route.client));
        cluster.runtime.block_on(idle.rows("SELECT 1")).unwrap();
        let rows = cluster.runtime.block_on(busy.rows("BEGIN; SELECT pg_backend_pid()")).unwrap();
        let in_flight =
            cluster.runtime.spawn(async move { busy.rows("SELECT pg_sleep(600)").await.is_ok() });
        // A third process keeps the backend's socket open, as a silent host would leave it.
        let backend = rows[0].get(0).unwrap().parse().unwrap();
        let _socket = is_silent.then(|| sockets_of(backend));
        cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
        cluster.until("a failover", 60, |view| {
            view.primary.as_ref().is_some_and(|new| *new != primary)
        });
        comes_true("the request in flight ends", 30, || in_flight.is_finished());
        assert!(!cluster.runtime.block_on(in_flight).unwrap());
        cluster.routed(&route.client);
        let rows = cluster.runtime.block_on(idle.rows("SELECT pg_is_in_recovery()")).unwrap();
        assert_eq!(rows[0].get(0), Some("f"), "the idle client is still connected");
    }
}

/// Copies of a process's sockets, which keep its connections open after its death.
fn sockets_of(pid: i32) -> Vec<std::os::fd::OwnedFd> {
    use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
    let process = pidfd_open(Pid::from_raw(pid).unwrap(), PidfdFlags::empty()).unwrap();
    let all = (0..64).filter_map(|fd| pidfd_getfd(&process, fd, PidfdGetfdFlags::empty()).ok());
    let sockets = all.map(std::net::TcpStream::from).filter(|socket| socket.peer_addr().is_ok());
    let sockets = Vec::from_iter(sockets.map(Into::into));
    assert_eq!(sockets.len(), 1, "the backend has one client");
    sockets
}

#[test]
fn clients_wait_for_a_blocked_failover_until_the_limit() {
    let mut cluster =
        Cluster::prepared(Options { pgbouncer: true, reclaim_after_s: 600, ..quick() }, |lab| {
            edit(
                &lab.join("cluster.yaml"),
                "    pgbouncer:\n",
                "    pgbouncer:\n      pause_limit_s: 8\n",
            );
        });
    let route = cluster.routes().remove(0);
    let primary = cluster.routed(&route.client).primary.unwrap();
    let [client, admin] = [&route.client, &route.pooler().unwrap().admin]
        .map(|login| cluster.runtime.block_on(Postgres::connect(login)).unwrap());
    let is_paused = |cluster: &Cluster| {
        let rows = cluster.runtime.block_on(admin.rows("SHOW DATABASES")).unwrap();
        rows.iter().any(|row| row.get("paused") == Some("1"))
    };
    cluster.lab().kill_plane().unwrap();
    cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
    comes_true("the pause, without a plane", 30, || is_paused(&cluster));
    let waiting = cluster.runtime.spawn(async move { client.rows("SELECT 1").await.is_ok() });
    comes_true("the end of the pause", 60, || waiting.is_finished() && !is_paused(&cluster));
    assert!(!cluster.runtime.block_on(waiting).unwrap(), "there is no primary");
}

fn start_haproxy(cluster: &mut Cluster, directory: &Path, port: u16) -> Killed {
    let mut text = format!(
        "global\n  stats socket {0}/admin.sock mode 666 level admin\ndefaults\n  mode tcp\n  timeout connect 1s\n  \
         timeout client 1m\n  timeout server 1m\nlisten the-db\n  bind 127.0.0.1:{port}\n  \
         load-server-state-from-file local\n  server-state-file-name {0}/state\n",
        directory.display()
    );
    for (node, port) in cluster.lab().postgres_ports() {
        text += &format!("  server {node} 127.0.0.1:{port} disabled\n");
    }
    std::fs::write(directory.join("haproxy.cfg"), text).unwrap();
    Killed(
        Command::new("/usr/sbin/haproxy")
            .args(["-db", "-q", "-f", "haproxy.cfg"])
            .current_dir(directory)
            .spawn()
            .unwrap(),
    )
}

fn start_bind(directory: &Path, port: u16) -> Killed {
    let key = Command::new("/usr/sbin/tsig-keygen").arg("quorate").output().unwrap().stdout;
    let configuration = format!(
        "options {{ directory {directory:?}; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }}; \
         recursion no; notify no; dnssec-validation no; pid-file none; session-keyfile none; }};\ncontrols {{ }};\ninclude \"tsig.key\";\n\
         zone \"example.test\" {{ type primary; file \"zone\"; update-policy {{ grant quorate name db.example.test A AAAA TXT; }}; }};\n"
    );
    let zone = "$TTL 5\n@ SOA ns root 1 60 60 60 5\n@ NS ns\nns A 127.0.0.1\ndb TXT \"an operator's note\"\n";
    for (name, text) in [
        ("tsig.key", &key[..]),
        ("named.conf", configuration.as_bytes()),
        ("zone", zone.as_bytes()),
    ] {
        std::fs::write(directory.join(name), text).unwrap();
    }
    let mut named = Command::new("/usr/sbin/named");
    named.args(["-g", "-n", "1", "-c"]).arg(directory.join("named.conf")).current_dir(directory);
    Killed(
        named.stderr(std::fs::File::create(directory.join("named.log")).unwrap()).spawn().unwrap(),
    )
}

#[test]
fn haproxy_dns_and_a_command_follow_a_failover_and_refuse_an_older_epoch() {
    use std::os::unix::fs::PermissionsExt as _;
    let (shared, port, dns_port) =
        (tempfile::tempdir_in("/tmp").unwrap(), free_port(), free_port());
    std::fs::set_permissions(shared.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    let (directory, at) = (shared.path(), shared.path().display());
    // All nodes of a lab share one address, so every test write goes through HAProxy.
    let client = format!("client: {{address: '127.0.0.1:{port}'}}");
    let routes = format!(
        "routes:\n  - {{name: proxy, {client}, nodes: [node-3], haproxy: {{socket: {at}/admin.sock, backend: the-db, state_file: {at}/state}}}}\n  \
         - {{name: name, {client}, dns: {{server: '127.0.0.1:{dns_port}', name: db.example.test, key_file: {at}/tsig.key}}}}\n  \
         - {{name: cloud, {client}, command: [sh, -c, 'echo $QUORATE_EPOCH $QUORATE_PRIMARY > $0', {at}/told]}}\nnodes:\n"
    );
    let mut cluster =
        Cluster::prepared(quick(), |lab| edit(&lab.join("cluster.yaml"), "nodes:\n", &routes));
    let (proxy, _bind) =
        (start_haproxy(&mut cluster, directory, port), start_bind(directory, dns_port));
    let routes = cluster.routes();
    let (Method::Haproxy(backend), Method::Dns(name)) = (&routes[0].method, &routes[1].method)
    else {
        panic!()
    };
    let before = cluster.routed(&routes[0].client);
    cluster.lab().kill(before.primary.as_ref().unwrap().as_str(), What::Postgres).unwrap();
    let ended = cluster.until("the failover", 60, |view| {
        view.run.as_ref().is_some_and(|run| run.outcome.is_some())
    });
    assert_eq!(ended.run.as_ref().unwrap().outcome, Some(Outcome::Verified), "{:?}", ended.run);
    let after = cluster.routed(&routes[0].client);
    let told = std::fs::read_to_string(directory.join("told")).unwrap();
    assert_eq!(told, format!("{} {}\n", after.epoch, after.primary.unwrap()));

    // The server refuses an update that was prepared in the old epoch, and the agent does not try one.
    let note = "\"an operator's note\"".to_owned();
    let late = dns::script(
        name,
        &[note.clone(), format!("\"quorate-epoch={}\"", before.epoch)],
        1,
        [127, 0, 0, 9].into(),
    );
    assert!(cluster.runtime.block_on(dns::send(name, &late)).unwrap_err().contains("NXRRSET"));
    assert!(
        cluster
            .runtime
            .block_on(dns::update(name, &outdated()))
            .unwrap_err()
            .contains("newer than 1")
    );
    assert!(
        cluster
            .runtime
            .block_on(haproxy::update(backend, &NODES, &outdated()))
            .unwrap_err()
            .contains("newer than 1")
    );
    let dig = ["+short", "@127.0.0.1", "-p", &dns_port.to_string(), "db.example.test", "ANY"];
    let records =
        String::from_utf8(Command::new("dig").args(dig).output().unwrap().stdout).unwrap();
    let mut records: Vec<&str> = records.lines().collect();
    records.sort_unstable();
    assert_eq!(records, [&note, &format!("\"quorate-epoch={}\"", after.epoch), "127.0.0.1"]);

    // A standby that could not update the name is no target.
    let key = std::fs::read(directory.join("tsig.key")).unwrap();
    std::fs::write(directory.join("tsig.key"), "").unwrap();
    cluster.until("the standbys to notice", 60, |view| {
        view.why.contains("cannot take over route name")
    });
    std::fs::write(directory.join("tsig.key"), key).unwrap();

    // An agent that cannot reach the primary cannot vouch for its route.
    cluster.steady_at("node-1");
    cluster.lab().cut("node-3").unwrap();
    cluster.until("the route to lose its state", 60, |view| {
        view.routes[0].state != RouteState::Routed
    });
    cluster.lab().heal("node-3").unwrap();
    cluster.routed(&routes[0].client);

    // A restarted HAProxy knows the primary without its agent.
    drop(proxy);
    cluster.lab().freeze("node-3", What::Agent, true).unwrap();
    let _proxy = start_haproxy(&mut cluster, directory, port);
    comes_true("the route works", 30, || {
        cluster.ask_through(&routes[0].client, "SHOW transaction_read_only")
            == Ok(Some("off".into()))
    });
}

#[test]
fn a_virtual_ip_is_added_and_removed_and_expires_without_its_agent() {
    let users: &[&str] = if rustix::process::geteuid().is_root() { &[] } else { &["-r"] };
    let script = "ip link add db type veth peer name peer && ip link set db up && ip link set peer up && echo up && exec sleep 600";
    let mut holder = Command::new("unshare");
    let mut holder = Killed(
        holder.args(users).args(["-n", "sh", "-c", script]).stdout(Stdio::piped()).spawn().unwrap(),
    );
    std::io::Read::read_exact(holder.0.stdout.as_mut().unwrap(), &mut [0; 3]).unwrap();
    let mut run_with =
        ["nsenter", "-n", "-t", &holder.0.id().to_string()].map(String::from).to_vec();
    run_with.extend(users.iter().flat_map(|_| ["-U".into(), "--preserve-credentials".into()]));
    let (ip, runtime) = (
        VirtualIp { address: [192, 0, 2, 7].into(), interface: "db".into(), run_with },
        tokio::runtime::Runtime::new().unwrap(),
    );
    let add = |seconds| runtime.block_on(virtual_ip::add(&ip, seconds)).unwrap();
    let is_present = || runtime.block_on(virtual_ip::is_present(&ip)).unwrap();
    assert_eq!([add(60), add(60), is_present()], [true, false, true]);
    runtime.block_on(virtual_ip::remove(&ip)).unwrap();
    assert!(!is_present());
    assert!(add(3));
    comes_true("the kernel removes the address", 30, || !is_present());
}

#[test]
fn the_fallback_entry_follows_and_a_stray_entry_or_an_abandoned_pause_is_dealt_with() {
    let mut cluster = Cluster::prepared(Options { pgbouncer: true, ..quick() }, |lab| {
        edit(&lab.join("cluster.yaml"), "{postgres: dbname=postgres}", "{'*': ''}");
    });
    let route = cluster.routes().remove(0);
    let (pooler, client) = (route.pooler().unwrap(), &route.client);
    let other = Login { database: Some("template1".into()), ..client.clone() };
    cluster.routed(&other);
    let standby = cluster.steady().primary.unwrap();
    assert_eq!(cluster.switch_over(&[]).run.unwrap().outcome, Some(Outcome::Verified));
    let primary = cluster.routed(&other).primary.unwrap();
    cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
    cluster
        .until("a failover", 60, |view| view.primary.as_ref().is_some_and(|new| *new != primary));
    let standby =
        if cluster.routed(&other).primary == Some(standby.clone()) { primary } else { standby };

    // What an agent leaves behind if it dies together with its guard.
    let admin = cluster.runtime.block_on(Postgres::connect(&pooler.admin)).unwrap();
    cluster.runtime.block_on(admin.rows("PAUSE template1")).unwrap();
    std::fs::write(pooler.file.with_extension("paused"), "[\"template1\"]\n").unwrap();
    cluster.routed(&other);

    let port = cluster.lab().postgres_ports()[standby.as_str()];
    let entry = format!("[databases]\nshop = host=127.0.0.1 port={port}\n");
    edit(&pooler.file.with_file_name("pgbouncer.ini"), "[databases]\n", &entry);
    cluster.runtime.block_on(admin.rows("RELOAD")).unwrap();
    let named = format!("database shop leads to the standby {standby}");
    cluster.until("the warning", 30, |view| view.why.contains(&named));
}

#[test]
fn a_dead_or_frozen_pgbouncer_is_an_outage_for_applications() {
    use rustix::process::{Pid, Signal, kill_process};
    let mut cluster = Cluster::start(Options { pgbouncer: true, ..quick() });
    let client = cluster.routes().remove(0).client;
    let (program, identity) = (env!("CARGO_BIN_EXE_quorate"), cluster.lab().identity("operator"));
    let command = format!("{program} console --war-room --identity {}", identity.display());
    let space = crate::harness::Terminal::start(80, 24, &command);
    for signal in [Signal::STOP, Signal::KILL] {
        cluster.routed(&client);
        space.wait("Applications can write to node-1");
        let pooler = Pid::from_raw(cluster.lab().pgbouncer_pid().unwrap().cast_signed()).unwrap();
        kill_process(pooler, signal).unwrap();
        space.wait("start or repair PgBouncer (pooler)");
        space.wait("without writes");
        let status: serde_json::Value =
            serde_json::from_str(&cluster.runs(&["status", "--output", "json"])).unwrap();
        assert_eq!((&status["state"], &status["writes"]), (&"critical".into(), &"no".into()));
        assert_eq!(cluster.quorate(&["status", "--check"]).0, 7);
        let _ = kill_process(pooler, Signal::CONT);
        cluster.lab().start_pgbouncer().unwrap();
    }
    cluster.routed(&client);
    space.wait("outage, now over");
    let incident = cluster.runs(&["incident", "show", "--output", "json"]);
    let incident: serde_json::Value = serde_json::from_str(&incident).unwrap();
    assert!(
        incident["application_outages"][0]["until"].is_number() && incident["outages"][0].is_null(),
        "{incident}"
    );
    let audit = cluster.runs(&["audit"]);
    assert!(audit.contains("Applications cannot write: route pooler"));
    assert!(!audit.contains("resolved: outage 0 ms"), "{audit}");
}

#[test]
fn pgbouncer_stops_announcing_a_standby_when_the_same_node_resumes() {
    let options = Options { pgbouncer: true, reclaim_after_s: 10, ..quick() };
    let mut cluster = Cluster::prepared(options, |lab| {
        edit(&lab.join("pgbouncer/users.txt"), "\"postgres\"", "\"app\" \"\"\n\"postgres\"");
        // Clients reach the standby only once their wait is over.
        edit(
            &lab.join("cluster.yaml"),
            "    pgbouncer:\n",
            "    pgbouncer:\n      pause_limit_s: 1\n",
        );
    });
    let client = cluster.routes().remove(0).client;
    cluster.routed(&client);
    cluster.sql("node-1", &["CREATE ROLE app LOGIN"]).unwrap();
    let connects = |attributes: &str| {
        let server = format!(
            "host=127.0.0.1 port={} user=app dbname=postgres target_session_attrs={attributes}",
            client.port
        );
        Command::new("psql").args(["-Xc", "SELECT 1", &server]).output().unwrap().status.success()
    };
    cluster.lab().kill_plane().unwrap();
    cluster.lab().kill("node-1", What::Host).unwrap();
    cluster.lab().heal("node-1").unwrap();
    cluster.until_sql("node-1", "SELECT pg_is_in_recovery()", "t");
    comes_true("the pool of app begins on a standby", 10, || connects("read-only"));

    cluster.until_sql("node-1", "SELECT pg_is_in_recovery()", "f");
    comes_true("app gets a writable session", 30, || connects("read-write"));
}

#[test]
fn a_login_that_meets_the_end_of_a_pause_is_refused_and_pgbouncer_goes_on() {
    let options = Options { pgbouncer: true, reclaim_after_s: 600, ..quick() };
    let mut cluster = Cluster::prepared(options, |lab| {
        let limit = "    pgbouncer:\n      pause_limit_s: 1\n";
        edit(&lab.join("cluster.yaml"), "    pgbouncer:\n", limit);
        let ini = lab.join("pgbouncer/pgbouncer.ini");
        let rules = lab.join("pgbouncer/rules");
        std::fs::write(&rules, "host all slow 0.0.0.0/0 password\nhost all all 0.0.0.0/0 trust\n")
            .unwrap();
        edit(
            &ini,
            "auth_type = trust",
            &format!("auth_type = hba\nauth_hba_file = {}", rules.display()),
        );
        edit(&lab.join("pgbouncer/users.txt"), "\"postgres\"", "\"slow\" \"a\"\n\"postgres\"");
    });
    let route = cluster.routes().remove(0);
    let primary = cluster.routed(&route.client).primary.unwrap();
    let [idle, admin] = [&route.client, &route.pooler().unwrap().admin]
        .map(|login| cluster.runtime.block_on(Postgres::connect(login)).unwrap());
    // This client is asked for its password, and never sends it.
    let mut slow = std::net::TcpStream::connect(("127.0.0.1", route.client.port)).unwrap();
    slow.write_all(b"\0\0\0\x25\0\x03\0\0user\0slow\0database\0postgres\0\0").unwrap();
    let mut request = [0; 9];
    slow.read_exact(&mut request).unwrap();
    assert_eq!(request[0], b'R');

    cluster.lab().kill_plane().unwrap();
    cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
    comes_true("the KILL", 30, || cluster.runtime.block_on(idle.rows("SELECT 1")).is_err());
    slow.set_read_timeout(Some(std::time::Duration::from_secs(20))).unwrap();
    slow.read_to_end(&mut vec![]).expect("the login outlives its pool");
    let shown =
        |command: &str, column: &str| {
            let rows = cluster.runtime.block_on(admin.rows(command)).unwrap();
            Vec::from_iter(rows.iter().map(|row| {
                [row.get(0), row.get(column)].map(|it| it.unwrap_or_default().to_owned())
            }))
        };
    comes_true("the database is enabled", 30, || {
        shown("SHOW DATABASES", "disabled").contains(&["postgres", "0"].map(String::from))
    });
    assert!(
        shown("SHOW CONFIG", "value").contains(&["client_login_timeout", "60"].map(String::from))
    );
}

#[test]
fn a_pooled_client_inherits_nothing_and_a_pooler_that_leaks_is_a_finding() {
    let mut cluster = Cluster::prepared(Options { pgbouncer: true, ..quick() }, |lab| {
        edit(&lab.join("cluster.yaml"), "dbname=postgres}", "dbname=postgres pool_size=1}");
    });
    let route = cluster.routes().remove(0);
    let primary = cluster.routed(&route.client).primary.unwrap();
    cluster.ok(primary.as_str(), "CREATE ROLE tenant");
    let leave = "CREATE TEMP TABLE cart (); PREPARE own AS SELECT 1; LISTEN news; SELECT pg_advisory_lock(7); \
        DECLARE rows CURSOR WITH HOLD FOR SELECT 1; SET app.tenant = 'acme'; SET synchronous_commit = off; \
        SET default_transaction_read_only = on; SET statement_timeout = '1s'; SET ROLE tenant; SELECT pg_backend_pid()";
    let inherited = "SELECT concat_ws(' ', pg_backend_pid(), current_user, current_setting('app.tenant'), \
        current_setting('synchronous_commit'), to_regclass('cart'), (SELECT count(*) FROM pg_prepared_statements), \
        (SELECT count(*) FROM pg_listening_channels()), (SELECT count(*) FROM pg_cursors), \
        (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'))";
    let first = cluster.runtime.block_on(Postgres::connect(&route.client)).unwrap();
    let rows = cluster.runtime.block_on(first.rows(leave)).unwrap();
    let server = rows.last().unwrap().get(0).unwrap();
    let found = cluster.ask_through(&route.client, inherited).unwrap().unwrap();
    assert_eq!(found, format!("{server} postgres  on 0 0 0 0"));

    cluster.edit_file("pgbouncer/pgbouncer.ini", "_always = 1", "_always = 0");
    cluster.ask_through(&route.pooler().unwrap().admin, "RELOAD").unwrap();
    comes_true("the finding", 60, || {
        cluster.quorate(&["status"]).1.contains("pooler_leaks_sessions")
    });
}
