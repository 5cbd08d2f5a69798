//! The state machine behind a primary's durability warning. The warning starts at the first poll
//! that finds an unsafe setting. It ends when the sessions or transactions that used the setting
//! have ended and their WAL has reached the synchronous standbys. No I/O: the input is one `Sample`
//! for each poll, timed by the server's clock.

use std::collections::BTreeSet;

use quorate_model::loss::Suspicion;
use quorate_model::message::{Message, message};
use quorate_model::{Epoch, Lsn, Span};
use quorate_pgclient::overrides::RoleAndDatabase;
use serde::{Deserialize, Serialize};

/// What can keep using an unsafe value after it is corrected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Scope {
    #[default]
    /// Transactions that started earlier: sessions process a reload between transactions.
    Transactions,
    /// Sessions that started earlier: role and database overrides are read at session start.
    Sessions,
}

/// A problem that makes acknowledged commits less durable than the data-loss assessment assumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wrong {
    /// The message: setting, value, source and hint.
    pub(crate) what: Message,
    /// What keeps using the value after it is corrected.
    pub(crate) scope: Scope,
    /// The affected sessions, for `Scope::Sessions`.
    pub(crate) whose: RoleAndDatabase,
    /// Commits may be acknowledged before they are flushed even to this server's WAL.
    pub(crate) own_log: bool,
}

/// The part of a poll that the durability warning depends on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    /// The server's clock, in microseconds.
    pub(crate) now: i64,
    /// The problems found in this poll.
    pub(crate) wrong: Vec<Wrong>,
    /// Synchronous replication might not be active yet, even if the settings are correct.
    pub(crate) open: bool,
    /// Start of the oldest session that is not the agent's.
    pub(crate) oldest_session: Option<i64>,
    /// A description of that session, for an operator who may have to terminate it; may be empty.
    pub(crate) oldest_is: Message,
    /// Start of the oldest transaction.
    pub(crate) oldest_transaction: Option<i64>,
    /// The latest start of any session or transaction. Later than `now` if the clock was set back.
    pub(crate) newest: Option<i64>,
    /// The WAL insert position.
    pub(crate) end: Lsn,
    /// The LSN that enough members of the synchronous set have flushed.
    pub(crate) confirmed: Lsn,
}

/// Time allowed for a reload to reach every session.
const RELOADED: Span = Span::secs(1);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum State {
    #[default]
    None,
    /// A problem exists now.
    Wrong,
    /// The problem was corrected, but sessions or transactions older than `corrected` may still be
    /// running. `corrected` is on the server's clock, and later than the start of any of them.
    Leaving { corrected: i64 },
    /// Those have ended. Their WAL ends at `end`, which enough standbys must still flush.
    Flushing { end: Lsn },
}

/// The durability warning of one primary in one epoch. The default is no warning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DurabilityWarning {
    /// The epoch that the warning applies to.
    pub(crate) epoch: Epoch,
    state: State,
    scope: Option<Scope>,
    #[serde(default)]
    own_log: bool,
    /// A late poll is the only cause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_late_poll: bool,
    /// The sessions that may have started with the unsafe value. Empty if saved by an older agent.
    #[serde(default)]
    whose: BTreeSet<RoleAndDatabase>,
    what: Vec<Message>,
    /// A description of the session that keeps the warning active.
    #[serde(skip)]
    oldest_is: Message,
}

impl DurabilityWarning {
    /// No warning, in `epoch`.
    pub(crate) fn none(epoch: Epoch) -> Self {
        Self { epoch, ..Self::default() }
    }

    /// The text of the warning; `None` if there is no warning.
    pub(crate) fn why(&self) -> Option<Message> {
        let what = Message::from_iter(self.what.iter().cloned());
        Some(match self.state {
            State::None => return None,
            State::Wrong => what,
            State::Leaving { .. } => {
                let left = match self.scope {
                    Some(Scope::Sessions) => "sessions",
                    Some(Scope::Transactions) | None => "transactions",
                };
                message!("corrected, but older {left} are still running")
                    .because(&self.oldest_is)
                    .and(format!("was: {what}"))
            }
            State::Flushing { end } => {
                message!("corrected, but WAL up to {end} has not reached enough standbys yet")
                    .and(format!("was: {what}"))
            }
        })
    }

