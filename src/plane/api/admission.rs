//! Identifies a request's caller, and enforces the limits on rates and bodies.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use governor::{DefaultDirectRateLimiter, DefaultKeyedRateLimiter, Quota, RateLimiter};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use quorate_config::token;
use quorate_os as os;
use quorate_wire::refusals::Refusals;

use super::Api;
use super::error::ApiError;
use super::listener::{CONNECTIONS_MAX, Peer};
use super::routing::{Credential, Visitor};

const BODY_BYTES_MAX: usize = 256 << 10;
const BODY_TIME_MAX: Duration = Duration::from_secs(10);
/// Requests per second: of one identity, of all together, and without valid credentials from one
/// address. Twice as many may come at once.
const PER_IDENTITY: u32 = 20;
const OVERALL: u32 = 100;
const UNAUTHENTICATED: u32 = 10;
/// Above this many addresses, those that have been quiet are forgotten.
const ADDRESSES_KEPT: usize = 1_024;

pub(super) struct Limits {
    identities: DefaultKeyedRateLimiter<String>,
    overall: DefaultDirectRateLimiter,
    /// A read takes more of it while the plane is overloaded.
    reads: DefaultDirectRateLimiter,
    addresses: DefaultKeyedRateLimiter<IpAddr>,
    refusals: Refusals,
    /// The number of the next request. It starts at the time, so that ids differ across restarts.
    next_id: AtomicU64,
}

impl Limits {
    pub(super) fn new() -> Self {
        let count = |n| NonZeroU32::new(n).unwrap_or(NonZeroU32::MIN);
        let quota = |rate| Quota::per_second(count(rate)).allow_burst(count(2 * rate));
        Self {
            identities: RateLimiter::keyed(quota(PER_IDENTITY)),
            overall: RateLimiter::direct(quota(OVERALL)),
            reads: RateLimiter::direct(quota(OVERALL)),
            addresses: RateLimiter::keyed(quota(UNAUTHENTICATED)),
            refusals: Refusals::default(),
            next_id: AtomicU64::new(os::wall().0.unsigned_abs() << 16),
        }
    }

    /// Each level of overload halves the rate of reads.
    fn check_read(&self, overload: u32) -> Result<(), ApiError> {
        let Some(weight) = NonZeroU32::new(1 << overload).filter(|_| overload > 0) else {
            return Ok(());
        };
        match self.reads.check_n(weight) {
            Ok(Ok(())) => Ok(()),
            _ => Err(ApiError::too_many(format!(
                "the control plane is overloaded, so the limit is {} reads a second",
                OVERALL >> overload
            ))),
        }
    }

    /// Callers without credentials are counted apart, so that they cannot lock out the others.
    fn check(
        &self,
        address: IpAddr,
        identity: Result<(String, Credential), String>,
    ) -> Result<Credential, ApiError> {
        let limit =
            |rate, of| ApiError::too_many(format!("the limit is {rate} requests a second {of}"));
        match identity {
            Ok((name, credential)) => {
                self.identities
                    .check_key(&name)
                    .map_err(|_| limit(PER_IDENTITY, "for one identity"))?;
                self.overall.check().map_err(|_| limit(OVERALL, "for all callers"))?;
                Ok(credential)
            }
            Err(why) => {
                if self.addresses.len() > ADDRESSES_KEPT {
                    self.addresses.retain_recent();
                }
                let allowed = self.addresses.check_key(&address);
                allowed.map_err(|_| limit(UNAUTHENTICATED, "without valid credentials"))?;
                self.refusals.say(&address.to_string(), &format!("HTTP API: {address}: {why}"));
                Err(ApiError::new(StatusCode::UNAUTHORIZED, "identity", why))
            }
        }
    }
}

