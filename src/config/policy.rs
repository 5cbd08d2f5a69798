//! `policy.yaml`: when and where to fail over.

use std::path::Path;

use quorate_model::Span;
use quorate_model::protection::Domain;
use quorate_model::topology::{Cluster, Detection, Policy, RedisPolicy, Strategy, Unsynchronised};
use quorate_model::warming::WarmingPolicy;
use serde::Deserialize;

use crate::Problem;
use crate::constraints::Sections;
use crate::number::{Bytes, Millis, Percent, Seconds, SecondsUpTo, Whole};
use crate::problem::Spanned;
use crate::routes::within;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// The policy's identifier. Automatic plans name `policy ID` as their requester. Required.
    policy_id: String,
    /// The policy's display name. Required.
    name: String,
    /// Who starts a failover: `automatic` (the control plane, when every check passes), `manual`
    /// (always an operator) or `quorum_based` (as `automatic`, but a quorum must confirm even a
    /// failure that the primary's agent reports itself). Required.
    strategy: Strategy,
    /// The time limit for a role change (RTO), in seconds; at least 1. A candidate that has not won
    /// the vote by then gives up, and verification reports a role change that took longer. Default:
    /// 60.
    #[serde(default = "sixty")]
    max_failover_time_s: Spanned<Seconds>,
    /// Whether a quorum of observers must agree before an unreachable node is declared failed. If
    /// `false`, a majority of the observers that have a vote on that node is enough. Promotion
    /// always needs a majority of the voters. Default: `true`.
    #[serde(default = "yes")]
    require_quorum: bool,
    /// The preferred regions for the primary, best first. Each must be listed in `regions` in
    /// `cluster.yaml`. Default: no preference.
    #[serde(default)]
    region_priority: Vec<Spanned<String>>,
    /// The preferred sites for the primary, best first. One that no node has gets a warning. Sites
    /// rank after regions. Default: no preference.
    #[serde(default)]
    site_priority: Vec<Spanned<String>>,
    /// The number of nodes, not counting the failed primary, that must be healthy or degraded for
    /// an automatic failover; from 0 to the number of nodes. With three nodes, 2 blocks failover
    /// whenever one standby is down. Default: 1.
    #[serde(default = "one")]
    min_healthy_nodes: Spanned<usize>,
    /// The acknowledged WAL that a failover may lose (RPO), in bytes. If the loss could be higher
    /// or is unknown, an operator decides. Default: 0.
    #[serde(default = "no_bytes")]
    max_loss_bytes: Bytes,
    /// The most that a failover should lose, in milliseconds. While the [estimate](../start/layouts.md#data-loss-in-seconds)
    /// is higher or unknown, the cluster is DEGRADED. It never permits a failover. Default: none.
    rpo_target_ms: Option<Millis>,
    /// The replication lag above which a standby is not a candidate for promotion, in bytes. It is
    /// also the lag limit in the health score. Default: 16MB.
    #[serde(default = "sixteen_mib")]
    max_lag_bytes: Bytes,
    /// How missing heartbeats are evaluated. Its `mode` key, `phi` or `counting`, selects which
    /// other keys apply. Default: `mode: phi` with its defaults.
    #[serde(default)]
    detection: Option<Spanned<DetectionEntry>>,
    /// How long a former primary waits for a successor before it resumes as primary, in seconds. It
    /// applies after an unfinished switchover and, unless `strategy` is `manual`, after a crash. The wait ends early if
    /// the plane finds the failover blocked, and resuming loses nothing. Default: 10.
    #[serde(default = "ten")]
    reclaim_after_s: Seconds,
    /// How long a plan waits for an operator before it expires, in seconds. If an approval workflow
    /// in `rbac.yaml` covers the plan, its `timeout_sec` applies instead. Default: 300.
    #[serde(default = "five_minutes")]
    approval_timeout_s: Seconds,
    /// How long the cluster stays in the `stabilising` phase after a role change before it returns
    /// to `steady`, in seconds. Default: 30.
    #[serde(default = "thirty")]
    stabilise_s: Seconds,
    /// Health limits, promotion rules, maintenance windows, rate limits, data residency and
    /// failback. Every key in it is optional.
    #[serde(default)]
    constraints: Sections,
    /// The PostgreSQL `roles` and `databases` that may weaken `synchronous_commit`. The data-loss
    /// assessment excludes their commits and names them. Default: none.
    #[serde(default)]
    unsynchronised: Unsynchronised,
    /// Whether drills may run on this cluster. They never run where `environment` begins with
    /// `PROD`. Default: `false`.
    #[serde(default)]
    drills: bool,
    /// The loss of any one `node`, `site` or `region` that the cluster must [survive without an
    /// operator](../start/layouts.md#what-a-cluster-survives). It is DEGRADED while it would not. Default: none.
    survive: Option<Spanned<Domain>>,
    /// Settings that apply only to [Redis](../start/redis.md).
    #[serde(default)]
    redis: RedisPolicy,
    /// A directory of [layers](../regions/evacuation.md#policy-layers) that override this file by region and
    /// environment. Default: none.
    layers: Option<Spanned<String>>,
    /// After how many days [keys and certificates](../operate/keys.md) should be replaced, from 1 to 366. Default: 90.
    key_rotation_days: Option<Spanned<crate::number::Days>>,
    /// The [findings](findings.md#silencing-a-finding) that neither degrade the cluster nor raise an
    /// alert. They stay listed. Default: none.
    #[serde(default)]
    silence: Vec<crate::silence::Entry>,
    /// How a successor's cache is [warmed](../operate/operations.md#a-warm-successor). It applies only to PostgreSQL.
    #[serde(default)]
    warming: WarmingEntry,
    /// `keep` moves [unlogged tables](postgresql.md#unlogged-tables) in a switchover, and refuses a planned change that would empty them.
    /// `disposable` lets any change empty them. Default: `keep`.
    #[serde(default)]
    unlogged_tables: quorate_model::avoidable_loss::UnloggedPolicy,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct WarmingEntry {
    /// Whether the likely successors are kept warm all the time, so that a failover benefits too. `quorate init`
    /// sets it. Default: `false`.
    #[serde(default)]
    continuous: bool,
    /// How long a planned role change waits for its target to be warmed, in seconds, up to 600. With 0, it does not.
    /// Default: 60.
    wait_s: Option<SecondsUpTo<600>>,
    /// The most that a standby reads from disk in a second, in bytes; at least 1MB. Continuous warming reads a
    /// quarter as much. Default: 100MB.
    max_bytes_per_s: Option<Spanned<Bytes>>,
}

