//! The integrations, each against its real program. `tests/program` downloads those that Debian lacks.

mod commands;
mod evidence;
mod monitoring;
mod sentinel_clients;
mod vault;

use std::path::Path;
use std::process::Command;

use crate::harness::{Killed, comes_true};

fn bash(directory: &Path, script: &str) -> Command {
    let mut shell = Command::new("bash");
    shell
        .args(["-euo", "pipefail", "-c", script])
        .current_dir(directory)
        .env("no_proxy", "127.0.0.1");
    shell.env("EXAMPLES", concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/examples"));
    shell
}

/// The output of a script that has to succeed.
fn shell(directory: &Path, script: &str) -> String {
    let output = bash(directory, script).stderr(std::process::Stdio::inherit()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    assert!(output.status.success(), "{script}: {text}");
    text
}

/// The directory of a downloaded program.
fn installed(name: &str) -> String {
    shell(env!("CARGO_MANIFEST_DIR").as_ref(), &format!("tests/program {name}"))
}

/// Starts a script that ends with `exec`, and waits for its port.
fn serve(script: &mut Command, port: u16) -> Killed {
    let mut server = Killed(script.spawn().unwrap());
    comes_true("the server listens", 300, || {
        assert_eq!(server.0.try_wait().unwrap(), None, "{script:?}");
        std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    server
}

/// Installs the example commands as their header says, with one address replaced.
fn install_commands(lab: &Path, (example, own): (&str, &str)) {
    shell(
        lab,
        &format!(
            r#"for file in plane*/plane.yaml; do
        sed 's|{example}|{own}|' "$EXAMPLES/commands.yaml.example" >>$file
        install -t ${{file%/*}} "$EXAMPLES"/*.sh
        install -Dt ${{file%/*}}/runbooks "$EXAMPLES"/{{redis-cluster-failover,opensearch-promote}}.yaml
    done"#
        ),
    );
}
