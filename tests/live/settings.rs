//! How settings affect the data-loss assessment: if they were unsafe for a while, or for some
//! sessions, it is *unknown* until the effect is over. `sources` tests every setting from every
//! source.

use quorate_lab::What;
use quorate_lab::measure::Event;
use quorate_model::loss::LossAssessment;
use quorate_model::observation::NodeReport;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use tokio_postgres::NoTls;

use crate::harness::{Cluster, durability_warning, nothing_lost, quick};
use crate::sources::{check_fixed, major};

/// `ALTER SYSTEM SET synchronous_commit = off` must not lose rows under "none (proved)".
#[test]
fn commits_wait_whatever_alter_system_says() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let change = "ALTER SYSTEM SET synchronous_commit = off";
    cluster.sql(&primary, &[change, "SELECT pg_reload_conf()"]).unwrap();
    nothing_lost(&cluster.once(Event::Host));
    cluster.steady();
}

#[test]
fn roles_listed_in_the_policy_are_excluded_from_data_loss() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    cluster.sql(&primary, &["CREATE ROLE etl LOGIN"]).unwrap();
    let policy = cluster.directory.path().join("lab/policy.yaml");
    let text = std::fs::read_to_string(&policy).unwrap();
    std::fs::write(&policy, format!("{text}unsynchronised: {{roles: [etl]}}\n")).unwrap();
    for node in ["node-1", "node-2", "node-3"] {
        cluster.lab().kill(node, What::Agent).unwrap();
        cluster.lab().heal(node).unwrap();
    }
    let primary = cluster.primary();
    cluster.sql(&primary, &["ALTER ROLE etl SET synchronous_commit = off"]).unwrap();
    let end = std::time::Instant::now() + std::time::Duration::from_secs(20);
    loop {
        match cluster.expected_loss() {
            LossAssessment::None { excluded, .. }
                if excluded.iter().any(|e| e.contains("commits of role etl")) =>
            {
                break;
            }
            other => assert!(std::time::Instant::now() < end, "{other:?}"),
        }
    }
    assert_eq!(durability_warning(&cluster.steady()), None);
}

/// A pool of readers connects to the standbys, its role's setting is reset, and then one standby is
/// promoted. Those sessions can now write, and still commit asynchronously.
#[test]
fn standby_sessions_keep_their_initial_settings() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let set = "ALTER ROLE app SET synchronous_commit = off";
    cluster.sql(&primary, &["CREATE ROLE app LOGIN", set]).unwrap();
    let standbys: Vec<&str> =
        ["node-1", "node-2", "node-3"].into_iter().filter(|n| *n != primary).collect();
    let role = "SELECT count(*) FROM pg_db_role_setting";
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let pool: Vec<tokio_postgres::Client> = standbys
        .iter()
        .map(|node| {
            cluster.until_sql(node, role, "1");
            let mut config = tokio_postgres::Config::new();
            let port = cluster.lab().postgres_ports()[*node];
            config.host("127.0.0.1").port(port).user("app").dbname("postgres");
            let (client, connection) = runtime.block_on(config.connect(NoTls)).unwrap();
            runtime.spawn(connection);
            client
        })
        .collect();
    cluster.until("the durability warning", 20, |v| durability_warning(v).is_some());
    for node in &standbys {
        // The agent saves the override before acting on it, after its next poll.
        let kept = cluster.file(node, "state/standing.json");
        cluster.client_sees("the standby to see it", 20, || {
            std::fs::read_to_string(&kept).is_ok_and(|text| text.contains("role app"))
        });
    }
    cluster.sql(&primary, &["ALTER ROLE app RESET synchronous_commit"]).unwrap();
    for node in standbys {
        cluster.until_sql(node, role, "0");
    }
    cluster.until("the warning to clear", 30, |v| durability_warning(v).is_none());
    cluster.move_away(&primary);
    let seen = cluster.until("a warning about the pool", 20, |v| durability_warning(v).is_some());
    assert!(
        durability_warning(&seen).unwrap().contains("for role app"),
        "{:?}",
        durability_warning(&seen)
    );
    drop(pool);
    cluster.until("the warning to clear", 30, |v| durability_warning(v).is_none());
}

