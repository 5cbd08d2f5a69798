//! The runbook screens: the list of runbooks, one run, and the offer on the cluster screen.

use ratatui::text::Line;

use super::super::model::Model;
use super::page::{Page, Panel, left, right};
use super::{parts, piece};
use crate::console::input::command::Action;

use crate::model::runbook::{Awaits, Progress, RunState, RunbookRun};
use crate::model::text::visible;
use crate::model::view::{ClusterView, Maker};
use crate::presentation::headline::{Label, Mark};
use crate::presentation::runbook::{details, mark, outcome, waiting_for};
use crate::presentation::{Ink, Said, answers, headline};

/// The cluster's state and whether applications can write, as one line of the summary.
pub(super) fn cluster_line(view: &ClusterView) -> headline::Line {
    let (mark, ink) = headline::state(view.state);
    let ink = if view.writes() == crate::model::writes::Writes::No { Ink::Bad } else { ink };
    let label = Label::Word(mark, ink, view.state.word().to_owned());
    let sentence = answers::writes(view, crate::model::Span::ZERO);
    headline::Line {
        label,
        said: sentence.and(crate::presentation::SPARE, ". ", answers::cause(view)),
    }
}

/// The line on the cluster screen that leads to a runbook, if there is a reason for one.
pub(super) fn offer(model: &Model, view: &ClusterView, width: usize) -> Option<Panel<'static>> {
    let key = super::keys_of(model, Action::Runbook).into_iter().next();
    let key = key.unwrap_or_else(|| ":runbook".into());
    let press = |text: &str| Said::text("Press ").say(Ink::Key, &key).say(Ink::Text, text);
    let runbooks = &view.runbooks;
    let (title, key, sentence) = if let Some(run) = runbooks.joinable().next_back() {
        let (current, step) = run.at()?;
        let state = if is_stale(view) { "STALE".into() } else { run.state.word().to_uppercase() };
        let sentence = press(" to follow ").say(Ink::Strong, &run.title).then(1, ": ");
        (
            format!("RUNBOOK {state}"),
            run.run.to_string(),
            sentence.say(Ink::Text, format!("step {}, {}", current.number, step.title)),
        )
    } else if let Some(runbook) = runbooks.suggested().next() {
        let others = runbooks.suggested().skip(1).map(|other| other.title.as_str());
        let others = others.collect::<Vec<_>>().join(", ");
        let others = (!others.is_empty()).then(|| Said::text(format!("also suggested: {others}")));
        let sentence = press(" to open ").say(Ink::Strong, &runbook.title);
        (
            "SUGGESTED RUNBOOK".into(),
            runbook.id.clone(),
            sentence.and(1, "; ", others.unwrap_or_default()),
        )
    } else if model.guided.demo && runbooks.runs.is_empty() {
        let sentence = press(" for the list, and start ").say(Ink::Strong, "planned-maintenance");
        let drill =
            Said::text("New here? Quit and run ").say(Ink::Key, "quorate drill run first-failover");
        let lines = [sentence, drill]
            .iter()
            .flat_map(|sentence| parts::fitted(model, sentence, 1, width))
            .collect();
        let panel =
            Panel::lines("runbook", "TRY A RUNBOOK OR A DRILL", lines).ink(Ink::Warn).least(2);
        return Some(panel.fact(Ink::Muted, "a scripted approver signs your requests"));
    } else {
        return None;
    };
    let fact = if model.guided.demo { "a scripted approver signs your requests" } else { "" };
    let panel =
        Panel::marked("runbook", title, parts::fitted(model, &sentence, 1, width), vec![(0, key)])
            .ink(Ink::Warn);
    Some(if fact.is_empty() { panel } else { panel.fact(Ink::Muted, fact) })
}

/// Whether the runs are the last that a plane reported, before it became unreachable.
fn is_stale(view: &ClusterView) -> bool {
    matches!(view.source, Maker::Agent(_))
}

pub(super) fn list_summary(view: &ClusterView) -> Vec<headline::Line> {
    let first = match view.runbooks.suggested().next() {
        Some(runbook) => {
            let sentence = Said::new().say(Ink::Strong, &runbook.title);
            headline::Line::badge(Mark::Yours, Ink::Warn, "SUGGESTED", sentence)
        }
        None if view.drill.is_some() => headline::Line::quiet(
            "drill",
            Said::text("Choose the runbook that fits. A wrong one costs points."),
        ),
        None => headline::Line::quiet("runbooks", Said::text("None is suggested now")),
    };
    let how = Said::text("Select one and press Enter. Starting a runbook changes nothing.");
    vec![first, headline::Line::quiet("to start", how), cluster_line(view)]
}

