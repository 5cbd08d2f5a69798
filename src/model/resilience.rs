//! What happens if a node, a site or a region is lost. The engine judges the databases, and `place` adds
//! what runs beside them: planes, etcd and routes.

use serde::{Deserialize, Serialize};

pub use crate::protection::Domain;
use crate::route::Route;
use crate::topology::Cluster;
use crate::{NodeId, Span};

/// The forecast for the loss of one failure domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainLoss {
    /// What is lost.
    pub kind: Domain,
    /// Its name; `REGION/SITE` for a site.
    pub name: String,
    /// The nodes in it.
    pub nodes: Vec<NodeId>,
    /// Whether writes return.
    pub writes: Returns,
    /// An estimate of the time without writes; `None` unless they return automatically.
    pub downtime_ms: Option<u64>,
    /// The acknowledged commits that are lost.
    pub loss: Lost,
    /// What would improve the outcome.
    pub hint: Option<Hint>,
    /// What the outcome depends on, but has no known location, such as `the plane`.
    #[serde(default)]
    pub(crate) unlocated: Vec<String>,
    /// Whether a new primary is needed.
    #[serde(default)]
    pub fails_over: bool,
}

/// Whether writes return after a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Returns {
    /// Without an operator.
    Automatic,
    /// Once an operator has acted.
    Operator,
    /// Only from a backup, or when the lost nodes return.
    Never,
}

/// The acknowledged commits that a loss takes with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lost {
    /// It can be proved that there are none.
    None,
    /// The latest may be lost.
    Unknown,
    /// No copy remains, except in backups.
    All,
}

macro_rules! hints {
    ($($name:ident = $cause:literal $(/ $remedy:literal)?,)*) => {
        /// Why a loss is not survived, and what would change that.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Hint {
            $(#[doc = $cause] $name,)*
            /// A hint of a later release.
            #[serde(other)]
            Other,
        }

        impl Hint {
            pub fn describe(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($cause $(, "; ", $remedy)?),)*
                    Self::Other => self.cause(),
                }
            }

            pub fn cause(self) -> &'static str {
                match self {
                    $(Self::$name => $cause,)*
                    Self::Other => "upgrade this program to see the reason",
                }
            }
        }
    };
}

hints! {
    NoCopy = "no other copy of the data is running" / "add a standby elsewhere",
    NoQuorum = "too few voters would remain" / "add a witness in a third place",
    VotersDown = "too few voters would remain" / "bring back those that are down or partitioned",
    NoCandidate = "no remaining standby may be promoted" / "see `quorate why`",
    Asynchronous = "commits are asynchronous" / "set synchronous_standbys or accept_estimated_loss",
    SynchronousAcross = "commits may be acknowledged there alone" / "set synchronous_across",
    InFallback = "commits are in fallback" / "bring back the wanted standbys",
    Unproved = "zero loss could not be proved now" / "see `quorate why`",
    Redis = "Redis may lose writes" / "see redis.accept_unknown_loss",
    CommitsWait = "commits would wait for a standby" / "set synchronous_fallback: alone",
    Manual = "the policy's strategy is manual",
    Policy = "a hold or a limit of the policy blocks failover" / "see `quorate why`",
    Plane = "no plane would remain" / "run one elsewhere",
    Etcd = "etcd would lose its majority" / "spread it over three regions",
    Route = "a route would be lost" / "run it in another place too",
    Drift = "cluster.yaml differs between hosts" / "see `quorate config drift`",
    PlaneDown = "etcd may lose its majority" / "bring back the plane that is down",
    Estimate = "the lag is not known to be within accept_estimated_loss" / "see `quorate why`",
    Diverted = "clients are diverted to a peer, which has only the linked tables",
}

/// Where a plane or a member of etcd runs, as far as that is configured.
#[derive(Clone, Debug, Default)]
pub struct Place {
    pub region: Option<String>,
    pub host: Option<String>,
    pub is_down: bool,
}

