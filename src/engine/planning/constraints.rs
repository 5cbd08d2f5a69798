//! The policy's constraints on a role change. Each is a named check with its measured value, its
//! limit, its source, its age and a hint.

use std::collections::BTreeMap;

use quorate_model::constraints::{Promotion, Resides};
use quorate_model::plan::{Check, PlanKind};
use quorate_model::state::Verdict;
use quorate_model::topology::{Node, Strategy};
use quorate_model::wording::Finding;
use quorate_model::{Member, NodeId, Span, WallTime};

use crate::Fallen;
use crate::handlers::{Evidence, Limits};

/// An hour, in milliseconds.
const HOUR_MS: i64 = 3_600_000;

fn ago(now: WallTime, then: WallTime) -> Span {
    Span::millis(u64::try_from(now.0 - then.0).unwrap_or(0))
}

impl Limits<'_> {
    /// The constraints on a role change away from `from`. `is_automatic`: it is automatic.
    pub(crate) fn constraints(
        &self,
        from: &Member,
        kind: PlanKind,
        is_automatic: bool,
    ) -> Vec<Check> {
        let mut checks = vec![self.quorum_check()];
        if kind.is_planned() && !self.policy.constraints.windows.is_empty() {
            checks.push(self.window_check());
        }
        if !is_automatic {
            return checks;
        }
        let strategy = self.policy.strategy;
        checks.push(Finding::Strategy { strategy }.check(strategy != Strategy::Manual));
        checks.push(self.automation_check());
        checks.push(self.fleet_check());
        checks.push(self.min_healthy_check(&from.node));
        checks.push(self.cooldown_check(&from.node));
        checks.push(self.rate_check());
        checks.push(self.incumbent_check(from));
        checks
    }

    /// The constraints on an automatic diversion, which needs no quorum.
    pub(crate) fn holds_and_rates(&self, from: &NodeId) -> Vec<Check> {
        vec![
            self.automation_check(),
            self.fleet_check(),
            self.cooldown_check(from),
            self.rate_check(),
        ]
    }

    fn quorum_check(&self) -> Check {
        let reachable = self.evidence().reachable_voters();
        let age = self
            .nodes
            .values()
            .filter_map(|m| m.age(self.now))
            .filter(|a| *a < Span::secs(2))
            .max();
        let needed = self.evidence().quorum();
        let found = if self.evidence().shares_traffic() {
            Finding::QuorumOfAgents { reachable, agents: self.nodes.len(), needed }
        } else {
            Finding::Quorum { reachable, voters: self.evidence().voters(), needed }
        };
        Check { age, ..found.check(reachable >= needed) }
    }

    pub(crate) fn window_check(&self) -> Check {
        let windows = self.policy.constraints.windows.clone();
        let open = windows.iter().any(|w| w.contains(self.wall));
        Finding::Window { now: self.wall, windows }.check(open)
    }

    fn automation_check(&self) -> Check {
        let Some(off) = self.evidence().automation_off() else {
            return Finding::AutomationOn.check(true);
        };
        let by_policy = self.durable.hold.as_ref() != Some(off);
        Finding::AutomationOff { off: off.clone(), by_policy }.check(false)
    }

    fn fleet_check(&self) -> Check {
        match self.plane.fleet_pause.as_deref() {
            None => Finding::NoFleet.check(true),
            Some("") => Finding::Fleet { paused: None }.check(true),
            Some(why) => Finding::Fleet { paused: Some(why.to_owned()) }.check(false),
        }
    }

    fn min_healthy_check(&self, from: &NodeId) -> Check {
        let healthy = self
            .nodes
            .iter()
            .filter(|(n, m)| {
                *n != from
                    && !self.cluster.is_non_voting(n)
                    && matches!(m.verdict, Verdict::Healthy | Verdict::Degraded)
            })
            .count();
        let least = self.policy.min_healthy_nodes.min(self.cluster.voters().count() - 1);
        Finding::MinHealthy { well: healthy, besides: from.clone(), least }.check(healthy >= least)
    }

    /// The times of the automatic role changes since the last acknowledgement.
    fn automatic_role_changes(self, from: Option<&NodeId>) -> impl Iterator<Item = WallTime> {
        let acknowledged = self.durable.acknowledged;
        let counts = move |m: &&crate::Moved| {
            m.by_itself && m.at > acknowledged && (from.is_none() || m.from.as_ref() == from)
        };
        self.durable.moves.iter().filter(counts).map(|m| m.at)
    }

    /// With several writable nodes, the cooldown applies to each node separately.
    fn cooldown_check(&self, from: &NodeId) -> Check {
        let cooldown = self.policy.constraints.cooldown;
        let last = self
            .automatic_role_changes(self.evidence().shares_traffic().then_some(from))
            .max()
            .map(|at| ago(self.wall, at));
        Finding::Cooldown { last, cooldown }.check(last.is_none_or(|age| age >= cooldown))
    }

    fn rate_check(&self) -> Check {
        let limit = self.policy.constraints.max_failovers_per_hour;
        let count =
            self.automatic_role_changes(None).filter(|at| self.wall.0 - at.0 < HOUR_MS).count();
        Finding::Rate { moves: count, limit }
            .check(count < usize::try_from(limit).unwrap_or(usize::MAX))
    }

    /// After a restart, the plane waits briefly for the former primary, whose agent may already be
    /// resuming.
    fn incumbent_check(&self, from: &Member) -> Check {
        let wait = self.policy.constraints.incumbent_wait;
        let up = self.now.since(self.plane.started);
        let evidence = &self.nodes[&from.node];
        let tries = evidence
            .report
            .as_ref()
            .is_some_and(|r| r.member == *from && r.resource.disk_total > 0 || r.holding.is_some());
        let present = evidence.age(self.now).is_some_and(|a| a < Span::secs(2)) && tries;
        let waits =
            self.durable.restarted && up < wait && present && !self.last_primary.seen_healthy;
        Finding::Incumbent { node: waits.then(|| from.node.clone()), up, most: wait }.check(!waits)
    }

    /// The policy's promotion rule for a node, unless it has expired.
    pub(crate) fn promotion_rule(&self, node: &NodeId) -> Promotion {
        if self.cluster.is_non_voting(node) {
            return Promotion::MustNot;
        }
        let rule = self
            .policy
            .constraints
            .promotion
            .get(node)
            .map(|rule| rule.at(self.wall))
            .filter(|r| r.until.is_none_or(|until| until > self.wall));
        rule.map_or(Promotion::Neutral, |r| r.rule)
    }

    pub(crate) fn promotion_check(&self, node: &NodeId) -> Check {
        let written = self.policy.constraints.promotion.get(node).map(|rule| rule.at(self.wall));
        let reason = written.map(|r| r.reason.clone()).filter(|reason| !reason.is_empty());
        let reason = self
            .cluster
            .is_non_voting(node)
            .then(|| "voting: false in cluster.yaml".into())
            .or(reason);
        let rule = self.promotion_rule(node);
        let until = written.and_then(|r| r.until);
        Finding::PromotionRule { rule, reason, until }.check(rule != Promotion::MustNot)
    }

    /// The data residency check for `node`, and the exceptions it relies on, which are recorded in
    /// the plan.
    pub(crate) fn residency(&self, node: &Node) -> (Option<Check>, Vec<String>) {
        let mut transfers = vec![];
        let mut refused: Option<Check> = None;
        for class in &self.cluster.data_classes {
            let rules = &self.policy.constraints.residency;
            match rules.of_primary(class, &node.region, self.wall) {
                Resides::Allowed => {}
                Resides::Refused(_) if rules.formerly_allowing(class, &node.region).is_some() => {}
                Resides::Under(e) => {
                    let version = if e.version.is_empty() {
                        String::new()
                    } else {
                        format!(" {}", e.version)
                    };
                    transfers.push(format!(
                        "{class} to {} under {}{version}, until {}",
                        e.to,
                        e.basis.describe(),
                        e.until.rfc3339()
                    ));
                }
                Resides::Refused(allowed) => {
                    let class = class.clone();
                    let region = node.region.clone();
                    let allowed = allowed.iter().map(ToString::to_string).collect();
                    refused = Some(Finding::MustNotReside { class, region, allowed }.check(false));
                }
            }
        }
        if self.cluster.data_classes.is_empty() {
            return (None, transfers);
        }
        let region = node.region.clone();
        let classes = self.cluster.data_classes.clone();
        let resides = Finding::Resides { region, classes, transfers: transfers.clone() };
        (Some(refused.unwrap_or_else(|| resides.check(true))), transfers)
    }

    /// How often the node recently failed as primary, since the last acknowledgement.
    fn recent_failures(&self, node: &NodeId) -> usize {
        let constraints = &self.policy.constraints;
        let since = |f: &&Fallen| {
            ago(self.wall, f.at) < constraints.crash_loop_within && f.at > self.durable.acknowledged
        };
        self.durable.fallen.iter().filter(|f| f.node == *node).filter(since).count()
    }

    fn crash_loop_limit(&self) -> usize {
        usize::try_from(self.policy.constraints.crash_loop_failures).unwrap_or(usize::MAX)
    }

    /// The node's failure count if it has reached the crash-loop limit, otherwise 0. Used for
    /// ranking.
    pub(crate) fn crash_loop_failures(&self, node: &NodeId) -> usize {
        Some(self.recent_failures(node)).filter(|n| *n >= self.crash_loop_limit()).unwrap_or(0)
    }

    /// A node that failed repeatedly as primary is not a target while there is another.
    pub(crate) fn crash_loop_check(&self, node: &NodeId) -> Check {
        let times = self.recent_failures(node);
        let limit = self.crash_loop_limit();
        let within = self.policy.constraints.crash_loop_within;
        Finding::CrashLoop { times, within, limit }.check(times < limit)
    }
}

