//! `quorate plan`, `execute` and `switchover`.

use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;

use super::approvals::Listing;
use super::files::{FileArguments, Files};
use super::identity::{IdentityArguments, approval_key, refused};
use super::output::{self, Format, Output, say};
use super::{Outcome, simulate};
use crate::config::Identity;
use crate::engine::PersonOrder;
use crate::model::approval::break_glass_digest;
use crate::model::plan::{Plan, Proposal, StepKind};
use crate::model::text::counted;
use crate::model::view::{self, RunView};
use crate::model::{Digest, Epoch, NodeId, NotDone, WallTime};
use crate::os;
use crate::wire::Client;
use crate::wire::message::{CallReply, CallRequest};
use crate::wire::node_changes::GOOD_FOR_MS;

/// How long to wait for a role change to finish before reporting its outcome as unknown.
pub(super) const PATIENCE: Duration = Duration::from_secs(180);

/// The reason of an execution whose operator gave none.
const CONFIRMED: &str = "confirmed on the command line";

#[derive(Debug, Args)]
pub(super) struct PlanArguments {
    #[command(flatten)]
    person: IdentityArguments,
    #[command(flatten)]
    wanted: ProposalArguments,
    #[command(flatten)]
    files: FileArguments,
    /// `table`, `json` (or `-`), or a file to save the plan to; default: `table` on a terminal,
    /// otherwise `json`.
    #[arg(long)]
    output: Option<Output>,
}

/// The options that describe the requested plan.
#[derive(Debug, Args)]
struct ProposalArguments {
    /// Node to promote; default: the best candidate.
    #[arg(long)]
    to: Option<String>,
    /// Node to move writes away from.
    ///
    /// The node does not remain primary. In a cluster with several writers, its share goes to the
    /// others.
    #[arg(long, conflicts_with = "to")]
    away: Vec<String>,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "requested on the command line")]
    reason: String,
    /// Allow the plan even if the data loss is unknown.
    #[arg(long)]
    accept_unknown_loss: bool,
    /// Allow a candidate whose WAL replay is blocked or far behind.
    ///
    /// Promotion ends the blocking sessions, the pause or the apply delay. Clients wait until the
    /// remaining WAL is replayed.
    #[arg(long)]
    free_replay: bool,
    /// Switch back to the node that the policy prefers.
    #[arg(long)]
    failback: bool,
    /// Resume the former primary, if the cluster has no primary.
    #[arg(long, conflicts_with_all = ["to", "away", "failback"])]
    resume: bool,
}

impl ProposalArguments {
    fn proposal(&self) -> Proposal {
        Proposal {
            to: self.to.as_deref().map(NodeId::new),
            away: self.away.iter().map(NodeId::new).collect(),
            reason: self.reason.clone(),
            accept_unknown_loss: self.accept_unknown_loss,
            free_replay: self.free_replay,
            failback: self.failback,
            resume: self.resume,
            ..Proposal::default()
        }
    }
}

