//! The messages exchanged between agents, between an agent and the plane, and with clients.
//!
//! These are only types. `quorate_wire` carries them, and the simulator passes them in memory.

pub mod reply;

use quorate_lease::{
    Ack, Answer, ClaimRequest, EpochSync, Grant, Refusal, ReleaseNotice, Renew, VoterChange,
    VoterRecord,
};
use quorate_model::approval::{ApprovalRequest, ApprovalsView};
use quorate_model::command::{Command, CommandReply};
use quorate_model::drift::Settings;
use quorate_model::drill::DrillRequest;
use quorate_model::evacuation::EvacuationRequest;
use quorate_model::fleet::{ClusterSummary, ClustersChange};
use quorate_model::history::{Configuration, History};
use quorate_model::incident::{Incident, IncidentRequest};
use quorate_model::inspection::{Inquiry, Inspection};
use quorate_model::observation::NodeReport;
use quorate_model::operation::Operation;
use quorate_model::outlook::Rehearsed;
use quorate_model::plan::{Approval, Plan};
use quorate_model::record::{ChainVerdict, ChainedRecord};
use quorate_model::region::RegionHealth;
use quorate_model::reload::{AppliedChange, Change, ReloadRequest};
use quorate_model::remedy::{Intervened, Intervention};
use quorate_model::request::OperatorRequest;
use quorate_model::revision::{Revision, RevisionQuery};
use quorate_model::runbook::{RunbookRequest, RunbookRun};
use quorate_model::seal::{ExportPage, ExportRequest, Head, Seal, Statement};
use quorate_model::share::Shares;
use quorate_model::view::{ClusterView, Explanation};
use quorate_model::wording::Part;
use quorate_model::{
    Digest, Epoch, Member, NodeId, NotDone, Span, TimelineHistory, VoterSet, WallTime,
};
use serde::{Deserialize, Serialize};

/// From one agent to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerMessage {
    /// Requests a renewal of the lease.
    Renew(Renew),
    /// A pre-vote: asks whether the voter would grant this claim.
    Ask(ClaimRequest),
    /// Requests the voter's grant for a new epoch.
    Claim(ClaimRequest),
    /// Announces that the sender has released its lease for an epoch.
    Release(ReleaseNotice),
    /// Asks for the agent's identity and state.
    Hello,
    /// Installs the first voter set.
    Install(VoterSet),
    /// Changes the voter set.
    Change(VoterChange),
}

/// The reply to a `PeerMessage`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub enum PeerReply {
    /// The lease renewal was granted.
    Ack(Ack),
    /// The request was refused.
    Refused {
        /// The voter that refused.
        by: Member,
        /// The reason for the refusal.
        why: Refusal,
    },
    /// The answer to a pre-vote.
    Answer(Answer),
    /// The claim was granted.
    Grant(Grant),
    /// The voter has durably stored a voter set.
    Changed {
        /// The voter that replies.
        voter: Member,
        /// The version of the stored voter set.
        version: u64,
    },
    /// The message was received; there is nothing to return.
    Noted,
    /// The agent's identity and state.
    Hello(Hello),
}

/// An agent's identity and state, as reported to its peers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hello {
    /// The agent's node and incarnation.
    pub member: Member,
    /// The version of its voter set; 0 when none is installed.
    pub voters_version: u64,
    /// Its voter set; `None` when none is installed.
    #[serde(default)]
    pub voters: Option<VoterSet>,
    /// The last epoch that it knows to be won.
    #[serde(default)]
    pub won: Option<EpochSync>,
    /// The newest timeline that an epoch's winner reported having opened.
    #[serde(rename = "line", default, skip_serializing_if = "Option::is_none")]
    pub history: Option<TimelineHistory>,
    /// Whether its database is running.
    pub resource_runs: bool,
    /// The lease releases that it knows of.
    pub releases: Vec<ReleaseNotice>,
    /// Its stored write shares, in a cluster with several writers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shares: Option<Shares>,
    /// The number of writes to its voter store.
    #[serde(default)]
    pub writes: u64,
    /// The last known `writes` of each peer, used to detect a store restored from a backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub known: Vec<(Member, u64)>,
    /// The highest timeline opened by a manual promotion, which no epoch may reuse.
    #[serde(default)]
    pub taken: Epoch,
    /// An unmanaged server accepts writes on this node, although another is the bootstrap node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub contests: bool,
    /// The timeline of its server, if that is a standby of the current primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relays: Option<u32>,
    /// The version of the protocol that it supports; 0 from an agent without synchronous fallback.
    #[serde(default)]
    pub protocol: u32,
    /// Its part in the last major upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Box<quorate_model::upgrade::UpgradeState>>,
    /// Its latest report, used to build a cluster view without a plane.
    pub report: Option<Box<NodeReport>>,
}

