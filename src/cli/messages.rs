//! `--output` for the commands whose only result is a message.
//!
//! Their default is text even in a pipe, because scripts read it.

use std::sync::{Mutex, MutexGuard, PoisonError};

use clap::{Arg, ArgMatches, Command};

use crate::output::{self, Format};

const OPTION: &str = "message_format";

const COMMANDS: &[&str] = &[
    "audit accept-loss",
    "audit verify",
    "dismiss",
    "hold",
    "link create",
    "link remove",
    "node accept-data",
    "node add",
    "node commit-alone",
    "node drain",
    "node limit-role",
    "node override",
    "node readmit",
    "node remove",
    "node restart",
    "node retire",
    "node terminate",
    "node undrain",
    "notify test",
    "pki issue",
    "reset-limits",
    "resume",
    "rollout abort",
    "store forget",
    "store migrate",
    "store rotate-key",
];

/// The lines of the message, if JSON was requested.
fn collected() -> MutexGuard<'static, Option<Vec<String>>> {
    static LINES: Mutex<Option<Vec<String>>> = Mutex::new(None);
    LINES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Adds the option to each of these commands below `command`, whose own words are `path`.
pub(super) fn with_option(command: Command, path: &str) -> Command {
    let is_remedy = |name| quorate_model::remedy::COMMANDS.iter().any(|remedy| remedy.name == name);
    if !COMMANDS.contains(&path.trim_start()) && !path.strip_prefix(" node ").is_some_and(is_remedy)
    {
        return command.mut_subcommands(|below| {
            let path = format!("{path} {}", below.get_name());
            with_option(below, &path)
        });
    }
    command.arg(
        Arg::new(OPTION)
            .long("output")
            .value_name("OUTPUT")
            .value_parser(clap::value_parser!(Format))
            .help("Output format; default: `table`. `json` has the text under the key `message`"),
    )
}

/// Holds back standard output until [`finish`], if the command line asks for JSON.
pub(super) fn begin(matches: &ArgMatches) {
    if let Some((_, below)) = matches.subcommand() {
        begin(below);
    } else if matches!(matches.try_get_one(OPTION), Ok(Some(Format::Json))) {
        *collected() = Some(vec![]);
    }
}

/// Adds a line to the message; `false` if it is to be printed at once.
pub(super) fn collect(line: &str) -> bool {
    collected().as_mut().map(|lines| lines.push(line.to_owned())).is_some()
}

/// Prints the message, if there is one. Errors are on standard error, as for every command.
pub(super) fn finish() {
    let lines = collected().take().unwrap_or_default();
    if !lines.is_empty() {
        output::json(&serde_json::json!({ "message": lines.join("\n") }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_command_has_the_option() {
        let root = crate::definition();
        for path in COMMANDS {
            let command = path.split(' ').try_fold(&root, Command::find_subcommand).expect(path);
            assert!(command.get_arguments().any(|one| one.get_id() == OPTION), "{path}");
        }
    }
}
