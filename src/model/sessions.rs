//! Groups of a server's sessions or clients, and the selection that a remedy acts on.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::WallTime;
use crate::digest::digest_of;
use crate::text::counted;

/// What the members of a group have in common.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grouping {
    /// The application and the user.
    #[default]
    Application,
    /// The client's host and the user.
    Client,
    /// The type of the wait event, and the event.
    Wait,
    /// The statement without its values, or Redis's command.
    Statement,
}

/// What a session is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Doing {
    Running,
    LockWait,
    StandbyWait,
    IoWait,
    /// A Redis client in a blocking command.
    Blocked,
    IdleInTransaction,
    Idle,
}

impl Doing {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::LockWait => "waiting for a lock",
            Self::StandbyWait => "waiting for standby",
            Self::IoWait => "waiting for I/O",
            Self::Blocked => "blocked",
            Self::IdleInTransaction => "idle in transaction",
            Self::Idle => "idle",
        }
    }

    pub fn is_idle(self) -> bool {
        matches!(self, Self::IdleInTransaction | Self::Idle)
    }
}

/// A pid and its start, or a Redis client's id and 0.
pub type MemberId = (i64, i64);

/// A session of PostgreSQL, or a client of Redis.
pub trait Member {
    fn member_id(&self) -> MemberId;
    fn labels(&self, by: Grouping) -> [&str; 2];
    fn doing(&self) -> Doing;
    /// The age of its transaction, or else of its state.
    fn age_ms(&self) -> Option<u64>;
    /// The longest that it can have been in its state.
    fn unchanged_ms(&self) -> u64;
    /// Why it may not be ended.
    fn protection(&self) -> Option<&str>;
}

pub struct Group<'a, M> {
    pub labels: [&'a str; 2],
    pub members: Vec<&'a M>,
}

/// The largest group comes first.
pub fn group<'a, M: Member>(
    all: impl IntoIterator<Item = &'a M>,
    by: Grouping,
) -> Vec<Group<'a, M>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for member in all {
        found.entry(member.labels(by)).or_default().push(member);
    }
    let mut groups =
        Vec::from_iter(found.into_iter().map(|(labels, members)| Group { labels, members }));
    groups.sort_by_key(|group| std::cmp::Reverse(group.members.len()));
    groups
}

impl<M: Member> Group<'_, M> {
    /// How many members do what, the commonest first.
    pub fn doing(&self) -> Vec<(Doing, usize)> {
        let mut counts = BTreeMap::<_, usize>::new();
        self.members.iter().for_each(|one| *counts.entry(one.doing()).or_default() += 1);
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        counts
    }

    /// The members that may be ended, of a list that was read `at` that time.
    pub fn select(&self, by: Grouping, doing: Option<Doing>, at: WallTime) -> Selection {
        let is_meant = |one: &&&M| doing.is_none_or(|doing| one.doing() == doing);
        let members = self.members.iter().filter(is_meant).filter(|one| one.protection().is_none());
        let ids = members.map(|one| one.member_id()).collect();
        Selection { by, labels: public_labels(by, self.labels), doing, at, ids }
    }
}

/// A statement must not reach the plane or the audit log, so its digest stands for it.
fn public_labels(by: Grouping, labels: [&str; 2]) -> [String; 2] {
    match by {
        Grouping::Statement => [digest_of(&labels).to_string(), String::new()],
        _ => labels.map(Into::into),
    }
}

/// The members of a group that an operator saw, and what they had in common.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    by: Grouping,
    labels: [String; 2],
    pub(crate) doing: Option<Doing>,
    /// When they were listed, by the server's clock.
    at: WallTime,
    pub ids: BTreeSet<MemberId>,
}

impl Selection {
    /// Whether `member`, as it was read at `now`, was shown and still matches. An idle one must not have
    /// worked since.
    pub fn includes(&self, member: &impl Member, now: WallTime) -> bool {
        let has_idled = member.unchanged_ms() >= self.at.until(now).as_millis();
        self.ids.contains(&member.member_id())
            && self.doing.is_none_or(|doing| member.doing() == doing)
            && (has_idled || !self.doing.is_some_and(Doing::is_idle))
            && public_labels(self.by, member.labels(self.by)) == self.labels
    }

