//! One plane with many clusters, a failover beside a flapping cluster, and a change of leader.
//! `cargo bench --bench fleet -- [scale|flapping|takeover]`. `CLUSTERS="200 1000"` sets the sizes of
//! `scale`, and `QUORATE` may name another build of the program.
//!
//! The planes are real processes. A simulated agent has its own TLS connection, and repeats a real
//! agent's report at a real agent's rate.

#![allow(clippy::unwrap_used, reason = "a benchmark that fails has no result")]

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate::config::{Identity, TlsFiles};
use quorate::engine::PersonOrder;
use quorate::lab::measure::{self, Event};
use quorate::lab::ports::Block;
use quorate::lab::{Lab, Options, What};
use quorate::model::ClusterId;
use quorate::model::observation::{NodeReport, ResourceState};
use quorate::model::view::{ClusterState, ClusterView};
use quorate::setup::authority::Usage;
use quorate::setup::{Authority, FileSet};
use quorate::wire::proto::attach_client::AttachClient;
use quorate::wire::{self, CallReply, CallRequest, Client, FromAgent, tls};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// The default lease, which sets the agents' rates.
const LEASE_MS: u64 = 5_000;
const HEARTBEAT: Duration = Duration::from_millis(500);
const PING_AFTER: Duration = Duration::from_millis(2_500);
/// A flapping standby changes its state this often.
const FLAP: Duration = Duration::from_millis(50);
const MEASURED: Duration = Duration::from_secs(30);
const RUNS: usize = 15;

fn program() -> PathBuf {
    std::env::var_os("QUORATE").map_or(env!("CARGO_BIN_EXE_quorate").into(), PathBuf::from)
}

struct Running(Lab, tempfile::TempDir);

impl Running {
    fn start(options: Options) -> Self {
        let directory = tempfile::Builder::new().prefix("qb-").tempdir_in("/tmp").unwrap();
        Self(
            Lab::create(&directory.path().join("lab"), options, &program(), |_| {}).unwrap(),
            directory,
        )
    }

    fn identity(&self, cluster: &str) -> Identity {
        Identity::read(&self.0.identity("operator")).unwrap().for_cluster(cluster.into())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        Lab::open(&self.1.path().join("lab")).unwrap().down(false).unwrap();
    }
}

struct Plane(Child);

impl Drop for Plane {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

async fn steady(client: &Client) -> ClusterView {
    measure::until(client, Duration::from_secs(90), "calm", measure::is_calm).await.unwrap()
}

fn tls_in(directory: PathBuf) -> TlsFiles {
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| directory.join(name));
    TlsFiles { ca, cert, key }
}

async fn agent(
    plane: String,
    (id, files): (ClusterId, TlsFiles),
    mut report: NodeReport,
    flaps: bool,
) {
    let credentials = tls::Credentials::read(&files).unwrap();
    let client = Client::with(&plane, "plane", &credentials, PING_AFTER).unwrap().about(Some(&id));
    let (usual, interval) = (report.resource.state.clone(), if flaps { FLAP } else { HEARTBEAT });
    loop {
        let (up, stream) = tokio::sync::mpsc::channel(16);
        let request = client.request(tokio_stream::wrappers::ReceiverStream::new(stream));
        if let Ok(mut down) = AttachClient::new(client.channel()).attach(request).await {
            // A cluster is not healthy until its settings have been compared.
            let _ = up.send(wire::seal("from-agent", &FromAgent::Settings(Box::default()))).await;
            let mut beat = tokio::time::interval(interval);
            loop {
                tokio::select! {
                    _ = beat.tick() => {}
                    message = down.get_mut().message() => if matches!(message, Ok(Some(_))) { continue } else { break },
                }
                (report.sequence, report.sent) = (report.sequence + 1, quorate::os::wall());
                let is_down = flaps && report.sequence.is_multiple_of(2);
                report.resource.state = if is_down { ResourceState::Hung } else { usual.clone() };
                let _ = up
                    .send(wire::seal("from-agent", &FromAgent::Report(Box::new(report.clone()))))
                    .await;
            }
        }
        tokio::time::sleep(quorate::agent::runtime::ATTACH_RETRY).await;
    }
}

