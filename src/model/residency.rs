//! Where a cluster's data is copied to, and whether its data classes allow that.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::constraints::{Resides, TransferException};
use crate::topology::{Cluster, Node, Policy};
use crate::{NodeId, WallTime};

/// A node with a copy of data in a region that the data's class forbids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The node.
    pub node: NodeId,
    /// Its region.
    pub region: String,
    /// The data class.
    pub class: String,
    /// The regions that the class allows.
    pub allowed: Vec<String>,
    /// The broken rule, unless it is that the copy may not be in the region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Every violation in a cluster. A node counts even while it is down, because its disk has the data.
pub fn violations(cluster: &Cluster, policy: &Policy, now: WallTime) -> Vec<Violation> {
    let mut found = vec![];
    for Node { node_id, region, .. } in cluster.data_nodes() {
        for class in &cluster.data_classes {
            if let Resides::Refused(allowed) = policy.constraints.residency.of(class, region, now) {
                let node = node_id.clone();
                let region = region.clone();
                let class = class.clone();
                found.push(Violation { node, region, class, allowed, problem: None });
            }
        }
    }
    found
}

/// The first violation as text, with the number of others; `None` if there is none.
pub fn describe(violations: &[Violation]) -> Option<String> {
    Some(match violations.split_first()? {
        (only, []) => only.to_string(),
        (first, others) => format!("{first}, and {} more", others.len()),
    })
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { node, region, class, allowed, problem } = self;
        let allowed = if allowed.is_empty() { "nowhere".into() } else { allowed.join(", ") };
        match problem {
            Some(problem) => f.write_str(problem),
            None => write!(f, "{node} has a copy of {class} in {region} (allowed: {allowed})"),
        }
    }
}

/// Replication from one region to a standby in another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The standby.
    pub node: NodeId,
    /// The primary's region.
    pub(crate) from: String,
    /// The standby's region.
    pub(crate) to: String,
    /// The classes whose own rules allow it.
    pub(crate) allowed: Vec<String>,
    /// The exceptions that allow the other classes.
    pub(crate) exceptions: Vec<TransferException>,
    /// The classes that nothing allows.
    pub(crate) forbidden: Vec<String>,
}

impl Transfer {
    /// The transfer between two nodes; `None` within one region.
    pub fn between(
        (primary, standby): (&Node, &Node),
        cluster: &Cluster,
        policy: &Policy,
        now: WallTime,
    ) -> Option<Self> {
        let node = standby.node_id.clone();
        let from = primary.region.clone();
        let to = standby.region.clone();
        let (mut allowed, mut exceptions, mut forbidden) = (vec![], vec![], vec![]);
        for class in &cluster.data_classes {
            match policy.constraints.residency.of(class, &to, now) {
                Resides::Allowed => allowed.push(class.clone()),
                Resides::Under(exception) => exceptions.push(exception),
                Resides::Refused(_) => forbidden.push(class.clone()),
            }
        }
        (from != to).then_some(Self { node, from, to, allowed, exceptions, forbidden })
    }
}

impl std::fmt::Display for Transfer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} replicates from {} to {}", self.node, self.from, self.to)?;
        self.forbidden.iter().try_for_each(|class| write!(f, "; {class} is NOT ALLOWED there"))?;
        for TransferException { class, basis, version, until, .. } in &self.exceptions {
            let basis = format!("{} {version}", basis.describe());
            write!(f, "; {class} under {}, until {}", basis.trim_end(), until.rfc3339())?;
        }
        self.allowed.iter().try_for_each(|class| write!(f, "; {class} is allowed there"))
    }
}

/// A place that has the data, or its key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    /// `primary`, `standby`, `repository`, `link`, `receiver`, `key` or `policy`.
    pub kind: String,
    pub name: String,
    pub region: Option<String>,
    /// Of a repository's files, or of the connection that feeds a copy; `None` if it is not measured.
    pub is_encrypted: Option<bool>,
    /// The exceptions that allow it.
    pub basis: Vec<String>,
    pub violations: Vec<Violation>,
    /// What a rule asks about, and quorate cannot see.
    pub not_measured: BTreeSet<String>,
}

impl Flow {
    pub fn new(
        kind: &str,
        name: impl ToString,
        region: Option<&String>,
        is_encrypted: Option<bool>,
    ) -> Self {
        Self {
            kind: kind.into(),
            name: name.to_string(),
            region: region.cloned(),
            is_encrypted,
            ..Self::default()
        }
    }

    pub(crate) fn violates(&mut self, class: &str, allowed: Vec<String>, problem: Option<String>) {
        let node = NodeId::new(&self.name);
        let region = self.region.clone().unwrap_or_default();
        self.violations.push(Violation { node, region, class: class.into(), allowed, problem });
    }
}
