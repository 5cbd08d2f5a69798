//! The plane's monitoring endpoint: `/metrics` and `/health/live|ready|deep`, without
//! authentication.
//!
//! The main loop hands each published view to `Monitoring`, which updates the `Counters` and shares
//! both with the HTTP thread as a `Snapshot`. A request never waits for the loop. If the loop stalls,
//! the health checks fail and the cluster's gauges are left out, because they are no longer known.

mod counters;
mod gauges;
mod health;

use std::collections::BTreeMap;
use std::sync::Arc;

use hyper::{StatusCode, Uri};
use tokio::sync::watch;

use counters::Counters;
pub(super) use health::has_quorum;
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span, Timestamp};
use quorate_os as os;
use quorate_wire::http::{self, Reply};
use quorate_wire::metrics::Metrics;

use crate::clusters::Slot;
use crate::supervisor::Host;

/// The main loop counts as stalled if it has not run for this long.
const STALLED_AFTER: Span = Span::secs(5);
/// Even an overloaded plane gives each cluster a turn within this.
const TURN_WITHIN: Span = Span::secs(60);

#[derive(Clone)]
struct Snapshot {
    view: Arc<ClusterView>,
    counters: Counters,
    /// When the main loop last ran.
    alive: Timestamp,
    /// When its current turn began; `None` while it waits for one.
    turn_since: Option<Timestamp>,
}

impl Snapshot {
    fn new(view: ClusterView, alive: Timestamp) -> Self {
        Self { counters: Counters::new(&view), view: Arc::new(view), alive, turn_since: None }
    }

    fn is_hung(&self, now: Timestamp) -> bool {
        self.turn_since.is_some_and(|since| now.since(since) > STALLED_AFTER)
            || now.since(self.alive) > TURN_WITHIN
    }

    /// The view; `None` if the loop has stalled.
    fn current(&self, now: Timestamp) -> Option<&ClusterView> {
        (now.since(self.alive) <= STALLED_AFTER).then_some(&self.view)
    }

    fn metrics(&self, now: Timestamp) -> Metrics {
        let view = self.current(now);
        let mut page = liveness(&self.view.cluster, view.is_some(), true);
        self.counters.write(&mut page);
        if let Some(view) = view {
            gauges::write(view, &mut page);
            gauges::write_fleet(view, &mut page);
        }
        page
    }
}

/// Serves the endpoint on a thread of its own.
pub(super) fn serve(address: &str, host: Host) -> std::io::Result<()> {
    let listener = std::net::TcpListener::bind(address)?;
    http::serve("monitoring", listener, move |uri| match host.token() {
        Ok(_) if uri.path() == "/health/leader" => health::of_process(true, true),
        Ok(_) => answer(&host.clusters.all(), uri),
        Err(_) if uri.path() == "/metrics" => {
            let pages = host.clusters.all().into_keys().map(|id| of_standby(&id));
            Reply::metrics(Metrics::merge(&pages.collect::<Vec<_>>()))
        }
        Err(_) => health::of_process(uri.path() == "/health/live", false),
    })
}

/// The metrics or a health check of these clusters, or of the one that `?cluster=` names.
pub(super) fn answer(clusters: &BTreeMap<ClusterId, Slot>, uri: &Uri) -> Reply {
    let not_found = |why| Reply::json(StatusCode::NOT_FOUND, &serde_json::json!({ "why": why }));
    let named =
        uri.query().unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix("cluster="));
    let chosen = clusters.iter().filter(|(id, _)| named.is_none_or(|named| named == id.as_str()));
    // Copies, so that no main loop waits while a page is written.
    let copy = |slot: &Slot| slot.as_ref().ok().map(|cluster| cluster.published.0.borrow().clone());
    let (chosen, now): (Vec<_>, _) =
        (chosen.map(|(id, slot)| (id, copy(slot))).collect(), os::now());
    if named.is_some() && chosen.is_empty() {
        return not_found("no such cluster");
    }
    if uri.path() == "/metrics" {
        let page = |(id, snapshot): &(&ClusterId, Option<Snapshot>)| match snapshot {
            Some(snapshot) => snapshot.metrics(now),
            None => liveness(id, false, true),
        };
        return Reply::metrics(Metrics::merge(&chosen.iter().map(page).collect::<Vec<_>>()));
    }
    let check = |(id, snapshot): &(&ClusterId, Option<Snapshot>)| {
        let view = snapshot.as_ref().and_then(|snapshot| snapshot.current(now));
        Some(((*id).clone(), health::check(uri.path(), view)?))
    };
    match chosen.iter().map(check).collect::<Option<Vec<_>>>() {
        Some(checks) => {
            let (code, body) = health::combine(uri.path(), checks);
            Reply::json(code, &body)
        }
        None => not_found(
            "no such path: /metrics, /health/live, /health/ready, /health/deep, /health/leader",
        ),
    }
}