impl WarmingEntry {
    fn check(self, path: &Path) -> Result<WarmingPolicy, Problem> {
        if let Some(rate) = self.max_bytes_per_s.as_ref().filter(|rate| rate.value.0 < 1 << 20) {
            return Err(Problem::at(path, rate, "max_bytes_per_s must be at least 1MB"));
        }
        let usual = WarmingPolicy::default();
        Ok(WarmingPolicy {
            continuous: self.continuous,
            wait: self.wait_s.map_or(usual.wait, |wait| Span::secs(wait.0)),
            bytes_per_second: self
                .max_bytes_per_s
                .map_or(usual.bytes_per_second, |rate| rate.value.0),
        })
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, tag = "mode", rename_all = "snake_case")]
enum DetectionEntry {
    /// The phi accrual detector, which adapts to the observed intervals between heartbeats.
    Phi {
        /// The suspicion level (phi) at which a node becomes suspect; greater than 0 and less than
        /// `failed_phi`. Higher values react later and raise fewer false alarms. Default: 8.
        #[serde(default = "eight")]
        suspect_phi: f64,
        /// The suspicion level (phi) at which the detector considers a node failed; greater than
        /// `suspect_phi` and at most 300. Default: 16.
        #[serde(default = "sixteen")]
        failed_phi: f64,
        /// The lower bound on the estimated standard deviation of heartbeat intervals, in
        /// milliseconds. It keeps very regular heartbeats from making the detector oversensitive.
        /// Default: 50.
        #[serde(default = "fifty")]
        min_deviation_ms: Millis,
        /// A pause that is always tolerated on top of the mean heartbeat interval, in milliseconds.
        /// Default: 300.
        #[serde(default = "three_hundred")]
        acceptable_pause_ms: Millis,
    },
    /// A detector that counts missed heartbeat intervals.
    Counting {
        /// The expected time between heartbeats, in milliseconds; at least 1. It does not change
        /// how often agents send them. Default: 5000.
        #[serde(default = "five_thousand")]
        interval_ms: Millis,
        /// How long after the interval a heartbeat may arrive before it counts as missed, in
        /// milliseconds. Default: 2000.
        #[serde(default = "two_thousand")]
        timeout_ms: Millis,
        /// The number of consecutive missed intervals after which the detector considers a node
        /// failed; at least 1. The first miss makes the node suspect. Default: 3.
        #[serde(default = "three")]
        failure_threshold: u32,
        /// The number of consecutive heartbeats that a failed node needs to be healthy again; at
        /// least 1. Default: 2.
        #[serde(default = "two")]
        recovery_threshold: u32,
        /// Lateness that is tolerated in addition to `timeout_ms`, in percent of `interval_ms`,
        /// from 0 to 100. Default: 10.
        #[serde(default = "ten_percent")]
        jitter_percent: Percent,
    },
}

