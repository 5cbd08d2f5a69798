//! Lost regions, synchronous fallback, and the forecast of both.

use std::path::Path;

use quorate_config as config;
use quorate_health::Assessed as _;
use quorate_model::Span;
use quorate_model::command::CommitAloneRequest;
use quorate_model::loss::LossAssessment;
use quorate_model::message::Message;
use quorate_model::protection::Domain;
use quorate_model::request::OperatorRequest;
use quorate_model::resilience::{DomainLoss, Hint, Lost, Place, Places, Returns};
use quorate_model::state::ClusterState;

use crate::chaos::regions::{self, cluster};
use crate::testing::{POLICY, warm_cluster};
use crate::{Conditions, Fault, Outcome, Scenario, WarmCluster, Whom};

const ACROSS: &str = "synchronous_across: region";
const ALONE: &str = "synchronous_fallback: alone";

/// What the simulated client may add to an outage, by trying hosts that are off.
const CLIENT_RETRIES_MS: u64 = 1_500;

pub(super) fn node(name: &str) -> Vec<Whom> {
    vec![Whom::Node(name.into())]
}

fn region(name: &str) -> Vec<Whom> {
    vec![Whom::Region(name.into())]
}

pub(super) fn after(mut warm: WarmCluster, fault: Fault) -> WarmCluster {
    warm.inject(&fault);
    warm.after_idle(Span::secs(8))
}

pub(super) fn outcome(warm: &WarmCluster, fault: Fault) -> Outcome {
    let (run_for, events) = (Some(Span::secs(9)), vec![(Span::ZERO, fault)]);
    let outcome = warm.play(&Scenario { run_for, events, ..crate::whatif::host_dies() }, 1);
    assert_eq!(outcome.violations, []);
    outcome
}

/// The forecast, with the plane outside every region as in the simulator.
pub(super) fn losses(warm: &WarmCluster) -> Vec<DomainLoss> {
    warm.domain_losses(&Places::default())
}

pub(super) fn row(losses: &[DomainLoss], name: &str) -> (Returns, Lost, Option<Hint>) {
    let loss = losses.iter().find(|loss| loss.name == name).unwrap();
    (loss.writes, loss.loss, loss.hint)
}

#[test]
fn every_loss_ends_as_it_was_forecast() {
    let both = format!("{ACROSS}\n{ALONE}");
    let (none, two) = (
        format!("{ACROSS}\nsynchronous_fallback: none"),
        format!("{ACROSS}\nsynchronous_standbys: 2"),
    );
    let fallen_back =
        |keys| after(warm_cluster(&[2, 2, 0], keys), Fault::Cut(region("r1"), region("r2"), true));
    let layouts = [
        (warm_cluster(&[2, 2, 0], ACROSS), ""),
        (warm_cluster(&[2, 2, 0], &two), ""),
        (warm_cluster(&[1, 1, 0], &both), ""),
        (warm_cluster(&[2, 0], ALONE), "r1"),
        (warm_cluster(&[2, 2, 0], &none), "r1 r2"),
        (warm_cluster(&[1, 1, 0], ACROSS), "n1 n2 r1 r2"),
        (warm_cluster(&[2, 2, 1], ""), "r1"),
        (warm_cluster(&[2, 2], ACROSS), "r1 r2"),
        (warm_cluster(&[2, 0], ""), "n1 n2 r1"),
        (warm_cluster(&[2, 1], "synchronous_standbys: 0"), "n1 r1"),
        (fallen_back(ACROSS), "n1 n2 n5 r1 r3"),
        (fallen_back(&both), "n1 n2 n5 r1 r3"),
    ];
    for (at, (warm, fatal)) in layouts.iter().enumerate() {
        let losses = losses(warm);
        let forecast = losses.iter().filter(|loss| loss.writes != Returns::Automatic);
        assert_eq!(
            Vec::from_iter(forecast.map(|loss| &*loss.name)).join(" "),
            *fatal,
            "layout {at}"
        );
        for loss in &losses {
            let lost = loss.nodes.iter().cloned().map(Whom::Node).collect();
            let outcome = outcome(warm, Fault::PowerOff(lost));
            let seen = format!("layout {at}: {}; outage {}", loss.sentence(), outcome.outage);
            assert_eq!(outcome.writable, loss.writes == Returns::Automatic, "{seen}");
            assert!(outcome.lost.is_empty(), "{seen}");
            assert!(
                loss.downtime_ms
                    .is_none_or(|ms| outcome.outage.as_millis() < ms + CLIENT_RETRIES_MS),
                "{seen}"
            );
        }
    }
}

