//! The user's WAL archive may be slow, unreachable or contain foreign WAL. That must neither block
//! recovery nor determine where a node's WAL ends. Text in a server log never triggers a rebuild.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use quorate_lab::What;
use quorate_lab::measure::{Event, is_steady};
use quorate_lease::VoterRecord;
use quorate_model::Epoch;
use quorate_os::Process;
use quorate_store::{Batch, Sqlite, Store as _};

use crate::harness::{Cluster, NODES, comes_true, nothing_lost, quick};

/// Completes a WAL segment and returns its name.
const SWITCH: &str =
    "SELECT pg_walfile_name(pg_switch_wal() - 1) FROM pg_logical_emit_message(true, '', '')";

impl Cluster {
    fn archive_directory(&self) -> PathBuf {
        let archive = self.directory.path().join("lab/archive");
        std::fs::create_dir_all(&archive).unwrap();
        std::fs::set_permissions(&archive, std::fs::Permissions::from_mode(0o777)).unwrap();
        archive
    }
    /// Configures an archive in the lab's directory, with this `restore_command` on every node.
    fn archive(&mut self, restore: &str) -> PathBuf {
        self.archived_by(
            |_| "cp %p ARCHIVE/%f.new && mv ARCHIVE/%f.new ARCHIVE/%f".into(),
            |_| restore.into(),
        )
    }
    /// Configures an archive with a per-node `archive_command` and `restore_command`.
    pub(crate) fn archived_by(
        &mut self,
        put: impl Fn(&str) -> String,
        get: impl Fn(&str) -> String,
    ) -> PathBuf {
        let archive = self.archive_directory();
        let directory = archive.display().to_string();
        for node in NODES {
            let [put, get] = [put(node), get(node)].map(|c| c.replace("ARCHIVE", &directory));
            let lines = format!(
                "archive_mode = on\narchive_command = '{put}'\nrestore_command = '{get}'\n"
            );
            self.set(node, &lines);
        }
        self.restart_hosts();
        archive
    }
    fn set(&mut self, node: &str, lines: &str) {
        self.steady();
        let path = self.file(node, "data/postgresql.conf");
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, format!("{text}\n{lines}\n")).unwrap();
    }
    pub(crate) fn restart_hosts(&mut self) {
        let before = self.steady();
        for node in NODES {
            self.lab().kill(node, What::Host).unwrap();
        }
        for node in NODES {
            self.lab().heal(node).unwrap();
        }
        self.until("writable again automatically", 90, |v| is_steady(v) && v.epoch > before.epoch);
    }
    /// Writes more WAL than a node retains by default.
    fn fill(&mut self, primary: &str) {
        self.sql(primary, &["CREATE TABLE IF NOT EXISTS filler (n int)"]).unwrap();
        for n in 0..70 {
            let insert = format!("INSERT INTO filler VALUES ({n})");
            self.sql(primary, &[&insert, "SELECT pg_switch_wal()"]).unwrap();
        }
    }
    /// Writes WAL and has the primary remove it, by dropping the slots of offline nodes.
    fn much_log(&mut self, primary: &str) {
        self.fill(primary);
        let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
            WHERE NOT active";
        self.sql(primary, &["CHECKPOINT", drop, "CHECKPOINT"]).unwrap();
    }
    /// Waits until every completed segment is archived.
    pub(crate) fn until_archived(&mut self, primary: &str) {
        let sql = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'";
        self.until_sql(primary, sql, "0");
    }
    /// Waits until no node has an archive backlog. Reads the reports, because a more severe problem
    /// hides the backlog in a node's status text.
    fn until_nothing_is_owed(&self) {
        self.until("no archive backlog", 90, |view| {
            let reports = view.nodes.iter().flat_map(|n| &n.report);
            reports.flat_map(|r| &r.resource.serving).all(|serving| serving.owed.is_none())
        });
    }
    /// Simulates this many epochs that were claimed but never won.
    fn claim_in_vain(&mut self, epochs: u64) {
        for node in NODES {
            self.lab().kill(node, What::Host).unwrap();
        }
        for node in NODES {
            let path = self.file(node, "state/agent.sqlite");
            let mut store = Sqlite::open_alone(&path).unwrap();
            let text = store.document("voter").unwrap().unwrap();
            let mut record: VoterRecord = serde_json::from_str(&text).unwrap();
            record.epoch = Epoch(record.epoch.0 + epochs);
            let text = serde_json::to_string(&record).unwrap();
            store.append(&Batch { documents: &[("voter", text)], ..Batch::default() }).unwrap();
        }
        for node in NODES {
            self.lab().heal(node).unwrap();
        }
    }
    fn standby(&self) -> (String, String) {
        let primary = self.primary();
        let standby = NODES.iter().rfind(|n| **n != primary).unwrap();
        (primary, (*standby).to_owned())
    }
    /// Takes a standby offline while the primary writes, archives and removes WAL, and checks that
    /// it catches up without a clone. Returns the names of the primary and the standby.
    fn catches_up_from_the_archive(&mut self) -> (String, String) {
        let (primary, standby) = self.standby();
        self.lab().kill(&standby, What::Host).unwrap();
        let mark = self.mark(&standby);
        self.much_log(&primary);
        self.until_archived(&primary);
        self.lab().heal(&standby).unwrap();
        self.until_sql(&standby, "SELECT count(*) FROM filler", "70");
        assert!(mark.exists(), "it was cloned although the archive had everything");
        (primary, standby)
    }
    /// A file that a clone would not have.
    fn mark(&self, node: &str) -> PathBuf {
        let mark = self.file(node, "data/not_cloned");
        std::fs::write(&mark, "").unwrap();
        mark
    }
}

