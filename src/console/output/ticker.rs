//! A timer that wakes the process only once per tick. Tokio's timers wake it an extra time for any
//! delay over 64 ms, which would be half the cost of an idle console.

use quorate_model::Timestamp;
use quorate_os as os;

/// `None` where there is no kernel timer, as on macOS.
pub(crate) struct Ticker(Option<os::Timer>);

impl Ticker {
    pub(crate) fn new() -> Self {
        Self(os::Timer::new().ok())
    }

    pub(crate) async fn until(&mut self, moment: Timestamp) {
        match &mut self.0 {
            Some(timer) => timer.until(moment).await,
            None => os::sleep_past(moment).await,
        }
    }
}
