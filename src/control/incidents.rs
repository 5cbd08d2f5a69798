//! Incidents and drills in the control plane. Both only add records; neither reaches the engine.

use quorate_engine::{Decision, Engine};
use quorate_incident as incident;
use quorate_incident::{Event, Observation};
use quorate_messages::CallReply;
use quorate_model::drill::{ActiveDrill, DrillReport, DrillRequest};
use quorate_model::incident::{Incident, IncidentRequest};
use quorate_model::record::ChainedRecord;
use quorate_model::text::visible;
use quorate_model::view::ClusterView;
use quorate_model::{NotDone, Span, Timestamp, WallTime, rules};
use serde_json::json;

use crate::{Controller, Transaction};

/// The kind of the audit records of drills.
pub(super) const DRILL: &str = "drill";
/// A runner has this long after its drill to heal the faults and report.
const REPORT_WITHIN: Span = Span::secs(600);
/// The longest drill.
const DRILL_MAX: Span = Span::secs(48 * 3_600);

fn observation<'a>(
    view: &'a ClusterView,
    engine: &Engine,
    drill: Option<&'a ActiveDrill>,
    wall: WallTime,
) -> Observation<'a> {
    let stabilise = engine.policy().stabilise;
    let drill = drill.map(|active| active.drill.as_str());
    Observation { view, wall, stabilise, drill }
}

impl Controller {
    /// The number of the last record that [`Controller::observe`] has been given.
    pub fn observed(&self) -> Option<u64> {
        self.incidents.seen()
    }

