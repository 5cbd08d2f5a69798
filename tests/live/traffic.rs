//! Traffic shares and rollouts of web servers behind a real HAProxy.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::Command;

use quorate_model::probe::ProbeState;
use quorate_model::rollout::RolloutState;
use quorate_model::route::RouteState;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;

use crate::harness::{Cluster, Killed, NODES, edit, free_port, short_lease};

/// Turns a lab's files into those of a service: node-1 and node-2 serve, and node-3 is the reserve.
fn as_service(lab: &Path, socket: &Path, proxy: u16, ports: [u16; 3]) {
    let mut cluster = format!(
        "cluster_id: lab\nname: Web\nregions: [local]\nlease_ms: 3000\nengine: service\npattern: hybrid\nservice: {{health_path: /health}}\n\
         routes: [{{name: web, nodes: [node-1], client: {{address: '127.0.0.1:{proxy}'}}, haproxy: {{socket: {socket:?}, backend: web}}}}, \
         {{name: dns, nodes: [node-2], client: {{address: '127.0.0.1:{proxy}'}}, \
         command: [/bin/sh, -c, 'echo $QUORATE_SHARES > $0.shares', {socket:?}]}}]\nnodes:\n"
    );
    let declared = quorate_config::cluster::read(&lab.join("cluster.yaml")).unwrap();
    let roles = ["primary, share: 60", "primary, share: 40", "secondary"];
    for ((node, role), port) in declared.nodes.iter().zip(roles).zip(ports) {
        let (name, agent) = (&node.node_id, node.agent_address.rsplit(':').next().unwrap());
        cluster += &format!(
            "  - {{node_id: {name}, hostname: 127.0.0.1, region: local, role: {role}, agent_port: {agent}, service_port: {port}}}\n"
        );
        let path = lab.join(name.as_str()).join("agent.yaml");
        let text = std::fs::read_to_string(&path).unwrap();
        let section = &text[text.find("resource:").unwrap()..text.find("routes:").unwrap()];
        edit(&path, section, "resource: service\n");
    }
    std::fs::write(lab.join("cluster.yaml"), cluster).unwrap();
    let url = format!("http://127.0.0.1:{}/stats", ports[2]);
    let probes = format!(
        "probes: [{{name: errors, interval_ms: 200, http: {{url: '{url}', field: /errors_percent}}}}]\n"
    );
    std::fs::write(lab.join("plane/probes.yaml"), probes).unwrap();
}

/// How many of 200 requests each node answered.
fn served(proxy: u16) -> [u32; 3] {
    let mut counts = BTreeMap::<String, u32>::new();
    for _ in 0..200 {
        let (mut socket, mut reply) =
            (std::net::TcpStream::connect(("127.0.0.1", proxy)).unwrap(), String::new());
        socket.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
        socket.read_to_string(&mut reply).unwrap();
        *counts.entry(reply.rsplit('\n').next().unwrap().to_owned()).or_default() += 1;
    }
    NODES.map(|node| counts.get(node).copied().unwrap_or(0))
}

impl Cluster {
    /// Waits until HAProxy has these shares, and checks that requests follow them.
    fn shares_are(&self, proxy: u16, shares: [u64; 3]) -> ClusterView {
        let view = self.until(&format!("shares {shares:?}"), 60, |view| {
            view.nodes.iter().map(|node| node.share).eq(shares.map(Some))
                && view.routes.iter().all(|route| route.state == RouteState::Routed)
                && view.run.as_ref().is_none_or(|run| run.outcome.is_some())
        });
        let counts = served(proxy);
        let is_near =
            |(count, share): (&u32, u64)| u64::from(*count).abs_diff(share * 2) <= share.min(6);
        assert!(counts.iter().zip(shares).all(is_near), "{counts:?} for {shares:?}");
        view
    }
}

