//! The Cluster screen: the write path, a card for each problem, the charts and the events. As `Screen::Why`,
//! it has only the cards, in full.

use quorate_model::DatabaseKind;
use quorate_model::state::Maker;
use quorate_model::view::ClusterView;
use quorate_presentation::next_step::{self, NextStep, Target};
use quorate_presentation::write_path::Kind;
use quorate_presentation::{Ink, SPARE, Sentence};

use super::{Component, Done, Selection};
use crate::event::Command;
use crate::input::command::Action;
use crate::input::intent::Subject;
use crate::input::{form, menu, navigation};
use crate::model::{Model, Screen};
use crate::state::dialogs::{Menu, item};
use crate::state::readings::Topic;
use crate::state::screens::Tab;
use crate::view::page::Page;
use crate::view::parts::view_age;
use crate::view::{self, cards, chart, list, node_table, write_path};

pub(super) struct ClusterScreen;

impl Component for ClusterScreen {
    fn name(&self) -> &'static str {
        "cluster"
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let width = list::width(model);
        let cards = cards::panel(model, view, width);
        let mut page = Page { foot: foot(model, view), is_side_on_top: true, ..Page::new(vec![]) };
        if model.place() == Screen::Why {
            page.panels.extend(cards);
            page.panels
                .push(view::events::panel(model, view, &page.panels, width).before(0).least(0));
            return page;
        }
        let is_tall = model.size.1 >= chart::ROWS;
        let has_space = is_tall || view.problems().all(|one| !one.degrades());
        // On a short screen, the past takes the place of the present.
        let is_in_past = model.charts.is_in_use() && !is_tall;
        let cards = cards.filter(|_| !is_in_past);
        if !is_in_past {
            add_nodes(model, view, &mut page, has_space);
        }
        page.panels.extend(super::change::mismatch(model, view, width));
        page.panels.extend(cards);
        page.panels.extend(
            view.supervisor.iter().map(|by| view::supervised::tool(model, view, by, width)),
        );
        page.panels.extend(chart::panel(model, view, width).map(|panel| panel.before(2)));
        let events = view::events::panel(model, view, &page.panels, width).least(2).before(1);
        let most = usize::from(model.size.1) / if is_tall || is_in_past { 6 } else { 10 };
        page.panels.extend(
            (has_space || is_in_past || model.size.1 >= view::ROOMY_ROWS)
                .then(|| events.most(most)),
        );
        let last_change =
            quorate_presentation::role_change::last_change(view, model.since()).map(|line| {
                Sentence::new().say(Ink::Muted, line.label.word()).and(0, ": ", line.reported)
            });
        let findings =
            view.findings.iter().map(|one| Sentence::text(format!("{}: {}", one.code, one.detail)));
        page.detail = findings.chain(last_change).collect();
        page
    }

    fn menu(&self, _: &Model, view: &ClusterView, (panel, key): Selection<'_>) -> Option<Menu> {
        let part = write_path::part(view, key.filter(|_| panel == write_path::ID)?)?;
        let node = view
            .nodes
            .iter()
            .find(|node| part.kind == Kind::Node && node.node.as_str() == part.name)?;
        Some(super::node::menu(view, node))
    }

    fn open(&self, model: &mut Model, (panel, key): Selection<'_>) -> Option<Vec<Command>> {
        let view = model.view().filter(|_| panel == write_path::ID)?;
        let of_primary = |tab| Some(Action::Open.on(Subject::Tab(view.primary.clone()?, tab)));
        let intent = match key.and_then(|key| write_path::part(view, key)).map(|part| part.kind) {
            Some(Kind::Node) | None => return Some(menu::on_enter(model)),
            Some(Kind::Clients) => of_primary(Tab::Activity)?,
            Some(Kind::Archive) if view.backup.is_some() => Action::Backups.into(),
            Some(Kind::Archive) => of_primary(Tab::Replication)?,
            Some(Kind::Link) => Action::Links.into(),
            Some(Kind::Route) => {
                model.screens.cluster.shows_table = true;
                model.focus.insert(Screen::Cluster, "applications");
                return Some(vec![]);
            }
        };
        Some(form::open(model, &intent))
    }

    fn path(&self, _: &Model, view: &ClusterView) -> Vec<String> {
        vec!["fleet".into(), format!("{} · {}", view.name, engine(view))]
    }

    fn next_step(&self, model: &Model, view: &ClusterView) -> Option<NextStep> {
        let is_idle = view.problems().next().is_none()
            && view.plan.is_none()
            && view.runbooks.joinable().next().is_none()
            && model.frozen.is_none();
        Some(match model.screens.drill.as_ref().and_then(|drill| drill.question.as_ref()) {
            Some(_) => NextStep::yours("answer the drill's question", Some(Target::Pick)),
            None if crate::view::parts::hides_cause(model) => {
                NextStep::yours("watch the cluster; a question is coming", None)
            }
            None if model.screens.demo.is_some() && is_idle => {
                NextStep::yours("break this lab, and see what quorate does", Some(Target::Stage))
            }
            None => next_step::of_cluster(view, model.user(), model.since()),
        })
    }

    fn back(&self, model: &mut Model) -> Screen {
        if model.place() == Screen::Why {
            return Screen::Cluster;
        }
        if model.charts.is_in_use() {
            (model.charts.span, model.charts.cursor) = (None, None);
            return Screen::Cluster;
        }
        let Some(replay) = model.replay.take() else { return Screen::Fleet };
        model.screens.incident = Some(replay.incident);
        Screen::Incident
    }

    fn topic(&self, model: &Model) -> Option<Topic> {
        view::events::missing(model).or_else(|| cards::inquiry(model)).map(Topic::Fixed)
    }

    fn act(&self, model: &mut Model, action: Action, argument: &str) -> Option<Done> {
        let is_here = model.place() == Screen::Cluster;
        match action {
            Action::Why => return Some(super::show(model, Screen::Why)),
            Action::Cluster if argument.is_empty() => {
                return Some(super::show(model, Screen::Cluster));
            }
            Action::Nodes => {
                let state = &mut model.screens.cluster;
                state.shows_table = !(is_here && state.shows_table);
                model.focus.remove(&Screen::Cluster);
                return Some(super::show(model, Screen::Cluster));
            }
            Action::Span | Action::CursorEarlier | Action::CursorLater => {
                model.go_to(Screen::Cluster);
                match action {
                    Action::Span => model.charts.next_span(),
                    _ => model.move_cursor(
                        chart::columns(list::width(model)),
                        action == Action::CursorEarlier,
                    ),
                }
                return Some(Ok(None));
            }
            Action::NextTab | Action::PreviousTab if is_here && model.charts.is_in_use() => {
                model
                    .move_cursor(chart::columns(list::width(model)), action == Action::PreviousTab);
                return Some(Ok(None));
            }
            Action::NextTab | Action::PreviousTab if is_here => {
                model.focus.insert(Screen::Cluster, write_path::ID);
                navigation::step(
                    model,
                    if action == Action::NextTab { Action::Next } else { Action::Previous },
                );
                return Some(Ok(None));
            }
            _ => {}
        }
        (action == Action::Cluster).then(|| {
            let id = match model.meant(argument).as_slice() {
                [one] => one.view.cluster.clone(),
                [] => return Err(format!("unknown cluster {argument:?}")),
                several => {
                    let names = Vec::from_iter(several.iter().map(|seen| model.whole_name(seen)))
                        .join(" or ");
                    return Err(format!("the name {argument:?} is ambiguous: use {names}"));
                }
            };
            navigation::choose_cluster(model, id);
            super::show(model, Screen::Cluster)
        })
    }
}

