//! On a machine without PostgreSQL, the lab runs on simulated databases and reports that it does.

use std::path::Path;
use std::process::{Command, Output};

use quorate_config::Identity;
use quorate_lab::{Lab, measure};
use quorate_wire::Client;

use crate::harness::{Cluster, Terminal, nothing_lost};

/// Wraps a command so that it finds no PostgreSQL: PATH has none, and empty directories are mounted
/// over the package locations.
fn bare(command: &str) -> String {
    let hidden = ["/usr/lib/postgresql", "/usr/pgsql-13", "/usr/pgsql-17"]
        .iter()
        .filter(|directory| Path::new(directory).exists())
        .map(|directory| format!("mount -t tmpfs none {directory} && "))
        .collect::<String>();
    // Programs that the shell needs, without what else lies beside them.
    format!("{hidden}PATH=/nowhere exec {command}")
}

fn unshare() -> Vec<&'static str> {
    let root = rustix::process::geteuid().is_root();
    if root { vec!["unshare", "-m"] } else { vec!["unshare", "-r", "-m"] }
}

fn run(arguments: &str) -> Output {
    let command = bare(&format!("{} {arguments}", env!("CARGO_BIN_EXE_quorate")));
    let words = unshare();
    let output = Command::new(words[0]).args(&words[1..]).args(["sh", "-c", &command]).output();
    output.unwrap_or_else(|e| panic!("unshare cannot be run (Debian package: util-linux): {e}"))
}

fn bare_cluster() -> Cluster {
    let directory = crate::harness::scratch();
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let dir = directory.path().join("lab");
    let made = run(&format!("lab up --dir {}", dir.display()));
    let output = String::from_utf8_lossy(&made.stderr).into_owned();
    assert!(made.status.success(), "{output}");
    assert!(
        output.contains("apt-get install postgresql") && output.contains("simulated"),
        "{output}"
    );
    let lab = Lab::open(&dir).unwrap();
    let identity = Identity::read(&lab.identity("operator")).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client =
        runtime.block_on(async { Client::new(&identity.plane, "plane", &identity.tls).unwrap() });
    Cluster { lab: Some(lab), directory, identity, client, runtime, invariants: None }
}

/// The lab starts without a prompt, and its simulated nodes are healthy enough for every kind of
/// role change.
#[test]
fn a_lab_without_postgresql_fails_over() {
    let mut cluster = bare_cluster();
    assert!(cluster.steady().simulated);
    for event in [
        measure::Event::Kill,
        measure::Event::Switchover,
        measure::Event::Host,
        measure::Event::Freeze,
        measure::Event::Cut,
    ] {
        nothing_lost(&cluster.once(event));
    }
    cluster.steady();
    let identity = cluster.lab().identity("operator");
    let status = run(&format!("status --output table --identity {}", identity.display()));
    let output = String::from_utf8_lossy(&status.stdout);
    assert!(
        output.contains("SIMULATED") && output.contains("apt-get install postgresql"),
        "{output}"
    );
}

/// `quorate` without arguments asks nothing, and every screen is labelled as simulated.
#[test]
fn the_first_command_asks_nothing() {
    let command = bare(env!("CARGO_BIN_EXE_quorate"));
    let words = unshare().join(" ");
    let terminal = Terminal::start(80, 24, &format!("{words} sh -c '{command}'"));
    terminal.wait("● HEALTHY");
    for page in ["1", "2", "3", "6"] {
        terminal.keys(&[page]);
        terminal.wait("SIMULATED");
        terminal.wait("apt-get install postgresql");
    }
    terminal.keys(&["2"]);
    terminal.wait("You: break this lab");
    terminal.command("switchover node-2");
    terminal.wait("Data loss   none (proved)");
    terminal.wait("approved by scripted-approver");
    terminal.execute("trying it", "node-1");
    terminal.wait("VERIFIED");
    terminal.keys(&["q"]);
}
