//! The tables at one end of a link, and the rules that they must meet.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Link, Versioning, sql};
use crate::Digest;
use crate::digest::digest_of;
use crate::message::{Message, message};
use crate::wording::joined;

/// One cluster's declaration of a link, and what its database has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub link: Link,
    pub objects: Objects,
    pub tables: Vec<Table>,
    /// On a publisher, the partitions and child tables that belong with the link's, but are not in it.
    #[serde(default)]
    pub left_out: Vec<LeftOut>,
    /// The sequences that belong to no table, so that applications may fill any column from them.
    #[serde(default)]
    pub loose_sequences: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    pub name: String,
    /// It was there at the last `link create`, which named it.
    pub(crate) is_known: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objects {
    pub(crate) is_logical: bool,
    pub has_slot: bool,
    pub(crate) has_counter: bool,
    /// The subscriptions' owner, if its transactions are stricter than `read committed` by default.
    #[serde(default)]
    pub(crate) isolated_owner: Option<String>,
    /// Whether `Link::former_subscription` exists.
    #[serde(default)]
    pub(crate) has_former_subscription: bool,
    /// Whether the publication has the kinds of change that it should.
    pub(crate) publishes_all: bool,
    /// Whether each has the options and only the tables that it should; `None` if it does not exist.
    pub publication: Option<bool>,
    pub subscription: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    pub name: String,
    pub owner: String,
    /// Not unlogged, partitioned or a view. Nor was it created in single-user mode, where it gets a
    /// system table's OID, and its changes are silently left out.
    pub is_ordinary: bool,
    /// The type of each column.
    pub columns: BTreeMap<String, String>,
    /// The columns of its replica identity; all of them for `FULL` without a primary key.
    pub key: Vec<String>,
    /// Whether the key has built-in types, and is its only unique or exclusion constraint.
    pub(crate) has_sole_key: bool,
    /// The `BEFORE` triggers by name, each as its `tgtype`, its `tgenabled` and its function's text.
    pub(crate) triggers: BTreeMap<String, (u8, char, String)>,
    /// The rules that would rewrite or forbid the statements of the link's triggers.
    pub(crate) rules: Vec<String>,
    pub(crate) sequences: Vec<Sequence>,
    /// The `GENERATED ALWAYS` identity columns, which no update can set.
    pub(crate) fixed_columns: Vec<String>,
    /// Changes when the table is rewritten or truncated.
    pub(crate) file: i64,
    /// Changes when a column is altered.
    pub(crate) columns_version: i64,
    pub(crate) is_published: bool,
    pub(crate) is_subscribed: bool,
    /// Checked only on request.
    pub has_rows: bool,
}

/// A sequence that fills a column of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sequence {
    /// Quoted, and with its schema.
    pub(crate) name: String,
    pub(crate) start: i64,
    pub(crate) increment: i64,
    pub(crate) last: i64,
}

impl Sequence {
    pub(super) fn is_interleaved(&self, link: &Link) -> bool {
        let (step, remainder) = sql::interleaving(link);
        self.increment == step && self.last.rem_euclid(step) == remainder
    }
}

impl End {
    pub fn table(&self, name: &str) -> Option<&Table> {
        self.tables.iter().find(|table| table.name == name)
    }

    /// Each once, although tables can share them.
    pub(super) fn sequences(&self) -> impl Iterator<Item = &Sequence> {
        let all = self.tables.iter().flat_map(|table| &table.sequences);
        BTreeMap::from_iter(all.map(|sequence| (&sequence.name, sequence))).into_values()
    }

    pub(super) fn sequence(&self, name: &str) -> Option<&Sequence> {
        self.tables.iter().flat_map(|table| &table.sequences).find(|own| own.name == name)
    }

    pub fn schema(&self) -> Digest {
        let shape = |name| self.table(name).map(|table| (&table.columns, &table.key));
        digest_of(&Vec::from_iter(self.link.tables.iter().map(String::as_str).map(shape)))
    }

