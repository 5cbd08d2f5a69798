//! Why an operator's request was refused, and what to try instead.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::message::Message;
use crate::plan::Check;
use crate::wording::{Refusal, if_known};

/// A refusal: nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotDone {
    /// Which check refused it.
    pub check: String,
    /// The reason, and what would change the result.
    pub why: Message,
    /// The reason in machine-readable form, if the engine refused.
    #[serde(default, deserialize_with = "if_known", skip_serializing_if = "Option::is_none")]
    pub reason: Option<Box<Refusal>>,
    /// The failed checks, with their values and limits if measured.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing: Vec<Check>,
    /// A node that could be promoted instead of the requested one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead: Option<NodeId>,
}

impl NotDone {
    /// A refusal by `check`, with only a text as its reason.
    pub fn new(check: impl Into<String>, why: impl Into<Message>) -> Self {
        Self { check: check.into(), why: why.into(), reason: None, failing: vec![], instead: None }
    }
}

impl fmt::Display for NotDone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "refused ({}): {}", self.check, self.why)?;
        match &self.instead {
            Some(node) => write!(f, "; {node} passes every check: quorate plan --to {node}"),
            None => Ok(()),
        }
    }
}
