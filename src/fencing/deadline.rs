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
    armed: Mutex<Option<(Timestamp, T)>>,
    /// Set only while `armed` is locked, and always to match it.
    alarm: Alarm,
}

impl<T: Clone> Deadline<T> {
    /// Creates a deadline that is not set.
    ///
    /// # Errors
    /// If no file descriptor is available.
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Self { armed: Mutex::new(None), alarm: Alarm::new()? })
    }

    /// Sets the deadline, or clears it with `None`.
    pub(crate) fn set(&self, armed: Option<(Timestamp, T)>) {
        let mut known = self.locked();
        *known = armed;
        self.ring_for(known.as_ref());
    }

    /// The current deadline and its value; `None` if not set.
    pub(crate) fn armed(&self) -> Option<(Timestamp, T)> {
        self.locked().clone()
    }

    /// Blocks until a deadline passes, then clears and returns it. Calls `idle` every two seconds
    /// while none is set.
    pub(crate) fn passed(&self, idle: impl Fn()) -> (Timestamp, T) {
        loop {
            if self.armed().is_none() {
                idle();
            }
            let mut armed = self.locked();
            if let Some(passed) = armed.take_if(|(at, _)| os::now() >= *at) {
                return passed;
            }
            self.ring_for(armed.as_ref());
            drop(armed);
            self.alarm.wait();
        }
    }

    fn ring_for(&self, armed: Option<&(Timestamp, T)>) {
        self.alarm.set(armed.map_or_else(|| os::now() + IDLE, |(at, _)| *at));
    }

    fn locked(&self) -> MutexGuard<'_, Option<(Timestamp, T)>> {
        self.armed.lock().unwrap_or_else(PoisonError::into_inner)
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
            told.send(waits.passed(|| ())).unwrap();
        });
        let thread = u32::try_from(name.recv().unwrap()).unwrap();
        while os::state_of(thread) != Some('S') {
            std::thread::yield_now();
        }
        let sooner = os::now() + Span::millis(30);
        deadline.set(Some((sooner, "sooner")));
        assert_eq!(passed.recv_timeout(Duration::from_secs(30)), Ok((sooner, "sooner")));
        assert!(os::now() >= sooner && deadline.armed().is_none());
    }
}
