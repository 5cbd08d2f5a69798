//! The steps that take clients along: pausing the poolers, and waiting for the routes. The agents make the
//! updates on their own; the engine only compares their reports with the primary.

use quorate_model::command::{Command, Instruction};
use quorate_model::link::{Diversion, PeerPooler};
use quorate_model::message::{Message, message};
use quorate_model::plan::{PlanKind, Step, StepKind};
use quorate_model::route::{Pause, Route, RouteReport, RouteState, RouteStatus};
use quorate_model::state::Verdict;
use quorate_model::wording::{Progress, joined};
use quorate_model::{NodeId, Span, freshness, rules};

use super::run::step_id;
use crate::Run;
use crate::decision::DecisionBuilder;
use crate::handlers::Routing;
use crate::procedure::StepStatus;

/// The time for commands and reports, on top of a route's own limits.
pub(super) const MARGIN: Span = Span::secs(3);

fn differs<T: PartialEq>(a: Option<T>, b: Option<T>) -> bool {
    a.zip(b).is_some_and(|(a, b)| a != b)
}

/// The step that pauses these poolers, each with its budget.
pub(super) fn pause(kind: PlanKind, to: &NodeId, poolers: Vec<(&String, Span)>) -> Option<Step> {
    let budget = poolers.iter().map(|(_, budget)| *budget).max().filter(|_| kind.is_planned())?;
    let names = joined(poolers.iter().map(|(name, _)| name), ", ");
    Some(Step {
        kind: StepKind::Pause,
        node: to.clone(),
        action: format!("pause PgBouncer ({names}); its clients wait"),
        precondition: "the candidate is prepared".into(),
        verification: format!("every transaction has ended within {budget}"),
        compensation: "resume PgBouncer, and abort the switchover".into(),
        budget: budget + MARGIN,
    })
}

impl<'a> Routing<'a> {
    /// The newest diversion that an agent has reported.
    pub(crate) fn diversion(&self) -> Diversion {
        let reported =
            self.nodes.values().filter_map(|node| node.report.as_ref()?.logical.as_ref());
        reported.map(|logical| &logical.diversion).max().cloned().unwrap_or_default()
    }

    /// The diversion that a node's poolers should follow. An agent that reaches a primary ignores an
    /// automatic one.
    fn followed_by(&self, node: &NodeId) -> Diversion {
        let own = self.evidence().report(node).and_then(|report| report.logical.as_ref());
        match self.diversion() {
            newest if !newest.is_automatic => newest,
            _ => own.map(|own| own.diversion.clone()).unwrap_or_default(),
        }
    }

    /// Whether a pooler is no longer known to be paused for this run.
    pub(crate) fn has_resumed(&self, run: &Run) -> bool {
        !self.unpaused(run).is_empty()
    }

    /// Adds the steps of the cluster's routes to a plan's.
    pub(crate) fn add_route_steps(&self, kind: PlanKind, to: &NodeId, steps: &mut Vec<Step>) {
        if kind != PlanKind::Diversion && self.diversion().to.is_some() {
            return;
        }
        let routes = &self.cluster.routes;
        let poolers =
            routes.iter().filter_map(|route| Some((&route.name, route.pooler()?.pause_budget)));
        steps.extend(pause(kind, to, poolers.collect()));
        let (action, precondition, verification) = match self.evidence().is_service() {
            true => (
                "set HAProxy's weights".into(),
                "the shares are in effect",
                "the weights are read back, and a request through HAProxy succeeds",
            ),
            false => (
                format!("route clients to {to}"),
                "the candidate is promoted",
                "each update is read back, and a write through it reaches the new primary",
            ),
        };
        steps.extend(routes.iter().map(|route| route.timeout).max().map(|budget| Step {
            kind: StepKind::Route,
            node: to.clone(),
            action: format!("{action} ({})", joined(routes.iter().map(|route| &route.name), ", ")),
            precondition: precondition.into(),
            verification: verification.into(),
            compensation: match self.evidence().is_service() {
                true => "none: the agents keep trying".into(),
                false => "none: the promotion stands, and the agents keep trying".into(),
            },
            budget: budget + MARGIN,
        }));
        steps.sort_by_key(|step| step.kind);
    }

