//! `cargo bench --bench simulator`: the cost of one simulation run. Allocations are not counted,
//! because counting would take a third of the time.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a benchmark that fails has no result")]

use std::path::Path;

use divan::{Bencher, black_box};
use quorate_config as config;
use quorate_model::topology::{Cluster, Policy};
use quorate_sim as sim;
use quorate_sim::{Conditions, WarmCluster, scenario};

fn main() {
    divan::main();
}

fn stage() -> (Cluster, Policy, sim::Scenario) {
    let cluster = config::cluster::parse(Path::new("bench"), scenario::CLUSTER).unwrap();
    let policy = config::policy::parse(Path::new("bench"), scenario::POLICY, &cluster).unwrap();
    let text = scenario::named("primary_failure").unwrap();
    let scenario = scenario::parse(Path::new("bench"), text, &cluster).unwrap();
    (cluster, policy, scenario)
}

/// A run from a cold start: warm-up, failure, failover, steady state.
#[divan::bench(sample_count = 200)]
fn simulated_primary_failure(bencher: Bencher) {
    let (cluster, policy, scenario) = stage();
    let mut seed = 0;
    bencher.bench_local(|| {
        seed += 1;
        black_box(sim::run(&cluster, &policy, &Conditions::default(), &scenario, seed))
    });
}

/// The same run, reported as percentiles.
#[divan::bench(sample_count = 1, sample_size = 1)]
fn simulated_primary_failure_spread(bencher: Bencher) {
    let (cluster, policy, scenario) = stage();
    let mut times = vec![];
    bencher.bench_local(|| {
        for seed in 1..=1_000 {
            let began = std::time::Instant::now();
            drop(black_box(sim::run(&cluster, &policy, &Conditions::default(), &scenario, seed)));
            times.push(began.elapsed());
        }
    });
    times.sort();
    println!(
        "1,000 runs from a cold start: p50 {:?} · p95 {:?} · p99 {:?}",
        times[500], times[950], times[990]
    );
}

/// A run from a warmed-up cluster, as what-if uses it.
#[divan::bench(sample_count = 200)]
fn simulated_primary_failure_from_a_warm_cluster(bencher: Bencher) {
    let (cluster, policy, scenario) = stage();
    let warm = WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, false);
    let mut seed = 0;
    bencher.bench_local(|| {
        seed += 1;
        black_box(warm.play(&scenario, seed))
    });
}
