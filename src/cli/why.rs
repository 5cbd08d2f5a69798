//! `quorate why`, `verify` and `reset-limits`.

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::verify;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::Span;
use quorate_model::plan::Check;
use quorate_model::request::OperatorRequest;
use quorate_model::view::{Explanation, PhaseView, band};
use quorate_model::wording::Part;
use quorate_os::errln;
use quorate_presentation::recovery_reasons;

use crate::Outcome;
use crate::files::FileArguments;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};

#[derive(Debug, Args)]
pub(super) struct WhyArguments {
    /// Cluster ID; default: the cluster that the control plane manages.
    name: Option<String>,
    #[command(flatten)]
    operator: IdentityArguments,
    #[command(flatten)]
    files: FileArguments,
    /// Show the decisions of this recent period.
    #[arg(long, default_value = "15m", value_parser = |text: &str| quorate_model::time::parse_duration(text).map(humantime::Duration::from))]
    within: humantime::Duration,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

#[derive(Debug, Args)]
pub(super) struct VerifyArguments {
    #[command(flatten)]
    operator: IdentityArguments,
    #[command(flatten)]
    files: FileArguments,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "requested on the command line")]
    reason: String,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

#[derive(Debug, Args)]
pub(super) struct AcknowledgeArguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// What you found, to record in the audit log.
    #[arg(long)]
    reason: String,
}

pub(super) fn why(arguments: &WhyArguments) -> Result<Outcome> {
    let explanation = match arguments.files.with(&arguments.operator)?.warm_cluster()? {
        Some(warm) => warm.explain(),
        None => {
            let identity = arguments.operator.identity()?;
            let within = Span(u64::try_from(arguments.within.as_nanos()).unwrap_or(u64::MAX));
            let reply = crate::runtime()?.block_on(async {
                IdentityArguments::call(
                    &IdentityArguments::client(&identity)?,
                    CallRequest::Why { within },
                )
                .await
            })?;
            match reply {
                CallReply::Why(explanation) => *explanation,
                other => return Err(eyre!("unexpected answer: {other:?}")),
            }
        }
    };
    if let Some(name) = arguments.name.as_ref().filter(|n| **n != *explanation.cluster.as_str()) {
        return Err(eyre!(
            "this control plane manages cluster {}, not {name}",
            explanation.cluster
        ));
    }
    match Format::or_default(arguments.output) {
        Format::Json => output::json(&explanation),
        Format::Table => table(&explanation, &arguments.within.to_string()),
    }
    Ok(Outcome::Done)
}

fn mark(held: bool) -> &'static str {
    if held { "✓" } else { "✗" }
}

fn line(check: &Check) -> String {
    let found = quorate_presentation::check::found(check);
    let found = output::text(&found.to_string()).into_owned();
    format!("{} {:<22} {found} ({})", mark(check.passed), check.name, check.source)
}

fn table(e: &Explanation, within: &str) {
    say!("{}", output::text(&quorate_presentation::outlook::answer(&e.answer).to_string()));
    say!(
        "{} {}: {}; phase {}",
        e.cluster,
        e.state.word(),
        output::text(&e.why),
        e.phase.phase.word()
    );
    if let Some(loss) = &e.loss {
        say!("data loss of a failover now: {loss}");
    }
    print_recovery_options(&e.phase);
    say!("");
    say!("node health");
    for node in &e.nodes {
        let sees = node.votes.iter().filter(|(_, v)| *v).count();
        let score =
            node.health.as_ref().map_or(String::new(), |h| format!("score {} of 1000", h.score));
        let seen = if node.votes.is_empty() {
            String::new()
        } else {
            format!("seen by {sees} of {}", node.votes.len())
        };
        say!(
            "  {:<12} {:<9} {seen}  {score}  {}",
            node.node,
            node.verdict.word(),
            output::text(&node.why)
        );
    }
    say!("");
    say!("policy checks for a role change now");
    for check in &e.constraints {
        say!("  {}", line(check));
    }
    say!("");
    say!("candidates");
    for candidate in &e.candidates {
        let passed = candidate.checks.iter().filter(|c| c.passed).count();
        let rank = if candidate.eligible {
            format!("rank {}", candidate.rank)
        } else {
            "not eligible".into()
        };
        let unmeasured = match candidate.checks.len() - passed - candidate.failing().count() {
            0 => String::new(),
            n => format!(", {n} not measurable"),
        };
        say!(
            "  {:<12} {rank}: {passed} of {} checks passed{unmeasured}",
            candidate.node,
            candidate.checks.len()
        );
        for check in candidate.failing() {
            say!("      {}", line(check));
        }
    }
    if let Some(nearest) = &e.nearest {
        let failing =
            e.candidates.iter().find(|c| c.node == *nearest).map_or(0, |c| c.failing().count());
        say!("  closest to eligible: {nearest} (failed checks: {failing})");
    }
    say!("");
    say!("decisions in the last {within}");
    if e.recent.is_empty() {
        say!("  none: no health changes and no commands");
    }
    for r in &e.recent {
        say!(
            "  {} rule {:>3}  {}",
            r.record.wall.clock(),
            r.record.rule,
            output::text(&r.record.text)
        );
    }
}

/// Prints the recovery options of an unhealthy cluster, each with its command.
fn print_recovery_options(phase: &PhaseView) {
    if phase.recovery_options.is_empty() {
        return;
    }
    say!("");
    say!("recovery options");
    for way in &phase.recovery_options {
        say!("  - {}", recovery_reasons::whole(way));
        if let Some(command) = way.act.command() {
            say!("      {command}");
        }
    }
}

pub(super) fn verify(arguments: &VerifyArguments) -> Result<Outcome> {
    if let Some(warm) = arguments.files.with(&arguments.operator)?.warm_cluster()? {
        let (parts, confidence) = warm.verify_by_a_write();
        return Ok(verified(&parts, confidence, arguments.output));
    }
    let identity = arguments.operator.identity()?;
    let (parts, confidence) = crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        match verify::prove(&client, &arguments.reason).await? {
            CallReply::Verified { parts, confidence } => Ok((parts, confidence)),
            other => Err(eyre!("unexpected answer: {other:?}")),
        }
    })?;
    Ok(verified(&parts, confidence, arguments.output))
}

fn verified(parts: &[Part], confidence: u64, format: Option<Format>) -> Outcome {
    match Format::or_default(format) {
        Format::Json => output::json(
            &serde_json::json!({"confidence": confidence, "band": band(confidence), "parts": parts}),
        ),
        Format::Table => {
            for part @ (name, _, found) in parts {
                say!("{} {name:<12} {found}", quorate_model::wording::mark(part));
            }
            say!("confidence {confidence} of 100 ({})", band(confidence));
        }
    }
    if parts.iter().all(|(_, held, _)| *held) { Outcome::Done } else { Outcome::NotDone }
}

pub(super) fn acknowledge(arguments: &AcknowledgeArguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let request = OperatorRequest::Acknowledge { reason: arguments.reason.clone() };
    let reply = crate::runtime()?.block_on(async {
        IdentityArguments::call(
            &IdentityArguments::client(&identity)?,
            CallRequest::Operate(request),
        )
        .await
    })?;
    match reply {
        CallReply::Accepted { .. } => {
            say!(
                "acknowledged: the failover cooldown, rate limit and crash-loop counters are \
                  reset"
            );
            Ok(Outcome::Done)
        }
        CallReply::Refused(refused) => {
            errln!("quorate: {}", output::text(&refused.to_string()));
            Ok(Outcome::Refused)
        }
        other => Err(eyre!("unexpected answer: {other:?}")),
    }
}
