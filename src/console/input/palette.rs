//! The command palette: completion of typed commands, and dispatch of every action.

use crossterm::event::{KeyCode, KeyEvent};
use tui_input::Input;
use tui_input::backend::crossterm::EventHandler as _;

use super::command::Action;
use super::confirm::Confirm;
use super::confirm_removal::Sure;
use super::{navigation, runbook_commands};
use crate::console::event::{Change, Command};
use crate::console::model::{Model, Overlay, Screen};
use crate::model::plan::Proposal;
use crate::model::view::ClusterView;
use crate::model::{NodeId, Span};
use crate::wire::node_changes::NodeChange;

/// The longest line that can be typed, in bytes.
pub(crate) const TYPED_MAX: usize = 400;
/// The message for an Enter that arrived in one burst with the preceding text.
pub(crate) const TOGETHER: &str = "Enter arrived together with the text: press Enter again";

pub(crate) fn on_palette(
    model: &mut Model,
    key: &KeyEvent,
    mut input: Input,
    mut selected: usize,
) -> Vec<Command> {
    match key.code {
        KeyCode::Enter => {
            let text = input.value().trim().to_owned();
            if text.is_empty() {
                return vec![];
            }
            let whole = Action::by_name(text.split(' ').next().unwrap_or_default());
            // A suggestion selected with the arrow keys counts as typed.
            let gone_to = offered(model, &text).get(selected).copied().filter(|_| selected > 0);
            let parsed = match gone_to.filter(|_| whole.is_none()) {
                Some(action) => Ok((action, "")),
                None => Action::parse(&text),
            };
            match parsed {
                // A command that makes changes runs only by its full name. A prefix is completed
                // instead.
                Ok((action, rest)) if action.is_mutating() && whole.is_none() => {
                    let input = Input::new(format!("{} {rest}", action.name()));
                    model.overlay = Some(Overlay::Palette { input, selected: 0 });
                }
                // Enter arrived with the text, as in an unbracketed paste.
                Ok((action, _)) if action.is_mutating() && model.burst.1 > 1 => {
                    model.tell(TOGETHER, true);
                    model.overlay = Some(Overlay::Palette { input, selected });
                }
                Ok((action, rest)) => return act(model, action, rest),
                Err(why) => {
                    model.tell(format!("{why}; nothing was done"), true);
                    model.overlay = Some(Overlay::Palette { input, selected });
                }
            }
            return vec![];
        }
        KeyCode::Backspace if input.value().is_empty() => return vec![],
        KeyCode::Up => selected = selected.saturating_sub(1),
        KeyCode::Down => {
            selected = (selected + 1).min(offered(model, input.value()).len().saturating_sub(1));
        }
        KeyCode::Tab => {
            if let Some((action, nodes)) = nodes_meant(model, input.value()) {
                if let Some(node) = nodes.first() {
                    input = Input::new(format!("{} {node} ", action.name()));
                }
            } else if let Some(action) = offered(model, input.value()).get(selected) {
                input = Input::new(format!("{} ", action.name()));
                selected = 0;
            }
        }
        _ => {
            let before = input.value().len();
            if before < TYPED_MAX || key.code == KeyCode::Backspace {
                input.handle_event(&crossterm::event::Event::Key(*key));
            }
            if input.value().len() != before {
                selected = 0;
            }
        }
    }
    model.overlay = Some(Overlay::Palette { input, selected });
    vec![]
}

/// Completions for a command's node argument, with candidates first, by rank. `None` if the input
/// is not at a node argument.
pub fn nodes_meant(model: &Model, input: &str) -> Option<(Action, Vec<NodeId>)> {
    let (word, rest) = input.split_once(' ')?;
    let action = Action::by_name(word).filter(|a| a.takes_node())?;
    let view = model.view()?;
    let rank = |node: &NodeId| {
        let candidate = view.outlook.candidates.iter().find(|c| c.node == *node);
        candidate.map(|c| c.rank).filter(|rank| *rank > 0).unwrap_or(u32::MAX)
    };
    let begins = |node: &NodeId| !rest.contains(' ') && node.as_str().starts_with(rest);
    let mut nodes: Vec<NodeId> = view.nodes.iter().map(|n| n.node.clone()).collect();
    nodes.retain(begins);
    nodes.sort_by_key(rank);
    Some((action, nodes))
}

/// The commands whose names match the input, best first. Descriptions are not matched.
pub fn suggestions(input: &str) -> Vec<Action> {
    use nucleo_matcher::pattern::{CaseMatching, Normalization, Pattern};
    use nucleo_matcher::{Config, Matcher, Utf32Str};
    let word = input.split(' ').next().unwrap_or_default();
    let pattern = Pattern::parse(word, CaseMatching::Ignore, Normalization::Smart);
    let mut matcher = Matcher::new(Config::DEFAULT);
    let mut scored: Vec<(bool, u32, usize, Action)> = Action::ALL
        .iter()
        .enumerate()
        .filter_map(|(i, action)| {
            let mut buffer = Vec::new();
            let score = pattern.score(Utf32Str::new(action.name(), &mut buffer), &mut matcher)?;
            Some((action.name().starts_with(word), score, i, *action))
        })
        .collect();
    scored.sort_by(|a, b| b.0.cmp(&a.0).then(b.1.cmp(&a.1)).then(a.2.cmp(&b.2)));
    scored.into_iter().map(|(.., action)| action).collect()
}

/// The suggestions that this user is offered.
pub(crate) fn offered(model: &Model, input: &str) -> Vec<Action> {
    suggestions(input).into_iter().filter(|action| action.is_offered(model)).collect()
}

/// Performs an action, or reports why it is unavailable.
pub fn act(model: &mut Model, action: Action, argument: &str) -> Vec<Command> {
    if let Some(why) = action.unavailable(model) {
        model.tell(format!("{}: {why}", action.name()), true);
        return vec![];
    }
    navigation::enter_selected_cluster(model, action);
    if let Some(commands) = super::evacuation::act(model, action, argument) {
        return commands;
    }
    if let Some(commands) = super::incident_commands::act(model, action, argument) {
        return commands;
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
        _ if action.is_guided() => return runbook_commands::act(model, action, argument),
        Action::Dismiss => {
            let view = model.view();
            let runs = view.and_then(|v| v.run.as_ref()).filter(|run| run.outcome.is_none());
            let waits = view.and_then(|v| v.plan.as_ref()).map(|plan| plan.digest());
            if let Some(digest) = runs.map(|run| run.plan.clone()).or(waits) {
                model.calling = Some(model.moment.now);
                model.asked = Some(action);
                return vec![Command::Change(Change::Dismiss(digest))];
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
