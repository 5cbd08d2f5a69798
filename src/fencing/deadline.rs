//! A deadline shared between threads. Setting it never blocks on the waiter. The waiter holds no
//! lock while it acts, and is not woken when the deadline is postponed.

use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_os::Alarm;

/// How often the waiter wakes while no deadline is set.
const IDLE: Span = Span::secs(2);

/// A deadline with an associated value.
#[derive(Debug)]
pub(crate) struct Deadline<T> {
    state: Mutex<State<T>>,
    /// Set only while `state` is locked, and always to match it.
    alarm: Alarm,
}

#[derive(Debug)]
struct State<T> {
    armed: Option<(Timestamp, T)>,
    is_interrupted: bool,
}

impl<T: Clone> Deadline<T> {
    /// Creates a deadline that is not set.
    ///
    /// # Errors
    /// If no file descriptor is available.
    pub(crate) fn new() -> std::io::Result<Self> {
        let state = Mutex::new(State { armed: None, is_interrupted: false });
        Ok(Self { state, alarm: Alarm::new()? })
    }

    /// Sets the deadline, or clears it with `None`.
    pub(crate) fn set(&self, armed: Option<(Timestamp, T)>) {
        let mut state = self.locked();
        state.armed = armed;
        self.ring_for(&state);
    }

    /// Makes `wait` return early, once.
    pub(crate) fn interrupt(&self) {
        let mut state = self.locked();
        state.is_interrupted = true;
        self.ring_for(&state);
    }

    /// The current deadline and its value; `None` if not set.
    pub(crate) fn armed(&self) -> Option<(Timestamp, T)> {
        self.locked().armed.clone()
    }

    /// Blocks until a deadline passes, and returns it; `None` if it was interrupted before. Calls `idle` every two
    /// seconds while none is set.
    pub(crate) fn wait(&self, idle: impl Fn()) -> Option<(Timestamp, T)> {
        loop {
            if self.armed().is_none() {
                idle();
            }
            let mut state = self.locked();
            if state.armed.as_ref().is_some_and(|(at, _)| os::now() >= *at) {
                return state.armed.clone();
            }
            if std::mem::take(&mut state.is_interrupted) {
                return None;
            }
            self.ring_for(&state);
            drop(state);
            self.alarm.wait();
        }
    }

    /// Clears the deadline, unless it has been changed from `served`.
    pub(crate) fn clear(&self, served: Timestamp) {
        self.locked().armed.take_if(|(at, _)| *at == served);
    }

    fn ring_for(&self, state: &State<T>) {
        self.alarm.set(match &state.armed {
            _ if state.is_interrupted => os::now(),
            Some((at, _)) => *at,
            None => os::now() + IDLE,
        });
    }

    fn locked(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// A change of the voter set can move the end of the lease earlier.
    #[test]
    fn an_earlier_deadline_wakes_a_task_waiting_for_the_later_one() {
        let deadline = std::sync::Arc::new(Deadline::new().unwrap());
        deadline.set(Some((os::now() + Span::secs(3_600), "later")));
        let (waits, (told, passed)) = (deadline.clone(), mpsc::channel());
        let (named, name) = mpsc::channel();
        std::thread::spawn(move || {
            named.send(rustix::thread::gettid().as_raw_nonzero().get()).unwrap();
            told.send(waits.wait(|| ()).unwrap()).unwrap();
        });
        let thread = u32::try_from(name.recv().unwrap()).unwrap();
        while os::state_of(thread) != Some('S') {
            std::thread::yield_now();
        }
        let sooner = os::now() + Span::millis(30);
        deadline.set(Some((sooner, "sooner")));
        assert_eq!(passed.recv_timeout(Duration::from_secs(30)), Ok((sooner, "sooner")));
        assert!(os::now() >= sooner);
    }
}