#[test]
fn a_fallback_is_degraded_and_never_proves_zero_loss_for_its_region() {
    let healthy = warm_cluster(&[2, 2, 0], ACROSS);
    assert_eq!(healthy.view().state, ClusterState::Healthy);
    let local = after(healthy, Fault::Cut(region("r1"), region("r2"), true));
    assert!(
        local.view().why.starts_with("commits are acknowledged inside r1"),
        "{}",
        local.view().why
    );
    assert_eq!(
        row(&losses(&local), "r1"),
        (Returns::Operator, Lost::Unknown, Some(Hint::InFallback))
    );

    // The plane restarts too, so only the witness's store tells of the fallback.
    let dead = after(after(local.clone(), Fault::KillPlane(0)), Fault::PowerOff(region("r1")));
    let dead = after(dead, Fault::StartPlane(0));
    assert_eq!(dead.view().primary, None);
    let forced = outcome(&dead, Fault::Switchover(None, true));
    assert!(matches!(forced.account, Some(LossAssessment::Unknown { .. })), "{:?}", forced.account);
    assert!(forced.writable && !forced.lost.is_empty());

    let healed = after(local, Fault::Heal);
    assert_eq!(healed.view().state, ClusterState::Healthy, "{}", healed.view().why);
    let failover = outcome(&healed, Fault::PowerOff(region("r1")));
    assert!(failover.account.is_some_and(|loss| loss.within(0)) && failover.lost.is_empty());
}

#[test]
fn a_primary_without_a_majority_or_with_a_hung_server_does_not_fall_back() {
    let rest = [region("r2"), region("r3"), vec![Whom::Plane(0)]].concat();
    for (warm, fault) in [
        (warm_cluster(&[2, 2, 0], ACROSS), Fault::Cut(region("r1"), rest, true)),
        (warm_cluster(&[2, 0], ALONE), Fault::HangDatabase(node("n1"))),
    ] {
        let outcome = outcome(&warm, fault);
        assert!(outcome.writable && outcome.lost.is_empty());
        assert!(outcome.account.is_some_and(|loss| loss.within(0)));
    }
}

#[test]
fn a_drained_standby_may_leave_its_primary_alone() {
    let drains = |keys| {
        let mut warm = warm_cluster(&[2, 0], keys);
        let reason = Some("patch".into());
        warm.world_mut().operator_requests(OperatorRequest::Drain { node: "n2".into(), reason });
        warm.after_idle(Span::secs(1)).view().nodes[1].drained.is_some()
    };
    assert_eq!(["", ALONE].map(drains), [false, true]);
}

#[test]
fn two_operators_let_a_primary_commit_alone_once() {
    let request = |mut warm: WarmCluster, stage| {
        let (view, world) = (warm.view(), warm.world_mut());
        let instruction = CommitAloneRequest {
            cluster: view.cluster,
            epoch: view.epoch,
            stage,
            reason: "outage".into(),
        };
        let approvals = world.signed_by_both(&instruction.digest());
        world.operator_requests(OperatorRequest::CommitAlone { instruction, approvals });
        warm.after_idle(Span::secs(2))
    };
    let stage = |warm: &WarmCluster| {
        warm.view().nodes[0].report.as_ref().unwrap().sync_stage().unwrap().number
    };
    let healthy = warm_cluster(&[2, 0], "");
    let first = stage(&healthy);
    let healthy = request(healthy, first);
    assert_eq!(healthy.view().state, ClusterState::Healthy, "commits were not waiting");
    let blocked = after(healthy, Fault::PowerOff(node("n2")));
    assert_eq!(blocked.view().state, ClusterState::Critical);
    let alone = request(blocked, first);
    assert!(alone.view().why.contains("a paused host is not fenced"), "{}", alone.view().why);
    assert!(outcome(&alone, Fault::Heal).writable);
    let back = after(alone, Fault::PowerOn(node("n2")));
    assert_eq!(back.view().state, ClusterState::Healthy, "{}", back.view().why);
    let replayed = request(after(back, Fault::PowerOff(node("n2"))), first);
    assert_eq!(replayed.view().state, ClusterState::Critical);
}

