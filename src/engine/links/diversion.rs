//! Which peer can take a cluster's clients.

use quorate_model::ClusterId;
use quorate_model::link::{Divert, Link, LinkReport, LinkState, LinkStatus, Peers};
use quorate_model::plan::StepKind;
use quorate_model::topology::Cluster;
use quorate_model::view::{ClusterView, RunView, StepState};
use quorate_model::wording::joined;

use super::end;

/// One incoming direction from each active-active peer, in the order of `region_priority`.
pub(crate) fn peers<'a>(own: &ClusterId, links: &'a [LinkStatus]) -> Vec<&'a LinkStatus> {
    let mut found =
        Vec::from_iter(links.iter().filter(|link| link.active_active && link.to == *own));
    found.sort_by_key(|link| (link.region_rank.unwrap_or(usize::MAX), &link.from));
    found.dedup_by_key(|link| &link.from);
    found
}

/// Why the clients of `own` cannot be diverted to `peer` now, or back from it. A pair need not name it.
pub fn diversion_obstacle(
    (own, peer): (&ClusterId, Option<&ClusterId>),
    links: &[LinkStatus],
    divert: Divert,
) -> Option<String> {
    let all = links.iter().filter(|link| link.active_active);
    // The peer may be about to be switched off, and so may this cluster.
    let is_in_the_way = |link: &&LinkStatus| {
        let is_peers = link.from != *own && peer.is_none_or(|peer| *peer == link.from);
        link.diverted && !divert.back && (is_peers || link.to == *own && !divert.skips_drain)
    };
    if let Some(LinkStatus { from, to, .. }) = all.clone().find(is_in_the_way) {
        return Some(format!("the clients of {from} are diverted to {to}; return them first"));
    }
    let has_clients = |link: &LinkStatus| (link.from == *own) != divert.back;
    let mut links = Vec::from_iter(all.filter(|link| peer.is_none() || link.peer_of(own) == peer));
    links.sort_by_key(|link| has_clients(link));
    links.into_iter().find_map(|link| {
        let from = &link.from;
        let flag = match link.third {
            _ if divert.back => " --back".into(),
            Some(_) => format!(" --to {}", link.to),
            None => String::new(),
        };
        match has_clients(link) {
            true if !divert.back && link.forbids_diversion.is_some() => {
                link.forbids_diversion.clone()
            }
            true if divert.skips_drain => None,
            true if link.writer.is_some() => link.problem().map(String::from),
            true => Some(format!(
                "{}. To go on without it: quorate link divert{flag} --no-drain",
                link.problem()?
            )),
            false if divert.back => None,
            false => link.writer.is_none().then(|| format!("{from} is not known to accept writes")),
        }
    })
}

/// What the cluster's engine needs to know of its peers.
pub fn news(
    cluster: &Cluster,
    links: &[LinkStatus],
    views: &[&ClusterView],
    before: Option<&Peers>,
) -> Peers {
    let view = |id: &ClusterId| views.iter().find(|view| view.cluster == *id);
    let own = &cluster.cluster_id;
    let diverted_here = peers(own, links).into_iter().filter(|link| link.diverted);
    let diverted_here = diverted_here.filter_map(|link| view(&link.from));
    let run = view(own).and_then(|own| view(own.diverted_to.as_ref()?)?.run.as_ref());
    let lags = |link: &&Link| match last_report(link, views).and_then(|last| last.outgoing.as_ref())
    {
        Some(slot) if slot.lag.is_some() => slot.lag > Some(link.max_lag),
        Some(slot) if slot.sender.is_none() => true,
        _ => before.is_some_and(|before| before.lagging.contains(&link.peer)),
    };
    let diverting = cluster.active_active().filter(|_| cluster.divert_after().is_some());
    let lagging = Vec::from_iter(diverting.filter(lags).map(|link| link.peer.clone()));
    Peers {
        target: cluster.divert_after().map(|_| target(cluster, links, views, &lagging)),
        lagging,
        poolers: diverted_here.flat_map(|view| view.for_peers.poolers.clone()).collect(),
        pause: run.map(|run| (run.plan.clone(), needs_pause(run))),
    }
}

