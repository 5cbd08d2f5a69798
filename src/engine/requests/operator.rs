//! Handling of agents' reports and operators' requests. A refusal names the check that failed.

use quorate_model::command::{
    Command, HistoryDeclaration, Instruction, OverrideRequest, VoterRequest,
};
use quorate_model::observation::NodeReport;
use quorate_model::plan::{Approval, Plan, Proposal};
use quorate_model::request::OperatorRequest;
use quorate_model::wording::{Moved, Refusal};
use quorate_model::{Digest, Member, NodeId, NotDone, rules};

use crate::decision::DecisionBuilder;
use crate::handlers::{Admission, Assessor, Planner, Requests};
use crate::planning::plans::PlanRequest;
use crate::{Engine, Pending};

impl Engine {
    /// Checks that the proposal would yield a plan.
    ///
    /// # Errors
    /// The failed check, and an eligible alternative target.
    pub fn would_propose(&self, who: &str, what: &Proposal) -> Result<(), NotDone> {
        if let Some(run) = &self.durable.run {
            return Err(Refusal::Runs { plan: run.digest.clone() }.into());
        }
        let Err(none) = self.planner().draft(&PlanRequest::of(who, what.clone())) else {
            return Ok(());
        };
        let failing = none.checks.into_iter().filter(|c| !c.passed).collect();
        // A switchover terminates sessions that block replay only if the operator asks for it.
        let freeing = self
            .planner()
            .draft(&PlanRequest::of(who, Proposal { free_replay: true, ..what.clone() }));
        let freed =
            freeing.ok().and_then(|p| p.candidates.into_iter().find(|c| c.node == p.to.node));
        let why = freed.map_or(*none.why, |candidate| Refusal::AsksToFree { candidate });
        Err(NotDone { failing, instead: none.instead, ..NotDone::from(why) })
    }

    /// Checks that the pending plan can be executed, so that the operator gets an answer at once.
    ///
    /// # Errors
    /// The failed check and its reason.
    pub fn would_execute(&self, plan: &Digest, demoted: &str) -> Result<(), NotDone> {
        self.admission().would_execute(plan, demoted)
    }

    /// Checks that the voter set can be changed.
    ///
    /// # Errors
    /// The failed check and its reason.
    pub fn would_change_voters(&self, instruction: &VoterRequest) -> Result<(), NotDone> {
        self.admission().would_change_voters(instruction)
    }

    /// Checks that a node's data can be accepted as the cluster's history. That requires that there
    /// is no primary, and that no other node's data is valid by the high-water marks.
    ///
    /// # Errors
    /// The failed check and its reason.
    pub fn would_take_history(&self, instruction: &HistoryDeclaration) -> Result<(), NotDone> {
        self.admission().would_take_history(instruction)
    }

    /// Checks that every reported lease grant has expired. Until then, voters refuse to accept a
    /// history.
    ///
    /// # Errors
    /// The failed check and its reason.
    pub fn no_lease_runs(&self) -> Result<(), NotDone> {
        self.admission().no_lease_runs()
    }

    /// Checks that an override is allowed: there is no primary, and no voter to be removed is
    /// reachable.
    ///
    /// # Errors
    /// The failed check and its reason.
    pub fn would_override(&self, instruction: &OverrideRequest) -> Result<(), NotDone> {
        self.admission().would_override(instruction)
    }

    /// Why the last request or automatic attempt was refused; empty if there is no such refusal.
    pub fn refusal(&self) -> &str {
        &self.triggers.refusal
    }
}

impl Assessor<'_> {
    pub(crate) fn receive(&mut self, report: NodeReport) -> bool {
        let node = report.member.node.clone();
        let primary = self.evidence().primary().and_then(|p| self.nodes.get(&p));
        let primary = primary.and_then(|m| m.report.as_ref()).map(|r| &r.resource);
        let primary = primary.filter(|server| !server.no_offset);
        let primary_end = primary.map(|server| server.position);
        // A standby that is still on an earlier timeline is measured by its WAL sender.
        let senders = primary.into_iter().flat_map(|server| &server.standbys);
        let mut senders = senders.filter(|own| own.node == node && own.catches_up());
        let by_sender = senders.next().map(|own| own.lag_bytes);
        let is_data = self.evidence().is_data(&node);
        let now = self.now;
        let Some(evidence) = self.nodes.get_mut(&node) else { return false };
        // A report that was queued during a stall does not show that the node is alive now.
        let waited =
            self.plane.stalled && evidence.is_from_backlog(&report, now, self.plane.started);
        let news = evidence.receive((!waited).then_some(now), report);
        let lag = primary_end
            .filter(|_| is_data)
            .and_then(|end| evidence.report.as_ref()?.resource.lag_behind(end))
            .or(by_sender);
        evidence.remember_lag(now, lag);
        news
    }
}

