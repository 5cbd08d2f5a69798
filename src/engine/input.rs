//! The inputs of an engine. They are plain data, so that the plane can journal and replay them.

use quorate_model::command::CommandReply;
use quorate_model::observation::{Certificate, DiskSpace, NodeReport};
use quorate_model::plan::Approval;
use quorate_model::request::OperatorRequest;
use quorate_model::{Digest, NodeId, WallTime};
use serde::{Deserialize, Serialize};

use crate::requests::refused::RefusedRequest;

/// One event for the engine. Stale, duplicate and reordered inputs are normal: a report older than
/// the newest from the same agent process is dropped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Input {
    /// An agent's report.
    Report(Box<NodeReport>),
    /// An agent's reply to a command.
    Reply {
        /// The node that replied.
        node: NodeId,
        /// The command's id and outcome.
        reply: CommandReply,
    },
    /// A request from an operator, already authenticated by the plane's server.
    #[serde(rename = "person")]
    Operator {
        /// The operator's name.
        who: String,
        /// What the operator asks the engine to do.
        #[serde(rename = "order")]
        instruction: OperatorRequest,
    },
    /// Execute the pending plan; its signatures and approvals have been checked.
    Authorized {
        /// The digest of the plan that was authorized.
        plan: Digest,
        /// The demoted node's name as the executor typed it.
        demoted: String,
        /// The operator who requested it.
        requested_by: String,
        /// The executor's signature, then the approvals that count.
        signatures: Vec<Approval>,
    },
    /// Sets the deadline of the pending plan's approval workflow.
    Deadline {
        /// The digest of the plan that the deadline applies to.
        plan: Digest,
        /// When it expires; `None` if no workflow covers it.
        expires: Option<WallTime>,
    },
    /// Why the fleet pauses automatic role changes; empty to resume them.
    Fleet(String),
    /// A request was refused before it reached the engine, by authorization or another check.
    Refused(RefusedRequest),
    /// The remaining validity of the plane's own certificates.
    Certificates(Vec<Certificate>),
    /// The free disk space in the plane's state directory.
    #[serde(rename = "room")]
    DiskSpace(DiskSpace),
    /// What each server lacks to admit the clients of each other.
    Differences(Vec<quorate_model::drift::Difference>),
    /// News from the tool that runs a supervised cluster.
    Supervisor(quorate_model::supervised::Event),
    /// What the probes say about the running rollout.
    Gates(quorate_model::rollout::Gates),
    /// Only time has passed; lets the engine check its deadlines.
    Wakeup,
    /// This plane shares a node's host.
    PlaneHost {
        /// That node's `hostname`.
        host: String,
        /// Whether no other plane exists.
        is_only: bool,
    },
    /// News of the other active-active clusters.
    Peers(quorate_model::link::Peers),
}
