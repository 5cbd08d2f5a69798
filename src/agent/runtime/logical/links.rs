//! Reports this cluster's end of each link while the node is primary, and carries out users' requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_model::NotDone;
use quorate_model::link::{Link, LinkReply, LinkReport, LinkRequest};
use quorate_model::observation::ResourceState;
use quorate_os as os;
use quorate_postgres::logical::monitor::Monitor;
use quorate_postgres::logical::{LinkSession, Result};

use super::{Context, Logical};

const POLL_MAX: Duration = Duration::from_secs(10);

pub(super) async fn open(config: &AgentConfig, link: &Link) -> Result<LinkSession> {
    LinkSession::open(config.postgres.as_ref().ok_or("this node runs no PostgreSQL")?, link).await
}

pub(super) async fn run(mut context: Context) {
    let mut known: BTreeMap<String, (LinkSession, Monitor)> = BTreeMap::new();
    loop {
        // One more poll closes the sessions of links that are no longer declared.
        let is_needed: fn(&AgentConfig) -> bool =
            if known.is_empty() { |config| !config.cluster.links.is_empty() } else { |_| true };
        let Some(config) = context.next(is_needed).await else { return };
        let is_primary =
            context.own().is_some_and(|own| own.resource.state == ResourceState::Primary);
        known.retain(|_, (session, _)| is_primary && config.cluster.links.contains(&session.link));
        let mut reports = BTreeMap::new();
        for link in config.cluster.links.iter().filter(|_| is_primary) {
            let poll = async {
                let (session, mut monitor) = match known.remove(&link.key()) {
                    Some(found) => found,
                    None => (open(&config, link).await?, Monitor::default()),
                };
                if let Some(why) =
                    monitor.poll(&session, &config.cluster.links, &config.state_dir).await?
                {
                    context.record(
                        format!("link {}: {why}", link.name),
                        format!("dropped the slot; {} must be reseeded", link.peer),
                    );
                }
                Result::Ok(known.entry(link.key()).or_insert((session, monitor)).1.report.clone())
            };
            let polled = tokio::time::timeout(POLL_MAX, poll)
                .await
                .unwrap_or_else(|_| Err("the server does not respond".into()));
            let report = polled.unwrap_or_else(|error| LinkReport {
                failure: Some(error.to_string()),
                ..LinkReport::default()
            });
            reports.insert(
                link.key(),
                LinkReport { at: os::wall(), terms: Some(link.terms()), ..report },
            );
        }
        context.report.send_modify(|report| report.links = reports);
    }
}

impl Logical {
    /// A request that only reads ends if its caller goes away.
    pub(in crate::runtime) async fn call(
        &self,
        who: String,
        request: LinkRequest,
    ) -> std::result::Result<LinkReply, NotDone> {
        let (context, (mut answer, reply)) =
            (self.context.clone(), tokio::sync::oneshot::channel());
        self.spawn(async move {
            let config = Arc::clone(&context.config.borrow());
            let work = async {
                let link = config.cluster.links.iter().find(|link| link.key() == request.link);
                let link = link.ok_or_else(|| {
                    format!("the cluster.yaml of {} has no such link", config.node.node_id)
                })?;
                let (reply, change) = open(&config, link).await?.perform(&request.action).await?;
                change.into_iter().for_each(|done| {
                    context.record(format!("link {}, for {who}", link.name), done)
                });
                Result::Ok(reply)
            };
            tokio::select! {
                result = work => drop(answer.send(result)),
                () = answer.closed(), if !request.action.is_change() => {}
            }
        });
        reply
            .await
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| NotDone::new("link", error.to_string()))
    }
}
