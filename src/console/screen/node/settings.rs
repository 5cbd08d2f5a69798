//! A node's Settings tab: PostgreSQL's running values, and first those that differ on other nodes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::NodeId;
use quorate_model::drift::{Setting, Settings};
use quorate_model::text::counted;
use quorate_presentation::{Ink, Sentence};

use crate::model::Model;
use crate::view::list::{self, List};
use crate::view::page::Page;

type Values = BTreeMap<String, Setting>;

fn value(values: &Values, name: &str) -> String {
    match values.get(name) {
        // `pg_settings` counts some sizes in pages.
        Some(Setting::Text(text))
            if let Some(Ok(pages)) = text.strip_suffix(" 8kB").map(str::parse::<u32>) =>
        {
            format!("{} kB", 8 * u64::from(pages))
        }
        Some(Setting::Text(text)) => text.clone(),
        Some(Setting::Hidden(_)) => "(hidden)".into(),
        None => "(absent)".into(),
    }
}

pub(super) fn page<'a>(
    model: &'a Model,
    node: &NodeId,
    all: &'a [(NodeId, Result<Settings, String>)],
) -> Page<'a> {
    let mut known = BTreeMap::new();
    let mut unknown = vec![];
    for (id, found) in all {
        match found {
            Ok(found) if let Some(values) = found.sections.get("postgresql") => {
                _ = known.insert(id, values)
            }
            Ok(Settings { unknown: Some(why), .. }) | Err(why) => {
                unknown.push(Sentence::new().say(Ink::Unknown, format!("{id}: {why}")))
            }
            Ok(_) => {}
        }
    }
    let own = known.remove(node);
    let mut page = Page::new(Vec::from_iter(
        (own.is_none() || !unknown.is_empty())
            .then(|| list::text(model, "unknown", "UNKNOWN", &unknown).least(2)),
    ));
    let Some(own) = own else { return page };
    let names =
        BTreeSet::from_iter(own.keys().chain(known.values().flat_map(|values| values.keys())));
    let mut rows = Vec::from_iter(names.into_iter().map(|name| {
        let others = known.iter().filter(|(_, values)| values.get(name) != own.get(name));
        (
            name,
            Vec::from_iter(others.map(|(id, values)| format!("{id}: {}", value(values, name))))
                .join(", "),
        )
    }));
    rows.sort_by_key(|(_, others)| others.is_empty());
    let differing = rows.partition_point(|(_, others)| !others.is_empty());
    page.foot = Sentence::new().say(
        Ink::Muted,
        format!("{} with {}", counted(differing, "difference"), counted(known.len(), "other node")),
    );
    let list = List {
        id: "values",
        title: "SETTINGS",
        columns: &["NAME", "VALUE", "DIFFERS ON"],
        widths: &[(list::width(model) / 3).max(33), list::width(model) / 4],
        none: "",
    };
    let (table, selected) = list.show(
        model,
        rows,
        |(name, _)| (*name).clone(),
        move |(name, others)| {
            (
                if others.is_empty() { Ink::Text } else { Ink::Warn },
                [(*name).clone(), value(own, name), others.clone()],
            )
        },
    );
    page.detail = selected.map_or(vec![], |(name, others)| {
        vec![Sentence::text(format!("{name} = {}", value(own, name))), Sentence::text(others)]
    });
    page.panels.push(table);
    page
}
