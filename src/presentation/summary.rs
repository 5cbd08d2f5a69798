//! A cluster's row in the fleet list, and its sort order: clusters that need an operator come
//! first, then outages, then degraded clusters.

use quorate_health::Assessed as _;
use quorate_model::incident::Incident;
use quorate_model::plan::PlanKind;
use quorate_model::size::Size;
use quorate_model::state::{ClusterState, Phase};
use quorate_model::view::{ClusterView, Owner};
use quorate_model::writes::Writes;
use quorate_model::{ClusterId, NodeId, Span};

use crate::next_step::{self, User};
use crate::text::{Ink, Sentence};
use crate::votes::votes;
use crate::{answers, number, phases, recovery_options};

/// Who has to act, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Attention {
    /// An operator must act.
    Yours,
    /// Writes are stopped, and no role change is in progress.
    Stopped,
    /// quorate is handling it automatically.
    Moves,
    /// The state is unknown.
    Unknown,
    /// The cluster is degraded but needs no immediate action.
    Degraded,
    /// The cluster is healthy.
    Well,
}

/// Who has to act on this cluster.
pub fn attention(view: &ClusterView) -> Attention {
    // A pending plan needs an operator, whatever else is in progress.
    if view.plan.is_some() {
        return Attention::Yours;
    }
    match (view.phase.phase, view.state) {
        (Phase::NeedsOperator, ClusterState::Healthy) => Attention::Moves,
        (Phase::AwaitingApproval | Phase::NeedsOperator, _) => Attention::Yours,
        (Phase::Suspecting, _) if view.outlook.stuck => Attention::Yours,
        // There is no failover until an operator starts a plane.
        (_, ClusterState::Unknown | ClusterState::Critical)
            if view.phase.owner == Owner::NoPlane =>
        {
            Attention::Yours
        }
        (Phase::Steady, ClusterState::Critical) => Attention::Stopped,
        (Phase::Steady, ClusterState::Unknown) => Attention::Unknown,
        (Phase::Steady, ClusterState::Degraded) => Attention::Degraded,
        (Phase::Steady, ClusterState::Healthy) => Attention::Well,
        _ => Attention::Moves,
    }
}

/// Whether to alert an operator, because the cluster will not recover automatically.
pub fn calls(view: &ClusterView) -> bool {
    match attention(view) {
        Attention::Yours => true,
        Attention::Stopped => recovery_options::comes_back(view).is_none(),
        _ => false,
    }
}

/// One cluster in a list.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The cluster's display name.
    pub name: String,
    /// The regions of its nodes, without duplicates.
    pub regions: Vec<String>,
    /// The overall state, as in the cluster's full view.
    pub state: ClusterState,
    /// Who has to act.
    pub attention: Attention,
    /// The current primary, if any.
    pub primary: Option<NodeId>,
    /// The target of the running plan, if any.
    pub candidate: Option<NodeId>,
    /// Voters counted by `votes`, total voters, and the quorum.
    pub votes: (usize, usize, usize),
    /// Whether automatic role changes are on hold.
    pub(crate) held: bool,
    /// The largest standby lag, in bytes; `None` if any standby's lag is unknown.
    pub lag: Option<u64>,
    /// The largest standby lag as a duration, as reported by the servers.
    pub(crate) lag_time: Option<Span>,
    /// The policy's RPO in bytes, to compare `lag` with.
    pub lag_limit: u64,
    pub writes: Writes,
    /// What is wrong, or was lately, and for how long; empty if nothing.
    pub cause: (String, Option<Span>),
    /// The text of NEXT, and whether an operator has to act; empty if there is nothing to do.
    pub step: (String, bool),
    /// The phase's short label, and the time left in it.
    pub next: (&'static str, Option<Span>),
}

