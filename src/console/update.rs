//! The pure update function: applies an event to the model and returns the commands to perform.

use crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use quorate_client::node_changes::NodeChange;
use quorate_model::Span;
use tui_input::Input;

use crate::event::{Change, Command, Event, Moment};
use crate::input::command::Action;
use crate::input::confirm::{Confirm, Entered, Field};
use crate::input::confirm_removal::Sure;
use crate::input::keymap::{Found, Key};
use crate::input::palette::{TOGETHER, act};
use crate::input::{form, line, menu, navigation, prompt};
use crate::model::{Model, Overlay, Screen, Seen};
use crate::state::arrivals::{on_changed, on_reply, on_view};
use crate::state::planes;
use crate::{screen, view};

/// More keys than this, each within [`BURST_GAP`] of the previous one, count as an unbracketed
/// paste.
const BURST_KEYS: u32 = 20;
pub(super) const BURST_GAP: Span = Span::millis(3);
/// How long a success message is shown. An error stays until a key is pressed.
const MESSAGE_DURATION: Span = Span::secs(4);

/// Applies one event to the model and returns the commands to perform.
pub fn update(model: &mut Model, moment: Moment, event: Event) -> Vec<Command> {
    model.moment = moment;
    model.mark_stale_clusters();
    if model.told.as_ref().is_some_and(|t| !t.bad && moment.now.since(t.at) > MESSAGE_DURATION) {
        model.told = None;
    }
    let was_choosing = is_choosing(model);
    let mut commands = match event {
        Event::Key(key) => on_key(model, &key),
        Event::Paste(text) => {
            on_paste(model, &text);
            vec![]
        }
        Event::Wheel(_) | Event::Click(..) if is_small(model) => vec![],
        Event::Wheel(down) if model.overlay.is_none() => {
            navigation::moved(model, if down { Action::Next } else { Action::Previous });
            vec![]
        }
        Event::Click(x, y) if model.overlay.is_none() => {
            navigation::pointed(model, x, y);
            vec![]
        }
        Event::Wheel(_) | Event::Click(..) | Event::Tick => vec![],
        Event::Resize(width, height) => {
            model.size = (width, height);
            if is_small(model) {
                // The dialog is no longer readable, so its input must be typed again.
                match &mut model.overlay {
                    Some(Overlay::Confirm(confirm)) => confirm.typed.clear(),
                    Some(Overlay::Sure(sure)) => sure.typed.clear(),
                    Some(Overlay::Evacuation(dialog)) => dialog.typed.clear(),
                    _ => {}
                }
            }
            vec![]
        }
        Event::Link(endpoint, link) => {
            planes::on_link(model, endpoint, link);
            vec![]
        }
        Event::May(endpoint, granted) => {
            let endpoint = &mut model.doors[endpoint];
            endpoint.access = endpoint.own_access.min(granted);
            vec![]
        }
        Event::Permissions(endpoint, words) => {
            model.doors[endpoint].permissions =
                quorate_access::permissions::Permissions::parse(&words);
            vec![]
        }
        Event::View(endpoint, view) => on_view(
            model,
            Seen { view: view.into(), at: moment.now, older: Span::ZERO, door: endpoint },
        ),
        Event::Late(endpoint, view, by) => {
            let at = quorate_model::Timestamp(moment.now.0.saturating_sub(by.0));
            on_view(model, Seen { view: view.into(), at, older: Span::ZERO, door: endpoint })
        }
        Event::Reply(endpoint, reply) => {
            on_reply(model, reply, endpoint == model.door_number());
            planes::prefix_plane_name(model, endpoint);
            vec![]
        }
        Event::Changed(endpoint, ended) => {
            on_changed(model, ended, endpoint == model.door_number());
            planes::prefix_plane_name(model, endpoint);
            vec![]
        }
        Event::Records(cluster, Ok(records)) => {
            model.store_older_records(&cluster, records);
            vec![]
        }
        Event::Records(_, Err(why)) => {
            model.older_records_failed();
            model.tell(format!("could not fetch older records: {why}"), true);
            vec![]
        }
        Event::Auditor => {
            // Only as the first screen: not after a reconnection, or once a key was pressed.
            if model.screen == Screen::Cluster && model.burst.1 == 0 && !model.settled {
                model.go_to(Screen::Auditor);
            }
            vec![]
        }
        Event::Read(reading, found) => {
            model.on_read(&reading, found.map(|found| *found));
            vec![]
        }
        Event::Drill(progress) => {
            screen::drill::on_drill(model, *progress);
            vec![]
        }
        Event::Proved(proved) => {
            model.tell(proved.lines.join("; "), !proved.passed);
            // The war room hides names.
            if model.place() != Screen::WarRoom {
                model.overlay.get_or_insert(Overlay::Proved(proved));
            }
            vec![]
        }
        Event::Progress(step) => {
            model.starting.push(step);
            vec![]
        }
        Event::Failed(why) => {
            model.tell(why, true);
            vec![]
        }
        Event::Told(text) => {
            model.tell(text, false);
            vec![]
        }
    };
    if !was_choosing && is_choosing(model) {
        screen::runbook::commands::pin(model);
    }
    if model.overlay.is_none() {
        model.typing.behind = 0;
    }
    invalidate_confirmation(model);
    // Unfreezing the display ends a replay.
    model.replay.take_if(|_| model.frozen.is_none());
    commands.extend(model.request_reading());
    commands.extend(model.component().after_event(model));
    model.follow_remedy(&commands);
    commands
}

