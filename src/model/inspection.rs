//! A look inside one node: its sessions, logs and slots, and the interventions that follow from it.
//!
//! Query text and logs can hold personal data and passwords. So an `Inquiry` goes from the user straight
//! to the agent, and the plane never sees the answer. An `Intervention` goes through the plane, which
//! records it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::WallTime;
use crate::sessions::{self, Doing, Grouping, Member, MemberId};

/// The most sessions, clients or slots in one answer.
pub const ROWS_MAX: usize = 1_000;
/// The most prepared transactions in one answer.
const PREPARED_MAX: usize = 100;
/// The most lines of a log in one answer.
pub const LINES_MAX: usize = 500;
/// A longer query or line is cut to this many characters.
pub const CHARS_MAX: usize = 1_000;
/// The host of a client without one.
pub(crate) const LOCAL: &str = "local socket";

/// A question to an agent about its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inquiry {
    /// PostgreSQL's sessions.
    Activity,
    /// Redis's clients and slow log.
    Clients,
    /// PostgreSQL's busiest statements, and its errors.
    Statements,
    /// The same for Redis.
    Commands,
    /// PostgreSQL's slots and archiver.
    Replication,
    /// The last lines of a log that have every word of the filter.
    Log(LogSource, String),
    /// The same after a rotation, for the `origin` of an earlier answer.
    RotatedLog(String, String),
    /// What `Activity` would list of this, if it had no limits.
    FindInActivity(Sought),
    /// The same for `Clients`.
    FindInClients(Sought),
}

/// What a remedy names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sought {
    /// A session, by its pid.
    Session(i32),
    /// Sessions or clients.
    Group(GroupName),
    /// A prepared transaction, by its gid.
    Prepared(String),
    /// The connection limit of a role.
    Role(String),
}

/// The members of one group, or those of them that are in one state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupName {
    pub by: Grouping,
    pub labels: [String; 2],
    pub doing: Option<Doing>,
}

impl Sought {
    pub fn includes(&self, member: &impl Member) -> bool {
        match self {
            Self::Session(pid) => member.member_id().0 == i64::from(*pid),
            Self::Group(GroupName { by, labels, doing }) => {
                member.labels(*by) == *labels && doing.is_none_or(|doing| member.doing() == doing)
            }
            Self::Prepared(_) | Self::Role(_) => false,
        }
    }
}

impl Inspection {
    /// The inquiry that finds `sought`, if this answer may have left some of it out.
    pub fn search_for(&self, sought: &Sought) -> Option<Inquiry> {
        match self {
            Self::Activity(found) => {
                let is_cut = match sought {
                    Sought::Session(_) | Sought::Group(_) => found.omitted > 0,
                    Sought::Prepared(_) => found.prepared.len() >= PREPARED_MAX,
                    Sought::Role(_) => found.limits.len() >= ROWS_MAX,
                };
                is_cut.then(|| Inquiry::FindInActivity(sought.clone()))
            }
            // A server always has the agent's own connection.
            Self::Clients(found) => (found.clients.is_empty() || found.clients.len() >= ROWS_MAX)
                .then(|| Inquiry::FindInClients(sought.clone())),
            _ => None,
        }
    }
}

/// One of a node's logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogSource {
    /// That of PostgreSQL, or of Redis on a node without PostgreSQL.
    Server,
    /// That of Redis.
    Redis,
    /// The agent's own, since it started.
    Agent,
}

/// The answer to the [`Inquiry`] of the same name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inspection {
    Activity(Activity),
    Clients(Clients),
    Statements(crate::statements::Statements),
    Replication(Replication),
    Log(LogTail),
}

/// The sessions of a PostgreSQL server at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// By the server's clock.
    pub at: WallTime,
    pub connections: u64,
    pub max_connections: u64,
    /// The connections that ordinary roles may use.
    pub session_limit: Option<u64>,
    /// Commits and rollbacks since the statistics were reset.
    pub transactions: u64,
    /// Computed by the client, from two answers.
    pub transactions_per_second: Option<u64>,
    /// The sessions beyond [`ROWS_MAX`]. Idle ones are left out first.
    pub omitted: u64,
    pub sessions: Vec<Backend>,
    /// Those that block the most come first.
    pub prepared: Vec<Prepared>,
    pub limits: Vec<RoleLimit>,
}