#[test]
fn a_replica_has_no_vote_is_never_promoted_and_finds_a_new_upstream() {
    let mut cluster = cluster(&[3], "lease_ms: 2000").unwrap();
    cluster.nodes.push(regions::replica(&cluster, "n3"));
    cluster.nodes[3].priority = 1_000;
    let policy = config::policy::parse(Path::new("policy.yaml"), POLICY, &cluster).unwrap();
    let warm = WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, true)
        .after_idle(Span::secs(2));
    let upstream = |warm: &WarmCluster| {
        let report = warm.view().nodes[3].report.clone().unwrap();
        report.resource.receiving_from.map(|node| node.to_string()).unwrap_or_default()
    };
    assert_eq!(
        (warm.view().state, warm.view().voters, upstream(&warm)),
        (ClusterState::Healthy, 3, "n3".into())
    );
    for fault in [Fault::PowerOff(node("n3")), Fault::HangDatabase(node("n3"))] {
        assert_eq!(upstream(&after(warm.clone(), fault).after_idle(Span::secs(4))), "n1");
    }
    let failed_over = after(warm.clone(), Fault::PowerOff(node("n1")));
    assert_eq!(
        (failed_over.view().primary, upstream(&failed_over)),
        (Some("n2".into()), "n3".into())
    );
    let standbys = [node("n2"), node("n3")].concat();
    assert!(!outcome(&warm, Fault::HangDatabase(standbys)).writable, "it acknowledges no commit");
}

#[test]
fn the_forecast_depends_on_where_the_planes_and_etcd_are() {
    let warm = warm_cluster(&[2, 2, 0], ACROSS);
    let places = |text: &str| {
        Vec::from_iter(text.split_whitespace().map(|r| Place {
            region: Some(r.to_owned()).filter(|r| r != "?"),
            is_down: r == "down",
            host: None,
        }))
    };
    for (planes, etcd, survives, hint) in [
        ("r3", "", Some(true), None),
        ("r1", "", Some(false), Some(Hint::Plane)),
        ("?", "", None, None),
        ("R1", "", None, None),
        ("r1 r2", "r1 r2 r3", Some(true), None),
        ("r1 r2", "r1 r1 r2", Some(false), Some(Hint::Etcd)),
        ("r1 r2", "r1 r2 down", Some(false), Some(Hint::PlaneDown)),
        ("r1 r2", "r1 r2 ?", None, None),
    ] {
        let losses = warm.domain_losses(&Places {
            planes: places(planes),
            etcd: places(etcd),
            takeover: Span::ZERO,
        });
        let of = |name| {
            losses.iter().find(|loss| loss.kind == Domain::Region && loss.name == name).unwrap()
        };
        assert_eq!((of("r1").is_survived(), of("r1").hint), (survives, hint), "{planes}; {etcd}");
        assert_eq!(of("r3").is_survived(), Some(true), "no failover needs no plane");
    }
    let host = Some(cluster(&[2, 2, 0], "").unwrap().nodes[0].hostname.clone());
    let shared = warm.domain_losses(&Places {
        planes: vec![Place { host, ..Place::default() }],
        ..Places::default()
    });
    assert_eq!(row(&shared, "n1"), (Returns::Operator, Lost::None, Some(Hint::Plane)));
}

#[test]
fn a_layout_that_cannot_keep_its_keys_is_refused() {
    let refusal = |regions: &[usize], keys, survive: &str| {
        let policy = |cluster| {
            config::policy::parse(Path::new("p"), &format!("{POLICY}{survive}"), &cluster)
        };
        cluster(regions, keys)
            .and_then(policy)
            .err()
            .map(|problem| problem.what)
            .unwrap_or_default()
    };
    assert_eq!(refusal(&[2, 2, 0], ACROSS, "survive: region"), "");
    for (regions, keys, survive, words) in [
        (&[3, 0][..], ACROSS, "", "needs 1 standby outside r1"),
        (&[2, 1], "synchronous_across: site", "", "n1 has none"),
        (&[2, 1], "synchronous_across: region\nsynchronous_standbys: 0", "", "at least 1"),
        (&[2], ALONE, "", "add a witness"),
        (&[2, 2], ACROSS, "survive: region", "a witness in a third"),
        (&[2, 2, 1], "", "survive: region", "set synchronous_across: region"),
    ] {
        let found = refusal(regions, keys, survive);
        assert!(found.contains(words), "{words}: {found}");
    }
}