impl Hello {
    /// Limits the message to the contents of `record`, which is durable.
    pub fn rest_on(&mut self, record: &VoterRecord) {
        self.voters_version = record.voters.as_ref().map_or(0, |set| set.version);
        self.voters.clone_from(&record.voters);
        self.won = record.last_won().cloned();
        self.history = record.won_timeline().cloned();
        self.releases.clone_from(&record.released);
        self.shares.clone_from(&record.shares);
        self.taken = record.taken;
        self.upgrade.clone_from(&record.upgrade);
        // Counters read after a failed flush may be lost at the next restart.
        self.writes = 0;
        self.known.clear();
    }
}

/// From an agent to its plane.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FromAgent {
    /// The node's current state.
    Report(Box<NodeReport>),
    /// The result of a command.
    Reply(CommandReply),
    /// The newest head of the audit log that the agent has stored. Sent only in reply to
    /// [`ToAgent::AuditHead`].
    AuditHead(Option<Head>),
    /// A configuration change that the agent has applied.
    Reloaded(Box<AppliedChange>),
    /// The agent's critical settings, whenever they change.
    Settings(Box<quorate_model::drift::Settings>),
    /// The outcome of the intervention with this number.
    Intervened(u64, Intervened),
}

/// From a plane to an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ToAgent {
    /// A command to execute.
    Command(Command),
    /// A signed head of the audit log to store. `None` only asks for the newest stored one.
    AuditHead(Option<Box<Seal>>),
    /// The number of the plane's revision. Sent only to an agent that reports an older one.
    Revision(u64),
    /// A numbered intervention. Sent only to an agent that announces that it takes them.
    Intervene(u64, Intervention),
}

