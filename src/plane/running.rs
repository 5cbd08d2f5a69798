//! The part of the plane's configuration that a reload replaces.

use std::path::Path;
use std::sync::Arc;

use quorate_access::reload::{self, Files, invalid};
use quorate_config::notifications::Notifications;
use quorate_config::probes::Probe;
use quorate_config::sources::{Sources, Texts};
use quorate_config::{PlaneConfig, Problem};
use quorate_control::Setup;
use quorate_model::notification::{EventKind, Severity};
use quorate_model::reload::Change;
use quorate_model::revision::Revision;
use quorate_model::{NotDone, WallTime};
use quorate_os::secrets;
use quorate_runbook::{Library, Runbook};
use quorate_wire::credentials::certificates;
use quorate_wire::tls::Credentials;

/// A cluster's files at a moment when they needed no reload to take effect.
#[derive(Clone, Debug)]
pub(super) struct Approved {
    pub(super) at: WallTime,
    /// `None` if they had an error.
    pub(super) texts: Option<Texts>,
}

impl Approved {
    pub(super) fn of(config: &Result<PlaneConfig, Problem>, at: WallTime) -> Self {
        Self { at, texts: config.as_ref().ok().map(|config| config.sources.texts().clone()) }
    }
}

/// What the plane is running with. The main loop shares it with the other tasks.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) setup: Setup,
    pub(super) notifications: Notifications,
    pub(super) probes: Vec<Probe>,
    pub(super) sources: Sources,
    /// A file that was meant as `rbac.yaml`, so that its approvals do not apply.
    pub(super) ignored_rbac: Option<String>,
    in_directory: bool,
}

impl Running {
    /// Reads the runbooks that `config` names.
    pub(super) fn of(config: &PlaneConfig) -> Result<Self, Problem> {
        Self::with_library(config, Library::load(config.runbooks.as_deref())?)
    }

    /// What a cluster starts with, and when those files were read. Only a reload or a start of the
    /// process changes them, and an election is neither. So the newer of `stored` and `approved` counts,
    /// whatever the files say now.
    pub(super) fn resume(
        config: &PlaneConfig,
        approved: &Approved,
        stored: Option<(WallTime, Texts)>,
    ) -> Result<(Self, WallTime), Problem> {
        let own = || {
            let earlier =
                approved.texts.as_ref().map(|texts| config.with_texts(texts)).transpose()?;
            Ok((Self::of(earlier.as_ref().unwrap_or(config))?, approved.at))
        };
        let Some((at, texts)) = stored else { return own() };
        let applied = || {
            let runbooks = texts.iter().filter(|(name, _)| name.starts_with("runbooks/"));
            let runbooks = runbooks.map(|(name, text)| Runbook::parse(Path::new(name), text));
            let library = Library::of(runbooks.collect::<Result<Vec<_>, _>>()?).with_built_in()?;
            Ok((Self::with_library(&config.with_texts(&texts)?, library)?, at))
        };
        let (first, second): (&dyn Fn() -> Result<_, Problem>, &dyn Fn() -> _) =
            if at >= approved.at { (&applied, &own) } else { (&own, &applied) };
        first().or_else(|problem| {
            tracing::error!("{problem}; trying the other version of the files");
            second().map_err(|_: Problem| problem)
        })
    }

    fn with_library(config: &PlaneConfig, library: Library) -> Result<Self, Problem> {
        let mut sources = config.sources.clone();
        for runbook in library.own() {
            sources.add(format!("runbooks/{}", runbook.id), &runbook.source);
        }
        let (notifications, id) =
            (config.notifications.clone(), config.cluster.cluster_id.as_str());
        let mut channels =
            notifications.channels.iter().filter(|channel| !channel.forwards_audit());
        let setup = Setup {
            sends_messages: channels
                .any(|c| c.wants(id, EventKind::RunbookMessage, Severity::Info)),
            cluster: config.cluster.clone(),
            policy: config.policy.clone(),
            allowlist: Arc::new(config.allowlist.clone()),
            jobs: config.jobs(|id, params| library.check_start(id, params))?.into(),
            library: Arc::new(library),
        };
        let has_rbac = sources.texts().contains_key("rbac.yaml");
        let ignored_rbac =
            if has_rbac { None } else { quorate_config::misnamed(sources.path("rbac.yaml")) };
        Ok(Self {
            setup,
            notifications,
            probes: config.probes.clone(),
            ignored_rbac: ignored_rbac.map(|problem| problem.to_string()),
            sources,
            in_directory: config.in_directory,
        })
    }

    pub(super) fn files(&self) -> Files<'_> {
        let Setup { cluster, policy, allowlist, .. } = &self.setup;
        Files { cluster, policy, allowlist, sources: &self.sources }
    }

    /// Reads and validates every file again. May wait for the disk.
    pub(super) fn reread(
        &self,
        credentials: &Credentials,
        proposed: Option<Revision>,
    ) -> Result<(Change, Self), NotDone> {
        let path = self.sources.path("plane.yaml");
        let id = &self.setup.cluster.cluster_id;
        let config = if self.in_directory {
            PlaneConfig::read_cluster(path, id)
        } else {
            PlaneConfig::read(path)
        };
        let config = config.map_err(invalid)?;
        let config =
            config.with_revision(proposed.or(self.sources.revision().cloned())).map_err(invalid)?;
        let new = Self::of(&config).map_err(invalid)?;
        let change = reload::review(self.files(), new.files())?;
        if let Some(why) = credentials.refused_by(config.allowlist.pins()) {
            return Err(invalid(why));
        }
        // At start, a missing secret only makes its channel fail: failover matters more.
        for channel in &new.notifications.channels {
            let mut read = channel.target.secrets().into_iter().filter_map(secrets::read_local);
            let ca = channel.ca.as_deref().and_then(|path| certificates(path).err());
            if let Some(why) = read.find_map(Result::err).or(ca.map(|error| error.to_string())) {
                return Err(invalid(format!("channel {}: {why}", channel.name)));
            }
        }
        Ok((change, new))
    }

    /// What the plane runs with once it has applied the result of [`Running::reread`].
    pub(super) fn after(&self, change: &Change, new: Self) -> Self {
        let setup = Setup {
            cluster: if change.applies_cluster() {
                new.setup.cluster
            } else {
                self.setup.cluster.clone()
            },
            policy: change.policy.clone().unwrap_or_else(|| self.setup.policy.clone()),
            ..new.setup
        };
        Self { setup, sources: self.sources.reloaded(new.sources, change.applies_cluster()), ..new }
    }
}
