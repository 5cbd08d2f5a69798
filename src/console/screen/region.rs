//! The Region screen: each region's health, and what an evacuation of the selected one would do or has
//! done.

use std::rc::Rc;

use quorate_engine::evacuation::{self, FleetPlan, Standing};
use quorate_engine::regions;
use quorate_model::evacuation::EvacuationPart;
use quorate_model::protection::Domain;
use quorate_model::region::RegionHealth;
use quorate_model::residency;
use quorate_model::resilience::DomainLoss;
use quorate_model::state::Maker;
use quorate_model::text::counted;
use quorate_model::view::ClusterView;
use quorate_presentation::headline::{self, Line, Mark};
use quorate_presentation::{Ink, Sentence, region};
use ratatui::text::Line as Row;

use super::{Component, Done, Selection};
use crate::event::Command;
use crate::input::command::Action;
use crate::model::{Model, Screen};
use crate::state::dialogs::{Menu, item};
use crate::view::page::{Page, Panel, left, right};
use crate::view::{self, parts, piece};

pub(super) struct RegionScreen;

impl Component for RegionScreen {
    fn name(&self) -> &'static str {
        "region"
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let ((width, _), views, name) =
            (view::widths(model), model.plane_views(), model.shown_region());
        let all = Rc::new(regions::assess(&views));
        let (keys, found, rows) = (all.clone(), all.clone(), all.clone());
        let key = move |i: usize| keys[i].region.clone();
        let find = move |name: &str| found.iter().position(|health| health.region == name);
        let head = format!("   {}  HEALTH  HEALTHY NODES  PRIMARIES  DECISION", left("REGION", 20));
        let table = Panel::table("regions", "REGIONS", all.len(), key, find, move |i| {
            region_row(model, &rows[i])
        });
        let table = table.head(piece(model, Ink::Muted, head).into()).least(all.len().min(3) + 1);
        let mut page = Page::new(vec![table, clusters(model, &views, &name, width)]);
        let lines = |texts: Vec<String>| -> Vec<_> {
            texts
                .into_iter()
                .flat_map(|text| parts::reported(model, &Sentence::text(text), 1, width))
                .collect()
        };
        let problems = all
            .iter()
            .filter(|health| health.region == name)
            .flat_map(|health| problems(&views, health));
        let planes = view.planes.iter().map(ToString::to_string);
        let here = views.iter().filter(|view| view.nodes.iter().any(|node| node.region() == name));
        // Clusters of one link show the same writers.
        let mut shown = std::collections::BTreeSet::new();
        let writers = here.clone().filter(|view| {
            let members =
                view.links.iter().filter(|link| link.active_active).map(|link| &link.from);
            !model.is_old() && shown.insert(members.min().cloned())
        });
        let writers = writers.flat_map(|view| quorate_presentation::links::writers(view));
        let writers =
            Vec::from_iter(writers.flat_map(|line| parts::reported(model, &line, 1, width)));
        page.panels.extend(
            (!writers.is_empty())
                .then(|| Panel::lines("writers", "ACTIVE-ACTIVE WRITERS", writers).least(2)),
        );
        let outcomes = here.map(|view| {
            let loss =
                view.losses.iter().find(|loss| loss.kind == Domain::Region && loss.name == name);
            let loss = loss.filter(|_| !model.is_old());
            let link =
                view.links.iter().find(|link| link.active_active && link.from == view.cluster);
            let unsent = link
                .filter(|_| loss.is_none_or(|loss| loss.is_survived() == Some(false)))
                .map(|link| {
                    let keeps =
                        link.third.as_ref().map_or("keeps".into(), |id| format!("and {id} keep"));
                    format!("; but {} {keeps} the linked tables, without unsent changes", link.to)
                })
                .unwrap_or_default();
            format!(
                "{}: {}{unsent}",
                view.cluster,
                loss.map_or("not assessed now".into(), DomainLoss::outcome)
            )
        });
        for (id, title, texts) in [
            ("problems", "PROBLEMS", problems.collect::<Vec<_>>()),
            ("losses", "IF THIS REGION IS LOST", outcomes.collect()),
            ("planes", "CONTROL PLANES", planes.collect()),
        ] {
            page.panels.extend(
                (!texts.is_empty()).then(|| Panel::lines(id, title, lines(texts)).least(2)),
            );
        }
        page.keys =
            vec![Action::Next, Action::NextPanel, Action::Open, Action::ReadAll, Action::Back];
        page.foot = crate::view::parts::view_age(model, view);
        page
    }

    fn summary(&self, model: &Model, _: &ClusterView) -> Vec<headline::Line> {
        let (views, name) = (model.plane_views(), model.shown_region());
        let Some(health) = regions::assess(&views).into_iter().find(|health| health.region == name)
        else {
            return vec![Line::quiet(
                "region",
                Sentence::text(format!("No cluster has a node in {name}")),
            )];
        };
        if let Some(view) = views.iter().find(|view| view.source != Maker::Plane) {
            let what =
                Sentence::text("A region's health and its evacuation need the control plane");
            return vec![
                Line::badge(Mark::Unknown, Ink::Unknown, "UNKNOWN", what),
                Line::quiet("cause", Sentence::text(view.why.clone())),
            ];
        }
        let (mark, ink, word) = state(&health);
        let (score, nodes) = (health.score_text(), health.healthy_nodes());
        let mut lines = vec![
            Line::badge(
                mark,
                ink,
                word,
                Sentence::text(format!("{name} has health {score}; {nodes} nodes are healthy")),
            ),
            Line::quiet(health.plan.decision.word(), Sentence::text(region::advice(&health.plan))),
        ];
        let parts = evacuation::newest(views.iter().copied(), &name);
        if let Some(summary) = region::summary(&parts) {
            lines.push(Line::quiet("evacuation", Sentence::text(summary)));
        }
        if !evacuation::is_in_progress(&parts) {
            let plan = model.evacuation_plan(&name, "");
            let (moves, waves) =
                (counted(plan.moves().count(), "cluster"), counted(plan.waves.len(), "wave"));
            let sentence = match (plan.waves.len(), plan.cannot.len()) {
                (0, 0) => Sentence::text("no cluster has to leave"),
                (_, 0) => Sentence::text(format!("{moves} would leave in {waves}")),
                (_, cannot) => Sentence::text(format!("{moves} would leave in {waves}; "))
                    .say(Ink::Bad, format!("{cannot} cannot")),
            };
            let offers = !plan.waves.is_empty() && Action::Evacuate.is_offered(model);
            let offer = offers.then(|| Sentence::new().say(Ink::Key, format!(":evacuate {name}")));
            lines.push(Line::quiet(
                "to evacuate",
                sentence.and(1, " · ", offer.unwrap_or_default()),
            ));
        }
        lines
    }

    fn path(&self, model: &Model, _: &ClusterView) -> Vec<String> {
        vec!["fleet".into(), format!("region {}", model.shown_region())]
    }

    fn menu(&self, model: &Model, _: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        let items = vec![
            item("Evacuate…", Action::Evacuate),
            item("Approve the evacuation…", Action::ApproveEvacuation),
            item("Stop the evacuation…", Action::StopEvacuation),
        ];
        Some(Menu::new(model.shown_region(), items))
    }

    fn open(&self, model: &mut Model, selection: Selection<'_>) -> Option<Vec<Command>> {
        matches!(selection, ("regions", Some(_))).then(|| {
            model.focus.insert(Screen::Region, "clusters");
            vec![]
        })
    }

    fn back(&self, _: &mut Model) -> Screen {
        Screen::Fleet
    }

    fn act(&self, model: &mut Model, action: Action, argument: &str) -> Option<Done> {
        crate::input::evacuation::act(model, action, argument)
    }
}

