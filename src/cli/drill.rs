//! `quorate drill`.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum as _};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::problem::nearest;
use quorate_console as console;
use quorate_console::{Source, Step};
use quorate_drill as drill;
use quorate_drill::{Drill, DrillError, Place, Runner, Setup, random};
use quorate_model::drill::{DrillInput, DrillProgress, DrillReport};
use quorate_model::staged_incident::Incident;
use quorate_os::errln;
use quorate_presentation as presentation;
use quorate_presentation::number;
use quorate_runbook::Library;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::Outcome;
use crate::console::{AppearanceArguments, need_terminal};
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Directory with your own runbooks, which a drill may name.
    #[arg(long, global = true, value_name = "DIR")]
    runbooks: Option<PathBuf>,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, global = true, value_enum)]
    output: Option<Format>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the built-in drills.
    List,
    /// Describe a drill, without its faults and answers.
    Show {
        /// A built-in drill's name, or a file.
        drill: String,
        /// Print the whole file, including faults and answers.
        #[arg(long)]
        source: bool,
    },
    /// Check drill files without running them.
    Check {
        /// The files to check.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Build a lab, inject a drill's faults and score the response.
    ///
    /// Exits 5 if the drill is not passed.
    Run(Box<RunArguments>),
    /// End a drill, heal its faults and remove its lab, also after its runner was killed.
    ///
    /// Exits 5 and names what is left if the steady state was not restored.
    End(Location),
}

#[derive(Debug, Args)]
struct Location {
    /// Directory for the drill's lab and its journal of faults.
    #[arg(long, default_value = "/tmp/quorate-drill")]
    dir: PathBuf,
    /// Leave the lab running, to look at its incident and audit log.
    #[arg(long)]
    keep: bool,
    #[command(flatten)]
    operator: IdentityArguments,
}

#[derive(Debug, Args)]
struct RunArguments {
    /// A built-in drill's name, or a file.
    drill: String,
    /// For the drill random: stage this incident, instead of drawing one.
    #[arg(long, value_name = "NAME", value_parser = parse_incident)]
    incident: Option<Incident>,
    /// Let a script play the participant, without a terminal.
    #[arg(long)]
    auto: bool,
    /// Let a scripted identity give the approvals (the default in a lab).
    #[arg(long, conflicts_with = "no_solo")]
    solo: bool,
    /// Wait for a second operator to approve, with the lab's identity `second`.
    #[arg(long)]
    no_solo: bool,
    /// Use simulated databases (the default if PostgreSQL is not installed).
    #[arg(long)]
    simulated: bool,
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    appearance: AppearanceArguments,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let library = Library::load(arguments.runbooks.as_deref())?;
    let format = Format::or_default(arguments.output);
    let ended = match &arguments.command {
        Command::List => list(&library, format),
        Command::Show { drill, source } => Ok(show(&find(drill, &library)?, *source, format)),
        Command::Check { files } => files.iter().try_fold(Outcome::Done, |done, file| {
            say!("{}: drill {} is valid", file.display(), Drill::read(file, &library)?.id);
            Ok(done)
        }),
        Command::Run(run) => {
            let drill = match run.incident {
                None => find(&run.drill, &library)?,
                chosen if run.drill == random::ID => random_drill(&library, chosen)?,
                Some(_) => return Err(eyre!("--incident belongs to the drill random")),
            };
            play(drill, run, arguments.runbooks.clone(), format)
        }
        Command::End(location) => end(location),
    };
    ended.or_else(|error| match error.downcast::<DrillError>()? {
        DrillError::Refused(why) => {
            Ok(crate::identity::refused(&quorate_model::NotDone::new("drill", why)))
        }
        failed @ DrillError::Failed(_) => Err(failed.into()),
    })
}

/// The built-in drills, with a new choice for the random one.
fn built_in(
    library: &Library,
) -> impl Iterator<Item = (&'static str, Result<Drill, quorate_config::Problem>)> {
    drill::built_in(library).chain([(random::ID, random_drill(library, None))])
}

/// The file that lists the incidents that were played last, the latest first.
fn played_file() -> Option<PathBuf> {
    let directories = directories::ProjectDirs::from("", "", "quorate")?;
    Some(directories.state_dir().unwrap_or(directories.data_local_dir()).join("drills-played"))
}

fn played() -> Vec<Incident> {
    let text =
        played_file().and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
    text.split_whitespace().filter_map(|name| Incident::from_str(name, false).ok()).collect()
}

/// Without that file, incidents only repeat sooner.
fn note_played(incident: Incident) -> Option<()> {
    let all = [incident].into_iter().chain(played()).take(random::AVOIDED);
    let names = all.filter_map(|one| Some(format!("{}\n", one.to_possible_value()?.get_name())));
    let file = played_file()?;
    std::fs::create_dir_all(file.parent()?).ok()?;
    std::fs::write(file, names.collect::<String>()).ok()
}

