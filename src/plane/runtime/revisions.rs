//! The plane's part in revisions: it keeps them for others to fetch.

use std::collections::VecDeque;

use super::{Plane, StartError};
use crate::config::PlaneConfig;
use crate::model::observation::NodeReport;
use crate::model::revision::{Revision, RevisionQuery};
use crate::store::Store;
pub(super) use crate::store::revisions::REVISION;
use crate::wire::message::ToAgent;

const PROPOSED_MAX: usize = 8;

/// The revisions of recent dry runs, so that approvers can read what they sign.
#[derive(Default)]
pub(super) struct Proposed(VecDeque<Revision>);

impl Proposed {
    pub(super) fn add(&mut self, revision: &Revision) {
        self.0.retain(|other| other.digest() != revision.digest());
        self.0.push_front(Revision { signatures: vec![], ..revision.clone() });
        self.0.truncate(PROPOSED_MAX);
    }
}

/// The configuration with the stored revision in place of the shared files.
pub(super) fn resume(config: PlaneConfig, store: &dyn Store) -> Result<PlaneConfig, StartError> {
    let stored = store.document(REVISION)?.filter(|_| config.sources.allowed().is_some());
    let unusable = |why: &dyn std::fmt::Display| {
        StartError::Other(format!("the stored revision cannot be used: {why}"))
    };
    let stored = stored
        .as_deref()
        .map(serde_json::from_str)
        .transpose()
        .map_err(|error| unusable(&error))?;
    config.with_revision(stored).map_err(|problem| unusable(&problem))
}

impl Plane {
    pub(super) fn revision(&self, query: &RevisionQuery) -> Option<Revision> {
        match query {
            RevisionQuery::Proposed(start) => self
                .reloader
                .proposed
                .0
                .iter()
                .find(|one| one.digest().as_str().starts_with(start))
                .cloned(),
            _ => self.running().sources.find_revision(
                &self.config.cluster.cluster_id,
                &self.config.state_dir,
                query,
            ),
        }
    }

    /// Tells an agent that there is a newer revision than its own.
    pub(super) fn offer_revision(&self, report: &NodeReport) {
        let Some(its) = &report.revision else { return };
        let newer = self
            .running
            .borrow()
            .sources
            .revision()
            .map(|own| own.number)
            .filter(|own| *own > its.number);
        if let Some((number, agent)) = newer.zip(self.agents.get(&report.member.node)) {
            let _ = agent.try_send(ToAgent::Revision(number));
        }
    }
}
