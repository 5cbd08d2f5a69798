//! Reads the configuration files and validates them into `model` types.
//!
//! Each file has a private struct that mirrors its YAML; the doc comments on its fields are the
//! configuration reference. `AgentConfig`, `PlaneConfig` and `Identity` are the validated results.
//! A file with any error is rejected as a whole, with a `Problem` that gives the file, line,
//! column, what was expected and the nearest valid word.
//!
//! This crate deliberately has no machine-dependent defaults and opens no connections. Only a
//! policy with `layers` reads environment variables.

pub mod access_rules;
pub mod agent;
pub mod allowlist;
mod backup;
pub mod cluster;
pub mod commands;
pub mod conninfo;
mod constraints;
pub mod drift;
mod driver_urls;
mod erased;
pub mod hba;
pub mod hba_edits;
pub mod identity;
mod layers;
mod layout;
mod links;
pub mod member;
mod names;
pub mod notifications;
mod number;
pub mod owners_rules;
pub mod passwords;
pub mod pins;
pub mod plane;
mod planes;
pub mod policy;
pub mod probes;
pub mod problem;
pub mod rbac;
pub mod redis;
pub mod redis_user_edits;
mod residency;
pub mod revisions;
mod routes;
pub mod schedules;
pub mod secret;
mod silence;
pub mod sources;
pub mod staleness;
pub mod store;
pub mod supervisor;
pub mod token;
pub mod yaml;

pub use agent::AgentConfig;
pub use allowlist::Allowlist;
pub use identity::Identity;
pub use plane::PlaneConfig;
pub use problem::Problem;
pub use yaml::parse;

use std::path::{Component, Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The largest configuration, scenario, plan or signed request, in bytes.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Reads and parses one YAML file.
fn read<T: DeserializeOwned>(path: &Path) -> Result<T, Problem> {
    parse(path, &read_text(path)?)
}

/// [`read_limited`] to [`FILE_BYTES_MAX`].
pub fn read_text(path: &Path) -> Result<String, Problem> {
    read_limited(path, FILE_BYTES_MAX)
}

/// Reads and parses one JSON file.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, Problem> {
    serde_json::from_str(&read_text(path)?).map_err(|error| {
        let text = error.to_string();
        let what = text.rsplit_once(" at line ").map_or(&*text, |(what, _)| what);
        Problem::line(path, error.line() as u64, error.column() as u64, what)
    })
}

/// Reads a JSON file that a process has saved; `None` only if it does not exist.
pub fn read_state<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Problem> {
    match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        _ => read_json(path).map(Some),
    }
}

/// Reads a UTF-8 file of at most `limit` bytes, without a byte order mark.
pub fn read_limited(path: &Path, limit: u64) -> Result<String, Problem> {
    use std::io::Read as _;
    let too_large =
        || Problem::file(path, format!("is larger than the limit of {} KiB", limit / 1024));
    if path.metadata().is_ok_and(|found| found.len() > limit) {
        return Err(too_large());
    }
    let mut bytes = vec![];
    std::fs::File::open(path)
        .and_then(|file| file.take(limit + 1).read_to_end(&mut bytes))
        .map_err(|e| Problem::file(path, format!("cannot be read: {e}")))?;
    // A pipe has no size.
    if bytes.len() as u64 > limit {
        return Err(too_large());
    }
    match std::str::from_utf8(&bytes) {
        Ok(_) => Ok(quorate_model::text::decoded(&bytes).into_owned()),
        Err(error) => {
            let valid = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
            let column = valid.rsplit('\n').next().unwrap_or_default().chars().count();
            let line = valid.matches('\n').count();
            let what = "the text is not UTF-8; save the file as UTF-8";
            Err(Problem::line(path, line as u64 + 1, column as u64 + 1, what))
        }
    }
}

/// The path that a config file names, or else `default` if there is anything at it. A dangling link
/// counts, so that it is reported instead of switching approvals off.
fn named_or_present(file: &Path, named: Option<&Path>, default: PathBuf) -> Option<PathBuf> {
    let absent = |e: std::io::Error| e.kind() == std::io::ErrorKind::NotFound;
    match named {
        Some(named) => Some(relative_to(file, named)),
        None if default.symlink_metadata().is_err_and(absent) => {
            warn_of_misnamed(&default);
            None
        }
        None => Some(default),
    }
}

/// Warns of a file that is not read because its name is almost that of `absent`.
fn warn_of_misnamed(absent: &Path) {
    misnamed(absent).into_iter().for_each(Problem::warn);
}

