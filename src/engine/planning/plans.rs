//! Building a plan: the constraints, the target, the steps with their time budgets, and the
//! data-loss assessment.

use crate::engine::decision::RuleId;
use crate::engine::{Engine, rules};
use crate::model::loss::{FenceRung, LossAccount};
use crate::model::plan::{self, Candidate, Check, Plan, PlanKind, Proposal};
use crate::model::readiness::Slot;
use crate::model::topology::Strategy;
use crate::model::view::Verdict;
use crate::model::words::{CheckName, Refusal, joined};
use crate::model::{Member, NodeId};

/// A request for a plan.
#[derive(Clone, Debug)]
pub(crate) struct PlanRequest<'a> {
    pub(crate) what: Proposal,
    /// Bring all agents to the same traffic shares, even if no share changes.
    pub(crate) settle: bool,
    /// Give every node the share that a rollout or a drain calls for.
    pub(crate) directed: bool,
    pub(crate) requested_by: &'a str,
}

impl<'a> PlanRequest<'a> {
    /// A request from an operator.
    pub(crate) fn of(requested_by: &'a str, what: Proposal) -> Self {
        Self { directed: what.rollout.is_some(), what, settle: false, requested_by }
    }

    /// A request from the policy.
    pub(crate) fn by_policy(requested_by: &'a str, reason: &str) -> Self {
        Self::of(requested_by, Proposal { reason: reason.to_owned(), ..Proposal::default() })
    }
}

/// Why there is no plan.
#[derive(Clone, Debug)]
pub(crate) struct NoPlan {
    /// The rule to record the refusal under.
    pub(crate) rule: RuleId,
    /// The reason for the refusal.
    pub(crate) why: Box<Refusal>,
    /// The checks behind it.
    pub(crate) checks: Vec<Check>,
    /// An eligible alternative to the requested target, if any.
    pub(crate) instead: Option<NodeId>,
}

impl NoPlan {
    pub(crate) fn new(why: Refusal) -> Self {
        let (rule, why) = (rules::NO_CANDIDATE, why.into());
        Self { rule, why, checks: vec![], instead: None }
    }
}

impl Engine {
    /// Builds a plan for a role change, and takes the next plan number.
    ///
    /// # Errors
    /// The failed check with its hint, and the rule to record it under.
    pub(crate) fn make_plan(&mut self, wish: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        let plan = self.draft(wish)?;
        self.durable.plans = plan.number;
        Ok(plan)
    }

