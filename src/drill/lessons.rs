//! What the drill `random` teaches about each incident: its cause, the clue to it, and its remedy.

use quorate_model::staged_incident::Incident;

/// A remedy that does not help, and why.
pub(super) type Mistake = (&'static str, &'static str);

/// What the incidents that are easily confused have in common.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    WritesFail,
    ClientsWait,
    StandbyUnfit,
    RedisFails,
}

pub(super) struct Lesson {
    /// `None` for a cause that is only offered as an answer.
    pub(super) incident: Option<Incident>,
    pub(super) symptom: Symptom,
    pub(super) cause: &'static str,
    /// What shows this cause, as a clause.
    pub(super) clue: &'static str,
    pub(super) remedy: &'static str,
    pub(super) mistakes: &'static [Mistake],
}

const SWITCH_OVER: Mistake = (
    "Switch over to a standby",
    "A switchover interrupts every client, and does not remove the cause",
);
const RESTART: Mistake = (
    "Restart the primary",
    "A restart interrupts every client, and nothing keeps the cause from returning",
);
const REBUILD: Mistake = ("Rebuild the standby", "Its data is sound, and a new copy takes long");
const TERMINATE_WAITERS: Mistake =
    ("Terminate the sessions that wait", "They are the victims, and the next ones would wait too");
const RAISE_POOL: Mistake =
    ("Raise the size of the pool", "More connections would not remove the cause");
const RELOAD: Mistake =
    ("Reload the configuration", "The setting is stored, so a reload only applies it again");

const fn answer(symptom: Symptom, cause: &'static str, clue: &'static str) -> Lesson {
    Lesson { incident: None, symptom, cause, clue, remedy: "", mistakes: &[] }
}

#[rustfmt::skip]
pub(super) const LESSONS: &[Lesson] = &[
    Lesson {
        incident: Some(Incident::ReadOnly),
        symptom: Symptom::WritesFail,
        cause: "A setting makes the whole server read-only",
        clue: "the log has a change of default_transaction_read_only, and every write is refused at once",
        remedy: "Reset the server's read-only default",
        mistakes: &[SWITCH_OVER, RELOAD, ("Restart the primary", "The setting is stored, and survives a restart")],
    },
    Lesson {
        incident: Some(Incident::ReadOnlyDatabase),
        symptom: Symptom::WritesFail,
        cause: "A setting makes one database read-only",
        clue: "the test write succeeds and commits go on, so only some writes are refused",
        remedy: "Reset that database's read-only default",
        mistakes: &[RELOAD, RESTART, ("Switch over to a standby", "The setting is in the catalog, so every standby has it too")],
    },
    Lesson {
        incident: Some(Incident::Hang),
        symptom: Symptom::WritesFail,
        cause: "The primary's server hangs",
        clue: "the agent reports, but its server answers no query",
        remedy: "Fail over to a standby that has every commit",
        mistakes: &[
            ("Terminate the oldest session", "A server that answers no query cannot end a session"),
            ("Fail over, and accept data loss", "A synchronous standby has every commit, so no loss has to be accepted"),
            ("Rebuild a standby", "The standbys are sound, and one of them is needed now"),
        ],
    },
    answer(Symptom::WritesFail, "Transaction ids have run out", "the log warns of wraparound"),
    Lesson {
        incident: Some(Incident::LockQueue),
        symptom: Symptom::ClientsWait,
        cause: "An open transaction holds a lock",
        clue: "Activity has one idle session at the root of a lock tree",
        remedy: "Terminate the session that holds the lock",
        mistakes: &[TERMINATE_WAITERS, SWITCH_OVER, RESTART],
    },
    Lesson {
        incident: Some(Incident::PreparedTransaction),
        symptom: Symptom::ClientsWait,
        cause: "A prepared transaction holds a lock",
        clue: "Activity has sessions that wait for a lock, and a prepared transaction that blocks them",
        remedy: "Finish it as its coordinator has decided",
        mistakes: &[
            TERMINATE_WAITERS,
            ("Switch over to a standby", "A prepared transaction is replicated, and keeps its locks there"),
            ("Restart the primary", "A prepared transaction survives a restart, with its locks"),
        ],
    },
    Lesson {
        incident: Some(Incident::ConnectionLeak),
        symptom: Symptom::ClientsWait,
        cause: "An application leaks connections",
        clue: "Activity has one application with nearly every connection, all of them idle",
        remedy: "Terminate that application's idle sessions",
        mistakes: &[SWITCH_OVER, RESTART, ("Raise max_connections", "That needs a restart, and the leak would take those too")],
    },
    Lesson {
        incident: Some(Incident::IdleTransactions),
        symptom: Symptom::ClientsWait,
        cause: "Idle transactions fill the pool",
        clue: "Activity has as many sessions idle in a transaction as the pool has connections",
        remedy: "Terminate the idle transactions",
        mistakes: &[RAISE_POOL, SWITCH_OVER, ("Resume PgBouncer", "It is not paused; its connections are in use")],
    },
    Lesson {
        incident: Some(Incident::PausedPooler),
        symptom: Symptom::ClientsWait,
        cause: "PgBouncer was left paused",
        clue: "the route takes no writes, while the server commits and has no session of the pool",
        remedy: "Resume PgBouncer",
        mistakes: &[RAISE_POOL, SWITCH_OVER, RESTART],
    },
    Lesson {
        incident: Some(Incident::ReplayConflict),
        symptom: Symptom::StandbyUnfit,
        cause: "A query holds up a standby's replay",
        clue: "the standby's lag grows, and its Activity has an old open transaction",
        remedy: "Terminate that session on the standby",
        mistakes: &[REBUILD, SWITCH_OVER, ("Resume replay", "Replay is not paused; it waits for that session's lock")],
    },
    Lesson {
        incident: Some(Incident::PausedReplay),
        symptom: Symptom::StandbyUnfit,
        cause: "A standby's replay was paused by hand",
        clue: "the standby's lag grows, and its log says that recovery has paused",
        remedy: "Resume replay",
        mistakes: &[REBUILD, SWITCH_OVER, ("Terminate the standby's sessions", "No session holds up its replay")],
    },
    Lesson {
        incident: Some(Incident::CorruptPage),
        symptom: Symptom::StandbyUnfit,
        cause: "A page of a standby is damaged",
        clue: "the standby keeps up, but its log has a failed page checksum",
        remedy: "Rebuild the standby",
        mistakes: &[
            ("Restart the standby", "The damage is on its disk, and survives a restart"),
            ("Switch over to that standby", "Its damaged page would then be the primary's"),
            ("Restore the cluster from a backup", "The primary is sound, and a restore discards later commits"),
        ],
    },
    answer(Symptom::StandbyUnfit, "A standby cannot log in to the primary", "the standby does not stream, and its log has a refused login"),
    Lesson {
        incident: Some(Incident::EndlessScript),
        symptom: Symptom::RedisFails,
        cause: "A script keeps Redis busy",
        clue: "the log reports a slow script, and every command gets BUSY",
        remedy: "Kill the script",
        mistakes: &[
            ("Fail over, and accept data loss", "That may lose writes, and killing a script that has not written loses none"),
            ("Restart Redis", "That loses what is only in memory"),
            ("Raise maxmemory", "Memory is not short"),
        ],
    },
    answer(Symptom::RedisFails, "Redis has reached maxmemory", "writes get OOM, while reads work"),
    answer(Symptom::RedisFails, "Redis has reached maxclients", "new clients are refused, while connected ones work"),
    answer(Symptom::RedisFails, "Redis cannot write its snapshot", "writes get MISCONF, and the log has a failed save"),
];
