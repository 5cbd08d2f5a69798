//! One plane with many clusters, a failover beside a flapping cluster, and a change of leader.
//! `cargo bench --bench fleet -- [scale|flapping|takeover]`. `CLUSTERS="1 200 1000"` sets the sizes of
//! `scale`, and `QUORATE` may name another build of the program.
//!
//! The planes are real processes. A simulated agent has its own TLS connection, and repeats a real
//! agent's reports and vitals at a real agent's rate.

#![allow(clippy::unwrap_used, reason = "a benchmark that fails has no result")]

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_config::{Identity, TlsFiles};
use quorate_engine::Input;
use quorate_engine::journal::{self, Entry};
use quorate_lab::measure::{self, Event};
use quorate_lab::ports::Block;
use quorate_lab::{Lab, Options, What};
use quorate_messages::{CallReply, CallRequest, FromAgent, ToAgent};
use quorate_model::ClusterId;
use quorate_model::command::Instruction;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::request::OperatorRequest;
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, NodeView};
use quorate_setup::authority::Usage;
use quorate_setup::{Authority, FileSet};
use quorate_store::{Sqlite, Store as _};
use quorate_wire as wire;
use quorate_wire::proto::attach_client::AttachClient;
use quorate_wire::{Client, Document as _, ReportEncoder, tls};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The default lease, which sets the agents' rates.
const LEASE_MS: u64 = 5_000;
const HEARTBEAT: Duration = Duration::from_millis(500);
const PING_AFTER: Duration = Duration::from_millis(2_500);
/// A flapping standby changes its state this often.
const FLAP: Duration = Duration::from_millis(50);
/// An idle cluster's journal has one checkpoint in this time.
const MEASURED: Duration = Duration::from_secs(60);
/// Vitals accompany one in this many reports.
const VITALS_EVERY: usize = 10;
/// The heartbeats of a real agent that are repeated.
const RECORDED: u32 = 40;
/// The clusters that lose their primaries at once.
const FAILING: usize = 100;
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
    measure::until(client, Duration::from_secs(90), "calm", measure::is_steady).await.unwrap()
}

fn tls_in(directory: PathBuf) -> TlsFiles {
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| directory.join(name));
    TlsFiles { ca, cert, key }
}

/// What a simulated agent sends.
struct Script {
    interval: Duration,
    reports: Vec<NodeReport>,
    /// The reports after the primary's host has gone silent, each with the time since then. The primary has none.
    after_failure: Vec<(Duration, NodeReport)>,
    vitals: serde_json::Value,
}

impl Script {
    fn of(view: &ClusterView, node: &NodeView) -> Self {
        let vitals = serde_json::json!(view.assessment)["vitals"][node.node.as_str()].take();
        let reports = vec![node.report.clone().unwrap()];
        Self { interval: HEARTBEAT, reports, after_failure: vec![], vitals }
    }

    /// Waits until the next of the reports after the failure is due.
    async fn next_after(&self, failure: &Failure) {
        let at = failure.happened.subscribe().wait_for(Option::is_some).await.unwrap().unwrap();
        match self.after_failure.iter().find(|(offset, _)| *offset > at.elapsed()) {
            Some((offset, _)) => tokio::time::sleep_until((at + *offset).into()).await,
            None => std::future::pending().await,
        }
    }
}

/// The failure of one cluster's primary.
#[derive(Clone, Default)]
struct Failure {
    happened: watch::Sender<Option<Instant>>,
    /// When an agent was first told to take over.
    decided: watch::Sender<Option<Instant>>,
}

async fn agent(
    plane: String,
    (id, files): (ClusterId, TlsFiles),
    script: Arc<Script>,
    failure: Failure,
) {
    let credentials = tls::Credentials::read(&files).unwrap();
    let client = Client::with(&plane, "plane", &credentials, PING_AFTER).unwrap().about(Some(&id));

    let mut beat = tokio::time::interval(script.interval);
    beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut sequence = quorate_os::wall().0.unsigned_abs();
    loop {
        let (up, stream) = tokio::sync::mpsc::channel(16);
        let request = client.request(tokio_stream::wrappers::ReceiverStream::new(stream));
        if let Ok(mut down) = AttachClient::new(client.channel()).attach(request).await {
            // A cluster is not healthy until its settings have been compared.
            let _ = up.send(FromAgent::Settings(Box::default()).seal()).await;
            let mut encoder = ReportEncoder::default();
            for (count, usual) in script.reports.iter().cycle().enumerate() {
                tokio::select! {
                    _ = beat.tick() => {}
                    () = script.next_after(&failure) => {}
                    message = down.get_mut().message() => {
                        let Ok(Some(message)) = message else { break };
                        if let Ok(ToAgent::Command(command)) = ToAgent::open(&message)
                            && matches!(command.instruction, Instruction::Arm { .. })
                        {
                            failure.decided.send_modify(|at| _ = at.get_or_insert(Instant::now()));
                        }
                        continue;
                    }
                }
                sequence += 1;
                let happened = *failure.happened.borrow();
                let report = match happened {
                    None => usual,
                    Some(_) if script.after_failure.is_empty() => continue,
                    Some(at) => {
                        let due = script.after_failure.iter().rfind(|it| it.0 <= at.elapsed());
                        // The recorded reports set the pace while they last.
                        beat.reset_after(script.interval * 2);
                        due.map_or(usual, |(_, report)| report)
                    }
                };
                let report = NodeReport { sequence, sent: quorate_os::wall(), ..report.clone() };
                let _ = up.send(encoder.seal(report)).await;
                if count % VITALS_EVERY == 0 {
                    let _ = up.send(wire::seal("vitals", &script.vitals)).await;
                }
            }
        }
        tokio::time::sleep(quorate_agent::runtime::ATTACH_RETRY).await;
    }
}

