//! A client connection to a lab's database, PostgreSQL, Redis, both, or simulated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_adapter::sim::database::{Answer, Request};
use quorate_adapter::sim::log::Write;
use quorate_wire::redis;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_postgres::{AsyncMessage, Client, NoTls};

use crate::redis::{RedisTarget, Writer};

/// The databases that a load writes to.
#[derive(Clone, Debug)]
pub struct Target {
    /// Nodes and their ports on loopback.
    pub nodes: BTreeMap<String, u16>,
    /// Simulated databases instead of PostgreSQL.
    pub simulated: bool,
    /// The nodes' Redis servers, if they have any.
    pub redis: Option<RedisTarget>,
    /// `None` if the servers ask for none.
    pub password: Option<String>,
}

const CONNECT_MAX: Duration = Duration::from_millis(250);
const ANSWER_MAX: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(10);
/// The superuser.
pub(super) const USER: &str = "postgres";

/// A connection to one database.
pub(super) enum Connection {
    /// To PostgreSQL, with the number of warnings received.
    Postgres(Client, Arc<AtomicU64>),
    /// To a simulated database.
    Simulated(BufReader<TcpStream>),
    /// To Redis, and to the PostgreSQL beside it. A row counts only if both have it.
    Redis(Writer, Option<Box<Connection>>),
}

/// The result of a write.
pub(super) enum Wrote {
    /// Acknowledged by a server on this timeline.
    Acknowledged(u32),
    /// Rejected because the node is read-only.
    Elsewhere,
    Failed,
    Unknown,
}

/// One server of a lab, with its password.
#[derive(Clone, Copy)]
pub(super) struct Server<'a> {
    pub(super) port: u16,
    pub(super) password: Option<&'a str>,
}

impl Server<'_> {
    pub(super) fn postgres(self) -> tokio_postgres::Config {
        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(self.port).user(USER).dbname("postgres");
        self.password.inspect(|password| _ = config.password(password));
        config
    }

    pub(super) async fn redis(self) -> Result<redis::Connection, redis::Error> {
        let login = redis::Login { password: self.password.map(Into::into), ..Default::default() };
        redis::Connection::tcp(&format!("127.0.0.1:{}", self.port), &login).await
    }
}