    /// The tables that this link cannot have.
    pub fn unfit_tables(&self) -> Vec<Message> {
        let all = self.link.tables.iter();
        all.filter_map(|name| {
            Some(self.fault(name)?.after(&format!("{name} in {} ", self.link.own)))
        })
        .collect()
    }

    fn fault(&self, name: &str) -> Option<Message> {
        // A table with the triggers may have been in a link of three.
        let step_max = |table: &Table| {
            2 + i64::from(
                self.link.third.is_some() || table.triggers.contains_key(sql::LAST_TRIGGER),
            )
        };
        match self.table(name) {
            None => Some("does not exist".into()),
            Some(table) if !table.is_ordinary => Some(
                message!("is a view, unlogged, partitioned, or was created in single-user mode")
                    .hint("list ordinary tables, or the partitions"),
            ),
            Some(table) if table.key.is_empty() => {
                Some(message!("has no replica identity").hint("add a primary key"))
            }
            // Applications may treat each of its values as a block of that size.
            Some(table)
                if self.link.is_active_active()
                    && table
                        .sequences
                        .iter()
                        .any(|own| !(1..=step_max(table)).contains(&own.increment)) =>
            {
                Some("has a sequence whose increment is not 1, so it cannot be interleaved".into())
            }
            Some(table) => unversioned(table, self.link.versioning.as_ref()?),
        }
    }

    /// The triggers of a pair are unsafe with the subscriptions of three clusters, and the reverse.
    pub fn leftover(&self) -> Option<Message> {
        let link @ Link { name, own, .. } = &self.link;
        self.objects.has_former_subscription.then(|| {
            message!("{own} still has the subscription {}", link.former_subscription()).hint(
                format!("declare the link as it was, and run quorate link remove {name} first"),
            )
        })
    }

    /// What has to be fixed before the link is created.
    pub fn problems(&self) -> Vec<Message> {
        let link = &self.link;
        let mut found = self.unfit_tables();
        let Link { name, own, .. } = link;
        found.extend(self.leftover());
        if link.publishes && !self.objects.is_logical {
            found.push(
                message!("wal_level in {own} is not logical")
                    .hint("run quorate settings set wal_level=logical"),
            );
        }
        let hint = format!("run quorate link sql {name} --cluster {own}");
        let unguarded = self.without_triggers();
        found.extend(
            unguarded
                .map(|table| message!("{} in {own} lacks its triggers", table.name).hint(&hint)),
        );
        let shared =
            self.sequences().filter(|own| link.is_active_active() && !own.is_interleaved(link));
        found.extend(shared.map(|sequence| {
            message!("sequence {} in {own} is not interleaved", sequence.name).hint(&hint)
        }));
        found
    }

    fn without_triggers(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter().filter(|table| {
            self.link.versioning.is_some()
                && !(self.objects.has_counter && sql::installed(&self.link, table).is_some())
        })
    }

    /// Whether a change could be dropped or misapplied now, so that the tables may come to differ.
    pub fn may_diverge(&self) -> bool {
        let is_unfit = |table: &Table| table.is_subscribed && self.fault(&table.name).is_some();
        self.is_unguarded() || self.may_drop_rows() || self.tables.iter().any(is_unfit)
    }

    /// Whether a table has the triggers of [`sql::Version::AnyConflict`].
    pub fn may_drop_rows(&self) -> bool {
        self.tables
            .iter()
            .any(|table| sql::installed(&self.link, table) == Some(sql::Version::AnyConflict))
    }

    /// Whether changes are applied without their triggers.
    fn is_unguarded(&self) -> bool {
        self.without_triggers().any(|table| table.is_subscribed)
    }

