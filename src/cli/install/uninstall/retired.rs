//! `quorate uninstall --retired`: stops everything on the host of a retired node, and deletes its keys.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::ByteSlice as _;
use color_eyre::Result;
use futures_util::future::join_all;
use quorate_config as config;
use quorate_config::AgentConfig;
use quorate_config::agent::TLS_DIRECTORY;
use quorate_os as os;
use quorate_routing::pooler_files::{self, Features};
use quorate_setup::bundle;
use quorate_setup::production::BACKUP_CONFIG;
use quorate_wire::credentials::certificates;
use quorate_wire::tls::common_name;

use super::{delete, delete_sudoers, disable};
use crate::host::{self, AGENT, ETC, PLANE};
use crate::install::node::{AGENT_UNIT, reports, stop_server};
use crate::install::pgbouncer::PGBOUNCER_INI;
use crate::install::plan::{self, Plan};
use crate::install::services::{ETCD_UNIT, INSTALLED_FROM, PLANE_UNIT};
use crate::{release, runtime};

const CONNECTS_WITHIN: Duration = Duration::from_secs(3);

pub(super) fn plan() -> Result<Plan> {
    let mut plan = Plan::default();
    let etc = Path::new(ETC);
    let mut secrets = earlier_versions(&etc.join(BACKUP_CONFIG));
    secrets.push(etc.join(BACKUP_CONFIG));
    // A plane without a member of its own is not the node's, and may be the only one.
    if etc.join(config::member::FILE).exists() {
        disable(&[PLANE_UNIT, ETCD_UNIT], &mut plan);
        secrets.push(config::plane::read_state_dir(PLANE.as_ref())?.join("certificates"));
        secrets.push(etc.join("plane"));
    }
    disable(&[AGENT_UNIT], &mut plan);
    // Without that directory, an earlier run has stopped the server.
    if etc.join("agent").exists() {
        let config = AgentConfig::read(AGENT.as_ref())?;
        stop_node(&config, &mut plan)?;
        delete_sudoers(&config.cluster, &mut plan);
        let own = ["certificates", "passwords", TLS_DIRECTORY];
        secrets.extend(own.map(|name| config.state_dir.join(name)));
        let poolers = config.cluster.routes.iter().filter_map(|route| route.pooler());
        for pooler in poolers.filter(|pooler| pooler.pair_file().exists()) {
            // PgBouncer would not start with the name of a certificate that is gone.
            let text = pooler_files::settings(pooler, &Features::default());
            plan.change("", &pooler.settings_file(), move |file| {
                quorate_os::files::replace(file, text.as_bytes()).map_err(std::io::Error::other)
            });
            secrets.push(pooler.pair_file());
        }
        for copy in copies_of_directory(&config) {
            secrets
                .extend(["agent", "plane", bundle::SERVER, BACKUP_CONFIG].map(|it| copy.join(it)));
            let authority = copy.ancestors().nth(2).filter(|root| root.join("authority").exists());
            plan.remaining.extend(authority.map(|root| {
                format!(
                    "move {} off this host; it has the keys of the whole cluster",
                    root.display()
                )
            }));
        }
    }
    stop_pooler(&mut plan)?;

    secrets.iter().chain([&etc.join("agent")]).for_each(|path| delete(path, &mut plan));
    Ok(plan)
}

/// The copies that `install` has kept of a file.
fn earlier_versions(file: &Path) -> Vec<PathBuf> {
    let first = file.with_added_extension(quorate_os::files::ASIDE).to_string_lossy().into_owned();
    let beside = file.with_file_name("").read_dir().into_iter().flatten().flatten();
    beside.map(|entry| entry.path()).filter(|it| it.to_string_lossy().starts_with(&first)).collect()
}

