//! The plane's reads of its audit log, kept off the decision loop.
//!
//! The loop itself reads only the records that it has just written. Workers of a low priority read
//! pages and exports, and verify the whole chain at start and every hour.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_audit::exporter::Known;
use quorate_audit::{Broken, Verifier};
use quorate_messages::CallReply;
use quorate_model::NotDone;
use quorate_model::record::{ChainVerdict, ChainedRecord};
use quorate_model::seal::{ExportRequest, Head};
use quorate_model::text::{TEXT_MAX, shortened};
use quorate_store as store;
use quorate_store::{Location, Sqlite, Store, StoreError};
use tokio::sync::{mpsc, oneshot};

use crate::exports::Exports;
use crate::witnesses::Witnesses;
use crate::workers::{self, READS, VERIFICATIONS};

/// Records in the view.
const RECORDS_SHOWN: usize = 100;
const TEXT_BYTES_SHOWN: usize = 16 << 10;
/// The most records in one reply.
const PAGE_MAX: usize = 10_000;
/// Pages that may wait to be read.
const WAITING_MAX: usize = 64;
const VERIFY_INTERVAL: Duration = Duration::from_secs(3_600);

/// What is known about the chain.
#[derive(Debug, Default)]
struct Chain {
    /// The newest record.
    last: u64,
    /// Whether the records before those that the loop has checked are verified too.
    whole: bool,
    /// The first break that was found. It stays until the plane restarts.
    broken: Option<String>,
    /// Why the last full verification could not read the store.
    unreadable: Option<String>,
}

#[derive(Clone, Debug, Default)]
struct Shared {
    chain: Arc<Mutex<Chain>>,
    witnesses: Arc<Mutex<Witnesses>>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Chain> {
        self.chain.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn witnesses(&self) -> MutexGuard<'_, Witnesses> {
        self.witnesses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks consecutive records; after a break, the rest are checked against each other.
    fn check(&self, verifier: &mut Verifier, records: &[ChainedRecord]) {
        for record in records {
            if let Err(broken) = verifier.check(record) {
                self.lock().broken.get_or_insert(broken.to_string());
                *verifier = Verifier::behind(record.number + 1, &record.hash);
            }
        }
    }

    fn verdict(&self) -> ChainVerdict {
        if let Some(how) = self.witnesses().conflict() {
            return ChainVerdict::Broken { how: how.to_owned() };
        }
        match &*self.lock() {
            Chain { broken: Some(how), .. } => ChainVerdict::Broken { how: how.clone() },
            Chain { unreadable: Some(why), .. } => ChainVerdict::Unreadable { why: why.clone() },
            Chain { whole: true, last, .. } => ChainVerdict::Verified { to: *last },
            Chain { .. } => ChainVerdict::NotChecked,
        }
    }
}

enum Page {
    Records { first: u64, limit: usize },
    Export { who: String, request: ExportRequest, known: Known },
}

struct PageRequest {
    page: Page,
    reply: Box<dyn FnOnce(CallReply) + Send>,
}

/// The newest records, the state of the chain, and the queue of page requests.
pub(super) struct AuditLog {
    recent: VecDeque<ChainedRecord>,
    verifier: Verifier,
    chain: Shared,
    pages: mpsc::Sender<PageRequest>,
    /// Dropping it ends the verifications.
    _running: oneshot::Sender<()>,
}

impl AuditLog {
    /// Reads the newest records of `store`, and starts to verify the others.
    pub(super) fn open(store: &Sqlite, mut exports: Exports) -> Result<Self, StoreError> {
        let first = store.record_count()?.saturating_sub(RECORDS_SHOWN as u64) + 1;
        let chain = Shared::default();
        let location = store.location();
        let shared = chain.clone();
        let pages = READS.queue(WAITING_MAX, move |request| {
            serve_page(&location, &shared, &mut exports, request)
        });
        let (running, ended) = oneshot::channel();
        let mut log = Self {
            recent: VecDeque::new(),
            verifier: verifier_for(first, &store.records(first, 1)?),
            chain,
            pages,
            _running: running,
        };
        log.chain.lock().whole = first == 1;
        log.catch_up(store)?;
        workers::in_background(verify_periodically(store.location(), log.chain.clone(), ended));
        Ok(log)
    }

    /// Reads and checks the records that were appended since the last call.
    pub(super) fn catch_up(&mut self, store: &Sqlite) -> Result<(), StoreError> {
        let added = store.records(self.count() + 1, usize::MAX)?;
        self.chain.check(&mut self.verifier, &added);
        self.chain.lock().last = self.count();
        self.recent.extend(added.into_iter().map(abridged));
        self.recent.drain(..self.recent.len().saturating_sub(RECORDS_SHOWN));
        Ok(())
    }

