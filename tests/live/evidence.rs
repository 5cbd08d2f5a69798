//! The agents as witnesses of the plane's audit log.

use quorate_lab::Options;
use quorate_model::view::ClusterView;
use quorate_store::{Batch, Sqlite, Store as _};

use crate::harness::{Cluster, quick};

fn is_witnessed(view: &ClusterView) -> bool {
    view.chain.holds() && view.witnessed.values().filter(|n| **n == view.record_count).count() == 3
}

#[test]
fn a_truncated_or_rechained_store_is_detected_until_the_loss_is_accepted() {
    let mut cluster = Cluster::start(Options { simulated: true, ..quick() });
    cluster.invariants.take().unwrap().broken();
    let path = cluster.lab().dir().join("plane/state/plane.sqlite");
    for (rechain, words) in [(false, "truncated"), (true, "rewritten")] {
        for _ in 0..12 {
            cluster.runs(&["reset-limits", "--reason", "an embarrassing record"]);
        }
        cluster.steady();
        cluster.until("three witnesses", 60, is_witnessed);
        assert!(cluster.runs(&["audit", "verify"]).contains("on node-1, node-2, node-3"));
        cluster.lab().kill_plane().unwrap();
        let mut records: Vec<_> = Sqlite::open(&path)
            .unwrap()
            .records(1, 10_000)
            .unwrap()
            .into_iter()
            .map(|r| r.record)
            .collect();
        let kept = if rechain { 0 } else { records.len() - 12 };
        let sql = format!("DELETE FROM record WHERE number > {kept}");
        rusqlite::Connection::open(&path).unwrap().execute(&sql, []).unwrap();
        if rechain {
            records[0].text = "nothing happened".into();
            Sqlite::open(&path)
                .unwrap()
                .append(&Batch { records: &records, ..Batch::default() })
                .unwrap();
        }
        for _ in 0..2 {
            cluster.lab().kill_plane().unwrap();
            cluster.lab().start_plane().unwrap();
            cluster.until("the alarm", 60, |view| {
                view.chain.is_broken()
                    && view.engine_state() == quorate_model::state::ClusterState::Healthy
            });
            assert_eq!(cluster.quorate(&["audit", "verify"]).0, 5);
            assert_eq!(cluster.quorate(&["status", "--check"]).0, 6);
        }
        assert!(cluster.runs(&["audit"]).contains(words));
        let file = cluster.directory.path().join(words).display().to_string();
        assert_eq!(cluster.quorate(&["audit", "export", "--out", &file]).0, 5);
        assert_eq!(cluster.quorate(&["audit", "verify", "--file", &file]).0, 5);
        cluster.runs(&["audit", "accept-loss", "--reason", "restored from a backup"]);
        cluster.until("three witnesses again", 60, is_witnessed);
        assert!(cluster.runs(&["audit", "verify"]).contains("restored from a backup"));
        let file = format!("{file}-later");
        cluster.runs(&["audit", "export", "--out", &file, "--kind", "drill"]);
        let verified = cluster.runs(&["audit", "verify", "--file", &file]);
        assert!(verified.contains("INCOMPLETE") && verified.contains("sealed by"), "{verified}");
    }
}
