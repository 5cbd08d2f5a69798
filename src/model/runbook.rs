//! Runbook runs as users see them, and the requests that advance them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::approval::Remark;
use crate::{Digest, WallTime};

/// What an operator asks of the runbooks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunbookRequest {
    /// Start a runbook, or join its open run.
    Start {
        /// The runbook's id.
        runbook: String,
        /// Values for its parameters; those left out take their defaults.
        params: BTreeMap<String, String>,
    },
    /// Act on the current step.
    Step {
        /// The step that the operator saw.
        at: StepRef,
        /// What to do with it.
        input: StepInput,
    },
    /// Add a note.
    Note {
        /// The run's number.
        run: u64,
        /// Free text to record with the run.
        text: String,
    },
    /// End a run early. Nothing is undone.
    Abort {
        /// The run's number.
        run: u64,
        /// The operator's reason.
        reason: String,
    },
}

impl RunbookRequest {
    /// A description for the audit log.
    pub fn describe(&self) -> String {
        match self {
            Self::Start { runbook, .. } => format!("the start of runbook {runbook:.64}"),
            Self::Step { at, input } => {
                format!("`{}` on step {:.64} of run {}", input.verb(), at.step, at.run)
            }
            Self::Note { run, .. } => format!("a note on run {run}"),
            Self::Abort { run, .. } => format!("the abort of run {run}"),
        }
    }
}

/// One attempt at one step. Each takes a single input, so that a duplicate or a second operator's
/// simultaneous answer is refused instead of being applied to the next step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRef {
    /// The run's number.
    pub run: u64,
    /// The step's id.
    pub step: String,
    /// Counts from 1, and rises each time the step is entered again.
    pub attempt: u32,
}

/// What an operator does with a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepInput {
    /// Mark a `task` or `notify` step as done.
    Done {
        /// An optional note; empty for none.
        note: String,
    },
    /// Answer an `ask` step.
    Answer {
        /// The option's number, from 1.
        option: usize,
        /// An optional note; empty for none.
        note: String,
    },
    /// Send the command of an `action` step, or request the plan of a `move` step or the approvals of a `run` step.
    Request {
        /// The operator's reason; if empty, the run and step are given as the reason.
        reason: String,
    },
    /// Go on although a `move` step's `simulate` condition is false or unknown.
    Waive {
        /// The operator's reason.
        reason: String,
    },
    /// Enter a paused step again.
    Retry,
    /// Go on without completing the step.
    Skip {
        /// The operator's reason.
        reason: String,
    },
    /// Start the command of a `run` step.
    Run {
        /// The operator's reason; empty for none.
        reason: String,
    },
}

impl StepInput {
    /// The command that sends it.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Done { .. } => "done",
            Self::Answer { .. } => "answer",
            Self::Request { .. } => "request",
            Self::Waive { .. } => "waive",
            Self::Retry => "retry",
            Self::Run { .. } => "run",
            Self::Skip { .. } => "skip",
        }
    }

    /// The operator's note or reason; empty for none.
    pub fn text(&self) -> &str {
        match self {
            Self::Done { note } | Self::Answer { note, .. } => note,
            Self::Request { reason }
            | Self::Waive { reason }
            | Self::Skip { reason }
            | Self::Run { reason } => reason,
            Self::Retry => "",
        }
    }
}

/// The runbooks of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunbooksView {
    /// Every runbook that can be started.
    pub available: Vec<RunbookSummary>,
    /// The open runs and the most recent finished ones, oldest first.
    pub runs: Vec<RunbookRun>,
}

impl RunbooksView {
    /// The runs that are running or paused.
    pub fn open(&self) -> impl DoubleEndedIterator<Item = &RunbookRun> {
        self.runs.iter().filter(|run| run.current.is_some())
    }

    /// The open runs that starting their runbook would join.
    pub fn joinable(&self) -> impl DoubleEndedIterator<Item = &RunbookRun> {
        self.open().filter(|run| !run.outdated)
    }

