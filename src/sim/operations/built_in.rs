//! Runs every built-in runbook to its end, in the incident that it was written for.

use quorate_model::runbook::{Awaits, Progress, RunState};

use super::*;

/// Starts a runbook and does what each step asks, as `ann`, with `cat` and `dan` as approvers.
/// `work` is what she does at a task or question besides ticking it; `answers` are taken in order.
/// Returns the steps that were done or failed, in order.
fn walk(site: &mut Site, id: &str, answers: &[usize], work: impl Fn(&mut Site, &str)) -> String {
    site.start("ann", id, &[]).unwrap();
    let mut answers = answers.iter();
    for _ in 0..1_000 {
        let run = site.run();
        let Some((current, step)) = run.at() else { break };
        let at = run.step_ref().unwrap();
        if matches!(current.awaits, Awaits::Done | Awaits::Answer) {
            assert!(!current.text.contains("unknown."), "{}", current.text);
            work(site, &step.id);
        }
        let input = match (current.awaits, &current.plan) {
            _ if site.run().step_ref().as_ref() != Some(&at) => continue,
            (Awaits::Done, _) => done(),
            (Awaits::Answer, _) => answer(*answers.next().unwrap_or_else(|| panic!("{run:#?}"))),
            (Awaits::Request, _) => request(),
            (Awaits::Simulation, _) => {
                site.simulate();
                continue;
            }
            (Awaits::Approval, Some(plan)) => {
                site.approve("cat", plan).or_else(|_| site.approve("dan", plan)).unwrap();
                continue;
            }
            (Awaits::Execution, Some(plan)) => {
                site.execute("ann", plan).unwrap();
                continue;
            }
            (Awaits::Cluster, _) => {
                site.pass(Span::secs(3));
                continue;
            }
            _ => panic!("stuck: {current:#?}"),
        };
        site.runbook("ann", RunbookRequest::Step { at, input }).unwrap();
    }
    let run = site.run();
    assert_eq!((run.state, answers.len()), (RunState::Completed, 0), "{run:#?}");
    assert_eq!(run.left_behind, [""; 0]);
    assert_eq!(site.0.oracle.violations, []);
    let passed = run.steps.iter().filter_map(|step| match step.state {
        Progress::Done => Some(step.id.clone()),
        Progress::Failed => Some(format!("{}!", step.id)),
        _ => None,
    });
    passed.collect::<Vec<_>>().join(" ")
}

/// Waits until this runbook is the first that the cluster screen offers.
fn suggested(site: &mut Site, id: &str) {
    site.until(|view| view.runbooks.suggested().next().is_some_and(|first| first.id == id));
}

/// At this step, the operator powers the failed hosts on again.
fn power_on_at(step: &'static str) -> impl Fn(&mut Site, &str) {
    move |site, current| {
        if current == step {
            site.inject(Fault::PowerOn(vec![Whom::Powerless]));
        }
    }
}

#[test]
fn primary_failure() {
    let mut site = Site::manual();
    assert_eq!(site.view().runbooks.suggested().count(), 0);
    site.lose_primary();
    suggested(&mut site, "primary-failure");
    let path = walk(&mut site, "primary-failure", &[], power_on_at("clients"));
    assert_eq!(path, "acknowledge quorum failover clients redundancy");
}

#[test]
fn a_failover_in_progress_is_not_taken_for_a_missing_target() {
    let mut site = Site::new(scenario::POLICY, RBAC, Library::load(None).unwrap());
    site.inject(Fault::KillDatabase(vec![Whom::Primary]));
    let mut running = 0;
    for _ in 0..1_000 {
        site.pass(Span::millis(2));
        let view = site.view();
        if view.run.as_ref().is_some_and(|run| run.outcome.is_none()) {
            running += 1;
            let wrong = view.runbooks.suggested().any(|runbook| runbook.id == "no-target-found");
            assert!(!wrong, "{:?}", view.phase.phase);
        }
    }
    assert!(running > 0, "a failover ran");
}

#[test]
fn a_run_left_open_does_not_capture_the_next_failure() {
    let mut site = Site::manual();
    site.start("ann", "primary-failure", &[]).unwrap();
    site.until(|view| view.runbooks.runs[0].at().unwrap().1.id == "verify");
    assert_eq!(site.start("bob", "primary-failure", &[]).unwrap().run, 1, "joined");
    site.lose_primary();
    suggested(&mut site, "primary-failure");
    assert_eq!(site.start("bob", "primary-failure", &[]).unwrap().run, 2);
    assert_eq!(site.step(), "acknowledge");
    assert_eq!(site.view().runbooks.runs[0].state, RunState::Aborted);
}

