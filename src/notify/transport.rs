//! One attempt to deliver an event over HTTP, SMTP or syslog. No error contains a secret or a URL,
//! or repeats what the receiver wrote, because that may echo one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lettre::address::Envelope;
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, AsyncTransport as _};
use quorate_config::notifications::{
    Channel, Endpoint, Mail, MailTls, Server, SyslogTransport, Target, http_url, is_loopback,
};
use quorate_config::secret::Secret;
use quorate_model::{Span, WallTime};
use quorate_os as os;
use quorate_os::secrets;
use quorate_wire::credentials::certificates;
use quorate_wire::outbound::{cause, tls, tls_as};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use reqwest::{Method, RequestBuilder};
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio_rustls::rustls::pki_types::ServerName;

use crate::event::Event;
use crate::payload;
use crate::progress::Failure;

/// Secrets and CA certificates are read again after this time, and after every failure.
const CACHE_TIME: Duration = Duration::from_secs(60);
/// How long a delivery waits for a newer value of a secret.
const REFRESH_MAX: Duration = Duration::from_secs(3);
/// How much of an OTLP receiver's answer is read.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// How long a syslog collector has to object before a message counts as received.
const SYSLOG_CLOSE_MAX: Duration = Duration::from_millis(200);

/// Sends one channel's events, and keeps its secrets and connections for a while.
pub(super) struct Sender<'a> {
    channel: &'a Channel,
    since: Instant,
    secrets: Vec<(Secret, SecretString)>,
    /// Failed attempts in a row. Every other retry waits for a slow command, whose value may have changed.
    failures: u64,
    client: Option<reqwest::Client>,
    /// The id of the event being mailed, and the recipients who have it.
    mailed: (String, Vec<Address>),
}

fn failed(error: impl std::error::Error) -> Failure {
    cause(&error).into()
}

impl<'a> Sender<'a> {
    pub(super) fn new(channel: &'a Channel) -> Self {
        Self {
            channel,
            since: Instant::now(),
            secrets: vec![],
            failures: 0,
            client: None,
            mailed: Default::default(),
        }
    }

    fn forget_secrets(&mut self) {
        (self.since, self.secrets, self.client) = (Instant::now(), vec![], None);
    }

    pub(super) async fn send(&mut self, event: &Event, limit: Duration) -> Result<(), Failure> {
        if self.since.elapsed() > CACHE_TIME {
            self.forget_secrets();
        }
        let result = tokio::time::timeout(limit, self.attempt(event)).await;
        let result = result
            .unwrap_or_else(|_| Err(format!("no answer within {}", Span::from(limit)).into()));
        self.failures = if result.is_err() { self.failures + 1 } else { 0 };
        if result.is_err() {
            self.forget_secrets();
        }
        result
    }

    async fn attempt(&mut self, event: &Event) -> Result<(), Failure> {
        match &self.channel.target {
            Target::Webhook { url, signing_key, authorization } => {
                // The signed text separates its parts with dots.
                let id = event.id.replace('.', "_");
                let body = json!(event).to_string();
                let timestamp = os::wall().0 / 1_000;
                let mut request = self.request(Method::POST, url).await?;
                request = request.header("webhook-id", &id).header("webhook-timestamp", timestamp);
                if let Some(key) = signing_key {
                    let key = self.secret(key).await?;
                    let signature = payload::signature(key.expose_secret(), &id, timestamp, &body)?;
                    request = request.header("webhook-signature", signature);
                }
                post(self.authorized(request, authorization.as_ref()).await?, body).await
            }
            Target::Otlp(url, authorization) => {
                let request = self.request(Method::POST, url).await?;
                let request = request
                    .header(CONTENT_TYPE, "application/x-protobuf")
                    .body(crate::trace::encode(event, os::wall()));
                export(self.authorized(request, authorization.as_ref()).await?).await
            }
            Target::Slack(url) => {
                post(self.request(Method::POST, url).await?, payload::slack(event).to_string())
                    .await
            }
            Target::PagerDuty(url, key) => {
                let body = payload::pagerduty(event, self.secret(key).await?.expose_secret());
                let sent = post(self.request(Method::POST, url).await?, body.to_string()).await;
                // A wrong key gets 400 too, and the page has to wait until it is corrected.
                sent.map_err(|failure| Failure { rejected: false, ..failure })
            }
            Target::Heartbeat(url, _) => exchange(self.request(Method::GET, url).await?).await,
            Target::Mail(mail) => self.mail(mail, event).await,
            Target::Syslog(server, transport, facility) => {
                self.syslog(server, *transport, &payload::syslog(event, *facility, &hostname()))
                    .await
            }
        }
    }

    async fn authorized(
        &mut self,
        request: RequestBuilder,
        secret: Option<&Secret>,
    ) -> Result<RequestBuilder, Failure> {
        let Some(secret) = secret else { return Ok(request) };
        let value = HeaderValue::from_str(self.secret(secret).await?.expose_secret());
        Ok(request.header(AUTHORIZATION, value.map_err(failed)?))
    }