pub(super) fn list<'a>(model: &'a Model, view: &'a ClusterView) -> Page<'a> {
    let (width, _) = super::widths_at(model.size.0, 0);
    let runbooks = &view.runbooks;
    let mut available: Vec<_> = runbooks.available.iter().collect();
    available.sort_by_key(|runbook| (!runbook.suggested).then_some(&runbook.id));
    let column = available.iter().map(|runbook| runbook.id.len()).max().unwrap_or(0).min(28);
    let (mut lines, mut marks) = (vec![], vec![]);
    for runbook in &available {
        let status = match runbooks.joinable().find(|run| run.runbook == runbook.id) {
            Some(run) => format!("run {} open", run.run),
            None if runbook.suggested => "suggested".to_owned(),
            None => String::new(),
        };
        marks.push((lines.len(), runbook.id.clone()));
        let space = width.saturating_sub(column + 18).min(50);
        lines.push(Line::from(vec![
            piece(model, Ink::Strong, format!(" {}  ", left(&runbook.id, column))),
            piece(model, Ink::Text, left(&visible(&runbook.title), space)),
            piece(model, Ink::Warn, format!(" {status}")),
        ]));
    }
    let all = Panel::marked("runbooks", "RUNBOOKS", lines, marks).least(6);
    let about = match all.at(model).and_then(|at| available.get(at)) {
        Some(runbook) => format!("{} ({} steps)", runbook.description, runbook.steps),
        None if available.is_empty() => {
            "Runbooks run on the control plane, and none is connected.".into()
        }
        None => "There is no such runbook.".into(),
    };
    let about =
        Panel::lines("about", "WHEN TO USE IT", parts::said(model, &Said::text(about), 1, width));
    let mut page = Page::new(vec![all, about.least(2)]);
    let (mut lines, mut marks) = (vec![], vec![]);
    for run in runbooks.runs.iter().rev() {
        marks.push((lines.len(), run.run.to_string()));
        let (state, by) = (run.state.word(), run.participants.join(", "));
        let sentence = Said::text(format!("run {} of {}: {state}; {by}", run.run, run.runbook));
        lines.extend(parts::dated(model, run.started, &sentence, width));
    }
    if !lines.is_empty() {
        page.panels.push(Panel::marked("runs", "RUNS", lines, marks).least(3));
    }
    page.keys = vec![Action::Open, Action::Next, Action::NextPanel, Action::Back];
    page.foot = super::cluster::view_age(model, view);
    page
}

pub(super) fn summary_lines(
    model: &Model,
    view: &ClusterView,
    run: &RunbookRun,
) -> Vec<headline::Line> {
    let Some((current, step)) = run.at() else {
        let (mark, ink) = match run.state {
            RunState::Completed => (Mark::Holds, Ink::Good),
            _ => (Mark::Critical, Ink::Warn),
        };
        let ended = run.ended.map(|at| model.clock(at)).unwrap_or_default();
        let sentence =
            Said::new().say(Ink::Strong, &run.title).say(Ink::Text, format!(" ended at {ended}"));
        let word = run.state.word().to_uppercase();
        return vec![headline::Line::badge(mark, ink, &word, sentence), cluster_line(view)];
    };
    let (mark, ink, word) = match current.awaits {
        _ if is_stale(view) => (Mark::Unknown, Ink::Unknown, "STALE"),
        Awaits::Retry => (Mark::Critical, Ink::Bad, "PAUSED"),
        Awaits::Cluster | Awaits::Approval | Awaits::Simulation => {
            (Mark::Running, Ink::Warn, "WAITING")
        }
        _ => (Mark::Yours, Ink::Warn, "TO DO"),
    };
    let position = Said::text(format!("Step {} of {}: ", current.number, run.steps.len()));
    let waiting = match is_stale(view) {
        true => "a control plane; this is the last known step".into(),
        false => waiting_for(current, view.made + model.since()),
    };
    let mut lines = vec![
        headline::Line::badge(mark, ink, word, position.say(Ink::Strong, &step.title)),
        headline::Line::quiet("waiting for", Said::text(waiting)),
    ];
    lines.extend(super::zones::next(model).into_iter().chain([cluster_line(view)]));
    lines
}

