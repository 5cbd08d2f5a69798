//! What a lab runs, and the programs that it needs for that.

use std::path::PathBuf;

use quorate_model::DatabaseKind;
use quorate_model::supervised::Tool;
use quorate_os as os;
use serde::{Deserialize, Serialize};

use crate::LabError;

/// The database of a lab, and what runs it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Engine {
    /// PostgreSQL under quorate's agents.
    #[default]
    Postgres,
    /// Redis under quorate's agents.
    Redis,
    /// Both, as one failover.
    #[serde(rename = "postgres+redis")]
    #[value(name = "postgres+redis")]
    PostgresRedis,
    /// PostgreSQL under Patroni, with etcd.
    Patroni,
    /// Redis under Sentinel.
    Sentinel,
}

/// The path of a program, or an error that names its Debian package.
pub(super) fn program(name: &str, package: &str) -> Result<PathBuf, LabError> {
    os::on_path(name)
        .ok_or_else(|| LabError(format!("{name} is not on PATH. Hint: apt-get install {package}")))
}

/// The path of `redis-server` or `valkey-server`.
pub(super) fn redis_program() -> Result<PathBuf, LabError> {
    quorate_redis::find_program(None).map_err(LabError)
}

impl Engine {
    /// The servers on each node.
    pub fn database(self) -> DatabaseKind {
        match self {
            Self::Postgres | Self::Patroni => DatabaseKind::Postgres,
            Self::Redis | Self::Sentinel => DatabaseKind::Redis,
            Self::PostgresRedis => DatabaseKind::PostgresRedis,
        }
    }

    /// The tool that takes the agents' place, if any.
    pub fn supervisor(self) -> Option<Tool> {
        match self {
            Self::Patroni => Some(Tool::Patroni),
            Self::Sentinel => Some(Tool::Sentinel),
            Self::Postgres | Self::Redis | Self::PostgresRedis => None,
        }
    }

    /// Checks that its programs are installed. PostgreSQL alone can be simulated instead.
    pub(super) fn check_programs(self, postgres: Option<&std::path::Path>) -> Result<(), LabError> {
        if matches!(self, Self::PostgresRedis | Self::Patroni) {
            let found = quorate_pgdata::programs::Programs::find(postgres);
            found
                .map_err(|error| LabError(format!("{error}. Hint: apt-get install postgresql")))?;
        }
        if self.database().has_redis() {
            redis_program()?;
        }
        if self == Self::Patroni {
            program("patroni", "patroni python3-etcd")?;
            program("etcd", "etcd-server")?;
        }
        Ok(())
    }
}
