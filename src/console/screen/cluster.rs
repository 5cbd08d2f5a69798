//! The Cluster screen, in three layouts: steady, role change in progress, and action needed.

use ratatui::text::Line;
use unicode_width::UnicodeWidthStr as _;

use super::{Component, Done};
use crate::console::input::command::Action;
use crate::console::input::intent::Subject;
use crate::console::input::menu::{Menu, item};
use crate::console::input::navigation;
use crate::console::model::{Model, Screen};
use crate::console::view;
use crate::console::view::page::{Page, Panel, fit, left};
use crate::console::view::recovery_options::options_panel;
use crate::console::view::{ROOMY_ROWS, chart, node_table, parts, piece, states, topology};
use crate::model::finding::Part;
use crate::model::recovery::{Act, WayOut};
use crate::model::topology::Strategy;
use crate::model::view::{AtDeadline, ClusterView, Maker, NodeView, Phase, Verdict};
use crate::model::{DatabaseKind, Span};
use crate::presentation::next_step::{NextStep, Target};
use crate::presentation::phases::Stop;
use crate::presentation::summary::{Attention, attention};
use crate::presentation::{
    Gauge, Ink, Said, next_step, number, phases, recovery_options, recovery_reasons,
};

/// From this terminal height on, node details and the lag chart are shown even when the operator
/// has to act.
const TALL: u16 = 48;
/// Maximum number of nodes listed by name in the side panel.
const NAMED_MAX: usize = 12;
/// An automatic failover is normally decided in less time than this.
const SLOW_DECISION: Span = Span::secs(1);

pub(super) struct ClusterScreen;

