//! The view that an agent gives when no control plane is reachable: its own and its peers' reports
//! with their ages, and no conclusions beyond what the lease grants prove.

use quorate_model::message::{Message, message};
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::outlook::{Death, IfDied, Next, Outlook, Then};
use quorate_model::readiness::Serving;
use quorate_model::reason::{NodeReason, NodeWarning, StateReason};
use quorate_model::record::ChainVerdict;
use quorate_model::recovery::{Act, Brings, Ground, Keeps, RecoveryOption};
use quorate_model::route::{Route, RouteState, RouteStatus};
use quorate_model::state::{ClusterState, Maker, Verdict};
use quorate_model::topology::{Cluster, Policy, Role, Strategy};
use quorate_model::view::{ClusterView, NodeView, Owner, PhaseView};
use quorate_model::{Epoch, NodeId, Span, WallTime, residency};

/// A report and how old it is.
#[derive(Clone, Debug)]
pub struct LastSeen {
    /// The node's state, as its agent reported it.
    pub report: NodeReport,
    /// The time since the report was received.
    pub age: Span,
}

/// Reports older than this do not describe the current state.
pub const STALE: Span = quorate_model::freshness::PEER;

/// Only a plane compares the routes with the primary.
fn unknown_route(route: &Route) -> RouteStatus {
    RouteStatus {
        name: route.name.clone(),
        kind: route.kind().into(),
        node: None,
        state: RouteState::Unknown,
        why: "not known without a plane".into(),
    }
}

/// Builds the view of the agent on node `me`.
pub fn from_agents(
    cluster: &Cluster,
    policy: &Policy,
    me: &NodeId,
    reported: &[LastSeen],
    made: WallTime,
) -> ClusterView {
    let holder = reported
        .iter()
        .filter(|h| h.age < STALE)
        .filter_map(|h| h.report.holding.as_ref().map(|l| (l.epoch, &h.report)))
        .max_by_key(|(e, _)| *e);
    let primary = holder.map(|(_, report)| report);
    let nodes = node_views(cluster, reported, primary);
    let epoch = reported.iter().map(|h| h.report.vote.epoch).max().unwrap_or(Epoch(0));
    let state = if primary.is_some() { ClusterState::Degraded } else { ClusterState::Unknown };
    let reason = StateReason::NoPlane {
        holder: primary.map(|p| p.member.node.clone()),
        takes_writes: primary.is_some_and(|p| p.resource.state == ResourceState::Primary),
    };
    ClusterView {
        simulated: reported.iter().any(|h| h.report.resource.is_simulated()),
        source: Maker::Agent(me.clone()),
        state,
        why: reason.message(),
        reason,
        phase: PhaseView {
            owner: Owner::NoPlane,
            recovery_options: recovery_options(primary, reported, cluster, policy.strategy),
            ..PhaseView::default()
        },
        epoch,
        primary: primary.map(|p| p.member.node.clone()),
        last_primary: last_holder(reported),
        votes: primary.and_then(|p| p.holding.as_ref()).map_or(0, |h| h.promised_by.len()),
        rpo_bytes: policy.max_loss_bytes.max(policy.max_lag_bytes),
        phi_limits: None,
        nodes,
        outlook: Outlook {
            next: Next::NoPlane { held: primary.is_some() },
            if_primary_died: primary
                .map(|p| p.member.node.clone())
                .or_else(|| last_holder(reported))
                .map_or(IfDied::NotReported, |node| {
                    if !cluster.engine.capabilities().durable_writes {
                        return IfDied::Text(
                            "no plane: no failover; writes stop, and the last ones may be lost"
                                .into(),
                        );
                    }
                    let takes_back = policy.strategy != Strategy::Manual;
                    IfDied::Judged(Box::new(Death {
                        node,
                        failed: primary.is_none(),
                        then: Then::NoPlane { takes_back },
                        host: None,
                        fatal_host: None,
                    }))
                }),
            ..Outlook::default()
        },
        chain: ChainVerdict::Elsewhere,
        routes: cluster.routes.iter().map(unknown_route).collect(),
        rpo_target: None,
        residency_violations: residency::violations(cluster, policy, made),
        ..super::view::blank(cluster, policy, made)
    }
}

