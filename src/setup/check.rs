//! Offline validation: reads files the way the services do, without starting them.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_access::ApprovalKey;
use quorate_config as config;
use quorate_config::allowlist::Permission;
use quorate_config::notifications::Notifications;
use quorate_config::pins::Pins;
use quorate_config::plane::PlaneFiles;
use quorate_config::rbac::Rbac;
use quorate_config::{AgentConfig, Allowlist, Identity, PlaneConfig, Problem, TlsFiles};
use quorate_model::route::{Method, Route};
use quorate_model::topology::{Cluster, Role};
use quorate_runbook::Library;
use quorate_wire::outbound;
use quorate_wire::renewed::Renewable as _;
use quorate_wire::tls::Credentials;
use serde::de::IgnoredAny;

/// The kinds of file, each with a top-level key that identifies it when the name does not. The first
/// match counts.
const KINDS: [(&str, &str); 11] = [
    ("agent", "node_id"),
    ("plane", "listen"),
    ("identity", "plane"),
    ("cluster", "nodes"),
    ("policy", "policy_id"),
    ("allowlist", "identities"),
    ("allowlist", "allowed_nodes"),
    ("rbac", "rbac"),
    ("notifications", "channels"),
    ("probes", "probes"),
    ("schedules", "jobs"),
];
/// How far below a directory to search, which is enough for the output of `quorate init`.
const DEPTH_MAX: usize = 2;

/// The files to check for a path: the file itself, or those with standard names in a directory.
/// Files that an `agent.yaml` or `plane.yaml` beside them refers to are checked with it.
pub fn files(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    let mut found = vec![];
    search(path, DEPTH_MAX, &mut found);
    found
}

fn search(directory: &Path, depth: usize, found: &mut Vec<PathBuf>) {
    let present = |kinds: &[(&str, &str)]| -> Vec<PathBuf> {
        let paths = kinds.iter().map(|(kind, _)| directory.join(format!("{kind}.yaml")));
        paths.filter(|path| path.symlink_metadata().is_ok()).collect()
    };
    let services = present(&KINDS[..2]);
    found.extend(present(if services.is_empty() { &KINDS[2..] } else { &KINDS[2..3] }));
    found.dedup();
    found.extend(services);
    let below = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut below: Vec<PathBuf> = below.map(|entry| entry.path()).collect();
    below.sort();
    for directory in below.iter().filter(|path| depth > 0 && path.is_dir()) {
        search(directory, depth - 1, found);
    }
}

fn kind_of(path: &Path) -> Result<&'static str, Problem> {
    let text = config::read_text(path)?;
    if let Some((kind, _)) = KINDS.iter().find(|(kind, _)| path.ends_with(format!("{kind}.yaml"))) {
        return Ok(kind);
    }
    let keys: BTreeMap<String, IgnoredAny> = config::parse(path, &text)?;
    let found = KINDS.iter().find(|(_, key)| keys.contains_key(*key));
    found.map(|(kind, _)| *kind).ok_or_else(|| {
        let what = "is not an agent, plane, identity, cluster, policy, allowlist, rbac, probes or \
                    notifications file; runbooks and drills have their own check commands";
        Problem::file(path, what)
    })
}

/// Validates a file and those that it refers to, and returns its kind.
///
/// # Errors
/// The first problem found.
pub fn check(path: &Path) -> Result<&'static str, Problem> {
    let kind = kind_of(path)?;
    match kind {
        "agent" => {
            let agent = AgentConfig::read(path)?;
            check_members(path, &agent.cluster, &agent.allowlist)?;
            let policy = (agent.sources.path("policy.yaml"), &agent.policy);
            config::check_intent(&agent.cluster, policy, agent.sources.path("rbac.yaml"))?;
            check_logins(path, &agent)?;
            check_certificate(
                &agent.tls.in_use(&agent.state_dir),
                (agent.node.node_id.as_str(), agent.allowlist.pins()),
                Credentials::unfit_for_node,
            )?;
        }
        "plane" => {
            for plane in PlaneFiles::read(path)?.clusters.into_values() {
                check_plane(path, &plane?)?;
            }
        }
        "identity" if !path.ends_with("identity.yaml") => {
            return Err(Problem::file(path, "is read only under the name identity.yaml"));
        }
        "identity" => {
            let identity = Identity::read(path.parent().unwrap_or(path))?;
            check_certificate(
                &identity.tls,
                (&identity.name, &Pins::default()),
                Credentials::unfit_for_user,
            )?;
            if let Some(key) = &identity.approval_key {
                ApprovalKey::from_hex(&config::read_text(key)?)
                    .map_err(|why| Problem::file(key, why))?;
            }
        }
        "cluster" => drop(config::cluster::read(path)?),
        "policy" => {
            let cluster = config::cluster::read(&path.with_file_name("cluster.yaml"))?;
            let policy = config::policy::read(path, &cluster)?;
            config::check_intent(&cluster, (path, &policy), &path.with_file_name("rbac.yaml"))?;
        }
        "allowlist" => {
            let rbac = Some(path.with_file_name("rbac.yaml")).filter(|rbac| rbac.exists());
            Allowlist::read_with_rbac(path, rbac.as_deref())?;
        }
        "schedules" => {
            let text = config::read_text(path)?;
            let any = quorate_model::ClusterId::new("");
            config::schedules::parse(path, &text, &any, false)?;
        }
        "probes" => drop(config::probes::read(path, None)?),
        "notifications" => drop(Notifications::read(path)?),
        _ => drop(Rbac::read(path)?),
    }
    Ok(kind)
}