impl Evidence<'_> {
    /// The version and size of the newest voter set that a majority of its members reports, or else
    /// of the newest that is reported at all. `(0, 0)` if there is none.
    pub(crate) fn voter_set(&self) -> (u64, usize) {
        let fresh = |m: &&crate::evidence::node::NodeEvidence| {
            m.age(self.now).is_some_and(|a| a < Span::secs(2))
        };
        // Nodes with a set from before an override were removed by it, however many of them are
        // reachable.
        let overrides = |version: u64| quorate_model::VoterSet::overrides_of(version);
        let reports = || self.nodes.values().filter_map(|m| m.report.as_ref());
        let newest = reports().map(|r| overrides(r.vote.voters_version)).max().unwrap_or(0);
        let counts = |v: &&quorate_model::observation::VoteFacts| {
            v.voters > 0 && overrides(v.voters_version) == newest
        };
        let sets = self
            .nodes
            .values()
            .filter(fresh)
            .filter_map(|m| m.report.as_ref())
            .map(|r| &r.vote)
            .filter(counts);
        // version → how many voters it has, and how many of them report it
        let mut versions: BTreeMap<u64, (usize, usize)> = BTreeMap::new();
        for vote in sets {
            let (voters, backed) = versions.entry(vote.voters_version).or_default();
            *voters = vote.voters;
            *backed += usize::from(vote.votes);
        }
        let in_force = versions.iter().rev().find(|(_, (voters, backed))| *backed > voters / 2);
        in_force
            .or_else(|| versions.last_key_value())
            .map_or((0, 0), |(version, (voters, _))| (*version, *voters))
    }

    /// The number of voters; the number of declared nodes if no agent reports a voter set.
    pub(crate) fn voters(&self) -> usize {
        match self.voter_set().1 {
            0 => self.cluster.voters().count(),
            voters => voters,
        }
    }

    /// The votes needed to win an epoch: as configured while every declared node votes, otherwise a
    /// majority of the voters.
    pub(crate) fn quorum(&self) -> usize {
        match self.voter_set() {
            _ if self.shares_traffic() => self.cluster.quorum_size,
            (_, 0) => self.cluster.quorum_size,
            (_, voters) if voters == self.cluster.voters().count() => self.cluster.quorum_size,
            (_, voters) => voters / 2 + 1,
        }
    }

    /// The number of voters in the current set that reported recently.
    pub(crate) fn reachable_voters(&self) -> usize {
        if self.shares_traffic() {
            return self.nodes.keys().filter(|n| self.is_reachable(n)).count();
        }
        let (version, _) = self.voter_set();
        let votes = |m: &crate::evidence::node::NodeEvidence| {
            m.report.as_ref().is_some_and(|r| r.vote.votes && r.vote.voters_version == version)
        };
        // A node that has just gone silent may be the failed one, so it does not count.
        let speaks = |m: &&crate::evidence::node::NodeEvidence| {
            m.age(self.now).is_some_and(|a| a < Span::secs(2))
                && m.detector.silence(self.now) <= crate::evidence::detector::Silence::None
        };
        self.nodes.values().filter(|m| speaks(m) && votes(m)).count()
    }
}
