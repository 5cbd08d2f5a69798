//! `quorate replay` and `quorate backtest`: rerun a recorded journal, either exactly or under
//! another policy.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_engine::journal::{self, Entry, Replayed};
use quorate_model::Span;
use quorate_model::loss::LossAssessment;
use quorate_model::plan::Plan;
use quorate_model::record::{Record, RecordKind};
use quorate_model::topology::{Cluster, Policy, Strategy};
use quorate_model::view::ClusterView;
use quorate_os::errln;
use quorate_sim as sim;
use quorate_sim::forecast::{self, Sample};
use quorate_sim::whatif;
use quorate_store::{Sqlite, Store as _};
use quorate_wire as wire;

use crate::Outcome;
use crate::output::{self, Format, say};
use crate::simulate::dealt;

#[derive(Debug, Args)]
pub(super) struct ReplayArguments {
    /// The control plane's plane.sqlite, or an exported journal (JSON lines).
    journal: PathBuf,
    /// Path to the plane.yaml with the keys of an encrypted store.
    #[arg(long)]
    config: Option<PathBuf>,
    /// Export the journal to this file as JSON lines.
    #[arg(long = "out", value_name = "FILE")]
    export: Option<PathBuf>,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

#[derive(Debug, Args)]
pub(super) struct BacktestArguments {
    /// The control plane's plane.sqlite, or an exported journal (JSON lines).
    journal: PathBuf,
    /// Path to the plane.yaml with the keys of an encrypted store.
    #[arg(long)]
    config: Option<PathBuf>,
    /// Path to the policy.yaml to compare with the recorded policy.
    #[arg(long)]
    policy: PathBuf,
    /// Number of simulation runs for each kind of failure and each policy.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    runs: u64,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

/// The size limit of an exported journal, which is read into memory whole.
const JOURNAL_BYTES_MAX: u64 = 2 << 30;
/// Audit records that are read at a time.
const RECORDS_PAGE: usize = 1_000;

fn read(path: &Path, plane: Option<&Path>) -> Result<Vec<Entry>> {
    let keys = match plane.map(config::plane::PlaneFiles::read).transpose()? {
        Some(files) => crate::runtime()?.block_on(quorate_plane::storage::state_dir(&files))?.keys,
        None => Default::default(),
    };
    let mut start = [0; 15];
    let _ = std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut start));
    let entries = if start == *b"SQLite format 3" {
        stored(path, &Sqlite::open_with_keys(path, keys)?)?
    } else {
        journal::parse(path, &config::read_limited(path, JOURNAL_BYTES_MAX)?)?
    };
    if !entries.iter().any(|e| matches!(e, Entry::Checkpoint(_))) {
        return Err(eyre!(
            "{} has no checkpoint to start from (entries: {})",
            path.display(),
            entries.len()
        ));
    }
    Ok(entries)
}

/// A store's journal, with the records of every decision.
fn stored(path: &Path, store: &Sqlite) -> Result<Vec<Entry>> {
    let mut entries = journal::parse(path, &store.journal()?.join("\n"))?;
    let mut missing = journal::MissingRecords::of(&mut entries);
    let count = if missing.is_empty() { 0 } else { store.record_count()? };
    for first in (1..=count).step_by(RECORDS_PAGE) {
        store.records(first, RECORDS_PAGE)?.into_iter().for_each(|one| missing.offer(one.record));
    }
    Ok(entries)
}

pub(super) fn replay(arguments: &ReplayArguments) -> Result<Outcome> {
    let entries = read(&arguments.journal, arguments.config.as_deref())?;
    if let Some(path) = &arguments.export {
        let text: String = entries.iter().map(|e| e.line() + "\n").collect();
        output::JOURNAL.write_text(path, &text)?;
    }
    let replayed = journal::replay(&entries, wire::program(), None);
    match Format::or_default(arguments.output) {
        Format::Json => output::json(&replayed.history),
        Format::Table => {
            for event in &replayed.history {
                let record = &event.record;
                say!(
                    "{}  {:>3}  {:<10} {}{}",
                    record.wall.rfc3339(),
                    record.rule,
                    record.kind,
                    if event.recomputed { "(recomputed) " } else { "" },
                    output::text(&record.text)
                );
            }
            say!("");
        }
    }
    if replayed.skipped > 0 {
        errln!(
            "quorate: {} entries before the first checkpoint could not be replayed",
            replayed.skipped
        );
    }
    let recomputed = replayed.history.iter().filter(|event| event.recomputed).count();
    if recomputed > 0 {
        errln!(
            "quorate: this journal has no records, so {recomputed} were recomputed. The audit log has what was recorded"
        );
    }
    if let Some(difference) = difference(&replayed) {
        errln!("quorate: {difference}");
        return Ok(Outcome::NotDone);
    }
    let result = match replayed.reworded {
        0 => "identical to the recorded ones".to_owned(),
        count => format!(
            "made at the recorded times. Another build wrote {count} of them, whose wording was not compared"
        ),
    };
    errln!("quorate: {} inputs, {} decisions: {result}", replayed.inputs, replayed.compared);
    Ok(Outcome::Done)
}

fn difference(replayed: &Replayed) -> Option<String> {
    let at = replayed.differs?.rfc3339();
    Some(format!("this build decides differently from the recording, first at {at}"))
}

