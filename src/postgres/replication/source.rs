//! Queries a standby's upstream. The queries use `psql` over a replication connection, so the password
//! file and TLS settings for replication apply.

use std::ffi::OsString;
use std::time::Duration;

use quorate_machine::Upstream;
use quorate_model::{Position, Span};
use quorate_os as os;
use quorate_pgclient::session;
use quorate_pgdata::control::Control;
use quorate_pgdata::{wal, wal_bytes};

use super::downstream::LatestReports;
use super::upstream::{ANSWER_MAX, Answer, segment_query};
use crate::backup::pgbackrest::SWITCH;
use crate::conninfo::{self, in_database};
use crate::failure::{Done, Failed, failed};
use crate::setup::Setup;

/// Timeout for a checkpoint on the upstream.
const CHECKPOINT_MAX: Duration = Duration::from_secs(60);

/// The server that this node streams, rewinds or clones from.
pub(crate) struct Source<'a> {
    pub(crate) setup: &'a Setup,
    pub(crate) peers: &'a LatestReports,
    pub(crate) upstream: &'a Upstream,
}

impl Source<'_> {
    /// The connection string for tools that need a database. If the configured one was
    /// dropped there, they use `template1`.
    fn tool_conninfo(&self) -> Result<String, Failed> {
        let node = &self.upstream.node;
        let Some(conninfo) = self.setup.conninfo(node, conninfo::TOOL) else {
            return failed(format!("no address is configured for {node}"));
        };
        let dropped = self.peers.borrow().get(node).is_some_and(|word| word.database_missing);
        let database =
            if dropped { session::FALLBACK_DATABASE } else { &self.setup.config.database };
        Ok(in_database(&conninfo, database))
    }

    /// The `psql` arguments that run `commands` on the source.
    pub(crate) fn question(&self, commands: &[&str]) -> Result<Vec<String>, Failed> {
        let way = self.tool_conninfo()? + " replication=database";
        let mut question = ["-X", "-A", "-t", "-w", "-v", "ON_ERROR_STOP=1", "-d", &way]
            .map(ToOwned::to_owned)
            .to_vec();
        question.extend(session::PSQL_SEARCH_PATH.map(ToOwned::to_owned));
        question.extend(commands.iter().flat_map(|c| ["-c".to_owned(), (*c).to_owned()]));
        Ok(question)
    }

    /// Runs a query that waits for nothing.
    pub(crate) async fn query(&self, sql: &str) -> Result<String, Failed> {
        self.psql(ANSWER_MAX, &[sql]).await
    }

    async fn psql(&self, limit: Duration, commands: &[&str]) -> Result<String, Failed> {
        let question = self.question(commands)?;
        let asked = self.setup.programs.run("psql", |c| _ = c.args(question));
        match tokio::time::timeout(limit, asked).await {
            Ok(message) => Ok(message?),
            Err(_) => failed(format!(
                "{} did not respond within {}",
                self.upstream.node,
                Span::secs(limit.as_secs())
            )),
        }
    }

    /// Queries the source for its identity and for whether it has the WAL at `needs`.
    pub(crate) async fn ask(&self, needs: Position, segment_bytes: u64) -> Result<Answer, Failed> {
        let history = self.upstream.history.clone().unwrap_or_default();
        let question = segment_query(&history, needs, segment_bytes);
        let message = self.psql(ANSWER_MAX, &["IDENTIFY_SYSTEM", &question]).await?;
        Answer::parse(&message)
            .ok_or_else(|| Failed::new(format!("{} answered {message:?}", self.upstream.node)))
    }

    /// Whether the source has removed the WAL that this standby needs next.
    pub(crate) async fn is_gone(&self, needs: Position) -> Result<bool, Failed> {
        let data_dir = self.setup.config.data_dir.clone();
        let control = Control::read(&self.setup.programs, &data_dir).await?;
        let answer = self.ask(needs, control.segment_bytes).await?;
        if answer.system != control.system {
            return Err(Failed::new(format!(
                "the upstream belongs to another cluster (system identifier {}, local {})",
                answer.system, control.system
            )));
        }
        Ok(!answer.has && answer.end >= needs.lsn)
    }

    /// Whether the source has the same WAL up to `end`, the end of the local one. False if either lacks that segment.
    pub(crate) async fn has_same_wal(&self, mut end: Position, segment_bytes: u64) -> bool {
        let Some(own) = wal_bytes::last_bytes(&self.setup.config.data_dir, &mut end) else {
            return false;
        };
        let start = end.lsn.0 - own.len() as u64;
        let name = wal::segment_name(end.timeline, start, segment_bytes);
        let (offset, length) = (start % segment_bytes, own.len());
        let sql = format!(
            "SELECT encode(pg_read_binary_file('pg_wal/{name}', {offset}, {length}, true), 'hex')"
        );
        self.query(&sql).await.is_ok_and(|theirs| theirs.trim() == hex::encode(own))
    }

    /// Fails if the source has another system identifier. A rewind or clone must never replace the
    /// local data with another cluster's.
    pub(crate) async fn same_system(&self, control: &Control) -> Done {
        let answer = self.ask(control.checkpoint, control.segment_bytes).await?;
        if answer.system == control.system {
            return Ok(());
        }
        failed(format!(
            "the local database belongs to another cluster (system identifier {}; {} has {}): \
             nothing was changed. If you do not need this data, stop the agent, move {} away \
             and start the agent again: it then clones {}",
            control.system,
            self.upstream.node,
            answer.system,
            self.setup.config.data_dir.display(),
            self.upstream.node
        ))
    }

    /// Ensures that the source has a checkpoint on its current timeline. Before version 16,
    /// `pg_rewind` reads the source's timeline from its last checkpoint, and finds nothing to do if
    /// that predates the promotion.
    pub(crate) async fn checkpoint_at(&self) -> Done {
        // A checkpoint that timed out in the previous attempt may have completed by now.
        let line = "SELECT timeline_id FROM pg_control_checkpoint()";
        let message = self.query(line).await?;
        let wanted = self.upstream.history.as_ref().map(|h| h.timeline);
        if message.trim().parse().ok().is_some_and(|line| Some(line) == wanted) {
            return Ok(());
        }
        self.psql(CHECKPOINT_MAX, &["CHECKPOINT"]).await.map(|_| ())
    }

    pub(crate) fn rewind_arguments(&self) -> Result<Vec<OsString>, Failed> {
        let source = self.tool_conninfo()?;
        let data_dir = self.setup.config.data_dir.clone();
        Ok(vec![
            "-D".into(),
            data_dir.into(),
            "--source-server".into(),
            source.into(),
            "--no-ensure-shutdown".into(),
            "--progress".into(),
        ])
    }

    /// Creates a restore point, which only a working primary can. Returns it with its segment.
    pub(crate) async fn mark_wal(&self) -> Result<(String, String), Failed> {
        let name = format!("quorate-{}-{}", os::wall().0, std::process::id());
        let create = format!("SELECT pg_walfile_name(pg_create_restore_point('{name}'))");
        let output = self.psql(Duration::from_secs(30), &[&create, SWITCH]).await?;
        Ok((name, output.lines().next().unwrap_or_default().into()))
    }
}
