//! However the console exits, it restores the terminal: termios settings, screen, cursor, bracketed
//! paste and mouse reporting.

use rustix::process::{Pid, Signal, kill_process};

use crate::pty::{Pty, State};
use crate::{PROGRAM, console, server, unknown_identity};

const PROMPT: &str = "ready$ ";

/// A shell in a pseudo-terminal, and the terminal's state before the console started.
struct Shell {
    terminal: Pty,
    before: State,
    _home: tempfile::TempDir,
}

impl Shell {
    /// Starts the console in a shell, with no plane to connect to.
    fn with_console() -> Self {
        Self::of((80, 24))
    }
    fn of(size: (u16, u16)) -> Self {
        let home = tempfile::tempdir().unwrap();
        let identity = unknown_identity(home.path(), &server::absent());
        // Enable every terminal mode that the console has to restore.
        let directory = home.path().join("quorate");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("console.toml"), "mouse = true\n").unwrap();
        let mut terminal = Pty::start(size, home.path(), "/bin/sh", &["-i"]);
        terminal.wait(PROMPT);
        let before = terminal.state();
        terminal.write(format!("{PROGRAM} {}\n", console(&identity).join(" ")));
        terminal.wait("UNKNOWN");
        let during = terminal.state();
        assert!(during.alternate && during.cursor_hidden && during.paste && during.mouse);
        assert_ne!(during.line, before.line);
        Self { terminal, before, _home: home }
    }
    fn console(&self) -> Pid {
        let found = std::fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
            let fields: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
            (*fields.get(1)? == self.terminal.pid().to_string()).then_some(pid)
        });
        Pid::from_raw(found.expect("the console runs")).unwrap()
    }
    /// Waits for the shell prompt and asserts that the terminal was restored.
    fn is_as_before(&self) {
        self.terminal.until("the shell's prompt, at the end", |screen| {
            screen.trim_end().ends_with(PROMPT.trim_end()) && !screen.contains("UNKNOWN")
        });
        assert_eq!(self.terminal.state(), self.before);
    }
}

#[test]
fn q_and_control_c_restore_the_terminal() {
    for key in [&b"q"[..], b"\x03"] {
        let mut shell = Shell::with_console();
        shell.terminal.write(key);
        shell.is_as_before();
    }
}

#[test]
fn control_c_exits_from_every_dialog() {
    for dialog in [&b"?"[..], b":", b"/", b" ", b"g", b"gs", b":exec"] {
        let mut shell = Shell::with_console();
        shell.terminal.write(dialog);
        shell.terminal.write(b"\x03");
        shell.is_as_before();
    }
}

#[test]
fn signals_restore_the_terminal() {
    for signal in [Signal::TERM, Signal::HUP] {
        let shell = Shell::with_console();
        kill_process(shell.console(), signal).unwrap();
        shell.is_as_before();
    }
}

#[test]
fn control_z_restores_the_terminal_and_fg_resumes() {
    let mut shell = Shell::with_console();
    let during = shell.terminal.state();
    shell.terminal.write(b"\x1a");
    shell.is_as_before();
    shell.terminal.write("fg\n");
    shell.terminal.wait("UNKNOWN");
    assert_eq!(shell.terminal.state(), during);
    shell.terminal.write(b"q");
    shell.is_as_before();
}

#[test]
fn without_a_shell_control_z_does_not_hang_and_no_size_means_80_by_24() {
    let home = tempfile::tempdir().unwrap();
    let identity = unknown_identity(home.path(), &server::absent());
    let script = format!("stty rows 0 cols 0; exec {PROGRAM} {}", console(&identity).join(" "));
    let mut terminal = Pty::start((80, 24), home.path(), "/bin/sh", &["-c", &script]);
    terminal.wait("UNKNOWN");
    terminal.write(b"\x1a?");
    terminal.wait("HELP");
    terminal.write(b"\x03");
    assert!(terminal.left().success());
}

#[test]
fn a_paste_of_a_megabyte_is_ignored() {
    let mut shell = Shell::with_console();
    let bomb = "q\r:quit\r\x03".repeat(125_000);
    shell.terminal.write(format!("\x1b[200~{bomb}\x1b[201~"));
    shell.terminal.wait("pasted text was ignored");
    assert!(shell.terminal.state().alternate, "the console exited");
    shell.terminal.write(b"q");
    shell.is_as_before();
}

#[test]
fn the_console_survives_rapid_resizing() {
    let mut shell = Shell::of((400, 120));
    for step in 0..60_u16 {
        let wide = [1, 400, 71, 72, 120, 3][usize::from(step) % 6];
        let high = [1, 120, 20, 21, 2][usize::from(step) % 5];
        shell.terminal.resize((wide, high));
        shell.terminal.write(b"1");
    }
    shell.terminal.resize((80, 24));
    shell.terminal.wait("no status received yet");
    // A `q` in a burst of keys is a paste.
    shell.terminal.write(b"\x03");
    shell.is_as_before();
}

/// Set for the process that has to panic.
const PANICS: &str = "QUORATE_TEST_PANICS";

/// Run as a child process by the next test, in its own pseudo-terminal.
#[test]
fn panics_while_holding_the_terminal() {
    if std::env::var_os(PANICS).is_some() {
        let _guard = quorate_console::output::terminal::Guard::take().unwrap();
        // Panic on another thread, as a task would, so that unwinding does not drop the guard.
        let ended = std::thread::spawn(|| panic!("planted")).join();
        assert!(ended.is_err());
        std::process::abort();
    }
}

/// The panic hook restores the terminal before it prints, so that the message is readable.
#[test]
fn a_panic_restores_the_terminal_and_is_readable() {
    let home = tempfile::tempdir().unwrap();
    let mut terminal = Pty::start((100, 30), home.path(), "/bin/sh", &["-i"]);
    terminal.wait(PROMPT);
    let before = terminal.state();
    let own = std::env::current_exe().unwrap();
    let name = "exits::panics_while_holding_the_terminal";
    terminal.write(format!("{PANICS}=1 {} --exact {name} --nocapture\n", own.display()));
    terminal.wait("planted");
    terminal.until("the shell's prompt, at the end", |screen| {
        screen.contains("planted") && screen.trim_end().ends_with(PROMPT.trim_end())
    });
    assert_eq!(terminal.state(), before);
}
