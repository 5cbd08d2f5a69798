//! `quorate approvals`, `approve`, `reject` and `close-review`.

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_access::Verdict;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::NotDone;
use quorate_model::approval::{ApprovalRequest, ApprovalsView};
use quorate_model::cost::Warning;
use quorate_model::outlook::Rehearsed;
use quorate_model::plan::Plan;
use quorate_os as os;
use quorate_presentation::approval;
use quorate_wire::Client;
use serde::Serialize;

use crate::Outcome;
use crate::identity::{IdentityArguments, approval_key, refused};
use crate::output::{self, Format, say};

#[derive(Debug, Args)]
pub(super) struct ListArguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

#[derive(Debug, Args)]
pub(super) struct DecideArguments {
    #[command(flatten)]
    list: ListArguments,
    /// Digest of the plan or of a runbook's command, or at least its first 8 characters.
    #[arg(value_parser = digest_prefix)]
    digest: String,
    /// Reason to record in the audit log.
    #[arg(long)]
    reason: String,
}

/// A shorter prefix could match a plan that replaced the one the approver read.
pub(super) fn digest_prefix(text: &str) -> Result<String, String> {
    let valid = text.len() >= 8 && text.chars().all(|c| c.is_ascii_hexdigit());
    valid.then(|| text.to_lowercase()).ok_or_else(|| "expected at least 8 hex digits".into())
}

/// The state of approvals, with the pending plan.
#[derive(Debug, Serialize)]
pub(super) struct Listing {
    #[serde(flatten)]
    pub(super) approvals: ApprovalsView,
    pub(super) plan: Option<Box<Plan>>,
    simulation: Option<Rehearsed>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<Warning>,
}

impl Listing {
    pub(super) async fn fetch(client: &Client) -> Result<Self> {
        match IdentityArguments::call(client, CallRequest::Approvals).await? {
            CallReply::Approvals { approvals, plan, simulation } => {
                Ok(Self { approvals: *approvals, plan, simulation, warnings: vec![] })
            }
            other => Err(eyre!("unexpected answer: {other:?}")),
        }
    }

    /// The same with what the pending plan would cost now.
    pub(super) async fn assessed(client: &Client) -> Result<Self> {
        let mut listing = Self::fetch(client).await?;
        if let Some(plan) = &listing.plan {
            listing.warnings = crate::submission::warnings(client, plan).await;
        }
        Ok(listing)
    }

    fn print_request(&self) {
        for command in self.approvals.commands.iter().filter(|command| command.request.is_some()) {
            let (at, digest) = (&command.invocation.at, command.invocation.digest());
            say!("{:<12}{}", "command", output::text(&command.invocation.line()));
            say!("{:<12}{} of run {}", "step", output::text(&at.step), at.run);
            say!("{:<12}{}", "approvals", output::text(&command.progress()));
            match command.missing() {
                0 => say!(
                    "\nTo run it: quorate runbook run {} {} --yes\n",
                    at.run,
                    output::text(&at.step)
                ),
                _ => say!("\nTo decide: quorate approve|reject {} --reason TEXT\n", digest.short()),
            }
        }
        let Some((request, plan)) = self.approvals.request.as_ref().zip(self.plan.as_ref()) else {
            return say!("No plan is pending.");
        };
        for (label, text) in approval::card(request, plan, self.simulation.as_ref(), os::wall()) {
            say!("{label:<12}{text}");
        }
        for warning in &self.warnings {
            say!("{:<12}{}", "warning", output::text(&warning.text));
        }
        for (at, change) in approval::changes(request).iter().enumerate() {
            say!("{:<12}{change}", if at == 0 { "since then" } else { "" });
        }
        say!("{:<12}{}", "approvals", approval::progress(request));
        for given in &request.approvals {
            say!("{:<12}{} {}: {}", "", given.at.clock(), given.by, output::text(&given.text));
        }
        let short = request.plan.short();
        let demoted = plan.demoted().map_or("", |n| n.as_str());
        match request.missing() {
            0 => say!("\nTo execute it: quorate execute {short} --confirm {demoted} --reason TEXT"),
            _ => say!("\nTo decide: quorate approve|reject {short} --reason TEXT"),
        }
    }
}

