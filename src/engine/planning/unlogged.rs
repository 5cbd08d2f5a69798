//! Whether a role change moves the unlogged tables, on which terms, and what became of them.

use quorate_model::avoidable_loss::{LossKind, Unlogged, UnloggedPolicy};
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::{Plan, PlanKind, StepKind};
use quorate_model::protection::{MOVES_LATE_UNLOGGED, MOVES_UNLOGGED};
use quorate_model::size::Size;
use quorate_model::unlogged::{Files, Obstacle, TimeLimit, Transfer, TransferFacts};
use quorate_model::view::{StepState, StepView};
use quorate_model::wording::{Part, PartName};
use quorate_model::{NodeId, Span};

use crate::Run;
use crate::handlers::{Evidence, Ranking};

/// Assumed until the target has measured its speed. They are low, so that only small tables move without that.
const UNMEASURED_BYTES_PER_SECOND: u64 = 2 << 20;
const UNMEASURED_PER_FILE: Span = Span::millis(20);
/// The time that is left for the other steps.
const RESERVE: Span = Span::secs(2);
/// The longest that the shutdown checkpoint may be expected to take. The agent forces a stop after 15 s.
const FLUSH_MAX: Span = Span::secs(10);

/// The tables have no names if they were empty when the plan was made.
fn with_names(text: String, tables: &str) -> String {
    if tables.is_empty() { text } else { format!("{text}: {tables}") }
}

/// Whether a run that must keep the unlogged tables has told the primary to stop.
pub(crate) fn has_stopped_with_unlogged(transfer: Option<&Transfer>, steps: &[StepView]) -> bool {
    transfer.is_some_and(|transfer| transfer.is_required)
        && steps.iter().any(|step| step.kind == StepKind::Fence && step.state != StepState::Waiting)
}

impl Run {
    pub(crate) fn transfer(&self) -> Option<&Transfer> {
        self.plan.unlogged.as_ref().or(self.late_transfer.as_ref())
    }
}

impl<'a> Evidence<'a> {
    /// The unlogged tables that had data when the node was last primary.
    pub(crate) fn unlogged_tables(&self, node: &NodeId) -> Option<&'a Unlogged> {
        self.report(node)?.resource.serving.as_ref()?.unlogged.as_ref()
    }

    fn transfer_facts(&self, node: &NodeId) -> Option<&'a TransferFacts> {
        Some(&self.report(node)?.resource.serving.as_ref()?.transfer)
    }

    /// The former primary, if it has stopped for a switchover that then failed, and may resume with its
    /// unlogged tables. A failover would empty them. One that is silent may only be cut off.
    pub(crate) fn keeper_of_unlogged(&self) -> Option<&'a NodeId> {
        let run = self.durable.last_run.as_ref()?;
        let from = run.body.from.as_ref()?;
        let transfer = run.body.unlogged.as_ref().or(run.late_transfer.as_ref());
        let was_stopped = has_stopped_with_unlogged(transfer, &run.steps);
        let is_last = self.durable.epoch == run.body.epoch || self.is_unwritten();
        let report = self.report(&from.node)?;
        let facts = self.transfer_facts(&from.node)?;
        let has_crashed =
            matches!(report.resource.state, ResourceState::Stopped(_)) && !facts.is_saved;
        let can_resume =
            report.member == *from && report.data_fault.is_none() && facts.exits_in.is_none();
        (was_stopped && is_last && can_resume && !has_crashed).then_some(&from.node)
    }

    /// Whether the new primary has the rows of the unlogged tables. `None` if there were none.
    pub(crate) fn unlogged_part(&self, run: &Run) -> Option<Part> {
        let planned = run.transfer().map(|transfer| transfer.tables.clone());
        let emptied = run.avoidable.iter().find_map(|loss| loss.tables());
        let tables = emptied.map(Unlogged::to_string).or(planned)?;
        let to = &run.plan.to.node;
        let timeline = self.report(to).map(|report| report.resource.position.timeline);
        let restored = self.transfer_facts(to).and_then(|facts| facts.restored);
        let (is_kept, result) = match restored.filter(|it| Some(it.timeline) == timeline) {
            Some(restored) if restored.has_rows => (true, "kept".into()),
            _ if tables.is_empty() => return None,
            None if run.transfer().is_some() => {
                (false, format!("not checked, because the agent of {to} has restarted"))
            }
            _ => (false, "emptied".into()),
        };
        Some((PartName::Unlogged, is_kept, with_names(result, &tables)))
    }
}

