//! Backups and restores against scripted reports.

use quorate_model::WallTime;
use quorate_model::backup::{Backup, BackupReport, BackupTask, RepoReport, Repository, TaskReport};
use quorate_model::fixtures::report;
use quorate_model::observation::NodeReport;
use quorate_model::outlook::Next;
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::restore::{RestoreReport, RestoreRequest, RestoreStage};
use quorate_model::topology::Strategy;
use quorate_model::view::Outcome;

use crate::Input;
use crate::testing::World;

fn with_backups() -> World {
    let text = "{cluster_id: c, name: C, regions: [r], nodes: [{node_id: n, hostname: h, role: primary, region: r}], backup: {stanza: s}}";
    let mut world = World::steady(Strategy::Automatic);
    world.engine.cluster.backup =
        quorate_config::cluster::parse("c".as_ref(), text).unwrap().backup;
    world
}

#[test]
fn a_primary_that_has_not_read_the_first_backup_yet_does_not_say_that_there_is_none() {
    let mut world = with_backups();
    let now = world.engine.wall;
    let newest = Backup { label: "1".into(), kind: "full".into(), ended: now, bytes: 1 };
    let read =
        Repository { newest: Some(newest), recoverable: Some((now, now)), ..Default::default() };
    let mut is_current = |ages_s: [i64; 2]| {
        let readings = [("n1", Repository::default()), ("n2", read.clone())];
        for ((node, repository), age_s) in readings.into_iter().zip(ages_s) {
            let (repository, read_at) =
                (Some(Ok(repository)), Some(WallTime(100_000 - age_s * 1_000)));
            let backup = BackupReport { repository, read_at, ..Default::default() };
            world.receive(NodeReport {
                backup: Some(Box::new(backup)),
                sent: WallTime(100_000),
                ..report(node)
            });
        }
        world.engine.backups().backup_status().unwrap().is_current()
    };
    assert_eq!(is_current([60, 10]), Some(true));
    assert_eq!(is_current([10, 60]), Some(false), "the repository has been emptied since");
}

/// Two seconds in which these nodes report these stages. Without n1, the others receive no WAL.
fn receive(world: &mut World, stages: &[(&str, Option<RestoreStage>)]) {
    let plan = world.engine.view().run.as_ref().map(|run| run.plan.clone());
    let repository =
        Repository { recoverable: Some((WallTime(0), WallTime(0))), ..Default::default() };
    for _ in 0..20 {
        for (node, stage) in stages {
            let restore = plan.clone().zip(*stage).map(|(plan, stage)| RestoreReport {
                plan,
                stage,
                details: String::new(),
            });
            let backup = BackupReport {
                repository: Some(Ok(repository.clone())),
                read_at: None,
                unwritable: None,
                restore,
                task: None,
                copy: None,
            };
            let mut report = NodeReport { backup: Some(Box::new(backup)), ..report(node) };
            report.resource.upstream_age.take_if(|_| stages[0].0 != "n1");
            world.receive(report);
        }
        world.pass(100);
    }
}

fn restoring() -> World {
    let mut world = with_backups();
    receive(&mut world, &[("n1", None), ("n2", None), ("n3", None)]);
    world.begin(Proposal::restore(
        RestoreRequest { to_time: WallTime(0), to_latest: false, timeline: None },
        None,
    ));
    world.input(Input::Wakeup);
    world
}

#[test]
fn a_restore_is_cancelled_on_the_agents_unless_fencing_has_begun() {
    use RestoreStage::{Checked, Recovered, Recovering};
    for (stage, outcome) in [(Recovering, Some(Outcome::Aborted)), (Recovered, None)] {
        let (mut world, stages) =
            (restoring(), [("n1", Some(stage)), ("n2", Some(Checked)), ("n3", Some(Checked))]);
        receive(&mut world, &stages);
        let plan = world.engine.view().run.as_ref().unwrap().plan.clone();
        world.input(Input::Operator {
            who: "ann".into(),
            instruction: OperatorRequest::Dismiss { plan, reason: String::new() },
        });
        receive(&mut world, &stages);
        assert_eq!(world.engine.view().run.as_ref().unwrap().outcome, outcome);
        assert_eq!(world.orders().contains(&"cancel"), outcome.is_some());
        assert_ne!(world.engine.view().outlook.next, Next::Afresh, "the primary never failed");
    }
}

#[test]
fn a_restore_is_aborted_when_the_recovering_node_fails() {
    use RestoreStage::{Checked, Recovering};
    let (mut world, others) = (restoring(), [("n2", Some(Checked)), ("n3", Some(Checked))]);
    receive(&mut world, &[("n1", Some(Recovering)), others[0], others[1]]);
    let plan = world.engine.view().run.as_ref().unwrap().plan.clone();
    let has_ended = |world: &World| world.engine.snapshot().last_run.is_some();
    for _ in 0..15 {
        if !has_ended(&world) {
            receive(&mut world, &others);
        }
    }
    let ended = world.engine.snapshot().last_run.clone().expect("the restore has ended");
    assert_eq!((ended.plan, ended.outcome), (plan, Some(Outcome::Aborted)));
    assert!(ended.why.contains("n1 has failed"), "{}", ended.why);
}