#[test]
fn random_runs_across_regions_violate_no_invariant() {
    rustix::process::nice(19).unwrap();
    let days = (0..100)
        .map(|seed| (seed, regions::day(seed, false)))
        .chain((100..130).map(|seed| (seed, regions::asynchronous_day(seed, false))))
        .filter(|(_, run)| !run.violations.is_empty());
    let broken: Vec<_> =
        days.map(|(seed, run)| (seed, run.shape, run.violations[0].clone())).collect();
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn a_route_that_fails_a_minute_after_a_regional_failover_offers_the_way_back() {
    use quorate_model::route::{RouteState, RouteStatus};
    let failed_over = after(warm_cluster(&[2, 2, 0], ACROSS), Fault::PowerOff(region("r1")));
    let found = |warm: &WarmCluster, seconds, state| {
        let mut view = warm.view();
        view.made = view.run.as_ref().unwrap().ended.unwrap() + Span::secs(seconds);
        let (name, kind) = ("pooler".into(), "pgbouncer".into());
        view.routes = vec![RouteStatus { name, kind, node: None, state, why: Message::default() }];
        quorate_engine::regions::after_regional_failover(&view).map(|(_, option)| option.is_some())
    };
    assert_eq!(found(&failed_over, 30, RouteState::Failed), None);
    assert_eq!(found(&failed_over, 61, RouteState::Routed), None);
    assert_eq!(found(&failed_over, 61, RouteState::Failed), Some(false));
    let returned = after(failed_over, Fault::PowerOn(region("r1"))).after_idle(Span::secs(20));
    assert_eq!(found(&returned, 61, RouteState::Failed), Some(true));
}

#[test]
fn a_partition_between_the_regions_is_named_and_never_called_safe() {
    use quorate_presentation::{answers, recovery_options};
    let split =
        after(warm_cluster(&[2, 2, 0], ACROSS), Fault::Cut(region("r1"), region("r2"), true));
    let view = split.view();
    assert_eq!(answers::cause(&view).to_string(), "n3 and n4 cannot reach the primary");
    assert!(answers::data(&view).to_string().starts_with("At risk: only r1 "));
    assert!(
        recovery_options::options(&view, "")[0].short.starts_with("repair the network from n3")
    );

    // n2 has the commits but no majority, and the others cannot fetch them.
    let blocked = after(split, Fault::PowerOff(node("n1")));
    assert_eq!(blocked.view().run.map(|run| run.body.to.node), None);
    assert!(answers::data(&blocked.view()).to_string().starts_with("At risk"));
    let healed = outcome(&blocked, Fault::Heal);
    assert!(healed.writable && healed.lost.is_empty());
}

#[test]
fn a_candidate_that_is_partitioned_from_the_other_voters_is_passed_over() {
    let rest = [region("r2"), region("r3")].concat();
    let split = after(warm_cluster(&[2, 2, 0], ACROSS), Fault::Cut(node("n2"), rest, true));
    assert_eq!(row(&losses(&split), "n1"), (Returns::Automatic, Lost::None, None));
    let failover = outcome(&split, Fault::PowerOff(node("n1")));
    assert!(failover.writable && failover.outage < Span::secs(4), "{}", failover.outage);
}

#[test]
fn a_recovery_on_the_last_host_is_verified_and_asks_for_replacements() {
    let lost = [node("n1"), node("n2")].concat();
    let faults = [
        Fault::PowerOff(lost.clone()),
        Fault::Operator(Some(Span::secs(1))),
        Fault::Override(lost),
        Fault::Switchover(None, true),
    ];
    let view = faults.into_iter().fold(warm_cluster(&[3], ""), after).view();
    assert_eq!(view.run.as_ref().unwrap().outcome, Some(quorate_model::view::Outcome::Verified));
    let findings = serde_json::to_string(&view.assessed().findings).unwrap();
    assert!(findings.contains("replace n1") && !findings.contains("bring n"), "{findings}");
}
