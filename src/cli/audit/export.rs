//! `quorate audit export` and `quorate audit pack`.

use std::path::PathBuf;

use clap::Args;
use color_eyre::Result;
use quorate_evidence as evidence;
use quorate_evidence::Progress;
use quorate_model::seal::{ExportFormat, ExportPage, Filter};
use quorate_os::errln;
use quorate_wire::Client;

use crate::output::say;
use crate::period::Period;
use crate::{Outcome, report};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// One JSON object a line, with the stored record.
    Jsonl,
    /// One row a record, for spreadsheets.
    Csv,
}

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The file to write, which must not exist, or `-` for standard output.
    #[arg(long = "out")]
    file: PathBuf,
    /// File format; default: `csv` if the file's name ends in .csv, otherwise `jsonl`.
    #[arg(long, value_enum)]
    format: Option<Format>,
    #[command(flatten)]
    period: Period,
    /// Export only the records of this actor: a user, a node or `plane`.
    #[arg(long)]
    actor: Option<String>,
    /// Export only the records of this kind, such as `approval`, `failover` or `refused`.
    #[arg(long)]
    kind: Option<String>,
}

pub(super) async fn run(client: &Client, arguments: &Arguments) -> Result<Outcome> {
    let Arguments { file, format, period, actor, kind } = arguments;
    let named_csv = file.extension().is_some_and(|end| end.eq_ignore_ascii_case("csv"));
    let format = match format.map_or(named_csv, |format| format == Format::Csv) {
        true => ExportFormat::Csv,
        false => ExportFormat::Jsonl,
    };
    let Period { from, to } = period.checked()?;
    let actor = actor.clone();
    let kind = kind.clone();
    let filter = Filter { from, to, actor, kind, ..Filter::default() };
    let what = if filter == Filter::default() { "export" } else { "extract" };
    let last = evidence::to_file(client, format, filter, file, Progress::Shown).await?;
    if last.count == 0 {
        errln!(
            "quorate: no record matches; check the period, and the spelling of --actor and --kind"
        );
    }
    if evidence::is_stream(file) {
        errln!("wrote a sealed {what} of {} records", last.count);
        return Ok(outcome(&last));
    }
    say!("wrote {}: a sealed {what} of {} records", file.display(), last.count);
    say!("verify it with: quorate audit verify --file {} --ca ca.pem", file.display());
    Ok(outcome(&last))
}

/// Exports the whole log.
pub(crate) async fn whole(client: &Client, file: PathBuf) -> Result<Outcome> {
    let period = Period::default();
    run(client, &Arguments { file, format: None, period, actor: None, kind: None }).await
}

/// Reports an export of a log that the plane considers broken.
pub(crate) fn outcome(last: &ExportPage) -> Outcome {
    let Some(why) = &last.broken else { return Outcome::Done };
    errln!("quorate: the seal records that {}", crate::output::text(why));
    Outcome::NotDone
}

#[derive(Debug, Args)]
pub(super) struct PackArguments {
    #[command(flatten)]
    scope: report::Scope,
    /// The archive to write (.tar.gz), or `-` for standard output; default: `evidence-CLUSTER-FROM-TO.tar.gz`.
    #[arg(long = "out")]
    file: Option<PathBuf>,
}

pub(super) async fn pack(
    client: &Client,
    PackArguments { scope, file }: &PackArguments,
) -> Result<Outcome> {
    let is_piped = file.as_deref().is_some_and(evidence::is_stream);
    if is_piped && std::io::IsTerminal::is_terminal(&std::io::stdout()) {
        color_eyre::eyre::bail!(
            "the pack is compressed, and standard output is a terminal; redirect it"
        );
    }
    let (written, last) =
        evidence::pack::write(client, scope.checked()?, file.clone(), Progress::Shown).await?;
    if is_piped {
        errln!("{written}")
    } else {
        say!("{written}")
    }
    Ok(outcome(&last))
}
