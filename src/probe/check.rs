//! One check of a service. No message contains a secret, a URL or the body of a reply.

use std::io::ErrorKind;

use quorate_config::probes::{Check, Probe, Request};
use quorate_model::probe::{Limits, ProbeState, Reading};
use quorate_model::text::visible;
use quorate_os::secrets;
use quorate_wire::outbound::{Postgres, cause, tls};
use reqwest::header::{AUTHORIZATION, HeaderValue};
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;

const BODY_BYTES_MAX: usize = 1 << 20;
const MESSAGE_CHARS_MAX: usize = 200;

/// Checks one probe repeatedly. Its secret and certificates are read again after every result that is not
/// healthy.
#[derive(Debug, Default)]
pub struct Checker {
    http: Option<(reqwest::Client, Option<HeaderValue>)>,
    password: Option<SecretString>,
}

impl Checker {
    /// Asks the service, within the probe's time limit.
    pub async fn check(&mut self, probe: &Probe) -> Reading {
        let answer = tokio::time::timeout(probe.timeout.std(), self.ask(probe)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {}", probe.timeout)));
        let reading = answer.unwrap_or_else(|why| Reading::of(ProbeState::Unknown, why));
        if reading.state != ProbeState::Healthy {
            *self = Self::default();
        }
        Reading { why: visible(&reading.why).chars().take(MESSAGE_CHARS_MAX).collect(), ..reading }
    }

    /// The error is why there is no answer.
    async fn ask(
        &mut self,
        Probe { check, limits, password, .. }: &Probe,
    ) -> Result<Reading, String> {
        let healthy = Reading::of(ProbeState::Healthy, "");
        let failed = |why| Reading::of(ProbeState::Failed, why);
        match check {
            Check::Tcp(host, port) => {
                match tokio::net::TcpStream::connect((host.as_str(), *port)).await {
                    Ok(_) => Ok(healthy),
                    Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                        Ok(failed(cause(&error)))
                    }
                    Err(error) => Err(cause(&error)),
                }
            }
            Check::Sql(login, query) => {
                if let (Some(secret), None) = (password, &self.password) {
                    self.password = Some(secrets::read(secret).await?);
                }
                match Postgres::connect_with(login, self.password.clone())
                    .await?
                    .first_value(query)
                    .await
                {
                    Ok(Some(value)) => Ok(limits.judge(&value)),
                    Ok(None) if *limits == Limits::default() => Ok(healthy),
                    Ok(None) => Err("the query returned no value".into()),
                    Err(why) => Ok(failed(why)),
                }
            }
            Check::Http(request, field) => {
                let response = self.get(request).await?;
                match field {
                    _ if !response.status().is_success() => {
                        Ok(failed(format!("HTTP {}", response.status())))
                    }
                    None => Ok(healthy),
                    Some(field) => match json(response).await?.pointer(field) {
                        Some(Value::String(text)) => Ok(limits.judge(text)),
                        Some(value @ (Value::Number(_) | Value::Bool(_))) => {
                            Ok(limits.judge(&value.to_string()))
                        }
                        _ => Err(format!("the reply has no value at {field}")),
                    },
                }
            }
            Check::Prometheus(request) => {
                Ok(limits.judge(sample(&json(self.get(request).await?).await?)?))
            }
        }
    }

    async fn get(&mut self, request: &Request) -> Result<reqwest::Response, String> {
        let known = match self.http.take() {
            Some(known) => known,
            None => prepare(request).await?,
        };
        let (client, authorization) = self.http.insert(known);
        let headers = authorization.iter().map(|value| (AUTHORIZATION, value.clone())).collect();
        client
            .get(request.url.clone())
            .headers(headers)
            .send()
            .await
            .map_err(|error| cause(&error.without_url()))
    }
}

async fn prepare(request: &Request) -> Result<(reqwest::Client, Option<HeaderValue>), String> {
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls(request.ca.as_deref(), request.url.scheme() == "https")?)
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
        // An open connection would hide that the service accepts no new ones.
        .pool_max_idle_per_host(0)
        // Neither may take the secret elsewhere.
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy();
    let mut authorization = None;
    if let Some(secret) = &request.authorization {
        let value = HeaderValue::from_str(secrets::read(secret).await?.expose_secret());
        authorization.insert(value.map_err(|error| cause(&error))?).set_sensitive(true);
    }
    Ok((client.build().map_err(|error| cause(&error))?, authorization))
}

async fn json(mut response: reqwest::Response) -> Result<Value, String> {
    let mut body = vec![];
    while let Some(chunk) = response.chunk().await.map_err(|error| cause(&error.without_url()))? {
        body.extend(chunk);
        if body.len() > BODY_BYTES_MAX {
            return Err("the reply is larger than 1 MiB".into());
        }
    }
    quorate_wire::from_json(&body)
        .map_err(|_| format!("the reply ({}) is not JSON", response.status()))
}

/// The value of a Prometheus reply with a scalar or exactly one series.
fn sample(reply: &Value) -> Result<&str, String> {
    let result = &reply["data"]["result"];
    let value = match (reply["data"]["resultType"].as_str(), result.as_array().map(Vec::len)) {
        (Some("scalar"), _) => &result[1],
        (Some("vector"), Some(1)) => &result[0]["value"][1],
        (Some("vector"), Some(0)) => return Err("the query returned no series".into()),
        (Some("vector"), Some(count)) => {
            return Err(format!("the query returned {count} series. Hint: wrap it in max()"));
        }
        _ => &Value::Null,
    };
    value.as_str().ok_or_else(|| {
        format!("Prometheus: {}", reply["error"].as_str().unwrap_or("not an instant vector"))
    })
}
