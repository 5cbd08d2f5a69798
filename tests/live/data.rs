//! Nodes with the wrong data: another cluster's, an older copy, or a manually promoted timeline. An
//! independent client counts the acknowledged rows.

use std::path::Path;

use quorate_lab::{Options, What};
use quorate_model::loss::LossAssessment;
use quorate_model::view::ClusterView;

use crate::harness::{Cluster, NODES, free_port, programs, quick, short_lease};

impl Cluster {
    /// Two operators declare that node's data authoritative.
    pub fn sign_history(&mut self, node: &str, attest: &str) {
        let order = self.directory.path().join("history.json").display().to_string();
        self.runs(&["node", "accept-data", node, "--attest", attest, "--sign", &order]);
        let (code, _, output) = self.quorate(&["node", "accept-data", "--with", &order]);
        assert_eq!(code, 3, "two operators are required: {output}");
        // The request is refused while a lease may be valid, and can be retried afterwards.
        let until = std::time::Instant::now() + std::time::Duration::from_secs(20);
        while let (code @ 1.., _, output) =
            self.quorate_as("second", &["node", "accept-data", "--with", &order])
        {
            assert!(
                code == 3 && output.contains("a lease is valid for another"),
                "{code}: {output}"
            );
            assert!(std::time::Instant::now() < until, "{output}");
        }
    }
}

/// Asserts that no role change since `before` claims zero data loss.
fn assert_no_claim_of_zero_loss(view: &ClusterView, before: &ClusterView) {
    let armed = |v: &ClusterView| -> Vec<_> {
        let reports = v.nodes.iter().filter_map(|n| n.report.clone());
        reports.filter_map(|r| Some((r.member.node, r.armed?))).collect()
    };
    let old: Vec<_> = armed(before).into_iter().map(|(_, a)| a.plan).collect();
    for (node, armed) in armed(view).into_iter().filter(|(_, a)| !old.contains(&a.plan)) {
        if let Some(LossAssessment::None { proof, .. }) = armed.loss {
            panic!("{node} reported none (proved): {proof}");
        }
    }
}

fn primary(view: &ClusterView) -> String {
    view.primary.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// Puts another cluster's database, with a higher timeline, in the data directory of an offline
/// node.
fn put_foreign(cluster: &Cluster, node: &str) {
    let data = cluster.dir(node).join("data");
    let kept = cluster.dir(node).join("data-before");
    std::fs::rename(&data, &kept).unwrap();
    let at = data.display().to_string();
    cluster.postgres("initdb", &["-D", &at, "-U", "postgres", "--data-checksums", "--auth=trust"]);
    cluster.postgres("pg_resetwal", &["-D", &at, "-l", "000000090000000A00000001"]);
    std::fs::write(data.join("theirs"), "of another cluster").unwrap();
}

#[test]
fn another_clusters_data_is_neither_deleted_nor_promoted() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    cluster
        .ok("node-1", "create table real(i int); insert into real select generate_series(1,500)");

    // With the primary up, the foreign database is reported and left untouched.
    cluster.lab().kill("node-3", What::Host).unwrap();
    put_foreign(&cluster, "node-3");
    cluster.lab().heal("node-3").unwrap();
    cluster.until("node-3 reports another cluster's data", 30, |v| {
        v.nodes.iter().any(|n| {
            n.node.as_str() == "node-3"
                && n.report.as_ref().is_some_and(|r| {
                    r.resource.trouble.contains("another cluster's data")
                        && matches!(
                            r.data_fault,
                            Some(quorate_model::DataFault::AnotherSystem { .. })
                        )
                })
        })
    });
    assert!(cluster.dir("node-3").join("data/theirs").exists(), "it was deleted");

    // The primary's host dies: the other standby has everything, and 1 of 2 of the set is no proof.
    cluster.lab().kill("node-1", What::Host).unwrap();
    let view = cluster.until("the primary is known to have failed", 30, |v| {
        v.nodes.iter().any(|n| {
            n.node.as_str() == "node-1" && n.verdict == quorate_model::state::Verdict::Failed
        })
    });
    assert_ne!(primary(&view), "node-3");
    // The host returns: the cluster fails over or the primary resumes, with all rows.
    cluster.lab().heal("node-1").unwrap();
    let writer = cluster.writer(60);
    assert_ne!(writer, "node-3");
    assert_eq!(cluster.count(&writer, "real"), 500);
    assert!(cluster.dir("node-3").join("data/theirs").exists(), "it was deleted");

    // Once an operator moves the foreign data away, the node is cloned.
    cluster.lab().kill("node-3", What::Host).unwrap();
    std::fs::rename(cluster.dir("node-3").join("data"), cluster.dir("node-3").join("foreign"))
        .unwrap();
    cluster.lab().heal("node-3").unwrap();
    cluster.steady();
}

