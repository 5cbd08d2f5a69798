//! Vitals: a closed list of figures about a node's work and resources. They explain and forecast, and no
//! decision depends on them. A value that cannot be read is absent, never zero.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Span;
use crate::sessions::Owner;

/// How often an agent collects them.
pub const INTERVAL: Span = Span::secs(5);
/// From this latency of the test write, the subject of `RedisCommands` is the slowest command.
pub const SLOW_REPLY_US: u64 = 100_000;
/// The most values of one vital, such as slots or volumes.
const LABELS_MAX: usize = 16;

/// How a vital appears in the metrics.
#[derive(Clone, Copy)]
pub struct Metric {
    pub name: &'static str,
    /// The label that tells its values apart; empty if it has one value.
    pub label: &'static str,
    /// The vital's units in one of the metric's.
    pub divisor: u32,
    pub help: &'static str,
}

macro_rules! vitals {
    ($($name:ident $key:literal $metric:literal / $divisor:literal $label:literal $help:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Vital { $($name,)* }

        impl Vital {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The fields of `vitals` in a runbook's condition.
            pub const FIELDS: &[&str] = &["id", $($key),*];

            pub fn key(self) -> &'static str {
                match self { $(Self::$name => $key,)* }
            }

            pub fn metric(self) -> Metric {
                match self {
                    $(Self::$name => Metric {
                        name: concat!("quorate_vital_", $metric),
                        label: $label,
                        divisor: $divisor,
                        help: $help,
                    },)*
                }
            }
        }
    };
}