#[derive(Clone, Debug, Args)]
pub(super) struct ExecuteArguments {
    #[command(flatten)]
    person: IdentityArguments,
    /// Digest of the plan, or its first 8 characters; not needed with --cluster FILE or --plan.
    #[arg(required_unless_present_any = ["cluster", "file"], default_value = "")]
    plan: String,
    /// Execute the plan saved by `quorate plan --output FILE`, if it is still pending.
    #[arg(id = "file", long = "plan", value_name = "FILE", conflicts_with = "plan")]
    file: Option<PathBuf>,
    /// Check whether the plan would be executed now, without executing it.
    ///
    /// If it would not, reports what has changed since the plan was created. With --cluster and
    /// --policy, runs the plan on a simulated cluster.
    #[arg(long)]
    dry_run: bool,
    /// With --cluster FILE: node to promote; default: the best candidate.
    #[arg(long, requires = "cluster")]
    to: Option<String>,
    /// With --cluster FILE: node to move writes away from, in a cluster with several writers.
    #[arg(long, requires = "cluster", conflicts_with = "to")]
    away: Vec<String>,
    /// With --cluster FILE: allow the plan even if the data loss is unknown.
    #[arg(long, requires = "cluster")]
    accept_unknown_loss: bool,
    #[command(flatten)]
    files: FileArguments,
    /// Confirm with the name of the node to be demoted; prompted for on a terminal.
    #[arg(long)]
    confirm: Option<String>,
    /// Reason to record in the audit log; prompted for on a terminal unless --confirm is given.
    #[arg(long)]
    reason: Option<String>,
    /// Execute a failover without the required approvals, if rbac.yaml allows it.
    ///
    /// Another approver must review the execution afterwards.
    #[arg(long, requires = "reason", conflicts_with = "dry_run")]
    break_glass: bool,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

#[derive(Debug, Args)]
pub(super) struct SwitchoverArguments {
    #[command(flatten)]
    person: IdentityArguments,
    /// Node to promote; default: the best candidate.
    #[arg(long)]
    to: Option<String>,
    /// Allow a candidate whose WAL replay is blocked or far behind; see `plan --help`.
    #[arg(long)]
    free_replay: bool,
    /// Allow the plan even if the data loss is unknown.
    #[arg(long)]
    accept_unknown_loss: bool,
    /// Confirm with the name of the node to be demoted; prompted for on a terminal.
    #[arg(long)]
    confirm: Option<String>,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "requested on the command line")]
    reason: String,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

#[derive(Debug, Args)]
pub(super) struct DismissArguments {
    #[command(flatten)]
    person: IdentityArguments,
    /// Digest of the plan, or its first 8 characters.
    plan: String,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "dismissed on the command line")]
    reason: String,
}

pub(super) fn dismiss(arguments: &DismissArguments) -> Result<Outcome> {
    let identity = arguments.person.identity()?;
    super::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let CallReply::View(view) = IdentityArguments::call(&client, CallRequest::View).await?
        else {
            return Err(eyre!("unexpected answer"));
        };
        let runs = view.run.filter(|run| run.outcome.is_none()).map(|run| run.plan);
        let known = [view.plan.map(|plan| plan.digest()), runs].into_iter().flatten();
        let named = |plan: &Digest| plan.as_str().starts_with(&arguments.plan);
        let Some(plan) = known.into_iter().find(named) else {
            eprintln!(
                "quorate: refused (plan): plan {} is neither pending nor running",
                arguments.plan
            );
            return Ok(Outcome::Refused);
        };
        let order = PersonOrder::Dismiss { plan: plan.clone(), reason: arguments.reason.clone() };
        match IdentityArguments::call(&client, CallRequest::Order(order)).await? {
            CallReply::Accepted { .. } => {
                say!("dismissed plan {}: nothing was changed", plan.short());
                Ok(Outcome::Done)
            }
            CallReply::Refused(refused) => {
                eprintln!("quorate: {refused}");
                Ok(Outcome::Refused)
            }
            other => Err(eyre!("unexpected answer: {other:?}")),
        }
    })
}

pub(super) fn plan(arguments: &PlanArguments) -> Result<Outcome> {
    if let Some(Output::File(path)) = &arguments.output {
        output::PLAN.may_overwrite(path)?;
    }
    let wanted = arguments.wanted.proposal();
    if let Some(stand) = arguments.files.with(&arguments.person)?.stand_for(&wanted)? {
        return Ok(match stand.propose(PersonOrder::Propose(wanted.clone())) {
            Ok(plan) => {
                let drawn = PlanSource { files: arguments.files.with(&arguments.person)?, wanted };
                let written = PlanFile { digest: plan.digest(), plan, drawn: Some(drawn) };
                present(&written, arguments.output.as_ref())?;
                Outcome::Done
            }
            Err(why) => {
                eprintln!("quorate: refused (plan): {why}");
                Outcome::Refused
            }
        });
    }
    let identity = arguments.person.identity()?;
    let client_identity = identity.clone();
    let (reply, missing) = super::runtime()?.block_on(async {
        let client = IdentityArguments::client(&client_identity)?;
        let reply = propose(&client, wanted).await?;
        let missing = match &reply {
            Ok((_, digest)) => missing_approvals(&client, digest, &identity.name).await,
            Err(_) => None,
        };
        Ok::<_, color_eyre::Report>((reply, missing))
    })?;
    match reply {
        Ok((plan, digest)) => {
            present_pending(
                &PlanFile { digest, plan, drawn: None },
                arguments.output.as_ref(),
                missing.as_deref(),
            )?;
            Ok(Outcome::Done)
        }
        Err(refused) => Ok(refused),
    }
}

