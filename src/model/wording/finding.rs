//! The result of a check: the measured value, the requirement, and what would make it pass.

use serde::{Deserialize, Serialize};

use super::{joined, score};
use crate::constraints::{AutomationOff, Promotion, Window};
use crate::loss::LossAssessment;
use crate::observation::{Blocked, Certificate, ResourceState};
use crate::plan::{Check, Word};
use crate::readiness::Held;
use crate::state::{Drained, Verdict};
use crate::topology::Strategy;
use crate::{DataFault, NodeId, Span, WallTime};

names! {
    /// The name of a check.
    CheckName {
        HoldsData = "holds data",
        LastSeen = "heard" as "last seen",
        Verdict = "verdict" as "state",
        Drained = "drained",
        PromotionRule = "promotion rule",
        Residency = "residency",
        Database = "database",
        Data = "data",
        Votes = "votes",
        Timeline = "timeline",
        Lag = "lag",
        Replays = "replays",
        Settings = "settings",
        Libraries = "libraries",
        Configuration = "configuration",
        Writes = "writes",
        Connections = "connections",
        Guard = "guard",
        Certificate = "certificate",
        Disk = "disk",
        Version = "version",
        Health = "health",
        Followed = "followed",
        CrashLoop = "crash loop",
        Refusals = "refusals",
        Vacant = "nobody holds the role" as "no primary",
        Installation = "installation",
        Quorum = "quorum",
        Window = "maintenance window",
        Strategy = "strategy",
        Automation = "automation",
        Fleet = "fleet",
        MinHealthy = "min_healthy_nodes",
        Cooldown = "cooldown",
        Rate = "max_failovers_per_hour",
        Incumbent = "incumbent" as "former primary",
        Loss = "loss",
        Supervisor = "supervisor",
        Synced = "synced",
        Redis = "redis",
        Prepared = "prepared",
    }
}

/// Free and required disk space in one directory, in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    /// Free bytes; `None` if unknown.
    pub free: Option<u64>,
    /// Required free bytes.
    pub needed: u64,
    /// The directory's purpose and path; `None` if an older agent did not report them.
    pub folder: Option<(String, String)>,
}

impl Space {
    /// The free space, as text.
    pub fn found(&self) -> String {
        match (self.free.map(|free| free >> 20), &self.folder) {
            (None, _) => "unknown".into(),
            (Some(free), None) => format!("{free} MiB free"),
            (Some(free), Some((what, path))) => format!("{free} MiB free for {what} in {path}"),
        }
    }
    /// The required space, as text.
    pub fn wanted(&self) -> String {
        format!("{} MiB free", self.needed >> 20)
    }
}

use CheckName as N;

