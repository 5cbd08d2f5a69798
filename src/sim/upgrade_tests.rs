//! Major upgrades under faults. The oracle checks that there is one writer, and that no commit is lost.

use quorate_engine::Snapshot;
use quorate_incident::{Incidents, Observation};
use quorate_model::Span;
use quorate_model::incident::IncidentRequest;
use quorate_model::plan::{PlanKind, Proposal, StepKind};
use quorate_model::request::OperatorRequest;
use quorate_model::upgrade::{Stage, Upgrade};
use quorate_model::view::Outcome;

use crate::node::database::{SYSTEM, UPGRADED};
use crate::region_tests::node;
use crate::testing::warm_cluster;
use crate::world::World;
use crate::{Fault, Whom};

const STEPS: [StepKind; 9] = [
    StepKind::Check,
    StepKind::Checkpoint,
    StepKind::Fence,
    StepKind::Upgrade,
    StepKind::Decide,
    StepKind::Promote,
    StepKind::Follow,
    StepKind::Verify,
    StepKind::Analyze,
];

pub(super) fn terms(continues_alone: bool) -> Upgrade {
    Upgrade { from: 15, to: 17, continues_alone, has_backup_elsewhere: true, ..Upgrade::default() }
}

fn begin(mut world: World, continues_alone: bool) -> World {
    let upgrade = Some(Box::new(terms(continues_alone)));
    world.operator_proposes(Proposal { upgrade, ..Proposal::default() });
    world
}

fn begun(regions: &[usize], continues_alone: bool) -> World {
    begin(warm_cluster(regions, "").world(), continues_alone)
}

impl World {
    pub(super) fn durable(&self) -> &Snapshot {
        self.planes[0].engine().unwrap().snapshot()
    }

    pub(super) fn reach(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let end = self.now + Span::secs(120);
        while !holds(self) {
            assert!(
                self.now < end,
                "{what}: {:#?}",
                self.records.iter().rev().take(30).map(|(_, it)| &it.text).collect::<Vec<_>>()
            );
            self.step();
        }
    }

    fn at_step(mut self, kind: StepKind) -> Self {
        self.reach(kind.word(), |world| {
            world.durable().run.as_ref().is_some_and(|run| run.due() == Some(kind))
        });
        self
    }

    fn at_stage(mut self, stage: Stage) -> Self {
        self.reach("the stage", |world| {
            world.hosts[0].record.upgrade.as_ref().is_some_and(|own| own.stage == stage)
        });
        self
    }

    pub(super) fn pass(&mut self, seconds: u64) {
        self.run_until(self.now + Span::secs(seconds));
    }

    /// The host that has acknowledged a write within the last second.
    fn writer(&self) -> Option<usize> {
        self.hosts
            .iter()
            .position(|host| host.accepts_writes() && self.now.since(host.acked_at) < Span::secs(1))
    }

    /// Ends every fault, waits for a whole cluster, and returns its system identifier.
    fn recovers(&mut self, case: &str) -> u64 {
        self.inject(&Fault::Heal);
        self.inject(&Fault::PowerOn(vec![Whom::Powerless]));
        if !self.planes[0].is_up() {
            self.inject(&Fault::StartPlane(0));
        }
        self.reach(case, |world| {
            let is_whole = |host: usize| {
                world.hosts[host].db.senders.len() + 1 == world.cluster.data_nodes().count()
            };
            let has_ended = world
                .hosts
                .iter()
                .flat_map(|host| &host.record.upgrade)
                .all(|own| own.stage == Stage::Done);
            has_ended && world.writer().is_some_and(is_whole) && world.durable().run.is_none()
        });
        let data = self.hosts[self.writer().unwrap()].db.clone();
        self.oracle.settle(self.now, case, &data);
        assert_eq!(
            (&self.oracle.violations[..], &self.oracle.lost[..]),
            (&[][..], &[][..]),
            "{case}"
        );
        assert!(!self.oracle.forgiven && self.oracle.acknowledged() > 0);
        for own in self.hosts.iter().flat_map(|host| &host.record.upgrade) {
            assert_eq!(own.is_committed(), data.system == UPGRADED, "{case}");
        }
        data.system
    }
}

#[test]
fn commits_wait_for_the_first_clone_unless_the_plan_lets_them_continue() {
    for (regions, is_alone) in [(&[3][..], false), (&[3], true), (&[2, 0], true)] {
        let mut world = begun(regions, is_alone).at_stage(Stage::Converted);
        world.inject(&Fault::FillDisk(node("n2")));
        world = world.at_step(StepKind::Promote);
        world.reach("the promotion", |world| world.hosts[0].accepts_writes());
        assert_eq!(world.hosts[0].db.sync.1, usize::from(!is_alone));
        world.inject(&Fault::MendDisk(node("n2")));
        assert_eq!(world.recovers("no fault"), UPGRADED);
        assert_eq!(world.last_run().unwrap().outcome, Some(Outcome::Verified));
        world.reach("protection", |world| world.hosts[0].db.sync.1 == 1);
    }
}

