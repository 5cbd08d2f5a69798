//! Plans that change traffic shares: the new share of each node, the load that is shed, and what
//! conflicting writes may lose.

use super::distribute::{Carrier, Distribution, distribute};
use super::units_of;
use crate::engine::planning::plans::{NoPlan, PlanRequest};
use crate::engine::{Engine, Verdict};
use crate::model::loss::{FenceRung, LossAccount};
use crate::model::plan::{Candidate, Plan, PlanKind, Step, StepKind};
use crate::model::rollout::Schedule;
use crate::model::share::{Conflicts, ShareChange};
use crate::model::topology::{Node, Role};
use crate::model::words::{Basis, Excluded, Refusal, joined};
use crate::model::{Member, NodeId, Span};

impl Engine {
    /// The distribution of the load without `away` and without failed or drained nodes.
    pub(super) fn without(&self, away: &[NodeId]) -> Distribution {
        let table = self.candidates(away.first());
        self.spread(
            &table,
            false,
            |n| away.contains(&n.node_id) || self.is_left_out(n),
            |n| self.declared(n),
        )
    }

    /// Whether an operator has drained the node, or a rollout to it has failed.
    pub(in crate::engine) fn is_left_out(&self, node: &Node) -> bool {
        self.durable.drained.contains(&node.node_id)
            || self.durable.draining.contains_key(&node.node_id)
    }

    /// The distribution for a rollout or a drain.
    fn directed(
        &self,
        table: &[Candidate],
        rollout: Option<&Schedule>,
    ) -> Result<Distribution, NoPlan> {
        let Some(schedule) = rollout else {
            return Ok(self.spread(table, true, |n| self.is_left_out(n), |n| self.declared(n)));
        };
        let first =
            self.first_stage(schedule).map_err(|why| NoPlan::new(Refusal::Rollout { why }))?;
        if let Some(candidate) = table.iter().find(|c| schedule.to.contains(&c.node) && !c.eligible)
        {
            return Err(NoPlan::new(Refusal::NotEligible { candidate: candidate.clone() }));
        }
        let gone = |n: &Node| self.is_left_out(n) && !schedule.to.contains(&n.node_id);
        Ok(self.spread(table, true, gone, |n| first[&n.node_id]))
    }

    /// Distributes the load. With `back`, a node without a share gets its declared one; otherwise
    /// it gets only what the others cannot carry.
    fn spread(
        &self,
        table: &[Candidate],
        back: bool,
        gone: impl Fn(&Node) -> bool,
        declared: impl Fn(&Node) -> u64,
    ) -> Distribution {
        let eligible = |n: &Node| table.iter().any(|c| c.node == n.node_id && c.eligible);
        let carrier = |n: &Node| {
            // An ineligible node keeps at most its current share; a failed node keeps nothing.
            let most =
                if eligible(n) { units_of(n) } else { self.units(&n.node_id).min(units_of(n)) };
            let capacity = if self.nodes[&n.node_id].verdict == Verdict::Failed { 0 } else { most };
            Carrier { node: n.node_id.clone(), declared: declared(n), capacity }
        };
        let there = |n: &&Node| !gone(n);
        let serves = |n: &&Node| declared(n) > 0 && (back || self.units(&n.node_id) > 0);
        let active: Vec<Carrier> =
            self.cluster.data_nodes().filter(serves).filter(there).map(carrier).collect();
        let in_order = table
            .iter()
            .filter_map(|c| self.cluster.node(&c.node))
            .filter(|n| n.role != Role::Witness);
        let mut waiting: Vec<&Node> = in_order.filter(|n| !serves(n)).filter(there).collect();
        waiting.sort_by_key(|n| declared(n) == 0);
        let reserve: Vec<Carrier> = waiting.into_iter().map(carrier).collect();
        distribute(self.demand(), &active, &reserve)
    }