/// Records a lab's agents while they are idle, and after the loss of the primary's host. Copies its files to `top`.
async fn record(top: &Path) -> Vec<Arc<Script>> {
    let lab = Running::start(Options { lease_ms: LEASE_MS, ..Options::default() });
    for name in ["cluster.yaml", "policy.yaml", "allowlist.yaml"] {
        std::fs::copy(lab.0.dir().join(name), top.join(name)).unwrap();
    }
    let client = Client::of(&lab.identity("lab")).unwrap();
    steady(&client).await;
    tokio::time::sleep(HEARTBEAT * (RECORDED + 4)).await;
    let view = steady(&client).await;
    let primary = view.primary.clone().unwrap();
    let lost = quorate_os::wall();
    // A frozen agent closes no connection.
    lab.0.freeze(primary.as_str(), What::Host, true).unwrap();
    measure::until(&client, MEASURED, "a failover", |now| now.epoch > view.epoch).await.unwrap();
    lab.0.kill(primary.as_str(), What::Host).unwrap();
    let store = lab.0.dir().join("plane/state/plane.sqlite");
    let text = Sqlite::open_read_only(&store).unwrap().journal().unwrap().join("\n");
    let report = |entry| match &entry {
        Entry::Input { input, .. } if let Input::Report(report) = &**input => {
            Some((**report).clone())
        }
        _ => None,
    };
    let reports = journal::parse(&store, &text).unwrap().into_iter().filter_map(report);
    let is_before_plan = |report: &NodeReport| {
        report.sent < view.made || report.armed.is_none() && report.vote.epoch == view.epoch
    };
    let reports: Vec<_> = reports.take_while(is_before_plan).collect();
    let script = |node: &NodeView| {
        let mut own: Vec<_> =
            reports.iter().filter(|r| r.member.node == node.node).cloned().collect();
        let since_loss = |report: &NodeReport| {
            let offset = u64::try_from(report.sent.0 - lost.0).ok()?;
            (node.node != primary).then(|| (Duration::from_millis(offset), report.clone()))
        };
        let after_failure = own.iter().filter_map(since_loss).collect();
        own.retain(|report| report.sent < view.made);
        let reports = own.split_off(own.len() - RECORDED as usize);
        Arc::new(Script { reports, after_failure, ..Script::of(&view, node) })
    };
    view.nodes.iter().map(script).collect()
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
         max_concurrent_failovers: {FAILING}\n\
         listen: {listen}\ntls: {{ca: plane/ca.pem, cert: plane/cert.pem, key: plane/key.pem}}\n"
    );
    files.add("plane.yaml".into(), plane);
    files.write(top).unwrap();
}

/// What a plane has used so far. Sizes are in MB.
struct Cost {
    processor_s: f64,
    memory: f64,
    written: f64,
    stored: f64,
    records: f64,
}

impl Cost {
    fn of(plane: &Plane, stores: &[PathBuf]) -> Self {
        let read =
            |name| std::fs::read_to_string(format!("/proc/{}/{name}", plane.0.id())).unwrap();
        let [stat, io] = ["stat", "io"].map(read);
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap().split(' ').collect();
        let field = |at: usize| fields[at].parse::<f64>().unwrap();
        let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap();
        let sum = |query| {
            let open = |path| rusqlite::Connection::open(path).unwrap();
            let ask = |path| open(path).query_row(query, [], |row| row.get::<_, f64>(0)).unwrap();
            stores.iter().map(ask).sum::<f64>()
        };
        Self {
            processor_s: (field(11) + field(12)) / 100.0,
            memory: field(21) * 4_096.0 / 1e6,
            written: written.parse::<f64>().unwrap() / 1e6,
            stored: sum(
                "SELECT page_count * page_size / 1e6 FROM pragma_page_count, pragma_page_size",
            ),
            records: sum("SELECT count(*) FROM record"),
        }
    }
}

