//! A plane that does not lead: it copies the leader's data, and takes over when there is no leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_config::revisions::Archive;
use quorate_model::leader::LeaderToken;
use quorate_model::{ClusterId, WallTime};

use super::client::{self, Client};
use super::copy::{self, Copy};
use super::layout::{self, Layout, Overview, Progress};
use super::proto::Transaction;
use super::term::Term;
use crate::{StateDir, StoreError};

/// One step copies for about this long at most, so that the leader's absence is noticed soon.
const COPY_TIME_MAX: Duration = Duration::from_millis(500);

/// The result of [`Standby::step`].
pub enum Step {
    /// The plane with this name leads.
    Follows(String),
    /// No plane leads, and this one waits for one with a better copy, for this reason.
    Defers(String),
    /// This plane leads.
    Leads(Arc<Term>),
}

/// The result of the last attempt to copy a cluster.
struct Checked {
    /// The revision of its head at the time.
    revision: i64,
    /// The error is why the cluster cannot be managed with it.
    copy: Result<Copy, String>,
}

/// The state of a plane between two terms.
pub struct Standby {
    client: Client,
    layout: Layout,
    state: StateDir,
    /// The clusters in this plane's configuration.
    configured: BTreeSet<ClusterId>,
    checked: BTreeMap<ClusterId, Checked>,
    /// The clusters that the leader manages.
    managed: BTreeSet<ClusterId>,
    /// The clusters that this plane has files for now; `None` if that is unknown.
    pub listed: Option<Vec<ClusterId>>,
    progress: Progress,
    /// The lease that shows that this plane runs, and when it was last renewed.
    lease: Option<(i64, Instant)>,
    /// Since when no plane has led.
    vacant: Option<Instant>,
}

fn moved_to(plane: &str) -> StoreError {
    StoreError::Replica(format!(
        "the store was moved from etcd to {plane}, which has the newest data. Hint: to move it back, \
         run `quorate store migrate --to etcd` there"
    ))
}

impl Standby {
    /// A standby that keeps its copies in `state`.
    pub fn new(client: &Client, state: StateDir, configured: BTreeSet<ClusterId>) -> Self {
        Self {
            client: client.clone(),
            layout: Layout::of(client),
            state,
            configured,
            checked: BTreeMap::new(),
            managed: BTreeSet::new(),
            listed: None,
            progress: Progress::default(),
            lease: None,
            vacant: None,
        }
    }

    /// Copies what is new, and stands for election if no plane leads. Call it several times a second.
    ///
    /// # Errors
    /// Why this plane can neither follow nor lead.
    pub fn step(&mut self, now: WallTime) -> Result<Step, StoreError> {
        let overview = Overview::read(&self.client).inspect_err(|_| self.vacant = None)?;
        if let Some(plane) = &overview.retired {
            return Err(moved_to(plane));
        }
        let has_copied = self.follow(&overview, COPY_TIME_MAX)?;
        if let Some((name, _)) = overview.leader() {
            self.vacant = None;
            return Ok(Step::Follows(name.to_owned()));
        }
        let vacant_for = self.vacant.get_or_insert_with(Instant::now).elapsed();
        let (leases, why) = self.handicap(&overview)?;
        if !has_copied || vacant_for < self.client.config().lease * leases {
            return Ok(Step::Defers(why));
        }
        let raise = self.checked.values().any(|checked| checked.copy == Ok(Copy::Ahead));
        Ok(self.campaign(&overview, raise, now)?.map_or(Step::Defers(why), Step::Leads))
    }

    /// Takes the lead for a migration, with a new generation and complete copies.
    ///
    /// # Errors
    /// [`StoreError`], also if a plane leads.
    pub fn take_over(&mut self, now: WallTime) -> Result<Arc<Term>, StoreError> {
        let overview = Overview::read(&self.client)?;
        let leads = |name: &str| {
            StoreError::Replica(format!("{name} is leading; stop all planes, and try again"))
        };
        if let Some((name, _)) = overview.leader() {
            return Err(leads(name));
        }
        if let Some(plane) =
            overview.retired.as_ref().filter(|plane| **plane != self.client.config().name)
        {
            return Err(moved_to(plane));
        }
        self.follow(&overview, Duration::MAX)?;
        if let Some(problem) = self.progress.problem.clone() {
            return Err(StoreError::Replica(problem));
        }
        self.campaign(&overview, true, now)?.ok_or_else(|| leads("another plane"))
    }

