//! What can be done to a selected session, group, prepared transaction or connection limit.

use quorate_model::finding::Code;
use quorate_model::inspection::{Activity, Backend, Inspection, Prepared, RoleLimit};
use quorate_model::maintenance::{Finish, Repair, Task};
use quorate_model::remedy::Remedy;
use quorate_model::sessions::{Doing, Group, Grouping, Selection};
use quorate_model::text::counted;
use quorate_model::{NodeId, WallTime};
use quorate_presentation::activity::{self, Grouped};
use quorate_presentation::next_step::Offer;

use super::activity::{LIMITS, PREPARED, SESSIONS, key, origin, tables};
use super::{groups, inspection};
use crate::input::command::Action;
use crate::input::intent::{Intent, intervention};
use crate::input::{form, navigation};
use crate::model::{Model, Overlay, Screen};
use crate::state::dialogs::{Item, Menu, item};
use crate::state::screens::Layout;

fn terminate(node: &NodeId, found: &Activity, session: &Backend) -> Intent {
    let effect = format!(
        "This disconnects {}, and rolls back its transaction. It blocks {}.",
        origin(session),
        activity::blocked(found, session)
    );
    let remedy = Remedy::Terminate(session.id);
    Action::Terminate.asking(remedy.wording(node).label, effect, intervention(node, remedy))
}

/// A way to end members of a group.
struct Ending {
    doing: Option<Doing>,
    label: String,
    intent: Intent,
}

