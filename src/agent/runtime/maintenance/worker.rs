//! Takes a trial through its stages, and keeps the committed settings in the server's files.

use std::sync::Arc;
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::maintenance::{
    Changes, ClusterSettings, MaintenanceReport, Repair, RepairError, STANDBY_LIMITS, Stage, Task,
};
use quorate_model::message::{Kind, Message};
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::Plan;
use quorate_model::{Digest, Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::{prepared, remedies};
use quorate_postgres::lifecycle::lowering;
use quorate_postgres::rebuild;
use quorate_postgres::settings::{cluster_wide, needed};
use quorate_wire::channel;
use quorate_wire::tls::Credentials;
use tokio::sync::{mpsc, watch};

use super::{FILE, Job, Saved, Trial, postgres, validate};
use crate::runtime::inputs::restart_standby;
use crate::runtime::reload::Reloader;
use crate::runtime::{Request, Shown};

const TRIAL_INTERVAL: Duration = Duration::from_millis(100);
/// How often the files are compared with the committed settings, and a failed catch-up is repeated.
const STEADY_INTERVAL: Span = Span::secs(5);
/// How long a node that was away waits to replay lower limits, before it restarts without them.
const REPLAY_MAX: Span = Span::secs(300);

pub(super) struct AgentHandles {
    pub(super) reloader: Reloader,
    pub(super) credentials: Credentials,
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) shown: watch::Receiver<Shown>,
    pub(super) reported: watch::Sender<Option<MaintenanceReport>>,
}

struct Worker {
    agent: AgentHandles,
    config: Arc<AgentConfig>,
    saved: Saved,
    /// Why the stored settings are unknown. They are not overwritten until a peer has supplied its own.
    unreadable: Option<Message>,
    problem: Option<String>,
    catch_up_at: Timestamp,
    /// The repair of the last plan that was checked. It is not stored, so a restarted agent never repeats it.
    repair: Option<(Digest, Task)>,
    /// The repair has failed, and changed nothing.
    is_unrepaired: bool,
    /// The server that was last told to restart with lower limits.
    restarting: Option<u32>,
}

type Done = Result<(), String>;

pub(super) async fn run(agent: AgentHandles, mut jobs: mpsc::Receiver<Job>) {
    let config = agent.reloader.config();
    let loaded =
        Saved::load(&config.state_dir).inspect_err(|why| tracing::error!("settings: {why}"));
    let (unreadable, mut saved) = (loaded.as_ref().err().cloned(), loaded.unwrap_or_default());
    // A restart of the agent allows another attempt at settings that its server did not start with.
    saved.trial.take_if(|trial| trial.plan.is_none() && !trial.stage.is_open());
    let mut worker = Worker {
        agent,
        config,
        saved,
        unreadable,
        problem: None,
        catch_up_at: Timestamp(0),
        repair: None,
        is_unrepaired: false,
        restarting: None,
    };
    loop {
        worker.publish();
        let interval = if worker.open().is_some() { TRIAL_INTERVAL } else { STEADY_INTERVAL.std() };
        let is_idle = worker.open().is_none() && worker.saved.committed.values.is_empty();
        let job = tokio::select! {
            job = jobs.recv() => if job.is_some() { job } else { return },
            () = tokio::time::sleep(interval), if !is_idle => None,
        };
        // A reload may have added a feature that needs a setting.
        worker.config = worker.agent.reloader.config();
        if let Err(why) = async {
            match job {
                Some(Job::Check(plan)) => worker.check(&plan).await?,
                Some(Job::Reach(plan, stage)) => worker.reach(Some(&plan), stage).await?,
                Some(Job::CatchUp(peer)) => worker.catch_up(&peer).await?,
                None => {}
            }
            worker.observe().await
        }
        .await
        {
            worker.fail(why);
        }
    }
}

impl Worker {
    fn publish(&self) {
        let plan =
            self.saved.trial.as_ref().and_then(|trial| Some((trial.plan.clone()?, trial.stage)));
        let report = Some(MaintenanceReport {
            version: self.saved.committed.version,
            plan,
            problem: self.problem.as_ref().map(Message::from).or(self.unreadable.clone()),
            is_unreadable: self.unreadable.is_some(),
            is_unrepaired: self.is_unrepaired,
        });
        self.agent
            .reported
            .send_if_modified(|last| std::mem::replace(last, report.clone()) != report);
    }

