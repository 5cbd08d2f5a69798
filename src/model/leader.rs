//! Redundant control planes: which one leads, and how agents tell it from a former leader.

use serde::{Deserialize, Serialize};

/// Identifies one period of leadership. A later leader always has a higher token, and a plane that
/// has never used etcd has the default one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderToken {
    /// Raised by a migration or a restore of etcd, after which revisions are not comparable.
    pub generation: u64,
    /// The etcd revision at which the leader was elected; 0 with the embedded store.
    pub revision: u64,
}

impl LeaderToken {
    /// The generation after this one. It is at least the Unix time, so that it also exceeds those of
    /// an installation of which nothing is left.
    pub fn next_generation(self, now: crate::WallTime) -> u64 {
        (self.generation + 1).max(u64::try_from(now.0 / 1_000).unwrap_or(0))
    }
}

impl std::fmt::Display for LeaderToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.generation, self.revision)
    }
}

impl std::str::FromStr for LeaderToken {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (generation, revision) = text.trim().split_once('.').unwrap_or_default();
        Ok(Self { generation: generation.parse()?, revision: revision.parse()? })
    }
}

/// One of several planes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaneStatus {
    /// Its name in `plane.yaml`.
    pub name: String,
    /// What it is doing.
    pub role: PlaneRole,
    /// How many audit records it lacks.
    pub behind: u64,
    /// Why it cannot take over; `None` if it can.
    pub problem: Option<String>,
    /// The region that it runs in; `None` if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The id of the key that it has rotated to since it started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The host that it shares with a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// When one of its certificates expires, if that is soon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiring: Option<crate::WallTime>,
}

/// What a plane is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlaneRole {
    /// It manages the clusters.
    Leader,
    /// It copies the leader's data.
    Standby,
    /// Its etcd lease has expired.
    Down,
}

impl PlaneRole {
    /// The label to display.
    pub fn word(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Standby => "standby",
            Self::Down => "down",
        }
    }
}

impl PlaneStatus {
    /// Whether it would take over if the leader failed.
    pub fn can_take_over(&self) -> bool {
        self.role == PlaneRole::Standby && self.problem.is_none()
    }
}

impl std::fmt::Display for PlaneStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.name, self.role.word())?;
        self.problem.iter().try_for_each(|problem| write!(f, " ({problem})"))
    }
}
