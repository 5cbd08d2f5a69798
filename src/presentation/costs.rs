//! What a plan would cost, one line for each answer.

use quorate_model::avoidable_loss::Unlogged;
use quorate_model::cost::{Cost, Gap, Warning, Work, WorkKind};
use quorate_model::text::{counted, visible};
use quorate_model::wording::joined;

use crate::number;

pub(crate) const EMPTIED: &str = "emptied";
pub const CLIENTS: &str = "clients";

/// The topics, gravest first, each with its words in a summary.
const TOPICS: [(&str, &str); 7] = [
    (EMPTIED, "tables emptied"),
    ("destination", "target unfit"),
    ("work", "work cancelled"),
    (CLIENTS, "clients disconnected"),
    ("meanwhile", "less protection"),
    ("abort", "costly abort"),
    ("not_checked", "not all checked"),
];

/// One line for each cost, gravest first.
pub fn warnings(costs: &[Cost]) -> Vec<Warning> {
    let mut all = Vec::from_iter(costs.iter().map(warning));
    all.sort_by_key(|one| TOPICS.iter().position(|(topic, _)| *topic == one.topic));
    all
}

/// The topics of these warnings in a few words.
pub fn summary(warnings: &[Warning]) -> String {
    let present = TOPICS.iter().filter(|(topic, _)| warnings.iter().any(|one| one.topic == *topic));
    joined(present.map(|(_, words)| words), ", ")
}

pub(crate) fn warning(cost: &Cost) -> Warning {
    let topic = match cost {
        Cost::Work { .. } | Cost::MoreWork { .. } | Cost::Readers { .. } => "work",
        Cost::Disconnected { .. } | Cost::InFlight { .. } => CLIENTS,
        Cost::Emptied(_) => EMPTIED,
        Cost::Defect(_) | Cost::Connections { .. } => "destination",
        Cost::Copies { .. }
        | Cost::CommitsWait { .. }
        | Cost::CloneRefused { .. }
        | Cost::CloneTooLarge { .. } => "meanwhile",
        Cost::NotChecked { .. } => "not_checked",
        Cost::AfterAbort(_) => "abort",
    };
    Warning { topic: topic.into(), text: visible(&text(cost)).into_owned() }
}

fn text(cost: &Cost) -> String {
    match cost {
        Cost::Work { node, work } => format!("{node} cancels {}", cancelled(work)),
        Cost::MoreWork { node, count } => {
            format!("{node} cancels long work in {}", counted(*count as usize, "more session"))
        }
        Cost::Readers { node, sessions } => {
            format!("the standby {node} closes {}", counted(*sessions as usize, "client session"))
        }
        Cost::Disconnected { route, address: Some(address) } => {
            format!(
                "every client at {address} (route {route}) is disconnected, even through a pooler"
            )
        }
        Cost::Disconnected { route, address: None } => {
            format!("every client of route {route} is disconnected")
        }
        Cost::InFlight { route } => {
            format!("requests in flight through route {route} fail; its other clients wait")
        }
        Cost::Emptied(tables) => format!("unlogged tables are emptied: {}", unlogged(tables)),
        Cost::Defect(line) => line.clone(),
        Cost::Connections { node, limit, open } => {
            format!("{node} admits only {limit} client sessions, and {open} are open now")
        }
        Cost::Copies { only: Some(node) } => format!("only {node} has a sound copy meanwhile"),
        Cost::Copies { only: None } => "no node is known to have a sound copy".into(),
        Cost::CommitsWait { until } => {
            format!("commits wait until {} streams from the new primary", joined(until, " or "))
        }
        Cost::CloneRefused { node, why } => format!("{node} is not cloned again: {why}"),
        Cost::CloneTooLarge { node, needed, free } => {
            let [needed, free] = [*needed, *free].map(number::bytes);
            format!("the clone on {node} needs {needed}, and {free} is free")
        }
        Cost::NotChecked { gap, why } => {
            let what = match gap {
                Gap::Server(node) => format!("running work on {node}"),
                Gap::Connections(node) => format!("the connection limit of {node}"),
                Gap::Space(node) => format!("whether the clone fits on {node}"),
                Gap::Peer(cluster) => format!("the access rules of {cluster}"),
            };
            format!("not checked: {what} ({why})")
        }
        Cost::AfterAbort(cost) => format!("after an abort, {}", text(cost)),
    }
}

fn cancelled(Work { kind, pid, user, database, age, percent }: &Work) -> String {
    let what = match kind {
        WorkKind::ConcurrentIndexBuild | WorkKind::IndexBuild => "an index build",
        WorkKind::Backup => "a backup",
        WorkKind::Dump => "a dump or restore",
        WorkKind::Statement => "a statement",
        WorkKind::Transaction => "an open transaction",
    };
    let place = if database.is_empty() { String::new() } else { format!(" in {database}") };
    let whole = if *kind == WorkKind::Backup { "" } else { " of a phase" };
    let done = percent.map(|percent| format!(", at {percent}%{whole}")).unwrap_or_default();
    let rest =
        if *kind == WorkKind::ConcurrentIndexBuild { "; its index stays invalid" } else { "" };
    format!("{what} after {}{done} (pid {pid}, {user}{place}){rest}", number::lasting(*age))
}

/// The tables with their databases and sizes.
fn unlogged(tables: &Unlogged) -> String {
    let named = tables.largest.iter();
    let named = named
        .map(|(name, database, bytes)| format!("{name} in {database} ({})", number::bytes(*bytes)));
    let more = tables.count.saturating_sub(tables.largest.len() as u64);
    joined(named.chain((more > 0).then(|| format!("and {more} more"))), ", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_comes_first_and_a_name_stays_on_its_line() {
        let work = Work {
            kind: WorkKind::ConcurrentIndexBuild,
            pid: 7,
            user: "app".into(),
            database: "d".into(),
            age: quorate_model::Span::secs(68),
            percent: Some(22),
        };
        let largest = vec![("a\nb".into(), "d".into(), 2 << 20)];
        let tables = Unlogged { largest, count: 3, unsupported: None };
        let all = warnings(&[Cost::Work { node: "n1".into(), work }, Cost::Emptied(tables)]);
        let [emptied, work] = [0, 1].map(|at| all[at].text.replace('\u{a0}', " "));
        assert!(emptied.ends_with("b in d (2 MiB), and 2 more") && !emptied.contains('\n'));
        let expected = "n1 cancels an index build after 1 min, at 22% of a phase (pid 7, app in d); \
            its index stays invalid";
        assert_eq!(work, expected);
        assert_eq!(summary(&all), "tables emptied, work cancelled");
    }
}
