//! `quorate reload`: checks the files of the plane and of every agent, and applies them if all are
//! valid.

pub(super) mod report;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_config::Identity;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::NotDone;
use quorate_model::fleet::ClustersChange;
use quorate_model::plan::Approval;
use quorate_model::reload::ReloadRequest;
use quorate_model::text::counted;
use quorate_os::errln;
use quorate_wire::Client;
use serde_json::json;

use crate::identity::{IdentityArguments, refused};
use crate::output::{self, Format, say};
use crate::{Outcome, clusters};
use report::{Report, ask};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Validate the files and show the diff and the back-test, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Reason to record in the audit log.
    #[arg(long, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// A sign-off written by `quorate sign`; repeat it for each approver.
    #[arg(long = "signature", value_name = "FILE")]
    signatures: Vec<PathBuf>,
    /// Reload only these processes: `plane` or node names, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Apply a policy, an allowlist or roles although the hosts' copies differ.
    #[arg(long)]
    allow_differences: bool,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

/// The plane, then the agents, each with its name.
pub(super) fn processes(identity: &Identity) -> Result<Vec<(String, Client)>> {
    let agents = identity.agents.iter().map(|(node, address)| (node.as_str(), address));
    let all = [("plane", &identity.plane)].into_iter().chain(agents);
    all.map(|(name, at)| {
        Ok((
            name.to_owned(),
            Client::new(at, name, &identity.tls)?.about(identity.cluster.as_ref()),
        ))
    })
    .collect()
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let signatures = arguments.signatures.iter().map(|file| config::read_json(file));
    let signatures: Vec<Approval> = signatures.collect::<Result<_, _>>()?;
    let request = ReloadRequest {
        dry_run: arguments.dry_run,
        reason: arguments.reason.clone().unwrap_or_default(),
        signatures,
        ..ReloadRequest::default()
    };
    crate::runtime()?.block_on(async {
        let view = Client::of(&identity)?.call(&CallRequest::View).await;
        let named = identity.cluster.is_some();
        // A directory may have only one cluster so far.
        let change = if named {
            Ok(ClustersChange::default())
        } else {
            rescan(&identity, &request, true).await
        };
        let concerns_directory =
            change.as_ref().map_or_else(Option::is_some, |c| *c != ClustersChange::default());
        if concerns_directory || view.is_err_and(|error| error.needs_cluster) {
            return all_clusters(&identity, arguments, &request, change).await;
        }
        let mut report = Report::check(&identity, arguments).await?;
        if report.failure().is_none() {
            report.apply(&request).await;
        }
        // A directory with one cluster has an allowlist for adding more, which is reread here.
        if !named && change.is_ok() && report.failure().is_none() && !request.dry_run {
            let _ = rescan(&identity, &request, false).await;
        }
        let left_out = if named { left_out(&identity).await } else { vec![] };
        match Format::or_default(arguments.output) {
            Format::Json => {
                let mut json = report.json();
                json["clusters_left_out"] = json!(left_out);
                output::json(&json);
            }
            Format::Table => report.table(&identity.name, arguments.dry_run),
        }
        if !left_out.is_empty() {
            errln!(
                "quorate: warning: the files of other clusters have changed too, and this reload \
                 leaves them out: {}. Hint: reload without --cluster, and without cluster in \
                 identity.yaml",
                left_out.join(", ")
            );
        }
        report.outcome()
    })
}

/// The other clusters whose plane would apply a change, as it would after an edit of a shared file.
async fn left_out(identity: &Identity) -> Vec<String> {
    let mut found = vec![];
    for listed in clusters::list(identity).await.unwrap_or_default() {
        let Ok(plane) = Client::of(&identity.for_cluster(listed.cluster.clone())) else { continue };
        let request = ReloadRequest { dry_run: true, ..ReloadRequest::default() };
        if identity.cluster.as_ref() != Some(&listed.cluster)
            && ask(&plane, request).await.is_ok_and(|change| !change.files.is_empty())
        {
            found.push(listed.cluster.to_string());
        }
    }
    // The plane lists them by their health, which changes from one moment to the next.
    found.sort();
    found
}

