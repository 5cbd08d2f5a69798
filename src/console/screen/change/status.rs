//! The first line of the summary: where the change stands.

use quorate_model::plan::PlanKind;
use quorate_model::state::Maker;
use quorate_model::text::counted;
use quorate_model::view::{ClusterView, Outcome, RunView, StepState};
use quorate_presentation::headline::{Line, Mark};
use quorate_presentation::{Ink, Sentence, approval, next_step};

use super::Shown;
use crate::model::Model;

pub(super) fn line(model: &Model, view: &ClusterView, shown: Option<Shown<'_>>) -> Line {
    let unknown =
        |text: &str| Line::badge(Mark::Unknown, Ink::Unknown, "UNKNOWN", Sentence::text(text));
    if let Some(plan) = model.awaited(&view.cluster).filter(|_| model.run().is_none()) {
        return unknown(&format!(
            "plan {} was submitted but no run is reported yet: it may have started",
            plan.short()
        ));
    }
    let Some(Shown { plan, request, run }) = shown else {
        return match view.approvals.reviews.len() {
            0 if let Some(last) = super::dropped(model, view) => {
                Line::badge(Mark::None, Ink::Warn, "NOT RUN", Sentence::text(last.to_string()))
            }
            0 => Line::quiet("change", Sentence::text("No plan is pending")),
            open => Line::badge(
                Mark::Yours,
                Ink::Bad,
                "REVIEW",
                Sentence::text(counted(open, "break-glass review") + " open"),
            ),
        };
    };
    let what = match plan.maintenance {
        Some(_) => Sentence::new().say(Ink::Strong, plan.title()),
        None => Sentence::text(format!("{} ", plan.kind.word()))
            .say(Ink::Strong, plan.nodes(model.glyphs.to())),
    };
    match (run, request.filter(|request| request.required > 0)) {
        (Some(run), _) if let Some(outcome) = run.outcome => ended(view, run, outcome),
        (Some(_), _) if view.source != Maker::Plane => {
            unknown("progress unknown: no plane is reachable; the agents continue the run")
        }
        (Some(run), _) => {
            let done = run.steps.iter().filter(|step| step.state == StepState::Done).count();
            let text = format!(": step {} of {}", run.steps.len().min(done + 1), run.steps.len());
            Line::badge(Mark::Running, Ink::Warn, "RUNNING", what.say(Ink::Text, text))
        }
        (None, Some(request)) if request.missing() == 0 => Line::badge(
            Mark::Holds,
            Ink::Good,
            "READY",
            what.and(0, ": ", approval::progress(request)),
        ),
        (None, Some(request)) => Line::badge(
            Mark::Yours,
            Ink::Warn,
            "APPROVAL",
            what.and(0, ": ", approval::progress(request)),
        ),
        (None, None) => {
            Line::badge(Mark::Yours, Ink::Warn, "PENDING", what.say(Ink::Text, "; not started"))
        }
    }
}

pub(super) fn appearance(outcome: Outcome) -> (Mark, Ink, &'static str) {
    match outcome {
        Outcome::Verified => (Mark::Holds, Ink::Good, "VERIFIED"),
        Outcome::Unproved => (Mark::Degraded, Ink::Warn, "UNPROVED"),
        Outcome::NotRouted => (Mark::Critical, Ink::Bad, "UNROUTED"),
        Outcome::Aborted => (Mark::Critical, Ink::Bad, "ABORTED"),
        Outcome::RolledBack => (Mark::Degraded, Ink::Warn, "REVERTED"),
        Outcome::Unknown => (Mark::Unknown, Ink::Unknown, "UNKNOWN"),
    }
}

fn ended(view: &ClusterView, run: &RunView, outcome: Outcome) -> Line {
    let (mark, ink, word) = appearance(outcome);
    let sentence = match outcome {
        _ if let Some(result) = run.diversion_result() => Sentence::text(result)
            .then(1, if run.why.is_empty() { "" } else { ": " })
            .say(Ink::Text, &run.why),
        _ if let Some(consequence) = run.unfinished_maintenance() => {
            Sentence::text(format!("{}; {consequence}", run.why))
        }
        Outcome::Verified if let Some(repair) = run.body.repair() => {
            Sentence::text(repair.result())
        }
        Outcome::Verified if run.body.kind == PlanKind::Settings => Sentence::text(format!(
            "the {} was made; a test write was read back",
            next_step::title(&run.body)
        )),
        Outcome::Verified
            if let Some(problem) = quorate_model::wording::slot_problem(&run.verification) =>
        {
            Sentence::text(format!("{} became primary; ", run.body.to.node)).say(Ink::Warn, problem)
        }
        Outcome::Verified => Sentence::new().say(Ink::Strong, run.body.to.node.as_str()).say(
            Ink::Text,
            match view.simulated {
                true => " became primary of a simulated database",
                false => " became primary; a test write was read back",
            },
        ),
        Outcome::Unproved => {
            Sentence::text("the primary changed, but verification is incomplete: see below")
        }
        Outcome::NotRouted => Sentence::text(format!(
            "promoted, not routed: clients may not reach {}",
            run.body.to.node
        )),
        Outcome::Aborted if run.interrupted => Sentence::text(&run.why),
        Outcome::Aborted if run.why.is_empty() => Sentence::text("the primary did not change"),
        Outcome::Aborted => {
            Sentence::text("the primary did not change").then(0, ": ").say(Ink::Text, &run.why)
        }
        Outcome::RolledBack => {
            let from = run.body.demoted().map_or("no node", |n| n.as_str());
            Sentence::text(format!("rolled back: {from} became primary again"))
        }
        Outcome::Unknown => Sentence::text("outcome unknown: an operator must investigate"),
    };
    Line::badge(mark, ink, word, sentence)
}
