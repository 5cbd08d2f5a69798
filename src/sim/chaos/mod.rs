//! Random simulation runs, each summarised in a `Day`.
//!
//! The seed picks a cluster shape and a schedule of arbitrary faults. Afterwards a core of hosts is
//! repaired, the rest stays broken permanently, and the cluster must recover. These are
//! TigerBeetle's two modes: uniformly random faults always heal eventually, and so hide livelocks.
//! `regions` covers synchronous fallback, `sharing` multi-writer clusters, and `unattended` covers manual policies.

pub mod regions;
pub mod sharing;
pub mod unattended;

use std::fmt::Write as _;
use std::path::Path;

use quorate_config as config;
use quorate_model::topology::{Cluster, Policy, Role};
use quorate_model::{NodeId, Span, Timestamp};

use crate::invariants::oracle::Violation;
use crate::random::Random;
use crate::scenario::fault::{Fault, Membership, Whom};
use crate::scenario::manual_changes::{Replacement, Setting};
use crate::world::{Conditions, Fact, World};

/// Duration of the fault phase.
pub(super) const STORM: Span = Span::secs(20);
/// The repaired core must become writable within this time.
pub(super) const RECOVERY_MAX: Span = Span::secs(90);

/// From this seed on, a day has the default lease.
pub(crate) const DEFAULT_LEASE_FROM: u64 = 20_000_000;

/// The result of one random run.
#[derive(Clone, Debug)]
pub struct Day {
    /// The cluster's shape, in words.
    pub shape: String,
    /// The invariants that were violated; empty if all held.
    pub violations: Vec<Violation>,
    /// Number of writes acknowledged to clients.
    pub acknowledged: usize,
    /// The highest epoch that was won.
    pub epochs: u64,
    /// Number of events simulated.
    pub events: u64,
    /// Counts of unhealthy states and of the recovery options tried in them.
    pub walked: crate::Walked,
    /// The event log; empty unless it was requested.
    pub facts: Vec<Fact>,
}

/// Cluster shapes: data nodes, witnesses, and standbys that must acknowledge a commit.
const SHAPES: &[(usize, usize, usize)] =
    &[(3, 0, 1), (3, 0, 2), (2, 1, 1), (3, 2, 1), (4, 1, 1), (5, 0, 2), (5, 0, 1), (3, 0, 0)];

pub(super) fn shape(random: &mut Random) -> (Cluster, Policy, Conditions, String) {
    let (data, witnesses, k) = random.pick(SHAPES).copied().unwrap_or(SHAPES[0]);
    let lease = 1_000 * (1 + random.below(4));
    let mut text = format!(
        "cluster_id: day\nname: Day\nregions: [r1, r2]\nsynchronous_standbys: {k}\nlease_ms: \
            {lease}\nnodes:\n"
    );
    for i in 1..=data + witnesses {
        let role = match i {
            1 => "primary",
            i if i <= data => "secondary",
            _ => "witness",
        };
        let region = if random.chance(300) { "r2" } else { "r1" };
        // Writing to a string does not fail.
        let _ =
            writeln!(text, "  - {{node_id: n{i}, hostname: h, role: {role}, region: {region}}}");
    }
    let cluster = config::cluster::parse(Path::new("day"), &text)
        .unwrap_or_else(|e| unreachable!("a generated cluster is valid: {e}"));
    let strategy = if random.chance(800) { "automatic" } else { "quorum_based" };
    let policy = format!(
        "policy_id: day\nname: Day\nstrategy: {strategy}\nreclaim_after_s: {}\n",
        5 + random.below(10)
    );
    let policy = config::policy::parse(Path::new("day"), &policy, &cluster)
        .unwrap_or_else(|e| unreachable!("a generated policy is valid: {e}"));
    let conditions = Conditions {
        heartbeat: Span::millis(100 + random.below(3) * 100),
        write_interval: Span::millis(10 + random.below(60)),
        delay_far: Span::millis(1 + random.below(20)),
        ..Conditions::default()
    };
    (
        cluster,
        policy,
        conditions,
        format!("{data} data, {witnesses} witness, k={k}, lease {lease} ms, {strategy}"),
    )
}

