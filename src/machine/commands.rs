//! Commands from the plane. Each is refused if the cluster state that it was made for has changed.

use quorate_model::command::Instruction;
use quorate_model::observation::ArmedStage;
use quorate_model::plan::{Approval, Plan, PlanKind};
use quorate_model::unlogged::Transfer;
use quorate_model::{Digest, Epoch, Timestamp};

use crate::lease_state::PLANNED_STOP_MAX;
use crate::{Attempt, Effect, Goal, LeaseState, Machine, Manner, Output, Reason};

impl Machine {
    /// Handles a command. `authority` is the caller's check of the signatures that the policy
    /// requires.
    pub fn receive_instruction(
        &mut self,
        now: Timestamp,
        instruction: Instruction,
        authority: Result<(), String>,
    ) -> (Output, Result<(), String>) {
        let mut outcome = Ok(());
        let output = self.process(now, |machine, output| {
            outcome = machine.execute_command(now, instruction, authority, output);
            if let Err(why) = &outcome {
                output.effects.push(Effect::Note(format!("refused a command: {why}")));
            }
        });
        (output, outcome)
    }

    fn execute_command(
        &mut self,
        now: Timestamp,
        instruction: Instruction,
        authority: Result<(), String>,
        output: &mut Output,
    ) -> Result<(), String> {
        match instruction {
            Instruction::History { .. } if self.committed_upgrade().is_some() => {}
            Instruction::Arm { .. }
            | Instruction::Demote { .. }
            | Instruction::Voters { .. }
            | Instruction::EndLease { .. }
            | Instruction::History { .. } => self.require_no_upgrade()?,
            _ => {}
        }
        match instruction {
            Instruction::BeginUpgrade { plan, .. } => {
                authority?;
                self.begin_upgrade(&plan, output)
            }
            Instruction::Upgrade { plan, step } => {
                self.upgrade_step(&plan, step, output);
                Ok(())
            }
            Instruction::Arm { plan, approvals, late_transfer } => {
                authority?;
                self.arm(now, plan, approvals, late_transfer, output)
            }
            Instruction::Demote { plan, .. } => {
                authority?;
                self.demote_for(now, &plan, output)
            }
            // The runtime passes these on to the routes.
            Instruction::Pause { plan, .. }
                if plan.kind == PlanKind::Diversion && plan.cluster == self.setup.cluster =>
            {
                authority
            }
            // Its signatures may have expired during the checks.
            Instruction::Pause { plan, .. } if self.has_accepted_upgrade(&plan) => Ok(()),
            Instruction::Pause { plan, .. } => authority.and_then(|()| self.fits(&plan)),
            Instruction::Unpause { .. }
            | Instruction::PauseForPeer { .. }
            | Instruction::Drain { .. } => Ok(()),
            Instruction::Backup { .. }
            | Instruction::Copy { .. }
            | Instruction::Restore { .. }
            | Instruction::CancelRestore { .. } => Err("this agent has no backups".into()),
            Instruction::BeginMaintenance { .. } | Instruction::Maintain { .. } => {
                Err("this agent changes no settings".into())
            }
            Instruction::Divert { .. } => Err("this agent has no links".into()),
            Instruction::Disarm { plan } => {
                let waits = self
                    .attempt
                    .as_ref()
                    .is_some_and(|a| a.is_waiting() && a.plan().is_some_and(|(_, d)| *d == plan));
                if waits {
                    self.abandon("cancelled by the control plane", output);
                }
                self.abandon_hand_over(now);
                Ok(())
            }
            Instruction::Voters { instruction, .. } => {
                authority?;
                self.accept_membership_change(now, instruction)
            }
            Instruction::Override { instruction, .. } => {
                authority?;
                self.remove_attested(now, &instruction, output)
            }
            Instruction::CommitAlone { instruction, .. } => {
                authority?;
                self.commit_alone(now, &instruction, output)
            }
            Instruction::History { instruction, .. } => {
                authority?;
                self.take_history(now, &instruction, output)
            }
            Instruction::Shift { plan, .. } => {
                authority?;
                self.take_shares(&plan, output)
            }
            Instruction::EndLease { epoch } => {
                self.end_lease_on_request(now, epoch, authority, output)
            }
            // It needs no signature, because it only brings forward what the agent would do anyway.
            Instruction::ResumeNow => {
                self.found_reclaim = self.found_reclaim.map(|at| at.min(now));
                Ok(())
            }
            Instruction::Restart => self.restart_on_request(output),
            Instruction::Checkpoint => {
                if self.lease_state.held(now).is_none() {
                    return Err("this node is not the primary".into());
                }
                output.effects.push(Effect::Checkpoint);
                Ok(())
            }
            Instruction::Prove => {
                if self.lease_state.held(now).is_none() && self.serves().is_none() {
                    return Err("this node does not accept writes".into());
                }
                output.effects.push(Effect::Prove);
                Ok(())
            }
        }
    }