#[test]
fn a_slow_archive_does_not_block_recovery() {
    let mut cluster = Cluster::start(quick());
    let archive = cluster.archive("sleep 0.2; cp ARCHIVE/%f %p");
    cluster.restart_hosts();
    nothing_lost(&cluster.once(Event::Kill));
    cluster.steady();
    // A copy was promoted manually elsewhere, with the same archive: its timelines must be ignored.
    for timeline in 4..40 {
        let name = archive.join(format!("{timeline:08X}.history"));
        if !name.exists() {
            std::fs::write(name, "1\t0/2000000\tpromoted by hand\n").unwrap();
        }
    }
    cluster.restart_hosts();
    nothing_lost(&cluster.once(Event::Host));
    cluster.steady();
}

/// Two hundred epochs that were claimed and never won: the next promotion fills as many timeline
/// numbers, and every start asks the archive for each that it does not know.
#[test]
fn two_hundred_empty_epochs_and_a_slow_archive_do_not_block_recovery() {
    let mut cluster = Cluster::start(quick());
    cluster.archive("sleep 0.2; cp ARCHIVE/%f %p");
    let before = cluster.steady();
    cluster.claim_in_vain(200);
    cluster.until("writable again automatically, 200 epochs later", 60, |v| {
        is_steady(v) && v.epoch.0 > before.epoch.0 + 200
    });
    nothing_lost(&cluster.once(Event::Kill));
    cluster.steady();
    cluster.restart_hosts();
}

/// A restore to the latest timeline probes consecutive timeline IDs and stops at the first gap, so
/// epochs that had no primary need history files too.
#[test]
fn numbers_of_empty_epochs_are_archived() {
    let mut cluster = Cluster::start(quick());
    let archive = cluster.archive("cp ARCHIVE/%f %p");
    cluster.claim_in_vain(3);
    cluster.steady();
    // The former primary resumes on the same timeline; its successor starts a new one.
    let before = cluster.steady();
    let former = before.primary.unwrap().to_string();
    cluster.lab().kill(&former, What::Host).unwrap();
    cluster.until("another node is primary", 60, |v| v.epoch > before.epoch && v.primary.is_some());
    cluster.lab().heal(&former).unwrap();
    let view = cluster.steady();
    let (primary, epoch) = (view.primary.unwrap().to_string(), view.epoch.0);
    let is_there = |n: u64| archive.join(format!("{n:08X}.history")).exists();
    comes_true("every number is archived", 60, || {
        // The archiver sleeps until there is new WAL.
        cluster.ok(&primary, "SELECT pg_logical_emit_message(true, 'test', 'x')::text");
        cluster.ok(&primary, "SELECT pg_switch_wal()::text");
        // Timeline 2 predates the archive.
        (3..=epoch).all(is_there)
    });
}

