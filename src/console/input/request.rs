//! The requests that take several values. A form fills in `Values` from its fields, and the prompt parses them
//! from its line, so that both ways have the same checks.

use std::collections::BTreeMap;

use quorate_client::node_changes::NodeChange;
use quorate_model::maintenance::{Changes, Maintenance};
use quorate_model::plan::Proposal;
use quorate_model::restore::RestoreRequest;
use quorate_model::runbook::RunbookRequest;
use quorate_model::{NodeId, Span, WallTime};

use super::command::Action;
use super::confirm_removal::Sure;
use super::{evacuation, form, settings};
use crate::event::Change;
use crate::model::{Model, Overlay};
use crate::screen::{self, Done};

pub(super) const NO_REASON: &str = "requested in the console";

#[derive(Debug, Default)]
pub(super) struct Values {
    /// A node, a region or a runbook; empty if none is named.
    pub(super) subject: String,
    pub(super) reason: String,
    pub(super) count: Option<u32>,
    pub(super) lasts: Option<Span>,
    pub(super) time: Option<WallTime>,
    pub(super) changes: Option<Changes>,
    pub(super) params: BTreeMap<String, String>,
}

/// In `2 hours`, the number alone would be seconds, so a duration needs its unit.
pub(super) fn duration(word: &str) -> Option<Span> {
    let is_one_word = word.parse::<f64>().is_err() && !word.contains(' ');
    quorate_model::time::parse_duration(word).ok().filter(|_| is_one_word).map(Span::from)
}

impl Values {
    pub(super) fn parse(action: Action, line: &str, now: WallTime) -> Result<Self, String> {
        let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
        let mut values = Self { reason: rest.trim().into(), ..Self::default() };
        let has_reason = !values.reason.is_empty();
        match action {
            Action::Hold if first == "end" => {}
            Action::Hold => {
                let usage = "add a duration and a reason, as in :hold 2h network maintenance";
                values.lasts = Some(duration(first).filter(|_| has_reason).ok_or(usage)?);
            }
            Action::Restore => {
                values.time = Some(form::restore_time(first, now)?);
                has_reason.then_some(()).ok_or("add a reason after the time")?;
            }
            Action::SetSetting | Action::ResetSetting => {
                let (changes, reason) =
                    settings::with_reason(line, action == Action::ResetSetting)?;
                values.changes = Some(changes);
                values.reason = reason.into();
            }
            // Their first word may be an option of the client.
            Action::Psql | Action::RedisCli => {}
            _ if action.takes_node() => values.subject = first.into(),
            _ => values.reason = line.trim().into(),
        }
        Ok(values)
    }
}

/// Sends the request, or opens its confirmation; `None` if the command is not one of these.
pub(super) fn send(model: &mut Model, action: Action, values: Values) -> Option<Done> {
    use Action::*;
    let Values { subject, reason, lasts, time, changes, params, count: _ } = values;
    let reason = if reason.is_empty() { NO_REASON.into() } else { reason };
    let view = model.view()?;
    let node = view.nodes.iter().map(|node| &node.node).find(|id| id.as_str() == subject).cloned();
    let change = match action {
        _ if action.is_of_region() => {
            return Some(evacuation::request(model, action, &subject, &reason));
        }
        Start => Change::Runbook(RunbookRequest::Start { runbook: subject, params }),
        Hold => Change::Hold(lasts, reason),
        Restore => {
            let restore = RestoreRequest { to_time: time?, to_latest: false, timeline: None };
            Change::Propose(Proposal { reason, ..Proposal::restore(restore, None) })
        }
        _ if action.takes_node() && node.is_none() && !subject.is_empty() => {
            return Some(Err(format!(
                "there is no node {subject} in {}; no request was sent",
                view.name
            )));
        }
        Switchover | FreeReplay | AcceptLoss | Failback | Resume | SetSetting | ResetSetting => {
            Change::Propose(Proposal {
                to: node,
                reason,
                accept_unknown_loss: action == AcceptLoss,
                free_replay: action == FreeReplay,
                failback: action == Failback,
                resume: action == Resume,
                maintenance: changes
                    .map(|changes| Box::new(Maintenance { changes, ..Maintenance::default() })),
                ..Proposal::default()
            })
        }
        _ => match (action.of_a_node()?, node) {
            (_, None) => {
                return Some(Err(format!(
                    "add a node name, as in :{} NODE [REASON]",
                    action.name()
                )));
            }
            (NodeChange::Remove, Some(node)) => return Some(confirm_removal(model, node, reason)),
            (change, Some(node)) => Change::Node(change, node, reason),
        },
    };
    Some(screen::send(model, action, change))
}

fn confirm_removal(model: &mut Model, node: NodeId, reason: String) -> Done {
    let view = model.view().filter(|view| view.primary.as_ref() != Some(&node));
    let view = view.ok_or(format!("{node} is the primary: switch over first"))?;
    model.overlay = Some(Overlay::Sure(Box::new(Sure::ask(view, node, reason, model.moment.now))));
    Ok(None)
}
