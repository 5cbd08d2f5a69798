//! A node's Activity tab: its sessions as a tree of who blocks whom. For Redis, its clients and slow log.

use crate::console::input::command::Action;
use crate::console::input::form;
use crate::console::input::intent::Intent;
use crate::console::input::menu::{Menu, item};
use crate::console::model::{Model, Screen};
use crate::console::view::list;
use crate::console::view::list::List;
use crate::console::view::page::{Page, Panel};
use crate::model::inspection::{Activity, Backend, Clients, Inspection, Remedy};
use crate::presentation::{Ink, Said, activity, headline};

const SESSIONS: &str = "sessions";

fn key(session: &Backend) -> String {
    format!("{}@{}", session.id.pid, session.id.started_us)
}

fn table<'a>(model: &'a Model, found: &'a Activity) -> (Panel<'a>, Option<&'a Backend>) {
    let widths =
        if list::width(model) < 118 { [11, 0, 0, 12, 19, 5] } else { [11, 12, 12, 18, 19, 5] };
    let list = List {
        id: SESSIONS,
        title: "SESSIONS",
        columns: &activity::SESSION,
        widths: &widths,
        none: "No sessions.",
    };
    // quorate's own sessions matter only in a lock queue.
    let is_own = |one: &Backend| one.protected.is_some() && one.application.starts_with("quorate");
    list.show(
        model,
        found.sessions.iter().filter(|one| !is_own(one) || one.blocks > 0 || one.depth > 0),
        |one| key(one),
        |one| {
            let ink = match (one.depth, one.blocks) {
                (0, 1..) => Ink::Bad,
                _ if one.wait_event_type == "Lock" => Ink::Warn,
                _ if one.transaction_ms.is_some() => Ink::Text,
                _ => Ink::Muted,
            };
            (ink, activity::session(one))
        },
    )
}

fn origin(session: &Backend) -> String {
    let client = if session.client.is_empty() { "the local socket" } else { &session.client };
    let within = if session.database.is_empty() { "" } else { " in " };
    format!("{}{within}{}, from {client}", session.user, session.database)
}

pub(super) fn page<'a>(model: &'a Model, found: &'a Activity) -> Page<'a> {
    let (table, selected) = table(model, found);
    let mut page = Page::new(vec![table]);
    page.foot = Said::new().say(Ink::Muted, format!("as of {}", model.clock(found.at)));
    if let Some(session) = selected {
        let name =
            |pid: &i32| if *pid == 0 { "a prepared transaction".into() } else { pid.to_string() };
        let waits = match Vec::from_iter(session.blocked_by.iter().take(3).map(name)).join(", ") {
            _ if session.wait_event.is_empty() => String::new(),
            by if by.is_empty() => {
                format!("; waits for {}/{}", session.wait_event_type, session.wait_event)
            }
            by => format!("; blocked by {by}"),
        };
        page.detail = vec![
            Said::new().say(Ink::Muted, origin(session) + &waits),
            Said::text(activity::query(session)),
        ];
        page.panels.push(
            list::text(model, "session", &format!("SESSION {}", session.id.pid), &page.detail)
                .least(usize::from(model.size.1) / 8),
        );
    }
    page
}

pub(super) fn clients<'a>(model: &'a Model, found: &'a Clients) -> Page<'a> {
    let list = List {
        id: "clients",
        title: "CLIENTS",
        columns: &activity::CLIENT,
        widths: &[8, 21, 10, 12, 5],
        none: "There are too many to list.",
    };
    let (clients, _) = list.show(
        model,
        &found.clients,
        |one| one.id.to_string(),
        |one| (Ink::Text, activity::client(one)),
    );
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
    Page {
        detail: Vec::from_iter(selected.map(|one| Said::text(&one.command))),
        ..Page::new(vec![clients, slow])
    }
}

pub(super) fn summary(found: &Inspection) -> Option<Vec<headline::Line>> {
    let line = |label, text: String| headline::Line::quiet(label, Said::text(text));
    match found {
        Inspection::Activity(found) => Some(vec![
            line("load", activity::load(found)),
            line("sessions", activity::transactions(found)),
        ]),
        Inspection::Clients(found) => Some(vec![line("load", activity::redis_load(found))]),
        _ => None,
    }
}

fn selected(model: &Model) -> Option<(&Backend, Intent)> {
    let (Inspection::Activity(found), node) = super::inspection(model).zip(model.node.as_ref())?
    else {
        return None;
    };
    let session = table(model, found).1?;
    let effect = format!(
        "This disconnects {}, and rolls back its transaction. It blocks {}.",
        origin(session),
        activity::blocked(found, session)
    );
    let call = super::intervention(node, Remedy::Terminate(session.id));
    Some((
        session,
        Action::Terminate.asking(
            format!("Terminate session {} on {node}", session.id.pid),
            effect,
            call,
        ),
    ))
}

pub(super) fn termination(model: &Model) -> Result<Intent, String> {
    let (session, intent) = selected(model).ok_or("select a session under :activity first")?;
    session.protected.clone().map_or(Ok(intent), Err)
}

pub(super) fn menu(model: &Model) -> Option<Menu> {
    let (session, intent) = selected(model)?;
    let why = session.protected.as_deref();
    let items = vec![
        item("Terminate…", intent).unless(why.is_some(), why.unwrap_or_default()),
        item("Details", Action::ReadAll),
    ];
    Some(Menu::new(format!("Session {}", session.id.pid), items))
}

/// Selects the session that a finding named, and opens its form if it still blocks others.
pub(super) fn offer_blocker(model: &mut Model) {
    let (Some(pid), Some(Inspection::Activity(found))) =
        (model.screens.node.blocker, super::inspection(model))
    else {
        return;
    };
    // Replay is no session, so only the finding shows what blocks it.
    let blocks_replay = model.view().into_iter().flat_map(|view| view.problems()).any(|one| {
        one.is(crate::model::finding::Code::ReplayBlocked)
            && model.node.as_ref().is_some_and(|node| node.as_str() == one.subject)
    });
    let row = found
        .sessions
        .iter()
        .find(|one| {
            one.id.pid == pid && (one.blocks > 0 || blocks_replay || found.lacks_blockers())
        })
        .map(key);
    model.screens.node.blocker = None;
    let Some(row) = row else {
        return model.tell(format!("session {pid} blocks no other now"), false);
    };
    if model.overlay.is_none() {
        model.selected.insert((Screen::Node, SESSIONS), row);
        match termination(model) {
            Ok(intent) => _ = form::open(model, &intent),
            Err(why) => model.tell(format!("session {pid} cannot be terminated: {why}"), true),
        }
    }
}
