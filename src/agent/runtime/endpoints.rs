//! The listeners for load balancers and Sentinel clients. During a takeover their ports are still
//! Patroni's or Sentinel's, and the agent takes them as soon as that tool is gone.

use std::net::TcpListener;
use std::time::Duration;

use quorate_routing::facts::RouterFacts;
use quorate_wire::refusals::Refusals;
use quorate_wire::resolver;
use tokio::sync::watch;

use super::StartError;

const RETRY: Duration = Duration::from_millis(50);

pub(super) async fn bind(address: &str) -> Result<TcpListener, StartError> {
    let found = resolver::system().resolve(address, Duration::from_secs(60)).await;
    let bound = found.and_then(|found| TcpListener::bind(&*found));
    // The saved address may no longer be this host's.
    bound.or_else(|_| TcpListener::bind(address)).map_err(|e| {
        StartError::Other(format!(
            "cannot listen on {address}: {e}; is another agent running, or is the port taken?"
        ))
    })
}

/// An address to serve at.
pub(super) enum Endpoint {
    Bound(TcpListener),
    Deferred(String),
}

impl Endpoint {
    pub(super) async fn open(
        address: Option<&String>,
        is_takeover: bool,
    ) -> Result<Option<Self>, StartError> {
        Ok(match address {
            Some(address) if is_takeover => Some(Self::Deferred(address.clone())),
            Some(address) => Some(Self::Bound(bind(address).await?)),
            None => None,
        })
    }

    /// Passes the listener to `start`, now or later. A tool that is merely restarting keeps its port.
    pub(super) fn serve(
        self,
        facts: watch::Receiver<RouterFacts>,
        start: impl FnOnce(TcpListener, watch::Receiver<RouterFacts>) -> Result<(), String>
        + Send
        + 'static,
    ) -> Result<(), StartError> {
        let address = match self {
            Self::Bound(listener) => return start(listener, facts).map_err(StartError::Other),
            Self::Deferred(address) => address,
        };
        quorate_os::tasks::spawn(async move {
            let refusals = Refusals::default();
            let listener = loop {
                if facts.borrow().unmanaged.is_none_or(|server| !server.has_active_manager) {
                    match bind(&address).await {
                        Ok(listener) => break listener,
                        Err(error) => refusals.say(&address, &error.to_string()),
                    }
                }
                tokio::time::sleep(RETRY).await;
            };
            match start(listener, facts) {
                Ok(()) => tracing::info!("listening on {address}"),
                Err(why) => tracing::error!("{why}"),
            }
        });
        Ok(())
    }
}
