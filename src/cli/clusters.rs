//! Commands that cover all clusters of a plane.

use std::time::Duration;

use color_eyre::Result;
use quorate_config::Identity;
use quorate_messages::reply;
use quorate_model::fleet::ClusterSummary;
use quorate_model::state::ClusterState;
use quorate_wire::{Client, Refused};

use crate::Outcome;
use crate::output::{self, Format, say};

/// How long the console waits for the list of clusters before it starts.
const LIST_TIME_MAX: Duration = Duration::from_secs(2);

/// Whether a request failed because the plane has several clusters.
pub(super) fn are_several(error: &color_eyre::Report) -> bool {
    error.downcast_ref::<Refused>().is_some_and(|refused| refused.needs_cluster)
}

pub(super) async fn list(identity: &Identity) -> Result<Vec<ClusterSummary>> {
    Ok(Client::of(identity)?.read(reply::Clusters).await?)
}

/// One identity for each cluster that the user can see. An identity that lists `agents` belongs to
/// one cluster, so the console does not wait for the plane.
pub(super) async fn expand(identity: Identity) -> Vec<Identity> {
    if !identity.agents.is_empty() && identity.clusters.is_empty() {
        return vec![identity];
    }
    let ids: Vec<_> = match tokio::time::timeout(LIST_TIME_MAX, list(&identity)).await {
        Ok(Ok(listed)) => listed.into_iter().map(|listed| listed.cluster).collect(),
        _ => identity.clusters.keys().cloned().collect(),
    };
    if ids.is_empty() {
        return vec![identity];
    }
    ids.into_iter().map(|id| identity.for_cluster(id)).collect()
}

/// `quorate status` on a plane with several clusters.
pub(super) fn status(identity: &Identity, format: Option<Format>, check: bool) -> Result<Outcome> {
    let clusters = crate::runtime()?.block_on(list(identity))?;
    let unhealthy = Vec::from_iter(clusters.iter().filter(|c| c.state != ClusterState::Healthy));
    match format {
        None if check => {
            let named: String =
                unhealthy.iter().map(|c| format!("; {} {}", c.cluster, c.state.word())).collect();
            say!(
                "{} of {} clusters are HEALTHY{named}",
                clusters.len() - unhealthy.len(),
                clusters.len()
            );
        }
        format if Format::or_default(format) == Format::Json => {
            output::json(&serde_json::json!({ "clusters": clusters }));
        }
        _ => output::table(
            ["CLUSTER", "STATE", "PRIMARY", "HEALTHY", "PHASE", "DETAIL"],
            clusters.iter().map(row),
        ),
    }
    let worst =
        unhealthy.iter().map(|c| c.state).max_by_key(|state| *state != ClusterState::Degraded);
    Ok(worst.filter(|_| check).map_or(Outcome::Done, Outcome::of_check))
}

fn row(listed: &ClusterSummary) -> [String; 6] {
    let ClusterSummary { cluster, state, why, phase, primary, healthy_nodes, total_nodes, .. } =
        listed;
    [
        cluster.to_string(),
        state.word().into(),
        primary.as_ref().map_or("-".into(), ToString::to_string),
        phase.map_or("-".into(), |_| format!("{healthy_nodes} of {total_nodes}")),
        phase.map_or("-", |phase| phase.word()).into(),
        if *state == ClusterState::Healthy { String::new() } else { why.clone() },
    ]
}