/// A new primary that is partitioned before its first renewal can write for a whole lease. Its
/// successor must not report "none (proved)" (simulation seed 6002490).
#[test]
fn voters_store_durability_warnings_before_a_new_primary_writes() {
    let cluster = Cluster::start(quick());
    let (primary, [winner, voter]) = cluster.others();
    cluster.ok(&primary, "CREATE ROLE app LOGIN; ALTER ROLE app SET synchronous_commit = off");
    let go = cluster.file(&winner, "go");
    let waits = format!("until [ -e {} ]; do sleep 0.05; done", go.display());
    cluster.ok(&winner, &format!("ALTER SYSTEM SET recovery_end_command = '{waits}'"));
    let kept = cluster.file(&winner, "state/standing.json");
    cluster.client_sees("the standby to see it", 20, || {
        std::fs::read_to_string(&kept).is_ok_and(|text| text.contains("role app"))
    });
    let output = std::thread::scope(|scope| {
        scope.spawn(|| cluster.runs(&["switchover", "--to", &winner, "--confirm", &primary]));
        let its_epoch = |v: &ClusterView| {
            let report = v.nodes.iter().find(|n| n.node.as_str() == voter)?.report.as_ref()?;
            report.vote.history.iter().find(|h| h.won && h.holder.node.as_str() == winner).cloned()
        };
        let seen = cluster.until("the win", 60, |v| its_epoch(v).is_some());
        std::fs::write(&go, "").unwrap();
        its_epoch(&seen).unwrap()
    });
    assert!(!output.promoted, "{output:?}");
    let why = output
        .durability_warning
        .why
        .as_ref()
        .filter(|why| Some(*why) != output.durability_warning.inherited.as_ref());
    assert!(why.is_some_and(|why| why.contains("role app")), "{output:?}");
}

/// A `replication=database` connection runs SQL like any session, and keeps the settings that it
/// started with.
#[test]
fn a_replication_session_keeps_its_initial_settings() {
    use std::io::Write as _;
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let set = "ALTER ROLE app SET synchronous_commit = off";
    cluster.sql(&primary, &["CREATE ROLE app LOGIN REPLICATION", set]).unwrap();
    cluster.until("the durability warning", 20, |v| durability_warning(v).is_some());
    let port = cluster.lab().postgres_ports()[&primary];
    let place = format!("host=127.0.0.1 port={port} user=app dbname=postgres replication=database");
    let mut session = std::process::Command::new(cluster.program("psql"))
        .args(["-X", "-q", &place])
        .stdin(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    session.stdin.as_mut().unwrap().write_all(b"select 1;\n").unwrap();
    let begun = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'";
    cluster.until_sql(&primary, begun, "1");
    cluster.sql(&primary, &["ALTER ROLE app RESET synchronous_commit"]).unwrap();
    // Store writes (high-water marks) show that polling continues.
    let writes = |v: &ClusterView| {
        let node = v.nodes.iter().find(|n| n.node.as_str() == primary);
        node.and_then(|n| n.report.as_ref()).map_or(0, |r| r.vote.writes)
    };
    let first = writes(&cluster.until("the status", 10, |_| true));
    cluster.until("more store writes", 60, |v| {
        assert!(durability_warning(v).is_some(), "the old session is still open");
        writes(v) > first + 3
    });
    session.kill().unwrap();
    session.wait().unwrap();
    cluster.until("the warning to clear", 30, |v| durability_warning(v).is_none());
}

/// While its files contain an unknown parameter, PostgreSQL applies no change on reload, so the
/// standby can be neither detached nor repointed.
#[test]
fn a_file_that_breaks_reloads_is_reported_in_advance() {
    let cluster = Cluster::start(quick());
    cluster.steady();
    let standby = if cluster.primary() == "node-3" { "node-2" } else { "node-3" };
    let file = cluster.file(standby, "data/postgresql.conf");
    let before = std::fs::read_to_string(&file).unwrap();
    cluster.append(standby, "data/postgresql.conf", "max_conections = 300");
    let seen = cluster.until("the warning", 30, |v| v.engine_state() == ClusterState::Degraded);
    let output = seen.nodes.iter().find(|n| n.node.as_str() == standby).unwrap().why.clone();
    assert!(output.contains("postgresql.conf:") && output.contains("max_conections"), "{output}");
    std::fs::write(file, before).unwrap();
    cluster.steady();
}

#[test]
fn a_primary_that_dies_while_its_synchronous_set_changes_is_found_dead() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    // The invalid line keeps the change from completing.
    cluster.append("node-1", "data/postgresql.conf", "max_conections = 300");
    cluster.lab().kill("node-3", What::Host).unwrap();
    let is_stuck = |report: &NodeReport| report.resource.setback.is_some();
    cluster.until("the change", 60, |view| view.nodes[0].report.as_ref().is_some_and(is_stuck));
    cluster.lab().kill("node-1", What::Postgres).unwrap();
    // The audit log lacks the cause if a voter's report arrives first.
    let log = cluster.file("node-1", "agent.log");
    crate::harness::comes_true("the exit is noticed", 30, || {
        std::fs::read_to_string(&log).unwrap().contains("the database stopped (found dead")
    });
}

