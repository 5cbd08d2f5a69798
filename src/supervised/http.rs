//! JSON over HTTP, for Patroni's REST API and etcd's gateway.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quorate_model::supervised::Supervisor;
use quorate_wire::outbound::{cause, tls_as};
use reqwest::{RequestBuilder, StatusCode};
use secrecy::SecretString;
use serde_json::Value;

/// The limit for a request of a poll.
const POLL_MAX: Duration = Duration::from_millis(1_500);
const BODY_BYTES_MAX: usize = 1 << 20;

pub(super) struct Http {
    client: reqwest::Client,
    /// The configured URLs, the one that answered last first.
    endpoints: Mutex<Vec<String>>,
    pub(super) login: Option<(String, SecretString)>,
}

/// Why a request has no reply.
pub(super) struct NoReply {
    pub(super) why: String,
    /// The server cannot have received it.
    pub(super) is_unsent: bool,
}

/// Sends a request, and returns the status and the body.
pub(super) async fn send(request: RequestBuilder) -> Result<(StatusCode, String), NoReply> {
    let failed =
        |error: reqwest::Error| NoReply { why: cause(&error), is_unsent: error.is_connect() };
    let mut response = request.send().await.map_err(failed)?;
    let mut body = vec![];
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend(chunk);
        if body.len() > BODY_BYTES_MAX {
            return Err(NoReply { why: "the reply is larger than 1 MiB".into(), is_unsent: false });
        }
    }
    Ok((response.status(), String::from_utf8_lossy(&body).into_owned()))
}

/// The JSON reply to a request of a poll. Patroni describes a stopped server with status 503.
pub(super) async fn json(request: RequestBuilder) -> Result<Value, String> {
    let (status, body) = send(request.timeout(POLL_MAX)).await.map_err(|failure| failure.why)?;
    let value: Value = serde_json::from_str(&body).unwrap_or_default();
    match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            Err(format!("access denied ({status}); check the user, password and certificate"))
        }
        _ if let Some(error) = value["message"].as_str().filter(|_| !status.is_success()) => {
            Err(error.to_owned())
        }
        StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE if !value.is_null() => Ok(value),
        _ => Err(format!("unexpected reply ({status})")),
    }
}

impl Http {
    pub(super) fn new(supervisor: &Supervisor) -> Result<Self, String> {
        let certificate = supervisor.cert.as_deref().zip(supervisor.key.as_deref());
        let encrypted = supervisor.endpoints.iter().any(|url| url.starts_with("https"));
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls_as(certificate, supervisor.ca.as_deref(), encrypted)?)
            .connect_timeout(Duration::from_secs(1))
            // A request that changes the leader must not fail on a connection that went stale.
            .pool_max_idle_per_host(0)
            // Neither may take the password elsewhere.
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy();
        let endpoints = supervisor.endpoints.iter().map(|url| url.trim_end_matches('/').to_owned());
        Ok(Self {
            client: client.build().map_err(|error| cause(&error))?,
            endpoints: Mutex::new(endpoints.collect()),
            login: supervisor.user.clone().zip(crate::password(supervisor.password_file.as_ref())?),
        })
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.endpoints.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn get(&self, url: &str) -> RequestBuilder {
        self.client.get(url)
    }

    pub(super) fn post(&self, url: &str, body: &Value) -> RequestBuilder {
        self.client.post(url).header("content-type", "application/json").body(body.to_string())
    }

    /// Asks the endpoints in turn, and returns the first answer with its endpoint. `discovered` are
    /// tried after the configured ones.
    pub(super) async fn first<T, F: Future<Output = Result<T, String>>>(
        &self,
        (tool, discovered): (&str, Vec<String>),
        ask: impl Fn(String) -> F,
    ) -> Result<(String, T), String> {
        let configured = self.endpoints();
        let mut errors = vec![];
        let others = discovered.into_iter().filter(|url| !configured.contains(url));
        for url in configured.clone().into_iter().chain(others) {
            match ask(url.clone()).await {
                Ok(answer) => {
                    self.endpoints
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .sort_by_key(|other| *other != url);
                    return Ok((url, answer));
                }
                Err(why) => errors.push(format!("{url}: {why}")),
            }
        }
        Err(format!("cannot query {tool} at {}", errors.join("; ")))
    }
}

/// The URLs that the last poll found, for when no configured one answers.
#[derive(Default)]
pub(super) struct Discovered(Mutex<Vec<String>>);

impl Discovered {
    pub(super) fn get(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set(&self, found: impl Iterator<Item = String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) =
            found.take(crate::ASKED_MAX).collect();
    }
}
