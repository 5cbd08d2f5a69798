//! A client cancels a commit that waits for a standby, and is told that it has succeeded.

use quorate_lab::What;
use quorate_model::loss::LossAssessment;
use quorate_model::state::Phase;

use crate::harness::{Cluster, comes_true, durability_warning, quick};

impl Cluster {
    /// Leaves a row that only the primary has, and waits for the warning.
    fn cancel_a_commit(&self, primary: &str, standbys: &[String]) {
        for node in standbys {
            self.lab.as_ref().unwrap().stall_replication(node).unwrap();
        }
        let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity \
            WHERE wait_event = 'SyncRep' AND application_name = 'a_client'";
        let port = self.port(primary).to_string();
        let mut psql = std::process::Command::new(self.program("psql"));
        psql.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &port]).env("PGAPPNAME", "a_client");
        let mut client = psql.args(["-c", "INSERT INTO orders VALUES (1)"]).spawn().unwrap();
        comes_true("the commit waits", 30, || self.ok(primary, cancel) == ["t"]);
        assert!(client.wait().unwrap().success());
        self.until("the warning", 30, |view| {
            durability_warning(view).is_some_and(|why| why.contains("was cancelled"))
        });
    }
}

#[test]
fn no_failover_is_automatic_until_a_standby_has_a_cancelled_commit() {
    let mut cluster = Cluster::start(quick());
    let (primary, standbys) = cluster.others();
    cluster.ok(&primary, "CREATE TABLE orders (n int)");
    // An open transaction has no bearing on the warning.
    let _open = cluster.runtime.block_on(async {
        let to = format!("host=127.0.0.1 user=postgres port={}", cluster.port(&primary));
        let (client, connection) =
            tokio_postgres::connect(&to, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        client.batch_execute("BEGIN; INSERT INTO orders VALUES (0)").await.map(|()| client).unwrap()
    });
    cluster.cancel_a_commit(&primary, &standbys);
    standbys.iter().for_each(|node| cluster.lab().heal(node).unwrap());
    cluster.until("the warning's end", 60, |view| durability_warning(view).is_none());
    cluster.steady();

    cluster.cancel_a_commit(&primary, &standbys);
    comes_true("the loss is unknown", 30, || {
        matches!(cluster.expected_loss(), LossAssessment::Unknown { .. })
    });
    cluster.lab().kill(&primary, What::Host).unwrap();
    cluster.until("an operator is needed", 60, |view| {
        matches!(view.phase.phase, Phase::NeedsOperator | Phase::AwaitingApproval)
    });
    for node in &standbys {
        assert_eq!(cluster.ok(node, "SELECT pg_is_in_recovery()"), ["t"]);
    }
    for node in standbys.iter().chain([&primary]) {
        cluster.lab().heal(node).unwrap();
    }
    assert_eq!(cluster.count(&cluster.writer(90), "orders"), 2);
}
