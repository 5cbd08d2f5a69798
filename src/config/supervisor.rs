//! Checks the `supervisor` section of `cluster.yaml`, and the same settings from the command line.

use std::path::Path;

use quorate_model::supervised::{Supervisor, Tool};

use crate::conninfo::Conninfo;
use crate::relative_to;

/// Checks the section, and makes its paths relative to `file`.
///
/// # Errors
/// What is wrong with it.
pub fn check(file: &Path, mut section: Supervisor) -> Result<Supervisor, String> {
    let is_sentinel = section.tool == Tool::Sentinel;
    let is_redis = is_sentinel || section.tool == Tool::RedisCluster;
    let is_postgres = section.tool == Tool::Postgres;
    for endpoint in &section.endpoints {
        let url =
            url::Url::parse(endpoint).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let port = endpoint.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        if is_postgres {
            let options = Conninfo::parse(endpoint)?;
            options.each_host()?;
            if options.get("password").is_some() {
                return Err("an endpoint must not contain a password; use password_file".into());
            }
        } else if endpoint.contains('@') {
            return Err(
                "an endpoint must not contain a user or password; use user and password_file"
                    .into(),
            );
        } else if is_redis && (port.is_none() || endpoint.contains('/')) {
            return Err(format!("{endpoint:?} is not host:port, such as 10.0.0.1:26379"));
        } else if !is_redis && url.is_none() {
            return Err(format!("{endpoint:?} is not an http:// or https:// URL"));
        }
    }
    let for_sentinel = section.name.is_some()
        || section.redis_user.is_some()
        || section.redis_password_file.is_some();
    let problems = [
        (section.endpoints.is_empty(), "endpoints is empty"),
        (is_sentinel && section.name.is_none(), "Sentinel needs the master's name"),
        (
            !is_sentinel && for_sentinel,
            "name, redis_user and redis_password_file apply only to Sentinel",
        ),
        (
            !is_redis && !is_postgres && section.user.is_some() != section.password_file.is_some(),
            "user and password_file must be given together",
        ),
        (section.cert.is_some() != section.key.is_some(), "cert and key must be given together"),
    ];
    if let Some((_, what)) = problems.into_iter().find(|(applies, _)| *applies) {
        return Err(what.into());
    }
    let Supervisor { password_file, redis_password_file, ca, cert, key, .. } = &mut section;
    for path in [password_file, redis_password_file, ca, cert, key].into_iter().flatten() {
        *path = relative_to(file, path);
    }
    Ok(section)
}
