//! The parts of a cluster, and the table of findings. Among findings of one severity, the table's order is
//! the ranking. `health::causes` says which finding explains which. The brackets have what a finding keeps its node from
//! doing; see `model::ability`.
//!
//! The words are promised to users. `docs/reference/finding-codes.md` is generated from the table.

use super::DataEffect::{AtRisk, Backups};
use super::rule::{Rule, advice, critical, info, warning};
use crate::ability::Ability;
use crate::notification::EventKind::*;
use crate::writes::Writes::{Partly, Unknown};

macro_rules! parts {
    ($($name:ident $word:literal,)*) => {
        /// A source of evidence. Each that is configured has to answer.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Part { $($name,)* }

        impl Part {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            pub fn word(self) -> &'static str {
                match self { $(Self::$name => $word,)* }
            }
        }
    };
}

parts! {
    Primary "primary",
    Agents "agents",
    Nodes "nodes",
    Members "members",
    Replication "replication",
    Successors "successors",
    Routes "routes",
    Planes "planes",
    Store "store",
    Audit "audit",
    Archive "archive",
    Backups "backups",
    Jobs "jobs",
    Slots "slots",
    Links "links",
    Certificates "certificates",
    Disks "disks",
    Vitals "vitals",
    Configuration "configuration",
    Revisions "revisions",
    Probes "probes",
    Channels "channels",
    Residency "residency",
    Objectives "objectives",
    ErrorBudget "error_budget",
    Credentials "credentials",
}

impl Part {
    /// Whether its subjects are nodes, regions or the plane.
    pub fn is_of_hosts(self) -> bool {
        use Part::*;
        matches!(
            self,
            Agents
                | Nodes
                | Replication
                | Successors
                | Archive
                | Slots
                | Certificates
                | Disks
                | Vitals
                | Configuration
        )
    }
}

macro_rules! codes {
    ($($name:ident $word:literal $part:ident [$($ability:ident)*] => $rule:expr,)*) => {
        /// A kind of finding.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code { $($name,)* }

        impl Code {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            pub const WORDS: &[&str] = &[$($word),*];

            pub fn named(word: &str) -> Option<Self> {
                match word { $($word => Some(Self::$name),)* _ => None }
            }

            pub fn word(self) -> &'static str {
                match self { $(Self::$name => $word,)* }
            }

            pub fn part(self) -> Part {
                match self { $(Self::$name => Part::$part,)* }
            }

            /// What it keeps its node from doing until an operator acts.
            pub fn keeps_from(self) -> &'static [Ability] {
                match self { $(Self::$name => &[$(Ability::$ability),*],)* }
            }

            pub fn rule(self) -> &'static Rule {
                match self { $(Self::$name => &const { $rule },)* }
            }
        }
    };
}

