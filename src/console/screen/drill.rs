//! The Drill screen: briefing, question, objectives and hints, and at the end the debrief.

use quorate_model::drill::{DrillInput, DrillProgress, DrillReport, ObjectiveState};
use quorate_model::view::ClusterView;
use quorate_presentation::drill::{clock, columns, load, mark, score};
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::next_step::NextStep;
use quorate_presentation::{Ink, Sentence};
use ratatui::text::Line;

use super::{Component, Done, Selection};
use crate::event::Command;
use crate::input::command::Action;
use crate::input::menu;
use crate::model::{Model, Screen};
use crate::state::dialogs::{Menu, item};
use crate::view::page::{Page, Panel, left, right};
use crate::view::parts::{self, hides_cause};
use crate::view::{self, piece};

pub(super) struct DrillScreen;

impl Component for DrillScreen {
    fn name(&self) -> &'static str {
        "drill"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Drill)
    }

    fn page<'a>(&self, model: &'a Model, _: &'a ClusterView) -> Page<'a> {
        let (width, _) = view::widths_at(model.size.0, 0);
        let prose = |text: &str| parts::reported(model, &with_commands(text, Ink::Text), 1, width);
        let Some(progress) = &model.screens.drill else { return Page::new(vec![]) };
        let report = &progress.report;
        let mut panels = vec![];
        let ended = !report.ending.is_empty();
        if let Some((question, options)) = &progress.question {
            let options = (1..).zip(options).flat_map(|(number, option)| {
                parts::labelled(
                    model,
                    &format!("  {number}"),
                    Ink::Muted,
                    &Sentence::text(option),
                    6,
                    width,
                )
            });
            let lines = prose(question).into_iter().chain(options).collect();
            panels.push(
                Panel::lines("question", "QUESTION", lines)
                    .ink(Ink::Warn)
                    .fact(Ink::Muted, "one attempt")
                    .whole(),
            );
        } else if report.clock_ms.is_none() && !ended {
            panels.push(Panel::lines("briefing", "BRIEFING", prose(&progress.briefing)).least(5));
        }
        panels.push(objectives(model, report, width).fact(Ink::Muted, "not production"));
        if !report.penalties.is_empty() {
            let lines = report.penalties.iter().flat_map(|penalty| prose(penalty)).collect();
            panels.push(Panel::lines("penalties", "PENALTIES", lines).ink(Ink::Bad).least(2));
        }
        if ended {
            panels.push(debrief(model, report, width));
        } else if !report.hints.is_empty() {
            let lines = report.hints.iter().rev().flat_map(|hint| prose(hint)).collect();
            panels.push(
                Panel::lines("hints", "HINTS", lines).fact(Ink::Muted, "newest first").least(2),
            );
        }
        if !progress.elsewhere.is_empty() {
            let purposes: Vec<&str> =
                progress.elsewhere.iter().map(|(purpose, _)| &**purpose).collect();
            let lines = progress.elsewhere.iter().flat_map(|(_, command)| prose(command)).collect();
            panels.push(
                Panel::lines("elsewhere", "IN A SECOND TERMINAL", lines)
                    .fact(Ink::Muted, purposes.join(", "))
                    .least(2),
            );
        }
        let mut page = Page::new(panels);
        page.foot = match (ended, progress.hints_left) {
            (true, _) => Sentence::text(
                "Quitting prints this report, and removes the lab unless --keep was given",
            ),
            (false, 0) => with_commands(":end stops the drill", Ink::Muted),
            (false, _) => with_commands(":hint costs 5 points · :end stops the drill", Ink::Muted),
        };

        page.keys = match ended {
            true => vec![Action::Next, Action::NextPanel, Action::Replay, Action::Quit],
            false => vec![Action::Cluster, Action::Runbook, Action::Why],
        };
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let cluster = crate::view::parts::cluster_line(view);
        let Some(progress) = &model.screens.drill else {
            let sentence = match &view.drill {
                Some(active) => format!("{} is playing {}", active.by, active.title),
                None => "None is running".into(),
            };
            return vec![headline::Line::quiet("drill", Sentence::text(sentence)), cluster];
        };
        let report = &progress.report;
        let first = match (report.ending.is_empty(), report.passed) {
            (true, _) => {
                let instruction = match progress.question {
                    Some(_) => "Look at the cluster (press 2), then answer the question",
                    None => &progress.instruction,
                };
                headline::Line::badge(
                    Mark::Running,
                    Ink::Unreal,
                    "DRILL",
                    with_commands(instruction, Ink::Strong),
                )
            }
            (_, true) => headline::Line::badge(
                Mark::Holds,
                Ink::Good,
                "PASSED",
                Sentence::text(&report.title),
            ),
            (_, false) => headline::Line::badge(
                Mark::Critical,
                Ink::Bad,
                "FAILED",
                Sentence::text(report.failures.join("; ")),
            ),
        };
        let score = Sentence::new()
            .say(Ink::Strong, score(report))
            .then(1, " · ")
            .say(Ink::Text, format!("clock {}", time(progress)));
        [first]
            .into_iter()
            .chain(view::zones::next(model))
            .chain([headline::Line::quiet("result", score), cluster])
            .collect()
    }

    fn next_step(&self, model: &Model, view: &ClusterView) -> Option<NextStep> {
        let drill = model.screens.drill.as_ref()?;
        let goes_on = drill.question.is_some() || drill.report.ending.is_empty();
        Screen::Cluster.component().next_step(model, view).filter(|_| goes_on)
    }

    fn menu(&self, _: &Model, _: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        let items = vec![
            item("Runbooks", Action::Runbook),
            item("Show a hint, for 5 points", Action::Hint),
            item("Confirm the cue", Action::CueDone),
            item("End the drill…", Action::EndDrill),
        ];
        Some(Menu::new("This drill", items))
    }

    fn act(&self, model: &mut Model, action: Action, argument: &str) -> Option<Done> {
        matches!(action, Action::Pick | Action::Hint | Action::CueDone | Action::EndDrill)
            .then(|| play(model, action, argument))
    }

    fn stays_frozen(&self) -> bool {
        false
    }
}

