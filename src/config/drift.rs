//! Lists the settings of a process, and compares those of a cluster's processes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::ClusterId;
use quorate_model::drift::{Drift, Setting, Settings};
use quorate_model::link::Link;
use quorate_model::notification::Severity;
use quorate_model::text::counted;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::sources::Texts;

/// The files that are compared, as `SECTION.yaml`.
const FILES: [&str; 5] = ["cluster", "policy", "allowlist", "rbac", "agent"];
/// A key that contains one of these may hold a secret.
pub(super) const SECRET: [&str; 8] =
    ["password", "passphrase", "secret", "token", "conninfo", "_command", "_options", "_key"];
/// The starts of keys that differ between nodes by design.
const PER_NODE: [&str; 12] = [
    "agent.revisions_may_use",
    "agent.node_id",
    "agent.listen",
    "agent.http",
    "agent.routes",
    "agent.resource",
    "agent.cluster",
    "agent.policy",
    "agent.allowlist",
    "agent.rbac",
    "agent.state_dir",
    "agent.tls",
];
/// The starts of keys on which a failover, access or compliance depends.
const CRITICAL: [&str; 10] = [
    "cluster.",
    "policy.constraints.residency",
    "policy.max_loss",
    "policy.strategy",
    "rbac.",
    "postgresql.wal_level",
    "postgresql.fsync",
    "postgresql.full_page_writes",
    "postgresql.synchronous_commit",
    "postgresql.shared_preload_libraries",
];
/// Parts of keys whose differences change how a cluster behaves after a failover.
const WARNING: [&str; 10] = [
    "redis_rights.",
    "redis_users.",
    "policy.",
    "allowlist.",
    "agent.plane",
    "timeout",
    "log_min",
    ".max_",
    ".archive_",
    ".server_version",
];

/// A value as it may leave its process. `may_hold_secret` is what the caller knows beyond the key.
pub fn setting(key: &str, value: &str, may_hold_secret: bool) -> Setting {
    if !may_hold_secret && !SECRET.iter().any(|word| key.contains(word)) {
        return Setting::Text(value.to_owned());
    }
    let hash = Sha256::digest(value);
    Setting::Hidden(u16::from_be_bytes([hash[0], hash[1]]))
}

/// The settings in a process's files. An absent file is an empty section, except for `agent.yaml`.
pub fn settings(texts: &Texts) -> Settings {
    let section = |name: &str| {
        let text = texts.get(&format!("{name}.yaml"));
        let mut keys = BTreeMap::new();
        let tree = text.and_then(|text| crate::parse("".as_ref(), text).ok());
        tree.inspect(|tree| flatten(String::new(), tree, &mut keys));
        // A node may reach the planes by addresses of its own.
        if let Some(Setting::Text(planes)) = keys.get_mut("plane") {
            *planes = counted(planes.split(',').count(), "plane");
        }
        (text.is_some() || name != "agent").then(|| (name.to_owned(), keys))
    };
    Settings { sections: FILES.into_iter().filter_map(section).collect(), ..Settings::default() }
}

fn flatten(key: String, value: &Value, into: &mut BTreeMap<String, Setting>) {
    let below = |part: &str| if key.is_empty() { part.to_owned() } else { format!("{key}.{part}") };
    match value {
        Value::Object(fields) => {
            fields.iter().for_each(|(name, field)| flatten(below(name), field, into))
        }
        // An entry is known by its name, so that its position does not matter.
        Value::Array(items) if items.iter().any(Value::is_object) => {
            for (index, item) in items.iter().enumerate() {
                let name = ["node_id", "name"].iter().find_map(|field| item[field].as_str());
                flatten(below(name.unwrap_or(&index.to_string())), item, into);
            }
        }
        Value::Null => {}
        value => {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            into.insert(key.clone(), setting(&key, &text, false));
        }
    }
}

/// One process of a cluster.
#[derive(Clone, Debug)]
pub struct Process {
    /// A node's name, or `plane`.
    pub name: String,
    /// Its region; empty for the plane.
    pub region: String,
    /// What it is running with.
    pub settings: Settings,
}