pub(super) fn storm(random: &mut Random, cluster: &Cluster) -> Vec<(Span, Fault)> {
    let nodes: Vec<NodeId> = cluster.nodes.iter().map(|n| n.node_id.clone()).collect();
    let count = 1 + random.below(8);
    let mut events = vec![];
    for _ in 0..count {
        let at = random.span(Span::ZERO, STORM);
        let lasts = random.span(Span::millis(50), Span::secs(8));
        let one = |random: &mut Random| match random.below(3) {
            0 => vec![Whom::Primary],
            _ => random.pick(&nodes).cloned().map(Whom::Node).into_iter().collect::<Vec<_>>(),
        };
        let who = one(random);
        // A fixed node name, so that the target does not change when the primary does.
        let named = |random: &mut Random| {
            random.pick(&nodes).cloned().map(Whom::Node).into_iter().collect::<Vec<_>>()
        };
        let mut both = |fault: Fault, end: Option<Fault>| {
            events.push((at, fault));
            if let Some(end) = end {
                events.push((at + lasts, end));
            }
        };
        match random.below(22) {
            0 | 1 => both(Fault::KillDatabase(who), None),
            2 => both(Fault::KillAgent(who), None),
            3 => both(Fault::FreezeAgent(who), Some(Fault::ThawAgent(vec![Whom::All]))),
            4 => both(Fault::PauseHost(who), Some(Fault::ResumeHost(vec![Whom::All]))),
            5 => both(Fault::PowerOff(who), Some(Fault::PowerOn(vec![Whom::All]))),
            6 => both(Fault::HangDatabase(who), Some(Fault::ResumeDatabase(vec![Whom::All]))),
            7 | 8 => {
                let to = if random.chance(500) {
                    vec![Whom::All, Whom::Plane(0), Whom::Clients]
                } else {
                    named(random)
                };
                both(Fault::Cut(who, to, random.chance(500)), Some(Fault::Heal));
            }
            9 => {
                let to = vec![Whom::All, Whom::Plane(0)];
                both(Fault::Cut(to, who, false), Some(Fault::Heal));
            }
            10 => {
                let split = random.below(nodes.len() as u64);
                let side = |left: bool| {
                    let on = |i: usize| (i as u64 <= split) == left;
                    nodes
                        .iter()
                        .enumerate()
                        .filter(|(i, _)| on(*i))
                        .map(|(_, n)| Whom::Node(n.clone()))
                        .collect::<Vec<_>>()
                };
                let mut right = side(false);
                if random.chance(500) {
                    right.push(Whom::Plane(0));
                }
                both(Fault::Cut(side(true), right, true), Some(Fault::Heal));
            }
            11 => {
                let (lost, twice) = (random.below(300), random.below(100));
                let delay = Some(random.span(Span::millis(1), Span::millis(120)));
                both(
                    Fault::Degrade(
                        vec![Whom::All],
                        vec![Whom::All, Whom::Plane(0)],
                        delay,
                        lost,
                        twice,
                    ),
                    Some(Fault::Heal),
                );
            }
            12 => {
                let flush = random.span(Span::millis(5), Span::millis(900));
                both(Fault::SlowDisk(who, flush), Some(Fault::MendDisk(vec![Whom::All])));
            }
            13 => both(Fault::FillDisk(who), Some(Fault::MendDisk(vec![Whom::All]))),
            14 => both(Fault::KillPlane(0), Some(Fault::StartPlane(0))),
            15 => both(Fault::PausePlane(0), Some(Fault::ResumePlane(0))),
            16 => both(Fault::StartPlane(1), Some(Fault::KillPlane(1))),
            // Reinstalled and removed nodes are readmitted after the fault phase.
            17 => both(Fault::Reinstall(named(random)), None),
            18 => both(Fault::Node(Membership::Remove, named(random)), None),
            19 => both(Fault::Node(Membership::Readmit, named(random)), None),
            20 => both(Fault::Switchover(Some(who), false), None),
            _ => both(Fault::CancelWaits, None),
        }
    }
    events.sort_by_key(|(at, _)| *at);
    events
}

/// In one run of ten, a majority loses power and two operators override it, before or after other
/// nodes return. It uses a separate generator, so that a seed's other faults are unaffected.
fn majority_loss_faults(seed: u64, cluster: &Cluster) -> Vec<(Span, Fault)> {
    let mut random = Random::new(seed ^ 0x6f76_6572_7269_6465);
    if !random.chance(100) {
        return vec![];
    }
    let mut left: Vec<NodeId> = cluster.nodes.iter().map(|n| n.node_id.clone()).collect();
    let mut gone = vec![];
    while gone.len() <= cluster.nodes.len() / 2 {
        let at = usize::try_from(random.below(left.len() as u64)).unwrap_or(0);
        gone.push(Whom::Node(left.swap_remove(at)));
    }
    let at = random.span(Span::ZERO, Span::secs(6));
    vec![
        (at, Fault::PowerOff(gone.clone())),
        (at + random.span(Span::secs(11), Span::secs(13)), Fault::Override(gone)),
    ]
}

