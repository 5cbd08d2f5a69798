//! What the clusters of one plane share: the suspicion that the plane itself is partitioned, and the
//! limit on concurrent failovers. Each pauses automatic role changes only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_engine::fleet;
use quorate_model::ClusterId;

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// Each cluster's unexplained silent nodes, and all its nodes.
    silence: BTreeMap<ClusterId, (usize, usize)>,
    /// The first description of the current suspicion, which is kept so that it is recorded once.
    suspicion: Option<String>,
    executing: BTreeSet<ClusterId>,
    executing_max: usize,
}

impl Shared {
    /// Why a cluster may not start an automatic role change; empty if it may. The limit concerns
    /// only a cluster that is about to.
    pub(super) fn pause(&self, id: &ClusterId, about_to: bool) -> String {
        let limit = self.executing_max;
        let full = about_to && self.executing.len() >= limit && !self.executing.contains(id);
        let full = full.then(|| {
            format!("other clusters are failing over, and max_concurrent_failovers is {limit}")
        });
        self.suspicion.clone().or(full).unwrap_or_default()
    }

    pub(super) fn set_executing(&mut self, id: &ClusterId, executing: bool) {
        let _ =
            if executing { self.executing.insert(id.clone()) } else { self.executing.remove(id) };
    }

    pub(super) fn set_silence(&mut self, id: &ClusterId, silence: Option<(usize, usize)>) {
        let before = match silence {
            Some(silence) => self.silence.insert(id.clone(), silence),
            None => self.silence.remove(id),
        };
        if before != silence {
            let found = fleet::suspicion(self.silence.values().copied());
            self.suspicion = found.map(|new| self.suspicion.take().unwrap_or(new));
        }
    }
}

/// Shared by the main loops. It is held only during pure computation.
#[derive(Clone, Debug)]
pub(super) struct Coordination(Arc<Mutex<Shared>>);

impl Coordination {
    pub(super) fn new(executing_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Shared { executing_max, ..Shared::default() })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets a cluster whose main loop has ended.
    pub(super) fn leave(&self, id: &ClusterId) {
        let mut shared = self.lock();
        shared.set_executing(id, false);
        shared.set_silence(id, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mass_silence_pauses_every_cluster_and_the_limit_only_those_that_wait() {
        let (coordination, ids) = (Coordination::new(1), ["a", "b", "c", "d"].map(ClusterId::new));
        coordination.lock().set_executing(&ids[0], true);
        let paused = |at: usize, about_to| coordination.lock().pause(&ids[at], about_to);
        assert!(paused(1, true).contains("max_concurrent_failovers is 1"));
        assert_eq!([paused(0, true), paused(1, false)], ["", ""]);
        coordination.leave(&ids[0]);
        assert_eq!(paused(1, true), "");
        for (id, silent) in ids.iter().zip([3, 3, 0, 0]) {
            coordination.lock().set_silence(id, Some((silent, 3)));
        }
        assert_eq!(paused(3, false), "", "two clusters are no evidence");
        coordination.lock().set_silence(&ids[2], Some((1, 3)));
        let first = paused(3, false);
        coordination.lock().set_silence(&ids[2], Some((2, 3)));
        assert!(first.starts_with("7 of 12 nodes in 3 clusters") && paused(3, false) == first);
        coordination.lock().set_silence(&ids[2], Some((0, 3)));
        assert_eq!(paused(3, false), "");
    }
}
