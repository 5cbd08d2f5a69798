//! Runs `initdb`, `pg_upgrade` and `vacuumdb`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_model::Span;
use quorate_model::text::{shortened, visible};
use quorate_os as os;
use quorate_os::files::{private_directory, remove};
use quorate_pgclient::secrets::without_secrets;
use quorate_pgclient::session::Session;
use quorate_pgdata::directory::{RECOVERY_CONFIGURATION, STANDBY_SIGNAL};
use quorate_pgdata::passfile;
use quorate_pgdata::programs::Programs;
use rustix::process::Signal;
use tokio::process::Command;

use super::{Result, Site};

/// The options with which `initdb` makes a cluster like the running one. From version 16 on,
/// `pg_upgrade` copies the locale provider itself.
const INITDB_OPTIONS: &str = "SELECT unnest(ARRAY['--encoding=' || pg_encoding_to_char(encoding), \
    '--lc-collate=' || datcollate, '--lc-ctype=' || datctype, \
    '--wal-segsize=' || (pg_size_bytes(current_setting('wal_segment_size')) >> 20)]) \
    FROM pg_database WHERE datname = 'template0'";
/// The role that `initdb` created, which `pg_upgrade` has to use.
const OWNER: &str = "SELECT rolname FROM pg_roles WHERE oid = 10";

/// The servers of `pg_upgrade` run with the user's settings, which extensions may need, and then these.
const ISOLATED: [(&str, &str); 20] = [
    ("archive_mode", "off"),
    // After an abort, the old data is rewound or resumes, and its WAL is archived then.
    ("wal_keep_size", "1TB"),
    ("wal_log_hints", "on"),
    ("full_page_writes", "on"),
    ("fsync", "on"),
    ("synchronous_standby_names", ""),
    ("default_transaction_read_only", "off"),
    ("statement_timeout", "0"),
    ("wal_level", "replica"),
    ("max_replication_slots", "1000"),
    ("max_worker_processes", "0"),
    ("shared_buffers", "128MB"),
    ("huge_pages", "off"),
    ("ssl", "off"),
    ("logging_collector", "off"),
    ("log_destination", "stderr"),
    ("log_statement", "none"),
    ("listen_addresses", ""),
    ("external_pid_file", "/dev/null/none"),
    ("cluster_name", "upgrade"),
];

/// An obstacle or a failure as it is reported.
pub(crate) fn shown(text: &str) -> String {
    shortened(&visible(&without_secrets(text)), 1_000)
}

fn jobs() -> String {
    format!("--jobs={}", std::thread::available_parallelism().map_or(1, |cores| cores.get().min(4)))
}

