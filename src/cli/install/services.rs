//! The files in `/etc/quorate`, and the units of the agent, the plane and its etcd member.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use color_eyre::Result;
use quorate_config as config;
use quorate_config::hba::PEER_USER;
use quorate_config::revisions::Allowed;
use quorate_config::sources;
use quorate_model::revision::{FILES, Revision};
use quorate_os::account::Account;
use quorate_os::files;
use quorate_setup::bundle::{self, PEER_PASSFILE};
use quorate_setup::edit::{edited, push};
use quorate_setup::planes;
use quorate_wire::credentials::{certificate_in, certificates};
use serde_json::Value;

use super::Given;
use super::node::{AGENT_UNIT, Node, Stage, replaces};
use super::plan::{self, Access, Plan, systemctl};
use crate::host::{AGENT, ETC};

pub(super) const PLANE_UNIT: &str = "quorate-plane.service";
pub(super) const ETCD_UNIT: &str = "quorate-etcd.service";
/// Lists the directories that this host was installed from, which have copies of its keys.
pub(super) const INSTALLED_FROM: &str = "installed-from";

pub(super) fn plan(given: &Given, node: Option<&Node>, plan: &mut Plan) -> Result<()> {
    let mut units = vec![];
    if let Some(directory) = &given.plane {
        if let Err(problem) = quorate_setup::check::check(&directory.join("plane.yaml")) {
            plan.obstacles.push(problem.to_string());
        }
        // Only its node shows that no cluster has been formed.
        let is_in_use = node.is_none_or(|node| node.stage != Stage::New);
        let restarts = copy(directory, "plane", &Account::named("quorate")?, is_in_use, plan)?;
        if systemctl(&["is-enabled", PLANE_UNIT]).is_err() {
            let agent = config::AgentConfig::read(AGENT.as_ref()).ok();
            let revision = agent.as_ref().and_then(|agent| agent.sources.revision());
            revision.map_or(Ok(()), |revision| use_revision(revision, ETC.as_ref(), plan))?;
        }
        if directory.join(config::member::FILE).exists() {
            plan.obstacles.extend(crate::member::check_program().err());
            units.push((ETCD_UNIT, restarts));
        }
        units.push((PLANE_UNIT, restarts));
    }
    if let Some(node) = node {
        let is_in_use = node.stage == Stage::Managed;
        let has_new_files =
            copy(&node.directory, "agent", &node.user, is_in_use, plan)? && !is_in_use;
        let is_stale = node
            .report
            .as_ref()
            .is_some_and(|report| report.stale.iter().any(|file| file == AGENT || !is_in_use));
        let secrets =
            node.declared.routes.iter().filter_map(|route| route.client.password_file.as_ref());
        for (file, source) in secrets.map(|file| (file, node.source_of(file))) {
            if given.shared.as_ref().is_some_and(|shared| source.starts_with(shared)) {
                plan.write(
                    &format!("create {}", file.display()),
                    file,
                    &bundle::read(&source)?,
                    Access::of(&node.user, 0o600),
                )?;
            }
        }
        let source = format!("{}\n", node.directory.display());
        plan.change("", &Path::new(ETC).join(INSTALLED_FROM), move |file| {
            let noted = quorate_os::read_text(file).unwrap_or_default();
            let is_noted = noted.split_inclusive('\n').any(|line| line == source);
            if is_noted { Ok(()) } else { std::fs::write(file, noted + &source) }
        });
        let restarts = drop_in(node, plan)? | agent_yaml(node, plan)?;
        units.push((AGENT_UNIT, restarts || has_new_files || is_stale || !plan.moved.is_empty()));
    }
    plan.systemctl("", &["daemon-reload"]);
    for (unit, restarts) in units {
        if systemctl(&["cat", unit]).is_err() {
            plan.obstacles
                .push(format!("this host has no {unit}. Hint: install quorate's package"));
        }
        let is_active = systemctl(&["is-active", unit]).is_ok();
        if is_active && restarts {
            plan.systemctl(
                &format!("restart {unit}, which restarts no database"),
                &["restart", unit],
            );
        }
        if !is_active || systemctl(&["is-enabled", unit]).is_err() {
            plan.systemctl(&format!("enable and start {unit}"), &["enable", "--now", unit]);
        }
    }
    Ok(())
}

