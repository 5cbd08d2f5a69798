//! The check of each part. `Case` has what they share: the view, the evidence that is fresh, and the causes
//! that explain what is missing.

mod applications;
mod consumers;
mod crashes;
mod hosts;
mod nodes;
mod plane;
mod primary;
mod queried;
mod replication;
mod resources;
mod sessions;
pub(super) mod shell;
mod statements;
mod strain;
mod supervised;
mod upstream;
mod writes;

pub use resources::NEARLY_FULL;

use std::collections::BTreeMap;

pub use nodes::role;
pub(super) use queried::by_hand;
use quorate_engine::Engine;
use quorate_model::finding::{Code, Concern, Finding, Part};
use quorate_model::observation::{NodeReport, ResourceFacts, ResourceState};
use quorate_model::queried::{Gap, Queried, QueriedServers};
use quorate_model::reason::NodeReason;
use quorate_model::view::{ClusterView, NodeView, RunView};
use quorate_model::vitals::Vitals;
use quorate_model::{NodeId, Span, WallTime, freshness};
pub(super) use strain::add_strain;
pub(super) use writes::failing_since;

use crate::answers::{Answers, Evidence, Fresh, Missing};
use crate::trends::Trend;
use crate::{Facts, History, Sources, Trends};

/// The most nodes named in one sentence.
const NAMED_MAX: usize = 3;

pub(super) struct Case<'a> {
    view: &'a ClusterView,
    engine: Option<&'a Engine>,
    plane: Option<&'a Facts>,
    history: Option<&'a History>,
    trends: Option<&'a Trends>,
    queried: Option<&'a QueriedServers>,
    concerns: Vec<Concern>,
    /// Why it is not certain that there is a primary that commits.
    outage: Option<Finding>,
}

/// Has one part answer. A part that is not configured says nothing.
pub(super) fn ask(part: Part, case: &Case<'_>, answers: &mut Answers) {
    let is_managed = case.view.supervisor.is_none();
    let check = match part {
        Part::Primary if is_managed => primary::check,
        Part::Agents if is_managed => nodes::agents,
        Part::Nodes if is_managed => nodes::servers,
        Part::Successors if is_managed => replication::successors,
        Part::Archive => hosts::archive,
        Part::Slots => hosts::slots,
        Part::Configuration if is_managed => hosts::configuration,
        Part::Primary if case.view.is_only_queried() => queried::primary,
        Part::Primary => supervised::leader,
        Part::Successors => supervised::successors,
        Part::Members if !is_managed => supervised::members,
        Part::Nodes => queried::servers,
        Part::Agents | Part::Configuration | Part::Members => return,
        Part::Replication => replication::check,
        Part::Certificates => hosts::certificates,
        Part::Disks => hosts::disks,
        Part::Vitals => resources::check,
        Part::Revisions => hosts::revisions,
        Part::Routes => applications::routes,
        Part::Backups => applications::backups,
        Part::Jobs => applications::jobs,
        Part::Links => applications::links,
        Part::Probes => applications::probes,
        Part::Residency => applications::residency,
        Part::Objectives => applications::objectives,
        Part::Planes => plane::planes,
        Part::Store => plane::store,
        Part::Audit => plane::audit,
        Part::Channels => plane::channels,
        Part::ErrorBudget => plane::error_budget,
        Part::Credentials => plane::credentials,
    };
    check(case, answers);
    for Concern { code, subject, problem } in
        case.concerns.iter().filter(|one| one.code.part() == part)
    {
        let finding = match code {
            Code::NotProtectedYet => code.about(subject).by(quorate_model::finding::Action::Wait),
            _ => code.about(subject),
        };
        let is_specific =
            matches!(code, Code::SuccessorUnfit | Code::SupervisorWarning | Code::ServerUnhealthy);
        let text = problem.message();
        let finding = if is_specific { finding.quoting(text) } else { finding.detailed(text) };
        answers.add(part, finding.self_explained(*code == Code::ServerUnhealthy));
    }
}

impl<'a> Case<'a> {
    pub(super) fn new(view: &'a ClusterView, sources: Sources<'a>) -> Self {
        let Sources { engine, plane, history, trends, queried, .. } = sources;
        let concerns = engine.map_or(vec![], Engine::concerns);
        let mut case =
            Self { view, engine, plane, history, trends, queried, concerns, outage: None };
        case.outage = view.supervisor.is_none().then(|| primary::outage(&case)).flatten();
        case
    }

