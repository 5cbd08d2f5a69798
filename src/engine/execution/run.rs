//! Running a plan: which step is due, whether it succeeded, and what to do if not. Progress is read
//! from the agents' reports, so a plane that restarts during a run continues it.

use super::steps::StepStatus;
use super::verification::confidence;
use crate::engine::decision::DecisionBuilder;
use crate::engine::{Engine, Moved, RETRY_AFTER, Run, rules};
use crate::model::approval::Authority;
use crate::model::backup::BackupTask;
use crate::model::command::{Command, Order};
use crate::model::observation::{ArmedStage, NodeReport};
use crate::model::plan::{Approval, Plan, PlanKind, StepKind};
use crate::model::restore::RestoreStage;
use crate::model::view::{Outcome, Phase, RunView, StepState, StepView, Times};
use crate::model::words::{Part, Proof, mark};
use crate::model::{Digest, NodeId, Span, Timestamp};

/// After this many refused commands in a row, an operator is asked and retries back off.
const REFUSED_MAX: u32 = 3;

/// A command that shows no effect is sent again after this.
const RESEND: Span = Span::millis(300);
/// After this many attempts the pause doubles, up to eight times [`RESEND`].
const PROMPT_ATTEMPTS: u32 = 10;

impl Engine {
    /// Starts a run. `signed`: its authority and signatures, `None` if it is automatic. `waited`:
    /// since when the plan was pending.
    pub(crate) fn begin(
        &mut self,
        making: &mut DecisionBuilder,
        plan: Plan,
        signed: Option<(Authority, Vec<Approval>)>,
        waited: Option<Timestamp>,
    ) {
        let (authority, approvals) = signed.unzip();
        let steps = plan
            .steps
            .iter()
            .map(|s| StepView {
                kind: s.kind,
                node: s.node.clone(),
                action: s.action.clone(),
                state: StepState::Waiting,
                took: None,
                budget: s.budget,
                found: String::new(),
            })
            .collect();
        let heard = |from: &crate::model::Member| {
            self.nodes.get(&from.node).and_then(|m| m.stuck_since.or(m.heard))
        };
        let outage_from = match &plan.from {
            _ if plan.kind.is_planned() => self.now,
            Some(from) if !plan.shares.is_empty() => heard(from).unwrap_or(self.now),
            _ => self.last_primary.last_writable,
        };
        let (digest, now) = (plan.digest(), self.now);
        let other = self.durable.pending.take().filter(|p| p.digest != digest);
        let known_from = match (plan.kind.is_planned(), self.triggers.failed_at) {
            (true, _) => waited,
            // After a restart the time of the failure is lost, but it was no later than the plan.
            (false, failed) => failed.filter(|at| *at >= outage_from).or(waited),
        };
        self.pending_plan = Default::default();
        if let Some(other) = other {
            self.set_plan_notice(format!(
                "plan {} is no longer valid: plan {} started instead: {}",
                other.digest.short(),
                digest.short(),
                crate::engine::planning::plans::summary(&plan)
            ));
        }
        self.triggers.gathering_since = None;
        self.begin_directed(making, &plan);
        self.durable.run = Some(Run {
            plan,
            digest,
            approvals: approvals.unwrap_or_default(),
            authority,
            steps,
            step_since: now,
            since: now,
            outage_from,
            known_from: known_from.unwrap_or(now),
            attempts: 0,
            sent: Timestamp(0),
            doubted: None,
            replays: None,
        });
        self.set_phase(phase_of(
            self.durable
                .run
                .as_ref()
                .and_then(|r| r.steps.first())
                .map_or(StepKind::Arm, |s| s.kind),
        ));
        if let Some(tool) = self.supervisor() {
            self.ask_supervisor(making, tool);
        }
        self.advance(making);
    }

