//! How long a lost host stops the writes under the default lease, and that a slow network changes no role.

use std::path::Path;

use quorate_config as config;
use quorate_model::Span;

use crate::{Conditions, Outcome, run, scenario};

fn simulate(keys: &str, script: &str, conditions: &Conditions, seed: u64) -> Outcome {
    let path = Path::new("test.yaml");
    let cluster = format!(
        "cluster_id: shop\nname: Shop\nregions: [home]\n{keys}\nnodes:
  - {{node_id: a, hostname: a, role: primary, region: home}}
  - {{node_id: b, hostname: b, role: secondary, region: home}}
  - {{node_id: c, hostname: c, role: secondary, region: home}}"
    );
    let cluster = config::cluster::parse(path, &cluster).unwrap();
    let policy = "policy_id: shop\nname: Shop\nstrategy: automatic";
    let policy = config::policy::parse(path, policy, &cluster).unwrap();
    let script = format!("scenario: test\nstory: test\n{script}");
    let outcome = run(
        &cluster,
        &policy,
        conditions,
        &scenario::parse(path, &script, &cluster).unwrap(),
        seed,
    );
    assert!(outcome.violations.is_empty(), "{:?}", outcome.violations);
    assert!(outcome.unmet.is_empty(), "{:?}\n{:#?}", outcome.unmet, outcome.facts);
    outcome
}

fn as_installed() -> Conditions {
    Conditions { heartbeat: Span::millis(500), ..Conditions::default() }
}

#[test]
fn a_lost_host_is_replaced_as_early_as_its_loss_allows() {
    // The simulated client takes up to a second to give up on a silent host.
    let lossy = "synchronous_standbys: 0\naccept_estimated_loss: {max_lag: 10s}";
    let script = "run_for: 25s\nevents: [{at: 10s, do: {power_off: a}}]\nexpect: [moved, writable]";
    for (keys, expected) in
        [("", 1_500..2_700), (lossy, 2_900..4_500), ("lease_ms: 5000", 4_600..6_500)]
    {
        for seed in 1..=5 {
            let outcome = simulate(keys, script, &as_installed(), seed);
            let outage = outcome.outage.as_millis();
            assert!(expected.contains(&outage), "{keys:?}: {outage} ms\n{:#?}", outcome.facts);
        }
    }
}

#[test]
fn a_former_primary_resumes_early_if_no_failover_is_allowed() {
    let script =
        "run_for: 25s\nevents: [{at: 1s, do: {kill_database: a}}]\nexpect: [writable, primary a]";
    let outcome = simulate("synchronous_standbys: 0", script, &as_installed(), 1);
    assert!(outcome.outage < Span::secs(4), "{}\n{:#?}", outcome.outage, outcome.facts);
}

/// `HOURS=24` runs a whole day.
#[test]
fn a_delay_of_100_ms_causes_no_failover_and_no_pause() {
    let hours = std::env::var("HOURS").map_or(0.02, |hours| hours.parse::<f64>().unwrap());
    let script = format!("run_for: {}s\nexpect: [stays, writable]", (hours * 3_600.0) as u64);
    let conditions = Conditions {
        delay_near: Span::millis(100),
        write_interval: Span::millis(500),
        ..as_installed()
    };
    let outcome = simulate("", &script, &conditions, 1);
    let pauses = outcome.facts.iter().filter(|fact| fact.text.contains("is paused"));
    assert_eq!(pauses.count(), 0);
}
