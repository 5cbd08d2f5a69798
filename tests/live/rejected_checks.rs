//! A server that rejects its agent's health checks.

use quorate_model::loss::LossAssessment;

use crate::harness::{Cluster, durability_warning, quick};

impl Cluster {
    /// Rejects the agent, which connects through the Unix socket. Returns the previous
    /// `pg_hba.conf`.
    fn refuse_health_checks(&mut self, node: &str) -> String {
        let rules = self.file(node, "data/pg_hba.conf");
        let before = std::fs::read_to_string(&rules).unwrap();
        std::fs::write(&rules, format!("local all all reject\n{before}")).unwrap();
        let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE \
            application_name = 'quorate'";
        self.sql(node, &["SELECT pg_reload_conf()"]).unwrap();
        let left = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'quorate'";
        self.client_sees("the agent is rejected", 30, || {
            let _ = self.ask(node, end);
            self.ask(node, left).is_ok_and(|n| n == ["0"])
        });
        before
    }
    fn allow_health_checks(&mut self, node: &str, rules: &str) {
        std::fs::write(self.file(node, "data/pg_hba.conf"), rules).unwrap();
        // If the server is down, it reads the file at its next start.
        let _ = self.sql(node, &["SELECT pg_reload_conf()"]);
    }
}

#[test]
fn a_manual_promotion_is_detected_without_health_checks() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let standby = if primary == "node-3" { "node-2" } else { "node-3" };
    let rules = cluster.refuse_health_checks(standby);
    cluster.ok(standby, "select pg_promote(false)");
    cluster.until("the rogue primary is stopped", 20, |v| {
        v.nodes.iter().filter_map(|n| n.report.as_ref()).any(|r| {
            r.member.node.as_str() == standby
                && r.resource.found.iter().any(|f| f.what.contains("without a lease"))
        })
    });
    cluster.allow_health_checks(standby, &rules);
    cluster.steady();
    assert_eq!(cluster.ok(standby, "select pg_is_in_recovery()"), ["t"]);
}

#[test]
fn data_loss_is_unknown_while_the_primary_rejects_its_agent() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let rules = cluster.refuse_health_checks(&primary);
    // A busy host has a warning of its own, which may come first.
    let seen = cluster.until("the durability warning", 20, |v| {
        durability_warning(v).is_some_and(|why| why.contains("the agent cannot query this server"))
    });
    let assessment = cluster.expected_loss();
    assert!(matches!(assessment, LossAssessment::Unknown { .. }), "{assessment}");
    // The primary still serves clients, so there is no reason to fail over.
    cluster.ok(&primary, "create table served (n int)");
    assert_eq!(seen.primary.as_ref().unwrap().as_str(), primary);
    cluster.allow_health_checks(&primary, &rules);
    cluster.steady();
    assert!(
        matches!(cluster.expected_loss(), LossAssessment::None { .. }),
        "{}",
        cluster.expected_loss()
    );
}

/// `fsync = off` never lasts on a standby: the agent's command line overrides the files, and a
/// server started with another command line is replaced.
#[test]
fn a_standby_does_not_run_without_fsync() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let standby = if primary == "node-3" { "node-2" } else { "node-3" };
    std::fs::create_dir(cluster.file(standby, "data/conf.d")).unwrap();
    cluster.append(standby, "data/conf.d/site.conf", "fsync = off");
    cluster.append(standby, "data/postgresql.conf", "fsync = off\ninclude_dir 'conf.d'");
    let all = ["ALTER SYSTEM SET fsync = off", "SELECT pg_reload_conf()", "SHOW fsync"];
    assert_eq!(cluster.sql(standby, &all).unwrap(), "on");
    let data = cluster.file(standby, "data").display().to_string();
    let log = cluster.file(standby, "by-hand.log").display().to_string();
    let socket = cluster.file(standby, "socket").display().to_string();
    let port = cluster.lab().postgres_ports()[standby];
    let line = format!("-c fsync=off -p {port} -c unix_socket_directories={socket}");
    // The agent may kill it before it is up.
    cluster.postgres_tries(
        "pg_ctl",
        &["-D", &data, "-l", &log, "-o", &line, "-m", "fast", "-w", "restart"],
    );
    cluster.steady();
    cluster.until_sql(standby, "SHOW fsync", "on");
    assert_eq!(cluster.sql(standby, &["SHOW hot_standby"]).unwrap(), "on");
}
