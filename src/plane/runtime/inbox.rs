//! The agents' reports and vitals that a cluster has not read yet, each with the time of its arrival.
//!
//! Adding one never waits, so a slow cluster does not hold up its connections. Reports are whole here, and
//! a node's oldest is dropped if it has too many.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_model::cost::{WorkloadReply, WorkloadRequest};
use quorate_model::observation::NodeReport;
use quorate_model::report_changes::may_change_decision;
use quorate_model::vitals::Vitals;
use quorate_model::warming::WarmingRequest;
use quorate_model::{NodeId, Span, Timestamp, WallTime};
use quorate_os as os;
use quorate_wire::proto::Envelope;
use tokio::sync::Notify;

/// The reports of one node that may wait.
const WAITING_MAX: usize = 12;
/// The time after a start within which every reachable agent has tried to connect.
const FIRST_REPORTS_WITHIN: Span = Span::secs(1);

/// How soon a report is read. One with news is always urgent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// With the cluster's next timer.
    #[default]
    Later,
    Routine,
    Urgent,
}

pub(super) struct Arrival {
    pub(super) at: Timestamp,
    pub(super) wall: WallTime,
    pub(super) node: NodeId,
    pub(super) report: Report,
}

pub(super) enum Report {
    Parsed(Box<NodeReport>),
    /// It has no news. Parsing is most of a connection's work, so that is left to the cluster's turn.
    Heartbeat(Envelope),
}

#[derive(Default)]
pub(super) struct Unread {
    /// Oldest first.
    pub(super) reports: Vec<Arrival>,
    pub(super) vitals: BTreeMap<NodeId, (WallTime, Vitals)>,
    pub(super) workloads: BTreeMap<NodeId, WorkloadReply>,
}

#[derive(Default)]
struct State {
    unread: Unread,
    priority: Priority,
    /// Each node's last report that had news.
    known: BTreeMap<NodeId, Box<NodeReport>>,
    last_seen: BTreeMap<NodeId, Timestamp>,
    /// How many agents' first reports are awaited, and until when.
    expected: (usize, Timestamp),
}

#[derive(Default)]
pub(crate) struct Inbox {
    state: Mutex<State>,
    has_news: Notify,
    pub(super) routine: Notify,
    pub(super) urgent: Notify,
    /// Each change is sent to every connected agent.
    pub(crate) workload_requests: tokio::sync::watch::Sender<Option<WorkloadRequest>>,
    /// The same, and an agent that connects gets the current one.
    pub(crate) warming: tokio::sync::watch::Sender<Option<WarmingRequest>>,
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake(&self, priority: Priority) {
        match priority {
            Priority::Later => {}
            Priority::Routine => self.routine.notify_one(),
            Priority::Urgent => self.urgent.notify_one(),
        }
    }

    pub(crate) fn add_report(&self, report: Box<NodeReport>) {
        let mut state = self.lock();
        let node = report.member.node.clone();
        let priority = match state.known.get(&node) {
            // After a restart of the plane, every node sends a first report.
            None => Priority::Routine,
            Some(known) if may_change_decision(known, &report) => Priority::Urgent,
            Some(_) => Priority::Later,
        };
        if priority != Priority::Later {
            state.known.insert(node.clone(), report.clone());
            self.has_news.notify_waiters();
        }
        self.add(&mut state, node, Report::Parsed(report), priority);
    }

    pub(super) fn expect_agents(&self, count: usize, started: Timestamp) {
        self.lock().expected = (count, started + FIRST_REPORTS_WITHIN);
    }

    /// Waits briefly after a start until every agent has reported. Before that, the plane would refuse
    /// requests for lack of a primary.
    pub(super) async fn first_reports(&self) {
        let (count, until) = self.lock().expected;
        loop {
            let news = self.has_news.notified();
            if self.lock().known.len() >= count {
                return;
            }
            tokio::select! {
                () = news => {}
                () = os::sleep_past(until) => return,
            }
        }
    }

    pub(crate) fn add_heartbeat(&self, node: NodeId, envelope: Envelope) {
        self.add(&mut self.lock(), node, Report::Heartbeat(envelope), Priority::Later);
    }