pub(super) fn list(arguments: &ListArguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let listing = crate::runtime()?
        .block_on(async { Listing::assessed(&IdentityArguments::client(&identity)?).await })?;
    if Format::or_default(arguments.output) == Format::Json {
        output::json(&listing);
        return Ok(Outcome::Done);
    }
    if !listing.approvals.configured {
        say!("No approval workflow is configured: one approver can plan and execute alone.");
    }
    print_warnings(&listing.approvals);
    listing.print_request();
    if !listing.approvals.history.is_empty() {
        say!("\nRecent requests:");
    }
    for past in listing.approvals.history.iter().rev() {
        say!("  {}  {}", past.ended.at.seconds(), output::text(&past.to_string()));
    }
    Ok(Outcome::Done)
}

/// Prints open break-glass reviews, and a warning if agents have different approval workflows.
pub(super) fn print_warnings(approvals: &ApprovalsView) {
    for review in &approvals.reviews {
        let command = format!("quorate close-review {} --reason TEXT", review.plan.short());
        output::labelled("BREAK-GLASS", 12, &format!("{}: {command}", approval::review(review)));
    }
    if let Some(warning) = approval::mismatch(approvals) {
        output::labelled("warning", 12, &warning.to_string());
    }
}

pub(super) fn decide(arguments: &DecideArguments, verdict: Verdict) -> Result<Outcome> {
    let identity = arguments.list.operator.identity()?;
    send(arguments, |listing| {
        // The digest is computed here, from the plan that is shown.
        let digest = listing.plan.as_ref().map(|plan| plan.digest());
        let plan = digest.zip(listing.approvals.request.as_ref().map(|request| request.expires));
        let commands = listing.approvals.commands.iter().filter_map(|command| command.to_sign());
        let Some((plan, expires)) =
            commands.chain(plan).find(|(digest, _)| digest.as_str().starts_with(&arguments.digest))
        else {
            let mut history = listing.approvals.history.iter();
            let past = history.find(|past| past.plan.as_str().starts_with(&arguments.digest));
            let unknown =
                format!("plan {} is not pending; see `quorate approvals`", arguments.digest);
            return Ok(Err(NotDone::new("plan", past.map_or(unknown, ToString::to_string))));
        };
        let key = approval_key(&identity)?;
        let reason = &arguments.reason;
        let signed = key.decide(verdict, plan, &identity.name, reason, expires);
        Ok(Ok(signed.map_err(|e| eyre!("signing: {e}"))?))
    })
}

pub(super) fn close_review(arguments: &DecideArguments) -> Result<Outcome> {
    send(arguments, |listing| {
        let mut plans = listing.approvals.reviews.iter().map(|review| &review.plan);
        Ok(match plans.find(|plan| plan.as_str().starts_with(&arguments.digest)) {
            Some(plan) => Ok(ApprovalRequest::CloseReview {
                plan: plan.clone(),
                reason: arguments.reason.clone(),
            }),
            None => {
                let why = format!("plan {} has no open break-glass review", arguments.digest);
                Err(NotDone::new("review", why))
            }
        })
    })
}

/// Sends the request that `make` builds from the current state, and prints the state after it.
fn send(
    arguments: &DecideArguments,
    make: impl Fn(&Listing) -> Result<Result<ApprovalRequest, NotDone>>,
) -> Result<Outcome> {
    let identity = arguments.list.operator.identity()?;
    crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let before = Listing::assessed(&client).await?;
        let request = match make(&before)? {
            Ok(request) => request,
            Err(refusal) => return Ok(refused(&refusal)),
        };
        let plan = match IdentityArguments::change(&client, CallRequest::Approval(request.clone()))
            .await?
        {
            Ok(CallReply::Accepted { plan }) => plan,
            Ok(other) => return Err(eyre!("unexpected answer: {other:?}")),
            Err(outcome) => return Ok(outcome),
        };
        let listing = Listing::assessed(&client).await?;
        let what = before.approvals.noun_for(&plan);
        match (Format::or_default(arguments.list.output), request) {
            (Format::Json, _) => output::json(&listing),
            (_, ApprovalRequest::Approve(_)) => {
                say!(
                    "Approved {what} {}. Nothing runs until an operator executes it.\n",
                    plan.short()
                );
                listing.print_request();
            }
            (_, ApprovalRequest::Reject { .. }) => say!("Rejected {what} {}.", plan.short()),
            (_, ApprovalRequest::CloseReview { .. }) => {
                say!("Closed the break-glass review of plan {}.", plan.short());
            }
        }
        Ok(Outcome::Done)
    })
}
