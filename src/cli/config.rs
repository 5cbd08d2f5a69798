//! `quorate config`. `check` validates configuration files offline.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::Problem;
use quorate_model::text::counted;
use quorate_setup::check;
use serde_json::json;

use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};
use crate::revisions::{self, Delivery};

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
    Drift(crate::drift::Arguments),
    /// Sign the shared files in a directory, and deliver them to the planes and agents as a new revision.
    ///
    /// Every reachable host checks the revision first. If one refuses it, nothing changes anywhere.
    Apply {
        /// The directory with cluster.yaml, policy.yaml, allowlist.yaml and, if you have one, rbac.yaml.
        dir: PathBuf,
        #[command(flatten)]
        delivery: Delivery,
    },
    /// Make a new revision with the files of an earlier one.
    Rollback {
        /// The revision to return to; default: the previous one. 0 stands for the plane's own files.
        revision: Option<u64>,
        #[command(flatten)]
        delivery: Delivery,
    },
    /// List the revisions, newest first. The JSON includes their diffs.
    History {
        #[command(flatten)]
        operator: IdentityArguments,
        /// How many to list.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        limit: u64,
        /// Output format; default: table on a terminal, otherwise json.
        #[arg(long, value_enum)]
        output: Option<Format>,
    },
    /// Write the files of a revision to a directory, to edit them or to set up a new host.
    Export {
        /// The directory. Existing files are not replaced.
        #[arg(required_unless_present = "out")]
        dir: Option<PathBuf>,
        /// The same as DIR.
        #[arg(long, value_name = "DIR", conflicts_with = "dir")]
        out: Option<PathBuf>,
        /// The revision; default: the newest.
        #[arg(long, value_name = "NUMBER")]
        revision: Option<u64>,
        #[command(flatten)]
        operator: IdentityArguments,
    },
}

fn check_file(file: &std::path::Path) -> Result<&'static str, Problem> {
    let kind = check::check(file)?;
    if kind == "plane" {
        crate::resilience::warn(file)?;
    }
    Ok(kind)
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let (paths, output) = match &arguments.command {
        Command::Check { paths, output } => (paths, output),
        Command::Apply { dir, delivery } => return revisions::apply(dir, delivery),
        Command::Rollback { revision, delivery } => {
            return revisions::roll_back(*revision, delivery);
        }
        Command::History { operator, limit, output } => {
            return revisions::history(operator, *limit, *output);
        }
        Command::Export { dir, out, revision, operator } => {
            let dir = dir.as_ref().or(out.as_ref()).ok_or_else(|| eyre!("name a directory"))?;
            return revisions::export(operator, dir, *revision);
        }
        Command::Drift(arguments) => return crate::drift::run(arguments),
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
