//! The last hour of a server's statements and errors. Older periods are merged, so its size is bounded.

use std::collections::{BTreeMap, VecDeque};

use sha2::{Digest as _, Sha256};

use super::jumps::{ErrorJump, Slowdown};
use super::{ErrorRate, Rates, Source, Statement, Statements};
use crate::inspection::CHARS_MAX;
use crate::text::shortened;
use crate::vitals::{INTERVAL, Vital, Vitals};
use crate::{Span, Timestamp, WallTime, sessions};

/// The readings that count as the present.
pub(super) const RECENT: usize = 6;
pub(super) const KEPT_FOR: Span = Span::secs(3_600);
/// A period is at most this part of its age.
const AGE_PER_LENGTH: u64 = 4;
const LISTED_MAX: usize = 100;

/// Each statement's calls and microseconds since the server's statistics were reset.
pub type Counters = BTreeMap<i64, Work>;

/// Each SQLSTATE's count, its latest message, and the statement of that.
pub type Errors = BTreeMap<String, (u64, [String; 2])>;

/// Calls or transactions, and the time that they took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    pub count: u64,
    pub time_us: u64,
}

impl Work {
    pub fn add(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.time_us = self.time_us.saturating_add(other.time_us);
    }

    pub(super) fn mean_us(self) -> Option<u64> {
        self.time_us.checked_div(self.count)
    }
}

/// A statement that a session runs, or has just finished.
pub struct Sighting {
    pub text: Text,
    pub is_running: bool,
    pub took_us: u64,
    /// How many sessions it stands for.
    pub weight: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Text {
    pub database: String,
    pub query: String,
    pub is_whole: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) busy_us: u64,
    /// All calls, or those that were sampled.
    pub(super) timed: Work,
}

impl Usage {
    pub(super) fn add(&mut self, other: Self) {
        self.busy_us = self.busy_us.saturating_add(other.busy_us);
        self.timed.add(other.timed);
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Period {
    end: Timestamp,
    pub(super) length: Span,
    pub(super) total: Work,
    pub(super) statements: BTreeMap<i64, Usage>,
    pub(super) errors: BTreeMap<String, u64>,
}

impl Period {
    pub(super) fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.length.std().as_secs_f64().max(0.001)
    }

    pub(super) fn load(&self, usage: Usage) -> f64 {
        self.per_second(usage.busy_us) / 1e6
    }

    fn absorb(&mut self, later: &Self) {
        self.end = later.end;
        self.length = self.length + later.length;
        self.total.add(later.total);
        for (id, usage) in &later.statements {
            self.statements.entry(*id).or_default().add(*usage);
        }
        for (code, count) in &later.errors {
            *self.errors.entry(code.clone()).or_default() += count;
        }
    }
}

#[derive(Debug, Default)]
pub struct Ledger {
    pub(super) source: Source,
    is_primary: bool,
    read_at: Option<Timestamp>,
    counters: Counters,
    /// Both oldest first.
    pub(super) recent: VecDeque<Period>,
    pub(super) earlier: Vec<Period>,
    /// The sum of `recent`.
    pub(super) present: Period,
    texts: BTreeMap<i64, Text>,
    /// `None` while the errors are unknown.
    messages: Option<BTreeMap<String, [String; 2]>>,
    pub(super) slowdown: Option<Slowdown>,
    pub(super) error_jump: Option<ErrorJump>,
}

/// Stands for a text that has no query id.
pub fn id_of(text: &str) -> i64 {
    Sha256::digest(text)[..8].iter().fold(0, |id, byte| id << 8 | i64::from(*byte))
}

impl Ledger {
    /// A server in another role runs other statements.
    pub fn follow_role(&mut self, is_primary: bool) {
        if self.is_primary != is_primary {
            *self = Self { is_primary, ..Self::default() };
        }
    }

    /// The period that ends now; `None` at the first reading from this source.
    fn begin(&mut self, source: Source, now: Timestamp) -> Option<Period> {
        if self.source != source {
            *self = Self { source, is_primary: self.is_primary, ..Self::default() };
        }
        let length = now.since(self.read_at.replace(now)?);
        Some(Period { end: now, length, ..Period::default() })
    }

