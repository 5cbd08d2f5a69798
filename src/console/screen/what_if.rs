//! The What-if screen: the rows of `quorate resilience` and the built-in scenarios. Enter simulates one.

use std::sync::LazyLock;

use quorate_model::protection::Domain;
use quorate_model::resilience::{DomainLoss, Lost};
use quorate_model::view::ClusterView;
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::{Ink, Sentence};
use quorate_sim::recording::{self, Failure};
use quorate_sim::scenario;

use super::{Component, Selection};
use crate::event::Command;
use crate::input::command::Action;
use crate::model::Model;
use crate::view::list::{self, List};
use crate::view::page::{Page, Panel};
use crate::view::write_path::{NODES_MAX, Picture};
use crate::view::{chart, node_table};

/// Each built-in scenario's name and description.
static SCENARIOS: LazyLock<Vec<(&str, String)>> = LazyLock::new(|| {
    let story = |text| {
        Some(
            quorate_config::parse::<serde_json::Value>("".as_ref(), text).ok()?["story"]
                .as_str()?
                .trim()
                .to_owned(),
        )
    };
    scenario::NAMED.iter().map(|(name, text)| (*name, story(text).unwrap_or_default())).collect()
});

fn failure(loss: &DomainLoss) -> Failure {
    Failure::Loss(loss.kind, loss.name.clone())
}

pub(super) struct WhatIfScreen;

impl Component for WhatIfScreen {
    fn name(&self) -> &'static str {
        "what if"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::WhatIf)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let mut widest_first = Vec::from_iter(&view.losses);
        // The node's own row says the same.
        widest_first.retain(|loss| loss.kind != Domain::Site || loss.nodes.len() > 1);
        widest_first.sort_by_key(|loss| std::cmp::Reverse(loss.kind));
        let first = (list::width(model) / 4).max(22);
        let list = List {
            id: "losses",
            title: "LOSS OF A NODE, SITE OR REGION",
            columns: &DomainLoss::COLUMNS,
            widths: &[first, 14, 13, 10],
            none: "Not assessed: that needs a plane, agents, one primary and no running plan.",
        };
        let (losses, loss) = list.show(
            model,
            widest_first,
            |loss| failure(loss).title(),
            |loss| {
                let is_safe = loss.is_survived() == Some(true) && loss.loss == Lost::None;
                (
                    if is_safe { Ink::Text } else { Ink::Warn },
                    loss.cells(loss.advice().unwrap_or_default()),
                )
            },
        );
        let list = List {
            id: "scenarios",
            title: "SCENARIOS",
            columns: &["NAME", "WHAT HAPPENS"],
            widths: &[first],
            none: "",
        };
        let (scenarios, story) = list.show(
            model,
            SCENARIOS.iter(),
            |(name, _)| (*name).into(),
            |(name, story)| (Ink::Text, [name.replace('_', " "), story.clone()]),
        );
        let about = match loss.filter(|_| model.focus() != Some("scenarios")) {
            Some(loss) => loss.sentence(),
            None => story.map(|(_, story)| story.clone()).unwrap_or_default(),
        };
        let about = list::text(model, "about", "SELECTED", &[Sentence::text(about)]).least(4);
        let now = (model.size.1 >= chart::ROWS && view.nodes.len() <= NODES_MAX).then(|| {
            let picture = Picture::of(model, view, list::width(model), 7);
            node_table::with_state(Panel::lines("now", "NOW", picture.lines).whole(), model, view)
        });
        Page {
            keys: vec![Action::Open, Action::NextPanel, Action::Filter, Action::Back],
            foot: crate::view::parts::view_age(model, view),
            ..Page::new(now.into_iter().chain([losses, scenarios.least(4), about]).collect())
        }
    }

    fn summary(&self, _: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let how = recording::obstacle(view)
            .map_or("Enter simulates a failure. The real cluster is not touched.".into(), |why| {
                format!("Nothing can be played: {why}")
            });
        vec![
            headline::Line::badge(Mark::None, Ink::Unreal, "WHAT IF", Sentence::text(how)),
            crate::view::parts::cluster_line(view),
        ]
    }

    fn open(&self, model: &mut Model, selection: Selection<'_>) -> Option<Vec<Command>> {
        let view = model.view()?;
        let chosen = match selection {
            ("losses", Some(key)) => {
                view.losses.iter().map(failure).find(|one| one.title() == key)?
            }
            (_, name) => Failure::Scenario(name?.into()),
        };
        match model.stale().or(recording::obstacle(view).map(Into::into)) {
            Some(why) => model.tell(why, true),
            None => super::simulation::start(model, chosen),
        }
        Some(vec![])
    }

    fn stays_frozen(&self) -> bool {
        false
    }

    fn has_own_filter(&self, _: &Model) -> bool {
        true
    }
}
