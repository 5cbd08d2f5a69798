//! Runs pgBackRest for this node, and reads its description of the repository.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::backup::{Backup, BackupSettings, BackupTask, Repository};
use quorate_model::text::visible;
use quorate_model::{TimelineHistory, WallTime};
use quorate_os as os;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgclient::session::Session;
use quorate_pgdata::control::{self, is_in_production, system_identifier};
use quorate_pgdata::programs::{ProgramError, Programs};
use quorate_pgdata::wal;

use super::carried::Carried;
use super::catalog::{self, Catalog, Entry, Stanza};

/// The commands that touch no data directory, each with its time limit in seconds.
const READS: [(&str, u64); 5] = [
    ("info", INFO_MAX.as_secs()),
    ("repo-get", 45),
    ("repo-ls", 300),
    ("annotate", 300),
    ("archive-push", 45),
];
/// What a standby archives to test the repository. Timeline 1 has no history, so no server reads or writes this file.
const TEST_FILE: &str = "00000001.history";

const INFO_MAX: Duration = Duration::from_secs(45);
/// The same for a user's request, which has five seconds.
const LIST_MAX: Duration = Duration::from_secs(4);

/// Commits a WAL record.
pub(crate) const COMMIT: &str = "SET synchronous_commit = local; \
    SELECT pg_logical_emit_message(true, 'quorate'::text, 'restore'::text)";
/// Completes the current segment, and returns its name.
pub(crate) const SWITCH: &str = "SELECT pg_walfile_name(pg_switch_wal())";
pub(crate) const ARCHIVING_MAX: quorate_model::Span = quorate_model::Span::secs(60);
/// The last archived segment, and when it was completed. A segment that was archived late is older than its
/// archiving time, and so is any that still waits. Those follow, marked false, because all but one repository may
/// have them.
const ARCHIVED: &str = "SELECT last_archived_wal, (extract(epoch FROM least(last_archived_time, \
    (SELECT modification FROM pg_ls_waldir() WHERE name = last_archived_wal), \
    (SELECT min(modification) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'))) * 1000)::int8, true \
    FROM pg_stat_archiver WHERE last_archived_wal IS NOT NULL UNION ALL \
    SELECT w.name, (extract(epoch FROM least(w.modification, s.modification)) * 1000)::int8, false \
    FROM pg_ls_waldir() w JOIN pg_ls_archive_statusdir() s ON s.name = w.name || '.ready' \
    WHERE length(w.name) = 24";

/// Work that may run at the same time, and so has its own processes, socket and server log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Recovery,
    Copy,
    Rebuild,
}

/// pgBackRest with this node's settings.
#[derive(Clone, Debug)]
pub(crate) struct PgBackRest<'a> {
    pub(crate) settings: &'a BackupSettings,
    pub(crate) postgres: &'a PostgresConfig,
    pub(crate) state_dir: &'a Path,
    pub(crate) programs: Programs,
    pub(crate) purpose: Purpose,
    /// The only repository to read; `None` for all.
    pub(crate) repo: Option<u32>,
}

impl<'a> PgBackRest<'a> {
    /// # Errors
    /// If the node has no PostgreSQL, or no `backup` section.
    pub(crate) fn of(config: &'a AgentConfig) -> Result<Self, String> {
        let both = config.cluster.backup.as_ref().zip(config.postgres.as_ref());
        let (settings, postgres) =
            both.ok_or("this node has no backup section, or no PostgreSQL")?;
        let programs = Programs::of(postgres).map_err(|error| error.to_string())?;
        Ok(Self {
            settings,
            postgres,
            state_dir: &config.state_dir,
            programs,
            purpose: Purpose::Recovery,
            repo: None,
        })
    }

    /// The programs that write. They carry their own tag, so that a rebuild does not kill them.
    pub(crate) fn tagged(&self) -> Programs {
        self.programs.clone().of_agent(&match self.purpose {
            Purpose::Recovery => self.state_dir.join("backup"),
            Purpose::Copy => self.socket_dir(),
            Purpose::Rebuild => self.state_dir.into(),
        })
    }

    /// The private server's socket directory.
    pub(crate) fn socket_dir(&self) -> PathBuf {
        self.state_dir.join(match self.purpose {
            Purpose::Recovery => "recovery",
            Purpose::Copy => "copy",
            Purpose::Rebuild => "rebuild",
        })
    }