impl<'a> Admission<'a> {
    pub(crate) fn would_execute(&self, plan: &Digest, demoted: &str) -> Result<(), NotDone> {
        if let Some(run) = &self.durable.run {
            return Err(Refusal::Runs { plan: run.digest.clone() }.into());
        }
        let Some(pending) = self.durable.pending.as_ref().filter(|p| p.digest == *plan) else {
            return Err(Refusal::NotWaiting { plan: plan.clone() }.into());
        };
        let moved = self.planner().plan_changes(&pending.plan);
        if !moved.is_empty() {
            return Err(Refusal::WorldMoved { moved }.into());
        }
        let name = pending.plan.demoted().map(NodeId::as_str);
        if name != Some(demoted) {
            let typed = demoted.to_owned();
            return Err(match pending.plan.confirmed_instead() {
                Some(wanted) => Refusal::WrongNode { typed, wanted: wanted.into() }.into(),
                None => Refusal::WrongName { typed }.into(),
            });
        }
        Ok(())
    }

    pub(crate) fn would_change_voters(&self, instruction: &VoterRequest) -> Result<(), NotDone> {
        if let Some(run) = &self.durable.run {
            return Err(Refusal::Runs { plan: run.digest.clone() }.into());
        }
        let holder = self
            .evidence()
            .primary()
            .and_then(|p| self.nodes.get(&p))
            .and_then(|m| m.report.as_ref())
            .filter(|r| r.holding.is_some());
        let Some(report) = holder else {
            return Err(Refusal::OnlyOverride.into());
        };
        let then = instruction.from_version;
        let now = report.vote.voters_version;
        if then != now {
            return Err(Refusal::WorldMoved { moved: vec![Moved::Voters { then, now }] }.into());
        }
        if let (None, Some(add)) = (&instruction.remove, &instruction.add)
            && !report.vote.members.contains(add)
        {
            let voters = report.vote.members.len() + 1;
            // A new voter that is reachable will grant the lease too.
            let answers = self.nodes.get(&add.node).is_some_and(|m| {
                m.report.as_ref().is_some_and(|r| r.member == *add)
                    && m.age(self.now).is_some_and(|a| a < quorate_model::Span::secs(2))
            });
            let granted =
                report.holding.as_ref().map_or(0, |h| h.promised_by.len()) + usize::from(answers);
            let majority = voters / 2 + 1;
            if granted < majority && voters > 2 {
                return Err(
                    Refusal::TooFewPromise { promised: granted, needed: majority, voters }.into()
                );
            }
        }
        // Only additions must be declared: a voter that is missing from the cluster file can still
        // be removed.
        if let Some(member) = &instruction.add
            && self.cluster.node(&member.node).is_none()
        {
            return Err(Refusal::Undeclared { node: member.node.clone() }.into());
        }
        Ok(())
    }

