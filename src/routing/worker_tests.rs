//! The worker of a pooler's route follows, pauses and resumes a fake PgBouncer, also with each step failing.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_model::message::Message;
use quorate_model::route::{Method, Pause, Pooler, RouteReport, Written};
use quorate_model::topology::Node;
use quorate_model::{Epoch, Span};
use quorate_os as os;
use tokio::sync::{mpsc, watch};

use crate::facts::RouterFacts;
use crate::pgbouncer::Inspection;
use crate::router::Router;
use crate::target::Target;
use crate::worker::Worker;
use crate::{Awaited, PauseRequest, Reports};

const CLUSTER: &str = "
cluster_id: c
name: C
regions: [r]
nodes:
  - {node_id: n1, hostname: h1, role: primary, region: r}
  - {node_id: n2, hostname: h2, role: secondary, region: r}
  - {node_id: n3, hostname: h3, role: secondary, region: r}
routes: [{name: pool, nodes: [n3], client: {address: 'h:1'}, pgbouncer: {file: f, databases: {a: ''}}}]
";
const LONG: Span = Span::secs(3_600);

struct Fake {
    steps: mpsc::UnboundedSender<String>,
    /// The step that fails, by its first word.
    fails: Rc<Cell<&'static str>>,
}

impl Fake {
    fn step(&self, name: &str, target: Option<&Target>) -> Result<(), String> {
        let step = target.map_or(name.to_owned(), |target| format!("{name} {}", target.node));
        self.steps.send(step).unwrap();
        if self.fails.get() == name { Err(format!("{name} has failed")) } else { Ok(()) }
    }
}

impl Router for Fake {
    type Console = ();
    type Paused = ();

    async fn update(&mut self, target: &Target, is_known: bool) -> Result<bool, Message> {
        self.step("update", Some(target))?;
        Ok(!is_known)
    }
    async fn test_write(&mut self) -> Result<Result<Written, String>, Message> {
        Ok(self.step("write", None).map(|()| Written { system: None, timeline: None }))
    }
    fn note_tested(&mut self) {}
    async fn withdraw(&mut self) -> Result<(), String> {
        Ok(())
    }
    async fn check_takeover(&mut self, _: &str) -> Result<(), String> {
        Ok(())
    }
    async fn inspect(
        &mut self,
        _: &Pooler,
        _: &[&Node],
        _: bool,
    ) -> Result<((), Inspection), Message> {
        match self.fails.get() {
            "inspect" => Ok(((), Inspection::Paused(None))),
            _ => Ok(((), Inspection::Running { warning: None })),
        }
    }
    async fn follow_files(&mut self, _: &Pooler, (): &(), _: &mut RouteReport) {}
    async fn resume_abandoned(&mut self, _: &Pooler) {}
    async fn pause(&mut self, _: &Pooler) -> Result<(), String> {
        self.step("pause", None)
    }
    async fn retarget(&mut self, _: &Pooler, target: &Target) -> Result<(), Message> {
        Ok(self.step("retarget", Some(target))?)
    }
    async fn resume(&mut self, (): ()) {
        let _ = self.step("resume", None);
    }
    async fn hold(&mut self, _: &Pooler, former: &Target, _: Option<()>) -> Result<(), String> {
        self.step("hold", Some(former))
    }
    async fn end_hold(
        &mut self,
        _: &Pooler,
        (): (),
        target: Option<&Target>,
    ) -> Result<(), Message> {
        Ok(self.step("end_hold", target)?)
    }
}

/// The agent's side of a worker.
struct Agent {
    facts: watch::Sender<RouterFacts>,
    pause: watch::Sender<PauseRequest>,
    reports: watch::Receiver<Reports>,
    steps: mpsc::UnboundedReceiver<String>,
    fails: Rc<Cell<&'static str>>,
}

impl Agent {
    fn elect(&self, node: &str, epoch: u64) {
        self.facts.send_modify(|facts| {
            facts.epoch = Epoch(epoch);
            facts.primary = Some((node.into(), os::now() + LONG));
            facts.ended = None;
        });
    }

    fn lose_primary(&self) {
        self.facts.send_modify(|facts| {
            facts.primary = None;
            facts.ended = Some(facts.epoch);
        });
    }

    fn request_pause(&self) {
        self.pause.send_replace(Some(("plan".into(), Awaited::Target(Epoch(2), None))));
    }

    async fn expect(&mut self, steps: &[&str]) {
        for step in steps {
            assert_eq!(self.steps.recv().await.unwrap(), *step);
        }
    }

    async fn report_with(&mut self, holds: impl Fn(&RouteReport) -> bool) -> RouteReport {
        self.reports.wait_for(|all| all.get("pool").is_some_and(&holds)).await.unwrap()["pool"]
            .clone()
    }

    async fn leads_to(&mut self, node: &str) {
        self.report_with(|own| own.to == Some(node.into()) && matches!(own.result, Some(Ok(_))))
            .await;
    }

