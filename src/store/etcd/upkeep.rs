//! The leader's housekeeping, which keeps etcd small and lets new planes catch up.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_model::ClusterId;
use quorate_model::leader::PlaneStatus;

use super::client::{self, Client};
use super::layout::{self, Layout, Overview, Segment};
use super::proto::{Operation, Transaction};
use super::term::Term;
use crate::{StateDir, StoreError};

/// A backfill ends with the record that reaches this size, before compression.
const BACKFILL_BYTES: usize = 768 << 10;
/// etcd allows 128 operations in a transaction by default.
const OPERATIONS_MAX: usize = 100;
/// Each check costs every member a flush, on a disk that it may share with a database.
const WRITE_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// etcd keeps its history for at least this long.
const COMPACT_INTERVAL: Duration = Duration::from_secs(300);

/// The housekeeping of one term.
pub struct Upkeep {
    term: Arc<Term>,
    state: StateDir,
    /// Up to which record each cluster's were removed from etcd.
    trimmed: BTreeMap<ClusterId, u64>,
    /// After which record the backfill of each plane and cluster begins.
    sent: BTreeMap<(String, ClusterId), u64>,
    /// Whether the work at the start of the term is done.
    has_begun: bool,
    /// The revision of the next compaction, and when it was current.
    compaction: Option<(i64, Instant)>,
    /// When etcd was last found to accept writes.
    written: Option<Instant>,
}

impl Upkeep {
    /// Backfills are read from `state`.
    pub fn new(term: Arc<Term>, state: StateDir) -> Self {
        Self {
            term,
            state,
            trimmed: BTreeMap::new(),
            sent: BTreeMap::new(),
            has_begun: false,
            compaction: None,
            written: None,
        }
    }

    /// Does one round, and returns the planes.
    ///
    /// # Errors
    /// [`StoreError`]; the next round tries again.
    pub fn step(&mut self) -> Result<Vec<PlaneStatus>, StoreError> {
        if self.written.is_none_or(|at| at.elapsed() >= WRITE_CHECK_INTERVAL) {
            let unwritable = self.term.client.refuses_writes()?;
            self.written = unwritable.is_none().then(Instant::now);
            self.term.health().unwritable = unwritable;
        }
        let mut overview = Overview::read(&self.term.client)?;
        if overview.leader().map(|(_, token)| token) != Some(self.term.token) {
            return Err(self.term.end("etcd no longer has it as leader"));
        }
        self.term.progress().key.clone_from(&self.state.keys.ring().announced);
        self.term.progress().expiring = *self.term.client.expiring();
        let (name, own) = (self.term.client.config().name.clone(), self.term.progress().clone());
        if overview.planes.insert(name.clone(), own.clone()).as_ref() != Some(&own) {
            self.write(vec![client::put(self.term.layout.plane(&name), layout::json(&own))])?;
        }
        let key = self.state.keys.current_id();
        if !self.has_begun || self.state.keys.ring().in_etcd != key {
            self.begin(&overview)?;
            self.sent.clear();
            self.state.keys.ring().in_etcd = key;
            self.has_begun = true;
        }
        self.trim(&overview)?;
        self.backfill(&overview)?;
        self.compact(overview.revision);
        Ok(overview.planes())
    }

    fn write(&self, operations: Vec<Operation>) -> Result<(), StoreError> {
        self.term.write(None, operations, None).map(drop)
    }

    /// Removes an earlier leader's backfills, and gives every document the current key. That includes
    /// those of removed clusters, which every plane still copies.
    fn begin(&self, overview: &Overview) -> Result<(), StoreError> {
        let layout = &self.term.layout;
        let keys = &self.state.keys;
        self.write(vec![client::delete(
            layout.all_backfills(),
            client::end_of(&layout.all_backfills()),
        )])?;
        for id in overview.heads.keys() {
            let (_, [documents]) =
                self.term.client.read([client::get_all(layout.document(id, ""))])?;
            for entry in
                documents.iter().filter(|entry| !keys.is_current(entry.value.strip_prefix(b"e")))
            {
                let name = layout::name_of(entry);
                // A missing key is reported for its cluster.
                let Ok(text) = layout::decode(keys, &name, &entry.value) else { continue };
                let (key, value) =
                    (layout.document(id, &name), layout::encode(keys, &name, &text)?);
                let unchanged = client::modified_at(key.clone(), entry.modified);
                self.term.write(Some(unchanged), vec![client::put(key, value)], None)?;
            }
        }
        Ok(())
    }