/// Whether the user is putting a command together.
fn is_choosing(model: &Model) -> bool {
    matches!(model.overlay, Some(Overlay::Palette { .. } | Overlay::Menu(_) | Overlay::Form(_)))
}

/// Whether keys go into a text field.
fn is_typing(model: &Model) -> bool {
    use Overlay::{Confirm, Evacuation, Filter, Form, Palette, Sure};
    matches!(
        model.overlay,
        Some(Confirm(_) | Sure(_) | Evacuation(_) | Palette { .. } | Filter(_) | Form(_))
    )
}

fn is_small(model: &Model) -> bool {
    model.size.0 < view::SIZE_MIN.0 || model.size.1 < view::SIZE_MIN.1
}

/// Invalidates an open confirmation dialog if the state that it was opened for has changed.
fn invalidate_confirmation(model: &mut Model) {
    let Some(Overlay::Confirm(confirm)) = &model.overlay else { return };
    let Some((view, age)) = model.seen().map(|s| &s.view).zip(model.age()) else { return };
    let broken = confirm.broken_by(view, age);
    if let Some(Overlay::Confirm(confirm)) = &mut model.overlay
        && confirm.broken.is_none()
        && let Some(broken) = broken
    {
        confirm.typed.clear();
        confirm.broken = Some(broken);
    }
}

fn on_paste(model: &mut Model, text: &str) {
    match &mut model.overlay {
        Some(Overlay::Confirm(confirm)) if confirm.field == Field::Reason => {
            model.typing.change(&mut confirm.typed, |input| line::paste(input, text));
        }
        Some(Overlay::Form(form)) => form.paste(text),
        Some(Overlay::Confirm(confirm)) => {
            confirm.typed.clear();
            "pasting is not accepted here: type the name".clone_into(&mut confirm.hint);
        }
        Some(Overlay::Sure(sure)) => {
            sure.typed.clear();
            "pasting is not accepted here: type the name".clone_into(&mut sure.hint);
        }
        Some(Overlay::Evacuation(dialog)) => {
            dialog.typed.clear();
            "pasting is not accepted here: type the name".clone_into(&mut dialog.hint);
        }
        Some(Overlay::Palette { input, .. } | Overlay::Filter(input)) => {
            line::paste(input, text);
            let text = input.value().to_owned();
            if matches!(model.overlay, Some(Overlay::Filter(_))) {
                let place = model.place();
                model.filters.insert(place, text);
            }
        }
        _ => model.tell("pasted text was ignored", false),
    }
}

