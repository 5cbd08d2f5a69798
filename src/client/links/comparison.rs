//! Compares a link's tables. Each server sums up its rows in groups, by the hash of their keys. Groups that
//! differ are split until they are single keys, so neither memory nor traffic grows with the table.

use std::collections::BTreeMap;

use color_eyre::Result;
use quorate_model::ClusterId;
use quorate_model::link::schema::End;
use quorate_model::link::{Action, GROUPS_MAX, Group, HASH_DIGITS, LinkState};
use quorate_model::text::counted;
use serde::Serialize;

use super::{Refusal, Side, differences};

/// The comparison of a table ends when so many of its rows are named.
const NAMED_MAX: usize = 100;
/// How often a key is read again while it keeps changing.
const RETRIES: usize = 5;

/// What each cluster has for a prefix, where they differ.
type Mismatches = BTreeMap<String, [Option<Group>; 2]>;

#[derive(Default, Serialize)]
pub struct Comparison {
    pub(crate) table: String,
    /// The two that were compared, in a link of three.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) clusters: Option<[ClusterId; 2]>,
    pub rows: u64,
    /// Each key, with how it differs.
    pub differing: Vec<(String, String)>,
    /// Keys that changed whenever they were read.
    pub changing: Vec<String>,
    /// Whether more rows may differ.
    pub(crate) truncated: bool,
}

struct Pair {
    sides: [Side; 2],
    drains: bool,
}

/// Why the tables cannot be compared.
pub fn obstacles(ends: &[[End; 2]]) -> Vec<String> {
    ends.iter()
        .flatten()
        .flat_map(End::unfit_tables)
        .map(String::from)
        .chain(differences(ends))
        .collect()
}

pub async fn compare(
    pairs: Vec<[Side; 2]>,
    ends: &[[End; 2]],
    drains: bool,
) -> Result<Vec<Comparison>> {
    let cannot_drain = pairs.iter().flat_map(|[own, _]| own.links()).find(|link| {
        drains && matches!(link.state, LinkState::Missing | LinkState::Broken | LinkState::Copying)
    });
    if let Some(problem) = cannot_drain.and_then(|link| link.problem()) {
        return Err(Refusal(format!("{problem}; --no-drain compares the tables anyway")).into());
    }
    let mut tables = vec![];
    for (sides, ends) in pairs.into_iter().zip(ends) {
        tables.extend(Pair { sides, drains }.verify(ends).await?);
    }
    Ok(tables)
}

/// `None` if that is unknown.
pub fn are_equal(tables: &[Comparison]) -> Option<bool> {
    let differ = tables.iter().any(|table| !table.differing.is_empty());
    (differ || tables.iter().all(|table| table.changing.is_empty())).then_some(!differ)
}

/// One line, without any key.
impl std::fmt::Display for Comparison {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { table, clusters, rows, differing, changing, truncated } = self;
        let table =
            clusters.as_ref().map_or(table.clone(), |[a, b]| format!("{table} in {a} and {b}"));
        let verdict = match (differing.len(), changing.len()) {
            (0, 0) => "identical".into(),
            (0, count) => format!("unknown, because {count} keep changing"),
            (count, _) => format!("{}{count} different", if *truncated { "at least " } else { "" }),
        };
        write!(f, "{table}: {}, {verdict}", counted(*rows as usize, "row"))
    }
}

fn rows(both: &[Option<Group>; 2]) -> usize {
    both.iter().flatten().map(|group| group.rows as usize).max().unwrap_or(0)
}

fn key(both: &[Option<Group>; 2]) -> String {
    both.iter().flatten().find_map(|group| group.key.clone()).unwrap_or_default()
}

impl Pair {
    /// Compares every table, and records the result in the subscriptions.
    async fn verify(&self, ends: &[End; 2]) -> Result<Vec<Comparison>> {
        let link = &ends[0].link;
        let mut tables = vec![];
        for table in &link.tables {
            let clusters = link.third.as_ref().map(|_| [link.own.clone(), link.peer.clone()]);
            tables.push(Comparison { clusters, ..self.compare(table).await? });
        }
        // Without a drain, equal tables prove nothing about the changes that are on their way.
        let proved = are_equal(&tables).filter(|are_equal| self.drains || !are_equal);
        for (side, end) in self.sides.iter().zip(ends) {
            if let Some(are_equal) = end.objects.subscription.and(proved) {
                side.ask(Action::MarkVerified(are_equal)).await?;
            }
        }
        Ok(tables)
    }

    /// Drains the link and reads the groups. Also returns how many rows the first cluster has in them.
    async fn mismatches(
        &self,
        table: &str,
        prefixes: Vec<String>,
        length: usize,
    ) -> Result<(Mismatches, u64)> {
        for side in self.sides.iter().filter(|side| self.drains && side.outgoing().is_some()) {
            side.ask(Action::Drain).await?;
        }
        let action = Action::Summarise { table: table.into(), prefixes, length };
        let (own, peer) =
            tokio::try_join!(self.sides[0].ask(action.clone()), self.sides[1].ask(action))?;
        let mut all = Mismatches::new();
        let rows = own.groups.iter().map(|group| group.rows).sum();
        for (at, reply) in [own, peer].into_iter().enumerate() {
            for group in reply.groups {
                all.entry(group.prefix.clone()).or_default()[at].replace(group);
            }
        }
        all.retain(|_, [own, peer]| own != peer);
        Ok((all, rows))
    }

    async fn compare(&self, table: &str) -> Result<Comparison> {
        let (first, total) = self.mismatches(table, vec![String::new()], 3).await?;
        let mut result = Comparison { table: table.into(), rows: total, ..Comparison::default() };
        // The groups that are left at each depth.
        let mut stack = vec![first];
        while let Some(mut groups) = stack.pop() {
            let Some(length) = groups.keys().next().map(String::len) else { continue };
            if result.differing.len() + result.changing.len() >= NAMED_MAX {
                result.truncated = true;
                break;
            }
            let largest = groups.values().map(rows).max().unwrap_or(1).max(1);
            let (count, next) = match largest {
                _ if length == HASH_DIGITS => (NAMED_MAX, length),
                ..=128 => (GROUPS_MAX / 4 / largest, HASH_DIGITS),
                _ => (GROUPS_MAX / 256, HASH_DIGITS.min(length + 2)),
            };
            let batch: Mismatches = std::iter::from_fn(|| groups.pop_first()).take(count).collect();
            stack.push(groups);
            match length {
                HASH_DIGITS => self.confirm(batch, &mut result).await?,
                _ => stack.push(self.mismatches(table, batch.into_keys().collect(), next).await?.0),
            }
        }
        result.differing.sort();
        Ok(result)
    }

    /// A key differs if it is unchanged in both clusters after another drain.
    async fn confirm(&self, mut keys: Mismatches, result: &mut Comparison) -> Result<()> {
        for _ in 0..RETRIES {
            let (mut again, _) =
                self.mismatches(&result.table, keys.keys().cloned().collect(), HASH_DIGITS).await?;
            for (_, both) in again.extract_if(.., |hash, both| keys.get(hash) == Some(both)) {
                let lacks =
                    both.iter().position(Option::is_none).map(|at| &self.sides[at].view.cluster);
                result.differing.push((
                    key(&both),
                    lacks.map_or("differs".into(), |id| format!("is missing in {id}")),
                ));
            }
            keys = again;
            if keys.is_empty() {
                break;
            }
        }
        result.changing.extend(keys.values().map(key));
        Ok(())
    }
}
