//! Ends the requests that a PgBouncer has sent to a former primary. On a host that has died they would hang for
//! many minutes, and keep their places in the pool.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_model::route::Pooler;
use quorate_os as os;
use quorate_wire::outbound::Postgres;
use tokio::time::{sleep, timeout};
use tokio_postgres::SimpleQueryRow;

use crate::pgbouncer::{self, text};

/// How long PgBouncer may take to notice that a connection is closed.
const CLOSED_WITHIN: Duration = Duration::from_millis(500);

/// A server connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Connection {
    database: String,
    local: SocketAddr,
    remote: SocketAddr,
    /// PgBouncer's name for its client; empty if it has none.
    client: String,
}

impl Connection {
    /// `None` for a Unix socket, whose end PgBouncer always notices.
    fn of(row: &SimpleQueryRow) -> Option<Self> {
        let address = |host, port| {
            Some(SocketAddr::new(text(row, host).parse().ok()?, text(row, port).parse().ok()?))
        };
        Some(Self {
            database: text(row, "database"),
            local: address("local_addr", "local_port")?,
            remote: address("addr", "port")?,
            client: text(row, "link"),
        })
    }
}

/// The server connections whose rows of `SHOW SERVERS` are wanted.
pub(super) async fn list(
    admin: &Postgres,
    is_wanted: impl Fn(&SimpleQueryRow) -> bool,
) -> Result<Vec<Connection>, String> {
    let rows = admin.rows("SHOW SERVERS").await?;
    Ok(rows.iter().filter(|row| is_wanted(row)).filter_map(Connection::of).collect())
}

/// Closes these connections and their clients. If that cannot be done singly, all clients of their databases are closed.
pub(super) async fn close(
    (admin, pooler): (&Postgres, &Pooler),
    mut stale: Vec<Connection>,
) -> Result<(), String> {
    if stale.is_empty() {
        return Ok(());
    }
    // A pool without any connection refuses its clients if its last login has failed.
    pgbouncer::await_logins(admin).await;
    // Clients have an id from version 1.24 on.
    let clients = admin.rows("SHOW CLIENTS").await?;
    let is_stale = |row: &&SimpleQueryRow| {
        !text(row, "link").is_empty() && stale.iter().any(|one| one.client == text(row, "ptr"))
    };
    for id in clients.iter().filter(is_stale).filter_map(|row| text(row, "id").parse::<u64>().ok())
    {
        // The client may have left.
        let _ = admin.rows(&format!("KILL_CLIENT {id}")).await;
    }
    let ends = BTreeSet::from_iter(stale.iter().map(|one| (one.local, one.remote)));
    os::sockets::shut_down("pgbouncer", &ends);
    let closed = async {
        while !stale.is_empty() {
            sleep(Duration::from_millis(5)).await;
            let open = list(admin, |_| true).await?;
            stale.retain(|one| {
                open.iter().any(|other| (other.local, other.remote) == (one.local, one.remote))
            });
        }
        Ok(())
    };
    if let Ok(closed) = timeout(CLOSED_WITHIN, closed).await {
        return closed;
    }
    let databases = stale.into_iter().map(|one| one.database);
    pgbouncer::disconnect(admin, pooler.only(databases)).await
}