    /// Completes every step that has succeeded, then sends the command for the next one.
    pub(crate) fn advance(&mut self, making: &mut DecisionBuilder) {
        while let Some(mut run) = self.durable.run.take() {
            if let Some((rule, outcome, why)) = self.over(&run) {
                self.end(making, run, rule, outcome, why);
                return;
            }
            let Some(index) = run.steps.iter().position(|s| s.state != StepState::Done) else {
                self.conclude(making, run);
                return;
            };
            let kind = run.steps[index].kind;
            let mut standing = self.standing(&run, kind);
            if kind == StepKind::Checkpoint && matches!(standing, StepStatus::Done(_)) {
                standing = self.recheck_plan(&mut run, standing);
            }
            let age = self.now.since(run.step_since);
            // The budget of a promotion restarts whenever its replay makes progress.
            let left = self.won(&run).and_then(|r| r.resource.replays_first);
            if let Some(left) = left.filter(|left| run.replays.is_none_or(|(was, _)| was != *left))
            {
                run.replays = Some((left, self.now));
            }
            let gets_on = run.replays.filter(|_| kind == StepKind::Promote);
            let waited = gets_on.map_or(age, |(_, at)| self.now.since(at));
            let step = &mut run.steps[index];
            match standing {
                StepStatus::Done(found) => {
                    (step.state, step.took, step.found) =
                        (StepState::Done, Some(age), found.to_string());
                    let text = format!("{} {}: {found} ({age})", kind.word(), step.node);
                    (run.step_since, run.attempts, run.sent) = (self.now, 0, Timestamp(0));
                    // The outage starts here: neither step affected clients.
                    if matches!(kind, StepKind::Checkpoint | StepKind::Recover) {
                        (run.since, run.outage_from, run.known_from) =
                            (self.now, self.now, self.now);
                    }
                    self.durable.run = Some(run);
                    self.note(
                        making,
                        rules::STEP_DONE,
                        "plane",
                        "step",
                        text,
                        serde_json::Value::Null,
                    );
                    if let Some(next) = self
                        .durable
                        .run
                        .as_ref()
                        .and_then(|r| r.steps.get(index + 1))
                        .map(|s| s.kind)
                    {
                        self.set_phase(phase_of(next));
                    }
                }
                StepStatus::Failed(why) => {
                    (step.state, step.took, step.found) =
                        (StepState::Failed, Some(age), why.to_string());
                    let (rule, outcome) = match kind {
                        _ if run.plan.restore.is_some() => (rules::ABANDONED, Outcome::Aborted),
                        _ if !run.plan.shares.is_empty() && kind > StepKind::Shift => {
                            (rules::STEP_LATE, Outcome::Unproved)
                        }
                        _ if kind <= StepKind::Claim
                            && (self.durable.epoch <= run.plan.epoch
                                || !run.plan.shares.is_empty()) =>
                        {
                            (rules::ABANDONED, Outcome::Aborted)
                        }
                        _ if kind >= StepKind::Redis => (rules::STEP_LATE, Outcome::Unproved),
                        _ => (rules::STEP_LATE, Outcome::Unknown),
                    };
                    self.end(making, run, rule, outcome, why.to_string());
                    return;
                }
                StepStatus::Running(found) if waited > step.budget => {
                    (step.state, step.took, step.found) =
                        (StepState::Failed, Some(age), found.to_string());
                    if kind == StepKind::Route {
                        return self.conclude(making, run);
                    }
                    let why = format!(
                        "{} {} took longer than {}: {found}",
                        kind.word(),
                        step.node,
                        step.budget
                    );
                    let shifted = !run.plan.shares.is_empty() && kind > StepKind::Shift;
                    let outcome = if kind >= StepKind::Redis || shifted {
                        Outcome::Unproved
                    } else if kind <= StepKind::Recover {
                        Outcome::Aborted
                    } else {
                        Outcome::Unknown
                    };
                    self.end(making, run, rules::STEP_LATE, outcome, why);
                    return;
                }
                StepStatus::Running(found) => {
                    (step.state, step.took, step.found) =
                        (StepState::Running, Some(age), found.to_string());
                    self.set_phase(phase_of(kind));
                    self.order(making, &mut run, kind);
                    self.durable.run = Some(run);
                    return;
                }
            }
        }
    }

    /// Disarms a candidate that still waits with a finished plan of this plane, which it might act
    /// on later. The command is repeated until its report confirms it.
    ///
    /// Another plane's candidate is left alone: two planes that disarm each other's candidates
    /// would keep the cluster without a primary.
    pub(crate) fn disarm(&mut self, making: &mut DecisionBuilder) {
        if self.now.since(self.attempts.disarmed) < RESEND {
            return;
        }
        let left = self.nodes.iter().find_map(|(node, mind)| {
            let armed = mind.report.as_ref()?.armed.as_ref()?;
            // An unreachable candidate is disarmed when it reports again.
            let heard = mind
                .age(self.now)
                .is_some_and(|age| age <= crate::engine::planning::candidates::FRESH);
            (heard
                && armed.stage == ArmedStage::Waiting
                && self.durable.ended.contains(&armed.plan))
            .then(|| (node.clone(), armed.plan.clone()))
        });
        let Some((node, plan)) = left else { return };
        self.send_disarm(making, node, plan);
    }

