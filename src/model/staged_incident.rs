//! The incidents that a lab can stage, for the demo and the drills.

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Incident {
    /// Kill the server.
    Crash,
    /// Turn on default_transaction_read_only.
    ReadOnly,
    /// Create a slot that has no consumer, and write 160 MiB of WAL.
    AbandonedSlot,
    /// Misspell a setting, and kill the server.
    WrongSetting,
    /// Block a standby's replay with a query; lasts until that is ended.
    ReplayConflict,
    /// Make twelve inserts wait for a lock; lasts until its session is ended.
    LockQueue,
    /// Run sixty expensive queries; lasts until they are ended.
    QueryStorm,
    /// Reach the transaction id limit behind an open transaction; lasts until that is ended.
    Wraparound,
    /// Damage a page on disk, and read it.
    CorruptPage,
    /// Fill Redis up to a maxmemory that evicts nothing.
    FullRedis,
    /// Make one database read-only by default.
    ReadOnlyDatabase,
    /// Pause a standby's replay.
    PausedReplay,
    /// Make inserts wait for a prepared transaction; needs max_prepared_transactions.
    PreparedTransaction,
    /// Take every connection, and leave it idle; lasts until those sessions are ended.
    ConnectionLeak,
    /// Fill PgBouncer's pool with idle transactions; lasts until they are ended.
    IdleTransactions,
    /// Pause PgBouncer.
    PausedPooler,
    /// Run a Redis script that never ends.
    EndlessScript,
    /// Freeze the server.
    Hang,
}

impl Incident {
    /// Those that a lab of PostgreSQL can have. The first six end without a shell.
    pub const OF_POSTGRES: [Self; 10] = {
        use Incident::*;
        [
            LockQueue,
            Crash,
            ReadOnly,
            ReplayConflict,
            CorruptPage,
            ConnectionLeak,
            AbandonedSlot,
            QueryStorm,
            WrongSetting,
            Wraparound,
        ]
    };

    pub fn title(self) -> &'static str {
        match self {
            Self::Crash => "The primary crashes",
            Self::ReadOnly => "A setting makes the primary read-only",
            Self::AbandonedSlot => "An abandoned slot retains WAL (shows after a minute)",
            Self::WrongSetting => "A misspelt setting stops a standby (needs a shell)",
            Self::ReplayConflict => "A query holds up a standby",
            Self::LockQueue => "An idle transaction blocks inserts",
            Self::QueryStorm => "Expensive queries use every CPU (needs psql)",
            Self::Wraparound => "Transaction ids run out (needs psql)",
            Self::CorruptPage => "A page checksum fails",
            Self::FullRedis => "Redis reaches maxmemory",
            Self::ReadOnlyDatabase => "A setting makes one database read-only",
            Self::PausedReplay => "A standby's replay is paused",
            Self::PreparedTransaction => "A prepared transaction blocks inserts",
            Self::ConnectionLeak => "An application leaks connections",
            Self::IdleTransactions => "Idle transactions fill the pool",
            Self::PausedPooler => "PgBouncer is left paused",
            Self::EndlessScript => "A Redis script never ends",
            Self::Hang => "The primary hangs",
        }
    }
}
