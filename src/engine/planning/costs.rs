//! Derives from a plan's footprint what it would cost now. No decision depends on it, so the live
//! figures pass neither the journal nor a digest.

use std::collections::BTreeMap;

use quorate_model::ability::Aftermath;
use quorate_model::avoidable_loss::AvoidableLoss;
use quorate_model::cost::{Cost, Gap, Workload};
use quorate_model::plan::Plan;
use quorate_model::route::Route;
use quorate_model::{ClusterId, DatabaseKind, NodeId};

use super::footprint::{Destination, Footprint};
use crate::Engine;
use crate::handlers::Planner;

/// The most sessions of one server that are named.
const NAMED_MAX: usize = 3;

/// What the plane has read outside the engine.
#[derive(Clone, Copy)]
pub struct Readings<'a> {
    /// The current workloads of the nodes that have answered.
    pub workloads: &'a BTreeMap<NodeId, Result<Workload, String>>,
    /// What each linked cluster, and this one, lacks to serve the other's clients.
    pub lacks: &'a BTreeMap<ClusterId, Vec<String>>,
}

impl Engine {
    /// Only the answers that matter. `readings` is `None` in a simulation, which has no workloads.
    pub fn costs(&self, plan: &Plan, readings: Option<Readings<'_>>) -> Vec<Cost> {
        let planner = self.planner();
        let procedure = self.evidence().procedure(plan);
        let footprint = procedure.footprint(&planner, plan);
        let case = Case { planner: &planner, plan, footprint, readings };
        let mut costs =
            [case.work(), case.clients(), case.destination(), case.meanwhile()].concat();
        let footprint = procedure.footprint_of_abort(plan);
        let abort = Case { footprint, readings: None, ..case };
        let after_abort = [abort.destination(), abort.meanwhile()].concat();
        costs.extend(after_abort.into_iter().map(|cost| Cost::AfterAbort(Box::new(cost))));
        costs
    }

    /// The nodes whose workloads bear on a plan, and whether their size does.
    pub fn workloads_needed(&self, plan: &Plan) -> (Vec<NodeId>, bool) {
        let planner = self.planner();
        let footprint = self.evidence().procedure(plan).footprint(&planner, plan);
        let has_agents = planner.has_postgres() && self.evidence().supervisor().is_none();
        let nodes = self.cluster.data_nodes().map(|node| &node.node_id);
        let nodes = nodes.filter(|node| planner.fresh_report(node).is_some());
        let nodes = nodes.filter(|_| has_agents && !footprint.stops.is_empty());
        (nodes.cloned().collect(), !footprint.clones.is_empty() && !footprint.is_in_place)
    }
}

impl Planner<'_> {
    fn has_postgres(&self) -> bool {
        matches!(self.cluster.engine, DatabaseKind::Postgres | DatabaseKind::PostgresRedis)
    }
}

struct Case<'a> {
    planner: &'a Planner<'a>,
    plan: &'a Plan,
    footprint: Footprint,
    readings: Option<Readings<'a>>,
}

