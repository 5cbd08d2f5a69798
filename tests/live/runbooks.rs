//! Runbooks with approvals on real PostgreSQL under write load: one walked in a terminal, one from
//! the command line.

use quorate_lab::{Options, What};
use quorate_model::runbook::{Awaits, RunState, RunbookRun};
use quorate_model::topology::Strategy;
use quorate_model::view::ClusterView;
use serde_json::Value;

use crate::harness::{Cluster, Terminal, nothing_lost, quick};

pub(crate) fn with_one_approver() -> Cluster {
    let cluster = Cluster::start(Options { strategy: Strategy::Manual, approvals: 1, ..quick() });
    cluster.until("two standbys that could take over", 90, |view| {
        quorate_lab::measure::is_steady(view)
            && view.outlook.candidates.iter().filter(|c| c.eligible).count() == 2
    });
    cluster
}

impl Cluster {
    /// Waits until the only run is at this step, waiting for this.
    pub(crate) fn run_awaits(&self, step: &str, awaits: Awaits) -> RunbookRun {
        let is_there = |view: &ClusterView| {
            let at = view.runbooks.runs.first().and_then(RunbookRun::at);
            at.is_some_and(|(current, at)| at.id == step && current.awaits == awaits)
        };
        self.until(&format!("{step} to await {awaits:?}"), 120, is_there).runbooks.runs.remove(0)
    }

    /// `actor:step` for each step that was completed or skipped, from the verified audit log.
    fn audited_steps(&self) -> Vec<String> {
        self.runs_as("auditor", &["audit", "verify"]);
        let log = self.runs_as("auditor", &["audit", "--output", "json"]);
        let records = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let step = |entry: Value| {
            let record = &entry["record"];
            let (actor, step) = (record["actor"].as_str()?, record["data"]["step"].as_str()?);
            matches!(record["rule"].as_u64()?, 702 | 704).then(|| format!("{actor}:{step}"))
        };
        records.filter_map(step).collect()
    }
}

#[test]
fn an_operator_walks_a_runbook_to_an_approved_failover_across_a_plane_crash() {
    let mut cluster = with_one_approver();
    let [operator, second] =
        [("operator", 80, 24), ("second", 120, 40)].map(|(user, width, height)| {
            let (program, identity) = (env!("CARGO_BIN_EXE_quorate"), cluster.lab().identity(user));
            Terminal::start(
                width,
                height,
                &format!("{program} console --identity {}", identity.display()),
            )
        });
    operator.wait("● HEALTHY");
    let load = cluster.load();
    cluster.lab().kill("node-1", What::Host).unwrap();

    cluster.until("the policy's plan and the runbook", 60, |view| {
        view.plan.is_some() && view.runbooks.suggested().any(|one| one.id == "primary-failure")
    });
    operator.wait("another user executes it");
    operator.keys(&["8"]);
    operator.wait("WHEN TO USE IT");
    operator.command("start primary-failure");
    operator.wait("Do not promote a standby");
    operator.command("done paged");
    cluster.until("the simulation", 120, |view| view.outlook.rehearsed.is_some());
    operator.wait("40 runs: ");
    operator.command("request node-1 is down");
    operator.wait("0 of 1 approval; waiting for second");

    operator.keys(&["g", "a"]);
    operator.wait("by operator: node-1 is down");
    operator.command("approve mine");
    operator.wait("and cannot approve it");
    operator.keys(&["Escape"]);
    second.keys(&["g", "a"]);
    second.wait("You: approve the failover");
    second.command("approve no data loss");
    second.wait("approved by second");

    cluster.lab().kill_plane().unwrap();
    operator.wait("NO PLANE");
    cluster.lab().start_plane().unwrap();
    cluster.until("the approved plan to be executable again", 60, |view| {
        view.approvals.request.as_ref().is_some_and(|r| r.missing() == 0 && r.blocked.is_none())
    });
    operator.wait("  live");
    operator.keys(&["8"]);
    operator.wait("You: execute the failover");
    operator.execute("confirmed with the DBA", "node-1");
    operator.wait("Check the application");
    load.reach(200);
    nothing_lost(&load.end(&cluster));
    let status = cluster.runs(&["status", "--output", "table"]);
    assert!(
        status.contains("requested by operator, approved by second, executed by operator"),
        "{status}"
    );

    // A second operator joins, and takes the run to its end.
    cluster.lab().heal("node-1").unwrap();
    second.keys(&["8"]);
    second.wait("Confirm that the application writes");
    second.command("done");
    cluster.until("the run to end", 120, |view| view.runbooks.runs[0].at().is_none());
    operator.wait("COMPLETED");
    let expected =
        "operator:acknowledge plane:quorum operator:failover second:clients plane:redundancy";
    assert_eq!(cluster.audited_steps().join(" "), expected);
}

#[test]
fn planned_maintenance_is_walked_from_the_command_line() {
    let mut cluster = with_one_approver();
    let load = cluster.load();
    let id = "planned-maintenance";
    let step = |cluster: &Cluster, verb: &str, step: &str, awaits, more: &[&str]| {
        cluster.run_awaits(step, awaits);
        let printed =
            cluster.runs(&[&["runbook", verb, id, step, "--output", "json"], more].concat());
        serde_json::from_str::<RunbookRun>(&printed).unwrap()
    };
    cluster.runs(&["runbook", "start", id, "target=node-3", "ticket=CHG-1"]);
    step(&cluster, "done", "backup", Awaits::Done, &[]);
    let (code, _, late) = cluster.quorate_as("second", &["runbook", "done", id, "backup"]);
    assert!(code == 3 && late.contains("operator already ended step backup"), "{late}");
    step(&cluster, "done", "announce", Awaits::Done, &["--note", "told in chat"]);
    step(&cluster, "request", "switchover", Awaits::Request, &[]);

    let plan = cluster.run_awaits("switchover", Awaits::Approval).current.unwrap().plan.unwrap();
    let execute = ["execute", plan.short(), "--confirm", "node-1", "--reason", "CHG-1"];
    assert_eq!(cluster.quorate(&execute).0, 3, "not approved yet");
    assert_eq!(cluster.quorate(&["approve", plan.short(), "--reason", "mine"]).0, 3);
    assert!(cluster.runs_as("auditor", &["approvals", "--output", "table"]).contains("40 runs"));
    cluster.runs_as("second", &["approve", plan.short(), "--reason", "in the window"]);
    cluster.runs(&execute);

    step(&cluster, "answer", "smoke-test", Awaits::Answer, &["1"]);
    step(&cluster, "request", "drain", Awaits::Request, &[]);
    cluster.lab().kill("node-1", What::Host).unwrap();
    load.reach(200);
    cluster.lab().heal("node-1").unwrap();
    step(&cluster, "done", "work", Awaits::Done, &[]);
    step(&cluster, "request", "undrain", Awaits::Request, &[]);
    step(&cluster, "request", "verify", Awaits::Request, &[]);
    nothing_lost(&load.end(&cluster));
    assert_eq!(cluster.steady().primary.unwrap().as_str(), "node-3");
    let run =
        step(&cluster, "skip", "watch", Awaits::Cluster, &["--reason", "five minutes is long"]);
    assert_eq!((run.state, run.left_behind.len()), (RunState::Completed, 0));
    assert_eq!(cluster.audited_steps().len(), 12, "every step but the roll-back");
}
