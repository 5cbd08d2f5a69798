//! What differs for a service behind HAProxy: its data is not quorate's concern, its sessions are counted by
//! the proxies, and the shares take effect when those have their weights.

use crate::engine::execution::steps::StepStatus;
use crate::engine::{Engine, Run};
use crate::model::loss::LossAccount;
use crate::model::plan::{Plan, StepKind};
use crate::model::route::RouteState;
use crate::model::share::ShareChange;
use crate::model::words::{Progress, joined};
use crate::model::{DatabaseKind, NodeId};

impl Engine {
    pub(in crate::engine) fn is_service(&self) -> bool {
        self.cluster.engine == DatabaseKind::Service
    }

    /// Rewrites a plan for several writable databases as one for a service.
    pub(super) fn adapt_to_service(&self, plan: &mut Plan) {
        plan.conflicts = None;
        plan.loss = LossAccount::None {
            proof: "only HAProxy's weights change".into(),
            by: vec![],
            excluded: vec!["whatever the service itself stores".into()],
        };
        let change = |share: &ShareChange| {
            format!("{} serves {} units instead of {}", share.node, share.after, share.before)
        };
        plan.blast_radius =
            plan.shares.iter().filter(|share| share.before != share.after).map(change).collect();
        plan.blast_radius.extend((plan.shed > 0).then(|| {
            format!(
                "{} units exceed the capacity; HAProxy sends them to the remaining nodes anyway",
                plan.shed
            )
        }));
        // A rollout leaves the former nodes running, so their long requests must not fail a stage.
        let drains = !self.cluster.routes.is_empty()
            && plan.rollout.is_none()
            && !self.rollout().is_some_and(|r| r.is_open());
        plan.steps.retain(|step| {
            matches!(step.kind, StepKind::Shift | StepKind::Verify)
                || drains && step.kind == StepKind::Drain
        });
        for step in &mut plan.steps {
            let (action, precondition, verification) = match step.kind {
                StepKind::Drain => (
                    "wait for the open requests of the nodes that lost their share",
                    "HAProxy has the new weights",
                    "HAProxy shows no session on them",
                ),
                StepKind::Verify => (
                    "check the health of every node with a share",
                    "the shares are in effect",
                    "each check passes",
                ),
                _ => continue,
            };
            (step.action, step.precondition, step.verification) =
                (action.into(), precondition.into(), verification.into());
        }
        self.add_route_steps(plan.kind, &plan.to.node, &mut plan.steps);
        if let Some(schedule) = &plan.rollout {
            plan.blast_radius.extend(self.rollout_impact(schedule));
            plan.way_back = format!(
                "automatic if a probe or a new node fails, or the probes do not hold for {}; or `quorate rollout abort`",
                schedule.grace
            );
        }
    }

    /// Whether every proxy has the run's weights, and no session on a node that lost its share.
    pub(super) fn service_drained(&self, run: &Run, leaving: &[&ShareChange]) -> StepStatus {
        if let waiting @ StepStatus::Running(_) = self.route_step(run) {
            return waiting;
        }
        let sessions = |node: &NodeId| -> u32 {
            let routes = self.said().flat_map(|report| report.routes.values());
            routes.filter_map(|route| route.sessions.get(node)).sum()
        };
        match leaving.iter().find(|share| sessions(&share.node) > 0) {
            Some(share) => StepStatus::Running(Progress::Sessions {
                node: share.node.clone(),
                count: sessions(&share.node),
            }),
            None => StepStatus::Done(Progress::Doing { said: "no request is open".into() }),
        }
    }

    /// The routes that have failed, as one clause.
    pub(super) fn failed_routes(&self) -> Option<String> {
        let mut failed = self.routes(None);
        failed.retain(|route| route.state == RouteState::Failed);
        (!failed.is_empty()).then(|| format!("route {}", joined(&failed, "; route ")))
    }
}
