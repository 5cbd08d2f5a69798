//! What the open screen reads beyond the cluster's status, and when it asks for it again.

use std::sync::Arc;

use quorate_model::history::History;
use quorate_model::incident::Incident;
use quorate_model::inspection::{Inquiry, Inspection};
use quorate_model::record::ChainedRecord;
use quorate_model::vitals::INTERVAL;
use quorate_model::{ClusterId, Span, Timestamp};

use super::period::Period;
use super::replay::Replay;
use crate::event::{Command, Found, Reading};
use crate::model::Model;

/// A screen is read again at most this often.
const REFRESH: Span = Span::secs(2);

/// What a screen shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    /// The summary of a period, whose start moves with the clock.
    Period(Period),
    Fixed(Reading),
}

impl Topic {
    /// How often it is read again; `None` if only new audit records change it.
    fn interval(&self) -> Option<Span> {
        match self {
            Self::Fixed(Reading::Node(_, Inquiry::Statements | Inquiry::Commands)) => {
                Some(INTERVAL)
            }
            Self::Fixed(Reading::Node(..)) => Some(REFRESH),
            Self::Fixed(Reading::Simulation(_) | Reading::Records(_)) => Some(Span(u64::MAX)),
            Self::Fixed(Reading::Settings | Reading::Backups | Reading::Revisions(_)) => {
                Some(Span::secs(15))
            }
            _ => None,
        }
    }
}

type Subject = (ClusterId, Topic);

#[derive(Clone, Debug, Default)]
pub(crate) struct Readings {
    /// The last request: its subject, its time, and the audit log's length then.
    asked: Option<(Subject, Timestamp, u64)>,
    /// An answer names only its reading, so no two of these have the same one.
    unanswered: Vec<(Reading, Subject)>,
    /// The last answer, with its subject.
    found: Option<(Subject, Result<Arc<Found>, String>)>,
}

impl Model {
    fn subject(&self) -> Option<Subject> {
        let topic = self.component().topic(self)?;
        Some((self.seen()?.view.cluster.clone(), topic))
    }

    /// The answer for the current screen; `None` until it has arrived.
    pub(crate) fn found(&self) -> Option<Result<&Found, &str>> {
        let (subject, found) = self.readings.found.as_ref()?;
        (self.subject().as_ref() == Some(subject)).then(|| found.as_deref().map_err(String::as_str))
    }

    pub(crate) fn history(&self) -> Option<&History> {
        match self.found()? {
            Ok(Found::Summary(history)) => Some(history),
            _ => None,
        }
    }

    pub(crate) fn incident(&self) -> Option<(&Incident, &[ChainedRecord])> {
        match self.found()? {
            Ok(Found::Incident(incident, records)) => Some((incident, records)),
            _ => None,
        }
    }

    /// Why the current screen has nothing to show yet.
    pub(crate) fn unread(&self) -> &str {
        self.found().and_then(Result::err).unwrap_or("Loading…")
    }

    /// Asks for what the current screen shows, if that is missing or out of date.
    pub(crate) fn request_reading(&mut self) -> Option<Command> {
        let subject = self.subject();
        let now = self.moment.now;
        // What was live on another screen is out of date by the time that screen is opened again.
        let is_left = |old: &Subject| old.1.interval().is_some() && Some(old) != subject.as_ref();
        self.readings.found.take_if(|(old, _)| is_left(old));
        self.readings.asked.take_if(|(old, ..)| is_left(old));
        let subject = subject?;
        let count = self.seen()?.view.record_count;
        if let Some((asked, at, then)) = &self.readings.asked
            && *asked == subject
        {
            let has_failed = self.found().is_some_and(|found| found.is_err());
            let wait = subject.1.interval().or((*then != count || has_failed).then_some(REFRESH))?;
            if now.since(*at) < wait || self.frozen.is_some() {
                return None;
            }
        }
        let reading = match &subject.1 {
            Topic::Period(period) => {
                let (from, to) = period.bounds(self.moment.wall);
                Reading::Summary(from, to)
            }
            Topic::Fixed(reading) => reading.clone(),
        };
        if self.readings.unanswered.iter().any(|(other, of)| *other == reading || *of == subject) {
            return None;
        }
        self.readings.asked = Some((subject.clone(), now, count));
        self.readings.unanswered.push((reading.clone(), subject.clone()));
        Some(Command::Read(subject.0, reading))
    }

    /// Takes the answer to a `Command::Read`.
    pub(crate) fn on_read(&mut self, reading: &Reading, found: Result<Found, String>) {
        match (reading, found) {
            (Reading::Replay(_), Ok(Found::Replay(incident, records, views))) => {
                self.start_replay(Replay::new(incident.id, records, views));
            }
            (Reading::Replay(_), Err(why)) => self.tell(format!("replay: {why}"), true),
            (_, mut found) => {
                let asked =
                    self.readings.unanswered.extract_if(.., |(other, _)| other == reading).next();
                let Some((_, subject)) = asked else { return };
                if self.subject().as_ref() != Some(&subject) {
                    self.readings.asked.take_if(|(asked, ..)| *asked == subject);
                    return;
                }
                if let Ok(Found::Node(Inspection::Activity(later))) = &mut found {
                    later.derive_statements();
                    if let Some(Ok(Found::Node(Inspection::Activity(earlier)))) = self.found() {
                        later.measure_rate(earlier);
                    }
                }
                self.readings.found = Some((subject, found.map(Arc::new)));
            }
        }
    }
}
