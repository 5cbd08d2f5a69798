//! The sections of `policy.yaml` that become named checks.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_model::constraints::{
    AutomationOff, Constraints, DecisionClasses, Failback, HealthLimits, Promotion, PromotionRule,
    Window,
};
use quorate_model::topology::Cluster;
use quorate_model::{NodeId, WallTime};
use serde::Deserialize;

use crate::Problem;
use crate::number::{Mebibytes, Millis, Percent, Seconds};
use crate::problem::Spanned;
use crate::residency::{self, ResidencyEntry};

/// The `constraints` section as written in the file. Every key is optional.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Sections {
    /// Latency limits of the health checks. A check within its limit counts fully in the health
    /// score, and falls to zero at twice the limit.
    health: Option<HealthEntry>,
    /// The health scores at which quorate acts. They must satisfy `immediate_below` ≤
    /// `graceful_below` ≤ `target_at_least`.
    decision: Option<Spanned<DecisionEntry>>,
    /// Rules that prefer, avoid or exclude nodes as candidates. A node's rules apply in the order in
    /// which they expire. Default: none.
    #[serde(default)]
    promotion: Vec<PromotionEntry>,
    /// Suspends automatic role changes until a given time. Default: not suspended.
    automation_off: Option<AutomationEntry>,
    /// The weekly windows in which switchovers are allowed, in UTC. Failovers are not restricted.
    /// Default: any time.
    #[serde(default)]
    maintenance_windows: Vec<WindowEntry>,
    /// The minimum time between automatic role changes, in seconds. `quorate reset-limits` resets
    /// the cooldown. Default: 0.
    cooldown_s: Option<Seconds>,
    /// The maximum number of automatic role changes in any hour; 0 allows none. `quorate
    /// reset-limits` resets the count. Default: 12.
    max_failovers_per_hour: Option<u32>,
    /// When repeated failures of a primary count as a crash loop. Such a node is not promoted while
    /// another candidate exists. Default: 3 failures within 600 seconds.
    crash_loop: Option<CrashLoopEntry>,
    /// How long the control plane, after its own outage, gives the last primary to resume before it
    /// fails over, in seconds. Default: 10.
    incumbent_wait_s: Option<Seconds>,
    /// The free disk space that a node needs to be a candidate and to get its full health score, in
    /// MiB. Default: 64.
    min_disk_free_mb: Option<Mebibytes>,
    /// Whether to rank candidates by WAL position before regions, sites and priorities. Default:
    /// `false`.
    data_first: Option<bool>,
    /// The regions where each class in `data_classes` of `cluster.yaml` may reside. A candidate
    /// outside them is refused. Default: no rules.
    residency: Option<ResidencyEntry>,
    /// When to switch back to the node that the policy prefers.
    failback: Option<Spanned<FailbackEntry>>,
    /// Without a recent backup outside the primary's region, the cluster shows a violation. Default: false.
    #[serde(default)]
    backup_in_second_region: bool,
    /// Refuses an operator's switchover or failback while critical settings differ. Default: false.
    #[serde(default)]
    drift_blocks_switchover: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct HealthEntry {
    /// The limit on the time to answer a query, in milliseconds. Default: 100.
    live_ms: Option<Millis>,
    /// The limit on the time to confirm that the server is ready in its role, in milliseconds.
    /// Default: 200.
    ready_ms: Option<Millis>,
    /// The limit on the primary's time to write to disk, in milliseconds. Default: 500.
    deep_ms: Option<Millis>,
}

