//! Whether changed configuration files may replace those that a process is running with. Planes and
//! agents make the same checks, each against its own running allowlist.

use std::collections::BTreeMap;

use quorate_config as config;
use quorate_config::Allowlist;
use quorate_config::allowlist::Permission;
use quorate_config::revisions::allowlist_of;
use quorate_config::sources::{self, Sources};
use quorate_model::digest::digest_of;
use quorate_model::permission::Privilege;
use quorate_model::plan::Approval;
use quorate_model::reload::{AppliedChange, Change, ReloadRequest, SIGHUP, SignOff};
use quorate_model::revision::Revision;
use quorate_model::text::{TEXT_MAX, counted};
use quorate_model::topology::{Cluster, Policy};
use quorate_model::{NotDone, Span, WallTime};

use crate::revision::{self, Receiver, Source};
use crate::workflow;

/// The files that every process reloads. The `policy_change` workflow covers them, and they include
/// those that define it.
const SHARED: [&str; 3] = ["policy.yaml", "allowlist.yaml", "rbac.yaml"];
/// Reloaded and covered too, unless one of its changed keys needs a restart.
const CLUSTER: &str = "cluster.yaml";
/// How far the signer's clock may be ahead.
pub(super) const CLOCK_SKEW: Span = Span::secs(60);

/// The parts of a configuration that planes and agents have in common.
#[derive(Clone, Copy, Debug)]
pub struct Files<'a> {
    /// The declared topology.
    pub cluster: &'a Cluster,
    /// The failover policy.
    pub policy: &'a Policy,
    /// Identities, roles and workflows.
    pub allowlist: &'a Allowlist,
    /// The texts that they were read from.
    pub sources: &'a Sources,
}

/// The refusal of files that have an error.
pub fn invalid(why: impl std::fmt::Display) -> NotDone {
    NotDone::new("configuration", why.to_string())
}

/// Describes the change from `running` to `new`.
///
/// # Errors
/// If the new files are valid one by one, but would break the running cluster.
pub fn review(running: Files<'_>, new: Files<'_>) -> Result<Change, NotDone> {
    review_revisions(running, new, &[], Source::User)
}

/// Like [`review`], for files that may be the last of a chain of revisions.
pub fn review_revisions(
    running: Files<'_>,
    new: Files<'_>,
    chain: &[Revision],
    source: Source,
) -> Result<Change, NotDone> {
    let (before, after) = (running.sources.texts(), new.sources.texts());
    // Otherwise what was parsed may not be the text that is recorded and signed.
    if let Some(path) = new.sources.changed().first() {
        return Err(invalid(format!("{path} changed while it was being read")));
    }
    let restart_keys = running.cluster.restart_keys(new.cluster);
    // If cluster.yaml waits for a restart, the policy has to fit the running cluster too.
    let cluster = if restart_keys.is_empty() { new.cluster } else { running.cluster };
    let text = after.get("policy.yaml").map_or("", |text| text);
    let policy =
        config::policy::parse(new.sources.path("policy.yaml"), text, cluster).map_err(invalid)?;
    let nodes = running.cluster.nodes.iter().map(|node| (node.node_id.as_str(), Permission::Node));
    // A node that an accepted revision has dropped is gone, even if this process has not restarted since.
    let accepted = chain.iter().nth_back(usize::from(source == Source::User));
    let accepted = accepted.map(allowlist_of).transpose().map_err(invalid)?;
    let dropped = nodes.chain([("plane", Permission::Plane)]).find(|(name, role)| {
        accepted.as_ref().unwrap_or(running.allowlist).allows(name, &[*role])
            && !new.allowlist.allows(name, &[*role])
    });
    if let Some((name, _)) = dropped {
        let path = new.sources.path("allowlist.yaml").display();
        return Err(invalid(format!(
            "{path}: {name} is part of the cluster, and would no longer be allowed to connect. \
             Hint: to retire a node, run `quorate node remove`, and first delete it from \
             cluster.yaml alone"
        )));
    }
    let (later, files): (Vec<_>, Vec<_>) =
        sources::diff(before, after).into_iter().partition(|change| match change.file.as_str() {
            CLUSTER => !restart_keys.is_empty(),
            file => sources::is_read_at_start(file),
        });
    let changes_cluster = files.iter().any(|change| change.file == CLUSTER);
    let names = Vec::from_iter(SHARED.into_iter().chain(changes_cluster.then_some(CLUSTER)));
    let covered = || files.iter().filter(|change| names.contains(&change.file.as_str()));
    let workflow =
        running.allowlist.rbac().policy_change.as_ref().filter(|_| covered().count() > 0);
    if let Some(long) = workflow.and(covered().find(|change| change.truncated)) {
        let file = &long.file;
        return Err(invalid(format!(
            "the diff of {file} is too long to be shown for a sign-off; split the change"
        )));
    }
    let sign_off = workflow.map(|workflow| {
        let texts = Vec::from_iter(names.iter().map(|name| (before.get(*name), after.get(*name))));
        SignOff {
            digest: digest_of(&("configuration change", &running.cluster.cluster_id, texts)),
            required: workflow.required,
            eligible: running.allowlist.signers(&workflow.roles).map(str::to_owned).collect(),
            timeout: workflow.timeout,
        }
    });
    let mut shared =
        BTreeMap::from(SHARED.map(|name| (name.to_owned(), digest_of(&after.get(name)))));
    // Comments in a policy make no difference.
    shared.insert("policy.yaml".into(), digest_of(&policy));
    shared
        .insert(CLUSTER.into(), digest_of(&config::drift::settings(after).sections.get("cluster")));
    let reloaders =
        new.allowlist.users().filter(|user| new.allowlist.may(user, Privilege::ConfigurePolicy));
    Ok(Change {
        shared,
        reloaders: reloaders.map(str::to_owned).collect(),
        files,
        needs_restart: later
            .into_iter()
            .map(|change| change.file)
            .filter(|file| !sources::is_same(file, before.get(file), after.get(file)))
            .collect(),
        restart_keys,
        contents: digest_of(after),
        sign_off,
        policy: (policy != *running.policy).then_some(policy),
    })
}