fn random_drill(
    library: &Library,
    chosen: Option<Incident>,
) -> Result<Drill, quorate_config::Problem> {
    let pgbouncer = quorate_lab::pgbouncer::program().is_ok();
    let redis = quorate_redis::find_program(None).is_ok();
    let number = getrandom::u32().unwrap_or_default() as usize;
    let drawn = || random::draw(number, &played(), random::Installed { pgbouncer, redis });
    random::drill(library, chosen.unwrap_or_else(drawn), pgbouncer)
}

fn parse_incident(name: &str) -> Result<Incident, String> {
    let names = || random::incidents().filter_map(|one| Some((one.to_possible_value()?, one)));
    let found = names().find(|(value, _)| value.get_name() == name).map(|(_, incident)| incident);
    let all = Vec::from_iter(names().map(|(value, _)| value.get_name().to_owned()));
    found.ok_or_else(|| format!("expected one of {}", all.join(", ")))
}

fn find(name: &str, library: &Library) -> Result<Drill> {
    if let Some((_, drill)) = built_in(library).find(|(id, _)| *id == name) {
        return Ok(drill?);
    }
    if name.contains(['/', '.']) || Path::new(name).exists() {
        return Ok(Drill::read(Path::new(name), library)?);
    }
    let near = nearest(name, built_in(library).map(|(id, _)| id));
    let hint =
        near.map_or("`quorate drill list` shows them".into(), |id| format!("did you mean {id:?}?"));
    Err(eyre!("there is no drill or file {name:?}; {hint}"))
}

fn summary(drill: &Drill) -> serde_json::Value {
    let objective = |o: &drill::Objective| serde_json::json!({"title": o.title, "points": o.points, "within_ms": o.within.map(|w| w.as_millis())});
    serde_json::json!({
        "id": drill.id, "title": drill.title, "hypothesis": drill.hypothesis, "briefing": drill.briefing,
        "runbook": drill.exercised(), "duration_ms": drill.duration.as_millis(), "pass": drill.pass,
        "objectives": drill.objectives.iter().map(objective).collect::<Vec<_>>(),
    })
}

fn list(library: &Library, format: Format) -> Result<Outcome> {
    let drills = built_in(library).map(|(_, drill)| drill).collect::<Result<Vec<_>, _>>()?;
    let row = |d: &Drill| [d.id.clone(), number::span(d.duration), d.exercised(), d.title.clone()];
    match format {
        Format::Json => output::json(&drills.iter().map(summary).collect::<Vec<_>>()),
        Format::Table => {
            output::table(["DRILL", "LIMIT", "RUNBOOK", "TITLE"], drills.iter().map(row))
        }
    }
    Ok(Outcome::Done)
}

fn show(drill: &Drill, source: bool, format: Format) -> Outcome {
    if source {
        say!("{}", drill.source.replace("\r\n", "\n").trim_end());
    } else if format == Format::Json {
        output::json(&summary(drill));
    } else {
        say!("{}: {}\n\n{}\n\n{}\n", drill.id, drill.title, drill.hypothesis, drill.briefing);
        let limit = number::span(drill.duration);
        let runbook = drill
            .incident()
            .map_or(format!("Runbook {}", drill.runbook.id), |_| "No runbook".into());
        say!("{runbook}, at most {limit}, {} points to pass.\n", drill.pass);
        let row = |o: &drill::Objective| {
            [o.title.clone(), o.within.map(number::span).unwrap_or_default(), o.points.to_string()]
        };
        output::table(["OBJECTIVE", "WITHIN", "POINTS"], drill.objectives.iter().map(row));
    }
    Outcome::Done
}

fn play(
    drill: Drill,
    arguments: &RunArguments,
    runbooks: Option<PathBuf>,
    format: Format,
) -> Result<Outcome> {
    let RunArguments { auto, location: Location { dir, keep, operator }, .. } = arguments;
    let in_lab = matches!(drill.place, Place::Lab(_));
    if arguments.solo && !in_lab {
        return Err(eyre!("--solo needs a lab; on a cluster, its own approvers approve"));
    }
    if *auto && drill.injects.iter().any(|inject| matches!(inject.fault, drill::Fault::Cue(_))) {
        return Err(eyre!(
            "drill {} has cues, which a leader has to carry out; run it without --auto",
            drill.id
        ));
    }
    let options = arguments.appearance.options()?;
    if !auto {
        need_terminal().map_err(|_| eyre!("a drill needs a terminal; in scripts, add --auto"))?;
    }
    let setup = Setup {
        dir: quorate_config::whole(dir),
        program: std::env::current_exe()?,
        simulated: in_lab && (arguments.simulated || crate::lab::must_simulate()?),
        solo: in_lab && !arguments.no_solo,
        auto: *auto,
        keep: *keep,
        runbooks,
        identity: (!in_lab).then(|| operator.identity()).transpose()?,
    };
    if setup.simulated && drill.incident().is_some() {
        return Err(eyre!("this drill needs real PostgreSQL; first-failover also runs simulated"));
    }
    let elsewhere = if in_lab { elsewhere(&setup) } else { vec![] };
    let mut runner = Runner::claim(setup, &drill)?;
    drill.incident().filter(|_| !auto).and_then(note_played);
    let played = match auto {
        true => scripted(&mut runner, drill),
        false => guided(&mut runner, drill, options, &elsewhere),
    };
    let closed = runner.close();
    let report = played?;
    match format {
        Format::Json => output::json(&report),
        Format::Table => {
            presentation::drill::report(&report).iter().for_each(|line| say!("{line}"))
        }
    }
    closed?;
    if *keep && dir.join("lab.json").exists() {
        errln!("\nThe lab is still running:");
        elsewhere.iter().for_each(|(purpose, command)| errln!("  {purpose:<10} {command}"));
        errln!("  {:<10} quorate drill end --dir {}", "remove it", dir.display());
    }
    Ok(if report.passed { Outcome::Done } else { Outcome::NotDone })
}