impl Default for DetectionEntry {
    fn default() -> Self {
        DetectionEntry::Phi {
            suspect_phi: 8.0,
            failed_phi: 16.0,
            min_deviation_ms: fifty(),
            acceptable_pause_ms: three_hundred(),
        }
    }
}

macro_rules! defaults {
    ($($name:ident -> $type:ty = $value:expr;)*) => { $(fn $name() -> $type { $value })* };
}
defaults! {
    yes -> bool = true;
    sixty -> Spanned<Seconds> = without_location(Whole(60));
    one -> Spanned<usize> = without_location(1);
    ten -> Seconds = Whole(10);
    ten_percent -> Percent = Whole(10);
    thirty -> Seconds = Whole(30);
    five_minutes -> Seconds = Whole(300);
    no_bytes -> Bytes = Whole(0);
    sixteen_mib -> Bytes = Whole(16 << 20);
    eight -> f64 = 8.0;
    sixteen -> f64 = 16.0;
    fifty -> Millis = Whole(50);
    three_hundred -> Millis = Whole(300);
    five_thousand -> Millis = Whole(5_000);
    two_thousand -> Millis = Whole(2_000);
    three -> u32 = 3;
    two -> u32 = 2;
}

fn without_location<T>(value: T) -> Spanned<T> {
    Spanned::new(value, serde_saphyr::Location::UNKNOWN, serde_saphyr::Location::UNKNOWN)
}

/// Reads `policy.yaml` for `cluster`.
///
/// # Errors
/// A [`Problem`] with file, line, column and the nearest valid word.
pub fn read(path: &Path, cluster: &Cluster) -> Result<Policy, Problem> {
    let merged = crate::layers::Merged::read(path, cluster)?;
    parse(path, &merged.text, cluster).map_err(|problem| merged.locate(problem))
}

/// Parses the text of `policy.yaml`; `path` is for messages.
///
/// # Errors
/// As [`read`].
pub fn parse(path: &Path, text: &str, cluster: &Cluster) -> Result<Policy, Problem> {
    check(path, crate::parse(path, text)?, cluster)
}

/// The policy for a cluster that is only observed.
pub fn of_observer(cluster: &Cluster) -> Result<Policy, Problem> {
    let text = "{policy_id: observer, name: Observer, strategy: manual, max_failover_time_s: 60, \
                require_quorum: true, min_healthy_nodes: 0, stabilise_s: 1}";
    parse(Path::new("policy.yaml"), text, cluster)
}