/// In one run of three: dead guards, failed disks, suspended hosts, manual promotions and starts,
/// and replaced volumes. It uses a separate generator.
fn meddling(seed: u64, cluster: &Cluster) -> Vec<(Span, Fault)> {
    let mut random = Random::new(seed ^ 0x6d65_6464_6c69_6e67);
    if !random.chance(334) {
        return vec![];
    }
    let nodes: Vec<NodeId> = cluster.nodes.iter().map(|n| n.node_id.clone()).collect();
    // A separate generator, so that the kind of copy does not affect the other draws.
    let mut copies = Random::new(seed ^ 0x636f_7069_6573);
    let mut copy = || match copies.chance(500) {
        true => Replacement::RunByHand,
        false => Replacement::OlderBackup,
    };
    let mut events = vec![];
    for _ in 0..1 + random.below(4) {
        let at = random.span(Span::ZERO, STORM);
        let lasts = random.span(Span::millis(50), Span::secs(8));
        let who = match random.below(3) {
            0 => vec![Whom::Primary],
            _ => random.pick(&nodes).cloned().map(Whom::Node).into_iter().collect::<Vec<_>>(),
        };
        let (fault, end) = match random.below(11) {
            0 => (Fault::BreakDisk(who), Some(Fault::MendDisk(vec![Whom::All]))),
            1 => (Fault::KillGuard(who), None),
            2 => (Fault::NoGuard(who), Some(Fault::MendGuard(vec![Whom::All]))),
            3 => (Fault::SuspendHost(who), Some(Fault::ResumeHost(vec![Whom::All]))),
            4 => (Fault::RestartAgent(who), None),
            5 => (Fault::PromoteByHand(who), None),
            6 => (Fault::StartByHand(who), None),
            7 => (Fault::ReplaceData(who, Replacement::OtherCluster), None),
            8 => (Fault::ReplaceData(who, copy()), None),
            9 => (Fault::MoveData(who), None),
            _ => (Fault::MoveVolume(who), None),
        };
        events.push((at, fault));
        events.extend(end.map(|end| (at + lasts, end)));
    }
    events
}

/// In one run of six, a setting that weakens commit durability is changed and later restored. It
/// uses a separate generator.
fn missettings(seed: u64, cluster: &Cluster) -> Vec<(Span, Fault)> {
    let mut random = Random::new(seed ^ 0x7365_7474_696e_6773);
    if cluster.synchronous_standbys == 0 || !random.chance(167) {
        return vec![];
    }
    let nodes: Vec<NodeId> = cluster.data_nodes().map(|n| n.node_id.clone()).collect();
    let mut events = vec![];
    for _ in 0..1 + random.below(3) {
        let at = random.span(Span::ZERO, STORM);
        let lasts = random.span(Span::millis(50), Span::secs(8));
        let setting = match random.below(3) {
            0 => Setting::SynchronousCommit,
            1 => Setting::SynchronousStandbyNames,
            _ => Setting::Fsync,
        };
        let who = match random.below(2) {
            0 => vec![Whom::Primary],
            _ => random.pick(&nodes).cloned().map(Whom::Node).into_iter().collect(),
        };
        events.push((at, Fault::Setting(who, setting, true)));
        events.push((at + lasts, Fault::Setting(vec![Whom::All], setting, false)));
    }
    events
}

/// In one run of eight, `synchronous_standbys` is changed. It uses a separate generator.
fn sync_count_faults(seed: u64, cluster: &Cluster) -> Vec<(Span, Fault)> {
    let mut random = Random::new(seed ^ 0x6e75_6d62_6572_7321);
    if !random.chance(125) {
        return vec![];
    }
    let most = (cluster.data_nodes().count() as u64 - 1).min(2);
    let change = |random: &mut Random| {
        let k = usize::try_from(random.below(most + 1)).unwrap_or(0);
        (random.span(Span::ZERO, STORM), Fault::Synchronous(k))
    };
    (0..1 + random.below(3)).map(|_| change(&mut random)).collect()
}

/// Runs the simulation for this seed.
pub fn day(seed: u64, keep_facts: bool) -> Day {
    let mut random = Random::new(seed);
    let (mut cluster, policy, conditions, mut words) = shape(&mut random);
    if seed >= DEFAULT_LEASE_FROM {
        cluster.lease = Span::secs(5);
        cluster.shortens_lease = true;
        words.push_str(", but the default lease");
    }
    play((seed, random), keep_facts, (cluster, policy, conditions, words), vec![])
}

