//! Leaves a primary that runs, but whose port no standby can reach, as behind a wrong firewall rule.
//!
//! Its agent is reachable, so the change is an ordinary switchover: the successor fetches the last WAL from that agent.

use quorate_model::NodeId;
use quorate_model::error::ErrorKind;
use quorate_model::observation::ResourceState;
use quorate_model::protection::SENDS_LAST_WAL;

use crate::handlers::Evidence;

impl Evidence<'_> {
    /// Whether every voting standby fails to connect to a primary that is open on its own host.
    pub(crate) fn is_port_blocked(&self, primary: &NodeId) -> bool {
        let fresh =
            |node: &NodeId| if self.has_fresh_report(node) { self.report(node) } else { None };
        let is_open = fresh(primary).is_some_and(|own| {
            own.holding.is_some()
                && own.resource.state == ResourceState::Primary
                && own.vote.protocol >= SENDS_LAST_WAL
                && !own.resource.standbys.iter().any(|standby| standby.streams())
        });
        if !is_open || !self.database().fetches {
            return false;
        }
        let others = self.cluster.voting_data_nodes().filter(|node| node.node_id != *primary);
        let mut standbys = others.filter_map(|node| fresh(&node.node_id)).peekable();
        standbys.peek().is_some()
            && standbys.all(|report| {
                let server = &report.resource;
                server.state == ResourceState::Standby
                    && server.receiving_from.is_none()
                    && report.vote.protocol >= SENDS_LAST_WAL
                    && server.last_error().is_some_and(|error| error.kind == ErrorKind::Unreachable)
            })
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::World;
    use quorate_model::error::{ErrorKind, ServerError};
    use quorate_model::fixtures::report;
    use quorate_model::observation::NodeReport;
    use quorate_model::plan::PlanKind;
    use quorate_model::topology::Strategy;

    /// The plan that runs after the standbys have had these errors for so many seconds.
    fn plan_after(seconds: u64, errors: [ErrorKind; 2]) -> Option<PlanKind> {
        let mut world = World::steady(Strategy::Automatic);
        for _ in 0..seconds * 10 {
            let mut reports: [NodeReport; 3] = ["n1", "n2", "n3"].map(report);
            reports[0].resource.standbys.clear();
            for (standby, kind) in reports[1..].iter_mut().zip(errors) {
                standby.resource.receiving_from = None;
                standby.resource.error = Some(ServerError::new(kind, "no connection"));
            }
            for mut report in reports {
                report.vote.protocol = super::SENDS_LAST_WAL;
                world.receive(report);
            }
            world.pass(100);
            if let Some(run) = &world.engine.snapshot().run {
                return Some(run.plan.kind);
            }
        }
        None
    }

    #[test]
    fn only_a_port_that_stays_blocked_for_every_standby_causes_a_switchover() {
        let blocked = [ErrorKind::Unreachable; 2];
        assert_eq!(plan_after(12, blocked), Some(PlanKind::Switchover));
        assert_eq!(plan_after(8, blocked), None);
        assert_eq!(plan_after(12, [ErrorKind::Unreachable, ErrorKind::LoginRefused]), None);
    }
}
