//! Compares the settings of the plane and its agents, as `quorate config drift` does. No I/O.

use std::collections::BTreeMap;

use quorate_config::access_rules;
use quorate_config::drift::{self, Process};
use quorate_config::sources::Texts;
use quorate_model::drift::{Difference, Settings};
use quorate_model::notification::Severity;
use quorate_model::text::counted;
use quorate_model::topology::Cluster;
use quorate_model::view::ClusterView;
use quorate_model::{NodeId, freshness};

const WAITING_MAX: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Drift {
    /// What each agent last sent. It is kept while the agent is unreachable.
    agents: BTreeMap<NodeId, Settings>,
    /// The process that sent them.
    senders: BTreeMap<NodeId, u64>,
    /// The settings of a node's other processes, oldest first, in case their reports come to count.
    waiting: BTreeMap<NodeId, Vec<(u64, Settings)>>,
    /// The first critical difference.
    pub(super) found: Option<String>,
    /// Whether one of them is in `cluster.yaml`.
    pub(super) has_cluster_difference: bool,
    /// How many lesser settings differ, and the most severe of them.
    lesser: Option<(usize, String)>,
}

impl Drift {
    pub(super) fn receive(&mut self, node: NodeId, process: u64, settings: Settings) {
        let waiting = self.waiting.entry(node).or_default();
        waiting.retain(|(other, _)| *other != process);
        waiting.push((process, settings));
        waiting.drain(..waiting.len().saturating_sub(WAITING_MAX));
    }

    /// Compares what this process has sent from now on; `false` if that is nothing new.
    pub(super) fn adopt(&mut self, node: &NodeId, process: u64) -> bool {
        let Some(waiting) = self.waiting.get_mut(node) else { return false };
        let Some(at) = waiting.iter().position(|(own, _)| *own == process) else { return false };
        let (_, settings) = waiting.remove(at);
        // An agent sends its settings only when they change, and the earlier one may count again.
        let earlier = self.senders.insert(node.clone(), process);
        let earlier =
            earlier.filter(|old| *old != process && waiting.iter().all(|one| one.0 != *old));
        waiting.extend(earlier.zip(self.agents.get(node).cloned()));
        self.report(node.clone(), settings);
        true
    }

    fn report(&mut self, node: NodeId, mut settings: Settings) {
        // A server keeps its rules until it reloads them, and one that is down its last settings.
        let before = self.agents.remove(&node);
        settings.hba = settings.hba.or_else(|| before.as_ref()?.hba.clone());
        let before = before.filter(|_| settings.unknown.is_some());
        for (name, section) in before.into_iter().flat_map(|before| before.sections) {
            settings.sections.entry(name).or_insert(section);
        }
        self.agents.insert(node, settings);
    }

    /// Call it after a report or a reload. `own` are the plane's files.
    pub(super) fn compare(&mut self, cluster: &Cluster, own: &Texts) {
        let process = |name: String, settings| Process { name, region: String::new(), settings };
        let mut all = vec![process("plane".into(), drift::settings(own))];
        all.extend(self.agents.iter().map(|(node, own)| process(node.to_string(), own.clone())));
        let is_critical = |one: &quorate_model::drift::Drift| one.severity == Severity::Critical;
        let (differences, lesser): (Vec<_>, Vec<_>) =
            drift::compare(&cluster.cluster_id, &all).into_iter().partition(is_critical);
        self.lesser = lesser.first().map(|first| (lesser.len(), first.key.clone()));
        self.has_cluster_difference = differences.iter().any(|one| one.key.starts_with("cluster."));
        self.found = differences.first().map(|first| {
            let (key, a, b) = (&first.key, &first.node_a, &first.node_b);
            format!("{key} differs between {a} and {b}; see `quorate config drift`")
        });
    }

    pub(super) fn for_peers(&self, node: &NodeId) -> Option<Settings> {
        self.agents.get(node).map(drift::for_peers)
    }

    /// What each server lacks to admit the clients of each other.
    pub(super) fn access(&self, cluster: &Cluster) -> Vec<Difference> {
        let known =
            || cluster.data_nodes().filter_map(|node| self.agents.get_key_value(&node.node_id));
        let compare = |((from, first), (to, second)): ((&NodeId, _), (&NodeId, _))| {
            let lacking = access_rules::lacking(first, second);
            (!lacking.is_empty()).then(|| Difference {
                from: from.clone(),
                to: to.clone(),
                lacking,
            })
        };
        known().flat_map(|from| known().map(move |to| (from, to))).filter_map(compare).collect()
    }

    /// The nodes whose agents have sent no settings.
    pub(super) fn unreported(&self, cluster: &Cluster) -> impl Iterator<Item = NodeId> {
        let nodes = cluster.nodes.iter().map(|node| &node.node_id);
        nodes.filter(|node| !self.agents.contains_key(*node)).cloned()
    }

    /// The result of a scheduled check. It fails unless every node could be compared.
    pub(super) fn check(&self, view: &ClusterView) -> Result<String, String> {
        if let Some(what) = &self.found {
            return Err(what.clone());
        }
        for node in &view.nodes {
            let is_read =
                self.agents.get(&node.node).is_some_and(|settings| settings.unknown.is_none());
            if !is_read || node.heartbeat_age.is_none_or(|age| age > freshness::AGENT) {
                return Err(format!("the settings of {} are unknown", node.node));
            }
        }
        Ok(self.lesser.as_ref().map_or("no drift".into(), |(count, key)| {
            format!("no critical drift; {}, first in {key}", counted(*count, "lesser difference"))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::drift::Setting;

    #[test]
    fn a_critical_difference_is_a_problem_even_while_a_server_is_down() {
        let cluster =
            quorate_config::cluster::read("../../packaging/examples/cluster.yaml".as_ref())
                .unwrap();
        let server = |fsync: &str, work_mem: &str| {
            let keys = [("fsync", fsync), ("work_mem", work_mem)];
            let keys = keys.map(|(key, value)| (key.to_owned(), Setting::Text(value.into())));
            drift::critical(Settings {
                sections: [("postgresql".into(), keys.into())].into(),
                ..Settings::default()
            })
        };
        let mut found = Drift::default();
        let mut after = |node: &str, settings| {
            found.report(node.into(), settings);
            found.compare(&cluster, &Texts::new());
            found.found.clone()
        };
        assert_eq!(after("a", server("on", "1")), None);
        assert_eq!(after("b", server("on", "2")), None);
        assert!(after("b", server("off", "2")).is_some());
        let down = Settings { unknown: Some("down".into()), ..Settings::default() };
        assert!(after("b", down).unwrap().starts_with("postgresql.fsync differs between a and b"));
        assert_eq!(after("b", server("on", "2")), None);
    }

    #[test]
    fn only_the_settings_of_the_agent_whose_reports_count_are_compared() {
        let named = |name: &str| Settings { unknown: Some(name.into()), ..Settings::default() };
        let node = NodeId::new("a");
        let mut drift = Drift::default();
        drift.receive(node.clone(), 1, named("original"));
        assert!(drift.adopt(&node, 1));
        drift.receive(node.clone(), 2, named("copy"));
        let compared = [1, 2, 1].map(|counted| {
            drift.adopt(&node, counted);
            drift.agents[&node].unknown.clone().unwrap()
        });
        assert_eq!(compared, ["original", "copy", "original"]);
    }
}
