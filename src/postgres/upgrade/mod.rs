//! The work of a major upgrade on one host. `check` and `rehearsal` find the obstacles, `tools` runs
//! PostgreSQL's programs, `directories` moves the data, `copies` handles what
//! that has set aside, and `debian` the paths that contain a version.

pub mod check;
pub mod copies;
pub(crate) mod debian;
mod directories;
mod rehearsal;
mod tools;

use std::path::PathBuf;
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_machine::upgrade::{Job, Worked};
use quorate_model::upgrade::{Choice, UpgradeState};
use quorate_pgdata::control::{is_shut_down, system_identifier};
use quorate_pgdata::directory;
use quorate_pgdata::programs::Programs;

use crate::archive::backlog;
use crate::backup::marker::aside;
use crate::backup::pgbackrest::PgBackRest;

/// How long clients wait for a backup repository that does not answer.
const STANZA_MAX: Duration = Duration::from_secs(60);
const STANZA_RETRY: Duration = Duration::from_secs(10);

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The places of one upgrade or one check.
struct Site<'a> {
    config: &'a AgentConfig,
    postgres: &'a PostgresConfig,
    to: u32,
    is_of_plan: bool,
    /// The name under which the old data is kept.
    old_name: String,
    /// The directory that `initdb` creates.
    new: PathBuf,
    /// The sockets and logs of `pg_upgrade`.
    work: PathBuf,
}

impl<'a> Site<'a> {
    fn of(config: &'a AgentConfig, to: u32, plan: Option<&str>) -> Result<Self> {
        let postgres = config.postgres.as_ref().filter(|_| config.resource.has_postgres());
        let postgres = postgres.ok_or("this node runs no PostgreSQL")?;
        let purpose = if plan.is_some() { "upgrade" } else { "upgrade-check" };
        Ok(Self {
            config,
            postgres,
            to,
            is_of_plan: plan.is_some(),
            old_name: format!("before-upgrade-{}", plan.unwrap_or_default()),
            new: aside(&postgres.data_dir, purpose),
            work: config.state_dir.join(purpose),
        })
    }

    fn old(&self) -> PathBuf {
        aside(&self.postgres.data_dir, &self.old_name)
    }

    fn programs(&self, major: u32) -> Result<Programs> {
        Ok(Programs::of_version(self.postgres, major)?.of_agent(&self.work))
    }

    async fn convert(&self, upgrade: &UpgradeState) -> Result<Option<u64>> {
        let data_dir = &self.postgres.data_dir;
        if !is_shut_down(data_dir) || system_identifier(data_dir) != Some(upgrade.terms.system) {
            return Err("the data has changed since the server stopped".into());
        }
        if data_dir.join("pg_twophase").read_dir()?.next().is_some() {
            return Err("a prepared transaction is open (pg_prepared_xacts)".into());
        }
        // The new version cannot archive the old one's WAL.
        let programs = self.programs(upgrade.terms.from)?;
        let words = self.config.state_dir.join("archive-command.log");
        backlog::archive_rest((self.postgres, &programs), &words).await?;
        let command = self.pg_upgrade(upgrade.terms.from, &self.old())?;
        self.set_aside()?;
        self.isolate(&self.old(), upgrade.terms.from)?;
        self.run_pg_upgrade(command).await?;
        Ok(system_identifier(&self.new))
    }

    async fn upgrade_stanza(&self, upgrade: &UpgradeState) -> Result {
        if self.config.cluster.backup.is_some()
            && let Some(Choice::Commit { system }) = upgrade.decision
        {
            let tool = PgBackRest::of(self.config)?;
            let done = tokio::time::timeout(
                STANZA_MAX,
                tool.upgrade_stanza([upgrade.terms.system, system]),
            )
            .await;
            done.map_err(|_| "pgbackrest stanza-upgrade did not answer")??;
        }
        Ok(())
    }

    /// The archive's findings show the failure meanwhile.
    async fn retry_stanza(&self, upgrade: &UpgradeState) {
        while self.upgrade_stanza(upgrade).await.is_err() {
            tokio::time::sleep(STANZA_RETRY).await;
        }
    }

    async fn perform(&self, upgrade: &UpgradeState, job: Job) -> Result<Option<u64>> {
        let from = upgrade.terms.from;
        match job {
            Job::Check { is_primary } => {
                let found = self.survey().await;
                if !is_primary {
                    self.clean().await?;
                }
                if !found.obstacles.is_empty() {
                    return Err(found.obstacles.join("; ").into());
                } else if found.major != from {
                    return Err(format!("its data is of PostgreSQL {}", found.major).into());
                }
            }
            Job::Convert => return self.convert(upgrade).await,
            Job::Install { system } => {
                self.install(system, from)?;
                debian::relocate(self.postgres, self.to)?;
                // WAL waits on this host until a later job succeeds.
                if let Err(why) = self.upgrade_stanza(upgrade).await {
                    tracing::error!("{why}");
                }
            }
            Job::SetAside => {
                if directory::data_major(&self.postgres.data_dir) != Some(self.to) {
                    self.set_aside()?;
                }
                debian::relocate(self.postgres, self.to)?;
            }
            Job::Revert => {
                self.clean().await?;
                self.revert()?;
            }
            Job::Finish => {
                let mut analysis = std::pin::pin!(self.analyze());
                tokio::select! {
                    done = &mut analysis => done?,
                    () = self.retry_stanza(upgrade) => analysis.await?,
                }
            }
            Job::Stanza => self.retry_stanza(upgrade).await,
            Job::Clean => self.clean().await?,
        }
        Ok(None)
    }
}

/// May wait for the disk.
pub async fn perform(config: &AgentConfig, upgrade: &UpgradeState, job: Job) -> Worked {
    let done = async {
        Site::of(config, upgrade.terms.to, Some(upgrade.plan.short()))?.perform(upgrade, job).await
    };
    done.await.map_err(|why| tools::shown(&why.to_string()))
}