fn state(health: &RegionHealth) -> (Mark, Ink, &'static str) {
    match health.score {
        None => (Mark::Unknown, Ink::Unknown, "UNKNOWN"),
        Some(_) if !health.healthy => (Mark::Critical, Ink::Bad, "CRITICAL"),
        Some(_) if !health.failed_checks.is_empty() => (Mark::Degraded, Ink::Warn, "DEGRADED"),
        Some(_) => (Mark::Healthy, Ink::Good, "HEALTHY"),
    }
}

fn region_row(model: &Model, health: &RegionHealth) -> Row<'static> {
    let (mark, ink, _) = state(health);
    let (score, nodes) = (right(&health.score_text(), 7), right(&health.healthy_nodes(), 14));
    let rest = format!("{score} {nodes} {:>10}  {}", health.primaries, health.plan.decision.word());
    Row::from(vec![
        piece(model, ink, format!(" {} ", model.glyphs.mark(mark))),
        piece(model, Ink::Text, format!("{} {rest}", left(&health.region, 20))),
    ])
}

/// What an evacuation does to a cluster.
fn fate(view: &ClusterView, part: Option<&EvacuationPart>, plan: &FleetPlan) -> (Ink, String) {
    let is_own = |(cluster, _): &&(_, String)| *cluster == view.cluster;
    let wave = plan.waves.iter().enumerate().find_map(|(wave, moves)| {
        Some((wave + 1, moves.iter().find(|change| change.cluster == view.cluster)?))
    });
    if view.source != Maker::Plane {
        (Ink::Unknown, "unknown".into())
    } else if let Some(part) = part {
        let ink = match part.standing {
            Standing::Moved { .. } => Ink::Good,
            Standing::Failed { .. } => Ink::Bad,
            Standing::Waiting | Standing::Running | Standing::NotBegun => Ink::Warn,
        };
        (ink, format!("wave {}, {}", part.wave.saturating_add(1), region::progress(part)))
    } else if let Some((wave, change)) = wave {
        (Ink::Text, format!("wave {wave}: {}", change.summary))
    } else if let Some((_, why)) = plan.cannot.iter().find(is_own) {
        (Ink::Bad, format!("cannot leave: {why}"))
    } else {
        (
            Ink::Muted,
            plan.stay.iter().find(is_own).map_or(String::new(), |(_, why)| format!("stays: {why}")),
        )
    }
}