    /// The open incident, if there is one.
    pub fn open_incident(&self) -> Option<&Incident> {
        self.incidents.open()
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn assess_and_observe(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        records: &[ChainedRecord],
    ) -> Decision {
        let view = self.assess();
        self.observe(&view, now, wall, records)
    }

    /// Opens, follows and resolves incidents, given the current result of `assess` and the stored records
    /// since the last call. The caller does this on a timer, which keeps it off the path of a failover.
    pub fn observe(
        &mut self,
        view: &ClusterView,
        now: Timestamp,
        wall: WallTime,
        records: &[ChainedRecord],
    ) -> Decision {
        let mut transaction = Transaction::new(now, wall);
        let now = observation(view, &self.engine, self.drill.as_ref(), wall);
        let events = self.incidents.observe(now, records);
        self.record_incidents(&mut transaction, events, None);
        if self.drill.as_ref().is_some_and(|active| active.deadline <= wall) {
            let left = vec!["unknown: the runner never reported; run `quorate drill end`".into()];
            self.abandon_drill(&mut transaction, "plane", left);
        }
        transaction.decision
    }

    pub(super) fn incident(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        request: &IncidentRequest,
    ) -> Result<CallReply, NotDone> {
        let view = self.assessed();
        let now = observation(&view, &self.engine, self.drill.as_ref(), transaction.wall);
        let events = self.incidents.request(who, request, now)?;
        let incident = events.last().map(|event| Box::new(event.incident.clone()));
        let note =
            if let IncidentRequest::Note { text, .. } = request { Some(&**text) } else { None };
        self.record_incidents(transaction, events, note);
        Ok(CallReply::Incident(incident))
    }

    fn record_incidents(
        &self,
        transaction: &mut Transaction,
        events: Vec<Event>,
        note: Option<&str>,
    ) {
        for Event { rule, actor, text, incident } in events {
            let mut data = json!({ "incident": incident });
            note.into_iter().for_each(|note| data["note"] = note.into());
            self.record(transaction, (rule, incident::KIND), &actor, text, data);
        }
    }

    /// Whether a runner may report this now.
    pub(super) fn admit_drill(&self, who: &str, request: &DrillRequest) -> Result<(), NotDone> {
        let environment = &self.engine.cluster().environment;
        let why = match (request, &self.drill) {
            (DrillRequest::Start { .. }, Some(active)) => format!(
                "drill {} of {} is still running; end it with `quorate drill end`",
                active.drill, active.by
            ),
            (DrillRequest::Start { .. }, _) if environment.to_uppercase().starts_with("PROD") => {
                "drills never run on production; exercise it with the planned-maintenance runbook"
                    .into()
            }
            (DrillRequest::Start { .. }, _)
                if environment != "LAB" && !self.engine.policy().drills =>
            {
                "this cluster's policy.yaml does not set `drills: true`".into()
            }
            (DrillRequest::Start { .. }, None) | (DrillRequest::Abandon { .. }, Some(_)) => {
                return Ok(());
            }
            (_, Some(active)) if active.by == who => return Ok(()),
            (_, Some(active)) => format!("drill {} is run by {}", active.drill, active.by),
            (_, None) => "no drill is running".into(),
        };
        Err(NotDone::new(DRILL, why))
    }

    /// A drill's runbook waits for its fault, because a run on a healthy cluster would skip ahead.
    pub(super) fn admit_start(&self, runbook: &str) -> Result<(), NotDone> {
        match self.drill.as_ref().filter(|active| !active.ready && active.runbook == runbook) {
            Some(_) => {
                Err(NotDone::new(DRILL, "nothing has failed yet; wait for the drill's fault"))
            }
            None => Ok(()),
        }
    }

    /// Records what a runner reports.
    pub(super) fn drill(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        request: &DrillRequest,
    ) {
        let name = self.drill.as_ref().map(|active| active.drill.clone()).unwrap_or_default();
        let (rule, text, data) = match request.clone() {
            DrillRequest::Start { drill, title, runbook, lasts } => {
                let text = format!("drill {drill} started by {who}: {title}");
                let by = who.to_owned();
                let started = transaction.wall;
                let deadline = started + lasts.min(DRILL_MAX) + REPORT_WITHIN;
                self.drill = Some(ActiveDrill {
                    drill,
                    title,
                    runbook,
                    by,
                    started,
                    deadline,
                    ready: false,
                });
                (rules::DRILL_STARTED, text, json!({ "drill": self.drill }))
            }
            // The participant can read the timeline, so only the evidence says what was injected.
            DrillRequest::Inject(what) => (
                rules::DRILL_EVENT,
                format!("drill {name}: scheduled event"),
                json!({ "inject": what }),
            ),
            DrillRequest::Ready => {
                self.drill.iter_mut().for_each(|active| active.ready = true);
                (rules::DRILL_EVENT, format!("drill {name}: the runbook may be started"), json!({}))
            }
            DrillRequest::End(report) => return self.end_drill(transaction, who, *report),
            DrillRequest::Abandon { left } => return self.abandon_drill(transaction, who, left),
        };
        self.record(transaction, (rule, DRILL), who, visible(&text).into_owned(), data);
    }

    fn abandon_drill(&mut self, transaction: &mut Transaction, who: &str, left: Vec<String>) {
        let ending = "its runner was gone".to_owned();
        let failures = vec![format!("it was aborted: {ending}")];
        self.end_drill(
            transaction,
            who,
            DrillReport { ending, failures, left, ..DrillReport::default() },
        );
    }

    fn end_drill(&mut self, transaction: &mut Transaction, who: &str, report: DrillReport) {
        let Some(ActiveDrill { drill, title, runbook, by, started, .. }) = self.drill.take() else {
            return;
        };
        let report = DrillReport { drill, title, runbook, participant: by, started, ..report };
        let result = if report.passed { "passed" } else { "not passed" };
        let DrillReport { drill, score, ending, .. } = &report;
        let mut text = format!("drill {drill} {result} with score {score}: {ending}");
        text.extend(report.left.iter().map(|left| format!("; left: {left}")));
        let text = visible(&text).into_owned();
        let data = json!({ "report": report });
        self.record(transaction, (rules::DRILL_ENDED, DRILL), who, text, data);
    }
}
