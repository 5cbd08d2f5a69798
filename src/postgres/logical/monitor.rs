//! Polls one end of a link on the primary, and limits the WAL that its slot retains.

use std::collections::VecDeque;
use std::path::Path;

use quorate_model::link::schema::Table;
use quorate_model::link::sql::{counter, literal};
use quorate_model::link::{Incoming, Link, LinkReport, Outgoing};
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use serde::Deserialize;

use super::{LinkSession, Result};
use crate::monitor::server_log::subscription_error;
use crate::replication::slots::KEPT_ANYWAY;

const SCHEMA_INTERVAL: Span = Span::secs(5);
/// How long a subscription must be stopped before its slot may be dropped. A failover takes less.
const STOPPED_MIN: Span = Span::secs(30);
/// Longer than the pause before a failed worker is restarted.
const FAILING_FOR: Span = Span::secs(6);
/// A worker that has not connected after this long waits for a frozen server.
const CONNECT_MAX: Span = Span::secs(15);
const SAMPLES_MAX: usize = 1_024;
/// A lag keeps growing if it has grown in so many periods of this length in a row.
const GROWTH_PERIODS: (usize, Span) = (3, Span::secs(10));
/// A smaller lag is no trend.
const GROWING_LAG_MIN: Span = Span::secs(2);

/// What the polls of one link remember.
#[derive(Default)]
pub struct Monitor {
    pub report: LinkReport,
    checked: Option<Timestamp>,
    /// The tables at the last check.
    tables: Vec<Table>,
    /// When the WAL had reached each position that is not confirmed yet.
    samples: VecDeque<(Timestamp, u64)>,
    /// The slot at the end of each recent period.
    trend: VecDeque<(Timestamp, Outgoing)>,
    /// Whether a sample has been confirmed. Until then, the lag may be older than the samples.
    has_caught_up: bool,
    /// When the subscription was first seen disconnected since it last made progress.
    stopped: Option<Timestamp>,
    /// The apply worker, and when it was first seen.
    worker: Option<(u32, Timestamp)>,
    failed: Option<Timestamp>,
    freed: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Subscription {
    oid: u32,
    conninfo: String,
    worker: Option<u32>,
    is_connecting: bool,
    #[serde(flatten)]
    incoming: Incoming,
}

impl Monitor {
    /// Updates the report. If it has dropped the slot, it returns why.
    pub async fn poll(
        &mut self,
        server: &LinkSession,
        links: &[Link],
        state_dir: &Path,
    ) -> Result<Option<String>> {
        let now = os::now();
        if self.checked.is_none_or(|at| now.since(at) >= SCHEMA_INTERVAL) {
            let end = server.inspect().await?;
            if end.is_rewritten_since(&self.tables) {
                server.mark_verified(false).await?;
            }
            self.tables.clone_from(&end.tables);
            if server.link.is_active_active() {
                self.report.unlinked = server.unlinked_tables(links).await?;
            }
            self.report.may_drop_rows = end.may_drop_rows();
            (self.report.notices, self.report.is_partial) =
                (end.notices(), !end.left_out.is_empty());
            self.report.problem = end.problems().into_iter().next().or(end.drift());
            (self.report.schema, self.checked) = (Some(end.schema()), Some(now));
        }
        self.report.outgoing = self.slot(server, now).await?;
        self.report.incoming = self.subscription(server, state_dir, now).await?;
        let (free, total) = os::disk(&server.postgres.data_dir.join("pg_wal"));
        let why = self.excess(now, free < total / 20);
        if why.is_some() {
            server.drop_slot().await?;
        }
        Ok(why)
    }

    /// Why the slot has to go.
    fn excess(&self, now: Timestamp, is_disk_low: bool) -> Option<String> {
        // Before the disk fills, one that is connected but behind counts as stopped too.
        let behind = self.samples.front().map(|(at, _)| *at).filter(|_| is_disk_low);
        behind.or(self.stopped).filter(|at| now.since(*at) >= STOPPED_MIN)?;
        let Outgoing { retained_bytes, limit_bytes, .. } = *self.report.outgoing.as_ref()?;
        let why = (retained_bytes > limit_bytes).then_some("more than max_retained_mb");
        let why = why
            .or((is_disk_low && retained_bytes > KEPT_ANYWAY)
                .then_some("and the disk is nearly full"))?;
        Some(format!(
            "its stopped subscription retained {} MiB of WAL, {why}",
            retained_bytes >> 20
        ))
    }

