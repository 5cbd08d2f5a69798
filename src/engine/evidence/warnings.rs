//! Conditions that leave every node healthy but need attention, most of them before a role change. They show the cluster
//! as degraded, and decide nothing.

use crate::engine::handlers::{Health, Ranking};
use crate::model::constraints::Promotion;
use crate::model::finding::{Code, Concern};
use crate::model::observation::NodeReport;
use crate::model::readiness::Slot;
use crate::model::words::joined;
use crate::model::{NodeId, Span};

/// Signed plans expire by the wall clock, so clocks that differ by more than this are reported.
const SKEW_MAX: Span = Span::secs(60);

impl Health<'_> {
    /// All current warnings, each as one clause.
    pub(crate) fn warnings(&self, primary: &NodeId) -> Vec<Concern> {
        let reports =
            || self.evidence().fresh_reports().map(|report| (&report.member.node, report));
        let skewed = reports().filter_map(|(node, report)| {
            Some(Code::ClockSkew.concern(node, self.clock_skew(report)?))
        });
        let mut all = Vec::from_iter(skewed);
        all.extend(reports().find(|(_, report)| !report.resolver.is_empty()).map(
            |(node, report)| {
                let hint = "(hint: check the name servers in /etc/resolv.conf)";
                Code::DnsFailing.concern(node, format!("{node}: {} {hint}", report.resolver))
            },
        ));
        let watched = reports().find(|(_, report)| !report.resource.supervisor.is_empty());
        all.extend(watched.map(|(node, report)| {
            let text = format!(
                "{} watches the server on {node}, so quorate makes no role change: the two would \
                 promote different servers (hint: run SENTINEL REMOVE on every Sentinel)",
                report.resource.supervisor
            );
            Code::OtherManager.concern(node, text)
        }));
        let may_be_primary = |node: &NodeId| {
            node == primary || self.limits().promotion_rule(node) != Promotion::MustNot
        };
        all.extend(reports().filter(|(node, _)| may_be_primary(node)).filter_map(
            |(node, report)| {
                Some(
                    Code::SuccessorUnfit
                        .concern(node, format!("{node}: {}", report.unfit().next()?)),
                )
            },
        ));
        let voters =
            self.evidence().report(primary).into_iter().flat_map(|report| &report.vote.members);
        let voter = voters.map(|voter| &voter.node).find(|node| self.cluster.is_non_voting(node));
        all.extend(voter.map(|node| {
            let hint = format!("(hint: quorate node remove {node})");
            Code::VotersDiffer
                .concern(node, format!("{node} has voting: false, but is still a voter {hint}"))
        }));
        all.extend(self.redis().redis_warnings(primary));
        all.extend(
            self.routing()
                .route_warning(primary)
                .map(|text| Code::RouteWarning.concern("cluster", text)),
        );
        let mut standbys = self
            .cluster
            .voting_data_nodes()
            .map(|node| &node.node_id)
            .filter(|node| may_be_primary(node) && self.evidence().has_fresh_report(node));
        all.extend(standbys.find_map(|node| {
            let missing = self.ranking().missing_copies(primary, node)?;
            Some(Code::SlotNotCopied.concern(node, missing.to_string()))
        }));
        all.extend(reports().filter(|(node, _)| may_be_primary(node)).filter_map(|(node, _)| {
            let text = format!("{} (hint: raise maxmemory there)", self.ranking().evictions(node)?);
            Some(Code::SuccessorUnfit.concern(node, text))
        }));
        if !self.durable.lost_slots.is_empty() {
            let text = format!(
                "a role change lost the logical slot {}, whose consumer may have missed changes \
                 (hint: set it up again, then run quorate reset-limits)",
                joined(&self.durable.lost_slots, ", ")
            );
            all.push(Code::SlotLeftBehind.concern("cluster", text));
        }
        all.extend(self.slot_against_vacuum(primary));
        let mut servers =
            reports().filter_map(|(node, report)| Some((node, report.resource.serving.as_ref()?)));
        all.extend(servers.find(|(_, server)| !server.missing_database.is_empty()).map(|(node, server)| {
            let text = format!(
                "database {:?} does not exist, so a role change cannot be verified (hint: create it \
                 again, or set postgres.database in each agent.yaml)",
                server.missing_database
            );
            Code::SuccessorUnfit.concern(node, text)
        }));
        let delayed = self.nodes.keys().any(|node| self.ranking().apply_delay(node).is_some());
        let best = delayed.then(|| self.ranking().targets(primary, |_| false).into_iter().next());
        all.extend(best.flatten().and_then(|best| {
            let who = self.ranking().commits_would_wait(primary, &best.node)?;
            let text = format!(
                "if {primary}'s host failed, commits on the new primary would wait for {who}"
            );
            Some(Code::SuccessorUnfit.concern(best.node, text))
        }));
        all
    }

    /// An unused slot on a standby that holds back VACUUM on the primary. A copy of one of the primary's
    /// own slots holds back no more than that does.
    fn slot_against_vacuum(&self, primary: &NodeId) -> Option<Concern> {
        fn slots(report: &NodeReport) -> impl Iterator<Item = &Slot> {
            report.resource.serving.iter().flat_map(|serving| &serving.slots)
        }
        let theirs = self.evidence().report(primary)?;
        let is_left = |slot: &&Slot| {
            slot.feeds_back && !slot.active && !slots(theirs).any(|other| other.name == slot.name)
        };
        self.evidence().fresh_reports().find_map(|report| {
            let node = &report.member.node;
            let name = &slots(report).find(is_left)?.name;
            Some(Code::SlotBlocksVacuum.concern(node, format!(
                "the inactive slot {name} on {node} keeps VACUUM on {primary} from removing rows \
                 (hint: on {node}, SELECT pg_drop_replication_slot('{name}'))"
            )))
        })
    }

    fn clock_skew(&self, report: &NodeReport) -> Option<String> {
        let ahead_ms = report.sent.0.saturating_sub(self.wall.0);
        // In whole minutes, so that the text does not change with every report.
        let minutes = (ahead_ms.unsigned_abs() + 30_000) / 60_000;
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        (ahead_ms.unsigned_abs() > SKEW_MAX.as_millis()).then(|| {
            format!(
                "{}'s clock is {minutes} min {direction} the control plane's, so signed plans may \
                 be refused as expired (hint: check NTP)",
                report.member.node
            )
        })
    }
}