    /// The runbooks whose `when` holds and that have no run to join.
    pub fn suggested(&self) -> impl Iterator<Item = &RunbookSummary> {
        let is_open = |id: &str| self.joinable().any(|run| run.runbook == id);
        self.available.iter().filter(move |r| r.suggested && !is_open(&r.id))
    }

    /// A run by its number, or the newest run of a runbook by its id.
    pub fn find(&self, name: &str) -> Option<&RunbookRun> {
        self.runs.iter().rev().find(|run| run.runbook == name || name.parse() == Ok(run.run))
    }
}

/// A runbook in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunbookSummary {
    /// The name by which a run of it is started; unique among the runbooks.
    pub id: String,
    /// The heading shown to operators.
    pub title: String,
    /// When to use it.
    pub description: String,
    /// How many steps it has.
    pub steps: usize,
    /// The parameters that have no default.
    pub required: Vec<String>,
    /// Every parameter, with its default as of now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub params: Vec<ParamSummary>,
    /// Whether it ships with quorate.
    pub built_in: bool,
    /// Whether its `when` condition holds now.
    pub suggested: bool,
}

/// A parameter of a runbook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParamSummary {
    /// Its name.
    pub name: String,
    /// Whether its value has to be a node of the cluster.
    pub is_node: bool,
    /// Its default; `None` if it has none, or that is unknown now.
    pub default: Option<String>,
}

/// One run of a runbook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunbookRun {
    /// Its number, unique in the cluster.
    pub run: u64,
    /// The runbook's id.
    pub runbook: String,
    /// The runbook's title.
    pub title: String,
    /// SHA-256 of the file as it was when the run started.
    pub sha256: String,
    /// The run's state.
    pub state: RunState,
    /// When it started.
    pub started: WallTime,
    /// When it ended; `None` while it is open.
    pub ended: Option<WallTime>,
    /// Who started it, then everyone who joined.
    pub participants: Vec<String>,
    /// The value of each parameter in this run, by name.
    pub params: BTreeMap<String, String>,
    /// Whom to call.
    pub contacts: Vec<String>,
    /// When and how to escalate.
    pub escalation: String,
    /// Every step, in the file's order.
    pub steps: Vec<RunbookStep>,
    /// The current step; `None` once the run has ended.
    pub current: Option<CurrentStep>,
    /// The most recent notes, oldest first. The audit log has all of them.
    pub notes: Vec<Remark>,
    /// The holds, drains and plans that were in effect when it ended.
    pub left_behind: Vec<String>,
    /// Whether the problem has come back since this run got past it. Starting the runbook then
    /// replaces this run instead of joining it.
    #[serde(default)]
    pub outdated: bool,
}

impl RunbookRun {
    /// The current step, and its entry in [`RunbookRun::steps`].
    pub fn at(&self) -> Option<(&CurrentStep, &RunbookStep)> {
        let current = self.current.as_ref()?;
        Some((current, self.steps.get(current.number.checked_sub(1)?)?))
    }

    /// Why a step failed; `None` if it has not.
    pub fn failure_of(&self, step: &str) -> Option<&str> {
        let failed = self.steps.iter().find(|s| s.id == step && s.state == Progress::Failed)?;
        Some(&failed.result.as_ref()?.text)
    }

    /// The reference to send with an input for the current step.
    pub fn step_ref(&self) -> Option<StepRef> {
        let (_, step) = self.at()?;
        Some(StepRef { run: self.run, step: step.id.clone(), attempt: step.attempt })
    }
}

