//! The Sentinel clients of Node.js and Ruby. Each counts in a key of its own, until it is killed.

use std::process::Command;

use quorate_lab::{Engine, Options, What};

use crate::harness::{Cluster, Killed, comes_true, quick};

const NODE_REDIS: &str = "
    const sentinelRootNodes = JSON.parse(process.env.SENTINELS);
    const client = require('redis').createSentinel({name: 'lab', sentinelRootNodes});
    client.on('error', () => {}).connect()
        .then(() => setInterval(() => client.incr('redis').catch(() => {}), 100));";
/// Without `failoverDetector` it listens for no event, under Sentinel too.
const IOREDIS: &str = "
    const sentinels = JSON.parse(process.env.SENTINELS);
    const client = new (require('ioredis'))({name: 'lab', sentinels, failoverDetector: true});
    client.on('error', () => {});
    setInterval(() => client.incr('ioredis').catch(() => {}), 100);";
const REDIS_RB: &str = "
    sentinels = JSON.parse(ENV['SENTINELS'], symbolize_names: true)
    client = Redis.new(url: 'redis://lab', sentinels: sentinels)
    loop { (client.incr('ruby') rescue nil); sleep 0.1 }";

#[test]
fn stock_clients_leave_a_master_whose_host_is_silent() {
    let modules = ["redis", "ioredis"].map(|name| super::installed(name) + "/node_modules");
    let mut cluster = Cluster::start(Options { engine: Engine::Redis, ..quick() });
    let first = cluster.steady().primary.unwrap();
    // A client that listens to the silent host's own Sentinel gets no event.
    let ports = cluster.lab().sentinel_ports().values().rev();
    let sentinels = serde_json::Value::from_iter(
        ports.map(|port| serde_json::json!({"host": "127.0.0.1", "port": port})),
    );
    let _clients =
        [("node", NODE_REDIS), ("node", IOREDIS), ("ruby", REDIS_RB)].map(|(program, script)| {
            let mut client = Command::new(program);
            client.env("NODE_PATH", modules.join(":")).env("RUBYOPT", "-rredis -rjson");
            Killed(
                client
                    .env("SENTINELS", sentinels.to_string())
                    .args(["-e", script])
                    .spawn()
                    .unwrap(),
            )
        });
    let all_write_to = |cluster: &Cluster, node: &str| {
        for key in ["redis", "ioredis", "ruby"] {
            let count = || cluster.redis::<Option<u64>>(node, &["GET", key]).unwrap();
            let before = count();
            comes_true(&format!("{key} writes to {node}"), 40, || count() > before);
        }
    };
    all_write_to(&cluster, first.as_str());
    cluster.lab().freeze(first.as_str(), What::Host, true).unwrap();
    let after = cluster
        .until("a failover", 60, |view| view.primary.as_ref().is_some_and(|new| *new != first));
    all_write_to(&cluster, after.primary.unwrap().as_str());
}
