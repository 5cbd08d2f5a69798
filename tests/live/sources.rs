//! Every setting in the agent's table, from every possible source, on primary and standby. Either
//! the right value is in effect, or the problem is reported and data loss is unknown.

use quorate_lab::What;
use quorate_lab::measure::Event;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::loss::LossAssessment;
use quorate_model::state::ClusterState;
use quorate_model::wording::PartName;
use quorate_pgdata::settings::{Kind, READ_ONLY, Setting, Want};

use crate::harness::{Cluster, NODES, durability_warning, nothing_lost, quick};

/// The major version of the PostgreSQL under test.
pub fn major() -> u32 {
    let postgres = crate::harness::programs().expect("PostgreSQL").join("postgres");
    let output = std::process::Command::new(postgres).arg("--version").output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    output
        .split(|c: char| !c.is_ascii_digit())
        .find_map(|word| word.parse().ok())
        .expect("a version")
}

/// Where a server's own setting can come from while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// `postgresql.conf`.
    File,
    /// A file that `postgresql.conf` includes.
    Included,
    /// ALTER SYSTEM.
    System,
    /// A line appended to `postgresql.auto.conf` manually.
    SystemFileEdit,
    /// ALTER SYSTEM RESET, which removes the agent's line so that a file's value would win.
    SystemReset,
}

impl Source {
    const ALL: [Self; 5] =
        [Self::File, Self::Included, Self::System, Self::SystemFileEdit, Self::SystemReset];

    fn file(self) -> &'static str {
        match self {
            Self::File => "data/postgresql.conf",
            Self::Included => "data/conf.d/site.conf",
            Self::System | Self::SystemFileEdit | Self::SystemReset => "data/postgresql.auto.conf",
        }
    }

    /// Sets the parameter in this source, and reloads.
    fn set(self, cluster: &mut Cluster, node: &str, name: &str, value: &str) {
        match self {
            Self::File | Self::Included | Self::SystemFileEdit => {
                cluster.append(node, self.file(), &format!("{name} = '{value}'"));
            }
            Self::System => alter(cluster, node, &format!("SET {name} = '{value}'")),
            Self::SystemReset => alter(cluster, node, &format!("RESET {name}")),
        }
        reload(cluster, node);
    }
}

const WRITABLE: &str = "SET default_transaction_read_only = off";

fn alter(cluster: &mut Cluster, node: &str, change: &str) {
    cluster.sql(node, &[WRITABLE, &format!("ALTER SYSTEM {change}")]).unwrap();
}

/// Reloads, and waits until the server has read its files.
fn reload(cluster: &mut Cluster, node: &str) {
    let before = cluster.sql(node, &["SELECT pg_conf_load_time()"]).unwrap();
    cluster.sql(node, &["SELECT pg_reload_conf()"]).unwrap();
    let read = format!("SELECT (pg_conf_load_time() > '{before}')::text");
    cluster.until_sql(node, &read, "true");
}

/// Makes `postgresql.conf` include a directory, as Debian's does.
fn include(cluster: &Cluster, node: &str) {
    std::fs::create_dir(cluster.file(node, "data/conf.d")).unwrap();
    cluster.append(node, Source::Included.file(), "");
    cluster.append(node, Source::File.file(), "include_dir 'conf.d'");
}

/// A value that must never take effect.
fn wrong_value(setting: &Setting) -> String {
    match (setting.name, setting.want) {
        ("recovery_target", _) => "immediate".into(),
        ("recovery_target_time", _) => "2020-01-01".into(),
        ("recovery_target_xid", _) => "3".into(),
        ("recovery_target_lsn", _) => "0/1".into(),
        ("recovery_target_timeline", _) => "current".into(),
        ("wal_level", _) => "minimal".into(),
        ("wal_receiver_timeout", _) => "10min".into(),
        // The minimum: the server does not start with a lower value.
        ("max_locks_per_transaction", _) => "10".into(),
        (_, Want::Is("on")) => "off".into(),
        (_, Want::Is("off")) => "on".into(),
        (_, Want::Is("")) => "/tmp/other".into(),
        (_, Want::Is(_)) => "30s".into(),
        (_, Want::OneOf(_)) => "off".into(),
        (_, Want::AtLeast(_)) => "1".into(),
        (_, Want::Port) => "1".into(),
        (_, Want::SocketDir | Want::DataDir) => "/nowhere".into(),
        ("primary_conninfo", Want::Ordered) => "host=192.0.2.1".into(),
        ("primary_slot_name", Want::Ordered) => "x".into(),
        ("synchronous_standby_names", Want::Ordered) => "".into(),
        ("restore_command", Want::Ordered) => "false".into(),
        ("synchronized_standby_slots", Want::Ordered) => "nobody".into(),
        ("wal_retrieve_retry_interval", Want::Ordered) => "1h".into(),
        (name, Want::Ordered) => panic!("no wrong value for {name} is known here"),
    }
}

