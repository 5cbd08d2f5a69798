//! The variables that conditions read: a stable projection of the cluster view.
//!
//! An unknown value is absent, never zero or false. Reading it makes the condition unknown, and
//! `has()` tests for it.

use std::collections::BTreeMap;

use quorate_engine::planning::candidates::FRESH;
use quorate_health::Assessed as _;
use quorate_model::finding::{Code, Finding};
use quorate_model::loss::LossAssessment;
use quorate_model::observation::{Blocked, NodeReport};
use quorate_model::outlook::{IfDied, Then};
use quorate_model::probe::ProbeStatus;
use quorate_model::readiness::Slot;
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::supervised::patroni_slot;
use quorate_model::topology::Strategy;
use quorate_model::view::{ClusterView, NodeView, StepState};
use quorate_model::wording::CheckName;
use quorate_model::{Digest, Span};
use serde_json::{Value, json};

/// Each variable with its fields. `nodes` is a list of objects with these fields.
pub(crate) const FIELDS: [(&str, &[&str]); 6] = [
    (
        "cluster",
        &[
            "id",
            "environment",
            "state",
            "health",
            "why",
            "epoch",
            "primary",
            "last_primary",
            "phase",
            "writable",
            "refuses_writes",
            "applications",
            "backup_current",
            "outage_ms",
            "rto_ms",
            "max_lag_bytes",
            "automatic",
            "window_open",
            "held",
            "engine",
            "supervisor",
            "others_in_failed_region",
        ],
    ),
    ("quorum", &["reached", "needed", "voters"]),
    (
        "nodes",
        &[
            "id",
            "role",
            "standby",
            "voting",
            "place",
            "region",
            "verdict",
            "why",
            "lag_bytes",
            "replay_lag_bytes",
            "lag_ms",
            "heartbeat_age_ms",
            "health",
            "drained",
            "eligible",
            "certificate_left_ms",
            "unmanaged",
            "manager_active",
            "obstacle",
            "leftover_slots",
            "logs_in",
        ],
    ),
    ("failover", &["possible", "target", "loss"]),
    ("simulation", &["runs", "read_only", "stayed", "outage_p50_ms", "outage_max_ms"]),
    (
        "last_move",
        &[
            "kind",
            "outcome",
            "rto_ms",
            "loss",
            "confidence",
            "from",
            "to",
            "age_ms",
            "failed_step",
            "crossed_border",
        ],
    ),
];

/// The lists besides `nodes`, each with the fields of its elements.
pub(super) const LISTS: [(&str, &[&str]); 5] = [
    ("vitals", quorate_model::vitals::Vital::FIELDS),
    (
        "findings",
        &["code", "subject", "part", "severity", "answer", "summary", "age_ms", "silenced"],
    ),
    (
        "links",
        &[
            "name",
            "from",
            "to",
            "active_active",
            "needs_verify",
            "state",
            "why",
            "lag_bytes",
            "lag_ms",
            "retained_bytes",
            "apply_errors",
            "conflicts",
        ],
    ),
    ("routes", &["name", "kind", "node", "state", "why"]),
    ("probes", &["name", "kind", "region", "state", "value", "latency_ms", "why"]),
];

/// Whether a variable is a list.
pub(super) fn is_list(variable: &str) -> bool {
    variable == "nodes" || LISTS.iter().any(|(name, _)| *name == variable)
}

/// What a drill's write load counted.
pub(super) const LOAD: (&str, &[&str]) = ("load", &["acknowledged", "lost", "overlaps"]);

/// The values of a field that is an enumeration; empty for other fields.
pub(super) fn enumeration(variable: &str, field: &str) -> &'static [&'static str] {
    match (variable, field) {
        ("findings", "code") => Code::WORDS,
        ("findings", "severity") => &["info", "warning", "critical"],
        ("findings", "answer") => &["advice", "unknown", "bad"],
        ("cluster", "state" | "health") => &["unknown", "healthy", "degraded", "critical"],
        ("cluster", "phase") => &[
            "steady",
            "suspecting",
            "deciding",
            "awaiting_approval",
            "claiming",
            "fencing",
            "promoting",
            "routing",
            "verifying",
            "stabilising",
            "aborted",
            "rolled_back",
            "needs_person",
        ],
        ("cluster", "applications") => &["yes", "partly", "no", "unknown"],
        ("cluster", "engine") => &["postgres", "redis", "postgres+redis", "service"],
        ("cluster", "supervisor") => &["none", "patroni", "sentinel", "etcd"],
        ("nodes", "role") => &["primary", "secondary", "witness"],
        ("nodes", "verdict") => &["unknown", "healthy", "degraded", "suspect", "failed"],
        (_, "loss") => &["none", "at_most", "unknown"],
        ("last_move", "kind") => &[
            "switchover",
            "failover",
            "failback",
            "resume",
            "restore",
            "settings",
            "diversion",
            "upgrade",
        ],
        ("last_move", "outcome") => {
            &["verified", "unproved", "aborted", "rolled_back", "unknown", "not_routed"]
        }
        ("routes", "state") => &["routed", "paused", "updating", "failed", "unknown"],
        ("links", "state") => {
            &["streaming", "degraded", "copying", "stopped", "broken", "missing", "unknown"]
        }
        ("probes", "state") => &["healthy", "degraded", "failed", "unknown"],
        _ => &[],
    }
}

