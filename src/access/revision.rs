//! Whether a process may accept revisions. It trusts only the users and roles that it already has, and
//! its own `agent.yaml`.
//!
//! Releases up to 0.6.0 asked for a sign-off only under `policy_change`. Nothing in a revision proves that it
//! is that old, so one without today's sign-off is taken only from hosts that have accepted it, and only until
//! the agent has once been up to date with all its peers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_config::revisions::{Allowed, allowlist_of, check_deliverable};
use quorate_config::{Allowlist, sources};
use quorate_model::permission::Privilege;
use quorate_model::plan::Approval;
use quorate_model::reload::{AppliedChange, Change, ReloadRequest, SignOff};
use quorate_model::revision::{FILES, Revision, VERSION};
use quorate_model::route::{Login, Method};
use quorate_model::text::TEXT_MAX;
use quorate_model::topology::Cluster;
use quorate_model::{Digest, NodeId, NotDone, WallTime};

use crate::reload::{CLOCK_SKEW, Files, invalid, missing_for};
use crate::{check_signature, check_signers, workflow};

/// The end of the author's reason in a revision that each host's administrator has to sign off. Being
/// signed, it tells such a revision from an old one.
pub const WITHOUT_APPROVERS: &str = " (without the approvers' sign-off)";

/// The process that decides.
#[derive(Clone, Copy)]
pub struct Receiver<'a> {
    /// `None` for a plane.
    pub node: Option<&'a NodeId>,
    pub wall: WallTime,
    pub source: Source,
}

/// Where revisions come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A user delivers them, and the last one is new.
    User,
    /// Another process has accepted them earlier, so their signatures may have expired.
    Host,
    /// Two other processes have, or the only one.
    Hosts,
}

fn refused(why: String) -> NotDone {
    NotDone::new("revision", why)
}

/// The users who may sign a revision off as a plan's executor would, if its author is one of the approvers.
/// A workflow for plans may have no approver to spare.
fn executors(users: &Allowlist) -> impl Iterator<Item = &str> {
    let is_for_plans = users.rbac().policy_change.is_none();
    users.users().filter(move |user| {
        is_for_plans && users.may_execute_approved(user) && users.approval_key(user).is_some()
    })
}

pub fn sign_off(digest: Digest, users: &Allowlist) -> Option<SignOff> {
    let workflow = users.revision_workflow()?;
    let mut eligible = Vec::from_iter(users.signers(&workflow.roles));
    if eligible.len() <= workflow.required {
        eligible.extend(executors(users).filter(|user| !users.has_role(user, &workflow.roles)));
    }
    Some(SignOff {
        digest,
        required: workflow.required,
        eligible: eligible.into_iter().map(str::to_owned).collect(),
        timeout: workflow.timeout,
    })
}

fn author<'a>(
    revision: &'a Revision,
    users: &Allowlist,
    now: Option<WallTime>,
) -> Result<&'a Approval, NotDone> {
    let number = revision.number;
    let author = revision
        .signatures
        .first()
        .ok_or_else(|| refused(format!("revision {number} is not signed")))?;
    let needed = (1, Privilege::ConfigurePolicy);
    check_signers(
        &revision.digest(),
        std::slice::from_ref(author),
        needed,
        users,
        now.unwrap_or_default(),
    )
    .map_err(|why| refused(format!("revision {number}: {why}")))?;
    Ok(author)
}

/// The signatures that count as a sign-off. The first of those given is the author's.
pub(super) fn signed_off<'a>(
    signatures: &'a [Approval],
    digest: &Digest,
    users: &Allowlist,
    now: Option<WallTime>,
) -> Vec<&'a Approval> {
    let Some((author, workflow)) = signatures.first().zip(users.revision_workflow()) else {
        return vec![];
    };
    let given = signatures
        .iter()
        .filter(|given| now.is_none_or(|now| given.expires <= now + workflow.timeout + CLOCK_SKEW));
    let at = now.unwrap_or_default();
    let mut counting =
        workflow::counting(given.clone(), digest, workflow, &[&author.by], users, at);
    if counting.len() < workflow.required && users.has_role(&author.by, &workflow.roles) {
        let is_executor = |signature: &&Approval| {
            executors(users).any(|user| user == signature.by)
                && check_signature(signature, digest, users, at).is_ok()
                && counting
                    .iter()
                    .chain([&author])
                    .all(|other| !users.is_same_signer(&other.by, &signature.by))
        };
        let executor = given.clone().find(is_executor);
        counting.extend(executor);
    }
    counting
}

