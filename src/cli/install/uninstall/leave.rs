//! Releases this host's node, and gives its server back to the distribution's unit.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::wording::joined;
use quorate_model::{ClusterId, NodeId};
use quorate_os as os;
use quorate_os::account::Account;
use quorate_os::errln;
use quorate_pgclient::session::Session;
use quorate_pgdata::conf as files;
use quorate_pgdata::directory::STANDBY_SIGNAL;
use quorate_postgres::archive::backlog;
use quorate_postgres::conninfo::query_peer;

use super::{Arguments, delete_sudoers, disable};
use crate::adopt::hello;
use crate::install::node::{AGENT_UNIT, reports, stop_server};
use crate::install::plan::{Access, Plan, systemctl};
use crate::install::services::{ETCD_UNIT, PLANE_UNIT};
use crate::output::say;
use crate::{host, release, runtime};

/// Nothing advances these once the primary is released.
const DROP_SLOTS: &str = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
    WHERE NOT active AND slot_type = 'physical' AND starts_with(slot_name::text, 'quorate_')";

#[derive(Clone)]
struct Host {
    config: Arc<AgentConfig>,
    user: Account,
}

impl Host {
    /// Does asynchronous work as the agent's user.
    fn act<T: Send>(&self, work: impl AsyncFnOnce(&AgentConfig) -> T + Send) -> Result<T> {
        self.user.act(|| Ok(runtime()?.block_on(work(&self.config))))?
    }
}

/// The `start.conf` and the unit of a server in Debian's layout.
fn debian_unit(postgres: &PostgresConfig) -> Option<(PathBuf, String)> {
    let start = postgres.main_file().with_file_name("start.conf");
    let cluster = start.parent()?.strip_prefix("/etc/postgresql").ok()?.to_str()?;
    let (version, name) = cluster.split_once('/')?;
    let unit = format!("postgresql@{version}-{name}.service");
    start.exists().then_some((start, unit))
}

pub(super) fn plan(arguments: &Arguments) -> Result<Plan> {
    let mut plan = Plan::default();
    let file = Path::new(host::AGENT);
    let config = file.exists().then(|| AgentConfig::read(file)).transpose()?;
    stop_plane(config.as_ref().map(|own| &own.cluster.cluster_id), &mut plan);
    let Some(config) = config else { return Ok(plan) };
    let host = Host { user: host::agent_user(&config)?, config: Arc::new(config) };
    if host.config.data_dir().is_none() {
        let found = host.act(async |config| reports(config).await)?;
        let holds =
            found.iter().find(|(_, report)| report.as_ref().is_ok_and(|own| own.holding.is_some()));
        plan.obstacles.extend(holds.map(|(node, _)| {
            format!("{node} is still the primary, and may need this vote. Hint: uninstall a witness last")
        }));
        disable(&[AGENT_UNIT], &mut plan);
        return Ok(plan);
    }
    let upstream = release_node(&host, arguments, &mut plan)?;
    let unit = host.config.postgres.as_ref().and_then(debian_unit);
    let is_back = unit.as_ref().is_some_and(|(_, unit)| systemctl(&["is-active", unit]).is_ok());
    if !is_back || release::saved_token(&host.config).is_none() {
        restore_settings(&host, upstream.clone(), arguments.keep_synchronous, &mut plan);
        disable(&[AGENT_UNIT], &mut plan);
        if let Some((start, unit)) = unit {
            let what = format!("write auto to {}", start.display());
            plan.write(&what, &start, "auto\n", Access::of(&host.user, 0o644))?;
            let is_released = |node: &NodeId| {
                arguments
                    .progress
                    .released
                    .iter()
                    .any(|token| token.starts_with(&format!("{node}=")))
            };
            restart(&host, unit, upstream.filter(is_released), &mut plan);
        } else if host.config.postgres.is_some() {
            plan.remaining
                .push("enable PostgreSQL's own unit, and restart the server with it".into());
        }
    }
    if host.config.redis.is_some() {
        plan.remaining.push(
            "give Redis back to its unit, or it will not start after a reboot; see step 2 of \"To Sentinel\" in docs/start/moving.md".into(),
        );
    }
    if host.config.cluster.backup.is_some() {
        plan.announced.push(
            "WARNING: end the scheduled backups; WAL is still archived, so run pgBackRest yourself"
                .into(),
        );
    }
    delete_sudoers(&host.config.cluster, &mut plan);
    let earlier = arguments.progress.released.clone();
    plan.step("", move || {
        let token = release::saved_token(&host.config).unwrap_or_default();
        let me = format!("{}=", host.config.node.node_id);
        let earlier =
            earlier.iter().filter(|one| !one.starts_with(&me)).map(|one| format!(",{one}"));
        say!("quorate no longer runs here. On the next host, add:");
        say!("  --released {me}{token}{}", String::from_iter(earlier));
        Ok(())
    });
    Ok(plan)
}

/// The clusters of a plane that stay. Without an agent here, a single one is taken to be leaving.
fn other_clusters(own: Option<&ClusterId>, listed: Vec<ClusterId>) -> Vec<ClusterId> {
    let is_alone = own.is_none() && listed.len() == 1;
    listed.into_iter().filter(|id| !is_alone && Some(id) != own).collect()
}

