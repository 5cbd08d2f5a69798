//! Three writing regions.

use quorate_model::loss::LossAssessment;

use super::*;
use crate::harness::edit;

const IDS: [&str; 3] = ["lab", "lab-2", "lab-3"];
const CONFLICTING: &str = "SET LOCAL ROLE app; INSERT INTO notes (id, body) \
    VALUES (-1 - $n % 5, '$n'), (DEFAULT, 'own') ON CONFLICT (id) DO UPDATE SET body = excluded.body";

/// Nine servers on one disk apply fewer writes than a pair.
const PACE: Duration = Duration::from_millis(100);

fn linked() -> Cluster {
    let options = Options { postgres: Some(programs_that_carry()), ..quick() };
    let cluster = Cluster::start(options.three_writers());
    cluster.runtime.block_on(cluster.lab.as_ref().unwrap().create_link()).unwrap();
    cluster.all_steady();
    (0..3).for_each(|at| {
        cluster.change(at, "CREATE ROLE app; GRANT ALL ON notes, notes_id_seq TO app")
    });
    cluster
}

impl Cluster {
    /// Returns the primaries.
    fn all_steady(&self) -> [String; 3] {
        IDS.map(|id| {
            self.until_in(id, "a steady cluster", measure::is_steady).primary.unwrap().to_string()
        })
    }

    /// The cluster that takes a write through this one's pooler.
    fn written_in(&self, at: usize) -> String {
        self.pooled(at, "INSERT INTO notes (body) VALUES ('') RETURNING updated_in")
    }

    fn have_the_same_rows(&self, sides: std::ops::Range<usize>) {
        let sum = |at| self.pooled(at, "SELECT md5(array_agg(n ORDER BY id)::text) FROM notes n");
        let sums = Vec::from_iter(sides.map(sum));
        assert!(sums.iter().all(|sum| *sum == sums[0] && sum.len() == 32), "{sums:?}");
    }
}

#[test]
fn three_regions_lose_each_primary_and_then_a_whole_region() {
    let cluster = linked();
    let write = || [0, 1, 2].map(|at| cluster.write_every(PACE, at, CONFLICTING));
    let writers = write();
    for (at, id) in IDS.iter().enumerate() {
        let former = &cluster.all_steady()[at];
        cluster.side(at).kill(former, What::Host).unwrap();
        cluster.until_in(id, "a new primary", |view| {
            view.primary.as_ref().is_some_and(|new| new.as_str() != former)
        });
        cluster.side(at).heal(former).unwrap();
    }
    cluster.all_steady();
    let mut acknowledged: u64 = writers.map(Writer::stop).iter().sum();
    cluster.link("verify notes --output table", 0, "in lab-2 and lab-3");
    cluster.have_the_same_rows(0..3);
    assert_eq!([0, 1, 2].map(|at| cluster.written_in(at)), IDS);

    assert!(cluster.runs(&["resilience", "--cluster", "lab"]).contains("diverted"));

    // Its last changes have reached only one of the survivors.
    let writers = write();
    cluster.side(0).cut_region("region-1", Some("region-3")).unwrap();
    writers[0].makes_progress();
    cluster.side(0).kill_region("region-1").unwrap();
    let killed = std::time::Instant::now();
    comes_true("the clients are diverted", 90, || cluster.written_in(0) == "lab-2");
    println!("the clients wrote again after {:.1?}", killed.elapsed());
    cluster.until_in("lab", "an incident with an unknown loss, whose outage is over", |view| {
        view.incidents.open().is_some_and(|open| {
            matches!(open.loss, Some(LossAssessment::Unknown { .. }))
                && open.outages.last().is_some_and(|last| last.until.is_some())
        })
    });
    cluster.runs(&[
        "switchover",
        "--cluster",
        "lab-2",
        "--confirm",
        cluster
            .until_in("lab-2", "a primary", |view| view.primary.is_some())
            .primary
            .unwrap()
            .as_str(),
    ]);
    acknowledged += writers.map(Writer::stop).iter().sum::<u64>();
    cluster.runs(&["link", "verify", "notes", "--cluster", "lab-2", "--peer", "lab-3"]);
    cluster.have_the_same_rows(1..3);

    cluster.side(0).heal_region("region-1").unwrap();
    comes_true("all three agree", 180, || {
        cluster.quorate(&["link", "verify", "notes", "--cluster", "lab"]).0 == 0
    });
    let [primary, ..] = cluster.all_steady();
    assert_eq!(cluster.written_in(0), "lab-2", "moving back is an operator's plan");
    cluster.link(&format!("divert --back --output table --confirm {primary}"), 0, "none (proved)");
    assert_eq!(cluster.written_in(0), "lab");
    cluster.link("verify notes --output table", 0, "identical");
    cluster.have_the_same_rows(0..3);
    let stored = cluster.pooled(2, "SELECT count(*) FROM notes WHERE body = 'own'");
    assert!(stored.parse::<u64>().unwrap() >= acknowledged);

    cluster.runs(&["hold", "--cluster", "lab", "--for", "1h", "--reason", "cabling"]);
    cluster.side(0).kill_region("region-1").unwrap();
    cluster.until_in("lab", "a blocked diversion", |view| {
        view.findings.iter().any(|finding| finding.code == "diversion_blocked")
    });
}

