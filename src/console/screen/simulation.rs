//! The Simulation screen plays a recorded failure on the write path. The simulated views never leave this
//! module, so no other screen or command can take one for the cluster's.
//!
//! Where the plane's assessment of a loss is worse than the simulated one, the outcome shows that
//! instead. If a hold, a limit or the fallback blocks the real failover, the copy has the manual
//! strategy. It promotes no standby that the real plane rejects, and prefers the one that it ranks
//! first. A new problem in any real cluster ends the simulation, as does losing the current cluster's
//! status.

use std::collections::BTreeSet;

use quorate_model::loss::LossAssessment;
use quorate_model::resilience::{Lost, Returns};
use quorate_model::text::counted;
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span};
use quorate_presentation::{Ink, Sentence, answers, events, number, summary};
use quorate_sim::recording::{Failure, Recording, Step};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::Line;

use super::{Component, Done};
use crate::event::{Command, Found, Reading};
use crate::input::command::Action;
use crate::input::navigation;
use crate::model::{Model, Screen};
use crate::state::readings::Topic;
use crate::state::screens::Playback;
use crate::theme::Role;
use crate::view::glyph::Border;
use crate::view::page::{self, Manner, Page, Panel, beginning, right};
use crate::view::{self, list, parts, piece};

/// Each step is shown until the clock's next second, and at least this long.
const STEP_MIN: Span = Span::millis(800);

fn troubles(model: &Model) -> BTreeSet<(ClusterId, String)> {
    let mut all = BTreeSet::new();
    for (id, seen) in &model.clusters {
        let problems = seen
            .view
            .problems()
            .filter(|one| one.degrades())
            .map(|one| format!("{} {}", one.code, one.subject));
        let incident = seen.view.incidents.open().map(|open| open.id.clone());
        let call = summary::calls(&seen.view).then(String::new);
        all.extend(problems.chain(incident).chain(call).map(|what| (id.clone(), what)));
    }
    all
}

pub(super) fn start(model: &mut Model, failure: Failure) {
    model.screens.simulation =
        Some(Playback { failure, step: 0, since: Some(model.moment.now), known: troubles(model) });
    model.go_to(Screen::Simulation);
}

fn recording(model: &Model) -> Option<&Recording> {
    match model.found()? {
        Ok(Found::Simulation(recording)) => Some(recording),
        _ => None,
    }
}

/// The recording, and its steps up to the current one.
fn played(model: &Model) -> Option<(&Recording, &[Step])> {
    let (recording, playback) = recording(model).zip(model.screens.simulation.as_ref())?;
    Some((recording, &recording.steps[..recording.steps.len().min(playback.step + 1)]))
}

/// Where the real plane expects worse than this one run gave, its assessment counts.
fn outcome(
    Recording { outcome, assessed, runbook, has_operator, steps }: &Recording,
) -> Vec<(&'static str, Sentence)> {
    let say = |ink, text: String| Sentence::new().say(ink, text);
    let real = assessed.as_ref();
    // The list's figure stands unless this run contradicts it.
    let listed = real
        .and_then(|real| real.downtime_ms)
        .filter(|ms| *ms > 0 && ms.abs_diff(outcome.outage.as_millis()) <= 2_000);
    let gap = number::span(listed.map_or(outcome.outage, Span::millis));
    let changes = steps
        .iter()
        .flat_map(|step| &step.events)
        .filter(|record| record.rule == quorate_model::rules::VERIFIED)
        .count();
    let gap =
        if changes > 1 { format!("{gap} in the longest of {changes} role changes") } else { gap };
    let advice = real.and_then(|real| real.advice());
    let mut outage = match (real.map(|real| real.writes), &outcome.primary_after) {
        (Some(Returns::Never), _) => say(Ink::Bad, "Writes do not return".into()),
        (Some(Returns::Operator), _) => say(Ink::Bad, "Until an operator acts".into()),
        _ if !outcome.writable => say(Ink::Bad, format!("{gap}, and writes have not returned")),
        (_, Some(node)) if outcome.primary_after != outcome.primary_before => {
            let how = if *has_operator { "with a scripted operator" } else { "automatically" };
            say(Ink::Warn, format!("{gap}; {node} takes over {how}"))
        }
        _ if steps.iter().all(|step| step.writes) => {
            say(Ink::Good, format!("None; the longest pause is {gap}"))
        }
        _ => say(Ink::Warn, format!("{gap}; the primary is the same")),
    };
    if let Some(ms) =
        real.and_then(|real| real.downtime_ms).filter(|ms| *ms > outcome.outage.as_millis() + 2_000)
    {
        outage = outage.say(Ink::Warn, format!("; the plane expects {}", Span::millis(ms)));
    }
    let is_unproved =
        outcome.account.as_ref().is_some_and(|loss| !matches!(loss, LossAssessment::None { .. }));
    let loss = match real.map(|real| real.loss) {
        Some(Lost::All) => say(Ink::Bad, "All data".into()),
        _ if !outcome.lost.is_empty() => say(
            Ink::Bad,
            format!("{} in this run", counted(outcome.lost.len(), "acknowledged write")),
        ),
        Some(Lost::None) if !is_unproved => say(Ink::Good, "None".into()),
        None if !is_unproved && outcome.writable => {
            say(Ink::Text, "None in this run, which began without lag".into())
        }
        _ => say(Ink::Bad, "Unknown: the last writes may be lost".into()),
    };
    let mut rows = vec![
        ("OUTAGE", outage),
        ("DATA LOSS", loss),
        ("RUNBOOK", Sentence::text(runbook.as_deref().unwrap_or("None would be suggested"))),
    ];
    rows.extend(advice.map(|advice| ("HINT", Sentence::text(advice))));
    rows
}

