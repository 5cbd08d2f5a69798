//! A frozen volume, a slow disk, a heavy load or an endless script makes many checks fail. This adds the
//! finding that explains them.

use quorate_model::error::ErrorKind;
use quorate_model::finding::{Action, Code, Finding};
use quorate_model::notification::Severity;
use quorate_model::observation::NodeReport;
use quorate_model::remedy::Remedy;
use quorate_model::strain::VolumeState;
use quorate_model::writes::Writes;

use super::{Case, resources};
use crate::causes;

pub(crate) fn add_strain(case: &Case<'_>, findings: &mut Vec<Finding>) {
    for node in &case.view.nodes {
        let Some(report) = case.fresh(node).map(|fresh| fresh.get()) else { continue };
        let is_primary = case.view.primary.as_ref() == Some(&node.node);
        findings.extend(storage(report, is_primary).into_iter().chain(script(report)));
        // A late health check is weak evidence. It counts only if it has done harm that nothing else explains.
        if is_primary && report.resource.busy && report.resource.redis().is_none() {
            let busy = resources::busy(&node.node, &report.resource);
            let is_known = findings.iter().any(|one| one.has_id(&busy.id()));
            let explains = |cause, effect| causes::explains(case.view, cause, effect);
            let has_effect = findings.iter().any(|effect| {
                explains(&busy, effect) && !findings.iter().any(|other| explains(other, effect))
            });
            findings.extend((has_effect && !is_known).then_some(busy));
        }
    }
}

fn script(report: &NodeReport) -> Option<Finding> {
    let error = report.resource.redis()?.error.as_ref();
    error.filter(|error| error.kind == ErrorKind::BusyScript)?;
    let node = &report.member.node;
    let found = Code::ScriptBusy.about(node).by(Action::apply(Remedy::KillScript, node));
    Some(Finding {
        error: error.cloned(),
        ..found.adding("it cannot be killed once it has written")
    })
}

fn storage(report: &NodeReport, is_primary: bool) -> Option<Finding> {
    let id = &report.member.node;
    let strain = &report.resource.strain;
    let summary = match (strain.stuck_volume().or(strain.worst_volume()), strain.slow_flush) {
        (Some(fault), _) if fault.state > VolumeState::Slow => {
            let found = Code::VolumeFrozen.about(id).saying(format!("on {id}, {fault}"));
            return Some(match strain.frozen_volume() {
                _ if !is_primary || strain.other_volumes.contains(fault) => found,
                None => found.writes(Writes::Unknown),
                Some(_) => found.writes(Writes::No).at(Severity::Critical).remedied(format!(
                    "thaw or repair that volume on {id}; to fail over instead, power {id} off"
                )),
            });
        }
        (_, Some(took)) => format!("the disk of {id} takes {took} or more to flush WAL"),
        (Some(fault), None) => format!("on {id}, {fault}"),
        (None, None) => return None,
    };
    let found = Code::DiskSlow.about(id).saying(summary);
    Some(match is_primary {
        true => found
            .remedied(format!("switch over, and check the disk of {id}"))
            .by(Action::SwitchOver),
        false => found,
    })
}

#[cfg(test)]
mod tests {
    use crate::Assessed as _;
    use quorate_engine::testing::World;
    use quorate_model::Span;
    use quorate_model::finding::{Action, Code, Finding};
    use quorate_model::fixtures::report;
    use quorate_model::observation::{LockWaits, NodeReport};
    use quorate_model::strain::{VolumeFault, VolumeState};
    use quorate_model::topology::Strategy;

    /// The causes, and all findings.
    fn findings(change: impl Fn(&mut [NodeReport; 3])) -> (Vec<Finding>, Vec<Finding>) {
        let mut world = World::steady(Strategy::Manual);
        for _ in 0..30 {
            let mut reports = ["n1", "n2", "n3"].map(report);
            change(&mut reports);
            reports.into_iter().for_each(|report| world.receive(report));
            world.pass(100);
        }
        let view = world.engine.view().assessed();
        (view.causes().into_iter().map(|cause| cause.finding).collect(), view.findings.clone())
    }

    #[test]
    fn a_slow_disk_is_named_with_a_switchover_in_place_of_refused_connections() {
        let (found, _) = findings(|all| {
            all[0].resource.strain.slow_flush = Some(Span::secs(3));
            all[0].resource.refuses = "write check: no response for 2 s".into();
        });
        assert!(found[0].is(Code::DiskSlow) && found[0].action == Action::SwitchOver, "{found:#?}");
        assert!(!found.iter().any(|one| one.is(Code::ServerUnhealthy)), "{found:#?}");
    }

    #[test]
    fn a_frozen_volume_is_named_in_place_of_the_session_that_it_holds_up() {
        let (found, _) = findings(|all| {
            let state = VolumeState::Frozen;
            let fault = VolumeFault { path: "/data".into(), is_tablespace: false, state };
            all[0].resource.strain.volumes = Some(vec![fault]);
            all[0].resource.lock_waits = Some(LockWaits {
                queued_behind: None,
                sessions: 3,
                blocker: Some((7, "app".into())),
            });
        });
        assert!(found[0].is(Code::VolumeFrozen) && found[0].stops_writes(), "{found:#?}");
        assert!(!found.iter().any(|one| one.is(Code::LockWaits)), "{found:#?}");
    }

    #[test]
    fn a_busy_primary_is_not_blamed_for_commits_that_wait_for_hung_standbys() {
        let (_, all) = findings(|all| {
            all[0].resource.busy = true;
            all[0].resource.standbys.clear();
            for standby in &mut all[1..] {
                standby.resource.receiving_from = None;
                standby.resource.state = quorate_model::observation::ResourceState::Hung;
            }
        });
        assert!(all.iter().any(|one| one.is(Code::ServerHung)), "{all:#?}");
        assert!(!all.iter().any(|one| one.is(Code::ServerBusy)), "{all:#?}");
    }

    #[test]
    fn standbys_that_a_busy_primary_starves_are_not_blamed() {
        let starved = |is_busy| {
            findings(|all| {
                all[0].resource.busy = is_busy;
                all[0].resource.standbys.clear();
                all[1..].iter_mut().for_each(|standby| standby.resource.receiving_from = None);
            })
        };
        let restarts = |one: &Finding| matches!(one.action, Action::RestartServer { .. });
        let (found, all) = starved(true);
        assert!(found[0].is(Code::ServerBusy) && !all.iter().any(restarts), "{all:#?}");
        assert!(starved(false).0.iter().any(restarts));
    }
}
