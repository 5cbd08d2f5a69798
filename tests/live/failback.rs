//! The return to the preferred node, under writes: by a plan, by the runbook, and automatically.

use quorate_lab::{Options, What};
use quorate_model::plan::PlanKind;
use quorate_model::runbook::{Awaits, RunState};
use quorate_model::view::Outcome;

use crate::harness::{Cluster, edit, nothing_lost, quick};

fn start(is_automatic: bool) -> Cluster {
    let mut cluster = Cluster::prepared(
        Options { approvals: 1, pgbouncer: true, ..quick() },
        |lab| {
            let failback = format!(
                "constraints: {{failback: {{automatic: {is_automatic}, healthy_for_s: 5}}}}\nstrategy:"
            );
            edit(&lab.join("policy.yaml"), "strategy:", &failback);
            let runbook = include_str!("../../src/runbook/builtin/failback.yaml")
                .replace("for: 5m", "for: 6s");
            std::fs::create_dir(lab.join("plane/runbooks")).unwrap();
            std::fs::write(lab.join("plane/runbooks/failback.yaml"), runbook).unwrap();
        },
    );
    cluster.lab().start_pgbouncer().unwrap();
    cluster.steady_at("node-1");
    cluster
}

impl Cluster {
    fn lose_preferred_node(&mut self) {
        let before = self.steady().epoch;
        self.lab().kill("node-1", What::Host).unwrap();
        self.until("the failover", 60, |view| {
            view.epoch > before
                && view
                    .run
                    .as_ref()
                    .is_some_and(|run| run.body.kind == PlanKind::Failover && run.outcome.is_some())
        });
        assert_eq!(self.quorate(&["plan", "--failback"]).0, 3);
        self.lab().heal("node-1").unwrap();
    }

    fn approve_and_execute(&self) {
        let view = self.until("the plan", 10, |view| view.plan.is_some());
        let digest = view.plan.unwrap().digest();
        self.runs_as("second", &["approve", digest.as_str(), "--reason", "it is repaired"]);
        self.runs(&["execute", digest.as_str(), "--confirm", view.primary.unwrap().as_str()]);
    }

    fn has_failed_back(&self) {
        let view = self.until("the failback", 120, |view| {
            view.run
                .as_ref()
                .is_some_and(|run| run.body.kind == PlanKind::Failback && run.outcome.is_some())
        });
        assert_eq!(
            (view.run.unwrap().outcome, &*self.primary()),
            (Some(Outcome::Verified), "node-1")
        );
    }
}

#[test]
fn an_operator_fails_back_with_a_plan_and_with_the_runbook() {
    let mut cluster = start(false);
    let load = cluster.load();
    cluster.lose_preferred_node();
    cluster.until("node-1 to be ready", 120, |view| view.failback_ready.is_some());
    cluster.runs(&["plan", "--failback"]);
    cluster.approve_and_execute();
    cluster.has_failed_back();

    cluster.runs(&["reset-limits", "--reason", "once more"]);
    cluster.lose_preferred_node();
    cluster.runs(&["runbook", "start", "failback"]);
    let step = |name, awaits: Awaits| {
        cluster.run_awaits(name, awaits);
        cluster.runs(&["runbook", awaits.word(), "failback", name]);
    };
    step("cause", Awaits::Done);
    step("announce", Awaits::Done);
    step("failback", Awaits::Request);
    cluster.run_awaits("failback", Awaits::Approval);
    cluster.approve_and_execute();
    cluster.has_failed_back();
    step("routing", Awaits::Done);
    step("verify", Awaits::Request);
    cluster.until("the end", 60, |view| view.runbooks.runs[0].state == RunState::Completed);
    nothing_lost(&load.end(&cluster));
}

#[test]
fn the_policy_fails_back_automatically() {
    let mut cluster = start(true);
    let load = cluster.load();
    cluster.lose_preferred_node();
    cluster.has_failed_back();
    load.reach(200);
    nothing_lost(&load.end(&cluster));
}
