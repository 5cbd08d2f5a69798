//! Takes a plan from the request through its confirmation to its result, for every command that executes one.

use std::io::{BufRead as _, IsTerminal as _};
use std::time::{Duration, Instant};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::node_changes::GOOD_FOR_MS;
use quorate_config::Identity;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::approval::break_glass_digest;
use quorate_model::avoidable_loss::LossKind;
use quorate_model::cost::Warning;
use quorate_model::plan::{Plan, Proposal};
use quorate_model::record::RecordKind;
use quorate_model::request::OperatorRequest;
use quorate_model::text::counted;
use quorate_model::{Digest, NodeId, NotDone, WallTime, view};
use quorate_os as os;
use quorate_os::{err, errln};
use quorate_wire::Client;

use crate::Outcome;
use crate::approvals::Listing;
use crate::identity::{IdentityArguments, approval_key, refused};
use crate::output::{self, Format, Output, say};
use crate::plan_output::{PlanFile, present_pending, print_new_steps, print_result, show};

/// How long to wait for a role change to finish before reporting its outcome as unknown.
pub(super) const PATIENCE: Duration = Duration::from_secs(180);

/// How long to wait for a plan's live figures.
const WARNINGS_MAX: Duration = Duration::from_secs(5);

/// The reason of an execution whose operator gave none.
pub(super) const CONFIRMED: &str = "confirmed on the command line";

#[derive(Clone, Debug, Default, Args)]
pub(super) struct AcceptLoss {
    /// Go ahead although this is lost; a refusal names the value to use.
    #[arg(long, value_enum, value_name = "WHAT", value_delimiter = ',')]
    pub(super) accept_loss: Vec<LossKind>,
}

/// The options of a command that makes a plan and executes it.
#[derive(Debug, Args)]
pub(super) struct Submission {
    #[command(flatten)]
    pub(super) operator: IdentityArguments,
    /// Confirm with the node name that the plan asks for; prompted for on a terminal.
    ///
    /// Otherwise, or if approvals are missing, the plan stays pending for `quorate execute`.
    #[arg(long)]
    confirm: Option<String>,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "requested on the command line")]
    pub(super) reason: String,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    pub(super) output: Option<Format>,
}

/// Makes and prints a plan, and executes it if it is confirmed and approved.
pub(super) fn submit(arguments: &Submission, proposal: Proposal) -> Result<Outcome> {
    let Submission { operator, confirm, reason, output } = arguments;
    let identity = operator.identity()?;
    crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let (plan, digest) =
            match propose(&client, Proposal { reason: reason.clone(), ..proposal }).await? {
                Ok(made) => made,
                Err(refused) => return Ok(refused),
            };
        let missing = missing_approvals(&client, &digest, &identity.name).await;
        let warnings = warnings(&client, &plan).await;
        if missing.is_some() || confirm.is_none() && !std::io::stdin().is_terminal() {
            present_pending(
                &PlanFile { digest, plan, drawn: None, warnings },
                output.map(Output::Shown).as_ref(),
                missing.as_deref(),
            )?;
            return Ok(match missing.filter(|_| confirm.is_some()) {
                Some(why) => refused(&NotDone::new("approval", why)),
                None => Outcome::Done,
            });
        }
        announce(&plan, &warnings, *output);
        let confirmation = Confirmation {
            demoted: confirm.clone(),
            reason: Some(reason.clone()),
            break_glass: false,
            shown: warnings,
        };
        let ended = confirm_and_run(&client, &identity, &plan, confirmation, *output).await;
        if matches!(ended, Ok(Outcome::Refused) | Err(_)) {
            withdraw(&client, digest).await;
        }
        ended
    })
}

