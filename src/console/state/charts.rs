//! The samples behind the charts, their span, and their cursor. The console takes samples from its views, and asks the
//! plane for those from before it was opened, of the last day, or of an incident.

use std::collections::BTreeMap;

use quorate_model::charts::{STEP_MS, Samples, Window};
use quorate_model::state::Maker;
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span, WallTime};

use crate::model::{Model, Screen};

/// The spans after the first, which is as long as fits at one sample a column.
const SPANS: [Span; 3] = [Span::secs(3_600), Span::secs(6 * 3_600), Span::secs(24 * 3_600)];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Period {
    Recent,
    /// One sample a minute.
    Day,
    Incident(String),
}

pub(crate) type Stretch = (ClusterId, Period);

#[derive(Clone, Debug, Default)]
pub(crate) struct Charts {
    samples: BTreeMap<Stretch, Samples>,
    /// What the screen has needed since it last needed something else.
    asked: Vec<Stretch>,
    pub(crate) span: Option<Span>,
    /// The moment that the charts and the events are read at.
    pub(crate) cursor: Option<WallTime>,
}

impl Charts {
    pub(super) fn note(&mut self, view: &ClusterView) {
        let recent = self.samples.entry((view.cluster.clone(), Period::Recent)).or_default();
        let Some(minute) = recent.note(view).then(|| recent.finished_minute()).flatten() else {
            return;
        };
        let day = (view.cluster.clone(), Period::Day);
        // No plane keeps the day of an attached cluster.
        if view.is_attached() || self.samples.contains_key(&day) {
            self.samples.entry(day).or_default().add_minute(minute);
        }
    }

    pub(crate) fn next_span(&mut self) {
        self.span = SPANS.into_iter().find(|span| Some(*span) > self.span);
        self.cursor.take_if(|_| self.span.is_none());
    }

    /// Whether the user is reading the past.
    pub(crate) fn is_in_use(&self) -> bool {
        self.span.is_some() || self.cursor.is_some()
    }
}

impl Model {
    /// The recorded incident whose charts are shown.
    fn charted_incident(&self) -> Option<String> {
        let shown = self.incident().filter(|(incident, _)| incident.resolved.is_some());
        let replayed = self.replay.as_ref().map(|replay| &replay.incident);
        replayed.or(shown.map(|(incident, _)| &incident.id)).cloned()
    }

    fn samples_of(&self, period: Period) -> Option<&Samples> {
        self.charts.samples.get(&(self.view()?.cluster.clone(), period))
    }

    pub(crate) fn samples(&self) -> Option<&Samples> {
        self.samples_of(self.charted_incident().map_or(Period::Recent, Period::Incident))
    }

    /// The span that the user has chosen for this screen.
    fn chart_span(&self) -> Option<Span> {
        self.charts.span.filter(|_| self.place() == Screen::Cluster && self.replay.is_none())
    }

    pub(crate) fn minutes(&self) -> Option<&Samples> {
        self.chart_span().and(self.samples_of(Period::Day))
    }

    pub(crate) fn chart_cursor(&self) -> Option<WallTime> {
        self.charts.cursor.filter(|_| self.place() == Screen::Cluster)
    }

    /// What charts of this many columns show. They begin at `from`, or as early as fits.
    pub(crate) fn chart_window(&self, columns: usize, from: Option<WallTime>) -> Option<Window> {
        let samples = self.samples()?;
        let is_past = self.replay.is_none() && self.charted_incident().is_some();
        let last = if is_past { samples.0.back()?.at } else { self.view()?.made };
        let known = samples.0.front()?.at.max(from.unwrap_or_default()).until(last);
        let fitting = Span::millis((columns as u64).saturating_sub(1) * STEP_MS.unsigned_abs());
        let length = self.chart_span().unwrap_or(if is_past { known } else { known.min(fitting) });
        Some(Window::ending(last, length, columns))
    }

    /// Moves the cursor by one column. It goes away beyond the present.
    pub(crate) fn move_cursor(&mut self, columns: usize, is_earlier: bool) {
        let Some(window) = self.chart_window(columns, None) else { return };
        let at = self.charts.cursor.unwrap_or(window.last());
        let next =
            WallTime(if is_earlier { at.0 - window.stride() } else { at.0 + window.stride() });
        self.charts.cursor = Some(next.max(window.from)).filter(|next| *next <= window.last());
    }

    /// What to ask the plane for, once.
    pub(crate) fn missing_samples(&mut self) -> Option<Stretch> {
        let has_plane = self.seen()?.view.source == Maker::Plane && self.stale().is_none();
        let cluster = self.view().filter(|_| has_plane)?.cluster.clone();
        let own = self.charted_incident().map_or(Period::Recent, Period::Incident);
        let periods = [own].into_iter().chain(self.chart_span().map(|_| Period::Day));
        let wanted = Vec::from_iter(periods.map(|period| (cluster.clone(), period)));
        self.charts.asked.retain(|stretch| wanted.contains(stretch));
        let missing = wanted.into_iter().find(|stretch| !self.charts.asked.contains(stretch))?;
        self.charts.asked.push(missing.clone());
        Some(missing)
    }

    pub(crate) fn on_samples(&mut self, stretch: Stretch, found: Result<Samples, String>) {
        match (found, &stretch.1) {
            (Ok(found), _) => self.charts.samples.entry(stretch).or_default().merge(found.0),
            (Err(why), Period::Incident(id)) => {
                self.tell(format!("no charts from {id}.charts: {why}"), true)
            }
            (Err(why), Period::Day) => self.tell(format!("no charts of the last day: {why}"), true),
            // The charts then begin now.
            (Err(_), Period::Recent) => {}
        }
    }
}