    pub fn note_counters(
        &mut self,
        (source, now): (Source, Timestamp),
        counters: Counters,
        errors: Option<Errors>,
    ) {
        let period = self.begin(source, now);
        let before = std::mem::replace(&mut self.counters, counters);
        let Some(mut period) = period else { return };
        for (id, all) in &self.counters {
            let earlier = before.get(id).copied().unwrap_or_default();
            // A counter that was reset, or evicted in part, says nothing about this period.
            if let Some(count @ 1..) = all.count.checked_sub(earlier.count)
                && let Some(time_us) = all.time_us.checked_sub(earlier.time_us)
            {
                let timed = Work { count, time_us };
                period.total.add(timed);
                period.statements.insert(*id, Usage { busy_us: time_us, timed });
            }
        }
        self.end(period, errors);
    }

    /// `transactions` and `active_us` are those since the last reading. PostgreSQL 13 does not count the second.
    pub fn note_sessions(
        &mut self,
        now: Timestamp,
        seen: Vec<Sighting>,
        (transactions, active_us): (u64, Option<u64>),
        errors: Option<Errors>,
    ) {
        let Some(mut period) = self.begin(Source::Sessions, now) else { return };
        let mut sampled = Work::default();
        for Sighting { text, is_running, took_us, weight } in seen {
            let id = id_of(&format!("{} {}", text.database, sessions::statement(&text.query)));
            // On average, a running statement is half done.
            let (busy_us, time_us) = match is_running {
                true => (weight * period.length.0 / 1_000, took_us.saturating_mul(2)),
                false => (0, took_us),
            };
            let timed = Work { count: 1, time_us };
            sampled.add(timed);
            period.statements.entry(id).or_default().add(Usage { busy_us, timed });
            self.texts.insert(id, text);
        }
        // Without a client's statement, the server's counters show only quorate's own.
        if let Some(mean) = sampled.mean_us() {
            let time_us = active_us.unwrap_or(mean.saturating_mul(transactions));
            period.total = Work { count: transactions, time_us };
        }
        self.end(period, errors);
    }

    fn end(&mut self, mut period: Period, errors: Option<Errors>) {
        let now = period.end;
        let mut messages = self.messages.take().unwrap_or_default();
        self.messages = errors.map(|errors| {
            for (code, (count, texts)) in errors {
                period.errors.insert(code.clone(), count);
                messages.insert(code, texts);
            }
            messages
        });
        self.recent.push_back(period);
        while let Some(oldest) = self.recent.front()
            && (self.recent.len() > RECENT || now.since(oldest.end) > Span::secs(60))
        {
            self.earlier.extend(self.recent.pop_front());
        }
        self.earlier.retain(|period| now.since(period.end) <= KEPT_FOR);
        self.earlier.dedup_by(|later, older| {
            let fits = (older.length + later.length).0 <= now.since(later.end).0 / AGE_PER_LENGTH;
            if fits {
                older.absorb(later);
            }
            fits
        });
        let present = &mut self.present;
        *present = Period::default();
        self.recent.iter().for_each(|period| present.absorb(period));
        self.texts.retain(|id, _| present.statements.contains_key(id));
        if let Some(messages) = &mut self.messages {
            messages.retain(|code, _| present.errors.contains_key(code));
        }
        self.find_jumps(now);
    }

    fn listed(&self) -> Vec<(i64, Usage)> {
        let mut all = Vec::from_iter(self.present.statements.iter().map(|(id, it)| (*id, *it)));
        let slow = self.slowdown.as_ref().map(|slowdown| slowdown.id);
        all.sort_by_key(|(id, usage)| {
            std::cmp::Reverse((Some(*id) == slow, usage.busy_us, usage.timed.time_us))
        });
        all.truncate(LISTED_MAX);
        all
    }

    /// The statements that would be listed without a text.
    pub fn undescribed(&self) -> Vec<i64> {
        let ids = self.listed().into_iter().map(|(id, _)| id);
        ids.filter(|id| !self.texts.contains_key(id)).collect()
    }

