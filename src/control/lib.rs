//! The pure core of the control plane for one cluster: the engine, with approvals, runbook runs,
//! incidents and drills beside it.
//!
//! Two things go in: inputs from the cluster ([`Controller::input`], [`Controller::wake`]) and
//! requests from users ([`Controller::request`]). Each call returns one [`Decision`], whose records
//! the caller stores together with [`Controller::documents`] before it releases the effects.
//!
//! Every request passes one function, [`Controller::admit`], which checks permissions, signatures,
//! approvals and preconditions. The gRPC server, the HTTP API, runbook steps and the simulator have
//! no other way to change anything.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod admit;
mod approvals;
mod approvals_view;
mod commands;
mod configuration;
mod costs;
mod evacuation;
mod health;
mod incidents;
mod relay;
mod requests;
mod residency;
mod rollouts;
mod runbooks;
mod schedule;

pub(crate) use admit::Rejection;
pub(crate) use approvals::Approvals;
pub use requests::Answer;

use std::sync::Arc;

use quorate_config::Allowlist;
use quorate_engine::journal::Writer;
use quorate_engine::{Decision, Engine, Input, Snapshot};
use quorate_incident as incident;
use quorate_incident::Incidents;
use quorate_model::drill::ActiveDrill;
use quorate_model::outlook::{ForecastView, IfDied, Rehearsed, Then};
use quorate_model::probe::ProbeStatus;
use quorate_model::record::Record;
use quorate_model::rules::{self, RuleId};
use quorate_model::runbook::RunbooksView;
use quorate_model::topology::{Cluster, Policy};
use quorate_model::view::ClusterView;
use quorate_model::{Span, Timestamp, WallTime};
use quorate_runbook::{Library, Runs};

use evacuation::Evacuation;

/// While a run is open, its conditions and deadlines are evaluated this often.
const RUNBOOK_INTERVAL: Span = Span::millis(100);

/// The names of the store's documents.
const ENGINE: &str = "engine";
const APPROVALS: &str = "approvals";
const RUNBOOKS: &str = "runbooks";
const WATCH: &str = "incident_watch";
const INCIDENTS: &str = "incidents";
const DRILL: &str = "drill";
const EVACUATION: &str = "evacuation";

/// The configuration of one cluster.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The declared topology: nodes, regions and quorum size.
    pub cluster: Cluster,
    /// Its failover policy.
    pub policy: Policy,
    /// Identities, roles and approval workflows.
    pub allowlist: Arc<Allowlist>,
    /// The runbooks that can be started.
    pub library: Arc<Library>,
    /// Whether a channel receives the messages of runbooks. If none does, operators pass them on.
    pub sends_messages: bool,
    /// The scheduled jobs.
    pub jobs: Arc<[quorate_model::schedule::Job]>,
}

/// The state that survives a restart.
#[derive(Clone, Debug)]
pub struct Saved {
    engine: Snapshot,
    approvals: Approvals,
    runs: Runs,
    incidents: Incidents,
    drill: Option<ActiveDrill>,
    evacuation: Option<Evacuation>,
    jobs: schedule::Entries,
}

/// Plain data: it serialises without failing.
fn json(document: &impl serde::Serialize) -> String {
    serde_json::to_string(document).unwrap_or_default()
}