/// The same day with `max_pause_s: 0`.
#[cfg(test)]
pub(crate) fn day_without_pauses(seed: u64) -> Day {
    let mut random = Random::new(seed);
    let (cluster, policy, conditions, words) = shape(&mut random);
    let conditions = Conditions { max_pause: Span::ZERO, ..conditions };
    play((seed, random), false, (cluster, policy, conditions, words), vec![])
}

/// Runs the random faults of a seed, and `more`, on a cluster.
fn play(
    (seed, mut random): (u64, Random),
    keep_facts: bool,
    (cluster, policy, conditions, words): (Cluster, Policy, Conditions, String),
    more: Vec<(Span, Fault)>,
) -> Day {
    let from_nothing = random.chance(100);
    let mut world = if from_nothing {
        World::unformed(&cluster, &policy, &conditions, seed)
    } else {
        World::formed(&cluster, &policy, &conditions, seed)
    };
    world.keep_facts = keep_facts;
    world.approve_after = Some(Span::secs(1));
    let warm = Span::secs(if from_nothing { 10 } else { 3 });
    world.run_until(Timestamp(warm.0));
    let begin = world.now;
    let mut events = storm(&mut random, &cluster);
    events.extend(majority_loss_faults(seed, &cluster));
    let meddling = meddling(seed, &cluster);
    // Replaced or manually written data may be all that is left. Then only an operator can choose
    // the authoritative history.
    let missettings = missettings(seed, &cluster);
    // After a fallback, the last commits may have been on a host that is now broken or reinstalled.
    let falls_back = !cluster.protection.is_default();
    let numbers = if falls_back { vec![] } else { sync_count_faults(seed, &cluster) };
    let had_warning = !missettings.is_empty() || !numbers.is_empty();
    let meddled = had_warning
        || meddling.iter().any(|(_, f)| {
            matches!(f, Fault::ReplaceData(..) | Fault::MoveData(_) | Fault::PromoteByHand(_))
        });
    // After a manual start, the last primary's WAL may contain foreign writes and proves nothing.
    let manually = meddling.iter().any(|(_, f)| matches!(f, Fault::StartByHand(_)));
    events.extend(meddling);
    events.extend(missettings);
    events.extend(numbers);
    events.extend(more);
    events.sort_by_key(|(at, _)| *at);
    inject_storm(&mut world, begin, events);
    world.tidy();
    // Repair the cluster, except for at most one node that stays broken.
    let broken = random
        .chance(500)
        .then(|| random.below(cluster.nodes.len() as u64))
        .and_then(|i| usize::try_from(i).ok());
    world.repair(broken, &mut random);
    world.oracle.watch(world.now);
    let mended = world.now;
    let k = cluster.synchronous_standbys.min(world.cluster.synchronous_standbys);
    let mut writable = false;
    while world.now < mended + RECOVERY_MAX && !writable {
        world.run_watched(world.now + Span::millis(100));
        world.readmit();
        writable = world.oracle.last_ack() > mended + Span::millis(50);
    }
    // A reinstalled node has lost its vote and its data, so recovery may need an operator.
    let half_way = broken.is_some() && world.is_change_half_way();
    let owed = k > 0
        && !meddled
        && !world.may_be_unknown(broken)
        && !regions::blocks_commits(&cluster, broken)
        && world.non_voters().is_empty()
        && !half_way;
    // With a broken node or manually written WAL, zero loss may be unprovable. An operator's
    // decision must then restore writes.
    if !writable && owed && (broken.is_some() || manually || falls_back) {
        world.walked.decisions += 1;
        writable = world.operator_recovers(RECOVERY_MAX);
    }
    if !writable && owed {
        let seen = world.state_words();
        world.oracle.stuck(world.now, seen);
    } else if broken.is_none() && writable {
        // With no broken node, every node must rejoin.
        world.wait_until_whole(mended + RECOVERY_MAX + RECOVERY_MAX);
        // An operator must decide if the primary was lost again under a durability warning, or
        // together with every copy known to have the acknowledged writes.
        let lost = world.hosts.iter().filter(|h| h.node.role != Role::Witness && !h.db.has_data);
        let copy_lost = lost.count() > k;
        if (had_warning || copy_lost || falls_back) && !world.is_whole() {
            world.walked.decisions += 1;
            world.operator_recovers(RECOVERY_MAX);
            world.wait_until_whole(world.now + RECOVERY_MAX);
        }
        // The last copy of the data may have been moved away.
        let has_data = world.hosts.iter().any(|h| h.db.has_data);
        if !world.is_whole() && world.has_a_majority() && has_data {
            let seen = world.state_words();
            world
                .oracle
                .stuck(world.now, format!("not all nodes are streaming and voting: {seen}"));
        }
    }
    // The primary was just writing, but has stopped in a directory that was moved away. Clients
    // will read its successor's WAL.
    if writable && world.primary().is_some_and(|host| !world.hosts[host].db.has_data) {
        world.run_watched(world.now + RECOVERY_MAX);
        writable = world.operator_recovers(RECOVERY_MAX);
    }
    if let Some(primary) = world.primary().filter(|_| writable) {
        let (name, db) = (world.name(primary), world.hosts[primary].db.clone());
        world.oracle.settle(world.now, name.as_str(), &db);
    }
    Day::of(world, words)
}

