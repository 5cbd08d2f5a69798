//! A ratatui backend that minimises output. ratatui's own backend resets the colours after every
//! frame, which would be most of an idle console's output. This one tracks the terminal's
//! attributes, writes each frame at once, and uses a synchronized update where a frame could tear.

use std::io::{self, Write};

use crossterm::cursor::MoveTo;
use crossterm::queue;
use crossterm::style::{
    Attribute, Print, SetAttribute, SetAttributes, SetBackgroundColor, SetForegroundColor,
};
use crossterm::terminal::{self, BeginSynchronizedUpdate, Clear, EndSynchronizedUpdate};
use ratatui::backend::{Backend, ClearType, IntoCrossterm as _, WindowSize};
use ratatui::buffer::Cell;
use ratatui::layout::{Position, Size};
use ratatui::style::{Color, Modifier, Style};

/// A frame of up to this many cells arrives in one piece, and needs no synchronized update.
const PIECE: usize = 16;

/// The terminal's current foreground, background and modifiers.
type Set = (Color, Color, Modifier);

/// The backend that writes frames to `W`.
pub(crate) struct Paint<W: Write> {
    out: W,
    frame: Vec<u8>,
    set: Option<Set>,
    /// Bytes written since the caller last reset this counter.
    pub(crate) sent: usize,
}

impl<W: Write> Paint<W> {
    /// Creates a backend that assumes nothing about the terminal's attributes.
    pub(crate) fn on(out: W) -> Self {
        Self { out, frame: Vec::new(), set: None, sent: 0 }
    }
    /// Forgets the terminal's attributes, after another program has written to it.
    pub(crate) fn forget(&mut self) {
        self.set = None;
    }

    fn set(&mut self, to: Set) -> io::Result<()> {
        let (fg, bg, modifier) = to;
        let known = self.set.filter(|(_, _, m)| *m == modifier);
        if known.is_none() {
            queue!(self.frame, SetAttribute(Attribute::Reset))?;
            if !modifier.is_empty() {
                let style = Style::default().add_modifier(modifier).into_crossterm();
                queue!(self.frame, SetAttributes(style.attributes))?;
            }
        }
        let (old_fg, old_bg, _) = known.unwrap_or((Color::Reset, Color::Reset, modifier));
        if fg != old_fg {
            queue!(self.frame, SetForegroundColor(fg.into_crossterm()))?;
        }
        if bg != old_bg {
            queue!(self.frame, SetBackgroundColor(bg.into_crossterm()))?;
        }
        self.set = Some(to);
        Ok(())
    }
}

impl<W: Write> Backend for Paint<W> {
    type Error = io::Error;

    fn draw<'a, I>(&mut self, content: I) -> io::Result<()>
    where
        I: Iterator<Item = (u16, u16, &'a Cell)>,
    {
        let begun = self.frame.len();
        let mut cells = 0_usize;
        let mut next = None;
        for (x, y, cell) in content {
            if next != Some((x, y)) {
                queue!(self.frame, MoveTo(x, y))?;
            }
            next = Some((x + 1, y));
            let wanted = (cell.fg, cell.bg, cell.modifier);
            if self.set != Some(wanted) {
                self.set(wanted)?;
            }
            queue!(self.frame, Print(cell.symbol()))?;
            cells += 1;
        }
        // Small frames do not tear.
        if cells > PIECE {
            let mut bracket = Vec::new();
            queue!(bracket, BeginSynchronizedUpdate)?;
            self.frame.splice(begun..begun, bracket);
            queue!(self.frame, EndSynchronizedUpdate)?;
        }
        Ok(())
    }

    fn hide_cursor(&mut self) -> io::Result<()> {
        queue!(self.frame, crossterm::cursor::Hide)
    }
    fn show_cursor(&mut self) -> io::Result<()> {
        queue!(self.frame, crossterm::cursor::Show)
    }
    fn get_cursor_position(&mut self) -> io::Result<Position> {
        // Only inline viewports call this, and the console is full-screen.
        Ok(Position::ORIGIN)
    }
    fn set_cursor_position<P: Into<Position>>(&mut self, position: P) -> io::Result<()> {
        let Position { x, y } = position.into();
        queue!(self.frame, MoveTo(x, y))
    }
    fn clear(&mut self) -> io::Result<()> {
        self.clear_region(ClearType::All)
    }
    fn clear_region(&mut self, region: ClearType) -> io::Result<()> {
        // Cleared cells take the current background colour.
        self.set((Color::Reset, Color::Reset, Modifier::empty()))?;
        queue!(
            self.frame,
            Clear(match region {
                ClearType::All => terminal::ClearType::All,
                ClearType::AfterCursor => terminal::ClearType::FromCursorDown,
                ClearType::BeforeCursor => terminal::ClearType::FromCursorUp,
                ClearType::CurrentLine => terminal::ClearType::CurrentLine,
                ClearType::UntilNewLine => terminal::ClearType::UntilNewLine,
            })
        )
    }
    fn size(&self) -> io::Result<Size> {
        Ok(super::terminal::size().into())
    }
    fn window_size(&mut self) -> io::Result<WindowSize> {
        Ok(WindowSize { columns_rows: self.size()?, pixels: Size::ZERO })
    }
    fn flush(&mut self) -> io::Result<()> {
        let written = self.out.write_all(&self.frame).and_then(|()| self.out.flush());
        self.sent += self.frame.len();
        self.frame.clear();
        written
    }
}

#[cfg(test)]
mod tests {
    use ratatui::buffer::Buffer;
    use ratatui::layout::Rect;

    use super::*;

    fn second(paint: &mut Paint<Vec<u8>>, clock: &str, age: &str) -> String {
        let style = Style::default().fg(Color::Rgb(211, 218, 227)).bg(Color::Rgb(27, 36, 47));
        let mut cells = Buffer::empty(Rect::new(0, 0, 20, 1));
        cells.set_string(0, 0, age, style);
        cells.set_string(10, 0, clock, style);
        let changed: Vec<(u16, u16, &Cell)> = (0..20)
            .map(|x| (x, 0, &cells[(x, 0)]))
            .filter(|(.., cell)| cell.symbol() != " ")
            .collect();
        paint.draw(changed.into_iter()).unwrap();
        paint.flush().unwrap();
        String::from_utf8(std::mem::take(&mut paint.out)).unwrap()
    }

    #[test]
    fn a_clock_tick_takes_few_bytes_and_a_large_frame_is_synchronized() {
        let mut paint = Paint::on(Vec::new());
        second(&mut paint, "8", "");
        assert_eq!(second(&mut paint, "9", ""), "\x1b[1;11H9", "the colours are already set");
        assert_eq!(second(&mut paint, "10", "1"), "\x1b[1;1H1\x1b[1;11H10");
        let large = second(&mut paint, "23:59:59Z", "STALE 12 s");
        assert!(large.starts_with("\x1b[?2026h\x1b[1;1HSTALE"), "{large:?}");
        assert!(large.ends_with("59Z\x1b[?2026l"), "{large:?}");
        // After `forget`, the attributes are sent again.
        paint.forget();
        assert_eq!(
            second(&mut paint, "1", ""),
            "\x1b[1;11H\x1b[0m\x1b[38;2;211;218;227m\x1b[48;2;27;36;47m1"
        );
    }
}
