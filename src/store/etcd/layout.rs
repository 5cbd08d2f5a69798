//! The keys of an installation in etcd, and the encoding of their values.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};

use quorate_model::ClusterId;
use quorate_model::leader::{LeaderToken, PlaneRole, PlaneStatus};
use serde::{Deserialize, Serialize};

use super::client::{self, Client};
use super::proto::Entry;
use crate::sqlite::Sealed;
use crate::{KeyError, Keys, StoreError};

/// Values above this size are compressed, because a request may have at most 1.5 MiB.
const COMPRESS_ABOVE: usize = 2_048;

/// The names of the keys, below `PREFIX/v1/`.
#[derive(Clone, Debug)]
pub(super) struct Layout(String);

impl Layout {
    pub(super) fn of(client: &Client) -> Self {
        Self(format!("{}/v1", client.config().prefix))
    }
    /// The leader's name, under its lease.
    pub(super) fn leader(&self) -> String {
        format!("{}/leader", self.0)
    }
    pub(super) fn generation(&self) -> String {
        format!("{}/generation", self.0)
    }
    /// Exists after a migration to the embedded store, and names the plane that has it.
    pub(super) fn retired(&self) -> String {
        format!("{}/retired", self.0)
    }
    /// A plane's [`Progress`].
    pub(super) fn plane(&self, name: &str) -> String {
        format!("{}/planes/{name}", self.0)
    }
    /// Exists while a plane runs.
    pub(super) fn alive(&self, name: &str) -> String {
        format!("{}/alive/{name}", self.0)
    }
    /// A cluster's [`Head`].
    pub(super) fn head(&self, cluster: &str) -> String {
        format!("{}/heads/{cluster}", self.0)
    }
    pub(super) fn document(&self, cluster: &ClusterId, name: &str) -> String {
        format!("{}/documents/{cluster}/{name}", self.0)
    }
    pub(super) fn segments(&self, cluster: &ClusterId) -> String {
        format!("{}/records/{cluster}/", self.0)
    }
    /// The [`Segment`] that ends with record `last`.
    pub(super) fn segment(&self, cluster: &ClusterId, last: u64) -> String {
        format!("{}{last:020}", self.segments(cluster))
    }
    pub(super) fn all_backfills(&self) -> String {
        format!("{}/backfill/", self.0)
    }
    pub(super) fn backfills(&self, plane: &str) -> String {
        format!("{}{plane}/", self.all_backfills())
    }
    /// A [`Segment`] that has left etcd, and that one plane lacks.
    pub(super) fn backfill(&self, plane: &str, cluster: &ClusterId) -> String {
        format!("{}{cluster}", self.backfills(plane))
    }
}

/// The last part of an entry's key.
pub(super) fn name_of(entry: &Entry) -> String {
    String::from_utf8_lossy(entry.key.rsplit(|byte| *byte == b'/').next().unwrap_or_default())
        .into()
}

fn damaged(what: &'static str, why: impl ToString) -> StoreError {
    StoreError::Damaged { place: "etcd".into(), what, why: why.to_string() }
}

/// Plain data: it serialises without failing.
pub(super) fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

/// The end of a cluster's audit log. Every write to the cluster replaces it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) number: u64,
    pub(super) hash: String,
    /// The revision of the head that this one replaced, by which a leader recognises its own write.
    pub(super) replaces: i64,
}

impl Head {
    pub(super) fn parse(entry: &Entry) -> Result<Self, StoreError> {
        serde_json::from_slice(&entry.value).map_err(|error| damaged("a head", error))
    }
}

/// What a plane has on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The number of records of each cluster.
    pub(super) copied: BTreeMap<ClusterId, u64>,
    /// The clusters whose next records are no longer in etcd.
    pub(super) needs_backfill: BTreeSet<ClusterId>,
    /// Why it cannot take over some cluster.
    pub(super) problem: Option<String>,
    /// The region in its `plane.yaml`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) region: Option<String>,
    /// The id of the key that it has announced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    /// The host in its `plane.yaml`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) host: Option<String>,
    /// When one of its certificates expires, if that is soon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) expiring: Option<quorate_model::WallTime>,
}

impl Progress {
    pub(super) fn of(&self, cluster: &ClusterId) -> u64 {
        self.copied.get(cluster).copied().unwrap_or(0)
    }
}

/// Consecutive audit records. It is stored as `after`, and then one record on each line.
pub(super) struct Segment {
    /// The number of the record before the first.
    pub(super) after: u64,
    pub(super) records: Vec<Sealed>,
}

impl Segment {
    pub(super) fn encode<'a>(
        keys: &Keys,
        after: u64,
        records: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<u8>, StoreError> {
        let mut text = after.to_string();
        records.into_iter().for_each(|record| text.extend(["\n", record]));
        encode(keys, "records", &text)
    }

    pub(super) fn decode(keys: &Keys, entry: &Entry) -> Result<Self, StoreError> {
        let text = decode(keys, "records", &entry.value)?;
        let mut lines = text.split('\n');
        let after = lines.next().unwrap_or_default().parse().map_err(|e| damaged("records", e))?;
        let records = lines.map(Sealed::parse).collect::<Result<_, _>>();
        Ok(Self { after, records: records.map_err(|error| damaged("a record", error))? })
    }
}

