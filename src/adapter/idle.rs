//! Tracks whether the database is idle: healthy, unchanged, and written to only by its agent. The
//! adapter sets the flag, and expensive periodic checks run less often while it is set.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_model::Timestamp;
use quorate_os as os;

/// The time at which the database became idle, shared by all clones. Initially not idle.
#[derive(Clone, Debug, Default)]
pub struct Idle(Arc<AtomicU64>);

impl Idle {
    /// Records whether the latest health check found the database idle.
    pub fn note(&self, is_idle: bool) {
        if is_idle != self.is_on() {
            self.0.store(if is_idle { os::now().0 } else { 0 }, Ordering::Relaxed);
        }
    }

    /// Whether the database is idle now.
    pub fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Whether the database was idle at `then` and at every health check since.
    pub fn is_on_since(&self, then: Timestamp) -> bool {
        (1..=then.0).contains(&self.0.load(Ordering::Relaxed))
    }

    /// Sleeps for `usual`, and repeats while the database stays idle, up to `most` times in total.
    pub async fn pause(&self, usual: Duration, most: u32) {
        let began = os::now();
        for _ in 0..most {
            tokio::time::sleep(usual).await;
            if !self.is_on_since(began) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn activity_between_two_checks_is_not_idle() {
        let idle = Idle::default();
        assert!(!idle.is_on_since(os::now()));
        idle.note(true);
        let asked = os::now();
        while os::now() == asked {}
        idle.note(true);
        assert!(idle.is_on_since(asked));
        idle.note(false);
        idle.note(true);
        assert!(idle.is_on() && !idle.is_on_since(asked));
    }
}