    /// The text of the warning, and whether the local WAL is affected too.
    pub(crate) fn suspicion(&self) -> Option<Suspicion> {
        self.why().map(|why| Suspicion { why, own_log: self.own_log })
    }

    /// Carries the warning into a later epoch on the same node, because commits acknowledged
    /// earlier may still exist only here.
    pub(crate) fn go_on(&mut self, epoch: Epoch) {
        self.epoch = epoch;
        if self.state == State::None {
            *self = Self::none(epoch);
        }
    }

    /// Merges in the warning about a promoted standby's sessions, which keep the values they
    /// started with.
    pub(crate) fn inherit(&mut self, standing: &DurabilityWarning) {
        if standing.state == State::None {
            return;
        }
        if self.state == State::None {
            *self = Self { epoch: self.epoch, ..standing.clone() };
            return;
        }
        self.what.extend(
            standing.what.iter().filter(|w| !self.what.contains(w)).cloned().collect::<Vec<_>>(),
        );
        // A warning that names no roles may apply to any session.
        let mute =
            |one: &DurabilityWarning| one.scope == Some(Scope::Sessions) && one.whose.is_empty();
        self.whose.extend((mute(self) || mute(standing)).then_some((0, 0)));
        self.whose.extend(&standing.whose);
        self.scope = self.scope.max(standing.scope);
        self.own_log |= standing.own_log;
        self.is_late_poll = false;
        // The next poll sets a new correction time, which is later than both earlier ones.
        self.state = State::Wrong;
    }

    /// The roles and databases whose older sessions must end; `None` if the warning is not waiting
    /// for sessions.
    pub(crate) fn waits_for(&self) -> Option<Vec<RoleAndDatabase>> {
        let waits = matches!(self.state, State::Leaving { .. });
        (waits && self.scope == Some(Scope::Sessions)).then(|| match self.whose.is_empty() {
            true => vec![(0, 0)],
            false => self.whose.iter().copied().collect(),
        })
    }

    /// Processes one poll. Returns true if the reported warning changed.
    pub(crate) fn see(&mut self, sight: &Sample) -> bool {
        let before = (self.suspicion(), self.is_late_poll);
        self.step(sight);
        (self.suspicion(), self.is_late_poll) != before
    }

    /// Processes a poll that is late. Returns true if the reported warning changed.
    pub(crate) fn see_late_poll(&mut self, late: Wrong) -> bool {
        let is_only_cause = self.state == State::None || self.is_late_poll;
        let before = self.suspicion();
        self.step(&Sample { wrong: vec![late], ..Sample::default() });
        self.is_late_poll = is_only_cause;
        self.suspicion() != before
    }

    pub(crate) fn is_late_poll(&self) -> bool {
        self.is_late_poll
    }

    /// Ends a warning whose only cause is a late poll, because no setting changed meanwhile.
    pub(crate) fn end_late_poll(&mut self) {
        if self.is_late_poll {
            *self = Self::none(self.epoch);
        }
    }

