//! A plane on a node's host, and the findings about planes and estimates.

use quorate_engine::Input;
use quorate_health::Facts;
use quorate_model::finding::Code;
use quorate_model::state::Verdict;

use super::{Fault, Library, RBAC, Site, Span, Whom, nodes};

fn site() -> Site {
    let cluster = "cluster_id: c\nname: C\nregions: [r]\nsynchronous_standbys: 0\naccept_estimated_loss: {max_lag: 2s}
nodes:
  - {node_id: a, hostname: a, region: r, role: primary}
  - {node_id: b, hostname: b, region: r, role: secondary}
  - {node_id: w, hostname: w, region: r, role: witness}";
    Site::of(
        cluster,
        "policy_id: p\nname: P\nstrategy: automatic",
        RBAC,
        Library::load(None).unwrap(),
    )
}

fn finds(site: &mut Site, facts: Facts, code: Code) -> bool {
    let at = site.view().made;
    site.controller().show_facts(Facts { at, ..facts });
    site.controller().assess().findings.iter().any(|finding| finding.is(code))
}

#[test]
fn one_broken_link_to_the_planes_host_fails_no_primary() {
    for (host, verdict) in [("b", Verdict::Suspect), ("its own", Verdict::Failed)] {
        let mut site = site();
        site.0.plane_input(0, Input::PlaneHost { host: host.into(), is_only: false });
        site.inject(Fault::Cut(
            nodes(&["a"]),
            [nodes(&["b"]), vec![Whom::Plane(0)]].concat(),
            true,
        ));
        site.pass(Span::secs(8));
        assert_eq!(site.view().nodes[0].verdict, verdict);
    }
}

#[test]
fn a_shared_host_a_crowd_and_an_expiry_are_findings() {
    let site = &mut site();
    for (host, is_bad) in [("b", false), ("a", true)] {
        site.0.plane_input(0, Input::PlaneHost { host: host.into(), is_only: true });
        assert_eq!(finds(site, Facts::default(), Code::PrimaryWithOnlyPlane), is_bad);
        let clusters = if is_bad { 1_000 } else { 200 };
        assert_eq!(
            finds(site, Facts { clusters, ..Facts::default() }, Code::TooManyClusters),
            is_bad
        );
        let plane = serde_json::json!({"name": "b", "role": "standby", "behind": 0, "expiring": is_bad.then_some(1)});
        let planes = vec![serde_json::from_value(plane).unwrap()];
        assert_eq!(
            finds(site, Facts { planes, ..Facts::default() }, Code::PlaneCertificateExpiring),
            is_bad
        );
    }
}

#[test]
fn a_lag_beyond_the_accepted_one_is_a_finding() {
    let site = &mut site();
    assert!(!finds(site, Facts::default(), Code::EstimateExceeded));
    site.inject(Fault::Cut(nodes(&["a"]), nodes(&["b"]), true));
    assert!((0..20).any(|_| {
        site.pass(Span::secs(1));
        finds(site, Facts::default(), Code::EstimateExceeded)
    }));
}
