//! The last lines of this process's log. An agent's user usually may not read the system journal.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use quorate_model::inspection::{CHARS_MAX, LINES_MAX};

/// The number of lines dropped, and the others.
static KEPT: Mutex<(u64, VecDeque<Vec<u8>>)> = Mutex::new((0, VecDeque::new()));

/// Takes one line with each write.
pub struct Writer;

impl std::io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let line = match &bytes[..bytes.len().min(CHARS_MAX)] {
            // A line for the journal has a priority, and no time.
            [b'<', priority, b'>', text @ ..] => {
                let level = match priority {
                    b'3' => "ERROR",
                    b'4' => "WARN",
                    _ => "INFO",
                };
                [format!("{} {level} ", crate::wall().rfc3339()).as_bytes(), text].concat()
            }
            line => line.to_vec(),
        };
        let (dropped, lines) = &mut *KEPT.lock().unwrap_or_else(PoisonError::into_inner);
        if lines.len() == LINES_MAX {
            lines.pop_front();
            *dropped += 1;
        }
        lines.push_back(line);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The numbers of the lines, and the lines, oldest first.
pub fn lines() -> (Range<u64>, VecDeque<Vec<u8>>) {
    let (dropped, lines) = KEPT.lock().unwrap_or_else(PoisonError::into_inner).clone();
    (dropped..dropped + lines.len() as u64, lines)
}
