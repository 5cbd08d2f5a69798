//! What a successor lacks to serve as the primary does, although replication would never bring it. It is
//! named in findings and in plans, and rules no candidate out.

use crate::engine::Engine;
use crate::engine::handlers::Limits;
use crate::model::NodeId;
use crate::model::drift::Difference;

/// The most rules or users that are named.
const NAMED_MAX: usize = 3;

impl Difference {
    pub(crate) fn named(&self) -> String {
        let (first, rest) = self.lacking.split_at(self.lacking.len().min(NAMED_MAX));
        first.join(", ") + if rest.is_empty() { "" } else { ", and more" }
    }
}

impl Engine {
    pub(crate) fn differences(&self) -> &[Difference] {
        &self.plane.differences
    }

    pub(crate) fn successor_lacks(&self, from: &NodeId, to: &NodeId) -> Vec<String> {
        self.limits().successor_lacks(from, to)
    }
}

impl Limits<'_> {
    /// One message for each kind of shortcoming of `to`.
    pub(crate) fn successor_lacks(&self, from: &NodeId, to: &NodeId) -> Vec<String> {
        let access = self.plane.differences.iter().find(|one| (&one.from, &one.to) == (from, to));
        let access = access.map(|difference| {
            format!(
                "{to} lacks {}; clients of {from} would be locked out there (hint: add on {to} what {from} has)",
                difference.named()
            )
        });
        let backup = self.nodes.get(to).and_then(|node| node.report.as_ref()?.backup.as_ref());
        let archive = backup.and_then(|backup| backup.unwritable.as_ref()).map(|why| {
            format!(
                "{to} cannot write to the backup repository; as primary it would archive no WAL: {why} \
                 (hint: give {to} write access to the repository)"
            )
        });
        access.into_iter().chain(archive).collect()
    }
}
