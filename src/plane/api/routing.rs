//! Finds the cluster that a request is for, and answers the routes that cover all clusters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Bytes;
use axum::extract::{Query, Request};
use axum::http::{StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use quorate_model::fleet::ClusterSummary;
use quorate_model::permission::Privilege;
use serde_json::{Value, json};

use super::error::ApiError;
use super::{Api, Caller};
use crate::clusters::{Cluster, NotFound};
use crate::monitoring;

/// What a caller presented.
#[derive(Clone)]
pub(super) enum Credential {
    /// A token's hash.
    Token(String),
    /// A verified certificate.
    Certificate(Arc<[u8]>),
}

impl Credential {
    /// Each cluster has its own tokens and pins.
    pub(super) fn name_in(&self, cluster: &Cluster) -> Result<String, String> {
        match self {
            Self::Certificate(der) => cluster.credentials.name_in(der),
            Self::Token(hash) => match cluster.allowlist().holder_of_hash(hash) {
                Some(name) => Ok(name.to_owned()),
                None => Err(format!("the token is not valid for cluster {}", cluster.id)),
            },
        }
    }
}

/// An admitted request, before its cluster is known.
#[derive(Clone)]
pub(super) struct Visitor {
    pub(super) api: Arc<Api>,
    pub(super) credential: Credential,
    pub(super) request_id: String,
    pub(super) began: Instant,
    pub(super) body: Bytes,
    pub(super) address: std::net::IpAddr,
}

impl From<NotFound> for ApiError {
    fn from(error: NotFound) -> Self {
        match error {
            NotFound::Unnamed => Self::invalid("this plane has several clusters; add ?cluster=ID"),
            NotFound::Unknown(_) => Self::not_found(error),
            NotFound::Stopped(_) => Self::unavailable(error),
        }
    }
}

/// The cluster that a body names: by its id, as a whole file, or through a plan.
fn named_in(body: &[u8]) -> Option<String> {
    let body: Value = quorate_wire::from_json(body).ok()?;
    let places = [&body["cluster"], &body["cluster"]["cluster_id"], &body["plan"]["cluster_id"]];
    places.into_iter().find_map(Value::as_str).map(String::from)
}

/// Turns the [`Visitor`] into the [`Caller`] of one cluster.
pub(super) async fn choose_cluster(
    Extension(visitor): Extension<Visitor>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let Visitor { api, credential, request_id, began, body, address } = visitor;
    let Query(mut query) = Query::<BTreeMap<String, String>>::try_from_uri(request.uri())
        .map_err(ApiError::invalid)?;
    let cluster = match api.host.clusters.find(query.remove("cluster").as_deref()) {
        Err(NotFound::Unnamed) => api.host.clusters.find(named_in(&body).as_deref()),
        found => found,
    }?;
    let name = credential
        .name_in(&cluster)
        .map_err(|why| ApiError::new(StatusCode::FORBIDDEN, "role", why))?;
    request.extensions_mut().insert(Caller { api, cluster, name, request_id, began, address });
    Ok(next.run(request).await)
}

impl Visitor {
    /// The clusters whose status the caller may read.
    fn visible(&self) -> Result<Vec<ClusterSummary>, ApiError> {
        let host = &self.api.host;
        let sees_all = host.allowlist.borrow().as_ref().is_some_and(|list| {
            let name = match &self.credential {
                Credential::Token(hash) => list.holder_of_hash(hash).map(String::from),
                Credential::Certificate(der) => host.credentials.name_in(der).ok(),
            };
            name.is_some_and(|name| list.may(&name, Privilege::ReadStatus))
        });
        match host.clusters.list(|cluster| self.credential.name_in(cluster).ok(), sees_all) {
            none if none.is_empty() && !sees_all => {
                let why = format!("this needs the permission {}", Privilege::ReadStatus.word());
                Err(ApiError::new(StatusCode::FORBIDDEN, "role", why))
            }
            visible => Ok(visible),
        }
    }

    /// Answers from the last published views, so that it works while a main loop is stalled.
    fn monitoring(&self, uri: &Uri) -> Result<Response, ApiError> {
        let visible = self.visible()?;
        let mut clusters = self.api.host.clusters.all();
        clusters.retain(|id, _| visible.iter().any(|listed| listed.cluster == *id));
        Ok(monitoring::answer(&clusters, uri).into_http().into_response())
    }
}

/// List the clusters, those that need attention first.
#[utoipa::path(get, path = "/api/v1/clusters", responses((status = 200, body = Object)))]
pub(super) async fn clusters(
    Extension(visitor): Extension<Visitor>,
) -> Result<Json<Value>, ApiError> {
    Ok(Json(json!({ "clusters": visitor.visible()? })))
}

/// Get each region's health and the recommended decision.
#[utoipa::path(get, path = "/api/v1/regions", responses((status = 200, body = Object)))]
pub(super) async fn regions(
    Extension(visitor): Extension<Visitor>,
) -> Result<Json<Value>, ApiError> {
    Ok(Json(json!({ "regions": visitor.api.host.clusters.regions(&visitor.visible()?) })))
}

/// Check the plane's health: `live`, `ready` or `deep`.
#[utoipa::path(get, path = "/health/{level}", params(("level" = String, Path)), responses(
    (status = 200, description = "No check failed.", body = Object),
    (status = 503, description = "A check failed.", body = Object),
))]
pub(super) async fn health(
    Extension(visitor): Extension<Visitor>,
    uri: Uri,
) -> Result<Response, ApiError> {
    visitor.monitoring(&uri)
}

/// Get the metrics in the Prometheus text format.
#[utoipa::path(get, path = "/metrics", responses((status = 200, body = String, content_type = "text/plain")))]
pub(super) async fn metrics(
    Extension(visitor): Extension<Visitor>,
    uri: Uri,
) -> Result<Response, ApiError> {
    visitor.monitoring(&uri)
}
