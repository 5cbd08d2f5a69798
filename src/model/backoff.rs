//! The pauses between the attempts of an agent's task. `docs/reference/postgresql.md` lists the tasks.

use crate::{Span, Timestamp};

/// A pause that doubles with the number of failures, up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Span,
    most: Span,
    /// How many failures double it.
    step: u32,
}

impl Backoff {
    /// For attempts that cost another node a checkpoint or a copy: each failure doubles the pause.
    pub const fn steep(first: Span, most: Span) -> Self {
        Self { first, most, step: 1 }
    }

    /// For cheap attempts, whose cause often ends soon: every tenth failure doubles the pause.
    pub const fn gentle(first: Span, most: Span) -> Self {
        Self { first, most, step: 10 }
    }

    /// The pause after this many failures in a row.
    pub fn pause(self, failures: u32) -> Span {
        let doublings = failures.saturating_sub(1) / self.step;
        Span(self.first.0.saturating_mul(1 << doublings.min(32))).min(self.most)
    }
}

/// The attempts of one task since it last succeeded as a whole. A step that succeeds resets nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attempts {
    count: u32,
    next: Timestamp,
}

impl Attempts {
    /// Counts an attempt that ended at `now`, and returns the pause before the next.
    pub fn count(&mut self, backoff: Backoff, now: Timestamp) -> Span {
        self.count = self.count.saturating_add(1);
        let pause = backoff.pause(self.count);
        self.next = now + pause;
        pause
    }

    /// What is left of the pause; `None` if an attempt is due.
    pub fn wait(&self, now: Timestamp) -> Option<Span> {
        (now < self.next).then(|| now.until(self.next))
    }

    pub fn is_due(&self, now: Timestamp) -> bool {
        self.wait(now).is_none()
    }

    /// Call it after the whole task's success, for a new upstream, or at an operator's request.
    pub fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit() {
        let seconds = |backoff: Backoff, failures| backoff.pause(failures).as_millis() / 1_000;
        let steep = Backoff::steep(Span::secs(1), Span::secs(60));
        assert_eq!(
            [1, 2, 6, 7, u32::MAX].map(|failures| seconds(steep, failures)),
            [1, 2, 32, 60, 60]
        );
        let gentle = Backoff::gentle(Span::secs(2), Span::secs(32));
        assert_eq!(
            [1, 10, 11, 21, 999].map(|failures| seconds(gentle, failures)),
            [2, 2, 4, 8, 32]
        );
    }
}