#[test]
fn an_older_copy_of_the_data_has_no_position() {
    let mut cluster = Cluster::start(quick());
    let before = cluster.steady_at("node-1");
    // A backup of node-3.
    cluster.lab().kill("node-3", What::Host).unwrap();
    let (data, backup) = (cluster.dir("node-3").join("data"), cluster.dir("node-3").join("backup"));
    cluster.copy(&data, &backup);
    cluster.lab().heal("node-3").unwrap();
    cluster.steady();
    // node-2 is frozen: what is acknowledged now is on node-1 and node-3 alone.
    cluster.lab().freeze("node-2", What::Postgres, true).unwrap();
    cluster
        .ok("node-1", "create table real(i int); insert into real select generate_series(1,500)");
    // The high-water mark follows within about a second, and is in the node's report.
    let end: quorate_model::Lsn =
        cluster.ok("node-1", "select pg_current_wal_flush_lsn()")[0].parse().unwrap();
    cluster.until("node-3's high-water mark", 30, |v| {
        v.nodes.iter().any(|n| {
            n.node.as_str() == "node-3"
                && n.report.as_ref().and_then(|r| r.mark).is_some_and(|m| m.lsn >= end)
        })
    });
    cluster.lab().kill("node-3", What::Host).unwrap();
    cluster.lab().kill("node-1", What::Host).unwrap();
    std::fs::rename(&data, cluster.dir("node-3").join("data-after")).unwrap();
    std::fs::rename(&backup, &data).unwrap();
    cluster.lab().heal("node-2").unwrap();
    cluster.lab().heal("node-3").unwrap();
    let view = cluster.until("node-3 reports an older copy", 40, |v| {
        v.nodes.iter().any(|n| {
            n.node.as_str() == "node-3"
                && n.report.as_ref().is_some_and(|r| {
                    matches!(r.data_fault, Some(quorate_model::DataFault::Below { .. }))
                })
        })
    });
    assert_no_claim_of_zero_loss(&view, &before);
    // Whichever node ends up as primary has the rows.
    cluster.lab().heal("node-1").unwrap();
    let view = cluster.steady();
    assert_eq!(cluster.count(&primary(&view), "real"), 500, "{}", cluster.why_of(&view, "node-3"));
}

/// An older copy of the primary's data is run manually, on the same timeline, until its WAL is
/// longer. It must not be promoted, and no node may fetch its WAL.
#[test]
fn a_copy_run_manually_on_the_same_timeline_has_diverged() {
    let cluster = with_a_manually_run_copy(200_000, None);
    cluster.until("the finding", 20, |v| {
        v.nodes.iter().any(|n| {
            let found = n.report.iter().flat_map(|r| &r.resource.found);
            found.into_iter().any(|f| f.what.contains("is not the one this node had"))
        })
    });
}

/// If the copy's WAL is shorter, streaming would overwrite the evidence of divergence and keep the
/// changes that the copy had already applied.
#[test]
fn a_shorter_copy_run_manually_is_cloned_before_it_streams() {
    with_a_manually_run_copy(20, None);
}

/// The data is replaced after the agent has checked it and before the server opens it.
#[test]
fn a_copy_put_in_place_of_the_data_while_its_server_is_being_started_is_found_out() {
    let programs = tempfile::Builder::new().prefix("qt-").tempdir_in("/tmp").unwrap();
    programs_with_a_last_moment(programs.path());
    let cluster = with_a_manually_run_copy(20, Some(programs.path()));
    cluster.until("the finding", 20, |v| {
        v.nodes.iter().any(|n| {
            let found = n.report.iter().flat_map(|r| &r.resource.found);
            found.into_iter().any(|f| f.what.contains("the data directory was replaced"))
        })
    });
}