    /// Whether `ALTER TABLE` has computed new rows for a subscribed table, which no link carries or compares.
    pub fn is_rewritten_since(&self, earlier: &[Table]) -> bool {
        earlier.iter().any(|old| {
            self.table(&old.name).is_some_and(|new| {
                new.is_subscribed
                    && new.file != old.file
                    && new.columns_version != old.columns_version
            })
        })
    }

    /// What a user should know about a link that works.
    pub fn notices(&self) -> Vec<String> {
        let (link @ Link { name, own, .. }, mut found) = (&self.link, vec![]);
        if self.tables.iter().any(|table| sql::installed(link, table) == Some(sql::Version::First))
        {
            found.push(format!(
                "{own} has older triggers, which drop updates after ENABLE TRIGGER ALL (hint: \
                 quorate link sql {name} --cluster {own})"
            ));
        }
        if self.objects.isolated_owner.is_some() && link.versioning.is_some() {
            found.push(format!(
                "default_transaction_isolation in {own} makes conflicts fail and be retried (hint: \
                 quorate link sql {name} --cluster {own})"
            ));
        }
        let left_out = some_of(self.left_out.iter().map(|table| &table.name));
        found.extend(left_out.map(|tables| format!("the link leaves out {tables} in {own}")));
        found.extend(some_of(self.loose_sequences.iter()).map(|sequences| {
            format!(
                "the clusters may draw the same numbers from {sequences} in {own} (hint: if a linked \
                 table gets them, run ALTER SEQUENCE … OWNED BY its column, and quorate link sql)"
            )
        }));
        found
    }

    /// How the link's objects differ from its declaration.
    pub fn drift(&self) -> Option<Message> {
        let Objects { publication, subscription, has_slot, .. } = self.objects;
        let is_published = publication == Some(true)
            && self.objects.publishes_all
            && self.tables.iter().all(|table| table.is_published);
        let is_subscribed =
            subscription == Some(true) && self.tables.iter().all(|table| table.is_subscribed);
        let what = (has_slot && !is_published).then_some("publication");
        let what = what.or((subscription.is_some() && !is_subscribed).then_some("subscription"));
        let Link { name, own, .. } = &self.link;
        let Some(what) = what else {
            let new = self.left_out.iter().filter(|table| has_slot && !table.is_known);
            return some_of(new.map(|table| &table.name)).map(|tables| {
                message!("the link lacks the partition {tables} in {own}").hint(format!("add it to each cluster.yaml, unless it is to stay out; then run quorate link create {name}"))
            });
        };
        Some(
            message!("the {what} in {own} differs from cluster.yaml")
                .hint(format!("run quorate link create {name}")),
        )
    }

    /// How the tables of the two ends differ.
    pub fn differences(&self, peer: &Self) -> Vec<String> {
        let here = &self.link.own;
        let there = &self.link.peer;
        let mut found = vec![];
        for (own, other) in self.tables.iter().filter_map(|own| Some((own, peer.table(&own.name)?)))
        {
            for column in BTreeSet::from_iter(own.columns.keys().chain(other.columns.keys())) {
                let [a, b] = [own, other]
                    .map(|table| table.columns.get(column).map_or("missing", String::as_str));
                found.extend((a != b).then(|| {
                    format!("column {column} of {} is {a} in {here}, and {b} in {there}", own.name)
                }));
            }
            found.extend(
                (own.key != other.key)
                    .then(|| format!("{} has different keys in {here} and {there}", own.name)),
            );
        }
        found
    }

    /// Whether this subscriber is sure to end up with the publisher's rows. It may not if changes went
    /// unpublished, if an added table is not copied, or if rows that predate the triggers are merged.
    pub fn is_exact(&self, publisher: &Self, copies: bool) -> bool {
        self.tables.iter().all(|table| {
            publisher.table(&table.name).is_some_and(|there| match table.is_subscribed {
                true => there.is_published && publisher.objects.publishes_all,
                false if copies => !(table.has_rows && there.has_rows),
                false => !there.has_rows && self.objects.subscription.is_none(),
            })
        })
    }

