//! Keeps a copy of each of the owner's physical slots on every standby, so that a consumer such as Barman finds
//! its slot and its WAL on a new primary.
//!
//! A standby may also have slots that the owner has created there. So the agent changes only the slots in its
//! list: those that it has created, and those that this server had as primary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_model::readiness::Slot;
use quorate_model::{Lsn, NodeId};
use quorate_os as os;
use quorate_pgclient::sql::{self, Kept};
use serde::{Deserialize, Serialize};

use super::slots::{Upkeep, upkeep};
use crate::connection::Connection;
use crate::failure::{Done, Failed};
use crate::setup::Setup;

/// The physical slots that belong to the whole cluster, as the state directory has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shared {
    /// The major version of PostgreSQL that had them. `pg_upgrade` drops physical slots.
    major: u32,
    /// Each slot, with the upstream that last had it; `None` if this server had it as primary.
    slots: BTreeMap<String, Option<NodeId>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Change {
    /// A slot that has never been used retains no WAL, and neither does its copy.
    Create {
        name: String,
        retains: bool,
    },
    Advance(String, Lsn),
    Drop(String),
}

fn file(state_dir: &Path) -> PathBuf {
    state_dir.join("physical-slots.json")
}

impl Shared {
    /// Without the file, the slots stay as they are, and one that retains WAL is reported.
    pub(crate) fn read(state_dir: &Path) -> Self {
        let bytes = std::fs::read(file(state_dir)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub(crate) fn has(&self, slot: &Slot) -> bool {
        !slot.logical && self.slots.contains_key(&slot.name)
    }

    pub(crate) fn is_copy(&self, slot: &Slot) -> bool {
        !slot.logical && self.slots.get(&slot.name).is_some_and(Option::is_some)
    }

    /// Whether a standby has yet to create or drop a copy, or to note that a new primary has the original.
    pub(crate) fn differs_from(&self, (node, upstream): (&NodeId, &[Slot]), own: &[Slot]) -> bool {
        let has_other_source =
            |slot: &&Slot| self.has(slot) && self.slots[&slot.name].as_ref() != Some(node);
        let has = |slots: &[Slot], name: &str| slots.iter().any(|slot| slot.name == name);
        upstream.iter().any(|slot| !has(own, &slot.name))
            || own.iter().filter(has_other_source).any(|slot| has(upstream, &slot.name))
            || own
                .iter()
                .any(|slot| self.is_copy(slot) && !slot.active && !has(upstream, &slot.name))
    }

    /// Whether a primary has a slot that is not yet listed as its own. After a role change, it would take that
    /// for one that the owner has created on a standby.
    pub(crate) fn lacks_original(&self, own: &[Slot]) -> bool {
        own.iter().any(|slot| !slot.logical && self.slots.get(&slot.name) != Some(&None))
    }

    fn plan_as_primary(&mut self, own: &[Slot], major: u32) -> Vec<Change> {
        let present = own.iter().filter(|slot| !slot.logical).map(|slot| (slot.name.clone(), None));
        let before = std::mem::replace(&mut self.slots, present.collect());
        let mut changes = vec![];
        if std::mem::replace(&mut self.major, major) < major {
            for name in before.into_keys() {
                if self.slots.insert(name.clone(), None).is_none() {
                    changes.push(Change::Create { name, retains: true });
                }
            }
        }
        changes
    }

    fn plan_as_standby(
        &mut self,
        own: &[Slot],
        (upstream, theirs): (&NodeId, &[Slot]),
        disk: (u64, u64),
    ) -> Vec<Change> {
        let local = |name: &str| own.iter().find(|slot| slot.name == name);
        let mut changes = vec![];
        self.slots.retain(|name, source| {
            let is_there = theirs.iter().any(|slot| slot.name == *name);
            match local(name) {
                Some(_) if is_there => {}
                Some(copy) if source.as_ref() == Some(upstream) && !copy.active => {
                    changes.push(Change::Drop(name.clone()));
                }
                // A new primary may lack a slot that no one has dropped. Then this one is all that is left.
                Some(_) => *source = None,
                None => return is_there,
            }
            true
        });
        for Slot { name, restart_lsn, .. } in theirs {
            let create = Change::Create { name: name.clone(), retains: restart_lsn.is_some() };
            match local(name) {
                None => changes.push(create),
                Some(copy) if copy.logical || !self.slots.contains_key(name) => continue,
                Some(copy) if copy.active => {}
                Some(copy) if copy.restart_lsn.is_some() != restart_lsn.is_some() => {
                    changes.extend([Change::Drop(name.clone()), create]);
                }
                Some(copy) => {
                    let Slot { active, lost, holds, feeds_back: stale, .. } = *copy;
                    let kept = Kept { name: name.clone(), active, lost, stale, holds };
                    match upkeep(Some(&kept), *restart_lsn, disk) {
                        Upkeep::Keep => {}
                        Upkeep::Create => changes.extend([Change::Drop(name.clone()), create]),
                        Upkeep::Advance(to) => changes.push(Change::Advance(name.clone(), to)),
                        // An abandoned slot must not fill the disks of the primary's successors too.
                        Upkeep::Release => {
                            changes.push(Change::Advance(name.clone(), Lsn(u64::MAX)))
                        }
                    }
                }
            }
            self.slots.insert(name.clone(), Some(upstream.clone()));
        }
        changes
    }

    /// Brings the copies in line with `upstream`, which is `None` on a primary. Returns whether any has changed.
    pub(crate) async fn maintain(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        own: &[Slot],
        upstream: Option<(&NodeId, &[Slot])>,
    ) -> Result<bool, Failed> {
        let mut next = self.clone();
        let changes = match upstream {
            Some(upstream) => {
                next.major = setup.programs.major;
                next.plan_as_standby(own, upstream, os::disk(&setup.config.data_dir.join("pg_wal")))
            }
            None => next.plan_as_primary(own, setup.programs.major),
        };
        for change in &changes {
            apply(connection, change).await?;
        }
        let has_changed =
            next.slots != self.slots || next.major != self.major && !next.slots.is_empty();
        *self = next;
        if has_changed {
            let text = serde_json::to_vec(self).unwrap_or_default();
            os::write_durably(&file(&setup.state_dir), text).map_err(|error| {
                Failed::new(format!("cannot save the list of physical slots: {error}"))
            })?;
        }
        Ok(has_changed || !changes.is_empty())
    }
}

async fn apply(connection: &mut Connection, change: &Change) -> Done {
    let session = connection.session().await?;
    match change {
        Change::Create { name, retains: true } => sql::make_slot(session, name).await?,
        Change::Create { name, retains: false } => sql::make_unused_slot(session, name).await?,
        Change::Advance(name, to) => sql::move_slot(session, name, *to).await?,
        Change::Drop(name) => sql::drop_slot(session, name).await?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOMY: (u64, u64) = (50, 100);

    fn barman(restart_lsn: u64) -> Slot {
        let slot = serde_json::json!({"name": "barman", "logical": false, "active": false,
            "holds": 2_u64 << 30, "carried": false, "restart_lsn": Lsn(restart_lsn)});
        serde_json::from_value(slot).unwrap()
    }

    #[test]
    fn a_copy_is_created_advanced_and_dropped_with_its_original() {
        let (mut shared, a) = (Shared::default(), NodeId::new("a"));
        let create = Change::Create { name: "barman".into(), retains: true };
        assert_eq!(shared.plan_as_standby(&[], (&a, &[barman(5)]), ROOMY), [create]);
        let mut plan =
            |theirs: &[Slot], disk| shared.plan_as_standby(&[barman(5)], (&a, theirs), disk);
        assert_eq!(plan(&[barman(9)], ROOMY), [Change::Advance("barman".into(), Lsn(9))]);
        assert_eq!(plan(&[barman(5)], (1, 100)), [Change::Advance("barman".into(), Lsn(u64::MAX))]);
        assert_eq!(plan(&[], ROOMY), [Change::Drop("barman".into())]);
    }

    #[test]
    fn a_slot_is_left_alone_if_it_is_the_standbys_own_or_the_last_one() {
        let (mut shared, [a, b]) = (Shared::default(), ["a", "b"].map(NodeId::new));
        assert_eq!(shared.plan_as_standby(&[barman(5)], (&a, &[barman(9)]), ROOMY), []);
        assert!(!shared.is_copy(&barman(5)));
        shared.plan_as_standby(&[], (&a, &[barman(9)]), ROOMY);
        assert!(shared.is_copy(&barman(5)));
        assert_eq!(shared.plan_as_standby(&[barman(5)], (&b, &[]), ROOMY), []);
        assert!(!shared.is_copy(&barman(5)));
    }

    #[test]
    fn a_copy_follows_a_new_primary_at_once() {
        let (mut shared, [a, b]) = (Shared::default(), ["a", "b"].map(NodeId::new));
        let slots = [barman(5)];
        shared.plan_as_standby(&[], (&a, &slots), ROOMY);
        assert_eq!([&a, &b].map(|node| shared.differs_from((node, &slots), &slots)), [false, true]);
        shared.plan_as_standby(&slots, (&b, &slots), ROOMY);
        assert!(!shared.differs_from((&b, &slots), &slots));
    }

    #[test]
    fn a_primary_creates_a_missing_slot_only_after_an_upgrade() {
        for (major, expected) in [(15, 0), (17, 1)] {
            let mut shared = Shared::default();
            assert!(shared.lacks_original(&[barman(5)]));
            assert_eq!(shared.plan_as_primary(&[barman(5)], 15), []);
            assert!(!shared.lacks_original(&[barman(5)]));
            assert_eq!(shared.plan_as_primary(&[], major).len(), expected);
        }
    }
}
