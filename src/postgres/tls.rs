//! PostgreSQL's side of `replication_tls`.
//!
//! A server without a certificate of its owner's gets the node's, through `include_if_exists`. So TLS begins with a
//! reload, and a backup that is restored elsewhere still starts.
//!
//! A peer is authenticated by SCRAM's channel binding, which proves that the other end of the TLS connection
//! knows the role's verifier. That works with any certificate, and needs neither its name nor its authority.

use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use bstr::{BString, ByteSlice as _, ByteVec as _};
use quorate_adapter::tls::{
    PAIR, POSTGRES_REQUIRED, failed, is_set, postgres_file, postgres_requires_tls, remove, write,
};
use quorate_config::agent::{PostgresConfig, is_tls_file};
use quorate_config::{AgentConfig, hba};
use quorate_model::message::{Message, message};
use quorate_os as os;
use quorate_pgdata::conf::{self as files, users_value};
use quorate_pgdata::programs::{ProgramError, Programs};

use crate::conninfo::{self, strict};
use crate::logical::link_conninfo;

const SETTINGS: &str = "postgresql.conf";
const TEST_MAX: Duration = Duration::from_secs(4);
/// What the agent's file sets. The owner's values were unused, and may name files that do not exist.
const NAMES: [&str; 6] =
    ["ssl", "ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file", "ssl_dh_params_file"];

/// The setting with which `ALTER SYSTEM` would override the agent's file.
pub fn overriding(postgres: &PostgresConfig) -> Option<Message> {
    let name = NAMES.into_iter().find(|name| files::auto_value(&postgres.data_dir, name).is_some());
    let name = name.filter(|_| !files::is_on_at_start(postgres, "ssl"))?;
    Some(
        message!("postgresql.auto.conf sets {name}, so TLS cannot be turned on")
            .hint(format!("run ALTER SYSTEM RESET {name}")),
    )
}

/// The main file with one line that includes `own`, after every line that could override it.
fn with_include(text: impl AsRef<[u8]>, own: &Path) -> BString {
    let text = text.as_ref();
    let line = format!(
        "include_if_exists = '{}' # quorate: TLS, unless you set ssl = on\n",
        quorate_pgdata::settings::quoted(&own.to_string_lossy())
    );
    let overrides = |(name, _): (String, String)| {
        ["ssl", "include"].iter().any(|start| name.to_lowercase().starts_with(start))
    };
    let is_last = |later: &[u8]| !files::entries(&later.to_str_lossy()).any(overrides);
    if text.split_once_str(&line).is_some_and(|(_, later)| is_last(later)) {
        return text.into();
    }
    let is_earlier = |line: &[u8]| {
        files::entries(&line.to_str_lossy()).any(|(_, value)| is_tls_file(value.as_ref()))
    };
    let mut kept = bstr::concat(text.lines_with_terminator().filter(|it| !is_earlier(it)));
    kept.extend(kept.last().is_some_and(|last| *last != b'\n').then_some(b'\n'));
    kept.push_str(line);
    kept.into()
}

/// Channel binding needs the hash of the certificate's signature, so libpq could not log in with a password.
fn is_signed_with_ed25519(pair: &Path) -> bool {
    let chain = quorate_wire::credentials::certificates(pair).unwrap_or_default();
    let first = chain.first().and_then(|der| x509_parser::parse_x509_certificate(der).ok());
    first.is_some_and(|(_, own)| {
        own.signature_algorithm.algorithm == x509_parser::oid_registry::OID_SIG_ED25519
    })
}

async fn has_library(postgres: &PostgresConfig) -> Result<bool, ProgramError> {
    Ok(!users_value(&Programs::of(postgres)?, postgres, "ssl_library").await?.is_empty())
}

/// Has the server's files turn TLS on, once the node's certificate is ready. Returns whether they have changed.
pub(crate) async fn offer(postgres: &PostgresConfig) -> Result<bool, Message> {
    let both = postgres_file(postgres, PAIR)
        .filter(|pair| pair.exists())
        .zip(postgres_file(postgres, SETTINGS));
    let Some((pair, own)) = both else { return Ok(false) };
    let is_written = own.metadata().is_ok_and(|found| found.len() > 0);
    if files::is_on_at_start(postgres, "ssl") {
        return Ok(is_written && write(&own, b"")?);
    }
    let obstacle = if is_signed_with_ed25519(&pair) {
        Some(
            message!("PostgreSQL's clients cannot use a certificate that is signed with Ed25519")
                .hint("give the server one of your own"),
        )
    } else if !is_written && !has_library(postgres).await.map_err(|error| error.to_string())? {
        Some("PostgreSQL was built without TLS".into())
    } else {
        overriding(postgres)
    };
    if let Some(why) = obstacle {
        write(&own, b"")?;
        return Err(why);
    }
    let pair = quorate_pgdata::settings::quoted(&pair.to_string_lossy());
    let values = ["on", &pair, &pair, "", "", ""];
    let lines = NAMES.iter().zip(values).map(|(name, value)| format!("{name} = '{value}'\n"));
    let has_changed = write(&own, String::from_iter(lines).as_bytes())?;
    // A start and the agent's thread both come here.
    static EDITING: Mutex<()> = Mutex::new(());
    let _editing = EDITING.lock();
    let main = postgres.main_file();
    let old = std::fs::read(&main).map_err(failed(&main))?;
    let new = with_include(&old, &own);
    if new != old {
        quorate_os::files::replace(&main, &new).map_err(|why| {
            message!("{why}").hint(format!(
                "end it with {}",
                new.lines().next_back().unwrap_or_default().as_bstr()
            ))
        })?;
    }
    Ok(has_changed || new != old)
}

