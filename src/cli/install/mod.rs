//! `quorate install`: sets up a host from the directories that `init` wrote for it.
//!
//! `node` finds out how far the host is. `postgres`, `redis`, `routes` and `services` then add what is
//! missing to a `Plan`, which is shown, confirmed and carried out. Each step follows from the state of
//! the host, so a second run continues an interrupted one. `finish` adopts the primary, follows the
//! clones, and runs `doctor`. `from_backup` restores the first primary before all that.

mod backups;
mod finish;
mod from_backup;
pub(super) mod needs;
mod node;
mod password;
mod pgbouncer;
mod plan;
mod postgres;
mod redis;
mod roles;
mod routes;
mod services;
pub(super) mod uninstall;

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_os::{err, errln};

use crate::output::{self, say};
use crate::{Outcome, host};
use node::Node;
use plan::{Consent, Plan};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The node's directory, the plane's, or both.
    ///
    /// A directory with a new cluster.yaml, such as `shared`, prepares this host for its routes and backups.
    #[arg(required_unless_present_any = ["passfile", "roles"], value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// Change the replication password to that in this .pgpass file, or in standard input for `-`.
    ///
    /// Run it on the primary's host first. Nothing restarts.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["directories", "move_data"])]
    passfile: Option<PathBuf>,
    /// Only create the roles that a primary lacks, as a container does.
    #[arg(long, hide = true, exclusive = true)]
    roles: bool,
    #[command(flatten)]
    consent: Consent,
    /// Consent to stopping a server that is to become a new standby, and to moving its data aside.
    ///
    /// --yes does not imply this.
    #[arg(long)]
    move_data: bool,
    /// After `init --from-backup`: stop at a WAL segment that is missing or damaged, and lose all later commits.
    #[arg(long)]
    to_gap: bool,
    #[command(flatten)]
    losses: crate::submission::AcceptLoss,
}

/// The directories on the command line, by what they contain.
#[derive(Default)]
struct Given {
    node: Option<PathBuf>,
    plane: Option<PathBuf>,
    shared: Option<PathBuf>,
}

impl Given {
    fn sort(directories: &[PathBuf]) -> Result<Self> {
        let mut given = Self::default();
        let mut id = None;
        for directory in directories.iter().map(|directory| config::real(directory)) {
            let [cluster, agent, plane] =
                ["cluster.yaml", "agent.yaml", "plane.yaml"].map(|name| directory.join(name));
            if !cluster.exists() {
                return Err(eyre!(
                    "{} has no cluster.yaml. Hint: name nodes/NAME, plane or shared below the directory that `quorate init` wrote",
                    directory.display()
                ));
            }
            let own = config::cluster::read(&cluster)?.cluster_id;
            if let Some(other) = id.replace(own.clone()).filter(|other| *other != own) {
                return Err(eyre!("the directories are of two clusters, {other} and {own}"));
            }
            for (slot, is_it) in [
                (&mut given.node, agent.exists()),
                (&mut given.plane, plane.exists()),
                (&mut given.shared, !agent.exists() && !plane.exists()),
            ] {
                if is_it && let Some(other) = slot.replace(directory.clone()) {
                    return Err(eyre!(
                        "a host takes only one of {} and {}",
                        other.display(),
                        directory.display()
                    ));
                }
            }
        }
        Ok(given)
    }
}

fn refuse(command: &str, why: &str) -> Outcome {
    errln!("quorate: refused ({command}): {}", output::text(why));
    Outcome::Refused
}

pub(super) fn confirms(question: &str) -> Result<bool> {
    let mut answer = String::new();
    if std::io::stdin().is_terminal() {
        err!("{question} [y/N] ");
        std::io::stdin().read_line(&mut answer)?;
    }
    Ok(["y", "yes"].contains(&&*answer.trim().to_lowercase()))
}

pub(super) fn list<'a>(heading: &str, items: impl IntoIterator<Item = &'a String>) {
    for (index, item) in items.into_iter().enumerate() {
        if index == 0 {
            say!("{heading}");
        }
        let mut lines = item.lines();
        output::labelled("  -", 4, lines.next().unwrap_or_default());
        lines.for_each(|line| say!("        {line}"));
    }
}

