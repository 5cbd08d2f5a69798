//! Control plane failures: a long outage, and a crash at each step of a failover.

use std::time::{Duration, Instant};

use quorate_lab::{What, measure};
use quorate_model::Span;

use crate::harness::{Cluster, nothing_lost, quick, short_lease};

/// The length of the plane outage, several leases. For three minutes, set
/// `QUORATE_TEST_PLANE_GONE_S=180`.
fn gone_for() -> Duration {
    Duration::from_secs(
        std::env::var("QUORATE_TEST_PLANE_GONE_S").ok().and_then(|s| s.parse().ok()).unwrap_or(12),
    )
}

#[test]
fn without_a_plane_the_primary_stays_writable_and_nothing_fails_over() {
    let mut cluster = Cluster::start(short_lease());
    let before = cluster.steady();
    let load = cluster.load();
    cluster.lab().kill_plane().unwrap();
    let end = Instant::now() + gone_for();
    while Instant::now() < end {
        load.reach(10);
    }
    let report = load.end(&cluster);
    assert_eq!((report.lost, report.overlaps, report.failed), (0, 0, 0), "{report:?}");
    assert!(report.longest_outage_ms < 2_000.0, "the lease expired: {report:?}");
    assert_eq!(report.by_node.len(), 1, "{report:?}");
    cluster.lab().start_plane().unwrap();
    let after = cluster.steady();
    assert_eq!((after.epoch, after.primary), (before.epoch, before.primary));
}

/// The delays kill the plane before it sees the fault; while it decides, claims, promotes and
/// verifies; and afterwards.
#[test]
fn a_plane_killed_in_the_middle_of_a_failover_leaves_nothing_half_done() {
    let mut cluster = Cluster::start(quick());
    for delay_ms in [0, 20, 45, 80, 180] {
        let before = cluster.steady();
        let primary = before.primary.clone().unwrap();
        let load = cluster.load();
        cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
        let fault = quorate_os::now();
        while quorate_os::now().since(fault) < Span::millis(delay_ms) {
            std::hint::spin_loop();
        }
        cluster.lab().kill_plane().unwrap();
        cluster.lab().start_plane().unwrap();
        let view = cluster.until("a primary in a newer epoch", 60, |v| {
            v.epoch > before.epoch && measure::is_steady(v)
        });
        load.reach(100);
        let report = load.end(&cluster);
        let ran = view.run.map(|r| {
            format!(
                "{:?} {:?}",
                r.outcome,
                r.steps.iter().map(|s| s.state.word()).collect::<Vec<_>>()
            )
        });
        println!(
            "plane killed {delay_ms} ms after the fault: outage {:.0} ms, run {ran:?}",
            report.longest_outage_ms
        );
        assert_eq!((report.lost, report.overlaps), (0, 0), "{report:?}");
        let restarted_in_place = report.by_node.len() == 1;
        if !restarted_in_place {
            nothing_lost(&report);
        }
    }
}
