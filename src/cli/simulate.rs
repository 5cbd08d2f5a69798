//! `quorate simulate`: runs scenarios and random faults on a simulated cluster.

use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_model::Span;
use quorate_model::topology::{Cluster, Policy};
use quorate_os::{err, errln};
use quorate_sim as sim;
use quorate_sim::chaos::{self, sharing, unattended};
use quorate_sim::forecast::{self, Forecast, Sample};
use quorate_sim::scenario::{self, requirements};
use quorate_sim::{Conditions, Scenario, Walked};

use crate::Outcome;
use crate::output::{self, Format, Output, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Path to cluster.yaml; default: the scenario's cluster, or else five nodes in three regions.
    #[arg(long)]
    cluster: Option<PathBuf>,
    /// Path to policy.yaml; default: the scenario's policy, or else an automatic policy.
    #[arg(long)]
    policy: Option<PathBuf>,
    /// Name of a built-in scenario (see --list), or a scenario file.
    #[arg(long, default_value = "primary_failure")]
    scenario: String,
    /// Random seed. The same seed gives identical output on every machine.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run this many consecutive seeds, and print statistics instead of events.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,
    #[command(flatten)]
    destination: output::Destination,
    /// List the built-in scenarios.
    #[arg(long)]
    list: bool,
    /// Print the scenario's YAML, as a template for your own.
    #[arg(long)]
    print: bool,
    /// Run random faults on generated clusters instead of a scenario.
    ///
    /// `0-1000` runs seeds 0 to 999 and reports the violated invariants. A single seed, such as
    /// `17`, prints the events of that run.
    #[arg(long, value_name = "FROM-TO", conflicts_with_all = ["runs", "output", "out", "cluster", "policy", "print"])]
    seeds: Option<String>,
    /// Like --seeds, on clusters with several writers.
    #[arg(long, value_name = "FROM-TO", conflicts_with_all = ["seeds", "runs", "output", "out", "cluster", "policy", "print"])]
    sharing_seeds: Option<String>,
    /// Like --seeds, on clusters with synchronous fallback whose regions fail too.
    #[arg(long, value_name = "FROM-TO", conflicts_with_all = ["seeds", "sharing_seeds", "unattended_seeds", "runs", "output", "out", "cluster", "policy", "print"])]
    region_seeds: Option<String>,
    /// Like --seeds, under a manual policy with no operator present.
    ///
    /// After each run, a simulated operator follows the recovery options until clients can write.
    #[arg(long, value_name = "FROM-TO", conflicts_with_all = ["seeds", "sharing_seeds", "runs", "output", "out", "cluster", "policy", "print"])]
    unattended_seeds: Option<String>,
    /// Like --region-seeds, on asynchronous clusters with `accept_estimated_loss`.
    #[arg(long, value_name = "FROM-TO", exclusive = true)]
    async_seeds: Option<String>,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    if arguments.list {
        return list();
    }
    if let Some(range) = &arguments.seeds {
        return run_seeds(range, chaos::day);
    }
    if let Some(range) = &arguments.region_seeds {
        return run_seeds(range, chaos::regions::day);
    }
    if let Some(range) = &arguments.async_seeds {
        return run_seeds(range, chaos::regions::asynchronous_day);
    }
    if let Some(range) = &arguments.sharing_seeds {
        return run_seeds(range, sharing::day);
    }
    if let Some(range) = &arguments.unattended_seeds {
        return run_seeds(range, unattended::day);
    }
    let (path, text) = source(&arguments.scenario)?;
    if arguments.print {
        output::line(text.trim_end());
        return Ok(Outcome::Done);
    }
    let (cluster, policy) =
        stage(&path, &text, arguments.cluster.as_deref(), arguments.policy.as_deref())?;
    let scenario = scenario::parse(&path, &text, &cluster)?;
    let lacks = requirements::lacks(&cluster, &policy, &scenario.needs);
    if !lacks.is_empty() {
        errln!(
            "quorate: {} cannot run on cluster {}; the scenario needs",
            scenario.name,
            cluster.cluster_id
        );
        lacks.iter().for_each(|what| errln!("  {what}"));
        return Ok(Outcome::Refused);
    }
    if !scenario.waived.is_empty() {
        errln!(
            "quorate: {}: cluster {} is asynchronous (synchronous_standbys: 0), so zero data loss \
             cannot be proved and an operator must decide. Waived expectations: {}",
            scenario.name,
            cluster.cluster_id,
            scenario.waived.join(", ")
        );
    }
    let conditions = Conditions::default();
    match arguments.runs {
        Some(runs) => {
            let forecast = many(&cluster, &policy, &conditions, &scenario, arguments.seed, runs);
            write(file(arguments), &forecast)?;
            if file(arguments).is_none() {
                print_forecast(&forecast, arguments);
            }
            let (broken, other) = (forecast.violations, forecast.unexpected);
            Ok(ended(arguments, broken == 0 && other == 0, || {
                errln!(
                    "quorate: {}: invariant violations: {broken}; expectations not met in {other} \
                     of {} runs",
                    forecast.scenario,
                    forecast.runs
                );
            }))
        }
        None => {
            let outcome = sim::run(&cluster, &policy, &conditions, &scenario, arguments.seed);
            write(file(arguments), &outcome)?;
            if file(arguments).is_none() {
                print_outcome(&scenario, &outcome);
            }
            let healthy = outcome.violations.is_empty() && outcome.unmet.is_empty();
            Ok(ended(arguments, healthy, || {
                failure_lines(&outcome)
                    .for_each(|line| errln!("quorate: {}: {line}", scenario.name));
            }))
        }
    }
}

