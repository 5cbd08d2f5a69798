//! What a problem keeps its node from doing, and what that means for the writes after a step.

use crate::NodeId;
use crate::finding::Code;
use crate::message::{Message, message};
use crate::wording::joined;

/// The start of a signed plan's first impact, if that is so.
pub const NO_RETURN: &str = "writes will not return";

/// What a step may need of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ability {
    /// Its server comes back after a stop.
    Restart,
    Promote,
    /// It can begin to replicate from another primary.
    Follow,
    /// It acknowledges the commits of the primary that it follows.
    Acknowledge,
    /// As primary, it has all the data and admits all clients.
    Serve,
}

/// A lasting problem of one node.
#[derive(Clone, Debug, PartialEq)]
pub struct Impairment {
    pub code: Code,
    pub node: NodeId,
    /// What its code keeps a node from doing, or a part of that.
    pub keeps_from: &'static [Ability],
    /// It names the node.
    pub message: Message,
}

impl Impairment {
    /// The finding's own summary and remedy stand where `message` has none.
    pub fn new(code: Code, node: &NodeId, message: impl Into<Message>) -> Self {
        let rule = code.rule();
        let [summary, remedy] =
            [rule.summary, rule.remedy].map(|it| it.replace("{}", node.as_str()));
        let message = Message::from(summary).because(message);
        let message = if message.advice().is_some() { message } else { message.hint(remedy) };
        Self { code, node: node.clone(), keeps_from: code.keeps_from(), message }
    }

    pub fn prevents(&self, ability: Ability) -> bool {
        self.keeps_from.contains(&ability)
    }
}

/// Whether writes work after a step, and when.
#[derive(Clone, Debug, PartialEq)]
pub enum Aftermath {
    Works,
    /// Commits wait until these nodes stream, which they come to do by themselves.
    After(Vec<NodeId>),
    /// It depends on these nodes, of which there is no fresh evidence.
    Unknown(Vec<NodeId>),
    /// Not until an operator acts. The hint says what would bring them back, which is the remedy of `first`.
    Never {
        why: Message,
        first: Option<Box<Impairment>>,
    },
}

impl Aftermath {
    /// `causes` are the problems of the nodes that commits on `primary` would wait for, the easiest to fix first.
    pub fn without_standbys(primary: &NodeId, causes: &[&Impairment]) -> Self {
        let wait = message!("commits on {primary} would wait for a standby");
        let facts = joined(causes.iter().map(|one| one.message.summary()), "; ");
        let remedies = joined(causes.iter().filter_map(|one| one.message.advice()).take(1), "");
        let remedy = if remedies.is_empty() { "add a standby".into() } else { remedies };
        let first = causes.first().map(|one| Box::new((*one).clone()));
        Self::Never { why: wait.because(facts).hint(remedy), first }
    }

    /// The warning for a step that goes ahead although writes do not return.
    pub fn warning(&self) -> Option<Message> {
        let Self::Never { why, .. } = self else { return None };
        Some(message!("{NO_RETURN}").because(why))
    }
}
