//! Requests to the primaries of a link's clusters, from the command line or from a scheduled job.

pub mod comparison;

use std::collections::BTreeSet;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::ClusterId;
use quorate_model::link::schema::End;
use quorate_model::link::{Action, LinkReply, LinkRequest, LinkStatus, key};
use quorate_model::view::ClusterView;
use quorate_wire::Client;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

/// One cluster of a pair.
#[derive(Clone)]
pub struct Side {
    /// The agent of its primary.
    pub agent: Client,
    pub view: ClusterView,
    pub name: String,
    /// In a link of three, the cluster that is not in this pair.
    pub third: Option<ClusterId>,
}

impl Side {
    pub fn peers(&self) -> BTreeSet<&ClusterId> {
        let named = self.view.links.iter().filter(|link| link.name == self.name);
        named.filter_map(|link| link.peer_of(&self.view.cluster)).collect()
    }

    pub fn toward(&self, peer: &ClusterId) -> Self {
        Self { third: self.peers().into_iter().find(|id| *id != peer).cloned(), ..self.clone() }
    }

    pub async fn ask(&self, action: Action) -> Result<LinkReply> {
        match self
            .agent
            .call(&CallRequest::Link(LinkRequest {
                link: key(&self.name, self.third.as_ref()),
                action,
            }))
            .await?
        {
            CallReply::Link(reply) => Ok(*reply),
            CallReply::Refused(refusal) => {
                Err(Refusal(format!("{}: {}", self.view.cluster, refusal.why)).into())
            }
            other => Err(eyre!("unexpected answer: {other:?}")),
        }
    }

    pub fn links(&self) -> impl Iterator<Item = &LinkStatus> {
        self.view.links.iter().filter(|link| link.name == self.name && link.third == self.third)
    }

    /// The direction in which it publishes.
    pub fn outgoing(&self) -> Option<&LinkStatus> {
        self.links().find(|link| link.from == self.view.cluster)
    }

    pub fn subscribes(&self) -> bool {
        self.links().any(|link| link.to == self.view.cluster)
    }
}

/// Every pair of a link, or only the one with `peer`. `own` comes first, and `open` gives the others.
pub async fn pairs(
    own: Side,
    peer: Option<&str>,
    open: impl AsyncFn(&ClusterId) -> Result<Side>,
) -> Result<Vec<[Side; 2]>> {
    let (mut sides, mut pairs) = (vec![own.clone()], vec![]);
    for id in own.peers().into_iter().filter(|id| peer.is_none_or(|peer| peer == id.as_str())) {
        let new = open(id).await?;
        pairs.extend(sides.iter().map(|side| [side.toward(id), new.toward(&side.view.cluster)]));
        sides.push(new);
    }
    pairs.first().ok_or_else(|| Refusal("the link has no such peer".into()))?;
    Ok(pairs)
}

/// The ends of each pair, if they are declared alike.
pub async fn describe(pairs: &[[Side; 2]]) -> Result<Vec<[End; 2]>> {
    let why = "the cluster.yaml files differ in the link's peers, direction, database, tables or conflicts";
    let mut all = vec![];
    for [own, peer] in pairs {
        let (own, peer) = tokio::try_join!(own.ask(Action::Describe), peer.ask(Action::Describe))?;
        let ends =
            own.end.zip(peer.end).filter(|(own, peer)| own.link.terms() == peer.link.terms());
        all.push(ends.ok_or_else(|| Refusal(why.into()))?.into());
    }
    Ok(all)
}

pub fn differences(ends: &[[End; 2]]) -> impl Iterator<Item = String> {
    ends.iter().flat_map(|[own, peer]| own.differences(peer))
}
