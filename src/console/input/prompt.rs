//! The one-line command prompt, with its history and completion.

use crossterm::event::{KeyCode, KeyEvent};
use tui_input::Input;

use super::command::Action;
use super::line;
use super::palette::{TOGETHER, act};
use crate::event::Command;
use crate::model::{Model, Overlay};

const HISTORY_MAX: usize = 100;

/// Handles a key. `recalled` counts back in the history, and is 0 for a new line.
pub(crate) fn on_key(
    model: &mut Model,
    key: &KeyEvent,
    mut input: Input,
    mut recalled: usize,
) -> Vec<Command> {
    match key.code {
        KeyCode::Enter if input.value().trim().is_empty() => return vec![],
        KeyCode::Backspace if input.value().is_empty() => return vec![],
        KeyCode::Enter => {
            let text = input.value().trim().to_owned();
            let is_whole = Action::by_name(text.split(' ').next().unwrap_or_default()).is_some();
            match Action::parse(&text) {
                // A command that makes changes runs only by its full name, so a prefix is completed.
                Ok((action, rest)) if action.is_mutating() && !is_whole => {
                    input = Input::new(format!("{} {rest}", action.name()));
                }
                Ok((action, _)) if action.is_mutating() && model.burst.1 > 1 => {
                    model.tell(TOGETHER, true)
                }
                Ok((action, rest)) => {
                    remember(model, &text);
                    return act(model, action, rest);
                }
                Err(why) => model.tell(format!("{why}; nothing was done"), true),
            }
        }
        KeyCode::Up | KeyCode::Down => {
            let history = &model.typing.history;
            let wanted =
                if key.code == KeyCode::Up { recalled + 1 } else { recalled.saturating_sub(1) };
            // A line that was typed is not replaced.
            if wanted <= history.len() && (recalled > 0 || input.value().is_empty()) {
                recalled = wanted;
                input =
                    Input::new(history.get(history.len() - wanted).cloned().unwrap_or_default());
            }
        }
        KeyCode::Tab => complete(model, &mut input),
        _ => line::edit(&mut input, key),
    }
    model.overlay = Some(Overlay::Palette { input, selected: recalled });
    vec![]
}

fn remember(model: &mut Model, text: &str) {
    let history = &mut model.typing.history;
    history.retain(|earlier| earlier != text);
    history.drain(..(history.len() + 1).saturating_sub(HISTORY_MAX));
    history.push(text.to_owned());
}

/// Appends what all completions have in common.
fn complete(model: &Model, input: &mut Input) {
    let all = completions(model, input.value());
    let Some(first) = all.first() else { return };
    let ends = first.char_indices().map(|(at, _)| at).chain([first.len()]);
    let common = ends.filter(|end| all.iter().all(|word| word.starts_with(&first[..*end]))).max();
    let typed = input.value().rsplit(' ').next().unwrap_or_default().len();
    let space = if all.len() == 1 && !first.ends_with('=') { " " } else { "" };
    *input =
        Input::new(format!("{}{}{space}", input.value(), &first[typed..common.unwrap_or(typed)]));
}

/// The words that the last word of `text` may become.
pub(crate) fn completions(model: &Model, text: &str) -> Vec<String> {
    let words: Vec<&str> = text.split(' ').collect();
    let runbooks = || model.view().into_iter().flat_map(|view| &view.runbooks.available);
    let mut all: Vec<String> = match (Action::by_name(words[0]), words.as_slice()) {
        (_, [_]) => {
            let offered = Action::ALL
                .iter()
                .filter(|action| action.is_offered(model) && !action.is_reserved());
            offered.map(|action| action.label().to_owned()).collect()
        }
        (Some(action), [_, _]) if action.takes_node() => ranked_nodes(model),
        (Some(Action::Start | Action::Runbook), [_, _]) => {
            runbooks().map(|runbook| runbook.id.clone()).collect()
        }
        (Some(Action::Start), [_, id, ..]) => {
            let params =
                runbooks().filter(|runbook| runbook.id == *id).flat_map(|runbook| &runbook.params);
            params.map(|param| format!("{}=", param.name)).collect()
        }
        (Some(Action::Cluster), [_, _]) => model.clusters.keys().map(ToString::to_string).collect(),
        (Some(action), [_, _]) if action.is_of_region() || action == Action::Region => {
            model.regions()
        }
        _ => vec![],
    };
    all.retain(|word| word.starts_with(words[words.len() - 1]));
    all
}

/// The nodes of the current cluster, best candidate first.
pub(super) fn ranked_nodes(model: &Model) -> Vec<String> {
    let Some(view) = model.view() else { return vec![] };
    let mut nodes: Vec<_> = view.nodes.iter().map(|node| &node.node).collect();
    nodes.sort_by_key(|node| {
        let candidate = view.outlook.candidates.iter().find(|candidate| candidate.node == **node);
        candidate.map(|candidate| candidate.rank).filter(|rank| *rank > 0).unwrap_or(u32::MAX)
    });
    nodes.into_iter().map(ToString::to_string).collect()
}
