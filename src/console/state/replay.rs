//! Replay of an incident. Each step freezes the display on the view that the engine had then, so
//! the ordinary screens show it and no command can act.

use std::sync::Arc;

use quorate_engine::journal::Views;
use quorate_health::Assessed as _;
use quorate_incident::postmortem::is_notable;
use quorate_model::record::ChainedRecord;
use quorate_model::view::ClusterView;
use quorate_model::{Span, Timestamp};

use crate::model::{Model, Screen, Seen};

/// Records in each step's view, as in a live one.
const RECORDS_SHOWN: usize = 100;

/// An incident that is being replayed.
#[derive(Clone, Debug)]
pub struct Replay {
    pub(crate) incident: String,
    records: Arc<[ChainedRecord]>,
    /// The engine's views, oldest first.
    views: Arc<[ClusterView]>,
    /// How many of the views the journal confirms.
    confirmed: usize,
    /// For each step, the index of its last record. A step is one decision.
    steps: Arc<[usize]>,
    at: usize,
}

impl Replay {
    /// `None` if the recording covers none of the records.
    pub(crate) fn new(
        incident: String,
        records: Vec<ChainedRecord>,
        Views { all: views, confirmed }: Views,
    ) -> Option<Self> {
        let (first, last) = (views.first()?.made, views.last()?.made + Span::secs(2));
        let notable: Vec<usize> = (0..records.len())
            .filter(|at| {
                is_notable(&records[*at]) && (first..=last).contains(&records[*at].record.wall)
            })
            .collect();
        let decisions = notable.chunk_by(|a, b| records[*a].record.at == records[*b].record.at);
        let steps: Arc<[usize]> =
            decisions.filter_map(|decision| decision.last().copied()).collect();
        (!steps.is_empty()).then(|| Self {
            incident,
            records: records.into(),
            views: views.into(),
            confirmed,
            steps,
            at: 0,
        })
    }

    /// The current step, from 1, and the number of steps.
    pub(crate) fn position(&self) -> (usize, usize) {
        (self.at + 1, self.steps.len())
    }

    /// The last record of the current step.
    pub(crate) fn record(&self) -> &ChainedRecord {
        &self.records[self.steps[self.at]]
    }

    /// Whether the current view follows a decision that this build does not reproduce.
    pub(crate) fn is_recomputed(&self) -> bool {
        self.view_index() >= self.confirmed
    }

    fn view_index(&self) -> usize {
        self.views.partition_point(|view| view.made <= self.record().record.wall).saturating_sub(1)
    }

    fn view(&self, live: &ClusterView) -> ClusterView {
        let end = self.steps[self.at] + 1;
        let record = self.record();
        ClusterView {
            records: self.records[end.saturating_sub(RECORDS_SHOWN)..end].to_vec(),
            record_count: record.number,
            chain: live.chain.clone(),
            simulated: live.simulated,
            ..self.views[self.view_index()].assessed().into_owned()
        }
    }
}

impl Model {
    pub(super) fn start_replay(&mut self, replay: Option<Replay>) {
        let of_this_cluster = |replay: &Replay| {
            self.seen().is_some_and(|s| s.view.cluster == replay.views[0].cluster)
        };
        // An open dialog must not find another view behind it.
        match replay.filter(of_this_cluster) {
            _ if self.overlay.is_some() => {
                self.tell("replay: not started while a dialog is open", true)
            }
            None => self.tell("replay: the recording covers none of the incident's records", true),
            Some(replay) => {
                (self.replay, self.told) = (Some(replay), None);
                self.go_to(Screen::Cluster);
                self.step_replay(0);
            }
        }
    }

    /// Moves by this many steps, and shows the view of that moment.
    pub(crate) fn step_replay(&mut self, by: isize) {
        let live = self.seen().cloned();
        let Some((replay, live)) = self.replay.as_mut().zip(live) else { return };
        replay.at = replay.at.saturating_add_signed(by).min(replay.steps.len() - 1);
        // The console's own charts are of the present, so the view predates all their samples.
        let view = Arc::new(replay.view(&live.view));
        let at = Timestamp(0);
        self.frozen = Some((Seen { view, at, older: Span::ZERO, door: live.door }, 0));
    }
}