/// PostgreSQL's programs in `directory`, with a `postgres` that runs `directory`/first.sh before it
/// serves a data directory (`$2`): at the last moment before it opens anything.
pub fn programs_with_a_last_moment(directory: &Path) {
    let programs = programs().expect("the Debian package postgresql is installed");
    let for_all = || std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(directory, for_all()).unwrap();
    for program in std::fs::read_dir(&programs).unwrap().flatten() {
        let name = program.file_name();
        if name != "postgres" {
            std::os::unix::fs::symlink(program.path(), directory.join(name)).unwrap();
        }
    }
    let (first, real) = (directory.join("first.sh"), programs.join("postgres"));
    let script = format!(
        "#!/bin/sh\ncase \" $* \" in\n*\" -C \"* | *\" --\"* | *\" -V \"*) ;;\n\
         *) if [ -e {first} ]; then . {first}; fi ;;\nesac\nexec {real} \"$@\"\n",
        first = first.display(),
        real = real.display()
    );
    std::fs::write(directory.join("postgres"), script).unwrap();
    std::fs::set_permissions(directory.join("postgres"), for_all()).unwrap();
}

/// Replaces a node's data with a manually run copy while all hosts are down or, with `last_moment`,
/// just before its server starts.
fn with_a_manually_run_copy(rows: u32, last_moment: Option<&Path>) -> Cluster {
    let programs = last_moment.map(Path::to_owned).or(quick().postgres);
    let mut cluster = Cluster::start(Options { postgres: programs, ..quick() });
    let former = primary(&cluster.steady());
    let former = former.as_str();
    cluster.ok(former, "create table e as select generate_series(1,100)");
    let port = cluster.lab().postgres_ports()[former].to_string();
    let copies = cluster.directory.path().join("lab/copies");
    cluster.owned_directory(&copies);
    cluster.invariants.as_ref().expect("invariants are checked until the end").data_is_copied();
    let copy = copies.join("data");
    let directory = copy.display().to_string();
    let from = ["-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-c", "fast", "-D", &directory];
    cluster.postgres("pg_basebackup", &from);
    // Advance the high-water mark beyond the copy's WAL.
    let mark = |v: &ClusterView| {
        let node = v.nodes.iter().find(|n| n.node.as_str() == former);
        node.and_then(|n| n.report.as_ref()?.mark)
    };
    for round in 0..4 {
        let insert = format!(
            "insert into e select generate_series({round} * 100 + 101, {round} * 100 + 200)"
        );
        let before = mark(&cluster.until("a high-water mark", 10, |v| mark(v).is_some()));
        cluster.ok(former, &insert);
        // More WAL than the manual run writes when `rows` is small.
        cluster.ok(former, "select pg_logical_emit_message(true, 'x', repeat('y', 200000))");
        cluster.until("the high-water mark to advance", 30, |v| mark(v) > before);
    }
    cluster.lab().kill_plane().unwrap();
    for node in NODES {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    let manually = free_port();
    let line = format!(
        "-p {manually} -c unix_socket_directories={directory} -c synchronous_standby_names="
    );
    let log = format!("{directory}/by-hand.log");
    cluster.postgres("pg_ctl", &["-D", &directory, "-l", &log, "-o", &line, "-w", "start"]);
    let place = format!("host=127.0.0.1 port={manually} user=postgres dbname=postgres");
    let theirs = format!("create table foreign_rows as select generate_series(1,{rows})");
    cluster.postgres("psql", &[&place, "-c", &theirs]);
    cluster.postgres("pg_ctl", &["-D", &directory, "-m", "fast", "-w", "stop"]);
    let data = cluster.dir(former).join("data");
    let exchange = format!(
        "[ \"$2\" = {0} ] && [ -e {1} ] && rm -r {0} && mv {1} {0}\n",
        data.display(),
        copy.display()
    );
    match last_moment {
        Some(programs) => std::fs::write(programs.join("first.sh"), exchange).unwrap(),
        None => {
            std::fs::remove_dir_all(&data).unwrap();
            std::fs::rename(&copy, &data).unwrap();
        }
    }
    for node in NODES {
        cluster.lab().heal(node).unwrap();
    }
    cluster.lab().start_plane().unwrap();
    let view = cluster.steady();
    assert!(!copy.exists(), "nothing was exchanged");
    assert_ne!(primary(&view), former);
    for node in NODES {
        cluster.client_sees("every acknowledged row", 20, || cluster.count(node, "e") == 500);
        assert!(cluster.ask(node, "table foreign_rows").is_err(), "{node}");
    }
    cluster
}

/// A standby acknowledges WAL once it is flushed, replayed or not. An earlier snapshot of its
/// volume lacks that WAL and must not be promoted with "none (proved)".
#[test]
fn a_snapshot_of_a_standby_whose_replay_was_paused_is_an_older_copy() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    cluster.invariants.as_ref().unwrap().client_is_silent();
    cluster.ok("node-1", "create table e as select 1 as generate_series");
    cluster.client_sees("the table", 20, || cluster.ask("node-3", "table e").is_ok());
    cluster.ok("node-3", "checkpoint");
    cluster.ok("node-3", "select pg_wal_replay_pause()");
    let (data, snapshot) =
        (cluster.dir("node-3").join("data"), cluster.dir("node-3").join("before"));
    cluster.copy(&data, &snapshot);
    cluster.lab().kill("node-2", What::Host).unwrap();
    cluster.ok("node-1", "insert into e select generate_series(2,501)");
    let end: u64 = {
        let lsn = "select pg_current_wal_flush_lsn() - '0/0'::pg_lsn";
        cluster.ok("node-1", lsn)[0].parse().unwrap()
    };
    cluster.until("the high-water mark to cover all acknowledged WAL", 30, |v| {
        let node = v.nodes.iter().find(|n| n.node.as_str() == "node-3");
        node.and_then(|n| n.report.as_ref()?.mark).is_some_and(|mark| mark.lsn.0 >= end)
    });
    for node in ["node-1", "node-3"] {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&snapshot, &data).unwrap();
    let _ = std::fs::remove_file(data.join("postmaster.pid"));
    for node in ["node-3", "node-2"] {
        cluster.lab().heal(node).unwrap();
    }
    cluster.until("the older copy to be reported", 60, |v| {
        cluster.why_of(v, "node-3").contains("an older copy")
    });
    cluster.lab().heal("node-1").unwrap();
    cluster.steady();
    for node in NODES {
        cluster.client_sees("every acknowledged row", 30, || cluster.count(node, "e") == 501);
    }
}

