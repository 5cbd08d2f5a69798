//! Checks that the agent's connections to other servers are as protected as the standby's present one.

use std::collections::BTreeMap;

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use quorate_postgres::conninfo::peer_options;

use super::{Finding, Verdict};

pub(crate) const STANDBYS_CONNINFO: &str =
    "SELECT current_setting('primary_conninfo') WHERE pg_is_in_recovery()";

pub(super) async fn check(
    client: &Session,
    postgres: &PostgresConfig,
    findings: &mut Vec<Finding>,
) -> Result<(), QueryError> {
    let present = client.values("SHOW primary_conninfo").await?.concat();
    let owners = postgres.replication_options.as_deref().unwrap_or_default();
    let dropped = dropped(&present, &format!("{owners}{}", peer_options(postgres)));
    if !dropped.is_empty() {
        let advice = "the agent would replicate without these options; hint: add them to \
                      postgres.replication_options in every agent.yaml";
        let finding = Finding::new("settings", "primary_conninfo", dropped.join(" "));
        findings.push(finding.but(Verdict::Wrong, advice.to_owned()));
    }
    Ok(())
}

/// Why adopting a standby with this `primary_conninfo` would weaken its connection.
pub(crate) fn weakened(present: &str, config: &AgentConfig) -> Option<String> {
    let postgres = config.postgres.as_ref()?;
    let owners = postgres.replication_options.as_deref().unwrap_or_default();
    let has_own_tls =
        config.cluster.replication_tls == Some(true) && postgres.own_sslmode().is_none();
    let own = if has_own_tls { "sslmode=require channel_binding=require" } else { "" };
    let dropped = dropped(present, &format!("{owners} {own}")).join(" ");
    (!dropped.is_empty()).then(|| {
        format!(
            "replicates with {dropped}, which the agent would not use. Hint: add these options to \
             postgres.replication_options in every node's agent.yaml"
        )
    })
}

/// The same for the server on this host, if it is a running standby.
pub(crate) async fn weakened_here(config: &AgentConfig) -> Option<String> {
    let session = Session::connect(config.postgres.as_ref()?).await.ok()?;
    let why = weakened(&session.values(STANDBYS_CONNINFO).await.ok()?.concat(), config)?;
    Some(format!("this standby {why}"))
}

/// Each word of a connection string or URI with the next one, which for a key is its value.
fn options(conninfo: &str) -> BTreeMap<&str, &str> {
    let words =
        Vec::from_iter(conninfo.split([' ', '?', '&', '=']).filter(|word| !word.is_empty()));
    words.windows(2).map(|pair| (pair[0], pair[1].trim_matches('\''))).collect()
}

/// The options in `present` that protect the connection, and that `configured` lacks or weakens.
fn dropped(present: &str, configured: &str) -> Vec<String> {
    let strictness =
        |value: &str| ["require", "verify-ca", "verify-full"].iter().position(|own| *own == value);
    let configured = options(configured);
    let is_dropped = |(key, value): &(&str, &str)| match *key {
        "sslmode" | "gssencmode" | "channel_binding" => {
            strictness(value) > configured.get(key).and_then(|own| strictness(own))
        }
        "sslrootcert" | "sslcert" | "sslkey" | "sslcrl" => {
            !value.is_empty() && !configured.contains_key(key)
        }
        _ => false,
    };
    let found = options(present).into_iter().filter(is_dropped);
    found.map(|(key, value)| format!("{key}={value}")).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn options_that_protect_replication_must_be_configured() {
        let present =
            "host=a password=x sslmode='verify-ca' sslrootcert=/ca channel_binding=prefer";
        assert_eq!(super::dropped(present, ""), ["sslmode=verify-ca", "sslrootcert=/ca"]);
        assert_eq!(super::dropped(present, "sslmode=verify-full sslrootcert=/own"), [""; 0]);
        assert_eq!(super::dropped("sslmode = require", "sslmode=prefer"), ["sslmode=require"]);
        assert_eq!(super::dropped("host=a sslmode=prefer", ""), [""; 0]);
        assert_eq!(super::dropped("postgresql://a/b?sslmode=require", ""), ["sslmode=require"]);
    }
}
