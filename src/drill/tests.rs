//! Drill files, and sessions played against views that the tests edit.

use std::path::Path;

use quorate_model::drill::{DrillInput, DrillReport, LoadResult, ObjectiveState};
use quorate_model::runbook::{Progress, RunState, RunbookRun, RunbookStep};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::view::ClusterView;
use quorate_model::{Span, WallTime};
use quorate_runbook::Library;
use quorate_sim::{Conditions, WarmCluster, scenario};

use super::session::{Effect, Ending, Measured, Session};
use super::*;

const FILE: &str = r#"id: primary-crash
title: The primary's host dies
lab: {nodes: 3, strategy: manual, required_approvers: 1}
runbook: primary-failure
duration: 10m
steady_state: cluster.state == 'healthy'
abort_when: nodes.filter(n, n.verdict == 'failed').size() > 1
injects:
  - {at: 20s, kill: host, node: "${cluster.primary}"}
  - {after: verify, heal: all}
objectives:
  - {title: Acknowledge, step: acknowledge, within: 30s, points: 20}
  - title: Diagnose
    question: What failed?
    options: [Only the database, The whole node, The plane]
    answer: The whole node
    within: 60s
    points: 20
  - {title: Restore writes, measure: outage, within: 3m, points: 30}
  - {title: Lose nothing, condition: load.lost == 0, points: 30}
hints: [Open Why on the failed node.]
pass: 70
"#;

fn parse(text: &str) -> Result<Drill, String> {
    Drill::parse(Path::new("d.yaml"), text, &Library::load(None).unwrap())
        .map_err(|e| e.to_string())
}

#[test]
fn the_built_in_drills_load_under_their_names() {
    let library = Library::load(None).unwrap();
    let same = built_in(&library).filter(|(name, drill)| drill.as_ref().unwrap().id == *name);
    assert_eq!(same.count(), 8);
}

#[test]
fn a_mistake_is_reported_with_its_line() {
    for (from, to, line, words) in [
        ("runbook: primary-failure", "runbook: primary-failur", 4, "did you mean"),
        ("after: verify", "after: verfy", 10, "did you mean \"verify\""),
        ("kill: host,", "kill: host, freeze: agent,", 9, "exactly one of"),
        ("\"${cluster.primary}\"", "node-4", 9, "node-1 to node-3"),
        ("nodes: 3", "nodes: 300", 3, "expected 3 to 9"),
        ("answer: The whole node", "answer: The whole nod", 16, "not one of the options"),
        ("load.lost", "load.lots", 20, "did you mean \"lost\""),
        ("cluster.state == 'healthy'", "load.lost == 0", 6, "unknown variable"),
        ("within: 30s, points: 20", "within: 30s, points: 25", 12, "total 105"),
        ("within: 30s, ", "", 12, "needs `within`"),
        ("lab: {nodes: 3, strategy: manual, required_approvers: 1}", "cluster: c", 9, "only cues"),
    ] {
        let error = parse(&FILE.replace(from, to)).unwrap_err();
        assert!(
            error.starts_with(&format!("d.yaml:{line}:")) && error.contains(words),
            "{to}: {error}"
        );
    }
}

/// A session, and the view that it is given.
struct Game(Session, ClusterView);

impl Game {
    fn new(text: &str) -> Self {
        let cluster = quorate_config::cluster::parse(Path::new("c"), scenario::CLUSTER).unwrap();
        let policy =
            quorate_config::policy::parse(Path::new("p"), scenario::POLICY, &cluster).unwrap();
        let view = WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, false).view();
        Self(Session::new(parse(text).unwrap(), "ann", false, view.clone()), view)
    }

    fn at(&mut self, seconds: u64) -> Vec<Effect> {
        self.0.advance(Span::secs(seconds), Some(self.1.clone()), None)
    }

    /// Plays until the runbook may be started, at 30 s.
    fn begun(text: &str) -> Self {
        let mut game = Self::new(text);
        game.at(20);
        assert_eq!(game.at(30), [Effect::Ready]);
        game
    }

    /// Shows a run whose named steps have these states.
    fn run(&mut self, state: RunState, steps: &[(&str, Progress)]) {
        let step = |step: &quorate_runbook::Step| RunbookStep {
            id: step.id.clone(),
            kind: step.kind(),
            title: step.id.clone(),
            state: steps.iter().find(|(id, _)| *id == step.id).map_or(Progress::Pending, |s| s.1),
            attempt: 1,
            result: None,
            output: vec![],
        };
        self.1.runbooks.runs = vec![RunbookRun {
            run: 1,
            runbook: "primary-failure".into(),
            title: String::new(),
            sha256: String::new(),
            state,
            started: WallTime(0),
            ended: None,
            participants: vec![],
            params: Default::default(),
            contacts: vec![],
            escalation: String::new(),
            steps: self.0.drill().runbook.steps.iter().map(step).collect(),
            current: None,
            notes: vec![],
            left_behind: vec![],
            outdated: false,
        }];
    }

    fn finish(&self, lost: Option<u64>, overlaps: u64, left: &[&str]) -> DrillReport {
        let load =
            LoadResult { acknowledged: 100, lost, overlaps: Some(overlaps), outage_ms: 100_000 };
        let left = left.iter().map(ToString::to_string).collect();
        self.0.finish(&self.1, Measured { load: Some(load), left })
    }
}