    /// Whether this subscriber's new tables get a first copy. `are_equal` is the user's assurance.
    pub fn copies_from(&self, publisher: &Self, are_equal: bool) -> Result<bool, String> {
        let Link { name, own, peer, .. } = &self.link;
        if self.objects.subscription.is_some() && !publisher.objects.has_slot {
            return Err(format!(
                "the slot in {peer} is gone, and a new one would hide the changes that {own} has \
                 missed (hint: reseed it with quorate runbook start link-stopped)"
            ));
        }
        let new = || self.tables.iter().filter(|table| !table.is_subscribed);
        // The peer has used every number below the start of its interleaved sequence.
        let is_behind = |own: &&Sequence| {
            let theirs = publisher.sequence(&own.name).filter(|_| self.link.is_active_active());
            theirs.is_some_and(|theirs| own.last < theirs.start.saturating_sub(1))
        };
        if let Some(sequence) = new().flat_map(|table| &table.sequences).find(is_behind) {
            return Err(format!(
                "sequence {} in {own} would repeat numbers that {peer} has used (hint: install \
                 quorate link sql {name} --cluster {own} again)",
                sequence.name
            ));
        }
        let is_empty_there =
            |table: &Table| publisher.table(&table.name).is_none_or(|there| !there.has_rows);
        match new().find(|table| table.has_rows) {
            _ if are_equal => Ok(false),
            // The triggers merge the copy with the rows that are there.
            _ if self.link.versioning.is_some() => Ok(true),
            _ if self.link.is_active_active() && new().all(is_empty_there) => Ok(false),
            None => Ok(true),
            Some(table) => Err(format!(
                "{} in {own} has rows, so it cannot be copied from {peer} (hint: empty it, or \
                 pass --no-copy if both have the same rows)",
                table.name
            )),
        }
    }
}

/// The first few names; `None` if there is none.
fn some_of<'a>(names: impl Iterator<Item = &'a String>) -> Option<String> {
    let names = Vec::from_iter(names);
    let (first, rest) = names.split_at(names.len().min(3));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    (!first.is_empty()).then(|| joined(first, ", ") + &more)
}

