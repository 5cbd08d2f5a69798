//! Fleet plans: evacuating many clusters from a region in waves, or switching them to a warm
//! standby region one at a time in the declared order.
//!
//! Each cluster's role change is an ordinary plan, made and checked by that cluster's engine. This
//! module only decides which clusters move, when, how many at once, and when to stop. It does no
//! I/O: the caller reports the outcome of each role change.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::digest::digest_of;
use quorate_model::evacuation::EvacuationPart;
pub use quorate_model::evacuation::Standing;
pub use quorate_model::evacuation::Terms;
pub use quorate_model::evacuation::{FleetKind, Move};
use quorate_model::plan::Plan;
use quorate_model::topology::Role;
use quorate_model::view::{ClusterView, NodeView, RunView};
use quorate_model::{ClusterId, Digest, NodeId, WallTime};
use serde::{Deserialize, Serialize};

/// A plan for many clusters. Immutable once made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetPlan {
    /// The requested goal and limits.
    pub terms: Terms,
    /// When the plan was made.
    pub(crate) made: WallTime,
    /// The user who requested it.
    pub(crate) requested_by: String,
    /// The reason that the user gave.
    pub reason: String,
    /// The role changes, grouped in waves. A wave starts when all of the previous wave has ended.
    pub waves: Vec<Vec<Move>>,
    /// Clusters that need not move, each with the reason.
    pub stay: Vec<(ClusterId, String)>,
    /// Clusters that should move and cannot, and why.
    pub cannot: Vec<(ClusterId, String)>,
    /// Side effects to warn about, such as voters that stay in the region.
    pub warnings: Vec<String>,
}

impl FleetPlan {
    /// SHA-256 over the canonical JSON.
    pub fn digest(&self) -> Digest {
        digest_of(self)
    }
    /// Every move, in order.
    pub fn moves(&self) -> impl Iterator<Item = &Move> {
        self.waves.iter().flatten()
    }
    /// Each cluster's part, in order, without its plan yet.
    pub fn parts(&self) -> Vec<EvacuationPart> {
        let id = self.digest();
        let total = self.moves().count();
        let mut parts = vec![];
        for (wave, moves) in self.waves.iter().enumerate() {
            let after = parts.len();
            parts.extend(moves.iter().map(|change| EvacuationPart {
                id: id.clone(),
                terms: self.terms.clone(),
                made: self.made,
                requested_by: self.requested_by.clone(),
                reason: self.reason.clone(),
                wave,
                after,
                total,
                change: change.clone(),
                plan: Digest::new(""),
                standing: Standing::Waiting,
                blocked: None,
                stopped: None,
            }));
        }
        parts
    }
}

enum Considered {
    Moves(Move),
    Stays(String),
    Cannot(String),
}

/// Builds the plan from each cluster's view, in the order given.
pub fn plan<'a>(
    views: impl IntoIterator<Item = &'a ClusterView>,
    terms: &Terms,
    made: WallTime,
    requested_by: &str,
    reason: &str,
) -> FleetPlan {
    let (mut moves, mut stay, mut cannot, mut warnings) = (vec![], vec![], vec![], vec![]);
    for view in views {
        match consider(view, terms) {
            // In a warm standby plan, each cluster depends on those before it.
            Considered::Moves(_) if terms.kind == FleetKind::WarmStandby && !cannot.is_empty() => {
                let (first, _): &(ClusterId, String) = &cannot[0];
                let why = format!("depends on {first}, which cannot leave");
                cannot.push((view.cluster.clone(), why));
            }
            Considered::Moves(m) => moves.push(m),
            Considered::Stays(why) => stay.push((view.cluster.clone(), why)),
            Considered::Cannot(why) => cannot.push((view.cluster.clone(), why)),
        }
        let voters = || view.nodes.iter().filter(|n| !n.non_voting);
        let there = voters().filter(|n| region(&n.place) == terms.leave).count();
        let has_peer = view.links.iter().any(|link| link.active_active);
        if there > 0 && !has_peer && voters().count() - there < view.quorum {
            warnings.push(format!(
                "{}: {there} of {} agents are in {} and quorum needs {}: without them no primary \
                 can be elected and no shares changed, unless other nodes are added first",
                view.cluster,
                voters().count(),
                terms.leave,
                view.quorum
            ));
        }
    }
    let at_once = match terms.kind {
        FleetKind::RegionEvacuation => terms.concurrency.max(1),
        FleetKind::WarmStandby => 1,
    };
    let waves = moves.chunks(at_once).map(<[Move]>::to_vec).collect();
    FleetPlan {
        terms: terms.clone(),
        made,
        requested_by: requested_by.into(),
        reason: reason.into(),
        waves,
        stay,
        cannot,
        warnings,
    }
}

