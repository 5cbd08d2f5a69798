//! A node's sessions and clients, as the console and the command line show them.

use super::number;
use crate::model::Span;
use crate::model::inspection::{Activity, Backend, Clients, RedisClient, SlowCommand};
use crate::model::text::counted;

pub(crate) const SESSION: [&str; 7] =
    ["PID", "USER", "DATABASE", "APPLICATION", "STATE", "AGE", "QUERY"];
pub(crate) const CLIENT: [&str; 6] = ["ID", "ADDRESS", "USER", "NAME", "IDLE", "COMMAND"];
pub(crate) const SLOW: [&str; 3] = ["TIME", "TOOK", "COMMAND"];

fn age(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ ..3_600 => format!("{}:{:02}", seconds / 60, seconds % 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

/// A query on one line.
pub(crate) fn query(session: &Backend) -> String {
    Vec::from_iter(session.query.split_ascii_whitespace()).join(" ")
}

pub(crate) fn session(one: &Backend) -> [String; 7] {
    [
        one.branch(),
        one.user.clone(),
        one.database.clone(),
        one.application.clone(),
        one.status().into(),
        one.transaction_ms.map(age).unwrap_or_default(),
        query(one),
    ]
}

pub(crate) fn client(one: &RedisClient) -> [String; 6] {
    [
        one.id.to_string(),
        one.address.clone(),
        one.user.clone(),
        one.name.clone(),
        age(one.idle_s.saturating_mul(1_000)),
        one.command.clone(),
    ]
}

pub(crate) fn slow(one: &SlowCommand) -> [String; 3] {
    [
        one.at.seconds(),
        number::span(Span(one.duration_us.saturating_mul(1_000))),
        one.command.clone(),
    ]
}

pub(crate) fn load(activity: &Activity) -> String {
    let rate = activity
        .transactions_per_second
        .map(|rate| format!(", {} transactions/s", number::count(rate)));
    format!(
        "{} of {} connections{}{}",
        activity.connections,
        activity.max_connections,
        rate.unwrap_or_default(),
        unlisted(activity.omitted)
    )
}

pub(crate) fn redis_load(found: &Clients) -> String {
    let unlisted = unlisted(found.connections.saturating_sub(found.clients.len() as u64));
    format!(
        "{} connections, {} commands/s{unlisted}",
        found.connections,
        number::count(found.commands_per_second)
    )
}

fn unlisted(count: u64) -> String {
    if count == 0 { String::new() } else { format!("; {count} not listed") }
}

/// The worst blocker, and the oldest transaction.
pub(crate) fn transactions(activity: &Activity) -> String {
    let blocker = activity.sessions.first().filter(|first| first.blocks > 0);
    let blocker = blocker
        .map(|one| format!("{} blocks {}; ", one.id.pid, blocked(activity, one)))
        .unwrap_or_default();
    match activity.oldest_transaction() {
        Some((pid, ms)) => format!("{blocker}oldest transaction {} (pid {pid})", age(ms)),
        None => format!("{blocker}no open transaction"),
    }
}

/// How many sessions wait for this one.
pub(crate) fn blocked(activity: &Activity, session: &Backend) -> String {
    match (activity.lacks_blockers(), session.blocks) {
        (false, count) => counted(count, "session"),
        (true, 0) => "an unknown number of sessions".into(),
        (true, count) => format!("at least {}", counted(count, "session")),
    }
}