    /// The report of a live lease holder. Failed nodes are skipped, because their last report would
    /// claim the lease forever.
    fn live_lease_holder(&self) -> Option<&'a NodeReport> {
        let reported = self.nodes.values().filter(|m| !m.verdict.is_suspect_or_failed());
        reported.filter_map(|m| m.report.as_ref()).find(|r| r.holding.is_some())
    }

    pub(crate) fn would_take_history(
        &self,
        instruction: &HistoryDeclaration,
    ) -> Result<(), NotDone> {
        if let Some(holder) = self.live_lease_holder() {
            return Err(Refusal::HolderIsHistory { node: holder.member.node.clone() }.into());
        }
        let fresh = |m: &&crate::evidence::node::NodeEvidence| {
            m.age(self.now).is_some_and(|a| a < quorate_model::Span::secs(2))
        };
        let mut reported = self.nodes.values().filter(fresh).filter_map(|m| m.report.as_ref());
        if let Some(sound) = reported.clone().find(|r| {
            r.data.system.is_some() && r.data_fault.is_none() && r.member != instruction.member
        }) {
            return Err(Refusal::SoundData { node: sound.member.node.clone() }.into());
        }
        let node = instruction.member.node.clone();
        match reported.find(|r| r.member == instruction.member) {
            Some(r) if r.data.system == Some(instruction.system) => Ok(()),
            Some(r) => {
                Err(Refusal::OtherSystem { node, found: r.data.system, signed: instruction.system }
                    .into())
            }
            None => Err(Refusal::Silent { node }.into()),
        }
    }

    pub(crate) fn no_lease_runs(&self) -> Result<(), NotDone> {
        let left = |m: &crate::evidence::node::NodeEvidence| {
            let vote = &m.report.as_ref().filter(|r| !r.vote.released)?.vote;
            vote.lease_left.0.checked_sub(m.age(self.now)?.0).filter(|left| *left > 0)
        };
        let Some(left) = self.nodes.values().filter_map(left).max() else { return Ok(()) };
        Err(Refusal::LeaseRuns { left: quorate_model::Span(left) }.into())
    }

    pub(crate) fn would_override(&self, instruction: &OverrideRequest) -> Result<(), NotDone> {
        if self.live_lease_holder().is_some() {
            return Err(Refusal::NoNeedToOverride.into());
        }
        // A reinstalled node reports under the same name, but is a different member.
        let is = |m: &Member, evidence: &crate::evidence::node::NodeEvidence| {
            evidence.report.as_ref().is_none_or(|r| r.member == *m)
        };
        let reported = |m: &&Member| {
            self.nodes.get(&m.node).is_some_and(|n| {
                is(m, n) && n.age(self.now).is_some_and(|a| a < quorate_model::Span::secs(10))
            })
        };
        if let Some(alive) = instruction.remove.iter().find(reported) {
            return Err(Refusal::Alive { node: alive.node.clone(), answered: None }.into());
        }
        let fresh = self
            .nodes
            .values()
            .filter(|m| m.age(self.now).is_some_and(|a| a < quorate_model::Span::secs(2)));
        for report in fresh.filter_map(|m| m.report.as_ref()) {
            let lately = |age: quorate_model::Span| age < quorate_model::Span::secs(5);
            let named = |node: &NodeId| {
                let removed = instruction.remove.iter().find(|r| r.node == *node);
                removed.is_some_and(|r| self.nodes.get(node).is_none_or(|n| is(r, n)))
            };
            if let Some(seen) =
                report.peers.iter().find(|p| named(&p.node) && p.answered.is_some_and(lately))
            {
                return Err(Refusal::Alive {
                    node: seen.node.clone(),
                    answered: Some(report.member.node.clone()),
                }
                .into());
            }
        }
        self.no_lease_runs()
    }
}

impl Planner<'_> {
    /// What has changed since the plan was made, as far as it invalidates the plan.
    pub(crate) fn plan_changes(&self, plan: &Plan) -> Vec<Moved> {
        let mut changes = self.evidence().procedure(plan).changes(self, plan);
        if changes.is_empty() {
            changes.extend(self.harm(plan).map(|why| Moved::Logical { why: why.into() }));
        }
        changes
    }
}

