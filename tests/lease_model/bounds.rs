//! Which events the model allows, how often, and which rule is deliberately broken.

/// A rule that is broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    None,
    /// Any majority is enough, regardless of which standbys acknowledged commits.
    MajorityIsEnough,
    /// A restarted voter assumes that it has granted no lease.
    NoBlackout,
    /// The primary counts its lease from the arrival of the reply.
    CountsFromAnswer,
    /// A grant leaves the upstream connected.
    NoCut,
    /// A reinstalled node votes under its old identity.
    ReinstalledVotes,
    /// A primary that sees a higher epoch gives up instead of bumping its epoch.
    NoEpochBump,
    /// A voter replies before its state is durable.
    RepliesBeforeDisk,
    /// A primary uses a new voter set before majorities of both sets have it.
    NewVotersAtOnce,
    /// A voter grants whatever voter set the claim carries.
    AnyVoterSet,
    /// The database uses a new synchronous set that voters were not told of.
    NoJointStage,
    /// Voters that two operators attested as powered off are running, partitioned from the others.
    AttestedLives,
    /// After an override, a claim assumes that the remaining voters know of every epoch since the
    /// last one they saw.
    OverrideKnowsAll,
    /// The joint stage ends before the new set has what the old one acknowledged.
    LeavesJointEarly,
    /// The database uses a fallback before a majority has stored it.
    FallsBackEarly,
    /// A primary without a guard renews its lease.
    UnguardedForEver,
    /// A restarted agent keeps its server running but stops updating the guard.
    ForgetsItsGuard,
    /// The guard kills just after the lease expires.
    GuardIsLate,
    /// After a failed write to its store, a voter trusts what it reads back.
    TrustsTheCache,
    /// A paused server continues as soon as its own voter has granted the lease.
    ResumesWithoutLease,
    /// A paused primary bumps its epoch although another node may have won one.
    BumpsPastWinner,
    /// One of a paused server's processes keeps running.
    ChildEscapes,
    /// The primary counts a short grant as a full one.
    CountsFullLease,
}

/// The initial cluster, and how often each event may happen.
#[derive(Clone, Debug)]
pub struct Bounds {
    pub mutant: Mutant,
    /// The initial number of voters.
    pub voters: usize,
    /// Nodes that may be added.
    pub non_members: usize,
    /// If nonzero, all voters but the first two and the last were added earlier, and this many (the
    /// last, then the second) missed that change.
    pub stale: usize,
    /// The second and the last voter are partitioned from the others.
    pub parted: bool,
    /// The primary's agent restarted while removing the last voter, and no other node knows of that
    /// change.
    pub resumed: bool,
    /// How many voters after the first are initially synchronous standbys; 0 means all.
    pub confirming: usize,
    /// A server whose lease lapses is paused instead of killed. A release stands for the kill at the pause's limit.
    pub rides_out: bool,
    /// The last renewal asks for half the lease.
    pub shortens: bool,
    /// The first tick and the last. The first grants end at tick 2.
    pub start: u64,
    pub time: u64,
    pub claims: u8,
    pub renewals: u8,
    pub writes: u8,
    pub crashes: u8,
    pub pauses: u8,
    pub releases: u8,
    pub reinstalls: u8,
    pub doubles: u8,
    /// Additions and removals of voters.
    pub changes: u8,
    /// Changes of the synchronous set.
    pub sync_changes: u8,
    /// How often a node without the lease may learn a peer's voter set.
    pub hears: u8,
    /// This many voters, the last ones, may lose power permanently. The others then remove them by
    /// override.
    pub gone: usize,
    /// Changes may also set how many standbys a commit waits for.
    pub resizes: bool,
    /// A change of the synchronous set is a fallback instead: to the other standbys, to none, or back. A
    /// candidate starts without the first primary in its set.
    pub falls_back: bool,
    /// Require that an epoch bump for a stranded voter is reachable.
    pub strands: bool,
    /// Agent crashes or restarts while the server keeps running.
    pub agent_crashes: u8,
    /// Guards that die and cannot be restarted. Never combined with an agent crash.
    pub guard_deaths: u8,
    /// Failed writes to a voter's store. The data may turn out to be lost or persisted.
    pub store_failures: u8,
}

pub const QUIET: Bounds = Bounds {
    mutant: Mutant::None,
    voters: 3,
    non_members: 0,
    stale: 0,
    parted: false,
    resumed: false,
    confirming: 0,
    rides_out: false,
    shortens: false,
    start: 0,
    time: 3,
    claims: 1,
    renewals: 1,
    writes: 1,
    crashes: 0,
    pauses: 0,
    releases: 0,
    reinstalls: 0,
    doubles: 0,
    changes: 0,
    sync_changes: 0,
    hears: 0,
    gone: 0,
    resizes: false,
    falls_back: false,
    strands: false,
    agent_crashes: 0,
    guard_deaths: 0,
    store_failures: 0,
};
