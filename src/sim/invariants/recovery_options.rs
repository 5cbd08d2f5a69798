//! The invariant on recovery options: in every unhealthy state the view offers one, and the plane
//! accepts each request that it offers. Requests are tried on a copy of the engine, exactly as an
//! operator would send them.

use quorate_engine::{Engine, Input};
use quorate_model::recovery::{Act, RecoveryOption};
use quorate_model::request::OperatorRequest;
use quorate_model::state::{ClusterState, Phase};
use quorate_model::view::ClusterView;
use quorate_model::{Span, WallTime};
use quorate_presentation::recovery_reasons::{describe, sentence};
use serde::{Deserialize, Serialize};

use crate::world::{OPERATOR, World};

/// Name of the invariant.
const INVARIANT: &str = "there is a way out";
/// A condition that clears automatically must clear within this time.
const PASSES: Span = Span::secs(60);

/// Coverage counters of the recovery option check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Walked {
    /// States that were not healthy.
    pub states: u64,
    /// Recovery options that were tried in those states.
    #[serde(rename = "ways")]
    pub options: u64,
    /// How many of those options were commands.
    pub orders: u64,
    /// Runs that needed an operator's decision to recover.
    pub decisions: u64,
}

impl std::ops::AddAssign for Walked {
    fn add_assign(&mut self, other: Self) {
        self.states += other.states;
        self.options += other.options;
        self.orders += other.orders;
        self.decisions += other.decisions;
    }
}

impl World {
    pub(crate) fn check_recovery_options(&mut self, plane: usize) {
        let wall = self.wall();
        let here = &self.planes[plane];
        let Some(engine) = here.engine() else { return };
        if is_steady(engine.view()) {
            self.planes[plane].waits_since = None;
            return;
        }
        // Force an evaluation now, because a report with no changes does not trigger one.
        let mut judged = engine.clone();
        let _ = judged.handle(here.last.max(engine.snapshot().at) + Span(1), wall, Input::Wakeup);
        let view = judged.view();
        let runs = view.run.as_ref().is_some_and(|r| r.outcome.is_none());
        if is_steady(view) {
            self.planes[plane].waits_since = None;
            return;
        }
        let options = view.phase.recovery_options.clone();
        self.walked.states += 1;
        let mut wrong = vec![];
        let only_waits = options.iter().all(|w| w.act == Act::Wait);
        let since = here.waits_since.filter(|_| only_waits && !runs);
        let waits_since = (only_waits && !runs).then(|| since.unwrap_or(self.now));
        if options.is_empty() || since.is_some_and(|since| self.now.since(since) > PASSES) {
            let what = if options.is_empty() { "no recovery option" } else { "only waiting" };
            let named: Vec<String> = options.iter().map(|w| describe(w).to_string()).collect();
            let named = named.join("; ");
            wrong.push(format!("{what}: {}: {}: {named}", view.phase.phase.word(), view.why));
        }
        for option in &options {
            self.walked.options += 1;
            self.walked.orders += u64::from(option.act.command().is_some());
            if let Err(why) = tries(&judged, option, wall) {
                wrong
                    .push(format!("recovery option \"{}\" does not work: {why}", sentence(option)));
            }
        }
        self.planes[plane].waits_since = waits_since;
        for seen in wrong {
            self.oracle.broken(self.now, INVARIANT, seen);
        }
    }

    /// The operator takes a recovery option that one operator can request or confirm, rotating by
    /// the number of earlier attempts, `before`. Returns its description.
    pub(crate) fn operator_takes_recovery_option(&mut self, before: usize) -> Option<String> {
        let plane = (0..self.planes.len()).find(|p| self.planes[*p].is_up())?;
        let view = self.planes[plane].engine()?.view();
        let takes = |w: &&RecoveryOption| {
            matches!(
                w.act,
                Act::Propose(_) | Act::Execute { .. } | Act::Acknowledge | Act::Readmit { .. }
            )
        };
        let options: Vec<&RecoveryOption> =
            view.phase.recovery_options.iter().filter(takes).collect();
        let option = (*options.get(before % options.len().max(1))?).clone();
        self.fact(OPERATOR, 0, format!("takes a recovery option: {}", sentence(&option)));
        let named = describe(&option).to_string();
        match option.act {
            Act::Propose(what) => {
                self.operator_proposes(what);
                let pending = self.planes[plane].engine()?.snapshot().pending.as_ref()?;
                let digest = pending.digest.clone();
                self.operator_approves(plane, &digest);
            }
            Act::Execute { ref plan, .. } => self.operator_approves(plane, plan),
            Act::Acknowledge => {
                self.operator_requests(OperatorRequest::Acknowledge { reason: "simulated".into() });
            }
            Act::Readmit { ref node } => {
                let host = self.index(node)?;
                self.operator_changes_voters(crate::scenario::fault::Membership::Readmit, host);
            }
            Act::Dismiss { .. }
            | Act::Undrain { .. }
            | Act::Override { .. }
            | Act::History { .. }
            | Act::Start { .. }
            | Act::Mend { .. }
            | Act::StartPlane
            | Act::Wait => {}
        }
        Some(named)
    }
}

/// Whether the cluster is healthy and idle, with no pending plan.
fn is_steady(view: &ClusterView) -> bool {
    let steady = matches!(
        view.phase.phase,
        Phase::Steady | Phase::Stabilising | Phase::Aborted | Phase::RolledBack
    );
    view.state == ClusterState::Healthy && steady && view.plan.is_none()
}

/// Checks that the plane would accept this option's request now, and execute its plan.
fn tries(engine: &Engine, option: &RecoveryOption, wall: WallTime) -> Result<(), String> {
    let Act::Propose(what) = &option.act else { return engine.would_take(option) };
    let mut copy = engine.clone();
    let instruction = OperatorRequest::Propose(what.clone());
    // Do not advance time: a later state has its own recovery options.
    let now = engine.snapshot().at + Span(1);
    let _ = copy.handle(now, wall, Input::Operator { who: OPERATOR.into(), instruction });
    if copy.snapshot().run.is_some() {
        // The plane has just started a role change automatically.
        return Ok(());
    }
    let pending = copy.snapshot().pending.as_ref().filter(|_| copy.refusal().is_empty());
    let Some(pending) = pending else { return Err(copy.refusal().to_owned()) };
    let demoted = pending.plan.demoted().map_or("", |n| n.as_str());
    let taken = copy.would_execute(&pending.digest, demoted);
    taken.map_err(|refused| refused.to_string())
}