fn severity(key: &str, is_missing: bool) -> Severity {
    if CRITICAL.iter().any(|start| key.starts_with(start)) {
        Severity::Critical
    } else if is_missing || WARNING.iter().any(|part| key.contains(part)) {
        Severity::Warning
    } else {
        Severity::Info
    }
}

/// Only the settings whose differences are critical.
pub fn critical(mut settings: Settings) -> Settings {
    for (name, section) in &mut settings.sections {
        section.retain(|key, _| severity(&format!("{name}.{key}"), false) == Severity::Critical);
    }
    Settings { hba: None, ..settings }
}

/// What a server's linked peers are compared with.
pub fn for_peers(settings: &Settings) -> Settings {
    let server = settings.sections.get_key_value("postgresql");
    let sections =
        server.map(|(name, values)| (name.clone(), values.clone())).into_iter().collect();
    Settings { hba: settings.hba.clone(), ..critical(Settings { sections, ..Settings::default() }) }
}

/// How the primary at this end of a link differs from that of its peer. Both are the results of `for_peers`.
/// The rules of `link_users` name the other end's hosts, and so differ by design.
pub fn of_link(link: &Link, link_users: &[&str], own: &Settings, peer: &Settings) -> Vec<String> {
    let of_clients = |settings: &Settings| {
        let mut hba = settings.hba.clone();
        for rule in hba.iter_mut().flatten() {
            rule.users.retain(|user| !link_users.contains(&user.as_str()));
            rule.databases.retain(|name| ["all", "replication", &link.database].contains(&&**name));
        }
        Settings { hba, ..Settings::default() }
    };
    let lacking = crate::access_rules::lacking(&of_clients(peer), &of_clients(own));
    let lacking = lacking.iter().map(|rule| format!("{} lacks {rule} of {}", link.own, link.peer));
    let mut found = Vec::from_iter(lacking);
    for (own, peer) in own.sections.values().zip(peer.sections.values()) {
        // Only a publisher needs logical WAL, and its link fails without it.
        let differing =
            own.iter().filter(|(key, value)| *key != "wal_level" && peer.get(*key) != Some(value));
        found.extend(
            differing
                .map(|(key, _)| format!("{key} differs between {} and {}", link.own, link.peer)),
        );
    }
    found
}

/// Compares each process with the first that has the same section. The most severe come first.
pub fn compare(cluster: &ClusterId, processes: &[Process]) -> Vec<Drift> {
    let shown = |value: Option<&Setting>| {
        value.map(|value| match value {
            Setting::Text(text) => text.clone(),
            Setting::Hidden(_) => "(hidden)".into(),
        })
    };
    let mut found = vec![];
    for name in processes.iter().flat_map(|p| p.settings.sections.keys()).collect::<BTreeSet<_>>() {
        let mut having = processes.iter().filter_map(|p| Some((p, p.settings.sections.get(name)?)));
        let Some((a, first)) = having.next() else { continue };
        for (b, second) in having {
            for own in first.keys().chain(second.keys()).collect::<BTreeSet<_>>() {
                let key = format!("{name}.{own}");
                let value_a = first.get(own);
                let value_b = second.get(own);
                let is_missing = value_a.is_none() || value_b.is_none();
                // A witness has no postgres section.
                let is_per_node = PER_NODE.iter().any(|start| key.starts_with(start))
                    || (key.starts_with("agent.postgres") || key.starts_with("agent.redis"))
                        && [a, b].iter().any(|p| is_witness(p));
                if value_a != value_b && !is_per_node {
                    found.push(Drift {
                        cluster: cluster.clone(),
                        node_a: a.name.clone(),
                        node_b: b.name.clone(),
                        region_a: a.region.clone(),
                        region_b: b.region.clone(),
                        value_a: shown(value_a),
                        value_b: shown(value_b),
                        severity: severity(&key, is_missing),
                        key,
                    });
                }
            }
        }
    }
    found.extend(compare_hba(cluster, processes));
    found.sort_by(|a, b| b.severity.cmp(&a.severity).then_with(|| a.key.cmp(&b.key)));
    found
}

