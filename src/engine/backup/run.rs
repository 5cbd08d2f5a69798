//! Follows a restore through the agents' reports. Once its target is fenced, the agents finish it without
//! the plane.

use crate::engine::decision::DecisionBuilder;
use crate::engine::execution::run::step_id;
use crate::engine::execution::steps::StepStatus;
use crate::engine::{Engine, Run, Verdict};
use crate::model::command::{Command, Order};
use crate::model::observation::{NodeReport, ResourceState};
use crate::model::plan::StepKind;
use crate::model::restore::{RestoreReport, RestoreStage, RestoreStep};
use crate::model::words::{Part, PartName, Progress, joined};
use crate::model::{Digest, NodeId};

impl Engine {
    fn restore_report(&self, node: &NodeId) -> Option<&RestoreReport> {
        self.report(node)?.backup.as_ref()?.restore.as_ref()
    }

    /// A node's last reported stage in this plan.
    pub(crate) fn restore_stage(&self, node: &NodeId, plan: &Digest) -> Option<RestoreStage> {
        self.restore_report(node).filter(|report| report.plan == *plan).map(|report| report.stage)
    }

    fn restore_details(&self, node: &NodeId) -> String {
        self.restore_report(node).map(|report| report.details.clone()).unwrap_or_default()
    }

    pub(crate) fn restore_step(&self, run: &Run, kind: StepKind) -> StepStatus {
        let (to, say) = (&run.plan.to.node, |said: String| Progress::Doing { said });
        let stage = |node: &NodeId| self.restore_stage(node, &run.digest);
        let before =
            |least| Vec::from_iter(self.nodes.keys().filter(|node| stage(node) < Some(least)));
        let has_failed = |node: &&NodeId| {
            stage(node) == Some(RestoreStage::Failed) && (kind < StepKind::Fence || *node == to)
        };
        if let Some(node) = self.nodes.keys().find(has_failed) {
            return StepStatus::Failed(say(format!("{node}: {}", self.restore_details(node))));
        }
        // Ending the plan lets a failover happen.
        let is_gone = self.nodes.get(to).is_none_or(|node| node.verdict == Verdict::Failed)
            && !self.has_fresh_report(to);
        if kind < StepKind::Fence && is_gone {
            return StepStatus::Failed(say(format!("{to} has failed")));
        }
        let until_none = |waiting: Vec<&NodeId>, done: String| match waiting.is_empty() {
            true => StepStatus::Done(say(done)),
            false => StepStatus::Running(say(format!("waiting for {}", joined(waiting, ", ")))),
        };
        let primary =
            self.won(run).filter(|report| report.resource.state == ResourceState::Primary);
        match (kind, primary) {
            (StepKind::Check, _) => {
                until_none(before(RestoreStage::Checked), "every node is ready".into())
            }
            (StepKind::Recover, _) if stage(to) < Some(RestoreStage::Recovered) => {
                StepStatus::Running(say(self.restore_details(to)))
            }
            // The old cluster is not stopped while a node is away, since the new one could not start.
            (StepKind::Recover, _) => until_none(
                self.nodes.keys().filter(|node| !self.has_fresh_report(node)).collect(),
                self.restore_details(to),
            ),
            (StepKind::Fence, _) => until_none(
                before(RestoreStage::Fenced),
                format!("every server is stopped; {}", self.restore_details(to)),
            ),
            (StepKind::Route, _) => self.route_step(run),
            (_, None) => StepStatus::Running(say(format!("{to} is not primary yet"))),
            (StepKind::Promote, Some(report)) => StepStatus::Done(say(format!(
                "primary on timeline {}",
                report.resource.position.timeline
            ))),
            (StepKind::Follow, Some(report)) => {
                let streaming = report
                    .resource
                    .standbys
                    .iter()
                    .filter(|standby| standby.streams() && self.is_data(&standby.node));
                let nodes: Vec<NodeId> = streaming.map(|standby| standby.node.clone()).collect();
                match report.holding.as_ref().is_some_and(|holding| nodes.len() >= holding.sync.k) {
                    true if nodes.is_empty() => StepStatus::Done(Progress::NotNeeded),
                    true => StepStatus::Done(Progress::Stream { nodes }),
                    false => StepStatus::Running(say("the standbys are being cloned".into())),
                }
            }
            (_, Some(report)) => match self.proof_of(run, report) {
                Some(proof) => StepStatus::Done(Progress::Proved { proof }),
                None => StepStatus::Running(say("waiting for the test write".into())),
            },
        }
    }

    /// Sends a step to the nodes that are ready for it. The target is fenced first, because it may find
    /// that it cannot go on.
    pub(crate) fn send_restore_commands(
        &self,
        making: &mut DecisionBuilder,
        run: &Run,
        kind: StepKind,
    ) {
        let to = &run.plan.to.node;
        let has_begun = self.restore_stage(to, &run.digest) >= Some(RestoreStage::Stopping);
        for node in self.nodes.keys() {
            let step = match (kind, self.restore_stage(node, &run.digest)) {
                (StepKind::Check, None) => RestoreStep::Check,
                (StepKind::Recover, Some(RestoreStage::Checked)) if node == to => {
                    RestoreStep::Recover
                }
                (StepKind::Fence, Some(RestoreStage::Recovered)) => RestoreStep::Fence,
                (StepKind::Fence, Some(RestoreStage::Checked)) if has_begun => RestoreStep::Fence,
                _ => continue,
            };
            let order = Order::Restore {
                plan: Box::new(run.plan.clone()),
                approvals: run.approvals.clone(),
                step,
            };
            making.repeat(
                node.clone(),
                Command { id: format!("{}/{}", step_id(run, kind), run.attempts), order },
            );
        }
    }

    /// Has the agents discard a restore that was aborted.
    pub(crate) fn cancel_restores(&self, making: &mut DecisionBuilder) {
        let aborted = self.durable.last_run.as_ref().filter(|run| run.body.restore.is_some());
        let Some(run) =
            aborted.filter(|run| run.outcome == Some(crate::model::view::Outcome::Aborted))
        else {
            return;
        };
        for node in self.nodes.keys().filter(|node| self.has_fresh_report(node)) {
            if self.restore_stage(node, &run.plan).is_some_and(|stage| {
                (RestoreStage::Checking..RestoreStage::Stopping).contains(&stage)
            }) {
                let id = format!(
                    "{}/{}/cancel/{}",
                    self.cluster.cluster_id,
                    self.durable.epoch,
                    run.plan.short()
                );
                making.repeat(
                    node.clone(),
                    Command { id, order: Order::CancelRestore { plan: run.plan.clone() } },
                );
            }
        }
    }

    pub(crate) fn restore_proof(&self, run: &Run, report: &NodeReport) -> Vec<Part> {
        let recovered = run
            .steps
            .iter()
            .find(|step| step.kind == StepKind::Recover)
            .map(|step| step.found.clone());
        let mut parts = self.verify_role();
        parts.retain(|(name, ..)| {
            matches!(name, PartName::Consistency | PartName::Quorum | PartName::Freshness)
        });
        parts.push((
            PartName::Loss,
            true,
            format!("as approved: {}", recovered.unwrap_or_default()),
        ));
        parts.extend(self.proof_of(run, report).map(|written| written.part(true)));
        parts
    }
}