impl Saved {
    /// All of it, as (name, contents).
    #[cfg(any(test, feature = "testing"))]
    pub fn documents(&self) -> [(&'static str, String); 8] {
        [
            (ENGINE, json(&self.engine)),
            (APPROVALS, json(&self.approvals)),
            (RUNBOOKS, json(&self.runs)),
            (WATCH, json(&self.incidents.watch)),
            (INCIDENTS, json(&self.incidents.past)),
            (DRILL, json(&self.drill)),
            (EVACUATION, json(&self.evacuation)),
            (schedule::KIND, json(&self.jobs)),
        ]
    }

    /// Reads what [`Controller::documents`] wrote; `None` if nothing has been stored yet.
    ///
    /// # Errors
    /// The store's own, or `unreadable` with a document's name.
    pub fn load<E>(
        document: impl Fn(&str) -> Result<Option<String>, E>,
        unreadable: impl Fn(&str, serde_json::Error) -> E,
    ) -> Result<Option<Self>, E> {
        fn parse<T: serde::de::DeserializeOwned>(
            text: Option<String>,
        ) -> serde_json::Result<Option<T>> {
            text.as_deref().map(serde_json::from_str).transpose()
        }
        let Some(engine) = parse(document(ENGINE)?).map_err(|e| unreadable(ENGINE, e))? else {
            return Ok(None);
        };
        let approvals = parse(document(APPROVALS)?).map_err(|e| unreadable(APPROVALS, e))?;
        let runs = parse(document(RUNBOOKS)?).map_err(|e| unreadable(RUNBOOKS, e))?;
        let watch = parse(document(WATCH)?).map_err(|e| unreadable(WATCH, e))?;
        let past = parse(document(INCIDENTS)?).map_err(|e| unreadable(INCIDENTS, e))?;
        let drill = parse(document(DRILL)?).map_err(|e| unreadable(DRILL, e))?;
        let evacuation = parse(document(EVACUATION)?).map_err(|e| unreadable(EVACUATION, e))?;
        let jobs = parse(document(schedule::KIND)?).map_err(|e| unreadable(schedule::KIND, e))?;
        Ok(Some(Self {
            jobs: jobs.unwrap_or_default(),
            evacuation: evacuation.flatten(),
            incidents: Incidents {
                watch: watch.unwrap_or_default(),
                past: past.unwrap_or_default(),
            },
            drill: drill.flatten(),
            engine,
            approvals: approvals.unwrap_or_default(),
            runs: runs.unwrap_or_default(),
        }))
    }
}

/// The engine, approvals, runbook runs and incidents of one cluster.
#[derive(Clone, Debug)]
pub struct Controller {
    engine: Engine,
    approvals: Approvals,
    runs: Runs,
    incidents: Incidents,
    drill: Option<ActiveDrill>,
    evacuation: Option<Evacuation>,
    /// How many other clusters have their primaries in a region where this one's nodes have failed.
    stranded: usize,
    /// The cluster's links, which the engine does not see.
    pub links: Vec<quorate_model::link::LinkStatus>,
    probes: Vec<ProbeStatus>,
    allowlist: Arc<Allowlist>,
    library: Arc<Library>,
    /// From `plane.yaml`, which no reload or revision replaces.
    pub commands: quorate_config::commands::Commands,
    sends_messages: bool,
    /// `None` unless the caller stores a journal.
    journal: Option<Writer>,
    /// When open runs are evaluated next.
    runbooks_at: Timestamp,
    /// A critical difference between the settings of the cluster's processes.
    pub drift: Option<String>,
    schedule: schedule::Schedule,
    health: health::Health,
    figures: costs::LiveFigures,
}

/// One call's work. However many inputs it feeds to the engine, it is stored as one batch.
struct Transaction {
    wall: WallTime,
    decision: Decision,
}

impl Transaction {
    fn new(now: Timestamp, wall: WallTime) -> Self {
        Self { wall, decision: Decision::empty(now) }
    }
}

impl Controller {
    /// Starts afresh, or continues from what was stored.
    pub fn start(
        setup: Setup,
        saved: Option<Saved>,
        now: Timestamp,
        wall: WallTime,
    ) -> (Self, Decision) {
        let Setup { cluster, policy, allowlist, library, sends_messages, jobs } = setup;
        let entries = saved.as_ref().map(|saved| saved.jobs.clone()).unwrap_or_default();
        let mut transaction = Transaction::new(now, wall);
        let evacuation = saved.as_ref().and_then(|saved| saved.evacuation.clone());
        let (engine, approvals, mut runs, incidents, drill) = match saved {
            Some(Saved { engine, approvals, runs, incidents, drill, .. }) => {
                let (engine, restored) = Engine::restore(cluster, policy, engine, now, wall);
                transaction.decision.append(restored);
                (engine, approvals, runs, incidents, drill)
            }
            None => {
                let engine = Engine::new(cluster, policy, now, wall);
                (engine, Approvals::default(), Runs::default(), Incidents::default(), None)
            }
        };
        runs.resume(wall);
        let mut controller = Self {
            engine,
            approvals,
            runs,
            incidents,
            drill,
            evacuation,
            stranded: 0,
            probes: vec![],
            allowlist,
            library,
            sends_messages,
            commands: Default::default(),
            journal: None,
            runbooks_at: now,
            links: vec![],
            drift: None,
            schedule: schedule::Schedule { jobs, entries },
            health: Default::default(),
            figures: Default::default(),
        };
        controller.track_request(&mut transaction);
        (controller, transaction.decision)
    }

