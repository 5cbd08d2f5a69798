//! Runs the program, as an operator or on a host.

use std::process::Command;
use std::time::{Duration, Instant};

use quorate_messages::{CallReply, CallRequest};
use quorate_model::WallTime;
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::view::ClusterView;
use quorate_os as os;
use serde_json::Value;

use crate::harness::Cluster;

impl Cluster {
    /// Runs the CLI as the operator. Returns the exit code, stdout and stderr.
    pub(crate) fn quorate(&self, arguments: &[&str]) -> (i32, String, String) {
        self.quorate_as("operator", arguments)
    }

    pub(crate) fn quorate_as(&self, operator: &str, arguments: &[&str]) -> (i32, String, String) {
        let identity = self.lab.as_ref().unwrap().identity(operator);
        let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(arguments)
            .env("QUORATE_IDENTITY", identity)
            .env("COLUMNS", "1000")
            .output()
            .unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    pub(crate) fn runs(&self, arguments: &[&str]) -> String {
        self.runs_as("operator", arguments)
    }

    pub(crate) fn runs_as(&self, operator: &str, arguments: &[&str]) -> String {
        let (code, out, err) = self.quorate_as(operator, arguments);
        // CI repeats only the first lines of a failure, and a plan's outcome is at its end.
        let why = out.lines().rfind(|line| line.contains(r#""why":"#)).unwrap_or_default();
        assert_eq!(code, 0, "{arguments:?}: {err}{why}\n{out}");
        out
    }

    pub(crate) fn json(&self, line: &str) -> (i32, Value) {
        let (code, out, error) = self.quorate(&line.split(' ').collect::<Vec<_>>());
        (code, serde_json::from_str(&out).unwrap_or_else(|_| panic!("{line}: {out}{error}")))
    }

    /// Runs a quorate command on the host of `node`, as the agent's user.
    pub fn on_host(&self, node: &str, command: &str, more: &[&str]) -> (String, Option<i32>) {
        let lab = self.directory.path().join("lab");
        let mut program = Command::new(lab.join("quorate"));
        program.args(command.split(' ')).args(["--config"]);
        program.arg(self.dir(node).join("agent.yaml")).args(more).current_dir("/");
        if rustix::process::geteuid().is_root() {
            use std::os::unix::fs::MetadataExt as _;
            use std::os::unix::process::CommandExt as _;
            let owner = std::fs::metadata(self.dir(node)).unwrap();
            program.uid(owner.uid()).gid(owner.gid());
        }
        let output = program.output().unwrap();
        let message = [output.stdout, output.stderr].concat();
        (String::from_utf8_lossy(&message).into_owned(), output.status.code())
    }

    pub(crate) fn switch_over(&self, more: &[&str]) -> ClusterView {
        let primary = self.steady().primary.unwrap();
        self.runs(
            &[&["switchover", "--confirm", primary.as_str(), "--reason", "test"], more].concat(),
        );
        self.steady()
    }

    /// Fails over from `from` as an operator would, accepting unknown data loss.
    pub(crate) fn move_away(&self, from: &str) {
        let key = self.identity.approval_key.as_ref().unwrap();
        let key = std::fs::read_to_string(key).unwrap();
        let key = quorate_access::ApprovalKey::from_hex(&key).unwrap();
        let request =
            |request| self.runtime.block_on(self.client.call(&CallRequest::Operate(request)));
        let end = Instant::now() + Duration::from_secs(60);
        let mut last = String::new();
        loop {
            assert!(Instant::now() < end, "{from} is still primary: {last}");
            std::thread::sleep(Duration::from_millis(50));
            let view = self.until("the status", 10, |_| true);
            if view.primary.as_ref().is_some_and(|p| p.as_str() != from) {
                return;
            }
            let propose = OperatorRequest::Propose(Proposal {
                reason: "its server is lost".into(),
                accept_unknown_loss: true,
                ..Proposal::default()
            });
            let (digest, plan) = match request(propose) {
                Ok(CallReply::Plan { digest, plan }) => (digest, plan),
                other => {
                    last = format!("{other:?}");
                    continue;
                }
            };
            let expires = WallTime(os::wall().0 + 60_000);
            let approval =
                key.approve(digest.clone(), &self.identity.name, "lost", expires).unwrap();
            let demoted = plan.demoted().map_or(String::new(), |n| n.as_str().into());
            last = format!(
                "{:?}",
                request(OperatorRequest::Execute { plan: digest, demoted, approval })
            );
        }
    }
}
