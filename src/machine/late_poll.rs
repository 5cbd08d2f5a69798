//! The one case in which a former primary resumes automatically with an unknown data loss.
//!
//! A late poll leaves the server's settings unknown, so no node can prove that it has every commit.
//! But if the host has not rebooted, whatever the server wrote is still there, even with `fsync`
//! off. No other node has more, and waiting for an operator would only prolong the outage.

use quorate_lease::LossCalculation;

use crate::Machine;

#[derive(Clone, Debug, Default)]
pub(super) struct LatePoll {
    /// The host's boot id; `None` if it is unknown.
    boot: Option<String>,
    /// The adapter's durability warning has no other cause.
    is_only_cause: bool,
}

impl LatePoll {
    /// The flag that the voters save with the current warning.
    pub(super) fn flag(&self) -> Option<&str> {
        self.boot.as_deref().filter(|_| self.is_only_cause)
    }

    pub(super) fn allows_resuming(&self, assessment: &LossCalculation) -> bool {
        self.boot.as_deref().is_some_and(|boot| assessment.lacks_only_polls(boot))
    }
}

impl Machine {
    pub fn note_boot(&mut self, boot: String) {
        self.late_poll.boot = Some(boot).filter(|boot| !boot.is_empty());
    }

    /// Notes whether the warning in the next observation is only a late poll.
    pub fn note_late_poll(&mut self, is_only_cause: bool) {
        self.late_poll.is_only_cause = is_only_cause;
    }
}
