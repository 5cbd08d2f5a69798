//! The `store` section of `plane.yaml`: etcd and encryption.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use crate::notifications::is_loopback;
use crate::number::SecondsUpTo;
use crate::problem::Spanned;
use crate::secret::{Secret, SecretEntry};
use crate::{Problem, TlsFiles, relative_to};

const PREFIX: &str = "/quorate";

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct StoreEntry {
    /// Shares the state between [several planes](../operate/planes.md). Default: one plane with embedded SQLite.
    etcd: Option<Spanned<EtcdEntry>>,
    /// [Encrypts](../operate/certificates.md#encryption-at-rest) the plane's stored data. Default: none.
    encryption: Option<EncryptionEntry>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct EtcdEntry {
    /// The client URLs of etcd's members, such as `https://10.0.0.1:2379`. `http` is allowed on
    /// loopback only. Required.
    endpoints: Vec<Spanned<String>>,
    /// The region of all members, or a list with that of each endpoint, for [`quorate
    /// resilience`](../start/layouts.md#what-a-cluster-survives). Default: unknown.
    region: Option<Regions>,
    /// This plane's name, which must differ from the others'. Required.
    name: String,
    /// The start of all keys. Installations that share an etcd need different ones. Default:
    /// `/quorate`.
    prefix: Option<String>,
    /// How long a failed leader keeps the lead, in seconds, from 2 to 300. Default: 5.
    lease_s: Option<Spanned<SecondsUpTo<300>>>,
    /// Path of the CA certificate (PEM) that issued etcd's. Required with `https`.
    ca: Option<PathBuf>,
    /// Path of the client certificate (PEM) for etcd. Default: none.
    cert: Option<PathBuf>,
    /// Path of that certificate's private key (PEM). Required with `cert`.
    key: Option<PathBuf>,
    /// The etcd user. Default: none.
    username: Option<String>,
    /// That user's password. Required with `username`.
    password: Option<Spanned<SecretEntry>>,
    /// Whether the leader discards etcd's history after five minutes. That affects all of etcd's keys,
    /// so turn it off if etcd has auto-compaction. Default: `true`.
    compact: Option<bool>,
    /// Path of the flags of [this host's own member](../operate/planes.md#the-etcd-members), which the plane then maintains.
    /// Default: you run etcd yourself.
    member: Option<PathBuf>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct EncryptionEntry {
    /// The key for new data: 32 bytes in hex or base64. Default: new data is not encrypted.
    key: Option<Spanned<SecretEntry>>,
    /// Keys that are only used for reading, until `quorate store rotate-key` has run. Default: none.
    #[serde(default)]
    previous_keys: Vec<Spanned<SecretEntry>>,
    /// A program and its arguments, which makes `key` yield a new key and lists the old one in
    /// `previous_keys`. It is run for a [rotation](../operate/keys.md). Default: you replace the key yourself.
    #[serde(default)]
    rotate_command: Vec<String>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged, expecting = "a region, or a list of them")]
enum Regions {
    All(String),
    Each(Vec<String>),
}

/// How a plane stores its state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreConfig {
    /// `None` for the embedded store alone.
    pub etcd: Option<EtcdConfig>,
    /// The key for new data; `None` stores it unencrypted.
    pub key: Option<Secret>,
    /// Keys for reading only.
    pub previous_keys: Vec<Secret>,
    /// Makes a new key; empty if the operator does.
    pub rotate_command: Vec<String>,
}

/// How a plane reaches etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdConfig {
    /// The members' URLs; at least one.
    pub endpoints: Vec<String>,
    /// The region of each endpoint, or one for all; empty if unknown.
    pub regions: Vec<String>,
    /// This plane's name.
    pub name: String,
    /// This plane's region, which the other planes learn through etcd.
    pub plane_region: Option<String>,
    /// Likewise the host that it shares with a node.
    pub plane_host: Option<String>,
    /// The flags of this host's own member; `None` if quorate does not run etcd.
    pub member: Option<PathBuf>,
    /// The start of all keys, without a slash at its end.
    pub prefix: String,
    /// The leader's lease.
    pub lease: Duration,
    /// The authority of etcd's certificates.
    pub ca: Option<PathBuf>,
    /// The client's certificate and key.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// The user and the password.
    pub login: Option<(String, Secret)>,
    /// Whether the leader compacts etcd's history.
    pub compact: bool,
}

impl EtcdConfig {
    /// For a command that reaches the planes' own members from another host, with the certificate in `keys`.
    pub fn of_members(addresses: impl Iterator<Item = String>, keys: &Path) -> Self {
        Self {
            endpoints: addresses.map(|address| format!("https://{address}")).collect(),
            regions: vec![],
            name: String::new(),
            plane_region: None,
            plane_host: None,
            member: None,
            prefix: PREFIX.into(),
            lease: Duration::from_secs(5),
            ca: Some(keys.join("ca.pem")),
            certificate: Some((keys.join("cert.pem"), keys.join("key.pem"))),
            login: None,
            compact: false,
        }
    }
}