fn clusters<'a>(
    model: &'a Model,
    views: &[&'a ClusterView],
    name: &str,
    width: usize,
) -> Panel<'a> {
    let plan = model.evacuation_plan(name, "");
    let stored = evacuation::newest(views.iter().copied(), name);
    let part = move |view: &ClusterView| {
        stored.iter().copied().find(|part| part.change.cluster == view.cluster)
    };
    let mut here: Vec<_> = views
        .iter()
        .copied()
        .filter(|view| view.nodes.iter().any(|n| n.region() == name))
        .collect();
    here.sort_by_key(|view| {
        (
            part(view).map_or(usize::MAX, |part| part.wave),
            regions::primary_region(view) != Some(name),
        )
    });
    let names = here.iter().map(|view| view.cluster.as_str().len()).max().unwrap_or(0).clamp(8, 24);
    let here = Rc::new(here);
    let title = format!("CLUSTERS IN {name}");
    let (keys, found, rows) = (here.clone(), here.clone(), here.clone());
    let row = move |i: usize| {
        let (view, (ink, fate)) = (rows[i], fate(rows[i], part(rows[i]), &plan));
        let (mark, state_ink) = headline::state(view.state);
        Row::from(vec![
            piece(model, Ink::Text, format!("   {} ", left(view.cluster.as_str(), names))),
            piece(
                model,
                state_ink,
                left(&format!("{} {}", model.glyphs.mark(mark), view.state.word()), 11),
            ),
            piece(model, ink, left(&fate, width.saturating_sub(names + 16))),
        ])
    };
    let key = move |i: usize| keys[i].cluster.to_string();
    let find = move |id: &str| found.iter().position(|view| view.cluster.as_str() == id);
    let head = format!("   {} STATE      EVACUATION", left("CLUSTER", names));
    Panel::table("clusters", title, here.len(), key, find, row)
        .head(piece(model, Ink::Muted, head).into())
        .least(4)
}

/// What needs an operator's attention in the region, in full.
fn problems(views: &[&ClusterView], health: &RegionHealth) -> Vec<String> {
    let stored = evacuation::newest(views.iter().copied(), &health.region);
    let held = stored
        .iter()
        .filter(|part| part.blocked.is_some() || matches!(part.standing, Standing::Failed { .. }));
    let mut found: Vec<_> =
        held.map(|part| format!("{}: {}", part.change.cluster, region::progress(part))).collect();
    for view in views {
        let own = view.residency_violations.chunks(1).filter(|one| one[0].region == health.region);
        found.extend(
            own.filter_map(residency::describe).map(|text| format!("{}: {text}", view.cluster)),
        );
    }
    found.extend(health.failed_checks.iter().cloned());
    found
}
