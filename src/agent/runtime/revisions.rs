//! Fetches the revisions and the revocations that this agent has missed, from its peers or the plane, and
//! gives the plane the revisions that it has missed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_access::revision::Source;
use quorate_config::AgentConfig;
use quorate_config::revisions::Archive;
use quorate_model::NotDone;
use quorate_model::revision::{Revision, RevisionQuery};
use quorate_wire as wire;
use quorate_wire::Client;
use quorate_wire::channel::client_for;
use quorate_wire::proto::Envelope;
use quorate_wire::tls::Credentials;
use tokio::sync::{mpsc, watch};

use super::reload::Reloader;

const RETRY: Duration = Duration::from_secs(5);

/// Its presence in the state directory says that no revision from before 0.7.0 is left to fetch.
const SIGN_OFF_REQUIRED: &str = "sign-off-required";

/// `offered` is a newer revision, and the process that has it.
pub(super) async fn catch_up(
    reloader: Reloader,
    credentials: Credentials,
    mut offered: watch::Receiver<(u64, String)>,
) {
    while offered.changed().await.is_ok() {
        let (newest, from) = offered.borrow_and_update().clone();
        let problem = fetch(&reloader, &credentials, newest, &from).await.err();
        let has_failed = problem.is_some();
        reloader.note_refusal(problem.map(|refusal| (newest, refusal.why.into())));
        if has_failed {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Sends the plane the revisions after `theirs`, which it runs. This reads the disk.
pub(super) fn send_newer(config: &AgentConfig, theirs: u64, plane: &mpsc::Sender<Envelope>) {
    let own = config.sources.revision().map_or(0, |own| own.number);
    if own <= theirs {
        return;
    }
    let archive = Archive::in_directory(&config.state_dir);
    let numbers = (theirs + 1..=own).take(wire::REVISIONS_MAX);
    let chain = numbers.filter_map(|number| archive.get(number).ok());
    for revision in chain.map(Some).chain([None]) {
        if plane.blocking_send(wire::seal(wire::REVISION, &revision)).is_err() {
            return;
        }
    }
}

/// Ends the exception for old revisions, once every other voter was seen with none that this agent lacks.
/// From then on, not even two hosts can vouch for a revision without its sign-off.
pub(super) async fn end_old_exception(
    config: Arc<AgentConfig>,
    mut current_peers: watch::Receiver<BTreeSet<String>>,
) {
    let others = config
        .cluster
        .nodes
        .iter()
        .filter(|node| !node.non_voting && node.node_id != config.node.node_id);
    let others = BTreeSet::from_iter(others.map(|node| node.node_id.to_string()));
    if others.is_empty()
        || current_peers.wait_for(|current| others.is_subset(current)).await.is_err()
    {
        return;
    }
    let marker = config.state_dir.join(SIGN_OFF_REQUIRED);
    let write = tokio::task::spawn_blocking(move || {
        if !marker.exists()
            && let Err(error) = quorate_os::write_durably(&marker, "")
        {
            tracing::warn!("cannot write {}: {error}", marker.display());
        }
    });
    // It fails only while the agent exits.
    let _ = write.await;
}

/// `longer` names a peer that has a longer revocation list.
pub(super) async fn catch_up_on_revocations(
    reloader: Reloader,
    credentials: Credentials,
    mut longer: watch::Receiver<String>,
) {
    let mut logged = None;
    while longer.changed().await.is_ok() {
        let from = longer.borrow_and_update().clone();
        let Some(peer) = client_for(&reloader.config(), &credentials, &from) else { continue };
        let problem = peer.fetch_revocations(&credentials).await.err();
        if let Some(why) = problem.as_ref().filter(|_| problem != logged) {
            tracing::warn!("cannot take the revocation list of {from}: {why}");
        }
        logged = problem;
        tokio::time::sleep(RETRY).await;
    }
}

async fn fetch(
    reloader: &Reloader,
    credentials: &Credentials,
    newest: u64,
    from: &str,
) -> Result<(), NotDone> {
    let config = reloader.config();
    let mut chain = vec![];
    let own = config.sources.revision().map_or(0, |own| own.number);
    // A plane has only the revisions that it received as leader.
    let peers = config.routes.keys().map(|node| node.as_str()).chain(["plane"]);
    let others = peers.filter(|name| ![from, config.node.node_id.as_str()].contains(name));
    let names = [from].into_iter().chain(others);
    let hosts = Vec::from_iter(names.filter_map(|name| client_for(&config, credentials, name)));
    let mut sources = hosts.iter().peekable();
    for number in (own.saturating_add(1)..=newest).take(wire::REVISIONS_MAX) {
        chain.push(loop {
            let source = sources.peek().ok_or_else(|| {
                NotDone::new("revision", format!("no reachable host has revision {number}"))
            })?;
            match source.revision(RevisionQuery::Number(number)).await {
                Ok(Some(revision)) => break revision,
                _ => _ = sources.next(),
            }
        });
    }
    // A plane may be on an agent's host, so it vouches only where there are too few agents.
    let agents = config.routes.keys().filter(|node| **node != config.node.node_id);
    let agents =
        Vec::from_iter(agents.filter_map(|node| client_for(&config, credentials, node.as_str())));
    let hosts = if agents.len() < 2 { hosts } else { agents };
    // The later ones may fit only the cluster.yaml of an earlier one, which needs a restart.
    let mut refusal = None;
    while let Some(last) = chain.last() {
        let may_be_old = !config.state_dir.join(SIGN_OFF_REQUIRED).exists();
        let source = if may_be_old { source_of(last, &hosts).await } else { Source::Host };
        match reloader.accept(chain.clone(), source).await {
            Ok(_) => break,
            Err(why) => refusal = Some(why),
        }
        chain.pop();
    }
    refusal.map_or(Ok(()), Err)
}

/// Whether one host or several have accepted a revision, and with it all earlier ones.
async fn source_of(revision: &Revision, hosts: &[Client]) -> Source {
    let asked = hosts.iter().map(|host| host.revision(RevisionQuery::Number(revision.number)));
    let mut answers = FuturesUnordered::from_iter(asked);
    let mut missing = hosts.len().min(2);
    while let Some(answer) = answers.next().await {
        let theirs = answer.ok().flatten();
        missing -= usize::from(theirs.is_some_and(|theirs| theirs.digest() == revision.digest()));
        if missing == 0 {
            return Source::Hosts;
        }
    }
    Source::Host
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_exception_for_old_revisions_ends_once_every_voter_is_current() {
        let directory = quorate_setup::testing::written(&quorate_setup::testing::orders());
        let mut config = AgentConfig::read(&directory.path().join("nodes/db1/agent.yaml")).unwrap();
        config.state_dir = directory.path().into();
        let config = Arc::new(config);
        for (seen, has_ended) in [(&["no"][..], false), (&["no", "vote"], true)] {
            let (_, current) = watch::channel(seen.iter().map(ToString::to_string).collect());
            end_old_exception(Arc::clone(&config), current).await;
            assert_eq!(directory.path().join(SIGN_OFF_REQUIRED).exists(), has_ended);
        }
    }
}
