//! A node's sessions and clients, as the console and the command line show them.

use quorate_model::Span;
use quorate_model::inspection::{
    Activity, Backend, Clients, Prepared, RedisClient, RoleLimit, SlowCommand,
};
use quorate_model::sessions::{Doing, Group, Grouping, Member};
use quorate_model::text::counted;
use quorate_model::wording::joined;

use crate::number;

pub const SESSION: [&str; 7] = ["PID", "USER", "DATABASE", "APPLICATION", "STATE", "AGE", "QUERY"];
pub const CLIENT: [&str; 6] = ["ID", "ADDRESS", "USER", "NAME", "IDLE", "COMMAND"];
pub const SLOW: [&str; 3] = ["TIME", "TOOK", "COMMAND"];
pub const PREPARED: [&str; 5] = ["OWNER", "DATABASE", "AGE", "BLOCKS", "GID"];
pub const LIMIT: [&str; 3] = ["ROLE", "LIMIT", "BEFORE"];

/// What differs between the groups of PostgreSQL's sessions and those of Redis's clients.
pub trait Grouped: Member + Sized {
    const NOUN: &str;
    /// In the order in which a key goes through them.
    const GROUPINGS: &[Grouping];

    fn columns(by: Grouping) -> [&'static str; 5];

    /// What says more about it than its state.
    fn work(&self) -> Option<String> {
        None
    }
}

impl Grouped for Backend {
    const NOUN: &str = "session";
    const GROUPINGS: &[Grouping] =
        &[Grouping::Application, Grouping::Client, Grouping::Wait, Grouping::Statement];

    fn columns(by: Grouping) -> [&'static str; 5] {
        let [first, second] = match by {
            Grouping::Application => ["APPLICATION", "USER"],
            Grouping::Client => ["CLIENT", "USER"],
            Grouping::Wait => ["WAIT EVENT", ""],
            Grouping::Statement => ["STATEMENT", ""],
        };
        [first, second, "SESSIONS", "OLDEST", "DOING"]
    }

    fn work(&self) -> Option<String> {
        let progress = self.progress.as_ref()?;
        let command = progress.command.trim_end_matches(" CONCURRENTLY");
        Some(progress.percent.map_or(command.into(), |percent| format!("{command} {percent}%")))
    }
}

impl Grouped for RedisClient {
    const NOUN: &str = "client";
    const GROUPINGS: &[Grouping] = &[Grouping::Application, Grouping::Client, Grouping::Statement];

    fn columns(by: Grouping) -> [&'static str; 5] {
        let [first, second] = match by {
            Grouping::Application => ["NAME", "USER"],
            Grouping::Client => ["HOST", "USER"],
            Grouping::Wait | Grouping::Statement => ["COMMAND", ""],
        };
        [first, second, "CLIENTS", "IDLE", "DOING"]
    }
}

pub fn group<M: Grouped>(group: &Group<'_, M>, by: Grouping) -> [String; 5] {
    let counts = group.doing();
    let part = |(doing, count): &(Doing, usize)| match doing {
        _ if counts.len() == 1 => doing.describe().into(),
        Doing::LockWait => counted(*count, "lock wait"),
        Doing::IoWait => counted(*count, "I/O wait"),
        _ => format!("{count} {}", doing.describe()),
    };
    let work = group.members.iter().find_map(|one| one.work());
    let states = counts.iter().map(part).filter(|_| work.is_none() || group.members.len() > 1);
    let doing = joined(work.clone().into_iter().chain(states), ", ");
    let oldest = group.members.iter().filter_map(|one| one.age_ms()).max();
    let first = match group.labels {
        ["", _] => "(none)".into(),
        [first, ""] => first.into(),
        [kind, event] if by == Grouping::Wait => format!("{kind}/{event}"),
        [first, _] => first.into(),
    };
    let second = if by == Grouping::Wait { "" } else { group.labels[1] };
    [
        first,
        second.into(),
        group.members.len().to_string(),
        oldest.map(age).unwrap_or_default(),
        doing,
    ]
}

pub fn prepared(one: &Prepared) -> [String; 5] {
    let blocks = if one.blocks == 0 { String::new() } else { one.blocks.to_string() };
    [one.owner.clone(), one.database.clone(), age(one.age_ms), blocks, one.gid.clone()]
}

pub fn limit(one: &RoleLimit) -> [String; 3] {
    let former = one.former.filter(|former| *former >= 0);
    [one.role.clone(), one.limit.to_string(), former.map_or("none".into(), |it| it.to_string())]
}

pub(crate) fn age(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ ..3_600 => format!("{}:{:02}", seconds / 60, seconds % 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

/// A query on one line.
pub fn query(session: &Backend) -> String {
    Vec::from_iter(session.query.split_ascii_whitespace()).join(" ")
}

pub fn session(one: &Backend) -> [String; 7] {
    [
        one.branch(),
        one.user.clone(),
        one.database.clone(),
        one.application.clone(),
        one.work()
            .filter(|_| one.doing() != Doing::LockWait)
            .unwrap_or_else(|| one.status().into()),
        one.age_ms().map(age).unwrap_or_default(),
        query(one),
    ]
}

pub fn client(one: &RedisClient) -> [String; 6] {
    [
        one.id.to_string(),
        one.address.clone(),
        one.user.clone(),
        one.name.clone(),
        age(one.idle_s.saturating_mul(1_000)),
        one.command.clone(),
    ]
}

pub fn slow(one: &SlowCommand) -> [String; 3] {
    [
        one.at.seconds(),
        number::span(Span(one.duration_us.saturating_mul(1_000))),
        one.command.clone(),
    ]
}

pub fn load(activity: &Activity) -> String {
    let rate = activity
        .transactions_per_second
        .map(|rate| format!(", {} transactions/s", number::count(rate)));
    let limit = activity.session_limit.unwrap_or(activity.max_connections);
    format!(
        "{} of {limit} connections{}{}",
        activity.connections.min(limit),
        rate.unwrap_or_default(),
        unlisted(activity.omitted)
    )
}

pub fn redis_load(found: &Clients) -> String {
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
pub fn transactions(activity: &Activity) -> String {
    let blocker = activity.sessions.first().filter(|first| first.blocks > 0);
    let blocker = blocker
        .map(|one| format!("{} blocks {}; ", one.id.pid, blocked(activity, one)))
        .unwrap_or_default();
    if let Some(one) = activity.prepared.first().filter(|one| one.blocks > 0) {
        let blocked = counted(one.blocks as usize, "session");
        return format!("prepared transaction {} blocks {blocked}", one.gid);
    }
    match activity.oldest_transaction() {
        Some((pid, ms)) => format!("{blocker}oldest transaction {} (pid {pid})", age(ms)),
        None => format!("{blocker}no open transaction"),
    }
}

/// How many sessions wait for this one.
pub fn blocked(activity: &Activity, session: &Backend) -> String {
    match (activity.lacks_blockers(), session.blocks) {
        (false, count) => counted(count, "session"),
        (true, 0) => "an unknown number of sessions".into(),
        (true, count) => format!("at least {}", counted(count, "session")),
    }
}
