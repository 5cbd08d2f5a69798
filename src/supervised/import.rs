//! Translates what Patroni or Sentinel reports into the description of a quorate cluster. No I/O.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_model::DatabaseKind;
use quorate_model::estimate::LagLimits;
use quorate_model::supervised::Tool;
use quorate_setup::layout::{Layout, NodeLayout, RedisServer};
use quorate_wire::address::Address;
use quorate_wire::redis::Replica;
use serde_json::{Value, json};

use crate::patroni::{is_barred, is_on, leads, text};
use crate::sentinel::View;

/// Patroni's keys that need no note: they are translated, or quorate does the same without a setting.
const COVERED: [&str; 9] = [
    "synchronous_mode",
    "synchronous_mode_strict",
    "synchronous_node_count",
    "pause",
    "loop_wait",
    "retry_timeout",
    "failsafe_mode",
    "check_timeline",
    "ignore_slots",
];

/// The default of `maximum_lag_on_failover`.
const PATRONI_LAG_MAX: u64 = 1 << 20;

/// A running cluster, in the terms of `quorate init`.
#[derive(Debug, Default)]
pub struct Import {
    pub cluster: String,
    /// The primary first.
    pub nodes: Vec<(String, Address)>,
    pub layout: Layout,
    /// What has no equivalent, or a different one.
    pub notes: Vec<String>,
}

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn number(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| text(value).parse().ok())
}

fn identifier(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-").trim_matches('-').to_owned()
}

/// How many standbys a value of `synchronous_standby_names` makes a commit wait for.
fn standbys_awaited(names: &str) -> usize {
    let count =
        names.split_once('(').map(|(method, _)| method.trim_start_matches(char::is_alphabetic));
    count.and_then(|count| count.trim().parse().ok()).unwrap_or(usize::from(!names.is_empty()))
}

impl Import {
    /// Keeps the equivalent of `maximum_lag_on_failover` only with the operator's consent.
    pub fn accepting_loss(mut self, is_accepted: bool) -> Self {
        let line = self.layout.lag_limits.map(|limits| limits.line().trim_end().to_owned());
        self.notes.extend(match (line, is_accepted) {
            (Some(line), true) => Some(format!("maximum_lag_on_failover is replaced by `{line}`")),
            (Some(line), false) => Some(format!(
                "replication is asynchronous, so a failover that may lose commits waits for an operator; \
                 the equivalent of maximum_lag_on_failover is `{line}`, which --accept-loss writes"
            )),
            (None, true) => Some("--accept-loss has no effect, because replication is synchronous".into()),
            (None, false) => None,
        });
        self.layout.lag_limits.take_if(|_| !is_accepted);
        self
    }

    /// From the members in `/cluster`, and from `/config`.
    pub(super) fn of_patroni(
        scope: &str,
        mut members: Vec<Value>,
        config: &Value,
    ) -> Result<Self, String> {
        members.sort_by_key(|member| !leads(member));
        match members.first().filter(|first| leads(first)) {
            None => return Err("Patroni has no leader".into()),
            Some(first) if first["role"] == "standby_leader" => {
                return Err(
                    "this is a standby cluster, and quorate has none; promote it first".into()
                );
            }
            Some(_) => {}
        }
        let mut found = Self { cluster: identifier(scope), ..Self::default() };
        let is_synchronous = is_on(&config["synchronous_mode"]);
        for member in &members {
            found.add_member(member, is_synchronous)?;
        }
        let layout = &mut found.layout;
        let voters: Vec<String> = layout
            .nodes
            .iter()
            .filter(|(_, node)| !node.is_non_voting)
            .map(|(name, _)| name.clone())
            .collect();
        for (name, node) in &mut layout.nodes {
            if let Some(from) = node.replicate_from.take_if(|from| !voters.contains(from)) {
                found.notes.push(format!(
                    "{name} will stream from the primary, because {from} is not a voter"
                ));
            }
        }
        let count = number(&config["synchronous_node_count"])
            .and_then(|count| count.try_into().ok())
            .unwrap_or(1);
        let names = text(&config["postgresql"]["parameters"]["synchronous_standby_names"]).trim();
        let is_by_hand = !is_synchronous && !names.is_empty();
        let count = match is_synchronous {
            true => count,
            false => standbys_awaited(names),
        };
        let count = usize::min(count, voters.len() - 1);
        (layout.source, layout.synchronous_standbys) = (Some(Tool::Patroni), Some(count));
        layout.commits_alone =
            count > 0 && is_synchronous && !is_on(&config["synchronous_mode_strict"]);
        found.notes.extend(is_by_hand.then(|| {
            format!(
                "synchronous_standby_names ({names}) is replaced by synchronous_standbys: {count}, \
                 which any voter can satisfy"
            )
        }));
        let bytes =
            number(&config["maximum_lag_on_failover"]).and_then(|bytes| bytes.try_into().ok());
        let bytes = bytes.or_else(|| {
            quorate_model::size::Size::parse(text(&config["maximum_lag_on_failover"]))
                .map(|size| size.0)
        });
        let max_lag_bytes = bytes.unwrap_or(PATRONI_LAG_MAX);
        layout.lag_limits =
            (count == 0).then_some(LagLimits { max_lag_bytes, ..LagLimits::DEFAULT });
        found.note_settings(config);
        Ok(found)
    }

