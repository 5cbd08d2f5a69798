//! `quorate console`, and `quorate` without a command, which opens the console on a temporary lab.

use std::io::IsTerminal as _;
use std::path::PathBuf;

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_console as console;
use quorate_console::input::keymap;
use quorate_console::{Options, Source, theme};
use quorate_model::topology::Strategy;
use quorate_os::errln;
use tokio::sync::mpsc;

use crate::Outcome;
use crate::identity::IdentityArguments;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Show the clusters of all contexts as one fleet.
    #[arg(long, conflicts_with_all = ["context", "plane"])]
    all: bool,
    /// Open the war room, for a shared screen. The console is then read-only.
    #[arg(long)]
    war_room: bool,
    #[command(flatten)]
    appearance: AppearanceArguments,
    /// Write a screenshot to this file and exit.
    ///
    /// The extension selects the format: .svg, .ans (ANSI colours), or otherwise plain text.
    #[arg(long, value_name = "FILE")]
    picture: Option<PathBuf>,
    /// Size of the screenshot.
    #[arg(long, value_name = "COLUMNSxROWS", default_value = "120x36", value_parser = size)]
    size: (u16, u16),
    /// Keys to press before the screenshot, such as `6` (audit log) or `w` (why).
    #[arg(long, value_name = "KEYS", default_value = "", requires = "picture")]
    keys: String,
}

fn size(text: &str) -> Result<(u16, u16), String> {
    let both = text.split_once('x').and_then(|(w, h)| Some((w.parse().ok()?, h.parse().ok()?)));
    both.filter(|(w, h)| (20..=500).contains(w) && (5..=200).contains(h))
        .ok_or_else(|| "expected COLUMNSxROWS between 20x5 and 500x200, such as 120x36".into())
}

/// Display options of the console.
#[derive(Debug, Args)]
pub(super) struct AppearanceArguments {
    /// Theme file, or a built-in theme: dark, light, term16, mono, projector, hc-dark, hc-light,
    /// cvd-dark, cvd-light.
    #[arg(long)]
    theme: Option<String>,
    /// Keymap file, or a built-in keymap: default, vim, helix, emacs, auditor.
    #[arg(long)]
    keymap: Option<String>,
    /// Use only ASCII characters.
    #[arg(long)]
    ascii: bool,
    /// Disable all commands that change the cluster.
    #[arg(long)]
    read_only: bool,
}

/// `quorate` without a command.
#[derive(Debug, Args)]
pub(super) struct DemoArguments {
    #[command(flatten)]
    appearance: AppearanceArguments,
    /// Name of the cluster to show first.
    #[arg(long)]
    cluster: Option<String>,
    /// Keep the lab's directory on exit and print its path.
    #[arg(long)]
    keep: bool,
    /// Make the lab wait for an operator before a failover.
    #[arg(long)]
    manual: bool,
}

impl AppearanceArguments {
    pub(super) fn options(&self) -> Result<Options> {
        let read = |asked: &Option<String>,
                    built_in: &[(&str, &str)],
                    kind: &str|
         -> Result<Option<(String, String)>> {
            let Some(name) = asked else { return Ok(None) };
            if let Some((name, text)) = built_in.iter().find(|(n, _)| n == name) {
                return Ok(Some(((*name).to_owned(), (*text).to_owned())));
            }
            let known: Vec<&str> = built_in.iter().map(|(n, _)| *n).collect();
            let text = std::fs::read_to_string(name).map_err(|e| {
                eyre!(
                    "{kind} {name:?} is neither built in ({}) nor a readable file: {e}",
                    known.join(", ")
                )
            })?;
            Ok(Some((name.clone(), text)))
        };
        Ok(Options {
            theme: read(&self.theme, theme::BUILT_IN, "theme")?,
            keymap: read(&self.keymap, keymap::BUILT_IN, "keymap")?,
            ascii: self.ascii,
            read_only: self.read_only,
            cluster: None,
            trouble: vec![],
            war_room: false,
        })
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let mut options = arguments.appearance.options()?;
    options.war_room = arguments.war_room;
    options.read_only |= arguments.war_room;
    // The console shows every cluster, and begins with the named one.
    let (operator, first) = arguments.operator.without_cluster();
    let given = if arguments.all {
        let (identities, trouble) = IdentityArguments::of_every_context()?;
        options.trouble = trouble;
        identities
    } else {
        vec![operator.identity()?]
    };
    let usual =
        given.first().and_then(|identity| identity.cluster.as_ref()).filter(|_| !arguments.all);
    options.cluster = first.or(usual.map(ToString::to_string));
    let mut identities = vec![];
    for identity in given {
        identities.extend(runtime()?.block_on(crate::clusters::expand(identity)));
    }
    if let Some(file) = &arguments.picture {
        let still = console::still(identities, options, arguments.size, &arguments.keys, file);
        runtime()?.block_on(still).map_err(|e| eyre!(e))?;
        return Ok(Outcome::Done);
    }
    need_terminal()?;
    crate::logging::to_file("console");
    runtime()?
        .block_on(console::run(Source::Identities(identities), options))
        .map_err(|e| eyre!(e))?;
    Ok(Outcome::Done)
}

/// A single-threaded runtime: each event causes one wakeup and no handoff between threads.
pub(super) fn runtime() -> std::io::Result<quorate_os::tasks::Runtime> {
    quorate_os::threads::local_runtime()
}

pub(super) fn need_terminal() -> Result<()> {
    if std::io::stdout().is_terminal() && std::io::stdin().is_terminal() {
        return Ok(());
    }
    Err(eyre!(
        "the console needs a terminal; in scripts, use `quorate status`, `plan`, `execute`, \
         `switchover`, `audit` or `lab up`"
    ))
}

pub(super) fn alone(arguments: &DemoArguments) -> Result<Outcome> {
    let options = Options { cluster: arguments.cluster.clone(), ..arguments.appearance.options()? };
    need_terminal()?;
    let simulated = crate::lab::must_simulate()?;
    crate::logging::to_file("lab");
    let directory = tempfile::Builder::new().prefix("quorate-").tempdir()?.keep();
    let program = std::env::current_exe()?;
    let strategy = if arguments.manual { Strategy::Manual } else { Strategy::Automatic };
    let lab_options =
        quorate_lab::Options { strategy, simulated, ..quorate_lab::Options::default() };
    let (steps, inbox) = mpsc::channel(32);
    let (stage, incidents) = mpsc::channel(4);
    let decision = {
        let directory = directory.clone();
        quorate_os::threads::spawn("demo", move || {
            crate::demo::run(&directory, lab_options, &program, &steps, incidents)
        })
    };
    let left = runtime()?
        .block_on(console::run_with(
            Source::Starting(inbox),
            options,
            console::Local { lab: Some(stage), servers: None },
        ))
        .map_err(|e| eyre!(e));
    // If the user quits early, wait for the lab's startup so that it can be shut down.
    let lab = decision
        .join()
        .map_err(|_| eyre!("could not create the lab in {}", directory.display()))?;
    match lab {
        Some(lab) => lab.down(arguments.keep)?,
        None if !arguments.keep => std::fs::remove_dir_all(&directory)?,
        None => {}
    }
    left?;
    if arguments.keep {
        errln!("lab directory: {}", directory.display());
    }
    Ok(Outcome::Done)
}
