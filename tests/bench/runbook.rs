//! How soon a runbook step follows its condition, and how soon a run is usable after the control
//! plane is killed. Real processes, with simulated databases.

#![allow(clippy::unwrap_used, reason = "a benchmark that fails has no result")]

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_config::Identity;
use quorate_lab::{Lab, Options, What, measure};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::rules;
use quorate_model::runbook::{RunbookRequest, RunbookRun, StepInput};
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_os as os;
use quorate_wire::Client;

const ROUNDS: usize = 20;
const PATIENCE: Duration = Duration::from_secs(60);

const RUNBOOK: &str = "id: bench
title: Bench
steps:
  - {id: unhealthy, check: {that: \"cluster.state != 'healthy'\", timeout: 1h}}
  - {id: again, ask: {question: Again?, options: [{label: Again, goto: unhealthy}]}}
";

async fn send(client: &Client, request: RunbookRequest) -> Option<RunbookRun> {
    match client.call(&CallRequest::Runbook(request)).await {
        Ok(CallReply::Runbook(run)) => Some(*run),
        _ => None,
    }
}

/// Polls every 2 ms with a new connection each time, as a command would.
async fn first_view(identity: &Identity, holds: impl Fn(&ClusterView) -> bool) -> ClusterView {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let client = Client::new(&identity.plane, "plane", &identity.tls).unwrap();
        if let Some(view) = measure::picture(&client).await.ok().filter(&holds) {
            return view;
        }
        assert!(Instant::now() < deadline, "the condition did not come true");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

fn report(what: &str, mut millis: Vec<i64>) -> i64 {
    millis.sort_unstable();
    let (median, most) = (millis[millis.len() / 2], millis[millis.len() - 1]);
    println!("{what}: median {median} ms, at most {most} ms ({} rounds)", millis.len());
    median
}

async fn rounds(lab: &mut Lab) {
    let identity = Identity::read(&lab.identity("operator")).unwrap();
    let connect = || Client::new(&identity.plane, "plane", &identity.tls).unwrap();
    let (mut advanced, mut answers, mut usable) = (vec![], vec![], vec![]);
    first_view(&identity, measure::is_steady).await;
    let start = RunbookRequest::Start { runbook: "bench".into(), params: Default::default() };
    send(&connect(), start).await.unwrap();
    for _ in 0..ROUNDS {
        lab.kill("node-3", What::Postgres).unwrap();
        let asks = |view: &ClusterView| view.runbooks.runs[0].step_ref().unwrap().step == "again";
        let view = first_view(&identity, asks).await;
        // Both times are the plane's own: the change of state, and the step that followed it.
        let mut records = view.records.iter().rev().map(|entry| &entry.record);
        let done = records.find(|r| r.rule == rules::RUNBOOK_STEP_DONE).unwrap();
        let cause = records.find(|r| r.text.starts_with("cluster: HEALTHY →")).unwrap();
        advanced.push(done.wall.0 - cause.wall.0);
        first_view(&identity, measure::is_steady).await;

        lab.kill_plane().unwrap();
        let restarted = os::wall();
        lab.start_plane().unwrap();
        first_view(&identity, |_| true).await;
        answers.push(os::wall().0 - restarted.0);
        let view = first_view(&identity, |view| view.state != ClusterState::Unknown).await;
        let note = RunbookRequest::Note { run: 1, text: "back".into() };
        send(&connect(), note).await.unwrap();
        usable.push(os::wall().0 - restarted.0);
        first_view(&identity, measure::is_steady).await;
        let at = view.runbooks.runs[0].step_ref().unwrap();
        let input = StepInput::Answer { option: 1, note: String::new() };
        send(&connect(), RunbookRequest::Step { at, input }).await.unwrap();
    }
    report("condition true to step done", advanced);
    let answers = report("plane started to first answer", answers);
    let usable = report("plane started to run usable, with fresh data", usable);
    println!("usable after {:.1} times the plane's own start", usable as f64 / answers as f64);
}

fn main() {
    let directory = tempfile::Builder::new().prefix("qb-").tempdir_in("/tmp").unwrap();
    let options = Options { simulated: true, plane: false, stabilise_s: 1, ..Options::default() };
    let program = Path::new(env!("CARGO_BIN_EXE_quorate"));
    let mut lab = Lab::create(&directory.path().join("lab"), options, program, |_| {}).unwrap();
    let runbooks = lab.dir().join("plane/runbooks");
    std::fs::create_dir(&runbooks).unwrap();
    std::fs::write(runbooks.join("bench.yaml"), RUNBOOK).unwrap();
    lab.start_plane().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let measured = std::panic::AssertUnwindSafe(|| runtime.block_on(rounds(&mut lab)));
    let measured = std::panic::catch_unwind(measured);
    lab.down(false).unwrap();
    measured.unwrap();
}
