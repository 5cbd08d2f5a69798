//! `quorate rollout`: blue-green and canary schedules for a service.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use color_eyre::Result;
use quorate_messages::CallRequest;
use quorate_model::NodeId;
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::rollout::{Gate, Limit, RolloutKind, RolloutState, Schedule, Stage};
use quorate_model::wording::joined;
use quorate_presentation::applications;

use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};
use crate::submission::{self, Submission};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Plan a rollout, and execute its first stage.
    ///
    /// The plan needs the same approvals as a switchover. The control plane then advances through the
    /// stages while the probes hold, and rolls back if they do not.
    Start(Box<Start>),
    /// Show the current or last rollout.
    Status(Status),
    /// Roll the running rollout back.
    Abort(Abort),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// 10, 25, 50 and 100 % for 5, 10, 15 and 30 minutes.
    BlueGreen,
    /// 10 % for 30 minutes, then all traffic.
    Canary,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("gates").required(true).multiple(true))]
struct Start {
    /// `blue-green` or `canary`.
    #[arg(value_enum)]
    kind: Kind,
    /// Nodes with the new version, separated by commas.
    #[arg(long, required = true, value_delimiter = ',', value_name = "NODES")]
    to: Vec<String>,
    /// Probe whose value is the error rate, in percent.
    #[arg(long, value_name = "PROBE", group = "gates")]
    errors: Option<String>,
    /// Highest error rate; default: 5 for blue-green, 1 for canary.
    #[arg(long, value_name = "PERCENT", requires = "errors", value_parser = thousandths)]
    max_errors: Option<u32>,
    /// Probe whose value is the 95th percentile of the latency, in milliseconds.
    #[arg(long, value_name = "PROBE", group = "gates")]
    latency: Option<String>,
    /// Highest latency, in milliseconds.
    #[arg(long, value_name = "MS", requires = "latency", default_value = "500", value_parser = thousandths)]
    max_latency: u32,
    /// Probe whose value is the number of requests per second.
    #[arg(long, value_name = "PROBE", group = "gates")]
    rate: Option<String>,
    /// Lowest request rate at which a stage counts.
    #[arg(long, value_name = "PER_SECOND", requires = "rate", default_value = "1000", value_parser = thousandths)]
    min_rate: u32,
    /// Another probe that must be healthy; may be repeated.
    #[arg(long, group = "gates")]
    probe: Vec<String>,
    /// Stages in place of the default ones, such as `5:10m,50:1h`.
    #[arg(long, value_name = "PERCENT:DURATION", value_delimiter = ',', value_parser = stage)]
    stages: Vec<Stage>,
    /// Roll back if a probe is unknown or degraded, or the rate is too low, for this long.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = quorate_model::time::parse_duration)]
    grace: Duration,
    #[command(flatten)]
    submission: Submission,
}

#[derive(Debug, Args)]
struct Status {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Wait until it has ended. Exits 5 if it was rolled back.
    #[arg(long)]
    wait: bool,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

#[derive(Debug, Args)]
struct Abort {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "requested on the command line")]
    reason: String,
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
fn thousandths(text: &str) -> Result<u32, String> {
    let value =
        text.trim_end_matches('%').parse::<f64>().ok().filter(|value| (0.0..=4e6).contains(value));
    value
        .map(|value| (value * 1e3).round() as u32)
        .ok_or_else(|| "expected a number from 0 to 4000000".into())
}

fn stage(text: &str) -> Result<Stage, String> {
    let stage = text.split_once(':').and_then(|(percent, lasts)| {
        let lasts = quorate_model::time::parse_duration(lasts).ok()?.into();
        Some(Stage { percent: percent.trim().trim_end_matches('%').parse().ok()?, lasts })
    });
    stage.ok_or_else(|| "expected a percentage and a duration, such as 10:5m".into())
}

impl Start {
    fn schedule(&self) -> Schedule {
        let (kind, max_errors) = match self.kind {
            Kind::BlueGreen => (RolloutKind::BlueGreen, 5_000),
            Kind::Canary => (RolloutKind::Canary, 1_000),
        };
        let limited = [
            (&self.errors, Limit::AtMost(self.max_errors.unwrap_or(max_errors))),
            (&self.latency, Limit::AtMost(self.max_latency)),
            (&self.rate, Limit::AtLeast(self.min_rate)),
        ];
        let limited = limited
            .into_iter()
            .filter_map(|(probe, limit)| Some(Gate { probe: probe.clone()?, limit: Some(limit) }));
        Schedule {
            kind,
            to: self.to.iter().map(NodeId::new).collect(),
            stages: if self.stages.is_empty() { kind.stages() } else { self.stages.clone() },
            gates: limited
                .chain(self.probe.iter().map(|probe| Gate { probe: probe.clone(), limit: None }))
                .collect(),
            grace: self.grace.into(),
        }
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    match &arguments.what {
        What::Start(start) => submission::submit(
            &start.submission,
            Proposal { rollout: Some(start.schedule()), ..Proposal::default() },
        ),
        What::Status(status) => crate::runtime()?.block_on(show(status)),
        What::Abort(abort) => crate::runtime()?.block_on(async {
            let client = IdentityArguments::client(&abort.operator.identity()?)?;
            let request = OperatorRequest::AbortRollout { reason: abort.reason.clone() };
            let reply = IdentityArguments::change(&client, CallRequest::Operate(request)).await?;
            Ok(reply
                .inspect(|_| say!("rolling back; follow it with `quorate rollout status --wait`"))
                .err()
                .unwrap_or(Outcome::Done))
        }),
    }
}

async fn show(arguments: &Status) -> Result<Outcome> {
    let client = IdentityArguments::client(&arguments.operator.identity()?)?;
    let mut rollout = IdentityArguments::view(&client).await?.rollout;
    while arguments.wait && rollout.as_ref().is_some_and(|rollout| rollout.is_open()) {
        tokio::time::sleep(Duration::from_millis(500)).await;
        // The rollout survives a restart of the plane.
        rollout = IdentityArguments::view(&client).await.map_or(rollout, |view| view.rollout);
    }
    match (Format::or_default(arguments.output), &rollout) {
        (Format::Json, _) => output::json(&serde_json::json!({"rollout": rollout})),
        (Format::Table, None) => say!("there has been no rollout"),
        (Format::Table, Some(rollout)) => {
            let row = applications::rollout(rollout);
            say!("{} {}: {}", row.name, row.state, output::text(&row.details));
            say!("stages   {}", joined(&rollout.schedule.stages, ", "));
            say!("probes   {}", joined(&rollout.schedule.gates, ", "));
            say!("started  {}, requested by {}", rollout.started.seconds(), rollout.requested_by);
        }
    }
    let has_failed = rollout.is_some_and(|rollout| rollout.state == RolloutState::RolledBack);
    Ok(if arguments.wait && has_failed { Outcome::NotDone } else { Outcome::Done })
}