/// If a segment that was acknowledged but not replayed is removed from `pg_wal`, the standby can
/// recover only up to that gap. It must not be promoted with "none (proved)".
#[test]
fn a_standby_that_lost_unreplayed_wal_is_not_a_candidate() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let invariants = cluster.invariants.as_ref().unwrap();
    invariants.client_is_silent();
    invariants.data_is_copied();
    cluster.ok("node-1", "create table e as select 1 as generate_series");
    cluster.client_sees("the table", 20, || cluster.ask("node-3", "table e").is_ok());
    cluster.ok("node-3", "select pg_wal_replay_pause()");
    cluster.lab().kill("node-2", What::Host).unwrap();
    let segment = || cluster.ok("node-1", "select pg_walfile_name(pg_current_wal_lsn())").remove(0);
    let mut segments = vec![];
    for row in 2..=5 {
        cluster.ok("node-1", &format!("insert into e values ({row})"));
        segments.push(segment());
        cluster.ok("node-1", "select pg_switch_wal()");
    }
    cluster.ok("node-1", "insert into e values (6)");
    std::fs::remove_file(cluster.dir("node-3").join("data/pg_wal").join(&segments[2])).unwrap();
    cluster.lab().kill("node-1", What::Host).unwrap();
    cluster.lab().heal("node-2").unwrap();
    cluster.until("the older copy to be reported", 60, |v| {
        cluster.why_of(v, "node-3").contains("an older copy")
    });
    cluster.lab().heal("node-1").unwrap();
    cluster.steady();
    for node in NODES {
        cluster.client_sees("every acknowledged row", 30, || cluster.count(node, "e") == 6);
    }
}