/// The outcome of the command. With `--output`, the reason for a failure is still printed.
fn ended(arguments: &Arguments, healthy: bool, why: impl FnOnce()) -> Outcome {
    if healthy {
        return Outcome::Done;
    }
    if file(arguments).is_some() {
        why();
    }
    Outcome::NotDone
}

/// One line for each violated invariant and each unmet expectation.
fn failure_lines(outcome: &sim::Outcome) -> impl Iterator<Item = String> {
    let broken =
        outcome.violations.iter().map(|v| format!("INVARIANT VIOLATED: {}: {}", v.law, v.seen));
    broken.chain(outcome.unmet.iter().map(|unmet| format!("EXPECTATION NOT MET: {unmet}")))
}

/// The text of a scenario, and what to call it in messages.
fn source(name: &str) -> Result<(PathBuf, String)> {
    if let Some(text) = scenario::named(name) {
        return Ok((PathBuf::from(format!("{name} (built-in scenario)")), text.to_owned()));
    }
    let path = PathBuf::from(name);
    if path.exists() {
        return Ok((path.clone(), config::read_text(&path)?));
    }
    let names = scenario::NAMED.iter().map(|(n, _)| *n);
    let hint = config::problem::nearest(name, names)
        .map_or(String::new(), |n| format!(" Did you mean {n:?}?"));
    Err(eyre!(
        "there is no scenario or file named {name:?}.{hint} `quorate simulate --list` shows the \
         built-in scenarios"
    ))
}

/// The cluster and policy to run the scenario on.
fn stage(
    path: &Path,
    text: &str,
    cluster: Option<&Path>,
    policy: Option<&Path>,
) -> Result<(Cluster, Policy)> {
    let stage = scenario::stage(path, text)?;
    let named = cluster;
    let cluster = match (cluster, &stage.cluster) {
        (Some(file), _) => config::cluster::read(file)?,
        (None, Some(own)) => {
            config::cluster::parse(path, own).map_err(|p| p.inside(path, text, "cluster"))?
        }
        (None, None) => {
            config::cluster::parse(Path::new("the built-in cluster"), scenario::CLUSTER)?
        }
    };
    // An embedded policy does not apply if `--cluster` replaces the embedded cluster.
    let own = stage.policy.as_ref().filter(|_| named.is_none() || stage.cluster.is_none());
    let policy = match (policy, own) {
        (Some(file), _) => config::policy::read(file, &cluster)?,
        (None, Some(own)) => config::policy::parse(path, own, &cluster)
            .map_err(|p| p.inside(path, text, "policy"))?,
        (None, None) => plain_policy(&cluster)?,
    };
    Ok((cluster, policy))
}

