//! The OpenAPI document, generated from the handlers and their types.

use axum::Json;
use serde_json::{Value, json};
use utoipa::OpenApi;

use super::error::ApiError;
use super::{continuity, regions, resources, routing, simulation};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "quorate",
        version = "1",
        description = "The HTTP API of the control plane. If it has several clusters, add `?cluster=ID`."
    ),
    components(schemas(ApiError)),
    paths(
        continuity::plan,
        continuity::execute,
        continuity::status,
        simulation::simulate,
        regions::failover,
        regions::current_region,
        resources::cluster,
        resources::approvals,
        resources::approve,
        resources::dismiss,
        resources::runbooks,
        resources::runbook,
        resources::start_runbook,
        resources::incidents,
        resources::incident,
        resources::declare,
        resources::note,
        resources::audit,
        routing::clusters,
        routing::regions,
        routing::health,
        routing::metrics,
        document,
    )
)]
struct Generated;

/// Get this document.
#[utoipa::path(get, path = "/api/v1/openapi.json", responses((status = 200, body = Object)))]
pub(super) async fn document() -> Json<Value> {
    let mut document = json!(Generated::openapi());
    document["components"]["securitySchemes"] = json!({"token": {"type": "http", "scheme": "bearer"}, "certificate": {"type": "mutualTLS"}});
    document["security"] = json!([{"token": []}, {"certificate": []}]);
    // Every route reports errors in the same way.
    let error = json!({
        "description": "400 invalid, 401 unauthenticated, 403 not permitted, 404 unknown, 409 refused, \
                        413 too large, 429 too many, 503 unavailable.",
        "content": {"application/json": {"schema": {"$ref": "#/components/schemas/ApiError"}}},
    });
    let paths = document["paths"].as_object_mut().into_iter().flat_map(|paths| paths.values_mut());
    for operation in paths.filter_map(Value::as_object_mut).flat_map(|path| path.values_mut()) {
        operation["responses"]["default"] = error.clone();
    }
    Json(document)
}
