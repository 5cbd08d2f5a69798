//! What the open screen reads beyond the cluster's status, and when it asks for it again.

use std::sync::Arc;

use super::replay::Replay;
use crate::console::event::{Command, Found, Reading};
use crate::console::model::Model;
use crate::console::screen::auditor::Period;
use crate::model::history::History;
use crate::model::incident::Incident;
use crate::model::record::ChainedRecord;
use crate::model::{ClusterId, Span, Timestamp};

/// While the log grows, a screen is read again at most this often.
const REFRESH: Span = Span::secs(2);

/// What a screen shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    /// The summary of a period, whose start moves with the clock.
    Period(Period),
    Fixed(Reading),
}

type Subject = (ClusterId, Topic);

#[derive(Clone, Debug, Default)]
pub(crate) struct Readings {
    /// The last request: its subject, its time, the log's length then, and whether it is unanswered.
    asked: Option<(Subject, Timestamp, u64, bool)>,
    /// The last answer, with its subject.
    found: Option<(Subject, Result<Arc<Found>, String>)>,
}

impl Model {
    fn subject(&self) -> Option<Subject> {
        let topic = self.component().topic(self)?;
        Some((self.seen()?.view.cluster.clone(), topic))
    }

    /// The answer for the current screen; `None` until it has arrived.
    fn found(&self) -> Option<Result<&Found, &str>> {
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
        self.found().and_then(Result::err).unwrap_or("Reading the audit log")
    }

    /// Asks for what the current screen shows, if that is missing or out of date.
    pub(crate) fn request_reading(&mut self) -> Option<Command> {
        let (subject, now) = (self.subject()?, self.moment.now);
        let count = self.seen()?.view.record_count;
        if let Some((asked, at, then, waiting)) = &self.readings.asked {
            let outdated = *then != count || self.found().is_some_and(|found| found.is_err());
            if *waiting || *asked == subject && !(outdated && now.since(*at) >= REFRESH) {
                return None;
            }
        }
        self.readings.asked = Some((subject.clone(), now, count, true));
        Some(match subject {
            (cluster, Topic::Period(period)) => {
                Command::Read(cluster, period.reading(self.moment.wall))
            }
            (cluster, Topic::Fixed(reading)) => Command::Read(cluster, reading),
        })
    }

    /// Takes the answer to a `Command::Read`.
    pub(crate) fn on_read(&mut self, reading: &Reading, found: Result<Found, String>) {
        match (reading, found) {
            (Reading::Replay(_), Ok(Found::Replay(incident, records, views))) => {
                self.start_replay(Replay::new(incident.id, records, views));
            }
            (Reading::Replay(_), Err(why)) => self.tell(format!("replay: {why}"), true),
            (_, found) => {
                let Some((subject, _, _, waiting)) = &mut self.readings.asked else { return };
                *waiting = false;
                self.readings.found = Some((subject.clone(), found.map(Arc::new)));
            }
        }
    }
}