/// The node's directories that were brought to this host: those that `install` has noted, and any other in or near
/// a home directory, where the manual puts them.
fn copies_of_directory(config: &AgentConfig) -> BTreeSet<PathBuf> {
    let inside = |directories: &[PathBuf]| {
        let entries = directories.iter().flat_map(|it| it.read_dir()).flatten().flatten();
        let found = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        Vec::from_iter(found.map(|entry| entry.path()))
    };
    let mut level = inside(&["/home".into()]);
    level.extend([PathBuf::from("/root"), "/tmp".into()].into_iter().chain(std::env::home_dir()));
    let noted = os::read_text(Path::new(ETC).join(INSTALLED_FROM)).unwrap_or_default();
    let mut all = BTreeSet::from_iter(noted.lines().map(PathBuf::from));
    for _ in 0..3 {
        level = inside(&level);
        all.extend(level.iter().cloned());
    }
    let is_of_this_node = |directory: &PathBuf| {
        let name = || common_name(certificates(&directory.join("agent/cert.pem")).ok()?.first()?);
        // Another installation may use the same names.
        let password = |root: &Path| std::fs::read(root.join(bundle::ROUTE_PASSWORD)).ok();
        let authority = |root: &Path| certificates(&root.join("agent/ca.pem")).ok();
        let is_same = || {
            authority(directory) == authority(ETC.as_ref())
                || password(directory).is_some_and(|own| Some(own) == password(ETC.as_ref()))
        };
        name().as_deref() == Some(config.node.node_id.as_str()) && is_same()
    };
    all.into_iter()
        .filter(|it| os::FolderId::of(it).ok() != os::FolderId::of(ETC.as_ref()).ok())
        .filter(is_of_this_node)
        .collect()
}

/// An agent that takes the connection, but sends no report, has refused this node's certificate.
fn reaches_a_peer(config: &AgentConfig) -> Result<bool> {
    let peers = config.cluster.nodes.iter().filter(|node| node.node_id != config.node.node_id);
    let attempts = peers.map(async |node| {
        let connection = tokio::net::TcpStream::connect(node.agent_address.as_str());
        matches!(tokio::time::timeout(CONNECTS_WITHIN, connection).await, Ok(Ok(_)))
    });
    Ok(runtime()?.block_on(join_all(attempts)).contains(&true))
}

fn stop_node(config: &AgentConfig, plan: &mut Plan) -> Result<()> {
    let me = &config.node.node_id;
    let mut processes = vec![];
    for (node, report) in runtime()?.block_on(reports(config)) {
        match report {
            Ok(own) if node == *me && own.holding.is_none() => {
                processes.extend([own.pids.postmaster, own.pids.guard]);
            }
            Ok(_) if plan.obstacles.is_empty() => plan.obstacles.push(format!(
                "{me} is still in the cluster. Hint: first run `quorate node retire {me}`"
            )),
            _ => {}
        }
    }
    if release::saved_token(config).is_some() {
        plan.obstacles
            .push(format!("{me} was released and not retired, so its server may be in use"));
    } else if !reaches_a_peer(config)? {
        plan.announced.push(format!(
            "WARNING: treat {me} as retired, although no other agent can be reached to confirm that"
        ));
    }
    let Some(data_dir) = config.data_dir() else { return Ok(()) };
    let user = host::agent_user(config)?;
    let guard = processes.pop().flatten().and_then(os::Process::of);
    let server = os::postmaster(data_dir).or(processes.pop().flatten()).and_then(os::Process::of);
    if let Some(server) = server {
        // The process IDs come from the agent's user, so root does not send the signals.
        plan.step(&format!("stop the server in {}", data_dir.display()), move || {
            user.act(|| {
                stop_server(server)?;
                let running = guard.filter(os::Process::still_runs);
                running.inspect(|guard| os::signal(guard.pid, rustix::process::Signal::KILL));
                Ok(())
            })?
        });
    }
    plan.announced.push(format!("keep the data in {}, for you to wipe", data_dir.display()));
    Ok(())
}

/// A PgBouncer that no agent updates would keep sending clients to the last primary.
fn stop_pooler(plan: &mut Plan) -> Result<()> {
    let ini = Path::new(PGBOUNCER_INI);
    if !plan::read(ini)?.is_some_and(|text| text.contains("%include /etc/pgbouncer/quorate/")) {
        return Ok(());
    }
    disable(&["pgbouncer.service"], plan);
    let users_file = ini.with_file_name("userlist.txt");
    for file in earlier_versions(&users_file).into_iter().chain([users_file]) {
        let users = plan::read_bytes(&file)?.unwrap_or_default();
        let kept = users.lines_with_terminator().filter(|line| !line.starts_with(b"\"quorate_"));
        let kept = bstr::concat(kept);
        if kept != users {
            let what = format!("remove quorate's users from {}", file.display());
            plan.change(&what, &file, move |file| {
                quorate_os::files::replace(file, &kept).map_err(std::io::Error::other)
            });
        }
    }
    Ok(())
}
