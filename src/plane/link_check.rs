//! The job `link_verify`. Its result goes into the audit log, so it names tables and counts, and no keys.

use std::collections::BTreeSet;
use std::time::Duration;

use color_eyre::Result;
use color_eyre::eyre::{OptionExt as _, bail};
use quorate_client::links::comparison::{are_equal, compare, obstacles};
use quorate_client::links::{Side, describe, pairs};
use quorate_model::ClusterId;
use quorate_model::text::counted;
use quorate_wire::Client;
use tokio::sync::oneshot;

use crate::clusters::Clusters;

const PING_AFTER: Duration = Duration::from_secs(10);

/// Compares the tables of every link of a cluster. It stops if nobody waits for the answer.
pub(super) fn start(
    clusters: Clusters,
    id: ClusterId,
    mut answer: oneshot::Sender<Result<String, String>>,
) {
    let started = quorate_os::on_own_thread("link check", move || async move {
        tokio::select! {
            result = verify(&clusters, &id) => drop(answer.send(result.map_err(|why| why.to_string()))),
            () = answer.closed() => {}
        }
    });
    if let Err(error) = started {
        tracing::error!("cannot compare the links: {error}");
    }
}

fn side(clusters: &Clusters, id: &ClusterId, link: &str) -> Result<Side> {
    let cluster = clusters.find(Some(id.as_str()))?;
    let view = cluster.published.view().ok_or_eyre(format!("the state of {id} is unknown"))?;
    let running = cluster.running();
    let primary = view.primary.as_ref().and_then(|node| running.setup.cluster.node(node));
    let node = primary.ok_or_eyre(format!("{id} has no primary"))?;
    let agent =
        Client::with(&node.agent_address, node.node_id.as_str(), &cluster.credentials, PING_AFTER)?;
    Ok(Side { agent: agent.about(Some(id)), view: (*view).clone(), name: link.into(), third: None })
}

async fn verify(clusters: &Clusters, id: &ClusterId) -> Result<String> {
    let running = clusters.find(Some(id.as_str()))?.running();
    let mut tables = vec![];
    for name in BTreeSet::from_iter(running.setup.cluster.links.iter().map(|link| &link.name)) {
        let other = async |id: &ClusterId| side(clusters, id, name);
        let pairs = pairs(side(clusters, id, name)?, None, other).await?;
        let ends = describe(&pairs).await?;
        if let Some(obstacle) = obstacles(&ends).first() {
            bail!("link {name}: {obstacle}");
        }
        tables.extend(
            Box::pin(compare(pairs, &ends, true)).await?.into_iter().map(|table| (name, table)),
        );
    }
    let worst =
        tables.iter().max_by_key(|(_, table)| (table.differing.len(), table.changing.len()));
    if let Some((name, table)) = worst
        && are_equal(std::slice::from_ref(table)) != Some(true)
    {
        bail!("{table}; see quorate link verify {name}");
    }
    let rows: u64 = tables.iter().map(|(_, table)| table.rows).sum();
    Ok(format!("no difference in {}", counted(rows as usize, "row")))
}
