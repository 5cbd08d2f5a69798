//! Retains the WAL that standbys still need. Every node has a physical replication slot for every
//! peer, so a newly promoted primary has that WAL too. Standbys need not stream through the slots:
//! the agent advances each slot to the flush position that the peer's agent reports, and releases
//! the WAL if disk space runs low.
//!
//! With `sync_replication_slots` (PostgreSQL 17 and later), each standby streams
//! through its slot and logical consumers wait for the standbys, as PostgreSQL requires (manual,
//! "Logical Decoding Concepts", "Replication Slot Synchronization").
//! Standbys that hold the agent's copies of logical slots stream through theirs too, so that the primary
//! keeps the catalog rows that the copies need.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use quorate_machine::Upstream;
use quorate_model::observation::StandbyFacts;
use quorate_model::readiness::Slot;
use quorate_model::{Lsn, NodeId, Span, SyncSet, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql::{self, Kept};
use sha2::{Digest as _, Sha256};

use super::downstream::LatestReports;
use super::physical_copies::Shared;
use crate::connection::Connection;
use crate::failure::{Done, Failed};
use crate::logical::copies;
use crate::report::Report;
use crate::setup::Setup;

/// The prefix of the agent's slot names.
const PREFIX: &str = "quorate_";
/// The longest slot name that PostgreSQL accepts (`NAMEDATALEN` - 1).
const NAME_MAX: usize = 63;
/// The bytes of WAL that every node retains regardless of slots (`wal_keep_size`).
pub const KEPT_ANYWAY: u64 = 1 << 30;
/// WAL is not retained for offline peers while less than 1/`LOW_DISK_DIVISOR` of the disk, and less than
/// `LOW_DISK_MAX_BYTES` bytes, is free.
const LOW_DISK_DIVISOR: u64 = 5;
const LOW_DISK_MAX_BYTES: u64 = 200 << 30;
/// A slot is advanced only once it retains more than this many bytes.
const STEP: u64 = 16 << 20;

/// The replication slots of this server.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    /// They are on disk, so the list outlasts the server. A plan names those that a role change loses.
    pub(crate) all: Vec<Slot>,
    /// When the periodic checks last read them.
    pub(crate) checked: Option<Timestamp>,
    /// The peers that have a slot here.
    kept: BTreeSet<NodeId>,
    /// Whether standbys hold copies of logical slots.
    pub(crate) carries: bool,
    /// `synchronized_standby_slots`; `None` if the agent does not manage it.
    pub(crate) waited_for: Option<String>,
    /// The number of standbys streaming through their slot.
    receiving: usize,
    /// The last error from creating each node's slot, so that it is logged only once.
    trouble: BTreeMap<NodeId, String>,
    /// When the user's slots were last read, and when `pg_replslot` had last changed then.
    listed: (Timestamp, Option<SystemTime>),
    /// `None` until it is read.
    pub(crate) shared: Option<Shared>,
}

impl Slots {
    /// The peers that should stream through their slot here. Empty without slot synchronization.
    pub(crate) fn told(&self) -> Vec<NodeId> {
        if self.carries { self.kept.iter().cloned().collect() } else { vec![] }
    }

    /// Clears `synchronized_standby_slots`. The next server may be a clone without slots, and would
    /// reject a list of slots that do not exist.
    pub(crate) fn forget_server(&mut self) {
        self.checked = None;
        self.waited_for.iter_mut().for_each(String::clear);
    }

    /// Whether this server or its upstream has a logical slot to keep.
    pub(crate) fn should_carry(
        &self,
        setup: &Setup,
        peers: &LatestReports,
        upstream: Option<&Upstream>,
    ) -> bool {
        let has_one = |upstream: &Upstream| {
            peers.borrow().get(&upstream.node).is_some_and(|word| !word.logical.is_empty())
        };
        setup.keeps_slots
            && (self.all.iter().any(Slot::is_worth_copying) || upstream.is_some_and(has_one))
    }

    /// Whether slot synchronization is on, which needs a database connection to the upstream.
    pub(crate) fn is_synchronised(&self, setup: &Setup) -> bool {
        self.carries && setup.programs.major >= 17
    }

    /// The slot on `upstream` that this standby must stream through; empty for none.
    pub(crate) fn own_slot(
        &self,
        setup: &Setup,
        peers: &LatestReports,
        upstream: &Upstream,
    ) -> String {
        let words = peers.borrow();
        let kept = words.get(&upstream.node).is_some_and(|w| w.keeps.contains(&setup.me));
        let own = slot_names(setup).remove(&setup.me);
        own.filter(|_| self.carries && kept).unwrap_or_default()
    }

