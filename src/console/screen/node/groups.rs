//! The groups of a node's sessions or clients, and the key that regroups them.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;

use quorate_model::finding::Action;
use quorate_model::inspection::{Backend, Inspection, RedisClient};
use quorate_model::sessions::{self, Doing, Group, Grouping};
use quorate_presentation::Ink;
use quorate_presentation::activity::{self, Grouped};

use crate::model::{Model, Screen};
use crate::state::screens::Layout;
use crate::view::list::{self, List};
use crate::view::page::Panel;

pub(super) const ID: &str = "groups";

/// A lock queue opens as its tree.
pub(super) fn layout(model: &Model) -> Layout {
    let has_queue = || match super::inspection(model) {
        Some(Inspection::Activity(found)) => found.sessions.iter().any(|one| one.blocks > 0),
        _ => false,
    };
    match model.screens.node.layout {
        Some(chosen) => chosen,
        None if has_queue() => Layout::Single,
        None => Layout::Grouped(Grouping::Application),
    }
}

/// How the list is grouped now. A filter searches the single sessions.
pub(super) fn grouping(model: &Model) -> Option<Grouping> {
    match layout(model) {
        Layout::Grouped(by) if model.filter().is_empty() => Some(by),
        _ => None,
    }
}

/// The layout that the key leads to; `None` on another tab.
pub(super) fn next_layout(model: &Model) -> Option<Layout> {
    let all = match super::inspection(model)? {
        Inspection::Activity(_) => Backend::GROUPINGS,
        Inspection::Clients(_) => RedisClient::GROUPINGS,
        _ => return None,
    };
    let next = match layout(model) {
        Layout::Grouped(by) => all.iter().skip_while(|one| **one != by).nth(1),
        Layout::Single => all.first(),
    };
    Some(next.map_or(Layout::Single, |by| Layout::Grouped(*by)))
}

/// Returns whether the tab has groups.
pub(super) fn regroup(model: &mut Model) -> bool {
    let Some(next) = next_layout(model) else { return false };
    model.screens.node.layout = Some(next);
    model.selected.retain(|(screen, _), _| *screen != Screen::Node);
    model.focus.remove(&Screen::Node);
    true
}

/// A statement is not kept in the selection, which outlasts the tab.
pub(super) fn key(labels: [&str; 2]) -> String {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(labels).to_string()
}

/// Whether a finding blames this application and user.
fn is_blamed(model: &Model, labels: [&str; 2]) -> bool {
    model.view().into_iter().flat_map(|view| view.problems()).any(|one| match &one.action {
        Action::TerminateSessions { node, owner, .. } => {
            model.node.as_ref() == Some(node) && labels == [&owner.application, &owner.user]
        }
        _ => false,
    })
}

/// The panel, and the selected group. One that a finding blames comes first, and then the largest.
pub(super) fn table<'a, M: Grouped>(
    model: &'a Model,
    members: impl IntoIterator<Item = &'a M>,
    by: Grouping,
) -> (Panel<'a>, Option<Rc<Group<'a, M>>>) {
    let mut all = sessions::group(members, by);
    let most = all.first().map_or(1, |largest| largest.members.len());
    let blamed =
        all.iter().position(|one| by == Grouping::Application && is_blamed(model, one.labels));
    all[..blamed.map_or(0, |at| at + 1)].rotate_right(blamed.map_or(0, |_| 1));
    let blamed = blamed.map(|_| all[0].labels);
    let columns = M::columns(by);
    let spare = list::width(model).saturating_sub(78);
    let bar = 8 + (spare / 4).min(16);
    let widths = match by {
        Grouping::Statement => [31 + spare / 2, 0, 8, 6],
        Grouping::Wait => [25 + spare / 4, 0, bar + 5, 6],
        _ => [15 + spare / 6, 9 + spare / 8, bar + 5, 6],
    };
    let title = format!("BY {}", columns[0]);
    let list = List {
        id: ID,
        title: &title,
        columns: &columns,
        widths: &widths,
        none: "Nobody is connected.",
    };
    let row = move |group: &Rc<Group<'a, M>>| {
        let mut cells = activity::group(group, by);
        let length = (group.members.len() * widths[2].saturating_sub(5)).div_ceil(most);
        cells[2] = format!("{:>4} {}", cells[2], model.glyphs.full().repeat(length));
        let does = |doing: &[Doing]| group.members.iter().any(|one| doing.contains(&one.doing()));
        let ink = if blamed == Some(group.labels) {
            Ink::Bad
        } else if does(&[Doing::LockWait, Doing::StandbyWait]) {
            Ink::Warn
        } else {
            Ink::Text
        };
        (ink, cells)
    };
    list.show(model, all.into_iter().map(Rc::new), |group| key(group.labels), row)
}
