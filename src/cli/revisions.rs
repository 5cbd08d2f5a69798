//! `quorate config apply`, `rollback`, `history` and `export`: the shared files as signed revisions.

use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use futures_util::future::join_all;
use quorate_client::node_changes::GOOD_FOR_MS;
use quorate_config as config;
use quorate_config::Identity;
use quorate_config::sources::{self, Texts};
use quorate_config::staleness::{self, Undone};
use quorate_model::plan::Approval;
use quorate_model::reload::{ReloadRequest, file_names};
use quorate_model::revision::{Revision, RevisionQuery};
use quorate_model::topology::Cluster;
use quorate_model::wording::joined;
use quorate_model::{Digest, NotDone, WallTime};
use quorate_os as os;
use quorate_os::errln;
use quorate_setup::FileSet;
use quorate_wire::Client;
use serde_json::json;

use crate::Outcome;
use crate::identity::{IdentityArguments, approval_key, refused};
use crate::output::{self, Format, say};
use crate::reload::report::{Report, ask};

/// The options of a command that makes a revision.
#[derive(Debug, Args)]
pub(super) struct Delivery {
    #[command(flatten)]
    pub(super) operator: IdentityArguments,
    /// Validate on every host, and show the diff and the back-test, without changing anything.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Reason to record in the audit log.
    #[arg(long, required_unless_present = "dry_run")]
    pub(super) reason: Option<String>,
    /// A sign-off written by `quorate sign`; repeat it for each approver.
    #[arg(long = "signature", value_name = "FILE")]
    pub(super) signatures: Vec<PathBuf>,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    pub(super) output: Option<Format>,
}

impl Delivery {
    /// The author's signature, and then the sign-offs.
    pub(super) fn signatures(
        &self,
        author: &Identity,
        digest: &Digest,
        reason: &str,
    ) -> Result<Vec<Approval>> {
        let expires = WallTime(os::wall().0 + GOOD_FOR_MS);
        let own = approval_key(author)?.approve(digest.clone(), &author.name, reason, expires);
        let mut all = vec![own.map_err(|why| eyre!(why))?];
        for file in &self.signatures {
            all.push(config::read_json(file)?);
        }
        Ok(all)
    }
}

/// How many revisions a directory is compared with.
const COMPARED_MAX: u64 = 200;

#[derive(Debug, thiserror::Error)]
#[error("no reachable host has revision {number}")]
struct Gap {
    number: u64,
    /// The revisions after it.
    found: Vec<Revision>,
}

/// A cluster's processes, with the plane first.
pub(super) struct Hosts {
    /// Those that have opted in, each with its revision.
    accepting: Vec<(String, Client, Revision)>,
    /// The others, each with its status and the reason.
    skipped: Vec<[String; 3]>,
    pub(super) newest: Revision,
}

impl Hosts {
    pub(super) async fn of(identity: &Identity) -> Result<Self> {
        let plane = Client::of(identity)?;
        Self::ask(
            [vec![("plane".to_owned(), plane.clone())], plane.agents(identity).await?].concat(),
        )
        .await
    }

    /// For reading, the agents in the identity will do.
    pub(super) async fn or_agents(identity: &Identity) -> Result<Self> {
        match Self::of(identity).await {
            Err(error) => {
                Self::ask(crate::reload::processes(identity)?.split_off(1)).await.map_err(|_| error)
            }
            found => found,
        }
    }

    async fn ask(all: Vec<(String, Client)>) -> Result<Self> {
        let answers =
            join_all(all.iter().map(|(_, client)| client.revision(RevisionQuery::Running))).await;
        let mut accepting = vec![];
        let mut skipped = vec![];
        let mut newest = None::<Revision>;
        for ((name, client), answer) in all.into_iter().zip(answers) {
            match answer {
                Ok(Some(own)) => {
                    accepting.push((name, client, own.clone()));
                    newest = newest.filter(|newest| newest.number >= own.number).or(Some(own));
                }
                // It puts the revisions in order, and records them.
                Ok(None) if name == "plane" => break,
                Err(error) if name == "plane" => return Err(error.into()),
                Ok(None) => skipped.push([
                    name,
                    "skipped".into(),
                    "has not opted in; edit its files, and reload".into(),
                ]),
                Err(error) => skipped.push([
                    name,
                    "unreachable".into(),
                    format!("checks the revision when it is back: {error}"),
                ]),
            }
        }
        let newest = newest.ok_or_else(|| {
            eyre!(
                "the plane has not opted in. Hint: set accept_revisions: true in plane.yaml and \
             each agent.yaml, and restart them"
            )
        })?;
        Ok(Self { accepting, skipped, newest })
    }