/// Voters persist a durability warning, so a failover reports *unknown* data loss unless no commit
/// is missing.
#[test]
fn a_failover_under_a_durability_warning_never_claims_zero_loss() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    cluster
        .sql(
            &primary,
            &[
                "CREATE ROLE etl LOGIN SUPERUSER",
                "CREATE TABLE acked (n int)",
                "ALTER ROLE etl SET synchronous_commit = off",
            ],
        )
        .unwrap();
    cluster.until("the durability warning", 20, |v| durability_warning(v).is_some());
    // Nothing reaches the standbys any more; the role's commits are acknowledged all the same.
    let port = cluster.lab().postgres_ports()[&primary];
    let senders = cluster
        .sql(&primary, &["SELECT string_agg(pid::text, ' ') FROM pg_stat_replication WHERE state <> 'startup'"])
        .unwrap();
    let stop = |how: &str| {
        let mut kill = std::process::Command::new("kill");
        assert!(kill.arg(how).args(senders.split(' ')).status().unwrap().success(), "{port}");
    };
    stop("-STOP");
    cluster
        .sql_as(&primary, "etl", &["INSERT INTO acked SELECT generate_series(1, 1000)"])
        .unwrap();
    cluster.lab().kill(&primary, What::Host).unwrap();
    let seen = cluster.until("a failover, or its refusal", 60, |v| {
        v.state == quorate_model::state::ClusterState::Critical
            || v.primary.as_ref().is_some_and(|p| p.as_str() != primary)
    });
    // Once its last report is stale, no node is shown as primary.
    let elsewhere = seen.primary.filter(|p| p.as_str() != primary);
    assert_eq!(elsewhere, None, "the policy allows no unknown loss");
    let assessment = cluster.expected_loss();
    assert!(
        matches!(&assessment, LossAssessment::Unknown { why, .. } if why.contains("role etl")),
        "{assessment}"
    );
}

/// If the server dies and the agent cannot prove that it stopped, the agent must keep reporting the
/// durability warning to the voters.
#[test]
fn a_durability_warning_outlives_a_server_not_proved_stopped() {
    let mut cluster = Cluster::start(quorate_lab::Options { lease_ms: 15_000, ..quick() });
    let primary = cluster.primary();
    // Another PostgreSQL on the same port, at an address of its own.
    let other = cluster.file(&primary, "other").display().to_string();
    cluster.postgres("initdb", &["-D", &other, "--no-sync"]);
    let port = cluster.lab().postgres_ports()[&primary];
    let (options, log) = (format!("-p {port} -h 127.0.0.2 -k {other}"), format!("{other}.log"));
    cluster.ok(&primary, "CREATE ROLE etl LOGIN; ALTER ROLE etl SET synchronous_commit = off");
    cluster.until("the durability warning", 20, |v| durability_warning(v).is_some());
    cluster.postgres("pg_ctl", &["-D", &other, "-l", &log, "-o", &options, "-w", "start"]);
    // A restarted agent renews for one lease period without a successful write.
    let before = cluster.lab().kill(&primary, What::Agent).unwrap();
    cluster.lab().heal(&primary).unwrap();
    cluster.until("the new agent holds the lease", 30, |v| {
        let mut reports = v.nodes.iter().filter_map(|n| n.report.as_ref());
        let writes = |r: &NodeReport| r.holding.is_some() && r.resource.check.deep.is_some();
        reports.any(|r| writes(r) && !before.contains(&r.pids.agent))
    });
    cluster.lab().kill(&primary, What::Postgres).unwrap();
    let seen =
        cluster.until("the lease or warning to end", 90, |v| durability_warning(v).is_none());
    let assessment = cluster.expected_loss();
    cluster.postgres("pg_ctl", &["-D", &other, "-m", "immediate", "stop"]);
    let mut reports = seen.nodes.iter().filter_map(|n| n.report.as_ref());
    assert!(reports.all(|r| r.holding.is_none()), "the lease is held without a warning");
    assert!(matches!(assessment, LossAssessment::Unknown { .. }), "{assessment}");
}