fn on_key(model: &mut Model, key: &KeyEvent) -> Vec<Command> {
    if key.kind == KeyEventKind::Release {
        return vec![];
    }
    // Ctrl-C quits from every screen, in every connection state.
    if key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL) {
        return vec![Command::Quit];
    }
    // Ignore keys while the terminal is too small to show their effect.
    if is_small(model) {
        // While an input line is open, `q` is text and must not quit.
        let leaves = key.code == KeyCode::Char('q') && !is_typing(model);
        return if leaves { vec![Command::Quit] } else { vec![] };
    }
    let (last, count) = model.burst;
    model.burst =
        (model.moment.now, if model.moment.now.since(last) > BURST_GAP { 1 } else { count + 1 });
    // A burst of characters is harmless in a free-text field.
    let is_free_text = match &model.overlay {
        Some(Overlay::Confirm(confirm)) => confirm.field == Field::Reason,
        other => {
            matches!(other, Some(Overlay::Palette { .. } | Overlay::Filter(_) | Overlay::Form(_)))
        }
    };
    if model.burst.1 > BURST_KEYS && !(is_free_text && matches!(key.code, KeyCode::Char(_))) {
        // The line break of a paste separates words. A slow link batches keys too, so say what happened.
        let is_enter = key.code == KeyCode::Enter;
        on_paste(model, if is_enter { " " } else { "" });
        if is_free_text && is_enter {
            model.tell(TOGETHER, true);
        }
        return vec![];
    }
    // A key press dismisses the error message.
    if model.told.as_ref().is_some_and(|t| t.bad) && model.overlay.is_none() {
        model.told = None;
    }
    let edits = is_typing(model) && line::alt_edit(key).is_some();
    let escape = key.code == KeyCode::Esc || key.modifiers.contains(KeyModifiers::ALT) && !edits;
    match model.overlay.take() {
        None => on_page(model, key),
        Some(Overlay::Filter(_)) if escape => {
            model.filters.remove(&model.place());
            vec![]
        }
        Some(_) if escape => vec![],
        Some(Overlay::Help { scroll, filter }) => on_help(model, key, scroll, filter),
        Some(Overlay::ReadAll { scroll }) => on_read_all(model, key, scroll),
        Some(Overlay::Refused(why)) => {
            let text = format!("refused by {}: {}", why.check, why.why);
            on_answer(model, key, Overlay::Refused(why), text)
        }
        Some(Overlay::Unknown(what)) => {
            let text = format!("outcome unknown: {what}");
            on_answer(model, key, Overlay::Unknown(what), text)
        }
        Some(Overlay::Verified(proof)) => {
            let text = proof.text();
            on_answer(model, key, Overlay::Verified(proof), text)
        }
        Some(Overlay::Proved(proved)) => {
            let text = proved.lines.join("\n");
            on_answer(model, key, Overlay::Proved(proved), text)
        }
        Some(Overlay::Filter(input)) => on_filter(model, key, input),
        Some(Overlay::Palette { input, selected }) => prompt::on_key(model, key, input, selected),
        Some(Overlay::Menu(open)) => menu::on_key(model, key, open),
        Some(Overlay::Form(open)) => form::on_key(model, key, open),
        Some(Overlay::Confirm(confirm)) => on_confirm(model, key, confirm),
        Some(Overlay::Sure(sure)) => on_confirm_removal(model, key, sure),
        Some(Overlay::Evacuation(dialog)) => crate::input::evacuation::on_key(model, key, dialog),
    }
}

fn on_page(model: &mut Model, key: &KeyEvent) -> Vec<Command> {
    let Some(key) = Key::from_event(key) else { return vec![] };
    let (mut keys, since) = model.prefix.take().unwrap_or((vec![], model.moment.now));
    let begun = !keys.is_empty();
    keys.push(key);
    match model.keymap.find(&keys) {
        Found::Action(Action::Stage) if model.screens.demo.is_none() => vec![],
        Found::Action(action) => act(model, action, ""),
        Found::Prefix => {
            model.prefix = Some((keys, since));
            vec![]
        }
        Found::Nothing if begun && model.keymap.action(key) == Some(Action::Quit) => {
            vec![Command::Quit]
        }
        // Esc or an unbound key only cancels the sequence.
        Found::Nothing => vec![],
    }
}

/// The action bound to a single key, for dialogs without an input field.
fn bound(model: &Model, key: &KeyEvent) -> Option<Action> {
    Key::from_event(key).and_then(|k| model.keymap.action(k))
}

fn scroll_by(model: &Model, key: &KeyEvent, scroll: usize) -> Option<usize> {
    let by = match key.code {
        KeyCode::Down => 1,
        KeyCode::Up => -1,
        KeyCode::PageDown => 10,
        KeyCode::PageUp => -10,
        KeyCode::Home => isize::MIN,
        KeyCode::End => isize::MAX,
        _ => return None,
    };
    Some(match by {
        isize::MIN => 0,
        isize::MAX => view::scroll_max(model),
        by => scroll.saturating_add_signed(by).min(view::scroll_max(model)),
    })
}

fn on_help(model: &mut Model, key: &KeyEvent, scroll: usize, mut filter: String) -> Vec<Command> {
    model.overlay = Some(Overlay::Help { scroll, filter: filter.clone() });
    if let Some(scroll) = scroll_by(model, key, scroll) {
        model.overlay = Some(Overlay::Help { scroll, filter });
        return vec![];
    }
    match key.code {
        KeyCode::Char('?') | KeyCode::Enter => model.overlay = None,
        _ => {
            model.typing.change(&mut filter, |input| line::edit(input, key));
            model.overlay = Some(Overlay::Help { scroll: 0, filter });
        }
    }
    vec![]
}

