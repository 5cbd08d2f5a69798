//! The `--cluster` and `--policy` options: run a command against an idle simulated cluster built
//! from configuration files.

use std::path::PathBuf;

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_model::plan::Proposal;
use quorate_model::topology::{Cluster, Policy};
use quorate_model::{Span, WallTime};
use quorate_os as os;
use quorate_sim::{Conditions, WarmCluster, whatif};
use serde::{Deserialize, Serialize};

use crate::identity::IdentityArguments;
use crate::simulate;

#[derive(Clone, Debug, Args)]
pub(super) struct FileArguments {
    /// Path to the policy.yaml for a --cluster that is a file.
    #[arg(long, requires = "cluster")]
    policy: Option<PathBuf>,
}

impl FileArguments {
    pub(super) fn with(&self, operator: &IdentityArguments) -> Result<Files> {
        let cluster = operator.cluster_file();
        let policy = self.policy.clone();
        if cluster.is_none() && policy.is_some() {
            return Err(eyre!("--policy needs --cluster to be the path of a cluster.yaml"));
        }
        Ok(Files { cluster, policy })
    }
}

/// The files to simulate; saved plans keep them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Files {
    cluster: Option<PathBuf>,
    policy: Option<PathBuf>,
}

/// How long the simulated cluster runs before it is queried.
const WARM_UP: Span = Span::secs(2);
/// The same before a failback, whose target must have been healthy for five minutes by default.
const WARM_UP_BEFORE_FAILBACK: Span = Span::secs(310);

impl Files {
    pub(super) fn is_given(&self) -> bool {
        self.cluster.is_some()
    }

    fn read(&self) -> Result<Option<(Cluster, Policy)>> {
        let Some(cluster) = &self.cluster else { return Ok(None) };
        let cluster = config::cluster::read(cluster)?;
        let policy = match &self.policy {
            Some(policy) => config::policy::read(policy, &cluster)?,
            None => simulate::plain_policy(&cluster)?,
        };
        Ok(Some((cluster, policy)))
    }

    /// The simulated cluster; `None` without `--cluster`.
    pub(super) fn warm_cluster(&self) -> Result<Option<WarmCluster>> {
        self.warm_cluster_for(&Proposal::default())
    }

    /// Like `stand`, warmed up for this request. It uses the real wall clock, for date-based rules.
    pub(super) fn warm_cluster_for(&self, wanted: &Proposal) -> Result<Option<WarmCluster>> {
        let Some((cluster, policy)) = self.read()? else { return Ok(None) };
        let usual = Conditions::default();
        // Fewer heartbeats keep five simulated minutes of a large cluster cheap.
        let (rest, heartbeat) = match wanted.failback {
            true => (WARM_UP_BEFORE_FAILBACK, Span::millis(500)),
            false => (WARM_UP, usual.heartbeat),
        };
        let begins = WallTime(os::wall().0 - i64::try_from(rest.as_millis()).unwrap_or(0));
        let conditions = Conditions { write_interval: Span::secs(1), begins, heartbeat, ..usual };
        Ok(Some(whatif::declared(&cluster, &policy, &conditions, rest, false)))
    }
}
