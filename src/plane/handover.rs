//! When a leader on the primary's host lets another plane lead, so that one failure does not take both. No I/O.

use quorate_model::state::Phase;
use quorate_model::topology::Cluster;
use quorate_model::view::ClusterView;
use quorate_model::{Epoch, Span, Timestamp};

/// The wait before each handover in one epoch. If the lead comes back, the other planes may be unable to work.
const WAITS_S: [u64; 4] = [5, 60, 600, 3_600];

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// Since when it has been wanted.
    since: Option<Timestamp>,
    /// The epoch of the last handovers, and their number.
    done: (Epoch, usize),
}

fn is_wanted(cluster: &Cluster, view: &ClusterView, host: &String) -> bool {
    let primary = view.primary.as_ref().and_then(|primary| cluster.node(primary));
    primary.is_some_and(|primary| primary.hostname == *host)
        && view
            .planes
            .iter()
            .any(|plane| plane.can_take_over() && plane.host.as_ref() != Some(host))
        && view.phase.phase == Phase::Steady
        && view.plan.is_none()
        && view.run.as_ref().is_none_or(|run| run.outcome.is_some())
        && view.jobs.iter().all(|job| job.current.is_none())
}

impl Handover {
    /// Whether the leader on `host` hands over now.
    pub(super) fn is_due(
        &mut self,
        cluster: &Cluster,
        view: &ClusterView,
        host: &String,
        now: Timestamp,
    ) -> bool {
        self.since = is_wanted(cluster, view, host).then(|| self.since.unwrap_or(now));
        let count = if self.done.0 == view.epoch { self.done.1 } else { 0 };
        let wait = Span::secs(WAITS_S[count.min(WAITS_S.len() - 1)]);
        let is_due = self.since.take_if(|since| now.since(*since) >= wait).is_some();
        self.done = (view.epoch, count + usize::from(is_due));
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_leaves_the_primarys_host_less_and_less_often_and_never_during_a_plan() {
        let world = quorate_sim::testing::warm_cluster(&[3], "");
        let cluster = world.cluster();
        let seconds = |host: &String, change: fn(&mut ClusterView)| {
            let (mut view, mut state) = (world.view(), Handover::default());
            view.planes =
                serde_json::from_str(r#"[{"name": "b", "role": "standby", "behind": 0}]"#).unwrap();
            change(&mut view);
            Vec::from_iter(
                (0..200)
                    .filter(|s| state.is_due(cluster, &view, host, Timestamp(0) + Span::secs(*s))),
            )
        };
        let primarys = &cluster.nodes[0].hostname;
        assert_eq!(seconds(primarys, |_| {}), [5, 66]);
        assert!(seconds(&"elsewhere".into(), |_| {}).is_empty());
        assert!(seconds(primarys, |view| view.phase.phase = Phase::AwaitingApproval).is_empty());
        assert!(
            seconds(primarys, |view| view.planes[0].problem = Some("behind".into())).is_empty()
        );
    }
}
