//! Whether certificates may be renewed or revoked on a cluster's hosts.

use std::collections::{BTreeMap, BTreeSet};

use quorate_config::Allowlist;
use quorate_model::digest::digest_of;
use quorate_model::permission::Privilege;
use quorate_model::plan::Approval;
use quorate_model::text::TEXT_MAX;
use quorate_model::{ClusterId, Digest, NotDone, WallTime};
use serde::{Deserialize, Serialize};

use crate::reload::missing_for;
use crate::{check_signers, revision};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CertificateChange {
    pub cluster: ClusterId,
    /// The validity of the renewed certificates; `None` renews none.
    pub days: Option<u32>,
    /// The whole revocation list: each serial number with its certificate's name.
    pub revoked: BTreeMap<String, String>,
    /// The author's, then the approvers'.
    pub signatures: Vec<Approval>,
}

impl CertificateChange {
    pub fn digest(&self) -> Digest {
        digest_of(&("certificate change", &self.cluster, self.days, &self.revoked))
    }

    pub fn serials(&self) -> BTreeSet<String> {
        self.revoked.keys().cloned().collect()
    }

    /// What it does on a host that knows these revocations, one fact a line.
    pub fn effects(&self, known: &BTreeSet<String>) -> Vec<String> {
        let renewal =
            self.days.map(|days| format!("renew the hosts' certificates for {days} days"));
        let new = self.revoked.iter().filter(|(serial, _)| !known.contains(*serial));
        let new = new.map(|(serial, name)| format!("revoke certificate {serial} of {name}"));
        match Vec::from_iter(renewal.into_iter().chain(new)) {
            none if none.is_empty() => vec!["deliver the revocation list again".into()],
            effects => effects,
        }
    }

    /// Checks the signatures as those of a revision, and returns the sign-off.
    pub fn authorize(
        &self,
        cluster: &ClusterId,
        users: &Allowlist,
        now: WallTime,
    ) -> Result<Vec<&Approval>, NotDone> {
        let refused = |why| NotDone::new("approval", why);
        let author = self.signatures.first().filter(|_| self.cluster == *cluster);
        let author =
            author.ok_or_else(|| refused("the change is not signed for this cluster".into()))?;
        check_signers(
            &self.digest(),
            &self.signatures[..1],
            (1, Privilege::ConfigurePolicy),
            users,
            now,
        )
        .map_err(refused)?;
        if !(1..=TEXT_MAX).contains(&author.reason.trim().chars().count()) {
            return Err(NotDone::new(
                "input",
                format!("a reason of 1 to {TEXT_MAX} characters is required"),
            ));
        }
        let given = revision::signed_off(&self.signatures, &self.digest(), users, Some(now));
        match revision::sign_off(self.digest(), users)
            .filter(|needed| given.len() < needed.required)
        {
            Some(needed) => {
                Err(refused(missing_for("the same command", &needed, &author.by, given.len())))
            }
            None => Ok(given),
        }
    }
}

/// Only a revision can remove an approval key, because stored revisions are verified with the keys of their time.
pub fn key_stays_valid(user: &str) -> NotDone {
    NotDone::new(
        "approval",
        format!(
            "the approval key of {user} would stay valid. Hint: first remove {user} from allowlist.yaml, and run \
             `quorate config apply`, which also ends their access"
        ),
    )
}

/// Whom a revocation shuts out, and who remains.
#[derive(Clone, Debug, Default)]
pub struct Exclusion<'a> {
    /// The nodes and users that can no longer connect, and `plane` if any plane may not.
    pub names: Vec<&'a str>,
    pub author: &'a str,
    pub primary: Option<&'a str>,
    /// Each voter, and whether it is running.
    pub voters: Vec<(&'a str, bool)>,
}

impl Exclusion<'_> {
    /// Refuses one that would stop writes, or leave a user able to approve.
    pub fn check(&self, users: &Allowlist) -> Result<(), NotDone> {
        let is_out = |name: &str| self.names.contains(&name);
        let remaining = self.voters.iter().filter(|(name, runs)| *runs && !is_out(name)).count();
        let (check, why) = if is_out("plane") {
            ("quorum", "a plane uses this certificate, or cannot be asked. Hint: first run `quorate pki renew \
              --all`, or for a lost plane `quorate store forget`; then revoke by serial number".into())
        } else if let Some(primary) = self.primary.filter(|primary| is_out(primary)) {
            (
                "quorum",
                format!(
                    "{primary} is the primary, and would lose its lease. Hint: switch over first"
                ),
            )
        } else if self.voters.iter().any(|(name, _)| is_out(name))
            && 2 * remaining <= self.voters.len()
        {
            (
                "quorum",
                format!(
                    "only {remaining} of {} voters would be running, which is no quorum. Hint: first bring \
                 the others back, or remove the node",
                    self.voters.len()
                ),
            )
        } else if is_out(self.author) {
            (
                "approval",
                "this is your own certificate. Hint: let another operator revoke it".into(),
            )
        } else if let Some(user) = self.names.iter().find(|name| users.approval_key(name).is_some())
        {
            return Err(key_stays_valid(user));
        } else {
            return Ok(());
        };
        Err(NotDone::new(check, why))
    }
}
