//! `quorate hold` and `resume`: suspend automatic role changes during maintenance.

use std::time::Duration;

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::Span;
use quorate_model::request::OperatorRequest;
use quorate_os::errln;

use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::output::say;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Duration of the hold, such as 30m or 2h; at most 7 days.
    #[arg(long = "for", value_name = "DURATION", value_parser = quorate_model::time::parse_duration, required_unless_present = "end")]
    lasts: Option<Duration>,
    /// End the hold now, as `quorate resume` does.
    #[arg(long, conflicts_with = "lasts")]
    end: bool,
    /// Reason to show to other operators and record in the audit log.
    #[arg(
        long,
        required_unless_present = "end",
        default_value_if("end", "true", "ended on the command line")
    )]
    reason: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct ResumeArguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "ended on the command line")]
    reason: String,
}

pub(super) fn resume(ResumeArguments { operator, reason }: ResumeArguments) -> Result<Outcome> {
    run(&Arguments { operator, lasts: None, end: true, reason: Some(reason) })
}

pub(super) fn begin(operator: IdentityArguments, lasts: Duration, reason: &str) -> Result<Outcome> {
    run(&Arguments { operator, lasts: Some(lasts), end: false, reason: Some(reason.into()) })
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let lasts = arguments.lasts.map(Span::from);
    let reason = arguments.reason.clone().unwrap_or_default();
    let request = CallRequest::Operate(OperatorRequest::Hold { lasts, reason });
    let reply = crate::runtime()?.block_on(async {
        IdentityArguments::call(&IdentityArguments::client(&identity)?, request).await
    })?;
    match reply {
        CallReply::Accepted { plan } => {
            if !plan.short().is_empty() {
                say!("plan {} has already started and will continue; after that:", plan.short());
            }
            match lasts {
                Some(lasts) => say!(
                    "automatic role changes are suspended for {lasts}; operators can still \
                     execute plans. To end the hold early: `quorate resume`"
                ),
                None => say!("automatic role changes are no longer suspended"),
            }
            Ok(Outcome::Done)
        }
        CallReply::Refused(refused) => {
            errln!("quorate: {}", crate::output::text(&refused.to_string()));
            Ok(Outcome::Refused)
        }
        other => Err(eyre!("unexpected answer: {other:?}")),
    }
}