/// Prints or saves a pending plan, with what to do next.
fn present_pending(
    written: &PlanFile,
    output: Option<&Output>,
    missing: Option<&str>,
) -> Result<()> {
    if present(written, output)? == Format::Table {
        let demoted = written.plan.demoted().map_or("", |n| n.as_str());
        say!("");
        missing.iter().for_each(|missing| say!("{missing}"));
        say!("to execute it: quorate execute {} --confirm {demoted}", written.digest.short());
    }
    Ok(())
}

/// A plan as printed or saved by `plan --output`.
#[derive(serde::Serialize, serde::Deserialize)]
struct PlanFile {
    digest: Digest,
    plan: Plan,
    /// Set if the plan was created on a simulated cluster, so that no plane knows it.
    #[serde(default, rename = "drawn_from", skip_serializing_if = "Option::is_none")]
    drawn: Option<PlanSource>,
}

/// The files and the request from which a simulated plan was created.
#[derive(serde::Serialize, serde::Deserialize)]
struct PlanSource {
    files: Files,
    wanted: Proposal,
}

/// Prints the plan or writes it to a file. Returns the format used on standard output.
fn present(written: &PlanFile, output: Option<&Output>) -> Result<Format> {
    let format = match output {
        Some(Output::File(path)) => {
            output::PLAN.write(path, written)?;
            say!("plan {} saved to {}", written.digest.short(), path.display());
            return Ok(Format::Table);
        }
        Some(Output::Shown(format)) => *format,
        None => Format::or_default(None),
    };
    match format {
        Format::Json => output::json(written),
        Format::Table => show(&written.plan, &written.digest),
    }
    Ok(format)
}

/// Reads a file written by `plan --output`, and checks the plan against its digest.
fn read(file: &std::path::Path) -> Result<PlanFile> {
    let written: PlanFile = crate::config::read_json(file)?;
    if written.plan.digest() != written.digest {
        return Err(eyre!("{}: the plan was modified after it was saved", file.display()));
    }
    Ok(written)
}

pub(super) fn execute(arguments: &ExecuteArguments) -> Result<Outcome> {
    // These depend on whether --cluster is a file or an id, which the parser cannot tell.
    let describes =
        arguments.to.is_some() || !arguments.away.is_empty() || arguments.accept_unknown_loss;
    let misused = match arguments.person.cluster_file() {
        Some(_) if arguments.file.is_some() || arguments.break_glass => {
            Some("--cluster FILE cannot be used with --plan or --break-glass")
        }
        None if describes => Some("--to, --away and --accept-unknown-loss need --cluster FILE"),
        None if arguments.plan.is_empty() && arguments.file.is_none() => {
            Some("name the plan to execute")
        }
        _ => None,
    };
    if let Some(why) = misused {
        eprintln!("quorate: {why}");
        return Ok(Outcome::Usage);
    }
    if let Some(file) = &arguments.file {
        let PlanFile { digest, drawn, .. } = read(file)?;
        if let Some(drawn) = drawn {
            return run_simulated(arguments, &drawn);
        }
        let plan = digest.as_str().to_owned();
        return execute(&ExecuteArguments { plan, file: None, ..arguments.clone() });
    }
    if arguments.files.with(&arguments.person)?.is_given() {
        let wanted = Proposal {
            to: arguments.to.as_deref().map(NodeId::new),
            away: arguments.away.iter().map(NodeId::new).collect(),
            reason: arguments.reason.clone().unwrap_or_else(|| CONFIRMED.into()),
            accept_unknown_loss: arguments.accept_unknown_loss,
            ..Proposal::default()
        };
        return run_simulated(
            arguments,
            &PlanSource { files: arguments.files.with(&arguments.person)?, wanted },
        );
    }
    if arguments.dry_run {
        return dry_run(arguments);
    }
    let identity = arguments.person.identity()?;
    super::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let CallReply::View(view) = IdentityArguments::call(&client, CallRequest::View).await?
        else {
            return Err(eyre!("unexpected answer"));
        };
        let Some(plan) = view.plan.filter(|p| p.digest().as_str().starts_with(&arguments.plan))
        else {
            eprintln!(
                "quorate: refused (plan): plan {} is not pending; create one with `quorate plan`",
                arguments.plan
            );
            return Ok(Outcome::Refused);
        };
        let confirmation = Confirmation {
            demoted: arguments.confirm.clone(),
            reason: arguments.reason.clone(),
            break_glass: arguments.break_glass,
        };
        confirm_and_run(&client, &identity, &plan, confirmation, arguments.output).await
    })
}

