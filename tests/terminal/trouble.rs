//! Servers that are absent, half-open, not speaking TLS, slow, flapping, stopped, or killed during
//! a run. The console must show unknown state as unknown and keep responding to keys.

use std::path::{Path, PathBuf};

use quorate_lab::{Lab, Options, What};
use rustix::process::{Pid, Signal, kill_process};

use crate::pty::Pty;
use crate::server::{Way, absent, babbling, half_open};
use crate::{PROGRAM, console, unknown_identity};

#[test]
fn an_unresponsive_server_is_reported_and_the_keys_work() {
    for (server, why) in [
        (absent(), "cannot be reached"),
        (half_open(), "did not answer within"),
        (babbling(), "cannot be reached"),
    ] {
        let home = tempfile::tempdir().unwrap();
        let identity = unknown_identity(home.path(), &server);
        let mut terminal = Pty::start((100, 30), home.path(), PROGRAM, &console(&identity));
        terminal.wait("UNKNOWN");
        terminal.wait(why);
        terminal.write("?");
        terminal.wait("HELP · ");
        terminal.write("\x1b");
        terminal.until("the help is gone", |screen| !screen.contains("HELP · "));
        terminal.write("q");
        assert!(terminal.left().success());
    }
}

/// A lab with simulated databases, and an identity that reaches its plane only through a proxy.
struct Watched {
    lab: Option<Lab>,
    way: Way,
    identity: PathBuf,
    home: tempfile::TempDir,
}

impl Watched {
    fn start() -> Self {
        Self::with(Options::default())
    }
    fn with(options: Options) -> Self {
        use std::os::unix::fs::PermissionsExt as _;
        let home = tempfile::Builder::new().prefix("qt-").tempdir_in("/tmp").unwrap();
        // The lab's user needs to traverse this directory.
        std::fs::set_permissions(home.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        let options = Options { simulated: true, ..options };
        let lab = Lab::create(&home.path().join("lab"), options, Path::new(PROGRAM), |_| {});
        let lab = lab.unwrap();
        let way = Way::to(lab.plane_address());
        let identity = home.path().join("person");
        std::fs::create_dir(&identity).unwrap();
        for name in ["ca.pem", "cert.pem", "key.pem", "approval.key"] {
            std::fs::copy(lab.identity("operator").join(name), identity.join(name)).unwrap();
        }
        let text = format!("name: operator\nplane: {}\n", way.address);
        std::fs::write(identity.join("identity.yaml"), text).unwrap();
        Self { lab: Some(lab), way, identity, home }
    }
    fn console(&self) -> Pty {
        let terminal = Pty::start((100, 30), self.home.path(), PROGRAM, &console(&self.identity));
        terminal.wait("● HEALTHY");
        terminal
    }
    fn plane(&self, signal: Signal) {
        let pid = self.lab.as_ref().unwrap().plane_pid().expect("the plane runs");
        kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal).unwrap();
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        if let Some(lab) = self.lab.take() {
            self.plane_goes_on(&lab);
            let _ = lab.down(false);
        }
    }
}

impl Watched {
    /// Resumes the plane, because a stopped process cannot exit.
    fn plane_goes_on(&self, lab: &Lab) {
        if let Some(pid) = lab.plane_pid().and_then(|p| Pid::from_raw(p.cast_signed())) {
            let _ = kill_process(pid, Signal::CONT);
        }
    }
}

#[test]
fn a_flapping_connection_under_held_keys_ends_in_the_latest_view() {
    let watched = Watched::start();
    let mut terminal = watched.console();
    let before = watched.way.connections();
    watched.way.cut_after(4_000);
    while watched.way.connections() < before + 4 {
        for key in ["6", "2"] {
            let drawn = terminal.bytes();
            terminal.write(key);
            terminal.more_than(drawn);
        }
    }
    watched.way.cut_after(u64::MAX);
    // In a burst of keys the last one may count as pasted, so repeat it on every redraw.
    for _ in 0..60 {
        if terminal.shows("● HEALTHY") {
            break;
        }
        let drawn = terminal.bytes();
        terminal.write("2");
        terminal.more_than(drawn);
    }
    terminal.wait("● HEALTHY");
    // Control-C is never taken for a paste.
    terminal.write("\x03");
    assert!(terminal.left().success());
}