/// Whether the users besides these can make a revision and sign it off.
pub(crate) fn is_possible_without(users: &Allowlist, absent: &[&str]) -> bool {
    let key = |user: &str| users.approval_key(user).filter(|_| !absent.contains(&user));
    let mut authors = users.users().filter(|user| users.may(user, Privilege::ConfigurePolicy));
    authors.any(|author| {
        let Some(own) = key(author) else { return false };
        let Some(workflow) = users.revision_workflow() else { return true };
        let keys = BTreeSet::from_iter(users.signers(&workflow.roles).filter_map(key).chain([own]));
        let has_executor = users.has_role(author, &workflow.roles)
            && executors(users).filter_map(key).any(|key| !keys.contains(&key));
        keys.len() + usize::from(has_executor) > workflow.required
    })
}

/// The author's signature, and those that count as a sign-off. Without `now`, none has expired.
fn signers<'a>(
    revision: &'a Revision,
    users: &Allowlist,
    now: Option<WallTime>,
    source: Source,
) -> Result<(&'a Approval, Vec<&'a Approval>), NotDone> {
    let author = author(revision, users, now)?;
    let Some((needed, workflow)) =
        sign_off(revision.digest(), users).zip(users.revision_workflow())
    else {
        return Ok((author, vec![]));
    };
    let counting = signed_off(&revision.signatures, &needed.digest, users, now);
    let may_be_old = users.rbac().policy_change.is_none()
        && now.is_none()
        && !author.reason.ends_with(WITHOUT_APPROVERS);
    if counting.len() >= workflow.required || may_be_old && source == Source::Hosts {
        return Ok((author, counting));
    }
    let why = match may_be_old {
        true => format!(
            "revision {} lacks the sign-off of {}. Hint: if a release before 0.7.0 made it, start \
             the other hosts, or give this one the files of `quorate config export` and restart its \
             service",
            revision.number, workflow.name
        ),
        false => missing_for("the same command", &needed, &author.by, counting.len()),
    };
    Err(NotDone::new("approval", why))
}

fn check_link(parent: &Revision, revision: &Revision) -> Result<(), NotDone> {
    let (number, own) = (revision.number, parent.number);
    Err(refused(
        if revision.version != VERSION
            || revision.files.keys().any(|name| !FILES.contains(&name.as_str()))
        {
            format!("revision {number} has a newer format; upgrade quorate")
        } else if revision.cluster != parent.cluster {
            format!("revision {number} is for another cluster")
        } else if number <= own {
            format!("revision {number} is not newer than revision {own}, which this host runs")
        } else if number == own + 1 && revision.parent == parent.digest() {
            return Ok(());
        } else if own == 0 {
            "this host's allowlist.yaml or rbac.yaml is not the one that the revisions began \
             with. Hint: give it the files of `quorate config export`, and restart its \
             service"
                .into()
        } else {
            format!("revision {number} does not follow this host's revision {own}")
        },
    ))
}

