//! `quorate report`.

use clap::Args;
use color_eyre::Result;
use quorate_evidence::pack;
use quorate_incident::report::{Item, access_row};
use quorate_incident::{data_flows, recovery_tests};
use quorate_model::keys::KeyAge;

use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};
use crate::period::Period;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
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
    #[arg(long, value_name = "PERCENT", default_value_t = pack::OBJECTIVE, value_parser = percent)]
    objective: f64,
}

impl Scope {
    pub(super) fn checked(self) -> Result<pack::Scope> {
        let Period { from, to } = self.period.checked()?;
        Ok(pack::Scope { from, to, objective: self.objective })
    }
}

fn percent(text: &str) -> Result<f64, &'static str> {
    let number = text.trim_end_matches('%').parse().ok();
    number.filter(|n| (0.0..=100.0).contains(n)).ok_or("expected a percentage, such as 99.95")
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let (report, ..) = crate::runtime()?.block_on(async {
        pack::report(&IdentityArguments::client(&identity)?, arguments.scope.checked()?).await
    })?;
    if Format::or_default(arguments.output) == Format::Json {
        output::json(&report);
        return Ok(Outcome::Done);
    }
    say!("Reliability of {}\n", report.cluster);
    for (label, value) in report.figures() {
        say!("{label:<15} {value}");
    }
    say!("");
    let item = |i: &Item| [i.item.to_owned(), i.state.describe().to_owned(), i.evidence.clone()];
    output::table(["READINESS", "RESULT", "EVIDENCE"], report.readiness.iter().map(item));
    say!("");
    section(
        quorate_incident::report::FINDING_COLUMNS,
        report.findings.iter().map(quorate_incident::report::finding_row),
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