#[derive(Clone, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct DecisionEntry {
    /// The health score, from 0 to 1, below which the primary is replaced as soon as it steps down
    /// or a quorum concludes that it has failed. Default: 0.2.
    immediate_below: Option<f64>,
    /// The health score, from 0 to 1, below which the primary is replaced by a switchover after
    /// `graceful_after_s`. Default: 0.5.
    graceful_below: Option<f64>,
    /// How long the primary's score must stay below `graceful_below`, in seconds. Default: 10.
    graceful_after_s: Option<Seconds>,
    /// The health score, from 0 to 1, that a candidate needs. If no candidate has it, an operator
    /// decides. Default: 0.7.
    target_at_least: Option<f64>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct PromotionEntry {
    /// The `node_id` of the node that the rule applies to. Required.
    node: Spanned<String>,
    /// `prefer` ranks the node before the others, `neutral` has no effect, `prefer_not` ranks it
    /// after the others, and `must_not` excludes it. Required.
    rule: Promotion,
    /// When the rule expires, as an RFC 3339 time such as `2026-12-01T06:00:00Z`. Default: never.
    until: Option<Spanned<String>>,
    /// A note that explains the rule. Default: none.
    #[serde(default)]
    reason: String,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct AutomationEntry {
    /// Whom to contact about the suspension; must not be empty. Required.
    owner: Spanned<String>,
    /// Why automatic role changes are suspended; must not be empty. Required.
    reason: Spanned<String>,
    /// When the suspension ends, as an RFC 3339 time such as `2026-12-01T06:00:00Z`. Required.
    until: Spanned<String>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct WindowEntry {
    /// The days on which the window opens: a list of `mon`, `tue`, `wed`, `thu`, `fri`, `sat` and
    /// `sun`. Required.
    days: Vec<Day>,
    /// When the window opens, as `HH:MM` in UTC. Required.
    from: Spanned<String>,
    /// When the window closes, as `HH:MM` in UTC, up to `24:00`. It must differ from `from`; an
    /// earlier time means the next day. Required.
    to: Spanned<String>,
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
enum Day {
    /// Monday.
    Mon,
    /// Tuesday.
    Tue,
    /// Wednesday.
    Wed,
    /// Thursday.
    Thu,
    /// Friday.
    Fri,
    /// Saturday.
    Sat,
    /// Sunday.
    Sun,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct CrashLoopEntry {
    /// The number of failures as primary that count as a crash loop; 0 is treated as 1. Required.
    failures: u32,
    /// The period over which the failures are counted, in seconds. Required.
    within_s: Seconds,
}

#[derive(Clone, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct FailbackEntry {
    /// Whether to fail back without an operator. Automatic failback never undoes an operator's
    /// switchover. Default: `false`.
    automatic: Option<bool>,
    /// How long the preferred node must have been healthy, in seconds. Default: 300.
    healthy_for_s: Option<Seconds>,
    /// The health score, from 0 to 1, that the preferred node needs during that time. Default: 0.9.
    score_at_least: Option<f64>,
    /// The verification confidence, from 0 to 100, at which a failback counts as verified. Default:
    /// 95.
    verified_at_least: Option<Percent>,
}

impl Sections {
    pub(super) fn check(self, path: &Path, cluster: &Cluster) -> Result<Constraints, Problem> {
        let plain = Constraints::default();
        let health = self.health.map_or(plain.health.clone(), |h| HealthLimits {
            live: h.live_ms.map_or(plain.health.live, Millis::span),
            ready: h.ready_ms.map_or(plain.health.ready, Millis::span),
            deep: h.deep_ms.map_or(plain.health.deep, Millis::span),
        });
        let promotion = promotions(path, &self.promotion, cluster)?;
        let automation_off =
            self.automation_off.as_ref().map(|a| automation(path, a)).transpose()?;
        let windows =
            self.maintenance_windows.iter().map(|w| window(path, w)).collect::<Result<_, _>>()?;
        let (failures, within) =
            self.crash_loop.map_or((plain.crash_loop_failures, plain.crash_loop_within), |c| {
                (c.failures.max(1), c.within_s.span())
            });
        Ok(Constraints {
            health,
            decision: decision(path, self.decision.as_ref(), &plain.decision)?,
            promotion,
            automation_off,
            windows,
            cooldown: self.cooldown_s.map_or(plain.cooldown, Seconds::span),
            max_failovers_per_hour: self
                .max_failovers_per_hour
                .unwrap_or(plain.max_failovers_per_hour),
            crash_loop_failures: failures,
            crash_loop_within: within,
            incumbent_wait: self.incumbent_wait_s.map_or(plain.incumbent_wait, Seconds::span),
            disk_free_min: self
                .min_disk_free_mb
                .map_or(plain.disk_free_min, |mb| mb.0.saturating_mul(1 << 20)),
            data_first: self.data_first.unwrap_or(plain.data_first),
            backup_in_second_region: self.backup_in_second_region,
            drift_blocks_switchover: self.drift_blocks_switchover,
            residency: residency::check(path, self.residency, cluster)?,
            failback: failback(path, self.failback.as_ref(), &plain.failback)?,
        })
    }
}

pub(super) fn parse_time(path: &Path, text: &Spanned<String>) -> Result<WallTime, Problem> {
    WallTime::parse_moment(&text.value).ok_or_else(|| {
        Problem::at(
            path,
            text,
            format!(
                "{:?}: expected a time with a time zone, such as 2026-12-01T06:00:00Z",
                text.value
            ),
        )
    })
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "checked to lie in 0 to 1"
)]
fn score<T>(
    path: &Path,
    place: &Spanned<T>,
    value: Option<f64>,
    plain: u64,
) -> Result<u64, Problem> {
    match value {
        None => Ok(plain),
        Some(v) if (0.0..=1.0).contains(&v) => Ok((v * 1_000.0).round() as u64),
        Some(v) => Err(Problem::at(
            path,
            place,
            format!("a health score must be between 0 and 1, not {v}"),
        )),
    }
}

fn decision(
    path: &Path,
    entry: Option<&Spanned<DecisionEntry>>,
    plain: &DecisionClasses,
) -> Result<DecisionClasses, Problem> {
    let Some(entry) = entry else { return Ok(plain.clone()) };
    let at = |value, plain| score(path, entry, value, plain);
    let classes = DecisionClasses {
        immediate_below: at(entry.value.immediate_below, plain.immediate_below)?,
        graceful_below: at(entry.value.graceful_below, plain.graceful_below)?,
        graceful_after: entry.value.graceful_after_s.map_or(plain.graceful_after, Seconds::span),
        target_at_least: at(entry.value.target_at_least, plain.target_at_least)?,
    };
    if classes.immediate_below > classes.graceful_below
        || classes.graceful_below > classes.target_at_least
    {
        return Err(Problem::at(
            path,
            entry,
            "expected immediate_below ≤ graceful_below ≤ target_at_least",
        ));
    }
    Ok(classes)
}

/// A node's rules apply one after the other, in the order in which they expire.
fn promotions(
    path: &Path,
    entries: &[PromotionEntry],
    cluster: &Cluster,
) -> Result<BTreeMap<NodeId, PromotionRule>, Problem> {
    let mut read = vec![];
    let mut lines = BTreeMap::new();
    for entry in entries {
        let (node, rule) = promotion(path, entry, cluster)?;
        let earlier: &mut Vec<_> = lines.entry(node.clone()).or_default();
        let second = |line, then| {
            Problem::at(
                path,
                &entry.node,
                format!("{node} has a second promotion rule; the first is on line {line}. {then}"),
            )
        };
        if let Some((_, line)) = earlier.iter().find(|(until, _)| *until == rule.until) {
            return Err(second(*line, "Keep one"));
        } else if let Some((_, line)) = earlier.first() {
            second(*line, "The one that expires first applies until it does").warn();
        }
        earlier.push((rule.until, entry.node.referenced.line()));
        read.push((node, rule));
    }
    read.sort_by_key(|(_, rule)| std::cmp::Reverse(rule.until.unwrap_or(WallTime(i64::MAX))));
    let mut rules = BTreeMap::new();
    for (node, rule) in read {
        let then = rules.remove(&node).map(Box::new);
        rules.insert(node, PromotionRule { then, ..rule });
    }
    Ok(rules)
}

fn promotion(
    path: &Path,
    entry: &PromotionEntry,
    cluster: &Cluster,
) -> Result<(NodeId, PromotionRule), Problem> {
    let Some(node) = cluster.nodes.iter().find(|n| n.node_id.as_str() == entry.node.value) else {
        let names = cluster.nodes.iter().map(|n| n.node_id.as_str());
        return Err(Problem::at(
            path,
            &entry.node,
            format!("{:?} is not a node of the cluster", entry.node.value),
        )
        .nearest(&entry.node.value, names));
    };
    let until = entry.until.as_ref().map(|u| parse_time(path, u)).transpose()?;
    Ok((
        node.node_id.clone(),
        PromotionRule { rule: entry.rule, until, reason: entry.reason.clone(), then: None },
    ))
}

fn automation(path: &Path, entry: &AutomationEntry) -> Result<AutomationOff, Problem> {
    for (key, text) in [("owner", &entry.owner), ("reason", &entry.reason)] {
        if text.value.trim().is_empty() {
            return Err(Problem::at(
                path,
                text,
                format!(
                    "automation_off.{key} is empty: the operator on call needs to know who \
                     disabled automation, and why"
                ),
            ));
        }
    }
    Ok(AutomationOff {
        owner: entry.owner.value.clone(),
        reason: entry.reason.value.clone(),
        until: parse_time(path, &entry.until)?,
    })
}

fn window(path: &Path, entry: &WindowEntry) -> Result<Window, Problem> {
    let minute = |text: &Spanned<String>| -> Result<u16, Problem> {
        let parsed = text
            .value
            .split_once(':')
            .and_then(|(h, m)| Some((h.parse::<u16>().ok()?, m.parse::<u16>().ok()?)));
        match parsed {
            Some((h, m)) if h <= 24 && m < 60 && h * 60 + m <= 1_440 => Ok(h * 60 + m),
            _ => Err(Problem::at(
                path,
                text,
                format!("{:?}: expected a time of day in UTC, such as 22:30", text.value),
            )),
        }
    };
    let (from, to) = (minute(&entry.from)?, minute(&entry.to)?);
    if from == to {
        return Err(Problem::at(
            path,
            &entry.to,
            "a maintenance window cannot start and end at the same time",
        ));
    }
    Ok(Window { days: entry.days.iter().map(|d| *d as u8).collect(), from, to })
}

fn failback(
    path: &Path,
    entry: Option<&Spanned<FailbackEntry>>,
    plain: &Failback,
) -> Result<Failback, Problem> {
    let Some(entry) = entry else { return Ok(plain.clone()) };
    let verified = entry.value.verified_at_least.map_or(plain.verified_at_least, |v| v.0);
    Ok(Failback {
        automatic: entry.value.automatic.unwrap_or(plain.automatic),
        healthy_for: entry.value.healthy_for_s.map_or(plain.healthy_for, Seconds::span),
        score_at_least: score(path, entry, entry.value.score_at_least, plain.score_at_least)?,
        verified_at_least: verified,
    })
}
