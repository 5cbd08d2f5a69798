//! Connects a rollout with the probes, which the engine does not see.

use quorate_engine::{Decision, Input};
use quorate_model::rollout::{Gates, RolloutState, Schedule};
use quorate_model::wording::joined;
use quorate_model::{NotDone, Timestamp, WallTime};

use crate::{Controller, Transaction};

impl Controller {
    /// Refuses a schedule with a probe that does not exist, or that would roll it back at once.
    pub(super) fn admit_schedule(&self, schedule: &Schedule) -> Result<(), NotDone> {
        let unknown = schedule
            .gates
            .iter()
            .find(|gate| self.probes.iter().all(|probe| probe.name != gate.probe));
        let why = match (unknown, schedule.judge(&self.probes)) {
            (Some(gate), _) => format!(
                "probes.yaml has no probe {:.64} (it has: {})",
                gate.probe,
                joined(self.probes.iter().map(|probe| &probe.name), ", ")
            ),
            (None, Gates::Broken(why)) => {
                format!("{why}, so the rollout would be rolled back at once")
            }
            _ => return Ok(()),
        };
        Err(NotDone::new("probe", why))
    }

    /// Tells the engine what the running rollout's gates say; `None` if it already knows. The caller does
    /// this on a timer, after [`Controller::show_probes`].
    pub fn observe_gates(&mut self, now: Timestamp, wall: WallTime) -> Option<Decision> {
        let rollout =
            self.engine.rollout().filter(|rollout| rollout.state == RolloutState::Running)?;
        let gates =
            Some(rollout.schedule.judge(&self.probes)).filter(|gates| *gates != rollout.gates)?;
        let input = Input::Gates(gates);
        let mut transaction = Transaction::new(now, wall);
        self.feed(&mut transaction, input);
        Some(transaction.decision)
    }
}
