//! Replication connections that acknowledge commits under the name of an offline standby. Commits
//! wait for both standbys here; otherwise the offline one would leave the synchronous set.

use std::process::{Child, Command};

use quorate_lab::{Options, What};
use quorate_model::loss::LossAssessment;

use crate::data::programs_with_a_last_moment;
use crate::harness::{Cluster, as_user, durability_warning, quick, signal};

/// A child process that is killed when the test ends, even if it fails.
struct Process(Child);

impl Process {
    fn end(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

impl Cluster {
    /// Kills a standby's host and waits until its connection is gone. Returns the primary and that
    /// standby.
    fn member_away(&mut self) -> (String, String) {
        let primary = self.primary();
        let away = if primary == "node-3" { "node-2" } else { "node-3" };
        self.lab().kill(away, What::Host).unwrap();
        let gone =
            format!("SELECT count(*) FROM pg_stat_replication WHERE application_name = '{away}'");
        self.until_sql(&primary, &gone, "0");
        (primary, away.to_owned())
    }
    fn await_warning(&self, away: &str) {
        let seen = self
            .until("a warning", 30, |v| durability_warning(v).is_some_and(|d| d.contains(away)));
        let why = durability_warning(&seen).unwrap();
        assert!(why.contains("that node's agent has not verified it"), "{why}");
        let assessment = self.expected_loss();
        assert!(matches!(&assessment, LossAssessment::Unknown { .. }), "{assessment}");
    }
    fn warning_ends(&mut self, away: &str) {
        self.lab().heal(away).unwrap();
        self.until("the warning to clear", 60, |v| durability_warning(v).is_none());
        self.steady();
        assert!(
            matches!(self.expected_loss(), LossAssessment::None { .. }),
            "{}",
            self.expected_loss()
        );
    }
}

#[test]
fn a_receiver_named_like_an_offline_standby_raises_a_durability_warning() {
    let mut cluster = Cluster::start(Options { synchronous_standbys: 2, ..quick() });
    let (primary, away) = cluster.member_away();
    let port = cluster.lab().postgres_ports()[&primary];
    let directory = cluster.directory.path().join("received");
    std::fs::create_dir(&directory).unwrap();
    // The server compares names without regard to case.
    let name = away.to_uppercase();
    let mut receiver = Command::new(cluster.program("pg_receivewal"));
    receiver.arg("--synchronous").arg("--directory").arg(&directory).arg("--dbname");
    receiver.arg(format!("host=127.0.0.1 port={port} user=postgres application_name={name}"));
    let mut receiver = Process(receiver.spawn().unwrap());
    cluster.await_warning(&name);
    receiver.end();
    cluster.warning_ends(&away);
}

#[test]
fn a_standby_copy_without_an_agent_raises_a_durability_warning() {
    let mut cluster = Cluster::start(Options { synchronous_standbys: 2, ..quick() });
    let (_, away) = cluster.member_away();
    let copy = cluster.dir(&away).join("copy");
    cluster.copy(&cluster.dir(&away).join("data"), &copy);
    std::fs::remove_file(copy.join("postmaster.pid")).unwrap();
    let mut server = Command::new(cluster.program("postgres"));
    server.arg("-D").arg(&copy).args(["-c", "listen_addresses=", "-c", "hot_standby=off", "-c"]);
    server.arg(format!("unix_socket_directories={}", copy.display()));
    as_user(&mut server);
    let mut server = Process(server.spawn().unwrap());
    cluster.await_warning(&away);
    server.end();
    cluster.warning_ends(&away);
}

/// A former primary returns with WAL that the new primary never had. PostgreSQL accepts such a
/// standby, and its flush LSN would acknowledge commits that it does not have.
#[test]
fn diverged_wal_acknowledges_no_commit() {
    let programs = tempfile::Builder::new().prefix("qt-").tempdir_in("/tmp").unwrap();
    programs_with_a_last_moment(programs.path());
    let mut cluster =
        Cluster::start(Options { postgres: Some(programs.path().to_owned()), ..quick() });
    let epoch = cluster.steady_at("node-1").epoch;
    cluster.ok("node-1", "create table e(i int)");
    cluster.invariants.as_ref().unwrap().client_is_silent();
    // Make its recovery take a moment, and start a new segment.
    cluster.ok("node-1", "checkpoint");
    cluster.ok("node-1", "create table long as select generate_series(1, 300000) i");
    cluster.ok("node-1", "select pg_switch_wal()");
    // No standby receives the WAL written from here on.
    for sender in
        cluster.ok("node-1", "select pid from pg_stat_replication where state <> 'startup'")
    {
        signal("STOP", &sender);
    }
    let more = "select pg_logical_emit_message(true, 'x', repeat('y', 4000000))";
    cluster.ok("node-1", &format!("set synchronous_commit = local; {more}"));
    cluster.lab().kill("node-1", What::Host).unwrap();
    let moved = cluster.until("a new primary", 60, |v| v.epoch > epoch && v.primary.is_some());
    let primary = moved.primary.unwrap().to_string();
    let other = if primary == "node-2" { "node-3" } else { "node-2" };
    cluster.client_sees("the new primary accepts writes", 60, || {
        cluster.ask(&primary, "insert into e values (1)").is_ok()
    });
    // From here on, only the returning node could acknowledge a commit.
    cluster.lab().freeze(other, What::Postgres, true).unwrap();
    let held = programs.path().join("held");
    let data = cluster.dir("node-1").join("data");
    // Stop its startup process as soon as recovery begins. The shell execs the server.
    let first = format!(
        "[ \"$2\" = {} ] && ( ( until [ -s {held} ]; do for c in $(cat /proc/$$/task/$$/children); do \
         case \"$(tr '\\0' ' ' < /proc/$c/cmdline)\" in *startup*) kill -STOP $c && echo $c > {held};; \
         esac; done; done ) 2>/dev/null & )\n",
        data.display(),
        held = held.display()
    );
    let for_all = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    std::fs::set_permissions(programs.path(), for_all).unwrap();
    std::fs::write(programs.path().join("first.sh"), first).unwrap();
    cluster.lab().heal("node-1").unwrap();
    // The server starts while the agent learns its upstream.
    cluster.client_sees("primary_conninfo is set", 60, || {
        let auto = std::fs::read_to_string(data.join("postgresql.auto.conf")).unwrap_or_default();
        held.exists() && auto.contains("primary_conninfo = 'host=")
    });
    cluster.lab().freeze("node-1", What::Agent, true).unwrap();
    // The agent may have been frozen between writing the file and reloading it.
    let postmaster = std::fs::read_to_string(data.join("postmaster.pid")).unwrap();
    signal("HUP", postmaster.lines().next().unwrap());
    let port = cluster.lab().postgres_ports()[&primary];
    let place = format!("host=127.0.0.1 port={port} user=postgres dbname=postgres");
    let mut client = Command::new(cluster.program("psql"));
    client.args([&place, "-c", "insert into e values (2)"]);
    let client = std::cell::RefCell::new(Process(client.spawn().unwrap()));
    let ended = || client.borrow_mut().0.try_wait().unwrap();
    // The agent's own write may be waiting too.
    let waits = "select count(*) from pg_stat_activity \
        where wait_event = 'SyncRep' and application_name = 'psql'";
    cluster.client_sees("a commit that waits", 20, || cluster.ok(&primary, waits) == ["1"]);
    signal("CONT", std::fs::read_to_string(&held).unwrap().trim());
    let log = || std::fs::read_to_string(data.with_extension("log")).unwrap_or_default();
    // The server keeps trying to stream from the new primary.
    let apart = "forked off current database system timeline";
    cluster.client_sees("repeated attempts to stream", 60, || log().matches(apart).count() > 5);
    assert_eq!(ended(), None, "diverged WAL acknowledged a commit");
    cluster.lab().freeze("node-1", What::Agent, false).unwrap();
    cluster.client_sees("the commit to be acknowledged", 60, || {
        ended().is_some_and(|status| status.success())
    });
    let row = "select count(*) from e where i = 2";
    cluster.client_sees("the row", 20, || cluster.ask("node-1", row) == Ok(vec!["1".into()]));
    cluster.lab().freeze(other, What::Postgres, false).unwrap();
    cluster.steady();
}