/// One row of `pg_prepared_xacts`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Prepared {
    pub gid: String,
    /// Tells apart the transactions that have had this gid.
    pub xid: u64,
    pub owner: String,
    pub database: String,
    pub age_ms: u64,
    /// How many sessions wait for an object that it has locked; also 0 if the locks could not be read in time.
    pub blocks: u64,
}

/// The connection limit of a role that has one. As in PostgreSQL, -1 is no limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RoleLimit {
    pub role: String,
    pub limit: i32,
    /// What an undo returns to; `None` unless quorate has set the limit.
    pub former: Option<i32>,
}

/// How far an index build or a vacuum is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    pub command: String,
    pub phase: String,
    /// Of that phase; `None` if it counts nothing.
    pub percent: Option<u64>,
}

/// Identifies a session, because a pid alone is reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionId {
    pub pid: i32,
    /// `backend_start`, in microseconds since 1970.
    pub started_us: i64,
}

/// One row of `pg_stat_activity`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backend {
    #[serde(flatten)]
    pub id: SessionId,
    pub user: String,
    pub database: String,
    pub application: String,
    pub client: String,
    pub state: String,
    pub wait_event_type: String,
    pub wait_event: String,
    pub transaction_ms: Option<u64>,
    /// How long it has been in its state.
    pub state_ms: Option<u64>,
    pub query: String,
    /// The query without its values. The reader fills it in.
    #[serde(skip)]
    pub statement: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// A prepared transaction is pid 0.
    pub blocked_by: Vec<i32>,
    /// Why it may not be terminated.
    pub protected: Option<String>,
    /// Its level in the tree of who blocks whom, and the number of sessions below it.
    pub depth: usize,
    pub blocks: usize,
}

impl Backend {
    pub fn status(&self) -> &str {
        match (&*self.wait_event_type, &*self.wait_event) {
            ("Lock", _) => "waiting for a lock",
            (_, "SyncRep") => "waiting for standby",
            _ => &self.state,
        }
    }

    pub fn is_replication(&self) -> bool {
        self.protected.is_some() && self.query.starts_with("START_REPLICATION")
    }

    /// Its pid, indented as a node of the tree.
    pub fn branch(&self) -> String {
        match self.depth {
            0 => self.id.pid.to_string(),
            depth => format!("{}└ {}", " ".repeat(depth.min(3) - 1), self.id.pid),
        }
    }
}

impl Member for Backend {
    fn member_id(&self) -> MemberId {
        (self.id.pid.into(), self.id.started_us)
    }

    fn labels(&self, by: Grouping) -> [&str; 2] {
        match by {
            Grouping::Application => [&self.application, &self.user],
            Grouping::Client if self.client.is_empty() => [LOCAL, &self.user],
            Grouping::Client => [&self.client, &self.user],
            Grouping::Wait => [&self.wait_event_type, &self.wait_event],
            Grouping::Statement => [&self.statement, ""],
        }
    }

    fn doing(&self) -> Doing {
        match (&*self.wait_event_type, &*self.wait_event, &*self.state) {
            ("Lock", ..) => Doing::LockWait,
            (_, "SyncRep", _) => Doing::StandbyWait,
            ("IO", ..) => Doing::IoWait,
            (.., "idle") => Doing::Idle,
            (.., state) if state.starts_with("idle in") => Doing::IdleInTransaction,
            _ => Doing::Running,
        }
    }

    fn age_ms(&self) -> Option<u64> {
        self.transaction_ms.or(self.state_ms)
    }

    fn unchanged_ms(&self) -> u64 {
        self.state_ms.unwrap_or(0)
    }