impl Ranking<'_> {
    /// The terms on which the plan could move the unlogged tables now. `None` if there is nothing to move, or
    /// the plan must not wait for them.
    pub(crate) fn transfer(&self, plan: &Plan) -> Option<Result<Transfer, Obstacle>> {
        let from = plan.demoted().filter(|from| **from != plan.to.node)?;
        let facts = self.evidence().transfer_facts(from)?;
        let is_handover = facts.exits_in.is_some() && self.evidence().has_fresh_report(from);
        let may_wait = match plan.kind {
            PlanKind::Switchover | PlanKind::Failback => true,
            PlanKind::Failover => is_handover,
            _ => false,
        };
        let is_wanted = may_wait && self.policy.unlogged_tables == UnloggedPolicy::Keep;
        let files = facts.files.as_ref().filter(|_| is_wanted)?;
        Some(self.terms(plan, from, files, facts.exits_in))
    }

    /// Adds the transfer to a role change, if it is possible and the loss is not among the `accepted`.
    pub(crate) fn add_transfer(&self, plan: &mut Plan, accepted: &[LossKind]) {
        if accepted.contains(&LossKind::UnloggedTables) {
            return;
        }
        let (Some(Ok(transfer)), Some(from)) = (self.transfer(plan), plan.demoted().cloned())
        else {
            return;
        };
        let Transfer { tables, bytes, estimate, limit, .. } = &transfer;
        let failure = match transfer.is_required {
            true => format!("{from} resumes as primary"),
            false => "they are emptied".into(),
        };
        let size = Size(bytes.next_multiple_of(1 << 20));
        let cost = format!(
            "unlogged tables move to {}, which adds about {estimate} for {size}",
            plan.to.node
        );
        let line =
            format!("{}; if that fails or takes over {limit}, {failure}", with_names(cost, tables));
        plan.blast_radius.push(line);
        for step in plan.steps.iter_mut().filter(|step| step.kind == StepKind::Claim) {
            step.action = format!("fetch the unlogged tables from {from}; {}", step.action);
            step.budget = step.budget + *limit;
        }
        plan.unlogged = Some(transfer);
    }

    /// The terms for a planned change whose primary had no unlogged table when the plan was made.
    pub(crate) fn late_transfer(&self, plan: &Plan) -> Option<Transfer> {
        let target = self.evidence().report(&plan.to.node)?;
        let is_wanted = plan.kind.is_planned()
            && plan.unlogged.is_none()
            && !plan.accepted_losses.contains(&LossKind::UnloggedTables);
        if is_wanted && target.vote.protocol >= MOVES_LATE_UNLOGGED {
            self.transfer(plan)?.ok()
        } else {
            None
        }
    }

    /// Gives a run those terms, before its candidate is armed.
    pub(crate) fn add_late_transfer(&self, run: &mut Run) {
        let Some(transfer) = self.late_transfer(&run.plan) else { return };
        run.avoidable.retain(|loss| loss.tables().is_none());
        if run.late_transfer.is_none() {
            for step in run.steps.iter_mut().filter(|step| step.kind == StepKind::Claim) {
                step.budget = step.budget + transfer.limit;
            }
        }
        run.late_transfer = Some(transfer);
    }

    fn terms(
        &self,
        plan: &Plan,
        from: &NodeId,
        files: &Files,
        exits_in: Option<Span>,
    ) -> Result<Transfer, Obstacle> {
        let to = &plan.to.node;
        let tables = self.evidence().unlogged_tables(from);
        if let Some((name, method)) = tables.and_then(|tables| tables.unsupported.clone()) {
            return Err(Obstacle::Unsupported { name, method });
        }
        // An older voter or pooler host would compute another digest of the plan.
        let is_old = |report: &&NodeReport| report.vote.protocol < MOVES_UNLOGGED;
        if let Some(old) = self.evidence().fresh_reports().find(is_old) {
            return Err(Obstacle::OldAgent(old.member.node.clone()));
        }
        let (rules, classes) = (&self.policy.constraints.residency, &self.cluster.data_classes);
        let region = self.cluster.node(to).map_or("", |node| &node.region);
        if let Some(why) = rules.refusal_of_copy(classes, region, self.wall) {
            return Err(Obstacle::Residency(why));
        }
        self.check_space(to, files)?;

        let speed = self.evidence().transfer_facts(to).and_then(|facts| facts.speed.as_ref());
        let speed = speed.filter(|speed| speed.from == *from);
        if speed.zip(files.has_checksums).is_some_and(|(target, own)| target.has_checksums != own) {
            return Err(Obstacle::Checksums);
        }
        let rate = speed.map_or(UNMEASURED_BYTES_PER_SECOND, |it| it.bytes_per_second.max(1));
        let per_file = speed.map_or(UNMEASURED_PER_FILE, |it| it.per_file);
        let time_for = |bytes: u64| Span::millis(bytes.saturating_mul(1_000) / rate);
        let bytes = files.total();
        let buffered = if plan.kind.is_planned() { bytes.min(files.buffers) } else { 0 };
        let estimate = time_for(bytes + buffered) + Span(per_file.0.saturating_mul(files.count));
        let (available, limit) = self.time_available(exits_in);
        for (bytes, estimate, available, limit) in [
            (bytes, estimate, available, limit),
            (buffered, time_for(buffered), FLUSH_MAX, TimeLimit::Stop),
        ] {
            if estimate > available {
                return Err(match speed {
                    Some(_) => Obstacle::TooSlow { bytes, estimate, available, limit },
                    None => Obstacle::Unmeasured(to.clone()),
                });
            }
        }
        let is_required = !plan.is_forced();
        let limit =
            if is_required { available } else { available.min(estimate + estimate + RESERVE) };
        let tables = tables.map(Unlogged::to_string).unwrap_or_default();
        Ok(Transfer { tables, bytes, estimate, limit, is_required })
    }

    /// The time that the tightest limit leaves for a transfer.
    fn time_available(&self, exits_in: Option<Span>) -> (Span, TimeLimit) {
        let poolers = Vec::from_iter(self.cluster.routes.iter().filter_map(|route| route.pooler()));
        let drain = poolers.iter().map(|pooler| pooler.pause_budget.0).max().unwrap_or(0);
        let whole = (self.policy.max_failover_time.0.saturating_sub(drain), TimeLimit::RoleChange);
        let pauses = poolers.iter().map(|pooler| (pooler.pause_limit.0, TimeLimit::Pause));
        let others = pauses.chain(exits_in.map(|left| (left.0, TimeLimit::Shutdown)));
        let (time, limit) = others.chain([whole]).min_by_key(|(time, _)| *time).unwrap_or(whole);
        (Span(time.saturating_sub(RESERVE.0)), limit)
    }

    /// Each volume of the target must hold its share of the files, and still be fit for a primary.
    fn check_space(&self, to: &NodeId, files: &Files) -> Result<(), Obstacle> {
        let disks = self.evidence().report(to).map_or(&[][..], |report| &report.disks);
        for space in disks.iter().filter(|space| space.total > 0) {
            let is_here = |oid: &String| match disks.iter().find(|it| it.tablespaces.contains(oid))
            {
                Some(other) => other == space,
                None => space.what == "data",
            };
            let own = files.bytes.iter().filter(|(oid, _)| is_here(oid));
            let bytes: u64 = own.map(|(_, bytes)| bytes).sum();
            let needed = bytes + self.policy.constraints.disk_free_min;
            if bytes > 0 && needed > space.free {
                let (node, path) = (to.clone(), space.path.clone());
                return Err(Obstacle::NoSpace { node, path, needed, free: space.free });
            }
        }
        Ok(())
    }
}
