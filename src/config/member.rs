//! `etcd.yaml`: the command-line flags of an etcd member that quorate runs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::{Problem, TlsFiles};

pub const FILE: &str = "etcd.yaml";
const MEMBERS: &str = "initial-cluster";
const STATE: &str = "initial-cluster-state";

/// A major and minor version of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u32, u32);

impl Version {
    /// The first with learners.
    pub const OLDEST: Self = Self(3, 4);

    /// From `3.4.23`, or the output of `etcd --version`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.lines().next()?.rsplit(' ').next()?.split('.');
        Some(Self(parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    }

    /// A cluster admits the version of its oldest member, and the next.
    pub fn can_join(self, oldest: Self) -> bool {
        (oldest..=Self(oldest.0, oldest.1 + 1)).contains(&self)
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

pub struct MemberFlags {
    all: BTreeMap<String, String>,
    pub name: String,
    pub data_dir: PathBuf,
    pub peer_url: String,
    /// `host:port` at which each other member serves clients: the port below its peer port.
    pub others: Vec<String>,
    /// Whether it may form a new cluster with them.
    pub is_founder: bool,
}

impl MemberFlags {
    pub fn read(path: &Path) -> Result<Self, Problem> {
        let spanned: BTreeMap<String, crate::problem::Spanned<String>> = crate::read(path)?;
        let flag = |key: &str| {
            spanned
                .get(key)
                .ok_or_else(|| Problem::line(path, 1, 1, format!("missing field `{key}`")))
        };
        let (name, members) = (flag("name")?.value.clone(), flag(MEMBERS)?);
        let client = |entry: &str| {
            let (host, port) = entry.split_once("=https://")?.1.rsplit_once(':')?;
            Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_sub(1)?))
        };
        let others =
            members.value.split(',').filter(|entry| !entry.starts_with(&format!("{name}=")));
        let others = others.map(client).collect::<Option<_>>();
        Ok(Self {
            others: others.ok_or_else(|| {
                Problem::at(path, members, "expected NAME=https://HOST:PORT, separated by commas")
            })?,
            data_dir: crate::relative_to(path, flag("data-dir")?.value.as_ref()),
            peer_url: flag("initial-advertise-peer-urls")?.value.clone(),
            is_founder: flag(STATE)?.value == "new",
            name,
            all: spanned.into_iter().map(|(key, flag)| (key, flag.value)).collect(),
        })
    }

    /// Has it join these members, each given as `NAME=URL`; without any, it forms a cluster alone.
    pub fn join(&mut self, others: &[String]) {
        self.all.insert(
            MEMBERS.into(),
            [others, &[format!("{}={}", self.name, self.peer_url)]].concat().join(","),
        );
        self.all.insert(STATE.into(), if others.is_empty() { "new" } else { "existing" }.into());
    }

    /// A host may connect from another address than its certificate names, as behind NAT. Only members
    /// have certificates of etcd's authority, so the address proves nothing more.
    pub fn admit_any_source_address(&mut self, version: Version) {
        const FLAG: &str = "peer-skip-client-san-verification";
        if !self.all.keys().any(|key| key.ends_with(FLAG)) {
            let prefix = if version < Version(3, 6) { "experimental-" } else { "" };
            self.all.insert(format!("{prefix}{FLAG}"), "true".into());
        }
    }

    /// Replaces the certificates that `in_use` has others for. `path` is that of the flags.
    pub fn use_renewed(&mut self, path: &Path, in_use: impl Fn(&TlsFiles) -> TlsFiles) {
        for flags in [["cert-file", "key-file"], ["peer-cert-file", "peer-key-file"]] {
            let file = |flag| Some(crate::relative_to(path, self.all.get(flag)?.as_ref()));
            let [Some(cert), Some(key)] = flags.map(file) else { continue };
            let TlsFiles { cert, key, .. } = in_use(&TlsFiles { ca: PathBuf::new(), cert, key });
            let files = [cert, key].map(|file| file.display().to_string());
            self.all.extend(flags.map(String::from).into_iter().zip(files));
        }
    }

    pub fn arguments(&self) -> impl Iterator<Item = String> {
        self.all.iter().map(|(key, value)| format!("--{key}={value}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_as_old_as_the_cluster_or_one_version_newer() {
        assert!(Version::parse("etcd Version: 3.3.25\nGit SHA: x").unwrap() < Version::OLDEST);
        let joins = |own| Version::parse(own).unwrap().can_join(Version(3, 5));
        assert_eq!(
            ["3.4.23", "3.5.0", "3.6.1-rc.1", "3.7.0"].map(joins),
            [false, true, true, false]
        );
    }

    #[test]
    fn any_source_address_is_admitted_unless_the_file_says_otherwise() {
        let flag = |line: &str, minor| {
            let file = tempfile::NamedTempFile::new().unwrap();
            let text = "name: a\ndata-dir: d\ninitial-advertise-peer-urls: u\ninitial-cluster: a=u\ninitial-cluster-state: new\n";
            std::fs::write(&file, [text, line].concat()).unwrap();
            let mut flags = MemberFlags::read(file.path()).unwrap();
            flags.admit_any_source_address(Version(3, minor));
            String::from_iter(flags.arguments().filter(|flag| flag.contains("-san-")))
        };
        assert_eq!(flag("", 4), "--experimental-peer-skip-client-san-verification=true");
        assert_eq!(flag("", 6), "--peer-skip-client-san-verification=true");
        assert!(!flag("peer-skip-client-san-verification: false", 6).contains("true"));
    }
}
