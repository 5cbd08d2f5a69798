//! Answers questions about the past away from the main loop, and reads each audit record once.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use quorate_audit::stored::Stored;
use quorate_incident::Ledger;
use quorate_messages::{CallReply, HistoryRequest};
use quorate_model::NotDone;
use quorate_model::incident::Incident;
use quorate_os as os;
use quorate_store::{Location, Sqlite, Store as _, StoreError};
use tokio::sync::mpsc;

use crate::recorder;
use crate::workers::READS;

/// Questions that may wait for an answer.
const WAITING_MAX: usize = 64;
/// Records read in one transaction, so that SQLite can checkpoint in between.
const BATCH: u64 = 10_000;

struct Question {
    request: HistoryRequest,
    /// The open incident, which is newer than its last record.
    open: Option<Incident>,
    reply: Box<dyn FnOnce(CallReply) + Send>,
}

/// The queue of questions. `None` only reads the log ahead of the first.
pub(super) struct Historian(mpsc::Sender<Option<Question>>);

impl Historian {
    /// Starts reading `store`, which is in `state_dir`.
    pub(super) fn start(store: &Sqlite, state_dir: &Path) -> Self {
        let store = store.location();
        let state_dir = state_dir.to_owned();
        let mut reader = Reader { store, state_dir, ledger: Ledger::default(), read: 0 };
        let questions = READS.queue(WAITING_MAX, move |question| match question {
            // A failure is reported to the first user who asks.
            None => drop(reader.catch_up()),
            Some(Question { request, open, reply }) => {
                let answer = reader.answer(request, open);
                reply(answer.unwrap_or_else(|why| CallReply::Refused(NotDone::new("store", why))));
            }
        });
        let _ = questions.try_send(None);
        Self(questions)
    }

    /// Returns at once; `reply` is called from another thread.
    pub(super) fn ask(
        &self,
        request: HistoryRequest,
        open: Option<Incident>,
        reply: impl FnOnce(CallReply) + Send + 'static,
    ) {
        let question = Question { request, open, reply: Box::new(reply) };
        if let Some(question) =
            self.0.try_send(Some(question)).err().and_then(|full| full.into_inner())
        {
            let why = "too many reads of the history are waiting; try again";
            (question.reply)(CallReply::Refused(NotDone::new("store", why)));
        }
    }
}

struct Reader {
    store: Location,
    state_dir: PathBuf,
    ledger: Ledger,
    /// The number of the last record that was read.
    read: u64,
}

impl Reader {
    fn catch_up(&mut self) -> Result<Sqlite, StoreError> {
        let store = self.store.open()?;
        let count = store.record_count()?;
        while self.read < count {
            let last = count.min(self.read + BATCH);
            store.scan(self.read + 1..=last, |number, json| {
                // The verification of the chain reports a record that cannot be read.
                if let Ok((_, record)) = Stored::parse(json) {
                    self.ledger.read(number, &record);
                }
                self.read = number;
                ControlFlow::Continue(())
            })?;
            self.read = last;
        }
        Ok(store)
    }

    fn answer(
        &mut self,
        request: HistoryRequest,
        open: Option<Incident>,
    ) -> Result<CallReply, String> {
        let store = self.catch_up().map_err(|e| e.to_string())?;
        open.into_iter().for_each(|open| self.ledger.update(open, None));
        Ok(match request {
            HistoryRequest::Summary { from, to } => {
                CallReply::History(Box::new(self.ledger.summary(from, to, os::wall())))
            }
            HistoryRequest::Incident(id) => {
                CallReply::Incident(self.ledger.incident(id.as_deref()).cloned().map(Box::new))
            }
            HistoryRequest::Journal { incident, offset } => {
                let number = Incident::number_of(&incident).ok_or("there is no such incident")?;
                let (lines, next) =
                    recorder::page(&self.state_dir, store.keys(), number, offset)
                        .map_err(|e| format!("the journal of inc-{number} cannot be read: {e}"))?;
                CallReply::Journal { lines, next }
            }
            HistoryRequest::Day => {
                let lines = crate::day::read(&self.state_dir, store.keys(), os::wall());
                CallReply::Journal { lines: lines.map_err(|e| e.to_string())?, next: None }
            }
            HistoryRequest::Charts { incident, offset } => {
                let number = incident
                    .as_deref()
                    .and_then(Incident::number_of)
                    .ok_or("there is no such incident")?;
                let (lines, next) =
                    recorder::charts_page(&self.state_dir, store.keys(), number, offset)
                        .map_err(|e| format!("the charts of inc-{number} cannot be read: {e}"))?;
                CallReply::Journal { lines, next }
            }
        })
    }
}