/// The write path, or the tables in its place.
fn add_nodes<'a>(model: &'a Model, view: &'a ClusterView, page: &mut Page<'a>, has_space: bool) {
    let width = list::width(model);
    let shows_table = model.screens.cluster.shows_table
        || !model.filter().is_empty()
        || view.nodes.len() > write_path::NODES_MAX;
    if shows_table {
        page.panels.push(node_table::with_state(
            node_table::panel(model, view, width),
            model,
            view,
        ));
        page.panels
            .extend(view::applications::panel(model, view, width).map(|panel| panel.least(6)));
    } else {
        let (left, side) = view::widths(model);
        page.panels.push(write_path::panel(model, view, left, if has_space { 10 } else { 5 }));
        if let Some(side) = side {
            page.side.push(node_table::panel(model, view, side));
            page.side.extend(view::applications::panel(model, view, side));
        }
    }
}

/// The keys that the bar has no space for, then the epoch and the policy.
fn foot(model: &Model, view: &ClusterView) -> Sentence {
    use Action::*;
    if model.charts.is_in_use() && model.place() == Screen::Cluster {
        return view::hints(
            model,
            [(CursorEarlier, "earlier"), (CursorLater, "later"), (Span, "span"), (Back, "now")],
        );
    }
    let foot = view::hints(
        model,
        [Stage, Menu, Nodes, Why, Span, CursorEarlier].map(|action| (action, action.short())),
    );
    if view.source != Maker::Plane || !view.outlook.plan_news.is_empty() {
        return view_age(model, view).and(SPARE, " · ", foot);
    }
    let policy = view.strategy.filter(|_| view.supervisor.is_none());
    let policy = policy.map(|policy| format!("epoch {} · policy {}", view.epoch, policy.word()));
    let last = view
        .incidents
        .last_failover
        .as_ref()
        .map(|_| format!("failover {}", quorate_presentation::incident::last_failover(view)));
    policy
        .into_iter()
        .chain(last)
        .fold(foot, |foot, text| foot.then(SPARE, " · ").say(Ink::Muted, text))
}