#[test]
fn primary_failure_after_an_automatic_failover_with_a_cooldown() {
    let policy = format!("{}constraints: {{cooldown_s: 3600}}\n", scenario::POLICY);
    let mut site = Site::new(&policy, RBAC, Library::load(None).unwrap());
    site.inject(Fault::KillDatabase(vec![Whom::Primary]));
    site.pass(Span::secs(10));
    let path = walk(&mut site, "primary-failure", &[1], |_, _| {});
    assert_eq!(path, "verify! unverified reset verify-again clients redundancy");
}

#[test]
fn planned_maintenance_rolled_back() {
    let mut site = Site::manual();
    let path = walk(&mut site, "planned-maintenance", &[2], |_, _| {});
    assert_eq!(
        path,
        "preflight backup announce window switchover way-back smoke-test roll-back verify watch"
    );
    assert_eq!(site.view().primary.unwrap().as_str(), "node-1");
}

#[test]
fn the_override_does_not_name_a_primary_that_only_stepped_down() {
    let mut site = Site::manual();
    site.inject(Fault::PowerOff(nodes(&["node-2", "node-3", "node-4"])));
    site.pass(Span::secs(15));
    site.start("ann", "region-failure", &[]).unwrap();
    while site.step() != "override" {
        match site.run().current.unwrap().awaits {
            Awaits::Cluster => site.pass(Span::secs(3)),
            Awaits::Answer => _ = site.input("ann", answer(2)).unwrap(),
            _ => _ = site.input("ann", done()).unwrap(),
        }
    }
    let task = site.run().current.unwrap().text;
    assert!(task.contains("node-2, node-3, node-4") && !task.contains("node-1"), "{task}");
}

#[test]
fn region_failure() {
    let mut site = Site::manual();
    site.inject(Fault::PowerOff(vec![Whom::PrimaryRegion]));
    suggested(&mut site, "region-failure");
    let path = walk(&mut site, "region-failure", &[2, 2], power_on_at("restore"));
    assert_eq!(
        path,
        "scope alert quorum failover! decide accept-loss routing others smoke-test communicate traffic \
         border! regulator compliance watch restore resync review"
    );
}

#[test]
fn replication_failure() {
    let mut site =
        Site::new(&format!("{MANUAL}max_lag_bytes: 256\n"), RBAC, Library::load(None).unwrap());
    site.inject(Fault::Load(Span::millis(20)));
    let (primary, standby) = (nodes(&["node-1"]), nodes(&["node-3"]));
    site.inject(Fault::Degrade(primary, standby, Some(Span::millis(600)), 0, 0));
    suggested(&mut site, "replication-failure");
    let path = walk(&mut site, "replication-failure", &[], |site, step| {
        if step == "relieve" {
            site.inject(Fault::Load(Span::ZERO));
        }
    });
    assert_eq!(path, "identify inspect relieve caught-up prevent");
}

#[test]
fn data_corruption() {
    let mut site = Site::new(scenario::POLICY, RBAC, Library::load(None).unwrap());
    site.inject(Fault::CorruptDisk(vec![Whom::Primary]));
    let path = walk(&mut site, "data-corruption", &[1], |site, step| {
        if step == "rebuild" {
            site.inject(Fault::MendDisk(nodes(&["node-1"])));
        }
    });
    assert_eq!(
        path,
        "hold stop-writes locate exclude promote rebuild compare healthy resume verify prevent"
    );
    assert_eq!(site.view().primary.unwrap().as_str(), "node-2");
}

#[test]
fn every_host_lost() {
    let mut site = Site::manual();
    let path = walk(&mut site, "every-host-lost", &[], |_, _| {});
    assert_eq!(path, "healthy backup old-cluster data omissions jobs verify reopen");
}

#[test]
fn quorum_not_achieved() {
    let mut site = Site::manual();
    site.inject(Fault::PowerOff(vec![Whom::MostOthers]));
    // Longer than the lease and the pause.
    site.pass(Span::secs(20));
    suggested(&mut site, "quorum-not-achieved");
    let path = walk(&mut site, "quorum-not-achieved", &[], power_on_at("restart"));
    assert_eq!(path, "nodes network quorum-size restart writable! failover verify");
}