fn in_each_step(faults: &[Fault]) -> Vec<u64> {
    let [waiting, alone] = [false, true].map(|is_alone| begun(&[3], is_alone));
    let play = |kind: StepKind| {
        // Commits that wait leave the statistics enough time.
        let mut world =
            if kind == StepKind::Analyze { &alone } else { &waiting }.clone().at_step(kind);
        faults.iter().for_each(|fault| world.inject(fault));
        world.pass(15);
        world.recovers(kind.word())
    };
    STEPS.map(play).to_vec()
}

#[test]
fn the_primarys_host_is_lost_in_each_step() {
    let systems = in_each_step(&[Fault::PowerOff(node("n1"))]);
    assert_eq!((&systems[..4], &systems[5..]), (&[SYSTEM; 4][..], &[UPGRADED; 4][..]));
}

#[test]
fn the_plane_is_lost_in_each_step() {
    assert_eq!(in_each_step(&[Fault::KillPlane(0)]), [UPGRADED; 9]);
}

#[test]
fn both_are_lost_in_each_step() {
    let systems = in_each_step(&[Fault::KillPlane(0), Fault::PowerOff(node("n1"))]);
    assert_eq!((&systems[..4], &systems[5..]), (&[SYSTEM; 4][..], &[UPGRADED; 4][..]));
}

#[test]
fn a_standby_is_lost_in_each_step() {
    let systems = in_each_step(&[Fault::PowerOff(node("n2"))]);
    assert_eq!((systems[0], &systems[3..]), (SYSTEM, &[UPGRADED; 6][..]));
}

#[test]
fn an_abort_needs_neither_the_primary_nor_the_plane() {
    let mut world = begun(&[3], false).at_stage(Stage::Converted);
    world.inject(&Fault::Cut(node("n1"), vec![Whom::All], true));
    world.inject(&Fault::KillPlane(0));
    world.reach("a successor", |world| world.writer() > Some(0));
    assert!(!world.hosts[0].db.running);
    assert_eq!(world.recovers("the late primary"), SYSTEM);
}

#[test]
fn nobody_writes_while_the_decision_is_unknown() {
    let mut world = begun(&[3], true).at_stage(Stage::Converted);
    world.inject(&Fault::Cut(node("n3"), [node("n1"), node("n2")].concat(), true));
    world.reach("the commit", |world| {
        world.hosts[1].record.upgrade.as_ref().unwrap().is_committed()
    });
    world.inject(&Fault::PowerOff([node("n1"), node("n2")].concat()));
    world.pass(70);
    let own = world.hosts[2].record.upgrade.clone().unwrap();
    assert!(own.vote.is_some() && own.decision.is_none() && world.writer().is_none());
    assert_eq!(world.last_run().unwrap().outcome, Some(Outcome::Unknown));
    assert_eq!(world.recovers("the outvoted standby"), UPGRADED);
}

#[test]
fn a_standby_without_the_shutdown_checkpoint_keeps_pg_upgrade_from_running() {
    let mut world = begun(&[3], false).at_step(StepKind::Fence);
    world.inject(&Fault::KillDatabase(node("n3")));
    world.reach("the end", |world| world.durable().run.is_none());
    assert!(world.last_run().unwrap().why.contains("n3 did not confirm"));
    assert_eq!((world.recovers("a cancellation"), world.writer()), (SYSTEM, Some(0)));
}

#[test]
fn a_failed_or_dismissed_upgrade_is_rolled_back_and_can_be_repeated() {
    let mut world = begun(&[3], false).at_step(StepKind::Upgrade);
    let mut failing = world.clone();
    failing.inject(&Fault::CorruptDisk(node("n1")));
    let plan = world.durable().run.as_ref().unwrap().digest.clone();
    world.operator_requests(OperatorRequest::Dismiss { plan, reason: "too slow".into() });
    for world in [&mut failing, &mut world] {
        assert_eq!(world.recovers("an abort"), SYSTEM);
        assert_eq!(world.last_run().unwrap().outcome, Some(Outcome::RolledBack));
    }
    world.pass(10);
    assert_eq!(begin(world, false).at_step(StepKind::Promote).recovers("the second"), UPGRADED);
}

#[test]
fn the_primary_resumes_on_its_old_data_after_an_abort_without_a_standby() {
    let mut world = begun(&[2, 0], true).at_stage(Stage::Converting);
    world.inject(&Fault::PowerOff(node("n2")));
    let plan = world.durable().run.as_ref().unwrap().digest.clone();
    world
        .operator_requests(OperatorRequest::Dismiss { plan, reason: "the standby is lost".into() });
    world.reach("the old primary", |world| world.hosts[0].accepts_writes());
    assert_eq!(world.recovers("a lost standby"), SYSTEM);
}