/// A switchover request.
#[derive(Debug, Default)]
pub(super) struct Move {
    /// The node to promote; `None` for the best candidate.
    pub(super) to: Option<String>,
    /// The name of the node to be demoted; `None` prompts for it on a terminal.
    pub(super) confirm: Option<String>,
    /// Reason to record in the audit log.
    pub(super) reason: String,
    /// The output format; `None` for the default.
    pub(super) output: Option<Format>,
    /// See [`Proposal::free_replay`].
    pub(super) free_replay: bool,
    /// See [`Proposal::skip_warming`].
    pub(super) skip_warming: bool,
    /// See [`Proposal::accept_unknown_loss`].
    pub(super) accept_unknown_loss: bool,
    /// See [`Proposal::accept_loss`].
    pub(super) accept_loss: Vec<LossKind>,
    /// The restarts around the switchover.
    pub(super) maintenance: Option<Box<quorate_model::maintenance::Maintenance>>,
}

/// Creates and prints the plan, gets confirmation, executes it and waits for the result.
pub(super) async fn move_role(
    client: &Client,
    identity: &Identity,
    wanted: Move,
) -> Result<Outcome> {
    let Move {
        to,
        confirm,
        reason,
        output,
        free_replay,
        skip_warming,
        accept_unknown_loss,
        accept_loss,
        maintenance,
    } = wanted;
    let proposal = Proposal {
        to: to.map(NodeId::new),
        reason: reason.clone(),
        free_replay,
        skip_warming,
        accept_unknown_loss,
        accept_loss,
        maintenance,
        ..Proposal::default()
    };
    let (plan, digest) = match propose(client, proposal).await? {
        Ok(made) => made,
        Err(refused) => return Ok(refused),
    };
    let shown = warnings(client, &plan).await;
    announce(&plan, &shown, output);
    let misnamed = confirm.is_some() && confirm.as_deref() != plan.demoted().map(NodeId::as_str);
    let confirmation =
        Confirmation { demoted: confirm, reason: Some(reason), break_glass: false, shown };
    let ended = confirm_and_run(client, identity, &plan, confirmation, output).await;
    // A plan that only lacks approvals stays for the approvers, and a failover stays for anyone.
    let abandoned = match &ended {
        Ok(Outcome::Refused) => {
            misnamed || missing_approvals(client, &digest, &identity.name).await.is_none()
        }
        Ok(_) => false,
        Err(_) => true,
    };
    if abandoned && plan.kind.is_planned() {
        withdraw(client, digest).await;
    }
    ended
}

/// What the pending plan would cost now. It waits a little for the agents, but not during an outage.
pub(super) async fn warnings(client: &Client, plan: &Plan) -> Vec<Warning> {
    let digest = plan.digest();
    let deadline = Instant::now() + WARNINGS_MAX;
    let mut pause = Duration::from_millis(2);
    loop {
        let Ok(CallReply::View(view)) = client.call(&CallRequest::View).await else {
            return vec![];
        };
        let is_reading = view.costs(&digest).is_some_and(|costs| costs.is_reading);
        if !is_reading || plan.kind.follows_failure() || Instant::now() > deadline {
            return view.warnings(&digest).to_vec();
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 3 / 2).min(Duration::from_millis(30));
    }
}

/// Shows a plan that is about to be confirmed. JSON output has only its result.
fn announce(plan: &Plan, warnings: &[Warning], format: Option<Format>) {
    if Format::or_default(format) == Format::Table {
        show(plan, &plan.digest(), warnings);
        say!("");
    } else {
        warnings.iter().for_each(warn);
    }
}

pub(super) fn warn(warning: &Warning) {
    errln!("quorate: warning: {}", output::text(&warning.text));
}

/// Withdraws a plan that this command made, if it is still pending.
async fn withdraw(client: &Client, plan: Digest) {
    let Ok(CallReply::View(view)) = client.call(&CallRequest::View).await else { return };
    if view.plan.is_none_or(|pending| pending.digest() != plan) {
        return;
    }
    let request = OperatorRequest::Dismiss { plan, reason: "it was not executed".into() };
    if let Ok(CallReply::Accepted { plan }) = client.call(&CallRequest::Operate(request)).await {
        errln!("quorate: plan {} was withdrawn; nothing was changed", plan.short());
    }
}

