//! Fetches what a screen shows beyond the status. It changes nothing, so a read-only console uses it too.

use std::path::Path;
use std::sync::Arc;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use futures_util::future::join_all;
use quorate_client::history;
use quorate_client::inspection::Agents;
use quorate_config::Identity;
use quorate_engine::journal;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::charts::Samples;
use quorate_model::revision::RevisionQuery;
use quorate_runbook::{Library, Runbook};
use quorate_sim::recording::{self, Failure};
use quorate_supervised::Servers;
use quorate_wire::Client;
use tokio::sync::Mutex;

use crate::event::{Found, Reading};
use crate::state::charts::Period;

#[derive(Clone)]
pub(crate) struct Reader {
    identity: Arc<Identity>,
    /// Kept, so that an open tab costs an agent one TLS handshake.
    agents: Arc<Mutex<Option<Agents>>>,
}

impl Reader {
    pub(crate) fn new(identity: Arc<Identity>) -> Self {
        Self { identity, agents: Arc::default() }
    }

    pub(crate) async fn read(&self, reading: &Reading) -> Result<Box<Found>, String> {
        let found = self.fetch(reading).await;
        if found.is_err() {
            // A host may have been added or replaced.
            self.agents.lock().await.take();
        }
        found.map(Box::new).map_err(|error| error.to_string())
    }

    pub(crate) async fn samples(&self, period: &Period) -> Result<Samples, String> {
        let plane = Client::of(&self.identity).map_err(|error| error.to_string())?;
        let lines = match period {
            Period::Recent => history::charts(&plane, None).await,
            Period::Day => history::day(&plane).await,
            Period::Incident(id) => history::charts(&plane, Some(id)).await,
        };
        Samples::parse(&lines.map_err(|error| error.to_string())?)
    }

    async fn agents(&self) -> Result<Agents> {
        Ok(match &mut *self.agents.lock().await {
            Some(agents) => agents.clone(),
            none => none.insert(Agents::of(&self.identity).await?).clone(),
        })
    }

    async fn fetch(&self, reading: &Reading) -> Result<Found> {
        let plane = || Client::of(&self.identity);
        Ok(match reading {
            Reading::Summary(from, to) => {
                Found::Summary(history::summary(&plane()?, *from, *to).await?)
            }
            Reading::Incident(id) => incident(&plane()?, id.as_deref(), false).await?,
            Reading::Replay(id) => incident(&plane()?, id.as_deref(), true).await?,
            Reading::Node(node, inquiry) => {
                let found = self.agents().await?.inspect(node, inquiry.clone()).await?;
                Found::Node(found.map_err(|refusal| eyre!(refusal.why))?)
            }
            Reading::Simulation(failure) => simulate(&plane()?, failure.clone()).await?,
            Reading::Backups => {
                let backups =
                    self.agents().await?.backups().await.map_err(|refusal| eyre!(refusal.why))?;
                Found::Backups(backups.into_iter().rev().collect())
            }
            Reading::Revisions(newest) => revisions(&plane()?, *newest).await?,
            Reading::Records(last) => {
                let asked = CallRequest::Audit { first: last.saturating_sub(100) + 1, limit: 100 };
                match plane()?.call(&asked).await? {
                    CallReply::Audit { records, .. } => Found::Records(records),
                    _ => return Err(eyre!("the plane refused to show the audit log")),
                }
            }
            Reading::Settings => {
                let calls = Agents::of(&self.identity).await?.0.into_iter().map(
                    |(node, agent)| async move {
                        match agent.call(&CallRequest::Settings).await {
                            Ok(CallReply::Settings(settings)) => (node, Ok(settings)),
                            Ok(_) => (node, Err("its agent refused".into())),
                            Err(error) => (node, Err(error.to_string())),
                        }
                    },
                );
                Found::Settings(join_all(calls).await)
            }
        })
    }
}

/// What `quorate attach` can read.
pub(crate) async fn without_plane(
    servers: Option<&Servers>,
    reading: &Reading,
) -> Result<Found, String> {
    match (servers, reading) {
        (Some(servers), Reading::Node(node, what)) => {
            servers.inspect(node, what).await.map(Found::Node)
        }
        (Some(servers), Reading::Settings) => Ok(Found::Settings(servers.settings().await)),
        _ => Err("this needs a control plane".into()),
    }
}

async fn incident(plane: &Client, id: Option<&str>, replays: bool) -> Result<Found> {
    let incident = history::incident(plane, id).await?;
    let records = history::timeline(plane, &incident).await?;
    if !replays {
        return Ok(Found::Incident(incident, records));
    }
    let text = history::journal(plane, &incident.id).await?;
    let replay = move || {
        let entries = journal::parse(Path::new(&incident.id), &text)?;
        let moments: Vec<_> = records.iter().map(|record| record.record.wall).collect();
        let views = journal::views(&entries, quorate_wire::program(), &moments);
        Ok(Found::Replay(incident, records, views))
    };
    tokio::task::spawn_blocking(replay).await?
}

async fn simulate(plane: &Client, failure: Failure) -> Result<Found> {
    let replies = tokio::try_join!(
        plane.call(&CallRequest::Simulation),
        plane.call(&CallRequest::Configuration),
        plane.call(&CallRequest::View)
    )?;
    let (CallReply::Accepted { .. }, CallReply::Configuration(running), CallReply::View(view)) =
        replies
    else {
        return Err(eyre!("unexpected reply from the plane"));
    };
    let mut own = vec![];
    for runbook in view.runbooks.available.iter().filter(|runbook| !runbook.built_in) {
        if let CallReply::RunbookSource(text) =
            plane.call(&CallRequest::RunbookSource { runbook: runbook.id.clone() }).await?
        {
            own.push(Runbook::parse(Path::new(&runbook.id), &text)?);
        }
    }
    let record = move || {
        let runbooks = Library::of(own).with_built_in()?;
        let recording =
            recording::record((&running.cluster, &running.policy), &view, &runbooks, &failure);
        Ok(Found::Simulation(recording.map_err(|why| eyre!(why))?.into()))
    };
    tokio::task::spawn_blocking(record).await?
}

async fn revisions(plane: &Client, newest: u64) -> Result<Found> {
    /// `quorate config history` has the older ones.
    const LISTED: usize = 30;
    let mut chain = vec![];
    for number in (0..=newest).rev().take(LISTED + 1).filter(|_| newest > 0) {
        let found = plane.revision(RevisionQuery::Number(number)).await?;
        chain.push(found.ok_or_else(|| {
            eyre!(
                "the plane lacks revision {number}; `quorate config history` also asks the agents"
            )
        })?);
    }
    let diffs = chain
        .windows(2)
        .map(|two| (two[0].clone(), quorate_config::sources::diff(&two[1].files, &two[0].files)));
    Ok(Found::Revisions(diffs.collect()))
}