/// Each node, from the last report that this agent has of it.
fn node_views(
    cluster: &Cluster,
    reported: &[LastSeen],
    primary: Option<&NodeReport>,
) -> Vec<NodeView> {
    let fresh =
        |node: &NodeId| reported.iter().find(|h| h.report.member.node == *node && h.age < STALE);
    let end = primary.map(|p| p.resource.position);
    cluster
        .nodes
        .iter()
        .map(|node| {
            let any = reported.iter().find(|h| h.report.member.node == node.node_id);
            let report = any.map(|h| h.report.clone());
            let is_primary = primary.is_some_and(|p| p.member.node == node.node_id);
            let role = match node.role {
                Role::Witness => Role::Witness,
                _ if is_primary => Role::Primary,
                Role::Primary | Role::Secondary => Role::Secondary,
            };
            let (verdict, reason) = match (fresh(&node.node_id), any) {
                (Some(h), _) => own_verdict(&h.report),
                (None, Some(h)) => (Verdict::Unknown, NodeReason::Old { age: h.age }),
                (None, None) => (Verdict::Unknown, NodeReason::NeverSeen),
            };
            let lag = end
                .filter(|_| !is_primary)
                .and_then(|end| report.as_ref()?.resource.lag_behind(end));
            NodeView {
                node: node.node_id.clone(),
                declared: node.role,
                non_voting: node.non_voting,
                role,
                place: format!("{}/{}", node.region, node.site),
                address: node.address_for(cluster.engine),
                redis_port: node
                    .redis_port
                    .filter(|_| cluster.engine == quorate_model::DatabaseKind::PostgresRedis),
                verdict,
                why: reason.message(),
                reason,
                phi_milli: 0,
                heartbeat_age: any.map(|h| h.age),
                votes: vec![],
                closed: vec![],
                lag_bytes: lag.filter(|_| node.role != Role::Witness),
                replay_lag_bytes: primary
                    .zip(report.as_ref())
                    .and_then(|(p, r)| r.replay_lag_behind(p))
                    .filter(|_| role == Role::Secondary),
                lag: None,
                lag_history: vec![],
                interval: None,
                health: None,
                share: report
                    .as_ref()
                    .and_then(|r| r.shares.as_ref())
                    .and_then(|s| s.of.get(&node.node_id).copied()),
                capacity: None,
                drained: None,
                server: None,
                report,
            }
        })
        .collect()
}

/// Adds why the planes that the agent reaches have no leader.
pub fn explain(view: &mut ClusterView, why: String) {
    let primary = view
        .primary
        .as_ref()
        .map_or("no known primary".into(), |node| message!("{node} is primary"));
    view.say(
        view.state,
        StateReason::Plane {
            trouble: primary.and(message!("failover is unavailable").because(&why)),
        },
    );
    view.phase.recovery_options.retain(|option| option.act != Act::StartPlane);
    view.failover_unavailable = Some(why);
}

/// The winner of the newest epoch that a voter saw won.
fn last_holder(reported: &[LastSeen]) -> Option<NodeId> {
    let votes = reported.iter().map(|h| &h.report.vote).filter(|v| v.won);
    let newest = votes.max_by_key(|v| v.epoch)?;
    newest.holder.as_ref().map(|h| h.node.clone())
}