fn region(place: &str) -> &str {
    place.split('/').next().unwrap_or_default()
}

/// An active-active cluster leaves a region by sending its clients to a peer.
fn divert(view: &ClusterView, primary: &NodeId, terms: &Terms) -> Option<Considered> {
    let fits = |region: &&String| {
        **region != terms.leave && terms.to.as_ref().is_none_or(|to| to == *region)
    };
    let (own, links) = (&view.cluster, &view.links);
    let peers = crate::links::peers(own, links).into_iter().filter_map(|back| {
        let obstacle =
            crate::links::diversion_obstacle((own, Some(&back.from)), links, Default::default());
        Some((&back.from, back.region.as_ref().filter(fits)?, obstacle))
    });
    let is_another = |peer| view.diverted_to.as_ref().is_some_and(|to| to != peer);
    let (peer, region, obstacle) =
        peers.min_by_key(|(peer, _, obstacle)| (is_another(*peer), obstacle.is_some()))?;
    if let Some(to) = &view.diverted_to {
        // A pooler that reached the primary has ignored an automatic diversion.
        let reports = view.nodes.iter().filter_map(|node| node.report.as_ref());
        let mut routes = reports.flat_map(|report| report.routes.values());
        let has_reported =
            |id: &NodeId| view.nodes.iter().any(|node| node.node == *id && node.report.is_some());
        let are_known = view.routes.iter().flat_map(|route| &route.node).all(has_reported);
        if are_known && routes.all(|route| route.diversion.to.as_ref() == Some(to)) {
            return Some(Considered::Stays(format!("its clients are diverted to {to}")));
        }
        if to != peer {
            return Some(Considered::Cannot(format!(
                "some of its clients are diverted to {to}; return them first"
            )));
        }
    }
    Some(match obstacle.or(view.routes.is_empty().then(|| "it has no PgBouncer route".into())) {
        Some(why) => Considered::Cannot(why),
        None => Considered::Moves(Move {
            cluster: view.cluster.clone(),
            from: vec![primary.clone()],
            to: None,
            peer: Some(peer.clone()),
            summary: format!("clients → {peer} ({region})"),
        }),
    })
}

