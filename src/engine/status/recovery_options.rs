//! Recovery options: what an operator can do about an unhealthy cluster. A request is offered only
//! if it would be accepted now. Otherwise the option names the manual action and the reason for it.

use quorate_model::command::{HistoryDeclaration, OverrideRequest, VoterRequest};
use quorate_model::loss::LossAssessment;
use quorate_model::observation::{Blocked, NodeReport, ResourceState};
use quorate_model::plan::{Plan, PlanKind, Proposal};
use quorate_model::reason::{NodeReason, StateReason};
use quorate_model::recovery::{Act, Brings, Ground, Keeps, Needs, RecoveryOption};
use quorate_model::state::{ClusterState, Phase, Verdict};
use quorate_model::topology::{Role, Strategy};
use quorate_model::wording::{Basis, CheckName, Refusal, joined};
use quorate_model::{Member, NodeId, NotDone, VoterSet};

use crate::Engine;
use crate::evidence::detector;
use crate::handlers::Recovery;
use crate::planning::plans::{PlanRequest, summary};

/// The placeholder requester of draft plans. Permissions are checked when a user makes the request.
const DRAFT_REQUESTER: &str = "a person";

fn manual_fix(node: Option<&NodeId>, ground: Ground) -> RecoveryOption {
    RecoveryOption::new(Act::Mend { node: node.cloned() }, ground)
}

fn problem_ground(what: impl std::fmt::Display) -> Ground {
    Ground::HasProblem { what: what.to_string() }
}

impl Engine {
    /// Checks a recovery option in the same way as an operator's request.
    ///
    /// # Errors
    /// Why it would be refused.
    pub fn would_take(&self, option: &RecoveryOption) -> Result<(), String> {
        let message = |r: Result<(), NotDone>| r.map_err(|refused| refused.to_string());
        match &option.act {
            Act::Propose(what) => {
                if self.durable.run.is_some() {
                    return Err("a plan is running".into());
                }
                let plan = self
                    .planner()
                    .draft(&PlanRequest::of(DRAFT_REQUESTER, what.clone()))
                    .map_err(|refused| refused.why.to_string())?;
                let moved = self.planner().plan_changes(&plan);
                if moved.is_empty() { Ok(()) } else { Err(joined(moved, "; ")) }
            }
            Act::Execute { plan, demoted } => message(self.would_execute(plan, demoted.as_str())),
            Act::Dismiss { plan } => message(self.would_dismiss(plan)),
            Act::Readmit { node } => {
                let report = self.evidence().fresh_reports().find(|r| r.member.node == *node);
                let order = report
                    .and_then(|r| self.recovery().readmission(r))
                    .ok_or("nothing to readmit")?;
                message(self.would_change_voters(&order))
            }
            Act::Undrain { node } => message(self.would_drain(node, false)),
            Act::Override { .. } | Act::History { .. } => {
                let mut now = vec![];
                self.recovery().override_option(&mut now);
                self.recovery().history_options(&mut now);
                let stands = now.iter().any(|w| w.act == option.act);
                if stands { Ok(()) } else { Err("it would be refused now".into()) }
            }
            Act::Start { nodes } => {
                let healthy = |n: &&NodeId| self.recovery().reports_normally(n);
                nodes.iter().find(healthy).map_or(Ok(()), |n| Err(format!("{n} is reachable")))
            }
            Act::Acknowledge | Act::Mend { .. } | Act::StartPlane | Act::Wait => Ok(()),
        }
    }
}