/// Checks that this host can be changed, and keeps other commands from changing it meanwhile.
fn lock_host() -> Result<Result<std::fs::File, &'static str>> {
    if !rustix::process::geteuid().is_root() {
        return Ok(Err("run this command as root"));
    } else if !Path::new("/run/systemd/system").exists() {
        return Ok(Err(
            "this host does not run systemd; see \"Installing by hand\" in docs/start/installation.md",
        ));
    }
    let lock = std::fs::File::create("/run/quorate-install.lock")?;
    if lock.try_lock().is_err() {
        return Ok(Err("another `quorate install` is running on this host"));
    }
    // The services' users have to read what is created here, and cannot enter root's home.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    std::env::set_current_dir("/")?;
    Ok(Ok(lock))
}

fn create_roles() -> Result<Outcome> {
    let config = config::AgentConfig::read(Path::new(host::AGENT))?;
    if let Some(postgres) = &config.postgres {
        let has_peer = postgres.peer_user() == quorate_config::hba::PEER_USER;
        let roles = roles::Roles { cluster: &config.cluster, postgres, has_peer };
        crate::runtime()?.block_on(roles.create())?;
    }
    Ok(Outcome::Done)
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    if arguments.roles {
        return create_roles();
    }
    let given = Given::sort(&arguments.directories)?;
    let passfile = arguments.passfile.as_deref().map(password::read).transpose()?;
    let _lock = match lock_host()? {
        Ok(lock) => lock,
        Err(why) => return Ok(refuse("install", why)),
    };
    if let Some(text) = passfile {
        let outcome = password::plan(text)?.offer("install", arguments.consent)?;
        return Ok(outcome.unwrap_or_else(|| {
            say!("This host has the new password.");
            Outcome::Done
        }));
    }
    let node = Node::inspect(&given, &arguments.losses.accept_loss)?;
    let mut has_restored = false;
    if let Some(node) = &node
        && let Some(mut restore) = from_backup::plan(node, arguments.to_gap)?
    {
        // A restore can take hours, so what would prevent the rest is found first.
        let mut rest = Plan::default();
        node.check(&mut rest);
        routes::plan(node, &mut rest)?;
        services::plan(&given, Some(node), &mut rest)?;
        restore.obstacles.extend(rest.obstacles);
        restore.may_move = arguments.move_data;
        if let Some(outcome) = restore.offer("install", arguments.consent)? {
            return Ok(outcome);
        }
        from_backup::list_changes(node)?;
        has_restored = true;
    }
    let mut plan = Plan::default();
    // One part that cannot be planned must not hide the obstacles of the others.
    let mut failures = vec![];
    if let Some(node) = &node {
        node.check(&mut plan);
        for part in [postgres::plan, redis::plan, routes::plan] {
            failures.extend(part(node, &mut plan).err());
        }
    }
    failures.extend(services::plan(&given, node.as_ref(), &mut plan).err());
    if !plan.obstacles.is_empty() || failures.len() > 1 {
        plan.obstacles.extend(failures.iter().map(|why| format!("{why:#}")));
    } else if let Some(failure) = failures.pop() {
        return Err(failure);
    }
    plan.may_move = arguments.move_data;
    let remaining = plan.remaining.clone();
    if let Some(outcome) = plan.offer("install", arguments.consent)? {
        if has_restored {
            say!(
                "The restored server keeps running. Run this command again to continue from there."
            );
        }
        return Ok(outcome);
    }
    if given.plane.is_some() {
        finish::plane(Path::new(host::PLANE))?;
    }
    let outcome = node.as_ref().map_or(Ok(Outcome::Done), finish::node)?;
    list("Left to you:", &remaining);
    node.iter().try_for_each(from_backup::list_changes)?;
    Ok(if outcome == Outcome::Done && !remaining.is_empty() { Outcome::Degraded } else { outcome })
}
