//! Keeps a standby's stream while its upstream is too busy to send. A new connection would cost that
//! server more, and commits wait meanwhile.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::observation::NodeReport;
use quorate_model::{NodeId, Span, Timestamp};

/// A report counts for less than the usual timeout, so a lost upstream is noticed no later.
const REPORT_MAX_AGE: Span = Span::secs(3);

/// When each peer's agent last reported a busy server. The main loop writes it.
#[derive(Clone, Debug, Default)]
pub(crate) struct BusyPeers(Arc<Mutex<BTreeMap<NodeId, Timestamp>>>);

impl BusyPeers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Timestamp>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn note(&self, report: &NodeReport, now: Timestamp) {
        match report.resource.busy {
            true => self.lock().insert(report.member.node.clone(), now),
            false => self.lock().remove(&report.member.node),
        };
    }

    pub(crate) fn contains(&self, node: &NodeId, now: Timestamp) -> bool {
        self.lock().get(node).is_some_and(|at| now.since(*at) < REPORT_MAX_AGE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_busy_only_while_its_agent_keeps_saying_so() {
        let at = |second| Timestamp(Span::secs(second).0);
        let peers = BusyPeers::default();
        let mut report = quorate_model::fixtures::report("n1");
        report.resource.busy = true;
        peers.note(&report, at(0));
        assert_eq!([2, 3].map(|second| peers.contains(&"n1".into(), at(second))), [true, false]);
        report.resource.busy = false;
        peers.note(&report, at(1));
        assert!(!peers.contains(&"n1".into(), at(1)));
    }
}