/// The manual recovery options when no plane can accept requests.
fn recovery_options(
    primary: Option<&NodeReport>,
    reported: &[LastSeen],
    cluster: &Cluster,
    strategy: Strategy,
) -> Vec<RecoveryOption> {
    let plane = RecoveryOption::new(Act::StartPlane, Ground::NoPlane);
    if primary.is_some() {
        return vec![plane];
    }
    // Commits may have been acknowledged elsewhere without this agent knowing.
    let keeps = last_holder(reported).map(|_| Keeps::Judged);
    let mut options = vec![RecoveryOption { keeps, ..plane }];
    let speaks = |n: &NodeId| reported.iter().any(|h| h.report.member.node == *n && h.age < STALE);
    let all = cluster.nodes.iter().map(|n| &n.node_id);
    let nodes: Vec<NodeId> = all.filter(|n| !speaks(n)).cloned().collect();
    if !nodes.is_empty() {
        let then = match strategy {
            Strategy::Manual => Brings::Asks,
            Strategy::Automatic | Strategy::QuorumBased => Brings::Tries,
        };
        let closed = vec![];
        let dark = nodes.clone();
        let brings = vec![then];
        let start =
            RecoveryOption::new(Act::Start { nodes }, Ground::Silent { closed, dark, brings });
        options.push(RecoveryOption { keeps, ..start });
    }
    options
}

/// The verdict and reason that follow from a node's own report.
pub(crate) fn own_verdict(report: &NodeReport) -> (Verdict, NodeReason) {
    let resource = &report.resource;
    if !report.beside.is_empty() {
        return (Verdict::Degraded, NodeReason::NotOwned { role: report.beside.clone() });
    }
    if let Some(fault) = &report.data_fault
        && !matches!(resource.state, ResourceState::Stopped(_))
    {
        return (Verdict::Degraded, NodeReason::Data { fault: fault.clone() });
    }
    let (state, trouble) = (&resource.state, &resource.trouble);
    let with_cause = |reason: NodeReason| match &resource.setback {
        Some(setback) => NodeReason::Text(reason.message().and(&setback.what)),
        None => reason,
    };
    match state {
        ResourceState::Stopped(evidence) if evidence.is_of_nothing() => {
            (Verdict::Degraded, with_cause(NodeReason::Empty))
        }
        ResourceState::Stopped(evidence) => {
            (Verdict::Failed, with_cause(NodeReason::Stopped { evidence: evidence.clone() }))
        }
        _ if report.vote.is_paused => {
            (Verdict::Suspect, NodeReason::Lapses { reported: report.complaint.clone() })
        }
        ResourceState::Hung => (Verdict::Suspect, NodeReason::Hangs { reported: trouble.clone() }),
        ResourceState::Unknown if trouble.is_empty() => (Verdict::Unknown, NodeReason::NotChecked),
        ResourceState::Unknown => (Verdict::Unknown, NodeReason::Text(trouble.clone())),
        ResourceState::Starting | ResourceState::Rebuilding => {
            let now = if trouble.is_empty() { state.word().into() } else { trouble.clone() };
            let failed = resource.setback.as_ref().filter(|s| s.what != now);
            let before = failed.map_or(Message::default(), |s| s.what.clone());
            (Verdict::Degraded, NodeReason::Comes { now, before })
        }
        ResourceState::Standby | ResourceState::Primary if report.shares.is_some() => {
            (Verdict::Healthy, NodeReason::Well)
        }
        _ => match degraded_reason(report) {
            Some(reason) => (Verdict::Degraded, reason),
            None => (Verdict::Healthy, maintenance_notes(report)),
        },
    }
}