    fn add_member(&mut self, member: &Value, is_synchronous: bool) -> Result<(), String> {
        let name = text(&member["name"]);
        let tags = &member["tags"];
        let host: Address =
            text(&member["host"]).parse().map_err(|why| format!("member {name}: {why}"))?;
        self.nodes.push((
            name.into(),
            Address { port: number(&member["port"]).and_then(|port| port.try_into().ok()), ..host },
        ));
        let upstream = tags["replicatefrom"].as_str();
        let limits = [
            ("nofailover", is_barred(tags)),
            ("nosync", is_synchronous && is_on(&tags["nosync"])),
            ("replicatefrom", upstream.is_some()),
        ];
        let limit = limits.into_iter().find(|(_, applies)| *applies).map(|(tag, _)| tag);
        self.notes.extend(limit.map(|tag| match leads(member) {
            true => format!("{name} is the primary, so its tag {tag} is ignored"),
            false => format!(
                "{name} has the tag {tag}, so it does not vote, acknowledges no commits and \
                 is never promoted"
            ),
        }));
        let is_translated =
            |tag: &str| tag == "failover_priority" || limits.iter().any(|(known, _)| *known == tag);
        let others = fields(tags).filter(|(tag, value)| !is_translated(tag) && **value != false);
        self.notes
            .extend(others.map(|(tag, _)| format!("the tag {tag} of {name} has no equivalent")));
        let api =
            reqwest::Url::parse(text(&member["api_url"])).ok().filter(|url| url.scheme() == "http");
        if api.is_none() {
            self.notes.push(format!(
                "the agents' health checks have no TLS, so {name} does not take Patroni's \
                 port; change the load balancers"
            ));
        }
        let is_non_voting = limit.is_some() && !leads(member);
        let node = NodeLayout {
            http_port: api.and_then(|url| url.port_or_known_default()),
            is_non_voting,
            replicate_from: upstream.filter(|_| is_non_voting).map(Into::into),
            // Patroni's default is 1, and quorate's is 100.
            priority: number(&tags["failover_priority"])
                .filter(|own| *own > 0)
                .map(|own| own.saturating_add(99)),
            ..NodeLayout::default()
        };
        self.layout.nodes.insert(name.into(), node);
        Ok(())
    }

    fn note_settings(&mut self, config: &Value) {
        for (key, value) in fields(config).filter(|(key, _)| !COVERED.contains(&key.as_str())) {
            match key.as_str() {
                "ttl" => self.notes.push(format!("ttl ({value} s) is replaced by lease_ms (5 s)")),
                "maximum_lag_on_failover" if self.layout.lag_limits.is_some() => {}
                "slots" => {
                    // The agents keep a slot for each member themselves.
                    let is_member = |slot: &String| {
                        self.nodes.iter().any(|(name, _)| {
                            quorate_model::supervised::patroni_slot(&name.as_str().into()) == *slot
                        })
                    };
                    self.notes.extend(fields(value).filter(|(slot, _)| !is_member(slot)).map(
                        |(slot, _)| {
                            format!(
                                "the permanent slot {slot} follows a role change only if it is \
                                 logical; otherwise drop its copies on the standbys"
                            )
                        },
                    ));
                }
                "postgresql" => {
                    let others = fields(value)
                        .filter(|(key, _)| !["use_pg_rewind", "use_slots"].contains(&key.as_str()));
                    self.notes.extend(others.map(|(key, value)| match key.as_str() {
                        "recovery_conf" => format!(
                            "the leader lacks postgresql.recovery_conf ({}), which Patroni writes only on \
                             replicas; add that to postgresql.base.conf on every member",
                            quorate_model::wording::joined(fields(value).map(|(name, _)| name), ", ")
                        ),
                        "parameters" | "pg_hba" | "pg_ident" => format!(
                            "postgresql.{key} stays in each server's files, as Patroni wrote it"
                        ),
                        _ => format!("postgresql.{key} has no equivalent"),
                    }));
                }
                _ => self.notes.push(format!("{key} has no equivalent")),
            }
        }
        self.notes.push(
            "Patroni's API does not show patroni.yml; its callbacks, watchdog, recovery_conf and \
             create_replica_methods are not carried over"
                .into(),
        );
        self.notes.push(
            "nor is replication's sslmode, or a synchronous_standby_names in patroni.yml; set \
             postgres.replication_options in each agent.yaml, and synchronous_standbys"
                .into(),
        );
    }

