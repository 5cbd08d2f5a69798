//! The first page of the Audit screen: the state of the hash chain, the figures of a period, and what happened in it.

pub(super) mod happenings;
mod overview;

use quorate_model::incident::Incident;
use quorate_model::seal::Filter;
use quorate_model::view::ClusterView;
use quorate_model::{WallTime, rules};
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::{Ink, Sentence, approval, incident, number};

use super::{Component, Done, Selection};
use crate::event::{Command, Proof};
use crate::input::command::Action;
use crate::input::intent::Subject;
use crate::model::{Model, Screen};
use crate::state::dialogs::{Menu, item};
use crate::state::period::Period;
use crate::state::readings::Topic;
use crate::view::page::{Page, Panel};
use crate::view::{self, parts};

pub(super) struct AuditorScreen;

impl Component for AuditorScreen {
    fn name(&self) -> &'static str {
        "audit"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Auditor)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, _) = view::widths_at(model.size.0, 0);
        let mut panels = vec![];
        if !view.approvals.reviews.is_empty() {
            let reviews = view.approvals.reviews.iter();
            let lines =
                reviews.flat_map(|r| parts::reported(model, &approval::review(r), 1, width));
            panels.push(
                Panel::lines("reviews", "OPEN BREAK-GLASS REVIEWS", lines.collect())
                    .ink(Ink::Bad)
                    .least(2),
            );
        }
        match model.history() {
            None => {
                let lines = parts::reported(model, &Sentence::text(model.unread()), 1, width);
                panels.push(Panel::lines("unread", "HISTORY", lines));
            }
            Some(history) => {
                if !history.accepted_losses.is_empty() {
                    let loss = |(at, text): &(WallTime, String)| {
                        parts::dated(model, *at, &Sentence::text(text), width)
                    };
                    let lines = history.accepted_losses.iter().flat_map(loss).collect();
                    panels.push(
                        Panel::lines("losses", "THE LOG IS INCOMPLETE", lines)
                            .ink(Ink::Bad)
                            .least(2),
                    );
                }
                panels.push(overview::figures(model, view, history, width));
                panels.extend(happenings::panels(model, history, view.made));
            }
        }
        if model.size.1 >= view::chart::ROWS {
            panels.push(view::events::panel(model, view, &panels, width).least(4).most(8));
        }
        let mut page = Page::new(panels);
        page.foot =
            view::hints(model, [(Action::Menu, "export, verify or write the evidence pack")]);
        page.keys = vec![Action::Open, Action::Filter, Action::Period, Action::Export];
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let newest = view.witnessed.values().copied().max().unwrap_or(0);
        let agents = view.witnessed.values().filter(|number| **number == newest).count();
        let witnessed = match newest {
            0 => "no agent has a signed head yet".to_owned(),
            _ => {
                format!(
                    "{agents} of {} agents have record {}",
                    view.nodes.len(),
                    number::count(newest)
                )
            }
        };
        let chain = match model
            .chain(view)
            .err()
            .or(view.chain.is_broken().then(|| view.chain.to_string()))
        {
            Some(how) => {
                headline::Line::badge(Mark::Critical, Ink::Bad, "BROKEN", Sentence::text(how))
            }
            None if !view.chain.holds() => headline::Line::badge(
                Mark::Unknown,
                Ink::Unknown,
                "UNKNOWN",
                Sentence::text(view.chain.to_string()),
            ),
            None => {
                let sentence =
                    Sentence::text(format!("{} records", number::count(view.record_count)));
                headline::Line::badge(
                    Mark::Holds,
                    Ink::Good,
                    "INTACT",
                    sentence.then(0, " · ").say(Ink::Text, witnessed),
                )
            }
        };
        let key =
            view::keys_of(model, Action::Period).into_iter().next().unwrap_or(":period".into());
        let period = Sentence::text(model.screens.auditor.describe())
            .then(1, " · ")
            .say(Ink::Key, key)
            .say(Ink::Text, " or ");
        let period = period.say(Ink::Key, ":auditor FROM TO").say(Ink::Text, " changes it");
        vec![
            chain,
            headline::Line::quiet("period", period),
            headline::Line::quiet("failover", Sentence::text(incident::last_failover(view))),
        ]
    }

    fn menu(&self, model: &Model, _: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        let mut menu = menu(model, "Export this period's records, sealed".into());
        let changes = model.history().map(happenings::all_changes).unwrap_or_default();
        for name in std::collections::BTreeSet::from_iter(
            changes.iter().flat_map(|change| &change.approved_by),
        ) {
            let filter = Subject::Text(format!("user:{name} rule:{}", rules::APPROVED));
            menu.items
                .push(item(format!("Show the approvals of {name}"), Action::Audit.on(filter)));
        }
        Some(menu)
    }

    fn open(&self, model: &mut Model, selection: Selection<'_>) -> Option<Vec<Command>> {
        let (happenings::ID, Some(key)) = selection else { return None };
        if Incident::number_of(key).is_some() {
            model.screens.incident = Some(key.into());
            model.go_to(Screen::Incident);
        } else {
            super::audit::show_record(model, key.strip_prefix('#')?.parse().ok()?);
        }
        Some(vec![])
    }

    fn act(&self, model: &mut Model, action: Action, argument: &str) -> Option<Done> {
        let (from, to) = model.screens.auditor.bounds(model.moment.wall);
        let prove = |proof| Some(Ok(Some(Command::Prove(proof))));
        let period = match action {
            Action::Export => {
                return prove(Proof::Export(Filter { from, to, ..Filter::default() }, 0));
            }
            Action::VerifyAudit => return prove(Proof::Chain),
            Action::Pack => return prove(Proof::Pack(from, to)),
            Action::Period => Ok(model.screens.auditor.next()),
            Action::Auditor if !argument.is_empty() => Period::parse(argument, model.moment.wall),
            _ => return None,
        };
        Some(period.and_then(|period| {
            model.screens.auditor = period;
            super::show(model, Screen::Auditor)
        }))
    }

    fn topic(&self, model: &Model) -> Option<Topic> {
        Some(Topic::Period(model.screens.auditor))
    }

    fn has_own_filter(&self, _: &Model) -> bool {
        true
    }

    fn stays_frozen(&self) -> bool {
        false
    }
}

/// The menu of this screen and of the Audit screen. `export` is the label of its first item.
pub(super) fn menu(model: &Model, export: String) -> Menu {
    let pack = format!("Write the evidence pack ({})", model.screens.auditor.describe());
    Menu::new(
        "Evidence",
        vec![
            item(export, Action::Export),
            item("Verify the hash chain", Action::VerifyAudit),
            item(pack, Action::Pack),
        ],
    )
}