/// Tries each peer and each link as they will be connected to.
async fn test(config: &AgentConfig, postgres: &PostgresConfig) -> Result<(), String> {
    let programs = Programs::of(postgres).map_err(|error| error.to_string())?;
    let mut tests = vec![];
    for node in config.cluster.data_nodes().filter(|node| node.node_id != config.node.node_id) {
        let mut conninfo =
            conninfo::conninfo(postgres, &config.routes, &node.node_id, conninfo::TOOL)
                .ok_or_else(|| format!("{} has no address", node.node_id))?;
        if postgres.own_sslmode().is_none() {
            conninfo += &strict(postgres, postgres.replication_passfile.is_some());
        }
        let name = node.node_id.to_string();
        tests.push((name.clone(), format!("{conninfo} replication=true"), "IDENTIFY_SYSTEM"));
        tests.push((name, conninfo::in_database(&conninfo, &postgres.database), ""));
    }
    for link in config.cluster.links.iter().filter(|link| link.subscribes && link.ca.is_none()) {
        let conninfo = link_conninfo(link, postgres) + &strict(postgres, link.passfile.is_some());
        tests.push((link.peer.to_string(), conninfo, ""));
    }
    for (peer, conninfo, command) in tests {
        let login =
            programs.run("psql", |psql| _ = psql.args(["-Xw", "-c", command, "-d", &conninfo]));
        let why = match tokio::time::timeout(TEST_MAX, login).await {
            Ok(Ok(_)) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it does not answer".into(),
        };
        return Err(format!("the test of {peer} has failed: {why}"));
    }
    Ok(())
}

pub async fn advance(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    needs_reload: &mut bool,
) -> Result<(), Message> {
    if !postgres_file(postgres, PAIR).is_some_and(|pair| pair.exists()) {
        return Ok(());
    }
    // A rewind or a clone may be replacing the files of a stopped server, and its start offers TLS itself.
    if let Some(server) = os::postmaster(&postgres.data_dir) {
        let has_changed = offer(postgres).await?;
        if std::mem::take(needs_reload) || has_changed {
            os::signal(server, rustix::process::Signal::HUP);
        }
    }
    if config.cluster.replication_tls == Some(true) && !postgres_requires_tls(postgres) {
        test(config, postgres).await?;
        postgres_file(postgres, POSTGRES_REQUIRED).map(|marker| write(&marker, b"")).transpose()?;
        tracing::info!("PostgreSQL's peers have passed their tests, so TLS is required");
    }
    Ok(())
}

/// A released server keeps offering TLS, and its standbys use that. They no longer depend on it, because
/// the owner may remove the agent's files.
pub(crate) fn stop_requiring(postgres: &PostgresConfig) -> Result<(), String> {
    let Some(marker) = postgres_file(postgres, POSTGRES_REQUIRED).filter(|marker| is_set(marker))
    else {
        return Ok(());
    };
    if postgres.manage_pg_hba && postgres.own_sslmode().is_none() {
        let rules = quorate_pgdata::conf::hba_file(postgres);
        let text = std::fs::read(&rules).map_err(failed(&rules))?;
        quorate_os::files::replace(&rules, &hba::without_required_tls(&text))
            .map_err(|error| error.to_string())?;
    }
    remove(&marker)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_config::agent::TLS_DIRECTORY;

    #[test]
    fn the_include_is_this_nodes_and_follows_whatever_could_override_it() {
        let [first, second] =
            ["/a", "/b"].map(|top| Path::new(top).join(TLS_DIRECTORY).join(SETTINGS));
        let once = with_include("ssl = off", &first).to_string();
        let line = once.strip_prefix("ssl = off\n").unwrap();
        assert_eq!(
            with_include(format!("{once}work_mem = 1MB"), &first),
            once.clone() + "work_mem = 1MB"
        );
        assert_eq!(
            with_include(format!("{line}SSL = off\r\n"), &first),
            format!("SSL = off\r\n{line}")
        );
        assert_eq!(with_include(&once, &second), once.replace("/a/", "/b/"));
    }
}