/// The simulated client has failed, and the simulated plane does not know yet.
fn is_undetected(step: &Step) -> bool {
    !step.writes && step.view.writes() == quorate_model::writes::Writes::Yes
}

fn state(step: &Step) -> Vec<(&'static str, Sentence)> {
    let (ink, writes) =
        if step.writes { (Ink::Good, "would be acknowledged") } else { (Ink::Bad, "would stop") };
    let cause = if step.has_plane && is_undetected(step) {
        Sentence::text("Not detected yet")
    } else if step.has_plane {
        answers::cause(&step.view)
    } else {
        Sentence::text("No control plane is running")
    };
    vec![("WRITES", Sentence::new().say(ink, writes)), ("CAUSE", cause)]
}

fn panels(model: &Model, title: &str) -> Option<Vec<Panel<'static>>> {
    let ((recording, steps), width) = (played(model)?, list::width(model));
    let (step, has_ended) = (steps.last()?, steps.len() == recording.steps.len());
    let clock = |step: &Step| format!("+{:.2} s", step.at.as_millis() as f64 / 1e3);
    let rows = if has_ended { outcome(recording) } else { state(step) };
    let mut facts = Vec::from_iter(
        rows.iter()
            .flat_map(|(label, text)| parts::labelled(model, label, Ink::Muted, text, 12, width)),
    );
    facts.resize(facts.len().max(3), Line::default());
    let map = super::war_room::picture(
        model,
        &step.view,
        width,
        usize::from(model.size.1) / 3,
        step.has_plane,
        !is_undetected(step),
    );
    let events = steps.iter().rev().flat_map(|step| {
        step.events.iter().rev().map(move |record| {
            let (mark, ink, text) = events::event(record);
            // OUTAGE has the one figure.
            let text = if record.rule == quorate_model::rules::VERIFIED {
                "The role change succeeded".into()
            } else {
                text
            };
            Line::from(vec![
                piece(model, Ink::Muted, right(&clock(step), 9)),
                piece(
                    model,
                    ink,
                    format!(
                        "  {:1} {}",
                        model.glyphs.mark(mark),
                        beginning(&text, width.saturating_sub(15))
                    ),
                ),
            ])
        })
    });
    let motion = match model.screens.simulation.as_ref()?.since {
        _ if has_ended => "ended",
        Some(_) => "playing",
        None => "paused",
    };
    Some(vec![
        Panel::lines("state", title, facts).least(7).fact(Ink::Unreal, motion),
        Panel::lines("map", "SIMULATED CLUSTER", map).least(16).fact(
            Ink::Unreal,
            format!("{} · step {} of {}", clock(step), steps.len(), recording.steps.len()),
        ),
        Panel::lines(
            "events",
            "SIMULATED EVENTS",
            events.take(model.size.1.into()).chain([Line::default()]).collect(),
        ),
    ])
}