/// A new plane starts from the host's own files, which the revision that its agent runs has replaced. They
/// may admit users that it has removed.
fn use_revision(revision: &Revision, etc: &Path, plan: &mut Plan) -> Result<()> {
    for (name, text) in &revision.files {
        let target = etc.join(name);
        let what =
            format!("replace {} with that of revision {}", target.display(), revision.number);
        plan.write(&what, &target, &**text, Access::PUBLIC)?;
    }
    Ok(())
}

/// Whether two directories have the certificates of different names or authorities.
fn have_other_identities(given: &Path, installed: &Path) -> bool {
    let read = |directory: &Path| {
        let name = quorate_wire::tls::common_name(
            certificates(&directory.join("cert.pem")).ok()?.first()?,
        )?;
        Some((name, certificates(&directory.join("ca.pem")).ok()?))
    };
    read(given).zip(read(installed)).is_some_and(|(one, other)| {
        one.0 != other.0 || one.1.iter().all(|ca| !other.1.contains(ca))
    })
}

/// Whether a file belongs to a certificate that is no older than the installed one. The cluster's `ca.pem` never
/// does, because the installed one may have a newer revocation list.
fn is_renewed(given: &Path, installed: &Path) -> bool {
    let issued = |file: &Path| {
        let found =
            certificate_in(&file.with_file_name("cert.pem"), "", quorate_os::wall()).ok()?;
        Some(found.until.0.saturating_sub_unsigned(found.lifetime.as_millis()))
    };
    ["cert.pem", "key.pem", "etcd/ca.pem"].iter().any(|name| given.ends_with(name))
        && issued(given).is_some_and(|at| Some(at) >= issued(installed))
}

/// Installs a directory, except for `agent.yaml`. Returns whether a file changes.
fn copy(
    directory: &Path,
    service: &str,
    user: &Account,
    is_in_use: bool,
    plan: &mut Plan,
) -> Result<bool> {
    let etc = Path::new(ETC);
    let shown = directory.display();
    let mut has_changed = false;
    let id = |directory: &Path| {
        config::cluster::read(&directory.join("cluster.yaml"))
            .ok()
            .map(|cluster| cluster.cluster_id)
    };
    let is_other =
        |service: &str| have_other_identities(&directory.join(service), &etc.join(service));
    let keeps = |name: &str| !replaces(&directory.join(name), &etc.join(name), is_in_use);
    if id(etc).is_some_and(|own| Some(own) != id(directory))
        || is_other(service) && keeps(&format!("{service}/cert.pem"))
    {
        plan.obstacles.push(format!(
            "{ETC} has the files of another cluster, node or authority than {shown}"
        ));
    }
    plan.directory(&etc.join(service), Access::of(user, 0o755));
    // A directory may have both services, which must not get each other's keys.
    let has_both = ["agent.yaml", "plane.yaml"].iter().all(|name| directory.join(name).exists());
    let of_plane = planes::files_in(directory);
    let is_own = |name: &&std::path::PathBuf| {
        let is_others = has_both && of_plane.contains(name) != (service == "plane");
        !name.starts_with(bundle::SERVER) && *name != "agent.yaml" && !is_others
    };
    for name in files::files_below(directory).iter().filter(is_own) {
        let (source, target) = (directory.join(name), etc.join(name));
        let is_shared = FILES.iter().any(|shared| name == *shared);
        if !replaces(&source, &target, is_in_use) && !is_renewed(&source, &target) {
            continue;
        }
        let access = match source.metadata()?.mode() {
            _ if name.starts_with(service) => Access::of(user, 0o600),
            _ if is_shared
                || name == "plane.yaml"
                || name == config::member::FILE
                || name.starts_with("runbooks") =>
            {
                Access::PUBLIC
            }
            mode => Access((0, user.gid()), if mode & 0o100 == 0 { 0o640 } else { 0o750 }),
        };
        let text = match target.exists() {
            true => format!("replace {} with that of {shown}", target.display()),
            false => format!("copy the files of {shown} to {ETC}"),
        };
        has_changed |= plan.write(&text, &target, &bundle::read(&source)?, access)?;
    }
    Ok(has_changed)
}

