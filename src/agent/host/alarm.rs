//! An alarm of the kernel (timerfd_create(2)): whoever waits for it sleeps on while it is put off,
//! and wakes as soon as the machine does where it rang while that was suspended.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

use super::{nanos, now, short_of};
use crate::model::Timestamp;

/// One alarm, set by any thread.
#[derive(Debug)]
pub struct Alarm(OwnedFd);

impl Alarm {
    /// One that is not set.
    ///
    /// # Errors
    /// When the host opens no more files.
    pub fn new() -> std::io::Result<Self> {
        Ok(Self(timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)?))
    }

    /// It rings by that moment, in place of any other; as a rule a little earlier.
    pub fn set(&self, by: Timestamp) {
        // Its own clock first, and a moment of it: a thread that is held up here sets it no later.
        let at = Duration::from_nanos(nanos(ClockId::Boottime)) + short_of(now().until(by));
        let it_value = Timespec {
            tv_sec: i64::try_from(at.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: at.subsec_nanos().into(),
        };
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        // It fails for a descriptor or a time that is none, and for nothing else.
        let _ = timerfd_settime(&self.0, TimerfdTimerFlags::ABSTIME, &once);
    }

    /// Until it rings, or a signal comes: whoever wakes looks at the clock.
    pub fn wait(&self) {
        let _ = rustix::io::read(&self.0, &mut [0_u8; 8]);
    }
}