/// Creates and runs the plan on an idle simulated cluster built from the files.
fn run_simulated(arguments: &ExecuteArguments, drawn: &PlanSource) -> Result<Outcome> {
    if !arguments.dry_run {
        eprintln!(
            "quorate: a plan based on --cluster files cannot be executed; use --dry-run to run it \
             on a simulated cluster"
        );
        return Ok(Outcome::Usage);
    }
    if !arguments.plan.is_empty() {
        eprintln!(
            "quorate: a simulated cluster has no pending plan: omit {}, and describe the plan \
             with --to or --away",
            arguments.plan
        );
        return Ok(Outcome::Usage);
    }
    let Some(stand) = drawn.files.stand_for(&drawn.wanted)? else { return Ok(Outcome::Usage) };
    let (plan, outcome) = match stand.carry_out(PersonOrder::Propose(drawn.wanted.clone())) {
        Ok(done) => done,
        Err(why) => {
            eprintln!("quorate: the plan would be refused (plan): {why}");
            return Ok(Outcome::Refused);
        }
    };
    let digest = plan.digest();
    match Format::or_default(arguments.output) {
        Format::Json => output::json(
            &serde_json::json!({"simulated": true, "digest": digest, "plan": plan, "outcome": outcome}),
        ),
        Format::Table => {
            show(&plan, &digest);
            say!("\nsimulated run, timed from the confirmation:");
            simulate::print_course(&outcome);
        }
    }
    let held = outcome.violations.is_empty()
        && outcome.ended == Some(crate::model::view::Outcome::Verified);
    Ok(if held { Outcome::Done } else { Outcome::NotDone })
}

fn dry_run(arguments: &ExecuteArguments) -> Result<Outcome> {
    let identity = arguments.person.identity()?;
    let request = CallRequest::DryRun { plan: arguments.plan.clone() };
    let reply = super::runtime()?.block_on(async {
        IdentityArguments::call(&IdentityArguments::client(&identity)?, request).await
    })?;
    match reply {
        CallReply::Plan { plan, digest } => {
            match Format::or_default(arguments.output) {
                Format::Json => output::json(
                    &serde_json::json!({"would_execute": true, "digest": digest, "plan": plan}),
                ),
                Format::Table => {
                    show(&plan, &digest);
                    say!(
                        "\ndry run: the plan is still valid and would be executed now. Nothing \
                         was done"
                    );
                }
            }
            Ok(Outcome::Done)
        }
        CallReply::Refused(refused) => {
            eprintln!("quorate: the plan would be {refused}. Nothing was done");
            Ok(Outcome::Refused)
        }
        other => Err(eyre!("unexpected answer: {other:?}")),
    }
}

pub(super) fn switchover(arguments: &SwitchoverArguments) -> Result<Outcome> {
    if arguments.confirm.is_none() && !std::io::stdin().is_terminal() {
        // Check before planning: a new plan would replace one that an operator may have reviewed.
        eprintln!("quorate: pass the name of the node to be demoted with --confirm");
        return Ok(Outcome::Usage);
    }
    let identity = arguments.person.identity()?;
    let wanted = Move {
        to: arguments.to.clone(),
        confirm: arguments.confirm.clone(),
        reason: arguments.reason.clone(),
        output: arguments.output,
        planned_only: false,
        free_replay: arguments.free_replay,
        accept_unknown_loss: arguments.accept_unknown_loss,
    };
    super::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        move_role(&client, &identity, wanted).await
    })
}

