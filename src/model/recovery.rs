//! Recovery options for an unhealthy cluster: an action and the reason for it. `presentation` turns
//! them into text.

use serde::{Deserialize, Serialize};

use crate::loss::LossAssessment;
use crate::plan::{Check, PlanKind, Proposal};
use crate::{Digest, Member, NodeId, Span};

/// A recovery option.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecoveryOption {
    /// The action to take.
    pub act: Act,
    /// The reason for the action, or the caveat.
    #[serde(alias = "text")]
    pub ground: Ground,
    /// The acknowledged data that it would lose; `None` unless it is a role change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<LossAssessment>,
    /// Whether acknowledged data survives; set if there is no primary and the option is not a role
    /// change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeps: Option<Keeps>,
    /// The preconditions of the role change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes: Option<Needs>,
    /// What an operator has to do besides, or writes will not return after the role change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs_first: Option<String>,
}

impl RecoveryOption {
    /// An option without a data-loss assessment: it cannot lose data, or has not been assessed.
    pub fn new(act: Act, ground: Ground) -> Self {
        Self { act, ground, loss: None, keeps: None, takes: None, needs_first: None }
    }
}

/// Whether acknowledged data survives a recovery option that is not a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Keeps {
    /// All of it survives if that node's disk is intact, because it was the last primary.
    All,
    /// The last primary is reachable and has the data.
    #[serde(rename = "heard")]
    LastSeen,
    /// Unknown until more evidence arrives.
    Judged,
}

/// The preconditions of a role change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Needs {
    /// The number of voters that must grant the claim.
    pub quorum: usize,
    /// The number of reachable voters.
    pub reachable: usize,
    /// The longest wait for the last lease to expire; `None` if it has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Span>,
    /// The holder of that lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<NodeId>,
}

/// The reason for offering a recovery option.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ground {
    /// A plan is running and needs no operator.
    Runs {
        /// The kind of plan.
        kind: PlanKind,
    },
    /// The condition clears automatically.
    Passes,
    /// An operator acknowledges the last run's outcome. It also clears once there is a primary.
    OutcomeKnown,
    /// The node recovers automatically.
    ComesBack {
        /// The recovering node.
        node: NodeId,
        /// Its reported state, or what its agent is attempting.
        state: String,
    },
    /// Nodes without data are cloned from the primary, once there is one.
    Copied {
        /// The nodes without data.
        nodes: Vec<NodeId>,
    },
    /// The bootstrap node creates its database and claims the first epoch.
    Founds,
    /// A plan is pending.
    Plan {
        /// The plan's summary, as in its audit record.
        what: String,
    },
    /// No role change happens until another plan is made.
    Dismissed,
    /// The running plan has not done anything irreversible yet.
    NotBegun,
    /// The option creates a plan for a role change.
    Moves {
        /// The kind of plan.
        kind: PlanKind,
        /// The new primary.
        to: NodeId,
        /// The current primary, if there is one.
        from: Option<NodeId>,
        /// Whether acknowledged commits that only the old primary has are lost permanently.
        loses: bool,
    },
    /// The option creates a plan that redistributes the traffic.
    Shares {
        /// The plan's summary.
        what: String,
    },
    /// The last primary resumes.
    TakesBack {
        /// The last primary.
        node: NodeId,
        /// The interval at which its agent tries to resume automatically; `None` if it does not.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        every: Option<Span>,
    },
    /// Once an operator acknowledges the node's repeated failures, it can be promoted.
    FailuresKnown {
        /// The node in a crash loop.
        node: NodeId,
    },
    /// None of these nodes has ever reported.
    #[serde(rename = "never_heard")]
    NeverSeen,
    /// The bootstrap node is waiting until it has reached every node.
    NotMet,
    /// These nodes are unreachable.
    Silent {
        /// Nodes whose host answers, but where no agent is listening.
        closed: Vec<NodeId>,
        /// Nodes whose host does not answer.
        dark: Vec<NodeId>,
        /// The benefits of bringing them back.
        brings: Vec<Brings>,
    },
    /// Two operators declare this data to be the history.
    History,
    /// Two operators attest that these nodes are permanently powered off, or reinstalled.
    OffForGood,
    /// It was reinstalled, and does not vote.
    Reinstalled,
    /// It is new or was removed, and does not vote.
    Removed,
    /// An operator drained the node.
    Drained {
        /// Whether the node is still the primary.
        holds: bool,
    },
    /// Failover and operators' requests need a running plane.
    NoPlane,
    /// The last primary is no longer in `cluster.yaml`.
    NotInFile {
        /// The last primary.
        node: NodeId,
    },
    /// quorate does not manage the servers until they are adopted.
    NotAdopted,
    /// Failed checks keep the node from being promoted.
    Checks {
        /// The failed checks.
        failing: Vec<Check>,
    },
    /// The node has a problem.
    #[serde(rename = "amiss")]
    HasProblem {
        /// The problem, as reported.
        what: String,
    },
    /// The node cannot vote.
    NoVote {
        /// Why it cannot vote.
        why: String,
    },
    /// These nodes have lost their voter state.
    StateLost {
        /// The affected nodes.
        nodes: Vec<NodeId>,
    },
    /// All of the node's non-superuser connection slots are in use.
    Full {
        /// The number of those slots.
        limit: u32,
    },
    /// The condition clears once the standbys have the WAL from before this epoch.
    Confirmed {
        /// What they do not have yet.
        what: String,
    },
    /// No standby is left to acknowledge commits.
    Alone {
        /// The primary that has lost its standbys.
        node: NodeId,
        /// The number of standbys that would be enough.
        standbys: usize,
    },
    /// The server is running but refuses all connections.
    LetsNobodyIn {
        /// The server's error message.
        what: String,
    },
    /// Free text, in a view that an earlier release saved.
    #[serde(untagged)]
    Text(String),
}

