//! What the agents report about a link, and what the plane makes of it.

use serde::{Deserialize, Serialize};

use crate::message::{Message, message};
use crate::observation::NodeReport;
use crate::residency::Flow;
use crate::text::visible;
use crate::{ClusterId, Digest, NodeId, Span, WallTime};

impl NodeReport {
    /// The tables whose rows diverted clients would not find, each with its database.
    pub fn unlinked_tables(&self) -> Vec<String> {
        let links = self.logical.iter().flat_map(|own| own.links.values());
        let tables = std::collections::BTreeSet::from_iter(links.flat_map(|link| &link.unlinked));
        tables.into_iter().map(|table| visible(table).into_owned()).collect()
    }
}

/// One end of a link, as seen on a primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkReport {
    pub at: WallTime,
    pub terms: Option<Digest>,
    /// Why the rest is unknown.
    pub failure: Option<String>,
    pub schema: Option<Digest>,
    /// The first thing that is wrong with the tables or the link's objects.
    pub problem: Option<Message>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// Whether it leaves out partitions of its tables.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// The first tables of an active-active database that are neither linked nor declared as local.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unlinked: Vec<String>,
    /// Whether its triggers have to be replaced before a verification can last.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_drop_rows: bool,
    pub outgoing: Option<Outgoing>,
    pub incoming: Option<Incoming>,
}

/// The slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outgoing {
    pub is_lost: bool,
    pub sender: Option<u32>,
    pub confirmed: u64,
    pub lag_bytes: u64,
    pub lag: Option<Span>,
    /// The bytes a second by which the lag keeps growing, although the subscriber applies changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub growth: Option<u64>,
    pub retained_bytes: u64,
    pub limit_bytes: u64,
}

impl Outgoing {
    /// The seconds until the WAL limit, while the lag keeps growing.
    pub fn limit_in(&self) -> Option<u64> {
        self.limit_bytes.saturating_sub(self.retained_bytes).checked_div(self.growth?)
    }
}

/// The subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incoming {
    pub is_enabled: bool,
    /// The tables whose first copy is not complete.
    pub copying: usize,
    pub errors: u64,
    /// Why it does not run.
    pub error: Option<String>,
    pub conflicts: Option<u64>,
    /// When it was created, or last verified; 0 if the tables may differ.
    pub verified: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    Streaming,
    /// It streams, but lags or cannot be trusted.
    Degraded,
    Copying,
    Stopped,
    /// The slot is gone, so the subscriber has to be reseeded.
    Broken,
    Missing,
    #[serde(other)]
    Unknown,
}

impl LinkState {
    pub fn word(self) -> &'static str {
        match self {
            Self::Streaming => "streaming",
            Self::Degraded => "degraded",
            Self::Copying => "copying",
            Self::Stopped => "stopped",
            Self::Broken => "broken",
            Self::Missing => "missing",
            Self::Unknown => "unknown",
        }
    }
}

/// One direction of a link. What is not known is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    pub name: String,
    pub from: ClusterId,
    pub to: ClusterId,
    /// The remaining cluster of a link of three.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub third: Option<ClusterId>,
    /// The place of `region` in `region_priority`, from 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region_rank: Option<usize>,
    pub active_active: bool,
    /// The publisher's primary, while it accepts writes.
    pub writer: Option<NodeId>,
    /// The region of the publisher's last primary.
    pub region: Option<String>,
    pub state: LinkState,
    pub why: Message,
    /// Whether it is degraded only because the tables may differ.
    pub needs_verify: bool,
    pub lag_bytes: Option<u64>,
    pub lag_ms: Option<u64>,
    pub retained_bytes: Option<u64>,
    pub limit_bytes: Option<u64>,
    /// While it cannot keep up, the seconds until it retains `limit_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_in_s: Option<u64>,
    pub apply_errors: Option<u64>,
    pub conflicts: Option<u64>,
    /// How it breaks a residency rule. Only the publisher's view knows that.
    pub forbidden: Option<String>,
    /// Whether the publisher's poolers lead to the subscriber.
    pub diverted: bool,
    /// The regions of the subscriber's data nodes; empty if they are unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub to_regions: Vec<String>,
    /// What the publisher's agent warns of. It does not affect the state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// Why the publisher's clients may not write in the subscriber's region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forbids_diversion: Option<String>,
    /// What else the publisher's rules bind: the subscriber's repositories and receivers, and its primary
    /// during a diversion.
    #[serde(skip)]
    pub onward: Vec<Flow>,
}

/// What the plane knows about a cluster with links, for the clusters at their other ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerFacts {
    /// Its backup repositories and receivers.
    pub copies: Vec<Flow>,
    /// When it last may have lost commits, however long ago.
    pub last_loss: Option<WallTime>,
    /// The access rules and critical settings of its primary.
    pub settings: Option<crate::drift::Settings>,
    /// The roles with which it subscribes.
    pub users: Vec<String>,
    /// Its poolers that lead to a peer.
    pub poolers: Vec<super::PeerPooler>,
}

impl LinkStatus {
    pub fn label(&self) -> String {
        match self.third {
            Some(_) => format!("{} from {} to {}", self.name, self.from, self.to),
            None => format!("{} from {}", self.name, self.from),
        }
    }

    /// The cluster at its other end; `None` if it joins the two peers of `own`.
    pub fn peer_of(&self, own: &ClusterId) -> Option<&ClusterId> {
        (self.from == *own).then_some(&self.to).or((self.to == *own).then_some(&self.from))
    }

    pub fn problem(&self) -> Option<Message> {
        (self.state != LinkState::Streaming)
            .then(|| message!("link {} is {}", self.label(), self.state.word()).because(&self.why))
    }
}
