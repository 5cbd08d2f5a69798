//! Diversions of a lost cluster, from the reports to the commands.

use quorate_model::Span;
use quorate_model::fixtures::report;
use quorate_model::link::{Divert, Peers};
use quorate_model::loss::LossAssessment;
use quorate_model::observation::NodeReport;
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::route::{RouteReport, Written};
use quorate_model::topology::Strategy;
use quorate_model::view::{Outcome, RunView};
use quorate_model::wording::PartName;

use crate::Input;
use crate::testing::World;

/// A steady cluster with a PgBouncer on n2 and n3, whose clients would go to `far` after 20 s.
fn world() -> World {
    let mut world = World::with_keys(
        "links: [{name: a, peer: far, direction: both, conflicts: last_write_wins, database: d, \
         tables: [t], hosts: ['h:1'], divert_after_s: 20}]",
    );
    let text = "cluster_id: c\nname: C\nregions: [r]\nnodes: [{node_id: n3, hostname: h, role: primary, region: r}]
routes: [{name: pool, nodes: [n3], client: {address: 'h:1'}, pgbouncer: {file: f, databases: {d: ''}}}]";
    world.engine.cluster.routes =
        quorate_config::cluster::parse("c".as_ref(), text).unwrap().routes;
    world.engine.cluster.routes[0].nodes.push("n2".into());
    world.engine.policy.strategy = Strategy::Automatic;
    world.input(Input::Peers(Peers { target: Some(Ok("far".into())), ..Peers::default() }));
    world
}

fn survivor(is_stranded: bool) -> NodeReport {
    let mut own = report("n3");
    own.logical.get_or_insert_default().is_stranded = is_stranded;
    own
}

fn only(world: &mut World, reports: &[NodeReport], seconds: u64) {
    for _ in 0..seconds * 5 {
        reports.iter().for_each(|report| world.receive(report.clone()));
        world.pass(200);
    }
}

/// The running diversion, after the surviving pooler has followed it.
fn routed(world: &mut World) -> RunView {
    let mut own = [survivor(true)];
    let diversion = world.engine.snapshot().run.clone().unwrap().plan.diversion.unwrap();
    own[0].logical.as_mut().unwrap().diversion = diversion.clone();
    let result = Some(Ok(Written { system: None, timeline: None }));
    own[0]
        .routes
        .insert("pool".into(), RouteReport { diversion, result, ..RouteReport::default() });
    only(world, &own, 1);
    let run = world.engine.view().run.clone().unwrap();
    assert_eq!(run.outcome, Some(Outcome::Verified));
    run
}

#[test]
fn a_lost_cluster_is_diverted_after_the_set_time_with_an_unknown_loss() {
    let (mut world, own) = (world(), [survivor(true)]);
    only(&mut world, &own, 19);
    assert_eq!(world.orders(), [""; 0]);
    only(&mut world, &own, 2);
    assert_eq!(world.orders()[0], "divert");
    assert!(world.rules.contains(&quorate_model::rules::DIVERTS));
    let run = routed(&mut world);
    assert!(
        matches!(run.rpo, Some(LossAssessment::Unknown { .. })) && run.rto > Some(Span::secs(20))
    );
    assert!(run.verification.iter().all(|part| part.0 != PartName::Quorum));
    assert_eq!(world.engine.snapshot().moves.len(), 1, "it counts towards the rate limit");
}

#[test]
fn nothing_is_diverted_against_the_policy_the_peers_or_the_poolers_agent() {
    let refusal = |is_stranded, change: fn(&mut World)| {
        let mut world = world();
        change(&mut world);
        only(&mut world, &[survivor(is_stranded)], 25);
        assert_eq!(world.orders(), [""; 0]);
        let why = world.engine.diversion_refusal().unwrap_or_default().to_owned();
        world.all_report();
        world.pass(200);
        assert_eq!(world.engine.diversion_refusal(), None, "the primary is back");
        why
    };
    let hold = |world: &mut World| {
        let instruction =
            OperatorRequest::Hold { lasts: Some(Span::secs(600)), reason: "cabling".into() };
        world.input(Input::Operator { who: "ann".into(), instruction });
    };
    assert_eq!(refusal(true, |world| world.engine.policy.strategy = Strategy::Manual), "");
    assert_eq!(refusal(true, |world| world.engine.cluster.links[0].divert_after = None), "");
    for (found, expected) in [
        (refusal(false, |_| {}), "n3 has not been without"),
        (refusal(true, hold), "cabling"),
        (refusal(true, |world| world.engine.policy.constraints.max_failovers_per_hour = 0), "hour"),
        (refusal(true, |world| world.input(Input::Peers(Peers::default()))), "peers is unknown"),
    ] {
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn the_forecast_needs_a_surviving_pooler_and_a_fit_peer() {
    let mut world = world();
    let nodes = ["n1", "n2", "n3"].map(Into::into);
    assert_eq!(world.engine.planner().diverts_without(&nodes[..2]), Some(Span::secs(20)));
    assert_eq!(world.engine.planner().diverts_without(&nodes), None);
    world.input(Input::Peers(Peers::default()));
    assert_eq!(world.engine.planner().diverts_without(&nodes[..2]), None);
}

#[test]
fn a_diversion_does_not_claim_a_lost_primarys_quorum() {
    let mut world = world();
    world.engine.policy.strategy = Strategy::Manual;
    only(&mut world, &[survivor(true)], 25);
    let divert = Some(Divert { back: false, skips_drain: true });
    world.begin(Proposal { divert, ..Proposal::default() });
    assert!(routed(&mut world).verification.iter().all(|part| part.0 != PartName::Quorum));
}

#[test]
fn a_table_that_is_not_linked_refuses_a_diversion_until_its_loss_is_accepted() {
    use crate::planning::plans::PlanRequest;
    use quorate_model::avoidable_loss::LossKind;

    let mut world = world();
    let mut primary = report("n1");
    let links = &mut primary.logical.get_or_insert_default().links;
    links.entry("a".into()).or_default().unlinked = vec!["public.invoices in d".into()];
    world.receive(primary);
    let draft = |skips_drain, accept_loss| {
        let divert = Some(Divert { back: false, skips_drain });
        let what = Proposal { divert, accept_loss, ..Proposal::default() };
        world.engine.planner().draft(&PlanRequest::of("ann", what))
    };
    assert!(draft(false, vec![]).unwrap_err().why.to_string().contains("public.invoices"));
    let accepted = draft(false, vec![LossKind::UnlinkedTables]).unwrap();
    assert!(matches!(accepted.loss, LossAssessment::Unknown { .. }));
    assert!(draft(true, vec![]).is_ok(), "nothing holds up the clients of a lost cluster");
}