/// With `synchronous_standby_names = ''` set manually and replication stalled, commits acknowledged
/// before the setting is reverted exist only on the primary.
#[test]
fn commits_that_waited_for_no_standby_make_data_loss_unknown() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    cluster.sql(&primary, &["CREATE TABLE acked (n int)"]).unwrap();
    cluster.steady();
    let senders = cluster
        .sql(&primary, &["SELECT string_agg(pid::text, ' ') FROM pg_stat_replication WHERE state <> 'startup'"])
        .unwrap();
    let mut kill = std::process::Command::new("kill");
    assert!(kill.arg("-STOP").args(senders.split(' ')).status().unwrap().success());
    // Commit one row at a time until a commit waits.
    let port = cluster.lab().postgres_ports()[&primary];
    let client = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut config = tokio_postgres::Config::new();
            config.host("127.0.0.1").port(port).user("postgres").dbname("postgres");
            let (client, connection) = config.connect(NoTls).await.unwrap();
            tokio::spawn(connection);
            let set = "ALTER SYSTEM SET synchronous_standby_names = ''";
            client.batch_execute(set).await.unwrap();
            client.batch_execute("SELECT pg_reload_conf()").await.unwrap();
            let mut acknowledged = 0;
            while client
                .batch_execute(&format!("INSERT INTO acked VALUES ({acknowledged})"))
                .await
                .is_ok()
            {
                acknowledged += 1;
            }
            acknowledged
        })
    });
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND \
        query LIKE 'INSERT INTO acked%'";
    cluster.until_sql(&primary, waiting, "1");
    cluster.until("the durability warning", 20, |v| durability_warning(v).is_some());
    cluster.lab().kill(&primary, What::Host).unwrap();
    let acknowledged: u64 = client.join().unwrap();
    assert!(acknowledged > 0, "every commit waited, so nothing was tested");
    let seen = cluster.until("a failover, or its refusal", 60, |v| {
        v.state == ClusterState::Critical
            || v.primary.as_ref().is_some_and(|p| p.as_str() != primary)
    });
    // Once its last report is stale, no node is shown as primary.
    let elsewhere = seen.primary.filter(|p| p.as_str() != primary);
    assert_eq!(elsewhere, None, "the policy allows no unknown loss");
    let assessment = cluster.expected_loss();
    assert!(matches!(&assessment, LossAssessment::Unknown { .. }), "{assessment}");
    // The host returns with every row, and no operator has to decide.
    cluster.lab().heal(&primary).unwrap();
    let primary = cluster.primary();
    let there = format!("SELECT count(*) FROM acked WHERE n < {acknowledged}");
    cluster.until_sql(&primary, &there, &acknowledged.to_string());
}

/// Any connection that uses a node's `application_name` acknowledges commits in its place.
#[test]
fn a_duplicate_application_name_raises_a_durability_warning() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let standby = if primary == "node-3" { "node-2" } else { "node-3" };
    let port = cluster.lab().postgres_ports()[&primary];
    let directory = cluster.directory.path().join("received");
    std::fs::create_dir(&directory).unwrap();
    let mut receiver = std::process::Command::new(cluster.program("pg_receivewal"))
        .arg("--synchronous")
        .arg("--directory")
        .arg(&directory)
        .arg("--dbname")
        .arg(format!("host=127.0.0.1 port={port} user=postgres application_name={standby}"))
        .spawn()
        .unwrap();
    let had_warning =
        cluster.until("the durability warning", 30, |v| durability_warning(v).is_some());
    let assessment = cluster.expected_loss();
    receiver.kill().unwrap();
    receiver.wait().unwrap();
    assert!(
        durability_warning(&had_warning).unwrap().contains(standby),
        "{:?}",
        durability_warning(&had_warning)
    );
    assert!(
        matches!(&assessment, LossAssessment::Unknown { why, .. } if why.contains(standby)),
        "{assessment}"
    );
    cluster.until("the warning to clear", 60, |v| durability_warning(v).is_none());
    assert!(
        matches!(cluster.expected_loss(), LossAssessment::None { .. }),
        "{}",
        cluster.expected_loss()
    );
}