    /// Whether logical consumers wait for other standbys than those that stream.
    pub(crate) fn misses_a_receiver(&self, setup: &Setup, report: &Report) -> bool {
        self.is_synchronised(setup) && self.receiving != peers_streaming(setup, report)
    }

    /// Makes logical consumers wait for the peers' slots if commits are synchronous. Used while no
    /// peer is streaming, such as right after a promotion.
    pub(crate) fn hold_consumers(&mut self, setup: &Setup, sync: &SyncSet) {
        if self.is_synchronised(setup) {
            let held = |node: &NodeId| sync.k > 0 && self.kept.contains(node);
            let kept = slot_names(setup).into_iter().filter(|(node, _)| held(node));
            let names: Vec<String> = kept.map(|(_, name)| name).collect();
            self.waited_for = Some(names.join(","));
        }
    }

    /// Chooses the slots that logical consumers wait for: those in use, or else those of the peers.
    fn choose_waited_for(
        &mut self,
        setup: &Setup,
        report: &Report,
        sync: &SyncSet,
        found: &[Kept],
        is_managed: bool,
    ) {
        let active = found.iter().filter(|s| s.active && report.resource.writable);
        let active: Vec<&str> = active.map(|s| s.name.as_str()).collect();
        self.receiving = active.len();
        self.waited_for = is_managed.then(|| active.join(","));
        let has_slot = setup.keeps_slots && self.all.iter().any(|slot| slot.logical);
        if active.is_empty() && (has_slot || peers_streaming(setup, report) == 0) {
            self.hold_consumers(setup, sync);
        }
    }

    /// Reads the user's slots. Plans name those that would be lost, so a change is read at once.
    /// Returns whether they were read.
    pub(crate) async fn list(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        is_due: bool,
    ) -> Result<bool, Failed> {
        let (data_dir, major) = (setup.config.data_dir.clone(), setup.programs.major);
        let changed =
            data_dir.join("pg_replslot").metadata().and_then(|found| found.modified()).ok();
        let (read, known) = self.listed;
        // A new slot becomes usable a moment after its directory appears.
        let is_new = changed.and_then(|at| at.elapsed().ok()).is_some_and(|age| age.as_secs() < 5);
        if !(is_due
            || changed != known
            || (self.carries || is_new) && os::now().since(read) >= Span::secs(1))
        {
            return Ok(false);
        }
        let mut slots = sql::slots(connection.session().await?, major).await?;
        let shared = self.shared.get_or_insert_with(|| Shared::read(&setup.state_dir));
        for slot in &mut slots {
            slot.carried |= shared.is_copy(slot) || copies::is_usable(&data_dir, &slot.name);
        }
        (self.all, self.listed) = (slots, (os::now(), changed));
        Ok(true)
    }

    /// Creates missing slots, advances each to its peer's flush position, and drops obsolete ones.
    /// Returns whether the managed settings depend on the slots.
    pub(crate) async fn maintain(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        report: &mut Report,
        sync: &SyncSet,
        peers: &LatestReports,
        upstream: Option<&Upstream>,
    ) -> Result<bool, Failed> {
        let found = sql::kept_slots(connection.session().await?).await?;
        // pg_wal may be on a separate disk.
        let disk = os::disk(&setup.config.data_dir.join("pg_wal"));
        let names: Vec<(NodeId, String)> =
            slot_names(setup).into_iter().map(|(node, name)| (node.clone(), name)).collect();
        let has_node = |slot: &Kept| names.iter().any(|(_, name)| *name == slot.name);
        for slot in found.iter().filter(|slot| is_obsolete(slot, has_node(slot))) {
            sql::drop_slot(connection.session().await?, &slot.name).await?;
        }
        let mut kept = BTreeSet::new();
        for (node, name) in names.clone() {
            if node == setup.me {
                continue;
            }
            let flushed = peers.borrow().get(&node).map(|w| w.flushed);
            match upkeep(found.iter().find(|slot| slot.name == name), flushed, disk) {
                Upkeep::Keep => {}
                Upkeep::Advance(to) => {
                    sql::move_slot(connection.session().await?, &name, to).await?
                }
                Upkeep::Release => {
                    let what = format!("{node} is lagging and disk space is low");
                    let done = "WAL is no longer retained for it: without an archive it must be \
                                cloned again";
                    report.note_found_once(what, done.into());
                    sql::move_slot(connection.session().await?, &name, Lsn(u64::MAX)).await?;
                }
                Upkeep::Create => {
                    let made = sql::make_slot(connection.session().await?, &name).await;
                    let before = self.trouble.remove(&node);
                    if let Err(why) = made {
                        let words =
                            format!("could not create a replication slot for {node}: {why}");
                        if before.as_ref() != Some(&words) {
                            tracing::warn!("{words}");
                        }
                        self.trouble.insert(node, words.clone());
                        report.note(words);
                        continue;
                    }
                }
            }
            kept.insert(node);
        }
        self.kept = kept;
        if setup.programs.major < 17 {
            let carries = self.should_carry(setup, peers, upstream);
            return Ok(std::mem::replace(&mut self.carries, carries) || carries);
        }
        let client = connection.session().await?;
        let (carries, waited_for) =
            (sql::carries_slots(client).await?, sql::waited_for(client).await?);
        let is_managed = carries || are_managed(&waited_for);
        self.carries = carries;
        self.choose_waited_for(setup, report, sync, &found, is_managed);
        if let Some(upstream) = upstream.filter(|u| carries && u.history.is_some()) {
            drop_stale_failover_slots(connection, peers, upstream).await?;
        }
        Ok(is_managed)
    }

