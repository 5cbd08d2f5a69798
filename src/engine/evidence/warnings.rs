//! Conditions that leave every node healthy but need attention, most of them before a role change. They show the cluster
//! as degraded, and decide nothing.

use quorate_model::ability::Aftermath;
use quorate_model::constraints::Promotion;
use quorate_model::finding::{Code, Concern};
use quorate_model::observation::NodeReport;
use quorate_model::readiness::Slot;
use quorate_model::reason::Problem;
use quorate_model::wording::joined;
use quorate_model::{NodeId, Span};

use crate::handlers::{Health, Planner, Ranking};
use crate::planning::footprint::Footprint;

/// Signed plans expire by the wall clock, so clocks that differ by more than this are reported.
const SKEW_MAX: Span = Span::secs(60);

impl Health<'_> {
    /// All current warnings.
    pub(crate) fn warnings(&self, primary: &NodeId) -> Vec<Concern> {
        let ranking = self.ranking();
        let reports =
            || self.evidence().fresh_reports().map(|report| (&report.member.node, report));
        let may_be_primary = |node: &NodeId| {
            node == primary || self.limits().promotion_rule(node) != Promotion::MustNot
        };
        let successors = || reports().filter(|(node, _)| may_be_primary(node));
        let mut all = vec![];
        let mut add = |code: Code, subject: &str, problem| all.push(code.concern(subject, problem));
        for (node, report) in reports() {
            if let Some(skew) = self.clock_skew(report) {
                add(Code::ClockSkew, node.as_str(), skew);
            }
        }
        if let Some((node, report)) = reports().find(|(_, report)| !report.resolver.is_empty()) {
            let error = report.resolver.clone();
            add(Code::DnsFailing, node.as_str(), Problem::Resolver { node: node.clone(), error });
        }
        if let Some((node, report)) = reports().find(|(_, it)| !it.resource.supervisor.is_empty()) {
            let tool = report.resource.supervisor.clone();
            add(
                Code::OtherManager,
                node.as_str(),
                Problem::OtherManager { node: node.clone(), tool },
            );
        }
        for (node, report) in successors() {
            if let Some(why) = report.unfit().next() {
                add(
                    Code::SuccessorUnfit,
                    node.as_str(),
                    Problem::Reported(why.clone().about(node)),
                );
            }
        }
        let voters =
            self.evidence().report(primary).into_iter().flat_map(|report| &report.vote.members);
        if let Some(node) = voters.map(|it| &it.node).find(|it| self.cluster.is_non_voting(it)) {
            add(Code::VotersDiffer, node.as_str(), Problem::StillVoter { node: node.clone() });
        }
        for (code, node, problem) in self.redis().redis_warnings(primary) {
            add(code, node.as_str(), problem);
        }
        if let Some(route) = self.routing().route_warning(primary) {
            add(Code::RouteWarning, "cluster", Problem::Route(route));
        }
        let standbys = self.cluster.voting_data_nodes().map(|node| &node.node_id);
        let uncopied = standbys
            .filter(|node| may_be_primary(node) && self.evidence().has_fresh_report(node))
            .find_map(|node| Some((node, ranking.missing_copies(primary, node)?)));
        if let Some((node, loss)) = uncopied {
            add(Code::SlotNotCopied, node.as_str(), Problem::Loss(loss));
        }
        for (node, _) in successors() {
            if let Some(loss) = ranking.evictions(node) {
                add(Code::SuccessorUnfit, node.as_str(), Problem::Loss(loss));
            }
        }
        if !self.durable.lost_slots.is_empty() {
            let slots = self.durable.lost_slots.iter().cloned().collect();
            add(Code::SlotLeftBehind, "cluster", Problem::SlotsLeftBehind { slots });
        }
        if let Some((node, slot)) = self.slot_against_vacuum(primary) {
            let problem =
                Problem::SlotBlocksVacuum { node: node.clone(), slot, primary: primary.clone() };
            add(Code::SlotBlocksVacuum, node.as_str(), problem);
        }
        let mut servers =
            reports().filter_map(|(node, report)| Some((node, report.resource.serving.as_ref()?)));
        if let Some((node, server)) = servers.find(|(_, it)| !it.missing_database.is_empty()) {
            let database = server.missing_database.clone();
            add(Code::SuccessorUnfit, node.as_str(), Problem::MissingDatabase { database });
        }
        if self.nodes.keys().any(|node| ranking.apply_delay(node).is_some())
            && let Some(best) = ranking.targets(primary, |_| false).first()
            && let Some(standbys) = self.planner().awaited_after_loss(primary, &best.node)
        {
            let problem = Problem::DelayedStandbys { primary: primary.clone(), standbys };
            add(Code::SuccessorUnfit, best.node.as_str(), problem);
        }
        all
    }

    /// An unused slot on a standby that holds back VACUUM on the primary. A copy of one of the primary's
    /// own slots holds back no more than that does.
    fn slot_against_vacuum(&self, primary: &NodeId) -> Option<(NodeId, String)> {
        fn slots(report: &NodeReport) -> impl Iterator<Item = &Slot> {
            report.resource.serving.iter().flat_map(|serving| &serving.slots)
        }
        let theirs = self.evidence().report(primary)?;
        let is_left = |slot: &&Slot| {
            slot.feeds_back && !slot.active && !slots(theirs).any(|other| other.name == slot.name)
        };
        self.evidence().fresh_reports().find_map(|report| {
            Some((report.member.node.clone(), slots(report).find(is_left)?.name.clone()))
        })
    }

    fn clock_skew(&self, report: &NodeReport) -> Option<Problem> {
        let ahead_ms = report.sent.0.saturating_sub(self.wall.0);
        (ahead_ms.unsigned_abs() > SKEW_MAX.as_millis()).then(|| Problem::ClockSkew {
            node: report.member.node.clone(),
            // Whole minutes do not change with every report.
            minutes: (ahead_ms.unsigned_abs() + 30_000) / 60_000,
            is_ahead: ahead_ms > 0,
        })
    }
}

