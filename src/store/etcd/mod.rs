//! The store of redundant planes.
//!
//! etcd holds each cluster's documents and its newest audit records. Every plane keeps a full copy in
//! its own [`Sqlite`] file, from which all reads are answered. The journal is local only.
//!
//! A [`Standby`] keeps its copies current and stands for election. Winning gives it a [`Term`], and an
//! [`Etcd`] store writes each batch through that term: first to etcd, in a transaction that compares
//! the leader's token, and then to the local file. [`Upkeep`] removes the records that every plane has
//! copied, and sends a new plane those that are gone.

mod client;
mod copy;
mod layout;
pub mod member;
mod standby;
mod term;
mod upkeep;

#[allow(clippy::all, clippy::pedantic, reason = "generated")]
mod proto {
    tonic::include_proto!("etcdserverpb");
}

#[cfg(test)]
mod tests;

pub use client::Client;
pub use layout::Overview;
pub use standby::Standby;
pub use standby::Step;
pub use term::Term;
pub use upkeep::{Upkeep, forget};

use std::sync::Arc;

use quorate_model::ClusterId;
use quorate_model::record::ChainedRecord;

use crate::{Batch, Receipt, Sqlite, Store, StoreError};
use copy::Copy;
use layout::{Head, Segment};
use proto::Operation;

/// One cluster's store on the leading plane.
pub struct Etcd {
    term: Arc<Term>,
    cluster: ClusterId,
    local: Sqlite,
    /// The revision of the cluster's head.
    revision: i64,
}

impl Etcd {
    /// Brings `local` up to date. If it has more than etcd, etcd is brought up to date instead.
    ///
    /// # Errors
    /// [`StoreError`], also if `local` is incomplete or has diverged.
    pub fn open(
        term: Arc<Term>,
        cluster: ClusterId,
        mut local: Sqlite,
    ) -> Result<Self, StoreError> {
        let found =
            copy::catch_up(&term.client, &cluster, &mut local).map_err(|error| match error {
                StoreError::EtcdUnavailable { .. } => term.end(error),
                error => error,
            })?;
        found.copy.usable(&cluster, &local)?;
        let mut store = Self { term, cluster, local, revision: found.revision };
        if found.copy == Copy::Ahead {
            let documents = store.local.documents()?;
            let puts = documents.iter().map(|(name, text)| store.put_document(name, text));
            store.commit(puts.collect::<Result<_, _>>()?, store.local.last().clone())?;
        }
        store.note_progress();
        Ok(store)
    }

    /// The local copy, for reading.
    pub fn local(&self) -> &Sqlite {
        &self.local
    }

    fn put_document(&self, name: &str, text: &str) -> Result<Operation, StoreError> {
        let key = self.term.layout.document(&self.cluster, name);
        Ok(client::put(key, layout::encode(self.local.keys(), name, text)?))
    }

    fn commit(&mut self, mut puts: Vec<Operation>, last: (u64, String)) -> Result<(), StoreError> {
        let key = self.term.layout.head(self.cluster.as_str());
        let head = layout::json(&Head { number: last.0, hash: last.1, replaces: self.revision });
        puts.push(client::put(key.clone(), head.clone()));
        let unchanged = client::modified_at(key.clone(), self.revision);
        let reply = self.term.write(Some(unchanged), puts, Some(client::get(key)))?;
        self.revision = match reply.found.first().and_then(|found| found.first()) {
            _ if reply.succeeded => reply.revision,
            // An earlier attempt succeeded, and its reply was lost.
            Some(found) if found.value == head => found.modified,
            _ => return Err(self.term.end("etcd was restored or edited")),
        };
        Ok(())
    }

    fn note_progress(&self) {
        self.term.progress().copied.insert(self.cluster.clone(), self.local.last().0);
    }
}

impl Store for Etcd {
    fn append(&mut self, batch: &Batch<'_>) -> Result<Receipt, StoreError> {
        self.term.check()?;
        let (records, mut last) = (self.local.seal(batch.records), self.local.last().clone());
        let mut puts = vec![];
        if let Some(newest) = records.last() {
            let bodies = records.iter().map(|record| record.body.as_str());
            let segment = Segment::encode(self.local.keys(), last.0, bodies)?;
            puts.push(client::put(self.term.layout.segment(&self.cluster, newest.number), segment));
            last = (newest.number, newest.hash.clone());
        }
        for (name, text) in batch.documents {
            if self.local.document(name)?.as_ref() != Some(text) {
                puts.push(self.put_document(name, text)?);
            }
        }
        let is_shared = !puts.is_empty();
        if is_shared {
            self.commit(puts, last)?;
        }
        match self.local.write(&records, batch.journal, batch.documents) {
            // The copy is behind etcd now, and only opening it again catches up.
            Err(error) if is_shared => return Err(StoreError::Replica(error.to_string())),
            written => written?,
        }
        self.note_progress();
        Ok(Receipt { at: batch.at })
    }

    fn document(&self, name: &str) -> Result<Option<String>, StoreError> {
        self.local.document(name)
    }

    fn records(&self, first: u64, limit: usize) -> Result<Vec<ChainedRecord>, StoreError> {
        self.local.records(first, limit)
    }

    fn record_count(&self) -> Result<u64, StoreError> {
        self.local.record_count()
    }

    fn journal(&self) -> Result<Vec<String>, StoreError> {
        self.local.journal()
    }
}
