//! Checks that the agent's connections to other servers are as protected as the standby's present one.

use super::{Finding, Verdict};
use crate::agent::adapter::postgres::session::Session;
use crate::agent::adapter::postgres::sql::LookError;
use crate::config::agent::PostgresConfig;

pub(super) async fn check(
    client: &Session,
    postgres: &PostgresConfig,
    findings: &mut Vec<Finding>,
) -> Result<(), LookError> {
    let present = client.values("SHOW primary_conninfo").await?.concat();
    let dropped = dropped(&present, postgres.replication_options.as_deref().unwrap_or_default());
    if !dropped.is_empty() {
        let advice = "the agent would replicate without these options; hint: add them to \
                      postgres.replication_options in every agent.yaml";
        let finding = Finding::new("settings", "primary_conninfo", dropped.join(" "));
        findings.push(finding.but(Verdict::Wrong, advice.to_owned()));
    }
    Ok(())
}

/// The options in `present` that protect the connection, and whose keys `configured` lacks.
fn dropped<'a>(present: &'a str, configured: &str) -> Vec<&'a str> {
    let protects = |option: &&str| {
        let (key, value) = option.split_once('=').unwrap_or_default();
        let is_strict = ["require", "verify-ca", "verify-full"].contains(&value.trim_matches('\''));
        let counts = match key {
            "sslmode" | "gssencmode" | "channel_binding" => is_strict,
            _ => ["sslrootcert", "sslcert", "sslkey", "sslcrl"].contains(&key),
        };
        counts && !configured.split([' ', '=']).any(|word| word == key)
    };
    present.split([' ', '?', '&']).filter(protects).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn options_that_protect_replication_must_be_configured() {
        let present =
            "host=a password=x sslmode='verify-ca' sslrootcert=/ca channel_binding=prefer";
        assert_eq!(super::dropped(present, ""), ["sslmode='verify-ca'", "sslrootcert=/ca"]);
        assert_eq!(super::dropped(present, "sslmode=verify-full sslrootcert=/own"), [""; 0]);
        assert_eq!(super::dropped("host=a sslmode=prefer", ""), [""; 0]);
        assert_eq!(super::dropped("postgresql://a/b?sslmode=require", ""), ["sslmode=require"]);
    }
}