    /// For example `88 idle sessions of billing`.
    pub fn describe(&self, count: usize, noun: &str) -> String {
        let [first, second] = &self.labels;
        let counted = match self.doing {
            Some(Doing::Idle) => counted(count, &format!("idle {noun}")),
            Some(Doing::IdleInTransaction) => counted(count, "idle transaction"),
            _ => counted(count, noun),
        };
        match self.by {
            Grouping::Application => format!("{counted} of {}", owner(first, second)),
            Grouping::Client => format!("{counted} of {second} from {first}"),
            Grouping::Wait if first.is_empty() => format!("{counted} without a wait event"),
            Grouping::Wait => format!("{counted} waiting for {first}/{second}"),
            Grouping::Statement => format!("{counted} with one statement"),
        }
    }

    /// What happened, after `ended` of them were ended.
    pub fn outcome(&self, ended: usize, noun: &str) -> String {
        let done = format!("terminated {}", self.describe(ended, noun));
        match self.ids.len().saturating_sub(ended) {
            0 => done,
            left => format!("{done}; skipped {left} that had ended, changed or must stay"),
        }
    }
}

/// Names an application, or its user if it has no name.
pub(crate) fn owner(application: &str, user: &str) -> String {
    if application.is_empty() { format!("user {user}") } else { application.into() }
}

/// The sessions of one application and user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub application: String,
    pub user: String,
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&owner(&self.application, &self.user))
    }
}

/// A query on one line, with `?` for each string, number and parameter, and for each list of them.
pub(crate) fn statement(query: &str) -> String {
    let mut found = String::with_capacity(query.len());
    let mut rest = query.trim().chars().peekable();
    while let Some(next) = rest.next() {
        let is_in_name = found.ends_with(|last: char| last.is_alphanumeric() || last == '_');
        let is_number = !is_in_name
            && (next.is_ascii_digit()
                || next == '$' && rest.peek().is_some_and(char::is_ascii_digit));
        if next == '\'' {
            rest.by_ref().find(|c| *c == '\'');
        } else if is_number {
            while rest.next_if(|c| c.is_ascii_digit() || *c == '.').is_some() {}
        } else {
            if !next.is_whitespace() {
                found.push(next);
            } else if !found.ends_with(' ') {
                found.push(' ');
            }
            continue;
        }
        match found.trim_end_matches([' ', ',']) {
            list if list.ends_with('?') => found.truncate(list.len()),
            _ => found.push('?'),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspection::{Backend, SessionId};

    fn session(pid: i32, application: &str, state: &str) -> Backend {
        Backend {
            id: SessionId { pid, started_us: 1 },
            application: application.into(),
            user: "bill".into(),
            state: state.into(),
            state_ms: Some(60_000),
            statement: statement("SELECT card FROM secrets"),
            ..Backend::default()
        }
    }

    #[test]
    fn a_selection_has_only_what_was_shown_and_still_matches() {
        let waits = Backend { protected: Some("it waits".into()), ..session(4, "billing", "idle") };
        let all = [
            session(1, "shop", "idle"),
            session(2, "billing", "idle"),
            session(3, "billing", "active"),
            waits,
        ];
        let groups = group(&all, Grouping::Application);
        let idle = groups[0].select(Grouping::Application, Some(Doing::Idle), WallTime(0));
        assert_eq!(idle.describe(idle.ids.len(), "session"), "1 idle session of billing");
        let later = WallTime(5_000);
        assert!(idle.includes(&all[1], later));
        for changed in [
            session(2, "billing", "active"),
            session(2, "shop", "idle"),
            session(5, "billing", "idle"),
            Backend { id: SessionId { pid: 2, started_us: 2 }, ..all[1].clone() },
            Backend { state_ms: Some(4_000), ..all[1].clone() },
        ] {
            assert!(!idle.includes(&changed, later), "{changed:?}");
        }
    }

    #[test]
    fn a_selection_by_statement_carries_no_query() {
        let all = [session(1, "shop", "active")];
        let selection =
            group(&all, Grouping::Statement)[0].select(Grouping::Statement, None, WallTime(0));
        assert!(selection.includes(&all[0], WallTime(9)));
        assert!(!serde_json::to_string(&selection).unwrap().contains("secrets"));
    }

    #[test]
    fn statements_that_differ_only_in_their_values_are_equal() {
        for query in [
            "SELECT a1 FROM t\n  WHERE b = 'it''s' AND c IN (1, 2.5,3) ",
            "SELECT a1 FROM t WHERE b = $1 AND c IN ($2)",
        ] {
            assert_eq!(statement(query), "SELECT a1 FROM t WHERE b = ? AND c IN (?)");
        }
    }
}