fn check(path: &Path, file: File, cluster: &Cluster) -> Result<Policy, Problem> {
    if let Some(layers) = &file.layers {
        return Err(Problem::at(
            path,
            layers,
            "layers can only be used in a policy that is read from a file",
        ));
    }
    for region in &file.region_priority {
        if !cluster.regions.contains(&region.value) {
            let what = format!("region {:?} is not one of the cluster's regions", region.value);
            return Err(Problem::at(path, region, what)
                .nearest(&region.value, cluster.regions.iter().map(String::as_str)));
        }
    }
    let sites = || cluster.nodes.iter().map(|n| n.site.as_str()).filter(|site| !site.is_empty());
    let unknown = file.site_priority.iter().filter(|s| !sites().any(|site| site == s.value));
    // If no node names a site, the list cannot change any choice.
    for site in unknown.filter(|_| sites().next().is_some()) {
        let what = format!("site {:?} is not the site of any node in the cluster", site.value);
        Problem::at(path, site, what).nearest(&site.value, sites()).warn();
    }
    if file.max_failover_time_s.value.0 == 0 {
        return Err(Problem::at(
            path,
            &file.max_failover_time_s,
            "max_failover_time_s must be at least 1",
        ));
    }
    if file.min_healthy_nodes.value > cluster.nodes.len() {
        let what = format!(
            "min_healthy_nodes is {}, but the cluster has only {} nodes",
            file.min_healthy_nodes.value,
            cluster.nodes.len()
        );
        return Err(Problem::at(path, &file.min_healthy_nodes, what));
    }
    if let Some(key) = &file.survive {
        crate::layout::check_survive(cluster, key.value, file.strategy)
            .map_err(|what| Problem::at(path, key, what))?;
    }
    let detection = detection(path, file.detection)?;
    Ok(Policy {
        policy_id: file.policy_id,
        name: file.name,
        strategy: file.strategy,
        max_failover_time: file.max_failover_time_s.value.span(),
        require_quorum: file.require_quorum,
        region_priority: file.region_priority.into_iter().map(|r| r.value).collect(),
        site_priority: file.site_priority.into_iter().map(|s| s.value).collect(),
        min_healthy_nodes: file.min_healthy_nodes.value,
        max_loss_bytes: file.max_loss_bytes.0,
        max_lag_bytes: file.max_lag_bytes.0,
        detection,
        reclaim_after: file.reclaim_after_s.span(),
        approval_timeout: file.approval_timeout_s.span(),
        stabilise: file.stabilise_s.span(),
        constraints: file.constraints.check(path, cluster)?,
        unsynchronised: file.unsynchronised,
        survive: file.survive.map(|key| key.value),
        rpo_target: file.rpo_target_ms.map(|target| target.span()),
        drills: file.drills,
        key_rotation_days: Some(within(
            path,
            ("key_rotation_days", &file.key_rotation_days),
            (0, 366),
        )?)
        .filter(|days| *days > 0),
        redis: file.redis,
        warming: file.warming.check(path)?,
        unlogged_tables: file.unlogged_tables,
        silences: file
            .silence
            .into_iter()
            .map(|entry| entry.check(path, cluster))
            .collect::<Result<_, _>>()?,
    })
}

fn detection(path: &Path, entry: Option<Spanned<DetectionEntry>>) -> Result<Detection, Problem> {
    let place = entry.unwrap_or_else(|| without_location(DetectionEntry::default()));
    Ok(match place.value {
        DetectionEntry::Phi { suspect_phi, failed_phi, min_deviation_ms, acceptable_pause_ms } => {
            if !(suspect_phi > 0.0 && failed_phi > suspect_phi && failed_phi <= 300.0) {
                let what = format!(
                    "detection: expected 0 < suspect_phi ({suspect_phi}) < failed_phi \
                        ({failed_phi}) ≤ 300"
                );
                return Err(Problem::at(path, &place, what));
            }
            Detection::Phi {
                suspect_milli: milli(suspect_phi),
                failed_milli: milli(failed_phi),
                min_deviation: Span::millis(min_deviation_ms.0.max(1)),
                acceptable_pause: acceptable_pause_ms.span(),
            }
        }
        DetectionEntry::Counting {
            interval_ms,
            timeout_ms,
            failure_threshold,
            recovery_threshold,
            jitter_percent,
        } => {
            if interval_ms.0 == 0 || failure_threshold == 0 || recovery_threshold == 0 {
                return Err(Problem::at(
                    path,
                    &place,
                    "detection: interval_ms, failure_threshold and recovery_threshold must be at \
                     least 1",
                ));
            }
            Detection::Counting {
                interval: interval_ms.span(),
                timeout: timeout_ms.span(),
                failure_threshold,
                recovery_threshold,
                jitter_percent: jitter_percent.0,
            }
        }
    })
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "checked to lie in 0 to 300"
)]
fn milli(phi: f64) -> u64 {
    (phi * 1_000.0) as u64
}
