//! `plane.yaml`: one control plane.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_model::ClusterId;
use quorate_model::resilience::{Place, Places};
use quorate_model::topology::{Cluster, Policy};
use serde::Deserialize;

use crate::commands::{CommandEntry, Commands};
use crate::notifications::{Notifications, is_loopback};
use crate::number::Whole;
use crate::probes::Probe;
use crate::problem::Spanned;
use crate::rbac::Rbac;
use crate::schedules::FILE as SCHEDULES;
use crate::sources::{Sources, Texts};
use crate::store::{StoreConfig, StoreEntry};
use crate::{Allowlist, Problem, TlsFiles, relative_to};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// Path of `cluster.yaml`. Required unless there is `clusters`.
    cluster: Option<PathBuf>,
    /// A directory with one subdirectory for [each cluster](../operate/clusters.md). Default: none.
    clusters: Option<PathBuf>,
    /// With `clusters`: how many may run an automatic role change at once, from 1 to 1000. Default: 8.
    max_concurrent_failovers: Option<Spanned<Whole<1_000>>>,
    /// Path of `policy.yaml`. Required, unless each of the `clusters` has its own.
    policy: Option<PathBuf>,
    /// Path of `allowlist.yaml`. Required.
    allowlist: PathBuf,
    /// Path of `rbac.yaml`. Default: `rbac.yaml` in the allowlist's directory, if it exists.
    rbac: Option<PathBuf>,
    /// Whether [revisions](../operate/files.md#revisions) from `quorate config apply` take the place of this host's
    /// `cluster.yaml`, `policy.yaml`, `allowlist.yaml` and `rbac.yaml`. Default: `false`.
    #[serde(default)]
    accept_revisions: bool,
    /// The directory of your own runbooks, which are loaded in addition to the built-in ones.
    /// Default: `runbooks` in this file's directory, if it exists.
    runbooks: Option<PathBuf>,
    /// The programs that runbooks may [run](../respond/runbooks.md#running-commands) on this host. Default: none.
    #[serde(default)]
    commands: Vec<CommandEntry>,
    /// Path of `notifications.yaml`. Default: `notifications.yaml` in this file's directory, if it
    /// exists.
    notifications: Option<PathBuf>,
    /// Path of `probes.yaml`. Default: `probes.yaml` in this file's directory, if it exists.
    probes: Option<PathBuf>,
    /// The [scheduled jobs](../operate/schedules.md). Default: `schedules.yaml` beside this file, if it exists.
    schedules: Option<PathBuf>,
    /// The directory for the plane's durable state: the audit log, the journal and plans. Required.
    state_dir: PathBuf,
    /// The region that this plane runs in, for [`quorate resilience`](../start/layouts.md#what-a-cluster-survives).
    /// Default: unknown.
    region: Option<String>,
    /// The `hostname` of the node whose host this plane shares, for the same purpose, and to [keep the lead and the primary
    /// apart](../operate/planes.md#away-from-the-primary). Default: a host of its own.
    host: Option<String>,
    /// How the state is stored. Default: in SQLite, unencrypted.
    store: Option<StoreEntry>,
    /// The `host:port` on which the plane accepts TLS connections from agents and users, such as
    /// `0.0.0.0:7430`. Required.
    #[serde(deserialize_with = "crate::names::listen")]
    listen: String,
    /// The plane's HTTP endpoints. Default: disabled.
    #[serde(default)]
    http: Option<Spanned<Http>>,
    /// The plane's TLS files. The certificate must be issued for the name `plane`. Required.
    tls: TlsFiles,
    /// Whether to label the cluster as `SIMULATED` on every screen. It changes no behaviour.
    /// Default: `false`.
    #[serde(default)]
    simulated: bool,
}

/// The addresses at which the plane serves HTTP.
#[derive(Clone, Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Http {
    /// The `host:port` for `/metrics` and `/health/live`, `/health/ready` and `/health/deep`, which
    /// need no authentication, such as `0.0.0.0:7431`. Default: disabled.
    #[serde(default, deserialize_with = "crate::names::may_listen")]
    pub monitoring: Option<String>,
    /// The `host:port` of the [HTTP API](api.md) over TLS, such as `0.0.0.0:7432`. Default: disabled.
    #[serde(default, deserialize_with = "crate::names::may_listen")]
    pub api: Option<String>,
    /// The same API without TLS, which is allowed on loopback only, such as `127.0.0.1:7433`.
    /// Default: disabled.
    #[serde(default, deserialize_with = "crate::names::may_listen")]
    pub api_plain: Option<String>,
}

