//! The state of a cluster's links, from its own view and those of its peers.

mod diversion;

pub(crate) use diversion::peers;
pub use diversion::{diversion_obstacle, news};

use quorate_model::constraints::Resides;
use quorate_model::incident::{Incident, IncidentStatus};
use quorate_model::link::{Link, LinkReport, LinkState, LinkStatus};
use quorate_model::loss::LossAssessment;
use quorate_model::message::{Message, message};
use quorate_model::observation::ResourceState;
use quorate_model::residency::Flow;
use quorate_model::text::counted;
use quorate_model::topology::{Cluster, Policy, Role};
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span, WallTime, freshness};

use crate::regions::primary_region;

pub fn assess(cluster: &Cluster, policy: &Policy, views: &[&ClusterView]) -> Vec<LinkStatus> {
    let view = |id: &ClusterId| views.iter().copied().find(|view| view.cluster == *id);
    let mut all = vec![];
    let between_peers = Vec::from_iter(cluster.links.iter().filter_map(Link::between_peers));
    for link in cluster.links.iter().chain(&between_peers) {
        for (from, to) in link.directions() {
            let (sender, receiver) =
                (end(link, from, view(from), true), end(link, to, view(to), false));
            let outgoing = sender
                .as_ref()
                .ok()
                .and_then(|end| end.outgoing.as_ref())
                .filter(|slot| !slot.is_lost);
            let incoming = receiver.as_ref().ok().and_then(|end| end.incoming.as_ref());
            let subscriber = view(to).filter(|_| *from == cluster.cluster_id);
            let forbidden = subscriber.and_then(|peer| residency(cluster, policy, peer));
            let diverted = view(from).is_some_and(|view| view.diverted_to.as_ref() == Some(to));
            let lost = [from, to].into_iter().filter_map(|id| last_loss(view(id)?, |_| true)).max();
            let (mut state, why) = match (&sender, &receiver) {
                (Ok(sender), Ok(receiver)) => judge(link, sender, receiver),
                (Err(why), _) | (_, Err(why)) => (LinkState::Unknown, Some(why.clone())),
            };
            let retains = outgoing.filter(|slot| slot.retained_bytes > slot.limit_bytes / 2).map(|slot| {
                let (used, limit) = (slot.retained_bytes >> 20, slot.limit_bytes >> 20);
                message!("{from} retains {used} MiB of WAL for it, and drops a stopped slot at {limit} MiB")
            });
            let mut reasons = Vec::from_iter(
                [why, forbidden.as_ref().map(Message::from), retains].into_iter().flatten(),
            );
            let needs_verify = state == LinkState::Streaming
                && reasons.is_empty()
                && incoming.is_some_and(|own| own.verified <= lost.unwrap_or_default());
            reasons.extend(needs_verify.then(|| {
                message!("the tables may differ")
                    .hint(format!("run quorate link verify {}", link.name))
            }));
            if state == LinkState::Streaming && !reasons.is_empty() {
                state = LinkState::Degraded;
            }
            let writes =
                |view: &&ClusterView| sender.is_ok() && view.database_writes().is_possible();
            let copies = view(to)
                .into_iter()
                .flat_map(|peer| &peer.nodes)
                .filter(|node| node.declared != Role::Witness);
            let regions =
                std::collections::BTreeSet::from_iter(copies.map(|node| node.region().to_owned()));
            let region = view(from).and_then(primary_region);
            all.push(LinkStatus {
                to_regions: regions.into_iter().collect(),
                name: link.name.clone(),
                from: from.clone(),
                to: to.clone(),
                active_active: link.is_active_active(),
                writer: view(from).filter(writes).and_then(|view| view.primary.clone()),
                region: region.map(Into::into),
                region_rank: policy
                    .region_priority
                    .iter()
                    .position(|listed| Some(&**listed) == region),
                third: link.third.clone(),
                state,
                why: reasons.into_iter().collect(),
                needs_verify,
                notices: sender.as_ref().map_or(vec![], |end| end.notices.clone()),
                lag_bytes: outgoing.map(|slot| slot.lag_bytes),
                lag_ms: outgoing.and_then(|slot| slot.lag).map(Span::as_millis),
                retained_bytes: outgoing.map(|slot| slot.retained_bytes),
                limit_bytes: outgoing.map(|slot| slot.limit_bytes),
                limit_in_s: outgoing
                    .filter(|_| state == LinkState::Degraded)
                    .and_then(|slot| slot.limit_in()),
                apply_errors: incoming.map(|subscription| subscription.errors),
                conflicts: incoming.and_then(|subscription| subscription.conflicts),
                diverted,
                forbids_diversion: subscriber.and_then(|peer| localisation(cluster, policy, peer)),
                onward: subscriber.map_or(vec![], |peer| onward_flows(peer, diverted)),
                forbidden,
            });
        }
    }
    all
}