    fn protection(&self) -> Option<&str> {
        self.protected.as_deref()
    }
}

/// Puts each waiting session below one that blocks it, and the largest trees first.
pub fn lock_tree(sessions: Vec<Backend>) -> Vec<Backend> {
    let index: BTreeMap<i32, usize> = sessions.iter().map(|one| one.id.pid).zip(0..).collect();
    let mut parents = vec![None; sessions.len()];
    let path = |parents: &[Option<usize>], at: usize| {
        Vec::from_iter(std::iter::successors(Some(at), |at| parents[*at]))
    };
    for (at, session) in sessions.iter().enumerate() {
        let blockers = session.blocked_by.iter().filter_map(|pid| index.get(pid).copied());
        // A deadlock is a cycle. One who has the lock comes before one who is ahead in its queue.
        parents[at] = blockers
            .filter(|by| !path(&parents, *by).contains(&at))
            .min_by_key(|by| sessions[*by].blocked_by.len());
    }
    let paths = Vec::from_iter((0..sessions.len()).map(|at| path(&parents, at)));
    let mut blocks = vec![0; sessions.len()];
    paths.iter().flat_map(|path| &path[1..]).for_each(|above| blocks[*above] += 1);
    let rank = |at: &usize| (std::cmp::Reverse(blocks[*at]), *at);
    let placed = sessions.into_iter().zip(&paths).map(|(session, path)| {
        (
            Vec::from_iter(path.iter().rev().map(rank)),
            Backend { depth: path.len() - 1, blocks: blocks[path[0]], ..session },
        )
    });
    BTreeMap::from_iter(placed).into_values().collect()
}

impl Activity {
    pub fn only(mut self, sought: &Sought) -> Self {
        self.sessions.retain(|one| sought.includes(one));
        self.prepared.retain(|one| matches!(sought, Sought::Prepared(gid) if *gid == one.gid));
        self.limits.retain(|one| matches!(sought, Sought::Role(role) if *role == one.role));
        self
    }

    /// Cuts the lists to the limits of one answer.
    pub fn shortened(mut self) -> Self {
        self.omitted += self.sessions.len().saturating_sub(ROWS_MAX) as u64;
        self.sessions.truncate(ROWS_MAX);
        self.prepared.truncate(PREPARED_MAX);
        self.limits.truncate(ROWS_MAX);
        self
    }

    /// Whether there were too many waiting sessions to look up every blocker.
    pub fn lacks_blockers(&self) -> bool {
        self.sessions.iter().any(|one| one.wait_event_type == "Lock" && one.blocked_by.is_empty())
    }

    pub fn derive_statements(&mut self) {
        self.sessions.iter_mut().for_each(|one| one.statement = sessions::statement(&one.query));
    }

    pub fn limit_of(&self, role: &str) -> i32 {
        self.limits.iter().find(|one| one.role == role).map_or(-1, |one| one.limit)
    }

    pub fn measure_rate(&mut self, earlier: &Self) {
        let count = self.transactions.checked_sub(earlier.transactions);
        self.transactions_per_second = count.and_then(|count| {
            count.saturating_mul(1_000).checked_div(earlier.at.until(self.at).as_millis())
        });
    }

    pub fn oldest_transaction(&self) -> Option<(i32, u64)> {
        self.sessions
            .iter()
            .filter_map(|one| Some((one.id.pid, one.transaction_ms?)))
            .max_by_key(|(_, ms)| *ms)
    }
}

/// The clients and the slow log of a Redis server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Clients {
    /// By the agent's clock.
    #[serde(default)]
    pub at: WallTime,
    pub connections: u64,
    pub commands_per_second: u64,
    pub clients: Vec<RedisClient>,
    /// Newest first.
    pub slow_log: Vec<SlowCommand>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RedisClient {
    pub id: u64,
    pub address: String,
    pub user: String,
    pub name: String,
    pub idle_s: u64,
    pub command: String,
    /// As in `CLIENT LIST`.
    #[serde(default)]
    pub flags: String,
    /// Why it may not be disconnected.
    #[serde(default)]
    pub protected: Option<String>,
}