    /// The plan that would be made now; nothing changes.
    ///
    /// # Errors
    /// As [`Engine::make_plan`].
    pub(crate) fn draft(&self, wish: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        let what = &wish.what;
        if let Some(restore) = what.restore {
            return self
                .draft_restore(wish, restore)
                .map_err(|why| NoPlan::new(Refusal::Restore { why }));
        }
        if what.rollout.is_some() && !self.is_service() {
            return Err(NoPlan::new(Refusal::Rollout {
                why: "a rollout needs a cluster with engine: service".into(),
            }));
        }
        if let Some(tool) = self.supervisor() {
            return self.draft_supervised(wish, tool);
        }
        if self.shares_traffic() {
            return self.draft_shares(wish);
        }
        if let Some(away) = what.away.iter().find(|away| self.primary().as_ref() != Some(away)) {
            return Err(NoPlan::new(Refusal::NothingToMove { node: away.clone() }));
        }
        let from = self.durable.holder.clone().ok_or_else(|| NoPlan::new(Refusal::NeverHeld))?;
        if !self.nodes.contains_key(&from.node) {
            return Err(NoPlan::new(Refusal::HolderUndeclared { node: from.node }));
        }
        let kind = self.kind_of(wish, &from)?;
        let constraints = self.permitted(wish, &from, kind)?;
        let overruled = |c: &Check| {
            what.accept_unknown_loss && self.is_waived_by_accepted_loss(c)
                || what.free_replay && c.name == CheckName::Replays
        };
        let table = match kind {
            PlanKind::Resume => self.resume_table(&from),
            PlanKind::Failover | PlanKind::Restore => self.targets(&from.node, overruled),
            PlanKind::Switchover | PlanKind::Failback => {
                self.candidates_unless(Some(&from.node), overruled)
            }
        };
        let home = if what.failback && what.to.is_none() {
            Some(self.failback_target(&from.node)?)
        } else {
            None
        };
        let own = (kind == PlanKind::Resume).then_some(&from.node);
        let chosen = choose(&table, own.or(home.as_ref()).or(what.to.as_ref()))?;
        if kind == PlanKind::Failback {
            self.failback_check(&chosen)?;
        }
        let member = self.nodes[&chosen].report.as_ref().map(|r| r.member.clone());
        let member = member.ok_or_else(|| NoPlan::new(Refusal::CandidateUnheard))?;
        let loss = self.expected_loss(&from, &member, kind);
        let accept_unknown_loss = what.accept_unknown_loss
            || matches!(kind, PlanKind::Failover | PlanKind::Switchover)
                && plan::is_policy(wish.requested_by)
                && self.policy_accepts(&loss);
        if !accept_unknown_loss && !loss.within(self.policy.max_loss_bytes) {
            return Err(NoPlan::new(Refusal::TooMuchLoss {
                loss,
                most: self.policy.max_loss_bytes,
            }));
        }
        let redis_loss = self.expected_redis_loss(&from.node, &chosen, kind);
        let kills_redis = kind.is_planned() && self.hung_redis(&from.node).is_some();
        if kills_redis && !accept_unknown_loss && !self.policy.redis.accept_unknown_loss {
            let loss = redis_loss.unwrap_or(loss);
            return Err(NoPlan::new(Refusal::TooMuchLoss {
                loss,
                most: self.policy.max_loss_bytes,
            }));
        }
        let mut blast_radius = self.blast_radius(kind, &from.node, &chosen);
        blast_radius.extend(
            kills_redis
                .then(|| format!("Redis on {} is killed if it still does not respond", from.node)),
        );
        blast_radius.extend(self.redis_warning(redis_loss.as_ref(), accept_unknown_loss));
        let transfers = self.cluster.node(&chosen).map_or(vec![], |n| self.residency(n).1);
        Ok(Plan {
            number: self.durable.plans + 1,
            cluster: self.cluster.cluster_id.clone(),
            kind,
            epoch: self.durable.epoch,
            steps: self.steps(kind, &from.node, &chosen),
            blast_radius,
            way_back: way_back(kind, &from.node, &chosen),
            from: Some(from),
            to: member,
            made: self.wall,
            requested_by: wish.requested_by.to_owned(),
            reason: what.reason.clone(),
            least_fence: if self.database().durable_writes {
                FenceRung::SyncFenced
            } else {
                FenceRung::Demoted
            },
            loss,
            max_loss_bytes: self.policy.max_loss_bytes,
            accept_unknown_loss,
            budget: self.policy.max_failover_time,
            candidates: table,
            constraints,
            transfers,
            shares: vec![],
            shed: 0,
            conflicts: None,
            redis_loss,
            directed: false,
            restore: None,
            rollout: None,
            supervised: None,
        }
        .in_words())
    }

    /// Whether the loss is unknown, and the policy accepts that for this database.
    pub(crate) fn policy_accepts(&self, loss: &LossAccount) -> bool {
        matches!(loss, LossAccount::Unknown { .. })
            && self.policy.accepts_unknown_loss(self.cluster.engine)
    }

    /// The kind of role change that fits the request, given the state of the last primary.
    fn kind_of(&self, wish: &PlanRequest<'_>, from: &Member) -> Result<PlanKind, NoPlan> {
        let what = &wish.what;
        if what.resume && what.to.as_ref().is_some_and(|to| *to != from.node) {
            return Err(NoPlan::new(Refusal::OnlyFormerHolder { node: from.node.clone() }));
        }
        let mind = &self.nodes[&from.node];
        // An unreachable primary cannot be told to stop.
        let holds = self.has_fresh_report(&from.node)
            && mind.report.as_ref().is_some_and(|r| r.holding.is_some());
        if what.resume || what.to.as_ref() == Some(&from.node) {
            let already = || NoPlan::new(Refusal::AlreadyPrimary { node: from.node.clone() });
            return if holds { Err(already()) } else { Ok(PlanKind::Resume) };
        }
        match mind.verdict {
            Verdict::Failed => Ok(PlanKind::Failover),
            // The node reports that it is not primary, so an operator need not wait for a verdict.
            _ if !holds
                && self.has_fresh_report(&from.node)
                && (!plan::is_policy(wish.requested_by) || self.lease_recheck_elapsed()) =>
            {
                Ok(PlanKind::Failover)
            }
            _ if !holds => Err(NoPlan::new(Refusal::NoVerdict { node: from.node.clone() })),
            _ if what.failback => Ok(PlanKind::Failback),
            _ => Ok(PlanKind::Switchover),
        }
    }

    /// The policy's constraints on such a plan, if all of them pass.
    ///
    /// # Errors
    /// The first constraint that failed, with its hint.
    pub(crate) fn permitted(
        &self,
        wish: &PlanRequest<'_>,
        from: &Member,
        kind: PlanKind,
    ) -> Result<Vec<Check>, NoPlan> {
        let by_policy =
            plan::is_policy(wish.requested_by) && self.policy.strategy != Strategy::Manual;
        let mut constraints = self.constraints(from, kind, by_policy);
        // Neither a hold nor a closed maintenance window may block a rollback.
        if wish.directed && plan::is_policy(wish.requested_by) {
            constraints.retain(|check| check.name == CheckName::Quorum);
        }
        if let Some(first) = constraints.iter().find(|c| !c.passed) {
            let held = Refusal::HeldBack { check: first.clone() };
            return Err(NoPlan {
                rule: rules::HELD_BACK,
                checks: constraints,
                ..NoPlan::new(held)
            });
        }
        Ok(constraints)
    }

