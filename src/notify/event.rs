//! Turns audit records into events, and decides which of them a channel receives.

use std::collections::BTreeSet;

use quorate_audit::fields::audit_id;
use quorate_config::notifications::{Channel, Target};
use quorate_model::event::EventFacts;
use quorate_model::notification::{EventKind, Severity};
use quorate_model::plan::{Plan, PlanKind};
use quorate_model::record::{ChainedRecord, Record, RecordKind};
use quorate_model::state::ClusterState;
use quorate_model::text::visible;
use quorate_model::{ClusterId, WallTime, rules};
use quorate_presentation::events;
use serde::{Deserialize, Serialize};

use crate::trace::Trace;

/// One notification, in the form that a webhook receives.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Event {
    /// The same in every attempt and on every channel, so that receivers can drop duplicates.
    pub(super) id: String,
    #[serde(rename = "type")]
    pub(super) kind: EventKind,
    pub(super) timestamp: String,
    pub(super) severity: Severity,
    pub(super) cluster: ClusterId,
    /// One line, without control characters.
    pub(super) summary: String,
    pub(super) actor: String,
    /// Identifies a problem that lasts. The event that resolves it has the same key.
    pub(super) key: Option<String>,
    pub(super) resolved: bool,
    /// The id of the incident that was open.
    pub(super) incident: Option<String>,
    pub(super) drill: bool,
    pub(super) simulated: bool,
    pub(super) record_number: u64,
    /// Only for a channel that forwards the audit log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) record: Option<ChainedRecord>,
    /// Only for an `otlp` channel.
    #[serde(skip)]
    pub(super) trace: Option<Trace>,
}

impl Event {
    /// An informational event with no context.
    pub(super) fn new(cluster: &ClusterId, wall: WallTime, actor: &str, text: &str) -> Self {
        Self {
            id: format!("test-{cluster}-{}", wall.0),
            kind: EventKind::Test,
            timestamp: wall.rfc3339(),
            severity: Severity::Info,
            cluster: cluster.clone(),
            summary: visible(text).into_owned(),
            actor: visible(actor).into_owned(),
            key: None,
            resolved: false,
            incident: None,
            drill: false,
            simulated: false,
            record_number: 0,
            record: None,
            trace: None,
        }
    }
}

/// Whether the stored sentence announces a recovery that is incomplete, or names an alert by its code.
fn has_misleading_text(record: &Record) -> bool {
    match record.facts() {
        Some(EventFacts::ClusterChanged { remaining, .. }) => remaining.is_some(),
        Some(EventFacts::Alert(alert)) => alert.problem.is_none(),
        _ => false,
    }
}

/// What a channel remembers of the records before its cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Context {
    /// The open incident's id and key.
    incident: Option<(String, String)>,
    /// The newest plan's summary, and whether it is a planned role change.
    plan: Option<(String, bool)>,
    /// Whether that plan is being executed.
    executing: bool,
    /// The newest plan's kind.
    kind: Option<PlanKind>,
    /// The kind of the last plan that was executed, and when it began.
    began: Option<(PlanKind, WallTime)>,
    drill: bool,
    /// The keys that this channel was sent and that are not resolved yet.
    open: BTreeSet<String>,
}

impl Context {
    /// Reads the next record, and returns the event that `channel` has to deliver for it.
    pub(super) fn read(&mut self, chained: &ChainedRecord, channel: &Channel) -> Option<Event> {
        let mut event = self.classify(chained);
        let pages = matches!(channel.target, Target::PagerDuty(..));
        if pages && event.kind.is_part_of_incident() {
            // One alert for the whole incident, which these can still escalate.
            event.key = Some(self.incident.as_ref()?.1.clone());
        }
        let routed = channel.wants(event.cluster.as_str(), event.kind, event.severity);
        let wanted = match &event.key {
            // Whoever was told of a problem is told of its end, whatever the route's severity.
            Some(key) if event.resolved => self.open.remove(key) || routed && !pages,
            Some(key) if routed => {
                self.open.insert(key.clone());
                true
            }
            _ => routed,
        };
        event.record = channel.forwards_audit().then(|| chained.clone());
        if wanted && let Target::Otlp(..) = channel.target {
            let (kind, began) =
                self.began.take_if(|_| chained.record.kind() == RecordKind::Outcome).unzip();
            event.trace = Some(Trace {
                name: kind.map_or("role change", PlanKind::word),
                began,
                outcome: chained.record.clone(),
            });
        }
        wanted.then_some(event)
    }

