//! Major upgrades of PostgreSQL: what a plan asks for, and each node's durable part in it.

use serde::{Deserialize, Serialize};

use crate::{Digest, Epoch, Member, NodeId, Span, WallTime};

/// The rate at which a clone is assumed to run, in MiB per second.
const CLONE_RATE: u32 = 50;

/// The part of a request or a plan that describes an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Upgrade {
    pub from: u32,
    pub to: u32,
    /// Commits do not wait for the first clone.
    pub continues_alone: bool,
    /// The signers state that there is a backup which quorate has not verified.
    pub has_backup_elsewhere: bool,
    pub size: Size,
    /// The old system identifier. The engine fills in this field and those below.
    pub system: u64,
    pub members: Vec<Member>,
    pub voters_version: u64,
    /// The standby that takes over after an abort.
    pub successor: Option<Member>,
}

impl Upgrade {
    /// An estimate of the time without writes.
    pub fn pause(&self) -> Span {
        let downtime = self.size.downtime();
        if self.continues_alone { downtime } else { downtime + self.size.clone_time() }
    }

    /// What the signers agree to, with `node` as the primary.
    pub fn effects(&self, node: &NodeId) -> Vec<String> {
        let size = self.size;
        let about = |span: Span| format!("about {}", humantime::format_duration(span.std()));
        let clone = format!("{} at {} MiB/s", about(size.clone_time()), size.clone_rate());
        let mut lines =
            vec![format!("{node} is down for {} (an estimate)", about(size.downtime()))];
        lines.push(if self.continues_alone {
            format!("new commits are then only on {node} until the first clone ends: {clone}")
        } else {
            format!("commits then wait until the first clone ends: {clone}")
        });
        if self.has_backup_elsewhere {
            lines.push("by signing, you state that a backup exists elsewhere".into());
        }
        lines
    }
}

/// What the length of an upgrade depends on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Size {
    pub bytes: u64,
    pub databases: u64,
    /// Tables, indexes, sequences and large objects, which `pg_upgrade` creates one by one.
    pub objects: u64,
    pub clone_max_mb_s: Option<u32>,
}

impl Size {
    /// An estimate of the time from the stop until the new server accepts connections.
    pub fn downtime(self) -> Span {
        Span::secs(8 + self.databases.min(1 << 20) + self.objects.min(1 << 32) / 200)
    }

    pub fn clone_rate(self) -> u32 {
        self.clone_max_mb_s.unwrap_or(CLONE_RATE).clamp(1, CLONE_RATE)
    }

    /// An estimate of the time from then until a standby acknowledges commits.
    pub fn clone_time(self) -> Span {
        Span::secs(5 + (self.bytes >> 20).min(1 << 32) / u64::from(self.clone_rate()))
    }
}

/// What an agent or the plane has found before an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    pub obstacles: Vec<String>,
    /// What the check had to leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<String>,
    /// The version of the node's data; 0 if it has none.
    pub major: u32,
    pub size: Size,
}

/// What the plane asks of an agent that has accepted the plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeStep {
    /// To the primary. The agents take every later step without the plane.
    Stop,
    /// Vote to abort for this reason, unless the node has voted already.
    Abort(String),
}

/// How far a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    Checking,
    Ready,
    /// The primary stops, and waits until every other node is detached.
    Stopping,
    /// Another node knows of the clean stop. If it is a voting standby, it has the shutdown checkpoint.
    Detached,
    /// The primary runs `pg_upgrade`. It starts its old data again only after an abort.
    Converting,
    /// The primary's new data is on disk, and it has voted to commit.
    Converted,
    /// The node's directories are being made to match the decision.
    Replacing,
    /// The primary resumes, and collects statistics.
    Finishing,
    Done,
}

/// A node's vote, or the decision.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Choice {
    Commit {
        system: u64,
    },
    Abort {
        why: String,
    },
    /// An abort before `pg_upgrade` could begin, so the primary keeps its role.
    Cancel {
        why: String,
    },
}

/// One node's part in an upgrade. It is stored with the node's other votes, and sent to its peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UpgradeState {
    pub plan: Digest,
    pub made: WallTime,
    /// The last epoch before the upgrade.
    pub epoch: Epoch,
    pub primary: Member,
    pub terms: Upgrade,
    pub stage: Stage,
    /// Written once.
    pub vote: Option<Choice>,
    pub decision: Option<Choice>,
    /// What has failed since the decision.
    pub problem: Option<String>,
    /// The primary's own measurement, from its stop until commits complete again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<Span>,
}

impl UpgradeState {
    pub fn is_committed(&self) -> bool {
        matches!(self.decision, Some(Choice::Commit { .. }))
    }

    /// Whether the node can be no candidate yet.
    pub fn is_open(&self) -> bool {
        self.stage < Stage::Finishing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_includes_the_first_clone_unless_the_primary_continues_alone() {
        let size = Size { bytes: 1000 << 20, databases: 2, objects: 400, clone_max_mb_s: None };
        let pause =
            |continues_alone| Upgrade { continues_alone, size, ..Upgrade::default() }.pause();
        assert_eq!([pause(true), pause(false)], [Span::secs(12), Span::secs(37)]);
    }
}
