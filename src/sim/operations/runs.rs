//! How runs behave: inputs, deadlines, restarts, and a cluster that changes under them.

use quorate_model::rules;
use quorate_model::runbook::{Awaits, Progress, RunState};
use quorate_runbook::Runbook;

use super::*;

/// A site with one runbook, `r`, which `ann` has started.
fn running(policy: &str, body: &str) -> Site {
    let runbook = Runbook::parse(Path::new("r.yaml"), &format!("id: r\ntitle: R\n{body}")).unwrap();
    let mut site = Site::new(policy, RBAC, Library::of([runbook]));
    site.start("ann", "r", &[]).unwrap();
    site
}

fn awaits(site: &Site) -> Awaits {
    site.run().current.unwrap().awaits
}

fn skip() -> StepInput {
    StepInput::Skip { reason: "known".into() }
}

const SWITCHOVER: &str = "steps:
  - {id: move, move: {kind: switchover, to: node-2, simulate: simulation.read_only == 0}}
  - {id: last, task: Look.}";

#[test]
fn of_two_answers_to_one_attempt_the_second_is_refused_and_names_the_first() {
    let mut site = running(
        MANUAL,
        "steps:
  - id: ask
    ask: {question: Again?, options: [{label: Again, goto: ask}, {label: Stop, goto: end}]}",
    );
    let at = site.run().step_ref().unwrap();
    let step = |option| RunbookRequest::Step { at: at.clone(), input: answer(option) };
    assert_refused(site.runbook("bob", step(3)), "options 1 to 2");
    assert_refused(site.input("bob", done()), "use `answer`");
    assert_refused(site.input("bob", skip()), "cannot be skipped");
    site.runbook("bob", step(1)).unwrap();
    assert_refused(site.runbook("ann", step(2)), "bob already ended step ask");
    let at = site.run().step_ref().unwrap();
    assert_eq!((at.attempt, site.run().participants), (2, vec!["ann".into(), "bob".into()]));
    assert_eq!(site.input("ann", answer(2)).unwrap().state, RunState::Completed);
    assert_refused(
        site.runbook("bob", RunbookRequest::Step { at, input: answer(1) }),
        "ann already",
    );
}

#[test]
fn starting_an_open_runbook_joins_its_run_and_parameters_are_checked() {
    let mut site = Site::manual();
    let id = "planned-maintenance";
    assert_refused(
        site.start("ann", "planed-maintenance", &[]),
        "did you mean \"planned-maintenance\"",
    );
    assert_refused(site.start("ann", id, &[("targt", "node-2")]), "did you mean \"target\"");
    assert_refused(site.start("ann", id, &[("target", "node-9")]), "unknown node");
    assert_refused(site.start("ann", id, &[("ticket", &"x".repeat(1_001))]), "the limit is 1000");
    let run = site.start("ann", id, &[("ticket", "${cluster.id}\n\x1b[2J")]).unwrap();
    assert_eq!((run.params["node"].as_str(), run.params["target"].as_str()), ("node-1", "node-2"));
    assert_refused(site.start("bob", id, &[("target", "node-3")]), "other parameters");
    assert_eq!(site.start("bob", id, &[]).unwrap().run, run.run);
    let started = site.records(rules::RUNBOOK_STARTED);
    assert_eq!((started.len(), &started[0].data["sha256"]), (1, &run.sha256.into()));

    let text = site.input("ann", done()).unwrap().current.unwrap().text;
    assert!(text.contains(r"For ${cluster.id}\n\u{1b}[2J, "), "a parameter stays text: {text}");
    site.runbook("bob", RunbookRequest::Note { run: run.run, text: "a\nb".into() }).unwrap();
    assert!(site.records(rules::RUNBOOK_NOTE).last().unwrap().text.ends_with(r"a\nb"));
}

#[test]
fn a_check_needs_its_whole_period_and_an_unknown_value_is_not_true() {
    let mut site = running(
        MANUAL,
        "steps:
  - {id: held, check: {that: cluster.held, for: 5s, timeout: 1m}}
  - {id: unknown, check: {that: cluster.outage_ms < 1000, timeout: 3s}}
  - {id: last, task: Look., remind: 30s}",
    );
    let hold = |lasts| OperatorRequest::Hold { lasts, reason: "test".into() };
    for (lasts, wait) in
        [(Some(Span::secs(600)), 4_000), (None, 500), (Some(Span::secs(600)), 4_800)]
    {
        site.submit("ann", hold(lasts)).unwrap();
        site.pass(Span::millis(wait));
        assert_eq!(site.step(), "held");
    }
    site.pass(Span::millis(400));
    assert_eq!(site.records(rules::RUNBOOK_STEP_DONE)[0].data["values"]["cluster.held"], "true");
    let check = site.run().current.unwrap().check.unwrap();
    assert_eq!((check.holds, check.values["cluster.outage_ms"].as_str()), (None, "unknown"));

    site.pass(Span::secs(3));
    assert_eq!(site.run().state, RunState::Paused);
    assert_eq!(site.input("bob", StepInput::Retry).unwrap().steps[1].attempt, 2);
    assert_refused(site.input("bob", StepInput::Skip { reason: " ".into() }), "reason is required");
    assert_eq!(site.input("bob", skip()).unwrap().steps[1].state, Progress::Skipped);
    site.pass(Span::secs(61));
    assert_eq!(site.records(rules::RUNBOOK_NOTICE).len(), 2);
}