    fn open(&self) -> Option<Trial> {
        self.saved.trial.clone().filter(|trial| trial.stage.is_open())
    }

    /// The node's report, while its server accepts connections.
    fn serving(&self) -> Option<NodeReport> {
        let serves = |own: &&NodeReport| {
            matches!(own.resource.state, ResourceState::Primary | ResourceState::Standby)
        };
        self.agent.shown.borrow().report.as_ref().filter(serves).cloned()
    }

    /// Whether the attempts to start the server fail, perhaps because of a setting.
    fn cannot_start(&self) -> bool {
        let shown = self.agent.shown.borrow();
        shown.report.as_ref().is_some_and(|NodeReport { resource, .. }| {
            matches!(resource.state, ResourceState::Stopped(_) | ResourceState::Starting)
                && resource.setback.is_some()
        })
    }

    fn save(&mut self, trial: Trial) -> Done {
        if !trial.stage.is_open() {
            lowering::withdraw(&self.config.state_dir);
        }
        let committed =
            if trial.stage == Stage::Committed { &trial.next } else { &self.saved.committed };
        let saved = Saved { committed: committed.clone(), trial: Some(trial) };
        let path = self.config.state_dir.join(FILE);
        if let Some(why) = &self.unreadable {
            return Err(why.to_string());
        }
        let text = serde_json::to_string(&saved).map_err(|error| error.to_string())?;
        os::write_durably(&path, text)
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        self.saved = saved;
        Ok(())
    }

    fn write(&self, values: &Changes) -> Done {
        postgres(&self.config).map_or(Ok(()), |postgres| cluster_wide::write(postgres, values))
    }

    /// A value may have been set before the agent began to manage its setting, or on a later version.
    async fn applicable(&self, mut values: Changes) -> Changes {
        for needed in needed::of(&self.config).iter().filter(|needed| needed.is_managed()) {
            values.remove(needed.name);
        }
        match postgres(&self.config) {
            Ok(postgres) => cluster_wide::accepted(postgres, values).await,
            Err(_) => values,
        }
    }

    fn undo(&mut self) -> Done {
        let Some(mut trial) = self.open() else { return Ok(()) };
        self.write(&trial.previous)?;
        trial.stage = Stage::Undone;
        // If this is not saved, the next agent undoes the trial again.
        self.saved.trial = Some(trial.clone());
        self.save(trial)
    }

    fn fail(&mut self, why: String) {
        let why = match self.undo() {
            Err(also) if also != why => format!("{why}; {also}"),
            _ => why,
        };
        if self.problem.replace(why.clone()).as_ref() != Some(&why) {
            tracing::error!("settings: {why}");
        }
    }

    fn begin(&mut self, plan: Option<Digest>, changes: Changes, next: ClusterSettings) -> Done {
        self.undo()?;
        let trial = Trial {
            plan: plan.clone(),
            stage: Stage::Checked,
            changes,
            previous: Changes::new(),
            next,
            server: None,
            written: os::wall(),
            is_repair: self
                .repair
                .as_ref()
                .is_some_and(|(digest, _)| Some(digest) == plan.as_ref()),
        };
        (self.problem, self.is_unrepaired, self.saved.trial) = (None, false, Some(trial.clone()));
        self.save(trial)
    }

