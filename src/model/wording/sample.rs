//! Enumerates every variant of a message table for tests, so that new variants are covered
//! automatically.

use super::{Basis, Finding, Space};
use crate::constraints::{AutomationOff, Promotion, Window};
use crate::loss::{FenceRung, LossAssessment};
use crate::observation::{Blocked, Certificate, ResourceState, StopEvidence};
use crate::plan::{Candidate, Check, PlanKind};
use crate::readiness::Held;
use crate::share::{ConflictPolicy, ShareChange};
use crate::state::{Drained, Verdict};
use crate::topology::Strategy;
use crate::{DataFault, Digest, Epoch, Lsn, NodeId, Position, Span, WallTime};

/// Exceeds the number of rows in any table times the number of choices within a row.
const COMBINATIONS: usize = 2_048;

/// One combination of choices, encoded as the digits of a mixed-radix number.
pub struct Choices<'a> {
    name: &'a str,
    number: usize,
}

impl Choices<'_> {
    pub(super) fn among(&mut self, choices: usize) -> usize {
        let chosen = self.number % choices;
        self.number /= choices;
        chosen
    }
    pub(super) fn next<T: Sample>(&mut self) -> T {
        T::sample(self)
    }
}

pub trait Sample {
    fn sample(choices: &mut Choices<'_>) -> Self;
}

/// Every variant, with and without its optional fields. All nodes are called `name`.
pub fn every<T: Sample + PartialEq>(name: &str) -> Vec<T> {
    let mut all = vec![];
    for number in 0..COMBINATIONS {
        let one = T::sample(&mut Choices { name, number });
        if !all.contains(&one) {
            all.push(one);
        }
    }
    all
}

macro_rules! samples {
    ($t:ident; $($(<$($of:ident),*>)? for $kind:ty => $value:expr,)*) => {$(
        impl $(<$($of: Sample),*>)? Sample for $kind {
            fn sample($t: &mut Choices<'_>) -> Self {
                let _ = &$t;
                $value
            }
        }
    )*};
}

samples! {
    t;
    <T> for Option<T> => t.next::<bool>().then(|| t.next()),
    <T> for Box<T> => Box::new(t.next()),
    <T> for Vec<T> => (0..=t.among(2)).map(|_| t.next()).collect(),
    <A, B> for (A, B) => (t.next(), t.next()),
    for bool => t.among(2) == 1,
    for u32 => 12,
    for u64 => 16 << 20,
    for usize => 3,
    for String => "could not connect".into(),
    for NodeId => t.name.into(),
    for Digest => "7dfac4587dfac458".into(),
    for Epoch => Epoch(41),
    for Span => Span::secs(484),
    for WallTime => WallTime(1_790_000_000_000),
    for Position => Position { timeline: 41, lsn: Lsn(0xA_0101_8CC8) },
    for Verdict => Verdict::Suspect,
    for PlanKind => PlanKind::Switchover,
    for FenceRung => FenceRung::SyncFenced,
    for Strategy => Strategy::Manual,
    for Promotion => Promotion::MustNot,
    for ConflictPolicy => ConflictPolicy::LastWriteWins,
    for ResourceState => ResourceState::Starting,
    for DataFault => DataFault::RoguePrimary { timeline: 41 },
    for Blocked => Blocked::ReadOnly { source: t.next() },
    for Window => Window { days: vec![5, 6], from: 60, to: 300 },
    for LossAssessment => Basis::Asynchronous { holder: t.next() }.unknown(),
    for Check => Finding::Silent { age: Some(t.next()) }.check(false),
    for Candidate => Candidate { node: t.next(), eligible: false, rank: 0, checks: t.next() },
    for Drained => Drained { by: "oncall-ab".into(), at: t.next(), reason: t.next() },
    for AutomationOff => AutomationOff { owner: "ann".into(), reason: t.next(), until: t.next() },
    for Held => Held { by: t.next(), lasts: t.next(), mend: t.next(), fatal: t.next(), is_paused: false },
    for Space => Space { free: t.next(), needed: t.next(), folder: t.next() },
    for ShareChange => ShareChange { node: t.next(), before: 40, after: 60, capacity: 100 },
    for Certificate =>
        Certificate { what: "own".into(), until: t.next(), left: t.next(), lifetime: t.next() },
    for StopEvidence => StopEvidence {
        at: t.next(),
        how: "fast".into(),
        killed: 0,
        remaining: 0,
        final_position: t.next(),
        checked: String::new(),
    },
}

impl Sample for crate::avoidable_loss::AvoidableLoss {
    fn sample(choices: &mut Choices<'_>) -> Self {
        Self::Keys { node: choices.next(), limit: 100 }
    }
}