/// Commands for a second terminal, each with its purpose.
fn elsewhere(setup: &Setup) -> Vec<(String, String)> {
    let as_user = |command: &str, name: &str| {
        format!("quorate {command} --identity {}", setup.dir.join(name).display())
    };
    let mut commands = vec![
        ("war room".to_owned(), as_user("console --war-room", "auditor")),
        ("auditor".to_owned(), as_user("console", "auditor")),
    ];
    commands.extend((!setup.solo).then(|| ("approver".to_owned(), as_user("console", "second"))));
    commands
}

fn scripted(runner: &mut Runner, drill: Drill) -> Result<DrillReport> {
    crate::runtime()?.block_on(async {
        let (sender, mut inputs) = mpsc::channel(1);
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [interrupt, terminate, hangup] = kinds.map(signal);
        let (mut interrupt, mut terminate, mut hangup) = (interrupt?, terminate?, hangup?);
        quorate_os::tasks::spawn(async move {
            tokio::select! { _ = interrupt.recv() => {} _ = terminate.recv() => {} _ = hangup.recv() => {} }
            drop(sender);
        });
        let identity = tokio::select! {
            identity = runner.prepare(&drill, |_| {}) => identity?,
            _ = inputs.recv() => return Err(eyre!("stopped before the drill began")),
        };
        Ok(Box::pin(runner.play(drill, &identity, &mut inputs, |_| {})).await?)
    })
}

/// The runner works on a thread of its own, beside the console.
fn guided(
    runner: &mut Runner,
    drill: Drill,
    options: console::Options,
    elsewhere: &[(String, String)],
) -> Result<DrillReport> {
    crate::logging::to_file("drill");
    let ((steps, inbox), (sender, mut inputs)) =
        (mpsc::channel(32), mpsc::channel::<DrillInput>(8));
    let work = async move {
        let progress = |text: &str| _ = steps.try_send(Ok(Step::Sentence(text.to_owned())));
        let identity = tokio::select! {
            identity = runner.prepare(&drill, progress) => identity?,
            () = steps.closed() => return Err(eyre!("the console was closed before the drill began")),
        };
        let _ = steps.send(Ok(Step::Ready(Box::new(identity.clone())))).await;
        let mut shown = DrillProgress::default();
        let show = |progress: DrillProgress| {
            let progress = DrillProgress { elsewhere: elsewhere.to_vec(), ..progress };
            if progress != shown
                && steps.try_send(Ok(Step::Drill(Box::new(progress.clone())))).is_ok()
            {
                shown = progress;
            }
        };
        let report = Box::pin(runner.play(drill, &identity, &mut inputs, show)).await?;
        let last = DrillProgress { report: report.clone(), question: None, ..shown };
        let _ = steps.send(Ok(Step::Drill(Box::new(last)))).await;
        // Dropping the sender would tell the console that the runner has failed.
        steps.closed().await;
        Ok(report)
    };
    let (background, foreground) = (crate::runtime()?, crate::console::runtime()?);
    std::thread::scope(|scope| {
        let working = quorate_os::threads::spawn_in(scope, "drill", || background.block_on(work));
        let shown = foreground.block_on(console::run(Source::Drill(inbox, sender), options));
        if !working.is_finished() {
            // The terminal may be gone, and the lab still has to be removed.
            let _ = writeln!(std::io::stderr(), "quorate: cleaning up");
        }
        let report = working.join().map_err(|_| eyre!("the drill's runner crashed"))?;
        shown.map_err(|e| eyre!(e))?;
        report
    })
}

fn end(Location { dir, keep, operator }: &Location) -> Result<Outcome> {
    let identity = || operator.identity().map_err(|e| e.to_string());
    let left = crate::runtime()?.block_on(drill::end(dir, *keep, identity))?;
    left.iter().for_each(|what| say!("left: {}", output::text(what)));
    match (left.is_empty(), dir.exists()) {
        (false, _) => return Ok(Outcome::NotDone),
        (true, true) => {
            say!("the drill has ended and its faults are healed; the lab is still running")
        }
        (true, false) => say!("the drill has ended, and nothing of it is left"),
    }
    Ok(Outcome::Done)
}
