//! `allowlist.yaml`: who may connect, with which roles and approval key. Unlisted names are
//! refused.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_model::ClusterId;
use quorate_model::digest::digest_of;
use quorate_model::permission::Privilege;
use quorate_model::text::counted;
use serde::Deserialize;

use crate::pins::{Pins, SecuritySettings};
use crate::problem::Spanned;
use crate::rbac::{Rbac, Workflow};
use crate::{Problem, token};

/// The built-in roles. [`Allowlist::may`] also covers those of `rbac.yaml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// An agent.
    Node,
    /// The control plane.
    Plane,
    /// Has read-only access.
    Viewer,
    /// Has read-only access, for reviewing the audit log.
    Auditor,
    /// Requests plans and performs routine operations.
    Operator,
    /// Approves and executes plans.
    Approver,
    /// Has every user permission.
    Admin,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// Every user, node and control plane that may connect. Unlisted names are refused. Required
    /// unless there is `allowed_nodes`.
    identities: Option<Vec<Entry>>,
    /// Another way to list nodes: each entry is an identity with the role `node`. Default: none.
    allowed_nodes: Option<Vec<NodeEntry>>,
    /// Requirements for TLS connections. Default: none.
    #[serde(default)]
    security_settings: SecuritySettings,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "the descriptive keys are accepted but not used")]
struct NodeEntry {
    /// The node's name, which must be the common name in its certificate. Required.
    node_id: Spanned<String>,
    /// As in `identities`. Default: none.
    fingerprint: Option<Spanned<String>>,
    /// For documentation; the address comes from `cluster.yaml`.
    endpoint: Option<String>,
    /// For documentation; the region comes from `cluster.yaml`.
    region: Option<String>,
    /// The subject of the node's certificate. A difference is reported as a warning; to refuse other
    /// certificates, use `fingerprint`. Default: none.
    certificate_dn: Option<String>,
}