/// The variables' values at one moment.
#[derive(Clone, Debug)]
pub struct Variables(pub(super) Value);

impl Variables {
    /// Projects a view. `plan` is the plan whose simulation is of interest, if any.
    pub fn of(
        view: &ClusterView,
        params: &BTreeMap<String, String>,
        plan: Option<&Digest>,
    ) -> Self {
        let view = &*view.assessed();
        let passed = |name: CheckName| {
            view.outlook.constraints.iter().find(|check| check.name == name).map(|c| c.passed)
        };
        let known = view.engine_state() != ClusterState::Unknown;
        let primary = view.nodes.iter().find(|n| Some(&n.node) == view.primary.as_ref());
        let writable =
            matches!(view.engine_state(), ClusterState::Healthy | ClusterState::Degraded)
                && primary
                    .is_some_and(|n| matches!(n.verdict, Verdict::Healthy | Verdict::Degraded));
        let simulation = view.outlook.rehearsed.as_ref().filter(|r| Some(&r.plan) == plan);
        let mut all = json!({
            "cluster": {
                "id": view.cluster,
                "environment": view.environment,
                "state": view.engine_state(),
                "health": view.state,
                "why": view.why,
                "epoch": view.epoch,
                "primary": view.primary,
                "last_primary": view.last_primary,
                "phase": view.phase.phase,
                "writable": known.then_some(writable),
                "refuses_writes": primary.and_then(|node| node.report.as_ref()).is_some_and(refuses_writes),
                "applications": view.writes(),
                "backup_current": view.backup.as_ref().map(|backup| backup.is_current() == Some(true)),
                "outage_ms": view.nobody_for.map(Span::as_millis),
                "rto_ms": view.rto.as_millis(),
                "max_lag_bytes": view.rpo_bytes,
                "automatic": view.strategy != Some(Strategy::Manual) && view.automation_off.is_none(),
                "window_open": passed(CheckName::Window).unwrap_or(true),
                "engine": view.engine,
                "supervisor": view.supervisor.as_ref().map_or(json!("none"), |by| json!(by.tool)),
                "held": view.automation_off.is_some(),
            },
            "quorum": {
                "reached": passed(CheckName::Quorum),
                "needed": view.quorum,
                "voters": view.voters,
            },
            "nodes": view.nodes.iter().map(|n| node(view, n)).collect::<Vec<_>>(),
            "failover": failover(view),
            "simulation": simulation.map_or(json!({}), |s| json!({
                "runs": s.runs,
                "read_only": s.read_only,
                "stayed": s.stayed,
                "outage_p50_ms": s.outage_p50.as_millis(),
                "outage_max_ms": s.outage_max.as_millis(),
            })),
            "last_move": last_move(view),
            "findings": view.findings.iter().map(|one| finding(view, one)).collect::<Vec<_>>(),
            "routes": view.routes,
            "vitals": view.vitals().map(|(node, own)| {
                let mut values = json!(own.values);
                values["id"] = json!(node);
                values
            }).collect::<Vec<_>>(),
            "params": params,
        });
        remove_nulls(&mut all);
        Self(all).with_probes(&view.probes).with_links(&view.links)
    }

    pub(super) fn with_links(mut self, links: &[quorate_model::link::LinkStatus]) -> Self {
        self.0["links"] = json!(links);
        remove_nulls(&mut self.0["links"]);
        self
    }

    /// Replaces the probes, which the engine's own view does not have.
    pub(super) fn with_probes(mut self, probes: &[ProbeStatus]) -> Self {
        let probe = |probe: &ProbeStatus| {
            json!({
                "name": probe.name,
                "kind": probe.kind,
                "region": probe.region,
                "state": probe.state,
                "value": probe.value,
                "latency_ms": probe.latency.map(Span::as_millis),
                "why": probe.why,
            })
        };
        self.0["probes"] = probes.iter().map(probe).collect();
        remove_nulls(&mut self.0["probes"]);
        self
    }

    /// Adds what the plane knows about its other clusters.
    pub(super) fn with_others(mut self, in_failed_region: usize) -> Self {
        self.0["cluster"]["others_in_failed_region"] = in_failed_region.into();
        self
    }

    /// Adds the counts of a drill's write load.
    #[must_use]
    pub fn with_load(mut self, load: Option<quorate_model::drill::LoadResult>) -> Self {
        self.0[LOAD.0] = json!(load);
        remove_nulls(&mut self.0);
        self
    }