/// A fresh report of one end, or why there is none.
fn end<'a>(
    link: &Link,
    id: &ClusterId,
    view: Option<&'a ClusterView>,
    sends: bool,
) -> Result<&'a LinkReport, Message> {
    let view = view.ok_or_else(|| format!("this plane has no current status of cluster {id}"))?;
    if view.nodes.iter().all(|node| node.report.is_none()) {
        return Err(message!("no agent of {id} has reported to this plane"));
    }
    let primary = view.nodes.iter().find(|node| Some(&node.node) == view.primary.as_ref());
    let fresh =
        primary.filter(|node| node.heartbeat_age.is_some_and(|age| age < freshness::LOGICAL));
    let report = fresh
        .and_then(|node| node.report.as_ref())
        .filter(|report| report.resource.state == ResourceState::Primary);
    let unsent =
        if sends { "; what it had not sent is unknown, and lost unless it returns" } else { "" };
    let report = report.ok_or_else(|| format!("{id} has no reachable primary{unsent}"))?;
    let own = report.logical.as_ref().and_then(|logical| logical.links.get(&link.key()));
    match own.filter(|own| own.at.until(report.sent) < freshness::LOGICAL) {
        None => {
            Err(message!("the primary of {id} does not report it")
                .hint("declare it in each cluster"))
        }
        Some(own) if own.terms != Some(link.terms()) => {
            Err(message!("{id} declares another peer, direction, database, tables or conflicts"))
        }
        Some(LinkReport { failure: Some(why), .. }) => Err(message!("{id}: {why}")),
        Some(own) => Ok(own),
    }
}

fn judge(link: &Link, sender: &LinkReport, receiver: &LinkReport) -> (LinkState, Option<Message>) {
    let name = &link.name;
    let (state, why) =
        match (sender.outgoing.as_ref().filter(|slot| !slot.is_lost), &receiver.incoming) {
            (_, None) => (
                LinkState::Missing,
                message!("it has no subscription").hint(format!("run quorate link create {name}")),
            ),
            (None, _) => {
                (LinkState::Broken, "its slot is gone, so the subscriber must be reseeded".into())
            }
            (_, Some(incoming)) if !incoming.is_enabled => {
                (LinkState::Stopped, "the subscription is disabled".into())
            }
            (_, Some(incoming)) if let Some(error) = &incoming.error => {
                (LinkState::Stopped, error.into())
            }
            (Some(slot), _) if slot.sender.is_none() => {
                (LinkState::Stopped, "the subscription is not connected".into())
            }
            (_, Some(incoming)) if incoming.copying > 0 => {
                (LinkState::Copying, message!("{} left", counted(incoming.copying, "table")))
            }
            (Some(slot), _) => {
                let faults = [
                    sender.problem.clone(),
                    receiver.problem.clone(),
                    receiver.may_drop_rows.then(|| {
                        message!("the subscriber's older triggers can drop rows")
                            .hint(format!("install quorate link sql {name} in each cluster"))
                    }),
                    (sender.schema != receiver.schema).then(|| {
                        message!("the tables' definitions differ")
                            .hint(format!("run quorate link verify {name}"))
                    }),
                    slot.limit_in().map(|seconds| cannot_keep_up(seconds).into()),
                    slot.lag.is_none().then(|| "it has not caught up yet".into()),
                    (slot.lag > Some(link.max_lag))
                        .then(|| message!("it lags by more than {}", link.max_lag)),
                ];
                return (LinkState::Streaming, faults.into_iter().flatten().next());
            }
        };
    (state, Some(why))
}

fn cannot_keep_up(seconds: u64) -> String {
    let limit = match seconds.div_ceil(60) {
        0 => "it is past the WAL limit".into(),
        minutes @ ..120 => format!("it reaches the WAL limit in about {minutes} min"),
        minutes => format!("it reaches the WAL limit in about {} h", minutes / 60),
    };
    format!(
        "its lag keeps growing, and {limit}: one worker applies the transactions, and each waits for \
         the subscriber's disk and its standby"
    )
}

/// [`last_loss`] without an open incident, whose loss may yet be proved none. The plane stores it, because
/// a view forgets old runs and incidents.
pub fn lasting_loss(view: &ClusterView) -> Option<WallTime> {
    last_loss(view, |incident| incident.status != IncidentStatus::Open)
}

