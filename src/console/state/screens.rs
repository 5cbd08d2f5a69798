//! What each screen remembers. It is part of the model, so it depends on no screen.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use quorate_model::drill::DrillProgress;
use quorate_model::record::ChainedRecord;
use quorate_model::runbook::StepRef;
use quorate_model::sessions::Grouping;
use quorate_model::staged_incident::Incident;
use quorate_model::view::RunView;
use quorate_model::{ClusterId, Digest, Timestamp, WallTime};
use quorate_presentation::next_step;
use quorate_sim::recording::Failure;

use super::period::Period;
use super::remedies::Attempt;
use super::roster::Roster;

/// What each screen remembers, beside its selection, focus and filter.
#[derive(Clone, Debug, Default)]
pub(crate) struct States {
    pub(crate) fleet: Roster,
    pub(crate) cluster: ClusterState,
    pub(crate) node: NodeState,
    /// The last run that a plane reported for each cluster. Agents do not report runs.
    pub(crate) run: BTreeMap<ClusterId, RunView>,
    pub(crate) audit: Past,
    pub(crate) runbook: RunbookInput,
    /// The drill that this console is playing.
    pub(crate) drill: Option<DrillProgress>,
    /// `None` unless this console has started the lab that it shows.
    pub(crate) demo: Option<Demo>,
    pub(crate) war_room: WarRoomState,
    pub(crate) simulation: Option<Playback>,
    pub(crate) auditor: Period,
    /// The incident to show; `None` for the newest.
    pub(crate) incident: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterState {
    /// The tables of nodes and routes stand in place of the write path.
    pub(crate) shows_table: bool,
    /// The remedy that was opened last.
    pub(crate) attempt: Option<Attempt>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeState {
    pub(crate) tab: Tab,
    /// How the sessions are listed; `None` until the first have arrived.
    pub(crate) layout: Option<Layout>,
    /// What is offered once the sessions have arrived.
    pub(crate) offer: Option<next_step::Offer>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tab {
    #[default]
    Health,
    Statements,
    Commands,
    Activity,
    Clients,
    Log,
    RedisLog,
    AgentLog,
    Replication,
    Settings,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    Grouped(Grouping),
    /// Each session, below the one that blocks it.
    Single,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct WarRoomState {
    /// Whether users' names are shown.
    pub(crate) names_shown: bool,
}

/// The older records fetched so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Past {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) records: Vec<ChainedRecord>,
    /// The first break in their hash chain, checked as they arrive.
    pub(crate) broken: Option<String>,
    /// Whether a request is in progress.
    pub(crate) asked: bool,
    /// The cached result of verifying the chain, keyed by the hash of the view's last record, so
    /// that it is not recomputed for every frame.
    pub(crate) chain: OnceCell<(Option<String>, Result<(), String>)>,
}

/// The console's own state for runbooks and approvals.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunbookInput {
    /// The number of the run on the Runbook screen.
    pub(crate) run: Option<u64>,
    /// The step that was shown when the prompt, menu or form opened.
    pub(crate) step: Option<StepRef>,
    /// The step on the screen, and when it appeared or Enter was last pressed on it.
    pub(crate) shown: Option<(StepRef, Timestamp)>,
    /// The plan that was shown then, with its deadline.
    pub(crate) plan: Option<(Digest, WallTime)>,
    /// The same for that step's command.
    pub(crate) command: Option<(Digest, WallTime)>,
    /// The plan that was running or pending then.
    pub(crate) dismissible: Option<Digest>,
}

#[derive(Clone, Debug)]
pub(crate) struct Playback {
    pub(crate) failure: Failure,
    pub(crate) step: usize,
    /// When this step appeared; `None` while paused.
    pub(crate) since: Option<Timestamp>,
    /// What was wrong with the real clusters at the start.
    pub(crate) known: BTreeSet<(ClusterId, String)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Demo {
    /// The incident that the runner is to pass to the lab.
    pub(crate) chosen: Option<Incident>,
}