/// The archive refuses to overwrite files, as the PostgreSQL manual recommends. A standby is
/// promoted manually while its agent is down, and archives its history file and WAL. The next
/// primary must use another timeline ID so that it can archive too, and no node may follow the
/// rogue timeline.
#[test]
fn an_archived_timeline_from_a_manual_promotion_is_skipped() {
    let mut cluster = Cluster::start(quick());
    let archive = cluster.archive("cp ARCHIVE/%f %p");
    let directory = archive.display();
    for node in NODES {
        let once = format!("archive_command = 'test ! -f {directory}/%f && cp %p {directory}/%f'");
        cluster.set(node, &once);
    }
    cluster.restart_hosts();
    let (primary, rogue) = cluster.standby();
    let epoch = cluster.steady().epoch;
    cluster.lab().kill(&rogue, What::Agent).unwrap();
    let manually = ["SET synchronous_commit = local", "CREATE TABLE by_hand (n int)"];
    cluster.sql(&rogue, &["SELECT pg_promote()"]).unwrap();
    cluster.sql(&rogue, &manually).unwrap();
    cluster.sql(&rogue, &["SELECT pg_switch_wal()"]).unwrap();
    let history = archive.join(format!("{:08X}.history", epoch.0 + 1));
    comes_true("its history is archived", 30, || history.exists());
    cluster.lab().heal(&rogue).unwrap();
    cluster.until("it follows again", 90, is_steady);
    let view = cluster.steady();
    assert_eq!(view.primary.as_ref().map(|p| p.as_str()), Some(&*primary));
    cluster.until("every node knows that the timeline ID is taken", 30, |v| {
        let reports = v.nodes.iter().filter_map(|n| n.report.as_ref());
        reports.filter(|r| r.vote.taken > epoch).count() == NODES.len()
    });
    nothing_lost(&cluster.once(Event::Kill));
    let after = cluster.steady();
    assert!(after.epoch.0 > epoch.0 + 1, "{} after {epoch}", after.epoch);
    let own = archive.join(format!("{:08X}.history", after.epoch.0));
    comes_true("the winner's history is archived", 30, || own.exists());
    cluster.restart_hosts();
    let none = "SELECT count(*) FROM pg_class WHERE relname = 'by_hand'";
    for node in NODES {
        cluster.until_sql(node, none, "0");
    }
}

#[test]
fn an_unreachable_archive_does_not_block_recovery() {
    let mut cluster = Cluster::start(quick());
    cluster.archive("sleep 100000");
    nothing_lost(&cluster.once(Event::Kill));
    cluster.steady();
    cluster.restart_hosts();
}

/// A server asks the archive for each segment before it looks at its own.
#[test]
fn a_standby_that_starts_while_its_archive_hangs_does_not_wait_for_it() {
    let mut cluster = Cluster::start(quick());
    let archive = cluster.archive("test ! -e ARCHIVE/hangs || sleep 1000; cp ARCHIVE/%f %p");
    let hangs = archive.join("hangs");
    let (primary, standby) = cluster.standby();
    cluster.lab().kill(&standby, What::Host).unwrap();
    cluster.much_log(&primary);
    cluster.until_archived(&primary);
    std::fs::write(&hangs, "").unwrap();
    cluster.lab().heal(&standby).unwrap();
    let state = cluster.dir(&standby).join("state");
    let fetches = || quorate_postgres::archive::Fetching::observe(&state).running;
    comes_true("it reads from the archive", 60, fetches);
    cluster.lab().kill(&standby, What::Postgres).unwrap();
    // Each file would take a minute.
    comes_true("it answers again", 40, || cluster.ask(&standby, "SELECT 1").is_ok());
    std::fs::remove_file(&hangs).unwrap();
    cluster.until_sql(&standby, "SELECT count(*) FROM filler", "70");
}

#[test]
fn log_that_the_primary_removed_comes_from_the_archive() {
    let mut cluster = Cluster::start(quick());
    let archive = cluster.archive("cp ARCHIVE/%f %p");
    // A foreign timeline with a much higher ID than the cluster's.
    std::fs::write(archive.join("000000FF.history"), "1\t0/2000000\tby hand\n").unwrap();
    let (_, standby) = cluster.catches_up_from_the_archive();
    cluster.steady();
    // PostgreSQL 13 reads restore_command only at startup.
    let over = "SELECT current_setting('restore_command') = '' OR version() LIKE 'PostgreSQL 13.%'";
    cluster.until_sql(&standby, over, "t");
}

