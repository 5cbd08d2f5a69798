//! Rate-limited logging of refused connections. A refused peer retries several times a second, so
//! each reason is logged once every ten minutes.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The interval between repeats of the same message.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// The most (peer, reason) pairs remembered.
const REMEMBERED_MAX: usize = 256;

/// When each (peer, reason) pair was last logged.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<BTreeMap<(String, String), Instant>>);

impl Refusals {
    fn should_log(&self, whom: &str, why: &str, now: Instant) -> bool {
        let mut message = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Ignore digits: a changing age would make every message look new.
        let steady = why.chars().filter(|c| !c.is_ascii_digit()).collect();
        let key = (whom.to_owned(), steady);
        if message.get(&key).is_some_and(|at| now.duration_since(*at) < REPEAT_AFTER) {
            return false;
        }
        if message.len() >= REMEMBERED_MAX {
            message.clear();
        }
        message.insert(key, now);
        true
    }

    /// Logs why a connection to or from `whom` was refused, unless it was logged recently.
    pub fn say(&self, whom: &str, why: &str) {
        if self.should_log(whom, why, Instant::now()) {
            tracing::warn!("{why}");
        }
    }

    /// Records a successful connection, so that the next refusal is logged at once.
    pub fn over(&self, whom: &str) {
        let mut message = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let before = message.len();
        message.retain(|(other, _), _| other != whom);
        if message.len() < before {
            tracing::info!("{whom}: connected again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_reported_once_until_it_changes_or_ages() {
        let (refusals, now) = (Refusals::default(), Instant::now());
        assert!(refusals.should_log("n1", "expired", now));
        assert!(!refusals.should_log("n1", "expired", now + Duration::from_secs(599)));
        assert!(refusals.should_log("n2", "expired", now));
        assert!(refusals.should_log("n1", "unknown issuer", now));
        assert!(refusals.should_log("n1", "unknown issuer", now + REPEAT_AFTER));
        refusals.over("n1");
        assert!(refusals.should_log("n1", "unknown issuer", now + REPEAT_AFTER));
    }
}
