//! Releases a server from quorate's control. Each setting that quorate wrote is removed, or kept as
//! an ordinary user setting.

use std::path::Path;

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::NodeId;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql;
use quorate_pgdata::conf as files;
use quorate_pgdata::programs::Programs;

use crate::archive::{Archive, backlog};
use crate::conninfo::{self, query_peer};
use crate::replication::slots;

/// What a server that is started without the agent's command line may need.
const NEEDED: &[&str] = &[
    "max_connections",
    "max_worker_processes",
    "max_wal_senders",
    "max_replication_slots",
    "max_prepared_transactions",
    "max_locks_per_transaction",
    "port",
    "unix_socket_directories",
];

/// Restores the configuration of a running server whose agent has stopped. A standby keeps
/// streaming from `upstream`. Returns messages that describe what was done.
///
/// # Errors
/// A message that includes what is left to do manually.
pub async fn give_back(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    upstream: Option<&NodeId>,
) -> Result<Vec<String>, String> {
    let mut done = vec![];
    let file_error = |e: std::io::Error| format!("{}: {e}", postgres.data_dir.display());
    crate::tls::stop_requiring(postgres)?;
    files::uncover_user_values(&postgres.data_dir).map_err(file_error)?;
    done.push("restore_command is taken from your configuration files again".to_owned());
    // An empty `primary_slot_name` was masking the user's value.
    let mut own = vec![("restore_command", user_restore_command(&config.state_dir))];
    own.extend([
        ("primary_slot_name", None),
        (quorate_pgdata::settings::RETRY, None),
        (quorate_pgdata::settings::RECEIVER_TIMEOUT, None),
    ]);
    if let Some(upstream) = upstream {
        let me = config.node.node_id.as_str();
        let way = conninfo::conninfo(postgres, &config.routes, upstream, me);
        let way = way.ok_or_else(|| format!("no address is configured for {upstream}"))?;
        own.push(("primary_conninfo", Some(way)));
        let by = postgres.replication_passfile.as_ref();
        let by = by.map_or(String::new(), |f| {
            format!(", with the password file {}: keep it, or provide your own", f.display())
        });
        done.push(format!(
            "primary_conninfo points to {upstream}, as user {}{by}",
            postgres.peer_user()
        ));
    }
    let session = Session::connect(postgres).await;
    if let Ok(session) = &session {
        if let Ok(whose) = sql::waited_for(session).await
            && slots::are_managed(&whose)
        {
            own.push((quorate_pgdata::settings::WAITED_FOR, None));
        }
        done.extend(drop_slots(session).await);
    }
    let mut kept = vec![];
    if let Ok(session) = &session {
        // Keep the command-line settings that this server or its standbys need in order to start.
        let found = sql::command_line_only(session, NEEDED).await;
        let found = found
            .map_err(|e| format!("cannot read the settings of the configuration files: {e}"))?;
        for (name, now, in_files) in found {
            let less = now.parse::<u64>().is_ok_and(|n| in_files.parse().is_ok_and(|f| n > f));
            let listed = in_files.split(',').any(|one| one.trim() == now);
            let address = !name.starts_with("max_") && !listed;
            if let Some(name) = NEEDED.iter().find(|n| **n == name).filter(|_| less || address) {
                kept.push(format!("{name} = {now}"));
                own.push((name, Some(now)));
            }
        }
    }
    if !kept.is_empty() {
        done.push(format!(
            "wrote {} to postgresql.auto.conf: a standby does not start with lower limits than \
             its primary. To lower one: change the primary first, then its standbys",
            kept.join(", ")
        ));
    }
    let own: Vec<_> = own.iter().map(|(name, value)| (*name, value.as_deref())).collect();
    files::write_own(&postgres.data_dir, &own).map_err(file_error)?;
    if let Some(upstream) = upstream
        && let Some(slot) = missing_upstream_slot(config, postgres, upstream).await
    {
        let none = [("primary_slot_name", Some(""))];
        files::write_own(&postgres.data_dir, &none).map_err(file_error)?;
        done.push(format!(
            "your configuration names the slot {slot}, which does not exist on {upstream}, so \
             this standby streams without a slot: run SELECT \
             pg_create_physical_replication_slot('{slot}') on {upstream}, then ALTER SYSTEM \
             RESET primary_slot_name here"
        ));
    }
    let session = session.map_err(|e| {
        format!("the server does not respond ({e}): reload its configuration manually")
    })?;
    session.execute("SELECT pg_reload_conf()").await.map_err(|e| format!("reload: {e}"))?;
    note_synchronous_standbys(&session, &mut done).await;
    done.extend(backlog::left_to_its_owner(&config.state_dir, &postgres.data_dir));
    // `pg_ctl restart` would reuse the agent's command line.
    files::forget_options(&postgres.data_dir).map_err(file_error)?;
    done.push(
        "the settings on the server's command line (quorate doctor: fixed) apply until the next \
         restart, including restart_after_crash = off: if a backend crashes, the server stops \
         and is not restarted. Restart the server soon"
            .into(),
    );
    done.push(
        "quorate no longer retains WAL for offline standbys with its slots and wal_keep_size: \
         configure your own retention (pg_create_physical_replication_slot with \
         primary_slot_name, or wal_keep_size)"
            .into(),
    );
    Ok(done)
}

