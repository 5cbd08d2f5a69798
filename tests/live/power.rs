//! Every host, including the plane's, loses power while clients write. No acknowledged write is
//! lost, and writes resume automatically or through the recovery option shown.

use quorate_lab::{Options, What, measure};
use quorate_model::recovery::{Act, RecoveryOption};
use quorate_model::topology::Strategy;
use quorate_model::view::ClusterView;
use quorate_presentation::recovery_reasons::sentence;

use crate::harness::{Cluster, Load, NODES, quick};

impl Cluster {
    /// Runs the recovery option exactly as the status shows it. If that creates a plan, the next
    /// option shown executes it. While nodes are starting, the plane may replace a plan first.
    pub(crate) fn take_the_option_shown(&self) {
        let moves =
            |way: &&RecoveryOption| matches!(way.act, Act::Propose(_) | Act::Execute { .. });
        let first = |view: &ClusterView| view.phase.recovery_options.iter().find(moves).cloned();
        for _ in 0..6 {
            let seen = self.until("a recovery option", 60, |v| first(v).is_some());
            let way = first(&seen).unwrap();
            println!("{}", sentence(&way));
            let command = way.act.command().unwrap();
            let words: Vec<&str> = command.split_whitespace().skip(1).collect();
            let (code, out, error) = self.quorate(&words);
            assert!(code == 0 || error.contains("is not pending"), "{command}: {out}{error}");
            if code == 0 && matches!(way.act, Act::Execute { .. }) {
                return;
            }
        }
        panic!("no plan stayed pending");
    }
}

/// Cuts power to every host under load, and starts them all again.
fn power_lost(strategy: Strategy) -> (Cluster, Load, ClusterView) {
    let mut cluster = Cluster::start(Options { strategy, ..quick() });
    let before = cluster.steady();
    let load = cluster.load();
    cluster.lab().kill_plane().unwrap();
    for node in NODES {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    for node in NODES {
        cluster.lab().heal(node).unwrap();
    }
    cluster.lab().start_plane().unwrap();
    (cluster, load, before)
}

fn writes_again(cluster: &Cluster, load: Load, before: &ClusterView) {
    cluster.until("a healthy cluster in a newer epoch", 90, |v| {
        measure::is_steady(v) && v.epoch > before.epoch
    });
    load.reach(200);
    let report = load.end(cluster);
    println!("{report:?}");
    assert_eq!(report.unverified, "", "{report:?}");
    assert_eq!((report.lost, report.overlaps), (0, 0), "{report:?}");
}

#[test]
fn the_whole_cluster_loses_its_power_under_an_automatic_policy() {
    let (cluster, load, before) = power_lost(Strategy::Automatic);
    writes_again(&cluster, load, &before);
}

#[test]
fn the_whole_cluster_loses_its_power_under_a_manual_policy() {
    let (cluster, load, before) = power_lost(Strategy::Manual);
    cluster.take_the_option_shown();
    writes_again(&cluster, load, &before);
}
