//! Drills as the control plane records them, and as the participant sees them.

use serde::{Deserialize, Serialize};

use crate::{Span, WallTime};

/// What a drill's runner reports to the control plane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillRequest {
    /// A drill starts.
    Start {
        /// The drill's id.
        drill: String,
        /// The drill's title.
        title: String,
        /// The runbook that it exercises.
        runbook: String,
        /// The longest that it can take, including the wait for its first fault.
        lasts: Span,
    },
    /// A fault is about to be injected or healed.
    Inject(String),
    /// The fault shows, so the runbook may be started.
    Ready,
    /// The drill has ended with this report.
    End(Box<DrillReport>),
    /// The drill's runner is gone, and the drill ends without a score.
    Abandon {
        /// What could not be restored.
        left: Vec<String>,
    },
}

/// The drill that is running on a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveDrill {
    /// The drill's id.
    pub drill: String,
    /// The drill's title.
    pub title: String,
    /// The runbook that it exercises.
    pub runbook: String,
    /// The operator who started it.
    pub by: String,
    /// When it started.
    pub started: WallTime,
    /// When the plane ends it if its runner has not.
    pub deadline: WallTime,
    /// Whether its runbook may be started.
    pub ready: bool,
}

/// The state of an objective.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectiveState {
    /// Not decided yet.
    Open,
    /// Met in full.
    Met,
    /// Met, but later than its limit.
    Late,
    /// Wrong, skipped, unfinished or not measurable.
    Missed,
}

/// An objective and its result so far.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectiveResult {
    /// What the participant has to achieve.
    pub title: String,
    /// Its state.
    pub state: ObjectiveState,
    /// The points that it is worth.
    pub points: u32,
    /// The points earned.
    pub earned: u32,
    /// The time limit for full points, in milliseconds; `None` for a condition.
    pub within_ms: Option<u64>,
    /// The time taken, in milliseconds; `None` if it is not timed or was not completed.
    pub took_ms: Option<u64>,
    /// Why it was missed; otherwise empty.
    pub detail: String,
}

/// What the write load counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadResult {
    /// Writes that the database acknowledged.
    pub acknowledged: u64,
    /// Acknowledged writes that are missing; `None` if the rows could not be counted.
    pub lost: Option<u64>,
    /// Times that two nodes acknowledged writes at once; `None` if that is unknown.
    pub overlaps: Option<u64>,
    /// The longest gap between acknowledged writes, in milliseconds.
    pub outage_ms: u64,
}

/// A fault that was injected or healed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Injected {
    /// The drill's clock, in milliseconds.
    pub at_ms: u64,
    /// What was done.
    pub what: String,
}

/// One step of the debrief: what the runbook expects, and what the participant did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DebriefStep {
    /// The step's id.
    pub step: String,
    /// The step's title.
    pub title: String,
    /// Whether the drill expects this step.
    pub expected: bool,
    /// What happened, such as `done by oncall`.
    pub happened: String,
    /// The drill's clock when it ended, in milliseconds; `None` if it did not.
    pub at_ms: Option<u64>,
    /// Whether that differs from what is expected.
    pub deviates: bool,
}

/// A drill's result, or its state so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillReport {
    /// The drill's id.
    pub drill: String,
    /// The drill's title.
    pub title: String,
    /// What the drill sets out to show.
    pub hypothesis: String,
    /// The runbook that it exercises.
    pub runbook: String,
    /// The operator who took part.
    pub participant: String,
    /// Whether a script played the participant.
    pub scripted: bool,
    /// Whether the databases were simulated.
    pub simulated: bool,
    /// When it started.
    pub started: WallTime,
    /// The time since the first fault, in milliseconds; `None` before it.
    pub clock_ms: Option<u64>,
    /// Why it ended; empty while it runs.
    pub ending: String,
    /// The points earned, less the penalties and 5 for each hint.
    pub score: u32,
    /// The score needed to pass.
    pub pass: u32,
    /// Whether it passed.
    pub passed: bool,
    /// Why it did not pass.
    pub failures: Vec<String>,
    /// The objectives, in the file's order.
    pub objectives: Vec<ObjectiveResult>,
    /// The hints that were shown.
    pub hints: Vec<String>,
    /// The mistakes that cost points, each with its cost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub penalties: Vec<String>,
    /// The faults so far. The participant sees them only at the end.
    pub injects: Vec<Injected>,
    /// What the write load counted; `None` without a lab, or until the end.
    pub load: Option<LoadResult>,
    /// The runbook's steps, compared with those that the drill expects.
    pub debrief: Vec<DebriefStep>,
    /// The participant's requests that were refused.
    pub refusals: Vec<String>,
    /// The faults that could not be healed, and why the steady state does not hold.
    pub left: Vec<String>,
}

/// What the participant's console shows. It has no future faults and no answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrillProgress {
    /// The results so far.
    pub report: DrillReport,
    /// The longest that the clock runs.
    pub duration: Span,
    /// What the exercise is about.
    pub briefing: String,
    /// What to do now.
    pub instruction: String,
    /// The open question and its options.
    pub question: Option<(String, Vec<String>)>,
    /// How many hints have not been shown.
    pub hints_left: usize,
    /// Commands for a second terminal, each with its purpose.
    pub elsewhere: Vec<(String, String)>,
}

/// What the participant tells the drill's runner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrillInput {
    /// Answers the open question with this option, from 1.
    Pick(usize),
    /// Shows the next hint.
    Hint,
    /// Confirms that the current cue was carried out.
    CueDone,
    /// Ends the drill early.
    End,
}