    /// From now on, keeps the engine's inputs for [`Controller::take_journal`], beginning with a
    /// checkpoint. Call it again after lines were lost.
    pub fn restart_journal(&mut self, build: &str) {
        self.journal = Some(Writer::new(build));
    }

    /// Makes the journal's next input begin with a checkpoint.
    pub fn checkpoint_journal(&mut self) {
        self.journal.iter_mut().for_each(Writer::checkpoint);
    }

    /// The journal's lines since the last call.
    pub fn take_journal(&mut self) -> Vec<String> {
        self.journal.as_mut().map(Writer::take).unwrap_or_default()
    }

    /// One input from the cluster. Users' orders go to [`Controller::request`] instead.
    pub fn input(&mut self, now: Timestamp, wall: WallTime, input: Input) -> Decision {
        let mut transaction = Transaction::new(now, wall);
        self.feed(&mut transaction, input);
        transaction.decision
    }

    /// A report while evaluations are deferred, with the JSON of its `Input` if the caller has that.
    pub fn report(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        report: Box<quorate_model::observation::NodeReport>,
        json: Option<&str>,
    ) -> Decision {
        let Some(journal) = &mut self.journal else {
            return self.input(now, wall, Input::Report(report));
        };
        let now = now.max(self.engine.snapshot().at + Span(1));
        journal.handle_parsed(&mut self.engine, now, wall, Input::Report(report), json)
    }

    pub fn has_open_runs(&self) -> bool {
        self.runs.any_open()
    }

    /// When [`Controller::wake`] is due.
    pub fn next_wakeup(&self) -> Timestamp {
        let (engine, _) = self.engine.next_wakeup();
        if self.runs.any_open() { engine.min(self.runbooks_at) } else { engine }
    }

    /// Time has passed. Runs advance here and after requests, not after every report, which keeps
    /// them off the path of an automatic failover.
    pub fn wake(&mut self, now: Timestamp, wall: WallTime) -> Decision {
        let mut transaction = Transaction::new(now, wall);
        let runs_due = self.runs.any_open() && self.runbooks_at <= now;
        if !runs_due || self.engine.next_wakeup().0 <= now {
            self.feed(&mut transaction, Input::Wakeup);
        }
        if runs_due {
            self.advance_runs(&mut transaction);
        }
        transaction.decision
    }

    fn feed(&mut self, transaction: &mut Transaction, input: Input) {
        self.handle(transaction, input);
        self.track_request(transaction);
    }

    fn handle(&mut self, transaction: &mut Transaction, input: Input) {
        let now = transaction.decision.at().max(self.engine.snapshot().at + Span(1));
        let mut decision = match &mut self.journal {
            Some(journal) => journal.handle(&mut self.engine, now, transaction.wall, input),
            None => self.engine.handle(now, transaction.wall, input),
        };
        let blocked = decision.records().iter().any(|record| record.rule == rules::NO_CANDIDATE);
        self.qualify_recovery(decision.records_mut());
        transaction.decision.append(decision);
        if blocked {
            self.record_residency(
                transaction,
                "plane",
                residency::blocking(&self.engine.failover_candidates()),
            );
        }
    }

    /// A decision that only records something that the caller found out about the audit log.
    pub fn note(
        &self,
        now: Timestamp,
        wall: WallTime,
        rule: RuleId,
        actor: &str,
        text: String,
        data: serde_json::Value,
    ) -> Decision {
        self.note_as(now, wall, (rule, "audit"), actor, text, data)
    }

