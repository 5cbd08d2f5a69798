//! The `links` of `cluster.yaml`.

use std::path::{Path, PathBuf};

use quorate_model::link::{Link, Versioning};
use quorate_model::topology::Cluster;
use quorate_model::{ClusterId, Span};
use serde::Deserialize;

use crate::number::{Mebibytes, Seconds};
use crate::problem::Spanned;
use crate::routes::within;
use crate::{Problem, names, relative_to};

const LINKS_MAX: usize = 8;
const TABLES_MAX: usize = 500;
const NAME_MAX: usize = 24;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct LinkEntry {
    /// The link's name in both clusters: a lower-case letter, then up to 23 more, digits or `_`. Required.
    name: Spanned<String>,
    /// The id of the other cluster, which declares the link too. Required without `peers`.
    peer: Option<Spanned<String>>,
    /// For [three writing clusters](../regions/active-active.md#three-clusters), the two others. It
    /// replaces `peer` and `hosts`. Default: none.
    #[serde(default)]
    peers: Vec<PeerEntry>,
    /// Whether this cluster is to `publish`, `subscribe`, or do `both`
    /// ([active-active](../regions/active-active.md)). Required.
    direction: Direction,
    /// The database, which has this name in both clusters. Required.
    database: Spanned<String>,
    /// 1 to 500 tables, each as `schema.table` without quotes, or as `table` in `public`. Required.
    tables: Vec<Spanned<String>>,
    /// With `direction: both`, tables that each cluster keeps for itself, such as a list of migrations. Any
    /// other table that is not linked refuses a diversion. Default: none.
    #[serde(default)]
    local_tables: Vec<Spanned<String>>,
    /// The `host:port` of each server that can be the peer's primary. Required for a subscriber.
    #[serde(default)]
    hosts: Vec<Spanned<String>>,
    /// The role that the subscription logs in as. It needs `REPLICATION`, and `SELECT` on the tables.
    /// Default: `postgres`.
    user: Option<Spanned<String>>,
    /// A password file in the format of `.pgpass`, on each of this cluster's hosts. Default: no password.
    passfile: Option<PathBuf>,
    /// The CA certificates (PEM) that the peer's servers are verified with. Default: not verified.
    ca: Option<PathBuf>,
    /// `none` if each row is written in one cluster only, `last_write_wins` or `first_write_wins`.
    /// Required with `direction: both`.
    conflicts: Option<Conflicts>,
    /// With versioned rows, the column with the time of a row's last change. Default: `updated_at`.
    timestamp_column: Option<Spanned<String>>,
    /// With versioned rows, the column with the cluster that made it. Default: `updated_in`.
    tie_breaker_column: Option<Spanned<String>>,
    /// For `first_write_wins`, the column with the time of a row's creation. Default: `created_at`.
    created_at_column: Option<Spanned<String>>,
    /// For `first_write_wins`, the column with the cluster that created it. Default: `created_in`.
    created_in_column: Option<Spanned<String>>,
    /// The MiB of WAL that this cluster retains for a stopped subscription before it drops the slot. Half
    /// as much raises a warning. Default: 10240.
    max_retained_mb: Option<Spanned<Mebibytes>>,
    /// The lag, in seconds, above which the link is degraded. Default: 10.
    max_lag_s: Option<Spanned<Seconds>>,
    /// With versioned rows, the seconds without a primary after which this cluster's clients are
    /// [diverted automatically](../regions/active-active.md#automatic-diversion). At least two leases. Default: never.
    divert_after_s: Option<Spanned<Seconds>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct PeerEntry {
    /// The id of a cluster that declares the link too. Required.
    peer: Spanned<String>,
    /// The `host:port` of each server that can be its primary. Required.
    hosts: Vec<Spanned<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum Direction {
    Publish,
    Subscribe,
    Both,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum Conflicts {
    None,
    LastWriteWins,
    FirstWriteWins,
}

pub(super) fn check(
    path: &Path,
    entries: &[LinkEntry],
    cluster: &Cluster,
) -> Result<Vec<Link>, Problem> {
    let mut links = vec![];
    for (count, entry) in entries.iter().enumerate() {
        let refuse = |what: &str| {
            Err(Problem::at(path, &entry.name, format!("link {:.64}: {what}", entry.name.value)))
        };
        let peers = match (&entry.peer, &entry.peers[..]) {
            _ if count == LINKS_MAX => return refuse("a cluster has at most 8 links"),
            (Some(peer), []) => vec![(peer, &entry.hosts, None)],
            (None, [a, b]) if entry.hosts.is_empty() => {
                vec![(&a.peer, &a.hosts, Some(&b.peer)), (&b.peer, &b.hosts, Some(&a.peer))]
            }
            (_, [_, _, _, ..]) => return refuse("a link joins at most three clusters"),
            _ => return refuse("expected either peer and hosts, or two peers"),
        };
        let earlier = links.len();
        for (peer, hosts, third) in peers {
            let third = third.map(|id| ClusterId::new(&id.value));
            let link = Link { third, ..entry.resolve(path, cluster, peer, hosts)? };
            let clashes = || links[..earlier].iter().find_map(|other| clash(&link, other));
            if let Some(what) = entry.fault(&link, cluster).or_else(clashes) {
                return refuse(what);
            }
            links.push(link);
        }
    }
    Ok(links)
}

/// Warns of a `divert_after_s` that the cluster's routes cannot follow.
pub(super) fn warn_of_routes(path: &Path, entries: &[LinkEntry], cluster: &Cluster) {
    let key = entries.iter().find_map(|entry| entry.divert_after_s.as_ref());
    if let Some((key, why)) = key.zip(cluster.undivertible_route()) {
        Problem::at(path, key, format!("divert_after_s has no effect: {why}")).warn();
    }
}

/// Whether the objects of this cluster's directions have different names, although those are shortened.
fn has_distinct_names(link: &Link) -> bool {
    let other = link.third.clone().map(|peer| Link { peer, ..link.clone() });
    let mut seen = std::collections::BTreeSet::new();
    other.iter().chain([link]).all(|pair| {
        seen.insert(pair.object_name(&pair.own)) && seen.insert(pair.object_name(&pair.peer))
    })
}

impl LinkEntry {
    fn resolve(
        &self,
        path: &Path,
        cluster: &Cluster,
        peer: &Spanned<String>,
        hosts: &[Spanned<String>],
    ) -> Result<Link, Problem> {
        names::id(path, peer, "peer")?;
        let name = |text: &Spanned<String>| match text.value.is_empty()
            || text.value.len() > 127
            || text.value.contains(char::is_control)
        {
            true => Err(Problem::at(path, text, "expected a name as PostgreSQL has it")),
            false => Ok(text.value.clone()),
        };
        let or = |text: &Option<Spanned<String>>, usual: &str| {
            text.as_ref().map_or(Ok(usual.into()), name)
        };
        let table = |text| {
            name(text).map(|name| if name.contains('.') { name } else { format!("public.{name}") })
        };
        let tables: std::collections::BTreeSet<_> =
            self.tables.iter().map(table).collect::<Result<_, _>>()?;
        let versioning = Versioning {
            timestamp: or(&self.timestamp_column, "updated_at")?,
            tie_breaker: or(&self.tie_breaker_column, "updated_in")?,
            creation: (self.conflicts == Some(Conflicts::FirstWriteWins)).then_some((
                or(&self.created_at_column, "created_at")?,
                or(&self.created_in_column, "created_in")?,
            )),
        };
        Ok(Link {
            name: self.name.value.clone(),
            own: cluster.cluster_id.clone(),
            peer: ClusterId::new(&peer.value),
            third: None,
            publishes: self.direction != Direction::Subscribe,
            subscribes: self.direction != Direction::Publish,
            database: name(&self.database)?,
            tables: tables.into_iter().collect(),
            local_tables: self.local_tables.iter().map(table).collect::<Result<_, _>>()?,
            hosts: hosts
                .iter()
                .map(|host| names::host_and_port(path, host, "hosts"))
                .collect::<Result<_, _>>()?,
            user: or(&self.user, "postgres")?,
            passfile: self.passfile.as_ref().map(|file| relative_to(path, file)),
            ca: self.ca.as_ref().map(|file| relative_to(path, file)),
            versioning: self
                .conflicts
                .is_some_and(|rule| rule != Conflicts::None)
                .then_some(versioning),
            max_retained_bytes: within(
                path,
                ("max_retained_mb", &self.max_retained_mb),
                (10_240, 1 << 30),
            )? << 20,
            max_lag: Span::secs(within(path, ("max_lag_s", &self.max_lag_s), (10, 86_400))?),
            divert_after: Some(within(
                path,
                ("divert_after_s", &self.divert_after_s),
                (0, 86_400),
            )?)
            .filter(|seconds| *seconds > 0)
            .map(Span::secs),
        })
    }

    fn fault(&self, link: &Link, cluster: &Cluster) -> Option<&'static str> {
        let is_named = link.name.len() <= NAME_MAX
            && link.name.starts_with(|c: char| c.is_ascii_lowercase())
            && link.name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'));
        let has_columns = self.timestamp_column.is_some() || self.tie_breaker_column.is_some();
        let has_creation = self.created_at_column.is_some() || self.created_in_column.is_some();
        let mut seen = std::collections::BTreeSet::new();
        let mut columns = link
            .versioning
            .iter()
            .filter(|own| own.creation.is_some())
            .flat_map(Versioning::columns);
        let rules = [
            (is_named, "expected a lower-case letter, then up to 23 more, digits or _"),
            (cluster.has_managed_postgres(), "links need PostgreSQL nodes with agents"),
            (
                cluster.synchronous_standbys > 0,
                "it needs a synchronous standby, or a failover could lose changes",
            ),
            (has_distinct_names(link), "peer must be another cluster, with a clearly different id"),
            ((1..=TABLES_MAX).contains(&link.tables.len()), "expected 1 to 500 tables"),
            (!link.subscribes || !link.hosts.is_empty(), "a subscriber needs the peer's hosts"),
            (
                self.conflicts.is_some() || !link.is_active_active(),
                "direction: both needs conflicts: none, last_write_wins or first_write_wins",
            ),
            (
                link.versioning.is_none() || link.is_active_active(),
                "resolving conflicts needs direction: both",
            ),
            (
                link.versioning.is_some() || link.third.is_none(),
                "three clusters need conflicts: last_write_wins or first_write_wins",
            ),
            (
                link.versioning.is_some() || !has_columns,
                "the columns need conflicts: last_write_wins or first_write_wins",
            ),
            (
                self.conflicts == Some(Conflicts::FirstWriteWins) || !has_creation,
                "the creation columns need conflicts: first_write_wins",
            ),
            (columns.all(|(name, _)| seen.insert(name)), "the four columns must differ"),
            (
                link.versioning.is_some() || link.divert_after.is_none(),
                "divert_after_s needs conflicts: last_write_wins or first_write_wins",
            ),
            (
                link.divert_after.is_none_or(|after| after >= cluster.lease + cluster.lease),
                "divert_after_s must be at least twice lease_ms, to leave time for a failover",
            ),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map(|(_, what)| what)
    }
}

fn clash(link: &Link, other: &Link) -> Option<&'static str> {
    let (overlaps, both_write) =
        (link.overlaps(other), link.is_active_active() && other.is_active_active());
    if link.name == other.name {
        Some("another link has this name")
    } else if both_write && link.members() != other.members() {
        Some("all active-active links must join the same clusters (hint: peers joins three)")
    } else if both_write && link.divert_after != other.divert_after {
        Some("all active-active links need the same divert_after_s")
    } else if overlaps && (link.peer == other.peer || link.subscribes && other.subscribes) {
        Some("another link already replicates one of its tables")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_poolers_of_linked_databases_are_diverted() {
        let why = |method: &str| {
            let file = format!(
                "cluster_id: a\nname: A\nregions: [r]\nnodes:
- {{node_id: n1, hostname: h1, role: primary, region: r}}
- {{node_id: n2, hostname: h2, role: secondary, region: r}}\nlinks:
- {{name: x, peer: b, direction: both, conflicts: last_write_wins, divert_after_s: 60,
   database: d, tables: [t], hosts: ['h:1']}}
routes: [{{name: p, nodes: [n1], client: {{address: 'h:2'}}, {method}}}]"
            );
            let read = || crate::cluster::parse("f".as_ref(), &file).unwrap();
            String::from_iter(super::Problem::warnings_of(read).1.iter().map(ToString::to_string))
        };
        assert_eq!(why("pgbouncer: {file: f, databases: {app: dbname=d}}"), "");
        assert!(
            why("pgbouncer: {file: f, databases: {d: dbname=e}}").contains("no active-active link")
        );
        assert!(why("haproxy: {socket: s, backend: b}").contains("not a PgBouncer"));
    }

    #[test]
    fn three_clusters_need_versioned_rows_and_a_fourth_is_refused() {
        let file = "cluster_id: a\nname: A\nregions: [r]\nnodes:
- {node_id: n1, hostname: h1, role: primary, region: r}
- {node_id: n2, hostname: h2, role: secondary, region: r}\nlinks:
- {name: x, direction: both, conflicts: last_write_wins, database: d, tables: [t],
   peers: [{peer: b, hosts: ['h:1']}, {peer: c, hosts: ['h:2']}]}";
        let parse = |text: &str| crate::cluster::parse("f".as_ref(), text);
        let links = parse(file).unwrap().links;
        let names = Vec::from_iter(links.iter().map(|link| link.object_name(&link.peer)));
        assert_eq!(names, ["quorate_x_b_to_a", "quorate_x_c_to_a"]);
        for (from, to, expected) in [
            (
                "peers: [",
                "peers: [{peer: d, hosts: []}, ",
                "f:8:10: link x: a link joins at most three",
            ),
            ("last_write_wins", "none", "three clusters need"),
            ("last_write_wins", "first_write_wins, created_at_column: updated_at", "must differ"),
            ("peers:", "created_in_column: c, peers:", "need conflicts: first_write_wins"),
            ("peers:", "divert_after_s: 1, peers:", "twice lease_ms"),
            ("peer: c", "peer: B", "another cluster"),
            ("peer: c", "peer: a", "another cluster"),
            ("peers:", "peer: d, peers:", "either peer"),
            ("'h:2'", "", "the peer's hosts"),
        ] {
            let problem = parse(&file.replace(from, to)).unwrap_err().to_string();
            assert!(problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn a_link_that_could_diverge_is_refused_with_its_line() {
        let file = "cluster_id: a\nname: A\nregions: [r]\nnodes:
- {node_id: n1, hostname: h1, role: primary, region: r}
- {node_id: n2, hostname: h2, role: secondary, region: r}\nlinks:
- {name: x, peer: b, direction: both, conflicts: none, database: d, tables: [t], hosts: ['h:1']}
- {name: z, peer: c, direction: subscribe, database: d, tables: [u], hosts: ['h:2']}";
        let parse = |text: &str| crate::cluster::parse("f".as_ref(), text);
        assert_eq!(parse(file).unwrap().links[1].tables, ["public.u"]);
        for (from, to, expected) in [
            ("[u]", "[public.t]", "f:9:10: link z: another link already replicates"),
            ("subscribe", "both, conflicts: none", "the same clusters"),
            (" conflicts: none,", "", "f:8:10: link x: direction: both needs conflicts"),
            ("peer: b", "peer: b, divert_after_s: 30", "divert_after_s needs conflicts"),
            ("peer: b", "peer: A", "another cluster"),
            ("name: x", "name: x;", "a lower-case letter"),
            ("links:", "synchronous_standbys: 0\nlinks:", "a synchronous standby"),
        ] {
            let problem = parse(&file.replace(from, to)).unwrap_err().to_string();
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