/// The cause and the next step. A cluster that has recovered keeps its incident for a while, until that is reviewed.
fn news(view: &ClusterView) -> ((String, Option<Span>), (String, bool)) {
    const SHOWN_FOR: Span = Span::secs(3_600);
    let view = &*view.assessed();
    let cause = view.cause().map(|cause| cause.finding);
    let is_recent = |one: &&Incident| {
        one.review.is_none() && one.resolved.is_some_and(|at| at.until(view.made) < SHOWN_FOR)
    };
    let has_task = view.plan.is_some() || view.phase.phase != Phase::Steady;
    let step = || {
        let next = next_step::of_cluster(view, User::ANY, Span::ZERO);
        (next.text, next.is_yours)
    };
    match (cause, view.incidents.recent.first().filter(is_recent)) {
        (cause, Some(incident))
            if !has_task && cause.as_ref().is_none_or(|one| !one.degrades()) =>
        {
            let recent = view.incidents.recent.iter().filter(is_recent).flat_map(|one| &one.plans);
            let what = match recent.filter(|plan| plan.kind == PlanKind::Failover).count() {
                0 => "Over".into(),
                1 => "Failed over".into(),
                count => format!("Failed over {count} times"),
            };
            let age = incident.resolved.map(|at| at.until(view.made));
            // The incident of an automatic failover is named after that, and not after its cause.
            let run = view.run.as_ref().filter(|run| {
                run.body.is_by_policy()
                    && incident.plans.last().is_some_and(|it| it.plan == run.plan)
            });
            let why =
                run.and_then(|run| Some(format!("{}: {}", run.body.demoted()?, run.body.reason)));
            (
                (format!("{what}: {}", why.as_ref().unwrap_or(&incident.title)), age),
                (format!("You: review {}", incident.id), true),
            )
        }
        (Some(cause), _) => (
            (answers::sentence(view, &cause.summary), cause.since.map(|at| at.until(view.made))),
            step(),
        ),
        (None, _) => (Default::default(), if has_task { step() } else { Default::default() }),
    }
}

impl Summary {
    /// Summarises a cluster view.
    pub fn of(view: &ClusterView) -> Self {
        let mut regions: Vec<String> = vec![];
        for node in &view.nodes {
            let region = node.place.split('/').next().unwrap_or_default();
            if !regions.iter().any(|r| r == region) {
                regions.push(region.to_owned());
            }
        }
        let copies =
            || view.nodes.iter().filter(|n| n.role == quorate_model::topology::Role::Secondary);
        let known = copies().all(|n| n.lag_bytes.is_some());
        let running = view.run.as_ref().filter(|r| r.outcome.is_none());
        let (cause, step) = news(view);
        Self {
            writes: view.writes(),
            cause,
            step,
            cluster: view.cluster.clone(),
            name: view.name.clone(),
            regions,
            state: view.state,
            attention: attention(view),
            primary: view.primary.clone(),
            candidate: running.map(|r| r.body.to.node.clone()),
            votes: (votes(view, Span::ZERO).0, view.voters, view.quorum),
            held: view.automation_off.is_some(),
            lag: copies().filter_map(|n| n.lag_bytes).max().filter(|_| known),
            lag_time: copies().filter_map(|n| n.lag).max().filter(|_| known),
            lag_limit: view.rpo_bytes,
            next: (phases::word(view.phase.phase), view.phase.deadline),
        }
    }
    /// Marks the state as unknown, for a cluster whose plane has become unreachable.
    #[must_use]
    pub fn silent(self) -> Self {
        Self {
            state: ClusterState::Unknown,
            attention: Attention::Unknown,
            lag: None,
            writes: Writes::Unknown,
            cause: ("No recent status".into(), None),
            step: Default::default(),
            ..self
        }
    }
    /// Voters that may fail before there is no quorum.
    pub fn spare(&self) -> usize {
        self.votes.0.saturating_sub(self.votes.2)
    }
    /// Red if clients are affected, otherwise the warning colour.
    pub fn urgent(&self) -> Ink {
        if self.state == ClusterState::Critical { Ink::Bad } else { Ink::Warn }
    }
    /// What happens next, in few words.
    pub fn next_words(&self) -> Sentence {
        let (word, left) = self.next;
        let left = left.map_or(String::new(), |l| format!(" {}", number::countdown(l)));
        match self.attention {
            Attention::Yours => Sentence::new().say(self.urgent(), format!("operator{left}")),
            Attention::Moves => Sentence::new().say(Ink::Warn, format!("{word}{left}")),
            Attention::Stopped => Sentence::new().say(Ink::Bad, "writes stopped"),
            Attention::Unknown => Sentence::new().say(Ink::Unknown, "unknown"),
            Attention::Degraded | Attention::Well if self.held => {
                Sentence::new().say(Ink::Unknown, "on hold")
            }
            Attention::Degraded | Attention::Well => Sentence::new(),
        }
    }
    /// Whether the cluster matches a filter: substrings of its name; `state:`, `region:`,
    /// `primary:` and `phase:`, with an optional trailing `*`; `lag>SIZE`; `spare<N`.
    pub fn passes(&self, filter: &str) -> bool {
        filter.split_whitespace().all(|word| self.passes_one(&word.to_lowercase()))
    }

