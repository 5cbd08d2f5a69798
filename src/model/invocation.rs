//! The command of a runbook's `run` step, as users see and approve it.

use serde::{Deserialize, Serialize};

use super::runbook::StepRef;
use super::{ClusterId, Digest, WallTime};

/// Exactly what would run, in one attempt of one step. Approvers sign its digest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Invocation {
    pub(crate) cluster: ClusterId,
    pub(crate) at: StepRef,
    pub(crate) made: WallTime,
    /// The command's name in `plane.yaml`.
    pub(crate) name: String,
    pub(crate) words: Vec<String>,
}

impl Invocation {
    pub(crate) fn digest(&self) -> Digest {
        super::plan::digest_of(&("runbook command", self))
    }

    /// Quoted only to show where each argument ends.
    pub(crate) fn line(&self) -> String {
        shell_words::join(&self.words)
    }
}

/// A command that has not been started yet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PendingCommand {
    pub(crate) invocation: Invocation,
    /// For scripts. Whatever signs computes it from `invocation`.
    pub(crate) digest: Digest,
    pub(crate) required: usize,
    pub(crate) request: Option<CommandRequest>,
    pub(crate) approved_by: Vec<String>,
    /// The users who may still approve it.
    pub(crate) eligible: Vec<String>,
    /// The users who may request it, or run it.
    pub(crate) permitted: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct CommandRequest {
    pub(crate) by: String,
    pub(crate) reason: String,
    pub(crate) expires: WallTime,
}

impl PendingCommand {
    /// What an approver signs, and until when; `None` until it is requested.
    pub(crate) fn to_sign(&self) -> Option<(Digest, WallTime)> {
        Some((self.invocation.digest(), self.request.as_ref()?.expires))
    }

    pub(crate) fn missing(&self) -> usize {
        self.required.saturating_sub(self.approved_by.len())
    }

    pub(crate) fn progress(&self) -> String {
        match (&self.request, self.missing()) {
            (None, 0) => "no approval required".into(),
            (None, _) => "not requested yet".into(),
            (Some(_), 0) => format!("approved by {}", self.approved_by.join(" and ")),
            (Some(CommandRequest { by, reason, .. }), _) => format!(
                "{} of {}, waiting for {}; requested by {by}: {reason}",
                self.approved_by.len(),
                self.required,
                self.eligible.join(" or ")
            ),
        }
    }
}

/// How a program ended.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Exit {
    Status(i32),
    NotStarted(String),
    /// It may have done all of its work, part of it, or none.
    Unknown(String),
}