pub(super) async fn propose(
    client: &Client,
    wanted: Proposal,
) -> Result<std::result::Result<(Plan, Digest), Outcome>> {
    let is_recent = wanted.maintenance.is_some() || wanted.divert.is_some();
    let repairs = wanted.maintenance.as_ref().is_some_and(|wanted| wanted.repair().is_some());
    let request = CallRequest::Operate(OperatorRequest::Propose(wanted));
    match IdentityArguments::call(client, request).await? {
        CallReply::Plan { plan, digest }
            if is_recent && plan.maintenance.is_none() && plan.diversion.is_none()
                || repairs && plan.repair().is_none() =>
        {
            withdraw(client, digest).await;
            Ok(Err(refused(&NotDone::new(
                "plane",
                "the plane is too old for this plan; upgrade it",
            ))))
        }
        CallReply::Plan { plan, digest } => Ok(Ok((*plan, digest))),
        CallReply::Refused(refused) => {
            errln!("quorate: {}", output::text(&refused.to_string()));
            Ok(Err(Outcome::Refused))
        }
        other => Err(eyre!("unexpected answer: {other:?}")),
    }
}

/// What the executor passed on the command line; the rest is prompted for on a terminal.
pub(super) struct Confirmation {
    pub(super) demoted: Option<String>,
    pub(super) reason: Option<String>,
    pub(super) break_glass: bool,
    /// The warnings that the executor has been shown.
    pub(super) shown: Vec<Warning>,
}

/// What to do about a plan that still needs approvals; `None` if it needs none.
pub(super) async fn missing_approvals(
    client: &Client,
    digest: &Digest,
    executor: &str,
) -> Option<String> {
    let request = Listing::fetch(client).await.ok()?.approvals.request?;
    let missing = request.missing_for(executor);
    (request.plan == *digest && missing > 0).then(|| {
        let plan = digest.short();
        let needed = counted(missing, "more approval");
        format!(
            "plan {plan} needs {needed} from another user: quorate approve {plan} --reason TEXT"
        )
    })
}

pub(super) async fn confirm_and_run(
    client: &Client,
    identity: &Identity,
    plan: &Plan,
    Confirmation { demoted, mut reason, break_glass, shown }: Confirmation,
    format: Option<Format>,
) -> Result<Outcome> {
    let key = approval_key(identity)?;
    let digest = plan.digest();
    let demoted = match demoted {
        Some(name) => name,
        None if std::io::stdin().is_terminal() => {
            // Do not ask for a confirmation that is bound to be refused.
            let missing = missing_approvals(client, &digest, &identity.name).await;
            if let Some(why) = missing.filter(|_| !break_glass) {
                return Ok(refused(&NotDone::new("approval", why)));
            }
            if reason.is_none() {
                reason = Some(prompt("reason for the audit log")?);
            }
            let mut typed = ask(plan)?;
            // The operator may have taken a while. Figures change all the time, but a new topic is news.
            let now = warnings(client, plan).await;
            let is_new = |warning: &&Warning| shown.iter().all(|old| old.topic != warning.topic);
            let news = Vec::from_iter(now.iter().filter(is_new));
            news.iter().copied().for_each(warn);
            if !news.is_empty() && !plan.is_emergency() {
                typed = ask(plan)?;
            }
            typed
        }
        None => {
            errln!(
                "quorate: nothing was done: pass the name of {} ({}) with --confirm",
                plan.confirmed_instead().unwrap_or("the node to be demoted"),
                plan.at_risk().map_or("", |n| n.as_str())
            );
            return Ok(Outcome::Usage);
        }
    };
    // The plane expects the primary's name for a repair, and scripts may still give that.
    let is_at_risk = plan.at_risk().is_some_and(|node| node.as_str() == demoted);
    let demoted = plan.demoted().filter(|_| is_at_risk).map_or(demoted, ToString::to_string);
    let expires = WallTime(os::wall().0 + GOOD_FOR_MS);
    let signed = if break_glass { break_glass_digest(&digest) } else { digest.clone() };
    let approval = key
        .approve(signed, &identity.name, reason.as_deref().unwrap_or(CONFIRMED), expires)
        .map_err(|e| eyre!("signing: {e}"))?;
    let request =
        CallRequest::Operate(OperatorRequest::Execute { plan: digest.clone(), demoted, approval });
    match client.call(&request).await {
        Ok(CallReply::Accepted { .. }) => follow(client, &digest, format).await,
        Ok(CallReply::Refused(refused)) => {
            errln!("quorate: {}", output::text(&refused.to_string()));
            Ok(Outcome::Refused)
        }
        Ok(other) => Err(eyre!("unexpected answer: {other:?}")),
        Err(refused) if refused.outcome_unknown => {
            errln!(
                "quorate: unknown: {refused}; the plan may be running. Check `quorate status` \
                 before you do anything else"
            );
            Ok(Outcome::Unknown)
        }
        Err(refused) => Err(refused.into()),
    }
}