/// When the cluster last may have lost commits, which a link skips without an error.
fn last_loss(view: &ClusterView, counts: fn(&&Incident) -> bool) -> Option<WallTime> {
    let is_loss =
        |loss: Option<&LossAssessment>| !matches!(loss, None | Some(LossAssessment::None { .. }));
    let run = view.run.iter().filter(|run| {
        !run.body.kind.is_planned()
            && is_loss(run.losses.as_ref().map(|each| &each.postgres).or(run.rpo.as_ref()))
    });
    let incidents = view
        .incidents
        .recent
        .iter()
        .filter(counts)
        .filter(|incident| is_loss(incident.loss.as_ref()));
    run.filter_map(|run| run.ended)
        .chain(incidents.map(|incident| incident.opened))
        .chain(view.for_peers.last_loss)
        .max()
}

/// The first copy at the subscriber that the publisher's rules forbid.
fn residency(cluster: &Cluster, policy: &Policy, peer: &ClusterView) -> Option<String> {
    let nodes = peer.nodes.iter().filter(|node| node.declared != Role::Witness);
    let nodes = nodes.map(|node| (node.region(), format!("{} has a node", peer.cluster)));
    let others = peer.for_peers.copies.iter();
    let others =
        others.filter_map(|copy| Some((copy.region.as_deref()?, format!("{} is", copy.name))));
    nodes.chain(others).find_map(|(region, what)| {
        let is_refused = |class: &&String| {
            matches!(policy.constraints.residency.of(class, region, peer.made), Resides::Refused(_))
        };
        let class = cluster.data_classes.iter().find(is_refused)?;
        Some(format!("{class} is not allowed in {region}, where {what}"))
    })
}

/// Why the subscriber's primary may not take the publisher's writes.
fn localisation(cluster: &Cluster, policy: &Policy, peer: &ClusterView) -> Option<String> {
    let region = primary_region(peer)?;
    let rules = &policy.constraints.residency;
    let is_refused =
        |class: &&String| matches!(rules.of_primary(class, region, peer.made), Resides::Refused(_));
    let class = cluster.data_classes.iter().find(is_refused)?;
    Some(format!(
        "data residency: {class} may not be written in {region}, where {} is",
        peer.cluster
    ))
}