impl Target {
    pub(super) fn server(&self, port: u16) -> Server<'_> {
        Server { port, password: self.password.as_deref() }
    }

    pub(super) async fn connect(&self, port: u16) -> Option<Connection> {
        let Some(redis) = &self.redis else { return self.connect_database(port).await };
        let is_alone = redis.ports.get(&port) == Some(&port);
        let postgres =
            if is_alone { None } else { Some(Box::new(self.connect_database(port).await?)) };
        Some(Connection::Redis(redis.connect(self.server(port)).await?, postgres))
    }

    async fn connect_database(&self, port: u16) -> Option<Connection> {
        if self.simulated {
            let stream = TcpStream::connect(("127.0.0.1", port));
            let stream = tokio::time::timeout(CONNECT_MAX, stream).await.ok()?.ok()?;
            stream.set_nodelay(true).ok()?;
            return Some(Connection::Simulated(BufReader::new(stream)));
        }
        let mut config = self.server(port).postgres();
        config.application_name("load");
        let attempt = tokio::time::timeout(CONNECT_MAX, config.connect(NoTls));
        let (client, mut connection) = attempt.await.ok()?.ok()?;
        let warned = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&warned);
        quorate_os::tasks::spawn(async move {
            while let Some(Ok(message)) =
                std::future::poll_fn(|cx| connection.poll_message(cx)).await
            {
                // 01000: the wait for a synchronous standby was cancelled; the commit is local
                // only.
                if let AsyncMessage::Notice(notice) = message
                    && notice.code().code() == "01000"
                {
                    count.fetch_add(1, Ordering::SeqCst);
                }
            }
        });
        Some(Connection::Postgres(client, warned))
    }

    /// Creates or empties the load table on whichever node accepts writes.
    ///
    /// # Errors
    /// If no node accepts writes within `limit`.
    pub async fn prepare(&self, limit: Duration) -> Result<(), String> {
        let until = tokio::time::Instant::now() + limit;
        loop {
            for port in self.nodes.values() {
                if let Some(mut c) = self.connect(*port).await
                    && c.clear().await
                {
                    return Ok(());
                }
            }
            if tokio::time::Instant::now() > until {
                return Err(format!("no node accepted a write for {} s", limit.as_secs()));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Switches to a new WAL segment. A promotion copies the current segment and the standbys
    /// receive it again, so WAL from earlier runs would skew the comparison with the baseline's new
    /// servers.
    pub(super) async fn begin_segment(&self) {
        for port in self.nodes.values() {
            if let Some(Connection::Postgres(client, _)) = self.connect(*port).await {
                // This fails on a standby.
                let _ = client.batch_execute("SELECT pg_switch_wal()").await;
            }
        }
    }

    /// Reads the final rows from the node that accepts writes.
    pub(super) async fn rows(&self) -> Result<BTreeSet<i64>, String> {
        let until = tokio::time::Instant::now() + Duration::from_secs(30);
        loop {
            for port in self.nodes.values() {
                let Some(mut c) = self.connect(*port).await else { continue };
                // A successful write proves that this node is the primary.
                if matches!(c.insert(0, "count").await, Wrote::Acknowledged(_))
                    && let Some(rows) = c.rows().await
                {
                    return Ok(rows);
                }
            }
            if tokio::time::Instant::now() > until {
                return Err(
                    "no node accepted a write within 30 s after the load, so the rows could not \
                     be counted"
                        .into(),
                );
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

impl Connection {
    async fn clear(&mut self) -> bool {
        let sql = "SET client_min_messages = error; CREATE TABLE IF NOT EXISTS load (n bigint NOT \
            NULL, node text NOT NULL); TRUNCATE load";
        match self {
            Connection::Postgres(client, _) => {
                let done = tokio::time::timeout(ANSWER_MAX, client.batch_execute(sql)).await;
                done.is_ok_and(|r| r.is_ok())
            }
            Connection::Simulated(stream) => {
                matches!(ask(stream, Request::Write(Write::Clear)).await, Some(Answer::Wrote(_)))
            }
            Connection::Redis(redis, None) => redis.clear().await,
            Connection::Redis(redis, Some(postgres)) => {
                Box::pin(postgres.clear()).await && redis.clear().await
            }
        }
    }

    /// Inserts row `n`.
    pub(super) async fn insert(&mut self, n: i64, node: &str) -> Wrote {
        let (client, warned) = match self {
            Connection::Postgres(client, warned) => (client, warned),
            Connection::Redis(redis, None) => return redis.insert(n).await,
            Connection::Redis(redis, Some(postgres)) => {
                return match Box::pin(postgres.insert(n, node)).await {
                    Wrote::Acknowledged(_) => redis.insert(n).await,
                    other => other,
                };
            }
            Connection::Simulated(stream) => {
                return match ask(stream, Request::Write(Write::Row(n))).await {
                    Some(Answer::Wrote(timeline)) => Wrote::Acknowledged(timeline),
                    Some(Answer::ReadOnly) => Wrote::Elsewhere,
                    Some(_) => Wrote::Failed,
                    None => Wrote::Unknown,
                };
            }
        };
        let before = warned.load(Ordering::SeqCst);
        // The timeline identifies the epoch of the acknowledging server.
        let sql = format!(
            "INSERT INTO load (n, node) VALUES ({n}, '{node}') RETURNING \
                left(pg_walfile_name(pg_current_wal_insert_lsn()), 8)"
        );
        match tokio::time::timeout(ANSWER_MAX, client.simple_query(&sql)).await {
            Ok(Ok(answer)) if warned.load(Ordering::SeqCst) == before => {
                let timeline = answer.iter().find_map(|m| match m {
                    tokio_postgres::SimpleQueryMessage::Row(row) => {
                        u32::from_str_radix(row.get(0)?, 16).ok()
                    }
                    _ => None,
                });
                Wrote::Acknowledged(timeline.unwrap_or(0))
            }
            Ok(Ok(_)) | Err(_) => Wrote::Unknown,
            Ok(Err(error)) => match error.code() {
                Some(code) if code.code() == "25006" => Wrote::Elsewhere,
                // The server rolled back. A shutdown (class 57) may come after the commit, so its
                // result is unknown.
                Some(code) if !code.code().starts_with("57") => Wrote::Failed,
                _ => Wrote::Unknown,
            },
        }
    }

    async fn rows(&mut self) -> Option<BTreeSet<i64>> {
        match self {
            Connection::Postgres(client, _) => {
                let rows = client.query("SELECT n FROM load WHERE n <> 0", &[]).await.ok()?;
                Some(rows.iter().map(|r| r.get(0)).collect())
            }
            Connection::Redis(redis, None) => redis.rows().await,
            Connection::Redis(redis, Some(postgres)) => {
                Some(&Box::pin(postgres.rows()).await? & &redis.rows().await?)
            }
            Connection::Simulated(stream) => match ask(stream, Request::Rows).await? {
                Answer::Rows(rows) => Some(rows.into_iter().filter(|n| *n != 0).collect()),
                _ => None,
            },
        }
    }
}

/// Sends a request to a simulated database; `None` if the result is unknown.
async fn ask(stream: &mut BufReader<TcpStream>, request: Request) -> Option<Answer> {
    let text = serde_json::to_string(&request).ok()? + "\n";
    let talk = async {
        stream.get_mut().write_all(text.as_bytes()).await.ok()?;
        let mut line = String::new();
        stream.read_line(&mut line).await.ok()?;
        serde_json::from_str(&line).ok()
    };
    tokio::time::timeout(ANSWER_MAX, talk).await.ok()?
}
