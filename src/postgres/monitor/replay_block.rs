//! Finds what blocks a standby's replay. A block is treated as intentional until this node is promoted
//! or cannot follow its upstream. Then the agent removes the block and reports that.

use quorate_model::observation::LockWaits;
use quorate_model::readiness::Held;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql::replay::{CONFLICT_MIN, held_by_sessions, manual_pause};
use quorate_pgclient::sql::{self, StandbyPoll};
use quorate_pgdata::control::{Control, DEMANDED};

use crate::connection::Connection;
use crate::failure::{Done, Failed};
use crate::report::Report;
use crate::setup::Setup;

/// How often to look up what is blocking replay.
const ASK_INTERVAL: Span = Span::secs(1);

/// What is blocking replay, and since when.
#[derive(Debug, Default)]
pub(crate) struct ReplayBlock {
    since: Option<Timestamp>,
    asked: Option<Timestamp>,
    pub(crate) by: String,
    mend: String,
    pub(crate) fatal: bool,
    paused: bool,
    /// `recovery_min_apply_delay`; empty: none.
    pub(crate) delay: String,
    /// Replay as the one waiter, and the first session that it waits for.
    pub(crate) wait: Option<LockWaits>,
}

impl ReplayBlock {
    /// Whether anything is blocking replay.
    pub(crate) fn is_any(&self) -> bool {
        self.since.is_some()
    }

    /// The block, once it is worth reporting.
    pub(crate) fn held(&self, now: Timestamp) -> Option<Held> {
        let lasts = now.since(self.since?);
        (!self.by.is_empty() && (self.fatal || lasts >= CONFLICT_MIN)).then(|| Held {
            by: self.by.clone(),
            lasts,
            mend: self.mend.clone(),
            fatal: self.fatal,
            is_paused: self.paused && !self.fatal,
        })
    }

    /// Returns what is blocking replay, how to fix it, and whether a promotion would make the
    /// server exit.
    async fn find_cause(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        poll: &StandbyPoll,
    ) -> Result<(String, String, bool), Failed> {
        let me = setup.me.clone();
        self.wait = None;
        if poll.paused {
            let control = Control::read(&setup.programs, &setup.config.data_dir).await?;
            let here = sql::numbers(connection.session().await?, &DEMANDED).await?;
            let short: Vec<String> = DEMANDED
                .iter()
                .zip(here)
                .zip(control.demands)
                .filter(|((_, here), demanded)| here < demanded)
                .map(|((name, here), demanded)| format!("{name} = {here} (primary: {demanded})"))
                .collect();
            if !short.is_empty() {
                let by = format!("settings lower than the primary's: {}", short.join(", "));
                return Ok((by, format!("a restart of {me}'s database by its agent"), true));
            }
            let (by, hint) = manual_pause(&me);
            return Ok((by, hint, false));
        }
        if poll.conflicts {
            let holders = sql::holders(connection.session().await?).await?;
            let (by, hint) = held_by_sessions(&holders, &me, &mut self.wait);
            return Ok((by, hint, false));
        }
        let by = format!("recovery_min_apply_delay = {}", poll.delay);
        let hint = format!(
            "run ALTER SYSTEM SET recovery_min_apply_delay = 0; SELECT pg_reload_conf() on {me}"
        );
        Ok((by, hint, false))
    }

    /// Updates the replay block from a poll of a standby.
    pub(crate) async fn update(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        poll: &StandbyPoll,
    ) {
        if !poll.paused && !poll.conflicts && poll.delay.is_empty() {
            *self = ReplayBlock::default();
            return;
        }
        let now = os::now();
        self.since.get_or_insert(now);
        self.paused = poll.paused;
        self.delay.clone_from(&poll.delay);
        if self.asked.is_some_and(|at| now.since(at) < ASK_INTERVAL) {
            return;
        }
        self.asked = Some(now);
        let found = self.find_cause(setup, connection, poll).await.unwrap_or_else(|failure| {
            (format!("an unknown cause (lookup failed): {}", failure.0), String::new(), false)
        });
        (self.by, self.mend, self.fatal) = found;
    }

    /// Resumes paused replay and terminates blocking sessions, if a poll has seen a replay block.
    pub(crate) async fn remove(
        &mut self,
        connection: &mut Connection,
        report: &mut Report,
        why: &str,
    ) -> Done {
        if self.since.is_none() {
            return Ok(());
        }
        if self.paused && !self.fatal {
            sql::resume_replay(connection.session().await?).await?;
            tracing::warn!("replay was paused: resumed because {why}");
            report.note_found("replay was paused", format!("resumed because {why}"));
        }
        terminate_blockers(connection, report, why).await
    }
}

/// Terminates the sessions that block replay. A promotion itself ends a pause or an apply
/// delay.
pub(crate) async fn terminate_blockers(
    connection: &mut Connection,
    report: &mut Report,
    why: &str,
) -> Done {
    let holders = sql::holders(connection.session().await?).await?;
    if holders.is_empty() {
        return Ok(());
    }
    let pids: Vec<i32> = holders.iter().map(|h| h.pid).collect();
    sql::end_sessions(connection.session().await?, &pids).await?;
    let who: Vec<String> = holders.into_iter().map(|h| h.who).collect();
    let what = format!("{} sessions blocked replay: {}", who.len(), who.join("; "));
    tracing::warn!("{what}: terminated because {why}");
    report.note_found(what, format!("terminated because {why}"));
    Ok(())
}