/// Checks a request to apply `change`. The result is `None` if there is nothing to apply.
///
/// # Errors
/// If the files are not those that the author saw, or a reason or a sign-off is missing.
pub(crate) fn authorize(
    change: &Change,
    (author, request): (&str, &ReloadRequest),
    running: &Allowlist,
    wall: WallTime,
) -> Result<Option<AppliedChange>, NotDone> {
    if request.dry_run || change.files.is_empty() {
        return Ok(None);
    }
    if request.reason.trim().is_empty() {
        return Err(NotDone::new("input", "a reason is required"));
    }
    if request.impact.iter().chain([&request.reason]).any(|text| text.chars().count() > TEXT_MAX) {
        return Err(NotDone::new("input", format!("a text is limited to {TEXT_MAX} characters")));
    }
    if request.expect.as_ref().is_some_and(|expected| *expected != change.contents) {
        return Err(invalid("the files changed again after they were checked"));
    }
    if author != SIGHUP && !change.reloaders.iter().any(|user| user == author) {
        return Err(invalid(format!(
            "{author} would lose the permission to reload, and could not undo the change. Hint: if \
             that is intended, let another user reload"
        )));
    }
    let mut counting = vec![];
    if let Some((needed, workflow)) =
        change.sign_off.as_ref().zip(running.rbac().policy_change.as_ref())
    {
        let latest = wall + workflow.timeout + CLOCK_SKEW;
        let given = request.signatures.iter().filter(|signature| signature.expires <= latest);
        counting = workflow::counting(given, &needed.digest, workflow, &[author], running, wall);
        if counting.len() < workflow.required {
            return Err(NotDone::new("approval", missing(needed, author, counting.len())));
        }
    }
    Ok(Some(AppliedChange {
        at: wall,
        author: author.to_owned(),
        reason: request.reason.clone(),
        impact: request.impact.clone(),
        sign_off: counting.into_iter().cloned().collect(),
        files: change.files.clone(),
        revision: None,
    }))
}

/// Decides on a reload of the host's own files, or on revisions.
pub fn decide(
    change: &mut Change,
    (running, new): (Files<'_>, Files<'_>),
    (who, request): (&str, &ReloadRequest),
    receiver: Receiver<'_>,
) -> Result<Option<AppliedChange>, NotDone> {
    if !request.revisions.is_empty() {
        return revision::authorize(change, (running, new), request, receiver);
    }
    if let Some((path, revision)) = new.sources.overridden().next().zip(new.sources.revision()) {
        return Err(invalid(format!(
            "{} was edited, but revision {} takes its place. Hint: make the change with `quorate config \
             apply`, or replace the file with that of `quorate config export`",
            path.display(),
            revision.number
        )));
    }
    authorize(change, (who, request), running.allowlist, receiver.wall)
}

/// Refuses a sign-off that has applied a change before. Otherwise an edit that was signed, applied and
/// undone could be applied again until its signature expires.
pub fn check_unused<'a>(
    applied: &AppliedChange,
    used: impl IntoIterator<Item = &'a Approval>,
) -> Result<(), NotDone> {
    match used.into_iter().find(|used| {
        applied.sign_off.iter().any(|given| given.signature.eq_ignore_ascii_case(&used.signature))
    }) {
        Some(used) => Err(NotDone::new(
            "approval",
            format!("this sign-off of {} was used before; ask for a new one", used.by),
        )),
        None => Ok(()),
    }
}

/// Says how to get the sign-off.
pub(crate) fn missing(needed: &SignOff, author: &str, given: usize) -> String {
    missing_for("`quorate reload`", needed, author, given)
}

pub fn missing_for(command: &str, needed: &SignOff, author: &str, given: usize) -> String {
    let others: Vec<&str> =
        needed.eligible.iter().map(String::as_str).filter(|name| *name != author).collect();
    let hint = match others.as_slice() {
        [] => "another user has to reload it, because the author cannot sign it off".into(),
        names => format!(
            "ask {} to run `quorate sign {} --reason TEXT > FILE`, then pass `--signature FILE` to \
             {command}. If they cannot, see \"An approver has left\" in docs/respond/recovery.md",
            names.join(" or "),
            needed.digest.short()
        ),
    };
    let required = counted(needed.required, "valid signature");
    format!("change {} needs {required} and has {given}. Hint: {hint}", needed.digest.short())
}

#[cfg(test)]
#[path = "reload_tests.rs"]
mod tests;