/// The options of a command that makes a plan and executes it.
#[derive(Debug, Args)]
pub(super) struct Submission {
    #[command(flatten)]
    person: IdentityArguments,
    /// Confirm with the node name that the plan asks for; prompted for on a terminal.
    ///
    /// Otherwise, or if approvals are missing, the plan stays pending for `quorate execute`.
    #[arg(long)]
    confirm: Option<String>,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "requested on the command line")]
    reason: String,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

/// Makes and prints a plan, and executes it if it is confirmed and approved.
pub(super) fn submit(arguments: &Submission, proposal: Proposal) -> Result<Outcome> {
    let Submission { person, confirm, reason, output } = arguments;
    let identity = person.identity()?;
    super::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let (plan, digest) =
            match propose(&client, Proposal { reason: reason.clone(), ..proposal }).await? {
                Ok(made) => made,
                Err(refused) => return Ok(refused),
            };
        let missing = missing_approvals(&client, &digest, &identity.name).await;
        if missing.is_some() || confirm.is_none() && !std::io::stdin().is_terminal() {
            present_pending(
                &PlanFile { digest, plan, drawn: None },
                output.map(Output::Shown).as_ref(),
                missing.as_deref(),
            )?;
            return Ok(match missing.filter(|_| confirm.is_some()) {
                Some(why) => refused(&NotDone::new("approval", why)),
                None => Outcome::Done,
            });
        }
        if Format::or_default(*output) == Format::Table {
            show(&plan, &digest);
            say!("");
        }
        let confirmation = Confirmation {
            demoted: confirm.clone(),
            reason: Some(reason.clone()),
            break_glass: false,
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
    /// Refuse if the primary has failed in the meantime: a failover needs a separate decision.
    pub(super) planned_only: bool,
    /// See [`Proposal::free_replay`].
    pub(super) free_replay: bool,
    /// See [`Proposal::accept_unknown_loss`].
    pub(super) accept_unknown_loss: bool,
}

/// Creates and prints the plan, gets confirmation, executes it and waits for the result.
pub(super) async fn move_role(
    client: &Client,
    identity: &Identity,
    wanted: Move,
) -> Result<Outcome> {
    let Move { to, confirm, reason, output, planned_only, free_replay, accept_unknown_loss } =
        wanted;
    let proposal = Proposal {
        to: to.map(NodeId::new),
        reason: reason.clone(),
        free_replay,
        accept_unknown_loss,
        ..Proposal::default()
    };
    let (plan, digest) = match propose(client, proposal).await? {
        Ok(made) => made,
        Err(refused) => return Ok(refused),
    };
    if planned_only && !plan.kind.is_planned() {
        eprintln!(
            "quorate: refused (plan): the switchover became a {}: plan {} needs an operator's \
             decision",
            plan.kind.word(),
            digest.short()
        );
        return Ok(Outcome::Refused);
    }
    if Format::or_default(output) == Format::Table {
        show(&plan, &digest);
        say!("");
    }
    let misnamed = confirm.is_some() && confirm.as_deref() != plan.demoted().map(NodeId::as_str);
    let confirmation = Confirmation { demoted: confirm, reason: Some(reason), break_glass: false };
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

/// Withdraws a plan that this command made, if it is still pending.
async fn withdraw(client: &Client, plan: Digest) {
    let Ok(CallReply::View(view)) = client.call(&CallRequest::View).await else { return };
    if view.plan.is_none_or(|pending| pending.digest() != plan) {
        return;
    }
    let order = PersonOrder::Dismiss { plan, reason: "it was not executed".into() };
    if let Ok(CallReply::Accepted { plan }) = client.call(&CallRequest::Order(order)).await {
        eprintln!("quorate: plan {} was withdrawn; nothing was changed", plan.short());
    }
}

async fn propose(
    client: &Client,
    wanted: Proposal,
) -> Result<std::result::Result<(Plan, Digest), Outcome>> {
    let request = CallRequest::Order(PersonOrder::Propose(wanted));
    match IdentityArguments::call(client, request).await? {
        CallReply::Plan { plan, digest } => Ok(Ok((*plan, digest))),
        CallReply::Refused(refused) => {
            eprintln!("quorate: {refused}");
            Ok(Err(Outcome::Refused))
        }
        other => Err(eyre!("unexpected answer: {other:?}")),
    }
}

/// What the executor passed on the command line; the rest is prompted for on a terminal.
struct Confirmation {
    demoted: Option<String>,
    reason: Option<String>,
    break_glass: bool,
}

/// What to do about a plan that still needs approvals; `None` if it needs none, or if the plane is
/// an older release without approvals.
async fn missing_approvals(client: &Client, digest: &Digest, executor: &str) -> Option<String> {
    let request = Listing::fetch(client).await.ok()?.approvals.request?;
    let missing = request.missing_for(executor);
    (request.plan == *digest && missing > 0).then(|| {
        let (plan, needed) = (digest.short(), counted(missing, "more approval"));
        format!(
            "plan {plan} needs {needed} from another user: quorate approve {plan} --reason TEXT"
        )
    })
}

async fn confirm_and_run(
    client: &Client,
    identity: &Identity,
    plan: &Plan,
    Confirmation { demoted, mut reason, break_glass }: Confirmation,
    format: Option<Format>,
) -> Result<Outcome> {
    let (key, digest) = (approval_key(identity)?, plan.digest());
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
            ask(plan)?
        }
        None => {
            eprintln!(
                "quorate: nothing was done: pass the name of the node to be demoted ({}) with \
                 --confirm",
                plan.demoted().map_or("", |n| n.as_str())
            );
            return Ok(Outcome::Usage);
        }
    };
    let expires = WallTime(os::wall().0 + GOOD_FOR_MS);
    let signed = if break_glass { break_glass_digest(&digest) } else { digest.clone() };
    let approval = key
        .approve(signed, &identity.name, reason.as_deref().unwrap_or(CONFIRMED), expires)
        .map_err(|e| eyre!("signing: {e}"))?;
    let request =
        CallRequest::Order(PersonOrder::Execute { plan: digest.clone(), demoted, approval });
    match client.call(&request).await {
        Ok(CallReply::Accepted { .. }) => follow(client, &digest, format).await,
        Ok(CallReply::Refused(refused)) => {
            eprintln!("quorate: {refused}");
            Ok(Outcome::Refused)
        }
        Ok(other) => Err(eyre!("unexpected answer: {other:?}")),
        Err(refused) if refused.outcome_unknown => {
            eprintln!(
                "quorate: unknown: {refused}; the plan may be running. Check `quorate status` \
                 before you do anything else"
            );
            Ok(Outcome::Unknown)
        }
        Err(refused) => Err(refused.into()),
    }
}

