//! `quorate audit`: shows records, and has the subcommands that export and verify them.

pub(super) mod export;

use std::ops::ControlFlow;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_audit::fields;
use quorate_evidence::{Progress, Refusal, verify};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::record::{ChainVerdict, ChainedRecord};

use crate::Outcome;
use crate::identity::{IdentityArguments, refused};
use crate::output::{self, Format, say};

/// The number of records fetched in one request.
const PAGE: usize = 1_000;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Start at this record number; default: the first record, or with --limit the newest records.
    #[arg(long)]
    first: Option<u64>,
    /// Show at most this many records.
    #[arg(long)]
    limit: Option<usize>,
    /// Show one record, given by its number, its `audit_id` in an export, or a prefix of its hash.
    #[arg(long, value_name = "ID", conflicts_with_all = ["first", "limit"])]
    audit_id: Option<String>,
    /// Output format; default: `table` on a terminal, otherwise `json` (one record per line).
    #[arg(long, value_enum)]
    output: Option<Format>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write the audit log, or a part of it, to a file that the control plane seals.
    Export(export::Arguments),
    /// Verify the audit log against the agents' heads, or verify an export offline.
    ///
    /// Exits 5 and names the first bad record if the verification fails.
    Verify {
        /// Verify this export, or standard input for `-`; needs no control plane.
        #[arg(long)]
        file: Option<PathBuf>,
        /// The certificate authority of the control plane that sealed the export; default: your identity's.
        #[arg(long, value_name = "FILE", requires = "file")]
        ca: Option<PathBuf>,
        /// Check only the hash chain, as for a file without a seal. This finds damage, but no forgery.
        #[arg(long, requires = "file", conflicts_with = "ca")]
        chain_only: bool,
    },
    /// Write one archive with a period's evidence, mapped to common controls.
    ///
    /// It has the sealed export, the incident and drill reports, the reliability report and the
    /// configuration. It lists evidence and certifies nothing.
    Pack(export::PackArguments),
    /// Accept that audit records were lost, and clear the alarm.
    ///
    /// Use it after restoring the control plane's store from a backup, or after replacing the
    /// plane. The acceptance is recorded in the audit log and by every agent.
    AcceptLoss {
        /// Why the records were lost.
        #[arg(long)]
        reason: String,
    },
}

/// An ID of at least this many digits may be a hash prefix as well as a record number.
const HASH_MIN: usize = 8;

fn verified(passed: Result<bool>, lines: &[String]) -> Result<Outcome> {
    lines.iter().for_each(|line| output::line(line));
    Ok(if passed? { Outcome::Done } else { Outcome::NotDone })
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let mut lines = vec![];
    if let Some(Command::Verify { file: Some(file), ca, chain_only }) = &arguments.command {
        let own = || arguments.operator.identity().map(|identity| identity.tls.ca);
        let ca = match (!chain_only).then(|| ca.clone().map_or_else(own, Ok)).transpose() {
            Ok(ca) => ca,
            Err(why) => {
                say!("not verified: pass --ca with the cluster's ca.pem ({why})");
                return Ok(Outcome::NotDone);
            }
        };
        return verified(verify::file(file, ca.as_deref(), &mut lines), &lines);
    }
    let identity = arguments.operator.identity()?;
    let ended = crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let page = async |first, limit| {
            IdentityArguments::call(&client, CallRequest::Audit { first, limit }).await
        };
        match &arguments.command {
            Some(Command::Export(arguments)) => return export::run(&client, arguments).await,
            Some(Command::Pack(arguments)) => return export::pack(&client, arguments).await,
            Some(Command::Verify { .. }) => {
                return verified(verify::plane(&client, &identity, Progress::Shown, &mut lines).await, &lines);
            }
            Some(Command::AcceptLoss { reason }) => {
                let request = CallRequest::AcceptAuditLoss { reason: reason.clone() };
                let accepted = IdentityArguments::change(&client, request).await?;
                return Ok(accepted.err().unwrap_or_else(|| {
                    say!("accepted; the agents store signed heads of the current audit log from now on");
                    Outcome::Done
                }));
            }
            None => {}
        }
        let first = match (arguments.first, arguments.limit) {
            (Some(first), _) => first,
            (None, None) => 1,
            (None, Some(limit)) => match IdentityArguments::call(&client, CallRequest::View).await?
            {
                CallReply::View(view) => view.record_count.saturating_sub(limit as u64) + 1,
                _ => 1,
            },
        };
        show(arguments, first, page).await
    });
    ended.or_else(|error| Ok(refused(&error.downcast::<Refusal>()?.0)))
}

