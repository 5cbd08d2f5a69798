//! A node's Sessions tab: its sessions in groups, or as a tree of who blocks whom. For Redis, its clients and
//! slow log.

use std::rc::Rc;

use quorate_model::WallTime;
use quorate_model::inspection::{
    Activity, Backend, Clients, Inspection, Prepared, RedisClient, RoleLimit,
};
use quorate_model::sessions::Group;
use quorate_presentation::activity::{self, Grouped};
use quorate_presentation::{Ink, Sentence, headline};

use super::groups;
use crate::input::command::Action;
use crate::model::Model;
use crate::state::screens::Layout;
use crate::view;
use crate::view::list::{self, List};
use crate::view::page::{Page, Panel};

pub(super) const SESSIONS: &str = "sessions";
pub(super) const PREPARED: &str = "prepared";
pub(super) const LIMITS: &str = "limits";

/// The tables of the tab, and what is selected in each.
pub(super) struct Tables<'a> {
    panels: Vec<Panel<'a>>,
    pub(super) group: Option<Rc<Group<'a, Backend>>>,
    pub(super) session: Option<&'a Backend>,
    pub(super) prepared: Option<&'a Prepared>,
    pub(super) limit: Option<&'a RoleLimit>,
}

pub(super) fn key(session: &Backend) -> String {
    format!("{}@{}", session.id.pid, session.id.started_us)
}

fn sessions<'a>(
    model: &'a Model,
    all: impl IntoIterator<Item = &'a Backend>,
) -> (Panel<'a>, Option<&'a Backend>) {
    let widths =
        if list::width(model) < 118 { [11, 0, 0, 12, 19, 5] } else { [11, 12, 12, 18, 19, 5] };
    let list = List {
        id: SESSIONS,
        title: "SESSIONS",
        columns: &activity::SESSION,
        widths: &widths,
        none: "No sessions.",
    };
    let row = |one: &&Backend| {
        let ink = match (one.depth, one.blocks) {
            (0, 1..) => Ink::Bad,
            _ if one.wait_event_type == "Lock" => Ink::Warn,
            _ if one.transaction_ms.is_some() => Ink::Text,
            _ => Ink::Muted,
        };
        (ink, activity::session(one))
    };
    list.show(model, all, |one| key(one), row)
}

fn prepared<'a>(model: &'a Model, all: &'a [Prepared]) -> (Panel<'a>, Option<&'a Prepared>) {
    let list = List {
        id: PREPARED,
        title: "PREPARED TRANSACTIONS",
        columns: &activity::PREPARED,
        widths: &[12, 12, 6, 6],
        none: "",
    };
    let row = |one: &&Prepared| {
        (if one.blocks > 0 { Ink::Bad } else { Ink::Text }, activity::prepared(one))
    };
    list.show(model, all, |one| one.xid.to_string(), row)
}

fn limits<'a>(model: &'a Model, all: Vec<&'a RoleLimit>) -> (Panel<'a>, Option<&'a RoleLimit>) {
    let list = List {
        id: LIMITS,
        title: "CONNECTION LIMITS SET BY OPERATORS",
        columns: &activity::LIMIT,
        widths: &[25, 6],
        none: "",
    };
    list.show(model, all, |one| one.role.clone(), |one| (Ink::Warn, activity::limit(one)))
}

pub(super) fn tables<'a>(model: &'a Model, found: &'a Activity) -> Tables<'a> {
    // quorate's own sessions matter only in a lock queue.
    let is_own = |one: &Backend| one.protected.is_some() && one.application.starts_with("quorate");
    let shown = found.sessions.iter().filter(|one| !is_own(one) || one.blocks > 0 || one.depth > 0);
    let (groups, group) = groups::grouping(model)
        .map(|by| groups::table(model, shown.clone().filter(|one| !one.is_replication()), by))
        .unzip();
    let (table, session) = match &group {
        Some(group) => sessions(model, group.iter().flat_map(|group| group.members.clone())),
        None => sessions(model, shown),
    };
    let (transactions, prepared) =
        (!found.prepared.is_empty()).then(|| prepared(model, &found.prepared)).unzip();
    let own_limits = Vec::from_iter(found.limits.iter().filter(|one| one.former.is_some()));
    let (roles, limit) = (!own_limits.is_empty()).then(|| limits(model, own_limits)).unzip();
    let mut panels = Vec::from_iter(groups.map(|panel| panel.most(usize::from(model.size.1) / 3)));
    panels.push(table.least(4));
    // One that blocks is the root of the lock tree.
    let at = if found.prepared.iter().any(|one| one.blocks > 0) { 0 } else { panels.len() };
    panels.splice(at..at, transactions.map(|panel| panel.least(3).before(2)));
    panels.extend(roles.map(|panel| panel.least(2).before(2)));
    Tables {
        panels,
        group: group.flatten(),
        session,
        prepared: prepared.flatten(),
        limit: limit.flatten(),
    }
}

