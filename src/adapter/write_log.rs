//! Keeps the times of a primary's test writes. The agent's main loop dates them for each report, because
//! whatever delays a write also delays its adapter.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::writes::{Refusals, WriteRecord};
use quorate_model::{Span, Timestamp};

/// Clients' refused writes count for this long.
const REFUSED_FOR: Span = Span::secs(10);
/// If none was accepted for this long as well, all fail.
const ACCEPTED_FOR: Span = Span::secs(3);

#[derive(Debug, Default)]
struct Times {
    completed: Option<Timestamp>,
    latency: Option<Span>,
    /// The start of the first attempt that has had no answer.
    pending: Option<Timestamp>,
    refused: Option<String>,
    clients: Option<ClientRefusals>,
}

#[derive(Debug)]
struct ClientRefusals {
    error: String,
    /// The first refusal, or else the last accepted write since.
    since: Timestamp,
    last: Timestamp,
}

/// Empty unless the server is primary.
#[derive(Clone, Debug, Default)]
pub struct WriteLog(Arc<Mutex<Option<Times>>>);

impl WriteLog {
    fn lock(&self) -> MutexGuard<'_, Option<Times>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, change: impl FnOnce(&mut Times)) {
        self.lock().iter_mut().next().map(change);
    }

    pub fn begin(&self, now: Timestamp) {
        self.lock().get_or_insert_default().pending.get_or_insert(now);
    }

    pub fn complete(&self, now: Timestamp) {
        self.update(|times| {
            times.latency = times.pending.take().map(|began| now.since(began));
            times.completed = Some(now);
            times.refused = None;
        });
    }

    pub fn refuse(&self, error: String) {
        self.update(|times| {
            times.pending = None;
            times.refused = Some(error);
        });
    }

    /// Ends an attempt whose answer says nothing about clients' writes.
    pub fn skip(&self) {
        self.update(|times| times.pending = None);
    }

    /// Notes what the server has done with clients' writes since the last call.
    pub fn note_clients(&self, now: Timestamp, refused: Option<&str>, has_accepted: bool) {
        self.update(|times| {
            times.clients.take_if(|known| now.since(known.last) >= REFUSED_FOR);
            let since = times.clients.as_ref().map_or(now, |known| known.since);
            if let Some(error) = refused {
                times.clients = Some(ClientRefusals { error: error.into(), since, last: now });
            }
            if let Some(known) = times.clients.as_mut().filter(|_| has_accepted) {
                known.since = now;
            }
        });
    }

    /// Ends the refusals with this error, because its cause is gone.
    pub fn forget_clients(&self, error: &str) {
        self.update(|times| _ = times.clients.take_if(|known| known.error == error));
    }

    pub fn close(&self) {
        *self.lock() = None;
    }

    pub fn record(&self, now: Timestamp) -> Option<WriteRecord> {
        let times = self.lock();
        let times = times.as_ref()?;
        let clients = times.clients.as_ref().filter(|known| now.since(known.last) < REFUSED_FOR);
        Some(WriteRecord {
            completed: times.completed.map(|at| now.since(at)),
            latency: times.latency,
            waiting: times.pending.map(|at| now.since(at)),
            refused: times.refused.clone(),
            client_error: None,
            clients: clients.map(|known| Refusals {
                error: known.error.clone(),
                of_all: (known.last.since(known.since) >= ACCEPTED_FOR)
                    .then(|| now.since(known.since)),
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(0) + Span::secs(seconds)
    }

    #[test]
    fn an_outage_runs_from_the_last_completed_write() {
        let log = WriteLog::default();
        let failing = |now| log.record(at(now)).unwrap().failing_for();
        log.begin(at(1));
        log.complete(at(1));
        assert_eq!(failing(2), None);
        log.begin(at(3));
        log.begin(at(5));
        assert_eq!(log.record(at(9)).unwrap().waiting, Some(Span::secs(6)));
        assert_eq!(failing(9), Some(Span::secs(8)));
        log.refuse("no".into());
        assert_eq!(failing(10), Some(Span::secs(9)));
        log.complete(at(11));
        assert_eq!(failing(11), None);
        log.close();
        log.complete(at(12));
        assert_eq!(log.record(at(12)), None);
    }

    #[test]
    fn refusals_are_total_only_while_no_client_write_is_accepted() {
        let log = WriteLog::default();
        log.begin(at(0));
        let of_all = |now| log.record(at(now)).unwrap().clients.map(|found| found.of_all);
        log.note_clients(at(1), Some("OOM"), false);
        assert_eq!(of_all(6), Some(None), "one refusal is no outage");
        log.note_clients(at(6), Some("OOM"), false);
        assert_eq!(of_all(6), Some(Some(Span::secs(5))));
        log.note_clients(at(7), None, true);
        assert_eq!([of_all(7), of_all(16)], [Some(None), None]);
    }
}
