//! The settings that this agent and its server are running with, for `quorate config drift`.

use std::sync::Arc;
use std::time::Duration;

use quorate_config::{AgentConfig, drift};
use quorate_messages::FromAgent;
use quorate_model::drift::Settings;
use quorate_wire::Document as _;
use quorate_wire::proto::Envelope;
use tokio::sync::{mpsc, watch};

use crate::databases;

/// How often the server's settings are read for the plane.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
pub(super) async fn read(config: &AgentConfig) -> Settings {
    let mut found = drift::settings(config.sources.texts());
    databases::of(config).add_settings(&mut found).await;
    found
}

/// Sends the settings to the plane whenever they change, until its stream ends.
pub(super) async fn report(
    mut running: watch::Receiver<Arc<AgentConfig>>,
    plane: mpsc::Sender<Envelope>,
) {
    let mut sent = None;
    loop {
        let config = Arc::clone(&running.borrow_and_update());
        let found = read(&config).await;
        if sent.replace(found.clone()).as_ref() != Some(&found) {
            let _ = plane.send(FromAgent::Settings(found.into()).seal()).await;
        }
        if let Ok(Err(_)) = tokio::time::timeout(REPORT_INTERVAL, running.changed()).await {
            return;
        }
    }
}