    fn follow_plan(&mut self, record: &Record) {
        if record.kind() == RecordKind::Plan
            && let Some(plan) = Plan::from_evidence(&record.data)
        {
            let summary = if plan.maintenance.is_some() {
                plan.title()
            } else {
                format!("{} {}", plan.kind.word(), plan.nodes("→"))
            };
            self.kind = Some(plan.kind);
            self.plan = Some((summary, plan.kind.is_planned()));
        }
        let starts = matches!(record.rule, rules::PLAN_RUNS | rules::EXECUTED);
        if starts {
            self.began = self.kind.zip(Some(record.wall));
        }
        self.executing = starts || self.executing && record.kind() != RecordKind::Outcome;
    }

    /// Writes the next record to the process's log, with the severity that a channel would get.
    pub fn log(&mut self, record: &Record) {
        self.follow_plan(record);
        let Record { rule, text, .. } = record;
        match self.kind_of(record).1 {
            Severity::Critical => tracing::error!(rule, "{text}"),
            Severity::Warning => tracing::warn!(rule, "{text}"),
            Severity::Info => tracing::info!(rule, "{text}"),
        }
    }

    fn classify(&mut self, ChainedRecord { number, record, .. }: &ChainedRecord) -> Event {
        self.follow_plan(record);
        self.drill |= record.rule == rules::DRILL_STARTED;
        let (kind, severity) = self.kind_of(record);
        let text = match &self.plan {
            Some((plan, _)) if record.rule == rules::EXECUTED => format!("{plan}: {}", record.text),
            _ if has_misleading_text(record) => events::line(record),
            _ => record.text.clone(),
        };
        let mut event = Event {
            id: audit_id(record.cluster.as_str(), record.wall, *number),
            kind,
            severity,
            incident: self.incident.as_ref().map(|(id, _)| id.clone()),
            drill: self.drill,
            record_number: *number,
            ..Event::new(&record.cluster, record.wall, &record.actor, &text)
        };
        self.drill &= record.rule != rules::DRILL_ENDED;
        let incident = &record.data["incident"];
        match record.rule {
            rules::INCIDENT_OPENED => {
                let id = incident["id"].as_str().unwrap_or_default().to_owned();
                // Ids begin again in a new store, so the key has the time too.
                let key = format!("quorate/{}/{id}/{}", record.cluster, record.wall.0);
                (event.incident, event.key) = (Some(id.clone()), Some(key.clone()));
                self.incident = Some((id, key));
            }
            rules::INCIDENT_RESOLVED | rules::INCIDENT_CLOSED => {
                let ended = self.incident.take_if(|(id, _)| incident["id"] == *id);
                if let Some((_, key)) = ended {
                    (event.kind, event.key, event.resolved) =
                        (EventKind::Incident, Some(key), true);
                }
            }
            rules::JOB | rules::JOB_FAILED => {
                let run = &record.data["job"];
                let key = format!(
                    "quorate/{}/job_failed/{}",
                    record.cluster,
                    run["job"].as_str().unwrap_or_default()
                );
                event.resolved = run["state"] == "succeeded" && self.open.contains(&key);
                if event.resolved || record.rule == rules::JOB_FAILED {
                    (event.kind, event.key) = (EventKind::JobFailed, Some(key));
                }
            }
            rules::ALERT_RAISED | rules::ALERT_CLEARED => {
                let subject = record.data["subject"].as_str().unwrap_or_default();
                event.key = Some(format!("quorate/{}/{}/{subject}", record.cluster, kind.word()));
                event.resolved = record.rule == rules::ALERT_CLEARED;
            }
            _ => {}
        }
        event
    }