#[test]
fn a_stopped_plane_is_unknown_until_it_resumes() {
    let watched = Watched::start();
    let mut terminal = watched.console();
    watched.plane(Signal::STOP);
    let screen = terminal.wait("? UNKNOWN");
    assert!(!screen.contains("● HEALTHY"), "{screen}");
    assert!(screen.contains("last state HEALTHY"), "{screen}");
    // A stale view cannot start an action.
    terminal.write(":switchover node-2");
    terminal.wait(":switchover node-2_");
    terminal.enter();
    terminal.wait("✗");
    terminal.write("\x1b\x1b");
    watched.plane(Signal::CONT);
    terminal.write("r");
    terminal.wait("● HEALTHY");
    // Keys sent by a program may count as pasted; Control-C never does.
    terminal.write("\x03");
    assert!(terminal.left().success());
}

#[test]
fn a_plane_that_stops_during_a_call_leaves_the_outcome_unknown() {
    let watched = Watched::start();
    let mut terminal = watched.console();
    terminal.write(":switchover node-2");
    terminal.wait(":switchover node-2_");
    watched.plane(Signal::STOP);
    terminal.enter();
    // If the call had no connection yet, or the console had already noticed the disconnect, no
    // request was sent and the outcome is known.
    terminal.until("an unknown outcome, or no request sent", |screen| {
        screen.contains("OUTCOME UNKNOWN")
            || screen.contains("cannot be reached: did not answer")
            || screen.contains("unavailable: no plane is connected")
    });
    terminal.write("\x1b\x1bq");
    assert!(terminal.left().success());
}

#[test]
fn views_queued_on_a_slow_connection_are_shown_as_stale() {
    let watched = Watched::start();
    let mut terminal = watched.console();
    // Slower than the plane sends, but never silent for long.
    watched.way.slow(400);
    terminal.wait("last state HEALTHY");
    terminal.write("?");
    terminal.wait("HELP · ");
    watched.way.slow(0);
    terminal.wait("✓ WRITES");
    terminal.write("\x03");
    assert!(terminal.left().success());
}

#[test]
fn a_run_whose_plane_is_killed_is_unknown_until_a_plane_reports_the_outcome() {
    let mut watched = Watched::with(Options { lease_ms: 15_000, ..Options::default() });
    let mut terminal = watched.console();
    let lab = watched.lab.as_mut().unwrap();
    // The run waits for the lost host's lease to expire.
    lab.kill("node-1", What::Host).unwrap();
    terminal.write("g");
    terminal.wait("GO TO");
    terminal.write("u");
    terminal.wait("▸ fence");
    lab.kill_plane().unwrap();
    let screen = terminal.wait("? UNKNOWN");
    assert!(!screen.contains("VERIFIED"), "{screen}");
    assert!(!screen.contains("RUNNING"), "{screen}");
    lab.start_plane().unwrap();
    terminal.wait("VERIFIED");
}

#[test]
fn without_a_plane_the_console_switches_from_a_frozen_agent_to_the_next() {
    let mut watched = Watched::start();
    watched.identity = watched.lab.as_ref().unwrap().identity("operator");
    let terminal = watched.console();
    let lab = watched.lab.as_mut().unwrap();
    lab.kill_plane().unwrap();
    terminal.wait("agent node-1");
    lab.freeze("node-1", What::Agent, true).unwrap();
    terminal.wait("agent node-2");
    lab.freeze("node-1", What::Agent, false).unwrap();
}