    /// Prepares to claim the lease for a plan.
    fn arm(
        &mut self,
        now: Timestamp,
        plan: Box<Plan>,
        approvals: Vec<Approval>,
        late_transfer: Option<Transfer>,
        output: &mut Output,
    ) -> Result<(), String> {
        let digest = plan.digest();
        if self.knows(&digest) {
            return Ok(());
        }
        self.fits(&plan)?;
        self.check_lag_limits(&plan, &plan.loss)?;
        if plan.to != self.setup.me {
            return Err(format!(
                "the plan's candidate is {:?}, but this node is {:?}",
                plan.to, self.setup.me
            ));
        }
        if !matches!(self.lease_state, LeaseState::None) {
            return Err("this node holds the lease".into());
        }
        if let Some(attempt) = &self.attempt
            && !attempt.is_waiting()
        {
            return Err(format!("busy: {}", attempt.describe()));
        }
        if !self.resource.has_data {
            return Err("this node has no database".into());
        }
        if let Some(fault) = self.data_fault() {
            return Err(fault.to_string());
        }
        output.effects.push(Effect::Note(format!("prepared for plan {}", digest.short())));
        if matches!(self.goal, Goal::Stopped(_)) || plan.kind == PlanKind::Resume {
            self.cut(output);
        }
        let transfer = plan.unlogged.clone().or(late_transfer);
        let reason = Reason::Armed { plan, digest, approvals };
        self.attempt = Some(Attempt::new(now, reason, Epoch(0)).moving(transfer));
        output.effects.push(Effect::Report);
        Ok(())
    }

    /// Stops or hands over the primary for a plan.
    fn demote_for(
        &mut self,
        now: Timestamp,
        plan: &Plan,
        output: &mut Output,
    ) -> Result<(), String> {
        let done = self
            .record()
            .released
            .iter()
            .any(|r| r.epoch == plan.epoch && r.holder == self.setup.me);
        // A release is forgotten once the successor is promoted.
        let has_successor = self
            .record()
            .last_won()
            .is_some_and(|won| won.epoch > plan.epoch && won.holder == plan.to);
        if done || has_successor && plan.to != self.setup.me {
            return Ok(());
        }
        self.fits(plan)?;
        let digest = plan.digest();
        if let Some((_, why)) = self.cancelled.as_ref().filter(|(plan, _)| *plan == digest) {
            return Err(why.clone());
        }
        let LeaseState::Holding { stopping, promoted, .. } = &mut self.lease_state else {
            return Err("this node is not the primary".into());
        };
        if stopping.is_some() {
            return Ok(());
        }
        if plan.from.as_ref() != Some(&self.setup.me) || promoted.is_none() {
            return Err("the plan demotes another node".into());
        }
        *stopping = Some((digest, now + PLANNED_STOP_MAX));
        self.is_hand_over_abandoned = false;
        self.is_unlogged_loss_accepted =
            plan.accepted_losses.contains(&quorate_model::avoidable_loss::LossKind::UnloggedTables);
        let record = self.voter.begin_hand_over(plan.epoch);
        Self::persist(output, Some(record));
        self.attempt = None;
        let goal = if self.setup.database.demotes_in_place || self.setup.database.has_companion {
            Goal::HandOver { successor: plan.to.node.clone() }
        } else {
            Goal::Stopped(Manner::Graceful)
        };
        // Only a failure from now on cancels the hand-over.
        self.resource.failure.clear();
        self.set_goal(goal, output);
        output.effects.push(Effect::Report);
        Ok(())
    }