/// A user's request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallRequest {
    /// Fetches the cluster view once.
    View,
    /// Requests an action, such as creating, executing or dismissing a plan.
    #[serde(rename = "order")]
    Operate(OperatorRequest),
    /// Explains the cluster's state and recent decisions.
    Why {
        /// How far to look back.
        within: Span,
    },
    /// Checks whether a plan would be executed now.
    DryRun {
        /// The plan's digest, or a prefix of it.
        plan: String,
    },
    /// Fetches the verification checks for the current state.
    Verify,
    /// Fetches records of the audit log.
    Audit {
        /// The number of the first record.
        first: u64,
        /// The most records to return.
        limit: usize,
    },
    /// The pending plan with its approvals, and the open break-glass reviews.
    Approvals,
    /// Approve or reject the pending plan, or close a break-glass review.
    Approval(ApprovalRequest),
    /// Start a runbook, or act on a run.
    Runbook(RunbookRequest),
    /// The text of a runbook.
    RunbookSource {
        /// The runbook's ID.
        runbook: String,
    },
    /// One page of a sealed export of the audit log.
    Export(ExportRequest),
    /// Asks an agent for the heads of the audit log that it has stored.
    AuditHeads {
        /// 0, or `next` of the previous reply.
        offset: u64,
    },
    /// Accepts that the audit log lacks records that agents have witnessed.
    AcceptAuditLoss {
        /// The operator's reason.
        reason: String,
    },
    /// Declare, annotate, take or close an incident.
    Incident(IncidentRequest),
    /// A report from a drill's runner.
    Drill(DrillRequest),
    /// A question about the past.
    History(HistoryRequest),
    /// Fetches the configuration that the plane is running with.
    Configuration,
    /// Makes the plane or the agent that receives it read its configuration files again.
    Reload(ReloadRequest),
    /// Submits signatures of the pending plan that other users may have made.
    Relay {
        /// The plan's digest.
        plan: Digest,
        /// The signature that executes it; `None` to only approve.
        executor: Option<Approval>,
        /// The signatures that approve it.
        approvals: Vec<Approval>,
    },
    /// Asks for permission to run a simulation on the plane.
    Simulation,
    /// Lists the plane's clusters in which the user has a role.
    Clusters,
    /// Makes the plane start the clusters that are new in its directory, and stop those that are gone.
    ReloadClusters(ReloadRequest),
    /// Fetches the health of the regions, over the clusters in which the user has a role.
    Regions,
    /// Stores or cancels the cluster's part of an evacuation.
    Evacuation(EvacuationRequest),
    /// Fetches the settings that the plane or the agent is running with, without secrets.
    Settings,
    /// Asks an agent for the backups in the repository.
    Backups,
    /// Fetches a revision of the shared files from the plane or an agent.
    Revision(RevisionQuery),
    /// Asks an agent for the cluster's PostgreSQL settings, and its server's values.
    NodeSettings {
        /// Further settings whose values to return.
        names: Vec<String>,
    },
    /// Asks an agent to validate PostgreSQL settings; `None` stands for a reset.
    CheckSettings(quorate_model::maintenance::Changes),
    /// To the agent of a primary: reads or changes its end of a link.
    Link(quorate_model::link::LinkRequest),
    /// Sends a test message.
    TestChannel {
        /// The channel's name in `notifications.yaml`.
        channel: String,
    },
    /// Starts a scheduled job now.
    RunJob {
        /// Its name.
        job: String,
    },
    /// Asks an agent for its sessions, slots or logs.
    Inspect(Inquiry),
    /// Asks the plane or an agent for the obstacles to a major upgrade.
    CheckUpgrade {
        /// The upgrade to check.
        wanted: Box<quorate_model::upgrade::Upgrade>,
        /// Chosen by the caller, who repeats the request until it has a result.
        id: u64,
    },
    /// Terminates a session, or resumes replay.
    Intervene(Intervention),
}

/// A question that is answered from the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HistoryRequest {
    /// The summary of a period.
    Summary {
        /// Its start; `None` for the start of the log.
        from: Option<WallTime>,
        /// Its end; `None` for now.
        to: Option<WallTime>,
    },
    /// An incident by its id, or the newest.
    Incident(Option<String>),
    /// One page of the journal that was recorded during an incident.
    Journal {
        /// The incident's id.
        incident: String,
        /// 0, or `next` of the previous reply.
        offset: u64,
    },
    /// The samples of the console's charts. The reply is a page of JSON lines, as for `Journal`.
    Charts {
        /// The incident's id; `None` for the last minutes.
        incident: Option<String>,
        /// 0, or `next` of the previous reply.
        offset: u64,
    },
    /// The same for each minute of the last day.
    Day,
}