fn consider(view: &ClusterView, terms: &Terms) -> Considered {
    let place = |node: &NodeId| {
        view.nodes.iter().find(|n| n.node == *node).map_or("", |n| region(&n.place))
    };
    let outside = |node: &NodeId| {
        place(node) != terms.leave && terms.to.as_deref().is_none_or(|to| place(node) == to)
    };
    let eligible = || view.outlook.candidates.iter().filter(|c| c.eligible && outside(&c.node));
    let why_not = || why_no_candidate(view, terms, outside);
    let has_shares = view.nodes.iter().any(|n| n.share.is_some());
    if has_shares {
        let there = || {
            view.nodes.iter().filter(|n| {
                n.share.is_some() && n.declared != Role::Witness && place(&n.node) == terms.leave
            })
        };
        let units: u64 = there().filter_map(|n| n.share).sum();
        if units == 0 {
            return Considered::Stays(format!("no node in {} has a share", terms.leave));
        }
        if let Some(to) = &terms.to {
            return Considered::Cannot(format!(
                "its traffic shares go to all remaining nodes, not only to {to}: evacuate it \
                 without a destination region"
            ));
        }
        // Include nodes without a share, so that none of them receives one.
        let from: Vec<NodeId> = there().map(|n| n.node.clone()).collect();
        let rest = view
            .nodes
            .iter()
            .filter(|n| n.share.unwrap_or(0) > 0 && place(&n.node) != terms.leave)
            .count();
        if rest == 0 && eligible().next().is_none() {
            return Considered::Cannot(why_not());
        }
        let demand: u64 = view.nodes.iter().filter_map(|n| n.share).sum();
        let serves =
            |n: &&NodeView| n.share.unwrap_or(0) > 0 || eligible().any(|c| c.node == n.node);
        let space: u64 = view
            .nodes
            .iter()
            .filter(|n| !from.contains(&n.node))
            .filter(serves)
            .filter_map(|n| n.capacity)
            .sum();
        if space < demand {
            return Considered::Cannot(format!(
                "the remaining nodes can carry {space} of {demand} units: the rest would be refused"
            ));
        }
        let names: Vec<&str> = from.iter().map(NodeId::as_str).collect();
        let summary = format!("{units} units away from {}", names.join(", "));
        return Considered::Moves(Move {
            cluster: view.cluster.clone(),
            from,
            to: None,
            summary,
            peer: None,
        });
    }
    let failed = view.last_primary.as_ref().filter(|last| place(last) == terms.leave);
    let Some(primary) = view.primary.as_ref().or(failed) else {
        // A Redis Cluster never has one primary.
        if !view.nodes.is_empty()
            && view.nodes.iter().all(|node| region(&node.place) != terms.leave)
        {
            return Considered::Stays(format!("it has no node in {}", terms.leave));
        }
        return Considered::Cannot(format!("the cluster has no primary: {}", view.why));
    };
    if place(primary) != terms.leave {
        return Considered::Stays(format!("primary {primary} is in {}", place(primary)));
    }
    if let Some(diversion) = divert(view, primary, terms).filter(|_| eligible().next().is_none()) {
        return diversion;
    }
    match eligible().min_by_key(|c| c.rank) {
        Some(best) => Considered::Moves(Move {
            cluster: view.cluster.clone(),
            from: vec![primary.clone()],
            to: Some(best.node.clone()),
            summary: format!("{primary} → {} ({})", best.node, place(&best.node)),
            peer: None,
        }),
        None => Considered::Cannot(why_not()),
    }
}

/// Why none of the nodes `outside` the region can take over.
fn why_no_candidate(
    view: &ClusterView,
    terms: &Terms,
    outside: impl Fn(&NodeId) -> bool,
) -> String {
    let failing = |c: &quorate_model::plan::Candidate| {
        let failed: Vec<&str> =
            c.checks.iter().filter(|k| !k.passed).map(|k| k.name.word()).collect();
        format!("{} ({})", c.node, failed.join(", "))
    };
    let others: Vec<String> =
        view.outlook.candidates.iter().filter(|c| outside(&c.node)).map(failing).collect();
    let whither = terms
        .to
        .as_ref()
        .map_or_else(|| format!("outside {}", terms.leave), |to| format!("in {to}"));
    if others.is_empty() {
        format!("the cluster has no node {whither}")
    } else {
        format!("no node {whither} is eligible: {}", others.join("; "))
    }
}

/// Regions that any of the clusters has nodes in.
pub fn regions<'a>(views: impl IntoIterator<Item = &'a ClusterView>) -> BTreeSet<String> {
    views.into_iter().flat_map(|v| v.nodes.iter().map(|n| region(&n.place).to_owned())).collect()
}

/// Checks that the plan from the cluster's control plane is still the role change that was shown,
/// and sheds no load.
///
/// # Errors
/// A description of the difference.
pub fn still_fits(shown: &Move, plan: &Plan) -> Result<(), String> {
    let demoted = plan.demoted().ok_or("the plan demotes no node")?;
    if shown.peer.as_ref().map(Some)
        != plan.diversion.as_ref().map(|diversion| diversion.to.as_ref())
        || !shown.from.contains(demoted)
        || shown.to.as_ref().is_some_and(|to| *to != plan.to.node)
    {
        return Err(format!(
            "the cluster state changed: planned {}, now {}",
            shown.summary,
            crate::planning::plans::summary(plan)
        ));
    }
    if let Some(stays) = plan
        .shares
        .iter()
        .find(|s| shown.to.is_none() && s.after > 0 && shown.from.contains(&s.node))
    {
        return Err(format!(
            "the plan gives {} units to {}, which is being evacuated",
            stays.after, stays.node
        ));
    }
    if plan.shed > 0 {
        return Err(format!(
            "{} units of load would be refused: raise capacity elsewhere, or move this cluster \
             with a separate plan",
            plan.shed
        ));
    }
    Ok(())
}