macro_rules! worded {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum $name { $($(#[$about])* $variant,)* }

        impl $name {
            /// The word for screens and records.
            pub fn word(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }
        }
    };
}

worded! {
    /// The state of a run.
    RunState {
        /// A step is active.
        Running "running",
        /// An operator has to retry, skip or abort.
        Paused "paused",
        /// It reached its end.
        Completed "completed",
        /// An operator ended it early.
        Aborted "aborted",
    }
}

worded! {
    /// The kinds of steps.
    StepType {
        /// An operator does something and marks it done.
        Task "task",
        /// An operator picks an option.
        Ask "ask",
        /// A condition has to become true in time.
        Check "check",
        /// A message has to reach someone.
        Notify "notify",
        /// A prefilled command.
        Action "action",
        /// A role change: plan, simulate, approve, execute.
        Move "move",
        /// A command that `plane.yaml` declares.
        Run "run",
    }
}

worded! {
    /// The state of a step, or of a stage of a `move` step.
    Progress {
        /// Not reached yet.
        Pending "pending",
        /// The current one.
        Active "active",
        /// It ended successfully.
        Done "done",
        /// It failed, or the run was aborted at it.
        Failed "failed",
        /// An operator skipped it.
        Skipped "skipped",
        /// The runbook's `resolved` condition made it unnecessary.
        Superseded "superseded",
        /// It is on a branch that the run did not take.
        NotTaken "not taken",
        /// Its command was started, and how it ended is not known.
        Unknown "unknown",
    }
}

worded! {
    /// What the current step waits for.
    Awaits {
        /// An operator to mark it done.
        Done "done",
        /// An operator's answer.
        Answer "answer",
        /// An operator to send its command or request its plan.
        Request "request",
        /// The simulation to pass, or an operator to waive it.
        Simulation "simulation",
        /// Approvers to sign the step's plan.
        Approval "approval",
        /// An operator's typed confirmation.
        Execution "execution",
        /// An operator to retry, skip or abort.
        Retry "retry",
        /// The cluster: a check, a verification or a plan is in progress.
        Cluster "cluster",
    }
}

/// One step of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunbookStep {
    /// The step's id in the runbook file, unique within it.
    pub id: String,
    /// What the step does, such as asking a question or checking a condition.
    pub kind: StepType,
    /// Its line in the list of steps.
    pub title: String,
    /// The step's state.
    pub state: Progress,
    /// How often it has been entered.
    pub attempt: u32,
    /// Who last ended it, when, and with what result.
    pub result: Option<Remark>,
    /// The end of its command's output.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub output: Vec<String>,
}

/// The step that a run is at.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CurrentStep {
    /// Its position, from 1.
    pub number: usize,
    /// What it waits for.
    pub awaits: Awaits,
    /// The instruction, question or message, and the step's help. It may have several lines.
    pub text: String,
    /// When it fails if it is still not done.
    pub deadline: Option<WallTime>,
    /// Why the run is paused.
    pub paused: Option<String>,
    /// The labels of an `ask` step's options.
    pub options: Vec<String>,
    /// The id of each of those options, if it has one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub option_ids: Vec<Option<String>>,
    /// The condition of a `check` step, or the `simulate` condition of a `move` step.
    pub check: Option<CheckView>,
    /// The command of an `action` or `run` step.
    pub command: Option<String>,
    /// The plan that a `move` step follows.
    pub plan: Option<Digest>,
    /// Whether a `move` step accepts unknown data loss.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_unknown_loss: bool,
    /// The four stages of a `move` step.
    pub stages: Vec<Stage>,
}

/// A condition with the live values that it reads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckView {
    /// The CEL expression.
    pub condition: String,
    /// Its value; `None` is unknown, which never counts as true.
    pub holds: Option<bool>,
    /// When the step completes if the condition stays true.
    pub completes: Option<WallTime>,
    /// Each variable that it reads, with its value.
    pub values: BTreeMap<String, String>,
}

/// One stage of a `move` step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stage {
    /// `plan`, `simulate`, `approve` or `execute`.
    pub name: String,
    /// The stage's state.
    pub state: Progress,
    /// Its result or progress so far, as text.
    pub detail: String,
}

impl CurrentStep {
    /// The number of the option with this id.
    pub fn option(&self, id: &str) -> Option<usize> {
        Some(self.option_ids.iter().position(|own| own.as_deref() == Some(id))? + 1)
    }
}
