//! Errors as the API reports them, and the extractors that produce them.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_model::NotDone;
use serde::Serialize;
use serde::de::DeserializeOwned;
use utoipa::ToSchema;

/// The body of every answer with a status of 400 or above, except a failed health check.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ApiError {
    #[serde(skip)]
    status: StatusCode,
    /// The check that failed, such as `input`, `role`, `approval` or `limit`.
    check: String,
    /// What is wrong, and what would help.
    error: String,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, check: &str, error: impl ToString) -> Self {
        Self { status, check: check.into(), error: error.to_string() }
    }

    pub(super) fn invalid(error: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "input", error)
    }

    pub(super) fn not_found(error: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, "input", error)
    }

    pub(super) fn too_many(error: impl ToString) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "limit", error)
    }

    pub(super) fn unavailable(error: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "plane", error)
    }

    pub(super) fn unexpected() -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "plane", "unexpected reply")
    }
}

impl From<NotDone> for ApiError {
    fn from(NotDone { check, why, .. }: NotDone) -> Self {
        let status = match check.as_str() {
            "input" => StatusCode::BAD_REQUEST,
            "store" => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        Self { status, check, error: why.into() }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let header = match self.status {
            StatusCode::UNAUTHORIZED => Some((header::WWW_AUTHENTICATE, "Bearer")),
            StatusCode::TOO_MANY_REQUESTS => Some((header::RETRY_AFTER, "1")),
            _ => None,
        };
        let mut response = (self.status, Json(self)).into_response();
        response.headers_mut().extend(header.map(|(name, v)| (name, HeaderValue::from_static(v))));
        response
    }
}

/// A JSON body, whatever its content type. An empty body counts as `{}`.
pub(super) struct Body<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let bytes = Bytes::from_request(request, state).await.map_err(ApiError::invalid)?;
        str::from_utf8(&bytes)
            .map_err(|error| ApiError::invalid(format!("invalid body: {error}")))?;
        let text = quorate_model::text::decoded(&bytes);
        let parsed = serde_json::from_str(if text.trim().is_empty() { "{}" } else { &text });
        parsed.map(Self).map_err(|error| ApiError::invalid(format!("invalid body: {error}")))
    }
}