worded! {
    /// The result of one check. Sizes are in bytes, scores in thousandths. The requirement is shown
    /// after "needs", and the remedy after "until".
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    Finding -> Check {
        // Checks of a candidate.
        Witness => check_of(N::HoldsData, "no", "a data node", "a data node is chosen (a witness has no data)"),
        #[serde(rename = "not_looked_at")]
        NotChecked => check_of(N::HoldsData, "unknown", "data", "the agent has inspected the data directory"),
        Empty =>
            check_of(N::HoldsData, "no: empty, never cloned", "data", "the node is cloned from a primary"),
        HoldsData => check_of(N::HoldsData, "yes", "data", ""),
        #[serde(rename = "heard")]
        LastSeen => check_of(N::LastSeen, RECENT_REPORT, RECENT_REPORT, ""),
        Silent { age: Option<Span> } => check_of(
            N::LastSeen,
            or(age.map(|age| format!("{age} ago")), "never"),
            RECENT_REPORT,
            "the agent reports again",
        ),
        Verdict { verdict: Verdict } =>
            check_of(N::Verdict, verdict.word(), "healthy or degraded", "the node recovers"),
        Drained { node: NodeId, drained: Drained } => check_of(
            N::Drained,
            format!("by {} since {}: {}", drained.by, drained.at.clock(), drained.reason),
            "an undrained node",
            format!("quorate node undrain {node}"),
        ),
        PromotionRule { rule: Promotion, reason: Option<String>, until: Option<WallTime> } => check_of(
            N::PromotionRule,
            or(reason.as_ref().map(|reason| format!("{} ({reason})", rule.word())), rule.word()),
            "a rule other than must_not",
            or(until.map(|at| format!("the rule expires at {}", at.rfc3339())), "the policy changes"),
        ),
        Resides { region: String, classes: Vec<String>, transfers: Vec<String> } => check_of(
            N::Residency,
            if transfers.is_empty() { region.clone() } else { transfers.join("; ") },
            classes.join(", "),
            "",
        ),
        MustNotReside { class: String, region: String, allowed: Vec<String> } => check_of(
            N::Residency,
            format!("{class} in {region}"),
            format!("{class}: {}", allowed.join(", ")),
            format!("{class} has a transfer exception to {region}, or another target is chosen"),
        ),
        Database { state: ResourceState, may_write: bool } => check_of(
            N::Database,
            state.word(),
            if *may_write { "standby or primary" } else { "standby" },
            "the server runs as a standby",
        ),
        Data { fault: DataFault } => check_of(
            N::Data,
            fault.to_string(),
            "an intact copy of the cluster's data",
            "the node is rewound or cloned from the primary",
        ),
        Supervised { by: String } => check_of(
            N::Supervisor,
            format!("watched by {by}"),
            "no other failover tool",
            format!("{by} no longer monitors this cluster"),
        ),
        Redis { problem: Option<String> } => check_of(
            N::Redis,
            or(problem.as_ref(), "a replica"),
            "a replica with the cluster's data",
            "its Redis has caught up, or an operator accepts unknown data loss",
        ),
        Obstacles { list: Vec<String> } => check_of(
            N::Supervisor,
            if list.is_empty() { "no obstacle".to_owned() } else { list.join("; ") },
            "no obstacle to a switchover",
            "",
        ),
        Restarted => check_of(
            N::Synced,
            "not since it restarted",
            "the data that it had before",
            "it has caught up with a primary, or an operator accepts unknown data loss",
        ),
        Votes => check_of(N::Votes, "yes", "a vote", ""),
        CannotSave => check_of(
            N::Votes,
            "no: cannot persist its votes",
            "a vote",
            "the state directory is writable again",
        ),
        #[serde(rename = "stranger")]
        UnknownIdentity => check_of(N::Votes, "no: not in the voter set", "a vote", "the node is readmitted"),
        Timeline { found: Option<u32>, newest: Option<u32> } => check_of(
            N::Timeline,
            or(*found, "unknown"),
            or(*newest, "any"),
            "the node follows the latest timeline",
        ),
        Lag { lag: Option<u64>, most: u64 } => check_of(
            N::Lag,
            or(lag.map(|lag| format!("{lag} B")), "unknown"),
            format!("at most {most} B"),
            "the standby is running and catches up",
        ),
        Replays { behind: u64, most: u64 } => check_of(
            N::Replays,
            format!("{behind} B received but not replayed"),
            replay_limit(*most),
            "replay catches up",
        ),
        HeldUp { held: Held, most: u64 } => check_of(
            if held.fatal { N::Settings } else { N::Replays },
            format!("blocked for {} by {}", held.lasts, held.by),
            replay_limit(*most),
            held.mend.clone(),
        ),
        Libraries { missing: String } => check_of(
            N::Libraries,
            format!("missing: {missing}"),
            "all libraries that database functions use",
            "their packages are installed on this node",
        ),
        Unreadable { line: String } => check_of(
            N::Configuration,
            line.clone(),
            "a configuration that the server can load",
            "that line is fixed",
        ),
        RefusesWrites { blocked: Blocked } => check_of(
            N::Writes,
            blocked.to_string(),
            "to accept writes once promoted",
            "the setting is reverted on this node",
        ),
        RefusesAgent { #[serde(rename = "said")] reported: String } => check_of(
            N::Connections,
            format!("refused: {reported}"),
            "a connection for the agent",
            "the server accepts new connections from the agent",
        ),
        Unguarded { #[serde(rename = "said")] reported: String } => check_of(
            N::Guard,
            format!("none: {reported}"),
            "a guard process to stop the server when the lease ends",
            "`quorate guard` starts on that host; see guard.log in the state directory",
        ),
        Certificate { node: NodeId, certificate: Certificate } => check_of(
            N::Certificate,
            certificate.ends(node.as_str()),
            "at least 1 day of validity",
            "the certificate is replaced",
        ),
        Unfit { #[serde(rename = "said")] reported: String } =>
            check_of(N::Prepared, reported.clone(), "to serve clients once promoted", "that is fixed on this node"),
        Disk { space: Space } => check_of(N::Disk, space.found(), space.wanted(), "disk space is freed"),
        Version { runs: Option<String>, primarys: Option<String> } => check_of(
            N::Version,
            or(runs.as_ref(), "unknown"),
            or(primarys.as_ref().map(|major| format!("{major}, like the primary")), "any"),
            "the same major version is installed",
        ),
        Health { found: Option<u64>, runs: bool, least: u64 } => check_of(
            N::Health,
            or(
                found.map(score),
                if *runs { "unknown: unreachable" } else { "unknown: not running" },
            ),
            score(*least),
            "health checks respond within their limits",
        ),
        Followed { tried: bool } => check_of(
            N::Followed,
            if *tried { "all standbys that tried could connect" } else { "not tested yet" },
            REPLICATE,
            "",
        ),
        NotFollowed { node: NodeId, by: NodeId, #[serde(rename = "said")] reported: String } => check_of(
            N::Followed,
            format!("{by} cannot connect: {reported}"),
            REPLICATE,
            format!(
                "pg_hba.conf on {node} allows replication from the other nodes, they have the \
                 password (replication_passfile), and its address is reachable"
            ),
        ),
        CrashLoop { times: usize, within: Span, limit: usize } => check_of(
            N::CrashLoop,
            format!("failed {} as primary within {within}", crate::text::counted(*times, "time")),
            format!("fewer than {limit}"),
            "the failures age out, or an operator acknowledges them",
        ),
        Refusals { times: u32, limit: u32, #[serde(rename = "said")] reported: String } => check_of(
            N::Refusals,
            format!("elected but declined promotion {times} times on the same evidence: {reported}"),
            format!("fewer than {limit} on the same evidence"),
            "a node with more information is reachable, or an operator accepts unknown data loss",
        ),

        // Checks of a former primary that is to resume.
        Holder { node: Option<NodeId> } => check_of(
            N::Vacant,
            or(node.as_ref(), "no reachable primary"),
            "no current primary",
            "a switchover is used instead",
        ),
        Installation { same: bool } => check_of(
            N::Installation,
            if *same { "same as when primary" } else { "different: reinstalled" },
            "the installation that was primary",
            "another node is chosen (this one has lost its acknowledged commits)",
        ),
        OwnData { here: bool, fault: Option<DataFault> } => check_of(
            N::Data,
            or(fault.as_ref(), if *here { "intact" } else { "missing" }),
            "the data it had as primary",
            "the original data directory is restored",
        ),
        OwnDatabase { state: ResourceState } => check_of(
            N::Database,
            state.word(),
            "stopped, starting or standby",
            "the server responds, or is stopped",
        ),

        // Checks of any role change.
        Quorum { reachable: usize, voters: usize, needed: usize } => check_of(
            N::Quorum,
            format!("{reachable} of {voters} voters reachable"),
            format!("{needed} to elect a primary"),
            "a voter returns",
        ),
        QuorumOfAgents { reachable: usize, agents: usize, needed: usize } => check_of(
            N::Quorum,
            format!("{reachable} of {agents} agents reachable"),
            format!("{needed} to set shares"),
            "a voter returns",
        ),
        Window { now: WallTime, windows: Vec<Window> } => check_of(
            N::Window,
            now.rfc3339(),
            joined(windows.iter().map(Window::describe), "; "),
            "the window opens, or the policy changes",
        ),
        Strategy { strategy: Strategy } => check_of(
            N::Strategy,
            strategy.word(),
            "automatic or quorum_based",
            "an operator executes a plan, or the policy's strategy changes",
        ),
        AutomationOn => check_of(N::Automation, "on", "on", ""),
        AutomationOff { off: AutomationOff, by_policy: bool } => check_of(
            N::Automation,
            format!("on hold by {}: {}", off.owner, off.reason),
            "on",
            format!(
                "{}, or {}",
                off.until.seconds(),
                or(
                    by_policy.then(|| format!("{} removes the hold from the policy", off.owner)),
                    "`quorate hold --end`"
                )
            ),
        ),
        NoFleet =>
            check_of(N::Fleet, "not applicable: this plane monitors one cluster", FEWER, ""),
        Fleet { paused: Option<String> } => check_of(
            N::Fleet,
            or(paused.as_ref(), "no sign that the plane itself is partitioned"),
            FEWER,
            "the other clusters are reachable again, or an operator executes a plan",
        ),
        MinHealthy { well: usize, besides: NodeId, least: usize } => check_of(
            N::MinHealthy,
            format!("{well} healthy or degraded besides {besides}"),
            least.to_string(),
            "a node recovers",
        ),
        Cooldown { last: Option<Span>, cooldown: Span } => check_of(
            N::Cooldown,
            or(
                last.map(|age| format!("last automatic role change {age} ago")),
                "no automatic role change yet",
            ),
            cooldown.to_string(),
            "the cooldown ends, or an operator acknowledges the last role change",
        ),
        Rate { moves: usize, limit: u32 } => check_of(
            N::Rate,
            format!("{moves} within the last hour"),
            format!("fewer than {limit}"),
            "they are an hour old, or an operator acknowledges the role changes",
        ),
        Incumbent { node: Option<NodeId>, up: Span, most: Span } => check_of(
            N::Incumbent,
            or(
                node.as_ref().map(|n| format!("waiting for {n} to resume (the plane started {up} ago)")),
                "not waiting for a former primary",
            ),
            format!("a wait of at most {most}"),
            "the former primary resumes, or the wait ends",
        ),
        Loss { loss: LossAssessment, most: u64, silent: Vec<NodeId> } => check_of(
            N::Loss,
            loss.estimate().map_or(loss.short(), |lag| format!("unknown, estimated lag {lag}")),
            loss.estimate().map_or(format!("at most {most} B"), |_| "a lag within accept_estimated_loss".into()),
            or(
                (!silent.is_empty()).then(|| format!("{} is reachable", joined(silent, " or "))),
                "enough synchronous standbys are streaming, or the cause is fixed",
            ),
        ),
    }
}

const RECENT_REPORT: &str = "a report within 2 s";
const REPLICATE: &str = "to accept replication connections";
const FEWER: &str = "fewer simultaneous suspected failures";

fn replay_limit(most: u64) -> String {
    format!("active replay, at most {} MiB behind", most >> 20)
}

fn or(value: Option<impl ToString>, otherwise: &'static str) -> Word {
    value.map_or(otherwise.into(), |value| value.to_string().into())
}

fn check_of(
    name: N,
    value: impl Into<Word>,
    limit: impl Into<Word>,
    until: impl Into<Word>,
) -> Check {
    let source = match name {
        N::Quorum => "reports",
        N::Fleet => "fleet",
        N::MinHealthy => "verdicts",
        N::Followed => "a replication connection",
        _ => "policy",
    };
    Check {
        name,
        passed: false,
        value: value.into(),
        limit: limit.into(),
        source: source.into(),
        age: None,
        would_change: until.into(),
        finding: None,
    }
}

impl Finding {
    /// Converts this result to a `Check`.
    pub fn check(self, passed: bool) -> Check {
        let check = self.describe();
        if passed {
            Check { passed, would_change: Word::default(), ..check }
        } else {
            Check { finding: Some(Box::new(self)), ..check }
        }
    }
}

impl Check {
    /// Marks the check as taken from a node report of the given age.
    #[must_use]
    pub fn reported(self, age: Option<Span>) -> Self {
        Self { source: "report".into(), age, ..self }
    }

    /// The requirement, unless it is empty or obvious (automation must be on).
    pub fn telling_limit(&self) -> Option<&str> {
        Some(&*self.limit).filter(|limit| !limit.is_empty() && self.name != N::Automation)
    }
}

/// Formats a failed check for use inside a sentence.
impl std::fmt::Display for Check {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.name, self.value)?;
        if let Some(limit) = self.telling_limit() {
            write!(f, " (needs {limit})")?;
        }
        if self.would_change.is_empty() {
            return Ok(());
        }
        write!(f, "; until {}", self.would_change)
    }
}