/// Text in which each `:command` is drawn as something to type.
fn with_commands(text: &str, ink: Ink) -> Sentence {
    let word = |sentence: Sentence, word: &str| {
        sentence.say(if word.starts_with(':') { Ink::Key } else { ink }, word)
    };
    text.split_inclusive(' ').fold(Sentence::new(), word)
}

fn time(progress: &DrillProgress) -> String {
    let limit = clock(progress.duration.as_millis());
    progress.report.clock_ms.map_or("not started".into(), |ms| format!("{} of {limit}", clock(ms)))
}

/// The line in the bottom border of every other screen.
pub(crate) fn foot(progress: &DrillProgress) -> Sentence {
    if !progress.report.ending.is_empty() {
        return with_commands("The drill has ended; :drill shows the debrief", Ink::Unreal);
    }
    let clock = progress.report.clock_ms.map(|ms| format!("{} ", clock(ms))).unwrap_or_default();
    let sentence = Sentence::new().say(Ink::Unreal, format!("DRILL {clock}"));
    let sentence = sentence.and(0, "", with_commands(&progress.instruction, Ink::Text));
    sentence.then(1, " · ").say(Ink::Muted, format!("score {}", progress.report.score))
}

fn objectives(model: &Model, report: &DrillReport, width: usize) -> Panel<'static> {
    let title_width = width.saturating_sub(38).min(60);
    let cells = |[limit, took, points]: [&str; 3]| {
        format!("{}{}{}", right(limit, 10), right(took, 11), right(points, 11))
    };
    let mut lines = vec![];
    for objective in &report.objectives {
        let ((mark, ink), figures) = (mark(objective.state), columns(objective));
        lines.push(Line::from(vec![
            piece(model, ink, format!(" {mark} ")),
            piece(model, Ink::Text, left(&objective.title, title_width)),
            piece(model, Ink::Text, cells(figures.each_ref().map(String::as_str))),
        ]));
        if !objective.detail.is_empty() {
            lines.extend(parts::reported(
                model,
                &Sentence::new().say(Ink::Bad, &objective.detail),
                5,
                width,
            ));
        }
    }
    let head =
        format!("     {}{}", left("OBJECTIVE", title_width), cells(["LIMIT", "YOURS", "POINTS"]));
    let least = lines.len().min(8) + 1;
    Panel::lines("objectives", report.title.to_uppercase(), lines)
        .head(Line::from(piece(model, Ink::Muted, head)))
        .least(least)
}