    /// The revisions from `first` on. Each is the one that its successor names, except for revision 0.
    async fn since(&self, first: u64) -> Result<Vec<Revision>, Gap> {
        let mut chain = Vec::from_iter((first <= self.newest.number).then(|| self.newest.clone()));
        'numbers: for number in (first..self.newest.number).rev() {
            for (_, client, _) in &self.accepting {
                let found = client.revision(RevisionQuery::Number(number)).await.ok().flatten();
                if let Some(found) =
                    found.filter(|found| number == 0 || found.digest() == chain[0].parent)
                {
                    chain.insert(0, found);
                    continue 'numbers;
                }
            }
            return Err(Gap { number, found: chain });
        }
        Ok(chain)
    }

    async fn get(&self, number: u64) -> Result<Revision> {
        let found = self.since(number).await?.into_iter().next();
        found.ok_or_else(|| {
            eyre!("there is no revision {number}; the newest is {}", self.newest.number)
        })
    }

    /// A dry run of a new revision, preceded by those that the plane has missed.
    async fn dry_run(&self, new: Revision) -> Result<ReloadRequest> {
        let revisions = [self.since(self.of_plane().saturating_add(1)).await?, vec![new]].concat();
        Ok(ReloadRequest { dry_run: true, revisions, ..ReloadRequest::default() })
    }

    /// Adds the signatures of the author and the approvers to the next revision.
    fn sign(&self, new: &mut Revision, author: &Identity, delivery: &Delivery) -> Result<()> {
        let users = config::revisions::allowlist_of(&self.newest)?;
        let lacks =
            users.revision_workflow().is_some_and(|own| delivery.signatures.len() < own.required);
        let mut reason = delivery.reason.clone().unwrap_or_default();
        reason.extend(lacks.then_some(quorate_access::revision::WITHOUT_APPROVERS));
        new.signatures = delivery.signatures(author, &new.digest(), &reason)?;
        Ok(())
    }

    /// Why a host would refuse a revision with these files now. `signers` has their signatures checked too.
    pub(super) async fn objection(
        &self,
        files: Texts,
        signers: Option<(&Identity, &Delivery)>,
    ) -> Result<Option<String>> {
        let (recipients, _) = self.recipients(&crate::enrol::cluster_of(&files)?);
        let mut new = self.newest.child(files, os::wall());
        if let Some((author, delivery)) = signers {
            self.sign(&mut new, author, delivery)?;
        }
        let request = self.dry_run(new).await?;
        let report = Report::of(recipients, &request).await;
        Ok(report.failure().map(|(name, failure)| format!("{name}: {}", failure.why)))
    }

    /// The number of the plane's revision.
    fn of_plane(&self) -> u64 {
        self.accepting.first().map_or(0, |(.., own)| own.number)
    }

    /// The processes that check and receive a revision with this `cluster.yaml`, and the rows of the
    /// others. An agent that has left the cluster or its revisions must not veto a change.
    fn recipients(&self, cluster: &Cluster) -> (Vec<(String, Client)>, Vec<[String; 3]>) {
        let mut recipients = vec![];
        let mut skipped = self.skipped.clone();
        for (name, client, own) in &self.accepting {
            match exclusion(name, own, &self.newest, cluster) {
                Some(why) => skipped.push([name.clone(), "skipped".into(), why]),
                None => recipients.push((name.clone(), client.clone())),
            }
        }
        (recipients, skipped)
    }
}

/// Why a process that runs `own` has no say in the revision after `newest`.
fn exclusion(name: &str, own: &Revision, newest: &Revision, cluster: &Cluster) -> Option<String> {
    if name == "plane" {
        None
    } else if cluster.node(&name.into()).is_none() {
        Some("is not in the new cluster.yaml".into())
    } else {
        (newest.number > 0 && own.digest() != newest.digest()).then(|| {
            format!(
                "runs revision {}, and fetches the newer ones; see `quorate status`",
                own.number
            )
        })
    }
}

