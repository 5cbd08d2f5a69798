//! One evaluation: which node is primary, the verdict of each node, and the state of the cluster.

use quorate_model::epoch_history::ReleaseNotice;
use quorate_model::event::EventFacts;
use quorate_model::message::{Kind, Message, message};
use quorate_model::observation::{Blocked, NodeReport, ResourceState};
use quorate_model::reason::{
    LastLease, LastWrites, NodeReason, NodeWarning, Problem, StateReason, Unaccounted,
};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::topology::Strategy;
use quorate_model::{DataFault, Epoch, Member, NodeId, Span, Timestamp, rules};

use super::node::NodeEvidence;
use super::{disk_space, health, observers};
use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::{Assessor, Evidence, Health};
use crate::procedure::maintenance::undo_trials;
use crate::procedure::restore::cancel_restores;
use crate::procedure::upgrade::cancel_upgrades;

/// How long a running standby may take to stream again before its commits count as blocked.
const RECONNECTS_WITHIN: Span = Span::secs(1);

/// After a start, the plane waits this long for first reports before it states the cluster's state.
const FIRST_REPORT_WAIT: Span = Span::secs(2);

/// The error of a primary that was promoted in its epoch, but whose server answers that it is
/// starting up or shutting down.
pub(crate) fn connection_refusal(report: &NodeReport) -> Option<&Message> {
    let epoch = report.holding.as_ref()?.epoch;
    let promoted = report.vote.history.iter().any(|h| h.epoch == epoch && h.promoted);
    let closed = promoted && report.resource.state == ResourceState::Starting;
    closed.then_some(&report.resource.trouble)
}

impl Engine {
    /// Updates the verdicts and the cluster state, then advances the failover state machine.
    pub(crate) fn judge(&mut self, decision: &mut DecisionBuilder) {
        if let Some(tool) = self.supervisor() {
            return self.judge_supervised(decision, tool);
        }
        if self.evidence().shares_traffic() {
            self.assessor().update_shares();
        } else {
            let before = (self.durable.epoch, self.durable.holder.clone());
            self.assessor().update_primary();
            self.assessor().record_role(decision, before);
        }
        self.requests().end_hold(decision);
        self.assessor().record_unexpected_changes(decision);
        self.requests().record_unknown_identities(decision);
        self.assessor().update_verdicts(decision);
        self.rollouts().advance_rollout(decision);
        self.assessor().update_cluster_state(decision);
        if self.durable.run.is_some() {
            self.runner().advance(decision);
        } else {
            self.automation().consider(decision);
            self.automation().consider_diversion(decision);
        }
        self.runner().disarm(decision);
        self.routing().unpause(decision);
        self.routing().announce_drains(decision);
        self.pause_for_peer(decision);
        undo_trials(&self.planner(), decision);
        cancel_restores(&self.planner(), decision);
        cancel_upgrades(&self.planner(), decision);
        self.backup_tasks().record_backup_results(decision);
    }
}

