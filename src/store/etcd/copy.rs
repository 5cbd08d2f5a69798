//! Brings a plane's local copy of one cluster up to date from etcd.

use quorate_model::ClusterId;

use super::client::{self, Client};
use super::layout::{self, Head, Layout, Segment};
use crate::{Sqlite, Store as _, StoreError};

/// Segments read in one request.
const SEGMENTS_MAX: i64 = 200;

/// How a local copy relates to etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Copy {
    /// It has everything.
    Current,
    /// It has more: etcd is new, or was restored from a backup.
    Ahead,
    /// It lacks records that have left etcd.
    Incomplete,
    /// It has records that etcd's audit log does not.
    Diverged,
}

impl Copy {
    /// Why a plane cannot manage the cluster with this copy.
    pub(super) fn usable(self, cluster: &ClusterId, local: &Sqlite) -> Result<(), StoreError> {
        let why = match self {
            Self::Current | Self::Ahead => return Ok(()),
            Self::Incomplete => {
                "lacks audit records that have left etcd; a leading plane has to send them first. \
                 Hint: if no plane has them any more, give all planes a new prefix, and then run \
                 `quorate audit accept-loss`"
            }
            Self::Diverged => {
                "has a different audit log than etcd. Hint: to follow etcd, stop this plane and \
                 move that file away; to keep this log, give all planes a new prefix and start this \
                 one first"
            }
        };
        Err(StoreError::Replica(format!("the copy of {cluster} in {} {why}", local.place())))
    }
}

/// The state of a copy after [`catch_up`].
pub(super) struct CaughtUp {
    pub(super) copy: Copy,
    /// The revision of the cluster's head; 0 if it has none.
    pub(super) revision: i64,
}

/// Documents are copied only together with the last record, so that they never describe a later state
/// than the audit log.
pub(super) fn catch_up(
    client: &Client,
    cluster: &ClusterId,
    local: &mut Sqlite,
) -> Result<CaughtUp, StoreError> {
    let layout = Layout::of(client);
    let keys = local.keys().clone();
    loop {
        let before = local.last().0;
        let next = layout.segment(cluster, before + 1);
        let (_, [head, backfill, segments, documents]) = client.read([
            client::get(layout.head(cluster.as_str())),
            client::get(layout.backfill(&client.config().name, cluster)),
            client::get_range(next, client::end_of(&layout.segments(cluster)), SEGMENTS_MAX),
            client::get_all(layout.document(cluster, "")),
        ])?;
        let revision = head.first().map_or(0, |entry| entry.modified);
        let result = |copy| Ok(CaughtUp { copy, revision });
        let Some(head) = head.first().map(Head::parse).transpose()? else {
            let is_empty = before == 0 && local.documents()?.is_empty();
            return result(if is_empty { Copy::Current } else { Copy::Ahead });
        };
        if before > head.number {
            let extends = head.number == 0 || local.hash_of(head.number)? == Some(head.hash);
            return result(if extends { Copy::Ahead } else { Copy::Diverged });
        }
        let mut last = local.last().clone();
        let mut records = vec![];
        for entry in backfill.iter().chain(&segments) {
            let segment = Segment::decode(&keys, entry)?;
            let count = last.0;
            let follows = segment.after <= last.0;
            let is_new = |number| follows && count < number && number <= head.number;
            for record in segment.records.into_iter().filter(|record| is_new(record.number)) {
                if records.is_empty() && count > 0 && record.previous != last.1 {
                    return result(Copy::Diverged);
                }
                last = (record.number, record.hash.clone());
                records.push(record);
            }
        }
        if last.0 < head.number {
            if records.is_empty() {
                return result(Copy::Incomplete);
            }
            local.write(&records, &[], &[])?;
            continue;
        }
        if last.1 != head.hash {
            return result(Copy::Diverged);
        }
        let mut changed = vec![];
        for entry in &documents {
            let name = layout::name_of(entry);
            let text = layout::decode(&keys, &name, &entry.value)?;
            if local.document(&name)?.as_ref() != Some(&text) {
                changed.push((name, text));
            }
        }
        let changed: Vec<_> = changed.iter().map(|(name, text)| (&**name, text.clone())).collect();
        if !records.is_empty() || !changed.is_empty() {
            local.write(&records, &[], &changed)?;
        }
        return result(Copy::Current);
    }
}