pub(super) fn apply(directory: &Path, delivery: &Delivery) -> Result<Outcome> {
    let (cluster, files) = config::revisions::read_directory(directory)?;
    for name in ["notifications.yaml", "probes.yaml", "runbooks"]
        .into_iter()
        .filter(|name| directory.join(name).exists())
    {
        errln!("quorate: warning: {name} is not delivered; copy it to the planes, and reload");
    }
    let identity = delivery.operator.identity()?;
    let identity = identity.for_cluster(identity.cluster.clone().unwrap_or(cluster.cluster_id));
    let marker = directory.join(staleness::MARKER);
    crate::runtime()?.block_on(async {
        let hosts = Hosts::of(&identity).await?;
        let chain = hosts.since(hosts.newest.number.saturating_sub(COMPARED_MAX)).await;
        // A host that was added later lacks the first revisions.
        let chain = chain.unwrap_or_else(|gap| gap.found);
        let base = os::read_text(&marker).unwrap_or_default();
        if let Some(undone) = staleness::undone(&files, &base, &chain) {
            return Ok(refused(&NotDone::new("revision", out_of_date(directory, &undone))));
        }
        let outcome = deliver(&identity, hosts, files.clone(), delivery).await?;
        if !delivery.dry_run
            && let Ok(Hosts { newest, .. }) = Hosts::of(&identity).await
            && newest.files == files
        {
            // A directory that cannot be written is judged by its contents.
            let _ = std::fs::write(marker, staleness::marker_of(&newest));
        }
        Ok(outcome)
    })
}

fn out_of_date(directory: &Path, Undone { revision, path }: &Undone<'_>) -> String {
    let by = revision.signatures.first().map(|author| format!(" by {}", author.by));
    format!(
        "{0} is older than revision {1}{2}, and would undo it ({path}). Hint: move {0} aside, run \
         `quorate config export {0}`, and repeat your edit there",
        directory.display(),
        revision.number,
        by.unwrap_or_default()
    )
}

pub(super) fn roll_back(number: Option<u64>, delivery: &Delivery) -> Result<Outcome> {
    let identity = delivery.operator.identity()?;
    crate::runtime()?.block_on(async {
        let hosts = Hosts::of(&identity).await?;
        let number = number
            .or(hosts.newest.number.checked_sub(1))
            .ok_or_else(|| eyre!("there is no revision yet"))?;
        let files = hosts.get(number).await?.files;
        deliver(&identity, hosts, files, delivery).await
    })
}

pub(super) async fn deliver(
    identity: &Identity,
    hosts: Hosts,
    files: Texts,
    delivery: &Delivery,
) -> Result<Outcome> {
    let format = Format::or_default(delivery.output);
    let newest = &hosts.newest;
    if newest.number > 0 && files == newest.files && hosts.of_plane() == newest.number {
        match format {
            Format::Json => output::json(
                &json!({"revision": newest.number, "digest": newest.digest(), "applied": false}),
            ),
            Format::Table => {
                say!("These are the files of revision {}; nothing was changed.", newest.number)
            }
        }
        return Ok(Outcome::Done);
    }
    let declared = files.get("cluster.yaml").map_or("", |text| text);
    let (recipients, skipped) =
        hosts.recipients(&config::cluster::parse("cluster.yaml".as_ref(), declared)?);
    let mut new = newest.child(files, os::wall());
    let (number, digest) = (new.number, new.digest());
    let mut report = Report::of(recipients, &hosts.dry_run(new.clone()).await?).await;
    report.skipped = skipped;
    report.back_test(&Client::of(identity)?).await;
    if format == Format::Table {
        report.print_changes(true);
    }
    if delivery.reason.is_some() && !delivery.dry_run && report.failure().is_none() {
        hosts.sign(&mut new, identity, delivery)?;
        report.deliver(hosts.dry_run(new).await?).await;
    }
    let is_applied = !report.applied.is_empty();
    if format == Format::Json {
        let mut json = report.json();
        (json["revision"], json["digest"], json["applied"]) =
            (json!(number), json!(digest), json!(is_applied));
        output::json(&json);
    } else {
        report.print_results((&identity.name, "the same command"), delivery.dry_run);
        if is_applied {
            say!(
                "\nRevision {number} ({}) was accepted by {}.",
                digest.short(),
                report.applied.join(", ")
            );
        } else if delivery.dry_run {
            say!("\nDigest: {}", digest.as_str());
        }
    }
    report.outcome()
}