pub(super) fn prompt(question: &str) -> Result<String> {
    err!("{question} (Enter alone cancels): ");
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    match line.trim() {
        "" => Err(eyre!("cancelled; nothing was done")),
        typed => Ok(typed.to_owned()),
    }
}

fn ask(plan: &Plan) -> Result<String> {
    let demoted = plan.at_risk().map_or("", |n| n.as_str());
    if plan.confirmed_instead().is_some() {
        return prompt(&format!("to confirm, type {demoted}"));
    }
    let typed = prompt("to confirm, type the name of the node to be demoted")?;
    if typed != demoted {
        return Err(eyre!("{typed:?} is not the node to be demoted; nothing was done"));
    }
    Ok(typed)
}

/// Waits for a run to finish. It keeps waiting if the plane is unreachable, because the agents
/// continue without it.
async fn follow(client: &Client, digest: &Digest, format: Option<Format>) -> Result<Outcome> {
    let (began, mut since) = (Instant::now(), Instant::now());
    let table = Format::or_default(format) == Format::Table;
    let mut told: Vec<String> = vec![];
    loop {
        let view = match client.call(&CallRequest::View).await {
            Ok(CallReply::View(view)) => Some(view),
            _ => None,
        };
        if let Some(view) = &view
            && let Some(run) = view.run.as_ref().filter(|r| r.plan == *digest)
        {
            if table {
                print_new_steps(run, &mut told);
            }
            if run.is_preparing() || run.body.is_long() || run.body.maintenance.is_some() {
                since = Instant::now();
            }
            if let Some(outcome) = run.outcome {
                match Format::or_default(format) {
                    Format::Json => output::json(run),
                    Format::Table => print_result(run, view),
                }
                return Ok(exit_for(outcome));
            }
        // A failover may have taken its place between two polls.
        } else if let Some(ended) =
            view.iter().flat_map(|view| &view.records).map(|chained| &chained.record).find(
                |record| {
                    record.kind() == RecordKind::Outcome && record.data["plan"] == digest.as_str()
                },
            )
        {
            errln!(
                "quorate: {}. Another plan has followed; check `quorate status`",
                output::text(&ended.text)
            );
            return Ok(exit_for(quorate_audit::role_changes::outcome(ended.rule)));
        }
        if since.elapsed() > PATIENCE {
            errln!(
                "quorate: unknown: no result after {} s. Check `quorate status`",
                PATIENCE.as_secs()
            );
            return Ok(Outcome::Unknown);
        }
        // Each poll costs the plane a view, and a restore can take hours.
        let pause = began.elapsed() / 20;
        tokio::time::sleep(pause.clamp(Duration::from_millis(50), Duration::from_millis(500)))
            .await;
    }
}

fn exit_for(outcome: view::Outcome) -> Outcome {
    match outcome {
        view::Outcome::Verified => Outcome::Done,
        view::Outcome::Unproved | view::Outcome::Unknown | view::Outcome::NotRouted => {
            Outcome::Unknown
        }
        view::Outcome::Aborted | view::Outcome::RolledBack => Outcome::NotDone,
    }
}
