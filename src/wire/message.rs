//! The documents that travel: between agents, between agent and plane, and from a person's window.

use serde::{Deserialize, Serialize};

use crate::engine::PersonOrder;
use crate::lease::{
    Ack, Answer, ClaimRequest, EpochSync, Grant, Refusal, ReleaseNotice, Renew, VoterChange,
    VoterRecord,
};
use crate::model::approval::{ApprovalRequest, ApprovalsView};
use crate::model::command::{Command, CommandReply};
use crate::model::observation::NodeReport;
use crate::model::outlook::Rehearsed;
use crate::model::plan::Plan;
use crate::model::record::{ChainVerdict, ChainedRecord};
use crate::model::runbook::{RunbookRequest, RunbookRun};
use crate::model::share::Shares;
use crate::model::view::{ClusterView, Explanation};
use crate::model::words::Part;
use crate::model::{Digest, Epoch, Member, NodeId, NotDone, Span, TimelineHistory, VoterSet};

/// From one agent to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerMessage {
    /// Promise me another lease.
    Renew(Renew),
    /// Would you grant?
    Ask(ClaimRequest),
    /// Grant me an epoch.
    Claim(ClaimRequest),
    /// I gave an epoch back.
    Release(ReleaseNotice),
    /// Who are you, and is your resource running?
    Hello,
    /// The first voter set.
    Install(VoterSet),
    /// The voter set from now on.
    Change(VoterChange),
}

/// The answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "one at a time, on its way to one peer")]
pub enum PeerReply {
    /// Promised.
    Ack(Ack),
    /// Not, and why.
    Refused {
        /// Who refuses.
        by: Member,
        /// Why.
        why: Refusal,
    },
    /// What a claim would get.
    Answer(Answer),
    /// Granted.
    Grant(Grant),
    /// That voter has that version, durably.
    Changed {
        /// Who.
        voter: Member,
        /// Which.
        version: u64,
    },
    /// Noted.
    Noted,
    /// Who I am.
    Hello(Hello),
}

/// Who an agent is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hello {
    /// Its identity.
    pub member: Member,
    /// The version of its voter set; 0 when none is installed.
    pub voters_version: u64,
    /// That set.
    #[serde(default)]
    pub voters: Option<VoterSet>,
    /// The last epoch that it knows to be won.
    #[serde(default)]
    pub won: Option<EpochSync>,
    /// The newest line whose winner said that it opened it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<TimelineHistory>,
    /// Whether its resource runs.
    pub resource_runs: bool,
    /// Releases it knows of.
    pub releases: Vec<ReleaseNotice>,
    /// The shares it keeps, where several nodes accept writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shares: Option<Shares>,
    /// How often its store was written.
    #[serde(default)]
    pub writes: u64,
    /// The same of its peers, as far as it has heard: a restored store is found out by it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub known: Vec<(Member, u64)>,
    /// The highest number of a line that somebody opened by hand.
    #[serde(default)]
    pub taken: Epoch,
    /// A server that is not owned takes writes here, and another node is to found the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub contests: bool,
    /// Its last report, for a picture without a plane.
    pub report: Option<Box<NodeReport>>,
}

impl Hello {
    /// Says only what this record says, which is durable.
    pub fn rest_on(&mut self, record: &VoterRecord) {
        self.voters_version = record.voters.as_ref().map_or(0, |set| set.version);
        self.voters.clone_from(&record.voters);
        self.won = record.last_won().cloned();
        self.line = record.won_line().cloned();
        self.releases.clone_from(&record.released);
        self.shares.clone_from(&record.shares);
        self.taken = record.taken;
        // What was read after a failed flush may be gone with the next restart.
        self.writes = 0;
        self.known.clear();
    }
}

/// From an agent to its plane.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FromAgent {
    /// What it sees.
    Report(Box<NodeReport>),
    /// What became of a command.
    Reply(CommandReply),
}

/// From a plane to an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ToAgent {
    /// Do this.
    Command(Command),
}

/// A person's request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallRequest {
    /// The picture, once.
    View,
    /// A person's order: make a plan, execute or drop one, acknowledge what happened.
    Order(PersonOrder),
    /// Why is it as it is, and why did nothing happen?
    Why {
        /// How far to look back.
        within: Span,
    },
    /// Would this plan be executed now?
    DryRun {
        /// Which; its first characters are enough.
        plan: String,
    },
    /// Verify the present state.
    Verify,
    /// Records of the audit.
    Audit {
        /// From this number on.
        first: u64,
        /// At most so many.
        limit: usize,
    },
    /// How far a node was behind through the last day.
    Lags {
        /// Which.
        node: NodeId,
    },
    /// The pending plan with its approvals, and the open break-glass reviews.
    Approvals,
    /// Approve or reject the pending plan, or close a break-glass review.
    Approval(ApprovalRequest),
    /// Start a runbook, or act on a run.
    Runbook(RunbookRequest),
    /// The text of a runbook.
    RunbookSource {
        /// Its id.
        runbook: String,
    },
}

impl CallRequest {
    /// Whether it asks for a change; the others only read.
    pub fn is_change(&self) -> bool {
        matches!(self, Self::Order(_) | Self::Approval(_) | Self::Runbook(_))
    }

    /// In words, for records.
    pub fn words(&self) -> String {
        match self {
            CallRequest::View => "the picture".into(),
            CallRequest::Order(order) => order.words(),
            CallRequest::Why { .. } => "an explanation".into(),
            CallRequest::DryRun { .. } => "a dry run".into(),
            CallRequest::Verify => "a look at the verification".into(),
            CallRequest::Audit { .. } => "records of the audit".into(),
            CallRequest::Lags { node } => format!("the lag of {node}"),
            CallRequest::Approvals => "the list of approvals".into(),
            CallRequest::Approval(request) => request.words(),
            CallRequest::Runbook(request) => request.words(),
            CallRequest::RunbookSource { .. } => "the text of a runbook".into(),
        }
    }
}

/// The answer: done, or refused and by which check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallReply {
    /// The worst lag of each part of the last day in bytes, oldest first; `None`: not known then.
    Lags {
        /// So long is a part.
        cell: Span,
        /// They.
        worst: Vec<Option<u64>>,
    },
    /// The picture.
    View(Box<ClusterView>),
    /// The plan.
    Plan {
        /// It.
        plan: Box<Plan>,
        /// Its digest.
        digest: Digest,
    },
    /// Why.
    Why(Box<Explanation>),
    /// The parts of a verification: name, held, what was found; and the confidence, 0 to 100.
    Verified {
        /// The parts.
        parts: Vec<Part>,
        /// 0 to 100.
        confidence: u64,
    },
    /// Accepted; follow it by watching.
    Accepted {
        /// The plan that runs, or was dropped; empty where the order was about no plan.
        plan: Digest,
    },
    /// Refused, and why.
    Refused(NotDone),
    /// Records.
    Audit {
        /// In order.
        records: Vec<ChainedRecord>,
        /// Whether the whole chain verifies.
        chain: ChainVerdict,
    },
    /// The state of approvals.
    Approvals {
        /// The request, reviews and history.
        approvals: Box<ApprovalsView>,
        /// The pending plan.
        plan: Option<Box<Plan>>,
        /// Its simulation, once there is one.
        simulation: Option<Rehearsed>,
    },
    /// A run, after the request was applied.
    Runbook(Box<RunbookRun>),
    /// The text of a runbook.
    RunbookSource(String),
}
