//! The policy's constraints and preferences. Each becomes a named check.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{NodeId, Span, WallTime};

/// The `constraints` section of `policy.yaml`. `Default` gives the values for an empty section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraints {
    /// Latency limits of the three health checks.
    pub health: HealthLimits,
    /// Health scores at which the plane acts.
    pub decision: DecisionClasses,
    /// Per-node promotion rules.
    pub promotion: BTreeMap<NodeId, PromotionRule>,
    /// Suspends automatic role changes until a given time; `None` if the policy sets no suspension.
    pub automation_off: Option<AutomationOff>,
    /// When switchovers are allowed; empty means at any time.
    pub windows: Vec<Window>,
    /// Minimum time between automatic role changes.
    pub cooldown: Span,
    /// Maximum number of automatic role changes in any hour.
    pub max_failovers_per_hour: u32,
    /// Failures as primary within `crash_loop_within` that count as a crash loop.
    pub crash_loop_failures: u32,
    /// The period over which those failures are counted.
    pub crash_loop_within: Span,
    /// How long the plane waits, after its own outage, for the last primary to resume.
    pub incumbent_wait: Span,
    /// Free disk space that a candidate needs, in bytes.
    pub disk_free_min: u64,
    /// Rank candidates by WAL position before regions, sites and priorities.
    pub data_first: bool,
    /// The regions where each class of data may reside.
    pub residency: Residency,
    /// When to return to the preferred node.
    pub failback: Failback,
    /// A recent backup must be outside the primary's region.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backup_in_second_region: bool,
    /// Operators cannot switch over while critical settings differ.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drift_blocks_switchover: bool,
}

impl Default for Constraints {
    fn default() -> Self {
        Self {
            health: HealthLimits::default(),
            decision: DecisionClasses::default(),
            promotion: BTreeMap::new(),
            automation_off: None,
            windows: vec![],
            cooldown: Span::ZERO,
            max_failovers_per_hour: 12,
            crash_loop_failures: 3,
            crash_loop_within: Span::secs(600),
            incumbent_wait: Span::secs(10),
            disk_free_min: 64 << 20,
            data_first: false,
            backup_in_second_region: false,
            drift_blocks_switchover: false,
            residency: Residency::default(),
            failback: Failback::default(),
        }
    }
}

/// Latency limits of the health checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthLimits {
    /// Time to answer a query.
    pub live: Span,
    /// Time to confirm that the server is ready in its role.
    pub ready: Span,
    /// Time to write to disk.
    pub deep: Span,
}

impl Default for HealthLimits {
    fn default() -> Self {
        Self { live: Span::millis(100), ready: Span::millis(200), deep: Span::millis(500) }
    }
}

/// Health-score thresholds, in thousandths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionClasses {
    /// A primary below this score is replaced immediately.
    pub immediate_below: u64,
    /// A primary that stays below this score for `graceful_after` is replaced by a switchover.
    pub graceful_below: u64,
    /// How long the score must stay below `graceful_below`.
    pub graceful_after: Span,
    /// The score that a candidate needs. If none has it, an operator decides.
    pub target_at_least: u64,
}

impl Default for DecisionClasses {
    fn default() -> Self {
        Self {
            immediate_below: 200,
            graceful_below: 500,
            graceful_after: Span::secs(10),
            target_at_least: 700,
        }
    }
}

/// What to do about a primary, by its score.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DecisionClass {
    /// Replace it immediately.
    Immediate,
    /// Switch over while it still works.
    Graceful,
    /// Take no action.
    None,
}

impl DecisionClasses {
    /// The class of a score.
    pub fn of(&self, score: u64) -> DecisionClass {
        match score {
            s if s < self.immediate_below => DecisionClass::Immediate,
            s if s < self.graceful_below => DecisionClass::Graceful,
            _ => DecisionClass::None,
        }
    }
}

/// Whether a node should become primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Promotion {
    /// Rank it before all other nodes.
    Prefer,
    /// Rank it by region, site and priority.
    Neutral,
    /// Rank it after all other nodes.
    PreferNot,
    /// Never promote it.
    MustNot,
}

impl Promotion {
    /// The word for files and screens.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Promotion::Prefer => "prefer",
            Promotion::Neutral => "neutral",
            Promotion::PreferNot => "prefer_not",
            Promotion::MustNot => "must_not",
        }
    }
}

/// One node's promotion rule and its expiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionRule {
    /// Whether the node is preferred, avoided or excluded.
    pub rule: Promotion,
    /// When the node becomes neutral again; `None` if the rule does not expire.
    pub until: Option<WallTime>,
    /// The operator's reason; may be empty.
    pub reason: String,
    /// The node's next rule, which applies once this one has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub then: Option<Box<PromotionRule>>,
}

