//! Themes, keymaps, contexts and plan files.

use crate::pty::Pty;
use crate::{PROGRAM, console, server, unknown_identity};

#[test]
fn an_edited_keymap_is_reloaded_unless_it_is_invalid() {
    let home = tempfile::tempdir().unwrap();
    let identity = unknown_identity(home.path(), &server::absent());
    let file = home.path().join("mine.toml");
    let text = include_str!("../../keymaps/default.toml");
    std::fs::write(&file, text).unwrap();
    let arguments = [&console(&identity)[..], &["--keymap", file.to_str().unwrap()]].concat();
    let mut terminal = Pty::start((120, 30), home.path(), PROGRAM, &arguments);
    terminal.wait("UNKNOWN");
    // A syntax error is reported with its line number, and the previous keymap stays in effect.
    std::fs::write(&file, text.replace("help = [\"?\"]", "help = [\"?\"")).unwrap();
    terminal.wait("keymap not reloaded");
    terminal.wait("line ");
    terminal.write("?");
    terminal.wait("HELP · ");
    terminal.write("\x1b");
    std::fs::write(&file, text.replace("help = [\"?\"]", "help = [\"!\"]")).unwrap();
    terminal.wait("keymap reloaded");
    terminal.write("!");
    terminal.wait("HELP · ");
    terminal.write("\x03");
    assert!(terminal.left().success());
}

/// The console queries the terminal's background colour, unless `--theme` is given.
#[test]
fn the_theme_follows_the_terminal_background() {
    let home = tempfile::tempdir().unwrap();
    let identity = unknown_identity(home.path(), &server::absent());
    let inks = |ground: &'static str, more: &[&str]| {
        let arguments = [&console(&identity)[..], more].concat();
        let mut terminal = Pty::on(ground, (120, 30), home.path(), PROGRAM, &arguments);
        terminal.wait("cannot be reached");
        let inks = terminal.colours("UNKNOWN");
        terminal.write("\x03");
        assert!(terminal.left().success());
        inks.unwrap()
    };
    let (dark, light) = ("0000/0000/0000", "ffff/ffff/ffff");
    let (on_dark, on_light) = (inks(dark, &[]), inks(light, &[]));
    assert_ne!(on_dark, on_light);
    assert_eq!(inks(light, &["--theme", "dark"]), on_dark);
    assert_eq!(inks(dark, &["--theme", "light"]), on_light);
}

/// Each context is a named directory with the identity for one plane.
#[test]
fn a_context_selects_an_identity_and_is_named_in_the_title_bar() {
    let home = tempfile::tempdir().unwrap();
    let contexts = home.path().join("quorate/contexts");
    let identity = unknown_identity(&contexts, &server::absent());
    std::fs::rename(identity, contexts.join("eu")).unwrap();
    let mut terminal = Pty::start((120, 30), home.path(), PROGRAM, &["console", "--context", "eu"]);
    terminal.wait("cannot be reached");
    terminal.wait(" eu ");
    terminal.write("\x03");
    assert!(terminal.left().success());
    let mut terminal =
        Pty::start((120, 30), home.path(), PROGRAM, &["status", "--context", "../eu"]);
    terminal.wait("there is no context");
    terminal.wait("(eu)");
    assert!(!terminal.left().success());
}

/// A plan for a simulated cluster needs no identity.
#[test]
fn a_plan_made_from_files_can_only_be_dry_run() {
    let home = tempfile::tempdir().unwrap();
    let cluster = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/examples/cluster.yaml");
    let run = |arguments: &[&str]| {
        let mut command = std::process::Command::new(PROGRAM);
        let done = command.args(arguments).current_dir(home.path()).output().unwrap();
        let all = [done.stdout, done.stderr].concat();
        (done.status.code(), String::from_utf8(all).unwrap())
    };
    let (code, message) = run(&["plan", "--cluster", cluster, "--output", "plan.json"]);
    assert_eq!(code, Some(0), "{message}");
    let (code, message) =
        run(&["execute", "--plan", "plan.json", "--dry-run", "--output", "table"]);
    assert_eq!(code, Some(0), "{message}");
    assert!(message.contains("simulated run, timed from the confirmation"), "{message}");
    let (code, message) = run(&["execute", "--plan", "plan.json"]);
    assert!(code == Some(2) && message.contains("--cluster files cannot be executed"), "{message}");
}
