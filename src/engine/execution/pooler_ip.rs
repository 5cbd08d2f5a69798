//! The poolers' address, as the agents report it. They move it on their own, and need only be told of drains.

use std::net::Ipv4Addr;

use quorate_model::NodeId;
use quorate_model::command::{Command, Instruction};
use quorate_model::message::{Message, message};
use quorate_model::pooler_ip::{AddressReport, Reach, reach_of};
use quorate_model::route::{Route, RouteState, RouteStatus};

use crate::decision::DecisionBuilder;
use crate::handlers::Routing;

impl<'a> Routing<'a> {
    fn address_report(&self, route: &Route, node: &NodeId) -> Option<&'a AddressReport> {
        let report = self.evidence().fresh_reports().find(|report| report.member.node == *node)?;
        report.routes.get(&route.name)?.address.as_ref()
    }

    /// The poolers' addresses that this node has.
    pub(crate) fn addresses_on(&self, node: &NodeId) -> impl Iterator<Item = Ipv4Addr> + use<> {
        let is_here =
            |route: &&Route| self.address_report(route, node).is_some_and(|it| it.is_held);
        let routes = self.cluster.routes.iter().filter(is_here);
        Vec::from_iter(routes.filter_map(Route::ip).map(|ip| ip.address)).into_iter()
    }

    /// `None` if the route has no such address. It works if the pooler of its host does, and other hosts reach it.
    pub(super) fn address_status(
        &self,
        route: &Route,
        primary: Option<&NodeId>,
    ) -> Option<RouteStatus> {
        let address = route.pooler()?.ip.as_ref()?.address;
        let reports = Vec::from_iter(route.nodes.iter().map(|it| self.address_report(route, it)));
        let holds =
            |(_, report): &(_, &Option<&AddressReport>)| report.is_some_and(|it| it.is_held);
        let holder = route.nodes.iter().zip(&reports).find(holds);
        let own_problem = holder.and_then(|(_, report)| report.as_ref()?.problem.clone());
        let holder = holder.map(|(node, _)| node);
        let reach = holder.and_then(|node| reach_of(node, reports.iter().flatten().copied()));
        let problems =
            Option::<Vec<_>>::from_iter(reports.iter().map(|it| it.as_ref()?.problem.as_ref()));
        let (state, why) = match (holder, problems.as_deref()) {
            // The pooler's own row says what is wrong with it.
            (Some(_), _) => match self.route_status(route, holder, primary).state {
                RouteState::Routed if let Some(why) = own_problem => (RouteState::Failed, why),
                RouteState::Routed if reach == Some(Reach::Untested) => {
                    let port = route.client.port;
                    let why = message!("no agent can connect to another host's port {port}");
                    (
                        RouteState::Unknown,
                        why.hint("let the firewalls admit the route's hosts there"),
                    )
                }
                state @ (RouteState::Routed | RouteState::Unknown) => (state, Message::default()),
                _ => (RouteState::Updating, Message::default()),
            },
            (None, Some([first, ..])) => (RouteState::Failed, (*first).clone()),
            (None, _) if reports.contains(&None) => {
                (RouteState::Unknown, "no agent that reports has it".into())
            }
            (None, _) => (RouteState::Updating, Message::default()),
        };
        let kind = RouteStatus::POOLER_IP.into();
        Some(RouteStatus { name: address.to_string(), kind, node: holder.cloned(), state, why })
    }

    /// An agent keeps this only in memory, so it is told whenever its report differs.
    pub(crate) fn announce_drains(&self, decision: &mut DecisionBuilder) {
        if self.cluster.routes.is_empty() {
            return;
        }
        for report in self.evidence().fresh_reports() {
            let node = &report.member.node;
            let is_drained = self.durable.draining.contains_key(node);
            let mut addresses = report.routes.values().flat_map(|route| &route.address);
            if addresses.any(|own| own.is_drained != is_drained) {
                let verb = if is_drained { "drain" } else { "undrain" };
                let id = format!("{}/{verb}/{}", self.cluster.cluster_id, report.sequence);
                decision.repeat(
                    node.clone(),
                    Command { id, instruction: Instruction::Drain { is_drained } },
                );
            }
        }
    }
}