fn debrief(model: &Model, report: &DrillReport, width: usize) -> Panel<'static> {
    let row = |label: &str, ink, text: String| {
        parts::labelled(model, label, Ink::Muted, &Sentence::new().say(ink, text), 9, width)
    };
    let mut lines = row("ended", Ink::Text, format!("because {}", report.ending));
    lines.extend(report.left.iter().flat_map(|what| row("left", Ink::Bad, what.clone())));
    lines.extend(report.load.iter().flat_map(|result| row("load", Ink::Text, load(result))));
    let faults = report
        .injects
        .iter()
        .map(|i| (Some(i.at_ms), Ink::Unreal, format!("The drill {}", i.what)));
    let steps = report.debrief.iter().map(|step| {
        (
            step.at_ms,
            if step.deviates { Ink::Bad } else { Ink::Text },
            format!("{}: {}", step.title, step.happened),
        )
    });
    let mut events: Vec<_> = steps.chain(faults).collect();
    events.sort_by_key(|(at, ..)| at.unwrap_or(u64::MAX));
    lines.extend(
        events
            .into_iter()
            .flat_map(|(at, ink, text)| row(&at.map(clock).unwrap_or_default(), ink, text)),
    );
    lines.extend(report.refusals.iter().flat_map(|text| row("refused", Ink::Warn, text.clone())));
    let deviations = quorate_model::text::counted(
        report.debrief.iter().filter(|step| step.deviates).count(),
        "deviation",
    );
    Panel::lines("debrief", "DEBRIEF", lines)
        .fact(
            Ink::Muted,
            match &*report.runbook {
                "" => report.ending.clone(),
                id => format!("{deviations} from {id}"),
            },
        )
        .least(6)
}

fn play(model: &mut Model, action: Action, argument: &str) -> Done {
    let Some(progress) = &model.screens.drill else { return Ok(None) };
    let input = match action {
        Action::Pick => {
            let (_, options) = progress.question.as_ref().ok_or("no question is open")?;
            let option = argument.parse().ok().filter(|n| (1..=options.len()).contains(n));
            let count = options.len();
            DrillInput::Pick(
                option.ok_or(format!("add a number from 1 to {count}, as in :pick 1"))?,
            )
        }
        Action::Hint if progress.hints_left == 0 => return Err("there are no more hints".into()),
        Action::Hint => DrillInput::Hint,
        Action::CueDone => DrillInput::CueDone,
        _ => DrillInput::End,
    };
    // The evidence stays in view for the next question.
    if action != Action::Pick || !hides_cause(model) {
        model.go_to(Screen::Drill);
    }
    Ok(Some(Command::Drill(input)))
}

/// Opens the Drill screen for the briefing, for a wrong choice and for the debrief.
pub(crate) fn on_drill(model: &mut Model, progress: DrillProgress) {
    let ends = !progress.report.ending.is_empty();
    let has_briefing = model.screens.drill.is_none() && !progress.report.runbook.is_empty();
    let was_hidden = hides_cause(model);
    let before = model.screens.drill.iter().flat_map(|drill| &drill.report.objectives);
    let judged = before.zip(&progress.report.objectives).find(|(old, new)| old.state != new.state);
    let is_wrong =
        judged.filter(|_| was_hidden).map(|(_, new)| new.state == ObjectiveState::Missed);
    model.screens.drill = Some(progress);
    match is_wrong {
        _ if model.overlay.is_some() => {}
        _ if ends || has_briefing => {
            model.go_to(Screen::Drill);
            model.focus.extend(ends.then_some((Screen::Drill, "debrief")));
        }
        Some(true) => model.go_to(Screen::Drill),
        Some(false) if hides_cause(model) => {
            model.tell("that is the cause", false);
            menu::open_question(model, Action::Pick);
        }
        Some(false) => {
            model.go_to(Screen::Cluster);
            model.tell("that is the remedy; now apply it", false);
        }
        None => {}
    }
}

/// Takes quorate's diagnosis out of a view, for every screen at once. The symptoms stay.
pub(crate) fn hide_cause(view: &mut ClusterView) {
    const HIDDEN: &str = "hidden until you have answered";
    for finding in view.findings.iter_mut().filter(|one| one.is_problem()) {
        finding.action = quorate_model::finding::Action::Manual;
        finding.summary = HIDDEN.into();
        (finding.detail, finding.evidence) = (HIDDEN.into(), None);
        finding.title = None;
        (finding.error, finding.query_id, finding.sqlstate) = (None, None, None);
        finding.shell = None;
        finding.remedy = "find the cause".into();
    }
    view.why = HIDDEN.into();
    view.phase.recovery_options.clear();
    view.incidents.recent.iter_mut().for_each(|incident| incident.title = HIDDEN.into());
    view.records.clear();
    view.plan = None;
    view.outlook.answer = Default::default();
}