#[test]
fn a_late_step_and_one_hint_score_85() {
    let mut game = Game::new(FILE);
    assert_eq!(game.at(19), []);
    game.0.input(DrillInput::Pick(2));
    let early = game.0.progress();
    assert_eq!((early.question, early.report.clock_ms, early.report.score), (None, None, 0));
    assert_eq!(
        game.at(20),
        [Effect::Inject(Fault::Kill(quorate_lab::What::Host), Some("node-1".into()))]
    );
    assert_eq!((game.at(21), game.at(30)), (vec![], vec![Effect::Ready]));
    let shown = format!("{:?}", game.0.progress());
    assert!(!shown.contains("killed") && !shown.contains("answer is"), "{shown}");
    game.0.input(DrillInput::Hint);
    game.0.input(DrillInput::Hint);
    game.0.input(DrillInput::Pick(2));
    game.run(RunState::Running, &[("acknowledge", Progress::Done)]);
    game.at(65);
    game.run(RunState::Running, &[("acknowledge", Progress::Done), ("clients", Progress::Done)]);
    assert_eq!(game.at(130), [Effect::Inject(Fault::Heal, None)]);
    game.1.runbooks.runs[0].state = RunState::Completed;
    game.at(140);

    let report = game.finish(Some(0), 0, &[]);
    let earned: Vec<u32> = report.objectives.iter().map(|objective| objective.earned).collect();
    assert_eq!((earned, report.score, report.passed), (vec![10, 20, 30, 30], 85, true));
    assert_eq!(game.finish(None, 0, &[]).score, 55, "an unknown loss earns nothing");
    for (report, why) in [
        (game.finish(Some(0), 1, &[]), "at once"),
        (game.finish(Some(3), 0, &[]), "were lost"),
        (game.finish(Some(0), 0, &["node-1 is down"]), "not restored"),
    ] {
        assert!(!report.passed && report.failures.iter().any(|f| f.contains(why)), "{report:?}");
    }
}

#[test]
fn wrong_skipped_and_unfinished_objectives_earn_nothing_and_show_in_the_debrief() {
    let mut game = Game::begun(FILE);
    game.0.input(DrillInput::Pick(1));
    game.0.input(DrillInput::Pick(2));
    let steps = [
        ("acknowledge", Progress::Skipped),
        ("quorum", Progress::Done),
        ("decide", Progress::Done),
    ];
    game.run(RunState::Running, &steps);
    game.1.state = ClusterState::Critical;
    game.at(620);
    assert_eq!(game.0.ending(), Some(&Ending::TimeUp));
    let report = game.finish(Some(0), 0, &[]);
    assert!(report.objectives[..3].iter().all(|o| o.state == ObjectiveState::Missed), "{report:?}");
    let debrief =
        report.debrief.iter().map(|s| format!("{}{}", s.step, if s.deviates { "!" } else { "" }));
    assert_eq!(
        debrief.collect::<Vec<_>>().join(" "),
        "acknowledge! quorum failover! decide! clients! redundancy!"
    );
}

#[test]
fn an_abort_fails_the_drill_and_injects_nothing_more() {
    let mut game = Game::begun(&FILE.replace("pass: 70", "pass: 0"));
    game.1.nodes[..2].iter_mut().for_each(|node| node.verdict = Verdict::Failed);
    game.run(RunState::Running, &[("verify", Progress::Done)]);
    assert_eq!(game.at(31), []);
    let report = game.finish(Some(0), 0, &[]);
    assert!(!report.passed && report.ending.starts_with("abort_when"), "{report:?}");
}

#[test]
fn the_clock_of_a_cue_starts_when_the_leader_confirms_it() {
    let text = FILE
        .replace("lab: {nodes: 3, strategy: manual, required_approvers: 1}", "cluster: c")
        .replace("kill: host, node: \"${cluster.primary}\"", "cue: Pull the plug.")
        .replace("heal: all", "cue: Plug it in.")
        .replace("load.lost == 0", "cluster.writable");
    let mut game = Game::new(&text);
    assert_eq!(game.at(20), [Effect::Inject(Fault::Cue("Pull the plug.".into()), None)]);
    game.at(90);
    assert!(game.0.progress().instruction.contains("Pull the plug."));
    game.0.input(DrillInput::CueDone);
    game.at(95);
    assert_eq!(game.0.progress().report.clock_ms, Some(5_000));
}

#[test]
fn a_participant_who_takes_the_first_option_fails_every_built_in_drill() {
    let library = Library::load(None).unwrap();
    for (name, drill) in built_in(&library) {
        let mut game = Game::new(&drill.unwrap().source);
        game.at(60);
        game.at(70);
        game.0.input(DrillInput::Pick(1));
        // Everything else earns its full points.
        let report = game.0.progress().report;
        let missed = report.objectives.iter().find(|o| o.state == ObjectiveState::Missed).unwrap();
        assert_eq!(
            report.penalties,
            [format!("Wrong answer: {} (-{})", missed.title, missed.points)]
        );
        assert!(100 - 2 * missed.points < report.pass, "{name}");
    }
}

#[test]
fn a_wrong_runbook_and_a_wrong_branch_cost_points_once() {
    let mut game = Game::begun(FILE);
    game.0.input(DrillInput::Pick(2));
    assert!(!game.0.progress().instruction.contains("primary-failure"));
    game.run(RunState::Running, &[]);
    game.1.runbooks.runs[0].runbook = "power-loss".into();
    game.at(31);
    game.at(32);
    assert_eq!(game.0.progress().report.score, 20 - 15);

    game.run(RunState::Running, &[("decide", Progress::Done), ("accept-loss", Progress::Active)]);
    let answer =
        quorate_model::approval::Remark { by: "ann".into(), at: WallTime(1), text: String::new() };
    game.1.runbooks.runs[0].steps[3].result = Some(answer);
    game.at(33);
    assert_eq!(game.0.progress().report.penalties[0], "Wrong answer: decide (-10)");
}
