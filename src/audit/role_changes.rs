//! Joins the records of one plan (its creation, approvals, confirmation and outcome) into a
//! [`RoleChange`].

use std::collections::VecDeque;

use quorate_model::approval::Authority;
use quorate_model::event::EventFacts;
use quorate_model::history::RoleChange;
use quorate_model::plan::PlanKind;
use quorate_model::record::RecordKind;
use quorate_model::view::{Outcome, StepState};
use quorate_model::{Digest, NodeId, Span, rules};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use crate::stored::Contents;

/// One plan is pending at a time and one runs, so a few are enough.
const PLANS_KEPT: usize = 8;

/// The parts of a record's evidence that concern a plan.
#[derive(Deserialize)]
struct Evidence {
    /// The plan as JSON in the record that creates it, and its digest in later ones.
    #[serde(default)]
    plan: String,
    /// An approver's signature, which names the plan in the same way.
    approval: Option<Box<Evidence>>,
    authority: Option<Authority>,
    reason: Option<String>,
    rto_ms: Option<u64>,
    #[serde(default)]
    steps: Vec<Step>,
}

#[derive(Deserialize)]
struct Step {
    state: StepState,
}

/// The fields that plans of every release have.
#[derive(Deserialize)]
struct Plan {
    kind: PlanKind,
    from: Option<Member>,
    to: Member,
    requested_by: String,
    reason: String,
}

#[derive(Deserialize)]
struct Member {
    node: NodeId,
}

/// The most recent plans of a log that is read in order.
#[derive(Debug, Default)]
pub struct RoleChanges(VecDeque<RoleChange>);

impl RoleChanges {
    /// Takes the next record. If it concerns a plan, returns what is known of that plan so far.
    pub fn observe(&mut self, number: u64, record: &Contents<'_>) -> Option<&RoleChange> {
        if !matches!(record.kind(), RecordKind::Plan | RecordKind::Approval | RecordKind::Outcome) {
            return None;
        }
        let evidence: Evidence = record.evidence()?;
        let evidence = if record.rule == rules::APPROVED { *evidence.approval? } else { evidence };
        if evidence.plan.starts_with('{') {
            self.0.truncate(PLANS_KEPT - 1);
            let change = created(number, &evidence.plan)?;
            let is_own = change.requested_by == record.actor
                || quorate_model::plan::is_policy(&change.requested_by);
            self.0.push_front(RoleChange { origin: record.origin().filter(|_| is_own), ..change });
            return self.0.front();
        }
        // A break-glass signature names another digest than the plan's, but follows its own record.
        let confirms = record.rule == rules::EXECUTED;
        let is_it = |change: &&mut RoleChange| {
            change.plan.as_str() == evidence.plan
                || confirms && change.break_glass && change.executed_by.is_none()
        };
        let change = self.0.iter_mut().find(is_it)?;
        change.record = number;
        match record.rule {
            rules::APPROVAL_REQUESTED => change.approval_required = true,
            rules::APPROVED => {
                change.approved_by.push(record.actor.to_string());
                change
                    .approval_reasons
                    .extend(evidence.reason.map(|reason| (record.actor.to_string(), reason)));
                change.approved_at = Some(record.wall);
            }
            rules::BREAK_GLASS => change.break_glass = true,
            rules::EXECUTED => {
                change.executed_by = Some(record.actor.to_string());
                change.reason = evidence.reason.unwrap_or_default();
                if let Some(authority) = evidence.authority {
                    change.origin.take_if(|_| change.requested_by != authority.requested_by);
                    change.requested_by = authority.requested_by;
                    change.approved_by = authority.approved_by;
                }
            }
            rule if record.kind() == RecordKind::Outcome => {
                change.ended = Some(record.wall);
                change.outcome = Some(outcome(rule));
                change.outage = evidence.rto_ms.map(Span::millis);
                let done = evidence.steps.iter().filter(|step| step.state == StepState::Done);
                change.steps_done = done.count();
                if let Some(EventFacts::PlanEnded(end)) = record.facts() {
                    change.confidence = end.confidence;
                }
            }
            _ => {}
        }
        if change.origin.is_none() && change.requested_by == record.actor {
            change.origin = record.origin();
        }
        Some(change)
    }
}

fn created(number: u64, json: &str) -> Option<RoleChange> {
    let plan: Plan = serde_json::from_str(json).ok()?;
    Some(RoleChange {
        plan: Digest::new(hex::encode(Sha256::digest(json))),
        kind: plan.kind,
        from: plan.from.map(|member| member.node),
        to: plan.to.node,
        reason: plan.reason,
        proposed_by: Some(plan.requested_by.clone())
            .filter(|by| quorate_model::plan::is_policy(by)),
        approval_reasons: Default::default(),
        requested_by: plan.requested_by,
        approval_required: false,
        approved_by: vec![],
        approved_at: None,
        executed_by: None,
        break_glass: false,
        ended: None,
        record: number,
        outcome: None,
        outage: None,
        steps_done: 0,
        confidence: None,
        origin: None,
    })
}

pub fn outcome(rule: u16) -> Outcome {
    match rule {
        rules::VERIFIED => Outcome::Verified,
        rules::UNPROVED => Outcome::Unproved,
        rules::NOT_ROUTED => Outcome::NotRouted,
        rules::ROLLED_BACK => Outcome::RolledBack,
        rules::ABANDONED | rules::OVERTAKEN | rules::DISMISSED | rules::REFUSED => Outcome::Aborted,
        _ => Outcome::Unknown,
    }
}