pub(super) struct SimulationScreen;

impl Component for SimulationScreen {
    fn name(&self) -> &'static str {
        "simulation"
    }

    fn page<'a>(&self, model: &'a Model, _: &'a ClusterView) -> Page<'a> {
        let key = |action| view::keys_of(model, action).into_iter().next().unwrap_or_default();
        let hints = [
            (key(Action::Open), "play or pause"),
            (key(Action::PreviousTab) + &key(Action::NextTab), "step"),
            (key(Action::Last), "outcome"),
            (key(Action::Back), "leave"),
        ];
        let foot = hints.into_iter().fold(Sentence::new(), |foot, (key, what)| {
            foot.and(
                0,
                " · ",
                Sentence::new().say(Ink::Key, key).say(Ink::Muted, format!(" {what}")),
            )
        });
        Page { foot, keys: vec![Action::Back], ..Page::new(vec![]) }
    }

    fn draw(&self, model: &Model, live: &ClusterView, frame: &mut Frame<'_>, area: Rect) -> bool {
        let banner = format!(
            " SIMULATION: none of this is happening. The real cluster is {}.",
            live.state.word()
        );
        frame.render_widget(
            Line::styled(banner, model.theme.style(Role::UnrealBadge)),
            Rect { height: 1, ..area },
        );
        let title = format!(
            "WHAT IF: {}",
            model
                .screens
                .simulation
                .as_ref()
                .map(|playback| playback.failure.title())
                .unwrap_or_default()
        );
        let panels = panels(model, &title).unwrap_or_else(|| {
            vec![list::text(model, "unread", &title, &[Sentence::text(model.unread())])]
        });
        let panels = Vec::from_iter(panels.into_iter().map(|panel| panel.ink(Ink::Unreal)));
        let manner = Manner { border: Border::Double, role: Role::Unreal, muted: false };
        let foot = view::foot(model, &self.page(model, live));
        let below = Rect { y: area.y + 1, height: area.height - 1, ..area };
        page::draw_panels(model, &panels, None, &foot, manner, below, frame.buffer_mut());
        true
    }

    fn back(&self, _: &mut Model) -> Screen {
        Screen::WhatIf
    }

    fn act(&self, model: &mut Model, action: Action, _: &str) -> Option<Done> {
        use Action::*;
        let last = recording(model)?.steps.len() - 1;
        let Playback { step, since, .. } = model.screens.simulation.as_mut()?;
        (*step, *since) = match action {
            Open | ReadAll | Freeze if *step >= last => (0, Some(model.moment.now)),
            Open | ReadAll | Freeze => (*step, since.xor(Some(model.moment.now))),
            NextTab | Later => (last.min(*step + 1), None),
            PreviousTab | Earlier => (step.saturating_sub(1), None),
            First => (0, None),
            Last => (last, None),
            _ => return None,
        };
        Some(Ok(None))
    }

    fn topic(&self, model: &Model) -> Option<Topic> {
        Some(Topic::Fixed(Reading::Simulation(model.screens.simulation.as_ref()?.failure.clone())))
    }

    fn after_event(&self, model: &mut Model) -> Option<Command> {
        let new = troubles(model)
            .difference(&model.screens.simulation.as_ref()?.known)
            .next()
            .map(|(id, _)| id.clone());
        if let Some(id) = new.or(model.stale().and(model.cluster.clone())) {
            navigation::choose_cluster(model, id);
            model.go_to(Screen::Cluster);
            (model.before, model.overlay) = (Screen::WhatIf, None);
            model.tell("the simulation was stopped; this is the real cluster", true);
            let rings = model.settings.bell != crate::settings::Bell::Never;
            return rings.then_some(Command::Bell);
        }
        let last = recording(model).map_or(0, |recording| recording.steps.len() - 1);
        let now = model.moment.now;
        let playback = model.screens.simulation.as_mut()?;
        if now.since(playback.since?) >= STEP_MIN {
            (playback.step, playback.since) = (last.min(playback.step + 1), Some(now));
        }
        None
    }

    fn stays_frozen(&self) -> bool {
        false
    }
}
