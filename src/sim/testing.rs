//! Simulated clusters and recordings, for the tests of this crate and of those above it.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "only tests run this")]

use std::path::Path;

use quorate_config as config;
use quorate_model::resilience::{Domain, DomainLoss, Places};
use quorate_model::view::ClusterView;
use quorate_runbook::Library;

use crate::chaos::regions::cluster;
use crate::recording::{Failure, Recording, record};
use crate::{Conditions, WarmCluster, scenario};

pub fn warm_cluster(regions: &[usize], keys: &str) -> WarmCluster {
    let cluster = cluster(regions, &format!("lease_ms: 2000\n{keys}")).unwrap();
    let policy = config::policy::parse(Path::new("policy.yaml"), POLICY, &cluster).unwrap();
    WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, true)
}

/// The example cluster's view, and the loss of its primary's host after `change` to the plane's assessment.
pub fn primary_lost(change: impl Fn(&mut DomainLoss)) -> (ClusterView, Recording) {
    recorded("", None, |view| change(&mut view.losses[0]))
}

pub(crate) fn recorded(
    more: &str,
    scenario: Option<&str>,
    change: impl Fn(&mut ClusterView),
) -> (ClusterView, Recording) {
    let cluster =
        quorate_config::cluster::parse("c".as_ref(), &format!("{}\n{more}", scenario::CLUSTER))
            .unwrap();
    let policy = quorate_config::policy::parse("p".as_ref(), scenario::POLICY, &cluster).unwrap();
    let warm = WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, false);
    let mut view = ClusterView { losses: warm.domain_losses(&Places::default()), ..warm.view() };
    view.losses.retain(|loss| loss.kind == Domain::Node && loss.fails_over);
    change(&mut view);
    let failure = scenario
        .map_or(Failure::Loss(Domain::Node, view.losses[0].name.clone()), |name| {
            Failure::Scenario(name.into())
        });
    let recording = record((&cluster, &policy), &view, &Library::load(None).unwrap(), &failure);
    (view, recording.unwrap())
}

pub(crate) const POLICY: &str =
    "policy_id: p\nname: P\nstrategy: automatic\nconstraints: {cooldown_s: 0}\n";
