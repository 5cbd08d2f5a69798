//! What a menu item, a row or the NEXT line leads to: a command and its subject, without the reason and the
//! other values that a form asks for.

use quorate_messages::CallRequest;
use quorate_model::NodeId;
use quorate_model::incident::IncidentRequest;
use quorate_model::maintenance::{Repair, Task};
use quorate_model::remedy::{Intervention, Remedy};
use quorate_model::request::OperatorRequest;
use quorate_presentation::next_step::{Offer, Target};

use super::command::Action;
use crate::state::screens::Tab;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Intent {
    pub(crate) action: Action,
    pub(crate) subject: Subject,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Subject {
    None,
    Cluster,
    CurrentHold,
    Node(NodeId),
    /// A runbook's id, or a run's number.
    Runbook(String),
    /// An answer to a question, from 1.
    Option(usize),
    Tab(NodeId, Tab),
    Offer(NodeId, Offer),
    Request(Box<Request>),
    /// An incident's id, or what to copy.
    Text(String),
}

/// A request that is complete but for the user's consent, and any reason.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Request {
    pub(crate) title: String,
    /// What sending it does.
    pub(crate) effect: String,
    pub(crate) call: CallRequest,
}

impl Request {
    /// The connection limit that the form asks for.
    pub(super) fn limit(&mut self) -> Option<&mut u32> {
        match &mut self.call {
            CallRequest::Intervene(Intervention {
                remedy: Remedy::LimitRole { limit, .. },
                ..
            }) => Some(limit),
            _ => None,
        }
    }

    /// The text that the form asks for, with its label.
    pub(super) fn text(&mut self) -> Option<(&'static str, &mut String)> {
        match &mut self.call {
            CallRequest::Intervene(asked) => Some(("Reason", &mut asked.reason)),
            CallRequest::Operate(OperatorRequest::Propose(proposal)) => {
                Some(("Reason", &mut proposal.reason))
            }
            CallRequest::Incident(IncidentRequest::Declare { title }) => Some(("Title", title)),
            CallRequest::Incident(IncidentRequest::Close { findings, .. }) => {
                Some(("Cause", &mut findings.cause))
            }
            _ => None,
        }
    }
}

impl Subject {
    /// The argument that names it at the prompt.
    pub(super) fn word(&self) -> String {
        match self {
            Self::None | Self::Request(_) => String::new(),
            Self::Cluster => "cluster".into(),
            Self::CurrentHold => "end".into(),
            Self::Node(node) | Self::Tab(node, _) | Self::Offer(node, _) => node.to_string(),
            Self::Runbook(name) | Self::Text(name) => name.clone(),
            Self::Option(number) => number.to_string(),
        }
    }
}

impl Action {
    pub(crate) fn asking(
        self,
        title: impl Into<String>,
        effect: impl Into<String>,
        call: CallRequest,
    ) -> Intent {
        self.on(Subject::Request(Box::new(Request {
            title: title.into(),
            effect: effect.into(),
            call,
        })))
    }

    pub(crate) fn on(self, subject: Subject) -> Intent {
        Intent { action: self, subject }
    }
}

impl From<Action> for Intent {
    fn from(action: Action) -> Self {
        action.on(Subject::None)
    }
}

impl From<Target> for Intent {
    fn from(target: Target) -> Self {
        match target {
            Target::Runbook(name) => {
                Action::Runbook.on(name.map_or(Subject::None, Subject::Runbook))
            }
            Target::Promote { to, accepts_loss } => {
                let action = if accepts_loss { Action::AcceptLoss } else { Action::Switchover };
                action.on(to.map_or(Subject::None, Subject::Node))
            }
            Target::Restart(node) => Action::Restart.on(Subject::Node(node)),
            Target::Undrain(node) => Action::Undrain.on(Subject::Node(node)),
            Target::Readmit(node) => Action::Readmit.on(Subject::Node(node)),
            Target::AddVoter(node) => Action::Add.on(Subject::Node(node)),
            Target::Offer(node, offer) => Action::Activity.on(Subject::Offer(node, offer)),
            Target::Activity(node) => Action::Open.on(Subject::Tab(node, Tab::Activity)),
            Target::Statements(node, is_redis) => Action::Open
                .on(Subject::Tab(node, if is_redis { Tab::Commands } else { Tab::Statements })),
            Target::Log(node) => Action::Open.on(Subject::Tab(node, Tab::Log)),
            Target::Intervene(asked) => intervene(Action::Remedy, &asked.node, asked.remedy),
            Target::Repair(task) => repair(task),
            Target::Region(name) => Action::Region.on(Subject::Text(name)),
            Target::Copy(text) => Action::Copy.on(Subject::Text(text)),
            Target::EndHold => Action::Hold.on(Subject::CurrentHold),
            Target::Backups => Action::Backups.into(),
            Target::Jobs => Action::Jobs.into(),
            Target::Evidence => Action::Why.into(),
            Target::Resume => Action::Resume.into(),
            Target::Failback => Action::Failback.into(),
            Target::Acknowledge => Action::Acknowledge.into(),
            Target::Approve => Action::Approve.into(),
            Target::Execute => Action::Execute.into(),
            Target::Dismiss => Action::Dismiss.into(),
            Target::Done => Action::Done.into(),
            Target::Answer => Action::Answer.into(),
            Target::Request => Action::Request.into(),
            Target::RunCommand => Action::RunCommand.into(),
            Target::ApproveCommand => Action::ApproveCommand.into(),
            Target::Menu => Action::Menu.into(),
            Target::Stage => Action::Stage.into(),
            Target::Pick => Action::Pick.into(),
        }
    }
}

pub(crate) const ONLY_PLANS: &str = "This requests a plan. Nothing changes until it is executed.";

pub(crate) fn intervention(node: &NodeId, remedy: Remedy) -> CallRequest {
    CallRequest::Intervene(Intervention { node: node.clone(), remedy, reason: String::new() })
}

/// The form of a remedy, as it is declared. `action` is the command that opens it.
pub(crate) fn intervene(action: Action, node: &NodeId, remedy: Remedy) -> Intent {
    let wording = remedy.wording(node);
    action.asking(wording.label, wording.confirmation, intervention(node, remedy))
}

pub(crate) fn repair(repair: Repair) -> Intent {
    let title = match &repair.task {
        Task::DropSlot(name) => format!("Drop slot {name} on {}", repair.node),
        Task::Rebuild => format!("Rebuild {}", repair.node),
        Task::Finish(it) => format!("{} {}", it.either("Commit", "Roll back"), it.gid),
    };
    let instruction = quorate_model::request::OperatorRequest::Propose(repair.proposal());
    Action::Remedy.asking(
        title,
        crate::input::intent::ONLY_PLANS,
        CallRequest::Operate(instruction),
    )
}
