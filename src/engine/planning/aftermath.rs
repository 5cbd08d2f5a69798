//! Judges the state after a step: whether writes work then, and when. Plans, forecasts and recovery options all ask
//! here. It reads only the reports, which the journal has.

use quorate_model::NodeId;
use quorate_model::ability::{Ability, Aftermath, Impairment};
use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::finding::{Code, FindingId};
use quorate_model::message::{Kind, Message, message};
use quorate_model::observation::{Blocked, NodeReport, ResourceState};
use quorate_model::plan::Plan;
use quorate_model::state::Verdict;
use quorate_model::strain::VolumeState;

use super::footprint::Footprint;
use crate::evidence::disk_space;
use crate::handlers::Planner;

/// A server that has failed to start or to follow this often is assumed to need an operator.
const SETBACKS_MIN: u32 = 3;

/// What is known of one node before the step.
#[derive(Clone, Debug)]
pub(super) struct Prospect {
    pub(super) node: NodeId,
    pub(super) impairments: Vec<Impairment>,
    /// It runs as a standby without a delay, so it acknowledges at once.
    pub(super) is_prompt: bool,
    pub(super) is_known: bool,
}

/// `is_enough` says whether commits complete on a primary that only those nodes follow.
pub(super) fn judge(
    nodes: &[Prospect],
    (before, footprint): (&NodeId, &Footprint),
    is_enough: impl Fn(&NodeId, &[&NodeId]) -> bool,
) -> Aftermath {
    let primary = footprint.new_primary().unwrap_or(before);
    let needs = |node: &NodeId| {
        // A clone replaces the data, but not the host or its configuration.
        let restarts = footprint.stops(node) && !footprint.clones.contains(node);
        let role = match node == primary {
            true if primary == before => &[][..],
            true => &[Ability::Promote],
            false if primary != before || footprint.stops(node) => {
                &[Ability::Follow, Ability::Acknowledge]
            }
            false => &[Ability::Acknowledge],
        };
        Vec::from_iter(role.iter().copied().chain(restarts.then_some(Ability::Restart)))
    };
    let obstacle = |one: &'_ Prospect| {
        let needs = needs(&one.node);
        one.impairments.iter().position(|it| needs.iter().any(|need| it.prevents(*need)))
    };
    let obstacles = Vec::from_iter(nodes.iter().map(|one| Some(&one.impairments[obstacle(one)?])));
    let all = || nodes.iter().zip(&obstacles);
    if let Some((_, Some(own))) = all().find(|(one, _)| one.node == *primary) {
        return Aftermath::Never {
            why: own.message.clone(),
            first: Some(Box::new((*own).clone())),
        };
    }
    let able = |also: &dyn Fn(&Prospect) -> bool| {
        let standbys = all().filter(|(one, obstacle)| one.node != *primary && obstacle.is_none());
        Vec::from_iter(standbys.filter(|(one, _)| also(one)).map(|(one, _)| &one.node))
    };
    let prompt = able(&|one| one.is_known && one.is_prompt && !footprint.stops(&one.node));
    let (known, possible) = (able(&|one| one.is_known), able(&|_| true));
    let beyond = |more: &[&NodeId], fewer: &[&NodeId]| {
        more.iter().filter(|node| !fewer.contains(node)).map(|node| (*node).clone()).collect()
    };
    if is_enough(primary, &prompt) {
        Aftermath::Works
    } else if is_enough(primary, &known) {
        Aftermath::After(beyond(&known, &prompt))
    } else if is_enough(primary, &possible) {
        Aftermath::Unknown(beyond(&possible, &known))
    } else {
        let mut causes = Vec::from_iter(obstacles.iter().flatten().copied());
        causes.sort_by_key(|one| one.code == Code::NodeDown);
        Aftermath::without_standbys(primary, &causes)
    }
}

/// A clean stop needs a checkpoint, which waits for every volume of the database.
fn cannot_stop_cleanly(report: &NodeReport) -> Option<Message> {
    let node = &report.member.node;
    report.resource.strain.worst_volume().filter(|fault| fault.state > VolumeState::Slow)?;
    let stuck = Impairment::new(Code::VolumeFrozen, node, "");
    Some(message!("the checkpoint of {node} would not end").because(stuck.message))
}