impl CallRequest {
    /// What the caller must be allowed to do.
    pub fn operation(&self) -> Operation {
        match self {
            Self::View
            | Self::Clusters
            | Self::Why { .. }
            | Self::Verify
            | Self::Regions
            | Self::Backups
            | Self::RunbookSource { .. } => Operation::ReadStatus,
            Self::Approvals => Operation::ListPlans,
            Self::Audit { .. }
            | Self::AuditHeads { .. }
            | Self::Export(_)
            | Self::History(_)
            | Self::Configuration
            | Self::Settings => Operation::ReadAudit,
            Self::Revision(_) | Self::NodeSettings { .. } => Operation::ReadRevision,
            Self::Inspect(_) => Operation::ReadActivity,
            Self::DryRun { .. } | Self::Simulation => Operation::Simulate,
            Self::Operate(instruction) => instruction.operation(),
            Self::CheckSettings(_) | Self::CheckUpgrade { .. } => Operation::Plan,
            Self::Approval(_) => Operation::Approve,
            Self::Relay { .. } => Operation::Relay,
            Self::Evacuation(EvacuationRequest::Stop { .. }) => Operation::StopEvacuation,
            Self::Evacuation(_) => Operation::Evacuate,
            Self::Intervene(_) => Operation::Remedy,
            Self::RunJob { .. } => Operation::RunJob,
            Self::Drill(_) => Operation::Drill,
            Self::TestChannel { .. } => Operation::TestChannel,
            Self::Runbook(_) | Self::Incident(_) => Operation::Respond,
            Self::AcceptAuditLoss { .. } => Operation::AcceptAuditLoss,
            Self::Reload(request) | Self::ReloadClusters(request) => request.operation(),
            Self::Link(request) if request.action.is_change() => Operation::ChangeLink,
            Self::Link(_) => Operation::ReadLink,
        }
    }

    /// Whether it asks for a change; the others only read.
    pub fn is_change(&self) -> bool {
        match self {
            Self::Operate(_)
            | Self::Approval(_)
            | Self::Runbook(_)
            | Self::AcceptAuditLoss { .. }
            | Self::Incident(_)
            | Self::Drill(_)
            | Self::RunJob { .. }
            | Self::Intervene(_)
            | Self::Relay { .. } => true,
            Self::Evacuation(request) => *request != EvacuationRequest::Check,
            Self::Reload(request) => !request.dry_run,
            Self::View
            | Self::Why { .. }
            | Self::DryRun { .. }
            | Self::Verify
            | Self::Audit { .. }
            | Self::Approvals
            | Self::RunbookSource { .. }
            | Self::Export(_)
            | Self::AuditHeads { .. }
            | Self::History(_)
            | Self::Configuration
            | Self::Simulation
            | Self::Clusters
            | Self::ReloadClusters(_)
            | Self::Regions
            | Self::Settings
            | Self::Backups
            | Self::Inspect(_)
            | Self::NodeSettings { .. }
            | Self::CheckSettings(_)
            | Self::CheckUpgrade { .. }
            | Self::Link(_)
            | Self::Revision(_)
            | Self::TestChannel { .. } => false,
        }
    }

    /// Whether sending it twice could do something twice.
    pub fn has_effect(&self) -> bool {
        self.is_change() || matches!(self, Self::TestChannel { .. } | Self::ReloadClusters(_))
    }

    /// Describes the request, for audit records.
    pub fn describe(&self) -> String {
        match self {
            CallRequest::View => "the cluster status".into(),
            CallRequest::Operate(instruction) => instruction.describe(),
            CallRequest::Why { .. } => "an explanation".into(),
            CallRequest::DryRun { .. } => "a dry run".into(),
            CallRequest::Verify => "the verification result".into(),
            CallRequest::Audit { .. } => "the audit log".into(),
            CallRequest::Approvals => "the list of approvals".into(),
            CallRequest::Approval(request) => request.describe(),
            CallRequest::Runbook(request) => request.describe(),
            CallRequest::RunbookSource { .. } => "the text of a runbook".into(),
            CallRequest::Export(_) => "an export of the audit log".into(),
            CallRequest::AuditHeads { .. } => "the signed heads of the audit log".into(),
            CallRequest::AcceptAuditLoss { .. } => "the acceptance of lost audit records".into(),
            CallRequest::Incident(request) => request.describe(),
            CallRequest::Drill(_) => "a drill".into(),
            CallRequest::History(_) => "the history".into(),
            CallRequest::Configuration => "the configuration".into(),
            CallRequest::TestChannel { .. } => "a test of a channel".into(),
            CallRequest::Relay { executor: Some(_), .. } => "a signed execution".into(),
            CallRequest::Relay { .. } => "a signed approval".into(),
            CallRequest::Simulation => "a simulation".into(),
            CallRequest::Regions => "the health of the regions".into(),
            CallRequest::Evacuation(_) => "an evacuation".into(),
            CallRequest::Backups => "the list of backups".into(),
            CallRequest::RunJob { job } => format!("a run of job {job:.64}"),
            CallRequest::Inspect(_) => "the activity of a node".into(),
            CallRequest::Intervene(asked) => asked.describe(),
            CallRequest::CheckUpgrade { .. } => "the check of an upgrade".into(),
            CallRequest::Link(_) => "a link".into(),
            CallRequest::Revision(_) => "a revision".into(),
            CallRequest::Settings
            | CallRequest::NodeSettings { .. }
            | CallRequest::CheckSettings(_) => "the settings".into(),
            CallRequest::Clusters => "the list of clusters".into(),
            CallRequest::Reload(_) | CallRequest::ReloadClusters(_) => {
                "a reload of the configuration".into()
            }
        }
    }
}