#[test]
fn a_manually_promoted_standby_is_stopped_and_its_timeline_is_ignored() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    cluster.ok("node-3", "select pg_promote(false)");
    cluster.until("the finding is reported", 20, |v| {
        v.nodes.iter().any(|n| {
            n.report.as_ref().is_some_and(|r| {
                r.resource.found.iter().any(|f| f.what.contains("without a lease"))
            })
        })
    });
    // The node is rewound or cloned automatically, and its diverged WAL is saved.
    let before = cluster.steady().epoch;
    assert_eq!(cluster.ok("node-3", "select pg_is_in_recovery()"), ["t"]);
    assert!(cluster.dir("node-3").join("state/forks").exists());

    // Again, with the agent down, and with writes that node-2 acknowledges meanwhile.
    cluster.lab().kill("node-3", What::Agent).unwrap();
    cluster.ok("node-3", "select pg_promote(true)");
    cluster.ok(
        "node-3",
        "set synchronous_commit=local; create table theirs as select generate_series(1,9)",
    );
    cluster
        .ok("node-1", "create table acked(i int); insert into acked select generate_series(1,555)");
    cluster.lab().kill("node-1", What::Host).unwrap();
    cluster.lab().heal("node-3").unwrap();
    cluster.client_sees("node-3's database is no primary any more", 30, || {
        cluster.ask("node-3", "select pg_is_in_recovery()").is_ok_and(|r| r == ["t"])
            || cluster.ask("node-3", "select 1").is_err()
    });
    cluster.lab().heal("node-1").unwrap();
    // The plane may not have noticed the outage yet.
    let view = cluster.until("a steady cluster in a newer epoch", 90, |v| {
        quorate_lab::measure::is_steady(v) && v.epoch > before
    });
    assert_ne!(primary(&view), "node-3");
    assert_eq!(cluster.count(&primary(&view), "acked"), 555);
    assert!(cluster.ask("node-3", "select * from theirs").is_err(), "the rogue timeline survived");
    assert_eq!(cluster.count("node-3", "acked"), 555);
    what_was_given_up_can_be_looked_up(&cluster, "node-3");
}

/// The node's last checkpoint is still the one it wrote as primary: the first checkpoint on a new
/// timeline comes minutes after promotion.
#[test]
fn a_manually_promoted_former_primary_is_detected_despite_its_old_checkpoint() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    cluster.runs(&["switchover", "--to", "node-2", "--confirm", "node-1"]);
    cluster.steady();
    cluster.lab().kill("node-1", What::Agent).unwrap();
    cluster.ok("node-1", "select pg_promote(true)");
    cluster.ok(
        "node-1",
        "set synchronous_commit=local; create table theirs as select generate_series(1,999)",
    );
    let data = cluster.dir("node-1").join("data").display().to_string();
    cluster.postgres("pg_ctl", &["-D", &data, "-m", "immediate", "-w", "stop"]);
    // The next primary's timeline gets the same ID as the rogue one.
    cluster.runs(&["switchover", "--to", "node-3", "--confirm", "node-2"]);
    cluster.ok("node-3", "create table acked as select generate_series(1,55)");
    cluster.lab().heal("node-1").unwrap();
    cluster.until("node-1 reports the manual promotion", 30, |v| {
        v.nodes.iter().filter_map(|n| n.report.as_ref()).any(|r| {
            r.member.node.as_str() == "node-1"
                && r.resource.found.iter().any(|f| f.what.contains("not by this node as primary"))
        })
    });
    cluster.steady();
    assert_eq!(cluster.count("node-1", "acked"), 55);
    assert!(cluster.ask("node-1", "select * from theirs").is_err(), "the rogue timeline survived");
}

