//! Logical replication on the local server. These calls can be slow, so `runtime::logical` makes them,
//! and not the driver.

mod catalog;
pub mod copies;
pub mod monitor;
mod objects;
mod tables;

pub(crate) use objects::link_conninfo;
use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::link::Link;
use quorate_model::link::sql::literal;
use quorate_model::message::message;
use quorate_model::wording::joined;
use quorate_pgclient::session::Session;
use quorate_pgdata::{conf as files, directory};
use serde::de::DeserializeOwned;

use crate::settings::needed;

pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Wraps a query so that each row is one line of JSON.
fn as_json(query: &str) -> String {
    format!("SELECT to_jsonb(result) FROM ({query}) result")
}

fn parse<T: DeserializeOwned>(lines: &[String]) -> Result<Vec<T>> {
    lines.iter().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

async fn rows<T: DeserializeOwned>(session: &Session, query: &str) -> Result<Vec<T>> {
    parse(&session.values(&as_json(query)).await?)
}

async fn is_true(session: &Session, condition: &str) -> Result<bool> {
    Ok(session.values(&format!("SELECT {condition}")).await? == ["t"])
}

/// Whether PostgreSQL copies the slots itself.
pub fn has_failover_slots(postgres: &PostgresConfig) -> bool {
    directory::data_major(&postgres.data_dir) >= Some(17)
}

/// Sets what slot copies need, and returns the settings that it changed.
pub async fn configure(
    session: &Session,
    postgres: &PostgresConfig,
    config: &AgentConfig,
) -> Result<Vec<String>> {
    // Early releases of 17 shut down if they are told to synchronise slots without it.
    if !is_true(session, "current_setting('wal_level') = 'logical'").await? {
        return Err(message!("wal_level is not logical")
            .hint("run quorate settings set wal_level=logical")
            .into());
    }
    let wanted = needed::of(config)
        .into_iter()
        .filter_map(|own| Some((own.name, own.managed_value(!config.node.non_voting)?)));
    let mut changed = vec![];
    for (name, value) in Vec::from_iter(wanted) {
        if is_true(session, &format!("current_setting('{name}', true) <> '{value}'")).await? {
            if files::auto_value(&postgres.data_dir, name).as_deref() != Some(value) {
                files::write_first(&postgres.data_dir, &[(name, Some(value))])?;
                changed.push(format!("{name} = {value}"));
            }
            session.execute("SELECT pg_reload_conf()").await?;
        }
    }
    Ok(changed)
}

/// A session in a link's database, on the primary.
pub struct LinkSession {
    pub link: Link,
    postgres: PostgresConfig,
    session: Session,
    /// The name of the publication and the slot.
    published: String,
    /// The name of the subscription.
    subscribed: String,
}

impl LinkSession {
    pub async fn open(postgres: &PostgresConfig, link: &Link) -> Result<Self> {
        let session = Session::connect_to(postgres, &link.database).await?;
        if !has_failover_slots(postgres) {
            let version = &session.version;
            return Err(format!(
                "links need PostgreSQL 17 or later, and this is {version} (hint: upgrade the \
                 cluster; docs/regions/links.md says where to get 17)"
            )
            .into());
        }
        if is_true(&session, "pg_is_in_recovery()").await? {
            return Err("this node is not the primary".into());
        }
        session.execute("SET statement_timeout = '60s'; SET client_connection_check_interval = '1s'; \
                 SET jit = off; SET synchronous_commit = on; SET default_transaction_read_only = off").await?;
        let (published, subscribed) = (link.object_name(&link.own), link.object_name(&link.peer));
        Ok(Self { link: link.clone(), postgres: postgres.clone(), session, published, subscribed })
    }

    async fn run(&self, sql: &str) -> Result {
        Ok(self.session.execute_unbounded(sql).await?)
    }

    async fn row<T: DeserializeOwned>(&self, query: &str) -> Result<Option<T>> {
        Ok(rows(&self.session, query).await?.pop())
    }

    /// The subscription's row, for a `FROM` clause.
    fn subscription(&self) -> String {
        format!(
            "(SELECT * FROM pg_subscription WHERE subname = '{}' AND subdbid = \
             (SELECT oid FROM pg_database WHERE datname = current_database())) s",
            self.subscribed
        )
    }
}

fn literals(texts: &[String]) -> String {
    joined(texts.iter().map(|text| literal(text)), ", ")
}
