//! The candidates for promotion. Every node goes through every check, each with its measured value,
//! its limit and a hint, and the eligible nodes are ranked. The whole table is shown and audited.

use std::cmp::{Ordering, Reverse};

use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::{Candidate, Check};
use quorate_model::state::Verdict;
use quorate_model::topology::{Node, Role};
use quorate_model::wording::Finding;
use quorate_model::{NodeId, Position, Span};

use super::readiness;
use crate::Engine;
use crate::evidence::disk_space;
use crate::handlers::Ranking;

/// A capacity with a total order, for sorting.
#[derive(PartialEq)]
struct Capacity(f64);
impl Eq for Capacity {}
impl PartialOrd for Capacity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Capacity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

/// Whether the node has no data and never had any.
pub(crate) fn is_empty(state: &ResourceState) -> bool {
    matches!(state, ResourceState::Stopped(stop) if stop.is_of_nothing())
}

/// A WAL lag in bytes that a standby makes up almost at once.
const NEAR: u64 = 1 << 20;

/// A report older than this is too stale to choose a node by.
pub const FRESH: Span = quorate_model::freshness::DECISION;

impl Engine {
    /// The host that the plane shares with a node, and whether it is the only plane.
    pub fn plane_host(&self) -> Option<&(String, bool)> {
        self.plane.plane_host.as_ref()
    }

    /// The candidates for a failover of the last primary; empty if there never was one.
    pub fn failover_candidates(&self) -> Vec<Candidate> {
        self.durable
            .holder
            .as_ref()
            .map_or(vec![], |last| self.ranking().targets(&last.node, |_| false))
    }
}