/// pgBackRest accepts each segment once and rejects a different one with the same name. An offline
/// standby catches up from it; after a failover the new primary keeps archiving, and the former
/// primary follows.
#[test]
fn pgbackrest_archives_and_restores_across_failovers() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let primary = cluster.primary();
    cluster.archive_directory();
    let lab = cluster.directory.path().join("lab").display().to_string();
    let run = |node: &str| {
        format!(
            "/usr/bin/pgbackrest --stanza=lab --repo1-path={lab}/archive/repo \
             --lock-path={lab}/archive/lock --log-level-file=off --pg1-path={lab}/{node}/data"
        )
    };
    let port = cluster.lab().postgres_ports()[&*primary];
    let create = format!(
        "{} --pg1-port={port} --pg1-socket-path={lab}/{primary}/socket --pg1-user=postgres \
         stanza-create",
        run(&primary)
    );
    let words: Vec<&str> = create.split(' ').collect();
    cluster.postgres(words[0], &words[1..]);
    cluster.archived_by(
        |node| format!("{} archive-push %p", run(node)),
        |node| format!("{} archive-get %f %p", run(node)),
    );
    cluster.catches_up_from_the_archive();
    cluster.steady();
    nothing_lost(&cluster.once(Event::Host));
    cluster.steady();
    let primary = cluster.primary();
    cluster.sql(&primary, &["SELECT pg_switch_wal()"]).unwrap();
    cluster.until_archived(&primary);
    // It takes a former primary's backlog too, from where that was set aside.
    let reload = "SELECT pg_reload_conf()";
    cluster.sql(&primary, &["ALTER SYSTEM SET archive_command = 'false %p'", reload]).unwrap();
    cluster.until_sql(&primary, "SHOW archive_command", "false %p");
    let owed = cluster.ok(&primary, SWITCH).remove(0);
    let (_, [next, _]) = cluster.others();
    cluster.runs(&["switchover", "--to", &next, "--confirm", &primary]);
    cluster.until("the archive backlog", 90, |v| {
        cluster.why_of(v, &primary).contains("are not archived")
    });
    cluster.sql(&primary, &["ALTER SYSTEM RESET archive_command", reload]).unwrap();
    cluster.until_nothing_is_owed();
    let get = format!("{} archive-get {owed} {lab}/archive/got", run(&next));
    let words: Vec<&str> = get.split(' ').collect();
    cluster.postgres(words[0], &words[1..]);
    assert!(cluster.archive_directory().join("got").exists());
}

/// WAL-G is in no registry that the tests install from. This script mimics its side effects: it
/// keeps state in `$PGDATA/pg_wal`, prefetches into a directory next to `%p` from a process that
/// outlives the command, and exits with 74 for a missing file.
const WAL_GS_HABITS: &str = r#"
store=$(dirname "$0")
case $1 in
push)
    test -d "$PGDATA/pg_wal" && mkdir -p "$PGDATA/pg_wal/walg_data/walg_archive_status" &&
        cp "$2" "$store/$3.new" && mv "$store/$3.new" "$store/$3" ;;
fetch)
    ahead=$(dirname "$2")/.wal-g/prefetch/running
    case $3 in *.history) ;; *)
        mkdir -p "$ahead" && echo half >"$ahead/$3"
        test -e "$store/reader" || ! test -e standby.signal || { sleep 600 & echo $! >"$store/reader"; } ;;
    esac
    cp "$store/$3" "$2" || exit 74 ;;
esac
"#;

