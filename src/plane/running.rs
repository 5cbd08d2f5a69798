//! The part of the plane's configuration that a reload replaces.

use std::sync::Arc;

use crate::access::reload::{self, Files, invalid};
use crate::config::notifications::Notifications;
use crate::config::probes::Probe;
use crate::config::sources::Sources;
use crate::config::{PlaneConfig, Problem};
use crate::control::Setup;
use crate::model::NotDone;
use crate::model::notification::{EventKind, Severity};
use crate::model::reload::Change;
use crate::notify::secrets;
use crate::runbook::Library;
use crate::wire::credentials::certificates;
use crate::wire::tls::Credentials;

/// What the plane is running with. The main loop shares it with the other tasks.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) setup: Setup,
    pub(super) notifications: Notifications,
    pub(super) probes: Vec<Probe>,
    pub(super) sources: Sources,
    in_directory: bool,
}

impl Running {
    /// Reads the runbooks that `config` names.
    pub(super) fn of(config: &PlaneConfig) -> Result<Self, Problem> {
        let library = Library::load(config.runbooks.as_deref())?;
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
            library: Arc::new(library),
        };
        Ok(Self {
            setup,
            notifications,
            probes: config.probes.clone(),
            sources,
            in_directory: config.in_directory,
        })
    }

    fn files(&self) -> Files<'_> {
        let Setup { cluster, policy, allowlist, .. } = &self.setup;
        Files { cluster, policy, allowlist, sources: &self.sources }
    }

    /// Reads and validates every file again. May wait for the disk.
    pub(super) fn reread(&self, credentials: &Credentials) -> Result<(Change, Self), NotDone> {
        let (path, id) = (self.sources.path("plane.yaml"), &self.setup.cluster.cluster_id);
        let config = if self.in_directory {
            PlaneConfig::read_cluster(path, id)
        } else {
            PlaneConfig::read(path)
        };
        let config = config.map_err(invalid)?;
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
        let setup = Setup {
            cluster: self.setup.cluster.clone(),
            policy: change.policy.clone().unwrap_or_else(|| self.setup.policy.clone()),
            ..new.setup
        };
        Ok((change, Self { setup, sources: self.sources.after_reload(new.sources), ..new }))
    }
}
