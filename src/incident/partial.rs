//! Partial outages: some applications cannot write, while others can.

use quorate_model::finding::{Finding, Part};
use quorate_model::incident::Outage;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::writes::Writes;
use quorate_model::{Span, WallTime};

use crate::tracker::{Incidents, Observation, root_title, tidy};

/// A shorter one opens no incident.
const PARTIAL_FOR: Span = Span::secs(30);

/// What keeps some applications from writing. A plan or a drained host explains a route that is out.
fn obstacle(view: &ClusterView) -> Option<&Finding> {
    let is_planned = view.run.as_ref().is_some_and(|run| run.outcome.is_none())
        || view.nodes.iter().any(|node| node.drained.is_some());
    let counts = |one: &&Finding| {
        one.effect.writes == Writes::Partly && !(is_planned && one.part == Part::Routes.word())
    };
    view.problems().find(counts).filter(|_| view.writes() == Writes::Partly)
}

/// Since when a partial outage has lasted, if there is one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Partial(Option<WallTime>);

impl Partial {
    pub(super) fn lasts(self) -> bool {
        self.0.is_some()
    }
}

impl Incidents {
    pub(super) fn watch_partial_outage(&mut self, now: Observation<'_>) {
        let cause = obstacle(now.view);
        // While writes are unknown, it neither begins nor ends.
        let known = self
            .watch
            .partial
            .0
            .filter(|_| cause.is_some() || now.view.writes() == Writes::Unknown);
        self.watch.partial = Partial(known.or(cause.map(|_| now.wall)));
        let from = self.watch.partial.0;
        if let Some((cause, from)) =
            cause.zip(from).filter(|(_, from)| from.until(now.wall) >= PARTIAL_FOR)
        {
            let open = self.begin(now, root_title(now.view, cause));
            open.severity = open.severity.max(ClusterState::Degraded);
            open.partial_outages.push(Outage { from, until: None });
            tidy(&mut open.partial_outages);
        }
        let last = self.watch.open.as_mut().and_then(|open| open.partial_outages.last_mut());
        if let Some(last) = last.filter(|_| from.is_none()) {
            last.until.get_or_insert(now.wall);
        }
    }
}
