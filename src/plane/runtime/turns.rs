//! When a cluster gets a thread, and what it does first.
//!
//! A turn begins with all reports that have arrived, and only then is the cluster evaluated. Its clock
//! never passes an unread report, so a late turn makes no node look silent.

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_messages::FromAgent;
use quorate_model::state::Phase;
use quorate_model::{NodeId, Span, Timestamp};
use quorate_os as os;
use quorate_wire as wire;
use quorate_wire::Document as _;
use tokio::sync::{mpsc, watch};

use super::inbox::{Arrival, Inbox, Priority, Report};
use super::{MOVING_INTERVAL, Plane, Request, STEADY_INTERVAL, StartError};
use crate::clusters::Clusters;
use crate::lateness::Lateness;
use crate::workers::{Place, ROUTINE, STARTS, URGENT};

/// The interval of the periodic work.
const TICK: Span = Span::millis(500);
/// The same for an idle cluster, and for an idle one whose view a link's other cluster reads.
const IDLE_TICK: Span = Span::secs(2);
const LINKED_TICK: Span = Span::secs(1);
/// Periodic work that is this late is done even in an urgent turn.
const TICK_DELAY_MAX: Span = Span::secs(2);
/// A cluster that stays in a phase for longer, without a running plan, is waiting for something else.
const URGENT_FOR: Span = Span::secs(30);
/// The requests that one turn handles.
const REQUESTS_MAX: usize = 8;
/// While the plane's connections are read late, a new silence is evaluated at most this much later.
const POSTPONED_MAX: Span = Span::secs(2);
const POSTPONED_RETRY: Span = Span::millis(50);

/// What a cluster waits for between its turns.
pub(super) struct Turns {
    pub(super) inbox: Arc<Inbox>,
    requests: mpsc::Receiver<Request>,
    /// Taken from the channel to see whether it is urgent.
    next_request: Option<Request>,
    clusters: Clusters,
    lateness: Lateness,
    postponed_since: Option<Timestamp>,
    ticked: Timestamp,
    ticks: u64,
}

impl Turns {
    pub(super) fn new(
        requests: mpsc::Receiver<Request>,
        clusters: Clusters,
        lateness: Lateness,
    ) -> Self {
        Self {
            inbox: Arc::default(),
            requests,
            next_request: None,
            clusters,
            lateness,
            postponed_since: None,
            ticked: os::now() - TICK,
            ticks: 0,
        }
    }

    /// Waits for a reason to run, and then for a place.
    async fn next(
        &mut self,
        routine_at: Timestamp,
        urgent_at: Option<Timestamp>,
        allowed_silence: Option<(Timestamp, Span)>,
    ) -> (Place, Priority) {
        if self.postponed_since.is_some() {
            tokio::time::sleep(POSTPONED_RETRY.std()).await;
        }
        let overdue = async {
            let Some((wakeup, allowed)) = allowed_silence else {
                return std::future::pending().await;
            };
            // The shortest allowance may not be that of the silent node.
            os::sleep_past(wakeup).await;
            self.inbox.silence_of(allowed).await;
        };
        let routine = async {
            tokio::select! {
                () = self.inbox.routine.notified() => {}
                () = os::sleep_past(routine_at) => {}
                () = overdue => {}
            }
            ROUTINE.admit().await
        };
        let urgent_request = async {
            if self.next_request.is_none() {
                self.next_request = self.requests.recv().await;
            }
            if !self.next_request.as_ref().is_some_and(Request::is_urgent) {
                self.inbox.routine.notify_one();
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            place = routine => return (place, Priority::Routine),
            () = self.inbox.urgent.notified() => {}
            () = urgent_request => {}
            () = os::sleep_past(urgent_at.unwrap_or_default()), if urgent_at.is_some() => {}
        }
        (URGENT.admit().await, Priority::Urgent)
    }

    fn receive_request(&mut self) {
        self.next_request = self.next_request.take().or_else(|| self.requests.try_recv().ok());
    }

    fn postpones(&mut self, now: Timestamp, is_silence_in_doubt: bool) -> bool {
        let since = self.postponed_since.unwrap_or(now);
        let postpones = is_silence_in_doubt && now.since(since) < POSTPONED_MAX;
        self.postponed_since = postpones.then_some(since);
        postpones
    }
}

impl Request {
    fn is_urgent(&self) -> bool {
        match self {
            Request::Call { request, .. } => request.is_change(),
            other => matches!(other, Request::FromAgent(_, FromAgent::Reply(_))),
        }
    }
}

/// Runs a cluster until it is told to stop, fails or has a new list of nodes.
pub(super) async fn run(
    mut plane: Box<Plane>,
    mut stop: watch::Receiver<()>,
) -> Result<(), StartError> {
    let ended = loop {
        let priority = plane.priority();
        plane.turns.inbox.set_priority(priority);
        let wakeup = plane.controller.next_wakeup();
        // While an idle cluster's heartbeats are on time, it is evaluated only with its ticks.
        let allowed_silence =
            plane.controller.engine().allowed_silence().filter(|_| plane.is_idle());
        let (routine_at, urgent_at) = match priority {
            _ if allowed_silence.is_some() => (plane.routine_work_at(), None),
            Priority::Urgent => (plane.routine_work_at(), Some(wakeup)),
            _ => (plane.routine_work_at().min(wakeup), None),
        };
        let (place, priority) = tokio::select! {
            biased;
            _ = stop.changed() => break Ok(()),
            turn = plane.turns.next(routine_at, urgent_at, Some(wakeup).zip(allowed_silence)) => turn,
        };
        plane.monitoring.mark_turn(Some(os::now()));
        let flow;
        (flow, plane) = place.run(move || (plane.take_turn(priority), plane)).await?;
        plane.monitoring.mark_turn(None);
        if !matches!(flow, Ok(ControlFlow::Continue(()))) {
            break flow.map(drop);
        }
    };
    plane.supervision = None;
    // Closing the store writes to it.
    STARTS.run(move || drop(plane)).await?;
    ended
}

impl Plane {
    /// The priority of evaluations, and of reports without news.
    fn priority(&self) -> Priority {
        let engine = self.controller.engine();
        let state = engine.snapshot();
        let is_deciding = !matches!(state.phase, Phase::Steady | Phase::Stabilising)
            && self.last.since(state.phase_since) < URGENT_FOR;
        if is_deciding || state.run.is_some() {
            Priority::Urgent
        } else if engine.awaits_reports() {
            Priority::Routine
        } else {
            Priority::Later
        }
    }

