//! `notifications.yaml`: the plane's channels, and which events each receives.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use lettre::message::Mailbox;
use quorate_model::Span;
use quorate_model::notification::{EventKind, Severity};
use serde::Deserialize;
use url::Url;

use crate::number::{Days, Decimal, Facility, Seconds};
use crate::problem::Spanned;
use crate::secret::{Secret, SecretEntry};
use crate::{Problem, names, relative_to};

/// The most channels.
const CHANNELS_MAX: usize = 32;
const PAGERDUTY: &str = "https://events.pagerduty.com/v2/enqueue";
/// The name under which the heartbeat is listed with the channels.
pub const HEARTBEAT: &str = "heartbeat";

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// At most 32 channels, each with exactly one of `webhook`, `slack`, `pagerduty`, `mail`,
    /// `syslog` and `otlp`. Default: none.
    #[serde(default)]
    channels: Vec<ChannelEntry>,
    /// A URL that the plane requests regularly, so that an outside monitor notices when it stops.
    /// Default: none.
    heartbeat: Option<Spanned<HeartbeatEntry>>,
    /// The objective behind the event `error_budget_exhausted` and `/health/deep`. Default: none.
    error_budget: Option<BudgetEntry>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct ChannelEntry {
    /// A unique name. A renamed channel starts again with the next event. Required.
    name: Spanned<String>,
    /// The [events](notifications.md#events) to send; `audit` stands for every audit record.
    /// Default: depends on the kind of channel.
    events: Option<Spanned<Vec<EventKind>>>,
    /// The lowest severity to send: `info`, `warning` or `critical`. Default: `warning` for
    /// PagerDuty, otherwise `info`.
    min_severity: Option<Spanned<Severity>>,
    /// The ids of the clusters whose events are sent. Default: all.
    clusters: Option<Vec<Spanned<String>>>,
    /// Path of the CA certificates (PEM) to trust for this channel. Default: the system's.
    ca: Option<PathBuf>,
    /// Posts each event as JSON.
    webhook: Option<Spanned<WebhookEntry>>,
    /// Posts to a Slack-compatible incoming webhook.
    slack: Option<SlackEntry>,
    /// Triggers and resolves alerts through the PagerDuty Events API v2.
    pagerduty: Option<PagerDutyEntry>,
    /// Sends mail through an SMTP server.
    mail: Option<MailEntry>,
    /// Sends RFC 5424 messages.
    syslog: Option<SyslogEntry>,
    /// Sends each role change as a [trace](../operate/monitoring.md#traces).
    otlp: Option<OtlpEntry>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct OtlpEntry {
    /// An OTLP/HTTP receiver's URL for traces. Without a path, it gets `/v1/traces`. Required.
    url: Spanned<String>,
    /// The secret value of the `Authorization` header. Default: none.
    authorization_from: Option<Spanned<SecretEntry>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct WebhookEntry {
    /// The receiver's URL. Required unless there is `url_from`.
    url: Option<Spanned<String>>,
    /// The URL as a secret, if it contains a token.
    url_from: Option<Spanned<SecretEntry>>,
    /// The secret key for signatures in the Standard Webhooks format. Default: unsigned.
    signing_key_from: Option<Spanned<SecretEntry>>,
    /// The secret value of the `Authorization` header, such as `Bearer TOKEN`. Default: none.
    authorization_from: Option<Spanned<SecretEntry>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct SlackEntry {
    /// The incoming webhook's URL, which is a secret. Required.
    url_from: Spanned<SecretEntry>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct PagerDutyEntry {
    /// The integration key, which is a secret. Required.
    routing_key_from: Spanned<SecretEntry>,
    /// The endpoint. Default: `https://events.pagerduty.com/v2/enqueue`.
    url: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct MailEntry {
    /// The SMTP server as `host:port`. Required.
    server: Spanned<String>,
    /// `starttls`, `implicit` or `none`. Default: `starttls`.
    tls: Option<MailTls>,
    /// The sender's address. Required.
    from: Spanned<String>,
    /// The recipients' addresses. Required.
    to: Spanned<Vec<Spanned<String>>>,
    /// The login name. Default: no login.
    username: Option<String>,
    /// The login's password, which is a secret. Without TLS, the server must be on loopback.
    password_from: Option<Spanned<SecretEntry>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct SyslogEntry {
    /// The collector as `host:port`. Required.
    server: Spanned<String>,
    /// `tcp`, `tls` or `udp`. Default: `tcp`.
    transport: Option<SyslogTransport>,
    /// The facility's name, or its number from 0 to 23. Default: `local0`.
    facility: Option<Facility>,
    /// With `tls`: path of a client certificate (PEM). Default: none.
    cert: Option<Spanned<PathBuf>>,
    /// Path of that certificate's private key (PEM). Required with `cert`.
    key: Option<Spanned<PathBuf>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct HeartbeatEntry {
    /// The URL for a GET request. Required unless there is `url_from`.
    url: Option<Spanned<String>>,
    /// The URL as a secret.
    url_from: Option<Spanned<SecretEntry>>,
    /// The time between requests, in seconds; at least 1. Default: 60.
    interval_s: Option<Seconds>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct BudgetEntry {
    /// The availability objective in percent, above 0 and below 100, such as 99.99. Required.
    availability_percent: Spanned<Decimal>,
    /// The length of the sliding window in days, from 1 to 366. Default: 30.
    window_days: Option<Spanned<Days>>,
}

/// How a connection to an SMTP server is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MailTls {
    /// With STARTTLS, which the server has to offer.
    Starttls,
    /// From the start, as on port 465.
    Implicit,
    /// Not at all.
    None,
}

/// How messages reach a syslog collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SyslogTransport {
    /// TCP with octet counting (RFC 6587).
    Tcp,
    /// The same over TLS (RFC 5425).
    Tls,
    /// One datagram each, with no acknowledgement.
    Udp,
}

/// An HTTP or HTTPS URL.
#[derive(Clone, Debug)]
pub enum Endpoint {
    /// Written in the file.
    Plain(Url),
    /// Kept secret.
    Secret(Secret),
}

/// A host and a port.
#[derive(Clone, Debug)]
pub struct Server {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The TCP or UDP port.
    pub port: u16,
}

/// An SMTP server and the addresses.
#[derive(Clone, Debug)]
pub struct Mail {
    /// The server.
    pub server: Server,
    /// How the connection is encrypted.
    pub tls: MailTls,
    /// The sender.
    pub from: Mailbox,
    /// At least one recipient.
    pub to: Vec<Mailbox>,
    /// The name and password, if the server needs a login.
    pub login: Option<(String, Secret)>,
}

/// Where a channel delivers.
#[derive(Clone, Debug)]
pub enum Target {
    /// A receiver of quorate's own JSON.
    Webhook {
        /// Where to post.
        url: Endpoint,
        /// The key for signatures.
        signing_key: Option<Secret>,
        /// The `Authorization` header.
        authorization: Option<Secret>,
    },
    /// A Slack-compatible incoming webhook.
    Slack(Endpoint),
    /// The PagerDuty Events API, with the integration key.
    PagerDuty(Endpoint, Secret),
    /// An SMTP server.
    Mail(Mail),
    /// A syslog collector, with the facility's number.
    Syslog(Server, SyslogTransport, u64),
    /// An outside monitor, with the time between requests.
    Heartbeat(Endpoint, Span),
    /// A receiver of traces, with the `Authorization` header.
    Otlp(Endpoint, Option<Secret>),
}

impl Target {
    /// The kind of channel.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Webhook { .. } => "webhook",
            Self::Slack(_) => "slack",
            Self::PagerDuty(..) => "pagerduty",
            Self::Mail(_) => "mail",
            Self::Otlp(..) => "otlp",
            Self::Syslog(..) => "syslog",
            Self::Heartbeat(..) => HEARTBEAT,
        }
    }

    /// Every secret that it uses.
    pub fn secrets(&self) -> Vec<&Secret> {
        let (url, others) = match self {
            Self::Webhook { url, signing_key, authorization } => {
                (Some(url), signing_key.iter().chain(authorization).collect())
            }
            Self::Slack(url) | Self::Heartbeat(url, _) => (Some(url), vec![]),
            Self::PagerDuty(url, key) => (Some(url), vec![key]),
            Self::Mail(mail) => (None, mail.login.iter().map(|(_, password)| password).collect()),
            Self::Otlp(url, authorization) => (Some(url), authorization.iter().collect()),
            Self::Syslog(..) => (None, vec![]),
        };
        match url {
            Some(Endpoint::Secret(url)) => others.into_iter().chain([url]).collect(),
            _ => others,
        }
    }
}

/// A channel and its route.
#[derive(Clone, Debug)]
pub struct Channel {
    /// Identifies it and its cursor.
    pub name: String,
    /// Where it delivers.
    pub target: Target,
    /// The CA certificates to trust; `None` for the system's.
    pub ca: Option<PathBuf>,
    /// The paths of a client certificate and its key.
    pub certificate: Option<(PathBuf, PathBuf)>,
    events: Option<BTreeSet<EventKind>>,
    min_severity: Severity,
    pub(super) clusters: Option<Vec<Spanned<String>>>,
}

impl Channel {
    /// Whether it forwards the whole audit log.
    pub fn forwards_audit(&self) -> bool {
        self.events.as_ref().is_some_and(|events| events.contains(&EventKind::Audit))
    }

    /// Whether its route includes such an event.
    pub fn wants(&self, cluster: &str, kind: EventKind, severity: Severity) -> bool {
        use EventKind::*;
        let listed = match (&self.events, &self.target, kind) {
            (_, Target::Otlp(..), kind) => kind == FailoverFinished,
            (Some(events), ..) => events.contains(&kind) || self.forwards_audit(),
            (None, _, NodeChanged | RequestRefused | Audit) => false,
            (
                None,
                Target::PagerDuty(..),
                ApprovalWanted | ApprovalExpiring | RunbookWaiting | RunbookMessage
                | ResidencyRefusal | ConfigurationChanged,
            ) => false,
            (None, ..) => true,
        };
        let in_scope =
            self.clusters.as_ref().is_none_or(|ids| ids.iter().any(|id| id.value == cluster));
        listed && in_scope && severity >= self.min_severity
    }
}

/// How much downtime is acceptable.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ErrorBudget {
    /// The objective, in percent.
    pub availability: f64,
    /// The length of the sliding window, in days.
    pub days: u64,
}

/// The contents of `notifications.yaml`. The default has no channels.
#[derive(Clone, Debug, Default)]
pub struct Notifications {
    /// The channels, followed by the heartbeat if there is one.
    pub channels: Vec<Channel>,
    /// The availability objective.
    pub error_budget: Option<ErrorBudget>,
}

impl Notifications {
    /// Reads `notifications.yaml`. Secrets are not read.
    ///
    /// # Errors
    /// A [`Problem`] with file, line and column.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        Self::parse(path, &crate::read_text(path)?)
    }

    /// Parses the text of `notifications.yaml`; relative paths start at the directory of `path`.
    ///
    /// # Errors
    /// As [`Notifications::read`].
    pub fn parse(path: &Path, text: &str) -> Result<Self, Problem> {
        let file: File = crate::yaml::parse_list(path, text, "channels")?;
        let mut channels: Vec<Channel> = vec![];
        for entry in &file.channels {
            names::id(path, &entry.name, "name")?;
            let name = &entry.name.value;
            let what = match channels.iter().any(|other| other.name == *name) {
                true => format!("channel {name:?} is listed twice"),
                _ if name == HEARTBEAT => "the name heartbeat is reserved".into(),
                _ if channels.len() == CHANNELS_MAX => {
                    format!("the limit is {CHANNELS_MAX} channels")
                }
                _ => {
                    channels.push(channel(path, entry)?);
                    continue;
                }
            };
            return Err(Problem::at(path, &entry.name, what));
        }
        if let Some(entry) = &file.heartbeat {
            let HeartbeatEntry { url, url_from, interval_s } = &entry.value;
            let interval = interval_s.map_or(Span::secs(60), Seconds::span).max(Span::secs(1));
            channels.push(Channel {
                name: HEARTBEAT.into(),
                target: Target::Heartbeat(endpoint(path, entry, url, url_from)?, interval),
                ca: None,
                certificate: None,
                events: Some(BTreeSet::new()),
                min_severity: Severity::Info,
                clusters: None,
            });
        }
        let error_budget = file.error_budget.map(|entry| budget(path, &entry)).transpose()?;
        if channels.is_empty() && error_budget.is_none() {
            Problem::line(path, 1, 1, "has no channel, so nothing is sent").warn();
        }
        Ok(Self { channels, error_budget })
    }
}

fn budget(path: &Path, entry: &BudgetEntry) -> Result<ErrorBudget, Problem> {
    let availability = entry.availability_percent.value.0;
    if !(availability > 0.0 && availability < 100.0) {
        let what = "availability_percent must be above 0 and below 100";
        return Err(Problem::at(path, &entry.availability_percent, what));
    }
    match &entry.window_days {
        Some(days) if days.value.0 == 0 => {
            Err(Problem::at(path, days, "window_days must be at least 1"))
        }
        days => {
            Ok(ErrorBudget { availability, days: days.as_ref().map_or(30, |days| days.value.0) })
        }
    }
}

fn channel(path: &Path, entry: &ChannelEntry) -> Result<Channel, Problem> {
    let target = target(path, entry)?;
    let pages = matches!(target, Target::PagerDuty(..));
    let usual = if pages { Severity::Warning } else { Severity::Info };
    if let Some(events) = &entry.events {
        let what = match events.value.contains(&EventKind::Audit) {
            _ if events.value.is_empty() => "events is empty; remove it, or remove the channel",
            _ if entry.otlp.is_some() => "an otlp channel sends only role changes; remove events",
            true if pages => "PagerDuty cannot receive the audit log",
            true if entry.min_severity.is_some() => "audit sends every record; remove min_severity",
            _ if pages
                && events.value.iter().any(|kind| kind.is_part_of_incident())
                && !events.value.contains(&EventKind::Incident) =>
            {
                "PagerDuty gets state changes and failovers only as part of an incident: add incident"
            }
            _ => "",
        };
        if !what.is_empty() {
            return Err(Problem::at(path, events, what));
        }
    }
    Ok(Channel {
        name: entry.name.value.clone(),
        target,
        ca: entry.ca.as_ref().map(|ca| relative_to(path, ca)),
        certificate: entry
            .syslog
            .as_ref()
            .map(|syslog| certificate(path, syslog))
            .transpose()?
            .flatten(),
        events: entry.events.as_ref().map(|events| events.value.iter().copied().collect()),
        min_severity: entry.min_severity.as_ref().map_or(usual, |severity| severity.value),
        clusters: entry.clusters.clone(),
    })
}

fn certificate(path: &Path, syslog: &SyslogEntry) -> Result<Option<(PathBuf, PathBuf)>, Problem> {
    match (&syslog.cert, &syslog.key) {
        (None, None) => Ok(None),
        (Some(cert), Some(key)) if syslog.transport == Some(SyslogTransport::Tls) => {
            Ok(Some((relative_to(path, &cert.value), relative_to(path, &key.value))))
        }
        (Some(one), _) | (_, Some(one)) => {
            Err(Problem::at(path, one, "a client certificate needs cert, key and transport: tls"))
        }
    }
}

fn target(path: &Path, entry: &ChannelEntry) -> Result<Target, Problem> {
    let secret = |entry| Secret::check(path, entry);
    match (&entry.webhook, &entry.slack, &entry.pagerduty, &entry.mail, &entry.syslog, &entry.otlp)
    {
        (Some(webhook), None, None, None, None, None) => Ok(Target::Webhook {
            url: endpoint(path, webhook, &webhook.value.url, &webhook.value.url_from)?,
            signing_key: webhook.value.signing_key_from.as_ref().map(secret).transpose()?,
            authorization: webhook.value.authorization_from.as_ref().map(secret).transpose()?,
        }),
        (None, Some(slack), None, None, None, None) => {
            Ok(Target::Slack(Endpoint::Secret(secret(&slack.url_from)?)))
        }
        (None, None, Some(pagerduty), None, None, None) => {
            let key = &pagerduty.routing_key_from;
            let at = &entry.name;
            let usual = Spanned::new(PAGERDUTY.to_owned(), at.referenced, at.defined);
            Ok(Target::PagerDuty(
                plain(path, pagerduty.url.as_ref().unwrap_or(&usual))?,
                secret(key)?,
            ))
        }
        (None, None, None, Some(entry), None, None) => mail(path, entry).map(Target::Mail),
        (None, None, None, None, Some(syslog), None) => Ok(Target::Syslog(
            server(path, &syslog.server)?,
            syslog.transport.unwrap_or(SyslogTransport::Tcp),
            syslog.facility.map_or(16, |facility| facility.0),
        )),
        (None, None, None, None, None, Some(otlp)) => {
            let mut url = plain(path, &otlp.url)?;
            if let Endpoint::Plain(url) = &mut url
                && url.path() == "/"
            {
                url.set_path("/v1/traces");
            }
            Ok(Target::Otlp(url, otlp.authorization_from.as_ref().map(secret).transpose()?))
        }
        _ => {
            let what =
                "a channel needs exactly one of webhook, slack, pagerduty, mail, syslog and otlp";
            Err(Problem::at(path, &entry.name, what))
        }
    }
}

fn endpoint<T>(
    path: &Path,
    section: &Spanned<T>,
    url: &Option<Spanned<String>>,
    url_from: &Option<Spanned<SecretEntry>>,
) -> Result<Endpoint, Problem> {
    match (url, url_from) {
        (Some(url), None) => plain(path, url),
        (None, Some(secret)) => Secret::check(path, secret).map(Endpoint::Secret),
        _ => Err(Problem::at(path, section, "expected exactly one of url and url_from")),
    }
}

/// Parses an HTTP or HTTPS URL.
pub fn http_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

fn plain(path: &Path, text: &Spanned<String>) -> Result<Endpoint, Problem> {
    match http_url(&text.value) {
        Some(url) if url.username().is_empty() && url.password().is_none() => {
            Ok(Endpoint::Plain(url))
        }
        Some(_) => Err(Problem::at(path, text, "a URL with credentials is a secret: use url_from")),
        None => Err(Problem::at(path, text, "expected a URL that begins with https:// or http://")),
    }
}

fn server(path: &Path, text: &Spanned<String>) -> Result<Server, Problem> {
    names::host_and_port(path, text, "server").map(|(host, port)| Server { host, port })
}

/// Whether a host name or address means this machine.
pub fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

fn mail(path: &Path, entry: &MailEntry) -> Result<Mail, Problem> {
    let mailbox = |text: &Spanned<String>| {
        let what = format!("{:?} is not a mail address", text.value);
        text.value.parse::<Mailbox>().map_err(|_| Problem::at(path, text, what))
    };
    let server = server(path, &entry.server)?;
    let tls = entry.tls.unwrap_or(MailTls::Starttls);
    if entry.to.value.is_empty() {
        return Err(Problem::at(path, &entry.to, "to needs at least one address"));
    }
    let login = match (&entry.username, &entry.password_from) {
        (None, None) => None,
        (Some(_), Some(password)) if tls == MailTls::None && !is_loopback(&server.host) => {
            return Err(Problem::at(path, password, "a password needs TLS, except on loopback"));
        }
        (Some(name), Some(password)) => Some((name.clone(), Secret::check(path, password)?)),
        _ => {
            return Err(Problem::at(
                path,
                &entry.server,
                "a login needs username and password_from",
            ));
        }
    };
    let to = entry.to.value.iter().map(mailbox).collect::<Result<_, _>>()?;
    Ok(Mail { server, tls, from: mailbox(&entry.from)?, to, login })
}