/// Whether a waiting part may begin, given the other clusters' parts. The error is why it never will.
///
/// # Errors
/// If too many of the earlier role changes failed. A part that an operator stopped ends no other,
/// because that operator may have no role in the other clusters.
pub fn is_due(part: &EvacuationPart, others: &[&EvacuationPart]) -> Result<bool, String> {
    let others = || others.iter().filter(|other| other.belongs_with(part));
    let earlier = || others().filter(|other| other.wave < part.wave);

    let failed =
        earlier().filter(|other| matches!(other.standing, Standing::Failed { .. })).count();
    let has_turn = earlier().filter(|other| other.standing.has_ended()).count() >= part.after;
    match part.terms.failure_limit() {
        limit if has_turn && failed >= limit => Err(too_many_failures(failed, part.total, limit)),
        _ => Ok(has_turn),
    }
}

fn too_many_failures(failed: usize, total: usize, limit: usize) -> String {
    format!("{failed} of {total} role changes failed or were not verified; the limit is {limit}")
}

/// The parts of the newest evacuation of a region, in order.
pub fn newest<'a>(
    views: impl IntoIterator<Item = &'a ClusterView>,
    region: &str,
) -> Vec<&'a EvacuationPart> {
    let all = views.into_iter().filter_map(|view| view.evacuation.as_ref());
    let mut parts: Vec<_> = all.filter(|part| part.terms.leave == region).collect();
    if let Some(newest) = parts.iter().copied().max_by_key(|part| part.made) {
        parts.retain(|part| part.belongs_with(newest));
    }
    parts.sort_by_key(|part| (part.wave, &part.change.cluster));
    parts
}

/// The views in the order of an evacuation's waves, so that resuming it keeps that order.
pub fn in_stored_order<'a>(
    mut views: Vec<&'a ClusterView>,
    parts: &[&EvacuationPart],
) -> Vec<&'a ClusterView> {
    let position =
        |view: &&ClusterView| parts.iter().position(|part| part.change.cluster == view.cluster);
    views.sort_by_cached_key(|view| position(view).unwrap_or(usize::MAX));
    views
}

/// Whether the plane is still carrying it out. It is not if some clusters never got their parts.
pub fn is_in_progress(parts: &[&EvacuationPart]) -> bool {
    let is_whole =
        parts.first().is_some_and(|first| first.after == 0 && first.total == parts.len());
    is_whole && !parts.iter().all(|part| part.standing.has_ended())
}

/// The progress of a fleet plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FleetRun {
    /// The fleet plan being carried out; it does not change during the run.
    pub plan: FleetPlan,
    /// The status of each cluster.
    pub standing: BTreeMap<ClusterId, Standing>,
    /// Why no more role changes are started; `None` unless the run was stopped.
    pub stopped: Option<String>,
}

impl FleetRun {
    /// Creates a run in which every cluster is waiting.
    pub fn new(plan: FleetPlan) -> Self {
        let standing = plan.moves().map(|m| (m.cluster.clone(), Standing::Waiting)).collect();
        Self { plan, standing, stopped: None }
    }

    /// The run that stored parts describe; `None` if there are none.
    pub fn of(parts: &[&EvacuationPart]) -> Option<Self> {
        let first = parts.first()?;
        let moves =
            |wave: &[&EvacuationPart]| wave.iter().map(|part| part.change.clone()).collect();
        let plan = FleetPlan {
            terms: first.terms.clone(),
            made: first.made,
            requested_by: first.requested_by.clone(),
            reason: first.reason.clone(),
            waves: parts.chunk_by(|a, b| a.wave == b.wave).map(moves).collect(),
            stay: vec![],
            cannot: vec![],
            warnings: vec![],
        };
        let standing =
            parts.iter().map(|part| (part.change.cluster.clone(), part.standing.clone()));
        let missing = (parts.len() < first.total)
            .then(|| format!("only {} of its {} clusters can be seen", parts.len(), first.total));
        let stopped = parts.iter().find_map(|part| part.stopped.clone()).or(missing);
        Some(Self { plan, standing: standing.collect(), stopped })
    }