    fn step(&mut self, sight: &Sample) {
        if !sight.wrong.is_empty() {
            self.is_late_poll = false;
            if matches!(self.state, State::None) {
                self.what.clear();
                self.whose.clear();
                (self.scope, self.own_log) = (None, false);
            }
            self.state = State::Wrong;
            for wrong in &sight.wrong {
                match self.what.iter_mut().find(|known| **known == wrong.what) {
                    // A saved message has lost its parts.
                    Some(known) => known.clone_from(&wrong.what),
                    None => self.what.push(wrong.what.clone()),
                }
                if wrong.scope == Scope::Sessions {
                    if self.scope == Some(Scope::Sessions) && self.whose.is_empty() {
                        self.whose.insert((0, 0));
                    }
                    self.whose.insert(wrong.whose);
                }
                self.scope = self.scope.max(Some(wrong.scope));
                self.own_log |= wrong.own_log;
            }
            return;
        }
        if self.state == State::Wrong {
            if sight.open {
                return;
            }
            let reload = i64::try_from(RELOADED.0 / 1_000).unwrap_or(0);
            let last = sight.now.max(sight.newest.unwrap_or(sight.now));
            self.state = State::Leaving { corrected: last + reload };
        }
        self.oldest_is.clear();
        if let State::Leaving { corrected } = self.state {
            let oldest = match self.scope {
                Some(Scope::Sessions) => sight.oldest_session.min_some(sight.oldest_transaction),
                Some(Scope::Transactions) | None => sight.oldest_transaction,
            };
            if sight.now < corrected || oldest.is_some_and(|start| start < corrected) {
                self.oldest_is.clone_from(&sight.oldest_is);
                return;
            }
            self.state = State::Flushing { end: sight.end };
            return;
        }
        if let State::Flushing { end } = self.state
            && sight.confirmed >= end
        {
            *self = Self::none(self.epoch);
        }
    }
}

