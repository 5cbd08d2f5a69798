//! What each kind of database can do, and the terms that it uses.
//!
//! The lease protocol does not know which kind of database a cluster has. Elsewhere, ask for a
//! [`Capabilities`] field where one fits, and not for the kind.

use serde::{Deserialize, Serialize};

use crate::loss::LossAssessment;
use crate::observation::{ResourceFacts, ResourceState};
use crate::{Position, TimelineHistory};

/// The database of a cluster: `engine` in `cluster.yaml`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DatabaseKind {
    /// PostgreSQL, or the simulated database.
    #[default]
    Postgres,
    /// Redis or Valkey.
    Redis,
    /// PostgreSQL and Redis on each node, which change roles together.
    #[serde(rename = "postgres+redis")]
    PostgresRedis,
    /// No database: a service that agents only watch, and whose nodes share the traffic.
    Service,
}

/// The properties of a database that decisions depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Capabilities {
    /// A write is on the primary's disk before it is acknowledged, so a restarted server has it.
    pub durable_writes: bool,
    /// A detached standby can send another one the data that it lacks.
    pub fetches: bool,
    /// A primary becomes a standby without a restart. It needs no checkpoint first.
    pub demotes_in_place: bool,
    /// A second database follows this one's role changes, and reports as a [`Companion`].
    pub has_companion: bool,
}

/// The words that a database's own manual uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vocabulary {
    /// The product's name.
    pub product: &'static str,
    /// A server that replicates from the primary.
    pub standby: &'static str,
    /// What a promotion begins. Its number is the epoch's.
    pub timeline: &'static str,
    /// A byte position in what is replicated.
    pub offset: &'static str,
}

impl DatabaseKind {
    /// Whether this is the kind that files and messages leave out.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The value in `cluster.yaml`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Redis => "redis",
            Self::PostgresRedis => "postgres+redis",
            Self::Service => "service",
        }
    }

    /// Whether the nodes run Redis, alone or beside PostgreSQL.
    pub fn has_redis(self) -> bool {
        matches!(self, Self::Redis | Self::PostgresRedis)
    }

    /// What it can do.
    pub fn capabilities(self) -> Capabilities {
        let in_memory = self == Self::Redis;
        Capabilities {
            durable_writes: !in_memory,
            fetches: !in_memory,
            demotes_in_place: in_memory,
            has_companion: self == Self::PostgresRedis,
        }
    }

    /// Its terms.
    pub fn vocabulary(self) -> Vocabulary {
        match self {
            Self::Postgres | Self::PostgresRedis => Vocabulary {
                product: "PostgreSQL",
                standby: "standby",
                timeline: "timeline",
                offset: "LSN",
            },
            Self::Service => Vocabulary {
                product: "the service",
                standby: "reserve node",
                timeline: "epoch",
                offset: "offset",
            },
            Self::Redis => Vocabulary {
                product: "Redis",
                standby: "replica",
                timeline: "epoch",
                offset: "offset",
            },
        }
    }
}

impl Default for Capabilities {
    fn default() -> Self {
        DatabaseKind::default().capabilities()
    }
}

/// Places a Redis replication ID in the cluster's history. The IDs are random, so only the agent that
/// promoted a server knows which epoch one stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationId {
    /// `master_replid` in `INFO`.
    pub id: String,
    /// A random number, chosen at bootstrap, that identifies the cluster's data.
    pub system: u64,
    /// The epoch of the promotion as a timeline, and the offsets at which the earlier ones ended.
    pub history: TimelineHistory,
    /// In a cluster's first epoch, the ID that the data had before. Redis itself forgets it when the
    /// first replica connects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted: Option<String>,
}

/// The Redis that runs beside a node's PostgreSQL.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Companion {
    /// Its state. The position's timeline is 0 if it has none of the cluster's data.
    pub facts: ResourceFacts,
    /// Its process, while it runs.
    pub pid: Option<u32>,
    /// Its final position as primary, until it follows another node.
    pub demoted: Option<Position>,
    /// On the primary, once that is decided: whether it is promoted too.
    pub promotion: Option<RedisPromotion>,
}

impl Companion {
    /// Whether it accepts writes.
    pub fn is_primary(&self) -> bool {
        self.facts.state == ResourceState::Primary
    }

    /// Whether two reports differ in more than figures.
    pub fn differs(a: Option<&Self>, b: Option<&Self>) -> bool {
        let Some((a, b)) = a.zip(b) else { return a.is_some() != b.is_some() };
        let (x, y) = (&a.facts, &b.facts);
        (a.demoted, &a.promotion, x.state.word(), x.restarted)
            != (b.demoted, &b.promotion, y.state.word(), y.restarted)
            || (&x.replication_id, &x.proof, &x.unproved)
                != (&y.replication_id, &y.proof, &y.unproved)
            || (&x.receiving_from, &x.supervisor, &x.blocked, &x.found)
                != (&y.receiving_from, &y.supervisor, &y.blocked, &y.found)
    }

    /// Why it is not promoted on the primary; `None` if it is, or that is not decided.
    pub fn withheld(&self) -> Option<&str> {
        self.promotion.as_ref()?.withheld.as_deref()
    }
}

/// What happened to Redis when the PostgreSQL beside it was promoted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedisPromotion {
    /// The writes that it loses.
    pub loss: LossAssessment,
    /// Why it stays read-only; `None` if it is promoted.
    pub withheld: Option<String>,
}

/// The data loss of a role change, for each database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    /// PostgreSQL's.
    pub postgres: LossAssessment,
    /// Redis's.
    pub redis: LossAssessment,
}

impl Losses {
    /// The worse of the two, with the grounds of both.
    pub fn overall(&self) -> LossAssessment {
        use LossAssessment::{AtMost, None, Unknown};
        let of = |loss: &LossAssessment| match loss {
            None { .. } => "none".to_owned(),
            AtMost { .. } | Unknown { .. } => loss.short(),
        };
        let postgres = &self.postgres;
        let redis = &self.redis;
        let proof = format!(
            "PostgreSQL {}, Redis {}: {}; {}",
            of(postgres),
            of(redis),
            postgres.reason(),
            redis.reason()
        );
        let bytes =
            |loss: &LossAssessment| if let AtMost { bytes, .. } = loss { *bytes } else { 0 };
        match (&self.postgres, &self.redis) {
            (Unknown { .. }, _) | (_, Unknown { .. }) => LossAssessment::unknown(proof),
            (None { by, excluded, .. }, None { .. }) => {
                None { proof, by: by.clone(), excluded: excluded.clone() }
            }
            (postgres, redis) => {
                AtMost { bytes: bytes(postgres) + bytes(redis), span: Option::None, proof }
            }
        }
    }
}