    /// Tells a candidate to discard a plan that is not running.
    pub(crate) fn send_disarm(&mut self, making: &mut DecisionBuilder, node: NodeId, plan: Digest) {
        self.attempts.disarmed = self.now;
        let id =
            format!("{}/{}/disarm/{}", self.cluster.cluster_id, self.durable.epoch, plan.short());
        let text = format!("command {id} to {node}: discard the plan, which is not running");
        self.note(making, rules::DISARMED, "plane", "command", text, serde_json::Value::Null);
        making.command(node, Command { id, order: Order::Disarm { plan } });
    }

    /// Sends the command that a step needs, unless it was just sent.
    fn order(&mut self, making: &mut DecisionBuilder, run: &mut Run, kind: StepKind) {
        if self.supervisor().is_some() {
            return;
        }
        let pause = Span(RESEND.0 << run.attempts.saturating_sub(PROMPT_ATTEMPTS).min(3));
        if run.sent.0 > 0 && self.now.since(run.sent) < pause {
            return;
        }
        if run.plan.restore.is_some() && kind <= StepKind::Fence {
            (run.attempts, run.sent) = (run.attempts + 1, self.now);
            return self.send_restore_commands(making, run, kind);
        }
        if kind == StepKind::Pause {
            (run.attempts, run.sent) = (run.attempts + 1, self.now);
            return self.send_pause(making, run);
        }
        if !run.plan.shares.is_empty() {
            run.attempts += 1;
            run.sent = self.now;
            self.send_share_commands(making, run, kind);
            return;
        }
        let plan = Box::new(run.plan.clone());
        let approvals = run.approvals.clone();
        let (node, order) = match (kind, run.plan.kind, &run.plan.from) {
            (StepKind::Arm, _, _) => (run.plan.to.node.clone(), Order::Arm { plan, approvals }),
            (StepKind::Fence, PlanKind::Switchover | PlanKind::Failback, Some(from)) => {
                (from.node.clone(), Order::Demote { plan, approvals })
            }
            // A candidate whose agent restarted has lost its plan.
            (StepKind::Fence | StepKind::Claim, _, _) if self.armed(run).is_none() => {
                (run.plan.to.node.clone(), Order::Arm { plan, approvals })
            }
            (StepKind::Checkpoint, _, Some(from)) => (from.node.clone(), Order::Checkpoint),
            (StepKind::Verify, _, _) => (run.plan.to.node.clone(), Order::Prove),
            _ => return,
        };
        run.attempts += 1;
        run.sent = self.now;
        let id = format!("{}/{}", step_id(run, kind), run.attempts);
        if run.attempts > 1 {
            return making.repeat(node, Command { id, order });
        }
        let what = match &order {
            Order::Demote { .. } if self.database().demotes_in_place => "become a replica",
            Order::Demote { .. } => "stop its server",
            Order::Arm { .. } => "take over as primary",
            Order::Checkpoint => "run a checkpoint",
            _ => "run a test write",
        };
        let text = format!("{node} was told to {what} (command {id})");
        self.note(
            making,
            rules::COMMANDED,
            "plane",
            "command",
            text,
            serde_json::json!({"plan": run.digest.as_str()}),
        );
        making.command(node, Command { id, order });
    }

    pub(crate) fn report(&self, node: &NodeId) -> Option<&NodeReport> {
        self.nodes.get(node).and_then(|m| m.report.as_ref())
    }

    /// The candidate's reported progress with this plan.
    pub(crate) fn armed(&self, run: &Run) -> Option<&crate::model::observation::ArmedFacts> {
        self.report(&run.plan.to.node)
            .and_then(|r| r.armed.as_ref())
            .filter(|a| a.plan == run.digest)
    }

    /// The candidate's report, if it holds the lease of a newer epoch than the plan's.
    pub(crate) fn won(&self, run: &Run) -> Option<&NodeReport> {
        let report = self.report(&run.plan.to.node)?;
        let newer = report.holding.as_ref().is_some_and(|h| h.epoch > run.plan.epoch);
        // After a restore the node has a new identity.
        let is_target = match run.plan.restore {
            Some(_) => {
                self.restore_stage(&run.plan.to.node, &run.digest) == Some(RestoreStage::Joined)
            }
            None => report.member == run.plan.to,
        };
        (newer && is_target).then_some(report)
    }