impl PromotionRule {
    /// The rule that applies at this time, or else the one that expired last.
    pub fn at(&self, now: WallTime) -> &Self {
        let next = self.then.as_ref().filter(|_| self.until.is_some_and(|until| until <= now));
        next.map_or(self, |next| next.at(now))
    }
}

/// A suspension of automatic role changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutomationOff {
    /// The operator responsible for it.
    pub owner: String,
    /// The operator's reason.
    pub reason: String,
    /// When it ends. A suspension cannot be indefinite.
    pub until: WallTime,
}

/// A weekly maintenance window, in UTC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// Days on which it opens; Monday is 0.
    pub days: Vec<u8>,
    /// Start, in minutes after midnight.
    pub from: u16,
    /// End, in minutes after midnight; on the next day if less than `from`.
    pub to: u16,
}

const MINUTES_A_DAY: i64 = 1_440;

impl Window {
    /// Whether `now` is inside the window.
    pub fn contains(&self, now: WallTime) -> bool {
        let minutes = now.0.div_euclid(60_000);
        // Day 0 of the epoch was a Thursday.
        let day = (minutes.div_euclid(MINUTES_A_DAY) + 3).rem_euclid(7);
        let minute = minutes.rem_euclid(MINUTES_A_DAY);
        let on = |day: i64| self.days.iter().any(|d| i64::from(*d) == day);
        let (from, to) = (i64::from(self.from), i64::from(self.to));
        if from < to {
            on(day) && (from..to).contains(&minute)
        } else {
            (on(day) && minute >= from) || (on((day + 6) % 7) && minute < to)
        }
    }
    /// The window as text, with days and times spelled as in `policy.yaml`.
    pub(crate) fn describe(&self) -> String {
        const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
        let days: Vec<&str> =
            self.days.iter().filter_map(|d| DAYS.get(usize::from(*d)).copied()).collect();
        let clock = |m: u16| format!("{:02}:{:02}", m / 60, m % 60);
        format!("{} {}–{} UTC", days.join(","), clock(self.from), clock(self.to))
    }
}

/// The regions where each class of data may reside.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Residency {
    /// Allowed regions by data class.
    pub classes: BTreeMap<String, Vec<String>>,
    /// Time-limited exceptions for transfers to other regions.
    pub exceptions: Vec<TransferException>,
    /// The countries that have rules, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub countries: BTreeMap<String, Country>,
    /// The classes of which no new copy is made in a forbidden region.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub enforced: Vec<String>,
}

/// What a country demands of the data classes that name it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Country {
    pub regions: Vec<String>,
    pub classes: Vec<String>,
    pub retention_years: Option<u64>,
    pub encryption_required: bool,
    pub keys_in_jurisdiction: bool,
    pub no_transfer: bool,
    pub localisation: bool,
    /// The policy does not define it.
    pub is_built_in: bool,
}

/// Permission to transfer a class of data outside its allowed regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferException {
    /// The data class.
    pub class: String,
    /// The destination region.
    pub to: String,
    /// The legal basis.
    pub basis: TransferBasis,
    /// The version of the clauses or rules; empty if none was given.
    pub version: String,
    /// When the exception expires.
    pub until: WallTime,
}

/// The legal basis of a data transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TransferBasis {
    /// The data subjects gave explicit consent.
    ExplicitConsent,
    /// Standard contractual clauses.
    StandardContractualClauses,
    /// Binding corporate rules.
    BindingCorporateRules,
}

impl TransferBasis {
    /// The words for screens.
    pub fn describe(self) -> &'static str {
        match self {
            TransferBasis::ExplicitConsent => "explicit consent",
            TransferBasis::StandardContractualClauses => "standard contractual clauses",
            TransferBasis::BindingCorporateRules => "binding corporate rules",
        }
    }
}

/// Whether data of one class may be in a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resides {
    /// The class allows it.
    Allowed,
    /// Allowed only under this exception, which is recorded with the role change.
    Under(TransferException),
    /// Not allowed. Lists the regions that are.
    Refused(Vec<String>),
}

impl Residency {
    /// Whether data of `class` may be in `region` at `now`. A class without a rule is allowed
    /// nowhere.
    pub fn of(&self, class: &str, region: &str, now: WallTime) -> Resides {
        let allowed = self.classes.get(class).cloned().unwrap_or_default();
        if allowed.iter().any(|r| r == region) {
            return Resides::Allowed;
        }
        match self.exceptions.iter().find(|e| e.class == class && e.to == region && e.until > now) {
            Some(exception) => Resides::Under(exception.clone()),
            None => Resides::Refused(allowed),
        }
    }