/// The benefit of bringing an unreachable node back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Brings {
    /// It was the last primary.
    Holder {
        /// Whether its WAL has every commit that it acknowledged.
        all: bool,
    },
    /// Too few voters are reachable without it.
    Votes {
        /// Voters that are reachable.
        reachable: usize,
        /// Total number of voters.
        voters: usize,
        /// Voters needed for a quorum.
        needed: usize,
    },
    /// The last primary then resumes automatically.
    TakesBack {
        /// The last primary.
        node: NodeId,
    },
    /// They may have what the others lack.
    Data {
        /// The nodes that may have more WAL.
        nodes: Vec<NodeId>,
    },
    /// It adds only a vote.
    Vote,
    /// It rejoins automatically.
    Rejoins,
    /// The plane then asks an operator which node to promote.
    Asks,
    /// The last primary tries to resume once a majority is reachable.
    Tries,
}

/// The action of a recovery option. Any request listed would be accepted in the current state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Act {
    /// Ask for this plan, then confirm it.
    Propose(Proposal),
    /// Confirm the pending plan.
    Execute {
        /// The plan's digest.
        plan: Digest,
        /// The node name that the operator types to confirm.
        demoted: NodeId,
    },
    /// Dismiss the pending plan.
    Dismiss {
        /// The plan's digest.
        plan: Digest,
    },
    /// Reset the failover cooldown, rate limit and crash-loop counters.
    Acknowledge,
    /// Readmit a node that was reinstalled.
    Readmit {
        /// The reinstalled node.
        node: NodeId,
    },
    /// Return a drained node to normal service.
    Undrain {
        /// The drained node.
        node: NodeId,
    },
    /// Remove voters that two operators attest to be powered off.
    Override {
        /// The voters to remove.
        remove: Vec<Member>,
    },
    /// Have two operators declare this node's data to be the cluster's history.
    History {
        /// The node whose data is accepted.
        member: Member,
        /// The system identifier of that data.
        system: u64,
        /// The newest timeline in its WAL.
        timeline: u32,
    },
    /// Start the hosts or their agents, or repair the network to them.
    Start {
        /// The unreachable nodes.
        nodes: Vec<NodeId>,
    },
    /// Fix the problem that the reason describes, on a node or in a file.
    Mend {
        /// The affected node; `None` if the fix is in the policy.
        node: Option<NodeId>,
    },
    /// Start the plane, or repair the network to it.
    StartPlane,
    /// Wait: the condition clears automatically, by the phase's deadline at the latest.
    Wait,
}

impl Act {
    /// The command that performs this action; `None` if there is no such command.
    pub fn command(&self) -> Option<String> {
        let names = |members: &[Member]| {
            members.iter().map(|m| m.node.as_str()).collect::<Vec<_>>().join(",")
        };
        Some(match self {
            Act::Propose(what) => what.command(),
            Act::Execute { plan, demoted } => {
                format!("quorate execute {} --confirm {demoted}", plan.short())
            }
            Act::Dismiss { plan } => format!("quorate dismiss {}", plan.short()),
            Act::Acknowledge => "quorate reset-limits --reason 'WHAT WAS FOUND'".into(),
            Act::Readmit { node } => format!("quorate node readmit {node}"),
            Act::Undrain { node } => format!("quorate node undrain {node}"),
            Act::Override { remove } => format!(
                "quorate node override --remove {} --attest 'HOW' --sign order.json; the second \
                 operator: quorate node override --with order.json",
                names(remove)
            ),
            Act::History { member, .. } => {
                format!(
                    "quorate node accept-data {} --attest 'HOW' --sign order.json; the second \
                     operator: quorate node accept-data --with order.json",
                    member.node
                )
            }
            Act::Start { .. } | Act::Mend { .. } | Act::StartPlane | Act::Wait => return None,
        })
    }
}
