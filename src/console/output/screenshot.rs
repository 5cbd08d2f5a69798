//! Renders one screen without a terminal, for tickets, web pages and the documentation.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use quorate_config::Identity;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use tokio::sync::{Notify, mpsc};

use super::export;
use crate::connection::link;
use crate::connection::reader::Reader;
use crate::event::{Command, Event};
use crate::input::keymap::{BUILT_IN as KEYMAPS, Keymap};
use crate::model::{Access, Door, Model, Screen};
use crate::runner::{Options, moment};
use crate::theme::{Depth, Theme};
use crate::update::update;
use crate::view;

/// A plane that has not responded within this time is shown as not connected.
const FIRST_VIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes the screen that a terminal of `size` (columns, rows) shows after `keys`. The extension of
/// `file` selects the format: `.svg`, `.ans`, or else text. Keys may read, but change nothing.
///
/// # Errors
/// If the theme or keymap is invalid, or the file cannot be written.
pub async fn still(
    identities: Vec<Identity>,
    options: Options,
    size: (u16, u16),
    keys: &str,
    file: &Path,
) -> Result<(), String> {
    let theme = match &options.theme {
        Some((name, text)) => Theme::parse(name, text, Depth::True)
            .map_err(|p| format!("theme {name}: {}", p.join("; ")))?,
        None => Theme::built_in("dark", Depth::True).ok_or("no theme")?,
    };
    let keymap = options.keymap.as_ref().map_or(KEYMAPS[0].1, |(_, text)| text);
    let keymap = Keymap::parse(keymap).map_err(|p| format!("keymap: {}", p.join("; ")))?;
    let mut model = Model::new(String::new(), Access::ReadOnly, theme, keymap, size);
    model.doors = identities.iter().map(|of| Door::of(of, options.read_only)).collect();
    if identities.len() > 1 && options.cluster.is_none() {
        model.screen = Screen::Fleet;
    }
    if options.war_room {
        model.screen = Screen::WarRoom;
    }
    model.wanted = options.cluster;
    if options.ascii {
        model.glyphs = view::Glyphs::Ascii;
    }
    let (events, mut inbox) = mpsc::channel(256);
    let mut awaited: BTreeSet<usize> = (0..identities.len()).collect();
    let connect = |(endpoint, identity)| {
        let now = Arc::new(Notify::new());
        quorate_os::tasks::spawn(link::run(endpoint, Arc::new(identity), events.clone(), now))
    };
    let connections: Vec<_> = identities.iter().cloned().enumerate().map(connect).collect();
    let mut commands = vec![];
    let first = async {
        while !awaited.is_empty()
            && let Some(event) = inbox.recv().await
        {
            if let Event::View(endpoint, _) | Event::Late(endpoint, ..) = &event {
                awaited.remove(endpoint);
            }
            commands.extend(update(&mut model, moment(), event));
        }
    };
    // On timeout, the screenshot shows the disconnected state.
    let _ = tokio::time::timeout(FIRST_VIEW_TIMEOUT, first).await;
    connections.iter().for_each(tokio::task::JoinHandle::abort);
    for key in keys.chars() {
        let key = KeyEvent::new(KeyCode::Char(key), KeyModifiers::NONE);
        commands.extend(update(&mut model, moment(), Event::Key(key)));
    }
    for command in commands {
        if let (Command::Read(_, reading), Some(identity)) =
            (command, identities.get(model.door_number()))
        {
            let found = Reader::new(identity.clone().into()).read(&reading).await;
            update(&mut model, moment(), Event::Read(reading, found));
        }
    }
    while let Some((stretch, identity)) =
        model.missing_samples().zip(identities.get(model.door_number()))
    {
        let found = Reader::new(identity.clone().into()).samples(&stretch.1).await;
        model.on_samples(stretch, found);
    }
    update(&mut model, moment(), Event::Tick);
    let Ok(mut terminal) = Terminal::new(TestBackend::new(size.0, size.1));
    let Ok(_) = terminal.draw(|frame| view::view(&model, frame));
    let buffer = terminal.backend().buffer();
    let text = match file.extension().and_then(|e| e.to_str()) {
        Some("svg") => export::svg(buffer, &model.theme),
        Some("ans") => export::ansi(buffer),
        _ => export::text(buffer),
    };
    std::fs::write(file, text).map_err(|e| format!("{}: {e}", file.display()))
}