    /// The built-in country that allowed `region` up to 0.18.0, unless the class allows it in another way. A node
    /// there is a violation, but an upgrade must not take a cluster's failover away.
    pub fn formerly_allowing(&self, class: &str, region: &str) -> Option<&str> {
        const FORMER: [(&str, &str); 3] =
            [("germany", "eu-west-1"), ("france", "eu-west-1"), ("france", "eu-south-1")];
        let is_excepted = self.exceptions.iter().any(|e| e.class == class && e.to == region);
        if is_excepted || self.classes.get(class)?.iter().any(|allowed| allowed == region) {
            return None;
        }
        let mut countries = self.countries_of(class).filter(|(_, country)| country.is_built_in);
        countries.find(|(name, _)| FORMER.contains(&(name, region))).map(|(name, _)| name.as_str())
    }

    /// Why no clone or backup of these classes may be made in `region`.
    pub fn refusal_of_copy(
        &self,
        classes: &[String],
        region: &str,
        now: WallTime,
    ) -> Option<String> {
        let mut enforced = classes.iter().filter(|class| self.enforced.contains(class));
        let class =
            enforced.find(|class| matches!(self.of(class, region, now), Resides::Refused(_)))?;
        Some(format!("the residency rule of {class} refuses a new copy in {region}"))
    }

    /// The countries whose rules bind a class.
    pub fn countries_of(&self, class: &str) -> impl Iterator<Item = (&String, &Country)> {
        self.countries
            .iter()
            .filter(move |(_, country)| country.classes.iter().any(|own| own == class))
    }

    /// Like [`Residency::of`], for the primary. No exception lets it leave a country with localisation.
    pub fn of_primary(&self, class: &str, region: &str, now: WallTime) -> Resides {
        let is_left = |country: &&Country| {
            country.localisation && country.regions.iter().all(|own| own != region)
        };
        let left = self.countries_of(class).map(|(_, country)| country).find(is_left);
        left.map_or_else(
            || self.of(class, region, now),
            |country| Resides::Refused(country.regions.clone()),
        )
    }

    /// Whether two regions are in different countries; `None` if the policy does not say.
    pub fn crosses_border(&self, from: &String, to: &String) -> Option<bool> {
        let has = |country: &Country| {
            [from, to].iter().filter(|region| country.regions.contains(region)).count()
        };
        let declared = self.countries.values().filter(|country| !country.is_built_in);
        let most = if from == to { 2 } else { declared.map(has).max()? };
        (most > 0).then_some(most == 1)
    }
}

/// When to switch back to the preferred node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failback {
    /// Whether to fail back without an operator.
    pub automatic: bool,
    /// How long the preferred node must have been healthy.
    pub healthy_for: Span,
    /// The health score that it needs throughout that time, in thousandths.
    pub score_at_least: u64,
    /// The confidence that the verification afterwards must reach, 0 to 100.
    pub verified_at_least: u64,
}

impl Default for Failback {
    fn default() -> Self {
        Self {
            automatic: false,
            healthy_for: Span::secs(300),
            score_at_least: 900,
            verified_at_least: 95,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_weekly_and_may_cross_midnight() {
        // 2026-11-21 is a Saturday; 13:00 UTC.
        let saturday = WallTime(1_795_266_000_000);
        let hours = |h: i64| WallTime(saturday.0 + h * 3_600_000);
        let afternoon = Window { days: vec![5], from: 12 * 60, to: 14 * 60 };
        assert!(afternoon.contains(saturday));
        assert!(!afternoon.contains(hours(1)));
        assert!(!afternoon.contains(hours(24)));
        let night = Window { days: vec![5], from: 22 * 60, to: 4 * 60 };
        assert!(night.contains(hours(9)), "Saturday 22:00");
        assert!(night.contains(hours(14)), "Sunday 03:00 belongs to Saturday's night");
        assert!(!night.contains(hours(15)), "Sunday 04:00");
        assert!(!night.contains(hours(-10)), "Saturday 03:00 belongs to Friday's");
    }

    #[test]
    fn data_stays_where_its_class_allows() {
        let exception = TransferException {
            class: "gdpr_eu".into(),
            to: "us-east-1".into(),
            basis: TransferBasis::StandardContractualClauses,
            version: "2021/914".into(),
            until: WallTime(100),
        };
        let residency = Residency {
            classes: [("gdpr_eu".to_owned(), vec!["eu-west-1".to_owned()])].into_iter().collect(),
            exceptions: vec![exception.clone()],
            ..Residency::default()
        };
        assert_eq!(residency.of("gdpr_eu", "eu-west-1", WallTime(0)), Resides::Allowed);
        assert_eq!(residency.of("gdpr_eu", "us-east-1", WallTime(99)), Resides::Under(exception));
        assert_eq!(
            residency.of("gdpr_eu", "us-east-1", WallTime(100)),
            Resides::Refused(vec!["eu-west-1".into()])
        );
        assert_eq!(
            residency.of("other", "eu-west-1", WallTime(0)),
            Resides::Refused(vec![]),
            "no rule allows nothing"
        );
    }
}
