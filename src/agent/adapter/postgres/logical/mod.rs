//! Logical replication on the local server. These calls can be slow, so `runtime::logical` makes them,
//! and not the driver.

mod catalog;
pub(in crate::agent) mod copies;
pub(in crate::agent) mod monitor;
mod objects;
mod tables;

pub(in crate::agent) use objects::link_conninfo;
use serde::de::DeserializeOwned;

use super::files;
use super::session::Session;
use super::settings::needed;
use crate::config::AgentConfig;
use crate::config::agent::PostgresConfig;
use crate::model::link::Link;
use crate::model::link::sql::literal;
use crate::model::message::message;
use crate::model::words::joined;

pub(in crate::agent) type Result<T = ()> =
    std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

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
pub(in crate::agent) fn has_failover_slots(postgres: &PostgresConfig) -> bool {
    files::data_major(&postgres.data_dir) >= Some(17)
}

/// Sets what slot copies need, and returns the settings that it changed.
pub(in crate::agent) async fn configure(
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
pub(in crate::agent) struct LinkSession {
    pub(in crate::agent) link: Link,
    postgres: PostgresConfig,
    session: Session,
    /// The name of the publication and the slot.
    published: String,
    /// The name of the subscription.
    subscribed: String,
}

impl LinkSession {
    pub(in crate::agent) async fn open(postgres: &PostgresConfig, link: &Link) -> Result<Self> {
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