impl StoreConfig {
    pub(super) fn check(
        path: &Path,
        entry: Option<&StoreEntry>,
        place: [&Option<String>; 2],
    ) -> Result<Self, Problem> {
        let Some(StoreEntry { etcd, encryption }) = entry else { return Ok(Self::default()) };
        let secret = |entry| Secret::check(path, entry);
        let previous = encryption.iter().flat_map(|entry| &entry.previous_keys);
        let mut rotate_command =
            encryption.as_ref().map_or(vec![], |entry| entry.rotate_command.clone());
        rotate_command
            .iter_mut()
            .take(1)
            .for_each(|program| *program = crate::secret::program(path, program));
        let key = encryption
            .as_ref()
            .filter(|entry| entry.previous_keys.is_empty())
            .and_then(|entry| entry.key.as_ref());
        if let Some(key) = key.filter(|_| !rotate_command.is_empty()) {
            let what = "rotate_command needs previous_keys, or a crash could lose the store";
            return Err(Problem::at(path, key, what));
        }
        Ok(Self {
            rotate_command,
            etcd: etcd.as_ref().map(|entry| check_etcd(path, entry, place)).transpose()?,
            key: encryption
                .as_ref()
                .and_then(|entry| entry.key.as_ref())
                .map(secret)
                .transpose()?,
            previous_keys: previous.map(secret).collect::<Result<_, _>>()?,
        })
    }
}

fn check_endpoint(path: &Path, url: &Spanned<String>, has_ca: bool) -> Result<String, Problem> {
    let parsed = url.value.parse::<http::Uri>().ok().filter(|uri| uri.path() == "/");
    let why = match parsed.as_ref().and_then(|uri| uri.scheme_str().zip(uri.host())) {
        Some(("https", _)) if !has_ca => "an https endpoint needs ca",
        Some(("http", host)) if !is_loopback(host) => "http is allowed on loopback only; use https",
        Some(("https" | "http", _)) => return Ok(url.value.clone()),
        _ => "expected a URL such as https://10.0.0.1:2379",
    };
    Err(Problem::at(path, url, why))
}

fn check_etcd(
    path: &Path,
    spanned: &Spanned<EtcdEntry>,
    [region, host]: [&Option<String>; 2],
) -> Result<EtcdConfig, Problem> {
    let entry = &spanned.value;
    let wrong = |why| Err(Problem::at(path, spanned, why));
    let name = entry.name.clone();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !(1..=64).contains(&name.len()) || !name.chars().all(is_plain) {
        return wrong("name must have 1 to 64 letters, digits, dots, hyphens or underscores");
    }
    if entry.endpoints.is_empty() {
        return wrong("endpoints must not be empty");
    }
    if entry.member.is_some() && entry.endpoints.len() > 1 {
        return wrong("with member, the only endpoint must be that member's");
    }
    if entry.cert.is_some() != entry.key.is_some() {
        return wrong("cert and key must be given together");
    }
    if entry.username.is_some() != entry.password.is_some() {
        return wrong("username and password must be given together");
    }
    if let Some(lease) = entry.lease_s.as_ref().filter(|lease| lease.value.0 < 2) {
        return Err(Problem::at(path, lease, "lease_s must be at least 2"));
    }
    let regions = match &entry.region {
        Some(Regions::Each(each)) if each.len() != entry.endpoints.len() => {
            return wrong("region must be one name, or a list with one for each endpoint");
        }
        Some(Regions::Each(each)) => each.clone(),
        Some(Regions::All(all)) => vec![all.clone()],
        None => vec![],
    };
    let file = |name: &Option<PathBuf>| name.as_ref().map(|name| relative_to(path, name));
    let endpoints = entry.endpoints.iter().map(|url| check_endpoint(path, url, entry.ca.is_some()));
    let password = entry.password.as_ref().map(|entry| Secret::check(path, entry)).transpose()?;
    Ok(EtcdConfig {
        endpoints: endpoints.collect::<Result<_, _>>()?,
        regions,
        name,
        plane_region: region.clone(),
        plane_host: host.clone(),
        member: file(&entry.member),
        prefix: entry.prefix.as_deref().unwrap_or(PREFIX).trim_end_matches('/').to_owned(),
        lease: Duration::from_secs(entry.lease_s.as_ref().map_or(5, |lease| lease.value.0)),
        ca: file(&entry.ca),
        certificate: file(&entry.cert).zip(file(&entry.key)),
        login: entry.username.clone().zip(password),
        compact: entry.compact.unwrap_or(true),
    })
}

impl EtcdConfig {
    /// The files that a plane shares with its own member.
    pub fn member_files(&self) -> Option<TlsFiles> {
        let (cert, key) = self.member.as_ref().and(self.certificate.clone())?;
        Some(TlsFiles { ca: self.ca.clone()?, cert, key })
    }
}