impl Assessor<'_> {
    /// Records a new epoch that no run of this plane caused.
    pub(crate) fn record_role(
        &self,
        decision: &mut DecisionBuilder,
        before: (Epoch, Option<Member>),
    ) {
        let (Some(former), Some(holder)) = (before.1, &self.durable.holder) else { return };
        if self.durable.epoch == before.0 || self.durable.run.is_some() {
            return;
        }
        let node = &holder.node;
        let epoch = self.durable.epoch;
        let text = if former.node == *node {
            format!("{node} resumed as primary automatically: epoch {epoch}")
        } else {
            format!(
                "{node} took over in epoch {epoch} from {}, without a plan of this plane",
                former.node
            )
        };
        let facts = EventFacts::RoleTaken { node: node.clone(), has_resumed: former.node == *node };
        let data = facts.added_to(serde_json::Value::Null);
        self.evidence().note(decision, rules::ROLE_TAKEN, node.as_str(), "role", text, data);
    }

    /// Updates the primary from the newest epoch that its winner or a voter reports.
    pub(crate) fn update_primary(&mut self) {
        let mut best: Option<(Epoch, Member)> = None;
        for evidence in self.nodes.values() {
            let Some(report) = &evidence.report else { continue };
            if let Some(holding) = &report.holding
                && best.as_ref().is_none_or(|(epoch, _)| holding.epoch > *epoch)
            {
                best = Some((holding.epoch, report.member.clone()));
            }
            // An unreachable winner is known through its voters.
            if report.vote.won
                && let Some(holder) = &report.vote.holder
                && best.as_ref().is_none_or(|(epoch, _)| report.vote.epoch > *epoch)
            {
                best = Some((report.vote.epoch, holder.clone()));
            }
            // The voter's latest vote may be for a candidate that lost, so check its history too.
            for won in report.vote.history.iter().filter(|entry| entry.won) {
                if best.as_ref().is_none_or(|(epoch, _)| won.epoch > *epoch) {
                    best = Some((won.epoch, won.holder.clone()));
                }
            }
        }
        if let Some((epoch, holder)) = best
            && epoch > self.durable.epoch
            && self.nodes.contains_key(&holder.node)
        {
            self.last_primary.begin_epoch(self.now);
            self.attempts.begin_epoch();
            self.triggers.refusal.clear();
            self.durable.epoch = epoch;
            self.durable.holder = Some(holder);
        }
        if let Some(primary) = self.evidence().primary() {
            let evidence = &self.nodes[&primary];
            if let Some(holding) = evidence.report.as_ref().and_then(|r| r.holding.as_ref()) {
                self.last_primary.sync = Some(holding.sync.clone());
                self.last_primary.warning = holding.durability_warning.clone();
            }
            self.last_primary.seen_healthy |=
                evidence.report.as_ref().is_some_and(|r| r.holding.is_some())
                    && evidence.verdict == Verdict::Healthy;
            if let Some(reported) = evidence
                .last_seen
                .filter(|_| evidence.report.as_ref().is_some_and(|r| r.holding.is_some()))
            {
                self.last_primary.last_writable = reported;
                if let Some(writes) =
                    evidence.report.as_ref().and_then(|r| r.resource.writes.as_ref())
                {
                    self.last_primary.failing_since =
                        writes.failing_for().map(|age| reported - age);
                }
                let open = |r: &NodeReport| r.resource.state == ResourceState::Primary;
                if evidence.report.as_ref().is_some_and(open) {
                    self.last_primary.last_open = Some(reported);
                }
            }
        }
    }

    /// Under `quorum_based`, even a clean step-down counts only once a quorum of voters has the
    /// release.
    fn release_has_quorum(&self) -> bool {
        let Some(holder) = &self.durable.holder else { return false };
        let has = |m: &&NodeEvidence| {
            m.report.as_ref().is_some_and(|r| {
                r.vote.releases.iter().any(|r| r.epoch == self.durable.epoch && r.holder == *holder)
            })
        };
        self.nodes.values().filter(has).count() >= self.evidence().quorum()
    }

    /// What is known about the lease of an unreachable primary.
    fn lease_left(&self) -> LastLease {
        if self.evidence().lease_is_over() {
            return LastLease::Over;
        }
        let reported: Vec<_> = self.evidence().fresh_reports().filter(|r| r.vote.votes).collect();
        let (all, silent) =
            (self.evidence().voters(), self.evidence().voters().saturating_sub(reported.len()));
        // A voter that granted the lease to another node no longer supports this one.
        let holder = self.durable.holder.as_ref();
        let grants =
            |r: &&&NodeReport| r.vote.lease_left > Span::ZERO && r.vote.holder.as_ref() == holder;
        let granted = reported.iter().filter(grants).count();
        if reported.len() - granted > all - self.evidence().quorum() {
            return LastLease::Over;
        }
        let granted = granted > 0;
        if granted && silent < self.evidence().quorum() {
            return LastLease::RunsOut;
        }
        LastLease::MayBeRenewed { silent, voters: all }
    }

    /// Adds a note to a healthy standby whose configuration lacks something that the primary's has.
    fn compare_with_primary(
        &self,
        node: &NodeId,
        primary: Option<&NodeId>,
        why: NodeReason,
    ) -> NodeReason {
        let serving = |n: &NodeId| {
            self.nodes.get(n)?.report.as_ref().and_then(|r| r.resource.serving.as_ref())
        };
        let (Some(own), theirs) = (serving(node), primary.and_then(serving)) else { return why };
        let mut list = match why {
            NodeReason::Well => vec![],
            NodeReason::Warnings { list } => list,
            other => return other,
        };
        let (less, lines) = (own.preloads_less(theirs), own.offers_less(theirs));
        list.extend((!less.is_empty()).then(|| NodeWarning::Preloads { less, node: node.clone() }));
        list.extend((!lines.is_empty()).then(|| NodeWarning::Lacks { lines, node: node.clone() }));
        if list.is_empty() { NodeReason::Well } else { NodeReason::Warnings { list } }
    }

    pub(crate) fn update_verdicts(&mut self, decision: &mut DecisionBuilder) {
        let now = self.now;
        let started = self.plane.started;
        let primary = self.evidence().primary();
        let released = self.evidence().is_released()
            && (self.policy.strategy != Strategy::QuorumBased || self.release_has_quorum());
        // Without `require_quorum`, a majority of the reporting observers is enough.
        let needed = if self.policy.require_quorum { self.evidence().quorum() } else { 1 };
        let mut changes = Vec::new();
        let ids: Vec<NodeId> = self.nodes.keys().cloned().collect();
        for node in ids {
            let is_primary = primary.as_ref() == Some(&node);
            let votes = || {
                let votes = observers::votes(self.cluster, self.nodes, &node, now);
                observers::one_a_host(
                    votes,
                    self.cluster,
                    self.plane.plane_host.as_ref().map(|(host, _)| host),
                )
            };
            let (mut verdict, mut why) =
                self.nodes[&node].conclude(now, started, is_primary && released, needed, votes);
            if verdict != Verdict::Failed
                && let Some(lost) = self.evidence().lost_host(&node)
            {
                (verdict, why) = (Verdict::Failed, lost);
            }
            // On a frozen disk, killed processes do not exit, so their agent never releases the lease.
            // Nor does the agent of a paused server.
            let report = self.nodes[&node].report.as_ref();
            if is_primary
                && matches!(why, NodeReason::Hangs { .. } | NodeReason::Lapses { .. })
                && report.is_some_and(|report| report.holding.is_none())
                && self.evidence().lease_is_over()
            {
                verdict = Verdict::Failed;
            }
            // A primary that cannot write loses its lease. A node with a traffic share is failed
            // after the same time.
            let stuck = self.nodes[&node]
                .stuck_since
                .map(|since| now.since(since))
                .filter(|s| *s >= self.cluster.lease);
            if let Some(stuck) = stuck.filter(|_| verdict != Verdict::Failed) {
                (verdict, why) = (Verdict::Failed, NodeReason::Stuck { lasts: stuck });
            }
            if let Some((receives_no_wal, again)) =
                self.sharing().unresponsive_for(&node).filter(|_| !verdict.is_suspect_or_failed())
            {
                let word = if again { Verdict::Degraded } else { Verdict::Failed };
                (verdict, why) = (word, NodeReason::Unresponsive { lasts: receives_no_wal, again });
            }
            // When a partition ends, the reports that it held up arrive first.
            let holding = self.nodes[&node].report.as_ref().and_then(|r| r.holding.as_ref());
            let is_replaced = !is_primary && holding.is_some_and(|h| h.epoch < self.durable.epoch);
            if is_replaced && verdict == Verdict::Healthy && !self.evidence().shares_traffic() {
                let outdated = "its last report is from before it was replaced as primary";
                (verdict, why) = (Verdict::Degraded, NodeReason::Text(outdated.into()));
            }
            if !is_primary {
                why = self.compare_with_primary(&node, primary.as_ref(), why);
            }
            let evidence = self
                .nodes
                .get_mut(&node)
                .unwrap_or_else(|| unreachable!("ids are the map's own keys"));
            if verdict < evidence.verdict && evidence.is_silent_since_stall(now, started) {
                (verdict, why) = (evidence.verdict, evidence.why.clone());
            }
            if verdict != evidence.verdict {
                changes.push((node.clone(), evidence.verdict, verdict, why.clone()));
            }
            (evidence.verdict, evidence.why) = (verdict, why);
            let usual = health::usual_score(evidence, self.policy, now);
            let least = self.policy.constraints.decision.target_at_least;
            evidence.fit = health::is_fit(evidence.fit, usual, least);
            let least = self.policy.constraints.failback.score_at_least;
            let healthy = verdict == Verdict::Healthy
                && health::is_fit(evidence.well_since.is_some(), usual, least);
            evidence.well_since = if healthy { evidence.well_since.or(Some(now)) } else { None };
        }
        for (node, from, to, why) in changes {
            let text = match why.to_string() {
                why if why.is_empty() => format!("{node}: {} → {}", from.word(), to.word()),
                why => format!("{node}: {} → {}: {why}", from.word(), to.word()),
            };
            let votes: Vec<_> = observers::votes(self.cluster, self.nodes, &node, now);
            let phi = self.nodes[&node].phi_milli(now);
            let data = serde_json::json!({"votes": votes, "phi_milli": phi, "reason": why,
                "node": node, "from": from.word(), "to": to.word()});
            let facts = EventFacts::NodeChanged {
                node,
                from,
                to,
                reason: why.to_string(),
                gist: why.message().gist(),
            };
            let data = facts.added_to(data);
            self.evidence().note(decision, rules::VERDICT, "plane", "verdict", text, data);
        }
    }

    pub(crate) fn update_cluster_state(&mut self, decision: &mut DecisionBuilder) {
        let (state, why) = self.conclude_cluster();
        self.set_cluster_state(decision, state, why);
    }

    pub(crate) fn set_cluster_state(
        &mut self,
        decision: &mut DecisionBuilder,
        state: ClusterState,
        why: StateReason,
    ) {
        if state != *self.state {
            // Record which problem ended; the reason of a healthy cluster is on every screen
            // anyway.
            let over = state == ClusterState::Healthy && *self.state > ClusterState::Healthy;
            let what =
                if over { format!("recovered (was: {})", self.state_why) } else { why.to_string() };
            let text = format!("cluster: {} → {}: {what}", self.state.word(), state.word());
            let from = *self.state;
            let data = serde_json::json!({"reason": why, "from": from.word(), "to": state.word()});
            let gist = if over { "recovered".into() } else { why.message().gist() };
            let facts =
                EventFacts::ClusterChanged { from, to: state, reason: what, gist, remaining: None };
            let data = facts.added_to(data);
            self.evidence().note(decision, rules::CLUSTER_STATE, "plane", "state", text, data);
        }
        (*self.state, *self.state_why) = (state, why);
    }

    /// A rogue primary, or a copy of a node's database, that accepts writes without the lease.
    fn second_writer(&self) -> Option<StateReason> {
        let is_rogue = |r: &NodeReport| {
            matches!(r.data_fault, Some(DataFault::RoguePrimary { .. }))
                && r.resource.state == ResourceState::Primary
        };
        let writer =
            self.evidence().fresh_reports().find(|r| !r.copies.is_empty() || is_rogue(r))?;
        let (node, copy) = (writer.member.node.clone(), writer.copies.first().cloned());
        Some(StateReason::SecondWriter { node, copy })
    }

    fn conclude_cluster(&self) -> (ClusterState, StateReason) {
        if self.nodes.values().all(|m| m.report.is_none()) {
            return (ClusterState::Unknown, StateReason::NoneSeen);
        }
        if self.evidence().shares_traffic() {
            return self.health().conclude_sharing();
        }
        let primary = self.evidence().primary();
        let unreported = || self.nodes.values().any(|m| m.report.is_none());
        // Just after a start, missing reports are not a problem yet.
        if self.now.since(self.plane.started) < FIRST_REPORT_WAIT
            && primary.as_ref().is_none_or(|p| self.nodes[p].report.is_none())
            && unreported()
        {
            return (ClusterState::Unknown, StateReason::NotAllSeen);
        }
        let unowned = |m: &&NodeEvidence| m.report.as_ref().is_some_and(|r| r.beside == "primary");
        let beside =
            self.nodes.iter().find(|(_, m)| unowned(m) && !m.verdict.is_suspect_or_failed());
        if let Some((node, _)) = beside.filter(|_| primary.is_none()) {
            return (ClusterState::Unknown, StateReason::NotOwned { node: node.clone() });
        }
        let Some(primary) = primary else {
            return (ClusterState::Critical, StateReason::NoHolder);
        };
        let evidence = &self.nodes[&primary];
        let sees = |of: &NodeId| {
            observers::votes(self.cluster, self.nodes, of, self.now).iter().any(|(_, sees)| *sees)
        };
        // A plane that started during a partition knows no less than one that lost the primary in it.
        let is_unseen = evidence.why == NodeReason::NeverSeen
            && sees(&primary)
            && self.lease_left() != LastLease::Over;
        let is_suspect = evidence.verdict == Verdict::Suspect || is_unseen;
        // A suspect primary must not hide another writable server.
        if let Some(why) = self.second_writer().filter(|_| is_suspect) {
            return (ClusterState::Critical, why);
        }
        let grant_duration = quorate_lease::Terms::for_duration(self.cluster.lease).promise();
        let unseen = evidence.age(self.now).filter(|age| *age > grant_duration && !sees(&primary));
        if let Some(age) = unseen.filter(|_| evidence.verdict == Verdict::Suspect) {
            return (ClusterState::Unknown, StateReason::Unseen { node: primary, age });
        }
        if let Some(why) = self.redis().hung_redis(&primary) {
            let why = message!("Redis on {primary} accepts no writes").because(why);
            return (ClusterState::Critical, StateReason::Text(why));
        }
        let is_paused = evidence.report.as_ref().is_some_and(|report| report.vote.is_paused);
        if is_paused && self.evidence().has_fresh_report(&primary) {
            return self.conclude_without_lease(primary);
        }
        if is_suspect {
            // If its agent still reports, it is the server that does not respond.
            let because = self.evidence().has_fresh_report(&primary).then(|| evidence.why.clone());
            return (ClusterState::Degraded, StateReason::Suspect { node: primary, because });
        }
        // An agent that has just restarted has not checked its server yet, which goes on under the lease.
        let was_serving = matches!(*self.state, ClusterState::Healthy | ClusterState::Degraded);
        if evidence.why == NodeReason::NotChecked
            && was_serving
            && self.evidence().has_fresh_report(&primary)
            && !self.evidence().lease_is_over()
        {
            let because = Some(NodeReason::Text("its agent has restarted".into()));
            return (ClusterState::Degraded, StateReason::Suspect { node: primary, because });
        }
        let holding = evidence
            .report
            .as_ref()
            .filter(|r| r.holding.is_some() && !evidence.verdict.is_suspect_or_failed());
        let Some(report) = holding else {
            return self.conclude_without_lease(primary);
        };
        if let Some(message) = connection_refusal(report) {
            let message = message.to_owned();
            return (
                ClusterState::Critical,
                StateReason::LetsNobodyIn { node: primary, reported: message },
            );
        }
        if let Some(why) = self.second_writer() {
            return (ClusterState::Critical, why);
        }
        if matches!(report.resource.state, ResourceState::Standby | ResourceState::Starting) {
            return (ClusterState::Critical, StateReason::NotPromoted { node: primary });
        }
        if let Some(why) = self.waiting_commits(&primary, report) {
            return (ClusterState::Critical, why);
        }
        self.conclude_with_lease(primary, report)
    }

    /// The primary has failed, or does not report a lease.
    fn conclude_without_lease(&self, primary: NodeId) -> (ClusterState, StateReason) {
        let evidence = &self.nodes[&primary];
        // Only a fresh report describes the current state.
        let speaks = self.evidence().has_fresh_report(&primary);
        let confirms_it = speaks
            && evidence.report.as_ref().is_some_and(|r| {
                r.holding.is_none() || matches!(r.resource.state, ResourceState::Stopped(_))
            });
        if evidence.verdict == Verdict::Failed && !confirms_it {
            // The plane cannot reach the primary, but its voters may, and its lease may be
            // valid.
            let lease = self.lease_left();
            return (ClusterState::Critical, StateReason::Failed { node: primary, lease });
        }
        // Repeat what the agent reported, without claiming that it still holds. A running
        // server may accept writes until its lease expires, a stopped one or a standby may have
        // been promoted since, and another node may have won unnoticed.
        let claims = |r: &NodeReport| {
            let itself = r.vote.holder.as_ref() == Some(&r.member) && !r.vote.released;
            itself && r.vote.epoch > self.durable.epoch
        };
        let another = |r: &NodeReport| self.durable.holder.as_ref().is_some_and(|h| *h != r.member);
        let vote_is_of_now =
            |r: &NodeReport| (r.vote.epoch, r.vote.won) >= (self.durable.epoch, true);
        let report = evidence.report.as_ref().filter(|_| speaks);
        let writes = match report.map(|r| (&r.resource.state, r)) {
            Some((ResourceState::Standby, _)) => LastWrites::Standby,
            Some((ResourceState::Starting, _)) => LastWrites::Starting,
            Some((
                ResourceState::None | ResourceState::Stopped(_) | ResourceState::Rebuilding,
                r,
            )) if another(r) || vote_is_of_now(r) && !claims(r) => LastWrites::Stopped,
            Some((_, report)) if report.vote.is_paused => LastWrites::Over,
            _ if self.evidence().lease_is_over() => LastWrites::Over,
            _ => LastWrites::Until,
        };
        let message = report.map_or(String::new(), |r| r.complaint.clone());
        let why = StateReason::NoLease { node: primary, writes, reported: message };
        (ClusterState::Critical, why)
    }

    /// Why commits wait, if too few standbys acknowledge them.
    fn waiting_commits(&self, primary: &NodeId, report: &NodeReport) -> Option<StateReason> {
        // Use the synchronous set in effect; the cluster file may not be applied yet.
        let sync = report.holding.as_ref().map(|h| h.sync.clone()).unwrap_or_default();
        let in_force = sync.k;
        let confirms = |node: &NodeId| sync.members.iter().any(|m| m.node == *node);
        let streaming =
            report.resource.standbys.iter().filter(|s| s.streams() && confirms(&s.node));
        let (stalled, confirming): (Vec<_>, Vec<_>) =
            streaming.map(|s| &s.node).partition(|node| report.resource.stalled.contains(node));
        let confirming = confirming.len();
        let durability_warnings = report.holding.as_ref().map(|h| &h.durability_warning);
        let unaccounted = |why: &Message| Unaccounted { node: primary.clone(), why: why.clone() };
        // A change of its settings makes a standby reconnect, which no client notices.
        let is_recent = |since: Timestamp| self.now.since(since) < RECONNECTS_WITHIN;
        let runs = |r: &&NodeReport| {
            confirms(&r.member.node)
                && r.resource.state == ResourceState::Standby
                && r.resource.last_error().is_none()
        };
        let reconnects = self.nodes[primary].lacks_standby_since.is_some_and(is_recent)
            && stalled.is_empty()
            && self.evidence().fresh_reports().filter(runs).count() >= in_force;
        if confirming < in_force && !reconnects {
            let comes = |r: &&NodeReport| {
                let state = &r.resource.state;
                matches!(state, ResourceState::Starting | ResourceState::Rebuilding)
                    && r.resource.setback.is_none()
            };
            let coming = self.evidence().fresh_reports().find(comes);
            // A warning inherited from the previous epoch does not mean that commits skip the wait,
            // and neither does a wait that a client has given up.
            let own =
                durability_warnings.filter(|d| d.why != d.inherited).and_then(|d| d.why.as_ref());
            let own = own.filter(|why| !why.is(Kind::CancelledWait));
            let why = StateReason::CommitsWait {
                streaming: confirming,
                needed: in_force,
                stalled: stalled.into_iter().cloned().collect(),
                coming: coming.map(|r| (r.member.node.clone(), r.resource.state.word().to_owned())),
                unaccounted: own.map(unaccounted),
            };
            return Some(why);
        }
        None
    }

    /// The primary holds its lease, and has the standbys that commits need.
    fn conclude_with_lease(
        &self,
        primary: NodeId,
        report: &NodeReport,
    ) -> (ClusterState, StateReason) {
        let durability_warnings = report.holding.as_ref().map(|h| &h.durability_warning);
        let warning = durability_warnings.and_then(|d| d.why.as_ref());
        let unaccounted = |why: &Message| Unaccounted { node: primary.clone(), why: why.clone() };
        if let Some(why) = self.redis().redis_outage(&primary) {
            return (ClusterState::Critical, StateReason::Text(why));
        }
        if let Some(why) = self.health().fewer_acknowledge(report) {
            return (ClusterState::Degraded, why);
        }
        if let Some(blocked) = &report.resource.blocked {
            let state = match blocked {
                Blocked::ReadOnly { .. } | Blocked::Rejected { .. } => ClusterState::Critical,
                Blocked::Waiting { .. } | Blocked::Database { .. } | Blocked::Full { .. } => {
                    ClusterState::Degraded
                }
            };
            return (state, StateReason::Blocked { node: primary, blocked: blocked.clone() });
        }
        if let Some(why) = self.health().misplaced(&primary) {
            return (ClusterState::Degraded, why);
        }
        if let Some(why) = self.health().storage_problem() {
            return (ClusterState::Degraded, why);
        }
        if let Some(lost) = self.health().lost_protection(report) {
            let own =
                durability_warnings.filter(|d| d.why != d.inherited).and_then(|d| d.why.as_ref());
            let nodes = self.health().unhealthy_nodes().map(|node| node.message());
            let own = own.map(|why| unaccounted(why).message());
            let all = [lost.message()].into_iter().chain(own).chain(nodes);
            return (ClusterState::Degraded, StateReason::Text(all.collect()));
        }
        if let Some(why) = warning {
            return (ClusterState::Degraded, StateReason::Unaccounted(unaccounted(why)));
        }
        let list: Vec<Problem> = self
            .health()
            .unhealthy_nodes()
            .chain(self.health().undeclared_voters())
            .chain(self.health().expiring_certificate())
            .chain(self.health().plane_disk_warning())
            .chain(self.ranking().no_failover_now(&primary))
            .collect();
        let warnings = self.health().warnings(&primary);
        if !warnings.is_empty() {
            let all = warnings.iter().map(|one| &one.problem).chain(&list);
            (ClusterState::Degraded, StateReason::Text(all.map(Problem::message).collect()))
        } else if list.is_empty() && !self.evidence().database().durable_writes {
            (ClusterState::Healthy, StateReason::Text("all nodes are healthy".into()))
        } else if list.is_empty() {
            (ClusterState::Healthy, StateReason::Well)
        } else {
            (ClusterState::Degraded, StateReason::Unwell { list })
        }
    }
}