    /// The value of `variable.field` as text. For a list it has every element's value.
    pub fn describe(&self, variable: &str, field: &str) -> String {
        let of = |object: &Value| match &object[field] {
            Value::Null => "unknown".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        match &self.0[variable] {
            Value::Array(nodes) => {
                let each = |n: &Value| {
                    format!(
                        "{} {}",
                        n["id"]
                            .as_str()
                            .or(n["name"].as_str())
                            .or(n["subject"].as_str())
                            .unwrap_or_default(),
                        of(n)
                    )
                };
                nodes.iter().map(each).collect::<Vec<_>>().join(", ")
            }
            object => of(object),
        }
    }
}

/// Whether a running server answers writes with an error.
fn refuses_writes(report: &NodeReport) -> bool {
    let server = &report.resource;
    matches!(server.blocked, Some(Blocked::ReadOnly { .. } | Blocked::Rejected { .. }))
        || server.writes.as_ref().is_some_and(|writes| writes.refused.is_some())
}

fn node(view: &ClusterView, node: &NodeView) -> Value {
    let certificates = node.report.iter().flat_map(|report| &report.certificates);
    let report =
        node.report.as_ref().filter(|_| node.heartbeat_age.is_some_and(|age| age <= FRESH));
    let is_leftover = |slot: &&Slot| {
        !slot.logical && view.nodes.iter().any(|member| patroni_slot(&member.node) == slot.name)
    };
    let serving = report.and_then(|report| report.resource.serving.as_ref());
    let logs_in = serving.map(|serving| {
        let peers = view
            .nodes
            .iter()
            .filter(|peer| peer.declared != quorate_model::topology::Role::Witness);
        let works = serving
            .reaches
            .iter()
            .filter(|reach| reach.refused.is_empty() && reach.age < Span::secs(70));
        works.count() + 1 >= peers.count()
    });
    json!({
        "id": node.node,
        "logs_in": logs_in,
        "role": node.role,
        "standby": node.role == quorate_model::topology::Role::Secondary,
        "voting": !node.non_voting,
        "place": node.place,
        "region": node.place.split('/').next(),
        "verdict": node.verdict,
        "why": node.why,
        "lag_bytes": node.lag_bytes,
        "replay_lag_bytes": node.replay_lag_bytes,
        "lag_ms": node.lag.map(Span::as_millis),
        "heartbeat_age_ms": node.heartbeat_age.map(Span::as_millis),
        "health": node.health.as_ref().map(|health| health.score),
        "drained": node.drained.is_some(),
        "eligible": view.outlook.candidates.iter().any(|c| c.node == node.node && c.eligible),
        "certificate_left_ms": certificates.map(|c| c.left.as_millis()).min(),
        "unmanaged": report.map(|report| &report.beside),
        "manager_active": report.map(|report| report.has_active_manager),
        "obstacle": report.map(|report| report.other_manager.as_deref().unwrap_or_default()),
        "leftover_slots": serving.map(|serving| serving.slots.iter().filter(is_leftover).count()),
    })
}

fn finding(view: &ClusterView, finding: &Finding) -> Value {
    json!({
        "code": finding.code,
        "subject": finding.subject,
        "part": finding.part,
        "severity": finding.severity,
        "answer": finding.answer,
        "summary": finding.summary,
        "age_ms": finding.since.map(|since| since.until(view.made).as_millis()),
        "silenced": finding.silenced.is_some(),
    })
}

fn failover(view: &ClusterView) -> Value {
    // During a failover the outlook may already describe a failure of the new primary.
    let running =
        view.run.as_ref().filter(|run| run.outcome.is_none() && !run.body.kind.is_planned());
    if let Some(body) = running.map(|run| &run.body) {
        return json!({"possible": true, "target": body.to.node, "loss": loss_word(&body.loss)});
    }
    // The tool decides a failover, so only the best target of a switchover is known.
    if view.supervisor.is_some() {
        let best = view.outlook.candidates.iter().find(|candidate| candidate.eligible);
        return json!({"possible": false, "target": best.map(|candidate| &candidate.node)});
    }
    let IfDied::Judged(death) = &view.outlook.if_primary_died else { return json!({}) };
    match &death.then {
        Then::Promotes { to, loss, .. } => {
            json!({"possible": true, "target": to, "loss": loss_word(loss)})
        }
        Then::TooMuch { loss, .. } => json!({"possible": false, "loss": loss_word(loss)}),
        _ => json!({"possible": false}),
    }
}

fn last_move(view: &ClusterView) -> Value {
    let Some(run) = &view.run else { return json!({}) };
    json!({
        "kind": run.body.kind,
        "outcome": run.outcome,
        "rto_ms": run.rto.map(Span::as_millis),
        "loss": run.rpo.as_ref().map(loss_word),
        "confidence": run.outcome.map(|_| run.confidence),
        "from": run.body.demoted(),
        "crossed_border": view.crossed_border,
        "to": run.body.to.node,
        "age_ms": run.ended.map(|ended| view.made.0 - ended.0),
        "failed_step": run.steps.iter().find(|s| s.state == StepState::Failed).map(|s| s.kind),
    })
}

fn loss_word(loss: &LossAssessment) -> &'static str {
    match loss {
        LossAssessment::None { .. } => "none",
        LossAssessment::AtMost { .. } => "at_most",
        LossAssessment::Unknown { .. } => "unknown",
    }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
