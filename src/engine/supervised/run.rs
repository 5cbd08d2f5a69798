//! Follows a switchover that the tool carries out. The request is sent once, and the outcome is read
//! from the cluster's state, never from the tool's reply.

use crate::engine::decision::DecisionBuilder;
use crate::engine::execution::steps::StepStatus;
use crate::engine::{Effect, Engine, Run, rules};
use crate::model::Span;
use crate::model::loss::LossAccount;
use crate::model::plan::StepKind;
use crate::model::supervised::{Attempt, Tool};
use crate::model::view::{Outcome, StepState, Verdict};
use crate::model::words::{Basis, Part, PartName, Progress};

impl Engine {
    /// The result of this run's request: `None` if this process has not sent it.
    fn attempt(&self, run: &Run) -> Option<Option<&Attempt>> {
        let (plan, result) = self.supervision.sent.as_ref()?;
        (*plan == run.digest).then_some(result.as_ref())
    }

    fn is_standby_cluster(&self) -> bool {
        self.observation().is_some_and(|observation| observation.is_standby)
    }

    /// Sends the request when a run begins. A restarted plane does not, since it may have been sent.
    pub(crate) fn ask_supervisor(&mut self, making: &mut DecisionBuilder, tool: Tool) {
        let Some(Run { plan, digest, .. }) = self.durable.run.clone() else { return };
        let text =
            format!("{} is asked to make {} the {}", tool.name(), plan.to.node, tool.leader());
        self.note(
            making,
            rules::COMMANDED,
            "plane",
            "command",
            text,
            serde_json::json!({"plan": digest}),
        );
        self.supervision.sent = Some((digest, None));
        making.effect(Effect::SwitchOver(Box::new(plan)));
    }

    /// After a run whose request has no known result, has its temporary settings restored.
    pub(crate) fn clean_up_supervised(&self, making: &mut DecisionBuilder, run: &Run) {
        let has_ended =
            matches!(self.attempt(run), Some(Some(Attempt::Refused(_) | Attempt::Made { .. })));
        if let Some(before) =
            run.plan.supervised.as_ref().filter(|p| !has_ended && !p.restore.is_empty())
        {
            making.effect(Effect::Restore(before.restore.clone()));
        }
    }

    /// The outcome, if the run cannot succeed any more.
    pub(crate) fn supervised_run_over(
        &self,
        run: &Run,
        tool: Tool,
    ) -> Option<(u16, Outcome, String)> {
        let holder = self.durable.holder.as_ref()?;
        match self.attempt(run) {
            Some(None) => None,
            Some(Some(Attempt::Refused(why))) => {
                Some((rules::ABANDONED, Outcome::Aborted, why.clone()))
            }
            _ if *holder == run.plan.to => None,
            _ if self.durable.epoch == run.plan.epoch
                && (!self.is_standby_cluster() || run.plan.from.as_ref() == Some(holder)) =>
            {
                None
            }
            _ => {
                let why =
                    format!("{} made {} the {} instead", tool.name(), holder.node, tool.leader());
                Some((rules::OVERTAKEN, Outcome::Unknown, why))
            }
        }
    }

    pub(crate) fn supervised_step(&self, run: &Run, kind: StepKind, tool: Tool) -> StepStatus {
        let doing = |said: String| Progress::Doing { said };
        let Some(observation) = self.observation() else {
            return StepStatus::Running(doing(self.state_why.to_string()));
        };
        let (to, name) = (&run.plan.to.node, tool.name());
        let leads = observation.leading().is_some_and(|leader| {
            leader.node == *to
                && leader.verdict <= Verdict::Degraded
                && leader.verdict != Verdict::Unknown
        });
        let others = observation.servers.iter().filter(|server| server.node != *to);
        let following: Vec<_> =
            others.filter(|s| s.verdict == Verdict::Healthy).map(|s| s.node.clone()).collect();
        match (kind, self.attempt(run)) {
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
            _ => StepStatus::Running(doing(self.state_why.to_string())),
        }
    }

    /// The downtime, the data loss and the verification of a run whose steps have succeeded.
    pub(crate) fn supervised_result(
        &self,
        run: &Run,
        tool: Tool,
    ) -> (Span, LossAccount, Vec<Part>) {
        let promoting =
            run.steps.iter().find(|step| step.state == StepState::Done).and_then(|step| step.took);
        let (took, proved) = match self.attempt(run) {
            Some(Some(Attempt::Made { took, loss })) => (*took, loss.clone()),
            _ => (promoting.unwrap_or_default(), None),
        };
        let loss = match tool {
            Tool::Sentinel => proved.unwrap_or_else(|| Basis::NoFinalOffset.unknown()),
            Tool::Patroni | Tool::Etcd => run.plan.loss.clone(),
        };
        let mut parts = self.verify_supervised(tool);
        // A second election in between may have lost what the first one kept.
        let expected =
            if self.is_standby_cluster() { run.plan.epoch } else { run.plan.epoch.next() };
        if tool == Tool::Patroni && self.durable.epoch != expected {
            let found =
                format!("the timeline went from {} to {}", run.plan.epoch, self.durable.epoch);
            parts.push((PartName::Consistency, false, found));
        }
        if tool != Tool::Patroni {
            parts.push((PartName::Loss, loss.within(0), loss.short()));
        }
        (took, loss, parts)
    }

    pub(crate) fn verify_supervised(&self, tool: Tool) -> Vec<Part> {
        let Some(observation) = self.observation() else {
            return vec![(PartName::Freshness, false, self.state_why.to_string())];
        };
        let (name, leader) = (tool.name(), observation.leading());
        let leads = leader.map_or(format!("{name} has no {}", tool.leader()), |leader| {
            format!(
                "{} is the {} in {} {}, and {}",
                leader.node,
                tool.leader(),
                tool.epoch(),
                observation.epoch,
                leader.verdict.word()
            )
        });
        let answer = format!(
            "{} of {} {} answer, {} needed",
            observation.votes,
            observation.voters,
            tool.voters(),
            observation.quorum
        );
        vec![
            (
                PartName::Consistency,
                leader.is_some_and(|l| matches!(l.verdict, Verdict::Healthy | Verdict::Degraded)),
                leads,
            ),
            (PartName::Quorum, observation.votes >= observation.quorum, answer),
            (PartName::Freshness, true, format!("from {name}'s API; no test write was made")),
        ]
    }
}
