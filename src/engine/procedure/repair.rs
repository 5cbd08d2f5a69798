//! A repair that destroys something on one node: dropping a slot, rebuilding a standby, or finishing a prepared
//! transaction. It is approved as any plan is, and reaches the agent through the stages of a change of settings.

use quorate_model::maintenance::{Maintenance, Repair, Task};
use quorate_model::observation::ResourceState;
use quorate_model::plan::{Plan, PlanKind, Step, StepKind};
use quorate_model::view::Outcome;
use quorate_model::wording::{Begun, Moved, PartName, Refusal};
use quorate_model::{Member, Span, Timestamp, rules};

use super::maintenance::{RollingChange, STEP_MAX};
use super::{Ending, Procedure, StepStatus, Verification};
use crate::Run;
use crate::decision::DecisionBuilder;
use crate::handlers::{Planner, Runner};
use crate::planning::footprint::{Destination, Footprint};
use crate::planning::plans::{NoPlan, PlanRequest, in_place};

pub(super) struct NodeRepair;

fn footprint(planner: &Planner<'_>, Repair { node, task }: &Repair) -> Footprint {
    if *task != Task::Rebuild {
        return Footprint::none();
    }
    let is_in_place = planner.cluster.backup.as_ref().is_some_and(|it| it.rebuilds_standbys);
    Footprint {
        stops: vec![vec![node.clone()]],
        discards: Vec::from_iter(is_in_place.then(|| node.clone())),
        clones: vec![node.clone()],
        is_in_place,
        destination: Destination::Unchanged,
    }
}

/// The primary, if the repair may begin now. The agent checks its own part again.
fn admit(planner: &Planner<'_>, repair: &Repair) -> Result<Member, String> {
    let Repair { node, task } = repair;
    let primary = planner
        .evidence()
        .fresh_reports()
        .find(|report| report.holding.is_some() && report.resource.state == ResourceState::Primary);
    let primary = primary.ok_or("this needs a working primary")?;
    let own = planner.evidence().fresh_reports().find(|report| report.member.node == *node);
    let own = own.ok_or_else(|| format!("{node} does not report"))?;
    let serving =
        own.resource.serving.as_ref().ok_or_else(|| format!("{node} has no PostgreSQL"))?;
    let source = &primary.member.node;
    let obstacle = match task {
        Task::DropSlot(name) => match serving.slots.iter().find(|slot| slot.name == *name) {
            // Reports leave out the standbys' slots.
            None if name.starts_with("quorate_") => Some(format!("slot {name} belongs to quorate")),
            None => Some(format!("{node} has no slot {name}")),
            Some(slot) if slot.active => Some(format!("slot {name} is in use")),
            Some(slot) if slot.may_be_dropped() => None,
            Some(_) => Some(format!("slot {name} belongs to quorate, to a link or to the primary")),
        },
        Task::Rebuild if node == source => {
            Some(format!("{node} is the primary; switch over first"))
        }
        Task::Rebuild => planner.obstacle(&footprint(planner, repair)),
        Task::Finish(_) => (node != source).then(|| format!("{node} is not the primary")),
    };
    obstacle.map_or(Ok(primary.member.clone()), Err)
}

fn steps(repair: &Repair) -> Vec<Step> {
    let step = |kind, action: String, verification: &str| Step {
        kind,
        node: repair.node.clone(),
        action,
        precondition: "the previous step has succeeded".into(),
        verification: verification.into(),
        compensation: if kind == StepKind::Configure { "none is possible" } else { "none needed" }
            .into(),
        budget: STEP_MAX,
    };
    let (action, result) = match &repair.task {
        Task::DropSlot(name) => {
            (format!("drop slot {name}, if it is still inactive"), "the slot is gone")
        }
        Task::Rebuild => {
            (format!("start a new copy of the primary on {}", repair.node), "the agent has begun")
        }
        Task::Finish(it) => (
            format!(
                "{} transaction {}, if it is still prepared",
                it.either("commit", "roll back"),
                it.name()
            ),
            "the server has confirmed it",
        ),
    };
    vec![
        step(
            StepKind::Check,
            format!("check the plan on {}", repair.node),
            "its agent accepts the signatures",
        ),
        step(StepKind::Configure, action, result),
        step(StepKind::Commit, "record the result".into(), "the agent has stored it"),
    ]
}

