//! Restores the first primary of `quorate init --from-backup`, and starts it as a plain server. The usual
//! installation then adopts it.

use std::path::{Path, PathBuf};

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_config::agent::PostgresConfig;
use quorate_config::hba::{PEER_USER, POOLER_USER, ROUTE_USER};
use quorate_os as os;
use quorate_os::files;
use quorate_pgdata::control::system_identifier;
use quorate_pgdata::paths::ServerPaths;
use quorate_pgdata::programs::Programs;
use quorate_postgres::backup::first_primary::FirstPrimary;
use quorate_postgres::backup::source::Origin;
use quorate_setup::bundle::{self, PEER_PASSFILE, POOLER_PASSWORD, ROUTE_PASSWORD};
use serde::{Deserialize, Serialize};

use super::node::Node;
use super::plan::{self, Access, Plan};
use super::{needs, postgres, roles, routes};
use crate::output::say;

/// These two are in the agent's state directory.
const PROGRESS: &str = "from-backup.json";
const SOURCE: &str = "from-backup.conf";

/// It is written once the directories are known to be empty, so a later run may overwrite them.
#[derive(Serialize, Deserialize)]
struct Progress {
    origin: Origin,
    /// What is left to the operator; `None` until the recovery is complete.
    remaining: Option<Vec<String>>,
}

impl Progress {
    fn read(node: &Node) -> Result<Option<Self>> {
        let text = plan::read(&node.config.state_dir.join(PROGRESS))?;
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
    }

    fn write(&self, state_dir: &Path) -> std::io::Result<()> {
        os::write_durably(&state_dir.join(PROGRESS), serde_json::to_vec(self)?)
    }
}

/// Lists what the recovery has turned off.
pub(super) fn list_changes(node: &Node) -> Result<()> {
    if node.directory.join(bundle::ORIGIN).exists()
        && let Some(done) = Progress::read(node)?
    {
        super::list("The restore has turned these off:", done.remaining.iter().flatten());
    }
    Ok(())
}

/// `None` unless this node has a backup to restore, or a restored server to start.
pub(super) fn plan(node: &Node, accepts_gap: bool) -> Result<Option<Plan>> {
    let file = node.directory.join(bundle::ORIGIN);
    let Some(server) = node.config.postgres.as_ref().filter(|_| node.is_founder() && file.exists())
    else {
        return Ok(None);
    };
    let origin: Origin = serde_json::from_str(&config::read_text(&file)?)
        .map_err(|why| eyre!("{}: {why}", file.display()))?;
    let system = system_identifier(&server.data_dir);
    let progress = Progress::read(node)?
        .filter(|own| own.origin == origin && system.is_none_or(|it| it == origin.system));
    let mut plan = Plan::default();
    match progress {
        Some(Progress { remaining: Some(_), .. }) if system.is_some() => {
            if os::postmaster(&server.data_dir).is_some() {
                return Ok(None);
            }
        }
        begun => {
            let has_begun = begun.is_some_and(|own| own.remaining.is_none());
            restore(node, server, (origin, accepts_gap), has_begun, &mut plan)?;
        }
    }
    let other = ServerPaths::running("", server.port).map(|other| other.data_dir);
    if let Some(other) = other.filter(|other| *other != config::real(&server.data_dir)) {
        plan.obstacles.push(format!(
            "the server in {} has the port {}. Hint: if it is Debian's empty one, remove it with pg_dropcluster --stop",
            other.display(),
            server.port
        ));
    }
    let (user, server, log) =
        (node.user.clone(), server.clone(), node.config.state_dir.join("from-backup.log"));
    plan.step("start the server for local clients only", move || {
        user.act(|| start(&server, log))?
    });
    plan.announced.push("then list the changes of the usual installation".into());
    Ok(Some(plan))
}