/// Adapts the packaged unit, which is for Debian's PostgreSQL. Returns whether that changes it.
fn drop_in(node: &Node, plan: &mut Plan) -> Result<bool> {
    let mut text = String::new();
    if let Some(data_dir) =
        node.config.data_dir().filter(|own| !own.starts_with("/var/lib/postgresql"))
    {
        text += &format!(
            "[Unit]\nRequiresMountsFor=\"{}\"\n",
            data_dir.to_string_lossy().replace('%', "%%")
        );
    }
    if node.user.name != "postgres" {
        text += &format!("[Service]\nUser={}\nGroup={}\n", node.user.name, node.user.gid());
    }
    if node.config.postgres.is_none() && !text.is_empty() {
        text += "RuntimeDirectory=\n";
        text.extend(node.config.redis.as_ref().map(|_| "RuntimeDirectory=redis\n"));
    }
    let file = format!("/etc/systemd/system/{AGENT_UNIT}.d/install.conf");
    Ok(node.stage != Stage::Managed
        && !text.is_empty()
        && plan.write(&format!("write {file}:\n{text}"), file.as_ref(), &text, Access::PUBLIC)?)
}

/// Installs `agent.yaml` with the keys that it lacks. Returns whether the agent needs a restart for that.
fn agent_yaml(node: &Node, plan: &mut Plan) -> Result<bool> {
    let path = Path::new(AGENT);
    let config = &node.config;
    let source = config.sources.path("agent.yaml");
    let mut text = config::read_text(source)?;
    let mut added = vec![];
    if let Some(postgres) = &config.postgres {
        let mut keys: Vec<(&str, Value)> = vec![];
        let has_own_role = super::postgres::has_own_role(node, postgres);
        if has_own_role {
            keys.extend([
                ("replication_user", PEER_USER.into()),
                ("replication_passfile", PEER_PASSFILE.into()),
            ]);
        }
        let is_wanted = node.stage != Stage::Managed || !node.declared.pg_hba.is_empty();
        if is_wanted && (has_own_role || postgres.replication_passfile.is_some()) {
            keys.push(("manage_pg_hba", true.into()));
        }
        text = edited(source, &text, "postgres", |section| {
            keys.retain(|(key, _)| section[key].is_null());
            keys.iter().for_each(|(key, value)| section[key] = value.clone());
        })?;
        if keys.iter().any(|(key, _)| *key == "manage_pg_hba") {
            let file = quorate_pgdata::conf::hba_file(postgres);
            let text = format!(
                "have the agent keep the other nodes' lines at the top of {}",
                file.display()
            );
            plan.announced.insert(0, text);
        }
        added.extend(keys.iter().map(|(key, value)| format!("\npostgres.{key}: {value}")));
    }
    if config.sources.allowed().is_some() {
        text = edited(source, &text, "revisions_may_use", |section| {
            let allowed = config::parse::<Allowed>(source, &section.to_string())
                .unwrap_or_default()
                .resolve(path);
            for (key, entry) in quorate_access::revision::lacking_opt_ins(
                &node.declared,
                &config.node.node_id,
                &allowed,
            ) {
                let line = format!("\nrevisions_may_use.{key}: {entry}");
                match key {
                    _ if added.contains(&line) => continue,
                    "sql" => section[key] = true.into(),
                    // That allows it with any arguments, which for a shell or sudo is anything.
                    "commands" => {
                        plan.remaining.push(format!(
                            "if revisions may run {entry} with any arguments, add to {AGENT}:{line}"
                        ));
                        continue;
                    }
                    _ => push(&mut section[key], entry.into()),
                }
                added.push(line);
            }
        })?;
    }
    if source == path && added.is_empty() {
        return Ok(false);
    }
    let before = plan::read(path)?.map(Into::into);
    let with = if added.is_empty() { "" } else { ", with:" };
    plan.write(&format!("write {AGENT}{with}{}", added.concat()), path, &text, Access::PUBLIC)?;
    Ok(!sources::is_same("agent.yaml", before.as_ref(), Some(&text.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_plane_gets_the_allowlist_of_the_revision_in_force() {
        let etc = tempfile::tempdir().unwrap();
        let file = etc.path().join("allowlist.yaml");
        std::fs::write(&file, "ann and bob").unwrap();
        let revision = Revision::base("c".into(), [("allowlist.yaml".into(), "ann".into())].into());
        let mut plan = Plan::default();
        use_revision(&revision, etc.path(), &mut plan).unwrap();
        plan.carry_out().unwrap();
        assert_eq!(std::fs::read_to_string(file).unwrap(), "ann");
    }
}
