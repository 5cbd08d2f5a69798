//! Fetches the revocations that this plane has missed. A standby does so too, because it may lead later.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_config::plane::PlaneFiles;
use quorate_model::topology::Node;
use quorate_wire::Client;
use quorate_wire::tls::Credentials;

/// How often each cluster's agents are asked, if the plane has few clusters.
const INTERVAL: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// While no agent answers.
const RETRY: Duration = Duration::from_secs(3);

/// Asks the agents of each cluster that accepts revisions at once, and then again and again.
pub(super) fn start(files: &PlaneFiles, credentials: Credentials) {
    let opted_in = files.clusters.values().flatten().filter(|own| own.sources.allowed().is_some());
    let clusters = Vec::from_iter(opted_in.map(|own| own.cluster.nodes.clone()));
    let Some(share) =
        u32::try_from(clusters.len()).ok().and_then(|count| INTERVAL.checked_div(count))
    else {
        return;
    };
    quorate_os::tasks::spawn(async move {
        while !ask_all(&clusters, &credentials, Duration::ZERO).await {
            tokio::time::sleep(RETRY).await;
        }
        loop {
            ask_all(&clusters, &credentials, share.max(PAUSE_MIN)).await;
        }
    });
}

/// Pauses before each cluster. Returns whether any agent has answered.
async fn ask_all(clusters: &[Vec<Node>], credentials: &Credentials, pause: Duration) -> bool {
    let mut has_answer = false;
    for nodes in clusters {
        tokio::time::sleep(pause).await;
        let fetched = join_all(nodes.iter().map(|node| fetch(node, credentials))).await;
        has_answer |= fetched.iter().any(Result::is_ok);
    }
    has_answer
}

async fn fetch(node: &Node, credentials: &Credentials) -> Result<(), String> {
    let agent = Client::with(&node.agent_address, node.node_id.as_str(), credentials, INTERVAL);
    let fetched = agent.map_err(|error| error.why)?.fetch_revocations(credentials).await;
    fetched.inspect_err(|why| tracing::debug!("no revocation list from {}: {why}", node.node_id))
}