/// What runs beside the nodes.
#[derive(Clone, Debug, Default)]
pub struct Places {
    /// The planes that lead or could take over, with the leader first.
    pub planes: Vec<Place>,
    /// How long the next plane needs if the leader is lost.
    pub takeover: Span,
    /// The members of etcd; empty without it.
    pub etcd: Vec<Place>,
}

impl Places {
    /// The planes that `cluster.yaml` puts on its nodes' hosts, each with a member of etcd.
    pub fn declared(cluster: &Cluster) -> Option<Self> {
        let etcd = Vec::from_iter(cluster.plane_nodes().map(|(node, _)| {
            Place {
                region: Some(node.region.clone()),
                // On one machine, a node stands for its processes.
                host: cluster
                    .nodes
                    .iter()
                    .any(|other| other.hostname != node.hostname)
                    .then(|| node.hostname.clone()),
                is_down: false,
            }
        }));
        (!etcd.is_empty()).then(|| Self { planes: etcd.clone(), etcd, takeover: Span::ZERO })
    }
}

impl DomainLoss {
    /// A loss that interrupts nothing.
    pub fn harmless(kind: Domain, name: String, nodes: Vec<NodeId>) -> Self {
        let writes = Returns::Automatic;
        let loss = Lost::None;
        let downtime_ms = Some(0);
        let hint = None;
        let unlocated = vec![];
        let fails_over = false;
        Self { kind, name, nodes, writes, downtime_ms, loss, hint, unlocated, fails_over }
    }

    /// Records an obstacle. The hint is that of the first among the worst, but an approval alone removes
    /// only the manual strategy, so any other comes before it.
    pub fn needs(&mut self, writes: Returns, hint: Hint) {
        let is_more = self.hint == Some(Hint::Manual) && hint != Hint::Redis;
        if writes > self.writes || self.hint.is_none() || is_more {
            (self.writes, self.hint) = (writes.max(self.writes), Some(hint));
        }
        self.downtime_ms = self.downtime_ms.filter(|_| self.writes == Returns::Automatic);
    }

    pub fn takes(&mut self, downtime: Span) {
        self.downtime_ms = self.downtime_ms.map(|_| downtime.as_millis());
    }

    /// Whether writes return automatically; `None` if that depends on an unknown location.
    pub fn is_survived(&self) -> Option<bool> {
        let is_automatic = self.writes == Returns::Automatic;
        (!is_automatic || self.unlocated.is_empty()).then_some(is_automatic)
    }

    pub const COLUMNS: [&str; 5] =
        ["IF THIS IS LOST", "WRITES RETURN", "DOWNTIME", "DATA LOSS", "HINT"];

    /// Its kind and name, but not `node node-1`.
    fn title(&self) -> String {
        let kind = self.kind.word();
        if self.kind == Domain::Node && self.name.starts_with(kind) {
            self.name.clone()
        } else {
            format!("{kind} {}", self.name)
        }
    }

    pub fn cells(&self, hint: String) -> [String; 5] {
        let writes = match self.writes {
            Returns::Automatic if self.is_survived().is_none() => "automatic?",
            Returns::Automatic => "automatic",
            Returns::Operator => "operator",
            Returns::Never => "never",
        };
        let downtime = match self.downtime_ms {
            Some(0) => "none".into(),
            Some(ms) => format!("about {}", Span::millis(ms)),
            None => "-".into(),
        };
        let lost = match self.loss {
            Lost::None => "none",
            Lost::Unknown => "unknown",
            Lost::All => "all",
        };
        [self.title(), writes.into(), downtime, lost.into(), hint]
    }

    /// The outcome in one clause.
    pub fn outcome(&self) -> String {
        let writes = match (self.writes, self.downtime_ms) {
            (Returns::Automatic, Some(0)) => "writes continue".into(),
            (Returns::Automatic, ms) => {
                format!("writes return in about {}", Span::millis(ms.unwrap_or_default()))
            }
            (Returns::Operator, _) => "writes need an operator".into(),
            (Returns::Never, _) => "writes do not return".into(),
        };
        let loss = match self.loss {
            Lost::None => "no data lost",
            Lost::Unknown => "data loss unknown",
            Lost::All => "all data lost",
        };
        let advice = self.advice().map(|advice| format!(" ({advice})")).unwrap_or_default();
        format!("{writes}, {loss}{advice}")
    }