/// Adds and removes clusters. The error is `None` if the plane did not answer.
async fn rescan(
    identity: &Identity,
    request: &ReloadRequest,
    dry_run: bool,
) -> Result<ClustersChange, Option<NotDone>> {
    let request = CallRequest::ReloadClusters(ReloadRequest { dry_run, ..request.clone() });
    match Client::of(identity).map_err(|_| None)?.call(&request).await {
        Ok(CallReply::ClustersReloaded(change)) => Ok(change),
        Ok(CallReply::Refused(refusal)) => Err(Some(refusal)),
        _ => Err(None),
    }
}

/// Checks every cluster and the directory, and applies the changes only if all are valid.
async fn all_clusters(
    identity: &Identity,
    arguments: &Arguments,
    request: &ReloadRequest,
    change: Result<ClustersChange, Option<NotDone>>,
) -> Result<Outcome> {
    let failed = |refusal: Option<NotDone>| {
        refusal
            .map(|refusal| refused(&refusal))
            .ok_or_else(|| eyre!("the plane did not answer; check with --dry-run"))
    };
    let mut change = match change {
        Ok(change) => change,
        Err(refusal) => return failed(refusal),
    };
    let mut reports = BTreeMap::new();
    // A cluster that is not running reads its files when the plane tries it again.
    for listed in
        clusters::list(identity).await?.into_iter().filter(|listed| listed.phase.is_some())
    {
        if !change.removed.contains(&listed.cluster) {
            let report =
                Report::check(&identity.for_cluster(listed.cluster.clone()), arguments).await?;
            reports.insert(listed.cluster, report);
        }
    }
    let is_valid =
        |reports: &BTreeMap<_, Report>| reports.values().all(|report| report.failure().is_none());
    if is_valid(&reports) {
        for report in reports.values_mut() {
            report.apply(request).await;
            if report.failure().is_some() {
                break;
            }
        }
    }
    let applies = is_valid(&reports) && !request.dry_run;
    if applies {
        match rescan(identity, request, false).await {
            Ok(applied) => change = applied,
            Err(refusal) => return failed(refusal).map(|_| Outcome::NotDone),
        }
    }
    if Format::or_default(arguments.output) == Format::Json {
        let clusters: BTreeMap<_, _> =
            reports.iter().map(|(id, report)| (id, report.json())).collect();
        output::json(
            &json!({"clusters": clusters, "added": change.added, "removed": change.removed, "applied": applies}),
        );
    } else {
        let has_news = |report: &Report| {
            report.failure().is_some()
                || report.changes().any(|(_, c)| !c.files.is_empty() || !c.needs_restart.is_empty())
        };
        for (id, report) in reports.iter().filter(|(_, report)| has_news(report)) {
            say!("Cluster {id}\n");
            report.table(&identity.name, request.dry_run);
            say!("");
        }
        let be = if applies { "was" } else { "would be" };
        change.added.iter().for_each(|id| say!("Cluster {id} {be} added."));
        change.removed.iter().for_each(|id| say!("Cluster {id} {be} removed; its store is kept."));
        say!(
            "Unchanged: {}.",
            counted(reports.values().filter(|report| !has_news(report)).count(), "cluster")
        );
    }
    let Some((id, report)) = reports.iter().find(|(_, report)| report.failure().is_some()) else {
        return Ok(Outcome::Done);
    };
    errln!("quorate: in cluster {id}:");
    let others = reports.iter().any(|(other, report)| other != id && !report.applied.is_empty());
    let outcome = report.outcome()?;
    if others {
        errln!("quorate: other clusters were reloaded before it");
    }
    Ok(if others { Outcome::NotDone } else { outcome })
}