#[test]
fn a_run_goes_on_when_the_primary_that_it_waits_for_returns() {
    let mut site = Site::new(scenario::POLICY, RBAC, Library::load(None).unwrap());
    site.inject(Fault::PowerOff(vec![Whom::MostOthers]));
    // Longer than the lease and the pause.
    site.pass(Span::secs(20));
    let epoch = site.view().epoch;
    let path = walk(&mut site, "quorum-not-achieved", &[], power_on_at("restart"));
    assert!(path.ends_with("restart writable verify") && site.view().epoch > epoch, "{path}");
}

#[test]
fn a_task_is_not_done_while_the_cluster_contradicts_it() {
    let text =
        "{id: r, title: R, steps: [{id: a, task: Drain it., expect: 'nodes.exists(n, n.drained)'},
        {id: b, action: {order: restart, node: node-3}}]}";
    let runbook = quorate_runbook::Runbook::parse(std::path::Path::new("r.yaml"), text).unwrap();
    let mut site = Site::new(MANUAL, RBAC, Library::of([runbook]));
    site.start("ann", "r", &[]).unwrap();
    assert_refused(site.input("ann", done()), "step a is not done yet");
    site.submit(
        "ann",
        OperatorRequest::Drain { node: "node-2".into(), reason: Some("work".into()) },
    )
    .unwrap();
    site.input("ann", done()).unwrap();
    site.input("ann", request()).unwrap();
    assert_eq!(site.records(quorate_model::rules::RESTARTED).len(), 1);
}

#[test]
fn only_the_runbooks_of_the_engine_are_listed() {
    let mut view = Site::manual().view();
    let library = Library::load(None).unwrap();
    let listed = |view: &ClusterView| {
        let all = library.summaries(Some(view));
        ["primary-failure", "redis-primary-failure"]
            .map(|id| all.iter().any(|runbook| runbook.id == id))
    };
    assert_eq!(listed(&view), [true, false]);
    view.engine = quorate_model::DatabaseKind::Redis;
    assert_eq!(listed(&view), [false, true]);
}

#[test]
fn no_target_found() {
    let mut site = Site::manual();
    let standbys = ["node-2", "node-3", "node-4"];
    site.inject(Fault::HangDatabase(nodes(&standbys)));
    site.pass(Span::secs(10));
    site.inject(Fault::PowerOff(vec![Whom::Primary]));
    site.until(|view| view.runbooks.suggested().any(|r| r.id == "no-target-found"));
    let path = walk(&mut site, "no-target-found", &[1], |site, step| {
        if step == "standbys" {
            site.inject(Fault::ResumeDatabase(nodes(&standbys)));
            site.pass(Span::secs(20));
        }
    });
    assert_eq!(path, "standbys priorities capacity decide failover verify");
}

#[test]
fn verification_failed() {
    let mut site = Site::new(scenario::POLICY, RBAC, Library::load(None).unwrap());
    site.inject(Fault::CorruptDisk(nodes(&["node-2"])));
    site.inject(Fault::KillDatabase(vec![Whom::Primary]));
    suggested(&mut site, "verification-failed");
    let path = walk(&mut site, "verification-failed", &[2], |_, _| {});
    assert_eq!(path, "errors state policy stabilise verify! decide switchover");
}

#[test]
fn promotion_fails() {
    let mut site = Site::manual();
    let plan = site.lose_primary();
    site.approve("bob", &plan).unwrap();
    // The target cannot reach a standby that may hold the last commits, and gives up.
    site.inject(Fault::Cut(nodes(&["node-3"]), nodes(&["node-2", "node-4", "witness-1"]), true));
    site.execute("ann", &plan).unwrap();
    suggested(&mut site, "promotion-fails");
    let path = walk(&mut site, "promotion-fails", &[], |site, step| {
        if step == "old-primary" {
            site.inject(Fault::Heal);
            site.pass(Span::secs(10));
        }
    });
    assert_eq!(path, "recovery slots old-primary disk failover verify");
}

#[test]
fn failback() {
    let mut site = Site::new(scenario::POLICY, RBAC, Library::load(None).unwrap());
    site.inject(Fault::KillDatabase(vec![Whom::Primary]));
    site.pass(Span::secs(30));
    let path = walk(&mut site, "failback", &[], |_, _| {});
    assert_eq!(path, "cause stable announce window failback routing verify watch");
    assert_eq!(site.view().primary.unwrap().as_str(), "node-1");
}

#[test]
fn power_loss() {
    let mut site = Site::manual();
    site.inject(Fault::PowerOff(vec![Whom::All]));
    suggested(&mut site, "power-loss");
    let path = walk(&mut site, "power-loss", &[], power_on_at("power"));
    assert_eq!(path, "power agents primary verify redundancy integrity");
}
