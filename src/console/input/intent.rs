//! What a menu item, a row or the NEXT line leads to: a command and its subject, without the reason and the
//! other values that a form asks for.

use super::command::Action;
use crate::model::NodeId;
use crate::presentation::next_step::Target;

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
}

impl Subject {
    /// The argument that names it at the prompt.
    pub(super) fn word(&self) -> String {
        match self {
            Self::None => String::new(),
            Self::Cluster => "cluster".into(),
            Self::CurrentHold => "end".into(),
            Self::Node(node) => node.to_string(),
            Self::Runbook(name) => name.clone(),
            Self::Option(number) => number.to_string(),
        }
    }
}

impl Action {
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
            Target::Resume => Action::Resume.into(),
            Target::Failback => Action::Failback.into(),
            Target::Acknowledge => Action::Acknowledge.into(),
            Target::Approve => Action::Approve.into(),
            Target::Execute => Action::Execute.into(),
            Target::Dismiss => Action::Dismiss.into(),
            Target::Done => Action::Done.into(),
            Target::Answer => Action::Answer.into(),
            Target::Request => Action::Request.into(),
            Target::Menu => Action::Menu.into(),
            Target::Pick => Action::Pick.into(),
        }
    }
}