fn fixed() -> Vec<&'static Setting> {
    quorate_pgdata::settings::known(major()).filter(|s| s.kind == Kind::Fixed).collect()
}

pub fn check_fixed(cluster: &mut Cluster, node: &str, when: &str) {
    let config = quorate_config::AgentConfig::read(&cluster.file(node, "agent.yaml")).unwrap();
    let config = config.postgres.unwrap();
    for setting in fixed() {
        let sql = format!("SELECT setting FROM pg_settings WHERE name = '{}'", setting.name);
        let found = cluster.sql(node, &[&sql]).unwrap();
        assert!(
            setting.is_right(&config, &found),
            "{when}, {node}: {} is {found}, wanted {}",
            setting.name,
            setting.wanted(&config)
        );
    }
}

#[test]
fn no_source_beats_a_fixed_setting_on_either_role() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let nodes = NODES;
    let lines: Vec<String> =
        fixed().iter().map(|s| format!("{} = '{}'", s.name, wrong_value(s))).collect();
    for node in nodes {
        include(&cluster, node);
        for file in [Source::File, Source::Included].map(Source::file) {
            cluster.append(node, file, &lines.join("\n"));
        }
    }
    for node in nodes {
        cluster.sql(node, &["SELECT pg_reload_conf()"]).unwrap();
    }
    // ALTER SYSTEM rejects some values; those are appended to the file manually.
    for node in nodes {
        let mut taken = vec![];
        for setting in fixed().into_iter().filter(|s| s.name != "data_directory") {
            let sql = format!("ALTER SYSTEM SET {} = '{}'", setting.name, wrong_value(setting));
            if cluster.sql(node, &[&sql]).is_ok() {
                taken.push(setting.name);
            }
        }
        assert!(taken.len() + 3 > fixed().len(), "{taken:?}");
        let refused = fixed().into_iter().filter(|s| !taken.contains(&s.name));
        for setting in refused {
            let line = format!("{} = '{}'", setting.name, wrong_value(setting));
            cluster.append(node, Source::SystemFileEdit.file(), &line);
        }
        cluster.sql(node, &["SELECT pg_reload_conf()"]).unwrap();
    }
    for node in nodes {
        check_fixed(&mut cluster, node, "after a reload");
    }
    // Also after a restart, as standby and as primary.
    for node in nodes.iter().filter(|n| **n != primary) {
        cluster.lab().kill(node, What::Postgres).unwrap();
        cluster.until_sql(node, "SELECT status FROM pg_stat_wal_receiver", "streaming");
        check_fixed(&mut cluster, node, "after a restart as standby");
    }
    nothing_lost(&cluster.once(Event::Kill));
    cluster.steady();
    for node in nodes {
        check_fixed(&mut cluster, node, "after a failover");
    }
}

#[test]
fn a_managed_setting_is_reverted_from_every_source() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    for node in NODES {
        include(&cluster, node);
        reload(&mut cluster, node);
        // The agent leaves `synchronized_standby_slots` alone unless standbys synchronise slots.
        let ordered = |s: &&quorate_pgdata::settings::Setting| {
            s.kind == Kind::Moving && s.name != "synchronized_standby_slots"
        };
        for setting in quorate_pgdata::settings::known(major()).filter(ordered) {
            let name = setting.name;
            let sql = format!("SELECT setting FROM pg_settings WHERE name = '{name}'");
            let ordered = cluster.sql(node, &[&sql]).unwrap();
            for source in Source::ALL {
                println!("{node}: {name} by {source:?}");
                source.set(&mut cluster, node, name, &wrong_value(setting));
                cluster.until_sql(node, &sql, &ordered);
                // A source that overrides the agent's line was briefly in effect.
                if name == "synchronous_standby_names"
                    && node == primary
                    && !matches!(source, Source::File | Source::Included)
                {
                    let seen = cluster.until("a durability warning", 20, |v| {
                        durability_warning(v).is_some()
                            && v.engine_state() == ClusterState::Degraded
                    });
                    assert!(
                        durability_warning(&seen)
                            .unwrap()
                            .contains("synchronous_standby_names was \"\"")
                    );
                    assert!(matches!(cluster.expected_loss(), LossAssessment::Unknown { .. }));
                    // The warning clears once no older transaction runs and all WAL is flushed.
                    cluster.until("the warning to clear", 60, |v| durability_warning(v).is_none());
                }
            }
        }
    }
    cluster.steady();
    let proved = cluster.expected_loss();
    assert!(matches!(proved, LossAssessment::None { .. }), "{proved}");
}

