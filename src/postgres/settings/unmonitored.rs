//! Warns while a primary serves clients but its polls are late or refused, because its settings are
//! then unknown. No I/O.
//!
//! A late poll hides nothing if the configuration was not reloaded meanwhile, and the next poll finds
//! no override. A lockout is no accident of load, so its warning ends like that of an unsafe setting.

use quorate_model::message::Message;
use quorate_model::{Span, Timestamp};
use quorate_pgclient::sql::{CANNOT_CONNECT_NOW, PrimaryPoll, QueryError};

use super::durability::{DurabilityWarning, Sample, Scope, Wrong};

/// How long polls of a live primary may fail before its settings count as unknown.
const UNSEEN_MAX: Span = Span::secs(1);
/// The SQLSTATE with which a crash ends the other sessions.
const CRASH_SHUTDOWN: &str = "57P02";

const LATE: &str = "the server is too busy to answer the agent: its settings are unknown";
const LOCKED_OUT: &str = "the agent cannot query this server, although it is serving clients: its \
    settings are unknown";
const RELOADED: &str = "its configuration was reloaded while they were unknown";

/// A poll's times on the server's clock.
#[derive(Clone, Copy, Debug)]
struct Checked {
    clock: i64,
    loaded: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Unmonitored {
    /// When the first poll since the last answer was late or failed.
    since: Option<Timestamp>,
    /// When the first of those was refused.
    refused_since: Option<Timestamp>,
    /// The last poll that left no doubt about the settings; `None` until this server has had one.
    checked: Option<Checked>,
}

fn unknown(what: impl Into<Message>) -> Wrong {
    // Role overrides, which affect whole sessions, are checked at the next successful poll.
    Wrong { what: what.into(), scope: Scope::Transactions, own_log: true, ..Wrong::default() }
}

impl Unmonitored {
    /// Notes a poll that is late or has failed. `alive` is the server's last sign of life. Returns true
    /// if the warning changed.
    pub(crate) fn miss(
        &mut self,
        now: Timestamp,
        error: &QueryError,
        alive: Timestamp,
        warning: &mut DurabilityWarning,
    ) -> bool {
        let since = *self.since.get_or_insert(now);
        match error {
            QueryError::Silent => {}
            QueryError::Answered { code, .. }
                if [CRASH_SHUTDOWN, CANNOT_CONNECT_NOW].contains(&code.as_str()) =>
            {
                self.refused_since = None;
            }
            QueryError::Answered { .. } | QueryError::Failed(_) => {
                self.refused_since.get_or_insert(now);
            }
        }
        if self.refused_since.is_some_and(|refused| alive.since(refused) >= UNSEEN_MAX) {
            let hint =
                "restore access for the agent's user (pg_hba.conf, connection limits, LOGIN)";
            let wrong = vec![unknown(Message::from(LOCKED_OUT).hint(hint))];
            return warning.see(&Sample { wrong, ..Sample::default() });
        }
        // A refusal may still turn out to be a crash.
        matches!(error, QueryError::Silent)
            && alive.since(since) >= UNSEEN_MAX
            && warning.see_late_poll(unknown(LATE))
    }

    /// Processes an answered poll, in place of [`DurabilityWarning::see`].
    pub(crate) fn answer(
        &mut self,
        poll: &PrimaryPoll,
        sight: &Sample,
        warning: &mut DurabilityWarning,
    ) -> bool {
        let before = warning.clone();
        let was_timely = self.since.take().is_none();
        self.refused_since = None;
        let current = Checked { clock: poll.clock, loaded: poll.loaded };
        match self.checked.filter(|_| warning.is_late_poll() && sight.wrong.is_empty()) {
            // A new session shows the postmaster's time of the reload, which is earlier.
            Some(last) if current.loaded > last.loaded || current.clock < last.clock => {
                warning.see(&Sample { wrong: vec![unknown(RELOADED)], ..Sample::default() });
            }
            // A session applies a reload only between queries, so a late answer may predate one.
            Some(_) if !was_timely => return false,
            Some(_) if !sight.open => warning.end_late_poll(),
            _ => _ = warning.see(sight),
        }
        if !warning.is_late_poll() {
            self.checked = Some(current);
        }
        (warning.suspicion(), warning.is_late_poll()) != (before.suspicion(), before.is_late_poll())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A primary with a transaction that is older than every poll.
    #[derive(Default)]
    struct Primary {
        polls: Unmonitored,
        warning: DurabilityWarning,
    }

    fn at(second: u64) -> Timestamp {
        Timestamp(Span::secs(second).0)
    }

    fn refusal(code: &str) -> QueryError {
        QueryError::Answered { code: code.into(), message: String::new() }
    }

    impl Primary {
        fn after_late_poll() -> Self {
            let mut primary = Self::default();
            primary.answer(1, 0, vec![]);
            [2, 4].into_iter().for_each(|second| primary.miss(second, &QueryError::Silent));
            assert!(primary.warning.is_late_poll());
            primary
        }

        fn miss(&mut self, second: u64, error: &QueryError) {
            self.polls.miss(at(second), error, at(second), &mut self.warning);
        }

        fn answer(&mut self, clock: i64, loaded: i64, wrong: Vec<Wrong>) {
            let poll = PrimaryPoll { clock, loaded, ..PrimaryPoll::default() };
            let sight =
                Sample { now: clock, wrong, oldest_transaction: Some(0), ..Sample::default() };
            self.polls.answer(&poll, &sight, &mut self.warning);
        }

        fn has_lasting_warning(&mut self, loaded: i64) -> bool {
            [8, 9].into_iter().for_each(|clock| self.answer(clock, loaded, vec![]));
            self.warning.why().is_some() && !self.warning.is_late_poll()
        }
    }

    #[test]
    fn a_timely_poll_ends_the_warning_of_a_late_one_despite_older_transactions() {
        let mut primary = Primary::after_late_poll();
        primary.answer(5, 0, vec![]);
        assert!(primary.warning.is_late_poll(), "this is the late answer itself");
        primary.answer(6, 0, vec![]);
        assert_eq!(primary.warning.why(), None);
    }

    #[test]
    fn a_reload_an_override_or_a_lockout_makes_the_warning_an_ordinary_one() {
        assert!(Primary::after_late_poll().has_lasting_warning(3));

        let mut overridden = Primary::after_late_poll();
        overridden.answer(5, 0, vec![unknown("synchronous_commit = off")]);
        overridden.miss(6, &QueryError::Silent);
        overridden.miss(7, &QueryError::Silent);
        assert!(overridden.has_lasting_warning(0));

        let mut locked_out = Primary::after_late_poll();
        [5, 6].into_iter().for_each(|second| locked_out.miss(second, &refusal("28000")));
        assert!(locked_out.has_lasting_warning(0));
    }

    #[test]
    fn a_crash_is_no_lockout() {
        let mut primary = Primary::after_late_poll();
        primary.miss(5, &QueryError::Failed("connection closed".into()));
        [6, 7, 8].into_iter().for_each(|second| primary.miss(second, &refusal(CANNOT_CONNECT_NOW)));
        assert!(primary.warning.is_late_poll());
    }
}