#[test]
fn an_archiver_like_wal_g_breaks_neither_clean_shutdown_nor_rewind() {
    let mut cluster = Cluster::start(quick());
    std::fs::write(cluster.archive_directory().join("tool"), WAL_GS_HABITS).unwrap();
    let archive = cluster.archived_by(
        |_| "sh ARCHIVE/tool push %p %f".into(),
        |_| "sh ARCHIVE/tool fetch %p %f".into(),
    );
    let reader = || {
        let pid = std::fs::read_to_string(archive.join("reader")).unwrap();
        Process::of(pid.trim().parse().unwrap()).expect("it still reads ahead")
    };
    let ends_cleanly = |cluster: &Cluster, epoch: Epoch| {
        let view =
            cluster.until("the next epoch", 90, |view| is_steady(view) && view.epoch > epoch);
        let winner = cluster.dir(view.primary.unwrap().as_str());
        let log = std::fs::read_to_string(winner.join("agent.log")).unwrap();
        assert!(
            log.contains(&format!("shut down cleanly at {}:", epoch.0)),
            "no clean shutdown was recorded"
        );
    };
    let (primary, standby) = cluster.catches_up_from_the_archive();

    let (epoch, left) = (cluster.steady_at(&standby).epoch, reader());
    cluster.runs(&["switchover", "--to", &primary, "--confirm", &standby]);
    ends_cleanly(&cluster, epoch);
    assert!(!left.still_runs());

    // The same when an operator stops the server.
    let epoch = cluster.steady_at(&standby).epoch;
    let lingers = format!("sleep 600 >/dev/null 2>&1 & echo $! >{}/reader", archive.display());
    cluster.ok(&standby, &format!("COPY (SELECT WHERE false) TO PROGRAM '{lingers}'"));
    let left = reader();
    quorate_os::signal(cluster.server(&standby).pid, rustix::process::Signal::INT);
    ends_cleanly(&cluster, epoch);
    assert!(!left.still_runs());

    cluster.steady_at(&standby);
    assert!(cluster.file(&standby, "data/pg_wal/.wal-g").exists());
    cluster.crash_diverged(&standby);
    cluster.steady();
    let log = std::fs::read_to_string(cluster.dir(&standby).join("agent.log")).unwrap();
    assert!(!log.contains("cloning instead"), "{log}");
}

/// `max_slot_wal_keep_size` overrides WAL retention for a standby: its slot is recreated and the
/// standby is cloned.
#[test]
fn a_slot_keeps_no_more_than_max_slot_wal_keep_size() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let (primary, away) = cluster.standby();
    let slot =
        format!("FROM pg_replication_slots WHERE slot_name = 'quorate_{}'", away.replace('-', "_"));
    cluster.until_sql(&primary, &format!("SELECT wal_status {slot}"), "reserved");
    let bound = "ALTER SYSTEM SET max_slot_wal_keep_size = '64MB'";
    cluster.sql(&primary, &[bound, "SELECT pg_reload_conf()"]).unwrap();
    cluster.lab().kill(&away, What::Host).unwrap();
    let needed = cluster.file(&primary, "data/pg_wal").join(&cluster.ok(&primary, SWITCH)[0]);
    cluster.fill(&primary);
    cluster.ok(&primary, "CHECKPOINT");
    assert!(!needed.exists(), "it is kept beyond the bound");
    cluster.until_sql(&primary, &format!("SELECT wal_status {slot}"), "reserved");
    cluster.lab().heal(&away).unwrap();
    cluster.until_sql(&away, "SELECT count(*) FROM filler", "70");
    cluster.steady();
}

/// A standby is not detached as long as it keeps reading from the archive.
#[test]
fn a_standby_that_reads_from_the_archive_is_detached_when_its_primary_dies() {
    let mut cluster = Cluster::start(quick());
    let archive = cluster.archive("test ! -e ARCHIVE/slow || sleep 5; cp ARCHIVE/%f %p");
    let slow = archive.join("slow");
    std::fs::write(&slow, "").unwrap();
    let epoch = cluster.steady().epoch;
    let (primary, standby) = cluster.standby();
    cluster.lab().kill(&standby, What::Host).unwrap();
    cluster.much_log(&primary);
    cluster.until_archived(&primary);
    cluster.lab().heal(&standby).unwrap();
    let state = cluster.dir(&standby).join("state");
    let fetches = || quorate_postgres::archive::Fetching::observe(&state).running;
    comes_true("it reads from the archive", 60, fetches);
    cluster.lab().kill(&primary, What::Host).unwrap();
    // Commits may be blocked meanwhile: the only standby left is still reading the slow archive.
    let won =
        cluster.until("the other one takes over", 60, |v| v.epoch > epoch && v.primary.is_some());
    assert_ne!(won.primary.unwrap().as_str(), standby, "it has only a part");
    std::fs::remove_file(&slow).unwrap();
    cluster.lab().heal(&primary).unwrap();
    cluster.until_sql(&standby, "SELECT count(*) FROM filler", "70");
}

