//! The Region screen, and the decisions that it shows.

use quorate_engine::regions;
use quorate_model::region::{LossRisk, RegionDecision};
use quorate_model::residency::Violation;
use quorate_model::supervised::{SupervisorView, Tool};

use super::*;
use crate::event::EvacuationChange;

/// Three clusters with their primaries in `east`, whose nodes have these scores. The others are in `west`.
fn fleet(east: u64, west: u64) -> Vec<ClusterView> {
    let cluster = |id: &str| {
        let mut view = fixtures::pay_ledger();
        (view.cluster, view.name) = (id.into(), id.into());
        for node in &mut view.nodes {
            let is_primary = Some(&node.node) == view.primary.as_ref();
            node.place = if is_primary { "east/a" } else { "west/a" }.into();
            node.health
                .iter_mut()
                .for_each(|health| health.score = if is_primary { east } else { west });
        }
        view
    };
    ["billing", "carts", "orders"].map(cluster).into()
}

#[test]
fn a_regions_score_leads_to_one_of_four_decisions() {
    use RegionDecision::*;
    let plan =
        |views: &[ClusterView], at: usize| regions::assess(&Vec::from_iter(views)).remove(at).plan;
    for (east, west, decision, target) in [
        (199, 700, Immediate, Some("west")),
        (200, 700, Graceful, Some("west")),
        (499, 699, Graceful, None),
        (500, 1_000, NoAction, None),
    ] {
        let plan = plan(&fleet(east, west), 0);
        assert_eq!((plan.decision, plan.target_region.as_deref()), (decision, target), "{east}");
    }
    for (west, decision) in [(899, NoAction), (900, Failback)] {
        let mut views = fleet(1_000, west);
        views[1].failback_ready = Some(views[1].outlook.candidates[0].node.clone());
        assert_eq!(plan(&views, 1).decision, decision);
    }
    let mut views = fleet(0, 1_000);
    assert_eq!(plan(&views, 0).data_loss_risk, LossRisk::None);
    let mut patroni = views.clone();
    patroni[0].supervisor =
        Some(SupervisorView { tool: Tool::Patroni, facts: vec![], slots: None });
    patroni[0].outlook.if_primary_died = Default::default();
    assert_eq!(plan(&patroni, 0).data_loss_risk, LossRisk::High);
    views[0].last_primary = views[0].primary.take();
    views[0].outlook.if_primary_died = Default::default();
    assert_eq!(
        (plan(&views, 0).data_loss_risk, plan(&views, 0).clusters.len()),
        (LossRisk::High, 3)
    );
}

#[test]
fn a_probe_does_not_make_a_region_of_unknown_nodes_healthy() {
    use quorate_model::probe::{ProbeState, ProbeStatus};
    let mut view = fleet(1_000, 1_000).remove(0);
    view.nodes.iter_mut().for_each(|node| node.verdict = quorate_model::state::Verdict::Unknown);
    for (state, score) in [(ProbeState::Healthy, None), (ProbeState::Failed, Some(0.0))] {
        view.probes = vec![ProbeStatus {
            name: "shop".into(),
            kind: "http".into(),
            region: Some("east".into()),
            state,
            value: None,
            why: String::new(),
            latency: None,
            checked: Some(view.made),
            budget: None,
        }];
        let east = regions::assess(&[&view]).remove(0);
        assert_eq!((east.healthy, east.score), (false, score));
    }
}

#[test]
fn an_evacuation_is_sent_only_as_shown_and_after_its_region_is_typed() {
    let mut views = fleet(400, 1_000);
    let (node, region, class) = (views[0].nodes[1].node.clone(), "west".into(), "personal".into());
    views[0].residency_violations =
        vec![Violation { node, region, class, allowed: vec!["east".into()], problem: None }];
    let mut model = model((80, 24), &views);
    command(&mut model, 0, "region");
    super::appearance::snapshot("region".into(), text(&model));
    assert_eq!(command(&mut model, 300, "evacuate east fire"), []);
    super::appearance::snapshot("evacuation".into(), text(&model));
    write(&mut model, 800, "west");
    assert_eq!(press(&mut model, 900, KeyCode::Enter), []);
    // What changes behind the dialog is not what the operator read.
    views[2].primary = Some(views[2].nodes[1].node.clone());
    views
        .iter()
        .for_each(|view| drop(feed(&mut model, 3_000, Event::View(0, Box::new(view.clone())))));
    write(&mut model, 3_000, "east");
    let sent = press(&mut model, 3_200, KeyCode::Enter);
    let [Command::Change(Change::Evacuation(EvacuationChange::Start(plan)))] = &sent[..] else {
        panic!("{sent:?}")
    };
    assert_eq!((plan.moves().count(), plan.waves.len(), &*plan.reason), (3, 2, "fire"));
}

#[test]
fn every_screen_says_why_failover_is_unavailable() {
    let mut view = fixtures::no_plane();
    quorate_engine::status::without_plane::explain(
        &mut view,
        "etcd cannot be reached (refused)".into(),
    );
    let mut model = model((80, 24), &[view]);
    feed(
        &mut model,
        0,
        Event::Link(0, Link::Live { target: "agent pg-dub-1".into(), plane: false }),
    );
    for screen in crate::model::Screen::ALL {
        model.screen = screen;
        assert!(text(&model).contains("etcd cannot be reached"), "{}", text(&model));
    }
}