fn on_read_all(model: &mut Model, key: &KeyEvent, scroll: usize) -> Vec<Command> {
    model.overlay = Some(Overlay::ReadAll { scroll });
    if let Some(scroll) = scroll_by(model, key, scroll) {
        model.overlay = Some(Overlay::ReadAll { scroll });
        return vec![];
    }
    match bound(model, key) {
        Some(Action::Next) => {
            let scroll = (scroll + 1).min(view::scroll_max(model));
            model.overlay = Some(Overlay::ReadAll { scroll });
        }
        Some(Action::Previous) => {
            model.overlay = Some(Overlay::ReadAll { scroll: scroll.saturating_sub(1) });
        }
        Some(Action::Copy) => return vec![Command::Copy(view::all_text(model))],
        Some(Action::Quit) => return vec![Command::Quit],
        Some(Action::ReadAll | Action::Open | Action::Back) => model.overlay = None,
        _ => {}
    }
    vec![]
}

/// Handles a key in a dialog that shows a reply.
fn on_answer(model: &mut Model, key: &KeyEvent, answer: Overlay, text: String) -> Vec<Command> {
    match bound(model, key) {
        Some(Action::Open | Action::Back | Action::ReadAll) => vec![],
        // The dialog's text points to these screens.
        Some(place @ (Action::Why | Action::Plan | Action::Run | Action::Audit)) => {
            act(model, place, "")
        }
        Some(Action::Quit) => vec![Command::Quit],
        Some(Action::Copy) => {
            model.overlay = Some(answer);
            vec![Command::Copy(text)]
        }
        _ => {
            model.overlay = Some(answer);
            vec![]
        }
    }
}

fn on_filter(model: &mut Model, key: &KeyEvent, mut input: Input) -> Vec<Command> {
    let place = model.place();
    if key.code == KeyCode::Enter {
        return vec![];
    }
    line::edit(&mut input, key);
    model.filters.insert(place, input.value().to_owned());
    model.overlay = Some(Overlay::Filter(input));
    vec![]
}

fn on_confirm(model: &mut Model, key: &KeyEvent, mut confirm: Box<Confirm>) -> Vec<Command> {
    confirm.hint.clear();
    let missing = view::confirmation_overflow(model, &confirm);
    match key.code {
        KeyCode::Enter if model.burst.1 > 1 && !confirm.typed.is_empty() => {
            TOGETHER.clone_into(&mut confirm.hint);
        }
        KeyCode::Enter if missing > 0 && !confirm.typed.is_empty() => {
            // Offer the CLI in case the terminal cannot be enlarged.
            confirm.hint = format!(
                "enlarge the terminal by {missing} lines, or run: quorate execute {}",
                confirm.digest().short()
            );
        }
        KeyCode::Enter => match confirm.enter(model.moment.now) {
            Entered::Cancelled => {
                model.tell("cancelled; nothing was done", false);
                return vec![];
            }
            Entered::Wrong(why) => {
                if confirm.typed != confirm.wanted() {
                    confirm.typed.clear();
                }
                confirm.hint = why;
            }
            Entered::Next => {}
            Entered::Proof(proof) => {
                model.calling = Some(model.moment.now);
                model.awaited = model.cluster.clone().zip(Some(confirm.digest().clone()));
                // A runbook shows the execution in its own step.
                if model.place() != Screen::Runbook {
                    model.go_to(Screen::Run);
                }
                return vec![Command::Change(Change::Execute(proof))];
            }
        },
        _ if confirm.broken.is_some() => {}

        // Key repeat is not typing.
        KeyCode::Char(_) if key.kind == KeyEventKind::Repeat => {
            "key repeat is not accepted".clone_into(&mut confirm.hint);
        }
        _ => model.typing.change(&mut confirm.typed, |input| line::edit(input, key)),
    }
    model.overlay = Some(Overlay::Confirm(confirm));
    vec![]
}

fn on_confirm_removal(model: &mut Model, key: &KeyEvent, mut sure: Box<Sure>) -> Vec<Command> {
    sure.hint.clear();
    match key.code {
        KeyCode::Enter if sure.typed.is_empty() => {
            model.tell("cancelled; no request was sent", false);
            return vec![];
        }
        KeyCode::Enter if model.burst.1 > 1 => TOGETHER.clone_into(&mut sure.hint),
        KeyCode::Enter => match sure.enter(model.moment.now) {
            Err(why) => sure.hint = why,
            Ok(()) => match Action::Remove.unavailable(model) {
                Some(why) => sure.hint = why,
                None => {
                    model.calling = Some(model.moment.now);
                    let change = NodeChange::Remove;
                    return vec![Command::Change(Change::Node(change, sure.node, sure.reason))];
                }
            },
        },
        KeyCode::Char(_) if key.kind == KeyEventKind::Repeat => {}
        _ => model.typing.change(&mut sure.typed, |input| line::edit(input, key)),
    }
    model.overlay = Some(Overlay::Sure(sure));
    vec![]
}