pub(super) fn history(
    operator: &IdentityArguments,
    limit: u64,
    format: Option<Format>,
) -> Result<Outcome> {
    let identity = operator.identity()?;
    let chain = crate::runtime()?.block_on(async {
        let hosts = Hosts::or_agents(&identity).await?;
        Ok::<_, color_eyre::Report>(hosts.since(hosts.newest.number.saturating_sub(limit)).await?)
    })?;
    let entries = chain.windows(2).rev().filter_map(|two| {
        let (author, approvers) = two[1].signatures.split_first()?;
        Some((
            &two[1],
            author,
            Vec::from_iter(approvers.iter().map(|given| &given.by)),
            sources::diff(&two[0].files, &two[1].files),
        ))
    });
    match Format::or_default(format) {
        Format::Json => {
            let entries = entries.map(|(revision, author, approvers, files)| {
                json!({
                    "number": revision.number, "digest": revision.digest(),
                    "parent": revision.parent, "made": revision.made.rfc3339(),
                    "author": author.by, "reason": author.reason,
                    "signed_off_by": approvers, "files": files,
                })
            });
            output::json(&Vec::from_iter(entries));
        }
        Format::Table if chain.len() < 2 => {
            say!("There is no revision; every host runs its own files.")
        }
        Format::Table => output::table(
            ["REVISION", "MADE", "SIGNED BY", "FILES", "REASON"],
            entries.map(|(revision, author, approvers, files)| {
                let signers = joined([&author.by].into_iter().chain(approvers), ", ");
                [
                    revision.number.to_string(),
                    revision.made.seconds(),
                    signers,
                    file_names(&files),
                    author.reason.clone(),
                ]
            }),
        ),
    }
    Ok(Outcome::Done)
}

pub(super) fn export(
    operator: &IdentityArguments,
    directory: &Path,
    number: Option<u64>,
) -> Result<Outcome> {
    let identity = operator.identity()?;
    let revision = crate::runtime()?.block_on(async {
        let hosts = Hosts::or_agents(&identity).await?;
        hosts.get(number.unwrap_or(hosts.newest.number)).await
    })?;
    let mut files = FileSet::default();
    files.add(staleness::MARKER.into(), staleness::marker_of(&revision));
    // No other name may choose a path on this machine.
    for (name, text) in Revision::base(revision.cluster, revision.files).files {
        files.add(name.into(), &*text);
    }
    files.write(directory)?;
    say!("Wrote revision {} to {}.", revision.number, directory.display());
    Ok(Outcome::Done)
}

/// Shows a revision that waits for its sign-off. Returns its digest, and until when to sign it.
pub(super) async fn show_proposed(identity: &Identity, start: &str) -> Option<(Digest, WallTime)> {
    let plane = Client::of(identity).ok()?;
    let new = plane.revision(RevisionQuery::Proposed(start.into())).await.ok()??;
    let hosts = Hosts::of(identity).await.ok()?;
    // The diff is computed here, from the parent that the signature covers.
    let digest = Some(new.digest()).filter(|digest| {
        digest.as_str().starts_with(start) && new.parent == hosts.newest.digest()
    })?;
    let needed = ask(&plane, hosts.dry_run(new.clone()).await.ok()?).await.ok()?.sign_off?;
    errln!("Revision {} of {}", new.number, output::text(new.cluster.as_str()));
    for file in sources::diff(&hosts.newest.files, &new.files) {
        errln!("{}\n{}", output::text(&file.file), output::lines(&file.diff));
    }
    Some((digest, os::wall() + needed.timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stranded_or_removed_agent_has_no_veto() {
        let text = "{cluster_id: c, name: C, regions: [r], \
            nodes: [{node_id: db1, hostname: h, role: primary, region: r}]}";
        let cluster = config::cluster::parse("cluster.yaml".as_ref(), text).unwrap();
        let base = Revision::base("c".into(), Texts::new());
        let first = base.child(Texts::new(), WallTime(0));
        let is_asked = |name, own| exclusion(name, own, &first, &cluster).is_none();
        assert!(is_asked("db1", &first) && is_asked("plane", &base));
        assert!(!is_asked("db1", &base) && !is_asked("db2", &first));
    }
}