impl Planner<'_> {
    /// The lasting problems that a node's own report shows.
    pub(crate) fn impairments(&self, report: &NodeReport) -> Vec<Impairment> {
        let (node, server) = (&report.member.node, &report.resource);
        let mut all = vec![];
        let mut add = |code, message: Message| all.push(Impairment::new(code, node, message));
        if disk_space::is_database_full(report) {
            add(Code::DiskFull, Message::default());
        }
        if server.strain.stuck_volume().is_some() {
            add(Code::VolumeFrozen, Message::default());
        }
        // A primary that hangs is killed by the role change, and then starts afresh.
        if server.state == ResourceState::Hung && self.evidence().primary().as_ref() != Some(node) {
            add(Code::ServerHung, Message::default());
        }
        let runs = matches!(server.state, ResourceState::Standby | ResourceState::Primary);
        let setbacks = server.setback.as_ref().map_or(0, |setback| setback.times);
        let is_cut_off = server.state == ResourceState::Standby && server.receiving_from.is_none();
        let cannot_write =
            |error: &ServerError| error.host.is_none() && error.kind == ErrorKind::PermissionDenied;
        if is_cut_off && let Some(error) = server.last_error().filter(cannot_write) {
            add(Code::RecoveryFailing, error.reason.into());
        }
        if !runs && setbacks >= SETBACKS_MIN {
            // Without a primary, a standby fails to connect. The step ends that.
            let is_own =
                |error: &ServerError| error.host.is_none() && !error.kind.is_of_connection();
            if let Some(error) = server.last_error().filter(is_own) {
                add(Code::RecoveryFailing, error.reason.into());
            }
        }
        if report.cannot_save() {
            add(Code::CannotVote, Message::default());
        } else if report.is_blank() {
            add(Code::NotVoting, Message::default());
        }
        if let Some(why) = report.unfit().find(|why| why.is(Kind::LoginRefused)) {
            add(Code::PasswordStale, why.clone());
        }
        let serving = server.serving.as_ref().filter(|_| runs);
        if let Some(line) = serving.map(|it| &it.unreadable).filter(|line| !line.is_empty()) {
            add(Code::ConfigurationInvalid, line.into());
        }
        if let Some(blocked @ Blocked::ReadOnly { .. }) = &server.blocked {
            let why = message!("{blocked}")
                .hint(format!("reset default_transaction_read_only on {node}"));
            let refuses = Impairment::new(Code::SuccessorUnfit, node, why);
            all.push(Impairment { keeps_from: &[Ability::Promote], ..refuses });
        }
        // A reload ignores these files, so the server can still be pointed at another primary.
        let rule = serving.map(|it| Message::from(&it.unreadable_rule)).filter(|it| !it.is_empty());
        all.extend(rule.or(server.start_problem.clone()).map(|why| Impairment {
            keeps_from: &[Ability::Restart],
            ..Impairment::new(Code::ConfigurationInvalid, node, why)
        }));
        all
    }

    /// Why the node's running server would not come back after a stop.
    pub(crate) fn cannot_restart(&self, node: &NodeId) -> Option<Message> {
        let report = self.fresh_report(node).filter(|report| report.pids.postmaster.is_some())?;
        let mut all = self.impairments(report).into_iter();
        let first =
            all.find(|one| one.prevents(Ability::Restart) && one.code != Code::RecoveryFailing)?;
        Some(message!("the server of {node} would not start again").because(first.message))
    }

    /// A candidate's lag is measured against the other standbys, which may all have lost the primary.
    fn cannot_catch_up(&self, node: &NodeId) -> Option<Message> {
        // The primary's agent then sends the rest.
        if self.evidence().is_port_blocked(&self.evidence().primary()?) {
            return None;
        }
        let server = &self.fresh_report(node)?.resource;
        let is_cut_off = server.state == ResourceState::Standby && server.receiving_from.is_none();
        let setback =
            server.setback.as_ref().filter(|it| is_cut_off && it.times >= SETBACKS_MIN)?;
        Some(message!("{node} cannot catch up with the primary").because(&setback.what))
    }

    fn prospect(&self, node: &NodeId, primary: &NodeId, lost: &[NodeId]) -> Prospect {
        let report = self.fresh_report(node).filter(|_| !lost.contains(node));
        let mut impairments = report.map_or(vec![], |report| self.impairments(report));
        let is_down =
            lost.contains(node) || report.is_none() && self.nodes[node].verdict == Verdict::Failed;
        if is_down {
            let mut senders =
                self.fresh_report(primary).into_iter().flat_map(|it| &it.resource.standbys);
            let streams =
                !lost.contains(node) && senders.any(|it| it.node == *node && it.streams());
            let code = if streams { Code::AgentSilent } else { Code::NodeDown };
            impairments.push(Impairment::new(code, node, ""));
        }
        let serving = report.and_then(|report| report.resource.serving.as_ref());
        // Each peer is tried at its own pace, and a successor has the roles of the present primary.
        let present = self.evidence().primary();
        let reaches = serving.iter().flat_map(|own| &own.reaches);
        let mut refusals = reaches
            .filter(|it| {
                it.node == *primary || node != primary && Some(&it.node) == present.as_ref()
            })
            .map(|reach| ServerError::of_text(&reach.refused));
        if let Some(error) = refusals.find(|error| error.kind == ErrorKind::LoginRefused) {
            impairments.push(Impairment::new(Code::PasswordStale, node, error.reason));
        }
        let is_standby = report.is_some_and(|it| it.resource.state == ResourceState::Standby);
        Prospect {
            node: node.clone(),
            impairments,
            is_prompt: is_standby && serving.is_none_or(|own| own.apply_delay.is_empty()),
            is_known: report.is_some() || is_down,
        }
    }

    /// The writes after a step with this footprint, if the hosts of `lost` were gone as well.
    pub(crate) fn aftermath(&self, footprint: &Footprint, lost: &[NodeId]) -> Aftermath {
        let is_judged = self.evidence().supervisor().is_none()
            && !self.evidence().shares_traffic()
            && !footprint.replaces_all();
        let Some(before) = self.evidence().primary().filter(|_| is_judged) else {
            return Aftermath::Works;
        };
        let primary = footprint.new_primary().unwrap_or(&before);
        let nodes = self.cluster.voting_data_nodes();
        let nodes = Vec::from_iter(nodes.map(|node| self.prospect(&node.node_id, primary, lost)));
        let waits = self.evidence().database().durable_writes;
        judge(&nodes, (&before, footprint), |primary, standbys| {
            !waits || !self.lacks_standbys(primary, standbys)
        })
    }

    pub(crate) fn aftermath_of(&self, plan: &Plan) -> Aftermath {
        self.aftermath(&self.evidence().procedure(plan).footprint(self, plan), &[])
    }

    /// While there is no primary: the problem on a host that answers, without whose remedy no role change brings
    /// the writes back.
    pub(crate) fn obstacle_to_recovery(&self) -> Option<FindingId> {
        let reports = || self.evidence().fresh_reports();
        let serves = |report: &NodeReport| {
            report.holding.is_some() && report.resource.state == ResourceState::Primary
        };
        if reports().any(serves) {
            return None;
        }
        let voters = reports().filter(|report| report.vote.votes).count();
        let unable = reports().find(|report| report.cannot_save());
        if let Some(report) = unable.filter(|_| voters < self.evidence().quorum()) {
            return Some(Code::CannotVote.about(&report.member.node).id());
        }
        let targets = self.cluster.voting_data_nodes().map(|node| &node.node_id);
        let mut obstacles = vec![];
        for target in targets.filter(|node| self.fresh_report(node).is_some()) {
            let Aftermath::Never { first, .. } =
                self.aftermath(&Footprint::of_failover(target), &[])
            else {
                return None;
            };
            obstacles.extend(first.filter(|one| self.fresh_report(&one.node).is_some()));
        }
        let first = obstacles.first()?;
        Some(first.code.about(&first.node).id())
    }

    /// Why a change that no failure forces must not be made: it would stop writes that work now, or stop a
    /// server only to restart it, which would fail.
    pub(crate) fn harm(&self, plan: &Plan) -> Option<Message> {
        let mut restarted = plan.maintenance.iter().flat_map(|wanted| &wanted.restarts);
        // The new values may be what corrects the files.
        let is_only_restart = plan.maintenance.iter().all(|wanted| wanted.changes.is_empty());
        if let Some(why) =
            restarted.find_map(|node| self.cannot_restart(node)).filter(|_| is_only_restart)
        {
            return Some(why);
        }
        let primary = self.evidence().fresh_reports().find(|report| report.holding.is_some());
        let fails = |it: &NodeReport| {
            it.resource.writes.as_ref().and_then(|own| own.failing_for()).is_some()
        };
        let works = primary.is_some_and(|primary| !fails(primary))
            && self.aftermath(&Footprint::none(), &[]).warning().is_none();
        let footprint = self.evidence().procedure(plan).footprint(self, plan);
        let is_chosen = plan.kind.is_planned() && !footprint.stops.is_empty();
        let is_stopped = |own: &&NodeReport| {
            is_chosen && footprint.stops(&own.member.node) && !footprint.replaces_all()
        };
        if let Some(why) = primary.filter(is_stopped).and_then(cannot_stop_cleanly) {
            return Some(why);
        }
        // Only its own saved vote can show that a Redis is read-only, because no write waits for a replica.
        if let Some(own) = primary.filter(is_stopped)
            && own.cannot_save()
            && !self.evidence().database().durable_writes
        {
            let node = &own.member.node;
            let why = message!("{node} cannot save its vote, so no node could take over from it");
            return Some(why.hint(format!("make the state directory of {node} writable")));
        }
        let successor = footprint.new_primary().filter(|_| is_chosen && works);
        if let Some(why) = successor.and_then(|node| self.cannot_catch_up(node)) {
            return Some(why);
        }
        match self.aftermath(&footprint, &[]) {
            Aftermath::Never { why, .. } if is_chosen && works => {
                Some(message!("writes would stop").because(why))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
#[path = "aftermath_tests.rs"]
mod tests;
