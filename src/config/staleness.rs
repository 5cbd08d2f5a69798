//! Notices a directory of shared files that is older than the revision in force.
//!
//! `init`, `config export` and `config apply` leave a marker with the revision that a directory has. A directory
//! without one, such as a fresh checkout, is taken to have the newest revision whose changes it shows.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_model::revision::Revision;
use serde_json::Value;

use crate::sources::Texts;

pub const MARKER: &str = ".revision";
/// The marker of a directory that may lack every revision.
pub const FIRST: &str = "0\n";
/// Begins the path of a value that says which of two access rules comes first.
const ORDER: &str = "the order of ";

/// The text of the marker for a directory that has this revision.
pub fn marker_of(revision: &Revision) -> String {
    format!("{} {}\n", revision.number, revision.digest().as_str())
}

/// Every value of the files, by its path. An entry of a list is known by its name, or else by its value.
fn values(files: &Texts) -> BTreeMap<String, Value> {
    fn add(path: String, value: &Value, all: &mut BTreeMap<String, Value>) {
        match value {
            Value::Object(fields) => {
                fields.iter().for_each(|(name, field)| add(format!("{path} {name}"), field, all));
            }
            Value::Array(items) => {
                for item in items {
                    let name = [&item["node_id"], &item["name"], item];
                    let name = name.into_iter().find_map(Value::as_str);
                    add(format!("{path} {}", name.unwrap_or(&item.to_string())), item, all);
                }
            }
            Value::Null => {}
            value => _ = all.insert(path, value.clone()),
        }
    }
    let mut all = BTreeMap::new();
    for (name, text) in files {
        let tree = crate::parse(Path::new(name), text).unwrap_or_default();
        add(format!("{name}:"), &tree, &mut all);
        let rules = tree["pg_hba"].as_array().map_or(&[][..], Vec::as_slice);
        for (at, first) in rules.iter().map(Value::to_string).enumerate() {
            for later in rules[at + 1..].iter().map(Value::to_string) {
                let (one, other) = ((&first).min(&later), (&first).max(&later));
                all.insert(format!("{ORDER}{one} and {other}"), (first < later).into());
            }
        }
    }
    all
}

/// A change that a directory would take back.
pub struct Undone<'a> {
    pub revision: &'a Revision,
    /// The file and the keys of one value.
    pub path: String,
}

/// The newest change that is still in force, and that `files` would take back without ever having had it.
/// `chain` ends with the revision in force.
pub fn undone<'a>(files: &Texts, marker: &str, chain: &'a [Revision]) -> Option<Undone<'a>> {
    let base = chain.iter().rposition(|revision| marker_of(revision).trim() == marker.trim());
    let (given, newest) = (values(files), values(&chain.last()?.files));
    for pair in chain[base.unwrap_or(0)..].windows(2).rev() {
        let (before, after) = (values(&pair[0].files), values(&pair[1].files));
        let paths = before.keys().chain(after.keys());
        let changed = Vec::from_iter(paths.filter(|path| before.get(*path) != after.get(*path)));
        let is_undone = |path: &&&String| {
            let own = given.get(**path);
            own == before.get(**path)
                && own != newest.get(**path)
                && (own.is_some() || !path.starts_with(ORDER))
        };
        let is_shown = |path: &&String| {
            given.get(*path) == after.get(*path) && after.get(*path) == newest.get(*path)
        };
        if let Some(path) = changed.iter().find(is_undone) {
            return Some(Undone { revision: &pair[1], path: (*path).clone() });
        } else if marker.is_empty() && changed.iter().any(is_shown) {
            break;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::WallTime;

    fn files((users, limit): (&str, u32)) -> Texts {
        let users = Vec::from_iter(users.split(' ').map(|name| format!("{{name: {name}}}")));
        let allowlist = format!("identities: [{}]", users.join(", "));
        let both = [("allowlist.yaml", allowlist), ("policy.yaml", format!("limit: {limit}"))];
        both.into_iter().map(|(name, text)| (name.into(), text.into())).collect()
    }

    #[test]
    fn a_directory_may_take_back_only_what_it_has_had() {
        let mut chain = vec![Revision::base("c".into(), files(("ann leaver", 60)))];
        for next in [("ann", 60), ("ann", 90)] {
            chain.push(chain.last().unwrap().child(files(next), WallTime(0)));
        }
        for (given, base, expected) in [
            (("ann leaver", 120), None, Some(1)),
            (("ann leaver new", 120), Some(0), Some(1)),
            (("ann leaver", 90), Some(0), Some(1)),
            (("ann new", 60), Some(1), Some(2)),
            (("ann new", 60), None, Some(2)),
            (("ann", 90), None, None),
            (("ann", 120), None, None),
            (("ann new", 90), Some(0), None),
            (("ann leaver", 60), Some(2), None),
        ] {
            let marker = base.map_or(String::new(), |number: usize| marker_of(&chain[number]));
            let found = undone(&files(given), &marker, &chain).map(|it| it.revision.number);
            assert_eq!(found, expected, "{given:?} from {base:?}");
        }
        let edited_in_place = files(("ann leaver", 90));
        assert_eq!(undone(&edited_in_place, FIRST, &chain).unwrap().revision.number, 1);
    }

    #[test]
    fn a_value_that_changed_twice_and_the_order_of_access_rules_are_kept() {
        let of = |text: &str| Texts::from_iter([("cluster.yaml".into(), text.into())]);
        for (history, given, expected) in [
            (&["limit: 90", "limit: 100", "limit: 120"][..], "{limit: 90, other: 1}", Some(1)),
            (&["limit: 90", "limit: 100", "limit: 90"], "{limit: 90, other: 1}", None),
            (&["pg_hba: [a, b]", "pg_hba: [b, a]"], "pg_hba: [a, b, c]", Some(1)),
            (&["pg_hba: [a, b]", "pg_hba: [a, b, c]"], "pg_hba: [b, c]", None),
        ] {
            let mut chain = vec![Revision::base("c".into(), of(history[0]))];
            for next in &history[1..] {
                chain.push(chain.last().unwrap().child(of(next), WallTime(0)));
            }
            let found = undone(&of(given), FIRST, &chain).map(|it| it.revision.number);
            assert_eq!(found, expected, "{given} after {history:?}");
        }
    }
}
