//! `quorate reload`: checks the files of the plane and of every agent, and applies them if all are
//! valid.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use serde_json::json;

use super::identity::{IdentityArguments, refused};
use super::output::{self, Format, say};
use super::{Outcome, clusters, replay};
use crate::access::reload::missing;
use crate::config::problem::nearest;
use crate::config::{self, Identity};
use crate::engine::journal;
use crate::model::NotDone;
use crate::model::fleet::ClustersChange;
use crate::model::plan::Approval;
use crate::model::reload::{Change, FileChange, ReloadRequest};
use crate::model::text::{TEXT_MAX, counted};
use crate::model::topology::Policy;
use crate::wire::Client;
use crate::wire::message::{CallReply, CallRequest};

/// Simulation runs for each kind of failure and each policy.
const RUNS: u64 = 20;
/// How many of the most recent incidents are replayed.
const INCIDENTS_MAX: usize = 3;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    person: IdentityArguments,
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

/// Why a process did not reload.
pub(super) struct Failure {
    why: String,
    /// `None` if it was not reached.
    outcome: Option<Outcome>,
}

type Results = Vec<(String, Result<Change, Failure>)>;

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

async fn ask(client: &Client, request: ReloadRequest) -> Result<Change, Failure> {
    let changes = !request.dry_run;
    let (why, outcome) = match client.call(&CallRequest::Reload(request)).await {
        Ok(CallReply::Reloaded(change)) => return Ok(*change),
        Ok(CallReply::Refused(refusal)) => (refusal.to_string(), Some(Outcome::Refused)),
        Ok(_) => ("unexpected reply".into(), None),
        Err(error) if error.not_allowed => (error.to_string(), Some(Outcome::Refused)),
        Err(error) => {
            (error.to_string(), (changes && error.outcome_unknown).then_some(Outcome::Unknown))
        }
    };
    Err(Failure { why, outcome })
}