impl Component for ClusterScreen {
    fn name(&self) -> &'static str {
        "cluster"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Cluster)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, side) = view::widths(model);
        // A short Deciding phase is normal. If it lasts, show the operator the recovery options.
        let lingers = view.phase.phase == Phase::Deciding
            && view.run.as_ref().is_none_or(|r| r.outcome.is_some())
            && view.phase.age + model.since() >= SLOW_DECISION;
        let yours = lingers || matches!(attention(view), Attention::Yours | Attention::Stopped);
        // The Problems panel has the manual fixes. In a drill, the best option would give the answer away.
        let is_choice = |option: &WayOut| !matches!(option.act, Act::Wait | Act::Mend { .. });
        let options = if view.phase.ways_out.iter().any(is_choice) && view.drill.is_none() {
            recovery_options::ways(view, &model.door().plane)
        } else {
            vec![]
        };
        // The recovery options also describe what is wrong.
        let steady = matches!(view.phase.phase, Phase::Steady | Phase::Stabilising);
        let asked = !yours && !options.is_empty() && steady;
        let mut panels = Vec::from_iter(super::runbook::offer(model, view, width));
        panels.extend(super::approvals::mismatch(model, view, width));
        // The panel that shows the cause is always open.
        let mut applications = view::applications::panel(model, view, width);
        let is_cause = view
            .problems()
            .next()
            .is_some_and(|worst| worst.part == Part::Routes.word() && worst.stops_writes());
        panels.extend(applications.take_if(|_| is_cause).map(|panel| panel.least(4).before(3)));
        if yours {
            if !options.is_empty() {
                panels.push(options_panel(model, &options, width));
            }
            let why = blocking_checks(model, view, width);
            if !why.is_empty() && view.supervisor.is_none() {
                let least = why.len().min(3);
                // With a working primary, the failed checks concern a future failover.
                let title = match view.nodes.iter().find(|n| Some(&n.node) == view.primary.as_ref())
                {
                    Some(n) if n.verdict != Verdict::Failed => "FAILOVER WOULD BE BLOCKED",
                    _ => "WHY FAILOVER IS BLOCKED",
                };
                panels.push(
                    Panel::lines("why", title, why)
                        .fact(Ink::Muted, "check · measured · required")
                        .least(least)
                        .before(2),
                );
            }
            panels.push(node_table::panel(model, view, width));
            let sharded = view.supervisor.as_ref().filter(|by| by.slots.is_some());
            panels.extend(sharded.map(|by| view::supervised::tool(model, view, by, width)));
        } else if let Some(supervisor) = &view.supervisor {
            panels.push(node_table::panel(model, view, width));
            panels.push(view::supervised::tool(model, view, supervisor, width));
        } else {
            panels.push(node_table::panel(model, view, width));
            if view.phase.phase != Phase::Steady {
                let rows = ladder(model, view, width);
                let least = rows.len();
                let title =
                    if view.is_restoring() { "RESTORE PROGRESS" } else { "FAILOVER PROGRESS" };
                panels.push(
                    Panel::lines("move", title, rows)
                        .fact(Ink::Muted, role_change_note(view))
                        .least(least),
                );
            }
        }
        panels.extend(view::problems::panel(model, view, width, model.size.1 >= TALL));
        if !(yours || asked) || model.size.1 >= TALL {
            panels.extend(applications);
        }
        let mut beside = vec![];
        if view.supervisor.is_none() && (!(yours || asked) || model.size.1 >= TALL) {
            // A tall side column has space for the details, which leaves more rows to the events.
            match side {
                Some(side @ 50..) if model.size.1 >= TALL => {
                    beside = vec![detail(model, view, side), states::of_cluster(model, view, side)]
                }
                _ => panels.push(detail(model, view, width)),
            }
            panels.extend(chart::lag(model, view, None, width));
        }
        // No options are offered during an automatic role change.
        if asked {
            panels.push(options_panel(model, &options, width));
        }
        let events = view::events::panel(model, view, &panels, width);
        panels.push(events.least(if yours { 1 } else { 2 }).before(1));
        let mut page = Page::new(panels);
        page.foot = view_age(model, view);
        if view.phase.phase == Phase::Steady && view.supervisor.is_none() {
            page.foot = page.foot.then(1, " · ").say(Ink::Muted, role_change_note(view));
        }
        if view.incidents.last_failover.is_some() {
            let last = crate::presentation::incident::last_failover(view);
            page.foot = page.foot.then(2, " · ").say(Ink::Muted, format!("failover {last}"));
        }
        page.keys = vec![Action::Open, Action::ReadAll, Action::Why];
        let last_change = crate::presentation::role_change::last_change(view, model.since())
            .map(|line| Said::new().say(Ink::Muted, line.label.word()).and(0, ": ", line.said));
        let findings =
            view.findings.iter().map(|one| Said::text(format!("{}: {}", one.code, one.detail)));
        page.detail = last_change
            .into_iter()
            .chain(findings)
            .chain(options.into_iter().map(|option| option.what))
            .collect();
        if let Some(side) = side {
            page.side = side_panels(model, view, side);
            page.side.extend(beside);
        }
        page
    }

    fn path(&self, _: &Model, view: &ClusterView) -> Vec<String> {
        vec!["fleet".into(), format!("{} · {}", view.name, engine(view))]
    }

    fn next_step(&self, model: &Model, view: &ClusterView) -> Option<NextStep> {
        Some(match model.screens.drill.as_ref().and_then(|drill| drill.question.as_ref()) {
            Some(_) => NextStep::yours("answer the drill's question", Some(Target::Pick)),
            None => next_step::of_cluster(view, model.user(), model.since()),
        })
    }

    fn back(&self, model: &mut Model) -> Screen {
        let Some(replay) = model.replay.take() else { return Screen::Fleet };
        model.screens.incident = Some(replay.incident);
        Screen::Incident
    }

    fn act(&self, model: &mut Model, action: Action, argument: &str) -> Option<Done> {
        (action == Action::Cluster && !argument.is_empty()).then(|| {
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

/// The footer: the age of the view, and its source if that is not a plane.
pub(crate) fn view_age(model: &Model, view: &ClusterView) -> Said {
    let age = model.age().map_or("unknown".into(), number::age);
    let sentence = Said::new().say(Ink::Muted, format!("updated {age} ago"));
    let sentence = match view.outlook.plan_news.as_str() {
        "" => sentence,
        news => sentence.then(0, " · ").say(Ink::Warn, news),
    };
    if view.source == Maker::Plane {
        return sentence;
    }
    sentence.then(1, " · ").say(Ink::Warn, format!("from {}", view.source))
}

fn blocking_checks(model: &Model, view: &ClusterView, width: usize) -> Vec<Line<'static>> {
    let mut lines = vec![];
    for check in view.outlook.constraints.iter().filter(|c| !c.passed) {
        lines.extend(parts::check(model, check, width));
    }
    if view.plan.is_none() {
        for candidate in view.outlook.candidates.iter().filter(|c| !c.eligible) {
            lines.extend(parts::candidate(model, candidate, width));
        }
    }
    lines
}

fn role_change_note(view: &ClusterView) -> String {
    let run = view.run.as_ref().filter(|r| r.outcome.is_none());
    match run {
        // The agents choose the new cluster's epoch.
        Some(run) if view.is_restoring() => format!("plan {}", run.plan.short()),
        Some(run) => {
            format!(
                "epoch {} → {} · plan {}",
                run.body.epoch,
                run.body.epoch.next(),
                run.plan.short()
            )
        }
        None => {
            // Without a plane, the policy is not applied.
            let by = match view.source {
                Maker::Plane if view.automation_off.is_some() => "on hold".to_owned(),
                Maker::Plane => {
                    format!("policy {}", view.strategy.map_or("unknown", |s| s.word()))
                }
                Maker::Agent(_) | Maker::Words(_) => "no plane".to_owned(),
            };
            format!("epoch {} · {by}", view.epoch)
        }
    }
}

/// The phase diagram, and the timer of the current phase.
pub(crate) fn ladder(model: &Model, view: &ClusterView, width: usize) -> Vec<Line<'static>> {
    let stations: Vec<_> = phases::stations(view)
        .into_iter()
        .map(|(phase, stop)| (phases::word(phase), stop))
        .collect();
    let here = if view.phase.phase == Phase::Steady { Ink::Good } else { Ink::Warn };
    let done = |i: usize| (stations[i].1 == Stop::Done).then_some(Ink::Good);
    let mut lines = states::track(model, &stations, here, done);
    // Timers stop on a stale view, which shows the state at the last update.
    let old = model.frozen.is_none() && model.stale().is_some();
    let mut clock = clock(view, if old { Span::ZERO } else { model.since() });
    if old {
        clock = clock.then(0, " · ").say(Ink::Unknown, "as of the last update");
    }
    lines.extend(parts::fitted(model, &clock, 1, width));
    lines
}

fn clock(view: &ClusterView, since: Span) -> Said {
    let p = &view.phase;
    let age = p.age + since;
    if p.phase == Phase::Steady {
        // An agent does not know how long the phase has lasted.
        return match view.source {
            Maker::Plane => Said::text(format!("steady for {}", number::lasting(age))),
            Maker::Agent(_) | Maker::Words(_) => Said::text("no role change in progress"),
        };
    }
    let mut sentence = Said::new()
        .say(Ink::Strong, p.phase.word())
        .say(Ink::Text, format!(" for {}", number::since(age)));
    if let Some(left) = p.deadline {
        let left = Span(left.0.saturating_sub(since.0));
        let limit = if p.then == Some(AtDeadline::Stops) { "at most" } else { "left" };
        let whole = p.age.0 + p.deadline.map_or(0, |d| d.0);
        sentence = sentence
            .say(Ink::Text, " ")
            .gauge(Ink::Warn, Gauge::of(left.0, whole, 14))
            .say(Ink::Text, format!(" {} {limit}", number::countdown(left)));
        if let Some(then) = p.then {
            let join = if then == AtDeadline::Stops { ", else " } else { ", then " };
            sentence = sentence.then(1, join).say(Ink::Text, recovery_reasons::at_deadline(then));
        }
    }
    sentence
}

/// The details panel of the selected node.
fn detail<'a>(model: &'a Model, view: &'a ClusterView, width: usize) -> Panel<'a> {
    let chosen = model
        .chosen("nodes")
        .and_then(|key| view.nodes.iter().find(|n| n.node.as_str() == key))
        .or_else(|| view.nodes.get(node_table::default_node(view)?));
    let Some(node) = chosen else { return Panel::lines("detail", "NODE", vec![]) };
    let node = &*super::node::with_problem(view, node);
    let (mark, _) = model.glyphs.verdict(node.verdict);
    let title = format!("{}: {mark} {}", node.node, node.verdict.word());
    // On a short terminal, the events have priority.
    let of = |sentence: &Said| match model.size.1 < ROOMY_ROWS {
        true => parts::fitted(model, sentence, 1, width),
        false => parts::said(model, sentence, 1, width),
    };
    // The title already says that a node without a reason is healthy.
    let idle = node.report.as_ref().is_none_or(|r| r.activity.is_empty() && r.complaint.is_empty());
    let skip = usize::from(idle && node.why.is_empty() && node.verdict == Verdict::Healthy);
    let lines =
        super::node::in_words(view, node).iter().skip(skip).flat_map(of).collect::<Vec<_>>();
    let needed = lines.len().min(4);
    Panel::lines("detail", fit(&title, width.saturating_sub(4)), lines)
        .fact(Ink::Muted, super::node::location_and_version(node))
        .least(needed)
}

fn side_panels<'a>(model: &'a Model, view: &'a ClusterView, width: usize) -> Vec<Panel<'a>> {
    let mut panels =
        Vec::from_iter(view.supervisor.is_none().then(|| topology::panel(model, view)));
    let unreachable = unreachable(model, view, width);
    if !unreachable.is_empty() {
        panels.push(Panel::lines("sight", "REACHABILITY", unreachable).least(3));
    }
    panels.extend(what_if(model, view));
    let mut lines = vec![];
    let limits =
        [("lag limit", number::bytes(view.rpo_bytes)), ("downtime target", number::span(view.rto))];
    for (name, value) in limits {
        lines.extend(parts::labelled(model, name, Ink::Muted, &Said::text(value), 17, width));
    }
    lines.extend(parts::checks(model, &view.outlook.constraints, width));
    panels.push(Panel::lines("limits", "POLICY", lines).least(4));
    panels
}

/// The forecast from simulated failures of the current primary, if there is one.
pub(crate) fn what_if(model: &Model, view: &ClusterView) -> Option<Panel<'static>> {
    let f = view.outlook.forecast.as_ref()?;
    let mut lines = vec![];
    let row = |name: &str, value: String| {
        Line::from(vec![
            piece(model, Ink::Muted, format!(" {}", left(name, 14))),
            piece(model, Ink::Text, value),
        ])
    };
    if view.strategy == Some(Strategy::Manual) {
        lines.push(row("downtime", "until approved".into()));
    } else {
        lines.push(row("downtime", format!("≈ {} if host is up", number::span(f.outage_p50))));
        lines.push(row("p95", number::span(f.outage_p95)));
        lines.push(row("p99", number::span(f.outage_p99)));
        let longest = number::span(f.outage_max);
        lines.push(row("longest", format!("{longest} {}", parts::counts(model, &f.spread))));
    }
    let ends = match view.strategy {
        Some(Strategy::Manual) => "need approval",
        _ => "no primary",
    };
    let host = match f.host_read_only {
        0 => format!("≈ {}", number::span(f.host_p50)),
        n => format!("{ends}: {n} of {}", number::count(f.runs / 2)),
    };
    if view.strategy != Some(Strategy::Manual) {
        lines.push(row("if host fails", host));
    }
    lines.push(row("data loss", format!("{} of {} runs", f.losing, number::count(f.runs))));
    lines.push(row(ends, format!("{} of {} runs", f.read_only, number::count(f.runs / 2))));
    Some(
        Panel::lines("forecast", "IF PRIMARY FAILS · SIMULATED", lines)
            .ink(Ink::Unreal)
            .fact(Ink::Muted, format!("{} runs", number::count(f.runs)))
            .least(7),
    )
}