fn what_was_given_up_can_be_looked_up(cluster: &Cluster, node: &str) {
    let json = |command: &str, more: &[&str]| -> serde_json::Value {
        let (output, code) =
            cluster.on_host(node, command, &[more, &["--output", "json"]].concat());
        assert_eq!(code, Some(0), "{output}");
        serde_json::from_str(&output).unwrap()
    };
    let diverged = json("diverged-wal list", &[]);
    let names: Vec<&str> =
        diverged.as_array().unwrap().iter().map(|f| f["name"].as_str().unwrap()).collect();
    // Saved WAL that starts at the end of WAL has no records, so its contents are unknown (exit 4).
    let commits = |name: &&&str| {
        let (output, code) =
            cluster.on_host(node, "diverged-wal show", &[**name, "--output", "json"]);
        let found: serde_json::Value = serde_json::from_str(&output).unwrap_or_default();
        code == Some(0) && found["commits"].as_array().is_some_and(|commits| !commits.is_empty())
    };
    let written = names.iter().find(commits).unwrap();
    let (output, code) =
        cluster.on_host(node, "diverged-wal show", &[written, "--output", "table"]);
    assert!(code == Some(0) && output.contains("committed transactions missing"), "{output}");
    let (output, _) = cluster.on_host(node, "diverged-wal prune", &["--older-than-days", "1"]);
    assert!(output.contains("nothing to remove"), "{output}");
    let (output, code) = cluster.on_host(node, "diverged-wal prune", &[written]);
    assert!(code == Some(0) && output.contains("removed"), "{output}");
    assert_eq!(json("diverged-wal list", &[]).as_array().unwrap().len(), names.len() - 1);
}

#[test]
fn asynchronous_a_rogue_primary_acknowledges_no_writes() {
    let cluster = Cluster::start(Options { synchronous_standbys: 0, ..quick() });
    cluster.steady_at("node-1");
    cluster.ok("node-1", "create table e(i int)");
    cluster.client_sees("the table on node-3", 10, || cluster.ask("node-3", "table e").is_ok());
    cluster.ok("node-3", "select pg_promote(false)");
    cluster.until("it was found and stopped", 20, |v| {
        v.nodes.iter().any(|n| n.report.as_ref().is_some_and(|r| !r.resource.found.is_empty()))
    });
    assert!(cluster.ask("node-3", "insert into e values (1)").is_err());
    cluster.ok("node-1", "insert into e values (2)");
    cluster.steady();
    assert_eq!(cluster.count("node-3", "e"), cluster.count("node-1", "e"));
}

#[test]
fn a_node_with_a_restored_store_gets_a_new_identity() {
    let mut cluster = Cluster::start(quick());
    let before = cluster.steady_at("node-1");
    let member = |v: &ClusterView| {
        v.nodes
            .iter()
            .find(|n| n.node.as_str() == "node-3")
            .and_then(|n| n.report.as_ref())
            .map(|r| r.member.clone())
    };
    let former = member(&before);
    cluster.lab().kill("node-3", What::Host).unwrap();
    let (node, backup) = (cluster.dir("node-3"), cluster.directory.path().join("backup"));
    cluster.copy(&node, &backup);
    cluster.lab().heal("node-3").unwrap();
    cluster.steady();
    // Wait for more writes to its store, which its peers learn about.
    cluster.ok("node-1", "create table e as select generate_series(1,1000)");
    let writes = |v: &ClusterView| {
        let node = v.nodes.iter().find(|n| n.node.as_str() == "node-3");
        node.and_then(|n| n.report.as_ref()).map_or(0, |r| r.vote.writes)
    };
    let first = writes(&cluster.steady());
    cluster.until("its store was written again and again", 60, |v| writes(v) > first + 5);
    // State and data are restored together.
    cluster.lab().kill("node-3", What::Host).unwrap();
    std::fs::remove_dir_all(&node).unwrap();
    std::fs::rename(&backup, &node).unwrap();
    cluster.lab().heal("node-3").unwrap();
    cluster.until("node-3 has a new identity", 40, |v| member(v).is_some() && member(v) != former);
}

