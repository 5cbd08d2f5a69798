//! The cluster's incidents, newest first.

use quorate_incident::postmortem;
use quorate_messages::CallRequest;
use quorate_model::incident::{Findings, Incident, IncidentRequest, IncidentStatus};
use quorate_model::view::ClusterView;
use quorate_presentation::{Ink, Sentence};
use ratatui::text::Line;

use super::listing::{Noun, facts};
use crate::event::Reading;
use crate::input::command::Action;
use crate::input::intent::Subject;
use crate::model::Model;
use crate::state::dialogs::{Item, item};

pub(super) fn close(incident: &Incident) -> Item {
    let findings =
        Findings { cause: String::new(), compliance_impact: String::new(), actions: vec![] };
    let call = CallRequest::Incident(IncidentRequest::Close { id: incident.id.clone(), findings });
    let intent = Action::CloseIncident.asking(
        format!("Close {}", incident.id),
        "This ends its review, without follow-up actions.",
        call,
    );
    item("Close with its cause…", intent).unless(
        incident.status != IncidentStatus::Resolved,
        &format!("it is {}", incident.status.word()),
    )
}

pub(super) struct Incidents;

impl Noun for Incidents {
    type Entry = Incident;
    const COMMAND: Action = Action::Incidents;
    const OTHERS: &[Action] = &[Action::Declare, Action::CloseIncident];
    const COLUMNS: &[&str] = &["ID", "OPENED", "STATUS", "TITLE"];
    const WIDTHS: &[usize] = &[18, 20, 8];
    const NONE: &str = "This cluster has had no incident.";

    fn reading(_: &ClusterView) -> Option<Reading> {
        Some(Reading::Summary(None, None))
    }

    fn entries<'a>(model: &'a Model, _: &'a ClusterView) -> Result<&'a [Incident], &'a str> {
        model.history().map(|history| &history.incidents.items[..]).ok_or(model.unread())
    }

    fn row(_: &ClusterView, one: &Incident) -> (Ink, Vec<String>) {
        let ink = match one.status {
            IncidentStatus::Open => Ink::Bad,
            IncidentStatus::Resolved => Ink::Warn,
            IncidentStatus::Closed => Ink::Text,
        };
        (
            ink,
            vec![one.id.clone(), one.opened.seconds(), one.status.word().into(), one.title.clone()],
        )
    }

    fn headline(view: &ClusterView) -> Sentence {
        let open = view.incidents.open().map_or("None", |open| &open.id);
        Sentence::text(format!("{open} is open; {} to review", view.incidents.unreviewed))
    }

    fn details(model: &Model, view: &ClusterView, one: &Incident) -> Vec<Line<'static>> {
        let summary = ("Summary", postmortem::summary(one, view.made));
        facts(
            model,
            [summary].into_iter().chain(postmortem::facts(one, view.made).into_iter().skip(1)),
        )
    }

    fn actions(_: &ClusterView, selected: Option<&Incident>) -> Vec<Item> {
        let mut items = selected.map_or(vec![], |one| {
            let subject = Subject::Text(one.id.clone());
            vec![
                item("Open", Action::Incident.on(subject.clone())),
                item("Replay", Action::Replay.on(subject)),
                close(one),
            ]
        });
        let call = CallRequest::Incident(IncidentRequest::Declare { title: String::new() });
        items.push(item(
            "Declare an incident…",
            Action::Declare.asking(
                "Declare an incident",
                "It is recorded, and the channels are notified.",
                call,
            ),
        ));
        items
    }
}
