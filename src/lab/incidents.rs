//! Stages ordinary incidents inside a lab's servers, by what an application or a DBA might do.

use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_model::staged_incident::Incident;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::client::{Server, USER};
use crate::{Lab, What};

type Staged<T = ()> = Result<T, String>;

/// The application that the staged sessions claim to be.
const APPLICATION: &str = "report";
/// That of the staged prepared transaction.
pub const GID: &str = "order-4711";

struct Session(Client);

impl Session {
    async fn open(server: Server<'_>, database: &str) -> Staged<Self> {
        Self::open_as(server, database, (USER, APPLICATION)).await
    }

    async fn open_as(
        server: Server<'_>,
        database: &str,
        (user, name): (&str, &str),
    ) -> Staged<Self> {
        let mut config = server.postgres();
        config.user(user).dbname(database).application_name(name);
        let (client, connection) =
            config.connect(NoTls).await.map_err(|error| error.to_string())?;
        quorate_os::tasks::spawn(connection);
        Ok(Self(client))
    }

    /// Runs each statement in its own transaction, and returns the first value of the last.
    async fn run(&self, statements: &[&str]) -> Staged<String> {
        let mut value = None;
        for statement in statements {
            let messages = self.0.simple_query(statement).await.map_err(|error| {
                error.as_db_error().map_or(error.to_string(), |own| own.message().into())
            })?;
            value = messages.iter().find_map(|message| match message {
                SimpleQueryMessage::Row(row) => row.get(0).map(String::from),
                _ => None,
            });
        }
        Ok(value.unwrap_or_default())
    }

