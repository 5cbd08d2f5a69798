//! Node names and addresses. A node's name is also the name in its certificate, its
//! `application_name` and part of a slot name, so it has to be valid as each of them.

use std::path::Path;

use rustls_pki_types::ServerName;
use serde::de::{Error as _, Unexpected};
use serde::{Deserialize, Deserializer};

use crate::Problem;
use crate::problem::Spanned;

/// Checks the form of a `cluster_id` or `node_id`.
pub(super) fn id(path: &Path, value: &Spanned<String>, key: &str) -> Result<(), Problem> {
    let fine = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if value.value.is_empty() || value.value.len() > 63 || !value.value.chars().all(fine) {
        let what =
            format!("{key} {:?}: expected 1 to 63 letters, digits, '-', '_' or '.'", value.value);
        return Err(Problem::at(path, value, what));
    }
    Ok(())
}

/// Checks a `node_id`, also against those of the nodes before it.
pub(super) fn node_id<'a>(
    path: &Path,
    value: &Spanned<String>,
    mut earlier: impl Iterator<Item = &'a Spanned<String>>,
) -> Result<(), Problem> {
    id(path, value, "node_id")?;
    let name = value.value.as_str();
    let refused = |why: String| Err(Problem::at(path, value, format!("node_id {name:?} {why}")));
    if ServerName::try_from(name).is_err() {
        return refused(
            "cannot be the name in a TLS certificate: use a valid host name, such as node-1".into(),
        );
    }
    if name.eq_ignore_ascii_case("plane") {
        return refused("is reserved for the control plane".into());
    }
    // Both TLS and synchronous_standby_names compare names without regard to case.
    match earlier.find(|other| other.value.eq_ignore_ascii_case(name)) {
        Some(other) => refused(format!(
            "is used twice: line {} has {:?}",
            other.referenced.line(),
            other.value
        )),
        None => Ok(()),
    }
}

/// Checks that a `hostname` is a host name or an IP address, and nothing more.
pub(super) fn hostname(path: &Path, value: &Spanned<String>) -> Result<(), Problem> {
    let host = value.value.as_str();
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let valid = match bracketed {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => ServerName::try_from(host).is_ok(),
    };
    if valid {
        return Ok(());
    }
    let what = format!(
        "hostname {host:?} is not a host name or an IP address; ports go in agent_port and \
         postgres_port"
    );
    Err(Problem::at(path, value, what))
}

/// Whether `text` is a host name or an IP address.
pub(super) fn is_host(text: &str) -> bool {
    ServerName::try_from(text).is_ok()
}

/// Reads an address to listen on.
pub(super) fn listen<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text),
        _ => {
            Err(D::Error::invalid_type(Unexpected::Str(&text), &"host:port, such as 0.0.0.0:7430"))
        }
    }
}

/// The same for an endpoint that is optional.
pub(super) fn may_listen<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    struct Address(#[serde(deserialize_with = "listen")] String);
    Ok(Option::<Address>::deserialize(deserializer)?.map(|address| address.0))
}

/// Splits `host:port`, and removes the brackets of an IPv6 address.
pub(super) fn host_and_port(
    path: &Path,
    text: &Spanned<String>,
    key: &str,
) -> Result<(String, u16), Problem> {
    let parsed = text.value.rsplit_once(':').and_then(|(host, port)| {
        let host = Some(host.trim_matches(['[', ']'])).filter(|host| is_host(host))?;
        Some((host.into(), port.parse().ok()?))
    });
    parsed.ok_or_else(|| Problem::at(path, text, format!("{key}: expected host:port")))
}