    /// The target of a failback: the policy's preferred node, unless it is already primary.
    fn failback_target(&self, from: &NodeId) -> Result<NodeId, NoPlan> {
        match self.preferred() {
            Some(home) if home == *from => Err(NoPlan::new(Refusal::AtHome { node: home })),
            Some(home) => Ok(home),
            None => Err(NoPlan::new(Refusal::NoData)),
        }
    }

    /// The node with data that regions, sites, priorities and capacity put first.
    pub(crate) fn preferred(&self) -> Option<NodeId> {
        self.cluster
            .voting_data_nodes()
            .min_by(|a, b| self.preference(a, b).then_with(|| a.node_id.cmp(&b.node_id)))
            .map(|n| n.node_id.clone())
    }

    /// Checks that the target of a failback has been healthy for long enough.
    pub(crate) fn failback_check(&self, to: &NodeId) -> Result<(), NoPlan> {
        let failback = &self.policy.constraints.failback;
        let (node, wanted, least) = (to.clone(), failback.healthy_for, failback.score_at_least);
        match self.nodes[to].well_since.map(|since| self.now.since(since)) {
            Some(well) if well >= wanted => Ok(()),
            Some(well) => Err(NoPlan::new(Refusal::NotWellYet { node, well, wanted, least })),
            None => Err(NoPlan::new(Refusal::NotWell { node, wanted, least })),
        }
    }

    /// What the promotion has to unblock and replay first on `to`; `None` if nothing.
    fn replay_warning(&self, to: &NodeId) -> Option<String> {
        let resource = &self.nodes[to].report.as_ref()?.resource;
        let serving = resource.serving.as_ref()?;
        let left = resource.position.lsn.bytes_since(resource.replayed);
        let waits = format!("clients wait until {to} has replayed {left} bytes of WAL");
        match &serving.held {
            Some(held) => Some(format!(
                "the role change ends {} on {to}, and whatever keeps another standby from \
                 following it; {waits}",
                held.by
            )),
            None => (!super::readiness::replays(resource, serving).passed)
                .then(|| format!("{waits}; a session that blocks replay is terminated")),
        }
    }

    /// Warns of a collation mismatch: an index on text that was built with another sort order
    /// misses rows.
    fn collation_warning(&self, to: &NodeId) -> Option<String> {
        let serving = self.nodes[to].report.as_ref()?.resource.serving.as_ref()?;
        let differ = Some(&serving.collations).filter(|c| !c.is_empty())?;
        Some(format!(
            "{to} has different collations than the host where the indexes were built: {differ}; \
             run REINDEX there before relying on them"
        ))
    }

    /// Each replication slot of `from`, with the usable slot of the same name on `to`, if any.
    fn slots_at(&self, from: &NodeId, to: &NodeId) -> impl Iterator<Item = (&Slot, Option<&Slot>)> {
        let of = |node: &NodeId| {
            let serving =
                self.nodes[node].report.as_ref().and_then(|r| r.resource.serving.as_ref());
            serving.map_or(&[][..], |serving| &serving.slots)
        };
        let there = of(to);
        of(from).iter().map(move |s| {
            (s, there.iter().find(|t| t.name == s.name && t.logical == s.logical && !t.lost))
        })
    }

    /// The slots of `from` that `to` lacks. Their consumers lose their position.
    pub(crate) fn slots_lost(&self, from: &NodeId, to: &NodeId) -> Vec<String> {
        let lost = self.slots_at(from, to).filter(|(_, there)| there.is_none());
        lost.map(|(slot, _)| slot.name.clone()).collect()
    }

    /// The slot warnings for a plan. A logical slot on `to` that PostgreSQL did not synchronise may
    /// be an extension's copy, or left from when `to` was primary.
    pub(crate) fn slot_warnings(&self, from: &NodeId, to: &NodeId) -> Option<String> {
        let mut words = vec![];
        let lost = self.slots_lost(from, to);
        if !lost.is_empty() {
            words.push(format!(
                "replication slots missing on {to}: {}: their consumers must be set up again \
                 there; drop the slots on {from} afterwards, or they retain WAL",
                lost.join(", ")
            ));
        }
        let there = self.slots_at(from, to).filter_map(|(_, there)| there);
        let own: Vec<&str> = there.filter(|t| t.logical && !t.carried).map(|t| &*t.name).collect();
        if !own.is_empty() {
            words.push(format!(
                "logical slots that exist on {to} but are not known to be copies: {}: their \
                 consumers may receive changes twice",
                own.join(", ")
            ));
        }
        (!words.is_empty()).then(|| words.join("; "))
    }

