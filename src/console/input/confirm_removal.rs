//! The confirmation before a voter is removed. It shows how many failures the remaining voters
//! tolerate, and asks for the node's name.

use quorate_model::view::ClusterView;
use quorate_model::{NodeId, Timestamp};

use super::confirm::{READ_FIRST, READ_FOR};

/// The state of an open removal dialog.
#[derive(Clone, Debug)]
pub(crate) struct Sure {
    /// The node to remove.
    pub(crate) node: NodeId,
    /// The operator's reason.
    pub(crate) reason: String,
    /// The number of voters before the removal.
    pub(crate) voters: usize,
    /// The text typed so far.
    pub(crate) typed: String,
    /// Why the last key was rejected; empty if it was not.
    pub(crate) hint: String,
    opened: Timestamp,
}

impl Sure {
    /// Opens the dialog for a node in `view`.
    pub(crate) fn ask(view: &ClusterView, node: NodeId, reason: String, now: Timestamp) -> Self {
        let (typed, hint) = (String::new(), String::new());
        Self { node, reason, voters: view.voters, typed, hint, opened: now }
    }

    /// How many voters may fail without losing the quorum, before and after the removal. An even
    /// number of voters tolerates no more failures than the odd number below it.
    pub(crate) fn may_fail(&self) -> (usize, usize) {
        (self.voters.saturating_sub(1) / 2, self.voters.saturating_sub(2) / 2)
    }

    /// Handles Enter.
    ///
    /// # Errors
    /// If the typed name is wrong, or the dialog has not been open long enough to be read.
    pub(crate) fn enter(&mut self, now: Timestamp) -> Result<(), String> {
        if self.typed != self.node.as_str() {
            let typed = std::mem::take(&mut self.typed);
            return Err(format!("{typed:?} is not {}", self.node));
        }
        if now < self.opened + READ_FOR {
            return Err(READ_FIRST.into());
        }
        Ok(())
    }
}