impl<'a> Evidence<'a> {
    /// The primary of the newest known epoch; it may be dead.
    pub(crate) fn primary(&self) -> Option<NodeId> {
        // Ignore a node that was removed from the cluster file.
        self.durable.holder.as_ref().map(|h| h.node.clone()).filter(|n| self.nodes.contains_key(n))
    }

    /// Whether the primary stepped down, according to its own report or any voter's.
    pub(crate) fn is_released(&self) -> bool {
        self.durable.holder.as_ref().is_some_and(|holder| self.released(self.durable.epoch, holder))
    }

    /// Whether a quorum of voters is reporting, and none of them has granted an unexpired lease.
    pub(crate) fn lease_is_over(&self) -> bool {
        let voters = || self.fresh_reports().filter(|r| r.vote.votes);
        voters().count() >= self.quorum() && voters().all(|r| r.vote.lease_left == Span::ZERO)
    }

    /// The release of that epoch, if any voter has it.
    fn release(&self, epoch: Epoch, holder: &Member) -> Option<&'a ReleaseNotice> {
        let reports = self.nodes.values().filter_map(|m| m.report.as_ref());
        let gives_back =
            |r: &&ReleaseNotice| r.epoch == epoch && r.holder == *holder || r.covers(epoch, holder);
        reports.flat_map(|r| &r.vote.releases).find(gives_back)
    }

    /// Whether any voter has the release of that epoch.
    pub(crate) fn released(&self, epoch: Epoch, holder: &Member) -> bool {
        self.release(epoch, holder).is_some()
    }

    /// Whether the last winner reported that it wrote nothing in its epoch.
    pub(crate) fn is_unwritten(&self) -> bool {
        let holder = self.durable.holder.as_ref();
        let message = holder.and_then(|holder| self.release(self.durable.epoch, holder));
        message.is_some_and(|release| !release.promoted)
    }
}