    async fn secret(&mut self, source: &Secret) -> Result<SecretString, String> {
        if let Some((_, known)) = self.secrets.iter().find(|(known, _)| known == source) {
            return Ok(known.clone());
        }
        let patience = if self.failures % 2 == 1 { secrets::CHECK_MAX } else { REFRESH_MAX };
        let secret = secrets::read_or_last(source, patience).await?;
        self.secrets.push((source.clone(), secret.clone()));
        Ok(secret)
    }

    async fn request(&mut self, method: Method, url: &Endpoint) -> Result<RequestBuilder, Failure> {
        let url = match url {
            Endpoint::Plain(url) => url.clone(),
            Endpoint::Secret(source) => http_url(self.secret(source).await?.expose_secret())
                .ok_or_else(|| "the secret is not an https:// or http:// URL".to_owned())?,
        };
        let client = match self.client.take() {
            Some(client) => client,
            None => {
                let mut builder = reqwest::Client::builder()
                    .tls_backend_preconfigured(tls(
                        self.channel.ca.as_deref(),
                        url.scheme() == "https",
                    )?)
                    .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
                    // A redirect would take the secrets elsewhere.
                    .redirect(reqwest::redirect::Policy::none());
                if url.host_str().is_some_and(is_loopback) {
                    builder = builder.no_proxy();
                }
                builder.build().map_err(failed)?
            }
        };
        Ok(self.client.insert(client).request(method, url))
    }

    async fn mail(&mut self, mail: &Mail, event: &Event) -> Result<(), Failure> {
        let Server { host, port } = &mail.server;
        let parameters = || {
            let mut builder = TlsParameters::builder(host.clone());
            if let Some(path) = &self.channel.ca {
                builder = builder.certificate_store(CertificateStore::None);
                for der in certificates(path).map_err(failed)? {
                    builder = builder
                        .add_root_certificate(Certificate::from_der(der.to_vec()).map_err(failed)?);
                }
            }
            builder.build_rustls().map_err(failed)
        };
        let tls = match mail.tls {
            MailTls::Starttls => Tls::Required(parameters()?),
            MailTls::Implicit => Tls::Wrapper(parameters()?),
            MailTls::None => Tls::None,
        };
        let mut transport =
            lettre::AsyncSmtpTransport::<lettre::Tokio1Executor>::builder_dangerous(host)
                .port(*port)
                .tls(tls);
        if let Some(name) = full_hostname().await {
            transport = transport.hello_name(ClientId::Domain(name));
        }
        if let Some((name, password)) = &mail.login {
            let password = self.secret(password).await?;
            transport = transport.credentials((name.as_str(), password.expose_secret()).into());
        }
        let (subject, body) = payload::mail(event);
        let message = lettre::Message::builder()
            .from(mail.from.clone())
            .subject(subject)
            .message_id(Some(format!("<{}@{}>", event.id, mail.from.email.domain())))
            .header(ContentType::TEXT_PLAIN);
        let message = mail.to.iter().cloned().fold(message, |message, to| message.to(to));
        let transport = transport.build();
        let message = message.body(body).map_err(failed)?.formatted();
        if self.mailed.0 != event.id {
            self.mailed = (event.id.clone(), vec![]);
        }
        // One envelope each, so that an address that no longer exists does not block the others.
        let mut refused = vec![];
        let mut permanent = true;
        for Mailbox { email: to, .. } in &mail.to {
            if self.mailed.1.contains(to) {
                continue;
            }
            let envelope =
                Envelope::new(Some(mail.from.email.clone()), vec![to.clone()]).map_err(failed)?;
            match transport.send_raw(&envelope, &message).await {
                Ok(_) => self.mailed.1.push(to.clone()),
                Err(error) if let Some(code) = error.status() => {
                    refused.push(format!("SMTP status {code} for {to}"));
                    permanent &= error.is_permanent();
                }
                Err(error) if error.is_response() => {
                    return Err("the answer is not SMTP".to_owned().into());
                }
                Err(error) => return Err(failed(error)),
            }
        }
        if refused.is_empty() {
            return Ok(());
        }
        let partly = !self.mailed.1.is_empty();
        let why = refused.join(", ") + if partly { "; the others received it" } else { "" };
        Err(Failure { why, retry_after: None, rejected: partly, is_final: partly && permanent })
    }

