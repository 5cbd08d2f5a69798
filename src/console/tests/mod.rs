//! Tests of the console, without a terminal or a network.
//!
//! `fixtures` provides the cluster views. The helpers here feed events to `update` and render the
//! model. `look` holds the snapshots, `gate` tests the confirmation dialog, `places` and `reach`
//! navigation, `planes` several planes, `summary` the four answers, `menus` and `typing` the input,
//! `guided` runbooks and approvals, `evidence` drills and
//! incidents, and `walk` searches key
//! sequences exhaustively.

mod appearance;
mod confirmation;
mod evidence;
mod fixtures;
mod guided;
mod inspection;
mod lists;
mod menus;
mod places;
mod planes;
mod reach;
mod regions;
mod statements;
mod summary;
mod typing;
mod walk;
mod what_if;
mod write_path;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use quorate_model::view::ClusterView;
use quorate_model::{Timestamp, WallTime};
use ratatui::Terminal;
use ratatui::backend::TestBackend;

use super::event::{Change, Command, Event, Found, Link, Moment, Reading};
use super::input::keymap::{BUILT_IN as KEYMAPS, Keymap};
use super::model::{Access, Model, Overlay};
use super::output::export;
use super::theme::{Depth, Theme};
use super::update::update;
use super::view;

fn moment(ms: u64) -> Moment {
    Moment {
        now: Timestamp(1_000_000_000_000 + ms * 1_000_000),
        wall: WallTime(fixtures::NOW.0 + i64::try_from(ms).unwrap()),
    }
}

/// A connected console that has received these views and shows the first.
fn model(size: (u16, u16), views: &[ClusterView]) -> Model {
    let theme = Theme::built_in("dark", Depth::True).unwrap();
    let keymap = Keymap::parse(KEYMAPS[0].1).unwrap();
    let mut model = Model::new("oncall-ab".into(), Access::Approver, theme, keymap, size);
    feed(&mut model, 0, Event::Link(0, Link::Live { target: "plane".into(), plane: true }));
    for view in views {
        feed(&mut model, 0, Event::View(0, Box::new(view.clone())));
    }
    model
}

/// The same with the node table in place of the write path.
fn table(size: (u16, u16), view: ClusterView) -> Model {
    let mut model = model(size, &[view]);
    super::input::palette::act(&mut model, super::input::command::Action::Nodes, "");
    model
}

fn feed(model: &mut Model, ms: u64, event: Event) -> Vec<Command> {
    update(model, moment(ms), event)
}
fn press(model: &mut Model, ms: u64, code: KeyCode) -> Vec<Command> {
    feed(model, ms, Event::Key(KeyEvent::new(code, KeyModifiers::NONE)))
}
fn write(model: &mut Model, ms: u64, text: &str) {
    for (i, c) in text.chars().enumerate() {
        press(model, ms + 20 * i as u64, KeyCode::Char(c));
    }
}
/// Types a command and Enter.
fn command(model: &mut Model, ms: u64, text: &str) -> Vec<Command> {
    write(model, ms, ":");
    write(model, ms + 20, text);
    press(model, ms + 20 * (text.len() as u64 + 2), KeyCode::Enter)
}
/// Presses keys slowly enough for none to count as pasted or held, and returns the last one's commands.
fn keys(model: &mut Model, codes: &[KeyCode]) -> Vec<Command> {
    let mut commands = vec![];
    for code in codes {
        let ms = u64::try_from(model.moment.wall.0 - fixtures::NOW.0).unwrap() + 200;
        // The view stays fresh.
        model.clusters.values_mut().for_each(|seen| seen.at = moment(ms).now);
        commands = press(model, ms, *code);
    }
    commands
}
fn letters(text: &str) -> Vec<KeyCode> {
    text.chars().map(KeyCode::Char).collect()
}
fn sent(commands: Vec<Command>) -> Change {
    match <[Command; 1]>::try_from(commands) {
        Ok([Command::Change(change)]) => change,
        other => panic!("{other:?}"),
    }
}
#[track_caller]
fn assert_shows(model: &Model, words: &str) {
    assert!(text(model).contains(words), "{words:?} is not in\n{}", text(model));
}
fn open_confirmation(model: &mut Model, ms: u64) {
    command(model, ms, "execute x");
    assert!(matches!(model.overlay, Some(Overlay::Confirm(_))), "{:?}", model.told);
}

fn draw(model: &Model) -> ratatui::buffer::Buffer {
    let mut terminal = Terminal::new(TestBackend::new(model.size.0, model.size.1)).unwrap();
    terminal.draw(|frame| view::view(model, frame)).unwrap();
    terminal.backend().buffer().clone()
}
fn text(model: &Model) -> String {
    export::text(&draw(model))
}

/// Selects the item of the open menu that begins with `label`, and presses Enter.
fn choose(model: &mut Model, label: &str) {
    let Some(Overlay::Menu(menu)) = &model.overlay else { panic!("{}", text(model)) };
    let at = menu.items.iter().position(|item| item.label.starts_with(label)).unwrap();
    assert_eq!(keys(model, &[vec![KeyCode::Down; at], vec![KeyCode::Enter]].concat()), []);
}

fn submit(model: &mut Model, text: &str) -> Vec<Command> {
    keys(model, &[letters(text), vec![KeyCode::Enter]].concat())
}

/// Answers the only read among `commands`, and returns what was asked for.
fn answer(model: &mut Model, commands: Vec<Command>, found: Result<Found, String>) -> Reading {
    let [Command::Read(_, reading)] = &commands[..] else {
        panic!("{commands:?}\n{}", text(model))
    };
    update(model, model.moment, Event::Read(reading.clone(), found.map(Box::new)));
    reading.clone()
}
