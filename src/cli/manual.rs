//! Man pages and shell completions, generated from the clap definitions.

use std::path::{Path, PathBuf};

use clap::Args;
use clap_complete::Shell;
use color_eyre::Result;
use color_eyre::eyre::eyre;

use crate::Outcome;
use crate::output::say;

#[derive(Debug, Args)]
pub(super) struct ManArguments {
    /// Directory for `quorate.1` and one page for each subcommand.
    #[arg(long = "out")]
    dir: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct CompletionsArguments {
    /// Shell to generate completions for.
    #[arg(value_enum)]
    shell: Shell,
}

pub(super) fn man(arguments: &ManArguments) -> Result<Outcome> {
    let dir = &arguments.dir;
    std::fs::create_dir_all(dir).map_err(|e| eyre!("{}: {e}", dir.display()))?;
    let mut command = crate::definition();
    command.build();
    let pages = pages(&command, dir)?;
    say!("wrote {pages} man pages to {}", dir.display());
    Ok(Outcome::Done)
}

/// Writes pages for this command and its visible subcommands, and returns their number.
fn pages(command: &clap::Command, dir: &Path) -> Result<usize> {
    let name = command.get_display_name().unwrap_or_else(|| command.get_name()).to_owned();
    let path = dir.join(format!("{name}.1"));
    let page = clap_mangen::Man::new(command.clone()).title(name.to_uppercase());
    let mut text = vec![];
    page.render(&mut text)?;
    std::fs::write(&path, text).map_err(|e| eyre!("{}: {e}", path.display()))?;
    let mut count = 1;
    for below in command.get_subcommands().filter(|c| !c.is_hide_set() && c.get_name() != "help") {
        count += pages(below, dir)?;
    }
    Ok(count)
}

pub(super) fn completions(arguments: &CompletionsArguments) -> Result<Outcome> {
    // Generate into memory first: the generator panics on a closed pipe.
    let mut text = vec![];
    clap_complete::generate(arguments.shell, &mut crate::definition(), "quorate", &mut text);
    say!("{}", String::from_utf8_lossy(&text).trim_end());
    Ok(Outcome::Done)
}