fn check_plane(path: &Path, plane: &PlaneConfig) -> Result<(), Problem> {
    if !plane.allowlist.allows("plane", &[Permission::Plane]) {
        return Err(Problem::file(path, "the allowlist has no identity plane with role plane"));
    }
    if let Some(file) = plane.store.etcd.as_ref().and_then(|etcd| etcd.member.as_ref()) {
        config::member::MemberFlags::read(file)?;
    }
    check_members(path, &plane.cluster, &plane.allowlist)?;
    let policy = (plane.sources.path("policy.yaml"), &plane.policy);
    config::check_intent(&plane.cluster, policy, plane.sources.path("rbac.yaml"))?;
    let library = Library::load(plane.runbooks.as_deref())?;
    for runbook in library.own() {
        for step in &runbook.steps {
            if let quorate_runbook::StepBody::Run(call) = &step.body {
                let problem = |why| {
                    Problem::file(
                        path,
                        format!("step {} of runbook {}: {why}", step.id, runbook.id),
                    )
                };
                plane.commands.find(&call.command, &call.with).map_err(problem)?;
            }
        }
    }
    // A revision may have added the backup section that a job needs.
    let revision =
        config::revisions::Archive::in_directory(&plane.state_dir).newest().ok().flatten();
    plane
        .clone()
        .with_revision(revision.filter(|_| plane.sources.allowed().is_some()))?
        .jobs(|id, params| library.check_start(id, params))?;
    check_certificate(
        &plane.tls.in_use(&config::plane::read_state_dir(path)?),
        ("plane", plane.allowlist.pins()),
        Credentials::unfit_for_node,
    )
}

/// Reads the password files of the servers, and the logins of the routes that this agent updates.
fn check_logins(path: &Path, agent: &AgentConfig) -> Result<(), Problem> {
    let passfile = agent.postgres.as_ref().and_then(|own| own.replication_passfile.as_ref());
    let redis = agent.redis.as_ref().and_then(|own| own.password_file.as_ref());
    let sentinel = agent.sentinel.as_ref().and_then(|own| own.password_file.as_ref());
    // The agent makes these when it starts.
    let is_copy = |file: &Path| agent.passwords.iter().any(|password| password.copy == file);
    for file in [passfile, redis, sentinel].into_iter().flatten().filter(|file| !is_copy(file)) {
        let found = std::fs::File::open(file).and_then(|open| open.metadata());
        let found =
            found.map_err(|error| Problem::file(file, format!("cannot be read: {error}")))?;
        if Some(file) == passfile && found.mode() & 0o077 != 0 {
            return Err(Problem::file(file, "is ignored by libpq unless its mode is 0600"));
        }
    }
    let is_own = |route: &&Route| {
        if route.nodes.is_empty() {
            agent.node.role != Role::Witness
        } else {
            route.nodes.contains(&agent.node.node_id)
        }
    };
    for route in agent.cluster.routes.iter().filter(is_own) {
        let admin =
            if let Method::Pgbouncer(pooler) = &route.method { Some(&pooler.admin) } else { None };
        for login in admin.into_iter().chain([&route.client]) {
            let password = if login.password_file.as_deref().is_some_and(is_copy) {
                Ok(None)
            } else {
                outbound::password(login)
            };
            let read = password.and_then(|_| outbound::tls(login.ca.as_deref(), false));
            read.map_err(|why| Problem::file(path, format!("route {}: {why}", route.name)))?;
        }
    }
    Ok(())
}

/// A node that is not in the allowlist starts normally, but all its peers refuse it.
fn check_members(path: &Path, cluster: &Cluster, allowlist: &Allowlist) -> Result<(), Problem> {
    let mut nodes = cluster.nodes.iter().map(|node| node.node_id.as_str());
    match nodes.find(|node| !allowlist.allows(node, &[Permission::Node])) {
        None => Ok(()),
        Some(node) => {
            let what = format!("{node} is in the cluster, but has no role node in the allowlist");
            Err(Problem::file(path, what))
        }
    }
}

fn check_certificate(
    tls: &TlsFiles,
    (name, pins): (&str, &Pins),
    unfit: fn(&Credentials, &str) -> Option<String>,
) -> Result<(), Problem> {
    let credentials =
        Credentials::read(tls).map_err(|e| Problem::file(Path::new(&e.file), e.why))?;
    let credentials = credentials.pinned(pins);
    let now = quorate_os::wall();
    // The directory from `init` keeps the first certificates of hosts that have renewed theirs.
    let marker = format!("authority/issued/{}.replaced", credentials.serial());
    if config::whole(&tls.cert).ancestors().any(|above| above.join(&marker).exists()) {
        return Ok(());
    }
    let expired = credentials.certificates(now).into_iter().find(|found| found.until <= now);
    let expired = expired
        .map(|found| format!("{} certificate expired at {}", found.what, found.until.rfc3339()));
    expired
        .or_else(|| unfit(&credentials, name))
        .map_or(Ok(()), |why| Err(Problem::file(&tls.cert, why)))
}