pub(super) fn page<'a>(model: &'a Model, view: &'a ClusterView, run: &'a RunbookRun) -> Page<'a> {
    let (width, side) = super::widths(model);
    let mut page = Page::new(vec![steps(model, run, width)]);
    if let Some((current, step)) = run.at() {
        let mut lines = vec![];
        for (label, sentence) in details(run, view.made + model.since()) {
            let indent = if label.is_empty() { 1 } else { 14 };
            lines.extend(parts::labelled(model, &label, Ink::Muted, &sentence, indent, width));
        }
        let (title, least) = (format!("STEP {}", current.number), lines.len());
        let fact = format!("{} {}", step.kind.word(), step.id);
        page.panels.push(Panel::lines("step", title, lines).fact(Ink::Muted, fact).least(least));
    }
    if !run.left_behind.is_empty() {
        let lines = parts::said(model, &Said::text(run.left_behind.join("; ")), 1, width);
        page.panels.push(
            Panel::lines("left", "STILL IN EFFECT AT ITS END", lines).ink(Ink::Warn).least(3),
        );
    }
    if !run.notes.is_empty() {
        let notes = run.notes.iter().rev().flat_map(|note| {
            let sentence =
                Said::new().say(Ink::Strong, format!("{}: ", note.by)).say(Ink::Text, &note.text);
            parts::dated(model, note.at, &sentence, width)
        });
        page.panels
            .push(Panel::lines("notes", "NOTES", notes.collect()).fact(Ink::Muted, "newest first"));
    }
    let about = about(model, run, side.unwrap_or(width));
    let nodes = super::node_table::panel(model, view, side.unwrap_or(width));
    match side {
        Some(side) => {
            let (have, _) = crate::presentation::votes::votes(view, model.since());
            let ink = if have >= view.quorum { Ink::Good } else { Ink::Bad };
            page.side.push(nodes.only_fact(ink, format!("quorum {have} of {}", view.voters)));
            page.side.extend(super::applications::panel(model, view, side));
            page.side
                .extend(view.supervisor.is_none().then(|| super::topology::panel(model, view)));
            page.side.push(about);
            page.panels.extend(super::chart::lag(model, view, None, width));
            page.panels.push(super::events::panel(model, view, &page.panels, width).before(0));
        }
        None => page.panels.extend([nodes.before(0).least(0), about.before(0).least(0)]),
    }
    page.detail = run
        .steps
        .iter()
        .filter_map(|step| Some((step, step.result.as_ref().filter(|r| !r.text.is_empty())?)))
        .map(|(step, result)| {
            Said::text(format!("{} ({}): {}", step.title, result.by, result.text))
        })
        .collect();
    page.detail.extend(details(run, view.made).into_iter().map(|(_, sentence)| sentence));

    page.keys = vec![Action::Open, Action::ReadAll, Action::Approvals, Action::Back];
    page.foot = super::cluster::view_age(model, view);
    page
}

fn steps(model: &Model, run: &RunbookRun, width: usize) -> Panel<'static> {
    let (mut lines, mut marks) = (vec![], vec![]);
    let clock = model.clock_cells(run.started);
    for (number, step) in (1..).zip(&run.steps) {
        marks.push((lines.len(), step.id.clone()));
        let (mark, ink) = mark(step.state);
        let ended = step.result.as_ref().filter(|_| step.state != Progress::Active);
        let at = ended.map(|result| model.clock(result.at)).unwrap_or_default();
        let title = match step.state {
            Progress::Active => Ink::Strong,
            Progress::Done | Progress::Failed | Progress::Pending => Ink::Text,
            _ => Ink::Muted,
        };
        let available = width.saturating_sub(clock + 31).min(60);
        lines.push(Line::from(vec![
            piece(model, ink, format!(" {mark} ")),
            piece(model, title, format!("{number:>2} {} ", left(&visible(&step.title), available))),
            piece(model, Ink::Muted, format!("{} {}", left(&outcome(step), 20), right(&at, clock))),
        ]));
        // Without a current step there is space for each step's result.
        if let Some(result) = ended.filter(|r| run.current.is_none() && !r.text.is_empty()) {
            lines.extend(parts::said(model, &Said::new().say(Ink::Muted, &result.text), 8, width));
        }
    }
    let current = run.current.as_ref().map(|current| current.number - 1);
    Panel::marked("steps", visible(&run.title).to_uppercase(), lines, marks)
        .first(current.or(Some(0)))
        .fact(Ink::Muted, format!("run {} · {}", run.run, run.participants.join(", ")))
        .least(3)
}

fn about(model: &Model, run: &RunbookRun, width: usize) -> Panel<'static> {
    let params = run.params.iter().map(|(name, value)| format!("{name}={value}"));
    let rows = [
        ("Contacts", run.contacts.join(", ")),
        ("Escalation", run.escalation.clone()),
        ("Operators", run.participants.join(", ")),
        ("Parameters", params.collect::<Vec<_>>().join(", ")),
    ];
    let lines = rows.into_iter().filter(|(_, text)| !text.is_empty()).flat_map(|(label, text)| {
        parts::said(
            model,
            &Said::new().say(Ink::Muted, format!("{label}: ")).say(Ink::Text, text),
            1,
            width,
        )
    });
    Panel::lines("about", "CONTACTS AND PARAMETERS", lines.collect())
}