fn needs_pause(run: &RunView) -> bool {
    let has_begun =
        |kind| run.steps.iter().any(|step| step.kind == kind && step.state != StepState::Waiting);
    run.outcome.is_none()
        && run.body.diversion.is_none()
        && has_begun(StepKind::Pause)
        && !has_begun(StepKind::Route)
}

/// The first peer that can take the clients without an operator, or why none can.
fn target(
    cluster: &Cluster,
    links: &[LinkStatus],
    views: &[&ClusterView],
    lagging: &[ClusterId],
) -> Result<ClusterId, String> {
    let own = &cluster.cluster_id;
    let mut reasons = vec![];
    let mut peers = Vec::from_iter(peers(own, links).into_iter().map(|link| &link.from));
    // A peer that was still connected has more than one that had just stopped.
    peers.sort_by_key(|peer| {
        let shared = cluster.active_active().filter(|link| link.peer == **peer);
        shared
            .filter_map(|link| last_report(link, views)?.outgoing.as_ref())
            .any(|slot| slot.sender.is_none())
    });
    for peer in peers {
        let mut sent = links.iter().filter(|link| link.to == *peer);
        let mut shared = cluster.active_active().filter(|link| link.peer == *peer);
        let obstacle =
            diversion_obstacle((own, Some(peer)), links, Divert { back: false, skips_drain: true })
                .or_else(|| sent.find_map(|link| link.forbidden.clone()))
                .or_else(|| {
                    shared
                        .find_map(|link| unseeded(link, views).or_else(|| lacks_third(link, links)))
                })
                .or_else(|| {
                    lagging.contains(peer).then(|| format!("{peer} was not keeping up with {own}"))
                });
        match obstacle {
            Some(why) => reasons.push(why),
            None => return Ok(peer.clone()),
        }
    }
    Err(joined(reasons, "; "))
}

/// This cluster's end of a link, however old the report is. Nothing newer is known of a lost cluster.
fn last_report<'a>(link: &Link, views: &[&'a ClusterView]) -> Option<&'a LinkReport> {
    let view = views.iter().find(|view| view.cluster == link.own)?;
    let primary = view.nodes.iter().find(|node| Some(&node.node) == view.last_primary.as_ref())?;
    let last = primary.report.as_ref()?.logical.as_ref()?.links.get(&link.key());
    last.filter(|last| last.failure.is_none())
}

/// Why the peer lacks what the other survivor has.
fn lacks_third(link: &Link, links: &[LinkStatus]) -> Option<String> {
    let found = links.iter().find(|found| {
        found.name == link.name && Some(&found.from) == link.third.as_ref() && found.to == link.peer
    })?;
    let is_behind = match found.state {
        LinkState::Unknown => false,
        LinkState::Streaming | LinkState::Degraded => found.lag_ms > Some(link.max_lag.as_millis()),
        LinkState::Copying | LinkState::Stopped | LinkState::Broken | LinkState::Missing => true,
    };
    found.problem().filter(|_| is_behind).map(String::from)
}

/// Why the peer lacks more than the last changes, or would not send the diverted writes back.
fn unseeded(link: &Link, views: &[&ClusterView]) -> Option<String> {
    let Link { name, peer, .. } = link;
    let view = |id: &ClusterId| views.iter().copied().find(|view| view.cluster == *id);
    let theirs = match end(link, peer, view(peer), false) {
        Ok(report) => report,
        Err(why) => return Some(why.into()),
    };
    let last = last_report(link, views);
    let mut ends = last.into_iter().chain([theirs]);
    let is_whole = theirs.incoming.as_ref().is_some_and(|own| own.is_enabled && own.copying == 0)
        && ends.all(|end| end.outgoing.as_ref().is_some_and(|slot| !slot.is_lost));
    let why = || format!("link {name} with {peer} is missing, disabled, copying or broken");
    (!is_whole).then(why).or(theirs.problem.clone().map(String::from))
}