    async fn slot(&mut self, server: &LinkSession, now: Timestamp) -> Result<Option<Outgoing>> {
        let query = format!(
            "SELECT invalidation_reason IS NOT NULL AS is_lost, pid AS sender, {} AS limit_bytes,
                confirmed_flush_lsn - '0/0' AS confirmed,
                (extract(epoch FROM greatest(replay_lag, '0')) * 1e9)::bigint AS lag,
                greatest(pg_current_wal_flush_lsn() - confirmed_flush_lsn, 0) AS lag_bytes,
                greatest(pg_current_wal_flush_lsn() - restart_lsn, 0) AS retained_bytes
            FROM pg_replication_slots LEFT JOIN pg_stat_replication ON pid = active_pid
            WHERE slot_name = '{}' AND confirmed_flush_lsn IS NOT NULL",
            server.link.max_retained_bytes, server.published
        );
        Ok(server.row(&query).await?.map(|slot| self.follow(slot, now)))
    }

    /// Notes the slot's progress, and corrects its lag: the server's figure freezes with the subscriber.
    fn follow(&mut self, slot: Outgoing, now: Timestamp) -> Outgoing {
        match &self.report.outgoing {
            Some(last) if last.confirmed != slot.confirmed => self.stopped = None,
            Some(last) if last.sender.is_some() && last.sender == slot.sender => {}
            Some(_) => _ = self.stopped.get_or_insert(now),
            None => self.stopped = None,
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
        self.samples.push_back((now, slot.confirmed + slot.lag_bytes));
        self.has_caught_up |= self.samples.iter().any(|(_, lsn)| *lsn <= slot.confirmed);
        self.samples.retain(|(_, lsn)| *lsn > slot.confirmed);
        let age = self.samples.front().map_or(Span::ZERO, |(at, _)| now.since(*at));
        // Whatever was written before the last poll and is not among the samples has been confirmed.
        let lag = slot.lag.unwrap_or_default().clamp(age, age + Span::secs(1));
        let growth = self.growth(Outgoing { lag: Some(lag), ..slot }, now);
        Outgoing { lag: self.has_caught_up.then_some(lag), growth, ..slot }
    }

    fn growth(&mut self, slot: Outgoing, now: Timestamp) -> Option<u64> {
        let (periods, length) = GROWTH_PERIODS;
        if self.trend.back().is_none_or(|(at, _)| now.since(*at) >= length) {
            self.trend.push_back((now, slot.clone()));
            self.trend.drain(..self.trend.len().saturating_sub(periods + 1));
        }
        // One that confirms nothing is blocked or stopped, not slow.
        let each = self.trend.iter().zip(self.trend.iter().skip(1));
        let grown = each.filter(|((_, old), (_, new))| {
            old.confirmed < new.confirmed && old.lag_bytes < new.lag_bytes
        });
        let is_growing = grown.count() == periods && slot.lag >= Some(GROWING_LAG_MIN);
        let (since, first) = self.trend.front().filter(|_| is_growing)?;
        let bytes = slot.lag_bytes.checked_sub(first.lag_bytes)?;
        Some(bytes * 1_000 / now.since(*since).as_millis())
    }

    async fn subscription(
        &mut self,
        server: &LinkSession,
        state_dir: &Path,
        now: Timestamp,
    ) -> Result<Option<Incoming>> {
        let conflicts = match server.link.versioning {
            _ if server.link.third.is_some() => "NULL".into(),
            Some(_) => format!(
                "SELECT coalesce(pg_sequence_last_value(seqrelid), 0) FROM pg_sequence \
                 WHERE seqrelid = to_regclass('{}')",
                counter(&server.link)
            ),
            // PostgreSQL counts them from version 18.
            None => "SELECT sum(value::bigint) FROM jsonb_each_text(to_jsonb(t)) \
                 WHERE key ~ '^confl_' AND key !~ 'origin'"
                .into(),
        };
        let query = format!(
            "SELECT s.oid::bigint AS oid, subconninfo AS conninfo, subenabled AS is_enabled, w.pid AS worker,
                EXISTS (SELECT FROM pg_stat_get_activity(coalesce(w.pid, 0))
                    WHERE wait_event ILIKE 'LibpqwalreceiverConnect') AS is_connecting,
                (SELECT count(*) FROM pg_subscription_rel
                    WHERE srsubid = s.oid AND srsubstate <> 'r') AS copying,
                apply_error_count + sync_error_count AS errors, ({conflicts}) AS conflicts,
                coalesce(substring(obj_description(s.oid, 'pg_subscription')
                    FROM '^verified at ([0-9]{{1,15}})$')::bigint, 0) AS verified
            FROM {} JOIN pg_stat_subscription_stats t ON t.subid = s.oid
            LEFT JOIN pg_stat_subscription w ON w.subid = s.oid AND w.worker_type = 'apply'",
            server.subscription()
        );
        let Some(Subscription { oid, conninfo, worker, is_connecting, mut incoming }) =
            server.row(&query).await?
        else {
            return Ok(None);
        };
        // The declaration has changed, or this host keeps the files elsewhere than the last primary.
        if server.link.subscribes && conninfo != server.conninfo() {
            server
                .run(&format!(
                    "ALTER SUBSCRIPTION {} CONNECTION {}",
                    server.subscribed,
                    literal(&server.conninfo())
                ))
                .await?;
        }
        let known = self.worker.filter(|(pid, _)| Some(*pid) == worker);
        self.worker = known.or(worker.map(|pid| (pid, now)));
        // It ignores connect_timeout. The next one tries the hosts in another order.
        if let Some((pid, _)) =
            known.filter(|(_, since)| is_connecting && now.since(*since) > CONNECT_MAX)
        {
            server.run(&format!("SELECT pg_terminate_backend({pid})")).await?;
        }
        let last = self.report.incoming.as_ref();
        self.failed =
            last.filter(|last| last.errors < incoming.errors).map(|_| now).or(self.failed);
        // A worker that fails is restarted again and again, so it must outlive a poll.
        let is_running = known.is_some() && !is_connecting;
        if incoming.is_enabled
            && worker.is_none()
            && self.freed.is_none_or(|at| now.since(at) >= FAILING_FOR)
        {
            self.freed = Some(now);
            server.free_slot();
        }
        if !is_running
            || incoming.copying > 0 && self.failed.is_some_and(|at| now.since(at) < FAILING_FOR)
        {
            let logged = subscription_error(&server.postgres, state_dir, (&server.subscribed, oid));
            incoming.error = logged.or(Some("its worker does not run; see the server log".into()));
        }
        Ok(Some(incoming))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_subscriber_that_works_and_loses_ground_has_a_growth() {
        let growth = |seconds, confirmed: fn(u64) -> u64| {
            let mut monitor = Monitor::default();
            (0..=seconds).fold(None, |_, second| {
                let confirmed = confirmed(second);
                let slot = Outgoing {
                    confirmed,
                    lag_bytes: second * 100 - confirmed,
                    ..Outgoing::default()
                };
                monitor.follow(slot, Timestamp(0) + Span::secs(second)).growth
            })
        };
        assert_eq!(growth(30, |second| second * 60), Some(40));
        assert_eq!(growth(29, |second| second * 60), None);
        assert_eq!(growth(60, |_| 0), None);
        assert_eq!(growth(60, |second| second.saturating_sub(5) * 100), None);
        assert_eq!(growth(35, |second| second * if second < 35 { 60 } else { 100 }), None);
    }

    #[test]
    fn lag_grows_while_nothing_is_confirmed_and_only_a_stopped_slot_is_dropped() {
        let mut monitor = Monitor::default();
        let mut poll = |second, confirmed, sender| {
            let now = Timestamp(0) + Span::secs(second);
            let slot = Outgoing {
                confirmed,
                sender,
                lag_bytes: 10,
                retained_bytes: 2,
                limit_bytes: 1,
                ..Outgoing::default()
            };
            let slot = monitor.follow(slot, now);
            let lag = monitor.report.outgoing.insert(slot).lag;
            (lag.map(|lag| lag.as_millis() / 1_000), monitor.excess(now, false).is_some())
        };
        assert_eq!(poll(0, 100, Some(1)), (None, false));
        assert_eq!(poll(1, 110, Some(1)), (Some(0), false));
        assert_eq!(poll(61, 110, Some(1)), (Some(60), false), "it applies a large transaction");
        assert_eq!(poll(62, 110, None), (Some(61), false));
        assert_eq!(poll(93, 110, Some(2)), (Some(92), true), "it fails again and again");
        assert_eq!(poll(94, 120, Some(2)), (Some(0), false));
    }
}