fn onward_flows(peer: &ClusterView, is_diverted: bool) -> Vec<Flow> {
    let name = format!("diversion to {}", peer.cluster);
    let region = primary_region(peer);
    let writer = Flow::new("primary", name, region.map(String::from).as_ref(), None);
    peer.for_peers.copies.iter().cloned().chain(is_diverted.then_some(writer)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use quorate_health::Assessed as _;
    use quorate_model::flows::Survey;
    use quorate_model::link::{Divert, Incoming, Outgoing, Peers};

    const LINK: &str =
        "links: [{name: a, peer: far, direction: publish, database: d, tables: [t]}]";

    /// The status of a healthy link, after a change to the publisher's and the subscriber's reports.
    fn status(classes: &str, change: fn(&mut LinkReport, &mut LinkReport)) -> String {
        status_after(None, classes, change)
    }

    fn status_after(
        stored_loss: Option<WallTime>,
        classes: &str,
        change: fn(&mut LinkReport, &mut LinkReport),
    ) -> String {
        let engine = World::with_keys(LINK).engine;
        let mut views =
            [engine.view().clone(), ClusterView { cluster: "far".into(), ..engine.view().clone() }];
        let mut sender = LinkReport {
            terms: Some(engine.cluster().links[0].terms()),
            outgoing: Some(Outgoing {
                sender: Some(1),
                lag: Some(Span::ZERO),
                ..Outgoing::default()
            }),
            incoming: Some(Incoming {
                is_enabled: true,
                verified: WallTime(1),
                ..Incoming::default()
            }),
            ..LinkReport::default()
        };
        views[0].for_peers.last_loss = stored_loss;
        let mut receiver = sender.clone();
        change(&mut sender, &mut receiver);
        for (view, end) in views.iter_mut().zip([sender, receiver]) {
            let report = view.nodes[0].report.as_mut().unwrap();
            report.sent = WallTime(0);
            report.logical.get_or_insert_default().links.insert("a".into(), end);
        }
        let cluster = Cluster {
            data_classes: classes.split_whitespace().map(Into::into).collect(),
            ..engine.cluster().clone()
        };
        assess(&cluster, engine.policy(), &views.each_ref())[0].problem().unwrap_or_default().into()
    }

    #[test]
    fn a_link_streams_only_while_both_ends_show_it() {
        fn slot(end: &mut LinkReport) -> &mut Outgoing {
            end.outgoing.as_mut().unwrap()
        }
        assert_eq!(status("", |_, _| {}), "");
        for (found, expected) in [
            (status("", |_, to| to.at = WallTime(-6_000)), "unknown: the primary of far does not"),
            (status("", |_, to| to.terms = None), "unknown: far declares another"),
            (status("", |_, to| to.incoming = None), "missing"),
            (status("", |_, to| to.may_drop_rows = true), "degraded: the subscriber's older"),
            (status("", |from, _| slot(from).is_lost = true), "broken"),
            (status("", |from, _| slot(from).sender = None), "stopped"),
            (status("", |from, _| slot(from).lag = Some(Span::secs(11))), "degraded: it lags"),
            (status("", |from, _| slot(from).retained_bytes = 1 << 20), "retains 1 MiB"),
            (
                status("", |from, _| {
                    (slot(from).growth, slot(from).limit_bytes) = (Some(10), 6_000)
                }),
                "WAL limit in about 10 min",
            ),
            (status("", |from, _| from.schema = from.terms.clone()), "definitions differ"),
            (status("", |_, to| to.incoming.as_mut().unwrap().verified.0 = 0), "may differ"),
            (status_after(Some(WallTime(2)), "", |_, _| {}), "may differ"),
            (status("secret", |_, _| {}), "degraded: secret is not allowed"),
        ] {
            assert!(found.contains(expected), "{expected}: {found}");
        }
    }

    #[test]
    fn clients_go_to_the_first_preferred_peer_that_is_seeded_and_writes() {
        let keys = "links: [{name: a, direction: both, conflicts: last_write_wins, database: d, tables: [t], \
            divert_after_s: 20, peers: [{peer: x, hosts: ['h:1']}, {peer: y, hosts: ['h:2']}]}]";
        let engine = World::with_keys(keys).engine;
        let policy =
            Policy { region_priority: vec!["y".into(), "x".into()], ..engine.policy().clone() };
        type Change = fn(&mut ClusterView, &mut LinkReport);
        // `slot` is the lost cluster's for y, and `between` the state of the direction from x to y.
        let choose = |change: Change, slot: Option<Outgoing>, between, before: Option<&Peers>| {
            let (cluster, mut views) = (engine.cluster(), vec![]);
            for link in &cluster.links {
                let mut view = ClusterView {
                    cluster: link.peer.clone(),
                    ..engine.view().assessed().into_owned()
                };
                view.nodes[0].place = link.peer.to_string();
                let mut end = LinkReport {
                    terms: Some(link.terms()),
                    outgoing: Some(Outgoing::default()),
                    incoming: Some(Incoming { is_enabled: true, ..Incoming::default() }),
                    ..LinkReport::default()
                };
                if link.peer.as_str() == "y" {
                    change(&mut view, &mut end);
                    let mut own = engine.view().clone();
                    let last = slot.clone().map(|slot| {
                        (link.key(), LinkReport { outgoing: Some(slot), ..end.clone() })
                    });
                    own.nodes[0]
                        .report
                        .as_mut()
                        .unwrap()
                        .logical
                        .get_or_insert_default()
                        .links
                        .extend(last);
                    views.push(own);
                }
                let report = view.nodes[0].report.as_mut().unwrap();
                report.sent = WallTime(0);
                report.logical.get_or_insert_default().links.insert(link.key(), end);
                views.push(view);
            }
            let views = Vec::from_iter(&views);
            let mut links = assess(cluster, &policy, &views);
            assert_eq!(links.len(), 6);
            links
                .iter_mut()
                .find(|link| (link.from.as_str(), link.to.as_str()) == ("x", "y"))
                .unwrap()
                .state = between;
            news(cluster, &links, &views, before)
        };
        let name = |peers: Peers| peers.target.unwrap().unwrap().to_string();
        let target = |change: Change| name(choose(change, None, LinkState::Streaming, None));
        let after = |sender, lag| {
            let slot = Outgoing { sender, lag: Some(Span::secs(lag)), ..Outgoing::default() };
            choose(|_, _| {}, Some(slot), LinkState::Streaming, None)
        };
        assert_eq!(
            [after(Some(1), 1), after(None, 1), after(Some(1), 60)].map(name),
            ["y", "x", "x"]
        );
        assert_eq!(
            name(choose(|_, _| {}, None, LinkState::Streaming, Some(&after(None, 60)))),
            "x"
        );
        assert_eq!(name(choose(|_, _| {}, None, LinkState::Stopped, None)), "x");
        assert_eq!(target(|_, _| {}), "y");
        assert_eq!(target(|view, _| view.primary = None), "x");
        assert_eq!(target(|view, _| view.diverted_to = Some("x".into())), "x");
        assert_eq!(target(|_, end| end.incoming.as_mut().unwrap().copying = 1), "x");
        assert_eq!(target(|_, end| end.outgoing = None), "x");
        assert_eq!(target(|_, end| end.problem = Some("no triggers".into())), "x");
    }

    #[test]
    fn clients_of_a_lost_receiver_are_advised_to_a_cluster_that_writes() {
        let keys = "links: [{name: a, direction: both, conflicts: last_write_wins, database: d, tables: [t], \
            peers: [{peer: x, hosts: ['h:1']}, {peer: y, hosts: ['h:2']}]}]";
        let engine = World::with_keys(keys).engine;
        let advice = |writers: &[&str]| {
            let mut links = assess(engine.cluster(), engine.policy(), &[]);
            for link in &mut links {
                link.writer = writers.contains(&link.from.as_str()).then(|| "n1".into());
            }
            ClusterView { links, diverted_to: Some("x".into()), ..engine.view().clone() }
                .rescue_command()
        };
        let own = engine.cluster().cluster_id.as_str();
        assert_eq!(advice(&["x", "y"]), None);
        assert_eq!(advice(&["y"]).unwrap(), "quorate link divert --to y --no-drain");
        assert_eq!(advice(&[own, "y"]).unwrap(), "quorate link divert --back --no-drain");
    }

    #[test]
    fn a_subscriber_names_the_links_that_forward_what_it_receives() {
        let link = |name, peer, direction, table| {
            format!(
                "\n- {{name: {name}, peer: {peer}, direction: {direction}, database: d, tables: [{table}]}}"
            )
        };
        let keys = "links:\n- {name: a, peer: up, direction: subscribe, database: d, tables: [t], hosts: ['h:1']}"
            .to_owned()
            + &link("b", "down", "publish", "t")
            + &link("c", "aside", "publish", "u");
        let engine = World::with_keys(&keys).engine;
        let (cluster, policy, view) = (engine.cluster(), engine.policy(), engine.view());
        let copies = Survey { cluster, policy, view, links: &[] }.outside_copies();
        let links = copies.iter().filter(|copy| copy.kind == "link").map(|copy| copy.name.clone());
        assert_eq!(Vec::from_iter(links), [format!("link b to down of {}", cluster.cluster_id)]);
    }

    #[test]
    fn the_publishers_rules_bind_diverted_writes_and_the_subscribers_repositories() {
        let keys = "links: [{name: a, peer: far, direction: both, \
            conflicts: none, database: d, tables: [t], hosts: ['h:1']}]";
        let engine = World::with_keys(keys).engine;
        let cluster =
            &Cluster { data_classes: vec!["personal".into()], ..engine.cluster().clone() };
        let mut own = engine.view().clone();
        let mut far = ClusterView { cluster: "far".into(), ..own.clone() };
        let (home, mut policy) = (own.nodes[0].region().to_owned(), engine.policy().clone());
        far.nodes.iter_mut().for_each(|node| node.place = "abroad/a".into());
        let rules = format!(
            "{{policy_id: p, name: P, strategy: manual, constraints: {{residency: {{\
             classes: {{personal: {{countries: [home]}}}}, \
             countries: {{home: {{regions: [{home}], localisation: true}}}}, \
             exceptions: [{{class: personal, to: abroad, basis: standard_contractual_clauses, version: v, \
             until: '2099-01-01T00:00:00Z'}}]}}}}}}"
        );
        policy.constraints =
            quorate_config::policy::parse("f".as_ref(), &rules, cluster).unwrap().constraints;
        let violations = |own: &ClusterView, far: &ClusterView| {
            let links = assess(cluster, &policy, &[own, far]);
            let found = Survey { cluster, policy: &policy, view: own, links: &links }.violations();
            (Vec::from_iter(found.into_iter().map(|one| one.node.to_string())), links)
        };
        let (found, links) = violations(&own, &far);
        assert_eq!(found, [""; 0]);
        for skips_drain in [false, true] {
            let sent =
                Vec::from_iter(links.iter().filter(|link| link.from == own.cluster).cloned());
            let why = diversion_obstacle(
                (&own.cluster, None),
                &sent,
                Divert { back: false, skips_drain },
            );
            assert!(why.unwrap().contains("personal may not be written in abroad"));
        }
        own.diverted_to = Some("far".into());
        far.for_peers.copies =
            vec![Flow::new("repository", "repo1 of far", Some(&"moon".into()), None)];
        let (found, links) = violations(&own, &far);
        assert_eq!(found, ["diversion to far", "repo1 of far"]);
        assert!(links.iter().any(|link| link.forbidden.is_some()));
    }
}
