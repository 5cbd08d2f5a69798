//! `quorate report`.

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;

use super::Outcome;
use super::identity::IdentityArguments;
use super::output::{self, Format, say};
use super::period::Period;
use crate::incident::report::{Item, Report, access_row};
use crate::incident::{data_flows, recovery_tests};
use crate::model::history::{Configuration, History};
use crate::model::keys::KeyAge;
use crate::wire::Client;
use crate::wire::message::{CallReply, CallRequest};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    person: IdentityArguments,
    #[command(flatten)]
    scope: Scope,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

/// What a report covers, and what it is measured against.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Scope {
    #[command(flatten)]
    pub(super) period: Period,
    /// The availability objective that sets the error budget, in percent.
    #[arg(long, value_name = "PERCENT", default_value = "99.99", value_parser = percent)]
    objective: f64,
}

fn percent(text: &str) -> Result<f64, &'static str> {
    let number = text.trim_end_matches('%').parse().ok();
    number.filter(|n| (0.0..=100.0).contains(n)).ok_or("expected a percentage, such as 99.95")
}

/// Fetches the evidence, and builds the report from it.
pub(super) async fn fetch(
    client: &Client,
    scope: Scope,
) -> Result<(Report, History, Configuration)> {
    let Period { from, to } = scope.period.checked()?;
    let history = client.history(from, to).await?;
    if history.reliability.observed_ms == 0 {
        return Err(eyre!("the audit log does not cover any of this period"));
    }
    let configuration = client.call(&CallRequest::Configuration).await?;
    match (configuration, client.call(&CallRequest::View).await?) {
        (CallReply::Configuration(configuration), CallReply::View(view)) => {
            let report = Report::of(&history, &configuration, &view, scope.objective);
            Ok((report, history, *configuration))
        }
        _ => Err(eyre!("unexpected answer from the control plane")),
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.person.identity()?;
    let (report, ..) = super::runtime()?
        .block_on(async { fetch(&IdentityArguments::client(&identity)?, arguments.scope).await })?;
    if Format::or_default(arguments.output) == Format::Json {
        output::json(&report);
        return Ok(Outcome::Done);
    }
    say!("Reliability of {}\n", report.cluster);
    for (label, value) in report.figures() {
        say!("{label:<13} {value}");
    }
    say!("");
    let item = |i: &Item| [i.item.to_owned(), i.state.words().to_owned(), i.evidence.clone()];
    output::table(["READINESS", "RESULT", "EVIDENCE"], report.readiness.iter().map(item));
    say!("");
    section(
        crate::incident::report::FINDING_COLUMNS,
        report.findings.iter().map(crate::incident::report::finding_row),
    );
    section(recovery_tests::COLUMNS, report.recovery_tests.iter().map(recovery_tests::row));
    section(data_flows::COLUMNS, report.data_flows.iter().map(data_flows::row));
    section(KeyAge::COLUMNS, report.keys.iter().map(KeyAge::row));
    output::table(["IDENTITY", "ROLES", "CAN SIGN"], report.access.iter().map(access_row));
    Ok(Outcome::Done)
}

/// A table, unless it has no rows.
fn section<const N: usize>(columns: [&str; N], rows: impl ExactSizeIterator<Item = [String; N]>) {
    if rows.len() > 0 {
        output::table(columns.map(str::to_uppercase).each_ref().map(String::as_str), rows);
        say!("");
    }
}
