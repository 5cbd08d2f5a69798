//! HTTP health checks for load balancers, with the paths and status codes of Patroni's REST API, so
//! that existing HAProxy configurations work. The same address serves `/metrics`.
//!
//! The agent's loop publishes `RouterFacts` on every iteration, and `answer` turns them into an
//! `Answer` for each request. Requests are served from memory on a dedicated thread. A check never
//! queries the database, and neither a slow client nor a stalled state disk delays other checks.

mod answer;
mod metrics;

pub(crate) use answer::answer;
use quorate_os as os;
use quorate_wire::http::{self, Reply};
use tokio::sync::watch;

use crate::facts::RouterFacts;

/// Serves until the process exits.
///
/// # Errors
/// If the listener cannot be used.
pub fn start(
    listener: std::net::TcpListener,
    facts: watch::Receiver<RouterFacts>,
) -> std::io::Result<()> {
    http::serve("routers", listener, move |uri| {
        let facts = facts.borrow().clone();
        let now = os::now();
        if uri.path() == "/metrics" {
            return Reply::metrics(metrics::page(&facts, now));
        }
        let found = answer(uri.path(), uri.query().unwrap_or(""), &facts, now);
        Reply::json(found.code, &found.body)
    })
}