/// Checks the chain in a request, whose last revision `new` was read with, and notes the sign-off that it
/// needs in `change`. The result is `None` if there is nothing to apply.
///
/// # Errors
/// The first link, signature or allowance that is missing.
pub(crate) fn authorize(
    change: &mut Change,
    (running, new): (Files<'_>, Files<'_>),
    request: &ReloadRequest,
    receiver: Receiver<'_>,
) -> Result<Option<AppliedChange>, NotDone> {
    let allowed = new
        .sources
        .allowed()
        .ok_or_else(|| refused("this host does not accept revisions".into()))?;
    let own = running.sources.running_revision(&running.cluster.cluster_id);
    // The host may have fetched it a moment before its author delivers it.
    let Some(last) =
        request.revisions.last().filter(|last| own.number == 0 || last.digest() != own.digest())
    else {
        return Ok(None);
    };
    let chain = &request.revisions[..];
    let is_catching_up = receiver.source != Source::User;
    let accepted = if is_catching_up { chain } else { &chain[..chain.len() - 1] };
    // A new host that was given the files of a revision continues from there.
    let is_own = |known: &Revision| match own.number {
        0 => {
            known.cluster == own.cluster
                && known.files == own.files
                && author(known, running.allowlist, None).is_ok()
        }
        _ => known.digest() == own.digest(),
    };
    let known = accepted.iter().rposition(is_own);
    chain.windows(2).try_for_each(|two| check_link(&two[0], &two[1]))?;
    let mut parent = known.map_or(&own, |at| &chain[at]);
    let mut users = running.allowlist.clone();
    // Whoever can write that file could also edit the allowlist, and leave the revisions.
    let is_signed_off_here = |revision: &Revision| {
        allowed.signed_off.contains(&revision.digest().as_str().into())
            && revision
                .signatures
                .first()
                .is_some_and(|author| author.reason.ends_with(WITHOUT_APPROVERS))
    };
    let mut signed = parent.signatures.first().map(|author| (author, vec![]));
    for revision in &chain[known.map_or(0, |at| at + 1)..] {
        check_link(parent, revision)?;
        change.sign_off = sign_off(revision.digest(), &users);
        let is_new = revision.number == last.number && !is_catching_up;
        if !(is_new && request.dry_run && revision.signatures.is_empty()) {
            let now = is_new.then_some(receiver.wall);
            signed = Some(match is_signed_off_here(revision) {
                true => (author(revision, &users, now)?, vec![]),
                false => signers(revision, &users, now, receiver.source)?,
            });
        }
        (parent, users) = (revision, allowlist_of(revision).map_err(invalid)?);
    }
    check_deliverable(new.cluster, &last.files).map_err(invalid)?;
    check_allowed((running.cluster, new.cluster), receiver.node, allowed).map_err(invalid)?;
    change.files = sources::diff(&own.files, &last.files);
    // The process restarts itself for that, unless its own file has changed too.
    if running.cluster.differs_in_nodes(new.cluster) && change.needs_restart == ["cluster.yaml"] {
        change.needs_restart.clear();
    }
    if change.sign_off.is_some()
        && !is_catching_up
        && change.files.iter().any(|file| file.truncated)
    {
        return Err(invalid("the diff is too long to be shown for a sign-off; split the change"));
    }
    let Some((by, approvers)) = signed.filter(|_| !last.signatures.is_empty()) else {
        return Ok(None);
    };
    if author(last, new.allowlist, None).is_err() {
        return Err(invalid(format!(
            "{} could not sign another revision, or undo this one. Hint: if that is intended, \
             let another user apply it",
            by.by
        )));
    }
    if by.reason.trim().is_empty()
        || request.impact.iter().chain([&by.reason]).any(|text| text.chars().count() > TEXT_MAX)
    {
        return Err(NotDone::new(
            "input",
            format!("a reason of at most {TEXT_MAX} characters is required"),
        ));
    }
    Ok((!request.dry_run).then(|| AppliedChange {
        at: receiver.wall,
        author: by.by.clone(),
        reason: by.reason.clone(),
        impact: request.impact.clone(),
        sign_off: approvers.into_iter().cloned().collect(),
        files: change.files.clone(),
        revision: Some(last.number),
    }))
}