    /// Returns whether every cluster was looked at.
    fn follow(&mut self, overview: &Overview, time_max: Duration) -> Result<bool, StoreError> {
        let is_shared = |id: &ClusterId| overview.heads.contains_key(id);
        let has_own =
            self.configured.iter().any(is_shared) || self.state.stored().iter().any(is_shared);
        if let Some(other) =
            overview.heads.keys().next().filter(|_| !has_own && !self.configured.is_empty())
        {
            return Err(StoreError::Replica(format!(
                "the etcd prefix {} belongs to an installation with other clusters, such as {other}. \
                 Hint: set store.etcd.prefix",
                self.client.config().prefix
            )));
        }
        if let Some((_, token)) = overview.leader() {
            self.state.remember(token)?;
        }
        self.renew(self.client.config().lease / 3)?;
        let began = Instant::now();
        let mut is_done = true;
        let clusters: BTreeSet<_> =
            overview.heads.keys().chain(&self.configured).cloned().collect();
        for id in clusters.into_iter().filter(|id| self.state.holds(id)).collect::<Vec<_>>() {
            let revision = overview.heads.get(&id).map_or(0, |(_, revision)| *revision);
            if self.checked.get(&id).is_some_and(|c| c.revision == revision && c.copy.is_ok()) {
                continue;
            }
            // A cluster with an error is tried in every step, and must not starve the others.
            let has_failed = self.checked.get(&id).is_some_and(|checked| checked.copy.is_err());
            if began.elapsed() > time_max && !has_failed {
                is_done = false;
                continue;
            }
            let copy = match self.copy(&id) {
                Err(error @ StoreError::EtcdUnavailable { .. }) => return Err(error),
                copy => copy.map_err(|error| error.to_string()),
            };
            self.checked.insert(id, Checked { revision, copy });
        }
        let missing = self
            .listed
            .as_ref()
            .and_then(|listed| self.managed.iter().find(|id| !listed.contains(id)));
        let missing = missing.map(|id| format!("its directory of clusters has no {id}"));
        let leader = overview.leader().and_then(|(name, _)| overview.planes.get(name));
        self.state.keys.ring().wanted = leader.and_then(|leader| leader.key.clone());
        self.progress.key.clone_from(&self.state.keys.ring().announced);
        self.progress.region.clone_from(&self.client.config().plane_region);
        self.progress.host.clone_from(&self.client.config().plane_host);
        self.progress.expiring = *self.client.expiring();
        self.progress.problem =
            self.checked.values().find_map(|checked| checked.copy.clone().err()).or(missing);
        let name = &self.client.config().name;
        if overview.planes.get(name) != Some(&self.progress) {
            let put = client::put(self.layout.plane(name), layout::json(&self.progress));
            self.client.transact(Transaction { then: vec![put], ..Transaction::default() })?;
        }
        Ok(is_done)
    }

    fn copy(&mut self, id: &ClusterId) -> Result<Copy, StoreError> {
        self.progress.needs_backfill.remove(id);
        let mut local = self.state.open(id)?;
        let copy = copy::catch_up(&self.client, id, &mut local)?.copy;
        self.progress
            .copied
            .insert(id.clone(), if copy == Copy::Diverged { 0 } else { local.last().0 });
        self.progress.needs_backfill.extend((copy == Copy::Incomplete).then(|| id.clone()));
        if let Err(error) =
            crate::revisions::keep_stored(&Archive::in_directory(&self.state.of(id)), &local)
        {
            tracing::debug!(cluster = %id, "cannot keep the revision in force: {error}");
        }
        self.managed.remove(id);
        self.managed.extend(crate::managed(&local)?.map(|_| id.clone()));
        copy.usable(id, &local).map(|()| copy)
    }