impl Requests<'_> {
    pub(crate) fn handle_request(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        instruction: OperatorRequest,
    ) {
        match instruction {
            OperatorRequest::Propose(what) => self.propose(decision, who, what),
            OperatorRequest::Execute { plan, demoted, approval } => {
                self.execute(decision, &plan, &demoted, None, vec![approval]);
            }
            OperatorRequest::Verify { reason } if self.evidence().supervisor().is_some() => {
                let text = format!("{who} requested a verification: {reason}");
                self.evidence().note(
                    decision,
                    rules::VERIFY_ASKED,
                    who,
                    "command",
                    text,
                    serde_json::Value::Null,
                );
            }
            OperatorRequest::Verify { reason } if self.evidence().shares_traffic() => {
                self.verify_everywhere(decision, who, &reason)
            }
            OperatorRequest::Verify { reason } => {
                self.request_test_write(decision, who, reason.as_str())
            }
            OperatorRequest::Voters { instruction, approval } => {
                let Some(primary) = self.evidence().primary() else { return };
                let id = format!(
                    "{}/{}/voters/{}",
                    self.cluster.cluster_id, self.durable.epoch, instruction.from_version
                );
                let text = format!("{who}: {}: {}", instruction.describe(), instruction.reason);
                let data = serde_json::json!({"order": instruction, "approval": approval});
                self.evidence().note(decision, rules::VOTERS_CHANGE, who, "voters", text, data);
                decision.command(
                    primary,
                    Command {
                        id,
                        instruction: Instruction::Voters { instruction, approvals: vec![approval] },
                    },
                );
            }
            OperatorRequest::Override { instruction, approvals } => {
                self.override_voters(decision, who, instruction, approvals)
            }
            OperatorRequest::History { instruction, approvals } => {
                let by: Vec<&str> = approvals.iter().map(|a| a.by.as_str()).collect();
                let text = format!("HISTORY by {}: {}", by.join(" and "), instruction.describe());
                let data = serde_json::json!({"order": instruction, "approvals": approvals});
                self.evidence().note(decision, rules::HISTORY, who, "history", text, data);
                for node in self.nodes.keys() {
                    let id = format!(
                        "{}/{}/history/{}/{node}",
                        self.cluster.cluster_id, self.durable.epoch, instruction.system
                    );
                    let instruction = Instruction::History {
                        instruction: instruction.clone(),
                        approvals: approvals.clone(),
                    };
                    decision.command(node.clone(), Command { id, instruction });
                }
            }
            OperatorRequest::CommitAlone { instruction, approvals } => {
                self.commit_alone(decision, who, instruction, approvals)
            }
            OperatorRequest::Acknowledge { reason } => {
                self.durable.acknowledged = self.wall;
                self.durable.lost_slots.clear();
                self.evidence().note(
                    decision,
                    rules::ACKNOWLEDGED,
                    who,
                    "acknowledgement",
                    format!("{who}: {reason}"),
                    serde_json::Value::Null,
                );
                self.triggers.retry_at = self.now;
            }
            instruction @ OperatorRequest::Copy { .. } => {
                self.backup_tasks().order_copy(decision, who, &instruction)
            }
            OperatorRequest::Backup { task, node } => {
                self.backup_tasks().start_backup_task(decision, who, task, node.as_ref())
            }
            OperatorRequest::AbortRollout { reason } => {
                self.rollouts().roll_back(decision, who, &format!("aborted by {who}: {reason}"))
            }
            OperatorRequest::Hold { lasts, reason } => self.hold(decision, who, lasts, &reason),
            OperatorRequest::Restart { node, reason } => self.restart(decision, who, node, &reason),
            OperatorRequest::Drain { node, reason } => self.drain(decision, who, node, reason),
            OperatorRequest::Dismiss { plan, reason } => {
                self.dismiss(decision, who, &plan, &reason)
            }
        }
    }

    fn propose(&mut self, decision: &mut DecisionBuilder, who: &str, what: Proposal) {
        if let Some(run) = &self.durable.run {
            self.triggers.refusal = Refusal::Runs { plan: run.digest.clone() }.to_string();
            return;
        }
        let request = PlanRequest::of(who, what);
        match self.runner().make_plan(&request) {
            Ok(plan) => {
                self.triggers.refusal.clear();
                let (digest, data) = plan.sealed();
                let text = format!(
                    "{who} requested plan {}: {}",
                    digest.short(),
                    crate::planning::plans::summary(&plan)
                );
                let before = self.durable.pending.as_ref().map(|p| p.digest.short().to_owned());
                self.pending_plan.notice = None;
                if let Some(before) = before {
                    let now = digest.short();
                    self.phases().set_plan_notice(format!(
                        "plan {before} was replaced by plan {now}, requested by {who}; \
                                 review it"
                    ));
                }
                self.evidence().note(decision, rules::PROPOSED, who, "plan", text, data);
                self.durable.pending =
                    Some(Pending { plan, digest, since: self.now, expires: None });
            }
            Err(refusal) => self.triggers.refusal = refusal.why.to_string(),
        }
    }

    fn request_test_write(&mut self, decision: &mut DecisionBuilder, who: &str, reason: &str) {
        let Some(primary) = self.evidence().primary() else {
            self.triggers.refusal = Refusal::NeverHeld.to_string();
            return;
        };
        let id =
            format!("{}/{}/verify/{}", self.cluster.cluster_id, self.durable.epoch, self.now.0);
        self.attempts.verify_asked.clone_from(&id);
        let text = format!("{who} requested a test write on {primary}: {reason}");
        self.evidence().note(
            decision,
            rules::VERIFY_ASKED,
            who,
            "command",
            text,
            serde_json::Value::Null,
        );
        decision.command(primary, Command { id, instruction: Instruction::Prove });
    }

    fn override_voters(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        instruction: OverrideRequest,
        approvals: Vec<Approval>,
    ) {
        let by: Vec<&str> = approvals.iter().map(|a| a.by.as_str()).collect();
        let text = format!("OVERRIDE by {}: {}", by.join(" and "), instruction.describe());
        let data = serde_json::json!({"order": instruction, "approvals": approvals});
        self.evidence().note(decision, rules::OVERRIDDEN, who, "override", text, data);
        let gone = |n: &NodeId| instruction.remove.iter().any(|m| m.node == *n);
        for node in self.nodes.keys().filter(|n| !gone(n)) {
            let id = format!(
                "{}/{}/override/{}/{node}",
                self.cluster.cluster_id, self.durable.epoch, instruction.left.version
            );
            let instruction = Instruction::Override {
                instruction: instruction.clone(),
                approvals: approvals.clone(),
            };
            decision.command(node.clone(), Command { id, instruction });
        }
    }
}