    async fn end_of_pause(&mut self) -> String {
        let report = self.report_with(|own| matches!(own.pause, Some((_, Pause::Ended(_))))).await;
        let Some((_, Pause::Ended(why))) = report.pause else { unreachable!() };
        why
    }
}

/// Runs `script` beside a worker whose route leads to n1 in epoch 2.
async fn with_worker(pause_limit: Span, script: impl AsyncFnOnce(&mut Agent)) {
    let cluster = quorate_config::cluster::parse("c".as_ref(), CLUSTER).unwrap();
    let mut route = cluster.routes[0].clone();
    let Method::Pgbouncer(pooler) = &mut route.method else { unreachable!() };
    pooler.pause_limit = pause_limit;
    let (sent, steps) = mpsc::unbounded_channel();
    let (published, reports) = watch::channel(Reports::new());
    let facts = watch::Sender::new(RouterFacts { sees_majority: true, ..RouterFacts::default() });
    let mut agent =
        Agent { facts, pause: watch::Sender::new(None), reports, steps, fails: Rc::default() };
    agent.elect("n1", 2);
    let fake = Fake { steps: sent, fails: agent.fails.clone() };
    let inputs = (agent.facts.subscribe(), agent.pause.subscribe());
    let worker = Worker::new(fake, cluster, "n3".into(), route, inputs, published);
    let script = async {
        agent.expect(&["update n1", "write"]).await;
        agent.leads_to("n1").await;
        script(&mut agent).await;
    };
    tokio::select! {
        () = Box::pin(worker.run()) => panic!("the worker has ended"),
        done = tokio::time::timeout(Duration::from_secs(60), script) => done.unwrap(),
    }
}

#[tokio::test]
async fn a_pause_ends_after_the_pooler_has_the_new_primary() {
    for fails in ["", "retarget"] {
        with_worker(LONG, async |agent| {
            agent.fails.set(fails);
            agent.request_pause();
            agent.report_with(|own| matches!(own.pause, Some((_, Pause::Paused)))).await;
            agent.elect("n2", 3);
            agent.expect(&["pause", "retarget n2", "resume", "update n2", "write"]).await;
            assert_eq!(agent.end_of_pause().await, "the route has a new target");
        })
        .await;
    }
}

#[tokio::test]
async fn a_pause_ends_with_its_plan_or_at_its_limit_and_is_not_repeated() {
    with_worker(LONG, async |agent| {
        agent.request_pause();
        agent.expect(&["pause"]).await;
        agent.pause.send_replace(None);
        agent.expect(&["resume", "update n1"]).await;
        assert_eq!(agent.end_of_pause().await, "the plan has ended");
    })
    .await;
    with_worker(Span::millis(1), async |agent| {
        agent.request_pause();
        agent.expect(&["pause", "resume", "update n1"]).await;
        assert!(agent.end_of_pause().await.contains("pause_limit_s"));
    })
    .await;
}

#[tokio::test]
async fn a_pause_that_fails_is_reported_and_the_route_goes_on() {
    with_worker(LONG, async |agent| {
        agent.fails.set("pause");
        agent.request_pause();
        agent.expect(&["pause", "update n1"]).await;
        assert_eq!(agent.end_of_pause().await, "pause has failed");
    })
    .await;
}

#[tokio::test]
async fn clients_wait_through_an_outage_and_reach_the_successor_whichever_step_fails() {
    for (fails, steps) in [
        ("", &["end_hold n2", "update n2"][..]),
        ("end_hold", &["end_hold n2", "update n2"]),
        ("hold", &["update n2"]),
    ] {
        with_worker(LONG, async |agent| {
            agent.fails.set(fails);
            agent.lose_primary();
            agent.expect(&["hold n1"]).await;
            agent.elect("n2", 3);
            agent.expect(steps).await;
            agent.leads_to("n2").await;
        })
        .await;
    }
}

#[tokio::test]
async fn clients_wait_only_until_the_limit_and_never_go_back_to_a_lost_primary() {
    with_worker(Span::millis(1), async |agent| {
        // Only the next poll watches the primary that the route has just been given.
        agent.pause.send_replace(None);
        agent.expect(&["update n1"]).await;
        // Its lease has not been released yet.
        agent.facts.send_modify(|facts| facts.ended = Some(Epoch(2)));
        agent.expect(&["hold n1", "end_hold"]).await;
    })
    .await;
}

#[tokio::test]
async fn a_route_is_failed_until_a_write_has_gone_through_it() {
    for (fails, expected) in [
        ("update", "update has failed"),
        ("write", "write has failed"),
        ("inspect", "PgBouncer is paused"),
    ] {
        with_worker(LONG, async |agent| {
            agent.fails.set(fails);
            agent.elect("n2", 3);
            let report =
                agent.report_with(|own| own.epoch == Epoch(3) && own.result.is_some()).await;
            assert!(report.result.unwrap().unwrap_err().contains(expected), "{fails}");
            agent.fails.set("");
            agent.leads_to("n2").await;
        })
        .await;
    }
}
