//! What a successor lacks to serve as the primary does, although replication would never bring it. It is
//! named in findings and in plans, and rules no candidate out.

use crate::engine::Engine;
use crate::engine::handlers::Limits;
use crate::model::NodeId;
use crate::model::drift::Difference;
use crate::model::route::{Method, Route};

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

    pub(crate) fn missing_pooler(&self, node: &NodeId) -> Option<String> {
        self.limits().missing_pooler(node)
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
        access.into_iter().chain(archive).chain(self.missing_pooler(to)).collect()
    }

    /// Clients reach a pooler through an address that follows the primary, if most nodes have that pooler.
    fn missing_pooler(&self, node: &NodeId) -> Option<String> {
        let routes = || self.cluster.routes.iter();
        let address =
            routes().find(|route| matches!(route.method, Method::VirtualIp(_) | Method::Dns(_)))?;
        let candidates = Vec::from_iter(self.cluster.voting_data_nodes().map(|it| &it.node_id));
        let lacks = |route: &&Route| {
            let having = candidates.iter().filter(|other| route.nodes.contains(other)).count();
            route.pooler().is_some() && !route.nodes.contains(node) && 2 * having > candidates.len()
        };
        let pooler = routes().find(lacks).filter(|_| candidates.contains(&node))?;
        Some(format!(
            "{node} has no PgBouncer; as primary it gets route {}, and refuses the pooler's clients \
             (hint: install PgBouncer there, and add {node} to the nodes of route {})",
            address.name, pooler.name
        ))
    }
}