/// The nodes that some observer cannot see. The Node screen lists all observers.
fn unreachable(model: &Model, view: &ClusterView, width: usize) -> Vec<Line<'static>> {
    let mut lines = vec![];
    let missed = |node: &&NodeView| node.votes.iter().any(|(_, sees)| !sees);
    for node in view.nodes.iter().filter(missed).take(NAMED_MAX) {
        let sees = node.votes.iter().filter(|(_, v)| *v).count();
        let seen = format!("seen by {sees} of {} observers", node.votes.len());
        let mut sentence = Said::new().say(Ink::Warn, seen);
        let blind: Vec<&str> =
            node.votes.iter().filter(|(_, v)| !*v).map(|(n, _)| n.as_str()).collect();
        if sees > 0 && blind.len() <= NAMED_MAX {
            sentence = sentence.say(Ink::Bad, format!(" · not by {}", blind.join(", ")));
        }
        let name = node.node.as_str();
        if name.width() > 20 {
            // A long name goes inline instead of in a column.
            let sentence = Said::new().say(Ink::Strong, format!("{name} ")).and(0, "", sentence);
            lines.extend(parts::said(model, &sentence, 1, width));
            continue;
        }
        let column = name.width().max(10) + 3;
        lines.extend(parts::labelled(model, name, Ink::Text, &sentence, column, width));
    }
    lines
}

pub(crate) fn menu(view: &ClusterView) -> Menu {
    let mut items = vec![item("Runbooks", Action::Runbook)];
    if view.plan.is_some() {
        items.extend(super::plan::actions(view));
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
        .filter_map(|version| version.strip_prefix("PostgreSQL ")?.split(['.', ' ']).next())
        .next();
    match (view.engine, major) {
        _ if let Some(supervisor) = &view.supervisor => supervisor.tool.name().into(),
        (DatabaseKind::Postgres, Some(major)) => format!("PostgreSQL {major}"),
        (DatabaseKind::PostgresRedis, _) => "PostgreSQL, Redis".into(),
        (DatabaseKind::Service, _) => "service".into(),
        (engine, _) => engine.vocabulary().product.into(),
    }
}
