//! Running a plan that changes traffic shares: the status of each step, the commands, and the final
//! verification.

use super::super::decision::DecisionBuilder;
use super::super::{Run, rules};
use super::KEEP_FOR;
use crate::engine::execution::run::step_id;
use crate::engine::execution::steps::StepStatus;
use crate::engine::execution::verification::RECENT;
use crate::engine::{Engine, Verdict};
use crate::model::command::{Command, Order};
use crate::model::observation::{NodeReport, WriteProof};
use crate::model::plan::{Plan, PlanKind, StepKind};
use crate::model::share::{ShareChange, Shares};
use crate::model::view::Outcome;
use crate::model::words::{Moved, Part, PartName, Progress, Proof};
use crate::model::{NodeId, Span};

impl Engine {
    /// The agents that have stored these shares.
    fn keepers(&self, shares: &Shares) -> impl Iterator<Item = &NodeId> {
        let keeps = |r: &NodeReport| r.shares.as_ref() == Some(shares);
        self.nodes.iter().filter(move |(_, m)| m.report.as_ref().is_some_and(keeps)).map(|(n, _)| n)
    }

    /// The outcome if another plan has set shares of the same or a newer epoch, which ends the run
    /// at any step.
    pub(in crate::engine) fn share_run_over(&self, run: &Run) -> Option<(u16, Outcome, String)> {
        // The rollback must not wait for a stage's remaining steps.
        if run.plan.directed && self.durable.traffic.due.is_some() && self.share_run_began(run) {
            return Some((rules::OVERTAKEN, Outcome::Aborted, "newer shares are due".into()));
        }
        let in_force = self.durable.shares.as_ref()?;
        let ours = in_force.epoch <= run.plan.epoch || in_force.plan.as_ref() == Some(&run.digest);
        (!ours).then(|| {
            (
                rules::OVERTAKEN,
                Outcome::Aborted,
                format!("another plan set the shares of epoch {}", in_force.epoch),
            )
        })
    }

    pub(in crate::engine) fn share_step_status(&self, run: &Run, kind: StepKind) -> StepStatus {
        let sets = run.plan.sets();
        let after = |units: &dyn Fn(&&ShareChange) -> bool| {
            run.plan.shares.iter().filter(units).collect::<Vec<_>>()
        };
        // If a serving node fails meanwhile, no step can succeed, and that node needs its own plan.
        let counts = |s: &&ShareChange| s.after > 0 || (kind == StepKind::Drain && s.before > 0);
        let fell = after(&|s| {
            kind > StepKind::Shift && counts(s) && self.nodes[&s.node].verdict == Verdict::Failed
        });
        if let Some(fell) = fell.first() {
            return StepStatus::Failed(Progress::FailedMeanwhile {
                node: fell.node.clone(),
                why: self.nodes[&fell.node].why.to_string(),
            });
        }
        match kind {
            StepKind::Shift => {
                let keepers: Vec<&NodeId> = self.keepers(&sets).collect();
                let (have, of) = (keepers.len(), self.nodes.len());
                let reachable =
                    |n: &NodeId| self.is_reachable(n) && self.unresponsive_for(n).is_none();
                let missing: Vec<NodeId> = after(&|s| {
                    s.before != s.after && reachable(&s.node) && !keepers.contains(&&s.node)
                })
                .iter()
                .map(|s| s.node.clone())
                .collect();
                let done = have >= self.quorum() && missing.is_empty();
                let kept = Progress::Kept { count: have, of, epoch: sets.epoch, missing };
                if done { StepStatus::Done(kept) } else { StepStatus::Running(kept) }
            }
            StepKind::Promote => {
                let late: Vec<NodeId> =
                    after(&|s| s.before == 0 && s.after > 0 && self.accepts(&s.node).is_none())
                        .iter()
                        .map(|s| s.node.clone())
                        .collect();
                if late.is_empty() {
                    StepStatus::Done(Progress::Accepts)
                } else {
                    StepStatus::Running(Progress::WaitsFor { nodes: late })
                }
            }
            StepKind::Drain if self.is_service() => {
                self.service_drained(run, &after(&|s| s.before > 0 && s.after == 0))
            }
            StepKind::Route => self.route_step(run),
            StepKind::Drain => {
                self.drained(&after(&|s| s.before > 0 && s.after == 0), &after(&|s| s.after > 0))
            }
            StepKind::Keep => {
                let mut found = vec![];
                for s in after(&|s| s.after > 0) {
                    let Some(report) =
                        self.nodes[&s.node].report.as_ref().filter(|_| self.is_reachable(&s.node))
                    else {
                        return StepStatus::Running(Progress::Silent { node: s.node.clone() });
                    };
                    match report.resource.load {
                        Some(load) if load > s.capacity => {
                            return StepStatus::Running(Progress::Overloaded {
                                node: s.node.clone(),
                                load,
                                capacity: s.capacity,
                            });
                        }
                        load => found.push((s.clone(), load)),
                    }
                }
                let found = Progress::Carry { loads: found };
                if self.now.since(run.step_since) < KEEP_FOR {
                    StepStatus::Running(found)
                } else {
                    StepStatus::Done(found)
                }
            }
            StepKind::Verify => {
                let serving = after(&|s| s.after > 0);
                let proved = |s: &&&ShareChange| {
                    let proof =
                        self.nodes[&s.node].report.as_ref().and_then(|r| r.resource.proof.as_ref());
                    proof.is_some_and(|p| p.epoch >= sets.epoch && self.asked_by(run, p))
                };
                let missing: Vec<NodeId> =
                    serving.iter().filter(|s| !proved(s)).map(|s| s.node.clone()).collect();
                if missing.is_empty() {
                    StepStatus::Done(Progress::Proved { proof: self.written(&serving) })
                } else {
                    StepStatus::Running(Progress::WaitsFor { nodes: missing })
                }
            }
            StepKind::Check
            | StepKind::Recover
            | StepKind::Checkpoint
            | StepKind::Arm
            | StepKind::Fence
            | StepKind::Claim
            | StepKind::Redis
            | StepKind::Pause
            | StepKind::Follow => StepStatus::Done(Progress::NotNeeded),
        }
    }