#[test]
fn doctor_prints_the_table_with_what_it_found() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    cluster.append(&primary, "data/postgresql.conf", "fsync = off");
    cluster
        .sql(
            &primary,
            &[
                "CREATE ROLE etl LOGIN",
                "ALTER ROLE etl SET synchronous_commit = off",
                "SELECT pg_create_physical_replication_slot('backup', true)",
            ],
        )
        .unwrap();
    let config = cluster.file(&primary, "agent.yaml");
    let doctor = || {
        let output = std::process::Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["doctor", "--output", "json", "--config"])
            .arg(&config)
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let found: Vec<serde_json::Value> = serde_json::from_str(&text)
            .unwrap_or_else(|e| panic!("{e}: {text}{}", String::from_utf8_lossy(&output.stderr)));
        (output.status.code(), found)
    };
    let (code, found) = doctor();
    let row = |name: &str| {
        found.iter().find(|f| f["name"] == name).unwrap_or_else(|| panic!("no {name}: {found:#?}"))
    };
    for setting in quorate_pgdata::settings::known(major()).filter(|s| !s.name.contains('(')) {
        assert_ne!(row(setting.name)["verdict"], "wrong", "{:#}", row(setting.name));
    }
    assert_eq!(row("fsync")["verdict"], "mind", "{:#}", row("fsync"));
    assert!(row("fsync")["advice"].as_str().unwrap().contains("postgresql.conf:"));
    assert_eq!(row("backup")["verdict"], "right", "the slot retains too little to matter");
    let etl = row("synchronous_commit, role etl");
    assert!(etl["verdict"] == "wrong" && etl["advice"].as_str().unwrap().contains("RESET"));
    assert!(row("own certificate")["found"].as_str().unwrap().starts_with("expires at 4096"));
    let others = ["archive_command", "restore_command", "state", "data", "wall clock"];
    for name in ["suspend-aware clock", "who else may start it"].into_iter().chain(others) {
        assert_ne!(row(name)["verdict"], "wrong", "{:#}", row(name));
    }
    assert_eq!(code, Some(7), "a safety guarantee is broken");
    cluster.sql(&primary, &["ALTER ROLE etl RESET synchronous_commit"]).unwrap();
    assert_eq!(doctor().0, Some(6), "warnings remain");
}

/// A standby that cannot reload cannot be detached. It must still vote, or there is no quorum.
#[test]
fn a_standby_that_cannot_be_detached_still_votes() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let file = cluster.file("node-3", "data/postgresql.conf");
    let before = std::fs::read_to_string(&file).unwrap();
    cluster.append("node-3", "data/postgresql.conf", "max_conections = 300");
    cluster.until("the warning", 30, |v| v.engine_state() == ClusterState::Degraded);
    let refused = cluster.refusal("node-3").unwrap();
    assert!(refused.contains("configuration"), "{refused}");
    cluster.lab().kill("node-1", What::Host).unwrap();
    cluster.until("node-3 to vote", 60, |v| {
        let node = v.nodes.iter().find(|n| n.node.as_str() == "node-3");
        node.and_then(|n| n.report.as_ref())
            .is_some_and(|r| r.resource.trouble.contains("max_conections"))
    });
    // The end of its WAL is unknown, so an operator decides.
    let ask = ["plan", "--to", "node-2", "--accept-unknown-loss", "--output", "table"];
    cluster.until("a plan that accepts it", 60, |_| cluster.quorate(&ask).0 == 0);
    let plan = cluster.runs(&ask);
    let digest = plan.split_whitespace().nth(1).unwrap().to_owned();
    // node-2 is promoted, but no standby is left to acknowledge the test write.
    let (_, output, _) = cluster.quorate(&["execute", &digest, "--confirm", "node-1"]);
    assert!(output.contains("accepts writes on timeline"), "{output}");
    std::fs::write(file, before).unwrap();
    cluster.lab().heal("node-1").unwrap();
    assert_eq!(cluster.primary(), "node-2");
}

/// A rewind removes files that the source lacks, and copies those that it has.
#[test]
fn a_rewind_keeps_files_that_the_configuration_refers_to() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    std::fs::create_dir(cluster.file("node-1", "data/conf.d")).unwrap();
    cluster.append("node-1", "data/conf.d/own.conf", "work_mem = '7MB'");
    cluster.append("node-1", "data/postgresql.conf", "include_dir 'conf.d'");
    std::os::unix::fs::symlink("/etc/passwd", cluster.file("node-1", "data/server.crt")).unwrap();
    cluster.crash_diverged("node-1");
    cluster.steady();
    cluster.until_sql("node-1", "SELECT current_setting('work_mem')", "7MB");
    assert!(cluster.file("node-1", "data/server.crt").is_symlink());
}