/// Something in `cluster.yaml` that gives its author a hold on a host.
#[derive(PartialEq)]
enum Use<'a> {
    /// With its purpose, because a password that goes to another server is a new use of its file.
    Path(&'a Path, String),
    Command(&'a [String]),
    /// A virtual IP whose programs run through sudo.
    VirtualIp(std::net::Ipv4Addr),
    Sql(&'a str),
}

impl Use<'_> {
    /// The key of `revisions_may_use` and the entry that it lacks; `None` if this is allowed.
    fn lacking(&self, allowed: &Allowed) -> Option<(&'static str, String)> {
        match self {
            Use::Path(path, _) if !allowed.has_path(path) => {
                Some(("paths", path.display().to_string()))
            }
            Use::Command([program, ..]) if !allowed.has_command(program) => {
                Some(("commands", program.clone()))
            }
            Use::VirtualIp(address)
                if !allowed.virtual_ips.contains(address) && !allowed.has_command("sudo") =>
            {
                Some(("virtual_ips", address.to_string()))
            }
            Use::Sql(_) if !allowed.sql => Some(("sql", "true".into())),
            _ => None,
        }
    }
}

fn uses<'a>(cluster: &'a Cluster, node: &NodeId) -> Vec<Use<'a>> {
    let path =
        |path: Option<&'a PathBuf>, purpose: &str| path.map(|path| Use::Path(path, purpose.into()));
    let login = |login: &'a Login| {
        let server = format!("{}:{} {:?}", login.host, login.port, login.ca);
        [path(login.password_file.as_ref(), &server), path(login.ca.as_ref(), "ca")]
    };
    let mut found =
        vec![path(cluster.service.as_ref().and_then(|service| service.ca.as_ref()), "ca")];
    for route in cluster.routes.iter().filter(|route| route.updaters(node).contains(node)) {
        found.extend(login(&route.client));
        found.extend(route.ip().map(|ip| match ip.uses_sudo() {
            true => Some(Use::VirtualIp(ip.address)),
            false => (!ip.run_with.is_empty()).then_some(Use::Command(&ip.run_with)),
        }));
        match &route.method {
            Method::Pgbouncer(pooler) => {
                // A diverted route logs in to the peer's servers.
                let peer =
                    cluster.active_active().map(|link| format!("{:?} {:?}", link.hosts, link.ca));
                found.extend(
                    peer.map(|servers| path(route.client.password_file.as_ref(), &servers)),
                );
                found.extend(
                    login(&pooler.admin).into_iter().chain([path(Some(&pooler.file), "file")]),
                );
                found.extend(
                    pooler
                        .databases
                        .values()
                        .map(|line| line.contains("_query").then_some(Use::Sql(line))),
                );
            }
            Method::Haproxy(backend) => found.extend([
                path(Some(&backend.socket), "socket"),
                path(backend.state_file.as_ref(), "file"),
            ]),
            Method::Dns(name) => found.push(path(Some(&name.key_file), &format!("{name:?}"))),
            Method::VirtualIp(_) => {}
            Method::Command(command) => found.push(Some(Use::Command(command))),
        }
    }
    for link in cluster.links.iter().filter(|link| link.subscribes) {
        let servers = format!("{:?} {:?}", link.hosts, link.ca);
        found.extend([path(link.passfile.as_ref(), &servers), path(link.ca.as_ref(), "ca")]);
    }
    if let Some(backup) = &cluster.backup {
        found.extend([
            path(backup.config.as_ref(), "backup"),
            path(backup.scratch_dir.as_ref(), "scratch"),
        ]);
        found.push(
            (backup.verify_query != quorate_model::backup::VERIFY_QUERY)
                .then_some(Use::Sql(&backup.verify_query)),
        );
    }
    found.into_iter().flatten().collect()
}

/// What `revisions_may_use` lacks for this cluster, as keys with their entries.
pub fn lacking_opt_ins(
    cluster: &Cluster,
    node: &NodeId,
    allowed: &Allowed,
) -> Vec<(&'static str, String)> {
    uses(cluster, node).iter().filter_map(|one| one.lacking(allowed)).collect()
}

fn check_allowed(
    (running, new): (&Cluster, &Cluster),
    node: Option<&NodeId>,
    allowed: &Allowed,
) -> Result<(), String> {
    if running.supervisor != new.supervisor {
        return Err(
            "a revision cannot change the supervisor section, which says where passwords go".into(),
        );
    }
    let Some(node) = node else { return Ok(()) };
    let before = uses(running, node);
    for added in uses(new, node).into_iter().filter(|found| !before.contains(found)) {
        let Some((key, entry)) = added.lacking(allowed) else { continue };
        let what = match added {
            Use::Path(..) => format!("the path {entry}"),
            Use::Command(_) => format!("the command {entry}"),
            Use::VirtualIp(_) => format!("the command sudo for {entry}"),
            Use::Sql(_) => "a change of SQL".into(),
        };
        return Err(format!(
            "this host does not allow {what}. Hint: set revisions_may_use.{key} in its agent.yaml"
        ));
    }
    Ok(())
}

#[cfg(test)]
#[path = "revision_tests.rs"]
mod tests;