#[test]
fn asynchronous_a_manually_restarted_server_does_not_write_without_a_lease() {
    let cluster = Cluster::start(Options { synchronous_standbys: 0, ..short_lease() });
    cluster.steady_at("node-1");
    cluster.ok("node-1", "create table e(i int primary key)");
    let (data, log) =
        (cluster.dir("node-1").join("data"), cluster.dir("node-1").join("by-hand.log"));
    let (data, log) = (data.display().to_string(), log.display().to_string());
    cluster.postgres("pg_ctl", &["-D", &data, "-m", "fast", "-w", "stop"]);
    cluster.until("node-1 reports that it is stopped", 20, |v| {
        v.nodes.iter().any(|n| {
            n.node.as_str() == "node-1"
                && n.report.as_ref().is_some_and(|r| r.resource.state.word() == "stopped")
        })
    });
    // Restart with the previous options, as a systemd unit would. This may fail if the agent kills
    // the new server first.
    let manually = cluster.postgres_tries("pg_ctl", &["-D", &data, "-l", &log, "-w", "restart"]);
    let output = std::fs::read_to_string(&log).unwrap_or_default();
    println!("{manually:?}: {output}");
    // Only a server started by the agent may accept writes, so no acknowledged write is lost.
    let mut acknowledged = vec![];
    let until = std::time::Instant::now() + std::time::Duration::from_secs(60);
    let mut number = 0;
    while acknowledged.len() < 20 {
        assert!(std::time::Instant::now() < until, "no writes any more");
        number += 1;
        for node in ["node-1", "node-2", "node-3"] {
            let insert = format!("insert into e values ({number}) on conflict do nothing");
            if cluster.ask(node, &insert).is_ok() {
                acknowledged.push(number);
                break;
            }
        }
    }
    // A process that was killed before it logged anything need not be reported.
    // Nor need one that came up in the middle of the agent's own start, and so as a standby, or
    // that lost the lock file to the agent's server.
    let met_agents_start = ["entering standby mode", "\"postmaster.pid\" already exists"];
    if (manually.0 || !output.is_empty()) && !met_agents_start.iter().any(|it| output.contains(it))
    {
        cluster.until("the finding is reported", 20, |v| {
            let mut reports = v.nodes.iter().filter_map(|n| n.report.as_ref());
            reports.any(|r| r.resource.found.iter().any(|f| f.what.contains("did not start")))
        });
    }
    let view = cluster.steady();
    let kept = cluster.ok(&primary(&view), "select i from e");
    for number in &acknowledged {
        assert!(kept.contains(&number.to_string()), "{number} was acknowledged and is gone");
    }
}

#[test]
fn a_manually_restarted_standby_is_managed_by_the_agent_again() {
    let cluster = Cluster::start(quick());
    cluster.steady();
    let (data, log) =
        (cluster.dir("node-3").join("data"), cluster.dir("node-3").join("by-hand.log"));
    let (data, log) = (data.display().to_string(), log.display().to_string());
    // Its agent starts it again as well, and may be the first.
    let restart = ["-D", &data, "-l", &log, "-m", "fast", "-w", "restart"];
    let manually = (0..10).any(|_| {
        cluster.steady();
        cluster.postgres_tries("pg_ctl", &restart).0
    });
    assert!(manually, "its agent was always the first");
    cluster.steady();
    let read = |name| std::fs::read_to_string(cluster.dir("node-3").join(name)).unwrap_or_default();
    crate::harness::comes_true("the agent's record to name the running server", 60, || {
        let (record, lock) = (read("state/server.json"), read("data/postmaster.pid"));
        lock.lines().next().is_some_and(|pid| record.contains(&format!("\"pid\":{pid}")))
    });
}

