//! Signed revisions of the files that all of a cluster's processes share.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::digest::digest_of;
use crate::plan::Approval;
use crate::{ClusterId, Digest, WallTime};

/// The files of a revision. None of them holds a secret.
pub const FILES: [&str; 4] = ["cluster.yaml", "policy.yaml", "allowlist.yaml", "rbac.yaml"];
pub const VERSION: u32 = 1;

/// One state of the shared files. Number 0 stands for a host's own files, and is never signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    pub version: u32,
    pub cluster: ClusterId,
    pub number: u64,
    pub parent: Digest,
    pub files: BTreeMap<String, Arc<str>>,
    /// By the author's clock. It is not signed, so that approvers can sign first.
    pub made: WallTime,
    /// The author's, then the approvers'.
    pub signatures: Vec<Approval>,
}

impl Revision {
    /// Revision 0, with the shared ones among these files.
    pub fn base(cluster: ClusterId, mut files: BTreeMap<String, Arc<str>>) -> Self {
        files.retain(|name, _| FILES.contains(&name.as_str()));
        Self {
            version: VERSION,
            cluster,
            number: 0,
            parent: Digest::new(""),
            files,
            made: WallTime(0),
            signatures: vec![],
        }
    }

    /// The unsigned revision that follows this one.
    pub fn child(&self, files: BTreeMap<String, Arc<str>>, made: WallTime) -> Self {
        Self {
            number: self.number.saturating_add(1),
            parent: self.digest(),
            made,
            ..Self::base(self.cluster.clone(), files)
        }
    }

    /// What is signed. Revision 0 is known by its users and roles, so that a new host with later ones
    /// cannot be taken back to the start of the chain.
    pub fn digest(&self) -> Digest {
        match self.number {
            0 => digest_of(&(
                "configuration base",
                &self.cluster,
                self.files.get("allowlist.yaml"),
                self.files.get("rbac.yaml"),
            )),
            number => digest_of(&(
                "configuration revision",
                self.version,
                &self.cluster,
                number,
                &self.parent,
                &self.files,
            )),
        }
    }
}

/// Asks a plane or an agent for a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RevisionQuery {
    /// The one that it runs; there is none if it has not opted in.
    Running,
    /// One that it has accepted.
    Number(u64),
    /// One that the plane has checked recently, by the start of its digest.
    Proposed(String),
}

/// The revision that a process runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionState {
    pub number: u64,
    pub digest: String,
    /// Why it has not accepted a newer one, or runs only a part of this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// How many certificates it refuses as revoked; `None` before 0.14.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked: Option<usize>,
}