/// The first such file, unless `wanted` exists.
pub fn misnamed(wanted: &Path) -> Option<Problem> {
    if wanted.symlink_metadata().is_ok() {
        return None;
    }
    let essence = |path: &Path| {
        let name = path.file_name()?.to_str()?.to_lowercase().replace('_', "-");
        Some(
            name.trim_end_matches(".yaml")
                .trim_end_matches(".yml")
                .trim_end_matches('s')
                .to_owned(),
        )
    };
    let others = std::fs::read_dir(wanted.parent()?).ok()?;
    let other = others.flatten().map(|entry| entry.path()).find(|other| {
        essence(other) == essence(wanted) && other.is_dir() == wanted.extension().is_none()
    })?;
    let name = wanted.file_name().unwrap_or_default().display();
    Some(Problem::file(&other, format!("is not read; the name has to be {name}")))
}

/// Refuses new files that protect less than their author intends. A service still starts with them, so that an
/// upgrade stops no cluster, and the status then has a finding.
pub fn check_intent(
    cluster: &quorate_model::topology::Cluster,
    policy: (&Path, &quorate_model::topology::Policy),
    rbac: &Path,
) -> Result<(), Problem> {
    if let Some(problem) = misnamed(rbac) {
        return Err(problem);
    }
    let (path, policy) = policy;
    for node in cluster.data_nodes() {
        let mut classes = cluster.data_classes.iter();
        let rules = &policy.constraints.residency;
        if let Some(country) =
            classes.find_map(|class| rules.formerly_allowing(class, &node.region))
        {
            let (id, region) = (&node.node_id, &node.region);
            let what = format!(
                "{id} is in {region}, which does not lie in {country}. Hint: move that node, or add {region} to \
                 the class's regions"
            );
            return Err(Problem::file(path, what));
        }
    }
    Ok(())
}

/// The `rbac.yaml` of a process: the one that its config names, or the one beside its allowlist.
fn rbac_file(file: &Path, named: Option<&Path>, allowlist: &Path) -> Option<PathBuf> {
    named_or_present(file, named, allowlist.with_file_name("rbac.yaml"))
}

/// Where a process looks for changes: a missing `rbac.yaml` may appear later.
fn watched_rbac(rbac: Option<&Path>, allowlist: &Path) -> PathBuf {
    rbac.map_or_else(|| allowlist.with_file_name("rbac.yaml"), Path::to_owned)
}

/// The path with symbolic links resolved. The path itself need not exist.
pub fn real(path: &Path) -> PathBuf {
    let found = path.ancestors().find_map(|above| Some((above, above.canonicalize().ok()?)));
    let rest = |above| path.strip_prefix(above).unwrap_or(Path::new(""));
    found.map_or_else(|| path.to_owned(), |(above, real)| real.iter().chain(rest(above)).collect())
}

/// A path in a file is relative to that file.
pub fn relative_to(file: &Path, path: &Path) -> PathBuf {
    let path = match file.parent() {
        Some(directory) if path.is_relative() => directory.join(path),
        _ => path.to_owned(),
    };
    // PostgreSQL reports its directories as absolute paths.
    whole(&path)
}

/// Makes a path absolute. Leading `..` components are resolved, so that the result does not pass
/// through the working directory, which a rebuild may remove.
pub fn whole(path: &Path) -> PathBuf {
    let Some(mut whole) = std::env::current_dir().ok().filter(|_| path.is_relative()) else {
        return path.components().collect();
    };
    let mut parts = path.components().filter(|part| *part != Component::CurDir).peekable();
    while parts.next_if_eq(&Component::ParentDir).is_some() {
        whole.pop();
    }
    whole.extend(parts);
    whole
}

/// Certificate files of one identity.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// Path of the CA certificate (PEM) that must have issued every peer's certificate. Required.
    pub ca: PathBuf,
    /// Path of this process's certificate (PEM). Its common name must be listed in
    /// `allowlist.yaml`. Required.
    pub cert: PathBuf,
    /// Path of the certificate's private key (PEM). Required.
    pub key: PathBuf,
}

impl TlsFiles {
    fn relative_to(self, file: &Path) -> Self {
        Self {
            ca: relative_to(file, &self.ca),
            cert: relative_to(file, &self.cert),
            key: relative_to(file, &self.key),
        }
    }
}

#[cfg(test)]
mod rbac_tests;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
