//! When a role change starts: the primary has failed, is unhealthy, or is not the preferred node.
//! Also records why a needed role change is blocked, and expires pending plans.

use quorate_model::constraints::DecisionClass;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::{self, Plan, PlanKind, Proposal};
use quorate_model::record::shape;
use quorate_model::rules::{self, RuleId};
use quorate_model::state::{ClusterState, Phase, Verdict};
use quorate_model::topology::Strategy;
use quorate_model::wording::{self as words, joined};
use quorate_model::{Digest, NodeId, Span};

use super::plans;
use crate::decision::DecisionBuilder;
use crate::evidence::{detector, health};
use crate::handlers::{Automation, Evidence, Phases, Planner, Recovery};
use crate::{Engine, Fallen, GATHER_MAX, Pending, RETRY_AFTER, RETRY_PLANNED, remember};

/// A pending plan is invalidated only by a change that lasts this long, not by a late report or a
/// brief dip in a score.
pub(crate) const OUTDATED_AFTER: Span = Span::secs(3);

/// How long to wait for a starting server before asking an operator.
pub(crate) const STARTUP_WAIT_MAX: Span = Span::secs(60);

/// A firewall that is being reloaded blocks a port for less than this.
const BLOCKED_MAX: Span = Span::secs(10);

/// How many attempts the former primary's agent gets to resume before an operator is asked.
const RECLAIMS: u64 = 3;

/// The cause of an automatic role change when no node has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    /// The primary is unhealthy.
    Graceful,
    /// The preferred node is not primary.
    Failback,
    /// Agents disagree on the traffic shares, or the shares shed load that could be carried.
    Settle,
}

impl Engine {
    /// The preferred node, if it is a standby that has been healthy long enough for a failback.
    pub fn failback_ready(&self) -> Option<NodeId> {
        let primary = self.evidence().primary().filter(|_| !self.evidence().shares_traffic())?;
        self.ranking()
            .preferred()
            .filter(|home| *home != primary && self.ranking().failback_check(home).is_ok())
            .filter(|home| !self.ranking().is_worse(home, &primary))
    }
}

