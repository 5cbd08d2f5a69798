//! The exports in progress. The plane writes every line itself, so it signs only what it has read
//! from its own store, and it reads the whole chain up to the head that it remembers.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use quorate_audit::exporter::{Exporter, Known};
use quorate_model::ClusterId;
use quorate_model::seal::{ALSO_MAX, ExportPage, ExportRequest};
use quorate_os as os;
use quorate_store::Sqlite;
use quorate_wire::tls::Credentials;

/// Beginning one more export drops the one that has been idle longest.
const OPEN_MAX: usize = 16;
/// A page ends after this much text, or after this many records have been read.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_RECORDS: u64 = 10_000;

struct Export {
    id: u64,
    who: String,
    exporter: Exporter,
    /// The number of the last record that was read, and of the last one to read.
    read: u64,
    total: u64,
}

pub(super) struct Exports {
    cluster: ClusterId,
    credentials: Credentials,
    open: VecDeque<Export>,
    last_id: u64,
}

impl Exports {
    pub(super) fn new(cluster: ClusterId, credentials: Credentials) -> Self {
        // Ids differ between runs of the plane, so that a client cannot continue the wrong export.
        let last_id = u64::try_from(os::wall().0).unwrap_or(0);
        Self { cluster, credentials, open: VecDeque::new(), last_id }
    }

    /// The next page for `who`. `broken` is why the plane considers its log broken.
    pub(super) fn page(
        &mut self,
        store: &Sqlite,
        who: String,
        request: ExportRequest,
        (known, broken): (Known, Option<String>),
    ) -> Result<ExportPage, String> {
        let mut lines = String::with_capacity(PAGE_BYTES + (64 << 10));
        let mut export = match request {
            ExportRequest::Begin { filter, .. } if filter.also.len() > ALSO_MAX => {
                return Err(format!("a filter may name at most {ALSO_MAX} single records"));
            }
            ExportRequest::Begin { format, filter } => {
                let total = known.head.number;
                let exporter = Exporter::begin(format, filter, known, &mut lines);
                self.last_id += 1;
                Export { id: self.last_id, who, exporter, read: 0, total }
            }
            ExportRequest::Next(id) => {
                let at = self.open.iter().position(|open| open.id == id && open.who == who);
                at.and_then(|at| self.open.remove(at)).ok_or(
                    "the export was interrupted by a restart of the plane or by too many other \
                     exports; start it again",
                )?
            }
        };
        let (first, last) = (export.read + 1, export.total.min(export.read + PAGE_RECORDS));
        export.read = last;
        let each = |number, json: &str| {
            export.exporter.push(number, json, &mut lines);
            if lines.len() < PAGE_BYTES {
                return ControlFlow::Continue(());
            }
            export.read = number;
            ControlFlow::Break(())
        };
        store.scan(first..=last, each).map_err(|e| e.to_string())?;
        let Export { id, read, total, .. } = export;
        if read >= total {
            export.exporter.end_of_log();
        }
        let broken = export.exporter.broken().map(ToString::to_string).or(broken);
        let count = export.exporter.count();
        let next = (read < total).then_some(id);
        if next.is_some() {
            self.open.truncate(OPEN_MAX - 1);
            self.open.push_front(export);
        } else {
            let about = (self.cluster.clone(), os::wall(), export.who);
            let sign = |statement: &_| self.credentials.seal(statement);
            export.exporter.finish(about, broken.clone(), sign, &mut lines)?;
        }
        Ok(ExportPage { next, lines, read, total, count, broken })
    }
}
