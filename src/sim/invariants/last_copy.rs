//! Checks that no agent deletes or overwrites the last copy of an acknowledged write.

use crate::node::database::Database;
use crate::world::World;

impl World {
    /// Runs an agent's change to the data of `host`.
    pub(crate) fn keeping_last_copy<T>(
        &mut self,
        host: usize,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        // A loss that was accepted has taken its writes off the oracle's list.
        let newest = self.oracle.newest_until(self.now);
        let has_copy = |world: &Self| {
            let has = |db: &Database| {
                newest.is_some_and(|(write, end)| db.has_data && db.has(end, write))
            };
            world.hosts.iter().any(|one| has(&one.db) || one.aside.as_deref().is_some_and(has))
        };
        let had_copy = has_copy(self);
        let result = change(self);
        if had_copy && !has_copy(self) {
            let seen =
                format!("{} removed the only copy of an acknowledged write", self.name(host));
            self.oracle.broken(self.now, "the last copy is kept", seen);
        }
        result
    }
}
