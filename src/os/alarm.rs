//! Kernel timers (timerfd_create(2)). Postponing one does not wake its waiter, and one that expired
//! during a suspend fires as soon as the machine resumes.

use std::os::fd::OwnedFd;

use quorate_model::Timestamp;
use tokio::net::unix::pipe;

use crate::{now, short_of, sys};

/// A blocking timer that any thread may set.
#[derive(Debug)]
pub struct Alarm(OwnedFd);

impl Alarm {
    /// Creates an alarm that is not set.
    ///
    /// # Errors
    /// If no file descriptor is available.
    pub fn new() -> std::io::Result<Self> {
        sys::timer().map(Self)
    }

    /// Sets the alarm to fire no later than `by`, usually a little earlier. Replaces any earlier
    /// setting.
    pub fn set(&self, by: Timestamp) {
        sys::set_timer(&self.0, || short_of(now().until(by)));
    }

    /// Blocks until the alarm fires or a signal arrives. The caller must check the clock.
    pub fn wait(&self) {
        let _ = rustix::io::read(&self.0, &mut [0_u8; 8]);
    }
}

/// An async `Alarm` for a permanent loop that waits several times a second. Tokio's timers would
/// wake it two or three times per deadline, once for each level of their wheel.
#[derive(Debug)]
pub struct Timer {
    /// Polled like a pipe and never read: setting the timer clears an earlier expiry.
    alarm: pipe::Receiver,
    /// The time that the alarm is set for; `None` if it is not set.
    set_for: Option<Timestamp>,
}

impl Timer {
    /// Creates a timer on the current runtime.
    ///
    /// # Errors
    /// If no file descriptor is available.
    pub fn new() -> std::io::Result<Self> {
        Ok(Self { alarm: pipe::Receiver::from_owned_fd_unchecked(Alarm::new()?.0)?, set_for: None })
    }

    /// Waits until [`now`] reaches `moment`. At most a tenth late while the host's clock is slewed.
    pub async fn until(&mut self, moment: Timestamp) {
        while now() < moment {
            if self.set_for.replace(moment) != Some(moment) {
                sys::set_timer(&self.alarm, || now().until(moment).std());
            }
            // This fails only when the runtime shuts down.
            if self.alarm.readable().await.is_err() {
                return std::future::pending().await;
            }
            // Clear the readiness flag.
            let _ = self.alarm.try_io(|| Err::<(), _>(std::io::ErrorKind::WouldBlock.into()));
            self.set_for = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_model::Span;

    use super::*;

    #[tokio::test]
    async fn a_cancelled_wait_does_not_affect_the_next_one() {
        let mut timer = Timer::new().unwrap();
        for given_up in [2, 3_600_000, 2] {
            let first = timer.until(now() + Span::millis(given_up));
            let _ = tokio::time::timeout(Duration::ZERO, first).await;
            let moment = now() + Span::millis(20);
            tokio::time::timeout(Duration::from_secs(30), timer.until(moment)).await.unwrap();
            assert!(now() >= moment && now() < moment + Span::secs(29));
        }
    }
}