/// Why the rows of this table cannot be versioned.
fn unversioned(table: &Table, versioning: &Versioning) -> Option<Message> {
    if !table.has_sole_key {
        return Some(
            "needs exactly one unique key, of built-in types, to resolve conflicts".into(),
        );
    }
    if let Some(rule) = table.rules.first() {
        return Some(
            message!("has the rule {rule}, which would stop the link").hint("use a trigger"),
        );
    }
    for (column, kind) in versioning.columns() {
        if table.columns.get(column).is_none_or(|found| found != kind) || table.key.contains(column)
        {
            return Some(message!("needs the column {column} {kind}, outside its key"));
        }
    }
    if let Some(column) = table.fixed_columns.iter().find(|column| !table.key.contains(column)) {
        return Some(message!("needs GENERATED BY DEFAULT for {column}, which is outside its key"));
    }
    let last =
        table.triggers.keys().next_back().filter(|name| name.as_str() > sql::LAST_TRIGGER)?;
    Some(message!("has the trigger {last}, which would run after the link's").hint("rename it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lab's link, with the function that `script` installs and the triggers enabled as given.
    fn end(script: &str, enabled: [char; 3]) -> End {
        let link = serde_json::json!({
            "name": "notes", "own": "lab", "peer": "lab-2", "publishes": true, "subscribes": true,
            "database": "postgres", "tables": ["public.notes"], "hosts": [], "user": "link",
            "versioning": {"timestamp": "updated_at", "tie_breaker": "updated_in"},
            "max_retained_bytes": 0, "max_lag": crate::Span::ZERO,
        });
        let link = serde_json::from_value(link).unwrap();
        let function = script.split("$body$").nth(1).unwrap_or_default();
        let triggers = [("merge", 23), ("stamp", 31), ("truncate", 34)].into_iter().zip(enabled);
        let triggers = triggers.map(|((name, kind), enabled)| {
            (format!("zz_quorate_{name}"), (kind, enabled, function.to_owned()))
        });
        let table = Table {
            name: "public.notes".into(),
            key: vec!["id".into()],
            triggers: triggers.collect(),
            is_subscribed: true,
            ..Table::default()
        };
        let objects = Objects { has_counter: true, ..Objects::default() };
        End { link, objects, tables: vec![table], left_out: vec![], loose_sequences: vec![] }
    }

    #[test]
    fn three_clusters_need_the_triggers_that_were_shown_to_converge() {
        let sample =
            std::fs::read_to_string("../../tests/formats/0.13.0/three-last-write-wins.sql")
                .unwrap();
        let mut own = end(&sample, ['R', 'O', 'O']);
        assert!(own.is_unguarded());
        let mut of_pair = end(&sql::script(&own, &[]), ['R', 'O', 'O']);
        own.link.third = Some("lab-3".into());
        of_pair.link = own.link.clone();
        assert!(!own.is_unguarded() && of_pair.is_unguarded());
        let sample =
            std::fs::read_to_string("../../tests/formats/0.13.0/three-first-write-wins.sql")
                .unwrap();
        own.link.versioning.as_mut().unwrap().creation =
            Some(("created_at".into(), "created_in".into()));
        assert!(own.is_unguarded());
        assert!(!End { link: own.link, ..end(&sample, ['R', 'O', 'O']) }.is_unguarded());
    }

    #[test]
    fn the_triggers_of_earlier_releases_are_accepted_with_a_notice() {
        let installed = std::fs::read_to_string("../../tests/formats/0.5.0/link.sql").unwrap();
        let old = end(&installed, ['R', 'O', 'O']);
        assert!(!old.is_unguarded() && old.notices()[0].contains("older triggers"));
        let script = sql::script(&old, &[]);
        let new = end(&script, ['R', 'O', 'O']);
        assert!(!new.is_unguarded() && new.notices().is_empty());
        assert!(end(&script, ['O'; 3]).is_unguarded(), "after ENABLE TRIGGER ALL");
    }

    /// A fit table among three clusters, with the triggers of this release.
    fn among_three(release: &str) -> End {
        let sample = format!("../../tests/formats/{release}/three-last-write-wins.sql");
        let mut own = end(&std::fs::read_to_string(sample).unwrap(), ['R', 'O', 'O']);
        own.link.third = Some("lab-3".into());
        own.objects.is_logical = true;
        let columns = own.link.versioning.as_ref().unwrap().columns();
        let columns = columns.map(|(name, kind)| (name.clone(), kind.into())).collect();
        own.tables[0] =
            Table { columns, is_ordinary: true, has_sole_key: true, ..own.tables[0].clone() };
        own
    }

    #[test]
    fn an_unfit_table_or_a_trigger_that_drops_rows_needs_a_verification() {
        let old = among_three("0.12.0");
        assert!(old.may_diverge() && old.problems().is_empty());
        let mut new = among_three("0.13.0");
        assert!(!new.may_diverge());
        new.tables[0].has_sole_key = false;
        assert!(new.may_diverge());
    }

    #[test]
    fn a_rule_is_refused_by_name_and_the_script_sets_the_workers_isolation() {
        let mut own = among_three("0.13.0");
        assert!(!sql::script(&own, &[]).contains("ALTER ROLE"));
        own.tables[0].rules = vec!["audit".into()];
        own.objects.isolated_owner = Some("postgres".into());
        assert!(own.problems()[0].contains("has the rule audit"));
        assert!(own.notices()[0].contains("default_transaction_isolation"));
        assert!(
            sql::script(&own, &[]).contains(r#"ALTER ROLE "postgres" IN DATABASE "postgres" SET"#)
        );
    }
}