    fn kind_of(&self, record: &Record) -> (EventKind, Severity) {
        use EventKind::*;
        use Severity::{Critical, Info, Warning};
        let data = &record.data;
        let planned = self.plan.as_ref().is_some_and(|(_, planned)| *planned);
        let is = |key: &str, state: ClusterState| data[key] == state.word();
        let alert = || EventKind::deserialize(&data["alert"]).unwrap_or(Audit);
        match record.rule {
            rules::VERIFIED => (FailoverFinished, if planned { Info } else { Warning }),
            _ if record.kind() == RecordKind::Outcome => (FailoverFinished, Critical),
            // A switchover stops writes on purpose. If it fails, its outcome is critical.
            rules::CLUSTER_STATE if planned && self.executing => (StateChanged, Info),
            rules::CLUSTER_STATE if is("to", ClusterState::Healthy) => (StateChanged, Info),
            // A plane that has just started may not have seen the primary yet.
            rules::CLUSTER_STATE if is("from", ClusterState::Unknown) => (StateChanged, Warning),
            rules::CLUSTER_STATE if is("to", ClusterState::Degraded) => (StateChanged, Warning),
            rules::CLUSTER_STATE => (StateChanged, Critical),
            rules::VERDICT => (NodeChanged, Info),
            rules::PLAN_RUNS | rules::EXECUTED => {
                (FailoverStarted, if planned { Info } else { Critical })
            }
            rules::ROLE_TAKEN => (FailoverFinished, Warning),
            rules::NO_CANDIDATE | rules::HELD_BACK | rules::NO_GOOD_TARGET | rules::PLAN_WAITS => {
                (ActionNeeded, Critical)
            }
            rules::INCIDENT_OPENED => {
                let severity = ClusterState::deserialize(&data["incident"]["severity"]);
                let outage = severity.is_ok_and(|state| state == ClusterState::Critical);
                (Incident, if outage { Critical } else { Warning })
            }
            rules::INCIDENT_RESOLVED => (Incident, Info),
            rules::APPROVAL_REQUESTED | rules::RUNBOOK_COMMAND if data.get("notify").is_some() => {
                (ApprovalWanted, Warning)
            }
            rules::APPROVAL_REMINDER => (ApprovalExpiring, Warning),
            rules::RUNBOOK_NOTICE if data.get("message").is_some() => (RunbookMessage, Info),
            rules::RUNBOOK_NOTICE | rules::RUNBOOK_PAUSED => (RunbookWaiting, Warning),
            rules::BREAK_GLASS => (BreakGlass, Critical),
            rules::ALERT_RAISED if alert() == AuditBroken => (AuditBroken, Critical),
            rules::ALERT_RAISED
                if data["subject"] == quorate_health::alerts::ALL_APPLICATIONS
                    || alert() == EventKind::RegionalFailoverUnhealthy =>
            {
                (alert(), Critical)
            }
            rules::ALERT_RAISED => (alert(), Warning),
            rules::ALERT_CLEARED => (alert(), Info),
            rules::RESIDENCY_REFUSED => (ResidencyRefusal, Warning),
            rules::EVACUATION if data["evacuation"]["standing"]["standing"] == "failed" => {
                (Evacuation, Warning)
            }
            rules::JOB_FAILED => (JobFailed, Warning),
            rules::JOB_NOTICE if data.get("notify").is_some() => (ApprovalWanted, Warning),
            rules::JOB_NOTICE => (RunbookWaiting, Warning),
            rules::BACKUP_FAILED => (BackupFailed, Warning),
            rules::ROLLOUT => (Rollout, Info),
            rules::ROLLOUT_FAILED => (Rollout, Warning),
            rules::EVACUATION => (Evacuation, Info),
            rules::REQUEST_REFUSED => (RequestRefused, Warning),
            rules::RECONFIGURED => (ConfigurationChanged, Info),
            _ => (Audit, Info),
        }
    }
}