fn restore(
    node: &Node,
    server: &PostgresConfig,
    (origin, accepts_gap): (Origin, bool),
    has_begun: bool,
    plan: &mut Plan,
) -> Result<()> {
    let (data_dir, state_dir) = (&server.data_dir, &node.config.state_dir);
    if let Err(why) = node.user.act(|| Programs::of_version(server, origin.major))? {
        plan.obstacles.push(why);
    }
    routes::require("pgbackrest", "pgbackrest", plan);
    if let Some(backup) = &node.declared.backup {
        super::backups::check_repository(node, backup, plan);
    }
    let needs = needs::read(node)?.unwrap_or_default();
    if !has_begun {
        postgres::make_space(node, server, plan);
        needs::check(node, &needs, data_dir, plan)?;
    }
    let copies = node.directory.join(bundle::POSTGRES);
    postgres::copy_configuration(node, &copies, &mut server.clone(), plan)?;
    postgres::disable_units(node, server, plan)?;
    plan.directory(state_dir, Access::of(&node.user, 0o700));
    let source = state_dir.join(SOURCE);
    let text = bundle::read(&node.directory.join(bundle::ORIGIN_CONFIG))?;
    plan.change("", &source, move |file| {
        let owner = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
        quorate_os::files::write_as(file, &text, owner, 0o600)
    });
    let read = |name: PathBuf| Ok((name.clone(), bundle::read(&copies.join(name))?));
    let end = origin.to_time.map_or("the end of its archive".into(), |time| time.seconds());
    let text =
        format!("restore the stanza {} to {}, up to {end}", origin.stanza, data_dir.display());
    let first = FirstPrimary {
        origin,
        source,
        postgres: server.clone(),
        state_dir: state_dir.clone(),
        needs,
        accepts_gap,
        files: files::files_below(&copies).into_iter().map(read).collect::<Result<_>>()?,
        passwords: passwords(node),
    };
    let user = node.user.clone();
    plan.step(&text, move || user.act(|| recover(&first))?);
    plan.step("turn off the copy's archiving, subscriptions and background jobs, and replace quorate's passwords", || Ok(()));
    Ok(())
}

/// A role that the new cluster does not use yet gets the password that it would be created with.
fn passwords(node: &Node) -> Vec<(&'static str, String)> {
    let read = |name: &str| os::read_text(node.directory.join(name)).ok();
    let peer = read(PEER_PASSFILE).and_then(|line| Some(line.rsplit(':').next()?.to_owned()));
    let pooler = read(POOLER_PASSWORD).or_else(|| read(ROUTE_PASSWORD));
    let all = [(PEER_USER, peer), (ROUTE_USER, read(ROUTE_PASSWORD)), (POOLER_USER, pooler)];
    all.map(|(role, password)| {
        (role, password.map_or("NULL".into(), |own| roles::hashed(own.trim())))
    })
    .into()
}

fn recover(first: &FirstPrimary) -> Result<()> {
    let mut progress = Progress { origin: first.origin.clone(), remaining: None };
    progress.write(&first.state_dir)?;
    say!("Restoring. The recovery's log is {}.", first.state_dir.join("recovery.log").display());
    let began = os::now();
    let recovered =
        crate::runtime()?.block_on(Box::pin(first.recover())).map_err(|why| eyre!(why))?;
    say!("Recovered in {}: {}.", os::now().since(began), recovered.reached);
    progress.remaining = Some(recovered.remaining);
    progress.write(&first.state_dir)?;
    Ok(std::fs::remove_file(&first.source)?)
}

fn start(server: &PostgresConfig, usual_log: PathBuf) -> Result<()> {
    let log = server.log_file.clone().unwrap_or(usual_log);
    let option = |file: &PathBuf| {
        format!("--options=-c {}", shell_words::quote(&format!("config_file={}", file.display())))
    };
    let programs = Programs::of(server)?;
    let started = programs.run("pg_ctl", |pg_ctl| {
        pg_ctl
            .args(["start", "--wait", "--silent", "--timeout=600", "--pgdata"])
            .arg(&server.data_dir);
        pg_ctl.arg("--log").arg(&log).args(server.config_file.iter().map(option));
    });
    let started = crate::runtime()?.block_on(started);
    started
        .map(drop)
        .map_err(|_| eyre!("the restored server does not start; see {}", log.display()))
}
