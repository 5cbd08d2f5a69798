//! A switchover that the cluster's tool carries out. The request is sent once, and the outcome is read
//! from the cluster's state, never from the tool's reply.

mod plan;

use quorate_model::plan::{Plan, StepKind};
use quorate_model::state::Verdict;
use quorate_model::supervised::{Attempt, Tool};
use quorate_model::view::{Outcome, StepState};
use quorate_model::wording::{Basis, Begun, Moved, PartName, Progress};
use quorate_model::{Span, Timestamp, rules};

use super::lease_change::LeaseChange;
use super::{Ending, Procedure, StepStatus, Verification};
use crate::decision::DecisionBuilder;
use crate::handlers::{Planner, Runner};
use crate::planning::footprint::Footprint;
use crate::planning::plans::{NoPlan, PlanRequest};
use crate::{Effect, Run};

pub(super) struct SupervisedSwitchover(pub(super) Tool);

impl Procedure for SupervisedSwitchover {
    fn draft(&self, planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        plan::draft_supervised(planner, request, self.0)
    }

    fn footprint(&self, planner: &Planner<'_>, plan: &Plan) -> Footprint {
        LeaseChange.footprint(planner, plan)
    }

    fn summary(&self, plan: &Plan) -> String {
        LeaseChange.summary(plan)
    }

    fn changes(&self, planner: &Planner<'_>, plan: &Plan) -> Vec<Moved> {
        let changed = |what: String| vec![Moved::Supervisor { what }];
        let Some(observation) = planner.observation() else {
            return changed(planner.state_why.to_string());
        };
        if plan.supervised.as_ref() != Some(&observation.preconditions(&plan.to.node)) {
            return changed("the leader, the members or their settings have changed".into());
        }
        let failing =
            planner.supervised_constraints(observation).into_iter().filter(|check| !check.passed);
        let mut moved: Vec<Moved> = failing.map(|now| Moved::Constraint { now }).collect();
        match planner.supervised_candidates(observation).iter().find(|c| c.node == plan.to.node) {
            Some(target) => {
                moved.extend(target.failing().map(|check| plan.moved(&target.node, check)))
            }
            None => moved.push(Moved::Gone { node: plan.to.node.clone() }),
        }
        moved
    }

    fn failed_since(&self, planner: &Planner<'_>, _: &Plan) -> Timestamp {
        // The tool handles failures, so every plan is a planned one.
        planner.now
    }

    fn start(&self, runner: &mut Runner<'_>, decision: &mut DecisionBuilder, run: &Run) {
        let Self(tool) = *self;
        let Run { plan, digest, .. } = run.clone();
        let text =
            format!("{} is asked to make {} the {}", tool.name(), plan.to.node, tool.leader());
        runner.evidence().note(
            decision,
            rules::COMMANDED,
            "plane",
            "command",
            text,
            serde_json::json!({"plan": digest}),
        );
        runner.supervision.sent = Some((digest, None));
        decision.effect(Effect::SwitchOver(Box::new(plan)));
    }

    fn superseded(&self, planner: &Planner<'_>, run: &Run) -> Option<Ending> {
        let Self(tool) = *self;
        let holder = planner.durable.holder.as_ref()?;
        match attempt(planner, run) {
            Some(None) => None,
            Some(Some(Attempt::Refused(why))) => {
                Some(Ending::new(rules::ABANDONED, Outcome::Aborted, why.clone()))
            }
            _ if *holder == run.plan.to => None,
            _ if planner.durable.epoch == run.plan.epoch
                && (!is_standby_cluster(planner) || run.plan.from.as_ref() == Some(holder)) =>
            {
                None
            }
            _ => {
                let why =
                    format!("{} made {} the {} instead", tool.name(), holder.node, tool.leader());
                Some(Ending::new(rules::OVERTAKEN, Outcome::Unknown, why))
            }
        }
    }