impl Member for RedisClient {
    fn member_id(&self) -> MemberId {
        (self.id.cast_signed(), 0)
    }

    fn labels(&self, by: Grouping) -> [&str; 2] {
        match by {
            Grouping::Application => [&self.name, &self.user],
            Grouping::Client if self.flags.contains('U') => [LOCAL, &self.user],
            Grouping::Client => {
                [self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host), &self.user]
            }
            Grouping::Wait | Grouping::Statement => [&self.command, ""],
        }
    }

    fn doing(&self) -> Doing {
        match self.idle_s {
            // A subscriber waits for messages.
            _ if self.flags.contains(['b', 'P']) => Doing::Blocked,
            0 => Doing::Running,
            _ if self.flags.contains('x') => Doing::IdleInTransaction,
            _ => Doing::Idle,
        }
    }

    fn age_ms(&self) -> Option<u64> {
        Some(self.idle_s.saturating_mul(1_000))
    }

    fn unchanged_ms(&self) -> u64 {
        self.idle_s.saturating_add(1).saturating_mul(1_000)
    }

    fn protection(&self) -> Option<&str> {
        self.protected.as_deref()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SlowCommand {
    pub id: u64,
    pub at: WallTime,
    pub duration_us: u64,
    pub command: String,
}

/// The replication slots and the archiver of a PostgreSQL server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Replication {
    pub slots: Vec<Slot>,
    /// Whether `archive_mode` makes this server archive in its current role.
    pub archives: bool,
    pub files_waiting: u64,
    pub last_archived: Option<(String, WallTime)>,
    pub last_failed: Option<(String, WallTime)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Slot {
    pub name: String,
    pub kind: String,
    pub active: bool,
    pub wal_status: String,
    pub retained_bytes: Option<u64>,
}

/// The end of a log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LogTail {
    /// The file, or the agent's process.
    pub origin: String,
    /// The positions that were searched: bytes of a file, or numbers of the agent's lines.
    pub searched: std::ops::Range<u64>,
    /// Each line with its position, oldest first.
    pub lines: Vec<(u64, String)>,
    /// Tells apart the files that have had this name; 0 if it is unknown.
    #[serde(default)]
    pub inode: u64,
    /// For a rotated file: whether others came between it and the current one.
    #[serde(default)]
    pub precedes_gap: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(waits: &[(i32, &[i32])]) -> Vec<(i32, usize, usize)> {
        let session = |(pid, by): &(i32, &[i32])| Backend {
            id: SessionId { pid: *pid, started_us: 0 },
            blocked_by: by.to_vec(),
            ..Backend::default()
        };
        lock_tree(waits.iter().map(session).collect())
            .iter()
            .map(|one| (one.id.pid, one.depth, one.blocks))
            .collect()
    }

    #[test]
    fn waiters_are_below_the_session_that_has_the_lock() {
        let found = tree(&[(1, &[]), (2, &[3, 4]), (3, &[4]), (4, &[]), (5, &[3]), (6, &[0])]);
        assert_eq!(found, [(4, 0, 3), (3, 1, 1), (5, 2, 0), (2, 1, 0), (1, 0, 0), (6, 0, 0)]);
    }

    #[test]
    fn a_deadlock_hides_no_session() {
        assert_eq!(tree(&[(1, &[2]), (2, &[1]), (3, &[3])]), [(2, 0, 1), (1, 1, 0), (3, 0, 0)]);
    }

    #[test]
    fn the_rate_is_unknown_after_the_statistics_were_reset() {
        let at =
            |ms, transactions| Activity { at: WallTime(ms), transactions, ..Activity::default() };
        for (mut later, rate) in
            [(at(2_000, 700), Some(100)), (at(2_000, 3), None), (at(0, 500), None)]
        {
            later.measure_rate(&at(0, 500));
            assert_eq!(later.transactions_per_second, rate);
        }
    }
}