    /// Names the master's replicas that Sentinel does not list.
    pub(super) fn note_unlisted(&mut self, attached: &[Replica]) {
        let is_listed = |replica: &&Replica| {
            let mut listed = self.nodes.iter().map(|(_, address)| address);
            listed.any(|own| {
                own.host.trim_matches(['[', ']']) == replica.host && own.port == Some(replica.port)
            })
        };
        let unlisted = attached.iter().filter(|replica| !is_listed(replica));
        self.notes.extend(unlisted.map(|Replica { host, port, .. }| {
            format!(
                "the replica on {host}, port {port}, is left out, because Sentinel does not list it; \
                 to include it, set replica-announced yes and run this again"
            )
        }));
    }

    /// From a Sentinel's view, and each server's address and settings, the master first.
    pub(super) fn of_sentinel(
        name: &str,
        view: &View,
        servers: Vec<(String, BTreeMap<String, String>)>,
    ) -> Result<Self, String> {
        let mut found = Self { cluster: identifier(name), ..Self::default() };
        let sentinels = view.peers.iter().map(|peer| peer.address()).chain([view.address.clone()]);
        let mut sentinels: Vec<Address> =
            sentinels.map(|address| address.parse()).collect::<Result<_, _>>()?;
        sentinels.sort_by_key(|sentinel| sentinel.port);
        for (index, (address, settings)) in servers.into_iter().enumerate() {
            let node = format!("{}-{}", found.cluster, index + 1);
            let address = address.parse::<Address>()?;
            let path =
                |key: &str| settings.get(key).filter(|path| !path.is_empty()).map(PathBuf::from);
            let port = address.port.unwrap_or_default();
            let tls = json!({"ca": path("tls-ca-cert-file"), "cert": path("tls-cert-file"),
                "key": path("tls-key-file")});
            let priority = settings.get("replica-priority").and_then(|own| own.parse::<i64>().ok());
            if priority == Some(0) {
                found.notes.push(format!(
                    "{node} has replica-priority 0, so the cluster is DEGRADED until you raise it"
                ));
            }
            let beside = sentinels.iter().position(|other| {
                other.host == address.host || other.is_loopback() && address.is_loopback()
            });
            let layout = NodeLayout {
                redis: Some(RedisServer {
                    port,
                    data_dir: path("dir").unwrap_or_default(),
                    config_file: path("config_file"),
                    socket: path("unixsocket"),
                    tls: (settings.get("tls-port") == Some(&port.to_string())).then_some(tls),
                }),
                sentinel_port: beside.and_then(|at| sentinels.remove(at).port),
                // Sentinel prefers the lowest number, and quorate the highest.
                priority: priority.filter(|own| ![0, 100].contains(own)).map(|own| 200 - own),
                ..NodeLayout::default()
            };
            found.layout.nodes.insert(node.clone(), layout);
            found.nodes.push((node, address));
        }
        let notes = &mut found.notes;
        notes.extend(sentinels.iter().map(|other| {
            format!(
                "the Sentinel at {} is on no server's host; a --witness there replaces it",
                other.host
            )
        }));
        let scripts = ["notification-script", "client-reconfig-script"]
            .into_iter()
            .filter(|key| !view.master.text(key).is_empty());
        notes.extend(scripts.map(|key| {
            format!("{key} is not carried over; use a channel or a route with a command")
        }));
        notes.push(format!(
            "down-after-milliseconds ({}) is replaced by lease_ms (5000)",
            view.master.text("down-after-milliseconds")
        ));
        notes.push(
            "as under Sentinel, a failover may lose writes; to have an operator decide, \
             remove accept_unknown_loss from policy.yaml"
                .into(),
        );
        found.layout = Layout {
            engine: DatabaseKind::Redis,
            source: Some(Tool::Sentinel),
            master_name: Some(name.into()),
            ..found.layout
        };
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_and_modes_are_translated_and_the_rest_is_listed() {
        let member = |name: &str, role: &str, tags: Value| {
            json!({"name": name, "role": role, "host": name, "port": 5432,
                "api_url": "http://h:8008/patroni", "tags": tags})
        };
        let members = vec![
            member("a", "replica", json!({"nofailover": true, "noloadbalance": true})),
            member("b", "leader", json!({"failover_priority": 3})),
            member("c", "sync_standby", json!({"nosync": false})),
            member("d", "replica", json!({"replicatefrom": "c"})),
            member("e", "replica", json!({"nosync": "true", "replicatefrom": "a"})),
        ];
        let config = json!({"synchronous_mode": "quorum", "synchronous_node_count": 2,
                "slots": {"cdc": {}, "c": {}}, "max_timelines_history": 5});
        let Import { cluster, nodes, layout, notes } =
            Import::of_patroni("15/main", members.clone(), &config).unwrap();
        assert_eq!(
            (&*cluster, &*nodes[0].0, layout.synchronous_standbys, layout.commits_alone),
            ("15-main", "b", Some(1), true)
        );
        let standing =
            layout.nodes.values().map(|node| (node.is_non_voting, node.replicate_from.as_deref()));
        assert_eq!(
            Vec::from_iter(standing),
            [(true, None), (false, None), (false, None), (true, Some("c")), (true, None)]
        );
        assert_eq!(
            (layout.node("b").priority, layout.node("b").http_port),
            (Some(102), Some(8008))
        );
        let is_noted = |part: &str| notes.iter().any(|note| note.contains(part));
        assert!(
            ["noloadbalance of a", "slot cdc", "max_timelines_history", "e will stream"]
                .into_iter()
                .all(is_noted),
            "{notes:#?}"
        );
        assert!(!is_noted("slot c "));
        assert!(
            Import::of_patroni("x", members[..1].to_vec(), &config).is_err(),
            "there is no leader"
        );
    }

    #[test]
    fn the_limit_for_a_failover_is_written_only_with_consent() {
        let line = "accept_estimated_loss: {max_lag: 5s, max_lag_bytes: 32MiB}";
        for is_accepted in [false, true] {
            let leader = json!({"name": "a", "host": "a", "role": "leader"});
            let found = Import::of_patroni(
                "x",
                vec![leader],
                &json!({"maximum_lag_on_failover": 32 << 20}),
            );
            let Import { layout, notes, .. } = found.unwrap().accepting_loss(is_accepted);
            assert!(notes.concat().contains(line), "{notes:?}");
            assert_eq!(layout.lag_limits.is_some(), is_accepted);
        }
    }

    #[test]
    fn a_synchronous_standby_names_of_its_own_keeps_commits_synchronous() {
        let members = [("a", "leader"), ("b", "replica"), ("c", "replica")]
            .map(|(name, role)| json!({"name": name, "role": role, "host": name}));
        for (names, count) in
            [("ANY 1 (*)", 1), ("first 2(b, c)", 2), ("2 (b,c)", 2), ("b, c", 1), ("*", 1), ("", 0)]
        {
            let config =
                json!({"postgresql": {"parameters": {"synchronous_standby_names": names}}});
            let layout = Import::of_patroni("x", members.to_vec(), &config).unwrap().layout;
            assert_eq!(
                (layout.synchronous_standbys, layout.commits_alone),
                (Some(count), false),
                "{names}"
            );
        }
    }

    #[test]
    fn a_replica_that_sentinel_does_not_list_is_named() {
        let nodes = vec![("a".into(), "10.0.0.2:6379".parse().unwrap())];
        let mut found = Import { nodes, ..Import::default() };
        let replica = |host: &str| Replica {
            host: host.into(),
            port: 6379,
            online: true,
            offset: 0,
            silence_s: 0,
        };
        found.note_unlisted(&[replica("10.0.0.2"), replica("10.0.0.3")]);
        assert!(
            matches!(&found.notes[..], [only] if only.contains("10.0.0.3")),
            "{:?}",
            found.notes
        );
    }

    #[test]
    fn the_recovery_settings_that_the_leader_lacks_are_named() {
        let mut found = Import::default();
        found.note_settings(
            &serde_json::json!({"postgresql": {"recovery_conf": {"restore_command": "x"}}}),
        );
        assert!(
            found.notes[0]
                .starts_with("the leader lacks postgresql.recovery_conf (restore_command)")
        );
    }
}
