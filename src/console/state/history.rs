//! Ten minutes of a node's metric (lag or φ) as this console saw it, one sample per second. Seconds
//! without data remain gaps.

use std::collections::VecDeque;

use quorate_model::Timestamp;

/// Length of the history, in seconds.
pub(crate) const SECONDS: usize = 600;
/// An idle plane sends about once a second, so samples up to this many seconds apart leave no gap.
const JITTER: u64 = 3;
const SECOND: u64 = 1_000_000_000;

/// The history of one metric of one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trace {
    last: Option<u64>,
    samples: VecDeque<Option<u64>>,
    peak: Option<u64>,
}

impl Trace {
    /// Starts from the history in a view, which has two samples per second and ends at `now`.
    pub(crate) fn begin(before: &[Option<u64>], now: Timestamp) -> Self {
        let per_second = before.rchunks(2).rev().map(|two| two.iter().flatten().max().copied());
        Self {
            last: (!before.is_empty()).then_some(now.0 / SECOND),
            peak: per_second.clone().flatten().max(),
            samples: per_second.collect(),
        }
    }

    /// Records a sample; `None` means that the value is unknown.
    pub(crate) fn note(&mut self, now: Timestamp, value: Option<u64>) {
        let second = now.0 / SECOND;
        let missing = self.last.map_or(1, |last| second.saturating_sub(last));
        let newest = self.samples.back().copied().flatten();
        self.peak = self.peak.max(value);
        if missing == 0 {
            // Keep the highest value of each second.
            if let Some(back) = self.samples.back_mut() {
                *back = (*back).max(value);
            }
            return;
        }
        let between = newest.filter(|_| missing <= JITTER);
        let skipped = usize::try_from(missing - 1).unwrap_or(SECONDS).min(SECONDS);
        self.samples.extend(std::iter::repeat_n(between, skipped));
        self.samples.push_back(value);
        let over = self.samples.len().saturating_sub(SECONDS);
        if self.samples.drain(..over).any(|gone| gone == self.peak) {
            self.peak = self.samples.iter().copied().flatten().max();
        }
        self.last = Some(second);
    }

    /// The second to treat as the present at `end`, so that a slightly late view leaves no gap.
    pub(crate) fn second(&self, end: Timestamp) -> u64 {
        let last = self.last.unwrap_or(0);
        let end = end.0 / SECOND;
        if (last..=last + JITTER).contains(&end) { last } else { end }
    }

    /// The samples as (seconds before `end`, value), oldest first. An ongoing silence is a gap too.
    pub(crate) fn samples(&self, end: Timestamp) -> impl Iterator<Item = (usize, u64)> + '_ {
        let last = self.last.unwrap_or(0);
        let end = self.second(end);
        self.samples.iter().rev().enumerate().rev().filter_map(move |(before, value)| {
            let ago = usize::try_from((end + before as u64).checked_sub(last)?).ok()?;
            (ago < SECONDS).then_some((ago, (*value)?))
        })
    }

    /// The highest value in each of `cells` equal intervals of the history, oldest first.
    pub(crate) fn worst(&self, end: Timestamp, cells: usize) -> Vec<Option<u64>> {
        let mut worst = vec![None; cells];
        for (ago, value) in self.samples(end) {
            let part = (SECONDS - 1 - ago.min(SECONDS - 1)) * cells / SECONDS;
            worst[part] = worst[part].max(Some(value));
        }
        worst
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp(second * SECOND + 1)
    }

    #[test]
    fn gaps_are_kept_but_a_slightly_late_view_leaves_none() {
        let mut lag = Trace::begin(&[Some(1), Some(5), None, Some(2), None, None], at(100));
        assert_eq!(lag.samples(at(100)).collect::<Vec<_>>(), [(2, 5), (1, 2)]);
        lag.note(at(100), Some(7));
        lag.note(at(102), Some(9));
        assert_eq!(
            lag.samples(at(103)).collect::<Vec<_>>(),
            [(4, 5), (3, 2), (2, 7), (1, 7), (0, 9)]
        );
        lag.note(at(112), Some(1));
        let seen: Vec<_> = lag.samples(at(112)).collect();
        assert_eq!(seen[5..], [(0, 1)], "ten seconds of silence");
        assert_eq!(seen[4], (10, 9));
        assert_eq!(lag.samples(at(102)).last(), Some((0, 9)), "as it was then");
        assert_eq!(lag.samples(at(154)).last(), Some((42, 1)), "and nothing since");
        lag.note(at(100_000), None);
        assert_eq!(lag.samples(at(100_000)).count(), 0);
        assert!(lag.samples.len() <= SECONDS);
    }

    #[test]
    fn a_narrow_row_shows_the_worst_of_each_part() {
        let mut phi = Trace::begin(&[], at(0));
        (0..600).for_each(|second| phi.note(at(second), Some(u64::from(second == 310))));
        assert_eq!(phi.worst(at(599), 4), [Some(0), Some(0), Some(1), Some(0)]);
        assert_eq!(phi.worst(at(299), 4), [None, None, Some(0), Some(0)], "as it was then");
    }
}