vitals! {
    Commits "commits_per_second" "commit_rate" / 1 "" "Commits a second, without the agent's own.",
    Rollbacks "rollbacks_per_second" "rollback_rate" / 1 "" "Rollbacks a second.",
    StatementTime "statement_time_us" "statement_seconds" / 1_000_000 "" "The mean time of clients' statements. Without pg_stat_statements, that of their transactions.",
    Errors "errors_per_second" "error_rate" / 1 "" "Errors that clients get a second.",
    SlowStatement "slow_statement_us" "slow_statement_seconds" / 1_000_000 "" "The mean time of the statement that has become slow.",
    SlowStatementUsual "slow_statement_usual_us" "slow_statement_usual_seconds" / 1_000_000 "" "Its mean time before that.",
    SlowStatementLoad "slow_statement_sessions" "slow_statement_sessions" / 1 "" "How many sessions run it, on average.",
    ErrorJump "rising_errors_per_second" "rising_error_rate" / 1 "" "The rate of the error that has become frequent.",
    TestWrite "test_write_us" "test_write_seconds" / 1_000_000 "" "How long the last test write took, or the current one has waited.",
    Sessions "sessions" "sessions" / 1 "state" "Client sessions, without the agent's own.",
    Connections "connections" "connections" / 1 "" "Client sessions, with the agent's own.",
    LargestGroup "largest_group" "largest_group_sessions" / 1 "state" "The most sessions of one application and user. An idle transaction counts after 5 s.",
    IoWaits "io_waits" "io_waits" / 1 "" "Sessions that wait for I/O.",
    SessionLimit "session_limit" "session_limit" / 1 "" "The connections that ordinary roles may use.",
    OldestTransaction "oldest_transaction_ms" "oldest_transaction_seconds" / 1_000 "" "The age of the oldest open transaction.",
    LockWaits "lock_waits" "lock_waits" / 1 "" "Sessions that wait for a lock.",
    LongestLockWait "longest_lock_wait_ms" "longest_lock_wait_seconds" / 1_000 "" "The age of the oldest of their statements.",
    OldestPrepared "oldest_prepared_ms" "oldest_prepared_seconds" / 1_000 "" "The age of the oldest prepared transaction.",
    TransactionAge "transaction_age" "transaction_age" / 1 "" "Transactions since the oldest unfrozen one.",
    MultixactAge "multixact_age" "multixact_age" / 1 "" "Multixacts since the oldest unfrozen one.",
    SlotAge "slot_age" "slot_age" / 1 "" "Transactions since the oldest that a replication slot holds.",
    SequenceUsed "sequence_used" "sequence_used" / 1 "sequence" "The values that one of the fullest sequences has used.",
    SequenceLimit "sequence_limit" "sequence_limit" / 1 "sequence" "The values that it and its column allow.",
    SettingOff "setting_off" "setting_off" / 1 "setting" "1 if a setting that protects the data is off.",
    SubscriptionDown "subscription_down" "subscription_down" / 1 "subscription" "1 if an enabled subscription receives nothing.",
    ChecksumFailures "checksum_failures" "checksum_failures" / 1 "" "Failed page checksums since the statistics were reset.",
    WalRate "wal_bytes_per_second" "wal_rate_bytes" / 1 "" "WAL written or received a second.",
    WalLimit "max_wal_bytes" "max_wal_bytes" / 1 "" "max_wal_size.",
    SlotWal "slot_wal_bytes" "slot_wal_bytes" / 1 "slot" "WAL that a replication slot retains.",
    ArchiveWal "archive_wal_bytes" "archive_wal_bytes" / 1 "" "WAL that waits to be archived.",
    ReplayLeft "replay_left_bytes" "replay_left_bytes" / 1 "" "WAL that is received and not replayed.",
    ReplayRate "replay_bytes_per_second" "replay_rate_bytes" / 1 "" "WAL replayed a second.",
    CpuPressure "cpu_pressure_percent" "cpu_pressure_ratio" / 100 "" "The share of the last 10 s in which a task waited for a CPU.",
    CpuQueue "runnable_per_cpu" "runnable_per_cpu" / 1 "" "Runnable tasks for each CPU.",
    MemoryPressure "memory_pressure_percent" "memory_pressure_ratio" / 100 "" "The share of the last 10 s in which a task waited for memory.",
    IoPressure "io_pressure_percent" "io_pressure_ratio" / 100 "" "The share of the last 10 s in which a task waited for I/O.",
    FreeBytes "free_bytes" "free_bytes" / 1 "volume" "Free space.",
    UsedBytes "used_bytes" "used_bytes" / 1 "volume" "Used space.",
    FreeInodes "free_inodes" "free_inodes" / 1 "volume" "Free inodes.",
    UsedInodes "used_inodes" "used_inodes" / 1 "volume" "Used inodes.",
    PoolActive "pool_active_clients" "pool_active_clients" / 1 "route" "PgBouncer's clients that do not wait.",
    PoolWaiting "pool_waiting_clients" "pool_waiting_clients" / 1 "route" "PgBouncer's clients that wait for a server connection.",
    PoolServers "pool_active_servers" "pool_active_servers" / 1 "route" "PgBouncer's server connections that a client holds.",
    PoolWait "pool_longest_wait_ms" "pool_longest_wait_seconds" / 1_000 "route" "The longest of those waits.",
    RedisCommands "redis_commands_per_second" "redis_command_rate" / 1 "" "Commands a second.",
    RedisMemory "redis_memory_bytes" "redis_memory_bytes" / 1 "" "The memory that counts against maxmemory.",
    RedisMemoryLimit "redis_memory_limit_bytes" "redis_memory_limit_bytes" / 1 "" "maxmemory, if it is set.",
    RedisClientMemory "redis_client_memory_bytes" "redis_client_memory_bytes" / 1 "" "The memory that clients' buffers take.",
    RedisKeys "redis_keys" "redis_keys" / 1 "" "Keys in all databases.",
    RedisExpiringKeys "redis_expiring_keys" "redis_expiring_keys" / 1 "" "Those that have an expiry.",
    RedisEvictions "redis_evictions" "redis_evictions" / 1 "" "Keys evicted since Redis started.",
    RedisErrors "redis_errors" "redis_errors" / 1 "error" "Error replies since Redis started.",
    RedisRefused "redis_refused_connections" "redis_refused_connections" / 1 "" "Connections refused since Redis started.",
    RedisFullSyncs "redis_full_syncs" "redis_full_syncs" / 1 "" "Full synchronisations that Redis has served since it started.",
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    One(u64),
    Each(BTreeMap<String, u64>),
}

/// One node's vitals at one moment. They are stored by key, so that a later agent may send more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// What a value belongs to, such as the database with the highest age.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    subjects: BTreeMap<String, String>,
    #[serde(flatten)]
    pub values: BTreeMap<String, Value>,
}

impl Vitals {
    pub fn set(&mut self, vital: Vital, value: Option<u64>) {
        self.values.extend(value.map(|value| (vital.key().into(), Value::One(value))));
    }

    /// Sets the first values of a vital that has several.
    pub fn set_each(&mut self, vital: Vital, all: impl IntoIterator<Item = (String, u64)>) {
        let all = BTreeMap::from_iter(all.into_iter().take(LABELS_MAX));
        self.values.extend((!all.is_empty()).then(|| (vital.key().into(), Value::Each(all))));
    }