    fn blast_radius(&self, kind: PlanKind, from: &NodeId, to: &NodeId) -> Vec<String> {
        let sessions = self.nodes[from].report.as_ref().map(|r| r.resource.sessions);
        let mut words = vec![match (kind.is_planned(), sessions) {
            (true, Some(0)) => {
                format!("no clients on {from}; new clients connect to {to}")
            }
            (true, Some(1)) => {
                format!("1 client session on {from} is closed; it reconnects to {to}")
            }
            (true, Some(n)) => {
                format!("{n} client sessions on {from} are closed; they reconnect to {to}")
            }
            (true, None) => format!("client sessions on {from} are closed; they reconnect to {to}"),
            (false, _) => format!("no client can write now; clients reconnect to {to}"),
        }];
        let followers: Vec<&str> = self
            .cluster
            .data_nodes()
            .map(|n| &n.node_id)
            .filter(|n| *n != from && *n != to)
            .map(NodeId::as_str)
            .collect();
        if !followers.is_empty() {
            words.push(format!(
                "{} {} {to} afterwards; reads there continue",
                followers.join(", "),
                if followers.len() == 1 { "follows" } else { "follow" }
            ));
        }
        words.extend(self.replay_warning(to));
        words.extend(self.slot_warnings(from, to));
        words.extend(self.collation_warning(to));
        let place =
            |node: &NodeId| self.cluster.node(node).map_or(String::new(), |n| n.region.clone());
        let (here, there) = (place(from), place(to));
        if here != there {
            words.push(format!(
                "writes move from region {here} to {there}: every commit from {here} has \
                 cross-region latency"
            ));
        }
        let (old, new) = (
            self.cluster.node(from).map_or(0.0, |n| n.capacity),
            self.cluster.node(to).map_or(0.0, |n| n.capacity),
        );
        if new < old {
            words.push(format!("{to} has {new:.0} of {old:.0} units of capacity"));
        }
        words
    }
}

pub(crate) fn choose(table: &[Candidate], to: Option<&NodeId>) -> Result<NodeId, NoPlan> {
    match to {
        Some(node) => match table.iter().find(|c| c.node == *node) {
            None => Err(NoPlan::new(Refusal::NoTarget { node: node.clone() })),
            Some(c) if c.eligible => Ok(c.node.clone()),
            Some(c) => Err(NoPlan {
                checks: c.checks.clone(),
                instead: table.iter().find(|c| c.rank == 1).map(|c| c.node.clone()),
                ..NoPlan::new(Refusal::NotEligible { candidate: c.clone() })
            }),
        },
        None => match table.iter().find(|c| c.rank == 1) {
            Some(c) => Ok(c.node.clone()),
            None => Err(NoPlan::new(Refusal::NoCandidate { table: table.to_vec() })),
        },
    }
}

fn way_back(kind: PlanKind, from: &NodeId, to: &NodeId) -> String {
    if kind == PlanKind::Resume {
        format!("a switchover from {to}, or a failover, as a separate plan")
    } else if kind.is_planned() {
        format!(
            "a switchover to {from} once it follows {to}; until {to} has won, {from} resumes as \
             primary automatically"
        )
    } else {
        format!(
            "{from} rejoins as a standby of {to} when it returns; then a failback, as a separate \
             plan"
        )
    }
}

/// A plan in one line.
pub fn summary(plan: &Plan) -> String {
    let from = plan.from.as_ref().map_or("(none)", |m| m.node.as_str());
    if plan.restore.is_some() {
        return format!("{}, discarding every later commit", plan.title());
    }
    if plan.directed {
        let what = plan.rollout.as_ref().map_or("traffic shift".into(), ToString::to_string);
        return format!("{what}: {}", joined(&plan.shares, ", "));
    }
    if !plan.shares.is_empty() {
        let shed =
            if plan.shed > 0 { format!(", {} units refused", plan.shed) } else { String::new() };
        return format!(
            "{} away from {from}: {}{shed}, loss {}",
            plan.kind.word(),
            joined(&plan.shares, ", "),
            plan.loss.short()
        );
    }
    if plan.kind == PlanKind::Resume {
        return format!("resume: {from} resumes as primary, loss {}", plan.loss.short());
    }
    let frees = if plan.frees_replay() { ", unblocking its replay" } else { "" };
    format!("{} {}{frees}, loss {}", plan.kind.word(), plan.nodes("→"), plan.loss.short())
}
