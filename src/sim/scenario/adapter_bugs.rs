//! Bugs that are possible in a real adapter but not in the simulated one. Tests inject them to
//! check that the invariants detect them.

use quorate_model::Span;
use quorate_model::injected_bugs::{Bug, planted};

use crate::node::database::Chunk;
use crate::node::host::Task;
use crate::world::World;

impl World {
    pub(crate) fn apply_adapter_bugs(&mut self, host: usize) {
        let db = &self.hosts[host].db;
        if !db.running
            || db.primary
            || db.is_unresponsive()
            || db.receiver.is_some_and(|r| r.streaming)
        {
            return;
        }
        if planted(Bug::ArchiveWhileCut) {
            self.read_archive(host);
        }
        if planted(Bug::BelievesTheLog) {
            // Trusts "requested WAL segment has already been removed" in the server log, although
            // any client can put that text there.
            self.kill_database(host);
            self.forget_data(host);
            self.next_step(host, Task::Begin, Span::millis(200));
        }
    }

    /// Restores WAL from the archive, which is always reachable and has all that a primary flushed.
    fn read_archive(&mut self, host: usize) {
        let here = self.hosts[host].db.position();
        let writer =
            self.hosts.iter().map(|h| &h.db).find(|db| {
                db.primary && db.history.timeline == here.timeline && db.flushed > here.lsn
            });
        let Some(from) = writer else { return };
        let chunk = Chunk { start: here.lsn, entries: from.since(here.lsn), history: None };
        self.hosts[host].db.receive(&chunk);
        self.flush(host);
    }
}
