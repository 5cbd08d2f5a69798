//! A runbook after it has been checked: targets are step positions, and expressions are compiled.

use std::path::Path;

use quorate_model::plan::PlanKind;
use quorate_model::runbook::StepType;
use quorate_model::{DatabaseKind, Span};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::expression::{Expression, Template};

/// A runbook. Targets are indexes into `steps`; `steps.len()` is the end.
#[derive(Clone, Debug)]
pub struct Runbook {
    /// Its id, unique among the runbooks.
    pub id: String,
    /// The heading shown to operators.
    pub title: String,
    /// When to use it.
    pub description: String,
    /// While this holds, the console suggests the runbook. It never starts a run.
    pub when: Option<Expression>,
    /// The engines for which it is listed and suggested; empty for all.
    pub(crate) engines: Vec<DatabaseKind>,
    /// Whom to call.
    pub contacts: Vec<String>,
    /// When and how to escalate.
    pub escalation: String,
    /// Its parameters, which are fixed when a run starts.
    pub params: Vec<Param>,
    /// Where a run jumps once the problem is gone.
    pub resolved: Option<Resolved>,
    /// Its steps; at least one.
    pub steps: Vec<Step>,
    /// The file's text.
    pub source: String,
    /// SHA-256 of that text.
    pub sha256: String,
}

/// A named value that the operator can supply when starting a run.
#[derive(Clone, Debug)]
pub struct Param {
    /// The name by which operators set it and templates refer to it.
    pub name: String,
    /// Whether its value has to be a node of the cluster.
    pub is_node: bool,
    /// Its value if the operator gives none.
    pub default: Option<Template>,
}

/// A shortcut past the steps that are unnecessary once `when` holds.
#[derive(Clone, Debug)]
pub struct Resolved {
    /// True once the problem is resolved.
    pub when: Expression,
    /// The step to jump to.
    pub goto: usize,
}

/// One step as defined in the runbook file, without the state of any run.
#[derive(Clone, Debug)]
pub struct Step {
    /// Its id, unique in the runbook.
    pub id: String,
    /// Its line in the list of steps.
    pub title: Template,
    /// What to look at and what it means; shown while the step is current.
    pub help: Template,
    /// What it does.
    pub body: StepBody,
    /// Where success leads.
    pub next: usize,
    /// Where failure leads; `None` pauses the run.
    pub on_failure: Option<usize>,
    /// How often a reminder is recorded while it waits for an operator.
    pub(crate) remind: Option<Span>,
    /// For a task: what has to be true before it can be marked done.
    pub(crate) expect: Option<Expression>,
}

/// What a step does.
#[derive(Clone, Debug)]
pub enum StepBody {
    /// An instruction, done when an operator says so.
    Task(Template),
    /// A question without a default answer.
    Ask {
        /// The text that the operator is asked.
        question: Template,
        /// The answers that the operator chooses from.
        options: Vec<Choice>,
    },
    /// A condition that has to become true in time.
    Check {
        /// The expression that has to become true.
        that: Expression,
        /// How long it has to stay true.
        lasting: Span,
        /// When the step fails.
        timeout: Span,
    },
    /// A message. It is recorded, and an operator passes it on.
    Notify(Template),
    /// A prefilled command.
    Action(Action),
    /// A role change.
    Move(Move),
    /// A command that `plane.yaml` declares.
    Run(Call),
}

/// A declared command's name, and the values of its parameters.
#[derive(Clone, Debug)]
pub struct Call {
    pub command: String,
    pub with: std::collections::BTreeMap<String, Template>,
}

/// An option of a question.
#[derive(Clone, Debug)]
pub struct Choice {
    /// What scripts answer with; unlike its number, it survives a change of the order.
    pub id: Option<String>,
    /// The answer as shown to the operator.
    pub label: Template,
    /// Where it leads. Only options may lead backward.
    pub goto: usize,
}

/// The command of an `action` step.
#[derive(Clone, Debug)]
pub enum Action {
    /// Commit a test write and check the cluster.
    Verify,
    /// Pause automatic failover for this long.
    Hold(Span),
    /// Resume automatic failover.
    EndHold,
    /// Drain this node.
    Drain(Template),
    /// End this node's drain.
    Undrain(Template),
    /// Restart this standby's server.
    Restart(Template),
    /// Reset the failover cooldown, rate limit and crash-loop counters.
    Acknowledge,
}

/// The role change of a `move` step.
#[derive(Clone, Debug)]
pub struct Move {
    /// `Failover` (which includes a resume), `Switchover`, `Failback` or `Restore`.
    pub(crate) kind: PlanKind,
    /// The target; `None` or empty text stands for the best candidate.
    pub(crate) to: Option<Template>,
    /// Whether the plan accepts unknown data loss.
    pub accept_unknown_loss: bool,
    /// What the plan's simulation has to show; without it the simulation never blocks.
    pub simulate: Option<Expression>,
}

impl Move {
    /// Whether a plan of this kind is the role change that the step means.
    pub(crate) fn accepts(&self, kind: PlanKind) -> bool {
        kind == self.kind || (self.kind, kind) == (PlanKind::Failover, PlanKind::Resume)
    }
}

impl Step {
    /// The variant of `body`, without its data.
    pub fn kind(&self) -> StepType {
        match self.body {
            StepBody::Task(_) => StepType::Task,
            StepBody::Ask { .. } => StepType::Ask,
            StepBody::Check { .. } => StepType::Check,
            StepBody::Notify(_) => StepType::Notify,
            StepBody::Action(_) => StepType::Action,
            StepBody::Move(_) => StepType::Move,
            StepBody::Run(_) => StepType::Run,
        }
    }

    /// Every step that it can lead to.
    pub(super) fn targets(&self) -> Vec<usize> {
        match &self.body {
            StepBody::Ask { options, .. } => options.iter().map(|option| option.goto).collect(),
            _ => std::iter::once(self.next).chain(self.on_failure).collect(),
        }
    }
}

impl Runbook {
    /// The id of the step at a target, or `end`.
    pub fn target_name(&self, target: usize) -> &str {
        self.steps.get(target).map_or("end", |step| &step.id)
    }
}

/// A run stores its runbook as the file's text, so later edits affect only new runs.
impl Serialize for Runbook {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.source.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Runbook {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let source = String::deserialize(deserializer)?;
        Self::parse(Path::new("stored runbook"), &source).map_err(serde::de::Error::custom)
    }
}