/// A plane's configuration.
#[derive(Clone, Debug)]
pub struct PlaneConfig {
    /// The cluster it watches.
    pub cluster: Cluster,
    /// The failover policy.
    pub policy: Policy,
    /// Who may connect.
    pub allowlist: Allowlist,
    /// The directory of the user's own runbooks, if there is one.
    pub runbooks: Option<PathBuf>,
    /// What those runbooks may run.
    pub commands: Commands,
    /// Its channels.
    pub notifications: Notifications,
    /// Its probes.
    pub probes: Vec<Probe>,
    /// Where records, journal and plans are kept.
    pub state_dir: PathBuf,
    /// How they are stored.
    pub store: StoreConfig,
    /// The region that it runs in; `None` if that is unknown.
    pub region: Option<String>,
    /// The host that it shares with a node; `None` if it has its own.
    pub host: Option<String>,
    /// `host:port` to listen on.
    pub listen: String,
    /// Its HTTP endpoints.
    pub(crate) http: Http,
    /// Its certificate.
    pub tls: TlsFiles,
    /// Whether the databases are simulated, which every screen shows.
    pub simulated: bool,
    /// The files that all this was read from.
    pub sources: Sources,
    /// Whether it is one of a directory of clusters.
    pub in_directory: bool,
}

fn check_http(path: &Path, http: Option<&Spanned<Http>>) -> Result<Http, Problem> {
    let Some(http) = http else { return Ok(Http::default()) };
    let is_local =
        |address: &String| address.rsplit_once(':').is_some_and(|(host, _)| is_loopback(host));
    if !http.value.api_plain.as_ref().is_none_or(is_local) {
        let what =
            "api_plain must be a loopback address, such as 127.0.0.1:7433. Hint: api has TLS";
        return Err(Problem::at(path, http, what));
    }
    Ok(http.value.clone())
}

/// The most clusters of one plane.
const CLUSTERS_MAX: usize = 1_000;

/// What concerns a directory of clusters as a whole.
#[derive(Clone, Debug)]
pub struct Directory {
    /// The path of `plane.yaml`.
    pub file: PathBuf,
    /// The identities that are not limited to clusters.
    pub allowlist: Allowlist,
    /// How many clusters may run an automatic role change at once.
    pub max_concurrent_failovers: usize,
}

/// `plane.yaml` and the files of all its clusters.
#[derive(Clone, Debug)]
pub struct PlaneFiles {
    /// The path of `plane.yaml`.
    pub file: PathBuf,
    /// The state directory of all clusters.
    pub state_dir: PathBuf,
    /// How the state is stored.
    pub store: StoreConfig,
    /// `host:port` to listen on.
    pub listen: String,
    /// The HTTP endpoints.
    pub http: Http,
    /// The plane's certificate.
    pub tls: TlsFiles,
    /// `None` if the file names a single cluster.
    pub directory: Option<Directory>,
    /// Each cluster. In a directory, one with an error does not stop the others.
    pub clusters: BTreeMap<ClusterId, Result<PlaneConfig, Problem>>,
}

impl From<PlaneConfig> for PlaneFiles {
    fn from(config: PlaneConfig) -> Self {
        let (listen, http, tls) = (config.listen.clone(), config.http.clone(), config.tls.clone());
        let file = config.sources.path("plane.yaml").to_owned();
        let (state_dir, store) = (config.state_dir.clone(), config.store.clone());
        let clusters = BTreeMap::from([(config.cluster.cluster_id.clone(), Ok(config))]);
        Self { file, state_dir, store, listen, http, tls, directory: None, clusters }
    }
}