#[test]
fn a_standby_is_cloned_if_no_node_has_its_wal() {
    let mut cluster = Cluster::start(quick());
    for node in NODES {
        cluster.set(node, "logging_collector = on\nlc_messages = 'C'");
    }
    cluster.restart_hosts();
    let (primary, standby) = cluster.standby();
    cluster.lab().kill(&standby, What::Host).unwrap();
    let mark = cluster.mark(&standby);
    cluster.much_log(&primary);
    cluster.lab().heal(&standby).unwrap();
    cluster.until_sql(&standby, "SELECT count(*) FROM filler", "70");
    assert!(!mark.exists(), "the standby caught up without the WAL");
    cluster.steady();

    // A cancelled wait is counted even when the logging collector handles the server log.
    for node in NODES.iter().filter(|n| **n != primary) {
        cluster.lab().freeze(node, What::Postgres, true).unwrap();
    }
    let port = cluster.lab().postgres_ports()[&primary];
    let waits = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut config = tokio_postgres::Config::new();
            config.host("127.0.0.1").port(port).user("postgres").dbname("postgres");
            let (client, connection) = config.connect(tokio_postgres::NoTls).await.unwrap();
            tokio::spawn(connection);
            client.batch_execute("INSERT INTO filler VALUES (1000)").await.unwrap();
        });
    });
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND \
        application_name NOT IN ('quorate', 'ledger')";
    cluster.until_sql(&primary, waiting, "1");
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' \
        AND application_name <> 'ledger'";
    cluster.sql(&primary, &[cancel]).unwrap();
    waits.join().unwrap();
    for node in NODES {
        cluster.lab().freeze(node, What::Postgres, false).unwrap();
    }
    cluster.until("the cancelled wait to be counted", 30, |v| {
        v.nodes
            .iter()
            .filter_map(|n| n.report.as_ref())
            .any(|r| r.resource.unsynchronised_sessions.is_some_and(|n| n > 0))
    });
}

/// Any client can put text in the server log, even before authentication, so log text must never
/// make a standby discard its data.
#[test]
fn nothing_is_rebuilt_for_a_phrase_in_a_log() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let phrases = ["has already been removed", "could not receive timeline history file"];
    let mut marks = vec![];
    for node in NODES.iter().filter(|n| **n != primary) {
        marks.push(cluster.mark(node));
        for phrase in phrases {
            let sql = format!("SELECT 'item 17 {phrase}'::int");
            assert!(cluster.sql(node, &[&sql]).is_err());
            assert!(cluster.sql_as(node, &format!("nobody {phrase}"), &["SELECT 1"]).is_err());
        }
        let text = std::fs::read_to_string(cluster.file(node, "data.log")).unwrap();
        assert!(text.contains(phrases[0]), "the phrase is not in the log");
        // A restarted agent must not act on old lines of the server log either.
        cluster.lab().kill(node, What::Agent).unwrap();
        cluster.lab().heal(node).unwrap();
    }
    nothing_lost(&cluster.once(Event::Host));
    cluster.steady();
    assert!(marks.iter().all(|m| m.exists()), "a healthy standby was cloned: {marks:?}");
}