    async fn check(&mut self, plan: &Plan) -> Done {
        let digest = Some(plan.digest());
        let mut next = self.saved.committed.clone();
        let is_new = self.saved.trial.as_ref().is_none_or(|trial| trial.plan != digest);
        let Some(wanted) = plan.maintenance.as_ref().filter(|_| is_new) else { return Ok(()) };
        let is_current = wanted.changes.is_empty() || wanted.base == next.version;
        if !wanted.changes.is_empty() {
            next.version = (wanted.base.0.saturating_add(1), plan.made);
            next.values.extend(wanted.changes.clone());
        }
        if let Some(repair) = wanted.repair().filter(|one| one.node == self.config.node.node_id) {
            self.repair = Some((plan.digest(), repair.task.clone()));
        }
        self.begin(digest, wanted.changes.clone(), next)?;
        if plan.cluster != self.config.cluster.cluster_id || !is_current {
            return Err("the plan was made for other settings than this node has".into());
        }
        if let Some(Repair { task: Task::Finish(finish), .. }) = wanted.repair() {
            prepared::find(postgres(&self.config)?, finish).await?;
        }
        let needs = validate(&self.config, &wanted.changes).await?;
        if needs.restart && !wanted.restarts.contains(&self.config.node.node_id) {
            return Err("the change needs a restart here, which the plan does not have".into());
        }
        if let Some(name) = needs.lowering.iter().find(|name| !wanted.lowered().contains(name)) {
            return Err(format!(
                "the plan lacks the steps to lower {name}. Hint: upgrade the plane and the command line"
            ));
        }
        if plan.to.node == self.config.node.node_id && !wanted.lowered().is_empty() {
            lowering::request(&self.config.state_dir, wanted.lowered())?;
        }
        Ok(())
    }

    /// Restarts this standby once its WAL allows the lower limits.
    async fn lower(&mut self, trial: Trial) -> Done {
        let streaming = self.serving().filter(|own| own.resource.receiving_from.is_some());
        let server = streaming.and_then(|own| own.pids.postmaster);
        if server.is_none() || server == self.restarting {
            return Ok(());
        }
        let mut limits = trial.changes.clone();
        limits.retain(|name, _| STANDBY_LIMITS.contains(&name.as_str()));
        let needs = validate(&self.config, &limits).await?;
        if !needs.restart {
            return self.save(Trial { stage: Stage::Lowered, ..trial });
        }
        if needs.lowering.is_empty() && restart_standby(&self.agent.requests).await {
            self.restarting = server;
        }
        Ok(())
    }

    /// Commands are repeated, so one that does not fit the stage is ignored.
    async fn reach(&mut self, plan: Option<&Digest>, stage: Stage) -> Done {
        let Some(trial) = self.open().filter(|trial| trial.plan.as_ref() == plan) else {
            return Ok(());
        };
        let server = self.serving().and_then(|own| own.pids.postmaster);
        let config = Arc::clone(&self.config);
        match (trial.stage, stage) {
            (_, Stage::Undone) => self.undo(),
            (Stage::Checked, Stage::Written) if trial.is_repair => {
                let repaired = match self.repair.take().filter(|(digest, _)| Some(digest) == plan) {
                    Some((_, Task::DropSlot(name))) => {
                        remedies::drop_slot(postgres(&config)?, &name).await
                    }
                    Some((_, Task::Rebuild)) => rebuild::request::make(&config.state_dir)
                        .await
                        .map_err(RepairError::NotDone),
                    Some((_, Task::Finish(finish))) => {
                        prepared::finish(postgres(&config)?, &finish).await
                    }
                    None => return Err("its agent has restarted during the plan".into()),
                };
                self.is_unrepaired = matches!(repaired, Err(RepairError::NotDone(_)));
                repaired.map_err(|(RepairError::NotDone(why) | RepairError::Unknown(why))| why)?;
                self.save(Trial { stage, written: os::wall(), ..trial })
            }
            (Stage::Checked, Stage::Written) if server.is_some() => {
                let postgres = postgres(&config).ok().filter(|_| !trial.changes.is_empty());
                let previous = postgres
                    .map(|postgres| cluster_wide::written(postgres, &trial.changes))
                    .unwrap_or_default();
                // The old values are durable before the new ones are.
                let previous =
                    if trial.previous.is_empty() { previous } else { trial.previous.clone() };
                let trial = Trial { previous, server, written: os::wall(), ..trial };
                self.save(trial.clone())?;
                if let Some(postgres) = postgres {
                    cluster_wide::write(postgres, &trial.changes)?;
                    cluster_wide::verify(postgres, &trial.changes).await?;
                }
                self.save(Trial { stage, ..trial })
            }
            // A switchover has already restarted a former PostgreSQL primary.
            (Stage::Written, Stage::Restarted)
                if server.is_some()
                    && (server != trial.server || restart_standby(&self.agent.requests).await) =>
            {
                self.save(Trial { stage: Stage::Restarting, ..trial })
            }
            (Stage::Written | Stage::Restarted, Stage::Lowered) => self.lower(trial).await,
            (Stage::Written | Stage::Restarted | Stage::Lowered, Stage::Committed) => {
                self.save(Trial { stage, ..trial })
            }
            _ => Ok(()),
        }
    }

