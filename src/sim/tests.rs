//! Named scenarios on several seeds, and the same seed twice.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_config as config;
use quorate_model::Span;
use quorate_model::injected_bugs::{self, Bug};
use quorate_model::plan::{Plan, PlanKind, Proposal};
use quorate_model::request::OperatorRequest;
use quorate_model::topology::{Cluster, Policy, Strategy};

use super::*;

/// Lowers the priority, because timing-sensitive tests on real clusters run in parallel.
fn patient() {
    rustix::process::nice(19).unwrap();
}

fn stage(text: &str) -> (Cluster, Policy, Scenario) {
    let path = Path::new("scenario.yaml");
    let stage = scenario::stage(path, text).unwrap();
    let cluster = stage.cluster.unwrap_or_else(|| scenario::CLUSTER.to_owned());
    let cluster = config::cluster::parse(Path::new("cluster.yaml"), &cluster).unwrap();
    let policy = stage.policy.unwrap_or_else(|| scenario::POLICY.to_owned());
    let policy = config::policy::parse(Path::new("policy.yaml"), &policy, &cluster).unwrap();
    let scenario = scenario::parse(path, text, &cluster).unwrap();
    (cluster, policy, scenario)
}

/// Every scenario there is: the named ones, and the files of `tests/simulator_scenarios`.
fn all() -> Vec<(String, String)> {
    let mut all: Vec<(String, String)> =
        scenario::NAMED.iter().map(|(n, t)| ((*n).to_owned(), (*t).to_owned())).collect();
    for file in std::fs::read_dir("../../tests/simulator_scenarios").unwrap().flatten() {
        let name = file.path().file_stem().unwrap().to_str().unwrap().to_owned();
        all.push((name, std::fs::read_to_string(file.path()).unwrap()));
    }
    all.sort();
    all
}

/// Runs the scenarios with one seed, and returns the rules that fired. `SCENARIO=name,name` runs only
/// those, prints the event log of any that fails, and returns `None`.
fn run_scenarios(seed: u64) -> Option<BTreeSet<u16>> {
    patient();
    let only = std::env::var("SCENARIO").ok();
    let (mut wrong, mut walked) = (vec![], Walked::default());
    let mut fired = BTreeSet::new();
    let wanted = |name: &str| only.as_ref().is_none_or(|o| o.split(',').any(|o| o == name));
    for (name, text) in all().iter().filter(|(n, _)| wanted(n)) {
        let (cluster, policy, scenario) = stage(text);
        assert_eq!(scenario.name, *name);
        let outcome = run(&cluster, &policy, &Conditions::default(), &scenario, seed);
        walked += outcome.walked;
        fired.extend(outcome.facts.iter().map(|f| f.rule));
        if !outcome.violations.is_empty() || !outcome.unmet.is_empty() {
            wrong.push(format!("{name} seed {seed}: {:?} {:?}", outcome.violations, outcome.unmet));
            if only.is_some() {
                for f in &outcome.facts {
                    println!(
                        "{:>10.3} {:>10} {:>4} {}",
                        f.at.0 as f64 / 1e9,
                        f.who,
                        f.rule,
                        f.text
                    );
                }
            }
        }
    }
    println!("{walked:?}");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    only.is_none().then_some(fired)
}

#[test]
fn scenarios_end_as_their_files_say_with_a_second_seed() {
    run_scenarios(2);
}

#[test]
fn scenarios_end_as_their_files_say_with_a_third_seed() {
    run_scenarios(3);
}

/// Also checks that every rule fires in some scenario.
#[test]
fn scenarios_end_as_their_files_say() {
    let Some(fired) = run_scenarios(1) else { return };
    // The other rules belong to the layers above the engine, which have their own tests.
    let rules = quorate_model::rules::RULES
        .iter()
        .map(|(n, _)| *n)
        // The simulator has no routes.
        .filter(|n| ![quorate_model::rules::NOT_ROUTED, quorate_model::rules::DIVERTS].contains(n))
        // Nor does it probe volumes, or cut one port of a host.
        .filter(|n| {
            ![quorate_model::rules::VOLUME_FROZEN, quorate_model::rules::PORT_BLOCKED].contains(n)
        })
        .filter(|n| *n < 600 || *n == quorate_model::rules::RESTORED);
    let never: Vec<u16> = rules.filter(|n| !fired.contains(n)).collect();
    assert!(never.is_empty(), "no scenario shows the rules {never:?}");
}