    /// The outcome if the former primary or a third node has won a newer epoch, which ends the run
    /// at any step.
    fn over(&self, run: &Run) -> Option<(u16, Outcome, String)> {
        if let Some(tool) = self.supervisor() {
            return self.supervised_run_over(run, tool);
        }
        if !run.plan.shares.is_empty() {
            return self.share_run_over(run);
        }
        let holder = self.durable.holder.as_ref()?;
        if run.plan.restore.is_some() {
            let is_replaced = self.durable.epoch.0 > run.plan.restore.as_ref()?.new_timeline.into()
                && holder.node != run.plan.to.node;
            return is_replaced.then(|| {
                (
                    rules::OVERTAKEN,
                    Outcome::Unknown,
                    format!("{} won epoch {}", holder.node, self.durable.epoch),
                )
            });
        }
        if self.durable.epoch <= run.plan.epoch || *holder == run.plan.to {
            return None;
        }
        if Some(holder) == run.plan.from.as_ref() {
            let why = format!("{} resumed as primary in epoch {}", holder.node, self.durable.epoch);
            return Some((rules::ROLLED_BACK, Outcome::RolledBack, why));
        }
        Some((
            rules::OVERTAKEN,
            Outcome::Aborted,
            format!("{} won epoch {}", holder.node, self.durable.epoch),
        ))
    }

    pub(crate) fn command_refused(
        &mut self,
        making: &mut DecisionBuilder,
        node: &NodeId,
        id: &str,
        why: &str,
    ) {
        let text = format!("{node} refused {id}: {why}");
        self.note(making, rules::REFUSED, node.as_str(), "refusal", text, serde_json::Value::Null);
        // The agent answered, so commands do reach it.
        if let Some(mind) = self.nodes.get_mut(node) {
            mind.ordered_since = None;
        }
        let Some(run) = self.durable.run.take() else { return };
        let due = run.steps.iter().find(|s| s.state != StepState::Done).map(|s| s.kind);
        let nothing_changed = due.is_some_and(|kind| {
            kind < StepKind::Fence || kind == StepKind::Fence && run.plan.restore.is_none()
        }) && self.won(&run).is_none()
            && !self.share_run_began(&run);
        let nothing_changed =
            nothing_changed && (!run.plan.kind.is_planned() || !self.is_released());
        let ours = id
            .starts_with(&format!("{}/{}/{}/", run.plan.cluster, run.plan.epoch, run.plan.number));
        if ours && nothing_changed {
            let by_policy = run.approvals.is_empty();
            let why = format!("{node} refused: {why}");
            self.end(making, run, rules::ABANDONED, Outcome::Aborted, why.clone());
            self.attempts.refused_in_a_row =
                if by_policy { self.attempts.refused_in_a_row + 1 } else { 0 };
            // The same command would be refused again: the agent may have a different policy.
            if self.attempts.refused_in_a_row >= REFUSED_MAX {
                let pauses = 1 << self.attempts.refused_in_a_row.min(6);
                self.triggers.retry_at = self.now + Span(RETRY_AFTER.0 * pauses);
                let text = format!("{why} ({} times in a row)", self.attempts.refused_in_a_row);
                self.enter(making, rules::ABANDONED, Phase::NeedsPerson, text);
            }
        } else {
            self.durable.run = Some(run);
        }
    }

    /// Verifies the result of a run whose steps have all succeeded, and ends it.
    pub(crate) fn conclude(&mut self, making: &mut DecisionBuilder, run: Run) {
        if let Some(tool) = self.supervisor() {
            let (took, loss, parts) = self.supervised_result(&run, tool);
            return self.finish_verified_run(making, run, took, Some(loss), parts);
        }
        if !run.plan.shares.is_empty() {
            let took = self.share_took(&run);
            let parts = self.share_proof(&run, self.share_acted(&run));
            let loss = Some(run.plan.loss.clone());
            self.finish_verified_run(making, run, took, loss, parts);
            return;
        }
        let Some(report) = self.won(&run).cloned() else {
            let why = "the new primary no longer reports that it holds the lease".to_owned();
            self.end(making, run, rules::UNPROVED, Outcome::Unproved, why);
            return;
        };
        let took = self.now.since(run.outage_from);
        if run.plan.restore.is_some() {
            let (loss, parts) = (run.plan.loss.clone(), self.restore_proof(&run, &report));
            self.finish_verified_run(making, run, took, Some(loss), parts);
            // The newest backups are of the history that was discarded.
            return self.start_backup_task(making, "plane", BackupTask::Full, None);
        }
        let loss = self.armed(&run).and_then(|a| a.loss.clone());
        let parts = self.proof(&run, &report);
        self.finish_verified_run(making, run, took, loss, parts);
    }