    /// Reports the user's replication slots, which a clone or rewind drops. The agent recreates its own, and
    /// copies of the primary's.
    pub(crate) fn report_lost(&self, report: &mut Report) {
        let is_shared = |slot: &Slot| self.shared.as_ref().is_some_and(|shared| shared.has(slot));
        let others =
            self.all.iter().filter(|s| !s.carried && !are_managed(&s.name) && !is_shared(s));
        let names: Vec<&str> = others.map(|s| s.name.as_str()).collect();
        if !names.is_empty() {
            let what = format!(
                "replication slots on this node were lost in the rebuild: {}",
                names.join(", ")
            );
            let done = "point their consumers at the primary, or recreate the slots here";
            report.note_found(what, done.into());
        }
    }
}

/// What a peer's slot needs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Upkeep {
    Create,
    Keep,
    Advance(Lsn),
    /// Give up its WAL, to save the disk.
    Release,
}

/// Advancing a slot does not release its xmin, and a standby's slot also holds back vacuum on the primary.
fn is_obsolete(slot: &Kept, has_node: bool) -> bool {
    !slot.active && (slot.lost || slot.stale || !has_node)
}

/// `flushed` is what the peer's agent last reported. The disk is that of `pg_wal`, in bytes.
pub(crate) fn upkeep(
    slot: Option<&Kept>,
    flushed: Option<Lsn>,
    (free, total): (u64, u64),
) -> Upkeep {
    let is_short = free < (total / LOW_DISK_DIVISOR).min(LOW_DISK_MAX_BYTES);
    match slot.filter(|slot| !slot.lost && !is_obsolete(slot, true)) {
        None => Upkeep::Create,
        Some(slot) if slot.active || slot.holds <= STEP => Upkeep::Keep,
        Some(slot) if is_short && slot.holds > KEPT_ANYWAY => Upkeep::Release,
        Some(_) => flushed.map_or(Upkeep::Keep, Upkeep::Advance),
    }
}

/// The slot name for each node. A name that is too long, or that two nodes would share (`a-b`,
/// `a_b`), gets a hash of the node's name as a suffix.
fn names<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> BTreeMap<&'a NodeId, String> {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    let name = |node: &NodeId| PREFIX.chars().chain(node.as_str().chars().map(plain)).collect();
    let mut names: BTreeMap<&NodeId, String> = nodes.map(|node| (node, name(node))).collect();
    let all: Vec<String> = names.values().cloned().collect();
    for (node, name) in &mut names {
        if name.len() > NAME_MAX || all.iter().filter(|other| *other == name).count() > 1 {
            let hash = format!("_{}", hex::encode(&Sha256::digest(node.as_str())[..4]));
            name.truncate(NAME_MAX - hash.len());
            name.push_str(&hash);
        }
    }
    names
}

/// The slots that quorate can need at once: one for each peer, and one for each peer's clone.
pub fn needed(peers: usize) -> usize {
    2 * peers
}

/// Whether the comma-separated list `names` is non-empty and contains only the agent's slots.
pub fn are_managed(names: &str) -> bool {
    !names.is_empty() && names.split(',').all(|name| name.trim().starts_with(PREFIX))
}

