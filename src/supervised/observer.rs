//! Follows a supervised cluster without a control plane, for `quorate attach`. It runs the plane's
//! engine in memory, so its views are the same. Nothing is stored.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_engine::{Engine, Input};
use quorate_health as health;
use quorate_health::{History, Sources, Trends};
use quorate_model::plan::{Plan, Proposal};
use quorate_model::record::{ChainedRecord, Record};
use quorate_model::request::OperatorRequest;
use quorate_model::state::Maker;
use quorate_model::supervised::{Attempt, Event, Observation, Supervisor, Tool};
use quorate_model::topology::{Cluster, Node};
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, DatabaseKind, Span, Timestamp, WallTime, rules};
use quorate_os as os;

use crate::{Client, Logins, Servers};

/// How many events are shown.
const RECORDS_MAX: usize = 200;
/// A little longer than a commit or replay may wait without a finding.
const WAITS_TIMED_FOR: Span = Span::millis(2_500);

/// One cluster's client and engine.
pub struct Observer {
    client: Client,
    engine: Engine,
    history: History,
    trends: Trends,
    records: VecDeque<ChainedRecord>,
    /// When the newest recorded change of objects was noticed.
    last_event: WallTime,
    /// The codes of the findings that only show.
    pub ignored: Vec<String>,
}

fn cluster(supervisor: Supervisor, first: &Observation) -> Cluster {
    let name = if first.name.is_empty() { supervisor.tool.name() } else { &first.name };
    let mut nodes: Vec<Node> =
        first.servers.iter().map(|s| Node::undeclared(s.node.clone(), &s.address)).collect();
    nodes.sort_by(|a, b| a.node_id.cmp(&b.node_id));
    Cluster {
        routes: vec![],
        service: None,
        backup: None,
        cluster_id: ClusterId::new(name),
        name: name.to_owned(),
        environment: "ATTACHED".into(),
        engine: if matches!(supervisor.tool, Tool::Sentinel | Tool::RedisCluster) {
            DatabaseKind::Redis
        } else {
            DatabaseKind::Postgres
        },
        quorum_size: 1,
        regions: nodes.iter().take(1).map(|node| node.region.clone()).collect(),
        nodes,
        synchronous_standbys: 0,
        protection: Default::default(),
        lease: Span::secs(5),
        shortens_lease: false,
        data_classes: vec![],
        pattern: Default::default(),
        conflicts: Default::default(),
        supervisor: Some(supervisor),
        logical_slots: None,
        links: vec![],
        encryption_key_region: None,
        pg_hba: vec![],
        replication_tls: None,
        receivers: Default::default(),
        accept_estimated_loss: None,
    }
}

impl Observer {
    /// Polls the cluster for the first time. It succeeds even if all logins to PostgreSQL fail.
    pub async fn log_in(supervisor: Supervisor, logins: Option<Logins>) -> Result<Self, String> {
        let client = Client::with_logins(&supervisor, None, logins)?;
        // It takes two polls to find the other Sentinels, or to be sure of two primaries.
        client.observe().await?;
        let first = client.observe().await?;
        let cluster = cluster(supervisor, &first);
        let policy = quorate_config::policy::of_observer(&cluster).map_err(|e| e.to_string())?;
        let engine = Engine::new(cluster, policy, os::now(), os::wall());
        let mut observer = Self {
            client,
            engine,
            history: History::default(),
            trends: Trends::default(),
            records: VecDeque::new(),
            last_event: WallTime(0),
            ignored: vec![],
        };
        observer.feed(Input::Supervisor(Event::Observed(Ok(first.into()))));
        Ok(observer)
    }

    pub fn servers(&self) -> Option<Arc<Servers>> {
        self.client.servers().cloned()
    }

    fn feed(&mut self, input: Input) {
        self.trends.note_queried(&self.client.queried());
        let now = os::now().max(self.engine.snapshot().at + Span(1));
        let mut records = self.engine.handle(now, os::wall(), input).records().to_vec();
        records.extend(self.changed_objects(now));
        for record in records {
            let last = self.records.back().map(|last| (last.number, last.hash.clone()));
            let (number, previous) = last.unwrap_or_else(|| (0, quorate_audit::GENESIS.to_owned()));
            self.records.push_back(quorate_audit::seal(number + 1, &previous, record));
        }
        self.records.drain(..self.records.len().saturating_sub(RECORDS_MAX));
        self.history.remember(&self.view());
    }

    /// The engine records the events of agents' reports only.
    fn changed_objects(&mut self, now: Timestamp) -> Vec<Record> {
        let mut records = vec![];
        let known = self.last_event;
        for (node, server) in self.client.queried() {
            for event in server.facts.events.iter().filter(|event| event.noticed > known) {
                self.last_event = self.last_event.max(event.noticed);
                let facts = event.facts(node.clone(), false);
                records.extend(event.found().map(|found| Record {
                    cluster: self.engine.view().cluster.clone(),
                    at: now,
                    wall: event.noticed,
                    epoch: self.engine.view().epoch,
                    rule: rules::FOUND,
                    actor: "plane".into(),
                    kind: "found".into(),
                    text: format!("{node}: {}: {}", found.what, found.done),
                    data: facts.added_to(serde_json::json!({ "found": found })),
                }));
            }
        }
        records
    }

    /// Polls the cluster again.
    pub async fn poll(&mut self) {
        let observed = self.client.observe().await.map(Box::new);
        self.feed(Input::Supervisor(Event::Observed(observed)));
    }

    /// Polls for as long as it takes to tell a wait that passes from one that lasts.
    pub async fn time_waits(&mut self) {
        let end = os::now() + WAITS_TIMED_FOR;
        while os::now() < end && self.client.queried().values().any(|own| own.has_waits) {
            tokio::time::sleep(crate::POLL_INTERVAL / 4).await;
            self.poll().await;
        }
    }

    /// The cluster as of the last poll.
    pub fn view(&self) -> ClusterView {
        self.assessed(Some(&self.history))
    }

    /// The same for a single look, which cannot wait to see whether a problem lasts.
    pub fn view_without_grace(&self) -> ClusterView {
        self.assessed(None)
    }

    fn assessed(&self, history: Option<&History>) -> ClusterView {
        let mut view = self.engine.view().clone();
        view.source = Maker::Text(self.engine.supervisor().map_or("", Tool::name).into());
        view.records = self.records.iter().cloned().collect();
        view.record_count = view.records.last().map_or(0, |last| last.number);
        let sources = Sources {
            engine: Some(&self.engine),
            history,
            trends: Some(&self.trends),
            queried: Some(&self.client.queried()),
            ignored: &self.ignored,
            ..Sources::default()
        };
        health::assess(&mut view, sources);
        view
    }

    /// Plans a switchover.
    ///
    /// # Errors
    /// Why there can be none.
    pub fn plan(&mut self, proposal: Proposal) -> Result<Plan, quorate_model::NotDone> {
        self.engine.would_propose("operator", &proposal)?;
        self.feed(Input::Operator {
            who: "operator".into(),
            instruction: OperatorRequest::Propose(proposal),
        });
        self.engine
            .view()
            .plan
            .clone()
            .ok_or_else(|| quorate_model::NotDone::new("plan", self.engine.refusal()))
    }

    /// Asks the tool to carry out the plan, and polls again.
    pub async fn switch_over(&mut self, plan: &Plan) -> Attempt {
        let attempt = self.client.switch_over(plan).await;
        self.poll().await;
        attempt
    }
}