impl<'a> Ranking<'a> {
    fn apply_delay(&self, node: &NodeId) -> Option<&'a str> {
        let serving = self.evidence().report(node)?.resource.serving.as_ref()?;
        Some(serving.apply_delay.as_str()).filter(|delay| !delay.is_empty())
    }

    /// The delayed standbys that `successor` would need to acknowledge its commits while `primary`
    /// is gone. A delayed standby follows a new primary only after it has replayed all its WAL.
    pub(crate) fn commits_would_wait(
        &self,
        primary: &NodeId,
        successor: &NodeId,
    ) -> Option<String> {
        let others = self.cluster.voting_data_nodes().map(|n| &n.node_id);
        let others = others.filter(|node| *node != primary && *node != successor);
        let (delayed, prompt): (Vec<_>, Vec<_>) =
            others.map(|node| (node, self.apply_delay(node))).partition(|(_, d)| d.is_some());
        let describe = |(node, delay): &(&NodeId, Option<&str>)| {
            format!("{node} (recovery_min_apply_delay = {})", delay.unwrap_or_default())
        };
        (!delayed.is_empty() && prompt.len() < self.cluster.synchronous_standbys)
            .then(|| joined(delayed.iter().map(describe), ", "))
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::tests::{World, report};
    use crate::model::WallTime;
    use crate::model::observation::{NodeReport, ResourceState};
    use crate::model::outlook::{IfDied, Then};
    use crate::model::readiness::Serving;
    use crate::model::topology::Strategy;
    use crate::model::view::{ClusterState, ClusterView};

    /// The view after `node` has reported with one change.
    fn view_with(node: &str, change: impl Fn(&mut NodeReport)) -> ClusterView {
        let mut world = World::steady(Strategy::Automatic);
        let mut changed = report(node);
        changed.resource.serving = Some(Serving::default());
        change(&mut changed);
        world.receive(changed);
        world.input(crate::engine::Input::Wakeup);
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
            };
            view_with("n2", |r| serving(r).slots.push(slot.clone()))
        };
        assert_warns(&with(true), "slot orders_cdc on n2 keeps VACUUM on n1");
        assert_eq!(with(false).state, ClusterState::Healthy);
    }
}
