//! The agent's part in rolling restarts and in changes of the cluster's settings.
//!
//! New values are first a `Trial`, which remembers the old ones and is undone if the server or the plan
//! fails. Once a node has committed them they are the cluster's, and a node that sees a peer with newer
//! ones fetches them. The `worker` does all this on its own thread, one job at a time.

mod worker;

use std::path::Path;

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::command::Instruction;
use quorate_model::maintenance::{
    Changes, ClusterSettings, MaintenanceReport, NodeSettings, Stage,
};
use quorate_model::message::{Message, message};
use quorate_model::plan::Plan;
use quorate_model::{Digest, NotDone, WallTime};
use quorate_postgres::settings::{cluster_wide, needed};
use quorate_wire::tls::Credentials;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};

use super::reload::Reloader;
use super::{Request, Shown};

const FILE: &str = "settings.json";

/// The contents of [`FILE`] in the state directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Saved {
    committed: ClusterSettings,
    trial: Option<Trial>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Trial {
    /// `None` if the node is catching up.
    plan: Option<Digest>,
    stage: Stage,
    changes: Changes,
    previous: Changes,
    next: ClusterSettings,
    /// The server that ran when the values were written, and that time.
    server: Option<u32>,
    written: WallTime,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_repair: bool,
}

impl Saved {
    fn load(state_dir: &Path) -> Result<Self, Message> {
        let saved = quorate_config::read_state(&state_dir.join(FILE)).map_err(|problem| {
            message!("{problem}").hint(
                "the agent fetches them from a peer; without one, remove the file \
                 and restart the agent",
            )
        });
        saved.map(Option::unwrap_or_default)
    }
}

enum Job {
    Check(Box<Plan>),
    Reach(Digest, Stage),
    CatchUp(String),
}

/// The main loop's handle on the worker.
pub(super) struct Maintainer {
    jobs: mpsc::Sender<Job>,
    /// `None` on a node without a server, and until the state is loaded.
    pub(super) report: watch::Receiver<Option<MaintenanceReport>>,
}

impl Maintainer {
    pub(super) fn start(
        reloader: &Reloader,
        credentials: &Credentials,
        requests: mpsc::Sender<Request>,
        shown: watch::Receiver<Shown>,
    ) -> std::io::Result<Self> {
        let ((jobs, queue), (reported, report)) = (mpsc::channel(4), watch::channel(None));
        if reloader.config().data_dir().is_some() {
            let agent = worker::AgentHandles {
                reloader: reloader.clone(),
                credentials: credentials.clone(),
                requests,
                shown,
                reported,
            };
            quorate_os::on_own_thread("settings", || worker::run(agent, queue))?;
        }
        Ok(Self { jobs, report })
    }

    /// `None` for any other command. One that finds the queue full is sent again.
    pub(super) fn command(
        &self,
        instruction: &Instruction,
        authority: &Result<(), String>,
    ) -> Option<Result<(), String>> {
        let job = match instruction {
            Instruction::BeginMaintenance { plan, .. } => {
                authority.clone().map(|()| Job::Check(plan.clone()))
            }
            Instruction::Maintain { plan, stage } => Ok(Job::Reach(plan.clone(), *stage)),
            _ => return None,
        };
        Some(job.map(|job| _ = self.jobs.try_send(job)))
    }

    /// Notes the settings that a peer has.
    pub(super) fn offer(&self, its: &MaintenanceReport, peer: &str) {
        let lacks = |own: &MaintenanceReport| own.version < its.version || own.is_unreadable;
        if !its.is_unreadable && self.report.borrow().as_ref().is_some_and(lacks) {
            let _ = self.jobs.try_send(Job::CatchUp(peer.to_owned()));
        }
    }
}

fn postgres(config: &AgentConfig) -> Result<&PostgresConfig, String> {
    config
        .postgres
        .as_ref()
        .filter(|_| config.resource.has_postgres())
        .ok_or_else(|| "this node runs no PostgreSQL".into())
}

/// What the changes need here. May wait for the disk.
pub(super) async fn validate(
    config: &AgentConfig,
    changes: &Changes,
) -> Result<cluster_wide::Needs, String> {
    if changes.is_empty() {
        return Ok(Default::default());
    }
    let allowed = config.allowed_settings().map_err(|problem| problem.to_string())?;
    let stored = Saved::load(&config.state_dir).unwrap_or_default().committed.values;
    let needed = needed::of(config);
    cluster_wide::validate(postgres(config)?, changes, (&allowed, &needed), &stored).await
}

/// May wait for the disk.
pub(super) async fn describe(
    config: &AgentConfig,
    names: &[String],
) -> Result<NodeSettings, NotDone> {
    let refused = |why| NotDone::new("settings", why);
    let postgres = postgres(config).map_err(refused)?;
    let cluster = Saved::load(&config.state_dir).map_err(|why| refused(why.into()))?.committed;
    let running = cluster_wide::running(postgres, &cluster.values, names).await;
    Ok(NodeSettings { cluster, running })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_settings_of_the_first_version_open() {
        let Saved { committed, trial } = Saved::load("../../tests/formats/0.4.0".as_ref()).unwrap();
        assert_eq!(
            (committed.version.0, committed.values["work_mem"].as_deref()),
            (2, Some("8MB"))
        );
        assert_eq!(trial.unwrap().stage, Stage::Committed);
        let later = Saved::load("../../tests/formats/e70c99ba/node-1/state".as_ref()).unwrap();
        assert_eq!(later.committed.version.0, 1);
    }

    #[test]
    fn an_unreadable_file_is_not_an_absent_one() {
        let state = tempfile::tempdir().unwrap();
        assert!(Saved::load(state.path()).unwrap().committed.values.is_empty());
        std::fs::write(state.path().join(FILE), "").unwrap();
        assert!(Saved::load(state.path()).unwrap_err().contains("settings.json:1"));
    }
}
