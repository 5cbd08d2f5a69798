//! Random runs on clusters with `synchronous_across` or `synchronous_fallback`, in which regions and the
//! links between them fail as well.

use std::fmt::Write as _;
use std::path::Path;

use quorate_config as config;
use quorate_model::Span;
use quorate_model::topology::{Cluster, Node, Role};

use super::{Day, STORM};
use crate::random::Random;
use crate::{Fault, Whom};

/// The databases of each region with 0 for a witness, k, and the two keys.
const SHAPES: &[(&[usize], usize, &str, &str)] = &[
    (&[2, 2, 0], 1, "region", "local"),
    (&[2, 2, 0], 1, "region", "alone"),
    (&[2, 2, 0], 1, "region", "none"),
    (&[2, 2, 0], 2, "region", "local"),
    (&[2, 2, 1], 1, "region", "local"),
    (&[1, 1, 0], 1, "region", "alone"),
    (&[2, 0], 1, "node", "alone"),
    (&[3], 2, "node", "alone"),
];

/// A `cluster.yaml` with the regions r1, r2 and so on, and the nodes n1, n2 and so on.
pub(crate) fn cluster(regions: &[usize], keys: &str) -> Result<Cluster, config::Problem> {
    let names: Vec<String> = (1..=regions.len()).map(|number| format!("r{number}")).collect();
    let mut text =
        format!("cluster_id: day\nname: Day\nregions: [{}]\n{keys}\nnodes:\n", names.join(", "));
    let nodes =
        regions.iter().zip(&names).flat_map(|(count, name)| vec![(*count, name); (*count).max(1)]);
    for (number, (count, region)) in (1..).zip(nodes) {
        let role = match (number, count) {
            (1, _) => "primary",
            (_, 0) => "witness",
            _ => "secondary",
        };
        // Writing to a string does not fail.
        let _ = writeln!(
            text,
            "  - {{node_id: n{number}, hostname: h, role: {role}, region: {region}}}"
        );
    }
    config::cluster::parse(Path::new("cluster.yaml"), &text)
}

/// A non-voting node beside the first, which streams from `from`.
pub(crate) fn replica(cluster: &Cluster, from: &str) -> Node {
    let node_id = "replica".into();
    let replicate_from = Some(from.into());
    Node {
        node_id,
        role: Role::Secondary,
        non_voting: true,
        replicate_from,
        ..cluster.nodes[0].clone()
    }
}

/// Whether the configuration lets commits wait for as long as this node is broken.
pub(super) fn blocks_commits(cluster: &Cluster, broken: Option<usize>) -> bool {
    !cluster.protection.is_default() && !cluster.protection.falls_back() && broken.is_some()
}

/// Runs the simulation for this seed.
pub fn day(seed: u64, keep_facts: bool) -> Day {
    play(seed, keep_facts, false)
}

/// The same with asynchronous replication and `accept_estimated_loss`.
pub fn asynchronous_day(seed: u64, keep_facts: bool) -> Day {
    play(seed, keep_facts, true)
}

fn play(seed: u64, keep_facts: bool, is_asynchronous: bool) -> Day {
    let mut random = Random::new(seed);
    let (_, policy, conditions, _) = super::shape(&mut random);
    let (regions, k, across, fallback) = random.pick(SHAPES).copied().unwrap_or(SHAPES[0]);
    let keys = match is_asynchronous {
        true => format!("synchronous_standbys: 0\naccept_estimated_loss: {{max_lag: {k}s}}"),
        false => format!(
            "synchronous_standbys: {k}\nsynchronous_across: {across}\nsynchronous_fallback: {fallback}"
        ),
    };
    let keys = format!("{keys}\nlease_ms: {}", 1_000 * (1 + random.below(4)));
    let mut cluster =
        cluster(regions, &keys).unwrap_or_else(|e| unreachable!("the shapes are valid: {e}"));
    if random.chance(250) {
        cluster.nodes.push(replica(&cluster, "n2"));
    }
    let mut faults = vec![];
    for _ in 0..1 + random.below(3) {
        let (at, lasts) =
            (random.span(Span::ZERO, STORM), random.span(Span::millis(200), Span::secs(10)));
        let mut region =
            || Vec::from_iter(random.pick(&cluster.regions).cloned().map(Whom::Region));
        let (one, other) = (region(), region());
        let (fault, end) = match random.below(4) {
            0 => (Fault::PowerOff(one), Fault::PowerOn(vec![Whom::All])),
            1 => (Fault::HangDatabase(one), Fault::ResumeDatabase(vec![Whom::All])),
            2 => (Fault::Cut(one, other, true), Fault::Heal),
            _ => {
                let rest =
                    cluster.regions.iter().cloned().map(Whom::Region).filter(|r| !one.contains(r));
                let rest = rest.chain([Whom::Plane(0)]).collect();
                (Fault::Cut(one, rest, true), Fault::Heal)
            }
        };
        faults.extend([(at, fault), (at + lasts, end)]);
    }
    let words =
        format!("{regions:?} as {} nodes, {}", cluster.nodes.len(), keys.replace('\n', ", "));
    super::play((seed, random), keep_facts, (cluster, policy, conditions, words), faults)
}
