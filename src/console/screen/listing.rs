//! The shared screen of backups, jobs, links, revisions and incidents: a list, the details of its selected row,
//! and that row's actions on Enter.

use quorate_model::view::ClusterView;
use quorate_presentation::{Ink, Sentence, headline};
use ratatui::text::Line;

use super::{Component, Done, Selection};
use crate::event::{Command, Reading};
use crate::input::command::Action;
use crate::input::intent::Subject;
use crate::input::menu;
use crate::model::Model;
use crate::state::dialogs::{Item, Menu, item};
use crate::state::readings::Topic;
use crate::view::list::{self, List};
use crate::view::page::{Page, Panel};
use crate::view::parts;

const ROWS: &str = "rows";

/// One kind of thing that has a list.
pub(super) trait Noun: 'static {
    type Entry: 'static;
    const COMMAND: Action;
    /// The commands of its menu, and its other names. Typed, they open the list too.
    const OTHERS: &[Action] = &[];
    const COLUMNS: &[&str];
    /// At 80 columns, without the last.
    const WIDTHS: &[usize];
    const NONE: &str;

    fn reading(_: &ClusterView) -> Option<Reading> {
        None
    }
    /// The entries, or why they are not known.
    fn entries<'a>(model: &'a Model, view: &'a ClusterView) -> Result<&'a [Self::Entry], &'a str>;
    /// The first cell identifies the entry.
    fn row(view: &ClusterView, entry: &Self::Entry) -> (Ink, Vec<String>);
    fn headline(view: &ClusterView) -> Sentence;
    fn details(model: &Model, view: &ClusterView, entry: &Self::Entry) -> Vec<Line<'static>>;
    fn actions(view: &ClusterView, selected: Option<&Self::Entry>) -> Vec<Item>;
}

/// A list that only a plane's status has.
pub(super) fn of_plane<'a, T>(
    view: &ClusterView,
    entries: &'a [T],
) -> Result<&'a [T], &'static str> {
    (view.source == quorate_model::state::Maker::Plane)
        .then_some(entries)
        .ok_or("Unknown: no control plane is reachable.")
}

/// Details as labelled sentences, without the empty ones.
pub(super) fn facts<'a>(
    model: &Model,
    facts: impl IntoIterator<Item = (&'a str, String)>,
) -> Vec<Line<'static>> {
    facts
        .into_iter()
        .filter(|(_, text)| !text.is_empty())
        .flat_map(|(label, text)| {
            parts::labelled(model, label, Ink::Muted, &Sentence::text(text), 15, list::width(model))
        })
        .collect()
}

fn table<'a, N: Noun>(
    model: &'a Model,
    view: &'a ClusterView,
) -> (Panel<'a>, Option<&'a N::Entry>) {
    let (entries, mut widths) = (N::entries(model, view), N::WIDTHS.to_vec());
    widths[0] = (widths[0] * list::width(model) / 78).min(44);
    let list = List {
        id: ROWS,
        title: &N::COMMAND.name().to_uppercase(),
        columns: N::COLUMNS,
        widths: &widths,
        none: entries.err().unwrap_or(N::NONE),
    };
    list.show(
        model,
        entries.unwrap_or_default(),
        |entry| N::row(view, entry).1.swap_remove(0),
        move |entry| N::row(view, entry),
    )
}

impl<N: Noun> Component for N {
    fn name(&self) -> &'static str {
        N::COMMAND.name()
    }

    fn command(&self) -> Option<Action> {
        Some(N::COMMAND)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (table, selected) = table::<N>(model, view);
        let details = selected.map(|entry| {
            Panel::lines("details", "DETAILS", N::details(model, view, entry))
                .least(usize::from(model.size.1) / 3)
        });
        Page {
            keys: vec![Action::Open, Action::Filter, Action::NextPanel, Action::Back],
            foot: crate::view::parts::view_age(model, view),
            ..Page::new([table].into_iter().chain(details).collect())
        }
    }

    fn summary(&self, _: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let own = of_plane::<()>(view, &[]).map_or_else(Sentence::text, |_| N::headline(view));
        vec![headline::Line::quiet(self.name(), own), crate::view::parts::cluster_line(view)]
    }

    fn menu(&self, model: &Model, view: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        let selected = table::<N>(model, view).1;
        let mut items = N::actions(view, selected);
        items.push(item("Actions of the cluster…", Action::Menu.on(Subject::Cluster)));
        Some(Menu::new(
            selected.map_or(view.name.clone(), |entry| N::row(view, entry).1.swap_remove(0)),
            items,
        ))
    }

    fn open(&self, model: &mut Model, (panel, _): Selection<'_>) -> Option<Vec<Command>> {
        (panel == ROWS).then(|| menu::on_enter(model))
    }

    fn act(&self, model: &mut Model, action: Action, _: &str) -> Option<Done> {
        if !N::OTHERS.contains(&action) {
            return None;
        }
        if action.is_mutating() {
            model.tell(
                format!("{}: nothing was sent yet; select a row, and press Enter", action.name()),
                false,
            );
        }
        super::act(model, N::COMMAND, "")
    }

    fn topic(&self, model: &Model) -> Option<Topic> {
        N::reading(model.view()?).map(Topic::Fixed)
    }

    fn stays_frozen(&self) -> bool {
        false
    }

    fn has_own_filter(&self, _: &Model) -> bool {
        true
    }
}
