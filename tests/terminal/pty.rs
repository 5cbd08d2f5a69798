//! Runs a program in a pseudo-terminal and exposes its screen, terminal modes and termios settings.
//! Tests wait for output, never for a fixed time.

use std::io::{Read as _, Write};
use std::num::NonZeroU16;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use portable_pty::{Child, CommandBuilder, MasterPty, PtySize, native_pty_system};

/// The timeout of every wait. A passing test does not reach it.
const DEADLINE: Duration = Duration::from_secs(90);

struct Seen {
    screen: vt100::Parser,
    bytes: usize,
    ended: bool,
}

/// The terminal and the program in it.
pub struct Pty {
    master: Box<dyn MasterPty + Send>,
    input: Arc<Mutex<Box<dyn Write + Send>>>,
    child: Box<dyn Child + Send + Sync>,
    seen: Arc<(Mutex<Seen>, Condvar)>,
}

/// The terminal modes that are enabled, and the termios settings.
#[derive(Debug, PartialEq)]
pub struct State {
    pub alternate: bool,
    pub cursor_hidden: bool,
    pub paste: bool,
    pub mouse: bool,
    pub coloured: bool,
    pub line: String,
}

fn contains(bytes: &[u8], what: &[u8]) -> bool {
    bytes.windows(what.len()).any(|w| w == what)
}

fn size((width, height): (u16, u16)) -> PtySize {
    PtySize { rows: height, cols: width, pixel_width: 0, pixel_height: 0 }
}

fn cells(value: u16) -> NonZeroU16 {
    NonZeroU16::new(value).expect("the size is nonzero")
}

impl Pty {
    /// Starts `program` with `arguments`. `home` replaces the user's home and XDG directories.
    pub fn start(
        cells_of: (u16, u16),
        home: &std::path::Path,
        program: &str,
        arguments: &[&str],
    ) -> Self {
        Self::on("0000/0000/0000", cells_of, home, program, arguments)
    }