/// A standby's counters are 0, so that `increase()` sees a failover that comes right after its election.
fn of_standby(id: &ClusterId) -> Metrics {
    let mut page = liveness(id, true, false);
    Counters::default().write(&mut page);
    page
}

fn liveness(id: &ClusterId, live: bool, leads: bool) -> Metrics {
    let mut page = Metrics::new(id.as_str());
    page.flag("quorate_plane_live", "1 if the control plane's main loop is running.", &[], live);
    page.flag(
        "quorate_plane_leader",
        "1 if this plane manages the cluster, 0 on a standby.",
        &[],
        leads,
    );
    page
}

/// What the main loop last published, for other threads. Unless a console is open, the view
/// may lack the audit records and the runbooks to start.
#[derive(Clone)]
pub(super) struct Published(watch::Receiver<Snapshot>);

impl Published {
    /// The newest view; `None` if the loop has stalled.
    pub(super) fn view(&self) -> Option<Arc<ClusterView>> {
        let snapshot = self.0.borrow();
        snapshot.current(os::now()).map(|_| Arc::clone(&snapshot.view))
    }

    /// An old view answers this as well as a current one.
    pub(super) fn has_had_primary(&self) -> bool {
        self.0.borrow().view.last_primary.is_some()
    }

    /// Whether the loop is stuck, and not only waiting behind other clusters.
    pub(super) fn is_hung(&self) -> bool {
        self.0.borrow().is_hung(os::now())
    }

    /// Waits for a view in which `find` finds something; `None` if the plane stops first.
    pub(super) async fn until<T>(&self, find: impl Fn(&ClusterView) -> Option<T>) -> Option<T> {
        let mut latest = self.0.clone();
        loop {
            let view = Arc::clone(&latest.borrow_and_update().view);
            if let Some(found) = find(&view) {
                return Some(found);
            }
            latest.changed().await.ok()?;
        }
    }
}

/// The main loop's side of the endpoint.
pub(super) struct Monitoring {
    shared: watch::Sender<Snapshot>,
    /// Whether a plan was being executed after the previous decision.
    executing: bool,
}

impl Monitoring {
    pub(super) fn new(view: ClusterView) -> Self {
        Self { shared: watch::Sender::new(Snapshot::new(view, os::now())), executing: false }
    }

    pub(super) fn published(&self) -> Published {
        Published(self.shared.subscribe())
    }

    pub(super) fn publish(&self, view: ClusterView) {
        self.shared.send_modify(|snapshot| {
            snapshot.counters.count(&view);
            snapshot.view = Arc::new(view);
        });
    }

    pub(super) fn mark_turn(&self, since: Option<Timestamp>) {
        self.shared.send_if_modified(|snapshot| {
            snapshot.turn_since = since;
            false
        });
    }

    pub(super) fn mark_alive(&self) {
        self.shared.send_modify(|snapshot| snapshot.alive = os::now());
    }

    /// Counts an execution as soon as it ends, because the next may begin before a view is
    /// published. The view is built only then.
    pub(super) fn decided<'a>(&mut self, executing: bool, view: impl FnOnce() -> &'a ClusterView) {
        if std::mem::replace(&mut self.executing, executing) && !executing {
            let view = view();
            self.shared.send_modify(|snapshot| snapshot.counters.count_execution(view));
        }
    }
}

/// Whether `/health/deep` passes for a view, and its metrics.
#[cfg(any(test, feature = "testing"))]
pub fn answers_for(view: &ClusterView) -> (bool, String) {
    let passes =
        health::check("/health/deep", Some(view)).is_some_and(|(code, _)| code.is_success());
    (passes, Snapshot::new(view.clone(), Timestamp(0)).metrics(Timestamp(0)).into_text())
}

#[cfg(test)]
mod tests;
