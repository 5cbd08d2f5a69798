//! `quorate incident`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::history;
use quorate_evidence as evidence;
use quorate_evidence::Progress;
use quorate_evidence::pack::document;
use quorate_incident::postmortem;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::incident::{Findings, FollowUp, Incident, IncidentRequest};
use quorate_model::record::ChainedRecord;
use quorate_os as os;
use quorate_os::errln;
use quorate_wire::Client;

use crate::Outcome;
use crate::audit::export;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};
use crate::period::Period;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, global = true, value_enum)]
    output: Option<Format>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the incidents, newest first.
    List {
        #[command(flatten)]
        period: Period,
    },
    /// Show an incident with its timeline.
    Show {
        /// The incident, such as `inc-3`; default: the newest.
        id: Option<String>,
    },
    /// Open an incident that quorate has not detected.
    Declare {
        /// What is wrong.
        title: String,
    },
    /// Add a note or a correction to an incident's timeline.
    Note {
        /// The incident, such as `inc-3`.
        id: String,
        /// The note.
        text: String,
    },
    /// Become the commander of an incident.
    Take {
        /// The incident, such as `inc-3`.
        id: String,
    },
    /// Close a resolved incident with its review.
    Close {
        /// The incident, such as `inc-3`.
        id: String,
        /// The root cause.
        #[arg(long)]
        cause: String,
        /// The effect on compliance.
        #[arg(long, value_name = "TEXT", default_value = "")]
        compliance_impact: String,
        /// A follow-up action and its owner; may be repeated.
        #[arg(long = "action", value_name = "OWNER: TEXT", value_parser = follow_up)]
        actions: Vec<FollowUp>,
    },
    /// Write an incident's postmortem, JSON, sealed audit records and journal to a directory.
    Export {
        /// The incident, such as `inc-3`; default: the newest.
        id: Option<String>,
        /// The directory to create; default: the incident's id.
        #[arg(long = "out")]
        dir: Option<PathBuf>,
    },
}

fn follow_up(text: &str) -> Result<FollowUp, &'static str> {
    let parts = text.split_once(':').map(|(owner, action)| (owner.trim(), action.trim()));
    let (owner, action) = parts
        .filter(|(owner, action)| !owner.is_empty() && !action.is_empty())
        .ok_or("write the owner first, as in \"alice: replace the disk\"")?;
    Ok(FollowUp { owner: owner.into(), action: action.into() })
}

pub(super) fn run(arguments: Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let format = Format::or_default(arguments.output);
    crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let request = match arguments.command {
            Command::List { period } => return list(&client, period.checked()?, format).await,
            Command::Show { id } => return show(&client, id.as_deref(), format).await,
            Command::Export { id, dir } => return write(&client, id.as_deref(), dir).await,
            Command::Declare { title } => IncidentRequest::Declare { title },
            Command::Note { id, text } => IncidentRequest::Note { id, text },
            Command::Take { id } => IncidentRequest::Take { id },
            Command::Close { id, cause, compliance_impact, actions } => IncidentRequest::Close {
                id,
                findings: Findings { cause, compliance_impact, actions },
            },
        };
        match IdentityArguments::change(&client, CallRequest::Incident(request)).await? {
            Ok(CallReply::Incident(Some(incident))) if format == Format::Json => {
                output::json(&incident)
            }
            Ok(CallReply::Incident(Some(incident))) => {
                let commander = incident.commander.as_deref().unwrap_or("none");
                say!(
                    "recorded; {} is {}, commander {commander}",
                    incident.id,
                    incident.status.word()
                );
            }
            Ok(other) => return Err(eyre!("unexpected answer: {other:?}")),
            Err(outcome) => return Ok(outcome),
        }
        Ok(Outcome::Done)
    })
}

async fn list(client: &Client, period: Period, format: Format) -> Result<Outcome> {
    let incidents = history::summary(client, period.from, period.to).await?.incidents;
    if incidents.count > incidents.items.len() {
        let (shown, count) = (incidents.items.len(), incidents.count);
        errln!("quorate: showing the newest {shown} of {count}; use --to for older ones");
    }
    let row = |incident: &Incident| {
        let drill = if incident.drill.is_some() { "(drill) " } else { "" };
        [
            incident.id.clone(),
            incident.opened.seconds(),
            incident.status.word().into(),
            quorate_presentation::incident::outage(incident, os::wall()),
            incident.loss.as_ref().map_or("-".into(), |loss| loss.short()),
            incident.commander.clone().unwrap_or_else(|| "-".into()),
            format!("{drill}{}", incident.title),
        ]
    };
    match format {
        Format::Json => output::json(&incidents.items),
        Format::Table if incidents.items.is_empty() => say!("no incidents"),
        Format::Table => output::table(
            ["ID", "OPENED", "STATUS", "OUTAGE", "LOSS", "COMMANDER", "TITLE"],
            incidents.items.iter().map(row),
        ),
    }
    Ok(Outcome::Done)
}

async fn show(client: &Client, id: Option<&str>, format: Format) -> Result<Outcome> {
    let incident = history::incident(client, id).await?;
    let records = history::timeline(client, &incident).await?;
    if format == Format::Json {
        output::json(&document(&incident, &records));
        return Ok(Outcome::Done);
    }
    say!("{} on {}: {}\n", incident.id, incident.cluster, output::text(&incident.title));
    say!("{}\n", output::text(&postmortem::summary(&incident, os::wall())));
    for (label, value) in postmortem::facts(&incident, os::wall()) {
        say!("{label:<13} {}", output::text(&value));
    }
    say!("");
    let row =
        |r: &ChainedRecord| [r.record.wall.clock(), r.record.actor.clone(), r.record.text.clone()];
    let notable = records.iter().filter(|record| postmortem::is_notable(record));
    output::table(["TIME", "ACTOR", "EVENT"], notable.map(row));
    Ok(Outcome::Done)
}

async fn write(client: &Client, id: Option<&str>, dir: Option<PathBuf>) -> Result<Outcome> {
    let incident = history::incident(client, id).await?;
    let number = Incident::number_of(&incident.id).unwrap_or_default();
    let dir = dir.unwrap_or_else(|| format!("inc-{number}").into());
    let written = evidence::incident::write(client, &incident, &dir, Progress::Shown).await?;
    if let Some(why) = &written.without_journal {
        errln!("quorate: {}", output::text(why));
    }
    say!("{}", written.lines.join("\n"));
    Ok(export::outcome(&written.last))
}