impl From<NodeEntry> for Entry {
    fn from(NodeEntry { node_id, fingerprint, .. }: NodeEntry) -> Self {
        let role = Spanned::new("node".into(), node_id.referenced, node_id.defined);
        Self {
            name: node_id,
            roles: vec![role],
            approval_key: None,
            fingerprint,
            token_hash: None,
            region: None,
            clusters: None,
        }
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Entry {
    /// The common name in the identity's certificate. It must be unique, and may not begin with
    /// `policy` and a space. Required.
    name: Spanned<String>,
    /// The identity's roles: `node` for an agent, `plane` for the control plane, and for users
    /// `viewer`, `auditor`, `operator`, `approver`, `sre_oncall`, `admin`, `service` or a role defined in
    /// `rbac.yaml`. Required.
    roles: Vec<Spanned<String>>,
    /// The user's Ed25519 public key as 64 hex digits, printed by `quorate approval-key`. A user
    /// needs one to execute or approve plans. Default: none.
    #[serde(default)]
    approval_key: Option<Spanned<String>>,
    /// Pins the identity to one certificate: `sha256:` and 64 hex digits. Separate several with
    /// commas during a renewal. Default: any certificate from the authority.
    fingerprint: Option<Spanned<String>>,
    /// The hash of a bearer token for the HTTP API, printed by `quorate token`. Separate several
    /// with commas during a rotation. Default: none.
    token_hash: Option<Spanned<String>>,
    /// The ids of the clusters in which this entry applies. There it replaces an entry with the same
    /// name and no `clusters`. Default: all.
    clusters: Option<Vec<Spanned<String>>>,
    /// Where the user works, for the audit log. Default: unknown.
    region: Option<String>,
}

#[derive(Clone, Debug)]
struct Member {
    roles: BTreeSet<String>,
    privileges: BTreeSet<Privilege>,
    key: Option<[u8; 32]>,
    region: Option<String>,
}

/// Who may connect and what they may do, with the roles and workflows of `rbac.yaml`.
#[derive(Clone, Debug, Default)]
pub struct Allowlist {
    identities: BTreeMap<String, Member>,
    rbac: Rbac,
    workflow_digest: String,
    pins: Pins,
    /// The identity that each token's hash stands for.
    tokens: BTreeMap<String, String>,
    /// The clusters that its entries are limited to.
    pub(super) named_clusters: Vec<Spanned<String>>,
}

fn add_tokens(
    path: &Path,
    tokens: &mut BTreeMap<String, String>,
    name: &str,
    hashes: &Spanned<String>,
) -> Result<(), Problem> {
    for text in hashes.value.split(',') {
        let what = "token_hash: expected sha256: and 64 hex digits, as `quorate token` prints them";
        let hash = token::parse_hash(text).ok_or_else(|| Problem::at(path, hashes, what))?;
        if let Some(other) = tokens.insert(hash, name.to_owned()) {
            return Err(Problem::at(path, hashes, format!("{other} has the same token")));
        }
    }
    Ok(())
}

impl Allowlist {
    /// Reads `allowlist.yaml` with only the built-in roles.
    ///
    /// # Errors
    /// A [`Problem`] with file, line and column.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        Self::read_with_rbac(path, None)
    }

    /// Reads `allowlist.yaml` and `rbac.yaml`, and checks that the listed users can satisfy every
    /// workflow.
    ///
    /// # Errors
    /// As [`Allowlist::read`].
    pub fn read_with_rbac(path: &Path, rbac: Option<&Path>) -> Result<Self, Problem> {
        let rbac = rbac.map(Rbac::read).transpose()?.unwrap_or_default();
        Self::check(path, crate::read(path)?, rbac, None)
    }

    /// Like [`Allowlist::read_with_rbac`], with the entries that are limited to `cluster` too.
    ///
    /// # Errors
    /// As [`Allowlist::read`].
    pub(crate) fn read_for(
        path: &Path,
        rbac: Option<&Path>,
        cluster: &ClusterId,
    ) -> Result<Self, Problem> {
        let rbac = rbac.map(Rbac::read).transpose()?.unwrap_or_default();
        Self::parse_for(path, &crate::read_text(path)?, rbac, cluster)
    }

    pub(super) fn parse_for(
        path: &Path,
        text: &str,
        rbac: Rbac,
        cluster: &ClusterId,
    ) -> Result<Self, Problem> {
        let mut allowlist = Self::check(path, crate::parse(path, text)?, rbac, Some(cluster))?;
        allowlist.pins.cluster = Some(cluster.clone());
        Ok(allowlist)
    }

    /// Parses the text of `allowlist.yaml`; `path` is for messages.
    ///
    /// # Errors
    /// As [`Allowlist::read`].
    pub fn parse(path: &Path, text: &str) -> Result<Self, Problem> {
        Self::parse_with_rbac(path, text, Rbac::default())
    }

    /// The same, with the roles and workflows of an `rbac.yaml`.
    ///
    /// # Errors
    /// As [`Allowlist::read`].
    pub fn parse_with_rbac(path: &Path, text: &str, rbac: Rbac) -> Result<Self, Problem> {
        Self::check(path, crate::parse(path, text)?, rbac, None)
    }

    fn check(
        path: &Path,
        file: File,
        rbac: Rbac,
        cluster: Option<&ClusterId>,
    ) -> Result<Self, Problem> {
        let (mut identities, mut tokens) = (BTreeMap::new(), BTreeMap::new());
        let mut pins = Pins::new(path, file.security_settings)?;
        if file.identities.is_none() && file.allowed_nodes.is_none() {
            return Err(Problem::line(path, 1, 1, "expected identities or allowed_nodes"));
        }
        let subject =
            |node: &NodeEntry| Some((node.node_id.value.clone(), node.certificate_dn.clone()?));
        pins.subjects = file.allowed_nodes.iter().flatten().filter_map(subject).collect();
        let nodes = file.allowed_nodes.into_iter().flatten().map(Entry::from);
        let entries = file.identities.into_iter().flatten().chain(nodes);
        let (limited, mut entries): (Vec<_>, Vec<_>) =
            entries.partition(|entry| entry.clusters.is_some());
        // Without a cluster, the approvers may all be among the entries that are left out.
        let is_complete = cluster.is_some() || limited.is_empty();
        let applies = |entry: &Entry| {
            entry
                .clusters
                .iter()
                .flatten()
                .any(|id| cluster.is_some_and(|own| own.as_str() == id.value))
        };
        let named_clusters =
            limited.iter().flat_map(|entry| entry.clusters.clone()).flatten().collect();
        let limited: Vec<Entry> = limited.into_iter().filter(applies).collect();
        entries.retain(|entry| !limited.iter().any(|own| own.name.value == entry.name.value));
        for entry in entries.into_iter().chain(limited) {
            if let Some(fingerprint) = &entry.fingerprint {
                pins.add(path, &entry.name.value, fingerprint)?;
            }
            if let Some(hashes) = &entry.token_hash {
                add_tokens(path, &mut tokens, &entry.name.value, hashes)?;
            }
            let key = match &entry.approval_key {
                None => None,
                Some(text) => {
                    let bytes =
                        hex::decode(&text.value).ok().and_then(|b| <[u8; 32]>::try_from(b).ok());
                    Some(bytes.ok_or_else(|| {
                        Problem::at(
                            path,
                            text,
                            "approval_key: expected 64 hex digits (an Ed25519 public key)",
                        )
                    })?)
                }
            };
            if quorate_model::plan::is_policy(&entry.name.value) {
                let what = format!(
                    "identity {:?} begins with \"policy \", which is reserved for the plane's \
                     automatic decisions: choose another name",
                    entry.name.value
                );
                return Err(Problem::at(path, &entry.name, what));
            }
            entry.roles.iter().try_for_each(|role| rbac.check_role(path, role))?;
            let roles: BTreeSet<String> = entry.roles.into_iter().map(|role| role.value).collect();
            let privileges = roles.iter().flat_map(|role| rbac.privileges(role)).collect();
            let member = Member { roles, privileges, key, region: entry.region };
            if identities.insert(entry.name.value.clone(), member).is_some() {
                return Err(Problem::at(
                    path,
                    &entry.name,
                    format!("identity {:?} is listed twice", entry.name.value),
                ));
            }
        }
        let mut allowlist =
            Self { identities, rbac, workflow_digest: String::new(), pins, tokens, named_clusters };
        if is_complete {
            allowlist.check_satisfiable(path)?;
        }
        allowlist.workflow_digest = allowlist.digest_workflows();
        Ok(allowlist)
    }

    /// A workflow that cannot be satisfied would block every manual failover.
    fn check_satisfiable(&self, path: &Path) -> Result<(), Problem> {
        let problem = |place, what| Err(Problem { place, ..Problem::file(&self.rbac.file, what) });
        let listed = |roles: &BTreeSet<String>| Vec::from_iter(roles.clone()).join(" or ");
        let file = path.display();
        for Workflow { name, required, roles, place, .. } in self.rbac.workflows() {
            let approvers = self.keys(roles);
            let executors = self.users().filter(|user| self.may_execute_approved(user));
            let mut executors = executors.filter_map(|user| self.approval_key(user));
            let others = |executor| approvers.iter().filter(|key| **key != executor).count();
            if !executors.any(|executor| others(executor) >= *required) {
                let what = format!(
                    "workflow {name} cannot be satisfied: it needs {} with role {} and another user \
                     who executes, each with their own approval_key; {file} has {} with such a role",
                    counted(*required, "approver"),
                    listed(roles),
                    counted(approvers.len(), "key"),
                );
                return problem(*place, what);
            }
        }
        if let Some(workflow @ Workflow { required, roles, place, .. }) = &self.rbac.policy_change
            && !self.can_sign_off(workflow)
        {
            let what = format!(
                "workflow policy_change cannot be satisfied: {file} needs {} with role {} and \
                 an approval_key, and another user with continuity:configure_policy",
                counted(*required, "approver"),
                listed(roles),
            );
            return problem(*place, what);
        }
        let (roles, place) = (&self.rbac.break_glass, self.rbac.break_glass_place);
        if place.is_some() && self.keys(roles).is_empty() {
            let what = format!(
                "break_glass cannot be used: {file} has no user with an approval_key and role {}",
                listed(roles)
            );
            return problem(place, what);
        }
        let approvers = || self.users().filter(|user| self.is_approver(user));
        let is_reviewed = |user: &str| approvers().any(|other| !self.is_same_signer(user, other));
        if let Some(user) = self.signers(roles).find(|user| !is_reviewed(user)) {
            let what = format!(
                "break-glass by {user} could never be reviewed: {file} has no other approver"
            );
            return problem(place, what);
        }
        Ok(())
    }

    /// Whether some user who may change the configuration has enough others to sign it off.
    fn can_sign_off(&self, workflow: &Workflow) -> bool {
        let keys = self.keys(&workflow.roles);
        let others =
            |author| keys.iter().filter(|key| Some(**key) != self.approval_key(author)).count();
        let mut authors = self.users().filter(|user| self.may(user, Privilege::ConfigurePolicy));
        authors.any(|author| others(author) >= workflow.required)
    }

    /// The workflow that signs a revision off. Without `policy_change` it is the strictest,
    /// because a revision could remove any of them.
    pub fn revision_workflow(&self) -> Option<&Workflow> {
        let strictness = |workflow: &&Workflow| {
            let signers = self.keys(&workflow.roles).len();
            (workflow.required, std::cmp::Reverse(signers))
        };
        self.rbac.policy_change.as_ref().or_else(|| self.rbac.workflows().max_by_key(strictness))
    }

    fn keys(&self, roles: &BTreeSet<String>) -> BTreeSet<[u8; 32]> {
        self.signers(roles).filter_map(|name| self.approval_key(name)).collect()
    }

    fn digest_workflows(&self) -> String {
        let workflows = self.rbac.workflows().map(|w| (w.name, w.required, self.keys(&w.roles)));
        let workflows: Vec<_> = workflows.collect();
        if workflows.is_empty() {
            return String::new();
        }
        digest_of(&(workflows, self.keys(&self.rbac.break_glass))).short().to_owned()
    }

    /// Identifies the workflows and the keys that can satisfy them; empty if there are none. The
    /// control plane compares it with each agent's.
    pub fn workflow_digest(&self) -> &str {
        &self.workflow_digest
    }

    /// The requirements for TLS connections.
    pub fn pins(&self) -> &Pins {
        &self.pins
    }

    /// The identity that a bearer token belongs to, given the token's [`token::hash`].
    pub fn holder_of_hash(&self, hash: &str) -> Option<&str> {
        self.tokens.get(hash).map(String::as_str)
    }

    /// The roles and workflows.
    pub fn rbac(&self) -> &Rbac {
        &self.rbac
    }

    /// Whether `name` has one of these built-in roles (an admin has all that users have).
    pub fn allows(&self, name: &str, permissions: &[Permission]) -> bool {
        let has = |role: &&str| self.identities.get(name).is_some_and(|m| m.roles.contains(*role));
        permissions.iter().any(|permission| {
            let roles: &[&str] = match permission {
                Permission::Node => &["node"],
                Permission::Plane => &["plane"],
                Permission::Viewer => &["viewer", "admin"],
                Permission::Auditor => &["auditor", "admin"],
                Permission::Operator => &["operator", "sre_oncall", "admin"],
                Permission::Approver => &["approver", "sre_oncall", "admin"],
                Permission::Admin => &["admin"],
            };
            roles.iter().any(has)
        })
    }

    /// Whether one of the user's roles has this permission.
    pub fn may(&self, name: &str, privilege: Privilege) -> bool {
        self.identities.get(name).is_some_and(|member| member.privileges.contains(&privilege))
    }

    /// Whether this is the certificate of the plane or of one of the cluster's agents.
    pub fn is_host_of(&self, cluster: &quorate_model::topology::Cluster, name: &str) -> bool {
        self.allows(name, &[Permission::Plane])
            || self.allows(name, &[Permission::Node]) && cluster.node(&name.into()).is_some()
    }

    /// Whether the user may execute a plan that has its approvals. The built-in `operator` may,
    /// although it may not execute a plan alone.
    pub fn may_execute_approved(&self, name: &str) -> bool {
        self.may(name, Privilege::TriggerManualFailover)
            || self.allows(name, &[Permission::Operator])
    }

    /// Whether there is any plan that the user may execute.
    pub fn may_sign(&self, name: &str) -> bool {
        self.may(name, Privilege::TriggerManualFailover)
            || self.rbac.workflows().next().is_some() && self.may_execute_approved(name)
            || self.has_role(name, &self.rbac.break_glass)
    }

    /// Whether the user may approve under any workflow.
    pub fn is_approver(&self, name: &str) -> bool {
        self.rbac.workflows().any(|workflow| self.has_role(name, &workflow.roles))
    }

    /// Whether `name` has any role at all.
    pub fn is_member(&self, name: &str) -> bool {
        self.identities.get(name).is_some_and(|member| !member.roles.is_empty())
    }

    /// Whether `name` has one of these roles.
    pub fn has_role(&self, name: &str, roles: &BTreeSet<String>) -> bool {
        self.identities.get(name).is_some_and(|member| !member.roles.is_disjoint(roles))
    }

    /// The roles of `name`.
    pub fn roles(&self, name: &str) -> impl Iterator<Item = &str> {
        self.identities.get(name).into_iter().flat_map(|member| &member.roles).map(String::as_str)
    }

    pub fn region(&self, name: &str) -> Option<String> {
        self.identities.get(name)?.region.clone()
    }

    /// A description and a short fingerprint of each approval key and token.
    pub fn fingerprints(&self) -> impl Iterator<Item = (String, String)> {
        let keys = self.users().filter_map(|name| {
            Some((format!("approval key of {name}"), hex::encode(&self.approval_key(name)?[..8])))
        });
        keys.chain(
            self.tokens
                .iter()
                .map(|(hash, name)| (format!("token of {name}"), format!("{hash:.23}"))),
        )
    }

    /// Every identity's name.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.identities.keys().map(String::as_str)
    }

    /// The users who have one of these roles and an approval key.
    pub fn signers<'a>(&'a self, roles: &'a BTreeSet<String>) -> impl Iterator<Item = &'a str> {
        self.users().filter(|name| self.has_role(name, roles) && self.approval_key(name).is_some())
    }

    /// Whether two names are one user, or share an approval key.
    pub fn is_same_signer(&self, one: &str, other: &str) -> bool {
        one == other || self.approval_key(one).is_some_and(|k| self.approval_key(other) == Some(k))
    }

    /// The key with which `name` approves.
    pub fn approval_key(&self, name: &str) -> Option<[u8; 32]> {
        self.identities.get(name)?.key
    }
}