/// Four clusters leave a region two at a time; a failure in one stops the rest.
#[test]
fn a_region_is_evacuated_in_waves() {
    use quorate_engine::evacuation::{FleetKind, Standing, Terms};
    let (cluster, policy, _) = stage(scenario::named("primary_failure").unwrap());
    let warm = |name: &str| {
        let cluster =
            Cluster { cluster_id: quorate_model::ClusterId::new(name), ..cluster.clone() };
        WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, true)
    };
    let stands: Vec<WarmCluster> = ["a", "b", "c", "d"].map(warm).into();
    let terms = Terms {
        kind: FleetKind::RegionEvacuation,
        leave: "eu-central-1".into(),
        to: None,
        concurrency: 2,
        failures_max: 1,
        least_confidence: 80,
    };
    let plan = fleet::plan(&stands, &terms, "who", "why");
    assert_eq!(plan.waves.iter().map(Vec::len).collect::<Vec<_>>(), [2, 2]);
    let outcome = fleet::rehearse(&stands, plan.clone());
    assert!(
        outcome.run.is_done() && outcome.most_at_once == 2 && outcome.violations.is_empty(),
        "{:?}",
        outcome.run.standing
    );
    // Two nodes of the first cluster fail after the plan was made.
    let mut broken = stands;
    let whom = ["node-3", "node-4"].map(|n| Whom::Node(n.into())).to_vec();
    broken[0].world_mut().inject(&Fault::PowerOff(whom));
    let outcome = fleet::rehearse(&broken, plan);
    let standing: Vec<&str> = outcome.run.standing.values().map(Standing::word).collect();
    assert_eq!(standing, ["failed", "moved", "not begun", "not begun"], "{:?}", outcome.run);
    let again = serde_json::to_string(&fleet::rehearse(&broken, outcome.run.plan.clone())).unwrap();
    assert_eq!(again, serde_json::to_string(&outcome).unwrap(), "same seed, same bytes");
}

/// The simulated plane must have seen the failed nodes before they go down. Otherwise it refuses
/// the failover or plans a different role change.
#[test]
fn a_pending_failover_is_simulated_as_a_failover() {
    let (cluster, policy, _) = stage(scenario::named("primary_failure").unwrap());
    let policy = Policy { strategy: Strategy::Manual, ..policy };
    let mut warm = WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, false);
    let rehearse = |warm: &WarmCluster, plan: &Plan| {
        let view = warm.view();
        let like_it = whatif::stand(&cluster, &policy, &view);
        whatif::rehearse(&like_it, plan, view.made, || {}).unwrap()
    };
    let request = OperatorRequest::Propose(Proposal::default());
    let planned = rehearse(&warm, &warm.propose(request).unwrap());
    assert_eq!((planned.read_only, planned.stayed), (0, 0));
    warm.inject(&Fault::PowerOff(vec![Whom::Primary]));
    let warm = warm.until(|view| view.plan.is_some(), Span::secs(60));
    let plan = warm.view().plan.expect("a plan is pending");
    assert_eq!(plan.kind, PlanKind::Failover);
    let failover = rehearse(&warm, &plan);
    assert_eq!((failover.read_only, failover.stayed), (0, 0), "{failover:?}");
    assert!(failover.outage_max > Span::ZERO && planned.outage_max > Span::ZERO);
}

#[test]
fn the_same_seed_gives_the_same_bytes() {
    let (cluster, policy, scenario) = stage(scenario::named("split_brain_attempt").unwrap());
    let text = |seed| {
        serde_json::to_string(&run(&cluster, &policy, &Conditions::default(), &scenario, seed))
            .unwrap()
    };
    assert_eq!(text(3), text(3));
    assert_ne!(text(3), text(4));
}

#[test]
fn unattended_regression_seeds_violate_no_invariant() {
    for seed in [501, 860, 2_241, 5_514] {
        let run = chaos::unattended::day(seed, false);
        assert!(run.violations.is_empty(), "SEED={seed} ({}): {:?}", run.shape, run.violations);
    }
}

