//! Decides whether statements have become slow, or errors frequent, against the last hour.
//!
//! A jump has to show in each third of the present, and is measured against the time-weighted median of the
//! earlier periods. A rise in traffic is no jump, and neither is new work beside the usual. Once a jump is found, its
//! usual value stays fixed, because the history fills with the jump itself.

use super::Source;
use super::ledger::{KEPT_FOR, Ledger, Period, RECENT, Usage};
use crate::{Span, Timestamp};

const FACTOR: f64 = 5.0;
/// Traffic that is this many times the usual is a burst.
const BURST: f64 = 3.0;
/// The history must have this much work to compare with.
const HISTORY_MIN: Span = Span::secs(30);
/// The slow statements must add this load, and this share of all load.
const LOAD_MIN: f64 = 0.2;
const LOAD_SHARE_MIN: f64 = 1.0 / 3.0;
/// A longer statement may be one and the same call in every sample.
const SAMPLED_US_MAX: u64 = 10_000_000;
const BLOCKING_US_MIN: u64 = 10_000;
const ERRORS_PER_SECOND_MIN: f64 = 1.0;
const ERROR_SHARE_MIN: f64 = 0.01;

#[derive(Debug)]
pub(super) struct Slowdown {
    pub(super) id: i64,
    pub(super) usual_us: u64,
    since: Timestamp,
}

#[derive(Debug)]
pub(super) struct ErrorJump {
    pub(super) code: String,
    usual_per_second: f64,
    since: Timestamp,
}

fn usage<'a>(periods: impl IntoIterator<Item = &'a Period>, id: i64) -> Usage {
    let mut sum = Usage::default();
    periods.into_iter().filter_map(|one| one.statements.get(&id)).for_each(|one| sum.add(*one));
    sum
}

fn error_rate(periods: &[&Period], code: &str) -> f64 {
    let rate = |one: &&Period| one.per_second(one.errors.get(code).copied().unwrap_or(0));
    periods.iter().map(rate).sum::<f64>() / periods.len().max(1) as f64
}

impl Ledger {
    /// The median over the earlier periods that have work and a value.
    fn usual(&self, value: impl Fn(&Period) -> Option<f64>) -> Option<f64> {
        let working = self.earlier.iter().filter(|period| period.total.count > 0);
        let mut all = Vec::from_iter(working.filter_map(|one| Some((value(one)?, one.length.0))));
        all.sort_by(|a, b| a.0.total_cmp(&b.0));
        let mut left = all.iter().map(|(_, length)| length).sum::<u64>().div_ceil(2);
        let is_middle = |(_, length): &(f64, u64)| {
            left = left.saturating_sub(*length);
            left == 0
        };
        all.into_iter().find(is_middle).map(|(value, _)| value)
    }

    pub(super) fn usual_errors(&self, code: &str) -> Option<f64> {
        match &self.error_jump {
            Some(jump) if jump.code == code => Some(jump.usual_per_second),
            _ => self.usual(|period| Some(error_rate(&[period], code))),
        }
    }

    /// Faster statements are not worth a finding.
    fn slow_us(&self) -> f64 {
        if self.source == Source::Commandstats { 1_000.0 } else { 20_000.0 }
    }

    /// A slow command that takes most of the time of Redis. That delays every client, also if the command is new.
    pub(super) fn blocking_command(&self) -> Option<i64> {
        let recent = Vec::from_iter(&self.recent);
        let blocks = |id: &i64| {
            recent.chunks(RECENT / 3).all(|third| {
                let used = usage(third.iter().copied(), *id);
                let length_us = third.iter().map(|one| one.length.as_millis()).sum::<u64>() * 1_000;
                used.busy_us * 2 >= length_us && used.timed.mean_us() >= Some(BLOCKING_US_MIN)
            })
        };
        let is_known = self.source == Source::Commandstats && recent.len() == RECENT;
        self.present.statements.keys().copied().find(|id| is_known && blocks(id))
    }