impl Automation<'_> {
    /// Decides whether a role change is needed. Called only while no plan is running.
    pub(crate) fn consider(&mut self, decision: &mut DecisionBuilder) {
        let Some(primary) = self.evidence().subject() else { return };
        self.drop_outdated_plan(decision);
        self.consider_directed(decision);
        if self.durable.run.is_some() {
            return;
        }
        if self.health().shares_disagree()
            && self.durable.pending.is_none()
            && self.now >= self.triggers.planned_at
        {
            self.start_automatic_change(
                decision,
                rules::SHARES_APART,
                Trigger::Settle,
                "agents disagree on the traffic shares",
            );
            if self.durable.run.is_some() {
                return;
            }
        }
        if self.planner().sheds_needlessly()
            && self.durable.pending.is_none()
            && self.now >= self.triggers.planned_at
        {
            self.start_automatic_change(
                decision,
                rules::LOAD_REFUSED,
                Trigger::Settle,
                "load is refused although capacity is available",
            );
            if self.durable.run.is_some() {
                return;
            }
        }
        let is_blocked = self.evidence().is_port_blocked(&primary);
        self.triggers.blocked_since =
            is_blocked.then(|| self.triggers.blocked_since.unwrap_or(self.now));
        let verdict = self.nodes[&primary].verdict;
        if verdict != Verdict::Failed {
            self.leave_frozen_volume(decision, &primary);
        }
        match verdict {
            Verdict::Failed => self.consider_failed(decision, &primary),
            Verdict::Suspect => {
                if self.durable.phase == Phase::Steady {
                    self.phases().enter(
                        decision,
                        rules::SUSPECTING,
                        Phase::Suspecting,
                        format!("{primary} is not responding"),
                    );
                }
                let is_free = self.durable.pending.is_none();
                if is_free && self.redis().should_move_for_redis(&primary) {
                    self.move_for_redis(decision, &primary);
                }
            }
            // The node is reachable, but reports that it is not primary.
            Verdict::Healthy | Verdict::Degraded if !self.serves(&primary) => {
                if self.planner().lease_recheck_elapsed() {
                    self.consider_failed(decision, &primary);
                }
            }
            Verdict::Healthy | Verdict::Degraded => self.consider_serving(decision, &primary),
            Verdict::Unknown => {}
        }
        self.phases().expire_pending(decision);
    }

    /// The primary is healthy and serves: ends what its trouble has begun, or considers a planned change.
    fn consider_serving(&mut self, decision: &mut DecisionBuilder, primary: &NodeId) {
        self.triggers.gathering_since = None;
        self.triggers.awaits_former_since = None;
        if self.durable.pending.as_ref().is_some_and(|p| p.plan.kind == PlanKind::Failover) {
            let plan = self.durable.pending.as_ref().map(|p| &p.plan);
            let whom = plan.and_then(|p| p.demoted()).unwrap_or(primary).clone();
            self.phases().drop_pending("is no longer valid", &format!("{whom} is reachable again"));
            self.phases().enter(
                decision,
                rules::WORLD_MOVED,
                Phase::Steady,
                format!("{whom} is reachable again; the failover plan is cancelled"),
            );
        }
        match self.durable.phase {
            Phase::Suspecting | Phase::Deciding => {
                self.phases().enter(
                    decision,
                    rules::PRIMARY_RECOVERED,
                    Phase::Steady,
                    format!("{primary} is primary again; no failover took place"),
                );
            }
            Phase::AwaitingApproval
                if self
                    .durable
                    .pending
                    .as_ref()
                    .is_some_and(|p| p.plan.epoch != self.durable.epoch) =>
            {
                self.phases().drop_pending("is no longer valid", "its epoch has ended");
                self.phases().enter(
                    decision,
                    rules::WORLD_MOVED,
                    Phase::Steady,
                    "the plan's epoch has ended; the plan is cancelled".into(),
                );
            }
            Phase::AwaitingApproval if self.is_proposal_needless(primary) => {
                let why = format!("{primary} has recovered");
                self.phases().drop_pending("is no longer needed", &why);
                let text = format!("{why}; the proposed switchover is cancelled");
                self.phases().enter(decision, rules::WORLD_MOVED, Phase::Steady, text);
            }
            Phase::Stabilising
                if self.now.since(self.durable.phase_since) >= self.policy.stabilise =>
            {
                self.phases().enter(decision, rules::STABLE, Phase::Steady, "stable".into());
            }
            Phase::Steady if self.durable.pending.is_none() => {
                self.consider_planned_change(decision, primary)
            }
            Phase::NeedsOperator | Phase::Aborted | Phase::RolledBack
                if self.now.since(self.durable.phase_since) >= self.policy.stabilise =>
            {
                self.phases().enter(
                    decision,
                    rules::STABLE,
                    Phase::Steady,
                    "the cluster has a primary again".into(),
                );
            }
            _ => {}
        }
    }

    /// Whether the node reports that it holds the lease. Always true with traffic shares.
    fn serves(&self, node: &NodeId) -> bool {
        self.evidence().shares_traffic()
            || self.nodes[node].report.as_ref().is_some_and(|r| r.holding.is_some())
    }

    /// The node to fail back to, if the preferred node is not primary or a node has less than its
    /// declared share.
    fn failback_due_to(&self, primary: &NodeId) -> Option<NodeId> {
        if self.evidence().shares_traffic() {
            let lacking = |n: &&quorate_model::topology::Node| {
                self.sharing().declared(n) > self.sharing().units(&n.node_id)
                    && !self.sharing().is_left_out(n)
            };
            return self.cluster.data_nodes().find(lacking).map(|n| n.node_id.clone());
        }
        self.ranking()
            .preferred()
            .filter(|home| home != primary && !self.durable.drained.contains(home))
    }

    /// Drops a pending plan that is out of date. The policy's plan would only be refused, so it is
    /// replaced. An operator's plan is kept, unless the primary it would stop cleanly has failed or
    /// its data-loss assessment no longer holds.
    fn drop_outdated_plan(&mut self, decision: &mut DecisionBuilder) {
        let failed = |n: &NodeId| self.nodes.get(n).is_some_and(|m| m.verdict == Verdict::Failed);
        let is_own = |p: &Pending| p.plan.is_by_policy();
        let pointless = |p: &Pending| match p.plan.kind.is_planned() {
            true => p.plan.demoted().is_some_and(failed),
            false => self
                .planner()
                .plan_changes(&p.plan)
                .iter()
                .any(|change| matches!(change, words::Moved::Loss { .. })),
        };
        // Approvers are not asked to sign a plan whose epoch is over.
        let outdated = |p: &Pending| p.expires.is_some() && p.plan.epoch != self.durable.epoch;
        let droppable = |p: &&Pending| {
            outdated(p) || (is_own(p) || pointless(p)) && !self.keeps_plan_after_restart()
        };
        let Some(pending) = self.durable.pending.as_ref().filter(droppable).cloned() else {
            self.pending_plan.outdated_since = None;
            return;
        };
        let moved = self.planner().plan_changes(&pending.plan);
        if moved.is_empty() {
            self.pending_plan.outdated_since = None;
            return;
        }
        let since = *self.pending_plan.outdated_since.get_or_insert(self.now);
        let over = pending.plan.epoch != self.durable.epoch;
        if !over && self.now.since(since) < OUTDATED_AFTER {
            return;
        }
        self.pending_plan.outdated_since = None;
        self.durable.pending = None;
        let why = joined(moved, "; ");
        let instead = is_own(&pending)
            .then(|| {
                self.planner()
                    .draft(&plans::PlanRequest::by_policy(&pending.plan.requested_by, ""))
                    .ok()
            })
            .flatten();
        self.phases().set_plan_notice(match instead {
            Some(new) => format!("plan changed: {}, because {why}; review it again", {
                changed(&pending.plan, &new)
            }),
            None => format!("plan {} is no longer valid, because {why}", pending.digest.short()),
        });
        let text = format!("pending plan {} is no longer valid: {why}", pending.digest.short());
        let phase = if self.durable.phase == Phase::AwaitingApproval {
            Phase::Deciding
        } else {
            self.durable.phase
        };
        self.phases().enter(decision, rules::WORLD_MOVED, phase, text);
        self.triggers.retry_at = self.now;
    }

    fn cannot_save(&self, primary: &NodeId) -> bool {
        !self.evidence().shares_traffic()
            && self.evidence().report(primary).is_some_and(NodeReport::cannot_save)
    }

    /// How soon the primary's health calls for a switchover.
    fn urgency(&self, primary: &NodeId) -> DecisionClass {
        let node = &self.nodes[primary];
        if self.cannot_save(primary) {
            DecisionClass::Graceful
        } else if node.was_busy() || node.refuses_writes() {
            DecisionClass::None
        } else {
            let score = health::usual_score(node, self.policy, self.now);
            let classes = &self.policy.constraints.decision;
            health::decide(self.last_primary.low_since.is_some(), score, classes)
        }
    }

    /// Whether the policy has proposed to leave a primary that has recovered since.
    fn is_proposal_needless(&self, primary: &NodeId) -> bool {
        let is_policys = |Pending { plan, .. }: &Pending| {
            plan.is_by_policy() && plan.kind == PlanKind::Switchover
        };
        let node = &self.nodes[primary];
        !self.evidence().shares_traffic()
            && self.durable.pending.as_ref().is_some_and(is_policys)
            && node.verdict == Verdict::Healthy
            && !node.was_busy()
            && !node.refuses_writes()
            && self.triggers.blocked_since.is_none()
            && !self.redis().should_move_for_redis(primary)
            && self.urgency(primary) == DecisionClass::None
    }

    /// In a steady cluster, starts a switchover if the primary is unhealthy, or a failback if one
    /// is due.
    fn consider_planned_change(&mut self, decision: &mut DecisionBuilder, primary: &NodeId) {
        if self.nodes[primary].detector.silence(self.now) == detector::Silence::Unknown {
            // Too few samples to call it unhealthy.
            return;
        }
        let score = health::usual_score(&self.nodes[primary], self.policy, self.now);
        let (class, cannot_save) = (self.urgency(primary), self.cannot_save(primary));
        if class == DecisionClass::None {
            self.last_primary.low_since = None;
        }
        let is_automatic = self.policy.strategy != Strategy::Manual;
        let home = self
            .failback_due_to(primary)
            .filter(|_| self.policy.constraints.failback.automatic && is_automatic);
        if self.redis().should_move_for_redis(primary) {
            self.move_for_redis(decision, primary);
        } else if let Some(since) = self.triggers.blocked_since {
            if self.now.since(since) >= BLOCKED_MAX && self.now >= self.triggers.planned_at {
                let reason = format!("no standby can reach the port of {primary}");
                self.start_automatic_change(
                    decision,
                    rules::PORT_BLOCKED,
                    Trigger::Graceful,
                    &reason,
                );
            }
        } else if class != DecisionClass::None {
            let since = *self.last_primary.low_since.get_or_insert(self.now);
            let patience = if class == DecisionClass::Immediate {
                Span::ZERO
            } else {
                self.policy.constraints.decision.graceful_after
            };
            if self.now.since(since) >= patience && self.now >= self.triggers.planned_at {
                if cannot_save {
                    return self.leave_full_disk(decision, primary);
                }
                let reason = format!(
                    "{primary}'s health score has been low for {}, typically {}",
                    self.now.since(since),
                    words::score(score)
                );
                self.start_automatic_change(decision, rules::GRACEFUL, Trigger::Graceful, &reason);
            }
        } else if let Some(home) = home.filter(|home| {
            self.ranking().failback_check(home).is_ok() && self.now >= self.triggers.planned_at
        }) {
            self.start_automatic_change(
                decision,
                rules::FAILS_BACK,
                Trigger::Failback,
                &format!("preferred node {home} is healthy"),
            );
        }
    }

    /// On a full disk the shutdown may crash, and the server may not start again. So the switchover
    /// begins only if a crash would lose nothing.
    fn leave_full_disk(&mut self, decision: &mut DecisionBuilder, primary: &NodeId) {
        let reason = format!("{primary} cannot write to its state directory");
        let table = self.ranking().candidates(Some(primary));
        let is_safe = |from| self.ranking().loss_of_failure(true, from, &table).within(0);
        if self.durable.holder.as_ref().is_some_and(is_safe) {
            return self.start_automatic_change(
                decision,
                rules::GRACEFUL,
                Trigger::Graceful,
                &reason,
            );
        }
        self.triggers.planned_at = self.now + RETRY_PLANNED;
        let why = format!("commits could be lost if {primary} crashed while it stops");
        if why != self.triggers.refusal {
            let text = format!("{reason}, but the role change is blocked: {why}");
            self.evidence().note(
                decision,
                rules::NO_GOOD_TARGET,
                "plane",
                "refusal",
                text,
                ().into(),
            );
            self.triggers.refusal = why;
        }
    }

    fn move_for_redis(&mut self, decision: &mut DecisionBuilder, primary: &NodeId) {
        if self.now >= self.triggers.planned_at {
            let reason = format!("Redis on {primary} accepts no writes");
            self.start_automatic_change(decision, rules::GRACEFUL, Trigger::Graceful, &reason);
        }
    }

    /// Plans a switchover or failback that no operator requested. Under a manual policy the plan
    /// waits for approval.
    fn start_automatic_change(
        &mut self,
        decision: &mut DecisionBuilder,
        rule: RuleId,
        why: Trigger,
        reason: &str,
    ) {
        self.triggers.planned_at = self.now + RETRY_PLANNED;
        let requested = plan::by_policy(&self.policy.policy_id);
        let (failback, settle) = (why == Trigger::Failback, why == Trigger::Settle);
        let mut request = plans::PlanRequest::by_policy(&requested, reason);
        (request.what.failback, request.settle) = (failback, settle);
        match self.runner().make_plan(&request) {
            Ok(plan) => {
                self.triggers.refusal.clear();
                let (digest, data) = plan.sealed();
                let text = format!("{reason}: plan {}: {}", digest.short(), plans::summary(&plan));
                self.evidence().note(decision, rule, "plane", "plan", text, data);
                if self.policy.strategy == Strategy::Manual {
                    self.phases().await_approval(plan, digest);
                    self.phases().set_phase(Phase::AwaitingApproval);
                } else {
                    self.runner().begin(decision, plan, None, None);
                }
            }
            Err(refusal) => {
                if is_new_refusal(&refusal.why.to_string(), &self.triggers.refusal) {
                    let data = serde_json::to_value(&refusal.checks).unwrap_or_default();
                    let text = format!("{reason}, but the role change is blocked: {}", refusal.why);
                    self.evidence().note(
                        decision,
                        rules::NO_GOOD_TARGET,
                        "plane",
                        "refusal",
                        text,
                        data,
                    );
                    self.triggers.refusal = refusal.why.to_string();
                }
            }
        }
    }

    fn consider_failed(&mut self, decision: &mut DecisionBuilder, primary: &NodeId) {
        // The verdict dates from before this plane stalled. Give the node time to contradict it.
        if !self.evidence().is_released()
            && self.nodes[primary].is_silent_since_stall(self.now, self.plane.started)
        {
            return;
        }
        // The plane asks the fleet for a place only if it foresees a failover.
        let is_unforeseen =
            self.plane.fleet_pause.is_some() && !self.evidence().is_about_to_fail_over();
        if matches!(self.durable.phase, Phase::Steady | Phase::Suspecting | Phase::Stabilising) {
            let why = self.nodes[primary].why.to_string();
            (self.triggers.gathering_since, self.triggers.failed_at) =
                (Some(self.now), Some(self.now));
            let at = self.wall;
            remember(&mut self.durable.fallen, Fallen { at, node: primary.clone() });
            // An earlier plan's retry delay does not apply to this failure.
            self.triggers.retry_at = self.now;
            let rule = if self.evidence().is_released() { rules::GAVE_BACK } else { rules::FAILED };
            let text = if self.nodes[primary].verdict == Verdict::Failed {
                format!("{primary} failed: {why}")
            } else {
                format!("{primary} is reachable but has not resumed as primary: {why}")
            };
            self.phases().enter(decision, rule, Phase::Deciding, text);
        }
        let decides = matches!(self.durable.phase, Phase::Deciding)
            || (matches!(
                self.durable.phase,
                Phase::Aborted | Phase::NeedsOperator | Phase::RolledBack
            ) && (self.durable.pending.is_none() || self.policy.strategy != Strategy::Manual));
        if !decides || is_unforeseen || self.now < self.triggers.retry_at || self.still_gathering()
        {
            return;
        }
        let requested = plan::by_policy(&self.policy.policy_id);
        let reason = self.nodes[primary].why.to_string();
        let request = plans::PlanRequest::by_policy(&requested, &reason);
        if self.awaits_former_primary(decision, primary, &request) {
            return self.hasten_former_primary(decision, primary);
        }
        let mut made = self.runner().make_plan(&request);
        // No standby can take over, but the former primary may be back. Under an automatic policy
        // its agent resumes without a plan, unless it wrote nothing in the epoch that it won: it
        // then does not regard itself as the last primary.
        let asks = self.policy.strategy == Strategy::Manual || self.evidence().is_unwritten();
        if made.is_err() && asks {
            let mut request = plans::PlanRequest::by_policy(&requested, &reason);
            request.what.resume = true;
            made = self.runner().make_plan(&request).or(made);
        }
        match made {
            Ok(plan) => {
                self.triggers.refusal.clear();
                let (digest, data) = plan.sealed();
                let summary = plans::summary(&plan);
                if self.policy.strategy == Strategy::Manual {
                    self.evidence().note(
                        decision,
                        rules::PLAN_WAITS,
                        "plane",
                        "plan",
                        format!("plan {}: {summary}; waiting for approval", digest.short()),
                        data,
                    );
                    self.phases().await_approval(plan, digest);
                    self.phases().set_phase(Phase::AwaitingApproval);
                } else {
                    // No operator reads this plan before it runs, so put the lost slots in the
                    // audit record.
                    let lost = self.ranking().slot_warnings(primary, &plan.to.node);
                    let lost = lost.map_or(String::new(), |slots| format!("; {slots}"));
                    let text = format!("plan {}: {summary}{lost}", digest.short());
                    self.evidence().note(decision, rules::PLAN_RUNS, "plane", "plan", text, data);
                    self.runner().begin(decision, plan, None, None);
                }
            }
            Err(refusal) => {
                self.triggers.retry_at = self.now + RETRY_AFTER;
                // A refusal that differs only in a measured value is not recorded again.
                let news = is_new_refusal(&refusal.why.to_string(), &self.triggers.refusal);
                self.triggers.refusal = refusal.why.to_string();
                if news {
                    let data = serde_json::to_value(&refusal.checks).unwrap_or_default();
                    let text = format!("failover is blocked: {}", self.triggers.refusal);
                    self.evidence().note(decision, refusal.rule, "plane", "refusal", text, data);
                }
                self.hasten_former_primary(decision, primary);
                let waits = match self.recovery().comes_back() {
                    Some(_) => Phase::Deciding,
                    None => Phase::NeedsOperator,
                };
                self.phases().set_phase(waits);
            }
        }
    }

    /// Whether to wait briefly after a step-down, while the standbys detach and report their final
    /// LSNs.
    fn still_gathering(&self) -> bool {
        let Some(since) = self.triggers.gathering_since else { return false };
        if self.evidence().shares_traffic() {
            // Nodes that fail together are handled by one plan.
            let suspect = |n: &NodeId| {
                self.sharing().units(n) > 0 && self.nodes[n].verdict == Verdict::Suspect
            };
            return self.now.since(since) < crate::sharing::GATHER_MAX
                && self.nodes.keys().any(suspect);
        }
        if self.now.since(since) >= GATHER_MAX || !self.evidence().is_released() {
            return false;
        }
        let primary = self.evidence().primary();
        self.cluster.voting_data_nodes().filter(|n| Some(&n.node_id) != primary.as_ref()).any(|n| {
            let evidence = &self.nodes[&n.node_id];
            let reachable = !evidence.verdict.is_suspect_or_failed()
                && evidence.age(self.now).is_some_and(|age| age < Span::secs(1));
            let certain = evidence.report.as_ref().is_some_and(|r| {
                !r.vote.releases.is_empty() && r.resource.receiving_from.is_none()
            });
            reachable && !certain
        })
    }
}