impl PlaneFiles {
    /// Reads `plane.yaml` and the files it names.
    ///
    /// # Errors
    /// A [`Problem`] in a file that concerns all clusters.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        let file: File = crate::read(path)?;
        let Some(directory) = file.directory(path)? else {
            return file.config(path, None).map(Self::from);
        };
        let max_concurrent_failovers = match &file.max_concurrent_failovers {
            Some(limit) if limit.value.0 == 0 => {
                return Err(Problem::at(
                    path,
                    limit,
                    "max_concurrent_failovers must be at least 1",
                ));
            }
            limit => limit.as_ref().and_then(|limit| limit.value.0.try_into().ok()).unwrap_or(8),
        };
        let allowlist = relative_to(path, &file.allowlist);
        let rbac = crate::rbac_file(path, file.rbac.as_deref(), &allowlist);
        let allowlist = Allowlist::read_with_rbac(&allowlist, rbac.as_deref())?;
        let read = |id: ClusterId| (id.clone(), file.config(path, Some((&id, &directory))));
        Ok(Self {
            file: crate::whole(path),
            state_dir: relative_to(path, &file.state_dir),
            store: StoreConfig::check(path, file.store.as_ref(), [&file.region, &file.host])?,
            clusters: subdirectories(&directory)?.into_iter().map(read).collect(),
            directory: Some(Directory {
                file: crate::whole(path),
                allowlist,
                max_concurrent_failovers,
            }),
            http: check_http(path, file.http.as_ref())?,
            listen: file.listen,
            tls: file.tls.relative_to(path),
        })
    }
}

/// Validates the `store` section of a `plane.yaml` that is not written yet.
pub fn check_store(text: &str) -> Result<(), Problem> {
    let path = Path::new("plane.yaml");
    StoreConfig::check(path, crate::parse::<File>(path, text)?.store.as_ref(), [&None; 2]).map(drop)
}

/// The `store` section as it is now.
pub fn read_store(path: &Path) -> Result<StoreConfig, Problem> {
    StoreConfig::check(path, crate::read::<File>(path)?.store.as_ref(), [&None; 2])
}

/// The `state_dir` of a `plane.yaml`.
pub fn read_state_dir(path: &Path) -> Result<PathBuf, Problem> {
    Ok(relative_to(path, &crate::read::<File>(path)?.state_dir))
}

/// The clusters in the directory that a `plane.yaml` names; `None` if that is unknown.
pub fn listed_clusters(path: &Path) -> Option<Vec<ClusterId>> {
    subdirectories(&crate::read::<File>(path).ok()?.directory(path).ok()??).ok()
}

/// The names of the subdirectories, without hidden ones. A dangling link counts, so that a missing
/// volume is an error and not a removal.
fn subdirectories(directory: &Path) -> Result<Vec<ClusterId>, Problem> {
    let unreadable = |error| Problem::file(directory, format!("cannot be read: {error}"));
    let mut ids = vec![];
    for entry in std::fs::read_dir(directory).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !name.starts_with('.') && name != "lost+found" && !entry.path().is_file() {
            ids.push(ClusterId::new(name));
        }
    }
    match ids.len() {
        ..=CLUSTERS_MAX => Ok(ids),
        count => Err(Problem::file(
            directory,
            format!("has {count} clusters; the limit is {CLUSTERS_MAX}"),
        )),
    }
}

impl File {
    fn directory(&self, path: &Path) -> Result<Option<PathBuf>, Problem> {
        match (&self.cluster, &self.clusters) {
            (Some(_), None) => Ok(None),
            (None, Some(directory)) => Ok(Some(relative_to(path, directory))),
            _ => Err(Problem::line(path, 1, 1, "expected exactly one of cluster and clusters")),
        }
    }