/// Injects each fault at its time, until the storm is over.
fn inject_storm(world: &mut World, begin: Timestamp, events: Vec<(Span, Fault)>) {
    let mut removed: Vec<Whom> = vec![];
    for (at, fault) in events {
        world.run_watched(begin + at);
        match fault {
            // A node removed by override is wiped before it is powered on again
            // (docs/respond/recovery.md).
            Fault::PowerOn(_) if !removed.is_empty() => {
                world.inject(&Fault::Reinstall(std::mem::take(&mut removed)));
                world.inject(&fault);
            }
            // The operators check first, and attest only to hosts that are powered off.
            Fault::Override(gone) => {
                let off = |w: &Whom| matches!(w, Whom::Node(n) if world.index(n).is_some_and(|h| !world.hosts[h].up));
                let gone: Vec<Whom> = gone.into_iter().filter(off).collect();
                if !gone.is_empty() {
                    removed.extend(gone.iter().cloned());
                    world.inject(&Fault::Override(gone));
                }
            }
            fault => world.inject(&fault),
        }
    }
    world.run_watched(begin + STORM);
    if !removed.is_empty() {
        world.inject(&Fault::Reinstall(removed));
    }
}

impl Day {
    /// Summarises a finished run.
    pub(super) fn of(world: World, shape: String) -> Self {
        Self {
            shape,
            acknowledged: world.oracle.acknowledged(),
            epochs: world.epoch().0,
            events: world.events,
            walked: world.walked,
            violations: world.oracle.violations,
            facts: world.facts,
        }
    }
}

impl World {
    fn wait_until_whole(&mut self, until: Timestamp) {
        while self.now < until && !self.is_whole() {
            self.run_watched(self.now + Span::millis(100));
            self.readmit();
        }
    }

    /// Repairs all faults, then gives the host `broken` a permanent one.
    pub(super) fn repair(&mut self, broken: Option<usize>, random: &mut Random) {
        self.inject(&Fault::Heal);
        for fault in [
            Fault::MendDisk(vec![Whom::All]),
            Fault::PowerOn(vec![Whom::All]),
            Fault::ResumeHost(vec![Whom::All]),
            Fault::ThawAgent(vec![Whom::All]),
            Fault::ResumeDatabase(vec![Whom::All]),
            Fault::ResumePlane(0),
            Fault::KillPlane(1),
        ] {
            self.inject(&fault);
        }
        if !self.planes[0].is_up() {
            self.inject(&Fault::StartPlane(0));
        }
        let Some(host) = broken else { return };
        let who = vec![Whom::Node(self.name(host))];
        let everybody = vec![Whom::All, Whom::Plane(0), Whom::Plane(1), Whom::Clients];
        let fault = match random.below(6) {
            0 => Fault::PowerOff(who),
            1 => Fault::PauseHost(who),
            2 => Fault::FreezeAgent(who),
            3 => Fault::Cut(who, everybody, true),
            4 => Fault::Cut(who, everybody, false),
            _ => Fault::Cut(everybody, who, false),
        };
        self.inject(&fault);
    }

    /// Whether the data loss can legitimately be "unknown" without the broken node, so that an
    /// operator must decide.
    fn may_be_unknown(&self, broken: Option<usize>) -> bool {
        let Some(broken) = broken else { return false };
        let (data, k) =
            (self.cluster.voting_data_nodes().count(), self.cluster.synchronous_standbys);
        // Data nodes that remain. They must still include k synchronous standbys.
        let without = if self.hosts[broken].node.role == Role::Witness { data } else { data - 1 };
        // The primary, k other nodes, and |S|−k+1 of any primary's standbys must remain without the
        // broken node.
        without < k + 1
            || (without < data && data - 1 - k + 1 > without - 1 && self.primary() != Some(broken))
    }