    /// The role changes to start now: those of the next wave, once all earlier waves have ended.
    /// Empty if the run was stopped.
    pub fn due(&self) -> Vec<Move> {
        if self.stopped.is_some() {
            return vec![];
        }
        let ended = |m: &Move| self.standing.get(&m.cluster).is_some_and(Standing::has_ended);
        let Some(wave) = self.plan.waves.iter().find(|w| !w.iter().all(ended)) else {
            return vec![];
        };
        wave.iter()
            .filter(|m| self.standing.get(&m.cluster) == Some(&Standing::Waiting))
            .cloned()
            .collect()
    }

    /// Records that the request was sent to the cluster's control plane.
    pub fn began(&mut self, cluster: &ClusterId) {
        self.standing.insert(cluster.clone(), Standing::Running);
    }

    /// Records that the request was refused, or that its progress can no longer be observed.
    pub fn failed(&mut self, cluster: &ClusterId, why: String) {
        self.ended(cluster, Standing::Failed { why });
    }

    /// Records the outcome of the cluster's plan, if it has ended.
    pub fn ran(&mut self, cluster: &ClusterId, run: &RunView) {
        if let Some(standing) = Standing::of(run, self.plan.terms.least_confidence) {
            self.ended(cluster, standing);
        }
    }

    fn ended(&mut self, cluster: &ClusterId, standing: Standing) {
        self.standing.insert(cluster.clone(), standing);
        let failed =
            self.standing.values().filter(|s| matches!(s, Standing::Failed { .. })).count();
        let limit = self.plan.terms.failure_limit();
        if failed >= limit && self.stopped.is_none() {
            self.stop(too_many_failures(failed, self.standing.len(), limit));
        }
    }

    /// Starts no more role changes. Those already running continue.
    pub(crate) fn stop(&mut self, why: String) {
        self.stopped = Some(why);
        for standing in self.standing.values_mut().filter(|s| **s == Standing::Waiting) {
            *standing = Standing::NotBegun;
        }
    }