    pub(super) fn recent(&self) -> impl Iterator<Item = &ChainedRecord> {
        self.recent.iter()
    }

    pub(super) fn count(&self) -> u64 {
        self.verifier.so_far().0
    }

    pub(super) fn head(&self) -> Head {
        let (number, hash) = self.verifier.so_far();
        Head { number, hash: hash.to_owned() }
    }

    /// Checks that the store still ends with the last record that was written. Truncating or
    /// re-chaining it under a running plane changes that record.
    pub(super) fn check_head(&self, store: &Sqlite) {
        let (number, hash) = self.verifier.so_far();
        let broken = match store.records(number, 1).as_deref() {
            Ok([last]) if last.hash != hash => Broken::rewritten(number),
            Ok([]) if number > 0 => Broken::missing(number),
            _ => return,
        };
        self.chain.lock().broken.get_or_insert(broken.to_string());
    }

    pub(super) fn witnesses(&self) -> MutexGuard<'_, Witnesses> {
        self.chain.witnesses()
    }

    pub(super) fn verdict(&self) -> ChainVerdict {
        self.chain.verdict()
    }

    /// Returns at once; `reply` is called with the page from another thread.
    pub(super) fn page(
        &self,
        first: u64,
        limit: usize,
        reply: impl FnOnce(CallReply) + Send + 'static,
    ) {
        self.ask(PageRequest { page: Page::Records { first, limit }, reply: Box::new(reply) });
    }

    /// Like `page`, for a page of an export.
    pub(super) fn export(
        &self,
        who: String,
        request: ExportRequest,
        reply: impl FnOnce(CallReply) + Send + 'static,
    ) {
        let known = Known { head: self.head(), witnesses: self.witnesses().heads() };
        self.ask(PageRequest {
            page: Page::Export { who, request, known },
            reply: Box::new(reply),
        });
    }

    fn ask(&self, request: PageRequest) {
        use mpsc::error::TrySendError::{Closed, Full};
        if let Err(Full(request) | Closed(request)) = self.pages.try_send(request) {
            let why = "too many reads of the audit log are waiting; try again";
            (request.reply)(CallReply::Refused(NotDone::new("store", why)));
        }
    }
}

/// A record as the view shows it. Earlier releases stored texts of any length, and a hundred of those
/// would not fit in a view. Pages and exports have them whole.
fn abridged(mut chained: ChainedRecord) -> ChainedRecord {
    if chained.record.text.len() > TEXT_BYTES_SHOWN {
        chained.record.text = shortened(&chained.record.text, TEXT_MAX);
        chained.record.data = serde_json::Value::Null;
    }
    chained
}

/// A verifier for records that were asked for from number `first` on.
fn verifier_for(first: u64, records: &[ChainedRecord]) -> Verifier {
    match records.first() {
        Some(record) if first > 1 => Verifier::behind(first, &record.previous),
        _ => Verifier::default(),
    }
}

fn serve_page(
    store: &Location,
    chain: &Shared,
    exports: &mut Exports,
    PageRequest { page, reply }: PageRequest,
) {
    let page = store.open().map_err(|e| e.to_string()).and_then(|store| match page {
        Page::Records { first, limit } => {
            store.records(first, limit.min(PAGE_MAX)).map_err(|e| e.to_string()).map(|records| {
                chain.check(&mut verifier_for(first, &records), &records);
                CallReply::Audit { records, chain: chain.verdict() }
            })
        }
        Page::Export { who, request, known } => {
            let verdict = chain.verdict();
            let broken = verdict.is_broken().then(|| verdict.to_string());
            exports.page(&store, who, request, (known, broken.clone())).map(|page| {
                if let Some(found) = page.broken.clone().filter(|_| broken.is_none()) {
                    chain.lock().broken.get_or_insert(found);
                }
                CallReply::Export(page)
            })
        }
    });
    reply(page.unwrap_or_else(|why| CallReply::Refused(NotDone::new("store", why))));
}

fn verify(store: &Location, chain: &Shared) {
    let result = store.open().and_then(|store| store::verify(&store));
    let mut known = chain.lock();
    known.unreadable = result.as_ref().err().map(ToString::to_string);
    match result {
        Ok(Ok(_)) => known.whole = true,
        Ok(Err(broken)) => known.broken = Some(broken.to_string()),
        Err(_) => {}
    }
}