pub(crate) fn menu(view: &ClusterView) -> Menu {
    let mut items = vec![item("Runbooks", Action::Runbook)];
    if view.plan.is_some() {
        items.extend(super::change::actions(view));
    }
    match view.primary {
        Some(_) => items.push(item("Switch over…", Action::Switchover)),
        None => items.extend([
            item("Fail over…", Action::Switchover),
            item("Fail over with data loss…", Action::AcceptLoss),
        ]),
    }
    items.extend(
        view.failback_ready
            .iter()
            .map(|node| item(format!("Fail back to {node}…"), Action::Failback)),
    );
    items.extend(
        view.approvals
            .reviews
            .first()
            .map(|_| item("Close the break-glass review…", Action::CloseReview)),
    );
    items.extend([
        match view.automation_off {
            Some(_) => item("End the hold…", Action::Hold.on(Subject::CurrentHold)),
            None => item("Hold automatic role changes…", Action::Hold),
        },
        item("Verify with a test write…", Action::Verify),
        item("Reset the failover limits…", Action::Acknowledge),
        item("Evacuate a region…", Action::Evacuate),
        item("Restore to an earlier time…", Action::Restore)
            .unless(view.backup.is_none(), "no backups are configured"),
        item("Change PostgreSQL settings…", Action::SetSetting)
            .unless(!view.engine.capabilities().durable_writes, "the cluster has no PostgreSQL"),
        item("Reset a PostgreSQL setting…", Action::ResetSetting)
            .unless(!view.engine.capabilities().durable_writes, "the cluster has no PostgreSQL"),
        item("The newest incident", Action::Incident)
            .unless(view.incidents.recent.is_empty(), "there is none"),
    ]);
    let lists = [
        ("What if", Action::WhatIf),
        ("Incidents", Action::Incidents),
        ("Backups", Action::Backups),
        ("Jobs", Action::Jobs),
        ("Links", Action::Links),
        ("Configuration history", Action::Config),
    ];
    items.extend(lists.map(|(label, action)| item(label, action)));
    Menu::new(&view.name, items)
}

/// The cluster's database, with the major version of PostgreSQL.
fn engine(view: &ClusterView) -> String {
    let reported =
        view.nodes.iter().filter_map(|node| Some(node.report.as_ref()?.resource.version.as_str()));
    let major = reported
        .filter_map(|version| version.split(['.', ' ']).find_map(|word| word.parse::<u32>().ok()))
        .next();
    match (view.engine, major) {
        _ if let Some(supervisor) = &view.supervisor => supervisor.tool.name().into(),
        (DatabaseKind::Postgres, Some(major)) => format!("PostgreSQL {major}"),
        (DatabaseKind::PostgresRedis, _) => "PostgreSQL, Redis".into(),
        (DatabaseKind::Service, _) => "service".into(),
        (engine, _) => engine.vocabulary().product.into(),
    }
}