/// `SEEDS=1000-2000` runs a range of seeds; `SEED=17` prints one run.
#[test]
fn random_runs_violate_no_invariant() {
    patient();
    if let Some(seed) = std::env::var("SEED").ok().and_then(|s| s.parse().ok()) {
        let run = chaos::day(seed, true);
        for f in &run.facts {
            println!("{:>10.3} {:>10} {:>4} {}", f.at.0 as f64 / 1e9, f.who, f.rule, f.text);
        }
        panic!("{} {:#?}", run.shape, run.violations);
    }
    let range = std::env::var("SEEDS").unwrap_or_else(|_| "0-300".into());
    let (from, to) = range
        .split_once('-')
        .map(|(a, b)| (a.parse::<u64>().unwrap(), b.parse::<u64>().unwrap()))
        .unwrap();
    let mut broken = vec![];
    for seed in (from..to).flat_map(|seed| [seed, seed + chaos::DEFAULT_LEASE_FROM]) {
        let run = chaos::day(seed, false);
        if !run.violations.is_empty() {
            broken.push(format!(
                "SEED={seed} ({}): {}: {}",
                run.shape, run.violations[0].law, run.violations[0].seen
            ));
        }
    }
    assert!(broken.is_empty(), "{} days:\n{}", broken.len(), broken.join("\n"));
}

/// Regression seeds. They cover:
///
/// - two of two voters with an unfinished voter change, and changes that never finish;
/// - an operator's plan that blocks a failover;
/// - a release that is resent on every reply;
/// - a primary whose clock stopped and that bumps its epoch above its successor's (10103);
/// - a volume replaced under a lease (68338), or between a win and the promotion (52691, 93420,
///   94299);
/// - a fence that omits an earlier primary (25199);
/// - a winner shown healthy too early (32468);
/// - survivors with the start of a timeline whose promotion only another node saw (3414, 43014);
/// - an agent that starts over a newer epoch while its store fails (175627);
/// - a joint stage whose standby was replaced (42368);
/// - a single gap mistaken for the usual interval (136752).
#[test]
fn regression_seeds_violate_no_invariant() {
    patient();
    for seed in [
        1_058, 7_274, 10_327, 10_668, 13_716, 14_721, 16_686, 17_441, 19_926, 46_131, 48_557,
        50_338, 50_530, 52_102, 53_290, 67_253, 10_103, 68_338, 52_691, 93_420, 94_299, 25_199,
        32_468, 62_556, 3_414, 43_014, 122_011, 175_627, 42_368, 136_752, 403_406, 407_267,
        408_979, 409_759, 15_898, 400_064, 401_562, 406_879, 526_323, 540_000, 574_235, 593_067,
        647_866, 649_767, 683_746, 683_793, 706_066, 1_104_941, 1_106_548, 1_203_854, 1_213_163,
        1_215_462, 1_362_560, 2_016_869, 2_027_526, 2_047_580, 2_047_739, 2_060_828, 2_080_334,
        2_088_006, 2_204_823, 2_348_951, 2_361_633, 2_414_255, 3_003_961, 3_004_854, 3_036_551,
        3_039_457, 178, 3_021_918, 3_071_011, 3_071_854, 4_018_610, 4_028_424, 4_033_714,
        4_044_985, 4_105_597, 5_005_977, 6_002_490,
    ] {
        for run in [chaos::day(seed, false), chaos::day_without_pauses(seed)] {
            assert!(run.violations.is_empty(), "SEED={seed} ({}): {:?}", run.shape, run.violations);
            assert!(run.events < 1_000_000, "SEED={seed}: a storm of {} events", run.events);
        }
    }
}

/// `SEEDS=1000-2000` runs a range of seeds.
#[test]
fn random_multi_writer_runs_violate_no_invariant() {
    patient();
    let range = std::env::var("SEEDS").unwrap_or_else(|_| "0-300".into());
    let (from, to) = range
        .split_once('-')
        .map(|(a, b)| (a.parse::<u64>().unwrap(), b.parse::<u64>().unwrap()))
        .unwrap();
    let broken: Vec<String> = (from..to)
        .map(|seed| (seed, chaos::sharing::day(seed, false)))
        .filter(|(_, run)| !run.violations.is_empty())
        .map(|(seed, run)| {
            format!(
                "SEED={} ({}): {}: {}",
                seed, run.shape, run.violations[0].law, run.violations[0].seen
            )
        })
        .collect();
    assert!(broken.is_empty(), "{} of {} days:\n{}", broken.len(), to - from, broken.join("\n"));
}

