//! Signs that a server or its storage is slow, although it has not failed.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Span;

/// What an agent has measured besides its health checks. Older agents send none of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Strain {
    /// A late poll is the only cause of the primary's durability warning.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub late_poll: bool,
    /// How long the primary's last WAL flush took, if most of its recent ones were slow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_flush: Option<Span>,
    /// The volumes whose probe is late or fails; `None` unless all are being probed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volumes: Option<Vec<VolumeFault>>,
    /// The same for the agent's state and for the files of Redis. Writes may go on without those.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_volumes: Vec<VolumeFault>,
    /// A later release's state of a pass must not make the report unreadable.
    #[serde(
        deserialize_with = "crate::wording::if_known",
        skip_serializing_if = "Option::is_none"
    )]
    pub warmth: Option<crate::warming::Warmth>,
}

/// A volume that does not complete a small write in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeFault {
    pub path: String,
    /// Only the tables on it are affected.
    pub is_tablespace: bool,
    pub state: VolumeState,
}

/// From best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeState {
    /// Its device completes other writes.
    Slow,
    /// It has completed no write for a few seconds.
    Stalled,
    /// It has completed none for `postgres.frozen_volume_s`.
    Frozen,
}

impl fmt::Display for VolumeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.state == VolumeState::Slow { "is slow" } else { "completes no write" };
        write!(f, "the volume of {} {what}", self.path)
    }
}

impl Strain {
    pub fn worst_volume(&self) -> Option<&VolumeFault> {
        self.volumes.iter().flatten().max_by_key(|fault| (fault.state, !fault.is_tablespace))
    }

    /// A frozen volume that all writes need.
    pub fn frozen_volume(&self) -> Option<&VolumeFault> {
        self.worst_volume()
            .filter(|fault| fault.state == VolumeState::Frozen && !fault.is_tablespace)
    }

    /// Any volume that completes no write now. A start, a promotion or a vote would wait for it.
    pub fn stuck_volume(&self) -> Option<&VolumeFault> {
        let mut all = self.worst_volume().into_iter().chain(&self.other_volumes);
        all.find(|fault| fault.state > VolumeState::Slow)
    }

    pub fn has_passing_probes(&self) -> bool {
        self.volumes.as_ref().is_some_and(Vec::is_empty) && self.other_volumes.is_empty()
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
