//! Measures how long a view was in transit. On a slow link, views queue up and would otherwise look
//! fresh on arrival. The two clocks need not agree: each delay is relative to the smallest so far,
//! like the base delay of RFC 6817.

use quorate_model::{Span, Timestamp, WallTime};

/// Maximum normal time between creating a view and sending it.
const BEAT: Span = Span::secs(1);

/// The delay estimate of one stream.
#[derive(Default)]
pub(crate) struct Delay {
    asked: Timestamp,
    /// Upper bound on how far this clock is ahead of the server's, in nanoseconds.
    base: Option<i128>,
}

impl Delay {
    /// Starts a stream whose first view is taken to date from `asked`, when the server responded.
    pub(crate) fn since(asked: Timestamp) -> Self {
        Self { asked, base: None }
    }

    /// How late a view is; `None` if it is on time.
    pub(crate) fn of(&mut self, made: WallTime, came: Timestamp) -> Option<Span> {
        let ahead = |here: Timestamp| i128::from(here.0) - i128::from(made.0) * 1_000_000;
        let base = self.base.unwrap_or(ahead(self.asked)).min(ahead(came));
        self.base = Some(base);
        Some(Span(u64::try_from(ahead(came) - base).unwrap_or(u64::MAX))).filter(|by| *by > BEAT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queueing_delay_is_detected_despite_clock_offset() {
        for theirs in [0, 1_800_000_000_000] {
            let at = |seconds| Timestamp(0) + Span::secs(seconds);
            let mut delay = Delay::since(at(50));
            let late = [(0, 54), (5, 55), (6, 58), (7, 61), (12, 62)]
                .map(|(made, came)| delay.of(WallTime(theirs + made * 1_000), at(came)));
            assert_eq!(late, [Some(4), None, Some(2), Some(4), None].map(|s| s.map(Span::secs)));
        }
    }
}
