//! Changes to a server's tables, indexes, databases and roles, found by comparing two lists of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

/// A deletion counts from this many rows, if that is a tenth of the table.
const ROWS_MIN: u64 = 100;
/// From this many, it counts in any table.
const ROWS_ALWAYS: u64 = 100_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectKind {
    Database,
    #[default]
    Table,
    Index,
    Role,
    /// A default of a database or a role.
    Setting,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectName {
    pub kind: ObjectKind,
    pub name: String,
    /// The database or the role of a setting.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Object {
    pub oid: i64,
    /// The table of an index.
    pub table: i64,
    /// A table's file, or else a digest of the object's attributes.
    pub version: i64,
    /// `reltuples`, and the statistics' count of live rows.
    pub estimate: i64,
    pub live: i64,
    /// Both include rollbacks.
    pub inserted: i64,
    pub deleted: i64,
}

pub type Objects = BTreeMap<ObjectName, Object>;

/// The most destructive come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verb {
    Dropped,
    Truncated,
    Deleted(u64),
    Renamed,
    Altered,
    Created,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectChange {
    pub(crate) verb: Verb,
    #[serde(flatten)]
    pub object: ObjectName,
}

impl ObjectChange {
    pub fn loses_rows(&self) -> bool {
        self.verb < Verb::Renamed && self.object.kind <= ObjectKind::Table
    }
}

impl fmt::Display for ObjectChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ObjectName { kind, name, owner } = &self.object;
        let noun = match (kind, self.verb) {
            (ObjectKind::Setting, Verb::Dropped) => {
                return write!(f, "{name} was reset for {owner}");
            }
            (ObjectKind::Setting, _) => return write!(f, "{name} was set for {owner}"),
            (ObjectKind::Database, _) => "Database",
            (ObjectKind::Table, _) => "Table",
            (ObjectKind::Index, _) => "Index",
            (ObjectKind::Role, _) => "Role",
        };
        let verb = match self.verb {
            Verb::Deleted(rows) => return write!(f, "{rows} rows of {name} were deleted"),
            Verb::Dropped => "dropped",
            Verb::Truncated => "truncated",
            Verb::Renamed => "renamed",
            Verb::Altered => "altered",
            Verb::Created => "created",
        };
        write!(f, "{noun} {name} was {verb}")
    }
}

fn lost_rows(old: &Object, new: &Object) -> Option<Verb> {
    let before = old.live.max(old.estimate).max(0).unsigned_abs();
    // VACUUM FULL and CLUSTER also give a table a new file, but they count its rows.
    if new.version != old.version && new.estimate <= 0 && new.live < old.live.max(old.estimate) / 10
    {
        return (before >= ROWS_MIN).then_some(Verb::Truncated);
    }
    let inserted = u64::try_from(new.inserted - old.inserted).ok()?;
    let deleted = u64::try_from(new.deleted - old.deleted).ok()?.checked_sub(inserted)?;
    // After a role change or a crash, the statistics know of no live rows.
    let is_committed = 2 * (old.live - new.live) >= old.live.min(deleted.cast_signed());
    let is_large = deleted >= ROWS_MIN.max(before / 10).min(ROWS_ALWAYS);
    (is_committed && is_large).then_some(Verb::Deleted(deleted))
}