/// An unreadable file must not clear the warnings from before the agent started.
#[test]
fn an_unreadable_warning_file_raises_a_durability_warning() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    cluster.lab().kill(&primary, What::Agent).unwrap();
    std::fs::write(cluster.file(&primary, "state/doubt.json"), "{\"epoch\":").unwrap();
    cluster.lab().heal(&primary).unwrap();
    let seen = cluster.until("the durability warning", 30, |v| durability_warning(v).is_some());
    assert!(
        durability_warning(&seen).unwrap().contains("doubt.json"),
        "{:?}",
        durability_warning(&seen)
    );
    // The warning clears when the older sessions have ended.
    cluster.steady();
}

/// Debian keeps the configuration outside the data directory. The agent must not create a
/// substitute.
#[test]
fn configuration_outside_the_data_directory_is_preserved() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let node = "node-3";
    cluster.lab().kill(node, What::Host).unwrap();
    let (etc, data) = (cluster.file(node, "etc"), cluster.file(node, "data"));
    std::fs::create_dir(&etc).unwrap();
    for name in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
        std::fs::rename(data.join(name), etc.join(name)).unwrap();
    }
    let lines = format!(
        "hba_file = '{0}/pg_hba.conf'\nident_file = '{0}/pg_ident.conf'\n\
         data_directory = '/nowhere'\nwork_mem = '7MB'",
        etc.display()
    );
    cluster.append(node, "etc/postgresql.conf", &lines);
    cluster.lab().heal(node).unwrap();
    cluster.until("the reason", 60, |v| {
        v.nodes
            .iter()
            .filter_map(|n| n.report.as_ref())
            .any(|r| r.resource.trouble.contains("set postgres.config_file"))
    });
    assert!(!data.join("postgresql.conf").exists(), "the agent created postgresql.conf");
    let config = cluster.file(node, "agent.yaml");
    let text = std::fs::read_to_string(&config).unwrap();
    let key = "  data_dir: data\n  config_file: etc/postgresql.conf\n";
    std::fs::write(&config, text.replacen("  data_dir: data\n", key, 1)).unwrap();
    cluster.lab().kill(node, What::Agent).unwrap();
    cluster.lab().heal(node).unwrap();
    cluster.until_sql(node, "SELECT current_setting('work_mem')", "7MB");
    cluster.steady();
    check_fixed(&mut cluster, node, "with its configuration elsewhere");
}

/// Neither names in another encoding nor role defaults may keep the agent from querying its server.
#[test]
fn encodings_and_role_defaults_do_not_break_health_checks() {
    let mut cluster = Cluster::start(quick());
    let epoch = cluster.steady_at("node-1").epoch;
    let ports = cluster.lab().postgres_ports().clone();
    let latin = |cluster: &Cluster, node: &str, statement: &str| {
        let port = ports[node];
        let place =
            format!("host=127.0.0.1 port={port} user=postgres dbname=latin client_encoding=UTF8");
        cluster.postgres_tries("psql", &["-v", "ON_ERROR_STOP=1", "-d", &place, "-c", statement])
    };
    let made =
        "create database latin encoding 'LATIN1' template template0 lc_collate 'C' lc_ctype 'C'";
    cluster.ok("node-1", made);
    for statement in [
        "create role \"m\u{fc}ller\" login",
        "alter role \"m\u{fc}ller\" set synchronous_commit = off",
    ] {
        let (done, output) = latin(&cluster, "node-1", statement);
        assert!(done, "{output}");
    }
    cluster.until("the role's warning", 30, |v| {
        durability_warning(v).is_some_and(|d| d.contains("ller"))
    });
    assert!(latin(&cluster, "node-1", "alter role \"m\u{fc}ller\" reset all").0);
    for node in crate::harness::NODES {
        let file = "alter system set log_directory = '/var/log/b\u{fc}ro'";
        cluster.client_sees("the database to replicate", 30, || latin(&cluster, node, file).0);
    }
    cluster.ok("node-1", "alter role all set default_transaction_isolation = 'serializable'");
    cluster.until("the warning to clear", 60, |v| durability_warning(v).is_none());
    cluster.lab().kill("node-2", What::Postgres).unwrap();
    cluster.steady();
    cluster.lab().kill("node-1", What::Host).unwrap();
    cluster.until("a new primary", 60, |v| v.epoch > epoch && v.primary.is_some());
    cluster.lab().heal("node-1").unwrap();
    cluster.steady();
}
