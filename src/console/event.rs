//! The inputs (`Event`) and outputs (`Command`) of the console's `update` function.

use crossterm::event::KeyEvent;
use quorate_access::Verdict;
use quorate_client::node_changes::{Changed, NodeChange};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::backup::Backup;
use quorate_model::drill::{DrillInput, DrillProgress};
use quorate_model::history::History;
use quorate_model::incident::{Incident, IncidentRequest};
use quorate_model::inspection::{Inquiry, Inspection};
use quorate_model::plan::Proposal;
use quorate_model::record::ChainedRecord;
use quorate_model::reload::FileChange;
use quorate_model::revision::Revision;
use quorate_model::runbook::RunbookRequest;
use quorate_model::seal::Filter;
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Digest, NodeId, Span, Timestamp, WallTime};
use quorate_sim::recording::{Failure, Recording};

use crate::input::confirm::TypedProof;
use crate::model::Access;
use crate::settings::Settings;

/// An input to `update`, which receives the current time with it. A `usize` field is an index into
/// `Model::doors`.
#[derive(Clone, Debug)]
pub enum Event {
    /// A key press.
    Key(KeyEvent),
    /// Text pasted into the terminal, delivered as one event.
    Paste(String),
    /// The terminal was resized to (columns, rows).
    Resize(u16, u16),
    /// The timer fired.
    Tick,
    /// A connection changed state.
    Link(usize, Link),
    /// The access level that a plane grants this user.
    May(usize, Access),
    /// The permissions that a plane reports for this user, separated by commas.
    Permissions(usize, String),
    /// A new cluster view arrived.
    View(usize, Box<ClusterView>),
    /// A cluster view arrived late, by the given delay.
    Late(usize, Box<ClusterView>, Span),
    /// The reply to a call, or the reason it failed.
    Reply(usize, Result<CallReply, CallFailed>),
    /// The outcome of a node change.
    Changed(usize, Changed),
    /// Older audit records of a cluster, or the reason they could not be fetched.
    Records(ClusterId, Result<Vec<ChainedRecord>, String>),
    /// A progress message from a lab that is starting.
    Progress(String),
    /// The lab could not be started.
    Failed(String),
    /// A message for the user.
    Told(String),
    /// The mouse wheel was turned; `true` is down.
    Wheel(bool),
    /// The left button was pressed at that column and row.
    Click(u16, u16),
    /// The plane reports that this user is an auditor.
    Auditor,
    /// The answer to a `Command::Read`, or why there is none.
    Read(Reading, Result<Box<Found>, String>),
    /// The state of the drill that this console is playing.
    Drill(Box<DrillProgress>),
    /// The result of a `Command::Prove`.
    Proved(Proved),
}

/// What the console reads beyond a cluster's status. An incident's id is `None` for the newest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The summary of the period between two times; `None` leaves an end open.
    Summary(Option<WallTime>, Option<WallTime>),
    /// An incident with its audit records.
    Incident(Option<String>),
    /// The same, with the views that the engine had during it.
    Replay(Option<String>),
    /// Something inside a node, from its agent.
    Node(NodeId, Inquiry),
    /// Each node's running settings, or why they are unknown.
    Settings,
    /// A failure, simulated in this process from the plane's configuration and status.
    Simulation(Failure),
    /// The backups in the repository, newest first.
    Backups,
    /// This revision and those before it, each with its changes.
    Revisions(u64),
    /// The hundred audit records up to this one.
    Records(u64),
}

/// The answer to the [`Reading`] of the same name.
#[derive(Clone, Debug)]
pub enum Found {
    Summary(History),
    Incident(Incident, Vec<ChainedRecord>),
    Replay(Incident, Vec<ChainedRecord>, quorate_engine::journal::Views),
    Node(Inspection),
    Settings(Vec<(NodeId, Result<quorate_model::drift::Settings, String>)>),
    Simulation(Box<Recording>),
    Backups(Vec<Backup>),
    Revisions(Vec<(Revision, Vec<FileChange>)>),
    Records(Vec<ChainedRecord>),
}

/// `psql` or `redis-cli`, for one node.
#[derive(Clone, Debug, PartialEq)]
pub struct Client {
    pub(crate) title: String,
    pub(crate) program: &'static str,
    pub(crate) arguments: Vec<String>,
    pub(crate) database: Option<String>,
}

/// What an auditor asks the console for.
#[derive(Clone, Debug, PartialEq)]
pub enum Proof {
    /// A sealed export, with the number of older records that the selection has not searched.
    Export(Filter, u64),
    /// A check of every record against the agents' heads.
    Chain,
    /// The evidence pack of a period.
    Pack(Option<WallTime>, Option<WallTime>),
    /// The postmortem of this incident, with its records.
    Incident(String),
}