impl Health<'_> {
    /// Whether the primary's commits wait for fewer standbys than `cluster.yaml` asks for.
    pub(super) fn fewer_acknowledge(&self, primary: &NodeReport) -> Option<StateReason> {
        let (sync, node) = (&primary.holding.as_ref()?.sync, &primary.member.node);
        let wanted = self.cluster.synchronous_standbys.min(sync.members.len());
        (sync.k < wanted).then(|| StateReason::FewerConfirm {
            needed: sync.k,
            wanted,
            node: node.clone(),
        })
    }

    /// Whether the primary is in a region that its data may not be written in.
    pub(super) fn misplaced(&self, primary: &NodeId) -> Option<StateReason> {
        let check = self.limits().residency(self.cluster.node(primary)?).0.filter(|c| !c.passed)?;
        let (found, allowed) = (check.value.into(), check.limit.into());
        Some(StateReason::Misplaced { node: primary.clone(), found, allowed })
    }

    /// The first voter that cannot persist its vote, or else the first node that is low on disk
    /// space.
    pub(crate) fn storage_problem(&self) -> Option<StateReason> {
        let speak = || {
            let speaks = |m: &NodeEvidence| !m.verdict.is_suspect_or_failed();
            let evidence = self.nodes.iter().filter(move |(_, m)| speaks(m));
            evidence.filter_map(|(node, m)| Some((node, m.report.as_ref()?)))
        };
        let mute = speak().find(|(_, r)| r.cannot_save());
        if let Some((node, report)) = mute {
            let node = node.clone();
            let message = report.complaint.clone();
            return Some(StateReason::CannotSave { node, reported: message });
        }
        let least = self.policy.constraints.disk_free_min;
        let tight = speak().find(|(_, r)| !r.disks.is_empty() && !disk_space::enough(r, least));
        tight.map(|(node, report)| {
            let space = disk_space::tightest(report, least);
            let (found, wanted) = (space.found(), space.wanted());
            StateReason::ShortOfSpace { node: node.clone(), found, wanted }
        })
    }

    /// Nodes that are not healthy.
    pub(crate) fn unhealthy_nodes(self) -> impl Iterator<Item = Problem> {
        let unhealthy = self.nodes.iter().filter(|(_, m)| m.verdict != Verdict::Healthy);
        unhealthy.map(|(node, m)| Problem::Node { node: node.clone(), verdict: m.verdict })
    }

    /// Voters that were removed from the cluster file but are still in the voter set.
    pub(crate) fn undeclared_voters(&self) -> Option<Problem> {
        let holder = self.evidence().fresh_reports().find(|r| r.holding.is_some())?;
        let strange = |m: &&Member| self.cluster.node(&m.node).is_none();
        let nodes: Vec<NodeId> =
            holder.vote.members.iter().filter(strange).map(|m| m.node.clone()).collect();
        (!nodes.is_empty()).then_some(Problem::Undeclared { nodes })
    }
}
