//! Checks that a candidate could serve as primary, apart from the WAL it has received: for example,
//! its replay is not blocked, and the other nodes could replicate from it.

use quorate_model::observation::{Blocked, Certificate, NodeReport, ResourceFacts};
use quorate_model::plan::{Candidate, Check};
use quorate_model::readiness::Serving;
use quorate_model::reason::Problem;
use quorate_model::topology::Role;
use quorate_model::wording::{CheckName, Finding};
use quorate_model::{NodeId, Span, Timestamp};

use super::candidates::FRESH;
use crate::handlers::Ranking;

/// A node is no candidate if its certificate expires within this, or within a twentieth of its
/// lifetime if that is shorter.
const CERTIFICATE_VALIDITY_MIN: Span = Span::secs(24 * 3_600);

/// The most bytes of received but unreplayed WAL. A promotion has to replay all of it first.
const UNREPLAYED_MAX: u64 = 256 << 20;

/// Checks that WAL replay is neither blocked nor far behind.
pub(crate) fn replays(resource: &ResourceFacts, serving: &Serving) -> Check {
    let most = UNREPLAYED_MAX;
    if let Some(held) = serving.held.clone() {
        return Finding::HeldUp { held, most }.check(false);
    }
    let behind = resource.position.lsn.bytes_since(resource.replayed);
    Finding::Replays { behind, most }.check(behind <= most)
}

/// The failed check if the server would be read-only after a promotion; otherwise `None`.
pub(crate) fn refuses_writes(resource: &ResourceFacts) -> Option<Check> {
    let blocked = resource.blocked.as_ref();
    let blocked = blocked.filter(|b| matches!(b, Blocked::ReadOnly { .. }))?;
    Some(Finding::RefusesWrites { blocked: blocked.clone() }.check(false))
}

/// The failed check if the server lacks libraries that its functions need; otherwise `None`.
pub(crate) fn lacks_libraries(serving: &Serving, primary: Option<&Serving>) -> Option<Check> {
    let missing = Some(serving.libraries_beside(primary)).filter(|missing| !missing.is_empty())?;
    Some(Finding::Libraries { missing }.check(false))
}

/// The failed check if the server cannot read its configuration; otherwise `None`. Reloads have no
/// effect on such a server, so it would never apply its synchronous set.
pub(crate) fn cannot_configure(serving: &Serving) -> Option<Check> {
    let line = Some(&serving.unreadable).filter(|line| !line.is_empty())?;
    Some(Finding::Unreadable { line: line.clone() }.check(false))
}

/// The failed guard and certificate checks. With either, the node would soon have to step down
/// again.
pub(crate) fn guard_and_certificate_checks(report: &NodeReport) -> impl Iterator<Item = Check> {
    let message = Some(&report.unguarded).filter(|message| !message.is_empty());
    let guard = message.map(|message| Finding::Unguarded { reported: message.clone() });
    let soon = |c: &&Certificate| c.left < CERTIFICATE_VALIDITY_MIN.min(Span(c.lifetime.0 / 20));
    // PostgreSQL's own certificates only cause a warning: it is unknown whether any client verifies
    // them.
    let agents = |c: &&Certificate| ["own", "intermediate", "authority"].contains(&&*c.what);
    let first = report.certificates.iter().filter(agents).filter(soon).min_by_key(|c| c.left);
    let node = report.member.node.clone();
    let certificate = first.cloned().map(|certificate| Finding::Certificate { node, certificate });
    guard.into_iter().chain(certificate).map(|found| found.check(false))
}

/// Whether a failure of this check is transient, or already shown by the node's verdict.
fn is_transient(check: &Check) -> bool {
    use quorate_model::wording::CheckName::{
        Data, Database, Health, HoldsData, Lag, LastSeen, Redis, Synced, Timeline, Verdict,
    };
    matches!(
        check.name,
        Redis | Synced | HoldsData | LastSeen | Verdict | Database | Data | Timeline | Lag | Health
    )
}

