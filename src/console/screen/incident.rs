//! The Incident screen: one incident's postmortem, with its charts and its timeline. Also the summary line of a replay.

use quorate_incident::postmortem;
use quorate_model::incident::{Incident, IncidentRequest, IncidentStatus};
use quorate_model::record::ChainedRecord;
use quorate_model::view::ClusterView;
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::{Ink, Sentence, events};

use super::{Component, Done, Selection};
use crate::event::{Change, Command, Proof, Reading};
use crate::input::command::Action;
use crate::input::menu;
use crate::model::{Access, Model, Screen};
use crate::state::dialogs::{Menu, item};
use crate::state::readings::Topic;
use crate::view::page::{Page, Panel};
use crate::view::{self, chart, parts};

/// The most events in the timeline. `quorate incident show` has all of them.
const EVENTS_MAX: usize = 300;

pub(super) struct IncidentScreen;

impl Component for IncidentScreen {
    fn name(&self) -> &'static str {
        "incident"
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, _) = view::widths_at(model.size.0, 0);
        let mut page = Page::new(vec![]);
        page.foot = crate::view::parts::view_age(model, view);
        page.keys = vec![Action::NextPanel, Action::Replay, Action::WarRoom, Action::Back];
        let Some((incident, records)) = model.incident() else {
            let lines = parts::reported(model, &Sentence::text(model.unread()), 1, width);
            page.panels.push(Panel::lines("unread", "INCIDENT", lines));
            return page;
        };
        let facts = postmortem::facts(incident, view.made).into_iter().skip(1);
        let facts = facts.flat_map(|(label, value)| {
            parts::labelled(model, label, Ink::Muted, &Sentence::text(value), 15, width)
        });
        let summary = parts::reported(
            model,
            &Sentence::text(postmortem::summary(incident, view.made)),
            1,
            width,
        );
        page.panels.push(Panel::lines("summary", "SUMMARY", summary).least(4).before(3));
        page.panels.extend(chart::panel(model, view, width).map(|panel| panel.before(2)));
        let is_main = |one: &&ChainedRecord| !events::is_routine(&one.record);
        let notable = records.iter().rev().filter(is_main);
        let (lines, marks) = parts::facts(model, notable, false, EVENTS_MAX, width);
        page.panels.push(
            Panel::marked("facts", "TIMELINE", lines, marks)
                .fact(Ink::Muted, "newest first")
                .least(4)
                .most(usize::from(model.size.1) / 5),
        );
        let facts = Panel::lines("details", "DETAILS", facts.collect());
        page.panels.push(match model.size.1 >= chart::ROWS || model.focus() == Some("details") {
            true => facts.least(8).before(4).most(12),
            false => facts.least(0).most(0),
        });
        page.foot = view::hints(model, [(Action::Export, "export"), (Action::Replay, "replay")]);
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let cluster = crate::view::parts::cluster_line(view);
        let Some((incident, _)) = model.incident() else {
            return vec![
                headline::Line::quiet("incident", Sentence::text(model.unread())),
                cluster,
            ];
        };
        let (mark, ink) = match incident.status {
            IncidentStatus::Open => (Mark::Critical, Ink::Bad),
            IncidentStatus::Resolved => (Mark::Degraded, Ink::Warn),
            IncidentStatus::Closed => (Mark::Holds, Ink::Good),
        };
        let title = Sentence::new().say(Ink::Strong, &incident.id).and(
            0,
            " ",
            Sentence::from_text(&incident.title, Ink::Text),
        );
        let mut lines =
            vec![headline::Line::badge(mark, ink, &incident.status.word().to_uppercase(), title)];
        if incident.status == IncidentStatus::Resolved && model.door().access != Access::ReadOnly {
            let command = format!("quorate incident close {} --cause TEXT", incident.id);
            lines.push(headline::Line::quiet("review", Sentence::new().say(Ink::Key, command)));
        }
        lines.push(cluster);
        lines
    }

    fn menu(&self, model: &Model, _: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        let mut items = vec![
            item("Add a note…", Action::Note),
            item("Take command…", Action::Take),
            item("Export the postmortem", Action::Export),
            item("Replay", Action::Replay),
            item("War room", Action::WarRoom),
        ];
        items.extend(model.incident().map(|(incident, _)| super::incidents::close(incident)));
        Some(Menu::new("This incident", items))
    }

    fn open(&self, model: &mut Model, selection: Selection<'_>) -> Option<Vec<Command>> {
        selection.1.is_none().then(|| menu::on_enter(model))
    }

    fn back(&self, model: &mut Model) -> Screen {
        match model.before {
            list @ (Screen::Incidents | Screen::Auditor) => list,
            _ => Screen::Cluster,
        }
    }

    fn act(&self, model: &mut Model, action: Action, argument: &str) -> Option<Done> {
        let named = (!argument.is_empty()).then(|| argument.to_owned());
        Some(match action {
            Action::Incident
                if named.is_none()
                    && model.screens.drill.is_some()
                    && model.place() != Screen::Drill =>
            {
                super::show(model, Screen::Drill)
            }
            Action::Incident if model.view()?.is_attached() => super::show(model, Screen::WarRoom),
            Action::Export if model.place() == Screen::Incident => match model.incident() {
                Some((incident, _)) => {
                    Ok(Some(Command::Prove(Proof::Incident(incident.id.clone()))))
                }
                None => Err("no incident is shown".into()),
            },
            Action::Incident => {
                model.screens.incident = named;
                super::show(model, Screen::Incident)
            }
            Action::Replay => {
                let selected = selected_incident(model);
                let cluster = model.seen()?.view.cluster.clone();
                model.tell("loading the incident's journal", false);
                Ok(Some(Command::Read(cluster, Reading::Replay(named.or(selected)))))
            }
            Action::Earlier | Action::Later if model.replay.is_some() => {
                model.step_replay(if action == Action::Later { 1 } else { -1 });
                Ok(None)
            }
            Action::Take => change(model, action, |id| Ok(IncidentRequest::Take { id })),
            Action::Note if model.place() == Screen::Incident => change(model, action, |id| {
                Ok(IncidentRequest::Note {
                    id,
                    text: named.ok_or("add the note, as in :note TEXT")?,
                })
            }),
            _ => return None,
        })
    }

    fn topic(&self, model: &Model) -> Option<Topic> {
        Some(Topic::Fixed(Reading::Incident(model.screens.incident.clone())))
    }

    fn stays_frozen(&self) -> bool {
        false
    }
}

/// The id of the incident that is shown or selected.
fn selected_incident(model: &Model) -> Option<String> {
    match model.place() {
        Screen::Auditor => {
            let key = view::page(model)
                .panels
                .iter()
                .find(|p| p.id == super::auditor::happenings::ID)?
                .selected(model);
            key.filter(|key| Incident::number_of(key).is_some())
        }
        _ => model.incident().map(|(incident, _)| incident.id.clone()),
    }
}

/// Sends a request about the incident on the screen.
fn change(
    model: &mut Model,
    action: Action,
    request: impl FnOnce(String) -> Result<IncidentRequest, String>,
) -> Done {
    let Some((incident, _)) = model.incident() else {
        model.screens.incident = None;
        model.go_to(Screen::Incident);
        return Err("nothing was sent; this command acts on the incident shown here".into());
    };
    let request = request(incident.id.clone())?;
    super::send(model, action, Change::Incident(request))
}