    fn add(&self, state: &mut State, node: NodeId, report: Report, priority: Priority) {
        let reports = &mut state.unread.reports;
        let mut same = (0..reports.len()).filter(|at| reports[*at].node == node);
        if same.clone().count() >= WAITING_MAX / 2 {
            self.wake(Priority::Routine);
        }
        if let Some(oldest) = same.nth_back(WAITING_MAX - 1) {
            reports.remove(oldest);
        }
        let at = os::now();
        state.last_seen.insert(node.clone(), at);
        reports.push(Arrival { at, wall: os::wall(), node, report });
        self.wake(priority.max(state.priority));
    }

    /// Returns once any node has sent nothing for this long.
    pub(super) async fn silence_of(&self, allowed: Span) {
        let due = || self.lock().last_seen.values().copied().min().unwrap_or_default() + allowed;
        while os::now() < due() {
            os::sleep_past(due()).await;
        }
    }

    pub(crate) fn add_vitals(&self, node: NodeId, vitals: Vitals) {
        self.lock().unread.vitals.insert(node, (os::wall(), vitals));
    }

    pub(crate) fn add_workload(&self, node: NodeId, reply: WorkloadReply) {
        self.lock().unread.workloads.insert(node, reply);
    }

    /// Everything that has arrived until the returned time.
    pub(super) fn take(&self) -> (Timestamp, Unread) {
        let mut state = self.lock();
        (os::now(), std::mem::take(&mut state.unread))
    }

    /// Sets the priority of reports without news, including those that are waiting.
    pub(super) fn set_priority(&self, priority: Priority) {
        let mut state = self.lock();
        state.priority = priority;
        if !state.unread.reports.is_empty() {
            self.wake(priority);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use quorate_model::fixtures::{report, stepped_down};

    use super::*;

    #[tokio::test]
    async fn requests_to_a_new_leader_wait_for_every_first_report_but_not_for_a_lost_host() {
        let inbox = Inbox::default();
        inbox.expect_agents(2, os::now() + Span::secs(600));
        let mut request = Box::pin(inbox.first_reports());
        for node in ["n1", "n1", "n2"] {
            assert!((&mut request).now_or_never().is_none());
            inbox.add_report(report(node).into());
        }
        assert!(request.now_or_never().is_some());
        inbox.expect_agents(3, os::now() - FIRST_REPORTS_WITHIN);
        assert!(inbox.first_reports().now_or_never().is_some());
    }

    #[test]
    fn an_overflow_drops_only_the_oldest_reports_of_that_node() {
        let inbox = Inbox::default();
        inbox.add_report(report("n2").into());
        for sequence in 1..=100 {
            inbox.add_report(NodeReport { sequence, ..report("n1") }.into());
        }
        let arrived = os::now();
        let (_, Unread { reports, .. }) = inbox.take();
        let sequence = |one: &Arrival| match &one.report {
            Report::Parsed(report) => report.sequence,
            Report::Heartbeat(_) => panic!(),
        };
        assert!(reports.iter().map(sequence).eq((0..=0).chain(89..=100)));
        assert!(reports.iter().all(|one| one.at <= arrived));
    }

    #[tokio::test]
    async fn one_nodes_heartbeats_do_not_hide_the_silence_of_another() {
        let inbox = Inbox::default();
        inbox.add_report(report("n1").into());
        let is_silent = || inbox.silence_of(Span::secs(10)).now_or_never().is_some();
        assert!(!is_silent());
        inbox.lock().last_seen.insert("n2".into(), Timestamp(0));
        assert!(is_silent());
    }

    #[test]
    fn a_heartbeat_waits_for_the_next_timer_and_news_does_not() {
        let inbox = Inbox::default();
        let woken =
            || [&inbox.routine, &inbox.urgent].map(|one| one.notified().now_or_never().is_some());
        for (report, expected) in [
            (report("n1"), [true, false]),
            (report("n1"), [false, false]),
            (stepped_down("n1"), [false, true]),
            (stepped_down("n1"), [false, false]),
        ] {
            inbox.add_report(report.into());
            assert_eq!(woken(), expected);
        }
        inbox.set_priority(Priority::Urgent);
        assert_eq!(woken(), [false, true]);
    }
}
