//! Seeded randomness: a permuted congruential generator with integer-only draws, so that the output
//! is the same on every machine.

use quorate_model::Span;
use rand_pcg::Pcg64Mcg;
use rand_pcg::rand_core::{Rng as _, SeedableRng as _};

/// A seeded random number generator.
#[derive(Clone, Debug)]
pub(crate) struct Random(Pcg64Mcg);

impl Random {
    /// The same seed draws the same numbers.
    pub(crate) fn new(seed: u64) -> Self {
        Self(Pcg64Mcg::seed_from_u64(seed))
    }
    /// A number below `n`; 0 for 0. The bias of the remainder is below 2⁻⁴⁰ for every `n` used
    /// here.
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        if n == 0 { 0 } else { self.0.next_u64() % n }
    }
    /// From `least` to `most`, both included.
    pub(crate) fn span(&mut self, least: Span, most: Span) -> Span {
        Span(least.0 + self.below(most.0.saturating_sub(least.0) + 1))
    }
    /// True with a probability of `per_mille` in 1,000.
    pub(crate) fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1_000) < per_mille
    }
    /// A delay around `typical`: usually 0.75 to 1.25 times it, up to 4 times in 1 of 64 draws, and
    /// up to 16 times in 1 of 1,024.
    pub(crate) fn delay(&mut self, typical: Span) -> Span {
        let spread = Span(typical.0 * 3 / 4 + self.below(typical.0 / 2 + 1));
        match self.below(1_024) {
            0 => Span(spread.0 * (4 + self.below(12))),
            1..=16 => Span(spread.0 * (1 + self.below(3))),
            _ => spread,
        }
    }
    /// A random element; `None` if the slice is empty.
    pub(crate) fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        let index = usize::try_from(self.below(from.len() as u64)).unwrap_or(0);
        from.get(index)
    }
}