/// The reply to a `CallRequest`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallReply {
    /// The result of `CheckUpgrade`; `None` while the check runs.
    UpgradeChecked(Option<quorate_model::upgrade::Survey>),
    /// The cluster view.
    View(Box<ClusterView>),
    /// A plan that was created, or that passed a dry run.
    Plan {
        /// The pending plan.
        plan: Box<Plan>,
        /// The digest that identifies the plan.
        digest: Digest,
    },
    /// The explanation of the cluster's state.
    Why(Box<Explanation>),
    /// The result of a verification.
    Verified {
        /// Each check's name, whether it passed, and what was found.
        parts: Vec<Part>,
        /// The confidence score, from 0 to 100.
        confidence: u64,
    },
    /// The request was accepted; its progress appears in the cluster view.
    Accepted {
        /// The plan that is running or was dismissed; empty if the request concerned no plan.
        plan: Digest,
    },
    /// The request was refused by the named check.
    Refused(NotDone),
    /// Records of the audit log.
    Audit {
        /// The records, oldest first.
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
    /// One page of an export.
    Export(ExportPage),
    /// Heads of the audit log that an agent has stored.
    AuditHeads {
        /// The signed statements, oldest first.
        heads: Vec<Statement>,
        /// The offset of the next page; `None` on the last.
        next: Option<u64>,
    },
    /// An incident, after the request was applied; `None` if there is no such incident.
    Incident(Option<Box<Incident>>),
    /// The summary of a period.
    History(Box<History>),
    /// One page of an incident's journal.
    Journal {
        /// Whole lines, each ending with a newline.
        lines: String,
        /// The offset of the next page; `None` on the last.
        next: Option<u64>,
    },
    /// The plane's configuration.
    Configuration(Box<Configuration>),
    /// The change that a reload applied, or would apply.
    Reloaded(Box<Change>),
    /// The clusters, those that need attention first.
    Clusters(Vec<ClusterSummary>),
    /// The clusters that a reload added and removed, or would.
    ClustersReloaded(ClustersChange),
    /// The regions, by name.
    Regions(Vec<RegionHealth>),
    /// A process's settings.
    Settings(Settings),
    /// A revision; `None` if the process does not have it.
    Revision(Option<Box<Revision>>),
    /// A node's PostgreSQL settings.
    NodeSettings(Box<quorate_model::maintenance::NodeSettings>),
    /// The node would accept the settings.
    SettingsChecked {
        /// Whether its server has to restart for them.
        needs_restart: bool,
    },
    /// The backups, oldest first.
    Backups(Vec<quorate_model::backup::Backup>),
    /// A backup task was sent to an agent.
    BackupStarted {
        /// The agent's node.
        node: NodeId,
        /// The id under which it reports the task.
        id: String,
    },
    /// The answer about a link.
    Link(Box<quorate_model::link::LinkReply>),
    /// The job that was started.
    JobStarted(Box<quorate_model::schedule::JobRun>),
    /// What an agent found on its node.
    Inspection(Inspection),
    /// The outcome of an intervention.
    Intervened(Intervened),
}