    /// When the view is published next, apart from ticks.
    fn publication_at(&self) -> Option<Timestamp> {
        let is_steady = self.controller.engine().snapshot().phase == Phase::Steady;
        let interval = if is_steady { STEADY_INTERVAL } else { MOVING_INTERVAL };
        self.news_due.or(self.feed.is_watched().then(|| self.published + interval))
    }

    fn is_idle(&self) -> bool {
        self.idle.is_idle_at(self.audit_log.count())
            && !self.feed.is_watched()
            && !self.controller.has_open_runs()
            && self.turns.postponed_since.is_none()
    }

    fn tick_at(&self) -> Timestamp {
        let is_linked = !self.controller.engine().cluster().links.is_empty();
        let idle = if is_linked { LINKED_TICK } else { IDLE_TICK };
        self.turns.ticked + if self.is_idle() { idle } else { TICK }
    }

    fn routine_work_at(&self) -> Timestamp {
        let tick_at = self.tick_at();
        self.publication_at().map_or(tick_at, |at| at.min(tick_at))
    }

    fn take_turn(&mut self, priority: Priority) -> Result<ControlFlow<()>, StartError> {
        for _ in 0..REQUESTS_MAX {
            self.check_store()?;
            // This comes first, so that no reply or request overtakes the reports that preceded it.
            self.turns.receive_request();
            if !self.read_inbox() {
                return Ok(ControlFlow::Continue(()));
            }
            let wakeup = self.controller.next_wakeup();
            if wakeup <= self.now() {
                self.decide(self.now(), None);
                assert!(
                    self.controller.next_wakeup() > wakeup,
                    "a wake-up must advance its deadline"
                );
                self.check_store()?;
            }
            let Some(request) = self.turns.next_request.take() else { break };
            self.take(request);
        }
        self.check_store()?;
        if let Some(request) = self.controller.workload_request(self.now()) {
            self.turns.inbox.workload_requests.send_replace(Some(request));
        }
        if self.controller.engine().snapshot().run.is_some() {
            self.request_warming();
        }
        let mut flow = ControlFlow::Continue(());
        let is_overdue = self.now().since(self.tick_at()) > TICK_DELAY_MAX;
        if is_overdue {
            self.turns.lateness.note_late_work(self.now());
        }
        if priority == Priority::Routine || is_overdue {
            flow = self.do_routine_work();
        }
        self.check_store()?;
        Ok(flow)
    }

    fn request_warming(&self) {
        let wanted = self.controller.engine().warming_request();
        let current = &self.turns.inbox.warming;
        if *current.borrow() != wanted {
            current.send_replace(wanted);
        }
    }

    fn check_store(&mut self) -> Result<(), StartError> {
        Ok(self.broken.take().map_or_else(|| self.storage.check(), Err)?)
    }

