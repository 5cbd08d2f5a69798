//! The Incident screen: one incident's facts and its timeline. Also the summary line of a replay.

use super::super::model::{Access, Model, Screen};
use super::page::{Page, Panel};
use super::parts;
use crate::console::input::command::Action;
use crate::console::state::replay::Replay;
use crate::incident::postmortem;
use crate::model::incident::IncidentStatus;
use crate::model::view::ClusterView;
use crate::presentation::headline::{self, Mark};
use crate::presentation::{Ink, Said};

/// The most events in the timeline. `quorate incident show` has all of them.
const EVENTS_MAX: usize = 300;

/// The id of the incident that is shown or selected.
pub(in crate::console) fn selected_incident(model: &Model) -> Option<String> {
    match model.place() {
        Screen::Auditor => {
            super::page(model).panels.iter().find(|p| p.id == "incidents")?.selected(model)
        }
        _ => model.incident().map(|(incident, _)| incident.id.clone()),
    }
}

pub(super) fn summary_lines(model: &Model, view: &ClusterView) -> Vec<headline::Line> {
    let cluster = super::runbook::cluster_line(view);
    let Some((incident, _)) = model.incident() else {
        return vec![headline::Line::quiet("incident", Said::text(model.unread())), cluster];
    };
    let (mark, ink) = match incident.status {
        IncidentStatus::Open => (Mark::Critical, Ink::Bad),
        IncidentStatus::Resolved => (Mark::Degraded, Ink::Warn),
        IncidentStatus::Closed => (Mark::Holds, Ink::Good),
    };
    let title = Said::new().say(Ink::Strong, &incident.id).and(
        0,
        " ",
        Said::from_words(&incident.title, Ink::Text),
    );
    let mut lines =
        vec![headline::Line::badge(mark, ink, &incident.status.word().to_uppercase(), title)];
    if incident.status == IncidentStatus::Resolved && model.door().access != Access::ReadOnly {
        let command = format!("quorate incident close {} --cause TEXT", incident.id);
        lines.push(headline::Line::quiet("review", Said::new().say(Ink::Key, command)));
    }
    let export = format!("quorate incident export {}", incident.id);
    lines.extend([headline::Line::quiet("export", Said::new().say(Ink::Key, export)), cluster]);
    lines
}

pub(super) fn page<'a>(model: &'a Model, view: &'a ClusterView) -> Page<'a> {
    let (width, _) = super::widths_at(model.size.0, 0);
    let mut page = Page::new(vec![]);
    page.foot = super::cluster::view_age(model, view);
    page.keys = vec![Action::NextPanel, Action::Replay, Action::WarRoom, Action::Back];
    let Some((incident, records)) = model.incident() else {
        let lines = parts::said(model, &Said::text(model.unread()), 1, width);
        page.panels.push(Panel::lines("unread", "INCIDENT", lines));
        return page;
    };
    let facts = postmortem::facts(incident, view.made).into_iter().skip(1);
    let facts = facts.flat_map(|(label, value)| {
        parts::labelled(model, label, Ink::Muted, &Said::text(value), 15, width)
    });
    page.panels.push(Panel::lines("summary", "SUMMARY", facts.collect()).least(8));
    let notable = records.iter().rev().filter(|record| postmortem::is_notable(record));
    let (lines, marks) = parts::facts(model, notable, false, EVENTS_MAX, width);
    page.panels.push(
        Panel::marked("facts", "TIMELINE", lines, marks).fact(Ink::Muted, "newest first").least(6),
    );
    if model.door().access != Access::ReadOnly {
        page.foot = page
            .foot
            .then(1, " · ")
            .say(Ink::Muted, "the menu adds a note, or makes you commander");
    }
    page
}

/// The first line of the summary during a replay. It shows the present too, so that a replay never
/// hides a real incident.
pub(super) fn replay_line(model: &Model, replay: &Replay) -> headline::Line {
    let ((step, steps), at) = (replay.position(), model.clock(replay.record().record.wall));
    let mut sentence = Said::text(format!("{} at {at}, step {step} of {steps}", replay.incident));
    if let Some(live) = model.seen() {
        let state = if model.stale().is_some() { Default::default() } else { live.view.state };
        sentence = sentence
            .then(0, " · ")
            .say(Ink::Text, "now: ")
            .say(headline::state(state).1, state.word());
    }
    headline::Line::badge(Mark::Running, Ink::Unreal, "REPLAY", sentence)
}
