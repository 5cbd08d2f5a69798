//! Drives the console in a real terminal: an operator sees the primary fail, opens the plan, types
//! the demoted node's name, confirms, and sees "verified".

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate::lab::{Options, What};
use quorate::model::topology::Strategy;

use crate::{Cluster, quick};

pub(crate) struct Terminal {
    socket: String,
}

impl Terminal {
    pub(crate) fn start(width: u16, height: u16, command: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let terminal = Self {
            socket: format!("quorate-{}-{}", std::process::id(), COUNT.fetch_add(1, Relaxed)),
        };
        let (w, h) = (width.to_string(), height.to_string());
        terminal.tmux(&[
            "-f",
            "/dev/null",
            "new-session",
            "-d",
            "-x",
            &w,
            "-y",
            &h,
            "-s",
            "t",
            command,
        ]);
        terminal
    }
    fn tmux(&self, args: &[&str]) -> String {
        let output = Command::new("tmux").arg("-L").arg(&self.socket).args(args).output();
        let output = output.expect("tmux runs (Debian package: tmux)");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
    pub(crate) fn screen(&self) -> String {
        self.tmux(&["capture-pane", "-p", "-t", "t"])
    }
    pub(crate) fn keys(&self, keys: &[&str]) {
        let mut args = vec!["send-keys", "-t", "t"];
        args.extend(keys);
        self.tmux(&args);
    }
    pub(crate) fn write(&self, text: &str) {
        self.tmux(&["send-keys", "-t", "t", "-l", text]);
    }
    /// Presses Enter. Call it once the typed text is on the screen. The console treats an Enter
    /// within 3 ms of the last key as a paste, and within 150 ms of the last Enter as a held key.
    pub(crate) fn enter(&self) {
        self.enter_after(Duration::from_millis(300));
    }

    /// Waits for something that a single Enter sends, and presses it later than a held key would repeat.
    fn read(&self, words: &str) {
        self.wait(words);
        self.enter_after(Duration::from_millis(800));
    }

    fn enter_after(&self, pause: Duration) {
        let typed = Instant::now();
        while typed.elapsed() < pause {
            self.screen();
        }
        self.keys(&["Enter"]);
    }
    /// Waits for a form, types a reason into it, and sends it.
    pub(crate) fn fill_in(&self, title: &str, reason: &str) {
        self.wait(title);
        self.write(reason);
        self.wait(&format!("{reason}_"));
        self.enter();
    }

    /// Waits for the user's next step, and opens it.
    pub(crate) fn open(&self, step: &str) {
        self.wait(&format!("{step} [⏎]"));
        self.enter();
    }

    /// Moves down to the row or menu item that begins with `label`, and presses Enter.
    pub(crate) fn choose(&self, label: &str) {
        self.wait(label);
        let selection =
            || {
                Vec::from_iter(self.screen().split('▌').skip(1).map(|row| {
                    String::from_iter(row.trim_start().chars().take(label.len().max(20)))
                }))
            };
        while let before = selection()
            && !before.iter().any(|row| row.starts_with(label))
        {
            self.keys(&["Down"]);
            crate::fencing::comes_true(label, 10, || selection() != before);
        }
        self.enter();
    }

    /// Types a command at the prompt, and Enter once it is on the screen.
    pub(crate) fn command(&self, text: &str) {
        self.write(&format!(":{text}"));
        self.wait(&format!(":{text}_"));
        self.enter();
    }
    /// Confirms the pending plan: `:execute`, the reason, and the demoted node's name.
    pub(crate) fn execute(&self, reason: &str, demoted: &str) {
        self.command("execute");
        self.confirm(reason, demoted);
    }

    fn confirm(&self, reason: &str, demoted: &str) {
        self.wait("Type your reason");
        self.write(reason);
        self.wait(&format!("{reason}_"));
        self.enter();
        self.wait("Type the name of the node");
        self.write(demoted);
        self.wait("Enter executes the plan");
        self.enter();
    }
    pub(crate) fn wait(&self, words: &str) -> String {
        let end = Instant::now() + Duration::from_secs(30);
        loop {
            let screen = self.screen();
            if screen.contains(words) {
                return screen;
            }
            assert!(Instant::now() < end, "waited for {words:?}, the screen is:\n{screen}");
            // Each check starts a process, and would otherwise starve the cluster.
            std::thread::sleep(Duration::from_millis(25));
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.tmux(&["kill-server"]);
    }
}

#[test]
fn an_operator_fails_over_from_the_console() {
    let mut cluster = Cluster::start(Options { strategy: Strategy::Manual, ..quick() });
    cluster.steady_at("node-1");
    let identity = cluster.lab().identity("operator");
    let command =
        format!("{} console --identity {}", env!("CARGO_BIN_EXE_quorate"), identity.display());
    let terminal = Terminal::start(80, 24, &command);
    terminal.wait("● HEALTHY");
    terminal.wait("Safe: no loss if node-1 fails");

    cluster.lab().kill("node-1", What::Postgres).unwrap();
    terminal.wait("Applications cannot write");
    terminal.wait("You: execute the failover to node-");
    terminal.wait("✗ CRITICAL");

    terminal.keys(&["3"]);
    terminal.wait("Data loss   none (proved)");

    terminal.command("execute a test");
    terminal.wait("Type the name of the node");
    // A wrong name is rejected, and an empty line cancels.
    terminal.write("node-2");
    terminal.wait("demote  node-2_");
    terminal.enter();
    terminal.wait("is the new primary, not the node to demote");
    terminal.enter();
    terminal.wait("cancelled; nothing was done");

    terminal.execute("node-1 crashed", "node-1");
    terminal.wait("VERIFIED");
    terminal.wait("Downtime    ");
    terminal.wait("Data loss   none (proved)");

    terminal.keys(&["6"]);
    terminal.wait("✓ INTACT");
    let view = cluster.steady();
    // `:verify` makes a test write and records it in the audit log.
    terminal.write(":verify");
    terminal.wait(":verify_");
    terminal.enter();
    terminal.wait("test write read back, confidence 100");
    terminal.wait("VERIFIED AT");
    terminal.enter();
    terminal.wait("operator requested a test write");
    assert_ne!(view.primary.unwrap().as_str(), "node-1");

    // When the plane stops, the console reports it and switches to an agent without exiting.
    cluster.lab().kill_plane().unwrap();
    terminal.keys(&["2"]);
    terminal.wait("NO PLANE, agent node-");
    cluster.lab().start_plane().unwrap();
    terminal.wait("  live");
    terminal.keys(&["q"]);
}

#[test]
fn two_users_fail_over_with_arrows_enter_and_their_reasons() {
    let mut cluster = crate::runbooks::with_one_approver();
    let [operator, second] = ["operator", "second"].map(|user| {
        let (program, identity) = (env!("CARGO_BIN_EXE_quorate"), cluster.lab().identity(user));
        Terminal::start(80, 24, &format!("{program} console --identity {}", identity.display()))
    });
    operator.wait("Applications can write to node-1");
    let load = cluster.load();
    cluster.lab().kill("node-1", What::Host).unwrap();
    let to =
        cluster.until("the policy's plan", 60, |view| view.plan.is_some()).plan.unwrap().to.node;
    operator.wait("another user executes it [⏎]");
    operator.wait("Primary node-1 is down, and fenced");

    operator.choose("Or        [Follow the runbook “Primary failure”]");
    operator.read("do step 1, “Read the alert” [⏎ when done]");
    operator.read("request the plan of step 3, “Fail over” [⏎]");
    operator.wait(&format!("Waiting for second to approve the failover to {to}"));

    second.open("another user executes it");
    second.fill_in("Approve the failover", "no data loss");
    second.wait("Waiting for operator to execute");

    operator.open(&format!("You: execute the failover to {to}"));
    operator.confirm("approved by second", "node-1");
    operator.open("run step 7, “Verify with a test write”");
    operator.read("Run step 7");
    operator.wait("Check the application”");
    second.keys(&["Escape"]);
    second.wait(&format!("Applications can write to {to}"));
    load.reach(200);
    crate::nothing_lost(&load.end(&cluster));
}

#[test]
fn a_newcomer_breaks_the_demo_and_fixes_it_by_following_next() {
    let demo = Terminal::start(80, 24, env!("CARGO_BIN_EXE_quorate"));
    crate::fencing::comes_true("the workload", 90, || demo.screen().contains(" commits/s"));
    demo.open("and see what quorate does");
    demo.choose("An idle transaction blocks inserts");
    demo.wait("12 lock waits");
    demo.keys(&["a"]);
    demo.fill_in("Terminate session", "it blocks the inserts");
    demo.wait("✓ Solved: 12 sessions wait");
    demo.keys(&["q"]);
}