/// The built-in policy. Its `region_priority` is dropped unless `cluster` has those regions.
pub(super) fn plain_policy(cluster: &Cluster) -> Result<Policy> {
    let known = ["us-east-1", "eu-central-1", "eu-west-1"]
        .iter()
        .all(|r| cluster.regions.iter().any(|c| c == r));
    let text = scenario::POLICY
        .lines()
        .filter(|l| known || !l.starts_with("region_priority"))
        .collect::<Vec<_>>()
        .join("\n");
    Ok(config::policy::parse(Path::new("the built-in policy"), &text, cluster)?)
}

fn list() -> Result<Outcome> {
    let cluster = config::cluster::parse(Path::new("the built-in cluster"), scenario::CLUSTER)?;
    for (name, text) in scenario::NAMED {
        let scenario = scenario::parse(Path::new(name), text, &cluster)?;
        let first = scenario
            .story
            .split_inclusive(['.', ':'])
            .next()
            .unwrap_or_default()
            .replace('\n', " ");
        say!("{name:<22} {}", first.trim_end_matches(':').trim());
    }
    Ok(Outcome::Done)
}

/// The destination of the JSON document; `None` for the default table.
fn file(arguments: &Arguments) -> Option<Output> {
    arguments.destination.output().filter(|output| *output != Output::Shown(Format::Table))
}

fn write(path: Option<Output>, document: &impl serde::Serialize) -> Result<()> {
    match path {
        Some(Output::Shown(_)) => output::json(document),
        Some(Output::File(path)) => output::SIMULATION.write(&path, document)?,
        None => {}
    }
    Ok(())
}

fn many(
    cluster: &Cluster,
    policy: &Policy,
    conditions: &Conditions,
    scenario: &Scenario,
    first: u64,
    runs: u64,
) -> Forecast {
    let samples = dealt(first..first + runs, |seeds, played| {
        forecast::samples(cluster, policy, conditions, scenario, seeds, played)
    });
    forecast::sum_up(&scenario.name, &samples)
}

/// Distributes seeds over the CPUs; the result does not depend on the distribution. `play` calls
/// its second argument after each seed, for the progress display.
pub(super) fn dealt(
    seeds: std::ops::Range<u64>,
    play: impl Fn(&mut dyn Iterator<Item = u64>, &dyn Fn()) -> Vec<Sample> + Sync,
) -> Vec<Sample> {
    let workers = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    let runs = seeds.end - seeds.start;
    let done = AtomicU64::new(0);
    let shown = std::io::stderr().is_terminal();
    let played = || {
        let n = done.fetch_add(1, Ordering::Relaxed) + 1;
        if shown && (n.is_multiple_of(50) || n == runs) {
            err!("\r{n} of {runs} runs ");
            let _ = std::io::stderr().flush();
        }
    };
    let mut samples: Vec<Sample> = std::thread::scope(|scope| {
        let worker = |w: u64| {
            // Whole groups of seeds that share a warmed-up cluster stay together.
            let mut own = seeds.clone().filter(move |seed| (seed / 50) % workers == w);
            let (play, played) = (&play, &played);
            quorate_os::threads::spawn_in(scope, "simulation", move || play(&mut own, played))
        };
        let handles: Vec<_> = (0..workers).map(worker).collect();
        handles.into_iter().flat_map(|h| h.join().unwrap_or_default()).collect()
    });
    if shown {
        errln!();
    }
    samples.sort_by_key(|s| s.seed);
    samples
}

