//! A frozen volume, a slow disk or a heavy load makes many checks fail. This names the cause, and keeps
//! its symptoms from sending an operator to a sound standby or an innocent session.

use super::{Case, own_reason, resources};
use crate::model::finding::{Action, Code, Finding};
use crate::model::notification::Severity;
use crate::model::observation::{NodeReport, ResourceState};
use crate::model::reason::NodeReason;
use crate::model::strain::VolumeState;
use crate::model::view::NodeView;
use crate::model::writes::Writes;

/// Adds each node's cause to `findings`, in place of that node's symptoms.
pub(in crate::health) fn explain(case: &Case<'_>, findings: &mut Vec<Finding>) {
    for node in &case.view.nodes {
        let Some(report) = case.fresh(node).map(|fresh| fresh.get()) else { continue };
        let is_primary = case.view.primary.as_ref() == Some(&node.node);
        let of_storage = storage(report, is_primary);
        let is_busy = is_primary && report.resource.busy && report.resource.redis().is_none();
        let mut has_evidence = of_storage.is_some();
        let of_load = || is_busy.then(|| resources::busy(&node.node, &report.resource));
        let Some(mut cause) = of_storage.or_else(of_load) else { continue };
        let is_storage = has_evidence;
        let absorbs = |one: &mut Finding| is_own_symptom(case, node, one, is_storage);
        for symptom in findings.extract_if(.., absorbs) {
            has_evidence = true;
            if symptom.code == cause.code {
                cause.summary = symptom.summary;
                cause.detail = symptom.detail;
            }
            cause.severity = cause.severity.max(symptom.severity);
            cause.since = cause.since.or(symptom.since);
            cause.effect.writes = cause.effect.writes.max(symptom.effect.writes);
        }
        let is_late_poll = is_primary && report.resource.strain.late_poll;
        for symptom in findings.iter_mut() {
            // A standby that gives a cause of its own has another action.
            let is_starved = symptom.is(Code::NotStreaming) && symptom.action != Action::Manual;
            if is_primary && is_busy && is_starved
                || is_late_poll && symptom.is(Code::DurabilityWarning)
            {
                has_evidence = true;
                let remedy = format!("wait until {} answers in time again", node.node);
                *symptom = symptom.clone().remedied(remedy).by(Action::Wait);
            }
        }
        findings.extend(has_evidence.then_some(cause));
    }
}

fn storage(report: &NodeReport, is_primary: bool) -> Option<Finding> {
    let id = &report.member.node;
    let strain = &report.resource.strain;
    let summary = match (strain.worst_volume(), strain.slow_flush) {
        (Some(fault), _) if fault.state > VolumeState::Slow => {
            let found = Code::VolumeFrozen.about(id).saying(format!("on {id}, {fault}"));
            return Some(match strain.frozen_volume() {
                _ if !is_primary => found,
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

fn is_own_symptom(case: &Case<'_>, node: &NodeView, finding: &Finding, is_storage: bool) -> bool {
    let is = |codes: &[Code]| codes.iter().any(|code| finding.is(*code));
    // Commits that wait for a standby are a symptom only if each could acknowledge them.
    let is_ready = |standby: &NodeView| {
        case.fresh(standby)
            .is_some_and(|fresh| fresh.get().resource.state == ResourceState::Standby)
    };
    finding.subject == node.node.as_str()
        && (is(&[Code::ServerBusy, Code::WritesOverdue, Code::WritesUntested])
            || is(&[Code::ServerUnhealthy])
                && matches!(own_reason(node), NodeReason::TurnsAway { .. })
            || is_storage && is(&[Code::LockWaits])
            || !is_storage
                && is(&[Code::CommitsBlocked, Code::CommitsSlow])
                && super::replication::standbys(case).all(is_ready))
}

#[cfg(test)]
mod tests {
    use crate::engine::tests::{World, report};
    use crate::model::Span;
    use crate::model::finding::{Action, Code, Finding};
    use crate::model::observation::{LockWaits, NodeReport};
    use crate::model::strain::{VolumeFault, VolumeState};
    use crate::model::topology::Strategy;

    fn findings(change: impl Fn(&mut [NodeReport; 3])) -> Vec<Finding> {
        let mut world = World::steady(Strategy::Manual);
        for _ in 0..30 {
            let mut reports = ["n1", "n2", "n3"].map(report);
            change(&mut reports);
            reports.into_iter().for_each(|report| world.receive(report));
            world.pass(100);
        }
        world.engine.view().assessed().findings.clone()
    }

    #[test]
    fn a_slow_disk_is_named_with_a_switchover_in_place_of_refused_connections() {
        let found = findings(|all| {
            all[0].resource.strain.slow_flush = Some(Span::secs(3));
            all[0].resource.refuses = "write check: no response for 2 s".into();
        });
        assert!(found[0].is(Code::DiskSlow) && found[0].action == Action::SwitchOver, "{found:#?}");
        assert!(!found.iter().any(|one| one.is(Code::ServerUnhealthy)), "{found:#?}");
    }

    #[test]
    fn a_frozen_volume_is_named_in_place_of_the_session_that_it_holds_up() {
        let found = findings(|all| {
            let state = VolumeState::Frozen;
            let fault = VolumeFault { path: "/data".into(), is_tablespace: false, state };
            all[0].resource.strain.volumes = Some(vec![fault]);
            all[0].resource.lock_waits =
                Some(LockWaits { sessions: 3, blocker: Some((7, "app".into())) });
        });
        assert!(found[0].is(Code::VolumeFrozen) && found[0].stops_writes(), "{found:#?}");
        assert!(!found.iter().any(|one| one.is(Code::LockWaits)), "{found:#?}");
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
        let found = starved(true);
        assert!(found[0].is(Code::ServerBusy) && !found.iter().any(restarts), "{found:#?}");
        assert!(starved(false).iter().any(restarts));
    }
}
