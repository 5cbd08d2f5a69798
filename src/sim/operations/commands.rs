//! `run` steps. The tests stand in for the part of the plane that starts programs.

use quorate_config::commands::Commands;
use quorate_model::invocation::Exit;
use quorate_model::runbook::Progress;
use quorate_runbook::Runbook;

use super::*;

const RUNBOOK: &str = "{id: r, title: R, steps: [
  {id: move, run: {command: c, with: {to: '${cluster.primary}'}}, next: after, on_failure: undo},
  {id: undo, task: Undo}, {id: after, task: After}]}";
const APPROVED: &str = "command: [p, '{to}'], approval_workflow: manual_failover";
const PLAIN: &str = "command: [p, '{to}']";

impl Site {
    fn at_command(declaration: &str) -> Self {
        let mut site = Self::new(
            MANUAL,
            RBAC,
            Library::of([Runbook::parse(Path::new("r"), RUNBOOK).unwrap()]),
        );
        site.declare(declaration);
        site.start("olga", "r", &[]).unwrap();
        site
    }

    fn declare(&mut self, rest: &str) {
        let entry =
            format!("{{name: c, params: {{to: {{}}}}, permission: 'continuity:operate', {rest}}}");
        self.controller().commands = Commands::parse(&entry).unwrap();
    }

    fn restart_with(&mut self, declaration: &str) {
        self.restart_plane(Span::secs(1));
        self.declare(declaration);
        self.pass(Span::secs(3));
    }

    fn confirm(&mut self, who: &str) -> Result<RunbookRun, NotDone> {
        self.input(who, StepInput::Run { reason: String::new() })
    }

    fn digest(&self) -> Digest {
        self.view().approvals.commands[0].digest.clone()
    }

    fn running(&mut self) -> Vec<String> {
        self.controller().running_commands().map(|(one, _)| one.line()).collect()
    }
}

#[test]
fn a_command_needs_its_permission_and_another_users_approval() {
    let mut site = Site::at_command(APPROVED);
    assert_refused(site.input("pat", request()), "continuity:operate");
    assert_refused(site.confirm("ann"), "needs 1 approval");
    site.input("ann", request()).unwrap();
    let digest = site.digest();
    assert_refused(site.approve("ann", &digest), "ann requested");
    site.approve("bob", &digest).unwrap();
    site.restart_with(APPROVED);
    assert_refused(site.confirm("bob"), "another operator");
    assert_refused(site.confirm("pat"), "continuity:operate");
    assert_eq!(site.running(), [""; 0]);
    site.confirm("ann").unwrap();
    assert_eq!(site.running(), ["p node-1"]);
    assert_refused(site.confirm("olga"), "ann has already started");
    assert_refused(site.input("olga", StepInput::Skip { reason: "slow".into() }), "is running");

    site.restart_with(APPROVED);
    assert_eq!((site.run().steps[0].state, site.running()), (Progress::Unknown, vec![]));
    site.input("ann", StepInput::Retry).unwrap();
    site.input("ann", request()).unwrap();
    assert_refused(site.approve("bob", &digest), "not pending");
    assert_refused(site.confirm("ann"), "needs 1 approval");
    site.decide("bob", Verdict::Reject, &site.digest()).unwrap();
    assert_eq!(site.step(), "undo");
}

#[test]
fn only_a_known_failure_takes_on_failure() {
    for (exit, step) in [
        (Exit::Status(0), "after"),
        (Exit::Status(1), "undo"),
        (Exit::Unknown("killed".into()), "move"),
    ] {
        let mut site = Site::at_command(PLAIN);
        let digest = site.digest();
        site.confirm("olga").unwrap();
        let (now, wall) = (site.0.planes[0].last, site.0.wall());
        let decision =
            site.controller().finish_command(now, wall, &digest, (exit, vec!["line".into()]));
        assert_eq!(decision.records()[0].data["output"][0], "line");
        assert_eq!((site.step(), site.running()), (step.into(), vec![]));
    }
}

#[test]
fn a_drill_runs_no_command() {
    let library = Library::of([Runbook::parse(Path::new("r"), RUNBOOK).unwrap()]);
    let mut site = Site::new(&format!("{MANUAL}drills: true"), RBAC, library);
    std::rc::Rc::make_mut(&mut site.0.cluster).environment = "staging".into();
    site.restart_with(PLAIN);
    let drill = "d".into();
    let title = "D".into();
    let runbook = "r".into();
    let lasts = Span::secs(60);
    site.send(
        "ann",
        CallRequest::Drill(quorate_model::drill::DrillRequest::Start {
            drill,
            title,
            runbook,
            lasts,
        }),
    )
    .unwrap();
    site.send("ann", CallRequest::Drill(quorate_model::drill::DrillRequest::Ready)).unwrap();
    assert_eq!(site.start("ann", "r", &[]).unwrap().steps[0].state, Progress::NotTaken);
    assert_eq!((site.step(), site.running()), ("after".into(), vec![]));
}

#[test]
fn a_command_that_is_out_of_date_is_not_run() {
    let mut site = Site::at_command(PLAIN);
    let plan = site.lose_primary();
    site.break_glass("cat", &plan).unwrap();
    site.outcome(&plan);
    assert_refused(site.confirm("olga"), "paused");
    assert_eq!(
        site.input("olga", StepInput::Retry).unwrap().current.unwrap().command.unwrap(),
        "p node-2"
    );
    site.restart_with("command: [other, '{to}']");
    assert!(site.run().failure_of("move").unwrap().contains("has changed in plane.yaml"));
}
