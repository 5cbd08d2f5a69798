//! Tells a busy primary from a hung one. Slow commands delay every reply, and a failover would only move
//! them to another server, and lose writes.

use quorate_config::agent::BUSY_GRACE;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_wire::redis::{Connection, Error};
use tokio::task::JoinHandle;

use crate::{Setup, clients};

/// A server counts as busy for this long after it was last found computing while a check was late.
const BUSY_FOR: Span = Span::secs(3);

#[derive(Default)]
pub(super) struct Busy {
    /// The last reply, however late.
    answered: Option<Timestamp>,
    computed: Option<Timestamp>,
    /// A test write that waits for its reply, and then names the slowest recent command.
    late_check: Option<JoinHandle<Result<Option<String>, Error>>>,
    slowest: Option<String>,
}

impl Busy {
    pub(super) fn note_answer(&mut self, now: Timestamp) {
        self.answered = Some(now);
    }

    /// Notes a check without a reply, and the state of the server's process as in proc(5).
    pub(super) fn note_late(&mut self, now: Timestamp, state: Option<char>) {
        let has_grace = now.since(*self.answered.get_or_insert(now)) < BUSY_GRACE;
        self.computed = (has_grace && state == Some('R')).then_some(now);
    }

    /// Why the server answers late; `None` unless it is busy.
    pub(super) fn cause(&self, now: Timestamp) -> Option<String> {
        self.computed.filter(|at| now.since(*at) < BUSY_FOR)?;
        let named = self.slowest.as_ref().map(|name| format!(": {name}")).unwrap_or_default();
        Some(format!("slow commands{named}"))
    }

    /// Takes the result of the last late check, and starts the next while the server is busy.
    pub(super) async fn check(&mut self, setup: &Setup, timeline: u32) {
        if let Some(ended) = self.late_check.take_if(|task| task.is_finished())
            && let Ok(Ok(slowest)) = ended.await
        {
            self.slowest = slowest;
            self.note_answer(os::now());
        }
        if self.late_check.is_none() && self.cause(os::now()).is_some() {
            self.late_check = Some(os::tasks::spawn(late_check(setup.clone(), timeline)));
        }
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.late_check.iter().for_each(JoinHandle::abort);
    }
}

async fn late_check(setup: Setup, timeline: u32) -> Result<Option<String>, Error> {
    let mut server =
        Connection::patient(&setup.config.socket, &setup.login, BUSY_GRACE.std()).await?;
    let timeline = timeline.to_string();
    let commands: [&[&str]; 2] = [&["SET", &setup.marker, &timeline], clients::RECENT_SLOW];
    let ((), slow): ((), Vec<redis::Value>) = server.pipeline(&commands).await?;
    setup.writes.complete(os::now());
    Ok(clients::slowest(&slow))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_that_computes_is_busy_and_only_for_the_grace_after_a_reply() {
        let at = |seconds| Timestamp(0) + Span::secs(seconds);
        let is_busy = |answered, now, state| {
            let mut busy = Busy::default();
            busy.note_answer(at(answered));
            busy.note_late(at(now), Some(state));
            busy.cause(at(now)).is_some()
        };
        assert_eq!(
            ['R', 'S', 'D', 'T'].map(|state| is_busy(0, 9, state)),
            [true, false, false, false]
        );
        assert_eq!([is_busy(0, 61, 'R'), is_busy(55, 61, 'R')], [false, true]);
    }
}
