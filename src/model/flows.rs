//! Every copy of a cluster's data, judged by the residency rules: nodes, backup repositories, links and
//! other receivers. Regions are as declared; encryption is as the agents last saw it.

use std::collections::BTreeSet;

use crate::Span;
use crate::constraints::{Country, Resides};
use crate::link::{Link, LinkStatus};
use crate::readiness::Sender;
use crate::residency::{Flow, Violation};
use crate::state::Verdict;
use crate::topology::{Cluster, Policy};
use crate::view::ClusterView;

fn flow_name(link: &Link) -> String {
    format!("link {} to {}", link.name, link.peer)
}

/// What the flows are worked out from.
pub struct Survey<'a> {
    pub cluster: &'a Cluster,
    pub policy: &'a Policy,
    pub view: &'a ClusterView,
    pub links: &'a [LinkStatus],
}

impl Survey<'_> {
    pub fn violations(&self) -> Vec<Violation> {
        if self.cluster.data_classes.is_empty() && !self.policy.constraints.backup_in_second_region
        {
            return vec![];
        }
        let mut all = Vec::from_iter(self.flows().into_iter().flat_map(|flow| flow.violations));
        // Only the first is shown in a summary, and a copy in the wrong place is the worst.
        all.sort_by_key(|violation| violation.problem.is_some());
        all
    }

    pub fn flows(&self) -> Vec<Flow> {
        let sent = self.links.iter().filter(|link| link.from == self.cluster.cluster_id);
        let mut onward = Vec::from_iter(sent.flat_map(|link| link.onward.clone()));
        onward.sort_by(|a, b| a.name.cmp(&b.name));
        onward.dedup();
        let mut all = [self.replicas(), self.repositories(), onward].concat();
        for class in &self.cluster.data_classes {
            all.iter_mut().for_each(|flow| self.judge(flow, class));
        }
        all.extend(
            self.key().into_iter().chain(
                self.policy
                    .constraints
                    .backup_in_second_region
                    .then(|| second_region(self.cluster, self.view)),
            ),
        );
        all
    }

    /// The copies outside the cluster's nodes, named for the report of a cluster that publishes to it.
    pub fn outside_copies(&self) -> Vec<Flow> {
        let links = &self.cluster.links;
        let forwards = |link: &&Link| {
            links.iter().any(|own| own.subscribes && own.name != link.name && own.overlaps(link))
        };
        let forwarding = Vec::from_iter(links.iter().filter(forwards).map(flow_name));
        let receivers = self
            .replicas()
            .into_iter()
            .filter(|flow| flow.kind == "receiver" || forwarding.contains(&flow.name));
        let named = |flow: Flow| Flow {
            name: format!("{} of {}", flow.name, self.cluster.cluster_id),
            ..flow
        };
        self.repositories().into_iter().chain(receivers).map(named).collect()
    }

    fn replicas(&self) -> Vec<Flow> {
        let Self { cluster, view, .. } = self;
        let running = view.nodes.iter().filter(|node| {
            node.verdict != Verdict::Failed
                && node.heartbeat_age.is_some_and(|age| age < Span::secs(10))
        });
        let lists =
            Vec::from_iter(running.filter_map(|node| {
                node.report.as_ref()?.resource.serving.as_ref()?.senders.as_ref()
            }));
        let senders: Vec<&Sender> = lists.iter().copied().flatten().collect();
        let mut unknown = BTreeSet::from_iter(senders.iter().map(|sender| sender.name.clone()));
        let tls = |name: &str| {
            senders
                .iter()
                .filter(|sender| sender.name == name)
                .filter_map(|sender| sender.is_encrypted)
                .min()
        };
        let mut all = vec![];
        for node in cluster.data_nodes() {
            let name = node.node_id.as_str();
            let kind = if view.last_primary.as_ref() == Some(&node.node_id) {
                "primary"
            } else {
                "standby"
            };
            // The connection of a Redis beside it is not seen.
            let is_encrypted = tls(name).filter(|tls| !tls || !cluster.engine.has_redis());
            all.push(Flow::new(kind, name, Some(&node.region), is_encrypted));
            unknown.remove(name);
        }
        for link in cluster.links.iter().filter(|link| link.publishes) {
            let name = flow_name(link);
            let sender = link.object_name(&link.own);
            let statuses = self
                .links
                .iter()
                .filter(|status| status.name == link.name && status.to == link.peer);
            let mut regions =
                Vec::from_iter(statuses.flat_map(|status| &status.to_regions).map(Some));
            regions.resize(regions.len().max(1), None);
            all.extend(
                regions.into_iter().map(|region| Flow::new("link", &name, region, tls(&sender))),
            );
            unknown.remove(&sender);
        }
        unknown.retain(|name| ![Sender::JOINING, Sender::REBUILDING].contains(&name.as_str()));
        unknown.extend(cluster.receivers.keys().cloned());
        let receiver = |name: &String| {
            Flow::new(
                "receiver",
                format!("receiver {name}"),
                cluster.receivers.get(name),
                tls(name),
            )
        };
        all.extend(unknown.iter().map(receiver));
        if lists.len() < cluster.data_nodes().count() || cluster.engine.has_redis() {
            all.push(Flow::new("receiver", "receivers that no agent can list", None, None));
        }
        all
    }

    /// Each node has its own pgBackRest configuration, so the reports of all count.
    fn repositories(&self) -> Vec<Flow> {
        let Some(settings) = &self.cluster.backup else { return vec![] };
        let read = self.view.nodes.iter().filter_map(|node| {
            node.report.as_ref()?.backup.as_ref()?.repository.as_ref()?.as_ref().ok()
        });
        let seen = Vec::from_iter(read.flat_map(|repository| &repository.repos));
        let declared = settings.regions.iter().map(|(number, _)| *number);
        let mut numbers = BTreeSet::from_iter(declared.chain(seen.iter().map(|repo| repo.number)));
        numbers.extend(numbers.is_empty().then_some(1));
        let is_fresh = self.view.backup.as_ref().is_some_and(|status| status.repository.is_some());
        let flow = |number| {
            let ciphers = seen
                .iter()
                .filter(|repo| repo.number == number)
                .filter_map(|repo| repo.cipher.as_ref());
            let is_encrypted =
                ciphers.map(|cipher| cipher != "none").min().filter(|is| !is || is_fresh);
            let region =
                settings.regions.iter().find(|(own, _)| *own == number).map(|(_, region)| region);
            Flow::new("repository", format!("backup repo{number}"), region, is_encrypted)
        };
        numbers.into_iter().map(flow).collect()
    }

    /// The first country that demands something of a class.
    fn demanding(&self, class: &str, rule: fn(&Country) -> bool) -> Option<String> {
        let mut countries = self.policy.constraints.residency.countries_of(class);
        countries.find(|(_, country)| rule(country)).map(|(name, _)| name.clone())
    }

    fn judge(&self, flow: &mut Flow, class: &str) {
        let rules = &self.policy.constraints.residency;
        let now = self.view.made;
        let is_primary = flow.kind == "primary";
        let place = |region: &String| {
            if is_primary {
                rules.of_primary(class, region, now)
            } else {
                rules.of(class, region, now)
            }
        };
        match flow.region.as_ref().map(place) {
            None => _ = flow.not_measured.insert("region".into()),
            Some(Resides::Allowed) => {}
            Some(Resides::Refused(allowed)) => flow.violates(class, allowed, None),
            Some(Resides::Under(exception)) => {
                let basis = format!("{} {}", exception.basis.describe(), exception.version);
                flow.basis.push(format!(
                    "{class} under {}, until {}",
                    basis.trim_end(),
                    exception.until.seconds()
                ));
            }
        }
        let Some(country) = self.demanding(class, |country| country.encryption_required) else {
            return;
        };
        let lacks = if flow.kind == "repository" {
            "has no cipher"
        } else {
            flow.not_measured.insert("encryption at rest".into());
            "replicates without TLS"
        };
        match flow.is_encrypted {
            Some(false) => flow.violates(
                class,
                vec![],
                Some(format!("{} {lacks}; {country} requires encryption for {class}", flow.name)),
            ),
            None if !is_primary => _ = flow.not_measured.insert("encryption".into()),
            _ => {}
        }
    }

    fn key(&self) -> Option<Flow> {
        let region = self.cluster.encryption_key_region.as_ref();
        let mut flow = Flow::new("key", "encryption key", region, None);
        for class in &self.cluster.data_classes {
            let Some(country) = self.demanding(class, |country| country.keys_in_jurisdiction)
            else {
                continue;
            };
            let countries = self.policy.constraints.residency.countries_of(class);
            let allowed =
                Vec::from_iter(countries.flat_map(|(_, country)| country.regions.clone()));
            match region {
                None => _ = flow.not_measured.insert("region".into()),
                Some(region) if allowed.contains(region) => {}
                Some(region) => flow.violates(
                    class,
                    allowed,
                    Some(format!(
                        "the encryption key of {class} is in {region}, outside {country}"
                    )),
                ),
            }
        }
        (region.is_some() || !flow.not_measured.is_empty()).then_some(flow)
    }
}

/// Whether a recent backup would outlast the region of the primary.
pub fn second_region(cluster: &Cluster, view: &ClusterView) -> Flow {
    let mut flow = Flow::new("policy", "backup in a second region", None, None);
    let home =
        view.last_primary.as_ref().and_then(|node| cluster.node(node)).map(|node| &node.region);
    let status = view.backup.as_ref();
    let repos =
        status.and_then(|status| status.repository.as_ref()).map_or(&[][..], |read| &read.repos);
    let recent = cluster.backup.as_ref().and_then(|settings| {
        let has_recent = |number| {
            let last =
                repos.iter().find(|repo| repo.number == number).and_then(|repo| repo.last_backup);
            last.is_some_and(|ended| ended.until(view.made) <= settings.max_age)
        };
        settings.regions.iter().find(|(number, region)| Some(region) != home && has_recent(*number))
    });
    match (home.filter(|_| status.is_none_or(|status| status.node.is_some())), recent) {
        (None, _) => _ = flow.not_measured.insert("backups".into()),
        (_, Some((_, region))) => flow.region = Some(region.clone()),
        (Some(home), None) => flow.violates(
            "",
            vec![],
            Some(format!("no recent backup is known outside {home}, as the policy demands")),
        ),
    }
    flow
}