#[test]
fn two_operators_choose_the_authoritative_data_after_every_node_was_restored() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let writer = cluster.writer(60);
    cluster.ok(&writer, "create table e as select generate_series(1,100)");
    // A backup of the primary, taken while everything is stopped; then the cluster goes on.
    let nodes = ["node-1", "node-2", "node-3"];
    for node in nodes {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    let backup = cluster.directory.path().join("backup");
    cluster.copy(&cluster.dir(&writer).join("data"), &backup);
    for node in nodes {
        cluster.lab().heal(node).unwrap();
    }
    cluster.steady();
    let writer = cluster.writer(60);
    cluster.ok(&writer, "insert into e select generate_series(1,5000)");
    let end: quorate_model::Lsn =
        cluster.ok(&writer, "select pg_current_wal_flush_lsn()")[0].parse().unwrap();
    let marked = |v: &ClusterView| {
        v.nodes.iter().all(|n| n.report.as_ref().and_then(|r| r.mark).is_some_and(|m| m.lsn >= end))
    };
    let before = cluster.until("every node's high-water mark", 60, marked);
    // All three get the backup.
    for node in nodes {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    for node in nodes {
        let data = cluster.dir(node).join("data");
        std::fs::rename(&data, cluster.dir(node).join("data-after")).unwrap();
        cluster.copy(&backup, &data);
    }
    for node in nodes {
        cluster.lab().heal(node).unwrap();
    }
    // An older copy of a primary, so it also looks like data that was opened for writing.
    let view = cluster.until("no node has a position", 60, |v| {
        v.nodes.iter().all(|n| n.report.as_ref().is_some_and(|r| r.data_fault.is_some()))
    });
    assert_no_claim_of_zero_loss(&view, &before);
    // There is no automatic failover; two operators declare the authoritative data.
    cluster.sign_history(&writer, "restored from the backup of this morning");
    let holder = cluster.writer(90);
    assert_eq!(holder, writer);
    assert_eq!(cluster.count(&holder, "e"), 100);
}

/// After `pg_resetwal`, the former primary has the highest LSN, on its own timeline and above its
/// high-water mark, but the contents of its WAL are gone.
#[test]
fn a_node_whose_wal_was_reset_has_no_position() {
    let mut cluster = Cluster::start(quick());
    let before = cluster.steady();
    let writer = cluster.writer(60);
    cluster.ok(&writer, "create table real(i int)");
    cluster.ok(&writer, "insert into real select generate_series(1,500)");
    let nodes = ["node-1", "node-2", "node-3"];
    for node in nodes {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    let data = cluster.dir(&writer).join("data");
    std::fs::remove_file(data.join("postmaster.pid")).unwrap();
    cluster.postgres("pg_resetwal", &["-f", "-D", &data.display().to_string()]);
    for node in nodes {
        cluster.lab().heal(node).unwrap();
    }
    let view = cluster.until("it has no position, and why", 60, |v| {
        v.nodes.iter().filter_map(|n| n.report.as_ref()).any(|r| {
            r.member.node.as_str() == writer
                && matches!(r.data_fault, Some(quorate_model::DataFault::RoguePrimary { .. }))
                && r.resource.found.iter().any(|f| f.what.contains("pg_resetwal"))
        })
    });
    assert_no_claim_of_zero_loss(&view, &before);
}

/// A copy of the data that is started on the same host is a second writer.
#[test]
fn a_copy_that_accepts_writes_elsewhere_is_reported_and_left_running() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let node = if cluster.writer(60) == "node-3" { "node-2" } else { "node-3" };
    cluster.lab().kill(node, What::Host).unwrap();
    let copy = cluster.directory.path().join("copy");
    cluster.copy(&cluster.dir(node).join("data"), &copy);
    cluster.lab().heal(node).unwrap();
    cluster.steady();
    for name in ["postmaster.pid", "standby.signal"] {
        let _ = std::fs::remove_file(copy.join(name));
    }
    let data = copy.display().to_string();
    let log = format!("{data}/by-hand.log");
    let port = free_port();
    let line = format!("-p {port} -c unix_socket_directories={data}");
    cluster.postgres("pg_ctl", &["-D", &data, "-l", &log, "-o", &line, "-w", "start"]);
    let seen = cluster.until("the copy", 30, |v| {
        v.state == quorate_model::state::ClusterState::Critical
            && cluster.why_of(v, node).contains("accepts writes on a copy")
    });
    assert!(cluster.why_of(&seen, node).contains(&format!("port {port}")));
    cluster.postgres("pg_ctl", &["-D", &data, "-m", "fast", "-w", "stop"]);
    cluster.steady();
}
