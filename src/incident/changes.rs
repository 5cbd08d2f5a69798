//! Collects every change of a cluster from its audit log: plans, and what operators did without one.

use std::collections::{BTreeMap, VecDeque};

use quorate_audit::stored::Contents;
use quorate_model::event::{EventFacts, Loss};
use quorate_model::history::{Change, RoleChange};
use quorate_model::plan::Plan;
use quorate_model::record::RecordKind;
use quorate_model::remedy::{Intervention, Remedy};
use quorate_model::text::shortened;
use quorate_model::view::Outcome;
use quorate_model::wording::joined;
use quorate_model::{Digest, NodeId, rules};
use quorate_presentation::number;
use serde::Deserialize;

const CHANGES_MAX: usize = 20_000;
/// As many as `RoleChanges` follows.
const TITLES_MAX: usize = 8;
const TEXT_MAX: usize = 400;

#[derive(Deserialize)]
struct Created {
    plan: String,
}

#[derive(Deserialize)]
struct Copied {
    #[serde(rename = "copy")]
    _id: serde::de::IgnoredAny,
}

/// The request for an intervention has a reason, and the record of its end an outcome.
#[derive(Deserialize)]
struct Intervened {
    node: NodeId,
    remedy: Remedy,
    reason: Option<String>,
    outcome: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Oldest first.
    pub(super) all: VecDeque<Change>,
    titles: VecDeque<(Digest, String)>,
    /// The reason of each user's last intervention.
    reasons: BTreeMap<String, String>,
}

/// A change of settings has its values, which a plan's title lacks.
fn title(plan: &Plan) -> String {
    let changes = plan.maintenance.iter().flat_map(|wanted| &wanted.changes);
    let values = changes.map(|(name, value)| match value {
        Some(value) => format!("{name} = {value}"),
        None => format!("reset {name}"),
    });
    Some(joined(values, ", ")).filter(|all| !all.is_empty()).unwrap_or_else(|| plan.title())
}

fn with_reason(name: &str, reason: Option<&String>) -> String {
    match reason.filter(|reason| !reason.is_empty()) {
        Some(reason) => format!("{name} (“{reason}”)"),
        None => name.into(),
    }
}

/// Without a `title`, it is named after its kind and its nodes.
pub fn change_of_plan(plan: &RoleChange, title: Option<String>, loss: Option<Loss>) -> Change {
    let from = plan.from.as_ref().map(|from| format!("{from} → ")).unwrap_or_default();
    let mut who = match plan.proposed_by.as_ref().filter(|by| **by != plan.requested_by) {
        Some(policy) => format!("proposed by {policy}, requested by {}", plan.requested_by),
        None => format!("requested by {}", plan.requested_by),
    };
    let approvers =
        plan.approved_by.iter().map(|name| with_reason(name, plan.approval_reasons.get(name)));
    who += &match plan.executed_by.as_ref().map(|by| with_reason(by, Some(&plan.reason))) {
        None => ", run automatically".to_owned(),
        Some(by) if plan.break_glass => format!(", BREAK-GLASS by {by}"),
        Some(by) if plan.approved_by.is_empty() => format!(", no approver, executed by {by}"),
        Some(by) => format!(", approved by {}, executed by {by}", joined(approvers, " and ")),
    };
    let pause = plan.outage.filter(|outage| outage.0 > 0).map(number::span);
    let result = match (plan.outcome, loss.filter(|_| !plan.kind.keeps_primary()), &pause) {
        (Some(Outcome::Verified), Some(Loss::Unknown), _) => "loss unknown".into(),
        (Some(Outcome::Verified), Some(Loss::AtMostBytes(most)), _) => {
            format!("lost ≤ {}", number::bytes(most))
        }
        (Some(Outcome::Verified), Some(Loss::None), _) if !plan.kind.is_planned() => {
            "no loss".into()
        }
        (Some(Outcome::Verified), _, Some(pause)) => format!("{pause} pause"),
        (Some(Outcome::Verified), ..) => "done".into(),
        (outcome, ..) => outcome.map_or("running", |outcome| outcome.word()).into(),
    };
    let pause = pause.map(|pause| format!("; {pause} without writes")).unwrap_or_default();
    Change {
        record: plan.record,
        at: plan.ended.unwrap_or_default(),
        what: title.unwrap_or_else(|| format!("{} {from}{}", plan.kind.word(), plan.to)),
        by: plan.requested_by.clone(),
        approved_by: plan.approved_by.clone(),
        is_break_glass: plan.break_glass,
        is_done: plan.outcome == Some(Outcome::Verified),
        result,
        detail: format!("plan {}, {who}{pause}", plan.plan.short()),
    }
}

impl Changes {
    /// Takes the next record, with what is known of its plan.
    pub(super) fn read(&mut self, number: u64, record: &Contents<'_>, plan: Option<&RoleChange>) {
        let done = || Change {
            record: number,
            at: record.wall,
            what: shortened(&record.text, TEXT_MAX),
            by: record.actor.to_string(),
            is_done: true,
            result: "done".into(),
            ..Change::default()
        };
        let change = match plan {
            Some(plan) => self.of_plan(record, plan),
            None if record.rule == rules::INTERVENTION => self.of_intervention(record, done()),
            None if record.rule == rules::EXECUTED => None,
            // A copy of the data is no change of the cluster, but an auditor has to know of it.
            None if record.rule == rules::BACKUP => {
                record.evidence::<Copied>().map(|_| Change { result: "requested".into(), ..done() })
            }
            None => rules::OPERATORS_CHANGES.contains(&record.rule).then(done),
        };
        self.all.extend(change);
        self.all.drain(..self.all.len().saturating_sub(CHANGES_MAX));
    }

    fn of_plan(&mut self, record: &Contents<'_>, plan: &RoleChange) -> Option<Change> {
        if record.kind() != RecordKind::Outcome {
            let whole: Plan = serde_json::from_str(&record.evidence::<Created>()?.plan).ok()?;
            self.titles.truncate(TITLES_MAX - 1);
            self.titles.push_front((plan.plan.clone(), shortened(&title(&whole), TEXT_MAX)));
            return None;
        }
        let title = self.titles.iter().find(|(digest, _)| *digest == plan.plan);
        let loss = match record.facts() {
            Some(EventFacts::PlanEnded(end)) => Some(end.loss),
            _ => None,
        };
        Some(change_of_plan(plan, title.map(|(_, title)| title.clone()), loss))
    }

    fn of_intervention(&mut self, record: &Contents<'_>, done: Change) -> Option<Change> {
        let Intervened { node, remedy, reason, outcome } = record.evidence()?;
        self.reasons.extend(reason.map(|reason| (done.by.clone(), reason)));
        let result = outcome.filter(|outcome| outcome != "refused")?;
        let asked = Intervention { node, remedy, reason: String::new() }.describe();
        let detail =
            format!("{}, by {}", done.what, with_reason(&done.by, self.reasons.get(&done.by)));
        let is_done = result == "done";
        // The agent may have done less than was asked.
        let what = if is_done { &done.what } else { &asked };
        Some(Change { what: what.to_owned(), is_done, result, detail, ..done })
    }
}