    fn written(&self, serving: &[&ShareChange]) -> Proof {
        let simulated = |s: &&&ShareChange| {
            self.nodes[&s.node].report.as_ref().is_some_and(|r| r.resource.is_simulated())
        };
        if serving.iter().any(|s| simulated(&s)) {
            return Proof::Simulated;
        }
        let count = serving.len();
        if self.is_service() {
            Proof::Checked { count, of: count }
        } else {
            Proof::WrittenOnEach { count }
        }
    }

    fn drained(&self, leaving: &[&ShareChange], serving: &[&ShareChange]) -> StepStatus {
        for s in leaving {
            let Some(report) =
                self.nodes[&s.node].report.as_ref().filter(|_| self.is_reachable(&s.node))
            else {
                return StepStatus::Running(Progress::Silent { node: s.node.clone() });
            };
            if report.resource.sessions > 0
                || report.resource.state == crate::model::observation::ResourceState::Primary
            {
                return StepStatus::Running(Progress::Sessions {
                    node: s.node.clone(),
                    count: report.resource.sessions,
                });
            }
            for other in serving {
                // What an unreachable node has received is unknown, so the drain cannot be
                // confirmed.
                if !self.is_reachable(&other.node) {
                    return StepStatus::Running(Progress::Silent { node: other.node.clone() });
                }
                match report.resource.standbys.iter().find(|c| c.node == other.node) {
                    Some(copy) if copy.lag_bytes == 0 => {}
                    Some(copy) => {
                        return StepStatus::Running(Progress::Lacks {
                            node: other.node.clone(),
                            bytes: copy.lag_bytes,
                            of: s.node.clone(),
                        });
                    }
                    None => {
                        return StepStatus::Running(Progress::DoesNotCopy {
                            node: other.node.clone(),
                            of: s.node.clone(),
                        });
                    }
                }
            }
        }
        StepStatus::Done(Progress::Drained)
    }