impl Case<'_> {
    /// `None` if the question does not arise.
    fn workload(&self, node: &NodeId) -> Option<Result<&Workload, String>> {
        let readings = self.readings.filter(|_| self.planner.has_postgres())?;
        Some(match readings.workloads.get(node) {
            Some(reading) => reading.as_ref().map_err(String::clone),
            None if self.planner.evidence().supervisor().is_some() => Err("it has no agent".into()),
            None => Err("its agent has not answered".into()),
        })
    }

    /// The primary, unless it has failed.
    fn source(&self) -> Option<&NodeId> {
        let holds = |node| self.planner.fresh_report(node).is_some_and(|it| it.holding.is_some());
        self.plan.demoted().filter(|node| self.plan.kind.is_planned() || holds(node))
    }

    /// What work is cut, and what is emptied.
    fn work(&self) -> Vec<Cost> {
        let losses = self.planner.ranking().avoidable_losses(self.plan);
        let mut costs = Vec::from_iter(losses.into_iter().filter_map(|loss| match loss {
            AvoidableLoss::Keys { .. } => Some(Cost::Defect(loss.to_string())),
            // The signed plan names lost slots.
            _ => loss.tables().cloned().map(Cost::Emptied),
        }));
        let mut stopped = Vec::from_iter(self.footprint.stops.iter().flatten());
        stopped.sort_by_key(|node| Some(*node) != self.source());
        for node in stopped {
            let is_primary = Some(node) == self.source();
            let workload = match self.workload(node) {
                Some(Ok(workload)) => workload,
                Some(Err(why)) if is_primary || self.planner.sound_copies().contains(&node) => {
                    costs.push(Cost::NotChecked { gap: Gap::Server(node.clone()), why });
                    continue;
                }
                _ => continue,
            };
            let named = workload.work.iter().take(if is_primary { NAMED_MAX } else { 1 });
            let count = workload.work_count.saturating_sub(named.len() as u64);
            costs.extend(named.map(|work| Cost::Work { node: node.clone(), work: work.clone() }));
            costs.extend(
                (count > 0 && is_primary).then(|| Cost::MoreWork { node: node.clone(), count }),
            );
            if !is_primary && workload.sessions > 0 {
                costs.push(Cost::Readers { node: node.clone(), sessions: workload.sessions });
            }
        }
        costs
    }

    /// Whom the role change disconnects, by route. A pooler that the plan pauses disconnects nobody.
    fn clients(&self) -> Vec<Cost> {
        let is_paused = self.plan.kind.is_planned();
        let cost = |route: &Route| match route.pooler() {
            Some(_) if is_paused => None,
            Some(_) => Some(Cost::InFlight { route: route.name.clone() }),
            None => Some(Cost::Disconnected {
                route: route.name.clone(),
                address: route.ip().map(|ip| ip.address),
            }),
        };
        let stops_primary = self.source().is_some_and(|node| self.footprint.stops(node));
        match stops_primary || self.footprint.new_primary().is_some() {
            true => self.planner.cluster.routes.iter().filter_map(cost).collect(),
            false => vec![],
        }
    }

    /// Whether the destination can serve. What the signed plan states is not repeated.
    fn destination(&self) -> Vec<Cost> {
        match (&self.footprint.destination, self.readings) {
            (Destination::Node(node), _) => {
                let from = self.plan.demoted().unwrap_or(node);
                let ranking = self.planner.ranking();
                let mut defects = match self.footprint.replaces_all() {
                    true => self
                        .planner
                        .limits()
                        .successor_lacks(from, node)
                        .iter()
                        .map(ToString::to_string)
                        .collect(),
                    false => ranking.known_defects(from, node),
                };
                defects.retain(|line| !self.plan.blast_radius.contains(line));
                let stays_down = self.source().and_then(|from| self.planner.cannot_restart(from));
                defects.extend(stays_down.map(String::from));
                defects.into_iter().map(Cost::Defect).chain(self.connections(node)).collect()
            }
            (Destination::Cluster(cluster), Some(readings)) => match readings.lacks.get(cluster) {
                Some(lines) => lines.iter().take(NAMED_MAX).cloned().map(Cost::Defect).collect(),
                None => {
                    let why = "the plane has no settings to compare".into();
                    vec![Cost::NotChecked { gap: Gap::Peer(cluster.clone()), why }]
                }
            },
            _ => vec![],
        }
    }

    fn connections(&self, node: &NodeId) -> Option<Cost> {
        let open = self.workload(self.source()?)?.ok()?.sessions;
        let server = match self.workload(node)? {
            Ok(server) => server,
            Err(why) => return Some(Cost::NotChecked { gap: Gap::Connections(node.clone()), why }),
        };
        let changes = self.plan.maintenance.as_ref().map(|wanted| &wanted.changes);
        let changed = changes.and_then(|all| all.get("max_connections")?.as_ref()?.parse().ok());
        let limit = changed.unwrap_or(server.max_connections).saturating_sub(server.reserved);
        (open > limit).then(|| Cost::Connections { node: node.clone(), limit, open })
    }

    /// What is left while the plan runs.
    fn meanwhile(&self) -> Vec<Cost> {
        let Footprint { discards, clones, .. } = &self.footprint;
        let new_primary = self.footprint.new_primary();
        let mut costs = vec![];
        if self.planner.evidence().supervisor().is_some()
            || new_primary.is_none() && clones.is_empty()
        {
            return costs;
        }
        let mut copies = self.planner.sound_copies();
        copies.retain(|node| !discards.contains(node));
        copies.extend(new_primary.filter(|_| self.footprint.replaces_all()));
        if copies.len() < 2 {
            costs.push(Cost::Copies { only: copies.first().map(|node| (*node).clone()) });
        }
        // A restore and an upgrade say in their signed terms whether commits wait for the clones.
        let is_stated = new_primary == Some(&self.plan.to.node) && !clones.is_empty();
        costs.extend(new_primary.filter(|_| !is_stated).and_then(|_| self.commits_wait()));
        costs.extend(clones.iter().filter_map(|node| self.clone_problem(node)));
        costs
    }

    /// The signed plan says if writes will not return, unless that has come about since.
    fn commits_wait(&self) -> Option<Cost> {
        match self.planner.aftermath(&self.footprint, &[]) {
            Aftermath::Works => None,
            Aftermath::After(until) | Aftermath::Unknown(until) => {
                Some(Cost::CommitsWait { until })
            }
            never => never
                .warning()
                .map(String::from)
                .filter(|why| !self.plan.blast_radius.contains(why))
                .map(Cost::Defect),
        }
    }

    fn clone_problem(&self, node: &NodeId) -> Option<Cost> {
        if let Some(why) = self.planner.refusal_of_clone(node) {
            return Some(Cost::CloneRefused { node: node.clone(), why });
        }
        let source = self.workload(self.plan.demoted()?).filter(|_| !self.footprint.is_in_place)?;
        let needed = source.ok().and_then(|workload| workload.bytes);
        let volume = self.planner.fresh_report(node).map(|report| &report.resource);
        let free = volume.filter(|it| it.disk_total > 0).map(|it| it.disk_free);
        match needed.zip(free) {
            Some((needed, free)) => {
                (needed > free).then(|| Cost::CloneTooLarge { node: node.clone(), needed, free })
            }
            None => {
                let why = if free.is_some() { "the size of the data" } else { "its free space" };
                Some(Cost::NotChecked {
                    gap: Gap::Space(node.clone()),
                    why: format!("{why} is unknown"),
                })
            }
        }
    }
}
