//! Estimates how much time a failover would lose now.
//!
//! The data loss in seconds is the time since the primary's WAL passed the end of the best standby's,
//! sampled about once a second. With `synchronous_across`, only the wanted standbys count, so it
//! grows during a fallback.

use quorate_engine::regions;
use quorate_model::Span;
use quorate_model::exposure::WalClock;

use super::Plane;

#[derive(Debug, Default)]
pub(super) struct Exposure {
    clock: WalClock,
    /// `None` if it is unknown.
    pub(super) time: Option<Span>,
}

impl Plane {
    /// Called on a timer.
    pub(super) fn estimate_exposure(&mut self) {
        let view = self.controller.engine().view();
        let exposure = &mut self.observed.exposure;
        let estimate = exposure.clock.estimate(&self.config.cluster, view);
        let is_safe =
            view.confined_to.is_none() && regions::loss(view).is_some_and(|loss| loss.within(0));
        exposure.time = if is_safe { Some(Span::ZERO) } else { estimate };
    }
}