    /// The private server's log.
    pub(crate) fn log(&self) -> PathBuf {
        self.socket_dir().with_extension("log")
    }

    /// The program, and its first arguments.
    pub(crate) fn invocation(&self, log_level: &str) -> Result<(String, Vec<String>), String> {
        let program = os::on_path("pgbackrest").ok_or("pgbackrest is not on the agent's PATH")?;
        let mut arguments =
            vec!["--log-level-console=off".into(), format!("--log-level-stderr={log_level}")];
        if !self.settings.stanza.is_empty() {
            arguments.insert(0, format!("--stanza={}", self.settings.stanza));
        }
        arguments
            .extend(self.settings.config.iter().map(|file| format!("--config={}", file.display())));
        Ok((program.to_string_lossy().into(), arguments))
    }

    /// One for each declared repository, so that a repository that is down delays no other.
    pub(crate) fn each_repository(&self) -> Vec<Self> {
        match &self.settings.regions[..] {
            [] | [_] => vec![self.clone()],
            several => several
                .iter()
                .map(|(number, _)| Self { repo: Some(*number), ..self.clone() })
                .collect(),
        }
    }

    pub(crate) fn repo_option(&self) -> Vec<String> {
        Vec::from_iter(self.repo.map(|repo| format!("--repo={repo}")))
    }

    /// For the repository that has this backup.
    pub(crate) fn holding(&self, backup: &Entry) -> Self {
        Self { repo: Some(backup.repo()), ..self.clone() }
    }

    /// Puts the repository's name before a result.
    pub(crate) fn named(&self, result: Result<String, String>) -> Result<String, String> {
        let name = self.repo.map(|repo| format!("repo{repo}: ")).unwrap_or_default();
        result.map(|text| format!("{name}{text}")).map_err(|why| format!("{name}{why}"))
    }

    /// Works on one repository at a time, in the order in which they answer: on the declared ones, or else on all
    /// that pgBackRest has. A failure also names the successes.
    pub(crate) async fn in_turn(
        &self,
        work: impl AsyncFn(&Self, Stanza) -> Result<String, String>,
    ) -> Result<String, String> {
        let turn = tokio::sync::Mutex::new(());
        let one = async |tool: Self| {
            tool.named(
                async {
                    let stanza = tool.info().await?;
                    let _turn = turn.lock().await;
                    work(&tool, stanza).await
                }
                .await,
            )
        };
        let mut tools = self.each_repository();
        if self.settings.regions.is_empty() {
            let numbers = self.info().await?.repositories();
            if numbers.len() > 1 {
                tools = numbers
                    .into_iter()
                    .map(|repo| Self { repo: Some(repo), ..self.clone() })
                    .collect();
            }
        }
        let mut results = join_all(tools.into_iter().map(one)).await;
        results.sort_by_key(Result::is_ok);
        let text =
            quorate_model::wording::joined(results.iter().map(|(Ok(text) | Err(text))| text), "; ");
        if results.iter().all(Result::is_ok) { Ok(text) } else { Err(text) }
    }

    /// Waits until any repository has the segment.
    pub(crate) async fn await_archived(&self, segment: &str) -> Result<(), String> {
        let tools = self.each_repository();
        select_ok(tools.iter().map(|tool| Box::pin(tool.catalog_with(segment)))).await.map(drop)
    }