fn key_error(source: KeyError) -> StoreError {
    StoreError::Key { place: "etcd".into(), source }
}

/// A value begins with `t` for text, `z` for gzip, or `e` for one of those in encrypted form.
pub(super) fn encode(keys: &Keys, kind: &str, text: &str) -> Result<Vec<u8>, StoreError> {
    let plain = if text.len() > COMPRESS_ABOVE {
        let mut gzip = flate2::write::GzEncoder::new(vec![b'z'], flate2::Compression::fast());
        gzip.write_all(text.as_bytes())
            .and_then(|()| gzip.finish())
            .map_err(|e| damaged("text", e))?
    } else {
        [b"t", text.as_bytes()].concat()
    };
    let encrypted = keys.encrypt(kind, &plain).map_err(key_error)?;
    Ok(encrypted.map_or(plain, |value| [&b"e"[..], &value].concat()))
}

pub(super) fn decode(keys: &Keys, kind: &str, value: &[u8]) -> Result<String, StoreError> {
    let mut text = String::new();
    let read = match value {
        [b'e', rest @ ..] => {
            return decode(keys, kind, &keys.decrypt(kind, rest).map_err(key_error)?);
        }
        [b'z', rest @ ..] => flate2::read::GzDecoder::new(rest).read_to_string(&mut text),
        [b't', rest @ ..] => { rest }.read_to_string(&mut text),
        _ => return Err(damaged("a value", "its encoding is unknown")),
    };
    read.map(|_| text).map_err(|error| damaged("text", error))
}

/// An installation at one revision, without its records and documents.
#[derive(Debug)]
pub struct Overview {
    pub(super) revision: i64,
    /// 0 if no plane has led yet.
    pub(super) generation: u64,
    /// Every election writes the generation, at this revision.
    pub(super) generation_revision: i64,
    /// The leader's name, and the revision of its election.
    pub(super) leader: Option<(String, i64)>,
    pub(super) retired: Option<String>,
    /// Each cluster's head, with the revision at which it was written.
    pub(super) heads: BTreeMap<ClusterId, (Head, i64)>,
    pub(super) planes: BTreeMap<String, Progress>,
    pub(super) alive: BTreeSet<String>,
}

impl Overview {
    /// Reads it from etcd.
    ///
    /// # Errors
    /// [`StoreError`] if etcd is unavailable, or its data cannot be parsed.
    pub fn read(client: &Client) -> Result<Self, StoreError> {
        let layout = Layout::of(client);
        let (revision, [generation, leader, retired, heads, planes, alive]) = client.read([
            client::get(layout.generation()),
            client::get(layout.leader()),
            client::get(layout.retired()),
            client::get_all(layout.head("")),
            client::get_all(layout.plane("")),
            client::get_all(layout.alive("")),
        ])?;
        let text = |entry: &Entry| String::from_utf8_lossy(&entry.value).into_owned();
        let generation_revision = generation.first().map_or(0, |entry| entry.modified);
        let generation = generation.first().map(|entry| text(entry).parse()).transpose();
        let head = |e: &Entry| Ok((ClusterId::new(name_of(e)), (Head::parse(e)?, e.modified)));
        // A plane whose progress is unreadable counts as having nothing.
        let plane = |e: &Entry| (name_of(e), serde_json::from_slice(&e.value).unwrap_or_default());
        Ok(Self {
            revision,
            generation: generation.map_err(|error| damaged("a generation", error))?.unwrap_or(0),
            generation_revision,
            leader: leader.first().map(|entry| (text(entry), entry.created)),
            retired: retired.first().map(text),
            heads: heads.iter().map(head).collect::<Result<_, StoreError>>()?,
            planes: planes.iter().map(plane).collect(),
            alive: alive.iter().map(name_of).collect(),
        })
    }

    /// The leader's name and token.
    pub fn leader(&self) -> Option<(&str, LeaderToken)> {
        let (name, revision) = self.leader.as_ref()?;
        Some((name, LeaderToken { generation: self.generation, revision: revision.unsigned_abs() }))
    }

    pub(super) fn count(&self, cluster: &ClusterId) -> u64 {
        self.heads.get(cluster).map_or(0, |(head, _)| head.number)
    }

    /// Every plane that has ever run and was not forgotten.
    pub fn planes(&self) -> Vec<PlaneStatus> {
        // After etcd was lost, a new leader has records that etcd does not know of yet.
        let leader = self.leader.as_ref().and_then(|(name, _)| self.planes.get(name));
        let mut newest = leader.map(|progress| progress.copied.clone()).unwrap_or_default();
        for id in self.heads.keys() {
            let count = newest.entry(id.clone()).or_default();
            *count = self.count(id).max(*count);
        }
        let status = |(name, progress): (&String, &Progress)| PlaneStatus {
            name: name.clone(),
            role: match &self.leader {
                Some((leader, _)) if leader == name => PlaneRole::Leader,
                _ if self.alive.contains(name) => PlaneRole::Standby,
                _ => PlaneRole::Down,
            },
            behind: newest.iter().map(|(id, count)| count.saturating_sub(progress.of(id))).sum(),
            problem: progress.problem.clone(),
            region: progress.region.clone(),
            key: progress.key.clone(),
            host: progress.host.clone(),
            expiring: progress.expiring,
        };
        self.planes.iter().map(status).collect()
    }
}
