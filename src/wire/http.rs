//! A small read-only HTTP server for health checks and metrics. It has its own thread and answers
//! from memory, so that neither a slow client nor a flood delays the process that it reports on.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::Semaphore;

use crate::metrics::Metrics;

/// The most connections served concurrently. Others wait.
const CONNECTIONS_MAX: usize = 256;
/// A connection is closed after this time.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(2);
/// The maximum size of a request's header.
const HEAD_BYTES_MAX: usize = 8 << 10;
const JSON: &str = "application/json";

/// The answer to a request.
pub struct Reply {
    code: StatusCode,
    content_type: &'static str,
    body: Vec<u8>,
}

impl Reply {
    /// A JSON document.
    pub fn json(code: StatusCode, body: &impl serde::Serialize) -> Self {
        Self { code, content_type: JSON, body: serde_json::to_vec(body).unwrap_or_default() }
    }

    /// Metrics for Prometheus.
    pub fn metrics(metrics: Metrics) -> Self {
        let content_type = "text/plain; version=0.0.4; charset=utf-8";
        Self { code: StatusCode::OK, content_type, body: metrics.into_text().into_bytes() }
    }

    /// The status, content type and body as a response.
    pub fn into_http(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::new(Bytes::from(self.body)));
        *response.status_mut() = self.code;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        response
    }
}

/// Answers GET, HEAD and OPTIONS requests on a new thread called `name`, until the process exits.
///
/// # Errors
/// If the listener cannot be used.
pub fn serve(
    name: &str,
    listener: std::net::TcpListener,
    answer: impl Fn(&Uri) -> Reply + Clone + Send + 'static,
) -> std::io::Result<()> {
    listener.set_nonblocking(true)?;
    let runtime = quorate_os::threads::local_runtime()?;
    let serve = async move {
        // The listener is valid and non-blocking, so this should not fail.
        let Ok(listener) = tokio::net::TcpListener::from_std(listener) else { return };
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    // Usually out of file descriptors, so try again shortly.
                    tracing::warn!("HTTP endpoint: {error}");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            let answer = answer.clone();
            quorate_os::tasks::spawn(async move {
                let service = hyper::service::service_fn(move |request| {
                    let response = respond(&request, &answer);
                    async move { Ok::<_, Infallible>(response) }
                });
                let connection = hyper::server::conn::http1::Builder::new()
                    .timer(TokioTimer::new())
                    .keep_alive(false)
                    // Some checkers close their sending side right after the request.
                    .half_close(true)
                    .max_buf_size(HEAD_BYTES_MAX)
                    .serve_connection(TokioIo::new(stream), service);
                // Slow clients and other protocols get no response.
                let _ = tokio::time::timeout(CONNECTION_TIME_MAX, connection).await;
                drop(place);
            });
        }
    };
    quorate_os::threads::named(name).spawn(move || runtime.block_on(serve))?;
    Ok(())
}

fn respond(request: &Request<Incoming>, answer: impl Fn(&Uri) -> Reply) -> Response<Full<Bytes>> {
    let reply = match *request.method() {
        Method::GET | Method::HEAD => answer(request.uri()),
        Method::OPTIONS => Reply { body: vec![], ..answer(request.uri()) },
        _ => Reply { code: StatusCode::METHOD_NOT_ALLOWED, content_type: JSON, body: vec![] },
    };
    let mut response = reply.into_http();
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD, OPTIONS"));
    response
}