    fn step_status(&self, planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus {
        let Self(tool) = *self;
        let doing = |message: String| Progress::Doing { reported: message };
        let Some(observation) = planner.observation() else {
            return StepStatus::Running(doing(planner.state_why.to_string()));
        };
        let to = &run.plan.to.node;
        let name = tool.name();
        let leads = observation.leading().is_some_and(|leader| {
            leader.node == *to
                && !leader.verdict.is_suspect_or_failed()
                && leader.verdict != Verdict::Unknown
        });
        let others = observation.servers.iter().filter(|server| server.node != *to);
        let following: Vec<_> =
            others.filter(|s| s.verdict == Verdict::Healthy).map(|s| s.node.clone()).collect();
        match (kind, attempt(planner, run)) {
            (StepKind::Promote, Some(None)) => {
                StepStatus::Running(doing(format!("waiting for {name}")))
            }
            (StepKind::Promote, _)
                if leads && (observation.is_standby || observation.epoch > run.plan.epoch.0) =>
            {
                StepStatus::Done(doing(format!(
                    "{} in {} {}",
                    tool.leader(),
                    tool.epoch(),
                    observation.epoch
                )))
            }
            (StepKind::Promote, Some(Some(Attempt::Unknown(why)))) => {
                StepStatus::Running(doing(format!("outcome unknown: {why}")))
            }
            (StepKind::Promote, _) => {
                StepStatus::Running(doing(format!("{name} does not name {to} yet")))
            }
            (StepKind::Follow, _) if following.is_empty() => {
                StepStatus::Running(doing("no other member is healthy yet".into()))
            }
            (StepKind::Follow, _) => StepStatus::Done(Progress::Stream { nodes: following }),
            _ if leads && observation.votes >= observation.quorum => {
                StepStatus::Done(doing(format!("{to} is the {}", tool.leader())))
            }
            _ => StepStatus::Running(doing(planner.state_why.to_string())),
        }
    }

    fn replay_left(&self, _: &Planner<'_>, _: &Run) -> Option<u64> {
        None
    }

    fn send_commands(&self, _: &mut Runner<'_>, _: &mut DecisionBuilder, _: &mut Run, _: StepKind) {
    }

    fn outcome_of_failure(&self, planner: &Planner<'_>, run: &Run, kind: StepKind) -> Outcome {
        LeaseChange.outcome_of_failure(planner, run, kind)
    }

    fn outcome_of_timeout(&self, kind: StepKind) -> Outcome {
        LeaseChange.outcome_of_timeout(kind)
    }

    fn aborts_on_refusal(&self, _: &Planner<'_>, _: &Run) -> bool {
        false
    }

    fn irreversible_action(&self, _: &Planner<'_>, run: &Run) -> Option<Begun> {
        Some(Begun::Stop { node: run.plan.demoted().unwrap_or(&run.plan.to.node).clone() })
    }

    fn has_interrupted(&self, _: &Planner<'_>, _: &Run) -> bool {
        false
    }

    fn acting_time(&self, planner: &Planner<'_>, run: &Run) -> Span {
        planner.now.since(run.since)
    }

    fn verify(&self, planner: &Planner<'_>, run: &Run) -> Result<Verification, String> {
        let Self(tool) = *self;
        let promoting =
            run.steps.iter().find(|step| step.state == StepState::Done).and_then(|step| step.took);
        let (took, proved) = match attempt(planner, run) {
            Some(Some(Attempt::Made { took, loss })) => (*took, loss.clone()),
            _ => (promoting.unwrap_or_default(), None),
        };
        let loss = match tool {
            Tool::Sentinel | Tool::RedisCluster => {
                proved.unwrap_or_else(|| Basis::NoFinalOffset.unknown())
            }
            Tool::Patroni | Tool::Etcd | Tool::Postgres => run.plan.loss.clone(),
        };
        let mut parts = planner.verify_supervised(tool);
        // A second election in between may have lost what the first one kept.
        let expected =
            if is_standby_cluster(planner) { run.plan.epoch } else { run.plan.epoch.next() };
        if tool == Tool::Patroni && planner.durable.epoch != expected {
            let found =
                format!("the timeline went from {} to {}", run.plan.epoch, planner.durable.epoch);
            parts.push((PartName::Consistency, false, found));
        }
        if tool != Tool::Patroni {
            parts.push((PartName::Loss, loss.within(0), loss.short()));
        }
        Ok(Verification { outage: took, loss: Some(loss), parts })
    }

    fn finish(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &Run,
        ending: &Ending,
    ) {
        // If the request has no known result, its temporary settings have to be restored.
        let has_ended = matches!(
            attempt(&runner.planner(), run),
            Some(Some(Attempt::Refused(_) | Attempt::Made { .. }))
        );
        if let Some(before) =
            run.plan.supervised.as_ref().filter(|p| !has_ended && !p.restore.is_empty())
        {
            decision.effect(Effect::Restore(before.restore.clone()));
        }
        LeaseChange.finish(runner, decision, run, ending);
    }
}

/// The result of this run's request: `None` if this process has not sent it.
fn attempt<'a>(planner: &Planner<'a>, run: &Run) -> Option<Option<&'a Attempt>> {
    let (plan, result) = planner.supervision.sent.as_ref()?;
    (*plan == run.digest).then_some(result.as_ref())
}

fn is_standby_cluster(planner: &Planner<'_>) -> bool {
    planner.observation().is_some_and(|observation| observation.is_standby)
}
