//! The main loop's part in backups and restores.
//!
//! To be fenced, a node stops its server and restarts its agent with new votes and a new identity. It then
//! exchanges only hellos until every peer reports the same, so the old cluster and the new one never meet.

use std::collections::BTreeSet;

use quorate_model::command::Instruction;
use quorate_model::observation::NodeReport;
use quorate_model::plan::{Plan, PlanKind};
use quorate_model::restore::{RestoreStage, RestoreStep};
use quorate_model::{Epoch, NodeId};
use quorate_os as os;
use quorate_postgres::backup::marker::Marker;
use quorate_postgres::backup::{Backups, switch};

use super::Agent;
use super::shutdown::Leaving;

pub(super) struct Restoring {
    pub(super) backups: Backups,
    /// The peers that have left the old cluster.
    pub(super) fenced: BTreeSet<NodeId>,
}

impl Agent {
    /// Whether this node belongs to neither cluster.
    pub(super) fn is_isolated(&self) -> bool {
        self.restoring.backups.stage() == Some(RestoreStage::Fenced)
    }

    /// `None` if the command concerns neither backups nor restores.
    pub(super) fn backup_command(
        &mut self,
        id: &str,
        instruction: &Instruction,
        authority: &Result<(), String>,
    ) -> Option<Result<(), String>> {
        let backups = &self.restoring.backups;
        Some(match instruction {
            Instruction::Backup { .. }
            | Instruction::Copy { to_time: Some(_) }
            | Instruction::Restore { .. }
                if self.config.cluster.backup.is_none() =>
            {
                Err("this node's cluster.yaml has no backup section".into())
            }
            Instruction::Copy { to_time } => {
                backups.want_copy(id, *to_time);
                Ok(())
            }
            Instruction::Backup { task } => {
                backups.busy().map(|busy| Err(format!("busy with {busy}"))).unwrap_or_else(|| {
                    backups.run_task(id.to_owned(), *task);
                    Ok(())
                })
            }
            Instruction::Restore { plan, step, .. } => self.restore_step(plan, *step, authority),
            Instruction::CancelRestore { plan } => match backups
                .marker()
                .filter(|marker| marker.plan == *plan && marker.stage < RestoreStage::Stopping)
            {
                Some(marker) => {
                    backups.advance(&self.config, marker.at(RestoreStage::Failed, "cancelled"))
                }
                None => Ok(()),
            },
            _ => return None,
        })
    }

    fn restore_step(
        &mut self,
        plan: &Plan,
        step: RestoreStep,
        authority: &Result<(), String>,
    ) -> Result<(), String> {
        let backups = &self.restoring.backups;
        let digest = plan.digest();
        let Some(marker) = backups.marker().filter(|marker| marker.plan == digest) else {
            authority.clone()?;
            let is_restore = plan.kind == PlanKind::Restore
                && plan.accept_unknown_loss
                && plan.cluster == self.setup.cluster;
            let restore = plan
                .restore
                .clone()
                .filter(|restore| is_restore && restore.members.contains(&self.setup.me));
            let restore = restore.ok_or("the plan is not a restore of this member's cluster")?;
            if matches!(backups.stage(), Some(RestoreStage::Stopping | RestoreStage::Fenced)) {
                return Err("an earlier restore is fencing this node".into());
            }
            if self.beside.is_some()
                || self
                    .config
                    .cluster
                    .nodes
                    .iter()
                    .any(|node| restore.members.iter().all(|member| member.node != node.node_id))
            {
                return Err("this node is not adopted yet, or its cluster.yaml lists other nodes than the plane's".into());
            }
            let is_target = plan.to == self.setup.me;
            let floor = Epoch(restore.new_timeline.into());
            return backups.advance(
                &self.config,
                Marker {
                    plan: digest,
                    restore,
                    is_target,
                    stage: RestoreStage::Checking,
                    details: String::new(),
                    floor,
                },
            );
        };
        match (step, marker.stage, marker.is_target) {
            (RestoreStep::Recover, RestoreStage::Checked, true) => backups.advance(
                &self.config,
                marker.at(RestoreStage::Recovering, "restoring the backup and replaying WAL"),
            ),
            (RestoreStep::Fence, RestoreStage::Recovered, true) => {
                let why =
                    if self.machine.record().epoch >= Epoch(marker.restore.new_timeline.into()) {
                        "the old cluster has used the timeline of the recovery meanwhile"
                    } else if !switch::has_recovered_data(&self.config) {
                        "the recovered directory is gone"
                    } else {
                        return self.begin_fence(&marker);
                    };
                backups.advance(&self.config, marker.at(RestoreStage::Failed, why))
            }
            (RestoreStep::Fence, RestoreStage::Checked, false) => self.begin_fence(&marker),
            // A repeated command.
            _ => Ok(()),
        }
    }

    fn begin_fence(&mut self, marker: &Marker) -> Result<(), String> {
        let record = self.machine.record();
        let floor = marker.floor.max(record.epoch).max(record.taken);
        self.restoring
            .backups
            .advance(&self.config, Marker { floor, ..marker.at(RestoreStage::Stopping, "") })?;
        self.leaving = Some(Leaving::begin("the cluster is being restored"));
        let output = self.machine.leave(os::now());
        self.perform(output);
        Ok(())
    }

    /// Follows a peer that is fenced, and joins the new cluster once all are.
    pub(super) fn follow_restore(&mut self, report: Option<&NodeReport>) {
        use RestoreStage::{Checked, Fenced, Joined};
        let is_open = matches!(self.restoring.backups.stage(), Some(Checked | Fenced));
        let Some(marker) = is_open.then(|| self.restoring.backups.marker()).flatten() else {
            return;
        };
        let is_fenced = |report: &&NodeReport| {
            let restore = report.backup.as_ref().and_then(|backup| backup.restore.as_ref());
            restore.is_some_and(|restore| restore.plan == marker.plan && restore.stage >= Fenced)
        };
        self.restoring
            .fenced
            .extend(report.filter(is_fenced).map(|report| report.member.node.clone()));
        let result = match marker.stage {
            Checked if !marker.is_target && report.filter(is_fenced).is_some() => {
                self.begin_fence(&marker)
            }
            Fenced
                if self.config.routes.keys().all(|peer| self.restoring.fenced.contains(peer)) =>
            {
                self.restoring.backups.advance(&self.config, marker.at(Joined, &marker.details))
            }
            _ => Ok(()),
        };
        if let Err(why) = result {
            tracing::error!("{why}");
        }
    }
}
