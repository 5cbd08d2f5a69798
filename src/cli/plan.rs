//! `quorate plan`, `execute` and `switchover`.

use std::io::IsTerminal as _;
use std::path::PathBuf;

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_messages::{CallReply, CallRequest, reply};
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::{Digest, NodeId};
use quorate_os::errln;

use crate::files::FileArguments;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, Output, say};
use crate::plan_output::{PlanFile, PlanSource, present, present_pending, read, show};
use crate::submission::{
    AcceptLoss, CONFIRMED, Confirmation, Move, confirm_and_run, missing_approvals, move_role,
    propose, warn, warnings,
};
use crate::{Outcome, simulate};

#[derive(Debug, Args)]
pub(super) struct PlanArguments {
    #[command(flatten)]
    operator: IdentityArguments,
    #[command(flatten)]
    wanted: ProposalArguments,
    #[command(flatten)]
    files: FileArguments,
    #[command(flatten)]
    destination: output::Destination,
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
    #[command(flatten)]
    losses: AcceptLoss,
    /// Allow a candidate whose WAL replay is blocked or far behind.
    ///
    /// Promotion ends the blocking sessions, the pause or the apply delay. Clients wait until the
    /// remaining WAL is replayed.
    #[arg(long)]
    free_replay: bool,
    /// Do not wait for the new primary's cache to be warmed.
    #[arg(long)]
    skip_warming: bool,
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
            skip_warming: self.skip_warming,
            accept_loss: self.losses.accept_loss.clone(),
            failback: self.failback,
            resume: self.resume,
            ..Proposal::default()
        }
    }
}

#[derive(Clone, Debug, Args)]
pub(super) struct ExecuteArguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Digest of the plan, or its first 8 characters; not needed with --cluster FILE or --plan.
    #[arg(required_unless_present_any = ["cluster", "file"], default_value = "")]
    plan: String,
    /// Execute the plan saved by `quorate plan --out FILE`, if it is still pending.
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
    operator: IdentityArguments,
    /// Node to promote; default: the best candidate.
    #[arg(long)]
    to: Option<String>,
    /// Allow a candidate whose WAL replay is blocked or far behind; see `plan --help`.
    #[arg(long)]
    free_replay: bool,
    /// Do not wait for the new primary's cache to be warmed.
    #[arg(long)]
    skip_warming: bool,
    /// Allow the plan even if the data loss is unknown.
    #[arg(long)]
    accept_unknown_loss: bool,
    #[command(flatten)]
    losses: AcceptLoss,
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
    operator: IdentityArguments,
    /// Digest of the plan, or its first 8 characters.
    plan: String,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "dismissed on the command line")]
    reason: String,
}

pub(super) fn dismiss(arguments: &DismissArguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let view = client.read(reply::View).await?;
        let is_upgrading = view.is_upgrading();
        let is_upgraded = view
            .run
            .as_ref()
            .is_some_and(|run| run.outcome.is_none() && view.has_resumed_after(&run.body));
        let runs = view.run.filter(|run| run.outcome.is_none()).map(|run| run.plan);
        let known = [view.plan.map(|plan| plan.digest()), runs].into_iter().flatten();
        let named = |plan: &Digest| plan.as_str().starts_with(&arguments.plan);
        let Some(plan) = known.into_iter().find(named) else {
            errln!(
                "quorate: refused (plan): plan {} is neither pending nor running",
                arguments.plan
            );
            return Ok(Outcome::Refused);
        };
        let request =
            OperatorRequest::Dismiss { plan: plan.clone(), reason: arguments.reason.clone() };
        match IdentityArguments::call(&client, CallRequest::Operate(request)).await? {
            CallReply::Accepted { .. } if is_upgraded => {
                say!("ended plan {}: the upgrade stands, and the agents go on", plan.short());
                Ok(Outcome::Done)
            }
            CallReply::Accepted { .. } if is_upgrading => {
                say!(
                    "asked the agents to abort plan {}; `quorate status` shows their decision",
                    plan.short()
                );
                Ok(Outcome::Done)
            }
            CallReply::Accepted { .. } => {
                say!("dismissed plan {}: nothing was changed", plan.short());
                Ok(Outcome::Done)
            }
            CallReply::Refused(refused) => {
                errln!("quorate: {}", output::text(&refused.to_string()));
                Ok(Outcome::Refused)
            }
            other => Err(eyre!("unexpected answer: {other:?}")),
        }
    })
}

