//! Watches the owner's rules on the other nodes, and repeats the primary's edits that shut a client out.
//!
//! Every peer is watched, so that an edit is still noticed if its node is no longer the primary, or if this
//! node was down meanwhile. `config::hba_edits` decides what an edit changes here.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use bstr::BString;
use futures_util::future::join_all;
use quorate_config::agent::PostgresConfig;
use quorate_config::{AgentConfig, hba, hba_edits};
use quorate_model::digest::digest_of;
use quorate_model::{Digest, NodeId, Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_wire::Client;
use quorate_wire::tls::Credentials;

/// A former primary's edits are repeated for this long. Later ones may be those of a new installation.
const PRIMARY_FOR: Span = Span::secs(30);

/// The owner's rules on each peer.
pub(super) type PeerRules = BTreeMap<NodeId, Vec<String>>;

pub(super) struct Watcher {
    /// The kind of its requests.
    kind: &'static str,
    peers: Vec<(NodeId, Client)>,
    /// When each peer was last seen as the primary.
    primaries: BTreeMap<NodeId, Timestamp>,
    file: PathBuf,
    /// The rules whose edits have been repeated here.
    saved: PeerRules,
}

impl Watcher {
    pub(super) fn new(config: &AgentConfig, credentials: &Credentials, kind: &'static str) -> Self {
        let others = config.cluster.data_nodes().map(|node| &node.node_id);
        let peers = others.filter(|node| **node != config.node.node_id).filter_map(|node| {
            Some((
                node.clone(),
                quorate_wire::channel::client_for(config, credentials, node.as_str())?,
            ))
        });
        let file = config.state_dir.join(format!("peer-{kind}.json"));
        // Without the file, the rules that the peers have now are the starting point.
        let saved = serde_json::from_slice(&std::fs::read(&file).unwrap_or_default());
        Self {
            kind,
            peers: peers.collect(),
            primaries: BTreeMap::new(),
            file,
            saved: saved.unwrap_or_default(),
        }
    }

    /// What the peers have now.
    pub(super) async fn ask(&mut self) -> PeerRules {
        let mut now = self.saved.clone();
        let replies = self.peers.iter().map(async |(node, client)| {
            Some((
                node.clone(),
                client.access_rules(self.kind, &digest_of(&self.saved.get(node))).await?,
            ))
        });
        for (node, reply) in join_all(replies).await.into_iter().flatten() {
            if reply.is_primary {
                self.primaries.insert(node.clone(), os::now());
            }
            now.extend(reply.rules.map(|rules| (node, rules)));
        }
        now
    }

    /// The rules of each recent primary as of [`Self::save`], and now.
    pub(super) fn edits<'a>(
        &'a self,
        now: &'a PeerRules,
    ) -> impl Iterator<Item = (&'a NodeId, &'a [String], &'a [String])> {
        let recent =
            self.primaries.iter().filter(|(_, seen)| os::now().since(**seen) < PRIMARY_FOR);
        recent.filter_map(|(node, _)| Some((node, &self.saved.get(node)?[..], &now.get(node)?[..])))
    }

    /// The owner's part of this node's file, with those edits.
    pub(super) fn repeat(&self, mut own: BString, now: &PeerRules) -> BString {
        for (node, before, after) in self.edits(now) {
            if let Some(edited) = hba_edits::repeat(&own, before, after) {
                tracing::info!("repeating an edit of pg_hba.conf on {node}");
                own = edited;
            }
        }
        own
    }

    pub(super) fn save(&mut self, now: PeerRules) {
        if now != self.saved {
            let text = serde_json::to_vec(&now).unwrap_or_default();
            // A rule may have a password, or its hash.
            if let Err(error) = os::write_prepared(&self.file, &text, 0o600, |_| Ok(())) {
                tracing::warn!("cannot write {}: {error}", self.file.display());
            }
            self.saved = now;
        }
    }
}

/// The owner's rules, unless they are the `known` ones. Only what the server has loaded counts, because an
/// editor may have saved half of a change.
pub(super) async fn loaded_rules(postgres: &PostgresConfig, known: &Digest) -> Option<Vec<String>> {
    let path = quorate_pgdata::conf::hba_file(postgres);
    let rules = hba_edits::rules(&hba::owners_part(std::fs::read(&path).ok()?).ok()?);
    if digest_of(&Some(&rules)) == *known {
        return None;
    }
    let modified = path.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    let is_loaded = format!(
        "SELECT pg_conf_load_time() >= to_timestamp({}) \
         AND NOT EXISTS (SELECT FROM pg_hba_file_rules WHERE type IS NULL)",
        modified.as_secs_f64()
    );
    let answer = Session::connect(postgres).await.ok()?.values(&is_loaded).await.ok()?;
    (answer == ["t"]).then_some(rules)
}
