//! Answers questions about the past on a thread of its own, which reads each audit record once.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use super::recorder;
use crate::audit::stored::Stored;
use crate::incident::Ledger;
use crate::model::NotDone;
use crate::model::incident::Incident;
use crate::os;
use crate::store::{Location, Sqlite, Store as _, StoreError};
use crate::wire::message::{CallReply, HistoryRequest};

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

/// The queue of the history thread.
pub(super) struct Historian(mpsc::SyncSender<Question>);

impl Historian {
    /// Starts the thread for `store`, which is in `state_dir`.
    pub(super) fn start(store: &Sqlite, state_dir: &Path) -> Self {
        let (store, state_dir) = (store.location(), state_dir.to_owned());
        let (questions, waiting) = mpsc::sync_channel(WAITING_MAX);
        let mut reader = Reader { store, state_dir, ledger: Ledger::default(), read: 0 };
        std::thread::spawn(move || {
            let _ = rustix::process::nice(10);
            // A failure is reported to the first user who asks.
            let _ = reader.catch_up();
            for Question { request, open, reply } in waiting {
                let answer = reader.answer(request, open);
                reply(answer.unwrap_or_else(|why| CallReply::Refused(NotDone::new("store", why))));
            }
        });
        Self(questions)
    }

    /// Returns at once; `reply` is called from the other thread.
    pub(super) fn ask(
        &self,
        request: HistoryRequest,
        open: Option<Incident>,
        reply: impl FnOnce(CallReply) + Send + 'static,
    ) {
        use mpsc::TrySendError::{Disconnected, Full};
        let question = Question { request, open, reply: Box::new(reply) };
        if let Err(Full(question) | Disconnected(question)) = self.0.try_send(question) {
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
