//! The I/O for a cluster that another tool runs: polls it, and carries out the engine's requests.

use std::sync::Arc;

use quorate_model::plan::Plan;
use quorate_model::supervised::{Event, Setting};
use quorate_model::topology::Cluster;
use quorate_supervised::{Client, POLL_INTERVAL};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{Request, StartError};

/// Dropping it stops its tasks, so a plane that no longer leads does nothing more.
pub(super) struct Supervision {
    client: Arc<Client>,
    requests: mpsc::Sender<Request>,
    tasks: JoinSet<()>,
}

async fn observe(client: &Client, requests: &mpsc::Sender<Request>) {
    let observed = Event::Observed(client.observe().await.map(Box::new));
    // The send fails only while the loop is ending.
    let _ = requests.send(Request::Polled(observed, client.queried())).await;
}

impl Supervision {
    /// `None` for a cluster that agents run.
    pub(super) fn start(
        cluster: &Cluster,
        requests: &mpsc::Sender<Request>,
    ) -> Result<Option<Self>, StartError> {
        let Some(supervisor) = &cluster.supervisor else { return Ok(None) };
        let client = Arc::new(Client::new(supervisor, Some(cluster)).map_err(StartError::Other)?);
        let mut supervision =
            Self { client: Arc::clone(&client), requests: requests.clone(), tasks: JoinSet::new() };
        let requests = requests.clone();
        supervision.tasks.spawn(quorate_os::tasks::boxed(async move {
            let mut polls = super::every(POLL_INTERVAL);
            loop {
                polls.tick().await;
                observe(&client, &requests).await;
            }
        }));
        Ok(Some(supervision))
    }

    pub(super) fn switch_over(&mut self, plan: Box<Plan>) {
        while self.tasks.try_join_next().is_some() {}
        let client = Arc::clone(&self.client);
        let requests = self.requests.clone();
        self.tasks.spawn(quorate_os::tasks::boxed(async move {
            let attempt = client.switch_over(&plan).await;
            let _ =
                requests.send(Request::Supervisor(Event::Attempted(plan.digest(), attempt))).await;
        }));
    }

    pub(super) fn restore(&mut self, settings: Vec<Setting>) {
        let client = Arc::clone(&self.client);
        self.tasks.spawn(quorate_os::tasks::boxed(async move {
            if let Err(why) = client.restore(&settings).await {
                tracing::error!("a switchover's temporary settings remain: {why}");
            }
        }));
    }
}
