//! A drill after it has been checked, and the drills that ship with quorate.

use std::path::Path;
use std::sync::Arc;

use quorate_config::Problem;
use quorate_lab::{Options, What};
use quorate_model::Span;
use quorate_runbook::{Expression, Library, Runbook, Template};
use serde::{Deserialize, Serialize};

macro_rules! files {
    ($($name:literal),*) => { [$(($name, include_str!(concat!("builtin/", $name, ".yaml")))),*] };
}

/// The built-in drills, easiest first, checked against the runbooks of `library`.
pub fn built_in(library: &Library) -> impl Iterator<Item = (&'static str, Result<Drill, Problem>)> {
    let all = files![
        "first-failover",
        "primary-host-lost",
        "network-partition",
        "lagging-standby",
        "writes-stop",
        "lost-quorum",
        "region-lost",
        "redis-primary-lost"
    ];
    all.into_iter().map(|(id, text)| (id, Drill::parse(Path::new(id), text, library)))
}

/// A checked drill.
#[derive(Clone, Debug)]
pub struct Drill {
    /// Its name on the command line.
    pub id: String,
    /// Its heading.
    pub title: String,
    /// What it sets out to show.
    pub hypothesis: String,
    /// What the participant is told before the first fault.
    pub briefing: String,
    /// Where it runs.
    pub place: Place,
    /// The runbook that it exercises.
    pub runbook: Arc<Runbook>,
    /// The steps that the participant is expected to take, as indexes into the runbook's.
    pub(crate) path: Vec<usize>,
    /// The step after which it ends; `None` if it ends with the run.
    pub(crate) ends_after: Option<usize>,
    /// The longest that its clock runs.
    pub duration: Span,
    /// What has to hold before the first fault and after the last has been healed.
    pub(crate) steady_state: Expression,
    /// What ends it at once.
    pub(crate) abort_when: Option<Expression>,
    /// Its faults.
    pub injects: Vec<Inject>,
    /// Its objectives, whose points total 100.
    pub objectives: Vec<Objective>,
    /// The hints, in the order in which they are shown.
    pub(crate) hints: Vec<String>,
    /// The score needed to pass.
    pub pass: u32,
    /// The text of its file.
    pub source: String,
}

/// Where a drill runs.
#[derive(Clone, Debug)]
pub enum Place {
    /// In a lab that it builds with these options.
    Lab(Options),
    /// On the existing cluster with this id or name.
    Cluster(String),
}

/// A fault and its trigger.
#[derive(Clone, Debug)]
pub struct Inject {
    /// When it is due.
    pub(crate) trigger: Trigger,
    /// What is done.
    pub fault: Fault,
    /// The node that it is done to; `None` for a cue, or to heal all nodes.
    pub(crate) node: Option<Template>,
}

/// When a fault is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// This long after the drill has started.
    At(Span),
    /// When this step of the runbook has ended.
    After(usize),
}

/// What an inject does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// Kills processes with SIGKILL.
    Kill(What),
    /// Stops processes with SIGSTOP.
    Freeze(What),
    /// Partitions a node from the others and the plane.
    CutNetwork,
    /// Stalls a node's replication connections only.
    CutReplication,
    /// Undoes all faults of a node.
    Heal,
    /// An instruction that the leader carries out and confirms.
    Cue(String),
}

impl Fault {
    /// The fault as a phrase for reports.
    pub(crate) fn describe(&self, node: Option<&str>) -> String {
        let node = node.unwrap_or("all nodes");
        let part = |what: &What| match what {
            What::Postgres => "the database server",
            What::Redis => "the Redis server",
            What::Agent => "the agent",
            What::Host => "the host",
        };
        match self {
            Self::Kill(what) => format!("killed {} of {node}", part(what)),
            Self::Freeze(what) => format!("froze {} of {node}", part(what)),
            Self::CutNetwork => format!("partitioned {node}"),
            Self::CutReplication => format!("stalled the replication of {node}"),
            Self::Heal => format!("healed {node}"),
            Self::Cue(text) => format!("cue: {text}"),
        }
    }
}

/// Something that earns points.
#[derive(Clone, Debug)]
pub struct Objective {
    /// What the participant is shown.
    pub title: String,
    /// What it is worth.
    pub points: u32,
    /// How it is met.
    pub(crate) goal: Goal,
    /// The time limit for full points; `None` for a condition.
    pub within: Option<Span>,
}

/// How an objective is met.
#[derive(Clone, Debug)]
pub(crate) enum Goal {
    /// By completing this step of the runbook.
    Step(usize),
    /// By answering correctly at the first attempt.
    Question {
        /// The question.
        text: String,
        /// The possible answers.
        options: Vec<String>,
        /// The index of the right one.
        answer: usize,
    },
    /// By a short outage.
    Outage,
    /// By a condition that is true at the end.
    Condition(Expression),
}