/// Says so if the server keeps waiting for synchronous standbys.
async fn note_synchronous_standbys(session: &Session, done: &mut Vec<String>) {
    let sync = "SELECT setting FROM pg_settings WHERE name = 'synchronous_standby_names'";
    if let Ok(row) = session.query_one(sync, &[]).await {
        let names: String = row.get(0);
        if !names.is_empty() {
            done.push(format!(
                "synchronous_standby_names remains {names:?}: it is no longer updated \
                 automatically when a standby goes offline"
            ));
        }
    }
}

/// The user's `primary_slot_name`, if the upstream has no such slot. The standby could not stream
/// with that setting.
async fn missing_upstream_slot(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    upstream: &NodeId,
) -> Option<String> {
    let programs = Programs::of(postgres).ok()?;
    let asked = programs.run("postgres", |c| {
        c.arg("-D").arg(&postgres.data_dir).args(["-C", "primary_slot_name"]);
        if let Some(file) = postgres.current_config_file() {
            c.arg("-c").arg(format!("config_file={}", file.display()));
        }
    });
    let slot = asked.await.ok()?.trim().to_owned();
    if slot.is_empty() {
        return None;
    }
    // The name comes from the user's files, so it is compared here and never put into SQL.
    let slots =
        query_peer(config, postgres, upstream, "SELECT slot_name FROM pg_replication_slots");
    (!slots.await.ok()?.contains(&slot)).then_some(slot)
}

/// After [`give_back`], moves the settings that Patroni controls to `postgresql.conf`, which it
/// rewrites. In `postgresql.auto.conf` they would override it, and it would promote a standby that
/// commits do not wait for.
pub async fn give_to_patroni(postgres: &PostgresConfig) -> Result<String, String> {
    use std::io::Write as _;
    let names = NEEDED.iter().chain(&[
        "synchronous_standby_names",
        "primary_conninfo",
        "primary_slot_name",
    ]);
    let moved: Vec<_> = names
        .filter_map(|name| Some((*name, files::auto_value(&postgres.data_dir, name)?)))
        .collect();
    let with_values = |has_values: bool| {
        Vec::from_iter(moved.iter().map(|(name, value)| (*name, has_values.then_some(&**value))))
    };
    let path = postgres.main_file();
    let written = std::fs::File::options().append(true).open(&path).and_then(|mut file| {
        file.write_all(&quorate_pgdata::settings::with("\n", &with_values(true)))?;
        file.sync_all()?;
        files::write_own(&postgres.data_dir, &with_values(false))
    });
    written.map_err(|error| format!("{}: {error}", path.display()))?;
    let reload =
        async { Session::connect(postgres).await?.execute("SELECT pg_reload_conf()").await };
    reload.await.map_err(|error| format!("reload: {error}"))?;
    Ok(format!(
        "moved the replication settings and limits to {}, where Patroni can change them",
        path.display()
    ))
}

/// Drops quorate's slots. Nothing advances them any more, so they would fill the disk with WAL.
async fn drop_slots(session: &Session) -> Option<String> {
    let kept = sql::kept_slots(session).await.ok()?;
    let mut dropped = 0;
    let mut left = vec![];
    for slot in kept {
        match sql::drop_slot(session, &slot.name).await {
            Ok(()) if !slot.active => dropped += 1,
            _ => left.push(slot.name),
        }
    }
    if !left.is_empty() {
        return Some(format!(
            "standbys still use the slots {}: drop them once they are unused, or they retain WAL \
             indefinitely",
            left.join(", ")
        ));
    }
    (dropped > 0).then(|| format!("dropped {dropped} slots that retained WAL for other nodes"))
}

/// The `restore_command` that the user had set with ALTER SYSTEM.
fn user_restore_command(state_dir: &Path) -> Option<String> {
    Archive::load(state_dir).system
}