/// The ways that differ, the most harmless first.
fn endings<M: Grouped>(
    node: &NodeId,
    (group, by, at): (&Group<'_, M>, Grouping, WallTime),
    remedy: fn(Selection) -> Remedy,
) -> Vec<Ending> {
    let mut all = vec![];
    let mut sizes = vec![0];
    for doing in [Some(Doing::Idle), Some(Doing::IdleInTransaction), None] {
        let selection = group.select(by, doing, at);
        let count = selection.ids.len();
        if count == 0 || doing.is_none() && sizes.contains(&count) {
            continue;
        }
        sizes.push(count);
        let label = format!("Terminate {}", selection.describe(count, M::NOUN));
        let intent = crate::input::intent::intervene(Action::Terminate, node, remedy(selection));
        all.push(Ending { doing, label, intent });
    }
    all
}

/// Those of the selected group.
fn selected_endings(model: &Model) -> Option<Vec<Ending>> {
    let (node, by) = model.node.as_ref().zip(groups::grouping(model))?;
    Some(match inspection(model)? {
        Inspection::Activity(found) => {
            endings(node, (&*tables(model, found).group?, by, found.at), Remedy::TerminateSessions)
        }
        Inspection::Clients(found) => {
            let group = groups::table(model, &found.clients, by).1?;
            endings(node, (&*group, by, found.at), Remedy::KillClients)
        }
        _ => return None,
    })
}

fn limit(primary: &NodeId, found: &Activity, role: &str) -> Item {
    let shown = found.limit_of(role);
    let current = u32::try_from(shown).ok();
    let quarter = u32::try_from(found.max_connections / 4).unwrap_or(u32::MAX);
    let limit = current.map_or(quarter, |current| current.min(quarter));
    let remedy = Remedy::LimitRole { role: role.into(), limit, shown };
    let wording = remedy.wording(primary);
    let title = wording.label;
    let now = current.map_or(String::new(), |current| format!("The limit is {current} now. "));
    let effect = format!("{now}{}", wording.confirmation);
    item(format!("{title}…"), Action::Remedy.asking(title, effect, intervention(primary, remedy)))
}

fn undo(primary: &NodeId, own: &RoleLimit) -> Item {
    let [role, _, former] = activity::limit(own);
    let effect = format!("Its limit goes from {} back to {former}.", own.limit);
    let remedy = Remedy::UndoLimit { role, shown: own.limit };
    let title = remedy.wording(primary).label;
    let call = intervention(primary, remedy);
    item(format!("{title}…"), Action::Remedy.asking(title, effect, call))
}

/// The items for the role of the selected group.
fn of_role(model: &Model) -> Option<Vec<Item>> {
    let Inspection::Activity(found) = inspection(model)? else { return None };
    let primary = model.view()?.primary.as_ref()?;
    let has_role = matches!(groups::grouping(model)?, Grouping::Application | Grouping::Client);
    let role =
        Some(tables(model, found).group?.labels[1]).filter(|it| has_role && !it.is_empty())?;
    let own = found.limits.iter().find(|one| one.role == role && one.former.is_some());
    Some(
        [limit(primary, found, role)]
            .into_iter()
            .chain(own.map(|own| undo(primary, own)))
            .collect(),
    )
}

/// It opens without a selection, because neither answer is a default.
fn of_prepared(node: &NodeId, one: &Prepared) -> Menu {
    let finish = |label, commits| {
        let task = Task::Finish(Finish { gid: one.gid.clone(), xid: one.xid, commits });
        item(label, crate::input::intent::repair(Repair { node: node.clone(), task }))
    };
    let blocks = match one.blocks {
        0 => String::new(),
        count => format!(" It blocks {}.", counted(count as usize, "session")),
    };
    let question = format!(
        "{} prepared {} in {}, {} ago.{blocks} Only its coordinator knows how it has to end.",
        one.owner,
        one.gid,
        one.database,
        quorate_presentation::number::lasting(quorate_model::Span::millis(one.age_ms)),
    );
    let items = vec![finish("Commit it…", true), finish("Roll it back…", false)];
    Menu { title: "Prepared transaction".into(), question, items, at: None }
}

pub(super) fn menu(model: &Model, panel: &str) -> Option<Menu> {
    if panel == groups::ID {
        let endings = selected_endings(model)?.into_iter();
        let mut items = Vec::from_iter(endings.map(|one| item(one.label + "…", one.intent)));
        if items.is_empty() {
            items.push(item("Terminate…", Action::Terminate).unless(true, "they must all stay"));
        }
        items.extend(of_role(model).into_iter().flatten());
        items.push(item("Show them", Action::NextPanel));
        return Some(Menu::new("Group", items));
    }
    let (Inspection::Activity(found), node) = inspection(model).zip(model.node.as_ref())? else {
        return None;
    };
    let selected = tables(model, found);
    match panel {
        PREPARED => Some(of_prepared(node, selected.prepared?)),
        LIMITS => {
            let own = selected.limit?;
            let primary = model.view()?.primary.as_ref()?;
            Some(Menu::new(&own.role, vec![undo(primary, own), limit(primary, found, &own.role)]))
        }
        _ => {
            let session = selected.session?;
            let why = session.protected.as_deref();
            let items = vec![
                item("Terminate…", terminate(node, found, session))
                    .unless(why.is_some(), why.unwrap_or_default()),
                item("Details", Action::ReadAll),
            ];
            Some(Menu::new(format!("Session {}", session.id.pid), items))
        }
    }
}

/// The termination of the selected session, or the most harmless one of the selected group.
pub(super) fn termination(model: &Model) -> Result<Intent, String> {
    const NONE: &str = "select a session under :activity first";
    match (navigation::selection(model).unwrap_or_default().0, inspection(model), &model.node) {
        (groups::ID, ..) => {
            let first = selected_endings(model).ok_or(NONE)?.into_iter().next();
            Ok(first.ok_or("they must all stay")?.intent)
        }
        (SESSIONS | "session", Some(Inspection::Activity(found)), Some(node)) => {
            let session = tables(model, found).session.ok_or(NONE)?;
            session.protected.clone().map_or_else(|| Ok(terminate(node, found, session)), Err)
        }
        _ => Err(NONE.into()),
    }
}

fn select(model: &mut Model, panel: &'static str, row: String) {
    model.selected.insert((Screen::Node, panel), row);
    model.focus.insert(Screen::Node, panel);
}

/// Selects what a finding named, and opens its form if it is still there.
pub(super) fn open_offer(model: &mut Model) {
    let (Some(offer), Some(Inspection::Activity(found))) =
        (model.screens.node.offer.clone(), inspection(model))
    else {
        return;
    };
    let row = match &offer {
        Offer::Blocker(pid) => blocker(model, found, *pid).map(key),
        Offer::Group(owner, _) => {
            let is_owner =
                |one: &Backend| one.application == owner.application && one.user == owner.user;
            found
                .sessions
                .iter()
                .any(is_owner)
                .then(|| groups::key([&owner.application, &owner.user]))
        }
        Offer::Prepared => found.prepared.first().map(|one| one.xid.to_string()),
    };
    model.screens.node.offer = None;
    if model.overlay.is_some() {
        return;
    }
    let intent = match (offer, row) {
        (Offer::Blocker(pid), None) => {
            return model.tell(format!("session {pid} blocks no other now"), false);
        }
        (Offer::Group(owner, _), None) => {
            return model.tell(format!("{owner} has no sessions now"), false);
        }
        (Offer::Prepared, None) => {
            return model.tell("no prepared transaction is listed now", false);
        }
        (Offer::Blocker(pid), Some(row)) => {
            model.screens.node.layout = Some(Layout::Single);
            select(model, SESSIONS, row);
            termination(model).map_err(|why| format!("session {pid} cannot be terminated: {why}"))
        }
        (Offer::Group(owner, state), Some(row)) => {
            model.screens.node.layout = Some(Layout::Grouped(Grouping::Application));
            select(model, groups::ID, row);
            let found =
                selected_endings(model).into_iter().flatten().find(|one| one.doing == Some(state));
            found
                .map(|one| one.intent)
                .ok_or_else(|| format!("{owner} has none {} now", state.describe()))
        }
        (Offer::Prepared, Some(row)) => {
            select(model, PREPARED, row);
            return model.overlay = menu(model, PREPARED).map(|menu| Overlay::Menu(Box::new(menu)));
        }
    };
    match intent {
        Ok(intent) => _ = form::open(model, &intent),
        Err(why) => model.tell(why, true),
    }
}

fn blocker<'a>(model: &Model, found: &'a Activity, pid: i32) -> Option<&'a Backend> {
    // Replay is no session, so only the finding shows what blocks it.
    let blocks_replay = model.view().into_iter().flat_map(|view| view.problems()).any(|one| {
        one.is(Code::ReplayBlocked)
            && model.node.as_ref().is_some_and(|node| node.as_str() == one.subject)
    });
    let may_block = |one: &Backend| one.blocks > 0 || blocks_replay || found.lacks_blockers();
    found.sessions.iter().find(|one| one.id.pid == pid && may_block(one))
}
