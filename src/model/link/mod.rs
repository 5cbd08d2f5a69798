//! Links: logical replication between two or three clusters of one plane.
//!
//! Both clusters declare a `Link`. Each direction is a publication, a failover slot and a subscription, all
//! with one name. The agents of the two primaries report their ends, and the plane joins the reports in a
//! `LinkStatus`. `schema` judges the tables, and `sql` writes what an active-active link needs on them.
//!
//! A link of three clusters is three pairs, so each cluster has two `Link`s of one name. Each forwards what
//! it applies, or an update could arrive before its insert. The triggers skip what a cluster already has.

mod diversion;
pub mod schema;
pub mod sql;
mod status;

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::digest::digest_of;
use crate::{ClusterId, Digest, Span};

pub use diversion::PeerPooler;
pub use diversion::{Diversion, Divert, Peers};
pub use status::{Incoming, LinkReport, LinkState, Outgoing};
pub use status::{LinkStatus, PeerFacts};

/// A link, as one of its clusters declares it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub name: String,
    pub own: ClusterId,
    pub peer: ClusterId,
    /// The remaining cluster of a link of three.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub third: Option<ClusterId>,
    pub publishes: bool,
    pub subscribes: bool,
    pub database: String,
    /// Each as `schema.table`, sorted.
    pub tables: Vec<String>,
    /// Tables that a diversion may leave behind.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub local_tables: Vec<String>,
    /// The peer's servers.
    pub hosts: Vec<(String, u16)>,
    pub user: String,
    pub passfile: Option<PathBuf>,
    pub ca: Option<PathBuf>,
    /// Set for `last_write_wins` and `first_write_wins`.
    pub versioning: Option<Versioning>,
    pub max_retained_bytes: u64,
    pub max_lag: Span,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divert_after: Option<Span>,
}

/// The columns that order the versions of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioning {
    pub timestamp: String,
    pub tie_breaker: String,
    /// For `first_write_wins`, the same two for the row's creation. They are compared first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creation: Option<(String, String)>,
}

impl Versioning {
    /// Each column with its type.
    pub fn columns(&self) -> impl Iterator<Item = (&String, &'static str)> {
        let creation = self.creation.iter().flat_map(|(at, by)| [at, by]);
        let types = ["timestamp with time zone NOT NULL", "text NOT NULL"].into_iter().cycle();
        [&self.timestamp, &self.tie_breaker].into_iter().chain(creation).zip(types)
    }
}

impl Link {
    pub fn is_active_active(&self) -> bool {
        self.publishes && self.subscribes
    }

    /// Tells it from the cluster's other links, in reports and requests.
    pub fn key(&self) -> String {
        key(&self.name, self.third.as_ref())
    }

    pub fn members(&self) -> BTreeSet<&ClusterId> {
        [&self.own, &self.peer].into_iter().chain(&self.third).collect()
    }

    /// The pair that the two peers form. Only one of a cluster's two `Link`s returns it.
    pub fn between_peers(&self) -> Option<Self> {
        let peer = self.third.clone().filter(|third| self.peer < *third)?;
        Some(Self { own: self.peer.clone(), peer, third: Some(self.own.clone()), ..self.clone() })
    }

    /// Whether both have a table in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.database == other.database
            && self.tables.iter().any(|table| other.tables.contains(table))
    }

    /// The publisher and the subscriber of each direction.
    pub fn directions(&self) -> Vec<(&ClusterId, &ClusterId)> {
        let (out, back) = ((&self.own, &self.peer), (&self.peer, &self.own));
        let mut all = Vec::from_iter(
            self.publishes.then_some(out).into_iter().chain(self.subscribes.then_some(back)),
        );
        all.sort();
        all
    }

    /// The name of a direction's objects, which needs no quoting. It has the publisher in it, so that a
    /// wrong address cannot consume another slot.
    pub fn object_name(&self, publisher: &ClusterId) -> String {
        self.object_name_among(publisher, self.third.is_some())
    }

    /// The subscription's name if the link had two clusters instead of three, or the reverse.
    pub fn former_subscription(&self) -> String {
        self.object_name_among(&self.peer, self.third.is_none())
    }

    fn object_name_among(&self, publisher: &ClusterId, has_third: bool) -> String {
        let subscriber = if *publisher == self.own { &self.peer } else { &self.own };
        let name = match has_third {
            true => format!("quorate_{}_{publisher}_to_{subscriber}", self.name),
            false => format!("quorate_{}_from_{publisher}", self.name),
        };
        let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
        name.chars().map(plain).take(63).collect()
    }

    /// What all declarations must agree on.
    pub fn terms(&self) -> Digest {
        let Self { database, tables, versioning, .. } = self;
        match self.third {
            Some(_) => digest_of(&(self.members(), database, tables, versioning)),
            None => digest_of(&(self.directions(), database, tables, versioning)),
        }
    }
}

/// Both clusters of a pair have the same key for it.
pub fn key(name: &str, third: Option<&ClusterId>) -> String {
    third.map_or(name.into(), |third| format!("{name} without {third}"))
}

/// A user's request to the agent of a primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkRequest {
    pub link: String,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Describe,
    /// Tries the subscription's login.
    Connect,
    Publish,
    /// Unless it is exact, the link is degraded until it is verified.
    Subscribe {
        copies: bool,
        is_exact: bool,
    },
    Unsubscribe,
    Unpublish,
    /// Waits until the peer has confirmed every commit so far.
    Drain,
    /// Groups a table's rows by the first `length` hexadecimal digits of their keys' hashes. Only hashes
    /// with one of the prefixes count, which are all equally long.
    Summarise {
        table: String,
        prefixes: Vec<String>,
        length: usize,
    },
    /// Records whether both clusters are known to have the same rows.
    MarkVerified(bool),
}

impl Action {
    pub fn is_change(&self) -> bool {
        matches!(self, Self::Publish | Self::Subscribe { .. } | Self::Unsubscribe | Self::Unpublish)
    }
}

/// The answer to a [`LinkRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkReply {
    pub end: Option<schema::End>,
    pub groups: Vec<Group>,
}

/// The most groups in one reply.
pub const GROUPS_MAX: usize = 16_384;
/// The digits of a whole hash, whose group is one key.
pub const HASH_DIGITS: usize = 32;

/// The rows whose keys' hashes have one prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub prefix: String,
    pub rows: u64,
    pub(crate) checksum: String,
    /// The start of the key, in a group of one key.
    pub key: Option<String>,
}