fn prompt(question: &str) -> Result<String> {
    print!("{question} (Enter alone cancels): ");
    std::io::stdout().flush()?;
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    match line.trim() {
        "" => Err(eyre!("cancelled; nothing was done")),
        typed => Ok(typed.to_owned()),
    }
}

fn ask(plan: &Plan) -> Result<String> {
    let demoted = plan.demoted().map_or("", |n| n.as_str());
    if plan.directed || plan.restore.is_some() {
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
    let mut since = Instant::now();
    let table = Format::or_default(format) == Format::Table;
    let mut told: Vec<String> = vec![];
    loop {
        if let Ok(CallReply::View(view)) = client.call(&CallRequest::View).await
            && let Some(run) = view.run.filter(|r| r.plan == *digest)
        {
            if table {
                print_new_steps(&run, &mut told);
            }
            if run.is_preparing() || run.body.restore.is_some() {
                since = Instant::now();
            }
            if let Some(outcome) = run.outcome {
                match Format::or_default(format) {
                    Format::Json => output::json(&run),
                    Format::Table => print_result(&run, view.epoch, view.primary.as_ref()),
                }
                return Ok(match outcome {
                    view::Outcome::Verified => Outcome::Done,
                    view::Outcome::Unproved | view::Outcome::Unknown | view::Outcome::NotRouted => {
                        Outcome::Unknown
                    }
                    view::Outcome::Aborted | view::Outcome::RolledBack => Outcome::NotDone,
                });
            }
        }
        if since.elapsed() > PATIENCE {
            eprintln!(
                "quorate: unknown: no result after {} s. Check `quorate status`",
                PATIENCE.as_secs()
            );
            return Ok(Outcome::Unknown);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn print_new_steps(run: &RunView, told: &mut Vec<String>) {
    for step in &run.steps {
        let key = format!("{:?}{:?}", step.kind, step.state);
        if !told.contains(&key) && step.state != view::StepState::Waiting {
            told.push(key);
            let took = step.took.map_or(String::new(), |t| t.to_string());
            say!(
                "{:<8} {:<10} {:<8} {took:>9}  {}",
                step.kind.word(),
                step.node,
                step.state.word(),
                step.found
            );
        }
    }
}

fn print_result(run: &RunView, epoch: Epoch, primary: Option<&NodeId>) {
    let outcome = run.outcome.map_or("", view::Outcome::word);
    say!("");
    for (name, held, found) in &run.verification {
        say!("  {} {name:<12} {found}", if *held { "✓" } else { "✗" });
    }
    let rto = run.rto.map_or("unknown".into(), |t| t.to_string());
    let rpo = run.rpo.as_ref().map_or("unknown".into(), ToString::to_string);
    if !run.verification.is_empty() {
        say!("  confidence {} of 100 ({})", run.confidence, view::band(run.confidence));
    }
    let times = run.times.map_or(String::new(), |t| format!(" ({t})"));
    run.authority.iter().for_each(|authority| say!("  {authority}"));
    if !run.why.is_empty() && run.verification.is_empty() {
        say!("  reason: {}", output::text(&run.why));
    }
    let fenced =
        |step: &view::StepView| step.kind >= StepKind::Fence && step.state == view::StepState::Done;
    let aborted = run.outcome == Some(view::Outcome::Aborted);
    if aborted
        && (run.body.restore.is_some()
            || run.body.kind.is_planned()
                && (epoch, primary) == (run.body.epoch, run.body.demoted()))
        && !run.steps.iter().any(fenced)
    {
        say!("{outcome}: nothing was changed");
    } else if let Some(schedule) = &run.body.rollout {
        say!(
            "{outcome}: first stage of the {schedule}; follow it with `quorate rollout status --wait`"
        );
    } else {
        say!("{outcome}: downtime {rto}{times}; data loss: {rpo}");
    }
}

/// Prints the whole plan.
fn show(plan: &Plan, digest: &Digest) {
    say!(
        "plan {}  {}  epoch {}  requested by {}",
        digest.short(),
        plan.title(),
        plan.epoch,
        plan.requested_by
    );
    say!("loss     {}", plan.overall_loss());
    for share in &plan.shares {
        say!(
            "share    {:<12} {:>4} → {:>4} of {} units",
            share.node,
            share.before,
            share.after,
            share.capacity
        );
    }
    if plan.shed > 0 {
        say!("REFUSED  {} units of load exceed the remaining capacity", plan.shed);
    }
    if let Some(conflicts) = &plan.conflicts {
        say!("write conflicts: {}. {}", conflicts.policy.word(), conflicts.may_lose);
    }
    say!("fencing  {}; time limit for the plan: {}", plan.fencing(), plan.budget);
    for text in &plan.blast_radius {
        say!("impact   {text}");
    }
    say!("rollback {}", plan.way_back);
    for transfer in &plan.transfers {
        say!("transfer {transfer}");
    }
    say!("");
    for (i, step) in plan.steps.iter().enumerate() {
        say!("{}. {:<8} {:<10} {}", i + 1, step.kind.word(), step.node, step.action);
        say!(
            "   check: {}; rollback: {}; time limit: {}",
            step.verification,
            step.compensation,
            step.budget
        );
    }
    say!("");
    for candidate in &plan.candidates {
        let verdict = if candidate.eligible {
            format!("rank {}", candidate.rank)
        } else {
            "not eligible".into()
        };
        let checks: Vec<String> = candidate
            .checks
            .iter()
            .map(|c| {
                if c.passed {
                    format!("{} ✓", c.name)
                } else {
                    format!("{} ✗ {}", c.name, crate::presentation::check::found(c))
                }
            })
            .collect();
        say!("{:<12} {verdict:<12} {}", candidate.node, output::text(&checks.join("; ")));
    }
}