    /// For how many lease periods this plane lets others go first, and why.
    fn handicap(&self, overview: &Overview) -> Result<(u32, String), StoreError> {
        if let Some(problem) = self.progress.problem.clone() {
            // Managing some of the clusters is better than managing none.
            let has_usable = self.checked.values().any(|checked| checked.copy.is_ok());
            return if has_usable { Ok((3, problem)) } else { Err(StoreError::Replica(problem)) };
        }
        let lead = |progress: &Progress| -> u64 {
            progress.copied.iter().map(|(id, count)| count.saturating_sub(overview.count(id))).sum()
        };
        let own = lead(&self.progress);
        let further = overview.planes.iter().find(|(name, progress)| {
            **name != self.client.config().name
                && overview.alive.contains(*name)
                && lead(progress) > own
        });
        // etcd may have been rebuilt, and the plane with the data may not have found it yet.
        let is_new = overview.heads.is_empty();
        Ok(match further {
            // It leads after one lease period, unless it has a problem.
            Some((name, progress)) => (
                if progress.problem.is_none() { u32::MAX } else { 4 },
                format!("etcd is behind the copy on {name}, which should lead"),
            ),
            None if own > 0 => (1, "etcd is behind this plane's copy; comparing the planes".into()),
            None if is_new => (1, "etcd is empty; waiting for planes that have data".into()),
            None => (0, "an election is in progress".into()),
        })
    }

    /// Renews the lease if it is older than `age`, or takes a new one.
    pub fn renew(&mut self, age: Duration) -> Result<(i64, Instant), StoreError> {
        let sent = Instant::now();
        let id = match self.lease {
            Some(lease) if lease.1.elapsed() < age => return Ok(lease),
            Some((id, _)) if self.client.renew(id)? => id,
            _ => self.register()?,
        };
        Ok(*self.lease.insert((id, sent)))
    }

    /// Takes a new lease under this plane's name. Two planes with one name would count as one, so that
    /// records would leave etcd before both have them.
    fn register(&self) -> Result<i64, StoreError> {
        let name = &self.client.config().name;
        let key = self.layout.alive(name);
        let id = self.client.grant()?;
        let reply = self.client.transact(Transaction {
            when: vec![client::created_at(key.clone(), 0)],
            then: vec![client::put_leased(key, "", id)],
            otherwise: vec![],
        })?;
        if reply.succeeded {
            return Ok(id);
        }
        let _ = self.client.revoke(id);
        Err(StoreError::Replica(format!(
            "the name {name} is in use. After a crash, that ends with the lease; otherwise another \
             plane has the same store.etcd.name"
        )))
    }

    /// `None` if another plane was faster. The generation is raised if `raise` is set, and whenever the new
    /// token might not be the highest.
    fn campaign(
        &mut self,
        overview: &Overview,
        raise: bool,
        now: WallTime,
    ) -> Result<Option<Arc<Term>>, StoreError> {
        let lease = self.renew(Duration::ZERO)?;
        let known = self.state.token()?;
        let at_least = LeaderToken {
            generation: overview.generation,
            revision: overview.revision.unsigned_abs(),
        };
        let generation = match raise || overview.generation == 0 || at_least < known {
            true => at_least.max(known).next_generation(now),
            false => overview.generation,
        };
        let unchanged = client::modified_at(self.layout.generation(), overview.generation_revision);
        let reply = self.client.transact(Transaction {
            when: vec![client::created_at(self.layout.leader(), 0), unchanged],
            then: vec![
                client::put_leased(self.layout.leader(), &*self.client.config().name, lease.0),
                client::put(self.layout.generation(), generation.to_string()),
            ],
            otherwise: vec![],
        });
        // A lost attempt may have won after all, so its lease must not be renewed.
        self.lease = None;
        let Some(reply) = Some(reply?).filter(|reply| reply.succeeded) else {
            let _ = self.client.revoke(lease.0);
            return Ok(None);
        };
        let token = LeaderToken { generation, revision: reply.revision.unsigned_abs() };
        self.state.remember(token)?;
        Ok(Some(Arc::new(Term::new(&self.client, token, lease, self.progress.clone()))))
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        // So that the plane shows as down at once; otherwise the lease expires.
        let _ = self.lease.map(|(id, _)| self.client.revoke(id));
    }
}