async fn show(
    arguments: &Arguments,
    first: u64,
    page: impl AsyncFn(u64, usize) -> Result<CallReply>,
) -> Result<Outcome> {
    let id = arguments.audit_id.as_deref();
    let exported = id.and_then(fields::number_in);
    let number = exported.or_else(|| id?.parse().ok());
    // A few digits are a record's number; anything longer may also be the start of its hash.
    let hash = id.filter(|id| number.is_none() || exported.is_none() && id.len() >= HASH_MIN);
    let (first, limit) = match (number, hash) {
        (Some(number), None) => (number, Some(1)),
        _ => (first, arguments.limit),
    };
    let format = Format::or_default(arguments.output);
    let mut shown = 0_u64;
    let chain = read(first, limit, page, |r| {
        let named = || fields::audit_id(r.record.cluster.as_str(), r.record.wall, r.number);
        let numbered = number == Some(r.number) && (exported.is_none() || id == Some(&named()));
        if id.is_none() || numbered || hash.is_some_and(|h| r.hash.starts_with(h)) {
            shown += 1;
            print(r, format);
        }
        ControlFlow::Continue(())
    })
    .await?;
    if let Some(id) = id.filter(|_| shown == 0) {
        return Err(eyre!("no audit record has the id, number or hash {id}"));
    }
    if format == Format::Table {
        say!("hash chain: {chain}");
    }
    Ok(Outcome::Done)
}

fn print(r: &ChainedRecord, format: Format) {
    match format {
        Format::Json => output::line(&serde_json::to_string(r).unwrap_or_default()),
        Format::Table => say!(
            "{:>6} {} e{:<4} {:>4} {:<10} {:<10} {}",
            r.number,
            r.record.wall.rfc3339(),
            r.record.epoch,
            r.record.rule,
            output::text(&r.record.actor),
            r.record.kind,
            output::text(&r.record.text)
        ),
    }
}

/// Hands each record to `each`, one page in memory at a time, up to `limit` or the end. Returns the
/// plane's last verdict on the chain.
async fn read(
    mut first: u64,
    limit: Option<usize>,
    page: impl AsyncFn(u64, usize) -> Result<CallReply>,
    mut each: impl FnMut(&ChainedRecord) -> ControlFlow<()>,
) -> Result<ChainVerdict> {
    let mut left = limit.unwrap_or(usize::MAX);
    loop {
        let asked = left.min(PAGE);
        match page(first, asked).await? {
            CallReply::Audit { records, chain } => {
                left -= records.len().min(left);
                let stopped = records.iter().try_for_each(&mut each).is_break();
                if stopped || records.len() < asked || left == 0 {
                    return Ok(chain);
                }
                first = records.last().map_or(first, |r| r.number + 1);
            }
            CallReply::Refused(refused) => return Err(Refusal(refused).into()),
            other => return Err(eyre!("unexpected answer: {other:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_audit::sample_chain;

    fn plane(log: &[ChainedRecord]) -> impl AsyncFn(u64, usize) -> Result<CallReply> + Copy {
        async move |first: u64, limit: usize| {
            let records = log.iter().filter(|r| r.number >= first).take(limit).cloned().collect();
            Ok(CallReply::Audit { records, chain: ChainVerdict::Verified { to: log.len() as u64 } })
        }
    }

    #[test]
    fn reading_continues_across_pages() {
        let (log, runtime) = (sample_chain(2_500), crate::runtime().unwrap());
        let numbers = |first, limit| {
            let mut numbers = vec![];
            let each = |r: &ChainedRecord| {
                numbers.push(r.number);
                ControlFlow::Continue(())
            };
            runtime.block_on(read(first, limit, plane(&log), each)).unwrap();
            numbers
        };
        assert_eq!(numbers(1, None), (1..=2_500).collect::<Vec<_>>());
        assert_eq!(numbers(900, Some(1_200)), (900..2_100).collect::<Vec<_>>());
    }
}