/// Under a manual policy with no operator present, every recovery option shown must be accepted,
/// and those for a single operator must end the outage. `SEEDS=1000-2000` runs a range of seeds.
#[test]
fn recovery_options_end_unattended_outages() {
    patient();
    let range = std::env::var("SEEDS").unwrap_or_else(|_| "0-300".into());
    let (from, to) = range
        .split_once('-')
        .map(|(a, b)| (a.parse::<u64>().unwrap(), b.parse::<u64>().unwrap()))
        .unwrap();
    let mut walked = Walked::default();
    let mut broken = vec![];
    for seed in from..to {
        let run = chaos::unattended::day(seed, false);
        walked += run.walked;
        broken.extend(
            run.violations
                .first()
                .map(|v| format!("SEED={} ({}): {}: {}", seed, run.shape, v.law, v.seen)),
        );
    }
    println!("{walked:?}");
    assert!(walked.states > 0 && walked.orders > 0, "no recovery option was tried");
    assert!(broken.is_empty(), "{} of {} days:\n{}", broken.len(), to - from, broken.join("\n"));
}

/// Regression seeds: a node that reports but receives nothing must not keep its share, and a node
/// that only one of two peers answers must catch up.
#[test]
fn multi_writer_regression_seeds_violate_no_invariant() {
    for seed in [206, 258, 480, 508, 1_152, 1_471, 1_601, 2_051, 2_454] {
        let run = chaos::sharing::day(seed, false);
        assert!(run.violations.is_empty(), "SEED={seed} ({}): {:?}", run.shape, run.violations);
    }
}