impl Planner<'_> {
    /// Whether the primary has had time to confirm its lease with the voters after a restart, which
    /// takes at most one lease duration.
    pub(crate) fn lease_recheck_elapsed(&self) -> bool {
        let asks_since = self
            .last_primary
            .last_writable
            .max(self.last_primary.epoch_since)
            .max(self.plane.started);
        self.now.since(asks_since) > self.cluster.lease
    }
}

impl Evidence<'_> {
    /// The node whose failure matters: the primary or, with several writable nodes, the least
    /// healthy.
    pub(crate) fn subject(&self) -> Option<NodeId> {
        if self.shares_traffic() { self.sharing().least_healthy() } else { self.primary() }
    }
}

impl Recovery<'_> {
    /// A data node that may soon end the outage automatically, and what it is doing. Meanwhile an
    /// operator is not asked to accept data loss, but still may. The wait is limited.
    pub(crate) fn comes_back(&self) -> Option<(NodeId, String)> {
        // Without a quorum, a returning node cannot end the outage.
        let too_few = self.evidence().reachable_voters() < self.evidence().quorum();
        if too_few || self.evidence().fresh_reports().any(|r| r.holding.is_some()) {
            return None;
        }
        let failed = self.triggers.failed_at.unwrap_or(self.durable.phase_since);
        let lately = |node: &NodeId, most: Span| {
            let back = self.nodes.get(node).and_then(|m| m.back_since);
            self.now.since(back.map_or(failed, |back| back.max(failed))) < most
        };
        // A node that cannot start reports a setback, and one with a data fault is of no use.
        let starts = |r: &&NodeReport| {
            // Its agent has not checked the server yet, or the server is starting.
            matches!(r.resource.state, ResourceState::Unknown | ResourceState::Starting)
                && r.resource.setback.is_none()
                && r.data_fault.is_none()
                && r.vote.votes
                && lately(&r.member.node, STARTUP_WAIT_MAX)
        };
        if let Some(report) = self.evidence().fresh_reports().find(starts) {
            let node = &report.member.node;
            return Some((node.clone(), self.nodes[node].why.to_string()));
        }
        let holder = &self.durable.holder.as_ref()?.node;
        if self.triggers.awaits_former_since.is_some() && self.durable.phase == Phase::Deciding {
            return Some((holder.clone(), "it restarts, so that no commit is lost".into()));
        }
        let every = self.policy.reclaim_after;
        let tries = self.policy.strategy != Strategy::Manual
            && lately(holder, Span(every.0.saturating_mul(RECLAIMS)));
        let resume = Proposal { resume: true, ..Proposal::default() };
        let could = || {
            let plan =
                self.planner().draft(&plans::PlanRequest::of("a person", resume.clone())).ok();
            plan.is_some_and(|plan| plan.to.node == *holder)
        };
        (tries && could()).then(|| {
            (holder.clone(), format!("its agent tries to resume as primary every {every}"))
        })
    }
}

