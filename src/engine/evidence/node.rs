//! What the engine knows about one node: its last report, heartbeats, lag history and verdict.

use std::collections::VecDeque;

use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::reason::NodeReason;
use quorate_model::report_changes::may_change_decision;
use quorate_model::state::Verdict;
use quorate_model::topology::Detection;
use quorate_model::{NodeId, Span, Timestamp, WallTime, freshness};
use serde::{Deserialize, Serialize};

use super::detector::{Detector, Silence};
use super::duplicate_agents::{AgentProcesses, is_voter_instead};
use super::health::Latencies;
use crate::status::without_plane::own_verdict;

/// The number of lag samples kept for the view.
pub(crate) const LAGS_MAX: usize = 60;
/// The interval between lag samples.
pub(crate) const LAG_INTERVAL: Span = Span::millis(500);
/// For this long after the plane starts, silence cannot make a node failed.
const GRACE: Span = Span::secs(2);
/// A node that has not reported this long after the plane starts is assessed by its observers
/// alone.
const FIRST_REPORT_TIMEOUT: Span = Span::secs(5);
/// For this long after a stall of the plane, any report may be from its backlog.
const BACKLOG: Span = Span::millis(400);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeEvidence {
    pub(crate) detector: Detector,
    pub(crate) report: Option<NodeReport>,
    #[serde(rename = "heard")]
    pub(crate) last_seen: Option<Timestamp>,
    /// When the report that arrived at that time was sent, by the agent's clock.
    #[serde(default)]
    last_sent: Option<WallTime>,
    pub(crate) verdict: Verdict,
    pub(crate) why: NodeReason,
    pub(crate) lags: VecDeque<Option<u64>>,
    pub(crate) lag_at: Timestamp,
    pub(crate) latencies: Latencies,
    /// How many reports it takes until `latencies` has no sample of a busy server.
    #[serde(default)]
    busy_samples: usize,
    /// When the node last resumed reporting after a silence.
    #[serde(default)]
    pub(crate) back_since: Option<Timestamp>,
    /// When a new postmaster was first reported on the node.
    #[serde(default)]
    pub(crate) server_since: Option<Timestamp>,
    /// Since when the node has had a traffic share but reported that it does not accept writes.
    pub(crate) stuck_since: Option<Timestamp>,
    /// When it reported that a synchronous standby had left, which its commits need.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lacks_standby_since: Option<Timestamp>,
    /// Since when a command to apply new traffic shares has had no effect.
    pub(crate) ordered_since: Option<Timestamp>,
    /// Whether the node is healthy enough to be a target, with hysteresis.
    pub(crate) fit: bool,
    /// Since when the node has been healthy, with a score that allows a failback.
    pub(crate) well_since: Option<Timestamp>,
    /// The agent processes that reported as this node.
    #[serde(default)]
    pub(crate) voices: AgentProcesses,
}

/// Whether enough of a primary's synchronous standbys stream. `None` for any other node.
fn has_standbys(report: &NodeReport) -> Option<bool> {
    let sync = &report.holding.as_ref()?.sync;
    let streaming = report.resource.standbys.iter().filter(|standby| standby.streams());
    let members =
        streaming.filter(|standby| sync.members.iter().any(|one| one.node == standby.node));
    Some(members.count() >= sync.k)
}

impl NodeEvidence {
    pub(crate) fn new(detection: &Detection) -> Self {
        Self {
            detector: Detector::new(detection.clone()),
            report: None,
            last_seen: None,
            last_sent: None,
            verdict: Verdict::Unknown,
            why: NodeReason::NeverSeen,
            lags: VecDeque::with_capacity(LAGS_MAX),
            lag_at: Timestamp(0),
            latencies: Latencies::new(),
            busy_samples: 0,
            back_since: None,
            server_since: None,
            stuck_since: None,
            lacks_standby_since: None,
            ordered_since: None,
            well_since: None,
            fit: false,
            voices: AgentProcesses::default(),
        }
    }

