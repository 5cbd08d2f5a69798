//! Drives the console in a real terminal: an operator sees the primary fail, opens the plan, types
//! the demoted node's name, confirms, and sees "verified".

use quorate_lab::{Options, What};
use quorate_model::topology::Strategy;

use crate::harness::{Cluster, Terminal, quick};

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

    terminal.keys(&["6", "6"]);
    terminal.wait("✓ INTACT");
    let view = cluster.steady();
    // `:verify` makes a test write and records it in the audit log.
    terminal.write(":verify");
    terminal.wait(":verify_");
    terminal.enter();
    terminal.wait("test write read back");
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
    // The simulated outage takes another row, which moves the runbook out of sight.
    cluster.until("the simulation", 120, |view| view.outlook.rehearsed.is_some());
    operator.wait("≈");

    operator.scroll_and_choose("Or        [Follow the runbook “Primary failure”]");
    operator.read("do step 1, “Read the alert” [⏎ when done]");
    operator.read("request the plan of step 3, “Fail over” [⏎]");
    operator.wait(&format!("Waiting for second to approve the failover to {to}"));

    second.open("another user executes it");
    second.fill_in("Approve the failover", "no data loss");
    second.wait("Waiting for operator to execute");

    operator.open(&format!("You: execute the failover to {to}"));
    operator.confirm("approved by second", "node-1");
    operator.wait("Check the application”");
    second.keys(&["Escape"]);
    second.wait(&format!("Applications can write to {to}"));
    load.reach(200);
    crate::harness::nothing_lost(&load.end(&cluster));
}

#[test]
fn a_newcomer_breaks_the_demo_and_fixes_it_by_following_next() {
    let demo = Terminal::start(80, 24, env!("CARGO_BIN_EXE_quorate"));
    crate::harness::comes_true("the workload", 90, || demo.screen().contains(" commits/s"));
    demo.open("and see what quorate does");
    demo.choose("An idle transaction blocks inserts");
    demo.wait("12 lock waits");
    demo.keys(&["a"]);
    demo.fill_in("Terminate session", "it blocks the inserts");
    demo.wait("✓ Solved: 12 sessions wait");
    demo.keys(&["q"]);
}
