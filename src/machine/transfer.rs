//! A candidate fetches the unlogged tables of the former primary before it claims an epoch. So a failure
//! uses up no epoch, and the former primary, which waits meanwhile, can resume as after any other stop.

use quorate_model::unlogged::Transfer;
use quorate_model::{Digest, NodeId, Timestamp};

use crate::attempt::{Attempt, Stage};
use crate::{Effect, LeaseState, Machine, Output};

/// The transfer that the runtime is to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transferring {
    pub plan: Digest,
    pub from: NodeId,
    /// Whether it is worth trying again after an interruption.
    pub is_required: bool,
    pub(super) until: Timestamp,
}

/// How a transfer has ended, unless it has ended the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transferred {
    Files,
    /// The tables were empty, or the former primary has crashed.
    Nothing,
}

/// What the next promotion does about another node's unlogged tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Restore {
    #[default]
    Unplanned,
    /// It restores those that arrive.
    Expected,
    /// It fails unless it restores them.
    Required,
}

impl Attempt {
    pub(super) fn moving(mut self, transfer: Option<Transfer>) -> Self {
        self.transfer = transfer;
        self
    }

    /// A former primary that is only cut off still has the rows, so the plane has to decide whether it is lost.
    pub(super) fn lacks_required_transfer(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.is_required)
            && self.transferred.is_none()
    }

    pub(super) fn restore(&self) -> Restore {
        match &self.transfer {
            Some(transfer)
                if transfer.is_required && self.transferred == Some(Transferred::Files) =>
            {
                Restore::Required
            }
            Some(_) => Restore::Expected,
            None => Restore::Unplanned,
        }
    }
}

impl Machine {
    pub fn transfer(&self) -> Option<&Transferring> {
        match &self.attempt.as_ref()?.stage {
            Stage::Transferring(transfer) => Some(transfer),
            _ => None,
        }
    }

    pub fn is_unlogged_loss_accepted(&self) -> bool {
        self.is_unlogged_loss_accepted
    }

    pub fn restore(&self) -> Restore {
        match (&self.lease_state, &self.attempt) {
            (LeaseState::Holding { promoted: None, .. }, _) => self.restore,
            (_, Some(attempt)) => attempt.restore(),
            (_, None) => Restore::Unplanned,
        }
    }

    /// Begins the plan's transfer if it is due, and returns whether it has. A primary that has not
    /// released its lease may still run, and is not asked.
    pub(super) fn begin_transfer(&mut self, now: Timestamp, output: &mut Output) -> bool {
        let Some(attempt) = self.attempt.as_mut().filter(|it| it.transferred.is_none()) else {
            return false;
        };
        let Some((plan, digest)) = attempt.plan() else { return false };
        let (Some(terms), Some(from)) = (&attempt.transfer, &plan.from) else { return false };
        if self.voter.record().released_by(plan.epoch, from).is_none() {
            return false;
        }
        attempt.stage = Stage::Transferring(Transferring {
            plan: digest.clone(),
            from: from.node.clone(),
            is_required: terms.is_required,
            until: now + terms.limit,
        });
        output.effects.extend([Effect::Note(attempt.describe()), Effect::Report]);
        true
    }

    pub(super) fn advance_transfer(&mut self, now: Timestamp, output: &mut Output) {
        if self.transfer().is_some_and(|transfer| now >= transfer.until) {
            self.end_transfer(now, Err("the time limit has passed".into()), output);
            self.advance_attempt(now, output);
        }
    }

    /// Handles the result of the transfer for `plan`.
    pub fn transferred(
        &mut self,
        now: Timestamp,
        plan: &Digest,
        result: Result<Transferred, String>,
    ) -> Output {
        self.process(now, |machine, output| {
            if machine.transfer().is_some_and(|transfer| transfer.plan == *plan) {
                machine.end_transfer(now, result, output);
            }
        })
    }

    fn end_transfer(
        &mut self,
        now: Timestamp,
        result: Result<Transferred, String>,
        output: &mut Output,
    ) {
        let Some(Transferring { from, is_required, .. }) = self.transfer() else { return };
        let (transferred, note) = match result {
            Ok(Transferred::Files) => (Transferred::Files, "fetched the unlogged tables".into()),
            Ok(Transferred::Nothing) => {
                (Transferred::Nothing, format!("{from} has no rows of unlogged tables"))
            }
            Err(why) => {
                let why = format!("cannot fetch the unlogged tables from {from}: {why}");
                if *is_required {
                    return self.abandon(&why, output);
                }
                (Transferred::Nothing, why)
            }
        };
        output.effects.push(Effect::Note(note));
        if let Some(attempt) = &mut self.attempt {
            attempt.transferred = Some(transferred);
            attempt.stage = Stage::Asking { next: now, answers: Default::default() };
        }
    }

    /// Keeps this former primary from resuming while its successor fetches from it.
    pub fn note_sending(&mut self, now: Timestamp) {
        if !self.is_hand_over_abandoned {
            self.found_reclaim =
                self.found_reclaim.map(|at| at.max(now + self.setup.reclaim_after));
        }
    }

    /// If this node has begun to step down for a switchover, it resumes as soon as its server has stopped.
    pub(super) fn abandon_hand_over(&mut self, now: Timestamp) {
        if self.is_handing_over() {
            self.is_hand_over_abandoned = true;
            self.found_reclaim = self.found_reclaim.map(|at| at.min(now));
        }
    }
}
