//! Running a plan: which step is due, whether it succeeded, and what to do if not. Progress is read
//! from the agents' reports, so a plane that restarts during a run continues it.

use quorate_model::approval::Authority;
use quorate_model::command::{Command, Instruction};
use quorate_model::event::{EventFacts, Loss, PlanEnd};
use quorate_model::observation::{ArmedFacts, ArmedStage, NodeReport};
use quorate_model::plan::{Approval, Plan, PlanKind, StepKind};
use quorate_model::state::Phase;
use quorate_model::view::{Outcome, RunView, StepState, StepView, Times};
use quorate_model::wording::{Proof, mark, troubled_slots};
use quorate_model::{Digest, NodeId, Span, Timestamp, rules};

use super::verification::confidence;
use crate::decision::DecisionBuilder;
use crate::handlers::{Evidence, Planner, Runner};
use crate::procedure::{Ending, StepStatus, Verification};
use crate::{Moved, RETRY_AFTER, Run, remember};

/// After this many refused commands in a row, an operator is asked and retries back off.
const REFUSED_MAX: u32 = 3;

/// A command that shows no effect is sent again after this.
const RESEND: Span = Span::millis(300);
/// After this many attempts the pause doubles, up to eight times [`RESEND`].
const PROMPT_ATTEMPTS: u32 = 10;

impl Run {
    /// The first step that is not done.
    pub fn due(&self) -> Option<StepKind> {
        self.steps.iter().find(|step| step.state != StepState::Done).map(|step| step.kind)
    }

    pub(crate) fn was_sent_to_candidate(&self) -> bool {
        match self.due() {
            Some(
                StepKind::Check
                | StepKind::Configure
                | StepKind::Restart
                | StepKind::Recover
                | StepKind::Checkpoint,
            ) => false,
            Some(StepKind::Arm) => self.attempts > 0,
            _ => true,
        }
    }

    fn is_command_due(&self, now: Timestamp) -> bool {
        let pause = Span(RESEND.0 << self.attempts.saturating_sub(PROMPT_ATTEMPTS).min(3));
        self.sent.0 == 0 || now.since(self.sent) >= pause
    }

    pub(crate) fn count_attempt(&mut self, now: Timestamp) {
        (self.attempts, self.sent) = (self.attempts + 1, now);
    }
}