    fn route_report(&self, route: &Route, node: &NodeId) -> Option<&'a RouteReport> {
        self.evidence().report(node)?.routes.get(&route.name)
    }

    /// A node that has failed is not waited for, unless it is the route's only one.
    fn awaited(&self, route: &'a Route, run: &'a Run) -> Vec<&'a NodeId> {
        let all = route.updaters(&run.plan.to.node);
        // Without a quorum of observers, no node is declared failed.
        let is_lost = run.plan.is_automatic_diversion();
        let is_gone = |node: &NodeId| {
            (is_lost || self.nodes.get(node).is_none_or(|n| n.verdict == Verdict::Failed))
                && !self.evidence().has_fresh_report(node)
        };
        let live: Vec<_> = all.iter().filter(|node| !is_gone(node)).collect();
        if live.is_empty() { all.iter().collect() } else { live }
    }

    fn route_state(
        &self,
        route: &Route,
        node: &NodeId,
        primary: Option<&NodeId>,
    ) -> (RouteState, Message) {
        if self
            .nodes
            .get(node)
            .and_then(|n| n.age(self.now))
            .is_none_or(|age| age > freshness::AGENT)
        {
            return (RouteState::Unknown, "its agent does not report".into());
        }
        let report = self.route_report(route, node);
        if report.is_none() && self.durable.run.is_none() {
            let why = message!("its agent does not know this route");
            return (RouteState::Failed, why.hint("copy cluster.yaml there, and restart it"));
        }
        if matches!(
            report.and_then(|r| r.pause.as_ref()),
            Some((_, Pause::Draining | Pause::Paused))
        ) {
            return (RouteState::Paused, Message::default());
        }
        let diversion = self.followed_by(node);
        let report = report.filter(|report| report.diversion == diversion);
        if report.is_some_and(|report| report.is_overdue && matches!(report.result, Some(Ok(_)))) {
            return (RouteState::Updating, "its check does not return".into());
        }
        // The agent has compared the test write with the peer's primary.
        match report.filter(|_| diversion.to.is_some()).and_then(|report| report.result.as_ref()) {
            Some(Ok(_)) => return (RouteState::Routed, Message::default()),
            Some(Err(why)) => return (RouteState::Failed, why.clone()),
            None => {}
        }
        let current = report.filter(|r| r.to.as_ref() == primary && r.epoch >= self.durable.epoch);
        match (
            current.and_then(|report| report.result.as_ref()),
            primary.and_then(|primary| self.evidence().report(primary)),
        ) {
            (Some(Err(why)), _) => (RouteState::Failed, why.clone()),
            (Some(Ok(_)), _) if self.evidence().is_service() => {
                (RouteState::Routed, Message::default())
            }
            (Some(Ok(written)), Some(expected)) => {
                let timeline = Some(expected.resource.position.timeline);
                match differs(written.system, expected.data.system)
                    || differs(written.timeline, timeline)
                {
                    true => (
                        RouteState::Failed,
                        message!(
                            "the test write reached a server other than {}",
                            expected.member.node
                        ),
                    ),
                    false => {
                        let warning = current.and_then(|report| report.warning.clone());
                        (RouteState::Routed, warning.unwrap_or_default())
                    }
                }
            }
            _ => (RouteState::Updating, Message::default()),
        }
    }

    pub(super) fn route_status(
        &self,
        route: &Route,
        node: Option<&NodeId>,
        primary: Option<&NodeId>,
    ) -> RouteStatus {
        let (state, why) = match (node, primary) {
            (Some(node), _)
                if self.evidence().is_service() || self.followed_by(node).to.is_some() =>
            {
                self.route_state(route, node, None)
            }
            (Some(node), Some(_)) => self.route_state(route, node, primary),
            _ => (RouteState::Unknown, "there is no primary".into()),
        };
        RouteStatus {
            name: route.name.clone(),
            kind: route.kind().into(),
            node: node.cloned(),
            state,
            why,
        }
    }

    /// Every route, once for each agent that updates it.
    pub(crate) fn routes(&self, primary: Option<&NodeId>) -> Vec<RouteStatus> {
        let mut all = vec![];
        for route in &self.cluster.routes {
            all.extend(
                route.nodes.iter().map(|node| self.route_status(route, Some(node), primary)),
            );
            all.extend(route.nodes.is_empty().then(|| self.route_status(route, primary, primary)));
            all.extend(self.address_status(route, primary));
        }
        all
    }

    /// The first route that has failed or has a warning. During a run, the first attempts may fail without harm.
    pub(crate) fn route_warning(&self, primary: &NodeId) -> Option<RouteStatus> {
        let is_wrong =
            |route: &RouteStatus| route.state != RouteState::Unknown && !route.why.is_empty();
        let failed = self.routes(Some(primary)).into_iter().find(is_wrong);
        let is_overdue = |run: &Run| self.now.since(run.step_since) > MARGIN;
        failed.filter(|_| self.durable.run.as_ref().is_none_or(is_overdue))
    }

    pub(crate) fn route_step(&self, run: &Run) -> StepStatus {
        let to = &run.plan.to.node;
        let each = self.cluster.routes.iter().flat_map(|route| {
            self.awaited(route, run)
                .into_iter()
                .map(move |node| self.route_status(route, Some(node), Some(to)))
        });
        let has_stayed = |node: &NodeId| self.followed_by(node) != self.diversion();
        let addresses =
            self.cluster.routes.iter().filter_map(|route| self.address_status(route, Some(to)));
        let open: Vec<_> = each
            .chain(addresses)
            .filter(|route| {
                route.state != RouteState::Routed || route.node.as_ref().is_some_and(has_stayed)
            })
            .collect();
        match open.is_empty() {
            true if self.evidence().is_service() => {
                StepStatus::Done(Progress::Doing { reported: "HAProxy has the new weights".into() })
            }
            true => StepStatus::Done(Progress::Doing {
                reported: format!(
                    "a write through each route reached {}",
                    self.diversion().to.map_or(to.to_string(), |peer| peer.to_string())
                ),
            }),
            false => StepStatus::Running(Progress::Doing { reported: joined(&open, "; ") }),
        }
    }

    /// The poolers that are not paused for this run, each with its agent's last report on that.
    fn unpaused(&self, run: &'a Run) -> Vec<(&'a Route, &'a NodeId, Option<&'a Pause>)> {
        let poolers = self.cluster.routes.iter().filter(|route| route.pooler().is_some());
        let each = poolers.flat_map(|route| {
            self.awaited(route, run).into_iter().map(move |node| {
                let pause = self.route_report(route, node).and_then(|report| report.pause.as_ref());
                (route, node, pause.filter(|(plan, _)| *plan == run.digest).map(|(_, pause)| pause))
            })
        });
        each.filter(|(.., pause)| *pause != Some(&Pause::Paused)).collect()
    }

    /// `others` are the poolers of other clusters that it has to wait for too.
    pub(crate) fn pause_step(&self, run: &Run, others: &[PeerPooler]) -> StepStatus {
        let open = self.unpaused(run);
        let say = |message: String| Progress::Doing { reported: message };
        let is_late = run
            .steps
            .iter()
            .any(|s| s.kind == StepKind::Pause && self.now.since(run.step_since) > s.budget);
        let failure = open.iter().find_map(|(route, node, pause)| match pause {
            Some(Pause::Ended(why)) => {
                Some(format!("cannot pause {} on {node}: {why}", route.name))
            }
            _ => is_late.then(|| format!("cannot pause {}: {node} did not answer", route.name)),
        });
        let others = others.iter().map(|pooler| {
            let pause = pooler.pause.as_ref().filter(|(plan, _)| *plan == run.digest);
            (&pooler.name, pause.map(|(_, pause)| pause))
        });
        let others = Vec::from_iter(others.filter(|(_, pause)| *pause != Some(&Pause::Paused)));
        let failure = failure.or(others.iter().find_map(|(name, pause)| match pause {
            Some(Pause::Ended(why)) => Some(format!("cannot pause {name}: {why}")),
            _ => None,
        }));
        match failure {
            // An unhealthy primary is replaced even if that interrupts clients.
            Some(why) if run.plan.is_by_policy() && run.plan.kind == PlanKind::Switchover => {
                StepStatus::Done(say(why))
            }
            Some(why) => StepStatus::Failed(say(why)),
            None if is_late && let Some((name, _)) = others.first() => StepStatus::Done(say(
                format!("{name} did not answer, so its clients may see errors"),
            )),
            None if open.is_empty() && others.is_empty() => {
                StepStatus::Done(say("no transaction is open; clients wait".into()))
            }
            None => StepStatus::Running(say("waiting for open transactions".into())),
        }
    }

    /// Tells each agent that has not begun to pause its poolers.
    pub(crate) fn send_pause(&self, decision: &mut DecisionBuilder, run: &Run) {
        let waiting = self.unpaused(run).into_iter().filter(|(.., pause)| pause.is_none());
        let nodes: std::collections::BTreeSet<&NodeId> = waiting.map(|(_, node, _)| node).collect();
        let id = format!("{}/{}", step_id(run, StepKind::Pause), run.attempts);
        if run.attempts == 1 && !nodes.is_empty() {
            let text = format!("{}: told to pause PgBouncer (command {id})", joined(&nodes, ", "));
            self.evidence().note(
                decision,
                rules::COMMANDED,
                "plane",
                "command",
                text,
                serde_json::json!({"plan": run.digest.as_str()}),
            );
        }
        let instruction = Instruction::Pause {
            plan: Box::new(run.plan.clone()),
            approvals: run.approvals.clone(),
        };
        for node in nodes {
            decision
                .repeat(node.clone(), Command { id: id.clone(), instruction: instruction.clone() });
        }
    }

    /// Resumes the poolers that are still paused for a plan that has ended. It waits while there is no
    /// primary, because clients would only get errors; the agents have their own limit.
    pub(crate) fn unpause(&self, decision: &mut DecisionBuilder) {
        if self.cluster.routes.is_empty()
            || self.durable.run.is_some()
            || self.evidence().primary().is_none()
        {
            return;
        }
        let Some(ended) =
            self.durable.last_run.as_ref().filter(|run| run.body.epoch == self.durable.epoch)
        else {
            return;
        };
        let is_paused = |route: &RouteReport| matches!(&route.pause, Some((plan, Pause::Draining | Pause::Paused)) if *plan == ended.plan);
        for report in
            self.evidence().fresh_reports().filter(|report| report.routes.values().any(is_paused))
        {
            let id = format!(
                "{}/{}/unpause/{}",
                self.cluster.cluster_id,
                self.durable.epoch,
                ended.plan.short()
            );
            decision.repeat(
                report.member.node.clone(),
                Command { id, instruction: Instruction::Unpause { plan: ended.plan.clone() } },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use crate::tests::armed;
    use quorate_health::Assessed as _;
    use quorate_model::Epoch;
    use quorate_model::fixtures::report;
    use quorate_model::observation::{ArmedStage, Checkpoint};
    use quorate_model::route::Written;
    use quorate_model::state::ClusterState;
    use quorate_model::topology::Strategy;
    use quorate_model::view::Outcome;

    /// A steady cluster with a PgBouncer on n3.
    fn world() -> World {
        let text = "cluster_id: c\nname: C\nregions: [r]\nnodes: [{node_id: n3, hostname: h, role: primary, region: r}]\n\
                    routes: [{name: pool, nodes: [n3], client: {address: 'h:1'}, pgbouncer: {file: f, databases: {a: ''}}}]";
        let mut world = World::steady(Strategy::Automatic);
        world.engine.cluster.routes =
            quorate_config::cluster::parse("c".as_ref(), text).unwrap().routes;
        world
    }

    fn receive_route(world: &mut World, route: RouteReport) {
        let mut reported = report("n3");
        reported.routes.insert("pool".into(), route);
        world.receive(reported);
        world.input(crate::Input::Wakeup);
    }

    #[test]
    fn a_route_works_only_if_its_write_reached_the_current_primary() {
        let state = |epoch, timeline| {
            let (mut world, written) =
                (world(), Written { system: None, timeline: Some(timeline) });
            receive_route(
                &mut world,
                RouteReport {
                    epoch: Epoch(epoch),
                    to: Some("n1".into()),
                    result: Some(Ok(written)),
                    ..Default::default()
                },
            );
            (world.engine.view().routes[0].state, world.engine.view().state)
        };
        assert_eq!(state(2, 2), (RouteState::Routed, ClusterState::Healthy));
        assert_eq!(state(1, 2), (RouteState::Updating, ClusterState::Healthy));
        assert_eq!(state(2, 1), (RouteState::Failed, ClusterState::Degraded));
    }

    #[test]
    fn the_primary_is_stopped_only_after_the_pause_and_a_late_pause_is_undone() {
        for pause in [Pause::Paused, Pause::Draining] {
            let mut world = world();
            world.begin_planned();
            let run = world.engine.snapshot().run.clone().unwrap();
            let (mut primary, asked) = (report("n1"), step_id(&run, StepKind::Checkpoint));
            primary.resource.checkpoint =
                Some(Checkpoint { asked, took: Some(Span::ZERO), failed: String::new() });
            let candidate = armed(report("n2"), &world, ArmedStage::Waiting);
            [primary.clone(), candidate.clone()]
                .into_iter()
                .for_each(|reported| world.receive(reported));
            assert_eq!(world.orders(), ["checkpoint", "arm", "pause"]);
            for _ in 0..60 {
                [primary.clone(), candidate.clone()]
                    .into_iter()
                    .for_each(|reported| world.receive(reported));
                receive_route(
                    &mut world,
                    RouteReport {
                        pause: Some((run.digest.clone(), pause.clone())),
                        ..Default::default()
                    },
                );
                world.pass(100);
            }
            let (is_paused, sent) =
                (pause == Pause::Paused, |order| world.orders().contains(&order));
            assert_eq!((sent("demote"), sent("unpause")), (is_paused, !is_paused));
            assert_eq!(
                world.engine.view().run.as_ref().unwrap().outcome,
                (!is_paused).then_some(Outcome::Aborted)
            );
        }
    }

    #[test]
    fn a_cluster_is_critical_as_soon_as_its_only_route_is_shown_as_failed() {
        let route = |result| RouteReport {
            epoch: Epoch(2),
            to: Some("n1".into()),
            result: Some(result),
            ..Default::default()
        };
        let (mut world, mut failed) = (world(), report("n3"));
        receive_route(&mut world, route(Ok(Written { system: None, timeline: None })));
        failed.routes.insert("pool".into(), route(Err("connection refused".into())));
        world.receive(failed);
        assert_eq!(world.engine.state, ClusterState::Healthy, "the next evaluation is not due");
        let view = world.engine.view().assessed();
        assert_eq!(
            (view.routes[0].state, view.state),
            (RouteState::Failed, ClusterState::Critical)
        );
    }

    #[test]
    fn the_poolers_address_is_shown_on_its_host_which_is_told_of_a_drain() {
        use quorate_model::pooler_ip::AddressReport;
        let mut world = world();
        let quorate_model::route::Method::Pgbouncer(pooler) =
            &mut world.engine.cluster.routes[0].method
        else {
            unreachable!()
        };
        let address = [10, 0, 0, 9].into();
        pooler.ip = Some(quorate_model::route::VirtualIp {
            address,
            interface: "e".into(),
            run_with: vec![],
        });
        let shown = |world: &mut World, address: AddressReport| {
            let (epoch, to, result) = (Epoch(2), Some("n1".into()), Some(Ok(Written::default())));
            receive_route(
                world,
                RouteReport { epoch, to, result, address: Some(address), ..Default::default() },
            );
            let row = &world.engine.view().routes[1];
            (row.state, row.node.clone())
        };
        let unable = AddressReport { problem: Some("no sudo".into()), ..Default::default() };
        assert_eq!(shown(&mut world, unable), (RouteState::Failed, None));
        assert_eq!(shown(&mut world, AddressReport::default()), (RouteState::Updating, None));
        let held = AddressReport { is_held: true, ..Default::default() };
        assert_eq!(shown(&mut world, held.clone()), (RouteState::Routed, Some("n3".into())));
        let unfit = AddressReport { problem: Some("does not listen".into()), ..held.clone() };
        assert_eq!(shown(&mut world, unfit), (RouteState::Failed, Some("n3".into())));
        assert!(world.orders().is_empty());
        shown(&mut world, AddressReport { is_drained: true, ..held });
        assert!(world.orders().contains(&"drain"), "it is not drained");
    }

    #[test]
    fn a_route_that_its_agent_does_not_know_has_failed() {
        let mut world = world();
        world.input(crate::Input::Wakeup);
        let view = world.engine.view();
        assert_eq!(
            (view.routes[0].state, view.state),
            (RouteState::Failed, ClusterState::Degraded)
        );
    }
}
