//! Known bugs that tests inject to check that the simulator detects them. Outside tests,
//! [`planted`] is a constant `false`.

/// A bug that a test can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A former primary resumes regardless of data loss, and never learns that it had a successor.
    ReclaimsAtAnyLoss,
    /// A candidate gives up because of an assessment that outstanding grants would still improve.
    SettlesEarly,
    /// A node never releases an older epoch of its own after voting for another node.
    KeepsOldEpochs,
    /// A stopped former primary stays stopped, and cannot report the end of its WAL.
    StaysStopped,
    /// A restarted voter forgets that it may have granted a lease.
    NoBlackout,
    /// A grant leaves the old upstream connected.
    NoCut,
    /// The database is not stopped when the lease expires.
    NoFence,
    /// The guard keeps watching the server that it was started with.
    OldGuard,
    /// A server counts as stopped if no process is found by the path of its data directory.
    StoppedByPath,
    /// After a failed flush, data that can be read back is assumed to be durable.
    TrustsTheCache,
    /// A rogue primary is not stopped.
    LeavesRoguePrimaries,
    /// Positions count regardless of which data they belong to.
    NoMark,
    /// A timeline counts regardless of who created it.
    AnyTimeline,
    /// WAL on the same timeline counts regardless of its contents.
    AnyWal,
    /// The guard's deadline can only move later.
    GuardOnlyRises,
    /// A lease is renewed indefinitely without a guard.
    UnguardedForEver,
    /// The primary sends no durability warning when its commits are not replicated as configured.
    WarningForgotten,
    /// A claimant sends no durability warning with its claim.
    ClaimsWithoutWarning,
    /// A primary that learns of a newer winner keeps running and claims a higher epoch.
    HoldsOnOvertaken,
    /// A test write counts regardless of which command requested it, and when.
    AnyProof,
    /// A detached standby keeps restoring the old primary's WAL from the archive.
    ArchiveWhileCut,
    /// A phrase in the server log makes a standby discard its data.
    BelievesTheLog,
    /// Asynchronous commits count as replicated from the next epoch on.
    NothingInherited,
    /// Two processes with one identity both count.
    TwoSpeak,
    /// A voter whose store was restored from an older copy counts.
    RestoredCounts,
    /// A timeline is attributed to its epoch's winner without proof.
    UnprovedTimeline,
    /// A winner fetches WAL from its source without checking that the source still has the same
    /// data.
    FetchesAnything,
    /// A voter with a full disk continues as if its record had been saved.
    VotesUnsaved,
    /// A standby follows a winner that has less WAL than itself, and so acknowledges commits
    /// wrongly.
    FollowsAhead,
    /// Once applied, the synchronous set is never compared with the server's actual setting again.
    TrustsItsSetting,
    /// A paused server continues although only its own voter has granted the lease.
    ResumesWithoutLease,
    /// A voter supports a candidate as soon as a short lease ends, although the holder's host answers.
    ReplacesSlowHost,
    /// A voter that is itself cut off takes the holder's host for lost.
    ProbesWhileCutOff,
    /// A pause misses one of the server's processes.
    ChildEscapesPause,
}

#[cfg(any(test, feature = "testing"))]
impl Bug {
    /// All of them.
    pub const ALL: [Bug; 34] = [
        Bug::ReclaimsAtAnyLoss,
        Bug::SettlesEarly,
        Bug::KeepsOldEpochs,
        Bug::StaysStopped,
        Bug::NoBlackout,
        Bug::NoCut,
        Bug::NoFence,
        Bug::OldGuard,
        Bug::StoppedByPath,
        Bug::TrustsTheCache,
        Bug::LeavesRoguePrimaries,
        Bug::NoMark,
        Bug::AnyTimeline,
        Bug::AnyWal,
        Bug::GuardOnlyRises,
        Bug::UnguardedForEver,
        Bug::WarningForgotten,
        Bug::ClaimsWithoutWarning,
        Bug::HoldsOnOvertaken,
        Bug::AnyProof,
        Bug::ArchiveWhileCut,
        Bug::BelievesTheLog,
        Bug::NothingInherited,
        Bug::TwoSpeak,
        Bug::RestoredCounts,
        Bug::UnprovedTimeline,
        Bug::FetchesAnything,
        Bug::VotesUnsaved,
        Bug::FollowsAhead,
        Bug::TrustsItsSetting,
        Bug::ResumesWithoutLease,
        Bug::ReplacesSlowHost,
        Bug::ProbesWhileCutOff,
        Bug::ChildEscapesPause,
    ];
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Whether this bug is injected on the current thread.
#[cfg(any(test, feature = "testing"))]
pub fn planted(bug: Bug) -> bool {
    PLANTED.with(|p| p.get() == Some(bug))
}
/// Always `false` outside tests.
#[cfg(not(any(test, feature = "testing")))]
#[must_use]
pub const fn planted(_: Bug) -> bool {
    false
}

/// Injects a bug on this thread for the duration of `run`.
#[cfg(any(test, feature = "testing"))]
pub fn with<T>(bug: Bug, run: impl FnOnce() -> T) -> T {
    PLANTED.with(|p| p.set(Some(bug)));
    let result = run();
    PLANTED.with(|p| p.set(None));
    result
}