    /// Builds a plan that changes the traffic shares.
    ///
    /// # Errors
    /// The failed check with its hint, and the rule to record it under.
    pub(in crate::engine) fn draft_shares(&self, wish: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        let what = &wish.what;
        if what.resume {
            return Err(NoPlan::new(Refusal::NoSingleRole));
        }
        if let Some(to) = &what.to {
            return Err(NoPlan::new(Refusal::NoSingleTarget { node: to.clone() }));
        }
        let subject = self.least_healthy().ok_or_else(|| NoPlan::new(Refusal::NoShares))?;
        if let Some(stranger) = what.away.iter().find(|n| !self.is_data(n)) {
            return Err(NoPlan::new(Refusal::CannotShare { node: stranger.clone() }));
        }
        let directed = match wish.directed {
            true => Some(self.directed(&self.candidates(None), what.rollout.as_ref())?),
            false => None,
        };
        let loses = |to: &Distribution, n: &Node| {
            self.units(&n.node_id).saturating_sub(to.of.get(&n.node_id).copied().unwrap_or(0))
        };
        let loser = directed.as_ref().and_then(|to| {
            self.cluster.data_nodes().min_by_key(|n| std::cmp::Reverse(loses(to, n)))
        });
        // The node with the largest share represents all of them in the plan.
        let away =
            match loser.map(|n| &n.node_id).or(what.away.iter().max_by_key(|n| self.units(n))) {
                Some(away) => away.clone(),
                None if what.failback => {
                    self.furthest_above_share().ok_or_else(|| NoPlan::new(Refusal::AsDeclared))?
                }
                None => subject,
            };
        let mind = &self.nodes[&away];
        let kind = match mind.verdict {
            _ if what.failback => PlanKind::Failback,
            Verdict::Failed => PlanKind::Failover,
            _ => PlanKind::Switchover,
        };
        // The incarnation of a node that never reported to this plane is unknown.
        let from = mind
            .report
            .as_ref()
            .map_or_else(|| Member::new(away.clone(), "unknown"), |r| r.member.clone());
        let constraints = self.permitted(wish, &from, kind)?;
        let table =
            self.candidates(if what.failback || wish.directed { None } else { Some(&away) });
        let distribution = directed.unwrap_or_else(|| match &what.away[..] {
            _ if what.failback => self.spread(
                &table,
                true,
                |n| self.declared(n) == 0 && self.is_service() && self.is_left_out(n),
                |n| self.declared(n),
            ),
            _ if wish.settle => self.without(&[]),
            [] => self.without(std::slice::from_ref(&away)),
            several => self.without(several),
        });
        let before = self.shares();
        let change = |n: &Node| ShareChange {
            node: n.node_id.clone(),
            before: before.of.get(&n.node_id).copied().unwrap_or(0),
            after: distribution.of.get(&n.node_id).copied().unwrap_or(0),
            capacity: units_of(n),
        };
        let shares: Vec<ShareChange> = self.cluster.data_nodes().map(change).collect();
        if shares.iter().all(|s| s.before == s.after) && !wish.settle {
            return Err(NoPlan::new(Refusal::SameShares { shares }));
        }
        if let Some(back) = shares
            .iter()
            .filter(|s| what.failback && s.after > s.before)
            .find_map(|s| self.failback_check(&s.node).err())
        {
            return Err(back);
        }
        let most = shares
            .iter()
            .filter(|s| s.after > 0)
            .max_by_key(|s| (s.after.saturating_sub(s.before), s.after));
        let to = most.and_then(|s| self.nodes[&s.node].report.as_ref()).map(|r| r.member.clone());
        let Some(to) = to else {
            return Err(NoPlan::new(Refusal::NoCarrier { table }));
        };
        let loss = self.share_loss(&from, kind, &shares);
        let transfers = shares
            .iter()
            .filter(|s| s.before == 0 && s.after > 0)
            .filter_map(|s| self.cluster.node(&s.node));
        let transfers = transfers.flat_map(|n| self.residency(n).1).collect();
        let mut plan = Plan {
            directed: wish.directed,
            restore: None,
            rollout: what.rollout.clone(),
            redis_loss: None,
            supervised: None,
            number: self.durable.plans + 1,
            cluster: self.cluster.cluster_id.clone(),
            kind,
            epoch: self.durable.epoch,
            steps: self.share_steps(kind, &from.node, &to.node, &shares),
            blast_radius: self.share_blast(&shares, distribution.shed),
            way_back: "a failback to the declared shares, as a separate plan, once the node is \
                       healthy again"
                .into(),
            conflicts: Some(self.conflicts(kind, &from.node)),
            from: Some(from),
            to,
            made: self.wall,
            requested_by: wish.requested_by.to_owned(),
            reason: what.reason.clone(),
            least_fence: FenceRung::LeaseExpired,
            loss,
            max_loss_bytes: self.policy.max_loss_bytes,
            accept_unknown_loss: what.accept_unknown_loss,
            budget: self.policy.max_failover_time,
            candidates: table,
            constraints,
            transfers,
            shares,
            shed: distribution.shed,
        };
        if self.is_service() {
            self.adapt_to_service(&mut plan);
        }
        Ok(plan.in_words())
    }

    /// The node that is furthest above its declared share.
    fn furthest_above_share(&self) -> Option<NodeId> {
        let beyond = |n: &&Node| self.units(&n.node_id).saturating_sub(self.declared(n));
        self.cluster
            .data_nodes()
            .filter(|n| beyond(n) > 0)
            .max_by_key(beyond)
            .map(|n| n.node_id.clone())
    }