    async fn observe(&mut self) -> Done {
        let Some(trial) = self.open() else {
            // A clone, a restore or ALTER SYSTEM may have replaced the values.
            let values = self.saved.committed.values.iter().filter(|(_, value)| value.is_some());
            let values = values.map(|(name, value)| (name.clone(), value.clone())).collect();
            if self.serving().is_none() {
                return Ok(());
            }
            let values = self.applicable(values).await;
            return self.write(&values);
        };
        let setback =
            self.agent.shown.borrow().report.as_ref().and_then(|own| own.resource.setback.clone());
        if let Some(setback) = setback
            .filter(|found| found.last > trial.written && found.what.is(Kind::NotStarted))
            .filter(|_| !trial.is_repair)
        {
            return Err(setback.what.into());
        }
        let Some(own) = self.serving() else { return Ok(()) };
        let (is_primary, streams) = (own.holding.is_some(), own.resource.receiving_from.is_some());
        match trial.stage {
            Stage::Restarting if own.pids.postmaster != trial.server && streams || is_primary => {
                self.save(Trial { stage: Stage::Restarted, ..trial })
            }
            _ if trial.plan.is_some() => Ok(()),
            Stage::Checked => self.reach(None, Stage::Written).await,
            // A primary only reports that a restart is pending.
            Stage::Written if !is_primary => {
                let needs = validate(&self.config, &trial.changes).await?;
                if !needs.lowering.is_empty() && trial.written.until(os::wall()) < REPLAY_MAX {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    return Ok(());
                }
                self.reach(None, if needs.restart { Stage::Restarted } else { Stage::Committed })
                    .await
            }
            _ => self.reach(None, Stage::Committed).await,
        }
    }

    async fn catch_up(&mut self, peer: &str) -> Done {
        let is_steady = self
            .serving()
            .is_some_and(|own| own.holding.is_some() || own.resource.receiving_from.is_some());
        if !is_steady && !self.cannot_start() || os::now() < self.catch_up_at {
            return Ok(());
        }
        self.catch_up_at = os::now() + STEADY_INTERVAL;
        let Some(client) = channel::client_for(&self.config, &self.agent.credentials, peer) else {
            return Ok(());
        };
        let Ok(CallReply::NodeSettings(theirs)) =
            client.call(&CallRequest::NodeSettings { names: vec![] }).await
        else {
            return Ok(());
        };
        let next = theirs.cluster;
        let own = &self.saved.committed;
        match self.saved.trial.clone().filter(|trial| trial.next == next) {
            _ if next.version <= own.version && self.unreadable.is_none() => Ok(()),
            // New values wait for a server that can validate them.
            _ if !is_steady => {
                let written = cluster_wide::written(postgres(&self.config)?, &own.values);
                let outdated = own.values.iter().filter(|(name, value)| {
                    written[*name] == **value && next.values.get(*name) != Some(value)
                });
                self.write(&outdated.map(|(name, _)| (name.clone(), None)).collect())
            }
            // It is being tried, or has failed.
            Some(trial) if trial.plan.is_none() => Ok(()),
            Some(trial) if trial.stage.is_open() => {
                self.reach(trial.plan.as_ref(), Stage::Committed).await
            }
            _ => {
                let mut changes: Changes = own
                    .values
                    .keys()
                    .map(|name| (name.clone(), None))
                    .chain(next.values.clone())
                    .collect();
                let written = cluster_wide::written(postgres(&self.config)?, &changes);
                // After a reset, a value in the file is the node's own.
                changes.retain(|name, value| {
                    written[name] != *value && own.values.get(name) != Some(value)
                });
                let changes = self.applicable(changes).await;
                validate(&self.config, &changes).await?;
                self.unreadable = None;
                self.begin(None, changes, next)
            }
        }
    }
}