    /// Whether every role change has ended or been skipped.
    pub fn is_over(&self) -> bool {
        self.standing.values().all(Standing::has_ended)
    }
    /// Whether every cluster that had to leave the region has left it.
    pub fn is_done(&self) -> bool {
        self.plan.cannot.is_empty()
            && self.standing.values().all(|s| matches!(s, Standing::Moved { .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(kind: FleetKind, clusters: usize, concurrency: usize, failures_max: usize) -> FleetRun {
        let terms = Terms {
            kind,
            leave: "r1".into(),
            to: None,
            concurrency,
            failures_max,
            least_confidence: 80,
        };
        let at_once = if kind == FleetKind::WarmStandby { 1 } else { concurrency };
        let moves: Vec<Move> = (0..clusters)
            .map(|i| Move {
                cluster: ClusterId::new(format!("c{i}")),
                from: vec!["a".into()],
                to: Some("b".into()),
                summary: String::new(),
                peer: None,
            })
            .collect();
        let waves = moves.chunks(at_once).map(<[Move]>::to_vec).collect();
        FleetRun::new(FleetPlan {
            terms,
            made: WallTime(0),
            requested_by: "who".into(),
            reason: String::new(),
            waves,
            stay: vec![],
            cannot: vec![],
            warnings: vec![],
        })
    }
    fn begin(run: &mut FleetRun) -> Vec<String> {
        let due = run.due();
        due.iter().for_each(|m| run.began(&m.cluster));
        due.iter().map(|m| m.cluster.to_string()).collect()
    }
    fn plan_changes() -> Standing {
        Standing::Moved { confidence: 100, rto: None, loss: String::new() }
    }

    #[test]
    fn a_wave_begins_when_the_last_has_ended() {
        let mut run = run(FleetKind::RegionEvacuation, 5, 2, 2);
        assert_eq!(begin(&mut run), ["c0", "c1"]);
        assert!(run.due().is_empty(), "not more than two at once");
        run.ended(&"c1".into(), plan_changes());
        assert!(run.due().is_empty(), "the slower one holds the wave");
        run.failed(&"c0".into(), "refused".into());
        assert_eq!(begin(&mut run), ["c2", "c3"], "one failure is below the limit");
        run.ended(&"c2".into(), plan_changes());
        run.failed(&"c3".into(), "aborted".into());
        assert!(run.stopped.is_some() && run.due().is_empty());
        assert_eq!(run.standing[&"c4".into()], Standing::NotBegun);
        assert!(run.is_over() && !run.is_done());
    }

    #[test]
    fn a_stored_part_waits_for_all_earlier_ones_of_its_own_evacuation() {
        let mut parts = run(FleetKind::RegionEvacuation, 5, 2, 2).plan.parts();
        let due = |parts: &[EvacuationPart], at: usize| is_due(&parts[at], &Vec::from_iter(parts));
        assert_eq!([0, 1, 2].map(|at| due(&parts, at)), [Ok(true), Ok(true), Ok(false)]);
        parts[0].standing = Standing::Failed { why: String::new() };
        assert_eq!(due(&parts[..1], 0), Ok(true));
        assert_eq!(is_due(&parts[2], &[&parts[0]]), Ok(false), "a cluster is missing");
        let foreign = EvacuationPart { requested_by: "other".into(), ..parts[0].clone() };
        assert_eq!(is_due(&parts[2], &[&parts[0], &foreign]), Ok(false));
        (parts[1].standing, parts[1].stopped) = (Standing::NotBegun, Some("by its team".into()));
        assert_eq!(due(&parts, 2), Ok(true));
        parts[1].standing = plan_changes();
        assert_eq!([2, 4].map(|at| due(&parts, at)), [Ok(true), Ok(false)]);
        (parts[2].standing, parts[3].standing) = (plan_changes(), parts[0].standing.clone());
        assert!(due(&parts, 4).unwrap_err().starts_with("2 of 5 role changes failed"));
    }

    #[test]
    fn a_warm_standby_plan_stops_at_the_first_failure() {
        let mut run = run(FleetKind::WarmStandby, 3, 9, 9);
        assert_eq!(begin(&mut run), ["c0"]);
        run.ended(&"c0".into(), plan_changes());
        assert_eq!(begin(&mut run), ["c1"]);
        run.failed(&"c1".into(), "no candidate".into());
        assert!(run.is_over() && run.due().is_empty());
        assert_eq!(run.standing[&"c2".into()], Standing::NotBegun);
    }

    #[test]
    fn the_digest_is_that_of_what_was_shown() {
        let plan = run(FleetKind::RegionEvacuation, 2, 1, 1).plan;
        let mut other = plan.clone();
        other.terms.concurrency = 2;
        assert_ne!(plan.digest(), other.digest());
    }

    #[test]
    fn a_pooler_that_ignored_an_automatic_diversion_is_not_evacuated_yet() {
        let keys = "links: [{name: a, peer: far, direction: both, conflicts: none, database: d, tables: [t], hosts: ['h:1']}]";
        let engine = crate::testing::World::with_keys(keys).engine;
        let terms = serde_json::json!({"kind": "region_evacuation", "leave": "r", "concurrency": 1, "failures_max": 0, "least_confidence": 0});
        let terms = serde_json::from_value(terms).unwrap();
        let is_done = |inner: Option<&str>| {
            let mut view = ClusterView { diverted_to: Some("far".into()), ..engine.view().clone() };
            view.links = crate::links::assess(engine.cluster(), engine.policy(), &[]);
            view.links.iter_mut().for_each(|link| link.region = Some("abroad".into()));
            for (node, to) in view.nodes.iter_mut().zip([Some("far"), inner]) {
                let routes = &mut node.report.as_mut().unwrap().routes;
                routes.entry("pool".into()).or_default().diversion.to = to.map(Into::into);
            }
            matches!(divert(&view, &"n1".into(), &terms).unwrap(), Considered::Stays(_))
        };
        assert!(is_done(Some("far")) && !is_done(None));
    }

    #[test]
    fn a_cluster_without_a_primary_fails_only_the_evacuation_of_its_own_region() {
        let world = crate::testing::World::steady(quorate_model::topology::Strategy::Manual);
        let view = ClusterView { primary: None, last_primary: None, ..world.engine.view().clone() };
        let terms = run(FleetKind::RegionEvacuation, 0, 1, 1).plan.terms;
        assert!(matches!(consider(&view, &terms), Considered::Stays(_)));
        assert!(matches!(
            consider(&view, &Terms { leave: "r".into(), ..terms }),
            Considered::Cannot(_)
        ));
    }
}