impl Procedure for NodeRepair {
    fn draft(&self, planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        let refused = |why| NoPlan::new(Refusal::Maintenance { why });
        let repair = request.what.maintenance.as_ref().and_then(|wanted| wanted.repair().cloned());
        let repair = repair.ok_or_else(|| refused("the request names no repair".into()))?;
        let primary = admit(planner, &repair).map_err(refused)?;
        let constraints = planner.limits().permitted(request, &primary, PlanKind::Settings)?;
        let node = &repair.node;
        let (impact, way_back) = match &repair.task {
            Task::DropSlot(name) => (
                format!("the consumer of slot {name} loses its position, and has to start over"),
                "none: a dropped slot cannot be restored",
            ),
            Task::Finish(it) => (
                format!(
                    "transaction {} is {} here, whatever its coordinator has decided for other systems",
                    it.name(),
                    it.either("committed", "rolled back")
                ),
                "none: a finished transaction cannot be prepared again",
            ),
            Task::Rebuild if footprint(planner, &repair).is_in_place => (
                format!("{node} stops at once, and its data is overwritten from the backups"),
                "none: the node has no data until a copy is complete",
            ),
            Task::Rebuild => (
                format!(
                    "the data of {node} is replaced once the copy is complete; its sessions are closed then"
                ),
                "the old data stays if the copy fails",
            ),
        };
        Ok(Plan {
            blast_radius: vec![impact],
            steps: steps(&repair),
            way_back: way_back.into(),
            maintenance: Some(Box::new(Maintenance {
                nodes: vec![node.clone()],
                ..repair.maintenance()
            })),
            ..in_place(planner, request, &primary, PlanKind::Settings, constraints)
        })
    }

    fn footprint(&self, planner: &Planner<'_>, plan: &Plan) -> Footprint {
        plan.repair().map_or_else(Footprint::none, |repair| footprint(planner, repair))
    }

    fn summary(&self, plan: &Plan) -> String {
        plan.title()
    }

    fn changes(&self, planner: &Planner<'_>, plan: &Plan) -> Vec<Moved> {
        RollingChange.changes(planner, plan)
    }

    fn failed_since(&self, planner: &Planner<'_>, _: &Plan) -> Timestamp {
        planner.now
    }

