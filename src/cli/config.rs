//! `quorate config`. `check` validates configuration files offline.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use serde_json::json;

use super::Outcome;
use super::output::{self, Format, say};
use crate::config::Problem;
use crate::model::text::counted;
use crate::setup::check;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Validate configuration files and certificates without starting anything.
    ///
    /// An agent.yaml or plane.yaml is checked together with every file that it names. Exits 1 if a
    /// file has an error; warnings do not change the exit code.
    Check {
        /// Files, or directories to search for files with the standard names.
        #[arg(default_value = "/etc/quorate")]
        paths: Vec<PathBuf>,
        /// Output format; default: table on a terminal, otherwise json.
        #[arg(long, value_enum)]
        output: Option<Format>,
    },
    /// Compare the settings that the plane, the agents and their PostgreSQL servers are running with.
    ///
    /// Covers every cluster, unless --cluster names one. Secrets are never shown. Exits 7 on a critical
    /// difference, and 6 on a warning or if a process could not be read.
    Drift(super::drift::Arguments),
}

fn check_file(file: &std::path::Path) -> Result<&'static str, Problem> {
    let kind = check::check(file)?;
    if kind == "plane" {
        super::resilience::warn(file)?;
    }
    Ok(kind)
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let (paths, output) = match &arguments.command {
        Command::Check { paths, output } => (paths, output),
        Command::Drift(arguments) => return super::drift::run(arguments),
    };
    let mut results = vec![];
    for path in paths {
        let files = check::files(path);
        if files.is_empty() {
            return Err(eyre!("{} contains no configuration files", path.display()));
        }
        results.extend(
            files.into_iter().map(|file| (Problem::warnings_of(|| check_file(&file)), file)),
        );
    }
    let invalid = results.iter().filter(|((result, _), _)| result.is_err()).count();
    if Format::or_default(*output) == Format::Json {
        let files = results.iter().map(|((result, warnings), file)| {
let warnings: Vec<String> = warnings.iter().map(ToString::to_string).collect();
            let error = result.as_ref().err().map(ToString::to_string);
            json!({"file": file.to_string_lossy(), "kind": result.as_ref().ok(), "error": error, "warnings": warnings})
        });
        output::json(&json!({"valid": invalid == 0, "files": files.collect::<Vec<_>>()}));
    } else {
        for ((result, warnings), file) in &results {
            match result {
                Ok(_) => say!("ok     {}", file.display()),
                Err(problem) => say!("error  {}\n       {problem}", file.display()),
            }
            warnings.iter().for_each(|warning| say!("       warning: {warning}"));
        }
    }
    match invalid {
        0 => Ok(Outcome::Done),
        _ => Err(eyre!("errors in {invalid} of {}", counted(results.len(), "file"))),
    }
}
