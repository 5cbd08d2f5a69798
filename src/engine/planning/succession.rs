//! What a successor lacks to serve as the primary does, although replication would never bring it. It is
//! named in findings and in plans, and rules no candidate out.

use quorate_model::NodeId;
use quorate_model::drift::Difference;
use quorate_model::reason::Problem;
use quorate_model::route::{Method, Route};

use crate::Engine;
use crate::handlers::Limits;

impl Engine {
    pub fn differences(&self) -> &[Difference] {
        &self.plane.differences
    }

    pub fn missing_pooler(&self, node: &NodeId) -> Option<Problem> {
        self.limits().missing_pooler(node)
    }

    pub fn successor_lacks(&self, from: &NodeId, to: &NodeId) -> Vec<Problem> {
        self.limits().successor_lacks(from, to)
    }
}

impl Limits<'_> {
    /// One problem for each kind of shortcoming of `to`.
    pub(crate) fn successor_lacks(&self, from: &NodeId, to: &NodeId) -> Vec<Problem> {
        let access = self.plane.differences.iter().find(|one| (&one.from, &one.to) == (from, to));
        let access = access.map(|difference| Problem::LocksOut {
            node: to.clone(),
            from: from.clone(),
            lacks: difference.named(),
        });
        let backup = self.nodes.get(to).and_then(|node| node.report.as_ref()?.backup.as_ref());
        let archive = backup
            .and_then(|backup| backup.unwritable.as_ref())
            .map(|error| Problem::CannotArchive { node: to.clone(), error: error.clone() });
        access.into_iter().chain(archive).chain(self.missing_pooler(to)).collect()
    }

    /// Clients reach a pooler through an address that follows the primary, if most nodes have that pooler.
    fn missing_pooler(&self, node: &NodeId) -> Option<Problem> {
        let routes = || self.cluster.routes.iter();
        let address =
            routes().find(|route| matches!(route.method, Method::VirtualIp(_) | Method::Dns(_)))?;
        let candidates = Vec::from_iter(self.cluster.voting_data_nodes().map(|it| &it.node_id));
        let lacks = |route: &&Route| {
            let having = candidates.iter().filter(|other| route.nodes.contains(other)).count();
            route.pooler().is_some() && !route.nodes.contains(node) && 2 * having > candidates.len()
        };
        let pooler = routes().find(lacks).filter(|_| candidates.contains(&node))?;
        let (address, pooler) = (address.name.clone(), pooler.name.clone());
        Some(Problem::NoPooler { node: node.clone(), address, pooler })
    }
}