pub(super) fn backtest(arguments: &BacktestArguments) -> Result<Outcome> {
    let entries = read(&arguments.journal, arguments.config.as_deref())?;
    let cluster = entries.iter().find_map(|e| match e {
        Entry::Checkpoint(engine) => Some(engine.cluster().clone()),
        _ => None,
    });
    let cluster = cluster.ok_or_else(|| eyre!("the journal has no checkpoint"))?;
    let policy = config::policy::read(&arguments.policy, &cluster)?;
    let [recorded, other] =
        [None, Some(&policy)].map(|policy| journal::replay(&entries, wire::program(), policy));
    if let Some(difference) = difference(&recorded) {
        errln!("quorate: {difference}; the results of both policies are recomputed");
    }
    let differences = journal::compare(&recorded, &other);
    if Format::or_default(arguments.output) == Format::Json {
        output::json(&differences);
        return Ok(Outcome::Done);
    }
    let time = |t: Option<Span>| t.map_or("-".to_owned(), |t| t.to_string());
    say!("{:>12} {:>12} {:>10}  rule  event", "recorded", "other", "");
    for d in &differences {
        let how = match (d.recorded, d.other) {
            (Some(a), Some(b)) if a == b => "same".to_owned(),
            (Some(a), Some(b)) if a > b => format!("-{}", Span(a.0 - b.0)),
            (Some(a), Some(b)) => format!("+{}", Span(b.0 - a.0)),
            (Some(_), None) => "removed".into(),
            (None, _) => "added".into(),
        };
        say!("{:>12} {:>12} {how:>10}  {:>4}  {}", time(d.recorded), time(d.other), d.rule, d.text);
    }
    say!("");
    say!("recorded policy: {}", plans(&recorded.records));
    say!("other policy:    {}", plans(&other.records));
    let first = differences
        .iter()
        .filter(|d| d.recorded != d.other)
        .filter_map(|d| [d.recorded, d.other].into_iter().flatten().min())
        .min();
    let begin = recorded.records.iter().chain(&other.records).map(|r| r.at).min();
    let steady = begin.zip(first).and_then(|(begin, first)| {
        journal::steady_before(&entries, wire::program(), begin + first)
    });
    if let Some(engine) = &steady {
        say!("");
        say!(
            "simulated from the last steady state before the policies diverge, {} runs each:",
            arguments.runs
        );
        say!(
            "  recorded policy  {}",
            simulated(engine.cluster(), engine.view(), engine.policy(), arguments.runs)
        );
        say!(
            "  other policy     {}",
            simulated(engine.cluster(), engine.view(), &policy, arguments.runs)
        );
    }
    let changed = differences.iter().filter(|d| d.recorded != d.other).count();
    if changed > 0 {
        say!(
            "{changed} of {} events differ. After the first differing command, the agents' \
             reports still reflect the recorded commands",
            differences.len()
        );
    } else {
        say!("the other policy would have made no difference");
    }
    Ok(Outcome::Done)
}

/// Simulates a crash of the primary's server and of its host from this state, and describes the
/// downtime and data loss.
pub(super) fn simulated(
    cluster: &Cluster,
    view: &ClusterView,
    policy: &Policy,
    runs: u64,
) -> String {
    let told = |scenario: &sim::Scenario| {
        let samples = dealt(0..runs, |seeds, played| {
            let warm = whatif::stand(cluster, policy, view);
            let played = |seed| {
                let sample = Sample::from(&warm.play(scenario, seed));
                played();
                sample
            };
            seeds.map(played).collect()
        });
        let f = forecast::sum_up(&scenario.name, &samples);
        let ends = match f.read_only {
            0 => String::new(),
            n if policy.strategy == Strategy::Manual => {
                format!(", {n} of {} runs need an operator", f.runs)
            }
            n => format!(", {n} of {} runs end read-only", f.runs),
        };
        let loses = if f.losing > 0 {
            format!(", {} runs lose up to {} writes", f.losing, f.lost_max)
        } else if cluster.accept_estimated_loss.is_some() || cluster.engine.has_redis() {
            ", data loss unknown".into()
        } else {
            ", no data loss".into()
        };
        // The percentiles cover only the runs in which writes resumed.
        if f.read_only == f.runs {
            return format!("writes do not resume{ends}{loses}");
        }
        format!("downtime p50 {} p95 {}{ends}{loses}", f.outage_p50, f.outage_p95)
    };
    format!(
        "server crash: {}; host failure: {}",
        told(&whatif::process_dies()),
        told(&whatif::host_dies())
    )
}

/// Summarises the plans, their data loss and the refusals.
pub(super) fn plans(records: &[Record]) -> String {
    let plans: Vec<Plan> = records
        .iter()
        .filter(|r| r.kind() == RecordKind::Plan)
        .filter_map(|r| Plan::from_evidence(&r.data))
        .collect();
    let loss: Vec<String> = plans.iter().map(|p: &Plan| LossAssessment::short(&p.loss)).collect();
    let refused = records.iter().filter(|r| r.kind() == RecordKind::Refusal).count();
    format!(
        "plans: {} (data loss: {}), refusals: {refused}",
        plans.len(),
        if loss.is_empty() { "-".into() } else { loss.join(", ") }
    )
}