impl Runner<'_> {
    /// Starts a run. `signed`: its authority and signatures, `None` if it is automatic. `waited`:
    /// since when the plan was pending.
    pub(crate) fn begin(
        &mut self,
        decision: &mut DecisionBuilder,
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
        let procedure = self.evidence().procedure(&plan);
        let is_hung = plan.demoted().is_some_and(|from| self.redis().hung_redis(from).is_some());
        let outage_from = if plan.kind.is_planned() && !plan.is_automatic_diversion() && !is_hung {
            self.now
        } else {
            procedure.failed_since(&self.planner(), &plan)
        };
        let digest = plan.digest();
        let now = self.now;
        let other = self.durable.pending.take().filter(|p| p.digest != digest);
        let known_from = match (plan.kind.is_planned(), self.triggers.failed_at) {
            (true, _) => waited,
            // After a restart the time of the failure is lost, but it was no later than the plan.
            (false, failed) => failed.filter(|at| *at >= outage_from).or(waited),
        };
        *self.pending_plan = Default::default();
        if let Some(other) = other {
            self.phases().set_plan_notice(format!(
                "plan {} is no longer valid: plan {} started instead: {}",
                other.digest.short(),
                digest.short(),
                crate::planning::plans::summary(&plan)
            ));
        }
        self.triggers.gathering_since = None;
        let mut run = Run {
            late_transfer: None,
            slots: self.ranking().slots_before(&plan),
            avoidable: self.ranking().avoidable_losses(&plan),
            won: None,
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
            had_warning: None,
            replays: None,
        };
        self.ranking().add_late_transfer(&mut run);
        procedure.start(self, decision, &run);
        self.phases().set_phase(phase_of(run.due().unwrap_or(StepKind::Arm)));
        self.durable.run = Some(run);
        self.advance(decision);
    }

    /// Completes every step that has succeeded, then sends the command for the next one.
    pub(crate) fn advance(&mut self, decision: &mut DecisionBuilder) {
        while let Some(mut run) = self.durable.run.take() {
            let procedure = self.evidence().procedure(&run.plan);
            let armed = self.evidence().armed(&run).filter(|armed| armed.epoch.is_some());
            if run.won.is_none() && self.evidence().won(&run).is_some() {
                run.won = armed.filter(|armed| armed.loss.is_some()).cloned().map(Box::new);
            }
            if let Some(ending) = procedure.superseded(&self.planner(), &run) {
                return self.end(decision, run, ending);
            }
            let Some(index) = run.steps.iter().position(|s| s.state != StepState::Done) else {
                self.conclude(decision, run);
                return;
            };
            let kind = run.steps[index].kind;
            let status = procedure.step_status(&self.planner(), &mut run, kind);
            let age = self.now.since(run.step_since);
            // The budget of a promotion restarts whenever its replay makes progress.
            let left = procedure.replay_left(&self.planner(), &run);
            if let Some(left) = left.filter(|left| run.replays.is_none_or(|(was, _)| was != *left))
            {
                run.replays = Some((left, self.now));
            }
            let gets_on = run.replays.filter(|_| kind == StepKind::Promote);
            let waited = gets_on.map_or(age, |(_, at)| self.now.since(at));
            let step = &mut run.steps[index];
            match status {
                StepStatus::Done(found) => {
                    (step.state, step.took, step.found) =
                        (StepState::Done, Some(age), found.to_string());
                    let word = run.plan.step_word(kind, &step.node);
                    let text = format!("{word} {}: {found} ({age})", step.node);
                    (run.step_since, run.attempts, run.sent) = (self.now, 0, Timestamp(0));
                    // The outage starts here: no client was affected so far.
                    if kind.ends_preparation() {
                        (run.since, run.outage_from, run.known_from) =
                            (self.now, self.now, self.now);
                    }
                    self.durable.run = Some(run);
                    self.evidence().note(
                        decision,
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
                        self.phases().set_phase(phase_of(next));
                    }
                }
                StepStatus::Failed(why) => {
                    (step.state, step.took, step.found) =
                        (StepState::Failed, Some(age), why.to_string());
                    let outcome = procedure.outcome_of_failure(&self.planner(), &run, kind);
                    let rule = if outcome == Outcome::Aborted {
                        rules::ABANDONED
                    } else {
                        rules::STEP_LATE
                    };
                    return self.end(decision, run, Ending::new(rule, outcome, why.to_string()));
                }
                StepStatus::Running(found) if waited > step.budget => {
                    (step.state, step.took, step.found) =
                        (StepState::Failed, Some(age), found.to_string());
                    if kind == StepKind::Route {
                        return self.conclude(decision, run);
                    }
                    let why = format!(
                        "{} {} took longer than {}: {found}",
                        kind.word(),
                        step.node,
                        step.budget
                    );
                    let outcome = procedure.outcome_of_timeout(kind);
                    return self.end(decision, run, Ending::new(rules::STEP_LATE, outcome, why));
                }
                StepStatus::Running(found) => {
                    (step.state, step.took, step.found) =
                        (StepState::Running, Some(age), found.to_string());
                    self.phases().set_phase(phase_of(kind));
                    if run.is_command_due(self.now) {
                        procedure.send_commands(self, decision, &mut run, kind);
                    }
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
    pub(crate) fn disarm(&mut self, decision: &mut DecisionBuilder) {
        if self.now.since(self.attempts.disarmed) < RESEND {
            return;
        }
        let left = self.nodes.iter().find_map(|(node, evidence)| {
            let armed = evidence.report.as_ref()?.armed.as_ref()?;
            // An unreachable candidate is disarmed when it reports again.
            let reported =
                evidence.age(self.now).is_some_and(|age| age <= crate::planning::candidates::FRESH);
            (reported
                && armed.stage == ArmedStage::Waiting
                && self.durable.ended.contains(&armed.plan))
            .then(|| (node.clone(), armed.plan.clone()))
        });
        let Some((node, plan)) = left else { return };
        self.send_disarm(decision, node, plan);
    }

    /// Tells a candidate to discard a plan that is not running.
    pub(crate) fn send_disarm(
        &mut self,
        decision: &mut DecisionBuilder,
        node: NodeId,
        plan: Digest,
    ) {
        self.attempts.disarmed = self.now;
        let id =
            format!("{}/{}/disarm/{}", self.cluster.cluster_id, self.durable.epoch, plan.short());
        let text = format!("command {id} to {node}: discard the plan, which is not running");
        self.evidence().note(
            decision,
            rules::DISARMED,
            "plane",
            "command",
            text,
            serde_json::Value::Null,
        );
        decision.command(node, Command { id, instruction: Instruction::Disarm { plan } });
    }

    /// Sends a step's command to one node. Only the first attempt is recorded.
    pub(crate) fn send_step_command(
        &mut self,
        decision: &mut DecisionBuilder,
        run: &mut Run,
        kind: StepKind,
        node: NodeId,
        instruction: Instruction,
    ) {
        run.count_attempt(self.now);
        let id = format!("{}/{}", step_id(run, kind), run.attempts);
        if run.attempts > 1 {
            return decision.repeat(node, Command { id, instruction });
        }
        let what = match &instruction {
            Instruction::Demote { .. } if self.evidence().database().demotes_in_place => {
                "become a replica"
            }
            Instruction::Demote { .. } => "stop its server",
            Instruction::Arm { .. } => "take over as primary",
            Instruction::Checkpoint => "run a checkpoint",
            _ => "run a test write",
        };
        let text = format!("{node} was told to {what} (command {id})");
        self.evidence().note(
            decision,
            rules::COMMANDED,
            "plane",
            "command",
            text,
            serde_json::json!({"plan": run.digest.as_str()}),
        );
        decision.command(node, Command { id, instruction });
    }

    pub(crate) fn command_refused(
        &mut self,
        decision: &mut DecisionBuilder,
        node: &NodeId,
        id: &str,
        why: &str,
    ) {
        let text = format!("{node} refused {id}: {why}");
        self.evidence().note(
            decision,
            rules::REFUSED,
            node.as_str(),
            "refusal",
            text,
            serde_json::Value::Null,
        );
        // The agent answered, so commands do reach it.
        if let Some(evidence) = self.nodes.get_mut(node) {
            evidence.ordered_since = None;
        }
        let Some(run) = self.durable.run.take() else { return };
        let is_own = id
            .starts_with(&format!("{}/{}/{}/", run.plan.cluster, run.plan.epoch, run.plan.number));
        if is_own && self.evidence().procedure(&run.plan).aborts_on_refusal(&self.planner(), &run) {
            let by_policy = run.approvals.is_empty();
            let why = format!("{node} refused: {why}");
            self.end(decision, run, Ending::new(rules::ABANDONED, Outcome::Aborted, why.clone()));
            self.attempts.refused_in_a_row =
                if by_policy { self.attempts.refused_in_a_row + 1 } else { 0 };
            // The same command would be refused again: the agent may have a different policy.
            if self.attempts.refused_in_a_row >= REFUSED_MAX {
                let pauses = 1 << self.attempts.refused_in_a_row.min(6);
                self.triggers.retry_at = self.now + Span(RETRY_AFTER.0 * pauses);
                let text = format!("{why} ({} times in a row)", self.attempts.refused_in_a_row);
                self.phases().enter(decision, rules::ABANDONED, Phase::NeedsOperator, text);
            }
        } else {
            self.durable.run = Some(run);
        }
    }

    /// Ends a run whose steps have all succeeded. It is verified if every part of the verification
    /// passed.
    pub(crate) fn conclude(&mut self, decision: &mut DecisionBuilder, run: Run) {
        let Verification { outage, loss, mut parts } =
            match self.evidence().procedure(&run.plan).verify(&self.planner(), &run) {
                Ok(verification) => verification,
                Err(why) => {
                    return self.end(
                        decision,
                        run,
                        Ending::new(rules::UNPROVED, Outcome::Unproved, why),
                    );
                }
            };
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
        parts.extend(
            unrouted.map(|step| Proof::Unrouted { reported: step.found.clone() }.part(false)),
        );
        // The cluster needs no operator because of a slot, so the outcome stands.
        parts.extend(self.ranking().slots_part(&run, loss.as_ref()));
        parts.extend(self.evidence().unlogged_part(&run));
        let confidence = confidence(&parts);
        let why = parts
            .iter()
            .map(|part| format!("{} {}: {}", part.0, mark(part), part.2))
            .collect::<Vec<_>>()
            .join("; ");
        let why =
            format!("confidence {confidence} ({}): {why}", quorate_model::view::band(confidence));
        // A plan that keeps the primary says nothing about the time of a failover.
        if outage > Span::ZERO && !run.plan.kind.keeps_primary() && run.plan.upgrade.is_none() {
            self.attempts.record_outage(outage);
        }
        let verification = Some(Verification { outage, loss, parts });
        self.end(decision, run, Ending { rule, outcome, why, verification });
    }

    /// Counts a run towards the cooldown and the rate limit.
    pub(crate) fn remember_role_change(&mut self, run: &Run) {
        let (from, to) = (run.plan.demoted().cloned(), run.plan.to.node.clone());
        remember(
            &mut self.durable.moves,
            Moved { at: self.wall, from, to, by_itself: run.approvals.is_empty() },
        );
    }

    /// Has other candidates tried first if the target is the reason why a run has ended.
    pub(crate) fn remember_failed_target(&mut self, run: &Run, ending: &Ending) {
        // The primary's checkpoint and a pause are not up to the candidate.
        let was_asked = !matches!(run.due(), Some(StepKind::Checkpoint | StepKind::Pause));
        let has_failed = matches!(ending.outcome, Outcome::Aborted | Outcome::Unknown);
        if was_asked && has_failed && ending.rule != rules::DISMISSED {
            remember(&mut self.attempts.given_up, (run.plan.epoch, run.plan.to.node.clone()));
        }
    }

    /// Records the outcome of a run.
    pub(crate) fn end(&mut self, decision: &mut DecisionBuilder, run: Run, ending: Ending) {
        let procedure = self.evidence().procedure(&run.plan);
        let outcome = ending.outcome;
        let why = &ending.why;
        let rto = ending.verification.as_ref().map(|found| found.outage);
        // The proof does not depend on the steps after the vote.
        let proved = || run.won.as_ref()?.loss.clone();
        let rpo = ending.verification.as_ref().and_then(|found| found.loss.clone()).or_else(proved);
        if run.won.is_some() && self.durable.holder.as_ref() == Some(&run.plan.to) {
            self.durable.lost_slots.extend(run.lost_slots().iter().cloned());
        }
        remember(&mut self.durable.ended, run.digest.clone());
        let fence = self.evidence().armed(&run).and_then(|a| a.fence);
        let interrupted =
            outcome == Outcome::Aborted && procedure.has_interrupted(&self.planner(), &run);
        let why = match run.plan.demoted().filter(|_| interrupted) {
            Some(from) => format!("{from} had already stopped accepting writes; {why}"),
            None => why.clone(),
        };
        let took = self.now.since(run.since);
        let losses = self.redis().losses(&run, rpo.as_ref());
        let rpo = losses.as_ref().map(quorate_model::database::Losses::overall).or(rpo);
        let times = rto.map(|_| self.planner().times(&run));
        let unmeasured =
            rpo.as_ref().map_or(String::new(), |loss| format!("; RPO {}", loss.short()));
        // A plane that has never seen the former primary counts from its own start.
        let outage_is_lower_bound =
            run.plan.kind.follows_failure() && run.outage_from == self.plane.started;
        let at_least = if outage_is_lower_bound { "at least " } else { "" };
        let measured = rto.zip(times).map_or(unmeasured, |(t, times)| {
            format!(
                "; RTO {at_least}{t} ({times}), RPO {}",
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
        let parts = ending.verification.as_ref().map(|found| &found.parts[..]);
        let facts = EventFacts::PlanEnded(PlanEnd {
            kind: run.plan.kind,
            outage_ms: rto.map(Span::as_millis),
            outage_is_lower_bound,
            loss: Loss::of(rpo.as_ref()),
            slots: parts.and_then(troubled_slots).map(|part| part.2.clone()),
            confidence: parts.map(confidence),
        });
        let data = facts.added_to(data);
        self.evidence().note(decision, ending.rule, "plane", "outcome", text, data);
        procedure.finish(self, decision, &run, &ending);
        let verification = ending.verification.map_or(vec![], |found| found.parts);
        let confidence = confidence(&verification);
        self.durable.last_run = Some(RunView {
            late_transfer: run.late_transfer.clone(),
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
        self.phases().set_phase(match outcome {
            Outcome::Verified => Phase::Stabilising,
            Outcome::Unproved | Outcome::Unknown | Outcome::NotRouted => Phase::NeedsOperator,
            Outcome::Aborted => Phase::Aborted,
            Outcome::RolledBack => Phase::RolledBack,
        });
        self.durable.phase_since = self.now;
    }
}

impl<'a> Evidence<'a> {
    pub(crate) fn report(&self, node: &NodeId) -> Option<&'a NodeReport> {
        self.nodes.get(node).and_then(|m| m.report.as_ref())
    }

    /// The candidate's reported progress with this plan.
    pub(crate) fn armed<'r>(&self, run: &'r Run) -> Option<&'r ArmedFacts>
    where
        'a: 'r,
    {
        let reported = self.report(&run.plan.to.node).and_then(|report| report.armed.as_ref());
        reported.filter(|armed| armed.plan == run.digest).or(run.won.as_deref())
    }

    /// The report of the target's node, if it holds the lease of a newer epoch than the plan's.
    pub(crate) fn target_with_new_lease(&self, run: &Run) -> Option<&'a NodeReport> {
        let report = self.report(&run.plan.to.node)?;
        (report.holding.as_ref()?.epoch > run.plan.epoch).then_some(report)
    }

    /// The same, unless the node was reinstalled since the plan was made.
    pub(crate) fn won(&self, run: &Run) -> Option<&'a NodeReport> {
        self.target_with_new_lease(run).filter(|report| report.member == run.plan.to)
    }
}

impl Planner<'_> {
    /// The time spent so far on detection, decision and action.
    pub(crate) fn times(&self, run: &Run) -> Times {
        let known = run.known_from.max(run.outage_from.min(run.since)).min(run.since);
        Times {
            detect: known.since(run.outage_from),
            decide: run.since.since(known),
            act: self.evidence().procedure(&run.plan).acting_time(self, run),
        }
    }
}

/// The prefix of the id of every command for a step.
pub(crate) fn step_id(run: &Run, kind: StepKind) -> String {
    format!("{}/{}/{}/{}", run.plan.cluster, run.plan.epoch, run.plan.number, kind.word())
}

fn phase_of(kind: StepKind) -> Phase {
    match kind {
        StepKind::Check
        | StepKind::Configure
        | StepKind::Restart
        | StepKind::Recover
        | StepKind::Checkpoint => Phase::Deciding,
        StepKind::Arm | StepKind::Claim | StepKind::Decide => Phase::Claiming,
        StepKind::Pause | StepKind::Fence | StepKind::Upgrade => Phase::Fencing,
        StepKind::Promote | StepKind::Redis => Phase::Promoting,
        StepKind::Shift | StepKind::Drain | StepKind::Keep | StepKind::Follow => Phase::Routing,
        StepKind::Verify
        | StepKind::Route
        | StepKind::Rejoin
        | StepKind::Commit
        | StepKind::Analyze
        | StepKind::Backup => Phase::Verifying,
    }
}