impl Ranking<'_> {
    /// The highest WAL position reported by any node except `from`.
    pub(crate) fn furthest(&self, from: Option<&NodeId>) -> Option<Position> {
        self.standby_reports(from).map(|r| r.resource.position).max()
    }

    fn standby_reports(&self, from: Option<&NodeId>) -> impl Iterator<Item = &NodeReport> {
        self.cluster
            .voting_data_nodes()
            .filter(move |n| Some(&n.node_id) != from)
            .filter_map(|n| self.nodes[&n.node_id].report.as_ref())
            .filter(|r| !matches!(r.resource.state, ResourceState::Stopped(_)))
            .filter(|r| r.data_fault.is_none())
    }

    /// The position that a candidate's lag and timeline are measured against. If the policy accepts the
    /// assessed loss, a standby that is dead, hung or cut off has nothing that the candidate needs.
    fn end_for(
        &self,
        candidate: &NodeReport,
        from: Option<&NodeId>,
        furthest: Option<Position>,
    ) -> Option<Position> {
        let own = candidate.resource.position;
        let is_behind = |end: Position| {
            end.timeline != own.timeline || end.lsn.bytes_since(own.lsn) > self.policy.max_lag_bytes
        };
        let is_accepted = || {
            let loss = self.loss_without_nodes(&[], &candidate.member);
            let is_within_limits = self.evidence().database().fetches
                && loss.within(self.policy.max_loss_bytes)
                || self.evidence().lag_limits().is_some_and(|limits| limits.accept(&loss));
            loss.within(0) || is_within_limits
        };
        if !furthest.is_some_and(is_behind) || !is_accepted() {
            return furthest;
        }
        // The proof may rest on the former primary, whose timeline the candidate then needs.
        let is_needed = |other: &&NodeReport| {
            Some(&other.member.node) != from || other.resource.position.timeline > own.timeline
        };
        let sources = self.standby_reports(None).filter(is_needed);
        let sources = sources.filter(|other| self.can_fetch(candidate, other));
        sources.map(|other| other.resource.position).max().max(Some(own))
    }

    /// The candidates for a role change away from `from`.
    pub(crate) fn candidates(&self, from: Option<&NodeId>) -> Vec<Candidate> {
        self.candidates_unless(from, |_| false)
    }

    /// The candidates for a failover of `from`. If none is eligible, the checks that are not worth
    /// an outage are waived; among crash-looping nodes, the one that failed least often comes
    /// first.
    pub(crate) fn targets(
        &self,
        from: &NodeId,
        overruled: impl Fn(&Check) -> bool,
    ) -> Vec<Candidate> {
        self.targets_without(from, &[], overruled)
    }

    /// The same if these nodes were lost too.
    pub(crate) fn targets_without(
        &self,
        from: &NodeId,
        lost: &[NodeId],
        overruled: impl Fn(&Check) -> bool,
    ) -> Vec<Candidate> {
        let table = self.candidates_unless(Some(from), &overruled);
        if table.iter().any(|c| c.eligible && !lost.contains(&c.node)) {
            return table;
        }
        self.candidates_unless(Some(from), |c| overruled(c) || is_waived_in_outage(c))
    }

    /// The candidates when the failed checks that `overruled` accepts are waived.
    pub(crate) fn candidates_unless(
        &self,
        from: Option<&NodeId>,
        overruled: impl Fn(&Check) -> bool,
    ) -> Vec<Candidate> {
        let furthest = self.furthest(from);
        let mut table: Vec<(Candidate, &Node)> = self
            .cluster
            .nodes
            .iter()
            .filter(|n| Some(&n.node_id) != from)
            .map(|node| {
                let checks = self.checks(node, from, furthest);
                let eligible = checks.iter().all(|c| c.passed || overruled(c));
                (Candidate { node: node.node_id.clone(), eligible, rank: 0, checks }, node)
            })
            .collect();
        // The sort key is computed once per node, not once per comparison.
        let place =
            |list: &[String], word: &str| list.iter().position(|w| w == word).unwrap_or(list.len());
        // While WAL is being written, reports from different moments cannot be compared byte by
        // byte. A silent primary's last report is fresh for a while, but no byte may be given up for it.
        let is_silent = |r: &NodeReport| {
            matches!(self.nodes[&r.member.node].verdict, Verdict::Suspect | Verdict::Failed)
        };
        let fetches = self.evidence().database().fetches;
        let grows = self
            .evidence()
            .fresh_reports()
            .any(|r| r.holding.is_some() && (fetches || !is_silent(r)));
        let unit = if grows { NEAR } else { 1 };
        let place_in_log = |at: Position| {
            let behind = furthest.map_or(0, |end| end.lsn.bytes_since(at.lsn));
            (at.timeline, Reverse(behind / unit))
        };
        // What the winner cannot fetch is lost.
        let data_first = self.policy.constraints.data_first
            || !fetches
            || self.cluster.accept_estimated_loss.is_some();
        let has_defects =
            table.iter().any(|(c, _)| self.defects(from, &c.node) != Default::default());
        let defects_first = has_defects && self.lose_nothing(table.iter().map(|(c, _)| c));
        let key = |(candidate, node): &(Candidate, &Node)| {
            let defects = has_defects.then(|| self.defects(from, &node.node_id));
            let report = self.nodes[&node.node_id].report.as_ref();
            let position = report.map(|r| place_in_log(r.resource.position));
            let first = position.filter(|_| data_first);
            let places = (
                place(&self.policy.region_priority, &node.region),
                place(&self.policy.site_priority, &node.site),
            );
            let before = (
                !candidate.eligible,
                report.filter(|_| candidate.eligible).map(|r| self.partition_costs(r)),
                self.limits().crash_loop_failures(&node.node_id),
                self.gave_up(&node.node_id),
                self.limits().promotion_rule(&node.node_id),
            );
            (
                before,
                (defects.filter(|_| defects_first), Reverse(first), defects),
                Reverse(self.redis().stranded_redis(from, &node.node_id)),
                self.evictions(&node.node_id).is_some(),
                from.map(|from| self.uncopied(from, &node.node_id).len()),
                places,
                -node.priority,
                Reverse(Capacity(node.capacity)),
                self.has_only_plane(node),
                Reverse(position),
                node.node_id.clone(),
            )
        };
        table.sort_by_cached_key(key);
        let mut rank = 0;
        for (candidate, _) in &mut table {
            if candidate.eligible {
                rank += 1;
                candidate.rank = rank;
            }
        }
        table.into_iter().map(|(candidate, _)| candidate).collect()
    }

    /// The checks that are waived when an operator accepts an unknown data loss. They include the lag,
    /// which may be measured against a node that never returns. So may the timeline of a database that
    /// can restart from an older snapshot.
    pub(crate) fn is_waived_by_accepted_loss(&self, check: &Check) -> bool {
        use quorate_model::wording::CheckName::{Lag, Redis, Refusals, Synced, Timeline};
        matches!(check.name, Refusals | Lag | Synced | Redis)
            || check.name == Timeline && !self.evidence().database().durable_writes
    }

    /// How often the node abandoned a promotion in this epoch.
    fn gave_up(&self, node: &NodeId) -> usize {
        self.attempts
            .given_up
            .iter()
            .filter(|(epoch, n)| *epoch == self.durable.epoch && n == node)
            .count()
    }

    /// Whether the loss of this node's host would leave no plane to replace it.
    fn has_only_plane(&self, node: &Node) -> bool {
        matches!(&self.plane.plane_host, Some((host, true)) if *host == node.hostname)
    }

    /// Orders nodes by region, site, priority and capacity; the lesser is preferred.
    pub(crate) fn preference(&self, a: &Node, b: &Node) -> Ordering {
        let place =
            |list: &[String], word: &str| list.iter().position(|w| w == word).unwrap_or(list.len());
        let key = |n: &Node| {
            (
                place(&self.policy.region_priority, &n.region),
                place(&self.policy.site_priority, &n.site),
                -n.priority,
            )
        };
        key(a)
            .cmp(&key(b))
            .then_with(|| b.capacity.total_cmp(&a.capacity))
            .then_with(|| self.has_only_plane(a).cmp(&self.has_only_plane(b)))
    }

    /// The last reported position of a failed primary whose writes no standby had to acknowledge.
    fn lost_position(&self, from: Option<&NodeId>) -> Option<Position> {
        let from = from.filter(|_| !self.evidence().database().durable_writes)?;
        let serves =
            |r: &&NodeReport| r.holding.is_some() && self.evidence().has_fresh_report(from);
        self.evidence().report(from).filter(|r| !serves(r)).map(|r| r.resource.position)
    }

    fn checks(&self, node: &Node, from: Option<&NodeId>, furthest: Option<Position>) -> Vec<Check> {
        let evidence = &self.nodes[&node.node_id];
        let report = evidence.report.as_ref();
        let age = evidence.age(self.now);
        let verdict = evidence.verdict;
        let mut checks = vec![
            match (node.role, report.map(|r| &r.resource.state)) {
                (Role::Witness, _) => Finding::Witness.check(false),
                (_, None | Some(ResourceState::Unknown)) => Finding::NotChecked.check(false),
                (_, Some(state)) if is_empty(state) => Finding::Empty.check(false),
                _ => Finding::HoldsData.check(true),
            },
            freshness_check(age),
            Finding::Verdict { verdict }
                .check(matches!(verdict, Verdict::Healthy | Verdict::Degraded)),
        ];
        checks.extend(self.drained_check(&node.node_id));
        checks.push(self.limits().promotion_check(&node.node_id));
        checks.extend(self.limits().residency(node).0);
        let Some(report) = report.filter(|_| node.role != Role::Witness && !node.non_voting) else {
            return checks;
        };
        let resource = &report.resource;
        let furthest = self.end_for(report, from, furthest);
        let mut measured = |check: Check| checks.push(check.reported(age));
        let shares = self.evidence().shares_traffic();
        let runs = resource.state == ResourceState::Standby
            || shares && resource.state == ResourceState::Primary;
        measured(
            Finding::Database { state: resource.state.clone(), may_write: shares }.check(runs),
        );
        if let Some(fault) = report.data_fault.clone() {
            measured(Finding::Data { fault }.check(false));
        }
        if !shares {
            measured(votes_check(report));
            let found = resource.position.timeline;
            let newest = furthest.map(|f| f.timeline);
            let line = Finding::Timeline { found: (found > 0).then_some(found), newest };
            measured(line.check(newest.is_none_or(|newest| newest == found)));
        }
        // With several writable nodes each has its own WAL, so the lag comes from the senders'
        // reports.
        let behind = |node: &NodeId| {
            let copies = self
                .nodes
                .values()
                .filter_map(|m| m.report.as_ref())
                .flat_map(|r| &r.resource.standbys);
            copies.filter(|s| s.node == *node).map(|s| s.lag_bytes).max().unwrap_or(0)
        };
        let lag = if shares {
            behind(&node.node_id)
        } else {
            let end = furthest.max(self.lost_position(from));
            end.map_or(0, |f| f.lsn.bytes_since(resource.position.lsn))
        };
        if resource.restarted {
            measured(Finding::Restarted.check(false));
        }
        supervisor_check(report).into_iter().for_each(&mut measured);
        super::companion::candidate_check(report).into_iter().for_each(&mut measured);
        let most = self.policy.max_lag_bytes;
        let is_known = runs && !resource.no_offset;
        measured(
            Finding::Lag { lag: is_known.then_some(lag), most }.check(is_known && lag <= most),
        );
        if let Some(serving) = resource.serving.as_ref().filter(|_| !shares && runs) {
            measured(readiness::replays(resource, serving));
            let primary = from.and_then(|f| self.nodes.get(f)).and_then(|m| m.report.as_ref());
            let primary = primary.and_then(|r| r.resource.serving.as_ref());
            readiness::lacks_libraries(serving, primary).into_iter().for_each(&mut measured);
            readiness::cannot_configure(serving).into_iter().for_each(&mut measured);
        }
        if let Some(refuses) = readiness::refuses_writes(resource).filter(|_| !shares) {
            measured(refuses);
        }
        if runs && !resource.refuses.is_empty() {
            measured(Finding::RefusesAgent { reported: resource.refuses.to_string() }.check(false));
        }
        readiness::guard_and_certificate_checks(report).for_each(&mut measured);
        let stalled = resource.strain.stuck_volume();
        if let Some(message) =
            report.unfit().next().map(ToString::to_string).or(stalled.map(ToString::to_string))
        {
            measured(Finding::Unfit { reported: message }.check(false));
        }
        measured(disk_space::check(report, self.policy.constraints.disk_free_min));
        measured(self.version_check(node, report, from));
        let score = crate::evidence::health::usual_score(evidence, self.policy, self.now);
        let least = self.policy.constraints.decision.target_at_least;
        let found = (runs && self.evidence().has_fresh_report(&node.node_id)).then_some(score);
        let fit = crate::evidence::health::is_fit(evidence.fit, score, least);
        measured(Finding::Health { found, runs, least }.check(fit));
        checks.extend(self.followed_check(&node.node_id));
        checks.push(self.limits().crash_loop_check(&node.node_id));
        checks.extend(self.refusals_check(&node.node_id));
        checks
    }

    /// Whether a node runs the major version of the node that it would take over from.
    fn version_check(&self, node: &Node, report: &NodeReport, from: Option<&NodeId>) -> Check {
        let resource = &report.resource;
        let major = |version: &str| version.split(['.', ' ']).next().unwrap_or_default().to_owned();
        let of_source = from
            .and_then(|f| self.nodes.get(f))
            .and_then(|m| m.report.as_ref())
            // Operators have chosen other data than the source's, as when they go back after an upgrade.
            .filter(|r| !report.vote.history_signed || r.data.system == report.data.system)
            .map(|r| major(&r.resource.version));
        let is_newer_redis = self.cluster.engine == quorate_model::DatabaseKind::Redis
            && from.is_some_and(|from| self.has_newer_redis(&node.node_id, from));
        let primarys = of_source.filter(|v| !v.is_empty() && !is_newer_redis);
        let same = primarys.as_ref().is_none_or(|theirs| *theirs == major(&resource.version));
        let version = Some(resource.version.clone()).filter(|v| !v.is_empty());
        Finding::Version { runs: version, primarys }.check(same)
    }
}