    async fn until(&self, condition: &str) -> Staged {
        for _ in 0..200 {
            if self.run(&[condition]).await.as_deref() == Ok("t") {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err(format!("waited 20 s for {condition}"))
    }

    /// Waits until the server closes the session.
    async fn ended(&self) {
        while !self.0.is_closed() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

impl Lab {
    /// Stages an incident on the primary, or on a standby if that is where it happens.
    pub async fn stage_anywhere(&self, incident: Incident, primary: &str) -> Staged {
        use Incident::{CorruptPage, PausedReplay, ReplayConflict, WrongSetting};
        let is_of_standby =
            matches!(incident, CorruptPage | PausedReplay | ReplayConflict | WrongSetting);
        let node = self
            .nodes()
            .find(|node| (*node != primary) == is_of_standby)
            .ok_or("the lab has no such node")?;
        self.stage(incident, node, || ()).await
    }

    /// Stages an incident on a node, and calls `staged` once it has begun. One that needs open sessions
    /// returns when they have been ended.
    pub async fn stage(&self, incident: Incident, node: &str, staged: impl FnOnce()) -> Staged {
        let nodes = self.status();
        let own = nodes.iter().find(|one| one.node_id == node).ok_or("the lab has no such node")?;
        let redis = own.redis_port.ok_or("this node has no Redis");
        let password = self.password();
        let at = |port| Server { port, password: password.as_deref() };
        let pooler = self.pgbouncer_port().ok_or("this needs a lab with --pgbouncer");
        match incident {
            Incident::Crash => {
                return self.kill(node, What::Postgres).map(|_| staged()).map_err(|error| error.0);
            }
            Incident::Hang => {
                return self
                    .freeze(node, What::Postgres, true)
                    .map(|_| staged())
                    .map_err(|error| error.0);
            }
            Incident::FullRedis => return fill_redis(at(redis?)).await.map(|()| staged()),
            Incident::EndlessScript => return endless_script(at(redis?), staged).await,
            Incident::IdleTransactions => return fill_pool(at(pooler?), staged).await,
            Incident::PausedPooler => {
                return Session::open(at(pooler?), "pgbouncer")
                    .await?
                    .run(&["PAUSE"])
                    .await
                    .map(|_| staged());
            }
            _ => {}
        }
        let primary =
            nodes.iter().find(|one| one.role == "primary").ok_or("there is no primary")?;
        let server = at(own.postgres_port);
        let here = Session::open(server, "postgres").await?;
        let primary = Session::open(at(primary.postgres_port), "postgres").await?;
        match incident {
            Incident::ReadOnly => {
                here.run(&[
                    "ALTER SYSTEM SET default_transaction_read_only = on",
                    "SELECT pg_reload_conf()",
                ])
                .await?;
            }
            Incident::AbandonedSlot => {
                here.run(&["SELECT pg_create_physical_replication_slot('old_replica', true)"])
                    .await?;
                let segment =
                    ["SELECT pg_logical_emit_message(true, 'lab', '')", "SELECT pg_switch_wal()"];
                primary.run(&segment.repeat(10)).await?;
            }
            Incident::WrongSetting => {
                let file = here.run(&["SHOW config_file"]).await?;
                let text = std::fs::read_to_string(&file).map_err(|error| error.to_string())?;
                std::fs::write(&file, text + "work_men = 8MB\n")
                    .map_err(|error| error.to_string())?;
                self.kill(node, What::Postgres).map_err(|error| error.0)?;
            }
            Incident::CorruptPage => self.damage_page(node, &here, &primary).await?,
            Incident::ReplayConflict => {
                return block_replay(here, primary, staged).await;
            }
            Incident::LockQueue => {
                here.run(&[
                    "CREATE TABLE IF NOT EXISTS invoices (n int)",
                    "BEGIN",
                    "LOCK invoices",
                ])
                .await?;
                return crowd(server, 12, "INSERT INTO invoices VALUES (1)", staged).await;
            }
            Incident::QueryStorm => {
                let query = "SET jit = off; SET statement_timeout = '10min'; \
                    SELECT count(*) FROM (SELECT generate_series(1, 1e12::bigint)) s";
                return crowd(server, 60, query, staged).await;
            }
            Incident::Wraparound => {
                let holder = age_database(server, &here).await?;
                staged();
                holder.ended().await;
                return Ok(());
            }
            Incident::ReadOnlyDatabase => {
                let alter = "ALTER DATABASE shop SET default_transaction_read_only = on";
                here.run(&["CREATE DATABASE shop", alter]).await?;
            }
            Incident::PausedReplay => _ = here.run(&["SELECT pg_wal_replay_pause()"]).await?,
            Incident::PreparedTransaction => {
                let create = "CREATE TABLE IF NOT EXISTS invoices (n int)";
                let prepare = format!("PREPARE TRANSACTION '{GID}'");
                here.run(&[create, "BEGIN", "LOCK invoices", &prepare]).await?;
                return crowd(server, 12, "INSERT INTO invoices VALUES (1)", staged).await;
            }
            Incident::ConnectionLeak => return leak(server, here, primary, staged).await,
            _ => {}
        }
        staged();
        Ok(())
    }

    async fn damage_page(&self, node: &str, here: &Session, primary: &Session) -> Staged {
        let create = "CREATE TABLE damaged WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 5000)";
        primary
            .run(&["DROP TABLE IF EXISTS damaged", create, "VACUUM FREEZE damaged", "CHECKPOINT"])
            .await?;
        let end = primary.run(&["SELECT pg_current_wal_lsn()"]).await?;
        here.until(&format!(
            "SELECT coalesce(pg_last_wal_replay_lsn() >= '{end}' OR NOT pg_is_in_recovery(), true)"
        ))
        .await?;
        let file = here.run(&["CHECKPOINT", "SELECT pg_relation_filepath('damaged')"]).await?;
        // A page that is added behind the server's back is in no cache.
        let path = self.data_dir(node).join(file);
        let damage = || {
            let file = std::fs::File::options().read(true).write(true).open(&path)?;
            let mut page = [0; 8_192];
            file.read_exact_at(&mut page, 0)?;
            file.write_all_at(&page, file.metadata()?.len())
        };
        damage().map_err(|error| format!("{}: {error}", path.display()))?;
        match here.run(&["SELECT count(*) FROM damaged"]).await {
            Err(error) if error.contains("invalid page") => Ok(()),
            other => Err(format!("the server did not notice the damage: {other:?}")),
        }
    }
}

/// Blocks a standby's replay with a query, until that is ended.
async fn block_replay(here: Session, primary: Session, staged: impl FnOnce()) -> Staged {
    primary.run(&["CREATE TABLE reports ()"]).await?;
    here.until("SELECT to_regclass('reports') IS NOT NULL").await?;
    here.run(&["ALTER SYSTEM SET max_standby_streaming_delay = -1", "SELECT pg_reload_conf()"])
        .await?;
    here.run(&["BEGIN", "SELECT FROM reports"]).await?;
    primary.run(&["DROP TABLE reports"]).await?;
    staged();
    here.ended().await;
    Ok(())
}

/// Runs one statement in many sessions, until all have ended.
async fn crowd(server: Server<'_>, count: usize, statement: &str, staged: impl FnOnce()) -> Staged {
    let mut sessions = vec![];
    for _ in 0..count {
        sessions.push(Session::open(server, "postgres").await?);
    }
    staged();
    let statements = [statement];
    join_all(sessions.iter().map(|session| session.run(&statements))).await;
    Ok(())
}

async fn leak(
    server: Server<'_>,
    here: Session,
    primary: Session,
    staged: impl FnOnce(),
) -> Staged {
    if primary.run(&["SELECT to_regrole('bill') IS NULL"]).await? == "t" {
        let password = server.password.unwrap_or_default();
        primary.run(&[&format!("CREATE ROLE bill LOGIN PASSWORD '{password}'")]).await?;
    }
    here.until("SELECT to_regrole('bill') IS NOT NULL").await?;
    drop((here, primary));
    let mut sessions = vec![];
    // The sessions that have just been closed free their places a moment later.
    for _ in 0..5 {
        while let Ok(session) = Session::open_as(server, "postgres", ("bill", "billing")).await {
            sessions.push(session);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let first = sessions.first().ok_or("the application could not connect")?;
    staged();
    first.ended().await;
    Ok(())
}

/// The default pool has twenty connections. The other clients wait, and then leave.
async fn fill_pool(server: Server<'_>, staged: impl FnOnce()) -> Staged {
    let mut sessions = vec![];
    for _ in 0..20 {
        let session = Session::open_as(server, "postgres", (USER, "checkout")).await?;
        session.run(&["BEGIN", "SELECT 1"]).await?;
        sessions.push(session);
    }
    crowd(server, 5, "SELECT 1", staged).await?;
    join_all(sessions.iter().map(Session::ended)).await;
    Ok(())
}

async fn endless_script(server: Server<'_>, staged: impl FnOnce()) -> Staged {
    let mut server = server.redis().await?;
    match server.call::<()>(&["EVAL", "while true do end", "0"]).await {
        Err(quorate_wire::redis::Error::Unreachable(_)) => {
            staged();
            Ok(())
        }
        other => Err(format!("the script did not keep running: {other:?}")),
    }
}

/// Dates a table back instead of running two billion transactions. Returns the session whose lock keeps
/// autovacuum from freezing it.
async fn age_database(server: Server<'_>, here: &Session) -> Staged<Session> {
    const OLD: &str = "((txid_current() + 2147483648 + 900000) % 4294967296)::text::xid";
    here.run(&["CREATE DATABASE aged"]).await?;
    let holder = Session::open(server, "aged").await?;
    let date_back = format!("UPDATE pg_class SET relfrozenxid = {OLD} WHERE relname = 'history'");
    holder.run(&["CREATE TABLE history ()", &date_back]).await?;
    let old = holder.run(&["SELECT relfrozenxid FROM pg_class WHERE relname = 'history'"]).await?;
    holder.run(&["BEGIN", "LOCK history IN SHARE UPDATE EXCLUSIVE MODE"]).await?;
    let date_back = format!("UPDATE pg_database SET datfrozenxid = '{old}' WHERE datname = 'aged'");
    // The end of a VACUUM computes the limit anew.
    here.run(&[&date_back, "VACUUM FREEZE"]).await?;
    match here.run(&["SELECT txid_current()"]).await {
        Err(error) if error.contains("wraparound") => Ok(holder),
        other => Err(format!("the server did not reach the limit: {other:?}")),
    }
}

async fn fill_redis(server: Server<'_>) -> Staged {
    let mut server = server.redis().await?;
    server.call::<()>(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]).await?;
    server.call::<()>(&["CONFIG", "SET", "maxmemory", "8mb"]).await?;
    let value = "x".repeat(1_000);
    for number in 0..20_000 {
        match server.call::<()>(&["SET", &format!("filler:{number}"), &value]).await {
            Err(error) if error.is("OOM") => return Ok(()),
            result => result?,
        }
    }
    Err("Redis has not filled up".into())
}
