//! The quick start's lab, on the unoptimised program that `cargo run` builds. The other live tests
//! optimise the program, which hides a stack overflow.

#![allow(clippy::unwrap_used, reason = "a failed expectation is a failed test")]

use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

/// A lab that is removed when the test ends, even if it fails.
struct Lab(tempfile::TempDir);

impl Lab {
    fn command(&self, line: &str) -> Command {
        let directory = self.0.path().join("lab");
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(line.split(' ')).env("QUORATE_IDENTITY", directory.join("operator"));
        if line.starts_with("lab ") {
            command.arg("--dir").arg(directory);
        }
        command.env_remove("RUST_MIN_STACK");
        command
    }

    fn run(&self, line: &str) {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Runs a query with `psql`, so that the servers are the judge. `None` if it fails.
    fn query(&self, node: &str, query: &str) -> Option<String> {
        let status = self.command("lab status --output json").output().unwrap();
        let status: Value = serde_json::from_slice(&status.stdout).unwrap();
        let nodes = status["nodes"].as_array().unwrap();
        let port = &nodes.iter().find(|found| found["node_id"] == node).unwrap()["postgres_port"];
        let server = format!("host=127.0.0.1 port={port} user=postgres connect_timeout=3");
        let mut psql = Command::new("psql");
        psql.env("PGPASSFILE", self.0.path().join("lab/pgpass"));
        let output = psql.args(["-AtXwc", query, &server]).output().unwrap();
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    fn is_healthy(&self) -> bool {
        self.command("status --check").output().unwrap().status.success()
    }

    fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(90);
        while !holds() {
            let log = || std::fs::read_to_string(self.0.path().join("lab/node-1/agent.log"));
            assert!(Instant::now() < deadline, "timed out: {what}\n{}", log().unwrap());
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let _ = self.command("lab down").output();
    }
}

#[test]
fn a_killed_primary_is_replaced_and_rejoins() {
    let lab = Lab(tempfile::Builder::new().prefix("qt-").tempdir_in("/tmp").unwrap());
    lab.run("lab up --lease 8s");
    lab.until("a healthy cluster", || lab.is_healthy());
    let mode = lab.0.path().join("lab").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0, "other users can read the lab");
    let methods = "SELECT DISTINCT auth_method FROM pg_hba_file_rules WHERE type <> 'local'";
    assert_eq!(lab.query("node-1", methods).as_deref(), Some("scram-sha-256"));
    let mut load = lab.command("lab load --time 10s --output json");
    let load = load.stdout(Stdio::piped()).spawn().unwrap();
    let inserts = "SELECT sum(n_tup_ins) > 0 FROM pg_stat_user_tables";
    lab.until("the first writes", || lab.query("node-1", inserts).as_deref() == Some("t"));

    lab.run("lab kill node-1");

    let report: Value = serde_json::from_slice(&load.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!(report["lost"], 0, "{report}");
    let streams = "SELECT status FROM pg_stat_wal_receiver";
    lab.until("node-1 streams", || lab.query("node-1", streams).as_deref() == Some("streaming"));
    lab.until("a healthy cluster again", || lab.is_healthy());
}
