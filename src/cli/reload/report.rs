//! Asks each process to check or apply a change, and prints the results.

use std::path::Path;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_access::reload::missing_for;
use quorate_client::history;
use quorate_config::Identity;
use quorate_config::problem::nearest;
use quorate_engine::journal;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::reload::{Change, FileChange, ReloadRequest};
use quorate_model::text::{TEXT_MAX, counted};
use quorate_model::topology::Policy;
use quorate_os::errln;
use quorate_wire::Client;
use serde_json::json;

use super::{Arguments, processes};
use crate::output::{self, say};
use crate::{Outcome, replay};

/// Simulation runs for each kind of failure and each policy.
const RUNS: u64 = 20;

/// How many of the most recent incidents are replayed.
const INCIDENTS_MAX: usize = 3;

/// Why a process did not reload.
pub(crate) struct Failure {
    pub(crate) why: String,
    /// `None` if it was not reached.
    outcome: Option<Outcome>,
}

type Results = Vec<(String, Result<Change, Failure>)>;

pub(crate) async fn ask(client: &Client, request: ReloadRequest) -> Result<Change, Failure> {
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
        let id = &incident.id;
        let text = history::journal(plane, &incident.id).await.unwrap_or_default();
        let entries = journal::parse(Path::new(id), &text).unwrap_or_default();
        let [old, new] = [&running.policy, policy]
            .map(|p| journal::replay(&entries, quorate_wire::program(), Some(p)));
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
pub(crate) struct Report {
    processes: Vec<(String, Client)>,
    results: Results,
    back_test: Vec<String>,
    /// The processes that have applied their change.
    pub(crate) applied: Vec<String>,
    /// The processes that a revision does not reach now, each with its status and the reason.
    pub(crate) skipped: Vec<[String; 3]>,
}

impl Report {
    /// The results of a dry run.
    pub(crate) async fn of(processes: Vec<(String, Client)>, request: &ReloadRequest) -> Self {
        let mut results = vec![];
        for (name, client) in &processes {
            results.push((
                name.clone(),
                ask(client, ReloadRequest { dry_run: true, ..request.clone() }).await,
            ));
        }
        Self { processes, results, ..Self::default() }
    }

    /// Validates one cluster's files on all its hosts.
    pub(super) async fn check(identity: &Identity, arguments: &Arguments) -> Result<Self> {
        let (plane, identity) =
            (Client::of(identity)?, Client::with_current_agents(identity).await?);
        let mut processes = processes(&identity)?;
        select(&mut processes, &arguments.only)?;
        let mut report = Self::of(processes, &ReloadRequest::default()).await;
        if arguments.only.is_empty() {
            report.add_unlisted_agents(&plane).await;
        }
        report.compare_copies(arguments.allow_differences);
        report.back_test(&plane).await;
        Ok(report)
    }

    pub(crate) async fn back_test(&mut self, plane: &Client) {
        let policy = self.changes().find_map(|(_, change)| change.policy.clone());
        if let Some(policy) = policy.filter(|_| self.failure().is_none()) {
            let tested = back_test(plane, &policy).await;
            self.back_test = tested.unwrap_or_else(|why| vec![format!("not run: {why}")]);
        }
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = (&String, &Change)> {
        self.results.iter().filter_map(|(name, result)| Some((name, result.as_ref().ok()?)))
    }

    pub(crate) fn failure(&self) -> Option<(&String, &Failure)> {
        self.results.iter().find_map(|(name, result)| Some((name, result.as_ref().err()?)))
    }

    /// An agent that the identity does not list would silently keep its old files.
    async fn add_unlisted_agents(&mut self, plane: &Client) {
        let Ok(CallReply::View(view)) = plane.call(&CallRequest::View).await else { return };
        if view.supervisor.is_some() {
            return;
        }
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
        let first = first.clone();
        let reference = reference.shared.clone();
        let changed = self.changes().flat_map(|(_, change)| &change.files);
        let changed: Vec<String> = changed.map(|change| change.file.clone()).collect();
        for (name, result) in &mut self.results {
            let own = result.as_ref().map(|change| change.shared.clone()).unwrap_or_default();
            for (file, _) in own
                .iter()
                .filter(|(file, digest)| reference.get(*file).is_some_and(|first| first != *digest))
            {
                let why = format!("its {file} differs from that of {first}");
                if allowed || !changed.contains(file) {
                    errln!("quorate: warning: {name}: {why}");
                } else {
                    let why =
                        format!("{why}; copy the file to every host, or pass --allow-differences");
                    *result = Err(Failure { why, outcome: Some(Outcome::Refused) });
                }
            }
        }
    }

    /// Stops at the first failure. The plane is first, so its refusal changes nothing anywhere.
    pub(crate) async fn apply(&mut self, request: &ReloadRequest) {
        if request.dry_run {
            return;
        }
        let request = ReloadRequest { impact: self.impact(), ..request.clone() };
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

    /// Has every process check the signatures of a revision, and then accept it. Once the plane has, a
    /// failure does not stop the others: they would fetch it anyway.
    pub(crate) async fn deliver(&mut self, signed: ReloadRequest) {
        self.results = Self::of(self.processes.clone(), &signed).await.results;
        if self.failure().is_some() {
            return;
        }
        let request = ReloadRequest { dry_run: false, impact: self.impact(), ..signed };
        for ((name, client), (_, result)) in self.processes.iter().zip(&mut self.results) {
            match ask(client, request.clone()).await {
                Ok(_) => self.applied.push(name.clone()),
                Err(failure) => *result = Err(failure),
            }
            if self.applied.is_empty() {
                return;
            }
        }
    }

    fn impact(&self) -> Option<String> {
        (!self.back_test.is_empty())
            .then(|| self.back_test.join(". ").chars().take(TEXT_MAX).collect())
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

    pub(crate) fn json(&self) -> serde_json::Value {
        let processes = self.results.iter().map(|(name, result)| {
            let (change, error) = (result.as_ref().ok(), result.as_ref().err().map(|e| &e.why));
            json!({"name": name, "status": self.status(name, result), "change": change, "error": error})
        });
        let skipped = self.skipped.iter().map(|[name, status, why]| {
            json!({
                "name": name, "status": status, "change": null, "error": why,
            })
        });
        json!({"processes": processes.chain(skipped).collect::<Vec<_>>(), "back_test": self.back_test})
    }

    pub(crate) fn table(&self, author: &str, dry_run: bool) {
        self.print_changes(false);
        self.print_results((author, "`quorate reload`"), dry_run);
    }

    pub(crate) fn print_changes(&self, is_revision: bool) {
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
        if let Some((_, change)) = self.changes().find(|(_, change)| !change.applies_cluster()) {
            if is_revision && quorate_model::topology::are_node_keys(&change.restart_keys) {
                return say!(
                    "The plane and the agents restart themselves for the new list of nodes. No server restarts.\n"
                );
            }
            let keys = change.restart_keys.join(", ");
            say!(
                "Nothing in cluster.yaml takes effect until the plane and the agents are \
                 restarted, because of: {keys}\n"
            );
        }
    }

    pub(crate) fn print_results(&self, (author, command): (&str, &str), dry_run: bool) {
        let row = |(name, result): &(String, Result<Change, Failure>)| {
            let detail =
                result.as_ref().map_or_else(|failure| failure.why.clone(), Change::summary);
            [name.clone(), self.status(name, result).to_owned(), detail]
        };
        output::table(
            ["PROCESS", "STATUS", "DETAIL"],
            self.results.iter().map(row).chain(self.skipped.clone()),
        );
        if dry_run {
            let mut needed: Vec<_> =
                self.changes().filter_map(|(_, c)| c.sign_off.as_ref()).collect();
            needed.dedup();
            needed
                .into_iter()
                .for_each(|needed| say!("\nSign-off: {}", missing_for(command, needed, author, 0)));
            say!("\nDry run: nothing was changed.");
        }
    }

    pub(crate) fn outcome(&self) -> Result<Outcome> {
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
        errln!("quorate: {why}. {then}");
        Ok(outcome)
    }
}
