//! A host's opt-in to revisions, the revisions that it has accepted, and the files in one.

use std::path::{Component, Path, PathBuf};

use quorate_model::revision::{FILES, Revision, VERSION};
use quorate_model::topology::{Cluster, Policy};
use serde::Deserialize;

use crate::rbac::Rbac;
use crate::sources::{Sources, Texts};
use crate::{Allowlist, Problem, real, relative_to};

/// The largest revision. A plane stores it as one value in etcd.
pub(crate) const REVISION_BYTES_MAX: usize = 128 << 10;

/// The `revisions_may_use` section of `agent.yaml`.
#[derive(Clone, Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Allowed {
    /// Files and directories that a revision may newly name. `DIR/*.EXT` stands for the files in `DIR`
    /// with that extension. Default: none.
    paths: Vec<PathBuf>,
    /// Programs that a revision may have this agent run, with any arguments. Default: none.
    commands: Vec<String>,
    /// The addresses that a revision may make [virtual IPs](../start/applications.md#virtual-ip) with
    /// `run_with: [sudo, -n]`. Default: none.
    pub virtual_ips: Vec<std::net::Ipv4Addr>,
    /// Whether a revision may change `verify_query`, or a query in PgBouncer's settings. Default: `false`.
    pub sql: bool,
    /// The digests in the file `signed-off`, by which the host's administrator stands in for the approvers.
    #[serde(skip)]
    pub signed_off: Vec<String>,
}

impl Allowed {
    pub fn resolve(self, file: &Path) -> Self {
        let digests =
            crate::read_text(&relative_to(file, "signed-off".as_ref())).unwrap_or_default();
        Self {
            signed_off: digests
                .lines()
                .filter_map(|line| line.split_whitespace().next())
                .map(str::to_lowercase)
                .collect(),
            paths: self.paths.iter().map(|path| relative_to(file, path)).collect(),
            commands: self
                .commands
                .iter()
                .map(|program| crate::secret::program(file, program))
                .collect(),
            ..self
        }
    }

    pub fn has_path(&self, path: &Path) -> bool {
        let path = real(path);
        let covers = |allowed: PathBuf| match allowed.file_stem().is_some_and(|stem| stem == "*") {
            true => path.parent() == allowed.parent() && path.extension() == allowed.extension(),
            false => path.starts_with(allowed),
        };
        path.components().all(|part| part != Component::ParentDir)
            && self.paths.iter().map(|allowed| real(allowed)).any(covers)
    }

    pub fn has_command(&self, program: &str) -> bool {
        self.commands.iter().any(|allowed| allowed == program)
    }
}

/// The accepted revisions, as `STATE_DIR/revisions/NUMBER.json`. `store` writes them.
pub struct Archive(pub PathBuf);

impl Archive {
    pub fn in_directory(state_dir: &Path) -> Self {
        Self(state_dir.join("revisions"))
    }

    /// The directory with copies of the host's own shared files.
    pub fn replaced(&self) -> PathBuf {
        self.0.with_extension("replaced")
    }

    pub fn get(&self, number: u64) -> Result<Revision, Problem> {
        let path = self.0.join(format!("{number}.json"));
        let revision: Revision = crate::read_json(&path)?;
        if revision.number != number
            || revision.signatures.first().is_none_or(|author| author.plan != revision.digest())
        {
            return Err(Problem::file(
                &path,
                "is not the revision that was signed. Hint: copy it from another host",
            ));
        }
        Ok(revision)
    }

    pub fn newest(&self) -> Result<Option<Revision>, Problem> {
        if !self.0.exists() {
            return Ok(None);
        }
        let entries = self
            .0
            .read_dir()
            .map_err(|error| Problem::file(&self.0, format!("cannot be read: {error}")))?;
        let numbers = entries
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".json")?.parse().ok());
        numbers.max().map(|number| self.get(number)).transpose()
    }
}

/// The users and roles of a revision.
pub fn allowlist_of(revision: &Revision) -> Result<Allowlist, Problem> {
    let rbac = revision
        .files
        .get("rbac.yaml")
        .map(|text| Rbac::parse("rbac.yaml".as_ref(), text))
        .transpose()?;
    let text = revision.files.get("allowlist.yaml").map_or("", |text| text);
    Allowlist::parse_for(
        "allowlist.yaml".as_ref(),
        text,
        rbac.unwrap_or_default(),
        &revision.cluster,
    )
}

/// Parses a revision as if its files were at the paths of `sources`.
pub(super) fn parse(
    revision: &Revision,
    sources: &Sources,
) -> Result<(Cluster, Policy, Allowlist), Problem> {
    let path = sources.path("cluster.yaml");
    let text = |name| revision.files.get(name).map_or("", |text| &**text);
    if revision.version != VERSION {
        let Revision { number, version, .. } = revision;
        return Err(Problem::file(
            path,
            format!("revision {number} has format version {version}; upgrade quorate"),
        ));
    }
    let cluster = crate::cluster::parse(path, text("cluster.yaml"))?;
    if cluster.cluster_id != revision.cluster {
        return Err(Problem::file(
            path,
            format!(
                "the revision is for {}, but its cluster_id is {}",
                revision.cluster, cluster.cluster_id
            ),
        ));
    }
    crate::cluster::check_single_writer(path, &cluster)?;
    let policy = crate::policy::parse(sources.path("policy.yaml"), text("policy.yaml"), &cluster)?;
    Ok((cluster, policy, allowlist_of(revision)?))
}

/// Reads and validates the shared files in an author's directory. The policy's layers are applied.
pub fn read_directory(directory: &Path) -> Result<(Cluster, Texts), Problem> {
    let cluster = crate::cluster::read(&directory.join("cluster.yaml"))?;
    let path = directory.join("policy.yaml");
    let policy = crate::policy::read(&path, &cluster)?;
    crate::check_intent(&cluster, (&path, &policy), &directory.join("rbac.yaml"))?;
    let allowlist = directory.join("allowlist.yaml");
    Allowlist::read_for(
        &allowlist,
        crate::rbac_file(directory, None, &allowlist).as_deref(),
        &cluster.cluster_id,
    )?;
    let texts = Sources::of(FILES.map(|name| (name, directory.join(name))))
        .with_layers(&cluster)
        .texts()
        .clone();
    check_deliverable(&cluster, &texts).map_err(|why| Problem::file(directory, why))?;
    Ok((cluster, texts))
}

pub fn check_deliverable(cluster: &Cluster, files: &Texts) -> Result<(), String> {
    let mut settings = cluster
        .routes
        .iter()
        .filter_map(|route| route.pooler())
        .flat_map(|pooler| &pooler.databases);
    if let Some((name, _)) =
        settings.find(|(_, line)| line.split([' ', '=', '\'']).any(|word| word == "password"))
    {
        return Err(format!(
            "cluster.yaml has a password in the settings of the database {name}, and \
             passwords are never delivered. Hint: use PgBouncer's auth_file"
        ));
    }
    match files.values().map(|text| text.len()).sum() {
        ..=REVISION_BYTES_MAX => Ok(()),
        _ => {
            Err(format!("the files are larger than the limit of {} KiB", REVISION_BYTES_MAX >> 10))
        }
    }
}
