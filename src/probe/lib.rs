//! Runs a cluster's probes for the control plane.
//!
//! [`Prober`] has a thread with one task for each probe, so one that hangs delays neither the others
//! nor a decision. `check` asks a service once. `model::probe` turns the results into states, which the
//! plane reads from [`Prober::trackers`].

mod check;

use std::sync::{Arc, Mutex, PoisonError};

use quorate_config::probes::Probe;
use quorate_model::latency::LatencyWindow;
use quorate_model::probe::{ProbeStatus, Tracker};
use quorate_os as os;
use tokio::sync::oneshot;
use tokio::time::MissedTickBehavior;

pub use check::Checker;

type Shared = Arc<Mutex<Vec<Tracker>>>;

/// The running probes of one cluster. Dropping it stops them. The default has none.
#[derive(Debug, Default)]
pub struct Prober {
    probes: Vec<Probe>,
    trackers: Shared,
    _stop: Option<oneshot::Sender<()>>,
}

async fn run(probe: Probe, index: usize, trackers: Shared) {
    let mut checker = Checker::default();
    let mut timer = tokio::time::interval(probe.interval.std());
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        timer.tick().await;
        let began = os::now();
        let reading = checker.check(&probe).await;
        trackers.lock().unwrap_or_else(PoisonError::into_inner)[index].note(
            reading,
            os::now().since(began),
            os::wall(),
        );
    }
}

impl Prober {
    /// Replaces the probes. Those that are unchanged keep their state.
    ///
    /// # Errors
    /// If the thread cannot be started. The previous probes keep running then.
    pub fn configure(&mut self, probes: &[Probe]) -> std::io::Result<()> {
        if probes == self.probes {
            return Ok(());
        }
        let (before, (stop, stopped)) = (self.trackers(), oneshot::channel());
        let tracker = |probe: &Probe| match self.probes.iter().position(|known| known == probe) {
            Some(index) => before[index].clone(),
            None => {
                let (name, kind, region) =
                    (probe.name.clone(), probe.check.word().into(), probe.region.clone());
                let mut tracker = Tracker::new(
                    ProbeStatus {
                        name,
                        kind,
                        region,
                        why: "not checked yet".into(),
                        ..Default::default()
                    },
                    probe.thresholds,
                );
                tracker.window = probe.budget.map(|budget| LatencyWindow(budget, [].into()));
                tracker
            }
        };
        let trackers: Shared = Arc::new(Mutex::new(probes.iter().map(tracker).collect()));
        let runtime = os::threads::local_runtime()?;
        for (index, probe) in probes.iter().enumerate() {
            runtime.spawn(run(probe.clone(), index, Arc::clone(&trackers)));
        }
        os::threads::named("probes").spawn(move || {
            let _ = runtime.block_on(stopped);
            runtime.shutdown_background();
        })?;
        *self = Self { probes: probes.to_vec(), trackers, _stop: Some(stop) };
        Ok(())
    }

    /// Each probe's state, in the order of the file. A result that is overdue counts as no answer.
    pub fn trackers(&self) -> Vec<Tracker> {
        use quorate_model::probe::{ProbeState, Reading};
        let mut all = self.trackers.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for (tracker, probe) in all.iter_mut().zip(&self.probes) {
            let limit = probe.interval + probe.timeout + quorate_model::Span::secs(5);
            if let Some(at) = tracker.status.checked.filter(|at| at.until(os::wall()) > limit) {
                tracker.note(Reading::of(ProbeState::Unknown, "the check is overdue"), limit, at);
            }
        }
        all
    }
}