/// Ways to make a session's commits asynchronous: the statement, its reset, and the text that the
/// warning must contain.
fn session_sources(setting: &Setting) -> Vec<(&'static str, &'static str, &'static str)> {
    match setting.name {
        "synchronous_commit (role, database)" => vec![
            (
                "ALTER ROLE etl SET synchronous_commit = off",
                "ALTER ROLE \"etl\" RESET synchronous_commit",
                "for role etl",
            ),
            (
                "ALTER DATABASE logs SET synchronous_commit = local",
                "ALTER DATABASE \"logs\" RESET synchronous_commit",
                "for database logs",
            ),
            (
                "ALTER ROLE etl IN DATABASE logs SET synchronous_commit = remote_write",
                "ALTER ROLE \"etl\" IN DATABASE \"logs\" RESET synchronous_commit",
                "for role etl in database logs",
            ),
            (
                "ALTER ROLE ALL SET synchronous_commit = off",
                "ALTER ROLE ALL RESET synchronous_commit",
                "for all roles",
            ),
        ],
        "synchronous_commit (subscription)" => vec![(
            "ALTER SUBSCRIPTION feed ENABLE",
            "ALTER SUBSCRIPTION \"feed\" SET (synchronous_commit = on)",
            "for subscription feed in database postgres",
        )],
        // A server-wide setting, tested below.
        READ_ONLY => vec![],
        name => panic!("no input for {name} is known here"),
    }
}

/// Settings of roles, databases and subscriptions are replicated, and can only be changed on the
/// primary.
#[test]
fn asynchronous_commit_overrides_are_reported_with_a_hint() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let subscription = "CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=1' PUBLICATION p \
        WITH (connect = false, slot_name = 'feed')";
    let new = ["CREATE ROLE etl LOGIN", "CREATE DATABASE logs", subscription];
    cluster.sql(&primary, &new).unwrap();
    // A session that an override never applied to does not keep the warning from clearing.
    let port = cluster.lab().postgres_ports()[&primary];
    let way = format!("host=127.0.0.1 port={port} user=postgres dbname=postgres");
    let (monitor, connection) =
        cluster.runtime.block_on(tokio_postgres::connect(&way, tokio_postgres::NoTls)).unwrap();
    cluster.runtime.spawn(connection);
    let mut monitor = Some(monitor);
    let guarded = quorate_pgdata::settings::known(major()).filter(|s| s.kind == Kind::Guarded);
    for (set, reset, whose) in guarded.flat_map(session_sources) {
        cluster.sql(&primary, &[set]).unwrap();
        let seen = cluster.until(whose, 20, |v| {
            v.engine_state() == ClusterState::Degraded
                && durability_warning(v).is_some_and(|d| d.contains(whose))
        });
        assert!(seen.why.contains("durability warning on"), "{}", seen.why);
        let assessment = cluster.expected_loss();
        assert!(
            matches!(assessment, LossAssessment::Unknown { .. })
                && assessment.reason().contains(&format!("hint: run {reset}")),
            "{assessment}"
        );
        let output = cluster.runtime.block_on(cluster.client.call(&CallRequest::Verify)).unwrap();
        let CallReply::Verified { parts, .. } = output else { panic!("{output:?}") };
        assert!(parts.iter().any(|(name, held, _)| *name == PartName::Loss && !held), "{parts:?}");
        cluster.sql(&primary, &[reset]).unwrap();
        if whose == "for all roles" {
            cluster.until("the oldest session is named", 20, |v| {
                durability_warning(v)
                    .is_some_and(|d| d.contains("oldest: postgres on postgres (hint: "))
            });
            monitor = None;
        }
        cluster.steady();
    }
    assert!(monitor.is_none(), "the session stayed open until the last override");
}

/// The server-wide guarded setting, `default_transaction_read_only`.
#[test]
fn a_read_only_server_is_reported_from_every_source_on_primary_and_standby() {
    let mut cluster = Cluster::start(quick());
    let (primary, [standby, _]) = cluster.others();
    for node in [&primary, &standby] {
        include(&cluster, node);
        for source in Source::ALL.into_iter().filter(|s| *s != Source::SystemReset) {
            println!("{node}: {READ_ONLY} by {source:?}");
            let before = std::fs::read_to_string(cluster.file(node, source.file())).unwrap();
            source.set(&mut cluster, node, READ_ONLY, "on");
            let (state, output) = if *node == primary {
                (ClusterState::Critical, "clients' writes are refused")
            } else {
                (ClusterState::Degraded, "would reject writes if promoted")
            };
            let view = cluster.until(output, 30, |v| {
                v.state == state
                    && (v.why.contains(output) || cluster.why_of(v, node).contains(output))
            });
            let words = format!("{} {}", view.why, cluster.why_of(&view, node));
            let hint = match source {
                Source::File | Source::Included => "set it to off there; SELECT pg_reload_conf()",
                _ => "run ALTER SYSTEM RESET",
            };
            assert!(
                words.contains(READ_ONLY) && words.contains(&format!("hint: {hint}")),
                "{words}"
            );
            std::fs::write(cluster.file(node, source.file()), before).unwrap();
            reload(&mut cluster, node);
            cluster.steady();
        }
    }
    nothing_lost(&cluster.once(Event::Switchover));
}
