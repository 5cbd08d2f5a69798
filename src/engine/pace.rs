//! When the engine evaluates its cluster.

use quorate_model::state::{Phase, Verdict};
use quorate_model::{Span, Timestamp, freshness};

use crate::evidence::detector::Silence;
use crate::evidence::node::NodeEvidence;
use crate::{Engine, JUDGE_INTERVAL, JUDGE_INTERVAL_STEADY, STALL};

/// The evaluation interval while something is unsettled, but no role change depends on the next moments.
const UNHURRIED: Span = Span::millis(250);
/// How long an engine counts as having just started.
const STARTING: Span = Span::secs(5);

impl Engine {
    /// Whether even a report without news makes an evaluation due.
    pub fn awaits_reports(&self) -> bool {
        self.durable.run.is_some()
            || self.triggers.gathering_since.is_some()
            || self.nodes.values().any(|node| node.verdict != Verdict::Healthy)
    }

    /// The shortest silence after which a heartbeat is overdue; `None` if anything else needs evaluations.
    pub fn allowed_silence(&self) -> Option<Span> {
        let is_steady = self.durable.phase == Phase::Steady
            && self.durable.pending.is_none()
            && self.supervisor().is_none()
            && !self.awaits_reports();
        let allowed = |node: &NodeEvidence| {
            node.detector.interval().filter(|_| node.detector.due() > self.now)?;
            Some((node.detector.due() + node.detector.age(self.now)?).since(self.now))
        };
        self.nodes.values().map(allowed).min()?.filter(|_| is_steady)
    }

    /// Whether an evaluation at `now` would hold a node's silence against it for the first time.
    pub fn has_new_silence(&self, now: Timestamp) -> bool {
        let is_new = |node: &NodeEvidence| {
            !matches!(node.verdict, Verdict::Suspect | Verdict::Failed)
                && (node.detector.silence(now) >= Silence::Suspect
                    || node.age(now) > Some(freshness::DECISION))
        };
        self.nodes.values().any(is_new)
    }

    /// Whether the whole plane has just been paused, so that its agents may still have to reconnect.
    pub fn is_after_stall(&self, now: Timestamp) -> bool {
        now.since(self.now) > STALL
            || self.plane.stalled && now.since(self.plane.started) < freshness::DECISION
    }

    /// When to evaluate next. In a steady cluster, that is when the first heartbeat becomes overdue.
    pub(super) fn next_evaluation_at(&self) -> Timestamp {
        let soon = self.now + JUDGE_INTERVAL;
        let later = self.now + UNHURRIED;
        let is_starting = self.now.since(self.plane.started) < STARTING;
        let latest = match self.durable.phase {
            _ if self.durable.run.is_some() || self.durable.pending.is_some() => return soon,
            Phase::Steady if !is_starting => self.now + JUDGE_INTERVAL_STEADY,
            Phase::Steady | Phase::Stabilising => later,
            _ => return soon,
        };
        if self.supervisor().is_some() {
            return latest.min(self.now + Span(JUDGE_INTERVAL_STEADY.0 / 2));
        }
        let due = |node: &NodeEvidence| {
            let is_expected =
                node.detector.interval().is_some() && node.age(self.now) < Some(STARTING);
            node.detector.due().max(if is_expected { soon } else { later })
        };
        self.nodes.values().map(due).min().unwrap_or(soon).min(latest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Input;
    use crate::testing::World;
    use quorate_model::fixtures::{report, stepped_down};
    use quorate_model::topology::Strategy;

    fn world() -> World {
        let mut world = World::steady(Strategy::Automatic);
        world.rules.clear();
        world
    }

    #[test]
    fn a_backlog_is_evaluated_only_as_a_whole() {
        let mut world = world();
        // For 5 s, only the standbys' reports have been kept.
        for beat in 0..60 {
            world.now = world.now + Span::millis(100);
            let kept = &["n1", "n2", "n3"][usize::from(beat < 50)..];
            kept.iter().for_each(|node| world.receive_queued(report(node)));
        }
        world.input(Input::Wakeup);
        assert!(world.rules.is_empty(), "{:?}", world.rules);

        ["n1", "n2", "n3"].into_iter().for_each(|node| world.receive_queued(stepped_down(node)));
        assert!(world.orders().is_empty() && world.engine.next_wakeup().0 <= world.now);
        world.input(Input::Wakeup);
        assert_eq!(world.orders(), ["arm"]);
    }

    #[test]
    fn silence_is_the_planes_own_until_current_reports_follow_a_long_pause() {
        let mut world = world();
        for (ms, is_silent) in [(5_000, true), (300, true), (300, false)] {
            world.now = world.now + Span::millis(ms);
            ["n1", "n2", "n3"].into_iter().for_each(|node| world.receive_queued(report(node)));
            assert!(world.engine.is_after_stall(world.now));
            assert_eq!(world.engine.has_new_silence(world.now), is_silent);
        }
    }

    #[test]
    fn an_overdue_heartbeat_is_watched_closely_and_a_lost_standby_is_not() {
        let mut world = world();
        for (beats, expected) in [(10, JUDGE_INTERVAL), (60, UNHURRIED)] {
            for _ in 0..beats {
                world.pass(100);
                ["n1", "n2"].into_iter().for_each(|node| world.receive(report(node)));
            }
            assert_eq!(world.engine.next_evaluation_at().since(world.now), expected);
        }
    }
}