impl Recovery<'_> {
    /// The recovery options for the current state, best first; empty if nothing needs attention.
    pub(crate) fn recovery_options(&self) -> Vec<RecoveryOption> {
        if let Some(run) = &self.durable.run {
            let mut options =
                vec![RecoveryOption::new(Act::Wait, Ground::Runs { kind: run.plan.kind })];
            if self.admission().would_dismiss(&run.digest).is_ok() {
                let act = Act::Dismiss { plan: run.digest.clone() };
                options.push(RecoveryOption::new(act, Ground::NotBegun));
            }
            return options;
        }
        let mut options = self.pending_plan_options();
        if self.evidence().supervisor().is_some() {
            return options;
        }
        let steady = matches!(
            self.durable.phase,
            Phase::Steady | Phase::Stabilising | Phase::Aborted | Phase::RolledBack
        );
        if *self.state == ClusterState::Healthy && steady {
            self.redundancy_options(&mut options);
            return options;
        }
        if self.nodes.values().all(|m| m.report.is_none()) {
            let nodes = self.nodes.keys().cloned().collect();
            options.push(RecoveryOption::new(Act::Start { nodes }, Ground::NeverSeen));
        } else if self.evidence().shares_traffic() {
            options.extend(self.proposed(Proposal::default()));
            self.degraded_options(&mut options);
        } else if self.evidence().fresh_reports().all(|r| r.holding.is_none()) {
            self.no_primary_options(&mut options);
        } else {
            self.degraded_options(&mut options);
        }
        // Options that may lose nothing come first, then those that accept data loss, then those
        // that only prolong an outage.
        // A Redis that has stopped has lost its data, so its return is no alternative to a failover.
        let is_volatile = !self.evidence().database().durable_writes;
        options.sort_by_key(|w| match &w.act {
            // A copy needs a primary, so that wait ends no outage.
            _ if matches!(w.ground, Ground::Copied { .. }) => 3,
            Act::Propose(what) if is_volatile && !what.resume => 0,
            Act::Mend { .. } | Act::Start { .. } if is_volatile => 1,
            Act::Propose(what) if what.accept_unknown_loss => 1,
            Act::Override { .. } if is_volatile => 1,
            _ if matches!(w.ground, Ground::Alone { .. }) => 1,
            Act::Dismiss { .. } if self.evidence().fresh_reports().all(|r| r.holding.is_none()) => {
                2
            }
            _ => 0,
        });
        if options.is_empty() {
            options.push(match self.durable.phase {
                Phase::NeedsOperator => RecoveryOption::new(Act::Acknowledge, Ground::OutcomeKnown),
                _ => RecoveryOption::new(Act::Wait, Ground::Passes),
            });
        }
        options
    }

    fn pending_plan_options(&self) -> Vec<RecoveryOption> {
        let Some(pending) = &self.durable.pending else { return vec![] };
        let (plan, digest) = (&pending.plan, pending.digest.clone());
        let mut options = vec![];
        if let Some(demoted) = plan.demoted()
            && self.admission().would_execute(&digest, demoted.as_str()).is_ok()
        {
            let act = Act::Execute { plan: digest.clone(), demoted: demoted.clone() };
            let ground = Ground::Plan { what: summary(plan) };
            let (loss, needs_first) = (Some(plan.loss.clone()), self.needs_first(plan));
            options.push(RecoveryOption { loss, needs_first, ..RecoveryOption::new(act, ground) });
        }
        options.push(RecoveryOption::new(Act::Dismiss { plan: digest }, Ground::Dismissed));
        options
    }

    /// The recovery option for a proposal, if it would yield a plan now, either as it is or with
    /// the data loss accepted.
    fn proposed(&self, what: Proposal) -> Option<RecoveryOption> {
        let ask = |what: Proposal| self.planner().draft(&PlanRequest::of(DRAFT_REQUESTER, what));
        let (plan, what) = match ask(what.clone()) {
            Ok(plan) => (plan, what),
            Err(refused) => {
                if !matches!(*refused.why, Refusal::TooMuchLoss { .. }) {
                    return None;
                }
                let what = Proposal { accept_unknown_loss: true, ..what };
                (ask(what.clone()).ok()?, what)
            }
        };
        let pending = self.durable.pending.as_ref();
        let same = |p: &Plan| {
            (p.kind, &p.to, p.accept_unknown_loss)
                == (plan.kind, &plan.to, plan.accept_unknown_loss)
        };
        if pending.is_some_and(|p| same(&p.plan)) {
            return None;
        }
        let ground = match plan.kind {
            PlanKind::Resume => Ground::TakesBack {
                node: plan.to.node.clone(),
                every: (self.policy.strategy != Strategy::Manual)
                    .then_some(self.policy.reclaim_after),
            },
            _ if !plan.shares.is_empty() => Ground::Shares { what: summary(&plan) },
            kind => Ground::Moves {
                kind,
                to: plan.to.node.clone(),
                from: plan.demoted().cloned(),
                loses: what.accept_unknown_loss,
            },
        };
        // Name the target, so that the operator knows which node will be promoted.
        let named = Proposal { to: Some(plan.to.node.clone()), ..what.clone() };
        let open = plan.kind != PlanKind::Resume && what.away.is_empty() && plan.shares.is_empty();
        let same = |p: Plan| p.to == plan.to && p.kind == plan.kind;
        let what = if open && ask(named.clone()).is_ok_and(same) { named } else { what };
        let (takes, needs_first) = (self.needs(&plan), self.needs_first(&plan));
        Some(RecoveryOption {
            loss: Some(plan.loss),
            takes,
            needs_first,
            ..RecoveryOption::new(Act::Propose(what), ground)
        })
    }

    fn needs_first(&self, plan: &Plan) -> Option<String> {
        self.planner().aftermath_of(plan).warning()?.advice().map(str::to_owned)
    }

    fn needs(&self, plan: &Plan) -> Option<Needs> {
        if !plan.shares.is_empty() {
            return None;
        }
        let waits = plan.kind == PlanKind::Failover
            && !self.evidence().is_released()
            && !self.evidence().lease_is_over();
        let grant_duration = quorate_lease::Terms::for_duration(self.cluster.lease).promise();
        Some(Needs {
            quorum: self.evidence().quorum(),
            reachable: self.evidence().reachable_voters(),
            lease: waits.then_some(grant_duration),
            holder: plan.demoted().filter(|_| waits).cloned(),
        })
    }

    /// Adds the options for a cluster in which no reachable node is primary.
    fn no_primary_options(&self, options: &mut Vec<RecoveryOption>) {
        let Some(holder) = self.durable.holder.clone() else {
            self.bootstrap_options(options);
            return;
        };
        if !self.nodes.contains_key(&holder.node) {
            options.push(manual_fix(None, Ground::NotInFile { node: holder.node }));
            return;
        }
        if let Some((node, state)) = self.comes_back() {
            options.push(RecoveryOption::new(Act::Wait, Ground::ComesBack { node, state }));
        }
        let moves =
            [Proposal::default(), Proposal { resume: true, ..Proposal::default() }].into_iter();
        let mut moves: Vec<RecoveryOption> = moves.filter_map(|what| self.proposed(what)).collect();
        moves.sort_by_key(|w| match w.loss {
            Some(LossAssessment::None { .. }) => 0,
            Some(LossAssessment::AtMost { .. }) => 1,
            _ => 2,
        });
        options.extend(moves);
        let table = self.ranking().resume_table(&holder);
        let only_crashes = |c: &&quorate_model::plan::Candidate| {
            let mut failing = c.failing().peekable();
            failing.peek().is_some() && failing.all(|k| k.name == CheckName::CrashLoop)
        };
        if let Some(candidate) = table.iter().find(only_crashes) {
            let ground = Ground::FailuresKnown { node: candidate.node.clone() };
            options.push(RecoveryOption::new(Act::Acknowledge, ground));
        }
        self.start_node_options(&holder, options);
        self.history_options(options);
        self.override_option(options);
        let mut empty = vec![];
        for candidate in table.iter().filter(|c| !c.eligible && self.reports_normally(&c.node)) {
            if self
                .cluster
                .node(&candidate.node)
                .is_some_and(|n| n.role == Role::Witness || n.non_voting)
            {
                continue;
            }
            // An empty node needs no action.
            let report = self.nodes.get(&candidate.node).and_then(|m| m.report.as_ref());
            if report.is_some_and(|r| crate::planning::candidates::is_empty(&r.resource.state)) {
                empty.push(candidate.node.clone());
                continue;
            }
            // Its agent has not checked the server yet, or the server is starting.
            let comes = |r: &NodeReport| match r.resource.state {
                ResourceState::Unknown => true,
                ResourceState::Starting => r.resource.setback.is_none(),
                _ => false,
            };
            if report.is_some_and(comes) && !options.is_empty() {
                continue;
            }
            let failing = candidate.failing().cloned().collect();
            options.push(manual_fix(Some(&candidate.node), Ground::Checks { failing }));
        }
        if !empty.is_empty() && !options.is_empty() {
            options.push(RecoveryOption::new(Act::Wait, Ground::Copied { nodes: empty }));
        }
        self.voter_options(options);
    }

    fn bootstrap_options(&self, options: &mut Vec<RecoveryOption>) {
        let missing: Vec<NodeId> =
            self.nodes.keys().filter(|n| !self.reports_normally(n)).cloned().collect();
        if !missing.is_empty() {
            options.push(RecoveryOption::new(Act::Start { nodes: missing }, Ground::NotMet));
        }
        if self.evidence().fresh_reports().any(|r| !r.beside.is_empty()) {
            options.push(manual_fix(None, Ground::NotAdopted));
            return;
        }
        for report in self.evidence().fresh_reports().filter(|r| !r.complaint.is_empty()) {
            options.push(manual_fix(Some(&report.member.node), problem_ground(&report.complaint)));
        }
        if options.is_empty() {
            options.push(RecoveryOption::new(Act::Wait, Ground::Founds));
        }
    }

    /// Whether the node's report is fresh and its heartbeats arrive as usual.
    fn reports_normally(&self, node: &NodeId) -> bool {
        self.evidence().has_fresh_report(node)
            && self.nodes[node].detector.silence(self.now) <= detector::Silence::None
    }

    /// The option to start unreachable nodes. If a host answers, only its agent is down.
    fn start(&self, silent: Vec<NodeId>, brings: Vec<Brings>) -> RecoveryOption {
        let (closed, dark) = silent
            .iter()
            .cloned()
            .partition(|n: &NodeId| !self.evidence().peers_finding_port_closed(n).is_empty());
        RecoveryOption::new(Act::Start { nodes: silent }, Ground::Silent { closed, dark, brings })
    }

    /// Whether the reports show that the former primary's WAL has every acknowledged commit.
    fn has_everything(&self, holder: &Member) -> bool {
        let epoch = self.durable.epoch;
        let wrote = |r: &NodeReport| r.vote.history.iter().any(|h| h.epoch == epoch && h.promoted);
        let evidence = self.nodes.get(&holder.node);
        let same = evidence.and_then(|m| m.report.as_ref());
        // A Redis keeps its data in memory, so it may come back with less.
        self.evidence().database().durable_writes
            && !self.evidence().database().has_companion
            && same.is_some_and(|r| r.member == *holder && r.data_fault.is_none())
            && self.nodes.values().filter_map(|m| m.report.as_ref()).any(wrote)
            && !(self.last_primary.warning.why.is_some() && self.last_primary.warning.own_log)
    }

    /// Adds the options to start unreachable nodes, with what each would restore. The former
    /// primary gets its own option.
    fn start_node_options(&self, holder: &Member, options: &mut Vec<RecoveryOption>) {
        let silent = self.nodes.keys().filter(|n| !self.reports_normally(n)).cloned();
        let (last, others): (Vec<NodeId>, Vec<NodeId>) = silent.partition(|n| *n == holder.node);
        let (reachable, needed) = (self.evidence().reachable_voters(), self.evidence().quorum());
        let count = (reachable < needed).then(|| Brings::Votes {
            reachable,
            voters: self.evidence().voters(),
            needed,
        });
        let all = self.has_everything(holder);
        let held_last = !last.is_empty();
        if held_last {
            let brings = [Brings::Holder { all }].into_iter().chain(count.clone()).collect();
            let keeps = Some(if all { Keeps::All } else { Keeps::Judged });
            options.push(RecoveryOption { keeps, ..self.start(last, brings) });
        }
        if others.is_empty() {
            return;
        }
        let mut brings: Vec<Brings> = count.clone().into_iter().collect();
        // The former primary's agent resumes without a plan and without this plane.
        if count.is_some() && !held_last && self.policy.strategy != Strategy::Manual {
            brings.push(Brings::TakesBack { node: holder.node.clone() });
        }
        let data: Vec<NodeId> =
            others.iter().filter(|n| self.evidence().is_data(n)).cloned().collect();
        // The standbys' data matters only if the former primary is unreachable.
        if !data.is_empty() && held_last {
            brings.push(Brings::Data { nodes: data });
        }
        if brings.is_empty() {
            brings.push(Brings::Vote);
        }
        let keeps = Some(if !held_last && all { Keeps::LastSeen } else { Keeps::Judged });
        options.push(RecoveryOption { keeps, ..self.start(others, brings) });
    }

    /// Adds an option for each node whose data two operators could accept as the history.
    fn history_options(&self, options: &mut Vec<RecoveryOption>) {
        for report in self.evidence().fresh_reports().filter(|r| r.data_fault.is_some()) {
            let timeline = report.data.history.as_ref().map_or(0, |l| l.timeline);
            let Some(system) = report.data.system else { continue };
            let member = report.member.clone();
            let instruction = HistoryDeclaration {
                cluster: self.cluster.cluster_id.clone(),
                member: member.clone(),
                system,
                timeline,
                over: None,
                reason: String::new(),
            };
            if self.admission().would_take_history(&instruction).is_ok() {
                let unknown = Basis::HistoryToSign.unknown();
                let act = Act::History { member, system, timeline };
                options.push(RecoveryOption {
                    loss: Some(unknown),
                    ..RecoveryOption::new(act, Ground::History)
                });
            }
        }
    }

    /// Adds the option to remove unreachable voters by override, if there is no quorum.
    fn override_option(&self, options: &mut Vec<RecoveryOption>) {
        if self.evidence().reachable_voters() >= self.evidence().quorum() {
            return;
        }
        let set = self.evidence().fresh_reports().map(|r| &r.vote).max_by_key(|v| v.voters_version);
        let Some(vote) = set.filter(|v| !v.members.is_empty()) else { return };
        let gone = |m: &&Member| !self.evidence().fresh_reports().any(|r| r.member == **m);
        let remove: Vec<Member> = vote.members.iter().filter(gone).cloned().collect();
        let members = vote.members.iter().filter(|m| !remove.contains(m)).cloned().collect();
        let instruction = OverrideRequest {
            cluster: self.cluster.cluster_id.clone(),
            left: VoterSet { version: vote.voters_version, members },
            remove: remove.clone(),
            accept_unknown_loss: false,
            reason: String::new(),
        };
        if remove.is_empty() || self.admission().would_override(&instruction).is_err() {
            return;
        }
        // A removed node that is in fact still running may have acknowledged more commits.
        let option = RecoveryOption::new(Act::Override { remove }, Ground::OffForGood);
        options.push(RecoveryOption { keeps: Some(Keeps::Judged), ..option });
    }

    /// Adds the options for reachable nodes that cannot vote, if there is no quorum.
    fn voter_options(&self, options: &mut Vec<RecoveryOption>) {
        if self.evidence().reachable_voters() >= self.evidence().quorum() {
            return;
        }
        for report in self.evidence().fresh_reports().filter(|r| r.cannot_save()) {
            let why = report.complaint.clone();
            options.push(manual_fix(Some(&report.member.node), Ground::NoVote { why }));
        }
        if options.is_empty() {
            let unknown_identities: Vec<NodeId> = self
                .evidence()
                .fresh_reports()
                .filter(|r| !r.vote.votes && !self.cluster.is_non_voting(&r.member.node))
                .map(|r| r.member.node.clone())
                .collect();
            options.push(manual_fix(
                unknown_identities.first(),
                Ground::StateLost { nodes: unknown_identities.clone() },
            ));
        }
    }

    /// Adds the options that restore redundancy, such as readmitting or undraining a node.
    fn redundancy_options(&self, options: &mut Vec<RecoveryOption>) {
        for report in self.evidence().fresh_reports() {
            let node = &report.member.node;
            if let Some(order) = self.readmission(report)
                && self.admission().would_change_voters(&order).is_ok()
            {
                let back = order.remove.is_some();
                let ground = if back { Ground::Reinstalled } else { Ground::Removed };
                options.push(RecoveryOption::new(Act::Readmit { node: node.clone() }, ground));
            }
        }
        let primary = self.evidence().primary();
        for node in self.durable.draining.keys().filter(|n| self.evidence().has_fresh_report(n)) {
            let holds = primary.as_ref() == Some(node);
            options.push(RecoveryOption::new(
                Act::Undrain { node: node.clone() },
                Ground::Drained { holds },
            ));
        }
        let mut nodes: Vec<_> = self.nodes.iter().collect();
        nodes.sort_by_key(|(node, _)| primary.as_ref() != Some(node));
        for (node, evidence) in nodes {
            if let NodeReason::Warnings { list } = &evidence.why {
                options.extend(
                    list.iter().map(|warning| manual_fix(Some(node), problem_ground(warning))),
                );
            }
        }
    }

    /// Adds the options for a cluster that has a primary, or traffic shares, but is not healthy.
    fn degraded_options(&self, options: &mut Vec<RecoveryOption>) {
        let primary = self.evidence().primary().filter(|_| !self.evidence().shares_traffic());
        let holds = primary
            .as_ref()
            .and_then(|p| self.evidence().fresh_reports().find(|r| r.member.node == *p));
        let unhealthy = |n: &NodeId| self.nodes[n].verdict != Verdict::Healthy;
        let misplaced = primary
            .as_ref()
            .and_then(|p| self.cluster.node(p))
            .and_then(|n| self.limits().residency(n).0)
            .is_some_and(|c| !c.passed);
        // The same clients would exhaust the connections of another primary too.
        let full = match holds.and_then(|r| r.resource.blocked.as_ref()) {
            Some(Blocked::Full { limit }) => {
                options.push(manual_fix(primary.as_ref(), Ground::Full { limit: *limit }));
                primary.as_ref()
            }
            _ => None,
        };
        let fails = |n: &NodeId| {
            self.redis().hung_redis(n).is_some() || self.redis().redis_fails_locally(n)
        };
        let would_help = |n: &NodeId| unhealthy(n) && !self.nodes[n].refuses_writes() || fails(n);
        if primary.as_ref().is_some_and(would_help) || misplaced {
            options.extend(self.proposed(Proposal::default()));
        }
        let silent: Vec<NodeId> = self
            .nodes
            .keys()
            .filter(|n| !self.reports_normally(n) && unhealthy(n))
            .cloned()
            .collect();
        if !silent.is_empty() {
            options.push(self.start(silent, vec![Brings::Rejoins]));
        }
        self.redundancy_options(options);
        if let StateReason::CommitsWait { streaming, needed, coming: None, .. } = &self.state_why
            && let Some(node) = primary.clone()
            && streaming < needed
        {
            let ground = Ground::Alone { node, standbys: *streaming };
            options.push(manual_fix(None, ground));
        }
        for report in self.evidence().fresh_reports() {
            let node = &report.member.node;
            let state = &self.nodes[node].why;
            let message = full == Some(node) && matches!(state, NodeReason::TurnsAway { .. });
            if self.reports_normally(node) && unhealthy(node) && !message {
                options.push(
                    match (
                        crate::evidence::state::connection_refusal(report),
                        &report.resource.state,
                    ) {
                        (Some(message), _) => {
                            let what = format!(
                                "is primary, but its server refuses connections: {message}"
                            );
                            manual_fix(Some(node), Ground::LetsNobodyIn { what })
                        }
                        (None, ResourceState::Starting | ResourceState::Rebuilding)
                            if report.resource.setback.is_none() =>
                        {
                            let node = node.clone();
                            let state = state.to_string();
                            RecoveryOption::new(Act::Wait, Ground::ComesBack { node, state })
                        }
                        _ => manual_fix(Some(node), problem_ground(state)),
                    },
                );
            }
        }
        options.extend(
            self.health().storage_problem().map(|why| manual_fix(None, problem_ground(why))),
        );
        options.extend(
            self.health().undeclared_voters().map(|why| manual_fix(None, problem_ground(why))),
        );
        options.extend(
            self.health().expiring_certificate().map(|why| manual_fix(None, problem_ground(why))),
        );
        let warning = holds.and_then(|r| r.holding.as_ref()).map(|h| &h.durability_warning);
        if let Some((warning, why)) = warning.and_then(|d| Some((d, d.why.clone()?))) {
            options.push(if warning.why == warning.inherited {
                RecoveryOption::new(Act::Wait, Ground::Confirmed { what: why.into() })
            } else {
                manual_fix(primary.as_ref(), problem_ground(why))
            });
        }
        if *self.state != ClusterState::Healthy && options.is_empty() {
            options.push(manual_fix(None, problem_ground(self.state_why)));
        }
    }

    /// The voter change that readmits a reinstalled or removed node.
    fn readmission(&self, report: &NodeReport) -> Option<VoterRequest> {
        let holder = self.evidence().fresh_reports().find(|r| r.holding.is_some())?;
        let now = &report.member;
        if report.vote.votes
            || self.cluster.is_non_voting(&now.node)
            || holder.vote.members.contains(now)
        {
            return None;
        }
        let former = holder.vote.members.iter().find(|m| m.node == now.node).cloned();
        Some(VoterRequest {
            cluster: self.cluster.cluster_id.clone(),
            from_version: holder.vote.voters_version,
            remove: former,
            add: Some(now.clone()),
            reason: String::new(),
        })
    }
}
