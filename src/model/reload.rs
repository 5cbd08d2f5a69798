//! Configuration changes that are applied without a restart.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::operation::Operation;
use crate::plan::Approval;
use crate::topology::Policy;
use crate::{Digest, Span, WallTime};

/// Asks a plane or an agent to read its own files again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadRequest {
    /// Only validate the files and describe the change.
    pub dry_run: bool,
    /// The author's reason, for the audit log.
    pub reason: String,
    /// [`Change::contents`] of an earlier dry run. If the files differ from it, nothing is applied.
    pub expect: Option<Digest>,
    /// The result of the author's back-test, for the audit log.
    pub impact: Option<String>,
    /// The approvers' signatures over [`SignOff::digest`].
    pub signatures: Vec<Approval>,
    /// Revisions, oldest first. The last one takes the place of the shared files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<crate::revision::Revision>,
}

/// The change of one file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChange {
    /// The file's standard name, such as `policy.yaml` or `runbooks/ID`.
    pub file: String,
    /// A unified diff. A very long one is truncated, and says so.
    pub diff: String,
    /// Whether the diff is incomplete.
    pub truncated: bool,
}

/// The signatures that a change needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignOff {
    /// Covers the cluster's id, and the policy, allowlist and roles before and after.
    pub digest: Digest,
    /// How many approvers have to sign, besides the author.
    pub required: usize,
    /// The users who may sign.
    pub eligible: Vec<String>,
    /// The longest validity of a signature.
    pub timeout: Span,
}

/// How the files differ from what a process is running with.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// The files that a reload applies.
    pub files: Vec<FileChange>,
    /// The files that have changed too, but are read only at start.
    pub needs_restart: Vec<String>,
    /// The keys for which `cluster.yaml` is among them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restart_keys: Vec<String>,
    /// The digest of all files as they are now.
    pub contents: Digest,
    /// The digest of each file that should be the same on every host.
    pub shared: BTreeMap<String, Digest>,
    /// The users who may reload once the change is applied.
    pub reloaders: Vec<String>,
    /// `None` if no workflow covers the change.
    pub sign_off: Option<SignOff>,
    /// The new policy, if it differs from the running one.
    pub policy: Option<Policy>,
}

/// A change as the audit log records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedChange {
    /// When it was applied, by the clock of the process that applied it.
    pub at: WallTime,
    /// The user who requested it, or `SIGHUP`.
    pub author: String,
    /// The author's reason.
    pub reason: String,
    /// The result of the author's back-test; `None` if none was run.
    pub impact: Option<String>,
    /// The signatures that counted.
    pub sign_off: Vec<Approval>,
    /// What changed.
    pub files: Vec<FileChange>,
    /// The revision that brought the files; `None` if they are the host's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// The author of a reload that was requested with a signal.
pub const SIGHUP: &str = "SIGHUP";

impl ReloadRequest {
    pub fn operation(&self) -> Operation {
        if self.dry_run { Operation::ReadAudit } else { Operation::Reload }
    }

    /// The request that a signal stands for.
    pub fn by_signal() -> Self {
        Self { reason: "requested with a signal".into(), ..Self::default() }
    }
}

impl Change {
    /// Whether the new `cluster.yaml` takes effect now.
    pub fn applies_cluster(&self) -> bool {
        self.restart_keys.is_empty()
    }

    /// Which files have changed, in one line.
    pub fn summary(&self) -> String {
        let applied = (!self.files.is_empty()).then(|| file_names(&self.files));
        let later = self.needs_restart.iter().map(|file| format!("{file} needs a restart"));
        let parts: Vec<String> = applied.into_iter().chain(later).collect();
        if parts.is_empty() { "no file has changed".into() } else { parts.join("; ") }
    }
}

/// The names of the files, separated by commas.
pub fn file_names(files: &[FileChange]) -> String {
    files.iter().map(|change| change.file.as_str()).collect::<Vec<_>>().join(", ")
}

impl std::fmt::Display for AppliedChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let revision =
            self.revision.map(|number| format!(" from revision {number}")).unwrap_or_default();
        let files =
            if self.files.is_empty() { "unchanged files".into() } else { file_names(&self.files) };
        write!(f, "{files}{revision} for {}: {}", self.author, self.reason)?;
        let signers: Vec<&str> = self.sign_off.iter().map(|given| given.by.as_str()).collect();
        match signers.as_slice() {
            [] => Ok(()),
            names => write!(f, " (signed off by {})", names.join(" and ")),
        }
    }
}