    /// Whether a filter term is valid. An invalid term matches nothing and is reported to the user.
    pub fn knows(word: &str) -> bool {
        let word = word.to_lowercase();
        match (word.split_once(':'), word.split_once('>'), word.split_once('<')) {
            (Some((name, _)), ..) => matches!(name, "state" | "region" | "primary" | "phase"),
            (_, Some((name, value)), _) => {
                name == "lag" && (Size::parse(value).is_some() || time_of(value).is_some())
            }
            (.., Some((name, value))) => name == "spare" && value.parse::<usize>().is_ok(),
            _ => true,
        }
    }

    fn passes_one(&self, word: &str) -> bool {
        let like = |text: &str, pattern: &str| {
            let text = text.to_lowercase();
            match pattern.strip_suffix('*') {
                Some(start) => text.starts_with(start),
                None => text == pattern || (pattern.len() > 2 && text.starts_with(pattern)),
            }
        };
        if let Some((name, value)) = word.split_once(':') {
            return match name {
                "state" => like(self.state.word(), value),
                "region" => self.regions.iter().any(|r| like(r, value)),
                "primary" => self.primary.as_ref().is_some_and(|p| like(p.as_str(), value)),
                "phase" => like(self.next.0, value),
                _ => false,
            };
        }
        if let Some((name, value)) = word.split_once('>') {
            let bytes =
                || Size::parse(value).is_some_and(|Size(most)| self.lag.is_none_or(|l| l > most));
            let time = |most: Span| self.lag_time.is_none_or(|l| l > most);
            return name == "lag" && time_of(value).map_or_else(bytes, time);
        }
        if let Some((name, value)) = word.split_once('<') {
            return name == "spare" && value.parse().is_ok_and(|n: usize| self.spare() < n);
        }
        self.name.to_lowercase().contains(word) || self.cluster.as_str().contains(word)
    }
}

/// Parses a duration such as `5s`, `200ms` or `2min`.
fn time_of(text: &str) -> Option<Span> {
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let number = digits.parse::<u64>().ok()?;
    match &text[digits.len()..] {
        "ms" => Some(Span::millis(number)),
        "s" => Some(Span::secs(number)),
        "min" => Some(Span::secs(number.checked_mul(60)?)),
        _ => None,
    }
}

/// The sort key: by attention, then worst state first, then those with a cause, then by name.
pub fn order(summary: &Summary) -> (Attention, u8, &str, &ClusterId) {
    let worst_first = match summary.state {
        ClusterState::Critical => 0,
        ClusterState::Unknown => 1,
        ClusterState::Degraded => 2,
        ClusterState::Healthy if !summary.cause.0.is_empty() => 3,
        ClusterState::Healthy => 4,
    };
    (summary.attention, worst_first, &summary.name, &summary.cluster)
}