pub(super) fn plan(arguments: &PlanArguments) -> Result<Outcome> {
    let destination = arguments.destination.output();
    if let Some(Output::File(path)) = &destination {
        output::PLAN.may_overwrite(path)?;
    }
    let wanted = arguments.wanted.proposal();
    if let Some(warm) = arguments.files.with(&arguments.operator)?.warm_cluster_for(&wanted)? {
        return Ok(match warm.propose(OperatorRequest::Propose(wanted.clone())) {
            Ok(plan) => {
                let drawn =
                    PlanSource { files: arguments.files.with(&arguments.operator)?, wanted };
                let written =
                    PlanFile { digest: plan.digest(), plan, drawn: Some(drawn), warnings: vec![] };
                present(&written, destination.as_ref())?;
                Outcome::Done
            }
            Err(why) => {
                errln!("quorate: refused (plan): {why}");
                Outcome::Refused
            }
        });
    }
    let identity = arguments.operator.identity()?;
    let client_identity = identity.clone();
    let (reply, missing, warnings) = crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&client_identity)?;
        let reply = propose(&client, wanted).await?;
        let missing = match &reply {
            Ok((_, digest)) => missing_approvals(&client, digest, &identity.name).await,
            Err(_) => None,
        };
        let warnings = match &reply {
            Ok((plan, _)) => warnings(&client, plan).await,
            Err(_) => vec![],
        };
        Ok::<_, color_eyre::Report>((reply, missing, warnings))
    })?;
    match reply {
        Ok((plan, digest)) => {
            present_pending(
                &PlanFile { digest, plan, drawn: None, warnings },
                destination.as_ref(),
                missing.as_deref(),
            )?;
            Ok(Outcome::Done)
        }
        Err(refused) => Ok(refused),
    }
}

pub(super) fn execute(arguments: &ExecuteArguments) -> Result<Outcome> {
    // These depend on whether --cluster is a file or an id, which the parser cannot tell.
    let describes =
        arguments.to.is_some() || !arguments.away.is_empty() || arguments.accept_unknown_loss;
    let misused = match arguments.operator.cluster_file() {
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
        errln!("quorate: {why}");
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
    if arguments.files.with(&arguments.operator)?.is_given() {
        let wanted = Proposal {
            to: arguments.to.as_deref().map(NodeId::new),
            away: arguments.away.iter().map(NodeId::new).collect(),
            reason: arguments.reason.clone().unwrap_or_else(|| CONFIRMED.into()),
            accept_unknown_loss: arguments.accept_unknown_loss,
            ..Proposal::default()
        };
        return run_simulated(
            arguments,
            &PlanSource { files: arguments.files.with(&arguments.operator)?, wanted },
        );
    }
    if arguments.dry_run {
        return dry_run(arguments);
    }
    let identity = arguments.operator.identity()?;
    crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let view = client.read(reply::View).await?;
        let Some(plan) = view.plan.filter(|p| p.digest().as_str().starts_with(&arguments.plan))
        else {
            errln!(
                "quorate: refused (plan): plan {} is not pending; create one with `quorate plan`",
                arguments.plan
            );
            return Ok(Outcome::Refused);
        };
        let shown = warnings(&client, &plan).await;
        shown.iter().for_each(warn);
        let confirmation = Confirmation {
            demoted: arguments.confirm.clone(),
            reason: arguments.reason.clone(),
            break_glass: arguments.break_glass,
            shown,
        };
        confirm_and_run(&client, &identity, &plan, confirmation, arguments.output).await
    })
}

