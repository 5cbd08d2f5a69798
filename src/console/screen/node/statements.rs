//! A node's Statements tab: what its clients run, now and an hour ago, and the errors that they get.

use quorate_model::inspection::Inspection;
use quorate_model::statements::{ErrorRate, Source, Statement, Statements};
use quorate_model::view::ClusterView;
use quorate_presentation::{Ink, Sentence, before, statements};

use crate::input::command::Action;
use crate::model::Model;
use crate::view::list::{self, List};
use crate::view::page::{Page, Panel};
use crate::view::{self, chart, parts};

const STATEMENTS: &str = "statements";
const ERRORS: &str = "errors";

/// Whether a finding of this node has this query id or SQLSTATE.
fn is_blamed(model: &Model, id: &str) -> bool {
    let mut all = model.view().into_iter().flat_map(|view| view.problems());
    all.any(|one| {
        model.node.as_ref().is_some_and(|node| node.as_str() == one.subject)
            && [&one.query_id, &one.sqlstate].iter().any(|own| own.as_deref() == Some(id))
    })
}

fn table<'a>(model: &'a Model, found: &'a Statements) -> (Panel<'a>, Option<&'a Statement>) {
    let bar = if list::width(model) < 118 { 5 } else { 16 };
    let calls = if found.source == Source::Sessions { 0 } else { 7 };
    let (title, noun) = statements::names(found.source);
    let list = List {
        id: STATEMENTS,
        title,
        columns: &statements::columns(noun),
        widths: &[5 + bar, calls, 8, 8],
        none: "No client has run any in the last 30 s.",
    };
    let most = found.statements.iter().map(|one| one.now.load).fold(1.0, f64::max);
    let row = move |one: &&Statement| {
        let mut cells = statements::row(one);
        let length = (one.now.load / most * bar as f64).round() as usize;
        cells[0] = format!("{:>4} {}", cells[0], model.glyphs.full().repeat(length));
        for (cell, width) in cells[1..].iter_mut().zip([7, 8, 8]) {
            *cell = view::page::right(cell, width);
        }
        (if is_blamed(model, &one.query_id) { Ink::Bad } else { Ink::Text }, cells)
    };
    list.show(model, &found.statements, |one| one.query_id.clone(), row)
}

fn errors<'a>(model: &'a Model, all: &'a [ErrorRate]) -> (Panel<'a>, Option<&'a ErrorRate>) {
    let list = List {
        id: ERRORS,
        title: "ERRORS",
        columns: &statements::ERROR,
        widths: &[9, 8, 7],
        none: "",
    };
    let row = |one: &&ErrorRate| {
        (if is_blamed(model, &one.sqlstate) { Ink::Bad } else { Ink::Warn }, statements::error(one))
    };
    list.show(model, all, |one| one.sqlstate.clone(), row)
}

pub(super) fn selected(model: &Model) -> Option<&Statement> {
    match super::inspection(model)? {
        Inspection::Statements(found) if model.focus() != Some(ERRORS) => table(model, found).1,
        _ => None,
    }
}

/// The line that the copy key puts on the clipboard; `None` unless a statement of PostgreSQL is selected.
pub(super) fn explain(model: &Model) -> Option<Result<String, String>> {
    let one =
        selected(model).filter(|_| super::tab(model) == crate::state::screens::Tab::Statements)?;
    Some(one.explain().map_err(|why| format!("there is no EXPLAIN line, because {why}")))
}

pub(super) fn page<'a>(model: &'a Model, view: &ClusterView, found: &'a Statements) -> Page<'a> {
    let width = list::width(model);
    let (table, statement) = table(model, found);
    let all = found.errors.as_deref().filter(|all| !all.is_empty());
    let (failing, error) = all.map(|all| errors(model, all)).unzip();
    let mut page = Page::new(vec![table.least(4).most(usize::from(model.size.1) / 2)]);
    page.panels.extend(failing.map(|panel| panel.least(3).before(2).most(6)));
    let error = error.flatten().filter(|_| model.focus() == Some(ERRORS) || statement.is_none());
    let (title, id, mut rows) = match (error, statement) {
        (Some(one), _) => {
            (format!("ERROR {}", one.sqlstate), &one.sqlstate, statements::about_error(one))
        }
        (None, Some(one)) => {
            ("SELECTED".into(), &one.query_id, statements::about(one, found.source))
        }
        (None, None) => (String::new(), &String::new(), vec![]),
    };
    let finding =
        view.problems().find(|one| [&one.query_id, &one.sqlstate].contains(&&Some(id.clone())));
    if let Some(Ok(line)) = finding.and_then(|one| before::change(view, one, |at| model.clock(at)))
    {
        rows.insert(0, ("Before", line));
    }
    let lines = rows.iter().flat_map(|(label, text)| {
        parts::labelled(model, label, Ink::Muted, &Sentence::text(text), 11, width)
    });
    let detail = Panel::lines("selected", title, lines.collect()).least(4).before(3).most(8);
    page.panels.extend((!rows.is_empty()).then_some(detail));
    page.detail = rows.into_iter().map(|(_, text)| Sentence::text(text)).collect();
    if model.size.1 >= chart::ROWS && view.primary == model.node {
        page.panels.extend(chart::panel(model, view, width));
    }
    let hints = [(Action::Copy, "copy EXPLAIN"), (Action::Psql, "psql")];
    page.foot = match found.source {
        Source::Commandstats => view::hints(model, [(Action::RedisCli, "redis-cli")]),
        Source::PgStatStatements => view::hints(model, hints),
        Source::Sessions => view::hints(model, hints)
            .then(1, " · ")
            .say(Ink::Muted, "sampled; pg_stat_statements counts every call"),
    };
    page
}