/// The changes, most destructive first, without those that another implies.
pub fn changes(old: &Objects, new: &Objects) -> Vec<ObjectChange> {
    use ObjectKind::{Database, Index, Role, Setting, Table};
    let oids = |all: &Objects| BTreeSet::from_iter(all.values().map(|object| object.oid));
    let (old_oids, new_oids) = (oids(old), oids(new));
    let is_gone = |object: &Object| !new_oids.contains(&object.oid);
    let has_lost_owner =
        old.iter().any(|(it, one)| matches!(it.kind, Database | Role) && is_gone(one));
    let of_old = old.iter().filter_map(|(name, was)| {
        let verb = match (name.kind, new.get(name)) {
            (Setting, None) => (!has_lost_owner).then_some(Verb::Dropped)?,
            (Index, None) if !new_oids.contains(&was.table) => return None,
            (_, None) if !is_gone(was) => Verb::Renamed,
            (_, None) => Verb::Dropped,
            // REINDEX CONCURRENTLY gives an index another oid.
            (Index, Some(_)) => return None,
            (Database | Table, Some(_)) if is_gone(was) => Verb::Dropped,
            (Table, Some(now)) => (now.oid == was.oid).then(|| lost_rows(was, now))??,
            (_, Some(now)) => (now.version != was.version).then_some(Verb::Altered)?,
        };
        Some(ObjectChange { verb, object: name.clone() })
    });
    let is_new = |(name, now): &(&ObjectName, &Object)| match name.kind {
        _ if old.contains_key(name) => false,
        Setting => true,
        Table => !old_oids.contains(&now.oid),
        Index => !old_oids.contains(&now.oid) && old_oids.contains(&now.table),
        Database | Role => false,
    };
    let created = new.iter().filter(is_new);
    let created =
        created.map(|(name, _)| ObjectChange { verb: Verb::Created, object: name.clone() });
    let mut all = Vec::from_iter(of_old.chain(created));
    all.sort_by_key(|change| (!change.loses_rows(), change.clone()));
    all
}

#[cfg(test)]
mod tests {
    use super::ObjectKind::{Index, Setting, Table};
    use super::*;

    const ORDERS: Object = Object {
        oid: 1,
        table: 0,
        version: 1,
        estimate: 5_000,
        live: 5_000,
        inserted: 5_000,
        deleted: 0,
    };
    const INDEX: Object = Object { oid: 2, table: 1, ..ORDERS };

    fn describe(new: &[(ObjectKind, &str, Object)]) -> Vec<String> {
        let list = |all: &[(ObjectKind, &str, Object)]| {
            Objects::from_iter(all.iter().map(|(kind, name, object)| {
                (
                    ObjectName { kind: *kind, name: name.to_string(), owner: "role a".into() },
                    *object,
                )
            }))
        };
        let old = list(&[(Table, "orders", ORDERS), (Index, "by_day", INDEX)]);
        changes(&old, &list(new)).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_change_is_named_without_those_that_it_implies() {
        let orders = (Table, "orders", ORDERS);
        assert_eq!(describe(&[]), ["Table orders was dropped"]);
        assert_eq!(describe(&[orders]), ["Index by_day was dropped"]);
        assert_eq!(describe(&[orders, (Index, "by_day", Object { oid: 3, ..INDEX })]), [""; 0]);
        assert_eq!(
            describe(&[(Table, "old", ORDERS), (Index, "by_day", INDEX)]),
            ["Table orders was renamed"]
        );
        let new = [
            orders,
            (Index, "by_day", INDEX),
            (Table, "carts", Object { oid: 4, ..ORDERS }),
            (Index, "carts_pkey", Object { oid: 5, table: 4, ..INDEX }),
            (Setting, "work_mem", Object::default()),
        ];
        assert_eq!(describe(&new), ["Table carts was created", "work_mem was set for role a"]);
    }

    #[test]
    fn only_a_large_committed_loss_of_rows_counts() {
        let after = |now| describe(&[(Table, "orders", now), (Index, "by_day", INDEX)]).join("");
        let deleted = |rows, live| after(Object { live, deleted: rows, ..ORDERS });
        assert_eq!(deleted(3_000, 2_000), "3000 rows of orders were deleted");
        assert_eq!(deleted(3_000, 5_000), "", "rolled back");
        assert_eq!(deleted(300, 4_700), "");
        assert_eq!(after(Object { version: 9, ..ORDERS }), "", "VACUUM FULL");
        let empty = Object { version: 9, estimate: -1, live: 0, ..ORDERS };
        assert_eq!(after(empty), "Table orders was truncated");
        assert_eq!(
            after(Object { live: 0, inserted: 0, ..ORDERS }),
            "",
            "the statistics were reset"
        );
    }
}