#[test]
fn a_primary_that_has_not_voted_follows_a_vote_to_abort() {
    let mut world = begun(&[3], true).at_stage(Stage::Converting);
    world.reach("pg_upgrade", |world| world.hosts[0].aside.is_some());
    let slow = world.now + Span::secs(20);
    world.hosts[0].agent.as_mut().unwrap().upgrade_job.as_mut().unwrap().1 = slow;
    world.inject(&Fault::PowerOff(node("n3")));
    world.inject(&Fault::Cut(node("n2"), node("n1"), true));
    world.pass(13);
    assert!(world.hosts[1].record.upgrade.as_ref().unwrap().vote.is_some());
    world.inject(&Fault::Heal);
    world.reach("writes", |world| world.writer().is_some());
    assert_eq!(world.recovers("a split vote"), SYSTEM);
}

#[test]
fn a_restarted_plane_records_the_outage_that_clients_saw() {
    for is_alone in [false, true] {
        let mut world = begun(&[3], is_alone);
        world.oracle.watch(world.now);
        world = world.at_step(StepKind::Upgrade);
        world.inject(&Fault::KillPlane(0));
        world.pass(30);
        world.recovers("no plane");
        let seen = world.oracle.longest_gap(world.now).as_millis();
        let recorded = world.last_run().unwrap().rto.unwrap().as_millis();
        assert!(seen > 1_000 && recorded.abs_diff(seen) < 500, "{recorded} for {seen} ms");
    }
}

#[test]
fn voters_refuse_the_old_data_after_a_commit() {
    let mut world = begun(&[3], false).at_step(StepKind::Promote);
    world.inject(&Fault::PowerOff(node("n1")));
    world.pass(3);
    let record = world.hosts[2].record.clone();
    for (system, is_refused) in [(SYSTEM, true), (UPGRADED, false)] {
        let claim = serde_json::json!({"claim": {
            "voters": record.voters, "epoch": 9, "candidate": record.me, "duration": Span::secs(2), "system": system,
            "sync": record.history[0].sync, "approvals": [], "released": [],
        }});
        let now = world.hosts[1].clock(world.now);
        let voter = &mut world.hosts[1].agent.as_mut().unwrap().machine;
        let (_, reply) = voter.message(now, serde_json::from_value(claim).unwrap(), Ok(()));
        assert_eq!(format!("{reply:?}").contains("from before the upgrade"), is_refused);
    }
}

#[test]
fn the_plane_lists_every_obstacle() {
    let mut world = warm_cluster(&[2, 0], "").world();
    let found =
        |world: &World, terms| world.planes[0].engine().unwrap().survey_upgrade(&terms).obstacles;
    assert_eq!(found(&world, terms(false)), [""; 0]);
    world.inject(&Fault::PowerOff(node("n2")));
    world.pass(8);
    let all = found(&world, Upgrade { has_backup_elsewhere: false, ..terms(false) }).concat();
    for words in ["n2 does not report", "no backup was verified", "needs a standby"] {
        assert!(all.contains(words), "{all}");
    }
}

#[test]
fn a_primary_that_has_lost_its_new_data_is_cloned_once_operators_go_back() {
    let mut world = begun(&[2, 0], false).at_stage(Stage::Converted);
    world.hosts[0].aside = None;
    world.pass(30);
    assert!(world.last_run().unwrap().why.contains("the new data is gone"));
    world.hosts[1].db = *world.hosts[1].aside.take().unwrap();
    world.inject(&Fault::RestartAgent(node("n2")));
    world.pass(5);
    assert_eq!(world.writer(), None);
    world.operators_sign_history(1);
    world.pass(10);
    world.inject(&Fault::Switchover(Some(node("n2")), true));
    world.reach("writes", |world| world.writer() == Some(1));
    assert_eq!((world.hosts[0].db.system, &world.oracle.lost[..]), (SYSTEM, &[][..]));
}

#[test]
fn a_restart_of_the_new_primary_is_not_reported_as_a_loss() {
    let mut world = begun(&[3], false).at_step(StepKind::Follow);
    world.inject(&Fault::KillDatabase(node("n1")));
    world.reach("the end of the plan", |world| world.durable().run.is_none());
    let view = world.planes[0].controller.as_ref().unwrap().view();
    let now = Observation { view: &view, wall: view.made, stabilise: Span::secs(60), drill: None };
    let mut incidents = Incidents::default();
    incidents.request("alice", &IncidentRequest::Declare { title: "down".into() }, now).unwrap();
    incidents.observe(now, &[]);
    let open = incidents.open().unwrap();
    assert_eq!((open.plans[0].kind, &open.loss), (PlanKind::Upgrade, &None));
    assert_eq!(world.recovers("a restart"), UPGRADED);
}

#[test]
fn a_dismissal_after_the_promotion_ends_only_the_plan() {
    let mut world = begun(&[3], false).at_step(StepKind::Follow);
    let plan = world.durable().run.as_ref().unwrap().digest.clone();
    world.operator_requests(OperatorRequest::Dismiss { plan, reason: "too slow".into() });
    assert_eq!(world.last_run().unwrap().outcome, Some(Outcome::Unproved));
    assert_eq!(world.recovers("a late dismissal"), UPGRADED);
}