    /// Gives the engine each report with the time of its arrival, and then advances the cluster's clock.
    /// Returns `false` if that has to wait for reports that may still be in their sockets.
    fn read_inbox(&mut self) -> bool {
        let (now, unread) = self.turns.inbox.take();
        unread.reports.into_iter().for_each(|arrival| self.read_report(arrival));
        for (node, (at, vitals)) in unread.vitals {
            self.controller.show_vitals(node, at, vitals);
        }
        for (node, reply) in unread.workloads {
            self.controller.show_workload(node, now, reply);
        }
        let engine = self.controller.engine();
        let is_late = self.turns.lateness.is_late(now) || engine.is_after_stall(now);
        if self.turns.postpones(now, is_late && engine.has_new_silence(now)) {
            return false;
        }
        self.last = self.last.max(now);
        true
    }

    fn read_report(&mut self, Arrival { at, wall, node, report }: Arrival) {
        let (report, json) = match report {
            Report::Parsed(report) => {
                self.idle.note_news();
                (report, None)
            }
            Report::Heartbeat(envelope) => match FromAgent::open(&envelope) {
                Ok(FromAgent::Report(report)) if report.member.node == node => {
                    // A later release's fields would count in a replay, although they did not here.
                    let is_own = envelope.program.split('+').next() == Some(wire::PROGRAM);
                    (report, String::from_utf8(envelope.body).ok().filter(|_| is_own))
                }
                Ok(_) => return,
                Err(status) => {
                    return self.take(Request::Unreadable(node, status.message().into()));
                }
            },
        };
        self.observed.unreadable.remove(&node);
        self.compare_revision(&report);
        let decision = self.controller.report(at.max(self.now()), wall, report, json.as_deref());
        self.settle(decision);
        self.follow_counted_agent(&node);
    }

    /// Of two agents that run as one node, only the one whose reports count gets commands and is compared.
    pub(super) fn follow_counted_agent(&mut self, node: &NodeId) {
        let counted = self.controller.engine().process_of(node);
        self.agents.prefer(node.clone(), counted);
        if counted.is_some_and(|process| self.observed.drift.adopt(node, process)) {
            self.compare_settings();
        }
    }

    fn do_routine_work(&mut self) -> ControlFlow<()> {
        let now = self.now();
        if self.tick_at() <= now {
            self.turns.ticked = now;
            self.turns.ticks += 1;
            self.tick(&self.turns.clusters.clone());
            self.request_warming();
            if self.restarts_for_nodes() {
                return ControlFlow::Break(());
            }
            if self.is_idle() || self.turns.ticks.is_multiple_of(2) {
                self.send_heads();
            }
        }
        if self.publication_at().is_some_and(|at| at <= now) {
            self.publish();
        }
        if now.since(self.journaled) >= self.idle.journal_interval() {
            self.flush_journal(self.now());
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use quorate_model::fixtures::{report, stepped_down};

    use super::*;

    fn turns() -> (mpsc::Sender<Request>, Turns) {
        let (sender, requests) = mpsc::channel(1);
        (sender, Turns::new(requests, Clusters::default(), Lateness::default()))
    }

    #[test]
    fn lateness_postpones_only_a_new_silence_and_not_for_ever() {
        let (_sender, mut turns) = turns();
        let found = [(1, false), (2, true), (3, true), (4, true)].map(|(second, is_silent)| {
            turns.postpones(Timestamp(0) + Span::secs(second), is_silent)
        });
        assert_eq!(found, [false, true, true, false]);
    }

    /// Part of the next test, because both use the same pool.
    async fn a_slow_agent_causes_no_turn_before_an_evaluation_is_due() {
        let (_sender, mut turns) = turns();
        let later = os::now() + Span::secs(60);
        assert!(turns.next(later, None, Some((later, Span::ZERO))).now_or_never().is_none());
        turns.next(Timestamp(u64::MAX), None, Some((os::now(), Span::ZERO))).await;
    }

    #[tokio::test]
    async fn a_failure_does_not_wait_for_routine_work() {
        a_slow_agent_causes_no_turn_before_an_evaluation_is_due().await;
        let _taken: Vec<_> = std::iter::from_fn(|| ROUTINE.admit().now_or_never()).collect();
        let (_sender, mut turns) = turns();
        let inbox = Arc::clone(&turns.inbox);
        inbox.add_report(report("n1").into());
        let mut next = Box::pin(turns.next(Timestamp(0), None, None));
        assert!((&mut next).now_or_never().is_none());
        inbox.add_report(stepped_down("n1").into());
        assert_eq!(next.await.1, Priority::Urgent);
    }
}
