//! Audit records older than those in each view. They are fetched when the user scrolls or searches
//! past the loaded ones, and kept for one cluster at a time.

use quorate_audit::Verifier;
use quorate_model::ClusterId;
use quorate_model::record::ChainedRecord;
use quorate_model::view::ClusterView;

use crate::event::Command;
use crate::model::{Model, Screen};
use crate::state::screens::Past;

/// Records fetched per request.
const PAGE: u64 = 500;
/// Maximum number of records to load.
const KEPT_MAX: usize = 50_000;

impl Past {
    fn of(&self, cluster: &ClusterId) -> &[ChainedRecord] {
        if self.cluster.as_ref() == Some(cluster) { &self.records } else { &[] }
    }
}

/// Verifies that the records form a hash chain.
fn follow<'a>(records: impl IntoIterator<Item = &'a ChainedRecord>) -> Result<(), String> {
    let mut records = records.into_iter().peekable();
    let Some(first) = records.peek() else { return Ok(()) };
    let mut verifier = Verifier::behind(first.number, &first.previous);
    records.try_for_each(|record| verifier.check(record)).map_err(|broken| broken.to_string())
}

impl Model {
    /// Verifies the hash chain of all loaded records, reusing earlier results.
    pub(crate) fn chain(&self, view: &ClusterView) -> Result<(), String> {
        let last = view.records.last().map(|r| r.hash.clone());
        let (of, found) =
            self.screens.audit.chain.get_or_init(|| (last.clone(), self.checked_chain(view)));
        if *of == last { found.clone() } else { self.checked_chain(view) }
    }

    fn checked_chain(&self, view: &ClusterView) -> Result<(), String> {
        if self.screens.audit.cluster.as_ref() != Some(&view.cluster) {
            return follow(&view.records);
        }
        match &self.screens.audit.broken {
            Some(broken) => Err(broken.clone()),
            None => follow(self.screens.audit.records.last().into_iter().chain(&view.records)),
        }
    }

    /// All loaded records, oldest first.
    pub(crate) fn records_here<'a>(&'a self, view: &'a ClusterView) -> Vec<&'a ChainedRecord> {
        self.screens.audit.of(&view.cluster).iter().chain(&view.records).collect()
    }

    /// Keeps the records that the next view no longer includes, after the fetched ones.
    pub(crate) fn retain_older_records(&mut self, next: &ClusterView) {
        self.screens.audit.chain.take();
        if self.screens.audit.cluster.as_ref() != Some(&next.cluster) {
            return;
        }
        let before = self.clusters.get(&next.cluster).map(|s| s.view.clone());
        let first = next.records.first().map_or(u64::MAX, |r| r.number);
        let last = |past: &Past| past.records.last().map_or(0, |r| r.number);
        let left = before.iter().flat_map(|view| &view.records).filter(|r| r.number < first);
        for record in left {
            if record.number == last(&self.screens.audit) + 1 {
                let both = self.screens.audit.records.last().into_iter().chain([record]);
                let broken = follow(both).err();
                self.screens.audit.broken = self.screens.audit.broken.take().or(broken);
                self.screens.audit.records.push(record.clone());
            }
        }
        // A chain with a gap cannot be verified, so start again.
        if !self.screens.audit.records.is_empty() && last(&self.screens.audit) + 1 != first {
            self.screens.audit = Past::default();
        }
    }

    /// Stores the plane's reply.
    pub(crate) fn store_older_records(&mut self, cluster: &ClusterId, records: Vec<ChainedRecord>) {
        self.screens.audit.asked = false;
        self.screens.audit.chain.take();
        let Some(view) = self.clusters.get(cluster).map(|s| s.view.clone()) else { return };
        if self.screens.audit.cluster.as_ref() != Some(cluster) {
            self.screens.audit = Past { cluster: Some(cluster.clone()), ..Past::default() };
        }
        let oldest = self.records_here(&view).first().map(|r| r.number);
        let follows = records.last().map(|r| r.number + 1) == oldest;
        if follows && self.screens.audit.records.len() < KEPT_MAX {
            let next = self.screens.audit.records.first().or(view.records.first());
            let broken = follow(records.iter().chain(next)).err();
            self.screens.audit.broken = broken.or(self.screens.audit.broken.take());
            self.screens.audit.records.splice(0..0, records);
        }
    }

    /// The command to fetch more records, if there are older ones and the user has reached the
    /// oldest loaded.
    pub(crate) fn request_older_records(&mut self) -> Option<Command> {
        if self.screens.audit.asked || self.stale().is_some() {
            return None;
        }
        let view = self.view()?;
        let oldest = self.records_here(view).first()?.number;
        let shown = self.records();
        let last = shown.last().map(|r| r.number.to_string());
        let at_the_end = last.is_none() || self.chosen("records") == last.as_deref();
        // A filter should search the whole log, not only the loaded records.
        let filtered = self.filters.get(&Screen::Audit).is_some_and(|f| !f.trim().is_empty());
        let few = filtered && shown.len() < usize::from(self.size.1);
        if !(at_the_end || few) || oldest <= 1 || self.screens.audit.records.len() >= KEPT_MAX {
            return None;
        }
        let first = oldest.saturating_sub(PAGE).max(1);
        let limit = usize::try_from(oldest - first).unwrap_or(usize::MAX);
        let cluster = view.cluster.clone();
        self.screens.audit.asked = true;
        Some(Command::Records { cluster, first, limit })
    }

    /// The number of records not loaded, and so not searched, and whether a request is in progress.
    pub(crate) fn not_here(&self, view: &ClusterView) -> (u64, bool) {
        let oldest = self.records_here(view).first().map_or(1, |r| r.number);
        (oldest.saturating_sub(1), self.screens.audit.asked)
    }

    /// Records that the request failed.
    pub(crate) fn older_records_failed(&mut self) {
        self.screens.audit.asked = false;
    }
}