/// Has n1 carry out a task, and returns the failures that the status then shows.
fn failures_after(
    world: &mut World,
    task: BackupTask,
    result: Result<&str, &str>,
    last_backup: WallTime,
) -> Vec<String> {
    let newest = Backup { label: "l".into(), kind: "full".into(), ended: last_backup, bytes: 1 };
    let repository = Repository { newest: Some(newest), ..Default::default() };
    let receive = |world: &mut World, task| {
        let backup = BackupReport {
            repository: Some(Ok(repository.clone())),
            read_at: None,
            unwritable: None,
            restore: None,
            task,
            copy: None,
        };
        world.receive(NodeReport { backup: Some(Box::new(backup)), ..report("n1") });
        ["n2", "n3"].into_iter().for_each(|node| world.receive(report(node)));
        world.pass(500);
    };
    receive(world, None);
    world.input(Input::Operator {
        who: "ann".into(),
        instruction: OperatorRequest::Backup { task, node: None },
    });
    let id = world.engine.snapshot().backup_tasks[&"n1".into()].clone();
    let result = Some(result.map(String::from).map_err(String::from));
    receive(world, Some(TaskReport { id, task, result, measured: None, began: None }));
    world.engine.backups().backup_status().unwrap().failures
}

#[test]
fn a_failed_task_stays_in_the_status_until_one_of_its_kind_succeeds() {
    use BackupTask::{Diff, Full, Verify};
    let (world, old, new) = (&mut with_backups(), WallTime(-1), WallTime(3_600_000));
    let verification = "a verification of the last backup failed on n1: a gap";
    let backup = "a full backup failed on n1: disk full";
    assert_eq!(failures_after(world, Verify, Err("a gap"), old), [verification]);
    assert_eq!(failures_after(world, Full, Err("disk full"), old), [backup, verification]);
    assert_eq!(failures_after(world, Diff, Ok("done"), old), [verification]);
    assert_eq!(failures_after(world, Full, Err("disk full"), old), [backup, verification]);
    // A newer backup counts even if quorate did not request it.
    assert_eq!(failures_after(world, Verify, Ok("done"), new), [""; 0]);
}

#[test]
fn a_recovery_ends_with_the_archive_only_where_the_plan_says_so() {
    let draft = |has_primary: bool, has_gap, to_latest| {
        let mut world = with_backups();
        let range = Some((WallTime(-9_000), WallTime(-5_000)));
        let repository = Repository { recoverable: range, has_gap, ..Default::default() };
        for node in ["n1", "n2", "n3"] {
            let backup = BackupReport {
                repository: Some(Ok(repository.clone())),
                read_at: None,
                unwritable: None,
                ..Default::default()
            };
            let mut reported = NodeReport { backup: Some(Box::new(backup)), ..report(node) };
            reported.holding.take_if(|_| !has_primary);
            world.receive(reported);
        }
        let wanted = RestoreRequest { to_time: WallTime(-1_000), to_latest, timeline: None };
        let request =
            crate::planning::plans::PlanRequest::of("ann", Proposal::restore(wanted, None));
        let plan = world.engine.planner().draft(&request).unwrap();
        let accepts_end = plan.restore.unwrap().accepts_end;
        assert_eq!(plan.loss.reason().contains("ends with the archive"), accepts_end);
        accepts_end
    };
    // A primary may have commits that are not archived, and so may the WAL behind a gap.
    assert!(!draft(true, false, false) && !draft(false, true, false));
    assert!(draft(false, false, false) && draft(true, true, true));
}

#[test]
fn the_example_classes_forbid_other_countries_and_two_of_them_refuse_a_backup_there() {
    use quorate_model::constraints::Resides;
    let mut world = with_backups();
    receive(&mut world, &[("n1", None), ("n2", None), ("n3", None)]);
    let engine = &mut world.engine;
    let example = "../../packaging/examples/policy-residency.yaml.example".as_ref();
    let rules =
        quorate_config::policy::read(example, &engine.cluster).unwrap().constraints.residency;
    engine.policy.constraints.residency = rules.clone();
    for (class, home, refuses) in [
        ("ccpa", "us-west-2", false),
        ("glba", "us-east-1", true),
        ("pipeda", "ca-central-1", false),
        ("pipl", "cn-north-1", true),
    ] {
        engine.cluster.data_classes = vec![class.into()];
        for region in [home, "eu-west-1"] {
            assert_eq!(rules.of(class, region, WallTime(0)) == Resides::Allowed, region == home);
            engine.cluster.backup.as_mut().unwrap().regions = vec![(1, region.into())];
            let backup = engine.backup_node(BackupTask::Full, None);
            assert_eq!(backup.is_err(), refuses && region != home, "{class} in {region}");
        }
        // A restore test makes a copy on a node, and none of them is at home.
        assert_eq!(engine.backup_node(BackupTask::Verify, None).is_err(), refuses, "{class}");
    }
}

#[test]
fn a_standby_that_does_not_find_the_last_backup_has_another_repository() {
    let problem = |timeline: Option<u32>, read_after_s: i64| {
        let mut world = with_backups();
        // The clock of n2 is an hour ahead.
        for (node, now) in [("n1", 1_000_000), ("n2", 4_600_000)] {
            let ended = WallTime(now - 900_000);
            let last_backup = (node == "n1").then_some(ended);
            let repos = vec![RepoReport { number: 1, cipher: None, last_backup }];
            let backup = BackupReport {
                repository: Some(Ok(Repository { repos, timeline, ..Repository::default() })),
                read_at: Some(WallTime(ended.0 + read_after_s * 1_000)),
                ..BackupReport::default()
            };
            world.receive(NodeReport {
                backup: Some(Box::new(backup)),
                sent: WallTime(now),
                ..report(node)
            });
        }
        world
            .engine
            .backups()
            .backup_status()
            .unwrap()
            .problem
            .unwrap()
            .contains("n2 does not find")
    };
    assert_eq!([problem(None, -30), problem(None, 2), problem(None, 10)], [false, false, true]);
    assert_eq!([problem(Some(1), 60), problem(Some(1), 700)], [false, true]);
}