#[test]
fn diverted_clients_wait_for_a_switchover_and_three_clusters_are_reseeded() {
    let cluster = linked();
    let primaries = cluster.all_steady();
    cluster.change(0, "INSERT INTO notes (id, body) VALUES (0, '0')");
    let writer = cluster.write_every(PACE, 0, "UPDATE notes SET body = body::int + 1 WHERE id = 0");
    let divert = format!("divert --output table --confirm {}", primaries[0]);
    cluster.link(&divert, 3, "--to: lab-2 or lab-3");
    cluster.link(&format!("{divert} --to lab-3"), 0, "clients write to lab-3");
    cluster.all_steady();
    cluster.runs(&["switchover", "--cluster", "lab-3", "--confirm", &primaries[2]]);
    cluster.all_steady();
    cluster.link(&format!("{divert} --back"), 0, "none (proved)");
    assert_eq!(writer.failed.load(SeqCst), 0);
    assert_eq!(writer.stop().to_string(), cluster.pooled(0, "SELECT body FROM notes"));

    // A purge in one cluster only.
    cluster.link("verify notes --output table", 0, "identical");
    cluster.change(
        2,
        "BEGIN; SET LOCAL session_replication_role = replica; DELETE FROM notes; COMMIT",
    );
    cluster.link("verify notes --output table", 5, "is missing in lab-3");
    cluster.until_link("the tables may differ");

    // A pair of the first two, and then three again.
    let file = |at| cluster.side(at).dir().join("cluster.yaml");
    let three = [0, 1].map(|at| std::fs::read_to_string(file(at)).unwrap());
    let declare = |directions| {
        for (at, text) in three.iter().enumerate() {
            let end =
                if directions == 2 { text.rfind("      - peer").unwrap() } else { text.len() };
            std::fs::write(file(at), &text[..end]).unwrap();
            if directions == 2 {
                edit(&file(at), "peers:\n      - ", "");
                edit(&file(at), "    hosts:", "hosts:");
            }
            cluster.runs(&["reload", "--cluster", IDS[at], "--reason", "members"]);
            cluster.until_in(IDS[at], "the new link", |view| view.links.len() == directions);
        }
    };
    cluster.link("remove notes --confirm notes", 0, "removed");
    declare(2);
    cluster.install(&IDS[..2]);
    cluster.link("create notes", 6, "may differ");
    declare(6);
    cluster.link("sql notes", 3, "still has the subscription quorate_notes_from_lab");
    declare(2);
    cluster.link("remove notes --confirm notes", 0, "removed");
    declare(6);
    cluster.install(&IDS);
    let writers = [0, 1, 2].map(|at| cluster.write_every(PACE, at, CONFLICTING));
    cluster.link("create notes", 6, "may differ");
    let acknowledged: u64 = writers.map(Writer::stop).iter().sum();
    cluster.link(
        "verify notes --output table",
        0,
        &format!("{} rows, identical", acknowledged + 6),
    );
    cluster.have_the_same_rows(0..3);
    cluster.all_steady();
    cluster.change(
        1,
        "ALTER PUBLICATION quorate_notes_lab_2_to_lab SET (publish = 'insert, update, delete')",
    );
    cluster.until_link("the publication in lab-2 differs");
}
