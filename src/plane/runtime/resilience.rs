//! Watches what a failure would cost: the policy's `survive` and `rpo_target_ms`. Also checks the
//! applications after a failover between regions.

use super::Plane;
use crate::engine::regions;
use crate::model::exposure::WalClock;
use crate::model::leader::PlaneRole;
use crate::model::notification::{Condition, EventKind};
use crate::model::resilience::{DomainLoss, Hint, Returns, first_unsurvived};
use crate::model::{Span, Timestamp};

/// A shortfall counts after this long, so that the end of a role change raises no event.
const LASTS: Span = Span::secs(5);

/// A problem, and since when.
#[derive(Debug, Default)]
struct Shortfall(Option<(Timestamp, String)>);

impl Shortfall {
    fn note(&mut self, now: Timestamp, problem: Option<String>) {
        let since = self.0.as_ref().map_or(now, |(since, _)| *since);
        self.0 = problem.map(|problem| (since, problem));
    }

    fn condition(&self, kind: EventKind, now: Timestamp) -> Condition {
        let lasting = self.0.as_ref().filter(|(since, _)| now.since(*since) >= LASTS);
        Condition {
            kind,
            subject: "cluster".into(),
            problem: lasting.map(|(_, problem)| problem.clone()),
        }
    }
}

/// The latest findings.
#[derive(Debug, Default)]
pub(super) struct Resilience {
    survival: Shortfall,
    rpo: Shortfall,
    clock: WalClock,
    pub(super) exposure: Option<Span>,
}

impl Plane {
    pub(super) fn domain_losses(&self) -> Vec<DomainLoss> {
        let mut places = self.config.places();
        let planes = self.storage.planes.borrow();
        let standbys =
            planes.iter().filter(|plane| plane.role != PlaneRole::Leader && plane.can_take_over());
        places.planes.extend(standbys.map(|plane| plane.region.clone()));
        let mut losses = self.controller.engine().domain_losses(&places);
        if self.storage.unwritable().is_some() {
            let failovers = losses.iter_mut().filter(|loss| loss.fails_over);
            failovers.for_each(|loss| loss.needs(Returns::Operator, Hint::Policy));
        }
        // A failover or a fallback follows the agents' files, and the forecast this plane's.
        if self.warnings.drift.has_cluster_difference {
            let changes = losses.iter_mut().filter(|loss| loss.downtime_ms != Some(0));
            changes.for_each(|loss| loss.needs(Returns::Operator, Hint::Drift));
        }
        losses
    }

    pub(super) fn watch_resilience(&mut self) {
        let (now, survive) = (self.now(), self.running().setup.policy.survive);
        let losses = survive.map(|_| self.domain_losses());
        let (view, found) = (self.controller.engine().view(), &mut self.warnings.resilience);
        // While nothing can be assessed, the last finding stands.
        if losses.as_ref().is_none_or(|losses| !losses.is_empty()) {
            let unmet = losses
                .as_ref()
                .zip(survive)
                .and_then(|(losses, kind)| first_unsurvived(losses, kind));
            let words = |loss: &DomainLoss| {
                format!("survive: {} is not met: {}", loss.kind.word(), loss.sentence())
            };
            found.survival.note(now, unmet.map(words));
        }
        let estimate = found.clock.estimate(&self.config.cluster, view);
        let is_safe =
            view.confined_to.is_none() && regions::loss(view).is_some_and(|loss| loss.within(0));
        found.exposure = if is_safe { Some(Span::ZERO) } else { estimate };
        if view.primary.is_some() {
            // The text stays the same while the estimate changes.
            let exceeded = view.rpo_target.and_then(|target| match found.exposure {
                Some(exposure) => (exposure > target).then(|| {
                    format!("a failover now would lose more than the target of {target} (estimate)")
                }),
                None => {
                    Some(format!("what a failover would lose is unknown; the target is {target}"))
                }
            });
            found.rpo.note(now, exceeded);
        }
    }

    pub(super) fn resilience_conditions(&self) -> [Condition; 3] {
        let (found, now) = (&self.warnings.resilience, self.now());
        // The view with the probes is costly, so it is built only soon after a role change.
        let last = self.controller.engine().snapshot().last_run.as_ref().and_then(|run| run.ended);
        let is_recent =
            last.is_some_and(|ended| ended.until(crate::os::wall()) < regions::WATCHED.end);
        let problem =
            is_recent.then(|| regions::after_regional_failover(&self.controller.view())).flatten();
        [
            found.survival.condition(EventKind::ResilienceLost, now),
            found.rpo.condition(EventKind::RpoExceeded, now),
            Condition {
                kind: EventKind::RegionalFailoverUnhealthy,
                subject: "cluster".into(),
                problem: problem.map(|(words, _)| words),
            },
        ]
    }
}
