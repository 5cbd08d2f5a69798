//! Backups in a lab: a pgBackRest repository that every node archives to, and schedules for it.

use std::path::Path;

use quorate_setup::FileSet;

use crate::cluster::io;
use crate::{Engine, Lab, LabError, Options};

const SCHEDULES: &str = "jobs:
  - {name: backup, cron: '*/10 * * * *', run: backup}
  - {name: restore-test, cron: '5 * * * *', run: restore_test}
  - {name: drift, cron: '0 * * * *', run: drift_check}
";

pub(super) fn check(options: &Options) -> Result<(), LabError> {
    if options.simulated || !matches!(options.engine, Engine::Postgres | Engine::PostgresRedis) {
        return Err(LabError("backups need a real PostgreSQL that agents run".into()));
    }
    crate::engine::program("pgbackrest", "pgbackrest").map(drop)
}

/// Returns the section of `cluster.yaml`.
pub(super) fn add_files(
    files: &mut FileSet,
    (dir, home): (&Path, &Path),
    nodes: &[String],
    region: &str,
) -> String {
    let (own, config) = (dir.join(home).join("backups"), dir.join(home).join("pgbackrest.conf"));
    let settings = format!(
        "[global]\nrepo1-path={0}/repo\nrepo1-retention-full=2\nrepo1-bundle=y\nlock-path={0}/lock\n\
         log-level-file=off\nstart-fast=y\ncompress-type=lz4\n",
        own.display()
    );
    files.add(home.join("pgbackrest.conf"), settings);
    // The server runs these in its data directory.
    let tool = r#"pgbackrest --config="$PWD/../../pgbackrest.conf" --stanza=lab --pg1-path="$PWD""#;
    let server = format!(
        "archive_mode = on\narchive_timeout = 60\narchive_command = '{tool} archive-push %p'\n\
         restore_command = '{tool} archive-get %f %p'\ninclude 'data/postgresql.conf'\n"
    );
    nodes
        .iter()
        .for_each(|node| files.add(home.join(node).join("postgresql.conf"), server.clone()));
    format!(
        "backup:\n  stanza: lab\n  config: {config:?}\n  rebuild_standbys: true\n  repositories: {{repo1: {region}}}\n"
    )
}

impl Lab {
    /// Makes the first backup, which also creates the repository.
    pub fn back_up(&self) -> Result<(), LabError> {
        self.as_operator(&["backup", "run"])
    }

    /// Starts the jobs of all clusters. Before the first backups, one could collide with them or fail.
    pub fn start_schedules(&self) -> Result<(), LabError> {
        std::fs::write(self.dir().join("schedules.yaml"), SCHEDULES)
            .map_err(io("schedules.yaml"))?;
        let reload = ["reload", "--only", "plane", "--reason", "start the lab's jobs"];
        self.others().iter().chain([self]).try_for_each(|lab| lab.as_operator(&reload))
    }

    fn as_operator(&self, words: &[&str]) -> Result<(), LabError> {
        let mut command = std::process::Command::new(&self.state.program);
        command
            .args(words)
            .args(["--output", "table", "--identity"])
            .arg(self.identity("operator"));
        command.args(self.cluster().map(|id| format!("--cluster={id}")));
        let output = command.output().map_err(|error| LabError(error.to_string()))?;
        let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        output.status.success().then_some(()).ok_or(LabError(text))
    }
}