pub(super) fn origin(session: &Backend) -> String {
    let client = if session.client.is_empty() { "the local socket" } else { &session.client };
    let within = if session.database.is_empty() { "" } else { " in " };
    format!("{}{within}{}, from {client}", session.user, session.database)
}

/// The key that regroups, and the time of the reading.
fn foot<M: Grouped>(model: &Model, at: WallTime) -> Sentence {
    let next = match groups::next_layout(model) {
        Some(Layout::Grouped(by)) => format!("by {}", M::columns(by)[0].to_lowercase()),
        _ => format!("each {}", M::NOUN),
    };
    let key = view::keys_of(model, Action::Nodes).into_iter().next().unwrap_or(":nodes".into());
    let read = Some(at).filter(|at| at.0 > 0).map(|at| format!(" · as of {}", model.clock(at)));
    Sentence::new()
        .say(Ink::Key, key)
        .say(Ink::Muted, format!(" {next}{}", read.unwrap_or_default()))
}

pub(super) fn page<'a>(model: &'a Model, found: &'a Activity) -> Page<'a> {
    let Tables { panels, group, session, .. } = tables(model, found);
    let mut page = Page { foot: foot::<Backend>(model, found.at), ..Page::new(panels) };
    let Some(session) = session else { return page };
    let name =
        |pid: &i32| if *pid == 0 { "a prepared transaction".into() } else { pid.to_string() };
    let waits = match Vec::from_iter(session.blocked_by.iter().take(3).map(name)).join(", ") {
        _ if session.wait_event.is_empty() => String::new(),
        by if by.is_empty() => {
            format!("; waits for {}/{}", session.wait_event_type, session.wait_event)
        }
        by => format!("; blocked by {by}"),
    };
    let phase = session.progress.as_ref().map(|progress| format!("; {}", progress.phase));
    page.detail = vec![
        Sentence::new().say(Ink::Muted, origin(session) + &waits + &phase.unwrap_or_default()),
        Sentence::text(activity::query(session)),
    ];
    if group.is_none() || model.focus() == Some(SESSIONS) || model.size.1 >= view::chart::ROWS {
        let title = format!("SESSION {}", session.id.pid);
        let text = list::text(model, "session", &title, &page.detail);
        page.panels.push(text.least(usize::from(model.size.1) / 8));
    }
    page
}

pub(super) fn clients<'a>(model: &'a Model, found: &'a Clients) -> Page<'a> {
    let (groups, group) =
        groups::grouping(model).map(|by| groups::table(model, &found.clients, by)).unzip();
    let list = List {
        id: "clients",
        title: "CLIENTS",
        columns: &activity::CLIENT,
        widths: &[8, 21, 10, 12, 5],
        none: "There are too many to list.",
    };
    let shown =
        group.flatten().map_or_else(|| found.clients.iter().collect(), |it| it.members.clone());
    let (clients, _) =
        list.show(model, shown, |one| one.id.to_string(), |one| (Ink::Text, activity::client(one)));
    let list = List {
        id: "slow",
        title: "SLOW LOG",
        columns: &activity::SLOW,
        widths: &[20, 8],
        none: "It is empty.",
    };
    let (slow, selected) = list.show(
        model,
        &found.slow_log,
        |one| one.id.to_string(),
        |one| (Ink::Text, activity::slow(one)),
    );
    let groups = groups.filter(|_| !found.clients.is_empty()).map(|panel| panel.least(5));
    Page {
        detail: Vec::from_iter(selected.map(|one| Sentence::text(&one.command))),
        foot: foot::<RedisClient>(model, found.at),
        ..Page::new(groups.into_iter().chain([clients.least(3), slow.least(3)]).collect())
    }
}

pub(super) fn summary(found: &Inspection) -> Option<Vec<headline::Line>> {
    let line = |label, text: String| headline::Line::quiet(label, Sentence::text(text));
    match found {
        Inspection::Activity(found) => Some(vec![
            line("load", activity::load(found)),
            line("sessions", activity::transactions(found)),
        ]),
        Inspection::Statements(found) => {
            Some(vec![line("last 30 s", quorate_presentation::statements::load(found))])
        }
        Inspection::Clients(found) => Some(vec![line("load", activity::redis_load(found))]),
        _ => None,
    }
}