/// The checks that block a switchover but are not worth an outage. A failover waives them if no
/// other node is eligible.
pub(crate) fn is_waived_in_outage(check: &Check) -> bool {
    use quorate_model::wording::CheckName::{
        Certificate, Connections, CrashLoop, Drained, Followed, Guard, Libraries, Prepared, Redis,
        Replays, Writes,
    };
    matches!(
        check.name,
        CrashLoop
            | Drained
            | Replays
            | Writes
            | Followed
            | Libraries
            | Guard
            | Certificate
            | Connections
            | Prepared
            | Redis
    )
}

/// Checks that the node's last report is fresh.
pub(crate) fn freshness_check(age: Option<Span>) -> Check {
    match age {
        Some(age) if age <= FRESH => Finding::LastSeen.check(true),
        age => Finding::Silent { age }.check(false),
    }
}

/// The failed check if another failover tool watches the node's server; otherwise `None`.
pub(crate) fn supervisor_check(report: &NodeReport) -> Option<Check> {
    let by = Some(&report.resource.supervisor).filter(|by| !by.is_empty())?;
    Some(Finding::Supervised { by: by.clone() }.check(false))
}

/// Checks that the node can vote.
pub(crate) fn votes_check(report: &NodeReport) -> Check {
    match (report.vote.votes, report.cannot_save()) {
        (true, _) => Finding::Votes.check(true),
        (false, true) => Finding::CannotSave.check(false),
        (false, false) => Finding::UnknownIdentity.check(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use quorate_model::Lsn;
    use quorate_model::fixtures::{member, report, stepped_down};
    use quorate_model::topology::Strategy;
    use quorate_model::wording::CheckName;

    /// The predicted next primary must not change with every report.
    #[test]
    fn a_few_bytes_of_lag_do_not_reorder_candidates_while_wal_grows() {
        let mut world = World::steady(Strategy::Manual);
        let at = |node: &str, lsn: u64| {
            let mut r = if lsn == 0 { stepped_down(node) } else { report(node) };
            r.resource.position.lsn = Lsn(lsn.max(100));
            r
        };
        let first = |world: &World| {
            let table = world.engine.ranking().candidates(Some(&"n1".into()));
            table.first().map(|c| c.node.clone())
        };
        world.receive(at("n3", 5_000));
        assert_eq!(first(&world), Some("n2".into()));
        world.receive(at("n3", 5_000 + 2 * NEAR));
        assert_eq!(first(&world), Some("n3".into()), "it has megabytes more");
        // No more WAL is written, so every byte counts.
        world.receive(at("n3", 5_000));
        world.receive(at("n1", 0));
        assert_eq!(first(&world), Some("n3".into()));
    }

    #[test]
    fn the_only_planes_host_comes_last_among_equals() {
        let mut world = World::steady(Strategy::Manual);
        world.engine.cluster.nodes[1].hostname = "shared".into();
        world.engine.plane.plane_host = Some(("shared".into(), true));
        assert_eq!(world.engine.failover_candidates()[0].node.as_str(), "n3");
        world.engine.cluster.nodes[1].priority += 1;
        assert_eq!(world.engine.failover_candidates()[0].node.as_str(), "n2");
    }

    /// With a short lease, a lost primary's last report is still fresh when its successor is chosen.
    #[test]
    fn every_byte_of_a_redis_counts_once_its_primary_is_silent() {
        let mut world = World::steady(Strategy::Manual);
        world.engine.cluster.engine = quorate_model::DatabaseKind::Redis;
        let mut ahead = report("n3");
        ahead.resource.position.lsn = Lsn(5_000);
        for _ in 0..18 {
            [report("n2"), ahead.clone()].into_iter().for_each(|report| world.receive(report));
            world.pass(100);
        }
        assert!(world.engine.evidence().has_fresh_report(&"n1".into()));
        assert_eq!(world.engine.view().nodes[0].verdict, Verdict::Suspect);
        assert_eq!(world.engine.failover_candidates()[0].node.as_str(), "n3");
    }

    /// n1 has failed, and n3 was last seen far ahead of n2. Only n2 could acknowledge commits if
    /// `is_proved`.
    fn failed_checks_of_n2(is_proved: bool, n3: Option<ResourceState>) -> Vec<CheckName> {
        let mut world = World::steady(Strategy::Manual);
        let report = |node: &str| {
            let mut report = stepped_down(node);
            if is_proved {
                let members = [member("n2")].into_iter().collect();
                report.vote.history[0].sync = quorate_model::SyncSet { members, k: 1 }.into();
            }
            report
        };
        let mut ahead = report("n3");
        ahead.resource.position.lsn = Lsn(1 << 30);
        world.receive(ahead.clone());
        for _ in 0..30 {
            ["n1", "n2"].into_iter().for_each(|node| world.receive(report(node)));
            if let Some(state) = &n3 {
                ahead.resource.state = state.clone();
                world.receive(ahead.clone());
            }
            world.pass(100);
        }
        let checks =
            world.engine.failover_candidates().into_iter().find(|c| c.node.as_str() == "n2");
        checks.unwrap().checks.into_iter().filter(|c| !c.passed).map(|c| c.name).collect()
    }

    #[test]
    fn lag_behind_a_dead_or_hung_standby_counts_only_without_a_proof() {
        assert_eq!(failed_checks_of_n2(true, None), []);
        assert_eq!(failed_checks_of_n2(true, Some(ResourceState::Hung)), []);
        assert_eq!(failed_checks_of_n2(true, Some(ResourceState::Standby)), [CheckName::Lag]);
        assert_eq!(failed_checks_of_n2(false, None), [CheckName::Lag]);
    }
}
