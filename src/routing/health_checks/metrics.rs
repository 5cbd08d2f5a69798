//! The agent's metrics. They show what this node knows, so they work while the plane is down.

use quorate_model::Timestamp;
use quorate_wire::metrics::{Metrics, seconds};

use super::answer;
use crate::facts::RouterFacts;

pub(super) fn page(facts: &RouterFacts, now: Timestamp) -> Metrics {
    let mut page = Metrics::new(&facts.cluster);
    let node = [("node", &*facts.node)];
    for (name, help, path) in [
        ("quorate_agent_live", "1 if the agent's main loop is running.", "/liveness"),
        ("quorate_agent_database_up", "1 if the server is running.", "/health"),
        ("quorate_agent_primary", "1 if the server accepts writes under a lease.", "/primary"),
        ("quorate_agent_standby", "1 if the server is a standby.", "/replica"),
        ("quorate_agent_synchronous", "1 if the server is a synchronous standby.", "/sync"),
    ] {
        page.flag(name, help, &node, answer(path, "", facts, now).code.is_success());
    }
    page.gauge("quorate_agent_epoch", "The highest known epoch.", &node, Some(facts.epoch.0));
    let help = "How much longer the primary's lease lasts.";
    page.gauge("quorate_agent_lease_seconds", help, &node, facts.lease_left(now).map(seconds));
    let help = "WAL that the standby has not replayed.";
    page.gauge("quorate_agent_replay_lag_bytes", help, &node, facts.lag(now, facts.replayed));
    page
}
