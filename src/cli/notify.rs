//! `quorate notify`: the state of the plane's channels, and test messages.

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::notification::ChannelStatus;
use quorate_os::errln;
use quorate_presentation::channels;

use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show each channel's state and its failed deliveries.
    ///
    /// Exits 6 if a channel is failing.
    #[command(visible_alias = "list")]
    Status {
        /// Output format; default: `table` on a terminal, otherwise `json`.
        #[arg(long, value_enum)]
        output: Option<Format>,
    },
    /// Make the control plane send a test message.
    ///
    /// A PagerDuty channel gets an alert, which is resolved at once. Exits 5 if the delivery fails.
    Test {
        /// The channel's name in notifications.yaml, or `heartbeat`.
        channel: String,
    },
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let request = match &arguments.command {
        Command::Status { .. } => CallRequest::View,
        Command::Test { channel } => CallRequest::TestChannel { channel: channel.clone() },
    };
    let reply = crate::runtime()?.block_on(async {
        IdentityArguments::call(&IdentityArguments::client(&identity)?, request).await
    })?;
    match (&arguments.command, reply) {
        (Command::Status { output }, CallReply::View(view)) => {
            match Format::or_default(*output) {
                Format::Json => output::json(&serde_json::json!({"channels": view.channels})),
                Format::Table => table(&view.channels),
            }
            let down = view.channels.iter().any(|channel| channel.state.is_down());
            Ok(if down { Outcome::Degraded } else { Outcome::Done })
        }
        (Command::Test { channel }, CallReply::Accepted { .. }) => {
            say!("The test message was sent through {channel}.");
            Ok(Outcome::Done)
        }
        (Command::Test { channel }, CallReply::Refused(failure)) => {
            errln!("quorate: channel {}: {}", output::text(channel), output::text(&failure.why));
            Ok(Outcome::NotDone)
        }
        (_, other) => Err(eyre!("unexpected answer: {other:?}")),
    }
}

fn table(all: &[ChannelStatus]) {
    if all.is_empty() {
        return say!("{}", channels::NONE);
    }
    output::table(channels::COLUMNS, all.iter().map(channels::row));
    let failures = channels::failures(all);
    if !failures.is_empty() {
        say!("\nFailed deliveries:");
    }
    for (at, text) in failures {
        say!("  {}  {}", at.seconds(), output::text(&text));
    }
}
