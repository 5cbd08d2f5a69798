//! Rolling upgrades of PostgreSQL's minor version and of the agent, while clients write.

use std::path::{Path, PathBuf};

use quorate_lab::Options;
use quorate_model::view::ClusterView;

use crate::harness::{Cluster, NODES, nothing_lost, quick};

/// A directory of PostgreSQL's programs in which the test controls `postgres --version`.
fn programs(directory: &Path) -> PathBuf {
    use std::os::unix::fs::PermissionsExt as _;
    let real = quick().postgres.map_or_else(
        || quorate_pgdata::programs::Programs::find(None).unwrap().path("postgres"),
        |directory| directory.join("postgres"),
    );
    let real = real.canonicalize().unwrap();
    for program in std::fs::read_dir(real.parent().unwrap()).unwrap() {
        let program = program.unwrap();
        std::os::unix::fs::symlink(program.path(), directory.join(program.file_name())).unwrap();
    }
    let own = directory.join("postgres");
    std::fs::remove_file(&own).unwrap();
    let script = format!(
        "#!/bin/sh\n[ \"$1\" = --version ] && [ -e {0}/said ] && exec cat {0}/said\nexec {1} \"$@\"\n",
        directory.display(),
        real.display()
    );
    std::fs::write(&own, script).unwrap();
    std::fs::set_permissions(&own, std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o755)).unwrap();
    directory.to_owned()
}

/// Packages are upgraded under running servers. Outdated servers are reported, and one command
/// restarts them, standbys first, with a single switchover.
#[test]
fn a_minor_version_is_rolled_out() {
    let directory = crate::harness::scratch();
    let postgres = Some(programs(directory.path()));
    let mut cluster = Cluster::start(Options { postgres, ..quick() });
    let primary = cluster.steady().primary.unwrap().as_str().to_owned();
    cluster.until("every agent has asked which version is installed", 30, |v| {
        let resources = v.nodes.iter().filter_map(|n| Some(&n.report.as_ref()?.resource));
        let knows = |r: &&quorate_model::observation::ResourceFacts| {
            !r.version.is_empty() && r.serving.as_ref().is_some_and(|s| !s.installed.is_empty())
        };
        resources.filter(knows).count() == NODES.len()
    });
    let output = cluster.runs(&["node", "restart", "--outdated"]);
    assert!(output.contains("already runs the installed PostgreSQL version"), "{output}");
    let view = cluster.steady();
    let of = |v: &ClusterView, n: &str| {
        v.nodes.iter().find(|m| m.node.as_str() == n).and_then(|m| m.report.clone()).unwrap()
    };
    let runs = of(&view, &primary).resource.version;
    let next = format!("{}.99", runs.split('.').next().unwrap());
    std::fs::write(directory.path().join("said"), format!("postgres (PostgreSQL) {next}\n"))
        .unwrap();
    // The agents have not looked again yet. Another node's name means that the operator's view is out of date.
    let other = NODES.iter().find(|n| **n != primary).unwrap();
    let (code, _, err) = cluster.quorate(&["node", "restart", "--outdated", "--confirm", other]);
    assert!(code == 3 && err.contains(&format!("the primary is {primary}")), "{err}");
    let all_know = |v: &ClusterView| {
        NODES.iter().all(|n| of(v, n).resource.serving.is_some_and(|s| s.installed == next))
    };
    cluster.until("every agent sees what is installed", 90, all_know);
    let words = format!("{runs} is running but {next} is installed");
    cluster.until("every node is outdated", 20, |v| v.nodes.iter().all(|n| n.why.contains(&words)));
    let before = cluster.steady();
    let load = cluster.load();
    let output = cluster.runs(&["node", "restart", "--outdated", "--confirm", &primary]);
    let report = load.end(&cluster);
    nothing_lost(&report);
    assert!(output.lines().next().unwrap().contains(&format!("→ {next}")), "{output}");
    let after = cluster.steady();
    // Check the order of the actions in the audit log.
    let done: Vec<String> = after
        .records
        .iter()
        .filter(|r| r.record.rule == 401 || r.record.text.contains("has restarted"))
        .map(|r| r.record.text.clone())
        .collect();
    assert_eq!(done.len(), 4, "{done:#?}");
    assert!(done[0].contains("confirmed") && done[3].contains(&primary), "{done:#?}");
    assert_ne!(after.primary.as_ref().unwrap().as_str(), primary);
    for node in NODES {
        assert_ne!(of(&after, node).pids.postmaster, of(&before, node).pids.postmaster, "{node}");
    }
}

/// Follows docs/operate/upgrading.md: stop the agent, replace its binary, and start it within the lease.
/// The guard and the server keep running, the primary stays, and no client notices.
#[test]
fn an_agent_is_upgraded_without_a_role_change() {
    let mut cluster = Cluster::start(Options { lease_ms: 8_000, ..quick() });
    let before = cluster.steady();
    let program = cluster.file(".", "quorate");
    let load = cluster.load();
    for node in NODES {
        let of = |v: &ClusterView| {
            let found = v.nodes.iter().find(|m| m.node.as_str() == node);
            found.and_then(|m| m.report.as_ref()).map(|r| (r.pids.agent, r.pids.postmaster))
        };
        let (agent, postmaster) = of(&cluster.steady()).unwrap();
        let mut stop = std::process::Command::new("kill");
        assert!(stop.args(["-TERM", &agent.to_string()]).status().unwrap().success());
        let gone = || !Path::new(&format!("/proc/{agent}/cmdline")).exists();
        let end = std::time::Instant::now() + std::time::Duration::from_secs(10);
        while !gone() {
            assert!(std::time::Instant::now() < end, "the agent on {node} did not exit");
            std::thread::yield_now();
        }
        // Replace the file by renaming, so that running processes keep the old one.
        let next = program.with_extension("new");
        std::fs::copy(&program, &next).unwrap();
        std::fs::rename(&next, &program).unwrap();
        cluster.lab().start_agent(node).unwrap();
        cluster.until("a new agent with the same server", 60, |v| {
            of(v).is_some_and(|(a, p)| a != agent && p == postmaster)
        });
    }
    load.reach(200);
    let report = load.end(&cluster);
    assert_eq!((report.lost, report.failed, report.unknown), (0, 0, 0), "{report:?}");
    let after = cluster.steady();
    assert_eq!((after.epoch, after.primary), (before.epoch, before.primary));
}