    /// The only cluster, or one of a directory. Each file that its subdirectory has replaces the one
    /// that `plane.yaml` names.
    fn config(&self, path: &Path, of: Option<(&ClusterId, &Path)>) -> Result<PlaneConfig, Problem> {
        let home = of.map(|(id, directory)| directory.join(id.as_str()));
        if let Some(home) = home.as_ref().filter(|home| home.symlink_metadata().is_err()) {
            let what =
                "does not exist. Hint: restore it, or remove the cluster with `quorate reload`";
            return Err(Problem::file(home, what));
        }
        let own = |name: &str| {
            home.as_ref().and_then(|home| crate::named_or_present(path, None, home.join(name)))
        };
        let named = |named: &Option<PathBuf>| named.as_ref().map(|named| relative_to(path, named));
        let optional = |name: &str, named: &Option<PathBuf>| {
            own(name).or_else(|| {
                crate::named_or_present(path, named.as_deref(), relative_to(path, Path::new(name)))
            })
        };
        let in_home = |name: &str| home.as_ref().map(|home| home.join(name));
        let missing = |key| Problem::line(path, 1, 1, format!("missing field `{key}`"));
        let cluster_file =
            in_home("cluster.yaml").or(named(&self.cluster)).ok_or_else(|| missing("cluster"))?;
        let policy = own("policy.yaml").or(named(&self.policy)).or(in_home("policy.yaml"));
        let policy = policy.ok_or_else(|| missing("policy"))?;
        let shared = relative_to(path, &self.allowlist);
        let rbac =
            own("rbac.yaml").or_else(|| crate::rbac_file(path, self.rbac.as_deref(), &shared));
        let allowlist = own("allowlist.yaml").unwrap_or(shared);
        let channels = optional("notifications.yaml", &self.notifications);
        let usual = relative_to(path, Path::new("notifications.yaml"));
        let probes = optional("probes.yaml", &self.probes);
        let schedules = optional(SCHEDULES, &self.schedules);
        schedules.as_deref().map(crate::read_text).transpose()?;
        let sources = Sources::of([
            (SCHEDULES, schedules.unwrap_or(usual.with_file_name(SCHEDULES))),
            ("probes.yaml", probes.clone().unwrap_or(usual.with_file_name("probes.yaml"))),
            ("notifications.yaml", channels.clone().unwrap_or(usual)),
            ("plane.yaml", crate::whole(path)),
            ("cluster.yaml", cluster_file.clone()),
            ("policy.yaml", policy.clone()),
            ("rbac.yaml", crate::watched_rbac(rbac.as_deref(), &allowlist)),
            ("allowlist.yaml", allowlist.clone()),
        ]);
        let cluster = crate::cluster::read(&cluster_file)?;
        crate::cluster::check_single_writer(path, &cluster)?;
        let sources = sources.with_layers(&cluster).accepting(
            self.accept_revisions.then(|| crate::revisions::Allowed::default().resolve(path)),
        );
        let mut state_dir = relative_to(path, &self.state_dir);
        if let Some((id, _)) = of {
            if *id != cluster.cluster_id {
                let what = format!(
                    "cluster_id is {}, so its directory must have that name",
                    cluster.cluster_id
                );
                return Err(Problem::file(&cluster_file, what));
            }
            state_dir = state_dir.join("clusters").join(id.as_str());
        }
        // A file that several clusters share may name the regions of the others.
        let is_own = of.is_none() || own("probes.yaml").is_some();
        let probes = probes.map(|file| crate::probes::read(&file, is_own.then_some(&cluster)));
        let config = PlaneConfig {
            probes: in_regions(&cluster, probes.transpose()?.unwrap_or_default()),
            policy: crate::policy::read(&policy, &cluster)?,
            allowlist: Allowlist::read_for(&allowlist, rbac.as_deref(), &cluster.cluster_id)?,
            commands: Commands::check(path, &self.commands, &cluster.cluster_id)?,
            runbooks: optional("runbooks", &self.runbooks),
            notifications: channels
                .as_deref()
                .map(Notifications::read)
                .transpose()?
                .unwrap_or_default(),
            state_dir,
            store: StoreConfig::check(path, self.store.as_ref(), [&self.region, &self.host])?,
            region: self.region.clone(),
            host: self.host.clone(),
            listen: self.listen.clone(),
            http: check_http(path, self.http.as_ref())?,
            tls: self.tls.clone().relative_to(path),
            simulated: self.simulated,
            cluster,
            sources,
            in_directory: of.is_some(),
        };
        config.warn_of_unknown_clusters(&self.commands, of.map(|(_, directory)| directory));
        Ok(config)
    }
}

fn in_regions(cluster: &Cluster, mut probes: Vec<Probe>) -> Vec<Probe> {
    probes.retain(|probe| {
        probe.region.as_ref().is_none_or(|region| cluster.regions.contains(region))
    });
    probes
}