    fn node(&self, id: &NodeId) -> Option<&'a NodeView> {
        self.view.nodes.iter().find(|node| node.node == *id)
    }

    /// The node's report, if it describes the present.
    fn fresh(&self, node: &'a NodeView) -> Option<Fresh<&'a NodeReport>> {
        let is_silent =
            matches!(own_reason(node), NodeReason::Silent { .. } | NodeReason::Old { .. });
        let limit = freshness::NODE.max(Span(node.interval.unwrap_or_default().0 * 3));
        Fresh::within(node.report.as_ref().filter(|_| !is_silent)?, node.heartbeat_age, limit)
    }

    /// The same as evidence. The check of the agents says why there is none.
    fn report(&self, node: &'a NodeView) -> Evidence<&'a NodeReport> {
        self.fresh(node).ok_or(Missing::FromNode)
    }

    /// What SQL has lately shown of a server that has no agent.
    fn queried(&self, node: &NodeView) -> Option<Fresh<&'a Queried>> {
        let own = self.queried?.get(&node.node)?;
        Fresh::within(own, Some(own.at.until(self.view.made)), freshness::SUPERVISOR)
    }

    /// How far a standby's replay is behind, according to a primary that has no agent.
    fn replay_lag(&self, node: &NodeId) -> Option<Span> {
        let primary = self.queried(self.node(self.view.primary.as_ref()?)?)?;
        primary.get().replay_lags.get(node).copied()
    }

    /// The present facts of the node's server, from either source.
    fn server(&self, node: &'a NodeView) -> Option<Fresh<&'a ResourceFacts>> {
        let whole = |own: &'a Queried| {
            let is_denied = matches!(own.gap, Some(Gap::Privilege(_)));
            (!is_denied && own.facts.state != ResourceState::Unknown).then_some(&own.facts)
        };
        match self.queried(node) {
            Some(queried) => queried.part(whole),
            None => self.fresh(node)?.part(|report| Some(&report.resource)),
        }
    }

    /// The primary's fresh report.
    fn primary(&self) -> Option<Fresh<&'a NodeReport>> {
        self.fresh(self.node(self.view.primary.as_ref()?)?)
    }

    /// The node's vitals, if they describe the present.
    fn vitals(&self, node: &NodeId) -> Option<&'a Trend> {
        self.server(self.node(node)?)?;
        self.trends?.of(node).filter(|trend| trend.at.until(self.view.made) <= freshness::VITALS)
    }

    pub(super) fn current_vitals(&self) -> BTreeMap<NodeId, Vitals> {
        let of = |node: &NodeView| Some((node.node.clone(), self.vitals(&node.node)?.now.clone()));
        self.view.nodes.iter().filter_map(of).collect()
    }

    /// The plane's facts; `None` if no plane made the view.
    fn facts(&self) -> Option<Evidence<&'a Facts>> {
        let facts = self.plane?;
        let fresh = Fresh::within(facts, Some(facts.at.until(self.view.made)), freshness::PLANE);
        Some(fresh.ok_or(Missing::FromPlane))
    }

    /// What the view itself holds, such as the state of the jobs. It is as fresh as the plane's facts.
    fn current<T>(&self, evidence: T) -> Evidence<T> {
        let age = self.plane.map_or(Span::ZERO, |facts| facts.at.until(self.view.made));
        Fresh::within(evidence, Some(age), freshness::PLANE).ok_or(Missing::FromPlane)
    }

    /// When something of this age began. Without a history, no finding is dated.
    fn began(&self, age: Span) -> Option<WallTime> {
        self.history.map(|_| WallTime(self.view.made.0.saturating_sub_unsigned(age.as_millis())))
    }

    /// The plan that is being carried out.
    fn run(&self) -> Option<&'a RunView> {
        self.view.run.as_ref().filter(|run| run.outcome.is_none())
    }

    /// Whether a plan stops servers on purpose.
    fn is_planned(&self) -> bool {
        self.run().is_some_and(|run| run.body.kind.is_planned() || run.body.restore.is_some())
    }

    /// How long the node has shown no progress; zero without a history.
    fn still_for(&self, node: &NodeView) -> Span {
        self.history.map_or(Span::ZERO, |history| history.still_for(node, self.view.made).0)
    }
}

/// The reason for a node's verdict, apart from a drain.
fn own_reason(node: &NodeView) -> &NodeReason {
    match &node.reason {
        NodeReason::Drained { besides, .. } => besides,
        reason => reason,
    }
}

fn named(nodes: &[&NodeView]) -> String {
    listed(&Vec::from_iter(nodes.iter().map(|node| node.node.as_str())))
}

/// `a`, `a and b`, `a, b and c`, or else the number of nodes.
pub(super) fn listed(names: &[&str]) -> String {
    match names {
        [one] => (*one).to_owned(),
        [first @ .., last] if first.len() < NAMED_MAX => format!("{} and {last}", first.join(", ")),
        all => format!("{} nodes", all.len()),
    }
}

/// Like `named`, with `is` or `are`.
fn named_are(nodes: &[&NodeView]) -> String {
    format!("{} {}", named(nodes), if nodes.len() == 1 { "is" } else { "are" })
}