/// The connection that requests the checkpoint before a rewind must use the password file.
#[test]
fn a_diverged_former_primary_comes_back_where_passwords_are_asked_for() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let scram = "SET password_encryption = 'scram-sha-256'";
    cluster.sql(&primary, &[scram, "ALTER ROLE postgres PASSWORD 'secret'"]).unwrap();
    let passfile = cluster.directory.path().join("lab/passfile");
    std::fs::write(&passfile, "*:*:*:postgres:secret\n").unwrap();
    std::fs::set_permissions(&passfile, std::fs::Permissions::from_mode(0o600)).unwrap();
    if let Some(user) = quorate_lab::User::unprivileged() {
        std::os::unix::fs::chown(&passfile, Some(user.uid), Some(user.gid)).unwrap();
    }
    cluster.steady();
    for node in NODES {
        let config = cluster.file(node, "agent.yaml");
        let text = std::fs::read_to_string(&config).unwrap();
        let line = format!(
            "  data_dir: data\n  config_file: data/postgresql.conf\n  replication_passfile: {}\n",
            passfile.display()
        );
        // A variable meant for the backup tool; libpq prefers it to any password file.
        std::fs::write(cluster.file(node, "data/environment"), "PGPASSWORD = 'backup'\n").unwrap();
        std::fs::write(config, text.replacen("  data_dir: data\n", &line, 1)).unwrap();
        let rules = "local all all trust\nhost all app 127.0.0.1/32 trust\n\
            host all all 127.0.0.1/32 scram-sha-256\n\
            host replication all 127.0.0.1/32 scram-sha-256\n";
        std::fs::write(cluster.file(node, "data/pg_hba.conf"), rules).unwrap();
    }
    // The rules are read with the next start; until then anybody may connect.
    cluster.sql(&primary, &["CREATE ROLE app LOGIN SUPERUSER"]).unwrap();
    cluster.restart_hosts();
    let primary = cluster.primary();
    // Write WAL that no standby receives: stop the walsenders, then crash the primary.
    let senders = cluster
        .sql_as(&primary, "app", &["SELECT string_agg(pid::text, ' ') FROM pg_stat_replication WHERE state <> 'startup'"])
        .unwrap();
    let mut kill = std::process::Command::new("kill");
    assert!(kill.arg("-STOP").args(senders.split(' ')).status().unwrap().success());
    let diverge =
        ["SET synchronous_commit = local", "CREATE TABLE h AS SELECT generate_series(1, 50000)"];
    cluster.sql_as(&primary, "app", &diverge).unwrap();
    cluster.lab().kill(&primary, What::Host).unwrap();
    cluster
        .until("a new primary", 60, |v| v.primary.as_ref().is_some_and(|p| p.as_str() != primary));
    cluster.lab().heal(&primary).unwrap();
    cluster.until("a new primary and a healthy cluster", 90, |v| {
        is_steady(v) && v.primary.as_ref().is_some_and(|p| p.as_str() != primary)
    });
}

/// The successor treats such segments as archived, so the former primary must not remove them.
#[test]
fn what_a_former_primary_had_not_archived_is_archived_after_a_switchover_and_a_rewind() {
    let mut cluster = Cluster::start(quick());
    let archive =
        cluster.archived_by(|_| "echo no tape for %p >&2; false".into(), |_| "false".into());
    let mut owed = vec![];
    for event in [Event::Switchover, Event::Kill] {
        let former = cluster.primary();
        let name = cluster.ok(&former, SWITCH).remove(0);
        let bytes = std::fs::read(cluster.file(&former, "data/pg_wal").join(&name)).unwrap();
        owed.push((name, bytes));
        nothing_lost(&cluster.once(event));
        cluster.until("the archive backlog and its cause", 90, |v| {
            let why = cluster.why_of(v, &former);
            why.contains("are not archived") && why.contains("no tape")
        });
    }
    let mended =
        format!("ALTER SYSTEM SET archive_command = 'cat ./%p | cat >{}/%f'", archive.display());
    for node in NODES {
        cluster.sql(node, &[&mended, "SELECT pg_reload_conf()"]).unwrap();
    }
    cluster.until_nothing_is_owed();
    for (name, bytes) in owed {
        assert!(std::fs::read(archive.join(&name)).unwrap() == bytes, "{name}");
    }
}

#[test]
fn the_successor_archives_what_a_lost_primary_had_not() {
    let mut cluster = Cluster::start(quick());
    let put = |node: &str| {
        format!("test ! -f ARCHIVE/{node}-fails && test ! -f ARCHIVE/%f && cp %p ARCHIVE/%f")
    };
    let archive = cluster.archived_by(put, |_| "cp ARCHIVE/%f %p".into());
    let (former, standbys) = cluster.others();
    let failing = archive.join(format!("{former}-fails"));
    std::fs::write(&failing, "").unwrap();
    let names = [(); 2].map(|()| cluster.ok(&former, SWITCH).remove(0));
    cluster.ok(&former, "CREATE TABLE later ()");
    standbys.iter().for_each(|node| cluster.until_sql(node, "SELECT count(*) FROM later", "0"));
    let read =
        |directory: &PathBuf| names.clone().map(|name| std::fs::read(directory.join(name)).ok());
    let segments = read(&cluster.file(&former, "data/pg_wal"));
    cluster.lab().kill(&former, What::Host).unwrap();
    comes_true("the archive has no gap", 90, || read(&archive) == segments);

    // The command refuses to overwrite them for the former primary.
    std::fs::remove_file(failing).unwrap();
    cluster.lab().heal(&former).unwrap();
    cluster.steady();
    cluster.until_nothing_is_owed();
}
