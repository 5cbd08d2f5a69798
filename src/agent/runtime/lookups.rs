//! On the primary, repairs what the routes need in the databases. One that is restored or created again lacks it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_fencing::managed_server::has_ever_run;
use quorate_model::Timestamp;
use quorate_model::link::sql::literal;
use quorate_model::wording::joined;
use quorate_os as os;
use quorate_pgclient::lookups;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use quorate_pgdata::directory::STANDBY_SIGNAL;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(5);
/// How many new databases are entered in one round. Of the others, it is the one checked longest ago.
const NEW_MAX: usize = 20;

/// Why PgBouncer cannot look up passwords, by the database's name.
type Broken = BTreeMap<String, String>;
/// When each database was last found in order, by its OID.
type Checked = BTreeMap<String, Timestamp>;

async fn round(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    checked: &mut Checked,
) -> Result<Broken, QueryError> {
    let needs = lookups::needs(&config.cluster);
    let cases = needs
        .iter()
        .map(|(name, own)| format!("WHEN {} THEN {}", literal(name), own.may_connect(name)));
    let sql = format!(
        "SELECT jsonb_build_array(datname, oid::text, CASE datname {} END) FROM pg_database \
         WHERE datallowconn AND datname IN ({})",
        joined(cases, " "),
        joined(needs.keys().map(|name| literal(name)), ", ")
    );
    let rows = Session::connect_spare(postgres).await?.values(&sql).await?;
    let rows =
        rows.iter().filter_map(|row| serde_json::from_str::<(String, String, bool)>(row).ok());
    let mut all = Vec::from_iter(rows.map(|(name, oid, may_connect)| {
        (checked.get(&oid).copied().filter(|_| may_connect), oid, name)
    }));
    all.sort();
    let new = all.iter().filter(|(at, ..)| at.is_none()).count().min(NEW_MAX);
    let mut broken = Broken::new();
    for (_, oid, name) in all.into_iter().take(new + 1) {
        let Some(own) = needs.get(name.as_str()) else { continue };
        checked.remove(&oid);
        if !own.are_met(postgres, &name).await? {
            if let Err(why) = own.meet(postgres, &name).await {
                broken.extend(own.has_lookup().then(|| (name, why.to_string())));
                continue;
            }
            tracing::info!("gave the routes what they need in the database {name}");
        }
        checked.insert(oid, os::now());
    }
    Ok(broken)
}

pub(super) fn start(
    mut running: watch::Receiver<Arc<AgentConfig>>,
) -> std::io::Result<watch::Receiver<Broken>> {
    let (broken, reported) = watch::channel(Broken::new());
    let Some(postgres) = running.borrow().postgres.clone() else { return Ok(reported) };
    os::on_own_thread("lookups", async move || {
        let mut checked = Checked::new();
        loop {
            let config = Arc::clone(&running.borrow_and_update());
            let is_needed = !lookups::needs(&config.cluster).is_empty();
            let is_primary = is_needed
                && has_ever_run(&config.state_dir)
                && os::postmaster(&postgres.data_dir).is_some()
                && !postgres.data_dir.join(STANDBY_SIGNAL).exists();
            if is_primary {
                // A server that does not answer has findings of its own.
                let found =
                    tokio::time::timeout(INTERVAL * 4, round(&config, &postgres, &mut checked));
                found.await.into_iter().flatten().for_each(|found| _ = broken.send_replace(found));
            } else {
                checked.clear();
                broken.send_replace(Broken::new());
            }
            tokio::select! {
                changed = running.changed() => match changed {
                    Ok(()) => checked.clear(),
                    Err(_) => return,
                },
                () = tokio::time::sleep(INTERVAL), if is_needed => {}
            }
        }
    })?;
    Ok(reported)
}