    /// Shifting traffic loses no data, but writes that an unreachable node had not replicated
    /// remain only there.
    fn share_loss(&self, from: &Member, kind: PlanKind, shares: &[ShareChange]) -> LossAccount {
        if kind.is_planned() && shares.iter().all(|s| s.before == 0 || s.after > 0) {
            return Basis::AllGoOn.proves(vec![], &[Excluded::Conflicts]);
        }
        let (node, mind) = (from.node.clone(), &self.nodes[&from.node]);
        if kind.is_planned() {
            let by = vec![node.clone()];
            return Basis::ServesUntilCopied { node }.proves(by, &[Excluded::Conflicts]);
        }
        let copies = mind.report.iter().flat_map(|r| &r.resource.standbys);
        let behind = copies.map(|s| s.lag_bytes).min();
        Basis::NotCopied { node, last: behind.zip(mind.age(self.now)) }.unknown()
    }

    fn conflicts(&self, kind: PlanKind, from: &NodeId) -> Conflicts {
        let delays = self
            .nodes
            .values()
            .filter_map(|m| m.report.as_ref())
            .flat_map(|r| r.resource.standbys.iter().filter_map(|s| s.lag));
        let within = delays.max().map_or("the replication delay (not measured)".to_owned(), |d| {
            format!("the replication delay ({d} now)")
        });
        let back = if kind.is_planned() {
            String::new()
        } else {
            format!(
                " {from} is not fenced: clients that still reach it can write there. Its data is \
                 merged when it returns, and later timestamps overwrite what the other nodes \
                 accepted meanwhile."
            )
        };
        Conflicts {
            policy: self.cluster.conflicts,
            may_lose: format!(
                "If two nodes write the same key within {within}, the write with the later \
                 timestamp wins and the other is silently lost, although both were \
                 acknowledged. Clock skew can make the wrong one win.{back}"
            ),
        }
    }

    fn share_blast(&self, shares: &[ShareChange], shed: u64) -> Vec<String> {
        let mut words = vec![];
        for s in shares.iter().filter(|s| s.after == 0 && s.before > 0) {
            let sessions = self.nodes[&s.node].report.as_ref().map_or(0, |r| r.resource.sessions);
            words.push(format!(
                "{sessions} client sessions on {} are closed; they reconnect according to the new \
                 shares",
                s.node
            ));
        }
        for s in shares.iter().filter(|s| s.after > s.before) {
            words.push(format!(
                "{} carries {} of {} units instead of {}",
                s.node, s.after, s.capacity, s.before
            ));
        }
        if shed > 0 {
            words.push(format!(
                "{shed} of {} units of the load cannot be carried within capacity: those clients \
                    are refused",
                self.demand()
            ));
        }
        words
    }

    fn share_steps(
        &self,
        kind: PlanKind,
        from: &NodeId,
        to: &NodeId,
        shares: &[ShareChange],
    ) -> Vec<Step> {
        let step = |kind,
                    node: &NodeId,
                    action: String,
                    precondition: &str,
                    verification: &str,
                    compensation: &str,
                    secs| Step {
            kind,
            node: node.clone(),
            action,
            precondition: precondition.into(),
            verification: verification.into(),
            compensation: compensation.into(),
            budget: Span::secs(secs),
        };
        let back = "a manual failback to the declared shares, in a new epoch";
        let mut steps = vec![step(
            StepKind::Shift,
            to,
            format!("shares of epoch {}: {}", self.durable.epoch.next(), joined(shares, ", ")),
            "no newer shares are known",
            "a majority of agents has stored them, including every reachable node whose share \
             changes",
            back,
            10,
        )];
        let names = |which: &dyn Fn(&&ShareChange) -> bool| {
            shares
                .iter()
                .filter(which)
                .map(|s| s.node.as_str().to_owned())
                .collect::<Vec<_>>()
                .join(", ")
        };
        let promoted = names(&|s| s.before == 0 && s.after > 0);
        if !promoted.is_empty() {
            let action = format!("{promoted} begins to accept writes");
            steps.push(step(
                StepKind::Promote,
                to,
                action,
                "the node has its share",
                "the node reports that it accepts writes",
                back,
                30,
            ));
        }
        let drained = names(&|s| s.before > 0 && s.after == 0);
        if kind.is_planned() && !drained.is_empty() {
            let action = format!("{drained} stops accepting writes and replicates the rest");
            let verification = "no session is left, and every serving node has all of its writes";
            steps.push(step(
                StepKind::Drain,
                from,
                action,
                "the other nodes have its share",
                verification,
                back,
                60,
            ));
        }
        let keep = "check that every serving node stays within its capacity";
        steps.push(step(
            StepKind::Keep,
            to,
            keep.into(),
            "the shares are in effect",
            "each node is at or below its capacity",
            back,
            15,
        ));
        let verify = "commit a real write on every serving node and read it back";
        let undo = "none: the shares have changed; an operator handles what failed";
        steps.push(step(
            StepKind::Verify,
            to,
            verify.into(),
            "the nodes accept writes",
            "each write was read back",
            undo,
            15,
        ));
        steps
    }
}