    /// Stores a report, unless a newer one from the same process is known. Returns whether it may
    /// change a decision; new ages and LSNs alone wait for the next evaluation. `now` is `None` if
    /// the report was queued for an unknown time.
    pub(crate) fn receive(&mut self, now: Option<Timestamp>, report: NodeReport) -> bool {
        if let Some(have) = &self.report
            && have.process == report.process
            && have.member == report.member
            && have.sequence >= report.sequence
        {
            return false;
        }
        if let Some(now) = now {
            self.voices.receive(now, report.process);
            let believes = |have| {
                is_voter_instead(have, self.age(now), &report).unwrap_or_else(|| {
                    self.voices.accepts_report(now, have, self.age(now), &report)
                })
            };
            if !self.report.as_ref().is_none_or(believes) {
                return false;
            }
        }
        let news = self.report.as_ref().is_none_or(|have| may_change_decision(have, &report))
            || self.verdict != Verdict::Healthy;
        if let Some(now) = now {
            if self.age(now).is_none_or(|age| age >= freshness::NODE) {
                self.back_since = Some(now);
            }
            self.detector.heartbeat(now);
            (self.last_seen, self.last_sent) = (Some(now), Some(report.sent));
        }
        let server = report.pids.postmaster;
        if server.is_some() && self.report.as_ref().is_some_and(|r| r.pids.postmaster != server) {
            self.server_since = now.or(self.server_since);
        }
        self.latencies.note(&report.resource.check);
        self.busy_samples = match report.resource.busy {
            true => super::health::SAMPLES,
            false => self.busy_samples.saturating_sub(1),
        };
        let serves = report
            .shares
            .as_ref()
            .is_some_and(|s| s.of.get(&report.member.node).is_some_and(|units| *units > 0));
        let writes =
            report.resource.state == ResourceState::Primary && report.resource.check.deep.is_some();
        self.stuck_since = if serves && !writes { self.stuck_since.or(now) } else { None };
        self.lacks_standby_since =
            match (self.report.as_ref().and_then(has_standbys), has_standbys(&report)) {
                (Some(true), Some(false)) => now,
                (_, Some(false)) => self.lacks_standby_since,
                _ => None,
            };
        self.report = Some(report);
        news
    }

    /// Whether a report was queued during the plane's stall, which ended at `resumed`. The agent's
    /// clock is compared only with itself, and only for a few seconds, because it may have been set.
    pub(crate) fn is_from_backlog(
        &self,
        report: &NodeReport,
        now: Timestamp,
        resumed: Timestamp,
    ) -> bool {
        let is_delayed = self.last_seen.zip(self.last_sent).is_some_and(|(arrived, sent)| {
            sent < report.sent && now.since(arrived) > sent.until(report.sent) + crate::STALL
        });
        now.since(resumed) < if is_delayed { FIRST_REPORT_TIMEOUT } else { BACKLOG }
    }

    /// Whether a suspect or failed node has not reported since the plane stalled. Its verdict then
    /// stands until silence can be assessed again.
    pub(crate) fn is_silent_since_stall(&self, now: Timestamp, started: Timestamp) -> bool {
        self.verdict.is_suspect_or_failed()
            && self.last_seen.is_some_and(|reported| reported < started)
            && now.since(started) < FIRST_REPORT_TIMEOUT
    }

    /// Whether load explains the node's health score. The load would follow a switchover.
    pub(crate) fn was_busy(&self) -> bool {
        self.busy_samples > 0
    }

    /// Whether its server answers test writes with an error, as a standby with the same data would.
    pub(crate) fn refuses_writes(&self) -> bool {
        let writes = self.report.as_ref().and_then(|report| report.resource.writes.as_ref());
        writes.is_some_and(|writes| writes.refused.is_some())
    }

    pub(crate) fn age(&self, now: Timestamp) -> Option<Span> {
        self.last_seen.map(|reported| now.since(reported))
    }
    pub(crate) fn phi_milli(&self, now: Timestamp) -> u64 {
        self.detector.phi_milli(now)
    }

