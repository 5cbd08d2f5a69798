//! The example runbook that fails over a Redis Cluster shard.

use quorate_lab::Options;
use quorate_model::runbook::{Awaits, Progress};
use rustix::process::Signal;

use super::{install_commands, shell};
use crate::harness::{Cluster, quick};

#[test]
fn a_shard_fails_over_with_an_approval_and_a_new_leader_repeats_nothing() {
    const RUNBOOK: &str = "redis-cluster-failover";
    let directory = tempfile::tempdir().unwrap();
    let (servers, _) = crate::supervised::redis_cluster(directory.path());
    let (replica, process) = &servers[3];
    let ask = |words: &str| {
        shell(directory.path(), &format!("redis-cli -c -u redis://{replica} {words}"))
    };
    let keys = ["a", "b", "c"];
    assert_eq!(keys.map(|key| ask(&format!("set {key} {key}"))), ["OK"; 3]);
    let mut cluster = Cluster::prepared(Options { planes: 2, approvals: 1, ..quick() }, |lab| {
        install_commands(lab, ("10.0.1.4:6379", replica))
    });
    cluster.steady();
    let leader = cluster.redundant();
    cluster.runs(&["runbook", "start", RUNBOOK, &format!("replica={replica}")]);
    let [operator, approver] = ["operator", "second"].map(|user| cluster.console_of(user));
    for console in [&operator, &approver] {
        console.wait("Applications can write");
        console.keys(&["8"]);
        console.wait("STEP 1");
    }
    for (console, task, form) in [
        (&operator, "request", "Request step"),
        (&approver, "approve", "Approve step"),
        (&operator, "run", "Run step"),
    ] {
        console.wait(&format!("You: {task}"));
        assert!(ask("role").starts_with("slave"));
        console.enter();
        console.fill_in(form, "CHG-7");
    }
    assert!(operator.wait("is now the master").contains("exited with status 0"));
    assert!(ask("role").starts_with("master"));
    assert_eq!(keys.map(|key| ask(&format!("get {key}"))), keys);

    // The second time, the server hangs until the plane is gone.
    cluster.runs(&["runbook", "done", RUNBOOK, "clients"]);
    cluster.runs(&["runbook", "start", RUNBOOK, &format!("replica={replica}")]);
    cluster.runs(&["runbook", "request", RUNBOOK, "promote"]);
    let pending = cluster.json("approvals").1;
    cluster.runs_as(
        "second",
        &["approve", pending["commands"][0]["digest"].as_str().unwrap(), "--reason", "CHG-8"],
    );
    assert_eq!(cluster.quorate(&["runbook", "run", RUNBOOK, "promote"]).0, 3);
    quorate_os::signal(process.0.id(), Signal::STOP);
    let plane = cluster.lab().plane_pid().unwrap();
    std::thread::scope(|scope| {
        let command =
            scope.spawn(|| cluster.quorate(&["runbook", "run", RUNBOOK, "promote", "--yes"]).0);
        cluster.until("the start", 30, |view| {
            view.runbooks.runs[1].current.as_ref().unwrap().awaits == Awaits::Cluster
        });
        quorate_os::signal(plane, Signal::KILL);
        assert_eq!(command.join().unwrap(), 4);
    });
    cluster.led_by_another(&leader);
    cluster.until("an unknown step", 30, |view| {
        view.runbooks.runs[1].steps[0].state == Progress::Unknown
    });
    let log = cluster.runs(&["audit"]);
    assert_eq!(
        [" has redis-cluster-failover started", "\"exit_status\":0"]
            .map(|words| log.lines().filter(|record| record.contains(words)).count()),
        [2, 1]
    );
}
