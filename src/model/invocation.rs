//! The command of a runbook's `run` step, as users see and approve it.

use serde::{Deserialize, Serialize};

use crate::runbook::StepRef;
use crate::{ClusterId, Digest, WallTime};

/// Exactly what would run, in one attempt of one step. Approvers sign its digest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Invocation {
    pub cluster: ClusterId,
    pub at: StepRef,
    pub made: WallTime,
    /// The command's name in `plane.yaml`.
    pub name: String,
    pub words: Vec<String>,
}

impl Invocation {
    pub fn digest(&self) -> Digest {
        crate::digest::digest_of(&("runbook command", self))
    }

    /// Quoted only to show where each argument ends.
    pub fn line(&self) -> String {
        shell_words::join(&self.words)
    }
}

/// A command that has not been started yet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PendingCommand {
    pub invocation: Invocation,
    /// For scripts. Whatever signs computes it from `invocation`.
    pub digest: Digest,
    pub required: usize,
    pub request: Option<CommandRequest>,
    pub approved_by: Vec<String>,
    /// The users who may still approve it.
    pub eligible: Vec<String>,
    /// The users who may request it, or run it.
    pub permitted: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CommandRequest {
    pub by: String,
    pub reason: String,
    pub expires: WallTime,
}

impl PendingCommand {
    /// What an approver signs, and until when; `None` until it is requested.
    pub fn to_sign(&self) -> Option<(Digest, WallTime)> {
        Some((self.invocation.digest(), self.request.as_ref()?.expires))
    }

    pub fn missing(&self) -> usize {
        self.required.saturating_sub(self.approved_by.len())
    }

    pub fn progress(&self) -> String {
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
pub enum Exit {
    Status(i32),
    NotStarted(String),
    /// It may have done all of its work, part of it, or none.
    Unknown(String),
}
