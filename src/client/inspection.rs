//! A user's own connections to the agents of a cluster, for what the plane never sees.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_config::Identity;
use quorate_messages::reply;
use quorate_model::backup::Backup;
use quorate_model::inspection::{Inquiry, Inspection};
use quorate_model::{NodeId, NotDone};
use quorate_wire::{Client, Refused};

/// After this long without the plane's list of agents, that of the identity is used.
const PLANE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub struct Agents(pub BTreeMap<NodeId, Client>);

impl Agents {
    pub async fn of(identity: &Identity) -> Result<Self, Refused> {
        let current = tokio::time::timeout(PLANE_MAX, Client::with_current_agents(identity)).await;
        let Identity { agents, tls, cluster, .. } =
            current.unwrap_or_else(|_| Ok(identity.clone()))?;
        let connect = |(node, address): (NodeId, String)| {
            Ok((
                node.clone(),
                Client::watcher(&address, node.as_str(), &tls)?.about(cluster.as_ref()),
            ))
        };
        agents.into_iter().map(connect).collect::<Result<_, _>>().map(Self)
    }

    /// Asks the agents in turn for the backups in the repository, oldest first.
    pub async fn backups(&self) -> Result<Vec<Backup>, NotDone> {
        let mut refusal = NotDone::new("backup", "no agent is reachable");
        for agent in self.0.values() {
            match agent.ask(reply::Backups).await {
                Ok(Ok(backups)) => return Ok(backups),
                Ok(Err(why)) => refusal = why,
                Err(_) => {}
            }
        }
        Err(refusal)
    }

    pub async fn inspect(
        &self,
        node: &NodeId,
        inquiry: Inquiry,
    ) -> Result<Result<Inspection, NotDone>, Refused> {
        let refusal = |why: String| Ok(Err(NotDone::new("node", why)));
        let Some(agent) = self.0.get(node) else {
            return refusal(format!("no agent is known for a node {node}"));
        };
        match agent.ask(inquiry).await {
            Ok(found) => Ok(found),
            Err(error) => Err(error),
        }
    }
}