impl PlaneConfig {
    /// Reads a `plane.yaml` with a single cluster, and the files it names.
    ///
    /// # Errors
    /// A [`Problem`] with file, line, column and the nearest valid word.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        let file: File = crate::read(path)?;
        file.directory(path)?;
        file.config(path, None)
    }

    /// Where this plane and its etcd run.
    pub fn places(&self) -> Places {
        let own = Place { region: self.region.clone(), host: self.host.clone(), is_down: false };
        let mut places = Places { planes: vec![own], ..Places::default() };
        if let Some(etcd) = &self.store.etcd {
            let host = |url: &str| {
                Some(url.parse::<http::Uri>().ok()?.host()?.trim_matches(['[', ']']).to_owned())
            };
            places.etcd.extend(etcd.endpoints.iter().enumerate().map(|(member, url)| Place {
                region: etcd.regions.get(member).or(etcd.regions.first()).cloned(),
                host: host(url).filter(|host| !is_loopback(host)),
                is_down: false,
            }));
            // etcd may have to elect a leader too, which restarts the lease.
            places.takeover = quorate_model::Span::secs(etcd.lease.as_secs() + 3);
        }
        places
    }

    /// They are no error, because one file may serve several planes.
    fn warn_of_unknown_clusters(&self, commands: &[CommandEntry], directory: Option<&Path>) {
        let own = self.cluster.cluster_id.as_str();
        let channels = self
            .notifications
            .channels
            .iter()
            .flat_map(|channel| channel.clusters.iter().flatten());
        let named = channels
            .map(|id| ("notifications.yaml", id))
            .chain(
                commands
                    .iter()
                    .flat_map(|own| own.clusters.iter().flatten())
                    .map(|id| ("plane.yaml", id)),
            )
            .chain(self.allowlist.named_clusters.iter().map(|id| ("allowlist.yaml", id)));
        for (file, id) in named {
            if id.value != own
                && !directory.is_some_and(|directory| directory.join(&id.value).exists())
            {
                let known = directory
                    .and_then(|directory| subdirectories(directory).ok())
                    .unwrap_or_default();
                let what = format!("this plane has no cluster {:?}", id.value);
                Problem::at(self.sources.path(file), id, what)
                    .nearest(&id.value, known.iter().map(ClusterId::as_str).chain([own]))
                    .warn();
            }
        }
    }

    /// With a revision in place of the shared files.
    pub fn with_revision(
        self,
        revision: Option<quorate_model::revision::Revision>,
    ) -> Result<Self, Problem> {
        let Some(revision) = revision else { return Ok(self) };
        let (cluster, policy, allowlist) = crate::revisions::parse(&revision, &self.sources)?;
        Ok(Self {
            cluster,
            policy,
            allowlist,
            sources: self.sources.with_revision(revision, &self.state_dir),
            ..self
        })
    }

    /// With the routes, policy, access rules, channels and probes of these texts instead of its own.
    pub fn with_texts(&self, texts: &Texts) -> Result<Self, Problem> {
        let mut texts = self.sources.overlaid(texts.clone());
        let file = |name| Some((self.sources.path(name), &**texts.get(name)?));
        let reloaded =
            file("cluster.yaml").and_then(|(path, text)| crate::cluster::parse(path, text).ok());
        let reloaded = reloaded.filter(|new| self.cluster.restart_keys(new).is_empty());
        let cluster = reloaded.as_ref().unwrap_or(&self.cluster);
        let rbac = file("rbac.yaml").map(|(path, text)| Rbac::parse(path, text)).transpose()?;
        let (path, text) = file("allowlist.yaml").unwrap_or((Path::new("allowlist.yaml"), ""));
        let allowlist =
            Allowlist::parse_for(path, text, rbac.unwrap_or_default(), &cluster.cluster_id)?;
        let notifications =
            file("notifications.yaml").map(|(path, text)| Notifications::parse(path, text));
        let notifications = notifications.transpose()?.unwrap_or_default();
        let probes = file("probes.yaml").map(|(path, text)| crate::probes::parse(path, text, None));
        let probes = in_regions(cluster, probes.transpose()?.unwrap_or_default());
        let policy = match file("policy.yaml")
            .map(|(path, text)| crate::policy::parse(path, text, cluster))
        {
            Some(Ok(policy)) => policy,
            // It no longer fits `cluster.yaml`, which is no reason to drop the access rules too.
            _ => {
                texts.extend(
                    self.sources
                        .texts()
                        .get("policy.yaml")
                        .map(|own| ("policy.yaml".into(), own.clone())),
                );
                self.policy.clone()
            }
        };
        let sources = self.sources.with_texts(texts, reloaded.is_some());
        Ok(Self {
            cluster: cluster.clone(),
            policy,
            allowlist,
            notifications,
            probes,
            sources,
            ..self.clone()
        })
    }

    /// Reads one cluster of a `plane.yaml` with a directory of them.
    ///
    /// # Errors
    /// As [`PlaneConfig::read`].
    pub fn read_cluster(path: &Path, id: &ClusterId) -> Result<Self, Problem> {
        let file: File = crate::read(path)?;
        let directory =
            file.directory(path)?.ok_or_else(|| Problem::file(path, "no longer has clusters"))?;
        file.config(path, Some((id, &directory)))
    }
}