    fn end_lease_on_request(
        &mut self,
        now: Timestamp,
        epoch: Epoch,
        authority: Result<(), String>,
        output: &mut Output,
    ) -> Result<(), String> {
        if matches!(self.lease_state, LeaseState::Ending { epoch: ending, .. } if ending == epoch) {
            return Ok(());
        }
        authority?;
        let holder = self.lease_state.held(now).filter(|holder| holder.epoch() == epoch);
        let holder = holder.ok_or_else(|| format!("this node is not primary in epoch {epoch}"))?;
        // The plane may have assessed the loss before this warning.
        if let Some(why) = &holder.durability_warning().why {
            return Err(format!("the data loss of a failover is unknown: {why}"));
        }
        self.end(epoch, "the data volume is frozen", output);
        Ok(())
    }

    fn restart_on_request(&mut self, output: &mut Output) -> Result<(), String> {
        if !matches!(self.lease_state, LeaseState::None) {
            return Err("this node is the primary: switch over first".into());
        }
        if self.attempt.is_some() {
            return Err("busy: this node is about to become primary".into());
        }
        if !matches!(self.goal, Goal::Standby { upstream: Some(_), .. }) {
            return Err("this node is not a standby with an upstream".into());
        }
        output.effects.push(Effect::Restart);
        Ok(())
    }

    /// Marks the armed plan as done once this node holds the lease and its promotion has completed.
    pub fn note_done(&mut self) {
        if let (Some(armed), LeaseState::Holding { promoted: Some(_), .. }) =
            (&mut self.last_armed, &self.lease_state)
            && armed.stage == ArmedStage::Promoting
        {
            armed.stage = ArmedStage::Done;
        }
    }

    fn knows(&self, digest: &Digest) -> bool {
        let armed = self.attempt.as_ref().and_then(Attempt::plan).is_some_and(|(_, d)| d == digest);
        armed
            || self
                .last_armed
                .as_ref()
                .is_some_and(|a| a.plan == *digest && a.stage != ArmedStage::Abandoned)
    }

    /// Checks that the plan was made for this cluster, epoch and lease holder.
    fn fits(&self, plan: &Plan) -> Result<(), String> {
        let record = self.voter.record();
        if plan.cluster != self.setup.cluster {
            return Err(format!("the plan is for cluster {}", plan.cluster));
        }
        if !plan.kind.is_role_change() {
            return Err(format!("this {} does not authorise a role change", plan.kind.word()));
        }
        // Only a newer winner invalidates a plan; a failed claim does not.
        let (epoch, holder) = match record.last_won() {
            Some(won) => (won.epoch, Some(&won.holder)),
            None => (record.epoch, record.holder.as_ref()),
        };
        // This node's own vote is enough if it never learned that the epoch was won.
        let voted = (record.epoch, record.holder.as_ref()) == (plan.epoch, plan.from.as_ref());
        let (epoch, holder) =
            if voted { (record.epoch, record.holder.as_ref()) } else { (epoch, holder) };
        if epoch != plan.epoch {
            return Err(format!(
                "the plan is out of date: it was made in epoch {}, but the last won epoch on this \
                 node is {epoch}",
                plan.epoch
            ));
        }
        if holder != plan.from.as_ref() {
            return Err(format!(
                "the plan is out of date: it demotes {:?}, but this node has {holder:?} as lease \
                 holder",
                plan.from
            ));
        }
        Ok(())
    }
}