/// Drops a former primary's failover slots that now exist on the new primary. The old slots
/// would prevent synchronizing them back.
async fn drop_stale_failover_slots(
    connection: &mut Connection,
    peers: &LatestReports,
    upstream: &Upstream,
) -> Done {
    let there = peers.borrow().get(&upstream.node).map(|w| w.logical.clone());
    let left = sql::slots_of_before(connection.session().await?).await?;
    for name in left.iter().filter(|n| there.as_ref().is_some_and(|there| there.contains(n))) {
        tracing::info!(
            "slot {name} has moved to {}: dropping the local slot to synchronize \
                        it again",
            upstream.node
        );
        sql::drop_slot(connection.session().await?, name).await?;
    }
    Ok(())
}

/// The number of streaming peers, excluding logical consumers and the user's own receivers.
fn peers_streaming(setup: &Setup, report: &Report) -> usize {
    let is_peer = |s: &&StandbyFacts| s.streams() && setup.default_sync.contains(&s.node);
    report.facts.standbys.iter().filter(is_peer).count()
}

fn slot_names(setup: &Setup) -> BTreeMap<&NodeId, String> {
    names(setup.default_sync.iter().chain([&setup.me]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wal_is_retained_for_an_absent_peer_until_the_disk_is_short() {
        let idle =
            Kept { name: String::new(), active: false, lost: false, stale: false, holds: 2 << 30 };
        let at = Some(Lsn(7));
        for (slot, flushed, disk, expected) in [
            (None, at, (50, 100), Upkeep::Create),
            (Some(Kept { lost: true, ..idle.clone() }), at, (50, 100), Upkeep::Create),
            (Some(Kept { stale: true, ..idle.clone() }), at, (50, 100), Upkeep::Create),
            (Some(Kept { active: true, stale: true, ..idle.clone() }), at, (1, 100), Upkeep::Keep),
            (Some(Kept { holds: STEP, ..idle.clone() }), at, (50, 100), Upkeep::Keep),
            (
                Some(Kept { holds: KEPT_ANYWAY, ..idle.clone() }),
                at,
                (1, 100),
                Upkeep::Advance(Lsn(7)),
            ),
            (Some(idle.clone()), None, (20, 100), Upkeep::Keep),
            (Some(idle.clone()), None, (19, 100), Upkeep::Release),
            (Some(idle.clone()), None, (200 << 30, 9 << 40), Upkeep::Keep),
            (Some(idle.clone()), None, (0, 0), Upkeep::Keep),
        ] {
            assert_eq!(upkeep(slot.as_ref(), flushed, disk), expected, "{slot:?} {disk:?}");
        }
        assert!(is_obsolete(&idle, false) && !is_obsolete(&Kept { active: true, ..idle }, false));
    }

    #[test]
    fn every_node_has_a_slot_of_its_own() {
        let nodes = ["node-1", "pg.DUB.2", "a-b", "a_b", &"x".repeat(60)].map(NodeId::new);
        let names = names(nodes.iter());
        assert_eq!(names[&nodes[0]], "quorate_node_1");
        assert_eq!(names[&nodes[1]], "quorate_pg_dub_2");
        let distinct: BTreeSet<_> = names.values().filter(|name| name.len() <= NAME_MAX).collect();
        assert_eq!(distinct.len(), nodes.len(), "{names:?}");
    }

    #[test]
    fn consumers_wait_for_the_streaming_peers_or_else_for_all_if_commits_do() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 17);
        for (carries, writable, active, k, expected) in [
            (true, true, true, 1, Some("quorate_b")),
            (true, true, false, 1, Some("quorate_b,quorate_c")),
            (true, false, true, 1, Some("quorate_b,quorate_c")),
            (true, true, false, 0, Some("")),
            (false, true, true, 1, None),
        ] {
            let mut slots =
                Slots { carries, kept: ["b".into(), "c".into()].into(), ..Slots::default() };
            let mut report = Report::default();
            report.resource.writable = writable;
            let found =
                Kept { name: "quorate_b".into(), active, lost: false, stale: false, holds: 0 };
            slots.choose_waited_for(
                &setup,
                &report,
                &SyncSet { k, ..SyncSet::default() },
                &[found],
                carries,
            );
            assert_eq!(slots.waited_for.as_deref(), expected, "{carries} {writable} {active} {k}");
            slots.forget_server();
            assert_eq!(slots.waited_for.as_deref(), expected.map(|_| ""), "a clone has no slots");
        }
    }
}
