//! Reviews and sign-offs of changed files.

use quorate_config::PlaneConfig;

use super::*;
use crate::ApprovalKey;

const CLUSTER: &str = include_str!("../../packaging/examples/cluster.yaml");
const POLICY: &str = include_str!("../../packaging/examples/policy.yaml");
const RBAC: &str = "rbac:\n  approval_workflows:\n    policy_change: {required_approvers: 1, \
                    allowed_roles: [approver], timeout_sec: 600}\n";

struct Host {
    directory: tempfile::TempDir,
    running: PlaneConfig,
    keys: [ApprovalKey; 2],
}

fn files(config: &PlaneConfig) -> Files<'_> {
    let PlaneConfig { cluster, policy, allowlist, sources, .. } = config;
    Files { cluster, policy, allowlist, sources }
}

impl Host {
    fn new(rbac: Option<&str>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let write = |name, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
        let keys = [(); 2].map(|()| ApprovalKey::generate().unwrap());
        let mut allowlist =
            "identities:\n  - {name: plane, roles: [plane]}\n  - {name: node-3, roles: [node]}\n"
                .to_owned();
        for (name, key) in ["alice", "bob"].iter().zip(&keys) {
            let key = key.public_hex();
            allowlist +=
                &format!("  - {{name: {name}, roles: [approver], approval_key: '{key}'}}\n");
        }
        write("allowlist.yaml", &allowlist);
        write("cluster.yaml", CLUSTER);
        write("policy.yaml", POLICY);
        rbac.inspect(|text| write("rbac.yaml", text));
        let plane = "{cluster: cluster.yaml, policy: policy.yaml, allowlist: allowlist.yaml, \
                     state_dir: s, listen: 'h:1', tls: {ca: a, cert: b, key: c}}";
        write("plane.yaml", plane);
        let running = PlaneConfig::read(&directory.path().join("plane.yaml")).unwrap();
        Self { directory, running, keys }
    }

    fn edit(&self, name: &str, old: &str, new: &str) {
        let path = self.directory.path().join(name);
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains(old), "{text}");
        std::fs::write(path, text.replace(old, new)).unwrap();
    }

    fn review(&self) -> Result<Change, NotDone> {
        let new = PlaneConfig::read(&self.directory.path().join("plane.yaml")).unwrap();
        review(files(&self.running), files(&new))
    }

    fn apply(&self, request: &ReloadRequest) -> Result<Option<AppliedChange>, NotDone> {
        authorize(&self.review()?, ("alice", request), &self.running.allowlist, WallTime(1_000))
    }
}

#[test]
fn a_change_has_a_diff_and_names_what_needs_a_restart() {
    let host = Host::new(None);
    host.edit("policy.yaml", "\n", "\r\n");
    assert_eq!(host.apply(&ReloadRequest::by_signal()), Ok(None), "line endings are no change");
    host.edit("policy.yaml", "strategy: automatic", "strategy: manual");
    host.edit("plane.yaml", "h:1", "h:2");
    let change = host.review().unwrap();
    assert_eq!(change.needs_restart, ["plane.yaml"]);
    assert!(change.policy.is_some() && change.sign_off.is_none());
    let request = ReloadRequest { expect: Some(change.contents), ..ReloadRequest::by_signal() };
    let applied = host.apply(&request).unwrap().unwrap();
    assert_eq!(applied.files.len(), 1);
    assert!(applied.files[0].diff.contains("-strategy: automatic\n+strategy: manual\n"));
    host.edit("allowlist.yaml", "bob", "eve");
    assert!(host.apply(&request).unwrap_err().why.contains("changed again"));
    assert_eq!(host.apply(&ReloadRequest::default()).unwrap_err().why, "a reason is required");
    host.edit("allowlist.yaml", "alice", "alcie");
    assert!(host.apply(&ReloadRequest::by_signal()).unwrap_err().why.contains("alice would lose"));
    host.edit("allowlist.yaml", "name: plane", "name: plain");
    assert!(host.review().unwrap_err().why.contains("plane is part of the cluster"));
}

#[test]
fn a_sign_off_is_bound_to_its_change_and_cannot_come_from_the_author() {
    let host = Host::new(Some(RBAC));
    // Removing the workflow is itself a change that it covers.
    std::fs::remove_file(host.directory.path().join("rbac.yaml")).unwrap();
    let digest = host.review().unwrap().sign_off.unwrap().digest;
    let signed = |who: usize, expires| {
        let name = ["alice", "bob"][who];
        let signature = host.keys[who].approve(digest.clone(), name, "ok", WallTime(expires));
        host.apply(&ReloadRequest {
            signatures: vec![signature.unwrap()],
            ..ReloadRequest::by_signal()
        })
    };
    assert!(host.apply(&ReloadRequest::by_signal()).unwrap_err().why.contains("ask bob"));
    assert!(signed(0, 2_000).is_err(), "the author");
    assert!(signed(1, 999).is_err(), "expired");
    assert!(signed(1, 700_000).is_err(), "valid for longer than the workflow allows");
    let [first, second] = [(); 2].map(|()| signed(1, 2_000).unwrap().unwrap());
    assert!(first.to_string().ends_with("(signed off by bob)"));
    assert!(check_unused(&first, &first.sign_off).is_err(), "used before");
    assert_eq!(check_unused(&second, &first.sign_off), Ok(()));
    host.edit("policy.yaml", "strategy: automatic", "strategy: manual");
    assert!(signed(1, 2_000).is_err(), "another change");
    host.edit(
        "allowlist.yaml",
        "identities:",
        &format!("{}identities:", "# padding\n".repeat(4_000)),
    );
    assert!(host.review().unwrap_err().why.contains("too long to be shown"));
}

#[test]
fn a_running_node_stays_in_the_allowlist_even_if_cluster_yaml_no_longer_has_it() {
    let host = Host::new(None);
    for file in ["allowlist.yaml", "cluster.yaml"] {
        host.edit(file, "node-3", "node-4");
    }
    assert!(host.review().unwrap_err().why.contains("node-3 is part of the cluster"));
}
