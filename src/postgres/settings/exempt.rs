//! Tracks the roles and databases whose commits the policy excludes from the data-loss assessment.
//! After its setting is corrected, a role stays listed until the sessions that used the old value
//! have ended and their WAL has reached the synchronous standbys. No I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::durability::{DurabilityWarning, Sample, Scope, Wrong};

/// The excluded roles and databases by description, each with its own recovery state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExemptRoles(BTreeMap<String, DurabilityWarning>);

impl ExemptRoles {
    /// Processes one poll, in which `listed` were excluded. Returns true if the state changed and
    /// must be saved.
    pub(crate) fn see(&mut self, listed: &[String], sight: &Sample) -> bool {
        let before = self.clone();
        for name in listed {
            self.0.entry(name.clone()).or_default();
        }
        for (name, warning) in &mut self.0 {
            let now = listed.contains(name).then(|| Wrong {
                what: name.clone().into(),
                scope: Scope::Sessions,
                own_log: true,
                ..Wrong::default()
            });
            warning.see(&Sample { wrong: now.into_iter().collect(), ..sight.clone() });
        }
        self.0.retain(|_, warning| warning.why().is_some());
        *self != before
    }

    /// Describes the commits that are currently excluded.
    pub(crate) fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Lsn;

    #[test]
    fn a_corrected_role_is_listed_until_its_sessions_end() {
        const S: i64 = 1_000_000;
        let mut outside = ExemptRoles::default();
        let listed = ["commits of role etl".to_owned()];
        let poll = |now: i64, oldest: i64, confirmed: u64| Sample {
            now: now * S,
            oldest_session: Some(oldest * S),
            end: Lsn(100),
            confirmed: Lsn(confirmed),
            ..Sample::default()
        };
        assert!(outside.see(&listed, &poll(10, 5, 100)));
        assert!(!outside.see(&listed, &poll(11, 5, 100)), "nothing new");
        outside.see(&[], &poll(12, 5, 100));
        outside.see(&[], &poll(60, 5, 100));
        assert_eq!(outside.names(), listed, "an old session still writes");
        outside.see(&[], &poll(61, 60, 90));
        assert_eq!(outside.names(), listed, "what it wrote is here only");
        assert!(outside.see(&[], &poll(62, 60, 100)));
        assert!(outside.names().is_empty());
    }
}