/// The clients that one server admits and the first does not, or the other way round.
fn compare_hba(cluster: &ClusterId, processes: &[Process]) -> Vec<Drift> {
    let only_rules =
        |process: &Process| Settings { hba: process.settings.hba.clone(), ..Settings::default() };
    let mut servers = processes.iter().filter(|process| process.settings.hba.is_some());
    let Some(first) = servers.next() else { return vec![] };
    let of_pair = |(a, b): (&Process, &Process)| {
        let drift = |rule| Drift {
            cluster: cluster.clone(),
            key: "postgresql.pg_hba".into(),
            node_a: a.name.clone(),
            node_b: b.name.clone(),
            region_a: a.region.clone(),
            region_b: b.region.clone(),
            value_a: Some(rule),
            value_b: None,
            severity: Severity::Warning,
        };
        Vec::from_iter(
            crate::access_rules::lacking(&only_rules(a), &only_rules(b)).into_iter().map(drift),
        )
    };
    servers.flat_map(|other| [(first, other), (other, first)]).flat_map(of_pair).collect()
}

fn is_witness(process: &Process) -> bool {
    let resource = process.settings.sections.get("agent").and_then(|agent| agent.get("resource"));
    matches!(resource, Some(Setting::Text(kind)) if kind == "none")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_have_severities_and_secrets_stay_in_their_process() {
        let process = |name: &str, files: [(&str, &str); 3]| {
            let texts = files.into_iter().map(|(name, text)| (name.into(), text.into())).collect();
            Process { name: name.into(), region: format!("of {name}"), settings: settings(&texts) }
        };
        let a = process(
            "a",
            [
                ("cluster.yaml", "nodes: [{node_id: a, region: x}, {node_id: b, region: y}]"),
                ("policy.yaml", "name: p\nstabilise_s: 5"),
                (
                    "agent.yaml",
                    "node_id: a\npostgres: {replication_options: password=one, user: u}",
                ),
            ],
        );
        let b = process(
            "b",
            [
                ("cluster.yaml", "nodes: [{node_id: b, region: z}, {node_id: a, region: x}]"),
                ("policy.yaml", "# A comment\nname: 'p'"),
                (
                    "agent.yaml",
                    "node_id: b\npostgres: {replication_options: password=two, user: u}",
                ),
            ],
        );
        assert!(!format!("{a:?}").contains("password="));
        let found = compare(&"c".into(), &[a, b]);
        let found: Vec<_> =
            found.iter().map(|d| (&*d.key, d.value_b.as_deref(), d.severity)).collect();
        assert_eq!(
            found,
            [
                ("cluster.nodes.b.region", Some("z"), Severity::Critical),
                ("policy.stabilise_s", None, Severity::Warning),
                ("agent.postgres.replication_options", Some("(hidden)"), Severity::Info),
            ]
        );
    }

    #[test]
    fn linked_clusters_differ_only_in_what_their_clients_depend_on() {
        let link = serde_json::json!({"name": "l", "own": "east", "peer": "west", "publishes": true,
            "subscribes": true, "database": "shop", "tables": [], "hosts": [], "user": "link",
            "max_retained_bytes": 0, "max_lag": 0});
        let server = |value: &str, network: &str| {
            let value = serde_json::json!({ "text": value });
            let all = serde_json::json!({
                "sections": {"postgresql": {"fsync": value, "work_mem": value}, "cluster": {"name": value}},
                "hba": [{"kind": "host", "databases": ["shop", "other"], "users": ["link", "app"],
                    "address": network, "method": "md5"}]});
            for_peers(&serde_json::from_value(all).unwrap())
        };
        let (own, peer) = (server("on", "10.1.0.0/16"), server("off", "10.2.0.0/16"));
        assert_eq!(
            of_link(&serde_json::from_value(link).unwrap(), &["link"], &own, &peer),
            [
                "east lacks the pg_hba.conf rule \"host shop app 10.2.0.0/16 md5\" of west",
                "fsync differs between east and west"
            ]
        );
    }
}
