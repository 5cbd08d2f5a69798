//! The steps of a change, one line each. The selected one, and one that has failed, also show their checks.

use quorate_model::Span;
use quorate_model::view::StepState;
use quorate_presentation::{Ink, Sentence, number};
use ratatui::text::Line;
use unicode_width::UnicodeWidthStr as _;

use super::Shown;
use crate::model::Model;
use crate::view::page::{Panel, beginning, left, right};
use crate::view::{parts, piece};

pub(super) const ID: &str = "steps";

pub(super) fn panel(
    model: &Model,
    Shown { plan, run, .. }: Shown<'_>,
    width: usize,
) -> Panel<'static> {
    let (mut lines, mut marks) = (vec![], vec![]);
    let nodes =
        plan.steps.iter().map(|step| step.node.as_str().width()).fold(4, usize::max).min(width / 4);
    let kinds = plan.steps.iter().map(|step| step.kind.word().len()).fold(4, usize::max);
    let cells = width.saturating_sub(nodes + kinds + 14);
    for (at, step) in plan.steps.iter().enumerate() {
        let progress = run.and_then(|run| run.steps.get(at));
        let state = progress.map_or(StepState::Waiting, |one| one.state);
        let since = if state == StepState::Running { model.since() } else { Span::ZERO };
        let took = progress.and_then(|one| one.took).map(|took| took + since);
        let is_late = took > Some(step.budget);
        let time = took.map(|took| number::span(took) + if is_late { "!" } else { "" });
        let (mark, ink) = model.glyphs.step(state);
        marks.push((lines.len(), at.to_string()));
        lines.push(Line::from(vec![
            piece(model, ink, format!(" {mark} ")),
            piece(
                model,
                Ink::Text,
                format!(
                    "{:kinds$} {} ",
                    plan.step_word(step.kind, &step.node),
                    left(step.node.as_str(), nodes)
                ),
            ),
            piece(model, Ink::Muted, left(&beginning(&step.action, cells), cells)),
            piece(
                model,
                if is_late { Ink::Bad } else { Ink::Text },
                right(&time.unwrap_or_default(), 8),
            ),
        ]));
        let rows = [
            ("result", progress.map_or("", |one| &one.found)),
            ("does", if step.action.width() > cells { &step.action } else { "" }),
            ("needs", &step.precondition),
            ("verify", &step.verification),
            ("rollback", &step.compensation),
            ("budget", &number::span(step.budget)),
        ];
        let count = match state {
            _ if model.chosen(ID) == Some(&at.to_string()) => rows.len(),
            StepState::Waiting | StepState::Done => 0,
            _ => 1,
        };
        for (label, text) in rows[..count].iter().filter(|(_, text)| !text.is_empty()) {
            lines.extend(parts::labelled(
                model,
                &format!("    {label}"),
                Ink::Muted,
                &Sentence::text(*text),
                15,
                width,
            ));
        }
    }
    let target = plan.candidates.iter().filter(|one| one.node == plan.to.node);
    let checks = Vec::from_iter(plan.constraints.iter().chain(target.flat_map(|one| &one.checks)));
    let fact = match run {
        Some(run) => format!("{} of {}", number::span(run.age), number::span(plan.budget)),
        None => format!(
            "{} of {} checks pass",
            checks.iter().filter(|one| one.passed).count(),
            checks.len()
        ),
    };
    let current =
        run.and_then(|run| run.steps.iter().position(|step| step.state != StepState::Done));
    Panel::marked(ID, "STEPS", lines, marks)
        .first(current)
        .fact(Ink::Muted, fact)
        .least(plan.steps.len().max(7))
}