/// Writes the files of a plane whose clusters are all like the lab's.
fn write_fleet(top: &Path, lab: &Path, ids: &[ClusterId], listen: &str) {
    let (authority, mut files) = (Authority::new("bench", None).unwrap(), FileSet::default());
    let read = |name: &str| std::fs::read_to_string(lab.join(name)).unwrap();
    for name in ["plane", "operator"] {
        files.add_certificate(
            Path::new(name),
            &authority,
            &authority.issue(name, Usage::Service, None).unwrap(),
        );
    }
    for id in ids {
        let cluster = read("cluster.yaml").replace("cluster_id: lab", &format!("cluster_id: {id}"));
        files.add(format!("clusters/{id}/cluster.yaml").into(), cluster);
        for node in ["node-1", "node-2", "node-3"] {
            let issued = authority.issue_in(Some(id.as_str()), node, Usage::Service, None).unwrap();
            files.add_certificate(Path::new(&format!("nodes/{id}/{node}")), &authority, &issued);
        }
    }
    ["policy.yaml", "allowlist.yaml"]
        .into_iter()
        .for_each(|name| files.add(name.into(), read(name)));
    let plane = format!(
        "clusters: clusters\npolicy: policy.yaml\nallowlist: allowlist.yaml\nstate_dir: state\n\
         listen: {listen}\ntls: {{ca: plane/ca.pem, cert: plane/cert.pem, key: plane/key.pem}}\n"
    );
    files.add("plane.yaml".into(), plane);
    files.write(top).unwrap();
}

/// A process's processor time in seconds, and its resident memory in MB.
fn usage(pid: u32) -> (f64, f64) {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap().split(' ').collect();
    let field = |at: usize| fields[at].parse::<f64>().unwrap();
    ((field(11) + field(12)) / 100.0, field(21) * 4_096.0 / 1e6)
}