impl<'a> Ranking<'a> {
    fn apply_delay(&self, node: &NodeId) -> Option<&'a str> {
        let serving = self.evidence().report(node)?.resource.serving.as_ref()?;
        Some(serving.apply_delay.as_str()).filter(|delay| !delay.is_empty())
    }
}

impl Planner<'_> {
    /// The delayed standbys that `successor` would need to acknowledge its commits while `primary`
    /// is gone. A delayed standby follows a new primary only after it has replayed all its WAL.
    pub(crate) fn awaited_after_loss(
        &self,
        primary: &NodeId,
        successor: &NodeId,
    ) -> Option<String> {
        let lost = std::slice::from_ref(primary);
        let Aftermath::After(nodes) = self.aftermath(&Footprint::of_failover(successor), lost)
        else {
            return None;
        };
        let delayed = nodes.iter().filter_map(|node| {
            Some(format!(
                "{node} (recovery_min_apply_delay = {})",
                self.ranking().apply_delay(node)?
            ))
        });
        Some(joined(delayed, ", ")).filter(|all| !all.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::World;
    use quorate_model::WallTime;
    use quorate_model::fixtures::report;
    use quorate_model::observation::{NodeReport, ResourceState};
    use quorate_model::outlook::{IfDied, Then};
    use quorate_model::readiness::Serving;
    use quorate_model::state::ClusterState;
    use quorate_model::topology::Strategy;
    use quorate_model::view::ClusterView;

    /// The view after `node` has reported with one change.
    fn view_with(node: &str, change: impl Fn(&mut NodeReport)) -> ClusterView {
        let mut world = World::steady(Strategy::Automatic);
        let mut changed = report(node);
        changed.resource.serving = Some(Serving::default());
        change(&mut changed);
        world.receive(changed);
        world.input(crate::Input::Wakeup);
        world.engine.view().clone()
    }

    fn serving(report: &mut NodeReport) -> &mut Serving {
        report.resource.serving.as_mut().unwrap()
    }

    fn assert_warns(view: &ClusterView, text: &str) {
        assert!(view.state == ClusterState::Degraded && view.why.contains(text), "{}", view.why);
    }

    #[test]
    fn clock_skew_is_a_warning() {
        let with = |ms| view_with("n1", |r| r.sent = WallTime(ms));
        assert_warns(&with(3_600_000), "n1's clock is 60 min ahead of");
        assert_warns(&with(-120_000), "n1's clock is 2 min behind");
        assert_eq!(with(30_000).state, ClusterState::Healthy);
    }

    #[test]
    fn a_slow_resolver_and_a_missing_database_are_named() {
        let slow = view_with("n2", |r| r.resolver = "the DNS lookup of n1 took 5 s".into());
        assert_warns(&slow, "n2: the DNS lookup of n1 took 5 s");
        let dropped = view_with("n1", |r| serving(r).missing_database = "postgres".into());
        assert_warns(&dropped, "database \"postgres\" does not exist");
    }

    #[test]
    fn the_forecast_names_a_delayed_standby_that_commits_would_wait_for() {
        let view = view_with("n3", |r| serving(r).apply_delay = "1h".into());
        assert_warns(&view, "would wait for n3 (recovery_min_apply_delay = 1h)");
        let IfDied::Judged(death) = &view.outlook.if_primary_died else { panic!() };
        assert!(
            matches!(&death.then, Then::Promotes { waits_for, .. } if waits_for.contains("n3"))
        );
    }

    #[test]
    fn a_standby_that_refuses_its_agent_is_not_eligible_for_a_switchover() {
        let mut world = World::steady(Strategy::Automatic);
        let mut refuses = report("n2");
        refuses.resource.refuses = "its socket: no pg_hba.conf entry (28000)".into();
        world.receive(refuses);
        let table = world.engine.ranking().candidates(Some(&"n1".into()));
        let eligible: Vec<_> = table.iter().map(|c| (c.node.as_str(), c.eligible)).collect();
        assert_eq!(eligible, [("n3", true), ("n2", false)]);
    }

    #[test]
    fn the_cause_is_shown_for_a_server_that_could_not_be_started() {
        let view = view_with("n3", |r| {
            r.resource.state = ResourceState::Unknown;
            r.resource.trouble = "the volume of /data is not mounted".into();
        });
        assert_eq!(view.nodes[2].why, "the volume of /data is not mounted");
    }

    #[test]
    fn a_standby_that_could_not_serve_is_named_and_is_no_switchover_target() {
        let view = view_with("n2", |r| r.resource.unfit.push("CLIENT is disabled".into()));
        assert_warns(&view, "n2: CLIENT is disabled");
        let eligible = view.outlook.candidates.iter().filter(|c| c.eligible);
        assert!(eligible.map(|c| c.node.as_str()).eq(["n3"]));
    }

    #[test]
    fn a_standby_that_reconnects_at_once_blocks_no_commits() {
        let mut world = World::steady(Strategy::Automatic);
        let mut is_critical_after = |ms: u64| {
            for _ in 0..ms / 100 {
                let mut primary = report("n1");
                primary.resource.standbys.clear();
                [primary, report("n2"), report("n3")]
                    .into_iter()
                    .for_each(|one| world.receive(one));
                world.pass(100);
            }
            world.engine.view().state == ClusterState::Critical
        };
        assert_eq!([is_critical_after(500), is_critical_after(1_000)], [false, true]);
    }

    #[test]
    fn data_without_an_offset_has_an_unknown_lag() {
        let lag = |no_offset| {
            let mut world = World::steady(Strategy::Automatic);
            for _ in 0..10 {
                let mut changed = report("n2");
                changed.resource.no_offset = no_offset;
                [report("n1"), changed].into_iter().for_each(|reported| world.receive(reported));
                world.pass(100);
            }
            world.engine.view().nodes[1].lag_bytes
        };
        assert_eq!([false, true].map(lag), [Some(0), None]);
    }

    #[test]
    fn a_slot_left_on_a_standby_is_named_if_it_stops_vacuum() {
        let with = |feeds_back| {
            let (name, holds) = ("orders_cdc".to_owned(), 0);
            let slot = super::Slot {
                name,
                logical: true,
                active: false,
                holds,
                carried: false,
                lost: false,
                feeds_back,
                failover: None,
                restart_lsn: None,
            };
            view_with("n2", |r| serving(r).slots.push(slot.clone()))
        };
        assert_warns(&with(true), "slot orders_cdc on n2 keeps VACUUM on n1");
        assert_eq!(with(false).state, ClusterState::Healthy);
    }
}
