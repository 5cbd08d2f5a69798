//! The main loop's part in probes: it passes their states to the controller.

use super::Plane;

impl Plane {
    /// Called on a timer. It also picks up a reload.
    pub(super) fn tend_probes(&mut self) {
        if let Err(error) = self.prober.configure(&self.running().probes) {
            tracing::error!("cannot start the probes: {error}");
        }
        self.controller.show_probes(
            self.prober.trackers().into_iter().map(|tracker| tracker.status).collect(),
        );
    }
}
