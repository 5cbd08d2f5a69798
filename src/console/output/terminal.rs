//! Sets up the terminal, and restores its modes on exit or panic.

use std::io::{Write as _, stdout};

use crossterm::event::{
    DisableBracketedPaste, DisableMouseCapture, EnableBracketedPaste, EnableMouseCapture,
};
use crossterm::style::ResetColor;
use crossterm::terminal::{
    EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use crossterm::{cursor, execute};

/// Keeps the terminal in raw mode on the alternate screen until dropped.
#[derive(Debug)]
pub struct Guard;

impl Guard {
    /// Sets up the terminal. A panic restores it before the message is printed.
    ///
    /// # Errors
    /// If there is no terminal.
    pub fn take() -> std::io::Result<Self> {
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            restore();
            hook(info);
        }));
        enter()?;
        Ok(Self)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        restore();
    }
}

pub(crate) fn enter() -> std::io::Result<()> {
    enable_raw_mode()?;
    execute!(stdout(), EnterAlternateScreen, EnableBracketedPaste, cursor::Hide)
}

/// Turns mouse capture on or off.
pub(crate) fn mouse(on: bool) {
    // Mouse support is optional, so errors are ignored.
    let _ = if on {
        execute!(stdout(), EnableMouseCapture)
    } else {
        execute!(stdout(), DisableMouseCapture)
    };
}

/// Restores the terminal's modes. Safe to call twice.
pub(crate) fn restore() {
    // Errors are ignored: a closed terminal needs no restoring.
    let _ = execute!(
        stdout(),
        ResetColor,
        DisableMouseCapture,
        DisableBracketedPaste,
        LeaveAlternateScreen,
        cursor::Show
    );
    let _ = disable_raw_mode();
    let _ = stdout().flush();
}

/// The terminal's size as (columns, rows). One that reports none, such as a serial line, counts as 80×24.
pub(crate) fn size() -> (u16, u16) {
    let size = crossterm::terminal::window_size().map(|size| (size.columns, size.rows));
    size.ok().filter(|(columns, rows)| *columns > 0 && *rows > 0).unwrap_or((80, 24))
}