impl Site<'_> {
    pub(crate) async fn initdb(&self, session: &Session, new: &Programs) -> Result {
        let mut options = session.values(INITDB_OPTIONS).await?;
        let owner = session.values(OWNER).await?.concat();
        if session.values("SHOW data_checksums").await? == ["on"] {
            options.push("--data-checksums".into());
        } else if self.to >= 18 {
            options.push("--no-data-checksums".into());
        }
        if self.postgres.data_dir.metadata()?.mode() & 0o750 == 0o750 {
            options.push("--allow-group-access".into());
        }
        remove(&self.work)?;
        private_directory(&self.work)?;
        private_directory(&self.new)?;
        fs::write(self.work.join("owner"), &owner)?;
        fs::write(self.work.join("hba"), "local all all trust\n")?;
        let created = new.run("initdb", |command| {
            command
                .args(["--no-sync", "--auth=trust", "--username", &owner])
                .args(options)
                .arg(&self.new);
        });
        created.await?;
        self.isolate(&self.new, self.to)?;
        // The restore of a large schema writes much WAL, which nothing needs.
        Ok(fs::write(self.new.join("postgresql.auto.conf"), "wal_keep_size = 0\n")?)
    }

    /// Replaces the configuration in a directory that only `pg_upgrade` will start.
    pub(crate) fn isolate(&self, directory: &Path, major: u32) -> Result {
        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let data_dir = &self.postgres.data_dir;
        let paths = [
            ("include", text(self.postgres.main_file())),
            ("include_if_exists", text(data_dir.join("postgresql.auto.conf"))),
            ("data_directory", text(directory.into())),
            ("hba_file", text(self.work.join("hba"))),
        ];
        let paths = paths.iter().map(|(name, path)| (*name, path.as_str()));
        let newer = (major >= 17).then_some((quorate_pgdata::settings::WAITED_FOR, ""));
        let older = (major < 15).then_some(("stats_temp_directory", "pg_stat_tmp"));
        let lines = paths.chain(ISOLATED).chain(newer).chain(older);
        let lines = lines.map(|(name, value)| (name, Some(value)));
        // Any of them may be a link to the user's file.
        for name in ["postgresql.conf", "postgresql.auto.conf", STANDBY_SIGNAL] {
            remove(&directory.join(name))?;
        }
        fs::write(
            directory.join(RECOVERY_CONFIGURATION),
            quorate_pgdata::settings::with("", &Vec::from_iter(lines)),
        )?;
        Ok(fs::write(
            directory.join("postgresql.conf"),
            format!("include '{RECOVERY_CONFIGURATION}'\n"),
        )?)
    }

    /// A client program that logs in as `user`.
    pub(crate) fn client(&self, program: &str, user: &str) -> Result<Command> {
        let mut command = self.programs(self.to)?.command(program);
        command.args(["--username", user]).env("PGAPPNAME", "quorate");
        command.env_remove("PGHOST").env_remove("PGHOSTADDR").env_remove("PGSERVICE");
        command
            .envs(passfile::password(self.postgres, user).map(|password| ("PGPASSWORD", password)));
        Ok(command)
    }

    /// The role that `initdb` has created.
    pub(crate) fn owner(&self) -> Result<String> {
        Ok(fs::read_to_string(self.work.join("owner"))?)
    }

    /// Only a socket's name, but it must differ from the running server's.
    pub(crate) fn scratch_port(&self) -> u16 {
        self.postgres.port ^ 1
    }

    pub(crate) fn pg_upgrade(&self, from: u32, old: &Path) -> Result<Command> {
        let mut command = self.client("pg_upgrade", &self.owner()?)?;
        command.current_dir(&self.work).arg("--link").arg(jobs());
        command.arg(format!("--new-port={}", self.scratch_port()));
        command.arg("--old-bindir").arg(self.programs(from)?.path(""));
        command.arg("--old-datadir").arg(old).arg("--new-datadir").arg(&self.new);
        Ok(command)
    }

    pub(crate) async fn run_pg_upgrade(&self, mut command: Command) -> Result {
        let done = command.output().await?;
        let mut log = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        // The files that it refers to are in the new directory, which is removed after a failure.
        let words = log.split(['"', '\n']).map(str::trim);
        let named = words.filter(|word| word.ends_with(".txt") || word.ends_with(".log"));
        let details = String::from_iter(named.map(|file| os::end_of(&self.work.join(file), 0)));
        let why = failure(&log, &details);
        log.push_str(&details);
        // A full disk must not hide the result.
        let _ = fs::write(self.work.join("pg_upgrade.log"), log);
        if done.status.success() {
            Ok(())
        } else {
            Err(format!("pg_upgrade failed: {why} ({})", done.status).into())
        }
    }

    pub(crate) async fn analyze(&self) -> Result {
        let postgres = self.postgres;
        let mut command = self.client("vacuumdb", &postgres.user)?;
        command.args(["--all", "--analyze-in-stages", "--no-password", "--quiet"]).arg(jobs());
        // Version 18 carries most statistics over, and the first stage would make them worse.
        command.args((self.to >= 18).then_some("--missing-stats-only"));
        command.arg("--host").arg(&postgres.socket_dir).arg(format!("--port={}", postgres.port));
        command.env(
            "PGOPTIONS",
            "-c synchronous_commit=local -c statement_timeout=0 -c lock_timeout=0",
        );
        let done = command.output().await?;
        let why = String::from_utf8_lossy(&done.stderr);
        let hint = "Hint: run vacuumdb --all --analyze-only";
        if !done.status.success() {
            return Err(format!("{}. {hint}", why.trim()).into());
        }
        self.analyze_partitioned_tables()
            .await
            .map_err(|why| format!("{why}. Hint: run ANALYZE on each partitioned table").into())
    }

    /// Both `vacuumdb` and autovacuum leave these out.
    async fn analyze_partitioned_tables(&self) -> Result {
        let only = if self.to >= 18 { "ONLY " } else { "" };
        // Without ONLY, a root's ANALYZE includes the partitioned tables below it.
        let tables = format!(
            "SELECT format('ANALYZE {only}%s', oid::regclass) FROM pg_class WHERE relkind = 'p' \
             AND relpersistence <> 't' AND ({} OR NOT relispartition) \
             AND NOT EXISTS (SELECT FROM pg_statistic WHERE starelid = pg_class.oid)",
            self.to >= 18
        );
        for database in Session::connect(self.postgres).await?.databases().await? {
            let session = Session::connect_to(self.postgres, &database).await?;
            let statements = session.values(&tables).await?;
            let unlimited =
                "SET synchronous_commit = local; SET statement_timeout = 0; SET lock_timeout = 0";
            session.execute(unlimited).await?;
            for statement in statements {
                session.execute_unbounded(&statement).await?;
            }
        }
        Ok(())
    }

    /// Ends what an interrupted job has left running, and removes the new directory.
    pub(crate) async fn clean(&self) -> Result {
        let own = [self.new.clone(), self.old()].into_iter();
        let own = Vec::from_iter(own.filter(|it| it.join(RECOVERY_CONFIGURATION).exists()));
        // Unlike a kill, this frees the shared memory.
        for pid in own.iter().filter_map(|directory| os::postmaster(directory)) {
            os::signal(pid, Signal::QUIT);
            if let Some(mut exit) = os::watch_exit(pid) {
                let _ =
                    tokio::time::timeout(Span::secs(2).std(), exit.wait_for(|gone| *gone)).await;
            }
        }
        Programs::of(self.postgres)?.of_agent(&self.work).end_leftovers().await?;
        let folders = own.iter().filter_map(|directory| os::FolderId::of(directory).ok()).collect();
        os::kill_all_in(&folders, None, os::now() + Span::secs(5));
        Ok(remove(&self.new)?)
    }
}

/// The cause of a failure, from the output of `pg_upgrade` and the files that it names.
fn failure(output: &str, details: &str) -> String {
    let lines = output.rsplit(" ok\n").next().unwrap_or_default().lines();
    let is_cause = |line: &&str| {
        !line.contains("pg_upgrade_output.d")
            && !line.starts_with("the probable cause")
            && !line.starts_with(['-', '*'])
            && *line != "Failure, exiting"
    };
    let errors = details.lines().filter(|line| line.contains("ERROR:") || line.contains("FATAL:"));
    let errors = Vec::from_iter(errors.take(3));
    let details = if errors.is_empty() { details.lines().take(10).collect() } else { errors };
    Vec::from_iter(lines.filter(is_cause).chain(details).flat_map(str::split_whitespace)).join(" ")
}