    /// The node's verdict and the reason. `stepped_down`: it was primary and stepped down, according
    /// to its own report or a voter's. `needed`: how many observers must have lost it to declare it
    /// failed. `votes` is called only if the node is silent.
    pub(crate) fn conclude(
        &self,
        now: Timestamp,
        started: Timestamp,
        stepped_down: bool,
        needed: usize,
        votes: impl Fn() -> Vec<(NodeId, bool)>,
    ) -> (Verdict, NodeReason) {
        if stepped_down {
            let database = self.report.as_ref().map(|r| r.resource.state.clone());
            return (Verdict::Failed, NodeReason::GaveBack { database });
        }
        let count = || {
            let votes = votes();
            (votes.iter().filter(|(_, sees)| *sees).count(), votes.len())
        };
        let silent = |age, (seeing, observers)| NodeReason::Silent { age, seeing, observers };
        let Some(report) = &self.report else {
            let (sees, of) = count();
            let against = of - sees;
            // No report since the plane started: rely on the observers, once they have had time to
            // report.
            return if now.since(started) >= FIRST_REPORT_TIMEOUT
                && against >= needed
                && against * 2 > of
            {
                (Verdict::Failed, silent(None, (sees, of)))
            } else {
                (Verdict::Unknown, NodeReason::NeverSeen)
            };
        };
        let silence = self.detector.silence(now);
        let silence =
            if now.since(started) < GRACE { silence.min(Silence::Suspect) } else { silence };
        let age = self.age(now).unwrap_or(Span::ZERO);
        let usual = self.detector.interval().unwrap_or(Span::ZERO);
        let spoke = age <= freshness::NODE.max(Span(usual.0 * 3));
        if matches!(silence, Silence::None | Silence::Unknown) && spoke {
            // The node's own report counts while it is fresh.
            let (verdict, why) = own_verdict(report);
            if self.voices.has_duplicates(now) && !verdict.is_suspect_or_failed() {
                return (Verdict::Degraded, NodeReason::TwoAgents);
            }
            return (verdict, why);
        }
        let (sees, of) = count();
        let against = of - sees;
        // The node is failed only if a quorum of observers, and more than half of them, no longer
        // see it.
        let failed = silence == Silence::Failed && against >= needed && against * 2 > of;
        let verdict = if failed { Verdict::Failed } else { Verdict::Suspect };
        (verdict, silent(Some(age), (sees, of)))
    }

    /// The number of lag samples missed while the node was silent.
    fn lags_missed(&self, now: Timestamp) -> usize {
        let silent = now.since(self.lag_at);
        if silent <= crate::planning::candidates::FRESH || self.lags.is_empty() {
            return 0;
        }
        usize::try_from(silent.0 / LAG_INTERVAL.0).map_or(LAGS_MAX, |missed| missed.min(LAGS_MAX))
    }

    /// The lag samples in bytes, oldest first; `None` marks a gap.
    pub(crate) fn lag_history(&self, now: Timestamp) -> Vec<Option<u64>> {
        let missed = self.lags_missed(now);
        let all = self.lags.iter().copied().chain(std::iter::repeat_n(None, missed));
        all.skip((self.lags.len() + missed).saturating_sub(LAGS_MAX)).collect()
    }

    pub(crate) fn remember_lag(&mut self, now: Timestamp, lag: Option<u64>) {
        if now.since(self.lag_at) < LAG_INTERVAL {
            return;
        }
        let missed = self.lags_missed(now);
        self.lags.extend(std::iter::repeat_n(None, missed));
        // Keep a fixed sampling interval whatever the report interval is, because the graphs assume
        // it.
        let due = self.lag_at + LAG_INTERVAL;
        self.lag_at = if now.since(due) < LAG_INTERVAL { due } else { now };
        while self.lags.len() >= LAGS_MAX {
            self.lags.pop_front();
        }
        self.lags.push_back(lag);
    }
}

impl crate::Engine {
    /// The agent process whose reports count for this node.
    pub fn process_of(&self, node: &NodeId) -> Option<u64> {
        Some(self.nodes.get(node)?.report.as_ref()?.process)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time axis of the lag graph must not depend on the report interval.
    #[test]
    fn lag_is_sampled_twice_a_second_at_any_usual_report_interval() {
        for pace in [100, 333, 416, 500] {
            let mut evidence = NodeEvidence::new(&Detection::default());
            for ms in (10_000..30_000).step_by(pace) {
                evidence.remember_lag(Timestamp(Span::millis(ms).0), Some(ms));
            }
            assert_eq!(evidence.lags.len(), 40, "a report every {pace} ms");
        }
    }
}