/// The result of a [`Proof`].
#[derive(Clone, Debug)]
pub struct Proved {
    pub(crate) title: &'static str,
    pub(crate) passed: bool,
    pub(crate) lines: Vec<String>,
}

/// A call that got no reply.
#[derive(Clone, Debug)]
pub struct CallFailed {
    /// The error message.
    pub(crate) why: String,
    /// Whether the other side may have acted.
    pub(crate) outcome_unknown: bool,
}

/// The state of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Link {
    /// No attempt has been made yet.
    Idle,
    /// An attempt is in progress.
    Connecting {
        /// The name of the plane or agent.
        target: String,
        /// The number of this attempt, from 1.
        attempt: u32,
    },
    /// Connected to a plane or an agent.
    Live {
        /// The name of the plane or agent.
        target: String,
        /// Whether the peer is a plane rather than an agent.
        plane: bool,
    },
    /// Disconnected, and waiting to retry.
    Lost {
        /// The error message.
        why: String,
        /// The number of the next attempt.
        attempt: u32,
        /// When the next attempt starts.
        retry_at: Timestamp,
        /// When the wait began.
        since: Timestamp,
    },
}

/// What the console asks a plane to do.
#[derive(Debug, PartialEq)]
pub enum Change {
    /// Create a plan.
    Propose(Proposal),
    /// Sign and execute a plan. This requires a typed confirmation.
    Execute(TypedProof),
    /// Dismiss a pending plan.
    Dismiss(Digest),
    /// Reset the failover cooldown, rate limit and crash-loop counters, with a reason.
    Acknowledge(String),
    /// Suspend automatic role changes for a duration, with a reason. `None` ends the hold.
    Hold(Option<Span>, String),
    /// Verify the current state with a test write.
    Verify,
    /// Change one node, with a reason.
    Node(NodeChange, NodeId, String),
    /// Start a runbook, or act on a run.
    Runbook(RunbookRequest),
    /// Annotate an incident, or take command of it.
    Incident(IncidentRequest),
    /// Sign an approval or a rejection.
    Decide {
        /// Whether the plan is approved or rejected.
        verdict: Verdict,
        /// The digest of the plan that was on the screen.
        plan: Digest,
        /// When its request expires.
        deadline: WallTime,
        /// The approver's reason.
        reason: String,
    },
    /// Close a break-glass review.
    CloseReview {
        /// The plan that was executed.
        plan: Digest,
        /// The reviewer's conclusion.
        reason: String,
    },
    /// Act on an evacuation of the plane's clusters.
    Evacuation(EvacuationChange),
    /// Send a request that needs no signature.
    Call(Box<CallRequest>),
}

/// What the console does with an evacuation. Starting and approving need a typed confirmation.
#[derive(Clone, Debug, PartialEq)]
pub enum EvacuationChange {
    /// Sign each cluster's plan, and hand them to the plane.
    Start(Box<quorate_engine::evacuation::FleetPlan>),
    /// Approve these plans, with a reason.
    Approve(Vec<quorate_client::evacuation::Unapproved>, String),
    /// Cancel the parts that have not begun, with a reason.
    Stop(Vec<quorate_model::evacuation::EvacuationPart>, String),
}

/// A side effect that `update` asks the runner to perform.
#[derive(Debug, PartialEq)]
pub enum Command {
    /// Exit the console.
    Quit,
    /// Put the console into the background of the shell.
    Suspend,
    /// Send a change to the plane. A read-only console has no executor for this.
    Change(Change),
    /// Fetch older audit records.
    Records {
        /// The cluster whose audit log is read.
        cluster: ClusterId,
        /// The number of the first record.
        first: u64,
        /// The maximum number of records.
        limit: usize,
    },
    /// Hand the terminal to the user's own client.
    Client(Client),
    /// Read about a cluster's past.
    Read(ClusterId, Reading),
    /// Tell the drill's runner what the participant did.
    Drill(DrillInput),
    /// Reconnect to the planes without waiting for the next attempt.
    Retry,
    /// Put text on the clipboard of the terminal (OSC 52).
    Copy(String),
    /// Copy the whole screen to the clipboard.
    CopyScreen,
    /// Save the screen as SVG, ANSI and text.
    Save,
    /// Write these records into a sealed file.
    Export(Vec<ChainedRecord>),
    /// Use this built-in theme.
    Theme(&'static str),
    /// Use this built-in keymap.
    Keymap(&'static str),
    /// Save these settings.
    Keep(Settings),
    /// Ring the terminal's bell.
    Bell,
    /// Write or verify evidence of the current cluster.
    Prove(Proof),
}

/// The current time, passed in with each event.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moment {
    /// Monotonic time, which keeps counting while the machine is suspended.
    pub now: Timestamp,
    /// The same instant by the local wall clock.
    pub wall: WallTime,
}