    /// Ends a run whose steps have all succeeded. It is verified if every part of the verification
    /// passed.
    fn finish_verified_run(
        &mut self,
        making: &mut DecisionBuilder,
        run: Run,
        took: Span,
        loss: Option<crate::model::loss::LossAccount>,
        mut parts: Vec<Part>,
    ) {
        let all = parts.iter().all(|(_, held, _)| *held);
        let all = all
            && (run.plan.kind != PlanKind::Failback
                || confidence(&parts) >= self.policy.constraints.failback.verified_at_least);
        let unrouted =
            run.steps.iter().find(|s| s.kind == StepKind::Route && s.state == StepState::Failed);
        let (rule, outcome) = match (all, unrouted) {
            (true, None) => (rules::VERIFIED, Outcome::Verified),
            (true, Some(_)) => (rules::NOT_ROUTED, Outcome::NotRouted),
            (false, _) => (rules::UNPROVED, Outcome::Unproved),
        };
        parts.extend(unrouted.map(|step| Proof::Unrouted { said: step.found.clone() }.part(false)));
        let confidence = confidence(&parts);
        let why = parts
            .iter()
            .map(|part| format!("{} {}: {}", part.0, mark(part), part.2))
            .collect::<Vec<_>>()
            .join("; ");
        let why =
            format!("confidence {confidence} ({}): {why}", crate::model::view::band(confidence));
        self.attempts.record_outage(took);
        self.finish_run(making, run, rule, outcome, why, Some(took), loss, parts);
    }

    /// Whether a switchover has told the primary to stop, and the primary has not gone on serving.
    fn has_interrupted(&self, run: &Run) -> bool {
        let was_told = |s: &StepView| s.kind == StepKind::Fence && s.state != StepState::Waiting;
        let serves = |from: &NodeId| {
            let report = self.report(from).filter(|_| self.has_fresh_report(from));
            report.is_some_and(|report| report.holding.is_some() && report.activity.is_empty())
        };
        run.plan.kind.is_planned()
            && self.supervisor().is_none()
            && run.steps.iter().any(was_told)
            && !run.plan.demoted().is_some_and(serves)
    }

    /// The time spent so far on detection, decision and action.
    pub(crate) fn times(&self, run: &Run) -> Times {
        let known = run.known_from.max(run.outage_from.min(run.since)).min(run.since);
        Times {
            detect: known.since(run.outage_from),
            decide: run.since.since(known),
            act: if run.plan.shares.is_empty() {
                self.now.since(run.since)
            } else {
                self.share_acted(run)
            },
        }
    }

    pub(crate) fn end(
        &mut self,
        making: &mut DecisionBuilder,
        run: Run,
        rule: u16,
        outcome: Outcome,
        why: String,
    ) {
        self.finish_run(making, run, rule, outcome, why, None, None, vec![]);
    }

