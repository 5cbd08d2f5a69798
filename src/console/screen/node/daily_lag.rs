//! The current node's lag over the last day, fetched periodically from the plane while the Node
//! screen is open.

use crate::console::event::{Command, Link};
use crate::console::model::Model;
use crate::model::{ClusterId, NodeId, Span, Timestamp};

/// Refresh interval. The chart moves by at most one cell in this time.
const AGAIN: Span = Span::secs(60);

/// The daily lag of one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Day {
    /// The node and time of the last request.
    asked: Option<((ClusterId, NodeId), Timestamp)>,
    of: Option<(ClusterId, NodeId)>,
    cell: Span,
    worst: Vec<Option<u64>>,
}

impl Day {
    /// Stores the plane's reply.
    pub(crate) fn take(&mut self, of: (ClusterId, NodeId), cell: Span, worst: Vec<Option<u64>>) {
        (self.of, self.cell, self.worst) = (Some(of), cell, worst);
    }

    /// The period covered, and the peak lag in each of up to `parts` equal intervals, oldest first.
    /// `None` if there is no data for that node.
    pub(crate) fn of(
        &self,
        cluster: &ClusterId,
        node: &NodeId,
        parts: usize,
    ) -> Option<(Span, Vec<Option<u64>>)> {
        let its = self.of.as_ref().is_some_and(|(c, n)| (c, n) == (cluster, node));
        let count = self.worst.len();
        if !its || self.worst.iter().flatten().next().is_none() {
            return None;
        }
        let mut peaks = vec![None; parts.min(count)];
        for (i, lag) in self.worst.iter().enumerate() {
            let part = i * peaks.len() / count;
            peaks[part] = peaks[part].max(*lag);
        }
        Some((Span(self.cell.0.saturating_mul(count as u64)), peaks))
    }
}

impl Model {
    /// The command to fetch the daily lag, if the Node screen is open and a refresh is due.
    pub(crate) fn request_daily_lag(&mut self) -> Option<Command> {
        let by_a_plane = matches!(self.door().link, Link::Live { plane: true, .. });
        if !by_a_plane {
            return None;
        }
        let of = (self.view()?.cluster.clone(), self.node.clone()?);
        let now = self.moment.now;
        let lately = |(whose, at): &(_, Timestamp)| *whose == of && now.since(*at) < AGAIN;
        if self.screens.node.day.asked.as_ref().is_some_and(lately) {
            return None;
        }
        self.screens.node.day.asked = Some((of.clone(), now));
        Some(Command::Day(of.0, of.1))
    }
}
