//! Reloads of a running plane and its agents, by command and by signal.

use quorate_lab::Options;
use quorate_model::topology::Strategy;
use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Cluster, quick};

pub(crate) const SIGN_OFF: &str = "rbac:\n  approval_workflows:\n    policy_change: {required_approvers: 1, \
                        allowed_roles: [approver], timeout_sec: 600}\n";

impl Cluster {
    pub(crate) fn until_recorded(&self, text: &str) {
        self.until(text, 30, |view| view.records.iter().any(|r| r.record.text.contains(text)));
    }
}

#[test]
fn a_change_is_validated_signed_off_applied_everywhere_and_audited() {
    let mut cluster = Cluster::start(Options { simulated: true, ..quick() });
    cluster.steady();
    let plane = cluster.lab().plane_pid().unwrap();

    // One invalid file stops the whole change.
    cluster.edit_file("policy.yaml", "strategy: automatic", "strategy: manual");
    cluster.edit_file("node-3/agent.yaml", "state_dir", "state_dri");
    let (code, _, error) = cluster.quorate(&["reload", "--reason", "CHG-1"]);
    assert!(code == 3 && error.contains("agent.yaml:5") && error.contains("Nothing"), "{error}");
    assert_eq!(cluster.steady().strategy, Some(Strategy::Automatic));
    cluster.edit_file("node-3/agent.yaml", "state_dri", "state_dir");

    // So does a copy that was forgotten.
    let policy = std::fs::read_to_string(cluster.lab().dir().join("policy.yaml")).unwrap();
    cluster.edit_file("node-3/policy.yaml", "", &policy.replace("manual", "automatic"));
    cluster.edit_file("node-3/agent.yaml", "../policy.yaml", "policy.yaml");
    let (code, _, error) = cluster.quorate(&["reload", "--reason", "CHG-1"]);
    assert!(code == 3 && error.contains("node-3: its policy.yaml differs"), "{error}");
    cluster.edit_file("node-3/agent.yaml", "policy.yaml", "../policy.yaml");

    let shown = cluster.runs_as("auditor", &["reload", "--dry-run", "--output", "table"]);
    assert!(shown.contains("+strategy: manual") && shown.contains("need an operator"), "{shown}");
    assert_eq!(cluster.quorate_as("auditor", &["reload", "--reason", "CHG-1"]).0, 3);
    cluster.edit_file("rbac.yaml", "", SIGN_OFF);
    cluster.runs(&["reload", "--reason", "CHG-1"]);
    cluster.until("the new policy", 10, |view| view.strategy == Some(Strategy::Manual));
    cluster.until_recorded("node-3 reloaded policy.yaml, rbac.yaml for operator: CHG-1");
    let audit = cluster.runs(&["audit", "--output", "json"]);
    assert!(audit.contains("+strategy: manual") && audit.contains("new policy, simulated"));

    // From now on, neither a signal nor an author alone can change the allowlist.
    cluster.edit_file("allowlist.yaml", "name: auditor", "name: successor");
    quorate_os::signal(plane, Signal::HUP);
    cluster.until_recorded("needs 1 valid signature");
    let checked: Value = serde_json::from_str(&cluster.runs(&["reload", "--dry-run"])).unwrap();
    let digest = checked["processes"][0]["change"]["sign_off"]["digest"].as_str().unwrap();
    let file = cluster.directory.path().join("signature").display().to_string();
    for (signer, expected) in [("operator", 3), ("second", 0)] {
        std::fs::write(&file, cluster.runs_as(signer, &["sign", digest])).unwrap();
        let (code, _, error) =
            cluster.quorate(&["reload", "--reason", "left", "--signature", &file]);
        assert_eq!(code, expected, "{error}");
    }
    cluster
        .until_recorded("node-2 reloaded allowlist.yaml for operator: left (signed off by second)");
    assert_eq!(cluster.quorate_as("auditor", &["status"]).0, 3, "neither the plane nor an agent");

    // The journal still replays, and a restart hides no change and repeats no record.
    cluster.invariants.take().unwrap().broken();
    cluster.lab().kill_plane().unwrap();
    let store = cluster.lab().dir().join("plane/state/plane.sqlite").display().to_string();
    cluster.runs(&["replay", &store]);
    cluster.edit_file("policy.yaml", "strategy: manual", "strategy: automatic");
    cluster.lab().start_plane().unwrap();
    cluster.until_recorded("a restart of the plane applied policy.yaml");
    let view = cluster.steady();
    let reloads = view.records.iter().filter(|r| r.record.text.starts_with("node-2 reloaded"));
    assert_eq!(reloads.count(), 2);
}