    async fn syslog(
        &mut self,
        server: &Server,
        transport: SyslogTransport,
        message: &str,
    ) -> Result<(), Failure> {
        let address = (server.host.as_str(), server.port);
        if transport == SyslogTransport::Udp {
            let mut found = tokio::net::lookup_host(address).await.map_err(failed)?;
            let to = found.next().ok_or_else(|| format!("{} has no address", server.host))?;
            let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await;
            let datagram = payload::truncated(message, payload::DATAGRAM_MAX);
            return socket
                .map_err(failed)?
                .send_to(datagram.as_bytes(), to)
                .await
                .map(drop)
                .map_err(failed);
        }
        let stream = TcpStream::connect(address).await.map_err(failed)?;
        if transport == SyslogTransport::Tcp {
            return write_frame(stream, message).await.map_err(failed);
        }
        let name = ServerName::try_from(server.host.clone()).map_err(failed)?;
        let certificate = self.channel.certificate.as_ref().map(|(cert, key)| (&**cert, &**key));
        let config = tls_as(certificate, self.channel.ca.as_deref(), true)?;
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        write_frame(connector.connect(name, stream).await.map_err(failed)?, message)
            .await
            .map_err(failed)
    }
}

/// Syslog has no acknowledgements, and a write to a dead connection succeeds. So each message has
/// its own connection, and a collector that closes it unread is noticed by the reset.
async fn write_frame(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    message: &str,
) -> std::io::Result<()> {
    stream.write_all(format!("{} {message}", message.len()).as_bytes()).await?;
    stream.shutdown().await?;
    match tokio::time::timeout(SYSLOG_CLOSE_MAX, stream.read(&mut [0; 1])).await {
        Ok(Err(error)) if error.kind() != std::io::ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(()),
    }
}

fn hostname() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name: String = name.chars().filter(char::is_ascii_graphic).collect();
    if name.is_empty() { "-".into() } else { name }
}

/// The name for `EHLO`. Relays may require a domain, which `/etc/hosts` has if the kernel does not.
async fn full_hostname() -> Option<String> {
    let name = Some(hostname()).filter(|name| name != "-")?;
    let hosts = tokio::task::spawn_blocking(|| std::fs::read_to_string("/etc/hosts")).await;
    Some(qualified(name, &hosts.ok()?.unwrap_or_default()))
}

pub(super) fn qualified(name: String, hosts: &str) -> String {
    let mut words =
        hosts.lines().flat_map(|line| line.split('#').next()).flat_map(str::split_whitespace);
    let is_full = |word: &&str| word.split_once('.').is_some_and(|(host, _)| host == name);
    words.find(is_full).map_or_else(|| name.clone(), str::to_owned)
}

async fn post(request: RequestBuilder, body: String) -> Result<(), Failure> {
    exchange(request.header(CONTENT_TYPE, "application/json").body(body)).await
}

async fn exchange(request: RequestBuilder) -> Result<(), Failure> {
    let response = request.send().await.map_err(|error| failed(error.without_url()))?;
    check_status(&response)
}

/// Sends a trace. OTLP allows a retry only without an answer, or after one of four statuses.
async fn export(request: RequestBuilder) -> Result<(), Failure> {
    let mut response = request.send().await.map_err(|error| failed(error.without_url()))?;
    let is_final = !matches!(response.status().as_u16(), 429 | 502 | 503 | 504);
    check_status(&response).map_err(|failure| Failure { is_final, ..failure })?;
    let mut body = vec![];
    while body.len() < ANSWER_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend(chunk);
    }
    crate::trace::rejection(&body).map_or(Ok(()), |why| Err(Failure { is_final, ..why.into() }))
}

fn check_status(response: &reqwest::Response) -> Result<(), Failure> {
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let header = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    Err(Failure {
        why: format!("the receiver answered with HTTP {status}"),
        retry_after: header.and_then(|text| retry_after(text, os::wall())),
        rejected: matches!(status.as_u16(), 400 | 413 | 422),
        is_final: false,
    })
}

/// Parses `Retry-After`, which is a number of seconds or a date.
pub(super) fn retry_after(text: &str, now: WallTime) -> Option<Span> {
    let date = || chrono::DateTime::parse_from_rfc2822(text).ok();
    match text.trim().parse::<u32>() {
        Ok(seconds) => Some(Span::secs(seconds.into())),
        Err(_) => date().map(|date| now.until(WallTime(date.timestamp_millis()))),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};

    use super::*;

    /// Whether the failure of an export is final; `None` if the export succeeds.
    async fn is_final(status: u16, body: &'static str) -> Option<bool> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        });
        let _ = quorate_wire::tls::provider().install_default();
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        export(client.post(url)).await.err().map(|failure| failure.is_final)
    }

    #[tokio::test]
    async fn a_trace_is_retried_or_counted_only_as_otlp_says() {
        assert_eq!(is_final(200, "").await, None);
        assert_eq!(is_final(200, "\x0a\x03\x12\x01w").await, None, "a warning");
        assert_eq!(
            is_final(200, "\x0a\x02\x08\x03").await,
            Some(true),
            "three spans were rejected"
        );
        assert_eq!(is_final(401, "").await, Some(true));
        assert_eq!(is_final(503, "").await, Some(false));
    }
}