/// The most serious reason why a running node is degraded; `None` if it is healthy.
fn degraded_reason(report: &NodeReport) -> Option<NodeReason> {
    let resource = &report.resource;
    let (runs, standby) =
        (resource.state != ResourceState::None, resource.state == ResourceState::Standby);
    let serving = resource.serving.as_ref();
    if runs && !report.copies.is_empty() {
        return Some(NodeReason::Copies { found: report.copies.clone() });
    }
    if let Some(line) = serving.map(|s| &s.unreadable).filter(|line| runs && !line.is_empty()) {
        return Some(NodeReason::Unreadable { line: line.clone() });
    }
    if let Some(held) = serving.and_then(|s| s.held.clone()).filter(|_| standby) {
        return Some(NodeReason::HeldUp { held });
    }
    if let Some(blocked) = resource.blocked.clone().filter(|_| standby) {
        return Some(NodeReason::WouldRefuse { blocked });
    }
    if runs && !report.unguarded.is_empty() {
        return Some(NodeReason::Unguarded { reported: report.unguarded.clone() });
    }
    if standby && resource.receiving_from.is_none() {
        return Some(NodeReason::FollowsNobody { reported: resource.trouble.clone() });
    }
    if resource.state == ResourceState::Primary && report.holding.is_none() {
        return Some(NodeReason::NoLease);
    }
    if report.cannot_save() {
        return Some(NodeReason::CannotSave { reported: report.complaint.clone() });
    }
    if runs && !resource.refuses.is_empty() {
        return Some(NodeReason::TurnsAway { reported: resource.refuses.clone() });
    }
    let lapses = report.holding.as_ref().is_some_and(|holding| holding.lapses);
    lapses.then(|| NodeReason::Lapses { reported: report.complaint.clone() })
}

/// Saved diverged WAL is reported from this many bytes on.
const DIVERGED_WAL_BYTES_MIN: u64 = 512 << 20;

/// The maintenance notes of a healthy node, if any.
fn maintenance_notes(report: &NodeReport) -> NodeReason {
    let mut list = report
        .resource
        .serving
        .as_ref()
        .map_or(vec![], |s| node_warnings(&report.member.node, &report.resource.version, s));
    if !report.stale.is_empty() {
        list.push(NodeWarning::Stale { files: report.stale.clone() });
    }
    if list.is_empty() { NodeReason::Well } else { NodeReason::Warnings { list } }
}

pub fn node_warnings(node: &NodeId, runs: &str, serving: &Serving) -> Vec<NodeWarning> {
    let mut list: Vec<NodeWarning> =
        serving.archive.iter().cloned().map(NodeWarning::Archive).collect();
    list.extend(serving.slots.iter().filter(|s| s.is_left()).cloned().map(NodeWarning::Slot));
    list.extend(serving.owed.clone().map(NodeWarning::Owes));
    let refused = serving.reaches.iter().find(|reach| !reach.no_session.is_empty());
    // A missing database has its own warning, and pg_hba.conf is not the cause.
    if let Some(reach) = refused.filter(|_| serving.missing_database.is_empty()) {
        list.push(NodeWarning::NoRebuild {
            from: reach.node.clone(),
            reported: reach.no_session.clone(),
        });
    }
    let installed = &serving.installed;
    if !installed.is_empty() && !runs.is_empty() && installed != runs {
        let runs = runs.to_owned();
        let installed = installed.clone();
        list.push(NodeWarning::Replaced { runs, installed, node: node.clone() });
    }
    if !serving.libraries.is_empty() {
        list.push(NodeWarning::Libraries { missing: serving.libraries.clone() });
    }
    if !serving.unreadable_rule.is_empty() {
        list.push(NodeWarning::Rule { line: serving.unreadable_rule.clone() });
    }
    if !serving.unread.is_empty() {
        list.push(NodeWarning::Unread { files: serving.unread.clone() });
    }
    if !serving.restart_for.is_empty() {
        let settings = serving.restart_for.clone();
        let node = node.clone();
        list.push(NodeWarning::Restart { settings, node });
    }
    list.extend(serving.gaps.then_some(NodeWarning::Gaps));
    list.extend(serving.kept_unlogged.clone().map(NodeWarning::Unlogged));
    if serving.diverged >= DIVERGED_WAL_BYTES_MIN {
        list.push(NodeWarning::DivergedWal { bytes: serving.diverged });
    }
    list
}
