//! Calls that go to each of a cluster's processes, and not only to its plane.

use std::collections::BTreeMap;

use quorate_config::Identity;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::maintenance::{Changes, Maintenance};
use quorate_model::observation::ResourceState;
use quorate_model::plan::Proposal;
use quorate_model::revision::{Revision, RevisionQuery};
use quorate_model::topology::Role;
use quorate_model::{ClusterId, NodeId, NotDone, freshness};

use crate::{Client, Refused};

impl Client {
    pub async fn revision(&self, query: RevisionQuery) -> Result<Option<Revision>, Refused> {
        Ok(match self.call(&CallRequest::Revision(query)).await? {
            CallReply::Revision(found) => found.map(|revision| *revision),
            _ => None,
        })
    }

    /// The id and the agents of this plane's cluster. An address in the identity is tried before that in
    /// `cluster.yaml`, because it may lead through a proxy, or be that of a replaced host.
    async fn addresses(
        &self,
        identity: &Identity,
    ) -> Result<Option<(ClusterId, Vec<(NodeId, String)>)>, Refused> {
        let CallReply::Configuration(running) = self.call(&CallRequest::Configuration).await?
        else {
            return Ok(None);
        };
        let cluster = running.cluster;
        let nodes = cluster.nodes.into_iter().filter(|_| cluster.supervisor.is_none());
        let addresses = nodes.map(|node| match identity.agents.get(&node.node_id) {
            Some(own) if *own != node.agent_address => {
                (node.node_id, format!("{own},{}", node.agent_address))
            }
            _ => (node.node_id, node.agent_address),
        });
        Ok(Some((cluster.cluster_id, addresses.collect())))
    }

    pub async fn agents(&self, identity: &Identity) -> Result<Vec<(String, Client)>, Refused> {
        let Some((id, addresses)) = self.addresses(identity).await? else { return Ok(vec![]) };
        let client = |(node, address): (NodeId, String)| {
            Ok((
                node.to_string(),
                Client::new(&address, node.as_str(), &identity.tls)?.about(Some(&id)),
            ))
        };
        addresses.into_iter().map(client).collect()
    }

    /// The identity with the agents that the cluster has now, if its plane says which those are.
    pub async fn with_current_agents(identity: &Identity) -> Result<Identity, Refused> {
        let mut identity = identity.clone();
        if let Ok(Some((_, current))) = Self::of(&identity)?.addresses(&identity).await {
            identity.agents = current.into_iter().collect();
        }
        Ok(identity)
    }

    /// Asks the agent of each node with a database. Also returns whether the plane sees its server running.
    pub async fn ask_servers(
        &self,
        identity: &Identity,
        request: &CallRequest,
    ) -> Result<Vec<(NodeId, bool, Result<CallReply, String>)>, Refused> {
        let CallReply::View(view) = self.call(&CallRequest::View).await? else { return Ok(vec![]) };
        let mut calls = vec![];
        for (name, agent) in self.agents(identity).await? {
            let Some(node) = view
                .nodes
                .iter()
                .find(|node| node.node.as_str() == name && node.role != Role::Witness)
            else {
                continue;
            };
            let fresh = node
                .report
                .as_ref()
                .filter(|_| node.heartbeat_age.is_some_and(|age| age <= freshness::DECISION));
            let runs = fresh.is_some_and(|report| {
                matches!(report.resource.state, ResourceState::Primary | ResourceState::Standby)
            });
            calls.push(async move {
                (
                    node.node.clone(),
                    runs,
                    match agent.call(request).await {
                        Ok(CallReply::Refused(refusal)) => Err(refusal.why.into()),
                        reply => reply.map_err(|error| error.to_string()),
                    },
                )
            });
        }
        Ok(futures_util::future::join_all(calls).await)
    }

    /// Has every running node validate the changes, and say whether it has to restart for them.
    pub async fn settings_proposal(
        &self,
        identity: &Identity,
        changes: Changes,
    ) -> Result<Result<Proposal, NotDone>, Refused> {
        let mut wanted = Maintenance { changes: changes.clone(), ..Maintenance::default() };
        for (node, runs, reply) in
            self.ask_servers(identity, &CallRequest::CheckSettings(changes)).await?
        {
            match reply {
                Ok(CallReply::SettingsChecked { needs_restart: true }) if runs => {
                    wanted.restarts.push(node)
                }
                Err(why) if runs => {
                    return Ok(Err(NotDone::new("settings", format!("{node}: {why}"))));
                }
                _ => {}
            }
        }
        wanted.running = self.primarys_values(identity, &wanted.changes).await.unwrap_or_default();
        wanted.lowers = Some(wanted.may_lower());
        Ok(Ok(Proposal { maintenance: Some(Box::new(wanted)), ..Proposal::default() }))
    }

    /// What the primary runs with in place of these changes; `None` if it cannot be asked.
    async fn primarys_values(
        &self,
        identity: &Identity,
        changes: &Changes,
    ) -> Option<BTreeMap<String, String>> {
        let Ok(CallReply::View(view)) = self.call(&CallRequest::View).await else { return None };
        let primary = view.primary?;
        let agents = self.agents(identity).await.ok()?;
        let (_, agent) = agents.into_iter().find(|(name, _)| name == primary.as_str())?;
        let request = CallRequest::NodeSettings { names: changes.keys().cloned().collect() };
        let Ok(CallReply::NodeSettings(found)) = agent.call(&request).await else { return None };
        Some(found.running.ok()?.into_iter().map(|(name, (value, _))| (name, value)).collect())
    }
}