async fn until_healthy(client: &Client, count: usize) {
    let began = Instant::now();
    loop {
        let problem = match client.call(&CallRequest::Clusters).await {
            Ok(CallReply::Clusters(mut listed)) if listed.len() == count => {
                listed.retain(|cluster| cluster.state != ClusterState::Healthy);
                let Some(first) = listed.first() else { return };
                format!("{} clusters are not healthy: {first:?}", listed.len())
            }
            other => format!("{other:?}"),
        };
        assert!(began.elapsed() < Duration::from_secs(120), "{problem}");
        tokio::time::sleep(HEARTBEAT).await;
    }
}

/// The time until the last of these clusters has told a standby to take over.
async fn fail_together(failures: &[Failure]) -> Duration {
    let failed = Instant::now();
    for failure in failures {
        assert!(failure.decided.borrow().is_none(), "a healthy cluster failed over");
        failure.happened.send_replace(Some(failed));
    }
    let mut last = failed;
    for failure in failures {
        let mut decided = failure.decided.subscribe();
        let at = tokio::time::timeout(MEASURED, decided.wait_for(Option::is_some)).await;
        last = last.max(at.unwrap().unwrap().unwrap());
    }
    last - failed
}

/// The plane has the first core, and the agents the second.
async fn scale() {
    let top = tempfile::tempdir().unwrap();
    let scripts = record(top.path()).await;
    let pin = ["--all-tasks", "--cpu-list", "--pid", "1", &std::process::id().to_string()];
    assert!(Command::new("taskset").args(pin).output().unwrap().status.success());
    let mut ports = Block::reserve().unwrap();
    let counts = std::env::var("CLUSTERS").unwrap_or("500".into());
    for count in counts.split_whitespace().map(|count| count.parse::<usize>().unwrap()) {
        let home = top.path().join(count.to_string());
        let listen = format!("127.0.0.1:{}", ports.take().unwrap());
        let ids: Vec<_> = (0..count).map(|n| ClusterId::new(format!("c{n}"))).collect();
        write_fleet(&home, top.path(), &ids, &listen);
        let start = || {
            let mut command = Command::new("taskset");
            command.args(["--cpu-list", "0"]).arg(program()).args([
                "plane",
                "--config",
                "plane.yaml",
            ]);
            let log = std::fs::File::create(home.join("plane.log")).unwrap();
            Plane(command.current_dir(&home).stderr(log).spawn().unwrap())
        };
        let plane = start();
        let mut agents = JoinSet::new();
        let failures: Vec<_> = ids.iter().map(|_| Failure::default()).collect();
        for (id, failure) in ids.iter().zip(&failures) {
            for script in &scripts {
                let files =
                    tls_in(home.join(format!("nodes/{id}/{}", script.reports[0].member.node)));
                agents.spawn(agent(
                    listen.clone(),
                    (id.clone(), files),
                    Arc::clone(script),
                    failure.clone(),
                ));
                // Real agents do not report in step.
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
        }
        let client = Client::new(&listen, "plane", &tls_in(home.join("operator"))).unwrap();
        until_healthy(&client, count).await;
        // Until the windows of samples have filled.
        tokio::time::sleep(MEASURED).await;
        let stores: Vec<_> =
            ids.iter().map(|id| home.join(format!("state/clusters/{id}/plane.sqlite"))).collect();
        let end = tokio::time::sleep(MEASURED);
        let before = Cost::of(&plane, &stores);
        end.await;
        let after = Cost::of(&plane, &stores);
        let daily = 86_400.0 / MEASURED.as_secs_f64() / count as f64;
        println!(
            "{count} clusters: {:.3} cores, {:.0} MB, {} audit records; each stores {:.0} MB and writes {:.0} MB a day",
            (after.processor_s - before.processor_s) / MEASURED.as_secs_f64(),
            after.memory,
            after.records - before.records,
            (after.stored - before.stored) * daily,
            (after.written - before.written) * daily,
        );
        drop(plane);
        let killed = Instant::now();
        let _plane = start();
        until_healthy(&client, count).await;
        println!("all healthy {:.1} s after kill -9", killed.elapsed().as_secs_f64());
        tokio::time::sleep(MEASURED / 3).await;
        let failing = &failures[..count.min(FAILING)];
        let took = fail_together(failing).await;
        println!(
            "{} silent primaries decided within {} ms, with a lease of {LEASE_MS} ms",
            failing.len(),
            took.as_millis()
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
    let request = OperatorRequest::Acknowledge { reason: "benchmark".into() };
    matches!(client.call(&CallRequest::Operate(request)).await, Ok(CallReply::Accepted { .. }))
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
            let mut script = Script::of(&view, node);
            if flaps && view.primary.as_ref() != Some(&node.node) {
                script.interval = FLAP;
                script.reports.extend_from_within(..);
                script.reports[1].resource.state = ResourceState::Hung;
            }
            agents.spawn(agent(identity.plane.clone(), own, script.into(), Failure::default()));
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
    quorate_os::raise_file_limit();
    if wanted("flapping") {
        runtime.block_on(flapping());
    }
    if wanted("takeover") {
        runtime.block_on(takeover());
    }
    // Last, because it confines this process to one core.
    if wanted("scale") {
        runtime.block_on(scale());
    }
}