impl Api {
    /// The credential, and a name for it that is good enough for rate limits.
    fn identify(&self, peer: &Peer, headers: &HeaderMap) -> Result<(String, Credential), String> {
        let Some(value) = headers.get(header::AUTHORIZATION) else {
            // A browser sends its certificate with any site's requests.
            if headers.contains_key(header::ORIGIN) {
                return Err("a request from a web page needs a bearer token".into());
            }
            let der =
                peer.certificate.clone().ok_or("send a bearer token or a client certificate")?;
            return Ok((self.host.handshakes.name_in(&der)?, Credential::Certificate(der)));
        };
        let parts = value.to_str().ok().and_then(|value| value.split_once(' '));
        let (_, token) = parts
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .ok_or("expected Authorization: Bearer TOKEN")?;
        let credential = Credential::Token(token::hash(token.trim()));
        let name = self
            .host
            .clusters
            .running()
            .iter()
            .find_map(|cluster| credential.name_in(cluster).ok());
        Ok((name.ok_or("the token is not in the plane's allowlist")?, credential))
    }
}

pub(super) async fn admit(
    State(api): State<Arc<Api>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let request_id = format!("req-{:x}", api.limits.next_id.fetch_add(1, Ordering::Relaxed));
    let id = HeaderValue::from_str(&request_id);
    let mut response = match admitted(api, &peer, request, request_id).await {
        Ok(request) => next.run(request).await,
        Err(error) => error.into_response(),
    };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    id.into_iter().for_each(|id| _ = headers.insert("x-request-id", id));
    response
}

/// Whether it is a read that neither monitoring nor an approver needs.
fn can_wait(method: &Method, path: &str) -> bool {
    match path {
        "/api/v1/continuity/status" | "/api/v1/continuity/simulate" => true,
        "/metrics" | "/api/v1/approvals" => false,
        _ => method.is_safe() && !path.starts_with("/health/"),
    }
}

/// The request with its [`Visitor`] and its whole body.
async fn admitted(
    api: Arc<Api>,
    peer: &Peer,
    request: Request,
    request_id: String,
) -> Result<Request, ApiError> {
    let (began, (all, own)) = (Instant::now(), CONNECTIONS_MAX);
    if peer.surplus {
        return Err(ApiError::too_many(format!(
            "the limit is {all} connections, and {own} from one address"
        )));
    }
    // A standby has no allowlists to check the caller against, so it does not say why.
    if api.host.token().is_err() {
        return Err(ApiError::unavailable("this control plane is not the leader; try the others"));
    }
    let (mut head, body) = request.into_parts();
    let identity = api.identify(peer, &head.headers);
    // This comes first, so that a refused read uses up nothing that a change needs.
    if identity.is_ok() && can_wait(&head.method, head.uri.path()) {
        api.limits.check_read(api.host.lateness.overload(os::now()))?;
    }
    let credential = api.limits.check(peer.address, identity)?;
    let too_large = || {
        let why = format!("a body is limited to {} KiB", BODY_BYTES_MAX >> 10);
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "limit", why)
    };
    if hyper::body::Body::size_hint(&body).lower() > BODY_BYTES_MAX as u64 {
        return Err(too_large());
    }
    let body =
        tokio::time::timeout(BODY_TIME_MAX, Limited::new(body, BODY_BYTES_MAX).collect()).await;
    let body = match body {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(too_large()),
        Ok(Err(error)) => return Err(ApiError::invalid(error)),
        Err(_) => {
            return Err(ApiError::new(
                StatusCode::REQUEST_TIMEOUT,
                "limit",
                "the body did not arrive",
            ));
        }
    };
    head.extensions.insert(Visitor {
        api,
        credential,
        request_id,
        began,
        body: body.clone(),
        address: peer.address,
    });
    Ok(Request::from_parts(head, body.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overloaded_plane_admits_few_reads_and_every_change() {
        let limits = Limits::new();
        let admitted = |overload| (0..100).filter(|_| limits.check_read(overload).is_ok()).count();
        assert!((12..50).contains(&admitted(4)));
        assert_eq!(admitted(0), 100);
        assert!(can_wait(&Method::GET, "/api/v1/status"));
        for path in ["/api/v1/approvals", "/api/v1/continuity/execute", "/failover/eu"] {
            assert!(!can_wait(&Method::POST, path));
        }
    }
}