    fn trim(&mut self, overview: &Overview) -> Result<(), StoreError> {
        let common = |id: &ClusterId| {
            let copied = overview.planes.values().map(|progress| progress.of(id));
            (id.clone(), copied.min().unwrap_or(0))
        };
        let is_new =
            |(id, count): &(ClusterId, u64)| *count > self.trimmed.get(id).copied().unwrap_or(0);
        let due: Vec<_> = overview.heads.keys().map(common).filter(is_new).collect();
        for some in due.chunks(OPERATIONS_MAX) {
            let layout = &self.term.layout;
            let delete = |(id, count): &(ClusterId, u64)| {
                client::delete(layout.segments(id), layout.segment(id, count + 1))
            };
            self.write(some.iter().map(delete).collect())?;
            self.trimmed.extend(some.iter().cloned());
        }
        Ok(())
    }

    fn backfill(&mut self, overview: &Overview) -> Result<(), StoreError> {
        let layout = self.term.layout.clone();
        let needs = |plane: &String, id| {
            overview.planes.get(plane).is_some_and(|p| p.needs_backfill.contains(id))
        };
        for (plane, id) in self.sent.clone().keys().filter(|(plane, id)| !needs(plane, id)) {
            self.write(vec![client::delete(layout.backfill(plane, id), String::new())])?;
            self.sent.remove(&(plane.clone(), id.clone()));
        }
        for (plane, progress) in
            overview.planes.iter().filter(|(name, _)| overview.alive.contains(*name))
        {
            for id in &progress.needs_backfill {
                let after = progress.of(id);
                let own = self.term.progress().of(id);
                let key = (plane.clone(), id.clone());
                if own <= after || self.sent.get(&key) == Some(&after) {
                    continue;
                }
                let local = self.state.open(id)?;
                let mut records = vec![];
                let mut bytes = 0;
                local.scan(after + 1..=own, |_, record| {
                    records.push(record.to_owned());
                    bytes += record.len();
                    if bytes < BACKFILL_BYTES {
                        ControlFlow::Continue(())
                    } else {
                        ControlFlow::Break(())
                    }
                })?;
                let segment =
                    Segment::encode(local.keys(), after, records.iter().map(String::as_str))?;
                self.write(vec![client::put(layout.backfill(plane, id), segment)])?;
                self.sent.insert(key, after);
            }
        }
        Ok(())
    }

    fn compact(&mut self, revision: i64) {
        let earlier = match self.compaction {
            _ if !self.term.client.config().compact => return,
            Some((_, since)) if since.elapsed() < COMPACT_INTERVAL => return,
            Some((earlier, _)) => earlier,
            // This discards nothing, and shows at once whether compaction is permitted.
            None => 1,
        };
        self.compaction = Some((revision, Instant::now()));
        self.term.health().uncompacted = match self.term.client.compact(earlier) {
            Err(StoreError::EtcdRefused { why }) if !why.contains("has been compacted") => {
                Some(format!(
                    "etcd's history cannot be compacted ({why}). Hint: start etcd with \
                 --auto-compaction-retention, and set store.etcd.compact to false"
                ))
            }
            _ => None,
        };
    }
}

impl Term {
    /// Records whether the installation has moved to this plane's embedded store. If it has, no plane
    /// is elected any more.
    ///
    /// # Errors
    /// [`StoreError`] if the write fails.
    pub fn set_retired(&self, retired: bool) -> Result<(), StoreError> {
        let operation = match retired {
            true => client::put(self.layout.retired(), &*self.client.config().name),
            false => client::delete(self.layout.retired(), String::new()),
        };
        self.write(None, vec![operation], None).map(drop)
    }
}

/// Removes a plane that is gone, so that etcd no longer keeps records for it. If quorate runs etcd, its
/// member is removed too.
///
/// # Errors
/// [`StoreError`], also if the plane is running or unknown.
pub fn forget(client: &Client, name: &str) -> Result<(), StoreError> {
    let layout = Layout::of(client);
    let overview = Overview::read(client)?;
    let was_member = client.config().member.is_some()
        && !overview.alive.contains(name)
        && super::member::remove(client, name)?;
    if !overview.planes.contains_key(name) && !was_member {
        return Err(StoreError::Replica(format!("there is no plane {name:?}")));
    }
    let backfills = layout.backfills(name);
    let reply = client.transact(Transaction {
        when: vec![client::created_at(layout.alive(name), 0)],
        then: vec![
            client::delete(layout.plane(name), String::new()),
            client::delete(backfills.clone(), client::end_of(&backfills)),
        ],
        otherwise: vec![],
    })?;
    let running = || StoreError::Replica(format!("{name} is running; stop it first"));
    reply.succeeded.then_some(()).ok_or_else(running)
}
