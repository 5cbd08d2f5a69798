//! Promotes a standby or changes a primary's synchronous set, and verifies the result.

use std::time::Duration;

use quorate_model::event::ServerChange;
use quorate_model::message::message;
use quorate_model::{Epoch, Lsn, NodeId, Span, SyncSet, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql::{self, PrimaryPoll};
use quorate_pgdata::wal;
use tokio::task::JoinHandle;

use super::Driver;
use crate::connection::Connection;
use crate::failure::{Done, Failed, failed};
use crate::lifecycle::lowering::{self, PROMOTE_MAX};
use crate::monitor::intervals::POLL_INTERVAL;
use crate::monitor::replay_block;
use crate::roles::server::Former;
use crate::unlogged::keep;

/// How often a slow promotion checks for sessions that block replay.
const UNBLOCK_INTERVAL: Span = Span::millis(100);
/// How often replay progress is reported during a slow promotion.
const REPLAY_REPORT_INTERVAL: Span = Span::secs(1);

impl Driver {
    pub(super) async fn prepare_promotion(&mut self, epoch: Epoch) -> Done {
        self.arm_unlogged().await?;
        self.downstream.slots.hold_consumers(&self.setup, &self.downstream.sync);
        let data_dir = &self.setup.config.data_dir;
        wal::place_timelines(data_dir, wal::newest_timeline(data_dir).unwrap_or(0), epoch.0)?;
        Ok(())
    }

    pub(super) async fn apply_sync_set(
        &mut self,
        epoch: Epoch,
        before: &SyncSet,
        former: Former,
    ) -> Result<Timestamp, Failed> {
        let recovery = former == Former::Standby;
        let sync = &self.downstream.sync.clone();
        let expected = quorate_pgdata::settings::sync_setting(sync);
        let mut has_changed = false;
        let found = sync_in_force(&mut self.connection).await?;
        self.settings.monitor.check_commits_wait(&self.setup, &found).await;
        if !recovery {
            // An earlier reload may have failed, leaving the old set in effect.
            self.downstream.unproved_set |= found != expected;
            let known = !found.is_empty() && !expected.is_empty();
            has_changed = known && found != expected;
            let before = quorate_pgdata::settings::sync_setting(before);
            self.settings.monitor.resume(
                &self.setup,
                &mut self.report,
                epoch,
                &found,
                [&before, &expected],
                self.settings.managed.written().is_none(),
            );
        }
        if recovery && found == expected {
            self.settings.managed.reload_if_new(&self.setup, &self.server, self.settings(None))?;
        } else {
            self.apply_settings(None)?;
        }
        let until = os::now() + PROMOTE_MAX;
        let mut told = std::time::Instant::now();
        loop {
            let found = sync_in_force(&mut self.connection).await?;
            if found == expected {
                break;
            }
            // Keep reporting, so that a primary that is still writing does not appear stalled.
            if !recovery && told.elapsed() >= POLL_INTERVAL {
                told = std::time::Instant::now();
                self.send_report().await;
                if let Some(why) = sql::unreadable(self.connection.session().await?).await? {
                    return failed(format!("configuration reloads have no effect: {why}"));
                }
            }
            if os::now() > until {
                return failed(format!(
                    "synchronous_standby_names is {found:?} although {expected:?} was written"
                ));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        if has_changed {
            let standbys = sync.members.iter().map(|member| member.node.clone()).collect();
            self.report
                .note_event(os::wall(), ServerChange::SyncChanged { standbys, count: sync.k });
        }
        Ok(until)
    }

    pub(super) async fn end_recovery(&mut self, epoch: Epoch, mut until: Timestamp) -> Done {
        self.upstream
            .replay_block
            .remove(&mut self.connection, &mut self.report, "this node is being promoted")
            .await?;
        if !self.upstream.replay_block.delay.is_empty() {
            let what = format!(
                "replay was configured with a delay of {}",
                self.upstream.replay_block.delay
            );
            self.report.note_found_once(what, "all WAL is replayed now for the promotion".into());
        }
        self.append_last_wal().await?;
        let mut asked = os::now();
        let mut shown = asked;
        let mut furthest = Lsn(0);
        match lowering::take(&self.setup, &mut self.connection).await?.as_slice() {
            [] => {
                _ = self
                    .connection
                    .session()
                    .await?
                    .query_one("SELECT pg_promote(false)", &[])
                    .await?
            }
            lowered => self.restart_and_promote(epoch, lowered).await?,
        }
        loop {
            let sql = "SELECT pg_is_in_recovery(), pg_last_wal_replay_lsn()::text";
            let row = self.connection.session().await?.query_one(sql, &[]).await?;
            if !row.get::<_, bool>(0) {
                break;
            }
            let replayed: Option<String> = row.get(1);
            let replayed = replayed.and_then(|lsn| lsn.parse().ok()).unwrap_or(furthest);
            if os::now().since(shown) >= REPLAY_REPORT_INTERVAL && replayed > furthest {
                // All local WAL is replayed first, which can take minutes after a bulk load.
                let left =
                    self.report.resource.position.map_or(0, |end| end.lsn.bytes_since(replayed));
                (shown, furthest) = (os::now(), replayed);
                until = shown + PROMOTE_MAX;
                self.report.resource.replays_first = Some(left);
                self.send_report().await;
            }
            if os::now() > until {
                return failed(why_not_promoted(&mut self.connection).await);
            }
            // Sessions that connected since the last poll may block replay too.
            if os::now().since(asked) >= UNBLOCK_INTERVAL {
                replay_block::terminate_blockers(
                    &mut self.connection,
                    &mut self.report,
                    "this node is being promoted",
                )
                .await?;
                asked = os::now();
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.report.resource.replays_first = None;
        self.archiving.promoted = os::now();
        self.settings
            .monitor
            .note_promotion(
                &self.setup,
                &mut self.connection,
                &mut self.report,
                &self.downstream.sync,
                epoch,
            )
            .await;
        Ok(())
    }

    pub(super) async fn note_promoted(&mut self, poll: &PrimaryPoll, former: Former) {
        let recovery = former == Former::Standby;
        self.note_primary(poll);
        if (recovery || keep::exists(&self.setup.config.data_dir))
            && let Err(Failed(why)) = self.finish_unlogged(poll.timeline).await
        {
            tracing::warn!("cannot remove the saved files of unlogged tables: {why}");
        }
        if recovery {
            self.settings.monitor.check_after_promotion(
                &self.setup,
                &mut self.report,
                &self.downstream.sync,
                poll,
            );
        }
    }

    /// Waits until a changed synchronous set is in effect: every walsender has applied it and a
    /// write has been acknowledged under it. All earlier commits are then on the new set too.
    pub(super) async fn verify_sync_set(&mut self, sync: &SyncSet) -> Done {
        let mut write: Option<JoinHandle<Result<Span, sql::QueryError>>> = None;
        let mut since = None;
        let began = os::now();
        loop {
            self.inspect().await;
            self.send_report().await;
            if !self.adopt() {
                return failed("the server exited while the synchronous set was being changed");
            }
            let named = |node: &NodeId| sync.members.iter().any(|m| m.node == *node);
            let standbys = self.report.facts.standbys.iter().filter(|s| s.streams());
            let taken_up = standbys
                .into_iter()
                .all(|s| (s.sync_state != "async") == (named(&s.node) && sync.k > 0));
            if os::now().since(began) > PROMOTE_MAX {
                let who = if taken_up {
                    "no standby acknowledged a write under"
                } else {
                    "a WAL sender has not applied"
                };
                let what = format!("{who} the changed synchronous set within {PROMOTE_MAX}");
                self.report.note_found_once(what, "the new set is not relied on until then".into());
            }
            match &mut write {
                None if taken_up => {
                    let config = self.setup.config.clone();
                    let writes = self.checks.writes.clone();
                    let since = *since.get_or_insert_with(os::now);
                    write =
                        Some(os::tasks::spawn(async move { writes.prove(&config, since).await }));
                }
                Some(under_way) if under_way.is_finished() => match under_way.await? {
                    Ok(_) => return Ok(()),
                    // The write is still waiting for a standby; keep waiting for it.
                    Err(sql::QueryError::Silent) => write = None,
                    Err(error) => {
                        self.report.facts.trouble = message!(
                            "test write under the changed synchronous set failed: {error}"
                        );
                        write = None;
                    }
                },
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL / 4).await;
        }
    }
}

async fn sync_in_force(connection: &mut Connection) -> Result<String, Failed> {
    let sql = "SELECT current_setting('synchronous_standby_names')";
    Ok(connection.session().await?.query_one(sql, &[]).await?.get(0))
}

/// The message for a promotion timeout. It mentions `recovery_end_command` if that is set,
/// because a promotion waits for it.
async fn why_not_promoted(connection: &mut Connection) -> String {
    let is_owners = |found: String| !found.is_empty() && found != keep::recovery_end_command("");
    let command = match connection.session().await {
        Ok(client) => {
            client.values("SHOW recovery_end_command").await.is_ok_and(|it| is_owners(it.concat()))
        }
        Err(_) => false,
    };
    let waits = if command {
        "; promotion waits for recovery_end_command, which is set on this node: fix the \
         command or remove the setting"
    } else {
        ""
    };
    format!("the server was not promoted within {PROMOTE_MAX}{waits}")
}