    /// The hint, or else what has no known location.
    pub fn advice(&self) -> Option<String> {
        if self.is_survived().is_some() {
            return self.hint.map(|hint| hint.describe().to_owned());
        }
        let key = if self.kind == Domain::Region {
            "; set its region to one in cluster.yaml"
        } else {
            ""
        };
        Some(format!(
            "unless {} is there: its location is unknown{key}",
            self.unlocated.join(" or ")
        ))
    }

    /// The domain and its outcome.
    pub fn sentence(&self) -> String {
        format!("if {} is lost, {}", self.title(), self.outcome())
    }

    /// Adds the planes, etcd and the routes.
    pub fn place(&mut self, cluster: &Cluster, places: &Places) {
        let region =
            self.nodes.first().and_then(|node| cluster.node(node)).map(|node| &node.region);
        let Some(region) = region else { return };
        let in_region = || cluster.nodes.iter().filter(|node| node.region == *region);
        let kind = self.kind;
        let is_whole = kind != Domain::Node && in_region().count() == self.nodes.len();
        // Only regions are configured, so within one, the site is unknown. A node is one host alone.
        let is_lost = |place: Option<&String>| match place {
            _ if kind == Domain::Node => Some(false),
            // It may be this region, misspelt.
            Some(place) if !cluster.regions.contains(place) => None,
            Some(place) if place != region => Some(false),
            Some(_) => (kind == Domain::Region || is_whole).then_some(true),
            None => (is_whole && cluster.regions.len() == 1).then_some(true),
        };
        let lost = self.nodes.clone();
        let fate_of = |place: &Place| {
            let beside =
                cluster.nodes.iter().filter(|node| Some(&node.hostname) == place.host.as_ref());
            let by_host = beside.map(|node| lost.contains(&node.node_id)).max();
            place.is_down.then_some(true).or(by_host).or(is_lost(place.region.as_ref()))
        };
        if self.fails_over && places.planes.first().and_then(fate_of) == Some(true) {
            self.downtime_ms = self.downtime_ms.map(|ms| ms + places.takeover.as_millis());
        }
        let is_short = places.etcd.iter().any(|member| member.is_down);
        for (name, all, needed, hint) in [
            ("the plane", &places.planes, 1, Hint::Plane),
            (
                "etcd",
                &places.etcd,
                places.etcd.len() / 2 + 1,
                if is_short { Hint::PlaneDown } else { Hint::Etcd },
            ),
        ] {
            let count = |fate| all.iter().filter(|place| fate_of(place) == fate).count();
            if !self.fails_over || all.is_empty() || count(Some(false)) >= needed {
                continue;
            }
            match count(Some(false)) + count(None) >= needed {
                true => self.unlocated.push(name.into()),
                false => self.needs(Returns::Operator, hint),
            }
        }
        let is_route_lost = |route: &Route| match &route.nodes[..] {
            [] => is_lost(route.region.as_ref()),
            hosts => Some(hosts.iter().all(|host| self.nodes.contains(host))),
        };
        let fates: Vec<_> =
            cluster.routes.iter().map(|route| (route, is_route_lost(route))).collect();
        let unknown = fates.iter().filter(|(_, fate)| fate.is_none());
        self.unlocated.extend(unknown.map(|(route, _)| format!("route {}", route.name)));
        if fates.iter().any(|(_, fate)| *fate == Some(true)) {
            self.needs(Returns::Operator, Hint::Route);
        }
    }
}

/// The first loss of this kind that is not known to be survived.
pub fn first_unsurvived(losses: &[DomainLoss], kind: Domain) -> Option<&DomainLoss> {
    let of_kind =
        losses.iter().filter(|loss| loss.kind == kind && loss.is_survived() != Some(true));
    of_kind.min_by_key(|loss| std::cmp::Reverse(loss.writes))
}