async fn until_healthy(client: &Client, count: usize) {
    let began = Instant::now();
    loop {
        let listed = client.call(&CallRequest::Clusters).await;
        if let Ok(CallReply::Clusters(listed)) = &listed
            && listed.iter().filter(|cluster| cluster.state == ClusterState::Healthy).count()
                == count
        {
            return;
        }
        assert!(began.elapsed() < Duration::from_secs(120), "{listed:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn scale() {
    let (top, view) = (tempfile::tempdir().unwrap(), {
        let lab = Running::start(Options { lease_ms: LEASE_MS, ..Options::default() });
        let view = steady(&Client::of(&lab.identity("lab")).unwrap()).await;
        let read = |name| (name, std::fs::read(lab.0.dir().join(name)).unwrap());
        (view, ["cluster.yaml", "policy.yaml", "allowlist.yaml"].map(read))
    });
    let (view, files) = view;
    files.iter().for_each(|(name, text)| std::fs::write(top.path().join(name), text).unwrap());
    let mut ports = Block::reserve().unwrap();
    let counts = std::env::var("CLUSTERS").unwrap_or("200".into());
    for count in counts.split_whitespace().map(|count| count.parse::<usize>().unwrap()) {
        let (home, listen) =
            (top.path().join(count.to_string()), format!("127.0.0.1:{}", ports.take().unwrap()));
        let ids: Vec<_> = (0..count).map(|n| ClusterId::new(format!("c{n}"))).collect();
        write_fleet(&home, top.path(), &ids, &listen);
        let start = || {
            let mut command = Command::new(program());
            command
                .args(["plane", "--config", "plane.yaml"])
                .current_dir(&home)
                .stderr(Stdio::null());
            Plane(command.spawn().unwrap())
        };
        let (plane, mut agents) = (start(), JoinSet::new());
        for (id, node) in ids.iter().flat_map(|id| view.nodes.iter().map(move |node| (id, node))) {
            let files = tls_in(home.join(format!("nodes/{id}/{}", node.node)));
            agents.spawn(agent(
                listen.clone(),
                (id.clone(), files),
                node.report.clone().unwrap(),
                false,
            ));
            // Real agents do not report in step.
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
        let client = Client::new(&listen, "plane", &tls_in(home.join("operator"))).unwrap();
        until_healthy(&client, count).await;
        // Until the windows of samples have filled.
        tokio::time::sleep(2 * MEASURED).await;
        let (before, _) = usage(plane.0.id());
        tokio::time::sleep(MEASURED).await;
        let (after, memory) = usage(plane.0.id());
        drop(plane);
        let (killed, _plane) = (Instant::now(), start());
        until_healthy(&client, count).await;
        let cores = (after - before) / MEASURED.as_secs_f64();
        println!(
            "{count} clusters: {cores:.3} cores ({:.2} ms/s each), {memory:.0} MB ({:.2} each), all healthy {:.1?} after kill -9",
            1e3 * cores / count as f64,
            memory / count as f64,
            killed.elapsed()
        );
    }
}

fn median(what: &str, mut millis: Vec<f64>) -> f64 {
    millis.sort_by(f64::total_cmp);
    let (middle, most) = (millis[millis.len() / 2], millis[millis.len() - 1]);
    println!("{what}: median {middle:.0}, at most {most:.0} ms ({} runs)", millis.len());
    middle
}

async fn reset(client: &Client) -> bool {
    let order = PersonOrder::Acknowledge { reason: "benchmark".into() };
    matches!(client.call(&CallRequest::Order(order)).await, Ok(CallReply::Accepted { .. }))
}

async fn flapping() {
    let mut lab = Running::start(Options { clusters: 2, stabilise_s: 1, ..Options::default() });
    let (identity, other) = (lab.identity("lab"), lab.0.others().remove(0));
    let (client, of_other) =
        (Client::of(&identity).unwrap(), Client::of(&lab.identity("lab-2")).unwrap());
    let view = steady(&of_other).await;
    view.nodes.iter().for_each(|node| drop(other.kill(node.node.as_str(), What::Agent)));
    let (mut outages, began) = ([vec![], vec![]], Instant::now());
    for flaps in [false, true].repeat(RUNS) {
        let mut agents = JoinSet::new();
        for node in &view.nodes {
            let own = ("lab-2".into(), tls_in(other.dir().join(node.node.as_str()).join("tls")));
            let flaps = flaps && view.primary.as_ref() != Some(&node.node);
            agents.spawn(agent(identity.plane.clone(), own, node.report.clone().unwrap(), flaps));
        }
        steady(&client).await;
        reset(&client).await;
        let result = measure::once(&mut lab.0, &client, &identity, Event::Kill).await.unwrap();
        assert_eq!((result.lost, result.overlaps), (0, 0));
        outages[usize::from(flaps)].push(result.longest_outage_ms);
    }
    let records = measure::picture(&of_other).await.unwrap().record_count - view.record_count;
    let [quiet, busy] = outages;
    let ratio = median("outage beside a flapping cluster", busy) / median("outage", quiet);
    println!(
        "ratio {ratio:.2}; the other cluster wrote {records} audit records in {:.0?}",
        began.elapsed()
    );
}

async fn takeover() {
    let mut lab = Running::start(Options { planes: 2, ..Options::default() });
    let (client, mut times) = (Client::of(&lab.identity("lab")).unwrap(), [vec![], vec![]]);
    for _ in 0..RUNS {
        let is_ready = |view: &ClusterView| view.planes.iter().any(|plane| plane.can_take_over());
        measure::until(&client, Duration::from_secs(90), "a standby", is_ready).await.unwrap();
        lab.0.kill_plane().unwrap();
        let killed = Instant::now();
        while !reset(&client).await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        times[0].push(killed.elapsed().as_secs_f64() * 1e3);
        let has_agents = |view: &ClusterView| view.nodes.iter().all(|node| node.report.is_some());
        measure::until(&client, Duration::from_secs(90), "the agents", has_agents).await.unwrap();
        times[1].push(killed.elapsed().as_secs_f64() * 1e3);
        lab.0.start_plane().unwrap();
    }
    let [decided, attached] = times;
    median("from the leader's death to the next one's first decision, with a 5 s lease", decided);
    median("until all agents report to it", attached);
}

fn main() {
    let named: Vec<String> =
        std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let (wanted, runtime) =
        (|name: &str| named.is_empty() || named.iter().any(|n| n == name), Runtime::new().unwrap());
    quorate::os::raise_file_limit();
    if wanted("scale") {
        runtime.block_on(scale());
    }
    if wanted("flapping") {
        runtime.block_on(flapping());
    }
    if wanted("takeover") {
        runtime.block_on(takeover());
    }
}
