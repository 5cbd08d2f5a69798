//! The procedures that a plan can follow: how each is drafted, carried out, verified and ended.
//!
//! A plan does not store its procedure, because its digest is signed. `select` derives it. The loop
//! in `execution::run` knows only the `Procedure` trait, which has no default methods, so that a
//! new procedure has to answer every question.

mod diversion;
pub(super) mod lease_change;
pub(super) mod maintenance;
mod repair;
pub(super) mod restore;
mod supervised;
mod traffic_shift;
pub(super) mod upgrade;

use quorate_model::loss::LossAssessment;
use quorate_model::plan::{Plan, Proposal, StepKind};
use quorate_model::rules::RuleId;
use quorate_model::state::Verdict;
use quorate_model::supervised::Tool;
use quorate_model::view::Outcome;
use quorate_model::wording::{Begun, Moved, Part, Progress};
use quorate_model::{Member, Span, Timestamp};

use crate::Run;
use crate::decision::DecisionBuilder;
use crate::handlers::{Evidence, Planner, Runner};
use crate::planning::footprint::Footprint;
use crate::planning::plans::{NoPlan, PlanRequest};

const NO_LEASE: &str = "the new primary no longer reports that it holds the lease";

pub(super) trait Procedure {
    /// The plan that would be made now.
    fn draft(&self, planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan>;

    /// Which servers the plan stops, whose data it discards or clones, and where it sends the clients.
    fn footprint(&self, planner: &Planner<'_>, plan: &Plan) -> Footprint;

    /// The same if the plan is aborted at the last possible moment.
    fn footprint_of_abort(&self, _plan: &Plan) -> Footprint {
        Footprint::none()
    }

    /// The plan in one line.
    fn summary(&self, plan: &Plan) -> String;

    /// What has changed since the plan was made, as far as it invalidates the plan.
    fn changes(&self, planner: &Planner<'_>, plan: &Plan) -> Vec<Moved>;

    /// When the node that an unplanned change replaces was last seen serving.
    fn failed_since(&self, planner: &Planner<'_>, plan: &Plan) -> Timestamp;

    /// Called once, before the first step. A restarted plane does not call it again.
    fn start(&self, runner: &mut Runner<'_>, decision: &mut DecisionBuilder, run: &Run);

    /// The end of a run that can no longer succeed, whatever its step.
    fn superseded(&self, planner: &Planner<'_>, run: &Run) -> Option<Ending>;

    /// The status of the step that is due, from the reports.
    fn step_status(&self, planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus;

    /// The bytes of WAL that the target must still replay before its promotion.
    fn replay_left(&self, planner: &Planner<'_>, run: &Run) -> Option<u64>;

    /// Sends what a running step needs, and counts the attempt. Called again after a pause.
    fn send_commands(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &mut Run,
        kind: StepKind,
    );

    /// The outcome if this step has failed.
    fn outcome_of_failure(&self, planner: &Planner<'_>, run: &Run, kind: StepKind) -> Outcome;

    /// The outcome if this step has exceeded its budget.
    fn outcome_of_timeout(&self, kind: StepKind) -> Outcome;

    /// Whether nothing has changed yet, so that an agent's refusal aborts the run.
    fn aborts_on_refusal(&self, planner: &Planner<'_>, run: &Run) -> bool;

    /// What the run has started that keeps an operator from dismissing it.
    fn irreversible_action(&self, planner: &Planner<'_>, run: &Run) -> Option<Begun>;

    /// Whether an aborted run has already stopped the writes of a working primary.
    fn has_interrupted(&self, planner: &Planner<'_>, run: &Run) -> bool;

    /// The time spent acting so far, as part of the recovery time.
    fn acting_time(&self, planner: &Planner<'_>, run: &Run) -> Span;

    /// Checks the result after the last step; an error says why that is impossible.
    fn verify(&self, planner: &Planner<'_>, run: &Run) -> Result<Verification, String>;

    /// Called once, after the outcome is recorded.
    fn finish(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &Run,
        ending: &Ending,
    );
}

/// What tells the procedures apart, in a request or in a plan.
struct Features {
    restores: bool,
    upgrades: bool,
    repairs: bool,
    maintains: bool,
    diverts: bool,
    tool: Option<Tool>,
    has_shares: bool,
}

fn select(features: Features) -> Box<dyn Procedure> {
    match features {
        Features { restores: true, .. } => Box::new(restore::PointInTimeRestore),
        Features { upgrades: true, .. } => Box::new(upgrade::MajorUpgrade),
        Features { repairs: true, .. } => Box::new(repair::NodeRepair),
        Features { maintains: true, .. } => Box::new(maintenance::RollingChange),
        Features { diverts: true, .. } => Box::new(diversion::ClientDiversion),
        Features { tool: Some(tool), .. } => Box::new(supervised::SupervisedSwitchover(tool)),
        Features { has_shares: true, .. } => Box::new(traffic_shift::TrafficShift),
        Features { .. } => Box::new(lease_change::LeaseChange),
    }
}

/// The procedure of a plan, in a cluster that `tool` runs.
pub(super) fn of(plan: &Plan, tool: Option<Tool>) -> Box<dyn Procedure> {
    select(Features {
        restores: plan.restore.is_some(),
        upgrades: plan.upgrade.is_some(),
        repairs: plan.repair().is_some(),
        maintains: plan.maintenance.is_some(),
        diverts: plan.diversion.is_some(),
        tool,
        has_shares: !plan.shares.is_empty(),
    })
}

impl Evidence<'_> {
    pub(super) fn procedure(&self, plan: &Plan) -> Box<dyn Procedure> {
        of(plan, self.supervisor())
    }

    pub(super) fn procedure_for(&self, proposal: &Proposal) -> Box<dyn Procedure> {
        select(Features {
            restores: proposal.restore.is_some(),
            upgrades: proposal.upgrade.is_some(),
            repairs: proposal.maintenance.as_ref().is_some_and(|wanted| wanted.repair().is_some()),
            maintains: proposal.maintenance.is_some(),
            diverts: proposal.divert.is_some(),
            tool: self.supervisor(),
            has_shares: self.shares_traffic(),
        })
    }
}

pub(crate) enum StepStatus {
    Done(Progress),
    Running(Progress),
    Failed(Progress),
}

/// How a run has ended.
pub(crate) struct Ending {
    pub(super) rule: RuleId,
    pub(super) outcome: Outcome,
    pub(super) why: String,
    /// `None` unless the run got through its steps.
    pub(super) verification: Option<Verification>,
}

impl Ending {
    pub(super) fn new(rule: RuleId, outcome: Outcome, why: String) -> Self {
        Self { rule, outcome, why, verification: None }
    }
}

/// The measured result of a run.
pub(super) struct Verification {
    pub(super) outage: Span,
    pub(super) loss: Option<LossAssessment>,
    pub(super) parts: Vec<Part>,
}

/// The nodes that report another identity than one of `members`.
fn reinstalled(planner: &Planner<'_>, members: &[Member]) -> Vec<Moved> {
    let reports = planner.nodes.values().filter_map(|node| node.report.as_ref());
    let replaced = reports.filter(|report| !members.contains(&report.member));
    replaced.map(|report| Moved::Reinstalled { node: report.member.node.clone() }).collect()
}

fn epoch_change(planner: &Planner<'_>, plan: &Plan) -> Option<Moved> {
    let then = plan.epoch;
    let now = planner.durable.epoch;
    (then != now).then_some(Moved::Epoch { then, now })
}

/// The change if a switchover's source has failed, or a failover's has recovered. One that has
/// stepped down counts as failed.
fn source_change(planner: &Planner<'_>, plan: &Plan, has_stepped_down: bool) -> Option<Moved> {
    let node = plan.demoted()?;
    let verdict = planner.nodes.get(node).map_or(Verdict::Unknown, |source| source.verdict);
    let is_gone = verdict == Verdict::Failed || has_stepped_down;
    (is_gone == plan.kind.is_planned()).then(|| Moved::Source {
        node: node.clone(),
        verdict,
        kind: plan.kind,
    })
}

/// The losses that have arisen since the plan was made.
fn new_losses(planner: &Planner<'_>, plan: &Plan) -> impl Iterator<Item = Moved> + use<> {
    let mut losses = planner.ranking().unaccepted_losses(plan, &plan.accepted_losses);
    if planner.ranking().late_transfer(plan).is_some() {
        losses.retain(|loss| loss.tables().is_none());
    }
    losses.into_iter().map(|loss| Moved::Loses { loss })
}