impl Phases<'_> {
    /// Sets the notice of what happened to the pending plan, for the plan page and the confirmation
    /// dialog.
    pub(crate) fn set_plan_notice(&mut self, news: String) {
        self.pending_plan.notice = Some((news, self.now));
    }

    /// Makes `plan` the pending plan. An earlier notice is dropped, unless it is recent enough to
    /// be about this replacement.
    pub(crate) fn await_approval(&mut self, plan: Plan, digest: Digest) {
        let now = self.now;
        self.pending_plan.notice =
            self.pending_plan.notice.take().filter(|(_, at)| now.since(*at) < OUTDATED_AFTER);
        self.durable.pending = Some(Pending { plan, digest, since: now, expires: None });
    }

    /// Drops the pending plan, with a notice.
    pub(crate) fn drop_pending(&mut self, word: &str, because: &str) {
        if let Some(pending) = self.durable.pending.take() {
            self.set_plan_notice(format!("plan {} {word}: {because}", pending.digest.short()));
        }
    }

    /// Delays the next plan after an operator dismissed one or let it expire. An automatic policy
    /// does not wait.
    pub(crate) fn ask_again_later(&mut self) {
        let pause = match self.policy.strategy {
            Strategy::Manual => self.policy.approval_timeout,
            _ => Span::ZERO,
        };
        self.triggers.retry_at = self.now + pause;
    }

    pub(crate) fn expire_pending(&mut self, decision: &mut DecisionBuilder) {
        let Some(pending) = &self.durable.pending else { return };
        if self.evidence().plan_time_left() == Some(Span::ZERO) {
            let plan = pending.digest.short();
            let text = match pending.expires {
                Some(deadline) => format!("plan {plan} was not executed by {}", deadline.clock()),
                None => {
                    format!("plan {plan} was not approved within {}", self.policy.approval_timeout)
                }
            };
            self.set_plan_notice(format!("{text} and has expired; request a new one"));
            self.durable.pending = None;
            // No operator is needed while clients can write.
            let healthy = matches!(*self.state, ClusterState::Healthy | ClusterState::Degraded);
            let phase = if healthy { Phase::Steady } else { Phase::NeedsOperator };
            self.enter(decision, rules::APPROVAL_TIMEOUT, phase, text);
            self.ask_again_later();
        }
    }
}

/// The differences between two plans that matter to an operator who read the old one.
fn changed(old: &Plan, new: &Plan) -> String {
    let loss = |p: &Plan| format!("loss {}", p.loss.short());
    let steps = |p: &Plan| {
        p.steps.iter().map(|s| p.step_word(s.kind, &s.node)).collect::<Vec<_>>().join(", ")
    };
    let parts = [
        (old.kind.word().to_owned(), new.kind.word().to_owned()),
        (old.to.node.as_str().to_owned(), new.to.node.as_str().to_owned()),
        (loss(old), loss(new)),
        (steps(old), steps(new)),
    ];
    let parts = parts.into_iter().filter(|(then, now)| then != now);
    let words: Vec<String> = parts.map(|(then, now)| format!("{then} → {now}")).collect();
    if words.is_empty() { plans::summary(new) } else { words.join(", ") }
}

/// Whether the refusal differs from the previous one, ignoring measured values and the order of
/// nodes.
pub(crate) fn is_new_refusal(why: &str, before: &str) -> bool {
    let words = |text| {
        let mut words = shape(text);
        words.sort_unstable();
        words.into_iter().map(str::to_owned).collect::<Vec<_>>()
    };
    words(why) != words(before)
}