    /// Waits until the archive has a segment that the primary has just completed.
    pub(crate) async fn catalog_with(&self, segment: &str) -> Result<Catalog, String> {
        let until = os::now() + ARCHIVING_MAX;
        loop {
            let catalog = self.catalog(catalog::timeline_of(segment)).await?;
            if catalog.backups().next().is_none() {
                return Err("there is no backup".into());
            } else if catalog.last().is_some_and(|last| last.as_str() >= segment) {
                return Ok(catalog);
            } else if os::now() > until {
                return Err(format!(
                    "WAL segment {segment} was not archived within {ARCHIVING_MAX}"
                ));
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    /// When a repository first received this segment.
    pub(crate) async fn archived_at(
        &self,
        catalog: &Catalog,
        segment: &str,
    ) -> Result<WallTime, String> {
        #[derive(serde::Deserialize)]
        struct Listed {
            time: Option<i64>,
        }
        let mut times = vec![];
        for (repo, id) in catalog.archives() {
            let directory = format!("archive/{}/{id}/{}", self.settings.stanza, &segment[..16]);
            let options = [
                format!("--repo={repo}"),
                "--output=json".into(),
                format!("--filter=^{segment}-"),
                directory,
            ];
            let listed: std::collections::BTreeMap<String, Listed> =
                serde_json::from_str(&self.run("repo-ls", &options).await?)
                    .map_err(|error| format!("unexpected output of pgbackrest repo-ls: {error}"))?;
            times.extend(listed.into_values().filter_map(|file| file.time));
        }
        let first = times
            .into_iter()
            .min()
            .ok_or(format!("WAL segment {segment} is no longer in the archive"))?;
        Ok(WallTime(first * 1_000))
    }

    /// Annotates a backup. The value goes through the environment, which other users cannot read.
    pub(crate) async fn annotate(&self, label: &str, key: &str, value: &str) -> Result<(), String> {
        let mut options = self.repo_option();
        options.extend([format!("--set={label}"), "--log-level-file=off".into()]);
        let annotation = [("PGBACKREST_ANNOTATION", format!("{key}={value}"))];
        self.run_with("annotate", &options, &annotation).await.map(drop)
    }

    pub(crate) async fn run(&self, command: &str, options: &[String]) -> Result<String, String> {
        self.run_with(command, options, &[]).await
    }

    async fn run_with(
        &self,
        command: &str,
        options: &[String],
        variables: &[(&str, String)],
    ) -> Result<String, String> {
        let (program, arguments) = self.invocation("error")?;
        let limit = READS.iter().find(|(read, _)| *read == command).map(|(_, seconds)| *seconds);
        let programs = if limit.is_some() { self.programs.clone() } else { self.tagged() };
        let output = programs.run(&program, |process| {
            process.args(arguments).arg(command).args(options);
            process.envs(variables.iter().cloned()).stdin(Stdio::null());
        });
        let output = match limit {
            Some(limit) => tokio::time::timeout(Duration::from_secs(limit), output)
                .await
                .map_err(|_| format!("pgbackrest {command} did not answer within {limit} s"))?,
            None => output.await,
        };
        output.map_err(|error| match error {
            ProgramError::Failed { why, .. } => failure(command, &why),
            other => other.to_string(),
        })
    }

    /// The options that lead to the running server.
    fn server(&self) -> Vec<String> {
        let PostgresConfig { data_dir, socket_dir, port, user, database, .. } = self.postgres;
        vec![
            format!("--pg1-path={}", data_dir.display()),
            format!("--pg1-socket-path={}", socket_dir.display()),
            format!("--pg1-port={port}"),
            format!("--pg1-user={user}"),
            format!("--pg1-database={database}"),
        ]
    }

    async fn info(&self) -> Result<Stanza, String> {
        self.info_within(INFO_MAX).await
    }

    /// Only a question to all repositories finds the undeclared ones, but it waits for the slowest. If it is late, each is also
    /// asked alone, and has `limit` to answer.
    async fn info_within(&self, limit: Duration) -> Result<Stanza, String> {
        let ask = async |tool: &Self| {
            Stanza::parse(
                &tool
                    .run("info", &[tool.repo_option(), vec!["--output=json".into()]].concat())
                    .await?,
            )
        };
        if self.repo.is_some() || self.settings.regions.len() < 2 {
            return ask(self).await;
        }
        let ask = async |tool: &Self| {
            let answer = tokio::time::timeout(limit, ask(tool)).await;
            answer
                .unwrap_or_else(|_| Err(format!("it did not answer within {} s", limit.as_secs())))
        };
        let apart = async {
            tokio::time::sleep(limit / 15).await;
            let one = async |tool: Self| (tool.repo.unwrap_or_default(), ask(&tool).await);
            Stanza::joined(join_all(self.each_repository().into_iter().map(one)).await)
        };
        let (mut together, mut apart) = (Box::pin(ask(self)), Box::pin(apart));
        tokio::select! {
            all = &mut together => if all.is_ok() { all } else { apart.await },
            joined = &mut apart => together.await.or(joined),
        }
    }

    /// Reads the repository along `timeline`; by default the local primary's, or else the newest.
    pub(crate) async fn catalog(&self, timeline: Option<u32>) -> Result<Catalog, String> {
        let mut stanza = self.info().await?;
        let data_dir = &self.postgres.data_dir;
        let directory = |id: &str| format!("archive/{}/{id}", self.settings.stanza);
        let mut segments = BTreeSet::new();
        for (repo, path) in
            Vec::from_iter(stanza.archives().map(|(repo, id)| (repo, directory(id))))
        {
            let options = [format!("--repo={repo}"), "--recurse".into(), path];
            let listing = self.run("repo-ls", &options).await?;
            let mut held = catalog::segments(&listing).collect();
            stanza.partial.extend(catalog::partial_segments(&listing));
            stanza.check_wal(repo, &held);
            segments.append(&mut held);
        }
        let own = wal::newest_timeline(data_dir).filter(|_| self.is_primary());
        let timeline = timeline.or(own).or(catalog::newest_timeline(&segments)).unwrap_or(1);
        let mut history = wal::history(data_dir, timeline);
        for (repo, id) in stanza.archives().filter(|_| own != Some(timeline) && timeline > 1) {
            let options =
                [format!("--repo={repo}"), format!("{}/{timeline:08X}.history", directory(id))];
            // The timeline on which archiving began has no history file there.
            if let Ok(text) = self.run("repo-get", &options).await {
                history = TimelineHistory::parse(timeline, &text);
            }
        }
        Ok(Catalog::new(stanza, segments, history))
    }

    pub(crate) fn is_primary(&self) -> bool {
        let data_dir = &self.postgres.data_dir;
        is_in_production(data_dir) && os::postmaster(data_dir).is_some()
    }

    /// Has the primary archive the segments that it received as a standby and that the archive lacks.
    /// PostgreSQL assumes that the former primary has archived them. Returns whether there were any.
    async fn archive_missing(&self, catalog: &Catalog) -> bool {
        let wal = self.postgres.data_dir.join("pg_wal");
        let status = |name: &str, word| wal.join(format!("archive_status/{name}.{word}"));
        let offer = |name: &String| {
            wal.join(name).exists()
                && std::fs::rename(status(name, "done"), status(name, "ready")).is_ok()
        };
        let newest = catalog.backups().next_back();
        let missing = newest.into_iter().flat_map(|newest| catalog.missing(newest));
        let offered =
            missing.chain(catalog.skipped().map(|(_, name)| name.clone())).filter(offer).count();
        if offered > 0 {
            tracing::info!("archiving {offered} WAL segments that the archive lacks");
            // This wakes the archiver. If archiving fails, the gap is reported.
            let _ = self.archive_now().await;
        }
        offered > 0
    }

    /// Every backup, oldest first.
    ///
    /// # Errors
    /// If the repository cannot be read.
    pub(crate) async fn list(&self) -> Result<Vec<Backup>, String> {
        Ok(self.info_within(LIST_MAX).await?.backups())
    }

    pub(crate) async fn repository(&self) -> Result<Repository, String> {
        let is_primary = self.is_primary();
        let archiver =
            async { Session::connect(self.postgres).await.ok()?.query(ARCHIVED, &[]).await.ok() };
        // Before the repository is read, so that it has the segment.
        let archiver = if is_primary { archiver.await } else { None };
        let mut catalog = self.catalog(None).await?;
        if is_primary && self.archive_missing(&catalog).await {
            catalog = self.catalog(None).await?;
        }
        let rows = archiver.unwrap_or_default();
        let mut report = catalog.report(rows.iter().map(|row| (row.get(0), WallTime(row.get(1)))));
        let archived = rows.iter().find(|row| row.get(2));
        report.fault = report.fault.or_else(|| catalog.discarded(&archived?.get::<_, String>(0)));
        Ok(report)
    }

    /// Archives a small file, as this node's server would after a promotion.
    pub(crate) async fn try_writing(&self) -> Result<(), String> {
        // The primary creates the stanza, and upgrades it after a major upgrade.
        let own = system_identifier(&self.postgres.data_dir);
        let systems = Vec::from_iter(self.info().await?.systems());
        if systems.is_empty() || systems.into_iter().any(|its| Some(its) != own) {
            return Ok(());
        }
        let file = self.state_dir.join(TEST_FILE);
        std::fs::write(&file, "# A standby's agent has tested that it can archive.\n")
            .map_err(|error| format!("{}: {error}", file.display()))?;
        let options = [
            format!("--pg1-path={}", self.postgres.data_dir.display()),
            "--no-archive-async".into(),
            "--reset-archive-push-queue-max".into(),
            file.display().to_string(),
        ];
        // Two standbys that test at once share one temporary file in the repository.
        match self.run("archive-push", &options).await {
            Ok(_) => Ok(()),
            Err(_) => self.run("archive-push", &options).await.map(drop),
        }
    }

    /// An asynchronous archiver takes the same lock for each of its attempts, which fail until the stanza exists.
    async fn change_stanza(&self, command: &str, options: Vec<String>) -> Result<String, String> {
        const LOCK_HELD: &str = "[050]";
        let until = os::now() + ARCHIVING_MAX;
        loop {
            match self.run(command, &options).await {
                Err(why) if why.contains(LOCK_HELD) && os::now() < until => {
                    tokio::time::sleep(Duration::from_millis(300)).await
                }
                result => return result,
            }
        }
    }

    /// Has the repositories accept the local data, if they expect the other one of an upgrade's `systems`.
    pub(crate) async fn upgrade_stanza(&self, systems: [u64; 2]) -> Result<(), String> {
        let stanza = self.info().await?;
        let own = system_identifier(&self.postgres.data_dir);
        if stanza.systems().any(|its| systems.contains(&its) && Some(its) != own) {
            let options = [self.server(), vec!["--no-online".into()]].concat();
            self.change_stanza("stanza-upgrade", options).await?;
        }
        // A repository that is not mounted looks new.
        let missing = stanza.systems().next().is_none().then(|| "there is no stanza".into());
        stanza.unreadable().or(missing).map_or(Ok(()), Err)
    }

    pub(crate) async fn back_up(
        &self,
        config: &AgentConfig,
        task: BackupTask,
    ) -> Result<String, String> {
        // After a promotion, pgBackRest refuses to start until a checkpoint has recorded the new timeline.
        let data_dir = &self.postgres.data_dir;
        if control::last_checkpoint(data_dir).map(|at| at.timeline)
            != wal::newest_timeline(data_dir)
        {
            let checkpoint = async {
                Session::connect(self.postgres).await?.execute_unbounded("CHECKPOINT").await
            };
            checkpoint.await.map_err(|error| format!("cannot run a checkpoint: {error}"))?;
        }
        let kind = serde_json::json!(task);
        let kind = vec![format!("--type={}", kind.as_str().unwrap_or_default())];
        let newest = std::cell::Cell::new(String::new());
        let has_created = tokio::sync::OnceCell::new();
        let one = async |tool: &Self, stanza: Stanza| {
            if stanza.is_new() {
                has_created
                    .get_or_init(|| self.change_stanza("stanza-create", self.server()))
                    .await
                    .clone()?;
            }
            let only = self.settings.regions.first().map(|(number, _)| *number);
            let tool = Self { repo: tool.repo.or(only), ..self.clone() };
            tool.run("backup", &[self.server(), kind.clone(), tool.repo_option()].concat()).await?;
            let label = tool.list().await?.pop().ok_or("the repository has no backup")?.label;
            let stored = async { Carried::collect(config).await?.store(&tool, &label).await };
            stored.await.map_err(|why| {
                format!("backup {label} has the data, but not the server's configuration: {why}")
            })?;
            newest.set(label.clone());
            Ok(format!("made backup {label}"))
        };
        self.in_turn(one).await?;
        Ok(newest.take())
    }

    /// Commits a WAL record and has it archived. Recovery recognises its target only by a later commit.
    pub(crate) async fn archive_now(&self) -> Result<(), String> {
        let switched = async {
            let session = Session::connect(self.postgres).await?;
            session.execute(COMMIT).await?;
            session.query_one(SWITCH, &[]).await
        };
        let segment: String = switched.await.map_err(|error| error.to_string())?.get(0);
        self.await_archived(&segment).await
    }
}

fn failure(command: &str, why: &str) -> String {
    // pgBackRest reports any server that it cannot use as a missing primary.
    let why = why.replace(
        "are all available clusters in recovery?",
        "check that the server is still primary, and that pgBackRest supports its version and can log in",
    );
    format!("pgbackrest {command} failed: {}", visible(&without_secrets(&why)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_missing_primary_may_be_an_unsupported_version() {
        // From pgBackRest 2.45, beside a running PostgreSQL 18.
        let why = "ERROR: [056]: unable to find primary cluster - cannot proceed; \
                   HINT: are all available clusters in recovery?";
        assert!(super::failure("backup", why).contains("supports its version"));
    }
}