impl Ranking<'_> {
    /// The warning that no standby could take over from `primary` because of a lasting problem that
    /// is not shown elsewhere. `None` if one could, or if the cause is transient or a promotion
    /// rule.
    pub(crate) fn no_failover_now(&self, primary: &NodeId) -> Option<Problem> {
        let table = self.candidates(Some(primary));
        if table.iter().any(|c| c.eligible) {
            return None;
        }
        let lasts = |c: &&Candidate| {
            let mut failing = c.checks.iter().filter(|k| !k.passed);
            failing.all(|k| !is_transient(k) && k.name != CheckName::PromotionRule)
        };
        let failing: Vec<(NodeId, Check)> = table
            .iter()
            .filter(lasts)
            .filter_map(|c| Some((c.node.clone(), c.checks.iter().find(|k| !k.passed)?.clone())))
            .collect();
        (!failing.is_empty()).then_some(Problem::NoFailover { failing })
    }

    /// Whether the other nodes could replicate from `node`, by their own test connections. `None`
    /// if none of them reports.
    pub(crate) fn followed_check(&self, node: &NodeId) -> Option<Check> {
        let mut oldest: Option<Span> = None;
        let mut known = false;
        for other in self.cluster.nodes.iter().filter(|n| n.role != Role::Witness) {
            let evidence = &self.nodes[&other.node_id];
            let reported = evidence.age(self.now).is_some_and(|age| age <= FRESH);
            let report = evidence.report.as_ref().filter(|_| reported && other.node_id != *node);
            let Some(serving) = report.and_then(|r| r.resource.serving.as_ref()) else { continue };
            known = true;
            let Some(reach) = serving.reaches.iter().find(|r| r.node == *node) else { continue };
            // Ignore an attempt from before the server was restarted.
            let at = evidence
                .last_seen
                .map(|reported| Timestamp(reported.0.saturating_sub(reach.age.0)));
            if at < self.nodes[node].server_since {
                continue;
            }
            if !reach.refused.is_empty() {
                let by = other.node_id.clone();
                let message = reach.refused.clone();
                let refused = Finding::NotFollowed { node: node.clone(), by, reported: message };
                return Some(Check { age: Some(reach.age), ..refused.check(false) });
            }
            oldest = oldest.max(Some(reach.age));
        }
        let followed = Finding::Followed { tried: oldest.is_some() };
        known.then(|| Check { age: oldest, ..followed.check(true) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use quorate_model::Lsn;
    use quorate_model::fixtures::report;
    use quorate_model::readiness::{Held, Reach, Slot};
    use quorate_model::topology::Strategy;

    #[test]
    fn blocked_or_lagging_replay_is_reported_with_a_hint() {
        let mut resource = report("n2").resource;
        resource.replayed = resource.position.lsn;
        let mut serving = Serving::default();
        assert!(replays(&resource, &serving).passed);
        resource.position.lsn = Lsn(UNREPLAYED_MAX + resource.replayed.0 + 1);
        assert!(!replays(&resource, &serving).passed);
        let by = "a pause".to_owned();
        let held = Held { by, lasts: Span::secs(7), mend: "resume".into(), ..Held::default() };
        serving.held = Some(held.clone());
        let check = replays(&resource, &serving);
        assert_eq!(
            (check.name.word(), check.passed, &*check.would_change),
            ("replays", false, "resume")
        );
        assert!(crate::planning::candidates::is_waived_in_outage(&check));
        serving.held = Some(Held { fatal: true, ..held });
        let check = replays(&resource, &serving);
        assert!(!crate::planning::candidates::is_waived_in_outage(&check), "its promotion ends it");
    }

    /// A connection that failed while a standby was restarting must not block the next switchover.
    #[test]
    fn a_refusal_by_a_stopped_server_does_not_count_against_the_next() {
        let mut world = World::steady(Strategy::Manual);
        let message = |pid, age| {
            let mut n2 = report("n2");
            n2.pids.postmaster = Some(pid);
            let mut n3 = report("n3");
            let refused = "server closed the connection unexpectedly".to_owned();
            let reach = Reach {
                node: "n2".into(),
                age: Span::millis(age),
                refused,
                no_session: String::new(),
            };
            n3.resource.serving = Some(Serving { reaches: vec![reach], ..Serving::default() });
            [n2, n3]
        };
        let passed =
            |world: &World| world.engine.ranking().followed_check(&"n2".into()).unwrap().passed;
        let mut receive = |pid, age| {
            message(pid, age).into_iter().for_each(|report| world.receive(report));
            passed(&world)
        };
        assert!(!receive(7, 0));
        assert!(receive(8, 50), "tried before this server began");
        assert!(!receive(8, 0), "and this one refuses too");
    }

    /// An extension that was uninstalled on every node must not block switchovers.
    #[test]
    fn a_library_that_the_primary_also_lacks_does_not_block_promotion() {
        let of = |libraries: &str| Serving { libraries: libraries.into(), ..Serving::default() };
        let here = of("old (database a), postgis-3 (database a)");
        let found = |primary: Option<&Serving>| lacks_libraries(&here, primary).map(|c| c.value);
        let missing = found(Some(&of("old (database a)"))).unwrap();
        assert_eq!(missing, "missing: postgis-3 (database a)");
        assert_eq!(found(Some(&here)), None);
        assert!(found(None).unwrap().contains("old"));
    }

    #[test]
    fn a_slot_of_the_same_name_is_not_taken_for_a_copy() {
        let mut world = World::steady(Strategy::Manual);
        let mut message = |carried, lost| {
            let (name, holds) = ("feed".to_owned(), 0);
            let own = Slot {
                name,
                logical: true,
                active: false,
                holds,
                carried: false,
                lost: false,
                feeds_back: false,
                failover: None,
                restart_lsn: None,
            };
            for (node, slot) in [("n1", own.clone()), ("n2", Slot { carried, lost, ..own })] {
                let mut told = report(node);
                told.resource.serving = Some(Serving { slots: vec![slot], ..Serving::default() });
                world.receive(told);
            }
            world.engine.ranking().slot_warnings(&"n1".into(), &"n2".into()).unwrap_or_default()
        };
        assert_eq!(message(true, false), "");
        assert!(message(true, true).contains("missing on n2: feed"));
        assert!(message(false, false).contains("not known to be copies: feed"));
    }

    #[test]
    fn a_slot_is_abandoned_when_it_is_inactive_and_retains_wal() {
        let slot = |active, holds, carried| Slot {
            feeds_back: false,
            name: "s".into(),
            logical: false,
            active,
            holds,
            carried,
            lost: false,
            failover: None,
            restart_lsn: None,
        };
        assert!(slot(false, 80 << 20, false).is_left());
        assert!(!slot(true, 80 << 20, false).is_left());
        assert!(!slot(false, 1 << 20, false).is_left());
        assert!(!slot(false, 80 << 20, true).is_left(), "a standby's copy");
    }
}
