//! What Redis's counters say about clients' writes. At `maxmemory` the agent's small write may still fit,
//! while every new connection's is refused.

use quorate_wire::redis::Info;

/// The errors with which a primary refuses writes.
const ERRORS: [&str; 3] = ["OOM", "MISCONF", "NOREPLICAS"];

#[derive(Debug, Default)]
pub(super) struct ClientWrites {
    /// The counts of `ERRORS` and of changes at the last check.
    last: Option<([u64; 3], u64)>,
    /// The agent's own accepted and refused writes since then.
    own_accepted: u64,
    own_refused: u64,
}

impl ClientWrites {
    pub(super) fn note_own(&mut self, is_accepted: bool) {
        self.own_accepted += u64::from(is_accepted);
        self.own_refused += u64::from(!is_accepted);
    }

    /// The error that clients have got since the last call, and whether any write of theirs was accepted.
    pub(super) fn see(&mut self, info: &Info) -> (Option<&'static str>, bool) {
        let errors = ERRORS.map(|name| {
            info.errors().find(|(kind, _)| *kind == name).map_or(0, |(_, count)| count)
        });
        let changes = info.number("rdb_changes_since_last_save").unwrap_or(0);
        let before =
            std::mem::replace(self, Self { last: Some((errors, changes)), ..Self::default() });
        let Some((earlier, changed)) = before.last else { return (None, false) };
        let refused = (0..ERRORS.len()).find(|at| errors[*at] > earlier[*at] + before.own_refused);
        (refused.map(|at| ERRORS[at]), changes > changed + before.own_accepted)
    }
}

/// Whether the server is well below `maxmemory`, or has none.
pub(super) fn has_free_memory(info: &Info) -> bool {
    let both = info.number("used_memory").zip(info.number("maxmemory"));
    both.is_some_and(|(used, limit)| limit == 0 || used < limit / 4 * 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_refusals_and_changes_of_clients_count() {
        let mut writes = ClientWrites::default();
        let mut see = |own: &[bool], errors, changes| {
            own.iter().for_each(|is_accepted| writes.note_own(*is_accepted));
            writes.see(&Info::parse(&format!(
                "errorstat_ERR:count={changes}\nerrorstat_OOM:count={errors}\nrdb_changes_since_last_save:{changes}"
            )))
        };
        assert_eq!(see(&[], 5, 5), (None, false));
        assert_eq!(see(&[true, false], 6, 6), (None, false));
        assert_eq!(see(&[true], 7, 7), (Some("OOM"), false));
        assert_eq!(see(&[], 0, 8), (None, true), "after CONFIG RESETSTAT");
    }
}