    #[expect(clippy::too_many_arguments, reason = "each argument is a field of the run's outcome")]
    fn finish_run(
        &mut self,
        making: &mut DecisionBuilder,
        run: Run,
        rule: u16,
        outcome: Outcome,
        why: String,
        rto: Option<Span>,
        rpo: Option<crate::model::loss::LossAccount>,
        verification: Vec<Part>,
    ) {
        crate::engine::remember(&mut self.durable.ended, run.digest.clone());
        self.clean_up_supervised(making, &run);
        let fence = self.armed(&run).and_then(|a| a.fence);
        let interrupted = outcome == Outcome::Aborted && self.has_interrupted(&run);
        let why = match run.plan.demoted().filter(|_| interrupted) {
            Some(from) => format!("{from} had already stopped accepting writes; {why}"),
            None => why,
        };
        let took = self.now.since(run.since);
        let losses = self.losses(&run, rpo.as_ref());
        let rpo = losses.as_ref().map(crate::model::database::Losses::overall).or(rpo);
        let times = rto.map(|_| self.times(&run));
        let measured = rto.zip(times).map_or(String::new(), |(t, times)| {
            format!(
                "; RTO {t} ({times}), RPO {}",
                rpo.as_ref().map_or("unknown".into(), |r| r.short())
            )
        });
        let text = format!(
            "plan {} {}: {}{measured}; {why}",
            run.digest.short(),
            run.plan.kind.word(),
            outcome.word()
        );
        let mut data = serde_json::json!({"plan": run.digest.as_str(), "rto_ms": rto.map(Span::as_millis), "times": times, "fence": fence, "steps": run.steps});
        if let Some(losses) = &losses {
            data["losses"] = serde_json::json!(losses);
        }
        self.note(making, rule, "plane", "outcome", text, data);
        // A switchover that was rolled back also caused an outage.
        let began =
            run.steps.iter().any(|s| s.kind == StepKind::Fence && s.state == StepState::Done)
                || self.share_run_began(&run);
        self.note_drained(&run, outcome);
        self.end_directed(making, &run, outcome);
        if !run.plan.directed && (outcome.is_promoted() || (began && run.plan.kind.is_planned())) {
            let by_itself = run.approvals.is_empty();
            let from = run.plan.demoted().cloned();
            crate::engine::remember(
                &mut self.durable.moves,
                Moved { at: self.wall, from, to: run.plan.to.node.clone(), by_itself },
            );
        }
        // Count an unhealthy primary as a failure, or it would be chosen again as soon as it is
        // idle.
        let unwell = run.plan.is_by_policy() && run.plan.kind == PlanKind::Switchover;
        let from = run.plan.demoted().filter(|_| unwell && run.plan.shares.is_empty());
        if let Some(from) =
            from.filter(|_| matches!(outcome, Outcome::Verified | Outcome::NotRouted))
        {
            let fallen = crate::engine::Fallen { at: self.wall, node: from.clone() };
            crate::engine::remember(&mut self.durable.fallen, fallen);
        }
        if outcome == Outcome::Aborted && run.plan.restore.is_none() {
            self.note_refusal(&run);
        }
        // A run that ended during the primary's checkpoint or a pause is not the candidate's fault.
        let due = run.steps.iter().find(|s| s.state != StepState::Done).map(|s| s.kind);
        let asked = !matches!(due, Some(StepKind::Checkpoint | StepKind::Pause));
        let failed =
            asked && rule != rules::DISMISSED && !run.plan.directed && run.plan.restore.is_none();
        if failed && matches!(outcome, Outcome::Aborted | Outcome::Unknown) {
            crate::engine::remember(
                &mut self.attempts.given_up,
                (run.plan.epoch, run.plan.to.node.clone()),
            );
        }
        let confidence = confidence(&verification);
        self.durable.last_run = Some(RunView {
            interrupted,
            plan: run.digest,
            body: run.plan,
            steps: run.steps,
            age: took,
            outcome: Some(outcome),
            ended: Some(self.wall),
            rto,
            times,
            rpo,
            losses,
            fence,
            verification,
            confidence,
            authority: run.authority,
            why: if outcome == Outcome::Verified { String::new() } else { why },
        });
        self.durable.run = None;
        if outcome != Outcome::Aborted {
            self.attempts.refused_in_a_row = 0;
        }
        self.triggers.retry_at = self.now + RETRY_AFTER;
        self.set_phase(match outcome {
            Outcome::Verified => Phase::Stabilising,
            Outcome::Unproved | Outcome::Unknown | Outcome::NotRouted => Phase::NeedsPerson,
            Outcome::Aborted => Phase::Aborted,
            Outcome::RolledBack => Phase::RolledBack,
        });
        self.durable.phase_since = self.now;
    }
}

/// The prefix of the id of every command for a step.
pub(crate) fn step_id(run: &Run, kind: StepKind) -> String {
    format!("{}/{}/{}/{}", run.plan.cluster, run.plan.epoch, run.plan.number, kind.word())
}

fn phase_of(kind: StepKind) -> Phase {
    match kind {
        StepKind::Check | StepKind::Recover | StepKind::Checkpoint => Phase::Deciding,
        StepKind::Arm | StepKind::Claim => Phase::Claiming,
        StepKind::Pause | StepKind::Fence => Phase::Fencing,
        StepKind::Promote | StepKind::Redis => Phase::Promoting,
        StepKind::Shift | StepKind::Drain | StepKind::Keep | StepKind::Follow => Phase::Routing,
        StepKind::Verify | StepKind::Route => Phase::Verifying,
    }
}
