//! Dispatches every action, whether it came from a key, the prompt, a menu or a form.

use super::command::Action;
use super::confirm::Confirm;
use super::confirm_removal::Sure;
use super::navigation;
use crate::console::event::{Change, Command};
use crate::console::model::{Model, Overlay, Screen};
use crate::console::screen;
use crate::model::plan::Proposal;
use crate::model::restore::RestoreRequest;
use crate::model::view::ClusterView;
use crate::model::{NodeId, Span};
use crate::wire::node_changes::NodeChange;

/// The message for an Enter that arrived in one burst with the preceding text.
pub(crate) const TOGETHER: &str = "Enter arrived together with the text: press Enter again";

/// Performs an action, or reports why it is unavailable.
pub fn act(model: &mut Model, action: Action, argument: &str) -> Vec<Command> {
    if let Some(why) = action.unavailable(model) {
        model.tell(format!("{}: {why}", action.name()), true);
        return vec![];
    }
    if let Some(done) = screen::act(model, action, argument) {
        let done = done.inspect_err(|why| model.tell(format!("{}: {why}", action.name()), true));
        return done.into_iter().flatten().collect();
    }
    match action {
        Action::Switchover
        | Action::FreeReplay
        | Action::AcceptLoss
        | Action::Failback
        | Action::Resume => {
            return propose(model, argument, action);
        }
        Action::Execute | Action::BreakGlass => {
            if model.place() != Screen::Runbook {
                navigation::to(model, Screen::Plan);
            }
            match model.seen().map(|seen| Confirm::open(&seen.view, model.moment.now)) {
                Some(Ok(mut confirm)) => {
                    confirm.break_glass = action == Action::BreakGlass;
                    confirm.give_reason(argument);
                    model.overlay = Some(Overlay::Confirm(Box::new(confirm)));
                }
                Some(Err(why)) => model.tell(why, true),
                None => {}
            }
        }
        Action::Dismiss => {
            if let Some(digest) = model.screens.runbook.dismissible.clone() {
                (model.calling, model.asked) = (Some(model.moment.now), Some(action));
                return vec![Command::Change(Change::Dismiss(digest))];
            }
        }
        Action::Stage => super::demo::stage(model, argument.parse().ok()),
        Action::Menu => super::menu::open(model, argument == "cluster"),
        Action::SetSetting | Action::ResetSetting => {
            return super::settings::request(model, argument, action == Action::ResetSetting);
        }
        Action::Restore => {
            let (time, reason) = argument.split_once(' ').unwrap_or((argument, ""));
            match super::form::restore_time(time, model.moment.wall) {
                Err(why) => model.tell(format!("restore: {why}"), true),
                Ok(_) if reason.trim().is_empty() => {
                    model.tell("restore: add a reason after the time", true)
                }
                Ok(to_time) => {
                    let restore = Proposal::restore(
                        RestoreRequest { to_time, to_latest: false, timeline: None },
                        None,
                    );
                    model.calling = Some(model.moment.now);
                    return vec![Command::Change(Change::Propose(Proposal {
                        reason: reason.trim().into(),
                        ..restore
                    }))];
                }
            }
        }
        Action::Acknowledge if argument.is_empty() => {
            model
                .tell("acknowledge: add a reason for the audit log, as in :acknowledge TEXT", true);
        }
        Action::Acknowledge => {
            model.calling = Some(model.moment.now);
            return vec![Command::Change(Change::Acknowledge(argument.to_owned()))];
        }
        Action::Hold => {
            let (first, words) = argument.split_once(' ').unwrap_or((argument, ""));
            let lasts = match crate::model::time::parse_duration(first) {
                _ if first == "end" => None,
                // In ":hold 2 hours", the number alone would be seconds.
                Ok(lasts) if !words.trim().is_empty() && first.parse::<f64>().is_err() => {
                    Some(Span::from(lasts))
                }
                _ => {
                    model.tell(
                        "hold: add a duration and a reason, as in :hold 2h network \
                                maintenance",
                        true,
                    );
                    return vec![];
                }
            };
            let reason = if words.is_empty() { "hold ended" } else { words.trim() };
            (model.calling, model.asked) = (Some(model.moment.now), Some(action));
            return vec![Command::Change(Change::Hold(lasts, reason.to_owned()))];
        }
        Action::Verify => {
            model.calling = Some(model.moment.now);
            return vec![Command::Change(Change::Verify)];
        }
        other => {
            return match other.of_a_node() {
                Some(change) => change_node(model, argument, other, change),
                None => navigation::act(model, other, argument),
            };
        }
    }
    vec![]
}

/// Requests a node change. `argument` is the node's name, then an optional reason.
fn change_node(
    model: &mut Model,
    argument: &str,
    action: Action,
    change: NodeChange,
) -> Vec<Command> {
    let (node, words) = argument.split_once(' ').unwrap_or((argument, ""));
    let known = |v: &ClusterView| v.nodes.iter().any(|n| n.node.as_str() == node);
    if !model.view().is_some_and(known) {
        let why = match node {
            "" => format!("{0}: add a node name, as in :{0} NODE [REASON]", action.name()),
            _ => format!("unknown node {node}; no request was sent"),
        };
        model.tell(why, true);
        return vec![];
    }
    let reason = match words.trim() {
        "" => "requested in the console".to_owned(),
        words => words.to_owned(),
    };
    let node = NodeId::new(node);
    if change == NodeChange::Remove
        && let Some(view) = model.view()
    {
        if view.primary.as_ref() == Some(&node) {
            model.tell(format!("{node} is the primary: switch over first"), true);
            return vec![];
        }
        let sure = Sure::ask(view, node, reason, model.moment.now);
        model.overlay = Some(Overlay::Sure(Box::new(sure)));
        return vec![];
    }
    model.calling = Some(model.moment.now);
    vec![Command::Change(Change::Node(change, node, reason))]
}

/// Requests a plan. `argument` is a node name, if the command takes one, then a reason.
fn propose(model: &mut Model, argument: &str, action: Action) -> Vec<Command> {
    let takes_a_node =
        matches!(action, Action::Switchover | Action::FreeReplay | Action::AcceptLoss);
    let (node, words) = if takes_a_node {
        argument.split_once(' ').unwrap_or((argument, ""))
    } else {
        ("", argument)
    };
    let to = (!node.is_empty()).then(|| NodeId::new(node));
    if let Some(to) = &to
        && let Some(view) = model.view()
        && !view.nodes.iter().any(|n| n.node == *to)
    {
        model.tell(format!("there is no node {to} in {}; no request was sent", view.name), true);
        return vec![];
    }
    let words = words.trim();
    let reason = if words.is_empty() { "requested in the console" } else { words };
    model.calling = Some(model.moment.now);
    vec![Command::Change(Change::Propose(Proposal {
        to,
        reason: reason.to_owned(),
        accept_unknown_loss: action == Action::AcceptLoss,
        free_replay: action == Action::FreeReplay,
        failback: action == Action::Failback,
        resume: action == Action::Resume,
        ..Proposal::default()
    }))]
}
