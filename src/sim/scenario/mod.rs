//! Scenarios: which faults happen to a cluster, when, and what result is expected.
//!
//! `parse` checks a YAML file against a cluster and returns a `Scenario`: a timed list of `Fault`s,
//! the `Need`s that the cluster must meet, and the `Expectation`s checked at the end. The built-in
//! scenarios (`src/sim/scenarios/*.yaml`) use the same format as a user's.

pub(super) mod adapter_bugs;
pub(super) mod fault;
pub(super) mod fault_syntax;
pub(super) mod manual_changes;
pub mod requirements;

use std::path::Path;

use quorate_config::Problem;
use quorate_config::problem::Spanned;
use quorate_model::topology::Cluster;
use quorate_model::{NodeId, Span};
use serde::Deserialize;

use fault::{Fault, Whom};
use fault_syntax::{Written, span};
use requirements::Need;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    scenario: Spanned<String>,
    story: String,
    #[serde(default)]
    cluster: Option<String>,
    #[serde(default)]
    policy: Option<String>,
    #[serde(default)]
    run_for: Option<Spanned<String>>,
    #[serde(rename = "person_confirms_after", default)]
    operator_confirms_after: Option<Spanned<String>>,
    #[serde(default)]
    needs: Vec<Spanned<String>>,
    #[serde(default)]
    events: Vec<Spanned<Entry>>,
    #[serde(default)]
    expect: Vec<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    at: String,
    #[serde(rename = "do")]
    what: Written,
}

/// What must be true at the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Expectation {
    /// Another node is primary.
    Moved,
    /// The same node is primary, in the same epoch.
    Stays,
    /// This node is primary.
    PrimaryIs(Whom),
    /// Clients' writes are acknowledged.
    Writable,
    /// Clients' writes are not acknowledged.
    ReadOnly,
    /// At most this many epochs were won, which rules out endless competing claims.
    Epochs(u64),
    /// No acknowledged write was lost.
    NothingLost,
    /// A record carries this rule.
    Rule(u16),
    /// No record carries this rule.
    NotRule(u16),
    /// A record's text contains this.
    Shows(String),
    /// A node's share of the traffic in the newest shares that any agent keeps, in units.
    Share(Whom, u64),
    /// All standbys stream from the primary and all nodes vote. In a multi-writer cluster: all
    /// running nodes have the same writes.
    Converged,
}

/// A scenario, checked against a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// Name of the scenario.
    pub name: String,
    /// Description of the incident.
    pub story: String,
    /// Duration of the run; `None` runs until the cluster is idle.
    pub(crate) run_for: Option<Span>,
    /// Time that the operator takes to confirm a plan; `None` if no operator is present.
    pub(crate) operator_confirms_after: Option<Span>,
    /// Requirements on the cluster, as written and as parsed.
    pub needs: Vec<(String, Need)>,
    /// What happens when, counted from the end of the warm-up.
    pub(crate) events: Vec<(Span, Fault)>,
    /// Expectations, as written and as parsed.
    pub(crate) expect: Vec<(String, Expectation)>,
    /// Expectations that are skipped because the cluster is asynchronous: zero loss cannot be
    /// proved, so an operator must decide. The invariants are still checked.
    pub waived: Vec<String>,
}

macro_rules! named {
    ($($name:literal),* $(,)?) => {
        /// The named scenarios: name and file.
        pub const NAMED: &[(&str, &str)] = &[$(($name, include_str!(concat!("../scenarios/", $name, ".yaml")))),*];
    };
}
named!(
    "cascading_failure",
    "data_corruption",
    "disk_full",
    "failback",
    "flapping_node",
    "host_pause",
    "network_partition",
    "no_safe_candidate",
    "one_way_partition",
    "overload_cascade",
    "plane_loss",
    "planned_maintenance",
    "primary_failure",
    "quorum_loss",
    "region_failure",
    "replication_lag_spike",
    "residency_conflict",
    "secondary_failure",
    "slow_disk",
    "split_brain_attempt",
    "witness_loss",
);

/// The default cluster for scenarios.
pub const CLUSTER: &str = include_str!("../scenarios/cluster.yaml");
/// The default policy for scenarios.
pub const POLICY: &str = include_str!("../scenarios/policy.yaml");

/// The cluster and policy embedded in a scenario file, as text; `None` if absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stage {
    /// The cluster definition, in the format of `cluster.yaml`.
    pub cluster: Option<String>,
    /// The failover policy, in the format of `policy.yaml`.
    pub policy: Option<String>,
}