trait MinSome {
    fn min_some(self, other: Self) -> Self;
}
impl MinSome for Option<i64> {
    /// The smaller of two values, ignoring `None`.
    fn min_some(self, other: Self) -> Self {
        match (self, other) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (one, None) => one,
            (None, one) => one,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    fn at(now: i64) -> Sample {
        Sample { now: now * SECOND, end: Lsn(100), confirmed: Lsn(100), ..Sample::default() }
    }
    fn wrong(scope: Scope) -> Vec<Wrong> {
        vec![Wrong { what: "synchronous_commit=off".into(), scope, own_log: true, whose: (7, 0) }]
    }

    #[test]
    fn a_bad_setting_raises_a_warning_that_one_good_sample_does_not_clear() {
        let mut warning = DurabilityWarning::none(Epoch(3));
        assert!(!warning.see(&at(1)) && warning.why().is_none());
        assert!(warning.see(&Sample { wrong: wrong(Scope::Transactions), ..at(2) }));
        assert_eq!(warning.why().unwrap(), "synchronous_commit=off");
        warning.see(&at(3));
        assert!(warning.why().unwrap().contains("older transactions are still running"));
    }

    #[test]
    fn a_promoted_standby_warns_only_until_its_old_sessions_end() {
        let standing = |corrected: bool| {
            let mut standing = DurabilityWarning::default();
            let old = Some(SECOND);
            standing.see(&Sample { wrong: wrong(Scope::Sessions), oldest_session: old, ..at(2) });
            if corrected {
                standing.see(&Sample { oldest_session: old, ..at(4) });
            }
            standing
        };
        for (corrected, newer) in [(false, 8), (true, 6)] {
            let mut warning = DurabilityWarning::none(Epoch(7));
            warning.inherit(&standing(corrected));
            assert!(warning.why().is_some() && warning.epoch == Epoch(7));
            warning.see(&Sample { oldest_session: Some(SECOND), ..at(6) });
            assert!(warning.why().unwrap().contains("older sessions are still running"));
            for now in [9, 10] {
                warning.see(&Sample { oldest_session: Some(newer * SECOND), ..at(now) });
            }
            assert_eq!(warning.why(), None, "corrected before the promotion: {corrected}");
        }
        let mut warning = DurabilityWarning::none(Epoch(7));
        warning.inherit(&DurabilityWarning::default());
        assert_eq!(warning.why(), None);
        warning.see(&Sample { wrong: wrong(Scope::Transactions), ..at(2) });
        warning.inherit(&standing(true));
        warning.see(&at(3));
        assert!(warning.why().unwrap().contains("sessions"), "the wider of the two");
    }

    #[test]
    fn the_warning_clears_when_old_sessions_end_and_their_wal_is_flushed() {
        let mut warning = DurabilityWarning::none(Epoch(3));
        warning.see(&Sample { wrong: wrong(Scope::Sessions), ..at(2) });
        let old = Some(SECOND);
        warning.see(&Sample { oldest_session: old, ..at(3) });
        warning.see(&Sample { oldest_session: old, ..at(900) });
        assert!(warning.why().unwrap().contains("older sessions"), "{warning:?}");
        warning.see(&Sample { oldest_session: Some(5 * SECOND), confirmed: Lsn(99), ..at(901) });
        // WAL keeps growing; only its end at the time the sessions ended matters.
        let later = Sample { end: Lsn(500), confirmed: Lsn(99), ..at(902) };
        warning.see(&later);
        assert!(warning.why().unwrap().contains("0/64"), "{warning:?}");
        assert!(warning.see(&Sample { confirmed: Lsn(100), ..later }));
        assert_eq!(warning, DurabilityWarning::none(Epoch(3)));
    }

    /// A long-lived session of an unaffected role, such as monitoring, must not keep the warning
    /// active.
    #[test]
    fn only_sessions_that_may_have_the_bad_setting_are_waited_for() {
        let mut warning = DurabilityWarning::none(Epoch(3));
        warning.see(&Sample { wrong: wrong(Scope::Sessions), ..at(2) });
        assert_eq!(warning.waits_for(), None, "it is wrong now");
        let which = "pid 17".to_owned();
        let old = Sample { oldest_session: Some(SECOND), oldest_is: which.into(), ..at(3) };
        warning.see(&old);
        assert_eq!(warning.waits_for(), Some(vec![(7, 0)]));
        assert!(warning.why().unwrap().contains("still running: pid 17"), "{warning:?}");
        let mut older: DurabilityWarning = serde_json::from_str(
            r#"{"epoch":3,"state":{"Leaving":{"corrected":5}},"scope":"Sessions","what":[]}"#,
        )
        .unwrap();
        assert_eq!(older.waits_for(), Some(vec![(0, 0)]), "of an older agent");
        older.inherit(&warning);
        older.see(&at(4));
        assert_eq!(older.waits_for(), Some(vec![(0, 0), (7, 0)]));
    }

    /// If the clock is set back between a session's start and the correction, the session must
    /// still count as older.
    #[test]
    fn a_clock_that_is_set_back_makes_no_session_younger() {
        let mut warning = DurabilityWarning::none(Epoch(3));
        let old = Some(100 * SECOND);
        let beside = |now| Sample { oldest_session: old, newest: old, ..at(now) };
        warning.see(&Sample { wrong: wrong(Scope::Sessions), ..beside(100) });
        for now in [50, 55, 99, 101, 130] {
            warning.see(&beside(now));
        }
        assert!(warning.why().unwrap().contains("older sessions"), "{warning:?}");
        for now in [131, 132] {
            warning.see(&Sample { oldest_session: Some(102 * SECOND), ..at(now) });
        }
        assert_eq!(warning.why(), None);
    }

    #[test]
    fn a_session_without_a_transaction_does_not_hold_a_reloaded_setting_up() {
        let mut warning = DurabilityWarning::none(Epoch(1));
        warning.see(&Sample { wrong: wrong(Scope::Transactions), ..at(2) });
        let idle = |now| Sample { oldest_session: Some(0), ..at(now) };
        warning.see(&idle(3));
        warning.see(&Sample { oldest_transaction: Some(2 * SECOND), ..idle(9) });
        assert!(warning.why().is_some());
        warning.see(&idle(10));
        warning.see(&idle(11));
        assert_eq!(warning.why(), None);
    }

    #[test]
    fn a_recurring_bad_setting_raises_the_warning_again() {
        let mut warning = DurabilityWarning::none(Epoch(1));
        warning.see(&Sample { wrong: wrong(Scope::Transactions), ..at(2) });
        warning.see(&at(3));
        warning.see(&at(9));
        warning.see(&Sample { wrong: wrong(Scope::Sessions), ..at(9) });
        assert_eq!(warning.why().unwrap(), "synchronous_commit=off");
        warning.see(&Sample { oldest_session: Some(9 * SECOND), ..at(10) });
        assert!(warning.why().unwrap().contains("older sessions"), "the wider scope counts");
    }
}