    /// Sends the commands that a step needs.
    pub(in crate::engine) fn send_share_commands(
        &mut self,
        making: &mut DecisionBuilder,
        run: &Run,
        kind: StepKind,
    ) {
        let sets = run.plan.sets();
        let (plan, approvals) = (&run.plan, &run.approvals);
        let keepers: Vec<&NodeId> = self.keepers(&sets).collect();
        let to: Vec<(NodeId, Order)> = match kind {
            StepKind::Verify => plan
                .shares
                .iter()
                .filter(|s| s.after > 0)
                .map(|s| (s.node.clone(), Order::Prove))
                .collect(),
            // An unreachable agent gets the shares from its peers when it returns.
            StepKind::Shift => {
                let order =
                    || Order::Shift { plan: Box::new(plan.clone()), approvals: approvals.clone() };
                self.nodes
                    .keys()
                    .filter(|n| !keepers.contains(n) && self.is_reachable(n))
                    .map(|n| (n.clone(), order()))
                    .collect()
            }
            _ => vec![],
        };
        if to.is_empty() {
            return;
        }
        let names: Vec<&str> = to.iter().map(|(n, _)| n.as_str()).collect();
        let id = format!("{}/{}", step_id(run, kind), run.attempts);
        let text = format!("command {id} to {}", names.join(", "));
        self.note(
            making,
            rules::COMMANDED,
            "plane",
            "command",
            text,
            serde_json::json!({"plan": run.digest.as_str()}),
        );
        for (node, order) in to {
            if let Some(mind) = self.nodes.get_mut(&node).filter(|_| kind == StepKind::Shift) {
                mind.ordered_since = mind.ordered_since.or(Some(self.now));
            }
            making.command(node, Command { id: id.clone(), order });
        }
    }

    /// The failed checks of nodes that the plan gives more load but that are no longer eligible.
    pub(in crate::engine) fn carrier_changes(&self, plan: &Plan) -> Vec<Moved> {
        let away = plan
            .demoted()
            .filter(|from| plan.shares.iter().all(|s| s.node != **from || s.after < s.before));
        let now = self.candidates(away);
        let gains = |c: &&crate::model::plan::Candidate| {
            plan.shares.iter().any(|s| s.node == c.node && s.after > s.before)
        };
        let mut moved = vec![];
        for candidate in now.iter().filter(gains).filter(|c| !c.eligible) {
            let failed = candidate.checks.iter().filter(|k| !k.passed);
            moved.extend(failed.map(|k| plan.moved(&candidate.node, k)));
        }
        moved
    }

    /// Whether any agent has stored this run's shares, after which it cannot be cancelled.
    pub(in crate::engine) fn share_run_began(&self, run: &Run) -> bool {
        !run.plan.shares.is_empty() && self.keepers(&run.plan.sets()).next().is_some()
    }

    /// Remembers the nodes that an operator switched over from, so that the policy does not return
    /// to them before a failback.
    pub(in crate::engine) fn note_drained(&mut self, run: &Run, outcome: Outcome) {
        let held = outcome.is_promoted();
        match run.plan.kind {
            _ if run.plan.directed => {}
            PlanKind::Switchover if held && !run.approvals.is_empty() => {
                if run.plan.shares.is_empty() {
                    self.durable.drained = run.plan.demoted().cloned().into_iter().collect();
                }
                let left = run.plan.shares.iter().filter(|s| s.before > 0 && s.after == 0);
                self.durable.drained.extend(left.map(|s| s.node.clone()));
            }
            // The nodes of a rollout that failed stay out.
            PlanKind::Failback if held => {
                let failed = self.rollout().filter(|rollout| rollout.percent() == 0);
                self.durable.drained =
                    failed.iter().flat_map(|rollout| rollout.schedule.to.clone()).collect();
            }
            // After a failure, the primary is no longer the operator's choice.
            PlanKind::Failover | PlanKind::Resume if held && run.plan.shares.is_empty() => {
                self.durable.drained.clear()
            }
            _ => {}
        }
    }