/// Reads a scenario's embedded cluster and policy, which are needed before it can be parsed.
///
/// # Errors
/// As [`parse`].
pub fn stage(path: &Path, text: &str) -> Result<Stage, Problem> {
    let file: File = quorate_config::parse(path, text)?;
    Ok(Stage { cluster: file.cluster, policy: file.policy })
}

/// Parses the text of a scenario; `path` is for messages.
///
/// # Errors
/// A [`Problem`] with file, line, column and what was expected.
pub fn parse(path: &Path, text: &str, cluster: &Cluster) -> Result<Scenario, Problem> {
    let file: File = quorate_config::parse(path, text)?;
    let nodes: Vec<NodeId> = cluster.nodes.iter().map(|n| n.node_id.clone()).collect();
    let time = |text: &Spanned<String>| span(&text.value).map_err(|e| Problem::at(path, text, e));
    let needs: Vec<(String, Need)> = file
        .needs
        .iter()
        .map(|need| {
            let parsed = Need::parse(&need.value, &nodes, &cluster.regions)
                .map_err(|what| Problem::at(path, need, what))?;
            Ok((need.value.clone(), parsed))
        })
        .collect::<Result<_, _>>()?;
    let mut events = vec![];
    for entry in file.events {
        let at = span(&entry.value.at).map_err(|e| Problem::at(path, &entry, e))?;
        let fault = entry
            .value
            .what
            .clone()
            .check(&nodes, &cluster.regions)
            .map_err(|e| Problem::at(path, &entry, e))?;
        if let Some(end) = &file.run_for
            && at > time(end)?
        {
            return Err(Problem::at(
                path,
                &entry,
                format!(
                    "event at {} is after the end of the run (run_for: {})",
                    entry.value.at, end.value
                ),
            ));
        }
        events.push((at, fault));
    }
    events.sort_by_key(|(at, _)| *at);
    let mut expect: Vec<(String, Expectation)> = file
        .expect
        .iter()
        .map(|e| {
            let parsed = expectation(&e.value, &nodes, &cluster.regions)
                .map_err(|what| Problem::at(path, e, what))?;
            Ok((e.value.clone(), parsed))
        })
        .collect::<Result<_, _>>()?;
    let proves = needs.iter().any(|(_, need)| *need == Need::Synchronous);
    let waived = if proves && cluster.synchronous_standbys == 0 {
        expect.drain(..).map(|(text, _)| text).collect()
    } else {
        vec![]
    };
    Ok(Scenario {
        name: file.scenario.value.clone(),
        story: file.story,
        run_for: file.run_for.as_ref().map(time).transpose()?,
        operator_confirms_after: file.operator_confirms_after.as_ref().map(time).transpose()?,
        needs,
        events,
        expect,
        waived,
    })
}

fn expectation(text: &str, nodes: &[NodeId], regions: &[String]) -> Result<Expectation, String> {
    let rule = |n: &str| {
        let known = n.parse().ok().filter(|n| quorate_model::rules::sentence(*n).is_some());
        known.ok_or_else(|| {
            format!("{n:?} is not the number of a rule; docs/reference/rules.md lists them")
        })
    };
    Ok(match text.split_once(' ') {
        Some(("rule", n)) => Expectation::Rule(rule(n)?),
        Some(("no", n)) if n.starts_with("rule ") => Expectation::NotRule(rule(&n[5..])?),
        Some(("share", rest)) => {
            let (node, units) = rest
                .rsplit_once(' ')
                .ok_or_else(|| format!("{text:?}: expected share NODE UNITS"))?;
            let units = units.parse().map_err(|_| format!("{units:?} is not a number of units"))?;
            Expectation::Share(Whom::parse(node, nodes, regions)?, units)
        }
        Some(("says", words)) => Expectation::Shows(words.to_owned()),
        Some(("epochs", n)) => {
            Expectation::Epochs(n.parse().map_err(|_| format!("{n:?} is not a number of epochs"))?)
        }
        Some(("primary", whom)) => Expectation::PrimaryIs(Whom::parse(whom, nodes, regions)?),
        _ => match text {
            "moved" => Expectation::Moved,
            "stays" => Expectation::Stays,
            "writable" => Expectation::Writable,
            "read_only" => Expectation::ReadOnly,
            "nothing_lost" => Expectation::NothingLost,
            "converged" => Expectation::Converged,
            _ => {
                return Err(format!(
                    "{text:?}: expected moved, stays, primary NODE, writable, read_only, \
                        nothing_lost, share NODE UNITS, converged, rule N, no \
                     rule N, epochs N or says WORDS"
                ));
            }
        },
    })
}

/// The text of a named scenario.
pub fn named(name: &str) -> Option<&'static str> {
    NAMED.iter().find(|(n, _)| *n == name).map(|(_, text)| *text)
}