/// Where an injected bug is detected: a scenario whose result changes, or a random run that
/// violates an invariant.
#[derive(Debug)]
enum Place {
    Scenario(&'static str),
    Day(u64),
}

/// Whether the bug is detected at `place`. If a code change moves it, `found_anywhere` searches for
/// another place.
fn shows(bug: Bug, place: &Place) -> bool {
    match place {
        Place::Scenario(name) => {
            let text = all()
                .into_iter()
                .find(|(n, _)| n == name)
                .map(|(_, text)| text)
                .unwrap_or_else(|| panic!("no scenario {name}"));
            let (cluster, policy, scenario) = stage(&text);
            (1..=8).any(|seed| {
                let breaks = || {
                    let outcome = run(&cluster, &policy, &Conditions::default(), &scenario, seed);
                    !outcome.violations.is_empty() || !outcome.unmet.is_empty()
                };
                injected_bugs::with(bug, breaks) && !breaks()
            })
        }
        Place::Day(seed) => {
            let days: [fn(u64) -> chaos::Day; 2] =
                [|seed| chaos::day(seed, false), chaos::day_without_pauses];
            days.into_iter().any(|day| {
                let breaks = || !day(*seed).violations.is_empty();
                injected_bugs::with(bug, breaks) && !breaks()
            })
        }
    }
}

/// The simulator must detect each injected bug. Four are covered by the state machine's own tests
/// instead, because other mechanisms mask them here: `KeepsOldEpochs` (high-water marks),
/// `GuardOnlyRises` (a voter change counts only once it is granted), `SettlesEarly` (the refused
/// claim is retried) and `FetchesAnything` (a starting server flushes the WAL it finds).
#[test]
fn planted_bugs_are_found() {
    patient();
    let places = [
        (Bug::NoCut, Place::Scenario("data_corruption")),
        (Bug::NoFence, Place::Scenario("agent_of_a_standby_is_silent")),
        (Bug::StaysStopped, Place::Scenario("stopped_former_primary_has_a_word")),
        (Bug::NoBlackout, Place::Scenario("voters_restart_together")),
        (Bug::ReclaimsAtAnyLoss, Place::Scenario("successor_gave_back_and_is_gone")),
        (Bug::OldGuard, Place::Scenario("guard_of_the_volume_before")),
        (Bug::StoppedByPath, Place::Scenario("directory_renamed_under_a_primary")),
        (Bug::TrustsTheCache, Place::Scenario("voter_whose_store_fails")),
        (Bug::LeavesRoguePrimaries, Place::Scenario("started_by_hand_after_its_death")),
        (Bug::NoMark, Place::Scenario("another_clusters_data")),
        (Bug::NoMark, Place::Scenario("older_backup_of_the_only_confirmer")),
        (Bug::NoMark, Place::Scenario("older_backup_of_a_lone_primary")),
        (Bug::AnyWal, Place::Scenario("copy_run_by_hand_under_a_lone_primary")),
        (Bug::AnyWal, Place::Scenario("copy_run_by_hand_of_the_only_confirmer")),
        (Bug::AnyTimeline, Place::Scenario("promoted_by_hand_and_furthest")),
        (Bug::UnguardedForEver, Place::Scenario("guard_cannot_be_started")),
        (Bug::WarningForgotten, Place::Scenario("commits_that_do_not_wait")),
        (Bug::ClaimsWithoutWarning, Place::Scenario("winner_is_cut_off_after_its_claim")),
        (Bug::TrustsItsSetting, Place::Scenario("synchronous_set_emptied_by_hand")),
        (Bug::AnyProof, Place::Scenario("verified_by_an_old_proof")),
        (Bug::ArchiveWhileCut, Place::Scenario("confirmer_came_back_as_another")),
        (Bug::BelievesTheLog, Place::Scenario("primary_failure")),
        (Bug::NothingInherited, Place::Scenario("confirmed_from_now_on")),
        (Bug::NothingInherited, Place::Scenario("confirmer_came_back_as_another")),
        (Bug::VotesUnsaved, Place::Scenario("voter_whose_store_fails")),
        (Bug::ResumesWithoutLease, Place::Scenario("paused_primary_acknowledges_nothing")),
        (Bug::ChildEscapesPause, Place::Scenario("paused_primary_acknowledges_nothing")),
        (Bug::ReplacesSlowHost, Place::Scenario("slow_host_keeps_its_role")),
        (Bug::ProbesWhileCutOff, Place::Scenario("standbys_meet_again_first")),
        (Bug::HoldsOnOvertaken, Place::Scenario("paused_primary_meets_a_lost_winner")),
    ];
    let missed: Vec<_> = places.iter().filter(|(bug, place)| !shows(*bug, place)).collect();
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// `BUG=NoCut cargo nextest run found_anywhere --run-ignored all --no-capture` searches all
/// scenarios and 8,000 seeds.
#[test]
#[ignore = "thousands of random runs, for one bug named by the environment"]
fn found_anywhere() {
    let wanted = std::env::var("BUG").unwrap();
    let bug = Bug::ALL
        .into_iter()
        .find(|b| format!("{b:?}") == wanted)
        .unwrap_or_else(|| panic!("{wanted}: one of {:?}", Bug::ALL));
    let scenarios: Vec<(&'static str, String)> =
        all().into_iter().map(|(name, text)| (&*name.leak(), text)).collect();
    let place = scenarios
        .iter()
        .map(|(name, _)| Place::Scenario(name))
        .chain((0..8_000).map(Place::Day))
        .find(|place| shows(bug, place));
    println!("{place:?}");
    assert!(place.is_some(), "{bug:?} was not found");
}

fn parsed(cluster: &str) -> Cluster {
    config::cluster::parse(Path::new("cluster.yaml"), cluster).unwrap()
}

/// Typical user clusters, each with a description.
const CLUSTERS: &[(&str, &str)] = &[
    (
        "three nodes in one region, with names of their own",
        "cluster_id: shop\nname: Shop\nregions: [home]\nsynchronous_standbys: 1\nlease_ms: 5000\n\
         nodes:\n\
         - {node_id: alpha, hostname: a, role: primary, region: home}\n\
         - {node_id: bravo, hostname: b, role: secondary, region: home}\n\
         - {node_id: charlie, hostname: c, role: secondary, region: home}\n",
    ),
    (
        "five nodes in three regions, the primary not the first",
        "cluster_id: pay\nname: Pay\nregions: [north, south, west]\nsynchronous_standbys: 2\n\
         nodes:\n\
         - {node_id: s1, hostname: a, role: secondary, region: south}\n\
         - {node_id: n1, hostname: b, role: primary, region: north}\n\
         - {node_id: s2, hostname: c, role: secondary, region: south}\n\
         - {node_id: w1, hostname: d, role: secondary, region: west}\n\
         - {node_id: w2, hostname: e, role: secondary, region: west}\n",
    ),
    (
        "two nodes",
        "cluster_id: two\nname: Two\nregions: [r]\nsynchronous_standbys: 1\nnodes:\n\
         - {node_id: left, hostname: a, role: primary, region: r}\n\
         - {node_id: right, hostname: b, role: secondary, region: r}\n",
    ),
    (
        "two nodes and a witness, asynchronous",
        "cluster_id: lean\nname: Lean\nregions: [r, q]\nsynchronous_standbys: 0\nnodes:\n\
         - {node_id: main, hostname: a, role: primary, region: r}\n\
         - {node_id: spare, hostname: b, role: secondary, region: q}\n\
         - {node_id: eye, hostname: c, role: witness, region: q}\n",
    ),
];

/// Built-in scenarios must not depend on the default cluster's names or size without declaring it.
#[test]
fn named_scenarios_run_on_any_cluster_or_report_their_requirements() {
    patient();
    let only = std::env::var("SCENARIO").ok();
    let (mut wrong, mut played) = (vec![], 0);
    for (what, text) in CLUSTERS {
        let cluster = parsed(text);
        let policy = scenario::POLICY.lines().filter(|l| !l.starts_with("region_priority"));
        let policy = policy.collect::<Vec<_>>().join("\n");
        let policy = config::policy::parse(Path::new("policy.yaml"), &policy, &cluster).unwrap();
        for (name, text) in
            scenario::NAMED.iter().filter(|(n, _)| only.as_ref().is_none_or(|o| o == n))
        {
            let scenario = match scenario::parse(Path::new(name), text, &cluster) {
                Ok(scenario) => scenario,
                Err(problem) => {
                    wrong.push(format!("{name} on {what}: {problem}"));
                    continue;
                }
            };
            assert!(!scenario.needs.is_empty(), "{name}");
            let lacks = scenario::requirements::lacks(&cluster, &policy, &scenario.needs);
            if !lacks.is_empty() {
                println!("{name} on {what} needs {}", lacks.join("; "));
                continue;
            }
            played += 1;
            for seed in 1..=2 {
                let outcome = run(&cluster, &policy, &Conditions::default(), &scenario, seed);
                if !outcome.violations.is_empty() || !outcome.unmet.is_empty() {
                    wrong.push(format!(
                        "{name} on {what}, seed {seed}: {:?} {:?}",
                        outcome.violations, outcome.unmet
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(only.is_some() || played > 40, "{played}");
}

#[test]
fn unmet_requirements_are_reported_with_their_numbers() {
    let cluster = parsed(CLUSTERS[2].1);
    let policy = "policy_id: p\nname: P\nstrategy: automatic\n";
    let policy = config::policy::parse(Path::new("policy.yaml"), policy, &cluster).unwrap();
    let lacks = |name: &str| {
        let text = scenario::named(name).unwrap();
        let scenario = scenario::parse(Path::new(name), text, &cluster).unwrap();
        scenario::requirements::lacks(&cluster, &policy, &scenario.needs)
    };
    assert_eq!(
        lacks("network_partition"),
        ["a majority of the voters without primary: losing left leaves 1 of 2, and 2 are needed"]
    );
    assert_eq!(lacks("witness_loss"), ["witnesses; there is no such node"]);
    assert_eq!(
        lacks("residency_conflict"),
        [
            "data_classes, and a policy whose residency forbids the region of one standby and allows \
          that of another"
        ]
    );
    assert_eq!(
        lacks("secondary_failure")[0],
        "enough synchronous standbys without secondary (right): 0 left, and \
         synchronous_standbys is 1"
    );
    assert_eq!(lacks("primary_failure"), Vec::<String>::new());
}

/// Scenarios must run on an asynchronous cluster, because its operators most need to see the
/// result.
#[test]
fn a_scenario_runs_on_an_asynchronous_cluster_with_its_expectations_waived() {
    let mut cluster = parsed(CLUSTERS[2].1);
    cluster.synchronous_standbys = 0;
    let policy = "policy_id: p\nname: P\nstrategy: automatic\n";
    let policy = config::policy::parse(Path::new("policy.yaml"), policy, &cluster).unwrap();
    let text = scenario::named("primary_failure").unwrap();
    let scenario = scenario::parse(Path::new("primary_failure"), text, &cluster).unwrap();
    assert_eq!(
        scenario::requirements::lacks(&cluster, &policy, &scenario.needs),
        Vec::<String>::new()
    );
    assert!(scenario.expect.is_empty() && scenario.waived[0] == "moved", "{scenario:?}");
    let outcome = run(&cluster, &policy, &Conditions::default(), &scenario, 1);
    assert_eq!(outcome.violations, [], "the invariants still hold");
}