    /// Like `start`, but answers a background colour query (OSC 11) with `ground`.
    pub fn on(
        ground: &'static str,
        cells_of: (u16, u16),
        home: &std::path::Path,
        program: &str,
        arguments: &[&str],
    ) -> Self {
        let pair = native_pty_system().openpty(size(cells_of)).expect("a pty can be opened");
        let mut command = CommandBuilder::new(program);
        command.args(arguments);
        command.cwd(home);
        for (name, value) in [("TERM", "xterm-256color"), ("LC_ALL", "C.UTF-8"), ("PS1", "ready$ ")]
        {
            command.env(name, value);
        }
        for name in ["HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME"] {
            command.env(name, home);
        }
        for name in ["COLORTERM", "NO_COLOR", "SSH_CONNECTION", "COLORFGBG"] {
            command.env_remove(name);
        }
        let child = pair.slave.spawn_command(command).expect("the program starts");
        drop(pair.slave);
        let screen = vt100::Parser::new(cells(cells_of.1), cells(cells_of.0), 0);
        let seen = Seen { screen, bytes: 0, ended: false };
        let seen = Arc::new((Mutex::new(seen), Condvar::new()));
        let mut reader = pair.master.try_clone_reader().expect("a terminal can be read");
        let input = pair.master.take_writer().expect("a terminal can be written to");
        let input = Arc::new(Mutex::new(input));
        let answers = Arc::clone(&input);
        let theirs = Arc::clone(&seen);
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            let mut asked = Vec::new();
            loop {
                let read = reader.read(&mut buffer).unwrap_or(0);
                // A query may be split across two reads.
                asked.drain(..asked.len().saturating_sub(8));
                asked.extend_from_slice(&buffer[..read]);
                // Answer the background colour query, as a real terminal does.
                if contains(&asked, b"\x1b]11;?") {
                    asked.clear();
                    let answer = format!("\x1b]11;rgb:{ground}\x1b\\");
                    let mut input = answers.lock().expect("the lock is not poisoned");
                    let _ = input.write_all(answer.as_bytes()).and_then(|()| input.flush());
                }
                let (lock, changed) = &*theirs;
                let mut seen = lock.lock().expect("the lock is not poisoned");
                seen.screen.process(&buffer[..read]);
                seen.bytes += read;
                seen.ended = read == 0;
                changed.notify_all();
                if read == 0 {
                    return;
                }
            }
        });
        Self { master: pair.master, input, child, seen }
    }

    /// The program's process id.
    pub fn pid(&self) -> u32 {
        self.child.process_id().expect("the program started")
    }
    /// Sends these bytes as keyboard input.
    pub fn write(&mut self, bytes: impl AsRef<[u8]>) {
        // The write fails if the program has exited.
        let mut input = self.input.lock().expect("the lock is not poisoned");
        let _ = input.write_all(bytes.as_ref()).and_then(|()| input.flush());
    }
    /// Presses Enter. Call it once the typed text is on the screen.
    pub fn enter(&mut self) {
        // The pause is part of the input: an Enter within 3 ms of the last key counts as pasted. That key
        // was timed before it was shown, so a slow machine can only lengthen the gap.
        std::thread::sleep(Duration::from_millis(20));
        self.write("\r");
    }
    /// Resizes the terminal, up to its initial size. Output appears at the top left.
    pub fn resize(&self, to: (u16, u16)) {
        self.master.resize(size(to)).expect("a terminal can be resized");
    }
    /// The number of bytes of output so far.
    pub fn bytes(&self) -> usize {
        self.seen.0.lock().expect("the lock is not poisoned").bytes
    }
    /// Waits until the output exceeds this many bytes.
    pub fn more_than(&self, bytes: usize) {
        let (lock, changed) = &*self.seen;
        let seen = lock.lock().expect("the lock is not poisoned");
        let (_seen, late) = changed
            .wait_timeout_while(seen, DEADLINE, |seen| seen.bytes <= bytes && !seen.ended)
            .expect("the lock is not poisoned");
        assert!(!late.timed_out(), "no further output");
    }
    /// Whether the screen currently contains `words`.
    pub fn shows(&self, words: &str) -> bool {
        let seen = self.seen.0.lock().expect("the lock is not poisoned");
        seen.screen.screen().contents().contains(words)
    }
    /// The foreground and background colours of the first occurrence of `words`.
    pub fn colours(&self, words: &str) -> Option<(vt100::Color, vt100::Color)> {
        let seen = self.seen.0.lock().expect("the lock is not poisoned");
        let screen = seen.screen.screen();
        let (rows, columns) = screen.size();
        (0..rows.get()).find_map(|row| {
            let line = screen.rows(0, columns.get()).nth(usize::from(row))?;
            let before = line.split(words).next().filter(|_| line.contains(words))?;
            let column = u16::try_from(before.chars().count()).ok()?;
            screen.cell(row, column).map(|cell| (cell.fgcolor(), cell.bgcolor()))
        })
    }
    /// Waits until the screen contains `words`.
    pub fn wait(&self, words: &str) -> String {
        self.until(words, |screen| screen.contains(words))
    }
    /// Waits until the screen satisfies `holds`.
    pub fn until(&self, what: &str, holds: impl Fn(&str) -> bool) -> String {
        let (lock, changed) = &*self.seen;
        let end = Instant::now() + DEADLINE;
        let mut seen = lock.lock().expect("the lock is not poisoned");
        loop {
            let screen = seen.screen.screen().contents();
            if holds(&screen) {
                return screen;
            }
            let left = end.saturating_duration_since(Instant::now());
            assert!(
                !left.is_zero() && !seen.ended,
                "waited for {what:?} (ended: {}); the screen is:\n{screen}",
                seen.ended
            );
            seen = changed.wait_timeout(seen, left).expect("the lock is not poisoned").0;
        }
    }
    /// Waits until the program has exited and all its output has been read.
    pub fn left(&mut self) -> portable_pty::ExitStatus {
        let (lock, changed) = &*self.seen;
        let seen = lock.lock().expect("the lock is not poisoned");
        let (seen, late) = changed
            .wait_timeout_while(seen, DEADLINE, |seen| !seen.ended)
            .expect("the lock is not poisoned");
        assert!(!late.timed_out(), "no exit in time:\n{}", seen.screen.screen().contents());
        drop(seen);
        self.child.wait().expect("the program started")
    }
    /// The state of the terminal.
    pub fn state(&self) -> State {
        let seen = self.seen.0.lock().expect("the lock is not poisoned");
        let screen = seen.screen.screen();
        State {
            alternate: screen.alternate_screen(),
            cursor_hidden: screen.hide_cursor(),
            paste: screen.bracketed_paste(),
            mouse: screen.mouse_protocol_mode() != vt100::MouseProtocolMode::None,
            coloured: screen.fgcolor() != vt100::Color::Default
                || screen.bgcolor() != vt100::Color::Default
                || screen.bold(),
            line: format!("{:?}", self.master.get_termios()),
        }
    }
}

impl Drop for Pty {
    fn drop(&mut self) {
        // The program may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