#[test]
fn after_a_restart_a_run_is_at_its_step_and_checks_get_fresh_data_first() {
    let mut site = running(
        MANUAL,
        "steps:
  - {id: hold, action: {order: hold, for: 1h}}
  - {id: check, check: {that: \"!nodes.exists(n, n.verdict == 'healthy')\", timeout: 20s}}",
    );
    let at = site.run().step_ref().unwrap();
    assert_refused(site.input("pat", request()), "continuity:operate");
    assert_eq!(awaits(&site), Awaits::Request, "a missing permission does not fail the step");
    site.input("ann", request()).unwrap();
    site.0.library = Arc::default();
    site.restart_plane(Span::secs(60));
    assert_refused(
        site.runbook("ann", RunbookRequest::Step { at, input: request() }),
        "ann already",
    );
    assert_eq!(site.records(rules::HELD).len(), 1, "no request is sent twice");
    // The condition holds on a plane that has not received any report yet.
    site.pass(Span::secs(9));
    assert_eq!((site.step().as_str(), site.run().state), ("check", RunState::Running));
    site.pass(Span::secs(2));
    assert_eq!(site.run().state, RunState::Paused);
}

#[test]
fn a_required_simulation_blocks_execution_until_it_passes_or_is_waived() {
    for waives in [false, true] {
        let mut site = running(MANUAL, SWITCHOVER);
        site.input("ann", request()).unwrap();
        assert_refused(site.input("bob", request()), "ann has already sent");
        let plan = site.request().plan;
        site.approve("bob", &plan).unwrap();
        assert_eq!(awaits(&site), Awaits::Simulation);
        assert_refused(site.execute("ann", &plan), "quorate runbook waive r move");
        let dry_run = || CallRequest::DryRun { plan: plan.short().into() };
        assert_refused(site.send("ann", dry_run()), "quorate runbook waive r move");
        match waives {
            true => drop(site.input("ann", StepInput::Waive { reason: "urgent".into() }).unwrap()),
            false => site.simulate(),
        }
        assert_refused(site.send("bob", dry_run()), "own approval does not count");
        site.send("ann", dry_run()).unwrap();
        site.execute("ann", &plan).unwrap();
        assert_refused(site.input("ann", skip()), "being executed");
        site.restart_plane(Span::millis(500));
        site.until(|view| view.runbooks.runs[0].steps[0].state == Progress::Done);
        assert_eq!((site.step().as_str(), awaits(&site)), ("last", Awaits::Done));
    }
}

#[test]
fn an_expired_plan_starts_the_step_over_and_a_rejected_one_fails_it() {
    let mut site = running(MANUAL, SWITCHOVER);
    site.input("ann", request()).unwrap();
    site.pass(Span::secs(601));
    assert_eq!((awaits(&site), site.run().steps[0].attempt), (Awaits::Request, 2));
    site.input("ann", request()).unwrap();
    site.decide("bob", Verdict::Reject, &site.request().plan).unwrap();
    assert!(site.run().current.unwrap().paused.unwrap().contains("rejected by bob"));
    assert_refused(site.input("ann", request()), "paused");
}

#[test]
fn a_plan_of_another_kind_fails_the_step_and_is_never_made() {
    let mut site = running(MANUAL, "steps: [{id: move, move: {kind: failover}}]");
    let run = site.input("ann", request()).unwrap();
    assert!(run.failure_of("move").unwrap().contains("makes no switchover"));
    assert!(site.records(rules::PROPOSED).is_empty());
}

#[test]
fn abort_withdraws_the_runs_plan_and_lists_what_is_left() {
    let mut site = running(
        MANUAL,
        "steps:
  - {id: drain, action: {order: drain, node: node-4}}
  - {id: move, move: {kind: switchover}}",
    );
    site.input("ann", request()).unwrap();
    site.input("ann", request()).unwrap();
    let run = site
        .runbook("bob", RunbookRequest::Abort { run: 1, reason: "not tonight".into() })
        .unwrap();
    assert_eq!((run.state, run.left_behind), (RunState::Aborted, vec!["node-4 is drained".into()]));
    assert_eq!(site.view().plan, None);
    assert_eq!(site.start("ann", "r", &[]).unwrap().run, 2);
}

#[test]
fn an_automatic_failover_resolves_one_run_and_pauses_another() {
    let mut site = Site::new(scenario::POLICY, RBAC, Library::load(None).unwrap());
    site.start("ann", "planned-maintenance", &[]).unwrap();
    site.inject(Fault::PowerOff(vec![Whom::Primary]));
    site.until(|view| view.state == quorate_model::state::ClusterState::Critical);
    site.start("bob", "primary-failure", &[]).unwrap();
    let runs = site.until(|view| view.runbooks.runs[0].state == RunState::Paused).runbooks.runs;
    assert!(runs[0].current.as_ref().unwrap().paused.as_ref().unwrap().contains("epoch changed"));
    assert_eq!((site.step().as_str(), runs[1].state), ("verify", RunState::Running));
    assert_eq!(runs[1].steps[2].state, Progress::Superseded);
    let at = runs[0].step_ref().unwrap();
    let continued = site.runbook("ann", RunbookRequest::Step { at, input: StepInput::Retry });
    assert_eq!(continued.unwrap().state, RunState::Running);
}

#[test]
fn restoring_writes_comes_before_the_step_of_an_unrelated_runbook() {
    use quorate_presentation::next_step::{User, of_cluster};
    let next = |site: &Site| {
        let user = User { name: "ann", may: quorate_access::permissions::Permissions::ALL };
        of_cluster(&site.view(), user, Span::ZERO).text
    };
    let mut site = Site::manual();
    site.start("ann", "planned-maintenance", &[]).unwrap();
    site.pass(Span::secs(1));
    assert!(next(&site).starts_with("You: do step"), "{}", next(&site));
    site.lose_primary();
    assert!(next(&site).contains("the failover to"), "{}", next(&site));
}