pub(super) async fn dry_run(processes: &[(String, Client)]) -> Results {
    let mut results = vec![];
    for (name, client) in processes {
        let request = ReloadRequest { dry_run: true, ..ReloadRequest::default() };
        results.push((name.clone(), ask(client, request).await));
    }
    results
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.person.identity()?;
    let signatures = arguments.signatures.iter().map(|file| config::read_json(file));
    let signatures: Vec<Approval> = signatures.collect::<Result<_, _>>()?;
    let request = ReloadRequest {
        dry_run: arguments.dry_run,
        reason: arguments.reason.clone().unwrap_or_default(),
        signatures,
        ..ReloadRequest::default()
    };
    super::runtime()?.block_on(async {
        let view = Client::of(&identity)?.call(&CallRequest::View).await;
        let named = identity.cluster.is_some();
        // A directory may have only one cluster so far. An older plane cannot read the request.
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
eprintln!(
"quorate: warning: the files of other clusters have changed too, and this reload leaves them out: {}. \
                 Hint: reload without --cluster, and without cluster in identity.yaml",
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
    eprintln!("quorate: in cluster {id}:");
    let others = reports.iter().any(|(other, report)| other != id && !report.applied.is_empty());
    let outcome = report.outcome()?;
    if others {
        eprintln!("quorate: other clusters were reloaded before it");
    }
    Ok(if others { Outcome::NotDone } else { outcome })
}

fn select(processes: &mut Vec<(String, Client)>, only: &[String]) -> Result<()> {
    let names = || processes.iter().map(|(name, _)| name.as_str());
    if let Some(unknown) = only.iter().find(|name| !names().any(|known| known == *name)) {
        let hint = nearest(unknown, names()).map(|name| format!(" Did you mean {name}?"));
        return Err(eyre!("identity.yaml lists no agent {unknown:?}.{}", hint.unwrap_or_default()));
    }
    processes.retain(|(name, _)| only.is_empty() || only.contains(name));
    Ok(())
}

/// Compares the two policies on the recorded incidents, and on simulated failures of the primary.
async fn back_test(plane: &Client, policy: &Policy) -> Result<Vec<String>> {
    let (CallReply::View(view), CallReply::Configuration(running)) =
        (plane.call(&CallRequest::View).await?, plane.call(&CallRequest::Configuration).await?)
    else {
        return Err(eyre!("unexpected reply"));
    };
    let mut lines = vec![];
    if view.primary.is_some() {
        for (which, policy) in [("running", &running.policy), ("new", policy)] {
            let result = replay::simulated(&running.cluster, &view, policy, RUNS);
            lines.push(format!("{which} policy, simulated: {result}"));
        }
    } else {
        lines.push("not simulated, because the plane sees no primary".into());
    }
    for incident in view.incidents.recent.iter().take(INCIDENTS_MAX) {
        let (id, text) = (&incident.id, plane.journal(&incident.id).await.unwrap_or_default());
        let entries = journal::parse(Path::new(id), &text).unwrap_or_default();
        let [old, new] = [&running.policy, policy].map(|p| journal::replay(&entries, Some(p)));
        let differing =
            journal::compare(&old, &new).iter().filter(|d| d.recorded != d.other).count();
        lines.push(match differing {
            _ if old.inputs == 0 => format!("{id} has no journal to replay"),
            0 => format!("{id}, replayed: no difference"),
            _ => format!(
                "{id}, replayed: {} changed; running policy: {}; new policy: {}",
                counted(differing, "event"),
                replay::plans(&old.records),
                replay::plans(&new.records)
            ),
        });
    }
    if view.incidents.recent.is_empty() {
        lines.push("there is no recorded incident to replay".into());
    }
    Ok(lines)
}

#[derive(Default)]
struct Report {
    processes: Vec<(String, Client)>,
    results: Results,
    back_test: Vec<String>,
    /// The processes that have applied their change.
    applied: Vec<String>,
}

impl Report {
    /// Validates one cluster's files on all its hosts.
    async fn check(identity: &Identity, arguments: &Arguments) -> Result<Self> {
        let (plane, mut identity) = (Client::of(identity)?, identity.clone());
        if identity.agents.is_empty()
            && let Ok(CallReply::Configuration(running)) =
                plane.call(&CallRequest::Configuration).await
        {
            identity.agents = running
                .cluster
                .nodes
                .into_iter()
                .map(|node| (node.node_id, node.agent_address))
                .collect();
        }
        let mut processes = processes(&identity)?;
        select(&mut processes, &arguments.only)?;
        let mut report = Self { results: dry_run(&processes).await, processes, ..Self::default() };
        if arguments.only.is_empty() {
            report.add_unlisted_agents(&plane).await;
        }
        report.compare_copies(arguments.allow_differences);
        let policy = report.changes().find_map(|(_, change)| change.policy.clone());
        if let Some(policy) = policy.filter(|_| report.failure().is_none()) {
            let tested = back_test(&plane, &policy).await;
            report.back_test = tested.unwrap_or_else(|why| vec![format!("not run: {why}")]);
        }
        Ok(report)
    }

    fn changes(&self) -> impl Iterator<Item = (&String, &Change)> {
        self.results.iter().filter_map(|(name, result)| Some((name, result.as_ref().ok()?)))
    }

    fn failure(&self) -> Option<(&String, &Failure)> {
        self.results.iter().find_map(|(name, result)| Some((name, result.as_ref().err()?)))
    }

    /// An agent that the identity does not list would silently keep its old files.
    async fn add_unlisted_agents(&mut self, plane: &Client) {
        let Ok(CallReply::View(view)) = plane.call(&CallRequest::View).await else { return };
        for node in view.nodes.iter().map(|node| node.node.to_string()) {
            if !self.results.iter().any(|(name, _)| *name == node) {
                let why = "its address is not under agents in your identity.yaml".into();
                self.results.push((node, Err(Failure { why, outcome: None })));
            }
        }
    }

    /// An agent with another policy than the plane's may refuse its failovers. A difference in a file
    /// that this reload does not change is only a warning.
    fn compare_copies(&mut self, allowed: bool) {
        let Some((first, reference)) = self.changes().next() else { return };
        let (first, reference) = (first.clone(), reference.shared.clone());
        let changed = self.changes().flat_map(|(_, change)| &change.files);
        let changed: Vec<String> = changed.map(|change| change.file.clone()).collect();
        for (name, result) in &mut self.results {
            let own = result.as_ref().map(|change| change.shared.clone()).unwrap_or_default();
            for (file, _) in
                own.iter().filter(|(file, digest)| reference.get(*file) != Some(digest))
            {
                let why = format!("its {file} differs from that of {first}");
                if allowed || !changed.contains(file) {
                    eprintln!("quorate: warning: {name}: {why}");
                } else {
                    let why =
                        format!("{why}; copy the file to every host, or pass --allow-differences");
                    *result = Err(Failure { why, outcome: Some(Outcome::Refused) });
                }
            }
        }
    }

    /// Stops at the first failure. The plane is first, so its refusal changes nothing anywhere.
    async fn apply(&mut self, request: &ReloadRequest) {
        if request.dry_run {
            return;
        }
        let impact = (!self.back_test.is_empty())
            .then(|| self.back_test.join(". ").chars().take(TEXT_MAX).collect());
        let request = ReloadRequest { impact, ..request.clone() };
        for ((name, client), (_, result)) in self.processes.iter().zip(&mut self.results) {
            let Some(change) = result.as_ref().ok().filter(|c| !c.files.is_empty()) else {
                continue;
            };
            let expect = Some(change.contents.clone());
            *result = ask(client, ReloadRequest { expect, ..request.clone() }).await;
            if result.is_err() {
                return;
            }
            self.applied.push(name.clone());
        }
    }

    fn status(&self, name: &String, result: &Result<Change, Failure>) -> &'static str {
        match result {
            Err(Failure { outcome: Some(Outcome::Unknown), .. }) => "unknown",
            Err(_) => "failed",
            Ok(change) if change.files.is_empty() => "unchanged",
            Ok(_) if self.applied.contains(name) => "reloaded",
            Ok(_) => "pending",
        }
    }

    fn json(&self) -> serde_json::Value {
        let processes = self.results.iter().map(|(name, result)| {
            let (change, error) = (result.as_ref().ok(), result.as_ref().err().map(|e| &e.why));
            json!({"name": name, "status": self.status(name, result), "change": change, "error": error})
        });
        json!({"processes": processes.collect::<Vec<_>>(), "back_test": self.back_test})
    }

    fn table(&self, author: &str, dry_run: bool) {
        let mut shown: Vec<&FileChange> = vec![];
        for file in self.changes().flat_map(|(_, change)| &change.files) {
            if !shown.contains(&file) {
                let having = self.changes().filter(|(_, change)| change.files.contains(file));
                let names: Vec<&str> = having.map(|(name, _)| name.as_str()).collect();
                say!("{} on {}\n{}", file.file, names.join(", "), output::lines(&file.diff));
                shown.push(file);
            }
        }
        if !self.back_test.is_empty() {
            say!("Back-test:\n  {}\n", self.back_test.join("\n  "));
        }
        let row = |(name, result): &(String, Result<Change, Failure>)| {
            let detail =
                result.as_ref().map_or_else(|failure| failure.why.clone(), Change::summary);
            [name.clone(), self.status(name, result).to_owned(), detail]
        };
        output::table(["PROCESS", "STATUS", "DETAIL"], self.results.iter().map(row));
        if dry_run {
            let mut needed: Vec<_> =
                self.changes().filter_map(|(_, c)| c.sign_off.as_ref()).collect();
            needed.dedup();
            needed
                .into_iter()
                .for_each(|needed| say!("\nSign-off: {}", missing(needed, author, 0)));
            say!("\nDry run: nothing was changed.");
        }
    }

    fn outcome(&self) -> Result<Outcome> {
        let Some((name, failure)) = self.failure() else { return Ok(Outcome::Done) };
        let why = format!("{name}: {}", output::text(&failure.why));
        let (then, outcome) = match (failure.outcome, self.applied.as_slice()) {
            (Some(Outcome::Unknown), _) => ("Check with --dry-run".into(), Outcome::Unknown),
            (Some(outcome), []) => ("Nothing was changed".into(), outcome),
            (None, []) => {
                return Err(eyre!("{why}. Nothing was changed. Hint: name the others with --only"));
            }
            (_, done) => (format!("Only {} reloaded", done.join(", ")), Outcome::NotDone),
        };
        eprintln!("quorate: {why}. {then}");
        Ok(outcome)
    }
}