/// Stops this host's plane, unless other clusters depend on it.
fn stop_plane(own: Option<&ClusterId>, plan: &mut Plan) {
    let listed = config::plane::listed_clusters(host::PLANE.as_ref()).unwrap_or_default();
    let others = other_clusters(own, listed);
    if others.is_empty() {
        disable(&[PLANE_UNIT, ETCD_UNIT], plan);
    } else {
        plan.remaining.push(format!(
            "remove the cluster from this host's plane, which keeps running for {}; see \"Adding \
             and removing clusters\" in docs/operate/clusters.md",
            joined(others, ", ")
        ));
    }
}

/// Ends the agent, unless an earlier run has. Returns the primary of a standby.
fn release_node(host: &Host, arguments: &Arguments, plan: &mut Plan) -> Result<Option<NodeId>> {
    let me = &host.config.node.node_id;
    if release::saved_token(&host.config).is_some() {
        let named =
            arguments.progress.primary.as_deref().map(NodeId::from).filter(|node| node != me);
        let signal = host.config.postgres.as_ref().map(|own| own.data_dir.join(STANDBY_SIGNAL));
        if named.is_none() && signal.is_some_and(|file| file.exists()) {
            plan.obstacles
                .push("this server is a standby. Hint: name its primary with --primary".into());
        }
        if let Some(named) = &named {
            let wrong =
                host.act(async |config| release::wrong_primary(config, named, &[]).await)?;
            plan.obstacles.extend(wrong);
        }
        let host = host.clone();
        plan.step("", move || {
            host.act(async |config| release::end_processes(config).await)?.map_err(|why| eyre!(why))
        });
        return Ok(named);
    }
    let found = host.act(async |config| {
        let own = hello(config, me, &config.node.agent_address).await?;
        Ok::<_, String>((release::inspect(config, &arguments.progress, &own).await, own))
    })?;
    let (preflight, own) =
        found.map_err(|why| eyre!("this node's agent must be running: {why}"))?;
    plan.obstacles.extend(preflight.missing);
    plan.announced.extend(preflight.routes.iter().map(|fate| format!("leave the route {fate}")));
    let host = host.clone();
    plan.step(&format!("release {me}, which then never votes or fails over again"), move || {
        host.act(async |config| release::end_agent(config, &own).await)?.map_err(|why| eyre!(why))
    });
    Ok(preflight.primary)
}

fn restore_settings(
    host: &Host,
    upstream: Option<NodeId>,
    keeps_synchronous: bool,
    plan: &mut Plan,
) {
    let own = host.clone();
    let slots = host
        .config
        .postgres
        .as_ref()
        .map(|_| " and replication slots, which keep WAL for offline standbys");
    plan.step(&format!("remove quorate's settings{}", slots.unwrap_or_default()), move || {
        let is_stopped =
            own.config.postgres.as_ref().is_some_and(|own| os::postmaster(&own.data_dir).is_none());
        match own.act(async |config| release::restore(config, upstream.as_ref()).await)? {
            // The files have been written, and only the reload has failed.
            Err(_) if is_stopped => {}
            Err(why) => return Err(eyre!(why)),
            Ok(_) => {}
        }
        // This WAL is in no archive, and its owner has to know.
        let data_dir = own.config.postgres.as_ref().map(|own| &own.data_dir);
        let backlog =
            data_dir.and_then(|dir| backlog::left_to_its_owner(&own.config.state_dir, dir));
        backlog.into_iter().for_each(|text| say!("{text}"));
        Ok(())
    });
    let Some(postgres) = host.config.postgres.as_ref().filter(|_| !keeps_synchronous) else {
        return;
    };
    let what = "reset synchronous_standby_names, so that commits no longer wait for a standby";
    plan.change(what, &postgres.data_dir.join("postgresql.auto.conf"), |file| {
        files::write_own(&file.with_file_name(""), &[("synchronous_standby_names", None)])
    });
}

/// `released` is this standby's primary if that has left, and may have kept a slot for it.
fn restart(host: &Host, unit: String, released: Option<NodeId>, plan: &mut Plan) {
    let host = host.clone();
    plan.step(&format!("restart PostgreSQL as {unit}; that ends all sessions"), move || {
        let Some(postgres) = &host.config.postgres else { return Ok(()) };
        // That only shortens the stop.
        let _ = host.act(async |_| {
            Session::connect(postgres).await?.execute_unbounded("CHECKPOINT").await
        })?;
        os::postmaster(&postgres.data_dir).and_then(os::Process::of).map_or(Ok(()), stop_server)?;
        if let Some(primary) = &released
            && let Err(why) =
                host.act(async |config| query_peer(config, postgres, primary, DROP_SLOTS).await)?
        {
            errln!(
                "quorate: warning: drop the unused quorate_* slots on {primary} yourself: {why}"
            );
        }
        systemctl(&["daemon-reload"])?;
        systemctl(&["start", &unit]).map(drop)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plane_is_kept_for_every_cluster_but_the_one_that_leaves() {
        let kept = |own: Option<&str>, listed: &[&str]| {
            let listed = listed.iter().map(|id| ClusterId::new(*id)).collect();
            joined(other_clusters(own.map(ClusterId::new).as_ref(), listed), " ")
        };
        assert_eq!(kept(Some("orders"), &["orders"]), "");
        assert_eq!(kept(None, &["orders"]), "");
        assert_eq!(kept(Some("orders"), &["orders", "users"]), "users");
        assert_eq!(kept(Some("orders"), &["users"]), "users");
        assert_eq!(kept(None, &["orders", "users"]), "orders users");
    }
}
