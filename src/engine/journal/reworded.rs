//! Replaying a journal that another build recorded, perhaps with other wording.
//!
//! A plan's digest covers the descriptions of its steps, so the same plan has another digest after
//! they are reworded. Recorded inputs still name the old digest, and the engine would not recognise
//! them. `PlanDigests` pairs each recorded digest with the plan that the replay made in its place.

use std::collections::BTreeMap;

use quorate_model::Digest;
use quorate_model::request::OperatorRequest;

use crate::{Engine, Input, Snapshot};

/// Recorded plan digests, and the digests that the same plans have in the replay.
#[derive(Debug, Default)]
pub(super) struct PlanDigests(BTreeMap<Digest, Digest>);

impl PlanDigests {
    /// Plans in a checkpoint keep their recorded digests.
    pub(super) fn from_checkpoint(engine: &Engine) -> Self {
        let snapshot = engine.snapshot();
        let known = snapshot.ended.iter().chain(current(snapshot));
        Self(known.map(|digest| (digest.clone(), digest.clone())).collect())
    }

    /// Rewrites the digest that `input` names. A digest seen for the first time stands for the
    /// engine's current plan, unless there is none or that plan is already paired.
    pub(super) fn translate(&mut self, input: &mut Input, engine: &Engine) {
        let Some(recorded) = named_plan(input) else { return };
        if !self.0.contains_key(recorded) {
            let is_unpaired = |plan: &&Digest| !self.0.values().any(|paired| paired == *plan);
            let replayed = current(engine.snapshot()).filter(is_unpaired).unwrap_or(recorded);
            self.0.insert(recorded.clone(), replayed.clone());
        }
        *recorded = self.0[&*recorded].clone();
    }
}

fn current(snapshot: &Snapshot) -> Option<&Digest> {
    let running = snapshot.run.as_ref().map(|run| &run.digest);
    running.or(snapshot.pending.as_ref().map(|pending| &pending.digest))
}

fn named_plan(input: &mut Input) -> Option<&mut Digest> {
    match input {
        Input::Report(report) => report.armed.as_mut().map(|armed| &mut armed.plan),
        Input::Authorized { plan, .. }
        | Input::Deadline { plan, .. }
        | Input::Operator {
            instruction:
                OperatorRequest::Execute { plan, .. } | OperatorRequest::Dismiss { plan, .. },
            ..
        } => Some(plan),
        _ => None,
    }
}