codes! {
    PlanRunning "plan_running" Primary [] => info("a planned change is in progress", "wait for it to end").engine(),
    SecondWriter "second_writer" Primary [] =>
        critical("a server on {} accepts writes without the lease", "stop that server on {}").writes(Unknown).data(AtRisk),
    PromotionReplaying "promotion_replaying" Primary [] =>
        info("{} replays WAL before it accepts writes", "wait for the replay on {}"),
    ClusterEmptied "cluster_emptied" Primary [] =>
        critical("every node has lost its data and its vote", "mount the nodes' volumes, or restore a backup with quorate init --from-backup").data(AtRisk),
    NoQuorum "no_quorum" Primary [] => critical("too few voters are reachable", "bring the voters back").blocks(),
    PrimaryFailed "primary_failed" Primary [Promote] => critical("primary {} has failed", "fail over, or bring {} back").failure(),
    NoPrimary "no_primary" Primary [] => critical("there is no primary", "take the first recovery option of quorate why"),
    NotAdopted "not_adopted" Primary [Promote Follow Acknowledge] =>
        critical("{} is not adopted yet", "run quorate adopt on {}").unknown().writes(Unknown).blocks(),
    PrimaryUnknown "primary_unknown" Primary [] =>
        critical("it is unknown whether there is a primary", "bring the nodes or the network back").unknown().writes(Unknown),
    PrimarySuspect "primary_suspect" Primary [] =>
        warning("primary {} may have failed", "wait for the verdict of the observers").unknown().writes(Unknown).engine(),
    VolumeFrozen "volume_frozen" Disks [Restart Promote Follow Acknowledge] =>
        warning("a volume of {} completes no write", "thaw or repair that volume on {}").weakens().incident(),
    DiskSlow "disk_slow" Disks [] => warning("a disk of {} is slow", "check that disk on {}").weakens().incident(),
    CommitsBlocked "commits_blocked" Primary [] => critical("commits on {} wait for a standby", "bring a standby back"),
    StandbyLacking "standby_lacking" Primary [] =>
        critical("{} lacks a synchronous standby, so its commits wait", "bring a standby back, or change synchronous_standby_names").beyond_engine(),
    Wraparound "wraparound" Primary [Serve] =>
        critical("{} refuses writes to avoid transaction id wraparound", "run VACUUM in every database").beyond_engine(),
    WritesRefused "writes_refused" Primary [Serve] =>
        critical("{} refuses writes", "remove the cause in the server's message").beyond_engine(),
    WritesOverdue "writes_overdue" Primary [] =>
        critical("commits on {} do not complete", "see what the sessions of {} wait for").beyond_engine().symptom(),
    SomeWritesRefused "some_writes_refused" Primary [Serve] =>
        warning("{} refuses some writes", "remove the cause in the server's message").writes(Partly),
    DatabaseReadOnly "database_read_only" Primary [] =>
        warning("database {} is read-only", "reset default_transaction_read_only for {}").writes(Partly).engine(),
    ConnectionsFull "connections_full" Primary [] =>
        warning("{} has no free connection for new clients", "close idle sessions on {}, or raise max_connections").writes(Partly).engine(),
    CommitsSlow "commits_slow" Primary [] =>
        warning("commits on {} wait for a slow standby", "check the standbys' replay, disks and network").writes(Unknown).engine().symptom(),
    LoadShed "load_shed" Primary [] => warning("part of the load is not served", "bring a node back, or add capacity").writes(Partly).engine(),
    DiskFull "disk_full" Disks [Restart Promote Follow Acknowledge] =>
        warning("the disk of {} is full", "free disk space on {}").writes(Unknown).engine().alerts(LowDiskSpace),

    NoPlane "no_plane" Planes [] =>
        warning("no control plane is reachable, so there is no failover", "start the control plane, or repair the network to it").blocks(),
    EtcdUnwritable "etcd_unwritable" Store [] =>
        warning("etcd refuses writes, so there is no failover", "repair etcd; see quorate store status").blocks().incident(),
    StoreFailing "store_failing" Store [] =>
        warning("the plane cannot record decisions", "repair the disk of the plane's state directory").blocks().incident(),
    SupervisorSilent "supervisor_silent" Members [] =>
        critical("{} does not answer", "check {}, and the network to it").unknown().writes(Unknown),

    RegionLost "region_lost" Agents [Restart Promote Follow Acknowledge] => warning("{} is lost", "bring {} back").weakens().engine(),
    Flapping "flapping" Nodes [] => warning("{} keeps failing", "check the network and the logs of {}").weakens().incident().symptom(),
    AgentUnreadable "agent_unreadable" Agents [Promote] =>
        warning("the plane cannot read the reports of {}", "run compatible releases on {} and the plane").weakens().engine(),
    AgentSilent "agent_silent" Agents [Restart Promote Follow] =>
        warning("the agent of {} is silent; its server still streams", "start the agent on {}").weakens().engine().failure(),
    NodeDown "node_down" Agents [Restart Promote Follow Acknowledge] => warning("{} is down", "bring {} back").weakens().engine().failure(),
    NodeUnreachable "node_unreachable" Agents [] =>
        warning("{} is unreachable", "check the host of {}, and the network to it").unknown().weakens().engine().failure(),
    AgentDuplicated "agent_duplicated" Agents [] =>
        warning("two agents report as {}", "stop the clone of {}").data(AtRisk).engine(),
    Partitioned "partitioned" Replication [Acknowledge] =>
        warning("{} cannot reach the primary", "repair the network from {} to the primary").weakens().engine().failure(),
    DataCorrupt "data_corrupt" Nodes [Serve] => warning("{} has damaged pages", "rebuild {}").weakens().incident(),
    FullSyncLoop "full_sync_loop" Nodes [Promote Follow Acknowledge] =>
        warning("the full synchronisation of {} keeps starting over", "raise client-output-buffer-limit on the primary").weakens().engine(),
    RecoveryFailing "recovery_failing" Nodes [Restart Promote Follow Acknowledge] =>
        warning("{} fails to recover", "remove that cause on {}; its agent keeps trying").weakens().engine(),
    RecoveryStalled "recovery_stalled" Nodes [Promote Follow Acknowledge] =>
        warning("the recovery of {} shows no progress", "read the server's and the agent's logs on {}").weakens().engine().symptom(),
    ServerDown "server_down" Nodes [] =>
        warning("the server of {} is stopped", "read the server's log on {} if its agent does not restart it").weakens().engine().failure(),
    ServerHung "server_hung" Nodes [Promote Follow Acknowledge] =>
        warning("the server of {} does not respond", "check the disk and the load of {}").weakens().engine().failure(),
    ScriptBusy "script_busy" Nodes [Promote Follow] =>
        warning("Redis on {} is busy with a script", "kill the script on {}").engine(),
    ServerCrashes "server_crashes" Nodes [] =>
        info("a server process on {} has crashed again", "read the server's log on {}, which has the statement"),
    ServerBusy "server_busy" Nodes [] =>
        warning("the server of {} is too busy to answer in time", "find the expensive queries on {}; a failover would only move them").engine(),
    ServerUnhealthy "server_unhealthy" Nodes [] => warning("{} is unhealthy", "read the agent's log on {}").weakens().engine(),
    CannotVote "cannot_vote" Nodes [Promote Follow] =>
        warning("{} cannot save its votes", "make the state directory of {} writable").weakens().engine(),
    NotProtectedYet "not_protected_yet" Replication [] =>
        warning("no protection yet: only {} has the data", "wait for a standby to catch up").data(AtRisk).blocks().engine(),
    ServerRecovering "server_recovering" Nodes [] => warning("{} is recovering", "wait for {} to recover").weakens().engine().failure(),
    ServerUnchecked "server_unchecked" Nodes [] =>
        warning("the server of {} is not checked yet", "wait for its agent").unknown().engine(),
    PrivilegeMissing "privilege_missing" Members [] =>
        warning("the role may not read the statistics of {}", "grant it pg_monitor").unknown(),
    SupervisorWarning "supervisor_warning" Members [] => warning("{} reports a problem", "check {}").weakens().engine(),
    MemberUnhealthy "member_unhealthy" Members [] =>
        warning("member {} is unhealthy", "read the logs of {}").weakens().engine().failure(),
    SourceSilent "source_silent" Members [] =>
        warning("standby leader {} is not known to receive WAL", "check the source cluster, and the server's log on {}").unknown().incident(),
    ReplayBlocked "replay_blocked" Replication [] => warning("replay is blocked on {}", "unblock replay on {}").weakens().engine(),
    NotStreaming "not_streaming" Replication [Acknowledge] =>
        warning("{} is not streaming", "restart the server of {}").weakens().engine().failure(),
    ReplayStalled "replay_stalled" Replication [Promote] =>
        warning("replay stands still on {}", "check the disk and the server's log on {}").weakens().incident().symptom(),
    StandbyLagging "standby_lagging" Replication [] =>
        warning("{} lags by more than max_lag_bytes", "check the network, the disk and the load of {}").weakens().after(30),
    LagUnknown "lag_unknown" Replication [] => warning("the lag of {} is unknown", "read the agent's log on {}").unknown().after(30),

    RouteFailed "route_failed" Routes [] =>
        warning("route {} has failed", "start or repair route {}").writes(Partly).alerts(WritesFailing).failure(),
    RoutePaused "route_paused" Routes [] =>
        warning("route {} is paused", "resume PgBouncer ({})").writes(Partly).alerts(WritesFailing),
    RouteUntested "route_untested" Routes [] =>
        warning("route {} is not tested", "check route {}, and its agents").unknown().writes(Unknown),
    DiversionBlocked "diversion_blocked" Routes [] =>
        warning("the automatic diversion is blocked", "if the region is lost, run quorate link divert --no-drain"),
    PoolerLookupBroken "pooler_lookup_broken" Routes [] =>
        warning("PgBouncer cannot log clients in to {}", "run quorate install /etc/quorate on the primary's host").writes(Partly).alerts(WritesFailing),
    RouteWarning "route_warning" Routes [] => warning("route {} does not work for all clients", "correct route {}").engine(),

    LockWaits "lock_waits" Primary [] =>
        warning("sessions on {} wait for a lock", "end the transaction that holds it").after(5).incident(),
    ClientsFailing "clients_failing" Primary [] =>
        warning("clients of {} keep getting an error", "read the server's log on {}").incident(),
    ErrorsRising "errors_rising" Vitals [] =>
        warning("clients of {} get more errors than usual", "read the error and its statement on {}").incident(),
    StatementsSlow "statements_slow" Vitals [] =>
        warning("a statement on {} has become slow", "check its plan; a failover would not help").incident(),
    PoolWaiting "pool_waiting" Vitals [] =>
        warning("clients of route {} wait for a connection", "end slow transactions, or raise the pool size of route {}").writes(Partly),
    WritesUntested "writes_untested" Primary [] =>
        warning("no test write has completed on {} lately", "read the agent's log on {} if this lasts").unknown().writes(Unknown).after(5),
    ReadsBlocked "reads_blocked" Vitals [] =>
        warning("sessions on standby {} wait for a lock", "end the transaction that holds an exclusive lock on the primary"),
    ProtectionReduced "protection_reduced" Replication [] =>
        warning("commits on {} have less protection than configured", "bring the standbys back").data(AtRisk).engine(),
    DurabilityWarning "durability_warning" Replication [] =>
        warning("{} may acknowledge commits that no standby has", "undo any setting that the warning names, and get the standbys streaming").data(AtRisk).engine(),
    SharesWrong "shares_wrong" Primary [] => warning("the traffic shares are not as configured", "see quorate why").engine(),
    NoSuccessor "no_successor" Successors [] => warning("no standby could take over from {}", "see quorate why").blocks().engine(),
    OtherManager "other_manager" Successors [Promote] =>
        warning("another failover tool watches {}", "remove the cluster from that tool").blocks().engine(),
    SuccessorUnfit "successor_unfit" Successors [Serve] =>
        warning("{} could not serve as primary", "remove the obstacle on {}").weakens().engine(),
    AccessRulesStale "access_rules_stale" Configuration [Serve] =>
        warning("pg_hba.conf on {} does not follow cluster.yaml", "remove the cause on {}; its agent tries again").weakens(),
    EncryptionBlocked "encryption_blocked" Configuration [] =>
        warning("TLS between {} and the other servers is not ready", "remove the cause on {}; its agent tries again").after(10),
    ReplicationPlain "replication_plain" Configuration [] =>
        warning("replication from {} is not encrypted", "set replication_tls: true in cluster.yaml, and run quorate config apply"),
    PasswordsWithoutTls "passwords_without_tls" Configuration [] =>
        warning("cluster.yaml admits every role from everywhere without TLS", "change that pg_hba rule to hostssl, or name a network, and run quorate config apply"),
    PoolerAccessGap "pooler_access_gap" Routes [] =>
        warning("route {} does not follow pg_hba.conf", "run quorate install /etc/quorate on each host of route {}").after(10),
    PoolerLeaksSessions "pooler_leaks_sessions" Routes [] =>
        warning("clients of route {} inherit each other's sessions", "set reset_sessions in route {}").after(10),
    PoolerUnverified "pooler_unverified" Routes [] =>
        warning("route {} does not verify the server", "set verify_server in route {}").after(30),
    PasswordStale "password_stale" Configuration [Follow] =>
        warning("a password on {} may be out of date", "check its source; {} uses the last value meanwhile"),
    ApprovalsIgnored "approvals_ignored" Store [] =>
        warning("a misnamed file of roles and approvals is not read", "name it rbac.yaml, and run quorate config apply"),
    SecretUnreadable "secret_unreadable" Store [] =>
        warning("the plane cannot read a secret that it needs to start", "check its source before the plane restarts"),
    EstimateExceeded "estimate_exceeded" Successors [] =>
        warning("the lag is not known to be within accept_estimated_loss", "check the standbys' lag, and see quorate why").data(AtRisk).blocks().after(5),
    SuccessorDiffers "successor_differs" Successors [Serve] =>
        warning("{} lacks what the primary has", "configure {} like the primary, and reload").weakens(),
    PrimaryDiffers "primary_differs" Successors [Serve] =>
        warning("primary {} locks out clients that the former one admitted", "configure {} like the former primary"),
    VotersDiffer "voters_differ" Nodes [] =>
        warning("the voters differ from cluster.yaml", "add or remove the voter with quorate node").engine(),
    NotVoting "not_voting" Nodes [Promote Follow Acknowledge] => info("{} is not a voter", "add {} with quorate node add, or readmit it if it was reinstalled").weakens(),
    DiskLow "disk_low" Disks [] => warning("{} is low on disk space", "free disk space on {}").engine().alerts(LowDiskSpace),
    DiskFilling "disk_filling" Disks [] => warning("the disk of {} is nearly full", "free disk space on {}"),
    WraparoundNear "wraparound_near" Vitals [] =>
        warning("{} is running out of transaction ids", "run VACUUM in every database"),
    SequenceFilling "sequence_filling" Vitals [] =>
        warning("a sequence on {} is running out", "change that sequence and its column to bigint, or raise its limit"),
    MemoryFilling "memory_filling" Vitals [] =>
        warning("Redis on {} is near its maxmemory", "raise maxmemory on every node"),
    ConnectionsFilling "connections_filling" Vitals [] =>
        warning("{} has few free connections", "close idle sessions on {}, or raise max_connections").after(30),
    IdleTransactions "idle_transactions" Vitals [] =>
        info("sessions on {} are idle in a transaction", "end the idle transactions on {}"),
    Overloaded "overloaded" Vitals [] => warning("{} is overloaded", "find the expensive queries or processes on {}"),
    CollationDiffers "collation_differs" Nodes [Serve] =>
        warning("{} has other collation versions than its indexes were built with", "give {} the primary's C library and ICU").weakens(),
    ArchiveFailing "archive_failing" Archive [] =>
        warning("WAL archiving is failing on {}", "repair the archive or archive_command on {}").data(Backups).after(15).incident().failure(),
    ArchiveBacklog "archive_backlog" Archive [] =>
        warning("WAL of {} is not archived yet", "repair archive_command on {}").data(Backups).after(60),
    ArchiveGaps "archive_gaps" Archive [] =>
        info("the archive lacks timeline history files", "set restore_command on {}").data(Backups),
    AuditBroken "audit_broken" Audit [] =>
        warning("the audit log does not verify", "run quorate audit verify").alerts_as(AuditBroken, "plane"),
    AuditUnchecked "audit_unchecked" Audit [] =>
        warning("the audit log is not verified", "check the plane's store if this lasts").unknown(),
    ResidencyViolation "residency_violation" Residency [] =>
        warning("data is kept where its class forbids it", "move the copy, or change the residency rules").alerts_as(ResidencyViolation, "cluster"),
    PrimaryMisplaced "primary_misplaced" Residency [] =>
        warning("primary {} violates data residency", "switch over to an allowed region").engine(),
    CertificateExpiring "certificate_expiring" Certificates [] =>
        warning("a certificate of {} expires soon", "renew the certificate of {}; see `quorate pki renew --all`").engine().alerts(CertificateExpiry),
    ClockSkew "clock_skew" Agents [] => warning("the clock of {} differs from the plane's", "check NTP on {}").weakens().engine(),
    DnsFailing "dns_failing" Agents [] => warning("DNS lookups are slow or fail on {}", "check the name servers of {}").engine(),
    BackupFailed "backup_failed" Backups [] =>
        warning("a backup or its verification has failed", "remove the cause, and run it again").data(Backups).recorded(),
    BackupTooOld "backup_too_old" Backups [] =>
        warning("the backups are missing, damaged or too old", "take a backup").data(Backups).alerts_as(BackupTooOld, "cluster"),
    BackupUnknown "backup_unknown" Backups [] =>
        warning("no agent has read the backup repository lately", "check pgBackRest on the primary if this lasts").unknown(),
    ArchiveEndUnknown "archive_end_unknown" Backups [] =>
        warning("it is not known how far the WAL is archived", "run SELECT pg_switch_wal() on the primary").unknown().after(300),
    SlotLost "slot_lost" Slots [] => warning("a slot on {} has lost its WAL", "reinitialise its consumer, and drop the slot"),
    SlotAbandoned "slot_abandoned" Slots [] =>
        warning("an inactive slot retains WAL on {}", "start its consumer, or drop the slot").after(60),
    SlotLagging "slot_lagging" Vitals [] =>
        warning("an active slot retains much WAL on {}", "let its consumer confirm what it has read").after(60),
    SubscriptionDown "subscription_down" Vitals [] =>
        warning("a subscription on {} does not run", "read the server's log on {} for its error").after(15),
    SlotBlocksVacuum "slot_blocks_vacuum" Slots [] => warning("a slot on {} holds back VACUUM", "drop the slot on {}").engine(),
    SlotNotCopied "slot_not_copied" Slots [Serve] =>
        warning("{} has no copy of a logical slot", "see the logical slots in the manual if this lasts").weakens().engine(),
    SlotLeftBehind "slot_left_behind" Slots [] =>
        warning("a role change lost a logical slot", "set its consumer up again, then run quorate reset-limits").engine(),
    LinkSlotAtRisk "link_slot_at_risk" Links [] =>
        warning("link {} is losing its slot", "start its subscription, or create the link again").alerts(LinkUnhealthy).after(5),
    LinkTooSlow "link_too_slow" Links [] =>
        warning("link {} cannot keep up", "commit less often, or give the subscriber faster storage").alerts(LinkUnhealthy).listed(),
    LinkUnhealthy "link_unhealthy" Links [] =>
        warning("link {} is not streaming properly", "see quorate link status").alerts(LinkUnhealthy).listed().failure(),
    LinkUnknown "link_unknown" Links [] =>
        warning("the state of link {} is unknown", "check the primaries of both clusters").unknown().alerts(LinkUnhealthy).listed(),
    PeerDiffers "peer_differs" Links [] =>
        warning("linked cluster {} has other access rules or settings", "configure this cluster and {} alike").after(30),
    LinkCopying "link_copying" Links [] => warning("link {} is making its first copy", "wait for the copy").recorded(),
    LinkConflicts "link_conflicts" Links [] =>
        info("link {} has new conflicts", "let only one cluster write each row").alerts(LinkConflict),
    RevisionBehind "revision_behind" Revisions [] =>
        warning("{} does not run the newest revision", "see quorate config history").alerts_as(ConfigurationDrift, "revision").listed().after(10),
    RevocationMissed "revocation_missed" Revisions [] =>
        warning("{} still admits revoked certificates", "if this lasts, repeat quorate pki revoke").after(10),
    ConfigurationDrift "configuration_drift" Configuration [] =>
        warning("a critical setting differs between hosts", "see quorate config drift").alerts_as(ConfigurationDrift, "cluster").listed().after(10),
    SettingsLacking "settings_lacking" Configuration [Serve] =>
        warning("{} lacks the cluster's settings", "see quorate settings show").alerts_as(ConfigurationDrift, "settings").listed(),
    IdentityDiffers "identity_differs" Credentials [] =>
        warning("the certificate of {} has another subject", "correct certificate_dn in allowlist.yaml").alerts(ConfigurationDrift).listed(),
    ConfigurationInvalid "configuration_invalid" Configuration [Restart Follow] =>
        warning("a configuration file of {} has an error", "correct that line, then reload").weakens(),
    PrimaryWithOnlyPlane "primary_with_only_plane" Planes [] =>
        warning("primary {} shares its host with the only plane", "switch over, or run more planes").weakens(),
    PlaneCertificateExpiring "plane_certificate_expiring" Planes [] =>
        warning("a certificate of plane {} expires soon", "renew the certificates of {}; see `quorate pki renew --all`").alerts(CertificateExpiry),
    StandbyPlaneUnready "standby_plane_unready" Planes [] =>
        warning("plane {} cannot take over", "see quorate store status").weakens().alerts_as(PlaneProblem, "standby").listed(),
    EtcdSpace "etcd_space" Store [] =>
        warning("etcd is nearly full", "defragment etcd, or raise its quota").alerts_as(PlaneProblem, "etcd space").listed(),
    EtcdUncompacted "etcd_uncompacted" Store [] =>
        warning("etcd cannot be compacted", "start etcd with --auto-compaction-retention, and set store.etcd.compact to false").alerts_as(PlaneProblem, "etcd compaction").listed(),
    RegionalFailoverUnhealthy "regional_failover_unhealthy" Objectives [] =>
        warning("applications fail after the failover between regions", "repair them, or switch back").alerts_as(RegionalFailoverUnhealthy, "cluster").listed(),
    ResilienceLost "resilience_lost" Objectives [] =>
        warning("the policy's survive is not met", "see quorate resilience").weakens().alerts_as(ResilienceLost, "cluster").listed().after(5),
    RpoExceeded "rpo_exceeded" Objectives [] =>
        warning("a failover may lose more than rpo_target_ms", "check the standbys' lag").data(AtRisk).alerts_as(RpoExceeded, "cluster").listed().after(5),
    EvacuationAdvised "evacuation_advised" Objectives [] =>
        warning("region {} is unhealthy, and has the primary", "evacuate {}").after(10),
    JobFailed "job_failed" Jobs [] => warning("job {} has failed", "remove the cause, and run job {} again").recorded(),
    ProbeFailing "probe_failing" Probes [] => warning("probe {} fails", "check the service behind probe {}").alerts(ProbeFailing).failure(),
    ProbeSlow "probe_slow" Probes [] =>
        warning("probe {} exceeds its latency budget", "check the service behind probe {}").alerts(LatencyBudgetExhausted),
    ChannelFailing "channel_failing" Channels [] => warning("channel {} cannot deliver", "see quorate notify status").after(30),
    ErrorBudgetExhausted "error_budget_exhausted" ErrorBudget [] =>
        advice("the error budget is exhausted", "postpone planned changes").alerts_as(ErrorBudgetExhausted, "cluster"),
    NotChecked "not_checked" Agents [] => warning("{} has not been checked lately", "read the logs if this lasts").unknown(),
    ClusterDegraded "cluster_degraded" Primary [] => warning("the engine reports another problem", "see quorate why").engine().symptom(),

    FailoverHeld "failover_held" Successors [] => info("automatic failover is on hold", "end the hold when the work is done").blocks(),
    NodeDrained "node_drained" Nodes [Promote] => info("{} is drained", "undrain {} when the work is done").weakens(),
    ClientsDiverted "clients_diverted" Routes [] => info("clients are diverted to {}", "return them with quorate link divert --back"),
    RolloutFailed "rollout_failed" Primary [] => info("the rollout was rolled back", "remove the cause, and start it again").recorded(),
    RestartPending "restart_pending" Configuration [] => info("the server of {} needs a restart", "restart the server of {}"),
    ReloadPending "reload_pending" Configuration [] => info("{} has changed files that are not applied", "reload them on {}"),
    LibrariesMissing "libraries_missing" Configuration [Serve] => info("{} lacks libraries that functions need", "install them on {}"),
    UnloggedKept "unlogged_kept" Disks [] =>
        info("{} has the only copy of emptied unlogged tables", "see quorate diverged-wal list on {}; recover them, or prune the copy"),
    DivergedWalKept "diverged_wal_kept" Disks [] => info("{} keeps much diverged WAL", "see quorate diverged-wal list, and prune it"),
    RepeatedRefusals "repeated_refusals" Credentials [] =>
        info("requests of {} keep being refused", "see quorate audit").alerts(RepeatedRefusals),
    TablesUnlinked "tables_unlinked" Links [] =>
        advice("an active-active database has tables that are not linked", "add them to the link's tables or local_tables"),
    SettingUnsafe "setting_unsafe" Vitals [] => advice("a setting that protects the data is off on {}", "turn it on"),
    KeyOld "key_old" Credentials [] => advice("the {} is due for rotation", "replace it").alerts(KeyRotationDue),
    ChannelUntested "channel_untested" Channels [] => advice("channel {} has delivered nothing yet", "run quorate notify test {}"),
    TooManyClusters "too_many_clusters" Planes [] =>
        advice("the plane has more clusters than are known to work", "move some to another plane"),
    SinglePlane "single_plane" Planes [] => advice("there is one control plane", "run a second one, with etcd"),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Span;
    use crate::finding::{Alert, Answer};
    use crate::notification::Severity;

    const HEADING: &str = "# Finding codes\n";

    fn row(code: Code) -> String {
        let rule = code.rule();
        let notes = [
            Some(rule.severity.word()),
            (rule.grace > Span::ZERO).then(|| format!("after {} s", rule.grace.as_millis() / 1000)),
            (rule.answer == Answer::Unknown).then(|| "unknown".into()),
            (rule.is_incident && rule.severity > Severity::Info).then(|| "incident".into()),
            rule.effect.is_vital().then(|| "vital".into()),
        ];
        let notes = Vec::from_iter(notes.into_iter().flatten()).join(", ");
        let event = match rule.alert {
            Alert::Own(kind, _) => format!("`{}`", kind.word()),
            Alert::General | Alert::Recorded => String::new(),
        };
        let [summary, remedy] = [rule.summary, rule.remedy].map(|text| text.replace("{}", "X"));
        format!("| `{}` | {summary} | {remedy} | {notes} | {event} |\n", code.word())
    }

    /// `UPDATE_GOLDEN=1` writes the table again.
    #[test]
    fn the_manual_has_the_table() {
        let path = "../../docs/reference/finding-codes.md";
        let stored = std::fs::read_to_string(path).unwrap();
        let (start, _) =
            stored.split_once("| Code |").filter(|_| stored.contains(HEADING)).unwrap();
        let rows = String::from_iter(Code::ALL.iter().copied().map(row));
        let page = format!(
            "{start}| Code | Meaning | Remedy | Severity | Own event |\n|---|---|---|---|---|\n{rows}"
        );
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        assert!(std::fs::read_to_string(path).unwrap() == page, "{path}: set UPDATE_GOLDEN=1");
    }
}