    /// Handles an operator's request for a test write on every serving node.
    pub(in crate::engine) fn verify_everywhere(
        &mut self,
        making: &mut DecisionBuilder,
        who: &str,
        reason: &str,
    ) {
        let shares = self.shares();
        let serving: Vec<NodeId> =
            shares.of.keys().filter(|n| self.accepts(n).is_some()).cloned().collect();
        let names: Vec<&str> = serving.iter().map(NodeId::as_str).collect();
        let text = format!("{who} requested test writes on {}: {reason}", names.join(", "));
        self.note(making, rules::VERIFY_ASKED, who, "command", text, serde_json::Value::Null);
        let id =
            format!("{}/{}/verify/{}", self.cluster.cluster_id, self.durable.epoch, self.now.0);
        self.attempts.verify_asked.clone_from(&id);
        for node in serving {
            making.command(node, Command { id: id.clone(), order: Order::Prove });
        }
    }

    /// Verifies the current shares.
    pub(in crate::engine) fn verify_shares(&self) -> Vec<Part> {
        let shares = self.shares();
        let serving: Vec<&NodeId> =
            shares.of.iter().filter(|(_, units)| **units > 0).map(|(n, _)| n).collect();
        let accepting: Vec<&NodeReport> = serving.iter().filter_map(|n| self.accepts(n)).collect();
        let (demand, carried) =
            (self.demand(), accepting.iter().map(|r| self.units(&r.member.node)).sum::<u64>());
        let proved = accepting
            .iter()
            .filter(|r| {
                let asked = |p: &WriteProof| p.asked == self.attempts.verify_asked;
                r.resource.proof.as_ref().is_some_and(|p| p.epoch >= shares.epoch && asked(p))
            })
            .count();
        let of = serving.len();
        let as_declared = self.is_as_declared();
        let mut parts = self.served(&shares);
        parts.extend([
            Proof::Carried { units: carried, of: demand }.part(carried >= demand),
            Proof::Shares { as_declared }.part(as_declared),
        ]);
        let written = if self.is_service() {
            Proof::Checked { count: proved, of }
        } else {
            parts.push(Proof::Settled { by: self.cluster.conflicts }.part(true));
            Proof::WrittenOn { count: proved, of }
        };
        parts.push(written.part(proved == of && of > 0));
        parts
    }

    /// Verifies that a quorum has these shares, and that their nodes are reachable and accept
    /// writes.
    fn served(&self, shares: &Shares) -> Vec<Part> {
        let serving = || shares.of.iter().filter(|(_, units)| **units > 0).map(|(node, _)| node);
        let (count, of) = (serving().filter_map(|n| self.accepts(n)).count(), serving().count());
        let (keep, needed) = (self.keepers(shares).count(), self.quorum());
        let age = serving().filter_map(|n| self.nodes.get(n)?.age(self.now)).max();
        vec![
            Proof::Accepting { count, of }.part(count == of),
            Proof::Kept { count: keep, epoch: shares.epoch, needed }.part(keep >= needed),
            Proof::Oldest { age }.part(age.is_some_and(|age| age < RECENT)),
        ]
    }

    /// The time from the failed node's last report until the others served its share. Later steps
    /// are not counted.
    pub(in crate::engine) fn share_took(&self, run: &Run) -> Span {
        run.since.since(run.outage_from) + self.share_acted(run)
    }

    /// The time that the shift and promote steps took.
    pub(in crate::engine) fn share_acted(&self, run: &Run) -> Span {
        let shifting =
            run.steps.iter().filter(|s| matches!(s.kind, StepKind::Shift | StepKind::Promote));
        Span(shifting.filter_map(|s| s.took).map(|t| t.0).sum())
    }

    /// Verifies the end of a run.
    pub(in crate::engine) fn share_proof(&self, run: &Run, acted: Span) -> Vec<Part> {
        let sets = run.plan.sets();
        let serving: Vec<&ShareChange> = run.plan.shares.iter().filter(|s| s.after > 0).collect();
        let under = (!run.plan.kind.is_planned()).then_some(self.cluster.conflicts);
        let mut parts = self.served(&sets);
        parts.extend([
            self.in_time(acted),
            self.written(&serving).part(true),
            // The shift does not lose what a dead node had not replicated: the conflict policy
            // accepts that it is merged later.
            Proof::Shifted { loss: run.plan.loss.clone(), under }.part(true),
            match run.plan.shed {
                0 => Proof::AllCarried.part(true),
                units => Proof::Shed { units }.part(false),
            },
        ]);
        parts.retain(|(name, ..)| *name != PartName::Conflicts || !self.is_service());
        parts
    }
}