    pub(super) fn find_jumps(&mut self, now: Timestamp) {
        let recent = Vec::from_iter(&self.recent);
        let latest = &recent[recent.len() / 2..];
        let slowdown = self.slowdown.as_ref().filter(|known| {
            let mean =
                |periods: &[&Period]| usage(periods.iter().copied(), known.id).timed.mean_us();
            let limit = (known.usual_us as f64 * FACTOR).max(self.slow_us()) / 2.0;
            mean(latest).or(mean(&recent)).is_some_and(|mean| mean as f64 >= limit)
                && now.since(known.since) < KEPT_FOR
        });
        let error_jump = self.error_jump.as_ref().filter(|known| {
            let limit = (known.usual_per_second * FACTOR).max(ERRORS_PER_SECOND_MIN) / 2.0;
            error_rate(latest, &known.code) >= limit && now.since(known.since) < KEPT_FOR
        });
        let history = self.earlier.iter().filter(|period| period.total.count > 0);
        let can_compare = recent.len() == RECENT
            && history.map(|period| period.length.0).sum::<u64>() >= HISTORY_MIN.0;
        let thirds = Vec::from_iter(recent.chunks(RECENT / 3));
        let traffic = self.usual(|period| Some(period.per_second(period.total.count)));
        let traffic = traffic.filter(|_| can_compare);
        let new_slowdown = slowdown.is_none().then(|| self.new_slowdown(&thirds, traffic?, now));
        let new_errors = error_jump.is_none().then(|| self.new_errors(&thirds, traffic?, now));
        if let Some(found) = new_slowdown {
            self.slowdown = found;
        }
        if let Some(found) = new_errors {
            self.error_jump = found;
        }
    }

    fn traffic(&self) -> f64 {
        self.present.per_second(self.present.total.count)
    }

    fn new_slowdown(
        &self,
        thirds: &[&[&Period]],
        traffic: f64,
        now: Timestamp,
    ) -> Option<Slowdown> {
        if self.traffic() >= traffic * BURST {
            return None;
        }
        let present = &self.present;
        let slowed = present.statements.iter().filter_map(|(id, all)| {
            let mean = all.timed.mean_us().filter(|mean| *mean as f64 >= self.slow_us())?;
            if self.source == Source::Sessions && mean > SAMPLED_US_MAX {
                return None;
            }
            let usual = self
                .usual(|period| Some(period.statements.get(id)?.timed.mean_us()? as f64))
                .filter(|usual| usual * FACTOR <= mean as f64)
                .or_else(|| self.usual_if_unsampled(*id, traffic))?;
            let limit = (usual * FACTOR).max(self.slow_us());
            let is_slow = |third: &&[&Period]| {
                let mean = usage(third.iter().copied(), *id).timed.mean_us();
                mean.is_some_and(|mean| mean as f64 >= limit)
            };
            thirds.iter().all(is_slow).then(|| (*id, usual as u64, present.load(*all)))
        });
        let slowed = Vec::from_iter(slowed);
        let added: f64 = slowed.iter().map(|(.., load)| load).sum();
        let all: f64 = present.statements.values().map(|usage| present.load(*usage)).sum();
        let (id, usual_us, _) = slowed.into_iter().max_by(|a, b| a.2.total_cmp(&b.2))?;
        (added >= LOAD_MIN.max(all * LOAD_SHARE_MIN)).then_some(Slowdown {
            id,
            usual_us,
            since: now,
        })
    }

    /// Samples miss a fast statement. It is taken for an old one, with the usual time of a transaction, if a good
    /// part of the transactions run it, and their number has not risen with it.
    fn usual_if_unsampled(&self, id: i64, traffic: f64) -> Option<f64> {
        let present = &self.present;
        let all = present.statements.get(&id).filter(|_| self.source == Source::Sessions)?;
        let was_slow =
            |period: &Period| period.statements.get(&id).is_some_and(|it| it.busy_us > 0);
        let working = self.earlier.iter().filter(|period| period.total.count > 0);
        // The jump itself may have begun in the last of them.
        if working.rev().skip(2).any(was_slow) {
            return None;
        }
        let calls = present.load(*all) * 1e6 / all.timed.mean_us()? as f64;
        let usual = self.usual(|period| Some(period.total.mean_us()? as f64))?;
        let has_jumped = present.total.mean_us()? as f64 >= usual * FACTOR;
        (has_jumped && calls >= self.traffic() / 20.0 && self.traffic() - traffic < calls / 2.0)
            .then_some(usual)
    }

    fn new_errors(&self, thirds: &[&[&Period]], traffic: f64, now: Timestamp) -> Option<ErrorJump> {
        let growth = (self.traffic() / traffic).max(1.0);
        let jumped = self.present.errors.iter().filter_map(|(code, count)| {
            let usual = self.usual(|period| Some(error_rate(&[period], code)))?;
            let limit = (usual * growth * FACTOR)
                .max(ERRORS_PER_SECOND_MIN)
                .max(self.traffic() * ERROR_SHARE_MIN);
            thirds
                .iter()
                .all(|third| error_rate(third, code) >= limit)
                .then_some((count, code, usual))
        });
        let (_, code, usual_per_second) = jumped.max_by_key(|(count, ..)| **count)?;
        Some(ErrorJump { code: code.clone(), usual_per_second, since: now })
    }
}
