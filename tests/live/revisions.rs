//! Revisions of the shared files, on running planes and agents.

use quorate_lab::{Options, What};
use quorate_model::state::ClusterState;
use serde_json::Value;

use crate::harness::{Cluster, comes_true, quick};
use crate::reload::SIGN_OFF;
use crate::routes::are_routed;

#[test]
fn a_route_is_added_with_one_file_and_reaches_a_host_that_was_away() {
    let mut cluster = Cluster::prepared(Options { pgbouncer: true, ..quick() }, |lab| {
        let text = std::fs::read_to_string(lab.join("cluster.yaml")).unwrap();
        std::fs::write(lab.join("with-route"), &text).unwrap();
        std::fs::write(lab.join("cluster.yaml"), text.split("routes:").next().unwrap()).unwrap();
    });
    let before = cluster.steady();
    let (lab, status) = (cluster.lab().dir().to_owned(), ["status", "--output", "table"]);
    let directory = lab.join("shared").display().to_string();
    let apply = ["config", "apply", &directory, "--reason", "CHG-1"];
    cluster.runs(&["config", "export", &directory]);
    std::fs::copy(lab.join("with-route"), lab.join("shared/cluster.yaml")).unwrap();

    // One host's refusal changes nothing anywhere.
    cluster.edit_file("node-3/agent.yaml", "[../pgbouncer]", "[]");
    let (code, _, error) = cluster.quorate(&apply);
    assert!(
        code == 3 && error.contains("node-3") && error.contains("revisions_may_use.paths"),
        "{error}"
    );
    assert_eq!(cluster.runs(&["config", "history"]).trim(), "[]");

    cluster.lab().kill("node-3", What::Agent).unwrap();
    cluster.runs(&apply);
    cluster.edit_file("shared/rbac.yaml", "", SIGN_OFF);
    cluster.runs(&apply);
    assert!(cluster.runs(&status).contains("node-3 runs revision 0, not 2"));
    cluster.lab().start_agent("node-3").unwrap();
    cluster.until("the refusal is shown", 60, |view| {
        view.state == ClusterState::Degraded
            && view.warnings.iter().any(|text| text.contains("not 2: this host does not allow"))
    });
    // It gets the chain from its peers, and the plane keeps its revision over a restart.
    cluster.lab().kill_plane().unwrap();
    cluster.edit_file("node-3/agent.yaml", "paths: []", "paths: [../pgbouncer]");
    comes_true("node-3 has caught up", 60, || lab.join("node-3/state/revisions/1.json").exists());
    assert!(cluster.runs(&["config", "history"]).contains("CHG-1"));
    cluster.lab().start_plane().unwrap();
    let after =
        cluster.until("a working route", 60, |view| are_routed(view) && view.warnings.is_empty());
    let pids = |view: &quorate_model::view::ClusterView| view.nodes[0].report.clone().unwrap().pids;
    assert_eq!(pids(&before), pids(&after), "nothing was restarted");

    let rollback = ["config", "rollback", "0", "--reason", "CHG-2"];
    let (code, output, error) = cluster.quorate(&rollback);
    assert!(code == 3 && error.contains("needs 1 valid signature"), "{error}");
    let digest = serde_json::from_str::<Value>(&output).unwrap()["digest"].take();
    let file = lab.join("sign-off").display().to_string();
    std::fs::write(&file, cluster.runs_as("second", &["sign", digest.as_str().unwrap()])).unwrap();
    cluster.runs(&[&rollback[..], &["--signature", &file]].concat());
    cluster.until("no route", 30, |view| {
        view.routes.is_empty()
            && view.nodes.iter().all(|node| node.report.as_ref().unwrap().routes.is_empty())
    });
    assert!(
        cluster
            .runs_as("auditor", &["config", "history", "--output", "table"])
            .contains("operator, second")
    );

    cluster.edit_file("allowlist.yaml", "name: auditor", "name: successor");
    let (code, _, error) = cluster.quorate(&["reload", "--reason", "CHG-3"]);
    assert!(code == 3 && error.contains("revision 3 takes its place"), "{error}");
}

#[test]
fn an_older_directory_cannot_bring_a_removed_user_back() {
    let mut cluster = Cluster::start(Options { simulated: true, ..quick() });
    cluster.steady();
    let lab = cluster.lab().dir().to_owned();
    let [older, newer] = ["older", "newer"].map(|name| lab.join(name).display().to_string());
    let apply = |directory| cluster.quorate(&["config", "apply", directory, "--reason", "test"]);
    cluster.runs(&["config", "export", &older]);
    cluster.runs(&["config", "export", &newer]);
    cluster.edit_file("newer/allowlist.yaml", "name: auditor", "name: successor");
    assert_eq!([apply(&newer).0, apply(&newer).0], [0, 0]);

    cluster.edit_file("older/policy.yaml", "time_s: 60", "time_s: 90");
    let (code, _, error) = apply(&older);
    assert!(code == 3 && error.contains("allowlist.yaml: identities auditor"), "{error}");
    std::fs::remove_file(lab.join("older/.revision")).unwrap();
    assert_eq!(apply(&older).0, 3);

    cluster.edit_file("newer/allowlist.yaml", "name: successor", "name: auditor");
    assert_eq!(apply(&newer).0, 0, "a directory may take back its own change");
}

#[test]
fn a_plane_that_has_lost_its_state_does_not_admit_a_removed_user() {
    let mut cluster = Cluster::start(Options { simulated: true, ..quick() });
    cluster.steady();
    let lab = cluster.lab().dir().to_owned();
    let shared = lab.join("shared").display().to_string();
    let holds = |cluster: &Cluster, user| {
        cluster.quorate_as(user, &["hold", "--for", "1h", "--reason", "test"]).0 == 0
    };
    assert!(holds(&cluster, "second"));
    cluster.runs(&["config", "export", &shared]);
    cluster.edit_file("shared/allowlist.yaml", "name: second", "name: successor");
    cluster.runs(&["config", "apply", &shared, "--reason", "has left"]);

    cluster.lab().kill_plane().unwrap();
    std::fs::remove_dir_all(lab.join("plane/state")).unwrap();
    cluster.lab().start_plane().unwrap();
    comes_true("an operator's change is accepted", 30, || {
        assert!(!holds(&cluster, "second"));
        holds(&cluster, "operator")
    });
    assert!(!holds(&cluster, "second") && lab.join("plane/state/revisions/1.json").exists());
}
