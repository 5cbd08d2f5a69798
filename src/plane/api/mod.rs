//! The plane's HTTP API.
//!
//! `listener` accepts connections, and `admission` identifies each caller and applies the limits.
//! `routing` finds the cluster that a request is for.
//! The handlers (`continuity`, `simulation`, `regions`, `resources`) translate JSON into the same
//! `CallRequest`s that the console sends, so the controller makes every decision about permissions
//! and approvals. `openapi` describes them.
//!
//! All this runs on one low-priority thread, and only a few requests at a time reach the main loop.

mod admission;
mod continuity;
mod error;
mod listener;
mod openapi;
mod regions;
mod resources;
mod routing;
mod simulation;

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::{get, post};
use quorate_config::plane::Http;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::view::ClusterView;
use tokio::sync::Semaphore;

use crate::clusters::Cluster;
use crate::running::Running;
use crate::runtime::{self, StartError};
use crate::supervisor::Host;
use admission::Limits;
use error::ApiError;

/// How many requests may be ahead of an agent's report in the main loop's queue.
const IN_FLIGHT_MAX: usize = 2;

struct Api {
    host: Host,
    limits: Limits,
    in_flight: Semaphore,
    /// One simulation runs at a time.
    simulating: Arc<Semaphore>,
}

/// An authenticated request's caller. Handlers have no other way to the plane.
#[derive(Clone)]
struct Caller {
    api: Arc<Api>,
    cluster: Arc<Cluster>,
    name: String,
    request_id: String,
    began: Instant,
    address: std::net::IpAddr,
}

impl Caller {
    async fn ask(&self, request: CallRequest) -> Result<CallReply, ApiError> {
        let _turn = self.api.in_flight.acquire().await;
        match runtime::ask(&self.cluster, (&self.name, Some(self.address)), request).await {
            Some(Ok(CallReply::Refused(refusal))) => Err(refusal.into()),
            Some(Ok(reply)) => Ok(reply),
            Some(Err(why)) => Err(ApiError::new(StatusCode::FORBIDDEN, "role", why)),
            None => Err(ApiError::unavailable("the control plane is shutting down")),
        }
    }

    async fn view(&self) -> Result<ClusterView, ApiError> {
        match self.ask(CallRequest::View).await? {
            CallReply::View(view) => Ok(*view),
            _ => Err(ApiError::unexpected()),
        }
    }

    fn running(&self) -> Arc<Running> {
        self.cluster.running()
    }
}

/// Milliseconds since `began`, to the microsecond.
fn millis(began: Instant) -> f64 {
    began.elapsed().as_micros() as f64 / 1e3
}

fn routes() -> Router {
    Router::new()
        .route("/api/v1/continuity/plan", post(continuity::plan))
        .route("/api/v1/continuity/execute", post(continuity::execute))
        .route("/api/v1/continuity/status", post(continuity::status))
        .route("/api/v1/continuity/simulate", post(simulation::simulate))
        .route("/failover/{region}", post(regions::failover))
        .route("/status", get(regions::current_region))
        .route("/api/v1/status", get(resources::cluster))
        .route("/api/v1/approvals", get(resources::approvals).post(resources::approve))
        .route("/api/v1/plans/{plan}/dismiss", post(resources::dismiss))
        .route("/api/v1/runbooks", get(resources::runbooks))
        .route("/api/v1/runbooks/{id}", get(resources::runbook))
        .route("/api/v1/runbooks/{id}/runs", post(resources::start_runbook))
        .route("/api/v1/incidents", get(resources::incidents).post(resources::declare))
        .route("/api/v1/incidents/{id}", get(resources::incident))
        .route("/api/v1/incidents/{id}/notes", post(resources::note))
        .route("/api/v1/audit", get(resources::audit))
        .route_layer(axum::middleware::from_fn(routing::choose_cluster))
        .route("/api/v1/clusters", get(routing::clusters))
        .route("/api/v1/regions", get(routing::regions))
        .route("/health/{level}", get(routing::health))
        .route("/metrics", get(routing::metrics))
        .route("/api/v1/openapi.json", get(openapi::document))
        .fallback(async || ApiError::not_found("no such route; see /api/v1/openapi.json"))
        .method_not_allowed_fallback(async || {
            ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "input", "the route has no such method")
        })
}

/// Serves the API at the configured addresses, if there are any, until the process exits.
pub(super) fn start(http: &Http, host: Host) -> Result<(), StartError> {
    let mut listeners = vec![];
    for (address, key, tls) in [(&http.api, "api", true), (&http.api_plain, "api_plain", false)] {
        let Some(address) = address else { continue };
        let listener = listener::bind(address, tls);
        let failed = |e| StartError::Other(format!("cannot listen on {address} (http.{key}): {e}"));
        listeners.push((listener.map_err(failed)?, tls));
    }
    if listeners.is_empty() {
        return Ok(());
    }
    let api = Arc::new(Api {
        host,
        limits: Limits::new(),
        in_flight: Semaphore::new(IN_FLIGHT_MAX),
        simulating: Arc::new(Semaphore::new(1)),
    });
    let admit = axum::middleware::from_fn_with_state(Arc::clone(&api), admission::admit);
    listener::serve(listeners, api.host.handshakes.clone(), routes().layer(admit))
        .map_err(|e| StartError::Other(format!("cannot start the HTTP API: {e}")))
}