async fn verify_periodically(store: Location, chain: Shared, mut ended: oneshot::Receiver<()>) {
    loop {
        let store = store.clone();
        let chain = chain.clone();
        let _ = VERIFICATIONS.run(move || verify(&store, &chain)).await;
        if tokio::time::timeout(VERIFY_INTERVAL, &mut ended).await.is_ok() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use quorate_store::Batch;

    use super::*;

    fn append(store: &mut Sqlite, count: u64) {
        let records: Vec<_> =
            quorate_audit::sample_chain(count).into_iter().map(|r| r.record).collect();
        store.append(&Batch { records: &records, ..Batch::default() }).unwrap();
    }

    fn open(store: &Sqlite) -> Result<AuditLog, StoreError> {
        let directory = std::path::Path::new(store.place()).parent().unwrap();
        let credentials = quorate_wire::testing::issue(directory, &["plane"]);
        AuditLog::open(store, Exports::new("c".into(), credentials[0].clone()))
    }

    fn page(log: &AuditLog, first: u64, limit: usize) -> (Vec<u64>, ChainVerdict) {
        let (sender, receiver) = mpsc::channel();
        let caller = std::thread::current().id();
        log.page(first, limit, move |reply| {
            sender.send((reply, std::thread::current().id())).unwrap();
        });
        let (reply, reader) = receiver.recv().unwrap();
        assert_ne!(reader, caller, "pages are not read on the caller's thread");
        let CallReply::Audit { records, chain } = reply else { panic!("{reply:?}") };
        (records.iter().map(|r| r.number).collect(), chain)
    }

    fn settled(log: &AuditLog) -> ChainVerdict {
        while log.verdict() == ChainVerdict::NotChecked {
            std::thread::yield_now();
        }
        log.verdict()
    }

    #[test]
    fn a_store_that_is_truncated_or_rechained_under_a_running_plane_is_never_sealed_as_intact() {
        use quorate_model::seal::{ExportFormat, Filter};
        for (rechain, words) in [(false, "removed from the store"), (true, "rewritten")] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("plane.sqlite");
            let mut store = Sqlite::open(&path).unwrap();
            append(&mut store, 20);
            let (exporting, checking) = (open(&store).unwrap(), open(&store).unwrap());
            let cut = "DELETE FROM record WHERE number > 16";
            rusqlite::Connection::open(&path).unwrap().execute(cut, []).unwrap();
            append(&mut Sqlite::open(&path).unwrap(), if rechain { 4 } else { 0 });

            checking.check_head(&store);
            assert!(checking.verdict().to_string().contains(words), "{}", checking.verdict());
            let filter = Filter { records: Some((1, 3)), ..Filter::default() };
            let (request, (sender, page)) =
                (ExportRequest::Begin { format: ExportFormat::Jsonl, filter }, mpsc::channel());
            exporting.export("auditor".into(), request, move |page| sender.send(page).unwrap());
            let CallReply::Export(page) = page.recv().unwrap() else { panic!() };
            let (_, statement) =
                quorate_audit::check::check(page.lines.as_bytes()).unwrap().seal.unwrap();
            assert!(statement.export.unwrap().broken.unwrap().contains(words));
            assert!(exporting.verdict().is_broken());
        }
    }

    #[test]
    fn the_chain_is_verified_in_the_background_and_each_page_as_it_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("plane.sqlite");
        let mut store = Sqlite::open(&path).unwrap();
        append(&mut store, 300);
        let mut log = open(&store).unwrap();
        assert_eq!((log.count(), log.recent().count()), (300, RECORDS_SHOWN));
        assert_eq!(settled(&log), ChainVerdict::Verified { to: 300 });
        append(&mut store, 2);
        log.catch_up(&store).unwrap();
        assert_eq!(page(&log, 301, 5), (vec![301, 302], ChainVerdict::Verified { to: 302 }));

        let tamper = "DELETE FROM record WHERE number = 7";
        rusqlite::Connection::open(&path).unwrap().execute(tamper, []).unwrap();
        let (numbers, chain) = page(&log, 6, 2);
        assert!(numbers == [6, 8] && chain.is_broken(), "{chain}");
        let mut restarted = open(&store).unwrap();
        assert!(settled(&restarted).to_string().contains("at record 8"));
        append(&mut store, 1);
        restarted.catch_up(&store).unwrap();
        assert_eq!(restarted.count(), 303, "new records are still shown");
    }

    #[test]
    fn the_view_abridges_the_long_records_of_earlier_releases() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = Sqlite::open(&directory.path().join("plane.sqlite")).unwrap();
        let mut record = quorate_audit::sample_chain(1).remove(0).record;
        (record.text, record.data) = ("x".repeat(100_000), "x".repeat(100_000).into());
        store.append(&Batch { records: &vec![record; 3], ..Batch::default() }).unwrap();
        let log = open(&store).unwrap();
        assert!(serde_json::to_string(&Vec::from_iter(log.recent())).unwrap().len() < 6_000);
        assert!(settled(&log).holds());
    }
}