    pub fn describe(&mut self, texts: impl IntoIterator<Item = (i64, Text)>) {
        self.texts.extend(texts);
    }

    fn public_id(&self, id: i64) -> String {
        match self.texts.get(&id) {
            Some(text) if self.source == Source::Commandstats => text.query.clone(),
            _ => id.to_string(),
        }
    }

    fn is_current(&self, now: Timestamp) -> bool {
        !self.recent.is_empty() && now.since(self.present.end) <= Span::secs(20)
    }

    /// The mean time and the errors of the last period.
    pub fn add_figures(&self, now: Timestamp, vitals: &mut Vitals) {
        let Some(last) = self.recent.back().filter(|last| now.since(last.end) < INTERVAL) else {
            return;
        };
        vitals.set(Vital::StatementTime, last.total.mean_us());
        let errors = last.per_second(last.errors.values().sum()).ceil() as u64;
        vitals.set(Vital::Errors, self.messages.as_ref().map(|_| errors));
    }

    pub fn add_jumps(&self, now: Timestamp, vitals: &mut Vitals) {
        if !self.is_current(now) {
            return;
        }
        let present = &self.present;
        let slowed =
            self.slowdown.as_ref().map(|Slowdown { id, usual_us, .. }| (*id, Some(*usual_us)));
        if let Some((id, usual_us)) = &slowed.or_else(|| Some((self.blocking_command()?, None)))
            && let Some(usage) = present.statements.get(id)
        {
            vitals.set(Vital::SlowStatement, usage.timed.mean_us());
            vitals.name(Vital::SlowStatement, Some(self.public_id(*id)));
            vitals.set(Vital::SlowStatementUsual, *usual_us);
            vitals.set(Vital::SlowStatementLoad, Some(present.load(*usage).round() as u64));
        }
        if let Some(ErrorJump { code, .. }) = &self.error_jump {
            let count = present.errors.get(code).copied().unwrap_or(0);
            vitals.set(Vital::ErrorJump, Some(present.per_second(count).round() as u64));
            vitals.name(Vital::ErrorJump, Some(code.clone()));
        }
    }

    /// An error if the last reading is too old to describe the present.
    pub fn report(&self, now: Timestamp, at: WallTime) -> Result<Statements, String> {
        if !self.is_current(now) {
            return Err("there are no recent figures; the first take about 10 s".into());
        }
        let rates = |period: &Period, usage: Usage| Rates {
            age_ms: now.since(period.end).as_millis(),
            load: period.load(usage),
            calls_per_second: (self.source != Source::Sessions)
                .then(|| period.per_second(usage.timed.count)),
            mean_us: usage.timed.mean_us().unwrap_or(0),
        };
        let statement = |(id, usage): (i64, Usage)| {
            let Text { database, query, is_whole } =
                self.texts.get(&id).cloned().unwrap_or_default();
            // One or two samples are likely to have caught a slow call.
            let calls_min = if self.source == Source::Sessions { 3 } else { 0 };
            let was = self.earlier.iter().find_map(|period| {
                let usage = period.statements.get(&id).filter(|it| it.timed.count >= calls_min)?;
                Some(rates(period, *usage))
            });
            Statement {
                query_id: self.public_id(id),
                database,
                text: shortened(&sessions::statement(&query), CHARS_MAX),
                example: is_whole.then_some(query),
                now: rates(&self.present, usage),
                was,
            }
        };
        let error = |(code, [message, statement]): (&String, &[String; 2])| ErrorRate {
            sqlstate: code.clone(),
            per_second: self.present.per_second(self.present.errors[code]),
            usual_per_second: self.usual_errors(code),
            message: message.clone(),
            statement: statement.clone(),
        };
        let mut errors = self.messages.as_ref().map(|all| Vec::from_iter(all.iter().map(error)));
        if let Some(errors) = &mut errors {
            errors.sort_by(|a, b| b.per_second.total_cmp(&a.per_second));
        }
        Ok(Statements {
            at,
            source: self.source,
            statements: self.listed().into_iter().map(statement).collect(),
            omitted: self.present.statements.len().saturating_sub(LISTED_MAX),
            errors,
        })
    }
}