    /// Whether a majority of the newest voter set still has its records. If too many were
    /// reinstalled at once, only an override helps.
    pub(super) fn has_a_majority(&self) -> bool {
        let newest =
            self.hosts.iter().filter_map(|h| h.record.voters.as_ref()).max_by_key(|v| v.version);
        newest.is_some_and(|set| {
            self.hosts
                .iter()
                .filter(|h| h.record.voters.is_some() && set.contains(&h.record.me))
                .count()
                >= set.majority()
        })
    }

    /// Hosts whose present incarnation does not vote, as far as the newest voter set tells.
    fn non_voters(&self) -> Vec<usize> {
        let newest =
            self.hosts.iter().filter_map(|h| h.record.voters.as_ref()).max_by_key(|v| v.version);
        let votes = |h: &crate::node::host::Host| {
            h.node.non_voting || newest.is_some_and(|v| v.contains(&h.record.me))
        };
        self.hosts.iter().enumerate().filter(|(_, h)| !votes(h)).map(|(i, _)| i).collect()
    }

    /// Whether voters disagree on the voter set: a change that involves the broken node is waiting
    /// for it. With one voter fewer, two of two may be needed, and then only an override helps.
    fn is_change_half_way(&self) -> bool {
        let mut versions =
            self.hosts.iter().filter_map(|h| h.record.voters.as_ref()).map(|v| v.version);
        let first = versions.next();
        versions.any(|v| Some(v) != first)
    }

    /// Whether all standbys stream from the primary and all nodes vote in the same voter set.
    pub(super) fn is_whole(&self) -> bool {
        let all_have_one =
            self.hosts.iter().all(|h| h.record.voters.is_some() || h.node.non_voting);
        self.all_standbys_follow()
            && self.non_voters().is_empty()
            && all_have_one
            && !self.is_change_half_way()
    }

    /// The operator readmits non-voting nodes one at a time, rotating among them in case one fails.
    fn readmit(&mut self) {
        let unknown_identities = self.non_voters();
        let turn = usize::try_from(self.now.0 / 5_000_000_000).unwrap_or(0)
            % unknown_identities.len().max(1);
        if let Some(host) = unknown_identities
            .get(turn)
            .copied()
            .filter(|_| self.now.0 % 1_000_000_000 < 100_000_000)
        {
            self.inject(&Fault::Node(Membership::Readmit, vec![Whom::Node(self.name(host))]));
        }
    }

    fn all_standbys_follow(&self) -> bool {
        let Some(primary) = self.primary() else { return false };
        let timeline = self.hosts[primary].db.history.timeline;
        self.hosts.iter().enumerate().all(|(i, h)| {
            i == primary
                || h.node.role == Role::Witness
                || (h.db.running
                    && h.db.history.timeline == timeline
                    && h.db
                        .receiver
                        .is_some_and(|r| r.streaming && (r.from == primary || h.node.non_voting)))
        })
    }

    /// The state of every node, for the text of a violation.
    pub(super) fn state_words(&self) -> String {
        let mut text = String::new();
        for host in &self.hosts {
            let agent = host.agent.as_ref();
            let lease_state = agent.map_or("no agent".to_owned(), |a| {
                let words = format!("{:?}", a.machine.tenure());
                words.split([' ', '{']).next().unwrap_or_default().to_owned()
            });
            let db = &host.db;
            let _ = write!(
                text,
                "{}: voted {} for {}, {lease_state}, {}{}{}{} db {} {}; ",
                host.node.node_id,
                host.record.epoch,
                host.record.holder.as_ref().map_or("-", |h| h.node.as_str()),
                if host.up { "" } else { "off " },
                if host.paused.is_some() { "paused " } else { "" },
                if host.frozen { "frozen " } else { "" },
                agent.map_or(String::new(), |a| a.machine.complaint().to_owned()),
                if db.primary {
                    "primary"
                } else if db.running {
                    "standby"
                } else {
                    "stopped"
                },
                db.position(),
            );
        }
        if let Some(engine) = self.planes[0].engine() {
            let _ = write!(text, "plane: {} {}", engine.snapshot().phase.word(), engine.refusal());
        }
        text
    }
}