#[test]
fn traffic_follows_a_drain_a_canary_that_fails_a_rollout_and_a_failure() {
    use std::os::unix::fs::PermissionsExt as _;
    let (shared, proxy, ports) =
        (tempfile::tempdir_in("/tmp").unwrap(), free_port(), NODES.map(|_| free_port()));
    let (directory, socket) = (shared.path(), shared.path().join("admin.sock"));
    std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o777)).unwrap();
    let start = |program: &str, arguments: &[&str]| {
        Killed(Command::new(program).args(arguments).current_dir(directory).spawn().unwrap())
    };
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/live/service.py");
    let web = |index: usize| start("python3", &[script, NODES[index], &ports[index].to_string()]);
    let servers = NODES
        .iter()
        .zip(ports)
        .map(|(node, port)| format!("  server {node} 127.0.0.1:{port} weight 0\n"));
    let configuration = format!(
        "global\n  stats socket {} mode 666 level admin\ndefaults\n  mode http\n  timeout connect 1s\n  timeout client 1m\n  \
         timeout server 1m\nlisten web\n  bind 127.0.0.1:{proxy}\n  balance roundrobin\n{}",
        socket.display(),
        servers.collect::<String>()
    );
    std::fs::write(directory.join("haproxy.cfg"), configuration).unwrap();
    let _kept = [web(0), start("/usr/sbin/haproxy", &["-db", "-q", "-f", "haproxy.cfg"])];
    let (second, reserve) = (web(1), web(2));
    let mut cluster =
        Cluster::prepared(short_lease(), |lab| as_service(lab, &socket, proxy, ports));
    // PostgreSQL's invariants do not apply.
    cluster.invariants.take().map(crate::harness::invariants::Invariants::broken);
    let is_ready = |view: &ClusterView| {
        view.state == ClusterState::Healthy
            && view
                .probes
                .iter()
                .any(|probe| probe.state == ProbeState::Healthy && probe.value == Some(0.0))
    };
    cluster.until("a healthy service", 60, is_ready);
    cluster.shares_are(proxy, [60, 40, 0]);

    cluster.runs(&["node", "drain", "node-2"]);
    cluster.shares_are(proxy, [100, 0, 0]);
    let file = directory.join("admin.sock.shares");
    let given = std::fs::read(&file).unwrap();
    let given: Vec<serde_json::Value> = serde_json::from_slice(&given).unwrap();
    assert_eq!(Vec::from_iter(given.iter().map(|node| &node["share"])), [100, 0, 0]);

    // The command cannot write its file for a while, although requests through its route succeed.
    std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).unwrap();
    cluster.runs(&["node", "undrain", "node-2"]);
    cluster.until("the command's failure", 30, |view| {
        view.routes[1].state == RouteState::Failed && view.state != ClusterState::Healthy
    });
    std::fs::remove_dir(&file).unwrap();
    cluster.shares_are(proxy, [60, 40, 0]);

    // A restarted node gets its share back.
    drop(second);
    cluster.shares_are(proxy, [100, 0, 0]);
    let _second = web(1);
    cluster.shares_are(proxy, [60, 40, 0]);
    cluster.runs(&["reset-limits", "--reason", "the restart"]);

    // The canary's health check passes, but its pages begin to fail.
    let rollout = |kind, more: &[&'static str]| {
        [
            &[
                "rollout",
                "start",
                kind,
                "--to",
                "node-3",
                "--errors",
                "errors",
                "--confirm",
                "node-1",
            ],
            more,
        ]
        .concat()
    };
    cluster.runs(&rollout("canary", &[]));
    cluster.shares_are(proxy, [54, 36, 10]);
    cluster.lab().kill_plane().unwrap();
    cluster.lab().start_plane().unwrap();
    cluster.until("the restarted plane", 60, is_ready);
    std::fs::write(directory.join("node-3.broken"), "").unwrap();
    served(proxy);
    let (code, printed, _) = cluster.quorate(&["rollout", "status", "--wait", "--output", "table"]);
    assert!(
        code == 5
            && printed.contains("canary rolled back")
            && printed.contains("above the limit of 1"),
        "{printed}"
    );
    cluster.shares_are(proxy, [60, 40, 0]);
    let (code, _, refusal) = cluster.quorate(&rollout("canary", &[]));
    assert!(code == 3 && refusal.contains("rolled back at once"), "{refusal}");

    // The fixed version takes over.
    drop(reserve);
    std::fs::remove_file(directory.join("node-3.broken")).unwrap();
    let reserve = web(2);
    cluster.until("the new version", 60, is_ready);
    cluster.runs(&rollout("blue-green", &["--stages", "10:1s,50:1s,100:1s"]));
    cluster.runs(&["rollout", "status", "--wait"]);
    let view = cluster.shares_are(proxy, [0, 0, 100]);
    assert_eq!(
        (view.state, view.rollout.unwrap().state),
        (ClusterState::Healthy, RolloutState::Promoted)
    );

    // When it fails, the former nodes are the reserve.
    drop(reserve);
    cluster.shares_are(proxy, [100, 0, 0]);
    cluster.runs(&["node", "drain", "node-3"]);
    let (code, _, refusal) = cluster.quorate(&["node", "undrain", "node-3"]);
    assert!(code == 3 && refusal.contains("(health)"), "{refusal}");
    cluster.exports(&["quorate_route_up", "quorate_probe_healthy"]);
    cluster.runs_as("auditor", &["audit", "verify"]);
}