pub(super) fn print_outcome(scenario: &Scenario, outcome: &sim::Outcome) {
    say!("{}: {}", scenario.name, scenario.story.trim().replace('\n', " "));
    say!(
        "cluster {}, policy {}, seed {}; simulated; times are relative to the first event",
        outcome.cluster,
        outcome.policy,
        outcome.seed
    );
    say!("");
    print_course(outcome);
}

/// Prints the events of a run and its result.
pub(super) fn print_course(outcome: &sim::Outcome) {
    let begin = outcome
        .facts
        .iter()
        .find(|f| f.who == "script")
        .or(outcome.facts.first())
        .map_or(0, |f| f.at.0);
    for fact in outcome.facts.iter().filter(|f| f.at.0 >= begin) {
        let rule = if fact.rule > 0 { fact.rule.to_string() } else { String::new() };
        let since = std::time::Duration::from_nanos(fact.at.0 - begin).as_millis();
        say!(
            "{:>4}.{:03} s  {:<12} {rule:>3}  {}",
            since / 1_000,
            since % 1_000,
            fact.who,
            fact.text
        );
    }
    say!("");
    let name = |node: &Option<quorate_model::NodeId>| {
        node.as_ref().map_or("none".to_owned(), ToString::to_string)
    };
    let state = if outcome.writable { "writable" } else { "READ-ONLY" };
    let (before, after) = (outcome.epoch_before, outcome.epoch_after);
    if outcome.primary_before.is_none() && outcome.primary_after.is_none() {
        say!("several nodes accept writes: shares of epoch {before} → {after}; {state}");
    } else {
        say!(
            "primary {} (epoch {before}) → {} (epoch {after}); {state}",
            name(&outcome.primary_before),
            name(&outcome.primary_after)
        );
    }
    say!("longest write outage: {}", outcome.outage);
    if let Some(assessment) = &outcome.account {
        say!("data-loss assessment: {assessment}");
    }
    say!("{} writes acknowledged, {} of them lost", outcome.acknowledged, outcome.lost.len());
    let walked = &outcome.walked;
    say!("unhealthy states: {}, recovery options tried: {}", walked.states, walked.options);
    if outcome.met > 0 {
        say!(
            "acknowledged writes that conflicted with a concurrent write to the same key: {} (one \
             of each pair is lost)",
            outcome.met
        );
    }
    failure_lines(outcome).for_each(|line| say!("{line}"));
}

fn print_forecast(f: &Forecast, arguments: &Arguments) {
    say!("{}: {} runs, simulated", f.scenario, f.runs);
    say!(
        "primary changed {} · read-only at the end {} · invariant violations {}",
        f.moved,
        f.read_only,
        f.violations
    );
    say!(
        "downtime   p50 {} · p95 {} · p99 {} · longest {}",
        f.outage_p50,
        f.outage_p95,
        f.outage_p99,
        f.outage_max
    );
    say!("acknowledged writes lost in {} runs, at most {} in one", f.losing, f.lost_max);
    let who: Vec<String> = f.primaries.iter().map(|(n, count)| format!("{n} {count}")).collect();
    say!("primary at the end: {}", who.join(" · "));
    if f.unexpected > 0 {
        say!("expectations not met in {} runs", f.unexpected);
    }
    let file = |flag: &str, path: &Option<PathBuf>| {
        path.as_ref().map_or(String::new(), |p| format!("--{flag} {} ", p.display()))
    };
    let files = file("cluster", &arguments.cluster) + &file("policy", &arguments.policy);
    say!(
        "worst: `quorate simulate {files}--scenario {} --seed {}`",
        arguments.scenario,
        f.worst_seed
    );
}

/// One worker's totals: runs, acknowledged writes, events, violations and recovery options.
type Sum = (u64, u64, u64, Vec<String>, Walked);