    pub fn name(&mut self, vital: Vital, subject: Option<String>) {
        self.subjects.extend(subject.map(|subject| (vital.key().into(), subject)));
    }

    /// Each value with its label, which is empty if there is only one.
    pub fn each(&self, vital: Vital) -> impl Iterator<Item = (&str, u64)> {
        let (one, each) = match self.values.get(vital.key()) {
            Some(Value::One(value)) => (Some(("", *value)), None),
            Some(Value::Each(all)) => (None, Some(all)),
            None => (None, None),
        };
        let each = each.into_iter().flatten().map(|(label, value)| (label.as_str(), *value));
        one.into_iter().chain(each).take(LABELS_MAX)
    }

    pub fn get(&self, vital: Vital) -> Option<u64> {
        self.of(vital, "")
    }

    pub fn of(&self, vital: Vital, label: &str) -> Option<u64> {
        self.each(vital).find(|(own, _)| *own == label).map(|(_, value)| value)
    }

    pub fn sum(&self, vital: Vital) -> Option<u64> {
        self.each(vital).map(|(_, value)| value).reduce(u64::saturating_add)
    }

    pub fn largest(&self, vital: Vital) -> Option<(&str, u64)> {
        self.each(vital).max_by_key(|(_, value)| *value)
    }

    /// How full the fullest volume is.
    pub fn disk_percent(&self) -> Option<u64> {
        let of = |(path, used): (&str, u64)| {
            Some(percent(used, used.saturating_add(self.of(Vital::FreeBytes, path)?)))
        };
        self.each(Vital::UsedBytes).filter_map(of).max()
    }

    /// Names the application and the user of `LargestGroup` in one state.
    pub fn name_group(&mut self, state: &str, Owner { application, user }: Owner) {
        self.subjects.extend(group_keys(state).into_iter().zip([application, user]));
    }

    /// The application and user with the most sessions in `state`, and their number.
    pub fn largest_group(&self, state: &str) -> Option<(Owner, u64)> {
        let [application, user] = group_keys(state).map(|key| self.subjects.get(&key).cloned());
        Some((
            Owner { application: application?, user: user? },
            self.of(Vital::LargestGroup, state)?,
        ))
    }

    /// How many of the connections that ordinary roles may use are taken, and how many there are.
    pub fn connections(&self) -> Option<(u64, u64)> {
        // An older agent does not count its own.
        let used = self.get(Vital::Connections).or_else(|| Some(self.sum(Vital::Sessions)? + 4))?;
        self.get(Vital::SessionLimit).map(|limit| (used.min(limit), limit))
    }

    pub fn subject(&self, vital: Vital) -> Option<&str> {
        self.subjects.get(vital.key()).map(String::as_str)
    }
}

fn group_keys(state: &str) -> [String; 2] {
    ["application", "user"].map(|name| format!("{}.{state}.{name}", Vital::LargestGroup.key()))
}

/// Whether Redis can keep making room under this `maxmemory-policy`. A volatile one evicts only keys that expire.
pub fn can_evict(policy: &str, keys: u64, expiring: u64) -> bool {
    policy.starts_with("allkeys") || policy.starts_with("volatile") && percent(expiring, keys) >= 10
}

/// `used` as a percentage of `limit`, rounded down.
pub fn percent(used: u64, limit: u64) -> u64 {
    (u128::from(used) * 100 / u128::from(limit.max(1))).try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unread_value_is_absent_and_a_later_releases_is_kept() {
        let mut vitals = Vitals::default();
        vitals.set(Vital::Commits, None);
        vitals.set(Vital::Rollbacks, Some(0));
        vitals.set_each(Vital::SlotWal, (0..99).map(|number| (format!("s{number}"), number)));
        assert_eq!([Vital::Commits, Vital::Rollbacks].map(|one| vitals.get(one)), [None, Some(0)]);
        assert_eq!(vitals.largest(Vital::SlotWal), Some(("s15", 15)));
        let text = r#"{"subjects":{"transaction_age":"shop"},"later":1,"sessions":{"idle":2}}"#;
        let read: Vitals = serde_json::from_str(text).unwrap();
        assert_eq!(read.subject(Vital::TransactionAge), Some("shop"));
        assert_eq!(serde_json::to_string(&read).unwrap(), text);
    }

    #[test]
    fn the_manual_lists_every_vital() {
        let page = std::fs::read_to_string("../../docs/reference/findings.md").unwrap();
        for vital in Vital::ALL {
            assert!(page.contains(&format!("`{}`", vital.key())), "{vital:?}");
        }
    }
}