/// Creates and runs the plan on an idle simulated cluster built from the files.
fn run_simulated(arguments: &ExecuteArguments, drawn: &PlanSource) -> Result<Outcome> {
    if !arguments.dry_run {
        errln!(
            "quorate: a plan based on --cluster files cannot be executed; use --dry-run to run it \
             on a simulated cluster"
        );
        return Ok(Outcome::Usage);
    }
    if !arguments.plan.is_empty() {
        errln!(
            "quorate: a simulated cluster has no pending plan: omit {}, and describe the plan \
             with --to or --away",
            arguments.plan
        );
        return Ok(Outcome::Usage);
    }
    let Some(warm) = drawn.files.warm_cluster_for(&drawn.wanted)? else {
        return Ok(Outcome::Usage);
    };
    let (plan, outcome) = match warm.carry_out(OperatorRequest::Propose(drawn.wanted.clone())) {
        Ok(done) => done,
        Err(why) => {
            errln!("quorate: the plan would be refused (plan): {why}");
            return Ok(Outcome::Refused);
        }
    };
    let digest = plan.digest();
    match Format::or_default(arguments.output) {
        Format::Json => output::json(
            &serde_json::json!({"simulated": true, "digest": digest, "plan": plan, "outcome": outcome}),
        ),
        Format::Table => {
            show(&plan, &digest, &[]);
            say!("\nsimulated run, timed from the confirmation:");
            simulate::print_course(&outcome);
        }
    }
    let held = outcome.violations.is_empty()
        && outcome.ended == Some(quorate_model::view::Outcome::Verified);
    Ok(if held { Outcome::Done } else { Outcome::NotDone })
}

fn dry_run(arguments: &ExecuteArguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let request = CallRequest::DryRun { plan: arguments.plan.clone() };
    let (reply, warnings) = crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let reply = IdentityArguments::call(&client, request).await?;
        let warnings = match &reply {
            CallReply::Plan { plan, .. } => warnings(&client, plan).await,
            _ => vec![],
        };
        Ok::<_, color_eyre::Report>((reply, warnings))
    })?;
    match reply {
        CallReply::Plan { plan, digest } => {
            match Format::or_default(arguments.output) {
                Format::Json => output::json(
                    &serde_json::json!({"would_execute": true, "digest": digest, "plan": plan, "warnings": warnings}),
                ),
                Format::Table => {
                    show(&plan, &digest, &warnings);
                    say!(
                        "\ndry run: the plan is still valid and would be executed now. Nothing \
                         was done"
                    );
                }
            }
            Ok(Outcome::Done)
        }
        CallReply::Refused(refused) => {
            errln!("quorate: the plan would be {refused}. Nothing was done");
            Ok(Outcome::Refused)
        }
        other => Err(eyre!("unexpected answer: {other:?}")),
    }
}

pub(super) fn switchover(arguments: &SwitchoverArguments) -> Result<Outcome> {
    if arguments.confirm.is_none() && !std::io::stdin().is_terminal() {
        // Check before planning: a new plan would replace one that an operator may have reviewed.
        errln!("quorate: pass the name of the node to be demoted with --confirm");
        return Ok(Outcome::Usage);
    }
    let identity = arguments.operator.identity()?;
    let wanted = Move {
        to: arguments.to.clone(),
        confirm: arguments.confirm.clone(),
        reason: arguments.reason.clone(),
        output: arguments.output,
        maintenance: None,
        free_replay: arguments.free_replay,
        skip_warming: arguments.skip_warming,
        accept_loss: arguments.losses.accept_loss.clone(),
        accept_unknown_loss: arguments.accept_unknown_loss,
    };
    crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        move_role(&client, &identity, wanted).await
    })
}