    fn start(&self, _: &mut Runner<'_>, _: &mut DecisionBuilder, _: &Run) {}

    /// The approval may have taken a while, so the conditions are checked until the agent has the plan.
    fn superseded(&self, planner: &Planner<'_>, run: &Run) -> Option<Ending> {
        let repair = run.plan.repair().filter(|_| run.due() == Some(StepKind::Check));
        match repair.and_then(|repair| admit(planner, repair).err()) {
            Some(why) => Some(Ending::new(rules::OVERTAKEN, Outcome::Aborted, why)),
            None => {
                let why = RollingChange.superseded(planner, run)?.why;
                let outcome = self.outcome_of_failure(planner, run, run.due()?);
                let rule = match outcome {
                    Outcome::Aborted => rules::OVERTAKEN,
                    Outcome::Unproved => rules::UNPROVED,
                    _ => rules::STEP_LATE,
                };
                Some(Ending::new(rule, outcome, why))
            }
        }
    }

    fn step_status(&self, planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus {
        RollingChange.step_status(planner, run, kind)
    }

    fn replay_left(&self, _: &Planner<'_>, _: &Run) -> Option<u64> {
        None
    }

    fn send_commands(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &mut Run,
        kind: StepKind,
    ) {
        RollingChange.send_commands(runner, decision, run, kind);
    }

    /// A repair cannot be undone, so once its agent may have the command, only that agent can call it aborted.
    fn outcome_of_failure(&self, planner: &Planner<'_>, run: &Run, kind: StepKind) -> Outcome {
        let report = run.plan.repair().and_then(|repair| planner.evidence().report(&repair.node));
        let is_unrepaired = report.and_then(|own| own.maintenance.as_ref()).is_some_and(|own| {
            own.is_unrepaired && own.plan.as_ref().is_some_and(|(plan, _)| *plan == run.digest)
        });
        if is_unrepaired { Outcome::Aborted } else { self.outcome_of_timeout(kind) }
    }

    fn outcome_of_timeout(&self, kind: StepKind) -> Outcome {
        match kind {
            StepKind::Check => Outcome::Aborted,
            StepKind::Configure => Outcome::Unknown,
            _ => Outcome::Unproved,
        }
    }

    fn aborts_on_refusal(&self, _: &Planner<'_>, run: &Run) -> bool {
        run.due() == Some(StepKind::Check)
    }

    fn irreversible_action(&self, _: &Planner<'_>, run: &Run) -> Option<Begun> {
        let node = run.plan.repair()?.node.clone();
        (run.due() != Some(StepKind::Check)).then_some(Begun::Repair { node })
    }

    fn has_interrupted(&self, _: &Planner<'_>, _: &Run) -> bool {
        false
    }

    fn acting_time(&self, planner: &Planner<'_>, run: &Run) -> Span {
        planner.now.since(run.since)
    }

    /// The steps have the agent's evidence. A repair is needed when something is wrong, so the rest of the
    /// cluster is not judged.
    fn verify(&self, _: &Planner<'_>, run: &Run) -> Result<Verification, String> {
        let parts = vec![(PartName::Loss, true, run.plan.loss.to_string())];
        Ok(Verification { outage: Span::ZERO, loss: Some(run.plan.loss.clone()), parts })
    }

    fn finish(&self, _: &mut Runner<'_>, _: &mut DecisionBuilder, _: &Run, _: &Ending) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use quorate_model::fixtures::report;
    use quorate_model::observation::NodeReport;
    use quorate_model::readiness::Slot;
    use quorate_model::topology::Strategy;
    use quorate_model::writes::WriteRecord;

    fn refusal(node: &str, task: Task, change: fn(&mut NodeReport)) -> String {
        let mut world = World::steady(Strategy::Manual);
        let mut reports = ["n1", "n2", "n3"].map(report);
        let slot = |name: &str, active| {
            let slot = serde_json::json!({"name": name, "logical": false, "active": active, "holds": 0, "carried": false});
            serde_json::from_value::<Slot>(slot).unwrap()
        };
        for report in &mut reports {
            report.resource.serving.get_or_insert_default().slots =
                vec![slot("old", false), slot("used", true), slot("quorate_n2", false)];
        }
        let writes = WriteRecord { completed: Some(Span::ZERO), ..WriteRecord::default() };
        reports[0].resource.writes = Some(writes);
        change(&mut reports[0]);
        reports.into_iter().for_each(|report| world.receive(report));
        let repair = Repair { node: node.into(), task };
        admit(&world.engine.planner(), &repair).err().unwrap_or_default()
    }

    #[test]
    fn only_an_inactive_slot_of_a_user_is_dropped() {
        let drop = |name: &str| refusal("n1", Task::DropSlot(name.into()), |_| {});
        assert_eq!(drop("old"), "");
        assert!(drop("used").contains("in use") && drop("other").contains("no slot"));
        assert!(drop("quorate_n2").contains("belongs to quorate"));
    }

    #[test]
    fn a_prepared_transaction_is_finished_on_the_primary_and_hidden_from_older_readers() {
        let finish =
            quorate_model::maintenance::Finish { gid: "a\nb".into(), xid: 7, commits: true };
        let task = Task::Finish(finish);
        assert_eq!(refusal("n1", task.clone(), |_| {}), "");
        assert!(refusal("n2", task.clone(), |_| {}).contains("not the primary"));
        let sent = Repair { node: "n1".into(), task }.maintenance();
        assert!(sent.repair.is_none() && sent.repair().is_some());
        assert_eq!(sent.to_string(), r"commit of prepared transaction a\nb");
    }

    #[test]
    fn a_repair_that_its_agent_may_have_made_is_not_called_aborted() {
        use quorate_model::maintenance::{Finish, MaintenanceReport, Stage};
        let outcome = |last: Stage, is_unrepaired: bool| {
            let mut world = World::steady(Strategy::Manual);
            let n1 = |maintenance| {
                let mut report = NodeReport { maintenance, ..report("n1") };
                report.resource.serving.get_or_insert_default();
                report
            };
            world.receive(n1(Some(MaintenanceReport::default())));
            let task = Task::Finish(Finish { gid: "a".into(), xid: 7, commits: true });
            let maintenance = Some(Box::new(Repair { node: "n1".into(), task }.maintenance()));
            world.begin(quorate_model::plan::Proposal { maintenance, ..Default::default() });
            let digest = world.engine.snapshot().run.as_ref().unwrap().digest.clone();
            for stage in [Stage::Checked].into_iter().chain([last; 400]) {
                let plan = Some((digest.clone(), stage));
                let is_unrepaired = is_unrepaired && stage == Stage::Undone;
                world.receive(n1(Some(MaintenanceReport {
                    plan,
                    is_unrepaired,
                    ..Default::default()
                })));
                ["n2", "n3"].into_iter().for_each(|node| world.receive(report(node)));
                world.pass(100);
            }
            world.engine.view().run.as_ref().unwrap().outcome.unwrap()
        };
        assert_eq!(outcome(Stage::Undone, true), Outcome::Aborted);
        assert_eq!(outcome(Stage::Undone, false), Outcome::Unknown);
        assert_eq!(outcome(Stage::Checked, false), Outcome::Unknown, "no answer in time");
        assert_eq!(outcome(Stage::Written, false), Outcome::Unproved);
    }

    #[test]
    fn a_standby_that_cannot_start_is_rebuilt_although_commits_wait_for_it() {
        let is_admitted = |error: &str| {
            let mut world = World::steady(Strategy::Manual);
            let [mut n1, mut n2] = ["n1", "n2"].map(report);
            n1.resource.standbys.clear();
            n1.resource.writes =
                Some(WriteRecord { waiting: Some(Span::secs(9)), ..WriteRecord::default() });
            n2.resource.serving.get_or_insert_default();
            n2.resource.state = ResourceState::Starting;
            n2.resource.setback = (0..3).fold(None, |before, _| {
                Some(quorate_model::observation::Setback::after(before, error, n2.sent))
            });
            [n1, n2].into_iter().for_each(|own| world.receive(own));
            admit(&world.engine.planner(), &Repair { node: "n2".into(), task: Task::Rebuild })
                .is_ok()
        };
        assert!(is_admitted("FATAL:  incorrect checksum in control file"));
        assert!(!is_admitted("FATAL:  could not access file \"missing\""));
    }

    #[test]
    fn a_rebuild_needs_a_sound_writable_primary_that_does_without_the_standby() {
        let rebuild = |change| refusal("n2", Task::Rebuild, change);
        assert_eq!(rebuild(|_| {}), "");
        assert!(refusal("n1", Task::Rebuild, |_| {}).contains("is the primary"));
        assert!(rebuild(|n1| n1.resource.corruption = Some("a page".into())).contains("damaged"));
        assert!(rebuild(|n1| n1.resource.writes = None).contains("complete writes"));
        assert!(rebuild(|n1| n1.resource.standbys.truncate(1)).contains("commits would wait"));
    }
}