fn run_seeds(range: &str, live: fn(u64, bool) -> chaos::Day) -> Result<Outcome> {
    let one = || range.parse::<u64>().ok().map(|seed| (seed, seed.saturating_add(1)));
    let several = |(a, b): (&str, &str)| Some((a.parse::<u64>().ok()?, b.parse::<u64>().ok()?));
    let parsed = range.split_once('-').map_or_else(one, several).filter(|(from, to)| from < to);
    let (from, to) = parsed.ok_or_else(|| {
        eyre!(
            "invalid seed range {range:?}: expected one seed or FROM-TO, such as 0-1000 (1000 \
               is excluded)"
        )
    })?;
    if to == from + 1 {
        let run = live(from, true);
        for fact in &run.facts {
            say!(
                "{:>10.3} s  {:<8} {:>3}  {}",
                std::time::Duration::from_nanos(fact.at.0).as_secs_f64(),
                fact.who,
                fact.rule,
                fact.text
            );
        }
        say!("{}: {} acknowledged, epoch {}", run.shape, run.acknowledged, run.epochs);
    }
    let workers = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    let next = AtomicU64::new(from);
    let started = std::time::Instant::now();
    let sums: Vec<Sum> = std::thread::scope(|scope| {
        let worker = || {
            let mut runs = 0;
            let mut writes = 0;
            let mut events = 0;
            let mut broken = vec![];
            let mut walked = Walked::default();
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= to {
                    return (runs, writes, events, broken, walked);
                }
                let run = live(seed, false);
                (runs, writes, events) =
                    (runs + 1, writes + run.acknowledged as u64, events + run.events);
                walked += run.walked;
                if let Some(first) = run.violations.first() {
                    broken.push(format!(
                        "seed {seed} ({}), after {}: {}: {}",
                        run.shape,
                        Span(first.at.0),
                        first.law,
                        first.seen
                    ));
                }
            }
        };
        let handles: Vec<_> = (0..workers)
            .map(|_| quorate_os::threads::spawn_in(scope, "simulation", worker))
            .collect();
        handles.into_iter().filter_map(|h| h.join().ok()).collect()
    });
    let total = |f: fn(&Sum) -> u64| sums.iter().map(f).sum::<u64>();
    let broken: Vec<&String> = sums.iter().flat_map(|s| &s.3).collect();
    say!(
        "{} runs, {} events, {} acknowledged writes in {:.0} s: {} runs violated an invariant",
        total(|s| s.0),
        total(|s| s.2),
        total(|s| s.1),
        started.elapsed().as_secs_f64(),
        broken.len()
    );
    say!(
        "unhealthy states: {}, recovery options tried: {} ({} of them commands); runs that needed \
         an operator's decision: {}",
        total(|s| s.4.states),
        total(|s| s.4.options),
        total(|s| s.4.orders),
        total(|s| s.4.decisions)
    );
    for line in &broken {
        say!("{line}");
    }
    if broken.is_empty() && total(|s| s.0) < to - from {
        return Err(eyre!("a run ended early because an internal assertion failed (see above)"));
    }
    Ok(if broken.is_empty() { Outcome::Done } else { Outcome::NotDone })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An error in an embedded cluster is reported at its line in the scenario file.
    #[test]
    fn an_error_in_an_embedded_file_is_reported_at_its_position() {
        let text = "scenario: mine\nstory: x\ncluster: |\n  cluster_id: c\n  name: C\n  regions: \
            [eu-1]\n  nodes:\n    - {node_id: a, hostname: h, role: primary, region: \
            eu-2}\nevents: []\nexpect: []\n";
        let refused = stage(Path::new("mine.yaml"), text, None, None).unwrap_err().to_string();
        assert!(refused.starts_with("mine.yaml:8:"), "{refused}");
        assert!(refused.contains("did you mean \"eu-1\"?"), "{refused}");
    }

    #[test]
    fn invalid_seed_ranges_are_refused() {
        for range in ["5-1", "7-7", "x", "1-", ""] {
            assert!(
                run_seeds(range, |_, _| unreachable!("nothing is played")).is_err(),
                "{range:?}"
            );
        }
    }
}