    /// Like [`Controller::note`], for a record of any kind.
    pub fn note_as(
        &self,
        now: Timestamp,
        wall: WallTime,
        (rule, kind): (RuleId, &'static str),
        actor: &str,
        text: String,
        data: serde_json::Value,
    ) -> Decision {
        let mut transaction = Transaction::new(now, wall);
        self.record(&mut transaction, (rule, kind), actor, text, data);
        transaction.decision
    }

    /// Adds an audit record that is not the engine's.
    fn record(
        &self,
        transaction: &mut Transaction,
        (rule, kind): (RuleId, &str),
        actor: &str,
        text: String,
        data: serde_json::Value,
    ) {
        transaction.decision.push(Record {
            cluster: self.engine.cluster().cluster_id.clone(),
            at: transaction.decision.at(),
            wall: transaction.wall,
            epoch: self.engine.snapshot().epoch,
            rule,
            actor: actor.to_owned(),
            kind: kind.to_owned(),
            text,
            data,
        });
    }

    /// The documents to store with a decision that has records, as (name, contents).
    pub fn documents(&self, decision: &Decision) -> Vec<(&'static str, String)> {
        let mut documents =
            vec![(ENGINE, json(self.engine.snapshot())), (APPROVALS, json(&self.approvals))];
        documents.push((WATCH, json(&self.incidents.watch)));
        // The others change only together with a record of their kind.
        let has = |kind| decision.records().iter().any(|record| record.kind == kind);
        if has(incident::KIND) {
            documents.push((INCIDENTS, json(&self.incidents.past)));
        }
        if has(incidents::DRILL) {
            documents.push((DRILL, json(&self.drill)));
        }
        if has(schedule::KIND) || Self::advances_runs(decision) && !self.schedule.entries.is_empty()
        {
            documents.push((schedule::KIND, json(&self.schedule.entries)));
        }
        if has(EVACUATION) {
            documents.push((EVACUATION, json(&self.evacuation)));
        }
        if Self::advances_runs(decision) {
            documents.push((RUNBOOKS, json(&self.runs)));
        }
        documents
    }

    /// Whether a decision changed a runbook run.
    pub fn advances_runs(decision: &Decision) -> bool {
        decision
            .records()
            .iter()
            .any(|record| record.kind == runbooks::KIND || record.rule == rules::COMMAND_DECIDED)
    }

    /// The same state as [`Controller::documents`], without serialising it.
    pub fn saved(&self) -> Saved {
        Saved {
            engine: self.engine.snapshot().clone(),
            approvals: self.approvals.clone(),
            runs: self.runs.clone(),
            incidents: self.incidents.clone(),
            drill: self.drill.clone(),
            evacuation: self.evacuation.clone(),
            jobs: self.schedule.entries.clone(),
        }
    }

    /// The engine, for reading.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Shows the simulator's forecast of a primary failure.
    pub fn show_forecast(&mut self, forecast: ForecastView) {
        self.engine.show_forecast(forecast);
    }

    pub fn withdraw_forecast(&mut self) {
        self.engine.withdraw_forecast();
    }

    /// Sets the probes' states, for the view, runbooks and rollouts. No failover depends on them.
    pub fn show_probes(&mut self, probes: Vec<ProbeStatus>) {
        self.probes = probes;
    }

    /// Shows the simulation of the pending plan.
    pub fn show_simulation(&mut self, simulation: Option<Rehearsed>) {
        self.engine.show_rehearsal(simulation);
    }

    /// The engine's view, with findings, approvals, runbooks and incidents.
    pub fn view(&self) -> ClusterView {
        self.complete(self.assessed(), true)
    }

    /// Adds the rest to a view that has its findings. The runbooks that can be started are optional, because
    /// their conditions are costly to evaluate.
    pub fn complete(&self, view: ClusterView, lists_runbooks: bool) -> ClusterView {
        let surroundings = self.surroundings_of(view);
        let runs = self.runs.view(surroundings.facts(surroundings.view.made));
        let mut view = ClusterView { approvals: surroundings.approvals, ..surroundings.view };
        let mut available =
            if lists_runbooks { self.library.summaries(Some(&view)) } else { vec![] };
        // Choosing the runbook is part of a drill.
        available.iter_mut().for_each(|runbook| runbook.suggested &= self.drill.is_none());
        view.runbooks = RunbooksView { available, runs };
        (view.incidents, view.drill) = (self.incidents.view(), self.drill.clone());
        if let IfDied::Judged(death) = &mut view.outlook.if_primary_died
            && let Then::Promotes { measured, .. } = &mut death.then
            && view.run.as_ref().is_some_and(|run| !view.incidents.at_least(&run.plan).is_empty())
        {
            // A lower bound is no measurement.
            *measured = None;
        }
        view.evacuation = self.evacuation.as_ref().map(|evacuation| evacuation.part.clone());
        if let Some(assessment) = &mut view.assessment {
            assessment.costs = self.costs();
        }
        view.failback_ready = self.engine.failback_ready();
        view
    }
}
