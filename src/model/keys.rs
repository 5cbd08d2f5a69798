//! The ages of keys and certificates, against the policy's rotation period.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::observation::Certificate;
use crate::text::counted;
use crate::topology::Policy;
use crate::{Span, WallTime};

const DAY: Span = Span::secs(86_400);

/// How long one key has been in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyAge {
    pub name: String,
    pub(crate) days: u64,
    /// If not, it is at least that old.
    pub(crate) is_exact: bool,
    /// `None` for an authority, which only has to be replaced before it expires.
    pub(crate) period_days: Option<u64>,
}

impl KeyAge {
    pub const COLUMNS: [&str; 3] = ["Key", "Age", "Rotation"];

    pub fn new(
        name: &str,
        (since, is_exact): (WallTime, bool),
        policy: &Policy,
        now: WallTime,
    ) -> Self {
        let period_days =
            (!name.starts_with("authority")).then(|| policy.key_rotation_days.unwrap_or(90));
        Self { name: name.into(), days: since.until(now).0 / DAY.0, is_exact, period_days }
    }

    pub fn age(&self) -> String {
        format!(
            "{}{}",
            if self.is_exact { "" } else { "at least " },
            counted(self.days as usize, "day")
        )
    }

    pub fn problem(&self) -> Option<String> {
        let period = self.period_days.filter(|period| self.days >= *period)?;
        Some(format!("the {} is {} old; key_rotation_days is {period}", self.name, self.age()))
    }

    pub fn row(&self) -> [String; 3] {
        let state = match self.period_days {
            None => "before it expires".into(),
            Some(period) if self.days >= period => format!("OVERDUE: due after {period} d"),
            Some(period) if self.is_exact => format!("due in {} d", period - self.days),
            Some(period) => format!("not measured; due in {} d at the latest", period - self.days),
        };
        [self.name.clone(), self.age(), state]
    }
}

impl Certificate {
    /// When it was issued; `None` if it has no real period of validity, as in a lab.
    pub fn issued(&self) -> Option<WallTime> {
        let is_real = (1..36_500 * DAY.0).contains(&self.lifetime.0);
        is_real.then(|| WallTime(self.until.0.saturating_sub_unsigned(self.lifetime.as_millis())))
    }
}

/// For each key that carries no date: its name and fingerprint, when the plane first saw it, and
/// whether it replaced another one then.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstSeen(BTreeMap<String, BTreeMap<String, (WallTime, bool)>>);

impl FirstSeen {
    /// A key that comes back keeps its age.
    pub fn note(&mut self, name: &str, fingerprint: &str, now: WallTime) -> (WallTime, bool) {
        let known = self.0.entry(name.into()).or_default();
        let is_replacement = known.values().any(|(since, _)| *since < now);
        if known.len() >= 8 && !known.contains_key(fingerprint) {
            let oldest = known.values().map(|(since, _)| *since).min();
            known.retain(|_, (since, _)| Some(*since) != oldest);
        }
        *known.entry(fingerprint.into()).or_insert((now, is_replacement))
    }
}
